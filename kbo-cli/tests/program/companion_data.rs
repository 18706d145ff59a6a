//! A backup with a companion whose files are named like Kafka's, on its way through both stores.

use std::fs;
use std::path::Path;
use std::process::Command;

use kbo_archive::format::encoder::Options;
use kbo_archive::store::DirStore;
use kbo_core::ids::BackupId;
use kbo_core::inventory::{Dataset, DirSpec};
use kbo_core::manifest::CompanionRecord;
use kbo_core::ports::store::BackupStore;
use kbo_node::data::{snapshot, writer};
use serde_json::json;

use crate::repository::{done, repository, with_repository};
use crate::scene::{ID, Scene};

const STACK: &str = "20261123T030000Z";
const FILES: [&str; 5] = [
    ".lock",
    "meta.properties",
    "base/1/2",
    "rows-0/00000000000000000000.log",
    "__cluster_metadata-0/00000000000000000000.log",
];

fn content(file: &str) -> String {
    file.repeat(20_000)
}

/// Adds [`STACK`]: the golden backup, and the data of `db`.
async fn add_stack(scene: &Scene) {
    let (store, id): (_, BackupId) = (DirStore::new(scene.store()), STACK.parse().unwrap());
    let mut manifest = store.manifest(&ID.parse().unwrap()).await.unwrap();
    let (folder, path) = (store.folder(&manifest.id).await.unwrap(), scene.temp.path().join("db"));
    for file in FILES {
        fs::create_dir_all(path.join(file).parent().unwrap()).unwrap();
        fs::write(path.join(file), content(file)).unwrap();
    }
    let dirs = [DirSpec {
        dataset: Dataset::Data,
        label: "/pg".to_owned(),
        path,
        name: None,
        of_companion: true,
    }];
    let (run, mut own, options) = (STACK.parse().unwrap(), vec![], Options { level: 1, threads: 1 });
    snapshot::take(&run, &dirs).unwrap();
    let report = writer::write(&run, &dirs, options, &mut own, &|_| {}, &|| false).unwrap();
    let db = CompanionRecord::new("db".parse().unwrap(), "db", "postgres:17");
    manifest.archives.push(report.record(db.name.clone(), Dataset::Data));
    manifest.companions.push(db);
    let backup = store.begin(&id, manifest.kind).await.unwrap();
    for record in &manifest.archives {
        let bytes = fs::read(folder.join(&record.name)).unwrap_or_else(|_| own.clone());
        let mut archive = backup.create(&record.name).await.unwrap();
        archive.write(bytes.into()).await.unwrap();
        archive.finish().await.unwrap();
    }
    (manifest.format, manifest.created, manifest.id) = (manifest.current_format(), id.time(), id);
    backup.commit(&manifest).await.unwrap();
}

fn assert_read(scene: &Scene) {
    let data = |arguments: &[&str]| done(scene, arguments)["data"].take();
    assert_eq!(data(&["topics", STACK])["topics"], data(&["topics", ID])["topics"]);
    assert!(
        data(&["verify", STACK, "--deep"])
            .to_string()
            .contains("db.data.tar.zst")
    );
    assert_eq!(data(&["show", STACK])["format"], 3);
    let rows = data(&["list"]);
    let row = rows.as_array().unwrap().iter().find(|row| row["id"] == STACK).unwrap();
    assert_eq!(
        json!([row["companions"], row["nodes"], row["good"]]),
        json!([["db"], 2, true])
    );
}

fn assert_unpacked(dir: &Path) {
    for file in FILES {
        assert!(fs::read_to_string(dir.join(file)).unwrap() == content(file), "{file}");
    }
}

#[tokio::test]
async fn the_files_of_a_companion_are_neither_dropped_nor_taken_for_kafkas() {
    let (first, second) = (with_repository(), with_repository());
    let file = first.temp.path().join("stack.tar").display().to_string();
    add_stack(&first).await;
    done(&first, &["repository", "init"]);
    assert_read(&first);
    done(&first, &["copy", STACK, "--to", "repository"]);
    DirStore::new(first.store())
        .remove(&STACK.parse().unwrap())
        .await
        .unwrap();
    done(&first, &["export", STACK, &file]);

    done(&second, &["repository", "init"]);
    done(&second, &["import", &file, "--to", "repository"]);
    assert_read(&second);
    done(&second, &["copy", STACK, "--to", "store"]);
    let folder = DirStore::new(second.store())
        .folder(&STACK.parse().unwrap())
        .await
        .unwrap();
    let home = second.temp.path();
    let mut tar = Command::new("tar");
    tar.args(["--zstd", "--one-top-level=db", "-xf"])
        .arg(folder.join("db.data.tar.zst"));
    assert!(tar.current_dir(home).status().unwrap().success());
    assert_unpacked(&home.join("db"));

    let mut restic = Command::new("restic");
    restic
        .args("restore latest --quiet --no-cache -p password -t out -r".split(' '))
        .arg(repository(&second));
    let status = restic.current_dir(home).status();
    if let Ok(status) = status {
        assert!(status.success());
        assert_unpacked(&home.join("out/nodes/db/data"));
    } else {
        kbo_testing::needs::left_out("a part of it needs restic");
    }
}

#[tokio::test]
async fn without_a_kbo_toml_the_restore_of_a_topic_looks_at_the_companions_of_its_backup() {
    let scene = Scene::of("lists");
    add_stack(&scene).await;
    let (cold, [socket, log, rows]) = (
        scene.store(),
        ["engine", "k1", "db"].map(|name| scene.temp.path().join(name)),
    );
    fs::create_dir(&log).unwrap();
    let stopped = json!({
        "Id": "k1", "Name": "/k1", "State": { "Status": "exited" },
        "Config": {
            "Image": "apache/kafka:4.1.1", "Cmd": ["/etc/kafka/docker/run"],
            "Env": ["KAFKA_PROCESS_ROLES=broker,controller", "KAFKA_NODE_ID=1", "KAFKA_LISTENERS=PLAINTEXT://127.0.0.1:1"],
        },
    });
    let _engine = crate::engines::engine(&socket, stopped);
    let text = format!(
        "[cluster]\nname = 'dev'\n[storage]\ncold = {cold:?}\n[engine]\nsocket = {socket:?}\n[defaults]\ntransport = 'local'\n\
         [[node]]\nname = 'k1'\nrole = 'combined'\ndata = {log:?}\n[[companion]]\nname = 'db'\ndata = {rows:?}"
    );
    let mut config = kbo::config::parse(&text).unwrap();
    let db = config.cluster.companions()[0].name.clone();
    let found = config.discovered.get_or_insert_default();
    found.unasked.insert(db.clone(), "db".to_owned());
    found.only_with.insert(db.clone(), [db.clone()].into());
    let cluster = kbo::Kbo::new(config)
        .program(env!("CARGO_BIN_EXE_kbo"))
        .open()
        .await
        .unwrap();
    for id in [ID, STACK] {
        let backup = cluster.find(id, kbo::Wanted::Whole).await.unwrap();
        let plan = cluster
            .plan_restore(kbo::Restore::of(backup).topics(["orders"]))
            .await
            .unwrap();
        let is_named = plan.findings().iter().any(|finding| finding.node.as_ref() == Some(&db));
        assert_eq!(is_named, id == STACK, "{:?}", plan.findings());
    }
}
