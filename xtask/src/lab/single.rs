//! One combined node in a container, by default of the image apache/kafka or its look-alike. Each has a name and a port of its own, so
//! several run at once, and beside the clusters.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde_json::Value;

use super::client::{Client, Served};
use super::engine::{self, docker};
use super::shell::end_of;
use super::{Image, image, kafka, paths};

const LABEL: &str = "kbo.lab.single";
const CHECKOUT: &str = "checkout";

/// What the node starts with. Few partitions for Kafka's own topics make it start faster.
const VARIABLES: [(&str, &str); 16] = [
    ("KAFKA_NODE_ID", "1"),
    ("KAFKA_PROCESS_ROLES", "broker,controller"),
    ("KAFKA_CONTROLLER_LISTENER_NAMES", "CONTROLLER"),
    ("KAFKA_CONTROLLER_QUORUM_VOTERS", "1@kafka:9093"),
    ("KAFKA_LOG_DIRS", Single::DATA),
    ("KAFKA_AUTO_CREATE_TOPICS_ENABLE", "false"),
    ("KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR", "1"),
    ("KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS", "3"),
    ("KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR", "1"),
    ("KAFKA_TRANSACTION_STATE_LOG_NUM_PARTITIONS", "3"),
    ("KAFKA_TRANSACTION_STATE_LOG_MIN_ISR", "1"),
    ("KAFKA_SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR", "1"),
    ("KAFKA_SHARE_COORDINATOR_STATE_TOPIC_MIN_ISR", "1"),
    ("KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS", "0"),
    ("KAFKA_LOG_CLEANER_DEDUPE_BUFFER_SIZE", "8388608"),
    ("CLUSTER_ID", "kboLabSingleNode00001Q"),
];

/// A node that is a cluster by itself. Dropping it removes its container and volumes.
pub(crate) struct Single {
    /// Name of the container, and of its named volume.
    pub(crate) name: String,
    /// Variables for the next container.
    pub(crate) variables: BTreeMap<String, String>,
    /// Mounts for the next container, as `SOURCE:TARGET`.
    pub(crate) mounts: Vec<String>,
    /// Image of the next container.
    pub(crate) image: String,
    /// Port for clients, on this machine and in the container.
    pub(crate) port: u16,
    /// The ports of further listeners.
    other_ports: Vec<u16>,
    client: Option<Served>,
}

impl Single {
    /// The image's declared volume, and at first the log dir.
    pub(crate) const DATA: &str = "/var/lib/kafka/data";
    /// The engine, as kbo is told of it.
    pub(crate) const ENGINE: &str = engine::SOCKET;

    /// Builds image and client, which all nodes share, and returns the image's name. An engine must be running.
    pub(crate) fn prepare() -> Result<String> {
        let tag = Image::APACHE.provide(&version())?;
        let _lock = paths::lock()?;
        client(0).map(|_| tag)
    }

    /// The version of Kafka.
    pub(crate) fn version() -> String {
        version()
    }

    /// The folder with the jars of that Kafka and its tools.
    pub(crate) fn jars() -> Result<PathBuf> {
        image::jars(&version())
    }

    /// Chooses a name and a port. Nothing runs before [`Single::create`].
    pub(crate) fn new(image: &str) -> Result<Self> {
        let port = free_port()?;
        let name = format!("kbo-single-{port}");
        let listeners = [
            ("KAFKA_LISTENERS", format!("PLAINTEXT://:{port},CONTROLLER://:9093")),
            ("KAFKA_ADVERTISED_LISTENERS", format!("PLAINTEXT://localhost:{port}")),
        ];
        let variables = VARIABLES.map(|(name, value)| (name, value.to_owned()));
        let variables = variables.into_iter().chain(listeners);
        Ok(Self {
            variables: variables.map(|(name, value)| (name.to_owned(), value)).collect(),
            mounts: vec![format!("{name}:{}", Self::DATA)],
            name,
            image: image.to_owned(),
            port,
            other_ports: vec![],
            client: None,
        })
    }

    /// Builds an image with the node's name, for the next container.
    pub(crate) fn build(&mut self, context: &Path) -> Result<()> {
        self.image = format!("kbo-lab/{}", self.name);
        let build = docker().env("DOCKER_BUILDKIT", "0");
        build
            .args(["build", "--quiet", "--tag", &self.image])
            .arg(context)
            .run()
    }

    /// A folder for the files of this node's case.
    pub(crate) fn dir(&self) -> Result<PathBuf> {
        Ok(paths::files()?.join("single").join(&self.name))
    }

    /// A folder for seeds, whose branches go with the node. It is not below [`Self::dir`], which has a kbo.toml.
    pub(crate) fn checkout(&self) -> Result<PathBuf> {
        Ok(self.dir()?.with_extension(CHECKOUT))
    }

    /// Sets a variable for the next container.
    pub(crate) fn set(&mut self, name: &str, value: &str) {
        self.variables.insert(name.to_owned(), value.to_owned());
    }

    /// Gives the next container a further listener, and returns its port. Clients are told the port `advertised`, if there is one.
    pub(crate) fn listen(&mut self, name: &str, protocol: &str, advertised: Option<u16>) -> Result<u16> {
        let port = free_port()?;
        self.other_ports.push(port);
        for (variable, entry) in [
            ("KAFKA_LISTENERS", format!("{name}://:{port}")),
            (
                "KAFKA_ADVERTISED_LISTENERS",
                format!("{name}://localhost:{}", advertised.unwrap_or(port)),
            ),
            ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", format!("{name}:{protocol}")),
        ] {
            let usual = || "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT".to_owned();
            self.variables
                .entry(variable.to_owned())
                .or_insert_with(usual)
                .extend([",", &entry]);
        }
        Ok(port)
    }

    /// Sets variables for the next container, from lines `NAME=VALUE` without the prefix `KAFKA_`.
    pub(crate) fn set_all(&mut self, lines: &str) {
        for (name, value) in lines.lines().filter_map(|line| line.trim().split_once('=')) {
            self.set(&format!("KAFKA_{name}"), value);
        }
    }

    /// Creates the container, in place of an earlier one and its anonymous volumes, and waits for its Kafka.
    pub(crate) fn create(&mut self) -> Result<()> {
        self.launch()?;
        self.wait_ready()
    }

    /// The same, without waiting.
    pub(crate) fn launch(&mut self) -> Result<()> {
        let _ = self.docker(&["stop", &self.name]);
        let _ = self.docker(&["rm", "--force", "--volumes", &self.name]);
        let variables = self.variables.iter();
        docker()
            .args(["run", "--detach", "--hostname", "kafka", "--name", &self.name])
            .args(["--label", LABEL, "--stop-timeout", kafka::STOP_TIMEOUT])
            .args(
                self.other_ports
                    .iter()
                    .chain([&self.port])
                    .map(|port| format!("--publish=127.0.0.1:{port}:{port}")),
            )
            .args(variables.map(|(name, value)| format!("--env={name}={value}")))
            .args(self.mounts.iter().map(|mount| format!("--volume={mount}")))
            .arg(&self.image)
            .run()
    }

    /// Removes the container and all its data.
    pub(crate) fn wipe(&mut self) -> Result<()> {
        let _ = self.docker(&["rm", "--force", "--volumes", &self.name]);
        self.docker(&["volume", "rm", "--force", &self.name]).map(drop)
    }

    /// Waits until Kafka has started.
    pub(crate) fn wait_ready(&mut self) -> Result<()> {
        self.wait_for(&self.name)
    }

    /// The same for any container.
    pub(crate) fn wait_for(&self, name: &str) -> Result<()> {
        let begun = Instant::now();
        loop {
            let state = self.docker(&["inspect", "--format={{.State.Running}} {{.State.StartedAt}}", name])?;
            let (runs, since) = state.trim().split_once(' ').context("the container has no state")?;
            let said = docker().args(["logs", "--since", since, name]).finish()?;
            // Start scripts and the JVM complain on stderr.
            let log = said.stdout + &said.stderr;
            if log.contains("Kafka Server started") {
                return Ok(());
            }
            if runs != "true" || begun.elapsed() > Duration::from_secs(180) {
                bail!("Kafka does not start in {name}:\n{}", end_of(&log));
            }
            // Each look starts two programs, which take the processors from Kafka.
            std::thread::sleep(Duration::from_secs(1));
        }
    }

    /// Runs a subcommand of the lab's client, and returns its JSON document. What one leaves open stays so for the next.
    pub(crate) fn client(&mut self, args: &[&str]) -> Result<Value> {
        let served = match &mut self.client {
            Some(served) => served,
            none => none.insert(client(self.port)?.serve()?),
        };
        served.run(args)
    }

    /// Starts a further client for whatever listens on the node's port.
    pub(crate) fn client_serving(&self) -> Result<Served> {
        client(self.port)?.serve()
    }

    /// Runs a command of the engine, and returns its standard output.
    pub(crate) fn docker(&self, args: &[&str]) -> Result<String> {
        docker().args(args).output()
    }
}

impl Drop for Single {
    fn drop(&mut self) {
        // What a failed case has left is in the way of nobody, and its transcripts say more than the container.
        let _ = self.wipe();
        let _ = remove_branches(&self.name);
    }
}

/// The ids of the containers that host the branches of a cluster.
pub(crate) fn hosts_of_branches(cluster: &str) -> Result<Vec<String>> {
    let ids = docker()
        .args([
            "ps",
            "--all",
            "--quiet",
            &format!("--filter=label=kbo.branches={cluster}"),
        ])
        .output()?;
    Ok(ids.lines().map(str::to_owned).collect())
}

/// Removes the branches of a node's cluster, and those of the seeds in its checkout.
fn remove_branches(name: &str) -> Result<()> {
    let format = r#"--format={{.ID}} {{.Label "kbo.branches.store"}}"#;
    let listed = docker()
        .args(["ps", "--all", "--filter=label=kbo.branches=files", format])
        .output()?;
    let of_seeds = listed
        .lines()
        .filter_map(|line| line.split_once(' '))
        .filter(|(_, folder)| folder.ends_with(&format!("/{name}.{CHECKOUT}")))
        .map(|(id, _)| id.to_owned());
    hosts_of_branches(name)?
        .into_iter()
        .chain(of_seeds)
        .try_for_each(|id| docker().args(["rm", "--force", "--volumes", &id]).run())
}

fn version() -> String {
    kafka::wanted_version().unwrap_or_else(|| kafka::DEFAULT_VERSION.to_owned())
}

fn client(port: u16) -> Result<Client> {
    let version = version();
    Client::new(image::jars(&version)?, &version, format!("localhost:{port}"), 1, None)
}

/// Returns a port below those that the kernel gives to connections, which could take it while the container is down.
fn free_port() -> Result<u16> {
    static NEXT: std::sync::atomic::AtomicU32 = std::sync::atomic::AtomicU32::new(0);
    for _ in 0..1000 {
        let number = std::process::id() * 64 + NEXT.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let port = 20_000 + u16::try_from(number % 12_000)?;
        if TcpListener::bind(("127.0.0.1", port)).is_ok() {
            return Ok(port);
        }
    }
    bail!("no port is free on the loopback interface")
}
