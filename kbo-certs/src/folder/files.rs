//! Lists the files in a folder and reads them.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use zeroize::Zeroizing;

use super::FolderError;
use crate::set::MOST_BYTES;

/// Folder levels to search. Posh-ACME uses SERVER/ACCOUNT/DOMAIN/FILE and Caddy certificates/ISSUER/DOMAIN/FILE.
const DEPTH: usize = 3;
const MOST_FILES: usize = 10_000;

/// The content of a folder, with relative paths.
#[derive(Default)]
pub(super) struct FolderContents {
    /// Everything that is not a folder, including dangling links.
    pub(super) files: Vec<PathBuf>,
    /// What could not be read, and why.
    pub(super) unread: Vec<String>,
}

pub(super) fn below(folder: &Path) -> Result<FolderContents, FolderError> {
    let mut found = FolderContents::default();
    walk(folder, Path::new(""), DEPTH, &mut found)?;
    Ok(found)
}

fn walk(folder: &Path, under: &Path, depth: usize, found: &mut FolderContents) -> Result<(), FolderError> {
    let path = if under.as_os_str().is_empty() {
        folder.to_owned()
    } else {
        folder.join(under)
    };
    let entries = fs::read_dir(&path).and_then(|entries| entries.take(MOST_FILES).collect::<Result<Vec<_>, _>>());
    let mut entries = entries.map_err(|error| failed(path, error))?;
    entries.sort_by_key(fs::DirEntry::file_name);
    for entry in entries {
        let name = under.join(entry.file_name());
        // Follow links, since certbot's live files are links. A dangling one is reported when it is read.
        let metadata = fs::metadata(folder.join(&name));
        if let Err(error) = &metadata {
            let why = why(&folder.join(&name), error);
            found.unread.push(format!("{} {why}", name.display()));
        }
        if !metadata.is_ok_and(|metadata| metadata.is_dir()) {
            if found.files.len() < MOST_FILES {
                found.files.push(name);
            }
        } else if depth > 0 {
            match walk(folder, &name, depth - 1, found) {
                // A folder that this user may not read, such as that of another domain.
                Err(FolderError::Read { source, .. }) if source.kind() == io::ErrorKind::PermissionDenied => {
                    found
                        .unread
                        .push(format!("{} cannot be read: {source}", name.display()));
                }
                other => other?,
            }
        }
    }
    Ok(())
}

/// Reads a file; `None` if it is larger than any file of a set.
pub(super) fn read(path: &Path) -> io::Result<Option<Zeroizing<Vec<u8>>>> {
    // Opening a pipe would block until somebody writes to it.
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    // Allocate enough at once: a growing buffer would leave copies of the key in memory.
    let mut bytes = Zeroizing::new(Vec::with_capacity(MOST_BYTES + 2));
    File::open(path)?.take(MOST_BYTES as u64 + 1).read_to_end(&mut bytes)?;
    Ok((bytes.len() <= MOST_BYTES).then_some(bytes))
}

/// The error for an unreadable path. A dangling link is reported with its target.
pub(super) fn failed(path: PathBuf, error: io::Error) -> FolderError {
    let source = match dangling(&path) {
        Some(_) => io::Error::new(error.kind(), why(&path, &error)),
        None => error,
    };
    FolderError::Read { path, source }
}

/// Why a file cannot be read, phrased to follow its name.
pub(super) fn why(path: &Path, error: &io::Error) -> String {
    match dangling(path) {
        Some((link, target)) if link == path => format!(
            "is a link to {}, which does not exist (copy the files themselves: cp -rL)",
            target.display()
        ),
        Some((link, target)) => format!(
            "cannot be read: {} is a link to {}, which does not exist",
            link.display(),
            target.display()
        ),
        None => format!("cannot be read: {error}"),
    }
}

/// The dangling link that makes a path unreachable (the path itself or a parent), and its target.
fn dangling(path: &Path) -> Option<(&Path, PathBuf)> {
    let link = path.ancestors().find(|part| part.is_symlink() && !part.exists())?;
    Some((link, fs::read_link(link).ok()?))
}
