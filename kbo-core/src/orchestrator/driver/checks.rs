//! Makes the checks that the runbook lists.

use crate::orchestrator::run::{Halt, Run};
use crate::plan::{Check, Step};

impl Run<'_> {
    /// Makes those that are due, until one fails. `steps` are those of the phase or, for a guard, those that come next.
    pub(super) async fn checks(&self, checks: &[Check], steps: &[Step]) -> Result<(), Halt> {
        for check in checks.iter().filter(|check| check.is_due(&self.plan)) {
            Box::pin(self.check(*check, steps)).await?;
        }
        Ok(())
    }

    async fn check(&self, check: Check, steps: &[Step]) -> Result<(), Halt> {
        match check {
            Check::NoteSources => self.restore().note_sources().await,
            Check::RecallRestore => self.restore().recall(),
            Check::ReadProducerIds => self.restore().read_producer_ids().await,
            Check::ReadRestored => self.restore().read_restored().await,
            Check::AmendMetadata => {
                let amended = self.restore().amend_metadata().await;
                amended.map_err(|error| self.fail("amend the restored metadata", None, &error))?;
            }
            Check::StoppedStayDown | Check::CompanionsStayDown => self.window().all_stay_down().await?,
            Check::NoNewBroker => self.window().no_broker_has_come_up().await?,
            Check::QuorumSurvives => self.window().quorum_survives(&steps[0]).await?,
            Check::SnapshotsAtRest => {
                self.window().snapshots_were_at_rest(steps).await?;
                self.backup().state().are_snapshots_proven = true;
            }
            Check::RecordsSaved => self.harm().save().await?,
            Check::AllAtRest => self.window().bring_to_rest(steps).await,
            Check::NoMixedData => self.window().data_were_apart(steps).await?,
            Check::UndoDeadRuns => self.undo().undo_the_dead().await,
            Check::BrokersWait => self.window().put_in_order(steps, None).await,
            Check::RestoredCompanionsRun => self.confirm_companions().await?,
            Check::NoteUnproven => self.restore().note_unproven().await,
            Check::PointOfNoReturn => self.replaced().pass_point_of_no_return().await?,
            Check::ForgetStarts => self.forget_starts(),
            Check::CompanionsReached => self.name_companions_unreached(),
            Check::CompanionsRun => self.name_companions_down().await,
            Check::AllStarted if self.results().failures.is_empty() => {}
            Check::AllStarted => return Err(Halt::Failed),
            Check::NoReformat => self.harm().find_reformats().await,
            Check::RecordsKept => self.harm().check_records().await?,
            Check::RestoredWiped => self.harm().judge_failed_restore().await,
            Check::UnprovenWiped => self.harm().judge_unproven_restore().await?,
            Check::PortsKept => self.harm().name_moved_ports().await,
            Check::StateAside => self.restore().name_stale_state(),
            Check::TopicsGrown => self.harm().name_grown_topics().await,
            Check::ShareLock => self.backup().share_lock().await,
        }
        Ok(())
    }
}
