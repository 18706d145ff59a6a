//! Compares the offsets of groups with the backup, and gives those that would expire a new period.
//!
//! Kafka deletes a group's offsets `offsets.retention.minutes` after its last use, which may be long ago in a backup. kbo commits the same
//! offsets again, which drops their leader epochs. A group of the new protocols still has the backup's members, so kbo first waits for
//! their sessions to end. The offsets that a restore of topics commits get a new period too.
//!
//! A classic group expires by the time at which it became empty, whatever is committed later. So kbo joins it for some milliseconds, after
//! `group.initial.rebalance.delay.ms` but 4 s at most. A consumer with its own assignor that joins just then has to be started again.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;

use super::{Restore, having};
use crate::inventory::Node;
use crate::orchestrator::Orchestrator;
use crate::ports::serving::{GroupState, Recipient, ServingAnswer, ServingRequest};
use crate::preflight::Finding;
use crate::restore::served::{Expectation, Served};
use crate::text::some_of;
use crate::topics::Committed;

/// Groups in one request.
const AT_ONCE: usize = 50;
/// Members in a backup count until their session has ended, after 45 s by default. Those that stay longer are alive.
const SESSION: Duration = Duration::from_secs(60);

fn offsets_of(expectation: &Expectation, names: &[String]) -> BTreeMap<String, Vec<Committed>> {
    let with_offsets = |name: &String| (name.clone(), expectation.groups.get(name).cloned().unwrap_or_default());
    names.iter().map(with_offsets).collect()
}

/// The groups that are denied, each with the reason.
fn denials(states: BTreeMap<String, GroupState>) -> impl Iterator<Item = String> {
    states.into_iter().filter_map(|(name, state)| match state {
        GroupState::Denied(why) => Some(format!("{name} ({why})")),
        _ => None,
    })
}

impl Orchestrator {
    /// The warning about those of the groups that today's cluster would not let kbo renew.
    pub(super) async fn unrenewable(
        &self,
        up: &[&Node],
        expectation: &Expectation,
        names: &[String],
    ) -> Option<Finding> {
        let (brokers, mut denied) = (having(up, Recipient::Broker), vec![]);
        for some in names.chunks(AT_ONCE) {
            let request = ServingRequest::MayRenew(offsets_of(expectation, some));
            let Ok(ServingAnswer::Groups(states)) = self.ask_any(&brokers, &request).await else {
                break;
            };
            denied.extend(denials(states));
        }
        let text = format!(
            "kbo cannot renew the offsets of {}: they may expire at Kafka's first check",
            some_of(&denied)
        );
        (!denied.is_empty()).then(|| {
            Finding::warning(text)
                .hint("`kbo topics --groups` shows them; kbo's principal needs READ on the groups and their topics")
        })
    }
}

impl Restore<'_> {
    /// Adds these groups to what is served, or to what is unproven.
    pub(super) async fn compare_groups(&self, expectation: &Expectation, mut names: Vec<String>, served: &mut Served) {
        let mut reasons = vec![];
        for is_last in [false, true] {
            let mut states = self
                .ask_coordinators(&names, |some| ServingRequest::Groups(some.to_vec()))
                .await;
            reasons.clear();
            names.retain(|name| {
                let state = states.remove(name);
                self.state().is_unasked |= is_last && !matches!(state, Some(GroupState::Offsets(_)));
                let reason = expectation.fault_of_group(name, state);
                served.groups += usize::from(reason.is_none());
                reasons.extend(reason.clone());
                reason.is_some()
            });
            if names.is_empty() || is_last {
                break;
            }
            // A coordinator that hangs serves older offsets.
            Box::pin(self.wake_coordinators()).await;
        }
        (served.unproven).extend((!reasons.is_empty()).then(|| format!("of the groups, {}", some_of(&reasons))));
    }

    /// Removes the members that the backup has left in its groups. A companion would wait for their sessions to end.
    pub(super) async fn dismiss_members(&self) {
        let brokers = having(&self.run.up(), Recipient::Broker);
        let asked = brokers
            .iter()
            .map(async |node| self.o.ask_any(&[node], &ServingRequest::Dismiss).await);
        let mut reasons = vec![];
        for answer in join_all(asked).await {
            match answer {
                Ok(ServingAnswer::Groups(states)) => reasons.extend(denials(states)),
                answer => reasons.extend(answer.err().map(|error| error.to_string())),
            }
        }
        if !reasons.is_empty() {
            self.run.warn(format!(
                "companions may have to wait until the sessions of the backup's consumers have ended: {}",
                some_of(&reasons)
            ));
        }
    }

    pub(super) async fn renew_groups(&self) {
        let (expectation, names) = (self.expectation(), self.state().renewing.clone());
        let left = self.renew(names.clone(), &expectation).await;
        let mut served = self.state().served.take().unwrap_or_default();
        self.compare_groups(&expectation, names, &mut served).await;
        let mut serving = self.state();
        serving.served = Some(served);
        // After an interruption the next start sees to those that still have members.
        serving.renewing = if self.o.cancel.is_asked() { left } else { vec![] };
    }

    /// Gives groups a new period, with their offsets in `expectation`. Returns those that are in use, or whose old members are not gone yet.
    pub(super) async fn renew(&self, mut left: Vec<String>, expectation: &Expectation) -> Vec<String> {
        let period_ms = self.state().settings.defaults.offsets_ms;
        let request = |some: &[String]| ServingRequest::Renew {
            groups: offsets_of(expectation, some),
            period_ms,
        };
        let (mut failed, from) = (vec![], self.o.clock.monotonic());
        while !left.is_empty() {
            let mut states = self.ask_coordinators(&left, request).await;
            left.retain(|name| match states.remove(name) {
                Some(GroupState::Offsets(_)) => false,
                Some(GroupState::Busy) => true,
                state => {
                    let why = match &state {
                        Some(GroupState::Denied(why)) => why,
                        _ => "no coordinator answers",
                    };
                    failed.push(format!("{name} ({why})"));
                    false
                }
            });
            if !left.is_empty() && (self.o.cancel.is_asked() || !self.o.waits(from, SESSION).await) {
                break;
            }
        }
        if !failed.is_empty() {
            self.run.attend(format!(
                "the offsets of these groups may expire at Kafka's next check, because kbo cannot renew them: {}; `kbo topics --groups` shows them",
                some_of(&failed)
            ));
        }
        left
    }

    /// Asks all brokers until each group's coordinator has answered, or nothing changes any more.
    async fn ask_coordinators(
        &self,
        names: &[String],
        request: impl Fn(&[String]) -> ServingRequest,
    ) -> BTreeMap<String, GroupState> {
        let brokers = having(&self.run.up(), Recipient::Broker);
        let (mut states, mut from) = (BTreeMap::new(), self.o.clock.monotonic());
        loop {
            let open: Vec<String> = names
                .iter()
                .filter(|name| !states.contains_key(*name))
                .cloned()
                .collect();
            let (known, mut may_answer) = (states.len(), false);
            for some in open.chunks(AT_ONCE) {
                let request = request(some);
                for answer in join_all(brokers.iter().map(|node| self.o.ask_node(&node.name, &request))).await {
                    may_answer |= answer.is_ok();
                    if let Ok(ServingAnswer::Groups(told)) = answer {
                        states.extend(told);
                    }
                }
            }
            if states.len() > known {
                from = self.o.clock.monotonic();
            }
            if states.len() >= names.len() || !may_answer || !self.o.waits(from, self.patience()).await {
                return states;
            }
        }
    }
}
