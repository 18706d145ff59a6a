//! What transactions had made of a topic's records, and the latest number of each key, held against what a restore gave back.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;

use super::history::{Place, partition, violation};

/// What the clients were told.
#[derive(Debug, Default)]
pub(super) struct Acknowledged {
    /// Up to where transactions had committed what they had read, and when the answer came.
    transactions: Vec<(Place, i64)>,
    /// Keys with a number that was written for them, and when the answer came.
    latest: Vec<(i32, i64, i64)>,
}

/// What a restored cluster holds.
#[derive(Debug, Default)]
pub(super) struct Held {
    /// Up to where transactions have committed what they had read.
    commits: BTreeMap<i32, i64>,
    /// For each of the topics that they write to, the places that its committed records were made of.
    outputs: BTreeMap<i64, Vec<Place>>,
    /// Partitions of those topics in which a transaction hangs.
    hanging: Vec<Place>,
    latest: BTreeMap<i32, i64>,
}

impl Acknowledged {
    /// Takes a line of the client's log; false where it is none of these.
    pub(super) fn takes(&mut self, kind: &str, numbers: &[i64]) -> Result<bool> {
        match (kind, numbers) {
            ("t", &[at, offset, time]) => self.transactions.push(((partition(at)?, offset), time)),
            ("k", &[key, number, time]) => self.latest.push((i32::try_from(key)?, number, time)),
            _ => return Ok(false),
        }
        Ok(true)
    }
}

impl Held {
    /// The same for what is there.
    pub(super) fn takes(&mut self, kind: &str, numbers: &[i64]) -> Result<bool> {
        match (kind, numbers) {
            ("t", &[at, offset]) => drop(self.commits.insert(partition(at)?, offset)),
            ("o", &[which, at, offset]) => self.outputs.entry(which).or_default().push((partition(at)?, offset)),
            ("h", &[which, at]) => self.hanging.push((partition(at)?, which)),
            ("k", &[key, number]) => drop(self.latest.insert(i32::try_from(key)?, number)),
            _ => return Ok(false),
        }
        Ok(true)
    }
}

/// How many records were held against each other, and what did not hold.
pub(super) fn check(told: &Acknowledged, held: &Held, instant: i64) -> (usize, Vec<String>) {
    let (outputs, torn) = transactions(told, held, instant);
    let (keys, stale) = latest(told, held, instant);
    (outputs + keys, [torn, stale].concat())
}

/// Exactly once: what was read up to the committed offset, and nothing else, is in both topics, each record a single time.
fn transactions(told: &Acknowledged, held: &Held, instant: i64) -> (usize, Vec<String>) {
    let committed = |at: i32| held.commits.get(&at).copied().unwrap_or(0);
    let due = told.transactions.iter().filter(|(_, time)| *time <= instant);
    let behind: BTreeSet<Place> = due
        .map(|(place, _)| *place)
        .filter(|(at, offset)| committed(*at) < *offset)
        .collect();
    let wanted: BTreeSet<Place> = held
        .commits
        .iter()
        .flat_map(|(at, end)| (0..*end).map(|offset| (*at, offset)))
        .collect();
    let (mut missing, mut extra, mut doubled, mut count) = (vec![], vec![], vec![], 0);
    let nothing = vec![];
    // Both topics, be there anything in them or not.
    for which in [0, 1] {
        let places = held.outputs.get(&which).unwrap_or(&nothing);
        let mut there = BTreeSet::new();
        doubled.extend(places.iter().copied().filter(|place| !there.insert(*place)));
        missing.extend(wanted.difference(&there).copied());
        extra.extend(there.difference(&wanted).copied());
        count += places.len();
    }
    let behind: Vec<Place> = behind.into_iter().collect();
    let told = [
        ("transactions acknowledged and lost", &behind),
        ("records that committed transactions lack", &missing),
        ("records of transactions whose offsets are not committed", &extra),
        ("records written by two transactions", &doubled),
        ("partitions in which a transaction hangs", &held.hanging),
    ];
    (
        count,
        told.into_iter()
            .filter_map(|(what, places)| violation(what, places))
            .collect(),
    )
}

/// Each key has the last number that was acknowledged for it, or a later one.
fn latest(told: &Acknowledged, held: &Held, instant: i64) -> (usize, Vec<String>) {
    let (mut due, mut written) = (BTreeMap::new(), BTreeSet::new());
    for (key, number, time) in &told.latest {
        written.insert((*key, *number));
        if *time <= instant {
            let last: &mut i64 = due.entry(*key).or_insert(*number);
            *last = (*last).max(*number);
        }
    }
    let stale: Vec<Place> = due
        .iter()
        .map(|(key, number)| (*key, *number))
        .filter(|(key, number)| held.latest.get(key).is_none_or(|there| there < number))
        .collect();
    let there = held.latest.iter().map(|(key, number)| (*key, *number));
    let different: Vec<Place> = there.filter(|place| !written.contains(place)).collect();
    let told = [
        ("keys lost, or older than acknowledged", &stale),
        ("keys with what was never written for them", &different),
    ];
    (
        due.len(),
        told.into_iter()
            .filter_map(|(what, places)| violation(what, places))
            .collect(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// By the instant 300, two transactions of partition 0 up to 2 and 3, and keys 7 and 8; one more of each after it.
    const TOLD: &str = "t 0 2 100\nt 0 3 200\nk 7 10 100\nk 7 20 200\nk 8 30 300\nt 0 5 400\nk 7 40 400";

    /// What must be there by then, as a restore may give it back.
    const HELD: &str = "t 0 3\no 0 0 0\no 0 0 1\no 0 0 2\no 1 0 2\no 1 0 0\no 1 0 1\nk 7 20\nk 8 30";

    fn checked(held: &str) -> (usize, Vec<String>) {
        let lines = |text: &str| -> Vec<(String, Vec<i64>)> {
            let line = |line: &str| {
                let mut words = line.split(' ');
                let kind = words.next().unwrap().to_owned();
                (kind, words.map(|word| word.parse().unwrap()).collect())
            };
            text.lines().map(line).collect()
        };
        let (mut all, mut there) = (Acknowledged::default(), Held::default());
        for (kind, numbers) in lines(TOLD) {
            assert!(all.takes(&kind, &numbers).unwrap(), "{kind}");
        }
        for (kind, numbers) in lines(held) {
            assert!(there.takes(&kind, &numbers).unwrap(), "{kind}");
        }
        check(&all, &there, 300)
    }

    #[test]
    fn what_was_under_way_is_there_as_a_whole_or_not_at_all() {
        assert_eq!(checked(HELD), (8, vec![]));
        let more = "\nt 0 5\no 0 0 3\no 0 0 4\no 1 0 3\no 1 0 4\nk 7 40";
        assert_eq!(checked(&format!("{HELD}{more}")), (12, vec![]));
    }

    #[test]
    fn each_kind_of_damage_is_told() {
        for (change, told) in [
            (("t 0 3", "t 0 2"), "1 transactions acknowledged and lost: 0@3"),
            (("o 1 0 1\n", ""), "1 records that committed transactions lack: 0@1"),
            (
                ("o 0 0 0", "o 0 0 0\no 0 0 3"),
                "1 records of transactions whose offsets are not committed: 0@3",
            ),
            (
                ("o 0 0 0", "o 0 0 0\no 0 0 0"),
                "1 records written by two transactions: 0@0",
            ),
            (
                ("k 8 30", "k 8 30\nh 1 2"),
                "1 partitions in which a transaction hangs: 2@1",
            ),
            (("k 7 20", "k 7 10"), "1 keys lost, or older than acknowledged: 7@20"),
            (("\nk 8 30", ""), "1 keys lost, or older than acknowledged: 8@30"),
            (
                ("k 7 20", "k 7 30"),
                "1 keys with what was never written for them: 7@30",
            ),
        ] {
            let (_, violations) = checked(&HELD.replace(change.0, change.1));
            assert!(
                violations.iter().any(|violation| violation == told),
                "{told}: {violations:?}"
            );
        }
    }
}
