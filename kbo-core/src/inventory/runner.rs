//! What runs a node's Kafka. Runs treat all kinds alike, so this is mostly the words for messages.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Cluster, Member, Node};
use crate::ids::NodeName;

/// Only the node knows which systemd has its unit.
pub(crate) const FOR_A_USER: &str = " (with --user for a user's unit)";

/// What runs a node's Kafka.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Runner {
    /// A container of an engine.
    #[default]
    Container,
    /// A service of systemd, without a container.
    Service,
    /// A pod of Kubernetes.
    Pod,
}

impl Runner {
    /// Nothing but kbo's finalizer keeps a pod down, and nobody else would remove that.
    pub(crate) fn stops_only_by_kbo(self) -> bool {
        self == Self::Pod
    }

    /// Whether it is [`Runner::Container`].
    pub fn is_container(&self) -> bool {
        *self == Self::Container
    }

    /// Whether a start only asks for a process, which may then wait for minutes: for other nodes, for a machine, or for its image.
    pub(crate) fn queues_starts(self) -> bool {
        self == Self::Pod
    }

    /// The command that shows the output of the container or service `name`.
    pub(crate) fn logs(self, name: &str) -> String {
        match self {
            Self::Container => format!("`docker logs {name}`"),
            Self::Service => format!("`journalctl -u {name}`{FOR_A_USER}"),
            Self::Pod => format!("`kubectl describe pod {name}` and `kubectl logs {name}` in its namespace"),
        }
    }

    /// What to do about the paused container or service `name`.
    pub fn how_to_resume(self, name: &str) -> String {
        match self {
            Self::Container => format!("unpause it: docker unpause {name}"),
            Self::Service => format!("thaw it: systemctl thaw {name}{FOR_A_USER}"),
            Self::Pod => format!("send SIGCONT to the Kafka in the pod {name}"),
        }
    }

    /// What to do about the container or service `name`, which keeps restarting.
    pub fn how_to_calm(self, name: &str) -> String {
        if self == Self::Pod {
            return format!("wait until it runs, or repair it (see {})", self.logs(name));
        }
        format!(
            "repair it first (see {}), or stop it: {}",
            self.logs(name),
            self.stop_command(name)
        )
    }

    pub(crate) fn stop_command(self, name: &str) -> String {
        match self {
            Self::Container => format!("docker stop {name}"),
            Self::Service => format!("systemctl stop {name}{FOR_A_USER}"),
            Self::Pod => format!("scale its StatefulSet below {name}, if that keeps the claims"),
        }
    }

    /// What to do about a node that does not answer.
    pub(crate) fn why_it_hangs(self) -> &'static str {
        match self {
            Self::Container => {
                "its container engine or one of its disks hangs; run `docker ps` and `ls` on the data directory there to see which"
            }
            Self::Pod => {
                "the API server, its kubelet or its volume hangs; see `kubectl get nodes` and `kubectl get events`"
            }
            Self::Service => {
                "its systemd or one of its disks hangs; run `systemctl status` and `ls` on the data directory there to see which"
            }
        }
    }

    /// How to find out who has started a node.
    pub(crate) fn who_started(self) -> &'static str {
        match self {
            Self::Container => {
                "the cause may be a restart policy, a systemd unit, another tool or a person: see `docker events` and `journalctl -u docker` on the node, then run the command again"
            }
            Self::Pod => {
                "something may have removed kbo's finalizer: see `kubectl get events` in its namespace, then run the command again"
            }
            Self::Service => {
                "the cause may be a timer, another unit, another tool or a person: see `journalctl` on the node, then run the command again"
            }
        }
    }
}

impl fmt::Display for Runner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Container => "container",
            Self::Service => "service",
            Self::Pod => "pod",
        })
    }
}

impl Member<'_> {
    /// What runs it.
    pub fn runner(self) -> Runner {
        match self {
            Self::Node(node) => node.runner,
            Self::Companion(_) => Runner::Container,
        }
    }

    /// `the container NAME` or `the service NAME`
    pub(crate) fn called(self) -> String {
        format!("the {} {}", self.runner(), self.container())
    }

    /// See [`Runner::logs`].
    pub(crate) fn logs(self) -> String {
        self.runner().logs(self.container())
    }
}

impl Node {
    /// See [`Member::called`].
    pub(crate) fn called(&self) -> String {
        Member::Node(self).called()
    }

    /// See [`Runner::logs`].
    pub(crate) fn logs(&self) -> String {
        Member::Node(self).logs()
    }
}

impl Cluster {
    /// What runs the node or companion of this name.
    pub fn runner(&self, name: &NodeName) -> Runner {
        self.member(name).map(Member::runner).unwrap_or_default()
    }

    /// `the container of NODE` or `the service of NODE`
    pub(crate) fn called(&self, name: &NodeName) -> String {
        format!("the {} of {name}", self.runner(name))
    }

    /// See [`Runner::logs`].
    pub(crate) fn logs(&self, name: &NodeName) -> String {
        self.member(name).map_or_else(|| "its log".to_owned(), Member::logs)
    }
}
