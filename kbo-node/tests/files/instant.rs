//! A snapshot of frozen log dirs has their content at that instant, whatever Kafka did before and does afterwards.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::thread::sleep;
use std::time::Duration;

use kbo_core::inventory::Dataset;
use kbo_core::ports::node::SnapshotReport;
use kbo_core::ports::topics::PartitionName;
use kbo_disk::Error;
use kbo_node::data::snapshot::Fence;
use kbo_node::data::work::Place;

use crate::support::*;

/// The files of a log dir and their sizes.
type Sizes = BTreeMap<String, usize>;

const ACTIVE: &str = "orders-0/00000000000000001000.log";

/// A running broker: no clean-shutdown marker, preallocated space in the last indexes.
fn running() -> Machine {
    let machine = Machine::broker();
    fs::remove_file(machine.data().join(".kafka_cleanshutdown")).unwrap();
    machine
}

fn append(machine: &Machine, path: &str, bytes: &[u8]) {
    let mut file = OpenOptions::new().append(true).open(machine.data().join(path)).unwrap();
    file.write_all(bytes).unwrap();
}

/// The expected snapshot of a log dir: the indexes of last segments are empty, and files that Kafka removes are missing.
fn image(machine: &Machine) -> Sizes {
    let prints = archived_prints(&machine.data());
    let is_last = |path: &str| {
        let (dir, name) = path.rsplit_once('/').unwrap_or_default();
        let of_dir = |log: &&String| log.starts_with(&format!("{dir}/")) && log.ends_with(".log");
        let last = prints.keys().filter(of_dir).max();
        last.is_some_and(|last| last.rsplit('/').next().unwrap()[..20] <= name[..name.len().min(20)])
    };
    let size = |path: &str, content: &Content| match path.ends_with("index") && is_last(path) {
        true => 0,
        false => content.len(),
    };
    let sizes = prints
        .iter()
        .map(|(path, (.., content))| (path.clone(), size(path, content)));
    sizes.collect()
}

/// Links the files, applies a change, takes the snapshot, applies another change. Returns the content of the archive and
/// that of the log dir at the instant.
fn taken(
    machine: &Machine,
    before: impl FnOnce(&Machine),
    after: impl FnOnce(&Machine),
) -> Result<(Sizes, Sizes, SnapshotReport), Error> {
    // Wait until the modification times are old enough to reveal every change.
    sleep(Duration::from_millis(30));
    let mut fence = Fence::link(&run(), &machine.dirs).unwrap();
    before(machine);
    fence.take().unwrap();
    let then = image(machine);
    after(machine);
    let report = fence.keep()?;
    let to = Machine::empty();
    let (bytes, archived) = archive(&machine.dirs)?;
    assert_eq!(archived.damage, Vec::<String>::new());
    unpack(&request(&archived, Dataset::Data), &to.dirs, &bytes).unwrap();
    let held = prints(&staged(&to.dirs[0]));
    let held = held.into_iter().map(|(path, (.., content))| (path, content.len()));
    Ok((held.collect(), then, report))
}

#[test]
fn records_that_come_between_the_links_and_the_instant_are_there_and_later_ones_are_not() {
    let machine = running();
    let (held, then, report) = taken(
        &machine,
        |machine| append(machine, ACTIVE, &segment(1600, 7).0),
        |machine| append(machine, ACTIVE, &segment(1670, 9).0),
    )
    .unwrap();
    assert_eq!(held, then);
    assert_eq!(held[ACTIVE], 67 * BATCH);
    assert!(report.warnings.is_empty() && report.linked_files > 5, "{report:?}");
}

#[test]
fn segments_topics_and_checkpoints_that_come_and_go_are_as_at_the_instant() {
    let machine = running();
    let roll = |machine: &Machine| {
        let data = machine.data();
        put_segment(&data, "orders-0", 1600, 3);
        fs::remove_file(data.join("orders-0/00000000000000000000.log")).unwrap();
        put(&data, "orders-0/leader-epoch-checkpoint", b"0\n2\n3 0\n4 1600\n");
        put(&data, "replication-offset-checkpoint", b"0\n1\norders 0 1600\n");
        put_segment(&data, "new-0", 1000, 2);
        fs::remove_dir_all(data.join("orders-1")).unwrap();
    };
    let later = |machine: &Machine| {
        fs::remove_dir_all(machine.data().join("new-0")).unwrap();
        put(&machine.data(), "orders-0/leader-epoch-checkpoint", b"0\n0\n");
        put(&machine.data(), "later-0/00000000000000000000.log", b"");
    };
    let (held, then, _) = taken(&machine, roll, later).unwrap();
    assert_eq!(held, then);
    assert!(held.contains_key("new-0") && !held.contains_key("orders-1"), "{held:?}");
}

#[test]
fn a_roll_has_only_new_and_rewritten_producer_snapshots_copied_during_the_freeze() {
    const SIZE: usize = 10_000;
    let machine = running();
    let path = |offset: usize| format!("orders-0/{offset:020}.snapshot");
    (1..=100).for_each(|offset| put(&machine.data(), &path(offset), &[1; SIZE]));
    let roll = |machine: &Machine| {
        put_segment(&machine.data(), "orders-0", 1600, 3);
        put(&machine.data(), &path(1600), &[2; SIZE]);
        fs::write(machine.data().join(path(100)), [3; SIZE]).unwrap();
    };
    let (held, then, _) = taken(&machine, roll, |_| ()).unwrap();
    assert_eq!(held, then);

    let work = Place::of(&machine.dirs[0]).unwrap().folder(&run());
    let pack = fs::read(work.join("snapshot/pack-0")).unwrap();
    let copies = |byte: u8| pack.iter().filter(|one| **one == byte).count() / SIZE;
    assert_eq!([1, 2, 3].map(copies), [100, 1, 1]);
}

#[test]
fn a_batch_that_was_just_being_written_is_left_out_and_told() {
    let machine = running();
    let half = &segment(1600, 1).0[..500];
    let (held, _, report) = taken(&machine, |machine| append(machine, ACTIVE, half), |_| ()).unwrap();
    assert_eq!(held[ACTIVE], 60 * BATCH);
    assert!(report.warnings[0].contains("last 500 bytes"), "{report:?}");
}

#[test]
fn a_preallocated_segment_is_refused_unless_its_kafka_has_ended() {
    let machine = running();
    let error = taken(&machine, |machine| append(machine, ACTIVE, &[0; 4096]), |_| ()).unwrap_err();
    assert!(
        error.to_string().contains(&format!("{ACTIVE} is preallocated")),
        "{error}"
    );
    let mut fence = Fence::link(&run(), &machine.dirs).unwrap();
    fence.take_stopped().unwrap();
    fence.keep().unwrap();
}

#[test]
fn no_marker_of_a_clean_stop_is_in_the_image() {
    let machine = Machine::broker();
    let (held, ..) = taken(&machine, |_| (), |_| ()).unwrap();
    assert!(!held.contains_key(".kafka_cleanshutdown"), "{held:?}");
}

#[test]
fn the_metadata_logs_indexes_are_left_to_kafka_which_rewrites_them_at_every_start() {
    const INDEX: &str = "__cluster_metadata-0/00000000000000000000.index";
    let machine = running();
    for base in [0, 300] {
        put_segment(&machine.data(), "__cluster_metadata-0", base, 30);
    }
    // A Kafka that is started while the archive is made.
    let restarted = |machine: &Machine| put(&machine.data(), INDEX, b"");
    let (held, ..) = taken(&machine, |_| (), restarted).unwrap();
    assert_eq!(held[INDEX], 0);
    assert_eq!(held["__cluster_metadata-0/00000000000000000000.log"], 30 * BATCH);
}

#[test]
fn what_a_take_that_failed_has_left_is_not_in_the_image() {
    let machine = running();
    let mut fence = Fence::link(&run(), &machine.dirs).unwrap();
    let strange = machine.data().join("strange");
    fs::create_dir(&strange).unwrap();
    fence.take().unwrap_err();
    fs::remove_dir(&strange).unwrap();
    fence.take().unwrap();
    fence.keep().unwrap();
    let to = Machine::empty();
    let (bytes, archived) = archive(&machine.dirs).unwrap();
    unpack(&request(&archived, Dataset::Data), &to.dirs, &bytes).unwrap();
}

fn truncate(machine: &Machine, to: usize) {
    let log = OpenOptions::new().write(true).open(machine.data().join(ACTIVE));
    log.unwrap().set_len(to as u64).unwrap();
}

/// The backup fails, and whoever reads it learns of which file, and what to do.
fn refused<T: std::fmt::Debug>(result: Result<T, Error>) {
    let error = result.expect_err("what is gone cannot be archived");
    assert!(
        matches!(&error, Error::Changed { path, .. } if path.contains(ACTIVE)),
        "{error}"
    );
    assert!(
        error.hint().is_some_and(|hint| hint.contains("back up again")),
        "{error}"
    );
}

#[test]
fn a_follower_that_truncates_after_the_instant_fails_the_backup() {
    refused(taken(&running(), |_| (), |machine| truncate(machine, 50 * BATCH)));
    // Records of a later leader have replaced the truncated ones.
    refused(taken(
        &running(),
        |_| (),
        |machine| {
            truncate(machine, 50 * BATCH);
            let mut newer = segment(1500, 12).0;
            for batch in newer.chunks_mut(BATCH) {
                batch[12..16].copy_from_slice(&4_i32.to_be_bytes());
            }
            append(machine, ACTIVE, &newer);
        },
    ));
}

/// A log dir whose archive is about to be made.
fn kept() -> Machine {
    let machine = running();
    let mut fence = Fence::link(&run(), &machine.dirs).unwrap();
    fence.take().unwrap();
    fence.keep().unwrap();
    machine
}

#[test]
fn a_follower_that_truncates_down_to_the_high_watermark_while_the_archive_is_made_takes_nothing_from_it() {
    for is_replaced in [false, true] {
        let machine = kept();
        let then = fs::read(machine.data().join(ACTIVE)).unwrap();
        truncate(&machine, 40 * BATCH);
        if is_replaced {
            append(&machine, ACTIVE, &segment(1400, 30).0);
        }
        let (bytes, archived) = archive(&machine.dirs).unwrap();
        assert_eq!(archived.damage, Vec::<String>::new());
        let to = Machine::empty();
        unpack(&request(&archived, Dataset::Data), &to.dirs, &bytes).unwrap();
        assert!(
            fs::read(staged(&to.dirs[0]).join(ACTIVE)).unwrap() == then,
            "{is_replaced}"
        );
    }
}

#[test]
fn records_below_the_high_watermark_that_are_gone_fail_the_backup() {
    let machine = kept();
    truncate(&machine, 30 * BATCH);
    refused(archive(&machine.dirs));
}

#[test]
fn a_compaction_that_was_frozen_between_its_renames_leaves_no_half_of_its_segment() {
    let machine = running();
    let compacting = |machine: &Machine| {
        for name in ["000.log.swap", "500.log.swap", "500.index.swap", "500.txnindex.cleaned"] {
            put(&machine.data(), &format!("orders-0/00000000000000000{name}"), b"");
        }
    };
    let (held, _, report) = taken(&machine, compacting, |_| ()).unwrap();
    assert_eq!(report.compacting, ["orders-0"]);
    let swaps: Vec<&String> = held.keys().filter(|path| path.ends_with(".swap")).collect();
    assert_eq!(swaps, ["orders-0/00000000000000000000.log.swap"]);
}

#[test]
fn a_first_offset_that_is_in_no_checkpoint_yet_is_archived_if_the_broker_confirms_it() {
    const STARTS: &str = "log-start-offset-checkpoint";
    let (old, raised) = ("0\n1\norders 0 20\n", "0\n1\norders 0 700\n");
    // With 20, the broker has lost its file of epochs. With 900, it has deleted more since the freeze.
    for (before, told, after) in [
        ("", Some(700), raised),
        (old, Some(900), raised),
        (old, Some(20), old),
        (old, None, old),
        (raised, None, raised),
    ] {
        let (machine, to, name) = (running(), Machine::empty(), PartitionName::new("orders", 0));
        put(&machine.data(), STARTS, before.as_bytes());
        put(&machine.data(), "orders-0/leader-epoch-checkpoint", b"0\n1\n3 700\n");
        let mut fence = Fence::link(&run(), &machine.dirs).unwrap();
        fence.take().unwrap();
        assert_eq!(
            fence.doubted_starts(),
            Vec::from_iter((before != raised).then(|| name.clone()))
        );
        fence.tell_starts(told.map(|start| (name, start)));
        let warnings = fence.keep().unwrap().warnings;
        assert_eq!(
            warnings.len(),
            usize::from(before == old && told.is_none()),
            "{warnings:?}"
        );
        let (bytes, archived) = archive(&machine.dirs).unwrap();
        unpack(&request(&archived, Dataset::Data), &to.dirs, &bytes).unwrap();
        assert_eq!(fs::read_to_string(staged(&to.dirs[0]).join(STARTS)).unwrap(), after);
    }
}
