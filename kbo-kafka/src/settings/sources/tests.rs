//! Combinations of files, environments and commands, and the resulting Kafka configuration.

use std::sync::Arc;

use super::super::config::{Endpoint, NodeKafkaConfig};
use super::super::surroundings::EngineFiles;
use super::*;

const BROKER: &str = "process.roles=broker\nnode.id=4\nlisteners=PLAINTEXT://:9092,SSL://[::1]:9093\n\
    advertised.listeners=PLAINTEXT://b4.example:19092\ncontroller.listener.names=controller\n\
    controller.quorum.voters=1@c1:9093,2@c2:9094,junk\ncontroller.quorum.bootstrap.servers=c1:9093,c2:9093\n\
    listener.security.protocol.map=controller:SSL, PLAINTEXT:PLAINTEXT,SSL:SSL\nlog.dirs=/d1, /d2\n\
    inter.broker.listener.name=PLAINTEXT\n";

fn dir_with(files: &[(&str, &str)]) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    for (name, text) in files {
        let path = dir.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }
    dir
}

fn env(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
    pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect()
}

fn around(dir: Option<&Path>, env: &[(String, String)]) -> Surroundings {
    Surroundings {
        config_dir: dir.map(Path::to_owned),
        env: env.to_vec(),
        locate: Arc::new(|_| None),
        lent: EngineFiles::default(),
    }
}

fn read(dir: Option<&Path>, env: &[(String, String)], command: &[String]) -> Result<NodeKafkaConfig, NodeError> {
    let process = Process {
        command: command.to_vec(),
        working_dir: "/opt/kafka".to_owned(),
    };
    NodeKafkaConfig::read(&around(dir, env), &process)
}

/// A container with a mount at `/m`. The engine provides its other files.
fn within(
    dir: &Path,
    env: &[(String, String)],
    command: &[String],
    inside: &[(&str, &str)],
) -> Result<NodeKafkaConfig, NodeError> {
    let mount = dir.to_owned();
    let around = Surroundings {
        locate: Arc::new(move |path| Some(mount.join(Path::new(path).strip_prefix("/m").ok()?))),
        lent: EngineFiles::by_engine(),
        ..around(None, env)
    };
    let process = Process {
        command: command.to_vec(),
        working_dir: "/opt/kafka".to_owned(),
    };
    loop {
        let config = NodeKafkaConfig::read(&around, &process);
        let wanted = around.lent.wanted();
        if wanted.is_empty() {
            return config;
        }
        for path in wanted {
            let found = inside.iter().find(|(known, _)| *known == path);
            around.lent.lend(&path, found.map(|(_, text)| text.as_bytes().to_vec()));
        }
    }
}

fn command(words: &[&str]) -> Vec<String> {
    words.iter().map(|w| (*w).to_owned()).collect()
}

fn endpoint(name: &str, host: &str, port: u16) -> Endpoint {
    Endpoint {
        name: name.to_owned(),
        host: host.to_owned(),
        port,
    }
}

#[test]
fn every_key_is_understood() {
    let dir = dir_with(&[("server.properties", BROKER)]);
    let config = read(Some(dir.path()), &[], &[]).unwrap();
    assert!(config.is_broker && !config.is_controller);
    assert_eq!(config.node_id, Some(4));
    assert_eq!(
        config.listeners,
        [endpoint("PLAINTEXT", "", 9092), endpoint("SSL", "::1", 9093)]
    );
    assert_eq!(config.advertised, [endpoint("PLAINTEXT", "b4.example", 19092)]);
    assert_eq!(config.controller_listener_names, ["CONTROLLER"]);
    assert_eq!(
        config.protocol_map.unwrap()[0],
        ("CONTROLLER".to_owned(), "SSL".to_owned())
    );
    assert_eq!(config.voters, [(1, "c1".to_owned(), 9093), (2, "c2".to_owned(), 9094)]);
    assert_eq!(config.bootstrap_servers.len(), 2);
    assert_eq!(config.log_dirs, ["/d1", "/d2"]);
    assert_eq!(config.inter_broker_listener_name.as_deref(), Some("PLAINTEXT"));
}

/// Like Java's `Properties.load` with a stream.
#[test]
fn a_file_is_read_byte_by_byte() {
    let dir = dir_with(&[("server.properties", &format!("{BROKER}ssl.key.password=p\u{e4}\n"))]);
    let config = read(Some(dir.path()), &[], &[]).unwrap();
    assert_eq!(config.own.get("ssl.key.password"), Some("p\u{c3}\u{a4}"));
}

#[test]
fn the_file_named_in_the_command_comes_first_and_outranks_the_environment() {
    let dir = dir_with(&[
        ("server.properties", BROKER),
        ("mine.properties", "process.roles=controller\nnode.id=1"),
    ]);
    let command = command(&[
        "sh",
        "-c",
        "exec java -Dlog4j.configuration=file:/x/log4j.properties kafka.Kafka '/etc/kafka/mine.properties' --override node.id=9",
    ]);
    let config = read(Some(dir.path()), &env(&[("KAFKA_PROCESS_ROLES", "broker")]), &command).unwrap();
    assert!(config.is_controller && !config.is_broker);
    assert_eq!(config.node_id, Some(9));
    assert_eq!(config.source.unwrap(), dir.path().join("mine.properties"));
}

#[test]
fn the_parent_folder_in_the_command_tells_files_of_one_name_apart() {
    let dir = dir_with(&[
        ("server.properties", "process.roles=broker\nnode.id=1"),
        ("kraft/server.properties", "process.roles=broker,controller\nnode.id=2"),
    ]);
    let config = read(
        Some(dir.path()),
        &[],
        &command(&["bin/kafka-server-start.sh", "/opt/kafka/config/kraft/server.properties"]),
    );
    assert_eq!(config.unwrap().node_id, Some(2));
}

#[test]
fn a_kraft_file_is_found_behind_a_zookeeper_sample() {
    let dir = dir_with(&[
        ("server.properties", "broker.id=0\nzookeeper.connect=localhost:2181"),
        ("kraft/server.properties", "process.roles=broker,controller\nnode.id=2"),
    ]);
    assert_eq!(read(Some(dir.path()), &[], &[]).unwrap().node_id, Some(2));
}

#[test]
fn a_single_file_of_any_name_is_found_and_of_several_none() {
    let dir = dir_with(&[
        ("node7.properties", "process.roles=broker\nnode.id=7"),
        ("log4j.properties", "x=y"),
    ]);
    assert_eq!(read(Some(dir.path()), &[], &[]).unwrap().node_id, Some(7));
    std::fs::write(dir.path().join("node8.properties"), "node.id=8").unwrap();
    let error = read(Some(dir.path()), &[], &[]).unwrap_err();
    assert!(
        error.message.contains("node7.properties") && error.message.contains("node8.properties"),
        "{error}"
    );
}

#[test]
fn the_environment_of_the_images_overlays_the_file() {
    let dir = dir_with(&[("server.properties", BROKER)]);
    let vars = env(&[
        ("KAFKA_LISTENERS", "PLAINTEXT://0.0.0.0:29092"),
        ("KAFKA_CFG_NODE_ID", "12"),
        ("PATH", "/bin"),
    ]);
    let config = read(Some(dir.path()), &vars, &[]).unwrap();
    assert_eq!(config.listeners, [endpoint("PLAINTEXT", "0.0.0.0", 29092)]);
    assert_eq!(config.node_id, Some(12));
}

#[test]
fn the_environment_alone_is_enough() {
    let vars = env(&[("KAFKA_PROCESS_ROLES", "broker,controller"), ("KAFKA_NODE_ID", "1")]);
    let config = read(None, &vars, &[]).unwrap();
    assert!(config.is_broker && config.is_controller);
    assert_eq!(config.listeners, [endpoint("PLAINTEXT", "", 9092)]);
}

#[test]
fn underscores_become_what_the_images_make_of_them() {
    let keys = env_properties(&env(&[("KAFKA_A_B", "1"), ("KAFKA_A__B", "2"), ("KAFKA_A___B", "3")]));
    let expected = [("a.b", "1"), ("a_b", "2"), ("a-b", "3")];
    assert_eq!(
        keys,
        expected
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .into_iter()
            .collect()
    );
}

#[test]
fn a_missing_or_wrong_key_is_named() {
    let error = read(None, &[], &[]).unwrap_err();
    assert!(
        error.message.contains("process.roles") && error.hint.is_some(),
        "{error}"
    );
    let vars = env(&[("KAFKA_PROCESS_ROLES", "broker"), ("KAFKA_LISTENERS", "nonsense")]);
    let error = read(None, &vars, &[]).unwrap_err();
    assert!(
        error.message.contains("listeners") && error.message.contains("nonsense"),
        "{error}"
    );
}

#[test]
fn zookeeper_is_recognised() {
    let error = read(None, &env(&[("KAFKA_ZOOKEEPER_CONNECT", "z:2181")]), &[]).unwrap_err();
    assert!(error.message.contains("runs with ZooKeeper, and kbo needs KRaft"));
}

const PROVIDERS: &str = "process.roles=broker\nconfig.providers=env,file,dir,vault\n\
    config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider\n\
    config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider\n\
    config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider\n\
    config.providers.vault.class=com.example.VaultConfigProvider\n";

#[test]
fn what_config_providers_keep_counts_for_every_key() {
    let dir = dir_with(&[
        (
            "node.properties",
            &format!(
                "{PROVIDERS}node.id=${{env:NODE_ID}}\nlisteners=PLAINTEXT://:${{dir:/m/ports:plain}},SSL://:9093\n\
                 advertised.listeners=PLAINTEXT://${{env:HOST_NAME}}:${{env:EXT_PORT}}\nlog.dirs=${{file:/m/node.conf:dirs}},/c\n\
                 ssl.client.auth=${{file:/run/secrets/tls:auth}}\nmetadata.log.dir=/d/${{env:NODE_ID}}\n\
                 ssl.key.password=${{env:PASSWORD}}\n"
            ),
        ),
        ("ports/plain", "19092\n"),
        ("node.conf", "dirs=/a,/b"),
    ]);
    let vars = env(&[
        ("NODE_ID", "7"),
        ("HOST_NAME", "b7.example"),
        ("EXT_PORT", "29092"),
        ("PASSWORD", "hunter2"),
    ]);
    let command = command(&["bin/kafka-server-start.sh", "/m/node.properties"]);
    let config = within(dir.path(), &vars, &command, &[("/run/secrets/tls", "auth=required")]).unwrap();
    assert_eq!(config.node_id, Some(7));
    assert_eq!(config.listeners[0].port, 19092);
    assert_eq!(config.advertised, [endpoint("PLAINTEXT", "b7.example", 29092)]);
    assert_eq!(config.log_dirs, ["/a", "/b", "/c"]);
    assert_eq!(config.own.get("ssl.client.auth"), Some("required"));
    assert_eq!(config.own.get("metadata.log.dir"), Some("/d/7"));
    // Secrets are only resolved when they are needed.
    assert_eq!(config.own.get("ssl.key.password"), Some("${env:PASSWORD}"));
}

#[test]
fn what_a_provider_does_not_give_is_named_where_it_is_needed_only() {
    let read = |more: &str| {
        let dir = dir_with(&[("server.properties", &format!("{PROVIDERS}{more}"))]);
        read(Some(dir.path()), &[], &[])
    };
    let error = read("node.id=${env:NODE_ID}").unwrap_err();
    assert!(
        error.message.contains("node.id in") && error.message.contains("no variable NODE_ID"),
        "{error}"
    );
    let error = read("node.id=${vault:kafka:id}").unwrap_err();
    assert!(error.message.contains("VaultConfigProvider"), "{error}");
    let config = read(
        "node.id=1\nadvertised.listeners=SSL://${vault:kafka:host}:9093,PLAINTEXT://b:1\nlisteners=SSL://${vault:kafka:ip}:9093",
    );
    let config = config.unwrap();
    assert_eq!(config.advertised, [endpoint("PLAINTEXT", "b", 1)]);
    assert_eq!(config.listeners, [endpoint("SSL", "", 9093)]);
}

#[test]
fn a_relative_file_is_found_from_where_the_process_starts() {
    let inside = [
        (
            "/opt/kafka/config/server.properties",
            "process.roles=broker,controller\nnode.id=1",
        ),
        (
            "/opt/kafka/config/prod/node.properties",
            "process.roles=broker\nnode.id=4",
        ),
    ];
    let dir = dir_with(&[]);
    let start = |file: &str| {
        let command = command(&["bin/kafka-server-start.sh", file, "--override=log.dirs=/x"]);
        within(dir.path(), &[], &command, &inside)
    };
    let config = start("config/prod/node.properties").unwrap();
    assert_eq!((config.node_id, config.log_dirs), (Some(4), vec!["/x".to_owned()]));
    assert_eq!(start("./config/../config/server.properties").unwrap().node_id, Some(1));
    // The image's default file must not replace the missing one.
    assert!(start("config/none.properties").is_err());
}

#[test]
fn a_file_that_is_mounted_alone_is_found_without_a_configuration_directory() {
    let dir = dir_with(&[
        ("k1.properties", "process.roles=broker\nnode.id=4"),
        ("k2.properties", "process.roles=broker\nnode.id=5"),
    ]);
    let mount = dir.path().join("k2.properties");
    let around = Surroundings {
        locate: Arc::new(move |path| (path == "/mnt/shared/config/server.properties").then(|| mount.clone())),
        // Other files in the same directory belong to other nodes.
        ..around(Some(dir.path()), &[])
    };
    assert_eq!(
        NodeKafkaConfig::read(&around, &Process::default()).unwrap().node_id,
        Some(5)
    );
}
