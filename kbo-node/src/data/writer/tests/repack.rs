use std::path::Path;

use kbo_archive::format::chunk::CutKey;
use kbo_archive::format::encoder::Options;
use kbo_archive::format::file_list;
use kbo_archive::format::repack::*;
use kbo_core::ids::RunId;
use kbo_core::inventory::{Dataset, DirSpec};
use kbo_core::manifest::{ArchiveRecord, FileKind};
use kbo_disk::error::Error;
use kbo_kafka::files::segment::testing::segment;

use crate::data::{snapshot, writer};

/// A snapshot of two directories with what Kafka leaves there.
pub(crate) fn snapshotted(root: &Path) -> (RunId, [DirSpec; 2]) {
    let dirs = ["a", "b"].map(|name| root.join(name));
    for dir in &dirs {
        std::fs::create_dir_all(dir.join("orders-0")).unwrap();
        std::fs::create_dir_all(dir.join("orders-0.dlq-0")).unwrap();
        std::fs::write(dir.join("meta.properties"), "version=1\nnode.id=1\n").unwrap();
        let (log, index) = segment(0, 700, 8000);
        std::fs::write(dir.join("orders-0/00000000000000000000.log"), log).unwrap();
        std::fs::write(dir.join("orders-0/00000000000000000000.index"), index).unwrap();
        std::fs::write(dir.join("orders-0.dlq-0/00000000000000000000.log"), "").unwrap();
    }
    let spec = |path: &std::path::PathBuf| DirSpec {
        dataset: Dataset::Data,
        label: path.display().to_string(),
        path: path.clone(),
        name: None,
        of_companion: false,
    };
    let specs = dirs.each_ref().map(spec);
    let run = RunId::at(jiff::Timestamp::UNIX_EPOCH);
    snapshot::take(&run, &specs).unwrap();
    (run, specs)
}

/// An archive of such a snapshot, of a level, and its record.
fn archive(root: &Path, level: i32) -> (Vec<u8>, ArchiveRecord) {
    let (run, specs) = snapshotted(root);
    let options = Options { level, threads: 1 };
    let mut bytes = vec![];
    let report = writer::write(&run, &specs, options, &mut bytes, &|_| {}, &|| false).unwrap();
    let record = report.record("b1".parse().unwrap(), Dataset::Data);
    (bytes, record)
}

#[derive(Default)]
struct Kept {
    entries: Vec<(Item, Vec<Vec<u8>>)>,
    /// The length that was announced, and what came.
    list: Option<(u32, Vec<u8>)>,
}

impl Parts for Kept {
    fn entry(&mut self, item: &Item) -> Result<(), Error> {
        self.entries.push((item.clone(), vec![]));
        Ok(())
    }
    fn chunk(&mut self, bytes: &[u8]) -> Result<(), Error> {
        match &mut self.list {
            Some((_, list)) => list.extend_from_slice(bytes),
            None => self.entries.last_mut().unwrap().1.push(bytes.to_vec()),
        }
        Ok(())
    }
    fn list(&mut self, length: u32) -> Result<(), Error> {
        self.list = Some((length, vec![]));
        Ok(())
    }
}

fn taken_apart(bytes: &[u8]) -> Result<Kept, Error> {
    let mut kept = Kept::default();
    let mut source = bytes.strip_prefix(&HEAD).unwrap();
    take_apart(&mut source, CutKey::of("b"), &mut kept).map(|()| kept)
}

fn recoded(record: &ArchiveRecord, bytes: &[u8], level: i32) -> (ArchiveRecord, Vec<u8>) {
    let mut out = vec![];
    recode(record, &mut &*bytes, Options { level, threads: 1 }, &mut out).unwrap();
    let record = ArchiveRecord {
        size: out.len() as u64,
        ..record.clone()
    };
    (record, out)
}

#[test]
fn an_archive_is_put_together_as_it_was_to_the_byte() {
    let temp = tempfile::tempdir().unwrap();
    let (bytes, record) = archive(temp.path(), 0);
    let kept = taken_apart(&bytes).unwrap();
    let log = kept
        .entries
        .iter()
        .find(|(item, _)| item.path.ends_with("orders-0/00000000000000000000.log"));
    assert!(log.unwrap().1.len() > 1, "a segment of 5 MB has several chunks");
    assert!(kept.entries.len() as u64 == record.entries);

    let mut whole = Assembler::new(vec![]).unwrap();
    for (item, chunks) in &kept.entries {
        whole.entry(item).unwrap();
        chunks.iter().for_each(|chunk| whole.content(chunk).unwrap());
    }
    let (length, list) = kept.list.unwrap();
    whole.list(length).unwrap();
    whole.content(&list).unwrap();
    assert!(*whole.get_mut() == bytes);
}

#[test]
fn an_archive_of_any_level_becomes_one_that_is_not_compressed_and_back() {
    let temp = tempfile::tempdir().unwrap();
    let (bytes, record) = archive(temp.path(), 1);
    let (plain_record, plain) = recoded(&record, &bytes, 0);
    taken_apart(&plain).unwrap();
    let (compressed_record, compressed) = recoded(&plain_record, &plain, 3);
    assert!(compressed.len() < plain.len() / 2);
    assert!(recoded(&compressed_record, &compressed, 0).1 == plain);
    let files = file_list::read(std::io::Cursor::new(&plain), &plain_record).unwrap();
    let files = files.collect::<Result<Vec<_>, _>>().unwrap();
    assert!(
        files
            .iter()
            .any(|file| matches!(file.kind, FileKind::File { size, .. } if size > 5_000_000))
    );
}

#[test]
fn what_would_not_be_put_together_as_it_was_is_refused() {
    let temp = tempfile::tempdir().unwrap();
    let (bytes, _) = archive(temp.path(), 0);
    let refused = |bytes: &[u8]| matches!(taken_apart(bytes), Err(Error::Damaged(_) | Error::Stream { .. }));
    assert!(refused(&bytes[..bytes.len() - 1]), "cut short");
    assert!(refused(&[&bytes[..], b"x"].concat()), "longer than its list");
    assert!(refused(&bytes[..1000]));
    let mut changed = bytes.clone();
    changed[6 + 3 + 265] = b'x';
    assert!(refused(&changed), "another header");
}
