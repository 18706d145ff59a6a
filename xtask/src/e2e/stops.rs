//! What holds for a stop of combined nodes, whatever runs them.

use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::kbo::Ran;

/// What kbo says if a broker was left without its quorum.
pub(super) const ENDED: &str = "kbo has ended that wait";

/// For all nodes together.
pub(super) const LIMIT: Duration = Duration::from_secs(30);

/// How long a run with `--json` took to stop its nodes. Fails beyond the limit.
pub(super) fn stop_seconds(ran: &Ran) -> Result<f64> {
    let document = ran.document()?;
    let mut phases = document["data"]["phases"].as_array().into_iter().flatten();
    let stopping = phases.find(|phase| phase["phase"] == "stopping");
    let seconds = stopping.and_then(|phase| phase["seconds"].as_f64());
    let seconds = seconds.context("the run has stopped nothing")?;
    ensure!(seconds <= LIMIT.as_secs_f64(), "the stop took {seconds:.1} s");
    Ok(seconds)
}
