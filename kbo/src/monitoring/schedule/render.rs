//! Renders the files of a schedule: a service and a timer for systemd, or a file for /etc/cron.d.

use std::path::{Path, PathBuf};

use kbo_core::backups::last_run::RunKind;
use kbo_core::container::service::unit_words;
use kbo_core::plan::Mode;

use super::Schedule;
use crate::Error;

/// A schedule, with the details of this machine that its files need.
#[derive(Debug, Clone)]
pub(super) struct Job {
    pub(super) schedule: Schedule,
    /// Path of the kbo program.
    pub(super) program: PathBuf,
    /// Directories that it writes to.
    pub(super) writable: Vec<PathBuf>,
    /// Other files and directories that it reads.
    pub(super) readable: Vec<PathBuf>,
    /// Files with passwords that systemd reads for it, so that its user need not be able to.
    pub(super) secrets: Vec<PathBuf>,
    /// Whether a node is this machine. If so, kbo's agent runs here and accesses the files of other users.
    pub(super) has_local_node: bool,
}

/// How long a scheduled backup waits for another run. A nightly and an hourly schedule are due at the same time once a
/// day, and both must run.
const WAIT_SECONDS: u32 = 3600;

/// cron's default is shorter.
pub(super) const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Some cron daemons truncate longer commands.
const LONGEST_COMMAND: usize = 990;

/// Restrictions for a service that only uses the store and the network.
const HARDENING: &str = "\
NoNewPrivileges=yes
PrivateDevices=yes
ProtectClock=yes
ProtectHostname=yes
ProtectKernelLogs=yes
ProtectKernelModules=yes
LockPersonality=yes
RestrictNamespaces=yes
RestrictRealtime=yes
RestrictAddressFamilies=AF_UNIX AF_INET AF_INET6 AF_NETLINK
SystemCallArchitectures=native
";

/// Additional restrictions without a local node. With one, the agent has to copy files together with their modes, and to
/// write to its container's cgroup below /sys for an instant backup.
const HARDENING_WITHOUT_LOCAL_NODES: &str = "\
ProtectControlGroups=yes
ProtectKernelTunables=yes
RestrictSUIDSGID=yes
CapabilityBoundingSet=CAP_CHOWN CAP_DAC_OVERRIDE CAP_DAC_READ_SEARCH CAP_FOWNER CAP_KILL CAP_SETGID CAP_SETUID
";

impl Job {
    fn arguments(&self, options: &[&str]) -> Result<Vec<String>, Error> {
        let config = utf8(&self.schedule.config)?;
        let wait = WAIT_SECONDS.to_string();
        let mut arguments = vec![utf8(&self.program)?, "--config", config];
        arguments.extend(options);
        match self.schedule.kind {
            RunKind::Cluster => arguments.push("backup"),
            RunKind::Copy => arguments.extend(["copy", "--all"]),
            RunKind::Drill => arguments.push("drill"),
            only @ (RunKind::Config | RunKind::Data) => arguments.extend(["backup", "--only", only.as_str()]),
        }
        arguments.extend(self.schedule.mode.map(mode_option));
        if self.schedule.kind.backup().is_some() {
            arguments.extend(["--wait", &wait]);
        }
        arguments.extend(["--schedule", self.schedule.name.as_str()]);
        Ok(arguments.into_iter().map(str::to_owned).collect())
    }

    fn unit_command(&self, options: &[&str]) -> Result<String, Error> {
        let arguments = self.arguments(options)?;
        let program = utf8(&self.program)?;
        // systemd accepts these characters in quoted arguments, but not in the path of the program. It does not expand
        // variables there, either.
        if program.contains(['"', '\'', '\\']) {
            let why = format!(
                "systemd cannot run a program with a quote or a backslash in its path: {program}; choose another with --program"
            );
            return Err(Error::usage(why));
        }
        let rest = arguments.iter().skip(1).map(|word| unit_word(word, true));
        let words: Vec<String> = std::iter::once(unit_word(program, false)).chain(rest).collect();
        Ok(words.join(" "))
    }

    /// Has systemd read the secrets. kbo finds each credential by the file's name. An empty one is the default: without it, a missing file
    /// would keep the service from starting, and no hook would tell of the failed backup.
    fn credentials(&self) -> Result<String, Error> {
        let mut lines = String::new();
        for file in &self.secrets {
            let path = utf8(file)?;
            let name = file.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            // systemd accepts no other names. Without a credential, the service reads the file itself.
            if name.chars().all(|c| c.is_ascii_graphic() && c != ':') {
                let (name, path) = (name.replace('%', "%%"), path.replace('%', "%%"));
                lines += &format!("LoadCredential={name}:{path}\nSetCredential={name}:\\n\n");
            }
        }
        Ok(lines)
    }

    fn title(&self) -> String {
        let what = match self.schedule.kind {
            RunKind::Cluster => "Backup",
            RunKind::Config => "Backup of the configuration",
            RunKind::Data => "Backup of the data",
            RunKind::Copy => "Copy of the backups",
            RunKind::Drill => "Rehearsal of a backup",
        };
        format!("{what} of Kafka cluster {}", self.schedule.cluster)
    }

    /// The service.
    ///
    /// # Errors
    /// Fails if a path cannot be expressed in a unit file.
    pub(super) fn service(&self) -> Result<String, Error> {
        let (mounts, stem) = (paths(&self.all_paths(), "")?, self.schedule.stem());
        let needs = format!("RequiresMountsFor={mounts}\nOnFailure={stem}.failed.service\n");
        self.unit(&self.title(), &needs, &[])
    }

    /// The service that tells hooks and metrics if a disk cannot be mounted. The first one must not start then: it would fill the empty
    /// mount point.
    ///
    /// # Errors
    /// As for [`Self::service`].
    pub(super) fn reporter(&self) -> Result<String, Error> {
        let service = format!("{}.service", self.schedule.stem());
        self.unit(
            &format!("Report of a disk that {service} lacks"),
            "",
            &["--after-failure-of", &service],
        )
    }

    fn unit(&self, title: &str, needs: &str, options: &[&str]) -> Result<String, Error> {
        // Without the dash, a missing folder would keep the service from starting, and no hook would tell of the failed backup.
        let mut writable = paths(&self.writable, "-")?;
        let private_tmp = match self.all_paths().iter().any(|path| is_temporary(path)) {
            true => "no",
            false => "yes",
        };
        // The way to the engine of another host is a socket there.
        if self.schedule.kind == RunKind::Drill && private_tmp == "no" {
            writable += " /tmp";
        }
        let more = if self.has_local_node {
            ""
        } else {
            HARDENING_WITHOUT_LOCAL_NODES
        };
        Ok(format!(
            "# Generated by `kbo schedule install`; do not edit. Remove it with `kbo schedule remove`.\n\
             {mark}\
             [Unit]\n\
             Description={title}\n\
             Wants=network-online.target\n\
             After=network-online.target\n\
             {needs}\
             \n\
             [Service]\n\
             Type=oneshot\n\
             User={user}\n\
             {credentials}ExecStart={command}\n\
             TimeoutStartSec=infinity\n\
             # Asked to stop, kbo starts again what it has stopped; that takes as long as the cluster does.\n\
             # Only kbo itself is signalled: with KillMode=mixed systemd would send SIGKILL to all that is left of the unit as soon as\n\
             # kbo is gone, to the agent of a node on this machine as well, which undoes its part of the run when kbo has died.\n\
             KillMode=process\n\
             TimeoutStopSec=30min\n\
             UMask=0077\n\
             \n\
             # The folders of the store, the log and the metrics.\n\
             ReadWritePaths={writable}\n\
             ProtectSystem=strict\n\
             ProtectHome=read-only\n\
             PrivateTmp={private_tmp}\n\
             {HARDENING}{more}",
            mark = self.schedule.mark()?,
            user = self.schedule.user,
            credentials = self.credentials()?,
            command = self.unit_command(options)?,
        ))
    }

    /// The timer.
    ///
    /// # Errors
    /// Fails if a path cannot be expressed in a unit file.
    pub(super) fn timer(&self) -> Result<String, Error> {
        let times = self.schedule.when.on_calendar();
        let calendar: String = times.iter().map(|line| format!("OnCalendar={line}\n")).collect();
        Ok(format!(
            "# Generated by `kbo schedule install`; do not edit. Remove it with `kbo schedule remove`.\n\
             {mark}\
             [Unit]\n\
             Description={title} ({name})\n\
             \n\
             [Timer]\n\
             {calendar}\
             AccuracySec=1s\n\
             # A machine that was off at its time runs it once it is on.\n\
             Persistent=true\n\
             \n\
             [Install]\n\
             WantedBy=timers.target\n",
            mark = self.schedule.mark()?,
            title = self.title(),
            name = self.schedule.name,
        ))
    }

    /// Renders the file for /etc/cron.d.
    ///
    /// # Errors
    /// Fails for a calendar expression of systemd, and if a path or command cannot be expressed in a crontab.
    pub(super) fn crontab(&self) -> Result<String, Error> {
        let crons = self.schedule.when.crons();
        let crons =
            crons.ok_or_else(|| Error::usage("cron does not support calendar expressions of systemd".to_owned()))?;
        let command: Vec<String> = self
            .arguments(&["--quiet"])?
            .iter()
            .map(|word| shell_word(word))
            .collect();
        let command = command.join(" ");
        if command.len() > LONGEST_COMMAND {
            let why = format!(
                "the command has {} characters, but cron accepts only {LONGEST_COMMAND}: use shorter paths",
                command.len()
            );
            return Err(Error::usage(why));
        }
        let lines: String = crons
            .iter()
            .map(|cron| format!("{cron} {} {command}\n", self.schedule.user))
            .collect();
        Ok(format!(
            "# {title}. Generated by `kbo schedule install`; do not edit. Remove it with `kbo schedule remove`.\n\
             {mark}\
             SHELL=/bin/sh\n\
             PATH={PATH}\n\
             {lines}",
            title = self.title(),
            mark = self.schedule.mark()?,
        ))
    }

    fn all_paths(&self) -> Vec<PathBuf> {
        let mut all = [self.writable.as_slice(), &self.readable].concat();
        all.push(self.schedule.config.clone());
        all.sort();
        all.dedup();
        all
    }
}

/// The option of `kbo backup` and `kbo schedule install` that chooses a mode.
pub(super) fn mode_option(mode: Mode) -> &'static str {
    match mode {
        Mode::Instant => "--instant",
        Mode::Cold => "--cold",
    }
}

/// The path would be invisible with `PrivateTmp=`.
fn is_temporary(path: &Path) -> bool {
    path.starts_with("/tmp") || path.starts_with("/var/tmp")
}

/// Neither systemd nor cron supports other paths.
fn utf8(path: &Path) -> Result<&str, Error> {
    match path.to_str() {
        Some(text) if path.is_absolute() && !text.contains(char::is_control) => Ok(text),
        _ => Err(Error::usage(format!(
            "{path:?} cannot be used in a schedule: it must be an absolute path of printable characters"
        ))),
    }
}

fn paths(paths: &[PathBuf], prefix: &str) -> Result<String, Error> {
    let words = paths
        .iter()
        .map(|path| Ok(unit_word(&format!("{prefix}{}", utf8(path)?), false)));
    Ok(words.collect::<Result<Vec<_>, Error>>()?.join(" "))
}

/// The folders that a service may write to, each with whether the service fails to start without it.
pub(super) fn writable_in(service: &str) -> Vec<(PathBuf, bool)> {
    let lists = service
        .lines()
        .filter_map(|line| line.trim().strip_prefix("ReadWritePaths="));
    let folder = |word: String| {
        (
            PathBuf::from(word.trim_start_matches(['-', '+'])),
            !word.starts_with('-'),
        )
    };
    lists
        .flat_map(|list| unit_words(&list.replace("%%", "%")))
        .map(folder)
        .collect()
}

/// Quotes a word for a unit file if necessary, and escapes specifiers. `$` is special in commands only.
fn unit_word(word: &str, in_command: bool) -> String {
    let word = word.replace('%', "%%");
    let word = if in_command { word.replace('$', "$$") } else { word };
    let plain = |c: char| c.is_ascii_alphanumeric() || "/._+:@=,-%$".contains(c);
    if !word.is_empty() && word.chars().all(plain) {
        return word;
    }
    format!("\"{}\"", word.replace('\\', "\\\\").replace('"', "\\\""))
}

/// Quotes a word for the shell and escapes `%`, which cron would treat as a line break.
fn shell_word(word: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "/._+:@=,-".contains(c);
    if !word.is_empty() && word.chars().all(plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', "'\\''")).replace('%', "\\%")
}
