//! Configures the nodes of a rehearsal: with their own settings, but on the loopback interface, and without anything that deletes records.

use std::collections::BTreeMap;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kbo_core::container::{PodRecord, ServiceRecord};
use kbo_core::ids::NodeName;
use kbo_core::inventory::{Dataset, Role};
use kbo_core::manifest::{Manifest, NodeRecord};
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_core::secret::REDACTED;
use kbo_kafka::files::metadata;
use kbo_kafka::files::metadata::Endpoint;
use kbo_kafka::settings::config::NodeKafkaConfig;
use kbo_kafka::settings::launch::Process;
use kbo_kafka::settings::surroundings::{EngineFiles, Surroundings};
use kbo_transport::engine_api::extent;
use serde_json::Value;

use super::{HOST, ROOT, Subject, home, is_left_out, loopback, unpacked};

pub(crate) type Properties = BTreeMap<String, String>;
/// The listeners of the members of a dynamic quorum, by `node.id`.
type Voters = BTreeMap<i32, Vec<Endpoint>>;

/// A month in milliseconds would not fit into those of Kafka's settings that are an `int`.
pub(crate) const NEVER: &str = "2000000000";
/// For those that are a `long`. A kept branch or an image may run for longer than the 23 days of [`NEVER`].
const CENTURY: &str = "3155760000000";

/// Settings with which nothing expires or is compacted. Most backups are older than the retention of their topics.
pub(crate) const NO_EXPIRY: [(&str, &str); 5] = [
    ("log.initial.task.delay.ms", CENTURY),
    ("log.retention.check.interval.ms", CENTURY),
    ("log.cleaner.enable", "false"),
    ("offsets.retention.check.interval.ms", CENTURY),
    // The share coordinator deletes old records of `__share_group_state` itself, whatever the retention.
    ("share.coordinator.state.topic.prune.interval.ms", NEVER),
];

/// Quotas are in the metadata log. No rate exceeds them if it is the average of months.
pub(crate) const NO_QUOTAS: [(&str, &str); 2] = [
    ("quota.window.size.seconds", "1000000"),
    ("replication.quota.window.size.seconds", "1000000"),
];

/// Further settings that keep the data and their leaders as they are.
const STILL: [(&str, &str); 4] = [
    ("transaction.abort.timed.out.transaction.cleanup.interval.ms", NEVER),
    ("auto.leader.rebalance.enable", "false"),
    ("unclean.leader.election.enable", "false"),
    ("initial.broker.registration.timeout.ms", NEVER),
];

/// Lines of a shell that set `$java` and `$libs`. The file `jars` stays empty if the image has no jars of Kafka.
pub(crate) const FIND_JAVA: &str = r#"for libs in /opt/kafka/libs /usr/share/java/kafka /opt/bitnami/kafka/libs /kafka/libs "$KAFKA_HOME/libs"; do
    ls "$libs"/kafka-clients-*.jar > jars 2> /dev/null && break
done
java=$(command -v java || echo "$JAVA_HOME/bin/java")"#;

/// Logging for Kafka 4 and for Kafka 3.
pub(crate) const LOGGING: [(&str, &str); 2] = [
    (
        "log4j2.properties",
        "appender.out.type=Console\nappender.out.name=out\nappender.out.layout.type=PatternLayout\n\
         appender.out.layout.pattern=[%d] %p %m%n\nrootLogger.level=info\nrootLogger.appenderRef.out.ref=out\n",
    ),
    (
        "log4j.properties",
        "log4j.rootLogger=INFO, out\nlog4j.appender.out=org.apache.log4j.ConsoleAppender\n\
         log4j.appender.out.layout=org.apache.log4j.PatternLayout\nlog4j.appender.out.layout.ConversionPattern=[%d] %p %m%n\n",
    ),
];

/// A node of the rehearsal.
#[derive(Debug, Clone)]
pub(super) struct Member {
    pub(super) name: NodeName,
    pub(super) id: i32,
    pub(super) role: Role,
    log_dirs: Vec<PathBuf>,
    /// Its settings in the backup.
    own: Properties,
    /// Where it serves clients, if it is a broker.
    pub(super) address: SocketAddr,
    /// Where it listens as a controller, if it is one: name of the listener, host and port.
    controller: (String, String, u16),
}

impl Member {
    pub(super) fn is_broker(&self) -> bool {
        self.role.is_broker()
    }

    /// Whether topics are compacted unless they say otherwise.
    pub(super) fn compacts(&self) -> bool {
        let policy = self.own.get("log.cleanup.policy");
        policy.is_some_and(|policy| policy.contains("compact"))
    }

    fn endpoint(&self) -> String {
        match &self.controller {
            (_, host, port) if host.contains(':') => format!("[{host}]:{port}"),
            (_, host, port) => format!("{host}:{port}"),
        }
    }
}

/// Writes the files with which the nodes start, and adds the addresses that they need.
pub(super) fn prepare(subject: &Subject, warnings: &mut Vec<String>) -> Result<Vec<Member>, NodeError> {
    let manifest = &subject.manifest;
    let members = (0..).zip(&manifest.nodes);
    let members = members.map(|(number, node)| member(manifest, node, number, warnings));
    let mut members = members.collect::<Result<Vec<_>, _>>()?;
    let voters = voters(&members);
    let hosts = adopt_endpoints(&mut members, &voters);
    let mut lines = format!("127.0.0.1 localhost {HOST}\n");
    for (host, address) in hosts {
        if !address.is_loopback() {
            loopback::add(address).map_err(|error| {
                let text = format!("cannot give the containers the address {address} of a voter: {error}");
                NodeError::new(NodeErrorKind::Engine, text).hint("the engine must allow containers NET_ADMIN")
            })?;
        }
        lines += &format!("{address} {host}\n");
    }
    let write = |path: PathBuf, text: &str| {
        fs::write(&path, text)
            .map_err(|error| NodeError::new(NodeErrorKind::Io, format!("cannot write {}: {error}", path.display())))
    };
    for (name, text) in LOGGING.into_iter().chain([("hosts", lines.as_str())]) {
        write(Path::new(ROOT).join(format!(".{name}")), text)?;
    }
    for member in &members {
        let properties = properties(member, &members, !voters.is_empty());
        write(home(&member.name).join("server.properties"), &text(&properties))?;
        write(home(&member.name).join("start"), &script(&member.name, subject.heap))?;
    }
    Ok(members)
}

fn member(
    manifest: &Manifest,
    node: &NodeRecord,
    number: u16,
    warnings: &mut Vec<String>,
) -> Result<Member, NodeError> {
    let name = &node.name;
    let config = configuration(Path::new(ROOT), manifest, node, warnings);
    let id = config.node_id.or(node.node_id);
    let id = id.ok_or_else(|| {
        NodeError::new(
            NodeErrorKind::Damaged,
            format!("{name}: the backup has no node.id of it"),
        )
    })?;
    let listener = config
        .controller_listener_names
        .first()
        .map_or("CONTROLLER", String::as_str);
    let dirs = manifest
        .archive(name, Dataset::Data)
        .map_or(&[][..], |archive| &archive.dirs);
    let data = unpacked(ROOT, name, Dataset::Data);
    Ok(Member {
        name: name.clone(),
        id,
        role: node.role,
        log_dirs: dirs
            .iter()
            .map(|dir| data.join(&dir.prefix).components().collect())
            .collect(),
        own: own_properties(&config),
        address: SocketAddr::from((Ipv4Addr::LOCALHOST, 21_000 + number)),
        controller: (listener.to_owned(), Ipv4Addr::LOCALHOST.to_string(), 22_000 + number),
    })
}

/// Reads a node's configuration from its archive below `nodes` and the definition of its container, or warns that it cannot.
pub(crate) fn configuration(
    nodes: &Path,
    manifest: &Manifest,
    node: &NodeRecord,
    warnings: &mut Vec<String>,
) -> NodeKafkaConfig {
    let container = node.container.clone().unwrap_or_default();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let texts = |value: &Value| -> Vec<String> { value.as_array().into_iter().flatten().map(text).collect() };
    let root = unpacked(nodes, &node.name, Dataset::Config);
    let dirs = manifest
        .archive(&node.name, Dataset::Config)
        .map_or(&[][..], |archive| &archive.dirs);
    let config_dir = dirs
        .iter()
        .find(|dir| dir.name.is_none())
        .map(|dir| root.join(&dir.prefix));
    // Of nodes that share a directory, only one has it in its archive.
    let dirs: Vec<_> = std::iter::once(node)
        .chain(&manifest.nodes)
        .map(|node| config_dirs(nodes, manifest, node))
        .collect();
    let mounts = mounts(node);
    let has_file = mounts.iter().any(|(target, _)| target.starts_with("/mnt/shared"));
    let locate = move |path: &str| {
        let on_node = moved(Path::new(path), &mounts);
        let own = on_node.as_ref().and_then(|path| moved(path, &dirs[0]));
        own.or_else(|| moved(Path::new(path), &dirs[0]))
            .or_else(|| dirs.iter().find_map(|dirs| moved(on_node.as_ref()?, dirs)))
    };
    let config = &container["Config"];
    let pair = |entry: &String| {
        entry
            .split_once('=')
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
    };
    let around = Surroundings {
        config_dir,
        env: texts(&config["Env"]).iter().filter_map(pair).collect(),
        locate: Arc::new(locate),
        lent: EngineFiles::default(),
    };
    let process = Process {
        command: [texts(&config["Entrypoint"]), texts(&config["Cmd"])].concat(),
        working_dir: text(&config["WorkingDir"]),
    };
    // Without a file and without variables, Apache's script has started the node with the defaults too.
    let had_defaults = process
        .command
        .last()
        .is_some_and(|word| word == "/etc/kafka/docker/run")
        && !has_file
        && !around.env.iter().any(|(name, _)| name == "KAFKA_PROCESS_ROLES");
    let read = match PodRecord::of(&container).filter(|pod| !pod.settings.is_empty()) {
        Some(pod) => NodeKafkaConfig::from_properties(&pod.settings, None),
        None => NodeKafkaConfig::read(&around, &process),
    };
    read.unwrap_or_else(|error| {
        let text = format!("{} starts with Kafka's default settings: {}", node.name, error.message);
        warnings.extend((!had_defaults).then_some(text));
        NodeKafkaConfig::default()
    })
}

pub(crate) fn own_properties(config: &NodeKafkaConfig) -> Properties {
    config
        .own
        .entries()
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect()
}

/// The properties that mean the same in another place.
pub(crate) fn portable(own: &Properties) -> Properties {
    let mut properties = own.clone();
    properties.retain(|key, value| !is_left_out(key) && !value.contains(REDACTED) && !value.contains("${"));
    properties
}

/// The paths in a node's container, each with its source.
fn mounts(node: &NodeRecord) -> Vec<(String, PathBuf)> {
    let list = |key: &'static str| {
        node.container
            .iter()
            .filter_map(move |container| container["HostConfig"][key].as_array())
            .flatten()
    };
    let binds = list("Binds").filter_map(|bind| {
        let mut parts = bind.as_str()?.split(':');
        Some((PathBuf::from(parts.next()?), parts.next()?))
    });
    let others = list("Mounts").filter_map(|mount| {
        let subpath = mount["VolumeOptions"]["Subpath"].as_str().unwrap_or_default();
        Some((
            extent::joined(mount["Source"].as_str()?, subpath).into(),
            mount["Target"].as_str()?,
        ))
    });
    // The paths of a service are those of its machine.
    let unit = node.container.as_ref().and_then(ServiceRecord::unit_in);
    binds
        .chain(others)
        .chain(unit.map(|_| ("/".into(), "/")))
        .map(|(source, target)| (target.into(), source))
        .collect()
}

/// Where a node's configuration directories are unpacked. The manifest has the paths on the node, or those in the container,
/// depending on the transport. The latter are also listed by their sources.
fn config_dirs(nodes: &Path, manifest: &Manifest, node: &NodeRecord) -> Vec<(String, PathBuf)> {
    let mut dirs = vec![];
    for dir in manifest
        .archive(&node.name, Dataset::Config)
        .iter()
        .flat_map(|archive| &archive.dirs)
    {
        let here = unpacked(nodes, &node.name, Dataset::Config).join(&dir.prefix);
        let source = moved(Path::new(&dir.path), &mounts(node));
        dirs.extend(source.map(|source| (source.display().to_string(), here.clone())));
        dirs.push((dir.path.clone(), here));
    }
    dirs
}

/// Translates a path by the innermost of the directories that contain it.
fn moved(path: &Path, dirs: &[(String, PathBuf)]) -> Option<PathBuf> {
    let within = dirs
        .iter()
        .filter_map(|(from, to)| Some((from.len(), to, path.strip_prefix(from).ok()?)));
    let (_, to, rest) = within.max_by_key(|(length, ..)| *length)?;
    Some(to.join(rest).components().collect())
}

/// The voters of a dynamic quorum, by the longest metadata log; none for a static one. A log that cannot be read is left to Kafka.
fn voters(members: &[Member]) -> Voters {
    let controllers = members.iter().filter(|member| member.role.is_controller());
    let images = controllers
        .flat_map(|member| &member.log_dirs)
        .filter_map(|dir| metadata::read_in(dir).ok()?);
    images
        .max_by_key(|image| image.end)
        .map(|image| image.voters)
        .unwrap_or_default()
}

/// Has each voter listen where the metadata log says that it does: no setting overrides that. Returns the address of each of their hosts.
fn adopt_endpoints(members: &mut [Member], voters: &Voters) -> BTreeMap<String, IpAddr> {
    let mut hosts = BTreeMap::new();
    for (number, member) in (1..).zip(members) {
        let Some(Endpoint { listener, host, port }) = voters.get(&member.id).and_then(|endpoints| endpoints.first())
        else {
            continue;
        };
        member.controller = (listener.clone(), host.clone(), *port);
        let own = IpAddr::from(Ipv4Addr::from_bits(Ipv4Addr::new(127, 0, 1, 0).to_bits() + number));
        if host != "localhost" {
            hosts.entry(host.clone()).or_insert(host.parse().unwrap_or(own));
        }
    }
    hosts
}

fn properties(member: &Member, all: &[Member], is_dynamic: bool) -> Properties {
    let mut properties = portable(&member.own);
    let mut set = |key: &str, value: &str| properties.insert(key.to_owned(), value.to_owned());

    let controllers = || all.iter().filter(|other| other.role.is_controller());
    let (key, quorum): (_, Vec<String>) = match is_dynamic {
        true => (
            "controller.quorum.bootstrap.servers",
            controllers().map(Member::endpoint).collect(),
        ),
        false => {
            let voters = controllers().map(|other| format!("{}@{}", other.id, other.endpoint()));
            ("controller.quorum.voters", voters.collect())
        }
    };
    set(key, &quorum.join(","));
    let name = &controllers().next().unwrap_or(member).controller.0;
    let (mut roles, mut listeners) = (vec![], vec![]);
    if member.is_broker() {
        roles.push("broker");
        listeners.push(format!("DRILL://{}", member.address));
        set("inter.broker.listener.name", "DRILL");
    }
    if member.role.is_controller() {
        roles.push("controller");
        listeners.push(format!("{name}://{}", member.endpoint()));
    }
    set("node.id", &member.id.to_string());
    set("process.roles", &roles.join(","));
    set("listeners", &listeners.join(","));
    set("controller.listener.names", name);
    set(
        "listener.security.protocol.map",
        &format!("DRILL:PLAINTEXT,{name}:PLAINTEXT"),
    );
    let dirs: Vec<_> = member.log_dirs.iter().map(|dir| dir.to_string_lossy()).collect();
    set("log.dirs", &dirs.join(","));
    if let Some(dir) = member
        .log_dirs
        .iter()
        .find(|dir| dir.join("__cluster_metadata-0").is_dir())
    {
        set("metadata.log.dir", &dir.to_string_lossy());
    }
    STILL
        .iter()
        .chain(&NO_EXPIRY)
        .chain(&NO_QUOTAS)
        .for_each(|(key, value)| _ = set(key, value));
    properties
}

/// A file that `java.util.Properties` reads. Everything that could mean something to it is escaped.
pub(crate) fn text(properties: &Properties) -> String {
    let escaped = |text: &str, plain: &str| -> String {
        let unit = |unit: u16| match char::from_u32(unit.into()) {
            Some(c) if c.is_ascii_alphanumeric() || plain.contains(c) => c.to_string(),
            _ => format!("\\u{unit:04x}"),
        };
        text.encode_utf16().map(unit).collect()
    };
    let line = |(key, value): (&String, &String)| format!("{}={}\n", escaped(key, "._-"), escaped(value, "._-,:/@[]"));
    properties.iter().map(line).collect()
}

/// What a node's container runs. The start scripts of images would write a configuration of their own, so it starts Java itself.
fn script(node: &NodeName, heap: u64) -> String {
    format!(
        r#"cd {home}
{FIND_JAVA}
{{
    if [ -s jars ] && [ -x "$java" ]; then
        "$java" -Xmx{heap}m {options} -cp "$libs/*" kafka.Kafka server.properties 2>&1
    else
        (exit 127)
    fi
    echo $? > status
}} | tee kafka.log
mv status ended
"#,
        home = home(node).display(),
        options = java_options(ROOT)
    )
}

/// Options for a short life, with the hosts and the [`LOGGING`] in hidden files of `root`.
pub(crate) fn java_options(root: &str) -> String {
    format!(
        "-XX:+UseSerialGC -XX:TieredStopAtLevel=1 -XX:+ExitOnOutOfMemoryError -Djdk.net.hosts.file={root}/.hosts \
         -Dlog4j2.configurationFile={root}/.log4j2.properties -Dlog4j.configuration=file:{root}/.log4j.properties"
    )
}

#[cfg(test)]
mod tests {
    use kbo_kafka::settings::properties::parse_properties;

    use super::*;

    fn member(id: i32, role: Role, own: &str) -> Member {
        let number = u16::try_from(id).unwrap();
        Member {
            name: format!("n{id}").parse().unwrap(),
            id,
            role,
            log_dirs: vec!["/drill/n/data/0".into(), "/drill/n/data/1".into()],
            own: parse_properties(own),
            address: SocketAddr::from((Ipv4Addr::LOCALHOST, 21_000 + number)),
            controller: ("CONTROLLER".to_owned(), "127.0.0.1".to_owned(), 22_000 + number),
        }
    }

    #[test]
    fn a_node_keeps_its_settings_but_no_address_secret_or_plugin_and_deletes_nothing() {
        let own = "message.max.bytes=9\nadvertised.listeners=SSL://real:9092\ncontroller.quorum.voters=1@real:9093\n\
            listener.name.ssl.ssl.key.password=x\nauthorizer.class.name=X\nmetric.reporters=Y\nlog.dirs=/real\n\
            log.cleaner.enable=true\nbroker.rack=${env:RACK}\nsecurity.inter.broker.protocol=SSL\nremote.log.storage.system.enable=true\n";
        let all = [member(1, Role::Controller, ""), member(4, Role::Broker, own)];
        let written = text(&properties(&all[1], &all, false));
        for word in ["real", "ssl", "SSL", "class", "reporters", "RACK", "remote"] {
            assert!(!written.contains(word), "{word} in {written}");
        }
        for line in [
            "message.max.bytes=9",
            "log.cleaner.enable=false",
            "controller.quorum.voters=1@127.0.0.1:22001",
            "listeners=DRILL://127.0.0.1:21004",
            "log.dirs=/drill/n/data/0,/drill/n/data/1",
        ] {
            assert!(written.lines().any(|other| other == line), "{line} in {written}");
        }
    }

    #[test]
    fn voters_listen_where_the_metadata_log_says() {
        let mut all = [1, 2, 3].map(|id| member(id, Role::Combined, ""));
        let voter = |id, host: &str| {
            let (listener, host) = ("CONTROLLER".to_owned(), host.to_owned());
            (
                id,
                vec![Endpoint {
                    listener,
                    host,
                    port: 9093,
                }],
            )
        };
        let hosts = adopt_endpoints(&mut all, &[voter(1, "c1.example.org"), voter(2, "10.0.0.2")].into());
        let hosts: Vec<String> = hosts
            .iter()
            .map(|(host, address)| format!("{host} {address}"))
            .collect();
        assert_eq!(hosts, ["10.0.0.2 10.0.0.2", "c1.example.org 127.0.1.1"]);
        let properties = properties(&all[1], &all, true);
        assert_eq!(
            properties["listeners"],
            "DRILL://127.0.0.1:21002,CONTROLLER://10.0.0.2:9093"
        );
        let servers = "c1.example.org:9093,10.0.0.2:9093,127.0.0.1:22003";
        assert_eq!(properties["controller.quorum.bootstrap.servers"], servers);
    }

    #[test]
    fn no_value_can_add_a_setting() {
        let hostile = Properties::from([("a b=".to_owned(), " x\nlisteners=y\\".to_owned())]);
        assert_eq!(parse_properties(&text(&hostile)), hostile);
    }
}
