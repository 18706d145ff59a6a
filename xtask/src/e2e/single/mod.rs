//! End-to-end tests on one combined node. Each journey has a node of its own, and several run at once, because they mostly wait for Kafka.

mod applications;
mod basics;
mod branches;
mod captures;
mod disasters;
mod displaced;
mod doubts;
mod engines;
mod field;
mod harm;
mod health;
mod history;
mod images;
mod increments;
pub mod matrix;
mod mounts;
mod power_cut;
mod project;
mod records;
mod release;
mod repairs;
mod reset;
mod restorable;
mod rewind;
mod served;
pub(crate) mod services;
mod spellings;
mod stack;
mod trio;

use std::cmp::Reverse;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use parking_lot::Mutex;
use serde_json::Value;

use super::kbo::Kbo;
use super::{Choice, Journey, Tally, Verdict, text, verdict};
use crate::lab::{self, Single};

/// Journeys that run at once.
const AT_ONCE: usize = 3;

/// The journey of the cases that need only the usual node, as [`Scene::start`] gives it.
const RESTORES: &str = "restores";

/// The first segment of the topic `orders`, in a log dir.
const SEGMENT: &str = "orders-0/00000000000000000000.log";

/// A case on one node.
pub(crate) type Case = super::Case<Scene>;

/// The cases, those that take longest first.
pub(super) fn cases() -> Vec<Case> {
    [
        // One line for each file of cases.
        engines::CASES,
        spellings::CASES,
        stack::CASES,
        applications::CASES,
        power_cut::CASES,
        services::CASES,
        trio::CASES,
        records::CASES,
        repairs::CASES,
        branches::CASES,
        captures::CASES,
        rewind::CASES,
        increments::CASES,
        reset::CASES,
        history::CASES,
        field::CASES,
        doubts::CASES,
        harm::CASES,
        mounts::CASES,
        release::CASES,
        served::CASES,
        restorable::CASES,
        displaced::CASES,
        disasters::CASES,
        images::CASES,
        basics::CASES,
        health::CASES,
    ]
    .concat()
}

/// A node that does not run yet, and a kbo without a kbo.toml.
pub(crate) struct Scene {
    node: Single,
    kbo: Kbo,
    /// Has kbo.toml, the store `cold`, and the output of every run in `runs`.
    dir: PathBuf,
    /// Whether an earlier step of the journey has left the node running.
    is_inherited: bool,
}

impl Scene {
    fn new(image: &str, program: &Path) -> Result<Self> {
        let node = Single::new(image)?;
        let dir = node.dir()?;
        if dir.exists() {
            fs::remove_dir_all(&dir).with_context(|| format!("cannot empty {}", dir.display()))?;
        }
        let kbo = Kbo::new(program.to_owned(), dir.join("kbo.toml"), dir.join("runs"))?;
        Ok(Self {
            node,
            kbo,
            dir,
            is_inherited: false,
        })
    }

    /// The scene for the next step of a journey: the same Kafka without its topics and groups, and no backups.
    fn cleared(mut self) -> Result<Self> {
        self.node.client(&["release"])?;
        self.node.client(&["forget"])?;
        for store in ["cold", "repository"].map(|name| self.dir.join(name)) {
            if store.exists() {
                fs::remove_dir_all(&store).with_context(|| format!("cannot remove {}", store.display()))?;
            }
        }
        self.is_inherited = true;
        Ok(self)
    }

    /// Starts the node unless an earlier step has, and writes a kbo.toml for it.
    fn start(&mut self) -> Result<()> {
        self.start_with(Single::DATA)
    }

    /// The same with another log dir.
    fn start_with(&mut self, data: &str) -> Result<()> {
        if !std::mem::take(&mut self.is_inherited) {
            self.node.create()?;
        }
        let text = format!(
            "[cluster]\nname = \"single\"\n\n[storage]\ncold = {:?}\n\n[docker]\nhost = {:?}\n\n\
             [[node]]\nname = {:?}\nrole = \"combined\"\ntransport = \"docker\"\ndata = {data:?}\n",
            self.dir.join("cold"),
            Single::ENGINE,
            self.node.name,
        );
        fs::create_dir_all(self.dir.join("cold")).context("cannot create the store")?;
        fs::write(self.dir.join("kbo.toml"), text).context("cannot write kbo.toml")
    }

    /// Creates a topic of one partition. `settings` are `KEY=VALUE`.
    fn create_topic(&mut self, topic: &str, settings: &[&str]) -> Result<()> {
        let args = [
            "create",
            "--topic",
            topic,
            "--partitions",
            "1",
            "--replication",
            "1",
            "--config",
        ];
        self.node.client(&[&args, settings].concat()).map(drop)
    }

    /// Writes small records with a new idempotent producer.
    fn produce(&mut self, topic: &str, records: u32) -> Result<()> {
        let records = records.to_string();
        let args = ["produce", "--topic", topic, "--size", "32", "--records", &records];
        self.node.client(&args).map(drop)
    }

    /// Writes records of 80 kB, so that a hundred make several chunks. Each has one of ten keys.
    fn produce_large(&mut self, topic: &str, records: u32, seed: u32) -> Result<()> {
        let args = format!("produce --topic {topic} --size 80000 --keys 10 --records {records} --seed {seed}");
        self.node.client(&args.split(' ').collect::<Vec<_>>()).map(drop)
    }

    /// The node's log dir on this machine.
    fn data_dir(&self) -> Result<PathBuf> {
        let volume = ["volume", "inspect", "--format={{.Mountpoint}}", &self.node.name];
        Ok(self.node.docker(&volume)?.trim().into())
    }

    /// What a consumer reads of all topics, and the offsets of all groups.
    fn digest(&mut self) -> Result<Value> {
        self.node.client(&["digest"])
    }

    /// Fails unless a consumer reads this many committed records of a topic.
    fn has_records(&mut self, topic: &str, expected: u64) -> Result<()> {
        let digest = self.node.client(&["digest", "--topic", topic])?;
        let read = &digest["topics"][topic]["read_committed"]["count"];
        ensure!(
            *read == expected,
            "a consumer reads {read} records of {topic}, not {expected}"
        );
        Ok(())
    }

    /// Makes an instant backup, which spares a restart, and returns its id.
    fn back_up(&self) -> Result<String> {
        text(&self.kbo.json(&["backup", "--instant"])?, "id")
    }
}

/// The cases of the long tier.
pub(crate) fn long_cases() -> Vec<Case> {
    cases().into_iter().filter(|case| case.is_long).collect()
}

/// A case that shares no Kafka is a journey by itself. Those with most steps come first.
pub(super) fn journeys(choice: &Choice) -> Vec<Journey<Scene>> {
    let mut journeys = choice.journeys(cases(), |case| case.journey.unwrap_or(case.name));
    journeys.sort_by_key(|journey| Reverse(journey.steps.len()));
    journeys
}

/// Runs the selected journeys.
pub(crate) fn suite(choice: &Choice) -> Result<Tally> {
    let mut tally = Tally::default();
    lab::with_engine(|| {
        let (image, program) = (Single::prepare()?, crate::test::kbo_program()?);
        let played = side_by_side(&journeys(choice), |journey| Ok(play(&journey.steps, &image, &program)))?;
        played.into_iter().flatten().for_each(|verdict| tally.count(verdict));
        Ok(())
    })?;
    Ok(tally)
}

/// Does the work for each item in turn, in several lanes. A lane ends at its first error.
pub(crate) fn side_by_side<T: Sync, R: Send>(items: &[T], work: impl Fn(&T) -> Result<R> + Sync) -> Result<Vec<R>> {
    let queue = Mutex::new(items.iter());
    let next = || queue.lock().next();
    let lane = || std::iter::from_fn(next).map(&work).collect::<Result<Vec<R>>>();
    std::thread::scope(|scope| {
        let others = Vec::from_iter((1..AT_ONCE.min(items.len())).map(|_| scope.spawn(lane)));
        let mut results = lane()?;
        for other in others {
            results.extend(other.join().ok().context("a case has panicked")??);
        }
        Ok(results)
    })
}

/// Runs one case on a node of its own. An engine must be running.
pub(crate) fn alone(case: Case) -> Result<Verdict> {
    let verdicts = play(&[case], &Single::prepare()?, &crate::test::kbo_program()?);
    Ok(verdicts.into_iter().collect())
}

/// Runs cases on the same node. After one that fails, prints the output of kbo, and goes on with a new node.
fn play(steps: &[Case], image: &str, program: &Path) -> Vec<Verdict> {
    let mut shared: Option<Scene> = None;
    let mut step = |case: &Case| {
        let (begun, mut output) = (Instant::now(), String::new());
        let scene = shared.take().map_or_else(|| Scene::new(image, program), Scene::cleared);
        let result = scene.and_then(|mut scene| {
            let proven = (case.prove)(&mut scene);
            output = scene.kbo.output_since(scene.kbo.runs().saturating_sub(3));
            proven.map(|()| shared = Some(scene))
        });
        verdict(&format!("single {}", case.name), begun, result).inspect_err(|_| crate::say(output.trim_end()))
    };
    steps.iter().map(&mut step).collect()
}
