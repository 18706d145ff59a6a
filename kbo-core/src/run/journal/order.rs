//! The order of a journal's entries. If it is violated, the journal was damaged or changed, and no undo may rely on it.

use std::collections::HashSet;

use super::Entry;
use crate::ids::NodeName;
use crate::plan::{Failing, Plan, Step};

/// The first entry that is out of order.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {why}")]
pub struct Illegal {
    /// Its line in the journal, counted from 1.
    pub line: usize,
    /// What is wrong with it.
    pub why: String,
}

/// Checks that a run can have written these entries in this order.
///
/// # Errors
/// Returns the first entry that is out of order.
pub fn check(entries: &[Entry]) -> Result<(), Illegal> {
    let mut before = Before::default();
    for (at, entry) in entries.iter().enumerate() {
        before.then(entry).map_err(|why| Illegal { line: at + 1, why })?;
    }
    Ok(())
}

/// The state that the entries so far have led to.
#[derive(Default)]
struct Before<'a> {
    plan: Option<&'a Plan>,
    format: u32,
    begun: HashSet<&'a Step>,
    is_keeping: bool,
    is_kept: bool,
    has_ended: bool,
}

impl<'a> Before<'a> {
    fn then(&mut self, entry: &'a Entry) -> Result<(), String> {
        let refused = |why: &str| Err(why.to_owned());
        // Recoveries of format 1 continued a journal that had ended but could not be closed.
        if self.has_ended && self.format > 1 && !matches!(entry, Entry::End { .. }) {
            return refused("the run has ended before it");
        }
        match entry {
            Entry::Begin { .. } if self.plan.is_some() => return refused("the run begins a second time"),
            Entry::Begin { plan, format, .. } => {
                self.plan = Some(&**plan);
                self.format = *format;
            }
            // This also applies to a run whose first line could not be written, because it has done nothing.
            Entry::End { .. } => self.has_ended = true,
            _ if self.plan.is_none() => return refused("the run has not begun before it"),
            Entry::Intent { step, .. } => {
                self.may_begin(step)?;
                self.begun.insert(step);
            }
            Entry::Done { step, .. } | Entry::Failed { step, .. } if !self.may_have_begun(step) => {
                return Err(format!("an outcome without an intent: {step}"));
            }
            Entry::Kept { .. } if !self.is_keeping && self.format > 1 => {
                return refused("the new data are kept before all nodes have agreed");
            }
            Entry::Keeping { .. } => self.is_keeping = true,
            Entry::Kept { .. } => self.is_kept = true,
            Entry::Done { step, .. } | Entry::Failed { step, .. } => _ = self.begun.insert(step),
            Entry::TakenOver { .. } | Entry::StartedAlone { .. } | Entry::Topic { .. } | Entry::UndoStarted { .. } => {}
        }
        Ok(())
    }

    /// A start needs an earlier stop, and a step that reverts another one needs that one.
    fn may_begin(&self, step: &Step) -> Result<(), String> {
        let is_stop = |step: &Step| matches!(step, Step::Stop { .. });
        let is_swap = |step: &Step| matches!(step, Step::Swap { .. });
        let is_replacement = |step: &Step| matches!(step, Step::Create { replace: true, .. });
        match step {
            Step::Start { node } if self.plans(node, is_stop) && !self.has_begun(node, is_stop) => {
                Err(format!("{node} is started before it was stopped"))
            }
            Step::SwapBack { node, .. } if !self.has_begun(node, is_swap) => {
                Err(format!("the data of {node} are put back before they were replaced"))
            }
            Step::TakeBack { node } if !self.has_begun(node, is_replacement) => {
                Err(format!("the container of {node} is put back before it was replaced"))
            }
            _ => Ok(()),
        }
    }

    fn plans(&self, node: &NodeName, is_it: fn(&Step) -> bool) -> bool {
        let mut steps = self.plan.iter().flat_map(|plan| plan.steps());
        steps.any(|step| step.node() == Some(node) && is_it(step))
    }

    fn has_begun(&self, node: &NodeName, is_it: fn(&Step) -> bool) -> bool {
        self.begun.iter().any(|step| step.node() == Some(node) && is_it(step))
    }

    /// An undo continues even if the disk does not accept its lines, and so does the cleanup at the end of a run. Their
    /// outcomes may lack an intent.
    fn may_have_begun(&self, step: &Step) -> bool {
        let has_topics = self.plan.is_some_and(|plan| plan.topics.is_some());
        // The undo of a restore of topics has tasks and swaps of its own.
        let is_of_topics = has_topics && matches!(step, Step::Topics { .. } | Step::Swap { .. });
        let is_of_undo = step.reversal().1 != Failing::Never || is_of_topics;
        self.begun.contains(step) || self.is_kept || (is_of_undo && !self.begun.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;
    use crate::ids::RunId;
    use crate::inventory::{Cluster, Dataset, Node, Role};
    use crate::plan::Prior;
    use crate::ports::node::ContainerState;
    use crate::run::journal::{FORMAT, StepOutcome};
    use crate::run::machine::{Operation, Phase};

    const AT: Timestamp = Timestamp::UNIX_EPOCH;

    /// The restart of one node.
    fn begin() -> Entry {
        let name: NodeName = "x1".parse().unwrap();
        let node = Node {
            name: name.clone(),
            role: Role::Combined,
            container: "x1".to_owned(),
            config: None,
            other_config: std::collections::BTreeMap::new(),
            data: vec!["/data".to_owned()],
            node_id: None,
            unit: None,
            runner: Default::default(),
        };
        let cluster = Cluster::new(vec![node], None).unwrap();
        let prior: Prior = [(name, ContainerState::Running)].into();
        let plan = Plan::power(RunId::at(AT), Operation::Restart, &[], &cluster, &prior);
        Entry::begin(AT, "0.0.0", plan, prior)
    }

    fn intent(step: Step) -> Entry {
        Entry::Intent {
            at: AT,
            step,
            container: None,
        }
    }

    fn done(step: Step) -> Entry {
        Entry::Done {
            at: AT,
            step,
            outcome: StepOutcome::Done,
            container: None,
        }
    }

    fn end() -> Entry {
        Entry::End {
            at: AT,
            phase: Phase::Done,
        }
    }

    #[test]
    fn what_no_run_writes_is_refused_with_its_line_and_the_reason() {
        let node: NodeName = "x1".parse().unwrap();
        let stop = || Step::Stop { node: node.clone() };
        let start = || Step::Start { node: node.clone() };
        let swap_back = Step::SwapBack {
            node: node.clone(),
            datasets: vec![Dataset::Data],
        };
        let (kept, undone) = (Entry::Kept { at: AT }, Entry::UndoStarted { at: AT });
        let cases: [(Vec<Entry>, &str); 9] = [
            (vec![intent(stop())], "line 1: the run has not begun before it"),
            (vec![begin(), begin()], "line 2: the run begins a second time"),
            (
                vec![begin(), done(stop())],
                "line 2: an outcome without an intent: stop x1",
            ),
            (
                vec![begin(), intent(stop()), done(Step::Commit)],
                "line 3: an outcome without an intent: commit the manifest",
            ),
            (
                vec![begin(), intent(start())],
                "line 2: x1 is started before it was stopped",
            ),
            (
                vec![begin(), undone, intent(swap_back)],
                "line 3: the data of x1 are put back before they were replaced",
            ),
            (
                vec![begin(), intent(Step::TakeBack { node: node.clone() })],
                "line 2: the container of x1 is put back before it was replaced",
            ),
            (
                vec![begin(), kept],
                "line 2: the new data are kept before all nodes have agreed",
            ),
            (
                vec![begin(), end(), intent(stop())],
                "line 3: the run has ended before it",
            ),
        ];
        for (entries, expected) in cases {
            assert_eq!(check(&entries).unwrap_err().to_string(), expected);
        }
    }

    #[test]
    fn what_runs_write_is_taken_also_where_a_disk_has_not_taken_every_line() {
        let node: NodeName = "x1".parse().unwrap();
        let (stop, start) = (Step::Stop { node: node.clone() }, Step::Start { node });
        let whole = [
            begin(),
            intent(stop.clone()),
            done(stop.clone()),
            intent(start.clone()),
            done(start.clone()),
            end(),
            end(),
        ];
        for length in 0..=whole.len() {
            assert_eq!(check(&whole[..length]), Ok(()));
        }
        // The undo ran while the disk was full. Only its last outcome could be written.
        assert_eq!(check(&[begin(), intent(stop), done(start)]), Ok(()));
        assert_eq!(check(&[end()]), Ok(()));
    }

    #[test]
    fn a_recovery_of_format_1_may_follow_an_end() {
        let Entry::Begin {
            at,
            plan,
            prior,
            kbo_version,
            ..
        } = begin()
        else {
            unreachable!()
        };
        let old = |format| Entry::Begin {
            format,
            at,
            kbo_version: kbo_version.clone(),
            plan: plan.clone(),
            prior: prior.clone(),
        };
        let taken_over = Entry::TakenOver {
            at,
            nothing_left: false,
        };
        assert_eq!(check(&[old(1), end(), taken_over.clone()]), Ok(()));
        assert!(check(&[old(FORMAT), end(), taken_over]).is_err());
    }
}
