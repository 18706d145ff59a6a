//! Builds the command line of an entry from its answers.

use std::path::Path;

use kbo::cli::text::quoted;

use super::entries::{Entry, Text};
use crate::args::Global;
use crate::progress::ProgressMode;

/// The answer to one question.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Answer {
    /// Adds no argument: everything, or an empty text.
    Nothing,
    /// One argument.
    Word(String),
    /// Arguments that an option stands for.
    Words(&'static [&'static str]),
    /// Several arguments.
    Several(Vec<String>),
}

impl Answer {
    /// Converts a typed line into arguments.
    pub(super) fn typed(text: &Text, typed: &str) -> Self {
        let typed = typed.trim();
        match text.option {
            _ if typed.is_empty() => Answer::Nothing,
            Some(option) if text.many => {
                let words = typed.split_whitespace();
                Answer::Several(words.map(|word| format!("{option}={word}")).collect())
            }
            // As a single argument, so that text with a leading dash is not taken for an option.
            Some(option) => Answer::Word(format!("{option}={typed}")),
            None if typed.starts_with('-') && typed != "-" => Answer::Word(format!("./{typed}")),
            None => Answer::Word(typed.to_owned()),
        }
    }
}

/// The arguments after `kbo`.
pub(super) fn of(entry: &Entry, answers: &[Answer]) -> Vec<String> {
    let mut words: Vec<String> = entry.words.iter().map(|word| (*word).to_owned()).collect();
    for answer in answers {
        match answer {
            Answer::Nothing => {}
            Answer::Word(word) => words.push(word.clone()),
            Answer::Words(more) => words.extend(more.iter().map(|word| (*word).to_owned())),
            Answer::Several(more) => words.extend(more.iter().cloned()),
        }
    }
    words
}

/// Global options of the menu that are passed on to its commands. They read environment variables themselves.
pub(super) fn inherited(global: &Global, environment: Option<&Path>) -> Vec<String> {
    let mut words = vec![];
    if let Some(config) = global.config.as_deref().filter(|config| Some(*config) != environment) {
        words.extend(["--config".to_owned(), config.display().to_string()]);
    }
    words.extend(global.choosing().map(|(option, value)| format!("{option}={value}")));
    words.extend(global.with_data.iter().map(|name| format!("--with-data={name}")));
    words.extend(global.trust_restart.then(|| "--trust-restart".to_owned()));
    match (global.quiet, global.verbose) {
        (true, _) => words.push("-q".to_owned()),
        (false, 0) => {}
        (false, times) => words.push(format!("-{}", "v".repeat(usize::from(times.min(3))))),
    }
    if global.progress == ProgressMode::Plain {
        words.push("--progress=plain".to_owned());
    }
    words
}

/// The command line as one would type it.
pub(super) fn shown(words: &[String]) -> String {
    let quoted = words.iter().map(|word| quoted(word));
    std::iter::once("kbo".to_owned())
        .chain(quoted)
        .collect::<Vec<_>>()
        .join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(option: Option<&'static str>) -> Text {
        Text {
            label: "",
            option,
            initial: "",
            may_be_empty: true,
            many: false,
        }
    }

    #[test]
    fn what_begins_with_a_dash_is_never_an_option() {
        assert_eq!(
            Answer::typed(&text(None), "-x.tar"),
            Answer::Word("./-x.tar".to_owned())
        );
        assert_eq!(Answer::typed(&text(None), "-"), Answer::Word("-".to_owned()));
        assert_eq!(
            Answer::typed(&text(Some("--reason")), " --yes "),
            Answer::Word("--reason=--yes".to_owned())
        );
        assert_eq!(Answer::typed(&text(Some("--reason")), "  "), Answer::Nothing);
        let many = Text {
            many: true,
            ..text(Some("--host"))
        };
        let hosts = vec!["--host=a".to_owned(), "--host=root@b:22".to_owned()];
        assert_eq!(Answer::typed(&many, " a  root@b:22 "), Answer::Several(hosts));
    }

    #[test]
    fn a_line_is_shown_as_a_shell_takes_it() {
        let words = ["pin", "20261122T030000Z", "--reason=it's here", ""].map(str::to_owned);
        assert_eq!(shown(&words), r"kbo pin 20261122T030000Z '--reason=it'\''s here' ''");
    }

    #[test]
    fn the_commands_are_given_what_the_menu_was_given() {
        let global = |config: Option<&str>, verbose, quiet| Global {
            config: config.map(Into::into),
            compose: None,
            namespace: None,
            context: None,
            container: None,
            with_data: vec![],
            trust_restart: false,
            second: false,
            json: false,
            verbose,
            quiet,
            progress: ProgressMode::Auto,
            passphrases: None,
            after_failure_of: None,
        };
        let plain = Global {
            progress: ProgressMode::Plain,
            ..global(None, 0, false)
        };
        assert_eq!(inherited(&plain, None), ["--progress=plain"]);
        assert_eq!(
            inherited(&global(Some("a b.toml"), 2, false), None),
            ["--config", "a b.toml", "-vv"]
        );
        assert_eq!(
            inherited(&global(Some("k.toml"), 0, true), Some(Path::new("k.toml"))),
            ["-q"]
        );
        assert!(inherited(&global(None, 0, false), None).is_empty());
    }
}
