//! The results of a script's tests, as far as they can be told without running it.

use std::path::Path;

use super::{UNKNOWN, UNSET};

/// Whether something holds. Of two conditions, `min` tells whether both hold, and `max` whether one does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fit {
    Not,
    Perhaps,
    Surely,
}

impl Fit {
    pub(super) fn of(holds: bool) -> Self {
        if holds { Fit::Surely } else { Fit::Not }
    }

    pub(super) fn opposite(self) -> Self {
        match self {
            Fit::Perhaps => self,
            known => Fit::of(known == Fit::Not),
        }
    }
}

/// The result of `test` with these arguments on a node whose log dirs are formatted. Texts count only if `knows_variables`.
pub(super) fn test(words: &[&str], log_dirs: &[String], knows_variables: bool) -> Fit {
    let text = |word: &str| Some(word.replace(&String::from_iter([UNKNOWN, UNSET]), ""));
    let text = |word: &str| text(word).filter(|text| knows_variables && !text.contains([UNKNOWN, '*']));
    let is_dir = |path: &str| path.starts_with('/') && log_dirs.iter().any(|dir| Path::new(dir).starts_with(path));
    let is_meta = |path: &str| {
        log_dirs
            .iter()
            .any(|dir| Path::new(dir).join("meta.properties") == Path::new(path))
    };
    let known = match words {
        ["!", rest @ ..] if rest.len() <= 3 => return test(rest, log_dirs, knows_variables).opposite(),
        ["-d" | "-e" | "-w", path] if is_dir(path) => Some(true),
        ["-f" | "-e" | "-s" | "-r", path] if is_meta(path) => Some(true),
        ["-z", word] => text(word).map(|text| text.is_empty()),
        ["-n", word] | [word] => text(word).map(|text| !text.is_empty()),
        [one, sign @ ("=" | "==" | "!="), other] => {
            (text(one).zip(text(other))).map(|(one, other)| (one == other) == (*sign != "!="))
        }
        _ => None,
    };
    known.map_or(Fit::Perhaps, Fit::of)
}
