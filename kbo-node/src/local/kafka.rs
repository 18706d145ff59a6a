//! Reads the configuration of the node's own Kafka, and sends questions to it.

pub(crate) mod hazards;
pub(crate) mod serving;
pub(crate) mod setup;
pub(crate) mod starting;
pub(crate) mod unit_doubt;
pub(crate) mod voter;

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

use async_trait::async_trait;
use kbo_archive::topics;
use kbo_core::container::Body;
use kbo_core::inventory::Dataset;
use kbo_core::ports::endpoints::ClientEndpoints;
use kbo_core::ports::node::{
    ContainerState, Delay, KafkaAnswer, KafkaQuestion, ListenerFacts, Mount, NodeContainer as _, NodeError, NodeKafka,
    QuorumSetup, TopicsAnswer, TopicsRequest,
};
use kbo_core::ports::serving::{ServingAnswer, ServingRequest};
use kbo_kafka::client::credentials::Credentials;
use kbo_kafka::client::listener::Addresses;
use kbo_kafka::client::network::Network;
use kbo_kafka::client::prober::{Prober, Timeouts};
use kbo_kafka::remote;
use kbo_kafka::settings::config::NodeKafkaConfig;
use kbo_kafka::settings::launch::Process;
use kbo_kafka::settings::surroundings::{EngineFiles, Surroundings};
use kbo_kafka::settings::version::version_in;
use kbo_transport::engine_api::containers::environment;

use super::runner::engine::Inspected;
use super::runner::processes::{Member, Processes};
use super::{LocalNode, blocking};
use crate::data::{anonymous, facts, partitions};

/// Maximum number of passes to fetch missing files. A script may refer to a file, and that file to one of a config
/// provider.
const LOOKS: u32 = 6;

impl LocalNode {
    /// Version of the Kafka in the container. This is only informative, so errors result in `None`.
    pub(super) async fn kafka_version(&self) -> Option<String> {
        let found = self.inspect().await.ok()??;
        let own = Processes::of(found.home())
            .kafka()
            .map(|(kafka, _)| kafka.words("cmdline"));
        if let Some(words) = own {
            return version_in(&words.join(" "));
        }
        // The engine starts two programs for this.
        let lines = self.runtime.command_lines(&self.spec.container).await;
        let lines = lines.inspect_err(|error| tracing::debug!(%error, "Kafka's version is unknown"));
        lines.ok()?.iter().find_map(|line| version_in(line))
    }

    /// Reads Kafka's configuration, and returns it with the container's files. A running Kafka has the file and the overrides in its
    /// arguments, whatever script made them. Otherwise the container's command and environment tell what it will get.
    pub(super) async fn kafka_config(
        &self,
        container: &Inspected,
    ) -> (Result<NodeKafkaConfig, NodeError>, Surroundings) {
        let (processes, mounts) = (Processes::of(container.home()), &container.facts.mounts);
        if let Some(pod) = &self.pod {
            // Most of what a pod is started with is in its image, in Secrets or in files that go with it.
            return match pod.server().await {
                Ok(kafka) => {
                    self.kafka_of(kafka.process, &environment(kafka.variables, None), mounts, None)
                        .await
                }
                Err(error) => (Err(error), self.surroundings(&container.env, mounts)),
            };
        }
        if let Some((kafka, server)) = processes.kafka() {
            let env = [environment(kafka.environment(), None), container.env.clone()].concat();
            if let read @ (Ok(_), _) = self.kafka_of(server, &env, mounts, Some(kafka)).await {
                return read;
            }
        }
        let process = Process {
            command: container.command.clone(),
            working_dir: container.working_dir.clone(),
        };
        self.kafka_of(process, &container.env, mounts, processes.entrance())
            .await
    }

    /// Reads a small file that is in no directory of the node. A helper container sees only a few, and some files belong to the image.
    pub(super) async fn file(&self, entrance: Option<Member>, path: &str) -> Option<Vec<u8>> {
        match entrance.map(|entrance| entrance.file(path)) {
            Some(Ok(file)) => file,
            _ => self.runtime.file(&self.spec.container, path).await,
        }
    }

    /// The same for a server that is started with `properties`, even if the container does not exist yet. Without a path, it is
    /// the existing container's.
    pub(super) async fn kafka_with(&self, properties: &str) -> Result<NodeKafkaConfig, NodeError> {
        if properties.is_empty() {
            return Ok(self.kafka_now().await?.0);
        }
        let process = Process {
            command: vec!["kafka-server-start".to_owned(), properties.to_owned()],
            working_dir: String::new(),
        };
        let (env, mounts) = match self.inspect().await? {
            Some(container) => (container.env, container.facts.mounts),
            None => (vec![], vec![]),
        };
        self.kafka_of(process, &env, &mounts, None).await.0
    }

    /// The configuration of a node that is formatted without a properties file: the variables of its definition, or else that of its container.
    pub(super) async fn kafka_without_file(&self, body: &Body) -> Result<NodeKafkaConfig, NodeError> {
        match serde_json::from_value(body.0["Env"].clone()) {
            Ok(pairs) => NodeKafkaConfig::of_variables(&environment(pairs, None)),
            Err(_) => self.kafka_with("").await,
        }
    }

    pub(super) fn surroundings(&self, env: &[(String, String)], mounts: &[Mount]) -> Surroundings {
        let (spec, mounts) = (self.spec.clone(), mounts.to_vec());
        Surroundings {
            config_dir: self.config_dir(),
            env: env.to_vec(),
            locate: Arc::new(move |path| spec.in_container(&mounts, path)),
            lent: EngineFiles::by_engine(),
        }
    }

    async fn kafka_of(
        &self,
        process: Process,
        env: &[(String, String)],
        mounts: &[Mount],
        entrance: Option<Member>,
    ) -> (Result<NodeKafkaConfig, NodeError>, Surroundings) {
        let around = self.surroundings(env, mounts);
        let mut rounds = 0;
        loop {
            let (mut asked, started, access) = (around.clone(), process.clone(), self.spec.kafka.clone());
            let config = blocking(move || {
                asked.config_dir = asked.config_dir.filter(|dir| dir.exists());
                let config = NodeKafkaConfig::read(&asked, &started)?;
                if let Ok(credentials) = Credentials::gather(access, asked) {
                    credentials.touch(&config);
                }
                Ok::<_, NodeError>(config)
            })
            .await;
            if !self.lend(&around.lent, entrance, &mut rounds).await {
                return (config, around);
            }
        }
    }

    /// Fetches the files that a reading has missed. Returns whether another reading is due.
    pub(super) async fn lend(&self, lent: &EngineFiles, entrance: Option<Member>, rounds: &mut u32) -> bool {
        let wanted = lent.wanted();
        *rounds += 1;
        if wanted.is_empty() || *rounds > LOOKS {
            return false;
        }
        for path in wanted {
            lent.lend(&path, self.file(entrance, &path).await);
        }
        true
    }

    fn config_dir(&self) -> Option<PathBuf> {
        let mut dirs = self.spec.dirs.iter();
        let dir = dirs.find(|dir| dir.dataset == Dataset::Config && dir.name.is_none())?;
        Some(dir.path.clone())
    }

    /// The current Kafka configuration, the possible addresses, and the container's files.
    pub(super) async fn kafka_now(&self) -> Result<(NodeKafkaConfig, Addresses, Surroundings), NodeError> {
        let container = self.inspect().await?.ok_or_else(|| self.missing())?;
        self.kafka_in(&container).await
    }

    async fn kafka_in(&self, container: &Inspected) -> Result<(NodeKafkaConfig, Addresses, Surroundings), NodeError> {
        let (config, around) = self.kafka_config(container).await;
        let addresses = Addresses {
            container_ips: container.addresses.clone(),
            hosts: self.spec.hosts.clone(),
        };
        Ok((config?, addresses, around))
    }

    async fn endpoints(&self) -> Result<ClientEndpoints, NodeError> {
        let (config, addresses, surroundings) = self.kafka_now().await?;
        let (access, dirs) = (self.spec.kafka.clone(), self.spec.dirs_of(&[Dataset::Data]));
        blocking(move || {
            let cluster_id = dirs.iter().find_map(|dir| facts::meta_properties(dir)?.cluster_id);
            let listeners = remote::of_broker(&config, &addresses, &Credentials::gather(access, surroundings)?);
            listeners.map(|listeners| ClientEndpoints {
                cluster_id: cluster_id.map(|id| id.to_string()),
                ..listeners
            })
        })
        .await
    }

    /// Creates a prober for the current configuration.
    pub(super) async fn prober(&self) -> Result<Prober, NodeError> {
        let access = self.spec.kafka.clone();
        self.prober_with(move |around| Credentials::gather(access, around))
            .await
    }

    /// The prober asks from the container's own network if it may, where the loopback addresses are the container's too.
    async fn prober_with(
        &self,
        credentials: impl FnOnce(Surroundings) -> Result<Credentials, NodeError> + Send + 'static,
    ) -> Result<Prober, NodeError> {
        let container = self.inspect().await?.ok_or_else(|| self.missing())?;
        let (config, mut addresses, around) = self.kafka_in(&container).await?;
        let credentials = blocking(move || credentials(around)).await?;
        let entrance = Processes::of(container.home()).entrance();
        let network = entrance.and_then(|entrance| Network::at(&entrance.path("ns/net")));
        if network.is_some() && container.facts.definition["HostConfig"]["NetworkMode"] != "host" {
            let bound = config
                .listeners
                .iter()
                .filter_map(|listener| listener.host.parse().ok());
            let loopback = bound.filter(IpAddr::is_loopback).chain([Ipv4Addr::LOCALHOST.into()]);
            addresses.container_ips.extend(loopback);
        }
        let tunnel = async { self.pod.as_ref()?.tunnel(&config).await }.await;
        addresses.container_ips.splice(..0, tunnel);
        let prober = Prober::new(config, addresses, credentials, Timeouts::default());
        Ok(prober
            .through(tunnel)
            .within(network.unwrap_or_default())
            .with_memory(self.answered.clone()))
    }

    /// Whether the container's script is still on its way to Kafka. Its settings and credentials may not be written yet.
    async fn is_before_kafka(&self) -> bool {
        if let Some(pod) = &self.pod {
            return !pod.is_seen().await;
        }
        let found = self.inspect().await.ok().flatten();
        let processes = Processes::of(found.as_ref().map_or("", Inspected::home));
        !processes.is_empty() && processes.kafka().is_none() && self.is_new().await
    }
}

#[async_trait]
impl NodeKafka for LocalNode {
    async fn kafka(&self, question: KafkaQuestion) -> Result<KafkaAnswer, NodeError> {
        if question == KafkaQuestion::Topics {
            let dirs = self.spec.dirs_of(&[Dataset::Data]);
            return blocking(move || topics::live::gather(&dirs))
                .await
                .map(KafkaAnswer::Topics);
        }
        if question == KafkaQuestion::AnonymousWrites {
            let dirs = self.spec.dirs_of(&[Dataset::Data]);
            return blocking(move || anonymous::recent(&dirs, SystemTime::now()))
                .await
                .map(KafkaAnswer::AnonymousWrites);
        }
        if question == KafkaQuestion::ClientEndpoints {
            return self.endpoints().await.map(KafkaAnswer::ClientEndpoints);
        }
        if let Some(pod) = &self.pod
            && let Some(why) = pod.awaited().await?
        {
            return Ok(KafkaAnswer::NotYet(why.into()));
        }
        let answer = match async { self.prober().await?.ask(question).await }.await {
            Err(error) if self.is_before_kafka().await => KafkaAnswer::NotYet(Delay::of_attempts(error.message)),
            answer => answer?,
        };
        match (question, answer) {
            (KafkaQuestion::Alive, KafkaAnswer::NotYet(why)) => Ok(self.starting(why).await),
            (_, answer) => Ok(answer),
        }
    }

    async fn quorum_setup(&self, properties: &str) -> Result<QuorumSetup, NodeError> {
        let config = self.kafka_with(properties).await?;
        Ok(QuorumSetup {
            node_id: config.node_id,
            is_static: !config.voters.is_empty(),
            controller: config.controller_address(&self.spec.hosts),
        })
    }

    async fn topics(&self, request: &TopicsRequest) -> Result<TopicsAnswer, NodeError> {
        let dirs = self.spec.dirs_of(&[Dataset::Data]);
        match request.clone() {
            TopicsRequest::Admin(admin) => {
                let cluster = blocking(move || partitions::cluster_id(&dirs)).await?;
                return self.prober().await?.administer(cluster, admin).await;
            }
            TopicsRequest::SetAside { run, topics } => {
                blocking(move || partitions::set_aside(&run, &topics, &dirs)).await?
            }
            TopicsRequest::StageAside { run, partitions } => {
                blocking(move || partitions::stage_aside(&run, &partitions, &dirs)).await?
            }
            TopicsRequest::CheckUndone(run) => blocking(move || partitions::check_undone(&run, &dirs)).await?,
        }
        Ok(TopicsAnswer::Done)
    }

    async fn serving(&self, request: &ServingRequest) -> Result<ServingAnswer, NodeError> {
        self.serve(request).await
    }

    async fn listeners(&self, handshake: bool) -> Result<Vec<ListenerFacts>, NodeError> {
        let prober = self.prober_with(|_| Ok(Credentials::default())).await?;
        if !handshake {
            return Ok(prober.listeners(None));
        }
        match self.state().await? {
            ContainerState::Running => Ok(prober.look().await),
            state => {
                let why = format!("not running: {} is {state}", self.called());
                Ok(prober.listeners(Some(&why)))
            }
        }
    }
}
