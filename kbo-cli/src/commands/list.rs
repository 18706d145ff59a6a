//! `kbo list`

use jiff::Timestamp;
use kbo_core::belonging::{Belonging, Identity};
use kbo_core::health::{Check, Fault};
use kbo_core::ids::ClusterId;
use kbo_core::manifest::BackupKind;
use kbo_core::orchestrator::condition;
use kbo_core::ports::store::{Listed, Place};
use kbo_core::retention::Condition;
use kbo_core::text::{ago, clip, human};
use serde::Serialize;

use super::reformats::Reformat;
use super::rehearsed::{Rehearsals, Rehearsed};
use super::{Context, Ended, Outcome};
use crate::answer::Answer;
use crate::output;
use crate::paint::{Tone, state_tone};

/// A backup in a listing, for `--json`.
#[derive(Serialize)]
pub(super) struct Row {
    id: String,
    kind: BackupKind,
    /// Where it is stored: store, repository, or both.
    store: &'static str,
    pinned: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pin_reason: Option<String>,
    #[serde(flatten)]
    reformat: Reformat,
    cluster: Option<String>,
    cluster_id: Option<ClusterId>,
    /// Whether the backup has another cluster id than the cluster with its name has now. Such a backup is never
    /// `latest`, and the cluster's rotation ignores it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    other_cluster_id: bool,
    /// Whether the backup can be relied on: complete, from undamaged data, with all nodes stopped cleanly.
    good: bool,
    /// The condition in one word: good, unclean or damaged.
    state: &'static str,
    created: Option<Timestamp>,
    nodes: usize,
    window_seconds: Option<f64>,
    /// For an instant backup: how long the cluster was frozen.
    #[serde(skip_serializing_if = "Option::is_none")]
    frozen_ms: Option<u64>,
    raw_bytes: Option<u64>,
    stored_bytes: Option<u64>,
    caveats: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    degraded: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    damage: Option<String>,
    /// The checks that it has failed, and has not passed since.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    faults: Vec<Fault>,
    /// Its copy in the other store, if that one is damaged and this one is not.
    #[serde(skip_serializing_if = "Option::is_none")]
    damaged_copy: Option<DamagedCopy>,
    /// Damage in the source data.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    source_damage: Vec<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    unclean: bool,
    /// The last rehearsal of this backup; null if none is recorded.
    last_rehearsal: Option<Rehearsed>,
}

#[derive(Serialize)]
struct DamagedCopy {
    store: &'static str,
    damage: String,
}

impl Row {
    pub(super) fn of(listed: &Listed, identity: &Identity, rehearsals: &Rehearsals) -> Self {
        let manifest = listed.manifest.as_ref().ok();
        Self {
            id: listed.id.to_string(),
            kind: listed.kind,
            store: listed.place.as_str(),
            pinned: listed.pinned,
            pin_reason: listed.pin.as_ref().and_then(|pin| pin.reason.clone()),
            reformat: Reformat::default(),
            cluster: manifest.map(|manifest| manifest.cluster.to_string()),
            cluster_id: manifest.and_then(|manifest| manifest.cluster_id.clone()),
            other_cluster_id: manifest.is_some_and(|manifest| matches!(identity.of(manifest), Belonging::OtherId(_))),
            good: condition(listed) == Condition::Good,
            state: condition(listed).as_str(),
            created: manifest.map(|manifest| manifest.created),
            nodes: manifest.map_or(0, |manifest| manifest.nodes.len()),
            window_seconds: manifest
                .and_then(|manifest| manifest.window)
                .map(|window| window.seconds),
            frozen_ms: manifest.and_then(|manifest| Some(manifest.consistency.fence()?.longest_ms())),
            raw_bytes: manifest.map(kbo_core::manifest::Manifest::raw_bytes),
            stored_bytes: listed.stored_bytes(),
            caveats: manifest.map(|manifest| manifest.caveats.clone()).unwrap_or_default(),
            degraded: manifest.map(|manifest| manifest.degraded.clone()).unwrap_or_default(),
            damage: listed.manifest.as_ref().err().or(listed.missing.as_ref()).cloned(),
            faults: listed.health.faults().to_vec(),
            damaged_copy: listed.worse_copy.clone().map(|(place, damage)| DamagedCopy {
                store: place.as_str(),
                damage,
            }),
            source_damage: manifest
                .map(|manifest| manifest.source_damage().into_iter().map(str::to_owned).collect())
                .unwrap_or_default(),
            unclean: manifest.is_some_and(kbo_core::manifest::Manifest::is_unclean),
            last_rehearsal: rehearsals.of(&listed.id),
        }
    }

    /// What the record of its health adds to `damage`, and its last rehearsal.
    fn checks(&self, now: Timestamp) -> Vec<String> {
        let of_content = self.faults.iter().filter(|fault| fault.check.is_of_content());
        let failed = of_content.map(|fault| {
            let what = if fault.check.is_rehearsal() {
                "REHEARSAL"
            } else if fault.check == Check::Served {
                "RESTORE"
            } else {
                "DEEP VERIFICATION"
            };
            format!("{what} FAILED {}", ago(fault.since, now))
        });
        let passed = self.last_rehearsal.iter().filter(|last| last.passed);
        let passed = passed.map(|last| format!("rehearsed {}", ago(last.ended, now)));
        let copy = self.damaged_copy.iter();
        let copy = copy.map(|copy| format!("DAMAGED in the {}: {}", copy.store, clip(&copy.damage, 200)));
        failed.chain(passed).chain(copy).collect()
    }
}

pub(super) async fn run(context: &Context) -> Ended {
    let cluster = &context.cluster;
    let listed = cluster.backups().await?;
    let mut warnings = super::readers(context).await;
    let rehearsals = Rehearsals::told(context, &mut warnings).await;
    // If the cluster id is unknown, the backups are listed nevertheless, with the reason.
    let (identity, unknown) = match cluster.identity(&listed).await {
        Ok(identity) => (identity, None),
        Err(error) => {
            let identity = Identity {
                name: cluster.name().clone(),
                id: context.config().cluster_id.clone(),
            };
            (identity, Some(error))
        }
    };
    if let Some(error) = &unknown {
        output::error_line(&format!("DAMAGED: {error}"));
    }
    let mut rows: Vec<Row> = listed
        .iter()
        .map(|backup| Row::of(backup, &identity, &rehearsals))
        .collect();
    let reformats = Reformat::of_all(context, &listed, &identity).await;
    for row in &mut rows {
        row.reformat = reformats.get(&row.id).copied().unwrap_or_default();
    }
    let damaged = rows.iter().any(|row| row.damage.is_some());
    if !context.global.json {
        show(&rows);
    }
    let outcome = match damaged || unknown.is_some() {
        true => Outcome::Damaged,
        false => Outcome::Done,
    };
    let unknown = unknown.map(|error| error.message);
    Ok(Answer::new(outcome, &rows).warnings(warnings.into_iter().chain(unknown).collect()))
}

fn show(rows: &[Row]) {
    if rows.is_empty() {
        output::line("no backups yet");
        return;
    }
    let head = ["ID", "STATE", "KIND", "CLUSTER", "NODES", "DOWN", "DATA", "STORED", ""]
        .map(str::to_owned)
        .to_vec();
    let now = Timestamp::now();
    let body = rows.iter().map(|row| {
        let mut remarks: Vec<String> = row.reformat.remarks().collect();
        remarks.extend((row.store != Place::Store.as_str()).then(|| format!("in {}", row.store)));
        remarks.extend(row.pin_reason.iter().map(|reason| format!("pinned: {reason}")));
        remarks.extend(
            row.damage
                .iter()
                .map(|damage| format!("DAMAGED: {}", clip(damage, 400))),
        );
        if let (true, Some(id)) = (row.other_cluster_id, &row.cluster_id) {
            remarks.push(format!("OTHER CLUSTER ID {id}"));
        }
        if row.unclean {
            remarks.push("NOT STOPPED CLEANLY".to_owned());
        }
        if !row.source_damage.is_empty() {
            remarks.push("OF DAMAGED DATA".to_owned());
        }
        if !row.degraded.is_empty() {
            remarks.push(format!("degraded: {} partitions", row.degraded.len()));
        }
        if !row.caveats.is_empty() {
            remarks.push(format!("{} caveats", row.caveats.len()));
        }
        remarks.extend(row.checks(now));
        // Its files are whole, but Kafka could not use them.
        let has_failed = row.damage.is_none()
            && row
                .faults
                .iter()
                .any(|fault| fault.check.is_rehearsal() || fault.check == Check::Served);
        let state = if has_failed { "failed" } else { row.state };
        let size = |bytes: Option<u64>| bytes.map_or_else(|| "-".to_owned(), human);
        vec![
            row.id.clone(),
            format!("{state}{}", if row.pinned { ", pinned" } else { "" }),
            row.kind.to_string(),
            row.cluster.clone().unwrap_or_else(|| "-".to_owned()),
            row.nodes.to_string(),
            match (row.window_seconds, row.frozen_ms) {
                (Some(seconds), _) => format!("{seconds:.1} s"),
                (None, Some(frozen)) => format!("instant, {frozen} ms"),
                (None, None) => "-".to_owned(),
            },
            size(row.raw_bytes),
            size(row.stored_bytes),
            remarks.join(", "),
        ]
    });
    let table: Vec<Vec<String>> = std::iter::once(head).chain(body).collect();
    output::toned_table(&table, &[4, 5, 6, 7], |column, cell| match column {
        1 => state_tone(cell),
        _ => Tone::Plain,
    });
    if rows.iter().any(|row| row.frozen_ms.is_some()) {
        output::line("instant: the nodes were frozen, not stopped; Kafka recovers from such a backup as after a crash");
    }
}
