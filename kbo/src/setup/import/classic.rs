//! `config.ini`, the configuration of the Bash tool.

use kbo_core::ids::NodeName;
use kbo_core::inventory::Role;

use super::companions::Kind;
use super::ini::{self, IniLine};
use super::keys::guess;
use super::yaml::Value;
use super::{Assumed, ImportError, Ledger, Parts, SECTIONS, Source, line, values};
use crate::setup::draft::{Commented, DraftCompanion, DraftNode, quoted};

/// Keys without a counterpart in kbo.toml, with the reason.
const USELESS: &[(&str, &str)] = &[
    (
        "general.PID_FILE",
        "the lock is in the store and is released with its process",
    ),
    (
        "general.LOG_LEVEL",
        "set for each call with -v, -vv or -q; log.file contains everything",
    ),
    (
        "general.INVENTORY",
        "import the inventory as well: add its folder after this file",
    ),
    (
        "general.ANSIBLE_ATTEMPTS",
        "kbo does not need Ansible; ssh.retries sets the number of further connection attempts",
    ),
    (
        "ssh.SSH_KEY_PUB",
        "it is stored beside the private key or derived from it",
    ),
    ("storage.STORAGE_TEMP", "backups need no temporary copy"),
    ("cluster.NODE_TEMP", "archives need no space on the node's disk"),
    ("order.shutdown", "it is always the reverse of the start order"),
];

/// A value for all nodes, with the index of its key.
type ForAll<T> = Option<(usize, T)>;

/// Values that the file sets for all nodes.
#[derive(Default)]
pub(super) struct Defaults {
    user: ForAll<String>,
    key: ForAll<String>,
    config: ForAll<String>,
    data: ForAll<Vec<String>>,
    image: ForAll<String>,
    /// Whether the file lists the nodes. If so, they are those of the Bash tool.
    names_nodes: bool,
}

#[derive(Default)]
struct Read {
    defaults: Defaults,
    nodes: Vec<(usize, String, String, Option<u16>)>,
}

/// Reads the file, and records what became of each key.
pub(super) fn read(source: &Source, ledger: &mut Ledger, parts: &mut Parts) -> Result<(), ImportError> {
    let ids = settings(source, ledger)?;
    let mut read = Read::default();
    for (at, id) in ids.iter().copied().enumerate() {
        let setting = ledger.settings[id].clone();
        let same = |other: &&usize| {
            let other = &ledger.settings[**other];
            (&other.place, &other.key) == (&setting.place, &setting.key)
        };
        if let Some(later) = ids[at + 1..].iter().find(same).copied() {
            let again = ledger.settings[later].line;
            if setting.place == "[nodes]" {
                let why = format!("the node {} is defined again on line {again}", setting.key);
                return Err(ledger.error(id, why, "define each node only once"));
            }
            ledger.leave(id, format!("set again on line {again}, which takes precedence"));
            continue;
        }
        let text = setting.value.text().unwrap_or_default().to_owned();
        take(ledger, parts, &mut read, id, &text)?;
    }
    nodes(source, ledger, parts, read)
}

/// Reads the settings of the file into the ledger.
fn settings(source: &Source, ledger: &mut Ledger) -> Result<Vec<usize>, ImportError> {
    let lines = ini::lines(&source.text).map_err(|error| ImportError::unreadable(&source.name, error))?;
    let mut section = None;
    let mut ids = vec![];
    for (number, content) in lines {
        match content {
            IniLine::Section(name) => {
                let small = name.to_ascii_lowercase();
                if name != small && SECTIONS.contains(&small.as_str()) {
                    let why = format!("there is no section [{name}]: section names are in lower case");
                    let hint = format!("write [{small}]");
                    return Err(ImportError::new(&source.name, Some(number), why, hint));
                }
                section = Some(name);
            }
            IniLine::Text(text) => {
                let Some((key, value)) = ini::setting(text) else {
                    // Do not show the line: it may contain a secret.
                    let why = "this line is not KEY=VALUE";
                    let hint = "use KEY=VALUE without spaces in the key, or comment the line out with #";
                    return Err(ImportError::new(&source.name, Some(number), why, hint));
                };
                let Some(section) = section else {
                    let hint = format!(
                        "write one of {} above it",
                        SECTIONS.map(|name| format!("[{name}]")).join(", ")
                    );
                    let why = format!("{key} is in no section");
                    return Err(ImportError::new(&source.name, Some(number), why, hint));
                };
                ids.push(ledger.add(source, number, &format!("[{section}]"), key, Value::Text(value)));
            }
        }
    }
    Ok(ids)
}

fn take(ledger: &mut Ledger, parts: &mut Parts, read: &mut Read, id: usize, text: &str) -> Result<(), ImportError> {
    let setting = &ledger.settings[id];
    let section = setting.place.trim_matches(['[', ']']).to_owned();
    let key = setting.key.clone();
    let name = format!("{section}.{key}");
    if let Some((_, why)) = USELESS.iter().find(|(useless, _)| *useless == name) {
        ledger.leave(id, *why);
        return Ok(());
    }
    if text.is_empty() {
        if section == "nodes" {
            return Err(ledger.error(id, format!("the node {key} has no address"), "write NAME=ADDRESS"));
        }
        ledger.leave(id, "it has no value");
        return Ok(());
    }
    let number = text.parse::<u32>().ok();
    match name.as_str() {
        "general.LOG_FILE" => ledger.once(&mut parts.log_file, id, values::file(text), "log.file"),
        "ssh.SSH_KEY_PRI" => read.defaults.key = Some((id, text.to_owned())),
        "ssh.SSH_USER" => match values::user(text) {
            Ok(user) => read.defaults.user = Some((id, user)),
            Err(why) => ledger.leave(id, why),
        },
        "storage.STORAGE_COLD" => ledger.once(&mut parts.cold, id, values::directory(text), "storage.cold"),
        "storage.STORAGE_RETENTION_POLICY" => match number.filter(|days| *days > 0) {
            Some(_) if !parts.retention.is_empty() => {
                ledger.leave(id, "another key sets the retention, which takes precedence");
            }
            Some(days) => {
                parts.retention.push((String::new(), days));
                ledger.carry(id, "retention.days");
            }
            None => ledger.leave(id, "not a number of days of at least 1; kbo uses its default of 30"),
        },
        "storage.STORAGE_WARN_LOW" => match values::percent(text) {
            Some(percent) => ledger.once(
                &mut parts.warn_free_percent,
                id,
                Ok(percent),
                "storage.warn_free_percent",
            ),
            None => ledger.leave(id, "not a percentage from 0 to 100; kbo uses its default of 20"),
        },
        "cluster.IMAGE" => match values::image(text) {
            Ok(image) => read.defaults.image = Some((id, image)),
            Err(why) => ledger.leave(id, why),
        },
        "cluster.CLUSTER_ID" => ledger.once(&mut parts.id, id, values::cluster_id(text), "cluster.id"),
        "cluster.NODE_CONFIG" => {
            let path = values::directory(text).map_err(|why| no_directory(ledger, id, &why.0))?;
            read.defaults.config = Some((id, path));
        }
        "cluster.NODE_DATA" => {
            let paths = values::directories(text).map_err(|why| no_directory(ledger, id, &why.0))?;
            match paths.is_empty() {
                true => ledger.leave(id, "it contains no directory"),
                false => read.defaults.data = Some((id, paths)),
            }
        }
        "order.startup" => {
            let names = text.split(',').map(|name| name.trim().to_owned());
            let names: Vec<String> = names.filter(|name| !name.is_empty()).collect();
            parts.start_order(ledger, id, names);
        }
        _ if section == "nodes" => {
            key.parse::<NodeName>()
                .map_err(|error| ledger.error(id, error.to_string(), "give the node another name"))?;
            let (host, port) = values::address(text).map_err(|why| ledger.error(id, why, values::ADDRESSES))?;
            read.nodes.push((id, key, host, port));
        }
        _ if !SECTIONS.contains(&section.as_str()) => {
            ledger.leave(id, format!("kbo does not know the section [{section}]"));
        }
        _ => ledger.leave(id, "kbo has no such setting"),
    }
    Ok(())
}

fn no_directory(ledger: &Ledger, id: usize, why: &str) -> ImportError {
    let why = format!("{}: {why}", ledger.settings[id].key);
    ledger.error(id, why, "use a path such as /data/cluster/data")
}

fn nodes(source: &Source, ledger: &mut Ledger, parts: &mut Parts, mut read: Read) -> Result<(), ImportError> {
    // The config.ini of later versions has no nodes; they are in the inventory.
    if !read.nodes.is_empty() && !parts.nodes.is_empty() {
        let hint = "import the files separately, each into its own kbo.toml";
        return Err(ImportError::new(&source.name, None, "a second list of nodes", hint));
    }
    // A word in all names is that of the cluster.
    let names_tell = read.nodes.iter().any(|(_, name, ..)| Kind::of(name).is_none());
    read.nodes.retain(|(id, name, host, port)| {
        let port_too = if port.is_some() { ", port" } else { "" };
        let Some(kind) = Kind::of(name).filter(|_| names_tell) else {
            ledger.carry(*id, format!("node {name}: name, role, host{port_too}"));
            return true;
        };
        ledger.carry(
            *id,
            format!("companion {name}: name, host{port_too} (no directories: name them as `data`)"),
        );
        let mut companion = DraftCompanion::default();
        (companion.name, companion.host, companion.access.port) = (name.clone(), Some(host.clone()), *port);
        parts.companions.push((kind, companion));
        false
    });
    let names: Vec<&str> = read.nodes.iter().map(|(_, name, ..)| name.as_str()).collect();
    let roles = guess(&names);
    for ((id, name, host, port), role) in read.nodes.iter().zip(roles) {
        let role = role.map_err(|why| ledger.error(*id, why, "use a name that contains controller or broker"))?;
        let mut node = DraftNode::new(name, role, Vec::<String>::new());
        node.host = Some(host.clone());
        node.access.port = *port;
        parts.nodes.push(node);
    }
    read.defaults.names_nodes = !read.nodes.is_empty();
    parts.defaults.push(read.defaults);
    Ok(())
}

/// Why a value for all nodes does not apply to some or all of them.
const SAID: &str = "the inventory sets this, which takes precedence";

/// Gives nodes the values that they do not set themselves, once all nodes are known.
pub(super) fn defaults(ledger: &mut Ledger, parts: &mut Parts) {
    for Defaults {
        user,
        key,
        config,
        data,
        ..
    } in &parts.defaults
    {
        for (_, companion) in &mut parts.companions {
            let access = &mut companion.access;
            for (said, place, to) in [(user, &mut access.user, "ssh.user"), (key, &mut access.key, "ssh.key")] {
                if let Some((id, value)) = said.as_ref().filter(|_| place.is_none()) {
                    *place = Some(value.clone());
                    ledger.carry(*id, to);
                }
            }
        }
        let nodes = &mut parts.nodes;
        for_all(ledger, nodes, user, "ssh.user", |node| &mut node.access.user);
        for_all(ledger, nodes, key, "ssh.key", |node| &mut node.access.key);
        let config = config.clone().map(|(id, path)| (id, Commented::plain(path)));
        for_all(ledger, nodes, &config, "defaults.config", |node| &mut node.config);
        let Some((id, data)) = data else { continue };
        for node in nodes {
            match node.data.value.is_empty() {
                true => {
                    node.data = Commented::plain(data.clone());
                    ledger.carry(*id, "defaults.data");
                }
                false => ledger.leave_for(*id, &node.name, SAID),
            }
        }
    }
}

fn for_all<T: Clone>(
    ledger: &mut Ledger,
    nodes: &mut [DraftNode],
    said: &ForAll<T>,
    to: &str,
    place: impl Fn(&mut DraftNode) -> &mut Option<T>,
) {
    let Some((id, value)) = said else { return };
    for node in nodes {
        let place = place(node);
        if place.is_none() {
            *place = Some(value.clone());
            ledger.carry(*id, to);
        } else {
            ledger.leave_for(*id, &node.name, SAID);
        }
    }
}

/// With several log dirs, kbo.toml has to define their mounts before an image is of any use.
pub(super) const NO_MOUNTS: &str =
    "with several data directories define image and data_mount under `[defaults.container]` (docs/containers.md)";

/// The images for all nodes or for one role. Images in the inventory take precedence.
pub(super) fn images(ledger: &mut Ledger, parts: &mut Parts) {
    for defaults in std::mem::take(&mut parts.defaults) {
        let Some((id, image)) = defaults.image else { continue };
        let has = |table: &str| parts.containers.iter().any(|(known, _)| known == table);
        let mut has_own = vec![];
        let mut has_none = false;
        for role in [Role::Controller, Role::Combined, Role::Broker] {
            if parts.nodes.iter().any(|node| node.role.value == role) {
                match has(&format!("defaults.{role}.container")) {
                    true => has_own.push(role),
                    false => has_none = true,
                }
            }
        }
        if has("defaults.container") || parts.images_differ || !has_none {
            ledger.leave(id, SAID);
            continue;
        }
        if parts
            .nodes
            .iter()
            .any(|node| node.data.value.len() > 1 && !has_own.contains(&node.role.value))
        {
            ledger.leave(id, NO_MOUNTS);
            continue;
        }
        ledger.carry(id, "defaults.container.image");
        for role in has_own {
            ledger.leave_for(id, &format!("role {role}"), SAID);
        }
        if defaults.names_nodes {
            container(parts, &image);
        } else {
            let lines = vec![line("image", quoted(&image))];
            parts.containers.push(("defaults.container".to_owned(), lines));
        }
    }
}

/// Settings of the containers that are built into the Bash tool instead of being configured. Its port for JMX is not among them: it
/// has no password, and whoever reaches it controls the JVM.
fn container(parts: &mut Parts, image: &str) {
    let own = [
        ("properties", quoted("kraft.properties")),
        ("restart", quoted("always")),
    ];
    let mut lines = vec![line("image", quoted(image))];
    for (key, value) in own {
        parts.assumed.push(Assumed {
            key: format!("defaults.container.{key}"),
            value: value.clone(),
            why: "the Bash tool ran its containers this way".to_owned(),
        });
        let remark = match key {
            "restart" => "as in the Bash tool; \"unless-stopped\" is the better policy",
            _ => "as in the Bash tool",
        };
        lines.push((key.to_owned(), Commented::with(value, remark)));
    }
    parts.containers.push(("defaults.container".to_owned(), lines));
}
