//! `kbo completions`

use clap::CommandFactory;
use clap_complete::Shell;
use serde::Serialize;

use super::Outcome;
use crate::answer::Answer;
use crate::args::{Cli, CompletionsArgs};
use crate::output;

#[derive(Serialize)]
struct CompletionsOutput {
    shell: String,
    script: String,
}

pub(super) fn run(args: &CompletionsArgs, json: bool) -> Answer {
    let script = script(args.shell);
    if !json {
        output::line(script.trim_end());
    }
    let shell = args.shell.to_string();
    Answer::new(Outcome::Done, &CompletionsOutput { shell, script })
}

/// The completion script for a shell.
pub(super) fn script(shell: Shell) -> String {
    let whole = Cli::command();
    // clap_complete would include hidden commands.
    let shown = whole.get_subcommands().filter(|command| !command.is_hide_set());
    let mut shown = clap::Command::new("kbo")
        .version(env!("CARGO_PKG_VERSION"))
        .args(whole.get_arguments().cloned())
        .subcommands(shown.cloned());
    let mut bytes = vec![];
    clap_complete::generate(shell, &mut shown, "kbo", &mut bytes);
    String::from_utf8_lossy(&bytes).into_owned()
}
