//! Captures a running cluster as an ordinary client. A fetch returns the bytes of the log, so the records keep their offsets.
//!
//! Each partition is read up to its high watermark, and not to its last stable offset: where transactions interleave, a committed record
//! can lie before that offset and its marker behind it.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use jiff::Timestamp;
use kbo_archive::store::capture::{CaptureFile, LogDir};
use kbo_core::ids::BackupId;
use kbo_core::ports::store::StoreError;
use kbo_core::ports::topics::PartitionName;
use kbo_core::text::{counted, human, some_of};
use kbo_transport::kafka::remote::{Answer, ClusterReader, entrances_at};
use serde::Serialize;

use super::selection::{Selection, Topic};
use crate::drill::DrillEvent;
use crate::replay::{blocking, of_kafka};
use crate::{Cancel, Error, Outcome};

/// Bytes of one fetch.
const FETCH: i32 = 4 << 20;

/// The request for a capture. It changes nothing in its source, and needs only READ, DESCRIBE and `DESCRIBE_CONFIGS`.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Capture {
    /// `HOST:PORT` of some brokers.
    pub bootstrap: Vec<String>,
    /// Client properties with TLS and SASL, as Kafka's own tools take them.
    pub command_config: Option<PathBuf>,
    /// Names, or regular expressions for whole names. Without any, all topics are taken but Kafka's own.
    pub topics: Vec<String>,
    /// Each partition begins with its first record from this time on, unless it may be compacted.
    pub since: Option<Timestamp>,
    /// Each partition has only so many last offsets, unless it may be compacted.
    pub last: Option<u64>,
    /// The most bytes that are read in a second.
    pub rate: Option<NonZeroU64>,
    /// Whether an existing file is replaced, once the new one is whole.
    pub force: bool,
    /// Interrupts it.
    pub cancel: Cancel,
}

/// A capture that is written.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct Captured {
    /// The time at which it began.
    pub id: BackupId,
    /// Its path, as it was given.
    pub file: PathBuf,
    /// The size of the file.
    pub bytes: u64,
    /// The names of its topics.
    pub topics: Vec<String>,
    /// The groups that have offsets in those.
    pub groups: Vec<String>,
    /// What was told as [`DrillEvent::Warning`].
    pub warnings: Vec<String>,
}

impl Capture {
    /// All that the cluster with these brokers has, without TLS and SASL.
    pub fn of(bootstrap: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self {
            bootstrap: bootstrap.into_iter().map(Into::into).collect(),
            command_config: None,
            topics: vec![],
            since: None,
            last: None,
            rate: None,
            force: false,
            cancel: Cancel::default(),
        }
    }

    /// Writes the file, which holds real records, also those of aborted transactions. `watch` is told the size first, and then the progress.
    ///
    /// # Errors
    /// Fails if the file exists, if a named topic cannot be read, or if a partition has no leader for two minutes. No file is changed then.
    pub async fn run(
        self,
        file: impl Into<PathBuf>,
        watch: impl Fn(DrillEvent<'_>) + Send + 'static,
    ) -> Result<Captured, Error> {
        let file = file.into();
        blocking(move || self.write(file, &watch)).await
    }

    /// Checks that the file could be written, and that the brokers answer if any are named yet. This blocks.
    ///
    /// # Errors
    /// Fails if it exists, or if its folder takes no files, or as [`Self::run`] does.
    pub fn check(&self, file: &Path) -> Result<(), Error> {
        self.create(file)?;
        if self.bootstrap.is_empty() {
            Ok(())
        } else {
            self.connect().map(drop)
        }
    }

    pub(super) fn cuts(&self) -> bool {
        self.since.is_some() || self.last.is_some()
    }

    fn create(&self, file: &Path) -> Result<CaptureFile, Error> {
        CaptureFile::create(file, self.force).map_err(|error| match error {
            StoreError::Taken(_) => Error::from_cause(Outcome::Usage, error).hint("--force overwrites it"),
            error => error.into(),
        })
    }

    fn write(&self, file: PathBuf, watch: &dyn Fn(DrillEvent<'_>)) -> Result<Captured, Error> {
        let (output, cluster, begun) = (self.create(&file)?, self.connect()?, Timestamp::now());
        let mut selection = Selection::of(self, &cluster)?;
        let mut warnings = Vec::from_iter(selection.warnings());
        if selection.topics.is_empty() {
            let text = "Kafka shows no topic: it has none, or the principal may describe none";
            if self.command_config.is_some() {
                return Err(
                    Error::new(Outcome::Refused, text).hint("grant READ, DESCRIBE and DESCRIBE_CONFIGS on the topics")
                );
            }
            warnings.push(text.to_owned());
        } else if selection.groups.is_empty() && self.command_config.is_some() {
            warnings.push(
                "Kafka shows no group of these topics; it hides those on which the principal lacks DESCRIBE".to_owned(),
            );
        }
        warnings.iter().for_each(|text| watch(DrillEvent::Warning(text)));
        let (topics, bytes) = (counted(selection.topics.len(), "topic"), selection.bytes);
        watch(DrillEvent::Step {
            title: &format!("capturing {topics}, about {}", human(bytes)),
            bytes,
        });
        let mut reading = Reading {
            capture: self,
            cluster,
            watch,
            bytes: 0,
            due: Instant::now(),
            overtaken: BTreeMap::new(),
            gaps: vec![],
        };
        let (manifest, bytes) = output.write::<Error>(begun, |dir| {
            selection
                .topics
                .iter()
                .try_for_each(|(name, topic)| reading.topic(name, topic, dir))?;
            for one in selection.groups.values_mut().flatten() {
                let start = reading.overtaken.get(&PartitionName::new(&one.topic, one.partition));
                one.offset = one.offset.max(start.copied().unwrap_or(0));
            }
            Ok(dir.groups(&selection.groups)?)
        })?;
        let overtaken = Vec::from_iter(reading.overtaken.keys().map(ToString::to_string));
        let lacks = [
            (
                "the cluster has deleted records before they were read, so these partitions begin later",
                overtaken,
            ),
            (
                "the cluster serves no records at these ends, as after compaction",
                reading.gaps,
            ),
        ];
        for (text, names) in lacks.into_iter().filter(|(_, names)| !names.is_empty()) {
            let text = format!("{text}: {}", some_of(&names));
            watch(DrillEvent::Warning(&text));
            warnings.push(text);
        }
        Ok(Captured {
            id: manifest.id,
            file,
            bytes,
            topics: selection.topics.into_keys().collect(),
            groups: selection.groups.into_keys().collect(),
            warnings,
        })
    }

    fn connect(&self) -> Result<ClusterReader, Error> {
        let entrances = entrances_at(&self.bootstrap, self.command_config.as_deref())
            .map_err(|error| Error::usage(error.message))?;
        let mut reasons = vec![];
        for entrance in entrances {
            match ClusterReader::enter(entrance, self.cancel.clone()) {
                Ok(cluster) => return Ok(cluster),
                Err(_) if self.cancel.is_asked() => return Err(Error::new(Outcome::Interrupted, "interrupted")),
                Err(error) => reasons.push(error.message),
            }
        }
        Err(Error::new(
            Outcome::Failed,
            format!("cannot connect to Kafka: {}", reasons.join("; ")),
        )
        .hint("check the address, and the settings for TLS and SASL in the file of --command-config"))
    }
}

struct Reading<'a> {
    capture: &'a Capture,
    cluster: ClusterReader,
    watch: &'a dyn Fn(DrillEvent<'_>),
    bytes: u64,
    /// When the rate allows the next fetch.
    due: Instant,
    /// The later starts of partitions.
    overtaken: BTreeMap<PartitionName, i64>,
    /// Ends of partitions for which the broker had no records.
    gaps: Vec<String>,
}

impl Reading<'_> {
    fn topic(&mut self, name: &str, topic: &Topic, dir: &mut LogDir<'_, '_>) -> Result<(), Error> {
        dir.topic(name, self.cluster.topics[name].0, topic.settings.clone());
        let most = self
            .capture
            .rate
            .and_then(|rate| i32::try_from(rate.get()).ok())
            .map_or(FETCH, |rate| rate.min(FETCH));
        for (number, offsets) in &topic.partitions {
            let (name, mut log) = (
                PartitionName::new(name, *number),
                dir.partition(*number, offsets.clone())?,
            );
            let mut misses = 0;
            while let Some(offset) = log.wanted() {
                match self
                    .cluster
                    .fetch(
                        &name,
                        (offset, offsets.end.max(offset + 1)),
                        most,
                        topic.may_be_compacted,
                    )
                    .map_err(of_kafka)?
                {
                    Answer::Deleted(start) => {
                        log.begin_at(start);
                        self.overtaken.insert(name.clone(), start.min(offsets.end));
                    }
                    Answer::Batches { bytes, .. } if bytes.is_empty() => {
                        // A slow read from tiered storage has the same answer as a gap.
                        misses += 1;
                        if misses == 5 {
                            self.gaps.push(format!("{name} from offset {offset}"));
                            break;
                        }
                    }
                    Answer::Batches { bytes, high_watermark } => {
                        // Compaction may have removed a key's value meanwhile, for one that lies beyond the end as it was.
                        if topic.may_be_compacted && offset < offsets.end {
                            log.end_at(high_watermark);
                        }
                        log.append(&bytes)?;
                        misses = 0;
                        if log.wanted() == Some(offset) {
                            return Err(Error::new(
                                Outcome::Failed,
                                format!("the broker serves no whole batch of {name} at offset {offset}"),
                            ));
                        }
                        self.count(bytes.len() as u64);
                    }
                }
            }
            log.finish()?;
        }
        self.cluster.confirm(name).map_err(of_kafka)
    }

    fn count(&mut self, bytes: u64) {
        self.bytes += bytes;
        (self.watch)(DrillEvent::Read(self.bytes));
        if let Some(rate) = self.capture.rate {
            // A pause of the cluster is not made up for.
            self.due = Instant::now().max(self.due + Duration::from_micros(bytes * 1_000_000 / rate));
            while let Some(left) = self
                .due
                .checked_duration_since(Instant::now())
                .filter(|_| !self.capture.cancel.is_asked())
            {
                std::thread::sleep(left.min(Duration::from_millis(50)));
            }
        }
    }
}
