//! A machine with a real systemd, which is itself a container. It has either sshd and Kafka's files for services, or engines.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use super::client::{Client, Probe, Served};
use super::engine::docker;
use super::shell::{Cmd, end_of};
use super::{Debian, Single, engine, image, lookalike};

/// The systemd of a machine for services.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Systemd {
    Usual,
    /// With the cgroups of older distributions, if the host has them.
    Hybrid,
    Newest,
}

/// What containers in a container need. Modules, the clock and the host's devices stay out of reach.
const NESTING: &str = "--cap-add=SYS_ADMIN --cap-add=SYS_PTRACE --cap-add=NET_ADMIN --cap-add=DAC_READ_SEARCH --device=/dev/fuse --device=/dev/net/tun \
    --security-opt=seccomp=unconfined --security-opt=systempaths=unconfined";

/// Dropping it removes the machine with all its files.
pub(crate) struct Machine {
    /// Name of its container, and its host name.
    pub(crate) name: String,
    /// Its address in the engine's default network.
    pub(crate) ip: String,
}

impl Machine {
    /// Boots a machine for services.
    pub(crate) fn boot(name: &str, systemd: Systemd) -> Result<Self> {
        let image = lookalike::machine(
            &Single::version(),
            (systemd == Systemd::Newest).then_some(Debian::TESTING),
        )?;
        let is_hybrid = systemd == Systemd::Hybrid && Path::new("/sys/fs/cgroup/systemd").is_dir();
        // systemd needs SYS_ADMIN for its cgroups and sandboxes, and root on a real machine may look into every process.
        let mut options = vec!["--cap-add=SYS_ADMIN", "--cap-add=SYS_PTRACE", "--volume=/var/lib/kafka"];
        if systemd == Systemd::Newest {
            // It uses calls that an older engine's profile denies, and mounts a /proc for `PrivatePIDs=`.
            options.extend([
                "--security-opt=seccomp=unconfined",
                "--security-opt=systempaths=unconfined",
            ]);
        }
        Self::start(name, &options, &image, is_hybrid.then_some("hybrid"))
    }

    /// Boots a machine with engines, none of which runs yet.
    pub(crate) fn with_engines(name: &str, debian: Debian) -> Result<Self> {
        let image = lookalike::engines(&Single::version(), debian)?;
        let machine = Self::start(
            name,
            &Vec::from_iter(NESTING.split_whitespace()),
            &image,
            Some("engines"),
        )?;
        machine.sh("chmod 666 /dev/fuse /dev/net/tun").map(|_| machine)
    }

    /// Boots a machine on which a whole lab can run. It sees these folders below `/lent`.
    pub(crate) fn of_a_stranger<'a>(lent: impl IntoIterator<Item = &'a PathBuf>) -> Result<Self> {
        super::require_loop_devices()?;
        let volumes = Vec::from_iter(
            lent.into_iter()
                .map(|path| format!("--volume={0}:/lent{0}:ro", path.display())),
        );
        let mut options = Vec::from_iter(volumes.iter().map(String::as_str).chain(NESTING.split_whitespace()));
        options.extend([
            "--cap-add=LINUX_IMMUTABLE",
            "--shm-size=4g",
            "--device=/dev/loop-control",
            "--device-cgroup-rule=b 7:* rwm",
        ]);
        Self::start(
            "stranger",
            &options,
            lookalike::stranger(&Single::version())?,
            Some("engines"),
        )
    }

    fn start(name: &str, options: &[&str], image: &str, mode: Option<&str>) -> Result<Self> {
        let mut machine = Self {
            name: name.to_owned(),
            ip: String::new(),
        };
        docker()
            .args(["run", "--detach", "--tty", "--name", name, "--hostname", name])
            .args([
                "--cgroupns=private",
                "--security-opt=apparmor=unconfined",
                "--tmpfs=/run:exec,dev,suid",
            ])
            .args(options)
            .arg(image)
            .args(mode)
            .run()?;
        machine.await_systemd().with_context(|| {
            // With a terminal, all that it prints is on stdout.
            let log = docker().args(["logs", name]).output().unwrap_or_default();
            format!(
                "the machine {name} does not boot; its console ends with:\n{}\n",
                end_of(&log)
            )
        })?;
        Ok(machine)
    }

    /// Lets systemd start once it is confined, and waits for the end of the boot.
    fn await_systemd(&mut self) -> Result<()> {
        let format = "--format={{.State.Pid}} {{.Id}} {{.NetworkSettings.Networks.bridge.IPAddress}}";
        let told = docker().args(["inspect", format, &self.name]).output()?;
        let [pid, id, ip] = told.split_whitespace().collect::<Vec<_>>()[..] else {
            anyhow::bail!("it has no address: {told}");
        };
        let cgroups = fs::read_to_string(format!("/proc/{pid}/cgroup")).context("it has ended")?;
        ensure!(
            cgroups.lines().any(|line| line.starts_with("0::") && line.contains(id)),
            "this engine's containers have no cgroup v2 of their own, so systemd would take the host's; runc 1.1 gives them one"
        );
        ip.clone_into(&mut self.ip);
        self.sh("touch /confined")?;
        self.await_that("systemctl is-system-running | grep -qxE 'running|degraded'")?;
        let failed = self.sh(
            "systemctl list-units --failed --plain --no-legend | cut -d' ' -f1 | xargs -r systemctl status || true",
        )?;
        ensure!(failed.is_empty(), "a unit has failed:\n{failed}");
        Ok(())
    }

    /// Runs a script as root, and returns its output without the last line break. Fails at the first command that does.
    pub(crate) fn sh(&self, script: &str) -> Result<String> {
        self.run(&["sh", "-ec", script].map(str::to_owned))
            .with_context(|| script.to_owned())
    }

    /// The same for any command.
    pub(crate) fn run(&self, command: &[String]) -> Result<String> {
        let output = docker().args(["exec", &self.name]).args(command).output()?;
        Ok(output.trim_end().to_owned())
    }

    /// Runs a command with an image of the host's engine as its input.
    pub(crate) fn feed_image(&self, image: &str, command: &[String]) -> Result<()> {
        let pipe = Cmd::new("sh").args([
            "-ec",
            r#"docker save "$0" | docker exec --interactive "$@""#,
            image,
            &self.name,
        ]);
        pipe.env("DOCKER_HOST", engine::SOCKET).args(command).run()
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

    /// Starts a client that writes to a topic with `acks=all` until it is finished.
    pub(crate) fn probe(bootstrap: String, topic: &str) -> Result<Probe> {
        let version = Single::version();
        Client::new(image::jars(&version)?, &version, bootstrap, 1, None)?.begin(["probe", "--topic", topic])
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        // One that is left is in the way of nobody.
        let _ = docker().args(["rm", "--force", "--volumes", &self.name]).run();
    }
}
