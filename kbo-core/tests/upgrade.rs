//! Journals of earlier releases from real clusters, where kbo was killed in the window. They are undone as that release
//! would have done it. The files in `testdata/0.1.0` (of 0.1), and in the folders of later releases, must never be replaced.
//! Journals of later formats are in `orchestrator/refused.rs`.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use kbo_core::container::{PodRecord, ServiceRecord, unit_words};
use kbo_core::inventory::{Cluster, Companion, Node, Role};
use kbo_core::manifest::{Consistency, FenceProof};
use kbo_core::run::journal::{Entry, order};
use kbo_core::run::undo::undo_steps;
use serde_json::{Value, json};

fn node(name: &str, role: Role) -> Node {
    Node {
        name: name.parse().unwrap(),
        role,
        container: name.to_owned(),
        config: Some("/data/cluster/config".to_owned()),
        other_config: std::collections::BTreeMap::new(),
        data: vec!["/data/cluster/data".to_owned()],
        node_id: None,
        unit: None,
        runner: Default::default(),
    }
}

/// The undo on the six nodes of the journals of 0.1.
fn undo(journal: &str) -> Vec<String> {
    let three = |role: Role| (1..=3).map(move |number| node(&format!("kafka-{role}-{number}"), role));
    let nodes = three(Role::Controller).chain(three(Role::Broker)).collect();
    undo_on(&Cluster::new(nodes, None).unwrap(), journal)
}

fn single() -> Cluster {
    Cluster::new(vec![node("kafka", Role::Combined)], None).unwrap()
}

fn undo_on(cluster: &Cluster, journal: &str) -> Vec<String> {
    let entries: Vec<Entry> = journal
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    assert_eq!(order::check(&entries), Ok(()));
    let steps = undo_steps(&entries, cluster);
    steps.iter().map(ToString::to_string).collect()
}

#[test]
fn a_backup_of_0_1_0_that_was_killed_at_its_first_stop_starts_that_broker_again() {
    let steps = undo(include_str!("../testdata/0.1.0/journal-of-a-backup.jsonl"));
    assert_eq!(
        steps,
        [
            "wait until the controllers are operational",
            "start kafka-broker-3",
            "wait until kafka-broker-3 is ready"
        ]
    );
}

#[test]
fn a_restore_of_0_1_0_that_was_killed_after_its_swap_is_swapped_back_before_anything_starts() {
    let steps = undo(include_str!("../testdata/0.1.0/journal-of-a-restore.jsonl"));
    let swapped: Vec<&String> = steps.iter().filter(|step| step.contains("back")).collect();
    assert_eq!(swapped.len(), 6, "{steps:#?}");
    let last_swap = steps.iter().rposition(|step| step.contains("back")).unwrap();
    let started: Vec<usize> = (0..steps.len()).filter(|at| steps[*at].starts_with("start ")).collect();
    assert_eq!(started.len(), 6, "{steps:#?}");
    assert!(started.iter().all(|at| *at > last_swap), "{steps:#?}");
    let quorum = steps.iter().position(|step| step.contains("operational")).unwrap();
    assert_eq!(
        started.iter().filter(|at| **at < quorum).count(),
        3,
        "controllers first: {steps:#?}"
    );
}

/// Whether the steps have these words, in this order. Later releases may add steps.
fn has_in_order(steps: &[String], words: &[&str]) -> bool {
    let mut steps = steps.iter();
    words.iter().all(|word| steps.any(|step| step.contains(word)))
}

#[test]
fn restores_of_0_2_that_were_killed_after_their_start_are_stopped_swapped_back_and_started() {
    let whole = include_str!("../testdata/0.2/journal-of-a-restore.jsonl");
    let of_a_topic = include_str!("../testdata/0.2/journal-of-a-restore-of-a-topic.jsonl");
    for (journal, swapped) in [(whole, "back config and data"), (of_a_topic, "back data")] {
        let steps = undo_on(&single(), journal);
        assert!(
            has_in_order(&steps, &["stop kafka", swapped, "start kafka", "kafka is ready"]),
            "{steps:#?}"
        );
    }
}

#[test]
fn a_linked_restore_of_0_3_that_was_killed_at_its_start_is_undone_with_its_companion() {
    let mut db = Companion::new("db".parse().unwrap(), "db-golden");
    db.data = vec!["/data".to_owned()];
    let journal = include_str!("../testdata/0.3/journal-of-a-linked-restore.jsonl");
    let steps = undo_on(&single().with_companions(vec![db]).unwrap(), journal);
    for swapped in ["back data of kafka", "back data of db"] {
        let words = ["stop kafka", swapped, "start kafka", "kafka is ready", "start db"];
        assert!(has_in_order(&steps, &words), "{steps:#?}");
    }
}

#[test]
fn a_restore_of_a_pod_by_0_4_that_was_killed_at_its_start_is_undone() {
    let mut pod = node("kafka-0", Role::Combined);
    pod.runner = kbo_core::inventory::Runner::Pod;
    let journal = include_str!("../testdata/0.4/journal-of-a-restore-of-a-pod.jsonl");
    let steps = undo_on(&Cluster::new(vec![pod], None).unwrap(), journal);
    let words = [
        "stop kafka-0",
        "back data of kafka-0",
        "start kafka-0",
        "kafka-0 is ready",
    ];
    assert!(has_in_order(&steps, &words), "{steps:#?}");
}

#[test]
fn a_restore_of_0_5_that_was_killed_at_its_start_is_undone() {
    let steps = undo_on(&single(), include_str!("../testdata/0.5/journal-of-a-restore.jsonl"));
    let words = ["stop kafka", "back data of kafka", "start kafka", "kafka is ready"];
    assert!(has_in_order(&steps, &words), "{steps:#?}");
}

#[test]
fn the_proof_of_an_instant_backup_keeps_its_format() {
    let golden = include_str!("../testdata/instant-proof.json");
    let read: Consistency = serde_json::from_str(golden).unwrap();
    assert_eq!(read.fence().map(FenceProof::longest_ms), Some(18));
    assert_eq!(serde_json::to_string_pretty(&read).unwrap(), golden.trim_end());
}

#[test]
fn the_record_of_a_service_keeps_its_format_and_gives_a_container() {
    let golden: Value = serde_json::from_str(include_str!("../testdata/service-record.json")).unwrap();
    let (file, properties) = (
        "/etc/systemd/system/kafka.service",
        "/opt/kafka/config/server.properties",
    );
    let mut record = ServiceRecord {
        unit: "kafka.service".into(),
        ..ServiceRecord::default()
    };
    record.files = [(file.into(), golden["Service"]["Files"][file].as_str().unwrap().into())].into();
    let heap = vec![("KAFKA_HEAP_OPTS".into(), "-Xmx1g".into())];
    record.environment_files = [("/etc/default/kafka".into(), heap)].into();
    record.user = "999:999".into();
    record.env = vec!["KAFKA_HEAP_OPTS=-Xmx1g".into()];
    record.command = unit_words(&format!("kafka.Kafka {properties} --override num.io.threads=4"));
    record.working_dir = "/".into();
    record.jaas = Some("/opt/kafka/config/jaas.conf".into());
    assert_eq!(record.definition(), golden);

    assert_eq!(ServiceRecord::unit_in(&golden), Some("kafka.service"));
    let config = &ServiceRecord::as_container(&golden, &[])["Config"];
    assert_eq!(config["User"], "999:999");
    assert_eq!(config["Cmd"], json!([properties, "--override", "num.io.threads=4"]));
    let jaas = "KAFKA_OPTS=-Djava.security.auth.login.config=/opt/kafka/config/jaas.conf";
    assert_eq!(config["Env"], json!([jaas, "LOG_DIR=/tmp/kafka-output"]));
}

#[test]
fn the_record_of_a_pod_keeps_its_format_and_has_no_secrets() {
    let golden: Value = serde_json::from_str(include_str!("../testdata/pod-record.json")).unwrap();
    let (record, mut written) = (PodRecord::of(&golden).unwrap(), golden.clone());
    let secrets = [
        ("ssl.keystore.key", "a"),
        ("delegation.token.secret.key", "b"),
        ("plugin.connection.string", "d"),
        ("log.plugin.url", "https://user:c@host"),
    ];
    let settings = record
        .settings
        .iter()
        .map(|(key, value)| (key.as_str(), value.as_str()));
    PodRecord::complete(&mut written, settings.chain(secrets), record.cluster_id.clone());
    assert_eq!((written, record.namespace.as_str()), (golden, "shop"));
    assert_eq!(json!(kbo_core::inventory::Runner::Pod), "pod");
}
