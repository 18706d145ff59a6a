//! Processes that are killed while they change a repository, at every single change.

use std::fs;
use std::os::unix::process::ExitStatusExt;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};

use rustix::process::{Signal, getpid, kill_process};

use crate::restic::restic;
use crate::support::{Access, Scene, dev, has_restic, watched};
use crate::work::{Work, is_sound};

/// Tells this program that it is the one that is killed: at what, before which change, and where.
const ORDER: &str = "KBO_KILLED_AT";

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(feature = "thorough"), ignore = "every change in turn")]
async fn a_process_killed_at_any_change_loses_no_backup_and_is_in_nobodys_way() {
    if let Ok(order) = std::env::var(ORDER) {
        return dies(&order).await;
    }
    let (prepared, has_restic) = (Work::prepared().await, has_restic());
    for work in Work::ALL {
        for changes in 0.. {
            let scene = prepared.twin();
            work.damage(&scene);
            let place = scene.temp.path().display();
            // It is there even if the file was rebuilt meanwhile.
            let output = Command::new("/proc/self/exe")
                .args([
                    "--exact",
                    "killed::a_process_killed_at_any_change_loses_no_backup_and_is_in_nobodys_way",
                ])
                .env(ORDER, format!("{work:?} {changes} {place}"))
                .output()
                .unwrap();
            let is_killed = output.status.signal() == Some(Signal::KILL.as_raw());
            assert!(is_killed || output.status.success(), "{work:?}, {changes}: {output:?}");
            // As if it had been in the middle of a pack.
            fs::write(scene.path().join("data/00/.kbo-unfinished-1-00"), "half of it").unwrap();
            is_sound(&scene, &format!("{work:?}, killed before change {changes}")).await;
            if has_restic {
                restic(&scene, &["check", "--read-data"]);
            }
            if !is_killed {
                assert!(changes >= 3, "{work:?}: a lock, something, and the lock's end");
                break;
            }
        }
    }
}

/// Works until the change before which it has to die.
async fn dies(order: &str) {
    let mut order = order.splitn(3, ' ');
    let mut next = || order.next().unwrap();
    let (name, changes, place) = (next(), next().parse().unwrap(), next());
    let work = Work::ALL.into_iter().find(|work| format!("{work:?}") == name).unwrap();
    let scene = Scene::at(place);
    let left = AtomicUsize::new(changes);
    let dying = watched(&scene, move |access, _| {
        let is_change = matches!(access, Access::Write | Access::Remove);
        if is_change
            && left
                .try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1))
                .is_err()
        {
            kill_process(getpid(), Signal::KILL)?;
        }
        Ok(())
    });
    work.run(&scene.store_of(dev(), dying), &scene).await.unwrap();
}
