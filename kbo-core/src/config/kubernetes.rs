//! `[kubernetes]`, and the nodes that are pods.

use serde::{Deserialize, Serialize};

use super::ConfigError;
use super::container::RawNodeContainer;
use super::raw::{Raw, RawNode};
use super::validate::{missing, value};

/// `[kubernetes]`
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RawKubernetes {
    /// Namespace of the nodes that have `pod`. Required for those.
    pub namespace: Option<String>,
    /// Context of kubectl. Default: its current one, or in a pod the cluster of that pod.
    pub context: Option<String>,
    /// Service account of the agents' Jobs, which `kbo role` defines. Default kbo.
    pub service_account: Option<String>,
    /// Request and limit of each agent, in thousandths of a processor. Default: a request of 10m, and Kafka's limit.
    pub agent_millicpu: Option<u32>,
    /// Request and limit of each agent's memory, in MiB. Default: a request of 64Mi, and a limit of 512Mi.
    pub agent_memory_mib: Option<u32>,
}

impl RawKubernetes {
    pub(super) fn is_unset(&self) -> bool {
        *self == Self::default()
    }
}

/// A namespace of Kubernetes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Namespace {
    /// `kubernetes.namespace`
    pub name: String,
    /// `kubernetes.context`
    pub context: Option<String>,
    /// `kubernetes.service_account`
    pub service_account: String,
    /// `kubernetes.agent_millicpu`
    pub agent_millicpu: Option<u32>,
    /// `kubernetes.agent_memory_mib`
    pub agent_memory_mib: Option<u32>,
}

impl Namespace {
    /// A namespace in a context of kubectl, or in the current one.
    ///
    /// # Errors
    /// Fails if no namespace can have this name.
    pub fn new(name: &str, context: Option<&str>) -> Result<Self, ConfigError> {
        Ok(Self {
            name: object("kubernetes.namespace", name)?,
            context: context.filter(|name| !name.is_empty()).map(str::to_owned),
            service_account: "kbo".to_owned(),
            agent_millicpu: None,
            agent_memory_mib: None,
        })
    }
}

/// How kbo reaches a node that is a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodAccess {
    /// The same for all nodes.
    pub namespace: Namespace,
    /// Kafka's container in the pod; `None` for the one that mounts the log dirs.
    pub container: Option<String>,
}

/// Validates the name of an object, which so is neither an option to kubectl nor a path to the API server.
pub(super) fn object(key: &str, name: &str) -> Result<String, ConfigError> {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    if name.starts_with(is_plain) && name.len() <= 253 && name.chars().all(|c| is_plain(c) || "-.".contains(c)) {
        return Ok(name.to_owned());
    }
    Err(value(
        key,
        format!("{name:?}"),
        "not a name in Kubernetes",
        "lowercase letters, digits and -",
    ))
}

pub(super) fn access(raw: &Raw, node: &RawNode) -> Result<PodAccess, ConfigError> {
    let given = &raw.kubernetes;
    let name = given
        .namespace
        .as_deref()
        .ok_or_else(|| missing("kubernetes.namespace", "namespace = \"kafka\" under [kubernetes]"))?;
    let mut namespace = Namespace::new(name, given.context.as_deref())?;
    if let Some(account) = &given.service_account {
        namespace.service_account = object("kubernetes.service_account", account)?;
    }
    namespace.agent_millicpu = given.agent_millicpu;
    namespace.agent_memory_mib = given.agent_memory_mib;
    let container = node.container.as_ref().and_then(RawNodeContainer::name);
    let container = container.map(|name| object(&format!("node.{}.container", node.name), name));
    Ok(PodAccess {
        namespace,
        container: container.transpose()?,
    })
}
