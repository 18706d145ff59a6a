//! Finds the systemd unit that runs a node's container, and stops and starts the container through it.

mod script;

use std::path::Path;
use std::time::{Duration, Instant};

use kbo_core::ports::node::{ContainerFacts, UnitFacts};
use script::Script;
use serde_json::Value;

use super::systemctl::{QUESTION, Systemctl};

/// The properties to query for all services.
const PROPERTIES: &str = "--property=Id,ActiveState,Type,Restart,SuccessExitStatus,TimeoutStopUSec,ExecStart,ExecStop,ExecStopPost,WorkingDirectory";

impl Systemctl {
    /// Finds the unit that runs the container; `None` if there is no systemd, or no matching service.
    pub async fn unit_of(&self, name: &str, container: &ContainerFacts) -> Option<UnitFacts> {
        let output = self.call(&["show", "*.service", PROPERTIES], QUESTION).await;
        let output = output
            .inspect_err(|error| tracing::debug!(%error, "cannot query systemd"))
            .ok()?;
        find(&output, name, &container.definition["Config"]["Labels"])
    }

    /// Whether systemd is starting the unit, or will do so after a pause (`RestartSec=`).
    pub async fn is_starting(&self, unit: &str) -> bool {
        let until = Instant::now() + QUESTION;
        loop {
            let shown = self
                .call(&["show", "--property=ActiveState", "--", unit], QUESTION)
                .await;
            let shown = shown.inspect_err(|error| tracing::warn!("the state of {unit} is unknown: {error}"));
            match shown.as_deref().map(str::trim) {
                // The unit is still cleaning up. Only after that does systemd show whether it restarts.
                Ok("ActiveState=deactivating") if Instant::now() < until => {
                    tokio::time::sleep(Duration::from_millis(200)).await;
                }
                shown => return shown.ok() == Some("ActiveState=activating"),
            }
        }
    }
}

/// Finds the unit in the output of `systemctl show`, which has one block per unit: by its name if known, otherwise by a
/// command that starts the container.
fn find(shown: &str, container: &str, labels: &Value) -> Option<UnitFacts> {
    let labelled = labels["PODMAN_SYSTEMD_UNIT"].as_str();
    let units = || shown.split("\n\n").filter_map(|block| read(block, container, labels));
    let by_name = labelled.and_then(|name| units().find(|(unit, _)| unit.name == name));
    let mut by_command: Vec<UnitFacts> = units().filter(|(_, runs)| *runs).map(|(unit, _)| unit).collect();
    by_command.sort_by_key(|unit| !unit.active);
    by_name.map(|(unit, _)| unit).or_else(|| by_command.into_iter().next())
}

/// Parses a block. Returns the unit, and whether its command starts the container.
fn read(block: &str, container: &str, labels: &Value) -> Option<(UnitFacts, bool)> {
    let mut unit = UnitFacts::default();
    let (mut on_start, mut dir) = (Vec::<String>::new(), "");
    for line in block.lines() {
        let Some((key, value)) = line.split_once('=') else {
            continue;
        };
        match key {
            "Id" => value.clone_into(&mut unit.name),
            "ActiveState" => unit.active = matches!(value, "active" | "activating" | "reloading"),
            "Type" => value.clone_into(&mut unit.kind),
            "Restart" => value.clone_into(&mut unit.restart),
            "SuccessExitStatus" => unit.success = value.split_whitespace().map(str::to_owned).collect(),
            "TimeoutStopUSec" => unit.stop_timeout_seconds = seconds(value),
            "ExecStart" => on_start.extend(commands(value)),
            "WorkingDirectory" => dir = value.trim_start_matches(['-', '!']),
            "ExecStop" | "ExecStopPost" => unit.on_stop.extend(commands(value)),
            _ => {}
        }
    }
    unit.runs_compose = on_start.iter().any(|command| composes(command, dir, labels));
    let mut runs = unit.runs_compose || on_start.iter().any(|command| starts(command, container));
    let is_waiting = unit.active && unit.kind != "oneshot";
    for script in on_start
        .iter()
        .filter(|_| is_waiting)
        .filter_map(|command| Script::of(command, dir))
    {
        let is_compose = |line: &str| script.dirs.iter().any(|dir| composes(line, dir, labels));
        if let Some(at) = script
            .lines
            .iter()
            .position(|line| is_compose(line) || starts(line, container))
        {
            (runs, unit.runs_compose) = (true, is_compose(&script.lines[at]));
            unit.on_stop.extend(script.removals(at, container));
        }
    }
    let scripts = unit
        .on_stop
        .iter()
        .filter(|_| runs)
        .filter_map(|command| Script::of(command, dir));
    let removals: Vec<String> = scripts.flat_map(|script| script.removals(0, container)).collect();
    unit.on_stop.extend(removals);
    (!unit.name.is_empty()).then_some((unit, runs))
}

/// Extracts the commands from one or more entries of the form `{ path=... ; argv[]=... ; ignore_errors=... }`.
pub fn commands(value: &str) -> Vec<String> {
    let tails = value.split("argv[]=").skip(1);
    tails
        .map(|tail| tail.split(" ; ignore_errors=").next().unwrap_or(tail).trim().to_owned())
        .collect()
}

/// Whether a command starts this container with an engine.
fn starts(command: &str, container: &str) -> bool {
    let mut words = command.split(|c: char| c.is_whitespace() || matches!(c, '"' | '\'' | ';' | '&'));
    let is_engine = |word: &str| matches!(word.rsplit('/').next(), Some("docker" | "podman" | "nerdctl"));
    if !words.any(is_engine) {
        return false;
    }
    let rest: Vec<&str> = words.collect();
    // For `run`, the name follows an option. Other words belong to the image or its command.
    let is_named = rest.iter().any(|word| word.strip_prefix("--name=") == Some(container))
        || rest.windows(2).any(|pair| pair == ["--name", container]);
    match rest.iter().find(|word| matches!(**word, "start" | "run" | "restart")) {
        Some(&"run") => is_named,
        Some(_) => rest.contains(&container),
        None => false,
    }
}

/// Whether a command in `dir` is `compose up` in the foreground, for the project that a container's labels name.
fn composes(command: &str, dir: &str, labels: &Value) -> bool {
    let words: Vec<&str> = command.split([' ', '"', '\'', ';', '&', '=']).collect();
    let is_up = words.iter().any(|word| word.ends_with("compose")) && words.contains(&"up");
    if !is_up || words.iter().any(|word| matches!(*word, "-d" | "--detach" | "--wait")) {
        return false;
    }
    let label = |name: &str| labels[format!("com.docker.compose.project{name}")].as_str();
    if let Some(pair) = words.windows(2).find(|pair| matches!(pair[0], "-p" | "--project-name")) {
        return label("") == Some(pair[1]);
    }
    let files = label(".config_files").into_iter().flat_map(|files| files.split(','));
    let is_named = |path: &str| {
        words
            .iter()
            .chain(&["."])
            .any(|word| Path::new(dir).join(word) == Path::new(path))
    };
    files.chain(label(".working_dir")).any(is_named)
}

/// Parses a time span in systemd's format, such as `1min 30s`. Returns `None` for `infinity`.
pub fn seconds(value: &str) -> Option<u64> {
    let mut sum = 0;
    for part in value.split_whitespace() {
        let digits = part.find(|c: char| !c.is_ascii_digit()).unwrap_or(part.len());
        let number: u64 = part[..digits].parse().ok()?;
        let unit = match &part[digits..] {
            "us" | "ms" => 0,
            "s" | "" => 1,
            "min" => 60,
            "h" => 3600,
            "d" => 86_400,
            _ => return None,
        };
        sum += number.saturating_mul(unit);
    }
    Some(sum)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Output of systemd 252.
    const SHOWN: &str = "Type=notify\nRestart=no\nTimeoutStopUSec=1min 30s\nExecStart={ path=/usr/sbin/sshd ; argv[]=/usr/sbin/sshd -D kafka1 ; ignore_errors=no ; start_time=[n/a] ; pid=1 }\nId=ssh.service\nActiveState=active\n\nType=simple\nRestart=always\nTimeoutStopUSec=6min\nSuccessExitStatus=143 SIGKILL\nExecStart={ path=/usr/bin/docker ; argv[]=/usr/bin/docker start -a kafka1 ; ignore_errors=no ; start_time=[n/a] ; pid=7 }\nExecStop={ path=/usr/bin/docker ; argv[]=/usr/bin/docker stop -t 360 kafka1 ; ignore_errors=no ; pid=0 }\nId=kafka.service\nActiveState=active\n\nType=oneshot\nExecStart={ path=/usr/bin/podman ; argv[]=/usr/bin/podman run --rm --name=kafka2 kafka ; ignore_errors=no }\nId=kafka2.service\nActiveState=inactive\n";

    #[test]
    fn the_unit_whose_command_starts_the_container_is_found() {
        let unit = find(SHOWN, "kafka1", &Value::Null).unwrap();
        assert_eq!(unit.name, "kafka.service");
        assert_eq!(
            (unit.active, unit.kind.as_str(), unit.restart.as_str()),
            (true, "simple", "always")
        );
        assert_eq!(unit.stop_timeout_seconds, Some(360));
        assert_eq!(unit.success, ["143", "SIGKILL"]);
        assert_eq!(unit.on_stop, ["/usr/bin/docker stop -t 360 kafka1"]);
        assert_eq!(find(SHOWN, "kafka2", &Value::Null).unwrap().name, "kafka2.service");
        assert_eq!(
            find(SHOWN, "kafka", &Value::Null),
            None,
            "a part of the name must not match"
        );
        assert_eq!(
            find(SHOWN, "kafka", &json!({ "PODMAN_SYSTEMD_UNIT": "kafka.service" }))
                .unwrap()
                .name,
            "kafka.service"
        );
        assert_eq!(seconds("infinity"), None);
    }

    #[test]
    fn a_unit_that_runs_the_containers_compose_project_in_the_foreground_is_found() {
        let labels = json!({
            "com.docker.compose.project": "kafka",
            "com.docker.compose.project.working_dir": "/srv/kafka",
            "com.docker.compose.project.config_files": "/srv/kafka/a.yml,/srv/kafka/b.yml",
        });
        for (dir, command, is_found) in [
            ("/srv/kafka/", "/usr/bin/docker compose up", true),
            ("", "/usr/bin/docker-compose -f /srv/kafka/b.yml up", true),
            ("/srv", "/usr/bin/docker compose --file=./kafka/a.yml up", true),
            ("", "/bin/sh -c cd /srv/kafka && docker compose up", true),
            ("/opt/link", "/usr/bin/docker compose -p kafka up", true),
            ("/srv/kafka", "/usr/bin/docker compose up -d", false),
            ("/srv/kafka", "/usr/bin/docker compose logs -f", false),
            ("/srv/kafka", "/usr/bin/docker compose -p shop up", false),
            ("/srv/shop", "/usr/bin/docker compose up", false),
        ] {
            let shown =
                format!("ExecStart={{ argv[]={command} ; ignore_errors=no }}\nWorkingDirectory={dir}\nId=k.service\n");
            let found = find(&shown, "kafka-1", &labels).map(|unit| unit.runs_compose);
            assert_eq!(found, is_found.then_some(true), "{command} in {dir}");
        }
    }

    #[test]
    fn the_scripts_of_a_unit_count_as_its_commands() {
        let dir = tempfile::tempdir().unwrap();
        let labels = json!({ "com.docker.compose.project.working_dir": dir.path() });
        let (up, down) = (dir.path().join("up.sh"), dir.path().join("down.sh"));
        std::fs::write(&down, "#!/bin/sh\nPASSWORD=secret docker rm -v kafka-1\n").unwrap();
        let shown = format!(
            "ExecStart={{ argv[]=/bin/sh {} start ; ignore_errors=no }}\nExecStop={{ argv[]={} ; ignore_errors=no }}\nId=k.service\nActiveState=active\n",
            up.display(),
            down.display()
        );
        for (script, discards) in [
            (
                "cd \"$(dirname \"$0\")\"\ndocker compose \\\n up\ndocker compose down -v\n",
                Some(true),
            ),
            ("trap 'docker compose down -v' EXIT\ndocker compose up\n", Some(true)),
            ("docker compose down -v\ndocker start -a kafka-1\n", Some(false)),
            (
                "C='docker compose'\nend() { $C down -v; }\n$C up -d\n${C} logs -f\nend\n",
                Some(true),
            ),
            (
                "case $1 in start) docker compose up;; reset) docker compose down -v;; esac\n",
                Some(false),
            ),
            (
                "trap 'rm pid' EXIT\ndocker compose down -v\ndocker compose up\n",
                Some(false),
            ),
            ("# docker compose up\ndocker compose up -d\n", None),
        ] {
            std::fs::write(&up, script).unwrap();
            let on_stop = find(&shown, "kafka-1", &labels).map(|unit| unit.on_stop.join(";"));
            assert_eq!(
                on_stop.as_ref().map(|all| all.contains("down -v")),
                discards,
                "{script}"
            );
            assert!(on_stop.is_none_or(|all| all.contains("docker rm -v") && !all.contains("secret")));
        }
    }
}
