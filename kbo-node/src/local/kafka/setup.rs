//! Summarises the configuration of a node's own Kafka in a form that can be compared with kbo.toml.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use kbo_core::inventory::{Dataset, DirSpec};
use kbo_core::ports::node::{FileId, KafkaDir, KafkaSetup, Mount, NodeError, NodeErrorKind, TopicSettings};
use kbo_kafka::files::metadata;
use kbo_kafka::files::metadata::{Image, LogDirContents};
use kbo_kafka::settings::config::NodeKafkaConfig;
use kbo_transport::agent::paths::on_node;
use kbo_transport::agent::spec::NodeSpec;

use super::hazards::drawn_ports;
use crate::data::facts::meta_properties;
use crate::local::{Inspected, LocalNode, blocking};

/// Kafka's own default for `log.dir`. Images with another one write it into the properties.
const DEFAULT_LOG_DIR: &str = "/tmp/kafka-logs";

/// The log dirs in `config`, with the paths that kbo.toml has to use.
fn setup(spec: &NodeSpec, mounts: &[Mount], config: &NodeKafkaConfig) -> KafkaSetup {
    let dir = |path: &str| {
        let node = on_node(mounts, path);
        KafkaDir {
            path: path.to_owned(),
            // With an engine as transport, kbo.toml contains paths in the container, otherwise paths on the node.
            configured_as: node.as_ref().map(|node| match spec.seen_paths.is_empty() {
                true => node.to_string_lossy().into_owned(),
                false => path.to_owned(),
            }),
            file: node.and_then(|node| file_id(&spec.seen_here(&node)?)),
        }
    };
    // References to config providers have not been resolved here.
    let is_known = |path: &&String| !path.contains("${");
    let log_dirs = match config.log_dirs.iter().all(|path| is_known(&path)) {
        true => config.log_dirs.iter().map(|path| dir(path)).collect(),
        false => Vec::new(),
    };
    let own = |key: &str| {
        let value = config.own.get(key).map(str::trim);
        value.filter(|value| !value.is_empty() && !value.contains("${"))
    };
    let is_on = |key: &str| own(key).is_some_and(|value| value.eq_ignore_ascii_case("true"));
    KafkaSetup {
        source: match &config.source {
            Some(path) => path.display().to_string(),
            None => "the container's environment".to_owned(),
        },
        node_id: config.node_id,
        log_dirs,
        metadata_log_dir: own("metadata.log.dir").map(dir),
        default_log_dir: config.log_dirs.is_empty().then(|| dir(DEFAULT_LOG_DIR)),
        rack: own("broker.rack").map(str::to_owned),
        unclean_elections: is_on("unclean.leader.election.enable"),
        min_isr: own("min.insync.replicas").and_then(|value| value.parse().ok()),
        preallocates: is_on("log.preallocate"),
        remote_storage: is_on("remote.log.storage.system.enable"),
        in_container: vec![],
        needs: vec![],
        small_files: vec![],
        hazards: vec![],
        advertised: (config.advertised.iter().map(|one| (one.host.clone(), one.port))).collect(),
        voters: config.voters.iter().map(|(id, ..)| *id).collect(),
    }
}

impl LocalNode {
    /// The same for a container in which log dirs without a volume may have been found.
    pub(crate) fn setup(&self, container: &Inspected, config: &NodeKafkaConfig) -> KafkaSetup {
        let mut setup = setup(&self.spec, &container.facts.mounts, config);
        setup.hazards = drawn_ports(container, config);
        let others = setup.default_log_dir.iter_mut().chain(&mut setup.metadata_log_dir);
        for dir in setup.log_dirs.iter_mut().chain(others) {
            if self.unmounted_at(container, &dir.path).is_some() {
                dir.configured_as = Some(dir.path.clone());
            }
        }
        setup
    }

    /// Topic settings from the node's own copy of the metadata log. Asking Kafka would require credentials.
    pub(crate) async fn topic_settings(&self, datasets: &[Dataset]) -> Option<Result<TopicSettings, NodeError>> {
        if !datasets.contains(&Dataset::Data) {
            return None;
        }
        let dirs = self.spec.dirs_of(&[Dataset::Data]);
        let read = blocking(move || {
            let before = dirs.iter().map(contents).collect::<Option<Vec<_>>>();
            for dir in &dirs {
                let image = metadata::read_in(&dir.path).map_err(|why| {
                    NodeError::new(NodeErrorKind::Io, format!("the metadata log cannot be read: {why}"))
                })?;
                if let Some(image) = image {
                    let missing = before
                        .and_then(|before| missing(&image, &dirs, before))
                        .unwrap_or_default();
                    return Ok(Some(TopicSettings {
                        missing,
                        ..image.topic_settings()
                    }));
                }
            }
            Ok::<_, NodeError>(None)
        });
        read.await.transpose()
    }
}

fn contents(dir: &DirSpec) -> Option<LogDirContents> {
    let names = std::fs::read_dir(&dir.path).ok()?.flatten();
    Some(LogDirContents {
        id: meta_properties(dir).and_then(|meta| metadata::uuid(&meta.directory_id?)),
        dirs: names.filter_map(|entry| entry.file_name().into_string().ok()).collect(),
    })
}

/// The replicas that the node lacks. Kafka deletes and moves some meanwhile, so those count too that it had `before` its log was read.
fn missing(image: &Image, dirs: &[DirSpec], mut before: Vec<LogDirContents>) -> Option<Vec<String>> {
    let node_id = dirs.iter().find_map(|dir| meta_properties(dir)?.node_id)?;
    before.extend(dirs.iter().filter_map(contents));
    Some(metadata::check(image, node_id, &before).missing)
}

fn file_id(path: &Path) -> Option<FileId> {
    let meta = std::fs::metadata(path).ok()?;
    Some(FileId {
        device: meta.dev(),
        inode: meta.ino(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(text: &str) -> NodeKafkaConfig {
        let properties = kbo_kafka::settings::properties::parse_properties(text);
        NodeKafkaConfig::from_properties(&properties, None).unwrap()
    }

    #[test]
    fn log_dirs_are_told_as_kbo_toml_names_them() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().to_str().unwrap();
        std::fs::create_dir_all(dir.path().join("disk1/logs")).unwrap();
        std::os::unix::fs::symlink(dir.path().join("disk1"), dir.path().join("kafka")).unwrap();
        let mounts = [Mount {
            source: format!("{root}/kafka"),
            destination: "/var/lib/kafka".to_owned(),
            writable: true,
            by_engine: None,
            other_kind: None,
        }];
        let mut spec = NodeSpec::of(&kbo_testing::Shape::SINGLE.cluster().start_order()[0]);
        let config = config(
            "process.roles=broker\nnode.id=4\nlog.dirs=/var/lib/kafka/logs, /tmp/x\nmetadata.log.dir=/var/lib/kafka/meta\n",
        );
        let found = setup(&spec, &mounts, &config);
        assert_eq!(found.node_id, Some(4));
        let [first, second] = found.log_dirs.as_slice() else {
            panic!("{found:?}")
        };
        assert_eq!(first.configured_as, Some(format!("{root}/kafka/logs")));
        assert_eq!(first.file, file_id(&dir.path().join("disk1/logs")), "by whatever path");
        assert_eq!((second.configured_as.as_deref(), second.file), (None, None));
        assert_eq!(
            found.metadata_log_dir.unwrap().configured_as,
            Some(format!("{root}/kafka/meta"))
        );

        // With an engine as transport, kbo.toml contains paths in the container.
        spec.seen_paths = vec![("/var/lib/kafka".to_owned(), "/kbo/m0/kafka".to_owned())];
        let found = setup(&spec, &mounts, &config);
        assert_eq!(found.log_dirs[0].configured_as.as_deref(), Some("/var/lib/kafka/logs"));
    }

    #[test]
    fn what_a_provider_puts_in_is_unknown() {
        let spec = NodeSpec::of(&kbo_testing::Shape::SINGLE.cluster().start_order()[0]);
        let found = setup(&spec, &[], &config("process.roles=broker\nlog.dirs=/a,${env:LOGS}\n"));
        assert!(found.log_dirs.is_empty(), "{found:?}");
    }

    #[test]
    fn racks_and_unclean_elections_are_told_where_the_configuration_says_so() {
        let spec = NodeSpec::of(&kbo_testing::Shape::SINGLE.cluster().start_order()[0]);
        let told = |line: &str| setup(&spec, &[], &config(&format!("process.roles=broker\n{line}\n")));
        let rack = |line: &str| told(line).rack;
        assert!(told("unclean.leader.election.enable=true").unclean_elections && !told("").unclean_elections);
        assert_eq!(told("controller.quorum.voters=1@a:9093,2@b:9093").voters, [1, 2]);
        assert_eq!(rack("broker.rack=eu-west-1a ").as_deref(), Some("eu-west-1a"));
        for unknown in ["", "broker.rack=", "broker.rack=${env:RACK}"] {
            assert_eq!(rack(unknown), None, "{unknown}");
        }
    }
}
