//! Clusters of several services.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::{CLUSTER_ID, DATA, DROP_IN, Scene, Site, Systemd, UNIT, UNIT_FILE};
use crate::e2e::stops::{ENDED, stop_seconds};
use crate::lab::{Authority, DOMAIN, Key, Machine, Single, Usage, Validity, write_secret};

pub(super) fn main_cases(scene: &mut Scene) -> Result<()> {
    let mut site = Site::running(scene, 3)?;
    let kbo = site.kbo.clone();
    site.goes_back(&["--instant"])?;
    let before = site.digest()?;
    kbo.expect(0, &["backup", "--name", "seed"])?;
    site.produce()?;
    kbo.expect(0, &["reset", "seed"])?;
    site.serves(&before, "a reset")?;
    site.client("delete --topic orders")?;
    kbo.expect(0, &["restore", "seed", "--topic", "orders", "--groups", "--yes"])?;
    site.serves(&before, "the restore of a topic")?;

    kbo.expect(0, &["replay", "seed", "--topic", "orders", "--to", "copy"])?;
    let both = site.client("digest --without-offsets --topic orders copy")?;
    ensure!(both["topics"]["orders"] == both["topics"]["copy"], "{both}");
    site.client("delete --topic copy")?;
    kbo.expect(0, &["restart", "--rolling"])?;
    site.serves(&before, "a rolling restart")?;
    certificates(&site)?;

    kbo.expect(0, &["stop"])?;
    kbo.expect(0, &["format", "--yes-delete-data", "services"])?;
    kbo.expect(0, &["start"])?;
    ensure!(
        site.digest()?["topics"]["orders"].is_null(),
        "a format has kept the topic"
    );
    kbo.expect(0, &["stop"])?;
    site.machines[1].sh(&format!("rm -r {DATA} /opt/kafka/config"))?;
    kbo.expect(0, &["restore", "seed", "--yes"])?;
    kbo.expect(0, &["start"])?;
    std::thread::sleep(Duration::from_secs(60));
    site.serves(&before, "the loss of all data")?;
    site.is_clean()
}

/// The first node gets its signal when the second has taken the quorum with it. Its JVM has a /tmp of its own.
pub(super) fn late(scene: &mut Scene) -> Result<()> {
    let unit = UNIT.replace("Restart=", "PrivateTmp=yes\nRestart=");
    let mut site = Site::running_under(scene, 3, Systemd::Usual, &unit)?;
    site.machines[0].write(DROP_IN, "[Service]\nExecStop=/bin/sleep 6\n")?;
    site.machines[0].sh("systemctl daemon-reload")?;
    let before = site.digest()?;
    stop_seconds(&site.kbo.expect(0, &["--json", "backup", "--cold"])?.says(ENDED)?)?;
    site.serves(&before, "a backup")?;
    site.is_clean()
}

/// The stores arrive for Kafka's user, and a rolling restart follows.
fn certificates(site: &Site) -> Result<()> {
    let at = |name: &str| site.dir.join(name);
    let set = Authority::open(&at("authority"))?.issue(DOMAIN, Validity::FRESH, Key::Ec, Usage::Both)?;
    set.write(&at("acme"), DOMAIN)?;
    write_secret(&at("password"), "changeit\n")?;
    let hosts = format!("\nrole = \"combined\"\ncerts_hosts = [\"kafka.{DOMAIN}\"]");
    fs::write(
        at("kbo.toml"),
        fs::read_to_string(at("kbo.toml"))?.replace("\nrole = \"combined\"", &hosts),
    )?;
    site.configure(&format!(
        "\n[certs]\nsource = {:?}\ndomain = \"{DOMAIN}\"\noutput = {:?}\npassword_file = {:?}\ndir = \"/opt/kafka/stores\"\nrestart = \"rolling\"\n",
        at("acme"),
        at("stores"),
        at("password")
    ))?;
    site.kbo.expect(0, &["certs", "make"])?;
    site.kbo.expect(0, &["certs", "deploy"])?;
    let readable = "runuser -u kafka -- keytool -list -storepass changeit -keystore /opt/kafka/stores/keystore.p12";
    site.machines
        .iter()
        .try_for_each(|machine| machine.sh(readable).map(drop))
}

/// A rehearsal, and a copy on one engine.
pub(super) fn in_containers(scene: &mut Scene) -> Result<()> {
    let mut site = Site::running(scene, 3)?;
    let (kbo, before, image) = (site.kbo.clone(), site.digest()?, scene.node.image.clone());
    kbo.expect(0, &["backup", "--cold"])?;
    kbo.expect(0, &["stop"])?;
    kbo.expect(2, &["drill"])?.says("--image")?;
    kbo.expect(0, &["drill", "--image", &image])?;
    kbo.expect(2, &["branch"])?.says("--image")?;
    kbo.expect(0, &["branch", "--image", &image])?;
    kbo.expect(0, &["branches", "remove", "--all"])?;

    let name = format!("{}-copy", scene.node.name);
    let mut config = format!(
        "[cluster]\nname = \"copy\"\n[storage]\ncold = {:?}\n[docker]\nhost = {:?}\n\
         [defaults]\ntransport = \"docker\"\nconfig = \"/opt/kafka/config\"\ndata = \"{DATA}\"\n[defaults.container]\nnetwork = \"{name}\"\n",
        site.dir.join("cold"),
        Single::ENGINE
    );
    for id in 1..=3 {
        config += &format!("[[node]]\nname = \"{name}-{id}\"\nrole = \"combined\"\ncontainer.ip = \"10.79.0.1{id}\"\n");
    }
    let file = site.dir.join("copy.toml");
    fs::write(&file, config)?;
    scene
        .node
        .docker(&["network", "create", "--subnet=10.79.0.0/24", &name])?;
    let restore = [
        "restore",
        "latest",
        "--yes",
        "--onto",
        file.to_str().context("no path")?,
    ];
    let copied = (|| {
        kbo.expect(3, &restore)?.says("--image")?;
        kbo.expect(0, &[&restore[..], &["--image", &image]].concat())?;
        site.client = Some(Machine::client("10.79.0.11:9092".to_owned(), 3)?);
        site.serves(&before, "a restore into containers")?;
        kbo.configured(file.clone()).expect(0, &["backup", "--cold"]).map(drop)
    })();
    for id in 1..=3 {
        let volumes = ["config", "data"].map(|dataset| format!("{name}-{id}-{dataset}-1"));
        let _ = scene
            .node
            .docker(&["rm", "--force", "--volumes", &format!("{name}-{id}")]);
        let _ = scene.node.docker(&["volume", "rm", &volumes[0], &volumes[1]]);
    }
    scene.node.docker(&["network", "rm", &name])?;
    copied
}

/// A service that is controller and broker, and a broker in a container.
pub(super) fn mixed(scene: &mut Scene) -> Result<()> {
    let mut site = Site::boot(scene, 1, Systemd::Usual)?;
    let machine = &site.machines[0];
    machine.write(UNIT_FILE, UNIT)?;
    site.install(machine, 1, "kafka")?;
    machine.sh("systemctl start kafka")?;
    let (ip, port) = (machine.ip.clone(), scene.node.port);
    for (name, value) in [
        ("CLUSTER_ID", CLUSTER_ID.to_owned()),
        ("KAFKA_NODE_ID", "2".to_owned()),
        ("KAFKA_PROCESS_ROLES", "broker".to_owned()),
        ("KAFKA_CONTROLLER_QUORUM_VOTERS", format!("1@{ip}:9093")),
        ("KAFKA_LISTENERS", format!("PLAINTEXT://:{port}")),
    ] {
        scene.node.set(name, &value);
    }
    scene.node.create()?;
    site.client("ready --brokers 2 --timeout 180")?;
    site.client("create --topic orders --partitions 4")?;
    site.produce()?;
    site.survey(3, &["--user", "root"])?;
    site.configure(&format!(
        "\n[[node]]\nname = {:?}\nrole = \"broker\"\ntransport = \"docker\"\nconfig = {{}}\n",
        scene.node.name
    ))?;
    site.kbo.expect(0, &["status"])?.says("STATE")?;
    site.goes_back(&["--cold"])?;
    site.goes_back(&["--instant"])
}
