//! `kbo init`, and commands without a kbo.toml, with a fake container engine.

mod companions;

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::sync::Arc;
use std::thread;

use serde_json::{Value, json};

/// Containers as the engine describes them, and files by container and path.
#[derive(Default)]
struct Engine {
    containers: Vec<Value>,
    files: BTreeMap<(String, String), String>,
    /// The shell's `KBO_CONFIG`.
    config: Option<&'static str>,
}

impl Engine {
    /// Adds a container of the Kafka image. Mounts are given as `/on/node:/in/container`.
    fn with(mut self, name: &str, project: &str, command: &[&str], environment: &[&str], mounts: &[&str]) -> Self {
        let mounts = mounts.iter().map(|mount| mount.split_once(':').unwrap());
        let mounts: Vec<Value> = mounts
            .map(|(source, target)| json!({ "Type": "bind", "Source": source, "Destination": target, "RW": true }))
            .collect();
        self.containers.push(json!({
            "Id": name, "Name": format!("/{name}"),
            "State": { "Status": "running", "Running": true },
            "Config": {
                "Image": "apache/kafka:4.1.1", "WorkingDir": "/opt/kafka", "Env": environment, "Cmd": command,
                "Labels": { "com.docker.compose.project": project },
            },
            "Mounts": mounts,
        }));
        // Every Kafka 4 image contains this file.
        self.with_file(
            name,
            "/opt/kafka/config/server.properties",
            "process.roles=broker,controller\nnode.id=1\n",
        )
    }

    fn with_file(mut self, container: &str, path: &str, text: &str) -> Self {
        self.files
            .insert((container.to_owned(), path.to_owned()), text.to_owned());
        self
    }

    fn answer(&self, target: &str) -> Option<Vec<u8>> {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let parts: Vec<&str> = path
            .split('/')
            .filter(|part| !part.is_empty() && !part.starts_with("v1."))
            .collect();
        let json = |value: Value| Some(value.to_string().into_bytes());
        match parts.as_slice() {
            ["version"] => json(json!({ "Version": "28.0.0", "ApiVersion": "1.48", "MinAPIVersion": "1.24" })),
            ["containers", "json"] => json(
                self.containers
                    .iter()
                    .map(|known| json!({ "Id": known["Id"] }))
                    .collect(),
            ),
            ["containers", name, "json"] => json(self.containers.iter().find(|known| known["Id"] == **name)?.clone()),
            ["containers", name, "archive"] => {
                let wanted = query.strip_prefix("path=")?.replace("%2F", "/");
                self.files
                    .get(&((*name).to_owned(), wanted))
                    .map(|text| tar(text.as_bytes()))
            }
            _ => None,
        }
    }

    fn serve(&self, stream: UnixStream) {
        let mut lines = BufReader::new(stream.try_clone().unwrap())
            .lines()
            .map_while(Result::ok);
        let Some(request) = lines.next() else { return };
        lines.take_while(|line| !line.is_empty()).for_each(drop);
        let (status, body) = match self.answer(request.split(' ').nth(1).unwrap()) {
            Some(body) => ("200 OK", body),
            None => ("404 Not Found", b"{\"message\":\"there is none\"}".to_vec()),
        };
        // {"name":"f","size":0,"mode":420,"linkTarget":""}
        let stat = "X-Docker-Container-Path-Stat: eyJuYW1lIjoiZiIsInNpemUiOjAsIm1vZGUiOjQyMCwibGlua1RhcmdldCI6IiJ9";
        let head = format!(
            "HTTP/1.1 {status}\r\n{stat}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n",
            body.len()
        );
        // The client may have closed the connection.
        let _ = (&stream).write_all(&[head.as_bytes(), &body].concat());
    }

    /// Makes `folder` the working directory of a project.
    fn started_in(mut self, project: &str, folder: &Path) -> Self {
        for labels in self.containers.iter_mut().map(|known| &mut known["Config"]["Labels"]) {
            if labels["com.docker.compose.project"] == project {
                labels["com.docker.compose.project.working_dir"] = json!(folder);
            }
        }
        self
    }

    /// Runs kbo in `home`, with this engine as that of the shell.
    fn kbo(self, home: &Path, arguments: &[&str]) -> Output {
        let socket = home.join("engine.sock");
        let listener = UnixListener::bind(&socket).unwrap();
        let config = self.config.map(|file| ("KBO_CONFIG", file));
        let engine = Arc::new(self);
        thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let engine = Arc::clone(&engine);
                thread::spawn(move || engine.serve(stream));
            }
        });
        let output = Command::new(env!("CARGO_BIN_EXE_kbo"))
            .args(arguments)
            .current_dir(home)
            .env("DOCKER_HOST", format!("unix://{}", socket.display()))
            .env("HOME", home)
            .env("COLUMNS", "100000")
            .envs(config)
            .env_remove("XDG_DATA_HOME")
            .stdin(Stdio::null())
            .output()
            .unwrap();
        std::fs::remove_file(socket).unwrap();
        output
    }

    /// Checks the exit code of a command, and that it prints `expected`.
    #[track_caller]
    fn says(self, home: &Path, command: &str, code: i32, expected: &str) {
        let output = self.kbo(home, &command.split(' ').collect::<Vec<_>>());
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(
            output.status.code() == Some(code) && said.contains(expected),
            "{}: {said}",
            output.status
        );
    }

    /// Runs `kbo init --docker --dry-run` with more options. Returns the exit code and the document.
    fn init(self, more: &[&str]) -> (i32, Value) {
        let home = tempfile::tempdir().unwrap();
        let output = self.kbo(
            home.path(),
            &[&["--json", "init", "--dry-run", "--docker"], more].concat(),
        );
        let text = String::from_utf8(output.stdout).unwrap();
        (output.status.code().unwrap(), serde_json::from_str(&text).unwrap())
    }
}

/// A tar archive with a single file.
fn tar(bytes: &[u8]) -> Vec<u8> {
    let mut header = [0_u8; 512];
    let mut put = |at: usize, text: &str| header[at..at + text.len()].copy_from_slice(text.as_bytes());
    put(0, "file");
    put(100, "0000644");
    put(124, &format!("{:011o}", bytes.len()));
    put(148, "        ");
    put(156, "0");
    put(257, "ustar\u{0}00");
    let sum: u32 = header.iter().map(|byte| u32::from(*byte)).sum();
    header[148..155].copy_from_slice(format!("{sum:06o}\u{0}").as_bytes());
    let mut archive = [&header, bytes].concat();
    archive.resize(archive.len().next_multiple_of(512) + 1024, 0);
    archive
}

const RUN: &[&str] = &["/__cacert_entrypoint.sh", "/etc/kafka/docker/run"];

/// Two clusters from copies of one compose file with the same cluster id. Each has a container that created its
/// topics.
fn two_clusters() -> Engine {
    let mut engine = Engine::default();
    for project in ["dev", "test"] {
        for id in 1..=3 {
            let name = format!("{project}-kafka{id}");
            let node_id = format!("KAFKA_NODE_ID={id}");
            let environment = [
                "KAFKA_PROCESS_ROLES=broker,controller",
                &node_id,
                "KAFKA_LOG_DIRS=/data/logs",
            ];
            engine = engine
                .with(&name, project, RUN, &environment, &[&format!("/srv/{name}:/data")])
                .with_file(
                    &name,
                    "/data/logs/meta.properties",
                    &format!("cluster.id=kafka-cluster-1\nnode.id={id}\n"),
                );
        }
        let environment = ["KAFKA_PROCESS_ROLES=broker,controller", "KAFKA_NODE_ID=1"];
        engine = engine.with(
            &format!("{project}-topics"),
            project,
            &["bin/kafka-topics.sh", "--create"],
            &environment,
            &[],
        );
    }
    engine
}

#[test]
fn one_of_several_clusters_on_an_engine_makes_the_file() {
    let (code, document) = two_clusters().init(&[]);
    assert_eq!(code, 1, "{document}");
    let verdict = document["data"]["verdict"].as_str().unwrap();
    assert!(
        verdict.contains("2 clusters") && verdict.contains("dev") && verdict.contains("test-kafka3"),
        "{verdict}"
    );
    assert!(
        document["data"]["hint"].as_str().unwrap().contains("--cluster"),
        "{document}"
    );

    let (code, document) = two_clusters().init(&["--cluster", "test"]);
    assert_eq!(code, 0, "{document}");
    let toml = document["data"]["toml"].as_str().unwrap();
    for line in [
        "name = \"test\"",
        "id = \"kafka-cluster-1\"",
        "test-kafka1",
        "test-kafka2",
        "test-kafka3",
    ] {
        assert!(toml.contains(line), "{line}: {toml}");
    }
    assert!(!toml.contains("dev-kafka") && !toml.contains("topics"), "{toml}");
    let ignored = document["data"]["ignored"].as_array().unwrap();
    let why = |name: &str| &ignored.iter().find(|left| left["container"] == name).unwrap()["why"];
    assert_eq!(why("test-topics"), "it runs kafka-topics.sh, not Kafka's server");
    assert!(why("dev-kafka1").as_str().unwrap().contains("another cluster"));
}

#[test]
fn a_properties_file_beside_the_data_still_makes_a_file_that_loads() {
    let file = "/mnt/shared/config/server.properties";
    let mounts = [
        "/srv/kafka/server.properties:/mnt/shared/config/server.properties",
        "/srv/kafka:/var/lib/kafka",
    ];
    let engine = Engine::default().with("kafka1", "one", RUN, &[], &mounts).with_file(
        "kafka1",
        file,
        "process.roles=broker,controller\nnode.id=4\nlog.dirs=/var/lib/kafka/data\n",
    );
    let (code, document) = engine.init(&[]);
    assert_eq!(code, 0, "{document}");
    let toml = document["data"]["toml"].as_str().unwrap();
    assert!(toml.contains("node_id = 4") && !toml.contains("\nconfig = "), "{toml}");
    assert!(
        document["warnings"].to_string().contains("beside the data of kafka1"),
        "{document}"
    );
}

#[test]
fn without_a_file_the_folder_or_an_option_chooses_and_nothing_is_guessed() {
    let temp = tempfile::tempdir().unwrap();
    let (home, both) = (temp.path(), "--compose dev or --compose test");
    let here = || two_clusters().started_in("dev", home);
    two_clusters().says(home, "list", 2, both);
    here().started_in("test", home).says(home, "list", 2, both);
    here().says(home, "list --container dev-topics", 2, "it runs kafka-topics.sh");
    here().says(home, "--config x list --compose dev", 2, "only one");
    here().says(home, "init --dry-run", 0, ".local/share/kbo/dev\"");
    here().says(home, "init --dry-run --container test-kafka2", 0, "test-kafka3");
    assert!(!home.join(".local").exists());
}

#[test]
fn two_single_nodes_with_the_ids_of_their_image_are_two_clusters() {
    let temp = tempfile::tempdir().unwrap();
    let node = ["KAFKA_PROCESS_ROLES=broker,controller", "KAFKA_NODE_ID=1"];
    let engine = || {
        Engine::default()
            .with("a", "p", RUN, &node, &[])
            .with("b", "p", RUN, &node, &[])
    };
    engine().says(temp.path(), "list --compose p", 2, "--container a or --container b");
    engine().says(
        temp.path(),
        "init --dry-run --container b",
        0,
        "data = \"/tmp/kafka-logs\"",
    );
}

#[test]
fn the_first_line_names_a_broker_that_is_no_kafka_with_kraft_and_no_other_cluster_is_offered() {
    let temp = tempfile::tempdir().unwrap();
    let confluent = ["/etc/confluent/docker/run"];
    let cases: [(&[&str], &[&str], &str); 2] = [
        (
            &confluent,
            &["KAFKA_ZOOKEEPER_CONNECT=z:2181"],
            "kafka runs with ZooKeeper, and kbo needs KRaft",
        ),
        (
            &["rpk", "redpanda", "start"],
            &[],
            "kafka runs Redpanda, and kbo needs Apache Kafka",
        ),
    ];
    for (command, environment, cause) in cases {
        for arguments in [&["backup"][..], &["check", "--compose", "old"], &["init", "--dry-run"]] {
            let engine = two_clusters()
                .with(
                    "topics",
                    "old",
                    &["kafka-topics", "--create"],
                    &["KAFKA_ZOOKEEPER_CONNECT=x"],
                    &[],
                )
                .with("kafka", "old", command, environment, &[]);
            let output = engine.started_in("old", temp.path()).kbo(temp.path(), arguments);
            let said = String::from_utf8_lossy(&output.stderr);
            assert_eq!(output.status.code(), Some(2), "{said}");
            assert!(said.lines().next().unwrap().contains(cause), "{said}");
            assert!(said.contains("kbo capture"), "{said}");
            assert!(
                said.contains("apache/kafka") && !said.contains("--compose") && !said.contains("up -d"),
                "{said}"
            );
        }
    }
}

#[test]
fn a_project_is_remembered_when_it_is_down_and_not_restored_when_a_file_means_another_cluster() {
    let temp = tempfile::tempdir().unwrap();
    let home = temp.path();
    let here = || two_clusters().started_in("dev", home);
    here().says(home, "list", 0, "no backups");
    Engine::default().says(home, "list", 0, "no backups");
    Engine::default().says(home, "restore latest --yes", 3, "=dev docker compose up -d");

    let other = here().kbo(home, &["init", "--dry-run", "--compose", "test"]).stdout;
    std::fs::create_dir_all(home.join(".config/kbo")).unwrap();
    std::fs::write(home.join(".config/kbo/kbo.toml"), other).unwrap();
    here().says(home, "restore latest --yes -q", 2, "--compose dev or --config");

    let same = here().kbo(home, &["init", "--dry-run", "--compose", "dev"]).stdout;
    std::fs::write(home.join(".config/kbo/kbo.toml"), same).unwrap();
    here().says(home, "restore latest --yes", 2, "no backup of cluster dev");
    here().says(home, "reset seeded", 2, "cluster dev has no backup");
}

#[test]
fn a_reset_does_not_guess_between_a_project_and_a_file_elsewhere() {
    let temp = tempfile::tempdir().unwrap();
    let home = temp.path();
    let here = || two_clusters().started_in("dev", home);
    let other = here().kbo(home, &["init", "--dry-run", "--compose", "test"]).stdout;
    std::fs::create_dir_all(home.join(".config/kbo")).unwrap();
    std::fs::write(home.join(".config/kbo/kbo.toml"), other).unwrap();
    two_clusters().says(home, "reset seeded", 2, "cluster test has no backup");
    here().says(home, "reset seeded", 2, "--compose dev or --config");
    std::fs::write(home.join("compose.yaml"), "services: {broker: {image: apache/kafka}}").unwrap();
    two_clusters().says(home, "reset seeded", 2, "compose.yaml could be meant");
    here().says(
        home,
        "reset seeded --config .config/kbo/kbo.toml",
        2,
        "cluster test has no backup",
    );
    here().says(home, "reset seeded --compose dev", 2, "cluster dev has no backup");
    std::fs::remove_dir_all(home.join(".config")).unwrap();
    here().says(home, "reset seeded", 2, "cluster dev has no backup");
}

#[test]
fn below_a_project_a_reset_takes_the_file_of_the_environment_only_if_it_describes_that_project() {
    let temp = tempfile::tempdir().unwrap();
    let home = &temp.path().join("module");
    std::fs::create_dir(home).unwrap();
    let above = |config| Engine {
        config,
        ..two_clusters().started_in("dev", temp.path())
    };
    for (project, file, expected) in [
        ("test", ".local/share/kbo/test/found.toml", "--compose dev or --config"),
        ("dev", ".local/share/kbo/dev/found.toml", "cluster dev has no backup"),
    ] {
        above(None).says(home, &format!("list --compose {project}"), 0, "no backups");
        above(Some(file)).says(home, "reset seeded", 2, expected);
    }
}

#[test]
fn a_namesake_gets_a_store_of_its_own_and_a_project_that_has_moved_keeps_its_store() {
    let temp = tempfile::tempdir().unwrap();
    let home = temp.path();
    let at = |folder: &str| {
        std::fs::create_dir_all(home.join(folder)).unwrap();
        let mut engine = two_clusters().started_in("dev", &home.join(folder));
        for container in &mut engine.containers {
            container["Id"] = json!(format!("{folder}-{}", container["Id"].as_str().unwrap()));
        }
        engine
    };
    at("a").says(home, "list --compose dev", 0, "no backups");
    at("b").says(home, "list --compose dev", 0, "kbo/dev+2;");
    // As a schedule of the first does.
    at("b").says(
        home,
        "--config .local/share/kbo/dev/found.toml backup",
        3,
        "there is no container",
    );
    std::fs::remove_dir(home.join("a")).unwrap();
    at("b").says(home, "init --dry-run --compose dev", 0, "kbo/dev+2\"");
    at("c").says(home, "list --compose dev", 0, "kbo/dev was last used");
}

#[test]
fn a_removed_node_is_missed() {
    let temp = tempfile::tempdir().unwrap();
    two_clusters().says(temp.path(), "list --compose test", 0, "no backups");
    let mut engine = two_clusters();
    engine.containers.retain(|container| container["Id"] != "test-kafka2");
    engine.says(
        temp.path(),
        "backup --compose test",
        3,
        "there is no container test-kafka2",
    );
}
