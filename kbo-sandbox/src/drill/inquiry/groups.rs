//! Reads the offsets of groups.

use std::collections::BTreeMap;

use kbo_core::ports::node::NodeError;
use kbo_core::rehearsal::{Commit, Rehearsal};
use kbo_core::topics::COMMITS;
use kbo_kafka::client::ClientError::NotYet;
use kbo_kafka::client::{Client, ClientError};

use super::{Inquiry, Progress};

impl Inquiry {
    pub(super) fn read_groups(
        &self,
        brokers: &BTreeMap<i32, Client>,
        rehearsal: &mut Rehearsal,
        progress: Progress<'_>,
    ) -> Result<Vec<String>, NodeError> {
        let (mut findings, mut patience) = (vec![], self.patience);
        for (group, commits) in &self.judge.expected.groups {
            let compared = self.retried(&mut patience, progress, || self.compare(brokers, group, commits))?;
            findings.extend(compared.err().map(|why| format!("group {group}: {why}")));
            rehearsal.groups += 1;
            progress(0);
        }
        Ok(findings)
    }

    fn compare(&self, brokers: &BTreeMap<i32, Client>, group: &str, commits: &[Commit]) -> Result<(), ClientError> {
        let first = brokers
            .values()
            .next()
            .ok_or_else(|| NotYet("there is no broker".to_owned()))?;
        let address = first.ask(|broker| broker.coordinator(group))?;
        let member = self.members.iter().find(|member| member.address.to_string() == address);
        let coordinator = member.and_then(|member| brokers.get(&member.id));
        let coordinator = coordinator.ok_or_else(|| NotYet(format!("its coordinator {address} is not started")))?;
        let served = coordinator.ask(|broker| broker.committed(group, None))?;
        let served = served
            .into_iter()
            .map(|(name, position)| (name, position.offset))
            .collect();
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
        let _ = coordinator.ask(|broker| broker.wake(group, partitions.count()));
        Err(NotYet(finding))
    }
}
