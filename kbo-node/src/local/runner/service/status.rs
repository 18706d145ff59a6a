//! What systemd says about a service, and what its unit's files add.

use std::collections::BTreeMap;
use std::path::Path;

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use kbo_core::container::unit_words;
use kbo_core::ports::node::{ContainerState, Incarnation};
use kbo_kafka::settings::launch::Process;
use kbo_kafka::settings::surroundings::MAX_FILE;
use kbo_transport::systemd::systemctl::{CommandError, QUESTION, Systemctl};
use kbo_transport::systemd::unit::commands;

use crate::local::runner::processes::Processes;

const PROPERTIES: &str = "--property=Id,LoadState,ActiveState,SubState,FreezerState,Job,Result,NRestarts,Restart,RestartMode,MainPID,ControlGroup,\
    ExecMainCode,ExecMainStatus,InactiveExitTimestamp,InactiveExitTimestampMonotonic,InactiveEnterTimestamp,InactiveEnterTimestampMonotonic,\
    ExecStart,ExecStop,Environment,EnvironmentFiles,WorkingDirectory,User,Group,FragmentPath,DropInPaths,UnitFileState,Transient,\
    RefuseManualStop,RefuseManualStart,KillMode,PrivateTmp,TimeoutStopUSec,WantedBy,RequiredBy,BoundBy,ConsistsOf,PropagatesStopTo";

/// What may stand before a command, and changes how systemd runs it.
const PREFIXES: [char; 5] = ['-', '+', '!', ':', SHELL];
/// The prefix that has the user's shell run the command.
const SHELL: char = '|';

/// The exit code after SIGKILL.
pub(super) const KILLED: i64 = 137;

/// The output of `systemctl show` for one unit. It may contain secrets.
pub(crate) struct Status(pub(super) String);

impl Status {
    pub(crate) async fn of(systemctl: Systemctl, unit: &str) -> Result<Self, CommandError> {
        let arguments = ["show", PROPERTIES, "--", unit];
        systemctl.call(&arguments, QUESTION).await.map(Self)
    }

    pub(super) fn all<'a>(&'a self, key: &'a str) -> impl Iterator<Item = &'a str> {
        self.0
            .lines()
            .filter_map(move |line| line.strip_prefix(key)?.strip_prefix('='))
    }

    /// The value of a property; empty if this systemd does not have it.
    pub(crate) fn get<'a>(&'a self, key: &'a str) -> &'a str {
        self.all(key).next().unwrap_or_default()
    }

    pub(super) fn exists(&self) -> bool {
        self.get("LoadState") != "not-found" || self.state().is_up()
    }

    pub(super) fn is_masked(&self) -> bool {
        self.get("LoadState") == "masked" || self.get("UnitFileState").starts_with("masked")
    }

    /// Whether it is active only because of `RemainAfterExit=`, and its Kafka has ended.
    pub(super) fn is_deserted(&self) -> bool {
        self.get("SubState") == "exited"
            && self.get("Job").is_empty()
            && Processes::of(self.get("ControlGroup")).is_empty()
    }

    /// A service counts as running from its first command to the end of its last process.
    pub(super) fn state(&self) -> ContainerState {
        match self.get("ActiveState") {
            "inactive" | "failed" if self.get("Job").is_empty() => ContainerState::Stopped,
            "inactive" | "failed" => ContainerState::Restarting,
            _ if self.is_deserted() => ContainerState::Stopped,
            _ if self.get("SubState").contains("auto-restart") => ContainerState::Restarting,
            _ if self.get("FreezerState").starts_with("fr") => ContainerState::Paused,
            _ => ContainerState::Running,
        }
    }

    /// As a shell would tell it. A wrapper script ends at once, so a timeout means that what it has started was killed.
    pub(super) fn exit_code(&self) -> Option<i64> {
        let status: i64 = self.get("ExecMainStatus").parse().ok()?;
        match self.get("ExecMainCode") {
            "1" => Some(status),
            _ if self.get("Result") == "timeout" => Some(KILLED),
            "2" | "3" => Some(128 + status),
            _ => None,
        }
    }

    /// `None` if systemd knows of no start.
    pub(super) fn incarnation(&self, id: &str) -> Option<Incarnation> {
        // Such a restart passes no inactive state, so only the count tells it from the first start.
        let restarts = self
            .get("NRestarts")
            .parse()
            .ok()
            .filter(|_| self.get("RestartMode") == "direct");
        Some(Incarnation {
            container: id.to_owned(),
            started: self.time("InactiveExitTimestamp", restarts.unwrap_or(0))?,
            finished: (self.time("InactiveEnterTimestamp", 0)).unwrap_or_else(|| Incarnation::NEVER.to_owned()),
        })
    }

    /// Older versions print whole seconds, so the last digits of the monotonic time tell two starts of one second apart.
    fn time(&self, key: &str, restarts: u64) -> Option<String> {
        let (_weekday, time) = self.get(key).strip_suffix(" UTC")?.split_once(' ')?;
        let time = DateTime::strptime("%Y-%m-%d %H:%M:%S", time).ok()?;
        let monotonic: u64 = self.get(&format!("{key}Monotonic")).parse().ok()?;
        let time = time
            .with()
            .subsec_nanosecond(i32::try_from(restarts % 1000 * 1_000_000 + monotonic % 1_000_000).ok()?);
        Some(
            time.build()
                .ok()?
                .to_zoned_datetime(TimeZone::UTC)
                .ok()?
                .timestamp()
                .to_string(),
        )
    }

    /// The text of the unit and its drop-ins by path, in the order in which they apply.
    pub(in crate::local) fn files(&self) -> Vec<(String, String)> {
        let paths = [self.get("FragmentPath").to_owned()].into_iter();
        let paths = paths.chain(unit_words(self.get("DropInPaths")));
        paths.filter_map(|path| Some((path.clone(), text(&path)?))).collect()
    }

    /// `Environment=`, and over it the files of `EnvironmentFile=`.
    pub(crate) fn environment(&self) -> Vec<(String, String)> {
        let pair = |entry: &String| {
            entry
                .split_once('=')
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
        };
        let mut all: BTreeMap<String, String> = unit_words(self.get("Environment")).iter().filter_map(pair).collect();
        all.extend(self.environment_files().into_iter().flat_map(|(_, pairs)| pairs));
        all.into_iter().collect()
    }

    /// The variables of each `EnvironmentFile=`, by its path. Older versions show the property in the singular.
    pub(in crate::local) fn environment_files(&self) -> Vec<(String, Vec<(String, String)>)> {
        let shown = self.all("EnvironmentFiles").chain(self.all("EnvironmentFile"));
        let paths = shown.filter_map(|file| Some(file.rsplit_once(" (")?.0));
        paths
            .filter_map(|path| Some((path.to_owned(), variables(&text(path)?))))
            .collect()
    }

    /// `ExecStart=` with its variables expanded. `home` is that of the service's user.
    pub(crate) fn process(&self, home: &str, is_of_user: bool) -> Process {
        // systemd shows the command without its quotes, so one that has any is taken from the files.
        let written = self.written("ExecStart").pop();
        let words = match written.filter(|command| command.contains(['"', '\'', '\\', SHELL])) {
            Some(written) => self.words(&written, home),
            None => {
                let shown = self.all("ExecStart").flat_map(commands).last().unwrap_or_default();
                shown.split_whitespace().map(str::to_owned).collect()
            }
        };
        self.expanded(words, home, is_of_user)
    }

    /// The same for what else runs between a stop and the end of the next start, each with its setting and whether its failure prevents the start.
    pub(crate) fn others(&self, home: &str, is_of_user: bool) -> Vec<(&'static str, Process, bool)> {
        let mut all = vec![];
        for setting in [
            "ExecStop",
            "ExecStopPost",
            "ExecCondition",
            "ExecStartPre",
            "ExecStart",
            "ExecStartPost",
        ] {
            let mut commands = self.written(setting);
            // The last one is Kafka's own.
            commands.pop_if(|_| setting == "ExecStart");
            for written in commands {
                let mut prefixes = written.chars().take_while(|first| PREFIXES.contains(first));
                let is_vital = setting == "ExecStartPre" && !prefixes.any(|first| first == '-');
                all.push((
                    setting,
                    self.expanded(self.words(&written, home), home, is_of_user),
                    is_vital,
                ));
            }
        }
        all
    }

    fn expanded(&self, words: Vec<String>, home: &str, is_of_user: bool) -> Process {
        let env = self.environment();
        let expanded = |word: String| match env.iter().find(|(name, _)| word.strip_prefix('$') == Some(name)) {
            Some((_, value)) => unit_words(value),
            None => {
                let braced =
                    |word: String, (name, value): &(String, String)| word.replace(&format!("${{{name}}}"), value);
                vec![env.iter().fold(word, braced).replace("$$", "$")]
            }
        };
        let working_dir = match self.get("WorkingDirectory").trim_start_matches(['-', '!']) {
            "~" => home,
            "" if is_of_user => home,
            "" => "/",
            dir => dir,
        };
        Process {
            command: words.into_iter().flat_map(expanded).collect(),
            working_dir: working_dir.to_owned(),
        }
    }

    /// The commands of a setting as the files have them. An empty one removes those before it.
    fn written(&self, setting: &str) -> Vec<String> {
        let files = self.files().into_iter().map(|(_, text)| text.replace("\\\n", " "));
        let text = files.collect::<Vec<_>>().join("\n");
        let settings = text.lines().filter_map(|line| line.split_once('='));
        let all = Vec::from_iter(
            settings
                .filter(|(key, _)| key.trim() == setting)
                .map(|(_, command)| command.trim().to_owned()),
        );
        all.rsplit(String::is_empty).next().unwrap_or_default().to_vec()
    }

    fn words(&self, written: &str, home: &str) -> Vec<String> {
        let name = self.get("Id").trim_end_matches(".service");
        let instance = name.split_once('@').map_or("", |(_, instance)| instance);
        let specified = |word: &String| {
            let parts = word
                .split("%%")
                .map(|part| part.replace("%i", instance).replace("%h", home));
            parts.collect::<Vec<_>>().join("%")
        };
        let words = unit_words(written.trim_start_matches(PREFIXES));
        let words = Vec::from_iter(words.iter().map(specified));
        let mut prefixes = written.chars().take_while(|first| PREFIXES.contains(first));
        match prefixes.any(|first| first == SHELL) {
            true => vec!["/bin/sh".to_owned(), "-c".to_owned(), words.join(" ")],
            false => words,
        }
    }
}

/// Parses a file of variables. A quoted value may have several lines, such as those of a key.
fn variables(text: &str) -> Vec<(String, String)> {
    let text = text.replace("\\\n", "");
    let (mut lines, mut pairs) = (text.lines().map(str::trim), vec![]);
    while let Some(line) = lines.next() {
        let Some((name, value)) = line.split_once('=').filter(|_| !line.starts_with(['#', ';'])) else {
            continue;
        };
        let mut value = value.trim().to_owned();
        let quote = value.chars().next().filter(|first| matches!(first, '"' | '\''));
        while quote.is_some_and(|quote| value.replace("\\\"", "").matches(quote).count() % 2 == 1)
            && let Some(next) = lines.next()
        {
            value = format!("{value}\n{next}");
        }
        pairs.push((name.trim().to_owned(), unit_words(&value).join(" ")));
    }
    pairs
}

/// A small text file of this machine.
pub(crate) fn text(path: &str) -> Option<String> {
    let bytes = kbo_disk::regular::read(Path::new(path), MAX_FILE).ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lines of systemd 252, with blanks for line breaks.
    fn status(shown: &str) -> Status {
        Status(shown.replace(' ', "\n"))
    }

    #[test]
    fn a_stop_counts_as_killed_unless_the_main_process_has_exited_by_itself() {
        for (shown, code) in [
            ("Result=exit-code ExecMainCode=1 ExecMainStatus=143", Some(143)),
            ("Result=timeout ExecMainCode=2 ExecMainStatus=9", Some(KILLED)),
            ("Result=timeout ExecMainCode=2 ExecMainStatus=15", Some(KILLED)),
            ("Result=timeout ExecMainCode=1 ExecMainStatus=143", Some(143)),
            ("Result=success ExecMainCode=0 ExecMainStatus=0", None),
        ] {
            assert_eq!(status(shown).exit_code(), code, "{shown}");
        }
    }

    #[test]
    fn two_starts_of_one_second_differ_and_a_forgotten_service_has_none() {
        let started = |time: &str, monotonic: u64| {
            let shown = format!("InactiveExitTimestamp={time}\nInactiveExitTimestampMonotonic={monotonic}\n");
            Status(shown).incarnation("k").map(|run| run.started)
        };
        let second = "Tue 2026-12-29 03:26:29 UTC";
        assert_eq!(
            started(second, 38_772_420_821).unwrap(),
            "2026-12-29T03:26:29.000420821Z"
        );
        assert_ne!(started(second, 1), started(second, 2));
        let direct = |restarts: u32| {
            let more = format!("InactiveExitTimestampMonotonic=1\nRestartMode=direct\nNRestarts={restarts}");
            Status(format!("InactiveExitTimestamp={second}\n{more}")).incarnation("k")
        };
        assert_ne!(direct(0), direct(1));
        assert_eq!((started("", 0), started("n/a", 0)), (None, None));
    }

    #[test]
    fn the_command_keeps_its_quoted_words_and_gets_its_variables() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name).display().to_string();
        std::fs::write(at("unit"), "[Service]\nExecStartPre=/old\nExecStartPre=\nExecStartPre=+-/bin/rm ${HOME_DIR}\nExecStartPre=/a -b\nExecStart=/old\n").unwrap();
        let drop_in = "[Service]\nExecStart=\nExecStart=-/bin/start \\\n \"${HOME_DIR}/my %i.properties\" $MORE\n";
        std::fs::write(at("drop-in"), drop_in).unwrap();
        std::fs::write(
            at("variables"),
            "# MORE=no\nHOME_DIR=\"/opt/k\"\nKEY=\"first\nMORE=\nlast\"\n",
        )
        .unwrap();
        let shown = format!(
            "Id=k@2.service\nFragmentPath={}\nDropInPaths={}\nEnvironmentFiles={} (ignore_errors=yes)\n\
             Environment=HOME_DIR=/old \"MORE=--override a=b\"\n",
            at("unit"),
            at("drop-in"),
            at("variables")
        );
        let status = Status(shown);
        let preparations = status.others("/", false).into_iter();
        let preparations = preparations.map(|(_, process, is_vital)| (process.command.join(" "), is_vital));
        assert_eq!(
            Vec::from_iter(preparations),
            [("/bin/rm /opt/k".to_owned(), false), ("/a -b".to_owned(), true)]
        );
        assert_eq!(status.words("-|/bin/start $A", "/"), ["/bin/sh", "-c", "/bin/start $A"]);
        let process = status.process("/", false);
        assert_eq!(
            process.command,
            ["/bin/start", "/opt/k/my 2.properties", "--override", "a=b"]
        );
    }
}
