//! The commands that read or write all records of a topic, each beside the plain tool for its job.

mod inputs;

use std::fs;
use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::SystemTime;

use anyhow::{Context, Result, ensure};
use inputs::Input;

use super::change::site::{Site, TOPIC, smallest};
use super::kbo::Kbo;
use super::table::{Figure, Table, Wanted, amount, machine};
use super::{cargo_bench, median, record};
use crate::dist::output;
use crate::lab::Kind;

/// kcat gets queues that never make it wait, and does not wait at the end of a partition either.
const FUNCTIONS: &str = r#"set -eo pipefail
kbo() { "$KBO" --config "$CONFIG" --quiet "$@"; }
# kbo waits between two freezes.
pause() { sleep 10; touch begun; }
library() { "$LIBRARY" "$CONFIG" "$@"; }
consume() { kcat -b $BROKER -Ceq -t $TOPIC -X queued.min.messages=10000000 -X queued.max.messages.kbytes=2097151 -X fetch.wait.max.ms=10 "$@"; }
produce() { kcat -b $BROKER -P -K '|' -z $CODEC -X enable.idempotence=true -X queue.buffering.max.messages=10000000 -X queue.buffering.max.kbytes=2097151 -l lines "$@"; }
"#;

/// A script whose first steps do not count creates this file after them.
const BEGUN: &str = "begun";

/// A name and a script.
type Side = (&'static str, &'static str);

/// A plain tool, and what kbo has for its job.
struct Job {
    peer: Side,
    ours: &'static [Side],
    /// The most that kbo's time may be of the peer's.
    most: f64,
}

const JOBS: [Job; 7] = [
    Job {
        peer: (
            "`tar -S` into `zstd -1 -T2`, with a sync",
            "(cd $DATA; tar -cS $TOPIC-*) | zstd -1 -T2 >out; sync out",
        ),
        ours: &[
            ("`kbo backup`", "pause; kbo backup"),
            ("`Kafka::back_up`", "pause; library backup"),
        ],
        most: 0.9,
    },
    Job {
        peer: ("`kcat -C -J`", "consume -J >/dev/null"),
        ours: &[
            ("`kbo cat`", "kbo cat latest $TOPIC >/dev/null"),
            (
                "`kbo cat --format csv`",
                "kbo cat latest $TOPIC --format csv >/dev/null",
            ),
        ],
        most: 0.3,
    },
    Job {
        peer: ("`kcat -C -J` into a file, with a sync", "consume -J >out; sync out"),
        ours: &[("`kbo export` as a folder", "kbo export latest out/")],
        most: 0.5,
    },
    Job {
        peer: ("`kcat -C`", "consume >/dev/null"),
        ours: &[(
            "`kbo cat --format raw`",
            "kbo cat latest $TOPIC --format raw >/dev/null",
        )],
        most: 0.4,
    },
    Job {
        peer: ("`kcat -C` into `zstd -1`", "consume | zstd -1 >out"),
        ours: &[
            ("`kbo capture`", "kbo capture --bootstrap $BROKER out"),
            ("`Capture::run`", "library capture $BROKER out"),
            ("`--save`", "kbo branch latest --save out -- touch begun"),
        ],
        most: 0.5,
    },
    Job {
        peer: ("`kcat -C` into `cksum`", "consume | cksum"),
        ours: &[(
            "`kbo diff live --all-records`",
            "kbo diff latest live --all-records | grep 'hold the same'",
        )],
        most: 0.8,
    },
    Job {
        peer: ("`kcat -P` with idempotence", "produce -t $COPY"),
        ours: &[
            ("`kbo replay`", "kbo replay latest --topic $TOPIC --to $COPY"),
            ("`Cluster::replay`", "library replay $TOPIC $COPY"),
        ],
        most: 0.5,
    },
];

/// The times of one of kbo's sides and of its peer, for each round.
struct Timed {
    job: &'static Job,
    name: &'static str,
    pairs: Vec<[f64; 2]>,
}

impl Timed {
    fn ratio(&self) -> f64 {
        median(self.pairs.iter().map(|[ours, theirs]| ours / theirs).collect())
    }
}

/// Records the times on the usual input.
pub(super) fn usual(rounds: usize) -> Result<ExitCode> {
    let measure = |table: &mut Table| {
        for timed in time(&inputs::USUAL, rounds)? {
            let figure = Figure::in_turns(timed.name.to_owned(), timed.job.peer.0, &timed.pairs);
            table.add(figure.judged(timed.ratio(), Wanted::AtMost(timed.job.most)));
        }
        Ok(())
    };
    record("bench commands", measure).map(|()| ExitCode::SUCCESS)
}

/// Records a table with a column for each other input. If `only` chooses some, their table is only printed.
pub(super) fn others(rounds: usize, only: &[String]) -> Result<ExitCode> {
    let names = JOBS.iter().flat_map(|job| job.ours).map(|(name, _)| *name);
    let mut lines = Vec::from_iter(
        ["What", "---"]
            .into_iter()
            .chain(names)
            .map(|name| format!("| {name} |")),
    );
    let is_wanted = |input: &&Input| only.is_empty() || only.iter().any(|part| input.name.contains(part));
    for input in inputs::OTHERS.iter().filter(is_wanted) {
        let cells = time(input, rounds)?.into_iter().map(|timed| {
            let seconds = median(timed.pairs.iter().map(|[ours, _]| *ours).collect());
            format!("{:.2} ({})", timed.ratio(), amount(seconds, "s"))
        });
        let column = [input.name, "---"].map(str::to_owned).into_iter().chain(cells);
        for (line, cell) in lines.iter_mut().zip(column) {
            *line += &format!(" {cell} |");
        }
        crate::say(&lines.join("\n"));
    }
    if only.is_empty() {
        crate::reliability::record_figures("bench inputs", &format!("{}\n\n{}", machine()?, lines.join("\n")))?;
    }
    Ok(ExitCode::SUCCESS)
}

fn time(input: &Input, rounds: usize) -> Result<Vec<Timed>> {
    let library = cargo_bench("library")?;
    let site = Site::new(Kind::Docker, &smallest(Kind::Docker, 1), input.partitions, 1)?;
    let bench = Bench {
        kbo: Kbo::release(&site.lab)?,
        library: Path::new(library.get_program()),
        site: &site,
        input,
    };
    let count = input.write(&site.folder("commands")?.join("lines"))?;
    bench.run("produce -t $TOPIC", "")?;
    let mut all = vec![];
    for job in &JOBS {
        let mut pairs = vec![vec![]; job.ours.len()];
        for round in 0..rounds {
            let theirs = bench.seconds(job.peer.1, &format!("peer-{round}"))?;
            for (at, (_, script)) in job.ours.iter().enumerate() {
                pairs[at].push([bench.seconds(script, &format!("kbo-{round}-{at}"))?, theirs]);
            }
        }
        let named = job.ours.iter().zip(pairs);
        all.extend(named.map(|((name, _), pairs)| Timed { job, name, pairs }));
    }
    // Otherwise the one that stopped early would win.
    for script in ["kbo cat latest $TOPIC | wc -l", "consume | wc -l"] {
        let lines = bench.run(script, "")?;
        ensure!(
            lines.trim() == count.to_string(),
            "`{script}` has {lines} of {count} records"
        );
    }
    fs::remove_dir_all(site.folder("commands")?)?;
    Ok(all)
}

struct Bench<'a> {
    kbo: Kbo,
    library: &'a Path,
    site: &'a Site,
    input: &'a Input,
}

impl Bench<'_> {
    /// `copy` is the name of the topic that the script may write to.
    fn run(&self, script: &str, copy: &str) -> Result<String> {
        let mut shell = Command::new("bash");
        shell
            .args(["-c", &format!("{FUNCTIONS}{script}")])
            .current_dir(self.site.folder("commands")?)
            .env("KBO", self.kbo.command().get_program())
            .env("LIBRARY", self.library)
            .env("CONFIG", &self.kbo.config)
            .env("DATA", self.site.log_dirs()?.pop().context("the lab has no node")?)
            .env("BROKER", self.site.lab.bootstrap())
            .envs([("TOPIC", TOPIC), ("COPY", copy), ("CODEC", self.input.codec)]);
        output(&mut shell)
    }

    fn seconds(&self, script: &str, copy: &str) -> Result<f64> {
        let (lab, has_copy) = (&self.site.lab, script.contains("$COPY"));
        if has_copy {
            let create = format!(
                "create --topic {copy} --partitions {} --replication 1 \
                 --config min.insync.replicas=1 file.delete.delay.ms=0 segment.bytes=1073741824",
                self.input.partitions
            );
            lab.client_run(create.split(' '))?;
        }
        self.site.settle()?;
        let started = SystemTime::now();
        self.run(script, copy)?;
        let mark = self.site.folder("commands")?.join(BEGUN).metadata();
        let seconds = mark.and_then(|mark| mark.modified()).unwrap_or(started).elapsed()?;
        if has_copy {
            lab.client_run(["delete", "--topic", copy])?;
        }
        // The container of branches would start spare Kafkas beside the next command.
        let branches = if script.contains("branch") {
            "kbo branches remove --all"
        } else {
            ""
        };
        self.run(&format!("rm -rf out {BEGUN}; {branches}"), "")?;
        Ok(seconds.as_secs_f64())
    }
}
