//! Reads single files of an archive with a seek table.
//!
//! The file list tells where a file is in the tar, because its record determines its header. It also has the SHA-256 of each file, and the
//! manifest that of the list. So what is read is verified without the rest of the archive.

use std::collections::HashSet;
use std::io::{self, Read, Seek};

use kbo_core::manifest::{ArchiveRecord, FileKind, Sha256};
use kbo_disk::error::Error;
use kbo_disk::pipe;
use kbo_sha256::Hasher;

use super::opened::{Files, Watch};
use crate::format::reader::{Entries, declared};
use crate::format::seekable::Decoder;
use crate::format::tar::{Item, padding};

/// A file up to this size is not worth a thread.
const SMALL: u64 = 1 << 20;

/// Passes on the files directly in `folders`, for [`Opened::read`](super::Opened::read).
pub(crate) fn pick<R: Read + Seek + Send>(
    archive: &ArchiveRecord,
    mut tar: Decoder<R>,
    entries: &mut Entries<'_>,
    folders: &[String],
    files: &mut dyn Files,
    watch: &Watch<'_>,
) -> Result<(), Error> {
    let folders: HashSet<&str> = folders.iter().map(String::as_str).collect();
    let (mut next, mut done, mut buffer) = (0_u64, 0, vec![]);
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
        let mut take = |piece: &[u8]| {
            if (watch.cancel)() {
                return Err(Error::Interrupted);
            }
            files.content(piece)?;
            done += piece.len() as u64;
            (watch.progress)(&archive.name, done);
            Ok(())
        };
        let sum = if size <= SMALL {
            buffer.resize(size as usize, 0);
            tar.read_exact(&mut buffer).map_err(unread)?;
            take(&buffer).map(|()| kbo_disk::hash::of(&buffer))?
        } else {
            read_ahead(&mut tar, size, &mut take)?.map_err(unread)?
        };
        if Some(sum) != sha256 {
            return Err(damaged("its SHA-256 differs from the file list"));
        }
        files.end()?;
    }
    Ok(())
}

/// Decompresses and hashes a file on another thread, while `take` works on its pieces. The outer error is that of `take`.
fn read_ahead(
    tar: &mut (dyn Read + Send),
    size: u64,
    take: &mut dyn FnMut(&[u8]) -> Result<(), Error>,
) -> Result<io::Result<Sha256>, Error> {
    std::thread::scope(|scope| {
        let (filler, mut drain) = pipe::with_depth(2);
        let reader = scope.spawn(move || {
            let (mut left, mut hasher) = (size, Hasher::default());
            while left > 0 {
                let mut buffer = filler.buffer();
                let length = left.min(buffer.room().len() as u64);
                tar.read_exact(&mut buffer.room()[..length as usize])?;
                hasher.update(buffer.fill(length as usize));
                filler
                    .send(Ok(buffer))
                    .map_err(|pipe::Closed| io::ErrorKind::BrokenPipe)?;
                left -= length;
            }
            Ok(Sha256(hasher.finish()))
        });
        while let Ok(Some(buffer)) = drain.next() {
            take(buffer.filled())?;
            drain.recycle(buffer);
        }
        Ok(reader.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}
