//! Creates many small files on every broker by rolling segments after milliseconds.

use anyhow::{Context, Result};

use crate::lab::Lab;

/// Topic for these files, and what the names of further ones begin with.
pub(super) const TOPIC: &str = "bench-files";

pub(super) const PARTITIONS: u64 = 200;

/// Partitions that are created at once. A controller refuses more than 10,000.
const AT_ONCE: u64 = 4000;

/// Creates about `files` files on every broker. Returns the actual number on one of them.
pub(super) fn fill(lab: &Lab, files: u64) -> Result<usize> {
    crate::say(&format!(
        "bench: rolling segments until every broker has about {files} files"
    ));
    let partitions = PARTITIONS.to_string();
    lab.client_run([
        "create",
        "--topic",
        TOPIC,
        "--partitions",
        &partitions,
        "--config",
        "segment.ms=20",
    ])?;
    // Each segment has four files: a log, two indexes, and a snapshot of the producer state.
    // A broker has its share of the three replicas of each partition.
    let replicas = 3 * PARTITIONS / u64::try_from(lab.brokers().count())?;
    let rounds = files.div_ceil(4 * replicas) + 1;
    let rounds_told = rounds.to_string();
    produce(
        lab,
        TOPIC,
        rounds * PARTITIONS,
        &partitions,
        &["--rounds", &rounds_told, "--pause-ms", "60"],
    )?;
    let broker = lab.brokers().next().context("the lab has no broker")?;
    lab.count_files(&broker.name)
}

/// Creates topics with this number of partitions in all, with one or two records in each.
pub(super) fn spread(lab: &Lab, partitions: u64) -> Result<()> {
    crate::say(&format!("bench: creating {partitions} partitions"));
    for number in 0..partitions.div_ceil(AT_ONCE) {
        let (topic, share) = (format!("{TOPIC}-{number}"), AT_ONCE.min(partitions - number * AT_ONCE));
        let count = share.to_string();
        lab.client_run(["create", "--topic", &topic, "--partitions", &count])?;
        produce(lab, &topic, 2 * share, &count, &[])?;
    }
    Ok(())
}

/// Writes small records. There is one key per partition, so that they spread evenly.
fn produce(lab: &Lab, topic: &str, records: u64, keys: &str, how: &[&str]) -> Result<()> {
    let records = records.to_string();
    let args = [
        "produce",
        "--topic",
        topic,
        "--records",
        &records,
        "--size",
        "100",
        "--keys",
        keys,
    ];
    lab.client_run([&args, how].concat()).map(drop)
}
