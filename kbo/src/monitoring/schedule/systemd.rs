//! Calls systemctl and systemd-analyze.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

use super::scheduler::{cannot, remove};

/// The directory where systemd records when timers last fired.
const STAMPS: &str = "/var/lib/systemd/timers";

/// The systemd of this machine.
pub(super) struct Systemctl;

impl Systemctl {
    /// Enables a new or changed timer and starts it.
    pub(super) fn enable(&self, timer: &str) -> io::Result<()> {
        self.call(&["daemon-reload"])?;
        // A persistent timer catches up on missed runs. With a changed time it would fire at once, unless its last
        // run is forgotten.
        let _ = self.call(&["stop", timer]);
        self.forget(timer)?;
        self.call(&["enable", "--now", timer])
    }

    /// Ensures that a timer with unchanged times is enabled. It keeps the time of its last run.
    pub(super) fn ensure_enabled(&self, timer: &str) -> io::Result<()> {
        self.call(&["daemon-reload"])?;
        self.call(&["enable", "--now", timer])
    }

    /// Disables a timer. A run that it has started continues.
    pub(super) fn disable(&self, timer: &str) -> io::Result<()> {
        self.call(&["disable", "--now", timer])
    }

    /// Tells systemd that the files of a timer were removed.
    pub(super) fn reload(&self, timer: &str) -> io::Result<()> {
        self.forget(timer)?;
        self.call(&["daemon-reload"])
    }

    /// How the last run of a service failed, if kbo had no chance to report it.
    pub(super) fn unreported_failure(&self, service: &str) -> Option<String> {
        let arguments = ["show", "--property=Result,ExecMainStatus", service];
        let shown = run("systemctl", &arguments).ok()?;
        let value = |key: &str| shown.lines().find_map(|line| line.strip_prefix(key));
        match (value("Result=")?, value("ExecMainStatus=")?.parse::<u8>().ok()?) {
            // systemd's own exit codes, such as 203 for a missing program and 226 for a missing folder.
            ("exit-code", status @ 200..) => Some(format!("systemd could not start kbo (status {status})")),
            ("success" | "exit-code", _) => None,
            (result, _) => Some(format!("systemd reports {result}")),
        }
    }

    /// The mount points that a service requires, and that are not mounted.
    pub(super) fn unmounted(&self, service: &str) -> io::Result<Vec<String>> {
        let arguments = ["show", "--all", "--property=Where,ActiveState,RequiredBy", "*.mount"];
        let shown = run("systemctl", &arguments)?;
        let lacking = |unit: &str| {
            let value = |key: &str| unit.lines().find_map(|line| line.strip_prefix(key));
            let is_required = value("RequiredBy=")?.split(' ').any(|name| name == service);
            (is_required && value("ActiveState=")? != "active").then_some(value("Where=")?.to_owned())
        };
        Ok(shown.split("\n\n").filter_map(lacking).collect())
    }

    /// Removes the file that records when a timer last fired.
    fn forget(&self, timer: &str) -> io::Result<()> {
        remove(&Path::new(STAMPS).join(format!("stamp-{timer}")))
    }

    fn call(&self, arguments: &[&str]) -> io::Result<()> {
        run("systemctl", arguments).map(drop)
    }
}

/// The text of a unit, followed by the files that `systemctl edit` adds to it. What cannot be read is left out.
pub(super) fn with_drop_ins(unit: &Path) -> String {
    let entries = fs::read_dir(format!("{}.d", unit.display())).into_iter().flatten();
    let mut files: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    files.retain(|file| file.extension().is_some_and(|ending| ending == "conf"));
    files.sort();
    files.insert(0, unit.to_owned());
    let texts = files
        .iter()
        .filter_map(|file| kbo_disk::regular::read_to_string(file, 1 << 16).ok());
    texts.collect::<Vec<_>>().join("\n")
}

fn run(program: &str, arguments: &[&str]) -> io::Result<String> {
    let called = format!("{program} {}", arguments.join(" "));
    let output = Command::new(program)
        .args(arguments)
        .env("LC_ALL", "C")
        // Timers use the machine's time zone.
        .env_remove("TZ")
        .output()
        .map_err(cannot("run", format!("`{called}`")))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    let text = format!("`{called}` failed ({}): {}", output.status, said.trim());
    Err(io::Error::other(text))
}

/// When a calendar expression elapses next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Elapse {
    /// At this time.
    At(Timestamp),
    /// Never again.
    Never,
    /// Unknown, because systemd-analyze is missing.
    Unknown,
}

/// When an expression first elapses after a time.
///
/// # Errors
/// Fails if systemd does not accept the expression.
pub(super) fn next(expression: &str, after: Timestamp) -> io::Result<Elapse> {
    let base = format!("--base-time=@{}", after.as_second());
    let arguments = ["calendar", "--iterations=1", &base, "--", expression];
    let text = match run("systemd-analyze", &arguments) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Elapse::Unknown),
        text => text?,
    };
    let why = format!("cannot parse the output of systemd-analyze for {expression:?}: {text:?}");
    parse_elapse(&text).ok_or_else(|| io::Error::other(why))
}

/// Parses `Next elapse: Fri 2026-11-27 03:00:00 UTC`. With another time zone, the line below it has `(in UTC): …`.
fn parse_elapse(text: &str) -> Option<Elapse> {
    let values = text.lines().filter_map(|line| {
        let (key, value) = line.split_once(": ")?;
        matches!(key.trim(), "Next elapse" | "(in UTC)").then_some(value.trim())
    });
    let mut found = None;
    for value in values {
        if value == "never" {
            return Some(Elapse::Never);
        }
        if let Some(time) = value.strip_suffix(" UTC").and_then(|value| value.split_once(' ')) {
            let seconds = time.1.get(..19)?;
            let civil = DateTime::strptime("%Y-%m-%d %H:%M:%S", seconds).ok()?;
            found = Some(Elapse::At(civil.to_zoned_datetime(TimeZone::UTC).ok()?.timestamp()));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::monitoring::schedule::Cron;

    fn time(text: &str) -> Timestamp {
        text.parse().unwrap()
    }

    #[test]
    fn what_systemd_says_is_understood_in_every_zone() {
        let at = Some(Elapse::At(time("2026-11-27T02:00:00Z")));
        assert_eq!(
            parse_elapse(
                "  Original form: Fri 03:00\n    Next elapse: Fri 2026-11-27 03:00:00 CET\n       (in UTC): Fri 2026-11-27 02:00:00 UTC\n       From now: 2 days left\n"
            ),
            at
        );
        assert_eq!(
            parse_elapse("Normalized form: Fri *-*-* 02:00:00 UTC\n    Next elapse: Fri 2026-11-27 02:00:00 UTC\n"),
            at
        );
        assert_eq!(parse_elapse("    Next elapse: never\n"), Some(Elapse::Never));
        assert_eq!(parse_elapse("nonsense"), None);
    }

    #[test]
    fn systemd_itself_is_asked_and_its_refusal_is_passed_on() {
        let after = time("2026-11-25T12:00:00Z");
        assert_eq!(
            next("Fri 02:00 UTC", after).unwrap(),
            Elapse::At(time("2026-11-27T02:00:00Z"))
        );
        assert_eq!(next("2020-01-01", after).unwrap(), Elapse::Never);
        let error = format!("{:#}", next("every now and then", after).unwrap_err());
        assert!(
            error.contains("every now and then") && error.contains("Failed to parse"),
            "{error}"
        );
    }

    #[test]
    fn what_systemctl_refuses_is_told_with_the_call_and_its_words() {
        let error = run("systemctl", &["--no-such-option"]).unwrap_err().to_string();
        assert!(
            error.contains("`systemctl --no-such-option` failed") && error.contains("unrecognized"),
            "{error}"
        );
    }

    /// The calendar expressions derived from a cron line elapse at the same times as the line.
    #[test]
    fn systemd_comes_when_cron_would() {
        let after = time("2026-11-25T12:34:00Z");
        let lines = [
            "0 3 * * *",
            "*/7 * * * *",
            "0 3 * * mon-fri",
            "30 4 1,15 * 5",
            "0 0 29 2 *",
            "5 3 */2 * 1",
            "0 12 */10 3-9/2 sun,wed",
            "59 23 31 12 7",
            "0 0 * * 5-7",
            "10-50/20 1-5,20 * nov,dec *",
            "15 0 30 * 2",
            "@weekly",
            "@monthly",
            "0 12 1-31 * 2",
        ];
        for line in lines {
            let cron: Cron = line.parse().unwrap();
            let (mut by_cron, mut by_systemd) = (after, after);
            for _ in 0..4 {
                by_cron = cron.next(by_cron, &TimeZone::UTC).unwrap();
                let elapses = cron.on_calendar().into_iter().map(|expression| {
                    match next(&format!("{expression} UTC"), by_systemd).unwrap() {
                        Elapse::At(at) => at,
                        other => panic!("{line}: {expression}: {other:?}"),
                    }
                });
                by_systemd = elapses.min().unwrap();
                assert_eq!(by_cron, by_systemd, "{line}");
            }
        }
    }
}
