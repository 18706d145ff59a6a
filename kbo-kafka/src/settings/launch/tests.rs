//! Commands as they occur in real containers with Kafka images.

use super::*;

fn words(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}

fn launch_with(command: &[&str], environment: &[(&str, &str)], files: &[(&str, &str)]) -> Launch {
    let process = Process {
        command: words(command),
        working_dir: "/opt/kafka".to_owned(),
    };
    let environment: Vec<_> = (environment.iter())
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
        .collect();
    let file = |path: &str| {
        let found = files.iter().find(|(known, _)| *known == path);
        found.map(|(_, text)| (*text).to_owned())
    };
    Launch::of(&process, &environment, &file)
}

fn launch(command: &[&str]) -> Launch {
    launch_with(command, &[("HOSTNAME", "kafka-3"), ("CONF", "/conf")], &[])
}

fn other(name: &str) -> Starts {
    Starts::Other(name.to_owned())
}

/// Each command must start a server with this properties file.
fn assert_servers(found: &[(&[&str], &str)]) {
    for &(command, file) in found {
        let launch = launch(command);
        assert_eq!(
            (launch.starts, launch.files),
            (Starts::Server, words(&[file])),
            "{command:?}"
        );
    }
}

#[test]
fn a_server_is_found_behind_whatever_starts_it() {
    let found: [(&[&str], &str); 9] = [
        (
            &["/opt/kafka/bin/kafka-server-start.sh", "/c/a.properties"],
            "/c/a.properties",
        ),
        (
            &["bin/kafka-server-start.sh", "config/kraft/server.properties"],
            "/opt/kafka/config/kraft/server.properties",
        ),
        (
            &["kafka-server-start", "-daemon", "./../a.properties"],
            "/opt/a.properties",
        ),
        (
            &["/__cacert_entrypoint.sh", "bin/kafka-server-start.sh", "/c/node.conf"],
            "/c/node.conf",
        ),
        (
            &[
                "tini",
                "-g",
                "--",
                "gosu",
                "kafka",
                "kafka-server-start.sh",
                "/c/a.properties",
            ],
            "/c/a.properties",
        ),
        (
            &[
                "java",
                "-Xmx1G",
                "-Dlog4j.configuration=file:/x/log4j.properties",
                "kafka.Kafka",
                "/c/a.properties",
            ],
            "/c/a.properties",
        ),
        (
            &["bin/kafka-run-class.sh", "kafka.Kafka", "/c/a.properties"],
            "/c/a.properties",
        ),
        (
            &["/opt/kafka/kafka.Kafka", "start", "--config", "/c/a.properties"],
            "/c/a.properties",
        ),
        (
            &[
                "wait-for-it.sh",
                "kafka-topics:9092",
                "--",
                "kafka-server-start.sh",
                "/c/a.properties",
            ],
            "/c/a.properties",
        ),
    ];
    assert_servers(&found);
}

#[test]
fn a_server_is_found_in_the_command_of_a_shell() {
    let found: [(&[&str], &str); 5] = [
        (
            &["sh", "-c", "exec kafka-server-start.sh $CONF/a.properties"],
            "/conf/a.properties",
        ),
        (
            &[
                "/__cacert_entrypoint.sh",
                "bash",
                "-ec",
                "kafka-storage.sh format -t x -c /c/a.properties && kafka-server-start.sh /c/a.properties",
            ],
            "/c/a.properties",
        ),
        (
            &[
                "bash",
                "-o",
                "pipefail",
                "-c",
                "cd config/prod\n../../bin/kafka-server-start.sh a.properties",
            ],
            "/opt/kafka/config/prod/a.properties",
        ),
        (
            &[
                "su",
                "kafka",
                "-c",
                "bash -c 'kafka-server-start.sh \"/c/a.properties\"'",
            ],
            "/c/a.properties",
        ),
        (
            &[
                "sh",
                "-c",
                "kafka-server-start.sh /c/a.properties & sleep 9; kafka-topics.sh --create; wait",
            ],
            "/c/a.properties",
        ),
    ];
    assert_servers(&found);
}

#[test]
fn other_programs_of_the_image_are_told_by_name() {
    let found: [(&[&str], &str); 17] = [
        (
            &[
                "/opt/kafka/bin/kafka-topics.sh",
                "--create",
                "--topic",
                "kafka-server-start",
            ],
            "kafka-topics.sh",
        ),
        (
            &[
                "/__cacert_entrypoint.sh",
                "kafka-storage.sh",
                "format",
                "-c",
                "/c/a.properties",
            ],
            "kafka-storage.sh",
        ),
        (
            &["bin/connect-distributed.sh", "config/connect-distributed.properties"],
            "connect-distributed.sh",
        ),
        (
            &["connect-mirror-maker.sh", "/c/mm2.properties"],
            "connect-mirror-maker.sh",
        ),
        (
            &[
                "schema-registry-start",
                "/etc/schema-registry/schema-registry.properties",
            ],
            "schema-registry-start",
        ),
        (
            &[
                "sh",
                "-c",
                "cub kafka-ready -b kafka:9092 1 20 && kafka-topics --create --topic a",
            ],
            "kafka-topics",
        ),
        (
            &[
                "sh",
                "-c",
                "until kafka-topics.sh --list; do sleep 1; done; echo kafka-server-start.sh",
            ],
            "kafka-topics.sh",
        ),
        (&["bash"], "bash"),
        (
            &[
                "/bin/sh",
                "-c",
                "echo 'start it by kafka-server-start.sh'; sleep infinity",
            ],
            "sleep",
        ),
        (&["sleep", "infinity"], "sleep"),
        (&["tail", "-f", "/dev/null"], "tail"),
        (&["python3", "/topics.py"], "python3"),
        (&["java", "-jar", "kafka-ui.jar"], "java"),
        (
            &["java", "-cp", "/x", "org.apache.kafka.connect.cli.ConnectDistributed"],
            "org.apache.kafka.connect.cli.ConnectDistributed",
        ),
        (&["/opt/bitnami/scripts/schema-registry/run.sh"], "schema-registry"),
        (&["/opt/kafka/kafka_connect_run.sh"], "kafka_connect_run.sh"),
        (&["sh", "-c", "pgrep -f kafka-server-start"], "pgrep"),
    ];
    for (command, name) in found {
        assert_eq!(launch(command).starts, other(name), "{command:?}");
    }
}

#[test]
fn the_start_script_of_an_image_starts_what_the_image_is_for() {
    let starts = |command: &[&str], component: &str| launch_with(command, &[("COMPONENT", component)], &[]).starts;
    assert_eq!(
        starts(&["/__cacert_entrypoint.sh", "/etc/kafka/docker/run"], ""),
        Starts::Image(Image::Apache)
    );
    let confluent: &[&str] = &["/etc/confluent/docker/run"];
    assert_eq!(starts(confluent, "kafka"), Starts::Image(Image::Confluent));
    assert_eq!(starts(confluent, "schema-registry"), other("schema-registry"));
    assert_eq!(starts(confluent, "kafka-connect"), other("kafka-connect"));
    let bitnami = [
        "/opt/bitnami/scripts/kafka/entrypoint.sh",
        "/opt/bitnami/scripts/kafka/run.sh",
    ];
    assert_eq!(starts(&bitnami, ""), Starts::Image(Image::Bitnami));
    assert_eq!(starts(&[], ""), Starts::Nothing);
}

#[test]
fn scripts_of_the_container_are_read_for_what_they_start() {
    let files = [
        (
            "/opt/kafka/start.sh",
            "#!/bin/sh\nID=${HOSTNAME##*-}\nexec bin/kafka-server-start.sh /c/a.properties --override node.id=$ID\n",
        ),
        (
            "/s/topics.sh",
            "#!/bin/bash\nfor t in a b; do\n  kafka-topics.sh --create --topic $t\ndone\n",
        ),
        (
            "/usr/bin/docker-entrypoint.sh",
            "#!/bin/sh\nset -e\nchown kafka /data\nexec \"$@\"\n",
        ),
        ("/binary", "\u{7f}ELF"),
    ];
    let launch = |command: &[&str]| launch_with(command, &[("HOSTNAME", "kafka-3")], &files);
    let started = launch(&["./start.sh"]);
    assert_eq!(
        (started.starts, started.files),
        (Starts::Server, words(&["/c/a.properties"]))
    );
    assert_eq!(started.overrides, [("node.id".to_owned(), "3".to_owned())]);
    assert_eq!(launch(&["bash", "/s/topics.sh"]).starts, other("kafka-topics.sh"));
    assert_eq!(
        launch(&["docker-entrypoint.sh", "bin/kafka-server-start.sh"]).starts,
        Starts::Server
    );
    assert_eq!(
        launch(&["docker-entrypoint.sh", "gosu", "kafka", "/opt/kafka/start.sh"]).starts,
        Starts::Server
    );
    assert_eq!(launch(&["/binary"]).starts, Starts::Unknown("binary".to_owned()));
    assert_eq!(launch(&["/none.sh", "/c/a.properties"]).files, ["/c/a.properties"]);
}

#[test]
fn a_program_in_a_folder_that_only_the_shell_knows_is_told_by_its_name() {
    let files = [
        (
            "/start.sh",
            "#!/bin/sh\nexec $KAFKA_HOME/bin/kafka-server-start.sh $KAFKA_HOME/config/server.properties\n",
        ),
        (
            "/java.sh",
            "#!/bin/sh\nexec \"$JAVA_HOME\"/bin/java kafka.Kafka /c/a.properties\n",
        ),
        ("/topics.sh", "#!/bin/sh\n$KAFKA_HOME/bin/kafka-topics.sh --list\n"),
        ("/other.sh", "#!/bin/sh\n$HERE/prepare.sh\nsleep infinity\n"),
    ];
    let launch = |file: &str| launch_with(&[file], &[], &files);
    let server = launch("/start.sh");
    assert_eq!((server.starts, server.files), (Starts::Server, vec![]));
    assert_eq!(launch("/java.sh").starts, Starts::Server);
    assert_eq!(launch("/topics.sh").starts, other("kafka-topics.sh"));
    assert_eq!(launch("/other.sh").starts, other("sleep"));
}

#[test]
fn an_entrypoint_that_does_several_things_is_judged_by_the_one_that_it_is_told() {
    let script = "#!/bin/bash
for VAR in `env`; do case $VAR in KAFKA_*) echo $VAR;; esac; done
case \"$1\" in
    start|run)
        shift
        exec $KAFKA_HOME/bin/kafka-server-start.sh $KAFKA_HOME/config/server.properties
        ;;
    watch-topic)
        shift
        while getopts :a option; do
            case ${option} in
                a) FROM=--from-beginning ;;
            esac
        done
        exec $KAFKA_HOME/bin/kafka-console-consumer.sh --topic $1 $FROM
        ;;
esac
exec \"$@\"
";
    let starts = |command: &[&str]| launch_with(command, &[], &[("/entry.sh", script)]).starts;
    for word in ["start", "run"] {
        assert_eq!(starts(&["/entry.sh", word]), Starts::Server, "{word}");
        assert_eq!(starts(&["bash", "-e", "/entry.sh", word]), Starts::Server, "{word}");
    }
    assert_eq!(
        starts(&["/entry.sh", "watch-topic", "-a", "t"]),
        other("kafka-console-consumer.sh")
    );
    assert_eq!(starts(&["/entry.sh", "sleep", "9"]), other("sleep"));
    let line = "case $0 in a) kafka-server-start.sh /c/a.properties;; *) kafka-topics.sh --list;; esac";
    assert_eq!(starts(&["sh", "-c", line, "a"]), Starts::Server);
    assert_eq!(starts(&["sh", "-c", line, "b"]), other("kafka-topics.sh"));
}

#[test]
fn overrides_are_read_in_both_forms_and_in_a_shell_line() {
    let pairs = |command: &[&str]| -> Vec<String> {
        let overrides = launch(command).overrides.into_iter();
        overrides.map(|(key, value)| format!("{key}={value}")).collect()
    };
    let plain = [
        "kafka-server-start.sh",
        "/a",
        "--override",
        "log.dirs=/a b,/c",
        "--override=node.id=4",
    ];
    assert_eq!(pairs(&plain), ["log.dirs=/a b,/c", "node.id=4"]);
    let line = "kafka-server-start.sh /a --override \"log.dirs=/a b\" --override=node.id=${HOSTNAME##*-} --override broker.id=$(cat /id)";
    assert_eq!(pairs(&["sh", "-c", line]), ["log.dirs=/a b", "node.id=3", "broker.id="]);
}
