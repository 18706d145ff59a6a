use std::collections::BTreeSet;

use jiff::Timestamp;
use proptest::prelude::*;

use super::*;
use crate::ids::{BackupId, RunId};
use crate::manifest::BackupKind;
use crate::plan::shown::shown;
use crate::ports::node::ContainerState;

/// `c` for a controller, `x` for a combined node, `b` for a broker.
fn cluster(nodes: &str) -> Cluster {
    let node = |(index, letter): (usize, char)| Node {
        name: format!("{letter}{index}").parse().unwrap(),
        role: match letter {
            'c' => Role::Controller,
            'x' => Role::Combined,
            _ => Role::Broker,
        },
        container: format!("{letter}{index}"),
        config: None,
        other_config: std::collections::BTreeMap::new(),
        data: vec!["/data".to_owned()],
        node_id: None,
        unit: None,
        runner: Default::default(),
    };
    Cluster::new(nodes.chars().enumerate().map(node).collect(), None).unwrap()
}

fn all_up(cluster: &Cluster) -> Prior {
    let nodes = cluster.start_order().iter();
    nodes.map(|node| (node.name.clone(), ContainerState::Running)).collect()
}

/// The racks are one letter for each node in start order, `-` where it is not known.
fn overlap(cluster: &Cluster, nodes: usize, racks: &str) -> Overlap {
    let known = cluster.start_order().iter().zip(racks.chars());
    let known = known.filter(|(_, rack)| *rack != '-');
    Overlap {
        nodes,
        racks: known
            .map(|(node, rack)| (node.name.clone(), rack.to_string()))
            .collect(),
        ..Overlap::default()
    }
}

fn backup(cluster: &Cluster, prior: &Prior) -> Plan {
    let at = Timestamp::UNIX_EPOCH;
    Plan::backup(RunId::at(at), BackupId::at(at), BackupKind::Cluster, cluster, prior)
}

fn shown_phase(plan: &Plan, phase: Phase) -> Vec<String> {
    let steps = &plan.phase(phase).unwrap().steps;
    plan.parts(steps).map(shown).collect()
}

#[test]
fn a_broker_whose_rack_nobody_tells_goes_alone_and_the_plan_says_why() {
    let cluster = cluster("cbbbb");
    let prior = all_up(&cluster);
    let mut overlap = overlap(&cluster, 4, "");
    overlap.unread.insert("b2".parse().unwrap());
    let mut plan = backup(&cluster, &prior);
    plan.overlapping(&overlap, &cluster, &prior);
    let text = plan.to_string();
    assert!(
        text.contains("  stop b4 and b3 at once\n  stop b2\n  stop b1\n"),
        "{text}"
    );
    assert!(text.contains("one at a time: b2"), "{text}");
}

#[test]
fn a_plan_shows_which_nodes_go_at_once() {
    let cluster = cluster("cccbbbbb");
    let prior = all_up(&cluster);
    let mut plan = backup(&cluster, &prior);
    plan.overlapping(&overlap(&cluster, 3, ""), &cluster, &prior);
    assert_eq!(
        shown_phase(&plan, Phase::Stopping),
        [
            "stop b7 and b6 at once",
            "stop b5, b4 and b3 at once",
            "stop c2, c1 and c0 at once"
        ]
    );
    assert_eq!(
        shown_phase(&plan, Phase::Starting),
        [
            "start c0, c1 and c2 at once",
            "wait until the controllers are operational",
            "start b3, b4 and b5 at once",
            "wait until b3, b4 and b5 are ready",
            "start b6 and b7 at once",
            "wait until b6 and b7 are ready",
        ]
    );
    assert!(plan.to_string().contains("\n  stop b5, b4 and b3 at once\n"), "{plan}");
    let json = serde_json::to_value(&plan).unwrap();
    assert_eq!(
        json["groups"],
        serde_json::json!([["c0", "c1", "c2"], ["b3", "b4", "b5"], ["b6", "b7"]])
    );
}

#[test]
fn one_at_a_time_is_the_plan_without_groups_also_as_the_journal_has_it() {
    let cluster = cluster("ccxxbbb");
    let prior = all_up(&cluster);
    let before = backup(&cluster, &prior);
    let mut plan = before.clone();
    plan.overlapping(&overlap(&cluster, 1, "aaaaaaa"), &cluster, &prior);
    assert_eq!(plan, before);
    let text = serde_json::to_string(&plan).unwrap();
    assert!(!text.contains("groups"), "{text}");
    assert_eq!(serde_json::from_str::<Plan>(&text).unwrap(), before);
}

#[test]
fn brokers_of_one_rack_next_to_each_other_go_one_by_one_and_the_plan_says_what_would_help() {
    let cluster = cluster("cbbbb");
    let prior = all_up(&cluster);
    let grouped = |racks: &str| {
        let mut plan = backup(&cluster, &prior);
        plan.overlapping(&overlap(&cluster, 2, racks), &cluster, &prior);
        (plan.groups.0.len() - 1, plan.notes.len())
    };
    assert_eq!(grouped("-abab"), (2, 0));
    assert_eq!(grouped("-aabb"), (3, 1));
    assert_eq!(grouped("-aaaa"), (4, 0), "no order would help");
    assert_eq!(
        grouped("-a--a"),
        (2, 0),
        "of an unknown rack any node may be beside any other"
    );
}

#[test]
fn combined_nodes_stop_at_once_only_while_a_quorum_stays_and_then_the_last_of_them_together() {
    let stopped = |nodes: &str, parallel: usize| {
        let cluster = cluster(nodes);
        let prior = all_up(&cluster);
        let mut plan = backup(&cluster, &prior);
        plan.overlapping(&overlap(&cluster, parallel, ""), &cluster, &prior);
        // Otherwise the undo would have two accounts of who stops together.
        assert!(plan.groups.is_empty() || plan.last_voters.is_empty(), "{plan}");
        shown_phase(&plan, Phase::Stopping).join("; ")
    };
    assert_eq!(stopped("xxx", 3), "stop x2; stop x1 and x0 at once");
    assert_eq!(
        stopped("xxxxx", 2),
        "stop x4 and x3 at once; stop x2, x1 and x0 at once"
    );
    assert_eq!(
        stopped("xxxxxb", 9),
        "stop b5; stop x4 and x3 at once; stop x2, x1 and x0 at once"
    );
    assert_eq!(
        stopped("cccxx", 2),
        "stop x4 and x3 at once; stop c2; stop c1 and c0 at once"
    );
}

#[test]
fn a_rolling_restart_stays_one_at_a_time_and_says_so() {
    let cluster = cluster("cccbbb");
    let prior = all_up(&cluster);
    let before = Plan::rolling(RunId::at(Timestamp::UNIX_EPOCH), &[], &cluster, &prior);
    let mut plan = before.clone();
    plan.overlapping(&overlap(&cluster, 3, ""), &cluster, &prior);
    assert_eq!((&plan.phases, plan.groups.is_empty()), (&before.phases, true));
    assert!(plan.to_string().contains("one node at a time"), "{plan}");
}

/// The stops of a backup of nodes as `c`, `x` and `b`, of which capitals are up.
fn stops_one_by_one(nodes: &str) -> String {
    let cluster = cluster(&nodes.to_ascii_lowercase());
    let mut prior = all_up(&cluster);
    for (node, letter) in cluster.start_order().iter().zip(nodes.chars()) {
        if letter.is_ascii_lowercase() {
            prior.insert(node.name.clone(), ContainerState::Stopped);
        }
    }
    let mut plan = backup(&cluster, &prior);
    plan.overlapping(&Overlap::default(), &cluster, &prior);
    let steps = &plan.phase(Phase::Stopping).unwrap().steps;
    assert_eq!(
        plan.parts(steps).collect::<Vec<_>>().concat(),
        *steps,
        "every step once, in its order"
    );
    let shown = plan.parts(steps).map(|part| {
        let names = part.iter().map(|step| step.node().map_or("-", |node| node.as_str()));
        names.collect::<Vec<_>>().join("+")
    });
    shown.collect::<Vec<_>>().join(" ")
}

#[test]
fn combined_nodes_stop_alone_while_a_quorum_stays_and_the_last_of_them_together() {
    assert_eq!(stops_one_by_one("CCCBB"), "b4 b3 c2 c1 c0");
    assert_eq!(stops_one_by_one("XXX"), "x2 x1+x0");
    assert_eq!(stops_one_by_one("XXXXX"), "x4 x3 x2+x1+x0");
    assert_eq!(stops_one_by_one("XX"), "x1+x0");
    assert_eq!(stops_one_by_one("X"), "x0");
    assert_eq!(stops_one_by_one("XXXB"), "b3 x2 x1+x0");
}

#[test]
fn voters_that_are_down_already_can_not_be_spared() {
    assert_eq!(stops_one_by_one("XxX"), "x2+x0");
    assert_eq!(stops_one_by_one("xxX"), "x2");
    assert_eq!(stops_one_by_one("XXXXx"), "x3 x2+x1+x0");
}

#[test]
fn pure_controllers_that_stay_are_quorum_enough() {
    assert_eq!(stops_one_by_one("CCCXX"), "x4 x3 c2 c1 c0");
    assert_eq!(stops_one_by_one("CXX"), "x2 x1 c0");
    assert_eq!(stops_one_by_one("CXXXX"), "x4 x3 x2+x1 c0");
}

#[test]
fn the_plan_shows_which_nodes_stop_at_once_where_nodes_go_one_by_one() {
    let cluster = cluster("xxx");
    let prior = all_up(&cluster);
    let mut plan = backup(&cluster, &prior);
    plan.overlapping(&Overlap::default(), &cluster, &prior);
    let text = plan.to_string();
    assert!(
        text.contains("stopping:\n  stop x2\n  stop x1 and x0 at once\n"),
        "{text}"
    );
    assert!(
        text.contains("starting:\n  start x0\n  start x1\n  start x2\n"),
        "{text}"
    );
}

proptest! {
    #[test]
    fn whatever_the_cluster_each_node_goes_once_in_order_and_never_two_of_a_rack(
        nodes in "[cxb]{1,24}", racks in "[-abcd]{24}", parallel in 1_usize..8, down in prop::collection::vec(any::<bool>(), 24),
    ) {
        let has = |letters: [char; 2]| nodes.contains(letters);
        prop_assume!(has(['c', 'x']) && has(['b', 'x']));
        let cluster = cluster(&nodes);
        let overlap = overlap(&cluster, parallel, &racks);
        let mut prior = all_up(&cluster);
        for (state, _) in prior.values_mut().zip(&down).filter(|(_, is_down)| **is_down) {
            *state = ContainerState::Stopped;
        }
        let before = backup(&cluster, &prior);
        let mut plan = before.clone();
        plan.overlapping(&overlap, &cluster, &prior);

        let sorted = |plan: &Plan| plan.steps().map(ToString::to_string).collect::<BTreeSet<_>>();
        prop_assert_eq!(plan.steps().count(), before.steps().count());
        prop_assert_eq!(sorted(&plan), sorted(&before));
        let stops = |plan: &Plan| plan.phase(Phase::Stopping).unwrap().steps.clone();
        prop_assert_eq!(stops(&plan), stops(&before), "the order of the stops is that of one at a time");

        let named: Vec<&NodeName> = plan.groups.0.iter().flatten().collect();
        let up: Vec<&NodeName> = cluster.start_order().iter().map(|node| &node.name).filter(|name| prior[*name].is_up()).collect();
        if parallel > 1 {
            prop_assert_eq!(&named, &up, "every node once, in start order");
        }
        for group in &plan.groups.0 {
            let roles: BTreeSet<String> = group.iter().map(|name| cluster.node(name).unwrap().role.to_string()).collect();
            prop_assert_eq!(roles.len(), 1);
            if roles.contains("combined") {
                continue;
            }
            prop_assert!(group.len() <= parallel);
            let racks: Vec<&String> = group.iter().filter_map(|name| overlap.racks.get(name)).collect();
            prop_assert_eq!(racks.iter().collect::<BTreeSet<_>>().len(), racks.len(), "{:?}", group);
        }
        // Whoever starts in a later part than another one has stopped in an earlier part.
        let part_of = |phase: Phase, is_it: fn(&Step) -> bool, name: &NodeName| {
            let steps = &plan.phase(phase).unwrap().steps;
            plan.parts(steps).position(|part| part.iter().any(|step| is_it(step) && step.node() == Some(name)))
        };
        for (one, next) in up.iter().zip(up.iter().skip(1)) {
            let started = |name: &NodeName| part_of(Phase::Starting, |step| matches!(step, Step::Start { .. }), name);
            let stopped = |name: &NodeName| part_of(Phase::Stopping, |_| true, name);
            prop_assert!(started(one) <= started(next) && stopped(one) >= stopped(next));
            // The last voters stop at once also where nodes start one by one.
            if parallel > 1 {
                prop_assert_eq!(started(one) == started(next), stopped(one) == stopped(next));
            }
        }
        // No broker starts before those of the group before it are ready.
        let steps = &plan.phase(Phase::Starting).unwrap().steps;
        let mut waited_for = BTreeSet::new();
        for part in plan.parts(steps) {
            let started = part.iter().any(|step| matches!(step, Step::Start { node } if cluster.node(node).unwrap().role == Role::Broker));
            prop_assert!(!started || waited_for.is_empty(), "{:?}", waited_for);
            for step in part {
                match step {
                    Step::Start { node } if cluster.node(node).unwrap().role == Role::Broker => drop(waited_for.insert(node.clone())),
                    Step::AwaitBroker { node } => drop(waited_for.remove(node)),
                    _ => {}
                }
            }
        }
    }
}

fn run() -> RunId {
    RunId::at(Timestamp::UNIX_EPOCH)
}

#[test]
fn a_rolling_restart_takes_one_node_at_a_time_and_says_so_only_if_more_were_asked_for() {
    let cluster = cluster("xxx");
    let prior = all_up(&cluster);
    for nodes in [1, 2] {
        let mut plan = Plan::rolling(run(), &[], &cluster, &prior);
        plan.overlapping(&overlap(&cluster, nodes, ""), &cluster, &prior);
        assert!(plan.groups.is_empty() && plan.last_voters.is_empty(), "{plan}");
        assert_eq!(plan.notes.len(), nodes - 1);
    }
}

#[test]
fn nodes_that_are_only_started_go_in_groups_too() {
    let (cluster, prior) = (cluster("cbb"), Prior::new());
    let mut plan = Plan::power(run(), Operation::Start, &[], &cluster, &prior);
    plan.overlapping(&overlap(&cluster, 2, ""), &cluster, &prior);
    assert!(plan.overlaps_starts(), "{plan}");
}

#[test]
fn a_plan_stops_only_nodes_that_are_chosen_and_running() {
    let cluster = cluster("cbbb");
    let chosen: Vec<NodeName> = ["b1", "b2"].map(|name| name.parse().unwrap()).into();
    let mut prior = all_up(&cluster);
    prior.insert(chosen[1].clone(), ContainerState::Missing);
    let stopped = |plan: &Plan| {
        assert!(plan.stops_anything());
        let nodes = cluster.start_order().iter().filter(|node| plan.stops(&node.name));
        nodes.map(|node| node.name.as_str()).collect::<Vec<_>>()
    };
    assert_eq!(stopped(&Plan::rolling(run(), &chosen, &cluster, &prior)), ["b1"]);
    let replaced = |name: &NodeName| chosen.contains(name).then_some(crate::plan::Creation::Replacement);
    assert_eq!(
        stopped(&Plan::create(run(), replaced, |_| true, &cluster, &prior)),
        ["b1"]
    );
    let removal = Plan::remove(run(), &chosen, &cluster, &prior);
    assert_eq!(stopped(&removal), ["b1"]);
    assert_eq!(shown_phase(&removal, Phase::Removing).len(), 1);
    assert_eq!(
        stopped(&Plan::go_back(run(), &run(), &[], true, &cluster, &prior)),
        ["c0", "b1", "b3"]
    );
}

#[test]
fn a_printed_plan_says_where_nodes_work_side_by_side_and_that_a_format_removes_data() {
    let formatted = |nodes| Plan::format(run(), &[], &cluster(nodes)).to_string();
    assert!(formatted("cb").contains("side by side") && !formatted("x").contains("side by side"));
    assert!(formatted("x").contains("  removed\n"), "{}", formatted("x"));
    assert!(!backup(&cluster("x"), &Prior::new()).to_string().contains("  removed\n"));
}

#[test]
fn the_journal_has_the_leftovers_of_a_plan_only_if_there_are_any() {
    let mut plan = backup(&cluster("x"), &Prior::new());
    let has_them = |plan: &Plan| serde_json::to_value(plan).unwrap().get("leftovers").is_some();
    assert!(!has_them(&plan));
    plan.leftovers.swept.insert(run(), BTreeSet::new());
    assert!(has_them(&plan));
}
