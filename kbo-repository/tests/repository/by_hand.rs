//! The program of docs/restore-by-hand.md restores a broker without kbo and without restic.

use std::process::Command;
use std::sync::Arc;

use kbo_core::ids::ClusterName;
use kbo_core::manifest::BackupKind;
use kbo_repository::Directory;

use crate::support::{PASSWORD, Scene, backup, backup_of, content, dev, has};

const DOCUMENT: &str = include_str!("../../../docs/restore-by-hand.md");

#[tokio::test(flavor = "multi_thread")]
async fn the_documents_program_restores_a_broker() {
    // The system's own, for which the packages are.
    let python = "/usr/bin/python3";
    if !has(python, &["-c", "import cryptography, zstandard"]) {
        return;
    }
    let (scene, one) = (Scene::new(), dev());
    let store = scene.store();
    backup(&store, &scene, &one, 1).await.unwrap();
    std::fs::write(scene.node("b1").join("new"), "in the newest alone").unwrap();
    backup(&store, &scene, &one, 2).await.unwrap();
    // It has no data.
    backup_of(BackupKind::Config, &store, &scene, &one, 3).await.unwrap();
    // Neither a later backup of another cluster nor what a killed run has left may get in its way.
    let (twin, other): (_, ClusterName) = (Scene::new(), "other".parse().unwrap());
    let shared = scene.store_of(other.clone(), Arc::new(Directory::new(scene.path())));
    backup(&shared, &twin, &other, 4).await.unwrap();
    std::fs::write(scene.path().join("index/.kbo-unfinished-7"), "half").unwrap();
    let program = DOCUMENT
        .split("```python\n")
        .nth(1)
        .and_then(|rest| rest.split("```").next())
        .unwrap();
    let at = |name: &str| scene.temp.path().join(name);
    std::fs::write(at("by_hand.py"), program).unwrap();
    std::fs::write(at("password"), format!("{PASSWORD}\n")).unwrap();
    let output = Command::new(python)
        .args([
            at("by_hand.py"),
            scene.path(),
            at("password"),
            "dev".into(),
            "nodes/b1/data".into(),
            at("restored"),
        ])
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert!(content(&scene.node("b1")) == content(&at("restored")));
}
