//! Tracks which commands of a script can run. Many entrypoints choose their action by the container's first argument
//! (`case $1 in`).

use kbo_core::config::ssh_config::matches;

use super::conditions::Fit;
use super::{PREFIXES, UNKNOWN};

/// The current position in a script.
#[derive(Default)]
pub(super) struct Branches {
    /// The surrounding `case` statements, the innermost last.
    cases: Vec<Case>,
    /// Number of surrounding loops and braces.
    depth: usize,
    /// Whether `shift` or `set` has changed the script's arguments.
    has_shifted: bool,
}

struct Case {
    word: String,
    at: At,
    /// Whether an earlier branch certainly matches.
    is_done: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum At {
    /// In the patterns before a branch. Contains the best match so far.
    Patterns(Option<Fit>),
    /// In a branch that may run.
    Branch,
    /// In a branch that does not run.
    Passed,
}

impl Branches {
    /// Whether a command at this position may run.
    pub(super) fn count(&self) -> bool {
        self.cases.iter().all(|case| case.at == At::Branch)
    }

    /// Whether every surrounding `case` takes the branch with this position.
    pub(super) fn is_sure(&self) -> bool {
        self.count() && self.cases.iter().all(|case| case.is_done)
    }

    /// Whether these words begin a `case`, or are patterns of one.
    pub(super) fn is_at_patterns(&self, words: &[String]) -> bool {
        let expects = self.cases.last().is_some_and(|case| matches!(case.at, At::Patterns(_)));
        case_in(words).is_some() || expects && words.first().is_none_or(|word| word != "esac")
    }

    /// Whether the script's original arguments are still valid. Loops may shift them, and functions have their own.
    pub(super) fn has_arguments(&self) -> bool {
        self.depth == 0 && !self.has_shifted
    }

    /// Handles `;;`, after which the next patterns follow.
    pub(super) fn end_branch(&mut self) {
        if let Some(case) = self.cases.last_mut() {
            case.at = At::Patterns(None);
        }
    }

    /// Processes a command, or patterns of which a `)` ends the last. Returns it if it is a real command that may run.
    pub(super) fn pass(&mut self, mut words: Vec<String>, is_last: bool) -> Option<Vec<String>> {
        if let Some(at) = case_in(&words) {
            let patterns = words.split_off(at + 3);
            self.cases.push(Case {
                word: words.swap_remove(at + 1),
                at: At::Patterns(None),
                is_done: false,
            });
            words = patterns;
        }
        if words.first().is_some_and(|word| word == "esac") {
            self.cases.pop();
            return None;
        }
        if let Some(case) = self.cases.last_mut()
            && let At::Patterns(best) = case.at
        {
            case.patterns(&words, best, is_last);
            return None;
        }
        self.follow(&words);
        (!words.is_empty() && self.count()).then_some(words)
    }

    fn follow(&mut self, words: &[String]) {
        let opens = |word: &&String| ["while", "until", "for", "select", "{"].contains(&word.as_str());
        self.depth += words.iter().filter(opens).count();
        match words.first().map(String::as_str) {
            Some("done" | "}") => self.depth = self.depth.saturating_sub(1),
            Some("shift") => self.has_shifted |= self.count(),
            Some("set") => self.has_shifted |= self.count() && words.iter().any(|word| word == "--"),
            _ => {}
        }
    }
}

impl Case {
    fn patterns(&mut self, patterns: &[String], best: Option<Fit>, is_last: bool) {
        let fits = patterns.iter().map(|pattern| fit(pattern, &self.word));
        let best = fits.chain(best).max();
        self.at = match best {
            best if !is_last => At::Patterns(best),
            Some(Fit::Not) => At::Passed,
            _ if self.is_done => At::Passed,
            _ => At::Branch,
        };
        self.is_done |= is_last && best == Some(Fit::Surely);
    }
}

/// Position of `case WORD in` in a command.
fn case_in(words: &[String]) -> Option<usize> {
    let at = words.iter().position(|word| !PREFIXES.contains(&word.as_str()))?;
    (words[at] == "case" && words.get(at + 2).is_some_and(|word| word == "in")).then_some(at)
}

fn fit(pattern: &str, word: &str) -> Fit {
    if word.contains(UNKNOWN) || pattern.contains([UNKNOWN, '[']) {
        Fit::Perhaps
    } else if matches(pattern, word) {
        Fit::Surely
    } else {
        Fit::Not
    }
}
