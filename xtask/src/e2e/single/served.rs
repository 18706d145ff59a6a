//! Restores are proven by what Kafka serves, and it goes on serving that.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::{Case, RESTORES, Scene, text};
use crate::e2e::WHOLE;
use crate::e2e::nodes::wait_until;

pub(super) const CASES: &[Case] = &[
    Case::new("a_restore_holds_a_topic_until_it_is_released", held).step_of(RESTORES),
    Case::new(
        "a_backup_older_than_its_retention_stays_served_until_its_holds_are_released",
        old,
    )
    .long(),
    Case::new(
        "nodes_that_docker_starts_on_a_restore_keep_its_old_records_and_serve_no_deleted_ones",
        started_by_docker,
    )
    .long(),
    Case::new("no_producer_id_is_issued_twice_after_a_restore", producers),
    Case::new(
        "a_restore_that_kafka_does_not_serve_is_undone_or_called_unproven",
        disproven,
    )
    .step_of(RESTORES),
    Case::new("a_restore_that_acls_hide_is_proven_by_the_next_start", denied).long(),
];

/// Long enough for several of Kafka's checks, as [`old`] sets them.
const CHECKS: Duration = Duration::from_secs(6);

impl Scene {
    fn retention(&mut self, topic: &str) -> Result<Option<i64>> {
        let described = self.node.client(&["describe", "--topic", topic])?;
        Ok(described["retention.ms"].as_str().and_then(|ms| ms.parse().ok()))
    }

    /// Deletes the records before an offset.
    fn trim(&mut self, topic: &str, offset: &str) -> Result<()> {
        self.node
            .client(&["trim", "--topic", topic, "--offset", offset])
            .map(drop)
    }

    /// How often the broker was turned away, because its old session had not ended.
    fn duplicate_registrations(&self) -> Result<usize> {
        let log = self.node.docker(&["logs", &self.node.name])?;
        Ok(log.matches("DUPLICATE_BROKER_REGISTRATION").count())
    }

    /// Each of five idempotent producers writes its first record.
    fn five_producers(&mut self, topic: &str) -> Result<()> {
        (0..5).try_for_each(|_| self.produce(topic, 1))
    }
}

fn held(scene: &mut Scene) -> Result<()> {
    scene.start()?;
    scene.create_topic("brief", &["retention.ms=60000"])?;
    scene.produce("brief", 100)?;
    scene.trim("brief", "40")?;
    let (backup, turned_away) = (scene.back_up()?, scene.duplicate_registrations()?);
    // A topic is held once the backup's age is a tenth of its retention.
    std::thread::sleep(Duration::from_secs(6));
    scene.kbo.expect(0, &["restore", &backup, "--yes"])?;
    scene.kbo.expect(0, &["status"])?.says("brief: retention.ms")?;
    let extended = scene.retention("brief")?;
    ensure!(extended >= Some(66_000), "the retention is {extended:?}");
    scene.has_records("brief", 60)?;
    ensure!(
        scene.duplicate_registrations()? == turned_away,
        "the broker has waited for its old session"
    );
    scene.kbo.expect(0, &["release", "--all"])?;
    wait_until("brief has its original retention", WHOLE, || {
        Ok(scene.retention("brief")? == Some(60_000))
    })
}

fn started_by_docker(scene: &mut Scene) -> Result<()> {
    scene.node.set("KAFKA_LOG_RETENTION_CHECK_INTERVAL_MS", "1000");
    scene.node.set("KAFKA_LOG_INITIAL_TASK_DELAY_MS", "1000");
    scene.start()?;
    for topic in ["emptied", "trimmed"] {
        scene.create_topic(topic, &[])?;
        scene.produce(topic, 100)?;
    }
    // A new epoch begins at offset 100, so the files alone do not prove that the records before it were deleted.
    scene.kbo.expect(0, &["restart"])?;
    scene.trim("emptied", "100")?;
    scene.trim("trimmed", "40")?;
    scene.create_topic("old", &["retention.ms=15000"])?;
    scene.produce("old", 100)?;
    let (backup, taken) = (scene.back_up()?, Instant::now());
    scene.kbo.expect(0, &["stop"])?;
    std::thread::sleep(Duration::from_secs(15).saturating_sub(taken.elapsed()));
    scene.kbo.expect(0, &["restore", &backup, "--yes"])?;
    scene.node.docker(&["start", &scene.node.name])?;
    scene.node.client(&["ready", "--timeout", "120"])?;
    std::thread::sleep(CHECKS / 3);
    for (topic, records) in [("old", 100), ("trimmed", 60), ("emptied", 0)] {
        scene.has_records(topic, records)?;
    }
    let read = scene.kbo.expect(0, &["cat", &backup, "emptied", "--format", "raw"])?;
    ensure!(read.stdout.is_empty(), "kbo cat prints deleted records");
    scene.kbo.expect(0, &["status"])?.says("old: retention.ms").map(drop)
}

fn old(scene: &mut Scene) -> Result<()> {
    for (name, value) in [
        ("KAFKA_LOG_RETENTION_MS", "60000"),
        ("KAFKA_LOG_RETENTION_CHECK_INTERVAL_MS", "1000"),
        ("KAFKA_LOG_INITIAL_TASK_DELAY_MS", "5000"),
        ("KAFKA_OFFSETS_RETENTION_MINUTES", "1"),
        ("KAFKA_OFFSETS_RETENTION_CHECK_INTERVAL_MS", "1000"),
    ] {
        scene.node.set(name, value);
    }
    scene.start()?;
    scene.create_topic("forever", &["retention.ms=-1"])?;
    scene.create_topic("own", &["retention.ms=59000"])?;
    scene.create_topic("default", &[])?;
    scene.create_topic("mixed", &["cleanup.policy=compact,delete"])?;
    scene.produce("forever", 1000)?;
    scene
        .node
        .client(&["commit-group", "--topic", "forever", "--group", "assigned"])?;
    scene
        .node
        .client(&["read-group", "--topic", "forever", "--group", "classic"])?;
    scene.produce("own", 100)?;
    scene.produce("default", 100)?;
    scene
        .node
        .client(&["produce", "--topic", "mixed", "--records", "100", "--keys", "100"])?;
    let (backup, taken) = (scene.back_up()?, Instant::now());
    let then = scene.digest()?;
    std::thread::sleep(Duration::from_secs(62).saturating_sub(taken.elapsed()));
    scene.has_records("own", 0)?;

    let plan = scene.kbo.expect(0, &["restore", &backup, "--dry-run"])?;
    let plan = plan
        .says("instead of 59000 until")?
        .says("a new period for the offsets of assigned, classic")?;
    ensure!(
        !plan.tells("forever: retention.ms"),
        "a topic without retention is held"
    );
    let unheld = scene
        .kbo
        .expect(0, &["restore", &backup, "--dry-run", "--let-expire"])?;
    unheld.says("own loses all its records")?;
    let restored = scene.kbo.expect(0, &["restore", &backup, "--yes"])?;
    let last = restored.stderr.lines().chain(restored.stdout.lines()).last();
    ensure!(
        last.is_some_and(|line| line.starts_with("restored and served: 4 topics, 1,300 records, 2 groups")),
        "the last line is {last:?}"
    );
    std::thread::sleep(CHECKS);
    ensure!(
        scene.digest()? == then,
        "Kafka has deleted something: {}",
        scene.digest()?
    );
    scene.kbo.expect(0, &["status"])?.says("own: retention.ms")?;

    // A backup under the holds knows the original values, also in a store that does not.
    let held = scene.back_up()?;
    fs::remove_dir_all(scene.dir.join("cold/.kbo/restores"))?;
    let topic = scene.kbo.expect(7, &["restore", &backup, "--topic", "own", "--yes"])?;
    topic.says("restored and served: 1 topic, 100 records")?;
    std::thread::sleep(CHECKS);
    scene.has_records("own", 100)?;
    scene.kbo.expect(0, &["restore", &held, "--yes"])?;
    scene.has_records("default", 100)?;
    let most = i64::try_from(taken.elapsed().as_millis())? + 70_000;
    let extended = scene.retention("default")?;
    ensure!(
        extended.is_some_and(|ms| ms < most),
        "holds have added up to {extended:?}"
    );
    scene.kbo.expect(0, &["release", "--all"])?;
    let now = ["own", "default", "mixed"].map(|topic| scene.retention(topic).ok());
    ensure!(
        now == [Some(Some(59_000)), Some(None), Some(None)],
        "the retentions are {now:?}"
    );
    ensure!(
        !scene.kbo.expect(0, &["status"])?.tells("hold"),
        "status still shows holds"
    );
    // The backup's settings bring its holds back, even if the restore makes none.
    scene.kbo.expect(0, &["restore", &held, "--yes", "--let-expire"])?;
    scene.kbo.expect(0, &["status"])?.says("own: retention.ms")?;
    Ok(())
}

fn producers(scene: &mut Scene) -> Result<()> {
    scene.start()?;
    scene.create_topic("t", &[])?;
    let before_all = text(&scene.kbo.json(&["backup", "--name", "empty"])?, "id")?;
    scene.five_producers("t")?;
    let backup = text(&scene.kbo.json(&["backup", "--cold"])?, "id")?;

    scene.node.wipe()?;
    scene.node.create()?;
    scene.kbo.expect(0, &["restore", &backup, "--topic", "t", "--yes"])?;
    scene.five_producers("t")?;
    scene.has_records("t", 10)?;

    // The restored controller has issued no id yet, and producers that have one may still be running.
    scene.node.client(&["join", "--topic", "t", "--group", "readers"])?;
    let restored = scene.kbo.expect(0, &["restore", &before_all, "--yes"])?;
    restored.says("consumers of the groups readers are connected")?;
    let id = new_producer_id(scene)?;
    ensure!(
        id > 100_000,
        "a new producer has the id {id}, which the replaced cluster may have issued"
    );

    // From so far away, a reset does not ask for each block.
    scene.kbo.expect(0, &["reset", "empty"])?;
    let next = new_producer_id(scene)?;
    ensure!(next > id + 1000, "the id {next} follows {id} without a margin");
    let log = fs::read(scene.data_dir()?.join("__cluster_metadata-0/00000000000000000000.log"))?;
    // A ProducerIdsRecord has no key, and a value of 24 bytes.
    let blocks = log.windows(5).filter(|bytes| *bytes == [1, 48, 1, 15, 0]).count();
    ensure!(
        (2..10).contains(&blocks),
        "the reset has left {blocks} records of producer ids"
    );
    Ok(())
}

/// Writes the first record of the topic `t`.
fn new_producer_id(scene: &mut Scene) -> Result<i64> {
    scene.produce("t", 1)?;
    crate::e2e::data::first_producer_id(&scene.data_dir()?.join("t-0"))
}

fn denied(scene: &mut Scene) -> Result<()> {
    scene.node.set(
        "KAFKA_AUTHORIZER_CLASS_NAME",
        "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    );
    scene.node.set("KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND", "true");
    scene.node.set("KAFKA_OFFSETS_RETENTION_MINUTES", "1");
    scene.start()?;
    scene.create_topic("secret", &[])?;
    scene.produce("secret", 100)?;
    // With one ACL on the topic, all other operations are denied.
    scene
        .node
        .client(&["allow", "--prefix", "secret", "--operations", "create"])?;
    let backup = scene.back_up()?;
    scene
        .kbo
        .expect(0, &["restore", &backup, "--yes"])?
        .says("unproven: kbo may not ask for secret")?;
    scene
        .node
        .client(&["allow", "--prefix", "secret", "--operations", "all"])?;
    scene
        .kbo
        .expect(0, &["start"])?
        .says("restored and served: 1 topic, 100 records")?;
    scene.has_records("secret", 100)?;

    scene.create_topic("watched", &[])?;
    scene.produce("watched", 10)?;
    for topic in ["secret", "watched"] {
        scene
            .node
            .client(&["commit-group", "--topic", topic, "--group", topic])?;
    }
    scene
        .node
        .client(&["allow", "--prefix", "watched", "--operations", "describe"])?;
    let backup = scene.back_up()?;
    scene.produce("secret", 100)?;
    scene
        .node
        .client(&["commit-group", "--topic", "secret", "--group", "secret"])?;
    let before = scene.node.client(&["digest", "--topic", "secret"])?;
    // A tenth of the offsets' period.
    std::thread::sleep(CHECKS);
    scene
        .kbo
        .expect(0, &["restore", &backup, "--dry-run"])?
        .says("kbo cannot renew the offsets of watched (")?;
    ensure!(
        scene.node.client(&["digest", "--topic", "secret"])? == before,
        "asking for the permission has committed offsets"
    );
    Ok(())
}

fn disproven(scene: &mut Scene) -> Result<()> {
    scene.start()?;
    scene.create_topic("orders", &[])?;
    scene.produce("orders", 100)?;
    let backup = scene.back_up()?;
    scene.produce("orders", 20)?;

    // The disk loses a partition between the swap and the start of Kafka, which then creates an empty one.
    let partition = scene.data_dir()?.join("orders-0");
    let mut run = scene.kbo.spawn(&["restore", &backup, "--yes"])?;
    run.await_steps(&[format!("swap data of {}", scene.node.name)])?;
    fs::remove_dir_all(partition)?;
    let undone = run.end()?.expect(1)?.says("orders-0 ends at offset 0 instead of 100")?;
    undone.says("what clients wrote meanwhile is kept")?;
    scene.has_records("orders", 120)?;
    scene.kbo.run(&["list"])?.says("RESTORE FAILED")?;

    let back = scene.kbo.expect(0, &["previous", "restore", "--yes"])?;
    back.says("restored and served: 1 topic, 0 groups")?;
    scene.has_records("orders", 0)?;

    scene.kbo.expect(0, &["stop"])?;
    scene.kbo.expect(0, &["restore", &backup, "--yes"])?.says("unproven")?;
    scene.kbo.expect(0, &["status"])?.says("is unproven")?;
    scene
        .kbo
        .expect(0, &["start"])?
        .says("restored and served: 1 topic, 100 records, 0 groups")?;
    ensure!(
        !scene.kbo.expect(0, &["list"])?.tells("FAILED"),
        "the proof has not cleared the backup's record"
    );
    scene.has_records("orders", 100)
}
