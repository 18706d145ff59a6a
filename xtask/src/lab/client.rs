//! The lab's Kafka client, a Java program that uses Kafka's jars. It is compiled on first use.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, ExitStatus};
use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::{Context, Result, bail};
use serde_json::Value;

use super::paths;
use super::shell::Cmd;

/// The client, configured for one cluster.
pub(super) struct Client {
    classpath: String,
    classes: PathBuf,
    bootstrap: String,
    /// Replicas of a new topic, and brokers to wait for, unless a subcommand says otherwise.
    replicas: u32,
    secure: Option<Secure>,
    /// The words before `java`.
    prefix: Vec<OsString>,
}

/// Java options for short runs.
const JAVA: [&str; 3] = ["-Xmx768m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"];
const JAR: &str = "client.jar";
const ARCHIVE: &str = "client.jsa";

fn classpath(classes: &Path, jars: &Path) -> String {
    format!("{}:{}/*", classes.join(JAR).display(), jars.display())
}

/// Additional files for a cluster with TLS or SASL.
pub(super) struct Secure {
    /// Client properties: protocol, credentials and truststore.
    pub(super) properties: PathBuf,
    /// Hosts file with the names in the certificates.
    pub(super) hosts: Option<PathBuf>,
}

impl Client {
    pub(super) fn new(
        jars: PathBuf,
        version: &str,
        bootstrap: String,
        replicas: u32,
        secure: Option<Secure>,
    ) -> Result<Self> {
        let classes = compile(&jars, version)?;
        Ok(Self {
            classpath: classpath(&classes, &jars),
            classes,
            bootstrap,
            replicas,
            secure,
            prefix: vec![],
        })
    }

    pub(super) fn behind(self, prefix: Vec<OsString>) -> Self {
        Self { prefix, ..self }
    }

    /// Runs a subcommand and returns the JSON document that it prints.
    pub(super) fn run<S: AsRef<OsStr>>(&self, args: impl IntoIterator<Item = S>) -> Result<Value> {
        let printed = self.command(args)?.output()?;
        let line = printed
            .lines()
            .last()
            .context("the lab's client did not print anything")?;
        serde_json::from_str(line).with_context(|| format!("the lab's client printed no JSON: {line}"))
    }

    pub(super) fn attached<S: AsRef<OsStr>>(&self, args: &[S]) -> Result<ExitStatus> {
        self.command(args)?.attached()
    }

    /// Starts a subcommand that runs until [`Probe::finish`].
    pub(super) fn begin<S: AsRef<OsStr>>(&self, args: impl IntoIterator<Item = S>) -> Result<Probe> {
        Probe::begin(self.command(args)?)
    }

    /// Start a client that runs one subcommand after the other.
    pub(super) fn serve(&self) -> Result<Served> {
        Ok(Served(self.begin(["serve"])?))
    }

    fn command<S: AsRef<OsStr>>(&self, args: impl IntoIterator<Item = S>) -> Result<Cmd> {
        let mut args = args.into_iter();
        let subcommand = args.next().context("the lab's client needs a subcommand")?;
        // Kafka 4 uses log4j2 for its log, Kafka 3 uses reload4j.
        let log4j2 = format!(
            "-Dlog4j2.configurationFile={}",
            paths::source("log4j2.properties")?.display()
        );
        let reload4j = format!(
            "-Dlog4j.configuration=file:{}",
            paths::source("log4j.properties")?.display()
        );
        let archive = format!("-XX:SharedArchiveFile={}", self.classes.join(ARCHIVE).display());
        let mut java = Cmd::new("env")
            .args(&self.prefix)
            .arg("java")
            .arg(archive)
            .args(JAVA)
            .args([log4j2, reload4j]);
        // A new pod has a new address.
        java = java.args(["-Dsun.net.inetaddr.ttl=0", "-Dsun.net.inetaddr.negative.ttl=0"]);
        if let Some(hosts) = self.secure.as_ref().and_then(|secure| secure.hosts.as_ref()) {
            java = java.arg(format!("-Djdk.net.hosts.file={}", hosts.display()));
        }
        let mut client = java
            .arg("-cp")
            .arg(&self.classpath)
            .arg("LabClient")
            .arg(subcommand)
            .args([
                "--bootstrap",
                &self.bootstrap,
                "--default-replicas",
                &self.replicas.to_string(),
            ]);
        if let Some(secure) = &self.secure {
            client = client.arg("--properties").arg(&secure.properties);
        }
        Ok(client.args(args))
    }
}

/// A client running in the background. [`Probe::finish`] ends it, and dropping it kills it.
#[derive(Debug)]
pub struct Probe {
    child: Child,
    stdout: BufReader<ChildStdout>,
}

impl Probe {
    /// Starts a client, and waits for the line that says that it runs.
    pub(super) fn begin(client: Cmd) -> Result<Self> {
        let mut child = client.spawn_piped()?;
        let stdout = child.stdout.take().context("the probe has no stdout")?;
        let mut probe = Self {
            child,
            stdout: BufReader::new(stdout),
        };
        probe.line()?;
        Ok(probe)
    }

    /// Stops the client and returns its results. For `probe`, these are `longest_gap_ms`, `longest_silence_ms`,
    /// `acked` and `failed`.
    ///
    /// # Errors
    ///
    /// Fails if the client ended early.
    pub fn finish(mut self) -> Result<Value> {
        drop(self.child.stdin.take());
        let line = self.line()?;
        self.child.wait().context("cannot wait for the probe")?;
        serde_json::from_str(&line).with_context(|| format!("the probe printed no JSON: {line}"))
    }

    fn line(&mut self) -> Result<String> {
        let mut line = String::new();
        self.stdout.read_line(&mut line).context("cannot read from the probe")?;
        if line.is_empty() {
            bail!("the probe ended too early");
        }
        Ok(line)
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        // After `finish` there is no process left to kill.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A client that waits for subcommands: Java takes longer to start than most of them to run. It ends when dropped.
#[derive(Debug)]
pub struct Served(Probe);

impl Served {
    /// Runs a subcommand and returns the JSON document that it prints.
    ///
    /// # Errors
    ///
    /// Fails with the client's own complaint, or when the client has ended.
    pub fn run(&mut self, args: &[&str]) -> Result<Value> {
        let stdin = self.0.child.stdin.as_mut().context("the lab's client has no stdin")?;
        writeln!(stdin, "{}", args.join("\t")).context("the lab's client has ended")?;
        let line = self.0.line()?;
        let answer: Value =
            serde_json::from_str(&line).with_context(|| format!("the lab's client printed no JSON: {line}"))?;
        match answer["error"].as_str() {
            Some(error) => bail!("lab client: {error}"),
            None => Ok(answer),
        }
    }

    /// Whether it is still there.
    pub fn is_there(&mut self) -> bool {
        matches!(self.0.child.try_wait(), Ok(None))
    }
}

/// Clients of one cluster that wait for their next subcommand. A case has some ten, and each start of Java takes a processor for seconds.
#[derive(Debug, Default)]
pub(super) struct Pool(Mutex<Vec<Served>>);

impl Pool {
    /// Subcommands that close their connections and leave nothing else behind in the process.
    const SHARING: [&str; 8] = [
        "ready",
        "list",
        "create",
        "delete",
        "produce",
        "commit-group",
        "digest",
        "digest-lines",
    ];

    /// Like [`Client::run`], but in a process that runs already where that makes no difference.
    pub(super) fn run<S: AsRef<OsStr>>(&self, client: &Client, args: impl IntoIterator<Item = S>) -> Result<Value> {
        let args: Vec<S> = args.into_iter().collect();
        let words: Option<Vec<&str>> = args.iter().map(|arg| arg.as_ref().to_str()).collect();
        // Java reads the hosts file of a secured cluster by an option, so a process cannot change between the two kinds.
        let words = words
            .filter(|words| client.secure.is_none() && words.first().is_some_and(|name| Self::SHARING.contains(name)));
        let Some(words) = words else {
            return client.run(&args);
        };
        let waiting = self
            .idle()
            .pop()
            .and_then(|mut served| served.is_there().then_some(served));
        let mut served = waiting.map_or_else(|| client.serve(), Ok)?;
        // One that has failed is not used again.
        let answer = served.run(&words)?;
        self.idle().push(served);
        Ok(answer)
    }

    /// The clients that wait. They know neither TLS nor passwords.
    pub(super) fn idle(&self) -> MutexGuard<'_, Vec<Served>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Compiles the client for a version of Kafka, unless this was done since the source last changed. Returns the folder
/// with the classes.
pub(super) fn compile(jars: &Path, version: &str) -> Result<PathBuf> {
    let source = paths::source("LabClient.java")?;
    let edition = format!("{version}-{:08x}", crc32c::crc32c(&fs::read(&source)?));
    let classes = paths::cache_dir()?.join("classes").join(edition);
    if classes.join(JAR).exists() {
        return Ok(classes);
    }
    let new = paths::cache_dir()?
        .join("classes")
        .join(format!("{version}.{}.new", std::process::id()));
    let compiled = new.join("compiled");
    fs::create_dir_all(&compiled).with_context(|| format!("cannot create {}", compiled.display()))?;
    Cmd::new("javac")
        .args(["-nowarn", "-Xlint:none", "-d"])
        .arg(&compiled)
        .arg("-cp")
        .arg(format!("{}/*", jars.display()))
        .arg(&source)
        .run()
        .context("cannot compile the lab's client")?;
    Cmd::new("jar")
        .arg("--create")
        .arg("--file")
        .arg(new.join(JAR))
        .arg("-C")
        .arg(&compiled)
        .arg(".")
        .run()
        .context("cannot pack the lab's client")?;
    // A directory cannot be renamed to an existing one that is not empty.
    if classes.exists() {
        fs::remove_dir_all(&classes)?;
    }
    fs::rename(&new, &classes).with_context(|| format!("cannot rename {} to {}", new.display(), classes.display()))?;
    // The archive contains the paths of the jars, so create it after they have been moved.
    Cmd::new("java")
        .arg(format!("-XX:ArchiveClassesAtExit={}", classes.join(ARCHIVE).display()))
        .args(JAVA)
        .arg("-cp")
        .arg(classpath(&classes, jars))
        .args(["LabClient", "load"])
        .run()
        .context("cannot create the archive of the client's classes")?;
    Ok(classes)
}
