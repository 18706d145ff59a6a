//! An Ansible inventory in INI or YAML with its group_vars and host_vars: groups, hosts and their variables.

use std::collections::{BTreeMap, BTreeSet};

use super::ini::{self, IniLine};
use super::yaml::{self, Value};
use super::{ImportError, Ledger, Scope, Source};

#[derive(Debug, Default)]
pub(super) struct Group {
    pub(super) hosts: BTreeSet<String>,
    pub(super) children: BTreeSet<String>,
    /// Its variables, as indexes into the ledger.
    pub(super) variables: Vec<usize>,
}

#[derive(Debug)]
pub(super) struct Host {
    pub(super) name: String,
    pub(super) file: String,
    pub(super) line: usize,
    pub(super) variables: Vec<usize>,
}

#[derive(Debug, Default)]
pub(super) struct Inventory {
    pub(super) groups: BTreeMap<String, Group>,
    /// In the order in which the files name them.
    pub(super) hosts: Vec<Host>,
}

impl Inventory {
    pub(super) fn is_empty(&self) -> bool {
        self.hosts.is_empty()
    }

    fn group(&mut self, name: &str) -> &mut Group {
        self.groups.entry(name.to_owned()).or_default()
    }

    /// A host may be named several times, and collects the variables of all these places.
    fn add_host(&mut self, source: &Source, line: usize, group: &str, name: String, variables: Vec<usize>) {
        self.group(group).hosts.insert(name.clone());
        match self.hosts.iter_mut().find(|host| host.name == name) {
            Some(host) => host.variables.extend(variables),
            None => self.hosts.push(Host {
                name,
                file: source.name.clone(),
                line,
                variables,
            }),
        }
    }

    /// The groups of a host from general to specific, starting with `all`.
    pub(super) fn groups_of(&self, host: &str) -> Vec<&str> {
        let mut found: Vec<(usize, &str)> = vec![];
        let direct = self.groups.iter().filter(|(_, group)| group.hosts.contains(host));
        let mut ways: Vec<(usize, &str)> = direct.map(|(name, _)| (0, name.as_str())).collect();
        // Walk up from the host. A cycle ends when the depth exceeds the number of groups.
        while let Some((height, name)) = ways.pop() {
            if height > self.groups.len() {
                continue;
            }
            match found.iter_mut().find(|(_, known)| *known == name) {
                Some((known, _)) if *known >= height => continue,
                Some((known, _)) => *known = height,
                None => found.push((height, name)),
            }
            let parents = self.groups.iter().filter(|(_, group)| group.children.contains(name));
            ways.extend(parents.map(|(parent, _)| (height + 1, parent.as_str())));
        }
        found.retain(|(_, name)| *name != "all");
        found.sort_by_key(|(height, name)| (usize::MAX - height, *name));
        std::iter::once("all")
            .chain(found.into_iter().map(|(_, name)| name))
            .collect()
    }

    /// The variables of a host. Specific ones replace general ones.
    pub(super) fn variables_of(&self, host: &Host, ledger: &Ledger) -> BTreeMap<String, usize> {
        let groups = self.groups_of(&host.name);
        let general = groups
            .iter()
            .filter_map(|name| self.groups.get(*name))
            .flat_map(|group| &group.variables);
        general
            .chain(&host.variables)
            .map(|id| (ledger.settings[*id].key.clone(), *id))
            .collect()
    }
}

/// Reads an inventory in INI format.
pub(super) fn ini(source: &Source, ledger: &mut Ledger, inventory: &mut Inventory) -> Result<(), ImportError> {
    let wrong = |line, why: String, hint: &str| ImportError::new(&source.name, Some(line), why, hint);
    let lines = ini::lines(&source.text).map_err(|error| ImportError::unreadable(&source.name, error))?;
    let (mut name, mut kind) = ("ungrouped", "hosts");
    for (number, line) in lines {
        let text = match line {
            IniLine::Section(section) => {
                (name, kind) = section.split_once(':').unwrap_or((section, "hosts"));
                if !matches!(kind, "hosts" | "vars" | "children") {
                    let why = format!("`[{section}]` is neither a group nor the :vars or :children of one");
                    return Err(wrong(number, why, "write [group], [group:vars] or [group:children]"));
                }
                inventory.group(name);
                continue;
            }
            IniLine::Text(text) => text,
        };
        match kind {
            "vars" => {
                let (key, value) = ini::setting(text).ok_or_else(|| {
                    let hint = "use NAME=VALUE, or comment the line out with #";
                    // Do not show the line: without a name, all of it may be a secret.
                    wrong(number, "this line is not NAME=VALUE".to_owned(), hint)
                })?;
                let place = format!("[{name}:vars]");
                let id = ledger.add(source, number, &place, key, Value::Text(value));
                inventory.group(name).variables.push(id);
            }
            "children" => {
                let child = text.split_whitespace().next().unwrap_or(text);
                inventory.group(child);
                inventory.group(name).children.insert(child.to_owned());
            }
            _ => hosts(source, ledger, inventory, (number, name, text))?,
        }
    }
    Ok(())
}

/// The part of a text before `=`. The value may be a secret and is never shown.
fn shown(text: &str) -> &str {
    text.split('=').next().unwrap_or(text).trim()
}

fn hosts(
    source: &Source,
    ledger: &mut Ledger,
    inventory: &mut Inventory,
    (number, group, text): (usize, &str, &str),
) -> Result<(), ImportError> {
    let wrong = |why: String| {
        let hint = "write hosts as NAME key=value key=value, and quote values with spaces";
        ImportError::new(&source.name, Some(number), why, hint)
    };
    let words = ini::words(text).ok_or_else(|| wrong("a quote is not closed".to_owned()))?;
    let Some((pattern, variables)) = words.split_first() else {
        return Ok(());
    };
    if pattern.contains('=') {
        return Err(wrong(format!(
            "`{}` begins with a variable instead of a host",
            shown(pattern)
        )));
    }
    let (pattern, port) = port_of(pattern);
    for host in ini::ranges(pattern).map_err(|why| wrong(why.0))? {
        let place = format!("host {host}");
        let mut ids = vec![];
        if let Some(port) = port {
            let port = Value::Text(port.to_owned());
            ids.push(ledger.add(source, number, &place, "ansible_port", port));
        }
        for word in variables {
            let (key, value) = ini::setting(word)
                .ok_or_else(|| wrong(format!("`{}` of the host {host} is not key=value", shown(word))))?;
            ids.push(ledger.add(source, number, &place, key, Value::Text(value)));
        }
        inventory.add_host(source, number, group, host, ids);
    }
    Ok(())
}

/// Splits off the port of `host:2222`. A colon in brackets belongs to a range, and several colons to an IPv6 address.
fn port_of(pattern: &str) -> (&str, Option<&str>) {
    match pattern.rsplit_once(':') {
        Some((host, port))
            if !port.is_empty()
                && port.bytes().all(|b| b.is_ascii_digit())
                && host.matches('[').count() == host.matches(']').count()
                && !host.rsplit(']').next().unwrap_or(host).contains(':') =>
        {
            (host, Some(port))
        }
        _ => (pattern, None),
    }
}

/// Reads an inventory in YAML format.
pub(super) fn yaml(source: &Source, ledger: &mut Ledger, inventory: &mut Inventory) -> Result<(), ImportError> {
    let value = yaml::parse(&source.text).map_err(|error| ImportError::unreadable(&source.name, error))?;
    let Value::Table(groups) = value else {
        let hint = "an inventory starts with a group such as `all:`";
        return Err(ImportError::new(&source.name, None, "this YAML has no groups", hint));
    };
    for (name, line, group) in &groups {
        // Operators put anchors and notes beside the groups. Ansible ignores them, too.
        if !is_group(name, group) {
            let id = ledger.add(source, *line, "the inventory", name, group.clone());
            ledger.leave(id, "neither a group nor a host; ignored");
            continue;
        }
        self::group(source, ledger, inventory, (name, *line, group))?;
    }
    Ok(())
}

/// Whether a top-level key is a group: it has hosts, children or variables, or is empty.
fn is_group(name: &str, value: &Value) -> bool {
    let is_part = |(key, ..): &(String, usize, Value)| matches!(key.as_str(), "hosts" | "children" | "vars");
    match value {
        Value::Table(parts) => name == "all" || parts.is_empty() || parts.iter().any(is_part),
        Value::Empty => true,
        _ => name == "all",
    }
}

fn group(
    source: &Source,
    ledger: &mut Ledger,
    inventory: &mut Inventory,
    (name, line, value): (&str, usize, &Value),
) -> Result<(), ImportError> {
    let wrong = |line, what: &str| {
        let hint = "a group has `hosts:`, `children:` and `vars:`, each followed by names with a colon";
        ImportError::new(&source.name, Some(line), what, hint)
    };
    inventory.group(name);
    let parts = match value {
        Value::Table(parts) => parts,
        Value::Empty => return Ok(()),
        _ => return Err(wrong(line, &format!("`{name}` is not a group"))),
    };
    for (part, line, value) in parts {
        let members = match value {
            Value::Table(members) => members.as_slice(),
            Value::Empty => &[],
            _ if matches!(part.as_str(), "hosts" | "children" | "vars") => {
                return Err(wrong(*line, &format!("`{part}` of the group {name} is not a table")));
            }
            _ => &[],
        };
        match part.as_str() {
            "children" => {
                for (child, line, value) in members {
                    group(source, ledger, inventory, (child, *line, value))?;
                    inventory.group(name).children.insert(child.clone());
                }
            }
            "vars" => {
                let ids = variables_in(source, ledger, &format!("group {name}"), members);
                inventory.group(name).variables.extend(ids);
            }
            "hosts" => {
                for (pattern, line, value) in members {
                    let variables = match value {
                        Value::Table(variables) => variables.as_slice(),
                        Value::Empty => &[],
                        _ => return Err(wrong(*line, &format!("the variables of {pattern} are not a table"))),
                    };
                    let names = ini::ranges(pattern).map_err(|why| wrong(*line, &why.0))?;
                    for host in names {
                        let ids = variables_in(source, ledger, &format!("host {host}"), variables);
                        inventory.add_host(source, *line, name, host, ids);
                    }
                }
            }
            _ => {
                let id = ledger.add(source, *line, &format!("group {name}"), part, value.clone());
                ledger.leave(id, "a group only has hosts, children and vars");
            }
        }
    }
    Ok(())
}

fn variables_in(source: &Source, ledger: &mut Ledger, place: &str, variables: &[(String, usize, Value)]) -> Vec<usize> {
    let add = |(key, line, value): &(String, usize, Value)| ledger.add(source, *line, place, key, value.clone());
    variables.iter().map(add).collect()
}

/// Reads a file from group_vars or host_vars.
pub(super) fn variables(source: &Source, ledger: &mut Ledger, inventory: &mut Inventory) -> Result<(), ImportError> {
    if source.text.starts_with("$ANSIBLE_VAULT") {
        let id = ledger.add(source, 1, "the file", "all of it", Value::Vault);
        ledger.leave(id, "encrypted by ansible-vault: kbo does not read secrets");
        return Ok(());
    }
    let value = yaml::parse(&source.text).map_err(|error| ImportError::unreadable(&source.name, error))?;
    let table = match value {
        Value::Table(table) => table,
        Value::Empty => return Ok(()),
        _ => {
            let hint = "a file of variables has one `name: value` per line";
            return Err(ImportError::new(&source.name, Some(1), "not a file of variables", hint));
        }
    };
    match &source.scope {
        Scope::Host(name) => {
            let ids = variables_in(source, ledger, &format!("host {name}"), &table);
            match inventory.hosts.iter_mut().find(|host| host.name == *name) {
                Some(host) => host.variables.extend(ids),
                None => ids
                    .into_iter()
                    .for_each(|id| ledger.leave(id, format!("the inventory has no host {name}"))),
            }
        }
        Scope::Group(name) => {
            let ids = variables_in(source, ledger, &format!("group {name}"), &table);
            if !matches!(name.as_str(), "all" | "ungrouped") && !inventory.groups.contains_key(name) {
                let why = format!("no group {name} in the inventory");
                ids.into_iter().for_each(|id| ledger.leave(id, why.clone()));
                return Ok(());
            }
            // Variables from group_vars override those in the inventory file.
            inventory.group(name).variables.extend(ids);
        }
        Scope::Main => {}
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_behind_hosts_are_no_ranges_and_no_addresses() {
        assert_eq!(port_of("h:2222"), ("h", Some("2222")));
        assert_eq!(port_of("h[1:3]"), ("h[1:3]", None));
        assert_eq!(port_of("h[1:3]:22"), ("h[1:3]", Some("22")));
        assert_eq!(port_of("fe80::1"), ("fe80::1", None));
    }
}
