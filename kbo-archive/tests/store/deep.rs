//! Deep verification: the files of a real cluster are consistent, and every kind of inconsistency is found.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kbo_archive::format::encoder::Options;
use kbo_archive::store::{DirStore, VerifyReport, verify_backup, verify_deep};
use kbo_core::ids::RunId;
use kbo_core::inventory::DirSpec;
use kbo_core::manifest::{Consistency, FORMAT, FenceProof, FrozenNode, Manifest};
use kbo_core::ports::store::BackupStore;
use kbo_node::data::{snapshot, writer};

use crate::golden::{NEWEST, copy, scratch, stage_one};
use crate::sample::{id, put};

/// A partition that both brokers have, its first segment, and the name of a later one.
const ORDERS: &str = "a/orders-0";
const FIRST: &str = "a/orders-0/00000000000000000000.log";
const SECOND: &str = "a/orders-0/00000000000000000160";

async fn deep(store: &DirStore) -> VerifyReport {
    verify_deep(store, &id(NEWEST), Arc::new(|_, _, _| {})).await.unwrap()
}

/// The backup of the real cluster, rebuilt after `change` has modified the log dirs of its second node, and
/// `manifest_too` the manifest.
async fn changed(change: &dyn Fn(&Path), manifest_too: &dyn Fn(&mut Manifest)) -> VerifyReport {
    let (_golden, golden) = copy("v2");
    let (temp, run): (_, RunId) = (scratch(), NEWEST.parse().unwrap());
    let store = DirStore::new(temp.path().join("cold"));
    let mut manifest = golden.manifest(&id(NEWEST)).await.unwrap();
    let writer = store.begin(&id(NEWEST), manifest.kind).await.unwrap();
    for archive in &mut manifest.archives {
        let node = temp.path().join(&archive.name);
        for (path, content) in stage_one(&golden, &id(NEWEST), archive, scratch().path())
            .await
            .unwrap()
        {
            // Paths in the archive use the position of the log dir, and the test nodes its name.
            let (dir, path) = path.to_str().unwrap().split_once('/').unwrap();
            let dir = &archive.dirs[dir.parse::<usize>().unwrap()].path;
            let path = node.join(dir.trim_start_matches('/')).join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        }
        if archive.name == "kafka-2.data.tar.zst" {
            change(&node);
        }
        let specs: Vec<DirSpec> = archive
            .dirs
            .iter()
            .map(|dir| spec(archive.dataset, &dir.path, &node))
            .collect();
        snapshot::take(&run, &specs).unwrap();
        let mut bytes = Vec::new();
        let options = Options { level: 1, threads: 1 };
        let report = writer::write(&run, &specs, options, &mut bytes, &|_| {}, &|| false).unwrap();
        put(writer.as_ref(), &archive.name, &bytes).await;
        (archive.size, archive.sha256, archive.raw_size) = (report.size, report.sha256, report.raw_size);
        (archive.dir_sizes, archive.entries, archive.list) = (report.dir_sizes, report.entries, Some(report.list));
    }
    manifest.format = FORMAT;
    manifest_too(&mut manifest);
    writer.commit(&manifest).await.unwrap();
    let flat = verify_backup(&store, &id(NEWEST), Arc::new(|_, _, _| {}))
        .await
        .unwrap();
    assert!(flat.is_ok(), "every byte matches the archive: {flat:?}");
    deep(&store).await
}

fn spec(dataset: kbo_core::inventory::Dataset, label: &str, node: &Path) -> DirSpec {
    DirSpec {
        name: None,
        dataset,
        label: label.to_owned(),
        path: node.join(label.trim_start_matches('/')),
        of_companion: false,
    }
}

fn findings(report: &VerifyReport) -> Vec<&str> {
    let of_archives = report.archives.iter().flat_map(|archive| &archive.findings);
    report.findings.iter().chain(of_archives).map(String::as_str).collect()
}

fn edit(path: PathBuf, change: impl Fn(&mut Vec<u8>)) {
    let mut content = fs::read(&path).unwrap();
    change(&mut content);
    fs::write(path, content).unwrap();
}

/// Position of the second batch of a segment.
fn second_batch(log: &[u8]) -> usize {
    usize::try_from(i32::from_be_bytes(log[8..12].try_into().unwrap())).unwrap() + 12
}

#[tokio::test]
async fn the_files_of_a_real_cluster_are_in_order() {
    let (_temp, store) = copy("v2");
    let report = deep(&store).await;
    assert_eq!(findings(&report), [""; 0]);
    assert_eq!(report.archives.len(), 4);
    assert_eq!(findings(&changed(&|_| {}, &|_| {}).await), [""; 0]);
}

/// A kind of inconsistency: its name, a function that creates it, and the expected message.
type Case = (&'static str, fn(&Path), &'static str);

const CASES: &[Case] = &[
    (
        "a changed record",
        |node| edit(node.join(FIRST), |log| log[70] ^= 1),
        "orders-0/00000000000000000000.log: the record batch with offset 0 has the checksum",
    ),
    (
        "a repeated offset",
        |node| {
            edit(node.join(FIRST), |log| {
                let second = second_batch(log);
                log[second..second + 8].fill(0);
            });
        },
        "a record batch with offset 0 out of order",
    ),
    (
        "a leader epoch that goes back",
        |node| edit(node.join(FIRST), |log| log[15] = 9),
        "a record batch with leader epoch 0 after one with 9",
    ),
    (
        "a truncated segment after a clean stop",
        |node| edit(node.join(format!("{SECOND}.log")), |log| log.truncate(log.len() - 1)),
        "the file ends inside a record batch",
    ),
    (
        "a segment with the wrong name",
        |node| {
            let from = node.join(format!("{SECOND}.log"));
            fs::rename(from, node.join(ORDERS).join("00000000000000000100.log")).unwrap();
        },
        "the segment begins at offset 100, but the previous one ends before 160",
    ),
    (
        "an index entry that points into a batch",
        |node| edit(node.join(format!("{SECOND}.index")), |index| index[7] ^= 1),
        "where no record batch begins",
    ),
    (
        "an index entry that points beyond its log",
        |node| {
            edit(node.join(format!("{SECOND}.index")), |index| {
                index.extend([0, 0, 0, 99, 0, 99, 0, 0])
            })
        },
        "after the last record batch",
    ),
    (
        "a timestamp that no batch has",
        |node| edit(node.join(format!("{SECOND}.timeindex")), |index| index[6] ^= 0x80),
        "which differs from the record batches there",
    ),
    (
        "timestamps that go backwards",
        |node| {
            edit(node.join(format!("{SECOND}.timeindex")), |index| {
                let first = index[..12].to_vec();
                index.extend(first);
            });
        },
        "is out of order",
    ),
    (
        "a changed producer snapshot",
        |node| edit(node.join(format!("{SECOND}.snapshot")), |snapshot| snapshot[20] ^= 1),
        "00000000000000000160.snapshot: the recorded checksum is",
    ),
    (
        "a high watermark beyond the log",
        |node| {
            let orders = b"0\n1\norders 0 9999\n".to_vec();
            edit(node.join("a/replication-offset-checkpoint"), |text| {
                text.clone_from(&orders)
            });
        },
        "the high watermark of orders-0 is 9999",
    ),
    (
        "a recovery point beyond the log",
        |node| {
            let orders = b"0\n1\norders 0 9999\n".to_vec();
            edit(node.join("a/recovery-point-offset-checkpoint"), |text| {
                text.clone_from(&orders)
            });
        },
        "the recovery point of orders-0 is 9999",
    ),
    (
        "a truncated checkpoint",
        |node| edit(node.join("a/replication-offset-checkpoint"), |text| text.truncate(3)),
        "entries expected, 0 found",
    ),
    (
        "a leader epoch that begins beyond the log",
        |node| {
            edit(node.join(ORDERS).join("leader-epoch-checkpoint"), |text| {
                *text = b"0\n1\n0 9999\n".to_vec()
            })
        },
        "epoch 0 begins at offset 9999",
    ),
    (
        "a missing clean-shutdown marker",
        |node| fs::remove_file(node.join("b/.kafka_cleanshutdown")).unwrap(),
        "b/.kafka_cleanshutdown: missing, although the node stopped cleanly",
    ),
    (
        "the marker of another stop",
        |node| {
            edit(node.join("b/.kafka_cleanshutdown"), |text| {
                *text = br#"{"version":0,"brokerEpoch":3}"#.to_vec()
            })
        },
        "the broker epoch differs from the one recorded at the stop",
    ),
    (
        "records that differ from the other broker's, with valid checksums",
        |node| {
            edit(node.join(FIRST), |log| {
                let end = second_batch(log);
                log[70] ^= 1;
                let crc = crc32c::crc32c(&log[21..end]);
                log[17..21].copy_from_slice(&crc.to_be_bytes());
            });
        },
        "orders-0: the replicas of kafka-1 and kafka-2 differ between offset 0",
    ),
];

/// The folder of the metadata log.
fn metadata_log(node: &Path) -> PathBuf {
    let dirs = fs::read_dir(node)
        .unwrap()
        .map(|dir| dir.unwrap().path().join("__cluster_metadata-0"));
    dirs.filter(|dir| dir.exists()).min().unwrap()
}

const LACKS: &[Case] = &[
    (
        "no identity",
        |node| fs::remove_file(node.join("b/meta.properties")).unwrap(),
        "b/meta.properties: missing",
    ),
    (
        "no metadata log",
        |node| fs::remove_dir_all(metadata_log(node)).unwrap(),
        "no log dir has a segment of the metadata log",
    ),
    (
        "a metadata log whose snapshot has stayed in the image",
        |node| {
            let log = metadata_log(node);
            fs::remove_dir_all(&log).unwrap();
            fs::create_dir(&log).unwrap();
            fs::write(log.join("00000000000000000700.log"), "").unwrap();
        },
        "no snapshot covers the offsets before it",
    ),
    (
        "no topic id",
        |node| fs::remove_file(node.join(ORDERS).join("partition.metadata")).unwrap(),
        "orders-0/partition.metadata: missing",
    ),
    (
        "no segment",
        |node| fs::remove_file(node.join(format!("{SECOND}.log"))).unwrap(),
        "160.log: missing",
    ),
];

#[tokio::test]
async fn each_kind_of_disorder_is_found_and_named() {
    for (what, change, said) in CASES.iter().chain(LACKS) {
        let report = changed(change, &|_| {}).await;
        let findings = findings(&report);
        assert!(
            findings.iter().any(|finding| finding.contains(said)),
            "{what}: {findings:#?}"
        );
        assert!(findings.len() <= 3, "{what}: {findings:#?}");
    }
}

#[tokio::test]
async fn what_an_unclean_stop_leaves_is_no_disorder() {
    let cut = |node: &Path| {
        let last = |partition: &str, extension: &str| {
            let files = fs::read_dir(node.join(partition))
                .unwrap()
                .map(|entry| entry.unwrap().path());
            files
                .filter(|path| path.extension().is_some_and(|it| it == extension))
                .max()
                .unwrap()
        };
        edit(last(ORDERS, "log"), |log| log.truncate(log.len() - 1));
        edit(last("b/orders-1", "log"), |log| log.extend([0; 4096]));
        edit(last("b/orders-1", "index"), |index| index.extend([0; 800]));
        fs::remove_file(node.join("a/.kafka_cleanshutdown")).unwrap();
    };
    let unclean = |manifest: &mut Manifest| {
        let node = manifest
            .nodes
            .iter_mut()
            .find(|node| node.name.as_str() == "kafka-2")
            .unwrap();
        let proof = node.clean_stop.as_mut().unwrap();
        proof.clean = false;
        (proof.dirs[0].marker, proof.dirs[0].broker_epoch) = (false, None);
    };
    assert_eq!(findings(&changed(&cut, &unclean).await), [""; 0]);
}

#[tokio::test]
async fn the_closed_segments_and_indexes_of_a_frozen_node_are_checked() {
    let instant = |manifest: &mut Manifest| {
        let at = manifest.created;
        let frozen = manifest.nodes.iter_mut().map(|node| {
            node.clean_stop = None;
            FrozenNode {
                node: node.name.clone(),
                frozen: at,
                thawed: at,
                frozen_ms: Some(20),
            }
        });
        let nodes = frozen.collect();
        manifest.consistency = Consistency::Instant(FenceProof { barrier: at, nodes });
    };
    assert_eq!(findings(&changed(&|_| {}, &instant).await), [""; 0]);
    let cut = |node: &Path| edit(node.join(FIRST), |log| log.truncate(log.len() - 1));
    let misplaced = |node: &Path| {
        let entry = [1_u32, 3].map(u32::to_be_bytes).concat();
        fs::write(node.join(FIRST).with_extension("index"), entry).unwrap();
    };
    for (change, told) in [
        (&cut as &dyn Fn(&Path), "ends inside a record batch"),
        (&misplaced, "00.index"),
    ] {
        let report = changed(change, &instant).await;
        assert!(findings(&report).iter().any(|one| one.contains(told)), "{report:?}");
    }
}
