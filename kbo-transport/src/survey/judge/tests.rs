//! Containers in the engine's format, together with the files they contain.

use serde_json::{Value, json};

use super::super::read;
use super::*;

/// A running container. Mounts have the form `/on/node:/in/container`.
fn container(name: &str, image: &str, command: &[&str], environment: &[&str], mounts: &[&str]) -> Value {
    let mounts = mounts.iter().map(|mount| mount.split_once(':').unwrap());
    let mounts: Vec<Value> = mounts
        .map(|(source, target)| json!({ "Type": "bind", "Source": source, "Destination": target, "RW": true }))
        .collect();
    json!({
        "Id": name, "Name": format!("/{name}"),
        "State": { "Status": "running", "Running": true },
        "Config": { "Image": image, "Hostname": name, "WorkingDir": "/opt/kafka", "Env": environment, "Cmd": command },
        "Mounts": mounts,
    })
}

fn seen(inspected: &Value) -> InspectedContainer {
    read::seen(serde_json::from_value(inspected.clone()).unwrap())
}

/// Uses Kafka 4's default file in the image, which defines node 1.
fn judged_with(seen: &InspectedContainer, files: &[(&str, &str)]) -> Result<Surveyed, String> {
    let lent = EngineFiles::by_engine();
    let own = (
        "/opt/kafka/config/server.properties",
        "process.roles=broker,controller\nnode.id=1\nlog.dirs=/tmp/x\n",
    );
    loop {
        let judged = node(seen, &lent);
        let wanted = lent.wanted();
        if wanted.is_empty() {
            return judged.map_err(|error| error.to_string());
        }
        for path in wanted {
            let found = files.iter().chain([&own]).find(|(known, _)| *known == path);
            lent.lend(&path, found.map(|(_, text)| text.as_bytes().to_vec()));
        }
    }
}

fn judged(inspected: &Value, files: &[(&str, &str)]) -> Result<Surveyed, String> {
    judged_with(&seen(inspected), files)
}

fn places(node: &Surveyed) -> Vec<(&str, Option<&str>)> {
    node.data
        .iter()
        .map(|place| (place.in_container.as_str(), place.on_node.as_deref()))
        .collect()
}

const RUN: &[&str] = &["/__cacert_entrypoint.sh", "/etc/kafka/docker/run"];

#[test]
fn the_file_that_the_command_names_says_what_the_node_is() {
    let command = ["/usr/bin/kafka-server-start", "/etc/kafka/kraft.properties"];
    let mounts = [
        "/data/cluster/config/kraft.properties:/etc/kafka/kraft.properties",
        "/data/cluster/data:/var/lib/kafka/data",
        "/meta:/var/lib/kafka/data/meta/",
    ];
    let text = "process.roles=broker\nnode.id=4\nlog.dirs=/var/lib/kafka/data/a, /var/lib/kafka/data/b/\nmetadata.log.dir=/var/lib/kafka/data/meta\n";
    let broker = container("kafka-broker-1", "registry/x:1", &command, &[], &mounts);
    let node = judged(&broker, &[("/etc/kafka/kraft.properties", text)]).unwrap();
    assert_eq!((node.role, node.node_id), (Role::Broker, Some(4)));
    assert_eq!(
        places(&node),
        [
            ("/var/lib/kafka/data/a", Some("/data/cluster/data/a")),
            ("/var/lib/kafka/data/b", Some("/data/cluster/data/b")),
            ("/var/lib/kafka/data/meta", Some("/meta")),
        ]
    );
    assert!(node.config_is_one_file);
    let config = node.config.unwrap();
    assert_eq!(
        config.on_node.as_deref(),
        Some("/data/cluster/config"),
        "the file is mounted alone"
    );
    assert_eq!(node.properties.as_deref(), Some("kraft.properties"));
}

#[test]
fn the_environment_does_where_no_file_is_named_and_its_secrets_show_nowhere() {
    let environment = [
        "KAFKA_PROCESS_ROLES=broker,controller",
        "KAFKA_NODE_ID=7",
        "KAFKA_LOG_DIRS=/var/lib/kafka/data",
        "KAFKA_SASL_JAAS_CONFIG=hunter2",
    ];
    let mounts = ["/var/lib/docker/volumes/v/_data:/var/lib/kafka"];
    let mut stopped = container("k", "apache/kafka:4.1.1", RUN, &environment, &mounts);
    stopped["State"] = json!({ "Status": "exited", "Running": false });
    let node = judged(&stopped, &[]).unwrap();
    assert_eq!(
        (node.role, node.node_id, node.config.clone()),
        (Role::Combined, Some(7), None)
    );
    assert_eq!(
        places(&node),
        [("/var/lib/kafka/data", Some("/var/lib/docker/volumes/v/_data/data"))]
    );
    assert!(node.warnings.iter().any(|warning| warning.contains("is not running")));
    assert!(!format!("{node:?}").contains("hunter2"));
}

#[test]
fn what_only_looks_like_kafka_is_left_out_with_the_reason() {
    let why = |name: &str, image: &str, command: &[&str]| {
        judged(&container(name, image, command, &[], &[]), &[]).unwrap_err()
    };
    assert!(why("kafka", "postgres:18", &["docker-entrypoint.sh", "postgres"]).contains("not Kafka"));
    assert!(
        why(
            "ui",
            "provectuslabs/kafka-ui",
            &["/bin/sh", "-c", "java $JAVA_OPTS -jar kafka-ui-api.jar"]
        )
        .contains("java")
    );
    assert!(why("kbo-helper-k-1", "apache/kafka", RUN).contains("kbo"));
    assert!(why("k.kbo-20261122T030000Z", "apache/kafka", RUN).contains("set aside"));
    let old = container(
        "zk",
        "cp-kafka",
        &["kafka-server-start", "/etc/kafka/server.properties"],
        &[],
        &[],
    );
    let text = judged(&old, &[("/etc/kafka/server.properties", "broker.id=1\n")]).unwrap_err();
    assert!(text.contains("not a KRaft node"), "{text}");
}

/// Other containers often share the nodes' environment through an anchor in the compose file.
#[test]
fn containers_of_the_image_that_run_something_else_are_left_out_by_what_they_run() {
    let shared = [
        "KAFKA_PROCESS_ROLES=broker,controller",
        "KAFKA_NODE_ID=1",
        "KAFKA_LOG_DIRS=/data",
    ];
    let cases: [(&str, &[&str], &str); 9] = [
        (
            "apache/kafka:4.1.1",
            &["/__cacert_entrypoint.sh", "/opt/kafka/bin/kafka-topics.sh", "--create"],
            "kafka-topics.sh",
        ),
        (
            "apache/kafka:4.1.1",
            &["bin/connect-distributed.sh", "config/connect.properties"],
            "connect-distributed.sh",
        ),
        (
            "apache/kafka:4.1.1",
            &["bin/connect-mirror-maker.sh", "/mm2.properties"],
            "connect-mirror-maker.sh",
        ),
        (
            "apache/kafka:4.1.1",
            &["sh", "-c", "bin/kafka-storage.sh format -t x -c /c/server.properties"],
            "kafka-storage.sh",
        ),
        ("apache/kafka:4.1.1", &["/s/topics.sh"], "kafka-topics.sh"),
        ("apache/kafka:4.1.1", &["bash"], "bash"),
        ("apache/kafka:4.1.1", &["sleep", "infinity"], "sleep"),
        (
            "confluentinc/cp-kafka:8.0.0",
            &["schema-registry-start", "/c/sr.properties"],
            "schema-registry-start",
        ),
        (
            "sha256:4f5c0",
            &["bin/kafka-console-consumer.sh", "--topic", "a"],
            "kafka-console-consumer.sh",
        ),
    ];
    let files = [(
        "/s/topics.sh",
        "#!/bin/sh\n/opt/kafka/bin/kafka-topics.sh --create --topic a\n",
    )];
    for (image, command, program) in cases {
        for environment in [&shared[..], &[]] {
            let why = judged(&container("k", image, command, environment, &[]), &files).unwrap_err();
            assert_eq!(why, format!("it runs {program}, not Kafka's server"), "{command:?}");
        }
    }
    let registry = ["COMPONENT=schema-registry", "SCHEMA_REGISTRY_HOST_NAME=sr"];
    let why = judged(
        &container("sr", "mirror/kafka/sr", &["/etc/confluent/docker/run"], &registry, &[]),
        &[],
    );
    assert!(why.unwrap_err().contains("schema-registry"));
}

#[test]
fn a_program_of_somebodys_own_is_judged_by_what_comes_of_it() {
    let mut own = seen(&container(
        "k",
        "mirror/broker",
        &["/launcher"],
        &["KAFKA_PROCESS_ROLES=broker"],
        &[],
    ));
    let why = |seen: &InspectedContainer| judged_with(seen, &[]).map(|node| node.node_id);
    own.processes = vec![
        "/launcher".to_owned(),
        "java -cp /x kafka.Kafka config/node.properties --override node.id=5".to_owned(),
    ];
    let files = [("/opt/kafka/config/node.properties", "process.roles=broker\nnode.id=4")];
    assert_eq!(judged_with(&own, &files).unwrap().node_id, Some(5));
    own.processes.pop();
    assert!(why(&own).unwrap_err().contains("launcher"));
    // A stopped container has no processes to check, so its environment decides.
    own.processes.clear();
    assert!(why(&own).is_ok());
    own.environment.clear();
    own.image = "mirror/kafka".to_owned();
    assert!(why(&own).unwrap_err().contains("launcher"));
}

#[test]
fn a_relative_file_is_the_one_below_the_working_directory() {
    let files = [
        (
            "/opt/kafka/config/kraft/server.properties",
            "process.roles=broker\nnode.id=4\nlog.dirs=data/logs\n",
        ),
        (
            "/opt/kafka/config/prod/node.properties",
            "process.roles=controller\nnode.id=9\n",
        ),
    ];
    let node = |command: &[&str]| {
        judged(
            &container("k", "apache/kafka:4.1.1", command, &[], &["/srv/k:/opt/kafka/data"]),
            &files,
        )
    };
    let broker = node(&["bin/kafka-server-start.sh", "config/kraft/server.properties"]).unwrap();
    assert_eq!(broker.node_id, Some(4));
    assert_eq!(places(&broker), [("/opt/kafka/data/logs", Some("/srv/k/logs"))]);
    assert_eq!(
        node(&["bin/kafka-server-start.sh", "config/prod/node.properties"])
            .unwrap()
            .node_id,
        Some(9)
    );
    assert_eq!(
        node(&[
            "sh",
            "-c",
            "cd config/prod && exec kafka-server-start.sh node.properties"
        ])
        .unwrap()
        .node_id,
        Some(9)
    );
    // The image's default file must not replace the missing one.
    let why = node(&["bin/kafka-server-start.sh", "config/none.properties"]).unwrap_err();
    assert!(why.contains("/opt/kafka/config/none.properties"), "{why}");
}

#[test]
fn overrides_and_config_providers_count() {
    let text = "process.roles=broker\nnode.id=${env:NODE_ID}\nlog.dirs=${file:/run/secrets/dirs:logs}\nconfig.providers=env,file\n\
                config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider\n\
                config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider\n";
    let files = [
        ("/c/server.properties", text),
        ("/run/secrets/dirs", "logs=/data/a,/data/b"),
    ];
    let node = |more: &[&str]| {
        let command = [&["kafka-server-start.sh", "/c/server.properties"], more].concat();
        judged(&container("k", "x", &command, &["NODE_ID=12"], &["/srv:/data"]), &files).unwrap()
    };
    let plain = node(&[]);
    assert_eq!(plain.node_id, Some(12));
    assert_eq!(
        places(&plain),
        [("/data/a", Some("/srv/a")), ("/data/b", Some("/srv/b"))]
    );
    for more in [
        &["--override", "node.id=3", "--override", "log.dirs=/data"][..],
        &["--override=node.id=3", "--override=log.dirs=/data"],
    ] {
        let node = node(more);
        assert_eq!((node.node_id, places(&node)), (Some(3), vec![("/data", Some("/srv"))]));
    }
}

#[test]
fn an_image_by_digest_or_from_a_mirror_is_known_by_its_start_script() {
    for image in ["sha256:4f5c0a", "registry.local/base/broker@sha256:4f5c0a"] {
        let apache = container(
            "k",
            image,
            RUN,
            &[],
            &["/srv/conf:/mnt/shared/config", "/srv/data:/data"],
        );
        let files = [(
            "/mnt/shared/config/server.properties",
            "process.roles=broker\nnode.id=4\nlog.dirs=/data",
        )];
        assert_eq!(judged(&apache, &files).unwrap().node_id, Some(4));
        let roles = ["KAFKA_PROCESS_ROLES=broker", "KAFKA_NODE_ID=4", "COMPONENT=kafka"];
        let confluent = container(
            "k",
            image,
            &["/etc/confluent/docker/run"],
            &roles,
            &["/srv:/var/lib/kafka/data"],
        );
        assert_eq!(
            places(&judged(&confluent, &[]).unwrap()),
            [("/var/lib/kafka/data", Some("/srv"))]
        );
    }
}

#[test]
fn a_file_beside_the_data_is_no_configuration_directory() {
    let files = [(
        "/mnt/shared/config/server.properties",
        "process.roles=broker\nnode.id=4\nlog.dirs=/var/lib/kafka/data",
    )];
    let node = |mounts: &[&str]| judged(&container("k1", "apache/kafka", RUN, &[], mounts), &files).unwrap();
    let beside = node(&[
        "/srv/kafka/server.properties:/mnt/shared/config/server.properties",
        "/srv/kafka:/var/lib/kafka",
    ]);
    let apart = node(&["/srv/conf:/mnt/shared/config", "/srv/kafka:/var/lib/kafka"]);
    // The directory of the compose file, which also contains a neighbour's data.
    let neighbours = node(&[
        "/srv/server.properties:/mnt/shared/config/server.properties",
        "/data:/var/lib/kafka",
    ]);
    let mut nodes = [beside, apart, neighbours];
    keep_apart(&mut nodes);
    let configs = nodes
        .each_ref()
        .map(|node| node.config.as_ref().and_then(|place| place.on_node.as_deref()));
    assert_eq!(configs, [None, Some("/srv/conf"), None]);
    let warning = nodes[0].warnings.last().unwrap();
    assert!(
        warning.contains("server.properties is in /srv/kafka") && warning.contains("/srv/kafka/data"),
        "{warning}"
    );
}

#[test]
fn log_dirs_confirm_the_identity_or_contradict_it() {
    let broker = container(
        "k",
        "apache/kafka",
        &[],
        &["KAFKA_PROCESS_ROLES=broker", "CLUSTER_ID=kafka-cluster-1"],
        &[],
    );
    let fresh = judged(&broker, &[]).unwrap();
    let meta = |id, cluster: &str| MetaProperties {
        cluster_id: cluster.parse().ok(),
        node_id: Some(id),
        directory_id: None,
    };
    let (one, two) = ("AkU3OEVBNTcwNTJENDM2Qg", "BkU3OEVBNTcwNTJENDM2Qg");
    let mut node = Surveyed {
        service: None,
        node_id: None,
        ..fresh.clone()
    };
    identify(
        &mut node,
        &[("/a".to_owned(), meta(3, one)), ("/b".to_owned(), meta(4, two))],
    );
    assert_eq!((node.node_id, node.cluster_id.as_deref()), (Some(3), Some(one)));
    assert!(node.warnings.iter().any(|warning| warning.contains(two)));
    assert!(node.warnings.iter().any(|warning| warning.contains("node 4")));
    let mut unformatted = fresh;
    identify(&mut unformatted, &[]);
    assert_eq!(unformatted.cluster_id.as_deref(), Some("kafka-cluster-1"));
}

#[test]
fn the_sample_in_apaches_image_does_not_count_where_variables_will_replace_it() {
    let log_dir = |environment: &[&str], head: &str| {
        let text = format!("{head}\nprocess.roles=broker,controller\nnode.id=1\nlog.dirs=/tmp/of-the-file\n");
        let container = container("k", "apache/kafka", RUN, environment, &[]);
        let node = judged(&container, &[("/opt/kafka/config/server.properties", &text)]).unwrap();
        node.data[0].in_container.clone()
    };
    let (variables, licence) = (["KAFKA_PROCESS_ROLES=broker,controller"], "# Licensed to the Apache");
    assert_eq!(log_dir(&variables, licence), "/tmp/kafka-logs");
    assert_eq!(log_dir(&variables, ""), "/tmp/of-the-file", "the script has written it");
    assert_eq!(log_dir(&[], licence), "/tmp/of-the-file");
}
