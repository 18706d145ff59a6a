//! Turns events into text, without drawing: one line per finished phase, and the rows for what is in progress.

use std::collections::BTreeMap;
use std::time::Duration;

use kbo::cli::text::counted;
use kbo::cli::types::{Plan, PlannedPhase};
use kbo::types::{NodeName, Operation, Phase, Step};

use super::bars::{self, Moving};
use super::waits::Waits;
use crate::canvas::Size;
use crate::paint::{Span, Tone};

/// The state of a run as known from its events. Times are relative to the start of kbo.
#[derive(Default)]
pub(super) struct RunProgress {
    plan: Vec<PlannedPhase>,
    /// Whether the run stops the whole cluster.
    has_window: bool,
    companions: Vec<NodeName>,
    down_since: Option<Duration>,
    chapter: Option<Chapter>,
    /// Transfers of the current phase, by node.
    moving: BTreeMap<String, Moving>,
    task: Option<Task>,
    pub(super) waits: Waits,
}

/// The current phase.
struct Chapter {
    phase: Phase,
    since: Duration,
    /// Remaining steps of each node in this phase.
    before: BTreeMap<NodeName, usize>,
    /// Number of finished steps.
    done: usize,
    has_failed: bool,
    running: Vec<Step>,
}

/// Work outside a run, such as reading a backup or querying the nodes.
struct Task {
    title: String,
    since: Duration,
    /// Total bytes; 0 if unknown.
    total: u64,
    /// Bytes done, by archive; `sum` is their total.
    done: BTreeMap<String, u64>,
    sum: u64,
    moving: Moving,
}

impl RunProgress {
    pub(super) fn begins(&mut self, plan: &Plan) {
        self.has_window = matches!(plan.operation, Operation::ColdBackup | Operation::Restore);
        self.plan.clone_from(&plan.phases);
        self.companions.clone_from(&plan.companions);
    }

    /// Enters the next phase. Returns the line of the previous one.
    pub(super) fn enters(&mut self, phase: Phase, now: Duration) -> Option<Vec<Span>> {
        let told = self.closes(now);
        self.waits = Waits::since(now);
        if is_up(phase) {
            self.down_since = None;
        }
        let planned = self.plan.iter().find(|planned| planned.phase == phase);
        let mut before = BTreeMap::new();
        for node in planned.iter().flat_map(|planned| &planned.steps).filter_map(Step::node) {
            *before.entry(node.clone()).or_default() += 1;
        }
        self.chapter = Some(Chapter {
            phase,
            since: now,
            before,
            done: 0,
            has_failed: false,
            running: vec![],
        });
        told
    }

    pub(super) fn starts(&mut self, step: Step, now: Duration) {
        self.waits.since = now;
        // Kafka serves while its companions stop and start.
        match &step {
            Step::Stop { node } if self.has_window && !self.companions.contains(node) => {
                self.down_since.get_or_insert(now);
            }
            Step::Start { node } if self.companions.contains(node) => self.down_since = None,
            _ => {}
        }
        if let Some(chapter) = &mut self.chapter {
            chapter.running.push(step);
        }
    }

    pub(super) fn finishes(&mut self, step: &Step, is_done: bool) {
        // The transfer is complete, even if the estimated total was higher.
        if let Some(node) = step.node() {
            self.moving.remove(node.as_str());
        }
        let Some(chapter) = &mut self.chapter else { return };
        chapter.running.retain(|running| running != step);
        chapter.has_failed |= !is_done;
        if is_done {
            chapter.done += 1;
            if let Some(left) = step.node().and_then(|node| chapter.before.get_mut(node)) {
                *left = left.saturating_sub(1);
            }
        }
    }

    /// Updates a node's transfer. Returns a progress line if one is due, for output without a live display.
    pub(super) fn moves(
        &mut self,
        node: &NodeName,
        what: &str,
        (done, total): (u64, u64),
        now: Duration,
    ) -> Option<String> {
        let moving = self.moving.entry(node.to_string());
        let moving = moving.or_insert_with(|| Moving::new(what, now));
        if moving.what != what {
            *moving = Moving::new(what, now);
        }
        moving.is_at(done, total, now);
        moving.due(&format!("{node} "), now)
    }

    /// Begins work outside a run.
    pub(super) fn works(&mut self, title: String, total: u64, now: Duration) {
        self.task = Some(Task {
            moving: Moving::new(&title, now),
            title,
            since: now,
            total,
            done: BTreeMap::new(),
            sum: 0,
        });
    }

    /// Changes the title of the work.
    pub(super) fn retitles(&mut self, title: String) {
        if let Some(task) = &mut self.task {
            task.title = title;
        }
    }

    /// Updates the bytes done of an archive. Returns a progress line like [`RunProgress::moves`].
    pub(super) fn works_on(&mut self, archive: &str, done: u64, now: Duration) -> Option<String> {
        let task = self.task.as_mut()?;
        if !task.done.contains_key(archive) {
            task.done.insert(archive.to_owned(), 0);
        }
        let known = task.done.get_mut(archive)?;
        task.sum += done;
        task.sum -= std::mem::replace(known, done);
        task.moving.is_at(task.sum, task.total, now);
        task.moving.what.clone_from(&task.title);
        task.moving.due("", now)
    }

    /// Ends the work.
    pub(super) fn rests(&mut self) {
        self.task = None;
    }

    /// Ends the run. Returns the line of its last phase.
    pub(super) fn ends(&mut self, now: Duration) -> Option<Vec<Span>> {
        let told = self.closes(now);
        *self = Self::default();
        told
    }

    /// The rows for what is in progress.
    pub(super) fn picture(&self, now: Duration, size: Size) -> Vec<Vec<Span>> {
        let mut rows: Vec<Vec<Span>> = self.chapter.iter().map(|chapter| chapter.row(now)).collect();
        if let Some(since) = self.down_since {
            let seconds = now.saturating_sub(since).as_secs();
            rows.push(vec![(Tone::Warning, format!("the cluster is down for {seconds} s"))]);
        }
        let left = size.rows.saturating_sub(rows.len());
        rows.extend(bars::rows(self.moving.iter(), (size.columns, left), now));
        if let Some(task) = &self.task {
            let seconds = now.saturating_sub(task.since).as_secs();
            rows.push(vec![
                (Tone::Strong, task.title.clone()),
                (Tone::Plain, format!("  {seconds} s")),
            ]);
            if !task.done.is_empty() {
                let nameless = String::new();
                let bar = std::iter::once((&nameless, &task.moving));
                rows.extend(bars::rows(bar, (size.columns, 1), now));
            }
        }
        rows
    }

    fn closes(&mut self, now: Duration) -> Option<Vec<Span>> {
        self.moving.clear();
        let chapter = self.chapter.take()?;
        let seconds = now.saturating_sub(chapter.since).as_secs_f64();
        let mut line = vec![(Tone::Plain, format!("{}{seconds:>8.1} s", chapter.heading()))];
        if chapter.has_failed {
            line.push((Tone::Bad, "  FAILED".to_owned()));
        }
        Some(line)
    }
}

impl Chapter {
    /// The phase and its progress.
    fn heading(&self) -> String {
        format!("{:<13} {:<9}", self.phase.to_string(), self.far())
    }

    fn far(&self) -> String {
        let nodes = self.before.len();
        let ready = self.before.values().filter(|left| **left == 0).count();
        match (nodes, self.done) {
            (0, 0) => String::new(),
            (0, steps) => counted(steps, "step"),
            _ => format!("{ready} of {nodes}"),
        }
    }

    /// The row of the current phase, with the running steps.
    fn row(&self, now: Duration) -> Vec<Span> {
        let running = match self.running.as_slice() {
            [] => String::new(),
            [step] => format!("  {step}"),
            [first, others @ ..] => format!("  {first}, and {} more", others.len()),
        };
        let seconds = now.saturating_sub(self.since).as_secs();
        vec![
            (Tone::Strong, format!("{:<13}", self.phase.to_string())),
            (Tone::Plain, format!(" {:<9}{seconds:>6} s", self.far())),
            (Tone::Faint, running),
        ]
    }
}

/// Whether the cluster is serving when a run reaches this phase.
fn is_up(phase: Phase) -> bool {
    matches!(
        phase,
        Phase::Settling | Phase::Archiving | Phase::Committing | Phase::Cleaning | Phase::Staging
    )
}

#[cfg(test)]
mod tests {
    use kbo_core::ids::RunId;
    use kbo_core::inventory::Dataset;

    use super::*;
    use crate::paint::painted;

    /// The rows on a terminal with 80 columns.
    fn seen(story: &RunProgress, now: Duration) -> Vec<String> {
        let size = Size { columns: 79, rows: 23 };
        story
            .picture(now, size)
            .iter()
            .map(|line| painted(line, false))
            .collect()
    }

    fn line(told: Option<Vec<Span>>) -> String {
        painted(&told.unwrap(), false)
    }

    fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn stop(node: &str) -> Step {
        Step::Stop {
            node: node.parse().unwrap(),
        }
    }

    fn backup() -> RunProgress {
        let run: RunId = "20261122T030000Z".parse().unwrap();
        let phase = |phase, steps| PlannedPhase { phase, steps };
        let start = |node: &str| Step::Start {
            node: node.parse().unwrap(),
        };
        let ready = |node: &str| Step::AwaitBroker {
            node: node.parse().unwrap(),
        };
        let phases = vec![
            phase(Phase::Stopping, vec![stop("b2"), stop("b1")]),
            phase(
                Phase::Starting,
                vec![start("b1"), ready("b1"), start("b2"), ready("b2")],
            ),
            phase(Phase::Committing, vec![Step::Commit]),
        ];
        let plan = Plan::new(run, Operation::ColdBackup, phases);
        let mut story = RunProgress::default();
        story.begins(&plan);
        story
    }

    #[test]
    fn a_phase_that_is_over_is_one_line_with_its_nodes_and_its_time() {
        let mut story = backup();
        assert_eq!(story.enters(Phase::Stopping, seconds(1)), None);
        for node in ["b2", "b1"] {
            story.starts(stop(node), seconds(1));
            story.finishes(&stop(node), true);
        }
        let told = line(story.enters(Phase::Starting, seconds(10)));
        assert_eq!(told, "stopping      2 of 2        9.0 s");
    }

    #[test]
    fn what_goes_on_says_since_when_the_cluster_is_down() {
        let mut story = backup();
        story.enters(Phase::Stopping, seconds(0));
        assert_eq!(seen(&story, seconds(1)), ["stopping      0 of 2        1 s"]);
        story.starts(stop("b2"), seconds(2));
        assert_eq!(
            seen(&story, seconds(14)),
            [
                "stopping      0 of 2       14 s  stop b2",
                "the cluster is down for 12 s"
            ]
        );
        story.finishes(&stop("b2"), true);
        story.enters(Phase::Starting, seconds(20));
        assert_eq!(seen(&story, seconds(22))[1], "the cluster is down for 20 s");
        story.enters(Phase::Archiving, seconds(30));
        assert_eq!(seen(&story, seconds(32)).len(), 1);
    }

    #[test]
    fn the_cluster_is_not_down_while_only_companions_are() {
        let (mut story, node) = (backup(), "db".parse::<NodeName>().unwrap());
        story.companions.push(node.clone());
        story.starts(stop("db"), seconds(0));
        story.starts(stop("b2"), seconds(10));
        assert_eq!(seen(&story, seconds(12)), ["the cluster is down for 2 s"]);
        story.starts(Step::Start { node }, seconds(20));
        assert!(seen(&story, seconds(21)).is_empty());
    }

    #[test]
    fn archives_under_way_have_a_row_each_until_their_step_is_done() {
        let mut story = backup();
        story.enters(Phase::Archiving, seconds(0));
        let b1: NodeName = "b1".parse().unwrap();
        let step = Step::Archive {
            node: b1.clone(),
            dataset: Dataset::Data,
        };
        story.starts(step.clone(), seconds(0));
        story.moves(&b1, "archive data", (0, 4 << 20), seconds(1));
        story.moves(&b1, "archive data", (1 << 20, 4 << 20), seconds(2));
        let rows = seen(&story, seconds(2));
        assert!(rows[0].ends_with("archive data of b1"), "{rows:?}");
        for text in ["  b1  ", "25%", "1.0/4.0 MiB", "1.0 MiB/s", "0:03 left"] {
            assert!(rows[1].contains(text), "{text}: {rows:?}");
        }
        // The estimated total was too high, but the archive is complete.
        story.finishes(&step, true);
        assert_eq!(seen(&story, seconds(3)).len(), 1);
    }

    #[test]
    fn a_node_counts_when_all_its_steps_are_done_and_a_failed_one_is_told() {
        let mut story = backup();
        story.enters(Phase::Starting, seconds(0));
        let start = Step::Start {
            node: "b1".parse().unwrap(),
        };
        story.finishes(&start, true);
        assert!(seen(&story, seconds(0))[0].contains("0 of 2"));
        let ready = Step::AwaitBroker {
            node: "b1".parse().unwrap(),
        };
        story.finishes(&ready, false);
        assert!(seen(&story, seconds(0))[0].contains("0 of 2"));
        story.finishes(&ready, true);
        assert!(seen(&story, seconds(0))[0].contains("1 of 2"));
        assert_eq!(
            line(story.enters(Phase::Undoing, seconds(2))),
            "starting      1 of 2        2.0 s  FAILED"
        );
    }

    #[test]
    fn an_undo_which_nobody_has_planned_counts_its_steps() {
        let mut story = backup();
        story.enters(Phase::Undoing, seconds(0));
        story.finishes(&stop("b1"), true);
        assert_eq!(line(story.ends(seconds(3))), "undoing       1 step        3.0 s");
        assert!(seen(&story, seconds(4)).is_empty());
    }

    #[test]
    fn work_on_a_backup_is_one_bar_for_all_its_archives() {
        let mut story = RunProgress::default();
        story.works("verifying 20261122T030000Z".to_owned(), 4 << 20, seconds(0));
        assert_eq!(seen(&story, seconds(3)), ["verifying 20261122T030000Z  3 s"]);
        story.works_on("b1.data.tar.zst", 1 << 20, seconds(4));
        story.works_on("b2.data.tar.zst", 1 << 20, seconds(4));
        let rows = seen(&story, seconds(4));
        assert_eq!(rows.len(), 2);
        assert!(rows[1].contains("50%") && rows[1].contains("2.0/4.0 MiB"), "{rows:?}");
        story.rests();
        assert!(seen(&story, seconds(5)).is_empty());
    }
}
