//! The search leaves out the container in which kbo runs, but a kbo.toml that was written outside of it may name it.

use kbo_core::plan::Step;
use kbo_core::preflight::Finding;

use crate::Plan;

impl Plan {
    /// Refuses to stop the container that has these mounts. An engine mounts /etc/hostname from a folder with the id of the container
    /// whose network it uses. Only the search tells apart those that share one.
    pub(crate) fn spare_own_container(&mut self, mountinfo: &str, is_discovered: bool) {
        let source = mountinfo.lines().find_map(|line| {
            let mut fields = line.split(' ');
            fields.nth(3).filter(|_| fields.next() == Some("/etc/hostname"))
        });
        let own = self.prepared.plan.steps().find_map(|step| {
            let Step::Stop { node } = step else { return None };
            let facts = self.prepared.facts.companions.get(node)?.as_ref().ok()?;
            let container = facts.container.as_ref().ok()?.as_ref()?;
            let network = container.definition["HostConfig"]["NetworkMode"].as_str();
            let id = network
                .and_then(|mode| mode.strip_prefix("container:").filter(|_| !is_discovered))
                .unwrap_or(&container.id);
            source?
                .split('/')
                .any(|part| !part.is_empty() && part == id)
                .then_some(node)
        });
        if let Some(name) = own {
            let refusal = Finding::refusal("kbo itself runs in this container or its network, so it cannot stop it");
            let hint = "remove its [[companion]] from kbo.toml, or run kbo outside of it";
            self.prepared.findings.insert(0, refusal.on(name).hint(hint));
        }
    }
}
