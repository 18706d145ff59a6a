//! What the proof of a restore costs with many partitions. One broker leads them all, so nothing is asked in parallel, and the restart is
//! as short as it can be.

use std::time::Instant;

use anyhow::{Context, Result};

use super::kbo::{Kbo, phase, window};
use super::table::{Figure, Table, Wanted, median_of};
use super::{files, median};
use crate::lab::{Kind, Lab, Shape};

const PARTITIONS: u64 = 4000;

pub(super) fn measure(table: &mut Table, pairs: usize) -> Result<()> {
    Lab::down(Kind::Docker)?;
    let lab = Lab::up_as(&Shape::small(), None)?;
    let kbo = Kbo::release(&lab)?;
    files::spread(&lab, PARTITIONS)?;
    kbo.run(&["backup", "--cold"])?;
    let (topic, partitions) = (format!("{}-0", files::TOPIC), PARTITIONS.to_string());
    let ask = || {
        let begun = Instant::now();
        lab.client_run(["ends", "--topic", &topic, "--partitions", &partitions])?;
        anyhow::Ok(begun.elapsed().as_secs_f64())
    };
    ask()?;
    let [mut restarts, mut served, mut restores, mut proven, mut rounds] = [const { Vec::new() }; 5];
    for _ in 0..pairs {
        // A broker is ready seconds before it leads all its partitions. The second question shows what the client itself takes.
        let restart = kbo.run(&["restart"])?;
        served.push(window(&restart)? + phase(&restart, "settling")? + ask()? - ask()?);
        restarts.push(window(&restart)?);
        let restore = window(&kbo.run(&["-vv", "restore", "latest", "--yes"])?)?;
        restores.push(restore);
        proven.push(restore + logged("serves the backup")?);
        rounds.push(logged("compared with the backup")?);
    }
    let restart = ("window of a restart", median(restarts));
    let served = ("restart until all are served", median(served));
    for (what, seconds, (peer, theirs), limit) in [
        ("one comparison of the proof", rounds, served, 0.05),
        ("restore until it is proven", proven, served, 1.05),
        ("window of a restore", restores, restart, 1.10),
    ] {
        let (name, seconds) = (format!("{what}, {PARTITIONS} partitions"), median(seconds));
        let figure = Figure::new(name, seconds, "s")
            .beside(peer, theirs)
            .noting(median_of(pairs));
        table.add(figure.judged(seconds / theirs, Wanted::AtMost(limit)));
    }
    Lab::down(Kind::Docker)
}

/// The seconds in kbo's last line with this text.
fn logged(text: &str) -> Result<f64> {
    let log = std::fs::read_to_string(crate::target_dir()?.join("bench.log"))?;
    let (_, rest) = log
        .rsplit_once(&format!("{text} seconds="))
        .context("the log has no proof")?;
    Ok(rest.split_whitespace().next().unwrap_or_default().parse()?)
}
