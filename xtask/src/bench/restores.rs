//! The restore of an instant backup beside that of a cold one. After an instant backup a broker has to wait until its old session has
//! ended. Few nodes show that best: with many, their starts take long enough to hide it.

use anyhow::{Context, Result};

use super::files;
use super::kbo::Kbo;
use super::table::{Figure, Table};
use crate::e2e::WHOLE;
use crate::lab::{Kind, Lab, Shape};

const PARTITIONS: u64 = 25;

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
        let restore = |id: &str| run(&["restore", id, "--yes"]).map(|(_, usage)| usage.seconds);
        let times = (0..pairs).map(|_| Ok([restore(&instant)?, restore(&cold)?]));
        let times = times.collect::<Result<Vec<_>>>()?;
        let name = format!("restore of an instant backup, {what}");
        table.add(Figure::in_turns(name, "restore of a cold backup", &times));
    }
    Lab::down(Kind::Docker)
}
