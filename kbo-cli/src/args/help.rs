//! The shape of `--help`: commands grouped by task, and examples before options.
//!
//! `help.txt` has a `# heading` for each group, a line `name: summary` for each command, and that command's examples indented below.
//! A subcommand, such as `schedule install`, has no summary.

use clap::builder::StyledStr;
use clap::{Arg, ArgAction, Command, CommandFactory};

use super::Cli;

const EXIT_CODES: &str = "Exit codes:
    0  done
    1  failed, and undone
    2  invalid usage or configuration
    3  refused, and nothing was changed
    4  failed, and the cluster needs manual intervention
    5  a backup is damaged
    6  another run holds the lock
    7  done, but something needs attention
  130  interrupted, and undone";

const SHARED: &str = "Shared options";

/// How many groups `kbo --help` shows. `kbo help` has all.
const EVERYDAY: usize = 2;

/// Whether a shared option, by its id, does something in a command. `name` are the words after `kbo`.
fn is_used(option: &str, name: &str) -> bool {
    let first = name.split(' ').next().unwrap_or_default();
    let is_among = |commands: &str| commands.split(", ").any(|command| command == first || command == name);
    match option {
        "config" => !is_among("init, import-config, completions"),
        "compose" | "container" => !is_among("ssh-setup, role, import-config, completions"),
        "namespace" | "context" => !is_among("ssh-setup, import-config, completions"),
        "with_data" => is_among("backup, restore, reset, check, init, menu"),
        "trust_restart" => {
            is_among("backup, restore, reset, check, previous restore, recover, menu")
                || is_among("start, stop, restart, run, remove, format, certs deploy")
        }
        "on_second" => {
            is_among("list, show, topics, cat, diff, verify, drill, restore, reset, replay, branch, image")
                || is_among("run, pin, unpin, rotate, repository, copy, export")
        }
        "progress" => {
            is_among("backup, restore, reset, branch, capture, image, verify, drill, replay, previous restore, recover")
                || is_among("start, stop, restart, run, remove, format, certs deploy, menu")
                || is_among("status, topics, cat, diff, export, import, copy, repository copy, repository check")
        }
        "verbose" => !is_among("branches, role, import-config, completions"),
        "quiet" => !is_among("branches, role, completions"),
        "json" => !is_among("menu"),
        _ => true,
    }
}

/// What `help.txt` says of a command.
pub(crate) struct Entry {
    pub(crate) group: &'static str,
    /// The words after `kbo`.
    pub(crate) name: &'static str,
    pub(crate) summary: Option<&'static str>,
    examples: Vec<&'static str>,
}

/// The commands in the order in which they are shown.
pub(crate) fn entries() -> Vec<Entry> {
    let (mut entries, mut group) = (Vec::<Entry>::new(), "");
    for line in include_str!("help.txt").lines().filter(|line| !line.is_empty()) {
        if let Some(heading) = line.strip_prefix("# ") {
            group = heading;
        } else if let Some(entry) = entries.last_mut().filter(|_| line.starts_with(' ')) {
            entry.examples.push(line);
        } else {
            let (name, summary) = line
                .split_once(": ")
                .map_or((line, None), |(name, text)| (name, Some(text)));
            entries.push(Entry {
                group,
                name,
                summary,
                examples: vec![],
            });
        }
    }
    entries
}

/// The command line with its help.
pub(crate) fn command() -> Command {
    let (root, entries) = (Cli::command(), entries());
    let (header, literal) = (*root.get_styles().get_header(), *root.get_styles().get_literal());
    let list = |groups: usize| {
        let mut list = String::new();
        for group in entries.chunk_by(|one, next| one.group == next.group).take(groups) {
            list.push_str(&format!("{header}{}:{header:#}\n", group[0].group));
            for (name, summary) in group.iter().filter_map(|entry| Some((entry.name, entry.summary?))) {
                list.push_str(&format!("  {literal}{name:<15}{literal:#}{summary}\n"));
            }
            list.push('\n');
        }
        list + "`kbo COMMAND --help` shows examples and options, and `kbo --version` the version."
    };
    let everyday = list(EVERYDAY) + "\n`kbo help` lists all commands, and the exit codes.";
    // The long form of clap puts an empty line between any two options.
    let help = Arg::new("help").short('h').long("help").action(ArgAction::HelpShort);
    let root = root
        .disable_help_flag(true)
        .arg(help.global(true).help("Print help"))
        .mut_args(|option| {
            if option.is_global_set() {
                option.help_heading(SHARED)
            } else {
                option
            }
        })
        .help_template("{about}\n\n{usage-heading} {usage}\n\n{before-help}")
        .before_help(StyledStr::from(everyday))
        .before_long_help(StyledStr::from(list(usize::MAX) + "\n\n" + EXIT_CODES))
        // For the manual pages and the reference.
        .after_long_help(EXIT_CODES);
    let shared = Vec::from_iter(root.get_arguments().filter(|option| option.is_global_set()).cloned());
    root.mut_subcommands(|command| described(command, "", &entries, &shared))
}

/// Gives a command its examples, and hides the shared options that it does not use.
fn described(command: Command, above: &str, entries: &[Entry], shared: &[Arg]) -> Command {
    let name = format!("{above}{}", command.get_name());
    let Some(entry) = entries.iter().find(|entry| entry.name == name) else {
        return command;
    };
    let header = *command.get_styles().get_header();
    let examples = format!("{header}Examples:{header:#}\n{}", entry.examples.join("\n"));
    let shown = |option: &Arg| {
        option
            .clone()
            .hide(option.is_hide_set() || !is_used(option.get_id().as_str(), &name))
    };
    command
        .args(shared.iter().map(shown))
        .before_help(StyledStr::from(examples))
        .help_template("{about}\n\n{before-help}{usage-heading} {usage}\n\n{all-args}")
        .mut_subcommands(|inner| described(inner, &format!("{name} "), entries, shared))
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches;

    use super::super::documents::{complaint, words};
    use super::*;

    fn help(words: &str) -> String {
        let words = words.split_whitespace().chain(["--help"]);
        command().try_get_matches_from(words).unwrap_err().to_string()
    }

    #[test]
    fn every_command_is_in_one_group_and_begins_with_examples_that_kbo_takes() {
        fn names(command: &Command, above: &str) -> Vec<String> {
            let shown = command.get_subcommands().filter(|inner| !inner.is_hide_set());
            let with_own = |inner: &Command| {
                let name = format!("{above}{}", inner.get_name());
                [names(inner, &format!("{name} ")), vec![name]].concat()
            };
            shown.flat_map(with_own).collect()
        }
        let (mut all, mut listed) = (
            names(&Cli::command(), ""),
            Vec::from_iter(entries().iter().map(|one| one.name)),
        );
        all.sort();
        listed.sort_unstable();
        assert_eq!(all, listed);
        for Entry {
            name,
            summary,
            examples,
            ..
        } in entries()
        {
            assert_eq!(summary.is_some(), !name.contains(' '), "{name}");
            assert!((2..=3).contains(&examples.len()), "{name}");
            for example in examples {
                let call = example.split(" #").next().unwrap().trim().trim_start_matches("sudo ");
                assert!(
                    call.starts_with(&format!("kbo {name}")) && example.len() <= 100,
                    "{example}"
                );
                assert_eq!(complaint(call), None, "{call}");
            }
        }
    }

    #[test]
    fn the_first_help_is_short_and_leads_to_all_commands() {
        let short = help("kbo");
        assert!(short.lines().count() <= 40, "{short}");
        for part in ["\n  backup ", "\n  branch ", "`kbo help`"] {
            assert!(short.contains(part), "{short}");
        }
        let long = command().try_get_matches_from(["kbo", "help"]).unwrap_err().to_string();
        for entry in entries().iter().filter(|entry| entry.summary.is_some()) {
            assert!(long.contains(&format!("\n  {} ", entry.name)), "{long}");
        }
        assert!(long.contains("Exit codes"), "{long}");
    }

    #[test]
    fn a_command_shows_the_shared_options_that_it_uses_and_takes_all() {
        assert!(help("kbo backup").contains("--with-data") && !help("kbo list").contains("--with-data"));
        assert!(help("kbo certs deploy").contains("--trust-restart") && !help("kbo certs make").contains("--trust"));
        for call in [
            "kbo --trust-restart list",
            "kbo list --trust-restart",
            "kbo certs --trust-restart make",
        ] {
            let cli = Cli::from_arg_matches(&command().try_get_matches_from(call.split(' ')).unwrap()).unwrap();
            assert!(cli.global.trust_restart, "{call}");
        }
        for entry in entries()
            .iter()
            .filter(|entry| !["copy", "repository copy"].contains(&entry.name))
        {
            let example = entry.examples[0]
                .split(" #")
                .next()
                .unwrap()
                .replace("sudo ", "")
                .replace("$USER", "me");
            let matches = command().try_get_matches_from(words(&example).unwrap()).unwrap();
            let command = Cli::from_arg_matches(&matches).unwrap().command.unaliased();
            assert_eq!(
                is_used("on_second", entry.name),
                command.works_on_second(),
                "{}",
                entry.name
            );
        }
    }

    #[test]
    fn examples_come_first_and_the_shared_options_last() {
        for (call, parts) in [
            (
                "kbo restore",
                &[
                    "Examples:\n  kbo restore latest",
                    "Usage:",
                    "--yes",
                    "--topic <",
                    SHARED,
                    "--config",
                ][..],
            ),
            (
                "kbo schedule install",
                &["Examples:", "--kind <", "--print", SHARED, "--config"],
            ),
        ] {
            let text = help(call);
            let places: Vec<_> = parts.iter().map(|part| text.find(part)).collect();
            assert!(places[0].is_some() && places.is_sorted(), "{places:?}\n{text}");
        }
    }
}
