//! The golden capture with schemas, and its export as a folder, without a configuration or an engine.
//!
//! Confluent's serialisers for Python and Node have written its records, through Apicurio: see `xtask/lab/schemas`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};

use crate::scene::Scene;

const SEEDS: [&str; 2] = ["capture.tar", "folder/"];
/// Its first two numbers do not fit into a float.
const EXACT: &str =
    r#"{"long":9223372036854775807,"decimal":-12345678901234567890.0123456789,"bytes":"AP8=","time":1795316400000}"#;

fn goldens() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../kbo-archive/testdata/v5")
}

/// Has a copy of both goldens, and no kbo.toml.
fn scene() -> Scene {
    let scene = Scene::new();
    fs::remove_file(scene.temp.path().join("kbo.toml")).unwrap();
    let mut copy = Command::new("cp");
    copy.arg("-r").arg(goldens().join(".")).arg(scene.temp.path());
    assert!(copy.status().unwrap().success());
    scene
}

/// What kbo prints. It must succeed without a warning.
#[track_caller]
fn printed(scene: &Scene, line: &str) -> String {
    let mut command = scene.command(&Vec::from_iter(line.split(' ')));
    let engine = format!("unix://{}/no.sock", scene.temp.path().display());
    command.env_remove("KBO_CONFIG").env("KBO_DOCKER_HOST", engine);
    let output = command.current_dir(&scene.temp).output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr).to_lowercase();
    assert!(output.status.success() && !said.contains("warn"), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[track_caller]
fn has(scene: &Scene, line: &str, expected: &str) {
    let printed = printed(scene, line);
    assert!(printed.contains(expected), "{line}: {printed}");
}

#[test]
fn both_goldens_are_whole_and_hold_the_same() {
    let scene = scene();
    for seed in SEEDS {
        has(&scene, &format!("verify {seed} --deep"), "is intact");
        has(&scene, &format!("show {seed}"), "12 in 8 topics");
        let shown: Value = serde_json::from_str(&printed(&scene, &format!("show {seed} --json"))).unwrap();
        let counts = json!({ "topics": 8, "records": 12, "groups": 0, "schemas": 13 });
        assert_eq!(shown["data"]["counts"], counts, "{seed}");
    }
    has(&scene, "show capture.tar --json", r#""format": 5"#);
    has(&scene, "diff capture.tar folder/", "hold the same");
    assert_eq!(printed(&scene, "cat capture.tar"), printed(&scene, "cat folder/"));
}

#[test]
fn all_topics_are_decoded_by_their_schemas() {
    let total = json!({ "cents": 1999, "currency": "USD" });
    let order = json!({ "total": total, "items": ["tea", "crème"], "note": "ring twice" });
    let payment = json!({
        "total": total, "card": { "brand": "VISA", "holder": "Ann" }, "fees": { "bank": 7 }, "tips": [-1, 2], "is_refunded": false
    });
    let refund = json!({
        "total": { "cents": -5, "currency": "EUR" }, "voucher": "A1", "fees": {}, "tips": [], "is_refunded": true
    });
    let receipt = json!({ "printed_at": "2026-11-22T03:00:00Z" });
    let review = json!({ "stars": 4, "text": "good" });
    let expected = json!([
        ["clicks", 0, 12, { "page": "home", "seconds": 3 }],
        ["exact", 0, 9, serde_json::from_str::<Value>(EXACT).unwrap()],
        ["orders", 0, 2, order],
        ["orders", 1, 2, order],
        ["payments", 0, 4, payment],
        ["payments", 1, 11, payment],
        ["receipts", 0, 4, receipt],
        ["receipts", 1, 11, receipt],
        ["refunds", 0, 7, refund],
        ["reviews", 0, 5, review],
        ["reviews", 1, 5, review],
        ["visits", 0, 13, { "pages": ["home"] }],
    ]);
    let scene = scene();
    for seed in SEEDS {
        let lines = printed(&scene, &format!("cat {seed} --decode"));
        let records = lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        let row = |record: Value| json!(["topic", "offset", "value_schema_id", "value"].map(|key| &record[key]));
        assert_eq!(records.map(row).collect::<Value>(), expected, "{seed}");
    }
}

#[test]
fn every_format_keeps_all_digits() {
    let scene = scene();
    let line = format!(r#""key":"k","key_schema_id":8,"value":{EXACT},"value_schema_id":9}}"#);
    let cells = format!(r#","""k""","{}",,8,9"#, EXACT.replace('"', r#""""#));
    for seed in SEEDS {
        let cat = format!("cat {seed} exact --decode");
        has(&scene, &cat, &line);
        has(&scene, &format!("{cat} --json"), &line);
        has(&scene, &format!("{cat} --format csv"), &cells);
        assert_eq!(printed(&scene, &format!("{cat} --format raw")), format!("{EXACT}\n"));
    }
}

#[test]
fn the_golden_file_and_the_packed_folder_give_the_golden_folder() {
    let scene = scene();
    printed(&scene, "export folder/ packed.tar");
    has(&scene, "verify packed.tar --deep", "is intact");
    for name in ["capture", "packed"] {
        printed(&scene, &format!("export {name}.tar {name}/"));
        let mut diff = Command::new("diff");
        let diff = diff
            .args(["-r", "folder", name])
            .current_dir(&scene.temp)
            .output()
            .unwrap();
        assert!(diff.status.success(), "{}", String::from_utf8_lossy(&diff.stdout));
    }
}

#[test]
fn diff_names_an_edited_record_and_an_edited_schema() {
    let scene = scene();
    for (file, from, to) in [
        ("orders.jsonl", "twice", "once"),
        ("schemas/visits-value.json", "pages", "sites"),
    ] {
        let path = scene.temp.path().join("folder").join(file);
        fs::write(&path, fs::read_to_string(&path).unwrap().replace(from, to)).unwrap();
    }
    for expected in ["orders-0", "visits-value.json", "2 differences"] {
        has(&scene, "diff capture.tar folder/", expected);
    }
}
