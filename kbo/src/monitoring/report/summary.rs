//! The report as a few lines for a terminal.

use kbo_core::text::{ago, clip, counted_with_commas, human, one_line};

use super::runs::{Unit, typical};
use super::{Level, ProtectionReport};

/// How many topics and failures are named.
const SHOWN: usize = 3;

/// A line of [`ProtectionReport::summary`].
#[derive(Debug)]
#[non_exhaustive]
pub struct SummaryLine {
    /// What it is about, in fewer than 20 characters.
    pub label: &'static str,
    /// What it means for the cluster; `None` for a plain fact.
    pub level: Option<Level>,
    /// Without line breaks and control characters.
    pub text: String,
}

impl ProtectionReport {
    /// The report in a few lines, without its verdict.
    #[doc(hidden)]
    pub fn summary(&self) -> Vec<SummaryLine> {
        let mut lines = vec![];
        let mut line = |label, level, text: &str| {
            let text = one_line(text).into_owned();
            lines.push(SummaryLine { label, level, text });
        };
        let now = self.generated;
        if let Some(protected) = &self.protected {
            let (age, size) = (ago(protected.created, now), human(protected.raw_bytes));
            line("last good backup", None, &format!("{}, {age}, {size}", protected.id));
            line("it holds", None, &protected.extent());
            if let Some(list) = protected.companion_list() {
                line("companions", None, &list);
            }
            if let Some(paths) = protected.left_out() {
                line("left out", Some(Level::Attention), &paths);
            }
            let largest = protected.topics.iter().flatten().take(SHOWN);
            let largest: Vec<String> = largest
                .map(|topic| format!("{} ({})", topic.name, human(topic.bytes)))
                .collect();
            if !largest.is_empty() {
                line("largest topics", None, &largest.join(", "));
            }
        }
        let (all, raw) = (
            counted_with_commas(self.backups.len(), "backup"),
            human(self.space.raw_bytes),
        );
        let stored = self
            .space
            .stored_bytes
            .map_or_else(|| "an unknown size".to_owned(), human);
        line("kept", None, &format!("{all} of {raw}, stored in {stored}"));
        if let Some(text) = typical(&self.pauses.windows_seconds, Unit::Seconds) {
            line("cluster down", None, &text);
        }
        if let Some(text) = typical(&self.pauses.freezes_ms, Unit::Milliseconds) {
            line("cluster frozen", None, &text);
        }
        match self.rehearsals.first() {
            Some(last) if last.passed => line("last rehearsed", Some(Level::Protected), &last.summary(now)),
            Some(last) => line("last rehearsed", Some(Level::AtRisk), &last.summary(now)),
            None => line("last rehearsed", None, "never"),
        }
        if let Some(second) = &self.second {
            line("copies", None, &second.summary());
        }
        for failure in self.failures.iter().take(SHOWN) {
            let why = clip(failure.reasons.first().map_or("", String::as_str), 200);
            let (times, last) = (counted_with_commas(failure.times, "time"), ago(failure.last, now));
            line(
                "not done",
                None,
                &format!("{} {times}, last {last}: {why}", failure.title()),
            );
        }
        for concern in &self.verdict.concerns {
            line("concern", Some(Level::Attention), concern);
        }
        lines
    }
}
