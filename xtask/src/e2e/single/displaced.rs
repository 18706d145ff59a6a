//! Records that Kafka acknowledges in the middle of a restore are kept, and kbo's hint brings them back.

use std::os::unix::fs::MetadataExt;

use anyhow::{Context, Result, ensure};

use super::{Case, RESTORES, SEGMENT, Scene};
use crate::e2e::data;
use crate::e2e::kbo::{Ran, Running};

pub(super) const CASES: &[Case] = &[
    Case::new("records_written_during_a_topics_restore_or_its_undo_come_back", topic).long(),
    Case::new("records_written_before_a_killed_restore_is_undone_come_back", whole).step_of(RESTORES),
    Case::new(
        "a_reused_segment_gets_its_tail_back_after_a_kill_and_a_rollback",
        reused,
    )
    .long(),
];

impl Scene {
    /// Starts a restore, suspends it while its broker starts, and writes five records to the restored topic.
    fn written_on_trial(&mut self, args: &[&str]) -> Result<Running> {
        let mut run = self.kbo.spawn(args)?;
        run.await_steps(&[format!("start {}", self.node.name)])?;
        run.signal("-STOP")?;
        self.node.wait_ready()?;
        self.produce("orders", 5)?;
        Ok(run)
    }

    /// Follows the hint of a run, and expects these records in the new topic.
    fn salvages(&mut self, ran: &Ran, records: u64) -> Result<()> {
        let output = format!("{}{}", ran.stdout, ran.stderr);
        let hint = output.split('`').find(|text| text.starts_with("kbo previous restore "));
        let run = hint
            .and_then(|hint| hint.rsplit(' ').next())
            .context("kbo does not say how to get the records back")?;
        let place = output.split([' ', ')']).find(|word| word.contains(".partitions-"));
        ensure!(
            place.is_none_or(|place| std::path::Path::new(place).is_dir()),
            "{place:?} does not exist"
        );
        let (restore, topic) = (["previous", "restore", run, "--yes"], format!("orders-kept-{run}"));
        self.kbo.expect(0, &restore)?.says(&topic)?;
        self.kbo.expect(3, &restore)?.says("exists already")?;
        self.kbo.expect(0, &["previous", "discard", run, "--yes"])?;
        ensure!(
            !self.kbo.expect(0, &["status"])?.tells("replaced by run"),
            "the node keeps partitions"
        );
        self.has_records(&topic, records)
    }

    /// A backup of 100 records, and 20 more since.
    fn polluted(&mut self) -> Result<String> {
        self.start()?;
        self.create_topic("orders", &[])?;
        self.produce_large("orders", 100, 1)?;
        let backup = self.back_up()?;
        self.produce("orders", 20).map(|()| backup)
    }
}

fn topic(scene: &mut Scene) -> Result<()> {
    let backup = scene.polluted()?;
    let restore = ["restore", &backup, "--topic", "orders", "--yes"];
    let run = scene.written_on_trial(&restore)?;
    run.interrupt()?;
    run.signal("-CONT")?;
    let undone = run.end()?.expect(130)?.says("orders-0 from offset 100")?;
    scene.salvages(&undone, 5)?;
    scene.has_records("orders", 120)?;

    // A producer that waits for a deleted topic writes as soon as kbo has created it.
    scene.node.client(&["delete", "--topic", "orders"])?;
    let mut run = scene.kbo.spawn(&restore)?;
    run.await_steps(&["check the topics and their clients once more".to_owned()])?;
    while {
        run.signal("-STOP")?;
        scene.node.client(&["list"])?["topics"].get("orders").is_none()
    } {
        run.signal("-CONT")?;
    }
    scene.produce("orders", 7)?;
    run.signal("-CONT")?;
    let done = run
        .end()?
        .expect(7)?
        .says("records that clients wrote during the restore")?;
    scene.salvages(&done, 7)?;
    scene.has_records("orders", 100)
}

fn whole(scene: &mut Scene) -> Result<()> {
    let backup = scene.polluted()?;
    let newer = scene.digest()?;
    scene.written_on_trial(&["restore", &backup, "--yes"])?.kill()?;
    let recovered = scene.kbo.expect(7, &["recover"])?;
    data::same(&newer, &scene.digest()?)?;
    scene.salvages(&recovered, 5)?;
    scene.has_records("orders", 120)
}

fn reused(scene: &mut Scene) -> Result<()> {
    let backup = scene.polluted()?;
    let restore = ["restore", &backup, "--yes"];
    let (newer, segment) = (scene.digest()?, scene.data_dir()?.join(SEGMENT));
    let grown = segment.metadata()?;

    let mut run = scene.kbo.spawn(&restore)?;
    run.await_steps(&[format!("swap data of {}", scene.node.name)])?;
    run.signal("-STOP")?;
    let swapped = segment.metadata()?;
    run.kill()?;
    scene.kbo.expect(0, &["recover"])?;
    ensure!(
        swapped.ino() == grown.ino() && swapped.len() < grown.len(),
        "the restore has not reused the segment"
    );
    data::same(&newer, &scene.digest()?).context("after the kill")?;

    // The restored Kafka writes where the tail was.
    let run = scene.written_on_trial(&restore)?;
    run.interrupt()?;
    run.signal("-CONT")?;
    run.end()?.expect(130)?;
    data::same(&newer, &scene.digest()?).context("after the rollback")?;

    // Kafka may truncate a log in place, which also takes the records from the replaced data.
    let mut run = scene.kbo.spawn(&restore)?;
    run.await_steps(&[format!("swap data of {}", scene.node.name)])?;
    std::fs::write(&segment, "")?;
    run.end()?.expect(1)?;
    data::same(&newer, &scene.digest()?).context("after a truncation")
}
