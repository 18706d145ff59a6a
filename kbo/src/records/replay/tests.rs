use std::collections::BTreeMap;
use std::io::Write;

use kbo_core::topics::Committed;
use kbo_kafka::files::records::Record;

use super::audit::{Sample, sample};
use super::groups::translated;
use super::map::{Line, Map, Maps, Place, Selection, Times};
use super::sending::partition_of;
use super::tail::{Tail, fingerprint};
use super::topic::appendable;
use crate::{Error, Outcome};

#[test]
fn keys_go_where_the_java_client_puts_them() {
    // From Kafka's UtilsTest.testMurmur2.
    for (key, hash) in [
        ("21", -973_932_308),
        ("foobar", -790_332_482),
        ("a-little-bit-long-string", -985_981_536),
        ("a-little-bit-longer-string", -1_486_304_829),
        ("abc", 479_470_107),
    ] {
        assert_eq!(partition_of(key.as_bytes(), i32::MAX), hash & i32::MAX, "{key}");
    }
}

/// The offsets at which the records of `backup` are found in `log`. Each letter is a record, and `.` one that Kafka has removed.
fn found(backup: &str, log: &str) -> Result<Vec<i64>, Error> {
    fn record(value: &[u8]) -> Record<'_> {
        Record {
            offset: 0,
            timestamp: None,
            key: None,
            value: Some(value),
            headers: vec![],
        }
    }
    // Batches of two records.
    let fetch = |offset: i64| {
        let batch = (0..)
            .zip(log.as_bytes().chunks(1))
            .filter(|(at, value)| at / 2 == offset / 2 && *value != b".");
        Ok((
            batch.map(|(at, value)| (at, fingerprint(&record(value)))).collect(),
            offset / 2 * 2 + 2,
        ))
    };
    let (mut tail, mut offsets) = (Tail::new(0..log.len() as i64, 0), vec![]);
    for value in backup.as_bytes().chunks(1) {
        offsets.extend(
            tail.find((0, 0), &record(value), fetch)?
                .into_iter()
                .flatten()
                .map(|(_, offset)| offset),
        );
    }
    tail.is_certain().map(|()| offsets)
}

#[test]
fn records_of_others_do_not_count_as_replayed() {
    assert_eq!(found("abcd", "ab").unwrap(), [0, 1]);
    assert_eq!(found("aaab", "XaYaZ").unwrap(), [1, 3]);
    assert!(found("abcd", "XYZ").unwrap().is_empty());
}

#[test]
fn removed_records_count_only_if_a_later_one_proves_them() {
    assert_eq!(found("abcde", "a..dX").unwrap(), [0, 1, 2, 3]);
    for log in ["a..", "a.X", "a.b", "a......"] {
        assert!(found("abcde", log).is_err(), "{log}");
    }
}

fn map_of(maps: &Maps, records: &[(Place, Place)]) -> Map {
    let mut map = maps.begin(Selection::default(), BTreeMap::new()).unwrap();
    map.note(Line::Topic {
        id: "1".to_owned(),
        ends: vec![100, 0],
    })
    .unwrap();
    records.iter().for_each(|(old, new)| map.add(*old, *new).unwrap());
    map.save().unwrap();
    map
}

#[test]
fn a_map_continues_behind_its_last_whole_line_and_has_one_writer() {
    let folder = tempfile::tempdir().unwrap();
    let maps = Maps::lock(folder.path(), "../c", "t").unwrap();
    assert_eq!(
        Maps::lock(folder.path(), "../c", "t").err().unwrap().outcome,
        Outcome::Locked
    );
    let path = map_of(&maps, &[((0, 5), (0, 100))]).path;
    std::fs::File::options()
        .append(true)
        .open(path)
        .unwrap()
        .write_all(b"{\"rec")
        .unwrap();
    let mut map = newest(&maps);
    map.add((0, 9), (0, 101)).unwrap();
    map.save().unwrap();
    let filled = newest(&maps).partitions[&0];
    assert_eq!((filled.records, filled.next, filled.last), (2, 102, Some((0, 9))));
    assert!(maps.all().unwrap().iter().all(|(other, _)| other.partition.is_none()));
}

fn newest(maps: &Maps) -> Map {
    Map::open(maps.all().unwrap().remove(0).1).unwrap()
}

#[test]
fn maps_open_with_and_without_the_settings_that_were_asked_for() {
    let folder = tempfile::tempdir().unwrap();
    let maps = Maps::lock(folder.path(), "c", "t").unwrap();
    for (golden, set) in [
        (include_str!("testdata/0.2.jsonl"), None),
        (include_str!("testdata/0.3.jsonl"), Some("-1")),
    ] {
        std::fs::write(folder.path().join("c/t/1.jsonl"), golden).unwrap();
        let map = newest(&maps);
        assert_eq!(map.set.get("retention.ms").map(String::as_str), set);
        assert!(map.is_done && map.groups.contains("readers") && map.records() == 100);
        assert_eq!(maps.all().unwrap()[0].0.topic, "orders");
    }
}

#[test]
fn a_sample_has_the_first_or_the_last_records_that_each_partition_can_still_have() {
    let folder = tempfile::tempdir().unwrap();
    let maps = Maps::lock(folder.path(), "c", "t").unwrap();
    let mut records = [(0, 100), (1, 101), (2, 102), (7, 103), (8, 104)]
        .map(|(old, new)| ((0, old), (0, new)))
        .to_vec();
    records.insert(2, ((1, 4), (1, 0)));
    let map = map_of(&maps, &records);
    let taken = |log, wanted| -> Vec<Place> { sample(&map, &[log, 0..1], wanted).unwrap().into_values().collect() };
    assert_eq!(taken(0..200, Sample::Last(3)), [(0, 2), (0, 7), (0, 8), (1, 4)]);
    assert_eq!(taken(0..103, Sample::Last(3)), [(0, 2), (1, 4)]);
    assert_eq!(taken(101..200, Sample::First(3)), [(0, 1), (0, 2), (0, 7), (1, 4)]);
    assert_eq!(taken(0..50, Sample::First(3)), [(1, 4)]);
}

#[test]
fn an_unfinished_replay_is_found_behind_a_complete_one_with_its_times() {
    let folder = tempfile::tempdir().unwrap();
    let maps = Maps::lock(folder.path(), "c", "t").unwrap();
    let times = Times { oldest: Some(0) };
    map_of(&maps, &[]).note(Line::Times(times)).unwrap();
    let of = |topic: &str, backup: &str| Selection {
        topic: topic.to_owned(),
        backup: backup.to_owned(),
        ..Selection::default()
    };
    let complete = |selection| {
        let mut map = maps.begin(selection, BTreeMap::new()).unwrap();
        let (id, ends) = ("1".to_owned(), vec![]);
        map.note(Line::Topic { id, ends }).unwrap();
        map.note(Line::Done(jiff::Timestamp::UNIX_EPOCH)).unwrap();
    };
    complete(of("", "b"));
    assert_eq!(maps.unfinished(&of("", "c"), "1").unwrap().unwrap().times, times);
    assert!(maps.unfinished(&of("", "c"), "2").unwrap().is_none());
    assert!(maps.unfinished(&of("other", "c"), "1").unwrap().is_none());
    // The same replay was begun again.
    complete(Selection::default());
    assert!(maps.unfinished(&of("", "c"), "1").unwrap().is_none());
}

#[test]
fn records_are_appended_neither_twice_nor_to_a_compacted_topic() {
    let folder = tempfile::tempdir().unwrap();
    let maps = Maps::lock(folder.path(), "c", "t").unwrap();
    let policy = |value: &str| BTreeMap::from([("cleanup.policy".to_owned(), value.to_owned())]);
    assert!(appendable("t", &policy("delete"), None).is_ok());
    assert!(appendable("t", &policy("compact,delete"), None).is_err());
    assert!(appendable("t", &policy("delete"), Some(&map_of(&maps, &[]))).is_err());
}

#[test]
fn a_group_continues_at_the_first_record_that_it_had_not_read() {
    let folder = tempfile::tempdir().unwrap();
    let maps = Maps::lock(folder.path(), "c", "t").unwrap();
    let offsets = |map: &Map, offset, is_spread| -> Vec<i64> {
        let committed = Committed {
            topic: "t".to_owned(),
            partition: 0,
            offset,
            epoch: 7,
            metadata: String::new(),
            time: 0,
        };
        let groups = BTreeMap::from([("g", BTreeMap::from([(0, &committed)]))]);
        translated(&groups, map, is_spread).unwrap()["g"]
            .values()
            .map(|position| position.offset)
            .collect()
    };
    let map = map_of(&maps, &[((0, 5), (0, 100)), ((0, 6), (0, 101)), ((0, 9), (0, 102))]);
    for (old, new) in [(0, 100), (5, 100), (6, 101), (7, 102), (9, 102), (10, 103), (99, 103)] {
        assert_eq!(offsets(&map, old, false), [new], "{old}");
    }
    let spread = map_of(&maps, &[((0, 0), (1, 0)), ((0, 1), (0, 100)), ((1, 0), (1, 1))]);
    assert_eq!(offsets(&spread, 1, true), [100, 1]);
    assert_eq!(offsets(&spread, 2, true), [101, 1]);
}
