//! Keeps runs from harming a cluster's records and clients, as far as that takes more than the orchestrator has: other connections, the
//! files of a Compose project, and the clients' own way to Kafka.

use std::collections::BTreeSet;
use std::io::{ErrorKind, Read};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use futures_util::future::join_all;
use kbo_core::config::{Access, Config};
use kbo_core::ids::NodeName;
use kbo_core::plan::{Mode, Step};
use kbo_core::ports::node::NodeFacts;
use kbo_core::ports::store::StoreLock;
use kbo_core::preflight::{Finding, FindingKind, Severity};
use kbo_core::run::report::{Outcome, Report};

use crate::setup::discovery::compose_hooks;
use crate::{Cluster, Plan};

/// An address that takes longer before a run is not watched. Every run that restarts nodes may wait so long.
const GLANCE: Duration = Duration::from_millis(300);
/// The time that such an address gets after the run.
const PATIENCE: Duration = Duration::from_secs(5);
/// A proxy accepts every connection, and closes it within this time if nothing listens behind it.
const HELD: Duration = Duration::from_millis(30);

impl Cluster {
    /// Executes a plan, with the connections for the instant backup that it may begin with.
    pub(crate) async fn execute(&self, plan: Plan, lock: &dyn StoreLock) -> Report {
        let orchestrator = self.orchestrator_of(&plan);
        let freezing = (plan.steps().saves_ahead())
            .then(|| self.connected_for(Mode::Instant, self.orchestrator_with(&[])).ok())
            .flatten();
        let addresses = Box::pin(Addresses::before(&plan)).await;
        let mut report = orchestrator
            .execute_under(plan.prepared, Some(lock), freezing.as_ref().unwrap_or(&orchestrator))
            .await;
        Box::pin(addresses.after(&mut report)).await;
        report
    }
}

impl Plan {
    /// For the first start of a clone, whose records are all in a backup.
    pub(crate) fn without_safeguard(mut self) -> Self {
        self.prepared.plan.waive_safeguard();
        self.prepared
            .findings
            .retain(|finding| finding.kind != FindingKind::DoubtfulRestart);
        self
    }

    /// The nodes and companions for which the plan has such a step.
    fn members_with(&self, is_it: fn(&Step) -> bool) -> impl Iterator<Item = (&NodeName, &NodeFacts)> {
        let facts = &self.prepared.facts;
        let reached = facts.nodes.iter().chain(&facts.companions);
        let has = move |name: &NodeName| {
            self.prepared
                .plan
                .steps()
                .any(|step| is_it(step) && step.node() == Some(name))
        };
        reached.filter_map(move |(name, facts)| Some((name, facts.as_ref().ok().filter(|_| has(name))?)))
    }

    /// Compose's client runs a service's hooks, and no engine knows of them.
    pub(crate) fn warn_of_compose_hooks(&mut self, config: &Config) {
        let mut findings = vec![];
        for (name, facts) in self.members_with(|step| matches!(step, Step::Stop { .. } | Step::Start { .. })) {
            let is_here = !matches!(config.access.get(name), Some(Access::Ssh(_)));
            let Some(container) = facts.container.iter().flatten().find(|_| is_here) else {
                continue;
            };
            let hooks = compose_hooks(&container.definition["Config"]["Labels"]);
            if !hooks.is_empty() {
                let text = format!(
                    "its service has {}, which only Compose runs: kbo's stops and starts skip that",
                    hooks.join(" and ")
                );
                findings.push(
                    Finding::warning(text)
                        .on(name)
                        .hint("if it needs that, move it into the service's command"),
                );
            }
        }
        let at = self
            .findings()
            .partition_point(|finding| finding.severity > Severity::Note);
        self.prepared.findings.splice(at..at, findings);
    }
}

/// The advertised addresses of the nodes that a run restarts, as far as they work from this machine.
struct Addresses(Vec<(NodeName, (String, u16))>);

impl Addresses {
    async fn before(plan: &Plan) -> Self {
        let stopped = BTreeSet::from_iter(
            plan.members_with(|step| matches!(step, Step::Stop { .. }))
                .map(|(name, _)| name),
        );
        let mut all = vec![];
        for (name, facts) in plan.members_with(|step| matches!(step, Step::Start { .. })) {
            let setups = facts
                .kafka
                .iter()
                .flatten()
                .filter(|_| stopped.contains(name) && !plan.is_refused());
            all.extend(
                setups
                    .flat_map(|setup| &setup.advertised)
                    .map(|address| (name.clone(), address.clone())),
            );
        }
        let works = join_all(
            all.iter()
                .map(|(_, address)| works_within(address.clone(), GLANCE, 1))
                .collect::<Vec<_>>(),
        )
        .await;
        Self(
            all.into_iter()
                .zip(works)
                .filter_map(|(one, works)| works.then_some(one))
                .collect(),
        )
    }

    /// Adds those that no longer work to the report.
    async fn after(self, report: &mut Report) {
        if !matches!(
            report.outcome,
            Outcome::Done | Outcome::Attention | Outcome::Damaged | Outcome::Failed
        ) {
            return;
        }
        let asked = self
            .0
            .iter()
            .map(|(_, address)| works_within(address.clone(), PATIENCE, 10));
        let works = join_all(asked.collect::<Vec<_>>()).await;
        for ((name, (host, port)), _) in self.0.iter().zip(works).filter(|(_, works)| !works) {
            let text = format!(
                "clients on this machine reached {name} at {host}:{port} before this run, and no longer do: compare its advertised.listeners with its ports and its address"
            );
            report.add_to_verdict(&format!("; NEEDS ATTENTION: {text}"));
            report.attention.push(text);
            if report.outcome == Outcome::Done {
                report.outcome = Outcome::Attention;
            }
        }
    }
}

/// Whether one of some attempts finds a server at the address. Nothing is sent, so this works with TLS and SASL too.
async fn works_within(address: (String, u16), limit: Duration, attempts: u32) -> bool {
    let (told, answer) = tokio::sync::oneshot::channel();
    let attempt = move || {
        let mut places = address.to_socket_addrs().into_iter().flatten();
        places.any(|place| {
            let held = TcpStream::connect_timeout(&place, limit).and_then(|mut stream| {
                stream.set_read_timeout(Some(HELD))?;
                Ok(stream
                    .read(&mut [0])
                    .is_err_and(|error| error.kind() == ErrorKind::WouldBlock))
            });
            held.unwrap_or(false)
        })
    };
    // The search for a name cannot be cancelled, and a runtime would wait for its own threads.
    let _ = std::thread::Builder::new().spawn(move || {
        let pause = |number| {
            std::thread::sleep(if number == 0 {
                Duration::ZERO
            } else {
                limit / (2 * attempts)
            })
        };
        told.send((0..attempts).map(pause).any(|()| attempt()))
    });
    matches!(tokio::time::timeout(limit, answer).await, Ok(Ok(true)))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn an_address_works_while_something_listens_there() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = ("127.0.0.1".to_owned(), listener.local_addr().unwrap().port());
        assert!(works_within(address, Duration::from_secs(60), 1).await);
        // No server can have this port.
        assert!(!works_within(("127.0.0.1".to_owned(), 0), Duration::from_secs(60), 1).await);
    }
}
