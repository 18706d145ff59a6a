//! Interprets names of groups, hosts and variables.

use kbo_core::flaw::Invalid;
use kbo_core::inventory::Role;

use crate::setup::draft::Commented;

/// The role that a name suggests.
pub(super) fn role_of(name: &str) -> Option<Role> {
    let name = name.to_ascii_lowercase();
    let both = name.contains("combined") || name.contains("kraft");
    let votes = name.contains("controller") || name.contains("quorum");
    role_with(both || votes, both || name.contains("broker"))
}

/// The role of a node that votes in the quorum, serves partitions, or does both.
pub(super) fn role_with(votes: bool, serves: bool) -> Option<Role> {
    match (votes, serves) {
        (true, true) => Some(Role::Combined),
        (true, false) => Some(Role::Controller),
        (false, true) => Some(Role::Broker),
        (false, false) => None,
    }
}

/// The role in a value of `process.roles` or of a similar variable.
pub(super) fn role_said(text: &str) -> Option<Role> {
    let words: Vec<String> = text
        .split(|c: char| !c.is_ascii_alphanumeric())
        .filter(|word| !word.is_empty())
        .map(|word| word.trim_end_matches('s').to_ascii_lowercase())
        .collect();
    let has = |word: &str| words.iter().any(|known| known == word);
    role_with(has("combined") || has("controller"), has("combined") || has("broker"))
}

/// Whether the name of a group indicates something other than Kafka itself.
pub(super) fn is_beside_kafka(name: &str) -> bool {
    const BESIDE: [&str; 20] = [
        "central",
        "connect",
        "schema",
        "registry",
        "ksql",
        "zookeeper",
        "gui",
        "kpow",
        "kafbat",
        "balancer",
        "monitor",
        "prometheus",
        "grafana",
        "client",
        "backup",
        "bastion",
        "proxy",
        "exporter",
        "akhq",
        "cruise",
    ];
    let name = name.to_ascii_lowercase();
    role_of(&name).is_none() && BESIDE.iter().any(|word| name.contains(word))
}

/// Guesses roles from the names of nodes, and marks them as guessed. If some names suggest no role, they get the one
/// that the others lack.
pub(super) fn guess(names: &[&str]) -> Vec<Result<Commented<Role>, Invalid>> {
    let roles: Vec<Option<Role>> = names.iter().map(|name| role_of(name)).collect();
    let has_controller = roles.iter().flatten().any(|role| role.is_controller());
    let has_broker = roles.iter().flatten().any(|role| role.is_broker());
    let guess = |name: &&str, role: Option<Role>| match role {
        Some(role) => Ok(Commented::with(role, "guessed from the name")),
        None => match (has_controller, has_broker) {
            (false, false) => Ok(Commented::with(
                Role::Combined,
                "guessed: no name contains controller or broker",
            )),
            (true, false) => Ok(Commented::with(Role::Broker, "guessed: other names contain controller")),
            (false, true) => Ok(Commented::with(Role::Controller, "guessed: other names contain broker")),
            (true, true) => Err(format!("{name} may be a controller or a broker: its name does not say which").into()),
        },
    };
    names.iter().zip(roles).map(|(name, role)| guess(name, role)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_tell_roles_and_what_is_beside_kafka() {
        assert_eq!(role_of("kafka-controller-1"), Some(Role::Controller));
        assert_eq!(role_of("BROKERS"), Some(Role::Broker));
        assert_eq!(role_of("combined"), Some(Role::Combined));
        assert_eq!(role_of("node-1"), None);
        assert_eq!(role_said("broker,controller"), Some(Role::Combined));
        assert_eq!(role_said("controllers"), Some(Role::Controller));
        assert!(is_beside_kafka("schema_registry") && is_beside_kafka("central"));
        assert!(!is_beside_kafka("kafka") && !is_beside_kafka("connect_brokers"));
    }

    #[test]
    fn silent_names_are_what_the_others_lack() {
        let roles = |names: &[&str]| -> Vec<Option<Role>> {
            guess(names)
                .into_iter()
                .map(|role| role.ok().map(|said| said.value))
                .collect()
        };
        assert_eq!(roles(&["a", "b"]), [Some(Role::Combined), Some(Role::Combined)]);
        assert_eq!(
            roles(&["controller-1", "b"]),
            [Some(Role::Controller), Some(Role::Broker)]
        );
        assert_eq!(roles(&["controller-1", "broker-1", "x"])[2], None);
    }
}
