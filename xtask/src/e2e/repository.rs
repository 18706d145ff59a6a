//! A cluster starts on the files that restic restores from a repository.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use super::kbo::Kbo;
use super::{Case, World, data};

pub(super) const SSH_CASES: &[Case] = &[Case::new("a_cluster_starts_on_what_restic_has_restored", by_restic).long()];

fn by_restic(world: &mut World) -> Result<()> {
    let digest = world.seeded()?;
    let (kbo, repository) = configured(world)?;
    kbo.expect(0, &["repository", "init"])?;
    kbo.json(&["backup", "--cold"])?;
    data::write_since(&world.lab, 20_000_000)?;
    let restored = world.kbo.scratch().join("restored-by-restic");
    let of_cluster = format!("/kbo/{}/cluster", world.lab.cluster_name());
    let output = restic_on(&kbo, &repository)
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

/// The lab's kbo.toml with a repository beside its store.
pub(super) fn configured(world: &World) -> Result<(Kbo, PathBuf)> {
    beside_store(&world.kbo, &world.lab.config_path())
}

/// A copy of the kbo.toml in `config` with a repository that does not exist yet.
pub(super) fn beside_store(kbo: &Kbo, config: &Path) -> Result<(Kbo, PathBuf)> {
    let scratch = kbo.scratch();
    let repository = scratch.join("repository");
    // Of an earlier case.
    for left in [&repository, &scratch.join("repository-password")] {
        let _ = fs::remove_dir_all(left).or_else(|_| fs::remove_file(left));
    }
    let text = fs::read_to_string(config).context("cannot read kbo.toml")?;
    let more = format!(
        "[storage]\nrepository = {repository:?}\npassword_file = {:?}\n",
        scratch.join("repository-password")
    );
    let path = scratch.join("with-repository.toml");
    fs::write(&path, text.replace("[storage]\n", &more)).with_context(|| format!("cannot write {}", path.display()))?;
    Ok((kbo.configured(path), repository))
}

pub(super) fn restic_on(kbo: &Kbo, repository: &Path) -> Command {
    let mut restic = Command::new("restic");
    restic
        .args(["--no-cache", "--repo"])
        .arg(repository)
        .arg("--password-file")
        .arg(kbo.scratch().join("repository-password"));
    restic
}
