//! What a node sends to a repository, and gets back from it.

use std::fs;

use async_trait::async_trait;
use bytes::Bytes;
use kbo_archive::store::ProcessStore;
use kbo_core::ids::RunId;
use kbo_core::inventory::{Dataset, DirSpec, Role};
use kbo_core::manifest::{ArchiveRecord, BackupKind};
use kbo_core::ports::node::{ArchiveRequest, CleanRequest, NodeData, SnapshotRequest, StageRequest};
use kbo_core::ports::store::{ArchiveWriter, BackupStore};
use kbo_core::ports::stream::{ByteSink, CutKey, Query, Response, StreamError};
use kbo_kafka::client::tls::KafkaAccess;
use kbo_node::data::swap;
use kbo_node::local::LocalNode;
use kbo_transport::agent::spec::NodeSpec;
use serde_json::json;

use super::{done, served, with_repository};

/// An archive on its way to the repository, and the bytes that are sent.
struct Counted {
    archive: Box<dyn ArchiveWriter>,
    bytes: usize,
}

#[async_trait]
impl ByteSink for Counted {
    async fn write(&mut self, chunk: Bytes) -> Result<(), StreamError> {
        self.bytes += chunk.len();
        self.archive.write(chunk).await
    }

    fn cut(&self) -> Option<CutKey> {
        self.archive.cut()
    }

    async fn ask(&mut self, query: Query) -> Result<Response, StreamError> {
        self.archive.ask(query).await
    }
}

/// Backs up the configuration of a node. Returns the record of its archive, and the bytes that were sent.
async fn backed_up(node: &LocalNode, store: &ProcessStore, id: &str) -> (ArchiveRecord, usize) {
    let run: RunId = id.parse().unwrap();
    let (dataset, name) = (Dataset::Config, node.spec().node.clone());
    let snapshot = SnapshotRequest {
        run: run.clone(),
        datasets: vec![dataset],
    };
    node.snapshot(&snapshot).await.unwrap();
    let writer = store.begin(&id.parse().unwrap(), BackupKind::Config).await.unwrap();
    let file = ArchiveRecord::file_name(&name, dataset);
    let mut sink = Counted {
        archive: writer.create(&file).await.unwrap(),
        bytes: 0,
    };
    let request = ArchiveRequest {
        run: run.clone(),
        dataset,
        level: 0,
        threads: 1,
        mounted_files: vec![],
        is_salvage: false,
    };
    let report = node.archive(&request, &mut sink).await.unwrap();
    let stored = sink.archive.finish().await.unwrap();
    assert_eq!((stored.size, stored.sha256), (report.size, report.sha256));
    let record = report.record(name, dataset);
    let at = run.time().to_string();
    let manifest = json!({
        "format": 2, "id": id, "kind": "config", "cluster": "dev", "cluster_id": null, "kbo_version": "0.1.0",
        "created": at, "committed": at, "nodes": [], "archives": [record],
    });
    writer.commit(&serde_json::from_value(manifest).unwrap()).await.unwrap();
    node.clean(&CleanRequest::Run(run)).await.unwrap();
    (record, sink.bytes)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_backup_sends_next_to_nothing_and_a_node_gets_back_what_it_had() {
    let scene = with_repository();
    scene.quick_repository();
    let store = served(&scene);
    let config = scene.temp.path().join("node/config");
    fs::create_dir_all(&config).unwrap();
    let noise: Vec<u8> = (0..5_000_000_u32)
        .map(|at| (at.wrapping_mul(0x9E37_79B9).rotate_left(at % 31) >> 24) as u8)
        .collect();
    fs::write(config.join("truststore.jks"), &noise).unwrap();
    fs::write(config.join("server.properties"), "node.id=1\n").unwrap();
    let dirs = vec![DirSpec {
        dataset: Dataset::Config,
        label: config.display().to_string(),
        path: config.clone(),
        name: None,
        of_companion: false,
    }];
    let spec = NodeSpec {
        node: "b1".parse().unwrap(),
        role: Role::Broker,
        container: "b1".to_owned(),
        engine_socket: "/nowhere".to_owned(),
        dirs: dirs.clone(),
        hosts: vec![],
        kafka: KafkaAccess::default(),
        engine_paths: vec![],
        seen_paths: vec![],
        unit: None,
        runner: Default::default(),
        companion: None,
    };
    let node = LocalNode::new(spec, None);
    let (record, first) = backed_up(&node, &store, "20261123T030000Z").await;
    let (_, second) = backed_up(&node, &store, "20261124T030000Z").await;
    assert!(first > 1_000_000 && second < 2000, "{first} bytes, then {second}");
    done(&scene, &["verify", "20261124T030000Z"]);

    fs::write(config.join("truststore.jks"), "another").unwrap();
    let run: RunId = "20261125T030000Z".parse().unwrap();
    let request = StageRequest {
        run: run.clone(),
        dataset: Dataset::Config,
        sha256: record.sha256,
        hashed: record.hashed,
        dirs: record.dirs,
        raw_size: record.raw_size,
        partitions: vec![],
        changes: Default::default(),
    };
    let id = "20261123T030000Z".parse().unwrap();
    let mut source = store.open_for_node(&id, &record.name).await.unwrap();
    node.stage(&request, &mut *source).await.unwrap();
    swap::swap(&run, &dirs).unwrap();
    assert!(fs::read(config.join("truststore.jks")).unwrap() == noise);
}
