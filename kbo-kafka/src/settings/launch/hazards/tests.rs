//! Start scripts that harm Kafka's data, and healthy ones that look like them.

use super::*;

const START: &str = "kafka-server-start.sh /etc/server.properties";
const RUN: &str = "/etc/kafka/docker/run";
const ID: &str = "$(kafka-storage.sh random-uuid)";

fn hazards(command: &[&str], files: &[(&str, &str)], compares_ids: bool) -> Vec<Hazard> {
    let environment = [
        ("KAFKA_LOG_DIRS", "/tmp/logs"),
        ("CLEAN", "true"),
        ("KEEP", "true"),
        ("FIXED", "abc"),
    ];
    let premises = Premises {
        environment: &environment.map(|(name, value)| (name.to_owned(), value.to_owned())),
        has_hidden_variables: false,
        log_dirs: &["/tmp/logs".to_owned()],
        mounts: &["/etc/confluent/docker/configure".to_owned()],
        compares_ids,
        file: &|path| {
            files
                .iter()
                .find(|(known, _)| *known == path)
                .map(|(_, text)| (*text).to_owned())
        },
    };
    premises.hazards(
        "its command",
        &Process {
            command: command.iter().map(|word| (*word).to_owned()).collect(),
            working_dir: "/opt/kafka".to_owned(),
        },
        true,
    )
}

/// The deeds of a script, in which `START`, `RUN` and `DRAW` stand for the constants.
fn deeds(script: &str) -> Vec<Deed> {
    let script = script.replace("START", START).replace("RUN", RUN).replace("DRAW", ID);
    let found = hazards(&["/__cacert_entrypoint.sh", "bash", "-c", &script], &[], true);
    found.into_iter().map(|hazard| hazard.deed).collect()
}

fn assert_all(scripts: &[&str], expected: &[Deed]) {
    let wrong: Vec<_> = scripts
        .iter()
        .map(|script| (script, deeds(script)))
        .filter(|(_, deeds)| deeds != expected)
        .collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn a_script_that_empties_the_log_dir_is_found_however_it_says_so() {
    let scripts = [
        "rm -rf /tmp/logs/* && exec RUN",
        "rm -fr /tmp/logs; START",
        "/bin/rm --recursive /tmp/lo*; START",
        "rm -rf /tmp/* || true\nSTART",
        "rm -rf \"${KAFKA_LOG_DIRS:?}\"/*; START",
        "D=/tmp/logs; mkdir -p $D && rm -r $D/*-* && START",
        "cd /tmp/logs && rm -rf ./* && START",
        "rm -rf /tmp/{zookeeper,logs}; START",
        "find /tmp/logs -mindepth 1 -delete; START",
        "find $KAFKA_LOG_DIRS -mindepth 1 -maxdepth 1 ! -name lost+found -exec rm -rf {} \\; ; START",
        "mv /tmp/logs /tmp/old; START",
        "cat a >b && IP=$(hostname -i) && rm -rf /tmp/logs/* && exec RUN",
        "if [ -d /tmp/logs ]; then rm -rf /tmp/logs; fi; START",
        "[ -f /tmp/logs/meta.properties ] && rm -rf /tmp/logs/*; START",
        "if [ \"$CLEAN\" = true ]\nthen\n rm -rf /tmp/logs\nfi\nSTART",
        "if [[ -n $NONE ]]; then echo; elif false; then echo; else rm -rf /tmp/logs; fi; START",
        "wipe() {\n rm -rf /tmp/logs\n}\nwipe\nSTART",
        "function wipe { rm -rf /tmp/logs; }; main() { wipe; START; }; main",
        "until nc -z db 1; do sleep 1; done; cub ready || exit 1; (rm -rf /tmp/logs/*); START",
        "case $CLEAN in true) rm -rf /tmp/logs;; esac; START",
        "cat <<EOF >/tmp/x\na=b\nEOF\nrm -rf /tmp/logs; START",
        "trap 'rm -rf /tmp/logs/*' EXIT; START",
        "find /tmp/logs -mindepth 1 -print0 | xargs -0 rm -rf; START",
        "cd /tmp/logs && ls -A | xargs rm -rf; START",
    ];
    let dir = "/tmp/logs".to_owned();
    let script = "if [ \"$(id -u)\" = 0 ]; then exec gosu kafka \"$0\" \"$@\"; fi\nrm -rf /tmp/logs/*\n";
    assert_eq!(hazards(&["/entry.sh"], &[("/entry.sh", script)], true).len(), 1);
    assert_all(&scripts, &[Deed::Empties { dir }]);
}

#[test]
fn a_script_that_formats_with_a_new_id_is_found_if_kafka_does_not_start_after_it() {
    let scripts = [
        "CLUSTER_ID=DRAW exec RUN",
        "export CLUSTER_ID=DRAW; RUN",
        "CLUSTER_ID=`kafka-storage.sh random-uuid`; export CLUSTER_ID; /etc/confluent/docker/run",
        "export CLUSTER_ID=\"${CLUSTER_ID:-DRAW}\" && RUN",
        "if [ -z \"$CLUSTER_ID\" ]; then export CLUSTER_ID=DRAW; fi; RUN",
        "env CLUSTER_ID=$(uuidgen | base64 | cut -c1-22) RUN",
        "kafka-storage.sh format -g -t DRAW -c x && echo done && START",
        "set -eu; ID=DRAW; /opt/kafka/bin/kafka-storage.sh format --ignore-formatted --cluster-id=$ID -c x; START",
        "kafka-storage format -g -t DRAW -c x || exit 1; START",
    ];
    assert_all(&scripts, &[Deed::DrawsId]);
    assert_all(
        &["kafka-storage.sh format -t $FIXED -c x && START"],
        &[Deed::InsistsOnFormat],
    );
    let old = format!("kafka-storage.sh format -g -t {ID} -c x && {START}");
    assert_eq!(
        hazards(&["sh", "-c", &old], &[], false),
        [],
        "before 3.7 the id is not compared"
    );
}

#[test]
fn healthy_scripts_that_look_similar_are_not_blamed() {
    let scripts = [
        "rm -rf /tmp/logs/lost+found && exec RUN",
        "rm -f /tmp/logs/.lock /tmp/logs/*.checkpoint /tmp/logs/__cluster_metadata-0/quorum-state; START",
        "rm -f /tmp/logs/*; START",
        "trap 'rm -rf /tmp/logs/*' EXIT; exec RUN",
        "trap 'rm -rf /tmp/logs/*' ERR; START",
        "find /tmp/logs -name '*.lock' | xargs rm -f; cd /tmp/logs; ls | grep lost | xargs rm -rf; START",
        "rm -rf /tmp/logs-old /tmp/*.log /opt/kafka/logs/* logs $NONE/x \"\"; START",
        "echo rm -rf /tmp/logs # rm -rf /tmp/logs\nSTART",
        "find /tmp/logs -name '*.lock' -delete; find /tmp/logs -type f -mtime +7 -delete; find /tmp/logs; START",
        "mv /tmp/seed /tmp/logs; START",
        "find /tmp -mindepth 1 -maxdepth 1 ! -name logs -exec rm -rf {} +; START",
        "cd /tmp; pushd /build; rm -rf *; START",
        "OPTS='-g --standalone'; kafka-storage.sh format -t abc -c x $OPTS && START",
        "kafka-storage.sh format -t abc -c x --standalone \"${MORE[@]}\" && START",
        "if [ ! -f /tmp/logs/meta.properties ]; then rm -rf /tmp/logs/*; kafka-storage.sh format -t DRAW -c x; fi; START",
        "set -e; [ -f /tmp/logs/meta.properties ] || { rm -rf /tmp/logs/*; kafka-storage.sh format -t DRAW -c x; }; START",
        "test -e /tmp/done || (rm -rf /tmp/logs/* && touch /tmp/done); START",
        "[ ! -e /tmp/done ] &&\n rm -rf /tmp/logs/*; START",
        "mkdir /tmp/done && rm -rf /tmp/logs/*; START",
        "[[ -d /tmp/logs && ! -f /tmp/done ]] && rm -rf /tmp/logs; START",
        "if [ -z \"$(ls -A /tmp/logs)\" ]; then export CLUSTER_ID=DRAW; fi; RUN",
        "if ! grep -q abc /tmp/logs/meta.properties; then rm -rf /tmp/logs; fi; START",
        "[ -f /tmp/logs/meta.properties ] && exec START\nrm -rf /tmp/logs/*; START",
        "if [ \"$KEEP\" != true ]; then rm -rf /tmp/logs; fi; START",
        "if [ \"${RESET:-no}\" = yes ]; then rm -rf /tmp/logs; fi; START",
        "CLEAR=no; if new; then CLEAR=yes; fi; [ $CLEAR = yes ] && rm -rf /tmp/logs; START",
        ". /etc/defaults; if [ -z \"$NONE\" ]; then rm -rf /tmp/logs; fi; START",
        "wipe() { rm -rf /tmp/logs; }; [ -f /tmp/done ] || wipe; START",
        "init() { [ -f /tmp/done ] && return; rm -rf /tmp/logs; }; init; START",
        "init() { export CLUSTER_ID=DRAW; }; [ -f /tmp/done ] || init; RUN",
        "case $1 in reset) rm -rf /tmp/logs;; esac; START",
        "cat >/usr/bin/reset <<EOF\nrm -rf /tmp/logs\nEOF\nSTART",
        "START || rm -rf /tmp/logs",
        "kafka-storage.sh format --ignore-formatted -t $FIXED -c x && START",
        "kafka-storage.sh format $(cat options) -t abc -c x && START",
        "kafka-storage.sh format -t DRAW -c x; START",
        "set -e; kafka-storage.sh format -t DRAW -c x || true; START",
        "export CLUSTER_ID=${FIXED:-DRAW}; RUN",
        "export CLUSTER_ID=$(cat /tmp/id || kafka-storage.sh random-uuid | tee /tmp/id); RUN",
        "ID=DRAW; [ -f /tmp/id ] && ID=$(cat /tmp/id); CLUSTER_ID=$ID RUN",
        "export KAFKA_CLUSTER_ID=DRAW; /opt/bitnami/scripts/kafka/run.sh",
    ];
    assert_all(&scripts, &[]);
}

#[test]
fn files_are_followed_and_the_line_is_named_without_its_passwords() {
    let line = |command: &[&str], files: &[(&str, &str)]| {
        let found = hazards(command, files, true).into_iter();
        found.map(|hazard| hazard.place).collect::<Vec<_>>().join("; ")
    };
    let entry = (
        "/entry.sh",
        "#!/bin/sh\n\nexport DIR=/tmp/logs\n./clean.sh\nexec \"$@\"\n",
    );
    let clean = ("/opt/kafka/clean.sh", "# Begin anew.\nrm -rf $DIR/*\n");
    assert_eq!(
        line(&["/entry.sh", RUN], &[entry, clean]),
        "`rm -rf /tmp/logs/*` in line 2 of /opt/kafka/clean.sh"
    );
    assert!(line(&["sh", "-c", "DIR=/tmp/logs bash clean.sh"], &[clean]).contains("line 2"));
    let format =
        format!("#!/bin/bash -e\nkafka-storage format -g -t {ID} -S 'SCRAM-SHA-256=[password=sesame]'\n{START}");
    assert_eq!(
        line(&["bash", "/start.sh"], &[("/start.sh", &format)]),
        "`kafka-storage format` in line 2 of /start.sh"
    );
    for (path, is_mounted) in [
        ("/etc/confluent/docker/configure", true),
        ("/etc/confluent/docker/ensure", false),
    ] {
        assert_eq!(!line(&[path], &[(path, "rm -rf /tmp/logs")]).is_empty(), is_mounted);
    }
}

proptest::proptest! {
    #[test]
    fn no_script_makes_it_panic(script in "((if|then|else|fi|f|\\(\\)|[{}()!;|&\n]|&&|<<|function|rm -r|find|/s|exec|A=|\\$A|\\[\\[|]]) ?){0,40}") {
        hazards(&["/s"], &[("/s", &script)], true);
    }
}
