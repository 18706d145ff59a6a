//! Findings about disk space on the nodes and in the store.

use std::collections::BTreeMap;

use super::{Judge, Purpose};
use crate::inventory::{Dataset, Node};
use crate::ports::node::{DirFacts, LinkProbe};
use crate::ports::store::Space;
use crate::text::human;

/// Hint where space is short and kbo itself keeps nothing there.
const MAKE_ROOM: &str = "make room there";

impl Judge<'_> {
    /// Compares required and free space on each filesystem of a node. A snapshot needs space for copied files, a
    /// restore for staged data.
    pub(super) fn node_space(&mut self) {
        for node in self.input.cluster.start_order() {
            let Some(Ok(facts)) = self.input.facts.get(&node.name) else {
                continue;
            };
            let mut need: BTreeMap<u64, (u64, &DirFacts)> = BTreeMap::new();
            let mut with_data: BTreeMap<u64, &DirFacts> = BTreeMap::new();
            // Facts list the directories of a dataset in the order of the configuration, as archives do.
            let mut position: BTreeMap<Dataset, usize> = BTreeMap::new();
            for dir in facts.dirs.iter().filter(|dir| self.concerns(dir)) {
                let at = position.entry(dir.dataset).or_default();
                let bytes = match self.input.purpose {
                    Purpose::Backup { .. } if matches!(dir.link, LinkProbe::Fails(_)) => dir.bytes,
                    Purpose::Backup { .. } => dir.copied_bytes,
                    Purpose::Restore { need, .. } => {
                        let sizes = need.get(&(node.name.clone(), dir.dataset));
                        match sizes.and_then(|sizes| sizes.get(*at)) {
                            Some(Some(size)) => *size,
                            // The backup does not hold this directory, so the live one is staged.
                            Some(None) => dir.bytes,
                            None => 0,
                        }
                    }
                    Purpose::Power | Purpose::Containers | Purpose::Format | Purpose::Look => 0,
                };
                *at += 1;
                need.entry(dir.device).or_insert((0, dir)).0 += bytes;
                if dir.dataset == Dataset::Data && dir.size > 0 {
                    with_data.entry(dir.device).or_insert(dir);
                }
            }
            let kept: u64 = facts.kept.iter().flatten().map(|kept| kept.bytes).sum();
            let remedy = match kept {
                0 => MAKE_ROOM.to_owned(),
                kept => format!(
                    "make room there; earlier restores keep {} on this node, which `kbo previous discard` removes",
                    human(kept)
                ),
            };
            for (device, (bytes, dir)) in need {
                if let Some(data) = with_data.get(&device).filter(|_| self.backs_up_data())
                    && bytes <= data.free
                    && self.is_below_floor(node, data, bytes)
                {
                    continue;
                }
                let space = Space {
                    free: dir.free,
                    size: dir.size,
                };
                self.space(Some(node), &dir.path, bytes, space, &remedy);
            }
        }
    }

    /// Refuses a backup that would fail as soon as archives are made: by then the cluster would have been down for it.
    fn is_below_floor(&mut self, node: &Node, dir: &DirFacts, need: u64) -> bool {
        let floor = self.input.node_free_floor;
        let least = floor.of(dir.size);
        if dir.free - need >= least {
            return false;
        }
        let needs = match need {
            0 => String::new(),
            need => format!(", of which the snapshot needs {}", human(need)),
        };
        let text = format!(
            "{}: {} free of {}{needs}; {} must stay free while archives are made, because files that Kafka deletes stay on the disk as long as the snapshot",
            dir.path,
            human(dir.free),
            human(dir.size),
            human(least)
        );
        let hint = format!("make room there, or lower limits.node_free_floor (now {floor})");
        self.refuse(Some(node), text).advise(hint);
        true
    }

    pub(super) fn store_space(&mut self) {
        let Some(space) = self.input.store else { return };
        match self.input.purpose {
            Purpose::Backup { .. } => {}
            // A restore writes nothing to the store, but the operator should always know when it is nearly full.
            Purpose::Restore { .. } => return self.space(None, "the store", 0, space, MAKE_ROOM),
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
            return self.space(None, "the store", all.min(known.max(space.free)), space, MAKE_ROOM);
        }
        let text = format!(
            "the store has {} free for {} of data, and there is no earlier backup of this kind to estimate the compression: it may not fit",
            human(space.free),
            human(all)
        );
        let hint = "if it does not fit, the backup fails after the cluster is up again";
        self.warn(None, text).advise(hint);
    }

    fn space(&mut self, node: Option<&Node>, path: &str, need: u64, space: Space, remedy: &str) {
        if need > space.free {
            let text = format!("{path}: needs {}, has {} free", human(need), human(space.free));
            self.refuse(node, text).advise(remedy);
        } else if (space.free - need).saturating_mul(100)
            < space.size.saturating_mul(u64::from(self.input.warn_free_percent))
        {
            let text = format!(
                "{path}: {} free of {}, {} % will be left",
                human(space.free),
                human(space.size),
                (space.free - need).saturating_mul(100) / space.size.max(1)
            );
            self.warn(node, text);
        }
    }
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
