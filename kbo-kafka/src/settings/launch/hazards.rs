//! Finds what a container's command and scripts do to Kafka's data at every start.
//!
//! Only what surely happens counts. What may happen is a doubt (`doubts.rs`).

use std::collections::BTreeMap;

use kbo_core::config::ssh_config::matches;
use kbo_core::run::hazard::{Deed, Hazard};
use kbo_core::text::clip;

use super::shell::{self, Command, DRAWN, End, Setting, UNKNOWN, is_assignment, is_strict};
use super::{
    CHORES, DEEPEST, Process, SHELLS, Starts, absolute, base, has, is_interpreter, meaning, places, program, shell_line,
};

/// The images' own scripts are known, and are read only if something is mounted over them.
pub(super) const OF_IMAGES: [&str; 4] = [
    "/etc/kafka/docker/",
    "/etc/confluent/docker/",
    "/opt/bitnami/scripts/",
    "/__cacert_entrypoint.sh",
];

/// Those of them that format with `CLUSTER_ID`, and fail if the data have another.
const FORMATTERS: [&str; 4] = [
    "/etc/kafka/docker/run",
    "/etc/kafka/docker/launch",
    "/etc/confluent/docker/run",
    "/etc/confluent/docker/ensure",
];

/// Options of `find` that do not keep it from finding all of a log dir, and their usual values.
const UNSELECTIVE: &str =
    "-mindepth -maxdepth -depth -xdev -delete -print -exec -type f d 0 1 rm -r -f -rf -fr -R -Rf -- {} + ;";

/// So many scripts are read for one container.
pub(super) const MOST_SCRIPTS: usize = 50;

/// What is known of a container apart from its command.
pub struct Premises<'a> {
    pub environment: &'a [(String, String)],
    /// Whether it has further variables, as a pod has from its image and its Secrets.
    pub has_hidden_variables: bool,
    pub log_dirs: &'a [String],
    /// The targets of its mounts.
    pub mounts: &'a [String],
    /// Whether `format --ignore-formatted` fails on another cluster id, as it does since Kafka 3.7.
    pub compares_ids: bool,
    /// The text of one of its files.
    pub file: &'a dyn Fn(&str) -> Option<String>,
}

impl Premises<'_> {
    /// What the process does to the log dirs whenever it starts; of each deed the first place.
    /// `is_vital` tells whether Kafka does not start if the process fails.
    pub fn hazards(&self, place: &str, process: &Process, is_vital: bool) -> Vec<Hazard> {
        let mut walk = Walk {
            premises: self,
            working_dir: process.working_dir.clone(),
            scripts: 0,
            found: vec![],
        };
        let site = Site {
            place: place.to_owned(),
            file: None,
            variables: self.environment.iter().cloned().collect(),
            is_vital,
            is_opaque: false,
            depth: 0,
        };
        walk.run(&process.command, &site);
        walk.found
    }
}

/// Where a command stands.
#[derive(Clone)]
struct Site {
    place: String,
    file: Option<String>,
    variables: BTreeMap<String, String>,
    /// Whether Kafka does not start if the command fails.
    is_vital: bool,
    is_opaque: bool,
    depth: usize,
}

struct Walk<'a> {
    premises: &'a Premises<'a>,
    working_dir: String,
    scripts: usize,
    found: Vec<Hazard>,
}

impl Walk<'_> {
    fn run(&mut self, words: &[String], site: &Site) {
        let Some((at, path)) = program(words).filter(|_| site.depth <= DEEPEST) else {
            return;
        };
        let (name, arguments, mut site) = (base(path), &words[at + 1..], site.clone());
        let assignments = words[..at].iter().filter(|word| is_assignment(word));
        let assignments = assignments.filter_map(|word| word.split_once('='));
        (site.variables).extend(assignments.map(|(name, value)| (name.to_owned(), value.to_owned())));
        match name {
            "cd" => self.working_dir = absolute(&self.working_dir, arguments.first().map_or("/", String::as_str)),
            "pushd" | "popd" => self.working_dir = UNKNOWN.to_string(),
            "rm" | "mv" | "find" => self.removal(name, arguments, &site),
            "." | "source" => {
                site.is_opaque = true;
                self.file(arguments, &site, Some(false));
            }
            _ if SHELLS.contains(&name) => {
                let options = arguments.iter().take_while(|word| word.starts_with('-'));
                let is_strict = is_strict(options.clone().map(String::as_str));
                match shell_line(&words[at..]) {
                    Some((script, rest)) => self.script(script, rest, 0, &site, is_strict),
                    None => self.file(&arguments[options.count()..], &site, Some(is_strict)),
                }
            }
            _ if is_storage_tool(name, arguments) => self.format(arguments, &site),
            _ if has(CHORES, name) || is_interpreter(name) || path.contains(UNKNOWN) => {}
            _ if matches!(meaning(path, &site.variables), Some(Starts::Server | Starts::Other(_))) => {}
            _ => self.file(&words[at..], &site, None),
        }
    }

    /// Follows the script that the first word names. If a shell gets it as an operand, `options` tells whether they make it strict.
    fn file(&mut self, words: &[String], site: &Site, options: Option<bool>) {
        let (is_operand, is_strict) = (options.is_some(), options == Some(true));
        let Some((name, arguments)) = words.split_first() else {
            return;
        };
        let draws = site.variables.get("CLUSTER_ID").is_some_and(|id| id.contains(DRAWN));
        let is_own = self
            .premises
            .mounts
            .iter()
            .any(|mount| std::path::Path::new(name).starts_with(mount));
        if FORMATTERS.contains(&name.as_str()) && draws && !is_own && self.premises.compares_ids {
            self.note(Deed::DrawsId, "CLUSTER_ID=$(...)", site);
        }
        let is_read = (is_own || !OF_IMAGES.iter().any(|known| name.starts_with(known))) && !name.contains(UNKNOWN);
        // A shell looks for its operand in the working directory. Other names without a path are mostly system programs.
        let mut paths = Vec::from_iter((is_operand && !name.contains('/')).then(|| absolute(&self.working_dir, name)));
        let depth = if name.ends_with(".sh") { 0 } else { site.depth };
        paths.extend(places(name, depth, &self.working_dir, &site.variables));
        self.scripts += usize::from(!paths.is_empty());
        let paths = paths.into_iter().filter(|_| is_read && self.scripts <= MOST_SCRIPTS);
        // All places are asked for at once, so that missing files are fetched together.
        let texts: Vec<_> = paths
            .filter_map(|path| Some(((self.premises.file)(&path)?, path)))
            .collect();
        match texts.into_iter().next().filter(|(text, _)| !text.contains('\0')) {
            Some((text, path)) => {
                let options = text
                    .lines()
                    .next()
                    .filter(|line| line.starts_with("#!"))
                    .unwrap_or_default();
                let is_foreign = options.split([' ', '/']).any(is_interpreter);
                let site = Site {
                    file: Some(path),
                    ..site.clone()
                };
                let is_strict = is_strict || shell::is_strict(options.split(' '));
                self.script(if is_foreign { "" } else { &text }, arguments, 1, &site, is_strict);
            }
            // An entrypoint runs its arguments.
            None if site.depth == 0 => self.run(arguments, site),
            None => {}
        }
    }

    /// Follows a script. `from` is the number of its first argument.
    fn script(&mut self, text: &str, arguments: &[String], from: usize, outer: &Site, is_strict: bool) {
        let mut variables = outer.variables.clone();
        variables.extend((from..).zip(arguments).map(|(at, word)| (at.to_string(), word.clone())));
        variables.extend(
            outer
                .file
                .clone()
                .filter(|_| from > 0)
                .map(|file| ("0".to_owned(), file)),
        );
        let setting = Setting {
            log_dirs: self.premises.log_dirs,
            is_strict,
            is_opaque: outer.is_opaque,
            ..Setting::default()
        };
        let commands = shell::read(text, &variables, setting);
        let is_vital = outer.is_vital || commands.iter().any(starts_kafka);
        let site = |command: &Command| {
            let mut site = outer.clone();
            site.variables.extend((*command.exports).clone());
            (site.depth, site.is_opaque) = (outer.depth + 1, command.is_opaque);
            if let Some(file) = outer.file.as_ref().filter(|_| from > 0) {
                site.place = format!("line {} of {file}", command.line);
            }
            site
        };
        for (at, command) in commands.iter().enumerate() {
            if !command.is_sure {
                if program(&command.words).is_some_and(|(_, name)| name == "cd") {
                    self.working_dir = UNKNOWN.to_string();
                }
                continue;
            }
            let mut site = site(command);
            site.is_vital = is_vital && ends_script(&commands[at..]);
            let (words, later) = (&command.words, &commands[at + 1..]);
            match trapped(words, later) {
                Some(script) => self.script(
                    script,
                    &[],
                    0,
                    &Site {
                        is_vital: false,
                        ..site
                    },
                    false,
                ),
                None => self.run(piped(command, later).as_ref().unwrap_or(words), &site),
            }
        }
        // Many entrypoints end with `exec "$@"`.
        if let Some(last) = commands
            .last()
            .filter(|_| text.contains("\"$@\"") || text.contains("$*"))
        {
            let site = Site {
                place: outer.place.clone(),
                ..site(last)
            };
            self.run(arguments, &site);
        }
    }

    fn removal(&mut self, name: &str, arguments: &[String], site: &Site) {
        let is_option = |word: &&String| word.starts_with('-');
        let mut paths: Vec<&String> = arguments.iter().filter(|word| !is_option(word)).collect();
        match name {
            "rm" => {
                let is_deep =
                    |word: &String| word == "--recursive" || !word.starts_with("--") && word.contains(['r', 'R']);
                paths.retain(|_| arguments.iter().filter(is_option).any(is_deep));
            }
            "mv" if arguments.iter().any(|word| word == "-t") => paths.clear(),
            "mv" => _ = paths.pop(),
            _ => {
                let count = arguments
                    .iter()
                    .take_while(|word| !is_option(word) && *word != "!")
                    .count();
                paths.truncate(if finds_all(&arguments[count..], self.premises.log_dirs) {
                    count
                } else {
                    0
                });
            }
        }
        let patterns = paths
            .into_iter()
            .filter(|path| !path.is_empty())
            .flat_map(|path| alternatives(path));
        let patterns: Vec<String> = patterns.map(|path| absolute(&self.working_dir, &path)).collect();
        let is_emptied = |dir: &&String| patterns.iter().any(|pattern| covers(pattern, dir));
        if let Some(dir) = self.premises.log_dirs.iter().find(is_emptied) {
            let line = format!("{name} {}", arguments.join(" ")).replace(UNKNOWN, "$...");
            let line: String = line.chars().filter(|c| !c.is_control()).collect();
            self.note(Deed::Empties { dir: dir.clone() }, &clip(&line, 120), site);
        }
    }

    /// Its arguments may have passwords, so they are not shown.
    fn format(&mut self, arguments: &[String], site: &Site) {
        // A variable may have several of them.
        let arguments = arguments.iter().flat_map(|word| word.split_whitespace());
        let arguments: Vec<String> = arguments.map(str::to_owned).collect();
        let has_word = |words: &[&str]| arguments.iter().any(|word| words.contains(&word.as_str()));
        if !site.is_vital || !has_word(&["format"]) {
            return;
        }
        let (draws, ignores) = (
            arguments.iter().any(|word| word.contains(DRAWN)),
            has_word(&["-g", "--ignore-formatted"]),
        );
        if draws && (self.premises.compares_ids || !ignores) {
            self.note(Deed::DrawsId, "kafka-storage format", site);
        }
        // An argument that is unknown may be that option.
        let takes_value = |word: &str| ["-t", "--cluster-id", "-c", "--config"].contains(&word);
        let is_value = |pair: &[String]| takes_value(&pair[0]) || !pair[1].starts_with(UNKNOWN);
        if !ignores && arguments.windows(2).all(is_value) {
            self.note(Deed::InsistsOnFormat, "kafka-storage format", site);
        }
    }

    fn note(&mut self, deed: Deed, line: &str, site: &Site) {
        if self.found.iter().all(|known| known.deed != deed) {
            self.found
                .push(Hazard::new(deed, format!("`{line}` in {}", site.place)));
        }
    }
}

/// What a `trap` runs when the container stops, unless the script replaces its shell or sets another trap later.
fn trapped<'w>(words: &'w [String], later: &[Command]) -> Option<&'w str> {
    let [trap, script, signals @ ..] = words else {
        return None;
    };
    let is_stop = |signal: &String| ["EXIT", "0", "TERM", "SIGTERM", "15"].contains(&signal.as_str());
    let cancels = |command: &Command| command.words.iter().any(|word| word == "exec" || word == "trap");
    (trap == "trap" && signals.iter().any(is_stop) && !later.iter().any(cancels)).then_some(script)
}

/// The single command that does the same as `find ... | xargs rm` or `ls | xargs rm`.
fn piped(command: &Command, later: &[Command]) -> Option<Vec<String>> {
    let next = &later.first().filter(|_| command.end == End::Pipe)?.words;
    let removal = &next[next
        .iter()
        .position(|word| word == "rm")
        .filter(|_| next[0] == "xargs")?..];
    let (at, name) = program(&command.words)?;
    let mut words = command.words[at..].to_vec();
    words.retain(|word| word != "-print0");
    match base(name) {
        "find" => Some([words, vec!["-exec".to_owned()], removal.to_vec()].concat()),
        "ls" if words[1..].iter().all(|word| word.starts_with('-')) => Some([removal, &["*".to_owned()]].concat()),
        _ => None,
    }
}

pub(super) fn is_storage_tool(name: &str, arguments: &[String]) -> bool {
    let runs_class = name == "java" || name.starts_with("kafka-run-class");
    name.starts_with("kafka-storage") || runs_class && arguments.iter().any(|word| word == "kafka.tools.StorageTool")
}

fn starts_kafka(command: &Command) -> bool {
    let starts = |word: &String| matches!(meaning(word, &BTreeMap::new()), Some(Starts::Server | Starts::Image(_)));
    program(&command.words).is_some_and(|(at, name)| !has(CHORES, base(name)) && command.words[at..].iter().any(starts))
}

/// Whether the rest of a script is skipped, or it fails, if the first of its remaining commands does.
fn ends_script(commands: &[Command]) -> bool {
    let [first, rest @ ..] = commands else { return false };
    let joined = commands.iter().take_while(|command| command.end == End::And).count();
    let is_exit = |command: &Command| command.words.first().is_some_and(|word| word == "exit");
    first.is_checked
        || first.words.iter().any(|word| word == "exec")
        || first.end == End::Or && rest.first().is_some_and(is_exit)
        || joined + 1 >= commands.len()
        || rest[..joined].iter().any(starts_kafka)
}

/// Whether `find` with these options deletes everything, or all but what it names after a `!`.
fn finds_all(options: &[String], log_dirs: &[String]) -> bool {
    let mut words = options.iter().map(String::as_str);
    let mut deletes = false;
    while let Some(word) = words.next() {
        deletes |= matches!(word, "-delete" | "rm");
        if matches!(word, "!" | "-not") {
            let parts = || log_dirs.iter().flat_map(|dir| dir.split('/').skip(1)).chain([METADATA]);
            if words
                .nth(1)
                .is_none_or(|name| name.contains('/') || parts().any(|part| matches(name, part)))
            {
                return false;
            }
        } else if !has(UNSELECTIVE, word) {
            return false;
        }
    }
    // Files alone are not deleted in a partition if the search stays above them.
    deletes && !(options.contains(&"f".to_owned()) && options.contains(&"-maxdepth".to_owned()))
}

/// Every log dir of a node has partitions. This one stands for them.
const METADATA: &str = "__cluster_metadata-0";

/// Whether a pattern matches the partitions of a log dir, or a directory above them.
fn covers(pattern: &str, dir: &str) -> bool {
    let parts = |path| str::split(path, '/').filter(|part| !part.is_empty());
    let mut names = parts(dir).chain([METADATA]);
    parts(pattern).all(|part| names.next().is_some_and(|name| matches(part, name)))
}

/// Expands `/tmp/{a,b}`.
pub(super) fn alternatives(word: &str) -> Vec<String> {
    let parts = word
        .split_once('{')
        .and_then(|(before, rest)| Some((before, rest.split_once('}')?)));
    match parts {
        Some((before, (inner, after))) => inner.split(',').map(|one| format!("{before}{one}{after}")).collect(),
        None => vec![word.to_owned()],
    }
}

#[cfg(test)]
mod tests;
