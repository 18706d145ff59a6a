//! Decides whether a backup can be rehearsed, and with which nodes, images and heap.

use kbo_core::container::ServiceRecord;
use kbo_core::ids::NodeName;
use kbo_core::inventory::Dataset;
use kbo_core::manifest::{Manifest, NodeRecord};
use kbo_core::rehearsal::Rehearsal;
use kbo_core::text::{counted, human};
use kbo_core::topics::Holdings;
use kbo_sandbox::drill::Room;

use crate::runs::containers::name_an_image;
use crate::{Error, Outcome};

/// The least and the most heap of a node, in MiB.
const HEAP: [u64; 2] = [192, 4096];
/// MiB that a JVM needs beside its heap.
const BESIDE_HEAP: u64 = 192;
/// Bytes that a node writes while it runs: its log, and the indexes that it rebuilds.
const WRITTEN: u64 = 128 << 20;

/// The manifest without companions and the nodes that were broken before the backup, and a warning for each of them.
pub(super) fn startable(manifest: &Manifest) -> Result<(Manifest, Vec<String>), Error> {
    if !manifest.kind.datasets().contains(&Dataset::Data) {
        return Err(Error::usage(format!("backup {} has no data to rehearse", manifest.id)));
    }
    let companions = manifest.companions.iter().map(|companion| &companion.name);
    let unrehearsed = companions
        .map(|name| format!("the data of the companion {name} are not rehearsed; `kbo verify` checks their bytes"));
    let mut manifest = manifest.without_companions();
    let broken = manifest
        .nodes
        .extract_if(.., |node| node.degraded && !node.role.is_controller());
    let broken: Vec<NodeName> = broken.map(|node| node.name).collect();
    manifest.archives.retain(|archive| !broken.contains(&archive.node));
    let warning = |name| format!("{name} was degraded before the backup; it is not started");
    Ok((manifest, broken.iter().map(warning).chain(unrehearsed).collect()))
}

pub(crate) fn image(node: &NodeRecord, other: Option<&str>) -> Result<String, Error> {
    let own = node
        .container
        .as_ref()
        .and_then(|container| container["Config"]["Image"].as_str());
    let image = other.or(own).map(str::to_owned);
    image.ok_or_else(|| {
        let text = match node.container.as_ref().and_then(ServiceRecord::unit_in) {
            Some(unit) => format!("{} was the service {unit}, so the backup names no image", node.name),
            None => format!("the backup does not name the image of {}", node.name),
        };
        Error::usage(text).hint(name_an_image(node))
    })
}

/// Whether a node was rehearsed with the Kafka that its backup was taken with. `other` is the image that the user has named.
pub(super) fn is_own_kafka(node: &NodeRecord, other: Option<&str>, rehearsal: &Rehearsal) -> bool {
    let ran = &rehearsal.kafka_versions;
    let is_same_version = (node.kafka_version.as_ref())
        .filter(|_| !ran.is_empty())
        .map(|then| ran.contains(then));
    match image(node, None) {
        // The tag may have moved since.
        Ok(own) => other.is_none_or(|other| other == own) && is_same_version != Some(false),
        // A service has no image. One of its version stands in for it, if Kafka comes up there.
        Err(_) => is_same_version == Some(true) && rehearsal.operational_seconds.is_some(),
    }
}

pub(crate) fn refuse_tiered(holdings: &[(String, Holdings)], work: &str) -> Result<(), Error> {
    let metadata = holdings.iter().filter_map(|(_, holdings)| holdings.metadata.as_ref());
    let mut topics = metadata
        .max_by_key(|metadata| metadata.end)
        .into_iter()
        .flat_map(|metadata| &metadata.topics);
    match topics.find(|(_, topic)| topic.config.get("remote.storage.enable").is_some_and(|on| on == "true")) {
        None => Ok(()),
        Some((name, _)) => {
            let text = format!(
                "topic {name} uses tiered storage, which a {work} must not touch and Kafka does not start without"
            );
            Err(Error::new(Outcome::Refused, text).hint("`kbo verify --deep` checks what the backup holds, and `kbo capture` makes a seed for branches from the running cluster"))
        }
    }
}

/// The heap of each node in MiB, if the machine has room for the backup. A fifth of its free memory is left to others.
pub(super) fn heap(manifest: &Manifest, room: Room) -> Result<u64, Error> {
    let nodes = manifest.nodes.len().max(1) as u64;
    let sizes = manifest
        .archives
        .iter()
        .map(|archive| archive.dir_sizes.iter().sum::<u64>().max(archive.raw_size));
    let (disk, memory) = (
        sizes.sum::<u64>() + nodes * WRITTEN,
        (nodes * (HEAP[0] + BESIDE_HEAP) * 5 / 4) << 20,
    );
    for (what, needed, free) in [("disk space", disk, room.disk), ("memory", memory, room.memory)] {
        if free < needed {
            let (nodes, needed, free) = (counted(nodes, "node"), human(needed), human(free));
            let text =
                format!("the rehearsal of {nodes} needs {needed} of {what}, and the engine's machine has {free} free");
            return Err(
                Error::new(Outcome::Refused, text).hint("make room, or rehearse on another machine with --on HOST")
            );
        }
    }
    Ok(((room.memory >> 20) * 4 / 5 / nodes)
        .saturating_sub(BESIDE_HEAP)
        .clamp(HEAP[0], HEAP[1]))
}
