//! Names the ports that an engine has drawn anew when it started a container.

use super::Harm;
use super::baseline::LOOK;
use crate::container::published_ports;
use crate::plan::Step;

impl Harm<'_> {
    /// One that Kafka has advertised needs attention: its clients are cut off.
    pub(crate) async fn name_moved_ports(&self) {
        for (name, facts) in self.facts.reached().collect::<Vec<_>>() {
            let mut before = self
                .facts
                .container(name)
                .map(|one| published_ports(&one.definition))
                .unwrap_or_default();
            before.retain(|port| port.is_drawn);
            if before.is_empty() || !self.entries.has_begun(|step| *step == Step::start(name)) {
                continue;
            }
            let now = self.o.within(LOOK, self.o.log_dirs_now(name)).await;
            let container = now.and_then(|facts| facts.ok()?.container.ok()?);
            let now = container
                .map(|one| published_ports(&one.definition))
                .unwrap_or_default();
            for old in before.iter().filter(|old| !now.contains(old)) {
                let Some(new) = now.iter().find(|new| new.inner == old.inner) else {
                    continue;
                };
                let (inner, old, new) = (old.inner.trim_end_matches("/tcp"), old.outer, new.outer);
                let mut advertised = facts.kafka.iter().flatten().flat_map(|setup| &setup.advertised);
                let is_advertised = advertised.any(|(_, port)| *port == old);
                let harm = if is_advertised {
                    ", and its clients are cut off"
                } else {
                    ""
                };
                self.tell(
                    format!("port {inner} of {name} has moved from {old} to {new}{harm}; publish it as {old}:{inner} to keep it"),
                    is_advertised,
                );
            }
        }
    }
}
