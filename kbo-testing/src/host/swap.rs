//! A swap in two steps. The contents of mount points are exchanged entry by entry, and an agent may die between the
//! steps.

use std::collections::BTreeMap;

use kbo_core::inventory::Dataset;
use kbo_core::ports::node::{NodeError, SwapOutcome, SwapRequest};

use super::{FakeHost, state, work};
use crate::Work;

impl FakeHost {
    /// Checks and prepares a swap. In mount points, this already exchanges the first entries.
    pub(super) fn begin_swap(&self, request: &SwapRequest) -> Result<SwapOutcome, NodeError> {
        let mut world = self.world();
        let node = self.node(&mut world);
        if node.streams.is_some() && request.datasets.contains(&Dataset::StreamsState) && !node.is_swapped(&request.run)
        {
            work(node, &request.run).staged.insert(Dataset::StreamsState, vec![]);
        }
        let empty = Work::default();
        let folder = node.work.get(&request.run).unwrap_or(&empty);
        if request
            .datasets
            .iter()
            .all(|dataset| folder.replaced.contains_key(dataset))
        {
            return Ok(SwapOutcome::AlreadySwapped);
        }
        let kept = request.previous_of.as_ref().and_then(|of| node.previous.get(of));
        let kept: BTreeMap<_, _> = kept.map(|kept| kept.images.clone()).unwrap_or_default();
        let is_ready = |dataset: &&Dataset| {
            kept.contains_key(dataset) || folder.staged.contains_key(dataset) || folder.replaced.contains_key(dataset)
        };
        if let Some(missing) = request.datasets.iter().find(|dataset| !is_ready(dataset)) {
            return Err(state(format!("no {missing} is staged on {}", self.name)));
        }
        self.at_rest(&mut world, "a swap")?;
        let node = self.node(&mut world);
        if request.previous_of.is_some() {
            let folder = work(node, &request.run);
            folder.previous_of.clone_from(&request.previous_of);
            for dataset in request
                .datasets
                .iter()
                .filter(|dataset| !folder.replaced.contains_key(dataset))
            {
                let images = kept.get(dataset).cloned().unwrap_or_default();
                folder.staged.insert(*dataset, images);
            }
        }
        node.check_shared(&request.run)?;
        if node.mount_point {
            node.between = Some(request.run.clone());
            self.did(&mut world, "is half swapped");
        }
        Ok(SwapOutcome::Swapped)
    }

    /// Completes the swap.
    pub(super) fn end_swap(&self, request: &SwapRequest) {
        let mut world = self.world();
        let node = self.node(&mut world);
        node.between = None;
        node.strange_disk.take_if(|_| request.datasets.contains(&Dataset::Data));
        for dataset in &request.datasets {
            let staged = node
                .work
                .get_mut(&request.run)
                .and_then(|work| work.staged.remove(dataset));
            if let Some(staged) = staged {
                let replaced = node.live.insert(*dataset, staged).unwrap_or_default();
                work(node, &request.run).replaced.insert(*dataset, replaced);
            }
        }
        self.on_topics(&mut world, |topics, id| topics.swap((id, &request.run)));
        if let Some(restored) = world.serving.restored_producer_id {
            world.serving.next_producer_id = restored;
        }
        world.serving.has_members |= world.nodes[&self.name].is_kafka();
        world.outdate_companions(&self.name, &request.run);
        self.did(&mut world, "is swapped");
    }
}
