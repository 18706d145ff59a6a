//! Names the ports that an engine has drawn again when it started a container.

use super::Harm;
use super::baseline::LOOK;
use crate::container::published_ports;
use crate::plan::Step;
use crate::restore::served::DrawnPort;

impl Harm<'_> {
    /// One that Kafka has advertised needs attention: its clients are cut off.
    pub(crate) async fn name_moved_ports(&self) {
        // A recovery has had no preflight.
        let all = match &self.plan.baseline {
            Some(baseline) => baseline.ports.clone(),
            None => self.facts.reached().flat_map(DrawnPort::all).collect(),
        };
        for before in all.chunk_by(|one, next| one.of == next.of) {
            let name = &before[0].of;
            if !self.entries.has_begun(|step| *step == Step::start(name)) {
                continue;
            }
            let now = self.o.within(LOOK, self.o.log_dirs_now(name)).await;
            let container = now.and_then(|facts| facts.ok()?.container.ok()?);
            let now = container
                .map(|one| published_ports(&one.definition))
                .unwrap_or_default();
            let stays = |old: &DrawnPort| now.iter().any(|new| new.inner == old.inner && new.outer == old.outer);
            for old in before.iter().filter(|old| !stays(old)) {
                let Some(new) = now.iter().find(|new| new.inner == old.inner) else {
                    continue;
                };
                let is_advertised = old.is_advertised;
                let (inner, old, new) = (old.inner.trim_end_matches("/tcp"), old.outer, new.outer);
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
