//! Archiving, verifying and unpacking on this machine, compared with tar and zstd. Runs the benchmark of kbo-node
//! and parses its output.

use anyhow::{Context, Result, bail};
use serde_json::Value;

use super::table::{Figure, Table, Wanted};

const UNTAR: &str = "`zstd -d \\| tar -x`";

/// The step as the benchmark names it, as the page does, its peer, and the least ratio of their rates.
const FIGURES: [(&str, &str, &str, f64); 3] = [
    ("archive", "writing an archive", "`tar \\| zstd -1`", 0.9),
    ("verify", "verifying an archive", UNTAR, 0.8),
    ("unpack", "unpacking an archive", UNTAR, 0.8),
];

pub(super) fn measure(table: &mut Table) -> Result<()> {
    crate::say("bench: archiving on this machine (cargo bench -p kbo-node)");
    let output = super::cargo_bench("archive")?
        .stderr(std::process::Stdio::inherit())
        .output()
        .context("cannot run cargo bench")?;
    if !output.status.success() {
        bail!("cargo bench -p kbo-node failed ({})", output.status);
    }
    let text = String::from_utf8_lossy(&output.stdout);
    let printed: Vec<Value> = text
        .lines()
        .filter_map(|line| serde_json::from_str(line).ok())
        .collect();
    let value = |name: &str| -> Result<f64> {
        let found = printed
            .iter()
            .find(|line| line["figure"] == name)
            .and_then(|line| line["value"].as_f64());
        found.with_context(|| format!("the kbo-node benchmark printed no {name}: {text}"))
    };
    for (step, name, peer, least) in FIGURES {
        let rate = value(&format!("{step}_mib_per_second"))?;
        let ratio = value(&format!("{step}_ratio"))?;
        let figure = Figure::new(name, rate, "MiB/s").beside(peer, rate / ratio);
        table.add(figure.judged(ratio, Wanted::AtLeast(least)));
    }
    for (name, what) in [
        ("snapshot_of_20000_files_seconds", "snapshot of 20,000 files"),
        ("snapshot_seconds", "snapshot of 1 GiB in segments"),
    ] {
        table.add(Figure::new(what, value(name)?, "s"));
    }
    Ok(())
}
