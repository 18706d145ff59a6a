//! Runs kbo as a user would, and checks exit code and output.

use std::ffi::OsString;
use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde_json::Value;

/// Time limit for any run of kbo. When the last combined nodes of a quorum stop, they may look for a quorum for five
/// minutes.
const LIMIT: Duration = Duration::from_secs(540);

/// kbo with a configuration and additional environment variables.
#[derive(Clone, Debug)]
pub(crate) struct Kbo {
    program: PathBuf,
    config: PathBuf,
    /// If set, kbo runs in this folder, and is not told of `config`.
    folder: Option<PathBuf>,
    transcripts: PathBuf,
    env: Vec<(String, OsString)>,
    /// The words before the program.
    prefix: Vec<OsString>,
    runs: Arc<AtomicUsize>,
}

/// A finished run.
#[derive(Debug)]
pub(crate) struct Ran {
    command: String,
    status: ExitStatus,
    /// Its standard output.
    pub(crate) stdout: String,
    /// Its standard error.
    pub(crate) stderr: String,
}

/// A run in progress. It is killed when dropped.
#[derive(Debug)]
pub(crate) struct Running {
    command: String,
    child: Child,
    stdout: PathBuf,
    stderr: PathBuf,
    begun: Instant,
}

impl Kbo {
    /// Keeps the output of all runs as files in `transcripts`, which is emptied first.
    pub(crate) fn new(program: PathBuf, config: PathBuf, transcripts: PathBuf) -> Result<Self> {
        if transcripts.exists() {
            fs::remove_dir_all(&transcripts).with_context(|| format!("cannot empty {}", transcripts.display()))?;
        }
        fs::create_dir_all(&transcripts).with_context(|| format!("cannot create {}", transcripts.display()))?;
        Ok(Self {
            program,
            config,
            folder: None,
            transcripts,
            env: vec![],
            prefix: vec![],
            runs: Arc::default(),
        })
    }

    /// Returns a copy with an additional environment variable.
    pub(crate) fn with(&self, name: &str, value: impl Into<OsString>) -> Self {
        let mut other = self.clone();
        other.env.push((name.to_owned(), value.into()));
        other
    }

    /// Returns a copy that another program starts.
    pub(crate) fn behind(&self, prefix: Vec<OsString>) -> Self {
        Self { prefix, ..self.clone() }
    }

    /// Returns a copy with another configuration.
    pub(crate) fn configured(&self, config: PathBuf) -> Self {
        let mut other = self.clone();
        other.config = config;
        other
    }

    /// Returns a copy that finds its cluster by itself, from `folder`, and keeps its backups below `home`.
    pub(crate) fn unconfigured(&self, folder: &Path, home: &Path) -> Result<Self> {
        if Path::new("/etc/kbo/kbo.toml").exists() || std::env::var_os("KBO_CONFIG").is_some() {
            bail!(
                "this case would restore the cluster of /etc/kbo/kbo.toml or KBO_CONFIG; run it on a machine without them"
            );
        }
        fs::create_dir_all(home).with_context(|| format!("cannot create {}", home.display()))?;
        let mut other = self
            .with("HOME", home)
            .with("XDG_CONFIG_HOME", home.join(".config"))
            .with("XDG_DATA_HOME", home.join(".local/share"))
            .with("DOCKER_HOST", crate::lab::Single::ENGINE);
        other.program = std::path::absolute(&self.program)?;
        other.folder = Some(folder.to_owned());
        Ok(other)
    }

    /// Returns the path of the program, for cases that start it on a terminal.
    pub(crate) fn program(&self) -> &Path {
        &self.program
    }

    /// A directory for temporary files of the tests. It is emptied at every start.
    pub(crate) fn scratch(&self) -> &Path {
        &self.transcripts
    }

    /// Returns the number of runs so far.
    pub(crate) fn runs(&self) -> usize {
        self.runs.load(Ordering::Relaxed)
    }

    /// Returns the last lines of output of every run after the first `seen` runs.
    pub(crate) fn output_since(&self, seen: usize) -> String {
        let mut text = String::new();
        for run in seen + 1..=self.runs() {
            for kind in ["stderr", "stdout"] {
                let path = self.transcripts.join(format!("{run:03}.{kind}"));
                let told = fs::read_to_string(&path).unwrap_or_default();
                let lines: Vec<&str> = told.lines().collect();
                let last = &lines[lines.len().saturating_sub(25)..];
                if !last.is_empty() {
                    text.push_str(&format!("--- {}\n{}\n", path.display(), last.join("\n")));
                }
            }
        }
        text
    }

    /// Runs kbo to its end.
    pub(crate) fn run(&self, args: &[&str]) -> Result<Ran> {
        self.started(&[], args)?.end()
    }

    /// Runs kbo to its end. Fails unless it ends with exit code `code`.
    pub(crate) fn expect(&self, code: i32, args: &[&str]) -> Result<Ran> {
        self.run(args)?.expect(code)
    }

    /// Runs kbo with `--json`. Fails unless it succeeds, and returns the document.
    pub(crate) fn json(&self, args: &[&str]) -> Result<Value> {
        self.expect(0, &[&["--json"], args].concat())?.document()
    }

    /// Starts kbo and returns immediately. Runs it with `-v`, so that its log contains every step.
    pub(crate) fn spawn(&self, args: &[&str]) -> Result<Running> {
        self.started(&["-v"], args)
    }

    /// Runs a program that embeds kbo to its end. Its first argument is the configuration, and kbo is in its PATH.
    pub(crate) fn embedded(&self, program: &Path, args: &[&str]) -> Result<Ran> {
        let folder = self.transcripts.join("path");
        let link = folder.join("kbo");
        if !link.exists() {
            fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
            symlink(&self.program, &link).with_context(|| format!("cannot create {}", link.display()))?;
        }
        let others = std::env::var_os("PATH").unwrap_or_default();
        let path = std::env::join_paths(std::iter::once(folder).chain(std::env::split_paths(&others)))?;
        let mut command = Command::new(program);
        command.arg(&self.config).args(args).env("PATH", path);
        let name = program.file_name().unwrap_or_default().display();
        self.begun(command, format!("example {name} {}", args.join(" ")))?.end()
    }

    fn started(&self, before: &[&str], args: &[&str]) -> Result<Running> {
        // Tests started with nohup pass on an ignored SIGHUP, which kbo would respect.
        let mut command = Command::new("env");
        command
            .arg("--default-signal=HUP")
            .args(&self.prefix)
            .arg(&self.program);
        match &self.folder {
            Some(folder) => command.current_dir(folder).env("PWD", folder),
            None => command.arg("--config").arg(&self.config),
        };
        command.args(before).args(args);
        self.begun(command, format!("kbo {}", args.join(" ")))
    }

    /// Starts a program with its output redirected to files.
    fn begun(&self, mut command: Command, name: String) -> Result<Running> {
        let run = self.runs.fetch_add(1, Ordering::Relaxed) + 1;
        let file = |kind: &str| self.transcripts.join(format!("{run:03}.{kind}"));
        let (stdout, stderr) = (file("stdout"), file("stderr"));
        let create = |path: &Path| File::create(path).with_context(|| format!("cannot create {}", path.display()));
        let child = command
            // A phrase that a case looks for must not be broken across lines. The manual's sessions show the usual width.
            .env("COLUMNS", "100000")
            .envs(self.env.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::null())
            .stdout(create(&stdout)?)
            .stderr(create(&stderr)?)
            .spawn()
            .with_context(|| format!("cannot start `{name}`"))?;
        Ok(Running {
            command: name,
            child,
            stdout,
            stderr,
            begun: Instant::now(),
        })
    }
}

impl Running {
    /// Returns the process id.
    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Whether the run has ended.
    pub(crate) fn has_ended(&mut self) -> Result<bool> {
        Ok(self.child.try_wait().context("cannot wait for kbo")?.is_some())
    }

    /// Waits until the log contains the end of all these steps.
    pub(crate) fn await_steps(&mut self, steps: &[String]) -> Result<()> {
        self.await_done(steps, |done| steps.iter().all(done))
    }

    /// Waits until the log contains the end of one of these steps.
    pub(crate) fn await_any_step(&mut self, steps: &[String]) -> Result<()> {
        self.await_done(steps, |done| steps.iter().any(done))
    }

    fn await_done(&mut self, steps: &[String], enough: impl Fn(&dyn Fn(&String) -> bool) -> bool) -> Result<()> {
        loop {
            let told = fs::read_to_string(&self.stderr).unwrap_or_default();
            let done = |step: &String| {
                told.lines()
                    .any(|line| line.contains(&format!(" step={step} seconds=")))
            };
            if enough(&done) {
                return Ok(());
            }
            if self.has_ended()? {
                bail!("`{}` ended before these steps: {}", self.command, steps.join(", "));
            }
            if self.begun.elapsed() > LIMIT {
                bail!(
                    "`{}` did not reach these steps in time: {}",
                    self.command,
                    steps.join(", ")
                );
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// Waits until standard error contains `text`. Returns false if the run ends without it, or takes too long.
    pub(crate) fn says(&mut self, text: &str) -> Result<bool> {
        loop {
            // Check this first: once the run has ended, its output is complete.
            let has_ended = self.has_ended()?;
            if fs::read_to_string(&self.stderr).unwrap_or_default().contains(text) {
                return Ok(true);
            }
            if has_ended || self.begun.elapsed() > LIMIT {
                return Ok(false);
            }
            std::thread::sleep(Duration::from_millis(2));
        }
    }

    /// Waits until standard error contains `text`.
    pub(crate) fn await_text(&self, text: &str) -> Result<()> {
        while !fs::read_to_string(&self.stderr).unwrap_or_default().contains(text) {
            if self.begun.elapsed() > LIMIT {
                bail!("`{}` did not print in time: {text}", self.command);
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(())
    }

    /// Waits for the end of the run.
    pub(crate) fn end(mut self) -> Result<Ran> {
        let status = loop {
            if let Some(status) = self.child.try_wait().context("cannot wait for kbo")? {
                break status;
            }
            if self.begun.elapsed() > LIMIT {
                bail!("`{}` did not end within {} s", self.command, LIMIT.as_secs());
            }
            std::thread::sleep(Duration::from_millis(20));
        };
        let read = |path: &Path| fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()));
        Ok(Ran {
            command: self.command.clone(),
            status,
            stdout: read(&self.stdout)?,
            stderr: read(&self.stderr)?,
        })
    }

    /// Kills the run with SIGKILL.
    pub(crate) fn kill(mut self) -> Result<()> {
        self.child.kill().context("cannot kill kbo")?;
        self.child.wait().context("cannot wait for kbo")?;
        Ok(())
    }

    /// Sends SIGINT, as Ctrl-C does.
    pub(crate) fn interrupt(&self) -> Result<()> {
        self.signal("-INT")
    }

    pub(crate) fn signal(&self, name: &str) -> Result<()> {
        signal(&self.pid().to_string(), name).with_context(|| format!("`{}`", self.command))
    }

    /// Returns the pid of the run's child process that writes the store.
    pub(crate) fn store_process(&self) -> Result<String> {
        let args = ["--parent", &self.pid().to_string(), "--full", "store-agent"];
        let found = Command::new("pgrep").args(args).output().context("cannot run pgrep")?;
        let found = String::from_utf8_lossy(&found.stdout).trim().to_owned();
        match found.lines().count() {
            1 => Ok(found),
            many => bail!("`{}` has {many} store processes", self.command),
        }
    }
}

/// Sends a signal to a process.
pub(crate) fn signal(pid: &str, name: &str) -> Result<()> {
    let status = Command::new("kill").args([name, pid]).status();
    if !status.context("cannot run kill")?.success() {
        bail!("cannot send {name} to process {pid}");
    }
    Ok(())
}

impl Drop for Running {
    fn drop(&mut self) {
        // After `end` there is no process left to kill.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Ran {
    /// The commands up to a restore that the message of a wipe names, as arguments. None if it names no restore.
    pub(crate) fn ways_back(&self) -> Vec<Vec<&str>> {
        let mut lines = self.stdout.lines().chain(self.stderr.lines());
        let line = lines.find(|line| line.contains("change the command or script"));
        let mut commands = vec![];
        for command in line
            .unwrap_or_default()
            .split('`')
            .filter_map(|text| text.strip_prefix("kbo "))
        {
            let is_restore = command.contains("restore");
            commands.push(command.split(' ').chain(is_restore.then_some("--yes")).collect());
            if is_restore {
                return commands;
            }
        }
        vec![]
    }

    /// Returns the exit code; `None` if a signal ended the run.
    pub(crate) fn code(&self) -> Option<i32> {
        self.status.code()
    }

    /// Whether it ended with exit code 0.
    pub(crate) fn is_done(&self) -> bool {
        self.status.success()
    }

    /// Fails unless the run ended with exit code `code`.
    pub(crate) fn expect(self, code: i32) -> Result<Self> {
        if self.status.code() != Some(code) {
            // The summary of a run may be all that is left of it.
            let reasons = self.stderr.lines().chain(self.stdout.lines()).map(str::trim);
            let reasons = reasons.filter(|line| ["kbo: ", "error", "refus"].iter().any(|word| line.starts_with(word)));
            bail!(
                "`{}` ended with {}, expected exit code {code}{}",
                self.command,
                self.status,
                String::from_iter(reasons.map(|line| format!("; {line}")))
            );
        }
        Ok(self)
    }

    /// Parses standard output as JSON.
    pub(crate) fn document(&self) -> Result<Value> {
        serde_json::from_str(&self.stdout).with_context(|| format!("`{}` printed no JSON document", self.command))
    }

    /// Whether the output contains `text`.
    pub(crate) fn tells(&self, text: &str) -> bool {
        self.stdout.contains(text) || self.stderr.contains(text)
    }

    /// Fails unless the output contains `text`.
    pub(crate) fn says(self, text: &str) -> Result<Self> {
        if !self.tells(text) {
            bail!("the output of `{}` does not contain {text:?}", self.command);
        }
        Ok(self)
    }
}
