//! Waits for the cluster of a rehearsal.

use std::collections::BTreeMap;
use std::time::Instant;

use kbo_core::ports::node::{NodeError, NodeErrorKind, PartitionState};

use super::{Judge, PAUSE, Progress};
use crate::drill::expected::Log;
use crate::drill::logs;
use crate::drill::setup::Member;
use crate::kafka::Plain;

/// Records by which a voter may be behind. The leader appends two each second.
const VOTER_LAG: i64 = 100;

impl Judge {
    /// Waits until every broker serves, every voter follows, and every partition has a leader and all replicas in sync. Returns why that
    /// has not happened.
    pub(super) fn operational(
        &self,
        brokers: &BTreeMap<i32, Plain>,
        progress: Progress<'_>,
    ) -> Result<Vec<String>, NodeError> {
        let (mut deadline, mut fewest, mut loaded) = (Instant::now() + self.ready_timeout, usize::MAX, 0);
        loop {
            let ended = self.ended()?;
            if !ended.is_empty() {
                return Ok(ended);
            }
            let looked = self.look(brokers);
            match &looked {
                Ok(lacking) if lacking.is_empty() => return Ok(vec![]),
                Ok(lacking) if lacking.len() < fewest => {
                    (deadline, fewest) = (Instant::now() + self.patience, lacking.len())
                }
                _ => {}
            }
            if Instant::now() > deadline {
                // After an instant backup the brokers recover every partition, here all on one disk.
                let before = std::mem::replace(
                    &mut loaded,
                    self.members.iter().map(|member| logs::loaded(&member.name)).sum(),
                );
                if looked.is_ok() || loaded == before {
                    return self.given_up(looked);
                }
                deadline = Instant::now() + self.patience;
            }
            progress(0);
            std::thread::sleep(PAUSE);
        }
    }

    /// What the cluster lacks, or why a broker does not serve.
    fn look(&self, brokers: &BTreeMap<i32, Plain>) -> Result<Vec<String>, String> {
        let mut most = vec![];
        for (id, broker) in brokers {
            let view = broker.partitions();
            let view = view.map_err(|error| format!("{}: it does not serve: {}", self.name(*id), error.why))?;
            most = std::cmp::max_by_key(most, self.lacking(&view), Vec::len);
        }
        if let Some(broker) = brokers.values().next() {
            let quorum = broker
                .quorum()
                .map_err(|error| format!("the quorum does not answer: {}", error.why))?;
            let is_behind = |(id, end): &&(i32, i64)| {
                (*end < 0 || end + VOTER_LAG < quorum.high_watermark)
                    && self.members.iter().any(|member| member.id == *id)
            };
            let behind = quorum.voters.iter().filter(is_behind);
            most.extend(behind.map(|(id, _)| format!("{}: it does not follow the quorum's leader", self.name(*id))));
        }
        Ok(most)
    }

    fn given_up(&self, looked: Result<Vec<String>, String>) -> Result<Vec<String>, NodeError> {
        let said = |member: &Member| Some(format!("{}: {}", member.name, logs::errors(&member.name)?));
        let errors: Vec<String> = self.members.iter().filter_map(said).collect();
        match looked {
            Ok(lacking) => Ok([lacking, errors].concat()),
            Err(why) if errors.is_empty() => {
                let text = format!("the cluster is not up in time, and no node has logged an error: {why}");
                let hint = "on a slow machine, raise kafka.ready_timeout_seconds; --keep leaves the nodes' logs";
                Err(NodeError::new(NodeErrorKind::TimedOut, text).hint(hint))
            }
            Err(why) => Ok([errors, vec![why]].concat()),
        }
    }

    /// What a broker's view of the partitions lacks.
    fn lacking(&self, view: &[PartitionState]) -> Vec<String> {
        let view: BTreeMap<_, _> = view
            .iter()
            .map(|state| ((&state.topic, state.partition), state))
            .collect();
        let lacks = |log: &Log| {
            let name = &log.name;
            let Some(state) = view.get(&(&name.topic, name.number)) else {
                return Some(format!("{name}: the cluster does not have it"));
            };
            // A reassignment that was under way may have ended.
            let behind = log
                .brokers
                .iter()
                .find(|id| state.replicas.contains(id) && !state.isr.contains(id));
            match behind {
                _ if state.leader < 0 => Some(format!("{name}: it has no leader")),
                behind => behind.map(|id| format!("{}: {name}: its replica does not get in sync", self.name(*id))),
            }
        };
        self.expected.partitions.iter().filter_map(lacks).collect()
    }
}
