//! Cases, the journeys whose steps they are, and which of them a run plays.

use std::time::Instant;

use anyhow::Result;

use crate::lab::Lack;

use super::World;

/// The journeys of a shared cluster. A case belongs to the first, unless it says otherwise.
pub(super) const SIX_NODES: &str = "six-nodes";
pub(super) const THREE_NODES: &str = "three-nodes";
pub(super) const TWO_NODES: &str = "two-nodes";

/// An end-to-end test case, which runs on a `W`.
pub(crate) struct Case<W = World> {
    /// The expected behaviour, as a name.
    pub(crate) name: &'static str,
    /// Runs the case. An error means that it failed.
    pub(super) prove: fn(&mut W) -> Result<()>,
    /// Whether the case only runs in the long tier, or if selected by name.
    pub(super) is_long: bool,
    /// The journey whose Kafka it shares.
    pub(super) journey: Option<&'static str>,
}

// Derived ones would ask the same of `W`.
impl<W> Copy for Case<W> {}
impl<W> Clone for Case<W> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<W> Case<W> {
    pub(super) const fn new(name: &'static str, prove: fn(&mut W) -> Result<()>) -> Self {
        Self {
            name,
            prove,
            is_long: false,
            journey: None,
        }
    }

    /// Leaves the case to the long tier. Its feature must have another case.
    pub(super) const fn long(self) -> Self {
        Self { is_long: true, ..self }
    }

    /// Makes the case a step of a journey. It must create what it needs, so that it also runs alone.
    pub(super) const fn step_of(self, journey: &'static str) -> Self {
        Self {
            journey: Some(journey),
            ..self
        }
    }

    /// Marks a case that needs neither replicas nor a quorum, so that one controller and one broker are enough.
    pub(super) const fn small(self) -> Self {
        self.step_of(TWO_NODES)
    }

    /// Marks a case that needs replicas or a quorum, and for which three combined nodes are enough.
    pub(super) const fn replicated(self) -> Self {
        self.step_of(THREE_NODES)
    }

    /// Its journey in the long tier, where all clusters have six nodes.
    pub(crate) fn long_journey(&self) -> Option<&'static str> {
        self.journey
            .filter(|journey| ![TWO_NODES, THREE_NODES].contains(journey))
    }
}

/// Cases that run one after the other on the same Kafka.
pub(super) struct Journey<W> {
    pub(super) name: &'static str,
    pub(super) steps: Vec<Case<W>>,
}

/// Selection of cases.
#[derive(Clone, Debug, Default)]
pub(crate) struct Choice {
    /// Selects the cases whose names contain one of these, and the usual steps of a journey that has one of them as its name. If
    /// empty, selects all cases that are not long.
    pub(crate) names: Vec<String>,
}

impl Choice {
    /// The selected cases as journeys, both in the order of `cases`.
    pub(super) fn journeys<W>(&self, cases: Vec<Case<W>>, journey_of: fn(&Case<W>) -> &'static str) -> Vec<Journey<W>> {
        let mut journeys: Vec<Journey<W>> = vec![];
        for case in cases.into_iter().filter(|case| self.has(case, journey_of(case))) {
            let name = journey_of(&case);
            match journeys.iter_mut().find(|journey| journey.name == name) {
                Some(journey) => journey.steps.push(case),
                None => journeys.push(Journey {
                    name,
                    steps: vec![case],
                }),
            }
        }
        journeys
    }

    fn has<W>(&self, case: &Case<W>, journey: &str) -> bool {
        let is_usual = !case.is_long && (self.names.is_empty() || self.names.iter().any(|name| name == journey));
        is_usual || self.names.iter().any(|name| case.name.contains(name))
    }
}

/// How a check has ended. This is apart from the errors of the lab, which say nothing about kbo.
pub(crate) type Verdict = Result<(), Miss>;

/// Why a check has not passed. The text begins with its name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Miss {
    Failed(String),
    LeftOut(String),
}

impl Miss {
    pub(crate) fn of(name: &str, error: &anyhow::Error) -> Self {
        match error.downcast_ref::<Lack>() {
            Some(lack) => Self::LeftOut(format!("{name}: {lack}")),
            None => Self::Failed(format!("{name}: {error:#}")),
        }
    }
}

/// Prints how a case has ended, and returns that.
pub(super) fn verdict(name: &str, begun: Instant, result: Result<()>) -> Verdict {
    let seconds = begun.elapsed().as_secs();
    match &result {
        Ok(()) => crate::say(&format!("{name} ... ok ({seconds} s)")),
        Err(error) if error.is::<Lack>() => crate::say(&format!("{name} ... NOT RUN: {error:#}")),
        Err(error) => crate::say(&format!("{name} ... FAILED ({seconds} s): {error:#}")),
    }
    result.map_err(|error| Miss::of(name, &error))
}

/// The cases by result.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    pub(crate) passed: usize,
    /// The cases that failed, each with its error.
    pub(crate) failed: Vec<String>,
    /// What did not run, each with the reason.
    pub(crate) left_out: Vec<String>,
}

impl Tally {
    pub(crate) fn add(&mut self, other: Self) {
        self.passed += other.passed;
        self.failed.extend(other.failed);
        self.left_out.extend(other.left_out);
    }

    pub(crate) fn count(&mut self, verdict: Verdict) {
        match verdict {
            Ok(()) => self.passed += 1,
            Err(Miss::Failed(error)) => self.failed.push(error),
            Err(Miss::LeftOut(why)) => self.left_out.push(why),
        }
    }

    /// Names all that has not passed.
    pub(crate) fn say_misses(&self) {
        self.left_out
            .iter()
            .for_each(|what| crate::say(&format!("!! NOT RUN: {what}")));
        self.failed
            .iter()
            .for_each(|case| crate::say(&format!("!! FAILED: {case:.700}")));
    }
}

impl std::fmt::Display for Tally {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} passed, {} failed", self.passed, self.failed.len())?;
        match self.left_out.len() {
            0 => Ok(()),
            count => write!(f, ", {count} skipped"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(names: &[&str]) -> Vec<String> {
        let case = |name| Case::<()>::new(name, |()| Ok(()));
        let cases = vec![
            case("backup").step_of("shared"),
            case("drill"),
            case("restore").step_of("shared"),
            case("many_restores").step_of("shared").long(),
        ];
        let names = names.iter().map(|name| (*name).to_owned()).collect();
        let journeys = Choice { names }.journeys(cases, |case| case.journey.unwrap_or(case.name));
        let steps = |journey: &Journey<()>| journey.steps.iter().map(|step| step.name).collect::<Vec<_>>().join(" ");
        journeys.iter().map(steps).collect()
    }

    #[test]
    fn steps_are_chosen_by_their_names_or_their_journeys_and_long_ones_only_by_their_names() {
        assert_eq!(chosen(&[]), ["backup restore", "drill"]);
        assert_eq!(chosen(&["shared"]), ["backup restore"]);
        assert_eq!(chosen(&["backup"]), ["backup"]);
        assert_eq!(chosen(&["restore", "drill"]), ["drill", "restore many_restores"]);
        assert_eq!(chosen(&["nothing"]), [""; 0]);
    }
}
