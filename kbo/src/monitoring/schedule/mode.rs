//! A backup without a mode may be refused because a stop would do harm. Nobody could answer that at night, so the installation asks.

use std::time::Duration;

use kbo_core::preflight::FindingKind;
use kbo_core::text::some_of;

use super::{InstallRequest, RunKind, Schedules};
use crate::runs::mode::companions_with_data;
use crate::{BackupKind, Cluster, Error, Passphrases, Plan};

/// An installation does not wait longer for nodes that may not exist yet.
const PATIENCE: Duration = Duration::from_secs(30);

impl Schedules {
    /// Looks at the nodes, to find out whether the runs of a schedule can do without a mode. Returns a warning if that is unknown.
    ///
    /// # Errors
    /// Fails if they would have to stop the cluster, and neither the request nor kbo.toml says that they may.
    pub async fn check_mode(&self, cluster: &Cluster, request: &InstallRequest) -> Result<Option<String>, Error> {
        if request.mode.is_some() || !backs_up_data(request.kind) {
            return Ok(None);
        }
        let mut config = self.config_of_runs(request)?;
        if config.settings.named_mode().is_some() {
            return Ok(None);
        }
        let undecided = |why: String, instant: &str| {
            let text = format!("this schedule needs a mode: {why}, and a run is refused whenever a stop might do harm");
            Err(Error::usage(text).hint(format!("add --cold to stop the cluster for each backup; or {instant}")))
        };
        let companions = companions_with_data(&config);
        if !companions.is_empty() {
            let why = format!("it backs up the data of {}", some_of(&companions));
            return undecided(
                why,
                "add --instant, which saves those data as a power cut would leave them",
            );
        }
        // Root would write a repository's catalog into the store of the runs' user.
        config.storage.repositories.clear();
        // No run can ask for a passphrase either.
        let kbo = cluster
            .like_this(config)
            .passphrases(Passphrases::default())
            .on_event(|_| ());
        let planning = async { kbo.open().await?.plan_mode(BackupKind::Data).await };
        let plan = tokio::time::timeout(PATIENCE, Box::pin(planning)).await;
        let plan = plan.ok().and_then(Result::ok);
        let mut findings = plan.iter().flat_map(Plan::findings);
        if let Some(obstacle) = findings.find(|one| one.kind == FindingKind::NoFreeze) {
            return undecided(obstacle.to_string(), "remove that obstacle");
        }
        let is_seen = |plan: Plan| {
            plan.nodes()
                .values()
                .all(|facts| facts.as_ref().is_ok_and(|it| it.freezer.is_some()))
        };
        let text =
            "not all nodes are seen to run, so it is unknown whether they can be frozen: run `kbo check` once they do";
        Ok((!plan.is_some_and(is_seen)).then(|| text.to_owned()))
    }

    /// The same for the installed schedules, by the plan of a backup without a mode.
    pub(crate) fn without_mode(&self, cluster: &Cluster, plan: &Plan) -> Vec<String> {
        let stops = plan.findings().iter().any(|one| one.kind == FindingKind::NoFreeze)
            || !companions_with_data(cluster.config()).is_empty();
        if !stops || cluster.config().settings.named_mode().is_some() {
            return vec![];
        }
        let (installed, ..) = self.installed(cluster.name());
        let schedules = installed.iter().map(|found| &found.schedule);
        let undecided = schedules.filter(|one| one.mode.is_none() && backs_up_data(one.kind));
        let warning = |name| {
            format!(
                "schedule {name} has no mode, so its runs are refused whenever a stop might do harm; install it again with --cold"
            )
        };
        undecided.map(|one| warning(&one.name)).collect()
    }
}

fn backs_up_data(kind: RunKind) -> bool {
    matches!(kind, RunKind::Cluster | RunKind::Data)
}
