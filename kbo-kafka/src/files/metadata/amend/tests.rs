use std::fs;

use tempfile::TempDir;

use super::*;

const ORDERS: [u8; 16] = [9; 16];

/// A batch that changes nothing.
fn no_op(offset: i64, epoch: i32) -> Vec<u8> {
    batch(offset, epoch, 0, 1, &[[None, Some(&record((20, 0), &[], &[]))]])
}

/// Offsets 0 to 6 in epoch 3: the brokers 1 and 2 are alive. Broker 2 leads `orders-0`, and `orders-1` has no leader.
fn running(elr: i16) -> Vec<u8> {
    let both = [&[3][..], &1_i32.to_be_bytes(), &2_i32.to_be_bytes()].concat();
    let feature = |name, level: i16| record((12, 0), &[&text(name), &level.to_be_bytes()], &[]);
    let broker = |id: i32| record((0, 0), &[&id.to_be_bytes(), &[1; 16], &[7; 8], &[1, 1, 0, 0]], &[]);
    let partition = |number: i32, leader: i32| {
        let epochs = [leader, 5, 5].map(i32::to_be_bytes).concat();
        record(
            (3, 0),
            &[&number.to_be_bytes(), &ORDERS, &both, &both, &[1, 1], &epochs],
            &[],
        )
    };
    let records = [
        feature("metadata.version", 27),
        feature("eligible.leader.replicas.version", elr),
        broker(1),
        broker(2),
        record((2, 0), &[&text("orders"), &ORDERS], &[]),
        partition(0, 2),
        partition(1, -1),
    ];
    batch(
        0,
        3,
        0,
        1,
        &records.each_ref().map(|value| [None, Some(value.as_slice())]),
    )
}

/// A log dir with segments by their base offsets.
struct Node(TempDir);

impl Node {
    fn with(segments: &[(i64, &[&[u8]])]) -> Self {
        let node = Self(tempfile::tempdir().unwrap());
        fs::create_dir(node.0.path().join(DIR)).unwrap();
        for (base, batches) in segments {
            node.put(&format!("{base:020}.log"), batches.concat());
        }
        node
    }

    fn put(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.0.path().join(DIR).join(name), content).unwrap();
    }

    fn bytes(&self) -> Vec<u8> {
        let log = self.log();
        let segments = log.segments.iter().rev();
        segments
            .flat_map(|name| fs::read(log.folder.path(name)).unwrap())
            .collect()
    }

    fn log(&self) -> RestingLog {
        RestingLog::find([self.0.path()]).unwrap().unwrap()
    }

    fn end(&self) -> LogEnd {
        RestingLog::end_of(Some(&self.log())).unwrap()
    }

    fn image(&self) -> Image {
        read_in(self.0.path()).unwrap().unwrap()
    }
}

fn everything() -> Amendment {
    Amendment {
        fences: true,
        retentions: [("orders".to_owned(), 9000), ("unknown".to_owned(), 1)].into(),
        next_producer_id: Some(8000),
    }
}

#[test]
fn fenced_brokers_leave_each_partition_to_its_former_leader() {
    for (elr, isr, eligible) in [(0, vec![2], vec![]), (1, vec![], vec![2])] {
        let node = Node::with(&[(0, &[&running(elr)])]);
        node.log().amend((3, 6), &Batches::default(), &everything()).unwrap();
        let image = node.image();
        let (led, other) = (
            &image.topics[&ORDERS].partitions[&0],
            &image.topics[&ORDERS].partitions[&1],
        );
        assert_eq!(
            (led.leader, led.epoch, &led.isr, &led.eligible),
            (-1, 6, &isr, &eligible)
        );
        assert_eq!((other.epoch, &other.isr), (5, &vec![1, 2]));
        assert!(image.brokers.len() == 2 && image.brokers.values().all(|broker| broker.fenced));
        assert!(image.configs.keys().eq(["orders"]));
        assert_eq!(
            (&*image.configs["orders"]["retention.ms"], image.next_producer_id),
            ("9000", 8000)
        );
        assert_eq!(node.end(), (3, 11));
    }
}

#[test]
fn a_controller_that_is_behind_gets_the_same_log_as_the_latest() {
    let (start, later) = (running(1), [no_op(7, 3), no_op(8, 4), no_op(9, 4)]);
    let latest = Node::with(&[(0, &[&start, &later[0], &later[1]]), (9, &[&later[2]])]);
    let behind = Node::with(&[(0, &[&start])]);
    let missing = latest.log().between(behind.end(), (4, 9)).unwrap();
    behind.log().amend((3, 6), &missing, &everything()).unwrap();
    latest.log().amend((4, 9), &Batches::default(), &everything()).unwrap();
    assert_eq!((behind.end(), behind.bytes()), ((4, 14), latest.bytes()));
    // What was appended since is not handed on, and a log with a batch of its own is not continued.
    assert_eq!(latest.log().between((3, 6), (4, 9)).unwrap(), missing);
    for (from, to) in [((3, 8), (4, 9)), ((3, 3), (4, 9)), (EMPTY, (4, 9)), ((3, 6), (5, 9))] {
        assert!(latest.log().between(from, to).is_err(), "{from:?} to {to:?}");
    }
}

#[test]
fn a_log_is_amended_once_and_only_at_its_certain_end() {
    let (start, next) = (running(0), no_op(7, 3));
    let whole = || Node::with(&[(0, &[&start])]);
    let (amended, elected, replaced) = (whole(), whole(), whole());
    amended.log().amend((3, 6), &Batches::default(), &everything()).unwrap();
    elected.put("leader-epoch-checkpoint", "0\n2\n3 0\n4 7\n");
    replaced.put(&format!("{:020}-{:010}.checkpoint", 20, 3), "");
    for (node, end) in [
        (amended, (3, 11)),
        (elected, (3, 6)),
        (replaced, (3, 19)),
        (Node::with(&[(0, &[&start, &next[..HEADER + 1]])]), (3, 6)),
        (Node::with(&[(0, &[&start]), (7, &[])]), (3, 6)),
        (Node::with(&[]), EMPTY),
    ] {
        let before = node.bytes();
        assert!(node.log().amend((3, 6), &Batches::default(), &everything()).is_err());
        assert_eq!((node.end(), node.bytes()), (end, before));
    }
}

#[test]
fn damaged_batches_of_another_controller_are_not_kept() {
    let (node, mut missing) = (Node::with(&[(0, &[&running(0)])]), no_op(7, 3));
    *missing.last_mut().unwrap() ^= 1;
    assert!(node.log().amend((3, 6), &Batches(missing), &everything()).is_err());
    assert_eq!(node.bytes(), running(0));
}

#[test]
fn the_records_of_many_partitions_have_consecutive_offsets() {
    let (start, value) = (no_op(0, 3), record((20, 0), &[], &[]));
    let last = Header::parse(start.first_chunk().unwrap());
    let node = Node::with(&[(0, &[&start, &batches(&last, &vec![value; 2500])])]);
    assert_eq!((node.end(), node.image().end), ((3, 2500), 2500));
}
