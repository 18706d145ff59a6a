//! Real Kafka clusters on one machine, with three controllers and three brokers, for tests and demos.
//!
//! The `ssh` cluster has six "VMs" (namespaces on this machine). Each has its own sshd and container engine and is
//! reached by SSH. It can also use TLS and passwords, with keystores from kbo. The `docker` cluster has six
//! containers on one engine, with named volumes. All of it runs in the sandbox (`sandbox/`).

mod authority;
mod classes;
mod clean;
mod client;
pub(crate) mod cross;
mod docker_cluster;
mod engine;
mod image;
mod kafka;
mod kubernetes;
mod lack;
mod life;
mod logs;
mod lookalike;
mod machine;
mod node;
mod packages;
mod paths;
mod python;
mod sandbox;
pub(crate) mod secured;
mod shape;
mod shell;
mod single;
mod ssh_cluster;
mod stack;
mod state;
mod toolchains;
mod vm;

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Instant;

use anyhow::{Result, bail};
pub(crate) use authority::write_secret;
pub use authority::{Authority, Key, Set, Usage, Validity};
use clap::{Subcommand, ValueEnum};
pub(crate) use clean::in_debian;
pub use client::{Probe, Served};
pub(crate) use engine::{compose, weigh_like_a_service};
pub(crate) use image::artifact;
pub(crate) use kafka::with_values;
pub use kafka::{Node, Role};
pub(crate) use kubernetes::{Chart, Kubernetes};
pub(crate) use lack::{Lack, require_cgroup_controllers, require_loop_devices};
pub(crate) use lookalike::{Debian, Image, postgres};
pub(crate) use machine::{Machine, Systemd};
pub use node::Lab;
pub use packages::install;
pub(crate) use packages::present;
pub(crate) use paths::{files, workspace};
pub(crate) use python::{python, python_for_the_wheel};
pub(crate) use sandbox::{enter, is_inside, on_the_host, require as possible, shell as open_shell};
pub use shape::Shape;
pub use shell::Output;
pub(crate) use single::{Single, hosts_of_branches};
pub(crate) use stack::{applications, ask, request, stack_programs, tiered_storage};
pub(crate) use toolchains::toolchains;
pub(crate) use vm::sent_to_vms;

/// Domain of the host names of all nodes.
pub const DOMAIN: &str = "lab.kbo.test";

/// Type of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Kind {
    /// Six VMs, each with sshd and a container engine.
    Ssh,
    /// Six containers on one engine.
    Docker,
}

impl Kind {
    /// Both clusters.
    pub const ALL: [Self; 2] = [Self::Ssh, Self::Docker];

    /// Returns the name for the command line, and for its directory.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Ssh => "ssh",
            Self::Docker => "docker",
        }
    }
}

/// One cluster, or both.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Which {
    /// The cluster of VMs.
    Ssh,
    /// The cluster of containers.
    Docker,
    /// Both.
    All,
}

impl Which {
    fn kinds(self) -> &'static [Kind] {
        match self {
            Self::Ssh => &[Kind::Ssh],
            Self::Docker => &[Kind::Docker],
            Self::All => &Kind::ALL,
        }
    }
}

/// Action on a node.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum NodeAction {
    /// Stop the container properly.
    Stop,
    /// Start the container.
    Start,
    /// Kill the container with SIGKILL, for an unclean stop.
    Kill,
    /// Delete everything in the data directory. The node must be stopped.
    Wipe,
    /// List the data directory.
    Ls,
}

/// `cargo xtask lab ...`
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Open a shell in a new lab, which ends with that shell. The other commands work on the lab in whose shell they run.
    Shell,
    /// Remove the cache folder, which is all that the lab leaves on this machine.
    Clean,
    /// The first program of the sandbox.
    #[command(hide = true)]
    Inside,
    /// Run a command on the host.
    #[command(hide = true)]
    Outside {
        /// The command and its arguments.
        #[arg(last = true, required = true)]
        command: Vec<String>,
    },
    /// Start a cluster, wait until it accepts records, and open the lab's shell. A running cluster is left as it is.
    Up {
        /// The cluster.
        kind: Kind,
        /// Use TLS and passwords: SASL_SSL for brokers, SSL with client certificates for controllers, and keystores
        /// from kbo
        #[arg(long)]
        secured: bool,
    },
    /// Stop a cluster and remove everything that belongs to it, even after a failed start.
    Down {
        /// The cluster.
        which: Which,
    },
    /// Show the state of every container.
    Status {
        /// The cluster.
        #[arg(default_value = "all")]
        which: Which,
    },
    /// Run a command in a VM (ssh) or container (docker).
    Exec {
        /// The cluster.
        kind: Kind,
        /// The node's name.
        node: String,
        /// The command and its arguments.
        #[arg(last = true, required = true)]
        command: Vec<OsString>,
    },
    /// Run the lab's Kafka client: create, delete, list, produce, commit-group, digest, ready, probe, log-acks, log-records, replicas, disturb, scram-user.
    Client {
        /// The cluster.
        kind: Kind,
        /// The command and its options.
        #[arg(last = true, required = true)]
        args: Vec<OsString>,
    },
    /// Stop, start, kill or wipe a node, or list its data.
    Node {
        /// The cluster.
        kind: Kind,
        /// The node's name.
        node: String,
        /// The action.
        action: NodeAction,
    },
}

/// Runs a `lab` command.
///
/// # Errors
///
/// Fails with the reason and, if known, the remedy.
pub fn run(command: Command) -> Result<ExitCode> {
    match command {
        Command::Shell => return sandbox::shell(),
        Command::Clean => sandbox::clean()?,
        Command::Inside => sandbox::inside()?,
        Command::Outside { command } => return sandbox::outside(command),
        Command::Up { kind, secured } => {
            if secured && kind != Kind::Ssh {
                bail!("only the ssh cluster can be secured: `cargo xtask lab up ssh --secured`");
            }
            let started = Instant::now();
            let lab = Lab::up(kind)?;
            if secured && !lab.is_secured() {
                secured::secure(&lab, &crate::test::kbo_program()?)?;
            }
            crate::say(&format!(
                "lab: {} is up after {} s",
                kind.name(),
                started.elapsed().as_secs()
            ));
            crate::print(&lab.config_path().display().to_string());
            return sandbox::shell();
        }
        Command::Down { which } => {
            for kind in which.kinds() {
                Lab::down(*kind)?;
                crate::say(&format!("lab: {} is down", kind.name()));
            }
        }
        Command::Status { which } => {
            for kind in which.kinds() {
                status(*kind)?;
            }
        }
        Command::Exec { kind, node, command } => {
            let status = Lab::open(kind)?.exec_attached(&node, &command)?;
            return Ok(exit_code(status));
        }
        Command::Client { kind, args } => {
            let status = Lab::open(kind)?.client_attached(&args)?;
            return Ok(exit_code(status));
        }
        Command::Node { kind, node, action } => act(&Lab::open(kind)?, &node, action)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn act(lab: &Lab, node: &str, action: NodeAction) -> Result<()> {
    match action {
        NodeAction::Stop => lab.stop(node),
        NodeAction::Start => lab.start(node),
        NodeAction::Kill => lab.kill(node),
        NodeAction::Wipe => lab.wipe_data(node),
        NodeAction::Ls => {
            for name in lab.list_data(node)? {
                crate::print(&name);
            }
            Ok(())
        }
    }
}

fn status(kind: Kind) -> Result<()> {
    let Some(lab) = Lab::open_if_present(kind)? else {
        crate::print(&format!("{}: down", kind.name()));
        return Ok(());
    };
    crate::print(&format!(
        "{}: Kafka {}, {}",
        kind.name(),
        lab.kafka_version(),
        lab.config_path().display()
    ));
    for node in lab.nodes() {
        let state = lab
            .container_state(&node.name)
            .unwrap_or_else(|error| format!("unreachable: {error:#}"));
        crate::print(&format!("  {:<24} {:<12} {}", node.name, node.ip, state));
    }
    Ok(())
}

fn exit_code(status: std::process::ExitStatus) -> ExitCode {
    let code = status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(1);
    ExitCode::from(code)
}

/// Builds what every cluster needs: the image and the client.
pub(crate) fn prepare() -> Result<()> {
    let _lock = paths::lock()?;
    let version = kafka::wanted_version().unwrap_or_else(|| kafka::DEFAULT_VERSION.to_owned());
    image::archive(&version)?;
    image::bare_debian(Debian::STABLE.suite)?;
    client::compile(&image::jars(&version)?, &version).map(drop)
}

/// Runs `work` once the sandbox's engine runs.
pub(crate) fn with_engine<T>(work: impl FnOnce() -> Result<T>) -> Result<T> {
    engine::ensure(engine::Storage::Memory)?;
    work()
}
