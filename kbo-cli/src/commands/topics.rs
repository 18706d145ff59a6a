//! `kbo topics`, and what the other commands need that look into a backup.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::Timestamp;
use kbo::Wanted;
use kbo_archive::topics::{Opened, Watch, look, recount, unindexed};
use kbo_core::health::{Check, Verdict};
use kbo_core::ids::BackupId;
use kbo_core::inventory::Dataset;
use kbo_core::orchestrator::note;
use kbo_core::report::chain;
use kbo_core::text::{human, some_of};
use kbo_core::topics::{Codec, Committed, Partition, Picture, Topic, is_internal};
use serde::Serialize;

use super::{Context, Ended, Error, Outcome, show};
use crate::answer::Answer;
use crate::args::TopicsArgs;
use crate::{output, terminal};

/// Bytes of records that a look into a backup reads without being asked to.
pub(super) const MOST_READ: u64 = 1 << 30;

/// A backup that was looked into.
pub(super) struct InspectedBackup {
    pub(super) id: BackupId,
    pub(super) backup: Arc<dyn Opened>,
    pub(super) picture: Picture,
}

/// Looks into the backup that `text` names. One of an earlier version has to be read as a whole, which shows progress. Damage is
/// recorded as found by the command `by`.
pub(super) async fn seen(context: &Context, text: &str, by: &str) -> Result<InspectedBackup, Error> {
    let id = show::found(context, text, Wanted::Datasets(&[Dataset::Data])).await?.id;
    let backup = context.cluster.examine(&id, by).await?;
    let (progress, opened) = (context.progress.clone(), Arc::clone(&backup));
    let title = format!("reading {id}, which has no index of its topics");
    let looking = terminal::blocking(move || {
        let bytes = unindexed(&*opened)?;
        let _task = (bytes > 0).then(|| progress.task(title, bytes));
        let watch = Watch {
            progress: &|archive, done| progress.moved(archive, done),
            cancel: &|| false,
        };
        look(&*opened, &watch)
    });
    let picture = looking.await?;
    // Damage in an index shows only when it is parsed, after it has been read.
    if let Err(kbo_archive::Error::Damaged(why)) = &picture {
        note(context.cluster.stores(), &id, &Verdict::failed(Check::Bytes, by, why)).await;
    }
    let picture = picture?;
    Ok(InspectedBackup { id, backup, picture })
}

impl InspectedBackup {
    /// A topic of the backup.
    pub(super) fn topic(&self, name: &str) -> Result<&Topic, Error> {
        self.picture.topics.get(name).ok_or_else(|| {
            let text = format!("backup {} has no topic {name}", self.id);
            Error::new(Outcome::Usage, text).hint(format!("`kbo topics {}` lists its topics", self.id))
        })
    }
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

pub(super) async fn run(context: &Context, args: &TopicsArgs) -> Ended {
    let seen = seen(context, &args.backup, "topics").await?;
    for name in &args.topics {
        seen.topic(name)?;
    }
    let (named, internal) = (args.topics.clone(), args.internal);
    let is_shown = move |name: &str| match named.is_empty() {
        true => internal || !is_internal(name),
        false => named.iter().any(|wanted| wanted == name),
    };
    let most_bytes = if args.topics.is_empty() { MOST_READ } else { u64::MAX };
    let (seen, inexact) = recounted(seen, is_shown.clone(), most_bytes).await?;
    let picture = &seen.picture;
    let topics = picture.topics.iter().filter(|(name, _)| is_shown(name));
    let topics: Vec<Row<'_>> = topics
        .map(|(name, topic)| Row::of(name, topic, args.partitions))
        .collect();
    let groups = args.groups.then(|| {
        let committed = picture
            .groups
            .iter()
            .flat_map(|(group, all)| all.iter().map(move |one| (group, one)));
        let shown = committed.filter(|(_, one)| args.topics.is_empty() || is_shown(&one.topic));
        shown.map(|(group, one)| GroupRow::of(group, one, picture)).collect()
    });
    let mut warnings = missing(picture, &is_shown);
    warnings.extend(inexact);
    warnings
        .iter()
        .for_each(|warning| output::error_line(&format!("warning: {warning}")));
    let document = TopicsOutput { topics, groups };
    if !context.global.json {
        document.show();
    }
    Ok(Answer::new(Outcome::Done, &document)
        .about(Some(&seen.id))
        .warnings(warnings))
}

/// Takes deleted records out of the numbers. Returns a warning about those that may still be in them.
async fn recounted(
    mut seen: InspectedBackup,
    is_shown: impl Fn(&str) -> bool + Send + 'static,
    most_bytes: u64,
) -> Result<(InspectedBackup, Option<String>), Error> {
    const INEXACT: &str = "numbers and first times may include deleted records";
    terminal::blocking(move || {
        let watch = Watch {
            progress: &|_, _| {},
            cancel: &|| false,
        };
        let warning = match recount(&*seen.backup, &mut seen.picture, &is_shown, most_bytes, &watch) {
            Ok(beyond) if beyond.is_empty() => None,
            Ok(beyond) => {
                let names: Vec<String> = beyond.iter().map(ToString::to_string).collect();
                Some(format!("{INEXACT}, unless you name the topics: {}", some_of(&names)))
            }
            // The list of a damaged backup is worth having.
            Err(error) => Some(format!("{INEXACT}: {}", chain(&error))),
        };
        (seen, warning)
    })
    .await
}

/// Partitions that the backup has not, or only as they were on a broker that was behind, or perhaps with deleted records.
pub(super) fn missing(picture: &Picture, is_shown: &dyn Fn(&str) -> bool) -> Vec<String> {
    let (mut missing, mut behind, mut deleted) = (vec![], vec![], vec![]);
    for (name, topic) in picture.topics.iter().filter(|(name, _)| is_shown(name)) {
        for (number, partition) in &topic.partitions {
            match &partition.held {
                None => missing.push(format!("{name}-{number}")),
                Some(held) if !held.is_in_sync => behind.push(format!("{name}-{number}")),
                Some(held) => {
                    let deletion = held.replica.deletion;
                    deleted.extend(deletion.map(|one| format!("{name}-{number} before offset {}", one.before)));
                }
            }
        }
    }
    let mut warnings = vec![];
    if !missing.is_empty() {
        warnings.push(format!("the backup has no replica of {}", some_of(&missing)));
    }
    if !behind.is_empty() {
        let names = some_of(&behind);
        warnings.push(format!(
            "no replica in the backup was in sync, so the latest records may be missing: {names}"
        ));
    }
    if !deleted.is_empty() {
        let names = some_of(&deleted);
        warnings.push(format!(
            "these records may have been deleted in the minute before the backup: {names}"
        ));
    }
    warnings
}

impl<'a> Row<'a> {
    fn of(name: &'a str, topic: &'a Topic, has_partitions: bool) -> Self {
        let replicas = || topic.replicas();
        let partitions = || {
            topic
                .partitions
                .iter()
                .map(|(number, partition)| PartitionRow::of(*number, partition))
        };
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
            partitions: has_partitions.then(|| partitions().collect()),
        }
    }

    fn cells(&self) -> Vec<String> {
        let codecs: Vec<&str> = self.codecs.iter().map(|codec| codec.as_str()).collect();
        let mut remarks: Vec<String> = self
            .config
            .iter()
            .map(|(key, value)| format!("{key}={value}"))
            .collect();
        remarks.extend((self.open_transactions > 0).then(|| format!("{} OPEN TRANSACTIONS", self.open_transactions)));
        let or_dash = |text: Option<&String>| text.map_or_else(|| "-".to_owned(), Clone::clone);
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
            self.id.unwrap_or("-").to_owned(),
            remarks.join(" "),
        ]
    }
}

impl<'a> PartitionRow<'a> {
    fn of(number: i32, partition: &'a Partition) -> Self {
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
            number(self.leader.map(i64::from)),
            ids(self.replicas),
            ids(self.in_sync),
            self.leader_epoch.to_string(),
            number(self.start),
            number(self.end),
            number(self.high_watermark),
            self.records.to_string(),
            human(self.bytes),
        ]
    }
}

impl<'a> GroupRow<'a> {
    fn of(group: &'a str, committed: &'a Committed, picture: &Picture) -> Self {
        let lag = picture.lag(committed);
        Self {
            group,
            topic: &committed.topic,
            partition: committed.partition,
            offset: committed.offset,
            end: picture.end(committed),
            lag,
        }
    }
}

fn number(number: Option<i64>) -> String {
    number.map_or_else(|| "-".to_owned(), |number| number.to_string())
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
                    vec![group, topic, partition, offset, number(row.end), number(row.lag)]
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

fn table(head: &[&str], rows: impl Iterator<Item = Vec<String>>, right: &[usize]) {
    let head = head.iter().map(|cell| (*cell).to_owned()).collect();
    output::table(&std::iter::once(head).chain(rows).collect::<Vec<_>>(), right);
}
