//! The Kafka of one branch.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_core::ports::serving::{ServingAnswer, ServingRequest};
use kbo_core::restore::served::{Served, TopicEnds};
use kbo_kafka::client::Client;
use kbo_kafka::client::admin::{BROKER, Broker, TOPIC};
use kbo_kafka::files::metadata;
use kbo_schemas::SchemaRegistry;
use kbo_transport::carriers::unique_tag;
use parking_lot::Mutex;

use super::gate::Gate;
use super::jvm::{Java, Jvm};
use super::registry::Unpacked;
use super::settings::{MIN_ISR, is_before_3_8};
use super::{cannot, deleted};
use crate::branch::{Adaptations, BranchRequest, Overruled, ROOT, Settled};
use crate::drill::setup::{Properties, text};

/// Time between two questions to a Kafka that is about to give the right answer.
const PAUSE: Duration = Duration::from_millis(10);
/// After this time, the first client has to wait for the rest of the warm-up.
const WARM_UP: Duration = Duration::from_secs(2);

/// A Kafka with its folder and its port. Dropping it stops the Kafka, which takes a while.
pub(crate) struct Server {
    /// That of its address, and that of its alias. The Kafka of a reset takes them over.
    pub(crate) gates: Arc<[Gate]>,
    pub(crate) served: Served,
    pub(crate) warnings: Vec<String>,
    /// The settings that the user has asked for.
    pub(crate) asked: Properties,
    pub(crate) schema_registry: Arc<SchemaRegistry>,
    adaptations: Arc<Mutex<Adaptations>>,
    seed_ends: TopicEnds,
    is_made_up: bool,
    /// Those who settle it take turns, because each waits for a mark of its own.
    settler: Arc<Mutex<()>>,
    folder: PathBuf,
    /// Where the gates lead.
    listeners: [SocketAddr; 2],
    jvm: Option<Arc<Jvm>>,
    sweeper: Option<Sender<()>>,
}

impl Server {
    /// Returns once it is proven to serve the backup.
    pub(crate) fn start(
        java: &Java,
        backup: &Unpacked,
        wanted: &BranchRequest,
        gates: Arc<[Gate]>,
    ) -> Result<Self, NodeError> {
        let listeners @ [kafka, second, ..] = free_addresses().map_err(cannot("open a port"))?;
        let mut server = Self {
            gates,
            served: Served::default(),
            warnings: vec![],
            asked: wanted.settings.clone(),
            schema_registry: Arc::new(SchemaRegistry::new(Arc::clone(&backup.schemas))),
            adaptations: Arc::default(),
            seed_ends: backup.expectation.ends(),
            is_made_up: backup.is_made_up,
            settler: Arc::default(),
            folder: Path::new(ROOT).join(unique_tag()),
            listeners: [kafka, second],
            jvm: None,
            sweeper: None,
        };
        let (log_dir, file) = (server.folder.join("data"), server.file());
        let settings = backup
            .settings
            .fitted(java.kafka_version().as_deref(), wanted.lets_expire);
        let settings = settings.of_branch(
            &log_dir,
            &Vec::from_iter(server.gates.iter().map(Gate::address)),
            listeners,
        );
        let settings = settings.with(&wanted.settings);
        backup
            .template
            .link(&log_dir, &settings.metadata, Some(&backup.cluster_id))?;
        fs::write(&file, text(&settings.properties)).map_err(cannot("write Kafka's properties"))?;

        let jvm = server.jvm.insert(java.jvm_for(&file, settings.metadata.partitions())?);
        jvm.start(&file, wanted.patience)?;
        // A proof that fails takes the processor from the start for which it waits.
        let pause = PAUSE * u32::try_from(settings.metadata.partitions() / 100).unwrap_or(1).max(1);
        let begun = Instant::now();
        server.served = loop {
            match prove(backup, kafka) {
                Ok(served) => break served,
                Err(_) if !jvm.runs(&file) => return Err(jvm.failure("Kafka has ended while it started")),
                Err(why) if begun.elapsed() > wanted.patience => {
                    return Err(jvm.failure(&format!("Kafka does not serve the backup: {why}")));
                }
                Err(_) => std::thread::sleep(pause + begun.elapsed() / 20),
            }
        };
        knows(kafka, &wanted.settings)?;
        // Otherwise the first client would be told to ask again, which some do only after a second.
        let (broker, begun) = (Client::at(kafka).within(WARM_UP), Instant::now());
        while broker.ask(Broker::warm_up).is_err() && begun.elapsed() < WARM_UP {
            if !jvm.runs(&file) {
                return Err(jvm.failure("Kafka has ended while it started"));
            }
            std::thread::sleep(PAUSE);
        }
        if let Some(delay) = settings.deletion_delay {
            server.sweeper = Some(deleted::keep_sweeping(log_dir, delay).map_err(cannot("start a thread"))?);
        }
        (server.warnings, *server.adaptations.lock()) = (settings.warnings, settings.adaptations);
        let alone = jvm
            .alone
            .iter()
            .map(|why| format!("this Kafka cannot share a JVM, so each branch takes a whole start: {why}"));
        server.warnings.extend(alone);
        Ok(server)
    }

    /// Lets clients in, unless [somebody has knocked](Gate::open).
    pub(crate) fn open(&self, java: &Java, wanted: &BranchRequest) -> Result<bool, NodeError> {
        let insists = java.kafka_version().as_deref().is_some_and(is_before_3_8);
        self.gates
            .iter()
            .zip(self.listeners)
            .try_fold(true, |is_open, (gate, kafka)| {
                let (log_dir, adaptations) = (self.folder.join("data"), Arc::clone(&self.adaptations));
                let seen = Mutex::new(metadata_size(&log_dir));
                let before_answer = move || {
                    let (mut seen, size) = (seen.lock(), metadata_size(&log_dir));
                    if *seen != size && lower_min_isr(&log_dir, kafka, insists, &adaptations).is_some() {
                        *seen = size;
                    }
                };
                Ok(is_open && gate.open(kafka, &self.schema_registry, wanted.users.clone(), before_answer)?)
            })
    }

    /// Work that waits until the broker shows all that the controller has acknowledged, and then returns what no client can read.
    ///
    /// The broker applies changes in their order. So it has all once it shows a further one, which makes no difference to any client.
    pub(crate) fn settling(&self, patience: Duration) -> impl FnOnce() -> Result<Settled, NodeError> + use<> {
        const MARK: &str = "max.connection.creation.rate";
        let (broker, adaptations) = (Client::at(self.listeners[0]), Arc::clone(&self.adaptations));
        let (schema_registry, settler) = (Arc::clone(&self.schema_registry), Arc::clone(&self.settler));
        let (log_dir, seed_ends, is_made_up) = (self.folder.join("data"), self.seed_ends.clone(), self.is_made_up);
        move || {
            let _turn = settler.lock();
            // Each mark makes the log longer, so none is like the last.
            let value = (u64::from(i32::MAX.cast_unsigned()) - metadata_size(&log_dir) % (1 << 30)).to_string();
            let failed = |why: String| {
                let text = format!("the branch does not catch up with its last changes: {why}");
                NodeError::new(NodeErrorKind::State, text)
            };
            broker
                .ask(|broker| broker.change(BROKER, "", [(MARK.to_owned(), Some(value.clone()))].into()))
                .map_err(|error| failed(error.to_string()))?;
            let begun = Instant::now();
            while broker
                .ask(|broker| broker.settings(BROKER, "", true))
                .map_err(|error| failed(error.to_string()))?
                .get(MARK)
                != Some(&value)
            {
                if begun.elapsed() > patience {
                    return Err(failed(format!("{} s have passed", patience.as_secs())));
                }
                std::thread::sleep(PAUSE);
            }
            Ok(Settled {
                adaptations: adaptations.lock().clone(),
                schemas: Arc::unwrap_or_clone(schema_registry.schemas()),
                seed_ends,
                is_made_up,
            })
        }
    }

    /// From now on its warnings are kept, and marked with this name in the container's log.
    pub(crate) fn begin_log(&self, name: &str) {
        self.jvm.iter().for_each(|jvm| jvm.log.lock().begin(self.file(), name));
    }

    pub(crate) fn log(&self) -> Vec<String> {
        self.jvm
            .as_ref()
            .map(|jvm| jvm.log.lock().of(&self.file()))
            .unwrap_or_default()
    }

    pub(crate) fn is_lost(&self) -> bool {
        !self.jvm.as_ref().is_some_and(|jvm| jvm.runs(&self.file()))
    }

    #[cfg(test)]
    pub(crate) fn without_kafka() -> Self {
        use crate::branch::ports::Offer;
        use crate::branch::ports::pool::Port;
        let address = (Ipv4Addr::LOCALHOST, 0).into();
        let mut port = Port::bind(
            Offer {
                address,
                inner: None,
                is_used: false,
            },
            Instant::now(),
        )
        .unwrap();
        port.offer.address = port.listener.local_addr().unwrap();
        Self {
            gates: [Gate::new(port, None)].into(),
            served: Served::default(),
            warnings: vec![],
            asked: Properties::new(),
            schema_registry: Arc::new(SchemaRegistry::new(Arc::default())),
            adaptations: Arc::default(),
            seed_ends: TopicEnds::new(),
            is_made_up: false,
            settler: Arc::default(),
            folder: PathBuf::new(),
            listeners: [address; 2],
            jvm: None,
            sweeper: None,
        }
    }

    fn file(&self) -> String {
        format!("{}/server.properties", self.folder.display())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.gates = [].into();
        self.jvm.iter().for_each(|jvm| jvm.log.lock().end(&self.file()));
        // A Kafka that still runs would fill the log with errors about its files.
        if self.jvm.as_ref().is_none_or(|jvm| jvm.stop(&self.file())) {
            let _ = fs::remove_dir_all(&self.folder);
        }
    }
}

/// Four free ports. They are on a random loopback address, so that no connection takes one before Kafka does.
fn free_addresses() -> std::io::Result<[SocketAddr; 4]> {
    let mut random = [0; 2];
    kbo_transport::random(&mut random)?;
    let bind = || TcpListener::bind((Ipv4Addr::new(127, random[0] | 1, random[1], 1), 0));
    let [first, second, third, fourth] = [bind()?, bind()?, bind()?, bind()?];
    Ok([
        first.local_addr()?,
        second.local_addr()?,
        third.local_addr()?,
        fourth.local_addr()?,
    ])
}

/// The restore's proof, once. It then removes the members that the backup has left in its groups, for which new consumers would wait.
pub(crate) fn prove(backup: &Unpacked, kafka: SocketAddr) -> Result<Served, NodeError> {
    let (broker, not_yet) = (Client::at(kafka), |why| NodeError::new(NodeErrorKind::State, why));
    if let Some(one) = broker.ask(Broker::partitions)?.iter().find(|one| one.leader < 0) {
        return Err(not_yet(format!("{}-{} has no leader", one.topic, one.partition)));
    }
    let ask = |request| match broker.serve(&backup.cluster_id, &request)? {
        ServingAnswer::NotYet(why) => Err(not_yet(why)),
        answer => Ok(answer),
    };
    let served = backup.expectation.served_by(ask)?;
    ask(ServingRequest::Dismiss).map(|_| served)
}

/// Refuses settings that Kafka does not have. It starts all the same, and lists them without a value.
pub(crate) fn knows(kafka: SocketAddr, asked: &Properties) -> Result<(), NodeError> {
    if asked.is_empty() {
        return Ok(());
    }
    let known = Client::at(kafka).ask(|broker| broker.settings(BROKER, "1", true));
    let known = known.map_err(|error| NodeError::new(NodeErrorKind::State, error.to_string()))?;
    asked
        .keys()
        .find(|key| known.get(*key).is_none_or(String::is_empty))
        .map_or(Ok(()), |key| {
            let error = NodeError::new(NodeErrorKind::Declined, format!("this Kafka has no setting {key}"));
            Err(error.hint("check the spelling; --set takes the settings of a broker, and not those of a topic"))
        })
}

fn metadata_size(log_dir: &Path) -> u64 {
    let files = fs::read_dir(log_dir.join("__cluster_metadata-0"))
        .into_iter()
        .flatten()
        .flatten();
    let segments = files.filter(|file| file.path().extension().is_some_and(|kind| kind == "log"));
    segments.filter_map(|file| Some(file.metadata().ok()?.len())).sum()
}

/// A new topic may have replicas on the fenced brokers, which never get in sync. If it asks for two in sync, it would refuse `acks=all`
/// for ever, and in an old Kafka that `insists`, also with one replica. This lowers its setting before the client learns that the topic
/// exists. `None` if Kafka did not answer.
fn lower_min_isr(log_dir: &Path, kafka: SocketAddr, insists: bool, adaptations: &Mutex<Adaptations>) -> Option<()> {
    let Ok(Some(image)) = metadata::read_in(log_dir) else {
        return Some(());
    };
    let broker = Client::at(kafka);
    for (id, topic) in &image.topics {
        let asked = image.setup(&topic.name).min_isr.or(image.setup("").min_isr);
        if asked > Some(1)
            && topic
                .partitions
                .values()
                .any(|partition| insists || partition.replicas.len() > 1)
        {
            adaptations.lock().settings.push(Overruled {
                topic: *id,
                key: MIN_ISR.to_owned(),
                made: "1".to_owned(),
                asked: image.setup(&topic.name).min_isr.map(|own| own.to_string()),
            });
            broker
                .ask(|broker| broker.change(TOPIC, &topic.name, [(MIN_ISR.to_owned(), Some("1".to_owned()))].into()))
                .ok()?;
            // The controller has answered, and the broker follows within milliseconds.
            let mut looks = (0..200).inspect(|_| std::thread::sleep(PAUSE));
            looks.find(|_| {
                broker
                    .ask(|broker| broker.config(&topic.name, true))
                    .is_ok_and(|config| config.get(MIN_ISR).is_some_and(|value| value == "1"))
            })?;
        }
    }
    Some(())
}
