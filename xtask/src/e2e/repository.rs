//! Backups into a deduplicating repository: restic agrees with them, a second one costs next to nothing, and a disaster is undone from there.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use super::kbo::Kbo;
use super::world::text;
use super::{Case, World, data};

pub(super) const CASES: &[Case] = &[Case::new(
    "backups_into_a_repository_are_checked_by_restic_and_restored_after_a_disaster",
    disaster,
)];

pub(super) const SSH_CASES: &[Case] = &[Case::new("a_cluster_starts_on_what_restic_has_restored", by_restic).long()];

fn by_restic(world: &mut World) -> Result<()> {
    let digest = world.seeded()?;
    let (kbo, repository) = configured(world)?;
    kbo.expect(0, &["repository", "init"])?;
    kbo.json(&["backup"])?;
    data::write_since(&world.lab, 20_000_000)?;
    let restored = world.kbo.scratch().join("restored-by-restic");
    let of_cluster = format!("/kbo/{}/cluster", world.lab.cluster_name());
    let output = restic_on(world, &repository)
        .args(["restore", "latest", "--path", &of_cluster, "--target"])
        .arg(&restored)
        .output()
        .context("cannot run restic")?;
    if !output.status.success() {
        bail!("restic restore: {}", String::from_utf8_lossy(&output.stderr));
    }
    kbo.expect(0, &["stop"])?;
    for node in world.lab.nodes() {
        world.lab.wipe_data(&node.name)?;
        let copied = Command::new("cp")
            .arg("-a")
            .arg(restored.join("nodes").join(&node.name).join("data/."))
            .arg(world.lab.data_path(&node.name)?)
            .status()?;
        if !copied.success() {
            bail!("{}: the restored files cannot be copied", node.name);
        }
    }
    kbo.expect(0, &["start"])?;
    world.lab.wait_ready(super::WHOLE)?;
    if data::count(&world.lab, data::SINCE)?.is_some() {
        bail!("a topic created after the backup is still there");
    }
    fs::remove_dir_all(&restored).context("cannot remove what restic has restored")?;
    data::unchanged(&world.lab, &digest)
}

fn disaster(world: &mut World) -> Result<()> {
    let digest = world.seeded()?;
    let (kbo, repository) = configured(world)?;
    kbo.expect(0, &["repository", "init"])?;
    let report = kbo.json(&["backup"])?;
    world.note_window("backup", &report);
    let id = text(&report, "id")?;
    kbo.expect(0, &["verify", &id])?;
    restic(world, &repository)?;
    data::unchanged(&world.lab, &digest).context("after the backup")?;

    let first = bytes(&repository)?;
    let again = kbo.json(&["backup"])?;
    let more = bytes(&repository)? - first;
    world.note(format!(
        "{} kB stored, {} kB more for a second backup",
        first / 1000,
        more / 1000
    ));
    // Markers, checkpoints and offsets change with each restart; the records do not.
    if more > first / 10 {
        bail!("a second backup of the same records adds {more} bytes to {first}");
    }
    let stores = kbo.json(&["list"])?;
    let of_second = stores["data"].as_array().and_then(|backups| backups.last());
    if of_second.is_none_or(|backup| backup["store"] != "repository" || backup["id"] != again["id"]) {
        bail!("the second backup is not in the repository: {stores}");
    }

    let broker = world.broker(2);
    data::write_since(&world.lab, 20_000_000)?;
    world.lab.client_run(["delete", "--topic", "zstd"])?;
    world.lab.stop(&broker)?;
    world.lab.wipe_data(&broker)?;
    world.lab.start(&broker)?;
    let report = kbo.json(&["restore", &id, "--yes"])?;
    world.note_window("restore", &report);
    world.lab.wait_ready(super::WHOLE)?;
    if data::count(&world.lab, data::SINCE)?.is_some() {
        bail!("a topic created after the backup is still there");
    }
    data::unchanged(&world.lab, &digest).context("after the restore")?;
    restic(world, &repository)
}

/// The lab's kbo.toml with a repository beside its store.
pub(super) fn configured(world: &World) -> Result<(Kbo, PathBuf)> {
    let scratch = world.kbo.scratch();
    let repository = scratch.join("repository");
    // Of an attempt before this one.
    for left in [&repository, &scratch.join("repository-password")] {
        let _ = fs::remove_dir_all(left).or_else(|_| fs::remove_file(left));
    }
    let text = fs::read_to_string(world.lab.config_path()).context("cannot read kbo.toml")?;
    let more = format!(
        "[storage]\nrepository = {repository:?}\npassword_file = {:?}\n",
        scratch.join("repository-password")
    );
    let path = scratch.join("with-repository.toml");
    fs::write(&path, text.replace("[storage]\n", &more)).with_context(|| format!("cannot write {}", path.display()))?;
    Ok((world.kbo.configured(path), repository))
}

fn restic_on(world: &World, repository: &Path) -> Command {
    let mut restic = Command::new("restic");
    restic
        .args(["--no-cache", "--repo"])
        .arg(repository)
        .arg("--password-file")
        .arg(world.kbo.scratch().join("repository-password"));
    restic
}

/// Has restic read every byte.
fn restic(world: &World, repository: &Path) -> Result<()> {
    let output = restic_on(world, repository)
        .args(["check", "--read-data"])
        .output()
        .context("cannot run restic")?;
    let told = String::from_utf8_lossy(&output.stdout);
    if !output.status.success() || !told.contains("no errors were found") {
        bail!("restic check: {told}{}", String::from_utf8_lossy(&output.stderr));
    }
    Ok(())
}

/// Bytes of all files below a folder.
fn bytes(folder: &Path) -> Result<u64> {
    let mut sum = 0;
    for entry in fs::read_dir(folder).with_context(|| format!("cannot read {}", folder.display()))? {
        let entry = entry?;
        let meta = entry.metadata()?;
        sum += if meta.is_dir() {
            bytes(&entry.path())?
        } else {
            meta.len()
        };
    }
    Ok(sum)
}
