//! Runs that create, replace, remove or restart containers, and runs that format log dirs: preparation and steps.
//!
//! A new container that fails stays in place, so that its log can be read. A replaced one is kept until Kafka is ready in its successor, on
//! the same log dirs. A removal is not undone, so one that fails has to be repeated. A rolling restart ends early if a controller that the
//! quorum needs stops answering. If a replaced container cannot be removed at the end, kbo only warns, and leaves it to the user.

pub(super) mod format;
mod recipe;

use std::collections::BTreeMap;

use super::facts::Look;
use super::run::{Run, StepError};
use super::{Facts, Orchestrator, Prepared};
use crate::container::{Body, compose_up};
use crate::ids::{NodeName, RunId};
use crate::inventory::Node;
use crate::plan::{Creation, Plan, Step};
use crate::planted::{self, Planted};
use crate::ports::node::{ContainerReport, ContainerRequest, ContainerState, NodeError, PartitionState};
use crate::preflight::{
    Finding, Purpose, Severity, has_no_container, lost_with_container, orphaned_by_removal, replacement_cannot_start,
};
use crate::run::machine::Operation;
use crate::text::{agreeing, counted, some_of};

/// A request to create containers, as `kbo run` does.
#[derive(Debug, Clone)]
pub struct CreateRequest {
    /// The nodes; all if empty.
    pub chosen: Vec<NodeName>,
    /// Definitions of the containers, as far as they are known.
    pub bodies: BTreeMap<NodeName, Body>,
    /// Whether to replace containers that differ from their definition.
    pub recreate: bool,
    /// Whether to start stopped containers.
    pub start: bool,
    /// Whether to continue although brokers lose their quorum meanwhile.
    pub force: bool,
}

impl CreateRequest {
    /// Creates the missing containers among those that are defined here, and starts them and those that are not ready.
    pub fn new(bodies: BTreeMap<NodeName, Body>) -> Self {
        Self {
            chosen: vec![],
            bodies,
            recreate: false,
            start: true,
            force: false,
        }
    }

    /// Only these nodes; all if empty.
    #[must_use]
    pub fn only(mut self, nodes: &[NodeName]) -> Self {
        self.chosen = nodes.to_vec();
        self
    }

    /// Whether to replace containers that differ from their definition.
    #[must_use]
    pub fn recreate(mut self, replaces: bool) -> Self {
        self.recreate = replaces;
        self
    }

    /// Whether to start the containers, and wait until they are ready.
    #[must_use]
    pub fn start(mut self, starts: bool) -> Self {
        self.start = starts;
        self
    }

    /// Whether to continue although brokers lose their quorum meanwhile.
    #[must_use]
    pub fn force(mut self, is_accepted: bool) -> Self {
        self.force = is_accepted;
        self
    }
}

impl Orchestrator {
    /// Prepares a rolling restart of the nodes in `chosen`, or of all if it is empty.
    pub async fn prepare_rolling(&self, chosen: &[NodeName], force: bool) -> Prepared {
        let mut look = self.look(&Purpose::Power, &[]).await;
        let plan = Plan::rolling(RunId::at(self.clock.now()), chosen, &self.cluster, &look.facts.prior);
        // The leader would vouch for a controller that has crashed in the last minutes.
        let controllers: Vec<NodeName> = self
            .cluster
            .controllers()
            .iter()
            .map(|node| node.name.clone())
            .collect();
        let prior = self.prior_to_a_start(&controllers, &look.facts).await;
        let is_silent = |name: &&NodeName| prior.get(*name) == Some(&ContainerState::Restarting);
        if let (Some(name), Some(quorum @ Ok(()))) = (controllers.iter().find(is_silent), &mut look.facts.quorum) {
            *quorum = Err(format!("{name} does not answer"));
        }
        let findings = self.unsafe_rolling(chosen, &look.facts);
        look.findings.extend(self.unknown(chosen));
        look.findings
            .extend(self.supervised_by_others(&plan, chosen, &look.facts));
        look.accepts(findings, force);
        self.prepared(plan, look)
    }

    /// Reasons against restarting one node after the other while the cluster serves.
    fn unsafe_rolling(&self, chosen: &[NodeName], facts: &Facts) -> Vec<Finding> {
        let is_chosen = |node: &Node| chosen.is_empty() || chosen.contains(&node.name);
        let is_up = |node: &Node| facts.was_up(&node.name);
        let mut findings = vec![];
        for node in self.cluster.select(|node| is_chosen(node) && !is_up(node)) {
            let finding = Finding::warning("is down and stays down").on(&node.name);
            findings.push(finding.hint("kbo start starts it"));
        }
        if let Some(Err(why)) = &facts.quorum {
            let finding = Finding::refusal(format!("the quorum is incomplete: {why}"));
            findings.push(finding.hint("find the cause with `kbo check` and repair it first"));
        }
        let controllers = self.cluster.controllers();
        let up = controllers.iter().filter(|node| is_up(node)).count();
        let rolls_one = controllers.iter().any(|node| is_chosen(node) && is_up(node));
        if up * 2 <= controllers.len() && !planted::is(Planted::RollingWithoutQuorum) {
            // Without a quorum a stopping broker waits five minutes for a controlled shutdown, and cannot come back.
            let all = counted(controllers.len(), "controller is|controllers are");
            let finding = Finding::refusal(format!("{up} of {all} up: no quorum"));
            findings.push(finding.hint("start the others with `kbo start`; --force overrides this"));
        } else if rolls_one && (up - 1) * 2 <= controllers.len() {
            let finding = Finding::refusal(match up {
                1 => "with the only controller down there is no quorum".to_owned(),
                _ => format!("with one of {up} controllers down there is no quorum"),
            });
            findings.push(finding.hint("use `kbo restart` for the whole cluster; --force overrides this"));
        }
        let partitions = facts.partitions.as_deref().unwrap_or_default();
        let named = |matches: fn(&&PartitionState) -> bool| -> Vec<String> {
            partitions.iter().filter(matches).map(ToString::to_string).collect()
        };
        let short = named(|partition| partition.isr.len() < partition.replicas.len());
        if !short.is_empty() {
            let text = format!(
                "{} under-replicated: {}",
                counted(short.len(), "partition is|partitions are"),
                some_of(&short)
            );
            findings.push(Finding::refusal(text).hint("wait until their ISRs are complete"));
        }
        if facts.partitions.as_ref().is_some_and(Vec::is_empty) {
            let text = "no partitions are visible: the cluster is empty, or kbo's user lacks DESCRIBE on topics; the restart does not wait for replicas";
            findings.push(Finding::warning(text).hint("give kbo's user DESCRIBE on all topics"));
        }
        let alone = named(|partition| partition.replicas.len() == 1);
        if !alone.is_empty() {
            let text = format!(
                "{} a single replica and {} unavailable while it restarts: {}",
                counted(alone.len(), "partition has|partitions have"),
                agreeing(alone.len(), "is|are"),
                some_of(&alone)
            );
            findings.push(Finding::warning(text));
        }
        findings
    }

    async fn look_at_containers(&self, chosen: &[NodeName]) -> Look {
        let mut look = self.look(&Purpose::Containers, &[]).await;
        let nodes = self.cluster.chosen(chosen).into_iter();
        look.findings.extend(nodes.filter_map(has_no_container));
        look
    }

    /// Prepares the creation, replacement or start of containers.
    pub async fn prepare_create(&self, request: &CreateRequest) -> Prepared {
        let mut look = self.look_at_containers(&request.chosen).await;
        let is_chosen = |name: &NodeName| request.chosen.is_empty() || request.chosen.contains(name);
        let mut creations: BTreeMap<NodeName, Creation> = BTreeMap::new();
        for (name, compared) in self.compare(request).await {
            let (creation, finding) = compared_with(&name, &compared, request);
            // The look has already refused a node that cannot be reached.
            if compared.is_ok() || look.facts.nodes.get(&name).is_none_or(Result::is_ok) {
                look.findings.extend(finding);
            }
            creations.extend(creation.map(|creation| (name.clone(), creation)));
            let report = compared.ok().filter(is_different);
            look.facts.comparisons.extend(report.map(|report| (name, report)));
        }
        for (name, body) in &request.bodies {
            let Some(hint) = compose_up(&body.0) else { continue };
            look.hint_if_gone(name, &hint);
            if creations
                .get(name)
                .is_some_and(|creation| *creation != Creation::Replacement)
            {
                let text = "kbo creates the container, but not the networks of its Compose project";
                look.findings.push(Finding::warning(text).on(name).hint(hint));
            }
        }
        look.findings.extend(self.undefined(request, &look.facts));
        look.findings.extend(self.unknown(&request.chosen));
        let replaced: Vec<NodeName> = creations
            .iter()
            .filter(|(_, creation)| **creation == Creation::Replacement)
            .map(|(name, _)| name.clone())
            .collect();
        if !replaced.is_empty() {
            look.findings.extend(self.gone_with_their_stop(&replaced, &look.facts));
            let findings = self.unsafe_power(Operation::Restart, &replaced, &look.facts);
            look.accepts(findings, request.force);
        }
        let prior = self.prior_to_a_start(&request.chosen, &look.facts).await;
        // A replacement must not be undone for a node that was failing before.
        let is_as_found = |name: &NodeName| !replaced.is_empty() && look.facts.was_up(name);
        let mut plan = Plan::create(
            RunId::at(self.clock.now()),
            |name| creations.get(name).copied(),
            |name| request.start && is_chosen(name) && !is_as_found(name),
            &self.cluster,
            &prior,
        );
        let starts_any = plan.steps().any(|step| matches!(step, Step::Start { .. }));
        if starts_any && replaced.is_empty() {
            let findings = self.unsafe_power(Operation::Start, &request.chosen, &look.facts);
            look.accepts(findings, request.force);
        }
        look.accepts(self.waits_in_vain(&plan, &look.facts), request.force);
        for name in &replaced {
            look.findings
                .extend(lost_by_replacing(name, request, &plan, &look.facts));
        }
        look.findings.extend(self.unstartable(&replaced, &plan, &look.facts));
        let created = request.bodies.iter().filter(|(name, _)| creations.contains_key(*name));
        plan.containers = created
            .map(|(name, body)| (name.clone(), body.clone().into()))
            .collect();
        self.prepared(plan, look)
    }

    /// Findings about replacements that certainly do not start on their node's data.
    fn unstartable(&self, replaced: &[NodeName], plan: &Plan, facts: &Facts) -> Vec<Finding> {
        let finding = |name: &NodeName| {
            let ContainerReport::Differs(changes) = facts.comparisons.get(name)? else {
                return None;
            };
            let (node, found) = (self.cluster.node(name)?, facts.node(name)?);
            replacement_cannot_start(node, found, changes, plan.starts(name))
        };
        replaced.iter().filter_map(finding).collect()
    }

    /// Nodes of the request that have neither a container nor a definition of one.
    fn undefined(&self, request: &CreateRequest, facts: &Facts) -> Vec<Finding> {
        let is_undefined = |node: &&Node| {
            let missing = matches!(facts.nodes.get(&node.name), Some(Ok(facts)) if matches!(facts.container, Ok(None)));
            missing && !request.bodies.contains_key(&node.name)
        };
        let nodes = self.cluster.chosen(&request.chosen).into_iter();
        let undefined = nodes.filter(is_undefined).map(|node| {
            let hint = "set its image under [defaults.container], or use the definition in a backup: --from BACKUP";
            let text = "has no container, and kbo.toml defines none";
            Finding::refusal(text).on(&node.name).hint(hint)
        });
        undefined.collect()
    }

    async fn compare(&self, request: &CreateRequest) -> Vec<(NodeName, Result<ContainerReport, NodeError>)> {
        let mut compared = self
            .on_all(|node, transport| async move {
                let chosen = request.chosen.is_empty() || request.chosen.contains(&node.name);
                match request.bodies.get(&node.name).filter(|_| chosen) {
                    Some(body) => transport.container(&ContainerRequest::Compare(body.clone())).await,
                    None => Ok(ContainerReport::Unchanged),
                }
            })
            .await;
        compared.sort_by(|(one, _), (other, _)| one.cmp(other));
        compared
    }

    /// Prepares the removal of the containers of the nodes in `chosen`, or of all if it is empty.
    pub async fn prepare_remove(&self, chosen: &[NodeName], force: bool) -> Prepared {
        let mut look = self.look_at_containers(chosen).await;
        let plan = Plan::remove(RunId::at(self.clock.now()), chosen, &self.cluster, &look.facts.prior);
        look.findings.extend(self.unknown(chosen));
        look.accepts(self.unsafe_power(Operation::Stop, chosen, &look.facts), force);
        look.findings.extend(self.gone_with_their_stop(chosen, &look.facts));
        for node in self.cluster.chosen(chosen) {
            let orphaned = look
                .facts
                .node(&node.name)
                .and_then(|facts| orphaned_by_removal(node, facts));
            look.accepts(orphaned, force);
        }
        self.prepared(plan, look)
    }

    /// Findings about log dirs that go with their container, or with its stop.
    fn gone_with_their_stop(&self, chosen: &[NodeName], facts: &Facts) -> Vec<Finding> {
        let nodes = self.cluster.chosen(chosen);
        let lost = |node: &&Node| lost_with_container(&nodes, node, facts.node(&node.name)?);
        nodes.iter().filter_map(lost).collect()
    }

    /// Findings about names that are not nodes.
    pub(super) fn unknown(&self, chosen: &[NodeName]) -> Vec<Finding> {
        let unknown = chosen.iter().filter(|name| self.cluster.node(name).is_none());
        let refusal = |name: &NodeName| match self.cluster.companion(name) {
            Some(_) => Finding::refusal(format!("{name} is a companion, and this is only for nodes of Kafka")).hint(
                format!("`kbo stop {name}`, `kbo start {name}` and `kbo restart {name}` work on it"),
            ),
            None => Finding::refusal(format!("{name} is not a node of this cluster")).hint("kbo status lists them"),
        };
        unknown.map(refusal).collect()
    }
}

/// Warnings about what goes with the old container, besides its differences from the definition.
fn lost_by_replacing(name: &NodeName, request: &CreateRequest, plan: &Plan, facts: &Facts) -> Vec<Finding> {
    let both = request.bodies.get(name).zip(facts.container(name));
    let dropped = both.map(|(body, old)| body.drops(&old.definition)).unwrap_or_default();
    let mut findings = vec![];
    if !dropped.is_empty() {
        let text = format!(
            "its new container gets the defaults of engine and image for: {}",
            dropped.join(", ")
        );
        findings.push(
            Finding::warning(text)
                .on(name)
                .hint("if it needs them, recreate it with the tool that made it"),
        );
    }
    // The old one cannot wait beside it: an engine that restarts would start both, by their restart policy.
    if !plan.starts(name) {
        let text = "its old container is removed, although the new one is not started and may not work";
        let hint = format!(
            "its volumes stay, and `kbo run {name} --recreate --from BACKUP` makes the container of a backup again"
        );
        findings.push(Finding::warning(text).on(name).hint(hint));
    }
    findings
}

/// Whether the container is missing, or differs from its definition.
fn is_different(report: &ContainerReport) -> bool {
    match report {
        ContainerReport::Missing { .. } => true,
        ContainerReport::Differs(differences) => !differences.is_empty(),
        ContainerReport::Changed | ContainerReport::Unchanged => false,
    }
}

/// Decides whether a container is created, and which finding to report about it.
fn compared_with(
    name: &NodeName,
    compared: &Result<ContainerReport, NodeError>,
    request: &CreateRequest,
) -> (Option<Creation>, Option<Finding>) {
    let report = match compared {
        Ok(report) => report,
        Err(error) => return (None, Some(Finding::of_error(name, error))),
    };
    match report {
        ContainerReport::Missing { has_image: true } => (Some(Creation::New), None),
        ContainerReport::Missing { has_image: false } => {
            let image = request.bodies.get(name).map(Body::image).unwrap_or_default();
            let note = Finding::note(format!("its engine will pull the image {image}"));
            (Some(Creation::New), Some(note.on(name)))
        }
        ContainerReport::Differs(differences) if !differences.is_empty() => {
            let texts: Vec<String> = differences.iter().map(ToString::to_string).collect();
            let texts = texts.join("; ");
            if request.recreate {
                // Only a dry run shows notes, and this may be the last record of the old settings.
                let warning = Finding::warning(format!("its container is replaced: {texts}"));
                return (Some(Creation::Replacement), Some(warning.on(name)));
            }
            let text = format!("its container differs from kbo.toml; left unchanged: {texts}");
            let warning = Finding::warning(text).on(name);
            (None, Some(warning.hint("--recreate replaces it")))
        }
        ContainerReport::Differs(_) | ContainerReport::Changed | ContainerReport::Unchanged => (None, None),
    }
}

impl Look {
    /// Adds what speaks against a run; with `force` as warnings.
    pub(super) fn accepts(&mut self, findings: impl IntoIterator<Item = Finding>, force: bool) {
        let most = if force { Severity::Warning } else { Severity::Refusal };
        for mut finding in findings {
            finding.severity = finding.severity.min(most);
            self.findings.push(finding);
        }
    }
}

impl Run<'_> {
    /// Sends a request about its container to a node.
    pub(super) async fn ask_container(&self, node: &NodeName, request: &ContainerRequest) -> Result<(), StepError> {
        self.o.transport(node)?.container(request).await?;
        Ok(())
    }

    pub(super) async fn create(&self, node: &NodeName, replace: bool) -> Result<(), StepError> {
        let planned = self.plan.containers.get(node);
        let planned =
            planned.ok_or_else(|| StepError::Other(format!("there is no definition for the container of {node}")))?;
        let body = planned.body().clone();
        let request = if replace {
            let run = self.id().clone();
            ContainerRequest::Replace { run, body }
        } else {
            ContainerRequest::Create(body)
        };
        self.ask_container(node, &request).await
    }
}
