//! What `kbo topics` and `kbo cat` show of a backup is what a consumer has read from the cluster.

use std::fs;

use anyhow::{Context, Result, bail};
use serde_json::{Value, json};

use super::{Case, World, data};

pub(super) const CASES: &[Case] = &[
    Case::new(
        "a_backup_shows_the_records_and_groups_that_a_client_reads",
        same_as_a_client,
    )
    .small(),
    Case::new("a_backup_is_compared_with_the_running_cluster", compared).small(),
];

fn same_as_a_client(world: &mut World) -> Result<()> {
    let backup = world.full()?;
    let file = world.kbo.scratch().join("records.jsonl");
    let file_name = file.to_str().context("the path of the scratch folder is not UTF-8")?;
    // Compaction may have run since.
    for topic in data::TOPICS.into_iter().filter(|topic| *topic != "compacted") {
        for isolation in ["read_committed", "read_uncommitted"] {
            let printed = world
                .kbo
                .expect(0, &["cat", &backup.id, topic, "--isolation", isolation])?;
            fs::write(&file, printed.stdout).with_context(|| format!("cannot write {file_name}"))?;
            let found = world.lab.client_run(["digest-lines", "--file", file_name])?;
            let expected = &backup.digest["topics"][topic][isolation];
            if found != *expected {
                bail!("{topic} with {isolation}: a client has read {expected}, kbo cat shows {found}");
            }
        }
    }
    let shown = world.kbo.json(&["topics", &backup.id, "--groups"])?;
    let mut groups = json!({});
    for row in shown["data"]["groups"].as_array().into_iter().flatten() {
        let (group, topic) = (row["group"].as_str(), row["topic"].as_str());
        let place = format!("{}-{}", topic.unwrap_or_default(), row["partition"]);
        groups[group.unwrap_or_default()][place] = row["offset"].clone();
    }
    let expected = backup.digest["groups"]
        .as_object()
        .context("the digest has no groups")?;
    for (group, offsets) in expected.iter().filter(|(_, offsets)| **offsets != json!({})) {
        if groups[group] != *offsets {
            bail!(
                "group {group} has committed {offsets}, kbo topics shows {}",
                groups[group]
            );
        }
    }
    Ok(())
}

fn compared(world: &mut World) -> Result<()> {
    let backup = world.full()?;
    let subjects = |world: &World| -> Result<Vec<Value>> {
        let shown = world.kbo.json(&["diff", &backup.id, "live"])?;
        let differences = shown["data"]["differences"].as_array().cloned().unwrap_or_default();
        let of_topic = differences.into_iter().filter(|one| {
            let name = one["name"].as_str().unwrap_or_default();
            name.starts_with("diff-me")
        });
        Ok(of_topic.map(|one| one["subject"].clone()).collect())
    };
    if let [first, ..] = &subjects(world)?[..] {
        bail!("a topic that was never there differs: {first}");
    }
    world.lab.client_run(["create", "--topic", "diff-me"])?;
    let found = subjects(world)?;
    world.lab.client_run(["delete", "--topic", "diff-me"])?;
    match &found[..] {
        [one] if one == "topic" => Ok(()),
        other => bail!("a new topic is shown as {other:?}"),
    }
}
