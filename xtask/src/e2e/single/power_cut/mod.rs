//! The power fails after each phase of a run, and right after its exit. What was not synced is lost, and kbo, its agents and Kafka die.
//!
//! The first run of a case is whole, and its log tells the phases, so that a new one is not forgotten. To examine some of them, name
//! them in `POWER_CUTS`, as in `POWER_CUTS=stopping,swapping`. Such a case does not pass.

mod disk;
mod site;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

use super::{Case, Scene};
use crate::e2e::kbo::Ran;
use crate::e2e::{data, text};
use site::Site;

pub(super) const CASES: &[Case] = &[
    Case::new("a_power_cut_after_each_phase_of_a_backup_loses_nothing", |scene| {
        cuts(scene, Kind::Backup)
    })
    .long(),
    Case::new("a_power_cut_after_each_phase_of_a_reset_mixes_nothing", |scene| {
        cuts(scene, Kind::Reset)
    })
    .long(),
    Case::new("a_power_cut_after_each_phase_of_a_restore_mixes_nothing", |scene| {
        cuts(scene, Kind::Restore)
    })
    .long(),
    Case::new(
        "a_power_cut_after_each_phase_of_an_instant_backup_loses_nothing",
        |scene| cuts(scene, Kind::Instant),
    )
    .long(),
];

const NAME: &str = "seeded";
const COLD: &[&str] = &["backup", "--name", NAME];
const INSTANT: &[&str] = &["backup", "--name", NAME, "--instant"];

/// What precedes the name of a phase in kbo's log, when the phase begins.
const BEGINS: &str = "phase phase=";
/// How often a cut is played if it comes a phase too late.
const ATTEMPTS: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// A cold backup into a store of archives.
    Backup,
    /// An instant backup into a repository.
    Instant,
    /// A restore that fetches everything.
    Restore,
    /// A reset that links a segment and cuts off its tail.
    Reset,
}

impl Kind {
    fn args(self) -> &'static [&'static str] {
        match self {
            Self::Backup => COLD,
            Self::Instant => INSTANT,
            Self::Restore => &["restore", NAME, "--full", "--yes"],
            Self::Reset => &["reset", NAME],
        }
    }

    fn restores(self) -> bool {
        matches!(self, Self::Restore | Self::Reset)
    }
}

/// What runs first once the power is back.
#[derive(Clone, Copy, PartialEq, Eq)]
enum First {
    Recover,
    /// As with a restart policy. Kafka then repairs its logs, on whichever data it finds.
    Kafka,
}

fn cuts(scene: &mut Scene, kind: Kind) -> Result<()> {
    let chosen = std::env::var("POWER_CUTS").ok();
    let is_chosen = |phase: &str| {
        chosen
            .as_ref()
            .is_none_or(|list| list.split(',').any(|one| one == phase))
    };
    let mut trial = Trial::begin(scene, kind)?;
    let phases = trial.cut_after_exit().context("cut after the exit")?;
    ensure!(phases.len() >= 4, "the log has only the phases {phases:?}");
    // The exit follows the last phase.
    for pair in phases.windows(2).filter(|pair| is_chosen(&pair[0])) {
        let (phase, next) = (&pair[0], &pair[1]);
        let moment = || format!("cut after {phase}");
        // A cut that comes late is judged too, but leaves this moment untried.
        let mut cut = |first| {
            for _ in 0..ATTEMPTS {
                if trial.cut_between(phase, next, first)? {
                    return Ok(());
                }
            }
            bail!("{ATTEMPTS} cuts came too late")
        };
        cut(First::Recover).with_context(moment)?;
        // Kafka could truncate what the replaced data share with the restored ones.
        if kind == Kind::Reset && phase == "swapping" {
            cut(First::Kafka).with_context(moment)?;
        }
    }
    if !kind.restores() {
        trial.cut_after_removals()?;
    }
    ensure!(trial.revoked.is_empty(), "{}", trial.revoked.join("; "));
    ensure!(
        chosen.is_none(),
        "these cuts have held, but POWER_CUTS has left out the others"
    );
    Ok(())
}

/// The phases that a run has begun.
fn phases(ran: &Ran) -> Vec<String> {
    let names = ran.stderr.lines().filter_map(|line| Some(line.split_once(BEGINS)?.1));
    let mut names: Vec<String> = names.map(str::to_owned).collect();
    names.dedup();
    names
}

/// What held just before a run.
struct Before {
    digest: Value,
    segment: u64,
}

/// The cuts of one kind of run. Each goes on with the cluster and the store that the previous one has left.
struct Trial<'a> {
    site: Site<'a>,
    kind: Kind,
    /// The digest of the first backup.
    seeded: Value,
    listed: BTreeSet<String>,
    /// The backup that has the name.
    named: String,
    rounds: u32,
    /// What a cut has taken back after an exit with 0. The cluster is sound all the same, so the other cuts are still played.
    revoked: Vec<String>,
}

impl<'a> Trial<'a> {
    fn begin(scene: &'a mut Scene, kind: Kind) -> Result<Self> {
        let mut site = Site::start(scene, kind == Kind::Instant)?;
        let mut revoked = vec![];
        if kind == Kind::Instant {
            revoked.extend(outlasts(&mut site, &["repository", "init"])?);
        }
        site.scene.create_topic("orders", &[])?;
        site.scene.produce_large("orders", 20, 0)?;
        commit(site.scene)?;
        let seeded = site.scene.digest()?;
        // An instant backup spares a start of Kafka, but its segments are never linked.
        let named = text(&site.kbo.json(if kind == Kind::Reset { COLD } else { INSTANT })?, "id")?;
        Ok(Self {
            site,
            kind,
            seeded,
            listed: BTreeSet::from([named.clone()]),
            named,
            rounds: 0,
            revoked,
        })
    }

    /// Moves the cluster away from every backup: in its records, its metadata and the offsets of a group.
    fn write(&mut self) -> Result<Before> {
        self.rounds += 1;
        let scene = &mut *self.site.scene;
        scene.create_topic(&format!("since-{}", self.rounds), &[])?;
        scene.produce("orders", 100 + self.rounds)?;
        commit(scene)?;
        let digest = scene.digest()?;
        self.site.sync_records()?;
        let segment = self.site.segment()?;
        Ok(Before { digest, segment })
    }

    /// Returns the phases of the run.
    fn cut_after_exit(&mut self) -> Result<Vec<String>> {
        let before = self.write()?;
        let ran = self.site.kbo.spawn(self.kind.args())?.end()?.expect(0)?;
        let stored = self.site.stored()?;
        self.site.cut()?;
        let changed = differences(&stored, &self.site.stored()?);
        let revoked = [changed, self.site.leftovers()].concat();
        self.revoked.extend(revocation(self.kind.args(), &revoked));
        let result = self.judge(&ran, &before, First::Recover)?;
        crate::say(&format!("power cut, {:?}, after the exit: {result}", self.kind));
        Ok(phases(&ran))
    }

    /// Returns whether the cut came in time, before a further phase.
    fn cut_between(&mut self, phase: &str, next: &str, first: First) -> Result<bool> {
        let before = self.write()?;
        let ran = self.site.cut_at(self.kind.args(), &format!("{BEGINS}{next}\n"))?;
        let begun = phases(&ran);
        ensure!(begun.iter().any(|one| one == next), "the run has ended before {next}");
        ensure!(
            matches!(ran.code(), None | Some(0)),
            "the run has failed before the cut"
        );
        let result = self.judge(&ran, &before, first)?;
        let last = begun.last().map_or(next, String::as_str);
        let remark = match (last == next, first) {
            (false, _) => format!(" (late, in {last})"),
            (true, First::Kafka) => " (Kafka starts first)".to_owned(),
            (true, First::Recover) => String::new(),
        };
        crate::say(&format!("power cut, {:?}, after {phase}{remark}: {result}", self.kind));
        Ok(last == next)
    }

    /// Commands whose last change is a removal, which no later sync makes durable by chance. They leave the node down.
    fn cut_after_removals(&mut self) -> Result<()> {
        self.revoked.extend(outlasts(&mut self.site, &["unpin", NAME])?);
        if self.kind == Kind::Instant {
            self.revoked.extend(outlasts(&mut self.site, &["repository", "prune"])?);
        }
        self.site.kbo.expect(0, &["stop"])?;
        self.site.cut()?;
        self.revoked.extend(revocation(&["stop"], &self.site.leftovers()));
        Ok(())
    }

    /// Brings the cluster back as a user would, fails unless all is well then, and says what is left of the run.
    fn judge(&mut self, ran: &Ran, before: &Before, first: First) -> Result<String> {
        let (kbo, node) = (self.site.kbo.clone(), &mut self.site.scene.node);
        if first == First::Kafka {
            node.docker(&["start", &node.name])?;
            // It refuses to start in the middle of a swap.
            let _ = node.wait_ready();
        }
        let recovered = kbo.run(&["recover"])?;
        // With 7 it names a node that it has not stopped and leaves down, or a restore that stays.
        let code = if ran.is_done() || recovered.is_done() { 0 } else { 7 };
        recovered.expect(code)?;
        if !self.site.runs()? {
            kbo.expect(0, &["start"])?;
        }
        let (records, backups) = (self.judge_records(ran, before)?, self.judge_backups(ran)?);
        // kbo keeps the data that it does not leave live, if Kafka has served them.
        let may_keep = self.kind.restores() && !ran.is_done();
        if may_keep && !self.site.leftovers().is_empty() && kbo.run(&["status"])?.tells("kbo previous") {
            kbo.expect(0, &["previous", "discard", "--yes"])?;
        }
        self.site.await_agents()?;
        let left = self.site.leftovers();
        ensure!(left.is_empty(), "kbo has left {left:?}");
        Ok(format!("recover ends with {code}, {records}, {backups}"))
    }

    fn judge_records(&mut self, ran: &Ran, before: &Before) -> Result<&'static str> {
        let digest = self.site.scene.digest()?;
        let as_before = data::same(&before.digest, &digest);
        if !self.kind.restores() || (as_before.is_ok() && !ran.is_done()) {
            return as_before.map(|()| "the old records");
        }
        data::same(&self.seeded, &digest).with_context(|| match as_before {
            Ok(()) => "the restore has exited with 0, and is undone".to_owned(),
            Err(error) => format!("the cluster has neither its old records ({error}) nor the backup's"),
        })?;
        let is_linked = self.site.segment()? == before.segment;
        ensure!(
            is_linked == (self.kind == Kind::Reset),
            "only a reset must link the segment, and linked is {is_linked}"
        );
        Ok("the backup's records")
    }

    fn judge_backups(&mut self, ran: &Ran) -> Result<&'static str> {
        let kbo = &self.site.kbo;
        let list = kbo.json(&["list"])?;
        let backups = list["data"].as_array().context("kbo lists nothing")?;
        let listed: BTreeSet<String> = backups.iter().map(|one| text(one, "id")).collect::<Result<_>>()?;
        let new: Vec<String> = listed.difference(&self.listed).cloned().collect();
        let most = usize::from(!self.kind.restores());
        let least = if ran.is_done() { most } else { 0 };
        ensure!(
            listed.is_superset(&self.listed) && (least..=most).contains(&new.len()),
            "the backups were {:?}, and are {listed:?}",
            self.listed
        );
        kbo.expect(0, &["verify", "--all"])?;
        // The name moves after the last phase.
        let named = text(&kbo.json(&["show", NAME])?, "id")?;
        ensure!(
            new.contains(&named) || (least == 0 && named == self.named),
            "the name was at {}, the new backups are {new:?}, and it is at {named}",
            self.named
        );
        (self.listed, self.named) = (listed, named);
        Ok(if new.is_empty() {
            "no new backup"
        } else {
            "a new backup"
        })
    }
}

fn commit(scene: &mut Scene) -> Result<()> {
    let args = "commit-group --topic orders --group readers --percent 100";
    scene.node.client(&args.split(' ').collect::<Vec<_>>()).map(drop)
}

/// Runs a command that needs only the store, and says what a cut takes back of it.
fn outlasts(site: &mut Site<'_>, args: &[&str]) -> Result<Option<String>> {
    site.kbo.expect(0, args)?;
    let stored = site.stored()?;
    site.cut_store()?;
    Ok(revocation(args, &differences(&stored, &site.stored()?)))
}

fn revocation(args: &[&str], what: &[String]) -> Option<String> {
    let text = format!(
        "`kbo {}` has exited with 0, and the cut leaves {what:?}",
        args.join(" ")
    );
    (!what.is_empty()).then_some(text)
}

/// The files that a cut has lost, changed or brought back.
fn differences(before: &BTreeMap<PathBuf, u32>, after: &BTreeMap<PathBuf, u32>) -> Vec<String> {
    let paths: BTreeSet<&PathBuf> = before.keys().chain(after.keys()).collect();
    let change = |path: &PathBuf| match (before.get(path), after.get(path)) {
        (was, is) if was == is => None,
        (None, _) => Some(format!("{} back", path.display())),
        (_, None) => Some(format!("{} lost", path.display())),
        _ => Some(format!("{} changed", path.display())),
    };
    paths.into_iter().filter_map(change).collect()
}
