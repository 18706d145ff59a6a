//! The results of the last runs are stored beside the backups and do not affect them.

use std::fs;

use kbo_archive::store::DirStore;
use kbo_core::backups::last_run::{RunKind, RunRecord};
use kbo_core::ports::control::Control;
use kbo_core::ports::store::BackupStore;
use kbo_core::run::report::Outcome;
use kbo_testing::run_record;

pub(crate) fn run(ended: i64, outcome: Outcome) -> RunRecord {
    let ended = jiff::Timestamp::from_second(ended).unwrap();
    RunRecord {
        schedule: Some("hourly".parse().unwrap()),
        ..run_record(ended, outcome)
    }
}

#[tokio::test]
async fn a_run_is_noted_durably_and_a_damaged_note_is_replaced() {
    let temp = tempfile::tempdir().unwrap();
    let store = DirStore::new(temp.path().join("cold"));
    let dev = "dev".parse().unwrap();
    assert_eq!(store.last_runs(&dev, RunKind::Config).await.unwrap().last, None);
    assert!(!store.root().exists(), "reading creates nothing");
    store.note_run(&run(100, Outcome::Done)).await.unwrap();
    store.note_run(&run(200, Outcome::Refused)).await.unwrap();
    let runs = store.last_runs(&dev, RunKind::Config).await.unwrap();
    assert_eq!(
        (runs.last, runs.last_success),
        (Some(run(200, Outcome::Refused)), Some(run(100, Outcome::Done)))
    );
    assert_eq!(store.last_runs(&dev, RunKind::Data).await.unwrap().last, None);

    let path = store.root().join(".kbo/last/dev/config.json");
    fs::write(&path, "{").unwrap();
    assert!(store.last_runs(&dev, RunKind::Config).await.is_err());
    store.note_run(&run(300, Outcome::Done)).await.unwrap();
    assert_eq!(
        store.last_runs(&dev, RunKind::Config).await.unwrap().last,
        Some(run(300, Outcome::Done))
    );
    let names: Vec<_> = fs::read_dir(path.parent().unwrap())
        .unwrap()
        .map(|entry| entry.unwrap().file_name())
        .collect();
    assert_eq!(names, ["config.json"], "no partial file is left");
}

#[tokio::test(flavor = "multi_thread")]
async fn runs_noted_at_once_all_count_and_the_store_is_as_before_to_everybody_else() {
    let temp = tempfile::tempdir().unwrap();
    let store = DirStore::new(temp.path().join("cold"));
    let mut noting = tokio::task::JoinSet::new();
    for ended in 1..=20 {
        let store = store.clone();
        let outcome = if ended == 13 { Outcome::Done } else { Outcome::Locked };
        noting.spawn(async move { store.note_run(&run(1000 + ended, outcome)).await });
    }
    for noted in noting.join_all().await {
        noted.unwrap();
    }
    let runs = store.last_runs(&"dev".parse().unwrap(), RunKind::Config).await.unwrap();
    assert_eq!(runs.last.unwrap().ended.as_second(), 1020);
    assert_eq!(runs.last_success.unwrap().ended.as_second(), 1013);
    assert!(store.list().await.unwrap().is_empty() && store.sweep().await.unwrap().is_empty());
    assert!(store.open_journals(&"dev".parse().unwrap()).await.unwrap().is_empty());
}

#[tokio::test]
async fn the_golden_holds_and_unproven_restore_are_read_and_written_unchanged() {
    let golden = std::fs::read(crate::golden::testdata("restores.json")).unwrap();
    let (_temp, store) = crate::golden::copy("v2");
    let (dev, path) = ("dev".parse().unwrap(), store.root().join(".kbo/restores/dev.json"));
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(&path, &golden).unwrap();
    let restores = store.restores(&dev).await.unwrap();
    assert_eq!(restores.holds[0].topic, "orders");
    assert!(restores.unproven.is_some());
    store.note_restores(&dev, &restores).await.unwrap();
    assert_eq!(std::fs::read(&path).unwrap(), golden);
}
