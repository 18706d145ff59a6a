//! The repository beside restic, borg, and tar with zstd: the same data, in one run. Prints Markdown for xtask/src/bench/results.md.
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
#[path = "../../../kbo-node/benches/data/mod.rs"]
mod data;
mod index;
mod processes;
#[expect(dead_code, reason = "the tests need more of it")]
#[path = "../../../kbo-transport/tests/ssh_carrier/sshd.rs"]
mod sshd;
mod tools;

use std::fmt::Debug;
use std::fs;
use std::ops::RangeBounds;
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
        let store = kbo_repository::Store::new(config.storage.repository().unwrap(), config.cluster_name.clone());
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

/// Targets go to the terminal only, because the standard output becomes a part of the manual.
fn judge(what: &str, figure: f64, wanted: impl RangeBounds<f64> + Debug) {
    let verdict = if wanted.contains(&figure) { "met" } else { "MISSED" };
    eprintln!("{what}: {figure:.3}, wanted {wanted:?}: {verdict}");
}

/// How many times as fast kbo is, by the clock and by processor time.
fn faster(what: &str, ours: Cost, theirs: Cost, least: f64) -> String {
    let (rate, processor) = (theirs.seconds / ours.seconds, theirs.processor / ours.processor);
    judge(what, rate, least..);
    format!("{rate:.2} ({processor:.2})")
}

/// Judges the ratios that apply to batches of every kind. Returns each after its first two cells: what of kbo, and beside what.
fn ratios(outcomes: &[Outcome]) -> Vec<(String, String)> {
    let [ours, agents, tar] = [IN_PROCESS, AGENTS, Kind::Tar].map(|kind| of(outcomes, &kind));
    let size = ours.stored as f64 / (tar.stored as f64 / 3.0);
    let space = "space | `tar \\| zstd -1` of one broker";
    judge(space, size, ..=1.02);
    let mut ratios = vec![(space.to_owned(), format!("{size:.3}"))];
    let mut add = |what: &str, peer: &str, ours, theirs, least: f64| {
        let what = format!("speed of a {what} | {peer}");
        let ratio = faster(&what, ours, theirs, least);
        ratios.push((what, ratio));
    };
    for peer in outcomes {
        let name = peer.kind.name();
        match peer.kind {
            Kind::Restic(_) => {
                add("backup in one process", &name, ours.first, peer.first, 3.0);
                add("backup through agents", &name, agents.first, peer.first, 2.0);
            }
            Kind::Borg => add("backup in one process", &name, ours.first, peer.first, 2.0),
            _ => {}
        }
    }
    for (what, ours) in [("restore in one process", ours), ("restore through agents", agents)] {
        add(
            what,
            "`zstd -d \\| tar -x`",
            ours.restore.unwrap(),
            tar.restore.unwrap(),
            1.0,
        );
    }
    ratios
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

    println!(
        "Each tool backs up three brokers that have the same {megabytes} MB each, and then backs them up again unchanged.\n\
         The time in brackets is processor time."
    );
    head(&[
        "Tool",
        "First backup",
        "Stored",
        "Second backup",
        "Added by it",
        "Restore",
    ]);
    for outcome in &outcomes {
        let (second, added) = outcome
            .second
            .map(|(cost, added)| (cost.to_string(), mega(added)))
            .unzip();
        let later = [second, added, outcome.restore.map(|cost| cost.to_string())].map(Option::unwrap_or_default);
        let (name, stored) = (outcome.kind.name(), mega(outcome.stored));
        println!("| {name} | {} | {stored} | {} |", outcome.first, later.join(" | "));
    }
    // The table has the figures themselves, so only the verdicts are wanted.
    ratios(&outcomes);
    let (ssh, archives) = (of(&outcomes, &ssh), of(&outcomes, &archives).first);
    let (second, added) = ssh.second.unwrap();
    faster("speed of a first backup over SSH / archives", ssh.first, archives, 1.0);
    faster("speed of a second backup over SSH / archives", second, archives, 3.0);
    judge(
        "% added by a second backup",
        100.0 * added as f64 / ssh.stored as f64,
        ..=1.0,
    );
    let agents = of(&outcomes, &AGENTS);
    let costs = [agents.first, agents.restore.unwrap(), ssh.first, second];
    let centre = costs.iter().map(|cost| cost.memory.centre).max().unwrap();
    let agent = costs.iter().map(|cost| cost.memory.agent).max().unwrap();
    judge("MiB of kbo and its store's process", centre as f64, ..=128.0);
    judge("MiB of an agent", agent as f64, ..=96.0);
    println!("\nkbo and its store's process need at most {centre} MiB for this, and an agent {agent} MiB.");
}

/// Batches of different kinds.
fn shapes(work: &Path, megabytes: usize) {
    let column = |batches| {
        let kinds = [vec![IN_PROCESS, AGENTS], Kind::peers()].concat();
        ratios(&in_turn(work, &Brokers::new(work, megabytes, batches), kinds, false))
    };
    let columns = Batches::EXTREME.map(column);
    println!(
        "\nThe next table repeats the first backup and the restore with four other kinds of record batches, and {megabytes} MB a broker.\n\
         Each cell is kbo's figure divided by that of the other tool, so a speed of 2.00 is twice as fast. The brackets count processor time."
    );
    head(&[&["kbo's", "Compared with"][..], &Batches::EXTREME.map(Batches::name)].concat());
    for (at, (what, _)) in columns[0].iter().enumerate() {
        let figures = columns.each_ref().map(|column| column[at].1.as_str());
        println!("| {what} | {} |", figures.join(" | "));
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
        "\nThe next table shows how the backups grow in {nights} nights. Each broker has {megabytes} MB, and a thirtieth is new every night.\n\
         No backup is deleted. All new records of one broker take {} when they are compressed.",
        mega(new)
    );
    head(&[
        "Tool",
        "Stored after the first night",
        "After the last",
        "Growth, as a multiple of the new records",
        "All backups took",
    ]);
    for ((tool, first), cost) in tools.iter().zip(first).zip(costs) {
        let last = tool.stored();
        let growth = (last - first) as f64 / new as f64;
        if tool.kind == AGENTS {
            judge("growth / new records", growth, ..=1.1);
        }
        let (name, first, last) = (tool.kind.name(), mega(first), mega(last));
        println!("| {name} | {first} | {last} | {growth:.3} | {cost} |");
    }
}
