//! What its registry adds to a branch, `kbo cat --decode` beside Confluent's deserialiser for Python, and the packing of a folder beside kcat.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::median;
use super::table::{Figure, Table, Wanted};
use super::usage::Meter;
use crate::dist::output;
use crate::lab::{self, Single};

const SCHEMAS: u32 = 500;
const BRANCHES: u32 = 16;
/// Time in which the spares get ready.
const PAUSE: Duration = Duration::from_secs(2);
/// The JVM never sees a schema, and its memory scatters by more than the target.
const MEMORY: &str = r"for status in /proc/[0-9]*/status; do grep -q '^Name:.java' $status || sed -n 's/^VmRSS:\(.*\)kB/\1/p' $status; done; true";

struct Bench {
    node: Single,
    kbo: PathBuf,
    python: PathBuf,
    script: PathBuf,
}

pub(super) fn measure(table: &mut Table, megabytes: u32, pairs: usize) -> Result<()> {
    let mut bench = Bench {
        node: Single::new(&Single::prepare()?)?,
        kbo: std::path::absolute(crate::test::kbo_for_benchmarks()?)?,
        python: lab::python_for_the_wheel(&["fastavro"])?,
        script: lab::workspace()?.join("xtask/lab/bench/avro_orders.py"),
    };
    fs::create_dir_all(bench.node.dir()?)?;
    // The lab has no registry for the default image.
    bench.node.docker(&["tag", &bench.node.image, "apache/kafka:4.4.0"])?;
    let measured = bench.branches(table, pairs);
    measured
        .and_then(|()| bench.decoding(table, megabytes, pairs))
        .and_then(|()| bench.packing(table, "Avro", megabytes, pairs))
        .and_then(|()| bench.save("large.tar", 0, megabytes))
        .and_then(|()| bench.packing(table, "JSON", megabytes, pairs))
        .and(bench.clear())
}

impl Bench {
    fn kbo(&self, line: &str) -> Result<Command> {
        let mut command = Command::new(&self.kbo);
        command.args(line.split(' ')).current_dir(self.node.dir()?);
        Ok(command)
    }

    fn clear(&self) -> Result<()> {
        output(&mut self.kbo("branches remove --all")?).map(drop)
    }

    fn save(&self, seed: &str, schemas: u32, megabytes: u32) -> Result<()> {
        let mut save = self.kbo(&format!("branch --empty --force --save={seed} --"))?;
        save.args([&self.python, &self.script]);
        output(save.args(["write", &schemas.to_string(), &megabytes.to_string()]))?;
        self.clear()
    }

    /// Starts a branch that stays, and reads a record and, if there is one, its schema. Returns the seconds.
    fn branch(&self, seed: &str, has_schemas: bool) -> Result<f64> {
        std::thread::sleep(PAUSE);
        let begun = Instant::now();
        let address = output(&mut self.kbo(&format!("branch {seed}"))?)?;
        output(Command::new("kcat").args(["-b", address.trim(), "-Cq", "-t", "orders", "-o", "0", "-c", "1"]))?;
        // A request starts a process, which takes longer than its answer, so both sides make one.
        let path = if has_schemas {
            format!("schemas/ids/{SCHEMAS}")
        } else {
            "subjects".to_owned()
        };
        lab::ask("GET", &format!("http://{}/{path}", address.trim()), "")?;
        Ok(begun.elapsed().as_secs_f64())
    }

    /// The seconds and the MiB of each further branch.
    fn further(&self, seed: &str, has_schemas: bool) -> Result<[f64; 2]> {
        self.branch(seed, has_schemas)?;
        let host = self
            .node
            .docker(&["ps", "--latest", "--quiet", "--filter=label=kbo.branches"])?;
        let memory = || -> Result<f64> {
            std::thread::sleep(PAUSE);
            let said = self.node.docker(&["exec", host.trim(), "sh", "-c", MEMORY])?;
            Ok(said.split_whitespace().map(str::parse::<f64>).sum::<Result<f64, _>>()? / 1024.0)
        };
        let before = memory()?;
        let times = (0..BRANCHES).map(|_| self.branch(seed, has_schemas));
        let seconds = median(times.collect::<Result<_>>()?);
        let each = (memory()? - before) / f64::from(BRANCHES);
        self.clear().map(|()| [seconds, each])
    }

    fn branches(&self, table: &mut Table, pairs: usize) -> Result<()> {
        self.save("with.tar", SCHEMAS, 1)?;
        self.save("without.tar", 0, 1)?;
        let rounds = (0..pairs).map(|_| Ok([self.further("with.tar", true)?, self.further("without.tar", false)?]));
        let rounds = rounds.collect::<Result<Vec<_>>>()?;
        let of = |at: usize| [0, 1].map(|side| median(rounds.iter().map(|round| round[side][at]).collect()));
        let (what, peer) = (format!("a further branch with {SCHEMAS} schemas"), "one without");
        let [with, without] = of(0);
        let time = Figure::new(&what, with * 1000.0, "ms").beside(peer, without * 1000.0);
        table.add(time.judged(with / without, Wanted::AtMost(1.1)));
        let [with, without] = of(1);
        let memory = Figure::new(format!("memory of {what}, outside the JVM"), with * 1024.0, "KiB");
        let memory = memory.beside(peer, without * 1024.0);
        table.add(memory.judged(with - without, Wanted::AtMost(5.0)));
        Ok(())
    }

    fn decoding(&self, table: &mut Table, megabytes: u32, pairs: usize) -> Result<()> {
        const PEER: &str = "confluent-kafka's deserialiser";
        self.save("large.tar", 1, megabytes)?;
        let (mut times, mut peaks) = (vec![], [0.0_f64; 2]);
        for _ in 0..pairs {
            let ours = printing(&mut self.kbo("cat large.tar orders --decode")?)?;
            let address = output(&mut self.kbo("branch large.tar")?)?;
            std::thread::sleep(PAUSE);
            let mut python = Command::new(&self.python);
            python.arg(&self.script).arg("print");
            python.env("KAFKA_BOOTSTRAP_SERVERS", address.trim());
            let theirs = printing(python.env("SCHEMA_REGISTRY_URL", format!("http://{}", address.trim())))?;
            self.clear()?;
            // Otherwise the one that stopped early, or left records in base64, would win.
            ensure!(ours.2 == theirs.2, "kbo has decoded {} records of {}", ours.2, theirs.2);
            times.push([ours.0, theirs.0]);
            peaks = [peaks[0].max(ours.1), peaks[1].max(theirs.1)];
        }
        let what = format!("`kbo cat --decode`, {} GB of Avro", f64::from(megabytes) / 1000.0);
        let factor = median(times.iter().map(|[ours, theirs]| theirs / ours).collect());
        table.add(Figure::in_turns(what.clone(), PEER, &times).judged(factor, Wanted::AtLeast(5.0)));
        let peak = Figure::new(format!("peak memory of {what}"), peaks[0], "MiB").beside(PEER, peaks[1]);
        table.add(peak.judged(peaks[0], Wanted::AtMost(128.0)));
        Ok(())
    }

    /// Makes a folder of this size from large.tar. kcat gets the values of its records ready to send.
    fn packing(&mut self, table: &mut Table, format: &str, megabytes: u32, pairs: usize) -> Result<()> {
        /// Avro has line breaks.
        const KCAT: &str = "kcat -q -t orders -D '<end of record>' -b";
        let (folder, kbo) = (self.node.dir()?, self.kbo.clone());
        let sh = |script: &str| {
            let mut shell = Command::new("sh");
            output(shell.args(["-ec", script]).env("KBO", &kbo).current_dir(&folder))
        };
        let lines = sh(&format!(
            "$KBO export large.tar large/ >&2; rm large/seed.toml
            truncate -s '<{megabytes}MB' large/orders.jsonl
            truncate -s -$(tail -n 1 large/orders.jsonl | wc -c) large/orders.jsonl
            {KCAT} $($KBO branch large/) -Ce >values; wc -l <large/orders.jsonl"
        ))?;
        self.clear()?;
        let (mut times, mut peak, address) = (vec![], 0.0_f64, format!("localhost:{}", self.node.port));
        for _ in 0..pairs {
            sh("sync")?;
            let ours = printing(&mut self.kbo("export large/ packed.tar")?)?;
            self.node.create()?;
            self.node
                .client(&["create", "--topic", "orders", "--partitions", "1"])?;
            sh("rm packed.tar; sync")?;
            let begun = Instant::now();
            sh(&format!("{KCAT} {address} -P -l values"))?;
            times.push([ours.0, begun.elapsed().as_secs_f64()]);
            peak = peak.max(ours.1);
            let end = sh(&format!("kcat -b {address} -Q -t orders:0:-1"))?;
            self.node.wipe()?;
            ensure!(
                end.split_whitespace().last() == Some(lines.trim()),
                "kcat has loaded {lines} records up to {end}"
            );
        }
        sh("rm -r large values")?;
        let what = format!("packing a folder of {} GB, {format}", f64::from(megabytes) / 1000.0);
        let factor = median(times.iter().map(|[ours, theirs]| theirs / ours).collect());
        table.add(Figure::in_turns(what.clone(), "`kcat -P`", &times).judged(factor, Wanted::AtLeast(1.0)));
        table.add(Figure::new(format!("peak memory of {what}"), peak, "MiB").judged(peak, Wanted::AtMost(128.0)));
        Ok(())
    }
}

/// The seconds of a command, its peak memory in MiB, and the number of orders that it prints.
fn printing(command: &mut Command) -> Result<(f64, f64, u64)> {
    let (mut meter, begun) = (Meter::new()?, Instant::now());
    // Otherwise kbo would leave the work to a child, which the meter does not know.
    let mut child = command.env("KBO_APART", "1").stdout(Stdio::piped()).spawn()?;
    let mut count = Command::new("grep");
    count.args(["-cF", "\"customer\""]).stdout(Stdio::piped());
    let count = count.stdin(child.stdout.take().context("no output")?).spawn()?;
    while child.try_wait()?.is_none() {
        meter.look(child.id());
        std::thread::sleep(Duration::from_millis(25));
    }
    let usage = meter.usage(begun.elapsed().as_secs_f64());
    ensure!(child.wait()?.success(), "{command:?} has failed");
    let orders = String::from_utf8(count.wait_with_output()?.stdout)?.trim().parse()?;
    Ok((usage.seconds, usage.memory()[0], orders))
}
