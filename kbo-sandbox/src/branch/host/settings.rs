//! The settings of a branch or an image: those that a rehearsal keeps of a broker, fitted to one node.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use kbo_core::ids::ClusterId;
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_core::text::some_of;
use kbo_kafka::files::metadata::OneNode;

use crate::branch::allowed::{OF_COORDINATORS, ONE_NODE, is_of_kafka};
use crate::branch::{Adaptations, IMAGE_DATA, IMAGE_PORT, Overruled};
use crate::drill::is_left_out;
use crate::drill::setup::{NEVER, NO_EXPIRY, NO_QUOTAS, Properties};

/// Few threads and small buffers, because many branches share a JVM. A branch never starts again, so it need not stop in order. Without
/// the controller's empty records, its metadata log grows only when something changes.
const SMALL: &str = "num.network.threads=1 num.io.threads=2 background.threads=2 num.recovery.threads.per.data.dir=2 \
    num.replica.fetchers=1 group.coordinator.threads=1 share.coordinator.threads=1 log.cleaner.threads=1 \
    log.cleaner.dedupe.buffer.size=2097152 offsets.load.buffer.size=262144 transaction.state.log.load.buffer.size=262144 \
    share.coordinator.load.buffer.size=262144 metric.reporters= auto.include.jmx.reporter=false controller.quorum.append.linger.ms=0 \
    controlled.shutdown.enable=false metadata.max.idle.interval.ms=0 internal.metadata.max.batch.size.in.bytes=2097152";

/// The start scripts that take Kafka's settings from variables, each with the prefix of those.
const SCRIPTS: [(&str, &str); 3] = [
    ("/etc/kafka/docker/run", "KAFKA_"),
    ("/etc/confluent/docker/run", "KAFKA_"),
    ("/opt/bitnami/scripts/kafka/run.sh", "KAFKA_CFG_"),
];

/// Kafka's default.
const DELETION_DELAY: Duration = Duration::from_secs(60);

pub(crate) const MIN_ISR: &str = "min.insync.replicas";

/// The properties and the metadata of one node.
#[derive(Clone, Default)]
pub(crate) struct Settings {
    pub(crate) properties: Properties,
    pub(crate) metadata: OneNode,
    pub(crate) warnings: Vec<String>,
    pub(crate) adaptations: Adaptations,
    /// Whether the cluster had one, of whatever class.
    pub(crate) has_authorizer: bool,
    /// After what time kbo has to remove the files of a deleted topic, if Kafka never will.
    pub(crate) deletion_delay: Option<Duration>,
}

impl Settings {
    /// The settings of a backup, for one node with this version of Kafka.
    pub(crate) fn fitted(&self, version: Option<&str>, lets_expire: bool) -> Self {
        let mut fitted = self.clone();
        fitted
            .metadata
            .retain_defaults(|key| is_of_kafka(key) && !is_left_out(key));
        fitted.set(ONE_NODE);
        fitted.set("group.initial.rebalance.delay.ms=0");
        let originals = self.metadata.topics().filter_map(|topic| self.metadata.original(topic));
        fitted.adaptations.replication = originals.collect();
        for (topic, key) in OF_COORDINATORS {
            fitted.set(&format!("{key}={}", self.metadata.partitions_of(topic).max(1)));
        }
        let fixed = NO_EXPIRY.iter().filter(|_| !lets_expire).chain(&NO_QUOTAS);
        fixed.for_each(|(key, value)| fitted.set(&format!("{key}={value}")));
        if self.has_authorizer || self.metadata.has_acls {
            fitted.set("authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer super.users=User:ANONYMOUS");
        }
        if let Some(version) = version.filter(|version| is_before_3_8(version)) {
            fitted.overrule(
                MIN_ISR,
                "1",
                &format!("Kafka {version} would refuse acks=all with one replica"),
            );
            for key in ["retention.ms", "retention.bytes"].into_iter().filter(|_| !lets_expire) {
                fitted.set(&format!("log.{key}=-1"));
                fitted.adaptations.defaults.push(key.to_owned());
                fitted.overrule(
                    key,
                    "-1",
                    &format!("Kafka {version} would delete old records 30 s after its start"),
                );
            }
        } else if !lets_expire {
            let own = self.properties.get("log.segment.delete.delay.ms");
            let own = own.and_then(|delay| delay.parse().ok());
            fitted.deletion_delay = Some(own.map_or(DELETION_DELAY, Duration::from_millis));
        }
        fitted
    }

    /// Completes those of a capture, which has neither a broker's settings nor features.
    pub(crate) fn of_capture(&mut self, version: Option<&str>) {
        self.metadata.make_portable();
        self.metadata
            .format_for(version.and_then(of_apache).unwrap_or_default());
    }

    /// Completes them for a branch, whose gates are at the `advertised` addresses and lead to the first listeners.
    pub(crate) fn of_branch(
        mut self,
        log_dir: &Path,
        advertised: &[&str],
        [first, second, own, controller]: [SocketAddr; 4],
    ) -> Self {
        self.set(SMALL);
        let (mut clients, mut told) = (String::new(), String::new());
        for (address, (name, listener)) in advertised.iter().zip([("PLAINTEXT", first), ("ALIAS", second)]) {
            clients += &format!("{name}://{listener},");
            told += &format!("{name}://{address},");
        }
        // A laptop that sleeps must not fence the broker. Its connections to itself must not count as clients.
        self.set(&format!(
            "log.dirs={} broker.session.timeout.ms={NEVER} controller.quorum.voters=1@{controller} inter.broker.listener.name=OWN \
             listeners={clients}OWN://{own},CONTROLLER://{controller} advertised.listeners={told}OWN://{own} \
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,ALIAS:PLAINTEXT,OWN:PLAINTEXT,CONTROLLER:PLAINTEXT",
            log_dir.display()
        ));
        self
    }

    /// Adds what the user has asked for, which wins.
    pub(crate) fn with(mut self, asked: &Properties) -> Self {
        asked.iter().for_each(|(key, value)| self.put(key, value));
        self
    }

    /// Completes them for an image that is built on the host's, and returns its variables. It cannot know its advertised address.
    pub(crate) fn variables(&mut self, cluster: &ClusterId) -> Result<Vec<String>, NodeError> {
        let prefix = prefix()?;
        self.metadata.forget_users();
        self.set(&format!(
            "log.dirs={IMAGE_DATA} controller.quorum.voters=1@localhost:9093 \
             listeners=PLAINTEXT://:{IMAGE_PORT},CONTROLLER://localhost:9093 \
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT"
        ));
        let variables = self
            .properties
            .iter()
            .map(|(key, value)| format!("{prefix}{}={value}", key.replace('.', "_").to_ascii_uppercase()));
        let of_scripts = match prefix {
            "KAFKA_" => format!("CLUSTER_ID={cluster}"),
            // Only Bitnami's earlier images need more than the first.
            _ => format!(
                "KAFKA_CLUSTER_ID={cluster} KAFKA_KRAFT_CLUSTER_ID={cluster} KAFKA_ENABLE_KRAFT=yes KAFKA_BROKER_ID=1 ALLOW_PLAINTEXT_LISTENER=yes"
            ),
        };
        Ok(variables.chain(of_scripts.split(' ').map(str::to_owned)).collect())
    }

    /// Sets words of the form `KEY=VALUE`, also against what the metadata have for all brokers.
    fn set(&mut self, pairs: &str) {
        for (key, value) in pairs.split_whitespace().filter_map(|pair| pair.split_once('=')) {
            self.put(key, value);
        }
    }

    fn put(&mut self, key: &str, value: &str) {
        self.properties.insert(key.to_owned(), value.to_owned());
        self.metadata.retain_defaults(|other| other != key);
    }

    /// Changes a setting of the topics that have one of their own, and warns of it.
    fn overrule(&mut self, key: &str, value: &str, why: &str) {
        let changed = self.metadata.configs.iter_mut().filter_map(|(name, config)| {
            let own = config.get_mut(key).filter(|own| *own != value)?;
            Some((name.clone(), std::mem::replace(own, value.to_owned())))
        });
        let (changed, mut names) = (Vec::from_iter(changed), vec![]);
        for (name, asked) in changed
            .into_iter()
            .filter(|(name, _)| !kbo_core::topics::is_internal(name))
        {
            let overruled = self.metadata.original(&name).map(|(topic, _)| Overruled {
                topic,
                key: key.to_owned(),
                made: value.to_owned(),
                asked: Some(asked),
            });
            self.adaptations.settings.extend(overruled);
            names.push(name);
        }
        if !names.is_empty() {
            self.warnings
                .push(format!("{key} of {} is set to {value}: {why}", some_of(&names)));
        }
    }
}

/// The prefix of the variables from which the host's image takes Kafka's settings, if an image can be built on it.
pub(crate) fn prefix() -> Result<&'static str, NodeError> {
    if Path::new(IMAGE_DATA).exists() {
        let error = NodeError::new(
            NodeErrorKind::Declined,
            "the image has the data of another backup already",
        );
        return Err(error.hint("name the image on which it is built with --image"));
    }
    let found = SCRIPTS.iter().find(|(script, _)| Path::new(script).exists());
    found.map(|(_, prefix)| *prefix).ok_or_else(|| {
        NodeError::new(
            NodeErrorKind::Declined,
            "the image has none of the start scripts of Apache, Confluent and Bitnami",
        )
        .hint("name another one with --image, such as apache/kafka of the same version")
    })
}

pub(crate) fn is_before_3_8(version: &str) -> bool {
    matches!(of_apache(version), Some((3, ..8)))
}

/// The major and the minor version. Confluent's 7.x is Kafka's 3.x.
fn of_apache(version: &str) -> Option<(u32, u32)> {
    let mut numbers = version.split('.').map_while(|number| number.parse::<u32>().ok());
    numbers
        .next()
        .map(|major| if major >= 7 { major - 4 } else { major })
        .zip(numbers.next())
}

#[test]
fn versions_of_apache_and_confluent_are_told_apart_at_3_8() {
    let versions = ["3.3.2", "7.7.1-ccs", "3.8.0", "7.9.0-ccs", "4.1.1", "8.0.0-ccs"];
    assert_eq!(versions.map(is_before_3_8), [true, true, false, false, false, false]);
}

#[test]
fn retention_does_not_begin_within_decades() {
    let properties = Settings::default().fitted(Some("4.1.1"), false).properties;
    for key in [
        "log.initial.task.delay.ms",
        "log.retention.check.interval.ms",
        "offsets.retention.check.interval.ms",
    ] {
        let years = properties[key].parse::<u64>().unwrap() / (365 * 86_400_000);
        // Java's schedulers count in nanoseconds, and take half a `long` at most.
        assert!((30..146).contains(&years), "{key} is {years} years");
    }
}
