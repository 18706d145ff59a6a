//! The ports that a running container has on its machine.

use serde_json::Value;

/// A port of a container that its engine has published.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublishedPort {
    /// In the container, as in `9092/tcp`.
    pub inner: String,
    /// On the machine.
    pub outer: u16,
    /// Whether the engine has chosen it, and chooses again at the next start.
    pub is_drawn: bool,
}

/// The ports in the [definition](crate::ports::node::ContainerFacts::definition) of a container.
pub fn published_ports(definition: &Value) -> Vec<PublishedPort> {
    fn outer(bindings: &Value) -> impl Iterator<Item = u16> {
        let bindings = bindings.as_array().into_iter().flatten();
        bindings.filter_map(|binding| binding["HostPort"].as_str()?.parse().ok())
    }
    let mut ports = vec![];
    for (inner, bindings) in definition["NetworkSettings"]["Ports"].as_object().into_iter().flatten() {
        let wished = &definition["HostConfig"]["PortBindings"][inner];
        ports.extend(outer(bindings).map(|port| PublishedPort {
            inner: inner.clone(),
            outer: port,
            is_drawn: outer(wished).all(|fixed| fixed != port),
        }));
    }
    // IPv4 and IPv6 have a binding each.
    ports.dedup();
    ports
}

#[test]
fn a_port_is_drawn_unless_the_definition_has_its_number() {
    let bound = |ports: &[&str]| Vec::from_iter(ports.iter().map(|port| serde_json::json!({ "HostPort": port })));
    let definition = serde_json::json!({
        "HostConfig": {"PortBindings": {"1/tcp": bound(&["11"]), "2/tcp": bound(&[""]), "3/tcp": bound(&["30-40"])}},
        "NetworkSettings": {"Ports": {
            "1/tcp": bound(&["11", "11"]), "2/tcp": bound(&["22"]), "3/tcp": bound(&["33"]), "4/tcp": bound(&["44"]), "5/tcp": null,
        }},
    });
    let found = published_ports(&definition)
        .into_iter()
        .map(|port| (port.outer, port.is_drawn));
    assert_eq!(Vec::from_iter(found), [(11, false), (22, true), (33, true), (44, true)]);
}
