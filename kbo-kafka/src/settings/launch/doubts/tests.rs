//! Starts that kbo cannot call harmless, and the usual ones that it can.

use super::*;

const FILES: [(&str, &str); 6] = [
    ("/link/meta.properties", "version=1"),
    ("/above/logs/meta.properties", "version=1"),
    ("/usr/bin/tidy", "\x7fELF\0"),
    ("/prepare", "#!/usr/bin/env python3\n"),
    ("/clean.sh", "#!/bin/sh\n\nrm -rf \"$1\"\n"),
    (
        "/entry.sh",
        "#!/bin/sh\nif [ \"$(id -u)\" = 0 ]; then exec gosu kafka \"$0\" \"$@\"; fi\nexec \"$@\"\n",
    ),
];

fn doubt(command: &[&str], has_hidden_variables: bool) -> Option<Doubt> {
    let premises = Premises {
        environment: &[("LOGS".to_owned(), "/tmp/logs".to_owned())],
        has_hidden_variables,
        log_dirs: &["/tmp/logs".to_owned()],
        mounts: &[],
        compares_ids: true,
        file: &|path| Some(FILES.iter().find(|(known, _)| *known == path)?.1.to_owned()),
    };
    let process = Process {
        command: command.iter().map(|word| (*word).to_owned()).collect(),
        working_dir: "/opt/kafka".to_owned(),
    };
    premises.doubt("its command", &process)
}

fn assert_all(scripts: &[&str], expected: Option<Suspicion>) {
    let judged = scripts.iter().map(|script| {
        let whole = format!("{script}\nexec /etc/kafka/docker/run");
        (script, doubt(&["/__cacert_entrypoint.sh", "bash", "-c", &whole], false))
    });
    let wrong = Vec::from_iter(judged.filter(|(_, doubt)| doubt.as_ref().map(|doubt| doubt.suspicion) != expected));
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn a_removal_that_may_meet_records_is_a_doubt() {
    let scripts = [
        "rm -rf $(cat /tmp/dir)/*",
        "for dir in /tmp/logs; do rm -rf $dir; done",
        "[ -e /tmp/done ] || rm -rf /tmp/logs/*",
        "(grep -q x /a; ping b) || rm -rf /tmp/logs",
        "wipe() { rm -rf \"$1\"; }; wipe /tmp/logs",
        "D=/x; wipe() { rm -rf $D; }; D=/tmp/logs; wipe",
        "D=/x; read D </tmp/dir; rm -rf $D",
        "ALL='/x /tmp/logs'; rm -rf $ALL",
        "OUT=$(rm -rfv /tmp/logs)",
        "eval 'rm -rf /tmp/logs'",
        "rm -f /tmp/logs/*/*.log",
        "rm -rf /tmp/[l]ogs",
        "rm -rf /link/*",
        "rm -rf /above/*",
        "cd /tmp/logs; (cd /x); rm -rf *",
        "find /tmp -name '*.log' -delete",
        "find $LOGS -type f -exec busybox rm {} +",
        "ls -d /tmp/logs/* | grep -v lost | xargs rm -rf",
        "ls | xargs -I{} sh -c 'rm -rf {}'",
        "sed -i '2i rm -rf /tmp/logs' /etc/confluent/docker/run",
        "mv -t /old /tmp/logs",
        "echo 'rm -rf /tmp/logs' >>/etc/kafka/docker/configure",
        "/entry.sh /clean.sh /tmp/logs",
    ];
    assert_all(&scripts, Some(Suspicion::Removal));
    let scripts = [
        "tidy; truncate -s0 /tmp/logs/*/*",
        "for f in /tmp/logs/*/*; do : >$f; done",
        "cp -r /seed/. $LOGS",
        "cp -a /seed/* /tmp",
    ];
    assert_all(&scripts, Some(Suspicion::Overwrite));
    assert_all(
        &["kafka-storage.sh format -g -t $(cat /id) -c x"],
        Some(Suspicion::Format),
    );
}

#[test]
fn kafkas_own_tools_are_a_doubt_if_they_delete_or_reset() {
    let scripts = [
        "(sleep 10; /opt/kafka/bin/kafka-topics.sh --bootstrap-server k:9092 --delete --topic orders) &",
        "kafka-topics --del --topic orders",
        "for name in a b; do timeout 9 kafka-topics.sh --topic $name -delete; done",
        "DO='--delete --if-exists'; kafka-topics.sh $DO --topic orders",
        "topics() { kafka-topics.sh --bootstrap-server k:9092 \"$@\"; }; topics --delete --topic orders",
        "kafka-topics.sh --list | xargs -n1 kafka-topics.sh --delete --topic",
        "cd /opt/kafka/bin; ./kafka-delete-records.sh --offset-json-file /all.json",
        "kafka-consumer-groups.sh --reset-offsets --to-latest --all-groups --execute",
        "kafka-share-groups.sh --delete-offsets --group g --topic orders",
        "kafka-streams-application-reset.sh --application-id app",
        "kafka-configs.sh --alter --topic orders --add-config retention.ms=1",
        "kafka-acls.sh --remove --force --topic orders",
        "kafka-transactions.sh --bootstrap-server k:9092 abort --topic orders",
        "kafka-leader-election.sh --election-type UNCLEAN --all-topic-partitions",
        "kafka-run-class.sh org.apache.kafka.tools.TopicCommand --delete --topic orders",
        "java -cp x org.apache.kafka.tools.DeleteRecordsCommand --offset-json-file /all.json",
        "kafka-configs.sh --alter --topic orders --add-config-file /short.properties",
        "kafka-configs.sh --alter --topic orders --add-config \"$(cat /short)\"",
        "rpk topic delete orders",
        "/usr/local/bin/kafkactl reset offset g --oldest",
        "curl -XDELETE proxy/v3/clusters/c/topics/orders",
        "truncate -s0 /tmp/logs/*/*; kafka-topics.sh --delete --topic orders",
    ];
    assert_all(&scripts, Some(Suspicion::Deletion));
    let scripts = [
        "kafka-topics.sh --create --if-not-exists --topic delete --config cleanup.policy=delete --config retention.ms=5",
        "for name in $(cat /topics); do kafka-topics.sh --create --topic $name; done",
        "until kafka-topics.sh --bootstrap-server $(hostname):9092 --list; do sleep 1; done",
        "kafka-configs.sh --alter --entity-type users --entity-name a --add-config SCRAM-SHA-256=[password=b]",
        "kafka-configs.sh --bootstrap-server $(hostname):9092 --alter --entity-name $(cat /user) --add-config a=b",
        "kafka-configs.sh --alter --entity-type users --entity-name a --add-config-file /secrets/a",
        "kafka-acls.sh --add --allow-principal User:a --operation Delete --topic orders",
        "kafka-console-producer.sh --topic reset --property parse.key=true </seed.txt",
        "kafka-server-start.sh /x.properties --override delete.topic.enable=true --override log.retention.hours=1",
    ];
    assert_all(&scripts, None);
}

#[test]
fn a_program_that_cannot_be_read_is_a_doubt() {
    let scripts = [
        "$(echo rm) -rf /tmp/logs",
        "WIPE='rm -rf /tmp/test'; $WIPE",
        "tidy",
        "/prepare",
        "/etc/kafka/docker/own.sh",
        "/scripts/kafka-cluster.sh",
        "perl -e 1",
        "java -jar /setup.jar",
        ". /missing",
        "echo cm0K | base64 -d | sh",
        "cat <<END | sh\nrm -rf /tmp/logs\nEND",
        "cat <<END\nit's\nEND\nrm -rf /tmp/logs",
        "run() { \"$@\"; }; run rm -rf /tmp/logs",
        "awk 'BEGIN { system(\"x\") }'",
    ];
    assert_all(&scripts, Some(Suspicion::Program));
}

#[test]
fn the_usual_scripts_raise_no_doubt() {
    let scripts = [
        "export KAFKA_NODE_ID=$((${HOSTNAME##*-} + 1)) IP=$(hostname -i | awk '{print $1}'); export A B",
        "rm -rf $LOGS/lost+found $OTHER/.lock /tmp/*.properties logs; mv /tmp/a /tmp/b",
        "find /tmp/logs -name '*.lock' -delete; find /tmp/logs -exec chown 1000 {} \\; ; find /tmp/logs | xargs -r chmod g+w",
        "if [ ! -f $LOGS/meta.properties ]; then rm -rf $LOGS; kafka-storage.sh format -t $(tidy) -c x; fi",
        "$KAFKA_HOME/bin/kafka-storage.sh format -g -t $CLUSTER_ID -c x",
        "cat >$CONFIG <<END\nlog.dirs=/tmp/logs\nEND",
        "say() { echo \"$@\" >&2; }\nuntil nc -z db 1; do say waiting; sleep 1; done",
        "if [[ -n $LOGS && ! -f /x ]]; then sed -i s/a/b/ /x; fi",
        "trap 'kill $pid' TERM; trap - INT; nice -n 5 java -cp x kafka.Kafka y & wait",
        "echo '' >/etc/confluent/docker/ensure; . /etc/confluent/docker/bash-config",
        "/sbin/tini -e 143 -- /entry.sh /opt/bitnami/scripts/kafka/entrypoint.sh /opt/bitnami/scripts/kafka/run.sh",
        "bash -o pipefail /clean.sh /tmp/cache",
        "for host in a b; do : </dev/tcp/$host/1; done; rm -f $CONF/x.properties; cp -r /config /tmp",
        "echo a.b=c >>/etc/kafka/docker/server.properties",
    ];
    assert_all(&scripts, None);
}

#[test]
fn a_pod_may_have_variables_that_it_does_not_show() {
    for script in ["[ -z \"$RESET\" ] || rm -rf /tmp/logs", "rm -rf ${CACHE:-/cache}"] {
        let found = [false, true].map(|is_pod| doubt(&["sh", "-c", script], is_pod).is_some());
        assert_eq!(found, [false, true], "{script}");
    }
}

#[test]
fn the_line_is_named_without_its_arguments() {
    let found = doubt(&["/clean.sh", "/tmp/logs/sesame"], false).unwrap();
    assert_eq!(found.place, "`rm` in line 3 of /clean.sh");
}

proptest::proptest! {
    #[test]
    fn no_script_makes_it_panic(script in "((if|then|fi|f|\\(\\)|[{}()!;|&\n>`]|<<|rm|find|cp|eval|xargs|trap|sh|-exec|/entry.sh|\\$@|\\$\\() ?){0,40}") {
        doubt(&["sh", "-c", &script], true);
    }
}
