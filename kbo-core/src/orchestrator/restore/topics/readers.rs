//! The groups that read a topic whose tail is cut off. Kafka keeps an offset beyond the end, and once the log has grown past it, the group
//! skips the records in between without an error.
//!
//! So every offset beyond the new end goes back to it, whether it is today's or, with `--groups`, the backup's. The offsets change only
//! once the restore is final, so an undo leaves them alone. If kbo dies in between, `kbo recover` commits them, or only names them if
//! consumers have moved on.

use std::collections::BTreeMap;

use super::TopicRestore;
use super::brokers::Brokers;
use crate::orchestrator::run::StepError;
use crate::ports::serving::{GroupState, ServingAnswer, ServingRequest};
use crate::ports::topics::LiveGroup;
use crate::preflight::Finding;
use crate::topics::Committed;

/// Groups in one request.
const AT_ONCE: usize = 50;

pub(super) fn offset_in(state: &GroupState, topic: &str, partition: i32) -> Option<i64> {
    let GroupState::Offsets(offsets) = state else {
        return None;
    };
    offsets.get(topic)?.get(&partition).copied()
}

pub(super) fn offset_among(offsets: Option<&Vec<Committed>>, topic: &str, partition: i32) -> Option<i64> {
    let found = offsets?
        .iter()
        .find(|one| one.topic == topic && one.partition == partition);
    found.map(|one| one.offset)
}

impl Brokers<'_> {
    /// Refusals for the groups that could end up beyond a cut.
    pub(super) async fn readers(&self, groups: &[LiveGroup]) -> Result<Vec<Finding>, StepError> {
        let mut findings = self.denials().await?;
        let groups = groups.iter().filter(|group| group.shares.is_empty());
        let states = self
            .states(groups.clone().map(|group| group.name.clone()).collect())
            .await?;
        for (group, state) in groups.filter_map(|group| Some((group, states.get(&group.name)?))) {
            let kept = self.plan.topics.values().filter(|topic| !topic.is_created);
            let why = kept.flat_map(|topic| &topic.partitions).find_map(|(_, staged)| {
                let (name, planned) = (&staged.name, self.plan.groups.get(&group.name));
                let offset = offset_in(state, &name.topic, name.number)?;
                if group.has_members && planned.is_none() {
                    return Some(format!("has members, which may read {name} beyond the cut"));
                }
                let stays = offset_among(planned, &name.topic, name.number).is_none();
                (stays && offset > staged.end).then(|| format!("has passed the cut of {name} since kbo looked at it"))
            });
            findings.extend(why.map(|why| {
                let finding = Finding::refusal(format!("the group {} {why}", group.name));
                finding
                    .hint("stop its consumers, and run the command again")
                    .of_clients()
            }));
        }
        Ok(findings)
    }

    /// Refusals for the groups whose offsets kbo may not commit.
    async fn denials(&self) -> Result<Vec<Finding>, StepError> {
        let brokers = self.o.cluster.select(|node| self.plan.brokers.contains_key(&node.name));
        let mut findings = vec![];
        for (name, offsets) in &self.plan.groups {
            let request = ServingRequest::MayRenew([(name.clone(), offsets.clone())].into());
            if let ServingAnswer::Groups(states) = self.o.ask_any(&brokers, &request).await?
                && let Some(GroupState::Denied(why)) = states.get(name)
            {
                let finding = Finding::refusal(format!("kbo may not take the group {name} back: {why}"));
                findings.push(finding.hint("give kbo's principal READ on the group and its topics"));
            }
        }
        Ok(findings)
    }

    /// Whether no consumer has changed an offset that the plan sets, so that a recovery may still do it.
    pub(super) async fn are_groups_unmoved(&self, restore: &TopicRestore<'_>) -> bool {
        let Ok(states) = self.states(self.plan.groups.keys().cloned().collect()).await else {
            return false;
        };
        let topics = self.plan.topics.iter();
        let last: BTreeMap<_, _> = topics
            .filter_map(|(name, topic)| Some((name, restore.last_offsets(name, topic.former.as_ref()?))))
            .collect();
        states.iter().all(|(group, state)| {
            self.plan.groups.get(group).into_iter().flatten().all(|one| {
                let former = last.get(&one.topic).and_then(|groups| groups.get(group));
                let before = offset_among(former, &one.topic, one.partition);
                [None, before, Some(one.offset)].contains(&offset_in(state, &one.topic, one.partition))
            })
        })
    }

    /// What the coordinators say of these groups.
    pub(super) async fn states(&self, mut names: Vec<String>) -> Result<BTreeMap<String, GroupState>, StepError> {
        let (mut states, from) = (BTreeMap::new(), self.o.clock.monotonic());
        loop {
            for node in self.configured() {
                for some in names.chunks(AT_ONCE) {
                    if let ServingAnswer::Groups(told) =
                        self.o.ask_node(node, &ServingRequest::Groups(some.to_vec())).await?
                    {
                        states.extend(told);
                    }
                }
                names.retain(|name| !states.contains_key(name));
            }
            let Some(name) = names.first() else { return Ok(states) };
            self.pause(from, &format!("the group {name} has no coordinator that answers"))
                .await?;
        }
    }
}
