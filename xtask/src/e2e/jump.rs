//! Nodes behind a jump host. The lab's first VM leads to the others, by names that this machine cannot resolve.

use std::fs;
use std::net::ToSocketAddrs;
use std::path::PathBuf;

use anyhow::{Context, Result, bail};

use super::world::text;
use super::{Case, World, data};

pub(super) const CASES: &[Case] = &[Case::new(
    "nodes_that_only_a_jump_host_can_name_are_backed_up_and_restored",
    behind_a_jump_host,
)
.long()];

fn behind_a_jump_host(world: &mut World) -> Result<()> {
    let digest = world.seeded()?;
    let kbo = world.kbo.configured(by_name(world)?);
    kbo.expect(0, &["check"])?;
    let report = kbo.json(&["backup", "--cold"])?;
    world.note_window("backup", &report);
    let id = text(&report, "id")?;
    data::write_since(&world.lab, 5_000_000)?;
    let report = kbo.json(&["restore", &id, "--yes"])?;
    world.note_window("restore", &report);
    world.lab.wait_ready(super::WHOLE)?;
    data::unchanged(&world.lab, &digest)
}

/// Changes the lab's kbo.toml: names instead of addresses, and the first node as jump host for all others.
fn by_name(world: &World) -> Result<PathBuf> {
    let mut config = fs::read_to_string(world.lab.config_path()).context("cannot read kbo.toml")?;
    let known = world.lab.dir().join("known_hosts");
    let mut hosts = fs::read_to_string(&known).context("cannot read known_hosts")?;
    let (first, others) = world.lab.nodes().split_first().context("the lab has no nodes")?;
    for node in others {
        if (node.name.as_str(), 22).to_socket_addrs().is_ok() {
            bail!(
                "this machine can resolve {}, so the case would prove nothing",
                node.name
            );
        }
        let ip = node.ip.to_string();
        config = config.replace(&format!("host = \"{ip}\""), &format!("host = {:?}", node.name));
        hosts = hosts
            .lines()
            .map(|line| match line.strip_prefix(&format!("{ip} ")) {
                Some(key) => format!("{} {key}\n", node.name),
                None => format!("{line}\n"),
            })
            .collect();
    }
    let scratch = world.kbo.scratch();
    let named = scratch.join("named_hosts");
    fs::write(&named, hosts).context("cannot write known_hosts")?;
    config = config
        .replace(&format!("known_hosts = {known:?}"), &format!("known_hosts = {named:?}"))
        .replace("[ssh]\n", &format!("[ssh]\njump = \"root@{}\"\n", first.ip));
    let path = scratch.join("jump.toml");
    fs::write(&path, config).context("cannot write kbo.toml")?;
    Ok(path)
}
