//! Works out a copy from a backup and two configurations. No node is contacted.

use std::collections::BTreeMap;

use kbo_core::config::Config;
use kbo_core::container::Body;
use kbo_core::ids::{ClusterId, NodeName};
use kbo_core::inventory::Dataset;
use kbo_core::manifest::Manifest;
use kbo_core::ports::changes::{Changes, MAX_BYTES};
use kbo_core::preflight::Finding;
use kbo_core::text::human;
use serde_json::Value;

use super::addresses::Addresses;
use super::container::Definer;
use super::listening::{Listening, Texts};
use super::mounts::{Mount, mounts, set_mounts};
use super::original::{Contents, LONGEST_TEXT, SHORTEN, originals};
use super::pairs::{Pair, pairs};
use super::pins::{Pin, Pins, pins};
use super::plan::CopiedNode;
use super::text::{is_local, shown};
use super::{Onto, apart};
use crate::error::Error;

/// Everything that is decided about a copy.
pub(super) struct Design {
    /// The backup's manifest, with the names and the cluster id of the copy.
    pub(super) manifest: Manifest,
    /// The cluster id of the backup.
    pub(super) original_id: Option<ClusterId>,
    pub(super) nodes: Vec<CopiedNode>,
    pub(super) bodies: BTreeMap<NodeName, Body>,
    pub(super) changes: BTreeMap<(NodeName, Dataset), Changes>,
    /// Names of the original that lead to the copy in its containers, and where to.
    pub(super) pinned: BTreeMap<String, String>,
    /// Whether brokers of the original still lead partitions in the backup.
    pub(super) has_leaders: bool,
    /// [`Listening::retention`] of each broker.
    pub(super) retentions: Vec<BTreeMap<String, String>>,
    pub(super) findings: Vec<Finding>,
}

/// One node of the copy.
pub(super) struct Made<'a> {
    pub(super) pair: &'a Pair,
    pub(super) body: Value,
    pub(super) mounts: Vec<Mount>,
    /// All text files of its configuration, changed or not.
    pub(super) texts: Texts,
    pub(super) listening: Listening,
}

impl Design {
    /// `config` is the original's. Blocks while names are resolved.
    pub(super) fn of(config: &Config, backup: &Manifest, contents: &Contents, onto: &Onto) -> Result<Self, Error> {
        let new_id = onto.cluster_id(backup)?;
        let mut findings = companions(backup, &onto.config);
        findings.extend(single_files(backup));
        // Give every node a partner, and every address another one.
        let pairs = pairs(originals(config, backup, contents)?, onto)?;
        let addresses = Addresses::new(&pairs, &onto.map)?;
        let pins = pins(&addresses, &contents.log, &mut findings);
        // Make the containers and the configuration with these.
        let mut made = vec![];
        for (at, pair) in pairs.iter().enumerate() {
            let rewrite = |text: &str| with_id(addresses.rewritten(at, text), backup, new_id.as_ref());
            let definer = Definer {
                at,
                pair,
                addresses: &addresses,
                pins: &pins,
                map: &onto.map,
                name: &onto.config.cluster_name,
                new_id: new_id.as_ref(),
            };
            let mut body = definer.body(rewrite, &mut findings)?;
            let mounts = mounts(pair, &onto.map.volumes, &mut findings);
            set_mounts(&mut body, &mounts);
            let texts = pair.original.texts.iter();
            let texts: Texts = texts.map(|(path, text)| (path.clone(), rewrite(text))).collect();
            let listening = Listening::of(&body, &texts);
            made.push(Made {
                pair,
                body,
                mounts,
                texts,
                listening,
            });
        }
        // Judge the result, however it came about.
        findings.extend(apart::judge(config, &onto.config, &made, &addresses, &pins));
        let changes = made
            .iter()
            .flat_map(|made| made.changes(new_id.as_ref(), &mut findings))
            .collect();
        let nodes = made.iter().enumerate().map(|(at, made)| made.shown(at, &addresses));
        let body = |made: &Made<'_>| (made.pair.node.name.clone(), Body(made.body.clone()));
        let brokers = made.iter().filter(|made| made.pair.node.role.is_broker());
        Ok(Self {
            manifest: renamed(backup, &pairs, new_id),
            original_id: backup.cluster_id.clone(),
            nodes: nodes.collect(),
            bodies: made.iter().map(body).collect(),
            changes,
            pinned: pinned(&pins, &pairs),
            has_leaders: !contents.log.leaders.is_empty(),
            retentions: brokers.map(|made| made.listening.retention.clone()).collect(),
            findings,
        })
    }
}

impl Made<'_> {
    fn changed_texts(&self) -> impl Iterator<Item = (&String, &String)> {
        let texts = self.texts.iter();
        texts.filter(|(path, text)| self.pair.original.texts.get(*path) != Some(text))
    }

    fn changes(&self, new_id: Option<&ClusterId>, findings: &mut Vec<Finding>) -> [((NodeName, Dataset), Changes); 2] {
        let name = &self.pair.node.name;
        let bytes = |text: &String| -> Vec<u8> { text.chars().map(|c| u8::try_from(c).unwrap_or(b'?')).collect() };
        let config = Changes {
            files: self
                .changed_texts()
                .map(|(path, text)| (path.clone(), bytes(text)))
                .collect(),
            ..Changes::default()
        };
        if let Some((path, _)) = config.files.iter().find(|(_, content)| content.len() > LONGEST_TEXT) {
            let text = format!(
                "its file {path} names the original, and kbo rewrites no file of more than {}",
                human(LONGEST_TEXT as u64)
            );
            findings.push(Finding::refusal(text).on(name).hint(SHORTEN));
        } else if config.files.values().map(Vec::len).sum::<usize>() > MAX_BYTES {
            let text = format!(
                "its files that name the original have more than {}",
                human(MAX_BYTES as u64)
            );
            let hint = "keep logs out of the original's configuration directories, and take a new backup";
            findings.push(Finding::refusal(text).on(name).hint(hint));
        }
        let data = Changes {
            cluster_id: new_id.cloned(),
            ..Changes::default()
        };
        [
            ((name.clone(), Dataset::Config), config),
            ((name.clone(), Dataset::Data), data),
        ]
    }

    fn shown(&self, at: usize, addresses: &Addresses<'_>) -> CopiedNode {
        let Pair {
            original,
            node,
            machine,
            network,
            ip,
            ..
        } = self.pair;
        let moved = original.endpoints.iter().filter_map(|(host, port)| {
            let (new_host, new_port) = addresses.mapped(at, host, Some(*port));
            let (old, new) = (shown(host, Some(*port)), shown(&new_host, new_port));
            (old != new || !is_local(host)).then_some((old, new))
        });
        CopiedNode {
            node: node.name.clone(),
            of: original.node.name.clone(),
            node_id: original.node_id,
            machine: machine.to_string(),
            container: node.container.clone(),
            image: self.body["Image"].as_str().unwrap_or_default().to_owned(),
            network: network.clone(),
            ip: ip.clone(),
            addresses: moved.collect(),
            published: apart::published(&self.body).iter().map(|(_, port)| *port).collect(),
            mounts: self.mounts.iter().map(Mount::bind).collect(),
            rewritten: self.changed_texts().map(|(path, _)| path.clone()).collect(),
        }
    }
}

/// Images format empty log dirs with the id in `CLUSTER_ID`, or in their command.
fn with_id(text: String, backup: &Manifest, new: Option<&ClusterId>) -> String {
    /// An id of any text, such as `kafka`, may mean something else in other places.
    const UNMISTAKABLE: usize = 22;
    let (Some(old), Some(new)) = (backup.cluster_id.as_ref(), new) else {
        return text;
    };
    match old.as_str().len() >= UNMISTAKABLE {
        true => text.replace(old.as_str(), new.as_str()),
        false => text.replace(&format!("CLUSTER_ID={old}"), &format!("CLUSTER_ID={new}")),
    }
}

/// A copy is of Kafka alone: kbo cannot keep a companion from reaching the original, and those in the copy's kbo.toml may be the original's.
fn companions(backup: &Manifest, copy: &Config) -> Vec<Finding> {
    let held = backup.companions.iter().map(|one| {
        Finding::warning("its data in the backup are not copied: a clone is of Kafka alone")
            .on(&one.name)
            .hint("docs/restore-by-hand.md shows how to unpack them")
    });
    let named = copy.cluster.companions().iter().map(|one| {
        Finding::warning("this companion of the clone is neither stopped nor changed")
            .on(&one.name)
            .hint("restart it afterwards, so that it forgets what it has read")
    });
    held.chain(named).collect()
}

/// A service has no mounts from which its clone could get these files.
fn single_files(backup: &Manifest) -> impl Iterator<Item = Finding> {
    backup.nodes.iter().filter_map(|node| {
        kbo_core::container::ServiceRecord::unit_in(node.container.as_ref()?)?;
        let archive = &backup.mounted_files(&node.name)?.name;
        let text = format!("the clone does not get the files in {archive}, which Kafka may need to start");
        let hint = "unpack them as docs/configuration.md shows, and add them to `mounts` of the container";
        Some(Finding::warning(text).hint(hint))
    })
}

fn renamed(backup: &Manifest, pairs: &[Pair], new_id: Option<ClusterId>) -> Manifest {
    let mut manifest = backup.without_companions();
    manifest.cluster_id = new_id.or(manifest.cluster_id);
    let of_nodes = manifest.nodes.iter_mut().map(|node| &mut node.name);
    for name in of_nodes.chain(manifest.archives.iter_mut().map(|archive| &mut archive.node)) {
        if let Some(pair) = pairs.iter().find(|pair| pair.original.node.name == *name) {
            name.clone_from(&pair.node.name);
        }
    }
    manifest
}

fn pinned(pins: &Pins, pairs: &[Pair]) -> BTreeMap<String, String> {
    let target = |pin: &Pin| match pin {
        Pin::Address(ip) => ip.clone(),
        Pin::Alias(at) => format!("container {}", pairs[*at].node.container),
    };
    pins.iter().map(|(host, pin)| (host.clone(), target(pin))).collect()
}
