//! The actions of the nodes' agents after the centre has disappeared.

use kbo_core::ids::{NodeName, RunId};
use kbo_core::inventory::Dataset;
use kbo_core::ports::node::{ContainerState, StartedAlone};

use super::cluster::FakeCluster;
use super::state::NodeState;

impl FakeCluster {
    /// The centre disappears and the grace period ends. Every node that holds a lease undoes its part, controllers
    /// first.
    pub fn crash_of_centre(&self) {
        let grace = self
            .world()
            .nodes
            .values()
            .filter_map(|node| Some(node.lease.as_ref()?.grace))
            .max();
        self.clock().advance(grace.unwrap_or_default());
        for name in self.leased(|_| true) {
            self.swap_back_alone(&name);
        }
        for name in self.leased(|node| node.role.is_controller()) {
            self.start_alone(&name);
        }
        let boot = self.world().nodes.values().map(|node| node.boots_in).max();
        self.clock().advance(boot.unwrap_or_default());
        for name in self.leased(|node| !node.role.is_controller()) {
            self.start_alone(&name);
        }
        // The agents stay until they have seen their nodes ready.
        self.clock().advance(boot.unwrap_or_default());
        for name in self.leased(|_| true) {
            self.end_alone(&name);
        }
    }

    /// The lease of one node triggers while its centre is alive, as after a connection that was not replaced in time.
    ///
    /// # Panics
    /// Panics if there is no such node.
    pub fn fire(&self, name: &str) {
        let name: NodeName = name.parse().expect("a plain name");
        self.swap_back_alone(&name);
        let now = self.clock().elapsed();
        if let Some(node) = self.world().nodes.get_mut(&name)
            && node.lease.as_ref().is_some_and(|lease| lease.start)
            && node.container == ContainerState::Stopped
        {
            run_alone(node, &name, now);
        }
        self.end_alone(&name);
    }

    /// Ends the agents of a dead centre that have nothing to undo except a work folder, as their grace period is over.
    pub fn idle_agents_end(&self) {
        for name in self.leased(|node| {
            node.lease
                .as_ref()
                .is_some_and(|lease| !lease.start && !node.is_swapped(&lease.run))
        }) {
            self.end_alone(&name);
        }
    }

    /// A node that has agreed to keep the swapped data also keeps the lease and the replaced data.
    fn end_alone(&self, name: &NodeName) {
        if let Some(node) = self.world().nodes.get_mut(name)
            && let Some(lease) = node.lease.take_if(|lease| !lease.agreed)
        {
            node.work.remove(&lease.run);
        }
    }

    fn leased(&self, which: impl Fn(&NodeState) -> bool) -> Vec<NodeName> {
        let world = self.world();
        let leased = world
            .nodes
            .iter()
            .filter(|(_, node)| node.lease.is_some() && which(node));
        leased.map(|(name, _)| name.clone()).collect()
    }

    fn swap_back_alone(&self, name: &NodeName) {
        let now = self.clock().elapsed();
        let mut world = self.world();
        let Some(node) = world.nodes.get_mut(name) else { return };
        let Some(run) = node
            .lease
            .as_ref()
            .filter(|lease| !lease.agreed)
            .map(|held| held.run.clone())
        else {
            return;
        };
        if node.is_swapped(&run) || node.lease.as_ref().is_some_and(|lease| lease.on_trial && lease.start) {
            if node.container.is_up() {
                node.end(now);
                node.stopped_by_kbo = true;
            }
            swap_back(node, &run, &[Dataset::Config, Dataset::Data, Dataset::StreamsState]);
        }
    }

    fn start_alone(&self, name: &NodeName) {
        let now = self.clock().elapsed();
        let mut world = self.world();
        let node = &world.nodes[name];
        let starts = node.lease.as_ref().is_some_and(|held| held.start);
        if starts && node.container == ContainerState::Stopped {
            world.check_mix(name, |other| other.container.is_up());
            if let Some(node) = world.nodes.get_mut(name) {
                run_alone(node, name, now);
            }
        }
    }
}

/// The agent starts the container, and leaves a note about this for the next claim.
fn run_alone(node: &mut NodeState, name: &NodeName, now: std::time::Duration) {
    node.started_alone = true;
    run_container(node, now);
    let container = node.look(name);
    node.alone = node.lease.as_ref().map(|lease| StartedAlone {
        run: lease.run.clone(),
        container,
        ready: false,
        on_trial: lease.agreed,
    });
}

/// Restores the data that a swap replaced. Returns whether there were any.
pub(super) fn swap_back(node: &mut NodeState, run: &RunId, datasets: &[Dataset]) -> bool {
    let mut any = false;
    for dataset in datasets {
        let replaced = node.work.get_mut(run).and_then(|work| work.replaced.remove(dataset));
        if let Some(replaced) = replaced {
            any = true;
            node.swapped_back = Some(run.clone());
            let restored = node.live.insert(*dataset, replaced).unwrap_or_default();
            if let Some(work) = node.work.get_mut(run) {
                work.staged.insert(*dataset, restored);
                work.is_written |= node.ran_on_restored && node.companion.is_some();
            }
        }
    }
    any
}

/// The engine starts the container. Kafka removes its marker for a clean shutdown before anything else.
pub(super) fn run_container(node: &mut NodeState, now: std::time::Duration) {
    let restored = node.work.values().any(|work| !work.replaced.is_empty());
    (node.since, node.started_at) = (now, now);
    node.starts += 1;
    node.is_new = false;
    node.stopped_by_hand = false;
    node.started_by_another = false;
    node.fell = false;
    node.ran_on_restored = restored;
    node.stopped_without_controllers &= restored;
    if node.wipes {
        node.wipe(now);
    }
    if node.cuts_shared {
        node.cut_shared();
    }
    for image in node.live.get_mut(&Dataset::Data).into_iter().flatten().flatten() {
        image.clean = false;
    }
    node.container = ContainerState::Running;
    if node.exits || (node.exits_on_restored && restored) {
        node.falls(now);
    }
}
