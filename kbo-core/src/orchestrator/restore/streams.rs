//! Which state of Kafka Streams applications a restore sets aside, and what it says of state that cannot be built again.

use std::collections::{BTreeMap, BTreeSet};

use super::ServingOptions;
use crate::ids::NodeName;
use crate::inventory::Dataset;
use crate::orchestrator::{Facts, Prepared};
use crate::plan::{Plan, Step, Streams};
use crate::planted::{self, Planted};
use crate::preflight::Finding;
use crate::restore::streams::StreamsState;
use crate::text::some_of;

/// The state of companions, except that within the data of those that get other data.
fn uncovered(facts: &Facts, gets_data: impl Fn(&NodeName) -> bool) -> Vec<(&NodeName, &StreamsState)> {
    let reached = facts
        .companions
        .iter()
        .filter_map(|(name, facts)| Some((name, facts.as_ref().ok()?)));
    let states = reached.flat_map(|(name, facts)| facts.streams.iter().map(move |state| (name, state)));
    let (covered, mut others): (Vec<_>, Vec<_>) = states.partition(|(name, state)| state.is_in_data && gets_data(name));
    others.retain(|(_, state)| state.is_unreached || covered.iter().all(|(_, same)| same.process != state.process));
    others
}

/// The directories that a restore of Kafka's data sets aside.
pub(in crate::orchestrator) fn streams_of(facts: &Facts, gets_data: impl Fn(&NodeName) -> bool) -> Streams {
    let mut streams = BTreeMap::<_, BTreeSet<_>>::new();
    for (name, state) in uncovered(facts, gets_data) {
        if !state.is_unreached && !planted::is(Planted::StateStays) {
            streams.entry(name.clone()).or_default().insert(state.dir.clone());
        }
    }
    streams
}

fn left_in(facts: &Facts, plan: &Plan) -> Vec<(NodeName, StreamsState)> {
    let states = uncovered(facts, |name| plan.swapped_datasets(name).contains(&Dataset::Data));
    states
        .into_iter()
        .map(|(name, state)| (name.clone(), state.clone()))
        .collect()
}

/// What a person has to do about state that stays although Kafka's data go back, with its companion.
pub(super) fn unreached(facts: &Facts, plan: &Plan) -> Vec<(NodeName, String)> {
    let states = left_in(facts, plan).into_iter();
    let states = states.filter(|(_, state)| state.is_unreached && !state.is_unsearched && plan.replaces_log_dirs());
    let text = |(name, state): (NodeName, StreamsState)| {
        let text = format!(
            "kbo cannot replace the Streams state of {name} in {}, with which it gives wrong results on restored topics: remove that state or recreate its container before you start {name}",
            state.dir
        );
        (name, text)
    };
    states.map(text).collect()
}

/// Warns of searches that were given up, if there are changelogs of an application whose state was not found.
fn unsearched(all: &[(&NodeName, &StreamsState)], topics: &BTreeSet<&str>) -> Vec<Finding> {
    let is_stray = |topic: &&&str| topic.ends_with("-changelog") && !all.iter().any(|(_, state)| state.owns(topic));
    let Some(topic) = topics.iter().find(is_stray) else {
        return vec![];
    };
    let warning = |(name, state): &(&NodeName, &StreamsState)| {
        let text = format!(
            "{} has too many files to search them all, and kbo has not found the Streams state that belongs to {topic}: if it is there, it stays, and gives wrong results on restored topics",
            state.dir
        );
        let hint = "leave `state.dir` at /tmp/kafka-streams, or give it a volume of its own";
        Finding::warning(text).on(name).hint(hint)
    };
    Vec::from_iter(all.iter().filter(|(_, state)| state.is_unsearched).map(warning))
}

/// Names the stores that Kafka cannot fill again, and makes the plan keep them. `kbo previous restore` needs the other replaced data too.
pub(super) fn judge_stores(prepared: &mut Prepared, options: &ServingOptions) {
    let Prepared { plan, findings, facts } = prepared;
    let remedy =
        "over SSH, kbo needs root (`become = true`); in a shared or network folder, mount a volume there instead";
    for (name, text) in unreached(facts, plan) {
        // Its wrong results would be in the restored topics before anybody reads a warning.
        findings.push(if plan.starts(&name) {
            Finding::refusal(text).hint(format!("run `kbo stop {name}` before the restore; {remedy}"))
        } else {
            Finding::warning(text).hint(remedy)
        });
    }
    let today = facts.partitions.iter().flatten().map(|partition| &*partition.topic);
    let then = options.expectation.iter().flat_map(|known| known.topics.keys());
    let topics = today.chain(then.map(String::as_str)).collect();
    if plan.replaces_log_dirs() {
        findings.extend(unsearched(&uncovered(facts, |_| false), &topics));
    }
    for (name, state) in left_in(facts, plan) {
        let mut kept = facts
            .node(&name)
            .into_iter()
            .flat_map(|facts| facts.kept.iter().flatten());
        let comes_back = kept.any(|kept| kept.dir == state.dir && Some(&kept.run) == plan.previous_of());
        let stores = state.unlogged(&topics);
        if stores.is_empty() || comes_back || !plan.streams.contains_key(&name) {
            continue;
        }
        let fate = match plan.discard_previous {
            true => "--discard-previous deletes them".to_owned(),
            false => "all that this run replaces is kept for `kbo previous`".to_owned(),
        };
        let (stores, dir) = (some_of(&stores), &state.dir);
        let text = format!("these stores in {dir} have no changelog topic, so they start empty: {stores}; {fate}");
        let hint =
            format!("a backup with `--with-data {name}:{dir}`, or with that directory as `data` in kbo.toml, has them");
        findings.push(Finding::warning(text).on(&name).hint(hint));
        let steps = plan.phases.iter_mut().flat_map(|planned| &mut planned.steps);
        for step in steps.filter(|_| !plan.discard_previous) {
            if let Step::Clean {
                keep_previous,
                until_ready,
                ..
            } = step
            {
                (*keep_previous, *until_ready) = (true, false);
            }
        }
    }
}

#[test]
fn a_search_that_was_given_up_counts_while_a_changelog_has_no_state() {
    let name = "app".parse().unwrap();
    let found = StreamsState::new("/state/shop".to_owned(), BTreeSet::new());
    let large = StreamsState::unsearched("/files".to_owned());
    let warnings = |all: &[_], topic| unsearched(all, &["orders", topic].into()).len();
    assert_eq!(
        warnings(&[(&name, &found), (&name, &large)], "shop-counts-changelog"),
        0
    );
    assert_eq!(
        warnings(&[(&name, &found), (&name, &large)], "shopping-counts-changelog"),
        1
    );
    assert_eq!(warnings(&[(&name, &found)], "shopping-counts-changelog"), 0);
}
