//! `kbo agent` and the other processes that kbo starts by itself.

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use kbo_transport::agent::{AgentLimits, serve_stdio};

use crate::args::AgentArgs;

/// Prints the Kafka containers of this machine's engine in one line.
pub(crate) fn survey(socket: &str) -> ExitCode {
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            crate::output::error_line(&format!("the survey cannot start: {error}"));
            return ExitCode::FAILURE;
        }
    };
    crate::output::line(&runtime.block_on(kbo_transport::survey::answer(socket)));
    ExitCode::SUCCESS
}

/// Freezes a container for the agent that started this process.
pub(crate) fn freeze() -> ExitCode {
    match kbo_transport::local::serve_switch() {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}

/// Two threads are enough for one client. If they cannot be started, that is reported.
fn runtime(whose: &str) -> Option<tokio::runtime::Runtime> {
    let built = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build();
    built
        .inspect_err(|error| crate::output::error_line(&format!("{whose} cannot start: {error}")))
        .ok()
}

/// Does work that reads standard input, and then ends at once: a thread may still be blocked there.
pub(crate) fn serve(whose: &str, work: impl Future<Output = std::io::Result<()>>) -> ExitCode {
    let Some(runtime) = runtime(whose) else {
        return ExitCode::FAILURE;
    };
    let result = runtime.block_on(work);
    if let Err(error) = &result {
        crate::output::error_line(&error.to_string());
    }
    std::process::exit(i32::from(result.is_err()));
}

/// Serves the store's disk until the other end is gone, then ends at once.
pub(crate) fn store() -> ExitCode {
    let Some(runtime) = runtime("the store's process") else {
        return ExitCode::FAILURE;
    };
    tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        .with_max_level(tracing_subscriber::filter::LevelFilter::WARN)
        .with_ansi(false)
        .with_level(false)
        .with_target(false)
        .without_time()
        .init();
    let replace = |path: &Path, text: &str| {
        // Another user reads the file, and a service's umask may deny access.
        crate::atomic::make_folder(path.parent().unwrap_or(Path::new("/")), 0o755, None)?;
        crate::atomic::replace(path, text, 0o644)
    };
    let services = kbo_archive::store::Services {
        replace,
        repository: kbo::stores::repository,
    };
    let served = kbo_archive::standard_streams::open()
        .and_then(|(input, output)| runtime.block_on(kbo_archive::store::serve(input, output, services)));
    // Some threads may be blocked in system calls until the disk answers.
    std::process::exit(i32::from(served.is_err()));
}

/// Serves the node until the client says goodbye. If the client vanishes, the agent first undoes what the client left
/// unfinished.
pub(crate) fn run(args: &AgentArgs) -> ExitCode {
    let level = tracing_subscriber::filter::LevelFilter::WARN;
    tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        .with_max_level(level)
        .with_ansi(false)
        .without_time()
        .init();
    let Some(runtime) = runtime("the agent") else {
        return ExitCode::FAILURE;
    };
    let limits = AgentLimits {
        silence: Duration::from_secs(args.silence),
        ..AgentLimits::default()
    };
    let result = runtime.block_on(serve_stdio(limits));
    if let Err(error) = &result {
        crate::output::error_line(&error.to_string());
    }
    // A thread may still be blocked reading standard input.
    std::process::exit(i32::from(result.is_err()));
}
