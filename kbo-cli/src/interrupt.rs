//! Handles Ctrl-C, SIGTERM and SIGHUP (a closed terminal). The first undoes the run and ends it, the second ends it
//! within seconds.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kbo::types::Phase;
use kbo::{Cancel, Outcome};
use tokio::signal::unix::{SignalKind, signal};

/// Time to end after a second interrupt: 1 s for the current step, 5 s for the undo, 2 s for closing the run, and a
/// margin.
const HURRIED: Duration = Duration::from_secs(12);

/// Whether nodes are stopped, or may be.
static IN_WINDOW: AtomicBool = AtomicBool::new(false);

/// Whether the command keeps what it has done.
static HAS_NO_UNDO: AtomicBool = AtomicBool::new(false);

/// Whether the command changes no cluster.
static HAS_NO_NODES: AtomicBool = AtomicBool::new(false);

/// Whether signals are meant for a command of the user.
static IS_LEFT: AtomicBool = AtomicBool::new(false);

/// Records that signals no longer concern kbo, because it passes them on to a command that it waits for.
pub(crate) fn leave_to_command() {
    IS_LEFT.store(true, Ordering::SeqCst);
}

/// Records that the command has ended.
pub(crate) fn take_back() {
    IS_LEFT.store(false, Ordering::SeqCst);
}

/// Records that an interrupt only stops the command.
pub(crate) fn note_no_undo() {
    HAS_NO_UNDO.store(true, Ordering::Relaxed);
}

/// Records that an interrupt leaves nothing for `kbo recover`.
pub(crate) fn note_no_nodes() {
    HAS_NO_NODES.store(true, Ordering::Relaxed);
}

/// Records the phase of the run.
pub(crate) fn note(phase: Phase) {
    let is_up = matches!(
        phase,
        Phase::Idle
            | Phase::Preflight
            | Phase::Staging
            | Phase::Archiving
            | Phase::Committing
            | Phase::Cleaning
            | Phase::Settling
            | Phase::Done
            | Phase::RolledBack
            | Phase::Refused
    );
    // Nodes may still be stopped when the undo begins.
    if phase != Phase::Undoing {
        IN_WINDOW.store(!is_up, Ordering::Relaxed);
    }
}

/// Records that an earlier run may have left nodes stopped.
pub(crate) fn note_recovery() {
    IN_WINDOW.store(true, Ordering::Relaxed);
}

/// Ends the process if an operation still hangs after all deadlines.
fn end_by_force() {
    std::thread::spawn(|| {
        std::thread::sleep(HURRIED);
        let (outcome, what) = match IN_WINDOW.load(Ordering::Relaxed) {
            true => (
                Outcome::NeedsPerson,
                "nodes it had stopped undo their own part; run `kbo recover` for the rest",
            ),
            false if HAS_NO_NODES.load(Ordering::Relaxed) => (Outcome::Interrupted, "it is left unfinished"),
            false if HAS_NO_UNDO.load(Ordering::Relaxed) => (Outcome::Interrupted, "run the same command to continue"),
            false => (Outcome::Interrupted, "run `kbo recover` to clean up"),
        };
        let text = format!("kbo: interrupted twice, but an operation hangs: {what}");
        let told = std::thread::spawn(move || {
            crate::canvas::clear();
            crate::output::error_line(&text);
        });
        for _ in 0..10 {
            if told.is_finished() {
                break;
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        std::process::exit(i32::from(outcome.exit_code()));
    });
}

/// Forwards signals to `cancel` from now on.
pub(crate) fn listen(cancel: Cancel) -> std::io::Result<()> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    // A process started with `nohup` continues when its terminal is closed.
    let mut hangup = match kbo::cli::system::ignores_hangup() {
        true => None,
        false => Some(signal(SignalKind::hangup())?),
    };
    tokio::spawn(async move {
        loop {
            tokio::select! {
                Some(()) = interrupt.recv() => {}
                Some(()) = terminate.recv() => {}
                Some(()) = async { hangup.as_mut()?.recv().await } => {}
                else => return,
            }
            if IS_LEFT.load(Ordering::SeqCst) {
                continue;
            }
            let again = cancel.is_asked();
            cancel.ask();
            let text = if HAS_NO_NODES.load(Ordering::Relaxed) {
                "interrupted: stopping, and removing what is unfinished"
            } else if HAS_NO_UNDO.load(Ordering::Relaxed) {
                "interrupted: stopping; what was written stays"
            } else if again {
                "interrupted again: undoing what is possible within seconds; the nodes and `kbo recover` undo the rest"
            } else {
                "interrupted: finishing the step, then undoing; interrupt again to stop within seconds"
            };
            if again {
                end_by_force();
            }
            // On its own thread, because whoever reads stderr may have stopped reading.
            tokio::task::spawn_blocking(move || crate::output::error_line(text));
        }
    });
    Ok(())
}
