//! Prompts that Ctrl-C can end, leaving the terminal as it was.

use std::future::Future;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use kbo::{Error, Outcome, Secret};
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};
use tokio::signal::unix::{SignalKind, signal};

use crate::{canvas, output};

static ASKS_SECRET: AtomicBool = AtomicBool::new(false);

/// The terminal's settings before a prompt; `None` without a terminal.
struct Before(Option<Termios>);

impl Before {
    fn look() -> Self {
        Self(tcgetattr(std::io::stdin()).ok())
    }

    fn restore(&self) {
        if let Some(before) = &self.0 {
            // rpassword turns the echo off only after it has shown its prompt, and must not do so after us.
            let has_echo = || tcgetattr(std::io::stdin()).is_ok_and(|now| now.local_modes.contains(LocalModes::ECHO));
            let until = Instant::now() + Duration::from_secs(5);
            while ASKS_SECRET.load(Ordering::SeqCst) && has_echo() && Instant::now() < until {
                std::thread::sleep(Duration::from_millis(5));
            }
            let _ = tcsetattr(std::io::stdin(), OptionalActions::Now, before);
        }
    }
}

/// Runs work that may prompt. Ctrl-C and SIGTERM end it and turn the echo on again.
pub(crate) async fn interruptible<T>(work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let before = Before::look();
    let failed =
        |error: std::io::Error| Error::new(Outcome::Failed, format!("cannot install the signal handler: {error}"));
    let mut interrupt = signal(SignalKind::interrupt()).map_err(failed)?;
    let mut terminate = signal(SignalKind::terminate()).map_err(failed)?;
    let signalled = async {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    };
    tokio::select! {
        done = work => done,
        () = signalled => {
            before.restore();
            output::error_line("");
            Err(Error::new(Outcome::Interrupted, "interrupted"))
        }
    }
}

/// Runs blocking work on its own thread.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|error| Error::new(Outcome::Failed, format!("a thread died: {error}")))
}

/// Ctrl-C was pressed at a prompt.
#[derive(Debug, thiserror::Error)]
#[error("interrupted")]
pub(crate) struct Interrupted;

impl From<Interrupted> for Error {
    fn from(interrupted: Interrupted) -> Self {
        Error::new(Outcome::Interrupted, interrupted.to_string())
    }
}

/// Asks for a secret without echo, before any work has begun: Ctrl-C ends kbo and turns the echo on again. Returns
/// `None` without a terminal or at the end of input. Call it on a multi-threaded runtime.
pub(crate) fn secret(question: &str) -> Result<Option<Secret>, Interrupted> {
    if !output::has_terminal() {
        return Ok(None);
    }
    let before = Before::look();
    // The signal arrives before rpassword turns the echo on again.
    let heard = signal(SignalKind::interrupt());
    let watch = tokio::spawn(async move {
        if let Ok(mut heard) = heard {
            heard.recv().await;
            before.restore();
            output::error_line("");
            output::error_line("kbo: interrupted");
            std::process::exit(i32::from(Outcome::Interrupted.exit_code()));
        }
    });
    let typed = typed(question);
    watch.abort();
    typed
}

fn typed(question: &str) -> Result<Option<Secret>, Interrupted> {
    let _question = canvas::Question::begin();
    ASKS_SECRET.store(true, Ordering::SeqCst);
    let typed = rpassword::prompt_password(question);
    ASKS_SECRET.store(false, Ordering::SeqCst);
    match typed {
        Ok(typed) => Ok(Some(Secret::new(typed))),
        Err(error) if error.kind() == std::io::ErrorKind::Interrupted => Err(Interrupted),
        Err(_) => Ok(None),
    }
}

/// Like [`secret`], for use within [`interruptible`].
pub(crate) async fn password(question: String) -> Result<Option<Secret>, Error> {
    if !output::has_terminal() {
        return Ok(None);
    }
    Ok(blocking(move || typed(&question)).await??)
}

/// Asks yes or no. Returns `None` without a terminal.
pub(crate) async fn confirm(question: String) -> Result<Option<bool>, Error> {
    blocking(move || output::confirm(&question)).await
}

/// Asks for a line. Returns `None` without a terminal.
pub(crate) async fn ask(question: String) -> Result<Option<String>, Error> {
    blocking(move || output::ask(&question)).await
}
