//! The restore of an instant backup beside that of a cold one, and beside a restart. Few nodes show best what it costs: with many, their
//! starts take long enough to hide it.

use anyhow::{Context, Result};

use super::kbo::Kbo;
use super::table::{Figure, Table, Wanted};
use super::{files, median};
use crate::e2e::WHOLE;
use crate::lab::{Kind, Lab, Shape};

const PARTITIONS: u64 = 25;

/// How many times as long as a restart the restore may take.
const MOST: f64 = 1.4;

pub(super) fn measure(table: &mut Table, pairs: usize) -> Result<()> {
    for (what, shape) in [
        ("one combined node", Shape::small()),
        ("three combined nodes", Shape::default()),
    ] {
        // What lies in a cluster that is up would be measured too.
        Lab::down(Kind::Docker)?;
        let lab = Lab::up_as(
            &Shape {
                combined: true,
                ..shape
            },
            None,
        )?;
        let kbo = Kbo::release(&lab)?;
        files::spread(&lab, PARTITIONS)?;
        // No command is to pay for replicas that still catch up after the one before it.
        let run = |args: &[&str]| lab.wait_ready(WHOLE).and_then(|()| kbo.measure(args));
        let back_up = |mode: &str| -> Result<String> {
            let (report, _) = run(&["backup", mode])?;
            Ok(report["id"].as_str().context("kbo reported no backup")?.to_owned())
        };
        let (cold, instant) = (back_up("--cold")?, back_up("--instant")?);
        let seconds = |args: &[&str]| run(args).map(|(_, usage)| usage.seconds);
        let restore = |id: &str| seconds(&["restore", id, "--yes"]);
        let times = (0..pairs).map(|_| Ok([restore(&instant)?, restore(&cold)?, seconds(&["restart"])?]));
        let times = times.collect::<Result<Vec<_>>>()?;
        for (at, peer, wanted) in [
            (1, "restore of a cold backup", None),
            (2, "restart", Some(Wanted::AtMost(MOST))),
        ] {
            let pairs = Vec::from_iter(times.iter().map(|turn| [turn[0], turn[at]]));
            let ratio = median(pairs.iter().map(|[ours, theirs]| ours / theirs).collect());
            let figure = Figure::in_turns(format!("restore of an instant backup, {what}"), peer, &pairs);
            table.add(figure.judged(ratio, wanted));
        }
    }
    Lab::down(Kind::Docker)
}
