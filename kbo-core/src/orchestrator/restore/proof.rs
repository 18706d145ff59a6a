//! Compares what the brokers serve with the backup.
//!
//! A partition has to reach its committed end: its high watermark in the backup, or the offset that all replicas had reached if that is
//! higher. A group needs only the commits that had reached every replica in sync. Replaced data have no index, so a return to them is
//! compared with the ends of their log files.
//!
//! A proof in a later start undoes nothing. Once clients have used the cluster, a difference is no fault. So it only leaves the restore
//! unproven if all brokers have been in service since, or if somebody else started them more than 15 minutes ago.

use std::time::Duration;

use futures_util::future::join_all;

use super::{Restore, having};
use crate::backups::health::{Check, Verdict};
use crate::orchestrator::note;
use crate::orchestrator::run::{StepError, wrong};
use crate::planted::{self, Planted};
use crate::ports::serving::{Recipient, ServingAnswer, ServingRequest};
use crate::restore::served::{AT_ONCE, Comparison, Expectation, Served};
use crate::text::some_of;

/// How long the proof waits without progress. A broker answers before it knows its topics, and leads them later still.
const PATIENCE: Duration = Duration::from_secs(30);
/// The same if brokers are down, whose partitions may stay without a leader.
const BRIEF: Duration = Duration::from_secs(10);

impl Restore<'_> {
    /// Fails if Kafka certainly does not serve the backup, and the run can still be undone.
    pub(super) async fn prove(&self) -> Result<(), StepError> {
        let expectation = self.expectation();
        let mut comparison = Comparison::new(&expectation);
        let silence = self.compare(&mut comparison, self.patience()).await;
        let faults = comparison.faults();
        let mut served = comparison.served(silence.as_deref());
        let was_in_service = self.facts.serving.was_in_service;
        self.state().is_unasked = !comparison.has_asked_all();
        // Only a restore knows that nothing but the backup has been in the log dirs.
        let is_verdict = if faults.is_empty() {
            served.unproven.is_empty()
        } else {
            // A reset may have reused a segment that has rotted since it was verified.
            self.run.is_restore() && !self.facts.serving.options.trusts_verified
        };
        if is_verdict {
            self.state().verdict = Some(Verdict::of(Check::Served, "restore", &faults));
        }
        if was_in_service && !faults.is_empty() {
            served.unproven = vec![format!("the cluster has been in use since, and {}", some_of(&faults))];
        } else if !faults.is_empty() && !planted::is(Planted::ProofIgnored) {
            let text = format!("Kafka does not serve the restored data: {}", some_of(&faults));
            if self.run.is_restore() {
                let hint = "look for these names in the brokers' logs; to keep such a restore outside Kubernetes, run `kbo stop`, the restore with the backup's id, and `kbo start`";
                self.state().lacks_topics = !comparison.is_short();
                return Err(wrong(text, hint));
            }
            self.run.attend(format!(
                "{text}; if brokers have run since the restore, their clients may have changed that"
            ));
            served.unproven = vec!["Kafka does not serve all of it".to_owned()];
        }
        let aging = expectation.aging(self.o.clock.now(), self.state().settings.defaults);
        let at_risk: Vec<String> = expectation.needed(&aging).into_iter().map(|hold| hold.topic).collect();
        let holds = self.planned_serving().is_some_and(|planned| !planned.lets_expire);
        let deleted = comparison.deleted.iter();
        // Clients may explain it, but the replaced data may just as well be the only ones with records.
        let has_expired = was_in_service && at_risk.iter().any(|topic| comparison.deleted.contains_key(topic));
        self.state().is_disproven = !self.run.is_restore() && (has_expired || !faults.is_empty());
        let (early, due): (Vec<_>, Vec<_>) = deleted.partition(|(topic, _)| holds && at_risk.contains(topic));
        let listed = |topics: Vec<(_, &Vec<String>)>| {
            let partitions: Vec<String> = topics.into_iter().flat_map(|(_, lines)| lines.clone()).collect();
            (!partitions.is_empty()).then(|| some_of(&partitions))
        };
        if let Some(partitions) = listed(early) {
            self.run.attend(format!(
                "Kafka was faster than the hold, and has deleted restored records: {partitions}; `kbo cat` reads them from the backup"
            ));
        }
        if let Some(partitions) = listed(due).filter(|_| !was_in_service || has_expired) {
            let text = format!("Kafka has deleted restored records already: {partitions}");
            self.run.warn(text);
        }
        if !holds && !was_in_service {
            served.expiring = at_risk;
        }
        let renewing = if holds { expectation.expiring(&aging) } else { vec![] };
        let others = expectation.groups.keys().filter(|name| !renewing.contains(name));
        self.compare_groups(&expectation, others.cloned().collect(), &mut served)
            .await;
        let mut serving = self.state();
        serving.is_final = !faults.is_empty() || expectation.doubt.is_some() && comparison.open().is_empty();
        (serving.served, serving.renewing) = (Some(served), renewing);
        Ok(())
    }

    /// Adds the proof to the record of the backup's health. The store may take long for that, so the run has ended by now.
    pub(crate) async fn note_proof(&self) {
        let verdict = self.state().verdict.take();
        if let Some((verdict, backup)) = verdict.zip(self.facts.serving.backup.as_ref()) {
            note(&*self.o.store, backup, &verdict).await;
        }
    }

    pub(crate) fn patience(&self) -> Duration {
        if self.are_all_brokers_up() { PATIENCE } else { BRIEF }
    }

    /// Asks the brokers until all is judged, or nothing changes any more. Returns why a broker has not answered the last time.
    pub(crate) async fn compare(&self, comparison: &mut Comparison<'_>, patience: Duration) -> Option<String> {
        let brokers = having(&self.run.up(), Recipient::Broker);
        let mut from = self.o.clock.monotonic();
        loop {
            let (left, mut silence, mut may_answer) = (comparison.left(), None, false);
            let begun = self.o.clock.monotonic();
            for asked in comparison.open().chunks(AT_ONCE) {
                let request = ServingRequest::Topics(asked.to_vec());
                for answer in join_all(brokers.iter().map(|node| self.o.ask_node(&node.name, &request))).await {
                    may_answer |= answer.is_ok();
                    match answer {
                        Ok(ServingAnswer::Topics(told)) => comparison.answer(asked, &told),
                        Ok(ServingAnswer::NotYet(why)) => silence = Some(why),
                        Ok(other) => silence = Some(format!("unexpected answer {other:?}")),
                        Err(error) => silence = Some(error.to_string()),
                    }
                }
            }
            let seconds = self.o.elapsed(begun).as_secs_f64();
            tracing::debug!(seconds, left = comparison.left(), "compared with the backup");
            if comparison.left() < left {
                from = self.o.clock.monotonic();
            }
            if comparison.open().is_empty() || !may_answer || !self.o.waits(from, patience).await {
                return silence;
            }
        }
    }

    /// Notes that every replica of the plan's single topics is as in the backup.
    pub(super) fn note_topics_served(&self, topics: usize) {
        let mut serving = self.state();
        serving.served = Some(Served {
            topics,
            records: serving.expectation.as_ref().and_then(Expectation::records),
            ..Served::default()
        });
    }
}
