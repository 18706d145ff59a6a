//! Disks and engines that hang during the window. All nodes but the affected one must come up again.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use super::disks::{Disk, Frozen, inside, off_the_disk, onto_a_disk};
use super::kbo::{Kbo, Running};
use super::nodes::{self, wait_until};
use super::{Case, World, data};

pub(super) const CASES: &[Case] = &[
    Case::new(
        "a_store_and_a_log_that_freeze_in_the_window_keep_the_cluster_down_no_longer_than_their_deadline",
        frozen_store,
    )
    .long(),
    Case::new(
        "an_engine_that_never_answers_keeps_no_other_node_down_and_a_second_ctrl_c_ends_within_seconds",
        silent_engine,
    )
    .long(),
    Case::new(
        "a_node_whose_disk_fills_ends_the_archives_and_one_whose_disk_freezes_keeps_no_other_node_down",
        disk_of_a_node,
    )
    .long(),
];

fn frozen_store(world: &mut World) -> Result<()> {
    let digest = world.seeded()?;
    let before = nodes::containers(&world.lab)?;
    let disk = Disk::mounted(world, "frozen-store")?;
    let kbo = world
        .kbo
        .with("KBO_STORAGE_COLD", &disk.0)
        .with("KBO_LOG_FILE", format!("{}/kbo.log", disk.0))
        .with("KBO_LIMITS_STORE_TIMEOUT_SECONDS", "5");
    let mut run = kbo.spawn(&["backup", "--cold"])?;
    run.await_steps(&[format!("stop {}", world.broker(3))])?;
    let frozen = Frozen::freeze(&disk.0)?;
    // The disk stays frozen until the run has ended and the cluster is up again.
    run.end()?
        .expect(1)?
        .says("hangs: no answer within 5 s")?
        .says("could not be recorded")?
        .says("kbo recover")?
        .says("the last lines may be missing")?;
    nodes::as_found(&world.lab, &before).context("while the store is frozen")?;
    kbo.expect(6, &["backup", "--cold"])?
        .says("waits for the store's disk")?;
    drop(frozen);
    let listed = kbo.json(&["list"])?;
    if listed["data"].as_array().is_none_or(|backups| !backups.is_empty()) {
        bail!("an abandoned backup is listed after the thaw: {listed}");
    }
    kbo.expect(0, &["backup", "--cold", "--wait", "60"])?
        .says("a previous run died")?;
    kbo.expect(0, &["verify", "latest"])?;
    drop(disk);
    data::unchanged(&world.lab, &digest)
}

/// Returns kbo with short timeouts for nodes.
fn impatient(world: &World) -> Kbo {
    world
        .kbo
        .with("KBO_LIMITS_NODE_TIMEOUT_SECONDS", "5")
        .with("KBO_KAFKA_READY_TIMEOUT_SECONDS", "25")
}

/// Checks that all nodes run except `hung`, which is not queried.
fn all_up_but(world: &World, hung: &str) -> Result<()> {
    for node in world.lab.nodes().iter().filter(|node| node.name != hung) {
        let format = "{{.State.Status}}";
        let status = nodes::docker(&world.lab, &node.name, &["inspect", "--format", format, &node.name])?;
        if status.trim() != "running" {
            bail!("{} is {} while {hung} hangs", node.name, status.trim());
        }
    }
    Ok(())
}

/// Interrupts a run twice. Checks that it ends within seconds with exit code 4 and names the node that hangs.
fn interrupted_twice(run: Running, hung: &str) -> Result<()> {
    let begun = Instant::now();
    run.interrupt()?;
    // Two signals sent at once would arrive as one.
    run.await_text("interrupted: finishing the step")?;
    run.interrupt()?;
    run.end()?.expect(4)?.says(hung)?.says("kbo recover")?;
    if begun.elapsed() > Duration::from_secs(15) {
        bail!(
            "the run took {} s to end, although it was interrupted twice",
            begun.elapsed().as_secs()
        );
    }
    Ok(())
}

fn silent_engine(world: &mut World) -> Result<()> {
    let digest = world.seeded()?;
    let node = world.broker(2);
    let mut run = impatient(world).spawn(&["backup", "--cold"])?;
    run.await_steps(&[format!("stop {node}")])?;
    // The engine is suspended: the kernel still accepts connections, but nothing answers.
    let signal = |name: &str| world.lab.exec(&node, &["pkill", name, "-x", "dockerd"]);
    signal("-STOP")?;
    let ended = run
        .await_steps(&[format!("start {}", world.broker(3))])
        .and_then(|()| all_up_but(world, &node))
        .and_then(|()| interrupted_twice(run, &node));
    signal("-CONT")?;
    ended?;
    world.kbo.expect(0, &["recover"])?;
    world.lab.wait_ready(super::WHOLE)?;
    data::unchanged(&world.lab, &digest)
}

fn disk_of_a_node(world: &mut World) -> Result<()> {
    let digest = world.seeded()?;
    let node = world.broker(3);
    onto_a_disk(world, &node)?;
    let ended = full_beside_archives(world, &node).and_then(|()| frozen_in_the_window(world, &node));
    let back = off_the_disk(world, &node);
    ended?;
    back?;
    world.lab.wait_ready(super::WHOLE)?;
    data::unchanged(&world.lab, &digest)
}

/// Fills the node's disk while its archive hangs because the agent is suspended. Neither ending the run nor removing
/// the snapshot may wait for that archive.
fn full_beside_archives(world: &World, node: &str) -> Result<()> {
    world.lab.wait_ready(super::WHOLE)?;
    let before = nodes::containers(&world.lab)?;
    let mut run = world.kbo.spawn(&["backup", "--cold"])?;
    run.await_steps(&[format!("archive config of {node}")])?;
    nodes::signal_agents(&world.lab, node, "-STOP")?;
    // The floor is 5 % of 4 GiB.
    let filled = inside(
        world,
        node,
        "fallocate -l $(($(df --output=avail -B1 /data/disk | tail -1) - 50 * 1024 * 1024)) /data/disk/filler",
    );
    let ended = filled.and_then(|()| run.end());
    let snapshots = snapshots(world);
    nodes::signal_agents(&world.lab, node, "-CONT")?;
    inside(world, node, "rm -f /data/disk/filler")?;
    ended?
        .expect(1)?
        .says("below the floor of")?
        .says(&format!("on {node} has"))?
        .says("the cluster is as it was found")?;
    // The suspended agent keeps its lease file there, which no longer matters.
    let snapshots = snapshots?;
    if !snapshots.is_empty() {
        bail!("snapshots are left on the nodes: {}", snapshots.join(", "));
    }
    nodes::as_found(&world.lab, &before)
}

/// Returns the work folders of runs on all nodes, as `PATH on NODE`.
fn snapshots(world: &World) -> Result<Vec<String>> {
    let mut found = vec![];
    for node in world.lab.nodes() {
        let listed = world
            .lab
            .exec(&node.name, &["sh", "-c", "ls -d /data/cluster/.kbo/*/ 2>/dev/null"])?;
        found.extend(listed.stdout.lines().map(|folder| format!("{folder} on {}", node.name)));
    }
    Ok(found)
}

fn frozen_in_the_window(world: &World, node: &str) -> Result<()> {
    world.lab.wait_ready(super::WHOLE)?;
    let kbo = impatient(world);
    let mut run = kbo.spawn(&["backup", "--cold"])?;
    run.await_steps(&[format!("stop {node}")])?;
    let fsfreeze = |action: &str| inside(world, node, &format!("fsfreeze {action} /data/disk"));
    fsfreeze("--freeze")?;
    let ended = run.end().and_then(|ran| {
        all_up_but(world, node)?;
        ran.expect(4)?.says(node)
    });
    fsfreeze("--unfreeze")?;
    ended?;
    world.kbo.expect(0, &["recover"])?;
    wait_until("the node is up after the thaw", super::WHOLE, || {
        Ok(nodes::stopped(&world.lab)? == 0)
    })?;
    world.lab.wait_ready(super::WHOLE)
}
