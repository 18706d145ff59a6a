//! Where the clients of a branch are, by its options.

use kbo_sandbox::branch::{Alias, BranchRequest, Network};

use super::Branching;
use crate::Error;

const KAFKAS_PORT: u16 = 9092;

impl Branching {
    /// The network of its host, and a request with its addresses. `machine` is that of the engine, unless it is this one.
    pub(super) fn addresses(&self, machine: Option<&str>) -> Result<(Network, BranchRequest), Error> {
        let is_name = |name: &str| {
            name.len() < 254
                && name.starts_with(|c: char| c.is_ascii_alphanumeric())
                && name.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c))
        };
        if let Some(name) = self.hostname.as_ref().filter(|name| !is_name(name)) {
            return Err(Error::usage(format!("{name:?} is no host name"))
                .hint("use letters, digits, dots and hyphens; the port goes into --port"));
        }
        let mut wanted = BranchRequest {
            hostname: self.hostname.clone(),
            port: self.port.filter(|port| *port != 0),
            ..BranchRequest::default()
        };
        if let Some(network) = self.network.clone() {
            match wanted.hostname.take() {
                Some(name) => wanted.alias = Some(Alias::new(network, name, wanted.port.unwrap_or(KAFKAS_PORT))),
                None if self.publish => {
                    return Err(
                        Error::usage("a published branch needs a name on its network").hint("add --hostname kafka")
                    );
                }
                None => return Ok((Network::Named(network), wanted)),
            }
        }
        if self.publish {
            wanted.hostname = wanted.hostname.or(machine.map(str::to_owned));
            return Ok((Network::Published, wanted));
        }
        match machine {
            Some(machine) => Err(Error::usage(format!(
                "the engine is on {machine}, where a branch would listen only on 127.0.0.1"
            ))
            .hint("add --publish, with which everybody who reaches that machine can use the branch")),
            None => Ok((Network::Loopback, wanted)),
        }
    }
}

#[test]
fn nothing_is_published_unasked() {
    let mut how = Branching::default();
    assert_eq!(how.addresses(None).unwrap().0, Network::Loopback);
    assert!(
        how.addresses(Some("docker"))
            .unwrap_err()
            .hint
            .unwrap()
            .contains("--publish")
    );
    (how.network, how.hostname) = (Some("shop".into()), Some("kafka".into()));
    assert!(how.addresses(Some("docker")).is_err());
    how.publish = true;
    let (network, wanted) = how.addresses(Some("docker")).unwrap();
    assert_eq!(
        (network, wanted.hostname.unwrap(), wanted.alias.unwrap().address()),
        (Network::Published, "docker".into(), "kafka:9092".into())
    );
    how.hostname = Some("kafka:1 log.dirs=/".into());
    assert!(how.addresses(None).is_err());
}
