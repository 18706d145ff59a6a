//! A good backup can be restored, and what speaks against a backup or a restore is told before the stop.

use std::fs;

use anyhow::{Result, ensure};

use super::project::{INSTANT, Project, RESTORE};
use super::{Case, RESTORES, Scene};
use crate::lab::{Image, Single};

pub(super) const CASES: &[Case] = &[
    Case::new("restorable_directories_that_a_link_nests_are_refused", nested).step_of(RESTORES),
    Case::new("restorable_files_of_an_image_are_in_the_backup", of_image).long(),
    Case::new("restorable_an_unnamed_log_dir_is_refused", unnamed_log_dir).long(),
    Case::new("restorable_an_older_kafka_is_refused", older_kafka).long(),
    Case::new("restorable_voters_at_other_addresses_are_refused", other_voters).long(),
    Case::new("restorable_voters_in_a_restored_file_are_checked", voters_in_a_file).long(),
    Case::new(
        "restorable_producer_ids_move_without_the_permission_and_new_passwords_are_named",
        with_acls,
    )
    .long(),
];

const DOWN: &[&str] = &["down", "--volumes", "--timeout=0"];

/// Gives the project the kbo.toml of `kbo init`, with a change.
fn configure(project: &Project<'_>, change: impl FnOnce(String) -> String) -> Result<()> {
    project.init()?;
    let file = project.folder.join("kbo.toml");
    Ok(fs::write(&file, change(fs::read_to_string(&file)?))?)
}

fn nested(scene: &mut Scene) -> Result<()> {
    scene.start()?;
    let (data, link, file) = (scene.data_dir()?, scene.dir.join("link"), scene.dir.join("nested.toml"));
    std::os::unix::fs::symlink(data.join("__cluster_metadata-0"), &link)?;
    let text = fs::read_to_string(scene.dir.join("kbo.toml"))?;
    let usual = format!("\"docker\"\ndata = {:?}", Single::DATA);
    fs::write(
        &file,
        text.replace(&usual, &format!("\"local\"\ndata = {data:?}\nconfig = {link:?}")),
    )?;
    scene
        .kbo
        .configured(file)
        .expect(3, &["backup"])?
        .says("is inside")
        .map(drop)
}

/// Kafka only reads the image's metadata snapshot and topic ids, so they do not come into the layer by themselves.
fn of_image(scene: &mut Scene) -> Result<()> {
    let (node, tag) = (&scene.node, format!("kbo-lab/{}", scene.node.name));
    let original = Project::filled(scene, Image::APACHE, &[])?;
    original.kbo.expect(0, INSTANT)?;
    original.kbo.expect(0, &["image", "--tag", &tag])?;
    drop(original);
    fs::remove_dir_all(scene.dir.join("home"))?;
    let (project, choice) = (Project::empty(scene)?, ["--container", &node.name]);
    let kbo = |code, args: &[&str]| project.kbo.expect(code, &[args, &choice].concat());
    let run = || {
        let address = "--env=KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:9092";
        node.docker(&["run", "--detach", "--name", &node.name, address, &tag])
            .and_then(|_| node.wait_for(&node.name))
    };
    let remove = || node.docker(&["rm", "--force", "--volumes", &node.name]);
    let prove = || {
        run()?;
        let records = project.produce("orders")?;
        kbo(0, &["backup"])?;
        kbo(0, &["verify", "--deep"])?;
        project.restores(&[RESTORE, &choice].concat(), &records)?;

        remove()?;
        fs::remove_dir_all(scene.dir.join("home"))?;
        run()?;
        node.docker(&["stop", "-t", "60", &node.name])?;
        kbo(3, &["backup"])?.says("files are in the image")?;
        kbo(0, &["start"])?;
        kbo(0, INSTANT)?;
        kbo(0, &["verify", "--deep"])
    };
    let proven = prove();
    proven.and(remove()).and(node.docker(&["rmi", &tag])).map(drop)
}

const TWO_LOG_DIRS: &str = "
services:
  kafka:
    volumes: ['data:/var/lib/kafka/data']
    environment: {KAFKA_LOG_DIRS: '/var/lib/kafka/data/a,/var/lib/kafka/data/b', KAFKA_NUM_PARTITIONS: 2}
volumes: {data: {}}";

fn unnamed_log_dir(scene: &mut Scene) -> Result<()> {
    let project = Project::filled(scene, Image::APACHE, &[TWO_LOG_DIRS])?;
    configure(&project, |text| text.replace(", \"/var/lib/kafka/data/b\"", ""))?;
    let forget = [
        "sed",
        "-i",
        "s|,/var/lib/kafka/data/b||",
        "/opt/kafka/config/server.properties",
    ];
    scene
        .node
        .docker(&[&["exec", &project.container], &forget[..]].concat())?;
    project
        .kbo
        .expect(3, &["backup"])?
        .says("the metadata log assigns 1 partition")
        .map(drop)
}

/// Confluent's class path does not tell Kafka's version.
fn older_kafka(scene: &mut Scene) -> Result<()> {
    let older = Image::CONFLUENT.provide("4.1.1")?;
    let mut project = Project::new(scene, Image::CONFLUENT, "4.4.0", &[])?;
    project.up()?;
    project.kbo.expect(0, INSTANT)?;
    project.compose(DOWN)?;
    project.change(&format!("services: {{kafka: {{image: '{older}'}}}}"))?;
    project.up()?;
    project.kbo.expect(3, RESTORE)?.says("metadata.version").map(drop)
}

/// A broker, and the only controller of a dynamic quorum at `NAME`.
const DYNAMIC: &str = r#"
services:
  kafka:
    environment:
      KAFKA_PROCESS_ROLES: broker
      KAFKA_LISTENERS: PLAINTEXT_HOST://:${PORT},PLAINTEXT://:19092
      KAFKA_CONTROLLER_QUORUM_VOTERS: ''
      KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS: NAME:9093
  controller:
    image: ${IMAGE}
    hostname: NAME
    networks: {default: {aliases: [NAME]}}
    command:
      - sh
      - -c
      - |
        printf '%s\n' process.roles=controller node.id=2 controller.listener.names=CONTROLLER listeners=CONTROLLER://NAME:9093 \
          controller.quorum.bootstrap.servers=NAME:9093 log.dirs=/var/lib/kafka/data > /tmp/own.properties
        /opt/kafka/bin/kafka-storage.sh format --standalone --ignore-formatted -t 4L6g3nShT-eMCtK--X86sw -c /tmp/own.properties
        exec /opt/kafka/bin/kafka-server-start.sh /tmp/own.properties"#;

fn other_voters(scene: &mut Scene) -> Result<()> {
    let at = |name: &str| DYNAMIC.replace("NAME", name);
    let mut project = Project::filled(scene, Image::APACHE, &[&at("first")])?;
    let records = project.backs_up(INSTANT)?;
    project.kbo.expect(0, &["restore", "latest", "--dry-run"])?;
    project.compose(DOWN)?;
    fs::write(project.folder.join("change-1.yml"), at("second"))?;
    project.up()?;
    project
        .kbo
        .expect(3, &["restore", "latest", "--dry-run"])?
        .says("at first:9093, but it is at second:9093")?;

    // Once the old name leads to the new controller, nothing is in the way.
    project.compose(DOWN)?;
    project.change("services: {controller: {networks: {default: {aliases: [first]}}}}")?;
    project.up()?;
    project.kbo.expect(0, RESTORE)?;
    project.has(&records)
}

/// A node at `NAME`, with its settings in a mounted folder.
const WITH_A_FILE: &str = "
services:
  kafka:
    hostname: NAME
    volumes: ['./conf:/conf']
    environment: {KAFKA_CONTROLLER_QUORUM_VOTERS: ''}
    command:
      - sh
      - -c
      - |
        /opt/kafka/bin/kafka-storage.sh format --ignore-formatted -t 4L6g3nShT-eMCtK--X86sw -c /conf/server.properties
        exec /opt/kafka/bin/kafka-server-start.sh /conf/server.properties";

fn voters_in_a_file(scene: &mut Scene) -> Result<()> {
    let (mut project, port) = (
        Project::new(scene, Image::APACHE, &Single::version(), &[WITH_A_FILE])?,
        scene.node.port,
    );
    fs::create_dir(project.folder.join("conf"))?;
    let install = |project: &mut Project<'_>, name: &str| {
        let settings = format!(
            "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=CONTROLLER\nlog.dirs={}\n\
             controller.quorum.voters=1@{name}:9093\nlisteners=PLAINTEXT://:{port},CONTROLLER://{name}:9093\n\
             advertised.listeners=PLAINTEXT://localhost:{port}\noffsets.topic.replication.factor=1\n",
            Single::DATA
        );
        fs::write(project.folder.join("conf/server.properties"), settings)?;
        fs::write(project.folder.join("change-1.yml"), WITH_A_FILE.replace("NAME", name))?;
        project.up()
    };
    let plan = ["restore", "latest", "--replace-config", "--dry-run"];
    install(&mut project, "first")?;
    let records = project.produce("orders")?;
    project.kbo.expect(0, INSTANT)?;
    ensure!(
        !project.kbo.expect(0, &plan)?.tells("voter"),
        "its own address is doubted"
    );
    project.compose(DOWN)?;
    install(&mut project, "second")?;
    project
        .kbo
        .expect(3, &plan)?
        .says("at first, but it is at second:9093")?;
    project.kbo.expect(0, &[RESTORE, &["--only", "data"]].concat())?;
    project.has(&records)
}

/// Kafka and the clients log in as `admin`, who may do anything.
const ACLS: &str = r#"
services:
  kafka:
    volumes: ['./jaas.conf:/jaas.conf', './admin.properties:/admin.properties']
    environment:
      KAFKA_AUTHORIZER_CLASS_NAME: org.apache.kafka.metadata.authorizer.StandardAuthorizer
      KAFKA_SUPER_USERS: User:admin
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:SASL_PLAINTEXT,PLAINTEXT:SASL_PLAINTEXT,PLAINTEXT_HOST:SASL_PLAINTEXT
      KAFKA_SASL_ENABLED_MECHANISMS: PLAIN
      KAFKA_SASL_MECHANISM_INTER_BROKER_PROTOCOL: PLAIN
      KAFKA_SASL_MECHANISM_CONTROLLER_PROTOCOL: PLAIN
      KAFKA_OPTS: -Djava.security.auth.login.config=/jaas.conf"#;

fn with_acls(scene: &mut Scene) -> Result<()> {
    let mut project = Project::new(scene, Image::APACHE, &Single::version(), &[ACLS])?;
    let admin = r#"org.apache.kafka.common.security.plain.PlainLoginModule required username="admin" password="lab""#;
    let jaas = format!(r#"KafkaServer {{ {admin} user_admin="lab" user_kbo="lab"; }}; KafkaClient {{ {admin}; }};"#);
    let login = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username=admin\nsasl.password=lab\nenable.idempotence=true";
    fs::write(project.folder.join("jaas.conf"), jaas)?;
    fs::write(project.folder.join("admin.properties"), login)?;
    project.client = login.lines().map(|setting| format!("-X{setting}")).collect();
    project.up()?;
    let inside = |script: &str| scene.node.docker(&["exec", &project.container, "sh", "-c", script]);
    let tool = |line: &str| {
        inside(&format!(
            "/opt/kafka/bin/kafka-run-class.sh {line} --bootstrap-server kafka:19092 --command-config /admin.properties"
        ))
    };
    tool(
        "org.apache.kafka.tools.AclCommand --add --allow-principal User:kbo --operation Describe --cluster --topic '*' --group '*'",
    )?;
    let password = project.folder.join("password");
    fs::write(&password, "lab")?;
    let own =
        format!("\n[kafka]\nsasl_mechanism = \"PLAIN\"\nsasl_username = \"kbo\"\nsasl_password_file = {password:?}\n");
    // The two mounted files go into a repository here, and into the store in the case of the mounts.
    let [repository, key] = ["repository", "key"].map(|name| project.folder.join(name));
    let storage = format!("[storage]\nrepository = {repository:?}\npassword_file = {key:?}");
    configure(&project, |text| text.replace("[storage]", &storage) + &own)?;
    project.kbo.expect(0, &["repository", "init"])?;
    project.produce("orders")?;
    project.kbo.expect(0, &["backup"])?;
    project.produce("orders")?;
    tool(
        "org.apache.kafka.tools.ConfigCommand --alter --entity-type users --entity-name shop --add-config 'SCRAM-SHA-256=[password=new]'",
    )?;

    fs::write(project.folder.join("admin.properties"), "changed")?;
    let restored = project.kbo.expect(0, RESTORE)?;
    project.produce("later")?;
    let id = inside(&format!("od -An -j43 -N8 -tx1 {}/later-0/*0.log", Image::APACHE.data))?;
    let id = i64::from_str_radix(&String::from_iter(id.split_whitespace()), 16)?;
    ensure!(
        id > 50_000,
        "a new producer has the id {id}, which the replaced cluster may have issued"
    );
    restored
        .says("SCRAM passwords of shop")?
        .says("differs from the backup's")?;
    project.kbo.expect(0, &["verify", "--deep"]).map(drop)
}
