//! Everything that changes a repository, on one where each has something to do; and what must hold wherever it ends.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use kbo_archive::store::Served;
use kbo_core::ports::store::{BackupStore, Pin};
use kbo_repository::{Part, Reading, Store};

use crate::support::{Scene, backup, dev, files, id, ids, is_whole};

/// What changes a repository.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Work {
    Backup,
    Pin,
    Unpin,
    Prune,
    RepairIndex,
    RepairPacks,
}

impl Work {
    pub(crate) const ALL: [Self; 6] = [
        Self::Backup,
        Self::Pin,
        Self::Unpin,
        Self::Prune,
        Self::RepairIndex,
        Self::RepairPacks,
    ];

    /// A repository on which each has something to do. There are the backups 2, which is pinned, and 3.
    pub(crate) async fn prepared() -> Scene {
        let (scene, one) = (Scene::of(60).with_quick_key(), dev());
        let store = scene.store();
        for (second, name) in [(1, "one"), (2, "two"), (3, "three")] {
            scene.grow(name);
            backup(&store, &scene, &one, second).await.unwrap();
        }
        store.remove(&id(1)).await.unwrap();
        store.pin(&id(2), &pin()).await.unwrap();
        scene.grow("four");
        scene
    }

    pub(crate) async fn run(self, store: &Store, scene: &Scene) -> Result<(), String> {
        let told = |error: &dyn std::fmt::Display| error.to_string();
        match self {
            Self::Backup => backup(store, scene, &dev(), 4)
                .await
                .map(drop)
                .map_err(|error| told(&error)),
            Self::Pin => store.pin(&id(3), &pin()).await.map(drop).map_err(|error| told(&error)),
            Self::Unpin => store.unpin(&id(2)).await.map(drop).map_err(|error| told(&error)),
            Self::Prune => store.prune().await.map(drop).map_err(|error| told(&error)),
            Self::RepairIndex | Self::RepairPacks => match store.inspect(&Reading::Part(Part::WHOLE), &mut |_, _| true)
            {
                Ok(inspected) => inspected.repaired.map_or(Ok(()), |repaired| repaired.map(drop)),
                Err(error) => Err(told(&error)),
            },
        }
    }

    /// Damages what can be repaired without the brokers: the index, or the end of each pack, which lists its chunks.
    pub(crate) fn damage(self, scene: &Scene) {
        let damaged = match self {
            Self::RepairIndex => files(scene, "index"),
            Self::RepairPacks => files(scene, "data"),
            _ => vec![],
        };
        damaged.iter().for_each(|file| flip_last(file));
    }
}

fn pin() -> Pin {
    Pin {
        name: None,
        reason: None,
        since: id(5).time(),
        by: None,
    }
}

fn flip_last(file: &Path) {
    let mut bytes = fs::read(file).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::set_permissions(file, Permissions::from_mode(0o600)).unwrap();
    fs::write(file, bytes).unwrap();
}

/// The backups that were there are whole, what is listed is whole, and everything that comes next succeeds.
pub(crate) async fn is_sound(scene: &Scene, when: &str) {
    let store = scene.store();
    let there = ids(&store).await;
    assert!(there.starts_with(&[id(2), id(3)]), "{when}: {there:?}");
    for one in &there {
        assert!(is_whole(&store, one).await, "{when}: backup {one}");
    }
    store.sweep().await.unwrap();
    store
        .prune()
        .await
        .unwrap_or_else(|error| panic!("{when}: a prune: {error}"));
    let next = backup(&store, scene, &dev(), 9).await;
    next.unwrap_or_else(|error| panic!("{when}: the next backup: {error}"));
    // The first time it repairs what was damaged before.
    let inspect = || store.inspect(&Reading::Part(Part::WHOLE), &mut |_, _| true).unwrap();
    inspect();
    assert_eq!(inspect().found.lines(), [""; 0], "{when}");
    assert!(files(scene, "locks").is_empty(), "{when}");
    for one in [id(2), id(3), id(9)] {
        assert!(is_whole(&store, &one).await, "{when}: backup {one}, after the next one");
    }
}
