//! Options of starts, stops and restarts.

use kbo_core::ids::NodeName;
use kbo_core::machine::Operation;

use crate::cluster::Cluster;
use crate::error::Error;
use crate::plan::Plan;

/// A start, stop or restart to be planned. By default it covers all nodes, in their order.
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

    /// Starts stopped nodes, controllers first, and waits for each until it is operational.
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

    /// Restarts one node after the other while the cluster keeps serving.
    pub fn rolling_restart() -> Self {
        Self::of(Operation::RollingRestart)
    }

    /// Only these nodes; all if empty.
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
        let orchestrator = &self.0.orchestrator;
        let (nodes, force) = (&power.nodes, power.force);
        let mut plan = match power.operation {
            Operation::RollingRestart => self.planned(orchestrator.prepare_rolling(nodes, force)).await,
            operation => self.planned(orchestrator.prepare_power(operation, nodes, force)).await,
        }?;
        if force {
            plan.force_unfinished_copy();
        }
        Ok(plan)
    }
}
