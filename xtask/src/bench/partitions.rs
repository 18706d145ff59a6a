//! How the time of a branch grows with its partitions, beside a restart of the node whose backup it serves.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::kbo::Kbo;
use super::median;
use super::table::{Figure, Table, Wanted};
use crate::dist::output;
use crate::lab::{self, Single};

/// The group of the backup reads its next record. For a new group, kcat itself would wait 0.1 or 0.5 s.
const READ: &str =
    "timeout 120 kcat -b $KAFKA_BOOTSTRAP_SERVERS -G readers -X auto.offset.reset=earliest -q -c 1 -f %S topic0";

struct Seed {
    /// Each has three partitions, and Kafka has 50 for offsets.
    topics: u32,
    /// The number of branches in a row.
    row: u32,
    /// Time in which the spares get ready.
    pause: Duration,
    /// For a branch in a row, as a share of a restart.
    target: f64,
}

const SEEDS: [Seed; 2] = [
    Seed {
        topics: 50,
        row: 20,
        pause: Duration::from_secs(3),
        target: 0.05,
    },
    Seed {
        topics: 650,
        row: 6,
        pause: Duration::from_secs(10),
        target: 0.2,
    },
];

pub(super) fn measure(table: &mut Table, pairs: usize) -> Result<()> {
    let mut node = Single::new(&Single::prepare()?)?;
    node.variables.remove("KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS");
    node.create()?;
    let (kbo, bootstrap) = (Kbo::of_container(&node)?, format!("127.0.0.1:{}", node.port));
    let restart = || -> Result<f64> {
        let mut reader = Command::new("sh");
        reader.env("KAFKA_BOOTSTRAP_SERVERS", &bootstrap);
        Ok(kbo.seconds(&["restart"])? + read(&mut reader)?)
    };
    // A mean, because spares that start together are also ready together.
    let branches = |count: u32| -> Result<f64> {
        let times = (0..count).map(|_| read(kbo.command().args(["branch", "--", "sh"])));
        Ok(times.sum::<Result<f64>>()? / f64::from(count))
    };
    let mut topics = 0;
    for seed in SEEDS {
        let mut fill = Command::new(lab::python(&["confluent_kafka"])?);
        fill.arg(lab::workspace()?.join("xtask/lab/bench/fill.py"));
        output(fill.args([&bootstrap, &topics.to_string(), &seed.topics.to_string()]))?;
        topics = seed.topics;
        // Its group makes Kafka create the topic for offsets.
        read(Command::new("sh").env("KAFKA_BOOTSTRAP_SERVERS", &bootstrap))?;
        kbo.run(&["backup", "--cold"])?;
        let (mut in_a_row, mut when_ready) = (vec![], vec![]);
        for _ in 0..pairs {
            // These use up the spares.
            branches(4)?;
            let mean = branches(seed.row)?;
            std::thread::sleep(seed.pause);
            let restart = restart()?;
            std::thread::sleep(seed.pause);
            in_a_row.push([mean, restart]);
            when_ready.push([branches(1)?, restart]);
        }
        for (name, times, target) in [
            ("a further branch, back to back", in_a_row, seed.target),
            ("a branch when a spare is ready", when_ready, 0.02),
        ] {
            let share = median(times.iter().map(|[ours, theirs]| ours / theirs).collect());
            let figure = Figure::in_turns(
                format!("{name}, {} partitions", 3 * topics + 50),
                "`kbo restart`",
                &times,
            );
            table.add(figure.judged(share, Wanted::AtMost(target)));
        }
        kbo.run(&["branches", "remove", "--all"])?;
    }
    Ok(())
}

fn read(shell: &mut Command) -> Result<f64> {
    let begun = Instant::now();
    let size = output(shell.args(["-c", READ]))?;
    ensure!(size.trim() == "100", "the group has read {size:?} bytes");
    Ok(begun.elapsed().as_secs_f64())
}
