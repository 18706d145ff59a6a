//! Where the image and the settings come from with which a node is formatted.

use serde_json::{Value, json};

use crate::container::{Body, command_names, variable};
use crate::inventory::Node;
use crate::orchestrator::Formatting;
use crate::ports::node::{ContainerFacts, NodeFacts, QuorumSetup};
use crate::preflight::mounted_at;

/// The id with which the start script of apache/kafka formats if `CLUSTER_ID` is not set.
const APACHE_ID: &str = "5L6g3nShT-eMCtK--X86sw";

/// What a node is formatted with.
pub(super) struct Recipe {
    pub(super) body: Body,
    /// Kafka's properties file; empty if the settings are the variables of `body`, or else those of the existing container.
    pub(super) properties: String,
    pub(super) log_dirs: Vec<String>,
    /// The only cluster id that the container starts with. The images' start scripts end it if the log dirs have another.
    pub(super) cluster_id: Option<String>,
}

impl Recipe {
    /// That of kbo.toml, or of the existing container if kbo.toml does not say how Kafka is configured.
    pub(crate) fn of(node: &Node, request: &Formatting, facts: Option<&NodeFacts>) -> Option<Self> {
        let container = facts.and_then(|facts| facts.container.as_ref().ok()?.as_ref());
        let ignores = |file: &str| {
            let config = container.map(|container| &container.definition["Config"]);
            config.is_some_and(|config| has_roles(config) && !command_names(config, file))
        };
        let defined = request.nodes.get(&node.name).filter(|(body, file, _)| {
            if file.is_empty() {
                has_roles(&body.0)
            } else {
                !ignores(file)
            }
        });
        match defined {
            Some((body, properties, log_dirs)) => Some(Self {
                cluster_id: demanded_id(&body.0).filter(|_| properties.is_empty()),
                body: body.clone(),
                properties: properties.clone(),
                log_dirs: log_dirs.clone(),
            }),
            None => Some(Self::of_container(node, facts?, container?)),
        }
    }

    fn of_container(node: &Node, facts: &NodeFacts, container: &ContainerFacts) -> Self {
        let (config, host) = (&container.definition["Config"], &container.definition["HostConfig"]);
        let known = facts.kafka.iter().flatten().flat_map(|setup| &setup.log_dirs);
        let inside = |dir: &String| {
            let found = known.clone().find(|known| known.configured_as.as_ref() == Some(dir));
            let path = found.map(|known| known.path.clone());
            path.or_else(|| mounted_at(container, dir))
                .unwrap_or_else(|| dir.clone())
        };
        Self {
            // The tool needs nothing else, and secrets are redacted here.
            body: Body(json!({
                "Image": container.image,
                "User": config["User"],
                "HostConfig": { "SecurityOpt": host["SecurityOpt"], "UsernsMode": host["UsernsMode"] },
            })),
            properties: String::new(),
            log_dirs: node.data.iter().map(inside).collect(),
            cluster_id: demanded_id(config),
        }
    }

    /// The quorum according to the variables of a definition. The node cannot tell, since its container need not exist yet.
    pub(super) fn quorum(&self) -> Option<QuorumSetup> {
        let body = &self.body.0;
        if !self.properties.is_empty() || !has_roles(body) {
            return None;
        }
        let controller = || {
            let name = setting(body, "CONTROLLER_LISTENER_NAMES")?.split(',').next()?.trim();
            let lists = ["ADVERTISED_LISTENERS", "LISTENERS"].into_iter();
            let mut listeners = lists
                .filter_map(|key| setting(body, key))
                .flat_map(|list| list.split(','));
            let address = listeners.find_map(|listener| listener.trim().strip_prefix(name)?.strip_prefix("://"))?;
            match address.rsplit_once(':')? {
                ("" | "0.0.0.0" | "[::]", port) => Some(format!("{}:{port}", body["Hostname"].as_str()?)),
                _ => Some(address.to_owned()),
            }
        };
        Some(QuorumSetup {
            node_id: setting(body, "NODE_ID").and_then(|id| id.parse().ok()),
            is_static: setting(body, "CONTROLLER_QUORUM_VOTERS").is_some(),
            controller: controller(),
        })
    }
}

/// A setting of Kafka, by the variables of Apache and Confluent or by those of Bitnami.
fn setting<'a>(config: &'a Value, name: &str) -> Option<&'a str> {
    variable(config, &format!("KAFKA_{name}")).or_else(|| variable(config, &format!("KAFKA_CFG_{name}")))
}

fn has_roles(config: &Value) -> bool {
    setting(config, "PROCESS_ROLES").is_some()
}

fn demanded_id(config: &Value) -> Option<String> {
    let image = config["Image"].as_str().unwrap_or_default();
    let is_default = config["Cmd"].is_null() && config["Entrypoint"].is_null();
    let is_apache = command_names(config, "/etc/kafka/docker/run") || is_default && image.contains("apache/kafka");
    let has_script = is_apache || has_roles(config);
    let id = variable(config, "CLUSTER_ID").filter(|_| has_script);
    id.or(is_apache.then_some(APACHE_ID)).map(str::to_owned)
}
