//! Tests the contract of [`Control`].

use jiff::Timestamp;
use kbo_core::backups::last_run::RunKind;
use kbo_core::ids::{ClusterName, RunId};
use kbo_core::ports::control::{Control, StoreLock};
use kbo_core::ports::store::StoreError;
use kbo_core::run::journal::Entry;
use kbo_core::run::report::Outcome;

use crate::run_record;

/// Tests an unused control directory that two callers have opened. Every implementation must pass this suite.
///
/// # Panics
/// Panics if the contract is violated. The message tells where.
pub async fn control(here: &dyn Control, there: &dyn Control) {
    one_run_holds_the_lock_of_a_cluster(here, there).await;
    a_run_that_only_archives_lets_another_beside_it(here, there).await;
    journals_tell_what_was_done_and_whether_their_run_lives(here, there).await;
    a_journal_that_is_set_aside_is_kept_and_no_longer_open(here, there).await;
    a_cluster_id_is_noted_by_name(here, there).await;
    the_last_runs_are_known_by_kind(here, there).await;
    let id = here.id().await.expect("an id");
    assert!(id.is_some(), "a written control directory has an id");
    assert_eq!(there.id().await.expect("an id"), id, "one place, one id");
}

fn cluster(name: &str) -> ClusterName {
    name.parse().expect("a plain name")
}

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(1_700_000_000 + second).unwrap_or(Timestamp::UNIX_EPOCH)
}

/// The purpose of the current lock owner, after somebody else has failed to take the lock.
fn held_for(refused: Result<Box<dyn StoreLock>, StoreError>) -> String {
    match refused.map(drop) {
        Err(StoreError::Locked { owner, .. }) => owner.purpose,
        other => panic!("the lock is held, but taking it resulted in: {other:?}"),
    }
}

async fn one_run_holds_the_lock_of_a_cluster(here: &dyn Control, there: &dyn Control) {
    let (dev, other) = (cluster("dev"), cluster("other"));
    assert_eq!(there.holder(&dev).await.expect("a look"), None);
    let lock = here.lock(&dev, "backup").await.expect("the lock");
    assert_eq!(held_for(there.lock(&dev, "restore").await), "backup");
    assert_eq!(held_for(there.lock_beside(&dev, "configuration").await), "backup");
    let holder = there.holder(&dev).await.expect("a look");
    assert_eq!(holder.expect("a holder").purpose, "backup");
    drop(there.lock(&other, "backup").await.expect("another cluster's lock"));
    lock.release().await.expect("a release");
    let lock = there
        .lock(&dev, "restore")
        .await
        .expect("the lock is free after its release");
    lock.release().await.expect("a release");
}

async fn a_run_that_only_archives_lets_another_beside_it(here: &dyn Control, there: &dyn Control) {
    let dev = cluster("dev");
    let lock = here.lock(&dev, "backup").await.expect("the lock");
    lock.share().await.expect("a shared lock");
    assert_eq!(held_for(there.lock(&dev, "restore").await), "backup");
    let beside = there
        .lock_beside(&dev, "configuration")
        .await
        .expect("the place beside it");
    lock.release().await.expect("a release");
    let refused = here.lock(&dev, "restore").await;
    assert_eq!(
        held_for(refused),
        "configuration",
        "no run that stops nodes may run beside it, either"
    );
    beside.release().await.expect("a release");
    let whole = there.lock_beside(&dev, "configuration").await;
    let whole = whole.expect("the whole lock, where nobody holds it");
    assert_eq!(held_for(here.lock_beside(&dev, "another").await), "configuration");
    whole.release().await.expect("a release");
}

async fn journals_tell_what_was_done_and_whether_their_run_lives(here: &dyn Control, there: &dyn Control) {
    let (dev, other) = (cluster("dev"), cluster("other"));
    let (first, second) = (RunId::at(at(0)), RunId::at(at(1)));
    let written = [
        Entry::UndoStarted { at: at(2) },
        Entry::TakenOver {
            at: at(3),
            nothing_left: true,
        },
    ];
    let later = here.begin_journal(&dev, &second).await.expect("a journal");
    let journal = here.begin_journal(&dev, &first).await.expect("a journal");
    for entry in &written {
        journal.append(entry).await.expect("an entry");
    }
    let taken = there.begin_journal(&dev, &first).await.map(drop);
    assert!(matches!(taken, Err(StoreError::Taken(_))), "{taken:?}");
    assert!(there.open_journals(&other).await.expect("no journals").is_empty());

    let open = there.open_journals(&dev).await.expect("the journals");
    let runs: Vec<(&RunId, bool)> = open.iter().map(|journal| (journal.run(), journal.is_alive())).collect();
    assert_eq!(runs, [(&first, true), (&second, true)], "oldest first, and alive");
    assert_eq!(open[0].entries().await.expect("the entries"), written);
    drop((open, journal));
    // If the journal is accessed through a separate process, that process releases it before it answers the next
    // request.
    here.id().await.expect("an id");
    there.id().await.expect("an id");

    // The run that created the journal is dead, so others may undo and close it.
    let open = there.open_journals(&dev).await.expect("the journals");
    assert_eq!((open[0].is_alive(), open[1].is_alive()), (false, true));
    open[0].close().await.expect("an end");
    later.close().await.expect("an end");
    drop(open);
    assert!(there.open_journals(&dev).await.expect("no journals").is_empty());
    let again = here.begin_journal(&dev, &first).await.map(drop);
    assert!(
        matches!(again, Err(StoreError::Taken(_))),
        "the id of a finished run must not be reused: {again:?}"
    );
}

async fn a_journal_that_is_set_aside_is_kept_and_no_longer_open(here: &dyn Control, there: &dyn Control) {
    let dev = cluster("dev");
    let run = RunId::at(at(5));
    drop(here.begin_journal(&dev, &run).await.expect("a journal"));
    here.id().await.expect("an id");
    let open = there.open_journals(&dev).await.expect("the journals");
    assert_eq!(open[0].readable_entries().await.expect("the entries"), []);
    let place = open[0].set_aside().await.expect("another place");
    assert!(place.contains(run.as_str()), "{place}");
    assert!(there.open_journals(&dev).await.expect("no journals").is_empty());
    let again = here.begin_journal(&dev, &run).await.map(drop);
    assert!(
        matches!(again, Err(StoreError::Taken(_))),
        "it keeps its name: {again:?}"
    );
}

async fn a_cluster_id_is_noted_by_name(here: &dyn Control, there: &dyn Control) {
    let (dev, other) = (cluster("dev"), cluster("other"));
    assert_eq!(here.adopted_id(&dev).await.expect("no id"), None);
    for id in ["first", "second"] {
        let id = id.parse().expect("a cluster id");
        here.adopt(&dev, &id).await.expect("a note");
        assert_eq!(there.adopted_id(&dev).await.expect("the note"), Some(id));
    }
    assert_eq!(there.adopted_id(&other).await.expect("no id"), None);

    let hold = serde_json::json!({
        "topic": "t", "original_ms": null, "normal_ms": 5, "held_ms": 9, "until": "2026-01-01T00:00:00Z", "bytes": 1
    });
    let restores = serde_json::from_value(serde_json::json!({ "holds": [hold] })).expect("a hold");
    here.note_restores(&dev, &restores).await.expect("a note");
    assert_eq!(there.restores(&dev).await.expect("the note"), restores);
    assert_eq!(there.restores(&other).await.expect("no note").holds, []);

    let mut acceptance = here.acceptance(&dev).await.expect("nothing accepted");
    assert_eq!((acceptance.adopted, acceptance.restored), (None, None));
    acceptance.adopted = Some(jiff::Timestamp::UNIX_EPOCH);
    let id = "third".parse().expect("a cluster id");
    here.accept(&dev, &id, acceptance).await.expect("a note");
    assert_eq!(there.adopted_id(&dev).await.expect("the note"), Some(id));
    let id = "fourth".parse().expect("a cluster id");
    here.adopt(&dev, &id).await.expect("a note");
    assert_eq!(there.acceptance(&dev).await.expect("the note"), acceptance);
}

async fn the_last_runs_are_known_by_kind(here: &dyn Control, there: &dyn Control) {
    let dev = cluster("dev");
    let run = |second, outcome| run_record(at(second), outcome);
    let (done, failed) = (run(10, Outcome::Done), run(20, Outcome::Failed));
    for run in [&done, &failed] {
        here.note_run(run).await.expect("a note");
    }
    let runs = there.last_runs(&dev, RunKind::Config).await.expect("the last runs");
    assert_eq!((runs.last, runs.last_success), (Some(failed), Some(done)));
    let others = there.last_runs(&dev, RunKind::Data).await.expect("none");
    assert_eq!(others.last, None);
}
