//! Recorded rehearsals in `list`, `show`, `status`, the report, hooks, metrics and schedules.

use std::fs;

use kbo::Outcome;
use kbo_core::backups::last_run::{RunKind, RunRecord};
use serde_json::{Value, json};

use super::{NEWEST, OLDER, drill, html, printed, record, report, run};
use crate::repository::done;
use crate::scene::{ID, Scene};
use crate::second::with_second;

const FINDING: &str = "b1: orders-1 ends at 540, not at 547";

#[test]
fn a_backup_that_has_failed_its_rehearsal_is_marked_everywhere_until_it_passes() {
    let scene = Scene::of("v2");
    assert!(printed(&scene, &["show", NEWEST]).contains("rehearsed  never"));
    record(&scene, [drill(NEWEST, 3, &[FINDING]), drill(OLDER, 2, &[])]);

    let list = printed(&scene, &["list"]);
    let row = |id| list.lines().find(|line| line.starts_with(id)).unwrap();
    assert!(
        row(NEWEST).contains("REHEARSAL FAILED 3 h ago") && !row(NEWEST).contains("good"),
        "{list}"
    );
    assert_eq!(done(&scene, &["show", "latest"])["id"], OLDER);
    assert!(row(OLDER).contains("rehearsed 2 h ago"), "{list}");
    let show = printed(&scene, &["show", NEWEST]);
    assert!(show.contains("rehearsed  FAILED") && show.contains(FINDING), "{show}");
    assert_eq!(
        done(&scene, &["show", NEWEST])["data"]["last_rehearsal"]["passed"],
        false
    );
    let status = printed(&scene, &["status"]);
    assert!(
        status.contains(&format!("last rehearsed    {OLDER}, 2 h ago, passed")),
        "{status}"
    );
    let verdict = status.lines().last().unwrap();
    assert!(
        verdict.contains(&format!("backup {NEWEST} FAILED its rehearsal 3 h ago: {FINDING}")),
        "{status}"
    );
    assert_eq!(report(&scene)["level"], "at_risk");
    assert!(html(&scene).contains("Rehearsal FAILED"));

    record(&scene, [drill(NEWEST, 1, &[])]);
    for command in ["list", "show", "status", "report"] {
        let text = printed(&scene, &[command]);
        assert!(!text.contains("FAILED"), "{text}");
    }
}

#[test]
fn a_rehearsal_that_could_not_be_carried_out_is_a_warning_and_marks_no_backup() {
    let scene = Scene::of("v2");
    let unfinished = RunRecord {
        verdict: "no engine".to_owned(),
        ..run(RunKind::Drill, 1, Outcome::Failed)
    };
    record(&scene, [drill(NEWEST, 2, &[]), unfinished]);
    let status = scene.json(&["status"]).1;
    assert_eq!(status["data"]["last_backup"]["last_rehearsal"]["passed"], true);
    assert_eq!(
        status["warnings"][0],
        "the last rehearsal ended 1 h ago without a result: no engine"
    );
    assert_eq!(report(&scene)["failures"][0]["reasons"], json!(["no engine"]));
}

#[test]
fn hooks_and_metrics_of_a_backup_know_the_last_rehearsal() {
    let scene = with_second("");
    let (config, told) = (scene.temp.path().join("kbo.toml"), scene.temp.path().join("told"));
    let hook = format!(
        "echo $KBO_RUN_LAST_REHEARSED_ID $KBO_RUN_LAST_REHEARSED_RESULT $KBO_RUN_LAST_REHEARSED > {}",
        told.display()
    );
    fs::write(
        &config,
        fs::read_to_string(&config).unwrap() + &format!("[hooks]\nalways = [{hook:?}]\n"),
    )
    .unwrap();
    let read = |name: &str| fs::read_to_string(scene.temp.path().join(name)).unwrap();
    done(&scene, &["copy", "--all"]);
    scene.kbo(&["backup"]);
    assert_eq!(read("told"), "\n");
    assert!(!read("kbo.prom").contains("kbo_drill_"));

    let (passed, failed) = (drill(ID, 2, &[]), drill(ID, 1, &[FINDING]));
    record(&scene, [passed.clone(), failed.clone()]);
    scene.kbo(&["backup"]);
    assert_eq!(read("told"), format!("{ID} failed {}\n", failed.ended));
    let (metrics, since) = (read("kbo.prom"), passed.ended.as_duration().as_secs_f64().to_string());
    for (name, value) in [
        ("drill_last_success_timestamp_seconds", since.as_str()),
        ("drill_last_passed", "0"),
        ("drill_last_run_exit_code", "5"),
        ("copy_last_run_exit_code", "0"),
    ] {
        let line = format!("kbo_{name}{{cluster=\"dev\"}} {value}\n");
        assert_eq!(metrics.matches(&line).count(), 1, "{line} in {metrics}");
    }
}

#[test]
fn a_schedule_of_rehearsals_is_late_until_one_passes_and_is_no_schedule_of_backups() {
    let scene = Scene::new();
    let root = scene.temp.path().join("image");
    let json = |arguments: &[&str]| scene.json(&[arguments, &["--root", root.to_str().unwrap()]].concat());
    let install = [
        "schedule",
        "install",
        "--kind",
        "drill",
        "--scheduler",
        "cron",
        "--cron",
        "0 5 * * sun",
    ];
    assert_eq!(json(&[&install[..], &["--cold"]].concat()).0, 2);
    let installed = json(&install).1["data"]["schedule"]["installed"].to_string();
    let file = root.join("etc/cron.d/kbo-dev-drill");
    fs::write(
        &file,
        fs::read_to_string(&file)
            .unwrap()
            .replace(&installed, "\"2020-01-01T00:00:00Z\""),
    )
    .unwrap();

    record(&scene, [drill(ID, 1, &[FINDING])]);
    let status = json(&["status"]).1;
    assert_eq!(
        (&status["data"]["late"], &status["data"]["next_backup"]),
        (&Value::Null, &Value::Null)
    );
    let is_late = |texts: &Value| texts.to_string().contains("the rehearsal of schedule drill is late");
    assert!(
        is_late(&status["warnings"]) && is_late(&json(&["report"]).1["data"]["concerns"]),
        "{status}"
    );
    record(&scene, [drill(ID, 0, &[])]);
    assert!(!is_late(&json(&["status"]).1["warnings"]));

    assert_eq!(json(&["schedule", "remove", "--kind", "drill"]).0, 0);
    assert!(!file.exists());
}

#[test]
fn a_rehearsal_without_an_engine_is_recorded_and_told_and_blames_no_backup() {
    let scene = Scene::of("v2");
    let (config, told) = (scene.temp.path().join("kbo.toml"), scene.temp.path().join("told"));
    let hook = format!("echo $KBO_RUN_OPERATION >> {}", told.display());
    let text = fs::read_to_string(&config).unwrap() + &format!("[hooks]\non_failure = [{hook:?}]\n");
    fs::write(&config, format!("{text}[drill]\non = \"unix:///nowhere\"\n")).unwrap();
    let (code, verdict) = scene.verdict(&["drill", "--image", "kafka"]);
    assert!(
        code == 1 && verdict.contains("there is no socket /nowhere"),
        "{verdict}"
    );
    assert!(report(&scene)["failures"][0].to_string().contains("/nowhere"));
    assert!(printed(&scene, &["show", NEWEST]).contains("rehearsed  never"));

    let (code, verdict) = scene.verdict(&["drill", "--on", "tcp://spare:2375"]);
    assert!(code == 2 && verdict.contains("without encryption"), "{verdict}");
    // A schedule has nobody else to tell that kbo.toml is broken.
    fs::write(&config, format!("{text}[drill]\nof = 1\n")).unwrap();
    let config = config.to_str().unwrap();
    assert_eq!(scene.json(&["--config", config, "drill", "--schedule", "weekly"]).0, 2);
    assert_eq!(fs::read_to_string(told).unwrap(), "drill\n".repeat(3));
}

#[test]
fn a_pod_is_not_taken_for_the_host_of_a_rehearsal() {
    let scene = Scene::of("v2");
    let text = format!(
        "[cluster]\nname = \"dev\"\n[storage]\ncold = {:?}\n[kubernetes]\nnamespace = \"shop\"\n\
         [[node]]\nname = \"kafka-0\"\nrole = \"combined\"\npod = \"kafka-0\"\ndata = \"/data\"\n",
        scene.store()
    );
    fs::write(scene.temp.path().join("kbo.toml"), text).unwrap();
    let (code, verdict) = scene.verdict(&["drill", "--on", "kafka-0"]);
    assert!(code == 2 && verdict.contains("is a pod"), "{verdict}");
}
