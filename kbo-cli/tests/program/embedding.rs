//! The library embedded in another program, such as this test. The configured kbo program works on the node and the
//! store.

use std::error::Error;
use std::fs;
use std::path::PathBuf;

use kbo::prelude::*;

use crate::scene::{ID, Scene};

/// A kbo.toml whose node has no Kafka.
fn configured(scene: &Scene, more: &str) -> PathBuf {
    let file = scene.temp.path().join("kbo.toml");
    let data = scene.temp.path().join("data");
    fs::create_dir_all(&data).unwrap();
    let text = format!(
        "[cluster]\nname = \"dev\"\n[storage]\ncold = {:?}\n[defaults]\ntransport = \"local\"\ndata = {data:?}\n\
         [[node]]\nname = \"no-such-container-of-kbo\"\nrole = \"combined\"\n{more}",
        scene.store()
    );
    fs::write(&file, text).unwrap();
    file
}

#[tokio::test(flavor = "multi_thread")]
async fn one_call_runs_the_hooks_writes_the_metrics_and_makes_an_error_of_a_refusal() {
    let scene = Scene::new();
    let (told, metrics) = (scene.temp.path().join("told"), scene.temp.path().join("kbo.prom"));
    let hook = format!(
        "echo $KBO_RUN_OPERATION $KBO_RUN_MODE $KBO_RUN_OUTCOME >>{}",
        told.display()
    );
    configured(
        &scene,
        &format!("[hooks]\nalways = [{hook:?}]\n[metrics]\ntextfile = {metrics:?}\n"),
    );
    let kafka = kbo::Kafka::from_compose(scene.temp.path()).await.unwrap();
    let kafka = kafka.with(|kbo| kbo.program(env!("CARGO_BIN_EXE_kbo")));

    for ended in [
        kafka.back_up_cold().await,
        kafka.back_up_instant().await,
        kafka.restore("latest").await,
        kafka.reset(ID).await,
    ] {
        let error = ended.unwrap_err();
        assert_eq!(error.outcome, Outcome::Refused, "{error}");
        let reason = error.source().unwrap().downcast_ref::<kbo::types::Finding>().unwrap();
        assert!(error.message.contains(&reason.message), "{error}");
    }
    assert_eq!(
        fs::read_to_string(&told).unwrap(),
        "backup cold refused\nbackup instant refused\nrestore refused\nrestore refused\n"
    );
    assert!(
        fs::read_to_string(metrics)
            .unwrap()
            .contains("kbo_backup_last_run_exit_code")
    );
    // A cluster that cannot even be opened has a failed backup too.
    configured(
        &scene,
        &format!("[hooks]\nalways = [{hook:?}]\n[kafka]\nca = '/nowhere/ca.pem'\n"),
    );
    assert_eq!(kafka.back_up().await.unwrap_err().outcome, Outcome::Usage);
    assert!(fs::read_to_string(&told).unwrap().ends_with("backup instant usage\n"));
    assert_eq!(kafka.reset("unknown").await.unwrap_err().outcome, Outcome::Usage);
    assert_eq!(kafka.back_up_as("latest").await.unwrap_err().outcome, Outcome::Usage);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_that_embeds_the_library_has_kbo_work_for_it() {
    let scene = Scene::new();
    let file = configured(&scene, "");
    let kbo = Kbo::from_file(&file).unwrap().program(env!("CARGO_BIN_EXE_kbo"));
    let session = kbo.open().await.unwrap().lock("a test").await.unwrap();
    let backup = session.find("latest", Wanted::Whole).await.unwrap();
    assert_eq!(backup.id.as_str(), ID);
    let plan = session.plan_backup(BackupKind::Cluster).await.unwrap();
    let facts = plan.nodes().values().next().unwrap().as_ref().unwrap();
    assert_eq!(facts.dirs.len(), 1, "its agent has answered: {facts:#?}");
    assert!(plan.is_refused(), "there is no Kafka: {plan}");
    let report = session.run(plan).await;
    assert_eq!(report.outcome, Outcome::Refused, "{report:#?}");
    assert_eq!(scene.json(&["pin", ID]).0, 0, "the lock is free");
}
