//! Checks whether kbo.toml lists the whole cluster, and whether its nodes can be stopped. No healthy cluster may be
//! refused.

use kbo_core::ports::node::{FileId, KafkaDir, Storage, UnitFacts};

use super::*;

fn kafka_dir(path: &str, configured_as: Option<&str>) -> KafkaDir {
    KafkaDir {
        path: path.to_owned(),
        configured_as: configured_as.map(str::to_owned),
        file: None,
    }
}

/// The broker is down and has left no marker.
fn dead(bench: &mut Bench) {
    let container = bench.broker().container.as_mut().expect("a container");
    container.as_mut().expect("a container").state = ContainerState::Stopped;
    bench.data().locked = false;
}

fn define(bench: &mut Bench, definition: serde_json::Value) {
    let container = bench.broker().container.as_mut().expect("a container");
    container.as_mut().expect("a container").definition = definition;
}

/// A part of the cluster that kbo.toml lacks: name, change to the facts, expected severity, and fragments of the
/// finding and its hint.
type Lack = (&'static str, Change, Severity, &'static [&'static str]);

async fn assert_findings(cases: Vec<Lack>) {
    for (name, change, expected, said) in cases {
        let mut bench = Bench::new().await;
        change(&mut bench);
        let findings = bench.judge(&cold());
        let text = findings.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n");
        let worst = findings.iter().map(|finding| finding.severity).max();
        assert_eq!(worst, Some(expected), "{name}: {text}");
        for said in said {
            assert!(text.contains(said), "{name}: {said:?} is not in {text}");
        }
        // Runs that start, format or only look are not refused for this.
        for purpose in [Purpose::Power, Purpose::Containers, Purpose::Format, Purpose::Look] {
            let findings = bench.judge(&purpose);
            let refused = findings.iter().any(|finding| finding.severity == Severity::Refusal);
            assert!(!refused, "{name}, {purpose:?}: {findings:#?}");
        }
        let findings = bench.judge(&restore(&BOTH));
        let refused = findings.iter().any(|finding| finding.severity == Severity::Refusal);
        // A restore stops the nodes. It must refuse if a container would disappear or be started by others.
        let stops = ["--rm", "Swarm", "Quadlet", "a unit that restarts it", "down -v"].contains(&name)
            || name.starts_with("down -v,")
            || name.starts_with("down,");
        assert_eq!(refused, stops, "{name}: {findings:#?}");
    }
}

#[tokio::test]
async fn a_backup_without_a_log_dir_of_kafka_is_refused_with_the_line_to_add() {
    use Severity::{Refusal, Warning};
    let cases: Vec<Lack> = vec![
        (
            "a log dir",
            |bench| {
                bench
                    .setup()
                    .log_dirs
                    .push(kafka_dir("/logs2", Some("/srv/kafka/logs2")))
            },
            Refusal,
            &[
                "/srv/kafka/logs2",
                "(/logs2 in the container)",
                "data = [\"/srv/kafka/data0\", \"/srv/kafka/logs2\"]",
            ],
        ),
        (
            "a log dir in no mount",
            |bench| bench.setup().log_dirs.push(kafka_dir("/tmp/logs", None)),
            Refusal,
            &["data = [\"/srv/kafka/data0\", \"/tmp/logs\"]"],
        ),
        (
            "a metadata.log.dir",
            |bench| bench.setup().metadata_log_dir = Some(kafka_dir("/meta", Some("/srv/kafka/meta"))),
            Refusal,
            &["metadata.log.dir", "data = [\"/srv/kafka/data0\", \"/srv/kafka/meta\"]"],
        ),
        (
            "what cannot be read",
            |bench| bench.broker().kafka = Some(Err(NodeError::new(NodeErrorKind::State, "no process.roles"))),
            Warning,
            &["log.dirs are unknown", "no process.roles"],
        ),
        (
            "what is not said",
            |bench| bench.setup().log_dirs.clear(),
            Warning,
            &["log.dirs are unknown", "server.properties"],
        ),
        (
            "a file that is not what runs",
            |bench| bench.setup().log_dirs = vec![kafka_dir("/tmp/kraft-combined-logs", None)],
            Warning,
            &["/tmp/kraft-combined-logs", "holds the lock"],
        ),
        (
            "another directory than the one that runs",
            |bench| {
                bench.setup().log_dirs = vec![kafka_dir("/new", Some("/srv/kafka/new"))];
                bench.data().locked = false;
            },
            Refusal,
            &["/srv/kafka/new"],
        ),
    ];
    assert_findings(cases).await;
}

#[tokio::test]
async fn a_backup_without_a_member_of_the_cluster_is_refused_with_the_line_to_add() {
    use Severity::{Note, Refusal, Warning};
    let cases: Vec<Lack> = vec![
        (
            "a living broker",
            |bench| bench.brokers = Some(vec![broker(2, false), broker(7, false)]),
            Refusal,
            &["broker 7 (10.0.0.7:9092) is registered and alive", "node_id = 7"],
        ),
        (
            "a living broker that is said to be retired",
            |bench| {
                bench.brokers = Some(vec![broker(2, false), broker(7, false)]);
                bench.retired.insert(7);
            },
            Refusal,
            &["broker 7", "though retired names it"],
        ),
        (
            "a dead broker with replicas",
            |bench| {
                bench.brokers = Some(vec![broker(2, false), broker(7, true)]);
                bench.partitions = Some(vec![partition(2, &[2, 7], &[2])]);
            },
            Refusal,
            &["broker 7", "orders-0", "retired = [7] under [cluster]"],
        ),
        (
            "a dead broker of a Kafka that tells of no fenced ones",
            |bench| {
                bench.brokers = Some(vec![broker(2, false)]);
                bench.partitions = Some(vec![partition(2, &[2, 7], &[2])]);
            },
            Refusal,
            &["broker 7", "orders-0"],
        ),
        (
            "a fenced broker without replicas",
            |bench| bench.brokers = Some(vec![broker(2, false), broker(7, true)]),
            Warning,
            &["kafka-cluster.sh unregister --bootstrap-server 10.0.0.2:9092 --id 7"],
        ),
        (
            "a living voter",
            |bench| bench.voters = Some(vec![(1, true), (9, true)]),
            Refusal,
            &["voter 9", "role = \"controller\" and node_id = 9"],
        ),
        (
            "a dead voter",
            |bench| bench.voters = Some(vec![(1, true), (9, false)]),
            Refusal,
            &["voter 9", "remove-controller"],
        ),
        (
            "a retired voter",
            |bench| {
                bench.voters = Some(vec![(1, true), (9, false)]);
                bench.retired.insert(9);
            },
            Note,
            &["voter 9", "retired"],
        ),
    ];
    assert_findings(cases).await;
}

#[tokio::test]
async fn a_backup_of_a_node_that_might_not_start_again_is_refused() {
    use Severity::Refusal;
    let cases: Vec<Lack> = vec![
        (
            "a dead broker that stopped uncleanly",
            dead,
            Refusal,
            &["did not stop cleanly", "kbo start b1", "--allow-degraded"],
        ),
        (
            "an offline log dir",
            |bench| {
                bench.brokers = Some(vec![broker(2, false)]);
                let mut offline = partition(-1, &[2], &[2]);
                offline.offline = vec![2];
                bench.partitions = Some(vec![offline]);
            },
            Refusal,
            &["log dir offline", "--allow-degraded"],
        ),
        (
            "an id twice",
            |bench| {
                let mut copy = bench.data().clone();
                bench.data().meta.as_mut().expect("meta").directory_id = Some("AAAA".into());
                copy.path = "/srv/kafka/copy".into();
                copy.meta = bench.data().meta.clone();
                bench.broker().dirs.push(copy);
            },
            Refusal,
            &["directory.id AAAA", "/srv/kafka/copy"],
        ),
        (
            "no meta.properties",
            |bench| {
                bench.data().meta = None;
                bench.data().has_meta = false;
            },
            Refusal,
            &["has no meta.properties"],
        ),
        (
            "a cluster.id that cannot be read",
            |bench| bench.data().meta.as_mut().expect("meta").cluster_id = None,
            Refusal,
            &["without a readable cluster.id"],
        ),
        (
            "a full disk",
            |bench| bench.data().free = 4096,
            Refusal,
            &["is full", "make room"],
        ),
        (
            "a read-only disk",
            |bench| bench.data().read_only = true,
            Refusal,
            &["read-only", "dmesg"],
        ),
    ];
    assert_findings(cases).await;
}

#[tokio::test]
async fn a_container_that_others_would_remove_or_start_is_not_stopped() {
    use Severity::Refusal;
    let cases: Vec<Lack> = vec![
        (
            "--rm",
            |bench| define(bench, serde_json::json!({ "HostConfig": { "AutoRemove": true } })),
            Refusal,
            &["made with --rm", "docker update", "without --rm"],
        ),
        (
            "Swarm",
            |bench| {
                let labels =
                    serde_json::json!({ "com.docker.swarm.task.id": "x", "com.docker.swarm.service.name": "kafka" });
                define(bench, serde_json::json!({ "Config": { "Labels": labels } }));
            },
            Refusal,
            &["Swarm service kafka"],
        ),
        (
            "Quadlet",
            |bench| {
                let labels = serde_json::json!({ "PODMAN_SYSTEMD_UNIT": "kafka.service" });
                define(bench, serde_json::json!({ "Config": { "Labels": labels } }));
            },
            Refusal,
            &["kafka.service", "unit = \"kafka.service\""],
        ),
        (
            "a unit that restarts it",
            |bench| {
                bench.broker().unit = Some(UnitFacts {
                    name: "kafka.service".into(),
                    active: true,
                    kind: "simple".into(),
                    restart: "always".into(),
                    ..UnitFacts::default()
                });
            },
            Refusal,
            &["Restart=always", "unit = \"kafka.service\""],
        ),
    ];
    assert_findings(cases).await;
}

/// Normal clusters: none of this is a reason to refuse a backup.
#[tokio::test]
async fn healthy_clusters_of_everyday_life_are_backed_up() {
    let cases: Vec<(&str, Change)> = vec![
        ("a restart policy, as Compose sets it", |bench| {
            let container = bench.broker().container.as_mut().expect("a container");
            container.as_mut().expect("a container").restart_policy = "unless-stopped".into();
        }),
        ("data behind a symbolic link", |bench| {
            let file = FileId { device: 8, inode: 12 };
            bench.data().file = Some(file);
            bench.setup().log_dirs[0] = KafkaDir {
                file: Some(file),
                ..kafka_dir("/kafka", Some("/mnt/disk1/kafka"))
            };
        }),
        ("a slash at the end", |bench| {
            bench.setup().log_dirs[0] = kafka_dir("/data/", Some("/srv/kafka/data0/"));
        }),
        ("log.dirs in another order", |bench| {
            let mut second = bench.data().clone();
            second.path = "/srv/kafka/data1".into();
            bench.broker().dirs.push(second);
            bench
                .setup()
                .log_dirs
                .insert(0, kafka_dir("/d1", Some("/srv/kafka/data1")));
        }),
        ("a retired broker that still is a replica", |bench| {
            bench.brokers = Some(vec![broker(2, false), broker(7, true)]);
            bench.partitions = Some(vec![partition(2, &[2], &[2])]);
            bench.retired.insert(7);
        }),
        ("a broker that was stopped cleanly", |bench| {
            dead(bench);
            bench.data().clean_marker = true;
        }),
        ("topics of one replica", |bench| {
            bench.partitions = Some(vec![partition(2, &[2], &[2])])
        }),
        ("a cluster id that somebody chose", |bench| {
            bench.data().meta.as_mut().expect("meta").cluster_id = Some("my-cluster".parse().expect("an id"));
            let name: NodeName = "c1".parse().expect("a name");
            for dir in &mut bench.facts.get_mut(&name).expect("facts").as_mut().expect("facts").dirs {
                if let Some(meta) = &mut dir.meta {
                    meta.cluster_id = Some("my-cluster".parse().expect("an id"));
                }
            }
        }),
        ("a unit that only started it once", |bench| {
            bench.broker().unit = Some(UnitFacts {
                name: "kafka.service".into(),
                active: true,
                kind: "oneshot".into(),
                restart: "no".into(),
                on_stop: vec!["docker compose down".into()],
                ..UnitFacts::default()
            });
        }),
    ];
    for (name, change) in cases {
        let mut bench = Bench::new().await;
        change(&mut bench);
        let findings = bench.judge(&cold());
        let refused = findings.iter().any(|finding| finding.severity == Severity::Refusal);
        assert!(!refused, "{name}: {findings:#?}");
    }
}

fn metadata_log(bench: &mut Bench) -> &mut kbo_core::ports::node::TopicSettings {
    let log = bench.broker().topics.iter_mut().flatten().next().expect("a log");
    log.end += 1;
    log
}

#[tokio::test]
async fn the_files_name_forgotten_members_if_no_kafka_does() {
    assert_findings(vec![
        (
            "a static voter",
            |bench| bench.setup().voters = vec![9],
            Severity::Refusal,
            &["the voter 9", "retired = [9]"],
        ),
        (
            "a dynamic voter",
            |bench| metadata_log(bench).voters = vec![9],
            Severity::Refusal,
            &["the voter 9"],
        ),
        (
            "an idle broker",
            |bench| metadata_log(bench).brokers = vec![(9, false)],
            Severity::Warning,
            &["the broker 9"],
        ),
        (
            "a broker with replicas",
            |bench| metadata_log(bench).brokers = vec![(9, true)],
            Severity::Refusal,
            &["the broker 9", "retired = [9]"],
        ),
    ])
    .await;
    let mut bench = Bench::new().await;
    bench.setup().voters = vec![9];
    metadata_log(&mut bench).brokers = vec![(9, true)];
    bench.retired.insert(9);
    assert!(bench.judge(&cold()).iter().all(|one| one.severity == Severity::Note));
}

#[tokio::test]
async fn a_unit_that_runs_compose_is_refused_if_its_end_deletes_volumes() {
    fn composed(bench: &mut Bench, on_stop: &str) {
        let container = bench
            .broker()
            .container
            .iter_mut()
            .flatten()
            .next()
            .expect("a container");
        container.mounts.push(kbo_core::ports::node::Mount {
            source: "/var/lib/docker/volumes/kafka/_data".to_owned(),
            destination: "/srv/kafka".to_owned(),
            ..container.mounts[0].clone()
        });
        bench.broker().unit = Some(UnitFacts {
            name: "kafka.service".to_owned(),
            active: true,
            on_stop: vec![on_stop.to_owned()],
            runs_compose: true,
            ..UnitFacts::default()
        });
    }
    assert_findings(vec![
        (
            "down -v",
            |bench| composed(bench, "/usr/bin/docker compose down -v"),
            Severity::Refusal,
            &["volumes", "Type=oneshot"],
        ),
        (
            "down -v, with a volume that has no log dir",
            |bench| {
                composed(bench, "/usr/bin/docker compose down -v");
                let container = bench
                    .broker()
                    .container
                    .iter_mut()
                    .flatten()
                    .next()
                    .expect("a container");
                container.mounts.last_mut().expect("a volume").destination = "/etc/kafka/secrets".to_owned();
            },
            Severity::Refusal,
            &["volumes"],
        ),
        (
            "down, with a log dir in the container",
            |bench| {
                composed(bench, "/usr/bin/docker compose down");
                bench.broker().log_dirs[0].storage = Storage::Layer;
            },
            Severity::Refusal,
            &["may replace its container", "--instant"],
        ),
        (
            "down",
            |bench| composed(bench, "/usr/bin/docker compose down"),
            Severity::Warning,
            &["Type=oneshot"],
        ),
    ])
    .await;
}

#[tokio::test]
async fn backups_and_restores_warn_of_attributes_that_they_drop() {
    let mut bench = Bench::new().await;
    bench.data().with_attributes = vec!["orders-0".to_owned()];
    for (purpose, warns) in [(cold(), true), (restore(&BOTH), true), (hot(), false)] {
        let findings = bench.judge(&purpose);
        let is_it = |one: &Finding| one.severity == Severity::Warning && one.message.contains("orders-0");
        assert_eq!(findings.iter().any(is_it), warns, "{purpose:?}: {findings:?}");
    }
}

#[tokio::test]
async fn files_that_a_snapshot_would_lack_refuse_a_backup() {
    assert_findings(vec![
        (
            "a log dir that nothing names",
            |bench| metadata_log(bench).missing = vec!["orders-1".to_owned()],
            Severity::Refusal,
            &["orders-1", "`data`"],
        ),
        (
            "a metadata log that nothing names",
            |bench| {
                bench.broker().topics = None;
                bench.data().has_metadata_log = false;
            },
            Severity::Refusal,
            &["there is no __cluster_metadata-0"],
        ),
        (
            "a partition on another disk",
            |bench| {
                let destination = format!("{}/orders-0", bench.setup().log_dirs[0].path);
                let container = bench.broker().container.as_mut().expect("a container");
                let mounts = &mut container.as_mut().expect("a container").mounts;
                let mut mount = mounts[0].clone();
                (mount.source, mount.destination) = ("/disk".to_owned(), destination);
                mounts.push(mount);
            },
            Severity::Refusal,
            &["orders-0 is a mount of its own"],
        ),
    ])
    .await;
}
