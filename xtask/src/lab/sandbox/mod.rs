//! The sandbox: a throwaway Debian with namespaces of its own, in which xtask runs itself again as root. All that the lab installs,
//! starts and creates is in there, and goes with it.
//!
//! The xtask that the user has started stays outside, as that user. It hands its task in, and runs cargo and git for the sandbox
//! (`line.rs`). The scripts in `xtask/lab/sandbox` build, boot and remove it.

mod line;
mod rights;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, File};
use std::os::fd::AsRawFd;
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::sync::{OnceLock, mpsc};

use anyhow::{Context, Result, bail};

use super::shell::{Cmd, tail};
use super::{Lack, packages, paths};
use line::Order;
use rights::Way;

/// The folder that both sides share, as the sandbox sees it. The tests of the crates look for it too.
const LINE: &str = "/run/lab";
const PROGRAM: &str = "/run/lab/xtask";
const CERTIFICATES: &str = "/etc/ssl/certs/ca-certificates.crt";
/// The host's loopback address in the sandbox.
const HOST: &str = "10.0.2.2";

/// The variables that a task takes along. A name that ends with `_` is a prefix.
const VARIABLES: &str = "KBO_ LAB_ RUST_ PROPTEST_ CI TERM NO_COLOR KAFKA_VERSION POWER_CUTS REPORT_SCREENSHOTS SOURCE_DATE_EPOCH \
    PIP_INDEX_URL NPM_CONFIG_REGISTRY";

/// Why this process has got no sandbox.
static LACK: OnceLock<Lack> = OnceLock::new();

pub(crate) fn is_inside() -> bool {
    Path::new(LINE).is_dir()
}

/// Fails outside the sandbox, where nothing of the lab may run.
pub(crate) fn require() -> Result<(), Lack> {
    if is_inside() {
        return Ok(());
    }
    let usual = || Lack::new("this runs only in the lab; enter it with `cargo xtask lab shell`");
    Err(LACK.get().cloned().unwrap_or_else(usual))
}

/// Runs this process's task in a new sandbox. `None` if this host or user can have none; [`require`] then tells why.
pub(crate) fn enter() -> Result<Option<ExitCode>> {
    let mut reasons = vec![];
    let ways = Way::all().unwrap_or_else(|lack| {
        reasons.push(lack.to_string());
        vec![]
    });
    for way in ways {
        match Run::claim()?.play(way)? {
            Ok(code) => return Ok(Some(ExitCode::from(code))),
            Err(lack) => reasons.push(lack.to_string()),
        }
    }
    LACK.get_or_init(|| Lack::new(reasons.join("; ")));
    Ok(None)
}

/// The folder of one sandbox. Several can run side by side.
struct Run {
    folder: PathBuf,
    _locks: [File; 2],
}

impl Run {
    fn claim() -> Result<Self> {
        let cache = paths::host_cache()?;
        fs::create_dir_all(&cache).with_context(|| format!("cannot create {}", cache.display()))?;
        for number in 1..100 {
            let folder = cache.canonicalize()?.join(format!("run-{number}"));
            fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
            let claim = File::open(&folder)?;
            if claim.try_lock().is_ok() {
                let alive = furnish(&folder).with_context(|| format!("cannot prepare {}", folder.display()))?;
                return Ok(Self {
                    folder,
                    _locks: [claim, alive],
                });
            }
        }
        bail!("too many labs are running in {}", cache.display())
    }

    /// The exit code of the task, or why it has not begun.
    fn play(&self, way: Way) -> Result<Result<u8, Lack>> {
        // The path of a socket must be short.
        let line = File::open(self.folder.join("line"))?;
        let listener = UnixListener::bind(format!("/proc/self/fd/{}/socket", line.as_raw_fd()))?;
        let task = Order {
            command: [PROGRAM.to_owned()]
                .into_iter()
                .chain(std::env::args().skip(1))
                .collect(),
            variables: variables(&self.folder),
            folder: paths::workspace()?,
            niceness: 0,
        };
        let (shared, (begun, lines)) = (shared(&task)?, mpsc::channel());
        std::thread::spawn(move || attend(&listener, &task, &begun));
        let cache = self.folder.parent().context("the cache has no path")?;
        let mut keeper = way.keeper(if way == Way::Docker { "run" } else { "start" })?;
        let status = keeper.args([cache, &self.folder]).args(shared).status();
        let status = status.context("cannot start the lab")?;
        File::open(self.folder.join("busy"))?.lock()?;
        let log = self.folder.join("log");
        if let Ok(stream) = lines.try_recv() {
            let code = line::exit_code(&stream);
            return code
                .map(Ok)
                .with_context(|| format!("the lab has ended before its task; see {}", log.display()));
        }
        let said = tail(&fs::read_to_string(&log).unwrap_or_default());
        Ok(Err(Lack::new(if said.is_empty() {
            format!("{}; {} has ended with {status}", rights::NEEDED, way.name())
        } else {
            format!("the lab does not start here: {said} (see {})", log.display())
        })))
    }
}

/// Puts in place what the scripts take from the user. The sandbox lives for as long as the returned file is open.
fn furnish(run: &Path) -> Result<File> {
    // The keeper of an interrupted run may still be clearing up.
    File::create(run.join("busy"))?.lock()?;
    let line = run.join("line");
    if line.exists() {
        fs::remove_dir_all(&line)?;
    }
    DirBuilder::new().mode(0o700).create(&line)?;
    fs::write(run.join("log"), "")?;
    fs::copy("/proc/self/exe", line.join("xtask"))?;
    let proxies = std::env::vars().filter(|(name, _)| is_proxy(name));
    let proxies = String::from_iter(proxies.map(|(name, value)| format!("{name}={value}\0")));
    fs::write(line.join("proxies"), proxies)?;
    let certificates = std::env::var_os("SSL_CERT_FILE").unwrap_or_else(|| CERTIFICATES.into());
    fs::write(line.join("ca.crt"), fs::read(certificates).unwrap_or_default())?;
    let maven = std::env::home_dir().map(|home| home.join(".m2/settings.xml"));
    for (file, name) in [(maven, "settings.xml"), (packages::find("micromamba"), "micromamba")] {
        if let Some(file) = file.filter(|file| file.is_file()) {
            fs::copy(file, line.join(name))?;
        }
    }
    let alive = File::create(line.join("alive"))?;
    alive.lock()?;
    Ok(alive)
}

fn is_proxy(name: &str) -> bool {
    name.to_ascii_lowercase().ends_with("_proxy")
}

fn variables(run: &Path) -> BTreeMap<String, String> {
    let is_wanted = |name: &str| {
        let is_it = |known: &str| name == known || known.ends_with('_') && name.starts_with(known);
        VARIABLES.split_whitespace().any(is_it) || is_proxy(name)
    };
    let mut all = BTreeMap::from_iter(std::env::vars().filter(|(name, _)| is_wanted(name)));
    for (_, url) in all
        .iter_mut()
        .filter(|(name, url)| is_proxy(name) && url.contains("://"))
    {
        *url = url.replace("localhost", HOST).replace("127.0.0.1", HOST);
    }
    let files = run.join("files").display().to_string();
    let own = [
        ("HOME", "/root"),
        ("LANG", "C.UTF-8"),
        ("PIP_CERT", CERTIFICATES),
        ("PIP_CACHE_DIR", "/var/cache/lab/pip"),
        ("NPM_CONFIG_CACHE", "/var/cache/lab/npm"),
        ("NODE_EXTRA_CA_CERTS", CERTIFICATES),
        ("REQUESTS_CA_BUNDLE", CERTIFICATES),
        (paths::FILES, &files),
    ];
    all.extend(own.map(|(name, value)| (name.to_owned(), value.to_owned())));
    all
}

/// What the sandbox sees of the host: the checkout, what cargo builds and builds with, and the files that the task names.
fn shared(task: &Order) -> Result<Vec<PathBuf>> {
    let mut all = BTreeSet::from([task.folder.clone()]);
    for folder in crate::tidy::build_folders(&task.folder)?
        .into_iter()
        .chain([crate::target_dir()?])
    {
        fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
        all.extend([folder.canonicalize()?, folder]);
    }
    let own = task.variables.iter().filter(|(name, _)| name.starts_with("KBO_"));
    let named = own.map(|(_, value)| value).chain(&task.command[1..]);
    let named = named.filter_map(|word| Path::new(word.rsplit('=').next()?).canonicalize().ok());
    all.extend(named.filter(|path| path.is_file()));
    all.extend(crate::test::under_test().and_then(|program| program.with_file_name("examples").canonicalize().ok()));
    all.extend(
        crate::stranger::toolchain()?
            .into_iter()
            .filter(|folder| folder.is_dir() && !["/usr", "/usr/local"].map(PathBuf::from).contains(folder)),
    );
    let is_outermost = |path: &&PathBuf| !path.ancestors().skip(1).any(|above| all.contains(above));
    Ok(all.iter().filter(is_outermost).cloned().collect())
}

/// The first connection gets the task, and all others bring a command for the host.
fn attend(listener: &UnixListener, task: &Order, begun: &mpsc::Sender<UnixStream>) -> Result<()> {
    let (first, _) = listener.accept()?;
    begun.send(first.try_clone()?)?;
    task.send(&first)?;
    for stream in listener.incoming() {
        let (stream, given) = (stream?, task.variables.clone());
        std::thread::spawn(move || {
            line::obey(&stream, |order| {
                order
                    .variables
                    .retain(|name, value| name != "PATH" && given.get(name) != Some(value));
                if let Some(cargo) = std::env::var("CARGO").ok().filter(|_| order.command[0] == "cargo") {
                    order.command[0] = cargo;
                }
            })
        });
    }
    Ok(())
}

fn connect() -> Result<UnixStream> {
    UnixStream::connect(Path::new(LINE).join("socket")).context("cannot reach the xtask outside the lab")
}

/// The sandbox's own program: runs the task. When it returns, the kernel ends all processes in the sandbox.
pub(super) fn inside() -> Result<()> {
    /// A process that writes to a frozen disk cannot be killed.
    const THAW: &str = r#"kill -STOP -1; kill -CONT $PPID
        for pid in $(lsns --type mnt --noheadings --output PID); do
            grep ^/dev/loop /proc/$pid/mounts | while read -r _ at _; do fsfreeze --unfreeze "/proc/$pid/root$(printf %b "$at")"; done
        done"#;
    require()?;
    let obeyed = line::obey(&connect()?, |_| {});
    // It fails for a disk that is not frozen.
    Cmd::new("sh").args(["-c", THAW]).succeeds();
    obeyed
}

/// Runs a command on the host, as the user. `cargo xtask` is only built there.
pub(super) fn outside(command: Vec<String>) -> Result<ExitCode> {
    if let [cargo, xtask, arguments @ ..] = &command[..]
        && [cargo, xtask] == ["cargo", "xtask"]
    {
        let status = Cmd::new(crate::test::xtask_program()?).args(arguments).attached()?;
        return Ok(super::exit_code(status));
    }
    let stream = connect()?;
    let order = Order {
        command,
        variables: std::env::vars().collect(),
        folder: std::env::current_dir()?,
        niceness: rustix::process::getpriority_process(None)?,
    };
    order.send(&stream)?;
    Ok(ExitCode::from(line::exit_code(&stream)?))
}

/// A program of the host, as its user.
pub(crate) fn on_the_host(program: &str) -> Command {
    if !is_inside() {
        return Command::new(program);
    }
    let mut command = Command::new(PROGRAM);
    command.args(["lab", "outside", "--", program]);
    command
}

/// Lets the user work in the sandbox. In such a shell it returns at once.
pub(crate) fn shell() -> Result<ExitCode> {
    if std::env::var_os("LAB_SHELL").is_some() {
        return Ok(ExitCode::SUCCESS);
    }
    crate::say("lab: this shell is in the lab, where `cargo xtask` and `docker` work. `exit` ends the lab");
    // The user's terminal controls another session, so job control needs a new one.
    let shell = if std::io::IsTerminal::is_terminal(&std::io::stdin()) {
        Cmd::new("script").args(["--quiet", "--return", "--command", "bash", "/dev/null"])
    } else {
        Cmd::new("bash")
    };
    Ok(super::exit_code(shell.env("LAB_SHELL", "1").attached()?))
}

/// Removes the cache folder, which has files of root.
pub(super) fn clean() -> Result<()> {
    if is_inside() {
        bail!("leave the lab first");
    }
    let cache = paths::host_cache()?;
    if !cache.exists() {
        return Ok(());
    }
    // A user who has never had a lab needs no rights.
    let is_of_root = |entry: fs::DirEntry| entry.file_name().to_string_lossy().starts_with("system-");
    if fs::read_dir(&cache)?.flatten().any(is_of_root) {
        let way = *Way::all()?.first().context(rights::NEEDED)?;
        let status = way.keeper("clean")?.arg(cache.canonicalize()?).status()?;
        anyhow::ensure!(status.success(), "cannot empty {} ({status})", cache.display());
    }
    fs::remove_dir_all(&cache).with_context(|| format!("cannot remove {}", cache.display()))?;
    crate::say(&format!("lab: removed {}", cache.display()));
    Ok(())
}
