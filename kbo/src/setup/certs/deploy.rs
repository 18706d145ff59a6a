//! Deploys the stores to the nodes or takes them back, restarts Kafka, and checks what its listeners show.

use std::path::Path;
use std::time::Duration;

use jiff::Timestamp;
use kbo_core::deploy::{Deployment, Target, Undone};
use kbo_core::ids::{NodeName, RunId};
use kbo_core::ports::files::NewFile;
use kbo_core::ports::node::FactsRequest;
use kbo_core::preflight;
use kbo_core::run::report::Failure;
use kbo_core::text::counted;
use serde::Serialize;

use super::output::{self, Files, SetManifest};
use super::source::{check_set, missing_keys, template, unless_refused};
use super::stores::{Passwords, set_of};
use super::{CertsEvent, Compared, Finding, RestartKind, Watch, hosts, listeners};
use crate::{Accepts, Cluster, Error, Locking, Outcome, Plan, Power, Report};

/// Options of [`Cluster::deploy_certs`].
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Deploy {
    /// Names of the nodes; empty for all.
    pub nodes: Vec<String>,
    /// Restarts the nodes in this way, even if they have the files. Otherwise `certs.restart` applies, and only after a change.
    pub restart: Option<RestartKind>,
    /// Accepts expired certificates if nothing else is wrong.
    pub force: bool,
    /// Switches back to the previous files. A second rollback switches forward again.
    pub rollback: bool,
    /// Compares only, and takes no lock.
    pub dry_run: bool,
}

/// The result of a deployment or rollback.
#[derive(Debug, Clone, Serialize)]
#[must_use = "the deployment may have failed"]
#[non_exhaustive]
pub struct DeployReport {
    /// What it means for the cluster.
    #[serde(skip)]
    pub outcome: Outcome,
    /// `certs.dir` on the nodes.
    pub dir: String,
    /// Serial number of the certificate; `None` for a rollback.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub serial: Option<String>,
    /// The nodes before the deployment.
    pub nodes: Vec<Compared>,
    /// Whether a node has other files now, or would have without the dry run.
    pub changed: bool,
    /// Findings about the stores.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub findings: Vec<Finding>,
    /// What went wrong in the deployment or the restart, in order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub failures: Vec<Failure>,
    /// Nodes that will not read the files, or whose listeners could not be queried.
    #[serde(skip)]
    pub warnings: Vec<String>,
    /// The report of the restart.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restart: Option<Report>,
    /// The result in one sentence.
    pub verdict: String,
}

/// A deployment or rollback.
struct Rollout<'a> {
    cluster: &'a Cluster,
    request: &'a Deploy,
    nodes: Vec<NodeName>,
    deployment: Deployment,
    /// The set to deploy; `None` for a rollback.
    set: Option<SetManifest>,
    restart: RestartKind,
    /// When Kafka reads the files without a restart by kbo.
    next_start: &'static str,
}

impl Cluster {
    /// Stages the stores of `certs.output` on all nodes, then activates them on all or none. It takes the cluster's lock.
    ///
    /// # Errors
    /// Fails before anything is deployed: if the stores or the restart are refused, or if the lock is taken. Later failures are in the report.
    pub async fn deploy_certs(
        &self,
        request: &Deploy,
        watch: impl Fn(CertsEvent<'_>) + Sync,
    ) -> Result<DeployReport, Error> {
        let config = self.config();
        if let Some((name, _)) = config.pods().next() {
            let text = format!("{name} is a pod, which gets its certificates from Secrets: kbo does not deploy them");
            return Err(Error::new(Outcome::Refused, text).hint(
                "put the stores that `kbo certs make` writes into those Secrets, and run `kbo restart --rolling`",
            ));
        }
        let dir = config.certs.required_dir();
        let dir = dir.map_err(|error| Error::usage(error.to_string()).hint(missing_keys(&config.certs)))?;
        let chosen = self.node_names(&request.nodes)?;
        let all = config.cluster.start_order().iter().map(|node| node.name.clone());
        let nodes: Vec<NodeName> = all.filter(|name| chosen.is_empty() || chosen.contains(name)).collect();
        let (set, findings, targets) = if request.rollback {
            (None, vec![], targets(self, &nodes, |_| Ok(Files::new()))?)
        } else {
            let (set, findings, targets) = recheck(self, request, &nodes, &watch).await?;
            (Some(set), findings, targets)
        };
        let mut report = DeployReport {
            outcome: Outcome::Done,
            dir: dir.to_owned(),
            serial: set.as_ref().map(|set| set.serial.clone()),
            nodes: vec![],
            changed: false,
            findings,
            failures: vec![],
            warnings: self.unless_interrupted(copied_once(self, &nodes, dir)).await?,
            restart: None,
            verdict: String::new(),
        };
        let mut rollout = Rollout {
            cluster: self,
            request,
            nodes,
            deployment: Deployment {
                run: RunId::at(Timestamp::now()),
                dir: dir.to_owned(),
                targets,
                parallel: config.settings.parallel_nodes,
                cancel: self.cancel().clone(),
            },
            set,
            restart: request.restart.unwrap_or(config.certs.restart),
            next_start: match report.warnings[..] {
                [] => "at its next start",
                _ => "only after what the warnings say",
            },
        };
        if request.dry_run {
            self.unless_interrupted(rollout.plan(&mut report)).await?;
            return Ok(report);
        }
        let locking = Locking::new("certs deploy").accepts(Accepts::NodesDown);
        let session = self.lock_as(locking).await?;
        rollout.deployment.run = run_of_its_own().await;
        let deployed = rollout.deploy(&mut report, &watch).await;
        let Ok(Some(plan)) = deployed else {
            session.release().await;
            return deployed.map(|_| report);
        };
        for finding in plan.findings() {
            if finding.severity > preflight::Severity::Note {
                watch(CertsEvent::Preflight(finding));
            }
        }
        let restart = session.run(plan).await;
        watch(CertsEvent::Restart(&restart));
        rollout.judge_restart(&mut report, &restart).await;
        report.restart = Some(restart);
        Ok(report)
    }
}

/// Warnings about nodes whose Kafka does not read the files at a restart. The deployment itself reports nodes that do not answer.
async fn copied_once(cluster: &Cluster, nodes: &[NodeName], dir: &str) -> Vec<String> {
    let of_node = |name| async move {
        let request = FactsRequest { datasets: vec![] };
        let facts = cluster.nodes().get(name)?.facts(&request).await.ok()?;
        let finding = preflight::copied_once(cluster.config().cluster.node(name)?, &facts.container.ok()??, dir)?;
        Some(finding.to_string())
    };
    let found = futures_util::future::join_all(nodes.iter().map(of_node)).await;
    found.into_iter().flatten().collect()
}

/// An id that no earlier deployment has. Ids have a resolution of one second, so this waits for the next second while
/// holding the lock.
async fn run_of_its_own() -> RunId {
    let now = Timestamp::now();
    let rest = 1_000_000_000 - now.subsec_nanosecond().rem_euclid(1_000_000_000);
    tokio::time::sleep(Duration::from_nanos(u64::from(rest.unsigned_abs()))).await;
    RunId::at(Timestamp::now())
}

/// Checks the set in `certs.output` again, and determines the files of each node.
async fn recheck(
    cluster: &Cluster,
    request: &Deploy,
    nodes: &[NodeName],
    watch: Watch<'_>,
) -> Result<(SetManifest, Vec<Finding>, Vec<Target>), Error> {
    let certs = &cluster.config().certs;
    let folder = certs.output.as_path();
    let refused = |text: String| Error::new(Outcome::Refused, text).hint("run `kbo certs make`");
    output::usable(folder).map_err(|why| Error::new(Outcome::Refused, why))?;
    let shown = folder.display();
    let set = SetManifest::read(folder);
    let set = set.ok_or_else(|| refused(format!("{shown} has no set written by `kbo certs make`")))?;
    let passwords = Passwords::read(certs).await?;
    let now = Timestamp::now();
    let hosts = cluster.unless_interrupted(hosts::of_nodes(cluster, false)).await?;
    let files = |node: &NodeName| files_of(folder, &set, certs.per_node.then(|| node.as_str())).map_err(refused);
    let template = template(certs, &hosts, now);
    let mut findings: Vec<Finding> = vec![];
    for node in nodes {
        let files = files(node)?;
        // If all nodes get the same files, these are checked against the hosts of all nodes.
        let mut hosts = hosts.clone();
        hosts.retain(|of| !certs.per_node || of.node == *node);
        for (name, bytes) in files.iter().filter(|(name, _)| name.starts_with("keystore.")) {
            let other = name.replacen("keystore", "truststore", 1);
            let Some(trusted) = files.get(&other) else {
                return Err(refused(format!("{} has no {other}", folder.display())));
            };
            let loaded = set_of((name, bytes), (&other, trusted), &passwords, now).map_err(|why| refused(why.0))?;
            if loaded.leaf().facts().fingerprint != set.fingerprint {
                let text = format!("{name} in {shown} does not belong to the set in set.json");
                return Err(refused(text));
            }
            let report = check_set(certs, (&loaded, set.has_free_name), &hosts, &template).1;
            if !report.is_good() {
                watch(CertsEvent::Findings(&report.findings));
            }
            unless_refused(&report, request.force, "--force deploys it")?;
            for finding in report.findings {
                if !findings.contains(&finding) {
                    findings.push(finding);
                }
            }
        }
        if !certs.per_node {
            break;
        }
    }
    let targets = targets(cluster, nodes, files)?;
    Ok((set, findings, targets))
}

/// The files for a node, verified against set.json.
fn files_of(folder: &Path, set: &SetManifest, node: Option<&str>) -> Result<Files, String> {
    let mut files = Files::new();
    for (path, digest) in &set.files {
        let name = match (node, path.split_once('/')) {
            (None, None) => path.as_str(),
            (Some(node), Some((of, name))) if of == node => name,
            _ => continue,
        };
        let full = folder.join(path);
        let bytes =
            output::read_bounded(&full).map_err(|error| format!("{} cannot be read: {error}", full.display()))?;
        if output::digest(&bytes) != *digest {
            return Err(format!("{} was changed since kbo certs make wrote it", full.display()));
        }
        files.insert(name.to_owned(), bytes);
    }
    match (files.is_empty(), node) {
        (false, _) => Ok(files),
        (true, Some(node)) => Err(format!("{} has no stores for {node}", folder.display())),
        (true, None) => Err(format!("{} has no common stores for all nodes", folder.display())),
    }
}

fn targets(
    cluster: &Cluster,
    nodes: &[NodeName],
    files: impl Fn(&NodeName) -> Result<Files, Error>,
) -> Result<Vec<Target>, Error> {
    let certs = &cluster.config().certs;
    let of_node = |name: &NodeName| {
        let node = cluster.nodes().get(name);
        let node = node.ok_or_else(|| Error::usage(format!("{name} has no transport")))?;
        let new = |(name, bytes): (String, zeroize::Zeroizing<Vec<u8>>)| {
            let digest = output::digest(&bytes);
            let file = NewFile {
                name,
                bytes,
                mode: certs.mode,
                owner: certs.owner,
            };
            (file, digest)
        };
        Ok(Target {
            node: node.clone(),
            files: files(name)?.into_iter().map(new).collect(),
        })
    };
    nodes.iter().map(of_node).collect()
}

impl Rollout<'_> {
    /// Compares the nodes with the set. Returns false if that fails.
    async fn compare(&self, report: &mut DeployReport) -> bool {
        match self.deployment.look().await {
            Ok(compared) => report.nodes = compared,
            Err(undone) => {
                self.note_undo(report, undone);
                return false;
            }
        }
        report.changed = self.request.rollback || report.nodes.iter().any(|node| !node.is_same());
        true
    }

    /// Reports what would be done.
    async fn plan(&self, report: &mut DeployReport) {
        report.verdict = "dry run; nothing was touched".to_owned();
        if self.compare(report).await
            && self.request.rollback
            && let Err(undone) = self.deployment.check_rollback().await
        {
            self.note_undo(report, undone);
            if let Some(first) = report.failures.first() {
                report.verdict = format!("a rollback would be refused: {}", first.message);
            }
        }
    }

    /// Deploys the files; the caller holds the lock. Returns the plan of the restart that has to follow.
    async fn deploy(&mut self, report: &mut DeployReport, watch: Watch<'_>) -> Result<Option<Plan>, Error> {
        if !self.cluster.unless_interrupted(self.compare(report)).await? {
            return Ok(None);
        }
        if !report.changed && self.request.restart.is_none() {
            self.nothing_new(report).await;
            return Ok(None);
        }
        // If the restart would be refused, the deployment is refused before anything is changed.
        if let Some(plan) = self.plan_restart().await?
            && plan.is_refused()
        {
            let findings = plan.findings().iter();
            findings.for_each(|finding| watch(CertsEvent::Preflight(finding)));
            return Err(
                Error::new(Outcome::Refused, "the restart would be refused; nothing was touched")
                    .hint("use --restart none to deploy without a restart"),
            );
        }
        if report.changed {
            let deployed = match self.request.rollback {
                true => self.deployment.roll_back().await,
                false => {
                    self.deployment.leave_out_the_same(&report.nodes);
                    self.deployment.run().await
                }
            };
            if let Err(undone) = deployed {
                self.note_undo(report, undone);
                return Ok(None);
            }
        }
        report.verdict = self.verdict();
        match self.plan_restart().await {
            Err(error) => {
                self.not_restarted(report, error.outcome, &error.message);
                Ok(None)
            }
            plan => plan,
        }
    }

    /// Reports that every node has the files. Kafka may not have read them yet, for example because an earlier
    /// restart failed.
    async fn nothing_new(&self, report: &mut DeployReport) {
        report.verdict = format!("nothing to do: every node has these files in {}", report.dir);
        // A listener without a certificate is down, which has nothing to do with the deployment.
        let other = self.stale_listeners(report, false).await;
        if other.is_empty() {
            return;
        }
        report.verdict = format!(
            "every node has these files in {}, but another certificate is shown: {}",
            report.dir,
            other.join("; ")
        );
        match self.restart {
            RestartKind::None => report.verdict += &format!("; Kafka reads them {}", self.next_start),
            RestartKind::Rolling | RestartKind::Cluster => {
                report.outcome = Outcome::Failed;
                report.verdict += "; restart Kafka with `kbo certs deploy --restart rolling` (or cluster)";
            }
        }
    }

    async fn plan_restart(&self) -> Result<Option<Plan>, Error> {
        let power = match self.restart {
            RestartKind::None => return Ok(None),
            RestartKind::Rolling => Power::rolling_restart(),
            RestartKind::Cluster => Power::restart(),
        };
        self.cluster.plan_power(power.only(&self.nodes)).await.map(Some)
    }

    fn verdict(&self) -> String {
        let what = match &self.set {
            Some(set) => format!("the certificate {} is", set.serial),
            None => "the previous files are".to_owned(),
        };
        let nodes = counted(self.nodes.len(), "node");
        match self.restart {
            RestartKind::None => format!("{what} on {nodes}; Kafka reads it {}", self.next_start),
            _ => format!(
                "{what} on {nodes}, and {} been restarted",
                kbo_core::text::agreeing(self.nodes.len(), "it has|they have")
            ),
        }
    }

    fn note_undo(&self, report: &mut DeployReport, undone: Undone) {
        report.verdict = match undone.outcome {
            Outcome::Refused => "not deployed: no node was changed".to_owned(),
            Outcome::Interrupted => "interrupted: no node was changed".to_owned(),
            Outcome::NeedsPerson => {
                let nodes: Vec<&str> = undone.stuck.iter().map(NodeName::as_str).collect();
                format!(
                    "not deployed, and not rolled back everywhere: check {}",
                    nodes.join(", ")
                )
            }
            _ => "not deployed: every node has the previous files".to_owned(),
        };
        report.changed = undone.outcome == Outcome::NeedsPerson;
        report.outcome = undone.outcome;
        report.failures = undone.failures;
    }

    /// Reports that the files are in place but the restart failed or did not begin.
    fn not_restarted(&self, report: &mut DeployReport, outcome: Outcome, why: &str) {
        report.outcome = match outcome {
            // The files were deployed, so this is not a refusal.
            Outcome::Refused => Outcome::Failed,
            other => other,
        };
        let way = match self.restart {
            RestartKind::Cluster => "cluster",
            _ => "rolling",
        };
        report.verdict = format!(
            "the files are in place, but the restart failed: {why}; to go back, run `kbo certs deploy --rollback --restart {way}`"
        );
    }

    /// Reports the result of the restart, and checks that the listeners show the new certificate.
    async fn judge_restart(&self, report: &mut DeployReport, restart: &Report) {
        report.failures.extend(restart.failures.iter().cloned());
        if restart.outcome != Outcome::Done {
            return self.not_restarted(report, restart.outcome, &restart.verdict);
        }
        let other = self.stale_listeners(report, true).await;
        if !other.is_empty() {
            report.outcome = Outcome::Failed;
            report.verdict = format!(
                "deployed and restarted, but another certificate is shown: {} (check that ssl.keystore.location is a file in {})",
                other.join("; "),
                report.dir
            );
        }
    }

    /// Names the listeners that show another certificate than the set's, and with `or_none` those that show none.
    async fn stale_listeners(&self, report: &mut DeployReport, or_none: bool) -> Vec<String> {
        let Some(set) = &self.set else { return vec![] };
        let (mut listeners, unknown) = listeners::of_nodes(self.cluster, &self.nodes).await;
        report.warnings.extend(unknown);
        listeners.retain(|one| !one.shows(&set.fingerprint) && (or_none || one.serial.is_some()));
        let told = listeners.into_iter().map(|one| {
            let shows = one.serial.unwrap_or(format!("none: {}", one.error.unwrap_or_default()));
            format!("{}: the listener {} shows {shows}", one.node, one.listener)
        });
        told.collect()
    }
}
