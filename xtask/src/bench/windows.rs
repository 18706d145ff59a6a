//! Windows of backups and restores, compared with a plain `kbo restart`: the same order and the same readiness
//! checks.

use anyhow::{Result, bail};

use super::kbo::{Kbo, window};
use super::table::{Figure, Table, Wanted};
use super::{median, ratio};
use crate::lab::{Kind, Lab, Shape};

pub(super) fn backup(kbo: &Kbo, table: &mut Table, what: &str, pairs: usize, limit: f64) -> Result<()> {
    let name = format!("window of a backup / bare restart, {what}");
    pairs_of(kbo, table, name, pairs, limit, &["restart"], &["backup"])
}

pub(super) fn restore(kbo: &Kbo, table: &mut Table, what: &str, pairs: usize) -> Result<()> {
    let name = format!("window of a restore / bare restart, {what}");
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
    let name = format!("window of a topic's restore / restart of its brokers, {what}");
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

/// Values of `--parallel` to compare.
const AT_ONCE: [&str; 2] = ["1", "3"];

/// Measures the window of a backup on clusters with three controllers and the given numbers of brokers. All nodes are
/// containers of one engine.
pub(super) fn by_size(table: &mut Table, sizes: &[u32], pairs: usize) -> Result<()> {
    if pairs == 0 {
        bail!("--pairs must be at least 1");
    }
    for brokers in sizes {
        // One that is up has data, which would be measured too.
        Lab::down(Kind::Docker)?;
        let shape = Shape {
            brokers: *brokers,
            ..Shape::default()
        };
        let lab = Lab::up_as(&shape, None)?;
        let kbo = Kbo::of_the_tests(&lab)?;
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
        let mut windows = AT_ONCE.map(|_| vec![]);
        for _ in 0..pairs {
            for (parallel, windows) in AT_ONCE.into_iter().zip(&mut windows) {
                windows.push(window(&kbo.run(&["backup", "--parallel", parallel])?)?);
            }
        }
        for (parallel, windows) in AT_ONCE.into_iter().zip(windows) {
            let all: Vec<String> = windows.iter().map(|seconds| format!("{seconds:.1} s")).collect();
            table.add(Figure {
                name: format!("window of a backup, {brokers} brokers, parallel = {parallel}"),
                value: median(windows),
                unit: "s",
                wanted: None,
                detail: all.join(", "),
            });
        }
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
    table.add(compared(name, &windows, limit));
    Ok(())
}

pub(super) fn of_services(table: &mut Table, pairs: usize) -> Result<()> {
    let windows = crate::e2e::single::services::windows(pairs)?;
    table.add(compared("window of a backup / bare restart".to_owned(), &windows, 1.05));
    Ok(())
}

/// Each pair has the window of a restart, and that of the run.
fn compared(name: String, pairs: &[[f64; 2]], limit: f64) -> Figure {
    let of = |figure: fn(&[f64; 2]) -> f64| median(pairs.iter().map(figure).collect());
    let (bare, ours, count) = (of(|pair| pair[0]), of(|pair| pair[1]), pairs.len());
    let detail = format!("{ours:.1} s / {bare:.1} s, median of {count} pairs");
    ratio(name, of(|pair| pair[1] / pair[0]), 1.0, Wanted::AtMost(limit), detail)
}
