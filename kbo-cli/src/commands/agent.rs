//! `kbo agent` and the other processes that kbo starts by itself.

use std::process::ExitCode;

/// Waits until the helper containers that this process has started are removed.
pub(crate) use kbo_transport::carriers::docker::helpers_gone;

use crate::args::Command;

/// Serves as one of these processes; `None` for any other command.
pub(crate) fn run(command: &Command) -> Option<ExitCode> {
    match command {
        Command::StoreAgent => Some(store()),
        Command::LogAgent(args) => Some(crate::logging::file::serve(&args.file)),
        #[cfg(target_os = "linux")]
        _ => linux::run(command),
        // Only Linux can be a node. The agent still names its protocol, by which the library knows its program.
        #[cfg(not(target_os = "linux"))]
        Command::Agent(_) => Some(serve(
            "the agent",
            kbo_transport::agent::write_hello(tokio::io::stdout()),
        )),
        #[cfg(not(target_os = "linux"))]
        _ => None,
    }
}

/// Two threads are enough for one client. If they cannot be started, that is reported.
fn runtime(whose: &str) -> Option<tokio::runtime::Runtime> {
    let built = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build();
    built
        .inspect_err(|error| crate::output::report_to_parent(&format!("{whose} cannot start: {error}")))
        .ok()
}

/// Does work that reads standard input, and then ends at once: a thread may still be blocked there.
fn serve(whose: &str, work: impl Future<Output = Result<(), impl ToString>>) -> ExitCode {
    let Some(runtime) = runtime(whose) else {
        return ExitCode::FAILURE;
    };
    let result = runtime.block_on(work);
    if let Err(error) = &result {
        crate::output::report_to_parent(&error.to_string());
    }
    std::process::exit(i32::from(result.is_err()));
}

/// Serves the store's disk until the other end is gone, then ends at once.
fn store() -> ExitCode {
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
    let services = kbo_archive::store::Services {
        replace: kbo::cli::files::publish,
        repository: kbo::cli::stores::repository,
    };
    let served = kbo_disk::standard_streams::open()
        .and_then(|(input, output)| runtime.block_on(kbo_archive::store::serve(input, output, services)));
    // Some threads may be blocked in system calls until the disk answers.
    std::process::exit(i32::from(served.is_err()));
}

/// The processes on nodes and in containers.
#[cfg(target_os = "linux")]
mod linux {
    use std::process::ExitCode;
    use std::time::Duration;

    use kbo_node::agent::serve::AgentLimits;
    use kbo_node::agent::stdio::serve_stdio;

    use super::serve;
    use crate::args::{AgentArgs, Command};

    pub(super) fn run(command: &Command) -> Option<ExitCode> {
        Some(match command {
            Command::Agent(args) => node(args),
            // Freezes a container for the agent that started this process.
            Command::FreezeAgent => kbo_node::local::serve_switch().map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS),
            Command::JobAgent => {
                log_warnings();
                serve("the keeper of the Job", kbo_node::agent::keeper::keep_job())
            }
            Command::AttachAgent { pid } => {
                crate::output::line(&kbo_node::local::serve_attach(*pid));
                ExitCode::SUCCESS
            }
            Command::Survey(args) => survey(&args.socket),
            Command::DrillAgent => serve("the rehearsal", kbo_sandbox::drill::serve()),
            Command::BranchAgent => serve("the host of branches", kbo_sandbox::branch::serve()),
            Command::RelayAgent(args) => serve("the relay", kbo_transport::carriers::ssh::relay::serve(&args.socket)),
            _ => return None,
        })
    }

    /// Prints the Kafka containers of this machine's engine in one line.
    fn survey(socket: &str) -> ExitCode {
        let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => runtime,
            Err(error) => {
                crate::output::report_to_parent(&format!("the survey cannot start: {error}"));
                return ExitCode::FAILURE;
            }
        };
        crate::output::line(&runtime.block_on(kbo_node::survey::answer(socket)));
        ExitCode::SUCCESS
    }

    /// An agent's standard error goes to its client, and a keeper's into the log of its Job.
    fn log_warnings() {
        let level = tracing_subscriber::filter::LevelFilter::WARN;
        tracing_subscriber::fmt()
            .with_writer(std::io::stderr)
            .with_max_level(level)
            .with_ansi(false)
            .without_time()
            .init();
    }

    /// Serves the node until the client says goodbye. If the client vanishes, the agent first undoes what the client left
    /// unfinished.
    fn node(args: &AgentArgs) -> ExitCode {
        log_warnings();
        let limits = AgentLimits {
            silence: Duration::from_secs(args.silence),
            ..AgentLimits::default()
        };
        serve("the agent", serve_stdio(limits))
    }
}
