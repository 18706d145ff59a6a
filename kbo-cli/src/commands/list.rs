//! `kbo list`

use jiff::Timestamp;
use kbo::cli::backups::BackupSummary;
use kbo::cli::text::{ago, clip, counted, human};
use kbo::cli::types::{Check, Fault, Place};

use super::show::or_dash;
use super::{Context, Ended, verify};
use crate::answer::Answer;
use crate::output;
use crate::paint::{Tone, state_tone};

pub(super) async fn run(context: &Context) -> Ended {
    let listing = context.catalog().list().await?;
    let mut warnings = super::readers(context).await;
    output::warnings(&listing.warnings);
    if let Some(damage) = &listing.damage {
        output::error_line(&format!("DAMAGED: {damage}"));
    }
    if !context.global.json {
        show(&listing.backups);
    }
    let is_intact = listing.damage.is_none() && listing.backups.iter().all(|row| row.damage.is_none());
    warnings.extend(listing.warnings.into_iter().chain(listing.damage));
    Ok(Answer::new(verify::outcome(is_intact), &listing.backups).warnings(warnings))
}

fn show(rows: &[BackupSummary]) {
    if rows.is_empty() {
        return output::line("no backups yet");
    }
    let head = ["ID", "STATE", "KIND", "CLUSTER", "NODES", "DOWN", "DATA", "STORED", ""].map(str::to_owned);
    let now = Timestamp::now();
    let body = rows.iter().map(|row| {
        // Its files are whole, but Kafka could not use them.
        let is_of_kafka = |fault: &Fault| fault.check.is_rehearsal() || fault.check == Check::Served;
        let has_failed = row.damage.is_none() && row.faults.iter().any(is_of_kafka);
        let state = if has_failed { "failed" } else { row.state };
        let window = row.window_seconds.map(|seconds| format!("{seconds:.1} s"));
        vec![
            row.id.to_string(),
            format!("{state}{}", if row.pinned { ", pinned" } else { "" }),
            row.kind.to_string(),
            or_dash(row.cluster.as_ref()),
            row.nodes.to_string(),
            or_dash(window.or(row.frozen_ms.map(|frozen| format!("instant, {frozen} ms")))),
            or_dash(row.raw_bytes.map(human)),
            or_dash(row.stored_bytes.map(human)),
            remarks(row, now).join(", "),
        ]
    });
    let table: Vec<Vec<String>> = std::iter::once(head.to_vec()).chain(body).collect();
    output::toned_table(&table, &[4, 5, 6, 7], |column, cell| match column {
        1 => state_tone(cell),
        _ => Tone::Plain,
    });
    if rows.iter().any(|row| row.frozen_ms.is_some()) {
        output::message(
            "instant: the nodes were frozen, not stopped; Kafka recovers from such a backup as after a crash",
        );
    }
}

fn remarks(row: &BackupSummary, now: Timestamp) -> Vec<String> {
    let spared = "last before the cluster was reformatted: kept until `kbo adopt`";
    let other_id = row.cluster_id.as_ref().filter(|_| row.other_cluster_id);
    let companions: Vec<&str> = row.companions.iter().map(kbo::types::NodeName::as_str).collect();
    let facts = [
        row.name.as_ref().map(|name| format!("named {name}")),
        (!companions.is_empty()).then(|| format!("with {}", companions.join(" and "))),
        row.reformatted.map(|at| format!("FIRST AFTER THE REFORMAT of {at:.0}")),
        row.kept_until_adopt.then(|| spared.to_owned()),
        (row.store != Place::Store.as_str()).then(|| format!("in {}", row.store)),
        row.pin_reason.as_ref().map(|reason| format!("pinned: {reason}")),
        row.damage.as_ref().map(|why| format!("DAMAGED: {}", clip(why, 400))),
        other_id.map(|id| format!("OTHER CLUSTER ID {id}")),
        row.unclean.then(|| "NOT STOPPED CLEANLY".to_owned()),
        (!row.source_damage.is_empty()).then(|| "OF DAMAGED DATA".to_owned()),
        (!row.degraded.is_empty()).then(|| format!("degraded: {}", counted(row.degraded.len(), "partition"))),
        (!row.caveats.is_empty()).then(|| counted(row.caveats.len(), "caveat")),
    ];
    let of_content = row.faults.iter().filter(|fault| fault.check.is_of_content());
    let failed = of_content.map(|fault| {
        let what = match &fault.check {
            check if check.is_rehearsal() => "REHEARSAL",
            Check::Served => "RESTORE",
            _ => "DEEP VERIFICATION",
        };
        format!("{what} FAILED {}", ago(fault.since, now))
    });
    let passed = row.last_rehearsal.iter().filter(|last| last.passed);
    let passed = passed.map(|last| format!("rehearsed {}", ago(last.ended, now)));
    let copy = row.damaged_copy.iter();
    let copy = copy.map(|copy| format!("DAMAGED in the {}: {}", copy.store, clip(&copy.damage, 200)));
    let checks = failed.chain(passed).chain(copy);
    facts.into_iter().flatten().chain(checks).collect()
}
