//! Where an archive has its index of topics ([`kbo_kafka::files::index`]).
//!
//! It stands at the end of the archive's file list, in a zstd frame that decompressors skip. So the list stays what it was, also to earlier
//! versions of kbo, and whatever carries the list carries the index:
//!
//! ```text
//! archive = zstd(tar), with its seek table | skippable( list )
//! list    = zstd(lines of files) | skippable( zstd(lines of the index) | length u32 | "kbo topics 1" )
//! ```

use std::io::{Read, Seek, SeekFrom};

use kbo_core::manifest::ArchiveRecord;
use kbo_disk::error::Error;
use kbo_kafka::files::index::{LONGEST, too_long};

use crate::format::file_list;

/// The end of a list with an index. A later format has another number, and is not read by this version.
const MARK: &[u8; 12] = b"kbo topics 1";

/// The mark, and the length before it.
const FOOT: usize = 4 + MARK.len();

/// The frame with an index, to be appended to a file list. Empty for an empty index.
pub(crate) fn frame(index: &[u8]) -> Vec<u8> {
    let lengths = (u32::try_from(index.len()), u32::try_from(index.len() + FOOT));
    let (1.., (Ok(length), Ok(whole))) = (index.len(), lengths) else {
        return vec![];
    };
    [&file_list::head(whole)[..], index, &length.to_le_bytes(), MARK].concat()
}

/// Reads the index of an archive from the end of its file, or of its file list. Returns `None` if there is none, as in archives of earlier
/// versions.
///
/// # Errors
/// [`Error::Stream`] if the file cannot be read.
pub fn read<R: Read + Seek>(mut file: R, archive: &ArchiveRecord) -> Result<Option<Vec<u8>>, Error> {
    let failed = Error::failed_to_read;
    let Some(list) = archive.list.filter(|list| list.size > FOOT as u64) else {
        return Ok(None);
    };
    let mut foot = [0; FOOT];
    file.seek(SeekFrom::End(-(FOOT as i64))).map_err(failed)?;
    file.read_exact(&mut foot).map_err(failed)?;
    let [a, b, c, d, mark @ ..] = foot;
    let length = u32::from_le_bytes([a, b, c, d]);
    if mark != *MARK || u64::from(length) + FOOT as u64 > list.size {
        return Ok(None);
    }
    if u64::from(length) > LONGEST {
        return Err(too_long());
    }
    file.seek(SeekFrom::End(-(i64::from(length) + FOOT as i64)))
        .map_err(failed)?;
    let mut index = vec![];
    file.take(u64::from(length)).read_to_end(&mut index).map_err(failed)?;
    Ok(Some(index))
}
