//! Runs kbo and measures its memory.

use std::cell::Cell;
use std::ffi::OsStr;
use std::fs;
use std::io::Read;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use serde_json::Value;

use crate::lab::Lab;

/// kbo, with its peak memory over all runs.
pub(super) struct Kbo {
    program: PathBuf,
    config: PathBuf,
    /// Peak resident set of the central process, in KiB.
    pub(super) centre_kib: Cell<u64>,
    /// Peak resident set of the largest agent, in KiB.
    pub(super) agent_kib: Cell<u64>,
}

impl Kbo {
    /// Uses the same build as the tests. Optimisation does not affect how long a cluster is down.
    pub(super) fn of_the_tests(lab: &Lab) -> Result<Self> {
        Ok(Self::new(crate::test::kbo_program()?, lab))
    }

    fn new(program: PathBuf, lab: &Lab) -> Self {
        Self {
            program,
            config: lab.config_path(),
            centre_kib: Cell::new(0),
            agent_kib: Cell::new(0),
        }
    }

    /// Uses a release build, or the program that KBO_UNDER_TEST names, on a cluster of the lab.
    pub(super) fn release(lab: &Lab) -> Result<Self> {
        if let Some(program) = crate::test::under_test() {
            return Ok(Self::new(program, lab));
        }
        crate::say("bench: building kbo (release)");
        let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
        let output = Command::new(cargo)
            .args([
                "build",
                "--release",
                "-p",
                "kbo-cli",
                "--message-format=json-render-diagnostics",
            ])
            .stderr(Stdio::inherit())
            .output()
            .context("cannot run cargo build")?;
        if !output.status.success() {
            bail!("cargo build --release -p kbo-cli failed ({})", output.status);
        }
        let text = String::from_utf8_lossy(&output.stdout);
        let messages = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let program = messages
            .filter_map(|message| message.get("executable")?.as_str().map(PathBuf::from))
            .next_back();
        Ok(Self::new(program.context("cargo named no executable")?, lab))
    }

    /// Runs a command to its end. Returns its JSON document.
    pub(super) fn run<S: AsRef<OsStr>>(&self, args: &[S]) -> Result<Value> {
        let log = crate::target_dir()?.join("bench.log");
        let stderr = fs::File::options().create(true).append(true).open(&log);
        let stderr = stderr.with_context(|| format!("cannot open {}", log.display()))?;
        let mut child = Command::new(&self.program)
            .arg("--config")
            .arg(&self.config)
            .arg("--json")
            .args(args)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(stderr)
            .spawn()
            .with_context(|| format!("cannot run {}", self.program.display()))?;
        let mut stdout = child.stdout.take().context("kbo has no stdout")?;
        let reader = std::thread::spawn(move || {
            let mut text = String::new();
            stdout.read_to_string(&mut text).map(|_| text)
        });
        let status = loop {
            self.look(child.id());
            if let Some(status) = child.try_wait().context("cannot wait for kbo")? {
                break status;
            }
            std::thread::sleep(Duration::from_millis(50));
        };
        let text = reader
            .join()
            .map_err(|_| anyhow::anyhow!("reading from kbo panicked"))??;
        if !status.success() {
            bail!("kbo failed ({status}), see {}: {text}", log.display());
        }
        serde_json::from_str(&text).context("kbo printed no JSON")
    }

    /// Records the peak memory of the central process and of every agent. The kernel keeps the peak, so polling
    /// misses nothing but the last moments of a process.
    fn look(&self, centre: u32) {
        if let Some(kib) = peak_kib(&centre.to_string()) {
            self.centre_kib.set(self.centre_kib.get().max(kib));
        }
        let Ok(processes) = fs::read_dir("/proc") else { return };
        for process in processes.flatten() {
            let name = process.file_name();
            let pid = name.to_string_lossy();
            if !pid.bytes().all(|byte| byte.is_ascii_digit()) {
                continue;
            }
            let command = fs::read(process.path().join("cmdline")).unwrap_or_default();
            let program = command.split(|byte| *byte == 0).next().unwrap_or_default();
            // On a node its name ends in a hash, in a helper container it does not.
            if String::from_utf8_lossy(program).contains("kbo-agent")
                && let Some(kib) = peak_kib(&pid)
            {
                self.agent_kib.set(self.agent_kib.get().max(kib));
            }
        }
    }
}

fn peak_kib(pid: &str) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
    line.split_whitespace().next()?.parse().ok()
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
