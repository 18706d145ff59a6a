//! Writes a file so that it appears whole or not at all, even after a power failure.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use crate::tree::optional;

/// Creates `temp` with `mode` (less the umask), has `fill` write it, syncs it, and renames it to `path`. Returns the
/// open file. The new name is durable once the caller has synced the directory.
///
/// The caller chooses `temp`, on the same filesystem, so that it can recognise and remove what a crash has left.
///
/// # Errors
/// Fails if any step does. Then `path` is unchanged, and `temp` is removed.
pub fn write(path: &Path, temp: &Path, mode: u32, fill: impl FnOnce(&mut File) -> io::Result<()>) -> io::Result<File> {
    optional(fs::remove_file(temp))?;
    let mut file = OpenOptions::new()
        .read(true)
        .write(true)
        .create_new(true)
        .mode(mode)
        .open(temp)?;
    let written = fill(&mut file)
        .and_then(|()| file.sync_all())
        .and_then(|()| fs::rename(temp, path));
    written.map(|()| file).inspect_err(|_| drop(fs::remove_file(temp)))
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn a_failed_write_leaves_the_old_file_and_nothing_else_and_what_a_crash_left_is_no_obstacle() {
        let dir = tempfile::tempdir().unwrap();
        let (path, temp) = (dir.path().join("file"), dir.path().join("temp"));
        fs::write(&temp, "left by a crash").unwrap();
        write(&path, &temp, 0o600, |file| file.write_all(b"old")).unwrap();

        let half = |file: &mut File| file.write_all(b"ne").and(Err(io::ErrorKind::StorageFull.into()));
        assert_eq!(
            write(&path, &temp, 0o600, half).unwrap_err().kind(),
            io::ErrorKind::StorageFull
        );
        assert_eq!(fs::read(&path).unwrap(), b"old");
        assert!(!temp.exists());
    }
}
