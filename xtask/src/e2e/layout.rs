//! Other layouts of log dirs: a separate directory for the metadata log, and disks mounted directly at a log dir.

use std::fs;

use anyhow::{Context, Result, bail};

use super::kbo::Kbo;
use super::nodes::wait_until;
use super::store::system;
use super::world::text;
use super::{Case, World, data, disks};

pub(super) const CASES: &[Case] = &[
    Case::new(
        "nodes_whose_metadata_log_has_a_directory_of_its_own_are_backed_up_and_restored",
        parted,
    )
    .long(),
    Case::new(
        "log_dirs_that_are_disks_are_linked_restored_and_gone_back_from",
        mounted,
    )
    .long(),
];

const WHOLE: &str = "/data/cluster/data";
const LOGS: &str = "/data/cluster/data/logs";
const META: &str = "/data/cluster/data/meta";
const MORE: &str = "/data/cluster/data/more";

fn parted(world: &mut World) -> Result<()> {
    let backup = world.full()?;
    world.kbo.expect(0, &["stop"])?;
    let kbo = part(world)?;
    kbo.expect(0, &["format", "--yes-delete-data", world.lab.cluster_name()])?;
    kbo.expect(0, &["run", "--recreate"])?;
    data::write_since(&world.lab, 5_000_000)?;
    let before = data::count(&world.lab, data::SINCE)?;
    let report = kbo.json(&["backup", "--cold"])?;
    world.note_window("backup", &report);
    let id = text(&report, "id")?;
    kbo.expect(0, &["verify", &id])?;
    world.lab.client_run(["delete", "--topic", data::SINCE])?;
    let report = kbo.json(&["restore", &id, "--yes"])?;
    world.note_window("restore", &report);
    world.lab.wait_ready(super::WHOLE)?;
    let after = data::count(&world.lab, data::SINCE)?;
    if before != after || after.is_none_or(|count| count == 0) {
        bail!("the topic has {after:?} records after the restore, expected {before:?}");
    }

    offline(world, &kbo).context("an offline log dir")?;

    kbo.expect(0, &["stop"])?;
    world.kbo.expect(0, &["run", "--recreate", "--no-start"])?;
    world
        .kbo
        .expect(0, &["restore", &backup.id, "--replace-config", "--yes"])?;
    world.kbo.expect(0, &["start"])?;
    world.lab.wait_ready(super::WHOLE)?;
    // kbo has kept the replaced data, because the three directories in them are not those of partitions.
    world.kbo.expect(0, &["previous", "discard", "--yes"])?;
    data::unchanged(&world.lab, &backup.digest)
}

/// Mounts disks directly at log dirs: XFS on a broker and ext4 on a controller.
fn mounted(world: &mut World) -> Result<()> {
    world.seeded()?;
    let nodes = [
        (world.broker(3), "mkfs.xfs -q"),
        (world.controller(3), "mkfs.ext4 -q -F"),
    ];
    for (node, make) in &nodes {
        disks::at_the_log_dir(world, node, make)?;
    }
    world.lab.wait_ready(super::WHOLE)?;
    let outcome = on_disks(world, &nodes.each_ref().map(|(node, _)| node.as_str()));
    for (node, _) in &nodes {
        disks::off_the_log_dir(world, node)?;
    }
    world.lab.wait_ready(super::WHOLE)?;
    outcome
}

fn on_disks(world: &mut World, nodes: &[&str]) -> Result<()> {
    let digest = data::digest(&world.lab)?;
    let ran = world.kbo.expect(0, &["--json", "backup", "--cold", "--only", "data"])?;
    if ran.tells("cannot be hardlinked") {
        bail!("a log dir that is a mount point was copied instead of hardlinked");
    }
    let report = ran.document()?;
    world.note_window("backup", &report);
    let id = text(&report, "id")?;
    world.kbo.expect(0, &["verify", "--deep", &id])?;

    data::write_since(&world.lab, 5_000_000)?;
    let since = data::count(&world.lab, data::SINCE)?;
    let report = world.kbo.json(&["restore", &id, "--keep-previous", "--yes"])?;
    world.note_window("restore", &report);
    world.lab.wait_ready(super::WHOLE)?;
    data::unchanged(&world.lab, &digest).context("after the restore")?;
    // The replaced data is inside the log dirs, and Kafka has started nevertheless.
    world.kbo.json(&["previous", "restore", "--yes"])?;
    world.lab.wait_ready(super::WHOLE)?;
    data::unchanged(&world.lab, &digest).context("after restoring the previous data")?;
    let back = data::count(&world.lab, data::SINCE)?;
    if since.is_none() || back != since {
        bail!("{back:?} records written after the backup exist, expected {since:?}");
    }
    for node in nodes {
        let left = "test ! -e /data/cluster/data/__cluster_metadata-0.kbo-stray";
        disks::inside(world, node, left).context("kbo's folder is left")?;
    }
    Ok(())
}

/// A log dir that a broker has marked offline. kbo refuses the backup by default. With `--allow-degraded`, the backup
/// is recorded as degraded.
fn offline(world: &World, kbo: &Kbo) -> Result<()> {
    let node = world.broker(3);
    let dir = world.lab.data_path(&node)?.join("more");
    let dir = dir.display().to_string();
    // Prevents the broker from creating partitions there.
    system(&["chattr", "+i", &dir])?;
    let told = world
        .lab
        .client_run([
            "create",
            "--topic",
            "nowhere",
            "--partitions",
            "12",
            "--replication",
            "3",
        ])
        .and_then(|_| {
            wait_until("the broker has marked the directory offline", super::WHOLE, || {
                Ok(kbo.run(&["check"])?.says("offline").is_ok())
            })
        })
        .and_then(|()| {
            for command in ["check", "backup"] {
                kbo.expect(3, &[command])?
                    .says("log dir offline")?
                    .says("--allow-degraded")?;
            }
            let id = text(&kbo.json(&["backup", "--cold", "--allow-degraded"])?, "id")?;
            kbo.expect(0, &["show", &id])?.says("degraded")
        });
    system(&["chattr", "-i", &dir])?;
    told.map(drop)
}

/// Gives every node three data directories, in Kafka's properties and in a copy of kbo.toml.
fn part(world: &World) -> Result<Kbo> {
    for node in world.lab.nodes() {
        let path = world.lab.config_dir(&node.name)?.join("server.properties");
        let text = fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
        let text = text.replace(
            &format!("log.dirs={WHOLE}\n"),
            &format!("log.dirs={LOGS},{MORE}\nmetadata.log.dir={META}\n"),
        );
        fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))?;
        for dir in ["logs", "more", "meta"] {
            let path = world.lab.data_path(&node.name)?.join(dir);
            fs::create_dir_all(&path).with_context(|| format!("cannot create {}", path.display()))?;
            std::os::unix::fs::chown(&path, Some(1000), Some(1000))?;
        }
    }
    let text = fs::read_to_string(world.lab.config_path()).context("cannot read kbo.toml")?;
    let both = format!("[{LOGS:?}, {MORE:?}, {META:?}]");
    let text = text
        .replace(&format!("\ndata = {WHOLE:?}\n"), &format!("\ndata = {both}\n"))
        .replace(&format!("data_mount = {WHOLE:?}"), &format!("data_mount = {both}"))
        .replace(&format!("{WHOLE}/meta.properties"), &format!("{LOGS}/meta.properties"));
    let path = world.kbo.scratch().join("parted.toml");
    fs::write(&path, text).context("cannot write kbo.toml")?;
    Ok(world.kbo.configured(path))
}
