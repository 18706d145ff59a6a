//! End-to-end tests of kbo with real brokers. After every case all nodes must be up, with no files or processes of
//! kbo left.

mod backup;
pub(crate) mod beside;
mod branch;
mod by_hand;
mod case;
mod centre;
mod combined;
mod companion;
mod containers;
mod crash;
pub(crate) mod data;
mod defaults;
pub(crate) mod disks;
mod docker;
mod drill;
mod engines;
mod hangs;
mod instant;
mod jump;
pub(crate) mod kbo;
pub(crate) mod kubernetes;
mod layout;
mod leases;
mod loaded;
mod menu;
pub(crate) mod nodes;
mod one_engine;
mod onto;
mod onto_vms;
mod power;
mod quorum;
mod refusal;
mod replay;
mod repository;
mod restore;
pub(crate) mod retention;
mod schedule;
mod secured;
mod setup;
pub(crate) mod single;
mod stops;
mod store;
mod stores;
mod tls;
mod topic_restore;
mod topics;
mod world;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use crate::lab::{Kind, Lab, Shape};
pub(crate) use case::{Case, Choice, Miss, Tally, Verdict};
use case::{Journey, SIX_NODES, THREE_NODES, TWO_NODES, verdict};
pub(crate) use store::{left_in_store, system};
pub(crate) use world::{World, find, text};

/// Marks cases that the other cluster has too, and in which the carrier matters little.
fn long(cases: &[Case]) -> Vec<Case> {
    cases.iter().copied().map(Case::long).collect()
}

/// Returns the cases for a cluster, in the order in which they run. Later cases reuse what earlier ones have created,
/// or create it themselves.
fn cases(kind: Kind) -> Vec<Case> {
    match kind {
        Kind::Ssh => [
            setup::SSH_CASES,
            refusal::CASES,
            &long(backup::CASES),
            instant::SSH_CASES,
            defaults::SSH_CASES,
            by_hand::CASES,
            drill::SSH_CASES,
            onto_vms::CASES,
            &long(topics::CASES),
            &long(replay::CASES),
            restore::CASES,
            &long(topic_restore::CASES),
            repository::SSH_CASES,
            store::CASES,
            retention::CASES,
            layout::CASES,
            jump::CASES,
            crash::CASES,
            leases::CASES,
            engines::CASES,
            hangs::CASES,
            &long(power::CASES),
            menu::CASES,
            containers::SSH_CASES,
            schedule::CASES,
            centre::CASES,
            secured::CASES,
        ]
        .into_iter()
        .flatten()
        .copied()
        .collect(),
        Kind::Docker => [
            setup::DOCKER_CASES,
            docker::CASES,
            backup::DOCKER_CASES,
            power::DOCKER_CASES,
            instant::DOCKER_CASES,
            defaults::DOCKER_CASES,
            one_engine::CASES,
            onto::CASES,
            stores::CASES,
            drill::DOCKER_CASES,
            branch::CASES,
            topics::CASES,
            replay::CASES,
            topic_restore::CASES,
            containers::CASES,
            quorum::CASES,
            combined::CASES,
            topic_restore::DOCKER_CASES,
        ]
        .into_iter()
        .flatten()
        .copied()
        .collect(),
    }
}

/// The names of all cases there are.
#[cfg(test)]
pub(crate) fn names() -> Vec<&'static str> {
    [Kind::Ssh, Kind::Docker]
        .into_iter()
        .flat_map(cases)
        .map(|case| case.name)
        .chain(single::cases().into_iter().map(|case| case.name))
        .chain(
            kubernetes::listed(&Choice::default())
                .into_iter()
                .flat_map(|(_, steps)| steps),
        )
        .collect()
}

/// The cases of the long tier for a cluster. It plays all on six nodes, also those that other runs play on fewer.
pub(crate) fn long_cases(kind: Kind) -> Vec<Case> {
    cases(kind)
}

/// The cluster of a journey.
fn shape(journey: &str) -> Shape {
    match journey {
        TWO_NODES => Shape::small(),
        THREE_NODES => Shape {
            combined: true,
            ..Shape::default()
        },
        _ => Shape::default(),
    }
}

fn journeys(kind: Kind, choice: &Choice) -> Vec<Journey<World>> {
    choice.journeys(cases(kind), |case| case.journey.unwrap_or(SIX_NODES))
}

/// The selected journeys of a cluster, or of single nodes, each with the names of its steps.
pub(crate) fn listed(kind: Option<Kind>, choice: &Choice) -> Vec<(&'static str, Vec<&'static str>)> {
    fn names<W>(journey: Journey<W>) -> (&'static str, Vec<&'static str>) {
        (journey.name, journey.steps.iter().map(|step| step.name).collect())
    }
    match kind {
        Some(kind) => journeys(kind, choice).into_iter().map(names).collect(),
        None => single::journeys(choice).into_iter().map(names).collect(),
    }
}

/// The topics get one in this many of their records, except for the long cases: some of these need archives that take a while.
const SHARE: u64 = 5;

/// Runs the selected journeys, each on a new cluster. If a cluster is up, all run on that one.
pub(crate) fn suite(kind: Kind, choice: &Choice) -> Result<Tally> {
    // Only an interrupted run leaves a small cluster.
    if Lab::open(kind).is_ok_and(|lab| [TWO_NODES, THREE_NODES].map(shape).contains(lab.shape())) {
        Lab::down(kind)?;
    }
    let was_up = Lab::open(kind).is_ok();
    let mut tally = Tally::default();
    for journey in journeys(kind, choice) {
        let mut world = World::up(kind, &shape(journey.name))?;
        if !(was_up || journey.steps.iter().any(|case| case.is_long)) {
            world.share = SHARE;
        }
        let played = journey.steps.iter().try_for_each(|case| {
            let verdict = world.play(case);
            let has_failed = verdict.is_err();
            tally.count(verdict);
            if has_failed { world.mend() } else { Ok(()) }
        });
        if !was_up {
            drop(world);
            Lab::down(kind)?;
        }
        played.context("the cluster cannot be repaired, skipping the remaining cases")?;
    }
    Ok(tally)
}

/// Time limit for the cluster to be fully replicated again after a case.
pub(crate) const WHOLE: Duration = Duration::from_secs(120);

impl World {
    /// Starts a cluster unless one is up. kbo has not run yet, so a failure is the lab's own, and the start is tried twice.
    pub(crate) fn up(kind: Kind, shape: &Shape) -> Result<Self> {
        let program = crate::test::kbo_program()?;
        let lab = Lab::up_in(kind, shape).or_else(|error| {
            crate::say(&format!("lab: the cluster did not start, trying again: {error:#}"));
            Lab::up_in(kind, shape)
        });
        Self::new(lab.context("the cluster did not start")?, program)
    }

    /// Runs a case. If it fails, prints the output of kbo, and the cluster needs [`World::mend`].
    pub(crate) fn play(&mut self, case: &Case) -> Verdict {
        let (begun, seen) = (Instant::now(), self.kbo.runs());
        let result = (case.prove)(self).and_then(|()| self.is_whole());
        let verdict = verdict(&format!("{} {}", self.lab.kind().name(), case.name), begun, result);
        for note in self.notes.drain(..) {
            crate::say(&format!("    {note}"));
        }
        verdict.inspect_err(|_| crate::say(self.kbo.output_since(seen).trim_end()))
    }

    /// Checks that all nodes run and all replicas are in sync. No files or processes of kbo may be left on the nodes.
    pub(crate) fn is_whole(&self) -> Result<()> {
        let down: Vec<String> = nodes::containers(&self.lab)?
            .into_iter()
            .filter(|(_, container)| !container.runs())
            .map(|(node, _)| node)
            .collect();
        if !down.is_empty() {
            bail!("these nodes are down after the case: {}", down.join(", "));
        }
        self.lab
            .wait_ready(WHOLE)
            .context("the cluster is not fully replicated after the case")?;
        // Agents may need a moment to exit.
        let mut left = vec![];
        for _ in 0..20 {
            left = nodes::leftovers(&self.lab)?;
            if left.is_empty() {
                return Ok(());
            }
            std::thread::sleep(Duration::from_millis(500));
        }
        bail!("left on the nodes: {}", left.join("; "));
    }

    /// Repairs the cluster after a failed case. If that fails, recreates it.
    pub(crate) fn mend(&mut self) -> Result<()> {
        let _ = self.kbo.run(&["recover"]);
        let mended = nodes::clear_away(&self.lab).and_then(|()| {
            for node in self.lab.nodes() {
                self.lab.start(&node.name)?;
            }
            self.is_whole()
        });
        if let Err(error) = mended {
            crate::say(&format!("the cluster cannot be repaired ({error:#}); recreating it"));
            let transcripts = self.kbo.clone();
            *self = World::with(self.lab.again()?, transcripts);
        }
        Ok(())
    }
}
