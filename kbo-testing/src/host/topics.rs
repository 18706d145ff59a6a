//! The requests of a restore of single topics. To the rest of the fake node, it swaps log dirs that are equal.

use kbo_core::ids::RunId;
use kbo_core::inventory::Dataset;
use kbo_core::ports::node::{KeptDir, NodeError};
use kbo_core::ports::serving::{ServingAnswer, ServingRequest};
use kbo_core::ports::topics::{Admin, TopicsAnswer, TopicsRequest};
use kbo_core::restore::replaced::PARTITIONS_OF;

use super::{FakeHost, state, work};
use crate::cluster::World;
use crate::topics::Topics;

impl FakeHost {
    /// Works on the single topics with this node's id, if the cluster has any.
    pub(super) fn on_topics<T>(&self, world: &mut World, with: impl FnOnce(&mut Topics, i32) -> T) -> Option<T> {
        let id = self.node(world).node_id;
        world.topics.as_mut().map(|topics| with(topics, id))
    }

    fn with_topics<T>(&self, with: impl FnOnce(&mut Topics, i32) -> T) -> Result<T, NodeError> {
        let done = self.on_topics(&mut self.world(), with);
        done.ok_or_else(|| state("the fake cluster has no single topics".to_owned()))
    }

    pub(super) fn stage_partitions(
        &self,
        run: &RunId,
        stage: impl FnOnce(&mut Topics, i32) -> Option<()>,
    ) -> Result<(), NodeError> {
        if self.node(&mut self.world()).is_swapped(run) {
            return Err(state(format!("run {run} has already replaced partitions")));
        }
        self.with_topics(stage)?
            .ok_or_else(|| state("a partition is not kept".to_owned()))?;
        let mut world = self.world();
        let node = self.node(&mut world);
        let live = node.live[&Dataset::Data].clone();
        work(node, run).staged.insert(Dataset::Data, live);
        Ok(())
    }

    pub(super) fn kept_partitions(&self, world: &mut World) -> Vec<KeptDir> {
        let runs = self.on_topics(world, |topics, id| topics.keeping(id));
        let kept = |run| KeptDir {
            damage: None,
            partitions_only: true,
            is_streams_state: false,
            path: format!("data.partitions-{run}"),
            run,
            dataset: Dataset::Data,
            dir: format!("{PARTITIONS_OF}data"),
            bytes: 1,
            until_ready: false,
        };
        runs.into_iter().flatten().map(kept).collect()
    }

    pub(super) async fn answer_topics(&self, request: &TopicsRequest) -> Result<TopicsAnswer, NodeError> {
        match request {
            TopicsRequest::Admin(Admin::WakeCoordinators) => {}
            TopicsRequest::Admin(admin) => return self.with_topics(|topics, id| topics.administer(id, admin)),
            TopicsRequest::SetAside { run, topics: ids } => {
                self.room().await?;
                self.with_topics(|topics, id| topics.link((id, run), ids, false))?;
            }
            TopicsRequest::StageAside { run, partitions } => {
                self.room().await?;
                self.stage_partitions(run, |topics, id| topics.stage_aside((id, run), partitions))?;
            }
            TopicsRequest::CheckUndone(_) => return Err(state("no run asks this".to_owned())),
        }
        Ok(TopicsAnswer::Done)
    }

    pub(super) async fn answer_serving(&self, request: &ServingRequest) -> Result<ServingAnswer, NodeError> {
        match request {
            ServingRequest::Keep { run, topics: ids } => {
                self.room().await?;
                self.with_topics(|topics, id| topics.link((id, run), ids, true))?;
            }
            ServingRequest::StageDisplaced { run, of, partitions } => {
                self.room().await?;
                self.stage_partitions(run, |topics, id| topics.stage((id, run), Some(of), partitions))?;
            }
            ServingRequest::Displaced { run, .. } => {
                self.disk().await;
                return self.with_topics(|topics, id| ServingAnswer::Displaced(topics.displaced((id, run))));
            }
            ServingRequest::Groups(names) if self.world().topics.is_some() => {
                return self.with_topics(|topics, id| topics.groups(id, names));
            }
            _ => return self.world().serve(&self.name, request, self.cluster.clock().elapsed()),
        }
        Ok(ServingAnswer::Done)
    }
}
