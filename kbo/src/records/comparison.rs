//! Compares a backup with another one, or with the running cluster.
//!
//! [`diff`] compares offsets, but two histories can have other records at the same offsets. So both sides are read
//! at the offsets that they share.

use std::collections::{BTreeMap, BTreeSet};

use kbo_archive::topics::{Digest, Excerpt, Watch, committed_digests, digests};
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_core::run::cancel::Cancel;
use kbo_core::run::report::Outcome;
use kbo_core::text::{counted, human, some_of};
use kbo_core::topics::{ClusterContents, diff, is_internal};
use serde::Serialize;

use super::replay::Target;
use crate::access::transports::blocking;
use crate::catalog::Contents;
use crate::{Cluster, Error};

/// Bytes of one request to a broker.
const FETCHED: i32 = 8 << 20;
/// Partitions in a row whose broker cannot be reached, after which no more are tried. Each may cost seconds.
const MOST_UNREACHED: usize = 3;

/// The result of [`Contents::compare`]. The records of Kafka's own topics are left out.
#[derive(Debug, Default, Serialize)]
#[non_exhaustive]
pub struct Comparison {
    /// The id of the first backup, or the name of the seed.
    pub first: String,
    /// That of the second, or `the cluster`.
    pub second: String,
    /// Those of topics, offsets and groups, then the partitions with other records at the same offsets.
    pub differences: Vec<Difference>,
    /// Number of records in the partitions that were read and are equal.
    pub equal_records: u64,
    /// Partitions whose records may be equal or not.
    pub not_compared: Vec<Omission>,
    /// A line for each broker that did not answer, and for each reason why records were not compared.
    #[serde(skip)]
    pub warnings: Vec<String>,
}

/// Something in which the two sides differ.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Difference {
    /// Its kind, such as `topic`, `offsets` or `records`.
    pub subject: &'static str,
    /// Its name. That of a partition is `TOPIC-NUMBER`.
    pub name: String,
    /// What the first side has, in words; `None` if it is not there.
    pub first: Option<String>,
    /// What the second one has.
    pub second: Option<String>,
}

/// A partition whose records were not compared.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Omission {
    /// The partition, as `TOPIC-NUMBER`.
    pub name: String,
    /// Why not.
    pub reason: String,
    /// Whether only the limit of bytes is the reason.
    #[serde(skip)]
    is_beyond_limit: bool,
}

/// The offsets of a partition that both sides have.
struct Overlap {
    name: String,
    sides: [Excerpt; 2],
}

/// A digest, or why there is none.
type Reading = Result<Digest, String>;

/// One of two sides.
#[derive(Clone, Copy)]
pub enum Side<'a> {
    /// A backup or a seed.
    Stored(&'a Contents),
    /// It is read as by a consumer on this machine.
    Live(&'a Cluster),
}

impl Contents {
    /// Compares it with a `second` side. If one of them is a folder, only what a folder can have is compared.
    ///
    /// Records are compared in partitions of at most `most_bytes` together. Those with equal offsets come first, and small ones before
    /// large ones.
    ///
    /// # Errors
    /// Fails if a backup is damaged or cannot be read, and as [`Cluster::live_contents`] does. What the cluster does not serve is an [`Omission`],
    /// so an empty list of differences is no agreement: see [`Comparison::outcome`].
    #[doc(hidden)]
    pub async fn compare(&self, second: Side<'_>, most_bytes: u64, cancel: &Cancel) -> Result<Comparison, Error> {
        let is_folder = |side: &Self| side.backup.manifest().is_of_folder();
        match second {
            Side::Live(_) if is_folder(self) => Err(Error::usage(
                "a folder cannot be compared with the running cluster",
            )
            .hint(format!(
                "run `kbo capture now.tar`, and then `kbo diff {} now.tar`",
                self.argument
            ))),
            Side::Stored(second) if is_folder(self) || is_folder(second) => {
                let (first, second) = (self.as_a_folder().await?, second.as_a_folder().await?);
                first
                    .compare_by(
                        Side::Stored(&second),
                        most_bytes,
                        Reader {
                            cancel,
                            is_committed_only: true,
                        },
                    )
                    .await
            }
            _ => {
                self.compare_by(
                    second,
                    most_bytes,
                    Reader {
                        cancel,
                        is_committed_only: false,
                    },
                )
                .await
            }
        }
    }

    async fn as_a_folder(&self) -> Result<Self, Error> {
        let mut this = self.clone();
        let ended = blocking(move || {
            this.end_transactions(&Watch {
                progress: &|_, _| {},
                cancel: &|| false,
            })
            .map(|()| this)
        });
        let mut this = ended.await??;
        (this.picture.acls, this.picture.users) = Default::default();
        for topic in this.picture.topics.values_mut() {
            topic.id = None;
            let replicas = topic
                .partitions
                .values_mut()
                .filter_map(|partition| partition.held.as_mut());
            replicas.for_each(|held| held.replica.last_batch = None);
        }
        Ok(this)
    }

    async fn schema_outline(&self) -> Result<BTreeMap<String, String>, Error> {
        let this = self.clone();
        Ok(blocking(move || this.schemas().map(|(schemas, _)| schemas.outline())).await??)
    }

    async fn compare_by(&self, second: Side<'_>, most_bytes: u64, reader: Reader<'_>) -> Result<Comparison, Error> {
        let (first, mut comparison) = (self, Comparison::default());
        let (name, picture) = match second {
            Side::Stored(second) => (second.argument.as_str(), &second.picture),
            Side::Live(cluster) => ("the cluster", &{
                let (picture, silent) = cluster.live_contents().await?;
                let warning = |(node, why)| format!("{node} does not answer: {why}");
                comparison.warnings = silent.into_iter().map(warning).collect();
                picture
            }),
        };
        (comparison.first, comparison.second) = (first.argument.clone(), name.to_owned());
        let mut overlaps = comparison.overlaps(&first.picture, picture);
        overlaps.sort_by_key(|overlap| (!overlap.is_whole(), overlap.bytes()));
        let (mut chosen, mut left) = (vec![], most_bytes);
        for overlap in overlaps {
            if let Some(rest) = left.checked_sub(overlap.bytes()) {
                left = rest;
                chosen.push(overlap);
            } else {
                let reason = format!("only {} are read without --all-records", human(most_bytes));
                comparison.omit(overlap, reason, true);
            }
        }
        let read =
            |side, at: usize| reader.read(side, chosen.iter().map(|overlap| overlap.sides[at].clone()).collect());
        let (ones, others) = tokio::try_join!(read(Side::Stored(first), 0), read(second, 1))?;
        for (overlap, readings) in chosen.into_iter().zip(ones.into_iter().zip(others)) {
            match readings {
                (Ok(one), Ok(other)) if one.is_like(&other) => comparison.equal_records += one.records(),
                (Ok(one), Ok(other)) => comparison.differ(overlap.name, [one, other].map(|digest| digest.to_string())),
                (Err(reason), _) | (_, Err(reason)) => comparison.omit(overlap, reason, false),
            }
        }
        comparison.differences.sort_by(|one, other| one.name.cmp(&other.name));
        comparison.not_compared.sort_by(|one, other| one.name.cmp(&other.name));
        let of_pictures = diff(&first.picture, picture).into_iter().map(|one| Difference {
            subject: one.subject.as_str(),
            name: one.name,
            first: one.first,
            second: one.second,
        });
        comparison.differences.splice(..0, of_pictures);
        if let Side::Stored(second) = second {
            let manifests = [first, second].map(|side| side.backup.manifest());
            // The schemas of backups are records of a topic.
            if manifests.iter().any(|manifest| manifest.is_capture()) {
                comparison.add_maps(
                    "schema",
                    &first.schema_outline().await?,
                    &second.schema_outline().await?,
                );
            }
            if let [Some(mut one), Some(mut other)] = manifests.map(|manifest| Some(manifest.source.clone()?.settings))
            {
                // A capture has the defaults too, or lacks what it was not told.
                if !manifests.iter().all(|manifest| manifest.is_of_folder()) {
                    one.retain(|key, _| other.contains_key(key));
                    other.retain(|key, _| one.contains_key(key));
                }
                comparison.add_maps("broker", &one, &other);
            }
        }
        let mut reasons: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for Omission { name, reason, .. } in &comparison.not_compared {
            reasons.entry(reason).or_default().push(name.clone());
        }
        for (reason, names) in reasons {
            let warning = format!("the records of {} were not compared: {reason}", some_of(&names));
            comparison.warnings.push(warning);
        }
        Ok(comparison)
    }
}

struct Reader<'a> {
    cancel: &'a Cancel,
    is_committed_only: bool,
}

impl Reader<'_> {
    async fn read(&self, side: Side<'_>, excerpts: Vec<Excerpt>) -> Result<Vec<Reading>, Error> {
        let cancel = self.cancel.clone();
        match side {
            _ if excerpts.is_empty() => Ok(vec![]),
            Side::Stored(side) => {
                let (backup, picture) = (
                    side.backup.clone(),
                    self.is_committed_only.then(|| side.picture.clone()),
                );
                blocking(move || {
                    let watch = Watch {
                        progress: &|_, _| {},
                        cancel: &|| cancel.is_asked(),
                    };
                    let digests = match picture {
                        Some(picture) => committed_digests(&*backup, &picture, &excerpts, &watch)?,
                        None => digests(&*backup, &excerpts, &watch)?,
                    };
                    Ok(digests.into_iter().map(Ok).collect())
                })
                .await?
            }
            Side::Live(cluster) => match Target::of(cluster).await {
                Ok(target) => blocking(move || consume(&target, &excerpts, &cancel)).await?,
                Err(error) if error.outcome == Outcome::Interrupted => Err(error),
                Err(error) => Ok(vec![Err(error.message); excerpts.len()]),
            },
        }
    }
}

impl Comparison {
    /// [`Outcome::Done`] if there is an answer, whether the sides differ or not. Without a difference it is [`Outcome::Failed`] if none of
    /// the records was compared, and [`Outcome::Attention`] if some could not be read.
    pub fn outcome(&self) -> Outcome {
        if !self.differences.is_empty() || self.not_compared.is_empty() {
            Outcome::Done
        } else if self.equal_records == 0 {
            Outcome::Failed
        } else if self.not_compared.iter().all(|one| one.is_beyond_limit) {
            Outcome::Done
        } else {
            Outcome::Attention
        }
    }

    /// The result in one sentence.
    pub fn verdict(&self) -> String {
        let both = format!("{} and {}", self.first, self.second);
        let found = counted(self.differences.len(), "difference");
        let omitted = counted(self.not_compared.len(), "partition");
        match (self.differences.len(), self.not_compared.len(), self.equal_records) {
            (0, 0, _) => format!("{both} hold the same"),
            (0, _, 0) => format!("cannot tell whether {both} differ: the records of {omitted} were not compared"),
            (0, _, equal) => format!(
                "{both} agree in the {} compared; the records of {omitted} were not compared",
                counted(equal, "record that was|records that were")
            ),
            (_, 0, _) => format!("{found} between {both}"),
            _ => format!("{found} between {both}; the records of {omitted} were not compared"),
        }
    }

    fn add_maps(&mut self, subject: &'static str, one: &BTreeMap<String, String>, other: &BTreeMap<String, String>) {
        for name in BTreeSet::from_iter(one.keys().chain(other.keys())) {
            let (first, second) = (one.get(name).cloned(), other.get(name).cloned());
            self.differences.extend((first != second).then(|| Difference {
                subject,
                name: name.clone(),
                first,
                second,
            }));
        }
    }

    fn differ(&mut self, name: String, [first, second]: [String; 2]) {
        self.differences.push(Difference {
            subject: "records",
            name,
            first: Some(first),
            second: Some(second),
        });
    }

    /// The partitions that have offsets on both sides. Notes those of which a side has no replica.
    fn overlaps(&mut self, first: &ClusterContents, second: &ClusterContents) -> Vec<Overlap> {
        let mut overlaps = vec![];
        for (name, topic) in first.topics.iter().filter(|(name, _)| !is_internal(name)) {
            for (number, one) in &topic.partitions {
                let Some(other) = second.topics.get(name).and_then(|topic| topic.partitions.get(number)) else {
                    continue;
                };
                let name = format!("{name}-{number}");
                let (Some(one), Some(other)) = (&one.held, &other.held) else {
                    let reason = "a replica is missing".to_owned();
                    self.not_compared.push(Omission {
                        name,
                        reason,
                        is_beyond_limit: false,
                    });
                    continue;
                };
                let offsets = one.replica.start.max(other.replica.start)..one.replica.end.min(other.replica.end);
                if !offsets.is_empty() {
                    let sides = [one, other].map(|held| (held.clone(), offsets.clone()));
                    overlaps.push(Overlap { name, sides });
                }
            }
        }
        overlaps
    }

    /// Notes a partition that is not read. Another last batch at the same offset shows a difference without that.
    fn omit(&mut self, Overlap { name, sides }: Overlap, reason: String, is_beyond_limit: bool) {
        let [one, other] = sides.map(|(held, _)| held.replica);
        match one.last_batch.zip(other.last_batch) {
            Some((first, second)) if one.end == other.end && first != second => {
                self.differ(name, [first, second].map(|sum| format!("last batch {sum:08x}")));
            }
            _ => self.not_compared.push(Omission {
                name,
                reason,
                is_beyond_limit,
            }),
        }
    }
}

impl Overlap {
    /// Whether the offsets of both sides are equal.
    fn is_whole(&self) -> bool {
        let mut sides = self.sides.iter();
        sides.all(|(held, offsets)| (held.replica.start..held.replica.end) == *offsets)
    }

    fn bytes(&self) -> u64 {
        self.sides.iter().map(|(held, _)| held.replica.bytes).min().unwrap_or(0)
    }
}

/// Reads excerpts from the leaders of their partitions.
fn consume(target: &Target, excerpts: &[Excerpt], cancel: &Cancel) -> Result<Vec<Reading>, Error> {
    let digest = |(held, offsets): &Excerpt| -> Result<Digest, NodeError> {
        let (replica, mut digest, mut offset) = (&held.replica, Digest::new(offsets.clone()), offsets.start);
        while offset < offsets.end && !cancel.is_asked() {
            let (batches, next) = target
                .remote
                .fetch_now(&replica.topic, replica.partition, offset, FETCHED)?;
            digest.add_batches(&batches)?;
            offset = next;
        }
        Ok(digest)
    };
    let (mut readings, mut unreached): (Vec<Reading>, _) = (vec![], 0);
    for excerpt in excerpts {
        if unreached == MOST_UNREACHED {
            readings.extend(readings.last().cloned());
            continue;
        }
        let reading = digest(excerpt);
        if cancel.is_asked() {
            return Err(Error::new(Outcome::Interrupted, "interrupted"));
        }
        let is_unreached = reading
            .as_ref()
            .is_err_and(|error| error.kind == NodeErrorKind::Unreachable);
        unreached = if is_unreached { unreached + 1 } else { 0 };
        readings.push(reading.map_err(|error| error.message));
    }
    Ok(readings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_was_compared_counts_as_agreement() {
        for (equal_records, is_beyond_limit, outcome, words) in [
            (0, false, Outcome::Failed, "cannot tell"),
            (0, true, Outcome::Failed, "cannot tell"),
            (5, false, Outcome::Attention, "in the 5 records that were compared"),
            (5, true, Outcome::Done, "1 partition were not compared"),
        ] {
            let (name, reason) = ("orders-0".to_owned(), String::new());
            let mut comparison = Comparison {
                equal_records,
                not_compared: vec![Omission {
                    name,
                    reason,
                    is_beyond_limit,
                }],
                ..Comparison::default()
            };
            assert_eq!(comparison.outcome(), outcome);
            assert!(comparison.verdict().contains(words), "{}", comparison.verdict());
            comparison.differ("prices-0".to_owned(), Default::default());
            assert_eq!(comparison.outcome(), Outcome::Done);
        }
    }
}
