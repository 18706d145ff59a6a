//! The result of undoing dead runs.

use std::fmt;

use kbo_core::orchestrator::Recovered;
use kbo_core::run::report::Outcome;
use kbo_core::text::{agreeing, counted, some_of};

/// What a recovery did, and the state of the cluster after it. `Display` shows the verdict.
#[derive(Debug)]
#[non_exhaustive]
pub struct Recovery {
    /// Results by run and node.
    pub details: Recovered,
    /// The worst outcome among the details.
    pub outcome: Outcome,
    /// The outcome in one sentence.
    pub verdict: String,
}

impl Recovery {
    pub(crate) fn new(details: Recovered) -> Self {
        let outcome = details.outcome();
        let runs = counted(details.runs.len(), "unfinished run");
        let they = agreeing(details.runs.len(), "the run|they");
        let found = match details.runs.iter().find_map(|run| run.uncompared.as_ref()) {
            Some(why) => format!("what {they} stopped is started again, but not seen to have all its records ({why})"),
            None => format!("the cluster is as {they} found it"),
        };
        let mut verdict = match (outcome, details.runs.len()) {
            (Outcome::NeedsPerson, _) if !details.refused.is_empty() => {
                let refused: Vec<String> = details.refused.iter().map(ToString::to_string).collect();
                format!("THE CLUSTER NEEDS MANUAL INTERVENTION: {}", some_of(&refused))
            }
            (Outcome::NeedsPerson, _) => "recovery failed and THE CLUSTER NEEDS MANUAL INTERVENTION".to_owned(),
            (Outcome::Failed, _) if details.cut_short.is_some() => format!("{runs} ended"),
            (Outcome::Failed, _) if !details.undone_all() => "dead runs could not be undone on every node".to_owned(),
            (Outcome::Failed, 0) => "no run is unfinished, but some nodes could not be cleaned up".to_owned(),
            (Outcome::Failed, _) => {
                format!("{runs} undone, and {found}; some nodes could not be cleaned up")
            }
            (Outcome::Attention, _) => format!(
                "{runs} ended; {found}, except: NEEDS ATTENTION: {}",
                some_of(&details.attention())
            ),
            (_, 0) if !details.undone.is_empty() => {
                format!("dead runs undone on {}", counted(details.undone.len(), "node"))
            }
            (_, 0) => format!(
                "nothing to recover; {} removed",
                counted(details.swept.len(), "work folder")
            ),
            _ => format!("{runs} undone; {found}"),
        };
        verdict += &kbo_core::run::report::not_back(&details.runs);
        if let Some(error) = &details.cut_short {
            verdict += &format!(
                "; then the store failed: {}; run `kbo recover` again",
                kbo_core::run::report::chain(error)
            );
        }
        Self {
            details,
            outcome,
            verdict,
        }
    }
}

impl fmt::Display for Recovery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.verdict)
    }
}
