//! Set-ups as people have them. Each is the usual Compose project of an image with a few changes, or a `docker run`.

use std::fs;
use std::process::Command;

use anyhow::{Result, ensure};

use super::project::{INSTANT, Project, RESTORE};
use super::{Case, Scene};
use crate::lab::{Image, Single};

pub(super) const CASES: &[Case] = &[
    Case::new(
        "field_data_without_a_volume_survives_compose_down_and_a_killed_restore",
        no_volume,
    )
    .long(),
    Case::new("field_the_nodes_own_stores_are_credentials_and_come_back", ssl_secrets),
    Case::new("the_examples_of_the_library_deploy_certificates", certificates).long(),
    Case::new("field_a_service_of_the_project_goes_back_with_kafka", with_data),
    Case::new("field_bitnami_needs_two_commands_and_no_helper_lingers", bitnami).long(),
    Case::new("field_confluent_needs_two_commands", |scene| {
        two_commands(scene, Image::CONFLUENT, &[])
    })
    .long(),
    Case::new("field_a_shared_network_allows_only_instant_backups", shared_network).long(),
    Case::new("field_a_tmpfs_allows_only_instant_backups", |scene| {
        only_instant(scene, &["--tmpfs=/tmp/kraft-combined-logs:uid=1000"], "tmpfs")
    })
    .long(),
    Case::new("field_rm_allows_only_instant_backups_also_without_a_network", |scene| {
        only_instant(scene, &["--rm", "--network=none", "--hostname=localhost"], "--rm")
    })
    .long(),
    Case::new(
        "field_a_shell_as_pid_1_and_a_controller_on_localhost_need_two_commands",
        |scene| two_commands(scene, Image::APACHE, &[VOLUME, SHELL_PID_1, CONTROLLER_LOCALHOST]),
    )
    .long(),
    Case::new("field_data_in_an_image_are_backed_up_and_replaced", committed).long(),
    Case::new(
        "field_a_script_that_changes_settings_and_outlives_kafka_needs_two_commands",
        |scene| two_commands(scene, Image::APACHE, &[OWN_SCRIPT]),
    )
    .long(),
    Case::new("field_a_backup_right_after_compose_up_finds_the_log_dir", just_started).long(),
    Case::new("field_after_compose_down_the_hint_is_compose_up", compose_down).long(),
    Case::new("field_an_anonymous_volume_is_warned_of_and_kept", anonymous_volume).long(),
    Case::new("field_an_unused_directory_is_refused", unused_dir).long(),
    Case::new("field_what_was_not_compared_is_not_judged", unjudged).long(),
    Case::new("field_a_kafka_with_only_oauthbearer_lends_its_login", only_oauth).long(),
    Case::new(
        "field_a_services_data_are_backed_up_until_they_are_dropped",
        dropped_data,
    )
    .long(),
];

pub(super) const VOLUME: &str = "
services: {kafka: {volumes: ['data:/var/lib/kafka/data'], environment: {KAFKA_LOG_DIRS: /var/lib/kafka/data}}}
volumes: {data: {}}";

/// The image's own volume hides the named one at its parent.
const ANONYMOUS_VOLUME: &str = "
services: {kafka: {volumes: ['data:/var/lib/kafka'], environment: {KAFKA_LOG_DIRS: /var/lib/kafka/data}}}
volumes: {data: {}}";

/// The shell does not pass SIGTERM on, and the engine would restart a container whose Kafka just ends.
const SHELL_PID_1: &str = "services: {kafka: {restart: always, command: [bash, -c, '/etc/kafka/docker/run & wait']}}";

/// The container's variables are not Kafka's. The signal of a stop would end the shell, and Kafka with it.
const OWN_SCRIPT: &str = "
services:
  kafka:
    init: true
    command: [bash, -c, 'KAFKA_LOG_DIRS=/tmp/$$(echo other) /etc/kafka/docker/run & sleep infinity']";

/// Only Kafka's process tells the log dir, and it begins late.
const SLOW_SCRIPT: &str = "
services:
  kafka:
    command: [bash, -c, 'sleep 5; KAFKA_LOG_DIRS=/tmp/$$(echo other) exec /etc/kafka/docker/run']";

const CONTROLLER_LOCALHOST: &str = "
services:
  kafka:
    environment:
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@localhost:9093
      KAFKA_LISTENERS: CONTROLLER://localhost:9093,PLAINTEXT_HOST://:${PORT},PLAINTEXT://:19092";

/// The name of the variable looks like that of a secret.
const AUTHORIZER: &str = "
services:
  kafka:
    environment:
      KAFKA_AUTHORIZER_CLASS_NAME: org.apache.kafka.metadata.authorizer.StandardAuthorizer
      KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND: 'true'";

/// Without the label it would be a companion, which a restore stops and starts.
const SHARED_NETWORK: &str = "
services:
  sidecar:
    image: ${IMAGE}
    network_mode: service:kafka
    command: [sleep, infinity]
    labels: [kbo.companion=false]";

/// It reads its one file when it starts.
const APP: &str = "
services:
  app:
    image: ${IMAGE}
    user: root
    entrypoint: [sh, -c, 'trap exit TERM; cp /app/state /tmp/read; sleep infinity & wait']
    volumes: ['app:/app']
volumes: {app: {}}";

/// The port is published on 127.0.0.1 only, so the advertised addresses lead to the broker only within its own network.
const UNPUBLISHED: &str = "
services:
  kafka:
    environment:
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT_HOST://127.0.0.2:${PORT},PLAINTEXT://127.0.0.2:19092";

/// An image whose Kafka ends as one does that cannot read the data.
const OTHER_KAFKA: &str = r#"USER root
RUN printf '#!/bin/sh\necho "[0] ERROR Exiting Kafka due to fatal exception"; exit 1\n' >/usr/local/bin/java && chmod +x /usr/local/bin/java"#;

/// The controller has no login, so that only the broker shuts kbo out. Kafka makes unsigned tokens by default.
const ONLY_OAUTH: &str = r#"
services:
  kafka:
    environment:
      KAFKA_LISTENERS: CONTROLLER://:9093,OAUTH://:${PORT}
      KAFKA_ADVERTISED_LISTENERS: OAUTH://localhost:${PORT}
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:PLAINTEXT,OAUTH:SASL_PLAINTEXT
      KAFKA_INTER_BROKER_LISTENER_NAME: OAUTH
      KAFKA_SASL_ENABLED_MECHANISMS: OAUTHBEARER
      KAFKA_SASL_MECHANISM_INTER_BROKER_PROTOCOL: OAUTHBEARER
      KAFKA_LISTENER_NAME_OAUTH_OAUTHBEARER_SASL_JAAS_CONFIG: >-
        org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required unsecuredLoginStringClaim_sub="admin";"#;

const SSL_SECRETS: &str = "
services:
  kafka:
    volumes: ['./secrets:/etc/kafka/secrets']
    environment:
      KAFKA_LISTENERS: SSL://:${PORT},CONTROLLER://:9093
      KAFKA_ADVERTISED_LISTENERS: SSL://localhost:${PORT}
      KAFKA_INTER_BROKER_LISTENER_NAME: SSL
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: SSL:SSL,CONTROLLER:PLAINTEXT
      KAFKA_SSL_KEYSTORE_FILENAME: keystore.jks
      KAFKA_SSL_KEYSTORE_CREDENTIALS: creds
      KAFKA_SSL_KEY_CREDENTIALS: creds
      KAFKA_SSL_TRUSTSTORE_FILENAME: truststore.jks
      KAFKA_SSL_TRUSTSTORE_CREDENTIALS: creds
      KAFKA_SSL_CLIENT_AUTH: required";

const MAKE_SECRETS: &str = "
mkdir secrets; echo lab-password >secrets/creds
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost -addext subjectAltName=DNS:localhost -keyout ../key -out ../cert
openssl pkcs12 -export -inkey ../key -in ../cert -passout file:secrets/creds -out ../p12
keytool -importkeystore -srckeystore ../p12 -srcstorepass:file secrets/creds -deststoretype JKS \
  -destkeystore secrets/keystore.jks -deststorepass:file secrets/creds
keytool -importcert -noprompt -file ../cert -storetype JKS -keystore secrets/truststore.jks -storepass:file secrets/creds
chmod -R a+rX secrets";

const DOWN: &[&str] = &["down", "--timeout=0"];
const WIPE: &[&str] = &["down", "--timeout=0", "--volumes"];

fn two_commands(scene: &Scene, image: Image, changes: &[&str]) -> Result<()> {
    let project = Project::filled(scene, image, changes)?;
    project.restores(RESTORE, &project.backs_up(&["backup"])?)
}

fn with_data(scene: &mut Scene) -> Result<()> {
    let project = Project::filled(scene, Image::APACHE, &[VOLUME, APP])?;
    let app = |script: &str| project.compose(&["exec", "-T", "app", "sh", "-c", script]);
    app("echo first >/app/state")?;
    // A run that asks for the data makes the later ones take them.
    project.kbo.expect(0, &["start", "--with-data", "app"])?;
    let records = project.backs_up(INSTANT)?;
    app("echo second | tee /app/state >/tmp/read")?;
    project.restores(RESTORE, &records)?;
    let found = app("cat /app/state /tmp/read")?;
    ensure!(
        found.split_whitespace().eq(["first", "first"]),
        "the service has, and has read at its start: {found}"
    );
    Ok(())
}

/// A new volume gets another random cluster id.
fn bitnami(scene: &mut Scene) -> Result<()> {
    let mut project = Project::filled(scene, Image::BITNAMI, &[])?;
    let records = project.records("orders")?;
    project.kbo.expect(0, &["backup"])?;
    let volume = format!("--filter=volume={}_data", scene.node.name);
    let users = scene.node.docker(&["ps", "--all", "--format={{.Names}}", &volume])?;
    ensure!(
        users.trim() == project.container,
        "these use the volume after kbo has ended: {users}"
    );
    project.compose(WIPE)?;
    project.up()?;
    project.restores(RESTORE, &records)
}

fn no_volume(scene: &mut Scene) -> Result<()> {
    let mut project = Project::filled(scene, Image::APACHE, &[SHELL_PID_1, CONTROLLER_LOCALHOST, AUTHORIZER])?;
    let records = project.backs_up(INSTANT)?;
    project.compose(WIPE)?;
    hints_at_compose(&project, RESTORE)?;
    project.up()?;

    let newer = project.produce("orders")?;
    let mut run = project.kbo.spawn(RESTORE)?;
    ensure!(
        run.says(" step=start ")?,
        "the restore has not come as far as the start"
    );
    run.kill()?;
    project.kbo.expect(0, &["recover"])?;
    project.has(&newer)?;
    project.restores(RESTORE, &records)
}

fn hints_at_compose(project: &Project<'_>, args: &[&str]) -> Result<()> {
    let refused = project.kbo.run(args)?.says("docker compose ")?.says(" up -d")?;
    ensure!(!refused.is_done(), "{args:?} succeeds without a container");
    ensure!(!refused.tells("AUTHORIZER"), "a class name counts as a secret");
    Ok(())
}

fn compose_down(scene: &mut Scene) -> Result<()> {
    let mut project = Project::filled(scene, Image::APACHE, &[VOLUME, AUTHORIZER])?;
    project.init()?;
    let records = project.backs_up(INSTANT)?;
    project.compose(DOWN)?;
    hints_at_compose(&project, RESTORE)?;
    hints_at_compose(&project, &["run", "--from", "latest"])?;
    project.up()?;
    project.restores(RESTORE, &records)?;

    // The backup of a stopped node ends soonest after its helper container was last used.
    project.compose(&["stop"])?;
    project.kbo.expect(0, &["backup"])?;
    project.compose(WIPE)?;
    let volumes = scene.node.docker(&["volume", "ls", "--quiet"])?;
    ensure!(
        !volumes.contains(&scene.node.name),
        "a helper container has kept the volume"
    );
    Ok(())
}

fn ssl_secrets(scene: &mut Scene) -> Result<()> {
    let mut project = Project::new(scene, Image::APACHE, &Single::version(), &[VOLUME, SSL_SECRETS])?;
    project.run(Command::new("sh").args(["-euc", MAKE_SECRETS]))?;
    let tls = "security.protocol=ssl ssl.ca.location=../cert ssl.certificate.location=../cert ssl.key.location=../key";
    project.client = tls.split(' ').map(|setting| format!("-X{setting}")).collect();
    project.up()?;
    project.produce("orders")?;
    let records = project.backs_up(INSTANT)?;
    project
        .kbo
        .expect(0, &["show", "latest", "--files"])?
        .says("keystore.jks")?;

    project.compose(WIPE)?;
    fs::remove_dir_all(project.folder.join("secrets"))?;
    ensure!(project.up().is_err(), "Kafka starts without its keystore");
    project.kbo.expect(0, RESTORE)?;
    project.up()?;
    project.has(&records)
}

fn certificates(scene: &mut Scene) -> Result<()> {
    const PREPARE: &str = r#"
mkdir pem; (umask 077; echo lab-password >password)
new='openssl req -x509 -days 90 -newkey rsa:2048 -nodes'
$new -subj /CN=authority -keyout ca.key -out pem/chain.pem
$new -subj /CN=kafka -CA pem/chain.pem -CAkey ca.key -addext basicConstraints=CA:false \
  -addext subjectAltName=DNS:localhost,DNS:kafka,DNS:broker -keyout pem/privkey.pem -out pem/cert.pem
printf '[certs]\nsource = "pem"\npassword_file = "password"\ndir = "/etc/kafka/secrets"\n' >>kbo.toml"#;
    let mount = "services: {kafka: {volumes: ['./secrets:/etc/kafka/secrets']}}";
    let project = Project::filled(scene, Image::APACHE, &[VOLUME, mount])?;
    project.init()?;
    project.run(Command::new("sh").args(["-euc", PREPARE]))?;
    let path = project.kbo.program().with_file_name("");
    project.run(Command::new(crate::test::example("certificates")?).env("PATH", path))?;
    let list = [
        "-list",
        "-keystore",
        "secrets/keystore.p12",
        "-storepass:file",
        "password",
    ];
    let entries = project.run(Command::new("keytool").args(list))?;
    ensure!(
        entries.contains("PrivateKeyEntry"),
        "the node's store has no key: {entries}"
    );
    Ok(())
}

/// Fails unless an instant backup has the records, and all that would stop Kafka is refused with this reason.
fn refuses_to_stop(project: &Project<'_>, choice: &[&str], reason: &str) -> Result<()> {
    let started = project.state("StartedAt")?;
    let kbo = |code, args: &[&str]| project.kbo.expect(code, &[args, choice].concat());
    let records = project.backs_up(&[INSTANT, choice].concat())?;
    kbo(0, &["cat", "latest", "orders"])?.says("value-19")?;
    kbo(0, &["check"])?.says("a backup would run")?;
    kbo(3, &["backup", "--cold"])?.says(reason)?.says("--instant")?;
    kbo(3, RESTORE)?.says(reason)?;
    ensure!(project.state("StartedAt")? == started, "Kafka was restarted");
    project.has(&records)
}

fn only_instant(scene: &Scene, options: &[&str], reason: &str) -> Result<()> {
    let (project, node) = (Project::empty(scene)?, &scene.node);
    node.docker(&[&["run", "--detach", "--name", &node.name], options, &[&node.image]].concat())?;
    node.wait_for(&node.name)?;
    project.produce("orders")?;
    let choice = ["--container", &node.name];
    refuses_to_stop(&project, &choice, reason)?;

    // The hint's way out. The new container has never run, so its layer has not even the log dir's parent.
    let records = project.records("orders")?;
    node.docker(&["rm", "--force", "--volumes", &node.name])?;
    node.docker(&["create", "--name", &node.name, &node.image])?;
    project.kbo.expect(0, &[RESTORE, &choice].concat())?;
    project.kbo.expect(0, &[&["start"], &choice[..]].concat())?;
    project.has(&records)
}

/// The image has a topic that the first backup lacks, and none of its records is in the new container's layer.
fn committed(scene: &mut Scene) -> Result<()> {
    let mut project = Project::filled(scene, Image::APACHE, &[])?;
    let records = project.backs_up(INSTANT)?;
    project.produce("later")?;
    project.compose(&["stop"])?;
    let image = scene.node.docker(&["commit", &project.container])?;
    let mut prove = || {
        project.change(&format!("services: {{kafka: {{image: '{}'}}}}", image.trim()))?;
        project.up()?;
        project.backs_up(INSTANT)?;
        project.kbo.expect(0, &["cat", "latest", "later"])?.says("value-19")?;
        project.restores(&["restore", "latest~1", "--yes"], &records)?;
        let files = scene
            .node
            .docker(&["exec", &project.container, "ls", Image::APACHE.data])?;
        ensure!(!files.contains("later"), "the image's files show through: {files}");
        Ok(())
    };
    let proven = prove();
    drop(project);
    proven.and(scene.node.docker(&["rmi", image.trim()]).map(drop))
}

fn shared_network(scene: &mut Scene) -> Result<()> {
    let project = Project::filled(scene, Image::APACHE, &[VOLUME, SHARED_NETWORK])?;
    refuses_to_stop(&project, &[], "sidecar")
}

fn anonymous_volume(scene: &mut Scene) -> Result<()> {
    let mut project = Project::filled(scene, Image::APACHE, &[ANONYMOUS_VOLUME])?;
    project.init()?.says("anonymous volume")?;
    project.kbo.expect(0, &["check"])?.says("anonymous volume")?;
    project.kbo.expect(3, &["remove"])?.says("anonymous volume")?;
    project.kbo.expect(0, &["remove", "--force", "--dry-run"])?;
    let records = project.backs_up(INSTANT)?;
    project.change("services: {kafka: {environment: {KAFKA_NUM_IO_THREADS: 2}}}")?;
    project.up()?;
    let code = project.kbo.run(&["run", "--from", "latest", "--recreate"])?.code();
    ensure!(matches!(code, Some(0 | 3)), "`kbo run` ends with {code:?}");
    project.has(&records)?;
    project.compose(DOWN)?;
    project.up()?;
    project.kbo.expect(3, &["backup", "--instant"])?.says("kbo adopt")?;

    // The way out in the warning's hint.
    project.compose(WIPE)?;
    project.change("services: {kafka: {volumes: ['own:/var/lib/kafka/data']}}\nvolumes: {own: {}}")?;
    project.up()?;
    project.restores(RESTORE, &records)
}

fn unused_dir(scene: &mut Scene) -> Result<()> {
    let mut project = Project::filled(scene, Image::APACHE, &[VOLUME])?;
    project.init()?;
    let right = fs::read_to_string(project.folder.join("kbo.toml"))?;
    fs::write(
        project.folder.join("wrong.toml"),
        right.replace("/var/lib/kafka/data", "/nowhere"),
    )?;
    let refused = project.kbo.expect(3, &["--config=wrong.toml", "backup"])?;
    refused
        .says("/nowhere is not in a volume")?
        .says("as `kbo init` finds it")?;
    project.backs_up(INSTANT)?;
    project.change("services: {kafka: {environment: {KAFKA_LOG_DIRS: null}}}")?;
    project.up()?;
    for command in [&["backup"], &["diff", "latest", "live"][..], RESTORE] {
        project.kbo.expect(3, command)?.says("/tmp/kafka-logs")?;
    }
    Ok(())
}

fn dropped_data(scene: &mut Scene) -> Result<()> {
    let project = Project::filled(scene, Image::APACHE, &[VOLUME, APP])?;
    let has_data = |more: &[&str]| -> Result<bool> {
        project.backs_up(&[INSTANT, more].concat())?;
        let shown = project.kbo.json(&["show", "latest"])?;
        Ok(shown["data"]["companions"]
            .as_array()
            .is_some_and(|all| !all.is_empty()))
    };
    ensure!(!has_data(&["--name", "bare"])?, "data are taken unasked");
    ensure!(
        has_data(&["--with-data", "app"])? && has_data(&[])?,
        "the data are not taken again"
    );
    let bare = ["restore", "bare", "--dry-run"];
    project.kbo.expect(3, &bare)?.says("--kafka-only")?;
    ensure!(
        !has_data(&["--without-data", "app"])? && !has_data(&[])?,
        "dropped data are taken"
    );
    project.kbo.expect(0, &bare)?;
    let earlier = project.kbo.expect(0, &["restore", "latest~2", "--dry-run"])?;
    earlier.says(") are restored").map(drop)
}

fn unjudged(scene: &mut Scene) -> Result<()> {
    let dockerfile = format!("FROM {}\n{OTHER_KAFKA}", scene.node.image);
    fs::write(scene.dir.join("Dockerfile"), dockerfile)?;
    scene.node.build(&scene.dir)?;
    let project = Project::filled(scene, Image::APACHE, &[VOLUME, UNPUBLISHED])?;
    project.backs_up(INSTANT)?;
    let kbo = &project.kbo;
    let (compared, drilled) = (
        kbo.run(&["diff", "latest", "live"])?,
        kbo.run(&["drill", "--image", &scene.node.image])?,
    );
    let listed = kbo.json(&["list"])?;
    let found = (compared.code(), drilled.code(), listed["data"][0]["good"].as_bool());
    ensure!(
        found == (Some(1), Some(1), Some(true)),
        "the exit codes of diff and drill, and whether the backup is good: {found:?}\n{}{}",
        compared.stdout,
        drilled.stdout
    );
    compared.says("cannot tell whether")?;
    drilled.says("does not count against the backup")?;
    ensure!(!kbo.run(&["status"])?.tells("FAILED"), "the status blames the backup");
    Ok(())
}

fn only_oauth(scene: &mut Scene) -> Result<()> {
    let mut project = Project::filled(scene, Image::APACHE, &[VOLUME])?;
    let records = project.backs_up(INSTANT)?;
    project.change(ONLY_OAUTH)?;
    project.up()?;
    let login = "security.protocol=sasl_plaintext sasl.mechanism=OAUTHBEARER enable.sasl.oauthbearer.unsecure.jwt=true sasl.oauthbearer.config=principal=a";
    project.client = login.split(' ').map(|setting| format!("-X{setting}")).collect();
    project.restores(RESTORE, &records)?;
    project
        .kbo
        .expect(0, &["capture", "seed.tar"])?
        .says("1 topic")
        .map(drop)
}

fn just_started(scene: &mut Scene) -> Result<()> {
    let project = Project::new(scene, Image::APACHE, &Single::version(), &[SLOW_SCRIPT])?;
    project.compose(&["up", "-d"])?;
    project.kbo.expect(0, INSTANT).map(drop)
}
