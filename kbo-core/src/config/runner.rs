//! The keys that say what runs a node: `container`, `unit`, `service` and `pod`.

use super::ConfigError;
use super::container::RawNodeContainer;
use super::raw::{Raw, RawNode, TransportKind};
use super::validate::{id, value};
use crate::ids::NodeName;
use crate::inventory::Runner;

/// What runs a node, and the name of its container, unit or pod.
pub(super) fn runner(raw: &Raw, node: &RawNode) -> Result<(Runner, String), ConfigError> {
    let key = |key: &str| format!("node.{}.{key}", node.name);
    if let Some(pod) = &node.pod {
        if node.service.is_some() || node.unit.is_some() || node.host.is_some() || node.transport.is_some() {
            let instead = "it without `service`, `unit`, `host` and `transport`";
            return Err(value(
                &key("pod"),
                format!("{pod:?}"),
                "a pod is reached with kubectl alone",
                instead,
            ));
        }
        return Ok((Runner::Pod, super::kubernetes::object(&key("pod"), pod)?));
    }
    let Some(service) = &node.service else {
        let container = node.container.as_ref().and_then(RawNodeContainer::name);
        let container = id::<NodeName>(&key("container"), container.unwrap_or(&node.name))?;
        return Ok((Runner::Container, container.to_string()));
    };
    let wrong = |why: &str, instead: &str| Err(value(&key("service"), format!("{service:?}"), why, instead));
    if node.container.is_some() || node.unit.is_some() {
        let instead = "`service` alone, or `container` and `unit` if the unit starts a container";
        return wrong("a service has no container", instead);
    }
    if node.transport.or(raw.defaults.transport) == Some(TransportKind::Docker) {
        let instead = "transport = \"local\" if it is this machine, else \"ssh\"";
        return wrong("a container engine cannot reach a service", instead);
    }
    // As systemctl does.
    let suffix = if service.contains('.') { "" } else { ".service" };
    let name = unit(&key("service"), Some(&format!("{service}{suffix}")))?;
    Ok((Runner::Service, name.unwrap_or_default()))
}

/// Validates the name of a systemd service. It must not be an option or a pattern to systemctl.
pub(super) fn unit(key: &str, unit: Option<&str>) -> Result<Option<String>, ConfigError> {
    let Some(unit) = unit else { return Ok(None) };
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, ':' | '-' | '_' | '.' | '\\' | '@');
    let is_service = unit.strip_suffix(".service").is_some_and(|name| !name.is_empty());
    if !is_service || unit.starts_with('-') || unit.len() > 255 || !unit.chars().all(plain) {
        return Err(value(
            key,
            format!("{unit:?}"),
            "not the name of a systemd service",
            "a name such as \"kafka.service\"",
        ));
    }
    Ok(Some(unit.to_owned()))
}
