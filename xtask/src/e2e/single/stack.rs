//! Kafka, a Connect worker, PostgreSQL and a writer go back together, in a Compose folder without a kbo.toml (`xtask/lab/stack`).
//!
//! The writer notes what both have acknowledged in a file that no restore touches, the receipts. The connector copies that file into
//! a topic. So a worker that kept its position across a reset would leave a gap there.

use std::collections::HashSet;
use std::fs;
use std::ops::Range;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::project::Project;
use super::{Case, Scene, field, reset};
use crate::e2e::nodes::wait_until;
use crate::lab::{self, Image, Single};

pub(super) const CASES: &[Case] = &[
    Case::new("a_stack_goes_back_to_one_instant", |scene| rounds(scene, 1)).long(),
    Case::new("twenty_times_a_stack_returns_to_one_instant", |scene| rounds(scene, 20)).long(),
    Case::new("a_stack_is_recovered_after_a_kill_at_each_step", |scene| {
        kills(scene, Undoer::Recover)
    })
    .long(),
    Case::new("a_stack_comes_up_by_itself_after_a_kill_at_each_step", |scene| {
        kills(scene, Undoer::Agents)
    })
    .long(),
];

const COLD: &[&str] = &["backup", "--with-data", "postgres"];
const INSTANT: &[&str] = &["backup", "--with-data", "postgres", "--instant"];
const COMPANIONS: [&str; 3] = ["postgres", "connect", "writer"];
/// The job that has ended, and the service that has opted out.
const BYSTANDERS: &[&str] = &["register", "dashboard"];
const STARTED: &str = "{{.State.Status}} {{.State.StartedAt}}";
const GRACE: Duration = Duration::from_secs(5);
const LIMIT: Duration = Duration::from_secs(300);

fn rounds(scene: &Scene, rounds: u32) -> Result<()> {
    let stack = Stack::up(scene)?;
    for number in 1..=rounds {
        for (kind, backup, spared) in [
            ("instant", INSTANT, &["kafka", "postgres", "connect", "writer"][..]),
            ("cold", COLD, &["connect", "writer"]),
        ] {
            let name = format!("{kind}-{number}");
            if rounds > 1 {
                crate::say(&format!("round {name}"));
            }
            round(&stack, &name, backup, spared).context(name)?;
        }
    }
    Ok(())
}

/// A backup under load, which must not restart the `spared` services; more load; a reset.
fn round(stack: &Stack<'_>, name: &str, backup: &[&str], spared: &[&str]) -> Result<()> {
    let kbo = &stack.project.kbo;
    let (before, started) = (stack.load()?, stack.inspect(spared, STARTED)?);
    let records = stack.values("orders")?;
    kbo.expect(0, &[backup, &["--name", name]].concat())?;
    ensure!(
        stack.inspect(spared, STARTED)? == started,
        "the backup has restarted one of {spared:?}"
    );
    let after = stack.load()?;
    stack.await_connector()?;

    let reset_at = SystemTime::UNIX_EPOCH.elapsed()?.as_millis();
    kbo.expect(0, &["reset", name])?;
    ensure!(stack.is_ready()?, "the reset has not waited for the stack");
    let started = stack.inspect(&["kafka", "postgres", "writer"], "{{.State.StartedAt}}")?;
    ensure!(
        started.lines().is_sorted(),
        "the order of the starts is wrong: {started}"
    );
    stack.is_whole()?;
    ensure!(
        stack.values("orders")?.starts_with(&records),
        "Kafka has lost records from before the backup"
    );
    ensure!(stack.has(before)?, "what was acknowledged before the backup is gone");
    ensure!(!stack.has(after)?, "what was written after the backup is still there");
    stack.connector_has_resumed(reset_at)
}

/// Who undoes a run that was killed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Undoer {
    Recover,
    Agents,
}

/// Learns the steps of companions from a whole run of each kind, so that a new step is not forgotten.
fn kills(scene: &Scene, undoer: Undoer) -> Result<()> {
    let stack = Stack::up(scene)?;
    let kbo = &stack.project.kbo;
    kbo.expect(0, &[INSTANT, &["--name", "seeded"]].concat())?;
    for args in [&["reset", "seeded"], COLD, INSTANT] {
        let log = kbo.spawn(args)?.end()?.expect(0)?.stderr;
        let steps = log.lines().filter_map(|line| Some(line.split_once("begins step=")?.1));
        let is_new = |step: &&str| step.starts_with("freeze") || COMPANIONS.iter().any(|name| step.contains(name));
        // A freeze that was late repeats its steps.
        let mut seen = HashSet::new();
        let steps: Vec<&str> = steps.filter(|step| is_new(step) && seen.insert(*step)).collect();
        ensure!(steps.len() >= 3, "the log of {args:?} has only {steps:?}");
        for step in steps {
            let moment = format!("`kbo {}` killed at: {step}", args.join(" "));
            crate::say(&moment);
            kill(&stack, args, step, undoer).context(moment)?;
        }
    }
    Ok(())
}

fn kill(stack: &Stack<'_>, args: &[&str], step: &str, undoer: Undoer) -> Result<()> {
    let kbo = &stack.project.kbo;
    let written = stack.load()?;
    // The journal has to cope with a step that may have happened, and an agent with one that has.
    let (mut run, line) = match undoer {
        Undoer::Recover => (kbo.spawn(args)?, format!("begins step={step}")),
        Undoer::Agents => (
            kbo.with("KBO_LIMITS_LEASE_GRACE_SECONDS", GRACE.as_secs().to_string())
                .spawn(args)?,
            format!("done step={step}"),
        ),
    };
    ensure!(run.says(&line)?, "the run has ended without this step");
    run.kill()?;
    if undoer == Undoer::Agents {
        // Until then a stop may be under way. The stack would still look ready, and the recovery would do the agents' work.
        std::thread::sleep(GRACE);
        wait_slowly("the agents have brought the stack up", || stack.is_ready())?;
        // A Kafka that is frozen or still starts counts as running.
        stack.load()?;
    }
    let recovered = kbo.run(&["recover"])?;
    ensure!(stack.is_ready()?, "the stack is not up");
    if stack.has(written)? {
        recovered.expect(0)?;
    } else {
        // Past its point of no return a restore stays. If its journal is still open, kbo says so.
        ensure!(args[0] == "reset", "a backup has lost what was acknowledged");
        ensure!(matches!(recovered.code(), Some(0 | 7)), "the recovery has failed");
    }
    // A recovery keeps the data that it did not leave live, if Kafka has served them.
    if args[0] == "reset" && kbo.run(&["status"])?.tells("kbo previous") {
        kbo.expect(0, &["previous", "discard", "--yes"])?;
    }
    stack.is_whole()
}

/// Each look starts programs, which take the processors from the stack.
fn wait_slowly(what: &str, holds: impl Fn() -> Result<bool>) -> Result<()> {
    wait_until(what, LIMIT, || {
        let is_over = holds()?;
        if !is_over {
            std::thread::sleep(Duration::from_millis(700));
        }
        Ok(is_over)
    })
}

struct Stack<'a> {
    project: Project<'a>,
    home: PathBuf,
    /// The state of the [`BYSTANDERS`] before kbo came.
    bystanders: String,
}

impl<'a> Stack<'a> {
    fn up(scene: &'a Scene) -> Result<Self> {
        let version = Single::version();
        let mut project = Project::new(scene, Image::APACHE, &version, &[field::VOLUME])?;
        let (programs, receipts) = (project.folder.join("programs"), project.folder.join("receipts"));
        lab::stack_programs(&version, &programs)?;
        fs::create_dir(&receipts)?;
        fs::File::create(receipts.join("lines"))?.set_permissions(fs::Permissions::from_mode(0o666))?;
        let services = fs::read_to_string(programs.join("compose.yml"))?;
        project.change(&services.replace("${POSTGRES}", lab::postgres(&version)?))?;
        project.up()?;
        let mut stack = Self {
            project,
            home: scene.dir.join("home"),
            bystanders: String::new(),
        };
        wait_slowly("the job has ended, and the connector has committed an offset", || {
            Ok(stack.inspect(&["register"], STARTED)?.starts_with("exited")
                && stack.values("connect-offsets").is_ok_and(|offsets| !offsets.is_empty()))
        })?;
        stack.bystanders = stack.inspect(BYSTANDERS, STARTED)?;
        Ok(stack)
    }

    fn container(&self, service: &str) -> String {
        self.project.container.replace("kafka", service)
    }

    /// One line for each service.
    fn inspect(&self, services: &[&str], format: &str) -> Result<String> {
        let containers: Vec<String> = services.iter().map(|service| self.container(service)).collect();
        let mut args = vec!["inspect", "--format", format];
        args.extend(containers.iter().map(String::as_str));
        self.project.node.docker(&args)
    }

    /// Asks the services themselves: the engine learns of their health only at its next check.
    fn is_ready(&self) -> Result<bool> {
        let states = self.inspect(&[&["kafka"], &COMPANIONS[..]].concat(), "{{.State.Status}}")?;
        let worker = self.container("connect");
        let request = [
            "exec",
            &worker,
            "/programs/request",
            "GET",
            "http://connect:8083/connectors",
        ];
        Ok(states.lines().all(|state| state == "running")
            && self.project.node.docker(&request).is_ok()
            && self.query("select 1 from orders limit 1").is_ok())
    }

    /// The whole lines of the receipts.
    fn receipts(&self) -> Result<String> {
        let mut text = fs::read_to_string(self.project.folder.join("receipts/lines"))?;
        text.truncate(text.rfind('\n').map_or(0, |last| last + 1));
        Ok(text)
    }

    /// Waits for rows that are begun and acknowledged from now on, and returns their lines in the receipts.
    fn load(&self) -> Result<Range<usize>> {
        let count = || self.receipts().map(|text| text.lines().count());
        // One may be under way.
        let first = count()? + 1;
        wait_until("the writer goes on", LIMIT, || Ok(count()? > first + 50))?;
        Ok(first..count()?)
    }

    fn values(&self, topic: &str) -> Result<String> {
        self.read(topic, "beginning", "%s\n")
    }

    fn read(&self, topic: &str, from: &str, format: &str) -> Result<String> {
        // kcat sees the end only in an empty fetch, which a topic under load gives only if the broker does not wait.
        self.project.kcat(&[
            "-C",
            "-e",
            "-Xfetch.wait.max.ms=0",
            "-t",
            topic,
            "-o",
            from,
            "-f",
            format,
        ])
    }

    fn rows(&self) -> Result<String> {
        self.query("select id from orders")
    }

    fn query(&self, query: &str) -> Result<String> {
        let container = self.container("postgres");
        self.project
            .node
            .docker(&["exec", &container, "psql", "-Upostgres", "-Atc", query])
    }

    /// Whether Kafka and the database have these lines of the receipts. Fails unless both have all, or both none.
    fn has(&self, lines: Range<usize>) -> Result<bool> {
        let receipts = self.receipts()?;
        let ids: HashSet<&str> = receipts.lines().take(lines.end).skip(lines.start).collect();
        let [records, rows] =
            [self.values("orders")?, self.rows()?].map(|all| all.lines().filter(|id| ids.contains(id)).count());
        ensure!(
            records == rows && (rows == 0 || rows == ids.len()),
            "of {} acknowledged writes, Kafka has {records} and the database {rows}",
            ids.len()
        );
        Ok(rows > 0)
    }

    /// Waits until the connector has copied the receipts that exist now.
    fn await_connector(&self) -> Result<()> {
        let known = self.receipts()?;
        wait_slowly("the connector has caught up", || {
            Ok(missing(&self.read("receipts", "-1", "%s\n")?, &known) > 0)
        })
    }

    /// What holds after every run: all services work, no record lacks its row, and kbo has touched and left nothing else.
    fn is_whole(&self) -> Result<()> {
        self.load()?;
        // Kafka first, because the writer goes on.
        let records = self.values("orders")?;
        let orphans = missing(&records, &self.rows()?);
        ensure!(orphans == 0, "{orphans} records in Kafka have no row");
        let receipts = self.receipts()?;
        self.await_connector()?;
        let skipped = missing(&receipts, &self.values("receipts")?);
        ensure!(skipped == 0, "the connector has skipped {skipped} lines");
        ensure!(
            self.inspect(BYSTANDERS, STARTED)? == self.bystanders,
            "kbo has touched one of {BYSTANDERS:?}"
        );
        let left = || reset::leftovers(&self.project, &self.home, true);
        wait_slowly("nothing of kbo is left", || Ok(left()?.is_empty())).with_context(|| format!("{:?}", left()))
    }

    /// Fails unless the connector went on exactly at the last offset in the backup. What is older than the reset is from there.
    fn connector_has_resumed(&self, reset_at: u128) -> Result<()> {
        let [offsets, _] = self.split("connect-offsets", reset_at)?;
        let offset: Value = serde_json::from_str(offsets.lines().last().context("no offset was restored")?)?;
        let position: usize = serde_json::from_value(offset["position"].clone())?;
        let [_, copied] = self.split("receipts", reset_at)?;
        ensure!(
            !copied.is_empty() && self.receipts()?[position..].starts_with(&copied),
            "the connector did not go on at its restored offset {position}"
        );
        Ok(())
    }

    /// The values of a topic from before a time in milliseconds, and those since.
    fn split(&self, topic: &str, time: u128) -> Result<[String; 2]> {
        let mut parts = [String::new(), String::new()];
        for line in self.read(topic, "beginning", "%T %s\n")?.split_inclusive('\n') {
            let (written, value) = line.split_once(' ').context("a record has no timestamp")?;
            parts[usize::from(written.parse::<u128>()? >= time)].push_str(value);
        }
        Ok(parts)
    }
}

/// How many of the `wanted` lines are not among the `found`.
fn missing(wanted: &str, found: &str) -> usize {
    let found: HashSet<&str> = found.lines().collect();
    wanted.lines().filter(|line| !found.contains(line)).count()
}
