//! Controllers that an undo cannot reach, and that may come back on the restored data.
//!
//! Once kbo has ended, the agents would take such a controller's silence for a stop, and start their nodes on the old data. It could then
//! win an election, and overwrite their metadata. So they are told to wait for `kbo recover`.

use std::collections::BTreeSet;

use super::Undo;
use super::takeover::KNOWN_SILENT;
use crate::ids::NodeName;
use crate::orchestrator::run::hurry::HURRIED_END;
use crate::ports::node::Claim;
use crate::run::cancel::Urgency;

impl Undo<'_> {
    /// Whether it is a controller that may have the data of the restore. Its machine may start it on them even if kbo has not.
    pub(super) fn may_have_restored_metadata(&self, name: &NodeName) -> bool {
        self.run.is_replaced_voter(name) && self.has_to_swap_back(name)
    }

    /// Tells all nodes but the `silent` ones.
    pub(super) async fn tell_if_a_controller_is_among(&self, silent: &BTreeSet<NodeName>) {
        if silent.iter().any(|name| self.may_have_restored_metadata(name)) {
            let claim = Claim {
                running_voters: 0,
                ..self.run.claim_of(true).await
            };
            self.claim_all_but(silent, &claim).await;
        }
    }

    /// The last act of an undo that has failed. A controller may have been lost since its claim, or have answered that without an engine.
    pub(crate) async fn tell_of_lost_controllers(&self) {
        if !self.run.is_undoing() {
            return;
        }
        let members = self.o.cluster.members().map(|member| member.name());
        let restored: Vec<&NodeName> = members.filter(|name| self.may_have_restored_metadata(name)).collect();
        let look = |limit| self.look_within(limit, restored.clone());
        let looks = tokio::select! {
            biased;
            // That leaves time for the claims.
            () = self.o.cancel.reached(Urgency::Hurry) => look(HURRIED_END / 2).await,
            looks = look(KNOWN_SILENT) => looks,
        };
        let silent = restored.into_iter().filter(|name| looks.of(name).is_none());
        self.tell_if_a_controller_is_among(&silent.cloned().collect()).await;
    }
}
