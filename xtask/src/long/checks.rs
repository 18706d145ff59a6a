//! What the long tier consists of.

use crate::e2e::{self, single};
use crate::faults::{self, Cell};
use crate::lab::Kind;
use crate::{matrix, unit};

/// The smallest part of the long tier that passes or fails.
pub(super) struct Check {
    /// The row in docs/reliability.md that counts it.
    pub(super) group: &'static str,
    /// Its name in the record. It begins with the group.
    pub(super) name: String,
    /// Seconds that it is taken to need until it has passed once.
    pub(super) guess: u64,
    /// A release touches each subject with one of its checks.
    pub(super) subjects: Vec<String>,
    pub(super) work: Work,
}

impl Check {
    /// Such checks run side by side, as they do in `cargo xtask test`.
    pub(super) fn has_its_own_node(&self) -> bool {
        matches!(self.work, Work::Single(_))
    }
}

/// What a check does.
pub(super) enum Work {
    /// A case on a node of its own.
    Single(single::Case),
    /// A case on six nodes.
    Shared(Kind, e2e::Case),
    /// A cell of the fault matrix.
    Cell(Cell),
    /// Tests of a crate.
    Tests(&'static unit::Long),
    /// Another task of xtask, by its arguments.
    Task(String),
}

/// The simulation plays so many seeds, in ranges that each take minutes.
const SEEDS: u64 = 100_000;
const RANGE: u64 = 2_500;

/// The clusters and disturbances of the instant rounds.
const INSTANT: [&str; 11] = [
    "--rounds 20",
    "--ssh",
    "--kafka 3.9.1",
    "--librdkafka",
    "--kafka 4.1.1 --combined --dynamic-quorum --log-dirs 2 --transactions 1 --rounds 8 --every 1",
    "--kafka 4.1.1 --around kill --rounds 7",
    "--kafka 4.1.1 --around controller --rounds 7",
    "--kafka 4.1.1 --around stop --rounds 7",
    "--around start --rounds 7",
    "--around elect --rounds 7",
    "--around topic --rounds 7",
];

/// The faults that meet the SSH client, or the process that has started it. Their cells are played with both clients.
const OF_CONNECTIONS: [&str; 10] = [
    "agent-corrupt delayed lossy slow",
    "agent-killed",
    "cable-pulled",
    "centre-frozen centre-gone",
    "centre-killed",
    "hangup one-way",
    "interrupted",
    "interrupted-twice",
    "node-rebooted",
    "reset",
];

/// Further tasks, each with a guess of its minutes.
const TASKS: [(&str, u64); 14] = [
    ("manual", 25),
    ("manual --site", 5),
    ("test --suite core", 2),
    ("test --suite s3", 8),
    ("test --suite dist", 5),
    ("test --suite restic", 15),
    ("demo", 8),
    ("stranger", 100),
    ("cross arm64", 50),
    ("cross macos", 25),
    ("damage", 20),
    ("fuzz --minutes 1", 25),
    ("soak --minutes 15", 25),
    ("mutants", 25),
];

/// The subjects of a release beside the faults and phases, each as the beginning of its checks' names. The first that fits counts.
const SUBJECTS: [&str; 16] = [
    "tests ",
    "single a_power_cut_",
    "single engines_",
    "single branches_",
    "single captures_",
    "single ",
    "docker ",
    "ssh ",
    "kubernetes ",
    "seeds ",
    "instant ",
    "matrix ",
    "task manual --site",
    "task manual",
    "task test --suite s3",
    "task test --suite dist",
];

fn subjects(name: &str, work: &Work) -> Vec<String> {
    if let Work::Cell(cell) = work {
        return cell.subjects();
    }
    Vec::from_iter(
        SUBJECTS
            .into_iter()
            .find(|subject| name.starts_with(subject))
            .map(str::to_owned),
    )
}

/// All checks. Those that need the same cluster stand together, so that they share it.
pub(super) fn all() -> Vec<Check> {
    let mut all = vec![];
    let mut add = |group, name: &str, minutes: u64, work| {
        let name = format!("{group} {name}");
        all.push(Check {
            group,
            subjects: subjects(&name, &work),
            name,
            guess: 60 * minutes,
            work,
        });
    };
    for tests in unit::LONG {
        add("tests", &tests.name(), 1, Work::Tests(tests));
    }
    for case in single::long_cases() {
        add("single", case.name, 2, Work::Single(case));
    }
    for kind in [Kind::Docker, Kind::Ssh] {
        for case in e2e::long_cases(kind) {
            add(kind.name(), case.name, 2, Work::Shared(kind, case));
        }
    }
    for cases in e2e::kubernetes::LONG {
        add(
            "kubernetes",
            cases,
            12,
            Work::Task(format!("test --suite kubernetes --case {cases}")),
        );
    }
    for first in (0..SEEDS / RANGE).map(|range| range * RANGE) {
        let task = Work::Task(format!("sim --first {first} --seeds {RANGE}"));
        add("seeds", &format!("{first}..{}", first + RANGE), 5, task);
    }
    for options in INSTANT {
        add("instant", options, 6, Work::Task(format!("instant {options}")));
    }
    for row in matrix::names() {
        add("matrix", &row, 4, Work::Task(format!("matrix --row {row}")));
    }
    for (task, minutes) in TASKS {
        add("task", task, minutes, Work::Task(task.to_owned()));
    }
    for faults in OF_CONNECTIONS {
        let task = format!("faults --openssh --fault {faults}");
        add("task", &task, 20, Work::Task(task.clone()));
    }
    for cell in faults::in_turns(faults::matrix()) {
        add("faults", &cell.name(), 1, Work::Cell(cell));
    }
    all
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::Parser;

    use super::*;

    #[test]
    fn no_two_checks_share_a_name() {
        let all = all();
        let names: BTreeSet<&String> = all.iter().map(|check| &check.name).collect();
        assert_eq!(names.len(), all.len());
    }

    #[test]
    fn every_subject_has_a_check() {
        let touched = BTreeSet::from_iter(all().into_iter().flat_map(|check| check.subjects));
        assert_eq!(SUBJECTS.iter().find(|subject| !touched.contains(**subject)), None);
    }

    #[test]
    fn every_task_is_one_that_xtask_knows() {
        for check in all() {
            if let Work::Task(arguments) = check.work {
                let parsed = crate::Cli::try_parse_from(["xtask"].into_iter().chain(arguments.split(' ')));
                assert!(parsed.is_ok(), "{arguments}");
            }
        }
    }
}
