//! Designs of copies, from a backup of a controller and two brokers on three machines.

use std::collections::BTreeMap;

use kbo_archive::topics::Files;
use kbo_core::inventory::{Dataset, Role};
use kbo_core::manifest::{BackupKind, Manifest, NodeRecord};
use serde_json::{Value, json};

use super::Onto;
use super::design::Design;
use super::original::{Contents, MetadataLog, TextFiles, electable};

const ID: &str = "AkU3OEVBNTcwNTJENDM2Qg";
const NODES: [(&str, &str); 3] = [("c1", "controller"), ("b1", "broker"), ("b2", "broker")];
const ORIGINAL: [&str; 3] = ["192.0.2.1", "192.0.2.2", "192.0.2.3"];
const OTHERS: [&str; 3] = ["198.51.100.1", "198.51.100.2", "198.51.100.3"];

/// A kbo.toml whose nodes are on these hosts, with their directories below `/srv/NAME`.
fn toml(name: &str, hosts: [&str; 3], more: &str) -> String {
    let mut text =
        format!("[cluster]\nname = '{name}'\n[storage]\ncold = '/cold'\n[ssh]\nssh_config = false\n{more}\n");
    for ((node, role), host) in NODES.into_iter().zip(hosts) {
        text.push_str(&format!(
            "[[node]]\nname = '{name}-{node}'\nrole = '{role}'\nhost = '{host}'\n\
             config = '/srv/{name}/{node}/config'\ndata = '/srv/{name}/{node}/data'\n"
        ));
    }
    text
}

struct Backup {
    manifest: Manifest,
    contents: Contents,
}

fn backup() -> Backup {
    let mut manifest = kbo_testing::manifest(&"20261124T030000Z".parse().unwrap(), BackupKind::Cluster, "prod");
    manifest.cluster_id = ID.parse().ok();
    let mut texts = vec![];
    for (((node, role), host), id) in NODES.into_iter().zip(ORIGINAL).zip(1..) {
        let binds = [
            format!("/srv/prod/{node}/config:/etc/kafka:ro"),
            format!("/srv/prod/{node}/data:/data"),
        ];
        let container = json!({
            "Config": {
                "Image": "apache/kafka:4.1.1", "Cmd": ["start", "/etc/kafka/server.properties"],
                "Env": [format!("CLUSTER_ID={ID}"), format!("KAFKA_OPTS=-Djava.rmi.server.hostname={host}")],
                "Labels": { "team": "data", "com.docker.compose.project": "prod" },
            },
            "HostConfig": { "NetworkMode": "host", "Binds": binds },
        });
        manifest.nodes.push(NodeRecord {
            name: format!("prod-{node}").parse().unwrap(),
            role: serde_json::from_value(json!(role)).unwrap(),
            node_id: Some(id),
            container: Some(container),
            kafka_version: None,
            clean_stop: None,
            degraded: false,
            left_out: vec![],
        });
        for dataset in ["config", "data"] {
            let archive = json!({
                "name": format!("prod-{node}.{dataset}.tar.zst"), "node": format!("prod-{node}"), "dataset": dataset,
                "size": 1, "sha256": "0".repeat(64), "raw_size": 1,
                "dirs": [{ "path": format!("/srv/prod/{node}/{dataset}"), "prefix": "" }],
            });
            manifest.archives.push(serde_json::from_value(archive).unwrap());
        }
        let port = if id == 1 { 9093 } else { 9092 };
        let properties = format!(
            "controller.quorum.voters=1@192.0.2.1:9093\nlisteners=A://:{port}\nadvertised.listeners=A://{host}:{port}\n\
             ssl.key.password=hunter2\n"
        );
        texts.push(BTreeMap::from([("server.properties".to_owned(), properties)]));
    }
    let log = MetadataLog::default();
    Backup {
        manifest,
        contents: Contents { texts, log },
    }
}

impl Backup {
    fn onto(&self, copy: &str) -> Design {
        self.designed(copy, false).unwrap()
    }

    fn designed(&self, copy: &str, new_id: bool) -> Result<Design, crate::Error> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, copy).unwrap();
        let onto = Onto::from_file(&file)?.new_cluster_id(new_id);
        let original = crate::setup::config::parse(&toml("prod", ORIGINAL, "")).unwrap();
        Design::of(&original, &self.manifest, &self.contents, &onto)
    }

    fn container(&mut self, at: usize) -> &mut Value {
        self.manifest.nodes[at].container.as_mut().unwrap()
    }
}

fn properties(design: &Design, node: &str) -> String {
    let changes = &design.changes[&(node.parse().unwrap(), Dataset::Config)];
    String::from_utf8(changes.files["server.properties"].clone()).unwrap()
}

fn body<'a>(design: &'a Design, node: &str) -> &'a Value {
    &design.bodies[&node.parse().unwrap()].0
}

#[track_caller]
fn assert_refused(design: &Design, why: &str) {
    let said: Vec<String> = design.findings.iter().map(|finding| finding.weighed()).collect();
    assert!(
        said.iter().any(|one| one.starts_with("refused") && one.contains(why)),
        "{said:#?}"
    );
}

#[test]
fn a_copy_on_other_machines_needs_no_map() {
    let design = backup().onto(&toml("test", OTHERS, ""));
    assert_eq!(design.findings, []);
    assert_eq!(
        properties(&design, "test-b2"),
        "controller.quorum.voters=1@198.51.100.1:9093\nlisteners=A://:9092\nadvertised.listeners=A://198.51.100.3:9092\n\
         ssl.key.password=hunter2\n"
    );
    let body = body(&design, "test-b2");
    let binds = json!(["/srv/test/b2/config:/etc/kafka:ro", "/srv/test/b2/data:/data"]);
    assert_eq!(body["HostConfig"]["Binds"], binds);
    assert_eq!(body["Env"][1], "KAFKA_OPTS=-Djava.rmi.server.hostname=198.51.100.3");
    assert_eq!(body["Labels"], json!({ "team": "data", "kbo.copy": "test" }));
    let node = &design.manifest.nodes[2];
    assert_eq!((node.name.as_str(), node.node_id), ("test-b2", Some(3)));
    assert!(!format!("{:?} {:?}", design.nodes, design.changes).contains("hunter2"));
}

#[test]
fn nodes_on_one_machine_are_refused_until_their_ports_are_mapped() {
    let one = [OTHERS[0]; 3];
    assert_refused(
        &backup().onto(&toml("test", one, "")),
        "port 9092 on 198.51.100.1 is taken by test-b1 of the clone",
    );
    let design = backup().onto(&toml("test", one, "[map.ports]\n'prod-b2:9092' = 9192\n9093 = 9193"));
    assert_eq!(design.findings, []);
    let expected = "voters=1@198.51.100.1:9193\nlisteners=A://:9192\nadvertised.listeners=A://198.51.100.1:9192\n";
    assert!(properties(&design, "test-b2").contains(expected));
    assert!(properties(&design, "test-b1").contains("A://198.51.100.1:9092"));
}

#[test]
fn a_copy_on_the_machines_of_its_original_shares_no_container_directory_or_port() {
    let itself = backup().onto(&toml("prod", ORIGINAL, ""));
    assert_refused(&itself, "the name and the store of the original");
    assert_refused(&itself, "the container prod-b1 on 192.0.2.2 is prod-b1 of the original");
    assert_refused(&itself, "it would write to /srv/prod/b1/data");
    let beside = backup().onto(&toml("test", ORIGINAL, ""));
    assert_refused(&beside, "server.properties would still name 192.0.2.1:9093");
    assert_refused(&beside, "port 9092 on 192.0.2.3 is taken by prod-b2 of the original");
    let moved = backup().onto(&toml("test", ORIGINAL, "[map.ports]\n9092 = 19092\n9093 = 19093"));
    assert_eq!(moved.findings, []);
}

#[test]
fn an_address_of_the_controllers_that_no_node_has_must_be_mapped() {
    let mut backup = backup();
    let file = backup.contents.texts[1].get_mut("server.properties").unwrap();
    file.push_str("controller.quorum.bootstrap.servers=quorum.example.org:9093\n");
    assert_refused(
        &backup.onto(&toml("test", OTHERS, "")),
        "would still name quorum.example.org:9093",
    );
    let design = backup.onto(&toml(
        "test",
        OTHERS,
        "[map.hosts]\n'quorum.example.org' = '198.51.100.1'",
    ));
    assert_eq!(design.findings, []);
}

#[test]
fn a_node_whose_controllers_are_configured_outside_the_backup_is_refused() {
    let mut backup = backup();
    backup.contents.texts[1].clear();
    assert_refused(
        &backup.onto(&toml("test", OTHERS, "")),
        "test-b1: the addresses of its controllers",
    );
}

#[test]
fn a_cluster_with_tiered_storage_is_refused() {
    let mut backup = backup();
    backup.container(1)["Config"]["Env"] = json!(["KAFKA_REMOTE_LOG_STORAGE_SYSTEM_ENABLE=true"]);
    assert_refused(
        &backup.onto(&toml("test", OTHERS, "")),
        "test-b1: it uses tiered storage",
    );
}

#[test]
fn what_the_copy_says_about_a_container_wins_but_may_not_name_the_original() {
    let more =
        "[map.images]\n'apache/kafka:4.1.1' = 'mirror/kafka:4.1.1'\n[defaults.broker.container]\nmemory = '1g'\n";
    let design = backup().onto(&toml("test", OTHERS, &format!("{more}image = 'apache/kafka:4.2.0'")));
    assert_eq!(body(&design, "test-c1")["Image"], "mirror/kafka:4.1.1");
    let broker = body(&design, "test-b1");
    assert_eq!(
        (&broker["Image"], &broker["HostConfig"]["Memory"]),
        (&json!("apache/kafka:4.2.0"), &json!(1 << 30))
    );
    assert_eq!(
        (&broker["Cmd"][0], &broker["HostConfig"]["NetworkMode"]),
        (&json!("start"), &json!("host"))
    );
    let stale = format!("{more}environment = {{ KAFKA_CONTROLLER_QUORUM_VOTERS = '1@192.0.2.1:9093' }}");
    assert_refused(
        &backup().onto(&toml("test", OTHERS, &stale)),
        "its container would still name 192.0.2.1:9093",
    );
}

#[test]
fn a_secret_that_the_backup_lacks_is_asked_for_by_name() {
    let mut backup = backup();
    backup.container(1)["Config"]["Env"] = json!(["KAFKA_SSL_KEY_PASSWORD=[redacted]"]);
    assert_refused(
        &backup.onto(&toml("test", OTHERS, "")),
        "secret values of: KAFKA_SSL_KEY_PASSWORD",
    );
    let given = "[defaults.container]\nenvironment = { KAFKA_SSL_KEY_PASSWORD = 'x' }";
    assert_eq!(backup.onto(&toml("test", OTHERS, given)).findings, []);
}

#[test]
fn published_ports_follow_their_listeners() {
    let mut backup = backup();
    let host = &mut backup.container(1)["HostConfig"];
    host["NetworkMode"] = json!("bridge");
    host["PortBindings"] = json!({
        "9092/tcp": [{ "HostIp": "192.0.2.2", "HostPort": "9092" }],
        "7071/tcp": [{ "HostIp": "", "HostPort": "7071" }],
    });
    let design = backup.onto(&toml("test", OTHERS, "[map.ports]\n9092 = 19092\n7071 = 17071"));
    let expected = json!({
        "19092/tcp": [{ "HostIp": "198.51.100.2", "HostPort": "19092" }],
        "7071/tcp": [{ "HostIp": "", "HostPort": "17071" }],
    });
    assert_eq!(body(&design, "test-b1")["HostConfig"]["PortBindings"], expected);
}

#[test]
fn machines_become_containers_of_one_engine() {
    let mut copy = "[cluster]\nname = 'test'\n[storage]\ncold = '/cold'\n[map.volumes]\n'/srv/prod' = '/tmp/test'\n\
                    [defaults]\ntransport = 'docker'\nconfig = '/etc/kafka'\ndata = '/data'\n[defaults.container]\nnetwork = 'test'\n"
        .to_owned();
    copy.extend(NODES.map(|(node, role)| format!("[[node]]\nname = '{node}'\nrole = '{role}'\n")));
    let design = backup().onto(&copy);
    assert_eq!(design.findings, []);
    assert!(
        properties(&design, "b1").contains("voters=1@c1:9093\nlisteners=A://:9092\nadvertised.listeners=A://b1:9092")
    );
    assert_eq!(body(&design, "b1")["HostConfig"]["Binds"][1], "/tmp/test/b1/data:/data");
}

#[test]
fn a_new_cluster_id_is_in_the_log_dirs_the_variables_and_the_manifest() {
    let design = backup().designed(&toml("test", OTHERS, ""), true).unwrap();
    let id = design.manifest.cluster_id.clone().unwrap();
    assert_ne!(id.as_str(), ID);
    assert_eq!(body(&design, "test-c1")["Env"][0], format!("CLUSTER_ID={id}"));
    assert_eq!(
        design.changes[&("test-c1".parse().unwrap(), Dataset::Data)].cluster_id,
        Some(id)
    );

    let with_id = toml("test", OTHERS, "").replace("[storage]", "id = 'q1Sh-9_ISia_zwGINzRvyQ'\n[storage]");
    let own = backup().designed(&with_id, true).unwrap().manifest.cluster_id;
    assert_eq!(own.unwrap().as_str(), "q1Sh-9_ISia_zwGINzRvyQ");
    assert!(backup().designed(&with_id, false).is_err());
}

#[test]
fn voters_on_disk_are_pinned_by_name_and_refused_by_address() {
    let with_voter = |host: &str, more: &str| {
        let mut backup = backup();
        backup.contents.log.voters.insert((1, (host.to_owned(), 9093)));
        backup.onto(&toml("test", OTHERS, more))
    };
    let design = with_voter("c1.example.org", "");
    assert_eq!(design.findings, []);
    assert_eq!(
        body(&design, "test-b2")["HostConfig"]["ExtraHosts"],
        json!(["c1.example.org:198.51.100.1"])
    );
    assert_refused(
        &with_voter("c1.example.org", "[map.ports]\n9093 = 9193"),
        "[map.ports] changes that port",
    );
    assert_refused(&with_voter("192.0.2.1", ""), "would join the original's quorum");
}

#[test]
fn combined_nodes_are_refused_if_a_leader_of_the_backup_has_only_an_address() {
    let mut backup = backup();
    backup
        .contents
        .log
        .brokers
        .insert((2, ("192.0.2.2".to_owned(), 9092), "A".to_owned()));
    backup.contents.log.leaders.insert(2);
    let design = backup.onto(&toml("test", OTHERS, ""));
    assert!(design.has_leaders && design.findings.is_empty());

    backup.manifest.nodes[0].role = Role::Combined;
    let combined = |name, hosts| toml(name, hosts, "").replace("'controller'", "'combined'");
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, combined("test", OTHERS)).unwrap();
    let (original, onto) = (
        crate::setup::config::parse(&combined("prod", ORIGINAL)),
        Onto::from_file(&file),
    );
    let design = Design::of(&original.unwrap(), &backup.manifest, &backup.contents, &onto.unwrap());
    assert_refused(&design.unwrap(), "could fetch records from the original");
}

#[test]
fn a_long_file_that_names_the_original_is_refused_unless_it_is_a_log_or_no_text() {
    let with = |path: &str, line: &str| {
        let (mut backup, mut files) = (backup(), TextFiles::default());
        let content = "# a comment\n".repeat(50_000) + line;
        if files.begin(path, content.len() as u64).unwrap() {
            content
                .as_bytes()
                .chunks(1 << 16)
                .for_each(|part| files.content(part).unwrap());
            files.end().unwrap();
        }
        backup.contents.texts[1].extend(files.found);
        backup.onto(&toml("test", OTHERS, ""))
    };
    let voters = "controller.quorum.voters=1@192.0.2.1:9093\n";
    assert_refused(
        &with("server.properties", voters),
        "its file server.properties names the original",
    );
    for (path, line) in [
        ("users.properties", "alice=1\n"),
        ("logs/server.log.1", voters),
        ("plugin.jar", "192.0.2.1:9093 \0"),
    ] {
        assert_eq!(with(path, line).findings, [], "{path}");
    }
}

#[test]
fn leaders_count_only_in_the_logs_of_controllers_that_can_be_elected() {
    let stopped_first = [((3, 90), [1, 2].into()), ((4, 120), [].into()), ((4, 121), [].into())];
    assert_eq!(electable(&stopped_first), [].into());
    let long_but_old = [((3, 200), [1].into()), ((4, 120), [2].into()), ((4, 121), [3].into())];
    assert_eq!(electable(&long_but_old), [2, 3].into());
}

#[test]
fn nodes_pair_by_the_map_before_their_order_and_none_may_be_left_over() {
    let design = backup().onto(&toml("test", OTHERS, "[map.nodes]\nprod-b2 = 'test-b1'"));
    let pairs: Vec<(&str, &str)> = design
        .nodes
        .iter()
        .map(|node| (node.of.as_str(), node.node.as_str()))
        .collect();
    assert_eq!(
        pairs,
        [("prod-c1", "test-c1"), ("prod-b1", "test-b2"), ("prod-b2", "test-b1")]
    );
    let more = toml("test", OTHERS, "") + "[[node]]\nname = 'b3'\nrole = 'broker'\nhost = '198.51.100.4'\ndata = '/d'";
    let error = backup().designed(&more, false).err().unwrap();
    assert_eq!(error.message, "the backup has no broker for the node b3 of test");
}

#[test]
fn a_copy_shares_no_repository_and_no_folder_of_keystores_with_its_original() {
    let config = |cold: &str, more: &str| {
        let storage = format!("cold = '{cold}'\nrepository = '/repository'\npassword_file = '/password'");
        crate::setup::config::parse(&toml("prod", ORIGINAL, more).replace("cold = '/cold'", &storage)).unwrap()
    };
    let certs = "[certs]\nsource = '/pems'\ndir = '/etc/certs'";
    let found = super::apart::on_the_centre(&config("/one", certs), &config("/other", certs));
    let found: Vec<String> = found.into_iter().map(|finding| finding.message).collect();
    assert!(
        found[0].contains("the name and the store") && found[1].contains("keystores would replace"),
        "{found:?}"
    );
}

#[test]
fn the_port_of_jmx_counts_in_the_network_of_the_machine() {
    let mut backup = backup();
    for at in [1, 2] {
        backup.container(at)["Config"]["Env"] = json!(["KAFKA_JMX_PORT=9101"]);
    }
    let (one, map) = ([OTHERS[0]; 3], "[map.ports]\n'prod-b2:9092' = 9192\n");
    assert_refused(
        &backup.onto(&toml("test", one, map)),
        "port 9101 on 198.51.100.1 is taken",
    );
    let design = backup
        .designed(&toml("test", one, &format!("{map}'prod-b2:9101' = 9102")), true)
        .unwrap();
    assert_eq!(design.findings, []);
    let id = format!("CLUSTER_ID={}", design.manifest.cluster_id.as_ref().unwrap());
    assert_eq!(body(&design, "test-b2")["Env"], json!([id, "KAFKA_JMX_PORT=9102"]));
}

#[test]
fn a_mount_that_the_backup_does_not_have_is_named() {
    let mut backup = backup();
    let binds = backup.container(1)["HostConfig"]["Binds"].as_array_mut().unwrap();
    binds.push(json!("/opt/jmx:/jmx:ro"));
    let findings = backup.onto(&toml("test", OTHERS, "")).findings;
    assert!(
        findings.len() == 1 && findings[0].message.contains("it mounts /opt/jmx"),
        "{findings:?}"
    );
}

#[test]
fn a_copy_leaves_companions_out_and_keeps_off_their_directories() {
    let (mut backup, file) = (backup(), tempfile::NamedTempFile::new().unwrap());
    let mut archive = backup.manifest.archives[0].clone();
    archive.node = "db".parse().unwrap();
    let db = kbo_core::manifest::CompanionRecord::new(archive.node.clone(), "db", "postgres");
    backup.manifest.companions.push(db);
    backup.manifest.archives.push(archive);
    let design = backup.onto(&toml("test", OTHERS, ""));
    assert_eq!(design.manifest.archives.len() + 1, backup.manifest.archives.len());
    assert!(design.findings[0].message.contains("are not copied"));

    std::fs::write(&file, toml("test", OTHERS, "")).unwrap();
    let db = "[[companion]]\nname = 'db'\nhost = '198.51.100.3'\ndata = '/srv/test/b2/data'";
    let original = crate::setup::config::parse(&toml("prod", ORIGINAL, db)).unwrap();
    let design = Design::of(
        &original,
        &backup.manifest,
        &backup.contents,
        &Onto::from_file(&file).unwrap(),
    );
    assert_refused(&design.unwrap(), "which db of the original uses");
}
