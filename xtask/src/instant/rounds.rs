//! The rounds: a backup each, ten seconds after the one before it, and now and then a restore.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde_json::Value;

use super::Args;
use super::around::Around;
use super::clients::{Clients, Fenced, Library, Work, at_rest, clear, now};
use super::cut;
use super::history::{Acks, Checked};
use super::table::Round;
use crate::e2e::{WHOLE, World, data, nodes, system, text};
use crate::lab::Served;
use crate::say;

/// Time between two freezes, in microseconds: as long as kbo leaves a cluster alone.
const REST: i64 = 10_000_000;

/// Of the records that other tests write, every fifth is enough for topics that nobody writes to afterwards.
const SHARE: u64 = 5;

/// The cluster and its clients, from one round to the next.
pub(super) struct Rounds<'a> {
    args: &'a Args,
    world: &'a mut World,
    /// What the table calls the cluster.
    cluster: String,
    /// A client that stays: Java takes longer to start than most of its work.
    client: Served,
    /// None after a restore or a broken round.
    working: Vec<Clients>,
    /// Digest of the topics that nobody writes to.
    at_rest: Value,
    /// When the next backup may begin, in microseconds since 1970.
    next: i64,
}

/// A finished backup.
struct Made {
    id: String,
    fenced: Fenced,
    begun: i64,
    ended: i64,
}

impl<'a> Rounds<'a> {
    /// Fills a cluster.
    pub(super) fn begin(args: &'a Args, world: &'a mut World) -> Result<Self> {
        let cluster = format!(
            "{}, Kafka {}{}{}{}",
            world.lab.kind().name(),
            world.lab.kafka_version(),
            args.shape,
            if args.librdkafka { ", also librdkafka" } else { "" },
            args.around.suffix()
        );
        let mut rounds = Self {
            args,
            cluster,
            client: world.lab.client_serving()?,
            world,
            working: vec![],
            at_rest: Value::Null,
            next: 0,
        };
        rounds.fill()?;
        Ok(rounds)
    }

    fn fill(&mut self) -> Result<()> {
        clear(&self.world.lab)?;
        data::seed_less(&self.world.lab, SHARE)?;
        self.at_rest = self.digest()?;
        Ok(())
    }

    /// Plays a round to its end, whatever happens in it.
    pub(super) fn play(&mut self, number: u32) -> Round {
        let (begun, seen) = (Instant::now(), self.world.kbo.runs());
        let mut round = Round {
            cluster: self.cluster.clone(),
            ..Round::default()
        };
        let is_restored = number.is_multiple_of(self.args.every) || number == self.args.rounds;
        if let Err(error) = self.attempt(is_restored, &mut round) {
            say(self.world.kbo.output_since(seen).trim_end());
            self.world.lab.keep_logs(&format!("instant round {number}"));
            round.broken = Some(format!("{error:#}").replace('\n', " "));
        }
        round.seconds = begun.elapsed().as_secs();
        round
    }

    /// Makes the cluster whole after a broken round. If that fails, goes on with a new one.
    pub(super) fn mend(&mut self) -> Result<()> {
        self.working.clear();
        let mended = self.world.mend().and_then(|()| {
            self.client = self.world.lab.client_serving()?;
            self.fill()
        });
        if let Err(error) = mended {
            say(&format!(
                "the cluster cannot be used any more ({error:#}): starting a new one"
            ));
            *self.world = World::with(self.world.lab.again()?, self.world.kbo.clone());
            self.client = self.world.lab.client_serving()?;
            self.fill()?;
        }
        // The broken backup stays, so kbo knows when the cluster was frozen.
        self.next = now()? + REST;
        Ok(())
    }

    /// Makes a backup and looks it through; also restores it and checks the data if it `is_restored`.
    fn attempt(&mut self, is_restored: bool, round: &mut Round) -> Result<()> {
        if self.working.is_empty() {
            self.working = self.clients()?;
        }
        let left = u64::try_from(self.next - now()?).unwrap_or(0);
        std::thread::sleep(Duration::from_micros(left));
        let made = match self.back_up()? {
            Ok(made) => made,
            Err(why) if self.args.around == Around::None => bail!("kbo gave up on an undisturbed cluster: {why}"),
            Err(why) => {
                round.gave_up = Some(why);
                self.next = now()? + REST;
                return Ok(());
            }
        };
        // kbo comes to its freeze a little later or sooner each time.
        let lead = made.fenced.instant - made.begun;
        self.next = made.fenced.instant + REST - lead * 3 / 4;
        round.frozen_ms = Some(made.fenced.frozen_ms);
        round.gap_ms = Some(self.longest_gap(&made)?);
        self.world.kbo.expect(0, &["verify", &made.id, "--deep"])?;
        let folder = self.world.folder(&made.id)?;
        let looked = cut::check(&folder, &self.world.manifest(&made.id)?).context("cannot look the backup through")?;
        // The store goes with the lab, and somebody will want to see this backup.
        if !looked.inconsistent.is_empty() {
            let kept = crate::target_dir()?.join("inconsistent").display().to_string();
            system(&["mkdir", "-p", &kept])
                .and_then(|()| system(&["cp", "-a", &folder.display().to_string(), &kept]))?;
            say(&format!("a copy of {} is in {kept}", made.id));
        }
        round.in_compaction = looked.in_compaction;
        round.inconsistent = Some(looked.inconsistent);
        // Such backups are rare, so each is restored.
        if is_restored || round.in_compaction {
            round.checked = Some(self.restore(&made)?);
        }
        // Keep only the backups of broken rounds, for analysis. All of them would fill the disk.
        if round.violations().next().is_none() {
            fs::remove_dir_all(&folder).with_context(|| format!("cannot remove {}", folder.display()))?;
        }
        Ok(())
    }

    fn clients(&self) -> Result<Vec<Clients>> {
        let libraries = [Library::Java, Library::Librdkafka];
        let wanted = if self.args.librdkafka {
            &libraries[..]
        } else {
            &libraries[..1]
        };
        let begin = |library: &Library| Clients::begin_with(*library, &self.world.lab, self.world.kbo.scratch(), true);
        wanted.iter().map(begin).collect()
    }

    /// Makes a backup, or tells why kbo gave up. It may, as long as the cluster is as it was.
    fn back_up(&self) -> Result<Result<Made, String>> {
        let (lab, around) = (&self.world.lab, self.args.around);
        let before = nodes::containers(lab)?;
        let topics: Vec<String> = self.working.iter().flat_map(Clients::topics).collect();
        let begun = now()?;
        let ran = around.back_up(self.world, &topics)?;
        let ended = now()?;
        if around == Around::None {
            nodes::untouched(lab, &before).context("an instant backup must not restart nodes")?;
        }
        let report = ran.document()?;
        // Done, or done with something to look at.
        if !matches!(ran.code(), Some(0 | 7)) {
            return Ok(Err(reason(&report)));
        }
        let id = text(&report, "id")?;
        let fenced = Fenced::of(lab, &self.world.manifest(&id)?)?;
        if fenced.down > usize::from(around != Around::None) {
            bail!("{} nodes were down when the others were frozen", fenced.down);
        }
        Ok(Ok(Made {
            id,
            fenced,
            begun,
            ended,
        }))
    }

    /// The longest time in milliseconds that any client had no answer during a backup.
    fn longest_gap(&self, made: &Made) -> Result<u64> {
        let gap = |clients: &Clients| Ok(Acks::read(clients.log())?.longest_gap(made.begun, made.ended));
        let gaps: Vec<u64> = self.working.iter().map(gap).collect::<Result<_>>()?;
        Ok(gaps.into_iter().max().unwrap_or_default())
    }

    /// Restores a backup and compares the data with the acknowledgements.
    fn restore(&mut self, made: &Made) -> Result<Checked> {
        let working = std::mem::take(&mut self.working).into_iter();
        let works: Vec<Work> = working.map(Clients::finish).collect::<Result<_>>()?;
        let restore = ["restore", &made.id, "--yes", "--parallel", "3"];
        self.world.kbo.expect(0, &restore)?;
        self.client(&["ready", "--timeout", &WHOLE.as_secs().to_string()])?;
        let mut checked = Checked::default();
        for work in &works {
            checked.add(work.check(|args| self.client(args), made.fenced.instant)?);
        }
        let at_rest = self.digest()?;
        if let Err(error) = data::same(&self.at_rest, &at_rest) {
            let text = format!("topics without producers have changed: {error:#}");
            checked.violations.push(text);
        }
        let topics: Vec<String> = works.iter().flat_map(Work::topics).collect();
        let topics: Vec<&str> = topics.iter().map(String::as_str).collect();
        let compared = self.client(&[&["replicas", "--topic"][..], &topics].concat())?;
        match compared["differing"].as_array().map(Vec::as_slice) {
            Some([]) => {}
            _ => checked.violations.push(format!("replicas differ: {compared}")),
        }
        self.client(&[&["delete", "--topic"][..], &topics].concat())?;
        Ok(checked)
    }

    fn digest(&mut self) -> Result<Value> {
        at_rest(|args| self.client(args))
    }

    fn client(&mut self, args: &[&str]) -> Result<Value> {
        if !self.client.is_there() {
            self.client = self.world.lab.client_serving()?;
        }
        self.client.run(args)
    }
}

/// Why kbo gave up, according to its report.
fn reason(report: &Value) -> String {
    let list = |key: &str| report["data"][key].as_array().into_iter().flatten();
    let refusals = list("findings").filter(|finding| finding["severity"] == "refusal");
    let messages = list("failures")
        .chain(refusals)
        .filter_map(|one| one["message"].as_str());
    let verdict = report["data"]["verdict"].as_str().unwrap_or_default();
    let others = messages.filter(|message| !verdict.contains(message));
    std::iter::once(verdict).chain(others).collect::<Vec<_>>().join("; ")
}
