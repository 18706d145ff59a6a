//! Crashes and failures at every step of an exchange, and what Kafka would find. Plain directories behave like mount
//! points here.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};

use kbo_core::inventory::Dataset;
use kbo_disk::strike;
use kbo_kafka::files::rules::WITHIN_LOG_DIR;

use super::*;

/// File contents by path, and the mode of the directory itself.
type State = (BTreeMap<String, Vec<u8>>, u32);

struct Scene {
    root: tempfile::TempDir,
    place: Place,
}

impl Scene {
    fn new() -> Self {
        Self::of(false)
    }

    fn of(of_companion: bool) -> Self {
        // In memory: the test makes hundreds of exchanges, with several syncs each.
        let root = tempfile::tempdir_in("/dev/shm").unwrap();
        let live = root.path().join("live");
        let place = Place {
            beside: live.join(within(!of_companion)),
            live,
            is_mount_point: true,
            dataset: Dataset::Data,
            of_companion,
            slug: "d-live".to_owned(),
        };
        let scene = Self { root, place };
        fs::create_dir_all(scene.stage()).unwrap();
        fill(
            &scene.place.live,
            "old",
            &["orders-0/log", "gone-0/log", "checkpoint", "lost+found/x"],
        );
        fill(&scene.stage(), "new", &["orders-0/log", "made-0/log", "checkpoint"]);
        fs::set_permissions(&scene.place.live, fs::Permissions::from_mode(0o755)).unwrap();
        fs::set_permissions(scene.stage(), fs::Permissions::from_mode(0o750)).unwrap();
        scene
    }

    fn work(&self) -> PathBuf {
        self.place.beside.join(".kbo/run/d-live")
    }

    fn stage(&self) -> PathBuf {
        self.work().join("stage")
    }

    fn contents(&self) -> Contents<'_> {
        Contents::open(
            &self.place,
            self.stage(),
            &self.work(),
            Atomic::recorded(!strike::cannot_exchange()),
        )
        .unwrap()
    }

    fn live(&self) -> State {
        state(&self.place.live)
    }

    /// Simulates a running Kafka: files are created, removed and replaced.
    fn run_kafka(&self) {
        let live = &self.place.live;
        assert_ne!(fs::read(live.join(META)).unwrap(), GATE, "Kafka would not start");
        fs::write(live.join("new"), "rewritten").unwrap();
        fs::rename(live.join("new"), live.join("checkpoint")).unwrap();
        fill(live, "since", &["topic-0/log"]);
    }
}

fn fill(dir: &Path, text: &str, files: &[&str]) {
    for file in files.iter().chain([&META]) {
        let path = dir.join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, format!("{text} {file}")).unwrap();
    }
}

fn state(dir: &Path) -> State {
    fn collect(root: &Path, dir: &Path, files: &mut BTreeMap<String, Vec<u8>>) {
        for entry in fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            match path.is_dir() {
                true if path.ends_with(WITHIN_LOG_DIR) || path.ends_with(".kbo") => {}
                true => collect(root, &path, files),
                false => {
                    let name = path.strip_prefix(root).unwrap().to_str().unwrap().to_owned();
                    files.insert(name, fs::read(&path).unwrap());
                }
            }
        }
    }
    let mut files = BTreeMap::new();
    collect(dir, dir, &mut files);
    (files, fs::metadata(dir).unwrap().mode() & 0o7777)
}

#[test]
fn each_set_is_live_as_a_whole_and_comes_back_as_kafka_left_it() {
    let scene = Scene::new();
    let (old, new) = (scene.live(), state(&scene.stage()));
    assert_eq!(scene.contents().live().unwrap(), Some(Set::Former));
    assert!(!scene.contents().bring(Set::Former).unwrap());
    for _ in 0..2 {
        assert!(scene.contents().bring(Set::Staged).unwrap());
        assert_eq!((scene.live(), state(&scene.stage())), (new.clone(), old.clone()));
        assert!(!scene.contents().bring(Set::Staged).unwrap());
        assert!(scene.contents().bring(Set::Former).unwrap());
        assert_eq!((scene.live(), state(&scene.stage())), (old.clone(), new.clone()));
    }
    scene.contents().bring(Set::Staged).unwrap();
    scene.run_kafka();
    let changed = scene.live();
    scene.contents().bring(Set::Former).unwrap();
    assert_eq!((scene.live(), state(&scene.stage())), (old, changed));
}

#[test]
fn a_side_without_meta_properties_stays_without_one() {
    let scene = Scene::new();
    fs::remove_file(scene.place.live.join(META)).unwrap();
    let old = scene.live();
    scene.contents().bring(Set::Staged).unwrap();
    assert!(!scene.stage().join(META).exists());
    scene.contents().bring(Set::Former).unwrap();
    assert_eq!(scene.live(), old);
}

/// Interrupts an exchange at each of its steps, in both directions. A half-done exchange must be behind the gate, and the
/// next attempt must be able to make either side live.
fn strike_everywhere(dies: bool) {
    let mut strikes = 0;
    for way in [Set::Staged, Set::Former] {
        for (at, next) in (0..).flat_map(|at| [(at, Set::Former), (at, Set::Staged)]) {
            assert!(at < 200, "the exchange does not end");
            let scene = Scene::new();
            let (old, mut new) = (scene.live(), state(&scene.stage()));
            if way == Set::Former {
                scene.contents().bring(Set::Staged).unwrap();
                scene.run_kafka();
                new = scene.live();
            }
            strike::plan(Some(at), dies);
            let result = scene.contents().bring(way);
            let is_over = strike::is_pending();
            strike::plan(None, false);
            let label = format!("to {way:?}, step {at}, then to {next:?}: {result:?}");
            let now = scene.live();
            let is_whole = now == old || now == new;
            let is_gated = now.0.get(META).map(Vec::as_slice) == Some(GATE);
            assert!(is_whole || is_gated, "Kafka would start on {now:?}: {label}");
            match scene.contents().live().unwrap() {
                None => assert!(is_gated, "{label}"),
                Some(Set::Former) => assert_eq!(now, old, "{label}"),
                Some(Set::Staged) => assert_eq!(now, new, "{label}"),
            }
            scene.contents().bring(next).unwrap();
            let (is_live, other) = match next {
                Set::Former => (&old, &new),
                Set::Staged => (&new, &old),
            };
            assert_eq!((&scene.live(), &state(&scene.stage())), (is_live, other), "{label}");
            if is_over {
                break;
            }
            strikes += 1;
        }
    }
    assert!(strikes > 80, "only {strikes} steps were interrupted");
}

#[test]
fn a_death_at_any_step_leaves_nothing_that_kafka_starts_on_and_either_way_open() {
    strike_everywhere(true);
}

#[test]
fn so_does_a_death_on_a_filesystem_without_an_atomic_exchange() {
    strike::without_exchange(true);
    strike_everywhere(true);
}

#[test]
fn a_companion_that_runs_between_two_turns_leaves_its_former_data_whole() {
    strike::without_exchange(true);
    let mut mixed = 0;
    for at in 0..40 {
        let scene = Scene::of(true);
        let old = scene.live();
        strike::plan(Some(at), true);
        let result = scene.contents().bring(Set::Staged);
        strike::plan(None, false);
        let file = scene.place.live.join("checkpoint");
        if result.is_err() && !file.exists() {
            fs::write(file, "made anew").unwrap();
            scene.contents().bring(Set::Former).unwrap();
            assert_eq!(scene.live(), old, "step {at}");
            mixed += usize::from(scene.work().join(MIXED).exists());
        }
    }
    assert!(mixed > 3, "{mixed}");
}

#[test]
fn a_failure_at_any_step_leaves_either_way_open() {
    strike_everywhere(false);
}

#[test]
fn what_somebody_has_changed_in_the_middle_is_not_moved() {
    let scene = Scene::new();
    strike::plan(Some(30), true);
    scene.contents().bring(Set::Staged).unwrap_err();
    strike::plan(None, false);
    assert_eq!(scene.contents().live().unwrap(), None, "the exchange was interrupted");
    let strange = scene.place.live.join("orders-0");
    fs::rename(&strange, scene.root.path().join("aside")).unwrap();
    fs::create_dir(&strange).unwrap();
    for set in [Set::Former, Set::Staged] {
        let refused = scene.contents().bring(set);
        assert!(
            matches!(refused, Err(Error::State { hint: Some(_), .. })),
            "{refused:?}"
        );
        assert!(strange.exists());
    }
}

#[test]
fn a_half_exchanged_directory_of_a_companion_is_closed_and_known_as_such() {
    for (at, next) in (0..200).flat_map(|at| [(at, Set::Former), (at, Set::Staged)]) {
        let scene = Scene::of(true);
        fill(&scene.place.live, "old", &[".lock"]);
        let (old, new) = (scene.live(), state(&scene.stage()));
        strike::plan(Some(at), true);
        let is_over = scene.contents().bring(Set::Staged).is_ok();
        strike::plan(None, false);
        let now = scene.live();
        if now != old && now != new {
            assert_eq!((now.1, scene.contents().live().unwrap()), (0o700, None), "step {at}");
        }
        scene.contents().bring(next).unwrap();
        assert_eq!(scene.live(), if next == Set::Former { old } else { new }, "step {at}");
        if is_over {
            return assert!(at > 6);
        }
    }
    panic!("the exchange does not end");
}

#[test]
fn what_a_companion_writes_in_the_middle_is_marked_and_does_not_block_the_way_back() {
    let mut torn = 0;
    for at in 0..40 {
        let scene = Scene::of(true);
        let mut old = scene.live();
        strike::plan(Some(at), true);
        let _ = scene.contents().bring(Set::Staged);
        strike::plan(None, false);
        if scene.contents().live().unwrap().is_some() {
            continue;
        }
        torn += 1;
        let live = &scene.place.live;
        let was_old = scene.live().0["checkpoint"] == old.0["checkpoint"];
        fs::write(live.join("new"), "rewritten").unwrap();
        fs::rename(live.join("new"), live.join("checkpoint")).unwrap();
        scene.contents().bring(Set::Former).unwrap();
        match was_old {
            true => drop(old.0.insert("checkpoint".to_owned(), b"rewritten".to_vec())),
            false => assert_eq!(state(&scene.stage()).0["checkpoint"], b"rewritten"),
        }
        assert_eq!(
            (scene.live(), scene.work().join(MIXED).exists()),
            (old, true),
            "step {at}"
        );
    }
    assert!(torn > 4);
}
