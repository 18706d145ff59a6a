//! A cluster that is formatted again with its old cluster id.

use std::time::Duration;

use kbo_core::backups::retention::{Policies, Policy};
use kbo_core::config::Config;
use kbo_core::ids::BackupId;
use kbo_core::inventory::Dataset;
use kbo_core::manifest::BackupKind;
use kbo_core::orchestrator::{Orchestrator, Prepared, RestoreRequest};
use kbo_core::plan::{Mode, Previous};
use kbo_core::ports::control::Control;
use kbo_core::run::report::{Outcome, Report};
use kbo_testing::{FakeCluster, Files, MemoryStore, Shape};

use crate::scene::{Alone, backup, restoring};

/// A cluster with directory ids and one backup. Its retention keeps nothing but the last good one.
struct Site {
    cluster: FakeCluster,
    store: MemoryStore,
    orchestrator: Orchestrator,
    first: BackupId,
}

impl Site {
    async fn new(shape: Shape) -> Self {
        let (cluster, store) = (FakeCluster::new(shape), MemoryStore::default());
        let mut orchestrator = cluster.orchestrator(&store, None);
        orchestrator.settings.retention = Some(Policies {
            cluster: Policy {
                days: 0,
                ..Policy::default()
            },
            ..Policies::default()
        });
        format(&cluster, "first", |_| true);
        cluster.write_records("old");
        let first = backup(&orchestrator, BackupKind::Cluster).await.id.expect("a backup");
        cluster.clock().advance(Duration::from_secs(60));
        Self {
            cluster,
            store,
            orchestrator,
            first,
        }
    }

    async fn back_up(&self, expected: Outcome) -> Report {
        self.cluster.clock().advance(Duration::from_secs(60));
        let report = backup(&self.orchestrator, BackupKind::Cluster).await;
        assert_eq!(report.outcome, expected, "{report:#?}");
        report
    }

    async fn plan_restore(&self, id: &BackupId) -> Prepared {
        let request = RestoreRequest {
            previous: Previous::Keep,
            ..restoring(self.store.manifest_of(id).expect("a manifest"), vec![Dataset::Data])
        };
        self.orchestrator.prepare_restore(request).await
    }

    async fn carry_out(&self, prepared: Prepared) {
        let report = self.orchestrator.execute_alone(prepared).await;
        assert_eq!(report.outcome, Outcome::Done, "{report:#?}");
    }

    async fn adopt(&self) {
        self.orchestrator.adopt(&self.cluster.id()).await.expect("a note");
    }
}

/// Empties the log dirs of the nodes whose `node.id` is chosen, and gives them new ids.
fn format(cluster: &FakeCluster, generation: &str, is_chosen: impl Fn(i32) -> bool) {
    cluster.with_all(|node| {
        let id = node.node_id;
        let dirs = node
            .live
            .get_mut(&Dataset::Data)
            .expect("log dirs")
            .iter_mut()
            .flatten();
        for (at, dir) in dirs.enumerate().filter(|_| is_chosen(id)) {
            let meta = format!("directory.id={generation}-{id}-{at}\n");
            dir.files = Files::from([("meta.properties".to_owned(), meta.into_bytes())]);
        }
    });
}

fn mentions(findings: &[kbo_core::preflight::Finding], text: &str) -> bool {
    findings.iter().any(|finding| finding.to_string().contains(text))
}

#[tokio::test]
async fn an_empty_reformatted_cluster_is_refused_until_it_is_adopted_and_so_is_the_next() {
    let site = Site::new(Shape::THREE_AND_THREE).await;
    format(&site.cluster, "second", |_| true);
    let refused = site.back_up(Outcome::Refused).await;
    assert!(
        mentions(&refused.findings, &format!("`kbo restore {}`", site.first)),
        "{refused:#?}"
    );
    assert!(mentions(&refused.findings, "`kbo adopt "), "{refused:#?}");
    assert!(backup(&site.orchestrator, BackupKind::Config).await.outcome.is_done());
    site.adopt().await;
    assert_eq!(site.back_up(Outcome::Done).await.findings, []);
    assert!(!site.store.visible().contains(&site.first));
    format(&site.cluster, "third", |_| true);
    site.back_up(Outcome::Refused).await;
}

#[tokio::test]
async fn with_records_the_backup_warns_and_the_last_one_from_before_stays_until_the_adoption() {
    let site = Site::new(Shape::SINGLE).await;
    format(&site.cluster, "second", |_| true);
    site.cluster.write_records("new");
    for _ in 0..2 {
        let report = site.back_up(Outcome::Done).await;
        assert!(mentions(&report.findings, "was reformatted"), "{report:#?}");
        let id = report.id.unwrap();
        assert_eq!(site.store.visible(), [site.first.clone(), id.clone()]);
        assert!(mentions(&site.plan_restore(&id).await.findings, site.first.as_str()));
    }
    assert!(mentions(
        &site.plan_restore(&site.first).await.findings,
        "was reformatted"
    ));
    site.adopt().await;
    let report = site.back_up(Outcome::Done).await;
    assert_eq!(
        (report.findings, site.store.visible()),
        (vec![], vec![report.id.unwrap()])
    );
}

#[tokio::test]
async fn a_reformat_spares_a_cold_and_an_instant_backup_where_they_are_counted_apart() {
    let raw = serde_json::json!({
        "cluster": { "name": "dev" },
        "storage": { "cold": "/store" },
        "node": [{ "name": "b1", "role": "combined", "transport": "local", "data": "/data" }],
        "retention": { "days": 1, "instant": { "days": 0, "keep_last": 1 } },
    });
    let apart = Config::new(&serde_json::from_value(raw).unwrap(), None)
        .unwrap()
        .retention;
    let mut site = Site::new(Shape::SINGLE).await;
    let together = site.orchestrator.settings.retention.replace(apart);
    site.orchestrator.settings.mode = Some(Mode::Instant);
    let old = [site.first.clone(), site.back_up(Outcome::Done).await.id.unwrap()];
    format(&site.cluster, "second", |_| true);
    site.cluster.write_records("new");
    for mode in [Mode::Cold, Mode::Instant].repeat(3) {
        site.cluster.clock().advance(Duration::from_hours(24));
        site.orchestrator.settings.mode = Some(mode);
        site.back_up(Outcome::Done).await;
        assert_eq!(site.store.visible()[..2], old);
    }
    site.orchestrator.settings.retention = together;
    site.back_up(Outcome::Done).await;
    assert_eq!(site.store.visible()[0], old[1]);
}

#[tokio::test]
async fn replaced_disks_are_no_reformat_while_a_directory_or_a_topic_remains() {
    let site = Site::new(Shape::THREE_AND_THREE).await;
    site.cluster.with_all(|node| node.topic_ids = vec!["orders".to_owned()]);
    format(&site.cluster, "second", |id| id != 2);
    assert_eq!(site.back_up(Outcome::Done).await.findings, []);
    format(&site.cluster, "third", |_| true);
    assert_eq!(site.back_up(Outcome::Done).await.findings, []);
}

#[tokio::test]
async fn restores_across_a_reformat_are_never_refused_as_one() {
    let site = Site::new(Shape::SINGLE).await;
    format(&site.cluster, "second", |_| true);
    site.carry_out(site.plan_restore(&site.first).await).await;
    let restored = site.back_up(Outcome::Done).await;
    assert!(!mentions(&restored.findings, "reformatted"), "{restored:#?}");
    // Back to the empty cluster, which no backup has.
    site.carry_out(site.orchestrator.prepare_go_back(None).await).await;
    let empty = site.back_up(Outcome::Done).await;
    assert!(mentions(&empty.findings, "was reformatted"), "{empty:#?}");
    let before = restored.id.unwrap();
    assert!(site.store.visible().contains(&before));
    site.carry_out(site.plan_restore(&before).await).await;
    assert!(!mentions(&site.back_up(Outcome::Done).await.findings, "reformatted"));
}

#[tokio::test]
async fn a_return_to_replaced_data_makes_the_store_use_their_cluster_id() {
    let site = Site::new(Shape::SINGLE).await;
    site.carry_out(site.plan_restore(&site.first).await).await;
    let name = &site.orchestrator.name;
    site.store.adopt(name, &"other".parse().unwrap()).await.unwrap();
    site.carry_out(site.orchestrator.prepare_go_back(None).await).await;
    assert_eq!(site.store.adopted_id(name).await.unwrap(), Some(site.cluster.id()));
}
