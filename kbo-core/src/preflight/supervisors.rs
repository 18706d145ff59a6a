//! Findings about others that start, stop or remove a node's container. In the window only kbo may do that.

use serde_json::Value;

use super::log_dirs::anonymous_log_dirs;
use super::{Finding, Judge, Purpose, Severity};
use crate::container::anonymous_volume;
use crate::inventory::{FOR_A_USER, Member, Node, Runner};
use crate::ports::node::{ContainerFacts, NodeFacts, Storage, UnitFacts};
use crate::run::machine::Mode;

const RESTORE: &str = "kbo restore latest";

/// Exit status of a Kafka that was terminated (128 + SIGTERM).
const TERMINATED: &str = "143";

impl Judge<'_> {
    pub(super) fn supervisors(&mut self, node: &Node, facts: &NodeFacts) {
        let stops = matches!(
            self.input.purpose,
            Purpose::Backup {
                mode: Some(Mode::Cold),
                ..
            } | Purpose::Restore { .. }
        );
        if stops {
            // What is restored into a stopped container has to outlast its start.
            let restores = matches!(self.input.purpose, Purpose::Restore { .. });
            let lost = || lost_with_a_stop(node.into(), facts).filter(|_| restores);
            let is_stopped = |one: &Member<'_>| restores || one.role().is_some() || !one.all_dirs().is_empty();
            let all: Vec<_> = self.input.cluster.members().filter(is_stopped).collect();
            self.findings
                .extend(supervised_by_another(&all, node.into(), facts).or_else(lost));
            self.hasty_unit(node, facts);
        }
    }
}

/// Time in seconds that a clean stop of a broker may take.
const CLEAN_STOP: u64 = 300;

impl Judge<'_> {
    /// systemd kills a unit that has not stopped within its own timeout.
    fn hasty_unit(&mut self, node: &Node, facts: &NodeFacts) {
        let is_service = node.runner == Runner::Service;
        let is_own = |unit: &&UnitFacts| is_service || node.unit.as_ref() == Some(&unit.name);
        let Some(unit) = facts.unit.as_ref().filter(is_own) else {
            return;
        };
        if let Some(seconds) = unit.stop_timeout_seconds.filter(|seconds| *seconds < CLEAN_STOP) {
            let (whom, more) = match is_service {
                true => ("its processes", ", and run `systemctl daemon-reload`"),
                false => (
                    "its container",
                    ", and let its ExecStop= wait as long (docker stop -t 360)",
                ),
            };
            let text = format!(
                "the unit {} gives {whom} {seconds} s to stop; Kafka may need {CLEAN_STOP}",
                unit.name
            );
            let hint = format!("set TimeoutStopSec=420 in the unit{more}");
            self.warn(Some(node), text).advise(hint);
        }
    }
}

/// The finding if somebody else would react, or something be lost, when the node's running container is stopped.
pub(crate) fn supervised_by_another(stopped: &[Member<'_>], node: Member<'_>, facts: &NodeFacts) -> Option<Finding> {
    let Ok(Some(container)) = &facts.container else {
        return None;
    };
    if !container.state.is_up() {
        return None;
    }
    if let Some(finding) = lost_with_a_stop(node, facts).or_else(|| guests(stopped, node, facts)) {
        return Some(finding);
    }
    if facts.unit.as_ref().is_some_and(|unit| unit.runs_compose) {
        return under_compose(node, facts);
    }
    let (message, hint) = swarm(node, container)
        .or_else(|| auto_remove(node, container))
        .or_else(|| unit(node, container, facts.unit.as_ref()))?;
    Some(Finding::refusal(message).on(node.name()).hint(hint))
}

/// The steps that carry the records over into a container that is made differently.
pub(super) fn move_out(change: &str, restore: &str) -> String {
    format!(
        "`kbo backup --instant` needs no stop. For all else: stop the producers, take that backup, recreate the container under its name {change}, and run `{restore}`"
    )
}

/// The refusal for a log dir without a volume that would not outlast the stop.
fn lost_with_a_stop(node: Member<'_>, facts: &NodeFacts) -> Option<Finding> {
    let (text, change) = match facts.unmounted().find(|dir| dir.storage == Storage::Memory) {
        Some(dir) => (
            format!("the log dir {} is in memory (tmpfs): a stop empties it", dir.path),
            "without the tmpfs",
        ),
        None => {
            let dir = &facts.unmounted().next()?.path;
            let composes = facts.unit.as_ref().filter(|unit| unit.runs_compose && unit.active);
            let unit = node.unit().or(composes.map(|unit| unit.name.as_str()))?;
            (
                format!("the log dir {dir} is in no volume, and the systemd unit {unit} may replace its container"),
                "outside that unit",
            )
        }
    };
    Some(Finding::refusal(text).on(node.name()).hint(move_out(change, RESTORE)))
}

/// The refusal for containers in the node's network namespace, which ends with the stop. Of the nodes that are `stopped` with it,
/// those that start later join the new one.
fn guests(stopped: &[Member<'_>], node: Member<'_>, facts: &NodeFacts) -> Option<Finding> {
    let later = || stopped.iter().skip_while(|other| other.name() != node.name());
    let guests = facts.guests.iter().map(String::as_str);
    let guests: Vec<&str> = guests
        .filter(|guest| later().all(|other| other.container() != *guest && other.unit() != Some(guest)))
        .collect();
    let names = (!guests.is_empty()).then(|| guests.join(" "))?;
    let (tool, more, harm) = match node.runner() {
        Runner::Container | Runner::Pod => ("docker", "", "leave the containers that share its network without one"),
        Runner::Service => (
            "systemctl",
            FOR_A_USER,
            "also stop the units that require it, and no start would bring them back",
        ),
    };
    let text = format!("a stop of {} would {harm}: {names}", node.container());
    let hint = format!(
        "`kbo backup --instant` needs no stop. For all else: `{tool} stop {names}` before, and `{tool} start {names}` afterwards{more}"
    );
    Some(Finding::refusal(text).on(node.name()).hint(hint))
}

fn label<'a>(container: &'a ContainerFacts, name: &str) -> Option<&'a str> {
    let labels = container.definition.pointer("/Config/Labels")?;
    labels.get(name)?.as_str().filter(|value| !value.is_empty())
}

fn swarm(node: Member<'_>, container: &ContainerFacts) -> Option<(String, String)> {
    label(container, "com.docker.swarm.task.id")?;
    let service = label(container, "com.docker.swarm.service.name").unwrap_or("its service");
    Some((
        format!(
            "the container {} is a task of the Swarm service {service}: once stopped, Swarm replaces it",
            node.container()
        ),
        format!(
            "run the container outside of Swarm (`kbo run` or Compose); kbo cannot stop a task of {service} for a backup"
        ),
    ))
}

fn auto_remove(node: Member<'_>, container: &ContainerFacts) -> Option<(String, String)> {
    let removes = container
        .definition
        .pointer("/HostConfig/AutoRemove")
        .and_then(Value::as_bool);
    // If a unit starts the container, it also creates it again.
    if removes != Some(true) || node.unit().is_some() {
        return None;
    }
    Some((
        format!(
            "the container {} was made with --rm: once stopped, the engine removes it",
            node.container()
        ),
        match node {
            Member::Node(_) => move_out("without --rm (`docker update` cannot change that)", RESTORE),
            Member::Companion(_) => "recreate it without --rm, or take its [[companion]] out of kbo.toml".to_owned(),
        },
    ))
}

/// The finding about what is lost if the node's container is removed or replaced.
pub(crate) fn lost_with_container(stopped: &[&Node], node: &Node, facts: &NodeFacts) -> Option<Finding> {
    let unlisted = facts.kafka.iter().flatten().flat_map(|setup| &setup.in_container);
    let listed = facts.unmounted().filter(|dir| dir.meta.is_some());
    let Some(dir) = unlisted.chain(listed.map(|dir| &dir.path)).next() else {
        let stopped: Vec<_> = stopped.iter().copied().map(Member::Node).collect();
        let findings = [
            guests(&stopped, node.into(), facts),
            under_compose(node.into(), facts),
            removed_when_stopped(node, facts),
        ];
        return findings
            .into_iter()
            .flatten()
            .min_by_key(|finding| finding.severity != Severity::Refusal);
    };
    let container = &node.container;
    let text = format!("the log dir {dir} is in no mount: its records would be removed with the container {container}");
    let hint = format!(
        "with {dir} in `data`, stop the producers and run `kbo backup --instant`; then remove it with `docker rm -f {container}`; `kbo restore latest` fills the next one"
    );
    Some(Finding::refusal(text).on(&node.name).hint(hint))
}

/// The finding about a unit that runs `compose up` in the foreground. It reacts only once all containers of its project are down,
/// and a run notices what it does then. So it is refused only if that would lose data.
fn under_compose(node: Member<'_>, facts: &NodeFacts) -> Option<Finding> {
    let unit = facts.unit.as_ref().filter(|unit| unit.runs_compose && unit.active)?;
    let has = |wanted: &[&str]| {
        let mut words = unit.on_stop.iter().flat_map(|command| command.split([' ', ';']));
        words.any(|word| wanted.contains(&word))
    };
    let loses = has(&["down", "rm"])
        && (has(&["-v", "-fv", "-vf", "-fsv", "-sfv", "--volumes"]) || !anonymous_log_dirs(facts).is_empty());
    let Ok(Some(container)) = &facts.container else {
        return None;
    };
    // Directories of the node outlive `down -v`, and the volumes that an image declares are mostly empty.
    let mut volumes = container
        .mounts
        .iter()
        .filter(|mount| mount.source.split('/').any(|part| part == "_data"));
    let has_volumes = volumes.any(|volume| match &facts.kafka {
        Some(Ok(setup)) if anonymous_volume(&volume.source).is_some() => setup
            .dirs()
            .any(|dir| std::path::Path::new(&dir.path).starts_with(&volume.destination)),
        _ => true,
    });
    let text = format!(
        "the systemd unit {} ends with the last container of its Compose project, and",
        unit.name
    );
    let finding = match loses && has_volumes {
        true => Finding::refusal(format!("{text} would then discard the volumes of {}", node.container())),
        false if node.unit().is_some() => return None,
        false => Finding::warning(format!("{text} {}", meddling(unit)?)),
    };
    let hint = "give it Type=oneshot, RemainAfterExit=yes, `up -d` in ExecStart=, `stop` in ExecStop= and no Restart=; run `systemctl daemon-reload`, and only then restart it";
    Some(finding.on(node.name()).hint(hint))
}

/// A loss that cannot be undone when the container is removed or replaced. With `--rm` the engine removes it on stop,
/// together with its anonymous volumes, and a log dir in one of those would be lost.
fn removed_when_stopped(node: &Node, facts: &NodeFacts) -> Option<Finding> {
    let Ok(Some(container)) = &facts.container else {
        return None;
    };
    let (message, _) = auto_remove(node.into(), container)?;
    let on_node = node.data.iter().map(String::as_str);
    let in_container = anonymous_log_dirs(facts).into_iter().map(|(dir, _)| dir);
    let lost = on_node
        .filter(|dir| anonymous_volume(dir).is_some())
        .chain(in_container)
        .next();
    Some(Finding {
        severity: if lost.is_some() {
            Severity::Refusal
        } else {
            Severity::Warning
        },
        is_of_clients: false,
        kind: super::FindingKind::Other,
        node: Some(node.name.clone()),
        message: match lost {
            Some(dir) => format!("{message}, and the volume with {dir} in it"),
            None => format!("{message}: it cannot be put back if the new one does not come up"),
        },
        hint: lost.map(|dir| {
            format!("copy {dir} to a directory or a named volume first; `docker volume ls` shows the volumes")
        }),
    })
}

fn unit(node: Member<'_>, container: &ContainerFacts, found: Option<&UnitFacts>) -> Option<(String, String)> {
    if node.unit().is_some() || !node.runner().is_container() {
        return None;
    }
    let way_out = |unit: &str| {
        format!(
            "set unit = {unit:?} for this node in kbo.toml: kbo then stops and starts it through systemctl (not with transport = \"docker\")"
        )
    };
    let Some(unit) = found else {
        // Podman names the unit, but systemd could not be asked about it.
        let unit = label(container, "PODMAN_SYSTEMD_UNIT")?;
        return Some((
            format!(
                "the container {} belongs to the systemd unit {unit}, which may start it again",
                node.container()
            ),
            way_out(unit),
        ));
    };
    let meddles = meddling(unit)?;
    Some((
        format!(
            "the systemd unit {} runs the container {} and {meddles}",
            unit.name,
            node.container()
        ),
        way_out(&unit.name),
    ))
}

/// What a unit would do after somebody else has stopped its container; `None` if nothing.
fn meddling(unit: &UnitFacts) -> Option<String> {
    // A one-shot unit has started the container and has no further influence.
    if !unit.active || unit.kind == "oneshot" {
        return None;
    }
    let is_success = unit.success.iter().any(|status| status == TERMINATED);
    let restarts = match unit.restart.as_str() {
        "always" => true,
        "on-failure" => !is_success,
        "on-success" => is_success,
        _ => false,
    };
    if restarts {
        return Some(format!("would start it again (Restart={})", unit.restart));
    }
    let touches = unit.on_stop.iter().find(|command| {
        let words = || command.split(|c: char| c.is_whitespace() || c == ';');
        words().any(|word| matches!(word, "rm" | "stop" | "kill" | "down" | "restart" | "start" | "run"))
    })?;
    Some(format!("would act on it when it has stopped ({touches})"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_counts_where_it_would_touch_the_container_in_the_window() {
        let unit = |kind: &str, restart: &str, success: &[&str], on_stop: &[&str]| UnitFacts {
            name: "kafka.service".to_owned(),
            active: true,
            kind: kind.to_owned(),
            restart: restart.to_owned(),
            success: success.iter().map(|status| (*status).to_owned()).collect(),
            on_stop: on_stop.iter().map(|command| (*command).to_owned()).collect(),
            ..UnitFacts::default()
        };
        for (unit, meddles) in [
            (unit("simple", "always", &[], &[]), true),
            (unit("simple", "on-failure", &[], &[]), true),
            (unit("simple", "on-failure", &["143"], &[]), false),
            (unit("simple", "on-abnormal", &[], &[]), false),
            (unit("simple", "no", &[], &[]), false),
            (unit("simple", "no", &[], &["/usr/bin/docker rm -f kafka"]), true),
            (unit("simple", "no", &[], &["/usr/bin/logger kafka ended"]), false),
            (unit("oneshot", "no", &[], &["/usr/bin/docker compose down"]), false),
        ] {
            assert_eq!(meddling(&unit).is_some(), meddles, "{unit:?}");
            let idle = UnitFacts { active: false, ..unit };
            assert_eq!(meddling(&idle), None);
        }
    }
}
