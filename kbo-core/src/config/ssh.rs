//! Settings for reaching a machine over SSH: from kbo.toml or the command line, else from `~/.ssh/config`, else
//! defaults.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::ssh_config::{HostText, SshConfig};

/// The program that speaks SSH.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum SshClient {
    /// kbo itself.
    #[default]
    Builtin,
    /// The system's `ssh`.
    OpenSsh,
}

/// What the system's `ssh` is told of a machine. It takes all that is not set here from its configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OpenSsh {
    /// Host name, address, or alias.
    pub name: String,
    /// TCP port of the SSH server.
    pub port: Option<u16>,
    /// Login name.
    pub user: Option<String>,
    /// Private key.
    pub key: Option<PathBuf>,
    /// The only file with trusted host keys.
    pub known_hosts: Option<PathBuf>,
    /// Jump hosts in the syntax of `ssh -J`; `none` for a direct connection.
    pub jump: Option<String>,
    /// The files of its configuration. Those that do not exist are passed over.
    pub files: Vec<PathBuf>,
}

/// Complete SSH settings for one machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ssh {
    /// Host name or address to connect to.
    pub host: String,
    /// Its name in kbo.toml.
    pub named: String,
    /// Whether the address, port, user or jump host comes from `~/.ssh/config`.
    pub is_from_ssh_config: bool,
    /// TCP port of the SSH server.
    pub port: u16,
    /// Login name.
    pub user: String,
    /// Private keys in the order in which they are tried. If empty, the keys of ssh-agent are used.
    pub keys: Vec<PathBuf>,
    /// Certificates, in addition to those stored beside the keys.
    pub certificates: Vec<PathBuf>,
    /// Whether to ignore other keys in ssh-agent.
    pub identities_only: bool,
    /// Socket of an alternative ssh-agent, or `none`.
    pub identity_agent: Option<String>,
    /// File with the passphrase of the keys.
    pub passphrase_file: Option<PathBuf>,
    /// File with trusted host keys.
    pub known_hosts: PathBuf,
    /// Name of the host in `known_hosts`, if it differs.
    pub host_key_alias: Option<String>,
    /// The jump host, which may have a jump host itself.
    pub jump: Option<Box<Ssh>>,
    /// Settings in `~/.ssh/config` about the route that kbo does not support.
    pub unfollowed: Vec<String>,
    /// Whether to run the agent with `sudo -n`.
    pub r#become: bool,
    /// Folder on the node for the agent's binary.
    pub agent_dir: Option<String>,
    /// Timeout of a connection attempt in seconds.
    pub connect_timeout_seconds: u64,
    /// Time in seconds without data after which kbo and the agent consider the connection dead.
    pub idle_timeout_seconds: u64,
    /// Number of further connection attempts. Only used before anything is stopped.
    pub retries: u32,
    /// Set if the system's `ssh` is the client. The other fields then are only what kbo understands of its configuration.
    pub openssh: Option<OpenSsh>,
}

/// Settings for a machine before `~/.ssh/config` is consulted.
#[derive(Debug, Clone)]
pub struct WantedSsh {
    /// Host name, address, or alias in `~/.ssh/config`.
    pub host: String,
    /// TCP port of the SSH server, if one is set.
    pub port: Option<u16>,
    /// Login name.
    pub user: Option<String>,
    /// Login name if none is configured anywhere.
    pub usual_user: String,
    /// Private key.
    pub key: Option<PathBuf>,
    /// File with its passphrase.
    pub passphrase_file: Option<PathBuf>,
    /// File with trusted host keys.
    pub known_hosts: Option<PathBuf>,
    /// Default location of that file.
    pub usual_known_hosts: PathBuf,
    /// Jump hosts in the syntax of `ssh -J`; `none` for a direct connection.
    pub jump: Option<String>,
    /// See [`Ssh`].
    pub r#become: bool,
    /// See [`Ssh`].
    pub agent_dir: Option<String>,
    /// See [`Ssh`].
    pub connect_timeout_seconds: u64,
    /// See [`Ssh`].
    pub idle_timeout_seconds: u64,
    /// See [`Ssh`].
    pub retries: u32,
    /// The program that speaks SSH.
    pub client: SshClient,
    /// Whether the system's `ssh` reads its configuration.
    pub ssh_config: bool,
}

/// Invalid jump hosts.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("jump = {jump:?}: {why}")]
pub struct InvalidJump {
    /// The configured value.
    pub jump: String,
    /// What is wrong with it.
    pub why: &'static str,
}

/// Maximum number of jump hosts. More than these indicate a circle.
const LONGEST_WAY: usize = 8;

impl WantedSsh {
    /// Settings for a host with nothing else configured.
    pub fn new(host: impl Into<String>, usual_known_hosts: impl Into<PathBuf>) -> Self {
        Self {
            host: host.into(),
            port: None,
            user: None,
            usual_user: "root".to_owned(),
            key: None,
            passphrase_file: None,
            known_hosts: None,
            usual_known_hosts: usual_known_hosts.into(),
            jump: None,
            r#become: false,
            agent_dir: None,
            connect_timeout_seconds: 10,
            idle_timeout_seconds: 60,
            retries: 2,
            client: SshClient::Builtin,
            ssh_config: true,
        }
    }

    /// Fills in the remaining settings from `~/.ssh/config` and defaults.
    ///
    /// # Errors
    /// Fails if the jump hosts cannot be parsed or lead in a circle.
    pub fn decide(&self, config: &SshConfig) -> Result<Ssh, InvalidJump> {
        let (mut ssh, way) = self.address(config);
        if let Some(way) = way {
            ssh.jump = self.way(&way, &ssh, config, 0)?;
        }
        let files = config
            .files()
            .first()
            .cloned()
            .into_iter()
            .chain(["/etc/ssh/ssh_config".into()]);
        ssh.openssh = (self.client == SshClient::OpenSsh).then(|| OpenSsh {
            name: self.host.clone(),
            port: self.port,
            user: self.user.clone(),
            key: self.key.clone(),
            known_hosts: self.known_hosts.clone(),
            jump: self.jump.as_ref().map(|given| match ssh.jump_text() {
                // Where nobody has named a port, ssh may know one.
                Some(way) if !given.split(',').any(|hop| hop.trim().ends_with(":22")) => {
                    Vec::from_iter(way.split(',').map(|hop| hop.strip_suffix(":22").unwrap_or(hop))).join(",")
                }
                way => way.unwrap_or_else(|| "none".to_owned()),
            }),
            files: files.filter(|_| self.ssh_config).collect(),
        });
        Ok(ssh)
    }

    /// Settings without the jump host. Also returns the jump host configured for this machine.
    fn address(&self, config: &SshConfig) -> (Ssh, Option<String>) {
        let mut said = config.of(&self.host, self.user.as_deref(), self.port);
        // The jump hosts are already known.
        if self.jump.is_some() {
            said.unfollowed.retain(|line| !line.starts_with("Proxy"));
        }
        let is_from_ssh_config = said.host_name.as_ref().is_some_and(|name| *name != self.host)
            || (self.port.is_none() && said.port.is_some())
            || (self.user.is_none() && said.user.is_some())
            || (self.jump.is_none() && said.jump.is_some());
        let known_hosts = self.known_hosts.clone().or(said.known_hosts);
        let ssh = Ssh {
            host: said.host_name.unwrap_or_else(|| self.host.clone()),
            named: self.host.clone(),
            is_from_ssh_config,
            port: self.port.or(said.port).unwrap_or(22),
            user: (self.user.clone().or(said.user)).unwrap_or_else(|| self.usual_user.clone()),
            identities_only: self.key.is_some() || said.identities_only.unwrap_or(false),
            keys: self.key.clone().map_or(said.identity_files, |key| vec![key]),
            certificates: said.certificate_files,
            identity_agent: said.identity_agent,
            passphrase_file: self.passphrase_file.clone(),
            known_hosts: known_hosts.unwrap_or_else(|| self.usual_known_hosts.clone()),
            host_key_alias: said.host_key_alias,
            jump: None,
            unfollowed: said.unfollowed,
            r#become: self.r#become,
            agent_dir: self.agent_dir.clone(),
            connect_timeout_seconds: self.connect_timeout_seconds,
            idle_timeout_seconds: self.idle_timeout_seconds,
            retries: self.retries,
            openssh: None,
        };
        (ssh, self.jump.clone().or(said.jump))
    }

    /// Builds the chain of jump hosts and returns the last one. As in ssh, `~/.ssh/config` decides how the first one is
    /// reached.
    fn way(&self, jump: &str, target: &Ssh, config: &SshConfig, depth: usize) -> Result<Option<Box<Ssh>>, InvalidJump> {
        let wrong = |why| InvalidJump {
            jump: jump.to_owned(),
            why,
        };
        if jump.trim().is_empty() || jump.eq_ignore_ascii_case("none") {
            return Ok(None);
        }
        if depth == LONGEST_WAY {
            return Err(wrong("the jump hosts form a loop"));
        }
        let mut reached: Option<Box<Ssh>> = None;
        for text in jump.split(',') {
            let HostText { user, name, port } = (text.trim().parse()).map_err(|_| wrong("not [USER@]HOST[:PORT]"))?;
            let wanted = Self {
                host: name,
                port,
                user,
                usual_user: target.user.clone(),
                key: None,
                jump: None,
                ..self.clone()
            };
            let (mut hop, own_way) = wanted.address(config);
            // A node that is the jump host of the others is reached directly.
            if (&hop.host, hop.port) == (&target.host, target.port) {
                continue;
            }
            let more = target.keys.iter().filter(|key| !hop.keys.contains(key)).cloned();
            let more: Vec<PathBuf> = more.collect();
            hop.keys.extend(more);
            hop.jump = match (reached.take(), own_way) {
                (None, Some(way)) => wanted.way(&way, &hop, config, depth + 1)?,
                (before, _) => before,
            };
            reached = Some(Box::new(hop));
        }
        Ok(reached)
    }
}

impl Ssh {
    /// This machine and its jump hosts, starting with this machine.
    pub fn way(&self) -> impl Iterator<Item = &Ssh> {
        std::iter::successors(Some(self), |ssh| ssh.jump.as_deref())
    }

    /// The address as `USER@HOST:PORT`.
    pub fn address(&self) -> String {
        address(&self.user, &self.host, self.port)
    }

    /// The jump hosts in the syntax of `jump` in kbo.toml, with the names used in `~/.ssh/config`.
    pub fn jump_text(&self) -> Option<String> {
        let mut hops: Vec<String> = self
            .way()
            .skip(1)
            .map(|hop| address(&hop.user, &hop.named, hop.port))
            .collect();
        hops.reverse();
        (!hops.is_empty()).then(|| hops.join(","))
    }
}

fn address(user: &str, host: &str, port: u16) -> String {
    match host.contains(':') {
        true => format!("{user}@[{host}]:{port}"),
        false => format!("{user}@{host}:{port}"),
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::config::ssh_config::Local;

    const CONFIG: &str = "Host broker1\nHostName 10.0.0.5\nPort 2222\nUser ops\nIdentityFile /k\nProxyJump bastion\n\
                          Host bastion\nHostName 192.0.2.1\nUser jumper\nIdentityFile /j\nProxyJump first:24\n\
                          Host a\nProxyJump b\nHost b\nProxyJump a\nHost self* \nProxyJump selfish\n";

    fn decided(change: impl FnOnce(&mut WantedSsh)) -> Result<Ssh, InvalidJump> {
        let home = Path::new("/home/me");
        let local = Local { home, user: "me" };
        let config = SshConfig::read(&home.join(".ssh/config"), CONFIG, local, &mut |_| vec![]);
        let mut wanted = WantedSsh::new("broker1", "/known");
        change(&mut wanted);
        wanted.decide(&config)
    }

    fn way(ssh: &Ssh) -> Vec<String> {
        ssh.way().map(Ssh::address).collect()
    }

    #[test]
    fn an_alias_is_followed_to_its_end() {
        let ssh = decided(|_| {}).unwrap();
        assert!(ssh.is_from_ssh_config);
        assert_eq!(
            way(&ssh),
            ["ops@10.0.0.5:2222", "jumper@192.0.2.1:22", "jumper@first:24"]
        );
        assert_eq!(ssh.jump_text().unwrap(), "jumper@first:24,jumper@bastion:22");
        // Its own key comes first, then the node's.
        assert_eq!(ssh.jump.unwrap().keys, [Path::new("/j"), Path::new("/k")]);
    }

    #[test]
    fn what_is_said_elsewhere_wins() {
        let ssh = decided(|wanted| {
            wanted.port = Some(22);
            wanted.user = Some("root".to_owned());
            wanted.key = Some("/mine".into());
            wanted.jump = Some("x@one,[fe80::1]:23".to_owned());
        });
        let ssh = ssh.unwrap();
        assert_eq!(way(&ssh), ["root@10.0.0.5:22", "root@[fe80::1]:23", "x@one:22"]);
        assert_eq!(
            (ssh.keys.as_slice(), ssh.identities_only),
            (&["/mine".into()][..], true)
        );
        let direct = decided(|wanted| wanted.jump = Some("none".to_owned())).unwrap();
        assert!(direct.jump.is_none());
    }

    #[test]
    fn a_jump_host_is_reached_directly_and_a_circle_is_an_error() {
        let node = |name: &'static str| move |wanted: &mut WantedSsh| name.clone_into(&mut wanted.host);
        assert_eq!(way(&decided(node("selfish")).unwrap()), ["root@selfish:22"]);
        assert_eq!(
            way(&decided(node("self2")).unwrap()),
            ["root@self2:22", "root@selfish:22"]
        );
        assert!(decided(node("a")).unwrap_err().why.contains("form a loop"));
        let wrong = decided(|wanted| wanted.jump = Some("a b".to_owned())).unwrap_err();
        assert!(wrong.to_string().contains("\"a b\""), "{wrong}");
    }
}
