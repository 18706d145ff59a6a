//! Reads the offsets of groups.

use std::collections::BTreeMap;

use kbo_core::ports::node::NodeError;
use kbo_core::rehearsal::{Commit, Rehearsal};
use kbo_core::topics::COMMITS;
use kbo_kafka::client::plain::{Plain, Unanswered};

use super::{Inquiry, Progress};

impl Inquiry {
    pub(super) fn read_groups(
        &self,
        brokers: &mut BTreeMap<i32, Plain>,
        rehearsal: &mut Rehearsal,
        progress: Progress<'_>,
    ) -> Result<Vec<String>, NodeError> {
        let (mut findings, mut patience) = (vec![], self.patience);
        for (group, commits) in &self.judge.expected.groups {
            let compared = self.patiently(&mut patience, progress, || self.compare(brokers, group, commits))?;
            findings.extend(compared.err().map(|why| format!("group {group}: {why}")));
            rehearsal.groups += 1;
            progress(0);
        }
        Ok(findings)
    }

    fn compare(&self, brokers: &mut BTreeMap<i32, Plain>, group: &str, commits: &[Commit]) -> Result<(), Unanswered> {
        let not_yet = |why: String| Unanswered { why, may_pass: true };
        let mut first = brokers
            .first_entry()
            .ok_or_else(|| not_yet("there is no broker".to_owned()))?;
        let address = first.get_mut().coordinator(group)?;
        let member = self.members.iter().find(|member| member.address.to_string() == address);
        let coordinator = member.and_then(|member| brokers.get_mut(&member.id));
        let coordinator = coordinator.ok_or_else(|| not_yet(format!("its coordinator {address} is not started")))?;
        let served = coordinator.committed(group)?;
        let Some(finding) = commits.iter().find_map(|commit| commit.difference(&served)) else {
            return Ok(());
        };
        // A coordinator that was loaded after a crash may answer from an earlier state until its next write (docs/instant.md).
        let partitions = self
            .judge
            .expected
            .partitions
            .iter()
            .filter(|log| log.name.topic == COMMITS);
        let _ = coordinator.wake(group, partitions.count());
        Err(not_yet(finding))
    }
}
