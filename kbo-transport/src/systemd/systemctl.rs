//! Calls systemctl and the programs beside it, for the machine's systemd or for that of a user.

use std::process::Stdio;
use std::time::Duration;

use kbo_core::ports::node::{NodeError, NodeErrorKind};
use tokio::process::Command;

/// Time limit for a query to systemd.
pub const QUESTION: Duration = Duration::from_secs(10);

/// Maximum size of an answer in bytes. A machine has several hundred services.
const MOST: usize = 8 << 20;

/// One systemd of this machine.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Systemctl {
    /// User and group whose own systemd it is; `None` for that of the system.
    pub user: Option<(u32, u32)>,
}

impl Systemctl {
    /// Gives systemd an order about a unit. `verb` may be followed by options.
    pub async fn order(&self, verb: &str, unit: &str, limit: Duration) -> Result<(), NodeError> {
        let arguments: Vec<&str> = verb.split(' ').chain(["--no-ask-password", "--", unit]).collect();
        self.call(&arguments, limit).await.map(drop).map_err(|why| {
            let user = self.option();
            NodeError::new(NodeErrorKind::Engine, format!("systemctl{user} {verb} {unit}: {why}")).hint(format!(
                "see: systemctl{user} status {unit}; journalctl{user} -u {unit}"
            ))
        })
    }

    /// What follows `systemctl` in a hint.
    pub fn option(&self) -> &'static str {
        self.user.map_or("", |_| " --user")
    }

    pub async fn call(&self, arguments: &[&str], limit: Duration) -> Result<String, CommandError> {
        output(self.command("systemctl").args(arguments), limit).await
    }

    /// A program that talks to this systemd. That of a user does not answer root.
    pub fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        if let Some((uid, gid)) = self.user {
            command
                .arg("--user")
                .env("XDG_RUNTIME_DIR", format!("/run/user/{uid}"))
                .env_remove("DBUS_SESSION_BUS_ADDRESS");
            if rustix::process::geteuid().is_root() {
                command.uid(uid).gid(gid);
            }
        }
        command
    }
}

/// Runs a command, and returns what it prints, or why it has failed.
pub async fn output(command: &mut Command, limit: Duration) -> Result<String, CommandError> {
    command
        .envs([("LC_ALL", "C"), ("TZ", "UTC"), ("SYSTEMD_PAGER", "")])
        .stdin(Stdio::null())
        .kill_on_drop(true);
    let output = match tokio::time::timeout(limit, command.output()).await {
        Ok(output) => output?,
        Err(_) => return Err(CommandError::Silent(limit)),
    };
    if !output.status.success() {
        let said = String::from_utf8_lossy(&output.stderr).replace('\n', " ");
        let said: String = said.trim().chars().filter(|c| !c.is_control()).take(500).collect();
        return Err(CommandError::Failed(output.status, said));
    }
    let shown = &output.stdout[..output.stdout.len().min(MOST)];
    Ok(String::from_utf8_lossy(shown).into_owned())
}

/// Why a program has given no answer.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    #[error(transparent)]
    Unstarted(#[from] std::io::Error),
    #[error("no answer in {} s", .0.as_secs())]
    Silent(Duration),
    /// With what it has printed on stderr.
    #[error("{0}: {1}")]
    Failed(std::process::ExitStatus, String),
}
