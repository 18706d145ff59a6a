//! Deploys small files, such as certificates, to many nodes, all or none. All nodes stage the files before any puts
//! them in place, and a failure reverts every node.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::{StreamExt, stream};
use serde::Serialize;

use crate::ids::{NodeName, RunId};
use crate::manifest::Sha256;
use crate::ports::node::{FilesReport, FilesRequest, NewFile, NodeError, NodeFiles};
use crate::run::cancel::{Cancel, Urgency};
use crate::run::report::{Failure, Outcome};
use crate::text::some_of;

/// A node and the files that it is to receive.
pub struct Target {
    /// Access to the node's files.
    pub node: Arc<dyn NodeFiles>,
    /// The files, each with the SHA-256 of its content.
    pub files: Vec<(NewFile, Sha256)>,
}

/// A deployment of files to the same directory on several nodes.
pub struct Deployment {
    /// The run that deploys them.
    pub run: RunId,
    /// The directory; the same path on every node.
    pub dir: String,
    /// The nodes that receive files.
    pub targets: Vec<Target>,
    /// Number of nodes to work on at the same time.
    pub parallel: usize,
    /// Cancellation. It has no effect once the first file is being put in place.
    pub cancel: Cancel,
}

/// Difference between a node's directory and the files that it is to receive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Compared {
    /// The node whose files were compared.
    pub node: NodeName,
    /// Files that do not exist yet.
    pub missing: Vec<String>,
    /// Files with different content, mode or owner.
    pub different: Vec<String>,
    /// Files of which the node keeps a previous version.
    pub previous: Vec<String>,
}

impl Compared {
    /// Whether the directory needs no change.
    pub fn is_same(&self) -> bool {
        self.missing.is_empty() && self.different.is_empty()
    }
}

/// A deployment that failed or was refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Undone {
    /// `Refused` or `Interrupted`: no file was put in place. `Failed`: all nodes have their previous files back.
    /// `NeedsPerson`: some do not.
    pub outcome: Outcome,
    /// What went wrong, in order.
    pub failures: Vec<Failure>,
    /// Nodes that the operator has to repair, in the order of the deployment.
    pub stuck: Vec<NodeName>,
}

impl Undone {
    fn new(outcome: Outcome, failures: Vec<Failure>) -> Self {
        Self {
            outcome,
            failures,
            stuck: vec![],
        }
    }

    fn taken_back(failures: Vec<Failure>, stuck: Vec<NodeName>) -> Self {
        let outcome = match stuck.is_empty() {
            true => Outcome::Failed,
            false => Outcome::NeedsPerson,
        };
        Self {
            outcome,
            failures,
            stuck,
        }
    }
}

type Answers = Vec<(usize, Result<FilesReport, NodeError>)>;

impl Deployment {
    /// Compares the files on every node; nothing is changed.
    ///
    /// # Errors
    /// Fails with the nodes that could not be examined.
    pub async fn look(&self) -> Result<Vec<Compared>, Undone> {
        let answers = self.ask(|target| self.look_of(target)).await;
        let failures = failures("look at", &self.dir, &self.targets, &answers);
        if !failures.is_empty() {
            return Err(Undone::new(Outcome::Refused, failures));
        }
        let reports = answers.into_iter().filter_map(|(at, answer)| Some((at, answer.ok()?)));
        Ok(reports.map(|(at, report)| self.targets[at].compare(&report)).collect())
    }

    /// Skips nodes that need no change. Deploying the same files again would overwrite the previous version that they
    /// keep for a rollback.
    pub fn leave_out_the_same(&mut self, compared: &[Compared]) {
        self.targets.retain(|target| {
            let found = compared.iter().find(|node| node.node == *target.node.name());
            found.is_none_or(|node| !node.is_same())
        });
    }

    /// Stages the files on every node, then puts them in place on every node. If anything fails, all nodes get their
    /// previous files back, or the error names those that do not.
    ///
    /// # Errors
    /// Fails with the errors and the state that they left.
    pub async fn run(&self) -> Result<(), Undone> {
        let staging = self.ask(|target| FilesRequest::Stage {
            run: self.run.clone(),
            dir: self.dir.clone(),
            files: target.files.iter().map(|(file, _)| file.clone()).collect(),
        });
        let staged = tokio::select! {
            biased;
            staged = staging => Some(staged),
            () = self.cancel.reached(Urgency::Gentle) => None,
        };
        let mut failures = match &staged {
            None => vec![],
            Some(staged) => self.unlike_sent("stage beside", staged),
        };
        if !failures.is_empty() || staged.is_none() || self.cancel.is_asked() {
            failures.extend(self.drop_staged().await);
            let outcome = match failures.is_empty() {
                true => Outcome::Interrupted,
                false => Outcome::Refused,
            };
            return Err(Undone::new(outcome, failures));
        }
        let committed = self
            .ask(|_| FilesRequest::Commit {
                run: self.run.clone(),
                dir: self.dir.clone(),
            })
            .await;
        let failures = self.unlike_sent("put in place", &committed);
        match failures.is_empty() {
            true => Ok(()),
            false => Err(self.take_back(failures).await),
        }
    }

    /// Checks a rollback, and changes nothing. Returns the files of every node.
    ///
    /// # Errors
    /// Fails with the reasons for which [`Self::roll_back`] would be refused.
    pub async fn check_rollback(&self) -> Result<Vec<FilesReport>, Undone> {
        let before = self.look_everything().await?;
        let none = before
            .iter()
            .enumerate()
            .filter(|(_, report)| report.previous.is_empty());
        let mut failures: Vec<Failure> = none
            .map(|(at, _)| Failure {
                step: format!("look for previous files in {}", self.dir),
                node: Some(self.targets[at].node.name().clone()),
                message: format!("{} has no previous files", self.targets[at].node.name()),
                hint: Some("`kbo certs deploy` keeps the files that it replaces".to_owned()),
            })
            .collect();
        if failures.is_empty() {
            failures.extend(self.of_several_deployments(&before));
        }
        let outcome = match (failures.is_empty(), self.cancel.is_asked()) {
            (true, false) => Outcome::Done,
            (true, true) => Outcome::Interrupted,
            (false, _) => Outcome::Refused,
        };
        if outcome != Outcome::Done {
            return Err(Undone::new(outcome, failures));
        }
        Ok(before)
    }

    /// Exchanges the files on every node with those from before the last deployment.
    ///
    /// # Errors
    /// Fails with the errors and the state that they left. If one node has no previous files, nothing is changed on
    /// any.
    pub async fn roll_back(&self) -> Result<(), Undone> {
        let before = self.check_rollback().await?;
        let rolled = self.ask(|_| FilesRequest::Rollback { dir: self.dir.clone() }).await;
        let mut failures = self::failures("roll back the files of", &self.dir, &self.targets, &rolled);
        if failures.is_empty() {
            return Ok(());
        }
        // A second rollback would reverse the first. So check each node before asking again: its answer may have been
        // lost.
        let mut stuck = vec![];
        for (at, found) in before.iter().enumerate() {
            if let Err(failure) = self.exchange_back(at, found).await {
                stuck.extend(failure.node.clone());
                failures.push(failure);
            }
        }
        Err(Undone::taken_back(failures, stuck))
    }

    /// Refuses if the nodes' previous files are from different deployments: together they would form a set that never
    /// existed.
    fn of_several_deployments(&self, reports: &[FilesReport]) -> Option<Failure> {
        let mut deployments: BTreeMap<(RunId, bool), Vec<&NodeName>> = BTreeMap::new();
        for (target, report) in self.targets.iter().zip(reports) {
            // Older agents do not report this; assume that their files match.
            if let Some(kept) = &report.kept {
                let nodes = deployments.entry((kept.run.clone(), kept.rolled_back)).or_default();
                nodes.push(target.node.name());
            }
        }
        if deployments.len() < 2 {
            return None;
        }
        let told = |((run, rolled_back), nodes): (&(RunId, bool), &Vec<&NodeName>)| {
            let names: Vec<String> = nodes.iter().map(ToString::to_string).collect();
            let since = if *rolled_back { ", rolled back since" } else { "" };
            format!("{} keep those replaced by deployment {run}{since}", some_of(&names))
        };
        let all: Vec<String> = deployments.iter().map(told).collect();
        let last: Vec<String> = deployments
            .iter()
            // On nodes that are rolled back already, another rollback would install the deployment again.
            .max_by_key(|((run, rolled_back), _)| (run, !rolled_back))
            .filter(|((_, rolled_back), _)| !rolled_back)
            .map(|(_, nodes)| nodes.iter().map(ToString::to_string).collect())
            .unwrap_or_default();
        Some(Failure {
            step: format!("compare the previous files in {}", self.dir),
            node: None,
            message: format!(
                "the nodes' previous files are from different deployments: {}",
                all.join("; ")
            ),
            hint: Some(if last.is_empty() {
                "the last deployment is rolled back already; to go back further, name the nodes of one deployment"
                    .to_owned()
            } else {
                format!(
                    "name the nodes of one deployment; `kbo certs deploy --rollback {}` reverts the last one",
                    last.join(" ")
                )
            }),
        })
    }

    async fn exchange_back(&self, at: usize, found: &FilesReport) -> Result<(), Failure> {
        let target = &self.targets[at];
        let failed = |error: &NodeError| failure("restore the files of", &self.dir, target, error);
        let look = FilesRequest::Look {
            dir: self.dir.clone(),
            names: names_of(found),
        };
        let now = target.node.files(&look).await.map_err(|error| failed(&error))?;
        // Compare the kept versions too: a new file had no previous version, so it is not among the known names.
        if now == *found {
            return Ok(());
        }
        let again = FilesRequest::Rollback { dir: self.dir.clone() };
        target.node.files(&again).await.map_err(|error| failed(&error))?;
        Ok(())
    }

    /// The current and the kept files of every node. The second pass asks for the files whose names the first one
    /// returned.
    async fn look_everything(&self) -> Result<Vec<FilesReport>, Undone> {
        let mut reports = vec![];
        for _ in 0..2 {
            let known: &[FilesReport] = &reports;
            let at_of = |target: &Target| {
                let same = |other: &Target| std::ptr::eq(other, target);
                self.targets.iter().position(same)
            };
            let answers = self
                .ask(|target| FilesRequest::Look {
                    dir: self.dir.clone(),
                    names: at_of(target)
                        .and_then(|at| known.get(at))
                        .map(names_of)
                        .unwrap_or_default(),
                })
                .await;
            let failures = failures("look at", &self.dir, &self.targets, &answers);
            if !failures.is_empty() {
                return Err(Undone::new(Outcome::Refused, failures));
            }
            reports = answers.into_iter().filter_map(|(_, answer)| answer.ok()).collect();
        }
        Ok(reports)
    }

    /// Reverts a commit that failed on some node. Every node is asked, since answers may have been lost.
    async fn take_back(&self, mut failures: Vec<Failure>) -> Undone {
        let undone = self
            .ask(|_| FilesRequest::Undo {
                run: self.run.clone(),
                dir: self.dir.clone(),
            })
            .await;
        let stuck = self::failures("revert the files in", &self.dir, &self.targets, &undone);
        let nodes = stuck.iter().filter_map(|failure| failure.node.clone()).collect();
        failures.extend(stuck);
        failures.extend(self.drop_staged().await);
        Undone::taken_back(failures, nodes)
    }

    async fn drop_staged(&self) -> Vec<Failure> {
        let dropped = self.ask(|_| FilesRequest::Drop { dir: self.dir.clone() }).await;
        failures("remove staged files from", &self.dir, &self.targets, &dropped)
    }

    /// Failures of a step, including nodes that afterwards hold something other than what was sent.
    fn unlike_sent(&self, step: &str, answers: &Answers) -> Vec<Failure> {
        let mut failures = failures(step, &self.dir, &self.targets, answers);
        for (at, answer) in answers {
            let target = &self.targets[*at];
            let Ok(report) = answer else { continue };
            let compared = target.compare(report);
            if let Some(name) = compared.missing.iter().chain(&compared.different).next() {
                let message = format!("{}: {name} differs from what was sent", compared.node);
                failures.push(Failure {
                    step: format!("{step} {}", self.dir),
                    node: Some(compared.node.clone()),
                    message,
                    hint: Some("check that the agent may change the owner of files".to_owned()),
                });
            }
        }
        failures
    }

    fn look_of(&self, target: &Target) -> FilesRequest {
        FilesRequest::Look {
            dir: self.dir.clone(),
            names: target.files.iter().map(|(file, _)| file.name.clone()).collect(),
        }
    }

    /// Sends a request to every node. Answers are in the order of the targets.
    async fn ask(&self, request: impl Fn(&Target) -> FilesRequest) -> Answers {
        // A lazy iterator would hold its closure across the await, and the future would not be `Send`.
        let mut work = vec![];
        for (at, target) in self.targets.iter().enumerate() {
            let (node, request) = (Arc::clone(&target.node), request(target));
            work.push(async move { (at, node.files(&request).await) });
        }
        let mut answers: Answers = stream::iter(work)
            .buffer_unordered(self.parallel.max(1))
            .collect()
            .await;
        answers.sort_by_key(|(at, _)| *at);
        answers
    }
}

impl Target {
    fn compare(&self, report: &FilesReport) -> Compared {
        let mut compared = Compared {
            node: self.node.name().clone(),
            missing: vec![],
            different: vec![],
            previous: report.previous.clone(),
        };
        for (file, sha256) in &self.files {
            let there = report.files.iter().find(|there| there.name == file.name);
            let is_same = |uid_gid: (u32, u32)| file.owner.is_none_or(|owner| owner == uid_gid);
            match there {
                None => compared.missing.push(file.name.clone()),
                Some(there)
                    if there.sha256 != *sha256 || there.mode != file.mode || !is_same((there.uid, there.gid)) =>
                {
                    compared.different.push(file.name.clone());
                }
                Some(_) => {}
            }
        }
        compared
    }
}

fn names_of(report: &FilesReport) -> Vec<String> {
    let there = report.files.iter().map(|file| &file.name);
    let mut names: Vec<String> = there.chain(&report.previous).cloned().collect();
    names.sort();
    names.dedup();
    names
}

fn failures(step: &str, dir: &str, targets: &[Target], answers: &Answers) -> Vec<Failure> {
    let failed = answers
        .iter()
        .filter_map(|(at, answer)| Some((at, answer.as_ref().err()?)));
    failed
        .map(|(at, error)| failure(step, dir, &targets[*at], error))
        .collect()
}

fn failure(step: &str, dir: &str, target: &Target, error: &NodeError) -> Failure {
    let node = target.node.name();
    Failure {
        step: format!("{step} {dir} on {node}"),
        node: Some(node.clone()),
        message: error.message.clone(),
        hint: error.hint.clone(),
    }
}
