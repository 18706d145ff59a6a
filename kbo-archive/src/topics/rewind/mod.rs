//! Decides where a restore cuts off the tail of each partition.
//!
//! The decision is made once, from the replica of which all others are made. The nodes get only an offset, so they cannot differ.
//!
//! A cut names the first record that is left out. A batch that it divides is rewritten with its own codec. A cut after the last record
//! leaves the partition whole. One before the first leaves it empty, and its next record gets the offset that the first one had.
//!
//! A cut by time looks at the timestamps of records, and not at those of markers, which come from the broker's clock. So a transaction that
//! commits after that time stays committed, unless a record that is cut off comes before its marker. A transaction that loses its marker
//! gets one that aborts it. A consumer with `read_uncommitted` still sees its records before the cut.

mod compaction;
mod scan;
mod transactions;

use kbo_core::ports::topics::PartitionName;
use kbo_core::preflight::Finding;
use kbo_core::text::some_of;
use kbo_core::topics::{ClusterContents, Until};
use kbo_disk::error::Error;
use scan::Scans;

use super::opened::{Opened, Watch};

/// What speaks against a cut.
#[derive(Debug, Default)]
pub struct Rewind {
    /// For the plan.
    pub findings: Vec<Finding>,
    /// Partitions in which compaction may have removed a value in favour of one that is cut off. They must not be restored.
    pub compacted: Vec<PartitionName>,
}

/// Takes the tails of these topics out of a picture, after [`find_decided`](super::find_decided). Each of their replicas gets its
/// [`Cut`](kbo_core::topics::Cut).
///
/// # Errors
/// Fails if records before a cut are damaged, or an archive cannot be read.
pub fn rewind(
    backup: &dyn Opened,
    contents: &mut ClusterContents,
    topics: &[String],
    until: &Until,
    watch: &Watch<'_>,
) -> Result<Rewind, Error> {
    let mut findings = unknown_partitions(contents, topics, until);
    let mut scans = scan::read(backup, contents, topics, until, watch)?;
    findings.extend(transactions::align(backup, contents, &mut scans, watch)?);
    findings.extend(stragglers(&scans));
    let compacted = compaction::suspects(backup, contents, &scans, watch)?;
    findings.extend(compaction::proviso(backup, &scans).filter(|_| compacted.is_empty()));
    for (name, scan) in scans {
        let topic = contents.topics.get_mut(&name.topic);
        if let Some(held) = topic.and_then(|topic| topic.partitions.get_mut(&name.number)?.held.as_mut()) {
            held.replica = scan.into_replica();
        }
    }
    findings.extend(surprises(contents, topics, until));
    Ok(Rewind { findings, compacted })
}

fn unknown_partitions(contents: &ClusterContents, topics: &[String], until: &Until) -> Vec<Finding> {
    let Until::Offsets(offsets) = until else { return vec![] };
    let refusal = |name: &String| {
        let partitions = &contents.topics.get(name)?.partitions;
        let number = offsets.keys().find(|number| !partitions.contains_key(number))?;
        let finding = Finding::refusal(format!("{name} has no partition {number} in the backup"));
        Some(finding.hint(format!("`kbo topics BACKUP {name}` lists its partitions")))
    };
    topics.iter().filter_map(refusal).collect()
}

/// The warning about records that `kbo cat --until` shows, and that go with the tail.
fn stragglers(scans: &Scans) -> Option<Finding> {
    let affected = scans.iter().filter(|(_, scan)| scan.stragglers > 0);
    let counts: Vec<String> = affected
        .map(|(name, scan)| format!("{} in {name}", scan.stragglers))
        .collect();
    let text = "timestamps are out of order, so records from before that time lie behind the cut and are left out too";
    let hint = "they stay in the backup, where `kbo cat` with --until shows them; an offset cuts at another place";
    (!counts.is_empty()).then(|| Finding::warning(format!("{text}: {}", some_of(&counts))).hint(hint))
}

/// Warnings about cuts that look like a slip.
fn surprises(contents: &ClusterContents, topics: &[String], until: &Until) -> Vec<Finding> {
    let warning = |name: &String| {
        let topic = contents.topics.get(name)?;
        let mut cuts = topic.replicas().filter_map(|replica| replica.cut);
        Some(if cuts.all(|cut| cut.is_empty()) {
            let text = format!("nothing is cut off {name}: it ends before --until {until} in this backup");
            Finding::warning(text)
                .hint("records written since the backup do not come back; a later backup may have them")
        } else if topic.replicas().all(|replica| replica.records == 0) {
            Finding::warning(format!(
                "{name} comes back EMPTY: --until {until} cuts off all its records"
            ))
        } else if matches!(until, Until::Offset(_)) && topic.partitions.len() > 1 {
            let text = format!("offset {until} applies to every partition of {name}");
            Finding::warning(text).hint(format!("--until 0={until} cuts only partition 0"))
        } else {
            return None;
        })
    };
    topics.iter().filter_map(warning).collect()
}
