//! Decides what a snapshot does with each file. All functions are pure.
//!
//! Copying is always correct. Linking is allowed only if Kafka does not change the file in place after a restart; the
//! comments say why. The facts come from Kafka's source (3.7 to 4.4) and were tested on a running 4.1.1.

/// The marker that a broker writes to each log dir on a clean stop and removes when it starts
/// (`CleanShutdownFileHandler`).
pub const CLEAN_SHUTDOWN: &str = ".kafka_cleanshutdown";

/// Where brokers store the high watermarks of their partitions, one file per log dir.
pub const HIGH_WATERMARKS: &str = "replication-offset-checkpoint";

/// What a snapshot does with a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// Hardlink: Kafka never changes the file in place.
    Link,
    /// Hardlink up to the high watermark, since a clean election never truncates below it. Copy the rest.
    LinkStable,
    /// Copy the whole file.
    Copy,
    /// Copy and warn: the file should not exist after a clean stop.
    CopyAndWarn,
    /// Skip: Kafka removes or rebuilds the file.
    Skip,
}

/// The kind of a directory in a log dir.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DirClass {
    /// A replica of a partition: current, `-future` or `-stray`.
    Partition {
        /// From the directory's name, `<topic>-<partition>`.
        topic: String,
        /// Counted from 0.
        partition: i32,
    },
    /// The log of the metadata quorum. Every start rewrites all its indexes in place.
    Metadata,
    /// Removed or rebuilt by Kafka: `-delete` directories and the cache of tiered storage.
    Skipped,
    /// Named after the topic of the metadata quorum, but not its log. Brokers leave it to the quorum, which ignores it.
    /// Kbo's own folder in a mount point is one of these.
    PassedOver,
    /// Not a directory of Kafka's. A broker refuses to start with it, and loses its clean-shutdown marker before it does.
    Unknown,
}

/// The topic of the metadata quorum.
const METADATA_TOPIC: &str = "__cluster_metadata";

/// Classifies a directory in a log dir by its name, as `UnifiedLog.parseTopicPartitionName` and `LogManager.loadLogs` do.
pub fn dir_class(name: &str) -> DirClass {
    if name == "remote-log-index-cache" {
        return DirClass::Skipped;
    }
    let suffix = ["-delete", "-future", "-stray"]
        .into_iter()
        .find(|suffix| name.ends_with(suffix));
    // With a suffix, the name is `topic-partition.uuid-suffix`.
    let replica = match suffix {
        Some(_) => name.rsplit_once('.').map_or("", |(replica, _)| replica),
        None => name,
    };
    let Some((topic, partition)) = replica.rsplit_once('-') else {
        return DirClass::Unknown;
    };
    let digits = !partition.is_empty() && partition.bytes().all(|c| c.is_ascii_digit());
    let legal = |c: u8| c.is_ascii_alphanumeric() || matches!(c, b'.' | b'_' | b'-');
    match partition.parse() {
        Ok(partition) if digits && !topic.is_empty() && topic.bytes().all(legal) => match suffix {
            None if topic == METADATA_TOPIC && partition == 0 => DirClass::Metadata,
            _ if topic == METADATA_TOPIC => DirClass::PassedOver,
            Some("-delete") => DirClass::Skipped,
            _ => DirClass::Partition {
                topic: topic.to_owned(),
                partition,
            },
        },
        _ => DirClass::Unknown,
    }
}

/// Whether brokers create and fill the topic themselves: Apache's, and those of Confluent's server.
pub fn is_internal(topic: &str) -> bool {
    topic.starts_with("__") || topic.starts_with("_confluent")
}

/// The rule for a regular file directly in a log dir.
pub fn top_level(name: &str) -> Rule {
    match name {
        // Held by kbo during the snapshot. A restored one could have the wrong owner and make Kafka drop its
        // clean-shutdown marker.
        ".lock" => Rule::Skip,
        _ if name.ends_with(".tmp") => Rule::Skip,
        // .kafka_cleanshutdown, meta.properties and the checkpoints: tiny and essential. Kafka ignores unknown files.
        _ => Rule::Copy,
    }
}

/// What the rules need to know about a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Segment {
    /// Base offset of the next segment; `None` for the active one.
    pub next_base: Option<i64>,
    /// The partition's high watermark, if replication-offset-checkpoint has it.
    pub high_watermark: Option<i64>,
}

/// The rule for a regular file in a partition's directory. Files of a segment need `segment`.
pub fn in_partition(name: &str, segment: Option<Segment>) -> Rule {
    if let Some(rule) = leftovers(name) {
        return rule;
    }
    let (Some((_, extension)), Some(segment)) = (segment_file(name), segment) else {
        // .snapshot is written in place; leader-epoch-checkpoint and partition.metadata are tiny.
        return Rule::Copy;
    };
    match (segment.next_base, segment.high_watermark) {
        // When the cluster starts, a follower may truncate down to the high watermark, never below.
        (Some(next), Some(high_watermark)) if next <= high_watermark => Rule::Link,
        (Some(_), _) => Rule::Copy,
        (None, Some(_)) if extension == "log" => Rule::LinkStable,
        // Every start extends the active segment's indexes in place, and its .txnindex is appended to.
        (None, _) => Rule::Copy,
    }
}

/// The rule for a regular file in `__cluster_metadata-0`.
pub fn in_metadata(name: &str) -> Rule {
    match leftovers(name) {
        Some(rule) => rule,
        // A metadata snapshot: renamed into place, read-only, immutable.
        None if name.ends_with(".checkpoint") && name != "bootstrap.checkpoint" => Rule::Link,
        None => Rule::Copy,
    }
}

/// What an instant backup does with a file of a partition or of the metadata log, whose Kafka keeps running.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AtAnInstant {
    /// Hardlink: Kafka only appends to the file, or never changes it.
    Link,
    /// Copy: the file is small.
    Copy,
    /// Store an empty file: Kafka rebuilds the content, but would complain if the file were missing.
    Empty,
    /// Skip: Kafka removes or rebuilds the file.
    Skip,
}

/// The rule for a regular file. `last` is the base offset of the partition's last segment: its indexes are written in
/// place, and every recovery rebuilds them. `cleaning` is what [`cleaning_from`] says of its directory.
pub fn at_an_instant(name: &str, last: Option<i64>, cleaning: Option<i64>) -> AtAnInstant {
    let is_complete = |swap| segment_file(swap).is_none_or(|(base, _)| cleaning.is_none_or(|from| base < from));
    match (leftovers(name), segment_file(name)) {
        // A complete log with its indexes: Kafka installs them at the next start.
        (Some(_), _) if name.strip_suffix(".swap").is_some_and(is_complete) => AtAnInstant::Link,
        (Some(_), _) => AtAnInstant::Skip,
        (None, Some((base, extension))) if extension != "log" && last.is_none_or(|last| base >= last) => {
            match extension {
                "txnindex" => AtAnInstant::Skip,
                _ => AtAnInstant::Empty,
            }
        }
        (None, Some(_)) => AtAnInstant::Link,
        // A metadata snapshot: renamed into place, read-only, immutable.
        (None, None) if name.ends_with(".checkpoint") && name != "bootstrap.checkpoint" => AtAnInstant::Link,
        (None, None) => AtAnInstant::Copy,
    }
}

/// The lowest base offset of the `.cleaned` files in a partition's directory.
///
/// Compaction renames them to `.swap` one by one, the highest first. So from this offset on `.swap` files are incomplete,
/// and Kafka deletes them at its next start (`LogLoader.removeTempFilesAndCollectSwapFiles`). Without the `.cleaned` files
/// beside them it would install them instead.
pub fn cleaning_from<'a>(names: impl Iterator<Item = &'a str>) -> Option<i64> {
    let cleaned = names.filter_map(|name| segment_file(name.strip_suffix(".cleaned")?));
    cleaned.map(|(base, _)| base).min()
}

/// The rules for all regular files of a partition's directory, given the names of all of them.
pub fn partition_rules(names: &[&str], class: &DirClass, high_watermark: Option<i64>) -> Vec<Rule> {
    if *class == DirClass::Metadata {
        return names.iter().map(|name| in_metadata(name)).collect();
    }
    let mut bases: Vec<i64> = names
        .iter()
        .filter_map(|name| segment_file(name))
        .filter(|(_, extension)| *extension == "log")
        .map(|(base, _)| base)
        .collect();
    bases.sort_unstable();
    let rule = |name: &&str| {
        let segment = segment_file(name).map(|(base, _)| Segment {
            next_base: bases.get(bases.partition_point(|other| *other <= base)).copied(),
            high_watermark,
        });
        in_partition(name, segment)
    };
    names.iter().map(rule).collect()
}

/// Splits the file name of a segment into base offset and extension.
pub fn segment_file(name: &str) -> Option<(i64, &str)> {
    let (base, extension) = name.split_once('.')?;
    let known = matches!(extension, "log" | "index" | "timeindex" | "txnindex");
    let digits = base.len() == 20 && base.bytes().all(|c| c.is_ascii_digit());
    if known && digits {
        Some((base.parse().ok()?, extension))
    } else {
        None
    }
}

fn leftovers(name: &str) -> Option<Rule> {
    if [".deleted", ".part", ".tmp"]
        .iter()
        .any(|suffix| name.ends_with(suffix))
    {
        return Some(Rule::Skip);
    }
    // An interrupted compaction: Kafka completes or discards it at the next start.
    (name.ends_with(".cleaned") || name.ends_with(".swap")).then_some(Rule::CopyAndWarn)
}

/// The marker of a clean stop contains `{"version":0,"brokerEpoch":N}`; before 3.7 it is empty.
pub fn broker_epoch(text: &str) -> Option<i64> {
    serde_json::from_str::<serde_json::Value>(text)
        .ok()?
        .get("brokerEpoch")?
        .as_i64()
}

/// For a log dir that is a mount point: the subfolder for everything that would otherwise be beside a log dir.
///
/// `LogManager.loadLogs` parses each directory's name and leaves those of the topic `__cluster_metadata` to the quorum,
/// which only reads `__cluster_metadata-0`. Tested with 3.9 and 4.1: a broker starts, runs and stops without touching it.
pub const WITHIN_LOG_DIR: &str = "__cluster_metadata-0.kbo-stray";

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn directories_are_classed_as_kafka_does() {
        let partition = |topic: &str, partition| DirClass::Partition {
            topic: topic.to_owned(),
            partition,
        };
        for (name, class) in [
            ("orders-0", partition("orders", 0)),
            ("my-topic.v1-12", partition("my-topic.v1", 12)),
            ("__consumer_offsets-49", partition("__consumer_offsets", 49)),
            (
                "orders-3.5f2d1c9e8a7b4c6d9e0f1a2b3c4d5e6f-future",
                partition("orders", 3),
            ),
            (
                "orders-3.5f2d1c9e8a7b4c6d9e0f1a2b3c4d5e6f-stray",
                partition("orders", 3),
            ),
            ("orders-3.5f2d1c9e8a7b4c6d9e0f1a2b3c4d5e6f-delete", DirClass::Skipped),
            ("__cluster_metadata-0", DirClass::Metadata),
            ("__cluster_metadata-1", DirClass::PassedOver),
            (WITHIN_LOG_DIR, DirClass::PassedOver),
            ("remote-log-index-cache", DirClass::Skipped),
            ("lost+found", DirClass::Unknown),
            (".kbo", DirClass::Unknown),
            ("orders", DirClass::Unknown),
            ("orders-", DirClass::Unknown),
            ("-0", DirClass::Unknown),
            ("orders-x", DirClass::Unknown),
            ("orders-99999999999", DirClass::Unknown),
            ("orders-delete", DirClass::Unknown),
            ("or ders-0", DirClass::Unknown),
            ("", DirClass::Unknown),
        ] {
            assert_eq!(dir_class(name), class, "{name:?}");
        }
    }

    #[test]
    fn files_of_a_log_dir_are_copied_but_for_lock_and_temporary_ones() {
        for (name, rule) in [
            (".kafka_cleanshutdown", Rule::Copy),
            ("meta.properties", Rule::Copy),
            ("replication-offset-checkpoint", Rule::Copy),
            ("recovery-point-offset-checkpoint", Rule::Copy),
            ("bootstrap.checkpoint", Rule::Copy),
            ("something-of-the-operators", Rule::Copy),
            ("replication-offset-checkpoint.tmp", Rule::Skip),
            (".lock", Rule::Skip),
        ] {
            assert_eq!(top_level(name), rule, "{name}");
        }
    }

    #[test]
    fn files_of_a_partition_follow_the_table() {
        let closed_below = Some(Segment {
            next_base: Some(100),
            high_watermark: Some(100),
        });
        let closed_above = Some(Segment {
            next_base: Some(101),
            high_watermark: Some(100),
        });
        let closed_unknown = Some(Segment {
            next_base: Some(100),
            high_watermark: None,
        });
        let active = Some(Segment {
            next_base: None,
            high_watermark: Some(100),
        });
        let active_unknown = Some(Segment {
            next_base: None,
            high_watermark: None,
        });
        for (name, segment, rule) in [
            ("00000000000000000000.log", closed_below, Rule::Link),
            ("00000000000000000000.index", closed_below, Rule::Link),
            ("00000000000000000000.timeindex", closed_below, Rule::Link),
            ("00000000000000000000.txnindex", closed_below, Rule::Link),
            ("00000000000000000000.log", closed_above, Rule::Copy),
            ("00000000000000000000.index", closed_above, Rule::Copy),
            ("00000000000000000000.log", closed_unknown, Rule::Copy),
            ("00000000000000000000.log", active, Rule::LinkStable),
            ("00000000000000000000.log", active_unknown, Rule::Copy),
            ("00000000000000000000.index", active, Rule::Copy),
            ("00000000000000000000.timeindex", active, Rule::Copy),
            ("00000000000000000000.txnindex", active, Rule::Copy),
            ("00000000000000000000.snapshot", None, Rule::Copy),
            ("leader-epoch-checkpoint", None, Rule::Copy),
            ("partition.metadata", None, Rule::Copy),
            ("00000000000000000000.log.deleted", None, Rule::Skip),
            ("leader-epoch-checkpoint.tmp", None, Rule::Skip),
            ("00000000000000000000.log.cleaned", None, Rule::CopyAndWarn),
            ("00000000000000000000.log.swap", None, Rule::CopyAndWarn),
        ] {
            assert_eq!(in_partition(name, segment), rule, "{name} {segment:?}");
        }
    }

    #[test]
    fn of_the_metadata_log_only_snapshots_are_linked() {
        for (name, rule) in [
            ("00000000000000000000.log", Rule::Copy),
            ("00000000000000000000.index", Rule::Copy),
            ("00000000000000000000.timeindex", Rule::Copy),
            ("00000000000000004711-0000000003.checkpoint", Rule::Link),
            ("00000000000000004711-0000000003.checkpoint.part", Rule::Skip),
            ("00000000000000004711-0000000003.checkpoint.deleted", Rule::Skip),
            ("quorum-state", Rule::Copy),
            ("leader-epoch-checkpoint", Rule::Copy),
            ("partition.metadata", Rule::Copy),
        ] {
            assert_eq!(in_metadata(name), rule, "{name}");
        }
    }

    #[test]
    fn at_an_instant_the_last_segments_indexes_are_left_to_kafka() {
        for (name, rule) in [
            ("00000000000000000000.log", AtAnInstant::Link),
            ("00000000000000000000.index", AtAnInstant::Link),
            ("00000000000000000000.txnindex", AtAnInstant::Link),
            ("00000000000000000090.log", AtAnInstant::Link),
            ("00000000000000000090.index", AtAnInstant::Empty),
            ("00000000000000000090.timeindex", AtAnInstant::Empty),
            ("00000000000000000090.txnindex", AtAnInstant::Skip),
            ("00000000000000000090.snapshot", AtAnInstant::Copy),
            ("00000000000000000000.log.swap", AtAnInstant::Link),
            ("00000000000000000000.log.cleaned", AtAnInstant::Skip),
            ("00000000000000000000.log.deleted", AtAnInstant::Skip),
            ("00000000000000004711-0000000003.checkpoint", AtAnInstant::Link),
            ("00000000000000004711-0000000003.checkpoint.part", AtAnInstant::Skip),
            ("leader-epoch-checkpoint", AtAnInstant::Copy),
            ("quorum-state", AtAnInstant::Copy),
        ] {
            assert_eq!(at_an_instant(name, Some(90), None), rule, "{name}");
        }
    }

    #[test]
    fn the_segment_with_the_greatest_base_is_the_active_one() {
        let names = [
            "00000000000000000000.log",
            "00000000000000000000.index",
            "00000000000000000050.log",
            "00000000000000000090.index",
            "00000000000000000090.log",
        ];
        let class = dir_class("t-0");
        assert_eq!(
            partition_rules(&names, &class, Some(70)),
            [Rule::Link, Rule::Link, Rule::Copy, Rule::Copy, Rule::LinkStable]
        );
        assert!(
            partition_rules(&names, &class, None)
                .iter()
                .all(|rule| *rule == Rule::Copy)
        );
    }

    proptest! {
        #[test]
        fn any_name_has_a_class_and_a_rule(name in ".*") {
            let class = dir_class(&name);
            let _ = (top_level(&name), partition_rules(&[&name], &class, Some(0)), in_metadata(&name));
        }
    }
}
