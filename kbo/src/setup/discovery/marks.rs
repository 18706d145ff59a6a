//! What runs without a kbo.toml leave for the next search for companions. Each mark is a file beside the note, which every
//! command rewrites without a lock.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use kbo_core::ids::NodeName;
use kbo_core::inventory::Companion;
use kbo_core::orchestrator::Orchestrator;
use kbo_core::plan::Step;
use kbo_core::ports::node::ContainerFacts;
use kbo_core::preflight::Finding;
use kbo_core::run::cancel::Urgency;
use kbo_core::run::machine::Operation;

use super::Found;
use crate::{Cluster, Outcome, Plan, Report};

#[derive(Clone, Copy)]
pub(super) enum Mark {
    /// If the container is down, a run may be the cause. The engine cannot tell it from a job that has ended.
    Stopped,
    /// A run has asked for its data. The file has those of its directories that are no mounts, a line each.
    WithData,
    /// A later run has dropped those data. They stay known, for the restore of earlier backups.
    WithoutData,
}

impl Mark {
    pub(super) fn file(self, folder: &Path, container: &str) -> PathBuf {
        folder.join(match self {
            Self::Stopped => format!(".stopped.{container}"),
            Self::WithData => format!(".with-data.{container}"),
            Self::WithoutData => format!(".without-data.{container}"),
        })
    }
}

impl Found {
    /// The data that backups without a kbo.toml take, as values of `--with-data`.
    pub(crate) fn remembered_data(&self) -> Vec<String> {
        let mut values = vec![];
        for service in self.surveys.iter().flat_map(|(_, survey)| &survey.services) {
            let file = |mark: Mark| mark.file(&self.origin.store, &service.container);
            if let Ok(dirs) = fs::read_to_string(file(Mark::WithData))
                && !file(Mark::WithoutData).exists()
            {
                values.push(service.container.clone());
                values.extend(dirs.lines().map(|dir| format!("{}:{dir}", service.container)));
            }
        }
        values
    }
}

/// The marks that a run does not need once its companions are up again.
#[derive(Default)]
pub(crate) struct RunMarks(Vec<(NodeName, PathBuf)>);

impl RunMarks {
    /// After trouble, those that are down keep their marks, so that `kbo start` finds them.
    pub(crate) async fn clear(mut self, cluster: &Cluster, report: &Report) {
        let is_smooth = report.outcome == Outcome::Done && report.attention.is_empty();
        if !is_smooth && !self.0.is_empty() {
            let asking = tokio::time::timeout(super::GLANCE, cluster.0.orchestrator.states());
            // Also after a Ctrl-C, whose undo has brought them back.
            let answer = tokio::select! {
                answer = asking => answer.ok(),
                () = cluster.cancel().reached(Urgency::Hurry) => None,
            };
            let Some((states, _)) = answer else { return };
            self.0
                .retain(|(name, _)| states.get(name).is_some_and(|state| state.is_up()));
        }
        // Recovery needs every companion of a journal that stays open.
        if report.outcome != Outcome::NeedsPerson {
            self.0.iter().for_each(|(_, file)| drop(fs::remove_file(file)));
        }
    }
}

impl Cluster {
    /// The orchestrator of a run that needs these companions with their data, beside those that the configuration asks for.
    pub(crate) fn orchestrator_with(&self, needed: &[NodeName]) -> Orchestrator {
        let mut orchestrator = self.0.orchestrator.clone();
        if let Some(discovered) = &self.config().discovered {
            orchestrator.cluster = discovered.narrow(&orchestrator.cluster, needed);
        }
        orchestrator
    }

    /// The orchestrator that has made a plan.
    pub(crate) fn orchestrator_of(&self, plan: &Plan) -> Orchestrator {
        Orchestrator {
            cluster: plan.stack.clone(),
            ..plan.runner.as_ref().map_or(&self.0.orchestrator, |own| &own.0).clone()
        }
    }

    /// Warns if a backup or a restore lacks data that the user has dropped.
    pub(crate) fn warn_of_unasked(&self, plan: &mut Plan) {
        for (name, service) in self
            .config()
            .discovered
            .iter()
            .flat_map(|discovered| &discovered.unasked)
        {
            if !plan.stack.companion(name).is_some_and(Companion::has_data) {
                let warning = Finding::warning("its data are not in this backup, so they do not go back with Kafka's");
                let hint = format!("`kbo backup --with-data {service}` takes them");
                plan.prepared.findings.push(warning.on(name).hint(hint));
                plan.prepared
                    .findings
                    .sort_by_key(|finding| std::cmp::Reverse(finding.severity));
            }
        }
    }

    /// Marks the companions before a run. If that fails it refuses the plan, since no later command could undo the run.
    pub(crate) fn mark_companions(&self, plan: &mut Plan) -> RunMarks {
        let Some(discovered) = self.config().discovered.as_ref().filter(|_| !plan.is_refused()) else {
            return RunMarks::default();
        };
        let (folder, steps) = (&discovered.folder, plan.steps());
        let (mut lasting, mut passing, mut dirs) = (vec![], vec![], vec![]);
        for companion in plan.stack.companions() {
            let file = |mark: Mark| mark.file(folder, &companion.container);
            let (name, prior) = (&companion.name, &plan.prepared.facts.prior);
            if companion.has_data() {
                lasting.push(file(Mark::WithData));
                let facts = plan.prepared.facts.companions.get(name).into_iter().flatten();
                let container = facts.flat_map(|facts| facts.container.iter().flatten()).next();
                dirs.extend(container.map(|container| (file(Mark::WithData), unmounted(companion, container))));
            }
            let stays_down = matches!(steps.operation, Operation::Stop | Operation::Remove | Operation::Format);
            let starts = steps
                .steps()
                .any(|step| matches!(step, Step::Start { node } if node == name));
            if stays_down && steps.companions.contains(name) {
                lasting.push(file(Mark::Stopped));
            } else if starts || prior.get(name).is_some_and(|state| state.is_up()) {
                passing.push((name.clone(), file(Mark::Stopped)));
            }
        }
        let mut revoked = vec![];
        for companion in self
            .0
            .orchestrator
            .cluster
            .companions()
            .iter()
            .filter(|one| one.has_data())
        {
            let file = Mark::WithoutData.file(folder, &companion.container);
            if discovered.unasked.contains_key(&companion.name) {
                lasting.push(file);
            } else if file.exists() {
                revoked.push(file);
            }
        }
        let created = create(folder, lasting.iter().chain(passing.iter().map(|(_, file)| file)))
            .and_then(|()| revoked.iter().try_for_each(fs::remove_file));
        if let Err(error) = created.and_then(|()| dirs.iter().try_for_each(|(file, lines)| fill(file, lines))) {
            plan.refuse(&format!("cannot note the companions in {}: {error}", folder.display()));
        }
        RunMarks(passing)
    }
}

fn unmounted(companion: &Companion, container: &ContainerFacts) -> String {
    let is_mount = |dir: &&String| {
        container
            .mounts
            .iter()
            .any(|mount| Path::new(&mount.destination) == Path::new(dir))
    };
    companion
        .data
        .iter()
        .filter(|dir| !is_mount(dir))
        .map(|dir| dir.clone() + "\n")
        .collect()
}

/// In place, because the file's birth tells when the data were first taken.
fn fill(file: &Path, lines: &str) -> io::Result<()> {
    if fs::read_to_string(file)? == lines {
        return Ok(());
    }
    fs::write(file, lines)?;
    File::open(file)?.sync_all()
}

fn create<'a>(folder: &Path, files: impl Iterator<Item = &'a PathBuf>) -> io::Result<()> {
    let new: Vec<_> = files.filter(|file| !file.exists()).collect();
    if new.is_empty() {
        return Ok(());
    }
    for file in new {
        File::options().write(true).create_new(true).mode(0o600).open(file)?;
    }
    File::open(folder)?.sync_all()
}
