//! The main case: a backup under load, a disaster and a restore. Afterwards clients find everything as it was.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

use super::kbo::signal;
use super::{Case, World, data, loaded, nodes};

const UNDER_LOAD: Case = Case::new(
    "a_backup_under_load_is_restored_after_100_mb_more_and_a_deleted_topic",
    under_load,
)
.replicated();

pub(super) const DOCKER_CASES: &[Case] = &[UNDER_LOAD];

pub(super) const CASES: &[Case] = &[
    UNDER_LOAD,
    Case::new(
        "a_backup_of_configuration_runs_beside_archives_and_nothing_else_does",
        beside_archives,
    )
    .long(),
];

/// Keeps the archive phase from ending by suspending the process that writes the store.
fn beside_archives(world: &mut World) -> Result<()> {
    let digest = world.seeded()?;
    let before = nodes::containers(&world.lab)?;
    let listed = |world: &World| {
        let listed = world.kbo.json(&["list"])?;
        Ok::<_, anyhow::Error>(listed["data"].as_array().map_or(0, Vec::len))
    };
    let earlier = listed(world)?;
    let kbo = world.kbo.with("KBO_LIMITS_STORE_TIMEOUT_SECONDS", "120");
    let mut run = kbo.spawn(&["backup", "--cold"])?;
    run.await_any_step(
        &before
            .keys()
            .map(|node| format!("archive config of {node}"))
            .collect::<Vec<_>>(),
    )?;
    let store = run.store_process()?;
    signal(&store, "-STOP")?;
    let beside = world.kbo.run(&["backup", "--only", "config"]);
    let restore = world.kbo.run(&["restore", "latest", "--only", "config", "--yes"]);
    let so_far = listed(world);
    signal(&store, "-CONT")?;
    beside?.expect(0)?;
    restore?.expect(6)?.says("it is archiving")?;
    if so_far? != earlier + 1 {
        bail!("the configuration backup is not the only one listed while archives are being made");
    }
    run.end()?.expect(0)?;
    if listed(world)? != earlier + 2 {
        bail!("one of two concurrent backups is not listed");
    }
    world.kbo.expect(0, &["verify", "latest"])?;
    nodes::as_found(&world.lab, &before)?;
    data::unchanged(&world.lab, &digest)
}

fn under_load(world: &mut World) -> Result<()> {
    let digest = world.seeded()?;
    let before = stamps(world)?;
    let acked_before = data::count(&world.lab, data::LOADED)?.unwrap_or(0);
    let probe = world.lab.probe(data::LOADED)?;
    let report = world.kbo.json(&["backup", "--cold"])?;
    let probed = probe.finish()?;
    world.note_window("backup", &report);
    world.note(format!(
        "client gap {:.1} s",
        probed["longest_gap_ms"].as_f64().unwrap_or(0.0) / 1000.0
    ));
    if probed["failed"].as_u64() != Some(0) {
        bail!("the client failed to write some records: {probed}");
    }
    let backup = world.remember(&report, digest)?;
    world.kbo.expect(0, &["verify", &backup.id])?;
    nodes::recorded(world, &backup.id)?;
    data::unchanged(&world.lab, &backup.digest).context("after the backup")?;

    data::write_since(&world.lab, 110_000_000)?;
    world.lab.client_run(["delete", "--topic", "gzip"])?;
    let written = loaded::running(world)?;
    let report = world.kbo.json(&["restore", &backup.id, "--replace-config", "--yes"])?;
    world.note_window("restore", &report);
    world.lab.wait_ready(super::WHOLE)?;

    data::unchanged(&world.lab, &backup.digest).context("after the restore")?;
    if data::count(&world.lab, data::SINCE)?.is_some() {
        bail!("a topic created after the backup is still there");
    }
    loaded::is_back(&loaded::saved(world, &backup.id)?, &written, &loaded::running(world)?)?;
    let restored = data::count(&world.lab, data::LOADED)?.unwrap_or(0);
    if restored < acked_before {
        bail!("{acked_before} records had been acknowledged before the backup, but only {restored} were restored");
    }
    same_stamps(&before, &stamps(world)?)
}

/// Mode, uid, gid, size and modification time (seconds, nanoseconds) of a file.
type Stamp = (u32, u32, u32, u64, (i64, i64));

/// Files that Kafka does not change between a backup and its restore: configuration, and segments of topics without
/// producers.
fn stamps(world: &World) -> Result<BTreeMap<PathBuf, Stamp>> {
    let mut found = BTreeMap::new();
    let mut note = |path: PathBuf| -> Result<()> {
        let meta = fs::metadata(&path).with_context(|| format!("cannot read the metadata of {}", path.display()))?;
        let stamp = (
            meta.mode(),
            meta.uid(),
            meta.gid(),
            meta.len(),
            (meta.mtime(), meta.mtime_nsec()),
        );
        found.insert(path, stamp);
        Ok(())
    };
    for node in world.lab.nodes() {
        for path in entries(&world.lab.config_dir(&node.name)?)? {
            note(path)?;
        }
    }
    for node in world.lab.brokers() {
        for dir in entries(&world.lab.data_path(&node.name)?)? {
            if dir
                .file_name()
                .is_some_and(|name| name.to_string_lossy().starts_with("plain-"))
            {
                for path in entries(&dir)?
                    .into_iter()
                    .filter(|path| path.extension().is_some_and(|ext| ext == "log"))
                {
                    note(path)?;
                }
            }
        }
    }
    Ok(found)
}

fn same_stamps(before: &BTreeMap<PathBuf, Stamp>, after: &BTreeMap<PathBuf, Stamp>) -> Result<()> {
    for (path, was) in before {
        match after.get(path) {
            Some(is) if is == was => {}
            other => bail!(
                "{}: mode, uid, gid, size, mtime were {was:?}, are {other:?}",
                path.display()
            ),
        }
    }
    if before.len() < 12 {
        bail!("only {} files were compared", before.len());
    }
    Ok(())
}

pub(super) fn entries(dir: &Path) -> Result<Vec<PathBuf>> {
    let read = fs::read_dir(dir).with_context(|| format!("cannot read {}", dir.display()))?;
    read.map(|entry| Ok(entry?.path())).collect()
}
