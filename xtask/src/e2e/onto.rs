//! Restores onto other nodes: copies that run beside their original.

use std::fs;

use anyhow::{Context, Result, bail};
use serde_json::Value;

use super::beside::{Beside, Neighbour, Side, never_talk};
use super::world::text;
use super::{Case, World, data, nodes};
use crate::lab::{Lab, Role};

pub(super) const CASES: &[Case] = &[
    Case::new(
        "a_copy_serves_clients_beside_its_original_and_never_talks_to_it",
        beside,
    )
    .small(),
    Case::new(
        "a_copy_of_an_instant_backup_gets_a_new_id_and_is_replaced_by_one_on_mapped_ports",
        instant,
    )
    .long(),
    Case::new(
        "a_copy_of_an_instant_backup_of_combined_nodes_with_addresses_never_talks_to_them",
        combined,
    )
    .replicated()
    .long(),
    Case::new(
        "a_copy_of_a_dynamic_quorum_is_refused_with_addresses_and_runs_with_names",
        dynamic,
    )
    .long(),
    Case::new(
        "a_span_of_time_is_replayed_into_another_cluster_with_one_broker",
        replayed,
    )
    .long(),
];

/// Topics that are created after the copy, one in each cluster.
const OF_ORIGINAL: &str = "only-in-the-original";
const OF_COPY: &str = "only-in-the-copy";

/// The copy keeps the cluster id, so the original would accept its nodes.
fn beside(world: &mut World) -> Result<()> {
    let backup = world.full()?;
    let (lab, kbo) = (&world.lab, &world.kbo);
    let (before, elected) = (nodes::containers(lab)?, elections(lab)?);
    let itself = lab.config_path().display().to_string();
    kbo.expect(
        3,
        &["restore", &backup.id, "--onto", &itself, "--yes", "--other-cluster"],
    )?
    .says("of the original")?;

    let copy = Beside::like_the_lab(lab)?;
    let restore = ["restore", &backup.id, "--onto", &copy.file(), "--yes"];
    never_talk(lab, &side(lab), &copy.side(), || {
        kbo.json(&restore)?;
        data::same(&backup.digest, &data::digest_by(|args| copy.client(args))?)?;
        diverge(&|args| lab.client_run(args), &|args| copy.client(args))
    })?;
    lab.client_run(["delete", "--topic", OF_ORIGINAL])?;
    if elections(lab)? != elected {
        bail!("the original's quorum has had an election");
    }
    nodes::untouched(lab, &before)
}

fn instant(world: &mut World) -> Result<()> {
    let digest = world.seeded()?;
    let (lab, kbo) = (&world.lab, &world.kbo);
    let id = text(&kbo.json(&["backup", "--instant"])?, "id")?;
    let copy = Beside::like_the_lab(lab)?;
    let restore = ["restore", &id, "--onto", &copy.file(), "--new-cluster-id", "--yes"];
    let made = never_talk(lab, &side(lab), &copy.side(), || kbo.json(&restore))?;
    data::same(&digest, &data::digest_by(|args| copy.client(args))?)?;
    // It is an ordinary cluster from now on.
    let of_copy = kbo.configured(copy.file().into());
    let own = text(&of_copy.json(&["backup", "--instant"])?, "id")?;
    let new_id = text(&of_copy.json(&["show", &own])?["data"], "cluster_id")?;
    if new_id == lab.cluster_id() || made["data"]["plan"]["cluster_id"] != new_id.as_str() {
        bail!("the clone's log dirs have the cluster id {new_id}");
    }

    // All six nodes move to one address: the machine's own.
    let mut tables = copy.volumes_of(&lab.dir()) + "[map.hosts]\n";
    tables.extend(
        lab.nodes()
            .iter()
            .map(|node| format!("{:?} = \"127.0.0.1\"\n", node.ip)),
    );
    let on_host = |_: &_| "network = \"host\"\n".to_owned();
    copy.configure(&tables, on_host)?;
    kbo.expect(3, &restore)?.says("[map.ports]")?;
    tables.push_str("[map.ports]\n");
    for node in lab.nodes() {
        let old = if node.role.is_broker() { 9092 } else { 9093 };
        tables.push_str(&format!("\"{}:{old}\" = {}\n", node.name, 19090 + node.id));
    }
    copy.configure(&tables, on_host)?;
    kbo.json(&restore)?;
    let on_ports = |args: &[&str]| lab.client_run_at("127.0.0.1:19094".to_owned(), args);
    data::same(&digest, &data::digest_by(on_ports)?)
}

/// The backup has the original's brokers as leaders, and no name could lead to the clone's instead.
fn combined(world: &mut World) -> Result<()> {
    let digest = world.seeded()?;
    let (lab, kbo) = (&world.lab, &world.kbo);
    let id = text(&kbo.json(&["backup", "--instant"])?, "id")?;
    let copy = Beside::like_the_lab(lab)?;
    let restore = ["restore", &id, "--onto", &copy.file(), "--yes"];
    never_talk(lab, &side(lab), &copy.side(), || kbo.json(&restore))?;
    data::same(&digest, &data::digest_by(|args| copy.client(args))?)
}

/// The metadata log has the original's voters.
fn dynamic(world: &mut World) -> Result<()> {
    let lab = &world.lab;
    let original = Beside::new(lab, "kbo-named", &[Role::Combined; 3], 111)?;
    define(lab, &original, |node| &node.ip)?;
    let kbo = world.kbo.configured(original.file().into());
    kbo.json(&["format", "--initial-controllers"])?;
    kbo.json(&["run"])?;
    original.client(&["create", "--topic", "plain"])?;
    original.client(&["produce", "--topic", "plain", "--records", "1000"])?;
    let digest = original.client(&["digest", "--topic", "plain"])?;

    // With addresses it is refused.
    let copy = Beside::new(lab, "kbo-copy", &[Role::Combined; 3], 121)?;
    let restore = ["restore", "latest", "--onto", &copy.file(), "--yes"];
    copy.configure(&copy.volumes_of(&original.dir()), Beside::in_the_lab)?;
    kbo.json(&["backup", "--instant"])?;
    kbo.expect(3, &restore)?.says("would join the original's quorum")?;

    // The way out that the refusal names.
    define(lab, &original, |node| &node.name)?;
    kbo.json(&["restart", "--rolling"])?;
    kbo.json(&["backup", "--instant"])?;
    never_talk(lab, &original.side(), &copy.side(), || {
        kbo.json(&restore)?;
        data::same(&digest, &copy.client(&["digest", "--topic", "plain"])?)?;
        diverge(&|args| original.client(args), &|args| copy.client(args))
    })?;

    // The copy's quorum has replaced the original's names with its own.
    let of_copy = kbo.configured(copy.file().into());
    of_copy.json(&["backup", "--instant"])?;
    let third = Beside::new(lab, "kbo-third", &[Role::Combined; 3], 131)?;
    third.configure(&third.volumes_of(&copy.dir()), Beside::in_the_lab)?;
    let plan = of_copy.json(&["restore", "latest", "--onto", &third.file(), "--dry-run"])?;
    let pinned = plan["data"]["plan"]["pinned"]
        .as_object()
        .context("no names are pinned")?;
    if !pinned.keys().eq(copy.nodes.iter().map(|node| &node.name)) {
        bail!("the clone's metadata log has the names {pinned:?}");
    }
    Ok(())
}

/// The topic has three replicas, and a transaction is open in it before the records that are wanted.
fn replayed(world: &mut World) -> Result<()> {
    const TOPIC: &str = "far-away";
    let lab = &world.lab;
    let other = Beside::new(lab, "kbo-other", &[Role::Combined], 141)?;
    define(lab, &other, |node| &node.ip)?;
    let of_other = world.kbo.configured(other.file().into());
    of_other.json(&["format", "--initial-controllers"])?;
    of_other.json(&["run"])?;

    let mut client = lab.client_serving()?;
    client.run(&["create", "--topic", TOPIC, "--config", "min.insync.replicas=2"])?;
    client.run(&["produce", "--topic", TOPIC, "--records", "100"])?;
    let since = between_records()?;
    client.run(&["open-transaction", "--topic", TOPIC])?;
    client.run(&["produce", "--topic", TOPIC, "--records", "300", "--seed", "2"])?;
    let until = between_records()?;
    client.run(&["produce", "--topic", TOPIC, "--records", "500", "--seed", "3"])?;
    let id = text(&world.kbo.json(&["backup", "--instant"])?, "id")?;
    client.run(&["release"])?;
    let digest = ["digest", "--without-offsets", "--topic", TOPIC, "a-part"];
    let original = client.run(&digest)?;
    client.run(&["delete", "--topic", TOPIC])?;

    let replay = ["replay", &id, "--topic", TOPIC, "--cluster", &other.file()];
    world.kbo.expect(0, &replay)?.says("a transaction was open")?;
    let span = ["--to", "a-part", "--since", &since, "--until", &until];
    world.kbo.expect(0, &[&replay[..], &span].concat())?;
    let found = other.client(&digest)?;
    let of = |digest: &Value, topic: &str| digest["topics"][topic]["read_committed"].clone();
    if of(&original, TOPIC)["count"] != 900
        || of(&found, TOPIC) != of(&original, TOPIC)
        || of(&found, "a-part")["count"] != 300
    {
        bail!("the other cluster has {found}, the original had {original}");
    }
    Ok(())
}

/// A time that is later than that of every record so far.
fn between_records() -> Result<String> {
    std::thread::sleep(std::time::Duration::from_millis(2));
    let now = std::process::Command::new("date")
        .args(["-u", "+%FT%T.%3NZ"])
        .output()?;
    Ok(String::from_utf8(now.stdout)?.trim().to_owned())
}

/// Writes the kbo.toml and the properties of combined nodes that know each other by `host`. Clients use their addresses.
fn define(lab: &Lab, cluster: &Beside<'_>, host: fn(&Neighbour) -> &String) -> Result<()> {
    let servers: Vec<String> = cluster
        .nodes
        .iter()
        .map(|node| format!("{}:9093", host(node)))
        .collect();
    let config = |name: &str| cluster.dir().join("config").join(name);
    let lab_node = &lab.nodes()[0].name;
    for (at, node) in cluster.nodes.iter().enumerate() {
        let (host, dir) = (host(node), config(&node.name));
        fs::create_dir_all(dir.join("secrets"))?;
        for file in ["log4j2.properties", "log4j.properties"] {
            fs::copy(lab.config_dir(lab_node)?.join(file), dir.join(file))?;
        }
        let properties = format!(
            "process.roles=broker,controller\nnode.id={}\ncontroller.quorum.bootstrap.servers={}\n\
             listeners=PLAINTEXT://:9092,INTERNAL://:9094,CONTROLLER://:9093\n\
             advertised.listeners=PLAINTEXT://{}:9092,INTERNAL://{host}:9094,CONTROLLER://{host}:9093\n\
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT\n\
             controller.listener.names=CONTROLLER\ninter.broker.listener.name=INTERNAL\n\
             log.dirs=/var/lib/kafka/data\nlog.cleaner.dedupe.buffer.size=8388608\n",
            at + 1,
            servers.join(","),
            node.ip,
        );
        fs::write(dir.join("server.properties"), properties)?;
    }
    let file = fs::read_to_string(lab.config_path())?;
    let is_shared = |line: &&str| {
        ["image", "entrypoint", "command", "user", "ports"]
            .iter()
            .any(|key| line.starts_with(key))
    };
    let shared: Vec<&str> = file.lines().filter(is_shared).collect();
    cluster.configure(&format!("[defaults.container]\n{}\n", shared.join("\n")), |node| {
        let mounts = [
            format!("{}:/etc/kafka:ro", config(&node.name).display()),
            format!("{}-data:/var/lib/kafka/data", node.name),
        ];
        format!("{}mounts = {mounts:?}\n", Beside::in_the_lab(node))
    })
}

type Client<'a> = &'a dyn Fn(&[&str]) -> Result<Value>;

/// Writes to both clusters. Fails if one of them sees what was written to the other.
fn diverge(original: Client<'_>, copy: Client<'_>) -> Result<()> {
    for (client, topic) in [(original, OF_ORIGINAL), (copy, OF_COPY)] {
        client(&["create", "--topic", topic])?;
        client(&["produce", "--topic", topic, "--records", "100"])?;
    }
    for (client, own, other) in [(original, OF_ORIGINAL, OF_COPY), (copy, OF_COPY, OF_ORIGINAL)] {
        let digest = client(&["digest", "--topic", own])?;
        if digest["topics"][own]["read_committed"]["count"] != 100 {
            bail!("{own} does not have its 100 records: {digest}");
        }
        if client(&["list"])?["topics"].get(other).is_some() {
            bail!("both clusters have the topic {other}");
        }
    }
    Ok(())
}

fn side(lab: &Lab) -> Side {
    lab.nodes()
        .iter()
        .map(|node| (node.name.clone(), node.ip.clone()))
        .collect()
}

/// The leader and the epoch that each controller has recorded.
fn elections(lab: &Lab) -> Result<Vec<String>> {
    let controllers = lab.nodes().iter().filter(|node| node.role.is_controller());
    let state = |name: &str| {
        let file = lab.data_path(name)?.join("__cluster_metadata-0/quorum-state");
        fs::read_to_string(&file).with_context(|| format!("cannot read {}", file.display()))
    };
    controllers.map(|node| state(&node.name)).collect()
}
