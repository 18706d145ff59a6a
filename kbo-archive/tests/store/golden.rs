//! Copies of the golden stores, for tests that damage them.
//!
//! `testdata/v2/store` contains backups of two nodes of a real Kafka 4.1.1 after a clean stop. They have plain,
//! compressed, transactional and compacted records in many small segments. Dead processes left a run, a lock and an
//! unfinished backup in it. `testdata/0.2/store` is of that release, with one real node: a pinned and rehearsed backup, one of
//! the configuration, the map of a replay, and the journal of a restore that was killed. `testdata/0.3/store` has a named backup, one
//! with a companion and a hold, one of a service, the record of holds, and the journal of a linked restore that was killed. `testdata/0.4/store`
//! has a backup of a pod, and such a journal, and `testdata/0.5/store` a named cold backup and such a journal. `testdata/0.5/seeds` has that
//! backup's export, a whole and a partial capture of its Kafka, and a saved branch. `testdata/mounted/store` has the archive of a single mounted
//! file. The stores are never replaced.

use std::fs;
use std::path::{Path, PathBuf};

use kbo_archive::store::DirStore;
use kbo_core::manifest::BackupKind;
use kbo_core::ports::control::Control;
use tempfile::TempDir;

use crate::staged::files;
pub(crate) use crate::staged::stage_one;

/// The newest backup of the golden store of format 2.
pub(crate) const NEWEST: &str = "20261124T030000Z";

pub(crate) fn testdata(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata").join(path)
}

/// A temporary folder, in memory if possible: hundreds of restores each sync their files.
pub(crate) fn scratch() -> TempDir {
    tempfile::tempdir_in("/dev/shm")
        .or_else(|_| tempfile::tempdir())
        .unwrap()
}

/// Copies the golden store of a format, such as `v2`.
pub(crate) fn copy(format: &str) -> (TempDir, DirStore) {
    twin(&testdata(format).join("store"))
}

/// A copy of a store.
pub(crate) fn twin(of: &Path) -> (TempDir, DirStore) {
    let temp = scratch();
    let root = temp.path().join("cold");
    for (path, content) in files(of) {
        let path = root.join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }
    (temp, DirStore::new(root))
}

/// Rewrites what kbo 0.1.0 left without checksums in the format of this version: journals, results of the last runs, and
/// the lock's record.
pub(crate) async fn rewrite_notes(store: &DirStore) {
    let dev = "dev".parse().unwrap();
    let journals = store.root().join(".kbo/journal/dev");
    for (folder, has_ended) in [(journals.clone(), false), (journals.join("done"), true)] {
        for old in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
            if old.is_dir() {
                continue;
            }
            let text = fs::read_to_string(&old).unwrap();
            let run = old.file_stem().unwrap().to_str().unwrap().parse().unwrap();
            fs::remove_file(&old).unwrap();
            let journal = store.begin_journal(&dev, &run).await.unwrap();
            for line in text.lines() {
                journal.append(&serde_json::from_str(line).unwrap()).await.unwrap();
            }
            if has_ended {
                journal.close().await.unwrap();
            }
        }
    }
    for kind in [BackupKind::Cluster, BackupKind::Config] {
        let last = store.last_runs(&dev, kind.into()).await.unwrap().last.unwrap();
        store.note_run(&last).await.unwrap();
    }
    // A lock's record stays if its owner dies.
    let path = store.root().join(".kbo/lock-dev");
    let lock = store.lock(&dev, "restore").await.unwrap();
    let record = fs::read(&path).unwrap();
    lock.release().await.unwrap();
    fs::write(&path, record).unwrap();
}
