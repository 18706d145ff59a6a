//! Checks what must hold after every cell, regardless of the fault.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde_json::Value;

use super::Cell;
use super::phases::Of;
use super::stage::Stage;
use crate::e2e::kbo::Ran;

/// Time limit for restarted engines to start their containers.
const ENGINES: Duration = Duration::from_secs(15);
/// The same where kbo has named all that are down: then it is known why.
const NAMED: Duration = Duration::from_secs(3);

/// State before the cell.
pub(super) struct Before {
    /// The backups in the store.
    pub(super) listed: BTreeSet<String>,
    /// The expired backup, if the cell has one.
    pub(super) aged: Option<String>,
}

/// State after the run, before the fault was removed.
pub(super) struct Seen {
    /// The finished run.
    pub(super) ran: Ran,
    /// Nodes that were down.
    pub(super) down: Vec<String>,
    /// Time until the nodes recovered on their own, if kbo was killed.
    pub(super) alone: Option<Duration>,
    /// How long the affected broker was frozen, in an instant backup.
    pub(super) frozen: Option<Duration>,
}

/// Checks exit code, nodes, records and backups. Returns a description of the cluster after the run.
pub(super) fn judge(stage: &mut Stage, cell: &Cell, before: &Before, seen: &Seen) -> Result<String> {
    // What a fault ends after kbo has brought it back is not kbo's outage.
    let foreign = (cell.fault.ends_kafka && !cell.phase.owes_a_start()).then(|| stage.node.clone());
    let mut after = if cell.fault.awaits_recovery {
        format!("down until the recovery: {}", seen.down.join(", "))
    } else {
        outage(seen, foreign.as_deref())?
    };
    status(stage, seen)?;
    let recovered = recover(stage)?;
    (cell.fault.mended)(stage)?;
    let is_named = |node: &String| reports(&recovered, node) || reports(&seen.ran, node);
    let limit = match stage.down().iter().all(is_named) {
        true => NAMED,
        false => ENGINES,
    };
    let down = match stage.is_up_within(limit) {
        true => vec![],
        false => stage.down(),
    };
    for node in &down {
        if !is_named(node) && foreign.as_ref() != Some(node) {
            bail!("{node} is down after `kbo recover`, and kbo did not report it");
        }
        stage.world.lab.start(node)?;
    }
    if !down.is_empty() {
        after.push_str(&format!("; left down by `kbo recover`: {}", down.join(", ")));
    }
    if let Some(time) = seen.frozen {
        after.push_str(&format!("; thawed after {} ms", time.as_millis()));
    }
    stage.wait_ready().context("the cluster is not fully replicated")?;
    records(stage, cell.phase.of, seen)?;
    backups(stage, cell.phase.of, before, seen)?;
    clean(stage)?;
    Ok(after)
}

/// There must be no silent outage. kbo reports every node that is down, except a `foreign` one. If kbo was killed, the
/// nodes recover on their own.
fn outage(seen: &Seen, foreign: Option<&str>) -> Result<String> {
    if seen.down.is_empty() {
        return Ok("up".to_owned());
    }
    let (count, names) = (seen.down.len(), seen.down.join(", "));
    let Some(code) = seen.ran.code() else {
        let time = seen.alone.map(|time| time.as_secs());
        let time =
            time.with_context(|| format!("kbo was killed, and these nodes did not recover on their own: {names}"))?;
        return Ok(format!("{count} down, recovered on their own {time} s later"));
    };
    let untold: Vec<&String> = seen.down.iter().filter(|node| !reports(&seen.ran, node)).collect();
    if let Some(node) = untold.iter().find(|node| foreign != Some(node.as_str())) {
        bail!("exit code {code}, but kbo did not report that {node} is down");
    }
    if code == 4 && !reports(&seen.ran, "kbo recover") {
        bail!("exit code 4, but the report does not mention `kbo recover`");
    }
    Ok(match untold.is_empty() {
        true => format!("down and reported: {names}"),
        false => format!("down by the fault itself, outside the window: {names}"),
    })
}

/// Whether a run that did not simply succeed says `text` where people look for what is wrong. Its log does not count: that
/// names every node. For a node that was down before the run, the warning of preflight is enough.
fn reports(ran: &Ran, text: &str) -> bool {
    ran.document().is_ok_and(|document| {
        let report = &document["data"];
        found_down(report, text) || !ran.is_done() && complains(report, text)
    })
}

fn found_down(report: &Value, node: &str) -> bool {
    let mut findings = report["findings"].as_array().into_iter().flatten();
    findings.any(|finding| finding["node"] == node && finding.to_string().contains("is stopped and stays down"))
}

fn complains(report: &Value, text: &str) -> bool {
    let list = |key: &str| report[key].as_array().into_iter().flatten();
    let refusals = list("findings").filter(|finding| finding["severity"] == "refusal");
    let complaints = ["verdict", "hint", "attention", "failures", "not_back"].map(|key| &report[key]);
    let mut complaints = complaints.into_iter().chain(refusals);
    complaints.any(|complaint| complaint.to_string().contains(text)) || list("runs").any(|run| complains(run, text))
}

/// Checks that `kbo status` calls no node running that is down, and asks for the recovery that the run has asked for.
fn status(stage: &Stage, seen: &Seen) -> Result<()> {
    let (down, needs_recovery) = (stage.down(), seen.ran.code() == Some(4));
    if down.is_empty() && !needs_recovery {
        return Ok(());
    }
    let ran = stage.kbo.run(&["--json", "status"])?;
    let status = &ran.document()?["data"];
    if needs_recovery && (status["needs_recovery"] != true || ran.code() == Some(0)) {
        bail!("exit code 4, but `kbo status` does not ask for a recovery");
    }
    // Engines and agents may start nodes meanwhile.
    for node in stage.down().iter().filter(|node| down.contains(node)) {
        let mut nodes = status["nodes"].as_array().into_iter().flatten();
        if !nodes.any(|told| told["node"] == node.as_str() && told["state"] != "running") {
            bail!("{node} is down, and `kbo status` does not say so");
        }
    }
    Ok(())
}

/// Runs `kbo recover`. If the store's process is still waiting for its disk, it holds the lock for another moment.
fn recover(stage: &Stage) -> Result<Ran> {
    for _ in 0..15 {
        let ran = stage.kbo.run(&["--json", "recover"])?;
        match ran.code() {
            Some(0 | 7) => return Ok(ran),
            Some(6) => std::thread::sleep(Duration::from_secs(1)),
            code => bail!("`kbo recover` ended with {code:?}"),
        }
    }
    bail!("the store is locked, although kbo is not running")
}

/// Checks the records in the cluster. They must be unchanged, or those of the backup after a successful restore.
fn records(stage: &mut Stage, of: Of, seen: &Seen) -> Result<()> {
    let found = stage.digest()?;
    let was = std::mem::replace(&mut stage.now, found);
    let (is_old, is_restored) = (stage.now == was, stage.now == stage.backed_up);
    let holds = match (of, seen.ran.code()) {
        (Of::Restore | Of::Topics, Some(0 | 7)) => is_restored,
        // Before `kbo recover`, either state is possible.
        (Of::Restore | Of::Topics, None | Some(4)) => is_old || is_restored,
        _ => is_old,
    };
    if !holds {
        let code = seen.ran.code();
        crate::e2e::data::same(&was, &stage.now).with_context(|| {
            format!("exit code {code:?}, but the records are wrong (equal to the backup: {is_restored})")
        })?;
        bail!("exit code {code:?}, but the records are the previous ones");
    }
    Ok(())
}

/// Checks the list of backups. A new one must be listed if, and only if, kbo reported success. All listed backups
/// must be valid.
fn backups(stage: &Stage, of: Of, before: &Before, seen: &Seen) -> Result<()> {
    let listed = stage.listed()?;
    if !listed.contains(&stage.backup) {
        bail!("the last good backup is gone");
    }
    let made: Vec<&String> = listed.difference(&before.listed).collect();
    let is_told = match (of, seen.ran.code()) {
        (Of::Backup | Of::Instant | Of::Rotation, Some(0 | 5 | 7)) => made.len() == 1,
        (Of::Backup | Of::Instant | Of::Rotation, None | Some(4)) => made.len() <= 1,
        // The disk hung in the one call that makes the backup exist, and kbo has said that it cannot know.
        (_, Some(1)) if seen.ran.tells("may still exist") => made.len() <= 1,
        _ => made.is_empty(),
    };
    if !is_told {
        bail!("exit code {:?}, but these backups are new: {made:?}", seen.ran.code());
    }
    stage.kbo.expect(0, &["verify", "--all"])?;
    let old = before.aged.iter().filter(|id| listed.contains(*id));
    made.into_iter().chain(old).try_for_each(|id| stage.forget(id))
}

/// Checks that kbo left nothing on the nodes or in the store. Agents may need a moment to exit.
fn clean(stage: &Stage) -> Result<()> {
    let begun = Instant::now();
    loop {
        let left = stage.leftovers()?;
        if left.is_empty() {
            return Ok(());
        }
        if begun.elapsed() > Duration::from_secs(20) {
            bail!("left behind: {}", left.join("; "));
        }
        std::thread::sleep(Duration::from_millis(500));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::complains;

    #[test]
    fn a_node_counts_as_reported_only_where_a_report_says_what_is_wrong() {
        let routine = json!({
            "nodes": [{"name": "b3"}],
            "findings": [{"severity": "note", "node": "b3"}],
            "verdict": "undone",
        });
        assert!(!complains(&routine, "b3"));
        for report in [
            json!({"attention": ["b3 stays down"]}),
            json!({"failures": [{"node": "b3"}]}),
            json!({"findings": [{"severity": "refusal", "node": "b3"}]}),
            json!({"runs": [{"verdict": "b3 is down"}]}),
        ] {
            assert!(complains(&report, "b3"), "{report}");
        }
    }
}
