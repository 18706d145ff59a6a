//! Captures a running cluster as an ordinary client.

use std::collections::BTreeSet;
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use kbo_archive::store::capture::CaptureFile;
use kbo_core::ids::BackupId;
use kbo_core::ports::store::StoreError;
use kbo_core::text::{counted, human};
use kbo_kafka::remote::{ClusterReader, endpoints_at};
use kbo_sandbox::branch::Adaptations;
use serde::Serialize;

use super::reading::{Halt, Reading};
use super::selection::{Selection, await_topics};
use crate::records::replay::blocking;
use crate::sandboxes::drill::DrillEvent;
use crate::{Cancel, Error, Outcome};

/// How often a capture begins, if the cluster keeps deleting what the file has already.
const ATTEMPTS: usize = 3;
const NO_TOPIC: &str = "Kafka shows no topic: it has none, or the principal may describe none";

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
    /// Whether it takes the configuration topic of Kafka Connect, which has the connectors' passwords.
    pub connect_configs: bool,
    /// Interrupts it.
    pub cancel: Cancel,
    /// What kbo has changed in the source, if that is a branch.
    pub(crate) adaptations: Option<Adaptations>,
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
    /// The topics that are left out because they were deleted meanwhile.
    pub vanished: Vec<String>,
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
            connect_configs: false,
            cancel: Cancel::default(),
            adaptations: None,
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
        blocking(move || self.write(&file, &watch)).await
    }

    /// Checks that the file could be written, and that the brokers answer if any are named yet. This blocks.
    ///
    /// # Errors
    /// Fails if it exists, or if its folder takes no files, or as [`Self::run`] does.
    #[doc(hidden)]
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

    fn write(&self, file: &Path, watch: &dyn Fn(DrillEvent<'_>)) -> Result<Captured, Error> {
        let (mut vanished, mut told, mut attempts) = (BTreeSet::new(), BTreeSet::new(), 0);
        let mut tell = |selection: &Selection<'_>| {
            let warnings = self.warnings(selection);
            let new = warnings.iter().filter(|text| told.insert((*text).clone()));
            new.for_each(|text| watch(DrillEvent::Warning(text)));
            warnings
        };
        // A file that cannot be written is the first thing to tell.
        let mut cluster = self.create(file).and_then(|_| self.connect())?;
        loop {
            let (mut output, begun) = (self.create(file)?, Timestamp::now());
            output.is_of_branch = self.adaptations.is_some();
            await_topics(self, &mut cluster)?;
            if self.command_config.is_some() && cluster.topics.keys().all(|name| kbo_core::topics::is_internal(name)) {
                let hint = "grant READ, DESCRIBE and DESCRIBE_CONFIGS on the topics";
                return Err(Error::new(Outcome::Refused, NO_TOPIC).hint(hint));
            }
            let mut selection = Selection::of(self, &cluster, vanished)?;
            tell(&selection);
            let (topics, bytes) = (counted(selection.topics.len(), "topic"), selection.bytes);
            watch(DrillEvent::Step {
                title: &format!("capturing {topics}, about {}", human(bytes)),
                bytes,
            });
            let (spool, settings) = (output.spool()?, selection.broker_settings.clone());
            attempts += 1;
            match output.write(begun, settings, |dir| {
                Reading::new(&mut selection, spool, watch).fill(dir)
            }) {
                Ok((manifest, bytes)) => {
                    return Ok(Captured {
                        id: manifest.id,
                        file: file.to_owned(),
                        bytes,
                        warnings: tell(&selection),
                        topics: selection.topics.into_keys().collect(),
                        groups: selection.groups.into_keys().collect(),
                        vanished: selection.vanished.into_iter().collect(),
                    });
                }
                Err(Halt::Failed(error)) => return Err(error),
                Err(Halt::Outdated(why)) if attempts == ATTEMPTS => {
                    let text = format!("the cluster deletes faster than it can be read: {why}");
                    return Err(Error::new(Outcome::Failed, text).hint("capture less, with --topic, --since or --last"));
                }
                Err(Halt::Outdated(why)) => {
                    watch(DrillEvent::Warning(&format!("the capture begins again, because {why}")))
                }
            }
            vanished = selection.vanished;
        }
    }

    fn warnings(&self, selection: &Selection<'_>) -> Vec<String> {
        let mut warnings = Vec::from_iter(selection.warnings());
        if !selection.vanished.is_empty() {
            let names = Vec::from_iter(selection.vanished.iter().cloned()).join(", ");
            warnings.push(format!(
                "these topics were deleted meanwhile, and are left out: {names}"
            ));
        } else if selection.topics.is_empty() && warnings.is_empty() {
            warnings.push(NO_TOPIC.to_owned());
        }
        if selection.groups.is_empty() && self.command_config.is_some() {
            warnings.push(
                "Kafka shows no group of these topics; it hides those on which the principal lacks DESCRIBE".to_owned(),
            );
        }
        warnings
    }

    fn connect(&self) -> Result<ClusterReader, Error> {
        let endpoints = endpoints_at(&self.bootstrap, self.command_config.as_deref())
            .map_err(|error| Error::usage(error.message).maybe_hint(error.hint))?;
        let (mut reasons, mut hint) = (vec![], None);
        for endpoint in endpoints {
            match ClusterReader::enter(endpoint, self.cancel.clone()) {
                Ok(cluster) => return Ok(cluster),
                Err(_) if self.cancel.is_asked() => return Err(Error::new(Outcome::Interrupted, "interrupted")),
                Err(error) => {
                    reasons.push(error.message);
                    hint = hint.or(error.hint);
                }
            }
        }
        Err(Error::new(
            Outcome::Failed,
            format!("cannot connect to Kafka: {}", reasons.join("; ")),
        )
        .hint("check the address, and the settings for TLS and SASL in the file of --command-config")
        .maybe_hint(hint))
    }
}
