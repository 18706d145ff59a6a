//! Sources with an old protocol: real Kafkas, and stand-ins for the brokers of other makers.

use std::fs;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::thread::spawn;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::Value;

use super::{Checkout, Scene};
use crate::e2e::branch::{at, start};
use crate::e2e::data;
use crate::e2e::nodes::wait_until;
use crate::e2e::single::project::Project;
use crate::lab::{self, Image, Single};

/// Later clients of ZooKeeper 3.4 than that of Kafka 1.0 do not connect with Java 17.
const PROJECT: &str = "
services:
  kafka:
    image: ${IMAGE}
    ports: ['127.0.0.1:${PORT}:${PORT}']
    volumes: ['JARS:/old:ro', 'FIRST:/first:ro', './server.properties:/mnt/server.properties']
    environment: {JAVA_TOOL_OPTIONS: -Xmx256m -XX:TieredStopAtLevel=1 -Dzookeeper.sasl.client=false}
    command: [sh, -c, 'java -cp \"/first/zookeeper-3.4.10.jar:/first/log4j-1.2.17.jar:/old/*\" org.apache.zookeeper.server.ZooKeeperServerMain 2181 /tmp/zookeeper &
      exec java -cp \"/first/zookeeper-3.4.10.jar:/first/log4j-1.2.17.jar:/old/*\" kafka.Kafka /mnt/server.properties']";

const BROKER: &str = "zookeeper.connect=127.0.0.1:2181
zookeeper.connection.timeout.ms=60000
log.dirs=/tmp/data
log.cleaner.enable=false
num.partitions=2
offsets.topic.replication.factor=1
offsets.topic.num.partitions=1
group.initial.rebalance.delay.ms=0";

/// Kafka's own client no longer speaks with 1.0.
const KCAT: &str = "timeout 60 kcat -q -b";

/// All that kcat reads of these topics.
fn records(here: &Checkout, broker: &str, format: &str, topics: &str) -> Result<String> {
    here.sh(&format!(
        "for topic in {topics}; do {KCAT} {broker} -Ce -t $topic -f '{format} %T %k %s %h\\n' | sort; done"
    ))
}

pub(super) fn old(scene: &mut Scene, version: &str) -> Result<()> {
    let (project, port) = (
        Project::new(scene, Image::APACHE, &Single::version(), &[])?,
        scene.node.port,
    );
    let jars =
        |version| lab::artifact("org.apache.kafka", "kafka_2.12", version).map(|folder| folder.display().to_string());
    fs::write(
        project.folder.join("compose.yml"),
        PROJECT
            .replace("JARS", &jars(version)?)
            .replace("FIRST", &jars("1.0.2")?),
    )?;
    let listeners = format!("listeners=PLAINTEXT://:{port}\nadvertised.listeners=PLAINTEXT://localhost:{port}");
    fs::write(
        project.folder.join("server.properties"),
        format!("{BROKER}\n{listeners}\n"),
    )?;
    project.compose(&["up", "-d"])?;
    let here = Checkout::new(scene, format!("localhost:{port}"), 1)?;
    wait_until("the old Kafka leads a topic", Duration::from_secs(120), || {
        Ok(here
            .sh(&format!(
                "{KCAT} $SOURCE -L -t orders | grep 'partition 1, leader [0-9]'"
            ))
            .is_ok())
    })?;
    here.sh(&format!(
        "for codec in none gzip snappy lz4; do seq 100 | sed \"s/.*/key-&:$codec-&/\" | {KCAT} $SOURCE -P -t orders -K: -H by=kcat -z $codec; done
        {KCAT} $SOURCE -G readers -e -X auto.offset.reset=earliest orders
        echo unread | {KCAT} $SOURCE -P -t orders"
    ))?;
    here.capture(0, "seed.tar")?.says("1 topic, 1 group")?;
    let (branch, was) = (
        start(&here.kbo, &["seed.tar"])?,
        records(&here, &here.source, "%p %o", "orders")?,
    );
    ensure!(
        was.lines().count() == 401 && was == records(&here, &branch, "%p %o", "orders")?,
        "the branch has other records than {was}"
    );
    let rest = here.sh(&format!(
        "{KCAT} {branch} -G readers -e -X auto.offset.reset=earliest orders"
    ))?;
    ensure!(rest == "unread\n", "the group goes on with {rest:?}");
    here.expect(
        0,
        &format!(
            "replay seed.tar --topic orders --to copy --set retention.ms=-1 --bootstrap {}",
            here.source
        ),
    )?;
    ensure!(
        was == records(&here, &here.source, "%p %o", "copy")?,
        "the replay has other records"
    );
    Ok(())
}

/// How another broker differs from Apache's.
#[derive(Clone, Copy)]
struct Vendor {
    /// The newest version of requests, by their keys. Below 0, it lacks the request.
    versions: &'static [(i16, i16)],
    /// Its words in the settings of topics, for Apache's.
    words: &'static [(&'static str, &'static str)],
}

const FETCH: i16 = 1;
const LIST_OFFSETS: i16 = 2;
const METADATA: i16 = 3;
const API_VERSIONS: i16 = 18;
const DESCRIBE_CONFIGS: i16 = 32;

const REDPANDA: Vendor = Vendor {
    versions: &[(FETCH, 11), (LIST_OFFSETS, 4), (METADATA, 8), (DESCRIBE_CONFIGS, 2)],
    words: &[
        ("uncompressed", "none"),
        ("compact,delete", "none"),
        ("123456789", "-1"),
    ],
};
const EVENT_HUBS: Vendor = Vendor {
    versions: &[(FETCH, 6), (LIST_OFFSETS, 2), (METADATA, 5), (DESCRIBE_CONFIGS, -1)],
    words: &[],
};

impl Vendor {
    /// Passes requests on to Kafka, and changes its answers.
    fn serve(self, mut client: TcpStream, port: u16) -> io::Result<()> {
        let mut kafka = TcpStream::connect(("127.0.0.1", port))?;
        loop {
            let request = receive(&mut client)?;
            send(&mut kafka, &request)?;
            let mut answer = receive(&mut kafka)?;
            match i16::from_be_bytes([request[0], request[1]]) {
                API_VERSIONS => self.limit(&mut answer),
                DESCRIBE_CONFIGS => self.reword(&mut answer),
                _ => {}
            }
            send(&mut client, &answer)?;
        }
    }

    fn limit(self, answer: &mut [u8]) {
        let count = usize::from(answer[6]) - 1;
        for api in answer[7..].as_chunks_mut::<7>().0.iter_mut().take(count) {
            match self.versions.iter().find(|(key, _)| api[..2] == key.to_be_bytes()) {
                Some((_, ..0)) => api[..2].copy_from_slice(&i16::MAX.to_be_bytes()),
                Some((_, newest)) => api[4..6].copy_from_slice(&newest.to_be_bytes()),
                None => {}
            }
        }
    }

    fn reword(self, answer: &mut Vec<u8>) {
        for (apaches, own) in self.words {
            let [apaches, own] = [apaches, own]
                .map(|word| [&word.len().to_be_bytes()[size_of::<usize>() - 2..], word.as_bytes()].concat());
            while let Some(at) = answer.windows(apaches.len()).position(|bytes| bytes == apaches) {
                answer.splice(at..at + apaches.len(), own.clone());
            }
        }
    }
}

fn receive(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut frame = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut frame).map(|()| frame)
}

fn send(stream: &mut TcpStream, frame: &[u8]) -> io::Result<()> {
    let length = u32::try_from(frame.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), frame].concat())
}

/// Removes what a digest only has of a compacted topic.
fn not_compacted(digest: &mut Value, topic: &str) {
    for isolation in ["read_committed", "read_uncommitted"] {
        digest["topics"][topic][isolation]
            .as_object_mut()
            .and_then(|read| read.remove("latest_sha256"));
    }
}

pub(super) fn vendors(scene: &mut Scene) -> Result<()> {
    let mut stand_in = |name: &str, vendor: Vendor| -> Result<String> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let own = listener.local_addr()?.port();
        let port = scene.node.listen(name, "PLAINTEXT", Some(own))?;
        spawn(move || {
            listener
                .incoming()
                .flatten()
                .for_each(|client| drop(spawn(move || vendor.serve(client, port))))
        });
        Ok(format!("localhost:{own}"))
    };
    let (redpanda, event_hubs) = (stand_in("REDPANDA", REDPANDA)?, stand_in("HUBS", EVENT_HUBS)?);
    let mut here = Checkout::start(scene)?;
    here.fill()?;
    here.write(&[
        "release",
        "create --topic _schemas --config compression.type=uncompressed cleanup.policy=compact,delete segment.ms=123456789 delete.retention.ms=123456789",
        "produce --topic _schemas --keys 5 --records 5",
    ])?;
    let mut digest = here.ask("digest")?;
    not_compacted(&mut digest, "_schemas");
    here.ask("create --topic _redpanda.audit_log")?;

    here.expect(0, &format!("capture --bootstrap {redpanda} seed.tar"))?
        .says("--topic: _redpanda.audit_log")?;
    here.expect(0, "topics seed.tar")?
        .says("segment.ms=3155760000000")?
        .says("retention.ms=-1")?;
    here.goes_on(&digest)?;
    here.expect(
        0,
        &format!("capture --bootstrap {redpanda} --topic _redpanda.audit_log audit.tar"),
    )?
    .says("1 topic")?;

    here.expect(0, &format!("capture --bootstrap {event_hubs} hubs.tar"))?
        .says("do not tell the settings")?;
    not_compacted(&mut digest, "shop.keyed");
    let branch = start(&here.kbo, &["hubs.tar"])?;
    data::same(&digest, &at(&mut here.client, &branch, "digest")?)
}
