//! The hosts that a certificate has to cover: the ones that the nodes' listeners advertise to clients.

use kbo_certs::Host;
use kbo_core::config::Access;
use kbo_core::ids::NodeName;
use kbo_core::ports::listener::ListenerFacts;
use serde::Serialize;

use crate::commands::Context;

/// The hosts of a node, and their source.
#[derive(Debug, Clone, Serialize)]
pub(super) struct NodeHosts {
    pub(super) node: NodeName,
    pub(super) hosts: Vec<String>,
    pub(super) source: Source,
    /// Whether its listeners require certificates from the other nodes of the cluster.
    pub(super) mutual_tls: bool,
    /// A remark for the operator.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) note: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Source {
    /// `certs_hosts` in kbo.toml.
    Configuration,
    /// The node's own listeners.
    Listeners,
    /// The address that kbo connects to, which may differ from the listeners' addresses.
    Access,
}

/// The hosts of every node. `certs_hosts` in kbo.toml takes precedence, but the node is queried anyway, to learn
/// whether it requires client certificates.
pub(super) async fn of_nodes(context: &Context, offline: bool) -> Vec<NodeHosts> {
    let nodes = context.config().cluster.start_order();
    let asked = nodes.iter().map(|node| of_node(context, &node.name, offline));
    futures_util::future::join_all(asked).await
}

async fn of_node(context: &Context, node: &NodeName, offline: bool) -> NodeHosts {
    let transport = context.cluster.nodes().get(node).filter(|_| !offline);
    let listeners = match transport {
        None => Err("was not queried".to_owned()),
        Some(transport) => {
            let asked = transport.listeners(false).await;
            asked.map_err(|error| format!("could not be queried for its listeners: {error}"))
        }
    };
    let mutual_tls = listeners.iter().flatten().any(|listener| listener.mutual_tls);
    let found = |hosts: Vec<String>, source, note| NodeHosts {
        node: node.clone(),
        hosts,
        source,
        mutual_tls,
        note,
    };
    if let Some(hosts) = context.config().certs.hosts.get(node) {
        return found(hosts.clone(), Source::Configuration, None);
    }
    let why = match listeners {
        Err(why) => why,
        Ok(listeners) => {
            let any_tls = listeners.iter().any(ListenerFacts::has_tls);
            let mut hosts: Vec<String> = listeners
                .iter()
                .filter(|listener| listener.has_tls() || !any_tls)
                .filter_map(|listener| listener.host.clone())
                .collect();
            hosts.sort();
            hosts.dedup();
            let note =
                (!any_tls).then(|| "has no listener with TLS; the hosts of all its listeners are used".to_owned());
            if !hosts.is_empty() {
                return found(hosts, Source::Listeners, note);
            }
            "reports no host for its listeners".to_owned()
        }
    };
    let host = match context.config().access.get(node) {
        Some(Access::Ssh(ssh)) => Some(ssh.host.clone()),
        _ => None,
    };
    let instead = match &host {
        Some(host) => format!("{why}; using {host}, the address that kbo connects to"),
        None => format!("{why}; the certificate's names were not checked against its hosts"),
    };
    found(host.into_iter().collect(), Source::Access, Some(instead))
}

/// Whether any node requires certificates from the others.
pub(super) fn any_mutual(nodes: &[NodeHosts]) -> bool {
    nodes.iter().any(|node| node.mutual_tls)
}

/// With `is_sure`, the hosts that a certificate must cover; without, the ones that are only assumed.
pub(super) fn hosts(nodes: &[NodeHosts], is_sure: bool) -> Vec<Host> {
    let nodes = nodes.iter().filter(|node| (node.source != Source::Access) == is_sure);
    nodes
        .flat_map(|node| {
            node.hosts.iter().map(|host| Host {
                node: node.node.to_string(),
                host: host.clone(),
            })
        })
        .collect()
}
