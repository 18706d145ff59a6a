//! Prints a plan as text.

use std::collections::BTreeMap;
use std::fmt;

use super::{Check, Plan, PlannedPhase, Previous, Section, Step, TopicTask};
use crate::ids::NodeName;
use crate::run::machine::Operation;

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for line in &self.about {
            writeln!(f, "{line}")?;
        }
        section(f, "topics", self.topics.iter().flat_map(|topics| topics.lines()))?;
        section(
            f,
            "retention holds",
            self.serving.iter().flat_map(|serving| serving.lines()),
        )?;
        let dirs = self
            .streams
            .iter()
            .flat_map(|(name, dirs)| dirs.iter().map(move |dir| format!("{name}: {dir}")));
        section(f, "Streams state that is set aside", dirs)?;
        section(f, "left over from killed commands", self.leftovers.lines())?;
        section(f, "safeguard", self.safeguard_lines())?;
        for planned in &self.phases {
            let manner = match planned.is_parallel() && planned.steps.len() > 1 {
                true => ", nodes side by side",
                false => "",
            };
            section(f, format_args!("{}{manner}", planned.phase), self.lines_of(planned))?;
        }
        section(f, "replaced data", self.replaced())?;
        section(
            f,
            "rotating",
            self.rotation.iter().flat_map(|rotation| rotation.lines()),
        )?;
        for (nodes, made) in alike(&self.containers) {
            section(f, format_args!("container of {nodes}"), made.lines())?;
        }
        for (nodes, made) in alike(&self.formats) {
            section(f, format_args!("format of {nodes}"), made.lines())?;
        }
        for note in &self.notes {
            writeln!(f, "note: {note}")?;
        }
        Ok(())
    }
}

/// Writes nothing if there are no lines.
fn section(
    f: &mut fmt::Formatter<'_>,
    title: impl fmt::Display,
    lines: impl IntoIterator<Item = impl fmt::Display>,
) -> fmt::Result {
    for (number, line) in lines.into_iter().enumerate() {
        if number == 0 {
            writeln!(f, "{title}:")?;
        }
        writeln!(f, "  {line}")?;
    }
    Ok(())
}

/// Groups the nodes that have the same text, so that it is printed once.
fn alike<T: fmt::Display>(made: &BTreeMap<NodeName, T>) -> Vec<(String, String)> {
    let mut texts: Vec<(Vec<&str>, String)> = vec![];
    for (node, made) in made {
        let text = made.to_string();
        match texts.iter_mut().find(|(_, known)| *known == text) {
            Some((nodes, _)) => nodes.push(node.as_str()),
            None => texts.push((vec![node.as_str()], text)),
        }
    }
    texts.into_iter().map(|(nodes, text)| (listed(&nodes), text)).collect()
}

/// `a, b and c`
pub(super) fn listed(names: &[&str]) -> String {
    match names {
        [] => String::new(),
        [only] => (*only).to_owned(),
        [others @ .., last] => format!("{} and {last}", others.join(", ")),
    }
}

/// One line for the steps of one part.
pub(super) fn shown(part: &[Step]) -> String {
    let names: Vec<&str> = part.iter().filter_map(Step::node).map(NodeName::as_str).collect();
    let (Some(step), [_, _, ..]) = (part.first(), names.as_slice()) else {
        return part.iter().map(Step::to_string).collect();
    };
    let names = listed(&names);
    match step {
        Step::Stop { .. } => format!("stop {names} at once"),
        Step::Start { .. } => format!("start {names} at once"),
        _ => format!("wait until {names} are ready"),
    }
}

impl Plan {
    /// The steps of a phase between its checks; nothing if it has no steps.
    fn lines_of(&self, planned: &PlannedPhase) -> Vec<String> {
        let steps: Vec<String> = self.parts(&planned.steps).map(|part| self.line_of(part)).collect();
        let Some(section) = Section::of(self.operation, planned.phase).filter(|_| !steps.is_empty()) else {
            return steps;
        };
        let lines = |checks: &[Check]| {
            let lines = checks.iter().filter_map(|check| check.line(self));
            Vec::from_iter(lines.map(str::to_owned))
        };
        [
            lines(section.before),
            steps,
            lines(section.guards),
            lines(section.turns),
            lines(section.after),
        ]
        .concat()
    }

    fn line_of(&self, part: &[Step]) -> String {
        match part {
            [Step::Swap { node, .. }] if self.topics.is_some() => {
                format!("swap the topics' partitions on {node}")
            }
            [
                Step::Topics {
                    task: TopicTask::Commit,
                },
            ] if self.topics.is_none() => {
                let dismisses = self.serving.as_ref().is_some_and(|serving| serving.dismisses);
                let first = if dismisses {
                    "remove the backup's members from their groups; "
                } else {
                    ""
                };
                format!("{first}commit the offsets of groups that would expire, and read them back")
            }
            [Step::Start { node }] if self.starts_on_trial(node) && !self.is_unswapped_companion(node) => {
                format!("start {node} and wait until it is ready, or undo the restore")
            }
            [Step::Start { node }] if self.companions.contains(node) => {
                format!("start {node} and wait until it is ready")
            }
            [Step::Link { node, .. }] if self.companions.contains(node) => {
                format!("copy data of {node} beforehand")
            }
            part => shown(part),
        }
    }

    /// What happens to the data that this run replaces, and to those that earlier runs have replaced.
    fn replaced(&self) -> Vec<String> {
        let run = &self.run;
        let own = match self.previous() {
            Some(Previous::UntilReady) => Some(
                "removed once the nodes are ready and no partition is worse than before, and otherwise kept".to_owned(),
            ),
            Some(Previous::Keep) => Some(format!("kept until `kbo previous discard {run}` removes them")),
            Some(Previous::Discard) => Some("removed at the end, ready or not".to_owned()),
            None if self.operation == Operation::Format => Some("removed".to_owned()),
            None => None,
        };
        let earlier = self.discards.iter();
        let earlier = earlier.map(|kept| format!("{kept} is removed once all of its nodes are ready"));
        own.into_iter().chain(earlier).collect()
    }
}
