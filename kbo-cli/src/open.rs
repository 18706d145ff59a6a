//! Opens clusters for the command line: this program itself serves as agent, prompts for passphrases, and shows
//! events.

use kbo::cli::types::Monitor;
use kbo::types::Config;
use kbo::{Cancel, Event, Kbo, Recovery};
use parking_lot::Mutex;

use crate::args::Global;
use crate::progress::Progress;
use crate::{interrupt, output, passphrases};

/// Sets up the library for commands.
pub(crate) fn kbo(config: Config, global: &Global, progress: &Progress, cancel: Cancel) -> Kbo {
    let (progress, quiet) = (progress.clone(), global.quiet);
    let query = Mutex::new(None);
    Kbo::new(config)
        .configure(|config| config.settings.trusts_restarts = global.trust_restart)
        .program_is_this()
        .passphrases(passphrases::asking(global.passphrases.as_deref()))
        .cancel(cancel)
        .on_event(move |event| match event {
            Event::Query(title) => *query.lock() = title.map(|title| progress.task(title, 0)),
            event => show(event, &progress, quiet),
        })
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
        Event::Warning(text) => output::warnings(&[text]),
        Event::Replanning(why) => output::error_line(&format!("making a new plan: {why}")),
        Event::BeforeHooks => progress.closes(),
        Event::AwaitingClients(limit) => output::error_line(&format!(
            "the `before` hooks have run; waiting up to {} s for the topics' clients to leave",
            limit.as_secs()
        )),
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
