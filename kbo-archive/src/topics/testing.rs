//! Made-up backups for the tests of this crate and of kbo-node.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use kbo_core::manifest::{ArchiveRecord, Manifest};
use kbo_core::topics::{ClusterContents, Metadata};
use kbo_disk::error::Error;
use kbo_kafka::files::indexer::Indexer;
use kbo_kafka::files::records::Record;
use kbo_kafka::files::segment::Verifier;
use kbo_kafka::files::segment::testing::batch;

use super::*;

pub const SEGMENT: &[u8] = include_bytes!("../../testdata/records/00000000000000000000.log");

pub fn line(record: &Record<'_>) -> String {
    let text =
        |bytes: Option<&[u8]>| bytes.map_or_else(|| "null".to_owned(), |b| String::from_utf8_lossy(b).into_owned());
    let (time, key, value) = (record.timestamp.unwrap_or(-1), text(record.key), text(record.value));
    let mut line = format!("{}\t{time}\t{key}\t{value}", record.offset);
    for (name, value) in &record.headers {
        line.push_str(&format!("\t{}={}", text(Some(name)), text(*value)));
    }
    line
}

pub const WATCH: Watch<'_> = Watch {
    progress: &|_, _| {},
    cancel: &|| false,
};

/// A backup whose archives have these files, each with the time at which it was written.
pub struct LogDir {
    pub manifest: Manifest,
    pub metadata: Option<Metadata>,
    pub files: Vec<(String, Vec<u8>, i64)>,
}

impl LogDir {
    pub fn empty() -> Self {
        let manifest =
            include_str!("../../testdata/v2/store/cluster/rotated/2026/11/24/20261124T030000Z/manifest.json");
        let manifest = serde_json::from_str(manifest).unwrap();
        Self {
            manifest,
            metadata: None,
            files: vec![],
        }
    }

    pub fn segment(self, folder: &str, base: i64, batches: &[Vec<u8>]) -> Self {
        self.file(&format!("{folder}/{base:020}.log"), batches.concat(), 0)
    }

    pub fn file(mut self, path: &str, bytes: impl Into<Vec<u8>>, time: i64) -> Self {
        self.files.push((path.to_owned(), bytes.into(), time));
        self
    }

    pub(crate) fn gathered(&self) -> Vec<u8> {
        let mut indexer = Indexer::default();
        for (path, bytes, time) in &self.files {
            indexer.begin(path, bytes.len() as u64);
            indexer.modified(*time);
            if path.ends_with(".log") {
                let mut verifier = Verifier::default().keeping(indexer.keep());
                verifier.feed_each(bytes, &mut |batch| indexer.batch(&batch));
            } else {
                indexer.text(bytes);
            }
            indexer.end();
        }
        indexer.finish(self.metadata.clone())
    }

    pub fn picture(&self) -> ClusterContents {
        look(self, &WATCH).unwrap()
    }

    pub fn decided(&self) -> ClusterContents {
        let mut picture = self.picture();
        find_decided(self, &mut picture, &["t".to_owned()], &WATCH).unwrap();
        picture
    }
}

impl Opened for LogDir {
    fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    fn index(&self, _: &ArchiveRecord) -> Result<Option<Vec<u8>>, Error> {
        Ok(Some(self.gathered()))
    }

    fn read(&self, _: &ArchiveRecord, _: Option<&[String]>, files: &mut dyn Files, _: &Watch<'_>) -> Result<(), Error> {
        for (path, bytes, _) in &self.files {
            if files.begin(path, bytes.len() as u64)? {
                files.content(bytes)?;
                files.end()?;
            }
        }
        Ok(())
    }
}

pub const PREPARE_COMMIT: u8 = 2;

/// The record with this number in its batch. It is as many milliseconds late, and has so many empty headers.
pub fn record(number: usize, key: &[u8], value: &[u8], headers: usize) -> Vec<u8> {
    let field = |bytes: &[u8]| [&varint(bytes.len()), bytes].concat();
    let head = [
        vec![0],
        varint(number),
        varint(number),
        field(key),
        field(value),
        varint(headers),
    ];
    field(&[head.concat(), vec![0; 2 * headers]].concat())
}

/// A batch of `__transaction_state` in version 0, about producer 41 and partition 0 of some topics.
pub fn state(offset: i64, epoch: i16, status: u8, topics: &[&str]) -> Vec<u8> {
    let mut value = [
        &[0, 0],
        &41_i64.to_be_bytes()[..],
        &epoch.to_be_bytes(),
        &[0; 4],
        &[status],
    ]
    .concat();
    value.extend((topics.len() as i32).to_be_bytes());
    for topic in topics {
        value.extend([&[0, topic.len() as u8], topic.as_bytes(), &[0, 0, 0, 1, 0, 0, 0, 0]].concat());
    }
    value.extend([0; 16]);
    batch(offset, 1, 0, &record(0, b"\0\0\0\x01x", &value, 0))
}

pub fn varint(number: usize) -> Vec<u8> {
    kbo_kafka::files::encoding::zigzag(number as i64)
}
