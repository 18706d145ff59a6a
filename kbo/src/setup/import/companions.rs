//! The older tool's nodes for Schema Registry, Connect and ksqlDB, which become companions.

use std::path::Path;

use super::ansible::{self, Member};
use super::keys::role_of;
use super::{ImportError, Ledger, Parts, services};
use crate::setup::draft::DraftCompanion;

/// The folders that the older tool archives on each node, apart from its logs. Every container mounts the first two.
const FOLDERS: [&str; 7] = [
    "data",
    "config",
    "meta",
    "certificates",
    "credentials",
    "plugins",
    "schema_secrets",
];

/// In start order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Schema,
    Connect,
    Ksql,
}

impl Kind {
    /// What the name of a group, a role or a host suggests.
    pub(super) fn of(name: &str) -> Option<Self> {
        let name = name.to_ascii_lowercase();
        let is_tool = name
            .split(['-', '_', '.'])
            .any(|word| ["ui", "gui", "cli", "exporter"].contains(&word));
        let kind = [Self::Schema, Self::Connect, Self::Ksql]
            .into_iter()
            .find(|kind| name.contains(kind.word()));
        kind.filter(|_| !is_tool && role_of(&name).is_none())
    }

    fn word(self) -> &'static str {
        match self {
            Self::Schema => "schema",
            Self::Connect => "connect",
            Self::Ksql => "ksql",
        }
    }
}

/// Adds a host of an inventory as a companion.
pub(super) fn add(kind: Kind, member: &Member<'_>, ledger: &mut Ledger, parts: &mut Parts) -> Result<(), ImportError> {
    let (host, access, container) = ansible::whereabouts(member, "companion", ledger, parts)?;
    let volumes = services::volumes(member, ledger, |role| Kind::of(role) == Some(kind));
    let nodes = parts
        .nodes
        .iter()
        .filter(|node| node.host.as_ref() == Some(&host))
        .flat_map(|node| {
            let config = node.config.iter().map(|config| &config.value);
            config.chain(node.other_config.values()).chain(&node.data.value)
        });
    let others = parts
        .companions
        .iter()
        .filter(|(_, one)| one.host.as_ref() == Some(&host));
    let taken: Vec<&String> = nodes.chain(others.flat_map(|(_, one)| &one.data)).collect();
    let mut data: Vec<String> = vec![];
    for (at, folder) in FOLDERS.iter().enumerate() {
        let found = ansible::carry(
            member,
            ledger,
            &[&format!("node_{folder}_path")],
            "companion.data",
            |text| {
                let dir = super::values::directory(text)?;
                let holds = |outer: &str| Path::new(&dir).starts_with(outer);
                if !volumes
                    .as_ref()
                    .map_or(at < 2, |volumes| volumes.iter().any(|(source, _)| holds(source)))
                {
                    return Err("its container is not known to mount it".into());
                }
                match taken
                    .iter()
                    .copied()
                    .chain(&data)
                    .find(|other| holds(other) || Path::new(other).starts_with(&dir))
                {
                    Some(other) => Err(format!("{dir} overlaps {other}, which is backed up on the same host").into()),
                    None => Ok(dir),
                }
            },
        );
        data.extend(found);
    }
    let port = format!("port_{}_rest_int", kind.word());
    let ready_port = ansible::carry(member, ledger, &[&port], "companion.ready_port", |text| {
        ansible::number(text, 1)
    });
    let name = member.host.name.clone();
    parts.companions.push((
        kind,
        DraftCompanion {
            name,
            host: Some(host),
            container,
            data,
            ready_port,
            stop_timeout_seconds: None,
            access,
        },
    ));
    Ok(())
}
