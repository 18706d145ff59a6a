//! `kafka_services`: a list of container definitions, one for each role, as in inventories of later versions.

use std::path::Path;

use kbo_core::container::Volume;

use super::ansible::Member;
use super::keys::role_said;
use super::yaml::Value;
use super::{Ledger, Parts, line};
use crate::setup::draft::{Line, list, one_or_many, quoted};

pub(super) fn map(members: &[Member<'_>], ledger: &mut Ledger, parts: &mut Parts) {
    let lists = ledger.settings.iter().enumerate();
    let lists: Vec<usize> = lists
        .filter(|(_, setting)| setting.key == "kafka_services" && setting.fate.is_none())
        .map(|(id, _)| id)
        .collect();
    for id in lists {
        let Value::List(services) = ledger.settings[id].value.clone() else {
            ledger.leave(id, "not a list of containers");
            continue;
        };
        let (mut carried, mut left) = (vec![], vec![]);
        for service in &services {
            let role = service.get("role").and_then(Value::text).and_then(role_said);
            let member = role.and_then(|role| members.iter().find(|member| member.role == role));
            let (Some(role), Some(member)) = (role, member) else {
                continue;
            };
            let table = format!("defaults.{role}.container");
            if parts.containers.iter().any(|(known, _)| *known == table) {
                continue;
            }
            let lines = container(service, member, ledger, parts, &mut left);
            if !lines.is_empty() {
                let keys: Vec<&str> = lines.iter().map(|(key, _)| key.as_str()).collect();
                carried.push(format!("[{table}] {}", keys.join(" ")));
                parts.containers.push((table, lines));
            }
        }
        if carried.is_empty() {
            ledger.leave(id, "describes no container of these nodes");
        } else {
            let to = carried.join("; ");
            left.dedup();
            let mounts: String = left.iter().map(|volume| format!(", the mount {volume}")).collect();
            ledger.carry(
                id,
                format!("{to} (not: environment, published ports, the containers of companions{mounts})"),
            );
        }
    }
}

/// `SOURCE` and `TARGET[:MODE]` of the mounts of a host's role, as far as they can be resolved; `None` if no list
/// describes its containers.
pub(super) fn volumes(
    member: &Member<'_>,
    ledger: &Ledger,
    is_its_role: impl Fn(&str) -> bool,
) -> Option<Vec<(String, String)>> {
    let lists = ledger.settings.iter().filter(|setting| setting.key == "kafka_services");
    let services = lists.filter_map(|setting| match &setting.value {
        Value::List(services) => Some(services),
        _ => None,
    });
    let is_its = |service: &&Value| service.get("role").and_then(Value::text).is_some_and(&is_its_role);
    let service = services.flatten().find(is_its)?;
    Some(resolved(service, member, ledger).into_iter().flatten().collect())
}

/// The mounts of one service. A mount that cannot be resolved, or is not from the node, is returned as an error with
/// its text.
fn resolved(service: &Value, member: &Member<'_>, ledger: &Ledger) -> Vec<Result<(String, String), String>> {
    let volume = |value: &Value| {
        let text = short(value)?;
        let volume = member.resolve(ledger, &text);
        let parts = volume.as_deref().and_then(|volume| volume.split_once(':'));
        let (source, target) = parts.ok_or(text)?;
        Ok((source.trim_end_matches('/').to_owned(), target.to_owned()))
    };
    let lists = ["volumes", "mounts"].iter().filter_map(|key| match service.get(key) {
        Some(Value::List(list)) => Some(list),
        _ => None,
    });
    lists.flatten().map(volume).collect()
}

/// Writes a mount as `SOURCE:TARGET[:ro]`, including those in long form (`{type: bind, source: ..., target: ...}`).
fn short(mount: &Value) -> Result<String, String> {
    if let Some(text) = mount.text() {
        return Ok(text.to_owned());
    }
    let text = |keys: &[&str]| keys.iter().find_map(|key| mount.get(key)?.text());
    let target = text(&["target", "destination", "dst"]).unwrap_or("an unknown path");
    let kind = text(&["type"]).unwrap_or("bind");
    let Some(source) = text(&["source", "src"]).filter(|_| ["bind", "volume"].contains(&kind)) else {
        return Err(format!("of {kind} at {target}"));
    };
    let is_read_only = text(&["read_only", "readonly"]).and_then(super::ansible::truth) == Some(true);
    Ok(format!("{source}:{target}{}", if is_read_only { ":ro" } else { "" }))
}

/// The settings of a role's containers that can be resolved without Ansible. `left` receives the mounts that cannot be
/// carried over.
fn container(
    service: &Value,
    member: &Member<'_>,
    ledger: &Ledger,
    parts: &Parts,
    left: &mut Vec<String>,
) -> Vec<Line> {
    let text = |key: &str| member.resolve(ledger, service.get(key)?.text()?);
    let mut lines = vec![];
    let Some(image) = text("image") else { return lines };
    lines.push(line("image", quoted(&image)));
    if let Some(restart) = text("restart_policy") {
        lines.push(line("restart", quoted(&restart)));
    }
    let Some(node) = parts.nodes.iter().find(|node| node.name == member.host.name) else {
        return lines;
    };
    let volumes = resolved(service, member, ledger);
    // A directory is mounted itself or is in a mounted one.
    let target = |dir: &str| {
        let holding = volumes
            .iter()
            .flatten()
            .filter(|(from, _)| Path::new(dir).starts_with(from));
        let (from, to) = holding.max_by_key(|(from, _)| from.len())?;
        let to = to.split(':').next().unwrap_or(to).trim_end_matches('/');
        Some(format!("{to}{}", dir.strip_prefix(from.as_str())?))
    };
    let config = node.config.as_ref().and_then(|config| target(&config.value));
    if let Some(mount) = &config {
        lines.push(line("config_mount", quoted(mount)));
    }
    let data: Option<Vec<String>> = node.data.value.iter().map(|dir| target(dir)).collect();
    if let Some(mounts) = data.filter(|mounts| !mounts.is_empty()) {
        lines.push(line("data_mount", one_or_many(&mounts)));
    }
    let has_own_key = |source: &String| {
        node.data.value.contains(source) || node.config.as_ref().is_some_and(|config| config.value == *source)
    };
    let others = volumes.iter().flatten().filter(|(source, _)| !has_own_key(source));
    let others: Vec<String> = others.map(|(source, target)| format!("{source}:{target}")).collect();
    let (mounts, odd): (Vec<String>, Vec<String>) = others.into_iter().partition(|text| Volume::parse(text).is_ok());
    if !mounts.is_empty() {
        lines.push(line("mounts", list(&mounts)));
    }
    left.extend(odd);
    left.extend(volumes.iter().filter_map(|volume| volume.as_ref().err().cloned()));
    let command = service.get("command").unwrap_or(&Value::Empty);
    let words = command.texts(str::split_whitespace);
    let file = words.iter().rfind(|word| word.ends_with(".properties"));
    let in_config = |path: &String| Some(path.strip_prefix(config.as_ref()?)?.strip_prefix('/')?.to_owned());
    if let Some(name) = file.and_then(in_config).filter(|name| !name.contains('/')) {
        lines.push(line("properties", quoted(&name)));
    }
    lines
}
