//! Reads single files of an archive with a seek table.
//!
//! The file list tells where a file is in the tar, because its record determines its header. It also has the SHA-256 of each file, and the
//! manifest that of the list. So what is read is verified without the rest of the archive.

use std::collections::HashSet;
use std::io::{self, Read, Seek};

use kbo_core::manifest::{ArchiveRecord, FileKind, Sha256};
use kbo_disk::error::Error;
use kbo_sha256::Hasher;

use super::opened::{Files, Watch};
use crate::format::reader::{Entries, declared};
use crate::format::seekable::Decoder;
use crate::format::tar::{Item, padding};

const PIECE: usize = 256 << 10;

/// Passes on the files directly in `folders`, for [`Opened::read`](super::Opened::read).
pub(crate) fn pick<R: Read + Seek>(
    archive: &ArchiveRecord,
    mut tar: Decoder<R>,
    entries: &mut Entries<'_>,
    folders: &[String],
    files: &mut dyn Files,
    watch: &Watch<'_>,
) -> Result<(), Error> {
    let folders: HashSet<&str> = folders.iter().map(String::as_str).collect();
    let (mut next, mut done, mut buffer) = (0_u64, 0, vec![0; PIECE]);
    for entry in declared(archive, entries) {
        let entry = entry?;
        let (item, position) = (Item::of(&entry), next);
        let mut header = item.header();
        next = next
            .saturating_add(item.size())
            .saturating_add((header.len() + padding(item.size())) as u64);
        let FileKind::File { size, sha256 } = entry.kind else {
            continue;
        };
        let folder = item.path.rsplit_once('/').map_or("", |(folder, _)| folder);
        if !folders.contains(folder) || !files.begin(&item.path, size)? {
            continue;
        }
        let damaged = |why: &str| Error::Damaged(format!("the archive is damaged at {}: {why}", item.path));
        let unread = |error: io::Error| match error.raw_os_error() {
            Some(_) => Error::unread(error),
            None => damaged(&format!("it cannot be decompressed: {error}")),
        };
        tar.skip_to(position)
            .and_then(|()| tar.read_exact(&mut header))
            .map_err(unread)?;
        if header != item.header() {
            return Err(damaged("the file is not where the seek table says"));
        }
        let (mut left, mut hasher) = (size, Hasher::default());
        while left > 0 {
            if (watch.cancel)() {
                return Err(Error::Interrupted);
            }
            let piece = &mut buffer[..left.min(PIECE as u64) as usize];
            tar.read_exact(piece).map_err(unread)?;
            hasher.update(&*piece);
            files.content(piece)?;
            left -= piece.len() as u64;
            done += piece.len() as u64;
            (watch.progress)(&archive.name, done);
        }
        if Some(Sha256(hasher.finish())) != sha256 {
            return Err(damaged("its SHA-256 differs from the file list"));
        }
        files.end()?;
    }
    Ok(())
}
