//! Findings about companions. One stands in the way of a run only as far as the run needs it, which the plan shows.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use super::{Finding, FindingKind, Judge, Purpose, Severity, mounted_at, source, supervised_by_another};
use crate::ids::NodeName;
use crate::inventory::{Cluster, Companion, Dataset, Member};
use crate::plan::{Plan, Step};
use crate::ports::node::{Cause, ContainerFacts, ContainerState, DirFacts, NodeError, NodeFacts};
use crate::run::machine::{Mode, Operation};

impl Judge<'_> {
    /// The checks that companions share with nodes.
    pub(super) fn companions(&mut self) {
        for companion in self.input.cluster.companions() {
            let Some(Ok(facts)) = self.input.facts.get(&companion.name) else {
                continue;
            };
            let moves_data = match self.input.purpose {
                Purpose::Backup { mode: Some(_), .. } if companion.has_data() => true,
                Purpose::Restore { need, .. } => need.contains_key(&(companion.name.clone(), Dataset::Data)),
                Purpose::Backup { .. } => continue,
                _ => false,
            };
            let member = companion.into();
            self.owners(member, facts);
            self.left_frozen(member, facts);
            if self.mode() == Some(Mode::Instant) {
                self.freezable(member, facts);
            }
            if let (true, Ok(Some(container))) = (moves_data, &facts.container) {
                self.engine_mounts(member, container, facts);
                for dir in facts.dirs.iter().filter(|dir| dir.error.is_none()) {
                    self.dir(member, dir, facts);
                }
            }
        }
    }
}

/// A plan, and the nodes and companions that it meets.
pub(crate) struct Stack<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) plan: &'a Plan,
    /// What a stop or restart is asked for; empty for all.
    pub(crate) chosen: &'a [NodeName],
    pub(crate) same_machine: &'a BTreeSet<(NodeName, NodeName)>,
    pub(crate) facts: BTreeMap<&'a NodeName, &'a Result<NodeFacts, NodeError>>,
}

impl Stack<'_> {
    pub(crate) fn judge(&self) -> Vec<Finding> {
        let mut all = vec![];
        for companion in self.cluster.companions() {
            let name = &companion.name;
            let mut findings = Vec::from_iter(self.left_behind(companion));
            match self.found(name) {
                Ok(Some((facts, container))) => {
                    findings.extend(self.state(companion, container));
                    if self.plan.stops(name) {
                        let stopped = Vec::from_iter(self.cluster.members().filter(|one| self.plan.stops(one.name())));
                        findings.extend(supervised_by_another(&stopped, companion.into(), facts));
                    }
                    let dirs = facts.dirs.iter().filter(|_| self.moves_data(name));
                    findings.extend(dirs.filter_map(|dir| self.dir(name, dir, facts, container)));
                    findings.extend(
                        facts
                            .readers
                            .iter()
                            .filter_map(|(dir, reader)| self.reader(name, dir, reader)),
                    );
                }
                Err(error) if error.cause != Some(Cause::NoContainer) => findings.push(self.unreached(name, error)),
                // Its unit creates it again.
                Ok(None) if companion.unit.is_some() && !self.moves_data(name) => {}
                _ => findings.push(self.missing(companion)),
            }
            all.extend(findings.into_iter().map(|finding| finding.on(name)));
        }
        all
    }

    fn found(&self, name: &NodeName) -> Result<Option<(&NodeFacts, &ContainerFacts)>, &NodeError> {
        let Some(facts) = self.facts.get(name) else {
            return Ok(None);
        };
        let facts = facts.as_ref()?;
        facts.engine.as_ref()?;
        Ok(facts.container.as_ref()?.as_ref().map(|container| (facts, container)))
    }

    fn is_needed(&self, name: &NodeName) -> bool {
        self.plan.stops(name) || self.plan.starts(name) || self.moves_data(name) || self.plan.swaps(name)
    }

    fn moves_data(&self, name: &NodeName) -> bool {
        let mut steps = self.plan.steps();
        steps.any(|step| matches!(step, Step::Archive { node, .. } if node == name))
            || !self.plan.swapped_datasets(name).is_empty()
    }

    /// A mount follows its directory through a rename.
    fn reader(&self, name: &NodeName, dir: &str, reader: &str) -> Option<Finding> {
        let swaps = !self.plan.swapped_datasets(name).is_empty();
        let restarts = self
            .cluster
            .members()
            .any(|one| one.container() == reader && self.plan.stops(one.name()));
        let text =
            format!("{reader} mounts {dir} too, and sees the restored files only after `docker restart {reader}`");
        (swaps && !restarts).then(|| Finding::warning(text))
    }

    /// It may be running, so a run that has to stop it cannot go on.
    fn unreached(&self, name: &NodeName, error: &NodeError) -> Finding {
        let stops = matches!(
            self.plan.operation,
            Operation::Restore | Operation::Stop | Operation::Restart
        );
        let mut finding = Finding::of_error(name, error);
        if !(self.is_needed(name) || stops && (self.chosen.is_empty() || self.chosen.contains(name))) {
            finding.severity = Severity::Warning;
            finding.message += "; this run does not need the companion";
        }
        finding
    }

    fn missing(&self, companion: &Companion) -> Finding {
        let severity = if self.is_needed(&companion.name) {
            Severity::Refusal
        } else {
            Severity::Warning
        };
        Finding::new(
            severity,
            format!("the engine has no container named {}", companion.container),
        )
        .hint("create it (`docker compose up --no-start`), or correct or remove its [[companion]] in kbo.toml")
        .of_kind(FindingKind::NoContainer)
    }

    fn state(&self, companion: &Companion, found: &ContainerFacts) -> Option<Finding> {
        let (container, is_needed) = (&companion.container, self.is_needed(&companion.name));
        let is_read = is_needed && self.plan.operation.makes_backup();
        Some(match found.state {
            ContainerState::Paused if is_needed => Finding::refusal(format!("the container {container} is paused"))
                .hint(format!("unpause it: docker unpause {container}")),
            ContainerState::Restarting if is_needed => {
                let severity = if is_read { Severity::Refusal } else { Severity::Warning };
                Finding::new(severity, format!("the container {container} keeps restarting")).hint(format!(
                    "repair it (docker logs {container}), or stop it: docker stop {container}"
                ))
            }
            ContainerState::Stopped if is_read || self.plan.operation == Operation::Restore => {
                Finding::warning(format!("the container {container} is stopped and stays down"))
                    .of_kind(FindingKind::StaysDown)
            }
            _ if self.starts_on_restored_data_alone(&companion.name) => {
                Finding::warning("no broker runs: if it needs Kafka to become ready, the restore is undone")
                    .hint("run `kbo stop` before the restore, and `kbo start` after it")
            }
            _ => return None,
        })
    }

    fn starts_on_restored_data_alone(&self, name: &NodeName) -> bool {
        let mut brokers = self.cluster.start_order().iter().filter(|node| node.role.is_broker());
        self.plan.starts(name)
            && !self.plan.swapped_datasets(name).is_empty()
            && !brokers.any(|node| self.plan.starts(&node.name))
    }

    /// The warning if Kafka's data go back without those of the companion.
    fn left_behind(&self, companion: &Companion) -> Option<Finding> {
        let swaps_data = |step: &Step| matches!(step, Step::Swap { datasets, .. } if datasets.contains(&Dataset::Data));
        (companion.has_data() && self.plan.steps().any(swaps_data) && !self.moves_data(&companion.name))
            .then(|| Finding::warning("its data stay as they are, and may not fit what Kafka holds afterwards"))
    }

    /// A directory that is read or replaced must belong to one archive, and all who write to it beside its companion must be stopped.
    fn dir(&self, name: &NodeName, dir: &DirFacts, facts: &NodeFacts, container: &ContainerFacts) -> Option<Finding> {
        let path = &dir.path;
        if let Some(error) = &dir.error {
            return Some(
                Finding::refusal(format!("{path}: {error}")).hint("correct `data` of this companion in kbo.toml"),
            );
        }
        let writers = facts.sharers.iter().filter(|(shared, _)| shared == path);
        let mut writers: Vec<&str> = writers.map(|(_, writer)| writer.as_str()).collect();
        let own = on_host(container, path);
        let twin = self.cluster.members().find_map(|other| {
            let (facts, theirs) = self.found(other.name()).ok()??;
            let is_beside = self.same_machine.contains(&(name.clone(), other.name().clone()));
            let overlaps = |one: &&DirFacts| {
                // Paths and inodes repeat on other hosts. Where kbo.toml reaches one host in two ways, only the engine tells, and
                // it names only writers that run.
                let is_same = one.file.is_some() && one.file == dir.file && mounted_at(theirs, &one.path).is_none();
                let is_neighbour = is_beside && is_mounted(container, path) && is_mounted(theirs, &one.path)
                    || writers.contains(&other.container())
                    || is_same && !theirs.state.is_up();
                let place = on_host(theirs, &one.path);
                theirs.id != container.id && is_neighbour && (place.starts_with(&own) || own.starts_with(&place))
            };
            Some(format!(
                "{} of {}",
                facts.dirs.iter().find(overlaps)?.path,
                other.name()
            ))
        });
        if let Some(twin) = twin {
            let text = format!("{path} shares its files with {twin}: a restore would replace them twice");
            return Some(Finding::refusal(text).hint("take these data with only one of the two"));
        }
        // A freeze is not enough: each agent copies once its own container is frozen, when others may still run.
        let is_at_rest = |one: &Member<'_>| self.plan.stops(one.name());
        writers.retain(|writer| {
            self.cluster
                .members()
                .filter(is_at_rest)
                .all(|one| one.container() != *writer)
        });
        let names = (!writers.is_empty()).then(|| writers.join(" "))?;
        let text = format!("{path} is writable for containers that this run does not stop: {names}");
        let hint = format!("run `docker stop {names}` before and `docker start {names}` afterwards");
        Some(Finding::refusal(text).hint(hint))
    }
}

/// A directory in the container's own layer, or in a plugin's volume, has no path on its host.
fn is_mounted(container: &ContainerFacts, dir: &str) -> bool {
    source(container, dir).is_some() || mounted_at(container, dir).is_some()
}

/// Where a directory of kbo.toml is on its host.
fn on_host(container: &ContainerFacts, dir: &str) -> PathBuf {
    let inner = source(container, dir).filter(|_| mounted_at(container, dir).is_none());
    inner.unwrap_or_else(|| dir.into())
}
