//! Runs kbo and measures it.

use std::cell::Cell;
use std::ffi::OsStr;
use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde_json::Value;

use super::usage::{Meter, Usage};
use crate::lab::{Lab, Single};

/// kbo, with its peak memory over all runs.
pub(super) struct Kbo {
    program: PathBuf,
    pub(super) config: PathBuf,
    /// Peak resident set of the central process, in KiB.
    pub(super) centre_kib: Cell<u64>,
    /// Peak resident set of the largest agent, in KiB.
    pub(super) agent_kib: Cell<u64>,
}

impl Kbo {
    /// Uses a release build, or the program that KBO_UNDER_TEST names, on a cluster of the lab.
    pub(super) fn release(lab: &Lab) -> Result<Self> {
        Self::configured(lab.config_path())
    }

    /// The same on a single node, with what `kbo init` writes.
    pub(super) fn of_container(node: &Single) -> Result<Self> {
        let folder = node.dir()?;
        fs::create_dir_all(&folder)?;
        let kbo = Self::configured(folder.join("kbo.toml"))?;
        let mut init = Command::new(&kbo.program);
        init.args(["init", "--container", &node.name, "--name", &node.name]);
        crate::dist::output(
            init.arg("--cold")
                .arg(folder.join("store"))
                .arg("--out")
                .arg(&kbo.config),
        )?;
        Ok(kbo)
    }

    fn configured(config: PathBuf) -> Result<Self> {
        Ok(Self {
            program: std::path::absolute(crate::test::kbo_for_benchmarks()?)?,
            config,
            centre_kib: Cell::new(0),
            agent_kib: Cell::new(0),
        })
    }

    /// Goes on with a copy of the program, in which the switch of kbo-sha256 is off.
    pub(super) fn turn_sha_off(&mut self) -> Result<()> {
        const ON: &[u8] = b"kbo-sha256 may use SHA: 1";
        let (mut bytes, copy) = (fs::read(&self.program)?, crate::target_dir()?.join("kbo-without-sha"));
        let at = bytes.windows(ON.len()).position(|found| found == ON);
        bytes[at.context("this kbo cannot turn the SHA instructions off")? + ON.len() - 1] = b'0';
        fs::copy(&self.program, &copy).and_then(|_| fs::write(&copy, bytes))?;
        self.program = copy;
        Ok(())
    }

    /// The program with its configuration.
    pub(super) fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        command.arg("--config").arg(&self.config);
        // The client that `kbo init` chooses, unless the variable names the other.
        command.env(
            "KBO_SSH_CLIENT",
            std::env::var_os("KBO_SSH_CLIENT").unwrap_or_else(|| "openssh".into()),
        );
        command
    }

    /// Runs a command to its end. Returns its JSON document.
    pub(super) fn run<S: AsRef<OsStr>>(&self, args: &[S]) -> Result<Value> {
        self.measure(args).map(|(document, _)| document)
    }

    /// The same, with what the whole command has used.
    pub(super) fn measure<S: AsRef<OsStr>>(&self, args: &[S]) -> Result<(Value, Usage)> {
        let log = crate::target_dir()?.join("bench.log");
        let stderr = fs::File::options().create(true).append(true).open(&log);
        let stderr = stderr.with_context(|| format!("cannot open {}", log.display()))?;
        let (mut meter, begun) = (Meter::new()?, Instant::now());
        let child = self
            .command()
            .arg("--json")
            .args(args)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(stderr)
            .spawn()
            .with_context(|| format!("cannot run {}", self.program.display()))?;
        let pid = child.id();
        let waiter = std::thread::spawn(move || (child.wait_with_output(), begun.elapsed()));
        while !waiter.is_finished() {
            meter.look(pid);
            std::thread::sleep(Duration::from_millis(25));
        }
        let (output, time) = waiter.join().map_err(|_| anyhow::anyhow!("waiting for kbo panicked"))?;
        let output = output.context("cannot wait for kbo")?;
        let text = String::from_utf8_lossy(&output.stdout);
        if !output.status.success() {
            bail!("kbo failed ({}), see {}: {text}", output.status, log.display());
        }
        let usage = meter.usage(time.as_secs_f64());
        self.centre_kib.set(self.centre_kib.get().max(usage.centre.peak_kib));
        self.agent_kib.set(self.agent_kib.get().max(usage.agents.peak_kib));
        Ok((serde_json::from_str(&text).context("kbo printed no JSON")?, usage))
    }

    /// Runs a command, and returns how long it took.
    pub(super) fn seconds(&self, args: &[&str]) -> Result<f64> {
        self.measure(args).map(|(_, usage)| usage.seconds)
    }
}

/// Returns the window of a run, in seconds.
pub(super) fn window(report: &Value) -> Result<f64> {
    report["data"]["window_seconds"]
        .as_f64()
        .context("kbo reported no window")
}

/// Returns the duration of a phase, in seconds.
pub(super) fn phase(report: &Value, name: &str) -> Result<f64> {
    let phases = report["data"]["phases"].as_array().context("kbo reported no phases")?;
    let found = phases
        .iter()
        .find(|phase| phase["phase"] == name)
        .and_then(|phase| phase["seconds"].as_f64());
    found.with_context(|| format!("kbo reported no phase {name}"))
}
