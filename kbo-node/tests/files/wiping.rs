//! Starts that remove all that they can reach.

use std::fs;

use kbo_core::inventory::Dataset;
use kbo_core::ports::node::CleanRequest;
use kbo_node::data::{clean, previous_data, shelter, swap};

use crate::support::*;

const SEGMENT: &str = "orders-0/00000000000000001000.log";

/// A broker whose container mounts `volume`, and has its log dir below that.
fn in_a_volume() -> Machine {
    let mut machine = Machine::empty();
    machine.dirs[0].path = machine.root.path().join("volume/kafka/data");
    machine.dirs[0].label = machine.data().display().to_string();
    fs::create_dir_all(machine.data()).unwrap();
    fill_broker_in(&machine.data());
    machine
}

fn choose(machine: &Machine) {
    shelter::choose(&machine.dirs[0], Some(&machine.root.path().join("volume")));
}

fn wipe(machine: &Machine) {
    // An open directory keeps its number from being used again.
    let _open = fs::File::open(machine.data()).unwrap();
    fs::remove_dir_all(machine.root.path().join("volume/kafka")).unwrap();
    fs::create_dir_all(machine.data()).unwrap();
}

fn kept_segment(machine: &Machine) -> Option<Vec<u8>> {
    let kept = previous_data::list(&machine.dirs).unwrap().pop()?;
    fs::read(format!("{}/{SEGMENT}", kept.path)).ok()
}

#[test]
fn a_snapshot_outlives_all_in_the_volume_and_nothing_stays_once_it_is_discarded() {
    let machine = in_a_volume();
    let records = fs::read(machine.data().join(SEGMENT)).unwrap();
    choose(&machine);
    take(&machine.dirs);
    wipe(&machine);
    clean::remove(&machine.dirs, &CleanRequest::Run(run())).unwrap();
    assert_eq!(kept_segment(&machine), Some(records));
    clean::remove(&machine.dirs, &CleanRequest::Kept(run())).unwrap();
    assert_eq!(machine.beside(), ["volume"]);
}

#[test]
fn replaced_data_come_back_or_are_kept_although_the_start_has_made_a_new_log_dir() {
    let from = Machine::broker();
    take(&from.dirs);
    let (bytes, report) = archive(&from.dirs).unwrap();
    for is_undone in [true, false] {
        let to = in_a_volume();
        put(&to.data(), SEGMENT, b"its own");
        choose(&to);
        unpack(&request(&report, Dataset::Data), &to.dirs, &bytes).unwrap();
        swap::swap(&other_run(), &to.dirs).unwrap();
        wipe(&to);
        put(&to.data(), SEGMENT, b"written since");
        if is_undone {
            swap::swap_back(&other_run(), &to.dirs).unwrap();
            swap::swap_back(&other_run(), &to.dirs).unwrap();
        }
        clean::remove(&to.dirs, &CleanRequest::Orphans { keep: vec![] }).unwrap();
        let found = if is_undone {
            assert_eq!(kept_segment(&to).unwrap(), b"written since");
            fs::read(to.data().join(SEGMENT)).ok()
        } else {
            kept_segment(&to)
        };
        assert_eq!(found.unwrap(), b"its own");
    }
}

#[test]
fn what_an_earlier_release_has_kept_beside_the_log_dir_is_still_found() {
    let machine = in_a_volume();
    take(&machine.dirs);
    clean::remove(&machine.dirs, &CleanRequest::RunKeepingPrevious(run())).unwrap();
    choose(&machine);
    assert!(kept_segment(&machine).is_some());
}

#[test]
fn a_wipe_that_spares_the_format_is_told_from_retention() {
    for (left, is_wipe) in [(None, true), (Some(0), true), (Some(1600), false)] {
        let machine = in_a_volume();
        take(&machine.dirs);
        fs::remove_dir_all(machine.data().join("orders-0")).unwrap();
        if let Some(base) = left {
            put(&machine.data(), &format!("orders-0/{base:020}.log"), b"");
        }
        clean::remove(&machine.dirs, &CleanRequest::Run(run())).unwrap();
        assert_eq!(kept_segment(&machine).is_some(), is_wipe, "{left:?}");
    }
}

#[test]
fn a_new_format_is_told_from_the_id_that_an_upgrade_adds() {
    let meta = |id: &str| format!("cluster.id=AkU3OEVBNTcwNTJENDM2Qg\nnode.id=4\n{id}");
    let (none, first, second) = (meta(""), meta("directory.id=first\n"), meta("directory.id=second\n"));
    for (before, after, has_new_bootstrap, is_wipe) in [
        (&none, &first, false, false),
        (&none, &first, true, true),
        (&none, &first.replace("AkU3", "BkU3"), false, true),
        (&none, &none, false, true),
        (&first, &second, false, true),
    ] {
        let machine = in_a_volume();
        for (name, text) in [("meta.properties", before.as_str()), ("bootstrap.checkpoint", "old")] {
            put(&machine.data(), name, text.as_bytes());
            let file = fs::File::open(machine.data().join(name)).unwrap();
            file.set_modified(std::time::UNIX_EPOCH).unwrap();
        }
        take(&machine.dirs);
        put(&machine.data(), "meta.properties", after.as_bytes());
        if has_new_bootstrap {
            put(&machine.data(), "bootstrap.checkpoint", b"new");
        }
        clean::remove(&machine.dirs, &CleanRequest::Run(run())).unwrap();
        assert_eq!(kept_segment(&machine).is_some(), is_wipe, "{before} became {after}");
    }
}

#[test]
fn a_snapshot_that_fails_leaves_no_copies_on_the_disk_where_kafka_starts_next() {
    let (first, second) = (Machine::broker(), Machine::broker());
    fs::create_dir(second.data().join("no partition")).unwrap();
    let dirs = [first.dirs[0].clone(), second.dirs[0].clone()];
    kbo_node::data::snapshot::take(&run(), &dirs).unwrap_err();
    for dir in &dirs {
        let work = kbo_node::data::work::Place::of(dir).unwrap().folder(&run());
        assert!(work.exists() && !work.join("snapshot").exists(), "{}", work.display());
    }
}

#[test]
fn a_snapshot_outlives_a_failed_attempt_to_take_it_again() {
    let machine = in_a_volume();
    let records = fs::read(machine.data().join(SEGMENT)).unwrap();
    choose(&machine);
    take(&machine.dirs);
    fs::create_dir(machine.data().join("no partition")).unwrap();
    kbo_node::data::snapshot::take(&run(), &machine.dirs).unwrap_err();
    wipe(&machine);
    clean::remove(&machine.dirs, &CleanRequest::Run(run())).unwrap();
    assert!(kept_segment(&machine) == Some(records));
}

#[test]
fn a_snapshot_is_kept_beside_other_data_that_its_run_has_kept() {
    let machine = in_a_volume();
    take(&machine.dirs);
    clean::remove(&machine.dirs, &CleanRequest::RunKeepingPrevious(run())).unwrap();
    take(&machine.dirs);
    fs::remove_dir_all(machine.data()).unwrap();
    clean::remove(&machine.dirs, &CleanRequest::Run(run())).unwrap();
    assert_eq!(previous_data::list(&machine.dirs).unwrap().len(), 2);
}

#[test]
fn a_changed_index_writes_nothing_outside_the_kept_data() {
    let machine = in_a_volume();
    take(&machine.dirs);
    let work = kbo_node::data::work::Place::of(&machine.dirs[0])
        .unwrap()
        .folder(&run());
    let (index, outside) = (work.join("snapshot/index.jsonl"), machine.root.path().join("outside"));
    let changed = fs::read_to_string(&index)
        .unwrap()
        .replace(SEGMENT, outside.to_str().unwrap());
    fs::write(&index, changed).unwrap();
    let error = clean::remove(&machine.dirs, &CleanRequest::RunKeepingPrevious(run())).unwrap_err();
    assert!(error.to_string().contains("leads out of the snapshot"), "{error}");
    assert!(!outside.exists());
}
