//! Companions in kbo.toml, and in the commands that need no Kafka. A mock plays the engine.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;

use kbo::cli::types::{Companion, Readiness};
use kbo::types::{Access, Config};
use serde_json::{Value, json};

use crate::mock::Mock;
use crate::scene::{ID, Scene};
use crate::terminal::Terminal;

/// A local node `k1`, and a companion `db` with these keys.
fn parsed(keys: &str) -> Result<Config, kbo::Error> {
    kbo::config::parse(&format!(
        "[cluster]\nname = 'dev'\n[storage]\ncold = '/backup/cold'\n[ssh]\nssh_config = false\nuser = 'ops'\n\
         [defaults]\ntransport = 'local'\ndata = '/srv/kafka'\n[[node]]\nname = 'k1'\nrole = 'combined'\n\
         [[companion]]\nname = 'db'\n{keys}"
    ))
}

#[test]
fn companions_keep_their_order_and_inherit_no_directories() {
    let config = parsed(
        "host = 'db.invalid'\nport = 2222\ncontainer = 'k1'\ndata = '/srv/kafka/'\nready_command = 'pg_isready -q'\n\
         ready_timeout_seconds = 7\nstop_timeout_seconds = 9\nunit = 'db.service'\n[[companion]]\nname = 'app'",
    );
    let config = config.unwrap();
    let mut db = Companion::new("db".parse().unwrap(), "k1");
    (db.data, db.unit) = (vec!["/srv/kafka".into()], Some("db.service".into()));
    db.ready = Readiness::Command(vec!["sh".into(), "-c".into(), "pg_isready -q".into()]);
    [db.ready_timeout, db.stop_timeout] = [7, 9].map(|seconds| Some(Duration::from_secs(seconds)));
    let app = Companion::new("app".parse().unwrap(), "app");
    assert_eq!(config.access[&app.name], Access::Local);
    assert_eq!(config.cluster.companions(), [db, app]);
    assert_eq!(config.cluster.start_order().len(), 1);
    let hosts = kbo::cli::ssh_setup::hosts_of(&config, Path::new("kbo.toml"), &["db".into()]).unwrap();
    assert_eq!(hosts[0].address(), "ops@db.invalid:2222");
    // These are mounts of two containers.
    parsed(
        "transport = 'docker'\ndata = ['/d', '/d/wal']\n[[companion]]\nname = 'db2'\ntransport = 'docker'\ndata = '/d'",
    )
    .unwrap();
}

#[test]
fn a_companion_has_the_keys_of_a_node_for_its_route_and_they_show_who_shares_its_machine() {
    let keys = "transport = 'ssh'\nhost = 'db.invalid'\nuser = 'u'\nport = 2222\nkey = '/k'\njump = 'gate.invalid'\nbecome = true\nagent_dir = '/a'";
    let config = parsed(&format!(
        "{keys}\n[[node]]\nname = 'k2'\nrole = 'broker'\n{keys}\n[[companion]]\nname = 'app'\ntransport = 'docker'"
    ));
    let config = config.unwrap();
    let [db, k2] = ["db", "k2"].map(|name| name.parse::<kbo::types::NodeName>().unwrap());
    assert_eq!(config.access[&db], config.access[&k2]);
    let pairs = config
        .settings
        .same_machine
        .iter()
        .map(|(one, other)| format!("{one} {other}"));
    assert_eq!(Vec::from_iter(pairs), ["app k1", "db k2", "k1 app", "k2 db"]);
}

#[test]
fn a_wrong_companion_is_refused_with_its_key() {
    for (keys, expected) in [
        ("[[companion]]\nname = 'k1'", "companion.name = \"k1\": a node or"),
        ("[[companion]]\nname = 'db'", "companion.name = \"db\": a node or"),
        ("[[companion]]\nname = '../x'", "companion.name = \"../x\": not a"),
        ("container = 'k1'", "already the container of k1"),
        ("data = 'pg'", "companion.db.data = \"pg\": not an absolute"),
        ("data = ['/pg', '/pg/wal']", "lies within \"/pg\""),
        ("data = '/srv'", "overlaps /srv/kafka of k1"),
        ("data = '/srv/kafka/db'", "overlaps /srv/kafka of k1"),
        ("data = '/backup'", "overlaps /backup/cold of the store"),
        ("data = 5", "expected a string, or a list"),
        ("port = 5432", "write ready_port = 5432"),
        ("ready_port = 0", "companion.db.ready_port = 0"),
        ("ready_port = 1\nready_command = 'true'", "only one of them"),
        ("ready_command = []", "names no program"),
        ("ready_command = ' '", "names no program"),
        ("ready_timeout_seconds = 0", "companion.db.ready_timeout_seconds"),
        ("unit = '--all'", "not the name of a systemd service"),
        ("transport = 'docker'\nunit = 'db.service'", "companion.db.unit"),
        ("role = 'broker'", "unknown field"),
        (
            "transport = 'ssh'\n[[companion]]\nname = 'a.b'\ntransport = 'ssh'",
            "Also, companion.a.b.host is missing",
        ),
    ] {
        let error = parsed(keys).unwrap_err();
        assert!(error.message.contains(expected), "{keys}: {error}");
    }
}

/// The golden store, a stopped node `k1`, and the running companions `db`, which has data, and `app`.
struct Stack {
    scene: Scene,
    engine: Mock,
}

impl Stack {
    fn new() -> Self {
        let scene = Scene::new();
        let at = |name: &str| scene.temp.path().join(name);
        for dir in ["k1/data", "db/data"] {
            fs::create_dir_all(at(dir)).unwrap();
        }
        let engine = engine(scene.temp.path().to_owned());
        let text = format!(
            "[cluster]\nname = 'dev'\n[storage]\ncold = {:?}\n[engine]\nsocket = {:?}\n[defaults]\ntransport = 'local'\n\
             [[node]]\nname = 'k1'\nrole = 'combined'\ndata = {:?}\n\
             [[companion]]\nname = 'db'\ndata = {:?}\n[[companion]]\nname = 'app'\n",
            scene.store(),
            engine.address,
            at("k1/data"),
            at("db/data")
        );
        fs::write(at("kbo.toml"), text).unwrap();
        Self { scene, engine }
    }

    fn data(&self, arguments: &[&str]) -> Value {
        let (code, mut document) = self.scene.json(arguments);
        assert_eq!(code, 0, "{document}");
        document["data"].take()
    }

    /// The output with single spaces between its words.
    fn text(&self, arguments: &[&str]) -> String {
        let text = String::from_utf8(self.scene.kbo(arguments).stdout).unwrap();
        text.split_whitespace().collect::<Vec<_>>().join(" ")
    }

    /// What the engine was asked to change, such as `db/stop`.
    fn changes(&self) -> Vec<String> {
        let posts = self
            .engine
            .requests()
            .into_iter()
            .filter(|request| request.method == "POST");
        posts.map(|request| call(&request.target).join("/")).collect()
    }
}

/// The last two parts of a request's path.
fn call(target: &str) -> [&str; 2] {
    let (rest, last) = target.split('?').next().unwrap().rsplit_once('/').unwrap();
    [rest.rsplit('/').next().unwrap(), last]
}

fn engine(folder: PathBuf) -> Mock {
    // The seconds at which each container last started and ended.
    let times = Mutex::new(BTreeMap::from([("k1", (1, 2)), ("db", (1, 0)), ("app", (1, 0))]));
    Mock::on_socket(&folder.join("engine"), move |request| {
        let ([name, what], mut times) = (call(&request.target), times.lock().unwrap());
        let answer = match (what, times.get_mut(name)) {
            ("version", _) => json!({ "Version": "20.10.24", "ApiVersion": "1.41" }),
            ("json", None) if name == "containers" => json!([]),
            ("json", Some(&mut (started, ended))) => json!({
                "Id": name, "Name": format!("/{name}"), "Config": { "Image": name }, "HostConfig": {},
                "Mounts": [{ "Type": "bind", "Source": folder.join(name).join("data"), "Destination": "/data", "RW": true }],
                "State": {
                    "Status": if started > ended { "running" } else { "exited" }, "Running": started > ended,
                    "StartedAt": format!("2026-11-22T03:00:{started:02}Z"), "FinishedAt": format!("2026-11-22T03:00:{ended:02}Z"),
                    "ExitCode": 0, "Health": { "Status": "healthy" },
                },
            }),
            ("start", Some((next, last))) | ("stop", Some((last, next))) => {
                *next = *last + 1;
                return (204, vec![]);
            }
            _ => return (404, vec![]),
        };
        (200, answer.to_string().into())
    })
}

#[test]
fn companions_stop_last_to_first_and_start_by_name() {
    let stack = Stack::new();
    stack.data(&["restart", "app", "db"]);
    assert_eq!(stack.changes(), ["app/stop", "db/stop", "db/start", "app/start"]);
    stack.data(&["stop"]);
    stack.data(&["start", "db"]);
    assert_eq!(stack.changes()[4..], ["app/stop", "db/stop", "db/start"]);

    let status = stack.data(&["status"]);
    assert_eq!(status["nodes"].as_array().unwrap().len(), 1);
    let row = |name, state| json!({ "node": name, "role": "companion", "state": state });
    assert_eq!(
        status["companions"],
        json!([row("db", "running"), row("app", "stopped")])
    );
    let text = stack.text(&["status"]);
    assert!(text.contains("app companion stopped"), "{text}");
    assert!(text.contains("0 of 1 node runs; 1 of 2 companions run;"), "{text}");
}

#[test]
fn commands_for_kafka_refuse_a_companion() {
    let stack = Stack::new();
    for command in [&["remove"][..], &["run"], &["restart", "--rolling"]] {
        let (code, document) = stack.scene.json(&[command, &["db"]].concat());
        assert!(
            code == 2 && document.to_string().contains("db is a companion"),
            "{document}"
        );
    }
    assert!(stack.changes().is_empty());
}

#[test]
fn check_and_report_list_companions_beside_the_nodes() {
    let stack = Stack::new();
    let (_, check) = stack.scene.json(&["check"]);
    assert_eq!(check["data"]["nodes"].as_array().unwrap().len(), 1);
    assert_eq!(check["data"]["companions"][1]["node"], "db");
    let text = stack.text(&["check"]);
    assert!(text.contains("app companion engine 20.10.24 running - - -"), "{text}");
    let text = stack.text(&["report"]);
    assert!(text.contains("companions db (no data in the backup), app"), "{text}");
    assert!(text.contains(&format!("{ID} lacks the data of companion db")), "{text}");
    assert!(!text.contains("of companion app"), "{text}");
}

#[test]
fn a_schedule_may_write_where_local_companions_need_it() {
    let stack = Stack::new();
    let folder = stack.scene.temp.path().to_str().unwrap();
    let install = "schedule install --kind cluster --at 03:00 --scheduler systemd --print --root".split(' ');
    let install = Vec::from_iter(install.chain([folder]));
    // With a companion's data, a run without a mode could be refused.
    let asked = String::from_utf8(stack.scene.kbo(&install).stderr).unwrap();
    assert!(
        ["needs a mode", "--cold", "--instant"]
            .iter()
            .all(|word| asked.contains(word)),
        "{asked}"
    );
    let text = stack.text(&[&install[..], &["--cold"]].concat());
    let (_, writable) = text.split_once("ReadWritePaths=").expect(&text);
    assert!(
        writable.contains(&format!("{folder}/db")) && writable.contains("/var/tmp"),
        "{text}"
    );
}

#[test]
fn the_menu_shows_companions_and_offers_to_stop_them() {
    let stack = Stack::new();
    let (program, folder) = (Path::new(env!("CARGO_BIN_EXE_kbo")), stack.scene.temp.path());
    let environment = BTreeMap::from([("HOME".to_owned(), folder.into())]);
    let arguments = ["menu", "--config", "kbo.toml"];
    let mut menu = Terminal::start(
        program,
        &arguments,
        &environment,
        folder,
        (30, 110),
        Duration::from_secs(120),
    )
    .unwrap();
    menu.await_text("0 of 1 node running, 2 of 2 companions").unwrap();
    menu.choose("Containers").unwrap();
    menu.await_text("Rolling restart").unwrap();
    menu.choose("Stop").unwrap();
    menu.await_text("and its companions").unwrap();
}

#[tokio::test]
async fn the_nodes_of_the_library_are_those_of_kafka() {
    let stack = Stack::new();
    let kbo = kbo::Kbo::from_file(stack.scene.temp.path().join("kbo.toml")).unwrap();
    let cluster = kbo.program(env!("CARGO_BIN_EXE_kbo")).open().await.unwrap();
    assert_eq!((cluster.nodes().len(), cluster.states().await.0.len()), (1, 1));
}
