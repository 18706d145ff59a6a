//! Creates the transports to the nodes: over SSH, through a container engine, with kubectl, or on this machine.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use kbo_core::config::{Access, Config, Ssh, Tokens};
use kbo_core::container::Body;
use kbo_core::ids::NodeName;
use kbo_core::inventory::Member;
use kbo_core::ports::login::{ClientCredentials, Proof, Sasl, TokenSource};
use kbo_core::ports::monitor::{Monitor, MonitorEvent, NODE_NOTE, NODE_WARNING};
use kbo_core::ports::node::{NodeTransport, Owner};
use kbo_core::secret::Secret;
use kbo_kafka::client::tls::KafkaAccess;
use kbo_transport::agent::spec::{NodeSpec, ProgressSink};
use kbo_transport::agent::{ClientLimits, RemoteNode};
use kbo_transport::carriers::docker::{DockerCarrier, DockerSettings};
use kbo_transport::carriers::kubernetes::PodCarrier;
use kbo_transport::carriers::ssh::{Identity, SshCarrier, SshSettings};
use kbo_transport::kubernetes::Kubectl;
use parking_lot::Mutex;
use zeroize::Zeroizing;

use super::passphrases::Passphrases;
use super::program::Program;
use super::user;
use crate::Outcome;
use crate::error::{Error, OrUsage};
use crate::setup::config::read;

/// Transports by the name of their node.
pub(crate) type Transports = BTreeMap<NodeName, Arc<dyn NodeTransport>>;

/// Which nodes are reached.
#[derive(Clone)]
pub(crate) enum Reach {
    /// None.
    Nothing,
    /// All of them. `planned` has the definitions of missing containers, as far as they are known.
    Nodes {
        planned: BTreeMap<NodeName, Body>,
        /// Whether the volumes of missing containers may be created.
        makes_volumes: bool,
    },
}

/// How this process identifies itself to the nodes.
pub(crate) fn this_process() -> Owner {
    Owner {
        host: rustix::system::uname().nodename().to_string_lossy().into_owned(),
        user: user().unwrap_or_else(|| format!("uid {}", rustix::process::getuid().as_raw())),
        pid: std::process::id(),
        ..Owner::default()
    }
}

/// Creates the transport to every node and companion that is not in `own`. Nothing is contacted yet. With `freezes`,
/// helper containers can freeze their nodes.
pub(crate) fn transports(
    config: &Config,
    own: &Transports,
    reach: &Reach,
    freezes: bool,
    program: &Program,
    monitor: &Arc<NodeMonitor>,
    passphrases: &mut Passphrases,
) -> Result<Transports, Error> {
    check_own(config, own)?;
    let Reach::Nodes { planned, makes_volumes } = reach else {
        return Ok(BTreeMap::new());
    };
    let kafka = kafka_access(config)?;
    let mut nodes = Transports::new();
    let of_nodes = config.cluster.start_order().iter().map(|node| {
        let mut spec = NodeSpec::of(node);
        spec.kafka = kafka.clone();
        (Member::from(node), spec)
    });
    let mut kubectl = None;
    // The host of a companion does not get Kafka's credentials.
    let companions = config.cluster.companions().iter();
    for (member, mut spec) in of_nodes.chain(companions.map(|one| (one.into(), NodeSpec::of_companion(one)))) {
        let name = member.name();
        check_case(name, &nodes)?;
        if let Some(transport) = own.get(name) {
            nodes.insert(name.clone(), Arc::clone(transport));
            continue;
        }
        let access = config.access.get(name);
        let access = access.ok_or_else(|| Error::usage(format!("{name} has no access")))?;
        if let Some(socket) = config
            .engine_socket
            .as_ref()
            .filter(|_| !matches!(access, Access::Pod(_)))
        {
            spec.engine_socket.clone_from(socket);
        }
        let sink = progress_sink(monitor);
        let transport: Arc<dyn NodeTransport> = match access {
            Access::Ssh(ssh) => {
                spec.hosts.push(ssh.host.clone());
                let mut settings = ssh_settings(ssh, passphrases)?;
                settings.window = settings.window.min(ssh_window(config));
                if let Some(file) = program.file() {
                    file.clone_into(&mut settings.agent_binary);
                }
                // Both ends use the same timeout: when a node undoes its part, this side knows that the connection is
                // lost.
                let seconds = ssh.idle_timeout_seconds.to_string();
                settings.agent_args.extend(["--silence".to_owned(), seconds]);
                let limits = ClientLimits::within(settings.idle_timeout);
                let node = RemoteNode::new(spec, SshCarrier::new(settings));
                Arc::new(node.with_limits(limits).with_progress(sink))
            }
            Access::Docker { host, helper_image } => {
                let mut settings =
                    docker_settings(member, host, helper_image.as_deref(), config.engine_socket.as_deref());
                if let Some(file) = program.file() {
                    file.clone_into(&mut settings.agent_binary);
                }
                settings.planned = planned.get(name).cloned();
                settings.make_volumes = *makes_volumes;
                settings.freezes = freezes && !member.all_dirs().is_empty();
                settings.yields = settings.freezes;
                settings.stays_up = settings.freezes && config.settings.only_backs_up;
                let node = RemoteNode::new(spec, DockerCarrier::new(settings)).with_progress(sink);
                // There the agent runs in its own container, without access to the systemd that may manage the node.
                let is_here = host.starts_with("unix://");
                Arc::new(if is_here { node.with_systemd_of_here() } else { node })
            }
            Access::Pod(pod) => {
                let Member::Node(node) = member else {
                    return Err(Error::usage(format!(
                        "{name} is a companion, and only a node can be a pod"
                    )));
                };
                let kubectl = kubectl.get_or_insert_with(|| Arc::new(Kubectl::new(pod.namespace.clone())));
                let carrier = PodCarrier::new(
                    kubectl.clone(),
                    node.clone(),
                    pod.container.clone(),
                    program.file().map(Into::into),
                );
                Arc::new(RemoteNode::new(spec, carrier).with_progress(sink))
            }
            Access::Local => Arc::new(RemoteNode::new(spec, program.agent()?).with_progress(sink)),
        };
        nodes.insert(name.clone(), transport);
    }
    Ok(nodes)
}

/// A transport with a misspelt name would leave its node to the real one.
fn check_own(config: &Config, own: &Transports) -> Result<(), Error> {
    if let Some(name) = own.keys().find(|name| !config.access.contains_key(name)) {
        let known = Vec::from_iter(config.access.keys().map(NodeName::as_str)).join(", ");
        let error = Error::usage(format!(
            "there is a transport for {name}, but no node or companion of that name"
        ));
        return Err(error.hint(format!("give the transport one of these names: {known}")));
    }
    Ok(())
}

fn check_case(name: &NodeName, nodes: &Transports) -> Result<(), Error> {
    let twin = nodes
        .keys()
        .find(|other| other.as_str().eq_ignore_ascii_case(name.as_str()));
    if let Some(twin) = twin.filter(|_| !kbo_disk::system::IS_LINUX) {
        let text = format!("{twin} and {name} differ only in case, so on a Mac their archives would have one name");
        return Err(Error::usage(text)
            .hint("give one of them another `name` in kbo.toml, and keep the old one as its `container`"));
    }
    Ok(())
}

/// What a node may send ahead waits in this process's memory. So more than three brokers and companions that archive at
/// the same time share 8 MiB.
fn ssh_window(config: &Config) -> u32 {
    let nodes = config.cluster.start_order();
    let brokers = nodes.iter().filter(|node| node.role.is_broker()).count();
    let companions = config.cluster.companions().iter().filter(|one| one.has_data()).count();
    match u32::try_from((brokers + companions).min(config.settings.parallel_nodes).min(16)) {
        Ok(senders @ 4..) => (8 << 20) / senders,
        _ => u32::MAX,
    }
}

fn progress_sink(monitor: &Arc<NodeMonitor>) -> ProgressSink {
    let monitor = Arc::clone(monitor);
    Arc::new(move |node: &NodeName, what: &str, done: u64, total: u64| {
        if let Ok(transfer) = what.parse() {
            monitor.event(MonitorEvent::Progress {
                node: node.clone(),
                transfer,
                done,
                total,
            });
        } else if let Some(text) = what.strip_prefix(NODE_NOTE) {
            let (node, message) = (node.clone(), format!("{text:.LINE$}"));
            monitor.event(MonitorEvent::Note { node, message });
        } else if let Some(text) = what.strip_prefix(NODE_WARNING) {
            monitor.event(MonitorEvent::Warning {
                message: format!("{node}: {text:.LINE$}"),
                attention: false,
            });
        }
    })
}

/// A node is not trusted: so many characters of its lines are shown, and so many warnings are kept.
const LINE: usize = 1000;
const WARNINGS: usize = 100;

/// Passes the events of nodes on, and keeps their warnings for the report: they do not pass through the orchestrator.
pub(crate) struct NodeMonitor {
    monitor: Arc<dyn Monitor>,
    warnings: Mutex<Vec<String>>,
}

impl NodeMonitor {
    pub(crate) fn new(monitor: Arc<dyn Monitor>) -> Arc<Self> {
        let warnings = Mutex::default();
        Arc::new(Self { monitor, warnings })
    }

    pub(crate) fn take_warnings(&self) -> Vec<String> {
        std::mem::take(&mut self.warnings.lock())
    }
}

impl Monitor for NodeMonitor {
    fn event(&self, event: MonitorEvent) {
        if let MonitorEvent::Warning { message, .. } = &event {
            let mut warnings = self.warnings.lock();
            warnings.push(message.clone());
            warnings.truncate(WARNINGS);
        }
        self.monitor.event(event);
    }
}

/// SSH settings for a host in kbo.toml, with the passphrases of its keys and of the keys of its jump hosts.
///
/// # Errors
/// Fails if a `passphrase_file` cannot be read, or if the prompt for a passphrase was cancelled.
pub(crate) fn ssh_settings(ssh: &Ssh, passphrases: &mut Passphrases) -> Result<SshSettings, Error> {
    let mut settings = SshSettings::new(&ssh.host, &ssh.user, &ssh.known_hosts);
    settings.port = ssh.port;
    for key in &ssh.keys {
        settings.identities.push(Identity {
            file: key.clone(),
            passphrase: passphrases.of(key, ssh.passphrase_file.as_deref())?,
        });
    }
    settings.certificates.clone_from(&ssh.certificates);
    settings.identities_only = ssh.identities_only;
    match ssh.identity_agent.as_deref() {
        None | Some("SSH_AUTH_SOCK") => {}
        Some("none") => settings.auth_sock = None,
        Some(socket) => settings.auth_sock = Some(socket.into()),
    }
    settings.host_key_alias.clone_from(&ssh.host_key_alias);
    settings.unfollowed.clone_from(&ssh.unfollowed);
    settings.become_root = ssh.r#become;
    settings.agent_dirs = ssh.agent_dir.iter().cloned().collect();
    settings.connect_timeout = Duration::from_secs(ssh.connect_timeout_seconds);
    settings.idle_timeout = Duration::from_secs(ssh.idle_timeout_seconds);
    settings.retries = ssh.retries;
    settings.openssh.clone_from(&ssh.openssh);
    settings.jump = match &ssh.jump {
        Some(jump) => Some(Box::new(ssh_settings(jump, passphrases)?)),
        None => None,
    };
    Ok(settings)
}

/// The address and port at which a host is reached. The system's ssh may know better than kbo's own reading of its configuration.
pub(crate) fn reached_at(ssh: &Ssh) -> (String, u16) {
    let mut settings = SshSettings::new(&ssh.host, &ssh.user, &ssh.known_hosts);
    (settings.port, settings.openssh) = (ssh.port, ssh.openssh.clone());
    let settings = settings.resolved();
    (settings.host, settings.port)
}

fn docker_settings(member: Member<'_>, host: &str, helper_image: Option<&str>, socket: Option<&str>) -> DockerSettings {
    let mut settings = DockerSettings::new(host, member.container(), member.all_dirs());
    settings.is_companion = member.role().is_none();
    settings.helper_image = helper_image.map(str::to_owned);
    settings.socket_on_engine = socket.map(str::to_owned);
    settings
}

fn kafka_access(config: &Config) -> Result<KafkaAccess, Error> {
    let kafka = &config.kafka;
    let text = |path: &Option<PathBuf>, key: &str| -> Result<Option<String>, Error> {
        let Some(path) = path else { return Ok(None) };
        let text = read(path).or_usage(|| format!("kafka.{key}: cannot read {}", path.display()))?;
        Ok(Some(text))
    };
    let password = text(&kafka.key_password_file, "key_password_file")?;
    let sasl = match &kafka.login {
        None => None,
        Some(login) => {
            let file = Some(login.password_file.clone());
            let password = text(&file, "sasl_password_file")?
                .map(Zeroizing::new)
                .unwrap_or_default();
            let password = password.lines().next().filter(|line| !line.is_empty());
            let password = password.ok_or_else(|| {
                let file = login.password_file.display();
                Error::usage(format!(
                    "kafka.sasl_password_file: the first line of {file} is empty: it must be the password"
                ))
            })?;
            Some(Sasl::new(
                login.mechanism,
                login.username.clone(),
                Secret::new(password),
            ))
        }
    };
    let ca_pem = text(&kafka.ca, "ca")?;
    let source = match (&kafka.tokens, sasl.as_ref().map(|sasl| sasl.proof.clone())) {
        (Some(Tokens::Command(command)), _) => Some(TokenSource::Command(command.clone())),
        (Some(Tokens::Endpoint(url, scope)), Some(Proof::Password(id, secret))) => {
            Some(TokenSource::Provider(Box::new(ClientCredentials {
                url: url.clone(),
                id,
                secret,
                fields: scope.iter().map(|scope| ("scope".to_owned(), scope.clone())).collect(),
                authorities: ca_pem.clone(),
                trusts_system: true,
                verify_hostname: true,
            })))
        }
        _ => None,
    };
    let sasl = source
        .map(|source| Sasl::of_tokens(source, kafka.extensions.clone()))
        .or(sasl);
    Ok(KafkaAccess {
        ca_pem,
        cert_pem: text(&kafka.cert, "cert")?,
        key_pem: text(&kafka.key, "key")?.map(Secret::new),
        key_password: password.map(|password| Secret::new(password.lines().next().unwrap_or_default())),
        verify_hostname: kafka.verify_hostname,
        sasl,
        client_properties: kafka.client_properties.clone(),
    })
}

/// Does work that blocks on a thread of its own.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
    let done = kbo_archive::store::on_thread(work).await;
    done.map_err(|error| Error::new(Outcome::Failed, format!("a thread died: {error}")))
}
