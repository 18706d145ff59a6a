//! Every version can read all older formats. `testdata/v1/store` was written by `sample_backup` in the first format, and
//! `testdata/lists/store` after the file lists had left the manifest. The golden store of a format is never replaced.

use std::sync::Arc;

use jiff::Timestamp;
use kbo_archive::store::{DirStore, parse_manifest, print_manifest, verify_backup};
use kbo_core::container::{PodRecord, ServiceRecord};
use kbo_core::inventory::{Dataset, Role};
use kbo_core::manifest::{
    ArchiveRecord, BackupKind, CompanionRecord, Consistency, DirRecord, FileKind, FileList, Manifest, NodeRecord,
    Window,
};
use kbo_core::ports::control::Control;
use kbo_core::ports::node::{CleanDir, CleanStopProof};
use kbo_core::ports::store::{BackupStore, BackupWriter, Listed};

use crate::golden::{copy, scratch, stage_one, testdata};
use crate::sample::{ID, dev, id, new_store, put, sha256};

#[tokio::test]
async fn stores_of_every_format_are_listed_read_and_verified() {
    for (store, format) in [("v1/store", 1), ("lists/store", 2)] {
        is_read(&DirStore::new(testdata(store)), format).await;
    }
}

async fn is_read(store: &DirStore, format: u32) {
    let listed = store.list().await.unwrap();
    assert_eq!(listed.len(), 1);
    let head = listed[0].manifest.as_ref().unwrap();
    assert_eq!(
        (&listed[0].id, head.kind, &head.cluster),
        (&id(ID), BackupKind::Cluster, &dev())
    );

    let manifest = store.manifest(&id(ID)).await.unwrap();
    assert_eq!((&manifest, manifest.format), (head, format));
    let names: Vec<_> = manifest.archives.iter().map(|archive| archive.name.as_str()).collect();
    let expected = [
        "kafka-controller-1.config.tar.zst",
        "kafka-controller-1.data.tar.zst",
        "kafka-broker-1.config.tar.zst",
        "kafka-broker-1.data.tar.zst",
    ];
    assert_eq!(names, expected);
    let sums = manifest
        .archives
        .iter()
        .map(|archive| (archive.entries, archive.dir_sizes.clone()));
    let expected = [
        (2, vec![4096]),
        (4, vec![8192]),
        (4, vec![8192]),
        (9, vec![12288, 8192]),
    ];
    assert_eq!(sums.collect::<Vec<_>>(), expected);
    let (mut entries, mut files) = (0, 0);
    for archive in &manifest.archives {
        let listed = store.files(&id(ID), &archive.name).await.unwrap();
        entries += listed.len();
        files += listed
            .iter()
            .filter(|file| matches!(file.kind, FileKind::File { .. }))
            .count();
    }
    assert_eq!((entries, files), (19, 10));

    let report = verify_backup(store, &id(ID), Arc::new(|_, _, _| {})).await.unwrap();
    assert!(report.is_ok(), "{report:?}");
}

/// Verifies and stages every backup in the store of a release, and reads the notes that all releases leave.
async fn is_restored(store: &DirStore) -> Vec<Listed> {
    let listed = store.list().await.unwrap();
    for backup in &listed {
        let report = verify_backup(store, &backup.id, Arc::new(|_, _, _| {})).await.unwrap();
        assert!(report.is_ok(), "{report:?}");
        let manifest = backup.manifest.as_ref().unwrap();
        for archive in &manifest.archives {
            let staged = stage_one(store, &backup.id, archive, scratch().path()).await.unwrap();
            let files = store.files(&backup.id, &archive.name).await.unwrap();
            let files = files.iter().filter(|file| matches!(file.kind, FileKind::File { .. }));
            assert!(!staged.is_empty() && staged.len() == files.count(), "{}", archive.name);
        }
        let runs = store.last_runs(&manifest.cluster, backup.kind.into()).await.unwrap();
        assert!(runs.last.is_some(), "{runs:?}");
    }
    let adopted = store.adopted_id(&dev()).await.unwrap();
    assert_eq!(adopted, Some("kboLabSingleNode00001Q".parse().unwrap()));
    listed
}

/// The number of entries in the only open journal.
async fn open_entries(store: &DirStore) -> usize {
    let journals = store.open_journals(&dev()).await.unwrap();
    assert_eq!(journals.len(), 1);
    journals[0].entries().await.unwrap().len()
}

#[tokio::test]
async fn the_store_of_0_2_is_restored_and_its_notes_are_read() {
    let (_temp, store) = copy("0.2");
    let listed = is_restored(&store).await;
    let kinds: Vec<BackupKind> = listed.iter().map(|backup| backup.kind).collect();
    assert_eq!(kinds, [BackupKind::Cluster, BackupKind::Config]);
    let pin = listed[0].pin.as_ref().unwrap();
    assert_eq!(pin.reason.as_deref(), Some("kept for later versions"));
    assert_eq!(open_entries(&store).await, 10);
}

#[tokio::test]
async fn the_store_of_0_3_is_restored_with_its_name_companion_service_and_holds() {
    let (_temp, store) = copy("0.3");
    let listed = is_restored(&store).await;
    let [named, stack, service] = &listed[..] else {
        panic!("{listed:?}");
    };
    assert_eq!(named.pin.as_ref().unwrap().name, Some("seeded".parse().unwrap()));

    let stack = stack.manifest.as_ref().unwrap();
    assert_eq!((stack.format, stack.companions[0].name.as_str()), (3, "db"));
    let of_db = stack.archives.iter().find(|archive| archive.node.as_str() == "db");
    let staged = stage_one(&store, &stack.id, of_db.unwrap(), scratch().path()).await;
    assert_eq!(staged.unwrap(), [("0/rows".into(), b"30 orders\n".to_vec())]);

    let definition = service.manifest.as_ref().unwrap().nodes[0].container.as_ref().unwrap();
    assert_eq!(ServiceRecord::unit_in(definition), Some("kafka.service"));
    let command = &ServiceRecord::as_container(definition, &[])["Config"]["Cmd"];
    assert_eq!(command[0], "/opt/kafka/config/server.properties");

    let holds = store.restores(&dev()).await.unwrap().holds;
    assert_eq!(
        (holds[0].topic.as_str(), holds[0].original_ms),
        ("events", Some(3_600_000))
    );
    assert_eq!(holds[..1], stack.holds);
    assert_eq!(open_entries(&store).await, 14);
}

#[tokio::test]
async fn the_store_of_0_4_is_restored_with_its_pod() {
    let (_temp, store) = copy("0.4");
    let listed = is_restored(&store).await;
    let definition = listed[0].manifest.as_ref().unwrap().nodes[0]
        .container
        .as_ref()
        .unwrap();
    assert_eq!(PodRecord::of(definition).unwrap().namespace, "shop");
    assert_eq!(open_entries(&store).await, 8);
}

#[tokio::test]
async fn the_store_of_0_5_is_restored_with_its_name() {
    let (_temp, store) = copy("0.5");
    let listed = is_restored(&store).await;
    assert_eq!(listed[0].pin.as_ref().unwrap().name, Some("seeded".parse().unwrap()));
    assert_eq!(open_entries(&store).await, 8);
}

#[tokio::test]
async fn a_store_with_a_single_mounted_file_is_restored() {
    let (_temp, store) = copy("mounted");
    let listed = is_restored(&store).await;
    let manifest = listed[0].manifest.as_ref().unwrap();
    let archive = manifest.mounted_files(&manifest.nodes[0].name).unwrap();
    let files = store.files(&manifest.id, &archive.name).await.unwrap();
    assert!(files.iter().any(|file| file.path == "etc/kafka/jaas.conf"), "{files:?}");
}

/// A manifest that uses every field.
fn full() -> Manifest {
    let at = |text: &str| text.parse::<Timestamp>().unwrap();
    let clean_stop = CleanStopProof {
        killed: false,
        clean: true,
        dirs: vec![CleanDir {
            path: "/data/a".to_owned(),
            marker: true,
            broker_epoch: Some(7),
            locked: false,
        }],
    };
    let node = |name: &str, role, clean_stop| NodeRecord {
        name: name.parse().unwrap(),
        role,
        node_id: Some(4),
        container: Some(serde_json::json!({"Config": {"Env": ["A=b", "C=d"], "Image": "apache/kafka:4.1.1"}})),
        kafka_version: Some("4.1.1".to_owned()),
        clean_stop,
        degraded: false,
        left_out: vec![],
    };
    Manifest {
        format: 2,
        id: id(ID),
        kind: BackupKind::Data,
        cluster: dev(),
        cluster_id: Some("AkU3OEVBNTcwNTJENDM2Qg".parse().unwrap()),
        lineage: None,
        kbo_version: "0.1.0".to_owned(),
        created: at("2026-11-22T03:00:00.5Z"),
        committed: at("2026-11-22T03:04:05Z"),
        window: Some(Window {
            from: at("2026-11-22T03:00:01Z"),
            to: at("2026-11-22T03:00:31.25Z"),
            seconds: 30.25,
        }),
        consistency: Consistency::default(),
        mode_chosen: false,
        source: None,
        caveats: vec!["the stop was unclean".to_owned()],
        damage: None,
        degraded: vec![],
        holds: vec![],
        companions: vec![],
        nodes: vec![
            node("c1", Role::Controller, None),
            node("b1", Role::Broker, Some(clean_stop)),
        ],
        archives: vec![ArchiveRecord {
            name: "b1.data.tar.zst".to_owned(),
            node: "b1".parse().unwrap(),
            dataset: Dataset::Data,
            size: 3,
            sha256: sha256(b"abc"),
            hashed: kbo_core::manifest::Hashed::Bytes,
            raw_size: 5,
            dirs: vec![
                DirRecord {
                    name: None,
                    path: "/data/a".to_owned(),
                    prefix: "0/".to_owned(),
                },
                DirRecord {
                    name: None,
                    path: "/data/b".to_owned(),
                    prefix: "1/".to_owned(),
                },
            ],
            dir_sizes: vec![4096, 0],
            entries: 4,
            list: Some(FileList {
                size: 3,
                sha256: sha256(b"abc"),
            }),
        }],
    }
}

#[tokio::test]
async fn a_manifest_is_written_byte_for_byte_as_format_2_has_it() {
    let (_temp, store) = new_store();
    let writer = store.begin(&id(ID), BackupKind::Data).await.unwrap();
    put(writer.as_ref(), "b1.data.tar.zst", b"abc").await;
    BackupWriter::commit(writer.as_ref(), &full()).await.unwrap();
    let written = std::fs::read_to_string(store.folder(&id(ID)).await.unwrap().join("manifest.json")).unwrap();
    let golden = std::fs::read_to_string(testdata("lists/manifest.json")).unwrap_or_default();
    assert!(written == golden, "the manifest is now written as:\n{written}");
    assert_eq!(store.manifest(&id(ID)).await.unwrap(), full());
}

#[test]
fn a_manifest_of_format_1_says_the_same_but_for_where_its_lists_are() {
    let golden = std::fs::read_to_string(testdata("v1/manifest.json")).unwrap();
    let mut manifest: Manifest = serde_json::from_str(&golden).unwrap();
    assert_eq!((manifest.format, manifest.archives[0].list), (1, None));
    (manifest.format, manifest.archives[0].list) = (2, full().archives[0].list);
    assert_eq!(manifest, full());
}

#[test]
fn a_manifest_with_companions_is_as_format_3_has_it() {
    let mut db = CompanionRecord::new("db".parse().unwrap(), "shop-db-1", "postgres:17");
    (db.service, db.killed) = (Some("db".to_owned()), true);
    let mut manifest = full();
    (manifest.archives[0].node, manifest.archives[0].name) = (db.name.clone(), "db.data.tar.zst".to_owned());
    manifest.companions.push(db);
    manifest.format = manifest.current_format();
    let golden = std::fs::read_to_string(testdata("companions/manifest.json")).unwrap();
    assert_eq!(String::from_utf8(print_manifest(&manifest).unwrap()).unwrap(), golden);
    assert_eq!(parse_manifest(golden.as_bytes(), &id(ID)), Ok(manifest));
    for (from, to, why) in [
        (r#""format": 3"#, r#""format": 2"#, "cannot have 1 companion"),
        (r#""db""#, r#""b1""#, "not unique"),
        (r#""node": "db""#, r#""node": "b1""#, "must have one archive"),
    ] {
        let error = parse_manifest(golden.replace(from, to).as_bytes(), &id(ID)).unwrap_err();
        assert!(error.to_string().contains(why), "{error}");
    }
}
