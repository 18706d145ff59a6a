//! Options of starts, stops and restarts.

use kbo_core::ids::NodeName;
use kbo_core::run::machine::Operation;

use super::plan::Plan;
use crate::cluster::Cluster;
use crate::error::Error;

/// A start, stop or restart to be planned. By default it covers all nodes and companions, in their order.
///
/// ```no_run
/// # async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
/// use kbo::prelude::*;
///
/// let session = cluster.lock("update of the brokers").await?;
/// let brokers = cluster.config().cluster.start_order().iter().filter(|node| node.role.is_broker());
/// let brokers: Vec<_> = brokers.map(|node| node.name.clone()).collect();
/// let plan = session.plan_power(Power::rolling_restart().only(&brokers)).await?;
/// println!("{}", session.run(plan).await.verdict);
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
pub struct Power {
    operation: Operation,
    nodes: Vec<NodeName>,
    force: bool,
}

impl Power {
    fn of(operation: Operation) -> Self {
        Self {
            operation,
            nodes: vec![],
            force: false,
        }
    }

    /// Starts stopped nodes, controllers first, and waits until they and those that were up are operational.
    pub fn start() -> Self {
        Self::of(Operation::Start)
    }

    /// Stops running nodes, brokers first.
    pub fn stop() -> Self {
        Self::of(Operation::Stop)
    }

    /// Stops all nodes, then starts them. The cluster is down in between.
    pub fn restart() -> Self {
        Self::of(Operation::Restart)
    }

    /// Restarts one node after the other while the cluster keeps serving. Companions keep running.
    pub fn rolling_restart() -> Self {
        Self::of(Operation::RollingRestart)
    }

    /// Only these nodes and companions; all if empty.
    #[must_use]
    pub fn only(mut self, nodes: &[NodeName]) -> Self {
        self.nodes = nodes.to_vec();
        self
    }

    /// Whether brokers may be left without a quorum, and a copy may start that is not finished.
    #[must_use]
    pub fn force(mut self, is_accepted: bool) -> Self {
        self.force = is_accepted;
        self
    }
}

impl Cluster {
    /// The nodes with these names, as an operator has typed them.
    ///
    /// # Errors
    /// Fails if one is not a node of this cluster.
    #[doc(hidden)]
    pub fn node_names(&self, names: &[String]) -> Result<Vec<NodeName>, Error> {
        let chosen = self.member_names(names)?;
        if let Some(name) = chosen.iter().find(|name| self.config().cluster.node(name).is_none()) {
            let text = format!("{name} is a companion, and this works only on the nodes of Kafka");
            return Err(Error::usage(text).hint("`kbo stop`, `kbo start` and a plain `kbo restart` take companions"));
        }
        Ok(chosen)
    }

    /// Like [`Self::node_names`], for nodes and companions.
    ///
    /// # Errors
    /// Fails if one is neither.
    #[doc(hidden)]
    pub fn member_names(&self, names: &[String]) -> Result<Vec<NodeName>, Error> {
        let cluster = &self.config().cluster;
        let names = crate::setup::discovery::expand_services(self.config(), names);
        let chosen: Result<Vec<NodeName>, _> = names.iter().map(|name| name.parse()).collect();
        let chosen = chosen.map_err(|error| Error::usage(error.to_string()))?;
        if let Some(unknown) = chosen.iter().find(|name| cluster.member(name).is_none()) {
            let known: Vec<&str> = cluster.members().map(|member| member.name().as_str()).collect();
            let text = format!("{unknown} is not a node of this cluster; it has {}", known.join(", "));
            return Err(Error::usage(text));
        }
        Ok(chosen)
    }

    /// Plans to start, stop or restart nodes.
    ///
    /// ```no_run
    /// # async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
    /// println!("{}", cluster.plan_power(kbo::Power::stop()).await?);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// As for [`Self::plan_backup`].
    pub async fn plan_power(&self, power: Power) -> Result<Plan, Error> {
        let (nodes, force) = (&power.nodes, power.force);
        let orchestrator = &match power.operation {
            // It does not know which data the stop has asked for.
            Operation::Start => self.0.orchestrator.clone(),
            _ => self.orchestrator_with(nodes),
        };
        let preparing = async {
            match power.operation {
                Operation::RollingRestart => orchestrator.prepare_rolling(nodes, force).await,
                operation => orchestrator.prepare_power(operation, nodes, force).await,
            }
        };
        let serving = super::serving::of_files();
        let mut plan = self.planned_with(orchestrator, preparing, serving).await?;
        if force {
            plan.force_unfinished_copy();
        }
        Ok(plan)
    }
}
