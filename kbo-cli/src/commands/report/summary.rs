//! The report as a few lines for a terminal.

use kbo_core::text::{ago, clip, human, one_line};

use super::runs::{Unit, typical};
use super::{Report, counted};
use crate::output;
use crate::paint::Tone;

/// How many topics and failures are named.
const SHOWN: usize = 3;

pub(super) fn show(report: &Report) {
    let now = report.generated;
    if let Some(protected) = &report.protected {
        let (age, size) = (ago(protected.created, now), human(protected.raw_bytes));
        plain("last good backup", &format!("{}, {age}, {size}", protected.id));
        plain("it holds", &protected.extent());
        if let Some(paths) = protected.left_out() {
            line("left out", Tone::Warning, &paths);
        }
        let largest = protected.topics.iter().flatten().take(SHOWN);
        let largest: Vec<String> = largest
            .map(|topic| format!("{} ({})", topic.name, human(topic.bytes)))
            .collect();
        if !largest.is_empty() {
            plain("largest topics", &largest.join(", "));
        }
    }
    let (all, raw) = (counted(report.backups.len(), "backup"), human(report.space.raw_bytes));
    let stored = report
        .space
        .stored_bytes
        .map_or_else(|| "an unknown size".to_owned(), human);
    plain("kept", &format!("{all} of {raw}, stored in {stored}"));
    if let Some(text) = typical(&report.pauses.windows_seconds, Unit::Seconds) {
        plain("cluster down", &text);
    }
    if let Some(text) = typical(&report.pauses.freezes_ms, Unit::Milliseconds) {
        plain("cluster frozen", &text);
    }
    match report.rehearsals.first() {
        Some(last) => line("last rehearsed", last.tone(), &last.summary(now)),
        None => plain("last rehearsed", "never"),
    }
    if let Some(second) = &report.second {
        plain("copies", &second.summary());
    }
    for failure in report.failures.iter().take(SHOWN) {
        let why = clip(failure.reasons.first().map_or("", String::as_str), 200);
        let (times, last) = (counted(failure.times, "time"), ago(failure.last, now));
        plain("not done", &format!("{} {times}, last {last}: {why}", failure.title()));
    }
    for concern in &report.verdict.concerns {
        line("concern", Tone::Warning, concern);
    }
}

fn plain(label: &str, text: &str) {
    line(label, Tone::Plain, text);
}

fn line(label: &str, tone: Tone, text: &str) {
    output::spans(&[
        (Tone::Plain, format!("{label:20}")),
        (tone, one_line(text).into_owned()),
    ]);
}
