//! Why a run did not succeed, in a size that its record can hold.

use kbo_core::preflight::Severity;
use kbo_core::text::{clip, counted};

use crate::{Outcome, Report};

/// A hundred records share one file of limited size, and a cluster can have a finding for each partition.
const MOST: usize = 20;
const LONGEST: usize = 400;

/// The refusals of preflight, or else the first error. Empty for a run that succeeded.
pub(super) fn of(outcome: Outcome, verdict: &str, report: Option<&Report>) -> Vec<String> {
    if outcome.is_done() {
        return vec![];
    }
    let findings = report.iter().flat_map(|report| &report.findings);
    let refusals = findings.filter(|finding| finding.severity == Severity::Refusal);
    let mut reasons: Vec<String> = refusals.map(ToString::to_string).collect();
    if reasons.is_empty() {
        let first = report.and_then(|report| report.failures.first());
        reasons.push(first.map_or_else(|| verdict.to_owned(), ToString::to_string));
    }
    bounded(reasons)
}

/// The verdict of a run as hooks and records get it. For a refusal it includes the first reason.
pub(crate) fn verdict(report: &Report) -> String {
    let (verdict, findings) = (&report.verdict, report.findings.iter());
    let mut refusals = findings.filter(|finding| finding.severity == Severity::Refusal);
    match (report.outcome, refusals.next(), refusals.count()) {
        (Outcome::Refused, Some(first), 0) => format!("{verdict}: {first}"),
        (Outcome::Refused, Some(first), more) => {
            format!("{verdict}: {first}; and {} above", counted(more, "more reason"))
        }
        _ => verdict.clone(),
    }
}

/// The beginnings of the first texts, and how many more there are.
pub(super) fn bounded(texts: Vec<String>) -> Vec<String> {
    let more = (texts.len() > MOST).then(|| format!("and {} more", texts.len() - MOST));
    let first = texts.iter().take(MOST).map(|text| clip(text, LONGEST).into_owned());
    first.chain(more).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_long_reasons_are_cut_and_counted() {
        let kept = bounded(vec!["ä".repeat(5000); 1000]);
        assert_eq!((kept.len(), kept[MOST].as_str()), (MOST + 1, "and 980 more"));
        assert!(kept.iter().all(|text| text.chars().count() <= LONGEST + 3));
        assert_eq!(bounded(vec!["short".to_owned(); MOST]), ["short"; MOST]);
    }
}
