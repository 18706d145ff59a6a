//! Sessions over an in-memory cluster and store: what each lock permits.

mod dead_restore;
mod discovered;
mod doubts;
mod modes;
mod names;

use kbo_archive::store::{ProcessStore, StoreProgram, Wanted};
use kbo_core::backups::retention::Policies;
use kbo_core::inventory::Dataset;
use kbo_core::manifest::BackupKind;
use kbo_core::orchestrator::Orchestrator;
use kbo_core::run::cancel::Cancel;
use kbo_testing::{FakeCluster, MemoryStore, MockNodeTransport, Shape};
use parking_lot::Mutex;

use super::*;
use crate::catalog::stores::Stores;
use crate::cluster::Inner;
use crate::setup::config;
use crate::{Kbo, Restore};

const CONFIG: &str = "[cluster]\nname = 'fake'\n[storage]\ncold = '/nowhere'\n[defaults]\ndata = '/data'\ntransport = 'local'\n\
                      [[node]]\nname = 'c1'\nrole = 'combined'\n";

/// One word for each event, except for the events of runs.
type EventLog = Arc<Mutex<Vec<&'static str>>>;

fn told(told: &EventLog) -> Vec<&'static str> {
    std::mem::take(&mut *told.lock())
}

fn opened(fake: &FakeCluster, store: &MemoryStore) -> (Cluster, EventLog) {
    let told = EventLog::default();
    let heard = Arc::clone(&told);
    let watch = move |event| {
        let word = match event {
            Event::Waiting { .. } => "waiting",
            Event::Recovering => "recovering",
            Event::Recovered(_) => "recovered",
            Event::NotRecovered => "not recovered",
            Event::Settled { .. } => "settled",
            _ => return,
        };
        heard.lock().push(word);
    };
    (opened_with(CONFIG, fake.orchestrator(store, None), watch), told)
}

fn opened_with(config: &str, orchestrator: Orchestrator, watch: impl Fn(Event) + Send + Sync + 'static) -> Cluster {
    let program = StoreProgram::new("/nowhere", []);
    let mut config = config::parse(config).unwrap();
    config.settings = orchestrator.settings.clone();
    let nowhere = ProcessStore::new("/nowhere", program, Duration::from_secs(1), Cancel::default());
    Cluster(Arc::new(Inner {
        node_monitor: crate::access::transports::NodeMonitor::new(Arc::new(kbo_core::ports::monitor::Silent)),
        nodes: orchestrator.nodes.clone(),
        program: crate::access::program::Program::This,
        stores: Stores::new(nowhere.clone(), &config.storage, &config.cluster_name),
        config,
        orchestrator,
        store: nowhere,
        watch: Arc::new(watch),
        passphrases: crate::Passphrases::default(),
        own_transports: Default::default(),
        has_nodes: true,
        backup_name: None,
    }))
}

/// A cluster whose nodes may not be asked anything: mocks panic at a call that nobody expects.
fn untouchable(fake: &FakeCluster, store: &MemoryStore) -> Cluster {
    let mut orchestrator = fake.orchestrator(store, None);
    for node in orchestrator.nodes.values_mut() {
        *node = Arc::new(MockNodeTransport::new());
    }
    opened_with(CONFIG, orchestrator, |_| ())
}

#[tokio::test]
async fn a_backup_and_its_restore_each_take_a_session_and_leave_the_cluster_free() {
    let (fake, store) = (FakeCluster::new(Shape::new(1, 0, 2)), MemoryStore::default());
    let (cluster, _) = opened(&fake, &store);
    let data = || -> Vec<_> {
        let content = fake.content().into_iter();
        content.filter(|((_, dataset), _)| *dataset == Dataset::Data).collect()
    };
    let backed_up = data();
    let session = cluster.lock("backup").await.unwrap();
    let taken = cluster.lock("another").await.err().unwrap();
    assert_eq!(taken.outcome, Outcome::Locked, "{taken:?}");
    let plan = session.plan_backup(BackupKind::Cluster).await.unwrap();
    assert!(plan.to_string().contains("stop b2") && !plan.is_refused(), "{plan}");
    let report = session.run(plan).await;
    assert_eq!(report.outcome, Outcome::Done, "{report:#?}");

    fake.write_records("later");
    assert!(data() != backed_up);
    let session = cluster.lock("restore").await.unwrap();
    let backup = session.find("latest", Wanted::Whole).await.unwrap();
    assert_eq!(Some(&backup.id), report.id.as_ref());
    let plan = session
        .plan_restore(Restore::of(backup).only(&[Dataset::Data]))
        .await
        .unwrap();
    assert!(plan.to_string().starts_with("restore data: cluster backup"), "{plan}");
    assert!(plan.replaces_by().unwrap().starts_with("data of fake as of "), "{plan}");
    let report = session.run(plan).await;
    assert_eq!(report.outcome, Outcome::Done, "{report:#?}");
    assert!(data() == backed_up);
    cluster.lock("next").await.unwrap().release().await;
}

#[tokio::test]
async fn only_the_plan_of_the_first_backup_says_that_the_cluster_id_is_recorded() {
    let (fake, store) = (FakeCluster::new(Shape::SINGLE), MemoryStore::default());
    let (cluster, _) = opened(&fake, &store);
    let note = format!("note: after the backup, the store records the cluster id {}", fake.id());
    for is_first in [true, false] {
        let plan = cluster.plan_backup(BackupKind::Cluster).await.unwrap();
        assert_eq!(plan.to_string().contains(&note), is_first, "{plan}");
        let report = cluster.lock("backup").await.unwrap().run(plan).await;
        assert_eq!(report.outcome, Outcome::Done, "{report:#?}");
        fake.clock().advance(Duration::from_secs(86_400));
    }
}

#[tokio::test]
async fn a_plan_names_the_cluster_id_that_the_store_uses_after_it() {
    let (fake, store) = (FakeCluster::new(Shape::SINGLE), MemoryStore::default());
    let (cluster, _) = opened(&fake, &store);
    let plan = cluster.plan_backup(BackupKind::Cluster).await.unwrap();
    let id = cluster.lock("backup").await.unwrap().run(plan).await.id.unwrap();
    let backup = cluster.find("latest", Wanted::Whole).await.unwrap();
    let other: ClusterId = "BkU3OEVBNTcwNTJENDM2Qk".parse().unwrap();
    store.change_manifest(&id, |manifest| manifest.cluster_id = Some(other.clone()));
    let note = format!("note: after the restore, the store uses the cluster id {other}");
    for (dataset, adopts) in [(Dataset::Data, true), (Dataset::Config, false)] {
        let restore = Restore::of(backup.clone()).only(&[dataset]).other_cluster(true);
        let plan = cluster.plan_restore(restore).await.unwrap();
        assert_eq!(plan.to_string().contains(&note), adopts, "{plan}");
    }
}

#[tokio::test]
async fn a_plan_that_deletes_backups_says_that_the_repository_is_pruned() {
    const DAY: Duration = Duration::from_secs(86_400);
    const REPOSITORY: &str = "repository = '/elsewhere'\nencryption = 'none'\n";
    let (fake, store) = (FakeCluster::new(Shape::SINGLE), MemoryStore::default());
    let (cluster, _) = opened(&fake, &store);
    for _ in 0..4 {
        let plan = cluster.plan_backup(BackupKind::Cluster).await.unwrap();
        let report = cluster.lock("backup").await.unwrap().run(plan).await;
        assert_eq!(report.outcome, Outcome::Done, "{report:#?}");
        fake.clock().advance(DAY);
    }
    let append_only = format!("{REPOSITORY}append_only = true\n");
    let cases = [
        (REPOSITORY, 2, true),
        (REPOSITORY, 30, false),
        (append_only.as_str(), 2, false),
        ("", 2, false),
    ];
    for (storage, days, prunes) in cases {
        let mut policies = Policies::default();
        policies.cluster.days = days;
        let mut orchestrator = fake.orchestrator(&store, None);
        orchestrator.settings.retention = Some(policies);
        let config = CONFIG.replace("[defaults]", &format!("{storage}[defaults]"));
        let cluster = opened_with(&config, orchestrator, |_| ());
        let plan = cluster.plan_backup(BackupKind::Cluster).await.unwrap();
        assert_eq!(plan.to_string().contains("the repository is pruned"), prunes, "{plan}");
    }
}

#[tokio::test]
async fn a_cluster_that_needs_a_person_gives_no_session_but_for_what_replaces_it() {
    let (fake, store) = (FakeCluster::new(Shape::THREE_AND_THREE), MemoryStore::default());
    let (cluster, events) = opened(&fake, &store);
    fake.with("b1", |node| node.exits = true);
    let session = cluster.lock("backup").await.unwrap();
    let plan = session.plan_backup(BackupKind::Data).await.unwrap();
    let report = session.run(plan).await;
    assert_eq!(report.outcome, Outcome::NeedsPerson, "{report:#?}");
    assert_eq!(told(&events), [""; 0]);

    for accepts in [Accepts::Whole, Accepts::NodesDown] {
        let how = Locking::new("backup").accepts(accepts);
        let error = cluster.lock_as(how).await.err().unwrap();
        assert_eq!(error.outcome, Outcome::NeedsPerson, "{error:?}");
        assert_eq!(told(&events), ["recovering", "recovered"]);
    }
    let how = Locking::new("restore").accepts(Accepts::Unfinished);
    cluster.lock_as(how).await.unwrap().release().await;
    assert_eq!(told(&events), ["recovering", "recovered", "not recovered"]);

    fake.with("b1", |node| node.exits = false);
    cluster.lock("backup").await.unwrap().release().await;
    assert!(fake.states().values().all(|state| state.is_up()));
}

#[tokio::test]
async fn a_plan_is_run_only_by_a_session_that_it_was_made_for() {
    let (fake, store) = (FakeCluster::new(Shape::new(1, 0, 2)), MemoryStore::default());
    let (cluster, _) = opened(&fake, &store);
    let (other, _) = opened(&fake, &store);
    let found = fake.states();
    let plan = other.plan_backup(BackupKind::Cluster).await.unwrap();
    let report = cluster.lock("backup").await.unwrap().run(plan).await;
    assert_eq!(report.outcome, Outcome::Refused, "{report:#?}");

    let beside = async || {
        let how = Locking::new("backup of configuration").beside_archives();
        cluster.lock_as(how).await.unwrap()
    };
    let plan = cluster.plan_backup(BackupKind::Cluster).await.unwrap();
    let report = beside().await.run(plan).await;
    assert_eq!(report.outcome, Outcome::Refused, "{report:#?}");
    assert_eq!(fake.states(), found);
    let plan = cluster.plan_backup(BackupKind::Config).await.unwrap();
    assert_eq!(beside().await.run(plan).await.outcome, Outcome::Done);
}

#[tokio::test]
async fn who_waits_for_the_lock_is_told_so_and_gets_it() {
    let (fake, store) = (FakeCluster::new(Shape::SINGLE), MemoryStore::default());
    let (cluster, events) = opened(&fake, &store);
    let first = cluster.lock("first").await.unwrap();
    let how = Locking::new("second").wait(Duration::from_secs(30));
    let (second, ()) = tokio::join!(cluster.lock_as(how), async {
        while events.lock().is_empty() {
            tokio::task::yield_now().await;
        }
        first.release().await;
    });
    second.unwrap().release().await;
    assert_eq!(told(&events), ["waiting"]);
}

#[tokio::test]
async fn a_cluster_that_was_opened_for_its_store_alone_plans_and_locks_nothing() {
    let kbo = Kbo::new(config::parse(CONFIG).unwrap()).program_is_this();
    let cluster = kbo.store_alone().open().await.unwrap();
    let error = cluster.plan_backup(BackupKind::Cluster).await.unwrap_err();
    assert!(error.message.contains("store alone"), "{error:?}");
    assert!(cluster.lock("backup").await.is_err() && cluster.recover().await.is_err());
}

#[tokio::test]
async fn no_node_is_asked_anything_where_another_run_has_the_lock() {
    let (fake, store) = (FakeCluster::new(Shape::SINGLE), MemoryStore::default());
    let (cluster, _) = opened(&fake, &store);
    let session = cluster.lock("backup").await.unwrap();
    let second = untouchable(&fake, &store);
    let refused = second.lock("restore").await.err().unwrap();
    assert_eq!(refused.outcome, Outcome::Locked, "{refused:?}");
    session.release().await;
}

#[tokio::test]
async fn changes_of_backups_ask_no_node_anything() {
    let (fake, store) = (FakeCluster::new(Shape::SINGLE), MemoryStore::default());
    let (cluster, _) = opened(&fake, &store);
    let plan = cluster.plan_backup(BackupKind::Cluster).await.unwrap();
    let id = cluster.lock("backup").await.unwrap().run(plan).await.id.unwrap();

    let session = untouchable(&fake, &store).lock_store("pin").await.unwrap();
    let pin = crate::runs::backup::new_pin("before the upgrade").unwrap();
    assert!(session.pin(&id, &pin).await.unwrap() && session.unpin(&id).await.unwrap());
    let (rotation, swept) = session.rotate(&RotationRequest::default()).await.unwrap();
    assert_eq!((rotation.removed, swept), (vec![], vec![]));
    session.release().await;
}

#[tokio::test]
async fn a_copy_whose_restore_was_not_finished_is_only_started_by_force() {
    use kbo_core::ports::control::Control;

    use crate::Power;

    let (fake, store) = (FakeCluster::new(Shape::new(1, 0, 2)), MemoryStore::default());
    let (copy, _) = opened(&fake, &store);
    let run = async |power| {
        let plan = copy.plan_power(power).await.unwrap();
        copy.lock("power").await.unwrap().run(plan).await.outcome
    };
    let golden = include_str!("../../../../kbo-archive/testdata/unfinished-copy.json");
    store
        .note_restores(copy.name(), &serde_json::from_str(golden).unwrap())
        .await
        .unwrap();
    assert_eq!(run(Power::stop()).await, Outcome::Done);
    assert_eq!(run(Power::start()).await, Outcome::Refused);
    assert_eq!(run(Power::start().force(true)).await, Outcome::Done);
    assert_eq!(run(Power::restart()).await, Outcome::Done);
}
