//! The companions that kbo finds in a Compose project.

use std::fs;

use super::*;

const NODE: &[&str] = &[
    "KAFKA_PROCESS_ROLES=broker,controller",
    "KAFKA_NODE_ID=1",
    "KAFKA_LOG_DIRS=/data",
];
const STORE: &str = ".local/share/kbo/shop";

impl Engine {
    /// Adds the container `SERVICE-N`, with Kafka's image.
    fn service(self, container: &str, depends_on: &str, mounts: &[&str]) -> Self {
        self.with(container, "shop", &["bin/connect-distributed.sh"], &[], mounts)
            .of_compose(container, depends_on)
    }

    fn of_compose(self, container: &str, depends_on: &str) -> Self {
        self.label("com.docker.compose.service", container.rsplit_once('-').unwrap().0)
            .label("com.docker.compose.depends_on", depends_on)
    }

    fn label(mut self, key: &str, value: &str) -> Self {
        self.containers.last_mut().unwrap()["Config"]["Labels"][key] = json!(value);
        self
    }

    fn exited(mut self, code: u8) -> Self {
        self.containers.last_mut().unwrap()["State"] =
            json!({ "Status": "exited", "Running": false, "ExitCode": code });
        self
    }

    fn document(self, home: &Path, command: &str) -> Value {
        let words: Vec<&str> = command.split(' ').chain(["--json"]).collect();
        serde_json::from_slice(&self.started_in("shop", home).kbo(home, &words).stdout).unwrap()
    }

    /// The names of the companions in the answer to a command.
    fn companions(self, home: &Path, command: &str) -> String {
        let document = self.document(home, command);
        let all = document["data"]["companions"]
            .as_array()
            .unwrap_or_else(|| panic!("{document}"));
        Vec::from_iter(
            all.iter()
                .filter_map(|one| one["name"].as_str().or(one["node"].as_str())),
        )
        .join(" ")
    }
}

fn kafka() -> Engine {
    Engine::default()
        .with("kafka-1", "shop", RUN, NODE, &["/srv/kafka:/data"])
        .of_compose("kafka-1", "auth:service_healthy:false")
}

fn shop() -> Engine {
    kafka()
        .service("auth-1", "", &[])
        .service("db-1", "", &["/srv/db:/var/lib/db"])
        .service("admin-1", "db", &[])
        .service("worker-1", "kafka:service_healthy,db:service_started", &[])
}

#[test]
fn services_that_depend_on_kafka_are_companions_in_their_order_and_check_names_the_others() {
    let home = tempfile::tempdir().unwrap();
    let engine = || {
        shop()
            .service("topics-1", "worker", &[])
            .exited(0)
            .service("seed-1", "topics", &[])
            .service("app-10", "seed:service_completed_successfully:false", &[])
            .service("app-2", "seed:service_completed_successfully:false", &[])
            .exited(143)
            .service("app-run", "kafka", &[])
            .label("com.docker.compose.oneoff", "True")
            .service("ui-1", "kafka", &[])
            .label("kbo.companion", "false")
            .service("loner-1", "loner", &[])
            .label("kbo.companion", "true")
    };
    for command in ["init --dry-run", "init --dry-run --docker"] {
        assert_eq!(
            engine().companions(home.path(), command),
            "loner-1 worker-1 app-2 app-10"
        );
    }
    let said = engine().document(home.path(), "check").to_string();
    for (container, why) in [
        ("topics-1", "it has ended"),
        ("seed-1", "it is a job"),
        ("app-run", "`docker compose run`"),
        ("ui-1", "it has the label"),
        ("auth-1", "Kafka depends on it"),
        ("db-1", "it does not depend"),
    ] {
        assert!(
            said.contains(&format!("{container} is left out of the companions: {why}")),
            "{container}: {said}"
        );
    }
    assert!(said.contains("the data of db-1 are left out: /var/lib/db"), "{said}");
}

#[test]
fn the_files_of_the_project_stand_in_for_missing_labels_and_removed_jobs() {
    let home = tempfile::tempdir().unwrap();
    let text = "x-a: &a {depends_on: [kafka]}\nservices:\n  job: {<<: *a}\n  z: {depends_on: {job: {condition: service_started}}}\n  a: {links: ['z:alias']}";
    fs::write(home.path().join("stack.yml"), text).unwrap();
    let engine = kafka()
        .label("com.docker.compose.project.config_files", "stack.yml")
        .service("a-1", "", &[])
        .service("z-1", "", &[]);
    assert_eq!(engine.companions(home.path(), "init --dry-run"), "z-1 a-1");
}

#[test]
fn a_worker_that_kbo_has_stopped_is_neither_a_job_nor_a_node() {
    let home = tempfile::tempdir().unwrap();
    kafka().document(home.path(), "list");
    fs::write(home.path().join(STORE).join(".stopped.worker-1"), "").unwrap();
    let engine = kafka()
        .with("worker-1", "shop", &["/own-program"], NODE, &[])
        .of_compose("worker-1", "kafka")
        .exited(0);
    assert_eq!(engine.companions(home.path(), "check"), "worker-1");
}

#[test]
fn data_are_the_mounts_that_hold_no_sources_settings_backups_or_files_of_kafka() {
    let home = tempfile::tempdir().unwrap();
    let (project, store) = (
        format!("{}:/work", home.path().display()),
        format!("{}/.local:/b", home.path().display()),
    );
    let mounts = [
        "/v/a:/db/data",
        "/v/b:/db/log",
        "/v/c:/var/run/db",
        "/v/d:/etc/db",
        "/v/e:/one.sql",
        "/v/f:/app",
        "/srv/kafka:/k",
        &project,
        &store,
    ];
    let engine = kafka()
        .service("db-1", "", &mounts)
        .label("kbo.companion", "false")
        .with_file("db-1", "/one.sql", "")
        .with_file("db-1", "/app/Dockerfile", "");
    let document = engine
        .service("db-2", "", &mounts[..1])
        .document(home.path(), "init --dry-run --with-data db");
    let config = kbo::config::parse(document["data"]["toml"].as_str().unwrap()).unwrap();
    let data = Vec::from_iter(config.cluster.companions().iter().map(|one| one.data.join(" ")));
    assert_eq!(data, ["/db/data /db/log", ""]);
    assert!(
        document["warnings"].to_string().contains("/app of db-1 is left out"),
        "{document}"
    );
}

#[test]
fn data_that_a_run_has_asked_for_stay_known_but_a_new_backup_takes_them_only_if_asked() {
    let temp = tempfile::tempdir().unwrap();
    let (home, store) = (temp.path(), temp.path().join(STORE));
    let is_known = || {
        fs::read_to_string(store.join("found.toml"))
            .unwrap()
            .contains("/var/lib/db")
    };
    assert_eq!(shop().companions(home, "check --with-data db"), "admin-1 db-1 worker-1");
    shop().document(home, "list");
    assert!(!is_known());
    fs::write(store.join(".with-data.db-1"), "").unwrap();
    assert_eq!(shop().companions(home, "check"), "worker-1");
    assert!(is_known());
    let here = shop().started_in("shop", home);
    here.says(home, "restart --rolling worker", 2, "worker-1 is a companion");
}

#[test]
fn data_that_would_not_be_taken_are_refused() {
    let temp = tempfile::tempdir().unwrap();
    let home = temp.path();
    let here = || {
        shop()
            .label("com.docker.compose.oneoff", "True")
            .started_in("shop", home)
    };
    here().says(home, "backup --with-data dv", 2, "choose among admin, auth, db");
    here().says(home, "backup --with-data admin", 2, "no volume");
    here().says(home, "backup --with-data worker", 2, "compose run");
    let nested = here().service("pg-1", "", &["/v/a:/pg", "/v/b:/pg/wal"]);
    nested.says(home, "backup --with-data pg", 2, "/pg/wal is mounted within");
    here().says(
        home,
        "schedule install --kind cluster --at 03:00 --print --with-data db",
        2,
        "kbo init --with-data db",
    );

    let write = |command| {
        fs::write(
            home.join("kbo.toml"),
            here().document(home, command)["data"]["toml"].as_str().unwrap(),
        )
    };
    write("init --dry-run --with-data db").unwrap();
    here().says(home, "list --with-data db", 0, "no backups");
    write("init --dry-run").unwrap();
    here().says(home, "backup --with-data db", 2, "names no data of it");
    assert!(!shop().document(home, "check").to_string().contains("worker-1"));
}
