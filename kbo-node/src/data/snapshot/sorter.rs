//! Sorts the entries of a snapshot by path, which is their order in an archive. Memory does not grow with their number:
//! what exceeds a batch waits in sorted files, which are merged at the end.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Seek};
use std::path::{Path, PathBuf};

use kbo_disk::error::{At, Error};

use super::index::Entry;

/// Entries that are sorted in memory: some 15 MB. Most brokers have fewer files.
const BATCH: usize = 50_000;

/// Entries in any order.
pub(super) struct Sorter {
    /// The name that each file has while it is opened.
    spill: PathBuf,
    batch: usize,
    held: Vec<Entry>,
    spilled: Vec<File>,
    /// Number of entries so far.
    pub(super) count: usize,
    /// Their total size in bytes.
    pub(super) bytes: u64,
}

impl Sorter {
    /// Keeps its files in `folder`, without names.
    pub(super) fn new(folder: &Path) -> Self {
        Self {
            spill: folder.join("entries.tmp"),
            batch: BATCH,
            held: vec![],
            spilled: vec![],
            count: 0,
            bytes: 0,
        }
    }

    pub(super) fn extend(&mut self, entries: impl IntoIterator<Item = Entry>) -> Result<(), Error> {
        for entry in entries {
            self.count += 1;
            self.bytes += entry.len();
            self.held.push(entry);
            if self.held.len() == self.batch {
                self.spill().at("write", &self.spill)?;
            }
        }
        Ok(())
    }

    fn sort(&mut self) {
        self.held.sort_unstable_by(|a, b| a.path.cmp(&b.path));
    }

    fn spill(&mut self) -> io::Result<()> {
        let mut out = BufWriter::new(File::create_new(&self.spill)?);
        fs::remove_file(&self.spill)?;
        self.sort();
        for entry in self.held.drain(..) {
            serde_json::to_writer(&mut out, &entry)?;
        }
        let mut file = out.into_inner().map_err(io::IntoInnerError::into_error)?;
        file.rewind()?;
        self.spilled.push(file);
        Ok(())
    }

    /// Calls `take` with every entry, in order.
    pub(super) fn for_each(mut self, mut take: impl FnMut(Entry) -> io::Result<()>) -> io::Result<()> {
        type Batch = Box<dyn Iterator<Item = serde_json::Result<Entry>>>;
        self.sort();
        let read =
            |file| -> Batch { Box::new(serde_json::Deserializer::from_reader(BufReader::new(file)).into_iter()) };
        let mut batches: Vec<Batch> = self.spilled.into_iter().map(read).collect();
        batches.push(Box::new(self.held.into_iter().map(Ok)));
        // The next entry of each batch, by its path and the number of the batch.
        let mut heads = BTreeMap::new();
        let mut to_advance = 0..batches.len();
        loop {
            for number in to_advance {
                if let Some(entry) = batches[number].next().transpose()? {
                    heads.insert((entry.path.clone(), number), entry);
                }
            }
            let Some(((_, number), entry)) = heads.pop_first() else {
                return Ok(());
            };
            take(entry)?;
            to_advance = number..number + 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::capture::entry;
    use super::super::index::{Check, Kind, LinkPart};
    use super::*;

    #[test]
    fn entries_come_out_in_order_however_many_batches_they_fill() {
        let folder = tempfile::tempdir().unwrap();
        let meta = folder.path().metadata().unwrap();
        let file = |number: u64| {
            let link = LinkPart {
                name: number.to_string(),
                dev: 1,
                ino: u64::MAX,
                len: 3,
                check: Check::Private,
            };
            let kind = Kind::File {
                link: Some(link),
                pack: None,
                records: true,
            };
            entry(&format!("t-{}/a\n", number * 37 % 101), &meta, kind)
        };
        for count in [0, 1, 9, 10, 11, 100] {
            let mut sorter = Sorter {
                batch: 10,
                ..Sorter::new(folder.path())
            };
            let mut entries: Vec<Entry> = (0..count).map(file).collect();
            sorter.extend(entries.clone()).unwrap();
            assert!(sorter.held.len() < 10);
            assert_eq!((sorter.count, sorter.bytes), (entries.len(), 3 * count));
            assert_eq!(folder.path().read_dir().unwrap().count(), 0);
            let mut sorted = vec![];
            let keep = |entry| {
                sorted.push(entry);
                Ok(())
            };
            sorter.for_each(keep).unwrap();
            entries.sort_by(|a, b| a.path.cmp(&b.path));
            assert_eq!(sorted, entries);
        }
    }
}
