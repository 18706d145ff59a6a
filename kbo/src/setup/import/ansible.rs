//! Turns an inventory into nodes: finds the Kafka hosts and their roles, and maps their variables to kbo.toml.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;

use kbo_core::config::ssh_config::{HostText, Route, way_in_arguments};
use kbo_core::flaw::Invalid;
use kbo_core::ids::NodeName;
use kbo_core::inventory::Role;

use super::companions::{self, Kind};
use super::inventory::{Host, Inventory};
use super::keys::{guess, is_beside_kafka, role_of, role_said, role_with};
use super::yaml::Value;
use super::{Assumed, ImportError, Ledger, Parts, classic, cluster, line, reasons, services, template, values};
use crate::setup::draft::{Commented, DraftAccess, DraftNode, quoted};

/// Variables that have a counterpart in kbo.toml, with all their names.
const HOST: &[&str] = &["ansible_host", "ansible_ssh_host"];
const PORT: &[&str] = &["ansible_port", "ansible_ssh_port"];
const USER: &[&str] = &["ansible_user", "ansible_ssh_user", "remote_user", "ssh_user"];
const KEY: &[&str] = &[
    "ansible_ssh_private_key_file",
    "ansible_private_key_file",
    "ansible_key_pri",
    "ssh_key_pri",
];
/// Variables with arguments for ssh, in the order in which Ansible combines them.
const ARGUMENTS: [&str; 3] = ["ansible_ssh_args", "ansible_ssh_common_args", "ansible_ssh_extra_args"];
const BECOME: &[&str] = &["ansible_become", "ansible_sudo"];
const CONTAINER: &[&str] = &["container_name", "kafka_container_name", "container", "hostname"];
const NODE_ID: &[&str] = &["node_id", "kafka_node_id", "broker_id"];
const ROLE: &[&str] = &[
    "role",
    "kafka_role",
    "node_role",
    "process_roles",
    "kafka_process_roles",
];
const CONFIG: &[&str] = &[
    "node_config_path",
    "node_config",
    "kafka_config_path",
    "kafka_config_dir",
];
/// Further directories that later versions of the tool back up on each node, with their names in kbo.toml.
const OTHER_CONFIG: &[(&str, &[&str])] = &[
    (
        "certificates",
        &[
            "node_certificates_path",
            "node_certificate_path",
            "kafka_certificates_path",
        ],
    ),
    ("credentials", &["node_credentials_path", "kafka_credentials_path"]),
    ("plugins", &["node_plugins_path", "kafka_plugins_path"]),
    ("schema_secrets", &["node_schema_secrets_path"]),
];
const DATA: &[&str] = &[
    "node_data_path",
    "node_data",
    "log_dirs",
    "kafka_log_dirs",
    "kafka_data_path",
    "kafka_data_dir",
];
const META: &[&str] = &["node_meta_path", "metadata_log_dir", "kafka_metadata_log_dir"];
const IMAGE: &[&str] = &["image", "kafka_image", "docker_image", "container_image"];

/// A host that is a Kafka node or a companion, with its variables.
pub(super) struct Member<'a> {
    pub(super) host: &'a Host,
    pub(super) role: Role,
    variables: BTreeMap<String, usize>,
}

impl Member<'_> {
    /// The value of a variable with other variables inserted; `None` if only Ansible could evaluate it.
    fn value(&self, ledger: &Ledger, key: &str) -> Option<String> {
        if key == "inventory_hostname" {
            return Some(self.host.name.clone());
        }
        let id = *self.variables.get(key)?;
        Some(ledger.settings[id].value.text()?.to_owned())
    }

    pub(super) fn resolve(&self, ledger: &Ledger, text: &str) -> Option<String> {
        template::resolve(text, &|key| self.value(ledger, key))
    }

    /// Like [`Self::resolve`], for the value of a key. Records that the inserted variables are used there.
    fn resolve_value(&self, ledger: &mut Ledger, id: usize, text: &str) -> Option<String> {
        let used: RefCell<Vec<usize>> = RefCell::new(vec![]);
        let value = template::resolve(text, &|key| {
            used.borrow_mut().extend(self.variables.get(key));
            self.value(ledger, key)
        })?;
        let key = ledger.settings[id].key.clone();
        for inner in used.into_inner() {
            let used_in = &mut ledger.settings[inner].used_in;
            if !used_in.contains(&key) {
                used_in.push(key.clone());
            }
        }
        Some(value)
    }

    /// The first of these variables that the host has.
    pub(super) fn find(&self, ledger: &Ledger, keys: &[&str]) -> Option<usize> {
        let has = |key: &&str| self.variables.get(*key).copied();
        let by_name = keys.iter().find_map(has);
        // Names of variables may also be in upper case.
        by_name
            .or_else(|| {
                let same = |name: &str| keys.iter().any(|key| key.eq_ignore_ascii_case(name));
                self.variables.iter().find(|(name, _)| same(name)).map(|(_, id)| *id)
            })
            .filter(|id| ledger.settings[*id].value != Value::Empty)
    }

    /// The value of the first of these variables. If it cannot be resolved, the host loses it, and the reason is
    /// recorded.
    fn text(&self, ledger: &mut Ledger, keys: &[&str]) -> Option<(usize, String)> {
        let (id, text) = self.text_or_reason(ledger, keys)?;
        text.map_err(|why| self.lose(ledger, id, why))
            .ok()
            .map(|text| (id, text))
    }

    pub(super) fn text_or_reason(
        &self,
        ledger: &mut Ledger,
        keys: &[&str],
    ) -> Option<(usize, Result<String, &'static str>)> {
        let id = self.find(ledger, keys)?;
        let Some(text) = ledger.settings[id].value.text().map(str::to_owned) else {
            return Some((id, Err("not a text")));
        };
        let told = match self.resolve_value(ledger, id, &text) {
            Some(text) if !text.is_empty() => Ok(text),
            Some(_) => Err("it has no value"),
            None => Err(TEMPLATE),
        };
        Some((id, told))
    }

    /// Records that this host loses a key. Other hosts may still have it.
    fn lose(&self, ledger: &mut Ledger, id: usize, why: impl Into<String>) {
        if let Value::Vault = ledger.settings[id].value {
            return ledger.leave(id, reasons::VAULT);
        }
        ledger.leave_for(id, &self.host.name, why);
    }
}

const TEMPLATE: &str = "a template that only Ansible can evaluate";

/// Creates nodes from the Kafka hosts, and records what became of each variable.
pub(super) fn map(inventory: &Inventory, ledger: &mut Ledger, parts: &mut Parts) -> Result<(), ImportError> {
    if !parts.nodes.is_empty() {
        let file = inventory.hosts.first().map_or("", |host| host.file.as_str());
        let hint = "import the files separately, each into its own kbo.toml";
        return Err(ImportError::new(file, None, "a second list of nodes", hint));
    }
    let mut neighbours = vec![];
    let members = members(inventory, ledger, &mut neighbours)?;
    for (member, role) in &members {
        let node = node(member, role.clone(), ledger, parts)?;
        parts.nodes.push(node);
    }
    for (kind, member) in &neighbours {
        companions::add(*kind, member, ledger, parts)?;
    }
    let roles = members.iter().map(|(member, _)| (None, member));
    for (taken, member) in roles.chain(neighbours.iter().map(|(kind, member)| (Some(*kind), member))) {
        let host = &member.host.name;
        let mut groups = inventory.groups_of(host);
        groups.retain(|group| Kind::of(group).is_some_and(|kind| Some(kind) != taken));
        parts.assumed.extend(groups.into_iter().map(|group| Assumed {
            key: format!("containers on {host}"),
            value: "one".to_owned(),
            why: format!(
                "the host is in the group {group} too; if that is another container, add a [[companion]] for it"
            ),
        }));
    }
    // This comes before the containers, whose mounts depend on the nodes' directories.
    classic::defaults(ledger, parts);
    let members: Vec<Member<'_>> = members.into_iter().map(|(member, _)| member).collect();
    cluster::map(&members, ledger, parts);
    images(&members, ledger, parts);
    services::map(&members, ledger, parts);
    overridden(inventory, &members, ledger);
    Ok(())
}

/// The hosts that are Kafka nodes, with their roles. `neighbours` receives those that become companions.
fn members<'a>(
    inventory: &'a Inventory,
    ledger: &mut Ledger,
    neighbours: &mut Vec<(Kind, Member<'a>)>,
) -> Result<Vec<(Member<'a>, Commented<Role>)>, ImportError> {
    let mut known = vec![];
    let mut silent = vec![];
    // A word in all names is that of the cluster.
    let names_tell = inventory.hosts.iter().any(|host| Kind::of(&host.name).is_none());
    for host in &inventory.hosts {
        let groups = inventory.groups_of(&host.name);
        let mut member = Member {
            host,
            role: Role::Combined,
            variables: inventory.variables_of(host, ledger),
        };
        let stated = carry(&member, ledger, ROLE, "node.role", |text| {
            role_said(text).ok_or("the value is neither controller nor broker".into())
        });
        let roles = || groups.iter().filter_map(|name| role_of(name));
        let guessed = role_with(roles().any(Role::is_controller), roles().any(Role::is_broker));
        let guessed = guessed.map(|role| Commented::with(role, "guessed from the group's name"));
        if let Some(role) = stated.map(Commented::plain).or(guessed) {
            member.role = role.value;
            known.push((member, role));
        } else if let Some(kind) = groups.iter().rev().find_map(|name| Kind::of(name)) {
            neighbours.push((kind, member));
        } else if let Some(group) = groups.iter().find(|name| is_beside_kafka(name)) {
            let why = format!("the host {} is not a Kafka node: it is in the group {group}", host.name);
            host.variables.iter().for_each(|id| ledger.leave(*id, why.clone()));
        } else if let Some(kind) = Kind::of(&host.name).filter(|_| names_tell) {
            neighbours.push((kind, member));
        } else {
            silent.push(member);
        }
    }
    let names: Vec<&str> = silent.iter().map(|member| member.host.name.as_str()).collect();
    let guessed = guess(&names);
    let is_alone = known.is_empty();
    for (mut member, role) in silent.into_iter().zip(guessed) {
        let host = member.host;
        let by_name = role_of(&host.name).is_some();
        match role {
            Ok(role) if is_alone || by_name => {
                member.role = role.value;
                known.push((member, role));
            }
            Err(why) if is_alone => {
                let hint =
                    "put it into a group whose name contains controller, broker or combined, or set role= for it";
                return Err(ImportError::new(&host.file, Some(host.line), why, hint));
            }
            _ => {
                let why = format!("the host {} is in no group for controllers or brokers", host.name);
                host.variables.iter().for_each(|id| ledger.leave(*id, why.clone()));
            }
        }
    }
    known.sort_by_key(|(member, _)| member.host.line);
    Ok(known)
}

fn node(
    member: &Member<'_>,
    role: Commented<Role>,
    ledger: &mut Ledger,
    parts: &mut Parts,
) -> Result<DraftNode, ImportError> {
    let (address, access, container) = whereabouts(member, "node", ledger, parts)?;
    let node_id = carry(member, ledger, NODE_ID, "node.node_id", |text| number(text, 0));
    let config = directories(member, ledger, CONFIG, "config")?.into_iter().next();
    let mut data = directories(member, ledger, DATA, "data")?;
    let meta = directories(member, ledger, META, "data (the metadata log's directory)")?;
    data.extend(meta.into_iter().filter(|dir| !data.contains(dir)).collect::<Vec<_>>());
    let other_config = other_config(member, ledger, config.as_deref(), &data)?;
    Ok(DraftNode {
        pod: None,
        service: None,
        name: member.host.name.clone(),
        role,
        host: Some(address),
        container,
        config: config.map(Commented::plain),
        other_config,
        data: Commented::plain(data),
        node_id,
        access,
    })
}

/// The address of a host, how it is reached, and its container. They go to this `table` of kbo.toml.
pub(super) fn whereabouts(
    member: &Member<'_>,
    table: &str,
    ledger: &mut Ledger,
    parts: &mut Parts,
) -> Result<(String, DraftAccess, Option<String>), ImportError> {
    let host = member.host;
    host.name.parse::<NodeName>().map_err(|error| {
        let hint = "rename the host and set its address as ansible_host";
        ImportError::new(&host.file, Some(host.line), error.to_string(), hint)
    })?;
    let (address, address_port) = address(member, table, ledger, parts)?;
    let user = carry(member, ledger, USER, "ssh.user", values::user);
    let key = carry(member, ledger, KEY, "ssh.key", |key| Ok(key.to_owned()));
    let port = carry(member, ledger, PORT, "ssh.port", |text| number(text, 1)).or(address_port);
    let sudo = carry(member, ledger, BECOME, "ssh.become", |text| {
        truth(text).ok_or("neither yes nor no".into())
    });
    let jump = jump(member, ledger);
    let container = carry(member, ledger, CONTAINER, &format!("{table}.container"), |text| {
        let name = text.parse::<NodeName>();
        name.map(|_| text.to_owned())
            .map_err(|error| Invalid(format!("not a valid container name: {}", error.why)))
    });
    let access = DraftAccess {
        user,
        port,
        key,
        jump,
        r#become: sudo,
    };
    Ok((address, access, container))
}

/// Jump hosts in the arguments for ssh.
fn jump(member: &Member<'_>, ledger: &mut Ledger) -> Option<String> {
    let mut found = None;
    for key in ARGUMENTS {
        let Some((id, text)) = member.text(ledger, &[key]) else {
            continue;
        };
        match way_in_arguments(&text) {
            Some(Route::Jump(jump)) if found.is_none() => {
                let hops: Result<Vec<HostText>, _> = jump.split(',').map(|hop| hop.trim().parse()).collect();
                if hops.is_err() {
                    member.lose(ledger, id, format!("`{jump}` is not a jump host: set jump = \"[USER@]HOST[:PORT]\" under [ssh]"));
                    continue;
                }
                ledger.carry(id, "ssh.jump (the rest only concerns ssh)");
                found = Some(jump);
            }
            Some(Route::Jump(_)) => member.lose(ledger, id, "another key sets a different jump host, which takes precedence"),
            Some(Route::Command) => member.lose(
                ledger,
                id,
                "kbo does not support ProxyCommand: set the host that it goes through as jump = \"[USER@]HOST[:PORT]\" under [ssh]",
            ),
            // The general reason applies.
            None => {}
        }
    }
    found
}

/// The address of a host, and the port if it contains one.
fn address(
    member: &Member<'_>,
    table: &str,
    ledger: &mut Ledger,
    parts: &mut Parts,
) -> Result<(String, Option<u16>), ImportError> {
    let host = member.host;
    let Some((id, text)) = member.text(ledger, HOST) else {
        if let Some(id) = member.find(ledger, HOST) {
            parts.assumed.push(Assumed {
                key: format!("{table}.{}.host", host.name),
                value: host.name.clone(),
                why: format!(
                    "the host's name, because its {} cannot be resolved",
                    ledger.settings[id].key
                ),
            });
        }
        return Ok((host.name.clone(), None));
    };
    let (address, port) = values::address(&text).map_err(|why| ledger.error(id, why, values::ADDRESSES))?;
    ledger.carry(id, format!("{table}.host"));
    if port.is_some() {
        ledger.carry(id, "ssh.port");
    }
    Ok((address, port))
}

/// Carries a variable over to the key `to`, if `parse` accepts its value.
pub(super) fn carry<T>(
    member: &Member<'_>,
    ledger: &mut Ledger,
    keys: &[&str],
    to: &str,
    parse: impl Fn(&str) -> Result<T, Invalid>,
) -> Option<T> {
    let (id, text) = member.text(ledger, keys)?;
    let value = parse(&text).map_err(|why| member.lose(ledger, id, why)).ok()?;
    ledger.carry(id, to);
    Some(value)
}

pub(super) fn number<T: std::str::FromStr + PartialOrd>(text: &str, least: T) -> Result<T, Invalid> {
    let number = text.parse().ok().filter(|number| *number >= least);
    number.ok_or_else(|| Invalid(format!("`{text}` is not a valid number")))
}

pub(crate) fn truth(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "1" | "y" => Some(true),
        "false" | "no" | "off" | "0" | "n" => Some(false),
        _ => None,
    }
}

/// The directories in a variable: one, several separated by commas, or a list.
fn directories(member: &Member<'_>, ledger: &mut Ledger, keys: &[&str], to: &str) -> Result<Vec<String>, ImportError> {
    let Some(id) = member.find(ledger, keys) else {
        return Ok(vec![]);
    };
    let mut directories = vec![];
    for text in ledger.settings[id].value.texts(std::iter::once) {
        let Some(text) = member.resolve_value(ledger, id, &text) else {
            member.lose(ledger, id, TEMPLATE);
            return Ok(vec![]);
        };
        let paths = values::directories(&text);
        directories.extend(paths.map_err(|why| ledger.error(id, why, "use a path such as /data/cluster/data"))?);
    }
    if directories.is_empty() {
        member.lose(ledger, id, "it contains no directory");
    } else {
        ledger.carry(id, to);
    }
    Ok(directories)
}

/// Directories for certificates, credentials and plugins. An inventory sets such paths for all hosts, including those
/// whose containers do not use them.
fn other_config(
    member: &Member<'_>,
    ledger: &mut Ledger,
    config: Option<&str>,
    data: &[String],
) -> Result<BTreeMap<String, String>, ImportError> {
    let volumes = services::volumes(member, ledger, |role| role_said(role) == Some(member.role));
    let mut others: BTreeMap<String, String> = BTreeMap::new();
    for (name, keys) in OTHER_CONFIG {
        let Some(id) = member.find(ledger, keys) else { continue };
        let before = ledger.settings[id].fate.clone();
        let Some(path) = directories(member, ledger, keys, "config")?.into_iter().next() else {
            continue;
        };
        let known = config
            .into_iter()
            .chain(data.iter().chain(others.values()).map(String::as_str));
        let within = |inner: &str, outer: &str| Path::new(inner).starts_with(outer);
        let clash = known.clone().find(|other| within(&path, other) || within(other, &path));
        let is_mounted = volumes.as_ref().is_none_or(|volumes| {
            volumes
                .iter()
                .any(|(source, _)| within(source, &path) || within(&path, source))
        });
        let why = match clash {
            Some(other) => {
                format!("{path} and {other} overlap: it is backed up with the other directory, or not at all")
            }
            None if !is_mounted => "its container does not mount it".to_owned(),
            None => {
                others.insert((*name).to_owned(), path);
                continue;
            }
        };
        ledger.settings[id].fate = before;
        member.lose(ledger, id, why);
    }
    Ok(others)
}

/// The images set by variables: one for all nodes, or one for each role.
fn images(members: &[Member<'_>], ledger: &mut Ledger, parts: &mut Parts) {
    let mut images: Vec<(Role, usize, String)> = vec![];
    for member in members {
        if let Some((id, text)) = member.text(ledger, IMAGE) {
            let node = parts.nodes.iter().find(|node| node.name == member.host.name);
            if node.is_some_and(|node| node.data.value.len() > 1) {
                member.lose(ledger, id, classic::NO_MOUNTS);
                parts.images_differ = true;
                continue;
            }
            match values::image(&text) {
                Ok(image) => images.push((member.role, id, image)),
                Err(why) => member.lose(ledger, id, why),
            }
        }
    }
    let Some((_, _, first)) = images.first().cloned() else {
        return;
    };
    if images.len() == members.len() && images.iter().all(|(.., image)| *image == first) {
        images
            .iter()
            .for_each(|(_, id, _)| ledger.carry(*id, "defaults.container.image"));
        parts
            .containers
            .push(("defaults.container".to_owned(), vec![line("image", quoted(&first))]));
        return;
    }
    for role in [Role::Controller, Role::Combined, Role::Broker] {
        let of_role: Vec<_> = images.iter().filter(|(of, ..)| *of == role).collect();
        let Some((.., image)) = of_role.first() else { continue };
        let is_same = of_role.iter().all(|(.., other)| other == image);
        parts.images_differ |= !is_same;
        for (_, id, _) in &of_role {
            match is_same {
                true => ledger.carry(*id, format!("defaults.{role}.container.image")),
                false => ledger.leave(*id, "nodes of one role have different images: set them for each node"),
            }
        }
        if is_same {
            let table = format!("defaults.{role}.container");
            parts.containers.push((table, vec![line("image", quoted(image))]));
        }
    }
}

/// Records variables that are overridden by a more specific one on every node.
fn overridden(inventory: &Inventory, members: &[Member<'_>], ledger: &mut Ledger) {
    for group in inventory.groups.values() {
        for id in &group.variables {
            let setting = &ledger.settings[*id];
            let others: Vec<usize> = members
                .iter()
                .filter_map(|member| member.variables.get(&setting.key).copied())
                .collect();
            let counts = others.iter().any(|other| other == id);
            if let Some(other) = others.first().filter(|_| !counts) {
                let other = &ledger.settings[*other];
                let why = format!("overridden by {}, line {}", other.file, other.line);
                ledger.leave(*id, why);
            }
        }
    }
}
