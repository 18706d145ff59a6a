//! The hosts that a certificate has to cover: the ones that the nodes' listeners advertise to clients.

use kbo_certs::Host;
use kbo_core::config::Access;
use kbo_core::ids::NodeName;
use kbo_core::ports::listener::ListenerFacts;
use serde::Serialize;

use crate::Cluster;

/// The hosts of a node, and their source.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct NodeHosts {
    /// Its name in kbo.toml.
    pub node: NodeName,
    /// Names or addresses, without ports.
    pub hosts: Vec<String>,
    /// How they were determined.
    pub source: HostSource,
    /// Whether its listeners require certificates from the other nodes of the cluster.
    pub mutual_tls: bool,
    /// A remark for the operator.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

/// Where the hosts of a node are taken from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum HostSource {
    /// `certs_hosts` in kbo.toml.
    Configuration,
    /// The node's own listeners.
    Listeners,
    /// The address that kbo connects to, which may differ from the listeners' addresses.
    Access,
}

/// The hosts of every node. `certs_hosts` in kbo.toml takes precedence, but the node is queried anyway, to learn
/// whether it requires client certificates.
pub(super) async fn of_nodes(cluster: &Cluster, offline: bool) -> Vec<NodeHosts> {
    let nodes = cluster.config().cluster.start_order();
    let asked = nodes.iter().map(|node| of_node(cluster, &node.name, offline));
    futures_util::future::join_all(asked).await
}

async fn of_node(cluster: &Cluster, node: &NodeName, offline: bool) -> NodeHosts {
    let transport = cluster.nodes().get(node).filter(|_| !offline);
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
    if let Some(hosts) = cluster.config().certs.hosts.get(node) {
        return found(hosts.clone(), HostSource::Configuration, None);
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
                return found(hosts, HostSource::Listeners, note);
            }
            "reports no host for its listeners".to_owned()
        }
    };
    let host = match cluster.config().access.get(node) {
        Some(Access::Ssh(ssh)) => Some(crate::access::transports::reached_at(ssh).0),
        _ => None,
    };
    let instead = match &host {
        Some(host) => format!("{why}; using {host}, the address that kbo connects to"),
        None => format!("{why}; the certificate's names were not checked against its hosts"),
    };
    found(host.into_iter().collect(), HostSource::Access, Some(instead))
}

/// With `is_sure`, the hosts that a certificate must cover; without, the ones that are only assumed.
pub(super) fn hosts(nodes: &[NodeHosts], is_sure: bool) -> Vec<Host> {
    let nodes = nodes
        .iter()
        .filter(|node| (node.source != HostSource::Access) == is_sure);
    nodes
        .flat_map(|node| {
            node.hosts.iter().map(|host| Host {
                node: node.node.to_string(),
                host: host.clone(),
            })
        })
        .collect()
}
