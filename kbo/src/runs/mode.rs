//! Chooses the mode of a backup if nobody has named one. Kafka is stopped only where that certainly costs nothing.
//!
//! | Backup | First choice | If that cannot be had |
//! |---|---|---|
//! | of a cluster that is down | cold | |
//! | with the data of a companion | cold, if harmless | refused |
//! | with a name | cold, if harmless | instant |
//! | any other | instant | cold, if harmless |

use futures_util::future::join_all;
use kbo_core::config::{Access, Config};
use kbo_core::ids::NodeName;
use kbo_core::inventory::Companion;
use kbo_core::orchestrator::{BackupRequest, Orchestrator};
use kbo_core::plan::Mode;
use kbo_core::ports::monitor::MonitorEvent;
use kbo_core::ports::store::StoreLock;
use kbo_core::preflight::{Finding, FindingKind, Severity};
use kbo_core::run::machine::Phase;
use kbo_core::run::report::{Outcome, Report};
use kbo_core::text::some_of;

use super::plan::Runner;
use super::serving::of_files;
use crate::{BackupKind, Cluster, Error, Event, Plan};

const WAY_OUT: &str = "with --cold, `kbo backup` stops the cluster all the same";
const IMPOSSIBLE: &str = "an instant backup is impossible:";

/// The mode that a backup of a running cluster tries first.
pub(crate) fn first_choice(config: &Config) -> Mode {
    // Kafka starts faster on a cold backup, and a database may not survive what a power cut leaves.
    let prefers_cold = config.settings.is_seed || !companions_with_data(config).is_empty();
    let own = if prefers_cold { Mode::Cold } else { Mode::Instant };
    config.settings.named_mode().unwrap_or(own)
}

/// The companions whose data a backup takes.
pub(crate) fn companions_with_data(config: &Config) -> Vec<String> {
    let narrowed = config.discovered.as_ref().map(|it| it.narrow(&config.cluster, &[]));
    let companions = narrowed.as_ref().unwrap_or(&config.cluster).companions().iter();
    let name = |one: &Companion| one.has_data().then(|| one.name.to_string());
    companions.filter_map(name).collect()
}

impl Cluster {
    /// The plan of a backup in the mode that was named, or else in the one that kbo chooses.
    pub(crate) async fn plan_mode(&self, kind: BackupKind) -> Result<Plan, Error> {
        self.reaches_nodes()?;
        let first = first_choice(self.config());
        if kind == BackupKind::Config {
            return self.plan_in(Mode::Cold, kind).await;
        }
        if self.config().settings.named_mode().is_some() {
            return self.plan_in(first, kind).await;
        }
        let (states, unreached) = self.unless_interrupted(self.states()).await?;
        if unreached.is_empty() && !states.values().any(|state| state.is_up()) {
            // It may come up before preflight looks.
            return self.plan_harmless_stop(kind, WAY_OUT).await;
        }
        match first {
            Mode::Instant => self.plan_freeze_first(kind).await,
            Mode::Cold => self.plan_stop_first(kind).await,
        }
    }

    async fn plan_freeze_first(&self, kind: BackupKind) -> Result<Plan, Error> {
        let mut instant = self.plan_in(Mode::Instant, kind).await?;
        if !instant.is_refused() {
            let note = "if the nodes cannot be frozen, kbo takes a cold backup, provided that a stop is harmless";
            instant.prepared.plan.notes.push(note.to_owned());
            instant.falls_back = true;
            return Ok(instant);
        }
        // An engine may forbid the helper container that a freeze needs.
        let lacks_helper = (instant.nodes().iter()).any(|(name, facts)| facts.is_err() && self.has_helper(name));
        if !lacks_helper && !instant.refusals().any(|one| one.kind == FindingKind::NoFreeze) {
            return Ok(instant);
        }
        let mut cold = self.plan_harmless_stop(kind, WAY_OUT).await?;
        let is_own = |one: &&Finding| {
            let reaches = |name| cold.nodes().get(name).is_some_and(Result::is_ok) && instant.nodes()[name].is_err();
            one.kind == FindingKind::NoFreeze || one.node.as_ref().is_some_and(reaches)
        };
        let mut obstacles = Vec::from_iter(instant.refusals().filter(is_own).cloned());
        obstacles.iter_mut().for_each(|one| one.kind = FindingKind::NoFreeze);
        if obstacles.is_empty() {
            return Ok(instant);
        }
        if cold.refusals().any(is_harm) {
            cold.explain(obstacles, Severity::Refusal, IMPOSSIBLE);
        } else if cold.is_refused() {
            cold.explain(obstacles, Severity::Warning, IMPOSSIBLE);
        } else {
            let hint = "`kbo backup --instant --dry-run` says what to change; --cold asks for the stop";
            let reasons = obstacles.into_iter().map(|one| one.hint(hint)).collect();
            let lead = "the backup is a cold one, because an instant one is impossible:";
            cold.explain(reasons, Severity::Warning, lead);
        }
        Ok(cold)
    }

    async fn plan_stop_first(&self, kind: BackupKind) -> Result<Plan, Error> {
        let companions = companions_with_data(self.config());
        if !companions.is_empty() {
            let way_out = format!(
                "{WAY_OUT}; with --instant, it saves the data of {} as a power cut would leave them",
                some_of(&companions)
            );
            let mut cold = self.plan_harmless_stop(kind, &way_out).await?;
            let findings = cold.prepared.findings.iter_mut();
            for finding in findings.filter(|one| one.kind == FindingKind::HarmfulRestart) {
                finding.hint = finding
                    .hint
                    .take()
                    .map(|hint| format!("with --instant, `kbo backup` needs no stop; {hint}"));
            }
            return Ok(cold);
        }
        let mut cold = self.plan_harmless_stop(kind, WAY_OUT).await?;
        // Neither mode does without a node.
        if !cold.is_refused() || cold.nodes().values().any(Result::is_err) {
            return Ok(cold);
        }
        let mut instant = self.plan_in(Mode::Instant, kind).await?;
        if !instant.is_refused() {
            let mut reasons = Vec::from_iter(cold.refusals().cloned());
            let is_repeated = |one: &Finding| {
                reasons
                    .iter()
                    .any(|told| (told.kind, &told.node) == (one.kind, &one.node))
            };
            instant
                .prepared
                .findings
                .retain(|one| !is_harm(one) || !is_repeated(one));
            reasons.iter_mut().for_each(|reason| reason.hint = None);
            instant.explain(reasons, Severity::Warning, "the backup is an instant one, because");
            return Ok(instant);
        }
        let obstacles = instant.refusals().filter(|one| one.kind == FindingKind::NoFreeze);
        let obstacles = obstacles.cloned().collect();
        cold.explain(obstacles, Severity::Refusal, IMPOSSIBLE);
        Ok(cold)
    }

    async fn plan_harmless_stop(&self, kind: BackupKind, way_out: &str) -> Result<Plan, Error> {
        let mut plan = self.plan_in(Mode::Cold, kind).await?;
        let orchestrator = self.orchestrator_of(&plan);
        self.unless_interrupted(orchestrator.demand_harmless_stop(&mut plan.prepared, way_out))
            .await?;
        Ok(plan)
    }

    pub(crate) async fn plan_in(&self, mode: Mode, kind: BackupKind) -> Result<Plan, Error> {
        let orchestrator = self.connected_for(mode, self.orchestrator_with(&[]))?;
        if mode == Mode::Cold && opens_for_freeze(self.config()) {
            self.unless_interrupted(self.dismiss_helpers()).await?;
        }
        let preparing = orchestrator.prepare_backup_in(mode, BackupRequest { kind });
        let mut plan = self.planned_with(&orchestrator, preparing, of_files()).await?;
        plan.runner = Some(Runner(orchestrator));
        Ok(plan)
    }

    /// Those for a freeze share the network of their nodes, and Podman does not let a unit remove such a node's container.
    async fn dismiss_helpers(&self) {
        let nodes = self.0.orchestrator.nodes.iter();
        let helped = nodes.filter(|(name, _)| self.has_helper(name));
        // One that does not answer ends by itself.
        join_all(Vec::from_iter(helped.map(|(_, node)| node.release()))).await;
    }

    fn has_helper(&self, name: &NodeName) -> bool {
        matches!(self.config().access.get(name), Some(Access::Docker { .. }))
    }

    /// Follows an instant backup that kbo has chosen. If the nodes could not be frozen, it takes a cold one where that is harmless.
    pub(crate) async fn fall_back(&self, failed: Report, lock: &dyn StoreLock) -> Report {
        let last = failed.phases.iter().rfind(|time| time.phase != Phase::Undoing);
        let is_unfrozen = matches!(failed.outcome, Outcome::Failed | Outcome::Refused)
            && last.is_some_and(|time| matches!(time.phase, Phase::Linking | Phase::Freezing));
        let Some(kind) = failed.kind.filter(|_| is_unfrozen) else {
            return failed;
        };
        let Ok(mut cold) = self.plan_harmless_stop(kind, WAY_OUT).await else {
            return failed;
        };
        if cold.is_refused() && !cold.refusals().any(is_harm) {
            return failed;
        }
        let reasons = failed.failures.iter().map(|failure| {
            let mut finding = Finding::refusal(&failure.message);
            (finding.node, finding.hint) = (failure.node.clone(), failure.hint.clone());
            finding
        });
        if cold.is_refused() {
            cold.explain(reasons.collect(), Severity::Refusal, "an instant backup has failed:");
            return self.execute(cold, lock).await;
        }
        let warning = format!(
            "the backup is a cold one, because an instant one has failed: {}",
            failed.verdict
        );
        self.tell(Event::Run(MonitorEvent::Warning {
            message: warning.clone(),
            attention: false,
        }));
        let mut report = self.execute(cold, lock).await;
        report.warnings.push(warning);
        report
    }

    /// The same orchestrator with connections that suit the mode. An agent in a helper container needs more rights for a freeze, and
    /// other settings for a stop.
    pub(crate) fn connected_for(&self, mode: Mode, orchestrator: Orchestrator) -> Result<Orchestrator, Error> {
        let freezes = mode == Mode::Instant;
        if freezes == opens_for_freeze(self.config()) {
            return Ok(orchestrator);
        }
        self.with_other_helpers(freezes, orchestrator)
    }
}

/// Whether a cluster's own connections are those for a freeze.
pub(crate) fn opens_for_freeze(config: &Config) -> bool {
    config.settings.only_backs_up && first_choice(config) == Mode::Instant
}

/// Whether it says what a stop would, or might, do to records or clients.
fn is_harm(finding: &Finding) -> bool {
    matches!(
        finding.kind,
        FindingKind::HarmfulRestart | FindingKind::DoubtfulRestart | FindingKind::LossyStop
    )
}

impl Plan {
    /// Adds why the backup is not in the other mode.
    fn explain(&mut self, reasons: Vec<Finding>, severity: Severity, lead: &str) {
        let findings = &mut self.prepared.findings;
        let explained = reasons.into_iter().map(|mut reason| {
            (reason.severity, reason.message) = (severity, format!("{lead} {}", reason.message));
            reason
        });
        findings.splice(..0, explained);
        findings.sort_by_key(|finding| std::cmp::Reverse(finding.severity));
    }
}
