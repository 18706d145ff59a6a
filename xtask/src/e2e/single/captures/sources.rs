//! Clusters that kbo can only capture: one that lets it read and no more, and one with ZooKeeper.

use std::fs;

use anyhow::{Result, ensure};
use rcgen::{CertificateParams, KeyPair};
use serde_json::json;

use super::{Checkout, Scene};
use crate::e2e::single::project::Project;
use crate::e2e::single::trio::Trio;
use crate::lab::Image;

const LOGIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";

/// kbo gets the listener SECURE. The brokers and the lab's client use the others, where they may do anything.
const SECURED: &str = "LISTENERS=PLAINTEXT://:9092,CONTROLLER://:9093,SECURE://:9094
LISTENER_SECURITY_PROTOCOL_MAP=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SECURE:SASL_SSL
SASL_ENABLED_MECHANISMS=PLAIN
SSL_KEYSTORE_TYPE=PEM
SSL_KEYSTORE_LOCATION=/mnt/broker.pem
AUTHORIZER_CLASS_NAME=org.apache.kafka.metadata.authorizer.StandardAuthorizer
SUPER_USERS=User:ANONYMOUS
OFFSETS_TOPIC_NUM_PARTITIONS=3
TRANSACTION_STATE_LOG_NUM_PARTITIONS=3";

/// Starts three brokers, and writes client.properties for the user `reader`.
fn secured_trio(scene: &Scene) -> Result<(Trio<'_>, Checkout)> {
    let (ips, key) = ([1, 2, 3].map(|id| Trio::ip(scene, id)), KeyPair::generate()?);
    let certificate = CertificateParams::new(ips.clone())?.self_signed(&key)?.pem();
    let keystore = scene.dir.join("broker.pem");
    fs::write(&keystore, format!("{}{certificate}", key.serialize_pem()))?;
    let trio = Trio::up(scene, |id, service| {
        let ip = Trio::ip(scene, id);
        let variables = format!(
            "{SECURED}\nADVERTISED_LISTENERS=PLAINTEXT://{ip}:9092,SECURE://{ip}:9094\n\
             LISTENER_NAME_SECURE_PLAIN_SASL_JAAS_CONFIG={LOGIN} user_reader=\"lab-password\";"
        );
        for (name, value) in variables.lines().filter_map(|line| line.split_once('=')) {
            service["environment"][format!("KAFKA_{name}")] = json!(value);
        }
        let (data, mount) = (
            service["volumes"][0].take(),
            format!("{}:/mnt/broker.pem", keystore.display()),
        );
        service["volumes"] = json!([data, mount]);
    })?;
    let mut here = Checkout::new(scene, trio.bootstrap.clone(), 3)?;
    here.source = ips.map(|ip| format!("{ip}:9094")).join(",");
    let properties = format!(
        "security.protocol=SASL_SSL\nssl.truststore.type=PEM\nssl.truststore.location=ca.pem\nsasl.mechanism=PLAIN\n\
         sasl.jaas.config={LOGIN} username=\"reader\" password=\"lab-password\";\n"
    );
    fs::write(here.folder.join("client.properties"), properties)?;
    fs::write(here.folder.join("ca.pem"), certificate)?;
    Ok((trio, here))
}

pub(super) fn secured(scene: &mut Scene) -> Result<()> {
    const AS_READER: &str = "--command-config client.properties seed.tar";
    let (trio, mut here) = secured_trio(scene)?;
    here.write(&[
        "allow --user reader --prefix shop. --operations READ DESCRIBE DESCRIBE_CONFIGS",
        "allow --user reader --prefix secret --operations DESCRIBE DESCRIBE_CONFIGS",
        "allow --user reader --prefix orders --operations READ DESCRIBE",
        "allow --user reader --groups --prefix readers --operations DESCRIBE",
    ])?;
    here.fill()?;
    here.write(&[
        "produce --topic orders --records 200 --size 32",
        "create --topic secret",
        "produce --topic secret",
        "create --topic shop.bulk --partitions 1",
        // A branch must also cope with batches of later leaders than its own.
        "raise-epochs --topic shop.bulk",
        "ends --topic shop.bulk",
        "produce --topic shop.bulk --records 9000 --batch-size 16384 --transactional",
    ])?;
    here.capture(1, &format!("--topic secret {AS_READER}"))?
        .says("needs READ")?;

    let mut before = here.ask("digest --topic shop.bulk")?;
    let mut running = here.capture_slowly(AS_READER)?;
    here.ask("produce --topic shop.bulk --transactional --transaction-records 100")?;
    let leader = |here: &mut Checkout| -> Result<String> {
        Ok(format!(
            "{}-{}",
            scene.node.name,
            here.ask("leader --topic shop.bulk")?["leader"]
        ))
    };
    trio.docker(&format!("restart --time=60 {}", leader(&mut here)?))?;
    here.ask("ready")?;
    // The next one stays away, so that a capture cannot pass by waiting for it.
    let next = leader(&mut here)?;
    trio.docker(&format!("stop --time=60 {next}"))?;
    ensure!(!running.has_ended()?, "the capture has ended before its second leader");
    running
        .end()?
        .expect(0)?
        .says("lacks READ on these topics, which are left out: secret")?
        .says("default settings: orders")?;
    trio.docker(&format!("start {next}"))?;
    here.write(&["ready", "release"])?;

    let mut digest = here.ask("digest --topic orders shop.empty shop.keyed shop.orders shop.payments")?;
    // What was written during the capture lies beyond its end.
    digest["topics"]["shop.bulk"] = before["topics"]["shop.bulk"].take();
    here.goes_on(&digest)
}

/// The image's own script knows only KRaft.
const WITH_ZOOKEEPER: &str = "
services:
  zookeeper:
    image: ${IMAGE}
    environment: {KAFKA_OPTS: '-Dzookeeper.admin.enableServer=false'}
    command: [/opt/kafka/bin/kafka-run-class.sh, org.apache.zookeeper.server.ZooKeeperServerMain, '2181', /tmp/zookeeper]
  kafka:
    image: ${IMAGE}
    depends_on: [zookeeper]
    ports: ['127.0.0.1:${PORT}:${PORT}']
    volumes: ['./server.properties:/mnt/server.properties']
    command: [/opt/kafka/bin/kafka-server-start.sh, /mnt/server.properties]";

const BROKER: &str = "broker.id=1
zookeeper.connect=zookeeper:2181
zookeeper.connection.timeout.ms=120000
log.dirs=/tmp/data
offsets.topic.replication.factor=1
offsets.topic.num.partitions=3
transaction.state.log.replication.factor=1
transaction.state.log.num.partitions=3
transaction.state.log.min.isr=1";

pub(super) fn with_zookeeper(scene: &mut Scene) -> Result<()> {
    let (project, port) = (Project::new(scene, Image::APACHE, "3.9.1", &[])?, scene.node.port);
    fs::write(project.folder.join("compose.yml"), WITH_ZOOKEEPER)?;
    let set_protocol = |version: &str| {
        let text = format!(
            "{BROKER}\nlisteners=PLAINTEXT://:{port}\nadvertised.listeners=PLAINTEXT://localhost:{port}\n\
             inter.broker.protocol.version={version}\n"
        );
        fs::write(project.folder.join("server.properties"), text)
    };
    // From 3.0 on, Kafka ignores a topic's message format. So this cluster is upgraded, like those that still have old messages.
    set_protocol("2.8")?;
    project.compose(&["up", "-d"])?;
    let mut here = Checkout::new(scene, format!("localhost:{port}"), 1)?;
    here.write(&[
        "ready",
        "create --topic old --partitions 1 --config message.format.version=0.10.2",
        // `--acks 1` turns off idempotence, which that format lacks.
        "produce --topic old --records 100 --keys 10 --acks 1 --compression gzip",
        "produce --topic old --records 100 --keys 10 --acks 1",
    ])?;
    let read = "od -An -j16 -N1 -tu1 /tmp/data/old-0/00000000000000000000.log";
    let magic = project.compose(&["exec", "-T", "kafka", "sh", "-c", read])?;
    ensure!(magic.trim() == "1", "Kafka has written the message format {magic}");
    set_protocol("3.9")?;
    project.compose(&["restart", "--timeout=60", "kafka"])?;
    here.ask("ready")?;
    here.fill()?;
    here.write(&[
        "produce --topic old --records 100 --headers",
        "trim --topic old --offset 7",
    ])?;

    project
        .kbo
        .expect(2, &["backup"])?
        .says("runs with ZooKeeper")?
        .says("kbo capture")?;
    let seed = here.folder.join("seed.tar");
    project.kbo.expect(0, &["capture", &seed.to_string_lossy()])?;
    here.has_offsets("seed.tar", "old", 7..300)?;
    here.ask("release")?;
    let digest = here.ask("digest")?;
    here.goes_on(&digest)
}
