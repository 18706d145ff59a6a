//! What a real Kafka does not do on demand, on a fake with the versions of Kafka 1.0.

use std::sync::OnceLock;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use kbo_core::topics::Codec;
use parking_lot::Mutex;

use super::*;
use crate::client::fake::{self, Bytes, Reply, Request};
use crate::files::records::Record;

const PRODUCE: i16 = 0;
const FETCH: i16 = 1;
const METADATA: i16 = 3;
const OFFSET_COMMIT: i16 = 8;
const FIND_COORDINATOR: i16 = 10;
const API_VERSIONS: i16 = 18;
const INIT_PRODUCER_ID: i16 = 22;

const NOT_LEADER: i16 = 6;

/// Enters a broker that leads the only partition of `orders`.
fn enter(metadata: i16, code: impl Fn(&Request) -> Option<i16> + Send + Sync + 'static) -> Result<Remote, NodeError> {
    let port = Arc::new(OnceLock::new());
    let own = Arc::clone(&port);
    enter_at(*port.get_or_init(|| serve(metadata, move || *own.wait(), code)))
}

fn enter_at(port: u16) -> Result<Remote, NodeError> {
    Remote::enter(ClientEndpoint::open(format!("127.0.0.1:{port}")), Cancel::default())
}

/// Starts a broker, and returns its port. `leader` has that of the leader. `code` answers Produce, Fetch and OffsetCommit with an error
/// code, or hangs up.
fn serve(
    metadata: i16,
    leader: impl Fn() -> u16 + Send + Sync + 'static,
    code: impl Fn(&Request) -> Option<i16> + Send + Sync + 'static,
) -> u16 {
    let answer = move |request: &Request| {
        let mut out = Bytes::new(false);
        let broker = |out: &mut Bytes| {
            out.i32(1);
            out.string(Some("127.0.0.1"));
            out.i32(leader().into());
        };
        if !matches!(request.key, API_VERSIONS | PRODUCE) {
            out.i32(0);
        }
        match request.key {
            API_VERSIONS => {
                let apis = [
                    (PRODUCE, 3),
                    (FETCH, 6),
                    (METADATA, metadata),
                    (OFFSET_COMMIT, 3),
                    (FIND_COORDINATOR, 1),
                    (API_VERSIONS, 4),
                    (INIT_PRODUCER_ID, 0),
                ];
                out.raw(&fake::api_versions(
                    request.version,
                    &apis.map(|(key, max)| (key, 0, max)),
                ));
            }
            METADATA => {
                out.i32(1);
                broker(&mut out);
                out.string(None);
                out.string(Some("cluster"));
                // The controller, and one topic without an error.
                out.raw(&[0, 0, 0, 1, 0, 0, 0, 1, 0, 0]);
                out.string(Some("orders"));
                out.raw(&[0, 0, 0, 0, 1, 0, 0]);
                [0, 1, 1, 1, 1, 1].into_iter().for_each(|number| out.i32(number));
            }
            FIND_COORDINATOR => {
                out.i16(0);
                out.string(None);
                broker(&mut out);
            }
            INIT_PRODUCER_ID => out.raw(&[0, 0, 0, 0, 0, 0, 0, 0, 0, 7, 0, 0]),
            _ => {
                let Some(code) = code(request) else {
                    return Reply::Close;
                };
                out.i32(1);
                out.string(Some("orders"));
                out.raw(&[0, 0, 0, 1, 0, 0, 0, 0]);
                out.i16(code);
                if request.key == PRODUCE {
                    out.i64(40);
                    out.raw(&[0; 12]);
                }
                if request.key == FETCH {
                    // Three offsets, no aborted transactions, and the beginning of a batch with the offset 0.
                    out.raw(&[0; 28]);
                    [27, 0, 0, 15].into_iter().for_each(|number| out.i32(number));
                    out.raw(&[0; 15]);
                }
            }
        }
        Reply::Bytes(fake::frame(request, false, &out.out))
    };
    fake::serve(answer)
}

/// Sends two batches, and returns what becomes of the first.
fn produce(remote: &Remote) -> Result<i64, NodeError> {
    let mut producer = remote.producer("orders", Codec::None, 1).unwrap();
    let record = Record {
        offset: 0,
        timestamp: None,
        key: None,
        value: Some(b"the value"),
        headers: vec![],
    };
    (0..2).for_each(|_| producer.send(0, &record).unwrap());
    loop {
        if let Some(delivery) = producer.deliveries().into_iter().next() {
            return delivery.offset;
        }
        std::thread::sleep(Duration::from_millis(1));
    }
}

#[test]
fn a_batch_is_sent_again_with_the_same_sequence_number_before_the_next() {
    let sent = Arc::new(Mutex::new(vec![]));
    let seen = Arc::clone(&sent);
    let remote = enter(4, move |request| {
        let mut seen = seen.lock();
        seen.push(request.body.clone());
        [None, Some(NOT_LEADER)].get(seen.len() - 1).copied().unwrap_or(Some(0))
    });
    assert_eq!(produce(&remote.unwrap()), Ok(40));
    let sent = sent.lock();
    assert!(sent[..3].iter().all(|body| *body == sent[0]));
}

#[test]
fn a_fetch_asks_for_the_leader_only_when_it_has_moved() {
    let (ports, leader) = (Arc::new(OnceLock::<[u16; 2]>::new()), Arc::new(AtomicUsize::new(0)));
    let lookups = Arc::new(AtomicUsize::new(0));
    let broker = |own| {
        let (ports, lookups, told, leader) = (ports.clone(), lookups.clone(), leader.clone(), leader.clone());
        let look_up = move || {
            lookups.fetch_add(1, Relaxed);
            ports.wait()[told.load(Relaxed)]
        };
        serve(4, look_up, move |_| {
            Some(if leader.load(Relaxed) == own { 0 } else { NOT_LEADER })
        })
    };
    let remote = enter_at(ports.get_or_init(|| [0, 1].map(broker))[0]).unwrap();
    let lookups_of_a_fetch = || {
        lookups.store(0, Relaxed);
        assert_eq!(remote.fetch_now("orders", 0, 0, 100).unwrap().1, 1);
        lookups.load(Relaxed)
    };
    for leading in [0, 1, 0] {
        leader.store(leading, Relaxed);
        assert_ne!(lookups_of_a_fetch(), 0);
        assert_eq!(lookups_of_a_fetch(), 0);
    }
}

#[test]
fn a_refusal_says_what_to_do() {
    let error = produce(&enter(4, |_| Some(10)).unwrap()).unwrap_err();
    assert_eq!(error.hint.as_deref(), Some("raise max.message.bytes of the topic"));
    let positions = BTreeMap::from([(
        0,
        Position {
            offset: 7,
            metadata: String::new(),
        },
    )]);
    for (code, hint) in [(25, "stop its consumers"), (30, REPLAY_ACLS)] {
        let remote = enter(4, move |_| Some(code)).unwrap();
        let error = remote.commit("readers", "orders", &positions).unwrap_err();
        assert_eq!(
            (error.kind, error.hint.as_deref()),
            (NodeErrorKind::Refused, Some(hint))
        );
    }
}

#[test]
fn a_broker_without_a_common_version_is_named_so() {
    let error = enter(2, |_| None).err().unwrap();
    assert!(
        error
            .message
            .contains("no version of Metadata in common with kbo: it has 0 to 2"),
        "{error}"
    );
    assert!(!error.hint.unwrap().contains("TLS"));
}
