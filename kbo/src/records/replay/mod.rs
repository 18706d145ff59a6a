//! Writes the records of a topic from a backup into a running cluster. Nothing is stopped.

mod all;
mod audit;
mod groups;
mod map;
mod retention;
mod run;
mod schemas;
mod sending;
mod settings;
mod tail;
mod target;
#[cfg(test)]
mod tests;
mod topic;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use jiff::Timestamp;
pub(crate) use kbo_archive::topics::Opened;
use kbo_archive::topics::{Chosen, Watch, find_decided};
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_core::restore::hold::Hold;
use kbo_core::run::report::Outcome;
use kbo_core::text::counted;
pub(crate) use kbo_core::topics::{ClusterContents, Topic};
use kbo_core::topics::{is_internal, is_topic_name};
use serde::Serialize;

use self::run::Replayer;
pub(crate) use self::sending::partition_of;
pub use self::target::Target;
use crate::{Cluster, Error};

/// No hint says to delete the topic: even one that kbo has created may have records by now that are in no backup.
const START_OVER: &str = "to start over, name a new topic with --to";

/// Which records to write, and where.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Replay {
    /// The topic in the backup.
    pub topic: String,
    /// The topic to write to; `None` for the same name. It is created if it does not exist.
    pub to: Option<String>,
    /// Only this partition.
    pub partition: Option<i32>,
    /// Only records from this time on.
    pub since: Option<Timestamp>,
    /// Only records before this time.
    pub until: Option<Timestamp>,
    /// Spread the records over so many partitions by their keys. Otherwise each keeps its partition.
    pub partitions: Option<i32>,
    /// Settings of a new topic that differ from those in the backup. An empty value stands for the cluster's default.
    pub settings: BTreeMap<String, String>,
    /// Whether to translate and commit the offsets of consumer groups.
    pub groups: bool,
    /// Whether Kafka may delete the records at once. By default a new topic gets a retention hold, and any other is refused.
    pub lets_expire: bool,
    /// What to do if the topic exists.
    pub existing: Existing,
    /// The folder for offset maps; `None` for `.kbo/replays` in the store.
    pub maps: Option<PathBuf>,
    /// The address of the target's Schema Registry, in place of that in the client's file. Records that name schemas go into another
    /// cluster than their own only if it has the same schemas at the same ids.
    pub schema_registry: Option<String>,
    /// Whether that is known, so that no registry is asked.
    pub same_schemas: bool,
}

impl Replay {
    /// Replays all records of a topic into one of the same name. The other options are fields.
    pub fn of(topic: impl Into<String>) -> Self {
        Self {
            topic: topic.into(),
            ..Self::default()
        }
    }

    /// Writes to this topic instead.
    #[must_use]
    pub fn to(mut self, topic: impl Into<String>) -> Self {
        self.to = Some(topic.into());
        self
    }
}

/// What a replay does with a topic that exists. An interrupted replay continues in any case.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Existing {
    /// It is used if it is empty.
    #[default]
    IfEmpty,
    /// The replay is refused, even if the topic is empty.
    Refuse,
    /// The records are added behind those that it has.
    Append,
}

/// What happens during a replay.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum ReplayEvent<'a> {
    /// The replay of this topic of the backup begins.
    Topic(&'a str),
    /// Progress in a partition of the backup.
    Read {
        /// Number of the partition in the backup.
        partition: i32,
        /// How many of its bytes are done, estimated by offsets.
        bytes: u64,
    },
    /// One of [`Replayed::warnings`].
    Warning(&'a str),
}

/// How far a replay came.
#[derive(Debug, Default, Serialize)]
#[must_use = "the replay may have ended early"]
#[non_exhaustive]
pub struct Replayed {
    /// The topic that was written to.
    pub topic: String,
    /// The id of its cluster.
    pub cluster_id: String,
    /// Whether the replay has created it.
    pub created: bool,
    /// Whether this run continued an earlier one.
    pub resumed: bool,
    /// Records that Kafka has confirmed, including those of earlier runs.
    pub records: u64,
    /// Those of this run.
    pub written: u64,
    /// Records that were sent but not confirmed. The next run finds out whether they arrived.
    pub unconfirmed: u64,
    /// Each partition of the topic.
    pub partitions: Vec<Reached>,
    /// The offsets that this run has committed, by group and partition.
    pub groups: BTreeMap<String, BTreeMap<i32, i64>>,
    /// The retention hold with which this run has created the topic.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hold: Option<Hold>,
    /// The file with the offset map.
    pub map: PathBuf,
    /// What is worth knowing.
    pub warnings: Vec<String>,
    /// What somebody has to look at.
    pub attention: Vec<String>,
    /// Why it ended early.
    #[serde(skip)]
    pub failure: Option<Error>,
}

/// How far a replay came in a partition of its target.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Reached {
    /// Number of the partition in the target topic.
    pub partition: i32,
    /// Records that it has got.
    pub records: u64,
    /// Its end offset before the replay.
    pub start: i64,
    /// One after the offset of the last of these records.
    pub end: i64,
    /// Partition and offset of that record in the backup.
    pub last: Option<(i32, i64)>,
}

impl Cluster {
    /// Writes records of one of this cluster's backups to `target`, or continues to. `contents` is that of the backup.
    ///
    /// ```no_run
    /// use kbo::replay::{Replay, Target};
    ///
    /// # async fn example(cluster: kbo::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    /// let id = cluster.find("latest", kbo::Wanted::Whole).await?.id;
    /// let kbo::backups::Contents { backup, picture, .. } = cluster.catalog().contents(id, "replay").await?;
    /// let (replay, target) = (Replay::of("orders").to("orders-yesterday"), Target::of(&cluster).await?);
    /// println!("{}", cluster.replay(backup, picture, replay, target, |_| {}).await?.verdict());
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Fails if the replay is refused, or its topic cannot be prepared. Later failures are in [`Replayed::failure`].
    pub async fn replay(
        &self,
        backup: Arc<dyn Opened>,
        contents: ClusterContents,
        replay: Replay,
        target: Target,
        watch: impl Fn(ReplayEvent<'_>) + Send + Sync + 'static,
    ) -> Result<Replayed, Error> {
        only(self.replay_each(backup, contents, vec![replay], target, watch).await?)
    }

    /// The same for several topics, one after the other.
    ///
    /// # Errors
    /// Fails if nothing was written. Otherwise the last report has the failure that has ended it.
    #[doc(hidden)]
    pub async fn replay_each(
        &self,
        backup: Arc<dyn Opened>,
        contents: ClusterContents,
        replays: Vec<Replay>,
        target: Target,
        watch: impl Fn(ReplayEvent<'_>) + Send + Sync + 'static,
    ) -> Result<Vec<Replayed>, Error> {
        let in_store = self.config().storage.cold.join(".kbo/replays");
        run_each(replays, backup, contents, in_store, target, watch).await
    }
}

pub(crate) fn only(mut reports: Vec<Replayed>) -> Result<Replayed, Error> {
    reports.pop().ok_or_else(|| Error::usage("no topic is named"))
}

/// `maps` is the folder for offset maps, unless a request names one.
pub(crate) async fn run_each(
    replays: Vec<Replay>,
    backup: Arc<dyn Opened>,
    mut contents: ClusterContents,
    maps: PathBuf,
    target: Target,
    watch: impl Fn(ReplayEvent<'_>) + Send + Sync + 'static,
) -> Result<Vec<Replayed>, Error> {
    blocking(move || {
        let reading = Watch {
            progress: &|_, _| {},
            cancel: &|| target.cancel.is_asked(),
        };
        find_decided(
            &*backup,
            &mut contents,
            &Vec::from_iter(replays.iter().map(|one| one.topic.clone())),
            &reading,
        )?;
        let topics = replays
            .iter()
            .map(|replay| replay.check(&contents))
            .collect::<Result<Vec<_>, _>>()?;
        schemas::check(&replays, (&*backup, &contents), &target, &reading)?;
        let mut reports: Vec<Replayed> = vec![];
        for (replay, topic) in replays.iter().zip(topics) {
            if reports.last().is_some_and(|last| last.failure.is_some()) {
                break;
            }
            watch(ReplayEvent::Topic(&replay.topic));
            let run = Replayer {
                replay,
                backup: &*backup,
                contents: &contents,
                topic,
                to: replay.target(),
                target: &target,
                watch: &watch,
                now: Timestamp::now().as_millisecond(),
                is_one_of_several: replays.len() > 1,
                report: Replayed::default(),
            };
            let ended = run
                .run(replay.maps.as_ref().unwrap_or(&maps))
                .map_err(|error| match &error.hint {
                    Some(hint) if replays.len() > 1 && error.outcome == Outcome::Refused => {
                        let hint = format!("leave out topic {}, and to replay it alone, {hint}", replay.topic);
                        error.hint(hint)
                    }
                    _ => error,
                });
            match ended {
                Ok(report) => reports.push(report),
                Err(error) if reports.is_empty() => return Err(error),
                // A refusal would say that nothing was touched.
                Err(mut error) => {
                    if error.outcome != Outcome::Interrupted {
                        error.outcome = Outcome::Failed;
                    }
                    reports.push(Replayed {
                        topic: replay.target().to_owned(),
                        failure: Some(error),
                        ..Replayed::default()
                    });
                }
            }
        }
        Ok(reports)
    })
    .await
}

impl Replay {
    /// Checks what can be checked without a cluster. Returns the topic in the backup.
    ///
    /// # Errors
    /// Fails if the backup lacks what is asked for, or no topic can be like that.
    #[doc(hidden)]
    pub fn check<'a>(&self, contents: &'a ClusterContents) -> Result<&'a Topic, Error> {
        let (name, to) = (&self.topic, self.target());
        let topic = contents
            .topics
            .get(name)
            .ok_or_else(|| Error::usage(format!("the backup has no topic {name}")))?;
        if !is_topic_name(to) {
            return Err(Error::usage(format!("{to:?} cannot be the name of a topic"))
                .hint("use up to 249 letters, digits, dots, underscores and hyphens"));
        }
        if is_internal(to) {
            return Err(Error::usage(format!(
                "kbo does not write to {to}: names that begin with __ are Kafka's own"
            ))
            .hint("name another topic with --to; --groups sets the offsets of groups"));
        }
        if let Some(partition) = self
            .partition
            .filter(|partition| !topic.partitions.contains_key(partition))
        {
            return Err(Error::usage(format!(
                "topic {name} has no partition {partition} in the backup"
            )));
        }
        if self.partitions.is_some_and(|count| count < 1) {
            return Err(Error::usage("a topic needs at least one partition"));
        }
        if self.since.zip(self.until).is_some_and(|(since, until)| since >= until) {
            return Err(Error::usage("--since has to be before --until"));
        }
        match topic
            .partitions
            .iter()
            .find(|(number, partition)| self.reads(**number) && partition.held.is_none())
        {
            Some((number, _)) => Err(Error::new(
                Outcome::Refused,
                format!("the backup has no replica of {name}-{number}"),
            )
            .hint("use another backup, or replay the other partitions with --partition and --append")),
            None => Ok(topic),
        }
    }

    /// Whether a partition of the backup is replayed.
    #[doc(hidden)]
    pub fn reads(&self, partition: i32) -> bool {
        self.partition.is_none_or(|wanted| wanted == partition)
    }

    /// The records of the topic that are replayed, in all its partitions.
    fn chosen(&self) -> Chosen {
        let Self { since, until, .. } = *self;
        let time = |time: Option<Timestamp>, open| time.map_or(open, Timestamp::as_millisecond);
        Chosen {
            times: since.or(until).map(|_| time(since, i64::MIN)..time(until, i64::MAX)),
            committed_only: true,
            ..Chosen::all_of(&self.topic)
        }
    }

    fn target(&self) -> &str {
        self.to.as_ref().unwrap_or(&self.topic)
    }
}

impl Replayed {
    /// The result as a value. Unlike other runs, a replay that fails is not undone.
    pub fn outcome(&self) -> Outcome {
        match &self.failure {
            Some(failure) => failure.outcome,
            None if self.attention.is_empty() => Outcome::Done,
            None => Outcome::Attention,
        }
    }

    /// The result as a sentence.
    pub fn verdict(&self) -> String {
        let done = format!("{} replayed into topic {}", counted(self.records, "record"), self.topic);
        match (&self.failure, self.unconfirmed) {
            (None, _) if self.resumed => format!("{done}, {} of them by this run", self.written),
            (None, _) => done,
            (Some(failure), 0) => format!("the replay is not complete: {failure}; {done}"),
            (Some(failure), more) => {
                format!("the replay is not complete: {failure}; {done}, and {more} more sent but not confirmed")
            }
        }
    }
}

pub(crate) fn of_kafka(error: NodeError) -> Error {
    let outcome = match error.kind {
        NodeErrorKind::Interrupted => Outcome::Interrupted,
        _ => Outcome::Failed,
    };
    Error::new(outcome, &error.message)
        .maybe_hint(error.hint.clone())
        .caused_by(error)
}

pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    crate::access::transports::blocking(work).await?
}
