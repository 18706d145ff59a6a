//! kbo on the command line: parses arguments, calls the library, and shows the result.

mod answer;
mod apart;
mod args;
mod canvas;
mod commands;
mod interrupt;
mod layout;
mod logging;
mod menu;
mod open;
mod output;
mod paint;
mod passphrases;
mod progress;
mod terminal;

use std::process::ExitCode;

use answer::Answer;
use args::{Cli, Command};
use clap::FromArgMatches;
use kbo::Outcome;

/// Prints a clap error. `--help` and `--version` are not failures. With `--json` a failure is also printed as a
/// document.
fn misused(error: &clap::Error) -> ExitCode {
    let (code, text) = (error.exit_code(), error.to_string());
    match error.kind() {
        // The reason comes from kbo, and can be long.
        clap::error::ErrorKind::ValueValidation => output::error_line(text.trim_end()),
        _ => drop(error.print()),
    }
    if code != 0 && std::env::args_os().any(|argument| argument == "--json") {
        let data = serde_json::json!({ "verdict": error.kind().to_string() });
        Answer::new(Outcome::Usage, &data).print(true);
    }
    ExitCode::from(u8::try_from(code).unwrap_or(2))
}

/// Parses the arguments. Without a command, a person at a terminal gets the menu and a script gets the error.
fn parsed() -> Result<Cli, clap::Error> {
    let parse =
        |words: Vec<std::ffi::OsString>| Cli::from_arg_matches(&args::help::command().try_get_matches_from(words)?);
    let error = match parse(std::env::args_os().collect()) {
        Err(error) if is_without_command(&error) && menu::is_possible() => error,
        Err(error) if error.use_stderr() => {
            let again = |list| parse(with_backup_apart(std::env::args_os().collect(), list)?).ok();
            let restore = again("--topic").filter(|cli| matches!(cli.command, args::Command::Restore(_)));
            let replay = || again("--bootstrap").filter(|cli| matches!(cli.command, args::Command::Replay(_)));
            return restore.or_else(replay).ok_or(error);
        }
        parsed => return parsed,
    };
    let menu = std::env::args_os().chain(["menu".into()]);
    parse(menu.collect()).ok().filter(|cli| !cli.global.json).ok_or(error)
}

/// In `restore --topic orders latest`, the option with a `list` has taken the backup too.
fn with_backup_apart(mut words: Vec<std::ffi::OsString>, list: &str) -> Option<Vec<std::ffi::OsString>> {
    let option = words.iter().rposition(|word| word == list)?;
    let names = words[option + 1..]
        .iter()
        .take_while(|word| !word.as_encoded_bytes().starts_with(b"-"));
    let backup = words.remove(option + Some(names.count()).filter(|count| *count > 1)?);
    words.extend(["--".into(), backup]);
    Some(words)
}

fn is_without_command(error: &clap::Error) -> bool {
    use clap::error::ErrorKind;
    matches!(
        error.kind(),
        ErrorKind::MissingSubcommand | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
    )
}

fn main() -> ExitCode {
    let cli = match parsed() {
        Ok(cli) => Cli {
            command: cli.command.unaliased(),
            ..cli
        },
        Err(error) => return misused(&error),
    };
    if cli.global.second && !cli.command.works_on_second() {
        let refused = kbo::Error::new(Outcome::Usage, "--second is for commands that work on existing backups")
            .hint("leave it out; `kbo copy --all` brings new backups to the second repository");
        return ExitCode::from(Answer::from(refused).print(cli.global.json));
    }
    if cli.global.choices() > 1 {
        let refused = kbo::Error::new(
            Outcome::Usage,
            "--config, --compose, --container and --namespace each choose a cluster",
        )
        .hint("give only one of them");
        return ExitCode::from(Answer::from(refused).print(cli.global.json));
    }
    if cli.global.context.is_some() && cli.global.namespace.is_none() {
        let refused = kbo::Error::new(Outcome::Usage, "--context goes with --namespace")
            .hint("a kbo.toml has `context` under [kubernetes]");
        return ExitCode::from(Answer::from(refused).print(cli.global.json));
    }
    if let Err(refused) = cli.command.check_times() {
        return ExitCode::from(Answer::from(refused).print(cli.global.json));
    }
    if !kbo::cli::system::IS_LINUX {
        kbo::cli::system::allow_many_files();
    }
    if let Some(code) = commands::agent::run(&cli.command) {
        return code;
    }
    apart::end_with_parent();
    if !kbo::cli::system::IS_LINUX && cli.command.may_change_cluster() {
        let text =
            "kbo for macOS was built, but never run on a Mac by its tests; try it on a cluster that you can lose first";
        output::warnings(&[text.to_owned()]);
    }
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            output::error_line(&format!("cannot start: {error}"));
            return ExitCode::from(1);
        }
    };
    let code = match cli.command {
        Command::Menu => menu::run(runtime.handle(), &cli.global),
        _ if apart::concerns(&cli.command, &cli.global) => runtime.block_on(apart::run(&cli.global)),
        _ => runtime.block_on(commands::run(cli)),
    };
    canvas::clear();
    runtime.block_on(commands::agent::helpers_gone());
    // An interrupted prompt leaves a thread that still reads the terminal. Do not wait for it.
    runtime.shutdown_background();
    logging::file::finish();
    match output::unwritten() {
        Some(why) if code == 0 => {
            output::error_line(&format!("kbo: the output could not be written: {why}"));
            ExitCode::from(1)
        }
        _ => ExitCode::from(code),
    }
}
