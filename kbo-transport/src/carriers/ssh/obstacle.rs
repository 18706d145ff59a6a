//! Explains why a host that has accepted kbo's key does not run its commands.

use kbo_core::ports::node::{Cause, NodeError, NodeErrorKind};

use super::SshSettings;

impl SshSettings {
    /// The error for a command that has only printed `said`, and has `ended` like this.
    pub(super) fn no_shell(&self, ended: &str, said: &str) -> NodeError {
        // cloud-init puts a command with these words in front of root's keys.
        let other = said
            .split_once("login as the user \"")
            .and_then(|(_, rest)| rest.split_once('"'));
        let hint = match other {
            Some((other, _)) => format!(
                "this image admits {other} instead: log in as that user and use sudo, with user = \"{other}\" and become = true under [ssh] in kbo.toml"
            ),
            None => format!(
                "{} needs a login shell that runs commands. If its ~/.bashrc starts another shell, as by `exec fish`, put `[[ $- == *i* ]] || return` before that line; otherwise check ForceCommand in sshd_config",
                self.user
            ),
        };
        self.error(
            NodeErrorKind::Agent,
            format!("the node did not run a shell ({ended}): {said}"),
        )
        .hint(hint)
    }

    /// The error if the shell works, and sudo has `said` this.
    pub(super) fn no_sudo(&self, said: &str) -> NodeError {
        let (user, add) = (&self.user, "on the node, add this line to a file in /etc/sudoers.d");
        let hint = if said.contains(" tty") {
            format!("sudo has `requiretty`, and kbo uses no terminal; {add}: Defaults:{user} !requiretty")
        } else if said.contains("sudo: not found") || said.contains("sudo: command not found") {
            "install sudo on the node, or log in as root".to_owned()
        } else {
            format!("{add}: {user} ALL=(root) NOPASSWD:NOLOG_INPUT:NOLOG_OUTPUT: ALL")
        };
        self.error(
            NodeErrorKind::Refused,
            format!("{user} cannot become root with sudo -n: {said}"),
        )
        .hint(hint)
    }

    /// The error if the host wants more than the key.
    pub(super) fn second_factor(&self, detail: &str) -> NodeError {
        let text = format!("login refused: the host accepts the key, but demands a second factor: {detail}");
        self.error(NodeErrorKind::Refused, text).caused_by(Cause::LoginRefused).hint(format!(
            "kbo cannot give one: let the host's administrator exempt it, with `Match User {} Address ADDRESS_OF_THIS_MACHINE` and `AuthenticationMethods publickey` at the end of sshd_config",
            self.user
        ))
    }
}
