//! Formats log dirs with Kafka's own tool, in a container that runs once. The new log dirs are created beside the live
//! ones and then swapped in.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use kbo_core::ports::node::{FormatRequest, NodeError, NodeErrorKind};
use serde_json::{Value, json};

use crate::kafka::{Endpoint, NodeKafkaConfig};

/// Where the container writes the settings of a node without a properties file. Every user may, in every image.
const WRITTEN: &str = "/dev/shm/kbo-format.properties";

/// Looks for the tool in the paths of common images. As a last resort for images without scripts, it calls Java
/// directly.
const SCRIPT: &str = r#"set -eu
[ -z "${KBO_SETTINGS:-}" ] || printf %s "$KBO_SETTINGS" > "$KBO_SETTINGS_FILE"
for tool in kafka-storage kafka-storage.sh /opt/kafka/bin/kafka-storage.sh /opt/bitnami/kafka/bin/kafka-storage.sh; do
  if command -v "$tool" >/dev/null 2>&1; then exec "$tool" "$@"; fi
done
for libs in /opt/kafka/libs /usr/share/java/kafka; do
  if [ -d "$libs" ]; then exec java -Xmx256m -XX:TieredStopAtLevel=1 -cp "$libs/*" kafka.tools.StorageTool "$@"; fi
done
echo "this image has no kafka-storage" >&2
exit 127
"#;

/// A properties file with what the tool reads of a configuration: roles, quorum, log dirs and listeners. The images' start scripts would
/// write one, but they also format in their own way. The log dirs record no security protocol, so it needs no secret.
pub(super) fn settings(config: &NodeKafkaConfig, request: &FormatRequest) -> String {
    const KEPT: &str = "process.roles node.id controller.quorum.voters controller.quorum.bootstrap.servers controller.listener.names \
        advertised.listeners metadata.log.dir";
    let own = |key: &str| config.own.get(key).map(str::trim).filter(|value| !value.is_empty());
    let mut lines: Vec<(&str, String)> = KEPT
        .split(' ')
        .filter_map(|key| Some((key, own(key)?.to_owned())))
        .collect();
    // Without `listeners`, the start scripts take the advertised ones.
    let listeners = match own("listeners") {
        None if !config.advertised.is_empty() => &config.advertised,
        _ => &config.listeners,
    };
    lines.extend(
        own("listeners")
            .or(own("advertised.listeners"))
            .map(|list| ("listeners", list.to_owned())),
    );
    let controllers = &config.controller_listener_names;
    let names = listeners
        .iter()
        .chain(&config.advertised)
        .map(|listener| &listener.name);
    let protocols: BTreeSet<String> = names
        .chain(controllers)
        .map(|name| format!("{name}:PLAINTEXT"))
        .collect();
    lines.push(("listener.security.protocol.map", Vec::from_iter(protocols).join(",")));
    let is_for_clients = |listener: &&Endpoint| !controllers.contains(&listener.name);
    let between_brokers = config.advertised.iter().chain(listeners).find(is_for_clients);
    lines.extend(between_brokers.map(|listener| ("inter.broker.listener.name", listener.name.clone())));
    // Confluent and Bitnami set them in their scripts.
    let dirs = if config.log_dirs.is_empty() {
        &request.targets
    } else {
        &config.log_dirs
    };
    lines.push(("log.dirs", dirs.join(",")));
    let line = |(key, value): &(&str, String)| format!("{key}={}\n", value.replace('\\', "\\\\").replace('\n', "\\n"));
    lines.iter().map(line).collect()
}

/// The definition of the container. It is the node's own, with a different program, without network, and with `staged`
/// as log dirs. These are paths on the engine's machine, in the order of the request's targets. `settings` take the place of a
/// properties file.
pub(super) fn one_shot(request: &FormatRequest, settings: Option<&str>, staged: &[PathBuf]) -> Value {
    let mut body = request.body.0.clone();
    let mut arguments = vec![
        "kbo-format".to_owned(),
        "format".to_owned(),
        "-t".to_owned(),
        request.cluster_id.to_string(),
        "-c".to_owned(),
        settings.map_or(request.properties.as_str(), |_| WRITTEN).to_owned(),
    ];
    arguments.extend(request.arguments.iter().cloned());
    body["Entrypoint"] = json!(["/bin/sh", "-c", SCRIPT]);
    body["Cmd"] = json!(arguments);
    // The JVM's port for remote management is useless here, and the node's container may already be using it.
    let is_jmx = |entry: &Value| entry.as_str().is_some_and(|entry| entry.contains("JMX"));
    let environment = body["Env"].as_array().cloned().unwrap_or_default();
    let own = settings.map(|text| {
        [
            json!(format!("KBO_SETTINGS={text}")),
            json!(format!("KBO_SETTINGS_FILE={WRITTEN}")),
        ]
    });
    let environment = environment.into_iter().filter(|entry| !is_jmx(entry));
    body["Env"] = environment.chain(own.into_iter().flatten()).collect();
    if let Some(body) = body.as_object_mut() {
        for name in ["ExposedPorts", "NetworkingConfig", "Healthcheck"] {
            body.remove(name);
        }
    }
    let host = &mut body["HostConfig"];
    host["NetworkMode"] = json!("none");
    host["RestartPolicy"] = json!({ "Name": "no" });
    if let Some(host) = host.as_object_mut() {
        // Neither is allowed without a network.
        host.remove("PortBindings");
        host.remove("ExtraHosts");
    }
    let is_target = |path: &str| {
        request
            .targets
            .iter()
            .any(|target| target.trim_end_matches('/') == path.trim_end_matches('/'))
    };
    let mut binds = host["Binds"].as_array().cloned().unwrap_or_default();
    binds.retain(|bind| {
        !bind
            .as_str()
            .and_then(|bind| bind.split(':').nth(1))
            .is_some_and(is_target)
    });
    let over = staged.iter().zip(&request.targets);
    binds.extend(over.map(|(path, target)| json!(format!("{}:{target}", path.display()))));
    host["Binds"] = json!(binds);
    if let Some(mounts) = host["Mounts"].as_array_mut() {
        mounts.retain(|mount| !mount["Target"].as_str().is_some_and(is_target));
    }
    body
}

/// User and group of Kafka's process, from the container's definition or the image. If only a name is known, it is
/// 1000, which is the id of `appuser` in common images.
pub(super) fn owner(body: &Value, image: &Value) -> (u32, u32) {
    let user = [&body["User"], &image["User"]]
        .into_iter()
        .filter_map(Value::as_str)
        .find(|user| !user.is_empty());
    let Some(user) = user else { return (0, 0) };
    let (user, group) = user.split_once(':').unwrap_or((user, ""));
    let uid = if user == "root" {
        0
    } else {
        user.parse().unwrap_or(1000)
    };
    (uid, group.parse().unwrap_or(uid))
}

/// Checks that the tool has formatted the staged directories. It writes to the log dirs that the properties file lists.
pub(super) fn check(staged: &[PathBuf], request: &FormatRequest) -> Result<(), NodeError> {
    let empty = |dir: &&PathBuf| !Path::exists(&dir.join("meta.properties"));
    match staged.iter().zip(&request.targets).find(|(dir, _)| empty(dir)) {
        None => Ok(()),
        Some((_, target)) => {
            let text = format!(
                "kafka-storage wrote no meta.properties to {target}: log.dirs in {} lists other directories",
                if request.properties.is_empty() {
                    "the container"
                } else {
                    &request.properties
                }
            );
            Err(NodeError::new(NodeErrorKind::State, text)
                .hint("set `data_mount` of the container and log.dirs to the same path"))
        }
    }
}
