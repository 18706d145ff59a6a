//! Packs on their way to a place that is far away.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Mutex, mpsc};
use std::time::Duration;

use kbo_repository::Kind;

use crate::support::{Access, Scene, backup, dev, far, files, id, is_whole};

/// Records that fill a pack, and begin another.
const TWO_PACKS: usize = 6500;

#[tokio::test(flavor = "multi_thread")]
async fn a_pack_is_filled_and_sent_while_the_one_before_is_on_its_way() {
    let scene = Scene::of(TWO_PACKS);
    let (tell, told) = mpsc::channel();
    let (told, packs) = (Mutex::new(told), AtomicUsize::new(0));
    let backend = far(&scene, move |access, kind| match (access, kind) {
        (Access::Write, Kind::Pack) if packs.fetch_add(1, Ordering::Relaxed) == 0 => {
            let next = told.lock().unwrap().recv_timeout(Duration::from_secs(120));
            next.map_err(io::Error::other)
        }
        (Access::Write, Kind::Pack) => tell.send(()).map_err(io::Error::other),
        _ => Ok(()),
    });
    backup(&scene.store_of(dev(), backend), &scene, &dev(), 1)
        .await
        .unwrap();
    assert!(is_whole(&scene.store(), &id(1)).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pack_that_does_not_arrive_fails_the_backup_although_nobody_waited_for_it() {
    let scene = Scene::of(TWO_PACKS);
    let has_failed = AtomicBool::new(false);
    let backend = far(&scene, move |access, kind| match (access, kind) {
        (Access::Write, Kind::Pack) if !has_failed.swap(true, Ordering::Relaxed) => {
            Err(io::Error::other("lost on the way"))
        }
        _ => Ok(()),
    });
    let failed = backup(&scene.store_of(dev(), backend), &scene, &dev(), 1)
        .await
        .unwrap_err();
    assert!(
        kbo_core::run::report::chain(&failed).contains("lost on the way"),
        "{failed}"
    );
    assert!(files(&scene, "snapshots").is_empty());
    // Either pack may be sent first, and one that has arrived may be indexed. The next backup must not rely on the lost one.
    backup(&scene.store(), &scene, &dev(), 2).await.unwrap();
    assert!(is_whole(&scene.store(), &id(2)).await);
}
