//! The certificates that the nodes' listeners show now.

use futures_util::future::join_all;
use jiff::Timestamp;
use kbo_certs::certificate::Parsed;
use kbo_certs::check::{Code, Finding, Severity, warned_ahead};
use kbo_core::ids::NodeName;
use kbo_core::ports::listener::{ListenerFacts, Shown};
use serde::Serialize;

use crate::Cluster;

/// A TLS listener and its certificate.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct Listener {
    /// The node that has it.
    pub node: NodeName,
    /// Its name in Kafka's `listeners`.
    pub listener: String,
    /// The TCP port that was probed.
    pub port: u16,
    /// Serial number of its certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub serial: Option<String>,
    /// When that expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub not_after: Option<Timestamp>,
    #[serde(skip)]
    not_before: Option<Timestamp>,
    #[serde(skip)]
    fingerprint: Option<String>,
    /// Why its certificate is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The certificates shown by the listeners of these nodes, and an error for each node that could not be queried.
pub(super) async fn of_nodes(cluster: &Cluster, nodes: &[NodeName]) -> (Vec<Listener>, Vec<String>) {
    let ask = |node| async move { Some((node, cluster.nodes().get(node)?.listeners(true).await)) };
    let (mut listening, mut unknown) = (vec![], vec![]);
    for (node, answer) in join_all(nodes.iter().map(ask)).await.into_iter().flatten() {
        match answer {
            Ok(listeners) => {
                let with_tls = listeners.iter().filter(|listener| listener.has_tls());
                listening.extend(with_tls.map(|listener| of_listener(node, listener)));
            }
            Err(error) => unknown.push(format!("the listeners of {node} could not be queried: {error}")),
        }
    }
    (listening, unknown)
}

fn of_listener(node: &NodeName, listener: &ListenerFacts) -> Listener {
    let parsed = match &listener.shown {
        None => Err("it was not queried".to_owned()),
        Some(Shown::Nothing(why)) => Err(why.clone()),
        Some(Shown::Chain(chain)) => match chain.first() {
            None => Err("it shows no certificate".to_owned()),
            Some(leaf) => Parsed::from_der(leaf).map_err(|error| error.to_string()),
        },
    };
    let facts = parsed.as_ref().ok().map(Parsed::facts);
    Listener {
        node: node.clone(),
        listener: listener.name.clone(),
        port: listener.port,
        serial: facts.map(|facts| facts.serial.clone()),
        not_after: facts.map(|facts| facts.not_after),
        not_before: facts.map(|facts| facts.not_before),
        fingerprint: facts.map(|facts| facts.fingerprint.clone()),
        error: parsed.as_ref().err().cloned(),
    }
}

impl Listener {
    /// Whether the listener shows the certificate with this fingerprint.
    pub(super) fn shows(&self, fingerprint: &str) -> bool {
        self.fingerprint.as_deref() == Some(fingerprint)
    }

    /// A finding if the listener does not show the given certificate, or if its certificate expires.
    pub(super) fn finding(&self, fingerprint: &str, now: Timestamp, warn_days: Option<u32>) -> Option<Finding> {
        let who = format!("{}: the listener {}", self.node, self.listener);
        let finding = |severity, code, text, remedy: &str| Finding {
            severity,
            code,
            node: Some(self.node.to_string()),
            text,
            remedy: Some(remedy.to_owned()),
        };
        let (Some(serial), Some(end)) = (&self.serial, self.not_after) else {
            let why = self.error.as_deref().unwrap_or("unknown reason");
            let text = format!("{who} shows no certificate: {why}");
            let remedy = "check `kbo status` and the node's log";
            return Some(finding(Severity::Warning, Code::NotShown, text, remedy));
        };
        if end < now {
            let text = format!("{who} shows a certificate that expired on {end}");
            let remedy = "kbo certs make, then kbo certs deploy --restart cluster";
            return Some(finding(Severity::Error, Code::Expired, text, remedy));
        }
        if end.duration_since(now) < warned_ahead(self.not_before.unwrap_or(now), end, warn_days) {
            let text = format!("{who} shows a certificate that expires on {end}");
            let remedy = "kbo certs make, then kbo certs deploy --restart rolling";
            return Some(finding(Severity::Warning, Code::ExpiresSoon, text, remedy));
        }
        let text = format!("{who} shows the certificate {serial}: the one of the set is not deployed yet");
        (!self.shows(fingerprint)).then(|| finding(Severity::Note, Code::NotDeployed, text, "kbo certs deploy"))
    }
}
