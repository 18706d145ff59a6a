//! The file list of an archive, stored at the end of the archive itself: compressed lines of JSON, one [`FileRecord`]
//! each.
//!
//! It is stored in a skippable zstd frame, so the archive remains a plain tar.zst. `tail -c SIZE ARCHIVE | zstd -dc`
//! prints the list. The manifest records its size and hash. An index of Kafka's topics may follow the lines
//! ([`crate::topics`]); decompressors skip it too.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, SeekFrom, Take, Write};
use std::path::{Path, PathBuf};

use kbo_core::manifest::{ArchiveRecord, FileList, FileRecord, Sha256};
use kbo_core::text::counted;
use kbo_disk::error::{At, Error};
use kbo_disk::hash::{HashStream, measure};
use kbo_disk::tree::optional;
use sha2::Digest;

use crate::format::index_frame::frame;

/// Magic number of a skippable frame. The frame's length follows as a u32 (RFC 8878, 3.1.2).
const MAGIC: u32 = 0x184D_2A50;

/// Bytes of an archive between its files and their list.
pub(crate) const HEAD: usize = 8;

/// The header of a file list of this length.
pub fn head(length: u32) -> [u8; HEAD] {
    let mut head = [0; HEAD];
    head[..4].copy_from_slice(&MAGIC.to_le_bytes());
    head[4..].copy_from_slice(&length.to_le_bytes());
    head
}

/// The list of these files, and the bytes with which it ends an archive.
pub(crate) fn of(files: &[FileRecord]) -> io::Result<(FileList, Vec<u8>)> {
    let mut lines = InMemory::new()?;
    files.iter().try_for_each(|file| lines.add(file))?;
    lines.finish(&[])
}

/// A list that grows on the central machine, which has no folder for it.
pub(crate) struct InMemory(BufWriter<zstd::Encoder<'static, Vec<u8>>>);

impl InMemory {
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self(BufWriter::new(zstd::Encoder::new(vec![], 1)?)))
    }

    pub(crate) fn add(&mut self, file: &FileRecord) -> io::Result<()> {
        serde_json::to_writer(&mut self.0, file)?;
        self.0.write_all(b"\n")
    }

    /// The list, followed by this index of topics, and the bytes with which it ends an archive.
    pub(crate) fn finish(self, index: &[u8]) -> io::Result<(FileList, Vec<u8>)> {
        let mut compressed = self.0.into_inner().map_err(io::IntoInnerError::into_error)?.finish()?;
        compressed.extend(frame(index));
        let length = u32::try_from(compressed.len()).map_err(io::Error::other)?;
        let list = FileList {
            size: u64::from(length),
            sha256: Sha256(sha2::Sha256::digest(&compressed).into()),
        };
        Ok((list, [&head(length)[..], &compressed].concat()))
    }
}

/// A path and a link target may each be several thousand bytes long.
const LONGEST_LINE: u64 = 64 << 10;

const BUFFER: usize = 256 << 10;

/// A list that grows with its archive. It is kept in an unlinked file, since a million entries take about fifty megabytes
/// and an agent should use little memory.
pub struct OnDisk {
    path: PathBuf,
    compressed: zstd::Encoder<'static, BufWriter<File>>,
    line: Vec<u8>,
    pub(crate) entries: u64,
    /// Follows the lines, see [`crate::format::index_frame::frame`].
    index: Vec<u8>,
}

impl OnDisk {
    /// Creates an empty list, backed by an unlinked file in `folder`.
    pub fn new(folder: &Path) -> Result<Self, Error> {
        Self::at(folder.join("files.zst"))
    }

    /// The same in a folder that others use too.
    pub(crate) fn at(path: PathBuf) -> Result<Self, Error> {
        // Another process may be archiving the same directory: each needs a file of its own.
        let unnamed = || optional(fs::remove_file(&path));
        unnamed().at("remove", &path)?;
        let mut options = File::options();
        options.read(true).write(true).create_new(true);
        let file = options.open(&path).at("create", &path)?;
        unnamed().at("remove", &path)?;
        let compressed = zstd::Encoder::new(BufWriter::with_capacity(BUFFER, file), 1).at("write", &path)?;
        Ok(Self {
            path,
            compressed,
            line: Vec::new(),
            entries: 0,
            index: Vec::new(),
        })
    }

    /// Sets the index of Kafka's data in the archive.
    pub(crate) fn set_index(&mut self, index: &[u8]) {
        self.index = frame(index);
    }

    pub fn add(&mut self, record: &FileRecord) -> Result<(), Error> {
        self.line.clear();
        serde_json::to_writer(&mut self.line, record).at("write", &self.path)?;
        self.line.push(b'\n');
        self.compressed.write_all(&self.line).at("write", &self.path)?;
        self.entries += 1;
        Ok(())
    }

    /// Appends the whole list to its archive, in which `begin` announces its length.
    pub(crate) fn append_to<W: Write>(
        self,
        archive: &mut W,
        begin: impl FnOnce(&mut W, u32) -> io::Result<()>,
    ) -> Result<FileList, Error> {
        let path = &self.path;
        let buffered = self.compressed.finish().at("write", path)?;
        let mut file = buffered
            .into_inner()
            .map_err(io::IntoInnerError::into_error)
            .at("write", path)?;
        file.write_all(&self.index).at("write", path)?;
        let size = file.stream_position().at("write", path)?;
        let Ok(length) = u32::try_from(size) else {
            return Err(Error::state(format!(
                "an archive cannot list as many as {} files",
                self.entries
            )));
        };
        file.rewind().at("read", path)?;
        let failed = Error::failed_to_write;
        begin(archive, length).map_err(failed)?;
        let (mut file, mut buffer) = (HashStream::new(file), vec![0; BUFFER]);
        while let count @ 1.. = file.read(&mut buffer).at("read", path)? {
            archive.write_all(&buffer[..count]).map_err(failed)?;
        }
        let sha256 = file.sha256();
        Ok(FileList { size, sha256 })
    }
}

/// Reads the entries of an archive from the end of its file.
///
/// # Errors
/// [`Error::Damaged`] if the manifest has no list for the archive or the list does not match its hash; [`Error::Stream`]
/// if reading fails.
pub fn read<R: Read + Seek>(mut file: R, archive: &ArchiveRecord) -> Result<Entries<R>, Error> {
    let failed = Error::failed_to_read;
    let Some(list) = archive.list else {
        return Err(Error::Damaged(
            "the manifest has no file list for the archive".to_owned(),
        ));
    };
    let begin = SeekFrom::Start(archive.size.saturating_sub(list.size));
    file.seek(begin).map_err(failed)?;
    let (_, sha256) = measure((&mut file).take(list.size)).map_err(failed)?;
    if sha256 != list.sha256 {
        return Err(Error::Damaged("the file list is damaged or truncated".to_owned()));
    }
    file.seek(begin).map_err(failed)?;
    let text = zstd::Decoder::new(file.take(list.size)).map_err(failed)?;
    Ok(Entries {
        text: BufReader::with_capacity(BUFFER, text),
        line: Vec::new(),
        left: archive.entries,
    })
}

/// The entries of a file list, in archive order.
pub struct Entries<R: Read> {
    text: BufReader<zstd::Decoder<'static, BufReader<Take<R>>>>,
    line: Vec<u8>,
    left: u64,
}

impl<R: Read> Entries<R> {
    fn parse(&mut self) -> Result<Option<FileRecord>, Error> {
        let damaged = |why: String| Error::Damaged(format!("cannot read the file list: {why}"));
        self.line.clear();
        let read = (&mut self.text)
            .take(LONGEST_LINE)
            .read_until(b'\n', &mut self.line)
            .map_err(|error| damaged(error.to_string()))?;
        match (read, self.left) {
            (0, 0) => Ok(None),
            (0, left) => Err(damaged(format!("{} missing", counted(left, "file is|files are")))),
            (_, 0) => Err(damaged("it has more files than expected".to_owned())),
            _ => {
                self.left -= 1;
                let record = serde_json::from_slice(&self.line).map_err(|error| damaged(error.to_string()))?;
                Ok(Some(record))
            }
        }
    }
}

impl<R: Read> Iterator for Entries<R> {
    type Item = Result<FileRecord, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        self.parse().transpose()
    }
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use kbo_core::manifest::FileKind;

    use super::*;

    fn record(number: u32) -> FileRecord {
        FileRecord {
            path: format!("orders-{number}"),
            kind: FileKind::Dir,
            mode: 0o755,
            uid: 1,
            gid: 1,
            mtime: "2026-11-22T03:00:00.5Z".parse().unwrap(),
        }
    }

    /// An archive with a list, and its record in a manifest.
    fn listed(count: u32) -> (Vec<u8>, ArchiveRecord) {
        let folder = tempfile::tempdir().unwrap();
        let mut growing = OnDisk::new(folder.path()).unwrap();
        assert_eq!(
            fs::read_dir(folder.path()).unwrap().count(),
            0,
            "no file is left behind"
        );
        (0..count).for_each(|number| growing.add(&record(number)).unwrap());
        let mut file = zstd::encode_all(&b"content"[..], 1).unwrap();
        let entries = growing.entries;
        let list = growing
            .append_to(&mut file, |file, length| file.write_all(&head(length)))
            .unwrap();
        let record = ArchiveRecord {
            name: "n.data.tar.zst".to_owned(),
            node: "n".parse().unwrap(),
            dataset: kbo_core::inventory::Dataset::Data,
            size: file.len() as u64,
            sha256: list.sha256,
            hashed: kbo_core::manifest::Hashed::Bytes,
            raw_size: 0,
            dirs: vec![],
            dir_sizes: vec![],
            entries,
            list: Some(list),
        };
        (file, record)
    }

    #[test]
    fn an_archive_with_its_list_is_still_what_it_was_to_every_decompressor() {
        for count in [0, 1, 20_000] {
            let (file, archive) = listed(count);
            assert_eq!(zstd::decode_all(&file[..]).unwrap(), b"content");
            let entries: Result<Vec<_>, _> = read(Cursor::new(&file), &archive).unwrap().collect();
            assert_eq!(entries.unwrap(), (0..count).map(record).collect::<Vec<_>>());
        }
    }

    #[test]
    fn a_list_that_is_not_the_manifests_is_not_believed() {
        let (file, archive) = listed(3);
        for at in file.len() - usize::try_from(archive.list.unwrap().size).unwrap()..file.len() {
            let mut damaged = file.clone();
            damaged[at] ^= 1;
            assert!(matches!(
                read(Cursor::new(&damaged), &archive).map(drop),
                Err(Error::Damaged(_))
            ));
        }
        assert!(read(Cursor::new(&file[..5]), &archive).is_err());
        for entries in [2, 4] {
            let archive = ArchiveRecord {
                entries,
                ..archive.clone()
            };
            let read: Result<Vec<_>, _> = read(Cursor::new(&file), &archive).unwrap().collect();
            assert!(matches!(read, Err(Error::Damaged(_))), "{entries} of 3");
        }
    }
}
