//! Leases on a disk that survives its node's agents.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use kbo_core::agent::{LeaseName, LeaseStore, PendingUndo, State};
use kbo_core::ids::{NodeName, RunId};
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use parking_lot::{Mutex, MutexGuard};

use crate::FakeCluster;

/// The content of a file, independent of its current name.
type Content = Mutex<Option<PendingUndo>>;

/// A file under its name. Its lock exists as long as the agent that created it.
#[derive(Debug)]
struct Lying {
    content: Arc<Content>,
    lock: Weak<()>,
}

/// The leases on a node's disk. Clones share it.
#[derive(Debug, Clone, Default)]
pub(super) struct Board(Arc<Mutex<BTreeMap<LeaseName, Lying>>>);

impl Board {
    fn lying(&self) -> MutexGuard<'_, BTreeMap<LeaseName, Lying>> {
        self.0.lock()
    }

    /// The leases on the disk, without notes.
    pub(super) fn leases(&self) -> Vec<LeaseName> {
        let is_lease = |slip: &&LeaseName| slip.state != State::Undone;
        self.lying().keys().filter(is_lease).cloned().collect()
    }
}

/// An agent among the others of its node.
#[derive(Debug, Clone)]
pub(crate) struct Seat {
    pub(super) board: Board,
    pub(super) holder: String,
}

impl Seat {
    /// Why this agent must not change the node now. A node has one undoer: an agent without a client needs a lease that
    /// it has seized, and nobody acts while another living agent has seized one that concerns the container or its data.
    pub(crate) fn objection(&self, is_alone: bool) -> Option<&'static str> {
        let (mut has_seized, mut is_anothers) = (false, false);
        for (slip, lying) in self
            .board
            .lying()
            .iter()
            .filter(|(slip, _)| slip.state == State::Undoing)
        {
            let pending = lying.content.lock();
            match slip.holder == self.holder {
                true => has_seized = true,
                false => {
                    is_anothers |= lying.lock.strong_count() > 0 && pending.as_ref().is_some_and(PendingUndo::is_grave)
                }
            }
        }
        match is_anothers {
            true => Some("while another agent undoes a run there"),
            false => (is_alone && !has_seized).then_some("by an agent that has not seized the lease"),
        }
    }
}

/// An agent's access to the disk.
pub(super) struct MemoryLeaseStore {
    board: Board,
    cluster: FakeCluster,
    node: NodeName,
    /// The files that this agent has created and holds open and locked.
    mine: BTreeMap<RunId, (Arc<Content>, Arc<()>)>,
}

impl MemoryLeaseStore {
    pub(super) fn new(board: Board, cluster: FakeCluster, node: NodeName) -> Self {
        Self {
            board,
            cluster,
            node,
            mine: BTreeMap::new(),
        }
    }

    /// The leases, unless a start has removed them since the last look.
    fn remaining(&self) -> MutexGuard<'_, BTreeMap<LeaseName, Lying>> {
        let are_gone = (self.cluster.world().nodes.get_mut(&self.node))
            .is_some_and(|node| std::mem::take(&mut node.has_lost_leases));
        let mut lying = self.board.lying();
        lying.retain(|_, _| !are_gone);
        lying
    }

    fn room(&self) -> Result<(), NodeError> {
        let now = self.cluster.clock().elapsed();
        match self.cluster.world().nodes[&self.node].disk_full > now {
            true => Err(NodeError::new(NodeErrorKind::NoSpace, "no space left for the lease")),
            false => Ok(()),
        }
    }
}

impl LeaseStore for MemoryLeaseStore {
    fn list(&self) -> Result<Vec<LeaseName>, NodeError> {
        Ok(self.remaining().keys().cloned().collect())
    }

    fn put(&mut self, slip: &LeaseName, pending: &PendingUndo) -> Result<bool, NodeError> {
        self.room()?;
        let lock = Arc::new(());
        let content = Arc::new(Mutex::new(Some(pending.clone())));
        let lying = Lying {
            content: Arc::clone(&content),
            lock: Arc::downgrade(&lock),
        };
        self.mine.insert(slip.run.clone(), (content, lock));
        self.remaining().insert(slip.clone(), lying);
        Ok(true)
    }

    fn append(&mut self, slip: &LeaseName, pending: &PendingUndo) -> Result<(), NodeError> {
        self.room()?;
        if let Some((content, _)) = self.mine.get(&slip.run) {
            *content.lock() = Some(pending.clone());
        }
        Ok(())
    }

    fn rename(&mut self, from: &LeaseName, to: &LeaseName) -> Result<bool, NodeError> {
        let mut lying = self.board.lying();
        let Some(moved) = lying.remove(from) else {
            return Ok(false);
        };
        lying.insert(to.clone(), moved);
        Ok(true)
    }

    fn read(&self, slip: &LeaseName) -> Result<Option<PendingUndo>, NodeError> {
        match self.board.lying().get(slip) {
            Some(lying) => Ok(lying.content.lock().clone()),
            None => Err(NodeError::new(NodeErrorKind::Io, "the lease is gone")),
        }
    }

    fn is_there(&self, slip: &LeaseName) -> bool {
        self.remaining().contains_key(slip)
    }

    fn is_locked(&self, slip: &LeaseName) -> bool {
        self.board
            .lying()
            .get(slip)
            .is_some_and(|lying| lying.lock.strong_count() > 0)
    }

    fn remove(&mut self, slip: &LeaseName) -> Result<(), NodeError> {
        self.board.lying().remove(slip);
        Ok(())
    }

    fn leave(&mut self, slip: &LeaseName) {
        self.mine.remove(&slip.run);
    }

    fn tidy(&mut self) {}
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use kbo_core::agent::{Claimant, Leases, Taken};
    use kbo_core::ports::node::Owner;

    use super::*;
    use crate::Shape;

    fn owner(store: &str) -> Owner {
        Owner {
            store: store.to_owned(),
            cluster: "c".to_owned(),
            ..Owner::default()
        }
    }

    #[tokio::test]
    async fn two_centres_that_begin_in_the_same_second_do_not_take_each_others_leases() {
        let cluster = FakeCluster::new(Shape::SINGLE);
        let board = Board::default();
        let leases = |holder: &str, store: &str| {
            let lease_store = MemoryLeaseStore::new(board.clone(), cluster.clone(), "x1".parse().unwrap());
            let mut leases = Leases::new(
                Box::new(lease_store),
                holder.to_owned(),
                Arc::new(cluster.clock().clone()),
            );
            leases.set_owner(owner(store));
            leases
        };
        let run: RunId = "20261122T030000Z".parse().unwrap();
        let mut first = leases("a1", "one");
        let noted = first.note(&run, Duration::from_secs(120), |pending| pending.start = true);
        noted.unwrap();
        let claimant = |store: &str| Claimant {
            owner: Some(owner(store)),
            runs: vec![run.clone()],
        };
        let taken = leases("a2", "another").take(&claimant("another")).await.unwrap();
        assert!(matches!(taken, Taken::ByAnother(pending) if pending.owner == Some(owner("one"))));
        assert!(first.is_ours(&run));
        // The same run on another connection.
        assert_eq!(leases("a3", "one").take(&claimant("one")).await.unwrap(), Taken::Done);
        assert!(!first.is_ours(&run));
    }

    #[tokio::test]
    async fn a_lease_that_cannot_be_taken_over_stays_with_its_holder() {
        let cluster = FakeCluster::new(Shape::SINGLE);
        let board = Board::default();
        let leases = |holder: &str| {
            let lease_store = MemoryLeaseStore::new(board.clone(), cluster.clone(), "x1".parse().unwrap());
            Leases::new(
                Box::new(lease_store),
                holder.to_owned(),
                Arc::new(cluster.clock().clone()),
            )
        };
        let run: RunId = "20261122T030000Z".parse().unwrap();
        let (mut first, mut second) = (leases("a1"), leases("a2"));
        let noted = first.note(&run, Duration::from_secs(120), |pending| pending.start = true);
        noted.unwrap();
        let claimant = Claimant {
            owner: None,
            runs: vec![run.clone()],
        };
        cluster.with("x1", |node| node.disk_full = Duration::MAX);
        let full = second.take(&claimant).await.unwrap_err();
        assert_eq!(full.kind, NodeErrorKind::NoSpace);
        assert!(first.is_ours(&run) && !second.is_ours(&run));
        cluster.with("x1", |node| node.disk_full = Duration::ZERO);
        assert_eq!(second.take(&claimant).await.unwrap(), Taken::Done);
        assert!(!first.is_ours(&run) && second.is_ours(&run));
    }
}
