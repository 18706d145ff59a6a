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

/// Users have such files in their stores, so they are never changed.
fn copy_golden_marks(store: &Path, container: &str) {
    let golden = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/companions/marks")).unwrap();
    for mark in golden
        .flatten()
        .filter(|mark| mark.path().extension().unwrap() == container)
    {
        fs::copy(mark.path(), store.join(mark.file_name())).unwrap();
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
            .service("topics-1", "worker", &["/srv/topics:/out"])
            .exited(0)
            .service("seed-1", "topics", &["/srv/seed:/out"])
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
    for job in ["topics", "seed"] {
        assert!(!said.contains(&format!("--with-data {job}")), "{said}");
    }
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
    copy_golden_marks(&home.path().join(STORE), "worker-1");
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
    fs::create_dir_all(home.path().join("dags/daily")).unwrap();
    fs::write(home.path().join("dags/daily/load.py"), "").unwrap();
    let sources = format!("{}/dags:/dags", home.path().display());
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
        &sources,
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
    for warning in [
        "/app of db-1 is left out",
        "/dags of db-1 is left out",
        "/one.sql of db-1 is left out",
        "a restore replaces the folder /v/a",
    ] {
        assert!(document["warnings"].to_string().contains(warning), "{document}");
    }
}

#[test]
fn data_that_a_run_has_asked_for_are_taken_from_then_on() {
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
    copy_golden_marks(&store, "db-1");
    assert_eq!(shop().companions(home, "check"), "admin-1 db-1 worker-1");
    assert_eq!(shop().companions(home, "init --dry-run"), "db-1 admin-1 worker-1");
    assert!(is_known());
    fs::write(store.join(".without-data.db-1"), "").unwrap();
    for command in ["check", "init --dry-run"] {
        assert_eq!(shop().companions(home, command), "worker-1");
    }
    assert_eq!(shop().companions(home, "check --with-data db"), "admin-1 db-1 worker-1");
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

#[test]
fn check_names_what_is_left_out_on_a_host_by_the_paths_of_that_host() {
    let temp = tempfile::tempdir().unwrap();
    let (home, sshd) = (temp.path(), crate::sshd::Sshd::start(""));
    let over_ssh = sshd.as_ref().map(|sshd| {
        let (port, user, agent) = (sshd.port, crate::sshd::user(), home.join("agent"));
        let [key, known] = ["key", "known_hosts"].map(|name| sshd.path(name));
        format!("[ssh]\nport = {port}\nuser = '{user}'\nkey = {key:?}\nknown_hosts = {known:?}\nagent_dir = {agent:?}")
    });
    for route in over_ssh
        .into_iter()
        .chain(["[defaults]\ntransport = 'local'".to_owned()])
    {
        let [cold, socket, log, taken, other] =
            ["cold", "engine.sock", "log", "taken", "other"].map(|name| home.join(name).display().to_string());
        let text = format!(
            "[cluster]\nname = 'shop'\n[storage]\ncold = '{cold}'\n[engine]\nsocket = '{socket}'\n{route}\n\
             [[node]]\nname = 'kafka-1'\nrole = 'combined'\nhost = '127.0.0.1'\ndata = '{log}'\n\
             [[companion]]\nname = 'pg-1'\nhost = '127.0.0.1'\ndata = '{taken}'"
        );
        fs::write(home.join("kbo.toml"), text).unwrap();
        let engine = shop().service("pg-1", "", &[&format!("{taken}:/a"), &format!("{other}:/b")]);
        let said = engine.document(home, "check").to_string();
        assert!(said.contains("worker-1 is left out of the companions"), "{said}");
        assert!(
            said.contains(&format!("the data of pg-1 are left out: {other}\"")),
            "{said}"
        );
    }
}

#[test]
fn the_files_of_the_project_tell_of_a_running_or_killed_job_if_the_labels_have_no_conditions() {
    let home = tempfile::tempdir().unwrap();
    let text = "services:\n  app: {depends_on: {job: {condition: service_completed_successfully}}}";
    fs::write(home.path().join("stack.yml"), text).unwrap();
    let engine = kafka()
        .label("com.docker.compose.project.config_files", "stack.yml")
        .service("job-1", "kafka", &[])
        .service("job-2", "kafka", &[])
        .exited(137)
        .service("app-1", "job", &[]);
    assert_eq!(engine.companions(home.path(), "init --dry-run"), "app-1");
}

#[tokio::test]
async fn the_note_with_companions_is_written_and_read_as_its_golden_file() {
    let temp = tempfile::tempdir().unwrap();
    let (home, note) = (temp.path(), temp.path().join(STORE).join("found.toml"));
    let golden = include_str!("../../../testdata/companions/found.toml").replace("/HOME", home.to_str().unwrap());
    shop().document(home, "list --with-data db");
    assert_eq!(fs::read_to_string(&note).unwrap(), golden);

    // The engine is gone, so the note is all that there is.
    let located = kbo::discovery::locate(&kbo::discovery::Choice::File(note))
        .await
        .unwrap();
    assert!(located.config.discovered.as_ref().unwrap().unasked.is_empty());
    assert!(located.clone().without_data(&["worker".to_owned()]).is_err());
    let located = located.without_data(&["db".to_owned()]).unwrap();
    let (cluster, found) = (located.config.cluster, located.config.discovered.unwrap());
    assert_eq!(Vec::from_iter(found.unasked.values()), ["db"]);
    for (needed, expected) in [(None, "worker-1"), (Some("db-1"), "admin-1 db-1/var/lib/db worker-1")] {
        let stack = found.narrow(&cluster, needed.map(|name| name.parse().unwrap()).as_slice());
        let mut shown = Vec::from_iter(
            stack
                .companions()
                .iter()
                .map(|one| format!("{}{}", one.name, one.data.concat())),
        );
        shown.sort();
        assert_eq!(shown.join(" "), expected);
    }
}
