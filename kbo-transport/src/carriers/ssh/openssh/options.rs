//! What the system's `ssh` is told.
//!
//! ssh passes no option on to the ssh that it starts for a jump host, except the name of its configuration file. So kbo's rules are at the
//! top of a file that then includes the user's and the system's. The first value of an option counts.
//!
//! If kbo.toml sets `known_hosts`, no other file is trusted. ssh may ask nothing, so kbo gets a key's passphrase before it connects, and
//! hands it over. Among the ciphers that the configuration allows, AES-GCM comes first if the processor has instructions for it.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use kbo_core::config::OpenSsh;
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_disk::system::{PrivateFile, SecretPipe};

use crate::carriers::ssh::SshSettings;
use crate::carriers::ssh::quote::quote;
use crate::carriers::stderr_tail::printable;

/// What no configuration can change.
const RULES: &str = "\
# Only a known key is trusted. A shared connection may have been opened without that check.
StrictHostKeyChecking yes
NoHostAuthenticationForLocalhost no
VerifyHostKeyDNS no
UpdateHostKeys no
ControlMaster no
ControlPath none
# Nobody is there to answer.
PasswordAuthentication no
KbdInteractiveAuthentication no
AddKeysToAgent no
# The node gets nothing but the agent's streams, and those unchanged.
ForwardAgent no
ForwardX11 no
ClearAllForwardings yes
Tunnel no
PermitLocalCommand no
RemoteCommand none
RequestTTY no
SessionType default
StdinNull no
ForkAfterAuthentication no
Compression no
ConnectionAttempts 1
LogLevel INFO
";

/// How ssh is started for one host. It has to live until the login is complete.
pub(super) struct Invocation {
    config: PrivateFile,
    askpass: Askpass,
    options: Vec<String>,
    name: String,
    /// What `ssh -G` has made of the configuration.
    resolved: String,
    user: String,
}

impl Invocation {
    pub(super) fn new(settings: &SshSettings, given: &OpenSsh) -> Result<Self, NodeError> {
        Self::resolve(settings, given).map_err(|error| {
            let text = format!("the program `ssh` cannot be used: {error}");
            let hint =
                "install OpenSSH 8.7 or later and correct its configuration, or set client = \"builtin\" under [ssh]";
            let is_lasting = matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::Other);
            settings
                .error(
                    if is_lasting {
                        NodeErrorKind::Refused
                    } else {
                        NodeErrorKind::Unreachable
                    },
                    text,
                )
                .hint(hint)
        })
    }

    fn resolve(settings: &SshSettings, given: &OpenSsh) -> io::Result<Self> {
        let jump = given.jump.as_deref().map(|jump| match jump {
            "none" => "ProxyCommand=none".to_owned(),
            jump => format!("ProxyJump={jump}"),
        });
        let options = [
            given.port.map(|port| format!("Port={port}")),
            given.key.as_ref().map(|_| "IdentitiesOnly=yes".to_owned()),
            jump,
            // It tells when the login is complete. The ssh for a jump host does not get this.
            Some("LogLevel=VERBOSE".to_owned()),
        ];
        let mut config = configuration(settings, given)?;
        let mut this = Self {
            config: PrivateFile::new(&config)?,
            askpass: Askpass::new(settings)?,
            options: options.into_iter().flatten().collect(),
            name: given.name.clone(),
            resolved: String::new(),
            user: given.user.clone().unwrap_or_default(),
        };
        this.resolved = answer(this.command(&["-G"]), settings.connect_timeout)?;
        if given.user.is_none() {
            // Where nothing names a user, ssh takes the local one, and kbo root.
            let plain = answer(this.command(&["-G", "-F", "none"]), settings.connect_timeout)?;
            if value(&plain, "user") == this.value("user") {
                this.config = PrivateFile::new(&format!("{config}User {}\n", word(settings.user.as_ref())?))?;
                this.resolved = answer(this.command(&["-G"]), settings.connect_timeout)?;
            }
            this.user = this.value("user").unwrap_or(&settings.user).to_owned();
        }
        // ssh prefers ChaCha20, which takes several times as long as AES where the processor has instructions for that.
        if let Some(allowed) = this.value("ciphers").filter(|_| has_aes()) {
            let mut ciphers = Vec::from_iter(allowed.split(','));
            ciphers.sort_by_key(|name| !name.contains("-gcm"));
            this.options.push(format!("Ciphers={}", ciphers.join(",")));
        }
        // With this addition of some distributions, no host key is checked.
        if this.value("gssapikeyexchange") == Some("yes") {
            config.insert_str(0, "GSSAPIKeyExchange no\n");
        }
        // ssh does not look for its usual files in `HOME`, but `kbo ssh-setup` does.
        let files = this.value("userknownhostsfile").unwrap_or_default();
        if files.ends_with("/.ssh/known_hosts2") && !files.contains(&*settings.known_hosts.to_string_lossy()) {
            config += &format!("UserKnownHostsFile {}\n", with_tokens(&settings.known_hosts)?);
        } else if matches!(files, "/dev/null" | "none") {
            // That goes with `StrictHostKeyChecking no`. Since kbo does check, it would refuse every host.
            config.insert_str(
                0,
                &format!("UserKnownHostsFile {}\n", with_tokens(&settings.known_hosts)?),
            );
        }
        this.config = PrivateFile::new(&config)?;
        Ok(this)
    }

    /// Puts the user, host and port that ssh has found into the settings.
    pub(super) fn correct(&self, settings: &mut SshSettings) {
        self.value("hostname")
            .unwrap_or(&self.name)
            .clone_into(&mut settings.host);
        settings.port = self
            .value("port")
            .and_then(|port| port.parse().ok())
            .unwrap_or(settings.port);
        settings.user.clone_from(&self.user);
    }

    /// An option as the configuration has it, by its name in lower case.
    pub(super) fn value(&self, option: &str) -> Option<&str> {
        value(&self.resolved, option)
    }

    /// ssh with all arguments up to the host.
    pub(super) fn command(&self, flags: &[&str]) -> Command {
        let mut ssh = Command::new("ssh");
        ssh.arg("-F").arg(self.config.path()).args(flags);
        if !self.user.is_empty() {
            ssh.args(["-l", &self.user]);
        }
        ssh.args(self.options.iter().flat_map(|option| ["-o", option]))
            .args(["--", &self.name]);
        ssh.env("SSH_ASKPASS", self.askpass.script.path())
            .env("SSH_ASKPASS_REQUIRE", "force");
        // Without a terminal no program can ask there. And Ctrl-C is meant for kbo, whose undo needs the connection.
        // SAFETY: the closure is one system call, which is allowed between fork and exec.
        #[expect(unsafe_code, reason = "the standard library has no other way to a new session")]
        unsafe {
            ssh.pre_exec(|| Ok(rustix::process::setsid().map(drop)?))
        };
        ssh
    }
}

fn value<'a>(resolved: &'a str, option: &str) -> Option<&'a str> {
    resolved
        .lines()
        .find_map(|line| line.strip_prefix(option)?.strip_prefix(' '))
}

/// The output of an ssh that does not connect. It runs the commands of `Match exec`, which may hang.
fn answer(mut ssh: Command, patience: Duration) -> io::Result<String> {
    let mut output = File::options()
        .read(true)
        .write(true)
        .open(PrivateFile::new("")?.path())?;
    let end = Instant::now() + patience;
    let mut child = ssh
        .stdin(Stdio::null())
        .stdout(output.try_clone()?)
        .stderr(output.try_clone()?)
        .spawn()?;
    let status = super::end_by(&mut child, end)
        .ok_or_else(|| io::Error::new(io::ErrorKind::TimedOut, "it takes too long to read its configuration"))?;
    let mut bytes = vec![];
    output
        .rewind()
        .and_then(|()| output.take(1 << 20).read_to_end(&mut bytes))?;
    if status.success() {
        Ok(printable(&bytes))
    } else {
        Err(io::Error::other(printable(&bytes)))
    }
}

fn configuration(settings: &SshSettings, given: &OpenSsh) -> io::Result<String> {
    let interval = settings.keepalive.min(settings.idle_timeout / 3).as_secs().max(1);
    let mut lines = vec![
        RULES.to_owned(),
        // In batch mode ssh does not ask for a passphrase either.
        format!(
            "BatchMode {}",
            if passphrases(settings).next().is_some() {
                "no"
            } else {
                "yes"
            }
        ),
        format!("ConnectTimeout {}", settings.connect_timeout.as_secs().max(1)),
        format!("ServerAliveInterval {interval}"),
        // ssh gives up one interval after the last of them.
        format!(
            "ServerAliveCountMax {}",
            (settings.idle_timeout.as_secs() / interval).max(2) - 1
        ),
    ];
    if let Some(key) = &given.key {
        lines.push(format!("IdentityFile {}", with_tokens(key)?));
    }
    if let Some(file) = &given.known_hosts {
        lines.push(format!(
            "UserKnownHostsFile {}\nGlobalKnownHostsFile none\nKnownHostsCommand none",
            with_tokens(file)?
        ));
    }
    for file in &given.files {
        lines.push(included(file)?);
    }
    Ok(lines.join("\n") + "\n")
}

/// The lines that include a file. ssh would look in `~/.ssh` for what the system's file includes by a relative path.
fn included(file: &Path) -> io::Result<String> {
    const SYSTEM: &str = "/etc/ssh/";
    let text = file
        .starts_with(SYSTEM)
        .then(|| kbo_disk::regular::read_to_string(file, 1 << 20).ok());
    let anchored = |line: &str| {
        let (keyword, paths) = line.trim().split_once([' ', '\t', '='])?;
        let paths = paths.trim_start_matches([' ', '\t', '=']);
        let is_relative = keyword.eq_ignore_ascii_case("include") && !paths.trim_start_matches('"').starts_with('/');
        is_relative.then(|| format!("Include {SYSTEM}{paths}"))
    };
    Ok(
        match text
            .flatten()
            .filter(|text| text.lines().any(|line| anchored(line).is_some()))
        {
            Some(text) => {
                text.lines()
                    .map(|line| anchored(line).unwrap_or_else(|| line.to_owned()) + "\n")
                    .collect::<String>()
                    + "Match all"
            }
            None => format!("Include {}", word(file)?),
        },
    )
}

/// A path as one word of ssh_config(5).
fn word(path: &Path) -> io::Result<String> {
    let text = path
        .to_str()
        .filter(|text| !text.contains(char::is_control) && !text.contains("${"));
    let text = text.ok_or_else(|| io::Error::other(format!("it cannot be given the path {path:?}")))?;
    Ok(format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"")))
}

/// The same for an option in which `%` begins a token.
fn with_tokens(path: &Path) -> io::Result<String> {
    Ok(word(path)?.replace('%', "%%"))
}

pub(super) fn passphrases(settings: &SshSettings) -> impl Iterator<Item = (&Path, &str)> {
    let way = std::iter::successors(Some(settings), |host| host.jump.as_deref());
    way.flat_map(|host| &host.identities)
        .filter_map(|key| Some((&*key.file, key.passphrase.as_ref()?.expose())))
}

/// The program that gets all of ssh's questions. It answers only those for a passphrase that kbo has.
struct Askpass {
    script: PrivateFile,
    _passphrases: Vec<SecretPipe>,
}

impl Askpass {
    fn new(settings: &SshSettings) -> io::Result<Self> {
        /// The line goes back into its pipe for the next ssh. printf is part of the shell, so nobody sees its arguments.
        const ANSWER: &str = r#"IFS= read -r line <"$pipe" && printf '%s\n' "$line" >"$pipe" && printf '%s\n' "$line""#;
        let (mut cases, mut pipes) = (String::new(), vec![]);
        for (key, passphrase) in passphrases(settings) {
            // ssh shortens the path.
            let path = format!("{}'", key.display());
            let question = format!("Enter passphrase for key '{}", &path[..path.floor_char_boundary(100)]);
            let pipe = SecretPipe::new([passphrase.lines().next().unwrap_or_default().as_bytes(), b"\n"])?;
            cases += &format!(
                "{}*) pipe={} ;;\n",
                quote(&question),
                quote(&pipe.path().to_string_lossy())
            );
            pipes.push(pipe);
        }
        Ok(Self {
            script: PrivateFile::new(&format!(
                "#!/bin/sh\ncase \"$1\" in\n{cases}*) exit 1 ;;\nesac\n{ANSWER}\n"
            ))?,
            _passphrases: pipes,
        })
    }
}

fn has_aes() -> bool {
    #[cfg(target_arch = "x86_64")]
    return is_x86_feature_detected!("aes");
    #[cfg(target_arch = "aarch64")]
    return std::arch::is_aarch64_feature_detected!("aes");
    #[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
    false
}
