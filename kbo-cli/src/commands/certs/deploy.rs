//! `kbo certs deploy`

use std::path::Path;
use std::time::Duration;

use jiff::Timestamp;
use kbo::{Plan, Power, Session};
use kbo_certs::Expectation;
use kbo_certs::check::Finding;
use kbo_core::config::certs::{RestartKind, StoreFormat};
use kbo_core::container;
use kbo_core::deploy::{Compared, Deployment, Target, Undone};
use kbo_core::ids::{NodeName, RunId};
use kbo_core::ports::files::NewFile;
use kbo_core::ports::node::FactsRequest;
use kbo_core::report::{Failure, Report as RunReport};
use serde::Serialize;

use super::hosts;
use super::shown::{self, Listening};
use super::stores::{Passwords, set_of};
use super::written::{self, Written};
use super::{checked, show_findings, unless_refused};
use crate::answer::Answer;
use crate::args::{CertsDeployArgs, RestartAfter};
use crate::commands::{Context, Ended, Error, Outcome, conduct, locking, power};
use crate::output;

#[derive(Default, Serialize)]
struct CertsDeployOutput {
    #[serde(skip)]
    outcome: Option<Outcome>,
    dir: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    serial: Option<String>,
    /// The nodes before the deployment.
    nodes: Vec<Compared>,
    changed: bool,
    dry_run: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    findings: Vec<Finding>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    failures: Vec<Failure>,
    #[serde(skip)]
    warnings: Vec<String>,
    /// The report of the restart.
    #[serde(skip_serializing_if = "Option::is_none")]
    restart: Option<RunReport>,
    verdict: String,
}

/// A deployment or rollback.
struct Work<'a> {
    context: &'a Context,
    args: &'a CertsDeployArgs,
    nodes: Vec<NodeName>,
    deployment: Deployment,
    /// The set to deploy; `None` for a rollback.
    set: Option<Written>,
    restart: RestartKind,
    /// When Kafka reads the files without a restart by kbo.
    next_start: &'static str,
}

pub(super) async fn run(context: &Context, args: &CertsDeployArgs) -> Ended {
    let certs = &context.config().certs;
    let dir = certs
        .required_dir()
        .map_err(|error| Error::new(Outcome::Usage, error.to_string()).hint(super::lacking(certs)))?;
    let chosen = power::chosen(context, &args.nodes)?;
    let all = context
        .config()
        .cluster
        .start_order()
        .iter()
        .map(|node| node.name.clone());
    let nodes: Vec<NodeName> = all.filter(|name| chosen.is_empty() || chosen.contains(name)).collect();
    let mut document = CertsDeployOutput {
        dir: dir.to_owned(),
        dry_run: args.dry_run,
        ..CertsDeployOutput::default()
    };
    let (set, targets) = match args.rollback {
        true => (None, targets(context, &nodes, |_| Ok(vec![]))?),
        false => {
            let (set, findings, targets) = examined(context, args, &nodes).await?;
            document.serial = Some(set.serial.clone());
            document.findings = findings;
            (Some(set), targets)
        }
    };
    let deployment = Deployment {
        run: RunId::at(Timestamp::now()),
        dir: dir.to_owned(),
        targets,
        parallel: context.config().settings.parallel_nodes,
        cancel: context.cluster.cancel().clone(),
    };
    let restart = match args.restart {
        Some(RestartAfter::Rolling) => RestartKind::Rolling,
        Some(RestartAfter::Cluster) => RestartKind::Cluster,
        Some(RestartAfter::None) => RestartKind::None,
        None => certs.restart,
    };
    let copied = context
        .cluster
        .unless_interrupted(copied_once(context, &nodes, dir))
        .await?;
    let next_start = if copied.is_empty() {
        "at its next start"
    } else {
        "only after what the warnings say"
    };
    document.warnings = copied;
    let mut work = Work {
        next_start,
        context,
        args,
        nodes,
        deployment,
        set,
        restart,
    };
    if args.dry_run {
        let planning = work.plan(&mut document);
        context.cluster.unless_interrupted(planning).await?;
    } else {
        let session = context.cluster.lock_as(locking("certs deploy")).await?;
        work.deployment.run = run_of_its_own().await;
        match work.done(&session, &mut document).await {
            Ok(Some(restart)) => {
                let report = conduct::executed(context, session, restart).await;
                work.restarted(&mut document, report).await;
            }
            done => {
                session.release().await;
                done?;
            }
        }
    }
    Ok(answer(context, document))
}

/// Warnings about nodes whose Kafka does not read the files at a restart. The deployment itself reports nodes that do not answer.
async fn copied_once(context: &Context, nodes: &[NodeName], dir: &str) -> Vec<String> {
    let of_node = async |name: &NodeName| {
        let request = FactsRequest { datasets: vec![] };
        let facts = context.cluster.nodes().get(name)?.facts(&request).await.ok()?;
        let finding = container::copied_once(context.config().cluster.node(name)?, &facts.container.ok()??, dir)?;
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
async fn examined(
    context: &Context,
    args: &CertsDeployArgs,
    nodes: &[NodeName],
) -> Result<(Written, Vec<Finding>, Vec<Target>), Error> {
    let certs = &context.config().certs;
    let folder = certs.output.as_path();
    let refused = |text: String| Error::new(Outcome::Refused, text).hint("run `kbo certs make`");
    written::usable(folder).map_err(|why| Error::new(Outcome::Refused, why))?;
    let Some(set) = Written::read(folder) else {
        return Err(refused(format!(
            "{} has no set written by `kbo certs make`",
            folder.display()
        )));
    };
    let passwords = Passwords::read(certs).await?;
    let now = Timestamp::now();
    let hosts = {
        let looking = hosts::of_nodes(context, false);
        context.cluster.unless_interrupted(looking).await?
    };
    let files = |node: &NodeName| files_of(folder, &set, certs.per_node.then(|| node.as_str())).map_err(refused);
    let template = Expectation {
        hosts: vec![],
        now,
        warn_days: certs.warn_days,
        mutual_tls: hosts::any_mutual(&hosts),
        pem: certs.formats.contains(&StoreFormat::Pem),
    };
    let mut findings: Vec<Finding> = vec![];
    for node in nodes {
        let files = files(node)?;
        // If all nodes get the same files, these are checked against the hosts of all nodes.
        let hosts: Vec<hosts::NodeHosts> = hosts
            .iter()
            .filter(|of| !certs.per_node || of.node == *node)
            .cloned()
            .collect();
        for (name, bytes) in files.iter().filter(|(name, _)| name.starts_with("keystore.")) {
            let other = name.replacen("keystore", "truststore", 1);
            let Some((_, trusted)) = files.iter().find(|(name, _)| *name == other) else {
                return Err(refused(format!("{} has no {other}", folder.display())));
            };
            let loaded = set_of((name, bytes), (&other, trusted), &passwords, now).map_err(refused)?;
            if loaded.leaf().facts().fingerprint != set.fingerprint {
                return Err(refused(format!(
                    "{name} in {} does not belong to the set in set.json",
                    folder.display()
                )));
            }
            let report = checked(context, (&loaded, set.has_free_name), &hosts, template.clone()).1;
            if !report.is_good() {
                show_findings(&report.findings, output::error_line);
            }
            unless_refused(&report, args.force, "--force deploys it")?;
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
    let targets = targets(context, nodes, files)?;
    Ok((set, findings, targets))
}

type Files = Vec<(String, zeroize::Zeroizing<Vec<u8>>)>;

/// The files for a node, verified against set.json.
fn files_of(folder: &Path, set: &Written, node: Option<&str>) -> Result<Files, String> {
    let mut files = Files::new();
    for (path, digest) in &set.files {
        let name = match (node, path.split_once('/')) {
            (None, None) => path.as_str(),
            (Some(node), Some((of, name))) if of == node => name,
            _ => continue,
        };
        let full = folder.join(path);
        let bytes = written::bounded(&full).map_err(|error| format!("{} cannot be read: {error}", full.display()))?;
        if written::digest(&bytes) != *digest {
            return Err(format!("{} was changed since kbo certs make wrote it", full.display()));
        }
        files.push((name.to_owned(), bytes));
    }
    match (files.is_empty(), node) {
        (false, _) => Ok(files),
        (true, Some(node)) => Err(format!("{} has no stores for {node}", folder.display())),
        (true, None) => Err(format!("{} has no common stores for all nodes", folder.display())),
    }
}

fn targets(
    context: &Context,
    nodes: &[NodeName],
    files: impl Fn(&NodeName) -> Result<Files, Error>,
) -> Result<Vec<Target>, Error> {
    let certs = &context.config().certs;
    let of_node = |name: &NodeName| {
        let node = context.cluster.nodes().get(name);
        let node = node.ok_or_else(|| Error::new(Outcome::Usage, format!("{name} has no transport")))?;
        let new = |(name, bytes): (String, zeroize::Zeroizing<Vec<u8>>)| {
            let digest = written::digest(&bytes);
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

impl Work<'_> {
    /// Compares the nodes with the set, and reports what would be done.
    async fn plan(&self, document: &mut CertsDeployOutput) {
        match self.deployment.look().await {
            Ok(compared) => {
                document.nodes = compared;
                document.changed = self.args.rollback || document.nodes.iter().any(|node| !node.is_same());
                document.outcome = Some(Outcome::Done);
                document.verdict = "dry run; nothing was touched".to_owned();
                if self.args.rollback
                    && let Err(undone) = self.deployment.check_rollback().await
                {
                    self.undone(document, undone);
                    if let Some(first) = document.failures.first() {
                        document.verdict = format!("a rollback would be refused: {}", first.message);
                    }
                }
            }
            Err(undone) => self.undone(document, undone),
        }
    }

    /// Deploys the files. Returns the plan of the restart that has to follow.
    async fn done(&mut self, session: &Session, document: &mut CertsDeployOutput) -> Result<Option<Plan>, Error> {
        let looked = session.unless_interrupted(self.deployment.look()).await?;
        match looked {
            Ok(compared) => document.nodes = compared,
            Err(undone) => {
                self.undone(document, undone);
                return Ok(None);
            }
        }
        document.changed = self.args.rollback || document.nodes.iter().any(|node| !node.is_same());
        if !document.changed && self.args.restart.is_none() {
            self.nothing_new(document).await;
            return Ok(None);
        }
        // If the restart would be refused, the deployment is refused before anything is changed.
        if let Some(plan) = self.plan_restart(session).await?
            && plan.is_refused()
        {
            let findings = plan.findings().iter();
            findings.for_each(|finding| output::error_line(&finding.weighed()));
            return Err(
                Error::new(Outcome::Refused, "the restart would be refused; nothing was touched")
                    .hint("use --restart none to deploy without a restart"),
            );
        }
        if document.changed {
            let deployed = match self.args.rollback {
                true => self.deployment.roll_back().await,
                false => {
                    self.deployment.leave_out_the_same(&document.nodes);
                    self.deployment.run().await
                }
            };
            if let Err(undone) = deployed {
                self.undone(document, undone);
                return Ok(None);
            }
        }
        document.outcome = Some(Outcome::Done);
        document.verdict = self.placed();
        match self.plan_restart(session).await {
            Err(error) => {
                self.not_restarted(document, error.outcome, &error.message);
                Ok(None)
            }
            plan => plan,
        }
    }

    /// Reports that every node has the files. Kafka may not have read them yet, for example because an earlier
    /// restart failed.
    async fn nothing_new(&self, document: &mut CertsDeployOutput) {
        document.outcome = Some(Outcome::Done);
        document.verdict = format!("nothing to do: every node has these files in {}", document.dir);
        let Some(set) = &self.set else { return };
        let (listening, unknown) = shown::of_nodes(self.context, &self.nodes).await;
        document.warnings.extend(unknown);
        // A listener without a certificate is down, which has nothing to do with the deployment.
        let other = listening.iter().filter(|one| one.serial.is_some());
        let other = others(other, &set.fingerprint);
        if other.is_empty() {
            return;
        }
        document.verdict = format!(
            "every node has these files in {}, but another certificate is shown: {}",
            document.dir,
            other.join("; ")
        );
        match self.restart {
            RestartKind::None => document.verdict += &format!("; Kafka reads them {}", self.next_start),
            RestartKind::Rolling | RestartKind::Cluster => {
                document.outcome = Some(Outcome::Failed);
                document.verdict += "; restart Kafka with `kbo certs deploy --restart rolling` (or cluster)";
            }
        }
    }

    async fn plan_restart(&self, session: &Session) -> Result<Option<Plan>, Error> {
        let nodes = &self.nodes;
        match self.restart {
            RestartKind::None => Ok(None),
            RestartKind::Rolling => session.plan_power(Power::rolling_restart().only(nodes)).await.map(Some),
            RestartKind::Cluster => session.plan_power(Power::restart().only(nodes)).await.map(Some),
        }
    }

    fn placed(&self) -> String {
        let what = match &self.set {
            Some(set) => format!("the certificate {} is", set.serial),
            None => "the previous files are".to_owned(),
        };
        let nodes = match self.nodes.len() {
            1 => "1 node".to_owned(),
            count => format!("{count} nodes"),
        };
        match self.restart {
            RestartKind::None => format!("{what} on {nodes}; Kafka reads it {}", self.next_start),
            _ => format!("{what} on {nodes}, and they have been restarted"),
        }
    }

    fn undone(&self, document: &mut CertsDeployOutput, undone: Undone) {
        document.verdict = match undone.outcome {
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
        document.changed = undone.outcome == Outcome::NeedsPerson;
        document.outcome = Some(undone.outcome);
        document.failures = undone.failures;
    }

    /// Reports that the files are in place but the restart failed or did not begin.
    fn not_restarted(&self, document: &mut CertsDeployOutput, outcome: Outcome, why: &str) {
        document.outcome = Some(match outcome {
            // The files were deployed, so this is not a refusal.
            Outcome::Refused => Outcome::Failed,
            other => other,
        });
        let way = match self.restart {
            RestartKind::Cluster => "cluster",
            _ => "rolling",
        };
        document.verdict = format!(
            "the files are in place, but the restart failed: {why}; to go back, run `kbo certs deploy --rollback --restart {way}`"
        );
    }

    /// Reports the result of the restart, and checks that the listeners show the new certificate.
    async fn restarted(&self, document: &mut CertsDeployOutput, report: RunReport) {
        document.failures.extend(report.failures.iter().cloned());
        if report.outcome != Outcome::Done {
            self.not_restarted(document, report.outcome, &report.verdict);
            document.restart = Some(report);
            return;
        }
        document.restart = Some(report);
        let Some(set) = &self.set else { return };
        let (listening, unknown) = shown::of_nodes(self.context, &self.nodes).await;
        document.warnings.extend(unknown);
        let other = others(listening.iter(), &set.fingerprint);
        if !other.is_empty() {
            document.outcome = Some(Outcome::Failed);
            document.verdict = format!(
                "deployed and restarted, but another certificate is shown: {} (check that ssl.keystore.location is a file in {})",
                other.join("; "),
                document.dir
            );
        }
    }
}

/// Listeners that show another certificate or none.
fn others<'a>(listening: impl Iterator<Item = &'a Listening>, fingerprint: &str) -> Vec<String> {
    let other = listening.filter(|one| !one.shows(fingerprint));
    let told = other.map(|one| {
        let shows = match (&one.serial, &one.error) {
            (Some(serial), _) => format!("shows {serial}"),
            (None, Some(why)) => format!("shows none: {why}"),
            (None, None) => "shows none".to_owned(),
        };
        format!("{}: the listener {} {shows}", one.node, one.listener)
    });
    told.collect()
}

fn answer(context: &Context, document: CertsDeployOutput) -> Answer {
    show_findings(&document.findings, output::error_line);
    for failure in &document.failures {
        output::error_line(&format!("failed: {failure}"));
    }
    for warning in &document.warnings {
        output::error_line(&format!("warning: {warning}"));
    }
    if !context.global.json {
        for node in &document.nodes {
            let what = match node.is_same() {
                true if document.serial.is_none() => format!("previous files: {}", node.previous.join(", ")),
                true => "unchanged".to_owned(),
                false => [("new", &node.missing), ("changed", &node.different)]
                    .iter()
                    .filter(|(_, names)| !names.is_empty())
                    .map(|(what, names)| format!("{what}: {}", names.join(", ")))
                    .collect::<Vec<_>>()
                    .join("; "),
            };
            output::line(&format!("{}: {what}", node.node));
        }
    }
    let outcome = document.outcome.unwrap_or(Outcome::Failed);
    Answer::new(outcome, &document)
        .warnings(document.warnings)
        .verdict(document.verdict)
}
