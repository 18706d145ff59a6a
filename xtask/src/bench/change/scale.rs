//! Many backups, resets and nodes, and a bucket.

use std::fs;

use anyhow::{Context, Result, ensure};

use super::site::{Site, Store, smallest};
use super::way;
use crate::bench::kbo::Kbo;
use crate::bench::median;
use crate::bench::memory::{AGENT, CENTRE};
use crate::bench::table::{Figure, Wanted};
use crate::lab::{Kind, Shape};
use crate::s3::Running;
use crate::test::benchmark;

pub(super) fn history() -> Result<Vec<Figure>> {
    let site = Site::new(Kind::Docker, &smallest(Kind::Docker, 1), 4, 1)?;
    site.produce(256_000)?;
    let kbo = site.kbo(Store::Repository)?;
    site.instant_backup(&kbo)?;
    let config = fs::read_to_string(&kbo.config)?;
    let with = |count: usize| {
        fs::write(
            &kbo.config,
            format!("{config}\n[retention.instant]\ndays = 0\nkeep_last = {count}\n"),
        )?;
        commands(&site, &kbo, count)
    };
    let (few, many) = (with(10)?, with(2000)?);
    let names = ["`kbo backup --instant` with its rotation", "`kbo list`", "`kbo status`"].into_iter();
    let figures = names.zip(many).zip(few).map(|((name, many), few)| {
        // The first run also catches up with backups that it has not seen being made.
        let first = many[0];
        let [many, few] = [many, few].map(|seconds| median(seconds[1..].to_vec()));
        Figure::new(format!("{name}, 2,000 backups"), many, "s")
            .beside("10 backups", few)
            .noting(format!("{first:.2} s the first time"))
            .judged(many / few, Wanted::AtMost(3.0))
    });
    let prune = kbo.seconds(&["repository", "prune"])?;
    let prune = Figure::new("`kbo repository prune`, 2,000 backups", prune, "s");
    Ok(figures.chain([prune]).collect())
}

/// A test with one producer and its reset move the producer ids by two blocks, and a restore by fifty.
pub(super) fn resets(rounds: u32) -> Result<Figure> {
    let site = Site::new(Kind::Docker, &smallest(Kind::Docker, 1), 4, 1)?;
    site.produce(256_000)?;
    let kbo = site.kbo(Store::Repository)?;
    kbo.run(&["backup", "--name", "seeded"])?;
    let resets = |count| {
        let seconds = (0..count).map(|_| site.produce(10_000).and_then(|()| kbo.seconds(&["reset", "seeded"])));
        seconds.collect::<Result<_>>().map(median)
    };
    let early = resets(3).and_then(|_| resets(rounds))?;
    (0..20).try_for_each(|_| kbo.run(&["restore", "seeded", "--yes"]).map(drop))?;
    let late = resets(rounds)?;
    let figure = Figure::new("a reset with the producer ids of the 500th", late, "s").beside("the fifth", early);
    Ok(figure.judged(late / early, Wanted::AtMost(1.1)))
}

/// Fills the repository up to `count` backups, and returns the seconds of four backups, listings and queries of the status.
fn commands(site: &Site, kbo: &Kbo, count: usize) -> Result<[Vec<f64>; 3]> {
    crate::say(&format!("bench: filling the repository up to {count} backups"));
    let listed = |list: &serde_json::Value| list["data"].as_array().map_or(0, Vec::len);
    // This is not timed, so the build of the tests will do.
    let filled = benchmark("repository", &["--workspace", "--all-features"])?
        .arg("--fill")
        .arg(&kbo.config)
        .arg((count - listed(&kbo.run(&["list"])?)).to_string())
        .status();
    ensure!(
        filled.context("cannot run the benchmark")?.success(),
        "cannot fill the repository"
    );
    let [mut backups, mut lists, mut statuses] = [const { Vec::new() }; 3];
    for _ in 0..4 {
        backups.push(site.instant_backup(kbo)?.seconds);
        let (list, usage) = kbo.measure(&["list"])?;
        let left = listed(&list);
        ensure!(left == count, "the rotation has left {left} backups instead of {count}");
        lists.push(usage.seconds);
        statuses.push(kbo.seconds(&["status"])?);
    }
    Ok([backups, lists, statuses])
}

pub(super) fn bucket(path: Kind) -> Result<Vec<Figure>> {
    let site = Site::new(path, &smallest(path, 3), 4, 3)?;
    site.produce(1_000_000_000)?;
    let server = Running::start(&site.folder("server")?)?;
    memory(&site, &[Store::Bucket(&server)])
}

/// Each broker has records of its own, so all of them send at once.
pub(super) fn nodes(path: Kind) -> Result<Vec<Figure>> {
    let shape = Shape::crowd();
    let site = Site::new(path, &shape, shape.brokers, 1)?;
    site.produce(u64::from(shape.brokers) * 200_000_000)?;
    memory(&site, &[Store::Repository, Store::Archives])
}

/// The memory of a first backup, and of its restore onto empty brokers. The cluster stays down, which saves its starts.
fn memory(site: &Site, stores: &[Store<'_>]) -> Result<Vec<Figure>> {
    let kbos = stores
        .iter()
        .map(|store| site.kbo(*store))
        .collect::<Result<Vec<_>>>()?;
    kbos[0].run(&["stop"])?;
    let data = site.bytes()?;
    let backups = kbos
        .iter()
        .map(|kbo| site.measure(kbo, &["backup", "--cold"]))
        .collect::<Result<Vec<_>>>()?;
    let mut figures = vec![];
    for ((store, kbo), backup) in stores.iter().zip(&kbos).zip(backups) {
        site.lab.brokers().try_for_each(|node| site.lab.wipe_data(&node.name))?;
        let restore = site.restore(kbo, &["restore", "latest", "--yes"], data)?;
        let setting = format!(
            "{} nodes, {}, {}",
            site.lab.nodes().len(),
            way(site.lab.kind()),
            store.name()
        );
        if let kib @ 1.. = backup.ssh_kib.max(restore.ssh_kib) {
            let name = format!("memory of all `ssh` processes: {setting}");
            figures.push(Figure::new(name, kib as f64 / 1024.0, "MiB").noting("without their shared code".to_owned()));
        }
        for (at, (whose, most)) in [("kbo and its store's process", CENTRE), ("an agent", AGENT)]
            .into_iter()
            .enumerate()
        {
            let [backup, restore] = [backup, restore].map(|usage| usage.memory()[at]);
            let (peak, mb) = (backup.max(restore), data / 1_000_000);
            let detail = format!("backup {backup:.0} MiB, restore {restore:.0} MiB, {mb} MB of data");
            let figure = Figure::new(format!("memory of {whose}: {setting}"), peak, "MiB").noting(detail);
            figures.push(figure.judged(peak, Wanted::AtMost(most)));
        }
    }
    Ok(figures)
}
