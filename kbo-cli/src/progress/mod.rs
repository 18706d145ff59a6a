//! Progress on stderr: one line per phase and, on a terminal, live rows with a bar for each node that transfers data.

mod bars;
mod story;
mod waits;

use std::io::IsTerminal;
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::ValueEnum;
use kbo::cli::text::one_line;
use kbo::cli::types::Monitor;
use kbo::types::MonitorEvent;
use parking_lot::{Mutex, MutexGuard};
use story::RunProgress;

use crate::paint::{self, Span, Tone, fitted, painted};
use crate::{canvas, output};

/// How progress is shown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum ProgressMode {
    /// Live bars on a terminal, lines elsewhere.
    #[default]
    Auto,
    /// Lines only.
    Plain,
}

/// Shows the progress of runs and other long work. Clones share the display.
#[derive(Clone)]
pub(crate) struct Progress(Arc<Inner>);

struct Inner {
    shown: Shown,
    story: Mutex<RunProgress>,
    begun: Instant,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Shown {
    /// Nothing (`--quiet`).
    Nothing,
    /// Live rows on a terminal.
    Screen,
    /// Line by line.
    Lines,
}

impl Progress {
    /// Chooses the display from stderr and the options.
    pub(crate) fn new(mode: ProgressMode, is_quiet: bool) -> Self {
        let can_draw = || std::io::stderr().is_terminal() && std::env::var_os("TERM").is_none_or(|term| term != "dumb");
        Self::shown(match mode {
            _ if is_quiet => Shown::Nothing,
            ProgressMode::Auto if can_draw() => Shown::Screen,
            _ => Shown::Lines,
        })
    }

    fn shown(shown: Shown) -> Self {
        Self(Arc::new(Inner {
            shown,
            story: Mutex::default(),
            begun: Instant::now(),
        }))
    }

    /// Shows work outside a run until the returned value is dropped. `bytes` is the total, or 0 if unknown.
    pub(crate) fn task(&self, title: impl Into<String>, bytes: u64) -> Task {
        self.turn(|story, now| story.works(title.into(), bytes, now));
        self.draws();
        Task(self.clone())
    }

    /// Like [`Self::task`], for one of several steps. Without a live display, its title gets a line.
    pub(crate) fn step(&self, title: &str, bytes: u64) -> Task {
        self.now_and_then(Some(title.to_owned()));
        self.task(title, bytes)
    }

    /// Ends the current phase without a line, because it only inspected the nodes.
    pub(crate) fn pauses(&self) {
        self.turn(|story, now| story.ends(now));
        self.stops_drawing();
    }

    /// Ends the current phase with its line. Nothing is drawn until the next one begins.
    pub(crate) fn closes(&self) {
        let told = self.turn(|story, now| story.ends(now));
        self.stops_drawing();
        self.tells(told);
    }

    /// Updates the story. The lock must not be held while printing, because drawing takes it too.
    fn turn<T>(&self, turn: impl FnOnce(&mut RunProgress, Duration) -> T) -> T {
        turn(&mut lock(&self.0.story), self.0.begun.elapsed())
    }

    fn tells(&self, line: Option<Vec<Span>>) {
        if let (Some(line), true) = (line, self.0.shown != Shown::Nothing) {
            output::error_spans(&line);
        }
    }

    fn says(&self, tone: Tone, text: String) {
        self.tells(Some(vec![(tone, text)]));
    }

    fn draws(&self) {
        if self.0.shown != Shown::Screen {
            return;
        }
        let inner = Arc::clone(&self.0);
        let has_colours = paint::are_wanted();
        canvas::show(move |size| {
            let rows = lock(&inner.story).picture(inner.begun.elapsed(), size);
            let row = |row: Vec<Span>| {
                let row = row.into_iter().map(|(tone, text)| (tone, one_line(&text).into_owned()));
                painted(&fitted(row.collect(), size.columns), has_colours)
            };
            rows.into_iter().map(row).collect()
        });
    }

    fn stops_drawing(&self) {
        if self.0.shown == Shown::Screen {
            canvas::clear();
        }
    }

    /// Removes what another kbo process has drawn for this one on the same terminal, after that process has stopped
    /// answering.
    pub(crate) fn wipes(&self) {
        if self.0.shown == Shown::Screen {
            canvas::wipe();
        }
    }

    /// Reports the bytes done of one archive of the current task.
    pub(crate) fn moved(&self, archive: &str, done: u64) {
        let line = self.turn(|story, now| story.works_on(archive, done, now));
        self.now_and_then(line);
    }

    /// Prints the occasional progress line if there is no live display.
    fn now_and_then(&self, line: Option<String>) {
        if let (Some(line), Shown::Lines) = (line, self.0.shown) {
            output::error_line(&line);
        }
    }
}

fn lock(story: &Mutex<RunProgress>) -> MutexGuard<'_, RunProgress> {
    story.lock()
}

/// Work outside a run. Dropping it ends its display.
pub(crate) struct Task(Progress);

impl Task {
    /// Changes the title when the work moves on.
    pub(crate) fn is_now(&self, title: String) {
        self.0.turn(|story, _| story.retitles(title));
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.0.turn(|story, _| story.rests());
        self.0.stops_drawing();
    }
}

impl Monitor for Progress {
    fn event(&self, event: MonitorEvent) {
        match event {
            MonitorEvent::Begun(plan) => self.turn(|story, _| story.begins(&plan)),
            MonitorEvent::Phase(phase) => {
                tracing::info!(%phase, "phase");
                crate::interrupt::note(phase);
                let told = self.turn(|story, now| story.enters(phase, now));
                self.tells(told);
                self.draws();
            }
            MonitorEvent::StepStarted { step } => {
                tracing::info!(%step, "begins");
                self.turn(|story, now| story.starts(step, now));
            }
            MonitorEvent::StepFinished { step, seconds, error } => {
                self.turn(|story, _| story.finishes(&step, error.is_none()));
                if error.is_none() && self.turn(|story, _| story.waits.ends(&step)) {
                    self.says(Tone::Faint, format!("   that took {seconds:.0} s"));
                }
                match error {
                    Some(error) => {
                        tracing::info!(%step, seconds, %error, "failed");
                        self.says(Tone::Bad, format!("   {step}: FAILED after {seconds:.1} s: {error}"));
                    }
                    // With -v the log shows every step.
                    None => tracing::info!(%step, seconds, "done"),
                }
            }
            MonitorEvent::Warning { message, .. } => {
                tracing::info!(text = %message, "warning");
                self.says(Tone::Warning, format!("   warning: {message}"));
            }
            MonitorEvent::Waiting(waiting) => {
                tracing::info!(text = %waiting, "waiting");
                if let Some(line) = self.turn(|story, now| story.waits.begins(&waiting, now)) {
                    self.says(Tone::Faint, line);
                }
            }
            MonitorEvent::Note { node, message } => {
                tracing::info!(%node, text = %message, "note");
                self.says(Tone::Faint, format!("   {node}: {message}"));
            }
            MonitorEvent::Answering { node } => {
                tracing::info!(%node, "answers again");
                self.says(Tone::Faint, format!("   {node} answers again"));
            }
            MonitorEvent::Progress {
                node,
                transfer,
                done,
                total,
            } => {
                let what = transfer.to_string();
                let line = self.turn(|story, now| story.moves(&node, &what, (done, total), now));
                self.now_and_then(line);
            }
            MonitorEvent::Ended => self.closes(),
            _ => {}
        }
    }
}
