//! The groups that read a restored topic: where they stand, and whether kbo can set their offsets.
//!
//! Offsets change only once the restore is final, so an undo leaves them alone. Kafka takes none for a group with members, so those are
//! refused beforehand. If kbo dies in between, `kbo recover` sets the offsets, or only names them if consumers have moved on.

use std::collections::BTreeMap;

use super::brokers::Brokers;
use crate::orchestrator::run::StepError;
use crate::plan::{GroupKind, Offsets, PlannedTopic, PlannedTopics, offset_of, set_offset};
use crate::ports::serving::{GroupState, ServingAnswer, ServingRequest};
use crate::ports::topics::LiveGroup;
use crate::preflight::Finding;
use crate::topics::Committed;

/// Groups in one request.
const AT_ONCE: usize = 50;

/// The offsets of groups by topic and partition, as their coordinators tell them.
pub(super) type Standings = BTreeMap<(GroupKind, String), BTreeMap<String, BTreeMap<i32, i64>>>;

pub(super) fn of_share_groups(groups: &[LiveGroup]) -> Standings {
    let sharing = groups.iter().filter(|group| !group.shares.is_empty());
    sharing
        .map(|group| ((GroupKind::Share, group.name.clone()), group.shares.clone()))
        .collect()
}

/// Puts these offsets into the plan's topics of today.
pub(super) fn update(plan: &mut PlannedTopics, standings: &Standings) {
    for ((kind, group), topics) in standings {
        for (name, offsets) in topics {
            let former = plan.topics.get_mut(name).and_then(|topic| topic.former.as_mut());
            let Some(former) = former else { continue };
            for (partition, offset) in offsets {
                set_offset(
                    former.offsets_mut(*kind),
                    group,
                    Committed::at(name, *partition, *offset),
                );
            }
        }
    }
}

impl Brokers<'_> {
    /// Refusals for the groups whose offsets kbo could not make fit. `now` is the plan with the present ends of the topics.
    pub(super) async fn readers(&self, mut now: PlannedTopics) -> Result<Vec<Finding>, StepError> {
        let groups = self.groups().await?;
        if now.topics.values().any(PlannedTopic::loses_any_records) {
            update(&mut now, &self.standings(&groups).await?);
        }
        let mut findings = self.denials(&now.due(GroupKind::Consumer)).await?;
        for kind in GroupKind::ALL {
            let (due, readers) = (now.due(kind), now.readers(kind));
            for LiveGroup { name, .. } in groups.iter().filter(|group| group.has_members) {
                let why = if due.contains_key(name) {
                    "which have to leave before kbo sets its offsets".to_owned()
                } else if let Some(partition) = readers.get(name) {
                    format!("which may read beyond the restored end of {partition}")
                } else {
                    continue;
                };
                let finding = Finding::refusal(format!("the {} has members, {why}", kind.name(name)));
                let hint = "stop its consumers, and run the command again";
                findings.push(finding.hint(hint).of_clients());
            }
        }
        Ok(findings)
    }

    /// Refusals for the groups whose offsets kbo may not commit.
    async fn denials(&self, due: &Offsets) -> Result<Vec<Finding>, StepError> {
        let brokers = self.o.cluster.select(|node| self.plan.brokers.contains_key(&node.name));
        let mut findings = vec![];
        for (name, offsets) in due {
            let request = ServingRequest::MayRenew([(name.clone(), offsets.clone())].into());
            if let ServingAnswer::Groups(states) = self.o.ask_any(&brokers, &request).await?
                && let Some(GroupState::Denied(why)) = states.get(name)
            {
                let finding = Finding::refusal(format!("kbo may not set the offsets of the group {name}: {why}"));
                findings.push(finding.hint("give kbo's principal READ on the group and its topics"));
            }
        }
        Ok(findings)
    }

    /// Whether no consumer has changed an offset that is due since the run has `seen` it, so that a recovery may still set it.
    pub(super) async fn are_groups_unmoved(&self, seen: &PlannedTopics) -> Result<bool, StepError> {
        let names = seen.due(GroupKind::Consumer).into_keys().collect();
        let mut standings = self.committed(names).await?;
        standings.extend(of_share_groups(&self.groups().await?));
        Ok(GroupKind::ALL.into_iter().all(|kind| {
            seen.due(kind).into_iter().all(|(group, offsets)| {
                let topics = standings.get(&(kind, group.clone()));
                offsets.iter().all(|one| {
                    let former = seen.topics.get(&one.topic).and_then(|topic| topic.former.as_ref());
                    let before =
                        former.and_then(|former| offset_of(former.offsets(kind), &group, &one.topic, one.partition));
                    let now = topics.and_then(|topics| topics.get(&one.topic)?.get(&one.partition).copied());
                    [None, before, Some(one.offset)].contains(&now.filter(|now| *now >= 0))
                })
            })
        }))
    }

    /// Where these groups stand.
    pub(super) async fn standings(&self, groups: &[LiveGroup]) -> Result<Standings, StepError> {
        let committing = groups.iter().filter(|group| group.shares.is_empty());
        let mut standings = self
            .committed(committing.map(|group| group.name.clone()).collect())
            .await?;
        standings.extend(of_share_groups(groups));
        Ok(standings)
    }

    /// The committed offsets of those of the groups that kbo may describe.
    async fn committed(&self, mut names: Vec<String>) -> Result<Standings, StepError> {
        let (mut standings, from) = (Standings::new(), self.o.clock.monotonic());
        loop {
            for node in self.configured() {
                for some in names.clone().chunks(AT_ONCE) {
                    let request = ServingRequest::Groups(some.to_vec());
                    let ServingAnswer::Groups(told) = self.o.ask_node(node, &request).await? else {
                        continue;
                    };
                    names.retain(|name| !told.contains_key(name));
                    for (name, state) in told {
                        if let GroupState::Offsets(offsets) = state {
                            standings.insert((GroupKind::Consumer, name), offsets);
                        }
                    }
                }
            }
            let Some(name) = names.first() else {
                return Ok(standings);
            };
            self.pause(from, &format!("the group {name} has no coordinator that answers"))
                .await?;
        }
    }
}
