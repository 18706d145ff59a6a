//! The outcome of a run: its report and the one-line verdict.

use crate::manifest::FenceProof;
use crate::orchestrator::Prepared;
use crate::orchestrator::backup::BackupState;
use crate::orchestrator::harm::HarmState;
use crate::orchestrator::replaced::ReplacedState;
use crate::orchestrator::restore::RestoreState;
use crate::orchestrator::run::claim::purpose;
use crate::orchestrator::run::{Results, States};
use crate::orchestrator::undo::UndoState;
use crate::plan::Plan;
use crate::planted::{self, Planted};
use crate::restore::replaced::Kept;
use crate::run::machine::{Operation, Phase};
use crate::run::report::{Cited, Failure, NodeReport, Outcome, Report, not_back};
use crate::text::{counted, human, some_of};

pub(super) fn refused(prepared: Prepared) -> Report {
    let verdict = "refused by preflight; nothing was touched".to_owned();
    unstarted(prepared, Outcome::Refused, &verdict, None)
}

pub(super) fn unstarted(prepared: Prepared, outcome: Outcome, verdict: &str, failure: Option<Failure>) -> Report {
    let states = States::default();
    states.of::<Results>().lock().failures.extend(failure);
    let mut report = report(prepared, &states, false, Phase::Refused);
    report.outcome = outcome;
    (report.verdict, report.cited) = (verdict.to_owned(), None);
    report
}

/// `kept` says whether the run has passed its point of no return.
pub(super) fn report(prepared: Prepared, states: &States, kept: bool, phase: Phase) -> Report {
    let (results, backup) = (states.of::<Results>().take(), states.of::<BackupState>().take());
    let (restore, replaced) = (states.of::<RestoreState>().take(), states.of::<ReplacedState>().take());
    let beyond_recovery = states.of::<UndoState>().lock().beyond_recovery && phase == Phase::RolledBack;
    let harm = states.of::<HarmState>().take();
    let outcome = match phase {
        _ if harm.wipe.is_some() => Outcome::NeedsPerson,
        Phase::Done if !backup.damage.is_empty() => Outcome::Damaged,
        Phase::Done if !results.attention.is_empty() => Outcome::Attention,
        Phase::Done => Outcome::Done,
        Phase::RolledBack if beyond_recovery => Outcome::NeedsPerson,
        // After the point of no return a run is not undone: the new data stay.
        Phase::RolledBack if kept => Outcome::Attention,
        Phase::RolledBack if results.interrupted && results.failures.is_empty() => Outcome::Interrupted,
        Phase::RolledBack if planted::is(Planted::DoneThoughFailed) => Outcome::Done,
        Phase::RolledBack if (backup.is_refused || harm.is_refused) && results.failures.len() == 1 => Outcome::Refused,
        Phase::RolledBack => Outcome::Failed,
        // The run has not begun, since its journal cannot be written.
        Phase::Refused if !results.failures.is_empty() => Outcome::Failed,
        Phase::Refused => Outcome::Refused,
        _ => Outcome::NeedsPerson,
    };
    let nodes: Vec<NodeReport> = prepared
        .facts
        .nodes
        .keys()
        .map(|name| backup.node_report(name))
        .collect();
    let unclean = backup.unclean();
    let id = prepared.plan.backup.as_ref().map(|(id, _)| id.clone());
    let members = prepared.facts.nodes.keys().chain(prepared.facts.companions.keys());
    let members = Vec::from_iter(members.map(|name| backup.node_report(name)));
    let mut report = Report {
        run: prepared.plan.run.clone(),
        operation: prepared.plan.operation,
        // For a restore this is the restored backup. A failed backup has no id.
        id: id.filter(|_| prepared.plan.operation == Operation::Restore || backup.committed),
        kind: prepared.plan.backup.as_ref().map(|(_, kind)| *kind),
        outcome,
        window_seconds: results.window.map(|window| window.seconds),
        frozen_ms: backup.fence.as_ref().map(FenceProof::longest_ms),
        phases: results.phases,
        raw_bytes: members.iter().map(|node| node.raw_bytes).sum(),
        read_bytes: members.iter().map(|node| node.read_bytes).fold(0, u64::saturating_add),
        stored_bytes: members.iter().map(|node| node.stored_bytes).sum(),
        nodes,
        rotation: None,
        traffic: restore.traffic,
        served: restore.served.filter(|_| phase == Phase::Done && harm.wipe.is_none()),
        holds: if outcome.is_done() { restore.held } else { vec![] },
        kept: replaced.kept,
        discarded: replaced.discarded,
        requests: None,
        warnings: results.warnings.into_iter().chain(backup.damage.clone()).collect(),
        attention: match phase == Phase::RolledBack && kept {
            true => [vec![KEPT.to_owned()], results.attention].concat(),
            false => results.attention,
        },
        unclean,
        not_back: match outcome {
            Outcome::NeedsPerson => results.not_back,
            _ => vec![],
        },
        uncompared: harm.doubt.clone(),
        findings: prepared.findings,
        failures: results.failures,
        verdict: String::new(),
        cited: None,
    };
    let failure = cited(&report, &harm);
    let told = |tell: fn(&Failure) -> String| {
        let failure = failure.map(|index| tell(&report.failures[index]));
        verdict(
            &report,
            &prepared.plan,
            failure,
            &backup.damage,
            &harm,
            kept,
            beyond_recovery,
        )
    };
    let cited = failure.map(|failure| Cited {
        failure,
        verdict: told(Failure::bare),
    });
    (report.verdict, report.cited) = (told(Failure::to_string), cited);
    if let Some(id) = report
        .id
        .as_ref()
        .filter(|_| backup.committed && phase != Phase::Done && harm.wipe.is_none())
    {
        report.add_to_verdict(&format!("; backup {id} has the data from before the stop"));
    }
    report.add_to_verdict(&kept_data_note(&report));
    if let Some(served) = &report.served {
        report.verdict = served.verdict(&report.verdict, &report.holds);
    }
    report
}

/// For a run that failed or died after its point of no return.
const KEPT: &str = "the new data are in place and stay, but the run did not finish: see `kbo status` for the nodes; replaced data may still be there";

/// The replaced data that are kept, and how to return to them. After a failed start these are the data of an earlier
/// restore.
fn kept_data_note(report: &Report) -> String {
    let is_own = |kept: &&Kept| kept.run == report.run && kept.until_ready;
    if let Some(kept) = (report.kept.iter()).find(|kept| kept.run == report.run && kept.has_partitions()) {
        let commands = kept.commands();
        let is_told = report.verdict.contains(&commands);
        return if is_told {
            String::new()
        } else {
            format!("; {kept} are kept: {commands}")
        };
    }
    if report.operation == Operation::Restore && !report.outcome.is_done() {
        let undone = report
            .kept
            .iter()
            .find(|kept| kept.run == report.run && !kept.until_ready);
        if let Some(kept) = undone {
            return format!(
                "; what clients wrote meanwhile is kept with the restored data: {}",
                kept.commands()
            );
        }
    }
    if report.operation == Operation::Restore {
        return match report.kept.iter().find(is_own) {
            Some(kept) => format!(
                "; {kept} are kept until all these nodes have been ready: {}",
                kept.commands()
            ),
            None => String::new(),
        };
    }
    let is_down = match report.operation {
        Operation::Start | Operation::Restart | Operation::Create => {
            matches!(
                report.outcome,
                Outcome::Failed | Outcome::Interrupted | Outcome::NeedsPerson
            )
        }
        _ => report.outcome == Outcome::NeedsPerson,
    };
    match report.kept.first().filter(|kept| is_down && kept.until_ready) {
        Some(kept) => format!("; {kept} are still kept: {}", kept.commands()),
        None => String::new(),
    }
}

/// What a run is called in its verdict.
fn subject(plan: &Plan) -> String {
    let id = plan.backup.as_ref().map(|(id, _)| id.to_string()).unwrap_or_default();
    match plan.operation {
        Operation::ColdBackup | Operation::HotBackup | Operation::InstantBackup => format!("backup {id}"),
        Operation::Restore => match plan.previous_of() {
            Some(run) => format!("return to the data replaced by run {run}"),
            None => match &plan.topics {
                Some(topics) if id.is_empty() => format!("restore of kept records into {}", some_of(&topics.names())),
                None if id.is_empty() => "return to replaced data".to_owned(),
                Some(topics) => format!("restore of {} from {id}", some_of(&topics.names())),
                None => format!("restore of {id}"),
            },
        },
        _ => purpose(plan),
    }
}

/// The failure that the verdict names: the last if a person is needed, and otherwise the one that has ended the run.
fn cited(report: &Report, harm: &HarmState) -> Option<usize> {
    let last = report.failures.len().checked_sub(1)?;
    match report.outcome {
        _ if harm.wipe.is_some() => Some(last),
        Outcome::NeedsPerson => Some(last),
        Outcome::Failed | Outcome::Refused => Some(0),
        _ => None,
    }
}

/// The one-line summary of a run. `failure` is the text of the [`cited`] one.
fn verdict(
    report: &Report,
    plan: &Plan,
    failure: Option<String>,
    damage: &[String],
    harm: &HarmState,
    kept: bool,
    beyond_recovery: bool,
) -> String {
    let what = subject(plan);
    let window = match (report.window_seconds, report.frozen_ms) {
        (Some(seconds), _) if plan.topics.is_some() => format!(", brokers down {seconds:.1} s"),
        (Some(seconds), _) => format!(", cluster down {seconds:.1} s"),
        (None, Some(frozen)) => format!(", cluster frozen for {frozen} ms"),
        (None, None) => String::new(),
    };
    // A run that a recovery has undone may have no failure of its own.
    let first = failure.as_deref().unwrap_or("the kbo that began it did not finish");
    let last = failure.clone().unwrap_or_default() + &not_back(std::slice::from_ref(report));
    let found = match &harm.doubt {
        Some(why) => format!("what was stopped is started again, but not seen to have all its records ({why})"),
        None => "the cluster is as it was found".to_owned(),
    };
    match report.outcome {
        _ if harm.wipe.is_some() => format!("{what}: THE CLUSTER NEEDS MANUAL INTERVENTION: {last}"),
        Outcome::Done | Outcome::Attention => {
            let size = match report.operation {
                operation if operation.makes_backup() => {
                    let read =
                        (report.read_bytes < report.raw_bytes).then(|| format!(", {} read", human(report.read_bytes)));
                    let (stored, raw) = (human(report.stored_bytes), human(report.raw_bytes));
                    format!(", {stored} stored of {raw}{}", read.unwrap_or_default())
                }
                _ => report
                    .traffic
                    .filter(|traffic| traffic.reused_bytes > 0)
                    .map(|traffic| format!(", {traffic}"))
                    .unwrap_or_default(),
            };
            let warnings = if report.warnings.is_empty() {
                String::new()
            } else {
                format!(", {}", counted(report.warnings.len(), "warning"))
            };
            format!("{what} done{window}{size}{warnings}{}", attention(report))
        }
        Outcome::Damaged => format!(
            "{what} done{window}, but the source data are damaged: {}{}",
            some_of(damage),
            attention(report)
        ),
        // Started nodes stay up: stopping them again would not help anybody.
        Outcome::Failed if matches!(report.operation, Operation::Start | Operation::Create) => {
            format!("{what} failed: {first}")
        }
        Outcome::Failed if report.operation == Operation::Remove => {
            format!("{what} failed; removed containers stay removed, data are unchanged: {first}")
        }
        Outcome::Failed if report.attention.is_empty() => {
            format!("{what} failed, {found}{window}: {first}")
        }
        Outcome::Failed => format!(
            "{what} failed, {found} except for what others did{window}: {first}{}",
            attention(report)
        ),
        Outcome::Interrupted if matches!(report.operation, Operation::Start | Operation::Create) => {
            format!("{what} interrupted; started nodes keep running")
        }
        Outcome::Interrupted => format!("{what} interrupted, {found}{window}{}", attention(report)),
        Outcome::NeedsPerson if kept => {
            format!("{what}: the new data are in place and stay, but THE CLUSTER NEEDS MANUAL INTERVENTION: {last}")
        }
        // The run is over, so there is nothing to recover.
        Outcome::NeedsPerson if beyond_recovery => {
            format!("{what} failed and THE CLUSTER NEEDS MANUAL INTERVENTION: {last}")
        }
        Outcome::NeedsPerson => {
            format!(
                "{what} failed and THE CLUSTER NEEDS MANUAL INTERVENTION: {last}; run `kbo status`, then `kbo recover`"
            )
        }
        Outcome::Refused if !report.failures.is_empty() => {
            format!("{what} refused, Kafka was not stopped: {first}{}", attention(report))
        }
        Outcome::Refused => format!("{what} refused, nothing was touched"),
        Outcome::Usage | Outcome::Locked => what,
    }
}

fn attention(report: &Report) -> String {
    match report.attention.is_empty() {
        true => String::new(),
        false => format!("; NEEDS ATTENTION: {}", some_of(&report.attention)),
    }
}
