//! Reads and writes `manifest.json`. It is formatted for people too, and every name read from it is checked.

use std::collections::{HashMap, HashSet};
use std::fs;
use std::io::{self, BufReader, Read, Write};
use std::path::Path;

use kbo_core::flaw::Defect;
use kbo_core::ids::BackupId;
use kbo_core::inventory::Dataset;
use kbo_core::manifest::{CAPTURE_FORMAT, FileRecord, Manifest, OLDEST_FORMAT, SCHEMAS_FORMAT, STACK_FORMAT, Sha256};
use kbo_core::ports::store::StoreError;
/// The commit record's file name, and that of the checksums.
pub(super) use kbo_core::ports::whole::{MANIFEST, SUMS};
use kbo_core::text::counted;
use kbo_disk::hash::HashStream;
use kbo_disk::regular;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::ser::Formatter;
use sha2::Digest;

use super::durable::{format, io};
use super::verify::sums_findings;
use crate::format::paths;

/// Its name until it is complete. After a crash, a file of this name is not a commit record.
pub(super) const MANIFEST_TEMP: &str = ".manifest.json.tmp";
/// File name of a pin's reason.
pub(super) const PIN: &str = "pin.json";
/// Its name until it is complete.
pub(super) const PIN_TEMP: &str = ".pin.json.tmp";

/// Manifests up to this size are parsed from memory, which is three times as fast as from a stream. A larger one has
/// format 1 with hundreds of thousands of files, and would take too much memory.
const READ_WHOLE: u64 = 32 * 1024 * 1024;

/// Why a name cannot be the name of an archive. It becomes a path, so it must not lead outside the folder.
pub(super) fn archive_name_problem(name: &str) -> Option<&'static str> {
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    if name == MANIFEST || name == SUMS || name == PIN {
        Some("reserved by the store")
    } else if name.is_empty() || name.len() > 200 {
        Some("must have 1 to 200 characters")
    } else if !name.starts_with(|c: char| c.is_ascii_alphanumeric()) || !name.chars().all(plain) {
        Some("only letters, digits, `.`, `_` and `-` are allowed, and the first must be a letter or digit")
    } else {
        None
    }
}

/// Writes a manifest, with line breaks that suit `grep`, `diff` and `less`.
pub(super) fn write(manifest: &Manifest, to: &mut dyn Write) -> io::Result<()> {
    manifest.serialize(&mut serde_json::Serializer::with_formatter(&mut *to, Lines::default()))?;
    to.write_all(b"\n")
}

/// Reads the manifest of the backup in `dir`. It must match `SHA256SUMS`.
pub(super) fn read(dir: &Path, id: &BackupId) -> Result<Manifest, StoreError> {
    let (document, sha256) = read_whatever_sums_say(dir, id)?;
    match sums_findings(dir, &document, sha256).first() {
        None => Ok(document),
        Some(finding) => Err(format(dir, finding)),
    }
}

/// Reads a manifest even if it does not match `SHA256SUMS`, so that further damage can be reported. Also returns the hash
/// of its bytes.
pub(super) fn read_whatever_sums_say(dir: &Path, id: &BackupId) -> Result<(Manifest, Sha256), StoreError> {
    let Hashed { document, sha256 } = parse::<Manifest>(dir)?;
    check(&document, id)
        .and_then(|()| of_files(&document))
        .map_err(|why| format(&dir.join(MANIFEST), why))?;
    Ok((document, sha256))
}

/// The file lists that a manifest of format 1 itself contains.
#[derive(Default, Deserialize)]
pub(super) struct Lists {
    archives: Vec<List>,
}

#[derive(Deserialize)]
struct List {
    name: String,
    files: Vec<FileRecord>,
}

impl Lists {
    pub(super) fn read(dir: &Path) -> Result<Self, StoreError> {
        Ok(parse(dir)?.document)
    }

    pub(super) fn by_archive(self) -> HashMap<String, Vec<FileRecord>> {
        self.archives.into_iter().map(|list| (list.name, list.files)).collect()
    }
}

/// The bytes that [`write`] writes for a manifest.
///
/// # Errors
/// Fails if it cannot be written as JSON.
pub fn print_manifest(manifest: &Manifest) -> io::Result<Vec<u8>> {
    let mut text = vec![];
    write(manifest, &mut text).map(|()| text)
}

/// Parses the manifest of backup `id` and checks it like one in a store.
///
/// # Errors
/// It is of another backup or format, or names something that could lead elsewhere.
pub fn parse_manifest(text: &[u8], id: &BackupId) -> Result<Manifest, Defect> {
    let manifest = serde_json::from_slice(text).map_err(|error| match serde_json::from_slice::<Number>(text) {
        Ok(number) if !is_known(number.format) => other_format(number.format),
        _ => format!("the manifest cannot be read: {error}"),
    })?;
    check(&manifest, id)?;
    Ok(manifest)
}

/// The same for the manifest of an exported file, which may also be a capture.
pub(super) fn parse_exported(text: &[u8], id: &BackupId) -> Result<Manifest, Defect> {
    match serde_json::from_slice::<Manifest>(text) {
        Ok(manifest) if manifest.is_capture() => check_names(&manifest, id).map(|()| manifest),
        _ => parse_manifest(text, id),
    }
}

/// Checks that a manifest is safe to use. It may come from anywhere, and its names become paths.
pub(super) fn check(manifest: &Manifest, id: &BackupId) -> Result<(), Defect> {
    if !is_known(manifest.format) {
        return Err(other_format(manifest.format).into());
    }
    check_names(manifest, id)
}

fn check_names(manifest: &Manifest, id: &BackupId) -> Result<(), Defect> {
    if &manifest.id != id {
        return Err(format!(
            "this is the manifest of {}, but it is in the folder of {id}",
            manifest.id
        )
        .into());
    }
    if BackupId::at(manifest.created) != *id {
        return Err(format!(
            "the recorded start of the run, {}, differs from the time in the id {id}",
            manifest.created
        )
        .into());
    }
    let (mut names, mut owners) = (HashSet::new(), HashSet::new());
    for archive in &manifest.archives {
        let name = &archive.name;
        if let Some(why) = archive_name_problem(name) {
            return Err(format!("`{name}` is not a valid archive name: {why}").into());
        }
        if !names.insert(name) {
            return Err(format!("two archives are named `{name}`").into());
        }
        if !owners.insert((&archive.node, archive.dataset)) {
            return Err(format!("two archives hold the {} of {}", archive.dataset, archive.node).into());
        }
        paths::check_dirs(&archive.dirs).map_err(|error| format!("archive `{name}`: {error}"))?;
        let is_listed = archive.list.is_some_and(|list| list.size <= archive.size);
        if archive.dir_sizes.len() != archive.dirs.len() || (manifest.format > OLDEST_FORMAT && !is_listed) {
            return Err(format!("archive `{name}` lacks its file list or the sizes of its directories").into());
        }
    }
    check_companions(manifest)
}

/// A companion with a node's name would hide that node's records, and one without an archive would be left behind by a restore.
fn check_companions(manifest: &Manifest) -> Result<(), Defect> {
    let (format, count) = (manifest.format, manifest.companions.len());
    if (format == STACK_FORMAT) != (count > 0) {
        let companions = counted(count, "companion");
        return Err(format!("a manifest of format {format} cannot have {companions}").into());
    }
    let mut names: HashSet<_> = manifest.nodes.iter().map(|node| &node.name).collect();
    for name in manifest.companions.iter().map(|companion| &companion.name) {
        if !names.insert(name) {
            return Err(format!("the name of the companion {name} is not unique").into());
        }
        if manifest.archive(name, Dataset::Data).is_none() || manifest.archive(name, Dataset::Config).is_some() {
            return Err(format!("the companion {name} must have one archive, of its data").into());
        }
    }
    Ok(())
}

/// Checks that the archives of a manifest can be verified as files. Outside a repository, nothing checks one that is hashed by its chunks.
pub(super) fn of_files(manifest: &Manifest) -> Result<(), Defect> {
    match manifest.archives.iter().find(|archive| !archive.hashed.is_bytes()) {
        None => Ok(()),
        Some(archive) => Err(format!("archive `{}` has no SHA-256 of its bytes", archive.name).into()),
    }
}

/// Just the format number. A document of a newer format may not parse otherwise, and its number explains why.
#[derive(Deserialize)]
struct Number {
    format: u32,
}

fn is_known(format: u32) -> bool {
    (OLDEST_FORMAT..=STACK_FORMAT).contains(&format)
}

pub(super) fn other_format(number: u32) -> String {
    if matches!(number, CAPTURE_FORMAT | SCHEMAS_FORMAT) {
        return "it is a capture, which has no node's files and enters no store; `kbo replay FILE --topic NAME` writes its records into a cluster".to_owned();
    }
    format!(
        "the manifest has format {number}, this version of kbo supports formats up to {STACK_FORMAT}: use a newer kbo"
    )
}

/// A document with the hash of the bytes it was read from.
struct Hashed<T> {
    document: T,
    sha256: Sha256,
}

fn parse<T: DeserializeOwned>(dir: &Path) -> Result<Hashed<T>, StoreError> {
    let path = dir.join(MANIFEST);
    let error = match from_file::<T>(&path)? {
        Ok(document) => return Ok(document),
        Err(error) => error,
    };
    match from_file::<Number>(&path)? {
        Ok(Hashed { document, .. }) if !is_known(document.format) => Err(format(&path, other_format(document.format))),
        _ => Err(format(&path, format!("the manifest cannot be read: {error}"))),
    }
}

fn from_file<T: DeserializeOwned>(path: &Path) -> Result<Result<Hashed<T>, serde_json::Error>, StoreError> {
    if fs::symlink_metadata(path).is_ok_and(|meta| meta.is_symlink()) {
        return Err(format(path, "it is a symbolic link, not a regular file"));
    }
    let mut file = regular::open(path).map_err(io("open", path))?;
    let size = file.metadata().map_err(io("read", path))?.len();
    if size <= READ_WHOLE {
        let mut text = Vec::with_capacity(usize::try_from(size).unwrap_or_default());
        file.read_to_end(&mut text).map_err(io("read", path))?;
        let sha256 = Sha256(sha2::Sha256::digest(&text).into());
        return Ok(serde_json::from_slice(&text).map(|document| Hashed { document, sha256 }));
    }
    let mut hashing = HashStream::new(BufReader::with_capacity(256 * 1024, file));
    match serde_json::from_reader(&mut hashing) {
        Err(error) if error.is_io() => Err(io("read", path)(error.into())),
        Err(error) => Ok(Err(error)),
        Ok(document) => {
            // The parser has checked that only whitespace follows.
            let sha256 = hashing.sha256();
            Ok(Ok(Hashed { document, sha256 }))
        }
    }
}

/// Formats JSON with the outer levels indented and each inner value on one line. The levels are document, `archives`,
/// archive, `dirs` | directory.
#[derive(Default)]
struct Lines {
    depth: usize,
    has_value: bool,
}

const INDENTED_LEVELS: usize = 4;

impl Lines {
    fn open<W: ?Sized + Write>(&mut self, writer: &mut W, bracket: &[u8]) -> io::Result<()> {
        self.depth += 1;
        self.has_value = false;
        writer.write_all(bracket)
    }

    fn close<W: ?Sized + Write>(&mut self, writer: &mut W, bracket: &[u8]) -> io::Result<()> {
        let on_its_own_line = self.has_value && self.depth <= INDENTED_LEVELS;
        self.depth -= 1;
        self.has_value = true;
        if on_its_own_line {
            self.new_line(writer)?;
        }
        writer.write_all(bracket)
    }

    fn item<W: ?Sized + Write>(&mut self, writer: &mut W, first: bool) -> io::Result<()> {
        match (self.depth <= INDENTED_LEVELS, first) {
            (true, true) => self.new_line(writer),
            (true, false) => {
                writer.write_all(b",")?;
                self.new_line(writer)
            }
            (false, true) => Ok(()),
            (false, false) => writer.write_all(b", "),
        }
    }

    fn new_line<W: ?Sized + Write>(&self, writer: &mut W) -> io::Result<()> {
        writer.write_all(b"\n")?;
        (0..self.depth).try_for_each(|_| writer.write_all(b"  "))
    }
}

impl Formatter for Lines {
    fn begin_array<W: ?Sized + Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.open(writer, b"[")
    }
    fn end_array<W: ?Sized + Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.close(writer, b"]")
    }
    fn begin_array_value<W: ?Sized + Write>(&mut self, writer: &mut W, first: bool) -> io::Result<()> {
        self.item(writer, first)
    }
    fn end_array_value<W: ?Sized + Write>(&mut self, _writer: &mut W) -> io::Result<()> {
        self.has_value = true;
        Ok(())
    }
    fn begin_object<W: ?Sized + Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.open(writer, b"{")
    }
    fn end_object<W: ?Sized + Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.close(writer, b"}")
    }
    fn begin_object_key<W: ?Sized + Write>(&mut self, writer: &mut W, first: bool) -> io::Result<()> {
        self.item(writer, first)
    }
    fn begin_object_value<W: ?Sized + Write>(&mut self, writer: &mut W) -> io::Result<()> {
        writer.write_all(b": ")
    }
    fn end_object_value<W: ?Sized + Write>(&mut self, _writer: &mut W) -> io::Result<()> {
        self.has_value = true;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_could_lead_out_are_no_archive_names() {
        for name in [
            "",
            ".",
            "..",
            "a/b",
            "/a",
            ".hidden",
            "a b",
            "a\n",
            "manifest.json",
            "SHA256SUMS",
            "-rf",
            "ä",
        ] {
            assert!(archive_name_problem(name).is_some(), "{name:?}");
        }
        assert!(archive_name_problem(&"a".repeat(201)).is_some());
        assert_eq!(archive_name_problem("kafka-broker-1.data.tar.zst"), None);
    }

    #[test]
    fn inner_values_stay_on_one_line() {
        let value = serde_json::json!({"a": [{"b": [{"c": 1, "d": [1, 2]}, {}]}], "e": [], "f": {}});
        let mut text = Vec::new();
        value
            .serialize(&mut serde_json::Serializer::with_formatter(&mut text, Lines::default()))
            .unwrap();
        let expected = "{\n  \"a\": [\n    {\n      \"b\": [\n        {\"c\": 1, \"d\": [1, 2]},\n        {}\n      ]\n    }\n  ],\n  \
                        \"e\": [],\n  \"f\": {}\n}";
        assert_eq!(String::from_utf8(text).unwrap(), expected);
    }
}
