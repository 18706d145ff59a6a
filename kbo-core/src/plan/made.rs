//! The settings of new containers and of the log dirs of new nodes.

use std::fmt;

use serde::{Deserialize, Serialize, Serializer};

use crate::container::Body;
use crate::ids::{ClusterId, RunId};
use crate::ports::node::FormatRequest;

/// A container that a run creates. When it is printed or journalled, it contains the names of secrets without their
/// values. So only the process that made the plan can create the container.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub struct PlannedContainer(Body);

impl PlannedContainer {
    /// What the engine is asked for.
    pub(crate) fn body(&self) -> &Body {
        &self.0
    }
}

impl From<Body> for PlannedContainer {
    fn from(body: Body) -> Self {
        Self(body)
    }
}

impl Serialize for PlannedContainer {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.redacted().serialize(serializer)
    }
}

/// A line for each thing that is set.
impl fmt::Display for PlannedContainer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.lines().join("\n"))
    }
}

/// How the log dirs of a node are formatted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedFormat {
    /// Container definition whose image, user and mounts are used.
    pub container: PlannedContainer,
    /// Path of Kafka's properties file in the container; empty if the settings are those of the container.
    pub properties: String,
    /// The log dirs as paths in the container.
    pub log_dirs: Vec<String>,
    /// The id to write.
    pub cluster_id: ClusterId,
    /// Further arguments for `kafka-storage format`, as a dynamic quorum needs them.
    pub arguments: Vec<String>,
}

impl PlannedFormat {
    /// What the node is asked for.
    pub(crate) fn request(&self, run: &RunId) -> FormatRequest {
        FormatRequest {
            run: run.clone(),
            body: self.container.body().clone(),
            properties: self.properties.clone(),
            targets: self.log_dirs.clone(),
            cluster_id: self.cluster_id.clone(),
            arguments: self.arguments.clone(),
        }
    }
}

/// A line for each thing that is set.
impl fmt::Display for PlannedFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            container,
            properties,
            log_dirs,
            cluster_id,
            arguments,
        } = self;
        writeln!(f, "cluster id: {cluster_id}")?;
        writeln!(f, "log dirs: {}", log_dirs.join(" "))?;
        match properties.as_str() {
            "" => writeln!(f, "settings: those that the node has")?,
            file => writeln!(f, "properties file: {file}")?,
        }
        if !arguments.is_empty() {
            writeln!(f, "arguments: {}", arguments.join(" "))?;
        }
        // A service has no image.
        match container.body().image() {
            "" => write!(f, "program: kafka-storage of the node"),
            _ => write!(f, "{container}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_planned_format_tells_what_kafka_storage_is_given() {
        let planned = PlannedFormat {
            container: Body(json!({ "Image": "kafka" })).into(),
            properties: "/etc/kafka/server.properties".to_owned(),
            log_dirs: vec!["/a".to_owned(), "/b".to_owned()],
            cluster_id: "kboLabSshCluster00001Q".parse().unwrap(),
            arguments: vec!["--standalone".to_owned()],
        };
        assert_eq!(
            planned.to_string(),
            "cluster id: kboLabSshCluster00001Q\nlog dirs: /a /b\nproperties file: /etc/kafka/server.properties\n\
             arguments: --standalone\nimage: kafka"
        );
        let of_a_service = PlannedFormat {
            container: Body(json!({})).into(),
            properties: String::new(),
            ..planned
        };
        let text = of_a_service.to_string();
        assert!(text.ends_with("\nprogram: kafka-storage of the node"), "{text}");
        assert!(text.contains("\nsettings: those that the node has\n"), "{text}");
    }

    #[test]
    fn a_planned_container_tells_the_names_of_its_secrets_and_not_their_values() {
        let body = Body(json!({
            "Image": "apache/kafka:4.1.1",
            "Env": ["KAFKA_HEAP_OPTS=-Xmx2g", "KAFKA_SSL_KEY_PASSWORD=hunter2"],
            "Cmd": ["run", "--password", "hunter2"],
        }));
        let planned = PlannedContainer::from(body.clone());
        assert_eq!(
            planned.to_string(),
            "image: apache/kafka:4.1.1\n\
             command: run --password [redacted]\n\
             environment KAFKA_HEAP_OPTS: -Xmx2g\n\
             environment KAFKA_SSL_KEY_PASSWORD: [redacted]"
        );
        let written = serde_json::to_string(&planned).unwrap();
        assert!(
            !written.contains("hunter2") && written.contains("KAFKA_SSL_KEY_PASSWORD"),
            "{written}"
        );
        assert!(!format!("{planned:?}").contains("hunter2"));
        assert_eq!(planned.body(), &body);
    }
}
