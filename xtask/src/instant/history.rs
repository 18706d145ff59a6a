//! Compares what the cluster had acknowledged to its clients with the state after a restore.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, bail};
use serde::{Deserialize, Serialize};

use super::derived;

/// Partition and offset.
pub(super) type Place = (i32, i64);

/// All acknowledgements that the clients received, as logged by the lab's `log-acks`. Times are microseconds since
/// 1970.
#[derive(Debug, Default)]
pub(crate) struct Acks {
    /// Position and number of each record, with the time of the acknowledgement.
    records: Vec<(Place, i64, i64)>,
    /// Offsets committed by the group, with the time of the acknowledgement.
    commits: Vec<(Place, i64)>,
    derived: derived::Acknowledged,
}

/// Contents of a topic and its group, as logged by the lab's `log-records`.
#[derive(Debug, Default)]
pub(super) struct TopicContents {
    /// Record numbers by position. A negative number means that `log-acks` never wrote this value.
    records: BTreeMap<Place, i64>,
    ends: BTreeMap<i32, i64>,
    commits: BTreeMap<i32, i64>,
    derived: derived::Held,
}

/// Result of the comparison.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Checked {
    /// Records that had been acknowledged when all nodes were frozen.
    pub(crate) records: usize,
    /// Further records: those that were in flight at that time and were kept.
    pub(super) on_their_way: usize,
    /// Everything that is wrong, as text.
    pub(crate) violations: Vec<String>,
}

impl Checked {
    /// Adds the result of other clients.
    pub(super) fn add(&mut self, other: Self) {
        self.records += other.records;
        self.on_their_way += other.on_their_way;
        self.violations.extend(other.violations);
    }
}

/// Parses a log: a letter and several numbers on each line. Ignores an incomplete last line.
fn lines(path: &Path) -> Result<Vec<(String, Vec<i64>)>> {
    let text = fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?;
    parse(&text).with_context(|| format!("{} is not a log of the lab's client", path.display()))
}

fn parse(text: &str) -> Result<Vec<(String, Vec<i64>)>> {
    let whole = text.rsplit_once('\n').map_or("", |(whole, _)| whole);
    let line = |line: &str| {
        let mut words = line.split(' ');
        let kind = words.next().unwrap_or_default().to_owned();
        let numbers = words.map(str::parse).collect::<Result<_, _>>();
        Ok((kind, numbers.with_context(|| format!("{line:?}"))?))
    };
    whole.lines().map(line).collect()
}

pub(super) fn partition(number: i64) -> Result<i32> {
    i32::try_from(number).with_context(|| format!("{number} is not a partition"))
}

impl Acks {
    /// Reads the log. The client may still be writing to it.
    pub(crate) fn read(path: &Path) -> Result<Self> {
        Self::of(lines(path)?)
    }

    fn of(lines: Vec<(String, Vec<i64>)>) -> Result<Self> {
        let mut acks = Self::default();
        for (kind, numbers) in lines {
            match (kind.as_str(), numbers.as_slice()) {
                ("r", &[at, offset, number, time]) => acks.records.push(((partition(at)?, offset), number, time)),
                ("c", &[at, offset, time]) => acks.commits.push(((partition(at)?, offset), time)),
                (kind, numbers) if acks.derived.takes(kind, numbers)? => {}
                other => bail!("{other:?} is not an acknowledgement"),
            }
        }
        Ok(acks)
    }

    /// Returns the longest time in milliseconds that a partition went without an acknowledgement. Only counts gaps
    /// that overlap the given period.
    pub(crate) fn longest_gap(&self, from: i64, to: i64) -> u64 {
        self.longest_gap_and_when(from, to).0
    }

    /// The same, and when it began.
    pub(crate) fn longest_gap_and_when(&self, from: i64, to: i64) -> (u64, i64) {
        let (gaps, last) = self.gaps(from, to);
        // A partition without a later acknowledgement is still waiting.
        let waiting = last.values().map(|time| (to - time, *time));
        let (longest, begun) = gaps.into_iter().chain(waiting).max().unwrap_or((0, from));
        (u64::try_from(longest / 1000).unwrap_or(0), begun)
    }

    /// The time in milliseconds within which 99 of 100 acknowledgements followed the one before them in their partition.
    pub(crate) fn usual_gap(&self, from: i64, to: i64) -> u64 {
        let (mut gaps, _) = self.gaps(from, to);
        gaps.sort_unstable();
        let usual = gaps.get(gaps.len() * 99 / 100).map_or(0, |(gap, _)| *gap);
        u64::try_from(usual / 1000).unwrap_or(0)
    }

    /// The times between two acknowledgements of a partition that touch a span of time, each with its beginning, and when each
    /// partition had its last one.
    fn gaps(&self, from: i64, to: i64) -> (Vec<(i64, i64)>, BTreeMap<i32, i64>) {
        let (mut gaps, mut last) = (vec![], BTreeMap::new());
        for ((partition, _), _, time) in &self.records {
            if let Some(before) = last.insert(*partition, *time)
                && *time >= from
                && before <= to
            {
                gaps.push((time - before, before));
            }
        }
        (gaps, last)
    }
}

impl TopicContents {
    pub(super) fn read(path: &Path) -> Result<Self> {
        Self::of(lines(path)?)
    }

    fn of(lines: Vec<(String, Vec<i64>)>) -> Result<Self> {
        let mut found = Self::default();
        for (kind, numbers) in lines {
            match (kind.as_str(), numbers.as_slice()) {
                ("r", &[at, offset, number]) => drop(found.records.insert((partition(at)?, offset), number)),
                ("e", &[at, end]) => drop(found.ends.insert(partition(at)?, end)),
                ("c", &[at, offset]) => drop(found.commits.insert(partition(at)?, offset)),
                (kind, numbers) if found.derived.takes(kind, numbers)? => {}
                other => bail!("{other:?} is not a valid entry"),
            }
        }
        Ok(found)
    }
}

/// Compares the state after a restore with what had been acknowledged at the time `instant`.
///
/// All of it must exist. A client that received an acknowledgement before the first node was thawed was answered
/// before that node was frozen. Records in flight may exist, but only once and unchanged.
///
/// # Errors
/// Fails if nothing had been acknowledged by then, because there would be nothing to check.
pub(super) fn check(acks: &Acks, found: &TopicContents, instant: i64) -> Result<Checked> {
    let due = || acks.records.iter().filter(|(_, _, time)| *time <= instant);
    let mut committed: BTreeMap<i32, i64> = BTreeMap::new();
    for ((partition, offset), _) in acks.commits.iter().filter(|(_, time)| *time <= instant) {
        let last = committed.entry(*partition).or_default();
        *last = (*last).max(*offset);
    }
    if due().next().is_none() || committed.is_empty() {
        bail!("nothing had been acknowledged when the nodes were frozen, so there is nothing to check");
    }
    let lost: Vec<Place> = due()
        .map(|(place, _, _)| *place)
        .filter(|place| !found.records.contains_key(place))
        .collect();
    let written: BTreeMap<Place, i64> = acks
        .records
        .iter()
        .map(|(place, number, _)| (*place, *number))
        .collect();
    let (mut different, mut doubled, mut seen) = (vec![], vec![], BTreeSet::new());
    for (place, number) in &found.records {
        if *number < 0 || written.get(place).is_some_and(|written| written != number) {
            different.push(*place);
        } else if !seen.insert(number) {
            doubled.push(*place);
        }
    }
    let group = |partition: &i32| found.commits.get(partition).copied().unwrap_or(0);
    let behind = committed
        .iter()
        .filter(|(partition, offset)| group(partition) < **offset);
    let behind: Vec<Place> = behind.map(|(partition, _)| (*partition, group(partition))).collect();
    let end = |partition: &i32| found.ends.get(partition).copied().unwrap_or(0);
    let beyond = found
        .commits
        .iter()
        .filter(|(partition, offset)| **offset > end(partition));
    let beyond: Vec<Place> = beyond.map(|(partition, offset)| (*partition, *offset)).collect();

    let records = due().count();
    let (derived, more) = derived::check(&acks.derived, &found.derived, instant);
    let told = [
        ("acknowledged records lost", lost.as_slice()),
        ("records with wrong content", &different),
        ("duplicate records", &doubled),
        ("group offsets behind the last acknowledged commit", &behind),
        ("group offsets past the end", &beyond),
    ];
    Ok(Checked {
        records: records + derived,
        on_their_way: found.records.len() - (records - lost.len()),
        violations: told
            .into_iter()
            .filter_map(|(what, places)| violation(what, places))
            .chain(more)
            .collect(),
    })
}

/// Returns the number of affected positions, and the first five as `PARTITION@OFFSET`.
pub(super) fn violation(what: &str, places: &[Place]) -> Option<String> {
    let first = places
        .iter()
        .take(5)
        .map(|(partition, offset)| format!("{partition}@{offset}"));
    let first = first.collect::<Vec<_>>().join(", ");
    (!places.is_empty()).then(|| format!("{} {what}: {first}", places.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// By time 300, three records have been acknowledged, and offset 1 has been committed. Later, another record and
    /// offset 3 follow.
    const ACKS: &str = "r 0 0 0 100\nr 1 0 1 200\nc 0 1 250\nr 0 1 2 300\nr 1 1 3 400\nc 0 3 400\nr 0 2 4 9";

    fn checked(found: &str) -> Checked {
        let acks = Acks::of(parse(ACKS).unwrap()).unwrap();
        check(&acks, &TopicContents::of(parse(found).unwrap()).unwrap(), 300).unwrap()
    }

    #[test]
    fn what_was_acknowledged_must_be_there_and_what_was_on_its_way_may() {
        let held = |records, on_their_way| Checked {
            records,
            on_their_way,
            violations: vec![],
        };
        let least = "e 0 2\ne 1 1\nc 0 1\nr 0 0 0\nr 0 1 2\nr 1 0 1\n";
        assert_eq!(checked(least), held(3, 0));
        let more = "e 0 3\ne 1 2\nc 0 3\nr 0 0 0\nr 0 1 2\nr 1 0 1\nr 1 1 3\nr 0 2 4\n";
        assert_eq!(checked(more), held(3, 2));
    }

    #[test]
    fn each_kind_of_damage_is_told() {
        for (found, told) in [
            (
                "e 0 2\ne 1 1\nc 0 1\nr 0 0 0\nr 1 0 1\n",
                "1 acknowledged records lost: 0@1",
            ),
            (
                "e 0 2\ne 1 1\nc 0 1\nr 0 0 0\nr 0 1 7\nr 1 0 1\n",
                "1 records with wrong content: 0@1",
            ),
            (
                "e 0 2\ne 1 1\nc 0 1\nr 0 0 -1\nr 0 1 2\nr 1 0 1\n",
                "1 records with wrong content: 0@0",
            ),
            (
                "e 0 3\ne 1 1\nc 0 1\nr 0 0 0\nr 0 1 2\nr 1 0 1\nr 0 2 1\n",
                "1 duplicate records: 1@0",
            ),
            // A record acknowledged after the instant may be missing, but nothing else may take its place.
            (
                "e 0 2\ne 1 2\nc 0 1\nr 0 0 0\nr 0 1 2\nr 1 0 1\nr 1 1 8\n",
                "1 records with wrong content: 1@1",
            ),
            (
                "e 0 2\ne 1 1\nr 0 0 0\nr 0 1 2\nr 1 0 1\n",
                "1 group offsets behind the last acknowledged commit: 0@0",
            ),
            (
                "e 0 2\ne 1 1\nc 0 3\nr 0 0 0\nr 0 1 2\nr 1 0 1\n",
                "1 group offsets past the end: 0@3",
            ),
        ] {
            assert_eq!(checked(found).violations, [told], "{found}");
        }
    }

    #[test]
    fn where_nothing_was_acknowledged_nothing_is_called_checked() {
        let acks = Acks::of(parse(ACKS).unwrap()).unwrap();
        assert!(check(&acks, &TopicContents::default(), 50).is_err());
        assert!(check(&Acks::default(), &TopicContents::default(), 300).is_err());
        assert!(parse("r 0 x\n").is_err());
        assert!(Acks::of(parse("r 0 1\n").unwrap()).is_err());
    }

    #[test]
    fn the_longest_wait_is_that_of_one_partition_and_of_the_time_asked_for() {
        let text = "r 0 0 0 0\nr 1 0 1 50000\nr 0 1 2 100000\nr 1 1 3 120000\nr 0 2 4 900000\nr 1 2 5 910000\n";
        let acks = Acks::of(parse(text).unwrap()).unwrap();
        assert_eq!(acks.longest_gap(200_000, 800_000), 800);
        assert_eq!(acks.longest_gap_and_when(0, 90_000), (100, 0));
        assert_eq!(
            acks.longest_gap(900_000, 2_900_000),
            2000,
            "a partition that is still waiting"
        );
        assert_eq!(acks.usual_gap(0, 90_000), 100);
        assert_eq!(acks.usual_gap(5_000_000, 6_000_000), 0, "nothing was written then");
    }
}
