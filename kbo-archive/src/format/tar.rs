//! The tar format that kbo writes and reads: POSIX ustar headers. Pax extensions are used where a header is not enough:
//! long or non-ASCII names, sub-second times, big numbers. Nothing else is accepted: no hard links, devices, sparse files
//! or GNU extensions.

use std::io::{self, Write};

use jiff::Timestamp;
use kbo_core::manifest::{FileKind, FileRecord, Sha256};
use kbo_disk::pipe::Drain;
use serde::{Deserialize, Serialize};

/// Block size in bytes.
pub(crate) const BLOCK: usize = 512;

/// Maximum size of a pax extension in bytes.
const MAX_PAX: u64 = 1 << 16;

const MAX_OCTAL_SIZE: u64 = 0o77_777_777_777;
const MAX_OCTAL_ID: u32 = 0o7_777_777;

/// An entry of an archive, as described by its header.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    /// Path without a trailing slash; empty for `./`.
    pub path: String,
    /// File, directory or symbolic link.
    pub kind: ItemKind,
    /// Permission bits (07777).
    pub mode: u32,
    /// Numeric owner.
    pub uid: u32,
    /// Numeric group.
    pub gid: u32,
    /// Modification time.
    pub mtime: Timestamp,
}

/// The kinds of entry that kbo archives. A reader refuses all others.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ItemKind {
    /// A regular file. Its content follows the header.
    File {
        /// Length of the content in bytes, without padding.
        size: u64,
    },
    /// A directory. Its entries are items of their own.
    Dir,
    /// A symbolic link, which is not followed.
    Symlink {
        /// The target as written in the link.
        target: String,
    },
}

impl Item {
    /// Converts the record of a file.
    pub(crate) fn of(record: &FileRecord) -> Self {
        Self {
            path: record.path.clone(),
            kind: match &record.kind {
                FileKind::File { size, .. } => ItemKind::File { size: *size },
                FileKind::Dir => ItemKind::Dir,
                FileKind::Symlink { target } => ItemKind::Symlink { target: target.clone() },
            },
            mode: record.mode,
            uid: record.uid,
            gid: record.gid,
            mtime: record.mtime,
        }
    }

    /// The entry as a file list has it. Only a file keeps the hash.
    pub fn into_record(self, sha256: Option<Sha256>) -> FileRecord {
        FileRecord {
            path: self.path,
            kind: match self.kind {
                ItemKind::File { size } => FileKind::File { size, sha256 },
                ItemKind::Dir => FileKind::Dir,
                ItemKind::Symlink { target } => FileKind::Symlink { target },
            },
            mode: self.mode,
            uid: self.uid,
            gid: self.gid,
            mtime: self.mtime,
        }
    }

    pub fn size(&self) -> u64 {
        match self.kind {
            ItemKind::File { size } => size,
            ItemKind::Dir | ItemKind::Symlink { .. } => 0,
        }
    }

    /// Encodes the header, preceded by a pax extension if necessary.
    ///
    /// These bytes must never change: a repository rebuilds its archives from them, and the result has to match byte
    /// for byte.
    pub(crate) fn header(&self) -> Vec<u8> {
        let name = match (&self.kind, self.path.as_str()) {
            (ItemKind::Dir, "") => "./".to_owned(),
            (ItemKind::Dir, path) => format!("{path}/"),
            (_, path) => path.to_owned(),
        };
        let target = match &self.kind {
            ItemKind::Symlink { target } => target.as_str(),
            _ => "",
        };
        let nanos = self.mtime.as_nanosecond();
        let seconds = u64::try_from(nanos.div_euclid(1_000_000_000))
            .ok()
            .filter(|s| *s <= MAX_OCTAL_SIZE);
        let fits = |text: &str| text.len() <= 100 && text.is_ascii();
        let mut pax = Vec::new();
        if !fits(&name) {
            pax_record(&mut pax, "path", &name);
        }
        if !fits(target) {
            pax_record(&mut pax, "linkpath", target);
        }
        if self.size() > MAX_OCTAL_SIZE {
            pax_record(&mut pax, "size", &self.size().to_string());
        }
        for (key, id) in [("uid", self.uid), ("gid", self.gid)] {
            if id > MAX_OCTAL_ID {
                pax_record(&mut pax, key, &id.to_string());
            }
        }
        if seconds.is_none() || nanos.rem_euclid(1_000_000_000) != 0 {
            pax_record(&mut pax, "mtime", &decimal(nanos));
        }
        let mut out = Vec::with_capacity(3 * BLOCK);
        if !pax.is_empty() {
            let mut header = tar::Header::new_ustar();
            write_name(&mut header.as_mut_bytes()[..100], "./PaxHeader");
            header.set_entry_type(tar::EntryType::XHeader);
            header.set_mode(0o644);
            header.set_uid(0);
            header.set_gid(0);
            header.set_mtime(0);
            header.set_size(pax.len() as u64);
            header.set_cksum();
            out.extend(header.as_bytes());
            out.extend(&pax);
            out.resize(out.len().next_multiple_of(BLOCK), 0);
        }
        let mut header = tar::Header::new_ustar();
        write_name(&mut header.as_mut_bytes()[..100], &name);
        write_name(&mut header.as_mut_bytes()[157..257], target);
        header.set_entry_type(match self.kind {
            ItemKind::File { .. } => tar::EntryType::Regular,
            ItemKind::Dir => tar::EntryType::Directory,
            ItemKind::Symlink { .. } => tar::EntryType::Symlink,
        });
        header.set_mode(self.mode);
        header.set_uid(u64::from(if self.uid > MAX_OCTAL_ID { 0 } else { self.uid }));
        header.set_gid(u64::from(if self.gid > MAX_OCTAL_ID { 0 } else { self.gid }));
        header.set_mtime(seconds.unwrap_or(0));
        header.set_size(if self.size() > MAX_OCTAL_SIZE { 0 } else { self.size() });
        header.set_cksum();
        out.extend(header.as_bytes());
        out
    }
}

/// Number of bytes that fill up the last block of a file's content.
pub(crate) fn padding(size: u64) -> usize {
    let over = usize::try_from(size % BLOCK as u64).unwrap_or(0);
    if over == 0 { 0 } else { BLOCK - over }
}

fn write_name(field: &mut [u8], name: &str) {
    let take = name.len().min(field.len());
    field[..take].copy_from_slice(&name.as_bytes()[..take]);
}

/// Appends `length key=value\n`. The length includes its own digits.
fn pax_record(out: &mut Vec<u8>, key: &str, value: &str) {
    let rest = key.len() + value.len() + 3;
    let mut length = rest + 1;
    while length != rest + length.to_string().len() {
        length = rest + length.to_string().len();
    }
    out.extend(format!("{length} {key}={value}\n").as_bytes());
}

fn decimal(nanos: i128) -> String {
    let sign = if nanos < 0 { "-" } else { "" };
    let nanos = nanos.unsigned_abs();
    format!("{sign}{}.{:09}", nanos / 1_000_000_000, nanos % 1_000_000_000)
}

fn parse_decimal(text: &str) -> Option<Timestamp> {
    let (negative, text) = text.strip_prefix('-').map_or((false, text), |rest| (true, rest));
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    let digits = |text: &str| text.bytes().all(|c| c.is_ascii_digit());
    if !digits(seconds) || !digits(fraction) || fraction.len() > 9 {
        return None;
    }
    let seconds: i64 = seconds.parse().ok()?;
    let fraction: i128 = format!("{fraction:0<9}").parse().ok()?;
    let nanos = i128::from(seconds) * 1_000_000_000 + fraction;
    Timestamp::from_nanosecond(if negative { -nanos } else { nanos }).ok()
}

/// Why a header could not be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HeaderError {
    /// Reading failed, or the stream has ended.
    #[error(transparent)]
    Stream(#[from] io::Error),
    /// The bytes are not a header that kbo writes.
    #[error("{0}")]
    Bad(String),
}

/// Reads a tar stream.
pub(crate) struct Reader {
    input: Drain,
    /// Number of bytes read so far.
    pub(crate) position: u64,
    /// The last header as it was read, with its pax extension.
    pub(crate) raw: Vec<u8>,
}

#[derive(Default)]
struct Pax {
    path: Option<String>,
    target: Option<String>,
    size: Option<u64>,
    uid: Option<u32>,
    gid: Option<u32>,
    mtime: Option<Timestamp>,
}

impl Reader {
    pub(crate) fn new(input: Drain) -> Self {
        Self {
            input,
            position: 0,
            raw: vec![],
        }
    }

    /// Reads the next header; `None` at the end of the archive, which is marked by two blocks of zeros.
    pub(crate) fn header(&mut self) -> Result<Option<Item>, HeaderError> {
        let mut pax = None;
        self.raw.clear();
        loop {
            let block = self.block()?;
            if block == [0; BLOCK] {
                if self.block()? != [0; BLOCK] || pax.is_some() {
                    return Err(HeaderError::Bad("an incomplete end marker".to_owned()));
                }
                return Ok(None);
            }
            let header = tar::Header::from_byte_slice(&block);
            let bad = |what: &str| HeaderError::Bad(what.to_owned());
            let sum: u32 = block
                .iter()
                .enumerate()
                .map(|(at, byte)| u32::from(if (148..156).contains(&at) { b' ' } else { *byte }))
                .sum();
            if header.cksum().ok() != Some(sum) {
                return Err(bad("a header with an invalid checksum"));
            }
            let size = header.entry_size().map_err(|_| bad("a header without a valid size"))?;
            if header.entry_type() == tar::EntryType::XHeader {
                if size > MAX_PAX || pax.is_some() {
                    return Err(bad("an oversized or repeated pax extension"));
                }
                pax = Some(self.pax(size)?);
                continue;
            }
            return item(header, pax.unwrap_or_default())
                .map(Some)
                .map_err(HeaderError::Bad);
        }
    }

    fn block(&mut self) -> io::Result<[u8; BLOCK]> {
        let mut block = [0; BLOCK];
        let mut room = &mut block[..];
        self.pieces(BLOCK as u64, |bytes| room.write_all(bytes))??;
        self.raw.extend(block);
        Ok(block)
    }

    fn pax(&mut self, size: u64) -> Result<Pax, HeaderError> {
        let mut bytes = Vec::new();
        let padded = size + padding(size) as u64;
        while (bytes.len() as u64) < padded {
            bytes.extend(self.block()?);
        }
        bytes.truncate(usize::try_from(size).unwrap_or(0));
        parse_pax(&bytes).ok_or_else(|| HeaderError::Bad("a malformed pax extension".to_owned()))
    }

    /// Returns at least one and up to `most` available bytes. Follow up with `consume`.
    pub(crate) fn content(&mut self, most: u64) -> io::Result<&[u8]> {
        let bytes = self.input.peek(most)?;
        if bytes.is_empty() && most > 0 {
            return Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                "unexpected end of the archive",
            ));
        }
        Ok(bytes)
    }

    pub(crate) fn consume(&mut self, count: usize) {
        self.input.consume(count);
        self.position += count as u64;
    }

    pub(crate) fn skip(&mut self, count: u64) -> io::Result<()> {
        self.pieces(count, |_| io::Result::Ok(()))?
    }

    /// Passes the next `left` bytes to `take`. The inner result is that of reading them.
    pub(crate) fn pieces<E>(
        &mut self,
        mut left: u64,
        mut take: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<io::Result<()>, E> {
        while left > 0 {
            let count = match self.content(left) {
                Ok(bytes) => take(bytes).map(|()| bytes.len())?,
                Err(error) => return Ok(Err(error)),
            };
            self.consume(count);
            left -= count as u64;
        }
        Ok(Ok(()))
    }

    /// Skips the padding of an entry whose content has been read.
    pub(crate) fn end(&mut self, item: &Item) -> io::Result<()> {
        self.skip(padding(item.size()) as u64)
    }

    /// Whether only zeros follow, up to the end of the stream.
    pub(crate) fn only_zeros_follow(&mut self) -> io::Result<bool> {
        loop {
            let bytes = self.input.peek(u64::MAX)?;
            if bytes.is_empty() {
                return Ok(true);
            }
            if bytes.iter().any(|byte| *byte != 0) {
                return Ok(false);
            }
            let count = bytes.len();
            self.consume(count);
        }
    }
}

fn item(header: &tar::Header, pax: Pax) -> Result<Item, String> {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).map_err(|_| "a name that is not UTF-8".to_owned());
    let name = match pax.path {
        Some(path) => path,
        None => text(&header.path_bytes())?,
    };
    let number = |value: io::Result<u64>, what: &str| value.map_err(|_| format!("{name}: no {what}"));
    let id = |value: io::Result<u64>, what: &str| {
        u32::try_from(number(value, what)?).map_err(|_| format!("{name}: {what} out of range"))
    };
    let size = match pax.size {
        Some(size) => size,
        None => number(header.entry_size(), "size")?,
    };
    let (path, kind) = match header.entry_type() {
        tar::EntryType::Regular if !name.ends_with('/') => (name.clone(), ItemKind::File { size }),
        tar::EntryType::Directory if name == "./" => (String::new(), ItemKind::Dir),
        tar::EntryType::Directory if name.ends_with('/') => (name[..name.len() - 1].to_owned(), ItemKind::Dir),
        tar::EntryType::Symlink => {
            let target = match pax.target {
                Some(target) => target,
                None => text(&header.link_name_bytes().unwrap_or_default())?,
            };
            (name.clone(), ItemKind::Symlink { target })
        }
        other => {
            return Err(format!(
                "{name}: an unsupported entry type {:?}",
                char::from(other.as_byte())
            ));
        }
    };
    if size > 0 && !matches!(kind, ItemKind::File { .. }) {
        return Err(format!("{name}: unexpected content"));
    }
    let mtime = match pax.mtime {
        Some(mtime) => mtime,
        None => {
            let seconds = i64::try_from(number(header.mtime(), "mtime")?).map_err(|_| format!("{name}: mtime"))?;
            Timestamp::from_second(seconds).map_err(|_| format!("{name}: mtime out of range"))?
        }
    };
    let uid = pax.uid.map_or_else(|| id(header.uid(), "uid"), Ok)?;
    let gid = pax.gid.map_or_else(|| id(header.gid(), "gid"), Ok)?;
    let mode = header.mode().map_err(|_| format!("{name}: invalid mode"))?;
    Ok(Item {
        path,
        kind,
        mode,
        uid,
        gid,
        mtime,
    })
}

fn parse_pax(mut bytes: &[u8]) -> Option<Pax> {
    let mut pax = Pax::default();
    while !bytes.is_empty() {
        let space = bytes.iter().take(8).position(|byte| *byte == b' ')?;
        let length: usize = std::str::from_utf8(&bytes[..space]).ok()?.parse().ok()?;
        if length <= space + 1 || length > bytes.len() || bytes[length - 1] != b'\n' {
            return None;
        }
        let record = std::str::from_utf8(&bytes[space + 1..length - 1]).ok()?;
        let (key, value) = record.split_once('=')?;
        match key {
            "path" => pax.path = Some(value.to_owned()),
            "linkpath" => pax.target = Some(value.to_owned()),
            "size" => pax.size = Some(value.parse().ok()?),
            "uid" => pax.uid = Some(value.parse().ok()?),
            "gid" => pax.gid = Some(value.parse().ok()?),
            "mtime" => pax.mtime = Some(parse_decimal(value)?),
            // GNU and Python's tar may add these.
            "atime" | "ctime" => {}
            // Extensions such as sparse files would change the meaning of the content.
            _ => return None,
        }
        bytes = &bytes[length..];
    }
    Some(pax)
}

#[cfg(test)]
mod tests {
    use kbo_disk::pipe::pipe;
    use proptest::prelude::*;

    use super::*;

    fn read(bytes: &[u8]) -> Result<Option<Item>, HeaderError> {
        let (filler, drain) = pipe();
        let mut buffer = filler.buffer();
        buffer.room()[..bytes.len()].copy_from_slice(bytes);
        buffer.fill(bytes.len());
        filler.send(Ok(buffer)).unwrap();
        drop(filler);
        Reader::new(drain).header()
    }

    fn any_item() -> impl Strategy<Value = Item> {
        let kind = prop_oneof![
            any::<u64>().prop_map(|size| ItemKind::File { size }),
            Just(ItemKind::Dir),
            "[a-zä]{1,150}".prop_map(|target| ItemKind::Symlink { target }),
        ];
        let nanos = -5_000_000_000_000_000_000..5_000_000_000_000_000_000_i64;
        (
            kind,
            "[a-zö]{1,120}(/[a-z]{1,30})?",
            0..0o10000_u32,
            any::<u32>(),
            any::<u32>(),
            nanos,
        )
            .prop_map(|(kind, path, mode, uid, gid, nanos)| {
                let mtime = Timestamp::from_nanosecond(i128::from(nanos)).unwrap();
                Item {
                    path,
                    kind,
                    mode,
                    uid,
                    gid,
                    mtime,
                }
            })
    }

    proptest! {
        #[test]
        fn what_is_written_is_read_again(item in any_item()) {
            prop_assert_eq!(read(&item.header()).unwrap(), Some(item));
        }

        #[test]
        fn no_bytes_make_it_panic(mut bytes in prop::collection::vec(any::<u8>(), 0..2000), text in ".{0,200}") {
            let _ = read(&bytes);
            let _ = parse_pax(&bytes);
            let _ = parse_pax(text.as_bytes());
            let _ = parse_decimal(&text);
            // With a valid checksum, the fields are parsed too.
            if bytes.len() >= BLOCK {
                let mut header = tar::Header::new_ustar();
                header.as_mut_bytes().copy_from_slice(&bytes[..BLOCK]);
                header.set_cksum();
                bytes[..BLOCK].copy_from_slice(header.as_bytes());
                let _ = read(&bytes);
            }
        }
    }

    /// Where this fails, every archive in a repository would be called damaged: mend the header, not the test.
    #[test]
    fn the_bytes_of_a_header_are_what_they_have_always_been() {
        use sha2::Digest;

        let item = |path: &str, kind, mtime: &str| Item {
            path: path.to_owned(),
            kind,
            mode: 0o4750,
            uid: 1000,
            gid: u32::MAX,
            mtime: mtime.parse().unwrap(),
        };
        let target = "../plugins".to_owned();
        let headers = [
            item("", ItemKind::Dir, "2026-11-22T03:00:00Z"),
            item("orders-0", ItemKind::Dir, "2026-11-22T03:00:00.123456789Z"),
            item("orders-0/x", ItemKind::File { size: 17 }, "2026-11-22T03:00:00.5Z"),
            item(
                &"long/".repeat(30),
                ItemKind::File { size: 1 << 40 },
                "1969-11-22T03:00:00Z",
            ),
            item("link", ItemKind::Symlink { target }, "2026-11-22T03:00:00Z"),
        ]
        .map(|item| item.header());
        let digest = hex::encode(sha2::Sha256::digest(headers.concat()));
        assert_eq!(
            digest,
            "0333c8abe5f11965013d6612ee73cecd22b119beb7bcedee1d6e56bc4013e169"
        );
    }

    #[test]
    fn a_flipped_byte_in_a_header_is_found() {
        let item = Item {
            path: "t-0/00000000000000000000.log".to_owned(),
            kind: ItemKind::File { size: 17 },
            mode: 0o640,
            uid: 1000,
            gid: 1000,
            mtime: Timestamp::from_second(1_700_000_000).unwrap(),
        };
        let header = item.header();
        for at in 0..header.len() {
            let mut flipped = header.clone();
            flipped[at] ^= 1;
            assert!(
                !matches!(read(&flipped), Ok(Some(read)) if read == item && !(148..156).contains(&at) && !(257..345).contains(&at))
            );
        }
    }
}
