//! The record of what checks have found wrong with one copy of a backup.
//!
//! Whoever reads a backup gives its store a [`Verdict`] ([`BackupStore::note`]). The store keeps the record with the copy, and
//! every listing has it ([`Listed::health`]). So all who ask whether a backup is good get the same answer.
//!
//! Damaged bytes are also recorded by `topics`, `cat`, `diff`, `replay`, and a rotation that reads the backup. Besides `verify`, they are
//! cleared by `restore`, `export`, `drill`, `repository check --read-data` and a `copy` between store and repository, if that reads the
//! whole backup. A lock, an interrupt or a failed node is no fault of the backup. If the record cannot be written, the command only warns.

use std::fmt;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::belonging::Identity;
#[cfg(doc)]
use crate::ports::store::BackupStore;
use crate::ports::store::{Listed, Place, StoreError};
use crate::ports::stream::StreamError;
use crate::rehearsal::Rehearsal;
use crate::run::report::chain;
use crate::text::{clip, counted, one_line};

/// Length of a finding in the record, in characters.
const LONGEST_FINDING: usize = 400;

/// What was tried with a backup. A fault stays until the check that found it has passed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Check {
    /// Every byte was compared with the manifest, as a verification, a restore, an export or a copy does.
    Bytes,
    /// Kafka's files were compared with each other: `kbo verify --deep`.
    Records,
    /// It was restored, and Kafka was asked for its topics and offsets. A rehearsal includes this.
    Served,
    /// Kafka was started on it, and the ends of each partition were read.
    Sample,
    /// Kafka was started on it, and every record was read. This includes a sample.
    Rehearsal,
}

impl Check {
    /// Whether it judges what was backed up. That is the same in all copies, unlike their bytes.
    pub fn is_of_content(self) -> bool {
        self != Self::Bytes
    }

    /// Whether `kbo drill` makes it.
    pub fn is_rehearsal(self) -> bool {
        matches!(self, Self::Sample | Self::Rehearsal)
    }

    fn includes(self, other: Self) -> bool {
        self == other
            || (self, other) == (Self::Rehearsal, Self::Sample)
            || self.is_rehearsal() && other == Self::Served
    }
}

/// The result of one check of one backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    /// What was tried.
    pub check: Check,
    /// The command that tried it, such as `verify` or `restore`.
    pub by: String,
    /// What is wrong, in one line; `None` if the backup has passed.
    pub finding: Option<String>,
    /// Whether the backup may be whole, because it could only not be read. A store records such a verdict only if it cannot read the
    /// backup either: the network or the receiver may have been at fault.
    pub uncertain: bool,
}

impl Verdict {
    /// The whole backup has passed.
    pub fn passed(check: Check, by: &str) -> Self {
        Self {
            check,
            by: by.to_owned(),
            finding: None,
            uncertain: false,
        }
    }

    /// The backup is damaged.
    pub fn failed(check: Check, by: &str, finding: &str) -> Self {
        Self {
            finding: Some(clip(&one_line(finding), LONGEST_FINDING).into_owned()),
            ..Self::passed(check, by)
        }
    }

    /// Reading the backup has failed, for a reason that may lie elsewhere.
    pub fn unread(by: &str, error: &str) -> Self {
        Self {
            uncertain: true,
            ..Self::failed(Check::Bytes, by, error)
        }
    }

    /// Passed without findings; else failed with the first of them, and the number of the others.
    pub fn of(check: Check, by: &str, findings: &[String]) -> Self {
        match findings {
            [] => Self::passed(check, by),
            [only] => Self::failed(check, by, only),
            [first, more @ ..] => {
                let more = counted(more.len(), "more finding");
                Self::failed(check, by, &format!("{first}, and {more}"))
            }
        }
    }

    /// What it says of a backup that all of it was read and passed on, or that this ended in an `error`. A lock, a hang or an interrupt
    /// say nothing.
    pub fn of_reading(by: &str, error: Option<&StoreError>) -> Option<Self> {
        match error {
            None => Some(Self::passed(Check::Bytes, by)),
            Some(error @ StoreError::Format { .. }) => Some(Self::failed(Check::Bytes, by, &chain(error))),
            Some(error @ (StoreError::Io { .. } | StoreError::Stream(StreamError::Io { .. }))) => {
                Some(Self::unread(by, &chain(error)))
            }
            Some(_) => None,
        }
    }

    /// What a rehearsal says of the content of its backup.
    pub fn of_rehearsal(rehearsal: &Rehearsal) -> Self {
        let check = if rehearsal.sampled {
            Check::Sample
        } else {
            Check::Rehearsal
        };
        if rehearsal.findings.is_empty() && !rehearsal.has_passed() {
            return Self::failed(check, "drill", "the cluster never became operational");
        }
        Self::of(check, "drill", &rehearsal.findings)
    }
}

/// A check that a copy has failed, and has not passed since.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fault {
    /// What was tried.
    pub check: Check,
    /// The command that found it.
    pub by: String,
    /// When it was found first.
    pub since: Timestamp,
    /// What is wrong, in one line.
    pub finding: String,
    /// Whether the copy could only not be read. It does not count as good, but no rotation deletes it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub uncertain: bool,
}

impl Fault {
    /// The verdict that gives another copy the same fault.
    pub fn verdict(&self) -> Verdict {
        Verdict {
            uncertain: self.uncertain,
            ..Verdict::failed(self.check, &self.by, &self.finding)
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Anybody may have written the record.
        let (finding, by) = (one_line(&self.finding), one_line(&self.by));
        write!(f, "{finding} (found by kbo {by} at {:.0})", self.since)
    }
}

/// The faults of one copy of a backup, at most one for each check. A copy that nobody has checked has none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Health {
    faults: Vec<Fault>,
}

impl Health {
    /// Records a verdict. Returns whether that has changed the record: a store writes nothing otherwise.
    pub fn take(&mut self, verdict: &Verdict, now: Timestamp) -> bool {
        let known = self.faults.len();
        let Some(finding) = &verdict.finding else {
            self.faults.retain(|fault| !verdict.check.includes(fault.check));
            return self.faults.len() < known;
        };
        // Damage that was seen is not made doubtful by a read that fails.
        let stands = |fault: &Fault| fault.check == verdict.check && (!fault.uncertain || verdict.uncertain);
        if self.faults.iter().any(stands) {
            return false;
        }
        self.faults.retain(|fault| fault.check != verdict.check);
        self.faults.push(Fault {
            check: verdict.check,
            by: verdict.by.clone(),
            since: now,
            finding: finding.clone(),
            uncertain: verdict.uncertain,
        });
        self.faults.sort_by_key(|fault| fault.check);
        true
    }

    /// All faults, that of the bytes first.
    pub fn faults(&self) -> &[Fault] {
        &self.faults
    }

    /// Why the copy cannot be restored, if a check has found that.
    pub fn of_bytes(&self) -> Option<&Fault> {
        self.faults.iter().find(|fault| !fault.check.is_of_content())
    }

    /// The faults that all copies of the backup share.
    pub fn of_content(&self) -> impl Iterator<Item = &Fault> {
        self.faults.iter().filter(|fault| fault.check.is_of_content())
    }

    /// Whether the copy cannot be read, and may be whole.
    pub fn is_uncertain(&self) -> bool {
        self.of_bytes().is_some_and(|fault| fault.uncertain)
    }
}

/// The backups of the cluster, newest first. One without a manifest may be among them.
pub fn ours<'a>(listed: &'a [Listed], identity: &'a Identity) -> impl Iterator<Item = &'a Listed> {
    let is_ours = |backup: &&Listed| identity.owns(backup) || backup.manifest.is_err();
    listed.iter().rev().filter(is_ours)
}

/// Every damaged copy in the store and the repository: its backup, its place, and what is wrong.
pub fn damaged_copies<'a>(
    listed: &'a [Listed],
    identity: &'a Identity,
) -> impl Iterator<Item = (&'a Listed, Place, String)> {
    ours(listed, identity).flat_map(|backup| {
        let places = match backup.place {
            Place::Both { added } => vec![Place::Store, Place::Repository { added }],
            place => vec![place],
        };
        let listed = places.into_iter().filter_map(|place| Some((place, backup.damage()?)));
        let copies = listed.chain(backup.worse_copy.clone());
        copies.map(move |(place, why)| (backup, place, why))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHECKS: [Check; 5] = [
        Check::Bytes,
        Check::Records,
        Check::Served,
        Check::Sample,
        Check::Rehearsal,
    ];
    const NOW: Timestamp = Timestamp::UNIX_EPOCH;

    #[test]
    fn only_a_check_that_is_as_strong_clears_a_fault() {
        for (failed, passed) in CHECKS.into_iter().flat_map(|one| CHECKS.map(|other| (one, other))) {
            let mut health = Health::default();
            assert!(health.take(&Verdict::failed(failed, "verify", "cut"), NOW));
            let clears = failed == passed
                || matches!(
                    (failed, passed),
                    (Check::Served, Check::Sample) | (Check::Served | Check::Sample, Check::Rehearsal)
                );
            assert_eq!(health.take(&Verdict::passed(passed, "verify"), NOW), clears);
            assert_eq!(health.faults().is_empty(), clears, "{passed:?} after {failed:?}");
        }
    }

    #[test]
    fn damage_replaces_a_failed_read_and_nothing_replaces_damage() {
        let (unread, damaged) = (
            Verdict::unread("export", "denied"),
            Verdict::failed(Check::Bytes, "verify", "cut"),
        );
        let mut health = Health::default();
        assert!(health.take(&unread, NOW) && health.is_uncertain());
        assert!(health.take(&damaged, NOW) && !health.is_uncertain());
        assert!(!health.take(&unread, NOW) && !health.take(&damaged, NOW));
    }
}
