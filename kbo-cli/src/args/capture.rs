//! Arguments of `kbo capture`.

use std::num::NonZeroU64;
use std::path::PathBuf;

use clap::Args;

use super::Time;

#[derive(Debug, Args)]
pub(crate) struct CaptureArgs {
    /// The seed file to write; a name that ends in / gives a folder of text
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// Brokers of the cluster, with commas between them [default: those in --command-config, or else the cluster that other commands find]
    #[arg(long, value_name = "HOST:PORT", value_parser = super::topics::address)]
    pub(crate) bootstrap: Vec<String>,
    /// Client properties with the brokers, TLS and SASL, as Kafka's own tools or kcat take them
    #[arg(long, value_name = "FILE")]
    pub(crate) command_config: Option<PathBuf>,
    /// Shell command that prints a token for OAUTHBEARER
    #[arg(long, value_name = "COMMAND")]
    pub(crate) token_command: Option<String>,
    /// Schema Registry from which the records' schemas are copied [default: schema.registry.url in --command-config]
    #[arg(long, value_name = "URL")]
    pub(crate) schema_registry: Option<String>,
    /// Ask no Schema Registry, even if --command-config names one
    #[arg(long, conflicts_with = "schema_registry")]
    pub(crate) no_schemas: bool,
    /// A topic, or a regular expression for whole names; repeat it for more [default: all]
    #[arg(long, value_name = "PATTERN")]
    pub(crate) topic: Vec<String>,
    /// Leave out the topics with this name or pattern; repeat it for more
    #[arg(long, value_name = "PATTERN")]
    pub(crate) exclude: Vec<String>,
    /// Begin at this time, except in compacted topics: 2026-11-22T03:00:00Z, 2h, "1 day ago"
    #[arg(long, value_name = "TIME")]
    pub(crate) since: Option<Time>,
    /// Take only the last N offsets of each partition, except in compacted topics
    #[arg(long, value_name = "N")]
    pub(crate) last: Option<u64>,
    /// Read at most so much in a second, such as 500K or 20M
    #[arg(long, value_name = "BYTES", value_parser = rate)]
    pub(crate) rate: Option<NonZeroU64>,
    /// Also take the configuration topic of Kafka Connect, which has the connectors' passwords
    #[arg(long)]
    pub(crate) connect_configs: bool,
    /// Replace the file if it exists
    #[arg(long)]
    pub(crate) force: bool,
}

fn rate(text: &str) -> Result<NonZeroU64, &'static str> {
    let text = text.trim_end_matches("/s").to_ascii_uppercase();
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
    let power = ["", "K", "M", "G"]
        .iter()
        .position(|known| *known == unit.trim().trim_end_matches(['I', 'B']));
    let bytes = number
        .parse::<u64>()
        .ok()
        .zip(power)
        .map(|(number, power)| number.saturating_mul(1 << (10 * power)));
    bytes
        .filter(|bytes| *bytes >= 1024)
        .and_then(NonZeroU64::new)
        .ok_or("write a whole number with K, M or G, such as 20M")
}
