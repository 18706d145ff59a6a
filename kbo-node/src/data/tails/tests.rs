//! Crashes at every step of a swap with a shared segment, and what Kafka would find.

use std::path::PathBuf;
use std::process::Command;

use kbo_core::ids::RunId;
use kbo_core::inventory::{Dataset, DirSpec};
use kbo_core::ports::node::CleanRequest;
use kbo_disk::strike;

use super::*;
use crate::data::previous_name::Why;
use crate::data::stage_marker::Marker;
use crate::data::work::Place;
use crate::data::{clean, previous_data, previous_name, swap};

const LOG: &str = "t-0/0.log";
const OLD: &str = "old: shared old and longer\n";
const NEW: &str = "new: shared new\n";

struct Scene {
    dirs: [DirSpec; 1],
    place: Place,
    run: RunId,
    _root: tempfile::TempDir,
}

impl Scene {
    /// Staged by the golden file, since kept data may stay parked for a later kbo. `None` if this user cannot mount.
    fn new(is_mounted: bool) -> Option<Self> {
        let root = tempfile::tempdir_in("/dev/shm").unwrap();
        let live = root.path().join("live");
        fs::create_dir(&live).unwrap();
        if is_mounted
            && !Command::new("mount")
                .arg("--bind")
                .args([&live, &live])
                .status()
                .is_ok_and(|status| status.success())
        {
            kbo_testing::needs::left_out("cannot mount here");
            return None;
        }
        let dirs = [DirSpec {
            dataset: Dataset::Data,
            label: "live".to_owned(),
            path: live.clone(),
            name: None,
            of_companion: false,
        }];
        let (place, run) = (Place::of(&dirs[0]).unwrap(), "20260101T000000Z".parse().unwrap());
        let scene = Self {
            dirs,
            place,
            run,
            _root: root,
        };
        scene.place.create(&scene.run).unwrap();
        let stage = scene.stage();
        for (dir, meta) in [(&live, "old: "), (&stage, "new: ")] {
            fs::create_dir_all(dir.join("t-0")).unwrap();
            fs::write(dir.join(META), meta).unwrap();
        }
        fs::write(live.join(LOG), "shared old and longer\n").unwrap();
        fs::hard_link(live.join(LOG), stage.join(LOG)).unwrap();
        let own = fs::metadata(&live).unwrap();
        let tails = include_str!("golden.tails").replace("1000,1000", &format!("{},{}", own.uid(), own.gid()));
        fs::write(stage.join(TAILS), tails).unwrap();
        LogDir::open(&stage).unwrap().shut().unwrap();
        Marker::declare(&scene.place, &scene.run, "live", None).unwrap();
        Some(scene)
    }

    fn stage(&self) -> PathBuf {
        Marker::dir(&self.place, &self.run)
    }

    /// What a Kafka would start on; `None` if it would not.
    fn found(&self) -> Option<String> {
        let read = |name| fs::read_to_string(self.place.live.join(name)).unwrap();
        (!read(META).contains("node.id=2147483647")).then(|| read(META) + &read(LOG))
    }
}

impl Drop for Scene {
    fn drop(&mut self) {
        if self.place.is_mount_point {
            let _ = Command::new("umount").arg("-l").arg(&self.place.live).status();
        }
    }
}

#[test]
fn after_a_crash_at_any_step_kafka_finds_whole_data_or_a_gate_and_either_set_can_be_made_live() {
    for (is_mounted, wanted) in [(false, OLD), (false, NEW), (true, OLD), (true, NEW)] {
        for step in 0.. {
            let Some(scene) = Scene::new(is_mounted) else { break };
            let (run, dirs) = (&scene.run, &scene.dirs);
            strike::plan(Some(step), true);
            let is_through = swap::swap(run, dirs).and_then(|_| swap::swap_back(run, dirs)).is_ok();
            assert_eq!(is_through, strike::is_pending(), "{step}");
            strike::plan(None, false);
            assert!(matches!(scene.found().as_deref(), None | Some(OLD | NEW)), "{step}");
            let finish = if wanted == OLD { swap::swap_back } else { swap::swap };
            finish(run, dirs).unwrap();
            clean::remove(dirs, &CleanRequest::Run(run.clone())).unwrap();
            assert_eq!(scene.found().as_deref(), Some(wanted), "{step}");
            assert_eq!(fs::read_dir(&scene.place.live).unwrap().count(), 2, "{step}");
            if is_through {
                assert!(step > 20);
                break;
            }
        }
    }
}

#[test]
fn kept_data_that_are_still_parked_can_be_restored() {
    let scene = Scene::new(false).unwrap();
    let (run, dirs, back) = (&scene.run, &scene.dirs, "20260102T000000Z".parse().unwrap());
    swap::swap(run, dirs).unwrap();
    fs::rename(scene.stage(), previous_name::path(&scene.place, run, Why::NotReady)).unwrap();
    clean::remove(dirs, &CleanRequest::Orphans { keep: vec![] }).unwrap();
    previous_data::stage(&back, run, dirs).unwrap();
    swap::swap(&back, dirs).unwrap();
    assert_eq!(scene.found().as_deref(), Some(OLD));
    swap::swap_back(&back, dirs).unwrap();
    assert_eq!(scene.found().as_deref(), Some(NEW));
}

#[test]
#[cfg_attr(not(feature = "thorough"), ignore = "needs root")]
fn parked_data_come_back_after_a_start_has_given_them_to_kafkas_user() {
    let scene = Scene::new(false).unwrap();
    let (run, dirs) = (&scene.run, &scene.dirs);
    swap::swap(run, dirs).unwrap();
    let give = |path: PathBuf| std::os::unix::fs::chown(path, Some(1234), Some(1234)).unwrap();
    for path in [scene.stage().join(TAILS), scene.stage()] {
        give(path);
        let error = swap::swap_back(run, dirs).unwrap_err();
        assert!(error.to_string().contains("another user"), "{error}");
    }
    give(scene.stage().join(LOG));
    swap::swap_back(run, dirs).unwrap();
    assert_eq!(scene.found().as_deref(), Some(OLD));
    assert_eq!(fs::metadata(scene.place.live.join(LOG)).unwrap().uid(), 1234);
}
