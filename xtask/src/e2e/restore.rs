//! Restores after lost disks and with stopped nodes, and restores of data only.

use anyhow::{Context, Result, bail, ensure};

use super::world::text;
use super::{Case, World, data, nodes};

pub(super) const CASES: &[Case] = &[
    Case::new("a_wiped_broker_and_a_wiped_controller_come_back", wiped).long(),
    Case::new("a_stopped_node_stays_stopped_and_data_alone_is_restored", stopped_node).long(),
    Case::new("a_late_reset_moves_the_producer_ids_of_a_quorum", late_reset).long(),
];

/// Each restore takes the producer ids as far as a dozen resets do.
fn late_reset(world: &mut World) -> Result<()> {
    let digest = world.seeded()?;
    world.kbo.expect(0, &["backup", "--name", "late"])?;
    let (restore, mut last): (&[&str], _) = (&["restore", "late", "--yes"], 0);
    for command in [restore, restore, &["reset", "late"]] {
        world.kbo.expect(0, command)?;
        world.lab.wait_ready(super::WHOLE)?;
        data::unchanged(&world.lab, &digest)?;
        data::write_since(&world.lab, 1_000_000)?;
        let id = data::first_producer_id(
            &world
                .lab
                .data_path(&world.broker(1))?
                .join(format!("{}-0", data::SINCE)),
        )?;
        ensure!(
            id > last + 3000,
            "after {command:?} the id {id} follows {last} without a margin"
        );
        last = id;
    }
    world.kbo.expect(0, &["unpin", "late"]).map(drop)
}

fn wiped(world: &mut World) -> Result<()> {
    let backup = world.full()?;
    let (broker, controller) = (world.broker(2), world.controller(3));
    data::write_since(&world.lab, 1_000_000)?;
    // The broker starts on its empty disk, so its container formats it. The controller stays down.
    for node in [&broker, &controller] {
        world.lab.stop(node)?;
        world.lab.wipe_data(node)?;
    }
    world.lab.start(&broker)?;
    let before = nodes::containers(&world.lab)?;
    let report = world.kbo.json(&["restore", &backup.id, "--yes"])?;
    world.note_window("restore", &report);
    nodes::as_found(&world.lab, &before).context("after the restore")?;
    world.kbo.json(&["start", &controller])?;
    world.lab.wait_ready(super::WHOLE)?;
    for node in [&broker, &controller] {
        if !world.lab.list_data(node)?.iter().any(|name| name == "meta.properties") {
            bail!("{node} has no meta.properties");
        }
    }
    data::unchanged(&world.lab, &backup.digest)?;
    if data::count(&world.lab, data::SINCE)?.is_some() {
        bail!("a topic created after the backup is still there");
    }
    Ok(())
}

fn stopped_node(world: &mut World) -> Result<()> {
    let digest = world.seeded()?;
    let node = world.controller(3);
    world.lab.stop(&node)?;
    let before = nodes::containers(&world.lab)?;
    let ran = world.kbo.expect(0, &["--json", "backup", "--cold", "--only", "data"])?;
    nodes::as_found(&world.lab, &before).context("after the backup")?;
    let report = ran.document()?;
    ran.says(&format!("the container {node} is stopped"))?;
    let id = text(&report, "id")?;
    let archives = world.manifest(&id)?["archives"].as_array().map_or(0, Vec::len);
    if archives != 6 {
        bail!("the backup contains the data of {archives} nodes, expected six");
    }
    data::write_since(&world.lab, 2_000_000)?;
    world.lab.client_run(["delete", "--topic", "lz4"])?;
    let report = world.kbo.json(&["restore", &id, "--only", "data", "--yes"])?;
    world.note_window("restore", &report);
    nodes::as_found(&world.lab, &before).context("after the restore")?;
    data::unchanged(&world.lab, &digest)?;
    // Replaced data is kept only on the node that stayed down. Its first start proves the restored data, so the
    // replaced data is removed.
    let kept = kept_on(&report);
    if kept != [node.as_str()] {
        bail!("replaced data is kept on {kept:?}, expected only {node}");
    }
    let started = world.kbo.json(&["start", &node])?;
    if started["data"]["discarded"].as_array().map_or(0, Vec::len) != 1 {
        bail!("the start did not remove the kept data: {started}");
    }
    there_and_back(world, &id)
}

/// Stops the cluster, restores a backup, restores the previous data and starts the cluster. It must be unchanged.
fn there_and_back(world: &mut World, id: &str) -> Result<()> {
    data::write_since(&world.lab, 2_000_000)?;
    let before = (data::digest(&world.lab)?, data::count(&world.lab, data::SINCE)?);
    world.kbo.json(&["stop"])?;
    let restored = world.kbo.json(&["restore", id, "--only", "data", "--yes"])?;
    let kept = kept_on(&restored);
    if kept.len() != 6 {
        bail!("replaced data is kept on {kept:?}, expected all six nodes");
    }
    world.kbo.expect(0, &["status"])?.says("kbo previous restore")?;
    let broker = world.broker(1);
    // `kbo recover` cleans up, but must not remove kept data.
    world.kbo.expect(0, &["recover"])?;
    world.kbo.json(&["previous", "restore", "--yes"])?;
    let started = world.kbo.json(&["start"])?;
    if started["data"]["discarded"].as_array().map_or(0, Vec::len) != 1 {
        bail!("the start did not remove the data that `previous restore` had replaced: {started}");
    }
    world.lab.wait_ready(super::WHOLE)?;
    data::unchanged(&world.lab, &before.0).context("after restoring the previous data")?;
    let since = data::count(&world.lab, data::SINCE)?;
    if since.is_none() || since != before.1 {
        bail!(
            "{since:?} records written after the backup exist, expected {:?}",
            before.1
        );
    }
    let beside = std::fs::read_dir(world.lab.data_path(&broker)?.parent().context("no parent")?)?;
    for entry in beside.flatten() {
        let name = entry.file_name();
        if name.to_string_lossy().contains(".until-ready-") {
            bail!("{} is still on {broker}", name.display());
        }
    }
    Ok(())
}

/// Returns the names of the nodes that keep replaced data, according to a report.
fn kept_on(report: &serde_json::Value) -> Vec<&str> {
    let kept = report["data"]["kept"].as_array().into_iter().flatten();
    let dirs = kept.flat_map(|kept| kept["dirs"].as_array().into_iter().flatten());
    let mut nodes: Vec<&str> = dirs.filter_map(|dir| dir["node"].as_str()).collect();
    nodes.sort_unstable();
    nodes.dedup();
    nodes
}
