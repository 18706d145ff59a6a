//! Compares a container with its definition.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::redact::{redact_assignment, redact_command};
use super::volumes::{is_anonymous, is_anonymous_mount};
use super::{Body, is_suspect};
use crate::secret::REDACTED;

/// One difference between a container and its definition. Values that may be secret are redacted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference {
    /// The setting, such as `image`, `environment KAFKA_HEAP_OPTS` or `mount /etc/kafka`.
    pub what: String,
    /// The defined value; empty if there is none.
    pub wanted: String,
    /// The container's value; empty if there is none.
    pub actual: String,
}

impl std::fmt::Display for Difference {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let shown = |text: &str| {
            if text.is_empty() {
                "(none)".to_owned()
            } else {
                text.to_owned()
            }
        };
        write!(
            f,
            "{}: is {}, defined as {}",
            self.what,
            shown(&self.actual),
            shown(&self.wanted)
        )
    }
}

/// Compares the definition in `wanted` with a container (the engine's inspect, without redaction). `image` is the
/// `Config` of its image, or null if that is unknown.
pub fn differences(wanted: &Body, actual: &Value, image: &Value) -> Vec<Difference> {
    let (wanted, config, host) = (&wanted.0, &actual["Config"], &actual["HostConfig"]);
    let wanted_host = &wanted["HostConfig"];
    let mut found = Differences::default();
    found.plain("image", text(&wanted["Image"]), text(&config["Image"]));
    // Settings that are not defined come from the image.
    let or_image = |name: &str| {
        if wanted[name].is_null() {
            &image[name]
        } else {
            &wanted[name]
        }
    };
    for (what, name) in [("entrypoint", "Entrypoint"), ("command", "Cmd"), ("user", "User")] {
        // A custom entrypoint discards the image's command.
        let expected = if name == "Cmd" && wanted["Cmd"].is_null() && !wanted["Entrypoint"].is_null() {
            &Value::Null
        } else {
            or_image(name)
        };
        if words(expected) != words(&config[name]) {
            let (wanted, actual) = (without_secrets(expected), without_secrets(&config[name]));
            found.0.push(Difference {
                what: what.to_owned(),
                wanted,
                actual,
            });
        }
    }
    let mut variables = pairs(&image["Env"]);
    variables.extend(pairs(&wanted["Env"]));
    found.maps("environment", &variables, &pairs(&config["Env"]));
    let mut labels = map(&image["Labels"]);
    labels.extend(map(&wanted["Labels"]));
    found.maps("label", &labels, &map(&config["Labels"]));
    if !wanted["Hostname"].is_null() {
        found.plain("hostname", text(&wanted["Hostname"]), text(&config["Hostname"]));
    }
    if !wanted["StopTimeout"].is_null() {
        found.plain(
            "stop timeout",
            text(&wanted["StopTimeout"]),
            text(&config["StopTimeout"]),
        );
    }
    let mounts = wanted_mounts(wanted_host);
    found.maps("mount", &mounts, &actual_mounts(actual, &mounts));
    found.maps(
        "port",
        &ports(&wanted_host["PortBindings"]),
        &ports(&host["PortBindings"]),
    );
    found.plain("network", network(wanted_host), network(host));
    for (name, endpoint) in wanted["NetworkingConfig"]["EndpointsConfig"]
        .as_object()
        .into_iter()
        .flatten()
    {
        let actual = &actual["NetworkSettings"]["Networks"][name]["IPAMConfig"];
        for family in ["IPv4Address", "IPv6Address"] {
            found.plain(
                &format!("address in {name}"),
                text(&endpoint["IPAMConfig"][family]),
                text(&actual[family]),
            );
        }
    }
    found.plain("restart policy", policy(wanted_host), policy(host));
    for (what, name) in [("memory", "Memory"), ("processors (billionths)", "NanoCpus")] {
        found.plain(what, amount(&wanted_host[name]), amount(&host[name]));
    }
    found.maps("ulimit", &ulimits(&wanted_host["Ulimits"]), &ulimits(&host["Ulimits"]));
    found.plain(
        "extra hosts",
        sorted(&wanted_host["ExtraHosts"]),
        sorted(&host["ExtraHosts"]),
    );
    found.0
}

/// Fields of `HostConfig` that [`differences`] compares, or that the engine derives from others.
const ACCOUNTED_FOR: &str = "Binds Mounts PortBindings NetworkMode RestartPolicy Memory MemorySwap NanoCpus Ulimits ExtraHosts \
    MaskedPaths ReadonlyPaths CgroupnsMode ConsoleSize";

/// What Docker reports for settings that nobody has chosen.
const UNCHOSEN: [&str; 9] = ["", "0", "-1", "false", "/", "private", "runc", "json-file", "67108864"];

impl Body {
    /// Names of the settings that a container (the engine's inspect) has and this lacks. They are not [`differences`], because
    /// kbo.toml has no keys for them.
    pub(crate) fn drops(&self, old: &Value) -> Vec<String> {
        let host = old["HostConfig"].as_object().into_iter().flatten();
        let host = host.filter(|(name, _)| !ACCOUNTED_FOR.split(' ').any(|known| known == *name));
        let host = host.map(|(name, value)| (name.as_str(), value, &self.0["HostConfig"][name]));
        let config = ["Domainname", "Healthcheck", "StopSignal", "WorkingDir"]
            .map(|name| (name, &old["Config"][name], &self.0[name]));
        let dropped = host
            .chain(config)
            .filter(|(_, old, new)| is_chosen(old) && !is_chosen(new));
        let mut dropped: Vec<String> = dropped.map(|(name, ..)| name.to_owned()).collect();
        for (name, endpoint) in old["NetworkSettings"]["Networks"].as_object().into_iter().flatten() {
            let new = &self.0["NetworkingConfig"]["EndpointsConfig"][name];
            if new.is_null() && *name != network(&self.0["HostConfig"]) {
                dropped.push(format!("network {name}"));
            }
            if new.is_null() && is_chosen(&endpoint["IPAMConfig"]) {
                dropped.push(format!("address in {name}"));
            }
            // Engines add the container's short id and its host name.
            let is_given = |alias: &String| {
                let is_id = alias.len() == 12 && alias.bytes().all(|c| c.is_ascii_hexdigit());
                !is_id && self.0["Hostname"] != *alias && new["Aliases"].is_null()
            };
            let aliases = endpoint["Aliases"].as_array().into_iter().flatten().map(text);
            dropped.extend(aliases.filter(is_given).map(|alias| format!("alias {alias}")));
        }
        dropped
    }
}

fn is_chosen(value: &Value) -> bool {
    match value {
        Value::Array(list) => !list.is_empty(),
        // The engine's own fields begin with a capital. Other keys, such as the path of a tmpfs, are somebody's choice.
        Value::Object(map) => map
            .iter()
            .any(|(key, value)| !key.starts_with(char::is_uppercase) || is_chosen(value)),
        value => !UNCHOSEN.contains(&text(value).as_str()),
    }
}

/// The defined value of a variable that is among the differences; empty if it has none.
pub(crate) fn wanted_variable<'a>(differences: &'a [Difference], name: &str) -> Option<&'a str> {
    let what = format!("environment {name}");
    let wanted = differences.iter().find(|one| one.what == what)?.wanted.as_str();
    Some(if wanted == EMPTY { "" } else { wanted })
}

/// How a value is shown that is set and empty.
const EMPTY: &str = "\"\"";

#[derive(Default)]
struct Differences(Vec<Difference>);

impl Differences {
    fn plain(&mut self, what: &str, wanted: String, actual: String) {
        if wanted != actual {
            self.0.push(Difference {
                what: what.to_owned(),
                wanted,
                actual,
            });
        }
    }

    fn maps(&mut self, what: &str, wanted: &BTreeMap<String, String>, actual: &BTreeMap<String, String>) {
        let names: BTreeSet<&String> = wanted.keys().chain(actual.keys()).collect();
        for name in names {
            let (wanted, actual) = (wanted.get(name), actual.get(name));
            if wanted == actual {
                continue;
            }
            let shown = |value: Option<&String>| match value {
                None => String::new(),
                Some(_) if is_suspect(name) => REDACTED.to_owned(),
                Some(value) if value.is_empty() => EMPTY.to_owned(),
                Some(value) => {
                    let mut entry = Value::from(format!("={value}"));
                    redact_assignment(&mut entry);
                    let shown = text(&entry);
                    shown.strip_prefix('=').unwrap_or(&shown).to_owned()
                }
            };
            let (wanted, actual) = (shown(wanted), shown(actual));
            self.0.push(Difference {
                what: format!("{what} {name}"),
                wanted,
                actual,
            });
        }
    }
}

/// A command line as it may be shown.
fn without_secrets(command: &Value) -> String {
    let mut command = command.clone();
    if let Value::Array(list) = &mut command {
        redact_command(list);
    }
    words(&command)
}

fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

pub(crate) fn words(value: &Value) -> String {
    match value {
        Value::Array(words) => words.iter().map(text).collect::<Vec<_>>().join(" "),
        other => text(other),
    }
}

/// The engine reports zero for "no limit".
fn amount(value: &Value) -> String {
    value
        .as_i64()
        .filter(|amount| *amount != 0)
        .map(|amount| amount.to_string())
        .unwrap_or_default()
}

fn sorted(value: &Value) -> String {
    let mut list: Vec<String> = value.as_array().into_iter().flatten().map(text).collect();
    list.sort();
    list.join(" ")
}

pub(crate) fn pairs(list: &Value) -> BTreeMap<String, String> {
    let entries = list.as_array().into_iter().flatten().filter_map(Value::as_str);
    entries
        .map(|entry| entry.split_once('=').unwrap_or((entry, "")))
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect()
}

fn map(value: &Value) -> BTreeMap<String, String> {
    let entries = value.as_object().into_iter().flatten();
    entries.map(|(name, value)| (name.clone(), text(value))).collect()
}

fn mode(read_only: bool) -> &'static str {
    if read_only { " (read-only)" } else { "" }
}

/// Mounts by their path in the container. `Binds` and `Mounts` are two notations for the same.
fn wanted_mounts(host: &Value) -> BTreeMap<String, String> {
    let binds = host["Binds"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
        .filter_map(|bind| {
            let mut parts = bind.splitn(3, ':');
            let (source, target) = (parts.next()?, parts.next()?);
            let read_only = parts
                .next()
                .is_some_and(|modes| modes.split(',').any(|mode| mode == "ro"));
            Some((target.to_owned(), format!("{source}{}", mode(read_only))))
        });
    let mounts = host["Mounts"].as_array().into_iter().flatten();
    let mounts = mounts.filter(|mount| !is_anonymous_mount(mount)).map(|mount| {
        let read_only = mount["ReadOnly"].as_bool().unwrap_or(false);
        (
            text(&mount["Target"]),
            format!(
                "{}{}{}",
                text(&mount["Source"]),
                subpath(mount),
                mode(read_only || mount["Type"] == "image")
            ),
        )
    });
    binds.chain(mounts).collect()
}

/// Of an entry of `HostConfig.Mounts`.
fn subpath(mount: &Value) -> String {
    let subpath = mount["VolumeOptions"]["Subpath"]
        .as_str()
        .filter(|subpath| !subpath.is_empty());
    subpath.map(|subpath| format!("/{subpath}")).unwrap_or_default()
}

/// Anonymous volumes are not part of the definition, unless it mounts something in their place.
fn actual_mounts(actual: &Value, wanted: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let mounts = actual["Mounts"].as_array().into_iter().flatten().filter_map(|mount| {
        let mut defined = actual["HostConfig"]["Mounts"].as_array().into_iter().flatten();
        let defined = defined
            .find(|one| one["Target"] == mount["Destination"])
            .unwrap_or(&Value::Null);
        let source = match mount["Type"].as_str() {
            Some("volume") => text(&mount["Name"]) + &subpath(defined),
            Some("image") => text(&defined["Source"]),
            _ => text(&mount["Source"]),
        };
        let read_only = !mount["RW"].as_bool().unwrap_or(true);
        let target = text(&mount["Destination"]);
        (!is_anonymous(&source) || wanted.contains_key(&target))
            .then(|| (target, format!("{source}{}", mode(read_only))))
    });
    mounts.collect()
}

fn ports(bindings: &Value) -> BTreeMap<String, String> {
    let bindings = bindings.as_object().into_iter().flatten().map(|(port, hosts)| {
        let hosts = hosts.as_array().into_iter().flatten().map(|host| {
            let address = text(&host["HostIp"]);
            let any = address.is_empty() || address == "0.0.0.0";
            if any {
                text(&host["HostPort"])
            } else {
                format!("{address}:{}", text(&host["HostPort"]))
            }
        });
        let mut hosts: Vec<String> = hosts.collect();
        hosts.sort();
        (port.clone(), hosts.join(" "))
    });
    bindings.collect()
}

/// Engines have two names for the default network.
fn network(host: &Value) -> String {
    match text(&host["NetworkMode"]).as_str() {
        "" | "default" => "bridge".to_owned(),
        name => name.to_owned(),
    }
}

fn policy(host: &Value) -> String {
    match text(&host["RestartPolicy"]["Name"]).as_str() {
        "" => "no".to_owned(),
        name => name.to_owned(),
    }
}

fn ulimits(list: &Value) -> BTreeMap<String, String> {
    let limits = list.as_array().into_iter().flatten();
    limits
        .map(|limit| (text(&limit["Name"]), format!("{}:{}", limit["Soft"], limit["Hard"])))
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The inspect of a container made from `body`, and of an image with a path and an entrypoint.
    fn made() -> (Body, Value, Value) {
        let body = Body(json!({
            "Image": "apache/kafka:4.1.1", "Env": ["A=1", "PASSWORD=x"], "Cmd": ["run"], "Hostname": "b1", "StopTimeout": 360,
            "HostConfig": { "Binds": ["/d:/var/lib/kafka/data", "conf:/etc/kafka:ro"], "NetworkMode": "bridge", "Memory": 5,
                "PortBindings": { "9092/tcp": [{ "HostIp": "", "HostPort": "9092" }] }, "RestartPolicy": { "Name": "always" },
                "Ulimits": [{ "Name": "nofile", "Soft": 1, "Hard": 2 }], "ExtraHosts": ["b:2", "a:1"] }
        }));
        let image = json!({ "Env": ["PATH=/bin"], "Entrypoint": ["/start"], "Cmd": ["other"], "User": "appuser", "Labels": { "by": "them" } });
        let anonymous = "0".repeat(64);
        let actual = json!({
            "Config": { "Image": "apache/kafka:4.1.1", "Env": ["PASSWORD=x", "PATH=/bin", "A=1"], "Cmd": ["run"], "Entrypoint": ["/start"],
                "User": "appuser", "Hostname": "b1", "StopTimeout": 360, "Labels": { "by": "them" } },
            "HostConfig": { "NetworkMode": "default", "Memory": 5, "NanoCpus": 0, "PortBindings": { "9092/tcp": [{ "HostIp": "0.0.0.0", "HostPort": "9092" }] },
                "RestartPolicy": { "Name": "always", "MaximumRetryCount": 0 }, "Ulimits": [{ "Name": "nofile", "Soft": 1, "Hard": 2 }], "ExtraHosts": ["a:1", "b:2"] },
            "Mounts": [{ "Type": "bind", "Source": "/d", "Destination": "/var/lib/kafka/data", "RW": true },
                { "Type": "volume", "Name": "conf", "Source": "/volumes/conf/_data", "Destination": "/etc/kafka", "RW": false },
                { "Type": "volume", "Name": anonymous, "Source": "/x", "Destination": "/etc/kafka/secrets", "RW": true }]
        });
        (body, actual, image)
    }

    #[test]
    fn a_container_made_as_defined_does_not_differ() {
        let (body, actual, image) = made();
        assert_eq!(differences(&body, &actual, &image), []);
    }

    #[test]
    fn an_anonymous_volume_that_was_passed_on_is_no_difference() {
        let (mut body, actual, image) = made();
        let passed_on = json!({ "Type": "volume", "Source": "1".repeat(64), "Target": "/etc/kafka/secrets" });
        body.0["HostConfig"]["Mounts"] = json!([passed_on]);
        assert_eq!(differences(&body, &actual, &image), []);
    }

    #[test]
    fn every_point_is_told_by_its_name_and_secrets_by_theirs_only() {
        type Change = fn(&mut Value);
        let changes: [(&str, Change); 12] = [
            ("image", |body| body["Image"] = json!("apache/kafka:4.2.0")),
            ("command", |body| body["Cmd"] = json!(["walk"])),
            ("entrypoint", |body| body["Entrypoint"] = json!(["/other"])),
            ("environment A", |body| body["Env"] = json!(["PASSWORD=x"])),
            ("environment PASSWORD", |body| {
                body["Env"] = json!(["A=1", "PASSWORD=y"])
            }),
            ("label team", |body| body["Labels"] = json!({ "team": "data" })),
            ("mount /etc/kafka", |body| {
                body["HostConfig"]["Binds"] = json!(["/d:/var/lib/kafka/data", "conf:/etc/kafka"])
            }),
            ("port 9092/tcp", |body| body["HostConfig"]["PortBindings"] = json!({})),
            ("network", |body| body["HostConfig"]["NetworkMode"] = json!("host")),
            ("memory", |body| body["HostConfig"]["Memory"] = Value::Null),
            ("ulimit nofile", |body| body["HostConfig"]["Ulimits"] = json!([])),
            ("extra hosts", |body| body["HostConfig"]["ExtraHosts"] = json!(["a:1"])),
        ];
        for (what, change) in changes {
            let (mut body, actual, image) = made();
            change(&mut body.0);
            let found = differences(&body, &actual, &image);
            assert_eq!(found.iter().map(|one| one.what.as_str()).collect::<Vec<_>>(), [what]);
            assert!(
                what != "environment PASSWORD" || found[0].wanted == REDACTED && found[0].actual == REDACTED,
                "{found:?}"
            );
        }
    }

    #[test]
    fn a_password_within_a_variable_or_a_command_is_not_shown() {
        let (mut body, actual, image) = made();
        body.0["Env"] = json!(["A=-Djavax.net.ssl.keyStorePassword=hunter2", "PASSWORD=x"]);
        body.0["Cmd"] = json!(["--override", "ssl.key.password=hunter2"]);
        let found = differences(&body, &actual, &image);
        assert!(
            found.len() == 2 && !format!("{found:?}").contains("hunter2"),
            "{found:?}"
        );
    }
}
