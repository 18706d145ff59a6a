//! The files of a partition, in the order of their names.

use kbo_core::flaw::Defect;
use kbo_kafka::files::epochs::Epochs;
use kbo_kafka::files::rules::{DirClass, segment_file};
use kbo_kafka::files::segment::Verifier;

use super::indexes::{OffsetIndex, TimeIndex, Times};
use super::producers::Producers;
use super::replica::Replica;
use super::{Findings, StopKind, Text};

/// The partition whose files are being read.
#[derive(Debug)]
pub(super) struct Partition {
    /// Index of its log dir.
    pub(super) dir: usize,
    folder: String,
    is_metadata: bool,
    /// Topic and partition number. `None` for the metadata log, and for a replica that is being moved here or was left
    /// behind.
    name: Option<(String, i32)>,
    /// The end offset so far: one after the last offset.
    end: i64,
    /// The leader epoch of the last batch.
    epoch: i32,
    /// The current segment: its base offset and the timestamps of its log.
    segment: Option<(i64, Times)>,
    /// The index whose log has not been read yet.
    index: Option<(i64, String, OffsetIndex)>,
    epochs: Option<(String, Epochs)>,
    replica: Option<Replica>,
    file: String,
    passing: Option<File>,
}

/// The file being read.
#[derive(Debug)]
enum File {
    Index,
    Log {
        base: i64,
        verifier: Box<Verifier>,
        /// The end offset of the previous segment, if it is beyond this segment's base offset.
        overlaps: Option<i64>,
    },
    /// A snapshot of the metadata. Its offsets are independent of the log.
    Snapshot(Box<Verifier>),
    TimeIndex(TimeIndex),
    Producers(Producers),
    Epochs(Text),
}

/// What is known of a partition after all its files have been read.
pub(super) struct PartitionSummary {
    pub(super) name: Option<(String, i32)>,
    pub(super) end: i64,
    pub(super) replica: Option<Replica>,
}

impl Partition {
    pub(super) fn new(dir: usize, folder: &str, class: DirClass) -> Self {
        let is_metadata = class == DirClass::Metadata;
        let name = match class {
            DirClass::Partition { topic, partition } if folder == format!("{topic}-{partition}") => {
                Some((topic, partition))
            }
            _ => None,
        };
        Self {
            dir,
            folder: folder.to_owned(),
            is_metadata,
            replica: name.is_some().then(|| Replica::new(dir)),
            name,
            end: 0,
            epoch: -1,
            segment: None,
            index: None,
            epochs: None,
            file: String::new(),
            passing: None,
        }
    }

    pub(super) fn is(&self, dir: usize, folder: &str) -> bool {
        self.dir == dir && self.folder == folder
    }

    /// Returns whether `content` should be called with this file's bytes.
    pub(super) fn begin(&mut self, path: String, file: &str, size: u64) -> bool {
        self.passing = match segment_file(file) {
            // An empty index or log has no entries yet.
            Some((base, "index")) if size > 0 => {
                self.index = Some((base, path.clone(), OffsetIndex::default()));
                Some(File::Index)
            }
            Some((base, "log")) => {
                self.segment = Some((base, Times::default()));
                if let Some(replica) = &mut self.replica {
                    replica.segment(base);
                }
                // Offsets begin at the file name's or later, and after the previous segment.
                let verifier = Box::new(Verifier::after(self.end.max(base) - 1).from_epoch(self.epoch));
                let overlaps = (base < self.end).then_some(self.end);
                self.end = self.end.max(base);
                Some(File::Log {
                    base,
                    verifier,
                    overlaps,
                })
            }
            Some((base, "timeindex")) if self.segment.as_ref().is_some_and(|(of, _)| *of == base) => {
                Some(File::TimeIndex(TimeIndex::default()))
            }
            _ if file == "leader-epoch-checkpoint" => Some(File::Epochs(Text::default())),
            _ if file.ends_with(".snapshot") => Some(File::Producers(Producers::default())),
            _ if self.is_metadata && file.ends_with(".checkpoint") => Some(File::Snapshot(Box::default())),
            _ => None,
        };
        self.file = path;
        self.passing.is_some()
    }

    pub(super) fn content(&mut self, bytes: &[u8]) {
        match &mut self.passing {
            None => {}
            Some(File::Index) => {
                if let Some((_, _, index)) = &mut self.index {
                    index.content(bytes);
                }
            }
            Some(File::Log { base, verifier, .. }) => {
                let mut index = self.index.as_mut().filter(|(of, ..)| of == base);
                verifier.feed_each(bytes, &mut |batch| {
                    if batch.epoch >= 0 {
                        self.epoch = batch.epoch;
                    }
                    if let Some((_, _, index)) = &mut index {
                        index.passes(*base, &batch);
                    }
                    if let Some((_, times)) = &mut self.segment {
                        times.passes(&batch);
                    }
                    if let Some(replica) = &mut self.replica {
                        replica.passes(&batch);
                    }
                });
            }
            Some(File::Snapshot(verifier)) => verifier.feed(bytes),
            Some(File::TimeIndex(index)) => {
                if let Some((base, times)) = &self.segment {
                    index.content(bytes, *base, times);
                }
            }
            Some(File::Producers(producers)) => producers.content(bytes),
            Some(File::Epochs(text)) => text.add(bytes),
        }
    }

    pub(super) fn end(&mut self, ending: StopKind, findings: &mut Findings) {
        let path = std::mem::take(&mut self.file);
        let finding = match self.passing.take() {
            None | Some(File::Index) => None,
            Some(File::Log {
                base,
                verifier,
                overlaps,
            }) => {
                let last = verifier.last_offset();
                self.end = last.map_or(self.end, |last| self.end.max(last.saturating_add(1)));
                let damage = finished(*verifier, ending);
                // The batches of a damaged log cannot be located, and after an unclean stop Kafka rebuilds the indexes.
                let is_comparable = ending != StopKind::Unclean && damage.is_none();
                if let Some((_, index, mismatch)) = self.index.take().filter(|(of, ..)| *of == base && is_comparable)
                    && let Some(what) = mismatch.finish(base, last)
                {
                    findings.add(format!("{index}: {what}"));
                }
                let overlap =
                    |end| format!("the segment begins at offset {base}, but the previous one ends before {end}");
                damage.or_else(|| overlaps.map(overlap))
            }
            Some(File::Snapshot(verifier)) => finished(*verifier, ending),
            Some(File::TimeIndex(index)) => index.finish().filter(|_| ending != StopKind::Unclean),
            Some(File::Producers(producers)) => producers.finish().filter(|_| ending == StopKind::Clean),
            Some(File::Epochs(mut text)) => {
                match text
                    .take()
                    .map_err(Defect::from)
                    .and_then(|text| Epochs::parse(&text))
                    .map_err(String::from)
                {
                    Ok(epochs) => {
                        self.epochs = Some((path.clone(), epochs));
                        None
                    }
                    Err(why) => Some(why),
                }
            }
        };
        if let Some(what) = finding {
            findings.add(format!("{path}: {what}"));
        }
    }

    pub(super) fn finish(self, ending: StopKind, findings: &mut Findings) -> PartitionSummary {
        if let Some((path, epochs)) = &self.epochs
            && let Some(what) = epochs
                .mismatch(self.end, self.epoch)
                .filter(|_| ending == StopKind::Clean)
        {
            findings.add(format!("{path}: {what}"));
        }
        PartitionSummary {
            name: self.name,
            end: self.end,
            replica: self.replica.map(|replica| replica.end(self.end)),
        }
    }
}

fn finished(verifier: Verifier, ending: StopKind) -> Option<String> {
    match ending {
        StopKind::Clean | StopKind::Frozen => verifier.finish(),
        StopKind::Unclean => verifier.finish_unclean(),
    }
}
