//! Finds what keeps kbo from calling a start harmless.
//!
//! No reading of a script is complete, so this one knows only what is harmless: Kafka's own programs unless they delete or reset,
//! the vendors' scripts, a list of system programs, and removals whose paths lie beside the log dirs. All else is a doubt.

mod tools;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use kbo_core::config::ssh_config::matches;
use kbo_core::container::ServiceRecord;
use kbo_core::run::hazard::{Doubt, Suspicion};
use kbo_core::text::clip;

use super::hazards::{MOST_SCRIPTS, OF_IMAGES, Premises, alternatives, is_storage_tool};
use super::shell::{self, ARGUMENTS, HIDDEN, Setting, UNKNOWN, UNSET, is_assignment};
use super::{
    CHORES, DEEPEST, Process, SERVER, SHELLS, Starts, absolute, base, has, meaning, places, program, shell_line,
};

/// Programs beside the chores that remove no records and start no other program.
const HARMLESS: &str = "base64 basename cmp declare df diff dig dirname du dub egrep expr getopts hash host ifconfig install ip \
    kafka-server-stop kafka-server-stop.sh let logger md5sum mktemp mountpoint ncat netstat nproc nslookup od paste ping popd \
    printenv pwd readlink realpath rev rmdir seq sha256sum shopt ss stat sync sysctl typeset ub uname uniq update-ca-certificates \
    systemd-notify uuidgen whoami xxd yes";

/// First processes that only start the command after their options.
const INITS: &str = "tini tini-static docker-init podman-init dumb-init catatonit";

/// The scripts in the vendors' folders. A derived image may have its own beside them.
const VENDORS_SCRIPTS: &str = "run launch configure configureDefaults ensure bash-config entrypoint.sh run.sh setup.sh kafka-env.sh \
    __cacert_entrypoint.sh";

/// Endings of files that hold no records, wherever they are.
const SETTINGS: &str = "properties conf config jks p12 pem crt key yaml yml json";

/// What scripts remove from a log dir without touching a record.
const DEBRIS: [&str; 4] = ["lost+found", "quorum-state", "*.lock", "*.pid"];

/// Whether a command is nothing but the scripts of a vendor's image. `mounts` has the targets of the container's mounts.
pub fn is_of_vendor(command: &[String], mounts: &[String]) -> bool {
    command.iter().all(|word| is_vendors(word, mounts)) && replacements(mounts).next().is_none()
}

/// Whether a path is that of a script in a vendor's folder. The folders have settings too.
fn is_among_vendors(path: &str) -> bool {
    OF_IMAGES.iter().any(|known| path.starts_with(known)) && (path.ends_with(".sh") || !base(path).contains('.'))
}

fn is_vendors(path: &str, mounts: &[String]) -> bool {
    let is_known = has(VENDORS_SCRIPTS, base(path)) || path.starts_with("/opt/bitnami/scripts/lib");
    is_among_vendors(path) && is_known && !mounts.iter().any(|mount| Path::new(path).starts_with(mount))
}

/// What is mounted over a vendor's scripts, which call each other.
fn replacements(mounts: &[String]) -> impl Iterator<Item = &String> {
    mounts.iter().filter(|path| is_among_vendors(path))
}

impl Premises<'_> {
    /// The gravest doubt about a process that runs at every start.
    pub fn doubt(&self, place: &str, process: &Process) -> Option<Doubt> {
        let mut audit = Audit {
            premises: self,
            working_dirs: vec![process.working_dir.clone()],
            texts: vec![],
            followed: BTreeSet::new(),
            found: vec![],
        };
        // A pod does not tell the working directory of its image.
        if self.has_hidden_variables && process.working_dir.is_empty() {
            audit.working_dirs.insert(0, UNKNOWN.to_string());
        }
        let site = Site {
            place: place.to_owned(),
            variables: self.environment.iter().cloned().collect(),
            is_opaque: false,
            depth: 0,
        };
        audit.run(&process.command, &site);
        for path in replacements(self.mounts).chain(site.variables.get("BASH_ENV")) {
            audit.file(std::slice::from_ref(path), &site, true);
        }
        Doubt::gravest(audit.found)
    }
}

/// Where a command stands.
#[derive(Clone)]
struct Site {
    place: String,
    variables: BTreeMap<String, String>,
    is_opaque: bool,
    depth: usize,
}

struct Audit<'a> {
    premises: &'a Premises<'a>,
    /// All that the scripts have been in. A `cd` may have failed, or ended with its subshell.
    working_dirs: Vec<String>,
    /// The scripts so far, which define the functions.
    texts: Vec<String>,
    /// The calls of files so far, each with its variables.
    followed: BTreeSet<(Vec<String>, BTreeMap<String, String>)>,
    found: Vec<Doubt>,
}

impl Audit<'_> {
    fn run(&mut self, words: &[String], site: &Site) {
        let Some((at, path)) = program(words) else { return };
        let (name, arguments, mut site) = (base(path), &words[at + 1..], site.clone());
        let assignments = words[..at].iter().filter(|word| is_assignment(word));
        let assignments = assignments.filter_map(|word| word.split_once('='));
        (site.variables).extend(assignments.map(|(name, value)| (name.to_owned(), value.to_owned())));
        site.depth += 1;
        let site = &site;
        let follows = |names: &str| words[..at].iter().any(|word| has(names, word));
        let operands = Vec::from_iter(arguments.iter().filter(|word| !word.starts_with('-')).cloned());
        match name {
            _ if site.depth > 3 * DEEPEST => self.unread(name, site),
            _ if follows("export readonly") => {}
            _ if follows("eval") => self.fragment(&words[at..].join(" "), site),
            // A number is the value of a wrapper's option.
            _ if has(INITS, name) || name.parse::<i64>().is_ok() => self.run(arguments, site),
            _ if path.contains(char::is_whitespace) || self.premises.mounts.iter().any(|mount| mount == path) => {
                self.file(&words[at..], site, false);
            }
            "cd" | "pushd" => self.enter(operands.first()),
            "rm" | "mv" | "unlink" => self.removal(name, &operands, Suspicion::Removal, site),
            "shred" | "truncate" => self.removal(name, &operands, Suspicion::Overwrite, site),
            "dd" => {
                let targets = operands
                    .iter()
                    .filter_map(|word| Some(word.strip_prefix("of=")?.to_owned()));
                self.removal(name, &Vec::from_iter(targets), Suspicion::Overwrite, site);
            }
            "cp" => self.copy(arguments, &operands, site),
            "sed" if operands.iter().any(|path| is_among_vendors(path)) => {
                let mut words = operands
                    .iter()
                    .flat_map(|text| text.split(|c: char| !c.is_ascii_alphabetic()));
                if words.any(|word| has("rm mv find", word)) {
                    self.note(Suspicion::Removal, name, site);
                }
            }
            "find" => self.find(arguments, site),
            "xargs" if operands.is_empty() => {}
            "xargs" => {
                let (unknown, mut words) = (UNKNOWN.to_string(), arguments.to_vec());
                let mark = arguments.iter().find_map(|word| word.strip_prefix("-I"));
                let mark = mark.filter(|mark| !mark.is_empty()).unwrap_or("{}");
                words.push(mark.to_owned());
                self.run(
                    &Vec::from_iter(words.iter().map(|word| word.replace(mark, &unknown))),
                    site,
                );
            }
            "command" if arguments.first().is_some_and(|word| word == "-v") => {}
            "busybox" | "builtin" | "command" => self.run(arguments, site),
            "set" if arguments.first().is_some_and(|word| word == "--") => self.run(arguments, site),
            "trap" if operands.len() == arguments.len() => {
                self.fragment(operands.first().map_or("", String::as_str), site)
            }
            "awk" if arguments.iter().any(|word| word.contains("system")) => self.unread(name, site),
            ">" => self.redirection(arguments, site),
            "." | "source" => self.file(arguments, &opaque(site), true),
            _ if SHELLS.contains(&name) => match shell_line(&words[at..]) {
                Some((ServiceRecord::START, _)) => {}
                Some((script, rest)) => self.script(script, rest, None, site),
                None if operands.is_empty() => self.unread(name, site),
                None if operands[0] == "pipefail" => self.file(&operands[1..], site, true),
                None => self.file(&operands, site, true),
            },
            _ if tools::requests_deletion(name, arguments) => self.note(Suspicion::Deletion, name, site),
            _ if is_kafkas(&words[at..], site) && tools::may_delete(&words[at..]) => {
                self.note(Suspicion::Deletion, name, site);
            }
            // A script of the user's may have a name like one of Kafka's.
            _ if !is_in_bin(path, self.working_dir()) => self.file(&words[at..], site, false),
            _ if is_storage_tool(name, arguments) => self.format(arguments, site),
            _ if has(CHORES, name)
                || has(HARMLESS, name)
                || is_kafkas(&words[at..], site)
                || self.is_function(path) => {}
            _ => self.file(&words[at..], site, false),
        }
    }

    /// Follows the program that the first word names. `is_operand` tells whether a shell reads it.
    fn file(&mut self, words: &[String], site: &Site, is_operand: bool) {
        let Some((name, arguments)) = words.split_first() else {
            return;
        };
        if is_vendors(name, self.premises.mounts) {
            if name.ends_with("entrypoint.sh") {
                self.run(arguments, site);
            }
            return;
        }
        // Many an entrypoint runs itself again as another user.
        if !self.followed.insert((words.to_vec(), site.variables.clone())) {
            return;
        }
        let mut paths = Vec::from_iter(is_operand.then(|| absolute(self.working_dir(), name)));
        paths.extend(places(name, 0, self.working_dir(), &site.variables));
        paths.retain(|path| !name.contains(UNKNOWN) && !path.contains(UNKNOWN) && self.followed.len() <= MOST_SCRIPTS);
        // All places are asked for at once, so that missing files are fetched together.
        let texts = Vec::from_iter(
            paths
                .iter()
                .filter_map(|path| Some(((self.premises.file)(path)?, path))),
        );
        match texts.first().filter(|(text, _)| is_shell_script(text)) {
            Some((text, path)) => self.script(text, words, Some(path.as_str()), site),
            None => self.unread(name, site),
        }
    }

    /// Follows a script. The first of its `words` is `$0`.
    fn script(&mut self, text: &str, words: &[String], file: Option<&str>, outer: &Site) {
        if self.texts.len() > 10 * MOST_SCRIPTS {
            return self.unread("sh", outer);
        }
        self.texts.push(text.to_owned());
        let mut variables = outer.variables.clone();
        variables.extend(
            words
                .iter()
                .enumerate()
                .map(|(at, word)| (at.to_string(), word.clone())),
        );
        let setting = Setting {
            log_dirs: self.premises.log_dirs,
            is_opaque: outer.is_opaque,
            is_wary: true,
            has_hidden_variables: self.premises.has_hidden_variables,
            is_strict: false,
        };
        let expanded = |word: &String| match word.as_str() {
            ARGUMENTS => words.get(1..).unwrap_or_default().to_vec(),
            _ => vec![word.clone()],
        };
        for command in shell::read(text, &variables, setting).iter().filter(|one| one.may_run) {
            let mut site = outer.clone();
            site.variables.extend((*command.exports).clone());
            site.is_opaque = command.is_opaque;
            if let Some(file) = file {
                site.place = format!("line {} of {file}", command.line);
            }
            self.run(&Vec::from_iter(command.words.iter().flat_map(expanded)), &site);
        }
    }

    /// Follows a piece of script that runs with the variables and arguments of another.
    fn fragment(&mut self, text: &str, site: &Site) {
        self.script(text, &[UNKNOWN, UNKNOWN].map(String::from), None, &opaque(site));
    }

    fn is_function(&self, name: &str) -> bool {
        let definitions = [format!("{name}()"), format!("{name} ()"), format!("function {name} ")];
        let defines = |line: &str| definitions.iter().any(|head| line.trim_start().starts_with(head));
        self.texts.iter().any(|text| text.split(['\n', ';', '&']).any(defines))
    }

    fn working_dir(&self) -> &str {
        self.working_dirs.last().map_or("", String::as_str)
    }

    fn enter(&mut self, dir: Option<&String>) {
        let dir = dir.filter(|dir| is_resolved(dir));
        let dir = dir.map_or_else(|| UNKNOWN.to_string(), |dir| absolute(self.working_dir(), dir));
        self.working_dirs.push(dir);
    }

    fn removal(&mut self, name: &str, operands: &[String], suspicion: Suspicion, site: &Site) {
        // A variable may have several paths, and a path may have spaces.
        let words = operands
            .iter()
            .flat_map(|word| word.split_whitespace().chain([word.as_str()]));
        if words.flat_map(alternatives).any(|path| self.may_be_records(&path)) {
            self.note(suspicion, name, site);
        }
    }

    fn may_be_records(&self, path: &str) -> bool {
        let from = |dir: &String| {
            let pattern = absolute(dir, path);
            !(path.starts_with('/') || is_resolved(dir))
                || self.log_dirs_at(&pattern).iter().any(|dir| meets(&pattern, dir))
        };
        let is_setting = path
            .rsplit_once('.')
            .is_some_and(|(name, ending)| has(SETTINGS, ending) && !name.ends_with("meta"));
        let is_other = path.is_empty() || path.starts_with("/dev/tcp/") || is_setting || is_debris(path);
        !is_other && (!is_resolved(path) || self.working_dirs.iter().any(from))
    }

    /// The log dirs, also by the paths that a link or a second mount gives them on the way to a pattern.
    fn log_dirs_at(&self, pattern: &str) -> Vec<String> {
        let fixed = Vec::from_iter(pattern.split('/').take_while(|part| !part.contains(['*', '?']))).join("/");
        let known = self.premises.log_dirs;
        let tails = known
            .iter()
            .flat_map(|dir| dir.match_indices('/').map(move |(at, _)| &dir[at..]));
        let aliases = tails.chain([""]).map(|tail| format!("{fixed}{tail}"));
        let aliases = aliases.filter(|dir| (self.premises.file)(&format!("{dir}/meta.properties")).is_some());
        aliases.chain(known.iter().cloned()).collect()
    }

    /// A copy writes into the files that exist.
    fn copy(&mut self, arguments: &[String], operands: &[String], site: &Site) {
        let [source, .., target] = operands else { return };
        let is_deep = arguments
            .iter()
            .any(|word| word.starts_with('-') && word.contains(['r', 'R', 'a']));
        let path = absolute(self.working_dir(), target);
        if is_among_vendors(&path) {
            self.file(std::slice::from_ref(source), site, true);
        } else if is_deep
            || self
                .premises
                .log_dirs
                .iter()
                .any(|dir| Path::new(&path).starts_with(dir))
        {
            self.removal(
                "cp",
                &[format!("{target}/{}", base(source))],
                Suspicion::Overwrite,
                site,
            );
        }
    }

    fn find(&mut self, arguments: &[String], site: &Site) {
        let count = arguments
            .iter()
            .take_while(|word| !word.starts_with(['-', '!', '(']))
            .count();
        let (starts, options) = arguments.split_at(count);
        let has_any = |names: &str| options.iter().any(|word| has(names, word));
        let name = options.iter().skip_while(|word| *word != "-name").nth(1);
        let found = match name.filter(|name| is_debris(name) && !has_any("! -not -o -or")) {
            Some(debris) => debris.clone(),
            None if starts.is_empty() => UNKNOWN.to_string(),
            None => starts.join(" "),
        };
        if has_any("-delete") {
            self.removal("find", std::slice::from_ref(&found), Suspicion::Removal, site);
        }
        for action in options.split(|word| has("-exec -execdir -ok -okdir", word)).skip(1) {
            let words = action.iter().take_while(|word| !has("; +", word));
            self.run(&Vec::from_iter(words.map(|word| word.replace("{}", &found))), site);
        }
    }

    fn redirection(&mut self, words: &[String], site: &Site) {
        let [target, command @ ..] = words else { return };
        let (at, name) = program(command).unwrap_or((0, ":"));
        let arguments = command.get(at + 1..).unwrap_or_default();
        let is_empty = |word: &String| ["", "-n", "/dev/null"].contains(&word.as_str());
        if is_among_vendors(target) && has("echo printf", name) {
            self.fragment(&arguments.join(" "), site);
        } else if is_among_vendors(target) {
            self.unread(target, site);
        } else if has(": true echo printf", name) && arguments.iter().all(is_empty) || arguments == ["/dev/null"] {
            self.removal(">", std::slice::from_ref(target), Suspicion::Overwrite, site);
        }
    }

    /// A variable of the environment is the same at the next start, and what a program prints may not be.
    fn format(&mut self, arguments: &[String], site: &Site) {
        let is_printed = |word: &String| {
            word.split(UNKNOWN)
                .skip(1)
                .any(|rest| !rest.starts_with([UNSET, HIDDEN]))
        };
        if arguments.iter().skip_while(|word| *word != "format").any(is_printed) {
            self.note(Suspicion::Format, "kafka-storage format", site);
        }
    }

    fn unread(&mut self, program: &str, site: &Site) {
        let name = program
            .split_whitespace()
            .next()
            .filter(|name| !name.contains(char::is_control));
        self.note(Suspicion::Program, &clip(name.unwrap_or("$..."), 120), site);
    }

    /// Arguments may have passwords, so only the program is named.
    fn note(&mut self, suspicion: Suspicion, program: &str, site: &Site) {
        self.found
            .push(Doubt::new(suspicion, format!("`{program}` in {}", site.place)));
    }
}

fn opaque(site: &Site) -> Site {
    Site {
        is_opaque: true,
        ..site.clone()
    }
}

/// Whether a program is where those of the system and of Kafka are.
fn is_in_bin(path: &str, working_dir: &str) -> bool {
    let is_known = |folder: &str| folder.contains(UNKNOWN) || absolute(working_dir, folder).ends_with("bin");
    path.rsplit_once('/')
        .is_none_or(|(folder, name)| is_known(folder) || name == SERVER)
}

/// Whether a command runs Kafka or one of its tools.
fn is_kafkas(words: &[String], site: &Site) -> bool {
    let runs_class = has("java kafka-run-class kafka-run-class.sh", base(&words[0]));
    let mut names = words.iter().take(if runs_class { words.len() } else { 1 });
    names.any(|name| matches!(meaning(name, &site.variables), Some(Starts::Server | Starts::Other(_))))
}

fn is_shell_script(text: &str) -> bool {
    let interpreter = text.lines().next().and_then(|line| line.strip_prefix("#!"));
    !text.contains('\0') && interpreter.is_none_or(|line| line.split([' ', '/']).any(|word| SHELLS.contains(&word)))
}

fn is_resolved(path: &str) -> bool {
    !path.contains([UNKNOWN, '[', '{', '~', '$', '!'])
}

fn is_debris(path: &str) -> bool {
    DEBRIS
        .iter()
        .any(|name| matches(name, base(path.trim_end_matches('/'))))
}

/// Whether a pattern matches a directory, something in it, or a directory above it.
fn meets(pattern: &str, dir: &str) -> bool {
    let parts = |path| str::split(path, '/').filter(|part| !part.is_empty());
    parts(pattern).zip(parts(dir)).all(|(part, name)| matches(part, name))
}

#[cfg(test)]
mod tests;
