//! The metadata log of a real Kafka 4.1.1: a combined node with two log dirs. Topics: orders (4 partitions), gone
//! (deleted), late (2 partitions).

use std::collections::BTreeMap;
use std::io::{self, Read};

use kbo_core::ports::node::TopicSetup;
use kbo_kafka::files::meta_properties;
use kbo_kafka::files::metadata::{Image, LogDirContents, Part, check, read, read_in, record, uuid};

const LOG: (&str, &[u8]) = (
    "00000000000000000000.log",
    include_bytes!("kafka-4.1.1/00000000000000000000.log"),
);
const OLD: (&str, &[u8]) = (
    "00000000000000000030-0000000001.checkpoint",
    include_bytes!("kafka-4.1.1/00000000000000000030-0000000001.checkpoint"),
);
const NEW: (&str, &[u8]) = (
    "00000000000000000061-0000000001.checkpoint",
    include_bytes!("kafka-4.1.1/00000000000000000061-0000000001.checkpoint"),
);
const METAS: [&str; 2] = [
    include_str!("kafka-4.1.1/meta-1.properties"),
    include_str!("kafka-4.1.1/meta-2.properties"),
];

fn image(files: &[(&str, &[u8])]) -> Result<Image, String> {
    let opens: Vec<_> = files
        .iter()
        .map(|(name, bytes)| {
            let bytes = bytes.to_vec();
            (*name, move || -> io::Result<Box<dyn Read>> {
                Ok(Box::new(io::Cursor::new(bytes.clone())))
            })
        })
        .collect();
    let parts: Vec<Part<'_>> = opens.iter().map(|(name, open)| Part { name, open }).collect();
    Ok(read(&parts)?)
}

fn topics(image: &Image) -> BTreeMap<&str, Vec<i32>> {
    let topics = image.topics.values();
    topics
        .map(|topic| (topic.name.as_str(), topic.partitions.keys().copied().collect()))
        .collect()
}

/// The content of the node's log dirs.
fn held() -> Vec<LogDirContents> {
    let dirs = [
        vec![
            "__cluster_metadata-0",
            "orders-0",
            "orders-2",
            "late-1",
            "gone-0.e06d68ec8b9344f8aa93cc478b33eb4f-delete",
        ],
        vec!["orders-1", "orders-3", "late-0"],
    ];
    dirs.into_iter()
        .zip(METAS)
        .map(|(dirs, meta)| LogDirContents {
            id: meta_properties::parse(meta).directory_id.and_then(|id| uuid(&id)),
            dirs: dirs.into_iter().map(str::to_owned).collect(),
        })
        .collect()
}

#[test]
fn a_broker_has_the_addresses_that_it_registered_and_a_static_quorum_has_no_voters() {
    let image = image(&[LOG]).unwrap();
    assert!(matches!(image.topic_settings().brokers[..], [(_, true)]));
    let endpoints: Vec<_> = image.brokers.values().flat_map(|broker| &broker.endpoints).collect();
    assert!(
        matches!(endpoints[..], [one] if one.listener == "PLAINTEXT" && one.port > 0),
        "{endpoints:?}"
    );
    assert_eq!(image.voters, BTreeMap::new());
}

#[test]
fn log_and_snapshots_tell_the_same() {
    let whole = image(&[LOG]).unwrap();
    assert_eq!(
        topics(&whole),
        BTreeMap::from([("orders", vec![0, 1, 2, 3]), ("late", vec![0, 1])])
    );
    for files in [&[LOG, OLD][..], &[OLD, LOG, NEW], &[NEW, LOG]] {
        let found = image(files).unwrap();
        assert_eq!(topics(&found), topics(&whole));
        assert_eq!(found.end, whole.end);
        assert_eq!(found.brokers, whole.brokers);
        let directories = |image: &Image| -> Vec<_> {
            let partitions = image.topics.values().flat_map(|topic| topic.partitions.values());
            partitions.map(|partition| partition.directories.clone()).collect()
        };
        assert_eq!(directories(&found), directories(&whole));
    }
    let broker = &whole.brokers[&1];
    assert_eq!(broker.log_dirs.len(), 2);
    assert!(whole.features["metadata.version"] >= 27, "{:?}", whole.features);
    assert_eq!(whole.supported[&1]["metadata.version"], (7, 27));
}

#[test]
fn a_node_that_holds_everything_lacks_nothing() {
    let holding = check(&image(&[LOG, NEW]).unwrap(), 1, &held());
    assert!(holding.missing.is_empty(), "{holding:?}");
    // Nothing is reported about another node's data.
    assert!(check(&image(&[LOG]).unwrap(), 7, &[]).missing.is_empty());
}

#[test]
fn a_forgotten_log_dir_is_missed_however_young_its_partitions_are() {
    let only_first = &held()[..1];
    let holding = check(&image(&[LOG, NEW]).unwrap(), 1, only_first);
    assert_eq!(holding.missing, ["late-0", "orders-1", "orders-3"]);
    assert_eq!(holding.elsewhere, 3);
}

#[test]
fn a_lost_partition_is_missed_and_one_that_was_just_assigned_is_not() {
    let mut held = held();
    held[1].dirs.retain(|name| name != "orders-1");
    let mut image = image(&[LOG]).unwrap();
    assert!(
        check(&image, 1, &held).missing.is_empty(),
        "created in the last few seconds"
    );
    image.time += 60_000;
    assert_eq!(check(&image, 1, &held).missing, ["orders-1"]);
    // Kafka's name for a replica that is being moved. It counts as the replica once the metadata assign it to this log
    // dir.
    let moving = "orders-1.e06d68ec8b9344f8aa93cc478b33eb4f-future".to_owned();
    held[0].dirs.push(moving.clone());
    assert_eq!(check(&image, 1, &held).missing, ["orders-1"]);
    held[1].dirs.push(moving.replace("-future", "-stray"));
    assert_eq!(check(&image, 1, &held).missing, ["orders-1"]);
    held[1].dirs.push(moving);
    assert!(check(&image, 1, &held).missing.is_empty());
}

#[test]
fn a_partition_of_an_offline_log_dir_is_not_missed() {
    let mut image = image(&[LOG]).unwrap();
    image.time += 60_000;
    let held = held();
    let first = held[0].id.unwrap();
    image.brokers.get_mut(&1).unwrap().log_dirs = vec![first];
    let mut broken = held;
    broken[1].dirs.clear();
    assert!(check(&image, 1, &broken).missing.is_empty());
}

#[test]
fn a_gap_and_a_damaged_batch_are_said_and_a_torn_tail_is_not() {
    let later = ("00000000000000000099.log", LOG.1);
    assert!(image(&[later, NEW]).unwrap_err().contains("begins at offset 99"));
    let mut damaged = LOG.1.to_vec();
    damaged[200] ^= 1;
    assert!(image(&[(LOG.0, &damaged)]).unwrap_err().contains("checksum"));
    let torn = &LOG.1[..LOG.1.len() - 5];
    assert_eq!(
        topics(&image(&[(LOG.0, torn)]).unwrap()),
        topics(&image(&[LOG]).unwrap())
    );
}

/// Kafka sets `min.insync.replicas` for all brokers itself if a cluster is created with eligible leader replicas.
#[test]
fn a_running_nodes_metadata_tell_what_was_set_for_all_brokers() {
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(read_in(dir.path()), Ok(None), "the metadata log is in another log dir");
    let log = dir.path().join("__cluster_metadata-0");
    std::fs::create_dir(&log).unwrap();
    for (name, bytes) in [
        LOG,
        OLD,
        NEW,
        ("quorum-state", b"{}"),
        ("leader-epoch-checkpoint", b"0\n"),
    ] {
        std::fs::write(log.join(name), bytes).unwrap();
    }
    let found = read_in(dir.path()).unwrap().unwrap().topic_settings();
    let all = TopicSetup {
        min_isr: Some(1),
        ..TopicSetup::default()
    };
    assert_eq!(
        (found.end, found.topics),
        (image(&[LOG]).unwrap().end, vec![(String::new(), all)])
    );
    std::fs::write(
        log.join(NEW.0),
        b"no record batch, though as long as the header of one: 61 bytes",
    )
    .unwrap();
    assert!(read_in(dir.path()).unwrap_err().0.contains(NEW.0));
}

/// Records as written by `MetadataRecordSerde` of Kafka 4.1.1.
#[test]
fn a_topics_setting_holds_until_it_is_taken_back_or_the_topic_is_deleted() {
    let text = |text: &str| [&[u8::try_from(text.len() + 1).unwrap()], text.as_bytes()].concat();
    let config = |kind: u8, name: &str, key: &str, value: &[u8]| {
        [&[1, 4, 0, kind][..], &text(name), &text(key), value, &[0]].concat()
    };
    let real = b"\x01\x04\x00\x02\x07orders\x1funclean.leader.election.enable\x05true\x00";
    assert_eq!(
        config(2, "orders", "unclean.leader.election.enable", &text("true")),
        real
    );

    let mut image = image(&[LOG]).unwrap();
    let mut set = |kind, name, key, value: &[u8]| {
        record(&mut image, &config(kind, name, key, value), 7).unwrap();
        image.setup(name)
    };
    assert_eq!(
        set(2, "orders", "unclean.leader.election.enable", &text("true")).unclean_elections,
        Some(true)
    );
    assert_eq!(set(2, "orders", "preallocate", &text("TRUE")).preallocates, Some(true));
    assert_eq!(
        set(2, "orders", "remote.storage.enable", &text("false")).remote_storage,
        Some(false)
    );
    assert_eq!(set(2, "orders", "min.insync.replicas", &text("3")).min_isr, Some(3));
    assert_eq!(set(4, "", "log.preallocate", &text("true")).preallocates, Some(true));
    assert_eq!(
        set(2, "orders", "retention.ms", &text("1")).min_isr,
        Some(3),
        "an irrelevant setting"
    );
    assert_eq!(
        set(4, "1", "min.insync.replicas", &text("3")),
        TopicSetup::default(),
        "a setting of a single broker"
    );
    // A null value has length zero.
    assert_eq!(set(2, "orders", "min.insync.replicas", &[0]).min_isr, None);

    let (id, _) = image.topics.iter().find(|(_, topic)| topic.name == "orders").unwrap();
    let removal = [&[1, 9, 0][..], id, &[0]].concat();
    record(&mut image, &removal, 7).unwrap();
    let settings = image.topic_settings().topics;
    let left: Vec<&str> = settings.iter().map(|(name, _)| name.as_str()).collect();
    assert_eq!(left, [""]);
}

/// Records as written by `MetadataRecordSerde` of Kafka 4.1.1.
#[test]
fn acls_and_users_are_there_until_they_are_removed_and_passwords_never() {
    let mut image = Image::default();
    let mut apply = |records: &[&[u8]]| {
        for value in records {
            record(&mut image, value, 7).unwrap();
        }
        image.metadata()
    };
    let acl: &[u8] = b"\x01\x12\x00AAAAAAAAAAAAAAAA\x02\x07orders\x03\x0bUser:alice\x02*\x03\x03\x00";
    let user: &[u8] = b"\x01\x0b\x00\x06alice\x02\x05salt\x07stored\x07server\x00\x00\x10\x00\x00";
    let found = apply(&[acl, user]);
    let acls: Vec<String> = found.acls.iter().map(ToString::to_string).collect();
    assert_eq!(acls, ["User:alice allow read topic orders"]);
    let fingerprint = &found.users["alice"]["SCRAM-SHA-512"];
    assert_eq!(fingerprint.len(), 16);
    assert!(!format!("{found:?}").contains("stored"));
    let changed = apply(&[b"\x01\x0b\x00\x06alice\x02\x05sold\x07stored\x07server\x00\x00\x10\x00\x00"]);
    assert_ne!(changed.users["alice"]["SCRAM-SHA-512"], *fingerprint);
    let left = apply(&[b"\x01\x13\x00AAAAAAAAAAAAAAAA\x00", b"\x01\x16\x00\x06alice\x02\x00"]);
    assert!(left.acls.is_empty() && left.users.is_empty());
}

/// A partition after all brokers have stopped: nobody leads, and broker 2 was in sync last.
#[test]
fn the_last_replica_in_sync_is_known_after_a_stop() {
    let mut image = Image::default();
    record(&mut image, b"\x01\x02\x00\x02tAAAAAAAAAAAAAAAA\x00", 7).unwrap();
    let partition = b"\x01\x03\x02\x00\x00\x00\x00AAAAAAAAAAAAAAAA\x03\x00\x00\x00\x01\x00\x00\x00\x02\x01\x01\x01\
        \xff\xff\xff\xff\x00\x00\x00\x07\x00\x00\x00\x09\x03AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA\
        \x02\x01\x05\x02\x00\x00\x00\x02\x02\x05\x02\x00\x00\x00\x01";
    record(&mut image, partition, 7).unwrap();
    let assigned = &image.metadata().topics["t"].partitions[&0];
    assert_eq!((assigned.leader, assigned.epoch), (-1, 7));
    assert_eq!((&assigned.isr[..], &assigned.eligible[..]), (&[][..], &[2][..]));
}

#[test]
fn a_record_of_a_later_version_is_refused_unless_its_kind_is_skipped() {
    let topic = |version: u8| [&[1, 2, version][..], b"\x02tAAAAAAAAAAAAAAAA\x00"].concat();
    let mut image = Image::default();
    let error = record(&mut image, &topic(1), 7).unwrap_err();
    assert!(error.to_string().contains("use a newer kbo") && image.topics.is_empty());
    for (kind, version) in [(0, 5), (3, 3), (5, 3), (17, 4), (23, 1)] {
        assert_eq!(record(&mut image, &[1, kind, version], 7), Err(error), "{kind}");
    }
    record(&mut image, &topic(0), 7).unwrap();
    // A NoOpRecord, and a kind that does not exist yet.
    record(&mut image, &[1, 20, 9], 7).unwrap();
    record(&mut image, &[1, 99, 9], 7).unwrap();
}

#[test]
fn what_a_snapshot_covers_of_a_segment_is_not_read() {
    let temp = tempfile::tempdir().unwrap();
    let data = temp.path().join("data");
    let dir = data.join("__cluster_metadata-0");
    std::fs::create_dir_all(&dir).unwrap();
    let mut log = LOG.1.to_vec();
    log[70] ^= 1;
    assert!(image(&[OLD, (LOG.0, &log)]).is_err());
    for (name, bytes) in [OLD, (LOG.0, &log), (&LOG.0.replace("log", "index"), &[])] {
        std::fs::write(dir.join(name), bytes).unwrap();
    }
    let whole = image(&[OLD, LOG]).unwrap();
    assert_eq!(format!("{:?}", read_in(&data).unwrap().unwrap()), format!("{whole:?}"));
    let spec = kbo_core::inventory::DirSpec {
        dataset: kbo_core::inventory::Dataset::Data,
        label: "/data".to_owned(),
        path: data,
        name: None,
        of_companion: false,
    };
    let mut fence = kbo_node::data::snapshot::Fence::link(&"20261123T030000Z".parse().unwrap(), &[spec]).unwrap();
    fence.take().unwrap();
    assert_eq!(
        fence.keep().unwrap().replication.unwrap().settings,
        whole.topic_settings()
    );
}
