//! A machine with a real systemd and no container engine. It is itself a container, and kbo reaches it over SSH.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};

use super::client::{Client, Served};
use super::engine::docker;
use super::{Single, image, lookalike};

/// Dropping it removes the machine with all its files.
pub(crate) struct Machine {
    /// Name of its container, and its host name.
    pub(crate) name: String,
    /// Its address in the engine's default network.
    pub(crate) ip: String,
}

impl Machine {
    /// Boots a machine. `hybrid` gives it the cgroups of older distributions, which needs a host that has them.
    pub(crate) fn boot(name: &str, hybrid: bool) -> Result<Self> {
        let mut machine = Self {
            name: name.to_owned(),
            ip: String::new(),
        };
        // systemd needs SYS_ADMIN for its cgroups and sandboxes, and root on a real machine may look into every process.
        docker()
            .args(["run", "--detach", "--tty", "--name", name, "--hostname", name])
            .args(["--cgroupns=private", "--cap-add=SYS_ADMIN", "--cap-add=SYS_PTRACE"])
            .args([
                "--security-opt=apparmor=unconfined",
                "--tmpfs=/run",
                "--volume=/var/lib/kafka",
            ])
            .arg(lookalike::machine(&Single::version())?)
            .args(hybrid.then_some("hybrid"))
            .run()?;
        let format = "--format={{.State.Pid}} {{.Id}} {{.NetworkSettings.Networks.bridge.IPAddress}}";
        let told = docker().args(["inspect", format, name]).output()?;
        let [pid, id, ip] = told.split_whitespace().collect::<Vec<_>>()[..] else {
            anyhow::bail!("the machine {name} has no address: {told}");
        };
        let cgroups = fs::read_to_string(format!("/proc/{pid}/cgroup")).context("the machine has ended")?;
        ensure!(
            cgroups.lines().any(|line| line.starts_with("0::") && line.contains(id)),
            "this engine's containers have no cgroup v2 of their own, so systemd would take the host's; runc 1.1 gives them one"
        );
        ip.clone_into(&mut machine.ip);
        machine.sh("touch /confined")?;
        machine.await_that("[ \"$(systemctl is-system-running)\" = running ]")?;
        Ok(machine)
    }

    /// Whether this host can have machines with hybrid cgroups.
    pub(crate) fn may_be_hybrid() -> bool {
        Path::new("/sys/fs/cgroup/systemd").is_dir()
    }

    /// Runs a script as root, and returns its output without the last line break. Fails at the first command that does.
    pub(crate) fn sh(&self, script: &str) -> Result<String> {
        let output = docker().args(["exec", &self.name, "sh", "-ec", script]).output();
        Ok(output.with_context(|| script.to_owned())?.trim_end().to_owned())
    }

    /// Waits until a command succeeds there, for two minutes at most.
    pub(crate) fn await_that(&self, command: &str) -> Result<()> {
        let script = format!("for try in $(seq 600); do if {command}; then exit; fi; sleep 0.2; done; exit 1");
        self.sh(&script).map(drop)
    }

    /// Writes a file, and creates its folder.
    pub(crate) fn write(&self, path: &str, text: &str) -> Result<()> {
        let script = r#"mkdir -p "${0%/*}"; printf %s "$1" > "$0""#;
        docker()
            .args(["exec", &self.name, "sh", "-ec", script, path, text])
            .run()
    }

    /// Copies a file of the host.
    pub(crate) fn copy_in(&self, file: &Path, path: &str) -> Result<()> {
        docker().arg("cp").arg(file).arg(format!("{}:{path}", self.name)).run()
    }

    /// Lets root and `ops` log in with a key, and returns the machine's line for known_hosts.
    pub(crate) fn admit(&self, public_key: &str) -> Result<String> {
        self.write("/root/.ssh/authorized_keys", public_key)?;
        let key =
            self.sh("cp -r /root/.ssh /home/ops; chown -R ops /home/ops; cat /etc/ssh/ssh_host_ed25519_key.pub")?;
        Ok(format!("{} {key}\n", self.ip))
    }

    /// The lab's client for brokers at these addresses.
    pub(crate) fn client(bootstrap: String, replicas: u32) -> Result<Served> {
        let version = Single::version();
        Client::new(image::jars(&version)?, &version, bootstrap, replicas, None)?.serve()
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        // One that is left is in the way of nobody.
        let _ = docker().args(["rm", "--force", "--volumes", &self.name]).run();
    }
}
