//! Development tasks. The command line is in `cli.rs`.

#[path = "../../kbo-cli/tests/scene/answers.rs"]
mod answers;
pub mod audit;
pub mod bench;
mod cli;
pub mod damage;
pub mod demo;
pub mod dist;
mod e2e;
pub mod faults;
pub mod fuzz;
pub mod instant;
pub mod lab;
pub mod long;
pub mod manual;
pub mod mutants;
mod played;
pub mod reference;
mod reliability;
mod restic;
pub mod s3;
pub mod sim;
pub mod soak;
pub mod stranger;
mod surface;
#[path = "../../kbo-cli/tests/scene/terminal.rs"]
#[expect(
    dead_code,
    reason = "only the tests of kbo-cli, which share this file, use everything"
)]
mod terminal;
pub mod test;
pub mod tidy;
mod tool;
mod unit;

pub use cli::Cli;
pub use e2e::single::matrix;

/// Prints progress or an error to standard error. Standard output is reserved for the result of a task.
#[expect(clippy::print_stderr, reason = "the output of a task for its user")]
pub fn say(line: &str) {
    eprintln!("{line}");
}

/// Prints a line of a task's result to standard output.
#[expect(clippy::print_stdout, reason = "the result of a task")]
pub fn print(line: &str) {
    println!("{line}");
}

/// Returns the `target` directory of the workspace.
fn target_dir() -> anyhow::Result<std::path::PathBuf> {
    Ok(lab::workspace()?.join("target"))
}

/// Runs the same work on several threads, by default one per processor, until all have ended.
fn on_threads(
    threads: Option<std::num::NonZero<usize>>,
    work: impl Fn() -> anyhow::Result<()> + Sync,
) -> anyhow::Result<()> {
    let threads = threads
        .or(std::thread::available_parallelism().ok())
        .map_or(1, std::num::NonZero::get);
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..threads).map(|_| scope.spawn(&work)).collect();
        let joined = |thread: std::thread::ScopedJoinHandle<'_, anyhow::Result<()>>| {
            thread.join().map_err(|_| anyhow::anyhow!("a thread has panicked"))?
        };
        threads.into_iter().try_for_each(joined)
    })
}
