//! Findings about disk space on the nodes and in the store.

use std::collections::BTreeMap;

use super::{Finding, FindingKind, Judge, Purpose};
use crate::ids::NodeName;
use crate::inventory::{Dataset, Member};
use crate::ports::node::{DirFacts, LinkProbe, NodeFacts};
use crate::ports::store::Space;
use crate::text::human;

/// Hint where space is short and kbo itself keeps nothing there.
const MAKE_ROOM: &str = "make room there";

impl Judge<'_> {
    /// Compares required and free space on each filesystem of a node. A snapshot needs space for copied files, a
    /// restore for staged data.
    pub(super) fn node_space(&mut self) {
        for node in self.input.cluster.members() {
            let Some(Ok(facts)) = self.input.facts.get(node.name()) else {
                continue;
            };
            let (purpose, percent) = (self.input.purpose, self.input.warn_free_percent);
            for (bytes, dir) in needs(purpose, node.name(), facts, &BTreeMap::new()) {
                let has_data =
                    |data: &&DirFacts| data.device == dir.device && data.dataset == Dataset::Data && data.size > 0;
                if let Some(data) = facts.dirs.iter().find(has_data).filter(|_| self.backs_up_data())
                    && bytes <= data.free
                    && self.is_below_floor(node, data, bytes)
                {
                    continue;
                }
                self.findings.extend(on_node(node.name(), facts, (bytes, dir), percent));
            }
        }
    }

    /// Refuses a backup that would fail as soon as archives are made: by then the cluster would have been down for it.
    fn is_below_floor(&mut self, node: Member<'_>, dir: &DirFacts, need: u64) -> bool {
        let floor = self.input.node_free_floor;
        let least = floor.of(dir.size);
        if dir.free - need >= least {
            return false;
        }
        let needs = match need {
            0 => String::new(),
            need => format!(", of which the snapshot needs {}", human(need)),
        };
        let why = match node {
            Member::Node(_) => "files that Kafka deletes stay on the disk as long as the snapshot",
            Member::Companion(_) => "it goes on writing beside its snapshot",
        };
        let text = format!(
            "{}: {} free of {}{needs}; {} must stay free while archives are made, because {why}",
            dir.path,
            human(dir.free),
            human(dir.size),
            human(least)
        );
        let hint = format!("make room there, or lower limits.node_free_floor (now {floor})");
        self.refuse(node, text).advise(hint);
        true
    }

    pub(super) fn store_space(&mut self) {
        let Some(space) = self.input.store else { return };
        match self.input.purpose {
            Purpose::Backup { .. } => {}
            // A restore writes nothing to the store, but the operator should always know when it is nearly full.
            Purpose::Restore { .. } => return self.store_needs(0, space),
            _ => return,
        }
        let mut raw: BTreeMap<Dataset, u64> = BTreeMap::new();
        let facts = self.input.facts.values().flatten();
        for dir in facts.flat_map(|facts| &facts.dirs).filter(|dir| self.concerns(dir)) {
            *raw.entry(dir.dataset).or_default() += dir.bytes;
        }
        // In a few small files the headers may take more space than the data, so such a ratio says nothing about many
        // files.
        // If the compression of a dataset is known from the last backup, the estimate is good enough to refuse the run.
        // Otherwise it only justifies a warning.
        let (mut known, mut unknown) = (0_u64, 0_u64);
        for (dataset, bytes) in raw {
            match self.input.ratios.get(&dataset) {
                Some(ratio) => known = known.saturating_add(estimated(bytes, ratio.min(1.0))),
                None => unknown = unknown.saturating_add(bytes),
            }
        }
        let all = known.saturating_add(unknown);
        // After a first backup that has filled most of the disk, the second one may need a hundredth of that.
        if self.input.deduplicates && (known / 100..known).contains(&space.free) {
            let (free, known) = (human(space.free), human(known));
            let text =
                format!("the repository has {free} free, and this backup may add {known} if it is like the last one");
            return self.warn(None, text).advise(MAKE_ROOM);
        }
        if known > space.free || all <= space.free {
            return self.store_needs(all.min(known.max(space.free)), space);
        }
        let text = format!(
            "the store has {} free for {} of data, and there is no earlier backup of this kind to estimate the compression: it may not fit",
            human(space.free),
            human(all)
        );
        let hint = "if it does not fit, the backup fails after the cluster is up again";
        self.warn(None, text).advise(hint);
    }

    fn store_needs(&mut self, need: u64, space: Space) {
        self.findings.extend(shortage(
            "the store",
            need,
            space,
            self.input.warn_free_percent,
            MAKE_ROOM,
        ));
    }
}

/// The findings about a node's space if a restore saves so many bytes by links, by the position of the log dir.
pub(crate) fn space_with_links(
    purpose: &Purpose,
    node: &NodeName,
    facts: &NodeFacts,
    saved: &BTreeMap<usize, u64>,
    warn_percent: u8,
) -> Vec<Finding> {
    let needs = needs(purpose, node, facts, saved).into_iter();
    needs
        .filter_map(|need| on_node(node, facts, need, warn_percent))
        .collect()
}

/// Bytes that a run needs on each filesystem of a node, with a directory on it.
fn needs<'a>(
    purpose: &Purpose,
    node: &NodeName,
    facts: &'a NodeFacts,
    saved: &BTreeMap<usize, u64>,
) -> Vec<(u64, &'a DirFacts)> {
    let mut by_device: BTreeMap<u64, (u64, &DirFacts)> = BTreeMap::new();
    // Facts list the directories of a dataset in the order of the configuration, as archives do.
    let mut position: BTreeMap<Dataset, usize> = BTreeMap::new();
    for dir in &facts.dirs {
        let at = position.entry(dir.dataset).or_default();
        let bytes = match purpose {
            Purpose::Backup { datasets, .. } | Purpose::Restore { datasets, .. }
                if !datasets.contains(&dir.dataset) =>
            {
                continue;
            }
            Purpose::Backup { .. } if matches!(dir.link, LinkProbe::Fails(_)) => dir.bytes,
            Purpose::Backup { .. } => dir.copied_bytes,
            Purpose::Restore { need, .. } => {
                let sizes = need.get(&(node.clone(), dir.dataset));
                let links = dir.dataset == Dataset::Data && !matches!(dir.link, LinkProbe::Fails(_));
                match sizes.and_then(|sizes| sizes.get(*at)) {
                    Some(Some(size)) => size.saturating_sub(*saved.get(at).filter(|_| links).unwrap_or(&0)),
                    // The backup does not hold this directory, so the live one is staged.
                    Some(None) => dir.bytes,
                    None => 0,
                }
            }
            Purpose::Power | Purpose::Containers | Purpose::Format | Purpose::Look => 0,
        };
        *at += 1;
        by_device.entry(dir.device).or_insert((0, dir)).0 += bytes;
    }
    by_device.into_values().collect()
}

fn on_node(node: &NodeName, facts: &NodeFacts, (need, dir): (u64, &DirFacts), warn_percent: u8) -> Option<Finding> {
    let remedy = match facts.kept.iter().flatten().map(|kept| kept.bytes).sum() {
        0 => MAKE_ROOM.to_owned(),
        kept => format!(
            "make room there; earlier restores keep {} on this node, which `kbo previous discard` removes",
            human(kept)
        ),
    };
    let space = Space {
        free: dir.free,
        size: dir.size,
    };
    shortage(&dir.path, need, space, warn_percent, &remedy).map(|finding| finding.on(node))
}

fn shortage(path: &str, need: u64, space: Space, warn_percent: u8, remedy: &str) -> Option<Finding> {
    let free = human(space.free);
    let mut finding = match space.free.checked_sub(need).map(|left| left.saturating_mul(100)) {
        None => Finding::refusal(format!("{path}: needs {}, has {free} free", human(need))).hint(remedy),
        Some(left) if left < space.size.saturating_mul(u64::from(warn_percent)) => {
            let (size, percent) = (human(space.size), left / space.size.max(1));
            Finding::warning(format!("{path}: {free} free of {size}, {percent} % will be left"))
        }
        Some(_) => return None,
    };
    finding.kind = FindingKind::LowSpace;
    Some(finding)
}

/// Estimated size of a dataset in the store, 10 % larger than the last ratio suggests.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    clippy::cast_precision_loss,
    reason = "an estimate"
)]
fn estimated(bytes: u64, ratio: f64) -> u64 {
    (bytes as f64 * ratio * 1.1) as u64
}
