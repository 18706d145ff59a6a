//! A minimal shell parser that finds the programs a script starts, with their arguments.

mod branches;
mod conditions;
mod flow;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::iter::Peekable;

use branches::Branches;
use flow::Flow;
pub(super) use flow::{Command, End, Setting, is_strict};

/// Placeholder for text that only the shell can determine, such as `$(hostname)` or an unset variable.
pub(super) const UNKNOWN: char = '\u{0}';

/// Follows [`UNKNOWN`] for a variable that nothing has set.
pub(super) const UNSET: char = '\u{1}';

/// Follows [`UNKNOWN`] for a random id, which is another at each start.
pub(super) const DRAWN: char = '\u{2}';

/// Follows [`UNKNOWN`] for a variable that may have another value than it seems.
pub(super) const HIDDEN: char = '\u{3}';

/// Stands for `"$@"` in a wary reading.
pub(super) const ARGUMENTS: &str = "\u{0}\u{4}";

/// Words that may precede a command or an assignment.
pub(super) const PREFIXES: [&str; 11] = [
    "then", "else", "elif", "do", "if", "while", "until", "!", "{", "export", "readonly",
];

/// Maximum length of a variable expansion that is parsed. Default values are short.
const LONGEST: usize = 1000;

/// Returns the simple commands of a script in order, each as a list of words. The commands in loops and tests are all
/// included. For a `case` with a known word, only the matching branch is. `variables` also contains the script's
/// arguments as `1`, `2` and so on.
pub(super) fn commands(script: &str, variables: &BTreeMap<String, String>) -> Vec<Vec<String>> {
    let commands = read(script, variables, Setting::default()).into_iter();
    commands.map(|command| command.words).collect()
}

/// The same, with what is known about each command: whether it runs, and what follows if it fails.
pub(super) fn read(script: &str, variables: &BTreeMap<String, String>, setting: Setting<'_>) -> Vec<Command> {
    let line = Cell::new(1);
    let mut chars = script
        .chars()
        .inspect(|c| line.set(line.get() + usize::from(*c == '\n')));
    let chars: &mut dyn Iterator<Item = char> = &mut chars;
    let mut reading = Reading {
        chars: chars.peekable(),
        line: &line,
        variables: variables.clone(),
        assigned: BTreeMap::new(),
        commands: vec![],
        words: vec![],
        word: None,
        is_target: false,
        substitutions: vec![],
        targets: vec![],
        branches: Branches::default(),
        flow: Flow::new(variables, setting),
    };
    reading.all();
    // A quote in a here-document has swallowed the rest of the script.
    if reading.flow.document_end.take().is_some() && setting.is_wary {
        reading.words = vec![UNKNOWN.to_string()];
        reading.end_command(End::Line);
    }
    reading.commands
}

struct Reading<'a> {
    chars: Peekable<&'a mut dyn Iterator<Item = char>>,
    /// The line of the next character.
    line: &'a Cell<usize>,
    variables: BTreeMap<String, String>,
    /// Variables that the script itself has set.
    assigned: BTreeMap<String, String>,
    commands: Vec<Command>,
    words: Vec<String>,
    /// The current word.
    word: Option<String>,
    /// Whether the next word is the target of a redirection.
    is_target: bool,
    /// What the current command has in `$(...)`, and the targets of its redirections.
    substitutions: Vec<String>,
    targets: Vec<String>,
    /// The surrounding `case` statements and loops.
    branches: Branches,
    flow: Flow<'a>,
}

impl Reading<'_> {
    fn all(&mut self) {
        while let Some(c) = self.chars.next() {
            match c {
                '\'' => {
                    let quoted: String = self.chars.by_ref().take_while(|&c| c != '\'').collect();
                    self.push(&quoted);
                }
                '"' => self.quoted(),
                '\\' => match self.chars.next() {
                    // The line continues.
                    Some('\n') | None => {}
                    Some(c) => self.push(c.encode_utf8(&mut [0; 4])),
                },
                '$' => self.dollar(),
                '`' => self.backticks(),
                '#' if self.word.is_none() => while self.chars.next_if(|&c| c != '\n').is_some() {},
                '>' | '<' => {
                    // In `2>&1`, the number belongs to the redirection.
                    if self
                        .word
                        .as_ref()
                        .is_some_and(|word| word.chars().all(|c| c.is_ascii_digit()))
                    {
                        self.word = None;
                    }
                    self.end_word();
                    let more = std::iter::from_fn(|| self.chars.next_if(|&c| matches!(c, '>' | '<' | '&' | '-')));
                    self.flow.opens_document = matches!((c, &*more.collect::<String>()), ('<', "<" | "<-"));
                    self.is_target = true;
                }
                ';' if self.chars.next_if_eq(&';').is_some() => {
                    self.end_command(End::Line);
                    self.branches.end_branch();
                }
                '&' if self.chars.next_if_eq(&'&').is_some() => self.end_command(End::And),
                '|' if self.chars.next_if_eq(&'|').is_some() => self.end_command(End::Or),
                '(' if self.chars.next_if_eq(&')').is_some() => self.end_command(End::Function),
                ';' | '\n' => self.end_command(End::Line),
                '&' => self.end_command(End::Background),
                '|' => self.end_command(End::Pipe),
                '(' => self.end_command(End::Open),
                ')' => self.end_command(End::Close),
                c if c.is_whitespace() => self.end_word(),
                c => self.push(c.encode_utf8(&mut [0; 4])),
            }
        }
        self.end_command(End::Line);
    }

    fn push(&mut self, text: &str) {
        if self.words.is_empty() && self.word.is_none() {
            self.flow.line = self.line.get();
        }
        self.word.get_or_insert_default().push_str(text);
    }

    fn quoted(&mut self) {
        self.push("");
        while let Some(c) = self.chars.next() {
            match c {
                '"' => break,
                '\\' => match self.chars.next() {
                    Some('\n') | None => {}
                    Some(c @ ('"' | '\\' | '$' | '`')) => self.push(c.encode_utf8(&mut [0; 4])),
                    Some(c) => {
                        self.push("\\");
                        self.push(c.encode_utf8(&mut [0; 4]));
                    }
                },
                '$' => self.dollar(),
                '`' => self.backticks(),
                c => self.push(c.encode_utf8(&mut [0; 4])),
            }
        }
    }

    fn backticks(&mut self) {
        let inner: String = self.chars.by_ref().take_while(|&c| c != '`').collect();
        self.push(&output(&inner));
        self.substitutions.push(inner);
    }

    /// Parses the expansion after a `$`.
    fn dollar(&mut self) {
        let value = match self.chars.peek().copied() {
            Some('{') => {
                let inner = self.bracketed('{', '}');
                self.parameter(&inner)
            }
            Some('(') => {
                let inner = self.bracketed('(', ')');
                let value = output(&inner);
                self.substitutions.push(inner);
                Some(value)
            }
            Some(c) if c.is_ascii_alphabetic() || c == '_' => {
                let mut name = String::new();
                while let Some(c) = self.chars.next_if(|c| c.is_ascii_alphanumeric() || *c == '_') {
                    name.push(c);
                }
                self.parameter(&name)
            }
            Some(c @ '0'..='9') => {
                let name = c.to_string();
                self.chars.next();
                self.value(&name).cloned()
            }
            Some('@' | '*')
                if self.flow.setting.is_wary && self.branches.has_arguments() && !self.may_open_function() =>
            {
                self.chars.next();
                Some(ARGUMENTS.to_owned())
            }
            Some('@' | '*' | '?' | '$' | '#' | '!') => {
                self.chars.next();
                None
            }
            _ => Some("$".to_owned()),
        };
        let value = value.unwrap_or_else(|| UNKNOWN.to_string());
        self.push(&value);
    }

    /// The value of a variable. Arguments of the script are only known where they cannot have changed.
    fn value(&self, name: &str) -> Option<&String> {
        let is_argument = name.starts_with(|c: char| c.is_ascii_digit());
        self.variables
            .get(name)
            .filter(|_| !is_argument || self.branches.has_arguments() && !self.may_open_function())
    }

    /// In a wary reading, whether the current command may be the first of a function. The flow learns of its `{` only at its end.
    fn may_open_function(&self) -> bool {
        self.flow.setting.is_wary && self.words.iter().any(|word| word == "{")
    }

    /// Returns the text between two brackets, including nested ones.
    fn bracketed(&mut self, open: char, close: char) -> String {
        self.chars.next();
        let (mut depth, mut inner) = (1, String::new());
        for c in self.chars.by_ref() {
            if c == open {
                depth += 1;
            } else if c == close {
                depth -= 1;
                if depth == 0 {
                    break;
                }
            }
            inner.push(c);
        }
        inner
    }

    /// Expands `${NAME}`, `${NAME:-default}` and `${HOSTNAME##*-}`, which extracts the ordinal from a host name.
    fn parameter(&mut self, inner: &str) -> Option<String> {
        if inner.len() > LONGEST {
            return None;
        }
        let length = inner
            .find(|c: char| !c.is_ascii_alphanumeric() && c != '_')
            .unwrap_or(inner.len());
        let (name, rest) = inner.split_at(length);
        self.flow.expands(name);
        let value = self.value(name);
        if self.flow.distrusts(name, value.is_some()) || self.may_open_function() {
            return Some(format!("{UNKNOWN}{HIDDEN}{}", value.map_or("", String::as_str)));
        }
        if rest.is_empty() || rest.starts_with(":?") || rest.starts_with('?') {
            let is_named = name.starts_with(|c: char| !c.is_ascii_digit());
            return value
                .cloned()
                .or_else(|| is_named.then(|| [UNKNOWN, UNSET].iter().collect()));
        }
        for operator in [":-", ":=", "-", "="] {
            if let Some(default) = rest.strip_prefix(operator) {
                let counts = |value: &&String| !value.is_empty() || !operator.starts_with(':');
                return match value.filter(counts) {
                    Some(value) => Some(value.clone()),
                    None => Some(self.flow.default(text(default, &self.variables))),
                };
            }
        }
        let mark = rest.strip_prefix("##*").filter(|mark| !mark.is_empty())?;
        let value = value?;
        Some(
            value
                .rsplit_once(mark)
                .map_or(value.as_str(), |(_, last)| last)
                .to_owned(),
        )
    }

    fn end_word(&mut self) {
        let Some(word) = self.word.take() else { return };
        if std::mem::take(&mut self.is_target) {
            self.targets.push(word.clone());
            self.flow.redirects(word);
            return;
        }
        // An assignment `NAME=value`, alone or before a command.
        if self.branches.count()
            && self
                .words
                .iter()
                .all(|word| PREFIXES.contains(&word.as_str()) || is_assignment(word))
            && let Some((name, value)) = word.split_once('=').filter(|_| is_assignment(&word))
        {
            let earlier = self.assigned.insert(name.to_owned(), value.to_owned());
            // The variable was set twice, possibly in two branches of which only one runs. Its value is unknown.
            let value = match earlier.is_some_and(|earlier| earlier != value) {
                true => UNKNOWN.to_string(),
                false => value.to_owned(),
            };
            self.variables.insert(name.to_owned(), value);
        }
        self.words.push(word);
    }

    fn end_command(&mut self, end: End) {
        self.end_word();
        self.is_target = false;
        let words = std::mem::take(&mut self.words);
        if self.branches.is_at_patterns(&words) {
            self.flow.keywords(&words);
            self.branches.pass(words, end == End::Close);
            return;
        }
        let commands = self.flow.pass(&words, end, self.branches.is_sure(), &self.variables);
        if self.flow.setting.is_wary {
            self.add_side_effects(&commands[0]);
        }
        if self.branches.pass(words, false).is_some() {
            self.commands.extend(commands);
        }
    }

    /// Adds a command's substitutions as `eval SCRIPT`, and its redirections as `> TARGET COMMAND`.
    fn add_side_effects(&mut self, of: &Command) {
        let scripts = self.substitutions.drain(..).filter(|inner| !inner.starts_with('('));
        let scripts = scripts.map(|script| vec!["eval".to_owned(), script]);
        let targets = self.targets.drain(..);
        let redirections = targets.map(|target| [vec![">".to_owned(), target], of.words.clone()].concat());
        let all = scripts.chain(redirections).filter(|_| self.branches.count());
        self.commands.extend(all.map(|words| Command { words, ..of.clone() }));
    }
}

/// The placeholder for what a command prints.
fn output(command: &str) -> String {
    let has = |words: &[&str]| words.iter().any(|word| command.contains(word));
    let draws =
        has(&["random-uuid", "uuidgen", "/random/uuid", "/dev/urandom", "openssl rand"]) && !has(&["||", "&&", "if "]);
    [UNKNOWN].into_iter().chain(draws.then_some(DRAWN)).collect()
}

/// Expands a default value, which may contain variables.
fn text(default: &str, variables: &BTreeMap<String, String>) -> String {
    let quoted = format!("\"{}\"", default.replace('"', ""));
    let commands = commands(&quoted, variables);
    commands.into_iter().flatten().next().unwrap_or_default()
}

/// Whether the word has the form `NAME=value`.
pub(super) fn is_assignment(word: &str) -> bool {
    word.split_once('=').is_some_and(|(name, _)| {
        name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
            && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(script: &str) -> Vec<Vec<String>> {
        let variables = [("ID", "7"), ("HOSTNAME", "kafka-a-3"), ("EMPTY", "")];
        let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let mut commands = commands(script, &variables.into());
        commands
            .iter_mut()
            .flatten()
            .for_each(|word| word.retain(|c| c != UNSET));
        commands
    }

    #[test]
    fn commands_are_told_apart_and_quotes_keep_words_together() {
        let script = "# a note\nset -e; mkdir -p '/a b' && \\\n  echo \"run kafka \\\"x\\\"\" >/dev/null 2>&1 | cat\n(exec a\tb) &";
        let expected: [&[&str]; 5] = [
            &["set", "-e"],
            &["mkdir", "-p", "/a b"],
            &["echo", "run kafka \"x\""],
            &["cat"],
            &["exec", "a", "b"],
        ];
        assert_eq!(read(script), expected);
    }

    #[test]
    fn variables_have_the_values_of_the_environment_their_defaults_or_none_that_is_known() {
        let one = |word: &str| read(word).concat().concat();
        assert_eq!(one("id=$ID,${ID}"), "id=7,7");
        assert_eq!(one("\"${EMPTY:-a}${EMPTY-a}${NONE:-b$ID}\""), "ab7");
        assert_eq!(one("${HOSTNAME##*-}"), "3");
        assert_eq!(one("'${env:ID}$ID'"), "${env:ID}$ID");
        for unknown in ["$NONE", "$(hostname | cut -c1)", "`id`", "$1", "${ID%%x}"] {
            assert_eq!(one(unknown), UNKNOWN.to_string(), "{unknown}");
        }
    }

    #[test]
    fn what_a_script_sets_counts_unless_two_branches_differ() {
        assert_eq!(read("N=4\nrun $N").last().unwrap(), &["run", "4"]);
        assert_eq!(read("export N=$ID; run $N").last().unwrap(), &["run", "7"]);
        let branches = "if x; then N=1; else N=2; fi; run $N";
        assert_eq!(read(branches).last().unwrap(), &["run", "\u{0}"]);
    }

    #[test]
    fn of_a_case_only_the_branch_of_its_word_counts_where_that_is_known() {
        let taken = |script: &str| -> String { read(script).concat().join(" ") };
        let case = |word: &str| format!("case {word} in (a|7) one; N=1;; k*-3) two;; *) three\nesac; last $N");
        assert_eq!(taken(&case("$ID")), "one N=1 last 1");
        assert_eq!(taken(&case("\"$HOSTNAME\"")), "two last \u{0}");
        assert_eq!(taken(&case("x")), "three last \u{0}");
        assert_eq!(taken(&case("$NONE")), "one N=1 two three last 1");
        // In a loop, `shift` may change the arguments.
        let arguments = [("1".to_owned(), "a".to_owned())].into();
        let counted = |script: &str| commands(script, &arguments).concat().contains(&"found".to_owned());
        assert!(!counted("case $1 in b) found;; esac"));
        assert!(counted("while x; do case $1 in b) found;; esac; done"));
        assert!(counted("run() {\n case $1 in b) found;; esac\n}"));
        assert!(counted("shift; case $1 in b) found;; esac"));
        assert!(!counted("for i in 1 2; do x; done; case ${1} in b) found;; esac"));
    }

    proptest::proptest! {
        #[test]
        fn no_script_makes_it_panic(script in "(?s)([${}()'\"`\\\\#;&|<>= a-zA-Z0-9:\n-]|\\PC){0,80}") {
            read(&script);
        }
    }
}
