//! Tells a job from a service. While it runs, nothing does.

use crate::inventory::{Companion, Readiness};
use crate::ports::node::NodeFacts;

/// Whether a companion has exited with 0, and nothing shows that it is meant to keep running: data, a unit, a test of its readiness,
/// a published port or a restart policy.
pub(crate) fn has_completed(companion: &Companion, facts: Option<&NodeFacts>) -> bool {
    let Some(Ok(Some(container))) = facts.map(|facts| &facts.container) else {
        return false;
    };
    let check = container.definition["Config"]["Healthcheck"]["Test"][0].as_str();
    let ports = container.definition["HostConfig"]["PortBindings"].as_object();
    let is_service = companion.has_data()
        || companion.unit.is_some()
        || companion.ready != Readiness::Health
        || check.is_some_and(|kind| kind != "NONE")
        || ports.is_some_and(|ports| !ports.is_empty())
        || matches!(container.restart_policy.as_str(), "always" | "unless-stopped");
    container.exit_code == Some(0) && !is_service
}
