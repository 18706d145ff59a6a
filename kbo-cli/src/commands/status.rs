//! `kbo status`

use std::collections::BTreeMap;

use jiff::Timestamp;
use kbo_core::belonging::Identity;
use kbo_core::hold::{Hold, Restores};
use kbo_core::ids::{NodeName, RunId};
use kbo_core::kept::Kept;
use kbo_core::orchestrator::condition;
use kbo_core::ports::store::Listed;
use kbo_core::retention::Condition;
use kbo_core::text::ago;
use serde::Serialize;

use super::list::Row;
use super::rehearsed::{Rehearsals, Rehearsed};
use super::schedule::local;
use super::schedule::look::{Look, Looks, Next, from_the_future, looks};
use super::second::SecondStatus;
use super::{Context, Ended, Outcome, health};
use crate::answer::Answer;
use crate::args::ScheduleRoot;
use crate::output;
use crate::paint::Tone;

/// The state of a node that a dead run has frozen and not thawed.
const FROZEN: &str = "frozen";

#[derive(Serialize)]
struct Status {
    cluster: String,
    nodes: Vec<NodeStatus>,
    /// The last good backup.
    last_backup: Option<Row>,
    last_backup_age_seconds: Option<i64>,
    /// Whether a scheduled backup is overdue; null without a schedule.
    late: Option<bool>,
    /// The next scheduled backup; null if there is none, or if only systemd knows its time.
    next_backup: Option<Next>,
    /// The last rehearsal that has judged a backup, whichever that was.
    last_rehearsal: Option<Rehearsed>,
    /// The second repository, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    second: Option<SecondStatus>,
    needs_recovery: bool,
    /// Data that restores have replaced and the nodes still keep.
    kept: Vec<Kept>,
    /// Topics whose retention a restore has extended.
    holds: Vec<Hold>,
    /// The run of a restore that Kafka has not been seen to serve.
    unproven_restore: Option<RunId>,
    schedules: Vec<Look>,
}

#[derive(Serialize)]
struct NodeStatus {
    node: NodeName,
    role: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    state: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

/// Formats the time until `at`.
fn until(at: Timestamp, now: Timestamp) -> String {
    match at.duration_since(now).as_secs() {
        ..120 => "within 2 min".to_owned(),
        _ => ago(at, now),
    }
}

pub(super) async fn run(context: &Context, args: &ScheduleRoot) -> Ended {
    let cluster = &context.cluster;
    let (nodes, kept, unseen) = nodes(context).await;
    let listed = cluster.backups().await?;
    let identity = cluster.identity(&listed).await?;
    let is_frozen = nodes.iter().any(|node| node.state.as_deref() == Some(FROZEN));
    let needs_recovery = cluster.needs_recovery().await? || is_frozen;
    let now = Timestamp::now();
    let last = LastGood::of(&listed, &identity, now);
    let looks = looks(context, args.root.as_deref()).await;
    let (late, next_backup) = (looks.is_late(), looks.next());
    let Looks { schedules, warnings } = looks;
    let misdated = from_the_future(&listed, cluster.name(), now);
    let misdated = misdated.into_iter().filter(|text| !warnings.contains(text)).collect();
    let mut warnings = [unseen, misdated, warnings].concat();
    let rehearsals = Rehearsals::read(cluster.store(), cluster.name(), &mut warnings).await;
    // They come first, because the verdict has room for one warning.
    warnings.splice(
        ..0,
        health::of_content(&listed, &identity, now).chain(rehearsals.alarm(now)),
    );
    let second = SecondStatus::of(context, now, &mut warnings).await;
    let restores = cluster.restores().await.unwrap_or_else(|error| {
        warnings.push(format!("it is unknown whether restores have left holds: {error}"));
        Restores::default()
    });
    warnings.extend(Hold::overdue(&restores.holds, now));
    warnings.extend(health::of_bytes(&listed, &identity));
    let outcome = match needs_recovery || nodes.iter().any(|node| node.error.is_some()) {
        true => Outcome::Failed,
        false => Outcome::Done,
    };
    let status = Status {
        cluster: cluster.name().to_string(),
        nodes,
        last_backup: last.backup.map(|backup| Row::of(backup, &identity, &rehearsals)),
        last_backup_age_seconds: last.created.map(|created| now.duration_since(created).as_secs()),
        late,
        next_backup,
        last_rehearsal: rehearsals.last(),
        second,
        needs_recovery,
        kept,
        holds: restores.holds,
        unproven_restore: restores.unproven.map(|unproven| unproven.run),
        schedules,
    };
    let verdict = status.verdict(&last, &warnings, now);
    if context.global.json {
        return Ok(Answer::new(outcome, &status).warnings(warnings).verdict(verdict));
    }
    status.show(&last, now);
    warnings
        .iter()
        .for_each(|warning| output::error_line(&format!("warning: {warning}")));
    Ok(Answer::silent(outcome).verdict(verdict))
}

/// Every node's state, what the nodes keep of restores, and a warning for each of which the latter is not known.
async fn nodes(context: &Context) -> (Vec<NodeStatus>, Vec<Kept>, Vec<String>) {
    let cluster = &context.cluster;
    let asking = context
        .progress
        .task(format!("asking {} nodes", cluster.nodes().len()), 0);
    let ((states, errors), frozen, (kept, unknown)) =
        tokio::join!(cluster.states(), cluster.left_frozen(), cluster.kept());
    drop(asking);
    let errors: BTreeMap<NodeName, String> = errors
        .into_iter()
        .map(|(name, error)| {
            let hint = error.hint.as_ref().map(|hint| format!(" ({hint})")).unwrap_or_default();
            (name, format!("{error}{hint}"))
        })
        .collect();
    let nodes = context.config().cluster.start_order().iter().map(|node| NodeStatus {
        node: node.name.clone(),
        role: node.role.to_string(),
        state: match frozen.contains_key(&node.name) {
            true => Some(FROZEN.to_owned()),
            false => states.get(&node.name).map(ToString::to_string),
        },
        error: errors.get(&node.name).cloned(),
    });
    // Nodes that did not answer at all are already reported.
    let unseen = unknown
        .iter()
        .filter(|(name, _)| !errors.contains_key(name))
        .map(|(name, error)| format!("it is unknown whether {name} keeps data that a restore replaced: {error}"));
    (nodes.collect(), kept, unseen.collect())
}

/// The last backup to count on. One that is not must not pass for it.
struct LastGood<'a> {
    backup: Option<&'a Listed>,
    created: Option<Timestamp>,
    /// How long ago that was, for a person.
    age: String,
    /// Newer ones that are not good.
    bad_newer: usize,
}

impl<'a> LastGood<'a> {
    fn of(listed: &'a [Listed], identity: &Identity, now: Timestamp) -> Self {
        let mut newest_first = listed.iter().rev();
        let backup = newest_first.find(|backup| identity.owns(backup) && condition(backup) == Condition::Good);
        let newer = listed.iter().rev().take_while(|newer| Some(*newer) != backup);
        let created = backup.and_then(|good| Some(good.manifest.as_ref().ok()?.created));
        Self {
            backup,
            created,
            age: created.map_or_else(String::new, |created| ago(created, now)),
            bad_newer: newer
                .filter(|newer| newer.manifest.is_err() || identity.owns(newer))
                .count(),
        }
    }
}

impl Status {
    /// All of it in a sentence.
    fn verdict(&self, last: &LastGood, warnings: &[String], now: Timestamp) -> String {
        let is_up = |node: &&NodeStatus| node.state.as_deref() == Some("running");
        let (up, all) = (self.nodes.iter().filter(is_up).count(), self.nodes.len());
        let age = &last.age;
        let last = match (last.backup, last.bad_newer) {
            (None, 0) => "no backup yet".to_owned(),
            (None, bad) => format!("NO GOOD BACKUP, {bad} THAT ARE NOT GOOD (see `kbo list`)"),
            (Some(good), 0) => format!("last good backup {}, {age}", good.id),
            (Some(good), bad) => format!(
                "last good backup {}, {age}, {bad} NEWER NOT GOOD (see `kbo list`)",
                good.id
            ),
        };
        let next = match (&self.next_backup, self.late) {
            (Some(next), _) => format!("next backup {}", until(next.at, now)),
            (None, Some(_)) => "next backup: only systemd knows when".to_owned(),
            (None, None) => "no schedule".to_owned(),
        };
        let recovery = match self.needs_recovery {
            true => "; A RUN DIED: run `kbo recover`",
            false => "",
        };
        let warned = match warnings {
            [] => String::new(),
            [one] => format!("; WARNING: {one}"),
            [first, more @ ..] => format!("; WARNING: {first}; and {} more", more.len()),
        };
        let second = self
            .second
            .as_ref()
            .map_or_else(String::new, |second| format!("; {}", second.summary()));
        format!("{up} of {all} nodes run; {last}; {next}{second}{recovery}{warned}")
    }

    /// Prints it: a table of the nodes, the last backup and the next one, and what nodes keep of restores.
    fn show(&self, last: &LastGood, now: Timestamp) {
        let head = ["NODE", "ROLE", "CONTAINER"].map(str::to_owned).to_vec();
        let rows = self.nodes.iter().map(|node| {
            let state = node.state.clone().or_else(|| node.error.clone()).unwrap_or_default();
            vec![node.node.to_string(), node.role.clone(), state]
        });
        let rows: Vec<Vec<String>> = std::iter::once(head).chain(rows).collect();
        output::toned_table(&rows, &[], |column, cell| match (column, cell) {
            (2, "running") => Tone::Good,
            (2, "CONTAINER") | (0 | 1, _) => Tone::Plain,
            _ => Tone::Bad,
        });
        let age = &last.age;
        let last = match (last.backup, self.late) {
            (None, _) => (Tone::Bad, "none".to_owned()),
            (Some(good), None) => (Tone::Plain, format!("{}, {age}", good.id)),
            (Some(good), Some(false)) => (Tone::Good, format!("{}, {age}, on time", good.id)),
            (Some(good), Some(true)) => (Tone::Bad, format!("{}, {age}, LATE", good.id)),
        };
        output::spans(&[(Tone::Plain, "last good backup  ".to_owned()), last]);
        let next = match &self.next_backup {
            Some(next) => format!(
                "{}, {} ({} backup of schedule {})",
                local(next.at),
                until(next.at, now),
                next.kind,
                next.schedule
            ),
            None if self.late.is_some() => "only systemd knows when".to_owned(),
            None => "no schedule".to_owned(),
        };
        output::line(&format!("next backup       {next}"));
        let rehearsed = self
            .last_rehearsal
            .as_ref()
            .map(|last| (last.tone(), last.summary(now)));
        let rehearsed = rehearsed.unwrap_or_else(|| (Tone::Plain, "never".to_owned()));
        output::spans(&[(Tone::Plain, "last rehearsed    ".to_owned()), rehearsed]);
        if let Some(second) = &self.second {
            second.show(now);
        }
        if let Some(run) = &self.unproven_restore {
            output::line(&format!("the restore of run {run} is unproven; `kbo start` proves it"));
        }
        if !self.holds.is_empty() {
            output::line("retention holds; `kbo release` sets the original values again:");
            self.holds.iter().for_each(|hold| output::line(&format!("  {hold}")));
        }
        for kept in &self.kept {
            let until = match kept.until_ready {
                true => "kept until all its nodes have been ready",
                false => "kept on request",
            };
            let (since, commands) = (kept.since, kept.commands());
            output::line(&format!("{kept} since {since:.0}, {until}; {commands}:"));
            kept.lines().iter().for_each(|line| output::line(&format!("  {line}")));
        }
    }
}
