//! Lists directories that a running Kafka may change at the same time.

use std::ffi::OsString;
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Component, Path};

use jiff::Timestamp;

/// A directory entry. Its metadata are those of the entry itself, not of a link's target.
#[derive(Debug)]
pub struct DirEntry {
    pub name: OsString,
    pub meta: Metadata,
}

impl DirEntry {
    /// The name, if it is UTF-8.
    pub fn text(&self) -> Option<&str> {
        self.name.to_str()
    }
}

/// Lists a directory, sorted by name. Entries that vanish in the meantime are left out.
pub fn list(dir: &Path) -> io::Result<Vec<DirEntry>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        match entry.metadata() {
            // In a container's layer, this stands for a file of the image that was deleted.
            Ok(meta) if meta.file_type().is_char_device() && meta.rdev() == 0 => {}
            Ok(meta) => found.push(DirEntry {
                name: entry.file_name(),
                meta,
            }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    found.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(found)
}

/// A file's modification time, limited to the range of [`Timestamp`].
pub fn mtime(meta: &Metadata) -> Timestamp {
    let nanos = i128::from(meta.mtime()) * 1_000_000_000 + i128::from(meta.mtime_nsec());
    let nearest = if nanos < 0 { Timestamp::MIN } else { Timestamp::MAX };
    Timestamp::from_nanosecond(nanos).unwrap_or(nearest)
}

/// Whether a symbolic link stays inside its dataset's directory. The link is `depth` directories below it.
///
/// The target may begin with as many `..` as lead up to that directory. A `..` after a name is not allowed, since it
/// might leave the target of another link. Links that obey this rule stay inside, even if they lead through each other.
pub fn link_stays_inside(target: &str, depth: usize) -> bool {
    let mut climbed = 0;
    let mut named = false;
    for part in Path::new(target).components() {
        match part {
            Component::CurDir => {}
            Component::ParentDir if !named && climbed < depth => climbed += 1,
            Component::Normal(_) => named = true,
            _ => return false,
        }
    }
    !target.is_empty() && !target.contains('\0')
}

/// Whether an error means that the file does not exist.
pub fn is_gone(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}

/// The result of a file operation; `None` if there is no such file.
pub fn optional<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_that_could_lead_out_are_told_from_those_that_cannot() {
        for (target, depth, inside) in [
            ("server.properties", 0, true),
            ("..data/server.properties", 0, true),
            ("./a", 0, true),
            ("../a", 1, true),
            ("..", 1, true),
            ("../a", 0, false),
            ("../../a", 1, false),
            ("a/../b", 3, false),
            ("/etc/passwd", 3, false),
            ("", 3, false),
        ] {
            assert_eq!(link_stays_inside(target, depth), inside, "{target:?} at depth {depth}");
        }
    }
}
