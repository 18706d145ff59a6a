//! The restore for test suites: it succeeds only if Kafka is proven to serve the backup.

use kbo_core::ids::NodeName;
use kbo_core::inventory::Dataset;
use kbo_core::plan::Step;
use kbo_core::preflight::Finding;

use crate::kafka::succeeded;
use crate::{Accepts, Cluster, Error, Locking, Outcome, Plan, Report, Restore, Wanted};

impl Cluster {
    /// Takes the lock, runs the [`Restore::reset`] of a backup, and returns when Kafka serves it. No hooks run.
    /// [`Kafka::reset`](crate::Kafka::reset) runs them, and needs less set-up.
    ///
    /// ```no_run
    /// # async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
    /// println!("{}", cluster.reset("seeded").await?.verdict);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Fails with every outcome but [`Outcome::Done`], so that no test runs on other data.
    pub async fn reset(&self, backup: &str) -> Result<Report, Error> {
        let session = self.lock_as(Locking::new("reset").accepts(Accepts::Unfinished)).await?;
        let planning = async {
            let backup = self.find(backup, Wanted::Datasets(&[Dataset::Data])).await?;
            self.plan_restore(Restore::of(backup).reset(true)).await
        };
        let report = match planning.await {
            Ok(plan) => session.run(plan).await,
            Err(error) => {
                session.release().await;
                return Err(error);
            }
        };
        succeeded(report, |outcome| outcome == Outcome::Done)
    }
}

impl Plan {
    /// Refuses a restore that would leave nodes down.
    pub(crate) fn require_proof(&mut self) {
        self.requires_proof = true;
        let starts = |name: &NodeName| {
            let mut steps = self.prepared.plan.steps();
            steps.any(|step| matches!(step, Step::Start { node } if node == name))
        };
        let down = self
            .prepared
            .facts
            .prior
            .iter()
            .filter(|(name, state)| !state.is_up() && self.stack.companion(name).is_none())
            .filter(|(name, _)| !starts(name));
        let refusals = down.map(|(node, _)| {
            Finding::refusal("it is down, so the cluster would not serve after the reset")
                .on(node)
                .hint("run `kbo start` first; if Kafka cannot start on its data, `kbo restore` the backup before that")
        });
        self.prepared.findings.splice(..0, refusals);
    }
}

/// A suite sees only the exit code, so a restore that is unproven needs attention.
pub(crate) fn attend_unless_proven(report: &mut Report) {
    let is_proven = report.served.as_ref().is_some_and(|served| served.unproven.is_empty());
    if report.outcome == Outcome::Done && !is_proven {
        report.outcome = Outcome::Attention;
        report
            .attention
            .push("it is not proven that Kafka serves the backup".to_owned());
    }
}
