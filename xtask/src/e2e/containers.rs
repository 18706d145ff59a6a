//! Creates, replaces and removes containers, restarts nodes one by one, and formats log dirs.

use std::collections::BTreeSet;
use std::fs;
use std::net::TcpStream;
use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use serde_json::Value;

use super::kbo::Kbo;
use super::{Case, World, data, nodes};

pub(super) const CASES: &[Case] = &[
    REMOVED,
    OTHERWISE,
    FAILED,
    LOST,
    Case::new(
        "a_broker_that_lost_its_disk_is_formatted_and_filled_by_its_replicas",
        refilled,
    )
    .long(),
    Case::new(
        "a_rolling_restart_loses_no_record_and_never_serves_with_two_nodes_down",
        rolling,
    )
    .replicated(),
    Case::new(
        "a_stopped_cluster_is_formatted_only_by_its_name_and_comes_up_empty",
        formatted,
    )
    .long(),
];

/// Cases that may behave differently over SSH. Formatting is part of `layout` there.
pub(super) const SSH_CASES: &[Case] = &[REMOVED.long(), LOST.long()];

const REMOVED: Case = Case::new(
    "removed_containers_are_made_again_in_order_with_their_data",
    removed_and_run,
)
.small();
const OTHERWISE: Case = Case::new("another_definition_is_shown_and_left_alone_until_recreate", otherwise).small();
const FAILED: Case = Case::new("a_replacement_that_does_not_come_up_is_taken_back", taken_back).long();
const LOST: Case = Case::new("lost_nodes_are_made_again_from_what_a_backup_captured", lost).long();

/// Returns the differences between containers and configuration that a dry run reports, as `NODE: MESSAGE`.
fn differences(kbo: &Kbo, args: &[&str]) -> Result<Vec<String>> {
    let report = kbo.json(&[&["run", "--dry-run"], args].concat())?;
    let findings = report["data"]["findings"]
        .as_array()
        .context("the dry run reports no findings")?;
    let texts = findings.iter().filter_map(|finding| {
        Some(format!(
            "{}: {}",
            finding["node"].as_str()?,
            finding["message"].as_str()?
        ))
    });
    Ok(texts.filter(|text| text.contains("container")).collect())
}

fn removed_and_run(world: &mut World) -> Result<()> {
    let digest = world.seeded()?;
    let before = nodes::containers(&world.lab)?;
    let found = differences(&world.kbo, &[])?;
    if !found.is_empty() {
        bail!("a dry run finds differences in containers that match kbo.toml: {found:?}");
    }
    world.kbo.expect(0, &["remove", "--dry-run"])?;
    nodes::untouched(&world.lab, &before)?;

    world.kbo.expect(0, &["remove"])?;
    for node in world.lab.nodes() {
        if nodes::docker(&world.lab, &node.name, &["inspect", &node.name]).is_ok() {
            bail!("{} is still there", node.name);
        }
    }
    world.kbo.expect(3, &["start"])?.says("kbo run")?;
    world
        .kbo
        .expect(0, &["run", "--dry-run"])?
        .says("create the container of")?;
    let report = world.kbo.json(&["run"])?;
    world.note(format!("run: {:.0} s", phases(&report)));
    let mut last = String::new();
    for (node, container) in world.lab.nodes().iter().map(|node| &node.name).zip(started(world)?) {
        if container <= last {
            bail!("{node} was started at {container}, before its predecessor in the start order ({last})");
        }
        last = container;
    }
    data::unchanged(&world.lab, &digest)
}

fn phases(report: &Value) -> f64 {
    let phases = report["data"]["phases"].as_array().into_iter().flatten();
    phases.filter_map(|phase| phase["seconds"].as_f64()).sum()
}

/// Returns the start time of each container, in start order.
fn started(world: &World) -> Result<Vec<String>> {
    let containers = nodes::containers(&world.lab)?;
    Ok(world
        .lab
        .nodes()
        .iter()
        .map(|node| containers[&node.name].started.clone())
        .collect())
}

/// Returns kbo with a changed copy of the configuration.
fn changed(world: &World, name: &str, change: impl FnOnce(String) -> String) -> Result<Kbo> {
    let text = fs::read_to_string(world.lab.config_path()).context("cannot read kbo.toml")?;
    let path: PathBuf = world.kbo.scratch().join(name);
    fs::write(&path, change(text)).context("cannot write kbo.toml")?;
    Ok(world.kbo.configured(path))
}

/// Adds keys to the container table of one node.
fn for_node(text: String, node: &str, keys: &str) -> String {
    let head = format!("name = \"{node}\"\n");
    let (before, after) = text.split_once(&head).unwrap_or((&text, ""));
    let end = after.find("\n[[node]]").unwrap_or(after.len());
    let (own, others) = after.split_at(end);
    let table = if own.contains("[node.container]") {
        ""
    } else {
        "\n[node.container]\n"
    };
    format!(
        "{before}{head}{}{table}{keys}\n{others}",
        own.trim_end_matches('\n').to_owned() + "\n"
    )
}

fn otherwise(world: &mut World) -> Result<()> {
    // Without them, the engine drops a limit on memory.
    crate::lab::require_cgroup_controllers()?;
    let digest = world.seeded()?;
    let node = world.broker(3);
    let before = nodes::containers(&world.lab)?;
    let other = changed(world, "memory.toml", |text| {
        for_node(
            text,
            &node,
            "memory = \"1g\"\nenvironment = { SOME_PASSWORD = \"hunter2\" }",
        )
    })?;
    let found = differences(&other, &[])?;
    let [one] = &found[..] else {
        bail!("expected one difference, found {found:?}")
    };
    if !one.contains("memory")
        || !one.contains("1073741824")
        || !one.contains("SOME_PASSWORD")
        || one.contains("hunter2")
    {
        bail!("the difference is reported as {one:?}");
    }
    other.expect(0, &["run"])?.says("--recreate")?;
    nodes::untouched(&world.lab, &before)?;

    other.expect(0, &["run", "--recreate"])?;
    let memory = nodes::docker(
        &world.lab,
        &node,
        &["inspect", "--format", "{{.HostConfig.Memory}}", &node],
    )?;
    if memory.trim() != "1073741824" {
        bail!("the memory limit of {node} is {memory}");
    }
    let after = nodes::containers(&world.lab)?;
    let touched: Vec<&String> = after.keys().filter(|name| after[*name] != before[*name]).collect();
    if touched != [&node] {
        bail!("containers other than {node} were replaced: {touched:?}");
    }
    none_aside(world)?;
    world.kbo.expect(0, &["run", "--recreate"])?;
    none_aside(world)?;
    data::unchanged(&world.lab, &digest)
}

/// Checks that no replaced container is left.
fn none_aside(world: &World) -> Result<()> {
    for node in world.lab.nodes() {
        let names = nodes::docker(
            &world.lab,
            &node.name,
            &["ps", "--all", "--filter", "name=kbo-2", "--format", "{{.Names}}"],
        )?;
        if !names.trim().is_empty() {
            bail!("replaced containers are left: {names}");
        }
    }
    Ok(())
}

fn taken_back(world: &mut World) -> Result<()> {
    let digest = world.seeded()?;
    let node = world.broker(2);
    let before = nodes::docker(&world.lab, &node, &["inspect", "--format", "{{.Id}}", &node])?;
    // The log dir is at one of these paths, depending on the lab.
    for (script, words) in [
        ("echo broken; exit 7", node.as_str()),
        (
            "rm -rf /var/lib/kafka/data/* /data/cluster/data/*",
            "would wipe its data",
        ),
        (
            "truncate -s 0 /var/lib/kafka/data/*/*.log /data/cluster/data/*/*.log",
            "--no-start",
        ),
    ] {
        let definition = format!("command = [\"-c\", {script:?}]\nrestart = \"no\"");
        let broken = changed(world, "broken.toml", |text| for_node(text, &node, &definition))?;
        broken.expect(1, &["run", "--recreate"])?.says(words)?;
        let after = nodes::docker(&world.lab, &node, &["inspect", "--format", "{{.Id}}", &node])?;
        if before != after {
            bail!("the container of {node} is not the original one");
        }
        none_aside(world)?;
        world.lab.wait_ready(super::WHOLE)?;
    }
    data::unchanged(&world.lab, &digest)
}

fn lost(world: &mut World) -> Result<()> {
    let backup = world.full()?;
    let (broker, controller) = (world.broker(1), world.controller(2));
    for node in [&broker, &controller] {
        world.lab.stop(node)?;
        world.lab.wipe_data(node)?;
        nodes::docker(&world.lab, node, &["rm", node])?;
    }
    // This kbo.toml defines no containers, so the backup is the only source.
    let plain = changed(world, "plain.toml", |text| without_containers(&text))?;
    plain.expect(3, &["run"])?.says("--from")?;
    plain.expect(0, &["run", "--from", &backup.id, "--no-start"])?;
    let found = differences(&world.kbo, &[])?;
    if !found.is_empty() {
        bail!("a dry run finds differences in containers created from the backup: {found:?}");
    }
    let report = plain.json(&["restore", &backup.id, "--yes"])?;
    world.note_window("restore", &report);
    world.kbo.expect(0, &["start"])?;
    world.lab.wait_ready(super::WHOLE)?;
    data::unchanged(&world.lab, &backup.digest)
}

/// Follows docs/runbooks/lost-machine.md.
fn refilled(world: &mut World) -> Result<()> {
    let digest = world.seeded()?;
    let broker = world.broker(1);
    world.lab.stop(&broker)?;
    world.lab.wipe_data(&broker)?;
    world.kbo.expect(3, &["backup", "--cold"])?.says("would hold nothing")?;
    let id = world.lab.cluster_id();
    world.kbo.expect(0, &["stop", &broker])?;
    world.kbo.expect(0, &["format", &broker, "--cluster-id", id])?;
    world.kbo.expect(0, &["start", &broker])?;
    world.lab.wait_ready(super::WHOLE)?;
    data::unchanged(&world.lab, &digest)
}

/// Returns kbo.toml without its container tables.
fn without_containers(text: &str) -> String {
    let mut skipping = false;
    let kept = text.lines().filter(|line| {
        if line.starts_with('[') {
            skipping = line.contains("container]");
        }
        !skipping
    });
    kept.map(|line| format!("{line}\n")).collect()
}

fn rolling(world: &mut World) -> Result<()> {
    let digest = world.seeded()?;
    let before = started(world)?;
    world.kbo.expect(0, &["restart", "--rolling", "--dry-run"])?;
    let probe = world.lab.probe(data::LOADED)?;
    let report = world.kbo.json(&["restart", "--rolling"])?;
    let probed = probe.finish()?;
    world.note(format!(
        "restarted in {:.0} s, client gap {:.1} s",
        phases(&report),
        probed["longest_gap_ms"].as_f64().unwrap_or(0.0) / 1000.0
    ));
    if probed["failed"].as_u64() != Some(0) {
        bail!("the client failed to write some records: {probed}");
    }
    let after = started(world)?;
    if before.iter().zip(&after).any(|(before, after)| before == after)
        || after.windows(2).any(|pair| pair[0] >= pair[1])
    {
        bail!("some nodes were not restarted, or not in order: {before:?}, then {after:?}");
    }
    // The second time it is a follower, whose last offset the leader goes on reporting while it is down.
    for node in [&world.lab.nodes()[0]; 2] {
        world.kbo.expect(0, &["restart", &node.name])?;
        TcpStream::connect((node.ip.as_str(), 9093))
            .with_context(|| format!("the restart of {} has ended before it listens", node.name))?;
    }
    // With only two of three controllers running, none can be restarted without losing the quorum.
    let controller = world.controller(1);
    world.lab.stop(&controller)?;
    world.kbo.expect(3, &["restart", "--rolling"])?;
    world.lab.start(&controller)?;
    world.lab.wait_ready(super::WHOLE)?;
    data::unchanged(&world.lab, &digest)
}

fn formatted(world: &mut World) -> Result<()> {
    let backup = world.full()?;
    let name = world.lab.cluster_name();
    world
        .kbo
        .expect(3, &["format", "--yes-delete-data", name])?
        .says("is up")?;
    world.kbo.expect(0, &["stop"])?;
    world.kbo.expect(3, &["format"])?.says("holds data")?;
    world.kbo.expect(2, &["format", "--yes-delete-data", "another"])?;
    world
        .kbo
        .expect(3, &["format", "--standalone", "--yes-delete-data", name])?
        .says("static")?;
    world.kbo.expect(0, &["format", "--yes-delete-data", name])?;
    for node in world.lab.nodes() {
        let found: BTreeSet<String> = world.lab.list_data(&node.name)?.into_iter().collect();
        if !found.contains("meta.properties")
            || found
                .iter()
                .any(|entry| entry.contains("-0") && !entry.starts_with("__cluster"))
        {
            bail!("after the format, {} contains {found:?}", node.name);
        }
    }
    world.kbo.expect(0, &["start"])?;
    world.lab.wait_ready(super::WHOLE)?;
    let list = world.lab.client_run(["list"])?;
    if list["topics"].as_object().is_some_and(|topics| !topics.is_empty()) {
        bail!("a new cluster has topics: {list}");
    }
    world.kbo.expect(0, &["restore", &backup.id, "--yes"])?;
    world.lab.wait_ready(super::WHOLE)?;
    data::unchanged(&world.lab, &backup.digest)
}
