//! Formats log dirs with Kafka's own tool, in a container that runs once, or beside a service. The new log dirs are created beside the live
//! ones and then swapped in.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use kbo_core::inventory::Dataset;
use kbo_core::ports::node::{FormatReport, FormatRequest, NodeError, NodeErrorKind};
use kbo_core::text::counted;
use kbo_kafka::settings::config::{Endpoint, NodeKafkaConfig};
use serde_json::{Value, json};

use crate::data::stage;
use crate::local::{LocalNode, blocking};

/// Where the container writes the settings of a node without a properties file. Every user may, in every image.
const WRITTEN: &str = "/dev/shm/kbo-format.properties";

/// Looks for the tool in the paths of common images. As a last resort for images without scripts, it calls Java
/// directly.
pub(crate) const SCRIPT: &str = r#"set -eu
[ -z "${KBO_SETTINGS:-}" ] || printf %s "$KBO_SETTINGS" > "$KBO_SETTINGS_FILE"
for tool in kafka-storage kafka-storage.sh /opt/kafka/bin/kafka-storage.sh /opt/bitnami/kafka/bin/kafka-storage.sh; do
  if command -v "$tool" >/dev/null 2>&1; then exec "$tool" "$@"; fi
done
for libs in /opt/kafka/libs /usr/share/java/kafka; do
  if [ -d "$libs" ]; then exec java -Xmx256m -XX:TieredStopAtLevel=1 -cp "$libs/*" kafka.tools.StorageTool "$@"; fi
done
echo "kafka-storage was not found" >&2
exit 127
"#;

impl LocalNode {
    /// Stages formatted log dirs.
    pub(crate) async fn format_log_dirs(&self, request: &FormatRequest) -> Result<FormatReport, NodeError> {
        let body = &request.body;
        let image = match &self.service {
            Some(_) => Value::Null,
            None => self.pulled_image(body.image()).await?,
        };
        let (run, dirs) = (request.run.clone(), self.spec.dirs_of(&[Dataset::Data]));
        if dirs.len() != request.targets.len() {
            let text = format!(
                "the container has mounts for {}, but `data` has {}",
                counted(request.targets.len(), "log dir"),
                dirs.len()
            );
            return Err(NodeError::new(NodeErrorKind::State, text));
        }
        let config = match request.properties.as_str() {
            "" => Some(self.kafka_without_file(body).await?),
            _ => None,
        };
        let owner = owner(&body.0, &image);
        let staged = blocking({
            let (run, dirs) = (run.clone(), dirs.clone());
            move || stage::fresh(&run, &dirs, owner)
        })
        .await?;
        let output = match (&self.service, &config) {
            (Some(service), Some(config)) => service.format(request, config, &staged).await?,
            _ => self.format_in_container(request, config.as_ref(), &staged).await?,
        };
        check(&staged, request)?;
        blocking(move || stage::seal(&run, &dirs)).await?;
        Ok(FormatReport { output })
    }

    async fn pulled_image(&self, name: &str) -> Result<Value, NodeError> {
        if let Some(image) = self.runtime.containers()?.image(name).await? {
            return Ok(image);
        }
        self.runtime.containers()?.pull(name).await?;
        Ok(self.runtime.containers()?.image(name).await?.unwrap_or_default())
    }

    async fn format_in_container(
        &self,
        request: &FormatRequest,
        config: Option<&NodeKafkaConfig>,
        staged: &[PathBuf],
    ) -> Result<String, NodeError> {
        let placed = |path: &PathBuf| self.spec.engine_paths.is_empty() || self.spec.on_engine(path) != *path;
        if let Some(path) = staged.iter().find(|path| !placed(path)) {
            let text = format!("{} has no path on the engine's machine", path.display());
            return Err(
                NodeError::new(NodeErrorKind::State, text).hint("are the log dirs in the `mounts` of the container?")
            );
        }
        let outside: Vec<PathBuf> = staged.iter().map(|path| self.spec.on_engine(path)).collect();
        let name = format!("{}.kbo-format-{}", self.spec.container, request.run);
        let settings = config.map(|config| settings(config, request, str::to_owned));
        let body = one_shot(request, settings.as_deref(), &outside);
        match self.runtime.containers()?.run_once(&name, &body).await? {
            (0, output) => Ok(output),
            (code, output) => {
                let text = format!("kafka-storage failed with exit code {code}: {}", output.trim());
                Err(NodeError::new(NodeErrorKind::State, text))
            }
        }
    }
}

/// A properties file with what the tool reads of a configuration: roles, quorum, log dirs and listeners. The images' start scripts would
/// write one, but they also format in their own way. The log dirs record no security protocol, so it needs no secret.
/// `moved` tells where the tool finds a log dir.
pub(crate) fn settings(config: &NodeKafkaConfig, request: &FormatRequest, moved: impl Fn(&str) -> String) -> String {
    const KEPT: &str = "process.roles node.id controller.quorum.voters controller.quorum.bootstrap.servers controller.listener.names \
        advertised.listeners";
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
    lines.push(("log.dirs", Vec::from_iter(dirs.iter().map(|dir| moved(dir))).join(",")));
    lines.extend(own("metadata.log.dir").map(|dir| ("metadata.log.dir", moved(dir))));
    let line = |(key, value): &(&str, String)| format!("{key}={}\n", value.replace('\\', "\\\\").replace('\n', "\\n"));
    lines.iter().map(line).collect()
}

/// What follows [`SCRIPT`] in the command of its shell.
pub(crate) fn arguments(request: &FormatRequest, properties: &str) -> Vec<String> {
    let own = [
        "kbo-format",
        "format",
        "-t",
        request.cluster_id.as_str(),
        "-c",
        properties,
    ];
    [own.map(str::to_owned).as_slice(), &request.arguments].concat()
}

/// The definition of the container. It is the node's own, with a different program, without network, and with `staged`
/// as log dirs. These are paths on the engine's machine, in the order of the request's targets. `settings` take the place of a
/// properties file.
fn one_shot(request: &FormatRequest, settings: Option<&str>, staged: &[PathBuf]) -> Value {
    let mut body = request.body.0.clone();
    body["Entrypoint"] = json!(["/bin/sh", "-c", SCRIPT]);
    body["Cmd"] = json!(arguments(request, settings.map_or(&request.properties, |_| WRITTEN)));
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
pub(crate) fn owner(body: &Value, image: &Value) -> (u32, u32) {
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
fn check(staged: &[PathBuf], request: &FormatRequest) -> Result<(), NodeError> {
    let empty = |dir: &&PathBuf| !Path::exists(&dir.join("meta.properties"));
    match staged.iter().zip(&request.targets).find(|(dir, _)| empty(dir)) {
        None => Ok(()),
        Some((_, target)) => {
            let text = format!(
                "kafka-storage wrote no meta.properties to {target}: log.dirs in {} lists other directories",
                if request.properties.is_empty() {
                    "its configuration"
                } else {
                    &request.properties
                }
            );
            Err(NodeError::new(NodeErrorKind::State, text)
                .hint("compare log.dirs with `data` of the node, and with `data_mount` if it has a container"))
        }
    }
}
