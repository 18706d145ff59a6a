//! Whether a companion is ready.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use kbo_core::agent::Host;
use kbo_core::inventory::Readiness;
use kbo_core::ports::node::{ContainerState, NodeError, Probe};
use kbo_core::text::{clip, one_line};
use serde::Deserialize;
use serde_json::Value;

use crate::local::runner::exit::without_secrets;
use crate::local::runner::processes::Processes;
use crate::local::{Inspected, LocalNode};

/// Time for one run of a command, as Docker gives it to a health check.
const COMMAND: Duration = Duration::from_secs(30);

/// Characters of its output that are shown.
const SHOWN: usize = 200;

impl LocalNode {
    pub(in crate::local) async fn readiness(&self) -> Result<Probe, NodeError> {
        let found = self.inspect().await?;
        let state = found
            .as_ref()
            .map_or(ContainerState::Missing, |found| found.facts.state);
        let Some(found) = found.filter(|_| state == ContainerState::Running) else {
            return Ok(Probe::NotYet(format!(
                "the container {} is {state}",
                self.spec.container
            )));
        };
        let raw = self.runtime.raw(&self.spec.container).await?.unwrap_or_default();
        let probe = match self.companion().map(|companion| &companion.ready) {
            Some(Readiness::Port(port)) if self.listens(&found, *port).await => Probe::Ready,
            Some(Readiness::Port(port)) => Probe::NotYet(format!("nothing listens on port {port} in its container")),
            Some(Readiness::Command(command)) => self.passes(&found, "its ready_command", command).await,
            _ => {
                match health_check(&raw["Config"]) {
                    _ if is_healthy(&raw["State"]) => Probe::Ready,
                    // Docker runs the first check only after its interval, and Podman without systemd runs none.
                    Some(command) => match self.passes(&found, "its health check", &command).await {
                        Probe::Ready if is_checked_soon(&raw, Timestamp::now()) => {
                            Probe::NotYet("its engine does not report it as healthy yet".to_owned())
                        }
                        probe => probe,
                    },
                    None => Probe::Running,
                }
            }
        };
        Ok(match probe {
            Probe::NotYet(why) if is_past_its_start(&raw["State"], Timestamp::now()) => Probe::Unhealthy(why),
            probe => probe,
        })
    }

    /// A published port would prove nothing: the engine's proxy accepts connections from the start.
    async fn listens(&self, container: &Inspected, port: u16) -> bool {
        let entrance = Processes::of(&container.facts.id).entrance();
        if let Some(listens) = entrance.and_then(|entrance| entrance.listens_on(port)) {
            return listens;
        }
        let is_on_host = container.facts.definition["HostConfig"]["NetworkMode"] == "host";
        let own = container
            .addresses
            .iter()
            .copied()
            .chain(is_on_host.then_some(Ipv4Addr::LOCALHOST.into()));
        let addresses: Vec<String> = own.map(|ip| SocketAddr::new(ip, port).to_string()).collect();
        !self.reachable(&addresses).await.is_empty()
    }

    /// The command may contain a password, so it is called `what`.
    async fn passes(&self, container: &Inspected, what: &str, command: &[String]) -> Probe {
        let patience = self.companion().and_then(|companion| companion.ready_timeout);
        let limit = patience.map_or(COMMAND, |patience| patience.min(COMMAND));
        let why = match tokio::time::timeout(limit, self.runtime.exec(&self.spec.container, command)).await {
            Ok(Ok((0, _))) => return Probe::Ready,
            Ok(Ok((code, said))) => match said.trim().lines().next_back() {
                Some(last) => format!("{what} ends with exit code {code}: {last}"),
                None => format!("{what} ends with exit code {code}"),
            },
            Ok(Err(error)) => format!("{what} cannot be run: {error}"),
            Err(_) => format!("{what} did not end within {} s", limit.as_secs()),
        };
        let variables = container
            .env
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()));
        Probe::NotYet(clip(&one_line(&without_secrets(why, variables)), SHOWN).into_owned())
    }
}

/// The engine's verdict, unless it is from before the container's last start.
fn is_healthy(state: &Value) -> bool {
    let (started, checked) = times(state);
    state["Health"]["Status"] == "healthy" && (checked.is_none() || checked >= started)
}

/// Whether a container that is not ready cannot be excused as starting. The engine knows the `start_period` of a health check.
fn is_past_its_start(state: &Value, now: Timestamp) -> bool {
    match state["Health"]["Status"].as_str() {
        Some("unhealthy") => true,
        Some("starting") => false,
        _ => times(state)
            .0
            .is_some_and(|started| now.duration_since(started) > SignedDuration::from_mins(1)),
    }
}

/// Whether the engine checks often, and has lately. Then its verdict is worth the wait: scripts and Compose go by it.
fn is_checked_soon(raw: &Value, now: Timestamp) -> bool {
    const SOON: SignedDuration = SignedDuration::from_secs(5);
    let interval = SignedDuration::from_nanos(raw["Config"]["Healthcheck"]["Interval"].as_i64().unwrap_or(0));
    let (started, checked) = times(&raw["State"]);
    let is_due = |last| now.duration_since(last).abs() < interval + SOON;
    interval.is_positive() && interval <= SOON && started.max(checked).is_some_and(is_due)
}

/// When the container was last started, and last checked.
fn times(state: &Value) -> (Option<Timestamp>, Option<Timestamp>) {
    let time = |time: &Value| time.as_str()?.parse().ok();
    let checked = state["Health"]["Log"]
        .as_array()
        .and_then(|log| time(&log.last()?["Start"]));
    (time(&state["StartedAt"]), checked)
}

/// The command of a container's health check.
fn health_check(config: &Value) -> Option<Vec<String>> {
    let words = |list: &Value| Vec::<String>::deserialize(list).ok().filter(|words| !words.is_empty());
    let test = words(&config["Healthcheck"]["Test"])?;
    let shell = words(&config["Shell"]).unwrap_or_else(|| vec!["/bin/sh".to_owned(), "-c".to_owned()]);
    match test[0].as_str() {
        "CMD" => Some(test[1..].to_vec()),
        "CMD-SHELL" => Some([&shell[..], &test[1..]].concat()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_that_may_still_be_starting_is_not_unhealthy() {
        for (status, age, is_past) in [
            ("unhealthy", 5, true),
            ("starting", 90, false),
            ("", 5, false),
            ("", 90, true),
        ] {
            let state = serde_json::json!({ "StartedAt": Timestamp::UNIX_EPOCH, "Health": { "Status": status } });
            assert_eq!(
                is_past_its_start(&state, Timestamp::from_second(age).unwrap()),
                is_past,
                "{status} {age}"
            );
        }
    }

    #[test]
    fn an_old_verdict_does_not_count_and_a_new_one_is_awaited_only_if_it_is_near() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let raw = |interval: i64, checked| {
            serde_json::json!({
                "Config": { "Healthcheck": { "Interval": interval * 1_000_000_000 } },
                "State": { "StartedAt": at(100), "Health": { "Status": "healthy", "Log": [{ "Start": at(checked) }] } },
            })
        };
        assert!(is_healthy(&raw(2, 101)["State"]) && !is_healthy(&raw(2, 99)["State"]));
        for (interval, checked, now, waits) in [
            (2, 0, 101, true),
            (2, 0, 120, false),
            (2, 119, 120, true),
            (30, 0, 101, false),
            (0, 0, 101, false),
        ] {
            assert_eq!(
                is_checked_soon(&raw(interval, checked), at(now)),
                waits,
                "{interval} {checked} {now}"
            );
        }
    }
}
