//! Stops of three combined nodes with Kafka's default timing, whose last brokers take their quorum with them.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::project::{INSTANT, Project, RESTORE};
use super::{Case, Scene};
use crate::e2e::kbo::{Ran, signal};
use crate::e2e::stops::{ENDED, LIMIT, stop_seconds};
use crate::lab::{Machine, Served, Single};

pub(super) const CASES: &[Case] = &[
    Case::new(
        "thirty_stops_with_a_late_signal_are_short_and_lose_nothing",
        late_signals,
    )
    .long(),
    Case::new("a_voter_behind_a_shell_gets_its_signal_with_the_other", behind_a_shell).long(),
    Case::new("a_cluster_without_a_quorum_is_restored_and_stopped", without_quorum).long(),
];

/// The variable for another number of stops than thirty.
const ROUNDS: &str = "LAB_STOPS";

/// A Compose project with the nodes 1 to 3. Node 3 stops first, and the others together.
pub(super) struct Trio<'a> {
    project: Project<'a>,
    pub(super) bootstrap: String,
    client: Served,
}

impl<'a> Trio<'a> {
    pub(super) fn ip(scene: &Scene, id: u32) -> String {
        format!("{}.1{id}", Self::network(scene))
    }

    fn network(scene: &Scene) -> String {
        format!("10.80.{}", scene.node.port % 256)
    }

    /// `change` gets the id and the service of each node. The topic `orders` is empty.
    pub(super) fn up(scene: &'a Scene, change: impl Fn(u32, &mut Value)) -> Result<Self> {
        let (project, network) = (Project::empty(scene)?, Self::network(scene));
        let ip = |id| Self::ip(scene, id);
        let services = [1, 2, 3].map(|id| {
            let mut service = json!({
                "image": scene.node.image,
                "container_name": format!("{}-{id}", scene.node.name),
                "networks": { "default": { "ipv4_address": ip(id) } },
                "volumes": [format!("data-{id}:{}", Single::DATA)],
                "environment": {
                    "KAFKA_NODE_ID": id,
                    "KAFKA_PROCESS_ROLES": "broker,controller",
                    "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
                    "KAFKA_CONTROLLER_QUORUM_VOTERS": ([1, 2, 3].map(|id| format!("{id}@{}:9093", ip(id))).join(",")),
                    "KAFKA_LISTENERS": "PLAINTEXT://:9092,CONTROLLER://:9093",
                    "KAFKA_ADVERTISED_LISTENERS": format!("PLAINTEXT://{}:9092", ip(id)),
                    "KAFKA_LOG_DIRS": Single::DATA,
                },
            });
            change(id, &mut service);
            (format!("kafka-{id}"), service)
        });
        let file = json!({
            "services": Value::from_iter(services),
            "volumes": { "data-1": {}, "data-2": {}, "data-3": {} },
            "networks": { "default": { "ipam": { "config": [{ "subnet": format!("{network}.0/24") }] } } },
        });
        fs::write(project.folder.join("compose.yml"), format!("{file:#}"))?;
        project.compose(&["up", "-d"])?;
        let bootstrap = [1, 2, 3].map(|id| format!("{}:9092", ip(id))).join(",");
        let mut trio = Self {
            project,
            client: Machine::client(bootstrap.clone(), 3)?,
            bootstrap,
        };
        trio.client("ready --timeout 180")?;
        trio.client("create --topic orders --partitions 3").map(|_| trio)
    }

    fn name(&self, id: u32) -> String {
        format!("{}-{id}", self.project.node.name)
    }

    pub(super) fn docker(&self, line: &str) -> Result<String> {
        let output = self.project.node.docker(&Vec::from_iter(line.split(' ')))?;
        Ok(output.trim().to_owned())
    }

    fn client(&mut self, line: &str) -> Result<Value> {
        self.client.run(&Vec::from_iter(line.split(' ')))
    }

    /// A cold backup, which fails unless every node stops cleanly. Java ignores the containers' stop signal, so this sends SIGTERM
    /// when the engine has sent that signal, and to the node `late` after `delay`.
    fn back_up(&self, late: u32, delay: Duration) -> Result<Ran> {
        let mut due = BTreeMap::new();
        for id in 1..=3 {
            let pid = self.docker(&format!("inspect --format={{{{.State.Pid}}}} {}", self.name(id)))?;
            due.insert(self.name(id), (pid, if id == late { delay } else { Duration::ZERO }));
        }
        let mut events = Command::new("docker")
            .args(["--host", Single::ENGINE, "events", "--filter=event=kill"])
            .arg("--format={{.Actor.Attributes.name}}")
            .stdout(Stdio::piped())
            .spawn()?;
        let names = BufReader::new(events.stdout.take().context("docker has no output")?).lines();
        std::thread::scope(|scope| {
            scope.spawn(move || {
                for (pid, delay) in names.map_while(Result::ok).filter_map(|name| due.remove(&name)) {
                    scope.spawn(move || {
                        std::thread::sleep(delay);
                        signal(&pid, "-TERM")
                    });
                }
            });
            // A stop that has failed the case need not take its five minutes.
            let kbo = self.project.kbo.with("KBO_ENGINE_STOP_TIMEOUT_SECONDS", "40");
            let ran = kbo.expect(0, &["--json", "backup", "--cold"]);
            events.kill().and_then(|()| events.wait())?;
            ran
        })
    }
}

fn late_signals(scene: &mut Scene) -> Result<()> {
    let rounds: u32 = std::env::var(ROUNDS).map_or(Ok(30), |rounds| rounds.parse())?;
    let mut trio = Trio::up(scene, |_, service| service["stop_signal"] = json!("SIGWINCH"))?;
    let (producer, mut ended) = (Machine::probe(trio.bootstrap.clone(), "orders")?, 0);
    for round in (0..rounds).rev() {
        let (late, delay) = (1 + round % 3, Duration::from_secs(3) * round / (rounds - 1).max(1));
        let ran = trio.back_up(late, delay)?;
        let (seconds, has_ended) = (stop_seconds(&ran)?, ran.tells(ENDED));
        ended += u32::from(has_ended);
        crate::say(&format!(
            "    node {late} late by {delay:.1?}: stopped in {seconds:.1} s, a wait was ended: {has_ended}"
        ));
    }
    let written = producer.finish()?;
    let read = trio.client("digest --topic orders")?["topics"]["orders"]["read_committed"]["count"].take();
    // The producer is idempotent, and does not count its first record of each partition.
    let acked = written["acked"].as_u64().context("the producer has no count")? + 3;
    ensure!(
        written["failed"] == 0 && read == acked,
        "{read} of {acked} records are there: {written}"
    );
    crate::say(&format!("    {ended} waits were ended; all {acked} records are there"));
    ensure!(
        ended > 0,
        "no broker was left without its quorum, so this proves nothing"
    );
    Ok(())
}

fn behind_a_shell(scene: &mut Scene) -> Result<()> {
    let trio = Trio::up(scene, |id, service| {
        service["restart"] = json!("always");
        if id == 2 {
            service["command"] = json!(["sh", "-c", "/etc/kafka/docker/run; exit"]);
        }
    })?;
    let kbo = trio.project.kbo.with("KBO_ENGINE_STOP_TIMEOUT_SECONDS", "40");
    let ran = kbo.expect(0, &["--json", "stop"])?;
    let signalled = |id| -> Result<i64> {
        let log = trio.docker(&format!("logs --timestamps {}", trio.name(id)))?;
        let line = log.lines().find(|line| line.contains("signal SIGTERM"));
        let time = line
            .and_then(|line| line.split(' ').next())
            .context("Kafka has got no signal")?;
        let millis = trio.project.run(Command::new("date").args(["-d", time, "+%s%3N"]))?;
        Ok(millis.trim().parse()?)
    };
    let gap = signalled(2)? - signalled(1)?;
    crate::say(&format!("    the signals were {gap} ms apart"));
    ensure!(gap.abs() < 125, "the signals were {gap} ms apart");
    stop_seconds(&ran).map(drop)
}

fn without_quorum(scene: &mut Scene) -> Result<()> {
    let mut trio = Trio::up(scene, |_, _| ())?;
    let (kbo, [first, second, survivor]) = (trio.project.kbo.clone(), [1, 2, 3].map(|id| trio.name(id)));
    trio.client("produce --topic orders --records 1000")?;
    let digest = trio.client("digest")?;
    kbo.expect(0, INSTANT)?;
    trio.client("produce --topic orders --records 1000")?;
    for dead in [&first, &second] {
        let metadata = format!("{}/__cluster_metadata-0", Single::DATA);
        trio.docker(&format!("exec {dead} rm -r {metadata}"))?;
        trio.docker(&format!("stop --time=0 {dead}"))?;
    }
    let restored = kbo.expect(0, &[&["--json"], RESTORE].concat())?;
    stop_seconds(&restored.says(ENDED)?.says("restored and served")?)?;
    ensure!(
        trio.client("digest")? == digest,
        "the records are not those of the backup"
    );
    let left = trio.docker(&format!("exec {survivor} ls -A /tmp"))?;
    ensure!(!left.contains("kbo-") && !left.contains("_pid"), "left in /tmp: {left}");

    trio.docker(&format!("kill {first} {second}"))?;
    trio.docker(&format!("exec --user=0 {survivor} chmod 555 /tmp"))?;
    let (begun, stop) = (Instant::now(), kbo.spawn(&["--json", "stop"])?);
    stop.await_text("controlled.shutdown.enable=false")?;
    ensure!(begun.elapsed() < LIMIT, "kbo was silent for {:?}", begun.elapsed());
    trio.docker(&format!("exec --user=0 {survivor} chmod 1777 /tmp"))?;
    let warnings = stop.end()?.expect(0)?.says(ENDED)?.document()?["warnings"].to_string();
    ensure!(warnings.contains("/tmp is not writable"), "{warnings}");
    Ok(())
}
