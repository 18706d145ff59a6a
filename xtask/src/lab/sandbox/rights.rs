//! How this user gets the rights to make namespaces.

use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use anyhow::Result;

use crate::lab::shell::Cmd;
use crate::lab::{Lack, packages, paths};

pub(super) const NEEDED: &str =
    "the lab needs sudo, or a Docker that runs as root on this machine and that you may use (the group docker)";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Way {
    Root,
    Docker,
    Sudo,
}

impl Way {
    /// Those that are open. One that asks for no password comes first.
    pub(super) fn all() -> Result<Vec<Self>, Lack> {
        if !packages::present("apt-get") {
            return Err(Lack::new("the lab is built with apt, so it needs Debian or Ubuntu"));
        }
        Lack::unless(
            cfg!(target_feature = "crt-static"),
            "the lab needs static programs: unset RUSTFLAGS, which overrides .cargo/config.toml",
        )?;
        if rustix::process::geteuid().is_root() {
            return Ok(vec![Self::Root]);
        }
        let open = [has_docker().then_some(Self::Docker), has_sudo().then_some(Self::Sudo)];
        let open = Vec::from_iter(open.into_iter().flatten());
        if open.is_empty() {
            Err(Lack::new(NEEDED))
        } else {
            Ok(open)
        }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Root => "bash",
            Self::Docker => "docker",
            Self::Sudo => "sudo",
        }
    }

    /// A command of `keeper.sh`, before its arguments.
    pub(super) fn keeper(self, verb: &str) -> Result<Command> {
        let script = paths::source("sandbox/keeper.sh")?;
        let mut command = Command::new(if self == Self::Sudo { "sudo" } else { "bash" });
        match self {
            Self::Root => command.arg(script),
            // Ctrl-C must leave it the time to clear up.
            Self::Docker => command.arg(script).arg("docker").process_group(0),
            Self::Sudo => {
                crate::say(&format!(
                    "lab: sudo is needed once, for the namespaces and the files of a throwaway Debian in {}. \
                     Nothing is installed on this machine, and cargo runs as you",
                    paths::host_cache()?.display()
                ));
                let askpass = std::env::var_os("SUDO_ASKPASS").map(|_| "--askpass");
                command.args(askpass).arg("bash").arg(script)
            }
        };
        command.arg(verb).stdin(Stdio::null());
        Ok(command)
    }
}

/// The containers of a rootless engine cannot run one of their own, and an engine on another machine does not see the checkout.
fn has_docker() -> bool {
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let told = Cmd::new("docker")
        .args(["info", "--format", "{{.Name}} {{.SecurityOptions}}"])
        .output();
    told.is_ok_and(|told| {
        told.split_once(' ')
            .is_some_and(|(name, options)| name == host && !options.contains("rootless") && !options.contains("userns"))
    })
}

/// sudo would ask a user for the password before it says that they may run nothing.
fn has_sudo() -> bool {
    let told = Cmd::new("sudo")
        .args(["--non-interactive", "--validate"])
        .env("LC_ALL", "C")
        .finish();
    told.is_ok_and(|told| !told.stderr.contains("may not run sudo"))
}
