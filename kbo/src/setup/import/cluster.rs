//! Variables that concern the whole cluster, whichever host or group has them.

use super::ansible::Member;
use super::{Ledger, Parts, values};

const CLUSTER_ID: &[&str] = &["cluster_id", "kafka_cluster_id"];
const CLUSTER_NAME: &[&str] = &["cluster_name", "kafka_cluster_name"];
const COLD: &[&str] = &["storage_cold_path", "storage_cold"];
const WARN: &[&str] = &["storage_warn_low", "storage_warn_free_percent"];
const LOG_FILE: &[&str] = &["log_file"];
const STARTUP: &[&str] = &["startup_order", "order_startup", "startup"];
const RETENTION: &[(&str, &str)] = &[
    ("retention_policy_cluster", ""),
    ("storage_retention_policy", ""),
    ("retention_policy", ""),
    ("retention_days", ""),
    ("retention_policy_config", "config"),
    ("retention_policy_data", "data"),
];

/// Maps these variables. If several values exist, one takes precedence, and the others are reported.
pub(super) fn map(members: &[Member<'_>], ledger: &mut Ledger, parts: &mut Parts) {
    for (id, text) in all(members, ledger, CLUSTER_ID) {
        ledger.once(&mut parts.id, id, values::cluster_id(&text), "cluster.id");
    }
    for (id, text) in all(members, ledger, CLUSTER_NAME) {
        ledger.once(&mut parts.name, id, Ok(text), "cluster.name");
    }
    for (id, text) in all(members, ledger, COLD) {
        ledger.once(&mut parts.cold, id, values::directory(&text), "storage.cold");
    }
    for (id, text) in all(members, ledger, LOG_FILE) {
        ledger.once(&mut parts.log_file, id, values::file(&text), "log.file");
    }
    for (id, text) in all(members, ledger, WARN) {
        match values::percent(&text) {
            Some(percent) => ledger.once(
                &mut parts.warn_free_percent,
                id,
                Ok(percent),
                "storage.warn_free_percent",
            ),
            None => ledger.leave(id, "not a percentage from 0 to 100"),
        }
    }
    for (key, kind) in RETENTION {
        for (id, text) in all(members, ledger, &[key]) {
            retention(ledger, parts, kind, (id, &text));
        }
    }
    let mut orders: Vec<usize> = members
        .iter()
        .filter_map(|member| member.find(ledger, STARTUP))
        .collect();
    orders.dedup();
    for id in orders {
        let names = ledger.settings[id].value.texts(|text| text.split(',').map(str::trim));
        parts.start_order(ledger, id, names);
    }
}

/// The variables with one of these names, each with the value of the first host for which it can be resolved.
fn all(members: &[Member<'_>], ledger: &mut Ledger, keys: &[&str]) -> Vec<(usize, String)> {
    let mut all: Vec<(usize, String)> = vec![];
    for member in members {
        match member.text_or_reason(ledger, keys) {
            Some((id, Ok(text))) if !all.iter().any(|(known, _)| *known == id) => all.push((id, text)),
            Some((id, Err(why))) => ledger.leave(id, why),
            _ => {}
        }
    }
    all
}

fn retention(ledger: &mut Ledger, parts: &mut Parts, kind: &str, (id, text): (usize, &str)) {
    let days = text.parse::<u32>().ok().filter(|days| *days > 0);
    let Some(days) = days else {
        return ledger.leave(id, "not a number of days of at least 1; kbo uses its default of 30");
    };
    match parts.retention.iter().find(|(known, _)| known == kind) {
        None => parts.retention.push((kind.to_owned(), days)),
        Some((_, known)) if *known == days => {}
        Some(_) => return ledger.leave(id, "another key sets the retention, which takes precedence"),
    }
    let dot = if kind.is_empty() { "" } else { "." };
    ledger.carry(id, format!("retention{dot}{kind}.days"));
}
