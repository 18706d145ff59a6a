//! Log dirs that are mount points: disks with ext4 and XFS, and a bind mount.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use kbo_core::inventory::Dataset;
use kbo_core::ports::node::{CleanRequest, LinkProbe, Presence, SwapOutcome};
use kbo_core::ports::topics::PartitionName;
use kbo_kafka::files::rules::{DirClass, dir_class};
use kbo_node::data::{clean, facts, partitions, previous_data, snapshot, stage, swap};

use crate::companions;
use crate::support::*;

/// The kind of mount.
#[derive(Debug, Clone, Copy)]
enum Disk {
    Ext4,
    Xfs,
    Itself,
}

/// A machine with a disk mounted at its log dir. Dropping it unmounts the disk.
struct Mounted {
    at: PathBuf,
    machine: Machine,
}

impl Mounted {
    /// Needs root and the filesystem's mkfs. Without them the tests are skipped, except on CI, where that is a failure.
    fn new(disk: Disk) -> Option<Self> {
        let machine = Machine::empty();
        let at = machine.data();
        fs::create_dir(&at).unwrap();
        let image = machine.root.path().join("image");
        // The minimum size of XFS.
        fs::File::create(&image).unwrap().set_len(300 << 20).unwrap();
        let loops = || ran("mount", &[Path::new("-o"), Path::new("loop"), &image, &at]);
        let is_mounted = match disk {
            Disk::Ext4 => ran("mkfs.ext4", &[Path::new("-qF"), &image]) && loops(),
            Disk::Xfs => ran("mkfs.xfs", &[Path::new("-q"), &image]) && loops(),
            Disk::Itself => ran("mount", &[Path::new("--bind"), &at, &at]),
        };
        if !is_mounted {
            kbo_testing::needs::left_out(&format!("cannot mount {disk:?} here"));
            return None;
        }
        // The loop device keeps the file alive.
        fs::remove_file(&image).unwrap();
        Some(Self { at, machine })
    }

    /// Like `new`, with a broker's files on the disk.
    fn broker(disk: Disk) -> Option<Self> {
        let mounted = Self::new(disk)?;
        // A broker does not start with lost+found in its log dir.
        let _ = fs::remove_dir(mounted.at.join("lost+found"));
        fill_broker_in(&mounted.at);
        Some(mounted)
    }

    /// The content of the log dir, for comparisons.
    fn prints(&self) -> BTreeMap<String, Print> {
        let mut prints = without_times_of_directories(archived_prints(&self.at));
        prints.retain(|path, _| !path.starts_with(kbo_kafka::files::rules::WITHIN_LOG_DIR));
        prints
    }

    /// Everything in the log dir that a starting broker would treat as unknown.
    fn strange(&self) -> Vec<String> {
        let dirs = fs::read_dir(&self.at).unwrap().map(Result::unwrap);
        let dirs = dirs.filter(|entry| entry.file_type().unwrap().is_dir());
        let names = dirs.map(|entry| entry.file_name().into_string().unwrap());
        names.filter(|name| dir_class(name) == DirClass::Unknown).collect()
    }

    fn has_work(&self) -> bool {
        self.at.join(kbo_kafka::files::rules::WITHIN_LOG_DIR).exists()
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        ran("umount", &[&self.at]);
    }
}

/// Moving a directory changes its own modification time and those of both parents, so these are ignored.
fn without_times_of_directories(mut prints: BTreeMap<String, Print>) -> BTreeMap<String, Print> {
    prints.remove("");
    for (kind, .., time, _) in prints.values_mut() {
        if *kind == 'd' {
            *time = 0;
        }
    }
    prints
}

fn ran(program: &str, args: &[&Path]) -> bool {
    let status = Command::new(program).args(args).stderr(Stdio::null()).status();
    status.is_ok_and(|status| status.success())
}

fn each(test: fn(Disk)) {
    [Disk::Ext4, Disk::Xfs, Disk::Itself].into_iter().for_each(test);
}

#[test]
fn a_snapshot_of_a_mount_point_links_as_any_other_does() {
    each(|disk| {
        let Some(mounted) = Mounted::broker(disk) else { return };
        let dirs = &mounted.machine.dirs;
        let looked = facts::dir_facts(&dirs[0]).0;
        assert_eq!(
            (looked.is_mount_point, &looked.link, &looked.error, looked.presence),
            (true, &LinkProbe::Works, &None, Presence::Filled)
        );
        assert!(!mounted.has_work(), "an inspection leaves nothing behind");
        let plain = Machine::broker();
        let (report, expected) = (take(dirs), take(&plain.dirs));
        assert_eq!(report.warnings, Vec::<String>::new());
        assert_eq!(
            (report.linked_files, report.linked_bytes),
            (expected.linked_files, expected.linked_bytes),
            "{disk:?}"
        );
        assert_eq!(
            mounted.strange(),
            Vec::<String>::new(),
            "Kafka starts while the snapshot is archived"
        );
        let (bytes, archived) = archive(dirs).unwrap();
        assert_eq!(archived.entries, archive(&plain.dirs).unwrap().1.entries);
        assert_eq!(
            verify(&archived, &listed(&bytes, &archived), &bytes),
            Vec::<String>::new()
        );
        assert_eq!(facts::dir_facts(&dirs[0]).0.orphans, [run()]);
        // A second snapshot must not contain the first.
        snapshot::take(&other_run(), dirs).unwrap();
        assert_eq!(facts::dir_facts(&dirs[0]).0.files, looked.files);
        clean::remove(dirs, &CleanRequest::Orphans { keep: vec![] }).unwrap();
        assert!(!mounted.has_work());
    });
}

#[test]
fn a_look_tells_that_there_is_no_place_for_a_work_folder() {
    each(|disk| {
        let Some(mounted) = Mounted::broker(disk) else { return };
        assert!(ran(
            "mount",
            &[Path::new("-o"), Path::new("remount,bind,ro"), &mounted.at]
        ));
        let looked = facts::dir_facts(&mounted.machine.dirs[0]).0;
        assert!(
            matches!(&looked.link, LinkProbe::NoFolder(why) if why.contains("Read-only")),
            "{:?}",
            looked.link
        );
        assert!(looked.read_only && looked.presence == Presence::Filled);
    });
}

#[test]
fn a_restore_onto_a_mount_point_is_kept_undone_and_gone_back_to() {
    each(|disk| {
        let from = Machine::broker();
        put(&from.data(), "restored", b"yes");
        take(&from.dirs);
        let (bytes, report) = archive(&from.dirs).unwrap();
        let Some(to) = Mounted::broker(disk) else { return };
        put(&to.at, "only-here-0/00000000000000000000.log", b"");
        let (dirs, request) = (&to.machine.dirs, request(&report, Dataset::Data));
        let before = to.prints();
        let restored = without_times_of_directories(archived_prints(&from.data()));

        unpack(&request, dirs, &bytes).unwrap();
        assert_eq!((to.prints(), to.strange()), (before.clone(), vec![]));
        for _ in 0..2 {
            assert_eq!(swap::swap(&other_run(), dirs).unwrap(), SwapOutcome::Swapped);
            assert_eq!(swap::swap(&other_run(), dirs).unwrap(), SwapOutcome::AlreadySwapped);
            assert_eq!(swap::swapped(&other_run(), dirs).unwrap(), [Dataset::Data]);
            assert_eq!(to.prints(), restored);
            assert!(
                unpack(&request, dirs, &bytes).is_err(),
                "staging again would delete the replaced data"
            );
            assert_eq!(swap::swap_back(&other_run(), dirs).unwrap(), SwapOutcome::Swapped);
            assert_eq!(
                swap::swap_back(&other_run(), dirs).unwrap(),
                SwapOutcome::AlreadySwapped
            );
            assert_eq!(to.prints(), before);
        }
        swap::swap(&other_run(), dirs).unwrap();
        let cleaned = clean::remove(dirs, &CleanRequest::RunKeepingPrevious(other_run())).unwrap();
        assert_eq!((cleaned.kept.len(), to.strange()), (1, vec![]));
        let [told] = &previous_data::list(dirs).unwrap()[..] else {
            panic!("one directory is kept")
        };
        let name = format!(
            "{}/data.previous-{}",
            kbo_kafka::files::rules::WITHIN_LOG_DIR,
            other_run()
        );
        assert_eq!(told.path, format!("/configured/data/{name}"));
        assert_eq!(to.prints(), restored);

        let back = "20261124T030000Z".parse().unwrap();
        previous_data::stage(&back, &other_run(), dirs).unwrap();
        swap::swap(&back, dirs).unwrap();
        assert_eq!(to.prints(), before);
        clean::remove(dirs, &CleanRequest::Run(back)).unwrap();
        assert!(!to.has_work(), "no data are kept any more");
        assert_eq!(to.prints(), before);
    });
}

#[test]
fn a_new_disk_gets_the_owner_of_what_is_put_on_it() {
    use std::os::unix::fs::MetadataExt;
    let Some(mounted) = Mounted::new(Disk::Ext4) else {
        return;
    };
    let dirs = &mounted.machine.dirs;
    assert_eq!(
        facts::dir_facts(&dirs[0]).0.presence,
        Presence::Empty,
        "lost+found does not count as data"
    );
    let made = stage::fresh(&other_run(), dirs, (1000, 1001)).unwrap();
    put(&made[0], "meta.properties", b"node.id=4\n");
    stage::seal(&other_run(), dirs).unwrap();
    swap::swap(&other_run(), dirs).unwrap();
    clean::remove(dirs, &CleanRequest::Run(other_run())).unwrap();
    let meta = fs::metadata(&mounted.at).unwrap();
    assert_eq!((meta.uid(), meta.gid()), (1000, 1001));
    let names: Vec<_> = fs::read_dir(&mounted.at)
        .unwrap()
        .map(|entry| entry.unwrap().file_name())
        .collect();
    assert_eq!(names, ["meta.properties"], "a broker does not start beside lost+found");
}

#[test]
fn a_controller_may_have_what_a_broker_refuses_and_no_archive_holds_it() {
    let controller = Machine::empty();
    let data = controller.data();
    fs::create_dir(&data).unwrap();
    put(&data, "meta.properties", b"node.id=1\n");
    put(&data, "__cluster_metadata-0/quorum-state", b"{}");
    fs::create_dir(data.join("lost+found")).unwrap();
    assert_eq!(take(&controller.dirs).warnings, Vec::<String>::new());
    put(&data, "backup/old", b"of the operator's");
    let report = take(&controller.dirs);
    assert!(
        report.warnings[0].contains("backup does not belong to Kafka"),
        "{report:?}"
    );
    let (bytes, archived) = archive(&controller.dirs).unwrap();
    let files = listed(&bytes, &archived);
    let paths: Vec<&str> = files.iter().map(|file| file.path.as_str()).collect();
    assert!(
        !paths
            .iter()
            .any(|path| path.contains("lost+found") || path.contains("backup")),
        "{paths:?}"
    );
}

#[test]
fn a_companion_that_takes_over_its_whole_disk_can_still_be_swapped_back() {
    for disk in [Disk::Ext4, Disk::Xfs] {
        let Some(mut mounted) = Mounted::new(disk) else { return };
        companions::fill(&mut mounted.machine);
        let (dirs, large) = (&mounted.machine.dirs, mounted.at.join("t-0/00000000000000000000.log"));
        let entrypoint = || assert!(ran("chown", &[Path::new("-R"), Path::new("999:999"), &mounted.at]));
        let own = || {
            let mut prints = mounted.prints();
            prints.retain(|path, _| !Path::new(path).starts_with(".kbo"));
            prints
        };
        entrypoint();
        let clones = facts::dir_facts(&dirs[0]).0.copied_bytes < 1 << 20;
        assert_eq!(clones, matches!(disk, Disk::Xfs));
        let mut mirror = snapshot::Mirror::new(&run(), dirs).unwrap();
        mirror.catch_up(&|| None).unwrap();
        companions::scribble(&large, 9, b"before");
        mirror.take(None).unwrap();
        mirror.keep().unwrap();
        let backed_up = own();
        entrypoint();
        companions::scribble(&large, 9, b"after");
        put(&mounted.at, ".lock", b"after");
        let replaced = own();
        companions::restore(&mounted.machine);
        assert_eq!(own(), backed_up);
        entrypoint();
        swap::swap_back(&other_run(), dirs).unwrap();
        clean::remove(dirs, &CleanRequest::Run(other_run())).unwrap();
        assert_eq!(mounted.prints(), replaced);
    }
}

#[test]
fn a_snapshot_in_a_mount_point_survives_a_start_that_gives_everything_to_kafkas_user() {
    let Some(mounted) = Mounted::broker(Disk::Itself) else {
        return;
    };
    let dirs = &mounted.machine.dirs;
    take(dirs);
    assert!(ran("chown", &[Path::new("-R"), Path::new("1234:1234"), &mounted.at]));
    let (bytes, archived) = archive(dirs).unwrap();
    assert_eq!(verify(&archived, &listed(&bytes, &archived), &bytes), [""; 0]);
    clean::remove(dirs, &CleanRequest::Orphans { keep: vec![] }).unwrap();
    assert!(!mounted.has_work());
}

#[test]
fn partitions_that_are_set_aside_in_a_mount_point_survive_such_a_start_too() {
    let Some(mounted) = Mounted::new(Disk::Itself) else {
        return;
    };
    let (dirs, topics) = (&mounted.machine.dirs, [("t".to_owned(), "its-id".to_owned())].into());
    put(&mounted.at, "recovery-point-offset-checkpoint", b"0\n0\n");
    put(&mounted.at, "t-0/partition.metadata", b"its-id");
    put(&mounted.at, "t-0/00000000000000000000.log", b"");
    partitions::set_aside(&run(), &topics, dirs).unwrap();
    assert!(ran("chown", &[Path::new("-R"), Path::new("1234:1234"), &mounted.at]));
    partitions::stage_aside(&run(), &[(PartitionName::new("t", 0), 0)], dirs).unwrap();
}
