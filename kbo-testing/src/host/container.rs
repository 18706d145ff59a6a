//! The engine of a node of the fake cluster: how its container is looked at, stopped and started.

use std::sync::atomic::Ordering;
use std::time::Duration;

use async_trait::async_trait;
use kbo_core::ids::NodeName;
use kbo_core::ports::node::*;

use super::{FakeHost, state};
use crate::cluster::World;
use crate::containers;
use crate::lease::run_container;
use crate::state::Stopping;

#[async_trait]
impl NodeContainer for FakeHost {
    async fn look(&self) -> Result<ContainerNow, NodeError> {
        self.engine()?;
        let now = self.cluster.clock().elapsed();
        let mut world = self.world();
        let node = self.node(&mut world);
        if node.is_pod && node.container == ContainerState::Running && now < node.since + node.boots_in * 3 / 4 {
            return Ok(ContainerNow {
                state: ContainerState::Restarting,
                incarnation: None,
            });
        }
        Ok(node.look(&self.name))
    }

    async fn stop(&self, request: &StopRequest) -> Result<StopOutcome, NodeError> {
        self.engine()?;
        let left = {
            let mut world = self.world();
            let now = self.cluster.clock().elapsed();
            match world.nodes[&self.name].container {
                ContainerState::Missing => return Err(state(format!("there is no container of {}", self.name))),
                ContainerState::Stopped => {
                    // If kbo has just recreated the container, a recovery cannot tell which stop came first.
                    let node = self.node(&mut world);
                    node.stopped_by_kbo |= node.made > 0 && node.has_ended_lately(now);
                    return Ok(StopOutcome::AlreadyStopped);
                }
                _ => {}
            }
            if world.nodes[&self.name].stopping.is_none() {
                if !self.alone.load(Ordering::Relaxed) {
                    world.check_stop(&self.name, now);
                }
                self.did(&mut world, "is being stopped");
                world.stops_and_starts.push(format!("stop {}", self.name));
                let until = now + begin_stop(&mut world, &self.name, request.timeout, now);
                let has_controller =
                    (world.nodes.values()).any(|node| node.role.is_controller() && node.container.is_up());
                self.node(&mut world).stopped_without_controllers |= !has_controller;
                self.node(&mut world).stopped_by_kbo = true;
                self.node(&mut world).is_kept_in_memory = true;
                until - now
            } else {
                world.nodes[&self.name]
                    .stopping
                    .map_or(Duration::ZERO, |stopping| stopping.until.saturating_sub(now))
            }
        };
        // The engine completes the stop, even if the caller is gone.
        self.cluster.clock().pass(left).await;
        Ok(StopOutcome::Stopped)
    }

    async fn start(&self) -> Result<StartOutcome, NodeError> {
        self.engine()?;
        let mut world = self.world();
        let now = self.cluster.clock().elapsed();
        match world.nodes[&self.name].container {
            ContainerState::Missing => return Err(state(format!("there is no container of {}", self.name))),
            ContainerState::Stopped => {}
            _ => return Ok(StartOutcome::AlreadyRunning),
        }
        // An agent that undoes a run without its journal puts a broker back as it was found, also without controllers.
        let has_seized = self.seat.as_ref().is_some_and(|seat| seat.objection(true).is_none());
        if self.alone.load(Ordering::Relaxed) || has_seized && world.nodes[&self.name].stopped_without_controllers {
            world.check_start_alone(&self.name, now);
        } else {
            world.check_start(&self.name, now);
        }
        if self.node(&mut world).between.is_some() {
            world.violate(format!("{} was started on a mixture of old and new data", self.name));
        }
        self.did(&mut world, "is started");
        world.stops_and_starts.push(format!("start {}", self.name));
        self.node(&mut world).started_alone = self.alone.load(Ordering::Relaxed);
        self.node(&mut world).is_kept_in_memory = false;
        run_container(self.node(&mut world), now);
        Ok(StartOutcome::Started)
    }

    async fn probe(&self, _request: &ProbeRequest) -> Result<Probe, NodeError> {
        self.engine()?;
        Ok(self.world().nodes[&self.name].probe(self.cluster.clock().elapsed()))
    }

    async fn container(&self, request: &ContainerRequest) -> Result<ContainerReport, NodeError> {
        self.engine()?;
        let mut world = self.world();
        containers::container(&mut world, &self.name, request)
    }
}

/// Starts stopping a container. Returns the time that it will take.
fn begin_stop(world: &mut World, name: &NodeName, timeout: Duration, now: Duration) -> Duration {
    // Without a quorum, a broker waits five minutes for permission to shut down, unless it has not found a quorum since
    // its start. This is the worse case, in which its agent cannot end that wait.
    let node = &world.nodes[name];
    let lacks_quorum = !node.started_by_another && node.is_broker() && !world.is_operational(now);
    let takes = match lacks_quorum {
        true => node.stop_takes + WITHOUT_QUORUM,
        false => node.stop_takes,
    };
    let clean = takes <= timeout && node.container == ContainerState::Running && node.is_broker();
    let takes = takes.min(timeout);
    world.settles_at = world.settles_at.min(now + takes);
    if let Some(node) = world.nodes.get_mut(name) {
        node.stopped_by_hand = true;
        node.stopping = Some(Stopping {
            until: now + takes,
            clean,
        });
    }
    takes
}

/// Time after which a broker gives up if it cannot reach its controllers.
const WITHOUT_QUORUM: Duration = Duration::from_secs(300);
