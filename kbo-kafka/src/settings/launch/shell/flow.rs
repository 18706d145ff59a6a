//! Tracks which commands of a script run at every start: through `if`, `&&` and `||`, functions, and early exits.
//!
//! Whatever it cannot tell is uncertain, so that a script is only ever blamed for what it surely does.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::conditions::{Fit, test};
use super::{DRAWN, PREFIXES, UNKNOWN, is_assignment};

/// Programs whose failure is an answer. All others are taken to succeed, unless an `if` asks.
const QUESTIONS: [&str; 8] = ["grep", "ls", "stat", "cmp", "diff", "command", "which", "mountpoint"];

/// Commands after which any variable may have another value.
const SETTERS: [&str; 9] = [
    ".", "source", "eval", "read", "local", "declare", "typeset", "unset", "getopts",
];

/// So many commands of functions, and so many exports, are followed in one script.
const MOST: usize = 500;

type Variables = BTreeMap<String, String>;

/// What ends a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    /// A new line, or `;`
    Line,
    And,
    Or,
    Pipe,
    Background,
    /// `(`
    Open,
    /// `)`
    Close,
    /// `()`
    Function,
}

/// A simple command of a script.
#[derive(Clone)]
pub(crate) struct Command {
    pub(crate) words: Vec<String>,
    pub(crate) line: usize,
    pub(crate) end: End,
    /// Whether it runs at every start.
    pub(crate) is_sure: bool,
    /// Whether it may run at some start.
    pub(crate) may_run: bool,
    /// Whether the shell exits if it fails, as after `set -e`.
    pub(crate) is_checked: bool,
    /// Whether the script may have set variables that are not known.
    pub(crate) is_opaque: bool,
    /// What the script has exported so far.
    pub(crate) exports: Rc<Variables>,
}

/// What a script starts with.
#[derive(Clone, Copy, Default)]
pub(crate) struct Setting<'a> {
    /// Directories that Kafka has formatted.
    pub(crate) log_dirs: &'a [String],
    /// Whether its shell has the option `-e`.
    pub(crate) is_strict: bool,
    /// Whether it may get variables that are not known.
    pub(crate) is_opaque: bool,
    /// Whether nothing is guessed. Every program may then fail, and substitutions and redirections count as commands.
    pub(crate) is_wary: bool,
    /// Whether its environment has more than the variables that are given.
    pub(crate) has_hidden_variables: bool,
}

/// Whether these options of a shell, or of `set`, make it exit at the first failure.
pub(crate) fn is_strict<'a>(mut options: impl Iterator<Item = &'a str>) -> bool {
    options.any(|word| word == "errexit" || has_flag(word, '-', 'e'))
}

fn has_flag(word: &str, sign: char, flag: char) -> bool {
    (word.strip_prefix(sign))
        .is_some_and(|flags| flags.contains(flag) && flags.chars().all(|c| c.is_ascii_alphabetic()))
}

/// A list of commands that `&&` and `||` join.
#[derive(Clone, Copy)]
struct List {
    /// Whether it has succeeded so far.
    status: Fit,
    /// What joins the next command to it.
    joint: End,
}

impl List {
    const NEW: Self = Self {
        status: Fit::Surely,
        joint: End::Line,
    };

    /// Whether its next command runs.
    fn gate(self) -> Fit {
        match self.joint {
            End::And => self.status,
            End::Or => self.status.opposite(),
            _ => Fit::Surely,
        }
    }

    fn add(&mut self, result: Fit, end: End) {
        self.status = match self.joint {
            End::And => self.status.min(result),
            End::Or => self.status.max(result),
            _ => result,
        };
        self.joint = end;
    }
}

/// A compound command that has begun.
struct Block {
    kind: Kind,
    /// Whether the present part of it runs, if the blocks around it do.
    runs: Fit,
    /// The list to which it belongs.
    outer: List,
}

enum Kind {
    /// `left` tells whether no earlier branch was taken.
    If {
        left: Fit,
        is_asking: bool,
    },
    Loop,
    Group,
    Subshell,
    /// `had_ended` tells whether the script may have ended before it.
    Function {
        name: String,
        body: Vec<Command>,
        had_ended: bool,
    },
}

/// The position in a script, and what is certain there.
pub(super) struct Flow<'a> {
    pub(super) setting: Setting<'a>,
    /// The line on which the present command begins.
    pub(super) line: usize,
    /// Whether the next target of a redirection is the word that ends a here-document.
    pub(super) opens_document: bool,
    pub(super) document_end: Option<String>,
    /// The line after which the here-document begins.
    document_line: usize,
    blocks: Vec<Block>,
    list: List,
    /// Whether the script, or the function that is being defined, may have ended.
    may_have_ended: bool,
    /// Whether the next command belongs to a `[[` with several conditions.
    is_in_test: bool,
    /// The name of the function whose body comes next.
    announced: Option<String>,
    functions: BTreeMap<String, Vec<Command>>,
    /// Variables that are assigned only perhaps, and whether the present command has one.
    doubtful: BTreeSet<String>,
    has_doubt: bool,
    /// The variables that the open function has assigned.
    of_function: Vec<String>,
    exported: BTreeSet<String>,
    exports_all: bool,
    exports: Rc<Variables>,
    /// See [`MOST`].
    followed: usize,
}

impl<'a> Flow<'a> {
    pub(super) fn new(environment: &Variables, setting: Setting<'a>) -> Self {
        Self {
            setting,
            line: 1,
            opens_document: false,
            document_end: None,
            document_line: 0,
            blocks: vec![],
            list: List::NEW,
            may_have_ended: false,
            is_in_test: false,
            announced: None,
            functions: BTreeMap::new(),
            doubtful: BTreeSet::new(),
            has_doubt: false,
            of_function: vec![],
            exported: environment.keys().cloned().collect(),
            exports_all: false,
            exports: Rc::default(),
            followed: 0,
        }
    }

    /// Notes that the present command has this variable.
    pub(super) fn expands(&mut self, name: &str) {
        self.has_doubt |= self.doubtful.contains(name);
    }

    /// Whether a wary reading does not rely on what it has seen of a variable.
    pub(super) fn distrusts(&self, name: &str, is_set: bool) -> bool {
        let may_differ = self.setting.is_opaque || self.doubtful.contains(name) || self.function().is_some();
        self.setting.is_wary && (may_differ || !is_set && self.setting.has_hidden_variables)
    }

    /// The default of a variable that seems to be unset.
    pub(super) fn default(&self, mut value: String) -> String {
        value.retain(|c| c != DRAWN || !self.setting.is_opaque);
        value
    }

    pub(super) fn redirects(&mut self, target: String) {
        if std::mem::take(&mut self.opens_document) {
            (self.document_end, self.document_line) = (Some(target), self.line);
        }
    }

    /// Takes the next command. Returns it, followed by the commands of the function that it calls.
    pub(super) fn pass(&mut self, words: &[String], end: End, is_chosen: bool, variables: &Variables) -> Vec<Command> {
        let has_doubt = std::mem::take(&mut self.has_doubt);
        // The lines of a here-document are text for another program.
        let is_text = self.document_end.is_some();
        self.document_end.take_if(|last| words == [last.clone()]);
        let inner = self.keywords(words);
        let (is_negated, rest) = match inner {
            [first, rest @ ..] if first == "!" => (true, rest),
            rest => (false, rest),
        };
        let is_asking = matches!(
            self.blocks.last(),
            Some(Block {
                kind: Kind::If { is_asking: true, .. },
                ..
            })
        );
        let runs = self.reach().min(if is_chosen && !is_text {
            Fit::Surely
        } else {
            Fit::Perhaps
        });
        let is_sure = runs == Fit::Surely && !has_doubt && !self.may_have_ended && end != End::Function;
        let rest: Vec<&str> = rest.iter().map(String::as_str).collect();
        self.assign(&rest, is_sure, variables);
        let mut commands = vec![Command {
            words: if words.first().is_some_and(|word| word == "function") {
                inner
            } else {
                words
            }
            .to_vec(),
            line: self.line,
            end,
            is_sure: is_sure && self.function().is_none(),
            may_run: !(runs == Fit::Not || self.is_in_test || is_text && self.line > self.document_line),
            is_checked: self.setting.is_strict && end == End::Line && !is_asking && !is_negated,
            is_opaque: self.setting.is_opaque,
            exports: Rc::clone(&self.exports),
        }];
        commands.extend(self.call(&rest, is_sure, end));
        self.record(&mut commands, is_sure);
        // A script that runs itself as another user gets to its later commands all the same.
        let is_repeated = variables
            .get("0")
            .is_some_and(|own| rest.iter().skip(1).any(|word| word == own));
        self.may_have_ended |= runs != Fit::Not && !is_text && leaves(&rest) && !is_repeated;
        if !rest.is_empty() && end != End::Pipe {
            let result = self.result(&rest, is_asking);
            let result = if has_doubt { Fit::Perhaps } else { result };
            // `a || b` is written because `a` may fail.
            let result = if end == End::Or && !is_test(&rest) {
                Fit::Perhaps
            } else {
                result
            };
            self.list.add(if is_negated { result.opposite() } else { result }, end);
        } else if self.list.joint == End::Close {
            // Only now is it known what follows the block that has just ended.
            self.list.joint = end;
        }
        match end {
            End::Open => self.open(Kind::Subshell, Fit::Surely),
            End::Close => self.close(|kind| matches!(kind, Kind::Subshell)),
            End::Function => self.announced = rest.last().map(|name| (*name).to_owned()).or(self.announced.take()),
            _ => {}
        }
        commands
    }

    /// Follows the words with which compound commands begin and end. Returns those after them.
    pub(super) fn keywords<'w>(&mut self, mut words: &'w [String]) -> &'w [String] {
        while let Some((word, rest)) = words.split_first() {
            words = match word.as_str() {
                "function" if !rest.is_empty() => {
                    self.announced = Some(rest[0].clone());
                    &rest[1..]
                }
                word if self.keyword(word) => rest,
                _ => break,
            };
        }
        words
    }

    fn keyword(&mut self, word: &str) -> bool {
        match (word, self.blocks.last_mut()) {
            ("if", _) => {
                let (left, is_asking) = (Fit::Surely, true);
                self.open(Kind::If { left, is_asking }, Fit::Surely);
            }
            (
                "then" | "elif" | "else",
                Some(Block {
                    kind: Kind::If { left, is_asking },
                    runs,
                    ..
                }),
            ) => {
                let holds = if word == "then" { self.list.status } else { Fit::Surely };
                *runs = (*left).min(holds);
                if word == "then" {
                    *left = (*left).min(holds.opposite());
                }
                (*is_asking, self.list) = (word == "elif", List::NEW);
            }
            ("while" | "until" | "for" | "select", _) => self.open(Kind::Loop, Fit::Perhaps),
            ("{", _) => match self.announced.take() {
                Some(name) => self.open(
                    Kind::Function {
                        name,
                        body: vec![],
                        had_ended: self.may_have_ended,
                    },
                    Fit::Surely,
                ),
                None => self.open(Kind::Group, Fit::Surely),
            },
            ("fi", _) => self.close(|kind| matches!(kind, Kind::If { .. })),
            ("done", _) => self.close(|kind| matches!(kind, Kind::Loop)),
            ("}", _) => self.close(|kind| matches!(kind, Kind::Group | Kind::Function { .. })),
            _ => return word == "do",
        }
        true
    }

    fn open(&mut self, kind: Kind, runs: Fit) {
        // The body of a function that is a subshell runs only when it is called.
        let is_body = self.announced.take().is_some();
        let runs = runs
            .min(self.list.gate())
            .min(if is_body { Fit::Perhaps } else { Fit::Surely });
        let outer = std::mem::replace(&mut self.list, List::NEW);
        let kind = match kind {
            Kind::If { is_asking, .. } => Kind::If { left: runs, is_asking },
            kind => kind,
        };
        self.blocks.push(Block { kind, runs, outer });
    }

    fn close(&mut self, is_it: fn(&Kind) -> bool) {
        let Some(block) = self.blocks.pop_if(|block| is_it(&block.kind)) else {
            return;
        };
        let is_plain = matches!(block.kind, Kind::Group | Kind::Subshell);
        let result = if is_plain { self.list.status } else { Fit::Surely };
        self.list = block.outer;
        self.list.add(result, End::Close);
        if let Kind::Function { name, body, had_ended } = block.kind {
            self.functions.insert(name, body);
            self.may_have_ended = had_ended;
            for name in std::mem::take(&mut self.of_function) {
                self.doubt(&name);
            }
        }
    }

    fn function(&self) -> Option<usize> {
        (self.blocks.iter()).rposition(|block| matches!(block.kind, Kind::Function { .. }))
    }

    /// Whether the next command runs whenever its script or function does.
    fn reach(&self) -> Fit {
        let blocks = self.blocks[self.function().unwrap_or(0)..].iter();
        blocks.map(|block| block.runs).fold(self.list.gate(), Fit::min)
    }

    /// The commands of the function that these words call.
    fn call(&mut self, words: &[&str], is_sure: bool, end: End) -> Vec<Command> {
        let Some(body) = words.first().and_then(|name| self.functions.get(*name)) else {
            return vec![];
        };
        // It may have started Kafka.
        self.may_have_ended |= !is_sure
            && body
                .iter()
                .any(|command| command.words.iter().any(|word| word == "exec"));
        self.followed += body.len();
        let called = |command: &Command| Command {
            is_checked: command.is_checked && end == End::Line,
            ..command.clone()
        };
        let body = body.iter().filter(|_| is_sure && self.followed <= MOST);
        body.map(called).collect()
    }

    /// Adds commands to the function that is being defined, where they do not run yet.
    fn record(&mut self, commands: &mut [Command], is_sure: bool) {
        let Some(at) = self.function() else { return };
        if let Kind::Function { body, .. } = &mut self.blocks[at].kind {
            let first = body.len();
            body.extend(commands.iter().filter(|_| !commands[0].words.is_empty()).cloned());
            body.get_mut(first).into_iter().for_each(|own| own.is_sure = is_sure);
        }
        commands.iter_mut().for_each(|command| command.is_sure = false);
    }

    fn assign(&mut self, words: &[&str], is_sure: bool, variables: &Variables) {
        let is_export = words.first() == Some(&"export");
        let leads = |word: &&&str| is_export || is_assignment(word) || PREFIXES.contains(word);
        let leading = words.iter().take_while(leads);
        // Assignments before a program are for that program.
        let is_passed = is_export || self.exports_all || leading.clone().count() < words.len();
        for word in leading.filter(|word| !PREFIXES.contains(word)) {
            let name = word.split_once('=').map_or(*word, |(name, _)| name);
            self.exported.extend(is_passed.then(|| name.to_owned()));
            self.of_function.extend(self.function().map(|_| name.to_owned()));
            if !is_sure || self.doubtful.contains(name) {
                self.doubt(name);
            } else if let Some(value) = variables.get(name) {
                self.export(name, value.clone());
            }
        }
    }

    fn doubt(&mut self, name: &str) {
        self.doubtful.insert(name.to_owned());
        self.export(name, UNKNOWN.to_string());
    }

    fn export(&mut self, name: &str, value: String) {
        self.followed += usize::from(self.exported.contains(name));
        if self.followed > MOST {
            self.may_have_ended = true;
        } else if self.exported.contains(name) {
            Rc::make_mut(&mut self.exports).insert(name.to_owned(), value);
        }
    }

    /// Whether a command succeeds. It also takes what the command changes in the shell.
    fn result(&mut self, words: &[&str], is_asking: bool) -> Fit {
        let knows_variables = !self.setting.is_opaque && self.function().is_none();
        match words {
            _ if self.is_in_test => self.is_in_test = words.last() != Some(&"]]"),
            ["[", rest @ .., "]"] | ["[[", rest @ .., "]]"] | ["test", rest @ ..] => {
                return test(rest, self.setting.log_dirs, knows_variables);
            }
            ["[[", ..] => self.is_in_test = true,
            ["true" | ":"] | ["false"] => return Fit::of(words[0] != "false"),
            ["set", options @ ..] => {
                let is_lenient = options.iter().any(|word| has_flag(word, '+', 'e') || *word == "+o");
                self.setting.is_strict = !is_lenient && (self.setting.is_strict || is_strict(options.iter().copied()));
                self.exports_all |= options.iter().any(|word| has_flag(word, '-', 'a'));
                return Fit::Surely;
            }
            [name, rest @ ..] => {
                self.setting.is_opaque |= SETTERS.contains(name);
                // A directory that can be made only once is a marker.
                let is_marker = *name == "mkdir" && !rest.iter().any(|word| has_flag(word, '-', 'p'));
                let asks = QUESTIONS.contains(name) || *name == "[" || self.functions.contains_key(*name);
                if !(is_asking || asks || is_marker || self.setting.is_wary && !is_assignment(name)) {
                    return Fit::Surely;
                }
            }
            [] => {}
        }
        Fit::Perhaps
    }
}

fn is_test(words: &[&str]) -> bool {
    matches!(words.first(), Some(&("[" | "[[" | "test")))
}

/// Whether the commands after this one do not run, although all is well.
fn leaves(words: &[&str]) -> bool {
    let mut words = words.iter().skip_while(|word| is_assignment(word));
    matches!(
        (words.next().copied(), words.next().copied()),
        (Some("exec"), Some(_)) | (Some("exit"), None | Some("0")) | (Some("return"), _)
    )
}
