//! Runs hooks, with a time limit. They end when kbo is interrupted.

use std::os::unix::process::ExitStatusExt;
use std::process::{ExitStatus, Stdio};
use std::time::{Duration, Instant};
use std::{fmt, io};

use kbo_core::config::hooks::{HookCommand, Hooks, Moment};
use kbo_core::run::cancel::{Cancel, Urgency};
use rustix::process::{Pid, Signal, kill_process_group};
use serde::Serialize;
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};

/// Environment variable set for hooks, so that a kbo called by one does not run hooks again.
const CALLED_BY_HOOK: &str = "KBO_RUN_HOOK";

/// Time for a hook to end after SIGTERM.
const TO_END: Duration = Duration::from_secs(5);

/// The result of a hook.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[non_exhaustive]
pub struct HookRun {
    /// When it was due.
    pub hook: Moment,
    /// Position among the hooks of that moment, from 1.
    pub number: usize,
    /// The program without its arguments, which may be secrets.
    pub program: String,
    /// How long it ran.
    pub seconds: f64,
    /// Why it failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
}

impl fmt::Display for HookRun {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let failure = self.failure.as_deref().unwrap_or("done");
        write!(
            f,
            "hooks.{} number {} ({}): {failure}",
            self.hook.as_str(),
            self.number,
            self.program
        )
    }
}

/// What hooks receive.
pub(super) struct Facts {
    /// Environment variables; only those that have a value.
    pub(super) variables: Vec<(&'static str, String)>,
    /// A JSON document on standard input.
    pub(super) document: String,
}

/// Runs the hooks of a moment, one after the other. If a `before` hook fails, the remaining ones are skipped.
///
/// Hooks are stopped when the urgency of `cancel` reaches `end_at`.
pub(super) async fn run(
    hooks: &Hooks,
    moment: Moment,
    facts: &Facts,
    cancel: &Cancel,
    end_at: Urgency,
) -> Vec<HookRun> {
    let commands = hooks.of(moment);
    if !commands.is_empty() && std::env::var_os(CALLED_BY_HOOK).is_some() {
        tracing::info!("called by a hook; hooks are skipped");
        return vec![];
    }
    let mut runs = vec![];
    for (at, command) in commands.iter().enumerate() {
        let begun = Instant::now();
        let failure = one(command, moment, facts, hooks.timeout, cancel.reached(end_at))
            .await
            .err();
        let run = HookRun {
            hook: moment,
            number: at + 1,
            program: command.0.first().cloned().unwrap_or_default(),
            seconds: begun.elapsed().as_secs_f64(),
            failure,
        };
        // Failures are reported with the run.
        tracing::info!("{run}");
        let refuses = moment == Moment::Before && run.failure.is_some();
        runs.push(run);
        if refuses {
            break;
        }
    }
    runs
}

async fn one(
    command: &HookCommand,
    moment: Moment,
    facts: &Facts,
    timeout: Duration,
    ended: impl Future<Output = ()>,
) -> Result<(), String> {
    let mut child = spawn(command, moment, facts).map_err(|error| format!("cannot be started: {error}"))?;
    let group = child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
    // Written concurrently with the wait, because a hook need not read its input.
    let document = facts.document.clone().into_bytes();
    let writing = child.stdin.take().map(|mut stdin| {
        tokio::spawn(async move {
            // A hook may close its input early.
            let _ = stdin.write_all(&document).await;
        })
    });
    let result = tokio::select! {
        status = child.wait() => judged(status),
        () = tokio::time::sleep(timeout) => {
            end(&mut child, group).await;
            Err(format!("did not end within {} s and was stopped", timeout.as_secs()))
        }
        () = ended => {
            end(&mut child, group).await;
            Err("stopped because kbo was interrupted".to_owned())
        }
    };
    if let Some(writing) = writing {
        writing.abort();
    }
    result
}

fn spawn(command: &HookCommand, moment: Moment, facts: &Facts) -> io::Result<Child> {
    let (program, arguments) = command.0.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    let variables = facts
        .variables
        .iter()
        .map(|(name, value)| (*name, value.replace('\0', "")));
    Command::new(program)
        .args(arguments)
        .env(CALLED_BY_HOOK, moment.as_str())
        .envs(variables)
        .stdin(Stdio::piped())
        // Standard output is reserved for kbo's own output.
        .stdout(Stdio::from(io::stderr()))
        .stderr(Stdio::inherit())
        // Its own process group, so that Ctrl-C reaches only kbo, and so that everything the hook started can be
        // ended.
        .process_group(0)
        .kill_on_drop(true)
        .spawn()
}

fn judged(status: io::Result<ExitStatus>) -> Result<(), String> {
    let status = status.map_err(|error| format!("waiting for it failed: {error}"))?;
    match (status.success(), status.code(), status.signal()) {
        (true, ..) => Ok(()),
        (false, Some(code), _) => Err(format!("exit code {code}")),
        (false, None, Some(signal)) => Err(format!("killed by signal {signal}")),
        (false, None, None) => Err(status.to_string()),
    }
}

/// Ends a hook and all processes it started: SIGTERM first, then SIGKILL.
async fn end(child: &mut Child, group: Option<Pid>) {
    let Some(group) = group else { return };
    let _ = kill_process_group(group, Signal::TERM);
    let _ = tokio::time::timeout(TO_END, child.wait()).await;
    // Other processes of the group may outlive the hook.
    let _ = kill_process_group(group, Signal::KILL);
    let _ = child.wait().await;
}
