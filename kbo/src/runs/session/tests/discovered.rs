//! Runs without a kbo.toml, whose companions have data unless those were dropped.

use std::path::Path;

use kbo_core::config::Discovered;

use super::*;
use crate::Power;

fn stack() -> (FakeCluster, MemoryStore, tempfile::TempDir) {
    let fake = FakeCluster::new(Shape::SINGLE.with_companions(&[1, 0]));
    (fake, MemoryStore::default(), tempfile::tempdir().unwrap())
}

/// `app2` depends on Kafka, and `db1` does not.
fn found(fake: &FakeCluster, store: &MemoryStore, folder: &Path, is_asked: bool) -> Cluster {
    let (mut discovered, db): (_, NodeName) = (Discovered::default(), "db1".parse().unwrap());
    discovered.folder = folder.to_owned();
    discovered.only_with.insert(db.clone(), [db.clone()].into());
    discovered.unasked.extend((!is_asked).then(|| (db, "db".to_owned())));
    let (mut cluster, _) = opened(fake, store);
    Arc::get_mut(&mut cluster.0).unwrap().config.discovered = Some(discovered);
    cluster
}

/// Returns the plan's text.
async fn done(cluster: &Cluster, plan: Result<Plan, Error>) -> String {
    let plan = plan.unwrap();
    let text = format!("{plan} {:?}", plan.findings());
    let report = cluster.lock("test").await.unwrap().run(plan).await;
    assert_eq!(report.outcome, Outcome::Done, "{report:#?}");
    text
}

fn marks(folder: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(folder).unwrap().flatten();
    let mut names = Vec::from_iter(entries.map(|entry| entry.file_name().into_string().unwrap()));
    names.sort();
    names
}

#[tokio::test]
async fn a_restore_replaces_the_data_that_its_backup_was_asked_for_and_no_others() {
    let (fake, store, folder) = stack();
    let plain = found(&fake, &store, folder.path(), false);
    let database = || {
        Vec::from_iter(
            fake.content()
                .into_iter()
                .filter(|((name, _), _)| name.as_str() == "db1"),
        )
    };
    for is_asked in [true, false, true] {
        let (cluster, before) = (found(&fake, &store, folder.path(), is_asked), database());
        done(&cluster, cluster.plan_backup(BackupKind::Cluster).await).await;
        let expected = [".with-data.db1", ".without-data.db1"];
        assert_eq!(marks(folder.path()), expected[..if is_asked { 1 } else { 2 }]);
        fake.write_records("later");
        let backup = plain.find("latest", Wanted::Whole).await.unwrap();
        let said = done(&plain, plain.plan_restore(backup).await).await;
        assert_eq!(database() == before, is_asked, "{said}");
        assert_eq!(said.contains("--with-data db"), !is_asked, "{said}");
        fake.clock().advance(Duration::from_secs(86_400));
    }
}

#[tokio::test]
async fn a_companion_is_stopped_only_once_the_next_command_can_find_it() {
    let (fake, store, folder) = stack();
    let homeless = found(&fake, &store, &folder.path().join("gone"), false);
    let plan = homeless.plan_power(Power::stop()).await.unwrap();
    assert_eq!(
        homeless.lock("stop").await.unwrap().run(plan).await.outcome,
        Outcome::Refused
    );

    let cluster = found(&fake, &store, folder.path(), false);
    done(&cluster, cluster.plan_power(Power::stop()).await).await;
    assert_eq!(marks(folder.path()), [".stopped.app2", ".without-data.db1"]);
    done(&cluster, cluster.plan_power(Power::start()).await).await;
    assert_eq!(marks(folder.path()), [".with-data.db1", ".without-data.db1"]);
}

#[tokio::test]
async fn kbo_does_not_stop_the_companion_in_which_it_runs() {
    let (fake, store, folder) = stack();
    let cluster = found(&fake, &store, folder.path(), false);
    for (power, target, is_refused) in [
        (Power::restart(), "/etc/hostname", true),
        (Power::restart(), "/mnt/hostname", false),
        (Power::start(), "/etc/hostname", false),
    ] {
        let mut plan = cluster.plan_power(power).await.unwrap();
        let facts = plan.prepared.facts.companions.values().next().unwrap().clone();
        let id = facts.unwrap().container.unwrap().unwrap().id;
        plan.spare_own_container(
            &format!("9 8 254:1 /docker/containers/{id}/hostname {target} rw - ext4 /dev/vda1 rw"),
            true,
        );
        assert_eq!(plan.is_refused(), is_refused, "{:?}", plan.findings());
    }

    // A container that uses the network of another has its /etc/hostname too.
    let shared = serde_json::json!({"HostConfig": {"NetworkMode": "container:other"}});
    fake.with("app2", |app| app.defined = Some(shared));
    for is_discovered in [false, true] {
        let mut plan = cluster.plan_power(Power::restart()).await.unwrap();
        plan.spare_own_container(
            "9 8 254:1 /docker/containers/other/hostname /etc/hostname rw - ext4 /dev/vda1 rw",
            is_discovered,
        );
        assert_eq!(plan.is_refused(), !is_discovered);
    }
}

#[tokio::test]
async fn an_interrupted_run_leaves_no_marks_of_companions_that_are_up() {
    // Which of two ready futures wins is left to chance.
    for _ in 0..20 {
        let (fake, store, folder) = stack();
        let cluster = found(&fake, &store, folder.path(), false);
        let plan = cluster.plan_power(Power::restart()).await.unwrap();
        let session = cluster.lock("restart").await.unwrap();
        cluster.cancel().ask();
        assert_eq!(session.run(plan).await.outcome, Outcome::Interrupted);
        assert_eq!(marks(folder.path()), [".without-data.db1"]);
    }
}
