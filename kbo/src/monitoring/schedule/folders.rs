//! Creates the directories that scheduled runs write to. A systemd service does not start if one of them is missing.

use std::io;
use std::path::{Path, PathBuf};

use super::scheduler::cannot;
use crate::files::atomic;

/// Creates missing directories, accessible to their owner only. The one for metrics is readable by others.
pub(super) fn make(folders: &[PathBuf], textfile: Option<&Path>, owner: Option<(u32, u32)>) -> io::Result<()> {
    let metrics = textfile.and_then(Path::parent);
    // The metrics directory comes first, because the parents created with it have to be accessible to others.
    if let Some(folder) = folders.iter().find(|folder| Some(folder.as_path()) == metrics) {
        atomic::make_folder(folder, 0o755, owner).map_err(cannot("create", folder.display()))?;
    }
    for folder in folders {
        atomic::make_folder(folder, 0o700, owner).map_err(cannot("create", folder.display()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn others_may_read_the_folder_of_the_metrics_and_no_other() {
        let temp = tempfile::tempdir().unwrap();
        let at = |name: &str| temp.path().join(name);
        let owner = rustix::process::geteuid().is_root().then_some((12_345, 12_345));
        let textfile = at("lib/metrics/kbo.prom");
        make(&[at("lib/cold"), at("lib/metrics"), at("log")], Some(&textfile), owner).unwrap();
        let seen = |name: &str| fs::metadata(at(name)).unwrap();
        let modes = ["lib", "lib/metrics", "lib/cold", "log"].map(|name| seen(name).mode() & 0o777);
        assert_eq!(modes, [0o755, 0o755, 0o700, 0o700]);
        let user = owner.map_or(rustix::process::geteuid().as_raw(), |(user, _)| user);
        assert!(
            ["lib", "lib/metrics", "lib/cold", "log"]
                .iter()
                .all(|name| seen(name).uid() == user)
        );
    }
}
