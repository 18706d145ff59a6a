//! What a branch costs, beside a restart of the node whose backup it serves.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::change::site::{Site, TOPIC, smallest};
use super::kbo::Kbo;
use super::median;
use super::table::{Figure, Table, Wanted};
use crate::lab::{self, Kind};

const RESTART: &str = "`kbo restart`";
/// The time of a short test, in which the next branch starts ahead.
const TEST: Duration = Duration::from_secs(2);
const SIDE_BY_SIDE: u32 = 16;
const IN_ALL: usize = 500;

pub(super) fn measure(table: &mut Table, gb: u64, pairs: usize) -> Result<()> {
    let site = Site::new(Kind::Docker, &smallest(Kind::Docker, 1), 6, 1)?;
    let bench = Bench {
        kbo: Kbo::release(&site.lab)?,
        cluster: site.lab.cluster_name(),
    };
    let mut measuring = || {
        let mut further = vec![];
        for (more, tenths) in [(gb, gb), (9 * gb, 10 * gb)] {
            site.produce(more * 100_000_000)?;
            site.lab
                .client_run(["commit-group", "--topic", TOPIC, "--group", "readers"])?;
            bench.kbo.run(&["backup", "--cold"])?;
            site.settle()?;
            let size = format!("{} GB", tenths as f64 / 10.0);
            further.push(bench.times(table, &size, pairs)?);
            bench.side_by_side(table, &size)?;
        }
        let figure = Figure::new(
            format!("a further branch by the size of its backup, {gb} GB"),
            further[1],
            "s",
        );
        table.add(
            figure
                .beside("a tenth of the size", further[0])
                .judged(further[1] / further[0], Wanted::AtMost(1.2)),
        );
        bench.ageing(table)?;
        bench.unpacking(table, &site, gb, pairs)
    };
    measuring().and(bench.clear())
}

struct Bench {
    kbo: Kbo,
    cluster: &'static str,
}

impl Bench {
    fn clear(&self) -> Result<()> {
        self.kbo.run(&["branches", "remove", "--all"]).map(drop)
    }

    /// The seconds of a whole `kbo branch` whose command reads one record, and how many of them went into unpacking.
    fn read(&self) -> Result<(f64, f64)> {
        let read = format!("test $(kcat -b $KAFKA_BOOTSTRAP_SERVERS -Cq -t {TOPIC} -p 0 -o 0 -c 1 -f %S) = 1000");
        let (mut command, begun) = (self.kbo.command(), Instant::now());
        let mut child = command
            .args(["branch", "--", "sh", "-c", &read])
            .stderr(Stdio::piped())
            .spawn()?;
        let lines = BufReader::new(child.stderr.take().context("kbo has no stderr")?).lines();
        let lines = Vec::from_iter(
            lines
                .map_while(Result::ok)
                .map(|line| (line, begun.elapsed().as_secs_f64())),
        );
        ensure!(child.wait()?.success(), "no record was read: {lines:?}");
        let at = |step| {
            lines
                .iter()
                .find(|(line, _)| line.starts_with(step))
                .map_or(0.0, |(_, time)| *time)
        };
        Ok((begun.elapsed().as_secs_f64(), at("starting") - at("unpacking")))
    }

    /// The mean of so many branches, each after a pause. Spares that start together are ready together, which a median would hide.
    fn series(&self, count: usize, pause: Duration) -> Result<f64> {
        let times = (0..count).map(|_| {
            std::thread::sleep(pause);
            Ok(self.read()?.0)
        });
        Ok(times.sum::<Result<f64>>()? / count as f64)
    }

    /// Returns the time of a branch that comes right after the last.
    fn times(&self, table: &mut Table, size: &str, pairs: usize) -> Result<f64> {
        let mut rounds = vec![];
        for _ in 0..pairs {
            self.clear()?;
            let (restart, (first, unpacking)) = (self.kbo.seconds(&["restart"])?, self.read()?);
            rounds.push([
                restart,
                first - unpacking,
                self.series(3, TEST)?,
                self.series(9, Duration::ZERO)?,
            ]);
        }
        let of = |at: usize| median(rounds.iter().map(|round| round[at]).collect());
        let rows = [
            ("the first branch, without the unpacking", 1.5),
            ("a further branch, 2 s after the last", 0.15),
            ("a further branch, right after the last", 0.15),
        ];
        for (at, (name, limit)) in (1..).zip(rows) {
            let pairs = Vec::from_iter(rounds.iter().map(|round| [round[at], round[0]]));
            table.add(
                Figure::in_turns(format!("{name}, {size}"), RESTART, &pairs)
                    .judged(of(at) / of(0), Wanted::AtMost(limit)),
            );
        }
        Ok(of(3))
    }

    /// The node stays down, so this comes last.
    fn unpacking(&self, table: &mut Table, site: &Site, gb: u64, pairs: usize) -> Result<()> {
        self.kbo.run(&["stop"])?;
        let mut times = vec![];
        for _ in 0..pairs {
            self.clear()?;
            site.lab.brokers().try_for_each(|node| site.lab.wipe_data(&node.name))?;
            site.settle()?;
            let restore = self.kbo.seconds(&["restore", "latest", "--yes"])?;
            times.push([self.read()?.1, restore]);
        }
        let ratio = median(times.iter().map(|[ours, theirs]| ours / theirs).collect());
        let figure = Figure::in_turns(
            format!("the unpacking, {gb} GB"),
            "a restore onto the empty node",
            &times,
        );
        table.add(figure.judged(ratio, Wanted::AtMost(1.2)));
        Ok(())
    }

    /// The MiB that a script in the branches' container prints in KiB, as the first words of its lines.
    fn mebibytes(&self, script: &str) -> Result<f64> {
        std::thread::sleep(TEST);
        let host = lab::hosts_of_branches(self.cluster)?.concat();
        let said = Command::new("docker")
            .args(["--host", lab::Single::ENGINE, "exec", &host, "sh", "-c", script])
            .output()?;
        let said = String::from_utf8_lossy(&said.stdout);
        let sum: f64 = said
            .lines()
            .filter_map(|line| line.split_whitespace().next()?.parse::<f64>().ok())
            .sum();
        ensure!(sum > 0.0, "`{script}` has printed {said}");
        Ok(sum / 1024.0)
    }

    fn memory(&self) -> Result<f64> {
        self.mebibytes("sed -n 's/^VmRSS://p' /proc/[0-9]*/status")
    }

    fn side_by_side(&self, table: &mut Table, size: &str) -> Result<()> {
        let before = self.mebibytes("du -sk /branches")?;
        (0..SIDE_BY_SIDE).try_for_each(|_| self.kbo.run(&["branch"]).map(drop))?;
        let (memory, each) = (
            self.memory()?,
            (self.mebibytes("du -sk /branches")? - before) / f64::from(SIDE_BY_SIDE),
        );
        table.add(
            Figure::new(format!("memory of {SIDE_BY_SIDE} branches, {size}"), memory, "MiB")
                .judged(memory, Wanted::AtMost(1024.0)),
        );
        let template = self.mebibytes("du -sk /branches/private")?;
        let disk = Figure::new(format!("disk space of each branch, {size}"), each * 1024.0, "KiB")
            .beside("the template", template * 1024.0);
        table.add(disk.judged(100.0 * each / template, Wanted::AtMost(2.0)));
        Ok(())
    }

    fn ageing(&self, table: &mut Table) -> Result<()> {
        self.clear()?;
        let after = |count: usize| -> Result<[f64; 2]> {
            self.series(count - 5, Duration::ZERO)?;
            Ok([self.series(5, Duration::ZERO)?, self.memory()?])
        };
        let (young, old) = (after(10)?, after(IN_ALL - 10)?);
        for (at, (what, unit)) in [("time of", "s"), ("memory after", "MiB")].into_iter().enumerate() {
            let figure = Figure::new(format!("{what} the {IN_ALL}th branch of one JVM"), old[at], unit);
            table.add(
                figure
                    .beside("the tenth", young[at])
                    .judged(old[at] / young[at], Wanted::AtMost(1.2)),
            );
        }
        Ok(())
    }
}
