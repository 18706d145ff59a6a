//! Arguments of commands that look into backups.

use std::ops::Range;
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use kbo::cli::flaw::Invalid;

use super::Time;

#[derive(Debug, Args)]
pub(crate) struct TopicsArgs {
    /// Backup: latest, latest~N, a name, or an id or its prefix; or a seed file, a folder or a running branch
    #[arg(default_value = "latest", value_name = "BACKUP")]
    pub(crate) backup: String,
    /// Topics to show [default: all]
    #[arg(value_name = "TOPIC")]
    pub(crate) topics: Vec<String>,
    /// List the partitions of each topic
    #[arg(long)]
    pub(crate) partitions: bool,
    /// List the consumer groups with their committed offsets and their lag
    #[arg(long)]
    pub(crate) groups: bool,
    /// Include Kafka's own topics, such as __consumer_offsets
    #[arg(long)]
    pub(crate) internal: bool,
}

#[derive(Debug, Args)]
pub(crate) struct CatArgs {
    /// Backup: latest, latest~N, a name, or an id or its prefix; or a seed file, a folder or a running branch
    #[arg(value_name = "BACKUP")]
    pub(crate) backup: String,
    /// Topic to read [default: all but Kafka's own, and each record names its topic]
    #[arg(value_name = "TOPIC")]
    pub(crate) topic: Option<String>,
    /// Of a running branch, read only what was written since its seed
    #[arg(long)]
    pub(crate) new: bool,
    /// Read only this partition
    #[arg(long, value_name = "P")]
    pub(crate) partition: Option<i32>,
    /// Read only these offsets: A..B (without B), A.., ..B, or a single one
    #[arg(long, value_name = "A..B", value_parser = offsets)]
    pub(crate) offset: Option<Range<i64>>,
    /// Read only records from this time on: 2026-11-22T03:00:00Z, "2026-11-22 04:00 +01:00", 1h, "2 days ago"
    #[arg(long, value_name = "TIME")]
    pub(crate) since: Option<Time>,
    /// Read only records before this time
    #[arg(long, value_name = "TIME")]
    pub(crate) until: Option<Time>,
    /// Read only records with this key
    #[arg(long)]
    pub(crate) key: Option<String>,
    /// Whether to include records of transactions that were aborted or had not ended
    #[arg(long, value_enum, default_value_t, value_name = "LEVEL")]
    pub(crate) isolation: Isolation,
    /// How to print the records
    #[arg(long, value_enum, default_value_t, value_name = "FORMAT")]
    pub(crate) format: Format,
    /// Print keys and values as JSON, by their Avro, Protobuf or JSON Schema
    #[arg(long)]
    pub(crate) decode: bool,
    /// With --format csv: write keys, values and headers unguarded, even those that a spreadsheet would run
    #[arg(long)]
    pub(crate) raw_cells: bool,
    /// Stop after N records
    #[arg(long, value_name = "N")]
    pub(crate) max: Option<u64>,
}

/// What a consumer sees of transactions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Isolation {
    /// Only committed records.
    #[default]
    #[value(name = "read_committed")]
    ReadCommitted,
    /// All records.
    #[value(name = "read_uncommitted")]
    ReadUncommitted,
}

/// How records are printed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// One JSON object on each line.
    #[default]
    Json,
    /// The values alone, one on each line.
    Raw,
    /// A table for spreadsheets, with a header.
    Csv,
}

#[derive(Debug, Args)]
pub(crate) struct DiffArgs {
    /// Backup: latest, latest~N, a name, or an id or its prefix; or a seed file, a folder or a running branch
    #[arg(value_name = "BACKUP")]
    pub(crate) first: String,
    /// What to compare it with: one of those, or `live` for the cluster as it is now
    #[arg(value_name = "OTHER")]
    pub(crate) second: String,
    /// Compare the records of all partitions, however long it takes [default: up to 1 GiB of them]
    #[arg(long)]
    pub(crate) all_records: bool,
}

impl DiffArgs {
    /// Whether a backup is compared with the cluster.
    pub(crate) fn is_live(&self) -> bool {
        self.second == "live"
    }
}

#[derive(Debug, Args)]
pub(crate) struct ReplayArgs {
    /// Backup: latest, latest~N, a name, or an id or its prefix; or a seed file, a folder or a running branch
    #[arg(value_name = "BACKUP")]
    pub(crate) backup: String,
    /// Topic in the backup; repeat it for more
    #[arg(long, required_unless_present = "all_topics")]
    pub(crate) topic: Vec<String>,
    /// Write all topics of the backup, except Kafka's own, a vendor's and the configurations of Connect
    #[arg(long, conflicts_with_all = ["topic", "to", "partition"])]
    pub(crate) all_topics: bool,
    /// With --all-topics: leave out the topics with this name or pattern; repeat it for more
    #[arg(long, value_name = "PATTERN", conflicts_with = "topic")]
    pub(crate) exclude: Vec<String>,
    /// Topic to write to; it is created if it does not exist [default: the same name]
    #[arg(long, value_name = "TOPIC")]
    pub(crate) to: Option<String>,
    /// Write to the cluster of another kbo.toml
    #[arg(long, value_name = "FILE", conflicts_with_all = ["bootstrap", "command_config", "token_command"])]
    pub(crate) cluster: Option<PathBuf>,
    /// Write to the cluster with these brokers
    #[arg(long, value_name = "HOST:PORT", num_args = 1.., value_parser = address)]
    pub(crate) bootstrap: Vec<String>,
    /// Client properties with the brokers, TLS and SASL, as Kafka's own tools or kcat take them
    #[arg(long, value_name = "FILE")]
    pub(crate) command_config: Option<PathBuf>,
    /// Shell command that prints a token for OAUTHBEARER
    #[arg(long, value_name = "COMMAND")]
    pub(crate) token_command: Option<String>,
    /// Schema Registry of the target, which must have the records' schemas at the same ids [default: schema.registry.url in --command-config]
    #[arg(long, value_name = "URL")]
    pub(crate) schema_registry: Option<String>,
    /// Write records that name schemas into another cluster without asking its registry
    #[arg(long, conflicts_with = "schema_registry")]
    pub(crate) same_schemas: bool,
    /// Write only records from this time on: 2026-11-22T03:00:00Z, "2026-11-22 04:00 +01:00", 1h, "2 days ago"
    #[arg(long, value_name = "TIME")]
    pub(crate) since: Option<Time>,
    /// Write only records before this time
    #[arg(long, value_name = "TIME")]
    pub(crate) until: Option<Time>,
    /// Write only the records of this partition
    #[arg(long, value_name = "P")]
    pub(crate) partition: Option<i32>,
    /// Spread the records over N partitions by key, as the Java client does
    #[arg(long, value_name = "N")]
    pub(crate) partitions: Option<i32>,
    /// Create the topic with this setting instead of the backup's; NAME= leaves one out
    #[arg(long, value_name = "NAME=VALUE", value_parser = setting)]
    pub(crate) set: Vec<(String, String)>,
    /// Let the topic's consumer groups continue at the records where they were
    #[arg(long)]
    pub(crate) groups: bool,
    /// Refuse a topic that exists, even if it is empty
    #[arg(long, conflicts_with = "append")]
    pub(crate) create: bool,
    /// Add the records to a topic that is not empty
    #[arg(long)]
    pub(crate) append: bool,
    /// Write the records even if the topic's retention deletes them, and do not extend it
    #[arg(long)]
    pub(crate) let_expire: bool,
    /// Folder for offset maps, by which an interrupted replay continues [default: .kbo/replays in the store, or ~/.local/state/kbo/replays for a file]
    #[arg(long, value_name = "DIR")]
    pub(crate) maps: Option<PathBuf>,
}

impl ReplayArgs {
    /// Whether its target is named as for any client.
    pub(crate) fn names_brokers(&self) -> bool {
        !self.bootstrap.is_empty() || self.command_config.is_some() || self.token_command.is_some()
    }
}

pub(super) fn address(text: &str) -> Result<String, Invalid> {
    let addresses = kbo::cli::seed::brokers_in(text, None).filter(|addresses| !addresses.is_empty());
    Ok(addresses
        .ok_or("write a host and a port, such as kafka-1:9092")?
        .join(","))
}

pub(super) fn setting(text: &str) -> Result<(String, String), Invalid> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err("write a name and a value, such as retention.ms=-1".into()),
    }
}

fn offsets(text: &str) -> Result<Range<i64>, Invalid> {
    let number = |text: &str, open: i64| match text {
        "" => Some(open),
        text => text.parse::<i64>().ok().filter(|offset| *offset >= 0),
    };
    let parsed = match text.split_once("..") {
        Some((from, to)) => number(from, 0).zip(number(to, i64::MAX)),
        None => number(text, -1)
            .filter(|at| *at >= 0)
            .map(|at| (at, at.saturating_add(1))),
    };
    match parsed {
        Some((from, to)) if from < to => Ok(from..to),
        _ => Err("write A..B with A less than B, A.., ..B, or a single offset".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_are_a_range_or_a_single_one() {
        for (text, range) in [
            ("5..9", 5..9),
            ("5..", 5..i64::MAX),
            ("..9", 0..9),
            ("7", 7..8),
            ("..", 0..i64::MAX),
        ] {
            assert_eq!(offsets(text), Ok(range), "{text}");
        }
        for text in ["", "9..5", "5..5", "-1", "-3..4", "a", "1..2..3"] {
            assert!(offsets(text).is_err(), "{text:?}");
        }
    }
}
