//! `kbo topics`, and what the other commands need that look into a backup.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use kbo::Wanted;
use kbo::backups::Contents;
use kbo::cli::backups::replica_warnings;
use kbo::cli::text::{counted, human};
use kbo::cli::types::{Codec, is_internal};
use kbo::types::{Dataset, Partition, Topic};
use serde::Serialize;

use super::show::{self, or_dash, table};
use super::source::Reading;
use super::{Context, Ended, Error, Outcome};
use crate::answer::Answer;
use crate::args::TopicsArgs;
use crate::{output, terminal};

/// Bytes of records that a look into a backup reads without being asked to.
pub(super) const MOST_READ: u64 = 1 << 30;

/// Looks into the backup that `text` names. Damage is recorded as found by the command `by`.
pub(super) async fn seen(context: &Context, text: &str, by: &str) -> Result<Contents, Error> {
    let id = show::found(context, text, Wanted::Datasets(&[Dataset::Data])).await?.id;
    context.catalog().contents(id, by).await
}

/// A time in milliseconds since 1970, to the second. Producers may set any time, also one that no calendar has.
pub(super) fn moment(milliseconds: i64) -> String {
    let time = Timestamp::from_second(milliseconds.div_euclid(1000));
    time.map_or_else(|_| format!("{milliseconds} ms"), |time| time.to_string())
}

/// A topic in the listing.
#[derive(Serialize)]
struct Row<'a> {
    name: &'a str,
    id: Option<&'a str>,
    internal: bool,
    partition_count: usize,
    replication: usize,
    /// Settings that differ from the brokers' defaults.
    config: &'a BTreeMap<String, String>,
    records: u64,
    /// From the first offset to the end, of all partitions. Markers of transactions and compaction make it larger than `records`.
    offsets: u64,
    /// Size of one replica of each partition.
    bytes: u64,
    earliest: Option<String>,
    latest: Option<String>,
    codecs: BTreeSet<Codec>,
    open_transactions: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    partitions: Option<Vec<PartitionRow<'a>>>,
}

#[derive(Serialize)]
struct PartitionRow<'a> {
    partition: i32,
    /// `node.id` of the leader. After a stop of the whole cluster there is none.
    leader: Option<i32>,
    leader_epoch: i32,
    replicas: &'a [i32],
    in_sync: &'a [i32],
    /// The archive with the replica that was read; `None` if the backup has none.
    archive: Option<&'a str>,
    start: Option<i64>,
    end: Option<i64>,
    high_watermark: Option<i64>,
    records: u64,
    bytes: u64,
}

#[derive(Serialize)]
struct GroupRow<'a> {
    group: &'a str,
    topic: &'a str,
    partition: i32,
    offset: i64,
    end: Option<i64>,
    lag: Option<i64>,
}

#[derive(Serialize)]
struct TopicsOutput<'a> {
    topics: Vec<Row<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    groups: Option<Vec<GroupRow<'a>>>,
}

pub(super) async fn run(context: &Reading<'_>, args: &TopicsArgs) -> Ended {
    let mut seen = context.contents("topics").await?;
    for name in &args.topics {
        seen.topic(name)?;
    }
    let (named, internal) = (args.topics.clone(), args.internal);
    let is_shown = move |name: &str| match named.is_empty() {
        true => internal || !is_internal(name),
        false => named.iter().any(|wanted| wanted == name),
    };
    let most_bytes = if args.topics.is_empty() { MOST_READ } else { u64::MAX };
    let is_wanted = is_shown.clone();
    let (inexact, seen) = terminal::blocking(move || (seen.recount(&is_wanted, most_bytes), seen)).await?;
    let picture = &seen.picture;
    let topics = picture.topics.iter().filter(|(name, _)| is_shown(name));
    let topics: Vec<Row<'_>> = topics
        .map(|(name, topic)| Row::of(name, topic, args.partitions))
        .collect();
    let groups = picture.groups.iter().flat_map(|(group, offsets)| {
        offsets.iter().map(|committed| GroupRow {
            group,
            topic: &committed.topic,
            partition: committed.partition,
            offset: committed.offset,
            end: picture.end(committed),
            lag: picture.lag(committed),
        })
    });
    let groups = groups.filter(|row| args.topics.is_empty() || is_shown(row.topic));
    let groups = args.groups.then(|| groups.collect());
    let mut warnings = replica_warnings(picture, &is_shown);
    warnings.extend(inexact);
    output::warnings(&warnings);
    let document = TopicsOutput { topics, groups };
    if !context.global.json {
        document.show();
    }
    Ok(Answer::new(Outcome::Done, &document)
        .about(Some(&seen.id))
        .warnings(warnings))
}

impl<'a> Row<'a> {
    fn of(name: &'a str, topic: &'a Topic, has_partitions: bool) -> Self {
        let replicas = || topic.replicas();
        let partitions = topic.partitions.iter().map(PartitionRow::of);
        Self {
            name,
            id: topic.id.as_deref(),
            internal: is_internal(name),
            partition_count: topic.partitions.len(),
            replication: topic.replication(),
            config: &topic.config,
            offsets: replicas()
                .map(|replica| replica.end.saturating_sub(replica.start).max(0).unsigned_abs())
                .sum(),
            records: replicas().map(|replica| replica.records).sum(),
            bytes: replicas().map(|replica| replica.bytes).sum(),
            earliest: replicas().filter_map(|replica| replica.earliest).min().map(moment),
            latest: replicas().filter_map(|replica| replica.latest).max().map(moment),
            codecs: topic.codecs(),
            open_transactions: replicas().map(|replica| replica.open.len()).sum(),
            partitions: has_partitions.then(|| partitions.collect()),
        }
    }

    fn cells(&self) -> Vec<String> {
        let codecs: Vec<&str> = self.codecs.iter().map(|codec| codec.as_str()).collect();
        let mut remarks = Vec::from_iter(self.config.iter().map(|(key, value)| format!("{key}={value}")));
        let open = self.open_transactions;
        remarks.extend((open > 0).then(|| counted(open, "OPEN TRANSACTION|OPEN TRANSACTIONS")));
        vec![
            self.name.to_owned(),
            self.partition_count.to_string(),
            self.replication.to_string(),
            self.records.to_string(),
            self.offsets.to_string(),
            human(self.bytes),
            or_dash(self.earliest.as_ref()),
            or_dash(self.latest.as_ref()),
            codecs.join(","),
            or_dash(self.id),
            remarks.join(" "),
        ]
    }
}

impl<'a> PartitionRow<'a> {
    fn of((&number, partition): (&i32, &'a Partition)) -> Self {
        let assigned = &partition.assigned;
        let held = partition.held.as_ref();
        let replica = held.map(|held| &held.replica);
        Self {
            partition: number,
            leader: Some(assigned.leader).filter(|leader| *leader >= 0),
            leader_epoch: assigned.epoch,
            replicas: &assigned.replicas,
            in_sync: if assigned.isr.is_empty() {
                &assigned.eligible
            } else {
                &assigned.isr
            },
            archive: held.map(|held| held.source.as_str()),
            start: replica.map(|replica| replica.start),
            end: replica.map(|replica| replica.end),
            high_watermark: replica.and_then(|replica| replica.high_watermark),
            records: replica.map_or(0, |replica| replica.records),
            bytes: replica.map_or(0, |replica| replica.bytes),
        }
    }

    fn cells(&self, topic: &str) -> Vec<String> {
        vec![
            topic.to_owned(),
            self.partition.to_string(),
            or_dash(self.leader),
            ids(self.replicas),
            ids(self.in_sync),
            self.leader_epoch.to_string(),
            or_dash(self.start),
            or_dash(self.end),
            or_dash(self.high_watermark),
            self.records.to_string(),
            human(self.bytes),
        ]
    }
}

fn ids(ids: &[i32]) -> String {
    ids.iter().map(i32::to_string).collect::<Vec<_>>().join(",")
}

impl TopicsOutput<'_> {
    fn show(&self) {
        if self.topics.is_empty() {
            output::line("the backup has no topics");
        } else {
            let head = [
                "TOPIC",
                "PARTITIONS",
                "REPLICAS",
                "RECORDS",
                "OFFSETS",
                "SIZE",
                "FIRST",
                "LAST",
                "CODECS",
                "ID",
                "",
            ];
            table(&head, self.topics.iter().map(Row::cells), &[1, 2, 3, 4, 5]);
        }
        let partitions = self.topics.iter().flat_map(|topic| {
            let partitions = topic.partitions.iter().flatten();
            partitions.map(move |partition| partition.cells(topic.name))
        });
        let partitions: Vec<Vec<String>> = partitions.collect();
        if !partitions.is_empty() {
            #[rustfmt::skip]
            let head = [
                "TOPIC", "PARTITION", "LEADER", "REPLICAS", "IN SYNC", "EPOCH", "START", "END", "HIGH WATERMARK", "RECORDS", "SIZE",
            ];
            output::line("");
            table(&head, partitions.into_iter(), &[1, 2, 5, 6, 7, 8, 9, 10]);
        }
        match self.groups.as_deref() {
            None => {}
            Some([]) => output::line("\nno consumer group has committed offsets"),
            Some(groups) => {
                let cells = groups.iter().map(|row| {
                    let (group, topic) = (row.group.to_owned(), row.topic.to_owned());
                    let (partition, offset) = (row.partition.to_string(), row.offset.to_string());
                    vec![group, topic, partition, offset, or_dash(row.end), or_dash(row.lag)]
                });
                output::line("");
                table(
                    &["GROUP", "TOPIC", "PARTITION", "OFFSET", "END", "LAG"],
                    cells,
                    &[2, 3, 4, 5],
                );
            }
        }
    }
}
