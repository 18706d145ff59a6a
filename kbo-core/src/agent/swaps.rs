//! The requests of a session that swap a node's data, keep them or take them back.

use super::host::Host;
use super::pending_undo::PendingUndo;
use super::session::Agent;
use crate::ids::RunId;
use crate::planted::{self, Planted};
use crate::ports::node::{CleanReport, CleanRequest, Held, NodeError, SwapOutcome, SwapRequest};

impl<H: Host> Agent<H> {
    /// The datasets swapped for the run, according to the lease and the disk.
    ///
    /// # Errors
    /// `Taken`, `LeaseLost`, or an error of the node.
    pub async fn holds(&mut self, run: &RunId) -> Result<Held, NodeError> {
        self.own(Some(run)).await?;
        let noted = self
            .leases
            .pending_undos()
            .into_iter()
            .find(|pending| pending.run == *run);
        let noted = noted.map(|pending| pending.swapped).unwrap_or_default();
        let found = self.node.swapped(run).await?;
        if self.standing.claim.as_ref().is_some_and(|claim| claim.undoing) {
            // An undo needs to know where the data are, whoever put them there. This includes partial swaps, since the
            // node may have died between two directories. The lease records a swap before it begins.
            let mut swapped = [found, noted].concat();
            swapped.sort_unstable();
            swapped.dedup();
            return Ok(Held { swapped });
        }
        Ok(Held {
            swapped: noted.into_iter().filter(|dataset| found.contains(dataset)).collect(),
        })
    }

    /// The node agrees not to swap anything back for this run on its own.
    ///
    /// # Errors
    /// `Taken`, `LeaseLost`, or an error of the node.
    pub async fn agree(&mut self, run: &RunId) -> Result<(), NodeError> {
        self.own(Some(run)).await?;
        if let Some(pending) = self
            .leases
            .pending_undos()
            .into_iter()
            .find(|pending| pending.run == *run)
        {
            self.leases.note(run, pending.grace, |pending| {
                pending.agreed = !planted::is(Planted::AgreementForgotten);
            })?;
        }
        Ok(())
    }

    /// Ends the run's lease, whichever agent holds it.
    ///
    /// # Errors
    /// `Taken`, `LeaseLost`, or an error of the node.
    pub async fn end_lease(&mut self, run: &RunId) -> Result<(), NodeError> {
        self.standing.lets_go();
        // This includes a lease held by an agent that lost its connection and still waits for the client.
        self.own(Some(run)).await?;
        if !planted::is(Planted::LeaseOutlivesItsEnd) {
            self.leases.drop_run(run);
        }
        Ok(())
    }

    /// [`NodeData::swap`](crate::ports::node::NodeData::swap), noted in the lease first.
    ///
    /// # Errors
    /// `Taken`, `LeaseLost`, or an error of the node.
    pub async fn swap(&mut self, request: &SwapRequest) -> Result<SwapOutcome, NodeError> {
        self.own(Some(&request.run)).await?;
        let noted = |pending: &mut PendingUndo| {
            if !planted::is(Planted::SwapNotInLease) {
                pending.swapped.extend(&request.datasets);
            }
            pending.turn.note_backup();
            pending.swapped.sort();
            pending.swapped.dedup();
        };
        self.bind(&request.run, self.times.grace, noted).await?;
        self.exclude_others(&request.run)?;
        let outcome = self.node.swap(request).await;
        self.leases.yield_back(&request.run);
        outcome
    }

    /// Keeps other agents from taking the run's lease, until it is yielded back. A rename on a disk that hangs takes effect when
    /// the disk answers, however long ago its client gave up. An agent that took over meanwhile would find nothing to swap back,
    /// and start the node on data that are about to be replaced.
    fn exclude_others(&mut self, run: &RunId) -> Result<(), NodeError> {
        if planted::is(Planted::SwapOutlivesUndo) || self.leases.seize(run) {
            return Ok(());
        }
        // Unless it is lost, there is no lease, or its disk allows nobody to rename it.
        self.still_holds()
    }

    /// [`NodeData::swap_back`](crate::ports::node::NodeData::swap_back).
    ///
    /// # Errors
    /// `Taken`, `LeaseLost`, or an error of the node.
    pub async fn swap_back(&mut self, request: &SwapRequest) -> Result<SwapOutcome, NodeError> {
        self.own(Some(&request.run)).await?;
        self.exclude_others(&request.run)?;
        let outcome = self.node.swap_back(request).await;
        self.leases.yield_back(&request.run);
        let outcome = outcome?;
        if self.leases.is_ours(&request.run) {
            self.leases.note(&request.run, self.times.grace, |pending| {
                pending.swapped.retain(|dataset| !request.datasets.contains(dataset));
            })?;
        }
        Ok(outcome)
    }

    /// [`NodeData::clean`](crate::ports::node::NodeData::clean); the files of a run with a lease are not orphans.
    ///
    /// # Errors
    /// `Taken`, `LeaseLost`, or an error of the node.
    pub async fn clean(&mut self, request: CleanRequest) -> Result<CleanReport, NodeError> {
        let run = match &request {
            CleanRequest::Run(run)
            | CleanRequest::RunKeepingPrevious(run)
            | CleanRequest::RunKeepingUntilReady(run) => run.clone(),
            CleanRequest::Kept(_) => {
                self.own(None).await?;
                return self.node.clean(&request).await;
            }
            CleanRequest::Orphans { keep } => {
                let mut keep = keep.clone();
                if planted::is(Planted::OrphansOfTheLiving) {
                    return self.node.clean(&CleanRequest::Orphans { keep }).await;
                }
                keep.extend(self.leases.runs_of_others()?);
                keep.extend(self.leases.pending_undos().into_iter().map(|pending| pending.run));
                self.leases.remove_notes(|alone| !keep.contains(&alone.run))?;
                return self.node.clean(&CleanRequest::Orphans { keep }).await;
            }
        };
        self.own(Some(&run)).await?;
        self.standing.lets_go();
        if self.leases.is_ours(&run) {
            // The replaced data are removed now, so swapping back becomes impossible.
            self.leases.note(&run, self.times.grace, |pending| {
                pending.swapped.clear();
                pending.turn.withhold();
            })?;
        }
        let report = self.node.clean(&request).await?;
        if self
            .leases
            .pending_undos()
            .iter()
            .any(|pending| pending.run == run && !pending.is_grave())
        {
            self.leases.drop_run(&run);
        }
        self.leases.remove_notes(|alone| alone.run == run)?;
        Ok(report)
    }
}
