//! Who may connect to a branch on the loopback interface: nobody who could not read its source.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use super::Origin;

impl Origin<'_> {
    /// The ids of the only users to let in; `None` for all. A store is always private to its owner.
    pub(super) fn users(self) -> Option<Vec<u32>> {
        if let Self::File(seed) = self
            && seed
                .files()
                .is_some_and(|files| files.iter().all(|file| is_readable_by_others(file)))
        {
            return None;
        }
        let caller = std::env::var("SUDO_UID").ok().and_then(|id| id.parse().ok());
        Some(
            [0, rustix::process::geteuid().as_raw()]
                .into_iter()
                .chain(caller)
                .collect(),
        )
    }
}

/// Whether its group or everybody may read a file, and enter the folders above it.
fn is_readable_by_others(file: &Path) -> bool {
    let allows = |path: &Path, bits: u32| path.metadata().is_ok_and(|meta| meta.mode() & bits != 0);
    let file = file.canonicalize();
    file.is_ok_and(|file| allows(&file, 0o044) && file.ancestors().skip(1).all(|folder| allows(folder, 0o011)))
}

#[test]
fn a_file_is_private_by_its_own_mode_or_by_that_of_a_folder() {
    use std::fs::{Permissions, set_permissions};
    use std::os::unix::fs::PermissionsExt;

    let folder = tempfile::tempdir_in("/tmp").unwrap();
    let file = folder.path().join("seed.tar");
    std::fs::write(&file, "").unwrap();
    for (of_folder, of_file, expected) in [(0o755, 0o644, true), (0o755, 0o600, false), (0o700, 0o644, false)] {
        set_permissions(&folder, Permissions::from_mode(of_folder)).unwrap();
        set_permissions(&file, Permissions::from_mode(of_file)).unwrap();
        assert_eq!(is_readable_by_others(&file), expected, "{of_folder:o} {of_file:o}");
    }
}
