//! The cluster that stays up from one check to the next, as long as they need the same.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use clap::Parser;
use parking_lot::{Mutex, MutexGuard};

use super::checks::{Check, Work};
use crate::e2e::{Miss, Verdict, World, single};
use crate::faults::Stage;
use crate::lab::{self, Kind, Lab, Lack, Shape};
use crate::{say, unit};

/// What a check runs on.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Need {
    /// It brings what it needs.
    Nothing,
    /// Six nodes, which only the cases of one journey share.
    Cluster(Kind, Option<&'static str>),
    /// The VMs, prepared for the fault matrix.
    Stage,
}

impl Need {
    fn of(work: &Work) -> Self {
        match work {
            Work::Shared(kind, case) => Self::Cluster(*kind, case.long_journey()),
            Work::Cell(_) => Self::Stage,
            Work::Single(_) | Work::Tests(_) | Work::Task(_) => Self::Nothing,
        }
    }
}

#[derive(Default)]
pub(super) struct Stand(Mutex<Clusters>);

impl Stand {
    /// Runs a check, and returns its verdict and its time without the start of a cluster.
    ///
    /// # Errors
    /// The lab has failed before kbo ran.
    pub(super) fn play(&self, check: &Check) -> Result<(Verdict, Duration)> {
        let mut clusters = self.0.lock();
        clusters.provide(Need::of(&check.work))?;
        match (&check.work, &clusters.stage) {
            (Work::Tests(tests), _) => lab::install(tests.needs)?,
            (Work::Cell(cell), Some(stage)) => cell.is_possible(stage)?,
            _ => {}
        }
        let begun = Instant::now();
        let named = |result: Result<()>| result.map_err(|error| Miss::of(&check.name, &error));
        let verdict = match &check.work {
            Work::Single(case) => MutexGuard::unlocked(&mut clusters, || single::alone(*case))?,
            Work::Shared(_, case) => clusters.world.as_mut().context("no cluster is up")?.play(case),
            Work::Cell(cell) => named(cell.hold(clusters.stage.as_mut().context("no cluster is up")?)),
            Work::Tests(tests) => named(unit::run_long(tests)),
            Work::Task(arguments) => named(task(arguments)),
        };
        // What a failure has left must not fail the next check.
        if verdict.is_err() {
            clusters.has = None;
            let labs = Kind::ALL.into_iter().filter_map(|kind| Lab::open(kind).ok());
            labs.for_each(|lab| lab.keep_logs(&check.name));
        }
        Ok((verdict, begun.elapsed()))
    }

    /// Takes both clusters down, also those of an interrupted run.
    pub(super) fn clear(&self) -> Result<()> {
        self.0.lock().clear()
    }
}

#[derive(Default)]
struct Clusters {
    /// What is up. `None` at first, and after a failure.
    has: Option<Need>,
    world: Option<World>,
    stage: Option<Stage>,
    /// What did not come up. It is not tried again for each of its checks.
    broken: Vec<Need>,
}

impl Clusters {
    fn provide(&mut self, need: Need) -> Result<()> {
        if self.has == Some(need) {
            return Ok(());
        }
        if self.broken.contains(&need) {
            bail!("its cluster has not come up for an earlier check");
        }
        self.clear()?;
        let provided = match need {
            Need::Nothing => Ok(()),
            Need::Cluster(kind, _) => World::up(kind, &Shape::default()).map(|world| self.world = Some(world)),
            Need::Stage => Stage::set().map(|stage| self.stage = Some(stage)),
        };
        provided.inspect_err(|error| {
            say(&format!("lab: {error:#}"));
            self.broken.push(need);
        })?;
        self.has = Some(need);
        Ok(())
    }

    fn clear(&mut self) -> Result<()> {
        (self.has, self.world, self.stage) = (None, None, None);
        let is_ours = |kind: &Kind| Lab::open(*kind).is_ok();
        Kind::ALL.into_iter().filter(is_ours).try_for_each(Lab::down)
    }
}

/// Runs xtask once more.
fn task(arguments: &str) -> Result<()> {
    // The link leads to this program also after cargo has replaced its file.
    let program = "/proc/self/exe";
    let mut xtask = if crate::Cli::try_parse_from([program].into_iter().chain(arguments.split(' ')))?.needs_lab() {
        Command::new(program)
    } else {
        lab::on_the_host(program)
    };
    // With CI=true, `test` refuses to run one suite alone.
    let status = xtask
        .args(arguments.split(' '))
        .env("CI", "false")
        .env(super::RECORDING, "1")
        .status();
    match status.context("cannot run xtask")? {
        status if status.success() => Ok(()),
        status if status.code() == Some(super::NOT_RUN.into()) => {
            Err(Lack::new("its summary above has the reason").into())
        }
        status => bail!("`cargo xtask {arguments}` ended with {status}"),
    }
}
