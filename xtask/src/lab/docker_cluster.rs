//! The cluster of containers on one engine, with a separate network, named volumes for data and bind mounts for
//! configuration.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};

use super::engine::{self, Storage, docker};
use super::kafka::{self, Node};
use super::state::State;
use super::{Kind, Shape, image, paths};

/// Kafka's configuration directory in a container.
const CONFIG: &str = "/etc/kafka";
/// Kafka's `log.dirs` in a container.
const DATA: &str = "/var/lib/kafka/data";
/// Name of the network, and the label of all containers.
const NETWORK: &str = "kbo-lab";
const LABEL: &str = "kbo.lab";
const BRIDGE: &str = "kbo-lab0";
const SUBNET: &str = "172.28.77.0/24";

fn volume(node: &str) -> String {
    format!("{node}-data")
}

/// Returns the volumes of a node, each with the log dir that it is.
fn volumes(node: &str, shape: &Shape) -> Vec<(String, String)> {
    shape.dirs(&volume(node)).into_iter().zip(shape.dirs(DATA)).collect()
}

/// Returns the directory on this machine that is mounted as /etc/kafka in the container.
pub(super) fn config_dir(node: &str) -> Result<PathBuf> {
    Ok(paths::lab_dir(Kind::Docker)?.join("config").join(node))
}

/// Returns the directory on this machine with the contents of a node's volume.
pub(super) fn data_dir(node: &str) -> Result<PathBuf> {
    mount_point(&volume(node))
}

fn mount_point(volume: &str) -> Result<PathBuf> {
    let mount = docker()
        .args(["volume", "inspect", "--format", "{{.Mountpoint}}", volume])
        .output()?;
    Ok(PathBuf::from(mount.trim()))
}

/// Makes sure that an engine is running, loads the image and starts Kafka.
pub(super) fn up(state: &State) -> Result<()> {
    engine::ensure(Storage::Disk)?;
    let tag = image::load(&state.kafka_version)?;
    let dir = paths::lab_dir(Kind::Docker)?;
    let nodes = kafka::nodes_of(Kind::Docker, &state.shape);
    docker()
        .args([
            "network",
            "create",
            "--subnet",
            SUBNET,
            "--opt",
            &format!("com.docker.network.bridge.name={BRIDGE}"),
            NETWORK,
        ])
        .run()?;
    for node in &nodes {
        let config = config_dir(&node.name)?;
        // The image apache/kafka declares /etc/kafka/secrets as a volume. Below a read-only mount, this mount point
        // must already exist.
        let secrets = config.join("secrets");
        fs::create_dir_all(&secrets).with_context(|| format!("cannot create {}", secrets.display()))?;
        for (name, text) in kafka::config_files(node, &nodes, &state.shape, DATA) {
            fs::write(config.join(name), text)?;
        }
        for (volume, _) in volumes(&node.name, &state.shape) {
            docker().args(["volume", "create", "--label", LABEL, &volume]).run()?;
            std::os::unix::fs::chown(mount_point(&volume)?, Some(1000), Some(1000))?;
        }
    }
    crate::say(&format!("lab: starting {} containers", nodes.len()));
    for node in &nodes {
        run_container(node, &nodes, &state.shape, &tag)?;
    }
    write_config(&dir, &nodes, &state.shape, &tag)
}

/// Returns everything that is mounted into a node's container, as `SOURCE:TARGET`.
fn mounts(node: &str, shape: &Shape) -> Result<Vec<String>> {
    let config = format!("{}:{CONFIG}:ro", config_dir(node)?.display());
    let data = volumes(node, shape).into_iter();
    let data = data.map(|(volume, dir)| format!("{volume}:{dir}"));
    Ok(std::iter::once(config).chain(data).collect())
}

fn run_container(node: &Node, nodes: &[Node], shape: &Shape, tag: &str) -> Result<()> {
    docker()
        .args([
            "run",
            "--detach",
            "--name",
            &node.name,
            "--hostname",
            &node.name,
            "--network",
            NETWORK,
            "--ip",
            &node.ip,
        ])
        .args(
            nodes
                .iter()
                .map(|other| format!("--add-host={}:{}", other.name, other.ip)),
        )
        .args(["--label", &format!("{LABEL}=cluster")])
        .args([
            "--restart",
            "always",
            "--user",
            "1000:1000",
            "--stop-timeout",
            kafka::STOP_TIMEOUT,
            "--log-opt",
            "max-size=20m",
        ])
        .args(
            mounts(&node.name, shape)?
                .into_iter()
                .flat_map(|mount| ["--volume".to_owned(), mount]),
        )
        .args([
            "--entrypoint",
            "/bin/sh",
            tag,
            "-c",
            &kafka::container_script(Kind::Docker, shape, DATA),
        ])
        .run()
        .with_context(|| format!("cannot start Kafka in {}", node.name))
}

fn write_config(dir: &Path, nodes: &[Node], shape: &Shape, tag: &str) -> Result<()> {
    let store = dir.join("store");
    fs::create_dir_all(&store)?;
    let data = match shape.dirs(DATA).as_slice() {
        [one] => format!("{one:?}"),
        several => format!("{several:?}"),
    };
    let mut text = format!(
        "[cluster]\nname = {:?}\nid = \"{}\"\n\n[storage]\ncold = {store:?}\n\n\
         [docker]\nhost = \"{}\"\n\n\
         [defaults]\ntransport = \"docker\"\nconfig = \"{CONFIG}\"\ndata = {data}\n",
        kafka::cluster_name(Kind::Docker),
        kafka::cluster_id(Kind::Docker),
        engine::SOCKET,
    );
    let hosts: Vec<String> = nodes.iter().map(|node| format!("{}:{}", node.name, node.ip)).collect();
    text.push_str(&format!(
        "\n[defaults.container]\nimage = {tag:?}\n{}network = {NETWORK:?}\nports = []\nrestart = \"always\"\nextra_hosts = {hosts:?}\n\
         labels = {{ {LABEL:?} = \"cluster\" }}\n",
        kafka::container_toml(Kind::Docker, shape, DATA),
    ));
    for node in nodes {
        text.push_str(&format!(
            "\n[[node]]\nname = \"{}\"\nrole = \"{}\"\n\n[node.container]\nip = {:?}\nmounts = {:?}\n",
            node.name,
            node.role.name(),
            node.ip,
            mounts(&node.name, shape)?,
        ));
    }
    fs::write(dir.join("kbo.toml"), text).context("cannot write kbo.toml")
}

/// Removes containers, volumes and the network by name and label.
pub(super) fn down() -> Result<()> {
    if engine::answers() {
        let label = format!("label={LABEL}");
        // Remove containers without the lab's label too. Helpers of a killed run may have joined the network, and
        // would prevent its removal.
        let joined = format!("network={NETWORK}");
        remove(
            &["ps", "--all", "--quiet", "--filter", &joined],
            &["rm", "--force", "--volumes"],
        )?;
        remove(
            &["ps", "--all", "--quiet", "--filter", &label],
            &["rm", "--force", "--volumes"],
        )?;
        remove(
            &["volume", "ls", "--quiet", "--filter", &label],
            &["volume", "rm", "--force"],
        )?;
        remove_network()?;
    }
    Ok(())
}

/// Removes the network. If a container is removed while it starts, the engine sometimes keeps its endpoint. Disconnects
/// such endpoints by name. If that does not help, restarts the engine.
fn remove_network() -> Result<()> {
    let name = format!("name=^{NETWORK}$");
    let removed = || remove(&["network", "ls", "--quiet", "--filter", &name], &["network", "rm"]);
    if removed().is_ok() {
        return Ok(());
    }
    let endpoints = [
        "network",
        "inspect",
        "--format",
        "{{range .Containers}}{{.Name}} {{end}}",
        NETWORK,
    ];
    for endpoint in docker().args(endpoints).output()?.split_whitespace() {
        crate::say(&format!(
            "lab: disconnecting {endpoint}, which the engine left in the network"
        ));
        let _ = docker()
            .args(["network", "disconnect", "--force", NETWORK, endpoint])
            .finish()?;
    }
    match removed() {
        Err(_) => {
            crate::say("lab: restarting the engine, because it does not release the network");
            engine::restart()?;
            removed()
        }
        outcome => outcome,
    }
}

/// Removes everything that `list` returns. Retries on errors, because helper containers may disappear at the same
/// time.
fn remove(list: &[&str], action: &[&str]) -> Result<()> {
    let mut outcome = Ok(());
    for _ in 0..20 {
        let found = docker().args(list).output()?;
        let ids: Vec<&str> = found.split_whitespace().collect();
        if ids.is_empty() {
            return Ok(());
        }
        outcome = docker().args(action).args(ids).run();
        if outcome.is_err() {
            std::thread::sleep(Duration::from_millis(250));
        }
    }
    outcome
}
