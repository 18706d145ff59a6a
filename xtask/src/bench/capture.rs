//! `kbo capture` beside the simplest way to save a topic as a client.

use std::fs::{self, File};
use std::process::Command;
use std::time::Instant;

use anyhow::{Result, ensure};

use super::change::site::{Site, TOPIC, smallest};
use super::kbo::Kbo;
use super::table::{Figure, Table, Wanted};
use super::{files, median, memory};
use crate::lab::Kind;

const PARTITIONS: u32 = 12;
const MANY: u64 = 2000;

pub(super) fn measure(table: &mut Table, gb: u64, pairs: usize) -> Result<()> {
    let site = Site::new(Kind::Docker, &smallest(Kind::Docker, 1), PARTITIONS, 1)?;
    let (kbo, bootstrap) = (Kbo::release(&site.lab)?, site.lab.bootstrap());
    let file = site.lab.dir().join("captured").display().to_string();
    site.produce(gb * 1_000_000_000)?;
    let take_size = || -> Result<u64> {
        let size = fs::metadata(&file)?.len();
        fs::remove_file(&file)?;
        Ok(size)
    };
    let capture = || {
        site.settle()?;
        kbo.seconds(&["capture", "--bootstrap", &bootstrap, &file])
    };
    let kcat = || -> Result<f64> {
        site.settle()?;
        let script = format!("set -o pipefail; kcat -b {bootstrap} -C -e -q -t {TOPIC} -o beginning | zstd -1");
        let (output, begun) = (File::create(&file)?, Instant::now());
        let status = Command::new("bash").args(["-c", &script]).stdout(output).status()?;
        ensure!(status.success(), "`{script}` has failed ({status})");
        Ok(begun.elapsed().as_secs_f64())
    };
    let peak = |what: &str| {
        let peak = kbo.centre_kib.take() as f64 / 1024.0;
        let figure = Figure::new(format!("peak memory of a capture, {what}"), peak, "MiB");
        figure.judged(peak, Wanted::AtMost(memory::CENTRE))
    };

    let mut times = vec![];
    for _ in 0..pairs {
        let (ours, our_size) = (capture()?, take_size()?);
        let (theirs, their_size) = (kcat()?, take_size()?);
        // Otherwise the one that stopped early would win.
        ensure!(
            our_size.abs_diff(their_size) < their_size / 5,
            "kbo has written {our_size} bytes, and kcat {their_size}"
        );
        times.push([ours, theirs]);
    }
    let [ours, theirs] = [0, 1].map(|at: usize| median(times.iter().map(|pair| pair[at]).collect()));
    let what = format!("{gb} GB in {PARTITIONS} partitions");
    let figure = Figure::in_turns(format!("`kbo capture`, {what}"), "`kcat -C -e` into `zstd -1`", &times);
    table.add(figure.judged(theirs / ours, Wanted::AtLeast(1.0)));
    table.add(peak(&what));

    // The large topic stays, so that full buffers add to what the partitions cost.
    files::spread(&site.lab, MANY)?;
    let what = format!("with {MANY} more partitions");
    table.add(Figure::new(format!("`kbo capture`, {what}"), capture()?, "s"));
    table.add(peak(&what));
    Ok(fs::remove_file(&file)?)
}
