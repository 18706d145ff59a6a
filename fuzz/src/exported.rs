//! The two readers of an exported file: one reads it where it lies, the other as a stream.

use std::io::{Cursor, Write};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use kbo_archive::store::{OpenBackup, Receiver, Transfer, unpack, verify_held};
use kbo_archive::topics::{Blueprint, Opened, Watch, holdings, look};
use kbo_core::manifest::{ArchiveRecord, Manifest, Sha256};
use kbo_core::ports::store::{StoreError, Stored};
use kbo_core::ports::whole::{Depth, MANIFEST, SUMS, VerifyProgress, checksums};
use serde_json::{Value, json};
use sha2::Digest;

const BLOCK: usize = 512;

/// An export or a capture. What can be imported must open, and an export that passes verification must be fit for an import.
pub fn export(data: &[u8]) {
    read(data);
    // Changes rarely get past the checksums, but whoever writes a file can make them match.
    if let Some(file) = forged(data) {
        read(&file);
    }
}

/// Returns whether the bytes of the file are intact.
pub(crate) fn read(data: &[u8]) -> bool {
    let mut file = tempfile::NamedTempFile::new().expect("a temporary file");
    file.write_all(data).expect("room for a temporary file");
    let stream = Box::new(Cursor::new(data.to_vec()));
    let streamed = unpack(stream, &mut InMemory(vec![]), &Transfer::default());
    let Ok(backup) = OpenBackup::of_file(file.path()) else {
        assert!(streamed.is_err(), "it can be imported, but does not open");
        return false;
    };
    let watch = Watch {
        progress: &|_, _| {},
        cancel: &|| false,
    };
    let _ = look(&backup, &watch);
    if let Ok(nodes) = holdings(&backup, &watch) {
        let nodes = nodes.into_iter().map(|(archive, held)| (archive.name.clone(), held));
        let _ = Blueprint::of(&backup, nodes.collect(), &watch);
    }
    let (manifest, silent): (_, VerifyProgress) = (backup.manifest(), Arc::new(|_, _, _| {}));
    let passes = |depth| verify_held(backup.archives(), manifest, depth, &silent, &AtomicBool::new(false)).is_ok();
    let is_intact = passes(Depth::Records) || passes(Depth::Bytes);
    let is_capture = manifest.is_capture();
    match streamed {
        Ok((imported, _)) => assert!(!is_capture && imported == *manifest),
        Err(error) => assert!(is_capture || !is_intact, "{error}"),
    }
    is_intact
}

/// Makes an export with matching sizes and checksums of a manifest, a NUL, and the archives one after the other.
pub(crate) fn forged(data: &[u8]) -> Option<Vec<u8>> {
    let at = data.iter().position(|byte| *byte == 0)?;
    // As a `Manifest`, it would lose the file lists of format 1.
    let mut document: Value = serde_json::from_slice(&data[..at]).ok()?;
    let (mut rest, mut archives) = (&data[at + 1..], vec![]);
    for record in document.get_mut("archives")?.as_array_mut()? {
        let size = usize::try_from(record["size"].as_u64()?).ok()?;
        let (bytes, tail) = rest.split_at(size.min(rest.len()));
        record["size"] = json!(bytes.len());
        record["sha256"] = json!(sum(bytes));
        archives.push(bytes);
        rest = tail;
    }
    let text = document.to_string().into_bytes();
    let manifest: Manifest = serde_json::from_slice(&text).ok()?;
    let sums = checksums(&manifest, sum(&text));
    let names = manifest.archives.iter().map(|archive| archive.name.as_str());
    let (first, mut tar) = ([(MANIFEST, text.as_slice()), (SUMS, sums.as_bytes())], vec![]);
    for (name, content) in first.into_iter().chain(names.zip(archives)) {
        tar.extend(header(&format!("{}/{name}", manifest.id), content.len()));
        tar.extend_from_slice(content);
        tar.resize(tar.len().next_multiple_of(BLOCK), 0);
    }
    Some([tar, vec![0; 2 * BLOCK]].concat())
}

/// The header of a regular file in a tar.
fn header(path: &str, size: usize) -> Vec<u8> {
    let mut block = path.as_bytes().to_vec();
    block.resize(100, 0);
    // Mode, owner, group, size and time.
    for (number, digits) in [(0o644, 7), (0, 7), (0, 7), (size, 11), (0, 11)] {
        block.extend(format!("{number:0digits$o}\0").bytes());
    }
    // The checksum counts itself as spaces. The type follows it.
    block.extend(b"        0");
    block.resize(BLOCK, 0);
    let sum: u32 = block.iter().copied().map(u32::from).sum();
    block[148..156].copy_from_slice(format!("{sum:07o}\0").as_bytes());
    block
}

fn sum(bytes: &[u8]) -> Sha256 {
    Sha256(sha2::Sha256::digest(bytes).into())
}

/// Keeps the current archive.
struct InMemory(Vec<u8>);

impl Receiver for InMemory {
    fn begin(&mut self, _: &Manifest) -> Result<(), StoreError> {
        Ok(())
    }

    fn archive(&mut self, record: &ArchiveRecord) -> Result<(), StoreError> {
        assert!(!record.name.contains('/'), "a store makes a path of {}", record.name);
        self.0.clear();
        Ok(())
    }

    fn content(&mut self, bytes: Bytes) -> Result<(), StoreError> {
        self.0.extend_from_slice(&bytes);
        Ok(())
    }

    fn finish(&mut self) -> Result<Stored, StoreError> {
        Ok(Stored {
            size: self.0.len() as u64,
            sha256: sum(&self.0),
        })
    }
}
