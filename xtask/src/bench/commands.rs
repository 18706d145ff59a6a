//! The commands that read or write all records of a topic, each beside the plain tool for its job.

use std::fs::{self, File};
use std::io::{BufWriter, Write};
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, ensure};

use super::change::site::{Site, TOPIC, smallest};
use super::kbo::Kbo;
use super::median;
use super::table::{Figure, Table, Wanted};
use crate::dist::output;
use crate::lab::Kind;

const PARTITIONS: u32 = 12;
/// kcat gets queues that never make it wait.
const FUNCTIONS: &str = r#"set -eo pipefail
kbo() { "$0" --config "$CONFIG" --quiet "$@"; }
consume() { kcat -b $BROKER -Ceq -t $TOPIC -X queued.min.messages=10000000 -X queued.max.messages.kbytes=2097151 "$@"; }
produce() { kcat -b $BROKER -P -K '|' -X enable.idempotence=true -X queue.buffering.max.messages=10000000 -X queue.buffering.max.kbytes=2097151 -l lines "$@"; }
"#;

/// The name and the script of kbo and of its peer, and the most that kbo's time may be of the peer's.
const ROWS: [([&str; 2], [&str; 2], f64); 7] = [
    (
        ["`kbo backup` into archives", "kbo backup"],
        [
            "`tar` into `zstd -1 -T2`, with a sync",
            "(cd $DATA; tar -c $TOPIC-*) | zstd -1 -T2 >out; sync out",
        ],
        0.9,
    ),
    (
        ["`kbo cat` as JSON", "kbo cat latest $TOPIC >/dev/null"],
        ["`kcat -C -J`", "consume -J >/dev/null"],
        0.3,
    ),
    (
        ["`kbo cat` as CSV", "kbo cat latest $TOPIC --format csv >/dev/null"],
        ["`kcat -C -J`", "consume -J >/dev/null"],
        0.3,
    ),
    (
        [
            "`kbo cat --format raw`",
            "kbo cat latest $TOPIC --format raw >/dev/null",
        ],
        ["`kcat -C`", "consume >/dev/null"],
        0.4,
    ),
    (
        ["`kbo capture`", "kbo capture --bootstrap $BROKER out"],
        ["`kcat -C` into `zstd -1`", "consume | zstd -1 >out"],
        0.5,
    ),
    (
        [
            "`kbo diff live --all-records`",
            "kbo diff latest live --all-records | grep 'hold the same'",
        ],
        ["`kcat -C` into `cksum`", "consume | cksum"],
        0.8,
    ),
    (
        ["`kbo replay`", "kbo replay latest --topic $TOPIC --to $COPY"],
        ["`kcat -P` with idempotence", "produce -t $COPY"],
        0.5,
    ),
];

/// Writes keys with orders in JSON, which have about 225 bytes. Returns their number.
fn write_lines(file: &Path, bytes: u64) -> Result<u64> {
    let (mut file, mut random, count) = (
        BufWriter::new(File::create(file)?),
        fastrand::Rng::with_seed(1),
        bytes / 225,
    );
    for id in 0..count {
        let (customer, trace, sku, cents) = (
            random.u32(..100_000),
            random.u128(..),
            random.u16(..),
            random.u32(..100_000),
        );
        let status = ["created", "paid", "shipped", "returned"][random.usize(..4)];
        writeln!(
            file,
            r#"c{customer}|{{"id":{id},"customer":"c{customer}","mail":"user{customer}@example.org","status":"{status}","trace":"{trace:032x}","items":[{{"sku":"item-{sku}","count":1,"cents":{cents}}}],"currency":"EUR","is_gift":false}}"#
        )?;
    }
    Ok(file.flush().map(|()| count)?)
}

pub(super) fn measure(table: &mut Table, megabytes: u32, pairs: usize) -> Result<()> {
    let site = Site::new(Kind::Docker, &smallest(Kind::Docker, 1), PARTITIONS, 1)?;
    let (kbo, folder) = (Kbo::release(&site.lab)?, site.folder("commands")?);
    let data = site.log_dirs()?.pop().context("the lab has no node")?;
    let run = |script: &str, copy: &str| {
        let mut shell = Command::new("bash");
        shell
            .args(["-c", &format!("{FUNCTIONS}{script}")])
            .arg(kbo.command().get_program())
            .current_dir(&folder);
        shell
            .env("CONFIG", &kbo.config)
            .env("DATA", &data)
            .env("BROKER", site.lab.bootstrap());
        output(shell.env("TOPIC", TOPIC).env("COPY", copy))
    };
    let count = write_lines(&folder.join("lines"), u64::from(megabytes) * 1_000_000)?;
    run("produce -t $TOPIC", "")?;
    let mut times = vec![vec![]; ROWS.len()];
    for round in 0..pairs {
        for (([_, ours], [_, theirs], _), times) in ROWS.iter().zip(&mut times) {
            let timed = |script: &str, side: &str| -> Result<f64> {
                let (copy, has_copy) = (format!("{side}-{round}"), script.contains("$COPY"));
                if has_copy {
                    let create = format!(
                        "create --topic {copy} --partitions {PARTITIONS} --replication 1 --config min.insync.replicas=1 file.delete.delay.ms=0"
                    );
                    site.lab.client_run(create.split(' '))?;
                }
                site.settle()?;
                let begun = Instant::now();
                run(script, &copy)?;
                let seconds = begun.elapsed().as_secs_f64();
                if has_copy {
                    site.lab.client_run(["delete", "--topic", &copy])?;
                }
                run("rm -f out", "").map(|_| seconds)
            };
            times.push([timed(ours, "ours")?, timed(theirs, "theirs")?]);
        }
    }
    // Otherwise the one that stopped early would win.
    for script in ["kbo cat latest $TOPIC | wc -l", "consume | wc -l"] {
        let lines = run(script, "")?;
        ensure!(
            lines.trim() == count.to_string(),
            "`{script}` has {lines} of {count} records"
        );
    }
    for (([what, _], [peer, _], most), times) in ROWS.iter().zip(times) {
        let ratio = median(times.iter().map(|[ours, theirs]| ours / theirs).collect());
        let name = format!("{what}, {} GB", f64::from(megabytes) / 1000.0);
        table.add(Figure::in_turns(name, peer, &times).judged(ratio, Wanted::AtMost(*most)));
    }
    Ok(fs::remove_dir_all(folder)?)
}
