//! Makes a copy by ordinary runs of its own cluster, each under its lock and with its journal.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kbo_archive::topics::live;
use kbo_core::ids::NodeName;
use kbo_core::orchestrator::CreateRequest;
use kbo_core::plan::Previous;
use kbo_core::ports::monitor::MonitorEvent;
use kbo_core::ports::node::{ContainerState, KafkaAnswer, KafkaQuestion};
use kbo_core::preflight::{Finding, FindingKind, Severity};
use kbo_core::run::report::{Outcome, Report, chain};
use kbo_core::text::counted;

use super::plan::OntoPlan;
use super::source::Borrowing;
use crate::setup::certs::{CertsEvent, Deploy, Make, RestartKind};
use crate::{Accepts, Cluster, Error, Event, Locking, Plan, Power, Restore};

/// Pause between two looks at the controllers' metadata logs.
const BETWEEN: Duration = Duration::from_millis(500);

/// A copy that has its containers and its files, and has not been started. This is the moment for its certificates.
pub struct Restored {
    copy: Cluster,
    purpose: String,
    fences_first: bool,
    reports: Vec<Report>,
}

/// A copy that runs.
#[derive(Debug)]
#[non_exhaustive]
pub struct OntoReport {
    /// [`Outcome::Done`] or [`Outcome::Attention`].
    pub outcome: Outcome,
    /// The outcome in one sentence.
    pub verdict: String,
    /// The runs that have made the copy.
    pub runs: Vec<Report>,
    /// Their warnings.
    pub warnings: Vec<String>,
    /// What they ask a person to look at.
    pub attention: Vec<String>,
}

impl OntoPlan {
    /// Restores the copy, deploys its certificates if it has `certs.dir`, and starts it.
    ///
    /// # Errors
    /// As for [`Self::restore`] and [`Restored::start`]. If its certificates fail, the clone stays down.
    pub async fn run(self, watch: impl Fn(CertsEvent<'_>) + Sync) -> Result<OntoReport, Error> {
        let (name, backup) = (&self.onto.config.cluster_name, &self.backup.id);
        let id = self.cluster_id().map(|id| format!(", with the cluster id {id}"));
        let mut verdict = format!("{name} runs as a clone of backup {backup}{}", id.unwrap_or_default());
        let restored = self.restore().await?;
        if restored.copy.config().certs.dir.is_some() {
            restored.deploy_certs(watch).await.map_err(|error| {
                let text = format!("the clone is restored, but was not started without its certificates: {error}");
                Error::new(Outcome::Failed, text).maybe_hint(error.hint)
            })?;
        }
        let runs = restored.start().await?;
        if let Some(served) = runs.iter().rev().find_map(|run| run.served.as_ref()) {
            // A later run extends the hold of an earlier one.
            let holds = runs.iter().flat_map(|run| &run.holds);
            let holds = BTreeMap::from_iter(holds.map(|hold| (&hold.topic, hold.clone())));
            verdict = served.verdict(&verdict, &Vec::from_iter(holds.into_values()));
        }
        let attention: Vec<String> = runs.iter().flat_map(|run| run.attention.clone()).collect();
        let (outcome, verdict) = match attention.first() {
            None => (Outcome::Done, verdict),
            Some(what) => (Outcome::Attention, format!("{verdict}; needs attention: {what}")),
        };
        Ok(OntoReport {
            outcome,
            verdict,
            warnings: runs.iter().flat_map(|run| run.warnings.clone()).collect(),
            attention,
            runs,
        })
    }

    /// Creates the copy's containers and restores the backup into them. Nothing is started.
    ///
    /// # Errors
    /// Fails if the plan is refused, or with the first run that fails. What earlier runs have made stays, and the same
    /// restore can be repeated.
    #[doc(hidden)]
    pub async fn restore(self) -> Result<Restored, Error> {
        if let Some(reason) = refusal(self.findings()) {
            return Err(Error::new(
                Outcome::Refused,
                format!("refused; nothing was touched: {reason}"),
            ));
        }
        let mut made = Restored {
            copy: self.open().await?,
            purpose: format!("restore {} of {}", self.backup.id, self.original.name()),
            fences_first: self.fences_first(),
            reports: vec![],
        };
        // Remove the containers of an earlier copy. Their data stay until the new ones have been ready.
        if !self.existing.is_empty() {
            made.run(async |copy| copy.plan_remove(&self.existing, false).await)
                .await?;
        }
        // Create the new containers, and leave them down.
        made.run(async |copy| self.plan_create(copy).await).await?;
        // Restore. The nodes change the files while they stage them, so the original's voters never reach a disk.
        made.run(async |copy| self.plan_restore(copy).await).await?;
        Ok(made)
    }

    /// Opens the copy, with the backup in its store.
    async fn open(&self) -> Result<Cluster, Error> {
        let mut copy = self.kbo.clone().make_volumes().open().await?;
        let inner =
            Arc::get_mut(&mut copy.0).ok_or_else(|| Error::new(Outcome::Failed, "the clone is already in use"))?;
        inner.orchestrator.store = Arc::new(Borrowing {
            own: Arc::clone(&inner.orchestrator.store),
            lender: Arc::clone(&self.original.0.orchestrator.store),
            manifest: self.design.manifest.clone(),
        });
        Ok(copy)
    }

    async fn plan_create(&self, copy: &Cluster) -> Result<Plan, Error> {
        let request = CreateRequest::new(self.design.bodies.clone()).start(false);
        let mut plan = copy.plan_create(&request).await?;
        // It would be kept, with a definition that nobody has checked.
        let there = plan
            .prepared
            .facts
            .prior
            .iter()
            .filter(|(_, state)| **state != ContainerState::Missing);
        let found: Vec<Finding> = there
            .map(|(node, _)| Finding::refusal("somebody has created its container").on(node))
            .collect();
        plan.prepared.findings.extend(found);
        Ok(plan)
    }

    async fn plan_restore(&self, copy: &Cluster) -> Result<Plan, Error> {
        // Anything but empty directories is refused then, so there is nothing to keep.
        let is_first = self.earlier.is_none() && !self.onto.other_cluster;
        let previous = if is_first {
            Previous::Discard
        } else {
            Previous::UntilReady
        };
        let restore = Restore::of(self.backup.clone()).other_cluster(true).previous(previous);
        let restore = restore.let_expire(self.onto.lets_expire).replace_config(true);
        let mut plan = copy.plan_whole_restore(restore, Some(self.serving.clone())).await?;
        // A prompt may have taken hours, and only now do the nodes show what their containers mount.
        let nodes = copy.config().cluster.start_order().iter();
        let found = nodes.filter_map(|node| {
            self.occupants(copy)
                .judge(node, plan.nodes().get(&node.name)?.as_ref().ok()?)
        });
        let mut found: Vec<Finding> = found.filter(|finding| finding.severity == Severity::Refusal).collect();
        // A restore starts what it had to stop, without certificates and without waiting for anything.
        let running = plan.prepared.facts.prior.iter().filter(|(_, state)| state.is_up());
        found.extend(running.map(|(node, _)| Finding::refusal("somebody has started its container").on(node)));
        // That the containers are down and may hold another cluster is no news here.
        let is_expected =
            |finding: &Finding| matches!(finding.kind, FindingKind::StaysDown | FindingKind::OtherCluster);
        let findings = &mut plan.prepared.findings;
        findings.retain(|finding| finding.severity == Severity::Refusal || !is_expected(finding));
        findings.splice(0..0, found);
        plan.prepared.facts.changes.clone_from(&self.design.changes);
        // Before the data are there: kbo may be killed at any moment after that.
        if !plan.is_refused() && (self.fences_first() || self.onto.config.certs.dir.is_some()) {
            copy.note_unfinished_copy(Some(self.backup.id.clone())).await?;
        }
        Ok(plan)
    }
}

impl Restored {
    /// The copy, for what has to be done before its first start.
    pub fn cluster(&self) -> &Cluster {
        &self.copy
    }

    /// Starts the copy, and waits until its partitions are in sync. Returns the reports of all runs that have made it.
    ///
    /// # Errors
    /// Fails if a node does not become ready.
    pub async fn start(mut self) -> Result<Vec<Report>, Error> {
        if self.fences_first {
            let nodes = self.copy.config().cluster.start_order().iter();
            let controllers = nodes.filter(|node| node.role.is_controller());
            let controllers: Vec<NodeName> = controllers.map(|node| node.name.clone()).collect();
            self.run(async |copy| {
                Ok(copy
                    .plan_power(Power::start().only(&controllers))
                    .await?
                    .without_safeguard())
            })
            .await?;
            self.copy
                .unless_interrupted(self.await_fencing(&controllers))
                .await
                .map_err(|error| {
                    Error::new(
                        error.outcome,
                        "interrupted; the clone's controllers run, and its brokers are down",
                    )
                    .hint("repeat the restore")
                })??;
        }
        self.run(async |copy| {
            copy.note_unfinished_copy(None).await?;
            Ok(copy.plan_power(Power::start()).await?.without_safeguard())
        })
        .await?;
        Ok(self.reports)
    }

    async fn deploy_certs(&self, watch: impl Fn(CertsEvent<'_>) + Sync) -> Result<(), Error> {
        self.copy.make_certs(&Make::default(), &watch).await?;
        let deploy = Deploy {
            restart: Some(RestartKind::None),
            ..Deploy::default()
        };
        let report = self.copy.deploy_certs(&deploy, &watch).await?;
        watch(CertsEvent::Deployed(&report));
        match report.outcome.is_done() {
            true => Ok(()),
            false => Err(Error::new(report.outcome, report.verdict)),
        }
    }

    /// Waits until no partition has a leader. Before that the metadata name the original's brokers as leaders, and a
    /// broker of the copy would follow them. The controllers fence them after `broker.session.timeout.ms`.
    async fn await_fencing(&self, controllers: &[NodeName]) -> Result<(), Error> {
        let (begun, limit) = (Instant::now(), self.copy.config().settings.ready_timeout);
        for name in controllers {
            while let Err(why) = self.has_fenced(name).await {
                if begun.elapsed() > limit {
                    let text = format!(
                        "{name}: the original's brokers are not fenced after {} s: {why}",
                        limit.as_secs()
                    );
                    let hint = "the clone's brokers were not started, since they could fetch from the original; see the \
                                log of this controller, and repeat the restore";
                    return Err(Error::new(Outcome::Failed, text).hint(hint));
                }
                tokio::time::sleep(BETWEEN).await;
            }
        }
        Ok(())
    }

    /// Judges by the controller's metadata log. The error says why not.
    async fn has_fenced(&self, controller: &NodeName) -> Result<(), String> {
        let node = self.copy.nodes().get(controller).ok_or("it is not a node")?;
        let answer = node.kafka(KafkaQuestion::Topics).await.map_err(|error| chain(&error))?;
        let KafkaAnswer::Topics(gathered) = answer else {
            return Err(format!("it answers {answer:?}"));
        };
        let metadata = live::parse(&gathered).map_err(|error| chain(&error))?.metadata;
        let metadata = metadata.ok_or("it has no metadata log")?;
        let partitions = metadata.topics.values().flat_map(|topic| topic.partitions.values());
        match partitions.filter(|partition| partition.leader >= 0).count() {
            0 => Ok(()),
            count => Err(format!("they lead {}", counted(count, "partition"))),
        }
    }

    /// Locks the copy, makes a plan and runs it.
    async fn run(&mut self, plan: impl AsyncFnOnce(&Cluster) -> Result<Plan, Error>) -> Result<(), Error> {
        let how = Locking::new(&self.purpose).accepts(Accepts::NodesDown);
        let session = self.copy.lock_as(how).await?;
        let (session, mut plan) = session.with_plan(plan(&self.copy).await).await?;
        plan.continue_copy();
        for finding in plan
            .findings()
            .iter()
            .filter(|finding| finding.severity == Severity::Warning)
        {
            self.copy.tell(Event::Run(MonitorEvent::Warning {
                message: finding.to_string(),
                attention: false,
            }));
        }
        plan.prepared.facts.starts_restored = true;
        let report = session.run(plan).await;
        if !report.outcome.is_done() {
            return Err(self.failure(&report));
        }
        self.reports.push(report);
        Ok(())
    }

    fn failure(&self, report: &Report) -> Error {
        let name = self.copy.name();
        let cause = refusal(&report.findings).or_else(|| report.failures.first().map(ToString::to_string));
        let cause = cause.unwrap_or_else(|| report.verdict.clone());
        // A refusal promises that nothing was touched, which only holds for the first run.
        let outcome = match report.outcome {
            Outcome::Refused if !self.reports.is_empty() => Outcome::Failed,
            outcome => outcome,
        };
        Error::new(outcome, format!("the clone {name} is not finished: {cause}")).hint(
            "the original was not touched. Repeat the restore when the cause is gone; `kbo remove` with the clone's \
             kbo.toml removes its containers",
        )
    }
}

/// The first reason for a refusal, and how many more there are.
fn refusal(findings: &[Finding]) -> Option<String> {
    let mut refusals = findings.iter().filter(|finding| finding.severity == Severity::Refusal);
    let first = refusals.next()?;
    Some(match refusals.count() {
        0 => first.to_string(),
        more => format!("{first}; and {}", counted(more, "more reason")),
    })
}
