//! Recreates a container from the definition in a backup (the engine's inspect, with secrets redacted).

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::Body;
use crate::secret::REDACTED;

/// A container definition from a backup.
#[derive(Debug, Clone, PartialEq)]
pub struct Captured {
    /// The request for the engine.
    pub body: Body,
    /// Redacted values without a replacement: names of variables, or places such as `Cmd` or `label NAME`.
    pub lacking: Vec<String>,
    /// Those of `lacking` that the container can do without: its labels.
    pub optional: Vec<String>,
}

/// Fields of `Config` that define a container.
const CONFIG: [&str; 15] = [
    "Hostname",
    "Domainname",
    "User",
    "ExposedPorts",
    "Tty",
    "OpenStdin",
    "StdinOnce",
    "Cmd",
    "Healthcheck",
    "Image",
    "Volumes",
    "WorkingDir",
    "Entrypoint",
    "StopSignal",
    "StopTimeout",
];

/// Builds the request that creates a container like the inspected one. `known` has the values of redacted variables.
///
/// Returns `None` if `inspected` is not the output of an inspect.
pub fn captured(inspected: &Value, known: &BTreeMap<String, String>) -> Option<Captured> {
    let config = inspected.get("Config")?.as_object()?;
    if super::ServiceRecord::unit_in(inspected).is_some() || super::PodRecord::of(inspected).is_some() {
        return None;
    }
    let mut lacking = vec![];
    let mut body = Map::new();
    for name in CONFIG {
        if let Some(value) = config.get(name).filter(|value| !value.is_null()) {
            if holds_redacted(value) {
                lacking.push(name.to_owned());
            }
            body.insert(name.to_owned(), value.clone());
        }
    }
    let environment = config
        .get("Env")
        .and_then(Value::as_array)
        .into_iter()
        .flatten()
        .filter_map(Value::as_str);
    let environment: Vec<String> = environment
        .map(|entry| {
            let (name, value) = entry.split_once('=').unwrap_or((entry, ""));
            // A kbo.toml out of a backup lacks secrets, too.
            match known.get(name).filter(|known| !known.contains(REDACTED)) {
                _ if value != REDACTED => entry.to_owned(),
                Some(value) => format!("{name}={value}"),
                None => {
                    lacking.push(name.to_owned());
                    entry.to_owned()
                }
            }
        })
        .collect();
    body.insert("Env".to_owned(), json!(environment));
    let mut labels = inspected["Config"]["Labels"].as_object().cloned().unwrap_or_default();
    let redacted = labels.iter().filter(|(_, value)| **value == REDACTED);
    let optional: Vec<String> = redacted.map(|(name, _)| format!("label {name}")).collect();
    lacking.extend_from_slice(&optional);
    labels.retain(|_, value| *value != REDACTED);
    body.insert("Labels".to_owned(), Value::Object(labels));
    let mut host = inspected.get("HostConfig").cloned().unwrap_or_else(|| json!({}));
    if let Some(host) = host.as_object_mut() {
        host.retain(|_, value| !value.is_null());
        // Values that the engine chose itself, or that not all engines accept.
        for name in [
            "ContainerIDFile",
            "CgroupParent",
            "Runtime",
            "Isolation",
            "CgroupnsMode",
            "ConsoleSize",
            "KernelMemory",
        ] {
            host.remove(name);
        }
    }
    if holds_redacted(&host) {
        lacking.push("HostConfig".to_owned());
    }
    let networks = endpoints(inspected);
    if !networks.is_empty() {
        body.insert("NetworkingConfig".to_owned(), json!({ "EndpointsConfig": networks }));
    }
    // The host's name is not the container's own.
    if host["NetworkMode"] == "host" {
        body.remove("Hostname");
        body.remove("Domainname");
    }
    body.insert("HostConfig".to_owned(), host);
    Some(Captured {
        body: Body(Value::Object(body)),
        lacking,
        optional,
    })
}

/// The networks with the requested addresses and aliases, without those that the engine assigned.
fn endpoints(inspected: &Value) -> Map<String, Value> {
    let networks = inspected["NetworkSettings"]["Networks"].as_object();
    let wanted = |(name, network): (&String, &Value)| {
        let mut endpoint = Map::new();
        for key in ["IPAMConfig", "Aliases", "Links", "DriverOpts"] {
            if let Some(value) = network.get(key).filter(|value| !value.is_null()) {
                endpoint.insert(key.to_owned(), value.clone());
            }
        }
        (!matches!(name.as_str(), "host" | "none" | "bridge")).then(|| (name.clone(), Value::Object(endpoint)))
    };
    networks.into_iter().flatten().filter_map(wanted).collect()
}

fn holds_redacted(value: &Value) -> bool {
    match value {
        Value::String(text) => text.contains(REDACTED),
        Value::Array(list) => list.iter().any(holds_redacted),
        Value::Object(map) => map.values().any(holds_redacted),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn inspected() -> Value {
        json!({
            "Config": {
                "Hostname": "broker-1", "Image": "apache/kafka:4.1.1", "User": "1000:1000",
                "Env": ["A=1", "TRUSTSTORE_PASSWORD=[redacted]"],
                "Cmd": ["/opt/kafka/bin/kafka-server-start.sh", "/etc/kafka/server.properties"],
                "Labels": { "team": "data", "token": "[redacted]" }, "StopTimeout": null,
                "Volumes": { "/etc/kafka/secrets": {} }
            },
            "HostConfig": { "Binds": ["/data:/var/lib/kafka/data"], "NetworkMode": "kafka", "Memory": 0, "LogConfig": { "Type": "json-file" }, "Runtime": "runc" },
            "NetworkSettings": { "Networks": { "kafka": { "IPAMConfig": { "IPv4Address": "10.0.0.5" }, "IPAddress": "10.0.0.5", "Aliases": null, "Gateway": "10.0.0.1" } } }
        })
    }

    #[test]
    fn a_captured_container_is_made_again_as_it_was_asked_for() {
        let known = [("TRUSTSTORE_PASSWORD".to_owned(), "x".to_owned())].into();
        let Captured { body, lacking, .. } = captured(&inspected(), &known).unwrap();
        assert_eq!(lacking, ["label token"]);
        assert_eq!(body.0["Env"], json!(["A=1", "TRUSTSTORE_PASSWORD=x"]));
        assert_eq!(body.0["HostConfig"]["Binds"], json!(["/data:/var/lib/kafka/data"]));
        assert_eq!(body.0["HostConfig"].get("Runtime"), None);
        assert_eq!(
            body.0["NetworkingConfig"],
            json!({ "EndpointsConfig": { "kafka": { "IPAMConfig": { "IPv4Address": "10.0.0.5" } } } })
        );
        assert_eq!(body.0["Volumes"], json!({ "/etc/kafka/secrets": {} }));
        assert_eq!(body.0["Labels"], json!({ "team": "data" }));
    }

    #[test]
    fn what_was_redacted_is_named_and_never_made_up() {
        let Captured { lacking, optional, .. } = captured(&inspected(), &BTreeMap::new()).unwrap();
        assert_eq!(optional, ["label token"]);
        assert_eq!(lacking, ["TRUSTSTORE_PASSWORD", "label token"]);
        let mut secret_command = inspected();
        secret_command["Config"]["Cmd"] = json!(["run", "--password=[redacted]"]);
        assert!(
            captured(&secret_command, &BTreeMap::new())
                .unwrap()
                .lacking
                .contains(&"Cmd".to_owned())
        );
        assert_eq!(captured(&json!({}), &BTreeMap::new()), None);
    }
}
