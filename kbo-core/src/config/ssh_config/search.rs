//! Determines the settings of one host. All matching blocks apply, and the first value of each setting wins.

use std::path::PathBuf;

use super::line::Line;
use super::pattern::{in_list, matches};
use super::proxy::{Route, of_command};
use super::{HostSettings, SshConfig};

/// Settings that affect how a host is reached or identified, and that kbo does not support.
const UNFOLLOWED: [(&str, &str); 7] = [
    ("bindaddress", "BindAddress"),
    ("bindinterface", "BindInterface"),
    ("canonicalizehostname", "CanonicalizeHostname"),
    ("knownhostscommand", "KnownHostsCommand"),
    ("pkcs11provider", "PKCS11Provider"),
    ("revokedhostkeys", "RevokedHostKeys"),
    ("securitykeyprovider", "SecurityKeyProvider"),
];

/// Settings that kbo supports. If one is in a block with an unclear condition, this is reported.
const FOLLOWED: [&str; 12] = [
    "certificatefile",
    "hostkeyalias",
    "hostname",
    "identitiesonly",
    "identityagent",
    "identityfile",
    "include",
    "port",
    "proxycommand",
    "proxyjump",
    "user",
    "userknownhostsfile",
];

pub(super) fn search(config: &SshConfig, host: &str, user: Option<&str>, port: Option<u16>) -> HostSettings {
    let mut search = Search {
        config,
        host,
        user,
        port,
        found: HostSettings::default(),
        identity_files: vec![],
        certificate_files: vec![],
        known_hosts: None,
        proxy: None,
        is_final: false,
        wants_final: false,
    };
    search.walk(&config.lines);
    // `Match final` is evaluated when all other settings are known. Earlier values are kept.
    if search.wants_final {
        search.is_final = true;
        search.walk(&config.lines);
    }
    search.end()
}

struct Search<'a> {
    config: &'a SshConfig,
    /// The host as named by the user.
    host: &'a str,
    user: Option<&'a str>,
    port: Option<u16>,
    found: HostSettings,
    identity_files: Vec<(&'a str, &'a str)>,
    certificate_files: Vec<(&'a str, &'a str)>,
    known_hosts: Option<(&'a str, &'a str)>,
    /// The line with the first `ProxyJump` or `ProxyCommand`.
    proxy: Option<&'a str>,
    is_final: bool,
    wants_final: bool,
}

/// Whether a block applies to the host.
enum Applies {
    Yes,
    No,
    /// This depends on something that kbo does not evaluate, such as the exit code of a command.
    Unclear(String),
}

impl<'a> Search<'a> {
    fn walk(&mut self, lines: &'a [Line]) {
        let mut meant = Applies::Yes;
        for line in lines {
            match line.keyword.as_str() {
                "host" => meant = self.host_block(&line.words),
                "match" => meant = self.match_block(line),
                keyword => match &meant {
                    Applies::Yes => self.take(keyword, line),
                    Applies::Unclear(what) if FOLLOWED.contains(&keyword) => {
                        let what = what.clone();
                        self.unfollowed(what);
                        meant = Applies::No;
                    }
                    Applies::No | Applies::Unclear(_) => {}
                },
            }
        }
    }

    fn unfollowed(&mut self, what: String) {
        if !self.found.unfollowed.contains(&what) {
            self.found.unfollowed.push(what);
        }
    }

    fn host_block(&self, patterns: &[String]) -> Applies {
        let mut meant = Applies::No;
        for pattern in patterns {
            match pattern.strip_prefix('!') {
                Some(denied) if matches(denied, self.host) => return Applies::No,
                Some(_) => {}
                None if matches(pattern, self.host) => meant = Applies::Yes,
                None => {}
            }
        }
        meant
    }

    fn match_block(&mut self, line: &Line) -> Applies {
        if line.words.is_empty() {
            return Applies::No;
        }
        let mut unclear = None;
        let mut words = line.words.iter();
        while let Some(word) = words.next() {
            let (is_denied, word) = word
                .strip_prefix('!')
                .map_or((false, word.as_str()), |word| (true, word));
            let (name, joined) = word
                .split_once('=')
                .map_or((word, None), |(name, value)| (name, Some(value)));
            let name = name.to_ascii_lowercase();
            let fits = match name.as_str() {
                "all" => true,
                "final" => {
                    self.wants_final = true;
                    self.is_final
                }
                // kbo does not canonicalize names. It reports this where the configuration asks for it.
                "canonical" => false,
                _ => {
                    let Some(value) = joined.or_else(|| words.next().map(String::as_str)) else {
                        return Applies::No;
                    };
                    let user = self.user.or(self.found.user.as_deref());
                    match name.as_str() {
                        "host" => in_list(value, &self.remote()),
                        "originalhost" => in_list(value, self.host),
                        "user" => in_list(value, user.unwrap_or("root")),
                        "localuser" => in_list(value, &self.config.local_user),
                        _ => {
                            unclear = Some(format!("Match {name} on {}", line.place));
                            !is_denied
                        }
                    }
                }
            };
            if fits == is_denied {
                return Applies::No;
            }
        }
        unclear.map_or(Applies::Yes, Applies::Unclear)
    }

    /// The name or address to connect to.
    fn remote(&self) -> String {
        match &self.found.host_name {
            Some(name) => name.replace("%h", self.host).replace("%%", "%"),
            None => self.host.to_owned(),
        }
    }

    fn take(&mut self, keyword: &str, line: &'a Line) {
        let place = line.place.as_str();
        if keyword == "include" {
            line.included.iter().for_each(|lines| self.walk(lines));
            return;
        }
        if let Some((_, name)) = UNFOLLOWED.iter().find(|(known, _)| *known == keyword) {
            if !line.rest.eq_ignore_ascii_case("no") && !line.rest.eq_ignore_ascii_case("none") {
                self.unfollowed(format!("{name} on {place}"));
            }
            return;
        }
        if matches!(keyword, "proxyjump" | "proxycommand") {
            return self.proxy(keyword, line);
        }
        let Some(first) = line.words.first().map(String::as_str) else {
            return;
        };
        let found = &mut self.found;
        let text = || Some(first.to_owned());
        match keyword {
            "hostname" if found.host_name.is_none() => found.host_name = text(),
            "user" if found.user.is_none() => found.user = text(),
            "port" if found.port.is_none() => match first.parse() {
                Ok(port) if port > 0 => found.port = Some(port),
                _ => self.unfollowed(format!("Port on {place}")),
            },
            "hostkeyalias" if found.host_key_alias.is_none() => found.host_key_alias = text(),
            "identityagent" if found.identity_agent.is_none() => found.identity_agent = text(),
            "identitiesonly" if found.identities_only.is_none() => {
                found.identities_only = Some(matches!(first.to_ascii_lowercase().as_str(), "yes" | "true"));
            }
            "identityfile" if !first.eq_ignore_ascii_case("none") => self.identity_files.push((first, place)),
            "certificatefile" if !first.eq_ignore_ascii_case("none") => self.certificate_files.push((first, place)),
            "userknownhostsfile" if self.known_hosts.is_none() => {
                self.known_hosts = Some((first, place));
                if line.words.len() > 1 {
                    self.unfollowed(format!("the second file of UserKnownHostsFile on {place}"));
                }
            }
            _ => {}
        }
    }

    /// Of `ProxyJump` and `ProxyCommand`, the one that comes first applies.
    fn proxy(&mut self, keyword: &str, line: &'a Line) {
        if self.proxy.is_some() {
            return;
        }
        self.proxy = Some(&line.place);
        let way = match keyword {
            "proxyjump" => Route::Jump(line.words.first().cloned().unwrap_or_default()),
            _ if line.rest.eq_ignore_ascii_case("none") => Route::Jump("none".to_owned()),
            _ => of_command(&line.rest),
        };
        match way {
            Route::Jump(jump) => self.found.jump = Some(jump),
            Route::Command => self.unfollowed(format!("ProxyCommand on {}", line.place)),
        }
    }

    /// Expands the tokens.
    fn end(mut self) -> HostSettings {
        if self.found.host_name.is_some() {
            self.found.host_name = Some(self.remote());
        }
        let named = std::mem::take(&mut self.identity_files);
        self.found.identity_files = self.files(named, "IdentityFile");
        let named = std::mem::take(&mut self.certificate_files);
        self.found.certificate_files = self.files(named, "CertificateFile");
        // An empty file of host keys is a common way to disable checking. kbo then uses its own file.
        if let Some((text, place)) = self.known_hosts.take() {
            let named = if matches!(text, "/dev/null" | "none") {
                None
            } else {
                self.expanded(text)
            };
            match named {
                Some(file) => self.found.known_hosts = Some(file.into()),
                None => self.unfollowed(format!("UserKnownHostsFile on {place}")),
            }
        }
        if let Some(agent) = self.found.identity_agent.take() {
            let is_variable = matches!(agent.as_str(), "$SSH_AUTH_SOCK" | "${SSH_AUTH_SOCK}");
            self.found.identity_agent = if is_variable { None } else { self.expanded(&agent) };
        }
        if let Some(jump) = self.found.jump.take() {
            self.found.jump = self.expanded(&jump);
            if self.found.jump.is_none() {
                let place = self.proxy.unwrap_or_default();
                self.unfollowed(format!("ProxyJump on {place}"));
            }
        }
        self.found
    }

    fn files(&mut self, named: Vec<(&'a str, &'a str)>, what: &str) -> Vec<PathBuf> {
        let mut files: Vec<PathBuf> = vec![];
        for (text, place) in named {
            match self.expanded(text).map(PathBuf::from) {
                Some(file) if !files.contains(&file) => files.push(file),
                Some(_) => {}
                None => self.unfollowed(format!("{what} on {place}")),
            }
        }
        files
    }

    /// Expands the tokens in a text; `None` if it contains one that kbo does not support.
    fn expanded(&self, text: &str) -> Option<String> {
        let home = || self.config.home.to_string_lossy();
        let mut expanded = match text.strip_prefix("~/") {
            Some(_) => format!("{}/", home()),
            None => String::new(),
        };
        let mut rest = text.strip_prefix("~/").unwrap_or(text);
        if rest.contains("${") {
            return None;
        }
        while let Some((before, token)) = rest.split_once('%') {
            expanded.push_str(before);
            let mut chars = token.chars();
            match chars.next()? {
                '%' => expanded.push('%'),
                'd' => expanded.push_str(&home()),
                'h' => expanded.push_str(self.found.host_name.as_deref().unwrap_or(self.host)),
                'k' => expanded.push_str(self.found.host_key_alias.as_deref().unwrap_or(self.host)),
                'n' => expanded.push_str(self.host),
                'p' => expanded.push_str(&self.port.or(self.found.port).unwrap_or(22).to_string()),
                'r' => expanded.push_str(self.user.or(self.found.user.as_deref()).unwrap_or("root")),
                'u' => expanded.push_str(&self.config.local_user),
                _ => return None,
            }
            rest = chars.as_str();
        }
        expanded.push_str(rest);
        Some(expanded)
    }
}
