//! Decides which backups expire. A pure function of the store's contents that also gives the reasons.
//!
//! A backup's age comes from its manifest, not from the times of its files. The allowance for one unusual pause needs at least three
//! backups of the kind, and does not apply to a delay of up to an hour.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use crate::ids::BackupId;
use crate::manifest::BackupKind;
use crate::ports::store::{Listed, Place};
use crate::run::machine::Operation;
use crate::run::settings::Settings;
use crate::text::{agreeing, counted};

/// Retention of one kind of backup. A backup stays if any of these rules keeps it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Policy {
    /// Keep every backup that is younger than this number of days.
    pub days: u32,
    /// Keep this number of newest backups, whatever their age.
    pub keep_last: u32,
    /// Keep the newest backup of each hour, for this number of hours that have one.
    pub keep_hourly: u32,
    /// The same by days (UTC).
    pub keep_daily: u32,
    /// The same for ISO weeks.
    pub keep_weekly: u32,
    /// The same for months.
    pub keep_monthly: u32,
}

impl Default for Policy {
    fn default() -> Self {
        Self {
            days: 30,
            keep_last: 0,
            keep_hourly: 0,
            keep_daily: 0,
            keep_weekly: 0,
            keep_monthly: 0,
        }
    }
}

/// The retention policy of each kind of backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Policies {
    /// For backups of configuration and data.
    pub cluster: Policy,
    /// For backups of configuration alone.
    pub config: Policy,
    /// For backups of data alone.
    pub data: Policy,
    /// If set, cold and instant backups are counted apart, and these policies replace `cluster` and `data`.
    pub by_mode: Option<ByMode>,
}

/// What `[retention.cold]` and `[retention.instant]` make of the policies for the kinds `cluster` and `data`, in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ByMode {
    pub(crate) cold: [Policy; 2],
    pub(crate) instant: [Policy; 2],
}

impl Policies {
    /// The policy for the cold or the instant backups of a kind.
    pub fn of_mode(&self, kind: BackupKind, is_instant: bool) -> &Policy {
        match &self.by_mode {
            Some(ByMode { cold, instant }) if kind != BackupKind::Config => {
                let [cluster, data] = if is_instant { instant } else { cold };
                if kind == BackupKind::Cluster { cluster } else { data }
            }
            _ => self.of(kind),
        }
    }

    /// Each policy, with the backups that it governs. A backup whose mode kbo has chosen counts as cold and as instant. The others are
    /// also counted without it, so that it pushes none of them out.
    fn groups(&self) -> impl Iterator<Item = (&Policy, impl Fn(&Candidate) -> bool + Copy)> {
        let is_apart = self.by_mode.is_some();
        let group = move |kind, (is_instant, with_chosen)| {
            let governs = move |one: &Candidate| {
                let is_of_mode = if one.mode_chosen {
                    with_chosen
                } else {
                    one.instant == is_instant
                };
                one.kind == kind && (is_of_mode || !is_apart)
            };
            (self.of_mode(kind, is_instant), governs)
        };
        let modes = [(false, true), (true, true), (false, false), (true, false)];
        let modes = modes.into_iter().take(if is_apart { modes.len() } else { 1 });
        BackupKind::ALL
            .into_iter()
            .flat_map(move |kind| modes.clone().map(move |mode| group(kind, mode)))
    }

    /// Each kind of backup expires by its own policy.
    pub fn of(&self, kind: BackupKind) -> &Policy {
        match kind {
            BackupKind::Cluster => &self.cluster,
            BackupKind::Config => &self.config,
            BackupKind::Data => &self.data,
        }
    }
}

/// Condition of a backup, worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Condition {
    /// Archives are missing, have the wrong size, or were found damaged.
    Incomplete,
    /// Complete, but the source data were damaged, or it has failed a deep verification or a rehearsal.
    Damaged,
    /// Complete, but nodes were archived without a clean stop.
    Unclean,
    /// Complete and sound.
    Good,
}

impl Condition {
    /// One word for lists of backups.
    pub fn as_str(self) -> &'static str {
        match self {
            Condition::Incomplete | Condition::Damaged => "damaged",
            Condition::Unclean => "unclean",
            Condition::Good => "good",
        }
    }
}

/// A backup, with everything that decides about its retention.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    /// The id, which contains the time of the backup.
    pub id: BackupId,
    /// Selects the policy that applies.
    pub kind: BackupKind,
    /// Start of its run according to the manifest; `None` if the manifest cannot be read.
    pub created: Option<Timestamp>,
    /// A pinned backup is kept, whatever its age.
    pub pinned: bool,
    /// Whether it counts as a good backup.
    pub condition: Condition,
    /// Whether an unfinished run reads or writes it, or replaced data need it.
    pub in_use: bool,
    /// The stores that have it.
    pub place: Place,
    /// Whether it is only where kbo may not delete anything.
    pub undeletable: bool,
    /// Whether it cannot be read at the moment, and may be whole.
    pub unreadable: bool,
    /// Whether the cluster was frozen for it, and not stopped.
    pub instant: bool,
    /// Whether kbo has chosen between the two.
    pub mode_chosen: bool,
}

impl Candidate {
    /// A backup of a listing that no run uses, and that kbo may delete.
    pub fn of(listed: &Listed) -> Self {
        let manifest = listed.manifest.as_ref().ok();
        Self {
            id: listed.id.clone(),
            kind: listed.kind,
            created: manifest.map(|manifest| manifest.created),
            pinned: listed.pinned,
            condition: condition(listed),
            in_use: false,
            place: listed.place,
            undeletable: false,
            unreadable: listed.health.is_uncertain(),
            instant: manifest.is_some_and(|manifest| !manifest.consistency.is_cold()),
            mode_chosen: manifest.is_some_and(|manifest| manifest.mode_chosen),
        }
    }

    /// The backup that a run is about to make.
    pub(crate) fn planned(id: BackupId, kind: BackupKind, operation: Operation, settings: &Settings) -> Self {
        Self {
            created: Some(id.time()),
            id,
            kind,
            pinned: false,
            condition: Condition::Good,
            in_use: false,
            place: if settings.has_repository {
                Place::Repository { added: None }
            } else {
                Place::Store
            },
            undeletable: false,
            unreadable: false,
            instant: operation == Operation::InstantBackup,
            mode_chosen: settings.chooses_mode(kind),
        }
    }
}

/// Why an expired backup stays in a repository to which kbo only adds.
const APPEND_ONLY: &str = "its repository is append-only";

/// The decision about one backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decision {
    /// The backup that is kept or deleted.
    pub id: BackupId,
    /// The kind whose policy decided.
    pub kind: BackupKind,
    /// Start of its run according to the manifest; `None` if the manifest cannot be read.
    pub created: Option<Timestamp>,
    /// Its age in whole days.
    pub age_days: Option<i64>,
    /// A pinned backup is kept, whatever its age.
    pub pinned: bool,
    /// Whether the backup is kept.
    pub keep: bool,
    /// The reasons for keeping or deleting it.
    pub reasons: Vec<String>,
    /// Whether it has expired, and stays only because kbo may not delete it.
    #[serde(skip)]
    pub(crate) undeletable: bool,
}

/// Decides about each candidate. The result has the same order.
///
/// Rules that count backups skip incomplete ones and those dated in the future, and prefer backups of cleanly stopped
/// nodes. So a bad backup never displaces one that can be restored. Nor does a backup in the other store: each counts its own, and a
/// backup that both have is kept as long as one of them keeps it.
pub fn decide(now: Timestamp, policies: &Policies, candidates: &[Candidate]) -> Vec<Decision> {
    let mut seen = BTreeSet::new();
    let twice: BTreeSet<&BackupId> = candidates
        .iter()
        .map(|one| &one.id)
        .filter(|id| !seen.insert(*id))
        .collect();
    let mut decisions: Vec<Decision> = candidates
        .iter()
        .map(|candidate| Decision {
            id: candidate.id.clone(),
            kind: candidate.kind,
            created: candidate.created,
            age_days: candidate.created.map(|created| days_between(created, now)),
            pinned: candidate.pinned,
            keep: false,
            undeletable: false,
            reasons: unconditional(candidate, &twice, now),
        })
        .collect();
    for (policy, is_counted) in counted_together(policies) {
        let mut dated: Vec<(Timestamp, usize)> = candidates
            .iter()
            .enumerate()
            .filter(|(_, candidate)| is_counted(candidate))
            .filter_map(|(at, candidate)| Some((candidate.created.filter(|created| *created <= now)?, at)))
            .collect();
        // Newest first.
        dated.sort_by(|one, other| other.cmp(one));
        for (created, at) in &dated {
            if days_between(*created, now) < i64::from(policy.days) {
                let why = format!("younger than {}", counted(policy.days, "day"));
                decisions[*at].reasons.push(why);
            }
        }
        let condition = |at: usize| candidates[at].condition;
        let mut whole = dated.clone();
        whole.retain(|(_, at)| condition(*at) > Condition::Incomplete);
        by_number(policy, &whole, &|at| condition(at) == Condition::Good, &mut decisions);
        // Keep the newest backup of the best condition that exists.
        let best = dated.iter().map(|(_, at)| condition(*at)).max();
        if let Some((_, at)) = dated.iter().find(|(_, at)| Some(condition(*at)) == best) {
            decisions[*at].reasons.push(last_of_its_kind(condition(*at)).to_owned());
        }
    }
    for (decision, candidate) in decisions.iter_mut().zip(candidates) {
        let mut told = BTreeSet::new();
        decision.reasons.retain(|reason| told.insert(reason.clone()));
        decision.keep = !decision.reasons.is_empty();
        if !decision.keep {
            let own = policies.groups().filter(|(_, governs)| governs(candidate));
            decision
                .reasons
                .push(match own.map(|(policy, _)| policy.days).max().unwrap_or(0) {
                    0 => "no rule keeps it".to_owned(),
                    limit => format!("older than {}", counted(limit, "day")),
                });
            if candidate.undeletable {
                (decision.keep, decision.undeletable) = (true, true);
                decision.reasons.push(APPEND_ONLY.to_owned());
            }
        }
        if candidate.condition == Condition::Incomplete && candidate.created.is_some() {
            decision
                .reasons
                .push("INCOMPLETE: `kbo verify` lists what is missing".to_owned());
        }
    }
    decisions
}

/// The groups in which backups displace each other: those of one policy in one store.
pub(crate) fn counted_together(policies: &Policies) -> Vec<(&Policy, impl Fn(&Candidate) -> bool)> {
    let groups = policies.groups().flat_map(|(policy, governs)| {
        Place::STORES.map(|has| (policy, move |one: &Candidate| governs(one) && has(one.place)))
    });
    groups.collect()
}

/// A reason to ask the operator before anything is deleted; `None` if rotation may proceed.
///
/// `of_this_run` is the backup that the run has just made, if any. It is ignored when measuring the time since the last
/// run.
pub fn doubt(
    now: Timestamp,
    policies: &Policies,
    candidates: &[Candidate],
    decisions: &[Decision],
    of_this_run: Option<&BackupId>,
) -> Option<String> {
    let newest = candidates
        .iter()
        .filter(|candidate| !candidate.pinned)
        .filter_map(|candidate| Some((candidate.created?, &candidate.id)))
        .max();
    if let Some((created, id)) = newest
        && created.duration_since(now) > CLOCKS_MAY_DIFFER
    {
        return Some(format!(
            "backup {id} is dated {} after this machine's time ({now}), so a clock was or is wrong: correct the clock, or pin the backup if its own date is wrong",
            lasting(created.duration_since(now))
        ));
    }
    let going = candidates.iter().zip(decisions).filter(|(_, decision)| !decision.keep);
    let going: Vec<&Candidate> = going.map(|(candidate, _)| candidate).collect();
    let earlier: Vec<Candidate> = candidates
        .iter()
        .filter(|candidate| Some(&candidate.id) != of_this_run)
        .cloned()
        .collect();
    let last = earlier.iter().filter_map(|candidate| candidate.created).max()?;
    let since = now.duration_since(last);
    let usual = usual_gap(&earlier);
    let is_usual = since <= usual;
    // The time since the last run explains what expires now but would still have been kept at that run.
    let mut stayed = decide(last, policies, &earlier);
    discount_pause(last, policies, &earlier, &mut stayed);
    let stayed: BTreeSet<_> = stayed
        .iter()
        .filter(|then| then.keep)
        .map(|then| (&then.id, then.kind))
        .collect();
    let is_explained = |one: &Candidate| is_usual && stayed.contains(&(&one.id, one.kind));
    // Check the total and each kind: hundreds of configuration backups must not hide that the data of the last month
    // expire. Nor must instant backups hide that of the cold ones.
    let of_kinds = BackupKind::ALL.map(|kind| (Some(kind), false));
    let of_cold = BackupKind::ALL
        .into_iter()
        .filter(|_| policies.by_mode.is_some())
        .map(|kind| (Some(kind), true));
    let mut groups = [(None, false)].into_iter().chain(of_kinds).chain(of_cold);
    groups.find_map(|(kind, only_cold)| {
        let is_of_it = |one: &Candidate| kind.is_none_or(|kind| kind == one.kind) && !(only_cold && one.instant && !one.mode_chosen);
        let all = candidates.iter().filter(|one| is_of_it(one)).count();
        let going = going.iter().filter(|one| is_of_it(one));
        let beyond = going.clone().filter(|one| !is_explained(one)).count();
        // After an unusually long pause no deletion is explained, and a single one is enough to ask. The next run will
        // find the pause usual.
        if beyond == 0 || (is_usual && (beyond <= 3 || beyond * 2 <= all)) {
            return None;
        }
        let kind = kind.map_or_else(String::new, |kind| format!("{kind} "));
        let mode = if only_cold { "cold " } else { "" };
        let backups = agreeing(all, "backup");
        let removal = format!("it would delete {} of {all} {mode}{kind}{backups}", going.count());
        let since = lasting(since);
        Some(match is_usual {
            false => format!(
                "{removal}, and the previous backup is {since} old ({last}): has this machine's clock jumped?"
            ),
            true => format!(
                "{removal}, {beyond} more than expected {since} after the previous one ({last}): has [retention] or the clock changed?"
            ),
        })
    })
}

/// Keeps the backups that have expired only because of one unusual pause.
///
/// A clock that has jumped forward looks just like such a pause, and the nodes may share that clock. So the longest pause in the life of a
/// backup counts only as long as the second longest. This needs no record, and holds in the later runs too.
pub(crate) fn discount_pause(
    now: Timestamp,
    policies: &Policies,
    candidates: &[Candidate],
    decisions: &mut [Decision],
) {
    for (&Policy { days, .. }, governs) in policies.groups() {
        let of_kind = candidates.iter().filter(|one| governs(one));
        let mut times: Vec<Timestamp> = of_kind.filter_map(|one| one.created.filter(|at| *at <= now)).collect();
        // Without a pause to compare with, none is unusual.
        if times.len() < 3 {
            continue;
        }
        times.push(now);
        times.sort_unstable();
        let decided = decisions.iter_mut().zip(candidates);
        for (decision, _) in decided.filter(|(decision, one)| governs(one) && !decision.keep) {
            let Some(created) = decision.created else { continue };
            let first = times.partition_point(|at| *at < created);
            let (mut longest, mut second) = (SignedDuration::ZERO, SignedDuration::ZERO);
            for pause in times[first..].windows(2).map(|pair| pair[1].duration_since(pair[0])) {
                (longest, second) = (longest.max(pause), second.max(longest.min(pause)));
            }
            // The last backup but one has lived through a single pause. The one before it tells whether that is usual.
            if let Some(before) = times[..first].last().filter(|_| times.len() - first <= 3) {
                second = second.max(created.duration_since(*before));
            }
            let unusual = (longest - second).min(LONG_PAUSE);
            let age = now.duration_since(created) - unusual;
            if unusual > RUNS_MAY_BE_LATE && age.as_hours() < i64::from(days) * 24 {
                decision.keep = true;
                decision.reasons = vec![format!(
                    "older than {} only by a pause of {}, which may be a jump of the clock; `kbo rotate --yes` deletes it",
                    counted(days, "day"),
                    lasting(longest)
                )];
            }
        }
    }
}

/// A scheduled run waits this long for another one.
const RUNS_MAY_BE_LATE: SignedDuration = SignedDuration::from_hours(1);

/// Up to this length an unusual pause does not count. A longer one is a reason for [`doubt`].
const LONG_PAUSE: SignedDuration = SignedDuration::from_hours(8 * 24);

/// Normal clock skew between two machines.
const CLOCKS_MAY_DIFFER: SignedDuration = SignedDuration::from_secs(60);

/// The longest pause between runs that is still plausible: three times the median interval between backups, and at
/// least eight days. After a longer pause a wrong clock is just as likely.
fn usual_gap(candidates: &[Candidate]) -> SignedDuration {
    let mut times: Vec<Timestamp> = candidates.iter().filter_map(|candidate| candidate.created).collect();
    times.sort_unstable();
    let mut gaps: Vec<SignedDuration> = times.windows(2).map(|pair| pair[1].duration_since(pair[0])).collect();
    gaps.sort_unstable();
    let median = gaps.get(gaps.len() / 2).copied().unwrap_or_default();
    median.saturating_mul(3).max(LONG_PAUSE)
}

/// A duration in its most suitable unit.
fn lasting(time: SignedDuration) -> String {
    let (minutes, hours) = (time.as_mins(), time.as_hours());
    match (hours, minutes) {
        (48.., _) => format!("{} days", hours / 24),
        (2.., _) => format!("{hours} h"),
        (_, 2..) => format!("{minutes} min"),
        _ => format!("{} s", time.as_secs()),
    }
}

fn last_of_its_kind(condition: Condition) -> &'static str {
    match condition {
        Condition::Good => "the last good backup of its kind",
        Condition::Unclean => "the last complete backup of its kind, though nodes had not stopped cleanly",
        Condition::Damaged => "the last complete backup of its kind, though the source data were damaged",
        Condition::Incomplete => "the last backup of its kind, though incomplete",
    }
}

/// Reasons that keep a backup regardless of the policy.
fn unconditional(candidate: &Candidate, twice: &BTreeSet<&BackupId>, now: Timestamp) -> Vec<String> {
    let mut reasons = vec![];
    let mut keep = |is_so: bool, why: &str| {
        if is_so {
            reasons.push(why.to_owned());
        }
    };
    keep(candidate.pinned, "pinned");
    keep(
        candidate.in_use,
        "in use by a run that has not ended, or by the data that its restore has replaced",
    );
    keep(candidate.unreadable, "it cannot be read, and may be whole");
    keep(
        candidate.created.is_none(),
        "its manifest cannot be read, so its age is unknown: examine it and remove it by hand",
    );
    keep(
        candidate.created.is_some_and(|created| created > now),
        "dated in the future: check the clocks",
    );
    keep(
        twice.contains(&candidate.id),
        "exists in the store more than once: remove one copy by hand",
    );
    reasons
}

/// The year, and which hour, day, week or month of it.
type PeriodOf = fn(Timestamp) -> (i16, i16);

/// Applies the rules that count backups.
fn by_number(
    policy: &Policy,
    newest_first: &[(Timestamp, usize)],
    is_good: &dyn Fn(usize) -> bool,
    decisions: &mut [Decision],
) {
    let last = usize::try_from(policy.keep_last).unwrap_or(usize::MAX);
    let (good, others): (Vec<_>, Vec<_>) = newest_first.iter().copied().partition(|(_, at)| is_good(*at));
    for (_, at) in good.into_iter().chain(others).take(last) {
        decisions[at]
            .reasons
            .push(format!("one of the last {}", policy.keep_last));
    }
    let periods: [(u32, &str, PeriodOf); 4] = [
        (policy.keep_hourly, "hour", |at| {
            let time = at.to_zoned_datetime(TimeZone::UTC);
            (time.year(), time.day_of_year() * 24 + i16::from(time.hour()))
        }),
        (policy.keep_daily, "day", |at| {
            let date = at.to_zoned_datetime(TimeZone::UTC).date();
            (date.year(), date.day_of_year())
        }),
        (policy.keep_weekly, "week", |at| {
            let week = at.to_zoned_datetime(TimeZone::UTC).date().iso_week_date();
            (week.year(), i16::from(week.week()))
        }),
        (policy.keep_monthly, "month", |at| {
            let date = at.to_zoned_datetime(TimeZone::UTC).date();
            (date.year(), i16::from(date.month()))
        }),
    ];
    for (count, name, period_of) in periods {
        // Keep the newest good backup of each period. Periods without one come last: otherwise a month of failed
        // backups would displace the good ones before it.
        let mut good: BTreeMap<Reverse<(i16, i16)>, usize> = BTreeMap::new();
        let mut others: BTreeMap<Reverse<(i16, i16)>, usize> = BTreeMap::new();
        for (created, at) in newest_first {
            let of_its_like = if is_good(*at) { &mut good } else { &mut others };
            of_its_like.entry(Reverse(period_of(*created))).or_insert(*at);
        }
        others.retain(|period, _| !good.contains_key(period));
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        for at in good.into_values().chain(others.into_values()).take(count) {
            decisions[at].reasons.push(format!("the newest of its {name}"));
        }
    }
}

/// Whole days from `from` to `to`; negative if `to` is earlier.
fn days_between(from: Timestamp, to: Timestamp) -> i64 {
    to.duration_since(from).as_secs().div_euclid(24 * 3600)
}

/// Condition of a backup according to its manifest, the presence of its archives, and the record of its health.
pub fn condition(listed: &Listed) -> Condition {
    let Ok(manifest) = &listed.manifest else {
        return Condition::Incomplete;
    };
    match listed.missing {
        Some(_) => Condition::Incomplete,
        None if listed.health.of_bytes().is_some() => Condition::Incomplete,
        None if !manifest.source_damage().is_empty() || !listed.health.faults().is_empty() => Condition::Damaged,
        None if manifest.is_unclean() => Condition::Unclean,
        None => Condition::Good,
    }
}

#[cfg(test)]
mod tests;
