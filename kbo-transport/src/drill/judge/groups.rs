//! Compares the offsets of groups.

use std::collections::BTreeMap;

use kbo_core::ports::node::NodeError;
use kbo_core::rehearsal::Rehearsal;
use kbo_core::topics::COMMITS;

use super::{Judge, Progress};
use crate::drill::expected::Commit;
use crate::kafka::{Plain, Unanswered};

impl Judge {
    pub(super) fn read_groups(
        &self,
        brokers: &mut BTreeMap<i32, Plain>,
        rehearsal: &mut Rehearsal,
        progress: Progress<'_>,
    ) -> Result<Vec<String>, NodeError> {
        let (mut findings, mut patience) = (vec![], self.patience);
        for (group, commits) in &self.expected.groups {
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
        let of = |commit: &Commit| served.get(&commit.partition).copied().unwrap_or(-1);
        let Some(wrong) = commits.iter().find(|commit| !commit.admits(of(commit))) else {
            return Ok(());
        };
        // A coordinator that was loaded after a crash may answer from an earlier state until its next write (docs/instant.md).
        let partitions = self.expected.partitions.iter().filter(|log| log.name.topic == COMMITS);
        let _ = coordinator.wake(group, partitions.count());
        let (served, partition, offset) = (of(wrong), &wrong.partition, wrong.offset);
        Err(not_yet(format!(
            "Kafka has it at offset {served} of {partition}, the backup at {offset}"
        )))
    }
}
