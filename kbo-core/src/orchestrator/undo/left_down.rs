//! What follows for an undo from the nodes that it leaves down.

use super::Undo;
use super::rounds::UndoProgress;
use crate::ids::NodeName;
use crate::inventory::Node;
use crate::plan::Step;
use crate::ports::node::{NodeError, NodeErrorKind};
use crate::run::undo::undo_steps;
use crate::text::some_of;

impl Undo<'_> {
    /// Whether somebody else has stopped the container that the step would start, or too many controllers for the
    /// quorum that it would wait for.
    pub(super) async fn is_somebody_elses(&self, step: &Step) -> Result<bool, NodeError> {
        Ok(match step {
            Step::Start { node } => match self.is_stopped_by_another(node).await {
                Ok(true) => true,
                Err(error) if error.kind.may_pass() => return Err(error),
                // After another error the start is tried, so it needs its guard too.
                Ok(false) | Err(_) => Box::pin(self.spares(node)).await?,
            },
            Step::AwaitQuorum => {
                let all = self.o.cluster.controllers().len();
                let up = self.run.up_with_away();
                let up = up.iter().filter(|node| node.role.is_controller()).count();
                let down = self.controllers_left_down().await.len();
                // A quorum that did not exist before the run never comes, and the run could never be closed.
                down > 0 && (all - down <= all / 2) || !self.run.absences().left_alone.is_empty() && up <= all / 2
            }
            _ => false,
        })
    }

    /// The controllers that somebody else has stopped, before the run or since, and has not started again.
    async fn controllers_left_down(&self) -> Vec<String> {
        let up = self.run.up_with_away();
        let is_down =
            |node: &&Node| self.facts.prior.contains_key(&node.name) && !up.iter().any(|up| up.name == node.name);
        let controllers = self.o.cluster.controllers().into_iter();
        let down: Vec<&NodeName> = controllers.filter(is_down).map(|node| &node.name).collect();
        let mut unseen = down.clone();
        unseen.retain(|name| !self.run.absences().left_alone.contains(*name));
        let looks = self.look_at(unseen).await;
        down.into_iter()
            .filter(|name| !looks.is_up(name))
            .map(ToString::to_string)
            .collect()
    }

    /// Draws the consequences for the other nodes.
    pub(super) async fn leave_alone(&self, step: &Step, course: &mut UndoProgress) {
        if let Some(node) = step.node() {
            course.not_started.insert(node.clone());
            return;
        }
        // Brokers cannot run without controllers. Those that this run has stopped still have to be started, which is up
        // to the operator.
        course.no_quorum = true;
        let is_broker = |node: &&NodeName| self.o.cluster.node(node).is_some_and(|node| !node.role.is_controller());
        let steps = undo_steps(&self.entries.all(), &self.o.cluster);
        let starts = steps.iter().filter(|step| matches!(step, Step::Start { .. }));
        let brokers: Vec<&NodeName> = starts.filter_map(Step::node).filter(is_broker).collect();
        let looks = self.look_at(brokers.iter().copied()).await;
        let mut stranded = vec![];
        for node in brokers {
            // A broker is left out only if that is known to be right. Without a quorum its stop takes minutes, during which it
            // looks as if it ran.
            let needs_start = match looks.of(node) {
                None => !self.run.absences().left_alone.contains(node),
                Some(now) if now.state.is_up() => self.is_stop_in_doubt(node, now),
                Some(_) => !self.is_stopped_by_another(node).await.unwrap_or(false),
            };
            if needs_start {
                stranded.push(node.to_string());
            }
        }
        if stranded.is_empty() {
            return;
        }
        let controllers = some_of(&self.controllers_left_down().await);
        let message = format!("too few controllers are running, and kbo has no record of stopping {controllers}");
        let hint = "`kbo start` starts the controllers and then the brokers".to_owned();
        self.state().beyond_recovery = true;
        self.run
            .add_failure(&format!("start {}", some_of(&stranded)), None, message, Some(hint));
    }

    /// Whether the node stays down because its start would wipe its data, or may wipe their only copy.
    async fn spares(&self, name: &NodeName) -> Result<bool, NodeError> {
        let harm = self.run.harm();
        let may_wipe = harm.may_wipe(name).await?;
        let is_unsaved = !may_wipe && harm.clear_start(name).await.is_err();
        if is_unsaved && self.run.absences().lost {
            let text = "a lease was lost before the node's records were saved";
            return Err(NodeError::new(NodeErrorKind::LeaseLost, text));
        }
        let spares = may_wipe || is_unsaved;
        if spares {
            self.run.absences().left_alone.insert(name.clone());
            self.state().beyond_recovery = true;
        }
        Ok(spares)
    }
}
