//! Reads the configuration of the node's own Kafka, and sends questions to it.

use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use kbo_archive::{facts, partitions, topics};
use kbo_core::container::Body;
use kbo_core::inventory::Dataset;
use kbo_core::ports::entrance::Entrances;
use kbo_core::ports::node::{
    ContainerState, KafkaAnswer, KafkaQuestion, ListenerFacts, Mount, NodeContainer as _, NodeError, NodeKafka,
    QuorumSetup, TopicsAnswer, TopicsRequest,
};
use kbo_core::ports::serving::{ServingAnswer, ServingRequest};

use super::engine::Inspected;
use super::{LocalNode, blocking, environment};
use crate::kafka::{
    Addresses, Credentials, EngineFiles, NodeKafkaConfig, Prober, Process, Surroundings, Timeouts, remote, version_in,
};

/// Maximum number of passes to fetch missing files. A script may refer to a file, and that file to one of a config
/// provider.
const LOOKS: u32 = 6;

impl LocalNode {
    /// Version of the Kafka in the container. This is only informative, so errors result in `None`.
    pub(super) async fn kafka_version(&self) -> Option<String> {
        let lines = self.engine.command_lines(&self.spec.container).await;
        let lines = lines.inspect_err(|error| tracing::debug!(%error, "Kafka's version is unknown"));
        lines.ok()?.iter().find_map(|line| version_in(line))
    }

    /// Reads Kafka's configuration from the container's properties, environment and command, and returns it with the
    /// container's files. Files that are in no directory of the node come from the engine. A helper container sees only
    /// a few directories, and some files belong to the image.
    pub(super) async fn kafka_config(
        &self,
        container: &Inspected,
    ) -> (Result<NodeKafkaConfig, NodeError>, Surroundings) {
        let process = Process {
            command: container.command.clone(),
            working_dir: container.working_dir.clone(),
        };
        self.kafka_of(process, &container.env, &container.facts.mounts).await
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
        self.kafka_of(process, &env, &mounts).await.0
    }

    /// The configuration of a node that is formatted without a properties file: the variables of its definition, or else that of its container.
    pub(super) async fn kafka_without_file(&self, body: &Body) -> Result<NodeKafkaConfig, NodeError> {
        match serde_json::from_value(body.0["Env"].clone()) {
            Ok(pairs) => NodeKafkaConfig::of_variables(&environment(pairs, None)),
            Err(_) => self.kafka_with("").await,
        }
    }

    async fn kafka_of(
        &self,
        process: Process,
        env: &[(String, String)],
        mounts: &[Mount],
    ) -> (Result<NodeKafkaConfig, NodeError>, Surroundings) {
        let (spec, mounts) = (self.spec.clone(), mounts.to_vec());
        let around = Surroundings {
            config_dir: self.config_dir(),
            env: env.to_vec(),
            locate: Arc::new(move |path| spec.in_container(&mounts, path)),
            lent: EngineFiles::by_engine(),
        };
        let mut rounds = 0;
        loop {
            let (mut asked, started) = (around.clone(), process.clone());
            let config = blocking(move || {
                asked.config_dir = asked.config_dir.filter(|dir| dir.exists());
                NodeKafkaConfig::read(&asked, &started)
            })
            .await;
            let wanted = around.lent.wanted();
            rounds += 1;
            if wanted.is_empty() || rounds > LOOKS {
                return (config, around);
            }
            for path in wanted {
                let bytes = self.engine.file(&self.spec.container, &path).await;
                around.lent.lend(&path, bytes);
            }
        }
    }

    fn config_dir(&self) -> Option<PathBuf> {
        let mut dirs = self.spec.dirs.iter();
        let dir = dirs.find(|dir| dir.dataset == Dataset::Config && dir.name.is_none())?;
        Some(dir.path.clone())
    }

    /// The current Kafka configuration, the possible addresses, and the container's files.
    pub(super) async fn kafka_now(&self) -> Result<(NodeKafkaConfig, Addresses, Surroundings), NodeError> {
        let container = self.inspect().await?.ok_or_else(|| self.missing())?;
        let (config, around) = self.kafka_config(&container).await;
        let addresses = Addresses {
            container_ips: container.addresses.clone(),
            hosts: self.spec.hosts.clone(),
        };
        Ok((config?, addresses, around))
    }

    async fn entrances(&self) -> Result<Entrances, NodeError> {
        let (config, addresses, surroundings) = self.kafka_now().await?;
        let (access, dirs) = (self.spec.kafka.clone(), self.spec.dirs_of(&[Dataset::Data]));
        blocking(move || {
            let cluster_id = dirs.iter().find_map(|dir| facts::meta_properties(dir)?.cluster_id);
            let listeners = remote::of_broker(&config, &addresses, &Credentials::gather(access, surroundings)?);
            listeners.map(|listeners| Entrances {
                cluster_id: cluster_id.map(|id| id.to_string()),
                listeners,
            })
        })
        .await
    }

    /// Creates a prober for the current configuration.
    pub(super) async fn prober(&self) -> Result<Prober, NodeError> {
        let (config, addresses, surroundings) = self.kafka_now().await?;
        let access = self.spec.kafka.clone();
        let credentials = blocking(move || Credentials::gather(access, surroundings)).await?;
        let prober = Prober::new(config, addresses, credentials, Timeouts::default());
        Ok(prober.with_memory(self.answered.clone()))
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
        if question == KafkaQuestion::Entrances {
            return self.entrances().await.map(KafkaAnswer::Entrances);
        }
        match (question, self.prober().await?.ask(question).await?) {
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
        let (config, addresses, _) = self.kafka_now().await?;
        let prober = Prober::new(config, addresses, Credentials::default(), Timeouts::default());
        if !handshake {
            return Ok(prober.listeners(None));
        }
        match self.state().await? {
            ContainerState::Running => Ok(prober.look().await),
            state => {
                let why = format!("not running: the container {} is {state}", self.spec.container);
                Ok(prober.listeners(Some(&why)))
            }
        }
    }
}
