//! Installs the agent's program in a directory on the node, once for each version.
//!
//! A directory is usable if it belongs to our user and programs can be executed from it. root will run the program, so
//! nobody else may be able to replace it after the check. Directories and files of other users are therefore skipped.

use std::io;

use kbo_core::ports::node::{NodeError, NodeErrorKind};
use sha2::{Digest, Sha256};

use super::SshSettings;
use super::command::{self, Ended, Errors, Input, Shell};
use super::quote::{quote, sh};
use crate::carriers::binary::{HashedBinary, machines};
use crate::carriers::stderr_tail::printable;
use crate::linked::{LIBRARY_PATH, LOADER};

/// The words that start `file`, which is installed as `path` or is about to be. Both are quoted for a shell. The loader and the libraries
/// of a program are in the folder `path.lib`.
fn launch(binary: &HashedBinary, path: &str, file: &str) -> String {
    match binary.libraries.is_empty() {
        true => file.to_owned(),
        false => format!("{path}.lib/{LOADER} {LIBRARY_PATH} {path}.lib {file}"),
    }
}

/// Finds the agent's program on the node, or uploads it. Returns the words that start it.
pub(super) fn install(shell: &dyn Shell, settings: &SshSettings, binary: &HashedBinary) -> Result<String, NodeError> {
    let node = Node {
        shell,
        settings,
        binary,
        tag: crate::carriers::unique_tag(),
    };
    let words = |path: &str| {
        tracing::debug!(node = %settings.peer(), program = %path, "starting the agent");
        launch(binary, &quote(path), &quote(path))
    };
    let mut refusals: Vec<(String, String)> = Vec::new();
    // Each round excludes one more directory. The limit protects against a node that returns nonsense.
    for _ in 0..settings.agent_dirs.len() + 4 {
        let skip: Vec<&str> = refusals.iter().map(|(folder, _)| folder.as_str()).collect();
        let survey = node.survey(&skip)?;
        let of_node = |error: NodeError| NodeError {
            hint: error.hint,
            ..settings.error(error.kind, error.message)
        };
        if let Some(machine) = &survey.machine
            && let Some(fitting) = binary.substitute(machine).map_err(of_node)?
        {
            return install(shell, settings, &fitting);
        }
        for folder in survey.found {
            // If the node has no tool for hashing, read the file and hash it here.
            let path = format!("{folder}/{}", binary.name());
            if !survey.unhashed || node.is_intact(&path)? {
                return Ok(words(&path));
            }
        }
        refusals.extend(survey.refusals);
        let Some(folder) = survey.usable else { break };
        match node.push(&folder)? {
            Ok(path) => return Ok(words(&path)),
            Err(why) => {
                if survey.made {
                    node.run(&format!("rmdir {}", quote(&folder)))?;
                }
                refusals.push((folder, why));
            }
        }
    }
    let tried: Vec<String> = refusals
        .iter()
        .map(|(folder, why)| format!("{folder}: {}", why.trim()))
        .collect();
    let text = format!(
        "ssh {}: no usable directory for the agent's program: {}",
        settings.peer(),
        tried.join("; ")
    );
    let text = printable(text.as_bytes());
    Err(NodeError::new(NodeErrorKind::Agent, text)
        .hint("set [ssh] agent_dir to a directory that belongs to this user, on a filesystem without noexec"))
}

/// What the survey script found on the node.
#[derive(Debug, Default, PartialEq, Eq)]
struct Survey {
    machine: Option<String>,
    /// Directories that contain the program.
    found: Vec<String>,
    /// The node has no hashing tool, so only the size of the programs found was checked.
    unhashed: bool,
    /// The first directory that the program could be installed in.
    usable: Option<String>,
    /// Whether the script has just created that directory.
    made: bool,
    /// Directories before that one that are unusable, with the reason.
    refusals: Vec<(String, String)>,
}

struct Node<'a> {
    shell: &'a dyn Shell,
    settings: &'a SshSettings,
    binary: &'a HashedBinary,
    /// Makes temporary names unique, since several connections may install at the same time.
    tag: String,
}

impl Node<'_> {
    fn run(&self, script: &str) -> Result<Ended, NodeError> {
        self.feed(script, (&mut io::empty(), 0))
    }

    fn feed(&self, script: &str, input: Input<'_>) -> Result<Ended, NodeError> {
        command::run(self.shell, self.settings, &sh(script, self.settings.sudo()), input)
    }

    /// Checks whether the program is already there and, if not, where it could be installed.
    fn survey(&self, skip: &[&str]) -> Result<Survey, NodeError> {
        if let Some(folder) = self
            .settings
            .agent_dirs
            .iter()
            .find(|folder| folder.chars().any(char::is_control) || !folder.starts_with('/'))
        {
            return Err(NodeError::new(
                NodeErrorKind::Agent,
                format!("{folder:?} is not a valid directory for the agent's program"),
            )
            .hint("set [ssh] agent_dir to an absolute path"));
        }
        let ended = self.run(&self.survey_script(skip))?;
        let survey = read_survey(&ended.output);
        if survey.machine.is_some() {
            return Ok(survey);
        }
        let said = match ended.text() {
            text if text.is_empty() => "no output".to_owned(),
            text => format!("output: {text}"),
        };
        if self.settings.sudo() {
            // sudo is to blame only if commands run without it.
            let plain = command::run(
                self.shell,
                self.settings,
                &sh("echo; echo kbo-shell", false),
                (&mut io::empty(), 0),
            )?;
            if values(&plain.output, "kbo-shell").next().is_some() {
                return Err(self.settings.no_sudo(&said));
            }
        }
        let status = ended
            .status
            .map_or_else(|| "a signal".to_owned(), |status| format!("status {status}"));
        Err(self.settings.no_shell(&status, &said))
    }

    fn survey_script(&self, skip: &[&str]) -> String {
        let mut folders: Vec<String> = self.settings.agent_dirs.iter().map(|folder| quote(folder)).collect();
        folders.push("/var/lib/kbo".into());
        folders.push(r#""${HOME:-/nonexistent}/.cache/kbo""#.into());
        // Everybody can write to /var/tmp, so only a subdirectory of our own is safe.
        folders.push(r#""/var/tmp/kbo-$(id -u)""#.into());
        let (folders, name) = (folders.join(" "), quote(&self.binary.name()));
        let machine = self
            .binary
            .machine
            .map_or_else(|| "*".to_owned(), |made_for| machines(made_for).join("|"));
        let skip: Vec<String> = skip.iter().map(|folder| quote(folder)).collect();
        let skip = skip.join(" ");
        let probe = self.probe(r#""$f""#);
        let files = self.files().map(|(suffix, HashedBinary { size, sha256, .. })| {
            format!(r#"has "$f"{} {size} {sha256} || continue"#, quote(&suffix))
        });
        let paths = Vec::from_iter(self.files().map(|(suffix, _)| format!(r#""$f"{}"#, quote(&suffix)))).join(" ");
        let temporary = quote(&format!(".kbo-probe-{}", self.tag));
        [
            "umask 077",
            HASH,
            MINE,
            HAS,
            STATE,
            r#"a=$(uname -m); echo "kbo-machine $a""#,
            // Change nothing on a node with another architecture.
            &format!(r#"case "$a" in {machine}) ;; *) exit 0 ;; esac"#),
            // Is the program already there?
            &format!("n={name}; for d in {folders}; do f=\"$d/$n\""),
            r#"mine "$d" || continue"#,
            &format!("v=$(state {paths} 2> /dev/null) || v="),
            &format!(r#"[ -n "$v" ] && [ "$v" = "$(cat "$d/.checked" 2> /dev/null)" ] && {probe} < /dev/null > /dev/null 2>&1 && {{ echo "kbo-found $d"; exit 0; }}"#),
            &files.collect::<Vec<_>>().join("; "),
            &format!("{probe} < /dev/null > /dev/null 2>&1 || continue"),
            r#"[ -n "$h" ] || echo kbo-unhashed"#,
            r#"[ -z "$h" ] || [ -z "$v" ] || printf '%s\n' "$v" > "$d/.checked""#,
            r#"echo "kbo-found $d""#,
            r#"[ -z "$h" ] || exit 0; done"#,
            // If not, which directory is usable?
            r#"no() { [ -z "$m" ] || rmdir "$d" 2> /dev/null; echo "kbo-refused $d"; echo "kbo-because $(printf %s "$1" | tr '\n' ' ')"; }"#,
            &format!("for d in {folders}; do p=\"$d/\"{temporary}"),
            &format!(r#"for s in {skip}; do [ "$s" = "$d" ] && continue 2; done"#),
            // A directory that was created here and is unusable is removed again.
            r#"m=; [ -d "$d" ] || m=made"#,
            r#"e=$(mkdir -p "$d" 2>&1) || { no "$e"; continue; }"#,
            r#"mine "$d" || { no "it belongs to another user"; continue; }"#,
            r#"e=$( { printf '#!/bin/sh\nexit 0\n' > "$p" && chmod 700 "$p"; } 2>&1 ) || { rm -f "$p"; no "$e"; continue; }"#,
            r#"e=$("$p" 2>&1) || { rm -f "$p"; no "programs cannot run there, it may be mounted noexec: $e"; continue; }"#,
            r#"rm -f "$p"; [ -z "$m" ] || echo kbo-made; echo "kbo-usable $d"; break; done"#,
        ]
        .join("; ")
    }

    /// The command that tries whether `file` runs. The program's final path is in `$f`.
    fn probe(&self, file: &str) -> String {
        let mut words = vec![launch(self.binary, r#""$f""#, file)];
        words.extend(self.settings.probe_args.iter().map(|argument| quote(argument)));
        words.join(" ")
    }

    /// The libraries and then the program, each with what its path has after that of the program.
    fn files(&self) -> impl Iterator<Item = (String, &HashedBinary)> {
        let libraries = self.binary.libraries.iter();
        let libraries = libraries.map(|(name, file)| (format!(".lib/{name}"), file));
        libraries.chain([(String::new(), self.binary)])
    }

    fn is_intact(&self, path: &str) -> Result<bool, NodeError> {
        self.files().try_fold(true, |so_far, (suffix, file)| {
            Ok(so_far && self.sha256(&format!("{path}{suffix}"))? == file.sha256)
        })
    }

    /// Uploads the program to a directory. Returns its path there, or the reason why the directory is unusable.
    fn push(&self, folder: &str) -> Result<Result<String, String>, NodeError> {
        let (name, size) = (self.binary.name(), self.binary.size);
        let path = format!("{folder}/{name}");
        let temporary = format!("{folder}/.{name}-{}", self.tag);
        tracing::info!(node = %self.settings.peer(), path, bytes = size, "uploading the agent's program to the node");
        let (d, t, f) = (quote(folder), quote(&temporary), quote(&path));
        // Libraries stay only with a program, which another connection may have installed meanwhile.
        let given_up = |why| {
            self.run(&format!("rm -f {t}; [ -f {f} ] || rm -rf {f}.lib"))
                .map(|_| Err(why))
        };
        for (suffix, file) in self.files() {
            if let Some(why) = self.upload(file, &temporary)? {
                return given_up(why);
            }
            if !suffix.is_empty() {
                let rename = format!(
                    "umask 077; mkdir -p {f}.lib && [ -O {f}.lib ] && mv -f {t} {f}{}",
                    quote(&suffix)
                );
                let ended = self.run(&rename)?;
                if ended.status != Some(0) {
                    return given_up(complaint(&ended));
                }
            }
        }
        // Rename the file only after it has been verified and has run once. The final name never refers to an
        // incomplete program.
        let probe = self.probe(r#""$t""#);
        let finish = [
            format!("d={d}; t={t}; f={f}"),
            format!(r#"e=$({probe} < /dev/null 2>&1) || {{ s=$?; echo "kbo-failed it does not run there (status $s): $e"; exit 1; }}"#),
            r#"e=$(mv -f "$t" "$f" 2>&1) || { echo "kbo-failed $e"; exit 1; }"#.into(),
            // Remove other versions, and remains of interrupted uploads after an hour. A running program survives the
            // removal of its file.
            r#"for o in "$d"/kbo-agent-*; do case "$o" in "$f" | "$f".lib) ;; *.lib) rm -rf "$o" ;; *) rm -f "$o" ;; esac; done"#.into(),
            r#"find "$d" -name '.kbo-*' -type f -mmin +60 -exec rm -f '{}' ';' 2> /dev/null"#.into(),
            "echo kbo-installed".into(),
        ]
        .join("; ");
        let ended = self.run(&finish)?;
        match values(&ended.output, "kbo-installed").next() {
            Some(_) => Ok(Ok(path)),
            None => given_up(complaint(&ended)),
        }
    }

    /// Uploads a file, and compares its size and digest. Returns the difference, or `None` if there is none.
    fn upload(&self, binary: &HashedBinary, path: &str) -> Result<Option<String>, NodeError> {
        let mut file = binary.reader().map_err(|error| {
            NodeError::new(
                NodeErrorKind::Agent,
                format!("the agent's program cannot be read on this machine: {error}"),
            )
        })?;
        let t = quote(path);
        let upload = [
            "umask 077".to_owned(),
            HASH.to_owned(),
            format!("t={t}"),
            r#"e=$( { cat > "$t"; } 2>&1 ) || { rm -f "$t"; echo "kbo-failed $e"; exit 1; }"#.into(),
            r#"chmod 700 "$t"; echo "kbo-size $(wc -c < "$t")"; echo "kbo-sha256 $(hash "$t")""#.into(),
        ]
        .join("; ");
        let ended = self.feed(&upload, (&mut file, binary.size))?;
        let Some(size) = values(&ended.output, "kbo-size").next() else {
            return Ok(Some(complaint(&ended)));
        };
        if size.trim() != binary.size.to_string() {
            return Ok(Some(format!("{} of {} bytes arrived", size.trim(), binary.size)));
        }
        let sha256 = match values(&ended.output, "kbo-sha256").next() {
            Some(hash) if !hash.trim().is_empty() => hash.trim().to_owned(),
            _ => self.sha256(path)?,
        };
        Ok((sha256 != binary.sha256).then(|| "the uploaded file has a different SHA-256".to_owned()))
    }

    /// Reads a file from the node and hashes it here.
    fn sha256(&self, path: &str) -> Result<String, NodeError> {
        let mut hash = Sha256::new();
        let script = format!("cat {}", quote(path));
        let cat = sh(&script, self.settings.sudo());
        self.shell.exchange(
            self.settings,
            &cat,
            Errors::Dropped,
            (&mut io::empty(), 0),
            &mut |bytes| hash.update(bytes),
        )?;
        Ok(hex::encode(hash.finalize()))
    }
}

/// A shell function that prints the SHA-256 digest of a file, or nothing if the node has no tool for it.
/// OpenSSL uses the processor's SHA instructions, and many builds of sha256sum do not.
const HASH: &str = "hash() { for c in 'openssl dgst -sha256 -r' sha256sum 'shasum -a 256'; do \
    h=$($c < \"$1\" 2> /dev/null) || continue; h=${h%% *}; [ ${#h} -eq 64 ] && { echo \"$h\"; return; }; done; }";

/// A shell function: whether a directory belongs to our user. Links in /var/tmp are rejected, since their owner could
/// redirect them later.
const MINE: &str = "mine() { [ -d \"$1\" ] && [ -O \"$1\" ] || return 1; case \"$1\" in /var/tmp/*) if [ -h \"$1\" ]; then return 1; fi;; esac; }";

/// A shell function: whether a file and its directory belong to our user, and it has this size and digest. It sets `h` as `hash` prints it.
const HAS: &str = "has() { [ -O \"${1%/*}\" ] && [ -f \"$1\" ] && [ -O \"$1\" ] && [ -x \"$1\" ] && \
    [ \"$(wc -c < \"$1\")\" -eq \"$2\" ] || return 1; h=$(hash \"$1\"); [ -z \"$h\" ] || [ \"$h\" = \"$3\" ]; }";

/// A shell function that prints what changes whenever one of these files in `$d` does. While that is as it was before their last hash, they
/// are not hashed again. No program can set a change time, and a power cut changes the id of the boot. It fails if others than root and our
/// user could write to a file, to a directory above it or to the record, or if another machine or program may serve the filesystem.
const STATE: &str = "state() { case $(stat -f -c %T \"$d\") in ext2/ext3 | xfs | btrfs | zfs | f2fs | tmpfs) ;; *) return 1 ;; esac; \
    [ ! -k \"$d\" ] && cat /proc/sys/kernel/random/boot_id && stat -c '%n %d %i %s %z' \"$@\" || return 1; \
    for p in \"$@\"; do while [ \"$p\" != \"${p%/*}\" ]; do p=${p%/*}; set -- \"$@\" \"${p:-/}\"; done; done; \
    if [ -e \"$d/.checked\" ] || [ -h \"$d/.checked\" ]; then set -- \"$@\" \"$d/.checked\"; fi; \
    o=$(find \"$@\" -prune '(' ! -user 0 ! -user \"$(id -u)\" -o '(' -perm -020 -o -perm -002 ')' ! '(' -type d -perm -1000 ')' ')' -print) && \
    [ -z \"$o\" ]; }";

/// The text after `word` in each line that starts with it. Other lines may come from login scripts.
fn values<'a>(output: &'a [u8], word: &str) -> impl Iterator<Item = String> + use<'a> {
    let word = word.to_owned();
    output.split(|byte| *byte == b'\n').filter_map(move |line| {
        let rest = line.strip_prefix(word.as_bytes())?;
        // Keep the text as it is: the name of a directory may end with a space.
        (rest.is_empty() || rest.starts_with(b" "))
            .then(|| String::from_utf8_lossy(rest.get(1..).unwrap_or_default()).into())
    })
}

fn complaint(ended: &Ended) -> String {
    let said = values(&ended.output, "kbo-failed")
        .next()
        .unwrap_or_else(|| ended.text());
    let said = said.trim();
    if said.is_empty() {
        "the upload failed without a message".into()
    } else {
        said.into()
    }
}

fn read_survey(output: &[u8]) -> Survey {
    Survey {
        machine: values(output, "kbo-machine").next(),
        found: values(output, "kbo-found").collect(),
        made: values(output, "kbo-made").next().is_some(),
        unhashed: values(output, "kbo-unhashed").next().is_some(),
        usable: values(output, "kbo-usable").next(),
        refusals: values(output, "kbo-refused")
            .zip(values(output, "kbo-because"))
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_login_scripts_say_does_not_confuse() {
        let survey = read_survey(
            b"Welcome!\nkbo-machine x86_64\nkbo-refused /a b\nkbo-because Permission denied\nkbo-foundling\nkbo-usable /c\n",
        );
        assert_eq!(survey.machine.as_deref(), Some("x86_64"));
        assert_eq!(survey.refusals, [("/a b".to_owned(), "Permission denied".to_owned())]);
        assert_eq!(survey.usable.as_deref(), Some("/c"));
        assert!(survey.found.is_empty());
    }
}
