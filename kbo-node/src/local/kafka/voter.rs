//! Whether the address that a backup has for a voter leads to this node's controller.

use std::net::IpAddr;
use std::time::Duration;

use futures_util::future::join_all;
use kbo_core::ports::serving::{ServingAnswer, ServingRequest};

use crate::local::LocalNode;

/// Time for a name to resolve.
const LOOKUP: Duration = Duration::from_secs(3);

impl LocalNode {
    pub(crate) async fn locate(&self, addresses: &[(String, u16)]) -> ServingAnswer {
        let own = self.controller_addresses().await;
        let is_own =
            |(host, port): &(String, u16)| own.iter().any(|one| one.0.eq_ignore_ascii_case(host) && one.1 == *port);
        if addresses.iter().any(is_own) {
            return ServingAnswer::Here;
        }
        // The controller may have got another name since, while the old one still leads to it.
        let named = Vec::from_iter(own.iter().filter(|(host, _)| !host.is_empty()));
        let mut hosts = self.host_names().await;
        hosts.extend(named.iter().map(|(host, _)| host.clone()));
        let ips = join_all(hosts.iter().map(|host| resolve(host))).await.concat();
        for (host, port) in addresses {
            let is_here = hosts.iter().any(|name| name.eq_ignore_ascii_case(host))
                || resolve(host).await.iter().any(|ip| ips.contains(ip));
            if is_here && (*port == ServingRequest::ANY_PORT || own.is_empty() || own.iter().any(|one| one.1 == *port))
            {
                return ServingAnswer::Here;
            }
        }
        ServingAnswer::Elsewhere(named.first().map(|(host, port)| format!("{host}:{port}")))
    }

    /// By the node's settings and its present metadata log. The host of a listener on all interfaces is empty.
    async fn controller_addresses(&self) -> Vec<(String, u16)> {
        let mut own = vec![];
        if let Ok((config, ..)) = self.kafka_now().await {
            let listeners = config.advertised.iter().chain(&config.listeners);
            for one in listeners.filter(|one| config.controller_listener_names.contains(&one.name)) {
                own.push((
                    if one.is_wildcard() {
                        String::new()
                    } else {
                        one.host.clone()
                    },
                    one.port,
                ));
            }
            let voters = config.voters.iter().filter(|(id, ..)| Some(*id) == config.node_id);
            own.extend(voters.map(|(_, host, port)| (host.clone(), *port)));
        }
        if let (Ok(mut image), Some(id)) = (self.image().await, self.node_id().await) {
            own.extend(
                image
                    .voters
                    .remove(&id)
                    .into_iter()
                    .flatten()
                    .map(|one| (one.host, one.port)),
            );
        }
        own
    }

    /// The names and addresses of the node's machine and container.
    async fn host_names(&self) -> Vec<String> {
        let mut names = self.spec.hosts.clone();
        if let Ok(Some(container)) = self.inspect().await {
            let definition = &container.facts.definition;
            let networks = definition["NetworkSettings"]["Networks"]
                .as_object()
                .into_iter()
                .flatten();
            let aliases = networks
                .filter_map(|(_, network)| network["Aliases"].as_array())
                .flatten();
            let given = aliases.chain([&definition["Config"]["Hostname"]]);
            names.extend(given.filter_map(|name| name.as_str().map(str::to_owned)));
            names.extend(container.addresses.iter().map(IpAddr::to_string));
            names.extend(self.spec.runner.is_container().then(|| self.spec.container.clone()));
        }
        names
    }
}

async fn resolve(host: &str) -> Vec<IpAddr> {
    let found = tokio::time::timeout(LOOKUP, tokio::net::lookup_host((host, 0))).await;
    found
        .into_iter()
        .flatten()
        .flatten()
        .map(|address| address.ip())
        .collect()
}
