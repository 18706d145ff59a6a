//! End-to-end tests on one combined node. Each case has a node of its own, and several run at once, because they mostly wait for Kafka.

mod basics;
mod disasters;
mod displaced;
mod field;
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
mod reset;
mod rewind;
mod served;
pub(crate) mod services;
mod stack;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::kbo::Kbo;
use super::{Attempt, Choice, Tally, text};
use crate::lab::{self, Single};

/// Cases that run at once.
const AT_ONCE: usize = 3;

/// The first segment of the topic `orders`, in a log dir.
const SEGMENT: &str = "orders-0/00000000000000000000.log";

/// A case on one node.
pub(super) type Case = super::Case<Scene>;

/// The cases, those that take longest first.
pub(super) fn cases() -> Vec<Case> {
    [
        // One line for each file of cases.
        stack::CASES,
        power_cut::CASES,
        services::CASES,
        records::CASES,
        rewind::CASES,
        increments::CASES,
        reset::CASES,
        history::CASES,
        field::CASES,
        mounts::CASES,
        release::CASES,
        served::CASES,
        displaced::CASES,
        disasters::CASES,
        images::CASES,
        basics::CASES,
        health::CASES,
    ]
    .concat()
}

/// A node that does not run yet, and a kbo without a kbo.toml.
pub(super) struct Scene {
    node: Single,
    kbo: Kbo,
    /// Has kbo.toml, the store `cold`, and the output of every run in `runs`.
    dir: PathBuf,
}

impl Scene {
    fn new(image: &str, program: &Path) -> Result<Self> {
        let node = Single::new(image)?;
        let dir = node.dir()?;
        if dir.exists() {
            fs::remove_dir_all(&dir).with_context(|| format!("cannot empty {}", dir.display()))?;
        }
        let kbo = Kbo::new(program.to_owned(), dir.join("kbo.toml"), dir.join("runs"))?;
        Ok(Self { node, kbo, dir })
    }

    /// Starts the node, and writes a kbo.toml for it.
    fn start(&mut self) -> Result<()> {
        self.start_with(Single::DATA)
    }

    /// The same with another log dir.
    fn start_with(&mut self, data: &str) -> Result<()> {
        self.node.create()?;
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
        text(&self.kbo.json(&["backup", "--instant", "--wait", "15"])?, "id")
    }
}

/// Runs the selected cases.
pub(crate) fn suite(choice: &Choice) -> Result<Tally> {
    let (chosen, others): (Vec<Case>, Vec<Case>) = cases().into_iter().partition(|case| choice.has(case));
    let mut tally = Tally {
        left: if choice.names.is_empty() { others.len() } else { 0 },
        ..Tally::default()
    };
    let program = crate::test::kbo_program()?;
    let queue = Mutex::new(chosen.iter());
    let next = || queue.lock().ok().and_then(|mut queue| queue.next());
    lab::with_engine(|| {
        let image = Single::prepare()?;
        let play = |case| attempt(case, &image, &program);
        let work = || {
            std::iter::from_fn(next)
                .map(|case| (case, play(case)))
                .collect::<Vec<_>>()
        };
        let rows = std::thread::scope(|scope| [(); AT_ONCE].map(|()| scope.spawn(work)).map(|row| row.join()));
        for row in rows {
            for (case, first) in row.ok().context("a case has panicked")? {
                // Alone, because some cases race against Kafka's timers, and lose on a busy machine.
                let second = (first.is_err() && choice.again).then(|| play(case));
                tally.count(first, second);
            }
        }
        Ok(())
    })?;
    Ok(tally)
}

/// Runs a case. If it fails, prints the output of kbo.
fn attempt(case: &Case, image: &str, program: &Path) -> Attempt {
    let begun = Instant::now();
    let mut output = String::new();
    let result = Scene::new(image, program).and_then(|mut scene| {
        (case.prove)(&mut scene).inspect_err(|_| output = scene.kbo.output_since(scene.kbo.runs().saturating_sub(3)))
    });
    let (name, seconds) = (case.name, begun.elapsed().as_secs());
    match &result {
        Ok(()) => crate::say(&format!("single {name} ... ok ({seconds} s)")),
        Err(error) => crate::say(&format!(
            "single {name} ... FAILED ({seconds} s): {error:#}\n{}",
            output.trim_end()
        )),
    }
    result.map_err(|error| format!("single {name}: {error:#}"))
}
