//! The definition of a container of the copy: the backup's, mapped, with what the copy's kbo.toml says on top.

use std::collections::BTreeMap;

use kbo_core::config::map::RawMap;
use kbo_core::container::captured;
use kbo_core::ids::{ClusterId, ClusterName};
use kbo_core::preflight::Finding;
use serde_json::{Map, Value, json};

use super::addresses::Addresses;
use super::pairs::{Pair, are_together};
use super::pins::{Pin, Pins};
use super::text::is_ip;
use crate::error::Error;
use crate::runs::containers::variables;

/// The label of a copy's containers, with its name. Only these are replaced without `--other-cluster`.
pub(super) const LABEL: &str = "kbo.copy";

/// Variables with which Kafka's scripts and images open a port for JMX.
pub(super) const JMX_PORTS: [&str; 3] = ["JMX_PORT", "KAFKA_JMX_PORT", "KAFKA_JMX_RMI_PORT"];

/// Labels by which other programs would take the copy for the original, and stop or remove it.
const OWNERS_LABELS: [&str; 3] = ["com.docker.compose.", "io.podman.compose.", "PODMAN_SYSTEMD_UNIT"];

/// Variables that the engine took from the image. Another image has its own.
const OF_THE_IMAGE: [&str; 3] = ["PATH", "JAVA_HOME", "JAVA_VERSION"];

/// The parts of a definition that may name hosts, as JSON pointers.
pub(super) const TEXTS: [&str; 4] = ["/Env", "/Entrypoint", "/Cmd", "/Healthcheck/Test"];

/// The strings of a list.
pub(super) fn strings(list: &Value) -> impl Iterator<Item = &str> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str)
}

/// Defines the container of one node, except for its mounts.
pub(super) struct Definer<'a> {
    pub(super) at: usize,
    pub(super) pair: &'a Pair,
    pub(super) addresses: &'a Addresses<'a>,
    pub(super) pins: &'a Pins,
    pub(super) map: &'a RawMap,
    /// The name of the copy.
    pub(super) name: &'a ClusterName,
    pub(super) new_id: Option<&'a ClusterId>,
}

impl Definer<'_> {
    /// `rewrite` turns a text of the original into the copy's.
    pub(super) fn body(&self, rewrite: impl Fn(&str) -> String, findings: &mut Vec<Finding>) -> Result<Value, Error> {
        let Pair {
            original, stated, node, ..
        } = self.pair;
        let secrets = variables(&stated.values).map_err(|error| error.of(&node.name))?;
        let mut known = original.variables.clone();
        known.extend(stated.values.environment.clone());
        known.extend(secrets.clone());
        let Some(captured) = captured(&original.inspected, &known) else {
            return Err(Error::usage("the backup has no record of its container").of(&original.node.name));
        };
        findings.extend(self.lacking(captured.lacking, &captured.optional));
        let mut body = captured.body.0;
        for part in TEXTS {
            let words = body.pointer_mut(part).and_then(Value::as_array_mut);
            for word in words.into_iter().flatten() {
                *word = rewrite(word.as_str().unwrap_or_default()).into();
            }
        }
        let stated = stated.values.body(&secrets).0;
        self.program(&mut body, &stated);
        self.network(&mut body);
        self.ports(&mut body);
        self.overlay(&mut body, &stated);
        self.extra_hosts(&mut body);
        Ok(body)
    }

    fn lacking(&self, mut lacking: Vec<String>, optional: &[String]) -> Option<Finding> {
        let keys = &self.pair.stated.keys;
        lacking.retain(|what| match what.as_str() {
            "Cmd" => keys.command.is_none(),
            "Entrypoint" => keys.entrypoint.is_none(),
            _ => !optional.contains(what),
        });
        let text = format!(
            "the backup has the names but not the secret values of: {}",
            lacking.join(", ")
        );
        let hint = "put the variables into a file, one NAME=VALUE per line, and set it as `environment_file` of its \
                    container; if the secret is in the command, set `command`";
        (!lacking.is_empty()).then(|| Finding::refusal(text).on(&self.pair.node.name).hint(hint))
    }

    /// Image, variables and labels.
    fn program(&self, body: &mut Value, stated: &Value) {
        let old = body["Image"].as_str().unwrap_or_default().to_owned();
        let image = self
            .pair
            .stated
            .keys
            .image
            .as_ref()
            .or(self.map.images.get(&old))
            .unwrap_or(&old);
        let name = |entry: &str| entry.split('=').next().unwrap_or_default().to_owned();
        let kept = strings(&body["Env"]).filter(|entry| *image == old || !OF_THE_IMAGE.contains(&name(entry).as_str()));
        // Without the variable, apache/kafka formats with an id of its own at every start, and ends if the log dirs have another.
        let id = self.new_id.map(|id| format!("CLUSTER_ID={id}"));
        let all: BTreeMap<String, String> = kept
            .map(|entry| self.with_jmx_port(entry))
            .chain(strings(&stated["Env"]).map(str::to_owned))
            .chain(id)
            .map(|entry| (name(&entry), entry))
            .collect();
        body["Env"] = json!(all.into_values().collect::<Vec<_>>());
        body["Image"] = json!(image);
        if let Some(labels) = body["Labels"].as_object_mut() {
            labels.retain(|name, _| !OWNERS_LABELS.iter().any(|owners| name.starts_with(owners)));
            labels.extend(stated["Labels"].as_object().cloned().unwrap_or_default());
        }
        body["Labels"][LABEL] = json!(self.name);
        // kbo stops the container and starts it again. The original may have had a unit that creates it each time.
        body["HostConfig"]["AutoRemove"] = json!(false);
    }

    /// A variable with its port mapped, if that is one of the machine.
    fn with_jmx_port(&self, entry: &str) -> String {
        let jmx = entry
            .split_once('=')
            .filter(|(name, _)| JMX_PORTS.contains(name) && self.pair.network == "host");
        match jmx.and_then(|(name, port)| Some((name, port.parse().ok()?))) {
            Some((name, port)) => format!("{name}={}", self.addresses.port(self.at, port)),
            None => entry.to_owned(),
        }
    }

    /// Networks, addresses and names.
    fn network(&self, body: &mut Value) {
        let Self {
            at, pair, addresses, ..
        } = *self;
        let old = body["NetworkingConfig"]["EndpointsConfig"]
            .as_object()
            .cloned()
            .unwrap_or_default();
        let mut networks = Map::new();
        if pair.has_named_network() {
            // Of its further networks it joins those that are mapped: the others are the original's.
            networks.extend(
                old.keys()
                    .filter_map(|name| Some((self.map.networks.get(name)?.clone(), json!({})))),
            );
            let mut aliases = vec![pair.hostname()];
            let inner = pair.original.inner_hosts.iter().map(|host| addresses.host(at, host));
            aliases.extend(inner.filter(|host| are_together(addresses.pairs) && !is_ip(host)));
            let pinned = self.pins.iter().filter(|(_, pin)| **pin == Pin::Alias(at));
            aliases.extend(pinned.map(|(host, _)| host.clone()));
            aliases.sort();
            aliases.dedup();
            let mut endpoint = json!({ "Aliases": aliases });
            if let Some(ip) = &pair.ip {
                let family = if ip.contains(':') { "IPv6Address" } else { "IPv4Address" };
                endpoint["IPAMConfig"] = json!({ family: ip });
            }
            networks.insert(pair.network.clone(), endpoint);
        }
        body["NetworkingConfig"] = json!({ "EndpointsConfig": networks });
        body["HostConfig"]["NetworkMode"] = json!(pair.network);
        body["HostConfig"]["Links"] = Value::Null;
        // A listener may be bound to the container's host name.
        let mapped = body["Hostname"]
            .as_str()
            .map(|old| addresses.host(at, &old.to_ascii_lowercase()));
        let mapped = mapped.filter(|name| !is_ip(name) && pair.stated.keys.hostname.is_none());
        body["Hostname"] = match pair.network.as_str() {
            "host" => Value::Null,
            _ => json!(mapped.unwrap_or_else(|| pair.hostname())),
        };
    }

    /// Published ports. In the container only the ports of Kafka's listeners change.
    fn ports(&self, body: &mut Value) {
        let Self {
            at, pair, addresses, ..
        } = *self;
        let old = body["HostConfig"]["PortBindings"]
            .as_object()
            .cloned()
            .unwrap_or_default();
        let mut bindings = Map::new();
        for (inner, mut published) in old.into_iter().filter(|_| pair.network != "host") {
            for binding in published.as_array_mut().into_iter().flatten() {
                if let Some(port) = binding["HostPort"].as_str().and_then(|port| port.parse().ok()) {
                    binding["HostPort"] = json!(addresses.port(at, port).to_string());
                }
                if let Some(ip) = binding["HostIp"].as_str().map(|ip| addresses.mapped(at, ip, None).0) {
                    binding["HostIp"] = json!(if is_ip(&ip) && pair.ip.as_ref() != Some(&ip) {
                        ip
                    } else {
                        String::new()
                    });
                }
            }
            let mut bound = pair.original.listening.bound.iter().map(|(_, port)| *port);
            let inner = match bound.find(|port| inner == format!("{port}/tcp")) {
                Some(port) => format!("{}/tcp", addresses.port(at, port)),
                None => inner,
            };
            body["ExposedPorts"][&inner] = json!({});
            bindings.insert(inner, published);
        }
        body["HostConfig"]["PortBindings"] = Value::Object(bindings);
    }

    /// The keys of the copy's kbo.toml that replace the backup's value as a whole.
    fn overlay(&self, body: &mut Value, stated: &Value) {
        let keys = &self.pair.stated.keys;
        // `command` is a whole command, and no list of arguments for the script that stands for a service.
        if keys.command.is_some() && self.pair.original.of_service.is_some() {
            body["Entrypoint"] = Value::Null;
        }
        for (is_set, name) in [
            (keys.entrypoint.is_some(), "Entrypoint"),
            (keys.command.is_some(), "Cmd"),
            (keys.user.is_some(), "User"),
            (keys.ports.is_some(), "ExposedPorts"),
        ] {
            if is_set {
                body[name] = stated[name].clone();
            }
        }
        for (is_set, name) in [
            (keys.ports.is_some(), "PortBindings"),
            (keys.restart.is_some(), "RestartPolicy"),
            (keys.memory.is_some(), "Memory"),
            // The engine derives it from the limit of memory, and refuses the original's if that is lower.
            (keys.memory.is_some(), "MemorySwap"),
            (keys.cpus.is_some(), "NanoCpus"),
            (!keys.ulimits.is_empty(), "Ulimits"),
        ] {
            if is_set {
                body["HostConfig"][name] = stated["HostConfig"][name].clone();
            }
        }
    }

    /// The entries for /etc/hosts: the stated ones or the mapped ones, and the pinned names.
    fn extra_hosts(&self, body: &mut Value) {
        let mapped = |host: &str| self.addresses.mapped(self.at, &host.to_ascii_lowercase(), None).0;
        let mut entries: Vec<(String, String)> = match &self.pair.stated.keys.extra_hosts {
            Some(stated) => {
                let stated = stated.iter().filter_map(|entry| entry.split_once(':'));
                stated.map(|(name, ip)| (name.to_owned(), ip.to_owned())).collect()
            }
            None => {
                let old = strings(&body["HostConfig"]["ExtraHosts"]).filter_map(|entry| entry.split_once(':'));
                let new = old.map(|(name, ip)| (mapped(name), mapped(ip), is_ip(ip)));
                let new = new.filter(|(name, ip, was_ip)| !is_ip(name) && is_ip(ip) == *was_ip);
                new.map(|(name, ip, _)| (name, ip)).collect()
            }
        };
        entries.retain(|(name, _)| !self.pins.contains_key(name));
        entries.extend(self.pins.iter().filter_map(|(name, pin)| match pin {
            Pin::Address(ip) => Some((name.clone(), ip.clone())),
            Pin::Alias(_) => None,
        }));
        entries.sort();
        entries.dedup();
        let entries: Vec<String> = entries.iter().map(|(name, ip)| format!("{name}:{ip}")).collect();
        body["HostConfig"]["ExtraHosts"] = json!(entries);
    }
}
