//! Files of earlier releases are read, and their scripts go on working. `testdata/0.1.0` was written by 0.1, the other folders by the
//! release of their name: installed schedules, configurations, the schema of its keys, and what it printed with `--json`. They must never
//! be replaced.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};

use crate::answers::{self, Kept};
use crate::scene::{ID, Scene, copy};
use crate::sshd::{Sshd, user};

fn left(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata").join(name)
}

#[test]
fn its_configurations_load() {
    let of_0_1 = ["ssh", "docker", "single"].map(|name| format!("0.1.0/{name}.toml"));
    let of_0_2 = ["ssh", "docker", "single", "instant", "init"].map(|name| format!("0.2/{name}.toml"));
    let of_0_3 = ["0.3/services.toml".to_owned()];
    for name in of_0_1.iter().chain(&of_0_2).chain(&of_0_3) {
        let scene = Scene::new();
        let here = |path: &str| scene.temp.path().join(path).display().to_string();
        let text = fs::read_to_string(left(name))
            .unwrap()
            .replace("/backup/cold", &here("none"))
            .replace("/srv/kbo/cold", &here("none"))
            .replace("/var/log/kbo.log", &here("kbo.log"));
        fs::write(scene.temp.path().join("kbo.toml"), text).unwrap();
        let (code, list) = scene.json(&["list"]);
        assert_eq!((code, &list["data"]), (0, &Value::Array(vec![])), "{name}");
    }
}

#[test]
fn its_store_is_listed_shown_and_verified() {
    let scene = Scene::new();
    let (code, list) = scene.json(&["list"]);
    assert_eq!((code, list["data"][0]["id"].as_str()), (0, Some(ID)), "{list}");
    let (code, shown) = scene.json(&["show", ID]);
    assert_eq!((code, shown["id"].as_str()), (0, Some(ID)), "{shown}");
    assert_eq!(scene.json(&["verify", ID]).0, 0);
}

#[test]
fn its_schedules_are_shown_and_removed() {
    let (of_0_1, since_0_2) = (&["hourly", "nightly"][..], &["hourly", "nightly", "rehearsal"][..]);
    for (release, scheduler, installed) in [
        ("0.1.0", "systemd", of_0_1),
        ("0.1.0", "cron", of_0_1),
        ("0.2", "systemd", since_0_2),
        ("0.2", "cron", since_0_2),
        ("0.3", "systemd", since_0_2),
        ("0.3", "cron", since_0_2),
    ] {
        let scene = Scene::new();
        let root = scene.temp.path().join("image");
        copy(&left(release).join("schedules").join(scheduler), &root);
        let root = root.display().to_string();
        let (code, shown) = scene.json(&["schedule", "show", "--root", &root]);
        let names: Vec<&str> = shown["data"]["schedules"]
            .as_array()
            .unwrap()
            .iter()
            .map(|schedule| schedule["name"].as_str().unwrap())
            .collect();
        assert_eq!((code, names), (0, installed.to_vec()), "{shown}");
        // Its services would end a node's agent on this machine together with the run.
        let is_told = shown
            .to_string()
            .contains("install it again with `kbo schedule install`");
        if release == "0.1.0" {
            assert_eq!(is_told, scheduler == "systemd", "{shown}");
        }
        let (code, removed) = scene.json(&["schedule", "remove", "--all", "--root", &root]);
        assert_eq!(
            (code, removed["data"]["removed"].as_array().unwrap().len()),
            (0, installed.len()),
            "{removed}"
        );
    }
}

#[test]
fn store_and_repository_of_0_2_give_the_answers_that_it_gave() {
    give_the_answers_of("0.2");
}

#[test]
fn store_and_repository_of_0_3_give_the_answers_that_it_gave() {
    give_the_answers_of("0.3");
}

#[test]
fn the_store_of_0_4_gives_the_answers_that_it_gave() {
    give_the_answers_of("0.4");
}

#[test]
fn store_repository_and_seed_files_of_0_5_give_the_answers_that_it_gave() {
    give_the_answers_of("0.5");
}

/// The commands that need a cluster are in the suite `single`.
fn give_the_answers_of(release: &str) {
    let Some(sshd) = Sshd::start("") else { return };
    let temp = tempfile::tempdir().unwrap();
    let (home, dir) = (temp.path(), temp.path().to_str().unwrap());
    let of = |part: &str| left(&format!("../../{part}/testdata/{release}"));
    copy(&of("kbo-archive").join("store"), &home.join("cold"));
    for (golden, name) in [
        (of("kbo-repository"), "repository"),
        (of("kbo-archive").join("seeds"), "seeds"),
    ] {
        if golden.exists() {
            copy(&golden, &home.join(name));
        }
    }
    fs::copy(left("0.2/config.ini"), home.join("config.ini")).unwrap();
    let here = |file: PathBuf| fs::read_to_string(file).unwrap().replace("/srv/kbo", dir);
    let (text, services) = (here(left(release).join("kbo.toml")), here(left("0.3/services.toml")));
    let second = format!("{text}[second]\nrepository = \"{dir}/second\"\npassword_file = \"{dir}/password\"\n");
    for (name, text) in [
        ("kbo.toml", &*text),
        ("second.toml", &second),
        ("services.toml", &services),
        ("password", "of the tests\n"),
    ] {
        fs::write(home.join(name), text).unwrap();
        fs::set_permissions(home.join(name), fs::Permissions::from_mode(0o600)).unwrap();
    }
    let host = format!("{}@127.0.0.1:{}", user(), sshd.port);
    let (key, known_hosts) = (sshd.path("key"), sshd.path("known_hosts"));
    let words = [
        ("{dir}", dir),
        ("{host}", &host),
        ("{key}", key.to_str().unwrap()),
        ("{known_hosts}", known_hosts.to_str().unwrap()),
    ];
    let program = std::env::var("KBO_UNDER_TEST").unwrap_or(env!("CARGO_BIN_EXE_kbo").to_owned());
    let compared = answers::compare(&left(release).join("answers.jsonl"), &words, |arguments| {
        let mut kbo = Command::new(&program);
        kbo.env("KBO_CONFIG", home.join("kbo.toml")).env("HOME", home);
        let output = kbo.args(arguments).output()?;
        Ok((output.status.code(), String::from_utf8(output.stdout)?))
    });
    compared.unwrap_or_else(|error| panic!("{error:#}"));
}

#[test]
fn a_lost_key_or_another_type_breaks_a_script_and_a_new_key_does_not() {
    let old = json!({"id": null, "size": 1, "steps": [{"stop": "b1"}, {"wait": 0.5}], "findings": [{"node": "b1", "message": "x"}]});
    let changes = |key: &str, value: Value, kept| {
        let mut new = old.clone();
        new[key] = value;
        answers::changes("", &old, &new, kept)
    };
    for (key, value) in [
        ("new", json!(1)),
        ("id", json!("x")),
        ("size", json!(2)),
        (
            "steps",
            json!([{"wait": 2.0, "why": "x"}, {"prove": true}, {"stop": "b2"}]),
        ),
        ("findings", json!([])),
        ("findings", json!([{"message": null}])),
    ] {
        assert_eq!(changes(key, value, Kept::Types), [""; 0]);
    }
    for (key, value, fault) in [
        ("size", json!("1"), r#".size was 1, and is "1""#),
        ("size", json!(1.5), ".size was 1, and is 1.5"),
        ("size", json!(null), ".size was 1, and is null"),
        ("steps", json!([{"stop": "b1"}]), ".steps[].wait is missing"),
        ("findings", json!([{"node": "b1"}]), ".findings[].message is missing"),
    ] {
        assert_eq!(changes(key, value, Kept::Types), [fault]);
    }
    assert_eq!(changes("steps", json!([]), Kept::Types).len(), 1);
    assert_eq!(changes("size", json!(2), Kept::Values), [".size was 1, and is 2"]);
}

#[test]
fn every_key_of_a_release_takes_what_it_took_and_no_new_one_is_required() {
    let scene = Scene::new();
    let folder = scene.temp.path();
    assert_eq!(
        scene
            .json(&["generate", "reference", "--out", folder.to_str().unwrap()])
            .0,
        0
    );
    let [new, released @ ..] = [folder, &left("0.2"), &left("0.3"), &left("0.4"), &left("0.5")].map(|folder| {
        let schema: Value = serde_json::from_slice(&fs::read(folder.join("kbo.schema.json")).unwrap()).unwrap();
        let mut keys = Keys::default();
        keys.add("", &schema, &schema);
        keys
    });
    for old in released {
        assert!(old.taken.contains(r#".backup.mode: "instant""#) && old.taken.contains(r#".node[].port: "integer""#));
        let lost: Vec<&String> = old.taken.difference(&new.taken).collect();
        assert!(lost.is_empty(), "no longer taken: {lost:#?}");
        let is_in_old_table = |(table, _): &&(String, String)| old.taken.contains(&format!(r#"{table}: "object""#));
        let required: Vec<_> = new.required.difference(&old.required).filter(is_in_old_table).collect();
        assert!(required.is_empty(), "newly required: {required:?}");
    }
}

/// What the schema of a kbo.toml says.
#[derive(Default)]
struct Keys {
    /// A key with one of its types or choices.
    taken: BTreeSet<String>,
    /// A table, and a key that it must have.
    required: BTreeSet<(String, String)>,
}

impl Keys {
    fn add(&mut self, path: &str, part: &Value, schema: &Value) {
        let listed = |key: &str| match &part[key] {
            Value::Array(values) => values.as_slice(),
            Value::Null => &[],
            value => std::slice::from_ref(value),
        };
        let kinds = ["type", "const", "enum"].into_iter().flat_map(listed);
        // TOML has no null.
        let kinds = kinds.filter(|kind| *kind != "null");
        self.taken.extend(kinds.map(|kind| format!("{path}: {kind}")));
        let required = listed("required").iter();
        self.required
            .extend(required.map(|key| (path.to_owned(), key.to_string())));
        let referred = part["$ref"].as_str().and_then(|to| schema.pointer(&to[1..]));
        for other in ["anyOf", "oneOf", "allOf"].into_iter().flat_map(listed).chain(referred) {
            self.add(path, other, schema);
        }
        for (key, inner) in part["properties"].as_object().into_iter().flatten() {
            self.add(&format!("{path}.{key}"), inner, schema);
        }
        for (key, mark) in [("items", "[]"), ("additionalProperties", ".*")] {
            if part[key].is_object() {
                self.add(&format!("{path}{mark}"), &part[key], schema);
            }
        }
    }
}
