//! The formatting of log dirs: looked at, planned, and its step taken.

use std::collections::BTreeMap;

use super::recipe::Recipe;
use crate::container::Body;
use crate::ids::{ClusterId, NodeName, RunId};
use crate::inventory::{Dataset, Node};
use crate::orchestrator::run::{Run, StepError};
use crate::orchestrator::{Facts, Orchestrator, Prepared};
use crate::plan::{Plan, PlannedFormat};
use crate::ports::node::{NodeError, NodeErrorKind, Presence, QuorumSetup};
use crate::preflight::{Finding, Purpose};
use crate::text::counted;

/// A request to format log dirs.
#[derive(Debug, Clone)]
pub struct Formatting {
    /// The nodes; all if empty.
    pub chosen: Vec<NodeName>,
    /// For each node a container definition, which provides image, user and mounts, and the paths of the properties
    /// file and log dirs. The first path is empty if variables configure Kafka. A node that is not here, or has neither a file
    /// nor such variables, is formatted with the image and the settings of its existing container.
    pub nodes: BTreeMap<NodeName, (Body, String, Vec<String>)>,
    /// The id to write.
    pub cluster_id: ClusterId,
    /// Whether the id that the containers start with, if they have one, is written instead.
    pub prefers_id_of_containers: bool,
    /// How the new quorum gets its voters.
    pub quorum: Quorum,
    /// Whether log dirs with data may be replaced.
    pub delete_data: bool,
    /// Generates directory ids.
    pub fresh: fn() -> ClusterId,
}

impl Formatting {
    /// Formats the empty log dirs of these nodes with this cluster id, for a static quorum. `fresh` generates random
    /// ids.
    pub fn new(
        nodes: BTreeMap<NodeName, (Body, String, Vec<String>)>,
        cluster_id: ClusterId,
        fresh: fn() -> ClusterId,
    ) -> Self {
        Self {
            chosen: vec![],
            nodes,
            cluster_id,
            prefers_id_of_containers: false,
            quorum: Quorum::AsConfigured,
            delete_data: false,
            fresh,
        }
    }

    /// Only these nodes; all if empty.
    #[must_use]
    pub fn only(mut self, nodes: &[NodeName]) -> Self {
        self.chosen = nodes.to_vec();
        self
    }

    /// How the new quorum gets its voters.
    #[must_use]
    pub fn quorum(mut self, quorum: Quorum) -> Self {
        self.quorum = quorum;
        self
    }

    /// Whether log dirs with data may be replaced.
    #[must_use]
    pub fn delete_data(mut self, is_accepted: bool) -> Self {
        self.delete_data = is_accepted;
        self
    }
}

/// How a new quorum gets its voters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Quorum {
    /// Static: `controller.quorum.voters` in the configuration lists them.
    AsConfigured,
    /// Dynamic (KIP-853), with the first controller as the only voter.
    Standalone,
    /// Dynamic, with these voters as `id@host:port:directory-id,...`. If `None`, the list is derived from the
    /// configuration.
    InitialControllers(Option<String>),
}

impl Orchestrator {
    /// Prepares the formatting of log dirs.
    pub async fn prepare_format(&self, request: &Formatting) -> Prepared {
        let mut look = self.look(&Purpose::Format, &[Dataset::Data]).await;
        let is_chosen = |name: &NodeName| request.chosen.is_empty() || request.chosen.contains(name);
        let mut plan = Plan::format(RunId::at(self.clock.now()), &request.chosen, &self.cluster);
        look.findings.extend(self.unknown(&request.chosen));
        let of_pods = Vec::from_iter(
            self.cluster
                .chosen(&request.chosen)
                .into_iter()
                .filter_map(crate::preflight::formats_itself),
        );
        if !of_pods.is_empty() {
            look.findings = of_pods;
            return self.prepared(plan, look);
        }
        let mut setups: BTreeMap<NodeName, QuorumSetup> = BTreeMap::new();
        let recipes = self.cluster.start_order().iter().filter_map(|node| {
            let facts = look.facts.node(&node.name);
            Some((node.name.clone(), Recipe::of(node, request, facts)?))
        });
        let recipes: BTreeMap<NodeName, Recipe> = recipes.collect();
        let demanded = recipes
            .values()
            .find_map(|recipe| recipe.cluster_id.as_ref()?.parse().ok());
        let cluster_id: ClusterId = demanded
            .filter(|_| request.prefers_id_of_containers)
            .unwrap_or_else(|| request.cluster_id.clone());
        for (name, setup) in self.setups(&recipes).await {
            match setup {
                Ok(setup) => drop(setups.insert(name, setup)),
                Err(error) if is_chosen(&name) => look.findings.push(Finding::of_error(&name, &error)),
                Err(_) => {}
            }
        }
        look.findings.extend(self.unformattable(request, &look.facts));
        look.findings.extend(self.second_quorum(request, &look.facts));
        let arguments = match self.quorum_arguments(&request.quorum, &setups, request.fresh) {
            Ok(arguments) => arguments,
            Err(finding) => {
                look.findings.push(*finding);
                BTreeMap::new()
            }
        };
        for node in self.cluster.chosen(&request.chosen) {
            let Some(recipe) = recipes.get(&node.name) else {
                let hint = "set its image under [defaults.container], and its `config` directory or Kafka's variables; or create its container";
                let text = "it has no container, and kbo.toml lacks the image or the settings for formatting it";
                look.findings.push(Finding::refusal(text).on(&node.name).hint(hint));
                continue;
            };
            if let Some(id) = recipe.cluster_id.as_ref().filter(|id| *id != cluster_id.as_str()) {
                let text = format!("its container starts only on log dirs with the cluster id {id}, not {cluster_id}");
                let hint = format!("set CLUSTER_ID={cluster_id} in the container, or format with the id {id}");
                look.findings.push(Finding::refusal(text).on(&node.name).hint(hint));
            }
            let format = PlannedFormat {
                container: recipe.body.clone().into(),
                properties: recipe.properties.clone(),
                log_dirs: recipe.log_dirs.clone(),
                cluster_id: cluster_id.clone(),
                arguments: arguments.get(&node.name).cloned().unwrap_or_default(),
            };
            plan.formats.insert(node.name.clone(), format);
        }
        self.prepared(plan, look)
    }

    async fn setups(&self, recipes: &BTreeMap<NodeName, Recipe>) -> Vec<(NodeName, Result<QuorumSetup, NodeError>)> {
        self.on_all(|node, transport| async move {
            let recipe = recipes.get(&node.name);
            let properties = recipe.map_or("server.properties", |recipe| &recipe.properties);
            match recipe.and_then(Recipe::quorum) {
                Some(setup) => Ok(setup),
                None => transport.quorum_setup(properties).await,
            }
        })
        .await
    }

    /// Findings about running containers and log dirs with data.
    fn unformattable(&self, request: &Formatting, facts: &Facts) -> Vec<Finding> {
        let mut findings = vec![];
        for node in self.cluster.chosen(&request.chosen) {
            if facts.was_up(&node.name) {
                let finding = Finding::refusal(format!("its {} is up", node.runner)).on(&node.name);
                findings.push(finding.hint("kbo stop stops the cluster"));
            }
            let Some(facts) = facts.node(&node.name) else {
                continue;
            };
            for dir in facts.dirs.iter().filter(|dir| dir.presence == Presence::Filled) {
                let text = format!("{} holds data ({})", dir.path, counted(dir.files, "file"));
                let finding = match request.delete_data {
                    true => Finding::warning(format!("{text}: they will be deleted")),
                    false => Finding::refusal(text).hint("make a backup first; --yes-delete-data CLUSTER deletes them"),
                };
                findings.push(finding.on(&node.name));
            }
        }
        findings
    }

    /// A majority of new voters elects one of them. Beside controllers that keep their metadata, brokers could follow it, and set all
    /// their partitions aside.
    fn second_quorum(&self, request: &Formatting, facts: &Facts) -> Option<Finding> {
        let is_chosen = |node: &Node| request.chosen.is_empty() || request.chosen.contains(&node.name);
        let controllers = self.cluster.controllers();
        let first = controllers.iter().find(|node| is_chosen(node))?;
        let is_majority_of = |voters| 2 * controllers.iter().filter(|node| is_chosen(node)).count() > voters;
        let flag = match &request.quorum {
            Quorum::Standalone if first.name == controllers.first()?.name => "--standalone",
            Quorum::InitialControllers(given)
                if is_majority_of(given.as_ref().map_or(controllers.len(), |list| list.split(',').count())) =>
            {
                "--initial-controllers"
            }
            _ => return None,
        };
        let has_log = |node: &Node| match facts.node(&node.name).and_then(|facts| facts.topics.as_ref()) {
            Some(Ok(metadata)) => metadata.end >= 0,
            unread => unread.is_some(),
        };
        let others = Vec::from_iter(controllers.iter().filter(|node| !is_chosen(node) && has_log(node)));
        let other = others.first()?;
        let text = format!("{flag} would make it a second quorum, beside that of {}", other.name);
        // A new voter is added by the leader, and a minority elects none.
        let logs = others
            .iter()
            .filter_map(|node| facts.node(&node.name)?.topics.as_ref()?.as_ref().ok());
        let voters = logs.max_by_key(|log| log.end).map_or(&[][..], |log| &log.voters);
        let id = |node: &Node| {
            facts
                .node(&node.name)?
                .log_dirs
                .iter()
                .find_map(|dir| dir.meta.as_ref()?.node_id)
        };
        let is_majority = match voters.len() {
            0 => 2 * others.len() > controllers.len(),
            all => {
                2 * others
                    .iter()
                    .filter_map(|node| id(node))
                    .filter(|id| voters.contains(id))
                    .count()
                    > all
            }
        };
        let unreached = controllers
            .iter()
            .find(|node| !is_chosen(node) && facts.node(&node.name).is_none());
        let hint = match (is_majority, unreached) {
            (true, _) => format!(
                "to let it join the others, put {} first in the start order of kbo.toml, use --standalone, and make it a voter with Kafka's `kafka-metadata-quorum`; for an empty cluster, format all nodes",
                other.name
            ),
            (false, Some(node)) => format!("make {} reachable, and repeat this command: the quorum may be intact", node.name),
            (false, None) => "the other voters are no majority: `kbo restore latest` goes back to a backup, and loses what was written since; or format all nodes".to_owned(),
        };
        Some(Finding::refusal(text).on(&first.name).hint(hint))
    }

    /// Arguments for each node's `kafka-storage format` that describe the quorum.
    fn quorum_arguments(
        &self,
        quorum: &Quorum,
        setups: &BTreeMap<NodeName, QuorumSetup>,
        fresh: fn() -> ClusterId,
    ) -> Result<BTreeMap<NodeName, Vec<String>>, Box<Finding>> {
        let refusal = |node: Option<&NodeName>, text: &str, hint: &str| {
            let mut finding = Finding::refusal(text).hint(hint);
            finding.node = node.cloned();
            Box::new(finding)
        };
        let controllers = self.cluster.controllers();
        let fixed = setups.iter().find(|(_, setup)| setup.is_static).map(|(name, _)| name);
        let initial = match (quorum, fixed) {
            (Quorum::AsConfigured, _) if setups.values().all(|setup| setup.is_static) => return Ok(BTreeMap::new()),
            (Quorum::AsConfigured, _) => {
                let node = setups.iter().find(|(_, setup)| !setup.is_static).map(|(name, _)| name);
                let hint =
                    "--initial-controllers makes all controllers the first voters, --standalone the first one alone";
                let text = "its configuration names no controller.quorum.voters: the quorum is dynamic";
                return Err(refusal(node, text, hint));
            }
            (_, Some(node)) => {
                let hint = "format without --standalone and --initial-controllers, or remove that key";
                let text = "its configuration names controller.quorum.voters: the quorum is static";
                return Err(refusal(Some(node), text, hint));
            }
            (Quorum::Standalone, None) => None,
            (Quorum::InitialControllers(Some(given)), None) => Some(given.clone()),
            (Quorum::InitialControllers(None), None) => {
                let mut voters = vec![];
                for node in &controllers {
                    let setup = setups.get(&node.name);
                    let known = setup.and_then(|setup| Some((setup.node_id?, setup.controller.clone()?)));
                    let Some((id, address)) = known else {
                        let hint = "--initial-controllers ID@HOST:PORT:DIRECTORY,... names them all";
                        let text = "its configuration lacks node.id or the address of its controller listener";
                        return Err(refusal(Some(&node.name), text, hint));
                    };
                    voters.push(format!("{id}@{address}:{}", fresh()));
                }
                Some(voters.join(","))
            }
        };
        let first = controllers.first().map(|node| &node.name);
        let arguments = |node: &Node| match &initial {
            Some(voters) if node.role.is_controller() => vec!["--initial-controllers".to_owned(), voters.clone()],
            None if Some(&node.name) == first => vec!["--standalone".to_owned()],
            _ => vec!["--no-initial-controllers".to_owned()],
        };
        let nodes = self.cluster.start_order().iter();
        Ok(nodes.map(|node| (node.name.clone(), arguments(node))).collect())
    }
}

impl Run<'_> {
    pub(crate) async fn format(&self, node: &NodeName) -> Result<(), StepError> {
        let planned = self.plan.formats.get(node);
        let planned =
            planned.ok_or_else(|| StepError::Other(format!("there are no parameters for formatting {node}")))?;
        let report = self.o.transport(node)?.format(&planned.request(self.id())).await;
        let report = report.map_err(|error| match error.kind {
            NodeErrorKind::State if error.hint.is_none() => error.hint("see the output of kafka-storage above"),
            _ => error,
        })?;
        tracing::info!(%node, "{}", report.output.trim());
        Ok(())
    }
}
