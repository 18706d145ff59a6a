//! Replaced data on a fake node, which are removed or kept.

use super::cluster::World;
use super::packing::size_of;
use super::state::{NodeState, Previous};
use kbo_core::ids::{NodeName, RunId};
use kbo_core::inventory::Dataset;
use kbo_core::ports::node::KeptDir;

/// What a clean-up does with replaced data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Keep {
    Nothing,
    Previous,
    UntilReady,
}

impl World {
    /// Removes a run's work folder, and keeps the replaced data if requested.
    pub(super) fn drop_work(&mut self, name: &NodeName, run: &RunId, keep: Keep) -> Option<Vec<String>> {
        if keep == Keep::Nothing {
            self.check_drop(name, run);
        }
        let node = self.nodes.get_mut(name)?;
        let is_of_restore = node
            .work
            .get(run)
            .is_some_and(|work| !(work.staged.is_empty() && work.replaced.is_empty()));
        if !is_of_restore && (keep == Keep::Previous || keep == Keep::UntilReady && node.wiped().is_some()) {
            node.keep_snapshot(run);
        }
        if node.lease.as_ref().is_some_and(|held| held.run == *run && !held.start) {
            node.lease = None;
        }
        let mut work = node.work.remove(run)?;
        // An interrupted swap must be undone before the folder is removed.
        node.between.take_if(|between| between == run);
        if let Some(topics) = &mut self.topics {
            topics.clean((node.node_id, run), keep != Keep::Nothing);
            return Some(vec![]);
        }
        let keep = if work.is_written && work.replaced.is_empty() {
            Keep::Previous
        } else {
            keep
        };
        match &work.previous_of {
            Some(of) if !work.replaced.is_empty() => drop(node.previous.remove(of)),
            // After a swap back, the restored data are kept on request.
            None if keep == Keep::Previous && work.replaced.is_empty() && !node.previous.contains_key(run) => {
                work.replaced = std::mem::take(&mut work.staged)
            }
            _ => {}
        }
        let mut kept = vec![];
        if keep != Keep::Nothing && !work.replaced.is_empty() {
            let infix = if keep == Keep::Previous {
                "previous"
            } else {
                "until-ready"
            };
            let paths = |dataset: &Dataset| node.paths.get(dataset).into_iter().flatten();
            kept = work
                .replaced
                .keys()
                .flat_map(paths)
                .map(|path| format!("{path}.{infix}-{run}"))
                .collect();
            if keep == Keep::Previous {
                node.kept.extend(kept.iter().cloned());
            }
            let previous = Previous {
                until_ready: keep == Keep::UntilReady,
                images: work.replaced,
            };
            node.previous.insert(run.clone(), previous);
        }
        Some(kept)
    }
}

impl NodeState {
    /// Keeps a snapshot of which no archive was made, if a start has wiped the data.
    pub(super) fn keep_unsaved(&mut self, run: &RunId) {
        if self.wiped().is_some() && self.work.get(run).is_some_and(|work| !work.is_archived) {
            self.keep_snapshot(run);
        }
    }

    /// Keeps the run's snapshot of Kafka's data as if it had replaced them.
    pub(super) fn keep_snapshot(&mut self, run: &RunId) {
        let is_kafka = self.is_kafka();
        let Some(work) = self.work.get_mut(run).filter(|work| is_kafka && !work.is_rescued) else {
            return;
        };
        let Some(images) = work.snapshot.get(&Dataset::Data) else {
            return;
        };
        let kept = Previous {
            until_ready: false,
            images: [(Dataset::Data, images.iter().cloned().map(Some).collect())].into(),
        };
        work.is_rescued = true;
        if let Some(other) = self.previous.insert(run.clone(), kept) {
            let mut later = (1..).map(|seconds| RunId::at(run.time() + std::time::Duration::from_secs(seconds)));
            let free = later.find(|run| !self.previous.contains_key(run));
            self.previous.extend(free.map(|run| (run, other)));
        }
    }
}

/// The kept data, in the form of the node's facts.
pub(super) fn kept_dirs(node: &NodeState) -> Vec<KeptDir> {
    let mut kept = vec![];
    for (run, previous) in &node.previous {
        let infix = if previous.until_ready {
            "until-ready"
        } else {
            "previous"
        };
        for (dataset, images) in &previous.images {
            let state = [super::facts::STATE_DIR.to_owned()];
            let is_streams_state = !node.paths.contains_key(dataset);
            let dirs = node.paths.get(dataset).map_or(&state[..], Vec::as_slice);
            for (dir, image) in dirs.iter().zip(images.iter().chain([&None])) {
                kept.push(KeptDir {
                    damage: if node.is_kafka() {
                        node.damage_of(run)
                    } else {
                        node.damage.first().cloned()
                    },
                    partitions_only: false,
                    run: run.clone(),
                    is_streams_state,
                    dataset: if is_streams_state { Dataset::Data } else { *dataset },
                    dir: dir.clone(),
                    path: format!("{dir}.{infix}-{run}"),
                    bytes: image.as_ref().map_or(0, |image| size_of(&image.files)),
                    until_ready: previous.until_ready,
                });
            }
        }
    }
    kept
}
