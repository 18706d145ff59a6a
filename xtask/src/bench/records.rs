//! `kbo cat` of one partition, and `kbo replay` compared with Kafka's own benchmark of its producer.

use std::time::Instant;

use anyhow::{Context, Result};

use super::kbo::Kbo;
use super::median;
use super::table::{Figure, Table, Wanted};
use crate::lab::{Kind, Lab};

const COPY: &str = "bench-replayed";

/// The settings of kbo's producer, for a topic that is not compressed.
const SETTINGS: [&str; 4] = [
    "acks=all",
    "enable.idempotence=true",
    "batch.size=943713",
    "linger.ms=5",
];

/// Measures on the Docker cluster, and takes it down.
pub(super) fn measure(table: &mut Table, gb: u64, pairs: usize) -> Result<()> {
    let lab = Lab::up(Kind::Docker)?;
    let kbo = Kbo::release(&lab)?;
    lab.client_run(["create", "--topic", "bench", "--partitions", "6"])?;
    lab.client_run([
        "produce",
        "--topic",
        "bench",
        "--size",
        "1000",
        "--records",
        &(gb * 1_000_000).to_string(),
    ])?;
    kbo.run(&["backup", "--cold"])?;
    let what = format!("{gb} GB a broker");
    cat(&kbo, table, &what, pairs)?;
    replay(&lab, &kbo, table, &what, pairs)?;
    super::drill::measure(&kbo, table, &what)?;
    super::windows::topic(&lab, &kbo, table, &what, pairs)?;
    Lab::down(Kind::Docker)
}

fn cat(kbo: &Kbo, table: &mut Table, what: &str, pairs: usize) -> Result<()> {
    let seconds = |partition: &str| -> Result<f64> {
        let begun = Instant::now();
        // Every record is read, and none is printed.
        kbo.run(&["cat", "latest", "bench", "--key", "none", "--partition", partition])?;
        Ok(begun.elapsed().as_secs_f64())
    };
    let times = (0..pairs).map(|_| Ok((seconds("5")?, seconds("0")?)));
    let (last, first) = times.collect::<Result<(Vec<_>, Vec<_>)>>()?;
    let (last, first) = (median(last), median(first));
    let figure =
        Figure::new(format!("`kbo cat` of the last partition, {what}"), last, "s").beside("the first partition", first);
    table.add(figure.judged(last / first, Wanted::AtMost(1.25)));
    Ok(())
}

fn replay(lab: &Lab, kbo: &Kbo, table: &mut Table, what: &str, pairs: usize) -> Result<()> {
    // A replay has a memory limit of its own.
    let of_other_runs = kbo.centre_kib.take();
    let (mut ours, mut theirs) = (vec![], vec![]);
    for _ in 0..pairs {
        let begun = Instant::now();
        let report = kbo.run(&["replay", "latest", "--topic", "bench", "--to", COPY])?;
        ours.push(begun.elapsed().as_secs_f64());
        let records = report["data"]["records"].to_string();
        lab.client_run(["delete", "--topic", COPY])?;
        lab.client_run(["create", "--topic", COPY, "--partitions", "6"])?;
        let test = [
            "perf-test",
            "--topic",
            COPY,
            "--records",
            &records,
            "--size",
            "1000",
            "--settings",
        ];
        let tested = lab.client_run(test.into_iter().chain(SETTINGS))?;
        theirs.push(tested["seconds"].as_f64().context("the client reported no time")?);
        lab.client_run(["delete", "--topic", COPY])?;
    }
    let (ours, theirs) = (median(ours), median(theirs));
    let figure = Figure::new(format!("`kbo replay`, {what}"), ours, "s").beside("`kafka-producer-perf-test`", theirs);
    table.add(figure.judged(theirs / ours, Wanted::AtLeast(0.8)));
    let peak = kbo.centre_kib.replace(of_other_runs) as f64 / 1024.0;
    let figure = Figure::new(format!("peak memory of a replay, {what}"), peak, "MiB");
    table.add(figure.judged(peak, Wanted::AtMost(256.0)));
    Ok(())
}
