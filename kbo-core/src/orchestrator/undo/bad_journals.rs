//! Journals that cannot be used for an undo: damaged, out of order, or written by a later kbo.
//!
//! They must not block the cluster's next run forever. The nodes undo what they know of the run from their leases.
//! Whatever is left is reported for each node, and the journal is set aside under another name. A journal of a later kbo
//! is intact: it stays in place, so that the later version can undo the run.

use std::fmt;

use serde::Serialize;

use crate::ids::{NodeName, RunId};
use crate::orchestrator::Orchestrator;
use crate::plan::{Plan, Prior};
use crate::ports::journal::Journal;
use crate::ports::node::{NodeError, NodeFacts};
use crate::ports::store::StoreError;
use crate::restore::replaced::Kept;
use crate::run::journal::{Entry, order};
use crate::run::machine::Operation;
use crate::text::some_of;

/// Why a journal cannot be used.
pub(super) enum Refusal {
    /// It is damaged: the line, and what is wrong with it.
    Unsound(String),
    /// A later kbo has written it: what to do.
    LaterKbo(String),
}

/// Returns the entries of a journal, if an undo can rely on them.
///
/// # Errors
/// Fails if the journal cannot be read at the moment.
pub(super) async fn entries_of(journal: &dyn Journal) -> Result<Result<Vec<Entry>, Refusal>, StoreError> {
    match journal.entries().await {
        Ok(entries) => Ok(match order::check(&entries) {
            Ok(()) => Ok(entries),
            Err(illegal) => Err(Refusal::Unsound(illegal.to_string())),
        }),
        Err(StoreError::Format { why, .. }) => Ok(Err(Refusal::Unsound(why))),
        Err(StoreError::Unsupported { why, .. }) => Ok(Err(Refusal::LaterKbo(why))),
        Err(error) => Err(error),
    }
}

/// A dead run that could not be undone from its journal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RefusedJournal {
    /// The run that wrote the journal.
    pub run: RunId,
    /// Its operation, if the journal tells.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operation: Option<Operation>,
    /// Why the journal cannot be used: the line, and what is wrong with it.
    pub why: String,
    /// Where the journal is now; `None` if it stays open for the later kbo that wrote it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kept_as: Option<String>,
    /// Nodes that need a person, with the reason.
    pub nodes: Vec<(NodeName, String)>,
}

impl RefusedJournal {
    pub(super) fn of_a_later_kbo(run: &RunId, why: String) -> Self {
        Self {
            run: run.clone(),
            operation: None,
            why,
            kept_as: None,
            nodes: vec![],
        }
    }

    /// Whether the cluster may differ from what the run found.
    pub fn needs_person(&self) -> bool {
        self.kept_as.is_none() || !self.nodes.is_empty()
    }
}

impl fmt::Display for RefusedJournal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { run, why, .. } = self;
        write!(f, "run {run} cannot be undone by its journal: {why}")?;
        let Some(path) = &self.kept_as else { return Ok(()) };
        let nodes: Vec<String> = self.nodes.iter().map(|(node, why)| format!("{node} {why}")).collect();
        match nodes.is_empty() {
            true => write!(f, "; all nodes are as they should be")?,
            false => write!(f, "; {}", some_of(&nodes))?,
        }
        write!(f, "; the journal is kept as {path}")
    }
}

impl Orchestrator {
    /// Reports what a dead run has left although its journal cannot be used, and sets the journal aside. The nodes have
    /// already undone what they know of the run.
    pub(crate) async fn set_aside(&self, journal: &dyn Journal, why: String) -> Result<RefusedJournal, StoreError> {
        let known = journal.readable_entries().await?;
        let begin = known.iter().find_map(|entry| match entry {
            Entry::Begin { plan, prior, .. } => Some((&**plan, prior)),
            _ => None,
        });
        let looks = self.on_members(|name, _| async move { self.log_dirs_now(&name).await });
        let mut nodes = self.left_by(journal.run(), begin, &looks.await);
        nodes.sort();
        Ok(RefusedJournal {
            run: journal.run().clone(),
            operation: begin.map(|(plan, _)| plan.operation),
            why,
            nodes,
            kept_as: Some(journal.set_aside().await?),
        })
    }

    /// What needs a person, by node.
    fn left_by(
        &self,
        run: &RunId,
        begin: Option<(&Plan, &Prior)>,
        looks: &[(NodeName, Result<NodeFacts, NodeError>)],
    ) -> Vec<(NodeName, String)> {
        let reached = looks
            .iter()
            .filter_map(|(name, facts)| Some((name, facts.as_ref().ok()?)));
        let kept = Kept::of(&self.cluster, reached);
        // Some nodes still keep the replaced data, while others have swapped it back or never replaced it.
        let is_mixed = |name: &NodeName| {
            let mut of_it = kept.iter().filter(|kept| kept.run == *run && !kept.complete);
            of_it.any(|kept| kept.nodes().contains(name))
        };
        let mut left = vec![];
        for (name, facts) in looks {
            let mut tell = |text: String| left.push((name.clone(), text));
            let facts = match facts {
                Ok(facts) => facts,
                Err(error) => {
                    tell(format!("does not answer ({error})"));
                    continue;
                }
            };
            if let Some(lease) = facts.leases.iter().find(|lease| lease.run == *run) {
                let text = match lease.is_alive {
                    true => {
                        "still has a lease of the run, and undoes its part by itself: `kbo status` shows when it is up"
                    }
                    false => "has not undone its part of the run: run `kbo recover` again",
                };
                tell(text.to_owned());
            }
            if is_mixed(name) {
                let text = "keeps data that the run replaced, and other nodes do not: their data may be from different points in time; compare them before you restore anything";
                tell(text.to_owned());
            }
            if let Err(error) = &facts.container {
                tell(format!("does not report whether it is up ({error})"));
                continue;
            }
            let is_up = matches!(&facts.container, Ok(Some(container)) if container.state.is_up());
            let was_up = begin.map(|(_, prior)| prior.get(name).is_some_and(|state| state.is_up()));
            match was_up {
                _ if is_up => {}
                Some(false) => {}
                Some(true) => tell(format!("is down, but was running before: `kbo start {name}`")),
                None => tell(format!("is down; if it should be running: `kbo start {name}`")),
            }
        }
        left
    }
}
