//! Facts about a node of the fake cluster.

use jiff::Timestamp;
use kbo_core::ids::NodeName;
use kbo_core::inventory::Dataset;
use kbo_core::ports::node::{
    ContainerFacts, ContainerState, DirFacts, EngineFacts, FactsRequest, KafkaDir, KafkaSetup, LeaseFacts, LinkProbe,
    LogDirFacts, LogDirLock, MetaProperties, Mount, NodeError, NodeErrorKind, NodeFacts, Presence, TopicSettings,
};
use kbo_core::restore::streams::StreamsState;
use kbo_core::run::hazard::{Doubt, StartRisk, Suspicion};

use super::clock::wall_time;
use super::packing::size_of;
use super::state::{Image, NodeState};

/// Where a fake companion has the state of its Streams application.
pub(super) const STATE_DIR: &str = "/tmp/kafka-streams/app";

/// Collects the requested facts about `node`.
pub(super) fn of(
    node: &NodeState,
    name: &NodeName,
    request: &FactsRequest,
    now: Timestamp,
    leases: Vec<LeaseFacts>,
) -> NodeFacts {
    let source = if node.unmounted { "/elsewhere" } else { "/srv/kafka" };
    let exit_code = node
        .exit_code
        .unwrap_or(if node.fell && !node.stopped_by_hand { 1 } else { 143 });
    let container = ContainerFacts {
        id: format!("id-{name}-{}", node.made),
        image: "apache/kafka:4.1.1".to_owned(),
        state: node.container,
        restart_policy: node.restart_policy.to_owned(),
        definition: node
            .defined
            .clone()
            .unwrap_or_else(|| serde_json::json!({ "Image": "apache/kafka:4.1.1" })),
        mounts: vec![Mount {
            source: source.to_owned(),
            destination: "/var/lib/kafka".to_owned(),
            writable: true,
            by_engine: None,
            other_kind: None,
        }],
        incarnation: node.incarnation(name),
        restarts: 0,
        exit_code: (node.container == ContainerState::Stopped).then_some(exit_code),
    };
    let dirs = request.datasets.iter().flat_map(|dataset| {
        let paths = node.paths.get(dataset).into_iter().flatten().enumerate();
        paths
            .map(|(index, path)| dir_facts(node, *dataset, index, path))
            .collect::<Vec<_>>()
    });
    let log_dirs = node.paths.get(&Dataset::Data).filter(|_| node.is_kafka());
    let log_dirs = log_dirs.into_iter().flatten().enumerate();
    NodeFacts {
        clock: now.saturating_add(node.skew).unwrap_or(now),
        cpus: 4,
        engine: Ok(EngineFacts {
            version: "29.0".to_owned(),
            api: "1.52".to_owned(),
        }),
        kafka_version: (node.is_kafka() && node.container.is_up()).then(|| "4.1.1".to_owned()),
        container: Ok((node.container != ContainerState::Missing).then_some(container)),
        dirs: dirs.collect(),
        leases,
        kafka: (node.is_kafka() && node.container != ContainerState::Missing).then(|| Ok(setup(node))),
        unit: None,
        kept: match node.kept_unknown {
            true => Err(NodeError::new(
                NodeErrorKind::Io,
                "cannot read /data: permission denied",
            )),
            false => Ok(super::previous::kept_dirs(node)),
        },
        freezer: node.container.is_up().then(|| match node.no_freezer {
            true => Err(NodeError::new(NodeErrorKind::State, "its containers cannot be frozen")),
            false => Ok(()),
        }),
        frozen_by: node.frozen_by.clone(),
        topics: (node.is_kafka() && request.datasets.contains(&Dataset::Data)).then(|| {
            Ok(TopicSettings {
                end: 1000,
                topics: node.topics.clone(),
                topic_ids: node.topic_ids.clone(),
                voters: node.logged_voters.clone(),
                ..TopicSettings::default()
            })
        }),
        log_dirs: log_dirs.map(|(index, path)| log_dir_facts(node, index, path)).collect(),
        guests: node.guests.clone(),
        sharers: node.sharers.clone(),
        readers: vec![],
        streams: node
            .streams
            .iter()
            .map(|stores| StreamsState::new(STATE_DIR.to_owned(), stores.clone()))
            .collect(),
        start_risk: node.start_risk.clone(),
        exit_cause: node.fell.then(|| "java.lang.RuntimeException: injected".to_owned()),
    }
}

/// The risk of a start that runs a program of its own.
pub fn doubtful_start(is_exposed: bool) -> StartRisk {
    let mut risk = StartRisk::new(Doubt::new(Suspicion::Program, "`/prepare` in its command".to_owned()));
    risk.is_exposed = is_exposed;
    risk
}

fn log_dir_facts(node: &NodeState, index: usize, path: &str) -> LogDirFacts {
    let dir = dir_facts(node, Dataset::Data, index, path);
    let mut facts = LogDirFacts::new(path);
    facts.lock = if dir.locked { LogDirLock::Held } else { LogDirLock::Free };
    facts.meta = dir.meta;
    let formatted = node.wiped().or(node.wipes.then_some(std::time::Duration::ZERO));
    facts.formatted = formatted.and_then(|at| wall_time(at).checked_add(node.skew).ok());
    facts
}

/// Only directories that a test has given an id have one.
fn directory_id(image: &Image) -> Option<String> {
    let text = std::str::from_utf8(image.files.get("meta.properties")?).ok()?;
    text.lines()
        .find_map(|line| Some(line.strip_prefix("directory.id=")?.to_owned()))
}

fn dir_facts(node: &NodeState, dataset: Dataset, index: usize, path: &str) -> DirFacts {
    let image = node
        .live
        .get(&dataset)
        .and_then(|images| images.get(index))
        .and_then(Option::as_ref);
    let bytes = image.map_or(0, |image| size_of(&image.files));
    let is_log_dir = dataset == Dataset::Data && node.is_kafka();
    let has_meta = is_log_dir && image.is_some_and(|image| image.files.contains_key("meta.properties"));
    DirFacts {
        dataset,
        path: path.to_owned(),
        presence: match image {
            None => Presence::Missing,
            Some(image) if image.files.is_empty() => Presence::Empty,
            Some(_) => Presence::Filled,
        },
        inside: None,
        in_image: None,
        irreplaceable: None,
        is_mount_point: dataset == Dataset::Data && node.mount_point,
        files: image.map_or(0, |image| image.files.len() as u64),
        bytes,
        copied_bytes: bytes / 10,
        device: 1,
        free: node.free,
        size: node.size,
        link: if node.is_kafka() {
            node.link.clone()
        } else {
            LinkProbe::Untried
        },
        meta: has_meta.then(|| MetaProperties {
            cluster_id: Some(node.cluster_id.clone()),
            node_id: Some(node.strange_disk.unwrap_or(node.node_id)),
            directory_id: image.and_then(directory_id),
        }),
        unknown_dirs: if is_log_dir { node.unknown_dirs.clone() } else { vec![] },
        unsupported: if dataset == Dataset::Data {
            node.unsupported.clone()
        } else {
            vec![]
        },
        with_attributes: vec![],
        orphans: node.work.keys().cloned().collect(),
        error: None,
        file: None,
        resolved: None,
        read_only: false,
        has_meta,
        clean_marker: is_log_dir && image.is_some_and(|image| image.clean),
        has_metadata_log: is_log_dir && index == 0,
        has_partitions: is_log_dir && node.is_broker(),
        has_records: is_log_dir && image.is_some_and(|image| image.files.keys().any(|name| name.ends_with(".log"))),
        locked: is_log_dir && node.container.is_up() && !node.writes_elsewhere(),
    }
}

/// Kafka uses the directories in kbo.toml, and those that a test has omitted from it.
fn setup(node: &NodeState) -> KafkaSetup {
    let paths = node.paths.get(&Dataset::Data).into_iter().flatten();
    let dir = |path: &String| KafkaDir {
        path: path.clone(),
        configured_as: Some(path.clone()),
        file: None,
    };
    let is_elsewhere = node.writes_elsewhere();
    KafkaSetup {
        needs: vec![],
        small_files: vec![],
        advertised: vec![],
        hazards: node.hazards.clone(),
        in_container: paths.clone().filter(|_| node.unmounted).cloned().collect(),
        source: "server.properties".to_owned(),
        node_id: Some(node.node_id),
        log_dirs: paths
            .chain(&node.forgotten_dirs)
            .filter(|_| !is_elsewhere)
            .map(dir)
            .collect(),
        default_log_dir: is_elsewhere.then(|| dir(&"/tmp/kafka-logs".to_owned())),
        metadata_log_dir: None,
        rack: node.rack.clone(),
        unclean_elections: node.unclean_elections,
        min_isr: None,
        preallocates: false,
        remote_storage: false,
        voters: vec![],
    }
}
