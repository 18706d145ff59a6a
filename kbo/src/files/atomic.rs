//! Replaces files atomically: readers see the old or the new content, even after a power cut.

use std::fs::{DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;
use tempfile::NamedTempFile;

/// A file that is written and synced, but not renamed yet. Dropping it removes the file.
pub(crate) struct Staged {
    file: NamedTempFile,
    path: PathBuf,
}

impl Staged {
    /// Writes the new content of `path`, with this mode whatever the umask. Until then its name begins with a dot and
    /// ends with `.tmp`, which cron, systemd and node_exporter ignore.
    pub(crate) fn write(path: &Path, bytes: &[u8], mode: u32) -> io::Result<Self> {
        let mut file = tempfile::Builder::new()
            .prefix(".kbo-")
            .suffix(".tmp")
            .tempfile_in(folder_of(path))?;
        file.write_all(bytes)?;
        file.as_file().set_permissions(Permissions::from_mode(mode))?;
        file.as_file().sync_all()?;
        Ok(Self {
            file,
            path: path.to_owned(),
        })
    }

    /// Renames it to its path, replacing any file there.
    pub(crate) fn replace(self) -> io::Result<()> {
        self.file.persist(&self.path)?;
        File::open(folder_of(&self.path))?.sync_all()
    }

    /// Renames it to its path. Fails if the path exists.
    pub(crate) fn create(self) -> io::Result<()> {
        self.file.persist_noclobber(&self.path)?;
        File::open(folder_of(&self.path))?.sync_all()
    }
}

fn folder_of(path: &Path) -> &Path {
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
    folder.unwrap_or(Path::new("."))
}

/// Replaces the file `path` with one that has this text and mode.
pub(crate) fn replace(path: &Path, text: &str, mode: u32) -> io::Result<()> {
    Staged::write(path, text.as_bytes(), mode)?.replace()
}

/// Removes a file, so that it does not come back after a power cut.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    std::fs::remove_file(path)?;
    File::open(folder_of(path))?.sync_all()
}

/// Creates a folder and its missing parents with the given mode, 0755 or 0700, whatever the umask. `owner` is the
/// user and group they belong to, if not the current ones. Existing folders are not changed.
pub(crate) fn make_folder(folder: &Path, mode: u32, owner: Option<(u32, u32)>) -> io::Result<()> {
    if folder.is_dir() {
        return Ok(());
    }
    if let Some(above) = folder.parent().filter(|above| !above.as_os_str().is_empty()) {
        make_folder(above, mode, owner)?;
    }
    match DirBuilder::new().mode(0o700).create(folder) {
        Ok(()) => {}
        // Another process created it in the meantime.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && folder.is_dir() => return Ok(()),
        Err(error) => return Err(error),
    }
    // Through a file handle, because the owner of the parent folder could replace the new folder with a link.
    let made = OpenOptions::new()
        .read(true)
        .custom_flags((OFlags::DIRECTORY | OFlags::NOFOLLOW).bits().cast_signed())
        .open(folder)?;
    made.set_permissions(Permissions::from_mode(mode))?;
    if let Some((user, group)) = owner {
        fchown(&made, Some(user), Some(group))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn the_new_text_is_there_whole_with_its_mode_and_nothing_else_is() {
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path().join("kbo.prom");
        for text in ["one\n", "two\n"] {
            replace(&path, text, 0o644).unwrap();
            assert_eq!(fs::read_to_string(&path).unwrap(), text);
        }
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o644);
        assert_eq!(fs::read_dir(temp.path()).unwrap().count(), 1);
        let into_a_folder = temp.path().join("folder");
        fs::create_dir(&into_a_folder).unwrap();
        assert!(replace(&into_a_folder, "x", 0o644).is_err());
        assert_eq!(
            fs::read_dir(temp.path()).unwrap().count(),
            2,
            "a failed replacement leaves nothing behind"
        );
        assert!(replace(&temp.path().join("none/kbo.prom"), "x", 0o644).is_err());
    }

    #[test]
    fn folders_are_made_with_their_mode_and_owner_whatever_the_umask_and_none_that_is_there_is_changed() {
        use std::os::unix::fs::MetadataExt;
        let temp = tempfile::tempdir().unwrap();
        let there = temp.path().join("there");
        DirBuilder::new().mode(0o750).create(&there).unwrap();
        // Only root can give files away.
        let is_root = rustix::process::geteuid().is_root();
        let owner = is_root.then_some((12_345, 23_456));
        make_folder(&there.join("metrics/deep"), 0o755, owner).unwrap();
        make_folder(&there.join("cold"), 0o700, None).unwrap();
        let seen = |name: &str| {
            let seen = fs::metadata(there.join(name)).unwrap();
            (seen.mode() & 0o777, seen.uid(), seen.gid())
        };
        let me = (rustix::process::geteuid().as_raw(), rustix::process::getegid().as_raw());
        let (user, group) = owner.unwrap_or(me);
        assert_eq!(seen("metrics"), (0o755, user, group));
        assert_eq!(seen("metrics/deep"), (0o755, user, group));
        assert_eq!(seen("cold").0, 0o700);
        assert_eq!(seen(".").1, me.0, "existing folders are not changed");
        fs::write(there.join("file"), "").unwrap();
        assert!(make_folder(&there.join("file/below"), 0o755, None).is_err());
    }
}
