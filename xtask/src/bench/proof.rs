//! What the proof of a restore costs with many partitions. One broker leads them all, so nothing is asked in parallel, and the restart is
//! as short as it can be.

use anyhow::{Context, Result};

use super::kbo::{Kbo, window};
use super::table::{Table, Wanted};
use super::{files, median, ratio};
use crate::lab::{Kind, Lab, Shape};

const PARTITIONS: u64 = 4000;

pub(super) fn measure(table: &mut Table, pairs: usize) -> Result<()> {
    Lab::down(Kind::Docker)?;
    let lab = Lab::up_as(&Shape::small(), None)?;
    let kbo = Kbo::release(&lab)?;
    files::spread(&lab, PARTITIONS)?;
    kbo.run(&["backup"])?;
    let (mut restarts, mut restores, mut proofs) = (vec![], vec![], vec![]);
    for _ in 0..pairs {
        restarts.push(window(&kbo.run(&["restart"])?)?);
        restores.push(window(&kbo.run(&["-v", "restore", "latest", "--yes"])?)?);
        let log = std::fs::read_to_string(crate::target_dir()?.join("bench.log"))?;
        let (_, rest) = log
            .rsplit_once("serves the backup seconds=")
            .context("the log has no proof")?;
        proofs.push(rest.split_whitespace().next().unwrap_or_default().parse()?);
    }
    let restart = median(restarts);
    for (what, seconds, limit) in [("proof", median(proofs), 0.05), ("window", median(restores), 1.10)] {
        let name = format!("{what} of a restore / window of a restart, {PARTITIONS} partitions");
        let detail = format!("{seconds:.2} s / {restart:.1} s, median of {pairs} pairs");
        table.add(ratio(name, seconds, restart, Wanted::AtMost(limit), detail));
    }
    Lab::down(Kind::Docker)
}
