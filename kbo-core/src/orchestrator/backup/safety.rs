//! The backup that another run makes for its own safety, because a start may wipe. It has Kafka's data as they are, however degraded.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::future::{BoxFuture, join_all};

use super::{Backup, BackupState};
use crate::ids::{BackupId, NodeName};
use crate::inventory::Dataset;
use crate::manifest::{BEFORE_A_RESTORE, BEFORE_A_START, BackupKind};
use crate::orchestrator::run::{Halt, Shared};
use crate::orchestrator::{BackupRequest, Orchestrator, Prepared};
use crate::plan::{Plan, Step};
use crate::ports::monitor::MonitorEvent;
use crate::ports::node::NodeFacts;
use crate::ports::store::BackupWriter;
use crate::preflight::{Finding, FindingKind, Severity};
use crate::run::machine::{Mode, Operation, Phase};
use crate::run::report::{Outcome, Report};

const REQUEST: BackupRequest = BackupRequest { kind: BackupKind::Data };

fn occasion(plan: &Plan) -> &'static str {
    if plan.operation == Operation::Restore {
        BEFORE_A_RESTORE
    } else {
        BEFORE_A_START
    }
}

impl Orchestrator {
    fn for_safety(&self) -> Self {
        let mut lenient = self.clone();
        let settings = &mut lenient.settings;
        (settings.allow_unclean, settings.allow_degraded, settings.is_seed) = (true, true, false);
        (settings.mode, settings.insists_on_cold, settings.retention) = (None, false, None);
        lenient
    }

    /// The refusal of a run that would stop the nodes, and then find no room in the store for their records.
    pub(crate) async fn lacks_room_to_save(&self, plan: &Plan) -> Option<Finding> {
        if !plan.safeguard.saves_in_window() || plan.operation.makes_backup() || !plan.stops_anything() {
            return None;
        }
        let findings = self.for_safety().prepare_backup_in(Mode::Cold, REQUEST).await.findings;
        let is_it = |one: &Finding| {
            one.kind == FindingKind::LowSpace && one.severity == Severity::Refusal && one.node.is_none()
        };
        let hint =
            "kbo has to save the records before the start: make room, or add --trust-restart if the start is harmless";
        findings.into_iter().find(is_it).map(|refusal| refusal.hint(hint))
    }

    fn safety_backup<'a>(&'a self, mode: Mode, before: &'a Plan) -> BoxFuture<'a, Report> {
        Box::pin(async move {
            let lenient = self.for_safety();
            let mut backup = lenient.prepare_backup_in(mode, REQUEST).await;
            backup.facts.occasion = Some(occasion(before));
            lenient.execute_under(backup, None, &lenient).await
        })
    }

    /// Makes it as a run of its own: an instant one, or a cold one if the plan allows that and nothing else keeps the records safe. The error is the report of
    /// a backup after which the run must not begin.
    pub(crate) async fn save_ahead(&self, prepared: &mut Prepared, freezing: &Self) -> Result<(), Box<Report>> {
        let is_needed = !prepared.plan.safeguard.exposed.is_empty();
        let mut report = freezing.safety_backup(Mode::Instant, &prepared.plan).await;
        let is_impossible = matches!(report.outcome, Outcome::Refused | Outcome::Failed);
        if is_impossible && !is_needed {
            let text = "no instant backup was possible, so only snapshots on the nodes keep the records";
            prepared.findings.push(Finding::warning(text));
            return Ok(());
        }
        if is_impossible && prepared.plan.safeguard.may_stop_all {
            report = self.safety_backup(Mode::Cold, &prepared.plan).await;
            // The run would take these starts for somebody else's.
            let facts = &mut prepared.facts;
            for (name, known) in facts.nodes.iter_mut().chain(&mut facts.companions) {
                if let (Ok(known), Ok(now)) = (known, self.log_dirs_now(name).await) {
                    known.container = now.container;
                }
            }
        }
        if report.id.is_none() || !matches!(report.outcome, Outcome::Done | Outcome::Damaged) {
            report.findings.retain(|finding| finding.severity == Severity::Refusal);
            return Err(Box::new(report));
        }
        prepared.plan.safeguard.backup = report.id;
        Ok(())
    }
}

impl Backup<'_> {
    /// Makes it by steps of this run, while all nodes are down. The facts are new, because a recovery has none.
    pub(crate) async fn save_at_rest(&self, id: BackupId) -> Result<(), Halt> {
        let lenient = self.o.for_safety();
        let Prepared {
            mut plan, mut facts, ..
        } = lenient.prepare_backup_in(Mode::Cold, REQUEST).await;
        self.o.monitor.event(MonitorEvent::Phase(Phase::Archiving));
        (plan.run, plan.backup) = (self.run.id().clone(), Some((id.clone(), REQUEST.kind)));
        (facts.prior, facts.occasion) = (self.facts.prior.clone(), Some(occasion(self.plan)));
        for (name, node) in &mut facts.nodes {
            if let (Ok(node), Some(before)) = (node, self.facts.node(name)) {
                node.kafka_version.clone_from(&before.kafka_version);
            }
        }
        // An earlier attempt may have left a part under this id.
        self.abandon_unfinished().await;
        let begun = async {
            self.o.store.sweep().await?;
            self.o.store.begin(&id, REQUEST.kind).await
        };
        let begun = begun
            .await
            .map_err(|error| self.run.fail("save the records", None, &error.into()));
        let (writer, state): (Arc<dyn BackupWriter>, _) = (begun?.into(), Shared::<BackupState>::default());
        state.lock().writer = Some(Arc::clone(&writer));
        self.state().is_superseded = true;
        let saved = self.run.part_for(&lenient, &plan, &facts, &state).take_all().await;
        if saved.is_err() {
            // The next run sweeps what stays.
            let _ = writer.abandon().await;
        }
        saved
    }

    async fn take_all(&self) -> Result<(), Halt> {
        let run = self.run;
        run.failed.store(false, Ordering::Relaxed);
        let has_data = |name: &&NodeName| self.facts.node(name).is_none_or(NodeFacts::is_formatted);
        let nodes = Vec::from_iter(self.facts.nodes.keys().filter(has_data));
        let snapshots = Vec::from_iter(nodes.iter().map(|node| Step::snapshot_of_data(node)));
        for (node, snapshot) in nodes.iter().zip(&snapshots) {
            let proof = Step::ProveClean { node: (*node).clone() };
            run.step_by(&proof, Box::pin(self.prove_clean(node))).await?;
            run.step(snapshot).await?;
        }
        // What was down before a dead run is not in its journal, and a snapshot holds Kafka's lock.
        if !run.is_undoing() {
            run.window().snapshots_were_at_rest(&snapshots).await?;
        }
        for some in nodes.chunks(self.o.settings.parallel_nodes.max(1)) {
            let archives = Vec::from_iter(some.iter().map(|node| self.archive_data(node)));
            join_all(archives).await.into_iter().collect::<Result<(), Halt>>()?;
        }
        run.step_by(&Step::Commit, Box::pin(self.commit())).await
    }

    async fn archive_data(&self, name: &NodeName) -> Result<(), Halt> {
        let (node, dataset) = (name.clone(), Dataset::Data);
        let step = Step::Archive { node, dataset };
        self.run.step_by(&step, Box::pin(self.archive(name, dataset))).await
    }
}
