//! Real Kafka clusters on one machine, with three controllers and three brokers, for tests and demos.
//!
//! The `ssh` cluster has six "VMs" (namespaces on this machine). Each has its own sshd and container engine and is
//! reached by SSH. It can also use TLS and passwords, with keystores from kbo. The `docker` cluster has six
//! containers on one engine, with named volumes. All generated files are in `target/lab/`. Files that are worth
//! keeping, such as image and jars, are in `target/lab-cache/`.

mod authority;
mod classes;
mod clean;
mod client;
mod compose;
mod docker_cluster;
mod engine;
mod image;
mod kafka;
mod kubernetes;
mod life;
mod logs;
mod lookalike;
mod machine;
mod node;
mod packages;
mod paths;
mod python;
pub(crate) mod secured;
mod shape;
mod shell;
mod single;
mod ssh_cluster;
mod stack;
mod state;
mod vm;

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Instant;

use anyhow::{Context, Result, bail};
use clap::{Subcommand, ValueEnum};

pub(crate) use authority::write_secret;
pub use authority::{Authority, Key, Set, Usage, Validity};
pub(crate) use clean::in_debian;
pub use client::{Probe, Served};
pub(crate) use compose::compose;
pub(crate) use engine::weigh_like_a_service;
pub(crate) use kafka::with_values;
pub use kafka::{Node, Role};
pub(crate) use kubernetes::{Chart, Kubernetes};
pub(crate) use lookalike::{Debian, Image, postgres};
pub(crate) use machine::{Machine, Systemd};
pub use node::Lab;
pub(crate) use paths::workspace;
pub(crate) use python::python;
pub use shape::Shape;
pub use shell::Output;
pub(crate) use single::{Single, hosts_of_branches};
pub(crate) use stack::{applications, stack_programs};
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

    /// Returns the name for the command line, and for the directory below `target/lab`.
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

/// Owner of a lab if neither a process nor a label identifies it.
const UNKNOWN_OWNER: &str = "an unknown clone";

/// `cargo xtask lab ...`
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Start a cluster and wait until it accepts records. A running cluster is left as it is.
    Up {
        /// The cluster.
        kind: Kind,
        /// Use TLS and passwords: SASL_SSL for brokers, SSL with client certificates for controllers, and keystores
        /// from kbo
        #[arg(long)]
        secured: bool,
    },
    /// Stop a cluster and remove everything that belongs to it, even after a failed start or if another clone started
    /// it.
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
        match Lab::owner(kind) {
            Some(owner) => crate::print(&format!("{}: running, started from {owner}", kind.name())),
            None => crate::print(&format!("{}: down", kind.name())),
        }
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

/// Checks whether this machine can run a lab.
///
/// # Errors
///
/// Fails if it is not run as root, or if a program is missing and cannot be installed.
pub fn possible() -> Result<()> {
    require_root()?;
    let mut needs = packages::COMMON.iter().chain(packages::SSH);
    match needs.find(|(program, _)| !packages::present(program)) {
        Some((program, _)) if !packages::present("apt-get") => {
            bail!("{program} is not installed, and there is no apt-get to install it with")
        }
        _ => Ok(()),
    }
}

/// Makes sure that programs are installed. Each is given with its Debian package.
///
/// # Errors
///
/// Fails if a program is missing and cannot be installed.
pub fn install(programs: &[(&'static str, &'static str)]) -> Result<()> {
    packages::ensure(programs)
}

/// Installs and builds what every cluster needs: programs, the image and the client.
pub(crate) fn prepare() -> Result<()> {
    packages::ensure(&[packages::COMMON, packages::SSH].concat())?;
    let _lock = paths::lock()?;
    let version = kafka::wanted_version().unwrap_or_else(|| kafka::DEFAULT_VERSION.to_owned());
    image::archive(&version)?;
    image::bare_debian(Debian::STABLE.suite)?;
    client::compile(&image::jars(&version)?, &version).map(drop)
}

/// The lab creates namespaces, bridges and container engines, which requires root.
fn require_root() -> Result<()> {
    let uid = shell::Cmd::new("id")
        .arg("-u")
        .output()
        .context("cannot determine the current user")?;
    if uid.trim() != "0" {
        bail!("the lab needs root for namespaces, bridges and container engines; run it as root or with sudo");
    }
    Ok(())
}

/// Runs `work` with a container engine on this machine. If none is running, starts one and stops it afterwards.
///
/// # Errors
///
/// Fails if no engine can be started, or if `work` fails.
pub(crate) fn with_engine<T>(work: impl FnOnce() -> Result<T>) -> Result<T> {
    let engine = engine::Engine::for_tests()?;
    let result = work();
    engine.release()?;
    result
}
