//! Test data: topics of every kind that Kafka stores differently, and the comparison of two states.

use anyhow::{Context, Result, bail};
use serde_json::Value;

use crate::lab::Lab;

/// Topics that are filled once and not written to afterwards.
pub(crate) const TOPICS: [&str; 7] = ["plain", "gzip", "snappy", "lz4", "zstd", "compacted", "transactional"];
/// Topic for the load during a backup.
pub(crate) const LOADED: &str = "loaded";
/// Topic for records written after a backup.
pub(crate) const SINCE: &str = "written-since";

/// Creates and fills the topics that do not exist yet.
pub(crate) fn seed(lab: &Lab) -> Result<()> {
    seed_less(lab, 1)
}

/// The same with a fraction of the records: one in `share`.
pub(crate) fn seed_less(lab: &Lab, share: u64) -> Result<()> {
    let list = lab.client_run(["list"])?;
    let missing = |topic: &str| list["topics"].get(topic).is_none();
    // An earlier case may have left it. Then it would be in the next backup.
    if !missing(SINCE) {
        lab.client_run(["delete", "--topic", SINCE])?;
    }
    let fill = |topic: &str| fill(topic, share, |args| lab.client_run(args));
    let wanted: Vec<&str> = TOPICS
        .into_iter()
        .chain([LOADED])
        .filter(|topic| missing(topic))
        .collect();
    // Much of the time is spent waiting, so two threads share the topics.
    let (left, right) = wanted.split_at(wanted.len() / 2);
    std::thread::scope(|scope| {
        let lane = scope.spawn(|| left.iter().try_for_each(|topic| fill(topic)));
        let result = right.iter().try_for_each(|topic| fill(topic));
        lane.join()
            .map_err(|_| anyhow::anyhow!("a thread that fills the topics panicked"))?
            .and(result)
    })
    .context("cannot fill the topics")
}

/// The producer id of the first batch in the directory of a partition.
pub(super) fn first_producer_id(partition: &std::path::Path) -> Result<i64> {
    let segment = partition.join("00000000000000000000.log");
    let batch = std::fs::read(&segment).with_context(|| format!("cannot read {}", segment.display()))?;
    Ok(i64::from_be_bytes(
        batch.get(43..51).context("the segment has no batch")?.try_into()?,
    ))
}

/// Creates a topic, and writes one in `share` of its records.
pub(super) fn fill(topic: &str, share: u64, mut client: impl FnMut(&[&str]) -> Result<Value>) -> Result<()> {
    let compaction: &[&str] = match topic {
        "compacted" => &["--config", "cleanup.policy=compact", "segment.bytes=1048576"],
        _ => &[],
    };
    client(&[&["create", "--topic", topic], compaction].concat())?;
    // Every fourth transaction is aborted, so their number has to stay.
    let per_transaction = (500 / share).to_string();
    let (bytes, how): (u64, &[&str]) = match topic {
        "plain" => (20_000_000, &["--size", "2000", "--headers"]),
        "compacted" => (8_000_000, &["--keys", "500"]),
        "transactional" => (
            5_000_000,
            &[
                "--transactional",
                "--headers",
                "--transaction-records",
                &per_transaction,
            ],
        ),
        LOADED => return Ok(()),
        codec => (5_000_000, &["--headers", "--keys", "100", "--compression", codec]),
    };
    // Kafka compacts only full segments.
    let share = if topic == "compacted" { share.min(2) } else { share };
    let bytes = (bytes / share).to_string();
    client(&[&["produce", "--topic", topic, "--bytes", &bytes], how].concat())?;
    let (group, percent) = match topic {
        "plain" => ("halfway", "50"),
        "transactional" => ("at-the-end", "100"),
        _ => return Ok(()),
    };
    client(&["commit-group", "--group", group, "--topic", topic, "--percent", percent]).map(drop)
}

/// Writes `bytes` of records to [`SINCE`], the topic for data newer than the backup.
pub(crate) fn write_since(lab: &Lab, bytes: u64) -> Result<()> {
    let list = lab.client_run(["list"])?;
    if list["topics"].get(SINCE).is_none() {
        lab.client_run(["create", "--topic", SINCE])?;
    }
    lab.client_run([
        "produce",
        "--topic",
        SINCE,
        "--size",
        "4000",
        "--bytes",
        &bytes.to_string(),
    ])
    .map(drop)
}

/// Deletes all topics but Kafka's own, so that a restore has to fetch their records.
pub(crate) fn lose_topics(lab: &Lab) -> Result<()> {
    let list = lab.client_run(["list"])?;
    let topics = list["topics"].as_object().context("the client lists no topics")?;
    let lost: Vec<&str> = topics.keys().map(String::as_str).collect();
    lab.client_run([&["delete", "--topic"], &lost[..]].concat())?;
    let is_lost = |dir: &String| dir.rsplit_once('-').is_some_and(|(topic, _)| lost.contains(&topic));
    lab.brokers().try_for_each(|node| {
        super::nodes::wait_until("the partitions are gone", super::WHOLE, || {
            Ok(!lab.list_data(&node.name)?.iter().any(is_lost))
        })
    })
}

/// Returns count and hash of the records in [`TOPICS`], and the offsets of all groups.
pub(crate) fn digest(lab: &Lab) -> Result<Value> {
    digest_by(|args| lab.client_run(args))
}

/// The same by a client that runs already.
pub(crate) fn digest_by(client: impl FnOnce(&[&str]) -> Result<Value>) -> Result<Value> {
    let mut digest = client(&[&["digest", "--topic"][..], &TOPICS].concat())?;
    let topics = digest["topics"].as_object().map_or(0, serde_json::Map::len);
    if topics != TOPICS.len() {
        bail!("only {topics} of {} topics exist", TOPICS.len());
    }
    // Compaction may run at any time. It never changes the last value of a key, so compare only that.
    for isolation in ["read_committed", "read_uncommitted"] {
        if let Some(found) = digest["topics"]["compacted"][isolation].as_object_mut() {
            found.remove("count");
            found.remove("sha256");
        }
    }
    Ok(digest)
}

/// Returns the number of records in a topic; `None` if the topic does not exist.
pub(crate) fn count(lab: &Lab, topic: &str) -> Result<Option<u64>> {
    let list = lab.client_run(["list"])?;
    if list["topics"].get(topic).is_none() {
        return Ok(None);
    }
    let digest = lab.client_run(["digest", "--topic", topic])?;
    Ok(digest["topics"][topic]["read_uncommitted"]["count"].as_u64())
}

/// Fails if two digests differ.
pub(crate) fn same(before: &Value, after: &Value) -> Result<()> {
    for part in ["topics", "groups"] {
        let names = |value: &Value| {
            value[part]
                .as_object()
                .map(|map| map.keys().cloned().collect::<Vec<_>>())
        };
        let (expected, found) = (names(before), names(after));
        if expected != found {
            bail!("the {part} differ: {expected:?} before, {found:?} after");
        }
        for name in expected.unwrap_or_default() {
            let (was, is) = (&before[part][&name], &after[part][&name]);
            if was != is {
                bail!("{part}: {name} differs: before {was}, after {is}");
            }
        }
    }
    Ok(())
}

/// Fails if the records of [`TOPICS`] or the offsets of groups have changed.
pub(crate) fn unchanged(lab: &Lab, before: &Value) -> Result<()> {
    same(before, &digest(lab)?)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::same;

    #[test]
    fn digests_differ_by_a_record_by_an_offset_and_by_a_topic() {
        let one = json!({"topics": {"a": {"count": 1}}, "groups": {"g": {"a-0": 5}}});
        assert!(same(&one, &one).is_ok());
        for other in [
            json!({"topics": {"a": {"count": 2}}, "groups": {"g": {"a-0": 5}}}),
            json!({"topics": {"a": {"count": 1}}, "groups": {"g": {"a-0": 4}}}),
            json!({"topics": {"a": {"count": 1}, "b": {}}, "groups": {"g": {"a-0": 5}}}),
        ] {
            assert!(same(&one, &other).is_err());
        }
    }
}
