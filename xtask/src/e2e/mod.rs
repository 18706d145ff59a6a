//! End-to-end tests of kbo with real brokers. After every case all nodes must be up, with no files or processes of
//! kbo left.

mod backup;
pub(crate) mod beside;
mod by_hand;
mod centre;
mod combined;
mod companion;
mod containers;
mod crash;
pub(crate) mod data;
pub(crate) mod disks;
mod docker;
mod drill;
mod engines;
mod hangs;
mod instant;
mod jump;
pub(crate) mod kbo;
mod layout;
mod leases;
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
mod store;
mod stores;
mod tls;
mod topic_restore;
mod topics;
mod world;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use crate::lab::{Kind, Lab, Shape};
pub(crate) use store::{left_in_store, system};
pub(crate) use world::{World, find, text};

/// An end-to-end test case, which runs on a `W`.
pub(crate) struct Case<W = World> {
    /// The expected behaviour, as a name.
    pub(crate) name: &'static str,
    /// Runs the case. An error means that it failed.
    pub(crate) prove: fn(&mut W) -> Result<()>,
    /// Whether the case only runs with `--all` or if selected by name.
    is_long: bool,
    /// Whether it runs on a small cluster, except with `--all`.
    is_small: bool,
}

// Derived ones would ask the same of `W`.
impl<W> Copy for Case<W> {}
impl<W> Clone for Case<W> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<W> Case<W> {
    const fn new(name: &'static str, prove: fn(&mut W) -> Result<()>) -> Self {
        Self {
            name,
            prove,
            is_long: false,
            is_small: false,
        }
    }

    /// Marks a case that takes minutes, and for which a similar, shorter one exists.
    const fn long(self) -> Self {
        Self { is_long: true, ..self }
    }

    /// Marks a case that needs neither replicas nor a quorum, so that one controller and one broker are enough.
    const fn small(self) -> Self {
        Self { is_small: true, ..self }
    }
}

/// Marks cases that every run plays on the other cluster, and in which the carrier matters little.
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
            backup::CASES,
            instant::SSH_CASES,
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
            &[Case::new("cells_of_the_fault_matrix_hold", |_| crate::faults::sample()).small()],
            power::CASES,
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
            instant::DOCKER_CASES,
            one_engine::CASES,
            onto::CASES,
            stores::CASES,
            drill::DOCKER_CASES,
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
        .collect()
}

/// The cases by result.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    pub(crate) passed: usize,
    /// The cases that failed, each with its error.
    pub(crate) failed: Vec<String>,
    /// Those that passed only on the second attempt.
    pub(crate) flaky: Vec<String>,
    /// Skipped without `--all`.
    pub(crate) left: usize,
}

/// How an attempt ended. The error names the case.
type Attempt = Result<(), String>;

impl Tally {
    pub(crate) fn add(&mut self, other: Self) {
        self.passed += other.passed;
        self.failed.extend(other.failed);
        self.flaky.extend(other.flaky);
        self.left += other.left;
    }

    fn count(&mut self, first: Attempt, second: Option<Attempt>) {
        match (first, second) {
            (Err(error), None) | (_, Some(Err(error))) => self.failed.push(error),
            (first, _) => {
                self.passed += 1;
                self.flaky.extend(first.err());
            }
        }
    }
}

/// Selection of cases.
#[derive(Clone, Debug, Default)]
pub(crate) struct Choice {
    /// Selects the cases whose names contain one of these. If empty, selects all cases that are not long.
    pub(crate) names: Vec<String>,
    /// Include the long cases, and play all on six nodes.
    pub(crate) all: bool,
    /// Whether to repeat a failed case once. If it then passes, it is reported as flaky.
    pub(crate) again: bool,
}

impl Choice {
    /// Whether a cluster has any case of it.
    pub(crate) fn has_any(&self, kind: Kind) -> bool {
        cases(kind).iter().any(|case| self.has(case))
    }

    /// Whether any of its cases runs on a single node.
    pub(crate) fn has_single(&self) -> bool {
        single::cases().iter().any(|case| self.has(case))
    }

    fn has<W>(&self, case: &Case<W>) -> bool {
        match self.names.is_empty() {
            true => self.all || !case.is_long,
            false => self.names.iter().any(|name| case.name.contains(name)),
        }
    }
}

/// Runs the selected cases. If a cluster is up, all run on that one. Clusters that are started for them are taken down again.
pub(crate) fn suite(kind: Kind, choice: &Choice) -> Result<Tally> {
    let (chosen, others): (Vec<Case>, Vec<Case>) = cases(kind).into_iter().partition(|case| choice.has(case));
    if chosen.is_empty() {
        crate::say(&format!(
            "no case for the {} cluster matches any of {:?}",
            kind.name(),
            choice.names
        ));
        return Ok(Tally::default());
    }
    let mut tally = Tally {
        left: if choice.names.is_empty() { others.len() } else { 0 },
        ..Tally::default()
    };
    // Only an interrupted run leaves a small cluster.
    if Lab::open(kind).is_ok_and(|lab| *lab.shape() == Shape::small()) {
        Lab::down(kind)?;
    }
    let may_shrink = !choice.all && Lab::open(kind).is_err();
    let (small, usual): (Vec<Case>, Vec<Case>) = chosen.iter().partition(|case| may_shrink && case.is_small);
    let mut clusters = [(Shape::default(), usual), (Shape::small(), small)];
    // Both suites run at once, and should not have their six nodes at the same time.
    if kind == Kind::Docker {
        clusters.reverse();
    }
    for (shape, cases) in clusters.iter().filter(|(_, cases)| !cases.is_empty()) {
        play(kind, shape, cases, choice, &mut tally)?;
    }
    Ok(tally)
}

/// The topics get one in this many of their records, except for the long cases: some of these need archives that take a while.
const SHARE: u64 = 5;

/// Runs cases one after the other on the same cluster.
fn play(kind: Kind, shape: &Shape, cases: &[Case], choice: &Choice, tally: &mut Tally) -> Result<()> {
    let program = crate::test::kbo_program()?;
    let was_up = Lab::open(kind).is_ok();
    let lab = Lab::up_in(kind, shape).context("the cluster did not start")?;
    let mut world = World::new(lab, program)?;
    if !(was_up || choice.all || cases.iter().any(|case| case.is_long)) {
        world.share = SHARE;
    }
    let outcome = cases.iter().try_for_each(|case| {
        let first = attempt(&mut world, case)?;
        let second = (first.is_err() && choice.again).then(|| attempt(&mut world, case));
        tally.count(first, second.transpose()?);
        Ok(())
    });
    if !was_up {
        drop(world);
        Lab::down(kind)?;
    }
    outcome
}

/// Runs a case. If it fails, prints the output of kbo and repairs the cluster.
fn attempt(world: &mut World, case: &Case) -> Result<Attempt> {
    let begun = Instant::now();
    let seen = world.kbo.runs();
    let result = (case.prove)(world).and_then(|()| world.is_whole());
    let seconds = begun.elapsed().as_secs();
    let notes = world.notes.drain(..).collect::<Vec<_>>().join(", ");
    let name = format!("{} {}", world.lab.kind().name(), case.name);
    let Err(error) = result else {
        let notes = if notes.is_empty() { notes } else { format!(" [{notes}]") };
        crate::say(&format!("{name} ... ok ({seconds} s){notes}"));
        return Ok(Ok(()));
    };
    crate::say(&format!("{name} ... FAILED ({seconds} s): {error:#}"));
    crate::say(world.kbo.output_since(seen).trim_end());
    world
        .mend()
        .context("the cluster cannot be repaired, skipping the remaining cases")?;
    Ok(Err(format!("{name}: {error:#}")))
}

/// Waits until kbo allows the next instant backup.
pub(crate) fn rest_since(frozen: Instant) {
    std::thread::sleep(Duration::from_secs(10).saturating_sub(frozen.elapsed()));
}

/// Time limit for the cluster to be fully replicated again after a case.
pub(crate) const WHOLE: Duration = Duration::from_secs(120);

impl World {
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
