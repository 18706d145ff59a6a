//! Stores without enough free space, and what runs leave in a store.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use super::{Case, World, nodes};

pub(super) const CASES: &[Case] = &[Case::new(
    "a_store_that_may_have_no_room_is_warned_of_and_one_that_fills_up_leaves_no_backup",
    full_store,
)
.long()];

fn full_store(world: &mut World) -> Result<()> {
    world.seeded()?;
    let mount = world.kbo.scratch().join("small-store");
    std::fs::create_dir_all(&mount)?;
    let target = mount.display().to_string();
    system(&["mount", "-t", "tmpfs", "-o", "size=4m", "tmpfs", &target])?;
    let outcome = in_small_store(world, &target);
    system(&["umount", &target])?;
    outcome
}

fn in_small_store(world: &World, mount: &str) -> Result<()> {
    let kbo = world.kbo.with("KBO_STORAGE_COLD", mount);
    let before = nodes::containers(&world.lab)?;
    // This store has no earlier backup from which kbo could estimate the compression.
    kbo.expect(0, &["check"])?.says("it may not fit")?;
    nodes::untouched(&world.lab, &before).context("after the check")?;

    // There is enough space at preflight, but not when the archives are written.
    system(&["mount", "-o", "remount,size=4g", mount])?;
    let mut run = kbo.spawn(&["backup", "--cold"])?;
    run.await_steps(&[format!("stop {}", world.broker(3)), format!("stop {}", world.broker(2))])?;
    system(&["mount", "-o", "remount,size=4m", mount])?;
    run.end()?.expect(1)?;
    nodes::as_found(&world.lab, &before).context("after the failed backup")?;
    let listed = kbo.json(&["list"])?;
    if listed["data"].as_array().is_none_or(|backups| !backups.is_empty()) {
        bail!("a failed backup is listed: {listed}");
    }
    Ok(())
}

/// Runs a command on this machine. Fails if the command does.
pub(crate) fn system(command: &[&str]) -> Result<()> {
    let output = Command::new(command[0]).args(&command[1..]).output();
    let output = output.with_context(|| format!("cannot run {}", command[0]))?;
    if !output.status.success() {
        bail!(
            "{}: {}",
            command.join(" "),
            String::from_utf8_lossy(&output.stderr).trim()
        );
    }
    Ok(())
}

/// What unfinished runs have left in a store: claims, open journals, and folders of backups without a manifest.
pub(crate) fn left_in_store(store: &Path) -> Vec<String> {
    let below = |folders: Vec<PathBuf>| -> Vec<PathBuf> {
        let entries = folders.iter().flat_map(std::fs::read_dir).flatten().flatten();
        entries.map(|entry| entry.path()).collect()
    };
    let mut claims = below(vec![store.join(".kbo/writing")]);
    claims.retain(|claim| claim.metadata().is_ok_and(|claim| claim.len() > 0));
    let mut journals = below(below(vec![store.join(".kbo/journal")]));
    journals.retain(|journal| journal.is_file());
    // KIND/SHELF/YEAR/MONTH/DAY/ID
    let kinds = ["cluster", "config", "data"].map(|kind| store.join(kind));
    let mut backups = (0..5).fold(kinds.to_vec(), |folders, _| below(folders));
    backups.retain(|backup| !backup.join("manifest.json").exists());
    let left = [claims, journals, backups].concat();
    left.iter().map(|path| path.display().to_string()).collect()
}

#[cfg(test)]
mod tests {
    use std::fs;

    #[test]
    fn claims_open_journals_and_unfinished_backups_are_leftovers() {
        let store = tempfile::tempdir().unwrap();
        let put = |file: &str| {
            let path = store.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "x").unwrap();
            super::left_in_store(store.path()).len()
        };
        assert_eq!(put(".kbo/journal/dev/done/A.jsonl"), 0);
        assert_eq!(put("cluster/rotated/2026/11/24/A/manifest.json"), 0);
        assert_eq!(put("cluster/rotated/2026/11/24/B/b1.data.tar.zst"), 1);
        assert_eq!(put(".kbo/writing/B"), 2);
        assert_eq!(put(".kbo/journal/dev/B.jsonl"), 3);
    }
}
