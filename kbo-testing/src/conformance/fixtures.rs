//! Shared helpers of the test cases: files, archives and common requests.

use std::time::Duration;

use jiff::Timestamp;
use kbo_core::ids::RunId;
use kbo_core::inventory::Dataset;
use kbo_core::ports::node::*;

use super::{Harness, Ports};
use crate::packing::{MARKER, sha256};
use crate::state::Files;
use crate::stream::{BytesSource, CollectSink};

pub(super) const BOTH: [Dataset; 2] = [Dataset::Config, Dataset::Data];

pub(super) fn run(second: i64) -> RunId {
    RunId::at(Timestamp::from_second(1_700_000_000 + second).unwrap_or(Timestamp::UNIX_EPOCH))
}

pub(super) fn files(entries: &[(&str, &[u8])]) -> Files {
    entries
        .iter()
        .map(|(path, bytes)| ((*path).to_owned(), bytes.to_vec()))
        .collect()
}

pub(super) fn old(dataset: Dataset) -> Files {
    match dataset {
        Dataset::Config | Dataset::StreamsState => {
            files(&[("server.properties", b"node.id=1\n"), ("ssl/ca.pem", b"old ca\n")])
        }
        Dataset::Data => files(&[
            (
                "meta.properties",
                b"#\nversion=1\ncluster.id=AkU3OEVBNTcwNTJENDM2Qk\nnode.id=1\n",
            ),
            ("bootstrap.checkpoint", b"some bytes"),
            ("orders-0/00000000000000000000.log", &[7; 3000]),
            ("orders-0/00000000000000000000.index", &[]),
            // A node's data always include this file.
            ("__cluster_metadata-0/00000000000000000000.log", b""),
            ("orders-0/partition.metadata", b"version: 0\n"),
            ("orders-0/leader-epoch-checkpoint", b"0\n0\n"),
        ]),
    }
}

pub(super) fn new(dataset: Dataset) -> Files {
    let mut files = old(dataset);
    match dataset {
        Dataset::Config | Dataset::StreamsState => {
            files.insert(
                "server.properties".to_owned(),
                b"node.id=1\nbackground.threads=3\n".to_vec(),
            );
            files.remove("ssl/ca.pem");
        }
        Dataset::Data => {
            files.insert("orders-0/00000000000000000000.log".to_owned(), vec![8; 4000]);
            files.insert("payments-0/00000000000000000000.log".to_owned(), vec![9; 100]);
        }
    }
    files
}

/// The live files without those that a stop leaves behind.
pub(super) async fn live(harness: &dyn Harness, dataset: Dataset) -> Files {
    let mut files = harness.live(dataset).await;
    files.remove(MARKER);
    files
}

pub(super) async fn fresh(harness: &dyn Harness) -> Ports {
    let node = harness.node().await;
    for dataset in BOTH {
        harness.put(dataset, &old(dataset)).await;
    }
    node
}

/// A node whose files have changed since the backup that is returned with it.
pub(super) async fn changed(harness: &dyn Harness) -> (Ports, Vec<Archive>) {
    let node = fresh(harness).await;
    let archives = backup(&node).await;
    for dataset in BOTH {
        harness.put(dataset, &new(dataset)).await;
    }
    (node, archives)
}

pub(super) async fn stage(node: &Ports, archives: &[Archive], run: &RunId) {
    for archive in archives {
        let staged = node.data.stage(&archive.request(run), &mut archive.source()).await;
        staged.expect("a stage");
    }
}

pub(super) async fn stop(node: &Ports, run: &RunId) -> StopOutcome {
    let request = StopRequest {
        run: run.clone(),
        timeout: Duration::from_secs(360),
        may_lack_quorum: false,
        lease: Some(Lease {
            grace: Duration::from_secs(120),
            turn: Turn::default(),
        }),
    };
    node.container.stop(&request).await.expect("a stop")
}

pub(super) fn both(run: &RunId) -> SwapRequest {
    SwapRequest {
        run: run.clone(),
        datasets: BOTH.to_vec(),
        previous_of: None,
        streams: vec![],
    }
}

pub(super) fn just(run: &RunId, dataset: Dataset) -> SwapRequest {
    SwapRequest {
        run: run.clone(),
        datasets: vec![dataset],
        previous_of: None,
        streams: vec![],
    }
}

/// An archive as a store would contain it.
pub(super) struct Archive {
    pub(super) dataset: Dataset,
    pub(super) bytes: Vec<u8>,
    pub(super) report: ArchiveReport,
}

impl Archive {
    pub(super) fn request(&self, run: &RunId) -> StageRequest {
        StageRequest {
            run: run.clone(),
            dataset: self.dataset,
            sha256: self.report.sha256,
            hashed: self.report.hashed,
            dirs: self.report.dirs.clone(),
            raw_size: self.report.raw_size,
            partitions: vec![],
            changes: Default::default(),
        }
    }

    pub(super) fn source(&self) -> BytesSource {
        BytesSource::new(&self.bytes)
    }
}

pub(super) async fn archive(node: &Ports, run: &RunId, dataset: Dataset) -> Archive {
    let request = ArchiveRequest {
        run: run.clone(),
        dataset,
        level: 1,
        threads: 1,
        mounted_files: vec![],
        is_salvage: false,
    };
    let mut sink = CollectSink::default();
    let report = node.data.archive(&request, &mut sink).await.expect("an archive");
    assert_eq!(
        report.size,
        sink.0.len() as u64,
        "the report contains the number of bytes"
    );
    assert_eq!(report.sha256, sha256(&sink.0), "the report contains their hash");
    Archive {
        dataset,
        bytes: sink.0,
        report,
    }
}

/// Backs up both datasets. Afterwards the container is running and nothing is left on the node.
pub(super) async fn backup(node: &Ports) -> Vec<Archive> {
    let run = run(0);
    stop(node, &run).await;
    let request = SnapshotRequest {
        run: run.clone(),
        datasets: BOTH.to_vec(),
    };
    node.data.snapshot(&request).await.expect("a snapshot");
    node.container.start().await.expect("a start");
    let mut archives = vec![];
    for dataset in BOTH {
        archives.push(archive(node, &run, dataset).await);
    }
    node.data.clean(&CleanRequest::Run(run)).await.expect("a clean-up");
    node.release().await.expect("a release");
    archives
}

pub(super) async fn is_clean(harness: &dyn Harness, case: &str) {
    let left = harness.leftovers().await;
    assert!(left.is_empty(), "{case} leaves {left:?}");
}
