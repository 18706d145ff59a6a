//! Prepares runs: facts, findings and plan. Changes nothing.

use std::collections::BTreeSet;

use futures_util::future::join_all;

use super::facts::{Journals, Look};
use super::{Facts, Orchestrator, Prepared};
use crate::ids::{NodeName, RunId};
use crate::inventory::{Member, Node, Role};
use crate::plan::{Leftovers, Overlap, Plan, Prior, Step};
use crate::ports::node::ContainerState;
use crate::preflight::{
    Finding, Purpose, Topics, doubted_in, harmed_by, in_tmpfs_volumes, refuses, supervised_by_another,
};
use crate::restore::replaced::Kept;
use crate::run::machine::Operation;
use crate::text::some_of;

impl Orchestrator {
    /// Completes the plan from the facts: groups, leftovers of earlier runs, and the rotation at the end.
    pub(super) fn prepared(&self, mut plan: Plan, mut look: Look) -> Prepared {
        look.findings.extend(self.judge_companions(&plan, &look));
        let names = self.cluster.start_order().iter().map(|node| &node.name);
        let nodes = Vec::from_iter(names.map(|name| (name, look.facts.node(name))));
        plan.guard(&nodes, self.settings.trusts_restarts);
        for node in self.cluster.start_order() {
            let facts = look.facts.node(&node.name);
            look.findings
                .extend(facts.and_then(|facts| crate::preflight::hindered(&plan, node, facts)));
            let doubted = facts.filter(|_| !self.settings.trusts_restarts);
            look.findings.extend(
                doubted.and_then(|facts| harmed_by(&plan, node, facts).or_else(|| doubted_in(&plan, node, facts))),
            );
        }
        let of_pods =
            crate::preflight::successors(&plan, self.cluster.start_order(), |node| look.facts.node(&node.name));
        look.findings.extend(of_pods);
        crate::preflight::refuse_blind_restart(&plan, &self.cluster, &mut look.findings);
        let kept = Kept::of(&self.cluster, look.facts.reached());
        look.findings.extend(kept.iter().flat_map(Kept::mixtures));
        look.findings.extend(self.untouched_companions(&plan, &look.facts));
        let Look {
            facts,
            mut findings,
            journals,
            backups,
            ..
        } = look;
        plan.overlapping(&self.overlap(&facts), &self.cluster, &facts.prior);
        if plan.overlaps_starts() {
            findings.extend(unclean_elections(&facts));
        }
        findings.extend(does_nothing(&plan).filter(|_| !refuses(&findings)));
        findings.sort_by_key(|finding| std::cmp::Reverse(finding.severity));
        if plan.operation == Operation::ColdBackup {
            plan.fenced.clone_from(&facts.degraded.fenced);
        }
        plan.leftovers = leftovers(&plan, &facts, &journals);
        plan.discards = self.discarded_by(&plan, &facts);
        if plan.operation.makes_backup() && self.settings.retention.is_some() {
            plan.rotation = self.rotation_after(&plan, &facts, backups.as_ref(), &journals);
            if plan.rotation.is_none() {
                let text = "no backup is deleted after this one: the store could not tell which have expired";
                plan.notes.push(text.to_owned());
            }
        }
        Prepared { plan, findings, facts }
    }

    /// The warning about companions that the operator may expect to go with the nodes.
    fn untouched_companions(&self, plan: &Plan, facts: &Facts) -> Option<Finding> {
        let is_whole =
            (self.cluster.brokers().iter()).all(|node| plan.steps().any(|step| step.node() == Some(&node.name)));
        let (state, what, command) = match plan.operation {
            Operation::Remove if is_whole => (ContainerState::Running, "keep running without Kafka", "stop"),
            Operation::Format if is_whole => (
                ContainerState::Running,
                "keep running with what they have read of the previous data",
                "stop",
            ),
            Operation::Create if plan.has(&Step::AwaitIsr) => (ContainerState::Stopped, "stay down", "start"),
            _ => return None,
        };
        let names = self.cluster.companions().iter().map(|companion| &companion.name);
        let names: Vec<&str> = names
            .filter(|name| facts.prior.get(*name) == Some(&state))
            .map(NodeName::as_str)
            .collect();
        let finding = Finding::warning(format!("these companions {what}: {}", names.join(", ")));
        (!names.is_empty()).then(|| finding.hint(format!("`kbo {command} {}` {command}s them", names.join(" "))))
    }

    /// Groups need the racks of the nodes: from kbo.toml, else from `broker.rack`.
    fn overlap(&self, facts: &Facts) -> Overlap {
        let mut overlap = self.settings.overlap.clone();
        for node in self.cluster.start_order() {
            let name = &node.name;
            let facts = facts.node(name);
            if overlap.racks.contains_key(name) {
                continue;
            }
            match facts.and_then(|facts| facts.kafka.as_ref()) {
                Some(Ok(setup)) => overlap
                    .racks
                    .extend(setup.rack.clone().map(|rack| (name.clone(), rack))),
                _ if node.role == Role::Controller => {}
                _ => _ = overlap.unread.insert(name.clone()),
            }
        }
        overlap
    }

    /// Findings about others that start, stop or remove the containers of the nodes in `chosen`, or of all if it is
    /// empty.
    pub(super) fn supervised_by_others(&self, plan: &Plan, chosen: &[NodeName], facts: &Facts) -> Vec<Finding> {
        let is_chosen = |member: &Member<'_>| match chosen.is_empty() {
            true => member.role().is_some() || plan.stops(member.name()),
            false => chosen.contains(member.name()),
        };
        let stopped: Vec<Member<'_>> = self.cluster.members().filter(is_chosen).collect();
        let finding = |node: &Node| {
            // In a rolling restart, a unit that systemd stops with this one would be down until its turn, and not by kbo's doing.
            let is_alone = plan.operation == Operation::RollingRestart && !node.runner.is_container();
            let stopped = if is_alone { &[][..] } else { &stopped };
            supervised_by_another(stopped, node.into(), facts.node(&node.name)?)
        };
        self.cluster.chosen(chosen).into_iter().filter_map(finding).collect()
    }

    /// Prepares a start, stop or restart of the nodes and companions in `chosen`, or of all if it is empty.
    ///
    /// `force` allows leaving brokers without a quorum.
    pub async fn prepare_power(&self, operation: Operation, chosen: &[NodeName], force: bool) -> Prepared {
        let mut look = self.look(&Purpose::Power, &[]).await;
        let run = RunId::at(self.clock.now());
        let prior = match operation {
            Operation::Start => self.prior_to_a_start(chosen, &look.facts).await,
            _ => look.facts.prior.clone(),
        };
        let plan = Plan::power(run, operation, chosen, &self.cluster, &prior);
        look.chosen = chosen.to_vec();
        let mut nodes = chosen.to_vec();
        nodes.retain(|name| self.cluster.companion(name).is_none());
        look.findings.extend(self.unknown(&nodes));
        if operation != Operation::Start {
            look.findings
                .extend(self.supervised_by_others(&plan, chosen, &look.facts));
        }
        look.accepts(self.unsafe_power(operation, chosen, &look.facts), force);
        look.accepts(self.waits_in_vain(&plan, &look.facts), force);
        self.prepared(plan, look)
    }

    /// The states as a start takes them. A node whose Kafka does not answer counts as restarting: it may be between two crashes.
    pub(super) async fn prior_to_a_start(&self, chosen: &[NodeName], facts: &Facts) -> Prior {
        let mut prior = facts.prior.clone();
        let mut running = self.cluster.chosen(chosen);
        running.retain(|node| prior.get(&node.name) == Some(&ContainerState::Running));
        let asked: Vec<_> = running.iter().map(|node| self.answers(node)).collect();
        for (node, answers) in running.iter().zip(join_all(asked).await) {
            if !answers {
                prior.insert(node.name.clone(), ContainerState::Restarting);
            }
        }
        prior
    }

    /// The refusal of a plan that waits for a quorum and leaves too many controllers down for one.
    pub(super) fn waits_in_vain(&self, plan: &Plan, facts: &Facts) -> Option<Finding> {
        let stays_down = |name: &NodeName| facts.prior.contains_key(name) && !facts.was_up(name) && !plan.starts(name);
        let mut down = self.cluster.controllers();
        down.retain(|node| stays_down(&node.name));
        let down: Vec<String> = down.iter().map(|node| node.name.to_string()).collect();
        // A dynamic quorum may have fewer voters than kbo.toml has controllers. Trying that out costs nothing unless nodes stop for it.
        let is_static = facts
            .reached()
            .any(|(_, facts)| facts.kafka.iter().flatten().any(|setup| !setup.voters.is_empty()));
        let has_majority = self.cluster.has_majority(|node| !stays_down(&node.name));
        let may_form = has_majority || facts.quorum == Some(Ok(())) || !(is_static || plan.stops_anything());
        (plan.has(&Step::AwaitQuorum) && !may_form).then(|| {
            Finding::refusal(format!(
                "no quorum can form without {}, which would stay down",
                some_of(&down)
            ))
            .hint("`kbo start` starts the whole cluster; --force overrides this")
        })
    }

    /// Findings about stopping controllers while brokers run, and about starting brokers without a quorum.
    pub(super) fn unsafe_power(&self, operation: Operation, chosen: &[NodeName], facts: &Facts) -> Vec<Finding> {
        let is_chosen = |name: &NodeName| chosen.is_empty() || chosen.contains(name);
        let is_up = |name: &NodeName| facts.was_up(name);
        let nodes = self.cluster.start_order();
        let mut findings = vec![];
        for node in nodes
            .iter()
            .filter(|node| operation != Operation::Start && is_chosen(&node.name))
        {
            // With a volume's own path in `data`, there is no helper container that would keep it through a restart.
            let unmounts = operation == Operation::Stop || node.data.iter().any(|dir| dir.contains("/_data"));
            if let Some(Ok(facts)) = facts.nodes.get(&node.name).filter(|_| unmounts) {
                findings.extend(in_tmpfs_volumes(node, facts, Finding::refusal));
            }
        }
        let brokers_stay_up = nodes
            .iter()
            .any(|node| node.role.is_broker() && is_up(&node.name) && !is_chosen(&node.name));
        if matches!(operation, Operation::Stop | Operation::Restart) && brokers_stay_up {
            let keeps_quorum = self
                .cluster
                .has_majority(|node| is_up(&node.name) && !is_chosen(&node.name));
            let mut controllers = self.cluster.controllers().into_iter();
            let stops_one = controllers.any(|node| is_up(&node.name) && is_chosen(&node.name));
            if stops_one && !keeps_quorum {
                let finding = Finding::refusal("brokers would keep running without a quorum of controllers");
                findings.push(finding.hint("stop the brokers first or at the same time; --force overrides this"));
            }
        }
        if matches!(operation, Operation::Start | Operation::Restart) {
            // A restart of the whole cluster starts only nodes that were running.
            let starts = |node: &Node| {
                is_chosen(&node.name) && (operation == Operation::Start || is_up(&node.name) || !chosen.is_empty())
            };
            let starts_broker = nodes.iter().any(|node| {
                let begins = operation == Operation::Restart || !is_up(&node.name);
                node.role.is_broker() && starts(node) && begins
            });
            if starts_broker && !self.cluster.has_majority(|node| is_up(&node.name) || starts(node)) {
                let finding = Finding::refusal("the brokers would start without a quorum of controllers");
                findings.push(finding.hint("start the controllers first or at the same time; --force overrides this"));
            }
        }
        findings
    }
}

/// If brokers start at the same time and unclean elections are enabled, one that lacks the last records may become
/// leader.
fn unclean_elections(facts: &Facts) -> Option<Finding> {
    let setups = facts.nodes.iter().filter_map(|(name, facts)| {
        let setup = facts.as_ref().ok()?.kafka.as_ref()?.as_ref().ok()?;
        setup.unclean_elections.then(|| name.to_string())
    });
    let nodes: Vec<String> = setups.collect();
    let topics = Topics::of(&facts.nodes).with(|setup| setup.unclean_elections);
    let place = match (nodes.is_empty(), topics.is_empty()) {
        (false, _) => format!("at {}", some_of(&nodes)),
        (true, false) => format!("for {}", some_of(&topics)),
        (true, true) => return None,
    };
    let text = format!(
        "unclean.leader.election.enable is on {place}: if brokers start at once, one that lacks the last records may become leader"
    );
    Some(Finding::warning(text).hint("--parallel 1 starts them in the order that keeps those records"))
}

/// A backup, or a restore, of nothing.
fn does_nothing(plan: &Plan) -> Option<Finding> {
    let moves_data = |step: &Step| matches!(step, Step::Archive { .. } | Step::Stage { .. } | Step::Swap { .. });
    let is_to = plan.operation.makes_backup() || plan.operation == Operation::Restore;
    (is_to && !plan.steps().any(moves_data)).then(|| {
        Finding::refusal("kbo.toml has no directory for this on any node: there is nothing to do")
            .hint("set `config` and `data` under [defaults] or for each node")
    })
}

/// What dead runs have left and this one cleans up before its first phase. The work folders of an unfinished run stay,
/// because they may contain the cluster's only good data.
fn leftovers(plan: &Plan, facts: &Facts, journals: &Journals) -> Leftovers {
    let mut left = Leftovers {
        adopted: journals.dead.iter().map(|run| (run.clone(), BTreeSet::new())).collect(),
        unfinished: plan.steps().any(|step| matches!(step, Step::Clean { .. })),
        ..Leftovers::default()
    };
    for (name, facts) in facts.reached() {
        for lease in facts.leases.iter().filter(|lease| !lease.is_alive && lease.window_open) {
            left.adopted.entry(lease.run.clone()).or_default().insert(name.clone());
        }
        let is_open = |run: &&RunId| journals.dead.contains(run) || journals.alive.contains(run);
        let orphans = facts.dirs.iter().flat_map(|dir| &dir.orphans);
        for run in orphans.filter(|run| left.unfinished && !is_open(run)) {
            left.swept.entry(run.clone()).or_default().insert(name.clone());
        }
    }
    left
}
