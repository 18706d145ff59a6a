//! The record of a node that is a pod. It is `Pod` in the definition, beside a `Config` with the image.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::redact::redact_assignment;

/// The first words of Kafka's own settings that take text. The text of a plugin's setting may be a secret, whatever its name.
const PUBLIC: &str = "advertised authorizer broker compression controller group inter listener listeners log metadata offsets process share super";

/// A pod as a backup records it.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PodRecord {
    /// Its namespace.
    pub namespace: String,
    /// The context of kubectl by which it was reached.
    pub context: Option<String>,
    /// The pods that must be ready before its StatefulSet creates it.
    pub follows: Vec<String>,
    /// Whether it is not ready, and not merely new.
    pub stuck: bool,
    /// Whether its Kafka, or an init container, has run and is not ready.
    pub kafka_fails: bool,
    /// Whether its successor would come from a newer template.
    pub outdated: bool,
    /// Whether kbo's finalizer holds it down.
    pub held: bool,
    /// Kafka's settings, except those for TLS and SASL, and those that may be secret.
    pub settings: BTreeMap<String, String>,
    /// Where its successor gets the cluster id, if that is known.
    pub cluster_id: Option<IdSource>,
}

/// The place of a cluster id in Kubernetes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct IdSource {
    /// `Secret`, `ConfigMap` or `StatefulSet`.
    pub kind: String,
    /// The name of that object.
    pub name: String,
    /// Its key or variable; empty if the id is part of a command.
    pub key: String,
    /// The id that is there.
    pub value: String,
}

impl IdSource {
    /// The arguments are the fields.
    pub fn new(kind: &str, name: &str, key: &str, value: &str) -> Self {
        let [kind, name, key, value] = [kind, name, key, value].map(str::to_owned);
        Self { kind, name, key, value }
    }
}

impl PodRecord {
    /// `None` for the definition of a container or a service.
    pub fn of(definition: &Value) -> Option<Self> {
        Self::deserialize(definition.get("Pod")?).ok()
    }

    /// Adds settings and the source of the cluster id to the definition of a pod.
    pub fn complete<'a>(
        definition: &mut Value,
        settings: impl Iterator<Item = (&'a str, &'a str)>,
        source: Option<IdSource>,
    ) {
        let is_public = |(key, value): &(&str, &str)| {
            let line = json!(format!("{key}={value}"));
            let mut redacted = line.clone();
            redact_assignment(&mut redacted);
            let is_plain = value.parse::<f64>().is_ok() || value.parse::<bool>().is_ok();
            let is_kafkas = PUBLIC.split(' ').any(|word| key.split('.').next() == Some(word));
            (is_plain || is_kafkas) && redacted == line && !key.contains("ssl.") && !key.contains("sasl.")
        };
        definition["Pod"]["Settings"] = settings.filter(is_public).collect();
        definition["Pod"]["ClusterId"] = json!(source);
    }
}
