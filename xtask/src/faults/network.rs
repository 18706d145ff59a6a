//! Network faults: disconnected, slow, lossy and one-way connections. Tests what this kernel supports by trying it.

use std::net::SocketAddr;

use anyhow::{Context, Result, ensure};

use super::proxy::Proxy;
use super::stage::Stage;
use crate::e2e::system;
use crate::lab::{Lab, Node};

/// Separate chain for all rules of the matrix, so that they can be removed together.
const CHAIN: &str = "kbo-faults";
/// Matches every eighth packet: those whose IP identification ends in three zero bits. A retransmitted packet has
/// another one.
const EIGHTH: &str = "2 & 0x7 = 0";

/// The port by which the proxy reaches the node's sshd, while port 22 leads to the proxy.
const BACK_DOOR: u16 = 2222;

fn node(stage: &Stage) -> Result<&Node> {
    named(&stage.world.lab, &stage.node)
}

fn named<'l>(lab: &'l Lab, name: &str) -> Result<&'l Node> {
    lab.nodes()
        .iter()
        .find(|node| node.name == name)
        .context("no such node")
}

/// Returns the name of the network interface on this machine that leads to the node.
fn cable_of(stage: &Stage) -> Result<String> {
    Ok(format!("kbo-v{}", node(stage)?.id))
}

/// Connects or disconnects the node: `state` is `up` or `down`.
pub(super) fn cable(stage: &Stage, state: &str) -> Result<()> {
    system(&["ip", "link", "set", &cable_of(stage)?, state])
}

/// Kills the sshd process of every session on the node. This closes kbo's connection, but does not end the agent.
pub(super) fn reset(stage: &Stage) -> Result<()> {
    stage.inside(
        "for f in /proc/[0-9]*/cmdline; do line=$(tr '\\0' ' ' < $f 2>/dev/null) || continue; \
         case \"$line\" in sshd*@notty*) f=${f#/proc/}; kill -9 ${f%/cmdline} || true;; esac; done",
    )
}

fn chained(rules: &[&[&str]]) -> Result<()> {
    system(&["iptables", "-N", CHAIN])?;
    for rule in rules {
        system(&[&["iptables", "-A", CHAIN], *rule].concat())?;
    }
    system(&["iptables", "-I", "INPUT", "-j", CHAIN])?;
    system(&["iptables", "-I", "OUTPUT", "-j", CHAIN])
}

/// Drops all SSH packets between this machine and all nodes.
pub(super) fn silence(_: &Stage) -> Result<()> {
    chained(&[
        &["-p", "tcp", "-s", "10.77.0.0/24", "--dport", "22", "-j", "DROP"],
        &["-p", "tcp", "-s", "10.77.0.0/24", "--sport", "22", "-j", "DROP"],
    ])
}

/// Drops the node's answers.
pub(super) fn deafen(stage: &Stage) -> Result<()> {
    chained(&[&["-p", "tcp", "-s", &node(stage)?.ip, "--sport", "22", "-j", "DROP"]])
}

/// Drops every eighth packet from the node. The answer to a SYN always has the identification 0, so it is spared.
pub(super) fn lose(stage: &Stage) -> Result<()> {
    let ip = &node(stage)?.ip;
    chained(&[&[
        "-p",
        "tcp",
        "-s",
        ip,
        "--sport",
        "22",
        "--tcp-flags",
        "SYN",
        "NONE",
        "-m",
        "u32",
        "--u32",
        EIGHTH,
        "-j",
        "DROP",
    ]])
}

/// Removes all rules of the matrix.
pub(super) fn speak(_: &Stage) -> Result<()> {
    for chain in ["INPUT", "OUTPUT"] {
        while system(&["iptables", "-D", chain, "-j", CHAIN]).is_ok() {}
    }
    if system(&["iptables", "-F", CHAIN]).is_ok() {
        system(&["iptables", "-X", CHAIN])?;
    }
    Ok(())
}

/// Tries to add a rule in an unused chain. Returns the error if the machine rejects it.
fn refuses(rule: &[&str]) -> Option<String> {
    let tried = system(&["iptables", "-N", CHAIN])
        .and_then(|()| system(&[&["iptables", "-A", CHAIN], rule].concat()))
        .err();
    let _ = system(&["iptables", "-F", CHAIN]);
    let _ = system(&["iptables", "-X", CHAIN]);
    tried.map(|error| error.to_string())
}

pub(super) fn no_firewall(_: &Stage) -> Option<String> {
    refuses(&["-p", "tcp", "--sport", "22", "-j", "DROP"]).map(|_| "iptables cannot drop packets here".to_owned())
}

pub(super) fn no_loss(_: &Stage) -> Option<String> {
    refuses(&["-p", "tcp", "--sport", "22", "-m", "u32", "--u32", EIGHTH, "-j", "DROP"])
        .map(|_| "iptables has no u32 match here".to_owned())
}

fn queued(stage: &Stage, how: &[&str]) -> Result<()> {
    let cable = cable_of(stage)?;
    system(&[&["tc", "qdisc", "add", "dev", &cable, "root"], how].concat())?;
    // The same for the opposite direction.
    stage.inside(&format!("tc qdisc add dev eth0 root {}", how.join(" ")))
}

/// Limits both directions to 2 Mbit/s.
pub(super) fn slow(stage: &Stage) -> Result<()> {
    queued(stage, &["tbf", "rate", "2mbit", "burst", "16kb", "latency", "400ms"])
}

/// Removes the limits.
pub(super) fn unqueued(stage: &Stage) -> Result<()> {
    let _ = system(&["tc", "qdisc", "del", "dev", &cable_of(stage)?, "root"]);
    stage.inside("tc qdisc del dev eth0 root 2>/dev/null || true")
}

pub(super) fn no_tbf(stage: &Stage) -> Option<String> {
    let tried = slow(stage);
    let _ = unqueued(stage);
    tried.err().map(|_| "this kernel has no tc tbf".to_owned())
}

/// Starts the proxy for a node. Nothing uses it before [`divert`].
pub(super) fn proxy(lab: &Lab, name: &str) -> Result<Proxy> {
    Proxy::to(SocketAddr::new(named(lab, name)?.ip.parse()?, BACK_DOOR)).context("cannot start the proxy")
}

/// Inserts (`-I`) or deletes (`-D`) the rules that lead through the proxy.
fn detour(stage: &Stage, verb: &str) -> Result<()> {
    let ip = &node(stage)?.ip;
    for (port, to) in [
        (22, format!("127.0.0.1:{}", stage.proxy.port)),
        (BACK_DOOR, format!("{ip}:22")),
    ] {
        let rule = format!("iptables -t nat {verb} OUTPUT -p tcp -d {ip} --dport {port} -j DNAT --to-destination {to}");
        system(&rule.split(' ').collect::<Vec<_>>())?;
    }
    Ok(())
}

/// Leads new SSH connections to the node through the proxy.
pub(super) fn divert(stage: &Stage) -> Result<()> {
    detour(stage, "-I")
}

/// Ends the delay and the detour. Fails if nothing was delayed: the cell would prove nothing.
pub(super) fn undivert(stage: &Stage) -> Result<()> {
    detour(stage, "-D")?;
    ensure!(stage.proxy.delay(0) > 0, "no connection went through the proxy");
    Ok(())
}

pub(super) fn no_nat(stage: &Stage) -> Option<String> {
    let tried = divert(stage).and_then(|()| detour(stage, "-D"));
    tried.err().map(|_| "iptables has no DNAT here".to_owned())
}
