//! Why a service must not be stopped, or would not start.

use std::path::{Path, PathBuf};

use kbo_core::ports::node::{NodeError, UnitFacts};
use kbo_transport::systemd::systemctl::Systemctl;
use kbo_transport::systemd::unit::{commands, seconds};
use rustix::process::{Signal, geteuid};

use super::{Service, Status, state_error};
use crate::local::runner::processes::Processes;

impl Service {
    /// The unit, with what speaks against a stop and a start.
    pub(in crate::local) async fn unit_facts(&self) -> Option<UnitFacts> {
        let (systemctl, status) = self.status().await.ok()?;
        let is_root = geteuid().is_root();
        let denied = (systemctl.user.is_none() && !is_root).then(|| {
            let text = format!("only root may stop and start the system's unit {}", self.unit);
            state_error(
                text,
                "set `become = true` for the node; on this machine, run kbo as root",
            )
        });
        let user = self.account(systemctl, &status).await.name;
        // It is kbo's own login that keeps this user's systemd running.
        let is_fleeting = !is_root
            && !status.state().is_up()
            && std::env::var_os("SSH_CONNECTION").is_some()
            && !Path::new("/var/lib/systemd/linger").join(&user).exists();
        let fleeting = is_fleeting.then(|| {
            let text = format!("the service {} would end with the last login of {user}", self.unit);
            state_error(text, format!("run `loginctl enable-linger {user}` on the node"))
        });
        Some(UnitFacts {
            name: self.unit.clone(),
            active: status.state().is_up(),
            restart: status.get("Restart").to_owned(),
            stop_timeout_seconds: seconds(status.get("TimeoutStopUSec")),
            cannot_stop: denied.clone().or_else(|| self.against_a_stop(systemctl, &status)),
            cannot_start: denied.or_else(|| self.against_a_start(systemctl, &status)).or(fleeting),
            ..UnitFacts::default()
        })
    }

    fn against_a_stop(&self, systemctl: Systemctl, status: &Status) -> Option<NodeError> {
        let is_temporary = |(dir, is_log_dir): &(PathBuf, bool)| {
            *is_log_dir && (dir.starts_with("/tmp") || dir.starts_with("/var/tmp"))
        };
        let main = Processes::of(status.get("ControlGroup")).with_pid(status.get("MainPID"));
        // The script ends at once, and systemd then kills what is left. Commands that only send a signal do not wait either.
        let only_signals = |command: &String| command.contains("kafka-server-stop") || command.contains("kill");
        let drops_kafka = status.get("KillMode") == "mixed"
            && on_stop(status).iter().all(only_signals)
            && main.is_some_and(|main| main.only_waits() && !main.catches(Signal::TERM));
        let (why, remedy) = if status.get("RefuseManualStop") == "yes" {
            ("has RefuseManualStop=yes", "remove that line")
        } else if status.get("Transient") == "yes" {
            (
                "is transient, and would be gone after its stop",
                "write a file for it with the text of `systemctl cat`, stop it",
            )
        } else if !matches!(status.get("PrivateTmp"), "" | "no") && self.dirs.iter().any(is_temporary) {
            (
                "has PrivateTmp=, so a stop would delete its log dir",
                "save the records with a client, move log.dirs out of /tmp",
            )
        } else if drops_kafka {
            (
                "has KillMode=mixed and a script that does not pass SIGTERM on, so a stop would kill Kafka",
                "set KillMode=control-group",
            )
        } else if stops_others(status) {
            (STOPS_OTHERS, WITHOUT_EXEC_STOP)
        } else {
            return None;
        };
        Some(self.to_be_edited(systemctl, why, remedy))
    }

    pub(super) fn against_a_start(&self, systemctl: Systemctl, status: &Status) -> Option<NodeError> {
        let (unit, user) = (&self.unit, systemctl.option());
        let (why, hint) = if status.is_masked() {
            let runtime = status
                .get("UnitFileState")
                .strip_prefix("masked-")
                .map_or("", |_| " --runtime");
            (
                "is masked",
                format!("if it should run: systemctl{user} unmask{runtime} {unit}"),
            )
        } else if status.get("LoadState") != "loaded" || !Path::new(status.get("FragmentPath")).exists() {
            ("has no valid unit file", format!("see: systemctl{user} status {unit}"))
        } else if status.get("RefuseManualStart") == "yes" {
            return Some(self.to_be_edited(systemctl, "has RefuseManualStart=yes", "remove that line"));
        } else {
            // Its start is a restart.
            let stops_first = status.is_deserted() && stops_others(status);
            return stops_first.then(|| self.to_be_edited(systemctl, STOPS_OTHERS, WITHOUT_EXEC_STOP));
        };
        Some(state_error(
            format!("the service {unit} {why}: systemd would not start it"),
            hint,
        ))
    }

    fn to_be_edited(&self, systemctl: Systemctl, why: &str, remedy: &str) -> NodeError {
        let hint = format!("{remedy}, and run `systemctl{} daemon-reload`", systemctl.option());
        state_error(format!("the service {} {why}", self.unit), hint)
    }
}

const STOPS_OTHERS: &str = "has an ExecStop= that would also stop the other Kafka of its machine";
const WITHOUT_EXEC_STOP: &str = "remove that line, since systemd sends SIGTERM by itself";

fn on_stop(status: &Status) -> Vec<String> {
    status.all("ExecStop").flat_map(commands).collect()
}

/// Kafka's own stop script signals every server that it finds, unless it is told which.
fn stops_others(status: &Status) -> bool {
    let is_blind = |command: &String| {
        let has = |words: &[&str]| words.iter().any(|word| command.contains(word));
        has(&["kafka-server-stop", "pkill", "killall"])
            && !has(&["--node-id", "--process-role", ".properties", "$MAINPID"])
    };
    let has_neighbour = || {
        let own = Processes::of(status.get("ControlGroup")).servers().count();
        Processes::outside_containers().servers().count() > own
    };
    on_stop(status).iter().any(is_blind) && has_neighbour()
}
