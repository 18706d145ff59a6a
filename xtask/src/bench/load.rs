//! Brokers with very many files or partitions: what a backup, its verification and its restore take.

use std::process::ExitCode;

use anyhow::{Context, Result, ensure};

use super::files;
use super::kbo::{Kbo, phase, window};
use crate::lab::{Kind, Lab};
use crate::{print, reliability};

/// `cargo xtask bench load ...`
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Files on one broker; 0 skips this part
    #[arg(long, default_value_t = 100_000)]
    files: u64,
    /// Partitions per broker; 0 skips this part
    #[arg(long, default_value_t = 2000)]
    partitions: u64,
}

const HEAD: &str = "| A broker has | Window of a backup | Of that, the snapshot | Archiving | `verify --deep` | `kbo topics` | \
                    Window of a restore | Of that, the swap | Memory of an agent | Memory of kbo |";

pub(super) fn run(args: &Args) -> Result<ExitCode> {
    let mut rows = vec![];
    if args.partitions > 0 {
        measure(&mut rows, |lab| {
            files::spread(lab, args.partitions).map(|()| format!("{} partitions", args.partitions))
        })?;
    }
    if args.files > 0 {
        measure(&mut rows, |lab| many_files(lab, args.files))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// A broker keeps every segment open, and 25,000 exceed the limit of many machines. So Kafka writes a twentieth of the files. The
/// others are small ones in its partitions' directories, which Kafka ignores and kbo copies.
fn many_files(lab: &Lab, wanted: u64) -> Result<String> {
    let of_kafka = files::fill(lab, wanted / 20)?;
    let broker = &lab.brokers().next().context("the lab has no broker")?.name;
    let each = wanted.saturating_sub(of_kafka as u64).div_ceil(files::PARTITIONS);
    let script = format!(
        "for dir in /data/cluster/data/{}-*; do for n in $(seq {each}); do echo $n > $dir/extra-$n; done; done",
        files::TOPIC
    );
    let padded = lab.exec(broker, &["sh", "-ec", &script])?;
    ensure!(
        padded.status.success(),
        "cannot add files on {broker}: {}",
        padded.stderr
    );
    Ok(format!(
        "{} files, {of_kafka} of them Kafka's",
        lab.count_files(broker)?
    ))
}

/// Adds a row for a new cluster, and records all rows. `fill` gives it its data, and says what they are.
fn measure(rows: &mut Vec<String>, fill: impl FnOnce(&Lab) -> Result<String>) -> Result<()> {
    Lab::down(Kind::Ssh)?;
    let lab = Lab::up(Kind::Ssh)?;
    let kbo = Kbo::release(&lab)?;
    let what = fill(&lab)?;
    let backup = kbo.run(&["backup", "--cold"])?;
    let (verify, topics) = (kbo.seconds(&["verify", "latest", "--deep"])?, kbo.seconds(&["topics"])?);
    let restore = kbo.run(&["restore", "latest", "--yes"])?;
    let seconds = [
        window(&backup)?,
        phase(&backup, "snapshotting")?,
        phase(&backup, "archiving")?,
        verify,
        topics,
        window(&restore)?,
        phase(&restore, "swapping")?,
    ];
    let row = format!(
        "| {what} | {} | {} MiB | {} MiB |",
        seconds.map(|seconds| format!("{seconds:.1} s")).join(" | "),
        kbo.agent_kib.get() / 1024,
        kbo.centre_kib.get() / 1024
    );
    print(&format!("{HEAD}\n{row}"));
    rows.push(row);
    reliability::record_figures("bench load", &reliability::table(HEAD, rows))?;
    Lab::down(Kind::Ssh)
}
