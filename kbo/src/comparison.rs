//! Compares the records of a backup with those of another one, or of the running cluster.
//!
//! [`diff`](kbo_core::topics::diff) compares offsets, but two histories can have other records at the same offsets. So both sides are read
//! at the offsets that they share.

use std::sync::Arc;

use kbo_archive::topics::{Digest, Excerpt, Opened, Watch, digests};
use kbo_core::cancel::Cancel;
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_core::report::Outcome;
use kbo_core::text::human;
use kbo_core::topics::{Picture, is_internal};
use serde::Serialize;

use crate::replay::{Target, blocking};
use crate::{Cluster, Error};

/// Bytes of one request to a broker.
const FETCHED: i32 = 8 << 20;
/// Partitions in a row whose broker cannot be reached, after which no more are tried. Each may cost seconds.
const MOST_UNREACHED: usize = 3;

/// One side of a comparison.
#[non_exhaustive]
pub enum Side<'a> {
    /// A backup, and its picture.
    Backup(Arc<dyn Opened>, &'a Picture),
    /// The cluster, with its [`Cluster::live_picture`]. It is read as by a consumer on this machine.
    Live(&'a Picture),
}

/// The result of [`Cluster::compare_records`]. Kafka's own topics are left out.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Comparison {
    /// Number of records in the partitions that were read and are equal.
    pub equal_records: u64,
    /// Partitions with other records at the same offsets.
    pub differences: Vec<RecordDifference>,
    /// Partitions whose records may be equal or not.
    pub omissions: Vec<Omission>,
}

/// A partition whose records differ.
#[derive(Debug)]
#[non_exhaustive]
pub struct RecordDifference {
    /// The partition, as `TOPIC-NUMBER`.
    pub name: String,
    /// What the first side has, in words.
    pub first: String,
    /// What the second one has.
    pub second: String,
}

/// A partition whose records were not compared.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Omission {
    /// The partition, as `TOPIC-NUMBER`.
    pub name: String,
    /// Why not.
    pub reason: String,
}

/// The offsets of a partition that both sides have.
struct Overlap {
    name: String,
    sides: [Excerpt; 2],
}

/// A digest, or why there is none.
type Reading = Result<Digest, String>;

impl Cluster {
    /// Compares records, in partitions of at most `most_bytes` together. Those with equal offsets come first, and small ones before large
    /// ones.
    ///
    /// ```no_run
    /// use kbo::comparison::Side;
    /// use kbo::kbo_archive::topics::{Watch, look};
    ///
    /// # async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
    /// let backup = cluster.look_into(&cluster.find("latest", kbo::Wanted::Whole).await?.id).await?;
    /// let then = look(&*backup, &Watch { progress: &|_, _| {}, cancel: &|| false })?;
    /// let (now, _) = cluster.live_picture().await?;
    /// let comparison = cluster.compare_records(Side::Backup(backup, &then), Side::Live(&now), u64::MAX).await?;
    /// println!("{} partitions differ", comparison.differences.len());
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Fails if a backup is damaged or cannot be read. What the cluster does not serve is an [`Omission`].
    pub async fn compare_records(
        &self,
        first: Side<'_>,
        second: Side<'_>,
        most_bytes: u64,
    ) -> Result<Comparison, Error> {
        let mut comparison = Comparison::default();
        let mut overlaps = comparison.overlaps(first.picture(), second.picture());
        overlaps.sort_by_key(|overlap| (!overlap.is_whole(), overlap.bytes()));
        let (mut chosen, mut left) = (vec![], most_bytes);
        for overlap in overlaps {
            if let Some(rest) = left.checked_sub(overlap.bytes()) {
                left = rest;
                chosen.push(overlap);
            } else {
                comparison.omit(
                    overlap,
                    format!("only {} are read without --all-records", human(most_bytes)),
                );
            }
        }
        // The second side is the one that may not answer, which spares reading the first.
        let excerpts = chosen.iter().map(|overlap| overlap.sides[1].clone()).collect();
        let mut served = vec![];
        for (overlap, reading) in chosen.into_iter().zip(self.read_side(second, excerpts).await?) {
            match reading {
                Ok(digest) => served.push((overlap, digest)),
                Err(reason) => comparison.omit(overlap, reason),
            }
        }
        let excerpts = served.iter().map(|(overlap, _)| overlap.sides[0].clone()).collect();
        for ((overlap, second), reading) in served.into_iter().zip(self.read_side(first, excerpts).await?) {
            match reading {
                Ok(first) if first.is_like(&second) => comparison.equal_records += first.records(),
                Ok(first) => comparison.differences.push(RecordDifference {
                    name: overlap.name,
                    first: first.to_string(),
                    second: second.to_string(),
                }),
                Err(reason) => comparison.omit(overlap, reason),
            }
        }
        comparison.differences.sort_by(|one, other| one.name.cmp(&other.name));
        comparison.omissions.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(comparison)
    }

    async fn read_side(&self, side: Side<'_>, excerpts: Vec<Excerpt>) -> Result<Vec<Reading>, Error> {
        let cancel = self.cancel().clone();
        match side {
            _ if excerpts.is_empty() => Ok(vec![]),
            Side::Backup(backup, _) => {
                blocking(move || {
                    let watch = Watch {
                        progress: &|_, _| {},
                        cancel: &|| cancel.is_asked(),
                    };
                    Ok(digests(&*backup, &excerpts, &watch)?.into_iter().map(Ok).collect())
                })
                .await
            }
            Side::Live(_) => match Target::of(self).await {
                Ok(target) => blocking(move || consume(&target, &excerpts, &cancel)).await,
                Err(error) if error.outcome == Outcome::Interrupted => Err(error),
                Err(error) => Ok(vec![Err(error.message); excerpts.len()]),
            },
        }
    }
}

impl Side<'_> {
    fn picture(&self) -> &Picture {
        let (Side::Backup(_, picture) | Side::Live(picture)) = self;
        picture
    }
}

impl Comparison {
    /// The partitions that have offsets on both sides. Notes those of which a side has no replica.
    fn overlaps(&mut self, first: &Picture, second: &Picture) -> Vec<Overlap> {
        let mut overlaps = vec![];
        for (name, topic) in first.topics.iter().filter(|(name, _)| !is_internal(name)) {
            for (number, one) in &topic.partitions {
                let Some(other) = second.topics.get(name).and_then(|topic| topic.partitions.get(number)) else {
                    continue;
                };
                let name = format!("{name}-{number}");
                let (Some(one), Some(other)) = (&one.held, &other.held) else {
                    let reason = "a replica is missing".to_owned();
                    self.omissions.push(Omission { name, reason });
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
    fn omit(&mut self, Overlap { name, sides }: Overlap, reason: String) {
        let [one, other] = sides.map(|(held, _)| held.replica);
        match one.last_batch.zip(other.last_batch) {
            Some((first, second)) if one.end == other.end && first != second => {
                let [first, second] = [first, second].map(|checksum| format!("last batch {checksum:08x}"));
                self.differences.push(RecordDifference { name, first, second });
            }
            _ => self.omissions.push(Omission { name, reason }),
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
