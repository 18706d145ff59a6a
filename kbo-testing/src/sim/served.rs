//! What must hold of proofs, holds and producer ids.

use kbo_core::run::machine::Operation;
use kbo_core::run::report::Report;

use super::scenario::{Act, Job};
use super::stage::Stage;

/// The fake Kafka before a command.
pub(super) struct Proofs {
    next_producer_id: i64,
    /// Whether the last command has restored onto stopped nodes.
    is_owed: bool,
}

impl Proofs {
    pub(super) fn new(stage: &Stage) -> Self {
        Self {
            next_producer_id: stage.cluster.serving(|kafka| kafka.next_producer_id),
            is_owed: false,
        }
    }

    /// Checks the report of an act. It `is_calm` if there has been no fault so far.
    pub(super) fn after(
        &mut self,
        stage: &Stage,
        act: &Act,
        report: Option<&Report>,
        is_calm: bool,
    ) -> Result<(), &'static str> {
        let before = std::mem::replace(self, Self::new(stage));
        let kafka = stage.cluster.serving(|kafka| {
            let found = kafka.clone();
            (kafka.was_late, kafka.renewed) = (false, vec![]);
            found
        });
        let is_whole = kafka.is_proven && stage.cluster.world().topics.is_none();
        let Some(report) = report.filter(|report| is_whole && report.outcome.is_done()) else {
            return Ok(());
        };
        let is_served = report.served.as_ref().is_some_and(|served| served.unproven.is_empty());
        let is_restore = is_calm && matches!(act.job, Job::Restore { .. });
        self.is_owed = is_restore && stage.cluster.states().values().all(|state| !state.is_up());
        if self.is_owed {
            // The restore may have moved the ids already.
            self.next_producer_id = before.next_producer_id;
        }
        let starts = is_calm && before.is_owed && act.job == Job::Power(Operation::Start);
        let has_asked = starts || is_restore && !self.is_owed;
        let rules = [
            (
                is_served && kafka.lacks > 0,
                "Kafka lacks records, and the run says that it serves them",
            ),
            (
                has_asked && is_restore && kafka.lacks > 0,
                "Kafka lacks records, and the restore is kept",
            ),
            (
                has_asked && kafka.lacks > 0 && report.attention.is_empty(),
                "Kafka lacks records, and the start does not say so",
            ),
            (
                has_asked && kafka.lacks == 0 && !is_served,
                "without any faults, a restore stays unproven",
            ),
            (
                has_asked && is_restore && act.after >= 30 && (kafka.was_late || report.holds.is_empty()),
                "brokers ran on expired records without a hold",
            ),
            (
                self.is_owed && act.after >= 30 && report.holds.is_empty(),
                "a start by somebody else would find expired records without a hold",
            ),
            (
                has_asked && is_restore && act.after >= 30 && kafka.renewed.is_empty(),
                "offsets that are about to expire have got no new period",
            ),
            (
                has_asked && kafka.next_producer_id <= before.next_producer_id,
                "producer ids are issued again after a restore",
            ),
        ];
        rules
            .into_iter()
            .find(|(is_broken, _)| *is_broken)
            .map_or(Ok(()), |(_, rule)| Err(rule))
    }
}
