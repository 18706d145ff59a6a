//! What the shell script of a unit does with containers, as far as its text tells.

use std::path::Path;

const QUOTES: [char; 2] = ['"', '\''];

/// The lines of a script that count for the arguments that it gets, with the values of its plain variables.
pub(super) struct Script {
    pub(super) lines: Vec<String>,
    /// Where its commands may run: the unit's directory, its own, and those that it changes to.
    pub(super) dirs: Vec<String>,
}

impl Script {
    /// The script that a command in `dir` runs, if any.
    pub(super) fn of(command: &str, dir: &str) -> Option<Self> {
        let is_shell = |word: &str| matches!(word.rsplit('/').next(), Some("sh" | "bash" | "dash" | "env"));
        let mut words = command.split_whitespace();
        let program = words.find(|word| !is_shell(word) && !word.starts_with('-'))?;
        let (path, argument) = (Path::new("/").join(dir).join(program), words.next());
        let text = kbo_disk::regular::read_to_string(&path, 64 << 10).ok()?;
        let text = text.replace("\\\n", " ").replace(";;", "\n;;\n");
        let mut dirs = vec![dir.to_owned(), path.parent()?.to_str()?.to_owned()];
        let (mut lines, mut values, mut is_taken) = (vec![], Vec::<(String, String)>::new(), true);
        for line in text.lines().map(str::trim).filter(|line| !line.starts_with('#')) {
            let mut line = line.replace(QUOTES, "");
            for (name, value) in values.iter().rev() {
                line = line
                    .replacen(&format!("${{{name}}}"), value, 4)
                    .replacen(&format!("${name}"), value, 4);
            }
            match line
                .split_once(')')
                .filter(|(choices, _)| !choices.contains('('))
                .zip(argument)
            {
                Some(((choices, _), argument)) => is_taken = choices.split(['|', ' ']).any(|one| one == argument),
                None => is_taken |= line == ";;" || line == "esac",
            }
            if !is_taken {
                continue;
            }
            let is_plain =
                |(name, value): &(&str, &str)| !name.contains(' ') && !value.contains('$') && value.len() < 500;
            values.extend(
                line.split_once('=')
                    .filter(is_plain)
                    .map(|(name, value)| (name.to_owned(), value.to_owned())),
            );
            dirs.extend(
                line.strip_prefix("cd ")
                    .and_then(|rest| rest.split([' ', ';']).next())
                    .map(str::to_owned),
            );
            // This waits for the project as `up` in the foreground does.
            lines.push(line.replace(" logs -f", " up").replace(" logs --follow", " up"));
        }
        Some(Self { lines, dirs })
    }

    /// The commands that may remove the container from this line on: later ones, traps, and the functions that those name. Only known words
    /// are kept, because others may be secrets.
    pub(super) fn removals(&self, from: usize, container: &str) -> Vec<String> {
        const KNOWN: [&str; 13] = [
            "docker",
            "podman",
            "compose",
            "docker-compose",
            "podman-compose",
            "down",
            "rm",
            "-v",
            "-fv",
            "-vf",
            "-fsv",
            "-sfv",
            "--volumes",
        ];
        let (mut later, mut functions, mut function) = (vec![], vec![], None);
        for (at, line) in self.lines.iter().enumerate() {
            let words: Vec<&str> = line.split([' ', '\t', ';', '/']).collect();
            function = function.or_else(|| line.split_once("()")?.0.split_whitespace().last());
            match function {
                // The line itself may be in a function.
                Some(name) if at != from || from == 0 => functions.push((name, words)),
                _ if at >= from || line.starts_with("trap ") => {
                    function = None;
                    later.push(words);
                }
                _ => {}
            }
            function = function.filter(|_| !line.ends_with('}'));
        }
        functions.retain(|(name, _)| later.iter().any(|words| words.contains(name)));
        later.extend(functions.into_iter().map(|(_, words)| words));
        later.retain(|words| words.iter().any(|word| word.ends_with("compose") || *word == container));
        later
            .iter_mut()
            .for_each(|words| words.retain(|word| KNOWN.contains(word)));
        later.retain(|words| words.iter().skip(1).any(|word| matches!(*word, "down" | "rm")));
        later.iter().map(|words| words.join(" ")).collect()
    }
}
