//! Exports and captures in the place of a backup, without any node or engine.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use crate::scene::{ID, Scene};

/// The backups of the cluster in the golden store of format 2.
const OLDER: &str = "20261123T030000Z";
const NEWEST: &str = "20261124T030000Z";

/// kbo in the scene's folder, where it finds kbo.toml as long as that exists.
fn kbo(scene: &Scene, line: &str) -> Command {
    let mut command = scene.command(&Vec::from_iter(line.split(' ')));
    let engine = format!("unix://{}/no.sock", scene.temp.path().display());
    command.env_remove("KBO_CONFIG").env("KBO_DOCKER_HOST", engine);
    command.current_dir(&scene.temp);
    command
}

#[track_caller]
fn done(scene: &Scene, line: &str) -> Value {
    let output = kbo(scene, line).arg("--json").output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    serde_json::from_slice(&output.stdout).unwrap()
}

#[track_caller]
fn says(scene: &Scene, line: &str, code: i32, expected: &str) {
    let output = kbo(scene, line).output().unwrap();
    let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{line}: {said}");
    assert!(said.contains(expected), "{line}: {said}");
}

fn remove_configuration_and_store(scene: &Scene) {
    fs::remove_file(scene.temp.path().join("kbo.toml")).unwrap();
    fs::remove_dir_all(scene.store()).unwrap();
}

/// `seed.tar` is what kbo has captured of a real Kafka.
fn with_capture() -> Scene {
    let scene = Scene::new();
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("../kbo-archive/testdata/v4/capture.tar");
    fs::copy(golden, scene.temp.path().join("seed.tar")).unwrap();
    scene
}

#[test]
fn an_export_shows_without_a_configuration_what_its_backup_does() {
    for (format, id) in [("v1", ID), ("v2", NEWEST)] {
        let scene = Scene::of(format);
        let shown = |backup: &str| {
            let lines = [
                format!("topics {backup} --groups --partitions"),
                format!("cat {backup} orders"),
            ];
            lines.map(|line| done(&scene, &line)["data"].clone())
        };
        let expected = shown(id);
        done(&scene, &format!("export {id} seed.tar"));
        remove_configuration_and_store(&scene);
        assert_eq!(shown("seed.tar"), expected, "{format}");
        says(&scene, "verify seed.tar", 0, "seed.tar is intact: 4 archives");
        says(&scene, "topics other.tar", 2, "cannot open other.tar");
    }
}

#[test]
fn a_flipped_byte_in_an_export_is_damage() {
    let scene = Scene::of("v2");
    done(&scene, &format!("export {NEWEST} seed.tar"));
    let backup = scene.store().join("cluster/rotated/2026/11/24").join(NEWEST);
    let path = scene.temp.path().join("seed.tar");
    let sound = fs::read(&path).unwrap();
    for name in ["manifest.json", "kafka-1.data.tar.zst"] {
        let (part, mut bytes) = (fs::read(backup.join(name)).unwrap(), sound.clone());
        let start = sound.windows(part.len()).position(|found| found == part).unwrap();
        bytes[start + part.len() / 2] ^= 1;
        fs::write(&path, bytes).unwrap();
        // This backup has no index, so each of these reads all its data.
        for line in ["verify seed.tar", "topics seed.tar", "cat seed.tar orders"] {
            says(&scene, line, 5, name);
        }
    }
}

#[test]
fn the_name_of_a_backup_wins_over_a_file_and_a_path_is_the_file() {
    let scene = Scene::of("v2");
    done(&scene, &format!("export {OLDER} seeded"));
    assert_eq!(done(&scene, "topics seeded")["id"], OLDER);
    done(&scene, &format!("pin {NEWEST} --name seeded"));
    assert_eq!(done(&scene, "topics seeded")["id"], NEWEST);
    assert_eq!(done(&scene, "topics ./seeded")["id"], OLDER);
    says(&scene, "restore ./seeded --yes", 2, "kbo import");
}

#[test]
fn the_golden_capture_has_its_records_and_its_group() {
    let scene = with_capture();
    remove_configuration_and_store(&scene);
    says(&scene, "verify seed.tar --deep", 0, "seed.tar is intact");
    let columns = |rows: &Value, keys: [&str; 3]| {
        let rows = rows.as_array().unwrap().iter();
        Vec::from_iter(rows.map(|row| json!(keys.map(|key| row[key].clone()))))
    };
    let listed = done(&scene, "topics seed.tar --groups");
    let topics = columns(&listed["data"]["topics"], ["name", "partition_count", "offsets"]);
    assert_eq!(topics, [json!(["orders", 1, 10])]);
    let groups = columns(&listed["data"]["groups"], ["group", "offset", "end"]);
    assert_eq!(groups, [json!(["billing", 4, 10])]);
    let printed = done(&scene, "cat seed.tar orders");
    let records = columns(&printed["data"]["records"], ["offset", "key", "value"]);
    let expected = (1..=10_i64).map(|id| json!([id - 1, id.to_string(), format!(r#"{{"id":{id}}}"#)]));
    assert_eq!(records, Vec::from_iter(expected));
}

#[test]
fn a_capture_is_neither_imported_nor_restored() {
    let scene = with_capture();
    says(&scene, "import seed.tar", 2, "kbo replay");
    says(&scene, "restore seed.tar --yes", 2, "kbo replay");
    assert_eq!(done(&scene, "list")["data"].as_array().unwrap().len(), 1);
    remove_configuration_and_store(&scene);
    says(&scene, "import seed.tar", 2, "kbo replay seed.tar");
    says(&scene, "cat seed.tar other", 2, "`kbo topics seed.tar`");
}

#[test]
fn verify_names_the_hidden_records_of_a_seed_of_0_5() {
    let scene = with_capture();
    assert_eq!(done(&scene, "verify seed.tar")["warnings"], json!([]));
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("../kbo-archive/testdata/0.5/seeds/last.tar");
    fs::copy(golden, scene.temp.path().join("last.tar")).unwrap();
    says(&scene, "verify last.tar", 0, "15 in orders-0, 15 in orders-1");
}

#[test]
fn a_seed_that_has_more_than_it_declares_is_damaged_for_every_reader() {
    let scene = with_capture();
    let file = scene.temp.path().join("seed.tar");
    let sh = "tar -xf seed.tar && cd 2* && sed -i -E 's/\"raw_size\": *[0-9]+/\"raw_size\": 10/' manifest.json \
        && sha256sum manifest.json *.zst >SHA256SUMS && cd .. && tar -cf seed.tar --no-recursion 2* 2*/manifest.json 2*/SHA256SUMS 2*/*.zst";
    let made = Command::new("sh")
        .args(["-c", sh])
        .current_dir(file.parent().unwrap())
        .status();
    assert!(made.unwrap().success());
    for line in ["verify seed.tar", "cat seed.tar orders"] {
        says(&scene, line, 5, "more than its manifest says");
    }
}

#[test]
fn a_file_behind_a_link_is_replaced_and_the_link_stays() {
    let scene = with_capture();
    let link = scene.temp.path().join("link.tar");
    std::os::unix::fs::symlink("seed.tar", &link).unwrap();
    done(&scene, &format!("export {ID} link.tar --force"));
    assert!(link.is_symlink());
    assert_eq!(done(&scene, "verify seed.tar")["id"], ID);
}

#[test]
fn a_clients_file_is_followed_or_refused_and_gets_nothing_of_a_node() {
    let scene = Scene::new();
    let write = |name: &str, text: &str| fs::write(scene.temp.path().join(name), text).unwrap();
    // Nothing listens there, and neither file gets so far.
    let line = "capture --bootstrap 127.0.0.1:1 --command-config client.properties seed.tar";
    write(
        "client.properties",
        "security.protocol=SSL\nssl.engine.factory.class=a.B\nssl.protocol=TLSv1.3\n",
    );
    says(&scene, line, 2, "sets ssl.engine.factory.class, which");

    write(
        "client.properties",
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n",
    );
    let module = "org.apache.kafka.common.security.plain.PlainLoginModule required";
    write(
        "jaas.conf",
        &format!("KafkaServer {{ {module} username=\"admin\" password=\"a\"; }};"),
    );
    let options = format!(
        "-Djava.security.auth.login.config={}/jaas.conf",
        scene.temp.path().display()
    );
    let said = kbo(&scene, line).env("KAFKA_OPTS", options).output().unwrap();
    assert!(
        String::from_utf8_lossy(&said.stderr).contains("has no sasl.jaas.config"),
        "{said:?}"
    );
}

#[test]
fn a_setting_that_would_break_the_isolation_is_refused_before_any_engine_is_asked() {
    let scene = with_capture();
    says(
        &scene,
        "branch --empty --set log.dirs=/",
        2,
        "--set log.dirs is refused",
    );
    says(
        &scene,
        "image seed.tar --tag a --set metric.reporters=a.B",
        2,
        "--set metric.reporters is refused",
    );
}

#[test]
fn a_capture_of_0_5_does_not_know_its_replication_factor() {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("../kbo-archive/testdata/0.5/seeds");
    for (file, expected) in [("capture.tar", false), ("export.tar", true)] {
        let seed = kbo_archive::store::OpenBackup::of_file(&golden.join(file)).unwrap();
        assert_eq!(
            kbo_archive::topics::Opened::manifest(&seed).means_single_replicas(),
            expected
        );
    }
}

#[test]
fn a_seed_that_was_changed_on_its_way_is_named_and_its_hint_mends_it() {
    for (change, name, mended) in [
        (
            "gzip -c seed.tar >got.tar",
            "compressed with gzip",
            Some("unpacked.tar"),
        ),
        ("tar -cf got.tar seed.tar", "a tar of other files", Some("unpacked.tar")),
        (
            "mkdir a && tar -xf seed.tar -C a && tar -cf got.tar -C a $(cd a && ls */*.zst */SHA256SUMS && ls */*.json)",
            "packed again",
            Some("repacked.tar"),
        ),
        (r"sed 's/$/\r/' seed.tar >got.tar", "CRLF", None),
        (
            "echo '<!DOCTYPE html><title>Sign in</title>' >got.tar",
            "a web page",
            None,
        ),
        (
            "echo 'version https://git-lfs.github.com/spec/v1' >got.tar",
            "git lfs pull",
            None,
        ),
    ] {
        let scene = with_capture();
        let sh = |script: &str| {
            let status = Command::new("sh")
                .args(["-ec", script])
                .env("LC_ALL", "C")
                .current_dir(&scene.temp)
                .status();
            assert!(status.unwrap().success(), "{script}");
        };
        sh(change);
        says(&scene, "topics got.tar", 5, name);
        if let Some(file) = mended {
            let said = String::from_utf8(kbo(&scene, "topics got.tar").output().unwrap().stderr).unwrap();
            sh(said.trim().rsplit_once(": ").unwrap().1);
            says(&scene, &format!("verify {file}"), 0, "is intact");
        }
    }
}

#[test]
fn an_engine_that_is_named_is_not_passed_over() {
    let scene = with_capture();
    says(&scene, "branch seed.tar", 3, "there is no such socket");
    let said = kbo(&scene, "branch seed.tar")
        .env("KBO_DOCKER_HOST", "ssh://builder.invalid")
        .output()
        .unwrap();
    assert_eq!(said.status.code(), Some(3), "{said:?}");
    assert!(
        String::from_utf8_lossy(&said.stderr).contains("ssh://builder.invalid"),
        "{said:?}"
    );
}

#[test]
fn a_list_leaves_the_last_word_to_the_backup() {
    let scene = with_capture();
    says(
        &scene,
        "restore --topic orders payments seed.tar",
        2,
        "seed.tar is a capture",
    );
    says(&scene, "restore --topic orders --topic seed.tar", 2, "required");
    says(
        &scene,
        "replay --topic orders --bootstrap 127.0.0.1:1 ./none.tar",
        2,
        "cannot open ./none.tar",
    );
}
