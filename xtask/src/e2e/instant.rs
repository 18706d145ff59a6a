//! Instant backups under load. No node restarts, clients notice only one slow answer, and a restore has everything
//! that was acknowledged before the backup.

use std::fs;

use anyhow::{Context, Result, bail, ensure};

use super::kbo::Kbo;
use super::world::text;
use super::{Case, World, companion, data, nodes};
use crate::faults::frozen::{Cgroup, LIMIT_MS};
use crate::lab::Shape;

pub(super) const SSH_CASES: &[Case] = &[Case::new(
    "an_instant_backup_restarts_no_node_and_holds_what_was_acknowledged",
    |world| companion::with(world, under_load),
)
.small()];

pub(super) const DOCKER_CASES: &[Case] = &[
    Case::new(
        "an_instant_backup_has_every_acknowledged_record_and_transaction_exactly_once",
        crate::instant::sample,
    )
    .long(),
    Case::new(
        "a_controller_that_was_behind_is_restored_with_the_metadata_of_the_others",
        behind,
    )
    .replicated()
    .long(),
    Case::new("a_frozen_broker_thaws_although_kbo_and_its_helper_are_killed", killed).long(),
    Case::new(
        "a_preallocated_topic_is_refused_also_after_the_setting_is_gone",
        preallocated,
    )
    .long(),
];

/// How often a backup is begun in order to catch its freeze.
const CATCHES: usize = 5;

/// Longest time in milliseconds that a client may wait for an answer. The cluster is frozen for at most half a
/// second.
const LONGEST_WAIT: u64 = 2000;

fn under_load(world: &mut World, kbo: &Kbo) -> Result<()> {
    let digest = world.seeded()?;
    let before = nodes::containers(&world.lab)?;
    world
        .kbo
        .expect(0, &["backup", "--instant", "--dry-run"])?
        .says("freeze all nodes at once")?;

    companion::write(world, "saved")?;
    let probe = world.lab.probe(data::LOADED)?;
    let acked = data::count(&world.lab, data::LOADED)?.unwrap_or(0);
    // This case also shows that the lab's sudoers rule is enough for a backup and a restore.
    let by_sudo = kbo.with("KBO_SSH_USER", "ops").with("KBO_SSH_BECOME", "true");
    let report = by_sudo.json(&["backup", "--instant"])?;
    let probed = probe.finish()?;
    nodes::untouched(&world.lab, &before).context("an instant backup must not restart nodes")?;
    let wait = probed["longest_gap_ms"].as_u64().unwrap_or(u64::MAX);
    let frozen = report["data"]["frozen_ms"]
        .as_u64()
        .context("the report does not contain frozen_ms")?;
    world.note(format!("frozen for {frozen} ms, longest client gap {wait} ms"));
    // Other journeys share the processors with the small cluster, so a stall there says nothing of kbo. The long tier plays alone.
    let is_timed = *world.lab.shape() != Shape::small();
    if probed["failed"].as_u64() != Some(0) || is_timed && wait > LONGEST_WAIT {
        bail!("the backup affected clients too much: {probed}");
    }
    let id = text(&report, "id")?;
    proven(world, &id)?;
    world.kbo.expect(0, &["verify", &id, "--deep"])?;
    world
        .kbo
        .expect(0, &["show", &id])?
        .says("all running nodes frozen at")?;
    let written = data::count(&world.lab, data::LOADED)?.unwrap_or(0);

    companion::has_read(world, "first")?;
    companion::write(world, "later")?;
    data::write_since(&world.lab, 1_000_000)?;
    let report = by_sudo.json(&["restore", &id, "--yes"])?;
    world.note_window("restore", &report);
    companion::has_read(world, "saved")?;
    world.lab.wait_ready(super::WHOLE)?;
    data::unchanged(&world.lab, &digest).context("after the restore")?;
    if data::count(&world.lab, data::SINCE)?.is_some() {
        bail!("a topic created after the backup is still there");
    }
    let restored = data::count(&world.lab, data::LOADED)?.unwrap_or(0);
    if restored < acked || restored > written {
        bail!("{acked} records were acknowledged before the backup, {written} in total; {restored} were restored");
    }
    Ok(())
}

/// The quorum's leader is stopped before the backup, so the others have a later epoch.
fn behind(world: &mut World) -> Result<()> {
    let digest = world.seeded()?;
    let (lab, kbo) = (&world.lab, &world.kbo);
    let quorum = lab.client_run(["quorum"])?;
    let leader = lab.nodes().iter().find(|node| quorum["leader"] == node.id);
    let leader = &leader.context("the quorum has no leader")?.name;
    kbo.json(&["stop", leader])?;
    lab.client_run(["create", "--topic", "later", "--replication", "2"])?;
    let id = text(&kbo.json(&["backup", "--instant"])?, "id")?;
    kbo.json(&["stop"])?;
    kbo.json(&["restore", &id, "--yes"])?;
    let mut logs = vec![];
    for node in lab.nodes().iter().filter(|node| node.role.is_controller()) {
        let log = lab
            .data_path(&node.name)?
            .join(format!("__cluster_metadata-0/{:020}.log", 0));
        logs.push(fs::read(&log).with_context(|| format!("cannot read {}", log.display()))?);
    }
    ensure!(
        logs.iter().all(|log| *log == logs[0]),
        "the controllers' metadata logs differ"
    );
    kbo.expect(0, &["start"])?.says("restored and served")?;
    lab.client_run(["delete", "--topic", "later"])?;
    data::unchanged(lab, &digest)
}

fn killed(world: &mut World) -> Result<()> {
    let (lab, node) = (&world.lab, world.broker(2));
    let before = nodes::containers(lab)?;
    let cgroup = Cgroup::of(lab, &node)?;
    // An empty store knows of no earlier freeze, so no attempt has to wait.
    for attempt in 0..CATCHES {
        let store = world.kbo.scratch().join(format!("killed-{attempt}"));
        let kbo = world
            .kbo
            .with("KBO_STORAGE_COLD", store)
            .with("KBO_LIMITS_FREEZE_MS", LIMIT_MS);
        let mut run = kbo.spawn(&["backup", "--instant"])?;
        let Some(frozen) = cgroup.catch(&mut run)? else {
            run.end()?.expect(0)?;
            continue;
        };
        let filter = format!("name=kbo-helper-{node}-");
        let helpers = nodes::docker(lab, &node, &["ps", "--quiet", "--filter", &filter])?;
        let kill: Vec<&str> = ["kill"].into_iter().chain(helpers.split_whitespace()).collect();
        let killed = nodes::docker(lab, &node, &kill);
        // kbo stays suspended until the broker runs again, so no other agent can have thawed it.
        let time = frozen.end();
        run.kill()?;
        kbo.expect(0, &["recover"])?;
        killed?;
        nodes::untouched(lab, &before)?;
        world.note(format!("thawed after {} ms", time?.as_millis()));
        return Ok(());
    }
    bail!("{CATCHES} backups had thawed the nodes before they could be suspended")
}

fn preallocated(world: &mut World) -> Result<()> {
    const TOPIC: &str = "preallocated";
    let before = nodes::containers(&world.lab)?;
    let kbo = world.kbo.with("KBO_STORAGE_COLD", world.kbo.scratch().join(TOPIC));
    let settings = ["--config", "preallocate=true", "segment.bytes=2000000"];
    world
        .lab
        .client_run(["create", "--topic", TOPIC].into_iter().chain(settings))?;
    kbo.expect(3, &["backup", "--instant"])?.says(TOPIC)?;
    world
        .lab
        .client_run(["unset", "--topic", TOPIC, "--config", "preallocate"])?;
    kbo.expect(1, &["backup", "--instant"])?.says("is preallocated")?;
    world.lab.client_run(["delete", "--topic", TOPIC])?;
    nodes::untouched(&world.lab, &before)
}

/// Checks that the manifest has the freeze time of every node, and of the companion.
fn proven(world: &World, id: &str) -> Result<()> {
    let manifest = world.manifest(id)?;
    let proof = &manifest["consistency"]["instant"];
    let frozen = proof["nodes"]
        .as_array()
        .context("the manifest has no proof of consistency")?;
    if frozen.len() != world.lab.nodes().len() + 1 || frozen.iter().any(|node| node["frozen_ms"].is_null()) {
        bail!("the manifest does not prove that all nodes were frozen at the same time: {proof}");
    }
    Ok(())
}
