//! Lease holders that live, hang, die and take over. Truncated files, and files of version 0.1.0.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kbo_core::agent::{Claimant, Leases, PendingUndo, Taken};
use kbo_core::ids::RunId;
use kbo_core::inventory::Dataset;
use kbo_core::ports::node::Owner;
use kbo_transport::SystemClock;
use kbo_transport::agent::spec::NodeSpec;

use crate::agent::lease_store::{DiskLeaseStore, last_line};

fn run(second: u8) -> RunId {
    format!("20261122T0300{second:02}Z").parse().unwrap()
}

fn leases(folder: &Path, node: &str, holder: &str) -> Leases {
    let lease_store = DiskLeaseStore::new(node.parse().unwrap(), Some(folder.join(".kbo")));
    Leases::new(
        Box::new(lease_store),
        holder.to_owned(),
        Arc::new(SystemClock::default()),
    )
}

/// Path of the lease of run 1 on node b1 that agent x holds.
fn file(dir: &Path) -> std::path::PathBuf {
    dir.join(format!(".kbo/lease-{}-b1.x.json", run(1)))
}

const GRACE: Duration = Duration::from_secs(1);

fn ours() -> Claimant {
    Claimant {
        owner: None,
        runs: vec![run(1)],
    }
}

fn owner(store: &str) -> Owner {
    Owner {
        store: store.to_owned(),
        cluster: "prod".to_owned(),
        host: "centre".to_owned(),
        ..Owner::default()
    }
}

#[test]
fn a_lease_that_was_never_put_in_place_is_removed_unless_its_agent_may_be_at_it() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join(".kbo")).unwrap();
    let draft = |holder: &str, text: &str| {
        let path = dir.path().join(format!(".kbo/lease-{}-b1.{holder}.new", run(1)));
        fs::write(&path, text).unwrap();
        (fs::File::open(&path).unwrap(), path)
    };
    let (dead, old, fresh, alive) = (draft("a", "{"), draft("b", ""), draft("c", ""), draft("d", "{"));
    old.0.set_modified(std::time::UNIX_EPOCH).unwrap();
    alive.0.lock().unwrap();
    leases(dir.path(), "b1", "x").remove_notes(|_| true).unwrap();
    let stays = [dead, old, fresh, alive].map(|(_, path)| path.exists());
    assert_eq!(stays, [false, false, true, true]);
}

#[tokio::test]
async fn an_agent_still_tells_of_a_lease_that_it_has_abandoned_and_leaves_it_to_the_next() {
    let dir = tempfile::tempdir().unwrap();
    let mut agent = leases(dir.path(), "b1", "x");
    agent.note(&run(2), GRACE, |pending| pending.start = true).unwrap();
    agent.abandon(&run(2));
    let facts = agent.facts().unwrap();
    assert!(
        matches!(&facts[..], [lease] if lease.window_open && !lease.is_alive),
        "{facts:?}"
    );
    assert_eq!(agent.adopt_dead(&ours()).await.unwrap(), []);
    let (owner, runs) = (None, vec![run(2)]);
    assert_eq!(agent.take(&Claimant { owner, runs }).await.unwrap(), Taken::Done);
    agent.drop_all();
    let mut next = leases(dir.path(), "b1", "y");
    assert_eq!(next.adopt_dead(&ours()).await.unwrap(), [run(2)]);
}

#[tokio::test]
async fn a_living_lease_of_another_centre_is_not_taken_and_a_dead_one_is_adopted() {
    let dir = tempfile::tempdir().unwrap();
    let (mut one, mut two) = (leases(dir.path(), "b1", "x"), leases(dir.path(), "b1", "y"));
    one.set_owner(owner("theirs"));
    one.note(&run(2), GRACE, |pending| pending.start = true).unwrap();
    let claimant = Claimant {
        owner: Some(owner("mine")),
        runs: vec![run(1)],
    };
    let taken = two.take(&claimant).await.unwrap();
    assert!(matches!(taken, Taken::ByAnother(pending) if pending.owner == Some(owner("theirs"))));
    assert!(one.is_ours(&run(2)));
    assert_eq!(two.adopt_dead(&claimant).await.unwrap(), []);
    assert!(two.facts().unwrap()[0].is_alive);
    drop(one);
    assert!(!two.facts().unwrap()[0].is_alive);
    assert_eq!(two.take(&claimant).await.unwrap(), Taken::Done);
    assert!(two.pending_undos().is_empty());
    assert_eq!(two.adopt_dead(&claimant).await.unwrap(), [run(2)]);
    assert_eq!(two.pending_undos()[0].owner, Some(owner("theirs")));
}

#[tokio::test]
async fn a_run_of_the_same_store_is_in_the_way_only_while_its_window_is_open() {
    let dir = tempfile::tempdir().unwrap();
    let (mut one, mut two) = (leases(dir.path(), "b1", "x"), leases(dir.path(), "b1", "y"));
    one.set_owner(owner("mine"));
    one.note(&run(2), GRACE, |_| {}).unwrap();
    let claimant = Claimant {
        owner: Some(owner("mine")),
        runs: vec![run(1)],
    };
    assert_eq!(two.take(&claimant).await.unwrap(), Taken::Done);
    assert!(one.is_ours(&run(2)) && two.pending_undos().is_empty());
    one.note(&run(2), GRACE, |pending| pending.start = true).unwrap();
    assert_eq!(two.take(&claimant).await.unwrap(), Taken::Busy);
}

#[test]
fn leases_of_version_0_1_0_are_read() {
    let line = r#"{"run":"20261122T030000Z","start":true,"stopping":false,"swapped":["data"],"grace":{"secs":120,"nanos":0},"wait_for":["c1:9093"]}"#;
    let pending: PendingUndo = serde_json::from_str(line).unwrap();
    assert!(pending.start && !pending.agreed && pending.owner.is_none());
    assert_eq!(pending.stop_within, Duration::from_secs(600));
}

#[tokio::test]
async fn the_config_of_a_companion_in_a_lease_of_0_5_is_its_streams_state() {
    let line = r#"{"run":"20261122T030001Z","start":true,"stopping":false,"swapped":["config","data"],"grace":{"secs":120,"nanos":0},"wait_for":[]}"#;
    let of_companion = NodeSpec::of_companion(&super::companions::companion(&[]));
    let of_node = NodeSpec {
        companion: None,
        ..of_companion.clone()
    };
    for (spec, meant) in [(of_companion, Dataset::StreamsState), (of_node, Dataset::Config)] {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join(".kbo")).unwrap();
        fs::write(file(dir.path()), format!("{line}\n")).unwrap();
        let store = DiskLeaseStore::new("b1".parse().unwrap(), Some(dir.path().join(".kbo"))).recognising(&spec);
        let mut heir = Leases::new(Box::new(store), "y".to_owned(), Arc::new(SystemClock::default()));
        assert_eq!(heir.take(&ours()).await.unwrap(), Taken::Done);
        let swapped = &heir.pending_undos()[0].swapped;
        assert!(
            swapped.len() == 2 && swapped.contains(&meant) && swapped.contains(&Dataset::Data),
            "{swapped:?}"
        );
        heir.note(&run(1), GRACE, |pending| pending.stopping = true).unwrap();
        let written = last_line(&file(dir.path()).with_extension("").with_extension("y.json"))
            .unwrap()
            .unwrap();
        assert!(written.stopping && written.swapped.contains(&Dataset::Config));
    }
}

#[test]
fn a_lease_leaves_nothing_behind() {
    let dir = tempfile::tempdir().unwrap();
    let mut one = leases(dir.path(), "b1", "x");
    one.note(&run(1), GRACE, |pending| pending.start = true).unwrap();
    assert!(one.is_ours(&run(1)));
    one.drop_all();
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[tokio::test]
async fn the_undo_goes_over_and_the_first_holder_notices() {
    let dir = tempfile::tempdir().unwrap();
    let (mut one, mut two) = (leases(dir.path(), "b1", "x"), leases(dir.path(), "b1", "y"));
    one.note(&run(1), GRACE, |pending| pending.start = true).unwrap();
    one.note(&run(1), GRACE, |pending| pending.swapped = vec![Dataset::Data])
        .unwrap();
    assert_eq!(two.take(&ours()).await.unwrap(), Taken::Done);
    assert!(!one.is_ours(&run(1)) && !one.seize(&run(1)));
    assert!(two.is_ours(&run(1)));
    assert!(two.pending_undos()[0].start && two.pending_undos()[0].swapped == [Dataset::Data]);
    // When the first holder ends, the second one's lease must remain.
    one.drop_all();
    assert!(two.is_ours(&run(1)));
}

#[tokio::test]
async fn nobody_takes_over_what_is_being_undone_unless_the_undoer_died() {
    let dir = tempfile::tempdir().unwrap();
    let (mut one, mut two) = (leases(dir.path(), "b1", "x"), leases(dir.path(), "b1", "y"));
    one.note(&run(1), GRACE, |pending| pending.start = true).unwrap();
    assert!(one.seize(&run(1)));
    assert_eq!(two.take(&ours()).await.unwrap(), Taken::Busy);
    drop(one);
    assert_eq!(two.take(&ours()).await.unwrap(), Taken::Done);
    assert!(two.pending_undos()[0].start);
}

#[tokio::test]
async fn other_nodes_leases_in_the_same_folder_are_theirs() {
    let dir = tempfile::tempdir().unwrap();
    let mut one = leases(dir.path(), "b1.x", "x");
    one.note(&run(1), GRACE, |pending| pending.start = true).unwrap();
    for other in ["b1", "b2", "b1.x.y"] {
        let mut two = leases(dir.path(), other, "y");
        two.take(&ours()).await.unwrap();
        assert!(two.pending_undos().is_empty(), "{other}");
    }
    assert!(one.is_ours(&run(1)));
}

#[tokio::test]
async fn a_stop_under_way_is_waited_for() {
    let dir = tempfile::tempdir().unwrap();
    let (mut one, mut two) = (leases(dir.path(), "b1", "x"), leases(dir.path(), "b1", "y"));
    one.note(&run(1), GRACE, |pending| {
        (pending.start, pending.stopping) = (true, true)
    })
    .unwrap();
    let claim = tokio::spawn(async move { two.take(&ours()).await.map(|_| two.pending_undos()) });
    // The claim runs on this thread, and does not yield between the rename and its wait for the stop.
    super::until("the lease is taken over", || !file(dir.path()).exists()).await;
    assert!(!claim.is_finished());
    one.note(&run(1), GRACE, |pending| pending.stopping = false).unwrap();
    assert!(claim.await.unwrap().unwrap()[0].start);
}

#[test]
fn directories_above_are_not_made_for_a_lease_which_is_written_once_they_are_there() {
    let dir = tempfile::tempdir().unwrap();
    let mut one = leases(&dir.path().join("cluster"), "b1", "x");
    one.note(&run(1), GRACE, |pending| pending.start = true).unwrap();
    assert!(!dir.path().join("cluster").exists() && one.is_ours(&run(1)));
    fs::create_dir(dir.path().join("cluster")).unwrap();
    one.note(&run(1), GRACE, |_| {}).unwrap();
    assert!(last_line(&file(&dir.path().join("cluster"))).unwrap().unwrap().start);
}

#[test]
fn a_torn_line_is_as_if_it_had_not_been_written() {
    let dir = tempfile::tempdir().unwrap();
    let mut one = leases(dir.path(), "b1", "x");
    one.note(&run(1), GRACE, |pending| pending.start = true).unwrap();
    let path = file(dir.path());
    OpenOptions::new()
        .append(true)
        .open(&path)
        .unwrap()
        .write_all(b"{\"run\":\"2026")
        .unwrap();
    assert!(last_line(&path).unwrap().unwrap().start);
}

#[test]
fn leases_of_the_dead_that_only_had_a_work_folder_do_not_keep_it() {
    let dir = tempfile::tempdir().unwrap();
    let mut two = leases(dir.path(), "b1", "y");
    let mut one = leases(dir.path(), "b1", "x");
    one.note(&run(1), GRACE, |_| {}).unwrap();
    assert_eq!(two.runs_of_others().unwrap(), [run(1)]);
    drop(one);
    assert!(two.runs_of_others().unwrap().is_empty());
    let mut three = leases(dir.path(), "b1", "z");
    three.note(&run(2), GRACE, |pending| pending.start = true).unwrap();
    drop(three);
    assert_eq!(two.runs_of_others().unwrap(), [run(2)]);
}

/// Leases of the releases, which were killed on real clusters after they had swapped in a restore. Never
/// replace these files.
#[tokio::test]
async fn a_standing_lease_of_version_0_1_0_is_adopted_with_all_that_it_has_to_undo() {
    for (node, name, waits) in [
        (
            "kafka-broker-1",
            "lease-20261129T075513Z-kafka-broker-1.2e6-18ec74ed1088433a.json",
            3,
        ),
        (
            "kafka-controller-1",
            "lease-20261129T075513Z-kafka-controller-1.27b-18ec74ed1684d567.json",
            0,
        ),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join(".kbo");
        fs::create_dir(&folder).unwrap();
        let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/0.1.0").join(name);
        fs::copy(golden, folder.join(name)).unwrap();
        let mut leases = leases(dir.path(), node, "y");
        let run: RunId = "20261129T075513Z".parse().unwrap();
        assert_eq!(leases.adopt_dead(&ours()).await.unwrap(), std::slice::from_ref(&run));
        let pending = leases.pending_undos().remove(0);
        assert_eq!((pending.run, pending.start, pending.stopping), (run, true, false));
        assert_eq!(pending.swapped, [Dataset::Config, Dataset::Data]);
        assert_eq!(
            (pending.wait_for.len(), pending.owner, pending.agreed),
            (waits, None, false)
        );
    }
}

#[tokio::test]
async fn a_standing_lease_since_0_2_is_adopted_with_its_owner_and_its_container() {
    let (both, data) = (&[Dataset::Config, Dataset::Data][..], &[Dataset::Data][..]);
    for (release, node, name, swapped) in [
        (
            "0.2",
            "kafka",
            "lease-20261226T212109Z-kafka.1-18f4ea934da3b721.json",
            both,
        ),
        (
            "0.3",
            "kafka",
            "lease-20261229T152610Z-kafka.e57-18f5c2f1e509fd33.json",
            data,
        ),
        ("0.3", "db", "lease-20261229T152610Z-db.e2e-18f5c2f1e07cfda6.json", data),
        (
            "0.4",
            "kafka-0",
            "lease-20270101T203227Z-kafka-0.kbo-kafka-0-bdcb0898-b-18f6bf6653979633.json",
            data,
        ),
        (
            "0.5",
            "kafka",
            "lease-20270105T212615Z-kafka.7d9-18f7fca83183f8ab.json",
            data,
        ),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join(".kbo");
        fs::create_dir(&folder).unwrap();
        let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata").join(release);
        fs::copy(golden.join(name), folder.join(name)).unwrap();
        let mut leases = leases(dir.path(), node, "y");
        assert_eq!(leases.adopt_dead(&ours()).await.unwrap().len(), 1);
        let pending = leases.pending_undos().remove(0);
        assert_eq!((pending.start, pending.stopping, pending.agreed), (true, false, false));
        assert_eq!(pending.swapped, swapped);
        assert!(pending.owner.is_some() && pending.left.is_some());
    }
}
