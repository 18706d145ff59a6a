//! Reads single files of an archive with a seek table.
//!
//! The file list tells where a file is in the tar, because its record determines its header. It also has the SHA-256 of each file, and the
//! manifest that of the list. So what is read is verified without the rest of the archive.

use std::collections::HashSet;
use std::io::{self, Read, Seek};

use kbo_core::manifest::{ArchiveRecord, FileKind};
use kbo_disk::error::Error;

use super::ahead::{Ahead, Part, Wanted};
use super::opened::{Files, Watch};
use crate::format::reader::{Entries, declared};
use crate::format::seekable::Decoder;
use crate::format::tar::{Item, padding};

/// Passes on the files directly in `folders`, for [`Opened::read`](super::Opened::read).
pub(crate) fn pick<R: Read + Seek + Send>(
    archive: &ArchiveRecord,
    tar: Decoder<R>,
    entries: &mut Entries<'_>,
    folders: &[String],
    files: &mut dyn Files,
    watch: &Watch<'_>,
) -> Result<(), Error> {
    let folders: HashSet<&str> = folders.iter().map(String::as_str).collect();
    let (mut next, mut done) = (0_u64, 0);
    std::thread::scope(|scope| {
        let ahead = Ahead::start(scope, tar);
        for entry in declared(archive, entries) {
            let entry = entry?;
            let (item, position) = (Item::of(&entry), next);
            let header = item.header();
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
            ahead.order(Wanted {
                position,
                header: header.len(),
                size,
            });
            loop {
                match ahead.next().map_err(unread)? {
                    _ if (watch.cancel)() => return Err(Error::Interrupted),
                    Part::Header(found) if found == header => {}
                    Part::Header(_) => return Err(damaged("the file is not where the seek table says")),
                    Part::Content(piece) => {
                        files.content(&piece)?;
                        done += piece.len() as u64;
                        (watch.progress)(&archive.name, done);
                        ahead.recycle(piece);
                    }
                    Part::End(sum) if Some(sum) == sha256 => break,
                    Part::End(_) => return Err(damaged("its SHA-256 differs from the file list")),
                }
            }
            files.end()?;
        }
        Ok(())
    })
}
