//! Findings about ownership: a live run of another centre has the node to itself, and dead runs are undone first.

use super::Judge;
use crate::inventory::Member;
use crate::ports::node::{LeaseFacts, NodeFacts};

impl Judge<'_> {
    pub(super) fn owners(&mut self, node: Member<'_>, facts: &NodeFacts) {
        for lease in &facts.leases {
            let ours = self.is_ours(lease);
            if lease.is_alive && !ours {
                let what = match lease.window_open {
                    true => "the node is down for it, or runs on data that may be swapped back",
                    false => "it is working on the node",
                };
                let text = format!("belongs to a living run of another kbo: {}; {what}", lease.holder());
                let hint = "wait until that run ends, or stop it on the machine where it runs; it uses a different store than this kbo.toml";
                self.refuse(node, text).advise(hint);
            } else if !lease.is_alive && lease.window_open && !ours {
                let text = format!("a dead run has to be undone on it: {}", lease.holder());
                let hint = "`kbo recover` or the next run does this first";
                self.warn(node, text).advise(hint);
            }
        }
    }

    /// Runs of this store are kept apart by its lock and journals.
    fn is_ours(&self, lease: &LeaseFacts) -> bool {
        let of_the_same = |owner: &crate::ports::node::Owner| owner.is_of_the_same_centre(self.input.asker);
        self.input.known.contains(&lease.run) || lease.owner.as_ref().is_some_and(of_the_same)
    }
}
