//! Opens clusters for the command line: this program itself serves as agent, prompts for passphrases, and shows
//! events.

use std::io;
use std::path::Path;
use std::time::Duration;

use kbo::{Cancel, Event, Kbo, Recovery};
use kbo_archive::store::StoreProgram;
use kbo_core::config::Config;
use kbo_core::ports::monitor::Monitor;

/// The program accesses the store through a child process.
pub(crate) use kbo_archive::store::ProcessStore as Store;

use crate::args::Global;
use crate::progress::Progress;
use crate::{interrupt, output, passphrases};

/// Sets up the library for commands.
pub(crate) fn kbo(config: Config, global: &Global, progress: &Progress, cancel: Cancel) -> Kbo {
    let (progress, quiet) = (progress.clone(), global.quiet);
    Kbo::new(config)
        .program_is_this()
        .passphrases(passphrases::asking(global.passphrases.as_deref()))
        .cancel(cancel)
        .on_event(move |event| show(event, &progress, quiet))
}

fn show(event: Event, progress: &Progress, quiet: bool) {
    match event {
        Event::Run(event) => progress.event(event),
        Event::Waiting { limit, why } if !quiet => {
            output::error_line(&format!("waiting up to {} s: {why}", limit.as_secs()));
        }
        Event::Recovering => {
            interrupt::note_recovery();
            output::error_line("a previous run died; undoing it first");
        }
        Event::Recovered(recovery) => {
            say(&recovery);
            output::error_line(&recovery.verdict);
        }
        Event::NotRecovered => output::error_line(
            "the restore continues; nodes that are down stay down until `kbo recover` or `kbo start`",
        ),
        Event::Settled { node, left } => output::error_line(&format!("{node}: {left}")),
        _ => {}
    }
}

/// Prints what was undone and what could not be undone. The caller prints the verdict.
pub(crate) fn say(recovery: &Recovery) {
    let recovered = &recovery.details;
    for failure in recovered.runs.iter().flat_map(|report| &report.failures) {
        output::error_line(&format!("failed: {failure}"));
    }
    for (node, undone) in &recovered.undone {
        output::error_line(&format!("{node}: {undone}"));
    }
    for report in &recovered.runs {
        for kept in report.kept.iter().filter(|kept| kept.run == report.run) {
            output::error_line(&format!("{kept} are kept: {}", kept.commands()));
        }
    }
    for (node, error) in &recovered.unswept {
        output::error_line(&format!("{node}: its work folders could not be removed: {error}"));
    }
    for text in recovered.attention() {
        output::error_line(&format!("needs attention: {text}"));
    }
}

/// A store without a configuration, from its path and time limit. Nothing is started yet.
pub(crate) fn store_at(root: &Path, patience: Duration, cancel: &Cancel) -> io::Result<Store> {
    Ok(Store::new(root, StoreProgram::own()?, patience, cancel.clone()))
}
