//! A run tells every few seconds what it waits for. People get one line for each wait.

use std::mem::{Discriminant, discriminant};
use std::time::Duration;

use kbo::cli::types::Waiting;
use kbo::types::{NodeName, Step};

/// The waits of a phase that have had their line.
#[derive(Default)]
pub(super) struct Waits {
    /// When the latest step began.
    pub(super) since: Duration,
    told: Vec<(Discriminant<Waiting>, Option<NodeName>)>,
}

impl Waits {
    pub(super) fn since(since: Duration) -> Self {
        Self { since, told: vec![] }
    }

    /// The line of a wait, unless it has had one.
    pub(super) fn begins(&mut self, waiting: &Waiting, now: Duration) -> Option<String> {
        let node = match waiting {
            Waiting::Claim { node }
            | Waiting::Start { node, .. }
            | Waiting::Broker { node, .. }
            | Waiting::NextTry { node, .. }
            | Waiting::Companion { node, .. } => Some(node.clone()),
            _ => None,
        };
        let wait = (discriminant(waiting), node);
        if self.told.contains(&wait) {
            return None;
        }
        self.told.push(wait);
        let seconds = now.saturating_sub(self.since).as_secs();
        Some(format!("   waiting for {} ({seconds} s so far)", waiting.briefly()))
    }

    /// Returns whether the step that has succeeded ends a wait.
    pub(super) fn ends(&mut self, step: &Step) -> bool {
        self.told
            .extract_if(.., |(_, node)| node.as_ref() == step.node())
            .count()
            > 0
    }
}

#[test]
fn a_wait_has_one_line_however_its_reason_changes() {
    let (mut waits, at) = (Waits::since(Duration::from_secs(5)), Duration::from_secs);
    let quorum = |why: &str| Waiting::Quorum { why: why.to_owned() };
    let line = "   waiting for the controllers to be operational (10 s so far)";
    assert_eq!(waits.begins(&quorum("refused"), at(15)).as_deref(), Some(line));
    assert_eq!(waits.begins(&quorum("no leader"), at(25)), None);
    assert!(waits.ends(&Step::AwaitQuorum) && !waits.ends(&Step::AwaitIsr));
    assert!(waits.begins(&quorum("refused"), at(35)).is_some());
}
