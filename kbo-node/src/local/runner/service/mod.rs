//! A Kafka that systemd runs without a container, behind the port of an engine. It looks like a container that has the machine's
//! files and network.
//!
//! systemd forgets a stopped unit that nothing refers to, and with it who has started it last and how it has ended. So while kbo has
//! such a unit stopped, a transient timer refers to it, for an hour at most.
//!
//! A start first resets the unit's start limit. If Kafka then exits, the cause is taken from systemd's journal. A stop that ends with
//! SIGKILL is unclean, even if Kafka has written its marker of a clean shutdown.

mod format;
mod hindrances;
mod status;

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use jiff::Timestamp;
use kbo_core::container::ServiceRecord;
use kbo_core::ports::node::{
    ContainerFacts, ContainerState, EngineFacts, Mount, NodeError, NodeErrorKind, StartOutcome,
};
use kbo_kafka::settings::launch::{Launch, Process};
use kbo_kafka::settings::surroundings::MAX_FILE;
use kbo_transport::agent::spec::NodeSpec;
use kbo_transport::engine_api::containers::environment;
use kbo_transport::systemd::systemctl::{QUESTION, Systemctl, output};
use rustix::process::{Signal, getegid, geteuid};
use serde_json::{Value, json};
use status::KILLED;
pub(crate) use status::{Status, text};
use tokio::process::Command;
use tokio::sync::OnceCell;
use tokio::time::{Instant, sleep};

use super::engine::{ContainerEngine, Inspected, Runtime};
use super::processes::Processes;
use super::stopping::Cue;

/// Time for processes to end after SIGKILL.
const AFTER_KILL: Duration = Duration::from_secs(20);

/// How long a start waits for units that come first. After that the service counts as restarting.
const QUEUED: Duration = Duration::from_secs(30);
const LOOK: Duration = Duration::from_millis(20);

/// The service of a node.
pub(crate) struct Service {
    unit: String,
    /// The node's directories, each with whether it is a log dir.
    dirs: Vec<(PathBuf, bool)>,
    /// The systemd that has the unit.
    systemctl: OnceCell<Systemctl>,
    account: OnceCell<Account>,
    /// Whether the last stop ended with SIGKILL.
    was_killed: AtomicBool,
    cue: Cue,
}

/// The user who runs Kafka.
#[derive(Clone, Default)]
pub(crate) struct Account {
    pub(crate) name: String,
    /// `UID:GID`
    ids: String,
    pub(crate) home: String,
}

impl Account {
    /// A static program cannot ask a directory server, so `getent` does. `user` and `group` are names or numbers.
    pub(crate) async fn of(user: &str, group: &str) -> Option<Self> {
        let entry = async |table: &str, key: &str| {
            let line = output(Command::new("getent").args(["--", table, key]), QUESTION).await;
            Some(line.ok()?.trim_end().split(':').map(str::to_owned).collect::<Vec<_>>())
        };
        let user = entry("passwd", user).await?;
        let gid = match group {
            "" => user.get(3)?.clone(),
            group => entry("group", group).await?.get(2)?.clone(),
        };
        Some(Self {
            name: user.first()?.clone(),
            ids: format!("{}:{gid}", user.get(2)?),
            home: user.get(5)?.clone(),
        })
    }
}

fn state_error(text: String, hint: impl Into<String>) -> NodeError {
    NodeError::new(NodeErrorKind::State, text).hint(hint)
}

impl Service {
    pub(crate) fn of(spec: &NodeSpec, cue: Cue) -> Self {
        let dirs = spec.dirs.iter().map(|dir| (dir.path.clone(), dir.is_log_dir()));
        Self {
            unit: spec.container.clone(),
            dirs: dirs.collect(),
            systemctl: OnceCell::new(),
            account: OnceCell::new(),
            was_killed: AtomicBool::new(false),
            cue,
        }
    }

    /// Whether its last run ended with SIGKILL. systemd's own record is for a stop by an earlier agent.
    pub(crate) async fn was_killed(&self) -> bool {
        let is_recorded = |(_, status): (_, Status)| status.exit_code() == Some(KILLED);
        self.was_killed.load(Ordering::Relaxed) || self.status().await.is_ok_and(is_recorded)
    }

    /// See [`Status::others`].
    pub(crate) async fn other_commands(&self) -> Vec<(String, Process, bool)> {
        let Ok((systemctl, status)) = self.status().await else {
            return vec![];
        };
        let account = self.account(systemctl, &status).await;
        let others = status.others(&account.home, systemctl.user.is_some()).into_iter();
        others
            .map(|(setting, process, is_vital)| (format!("its unit's {setting}="), process, is_vital))
            .collect()
    }

    async fn ask(&self, systemctl: Systemctl) -> Result<Status, NodeError> {
        Status::of(systemctl, &self.unit).await.map_err(|why| {
            let text = format!("systemctl{} show {}: {why}", systemctl.option(), self.unit);
            NodeError::new(NodeErrorKind::Engine, text)
                .hint("does systemd run this machine? `systemctl status` there shows it")
        })
    }

    async fn status(&self) -> Result<(Systemctl, Status), NodeError> {
        let systemctl = *self.systemctl.get_or_try_init(|| self.find()).await?;
        let status = self.ask(systemctl).await?;
        match status.exists() {
            true => Ok((systemctl, status)),
            false => Err(self.missing()),
        }
    }

    fn missing(&self) -> NodeError {
        state_error(
            format!("systemd has no unit {}", self.unit),
            "check `service` in kbo.toml; `systemctl list-unit-files` on the node lists all. A user's unit needs `loginctl enable-linger USER`, and that user must own the log dir",
        )
    }

    /// Asks the system's systemd, and that of the user who logs in or, for root, who owns the node's directories. The choice must not
    /// depend on which unit runs: whoever undoes a run has to start the one that it has stopped.
    async fn find(&self) -> Result<Systemctl, NodeError> {
        let owner = |(dir, _): &(PathBuf, bool)| {
            let meta = dir.ancestors().find_map(|dir| dir.metadata().ok())?;
            Some((meta.uid(), meta.gid()))
        };
        let mut users: Vec<(u32, u32)> = match geteuid().is_root() {
            true => self.dirs.iter().filter_map(owner).collect(),
            false => vec![(geteuid().as_raw(), getegid().as_raw())],
        };
        users.sort_unstable();
        users.dedup_by_key(|(uid, _)| *uid);
        users.retain(|(uid, _)| Path::new(&format!("/run/user/{uid}/systemd/private")).exists());
        let mut found = vec![];
        for user in [None].into_iter().chain(users.into_iter().map(Some)) {
            let status = self.ask(Systemctl { user }).await?;
            found.extend(status.exists().then(|| (status.is_masked(), Systemctl { user })));
        }
        found.sort_by_key(|(is_masked, _)| *is_masked);
        match found[..] {
            [] => Err(self.missing()),
            [(false, _), (false, _), ..] => Err(state_error(
                format!("{} is a unit of the system and of a user, or of two users", self.unit),
                "remove or mask the one that does not run this node",
            )),
            [(_, systemctl), ..] => Ok(systemctl),
        }
    }

    async fn account(&self, systemctl: Systemctl, status: &Status) -> Account {
        let user = match (systemctl.user, status.get("User")) {
            (Some((uid, _)), _) => uid.to_string(),
            (None, "") => "0".to_owned(),
            (None, user) => user.to_owned(),
        };
        let asked = || async { Account::of(&user, status.get("Group")).await.ok_or(()) };
        self.account.get_or_try_init(asked).await.cloned().unwrap_or_default()
    }

    /// A file by its path in a directory of the node, where a copy has it. Kafka may have reached it through other links.
    fn as_configured(&self, file: &str) -> String {
        let within = self.dirs.iter().find_map(|(dir, _)| {
            let real = Path::new(file).canonicalize().ok()?;
            Some(dir.join(real.strip_prefix(dir.canonicalize().ok()?).ok()?))
        });
        within.map_or_else(|| file.to_owned(), |path| path.display().to_string())
    }

    /// The timer that keeps the stopped unit in systemd's memory.
    fn keeper(&self) -> String {
        format!(
            "kbo-keeps-{}.timer",
            self.unit.trim_end_matches(".service").replace('@', "-")
        )
    }

    async fn keep_in_memory(&self, systemctl: Systemctl) {
        let _ = systemctl.order("stop", &self.keeper(), QUESTION).await;
        let mut command = systemctl.command("systemd-run");
        command
            .args(["--quiet", "--on-active=1h", "--unit", &self.keeper()])
            .args([&format!("--timer-property=After={}", self.unit), "/bin/true"]);
        if let Err(why) = output(&mut command, QUESTION).await {
            tracing::warn!("systemd may forget who has started {} last: {why}", self.unit);
        }
    }

    /// The last lines that its processes have printed since a time.
    async fn journal(&self, since: Timestamp) -> Option<String> {
        let field = self
            .systemctl
            .get()?
            .user
            .map_or("_SYSTEMD_UNIT", |_| "_SYSTEMD_USER_UNIT");
        let mut command = Command::new("journalctl");
        command
            .args(["--quiet", "--output=cat", "--lines=500", "--reverse"])
            .args([
                format!("--since=@{}", since.as_second()),
                format!("{field}={}", self.unit),
            ]);
        // Without --reverse, some versions give the first lines after that time.
        let lines = output(&mut command, QUESTION).await.ok()?;
        Some(lines.lines().rev().collect::<Vec<_>>().join("\n"))
    }
}

/// Kafka's server with its arguments: as it runs, or else as the unit's command will start it.
pub(crate) fn server(running: Option<&Process>, process: &Process, env: &[(String, String)]) -> Process {
    let mut server = running.unwrap_or(process).clone();
    // `/proc` resolves links, and one such as /opt/kafka leads elsewhere after the next upgrade.
    let named = Launch::of(process, env, &text).working_dir;
    let is_same = Path::new(&named)
        .canonicalize()
        .is_ok_and(|real| real == Path::new(&server.working_dir));
    if running.is_some() && (is_same || server.working_dir.is_empty()) {
        server.working_dir = named;
    }
    Launch::of(&server, env, &text).server()
}

/// The JAAS file that the first `KAFKA_OPTS` names.
pub(crate) fn jaas_file(env: &[(String, String)]) -> Option<String> {
    let (_, options) = env.iter().find(|(name, _)| name == "KAFKA_OPTS")?;
    let mut words = options.split_whitespace().rev();
    words.find_map(|word| Some(word.strip_prefix("-Djava.security.auth.login.config=")?.to_owned()))
}

#[async_trait]
impl Runtime for Service {
    async fn facts(&self) -> Result<EngineFacts, NodeError> {
        let shown = Systemctl::default().call(&["--version"], QUESTION).await;
        let shown = shown.map_err(|why| {
            NodeError::new(NodeErrorKind::Engine, format!("systemctl cannot be run: {why}"))
                .hint("`service` is for machines with systemd")
        })?;
        Ok(EngineFacts {
            version: shown.split_whitespace().take(2).collect::<Vec<_>>().join(" "),
            api: "systemctl".to_owned(),
        })
    }

    async fn inspect(&self, _unit: &str) -> Result<Option<Inspected>, NodeError> {
        let (systemctl, status) = self.status().await?;
        let account = self.account(systemctl, &status).await;
        let (state, env, cgroup) = (status.state(), status.environment(), status.get("ControlGroup"));
        let process = status.process(&account.home, systemctl.user.is_some());
        let running = Processes::of(cgroup).kafka();
        let server = server(running.as_ref().map(|(_, server)| server), &process, &env);
        let mut record = ServiceRecord::default();
        (record.unit, record.manager) = (self.unit.clone(), systemctl.user.map(|(uid, _)| uid));
        (record.command, record.working_dir) = (server.command, server.working_dir);
        (record.files, record.user) = (status.files().into_iter().collect(), account.ids);
        record.env = env.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let own = running.map(|(kafka, _)| environment(kafka.environment(), None));
        record.jaas = jaas_file(&[own.unwrap_or_default(), env.clone()].concat());
        record.environment_files = status.environment_files().into_iter().collect();
        if let Some(file) = record.command.get_mut(1) {
            *file = self.as_configured(file);
        }
        let id = format!(
            "{} of {}",
            self.unit,
            text("/etc/machine-id").unwrap_or_default().trim()
        );
        let whole_machine = Mount {
            source: "/".to_owned(),
            destination: "/".to_owned(),
            writable: true,
            by_engine: None,
            other_kind: None,
        };
        Ok(Some(Inspected {
            facts: ContainerFacts {
                incarnation: status.incarnation(&id),
                id,
                image: String::new(),
                state,
                restart_policy: status.get("Restart").to_owned(),
                definition: record.definition(),
                mounts: vec![whole_machine],
                // Before version 235 systemd does not count them, and a new start may always be its own.
                restarts: (status.get("NRestarts").parse()).unwrap_or(u32::from(status.get("Restart") != "no")),
                exit_code: status.exit_code().filter(|_| state == ContainerState::Stopped),
            },
            env,
            command: process.command,
            working_dir: process.working_dir,
            addresses: vec![],
            cgroup: Some(cgroup.to_owned()),
        }))
    }

    async fn file(&self, _unit: &str, path: &str) -> Option<Vec<u8>> {
        kbo_disk::regular::read(Path::new(path), MAX_FILE).ok()
    }

    async fn is_filled(&self, _unit: &str, path: &str) -> bool {
        Path::new(path).is_file()
    }

    async fn guests(&self, _unit: &str, _id: &str) -> Result<Vec<String>, NodeError> {
        let (systemctl, status) = self.status().await?;
        let keys = ["RequiredBy", "BoundBy", "ConsistsOf", "PropagatesStopTo"];
        let names = keys.into_iter().flat_map(|key| status.get(key).split_whitespace());
        let mut active = vec![];
        for name in names.filter(|name| name.ends_with(".service")) {
            let is_up = Status::of(systemctl, name)
                .await
                .is_ok_and(|other| other.state().is_up());
            if is_up && !active.iter().any(|known| known == name) {
                active.push(name.to_owned());
            }
        }
        Ok(active)
    }

    async fn said(&self, _unit: &str) -> Result<String, NodeError> {
        let started = self.status().await?.1.incarnation("").map(|run| run.started);
        Ok(match started.and_then(|time| time.parse().ok()) {
            Some(since) => self.journal(since).await.unwrap_or_default(),
            None => String::new(),
        })
    }

    async fn said_before_exit(&self, _unit: &str) -> Option<String> {
        /// The start of a process that has been replaced is not known any more, and Kafka tells its cause last.
        const LAST_WORDS: Duration = Duration::from_secs(10);
        let (_, status) = self.status().await.ok()?;
        let run = status.incarnation("")?;
        let since = match status.state() {
            ContainerState::Stopped => run.started.parse().ok()?,
            _ => run.finished.parse::<Timestamp>().ok()?.checked_sub(LAST_WORDS).ok()?,
        };
        Some(self.journal(since).await.unwrap_or_default())
    }

    async fn stop(&self, unit: &str, timeout: Duration) -> Result<(), NodeError> {
        let (systemctl, before) = self.status().await?;
        if before.get("WantedBy").is_empty() {
            self.keep_in_memory(systemctl).await;
        }
        let kafka = Processes::of(before.get("ControlGroup"))
            .kafka()
            .map(|(kafka, _)| kafka);
        self.cue.reached().await;
        let stop = async {
            systemctl.order("stop", unit, timeout + AFTER_KILL).await?;
            // With KillMode=process, systemd has ended only the script that started it.
            if let Some(kafka) = kafka.filter(|kafka| kafka.is_alive()) {
                kafka.signal(Signal::TERM);
                while kafka.is_alive() {
                    sleep(LOOK).await;
                }
            }
            Ok::<_, NodeError>(())
        };
        tokio::pin!(stop);
        let is_late = match tokio::time::timeout(timeout, &mut stop).await {
            Ok(stopped) => stopped.map(|()| false)?,
            Err(_) => {
                let _ = systemctl.order("kill --signal=KILL", unit, QUESTION).await;
                kafka
                    .filter(|kafka| kafka.is_alive())
                    .map(|kafka| kafka.signal(Signal::KILL));
                stop.await.map(|()| true)?
            }
        };
        // `systemctl stop` succeeds whatever it took.
        let after = self.ask(systemctl).await?;
        let is_main = kafka.is_some_and(|kafka| kafka.to_string() == before.get("MainPID"));
        let is_killed = is_late || after.exit_code() == Some(KILLED) || (after.get("Result") == "timeout" && !is_main);
        self.was_killed.store(
            is_killed && before.state() == ContainerState::Running,
            Ordering::Relaxed,
        );
        Ok(())
    }

    /// Does not wait for the unit to be active: its `ExecStartPost=` may wait for a quorum, whose other nodes start later.
    async fn start(&self, unit: &str) -> Result<StartOutcome, NodeError> {
        let (systemctl, before) = self.status().await?;
        if before.state().is_up() {
            return Ok(StartOutcome::AlreadyRunning);
        }
        self.against_a_start(systemctl, &before).map_or(Ok(()), Err)?;
        // kbo's starts must not use up StartLimitBurst=.
        let _ = systemctl.order("reset-failed", unit, QUESTION).await;
        let verb = if before.is_deserted() { "restart" } else { "start" };
        systemctl.order(&format!("{verb} --no-block"), unit, QUESTION).await?;
        self.was_killed.store(false, Ordering::Relaxed);
        let until = Instant::now() + QUEUED;
        let is_queued = |now: Status| !now.get("Job").is_empty() && now.get("ActiveState") != "activating";
        while self.ask(systemctl).await.is_ok_and(is_queued) && Instant::now() < until {
            sleep(LOOK).await;
        }
        if before.get("WantedBy").is_empty() {
            let _ = systemctl.order("stop", &self.keeper(), QUESTION).await;
        }
        Ok(StartOutcome::Started)
    }

    async fn raw(&self, _unit: &str) -> Result<Option<Value>, NodeError> {
        let (systemctl, status) = self.status().await?;
        let result = status.get("Result");
        let state = json!({ "OOMKilled": result == "oom-kill", "ExitCode": status.exit_code().unwrap_or(0) });
        // Kafka has not run then, so its last words are those of an earlier run.
        let is_systemds = ["resources", "start-limit-hit", "exec-condition"].contains(&result);
        let hindrance = self.against_a_start(systemctl, &status).map(|error| error.message);
        let cause = hindrance.or(is_systemds.then(|| format!("systemd could not start it (Result={result})")));
        Ok(Some(json!({ "State": state, "NotStarted": cause })))
    }

    fn containers(&self) -> Result<&dyn ContainerEngine, NodeError> {
        let text = format!("{} is a service: kbo neither creates nor removes it", self.unit);
        Err(NodeError::new(NodeErrorKind::State, text))
    }
}
