//! The directory itself: created, given an owner, and cleared of the files of crashed runs.

use std::os::unix::fs::MetadataExt;

use super::*;

#[test]
fn a_directory_that_is_missing_is_made_and_no_more_than_it() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("certificates");
    for request in [looking(), undoing(1), dropping()] {
        let report = carry_out(&dir, &request, None).unwrap();
        assert!(report.files.is_empty() && report.previous.is_empty());
    }
    for request in [committing(1), rolling_back()] {
        assert_eq!(
            carry_out(&dir, &request, None).unwrap_err().kind(),
            NodeErrorKind::State
        );
    }
    assert!(!dir.exists());
    carry_out(&dir, &staging(1, NEW), None).unwrap();
    carry_out(&dir, &committing(1), None).unwrap();
    assert_eq!(std::fs::metadata(&dir).unwrap().mode() & 0o777, 0o750);
    let error = carry_out(&dir.join("a/b"), &staging(1, NEW), None).unwrap_err();
    assert!(matches!(error, Error::State { hint: Some(_), .. }), "{error}");
}

#[test]
fn what_a_run_that_died_has_staged_goes_with_the_next_staging() {
    let scene = Scene::new();
    scene.ask(&staging(1, NEW)).unwrap();
    scene.ask(&staging(2, NEW)).unwrap();
    let staged = std::fs::read_dir(scene.dir()).unwrap().count();
    assert_eq!(staged, 1, "the staged folder contains keys");
    assert_eq!(scene.ask(&committing(1)).unwrap_err().kind(), NodeErrorKind::State);
    scene.ask(&committing(2)).unwrap();
}

#[test]
fn a_directory_that_is_made_gets_the_owner_of_the_data_and_a_link_in_its_place_is_left_alone() {
    let root = tempfile::tempdir().unwrap();
    let meta = std::fs::metadata(root.path()).unwrap();
    // Only root can change a file's owner; other users can only test with their own.
    let owner = match meta.uid() {
        0 => (1000, 1001),
        own => (own, meta.gid()),
    };
    let dir = root.path().join("certificates");
    carry_out(&dir, &staging(1, NEW), Some(owner)).unwrap();
    carry_out(&dir, &committing(1), Some(owner)).unwrap();
    for path in [dir.clone(), dir.join("keystore.p12")] {
        let made = std::fs::metadata(&path).unwrap();
        assert_eq!((made.uid(), made.gid()), owner, "{}", path.display());
    }
    let dangling = root.path().join("dangling");
    std::os::unix::fs::symlink(root.path().join("nowhere"), &dangling).unwrap();
    carry_out(&dangling, &staging(1, NEW), Some(owner)).unwrap_err();
    assert!(!root.path().join("nowhere").exists());
}

fn deploy(scene: &Scene, n: usize, mode: u32) {
    let files = NEW.iter().map(|(name, text)| file(name, text, mode)).collect();
    let (run, dir) = (run(n), LABEL.to_owned());
    scene.ask(&FilesRequest::Stage { run, dir, files }).unwrap();
    scene.ask(&committing(n)).unwrap();
}

#[test]
fn a_rollback_after_repairs_goes_back_to_the_earlier_set_wherever_it_is_killed() {
    for at in 0.. {
        let scene = Scene::filled();
        let old = scene.state();
        deploy(&scene, 1, 0o640);
        std::fs::remove_file(scene.dir().join(NAMES[1])).unwrap();
        deploy(&scene, 2, 0o640);
        std::fs::set_permissions(scene.dir().join(NAMES[0]), PermissionsExt::from_mode(0o666)).unwrap();
        deploy(&scene, 3, 0o640);
        let repaired = scene.state();

        strike::plan(Some(at), true);
        drop(scene.ask(&looking()));
        let is_last = strike::is_pending();
        strike::plan(None, false);
        assert_eq!(
            scene.ask(&looking()).unwrap().kept.unwrap().run,
            run(1),
            "as on the other nodes"
        );
        assert_eq!(scene.state(), repaired, "{at}");
        scene.ask(&rolling_back()).unwrap();
        assert_eq!(scene.state(), old, "{at}");
        if is_last {
            break;
        }
    }
}

#[test]
fn another_mode_in_the_configuration_and_files_from_somebody_else_can_be_rolled_back_to() {
    for (text, mode) in [("new key", 0o600), ("put there by hand", 0o640)] {
        let scene = Scene::filled();
        deploy(&scene, 1, 0o640);
        std::fs::write(scene.dir().join(NAMES[0]), text).unwrap();
        let before = scene.state();
        deploy(&scene, 2, mode);
        scene.ask(&rolling_back()).unwrap();
        assert_eq!(scene.state(), before);
    }
}

#[test]
fn two_processes_are_kept_apart_where_directories_cannot_be_locked() {
    let scene = Scene::filled();
    let open = || Folder::open(&scene.dir(), Path::new(LABEL)).unwrap().unwrap();
    let (first, second) = (open(), open());
    strike::NO_LOCKS.set(true);
    let lock = first.lock().unwrap();
    let refusal = second.lock_within(std::time::Duration::ZERO).err().unwrap();
    assert!(refusal.hint().unwrap().contains(&scene.own()[0]), "{refusal:?}");
    drop(lock);
    deploy(&scene, 1, 0o640);
    assert_eq!(scene.own(), [PREVIOUS]);
}
