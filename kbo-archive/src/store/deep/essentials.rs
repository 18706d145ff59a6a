//! The files without which Kafka does not start on a node's data, or does not serve them. Their names and sizes tell.

use std::collections::{BTreeMap, BTreeSet};

use kbo_core::manifest::DirRecord;
use kbo_kafka::files::metadata::gap;
use kbo_kafka::files::rules::{DirClass, dir_class, segment_file};

use super::Findings;

/// What has passed of an archive. Log dirs are given by their index.
#[derive(Debug, Default)]
pub(super) struct Essentials {
    formatted: BTreeSet<usize>,
    /// The segments and snapshots of the metadata log.
    metadata: BTreeMap<usize, Vec<String>>,
    replicas: BTreeMap<(usize, String), ReplicaFiles>,
}

#[derive(Debug, Default)]
struct ReplicaFiles {
    has_records: bool,
    has_topic_id: bool,
    /// The base offsets of the indexes with entries whose segments have not passed.
    awaited: BTreeSet<i64>,
}

impl Essentials {
    pub(super) fn note(&mut self, dir: usize, path: &str, size: u64) {
        let Some((folder, file)) = path.split_once('/') else {
            self.formatted
                .extend((path == "meta.properties" && size > 0).then_some(dir));
            return;
        };
        match (dir_class(folder), segment_file(file)) {
            (DirClass::Metadata, segment)
                if matches!(segment, Some((_, "log"))) || file.ends_with(".checkpoint") && size > 0 =>
            {
                self.metadata.entry(dir).or_default().push(file.to_owned());
            }
            (DirClass::Partition { topic, partition }, segment) if folder == format!("{topic}-{partition}") => {
                let replica = self.replicas.entry((dir, folder.to_owned())).or_default();
                match segment {
                    Some((base, "index")) if size > 0 => _ = replica.awaited.insert(base),
                    Some((base, "log")) => {
                        replica.awaited.remove(&base);
                        replica.has_records |= size > 0;
                    }
                    _ => replica.has_topic_id |= file == "partition.metadata" && size > 0,
                }
            }
            _ => {}
        }
    }

    pub(super) fn finish(&self, dirs: &[DirRecord], is_clean: bool, findings: &mut Findings) {
        for (at, DirRecord { path, .. }) in dirs.iter().enumerate() {
            if !self.formatted.contains(&at) {
                findings.add(format!(
                    "{path}/meta.properties: missing or empty, and Kafka does not start without it"
                ));
            }
            if let Some(gap) = self
                .metadata
                .get(&at)
                .and_then(|names| gap(names.iter().map(String::as_str)))
            {
                findings.add(format!(
                    "{path}/__cluster_metadata-0/{gap}, without which Kafka does not start"
                ));
            }
        }
        // A node that has never run has no metadata log yet.
        let has_run = is_clean || self.replicas.values().any(|replica| replica.has_records);
        if has_run
            && !self
                .metadata
                .values()
                .flatten()
                .any(|name| segment_file(name).is_some())
        {
            findings.add("__cluster_metadata-0: no log dir has a segment of the metadata log".to_owned());
        }
        for ((dir, folder), replica) in &self.replicas {
            let path = &dirs[*dir].path;
            if replica.has_records && !replica.has_topic_id {
                findings.add(format!(
                    "{path}/{folder}/partition.metadata: missing or empty, so Kafka cannot tell to which topic the records belong"
                ));
            }
            // Kafka deletes a segment's files one after the other, and only a clean stop does not come in between.
            if let Some(base) = replica.awaited.first().filter(|_| is_clean) {
                findings.add(format!(
                    "{path}/{folder}/{base:020}.log: missing, although its index has entries"
                ));
            }
        }
    }
}
