//! The nodes of a cluster, their configuration, and the command of their containers.

use super::{Kind, Shape, classes};

/// Version of Kafka if KAFKA_VERSION is not set.
pub(super) const DEFAULT_VERSION: &str = "4.4.0";

/// Seconds that the engine gives Kafka to stop, like kbo.
pub(super) const STOP_TIMEOUT: &str = "360";

/// Role of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Member of the metadata quorum.
    Controller,
    /// Stores the data of topics.
    Broker,
    /// Both in one process.
    Combined,
}

impl Role {
    /// Returns the name that kbo.toml uses.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Controller => "controller",
            Self::Broker => "broker",
            Self::Combined => "combined",
        }
    }

    /// Whether the node stores the data of topics.
    #[must_use]
    pub fn is_broker(self) -> bool {
        self != Self::Controller
    }

    /// Whether the node is a member of the metadata quorum.
    #[must_use]
    pub fn is_controller(self) -> bool {
        self != Self::Broker
    }
}

/// A node of a lab.
#[derive(Clone, Debug)]
pub struct Node {
    /// Name of the node and its container.
    pub name: String,
    /// Role in the cluster.
    pub role: Role,
    /// `node.id`.
    pub id: u32,
    /// IP address.
    pub ip: String,
}

impl Node {
    /// Returns the host name in the node's certificate, a direct subdomain of the lab's domain.
    #[must_use]
    pub fn host(&self) -> String {
        format!("{}.{}", self.name, super::DOMAIN)
    }
}

/// Returns the value of KAFKA_VERSION, if it is set.
pub(super) fn wanted_version() -> Option<String> {
    std::env::var("KAFKA_VERSION")
        .ok()
        .filter(|version| !version.is_empty())
}

/// Default number of controllers.
pub(super) const CONTROLLERS: u32 = 3;

/// Default number of brokers.
pub(super) const BROKERS: u32 = 3;

/// Returns the nodes of the usual lab, in start order.
pub(super) fn nodes(kind: Kind) -> Vec<Node> {
    nodes_of(kind, &Shape::default())
}

/// Returns the nodes of a lab of this shape, in start order.
pub(super) fn nodes_of(kind: Kind, shape: &Shape) -> Vec<Node> {
    let (prefix, network) = match kind {
        Kind::Ssh => ("kafka", "10.77.0"),
        Kind::Docker => ("kbo-lab", "172.28.77"),
    };
    let node = |role: Role, index: u32, id: u32, host: u32| Node {
        name: format!("{prefix}-{}-{index}", role.name()),
        role,
        id,
        ip: format!("{network}.{host}"),
    };
    if shape.combined {
        return (1..=shape.brokers)
            .map(|i| node(Role::Combined, i, i, 30 + i))
            .collect();
    }
    let controllers = (1..=shape.controllers).map(|i| node(Role::Controller, i, i, 20 + i));
    let brokers = (1..=shape.brokers).map(|i| node(Role::Broker, i, shape.controllers + i, 30 + i));
    controllers.chain(brokers).collect()
}

/// Returns the name of the cluster in the lab's kbo.toml.
pub(super) fn cluster_name(kind: Kind) -> &'static str {
    match kind {
        Kind::Ssh => "lab-ssh",
        Kind::Docker => "lab-docker",
    }
}

/// Returns the cluster id of a lab: 16 bytes in base64url.
pub(super) fn cluster_id(kind: Kind) -> &'static str {
    match kind {
        Kind::Ssh => "kboLabSshCluster00001Q",
        Kind::Docker => "kboLabDockerClust0001Q",
    }
}

/// Returns the addresses of all brokers, for clients.
pub(super) fn bootstrap(nodes: &[Node]) -> String {
    addresses(nodes, Role::is_broker, |node| format!("{}:9092", node.ip))
}

fn addresses(nodes: &[Node], is_meant: fn(Role) -> bool, address: impl Fn(&Node) -> String) -> String {
    let meant = nodes.iter().filter(|node| is_meant(node.role));
    meant.map(address).collect::<Vec<_>>().join(",")
}

/// Returns the names and contents of the files in the configuration directory of one of the `nodes` of a lab.
pub(super) fn config_files(node: &Node, nodes: &[Node], shape: &Shape, log_dir: &str) -> [(&'static str, String); 3] {
    with_logging(server_properties(node, nodes, shape, log_dir))
}

/// Returns the files for a node that forms a cluster of its own.
pub(super) fn alone(log_dir: &str) -> [(&'static str, String); 3] {
    with_logging(format!(
        "process.roles=broker,controller\n\
         node.id=1\n\
         controller.quorum.voters=1@127.0.0.1:9093\n\
         controller.listener.names=CONTROLLER\n\
         listeners=PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093\n\
         listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT\n\
         log.dirs={log_dir}\n"
    ))
}

fn with_logging(server: String) -> [(&'static str, String); 3] {
    [
        ("server.properties", server),
        ("log4j2.properties", LOG4J2.to_owned()),
        ("log4j.properties", RELOAD4J.to_owned()),
    ]
}

/// Sets properties: replaces existing keys and adds new ones.
pub(crate) fn with_values(text: &str, values: &[(&str, String)]) -> String {
    let is_other = |line: &&str| !values.iter().any(|(key, _)| line.starts_with(&format!("{key}=")));
    let kept = text.lines().filter(is_other).map(|line| format!("{line}\n"));
    kept.chain(values.iter().map(|(key, value)| format!("{key}={value}\n")))
        .collect()
}

/// Bytes for the log cleaner's map of keys. Kafka's default is 128 MiB, a third of the lab's heap. It is allocated at every start, and
/// once more when a setting of the cleaner changes, for which there is no room.
const CLEANER_BUFFER: u32 = 8 << 20;

fn server_properties(node: &Node, nodes: &[Node], shape: &Shape, log_dir: &str) -> String {
    let controllers = |address: fn(&Node) -> String| addresses(nodes, Role::is_controller, address);
    let quorum = match shape.dynamic_quorum {
        false => {
            let voters = controllers(|other| format!("{}@{}:9093", other.id, other.ip));
            format!("controller.quorum.voters={voters}")
        }
        true => {
            let servers = controllers(|other| format!("{}:9093", other.ip));
            format!("controller.quorum.bootstrap.servers={servers}")
        }
    };
    let log_dirs = shape.dirs(log_dir).join(",");
    let (replicas, in_sync) = (shape.replicas(), shape.replicas().min(2));
    let Node { id, ip, role, .. } = node;
    let listeners = match role {
        Role::Controller => format!("listeners=CONTROLLER://{ip}:9093\n"),
        Role::Combined => format!(
            "listeners=PLAINTEXT://{ip}:9092,CONTROLLER://{ip}:9093\nadvertised.listeners=PLAINTEXT://{ip}:9092\n\
             inter.broker.listener.name=PLAINTEXT\n"
        ),
        Role::Broker => format!(
            "listeners=PLAINTEXT://{ip}:9092\nadvertised.listeners=PLAINTEXT://{ip}:9092\ninter.broker.listener.name=PLAINTEXT\n"
        ),
    };
    format!(
        "process.roles={}\n\
         node.id={id}\n\
         {quorum}\n\
         controller.listener.names=CONTROLLER\n\
         {listeners}\
         listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT\n\
         log.dirs={log_dirs}\n\
         log.segment.bytes=67108864\n\
         num.partitions=3\n\
         default.replication.factor={replicas}\n\
         min.insync.replicas={in_sync}\n\
         auto.create.topics.enable=false\n\
         offsets.topic.replication.factor={replicas}\n\
         offsets.topic.num.partitions=10\n\
         transaction.state.log.replication.factor={replicas}\n\
         transaction.state.log.num.partitions=10\n\
         transaction.state.log.min.isr={in_sync}\n\
         group.initial.rebalance.delay.ms=0\n\
         num.recovery.threads.per.data.dir=2\n\
         log.cleaner.dedupe.buffer.size={CLEANER_BUFFER}\n\
         message.max.bytes=4194304\n",
        match role {
            Role::Combined => "broker,controller",
            role => role.name(),
        }
    )
}

/// Returns the script that a node's container runs, in apache/kafka and in the lab's own image. It formats the
/// directory only if it is empty. The class path lists every jar, as in `bin/kafka-run-class.sh`. Java replaces the
/// shell, so that it receives the engine's SIGTERM.
pub(super) fn container_script(kind: Kind, shape: &Shape, log_dir: &str) -> String {
    let (before, options) = format_options(kind, shape);
    format!(
        "set -eu\n\
         libs=$(echo /opt/kafka/libs/*.jar | tr ' ' :)\n\
         if [ ! -e {log_dir}/meta.properties ]; then\n\
         {before}\
         java -XX:SharedArchiveFile={archive} -Xmx128m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp \"$libs\" \
         kafka.tools.StorageTool format -g -t {} -c /etc/kafka/server.properties{options}\n\
         fi\n\
         exec java -XX:SharedArchiveFile={archive} {} -cp \"$libs\" kafka.Kafka /etc/kafka/server.properties\n",
        cluster_id(kind),
        java(),
        archive = classes::KAFKA,
    )
}

/// Returns what a node has to find out before it formats its log dirs, and the options for that. All nodes of a lab run the
/// same script.
fn format_options(kind: Kind, shape: &Shape) -> (String, String) {
    let (mut before, mut options) = (String::new(), String::new());
    if shape.dynamic_quorum {
        // An id in Kafka's form: 16 bytes in base64url.
        let voter = |node: &Node| format!("{}@{}:9093:kboLabDirectory{:05}AQ", node.id, node.ip, node.id);
        let voters = addresses(&nodes_of(kind, shape), Role::is_controller, voter);
        before = format!(
            "quorum=--no-initial-controllers\n\
             if grep -q '^process.roles=.*controller' /etc/kafka/server.properties; then\n\
             quorum='--initial-controllers {voters}'\n\
             fi\n"
        );
        options.push_str(" $quorum");
    }
    if let Some(version) = shape.transactions {
        options.push_str(&format!(" --feature transaction.version={version}"));
    }
    (before, options)
}

/// Returns the Java options for Kafka, chosen for frequent starts and little data. A Kafka that runs out of memory exits: otherwise it
/// goes on without whatever it was doing, and a test fails much later for no visible reason.
pub(super) fn java() -> String {
    "-Xms128m -Xmx384m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:+ExitOnOutOfMemoryError \
     -Dlog4j2.configurationFile=/etc/kafka/log4j2.properties -Dlog4j.configuration=file:/etc/kafka/log4j.properties"
        .to_owned()
}

/// Returns the part of the container table in kbo.toml that all labs share.
pub(super) fn container_toml(kind: Kind, shape: &Shape, log_dir: &str) -> String {
    format!(
        "entrypoint = [\"/bin/sh\"]\ncommand = [\"-c\", {:?}]\nuser = \"1000:1000\"\n",
        container_script(kind, shape, log_dir)
    )
}

const LOG4J2: &str = include_str!("../../lab/images/common/log4j2.properties");
const RELOAD4J: &str = include_str!("../../lab/images/common/log4j.properties");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_id_is_22_characters_that_decode_to_16_bytes() {
        for kind in Kind::ALL {
            let id = cluster_id(kind);
            assert_eq!(id.len(), 22);
            // 22 characters have 132 bits, so the last four must be zero.
            assert!(id.ends_with(['A', 'Q', 'g', 'w']));
        }
    }

    #[test]
    fn controllers_come_before_brokers_and_ids_are_unique() {
        let nodes = nodes(Kind::Ssh);
        assert_eq!(nodes.iter().map(|node| node.id).collect::<Vec<_>>(), [1, 2, 3, 4, 5, 6]);
        assert_eq!(nodes[0].name, "kafka-controller-1");
        assert_eq!(nodes[5].ip, "10.77.0.33");
    }

    #[test]
    fn a_combined_node_of_a_dynamic_quorum_has_both_listeners_and_formats_its_dirs_for_the_first_voters() {
        let shape = Shape {
            combined: true,
            dynamic_quorum: true,
            log_dirs: 2,
            transactions: Some(1),
            ..Shape::default()
        };
        let nodes = nodes_of(Kind::Docker, &shape);
        assert_eq!(nodes.len(), 3);
        let [(_, properties), ..] = config_files(&nodes[1], &nodes, &shape, "/data");
        for line in [
            "process.roles=broker,controller",
            "controller.quorum.bootstrap.servers=172.28.77.31:9093,172.28.77.32:9093,172.28.77.33:9093",
            "listeners=PLAINTEXT://172.28.77.32:9092,CONTROLLER://172.28.77.32:9093",
            "log.dirs=/data,/data-2",
        ] {
            assert!(properties.lines().any(|other| other == line), "{line}: {properties}");
        }
        let script = container_script(Kind::Docker, &shape, "/data");
        assert!(
            script.contains("2@172.28.77.32:9093:kboLabDirectory00002AQ,"),
            "{script}"
        );
        assert!(
            script.contains("server.properties $quorum --feature transaction.version=1\n"),
            "{script}"
        );
    }
}
