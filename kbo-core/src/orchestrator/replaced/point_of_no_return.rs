//! The point of no return, after which a run does not bring the replaced data back.
//!
//! Either all nodes keep the swapped data or none does:
//!
//! 1. Each node confirms that it is still swapped for this run.
//! 2. Each node agrees to keep the data. From then on it does not swap back on its own.
//! 3. The journal records that all have agreed. This is the point of no return.
//! 4. The nodes end their leases.
//!
//! If a node does not agree, the whole run is undone. If a node has agreed but cannot be told to end its lease, it runs
//! on the restored data until `kbo recover` reaches it.
//!
//! A line whose write has failed may be in the journal all the same. So if step 3 ends in doubt, the run changes nothing more and
//! leaves the decision to `kbo recover`, which would not know of an undo.

use std::collections::BTreeMap;
use std::time::Duration;

use super::ReplacedData;
use crate::ids::NodeName;
use crate::inventory::Dataset;
use crate::orchestrator::requests::FIRST_PAUSE;
use crate::orchestrator::run::{Halt, StepError, wrong};
use crate::planted::{self, Planted};
use crate::ports::node::{NodeError, NodeTransport};
use crate::run::journal::Entry;

impl ReplacedData<'_> {
    /// The point of no return, passed by all nodes or none.
    pub(crate) async fn pass_point_of_no_return(&self) -> Result<(), Halt> {
        let (run, id) = (self.run, self.run.id());
        // No node waits for an answer longer than its grace period.
        let within = self.o.settings.lease_grace;
        let what = "keep the new data";
        let held = run
            .on_concerned(|name, node| async move { self.confirm(&name, &*node, within).await })
            .await;
        self.all_succeed(what, held)?;
        let agreed = run
            .on_concerned(|_, node| async move {
                let agreed = self.o.persistently(within, || node.agree(id)).await;
                agreed.map_err(StepError::from)
            })
            .await;
        self.all_succeed(what, agreed)?;
        let at = self.o.clock.now();
        let keeping = self.run.journal(Entry::Keeping { at }).await;
        keeping.map_err(|error| self.run.fail(what, None, &error.into()))?;
        self.state().may_be_kept = true;
        if self.run.journal(Entry::Kept { at }).await.is_err() {
            let kept = self.run.journal(Entry::Kept { at }).await;
            kept.map_err(|error| self.run.fail(what, None, &error.into()))?;
        }
        if !planted::is(Planted::NoPointOfNoReturn) {
            self.end_leases(within).await;
        }
        Ok(())
    }

    /// Fails if the line that keeps the run may be in the journal, although the store has not confirmed it.
    pub(crate) fn allow_undo(&self) -> Result<(), Halt> {
        if !self.state().may_be_kept || self.entries.is_kept() {
            return Ok(());
        }
        let text = "the store has not confirmed that the new data stay, so all nodes have them for now".to_owned();
        let hint = "once the store works, `kbo recover` keeps them or brings the old data back; let no client write before that";
        Err(self.run.fail("undo", None, &wrong(text, hint)))
    }

    /// Confirms that a node is still swapped for this run.
    async fn confirm(&self, name: &NodeName, node: &dyn NodeTransport, within: Duration) -> Result<(), StepError> {
        let held = self.o.persistently(within, || node.holds(self.run.id())).await?;
        let wanted: Vec<Dataset> = self.plan.swapped_datasets(name);
        if wanted.iter().all(|dataset| held.swapped.contains(dataset)) {
            return Ok(());
        }
        Err(NodeError::lease_lost(name, self.run.id()).into())
    }

    fn all_succeed(&self, what: &str, answers: Vec<(NodeName, Result<(), StepError>)>) -> Result<(), Halt> {
        let mut ended = Ok(());
        for (name, answer) in answers {
            if let Err(error) = answer {
                ended = Err(self.run.fail(what, Some(&name), &error));
            }
        }
        ended
    }

    /// Ends the leases of a run that is kept. A node that cannot be reached has agreed, so it keeps its data. It is
    /// tried again at the end.
    pub(crate) async fn end_leases(&self, within: Duration) -> bool {
        let (run, id) = (self.run, self.run.id());
        let forgotten = run
            .on_concerned(|_, node| async move { self.o.persistently(within, || node.end_lease(id)).await })
            .await;
        let failed = forgotten
            .into_iter()
            .filter_map(|(name, answer)| Some((name, answer.err()?)));
        let open_leases: BTreeMap<NodeName, NodeError> = failed.collect();
        let whole = open_leases.is_empty();
        self.state().open_leases = open_leases;
        whole
    }

    /// Last attempt to tell the remaining nodes that the run is kept. Returns whether all of them know.
    pub(crate) async fn is_known_to_all(&self) -> bool {
        let all_know = self.state().open_leases.is_empty();
        if all_know || self.end_leases(FIRST_PAUSE).await {
            return true;
        }
        let left = self.state().open_leases.clone();
        for (name, error) in left {
            let text = format!(
                "{name} could not be told that the cluster keeps the new data: {error}. It swaps nothing back by \
                 itself and starts on the new data; its lease and the replaced data stay there until `kbo recover` reaches it"
            );
            self.run.fail("end the lease", Some(&name), &StepError::Other(text));
        }
        false
    }
}
