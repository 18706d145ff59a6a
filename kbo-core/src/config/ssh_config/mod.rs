//! `~/.ssh/config` (ssh_config(5)): the settings that determine how a host is reached.
//!
//! There are two reasons for a parser of our own. It reports the lines that kbo does not support, which neither `ssh
//! -G` nor any crate does. And kbo.toml overrides settings but not defaults, which `ssh -G` does not distinguish.
//! `kbo-transport/tests/ssh_carrier/client_config.rs` compares the results with `ssh -G`. `kbo` reads the files.
//!
//! The built-in client follows `HostName`, `Port`, `User`, `IdentityFile`, `CertificateFile`, `IdentitiesOnly`, `IdentityAgent`,
//! `ProxyJump`, `UserKnownHostsFile`, `HostKeyAlias`, `Include`, and `Match` by host, by user and with `final`. A `ProxyCommand` counts
//! only if it names a jump host, as `ssh -W %h:%p HOST` does.

mod host_text;
mod line;
mod pattern;
mod proxy;
mod search;

use std::path::{Path, PathBuf};

pub use host_text::{HostText, NotAHost};
use line::Line;
pub use pattern::{in_list, matches};
pub use proxy::{Route, way_in_arguments};

/// The parsed files, including those that they include.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SshConfig {
    lines: Vec<Line>,
    files: Vec<PathBuf>,
    home: PathBuf,
    /// The user who runs kbo, for `Match localuser` and `%u`.
    local_user: String,
}

/// The local user.
#[derive(Debug, Clone, Copy)]
pub struct Local<'a> {
    /// Home directory.
    pub home: &'a Path,
    /// Login name.
    pub user: &'a str,
}

/// Returns the files that match an absolute pattern in an `Include`, with their contents.
pub type Include<'a> = &'a mut dyn FnMut(&str) -> Vec<(PathBuf, String)>;

/// Maximum nesting of includes, as in ssh.
const DEEPEST: usize = 16;

/// Settings for one host. Names, `~` and tokens such as `%h` are expanded.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostSettings {
    /// `HostName`
    pub host_name: Option<String>,
    /// `Port`
    pub port: Option<u16>,
    /// `User`
    pub user: Option<String>,
    /// All values of `IdentityFile`
    pub identity_files: Vec<PathBuf>,
    /// All values of `CertificateFile`
    pub certificate_files: Vec<PathBuf>,
    /// `IdentitiesOnly`
    pub identities_only: Option<bool>,
    /// `IdentityAgent`: a socket, `none` or `SSH_AUTH_SOCK`
    pub identity_agent: Option<String>,
    /// The first file in `UserKnownHostsFile`
    pub known_hosts: Option<PathBuf>,
    /// `HostKeyAlias`
    pub host_key_alias: Option<String>,
    /// `ProxyJump`, or an equivalent `ProxyCommand`; `none` for a direct connection
    pub jump: Option<String>,
    /// Lines about reaching the host that kbo does not support, such as `ProxyCommand on line 7 of ~/.ssh/config`.
    pub unfollowed: Vec<String>,
}

impl SshConfig {
    /// Parses a file and those that it includes.
    pub fn read(file: &Path, text: &str, local: Local<'_>, include: Include<'_>) -> Self {
        let mut config = Self {
            home: local.home.to_owned(),
            local_user: local.user.to_owned(),
            ..Self::default()
        };
        config.lines = config.lines(file, text, include, 0);
        config
    }

    /// The files that were read.
    pub fn files(&self) -> &[PathBuf] {
        &self.files
    }

    /// The settings for a host, by the name that the user gave. `user` and `port` are already configured elsewhere;
    /// `Match user` and tokens refer to them.
    pub fn of(&self, host: &str, user: Option<&str>, port: Option<u16>) -> HostSettings {
        search::search(self, host, user, port)
    }

    fn lines(&mut self, file: &Path, text: &str, include: Include<'_>, depth: usize) -> Vec<Line> {
        self.files.push(file.to_owned());
        let shown = match file.strip_prefix(&self.home) {
            Ok(rest) if !self.home.as_os_str().is_empty() => format!("~/{}", rest.display()),
            _ => file.display().to_string(),
        };
        let mut lines: Vec<Line> = text
            .lines()
            .enumerate()
            .filter_map(|(at, text)| Line::read(text, &shown, at + 1))
            .collect();
        for line in &mut lines {
            if line.keyword != "include" || depth == DEEPEST {
                continue;
            }
            for pattern in line.words.clone() {
                let pattern = match pattern.strip_prefix("~/") {
                    Some(rest) => self.home.join(rest),
                    None => self.home.join(".ssh").join(&pattern),
                };
                for (file, text) in include(&pattern.to_string_lossy()) {
                    line.included.push(self.lines(&file, &text, include, depth + 1));
                }
            }
        }
        lines
    }
}

#[cfg(test)]
mod tests;
