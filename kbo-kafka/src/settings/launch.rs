//! Determines what a container starts: Kafka's server, or another program from the same image.
//!
//! Kafka images contain all of Kafka's tools, and a properties file that describes a node. Only the command, and the
//! scripts that it runs, show whether a container is a node.

mod doubts;
mod hazards;
mod shell;

use std::collections::BTreeMap;

pub use doubts::is_of_vendor;
pub use hazards::Premises;
use shell::{PREFIXES, UNKNOWN, is_assignment};

/// The process of a container, as configured in the engine.
#[derive(Clone, Default)]
pub struct Process {
    /// Entrypoint and arguments.
    pub command: Vec<String>,
    /// Working directory; empty for the root directory.
    pub working_dir: String,
}

/// The class of Kafka's server, and the name of its native program.
const SERVER: &str = "kafka.Kafka";

impl Process {
    /// The server with its own arguments, if these words are the command line of a running Kafka, and not of a script on the way to it.
    pub fn of_server(words: &[String], working_dir: &str) -> Option<Self> {
        let program = base(words.first()?);
        // Loaders and emulators come before the program that they run.
        let is_runtime = ["java", SERVER, "ld-", "qemu-", "rosetta"]
            .iter()
            .any(|name| program.starts_with(name));
        let at = words
            .iter()
            .rposition(|word| base(word) == SERVER)
            .filter(|_| is_runtime)?;
        let arguments = &words[at + 1..];
        (arguments.first()? != "setup").then(|| Self {
            command: [&[SERVER.to_owned()], arguments].concat(),
            working_dir: working_dir.to_owned(),
        })
    }

    /// The variables of a running server as `NAME=value`, with its JAAS file where a start script would have taken it from.
    pub fn variables(mut pairs: Vec<String>, command_line: &[String]) -> Vec<String> {
        let jaas = command_line
            .iter()
            .rfind(|word| word.starts_with("-Djava.security.auth.login.config="));
        if let Some(jaas) = jaas.filter(|_| !pairs.is_empty()) {
            pairs.insert(0, format!("KAFKA_OPTS={jaas}"));
        }
        pairs
    }

    /// Whether this is Kafka itself, which takes no settings from variables.
    pub(crate) fn is_server(&self) -> bool {
        self.command.first().is_some_and(|program| program == SERVER)
    }
}

// Implemented manually, because a command line may contain passwords.
impl std::fmt::Debug for Process {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Process")
            .field("working_dir", &self.working_dir)
            .finish_non_exhaustive()
    }
}

/// The program that a command finally starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Starts {
    /// Kafka's server.
    Server,
    /// The start script of an image. It starts the image's main program with a properties file generated from the
    /// environment.
    Image(Image),
    /// A known program other than Kafka's server, by its name.
    Other(String),
    /// A program with an unknown name that is not a readable script.
    Unknown(String),
    /// There is no command.
    Nothing,
}

/// The vendor of a start script.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Image {
    Apache,
    Confluent,
    Bitnami,
    Another,
}

/// The result of analysing a command.
#[derive(Clone)]
pub struct Launch {
    pub starts: Starts,
    /// Absolute paths of the properties files in the command, the most likely first.
    pub files: Vec<String>,
    /// Values of `--override key=value`. A value that only the shell can determine is empty.
    pub(crate) overrides: Vec<(String, String)>,
    /// Working directory of the server.
    pub working_dir: String,
    /// Path of the script that starts the server, if it is known.
    pub program: Option<String>,
}

/// Maximum nesting of scripts that are followed.
const DEEPEST: usize = 4;

const SHELLS: [&str; 8] = ["sh", "bash", "dash", "ash", "ksh", "zsh", "su", "runuser"];

/// Programs that start another program, which is given in their arguments.
const WRAPPERS: &str =
    "exec env eval nohup nice ionice tini dumb-init catatonit sudo setpriv setsid time stdbuf numactl";

/// The same, but with one argument before the program: a user, a directory or a duration.
const WRAPPERS_WITH_ONE: &str = "gosu su-exec chroot timeout";

/// Programs that only prepare, wait or print. Their arguments are irrelevant.
const CHORES: &str = ": . [ [[ apk apt-get awk break case cat chgrp chmod chown command continue cp curl cut date done echo \
    envsubst esac exit false fi find for function getent grep head hostname id jq keytool kill killall ln local ls mkdir mv nc \
    openssl pgrep pkill printf ps read return rm sed set shift sleep sort source tail tee test touch tr trap true type ulimit \
    umask unset wait wc wget which }";

/// Interpreters. Their programs are not Kafka's server unless the arguments contain its class name.
const INTERPRETERS: [&str; 6] = ["java", "python", "node", "ruby", "perl", "php"];

/// Kafka's command-line tools, without the prefix `kafka-`.
const TOOLS: &str = "acls avro-console-consumer avro-console-producer broker-api-versions client-metrics cluster configs console-consumer \
    console-producer console-share-consumer consumer-groups consumer-perf-test delegation-tokens delete-records dump-log \
    e2e-latency features get-offsets groups jmx leader-election log-dirs metadata-quorum metadata-shell mirror-maker \
    producer-perf-test reassign-partitions replica-verification rest-start share-groups storage streams-application-reset \
    streams-groups topics transactions preferred-replica-election verifiable-consumer verifiable-producer \
    verifiable-share-consumer";

impl Launch {
    /// Analyses a command. `file` returns the text of a file in the container, to follow scripts.
    pub fn of(process: &Process, environment: &[(String, String)], file: &dyn Fn(&str) -> Option<String>) -> Self {
        let mut following = Following {
            variables: environment.iter().cloned().collect(),
            file,
            working_dir: process.working_dir.clone(),
            best: Launch {
                starts: Starts::Nothing,
                files: vec![],
                overrides: vec![],
                working_dir: process.working_dir.clone(),
                program: None,
            },
        };
        following.run(&process.command, 0);
        let mut launch = following.best;
        if launch.starts != Starts::Server {
            // An unknown program may pass its arguments on to Kafka.
            let mut words = vec![];
            for word in &process.command {
                match word.contains(char::is_whitespace) && !is_assignment(word) {
                    true => words.extend(shell::commands(word, &following.variables).concat()),
                    false => words.push(word.clone()),
                }
            }
            let named = words.iter().filter(|word| is_properties(word));
            launch.files = named.map(|word| absolute(&process.working_dir, word)).collect();
            launch.overrides = overrides(&words);
        }
        launch
    }

    /// The server with its properties file and its overrides; without a command if the file is unknown.
    pub fn server(&self) -> Process {
        let overrides = self.overrides.iter();
        let overrides = overrides.flat_map(|(key, value)| ["--override".to_owned(), format!("{key}={value}")]);
        let command = |file: &String| [SERVER.to_owned(), file.clone()].into_iter().chain(overrides).collect();
        Process {
            command: self.files.first().map(command).unwrap_or_default(),
            working_dir: self.working_dir.clone(),
        }
    }
}

/// Follows a command line and the scripts in it.
struct Following<'a> {
    variables: BTreeMap<String, String>,
    file: &'a dyn Fn(&str) -> Option<String>,
    working_dir: String,
    best: Launch,
}

impl Following<'_> {
    fn run(&mut self, words: &[String], depth: usize) {
        if depth > DEEPEST {
            return;
        }
        if let Some((script, rest)) = shell_line(words) {
            // The first of these words is `$0`.
            self.script(script, rest, 0, depth);
            return;
        }
        let Some((at, program)) = program(words) else { return };
        // The directory may be unknown. The name in `$KAFKA_HOME/bin/kafka-server-start.sh` is sufficient.
        let name = base(program);
        if name.contains(UNKNOWN) {
            return;
        }
        if name == "cd" {
            if let Some(dir) = words.get(at + 1) {
                self.working_dir = absolute(&self.working_dir, dir);
            }
            return;
        }
        if has(CHORES, name) {
            self.found(Starts::Other(name.to_owned()));
            return;
        }
        for (at, word) in words.iter().enumerate().skip(at) {
            let Some(starts) = meaning(word, &self.variables) else {
                continue;
            };
            if starts == Starts::Server && self.best.starts != Starts::Server {
                self.best.files = self.file_behind(&words[at + 1..]).into_iter().collect();
                self.best.overrides = overrides(&words[at + 1..]);
                self.best.working_dir.clone_from(&self.working_dir);
                let is_known = word.contains('/') && !word.contains(UNKNOWN);
                self.best.program = is_known.then(|| absolute(&self.working_dir, word));
            }
            self.found(starts);
            return;
        }
        let is_shell = SHELLS.contains(&name);
        let waits = is_shell && words[at + 1..].iter().all(|word| word.starts_with('-'));
        if waits || is_interpreter(name) {
            self.found(Starts::Other(name.to_owned()));
            return;
        }
        if program.contains(UNKNOWN) {
            return;
        }
        // Treat `sh /start.sh` like `/start.sh`.
        let first = words[at + 1..]
            .iter()
            .position(|word| is_shell && !word.starts_with('-'));
        let at = first.map_or(at, |first| at + 1 + first);
        let script = &words[at];
        // Look in all places at once, so that missing files can be fetched together for the next pass.
        let texts: Vec<String> = (places(script, depth, &self.working_dir, &self.variables).iter())
            .filter_map(|path| (self.file)(path))
            .collect();
        match texts.first() {
            Some(text) if text.starts_with("#!") || is_shell => {
                let before = self.best.starts.clone();
                self.script(text, &words[at + 1..], 1, depth);
                if self.best.starts == before {
                    self.found(Starts::Unknown(base(script).to_owned()));
                }
            }
            _ => self.found(Starts::Unknown(base(script).to_owned())),
        }
    }

    /// Follows a script. `from` is the number of its first argument.
    fn script(&mut self, text: &str, arguments: &[String], from: usize, depth: usize) {
        let mut variables = self.variables.clone();
        let numbered = arguments.iter().enumerate();
        variables.extend(numbered.map(|(at, argument)| ((from + at).to_string(), argument.clone())));
        for command in shell::commands(text, &variables) {
            self.run(&command, depth + 1);
        }
        // Many entrypoints end with `exec "$@"`.
        if text.contains("\"$@\"") || text.contains("$*") {
            self.run(arguments, depth + 1);
        }
    }

    /// Keeps the most significant result. For example, a script that prepares, starts Kafka and then creates topics
    /// belongs to a node.
    fn found(&mut self, starts: Starts) {
        let weight = |starts: &Starts| match starts {
            Starts::Server => 5,
            Starts::Image(_) => 4,
            Starts::Other(name) if !has(CHORES, name) => 3,
            Starts::Unknown(_) => 2,
            Starts::Other(_) => 1,
            Starts::Nothing => 0,
        };
        if weight(&starts) >= weight(&self.best.starts) {
            self.best.starts = starts;
        }
    }

    /// Finds the properties file in the words after the server's name.
    fn file_behind(&self, words: &[String]) -> Option<String> {
        let end = words.iter().position(|word| is_override(word)).unwrap_or(words.len());
        let words = || words[..end].iter().filter(|word| !word.starts_with('-'));
        let file = words().find(|word| is_properties(word)).or_else(|| words().next())?;
        (!file.contains(UNKNOWN)).then(|| absolute(&self.working_dir, file))
    }
}

/// Possible paths of a program. In scripts, a name without a path usually is a function or a system program, so it
/// is skipped.
fn places(program: &str, depth: usize, working_dir: &str, variables: &BTreeMap<String, String>) -> Vec<String> {
    if program.contains('/') {
        return vec![absolute(working_dir, program)];
    }
    if depth > 0 {
        return vec![];
    }
    let path = variables.get("PATH").map(String::as_str);
    let folders = path.unwrap_or("/usr/local/bin:/usr/bin:/bin").split(':');
    folders.map(|folder| absolute(folder, program)).collect()
}

/// The script in `sh -c SCRIPT`, and the words after it.
fn shell_line(words: &[String]) -> Option<(&str, &[String])> {
    let (at, name) = program(words)?;
    if !SHELLS.contains(&base(name)) {
        // An entrypoint that runs its arguments as a command.
        let shell = words.iter().position(|word| SHELLS.contains(&base(word)))?;
        return (shell > at && meaning(&words[at], &BTreeMap::new()).is_none() && !has(CHORES, base(name)))
            .then(|| shell_line(&words[shell..]))?;
    }
    let takes_user = ["su", "runuser"].contains(&base(name));
    let mut arguments = words.iter().enumerate().skip(at + 1);
    while let Some((at, word)) = arguments.next() {
        if !word.starts_with(['-', '+']) {
            // In `sh /start.sh -c file`, the option belongs to the script.
            if !takes_user {
                return None;
            }
        } else if word.ends_with('o') {
            arguments.next();
        } else if word.ends_with('c') && !word.starts_with("--") {
            return Some((words.get(at + 1)?, &words[at + 2..]));
        }
    }
    None
}

/// The first word that is a program, after wrappers and their options.
fn program(words: &[String]) -> Option<(usize, &str)> {
    let mut takes_one = false;
    for (at, word) in words.iter().enumerate() {
        let name = base(word);
        let is_before = PREFIXES.contains(&word.as_str()) || is_assignment(word) || has(WRAPPERS, name);
        if word.starts_with('-') {
            // `sudo -u kafka`
            takes_one |= at > 0 && ["-u", "-g"].contains(&word.as_str());
        } else if has(WRAPPERS_WITH_ONE, name) {
            takes_one = true;
        } else if !is_before && !std::mem::take(&mut takes_one) {
            return Some((at, word));
        }
    }
    None
}

/// Whether a space-separated list contains a name.
fn has(names: &str, name: &str) -> bool {
    names.split_ascii_whitespace().any(|known| known == name)
}

/// Matches `python3.12`, but not `node-start.sh`.
fn is_interpreter(name: &str) -> bool {
    let version = INTERPRETERS.iter().find_map(|known| name.strip_prefix(known));
    version.is_some_and(|version| version.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.'))
}

/// Recognises a program by its name.
fn meaning(word: &str, variables: &BTreeMap<String, String>) -> Option<Starts> {
    let name = base(word);
    match word {
        "/etc/kafka/docker/run" | "/etc/kafka/docker/launch" => return Some(Starts::Image(Image::Apache)),
        "/etc/confluent/docker/run" | "/etc/confluent/docker/launch" => {
            // Confluent uses the same script in all images. The environment shows which program it starts.
            const OTHERS: [&str; 8] = [
                "connect",
                "registry",
                "rest",
                "ksql",
                "control-center",
                "replicator",
                "zookeeper",
                "mqtt",
            ];
            let component = variables.get("COMPONENT").map(String::as_str).unwrap_or_default();
            return Some(match OTHERS.iter().any(|other| component.contains(other)) {
                true => Starts::Other(component.to_owned()),
                false => Starts::Image(Image::Confluent),
            });
        }
        _ => {}
    }
    if let Some((component, "run.sh")) = word
        .strip_prefix("/opt/bitnami/scripts/")
        .and_then(|rest| rest.split_once('/'))
    {
        return Some(match component {
            "kafka" => Starts::Image(Image::Bitnami),
            other => Starts::Other(other.to_owned()),
        });
    }
    let plain = name.strip_suffix(".sh").unwrap_or(name);
    match plain {
        "kafka-server-start" | "kafka.Kafka" | "io.confluent.support.metrics.SupportedKafka" => {
            return Some(Starts::Server);
        }
        "start-kafka" | "kafka_run" => return Some(Starts::Image(Image::Another)),
        _ => {}
    }
    let is_tool = plain.strip_prefix("kafka-").is_some_and(|tool| has(TOOLS, tool))
        || ["kafka_connect", "kafka_mirror_maker", "connect-", "schema-registry", "ksql", "zookeeper-", "control-center"]
            .iter()
            .any(|known| plain.starts_with(known))
        || ["kcat", "kafkacat", "cub", "trogdor"].contains(&plain)
        // Java classes, as arguments of `java` or `kafka-run-class`.
        || ["org.apache.kafka.", "kafka.admin.", "kafka.tools.", "io.confluent."].iter().any(|known| word.starts_with(known));
    is_tool.then(|| Starts::Other(name.to_owned()))
}

fn is_override(word: &str) -> bool {
    word == "--override" || word.starts_with("--override=")
}

/// Parses `--override key=value` and `--override=key=value`. kafka.Kafka accepts both.
fn overrides(words: &[String]) -> Vec<(String, String)> {
    let mut found = vec![];
    let mut words = words.iter();
    while let Some(word) = words.next() {
        let pair = match word.strip_prefix("--override") {
            Some("") => words.next().map(String::as_str),
            Some(rest) => rest.strip_prefix('='),
            None => None,
        };
        if let Some((key, value)) = pair.and_then(|pair| pair.split_once('=')) {
            let value = if value.contains(UNKNOWN) { "" } else { value };
            found.push((key.trim().to_owned(), value.to_owned()));
        }
    }
    found
}

/// Whether the word is a properties file, other than the one for logging.
fn is_properties(word: &str) -> bool {
    word.ends_with(".properties") && !word.starts_with('-') && !word.contains("log4j") && !word.contains([UNKNOWN, '='])
}

fn base(program: &str) -> &str {
    program.rsplit('/').next().unwrap_or(program)
}

/// Resolves a path like the process does, and removes `.` and `..`.
pub(crate) fn absolute(working_dir: &str, path: &str) -> String {
    let whole = match path.starts_with('/') {
        true => path.to_owned(),
        false => format!("{working_dir}/{path}"),
    };
    let mut parts: Vec<&str> = vec![];
    for part in whole.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    format!("/{}", parts.join("/"))
}

#[cfg(test)]
mod tests;
