//! The repository beside restic, borg, and tar with zstd: the same data, in one run. Prints Markdown for docs/performance.md.
//!
//! `cargo bench -p kbo-cli --bench repository -- [MB_A_BROKER] [NIGHTS] [FOLDER]`
//!
//! With `--bucket ENDPOINT CREDENTIALS MB_A_BROKER FOLDER` it measures a bucket instead. `--fill KBO_TOML COUNT` only adds so many copies of
//! its oldest backup to the repository of a cluster.
//!
//! `KBO_RESTIC` names the restic to compare with, or several, separated by colons. `KBO_BROKERS` names another folder for the brokers' files.
#![expect(
    clippy::unwrap_used,
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a benchmark panics on failure and prints its figures"
)]

mod brokers;
mod bucket;
mod centre;
#[path = "../../../kbo-archive/benches/data/mod.rs"]
mod data;
mod index;
mod processes;
#[expect(dead_code, reason = "the tests need more of it")]
#[path = "../../../kbo-transport/tests/ssh_carrier/sshd.rs"]
mod sshd;
mod tools;

use std::fs;
use std::path::{Path, PathBuf};

use brokers::{Batches, Brokers};
use centre::Way;
use processes::Cost;
use sshd::Sshd;
use tools::{Kind, Tool};

const IN_PROCESS: Kind = Kind::Repository(Way::InProcess);
const AGENTS: Kind = Kind::Repository(Way::Agents);

fn main() {
    let arguments: Vec<String> = std::env::args()
        .skip(1)
        .filter(|argument| argument != "--bench")
        .collect();
    if let [flag, order] = &arguments[..]
        && flag == centre::FLAG
    {
        return centre::run(order);
    }
    if let [flag, endpoint, credentials, megabytes, work] = &arguments[..]
        && flag == bucket::FLAG
    {
        processes::adopt_orphans();
        let work = Path::new(work);
        return bucket::Bench {
            endpoint,
            credentials,
            work,
        }
        .run(megabytes.parse().unwrap());
    }
    if let [flag, file, count] = &arguments[..]
        && flag == "--fill"
    {
        let (config, _) = kbo::config::load(Some(Path::new(file))).unwrap();
        let store = kbo::kbo_repository::Store::new(&config.storage.repository.unwrap(), config.cluster_name);
        return store.fill(count.parse().unwrap()).unwrap();
    }
    let number = |at: usize, default: usize| arguments.get(at).map_or(default, |text| text.parse().unwrap());
    let (megabytes, nights) = (number(0, 1000), number(1, 30));
    let folder = arguments.get(2).map_or_else(std::env::temp_dir, PathBuf::from);
    let work = tempfile::tempdir_in(folder).unwrap();
    processes::adopt_orphans();

    large(work.path(), megabytes);
    shapes(work.path(), megabytes.div_ceil(16));
    every_night(work.path(), megabytes.div_ceil(32), nights);
    index::simulate(work.path(), megabytes.div_ceil(16));
}

/// What one tool has done.
struct Outcome {
    kind: Kind,
    first: Cost,
    stored: u64,
    /// A second backup of the same data, and the bytes that it added.
    second: Option<(Cost, u64)>,
    restore: Option<Cost>,
}

/// Gives the same brokers to each tool, and removes what it has stored.
fn in_turn(work: &Path, brokers: &Brokers, kinds: Vec<Kind>, twice: bool) -> Vec<Outcome> {
    let outcome = |kind: Kind| {
        let tool = Tool::new(kind.clone(), work);
        brokers.warm();
        let (first, stored) = (tool.backup(brokers, 1), tool.stored());
        // A second archive is like the first.
        let shares = !matches!(kind, Kind::Tar | Kind::Archives(_));
        let second = (twice && shares).then(|| (tool.backup(brokers, 2), tool.stored() - stored));
        let restore = [IN_PROCESS, AGENTS, Kind::Tar].contains(&kind).then(|| {
            let target = work.join("restored");
            let cost = tool.restore(&target);
            brokers.assert_restored(&target);
            fs::remove_dir_all(&target).unwrap();
            cost
        });
        Outcome {
            kind,
            first,
            stored,
            second,
            restore,
        }
    };
    kinds.into_iter().map(outcome).collect()
}

fn of<'a>(outcomes: &'a [Outcome], kind: &Kind) -> &'a Outcome {
    outcomes.iter().find(|outcome| outcome.kind == *kind).unwrap()
}

fn mega(bytes: u64) -> String {
    format!("{:.1} MB", bytes as f64 / 1e6)
}

fn head(columns: &[&str]) {
    println!("\n| {} |\n|{}", columns.join(" | "), "---|".repeat(columns.len()));
}

/// A figure, and whether it meets its target.
fn judged(figure: String, is_met: bool) -> String {
    if is_met { figure } else { format!("{figure} **missed**") }
}

/// How many times as fast kbo is, by the clock and by processor time.
fn faster(ours: Cost, theirs: Cost, least: f64) -> String {
    let (rate, processor) = (theirs.seconds / ours.seconds, theirs.processor / ours.processor);
    judged(format!("{rate:.2} ({processor:.2})"), rate >= least)
}

/// What, its target, and the figure.
type Target = (String, String, String);

/// The targets that apply to batches of every kind.
fn targets(outcomes: &[Outcome]) -> Vec<Target> {
    let [ours, agents, tar] = [IN_PROCESS, AGENTS, Kind::Tar].map(|kind| of(outcomes, &kind));
    let size = ours.stored as f64 / (tar.stored as f64 / 3.0);
    let mut targets = vec![(
        "stored / one broker's `tar \\| zstd -1`".to_owned(),
        "at most 1.02".to_owned(),
        judged(format!("{size:.3}"), size <= 1.02),
    )];
    let mut add = |what: String, ours, theirs, least: f64| {
        targets.push((what, format!("at least {least}"), faster(ours, theirs, least)));
    };
    for peer in outcomes {
        let name = peer.kind.name();
        match peer.kind {
            Kind::Restic(_) => {
                add(format!("rate in one process / {name}"), ours.first, peer.first, 3.0);
                add(format!("rate through agents / {name}"), agents.first, peer.first, 2.0);
            }
            Kind::Borg => add(format!("rate in one process / {name}"), ours.first, peer.first, 2.0),
            _ => {}
        }
    }
    for (how, ours) in [("in one process", ours), ("through agents", agents)] {
        let what = format!("rate of a restore {how} / `zstd -d \\| tar -x`");
        add(what, ours.restore.unwrap(), tar.restore.unwrap(), 1.0);
    }
    targets
}

/// Every tool and every way, with all the data.
fn large(work: &Path, megabytes: usize) {
    let brokers = Brokers::new(work, megabytes, Batches::Usual);
    let sshd = Sshd::start("").unwrap();
    let (ssh, archives) = (Kind::Repository(Way::ssh(&sshd)), Kind::Archives(Way::ssh(&sshd)));
    // Nodes get the agent only once.
    Tool::new(ssh.clone(), work).backup(&Brokers::new(work, 1, Batches::Usual), 1);
    let ours = vec![IN_PROCESS, AGENTS, ssh.clone(), archives.clone()];
    let outcomes = in_turn(work, &brokers, [ours, Kind::peers()].concat(), true);

    println!("Three brokers with the same {megabytes} MB each. In brackets: by processor time.");
    head(&["Tool", "First backup", "Stored", "Second backup", "Added", "Restore"]);
    for outcome in &outcomes {
        let (second, added) = outcome
            .second
            .map(|(cost, added)| (cost.to_string(), mega(added)))
            .unzip();
        let later = [second, added, outcome.restore.map(|cost| cost.to_string())].map(Option::unwrap_or_default);
        let (name, stored) = (outcome.kind.name(), mega(outcome.stored));
        println!("| {name} | {} | {stored} | {} |", outcome.first, later.join(" | "));
    }
    head(&["What", "Target", "Measured"]);
    for (what, target, figure) in targets(&outcomes) {
        println!("| {what} | {target} | {figure} |");
    }
    let (ssh, archives) = (of(&outcomes, &ssh), of(&outcomes, &archives).first);
    let (second, added) = ssh.second.unwrap();
    for (which, cost, least) in [("first", ssh.first, 1.0), ("second", second, 3.0)] {
        let figure = faster(cost, archives, least);
        println!("| rate of a {which} backup over SSH / the store of archives | at least {least} | {figure} |");
    }
    let share = 100.0 * added as f64 / ssh.stored as f64;
    let share = judged(format!("{share:.3} %"), share <= 1.0);
    println!("| added by a second backup | at most 1 % | {share} |");
    let agents = of(&outcomes, &AGENTS);
    let costs = [agents.first, agents.restore.unwrap(), ssh.first, second];
    let [centre, agent] = [
        costs.map(|cost| cost.memory.centre),
        costs.map(|cost| cost.memory.agent),
    ];
    for (whose, peaks, most) in [("kbo and its store's process", centre, 128), ("an agent", agent, 96)] {
        let peak = peaks.into_iter().max().unwrap();
        let figure = judged(format!("{peak} MiB"), peak <= most);
        println!("| memory of {whose} | at most {most} MiB | {figure} |");
    }
}

/// Batches of different kinds.
fn shapes(work: &Path, megabytes: usize) {
    let column = |batches| {
        let kinds = [vec![IN_PROCESS, AGENTS], Kind::peers()].concat();
        targets(&in_turn(work, &Brokers::new(work, megabytes, batches), kinds, false))
    };
    let columns = Batches::EXTREME.map(column);
    println!("\nOther batches, {megabytes} MB on each broker:");
    head(&[&["What", "Target"][..], &Batches::EXTREME.map(Batches::name)].concat());
    for (at, (what, target, _)) in columns[0].iter().enumerate() {
        let figures = columns.each_ref().map(|column| column[at].2.as_str());
        println!("| {what} | {target} | {} |", figures.join(" | "));
    }
}

/// Every night a thirtieth of the records is new, and old segments go. No backup is deleted.
fn every_night(work: &Path, megabytes: usize, nights: usize) {
    let mut brokers = Brokers::new(work, megabytes, Batches::Usual);
    let tools = [vec![AGENTS], Kind::peers()].concat().into_iter();
    let tools: Vec<Tool> = tools.map(|kind| Tool::new(kind, work)).collect();
    let mut costs: Vec<Cost> = tools.iter().map(|tool| tool.backup(&brokers, 1)).collect();
    let first: Vec<u64> = tools.iter().map(Tool::stored).collect();
    let mut new = 0;
    for night in 2..=nights {
        new += brokers.pass_a_day();
        for (tool, cost) in tools.iter().zip(&mut costs) {
            let more = tool.backup(&brokers, night);
            cost.seconds += more.seconds;
            cost.processor += more.processor;
        }
    }
    println!(
        "\n{nights} nights with {megabytes} MB on each broker, of which a thirtieth is new every night. The new records of one broker have {} \
         compressed; kbo's target is to add at most 1.1 times that.",
        mega(new)
    );
    head(&[
        "Tool",
        "Stored after the first",
        "After the last",
        "Added / new records",
        "All backups took",
    ]);
    for ((tool, first), cost) in tools.iter().zip(first).zip(costs) {
        let last = tool.stored();
        let growth = (last - first) as f64 / new as f64;
        let growth = judged(format!("{growth:.3}"), growth <= 1.1 || tool.kind != AGENTS);
        let (name, first, last) = (tool.kind.name(), mega(first), mega(last));
        println!("| {name} | {first} | {last} | {growth} | {cost} |");
    }
}
