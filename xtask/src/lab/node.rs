//! A running lab, and the operations for tests and demos.

use std::ffi::OsStr;
use std::fs;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use serde_json::Value;

use super::client::{Client, Pool, Probe, Secure, Served};
use super::kafka::{self, Node};
use super::shell::{Cmd, Output};
use super::state::State;
use super::{Kind, Shape, docker_cluster, engine, image, paths, python, secured, ssh_cluster, vm};

/// Seconds that a container may take to stop.
const STOP_SECONDS: &str = "120";

/// A cluster of the lab.
#[derive(Debug)]
pub struct Lab {
    pub(super) kind: Kind,
    pub(super) state: State,
    pub(super) nodes: Vec<Node>,
    pub(super) clients: Pool,
}

impl Lab {
    /// Returns the type of the cluster.
    #[must_use]
    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// Returns the version of Kafka.
    #[must_use]
    pub fn kafka_version(&self) -> &str {
        &self.state.kafka_version
    }

    /// Returns how it differs from the usual cluster.
    pub(crate) fn shape(&self) -> &Shape {
        &self.state.shape
    }

    /// Returns all nodes, controllers first.
    #[must_use]
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// Returns the brokers.
    pub fn brokers(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.role.is_broker())
    }

    /// Returns the cluster's name in kbo.toml.
    #[must_use]
    pub fn cluster_name(&self) -> &'static str {
        kafka::cluster_name(self.kind)
    }

    /// Returns the cluster id, which is in every meta.properties.
    #[must_use]
    pub fn cluster_id(&self) -> &'static str {
        kafka::cluster_id(self.kind)
    }

    /// Returns the addresses of the brokers, for clients.
    #[must_use]
    pub fn bootstrap(&self) -> String {
        match self.is_secured() {
            true => secured::bootstrap(&self.nodes),
            false => kafka::bootstrap(&self.nodes),
        }
    }

    /// Whether clients need TLS and a password.
    #[must_use]
    pub fn is_secured(&self) -> bool {
        self.client_properties().exists()
    }

    /// Returns the path of the client properties. The file exists only while the cluster is secured.
    pub(crate) fn client_properties(&self) -> PathBuf {
        self.dir().join("client.properties")
    }

    /// Returns the directory with the lab's files: kbo.toml, the store, and for `ssh` also the key and known_hosts.
    #[must_use]
    pub fn dir(&self) -> PathBuf {
        paths::lab_dir(self.kind).unwrap_or_default()
    }

    /// Returns the path of the cluster's kbo.toml.
    #[must_use]
    pub fn config_path(&self) -> PathBuf {
        self.dir().join("kbo.toml")
    }

    /// Runs a command in a VM or in a running container. Returns its result even if it failed.
    ///
    /// # Errors
    ///
    /// Fails if the node is unknown or down.
    pub fn exec<S: AsRef<OsStr>>(&self, node: &str, command: &[S]) -> Result<Output> {
        self.inside(node, false)?.args(command).finish()
    }

    /// Runs a command like [`Lab::exec`], but with the standard streams of this process.
    ///
    /// # Errors
    ///
    /// Fails if the node is unknown or down.
    pub fn exec_attached<S: AsRef<OsStr>>(&self, node: &str, command: &[S]) -> Result<ExitStatus> {
        self.inside(node, true)?.args(command).attached()
    }

    fn inside(&self, node: &str, interactive: bool) -> Result<Cmd> {
        let node = self.node(node)?;
        match self.kind {
            Kind::Ssh => Ok(vm::enter(self.vm_pid(node)?)),
            Kind::Docker => {
                let exec = engine::docker()
                    .arg("exec")
                    .args(interactive.then_some("--interactive"));
                Ok(exec.args(["--user", "0", &node.name]))
            }
        }
    }

    /// Returns a docker command for the engine that runs the node's container.
    pub(super) fn docker(&self, node: &Node) -> Result<Cmd> {
        match self.kind {
            Kind::Ssh => Ok(vm::enter(self.vm_pid(node)?).args(["docker", "--host", engine::SOCKET])),
            Kind::Docker => Ok(engine::docker()),
        }
    }

    /// Stops a node's container properly.
    ///
    /// # Errors
    ///
    /// Fails if the engine reports an error.
    pub fn stop(&self, node: &str) -> Result<()> {
        let node = self.node(node)?;
        self.docker(node)?
            .args(["stop", "--time", STOP_SECONDS, &node.name])
            .run()
    }

    /// Starts a node's container. Does nothing if it is running.
    ///
    /// # Errors
    ///
    /// Fails if the engine reports an error.
    pub fn start(&self, node: &str) -> Result<()> {
        let node = self.node(node)?;
        self.docker(node)?.args(["start", &node.name]).run()
    }

    /// Kills a node's container, for an unclean stop. It stays down until [`Lab::start`].
    ///
    /// # Errors
    ///
    /// Fails if the engine reports an error.
    pub fn kill(&self, node: &str) -> Result<()> {
        let node = self.node(node)?;
        self.docker(node)?.args(["kill", &node.name]).run()
    }

    /// Restarts the engine of a VM, or the engine that runs all containers, with the same arguments. This is like a
    /// restart of its service.
    ///
    /// # Errors
    ///
    /// Fails if the engine does not start again.
    pub fn restart_engine(&self, node: &str) -> Result<()> {
        const SCRIPT: &str = r#"
            pid=$(pgrep -x dockerd)
            command=$(tr '\0' ' ' < /proc/$pid/cmdline)
            kill "$pid"
            while kill -0 "$pid" 2>/dev/null; do sleep 0.1; done
            setsid $command > /tmp/dockerd.log 2>&1 < /dev/null &
            tries=0
            until docker --host unix:///var/run/docker.sock version > /dev/null 2>&1; do
                tries=$((tries + 1)); [ $tries -lt 300 ] || exit 1; sleep 0.1
            done"#;
        if self.kind == Kind::Docker {
            return engine::restart();
        }
        let ended = self.exec(node, &["sh", "-c", SCRIPT])?;
        if !ended.status.success() {
            bail!("the engine of {node} does not start again: {}", ended.stderr.trim());
        }
        Ok(())
    }

    /// Returns the state of a node's container, as reported by the engine: `running`, `exited` and so on.
    ///
    /// # Errors
    ///
    /// Fails if the engine does not answer, or has no such container.
    pub fn container_state(&self, node: &str) -> Result<String> {
        let node = self.node(node)?;
        let state = self
            .docker(node)?
            .args(["inspect", "--format", "{{.State.Status}}", &node.name])
            .output()?;
        Ok(state.trim().to_owned())
    }

    /// Returns the path of a node's data directory on this machine.
    ///
    /// # Errors
    ///
    /// Fails if the node or its volume is unknown.
    pub fn data_path(&self, node: &str) -> Result<PathBuf> {
        let node = self.node(node)?;
        match self.kind {
            Kind::Ssh => Ok(ssh_cluster::vm_dir(&node.name)?.join("data/cluster/data")),
            Kind::Docker => docker_cluster::data_dir(&node.name),
        }
    }

    /// Returns the path of a node's configuration directory on this machine.
    ///
    /// # Errors
    ///
    /// Fails if the node is unknown.
    pub fn config_dir(&self, node: &str) -> Result<PathBuf> {
        let node = self.node(node)?;
        match self.kind {
            Kind::Ssh => Ok(ssh_cluster::vm_dir(&node.name)?.join("data/cluster/config")),
            Kind::Docker => docker_cluster::config_dir(&node.name),
        }
    }

    /// Returns the path of a node's certificate directory on this machine. Only VMs have one.
    ///
    /// # Errors
    ///
    /// Fails if the node is unknown.
    pub fn certificates_dir(&self, node: &str) -> Result<PathBuf> {
        let node = self.node(node)?;
        Ok(ssh_cluster::vm_dir(&node.name)?.join("data/cluster/certificates"))
    }

    /// Returns the sorted names of all entries in a node's data directory.
    ///
    /// # Errors
    ///
    /// Fails if the directory cannot be read.
    pub fn list_data(&self, node: &str) -> Result<Vec<String>> {
        let dir = self.data_path(node)?;
        let entries = fs::read_dir(&dir).with_context(|| format!("cannot read {}", dir.display()))?;
        let mut names = Vec::new();
        for entry in entries {
            names.push(entry?.file_name().to_string_lossy().into_owned());
        }
        names.sort_unstable();
        Ok(names)
    }

    /// Returns the number of files in a node's data directory, including subdirectories.
    ///
    /// # Errors
    ///
    /// Fails if a directory cannot be read.
    pub fn count_files(&self, node: &str) -> Result<usize> {
        let mut dirs = vec![self.data_path(node)?];
        let mut count = 0;
        while let Some(dir) = dirs.pop() {
            for entry in fs::read_dir(&dir).with_context(|| format!("cannot read {}", dir.display()))? {
                let entry = entry?;
                if entry.file_type()?.is_dir() {
                    dirs.push(entry.path());
                } else {
                    count += 1;
                }
            }
        }
        Ok(count)
    }

    /// Deletes everything in a node's data directory, but not the directory itself. This is like replacing the disk.
    ///
    /// # Errors
    ///
    /// Fails if the container is still running, or if something cannot be deleted.
    pub fn wipe_data(&self, node: &str) -> Result<()> {
        if self.container_state(node)? == "running" {
            bail!("{node} is running; stop it before wiping its data");
        }
        let dir = self.data_path(node)?;
        for entry in fs::read_dir(&dir).with_context(|| format!("cannot read {}", dir.display()))? {
            let entry = entry?;
            let removed = if entry.file_type()?.is_dir() {
                fs::remove_dir_all(entry.path())
            } else {
                fs::remove_file(entry.path())
            };
            removed.with_context(|| format!("cannot remove {}", entry.path().display()))?;
        }
        Ok(())
    }

    /// Waits until all brokers are registered and all replicas are in sync.
    ///
    /// # Errors
    ///
    /// Fails after the time limit, with the reason.
    pub fn wait_ready(&self, limit: Duration) -> Result<()> {
        let (brokers, limit) = (self.brokers().count().to_string(), limit.as_secs().to_string());
        let args = ["ready", "--brokers", &brokers, "--timeout", &limit];
        self.client_run(args).map(drop)
    }

    /// Runs the lab's Kafka client and returns the JSON document that it prints.
    ///
    /// # Errors
    ///
    /// Fails with the error message of the client.
    pub fn client_run<S: AsRef<OsStr>>(&self, args: impl IntoIterator<Item = S>) -> Result<Value> {
        self.clients.run(&self.client()?, args)
    }

    /// Runs the client with other broker addresses, for cases that change the configuration of nodes.
    ///
    /// # Errors
    ///
    /// Fails with the error message of the client.
    pub fn client_run_at<S: AsRef<OsStr>>(
        &self,
        bootstrap: String,
        args: impl IntoIterator<Item = S>,
    ) -> Result<Value> {
        self.client_of(bootstrap)?.run(args)
    }

    /// Returns count and SHA-256 of every topic's records, and the committed offsets of every group.
    ///
    /// # Errors
    ///
    /// Fails with the error message of the client.
    pub fn digest(&self) -> Result<Value> {
        self.client_run(["digest"])
    }

    /// Starts a client that writes continuously, to measure how long the cluster is unavailable.
    ///
    /// # Errors
    ///
    /// Fails if its first records are not accepted.
    pub fn probe(&self, topic: &str) -> Result<Probe> {
        self.client_begin(["probe", "--topic", topic])
    }

    /// Starts a subcommand of the client that runs until [`Probe::finish`].
    ///
    /// # Errors
    ///
    /// Fails if it ends immediately.
    pub fn client_begin<S: AsRef<OsStr>>(&self, args: impl IntoIterator<Item = S>) -> Result<Probe> {
        self.client()?.begin(args)
    }

    /// Starts the client on librdkafka, which does what `log-acks --derive` of the other one does, until
    /// [`Probe::finish`].
    ///
    /// # Errors
    ///
    /// Fails if the library cannot be installed, or if the client ends immediately.
    pub fn librdkafka_begin<S: AsRef<OsStr>>(&self, args: impl IntoIterator<Item = S>) -> Result<Probe> {
        let client = python::librdkafka_client()?.args(["--bootstrap", &self.bootstrap()]);
        Probe::begin(client.args(args))
    }

    /// Start a client that runs one subcommand after the other, for whoever has many.
    ///
    /// # Errors
    ///
    /// Fails if it ends immediately.
    pub fn client_serving(&self) -> Result<Served> {
        self.client()?.serve()
    }

    pub(super) fn client_attached<S: AsRef<OsStr>>(&self, args: &[S]) -> Result<ExitStatus> {
        self.client()?.attached(args)
    }

    pub(super) fn client(&self) -> Result<Client> {
        self.client_of(self.bootstrap())
    }

    fn client_of(&self, bootstrap: String) -> Result<Client> {
        let version = &self.state.kafka_version;
        let secure = self.is_secured().then(|| Secure {
            properties: self.client_properties(),
            hosts: Some(self.dir().join("hosts")),
        });
        Client::new(
            image::jars(version)?,
            version,
            bootstrap,
            self.shape().replicas(),
            secure,
        )
    }

    fn node(&self, name: &str) -> Result<&Node> {
        let names = || {
            self.nodes
                .iter()
                .map(|node| node.name.as_str())
                .collect::<Vec<_>>()
                .join(", ")
        };
        self.nodes
            .iter()
            .find(|node| node.name == name)
            .with_context(|| format!("unknown node {name}; the nodes are {}", names()))
    }

    fn vm_pid(&self, node: &Node) -> Result<u32> {
        let dir = ssh_cluster::vm_dir(&node.name)?;
        let recorded = self.state.vms.iter().find(|vm| vm.name == node.name).map(|vm| vm.pid);
        recorded.filter(|pid| vm::is_init(*pid, &dir)).with_context(|| {
            format!(
                "the VM of {} is not running; `cargo xtask lab up {}` recreates it",
                node.name,
                self.kind.name()
            )
        })
    }
}
