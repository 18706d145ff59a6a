//! `cargo xtask demo`: a real cluster, a backup, a disaster, a restore and the proof that all data are back.
//!
//! It starts one controller and one broker. In the shell of `cargo xtask lab up docker` it uses those six nodes.

use std::io::IsTerminal;
use std::process::ExitCode;
use std::time::Instant;

use anyhow::{Context, Result, bail};
use serde_json::Value;

use crate::e2e::{World, data};
use crate::lab::{self, Kind, Lab, Shape};
use crate::{print, test};

/// `cargo xtask demo ...`
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Open the lab's shell afterwards, with the cluster running
    #[arg(long)]
    keep: bool,
}

/// Runs the demo.
///
/// # Errors
///
/// Fails if the cluster does not start, or if data differ after the restore.
pub fn run(args: &Args) -> Result<ExitCode> {
    let begun = Instant::now();
    let proof = show()?;
    print(&format!("\nDone in {} s.", begun.elapsed().as_secs()));
    step("What kbo itself has proven, as after every restore");
    print(&proof);
    if args.keep {
        lab::open_shell()
    } else {
        Ok(ExitCode::SUCCESS)
    }
}

fn step(text: &str) {
    let (bold, plain) = if std::io::stdout().is_terminal() {
        ("\x1b[1m", "\x1b[0m")
    } else {
        ("", "")
    };
    print(&format!("\n{bold}== {text}{plain}"));
}

/// Returns the line of the proof.
fn show() -> Result<String> {
    step("Building kbo, and starting a Kafka cluster in Docker (takes some minutes the first time)");
    // The lab mostly waits for downloads.
    let (program, lab) = std::thread::scope(|scope| {
        let program = scope.spawn(test::kbo_for_demo);
        let lab = Lab::up_in(Kind::Docker, &Shape::small());
        (program.join(), lab)
    });
    let (program, lab) = (program.ok().context("the build has panicked")??, lab?);
    print(&format!("Kafka {} is up at {}", lab.kafka_version(), lab.bootstrap()));
    let world = World::new(lab, program)?;
    let shown = act(&world);
    if shown.is_err() {
        // kbo's own output is the best clue to the cause.
        print(&world.kbo.output_since(0));
    }
    shown
}

/// Everything from writing the records to the proof, whose line it returns.
fn act(world: &World) -> Result<String> {
    step(
        "Writing records: plain, gzip, snappy, lz4, zstd, compacted and transactional; committing offsets for two groups",
    );
    data::seed(&world.lab)?;
    let before = data::digest(&world.lab)?;
    table(&world.lab)?;

    step("kbo backup --cold: stop, snapshot, start; archive while the cluster runs again");
    let backup = world.kbo.json(&["backup", "--cold"])?;
    let id = backup["id"].as_str().context("the backup has no id")?.to_owned();
    let down_for_backup = window(&backup)?;
    print(&format!(
        "Backup {id}: {} of data in {} of archives; the cluster was down for {down_for_backup:.1} s",
        megabytes(&backup["data"]["raw_bytes"]),
        megabytes(&backup["data"]["stored_bytes"])
    ));
    print(world.kbo.expect(0, &["verify", &id])?.stdout.trim_end());

    let broker = world.broker(2);
    step(&format!(
        "A disaster: the topic \"plain\" is deleted, and the disk of {broker} is wiped"
    ));
    world.lab.client_run(["delete", "--topic", "plain"])?;
    print(&format!("Topics now: {}", topics(&world.lab)?.join(", ")));
    world.lab.stop(&broker)?;
    world.lab.wipe_data(&broker)?;
    print(&format!("Files on {broker}: {}", world.lab.list_data(&broker)?.len()));
    world.lab.start(&broker)?;

    step("kbo restore: stage and verify beside the live data; then stop, swap, start");
    let restore = world.kbo.json(&["restore", &id, "--yes"])?;
    let down_for_restore = window(&restore)?;
    print(&format!("Restored; the cluster was down for {down_for_restore:.1} s"));

    step(
        "Proof: read back every record (partition, offset, key, value, timestamp, headers) and the offsets of every group",
    );
    world.lab.wait_ready(std::time::Duration::from_secs(120))?;
    data::unchanged(&world.lab, &before).context("records differ from those before the disaster")?;
    table(&world.lab)?;
    print("All records and offsets are the same as before the disaster.");
    print(&format!(
        "Downtime: {down_for_backup:.1} s for the backup, {down_for_restore:.1} s for the restore. An ordered restart takes as long."
    ));
    if world.lab.list_data(&broker)?.is_empty() {
        bail!("{broker} is still empty");
    }
    let verdict = restore["data"]["verdict"].as_str().unwrap_or_default();
    let proof = verdict
        .split(';')
        .next()
        .filter(|proof| proof.starts_with("restored and served"));
    Ok(proof
        .with_context(|| format!("the restore is not proven: {verdict}"))?
        .to_owned())
}

fn window(report: &Value) -> Result<f64> {
    report["data"]["window_seconds"]
        .as_f64()
        .context("the report has no window")
}

fn megabytes(bytes: &Value) -> String {
    format!("{} MB", bytes.as_u64().unwrap_or(0) / 1_000_000)
}

fn topics(lab: &Lab) -> Result<Vec<String>> {
    let list = lab.client_run(["list"])?;
    let topics = list["topics"].as_object().context("the client lists no topics")?;
    Ok(topics.keys().cloned().collect())
}

/// Prints the record count and the start of the hash of each topic, and the offsets of each group.
fn table(lab: &Lab) -> Result<()> {
    let digest = lab.client_run([&["digest", "--topic"][..], &data::TOPICS].concat())?;
    for topic in data::TOPICS {
        let found = &digest["topics"][topic]["read_committed"];
        let hash = found["latest_sha256"]
            .as_str()
            .or(found["sha256"].as_str())
            .unwrap_or_default();
        print(&format!(
            "  {topic:<14} {:>7} records   sha256 {}...",
            found["count"].as_u64().unwrap_or(0),
            &hash[..hash.len().min(16)]
        ));
    }
    for (group, offsets) in digest["groups"].as_object().into_iter().flatten() {
        print(&format!("  group {group:<12} {offsets}"));
    }
    Ok(())
}
