//! Windows of backups and restores, compared with a plain `kbo restart`: the same order and the same readiness
//! checks.

use anyhow::Result;

use super::kbo::{Kbo, window};
use super::median;
use super::table::{Figure, Table, Wanted, median_of};
use crate::lab::{Kind, Lab, Shape};

const RESTART: &str = "`kbo restart`";

pub(super) fn backup(kbo: &Kbo, table: &mut Table, what: &str, pairs: usize, limit: f64) -> Result<()> {
    let name = format!("window of a cold backup, {what}");
    pairs_of(kbo, table, name, pairs, limit, &["restart"], &["backup", "--cold"])
}

pub(super) fn restore(kbo: &Kbo, table: &mut Table, what: &str, pairs: usize) -> Result<()> {
    let name = format!("window of a restore, {what}");
    pairs_of(
        kbo,
        table,
        name,
        pairs,
        1.10,
        &["restart"],
        &["restore", "latest", "--yes"],
    )
}

/// A restore of the topic `bench`, which all brokers hold, compared with their restart. The controllers stay up in both.
pub(super) fn topic(lab: &Lab, kbo: &Kbo, table: &mut Table, what: &str, pairs: usize) -> Result<()> {
    let name = format!("window of a topic's restore, {what}");
    let mut restart = vec!["restart"];
    restart.extend(lab.brokers().map(|node| node.name.as_str()));
    pairs_of(
        kbo,
        table,
        name,
        pairs,
        1.10,
        &restart,
        &["restore", "latest", "--topic", "bench", "--yes"],
    )
}

/// Measures the window of a backup on clusters with three controllers and the given numbers of brokers. All nodes are
/// containers of one engine.
pub(super) fn by_size(table: &mut Table, sizes: &[u32], pairs: usize) -> Result<()> {
    for brokers in sizes {
        // One that is up has data, which would be measured too.
        Lab::down(Kind::Docker)?;
        let shape = Shape {
            brokers: *brokers,
            ..Shape::default()
        };
        let lab = Lab::up_as(&shape, None)?;
        let kbo = Kbo::release(&lab)?;
        // Give every broker some partitions to lead, because handing them over is part of a stop.
        let partitions = (brokers * 4).to_string();
        lab.client_run(["create", "--topic", "bench", "--partitions", &partitions])?;
        lab.client_run([
            "produce",
            "--topic",
            "bench",
            "--bytes",
            "100000000",
            "--size",
            "1000",
            "--seed",
            "1",
        ])?;
        kbo.run(&["restart"])?;
        let backup = |parallel: &str| window(&kbo.run(&["backup", "--cold", "--parallel", parallel])?);
        let windows = (0..pairs).map(|_| Ok([backup("3")?, backup("1")?]));
        let windows = windows.collect::<Result<Vec<_>>>()?;
        let name = format!("window of a cold backup with `--parallel 3`, {brokers} brokers");
        table.add(Figure::in_turns(name, "`--parallel 1`", &windows));
    }
    Lab::down(Kind::Docker)
}

/// Alternates between a restart and a run of `args`. Records the median of the ratios.
fn pairs_of(
    kbo: &Kbo,
    table: &mut Table,
    name: String,
    pairs: usize,
    limit: f64,
    restart: &[&str],
    args: &[&str],
) -> Result<()> {
    // The first restart after the load also has to finish the work that the load caused. It is a warm-up and does not
    // count.
    kbo.run(&["restart"])?;
    let mut windows = vec![];
    for _ in 0..pairs {
        let restart = window(&kbo.run(restart)?)?;
        let run = window(&kbo.run(args)?)?;
        crate::say(&format!("bench: {name}: {run:.1} s / {restart:.1} s"));
        windows.push([restart, run]);
    }
    let peer = if restart.len() > 1 {
        "`kbo restart` of its brokers"
    } else {
        RESTART
    };
    table.add(compared(name, peer, &windows, limit));
    Ok(())
}

pub(super) fn of_services(table: &mut Table, pairs: usize) -> Result<()> {
    let windows = crate::e2e::single::services::windows(pairs)?;
    table.add(compared("window of a cold backup".to_owned(), RESTART, &windows, 1.05));
    Ok(())
}

pub(super) fn of_pods(table: &mut Table, pairs: usize) -> Result<()> {
    let timing = crate::lab::with_engine(|| crate::e2e::kubernetes::timing::measure(pairs))?;
    table.add(compared(
        "window of a cold backup".to_owned(),
        "deleting the pods",
        &timing.windows,
        1.1,
    ));
    table.add(compared(
        "the same window".to_owned(),
        "deleting them, and holding each until all have ended",
        &timing.held,
        1.1,
    ));
    let [theirs, ours] = [0, 1].map(|at| median(timing.rates.iter().map(|pair| pair[at]).collect()));
    table.add(
        Figure::new("archiving, all nodes together", ours, "MB/s")
            .beside("`kubectl exec … tar`", theirs)
            .noting(median_of(pairs)),
    );
    table.add(Figure::new(
        "`kbo status`, with the search for pods and three Jobs",
        timing.status_seconds,
        "s",
    ));
    Ok(())
}

/// Each pair has the window of a restart, and that of the run.
fn compared(name: String, peer: &str, pairs: &[[f64; 2]], limit: f64) -> Figure {
    let of = |figure: fn(&[f64; 2]) -> f64| median(pairs.iter().map(figure).collect());
    let ratio = of(|pair| pair[1] / pair[0]);
    Figure::new(name, of(|pair| pair[1]), "s")
        .beside(peer, of(|pair| pair[0]))
        .noting(format!("ratio {ratio:.2}, {}", median_of(pairs.len())))
        .judged(ratio, Wanted::AtMost(limit))
}
