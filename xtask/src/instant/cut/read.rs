//! Reads the partitions of a backup from its archives.

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, Read};
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};
use serde_json::Value;
use tar::Archive;

use super::internal::{self, Metadata, Place};
use super::log::{Batch, each_batch};
use super::{Image, OFFSETS, Part, Partition, Replica, STATES};
use crate::instant::clients::COMPACTED;

/// Directory of the metadata log, which every node has.
const METADATA: &str = "__cluster_metadata-0";

/// Returns all partitions of a backup with their replicas in sync, and the number of `.swap` segments in it.
pub(super) fn image(folder: &Path, manifest: &Value) -> Result<(Image, usize)> {
    let list = |key: &str| manifest[key].as_array().into_iter().flatten();
    let ids: HashMap<&str, i64> = list("nodes")
        .filter_map(|node| Some((node["name"].as_str()?, node["node_id"].as_i64()?)))
        .collect();
    let (mut partitions, mut metadata) = (BTreeMap::<Place, BTreeMap<i64, Replica>>::new(), Metadata::default());
    let mut swaps = 0;
    for archive in list("archives").filter(|archive| archive["dataset"] == "data") {
        let (name, node) = (archive["name"].as_str(), archive["node"].as_str());
        let name = name.context("an archive has no name")?;
        let id = node.and_then(|node| ids.get(node));
        let id = *id.with_context(|| format!("the manifest has no node id for {name}"))?;
        let logs = unpacked(&folder.join(name)).with_context(|| format!("cannot read {name}"))?;
        swaps += logs.values().map(|log| log.swaps.len()).sum::<usize>();
        let (replicas, own) = loaded(logs).with_context(|| format!("cannot read {name}"))?;
        for (place, replica) in replicas {
            partitions.entry(place).or_default().insert(id, replica);
        }
        // Each node has its own copy, and some are behind.
        if own.end > metadata.end {
            metadata = own;
        }
    }
    let mut image = Image::new();
    for (place, in_sync) in metadata.in_sync() {
        let Some(mut replicas) = partitions.remove(&place) else {
            continue;
        };
        let replicas: Vec<Replica> = in_sync
            .iter()
            .filter_map(|id| replicas.remove(&i64::from(*id)))
            .collect();
        if !replicas.is_empty() {
            image.insert(place, Partition { replicas });
        }
    }
    if image.is_empty() {
        bail!("the archives have no partition that the metadata log names");
    }
    Ok((image, swaps))
}

/// The segments in one directory, by base offset.
#[derive(Default)]
struct Log {
    segments: BTreeMap<i64, Vec<u8>>,
    /// `.log.swap`: compacted segments that were about to replace others when Kafka was frozen.
    swaps: BTreeMap<i64, Vec<u8>>,
}

impl Log {
    /// The segments as Kafka has them after its start: `LogLoader.load` completes the replacement. The old segments may be
    /// gone already, so their records are nowhere else.
    fn completed(mut self) -> Result<BTreeMap<i64, Vec<u8>>> {
        for (base, swap) in self.swaps {
            let mut end = base;
            each_batch(&swap, |batch| {
                end = batch.last + 1;
                Ok(())
            })?;
            self.segments.retain(|other, _| !(base..end).contains(other));
            self.segments.insert(base, swap);
        }
        Ok(self.segments)
    }
}

/// Reads one node's segments with `zstd`, as a person without kbo would. Returns them by the name of their directory.
fn unpacked(archive: &Path) -> Result<BTreeMap<String, Log>> {
    let mut zstd = Command::new("zstd")
        .args(["-d", "-c", "-q"])
        .stdin(File::open(archive)?)
        .stdout(Stdio::piped())
        .spawn()
        .context("cannot run zstd")?;
    let mut tar = Archive::new(zstd.stdout.take().context("zstd has no stdout")?);
    let mut logs = BTreeMap::<String, Log>::new();
    for entry in tar.entries()? {
        let mut entry = entry?;
        let path = entry.path()?.to_string_lossy().into_owned();
        // Several log dirs are in folders of their own.
        let mut names = path.rsplit('/');
        let (Some((base, suffix)), Some(dir)) = (names.next().and_then(|name| name.split_once('.')), names.next())
        else {
            continue;
        };
        let log = logs.entry(dir.to_owned());
        let segments = match suffix {
            "log" => &mut log.or_default().segments,
            "log.swap" => &mut log.or_default().swaps,
            _ => continue,
        };
        entry.read_to_end(segments.entry(base.parse()?).or_default())?;
    }
    io::copy(&mut tar.into_inner(), &mut io::sink())?;
    match zstd.wait()?.success() {
        true => Ok(logs),
        false => bail!("zstd failed"),
    }
}

/// What one node has in its segments.
fn loaded(logs: BTreeMap<String, Log>) -> Result<(BTreeMap<Place, Replica>, Metadata)> {
    let (mut replicas, mut metadata) = (BTreeMap::<Place, Replica>::new(), Metadata::default());
    for (dir, log) in logs {
        for (base, segment) in log.completed().with_context(|| dir.clone())? {
            let read = match dir.rsplit_once('-') {
                _ if dir == METADATA => metadata.read(&segment),
                Some((topic, number)) => {
                    let replica = replicas.entry((topic.to_owned(), number.parse()?)).or_default();
                    // A segment that has just been begun has no records yet.
                    replica.end = replica.end.max(base);
                    replica.read(topic, &segment)
                }
                None => continue,
            };
            read.with_context(|| format!("{dir}, segment {base}"))?;
        }
    }
    Ok((replicas, metadata))
}

impl Replica {
    /// Adds a segment, which follows those before it.
    fn read(&mut self, topic: &str, segment: &[u8]) -> Result<()> {
        each_batch(segment, |batch| {
            self.end = batch.last + 1;
            if let Some(producer) = batch.transaction_of {
                self.parts.push(Part {
                    producer,
                    last: batch.last,
                    is_marker: batch.is_marker,
                });
            }
            match batch.is_marker {
                true => Ok(()),
                false => self.take(topic, batch),
            }
        })
    }

    /// Takes the records that say something by themselves.
    fn take(&mut self, topic: &str, batch: &Batch<'_>) -> Result<()> {
        if ![OFFSETS, STATES].contains(&topic) && !topic.ends_with(COMPACTED) {
            return Ok(());
        }
        for record in batch.records()? {
            match topic {
                STATES => {
                    let entry = internal::entry(&record)?;
                    self.entries.extend(entry.map(|entry| (record.offset, entry)));
                }
                OFFSETS => self.commits.extend(internal::committed(&record)?),
                _ => {}
            }
            // Compaction removes the records of aborted transactions, at its own time on each replica.
            if let (Some(key), None) = (record.key, batch.transaction_of) {
                let mut hasher = DefaultHasher::new();
                key.hash(&mut hasher);
                self.keys.push((hasher.finish(), record.offset));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_has_its_end_its_transactions_and_what_its_records_say() {
        let mut replica = Replica::default();
        replica.read("out", include_bytes!("testdata/out-0.log")).unwrap();
        assert_eq!((replica.end, replica.parts.len(), replica.keys.len()), (6, 4, 0));
        let mut replica = Replica::default();
        replica.read(OFFSETS, include_bytes!("testdata/offsets.log")).unwrap();
        assert_eq!((replica.end, replica.commits.len(), replica.keys.len()), (5, 3, 3));
        let mut replica = Replica::default();
        replica
            .read(STATES, include_bytes!("testdata/transactions.log"))
            .unwrap();
        assert_eq!((replica.end, replica.entries.len()), (6, 6));
    }

    #[test]
    fn a_swap_takes_the_place_of_the_segments_whose_offsets_it_has_whether_they_are_still_there_or_not() {
        // It has the offsets 0 to 5.
        let swap = include_bytes!("testdata/out-0.log").to_vec();
        for old in [&[0, 3, 6][..], &[3, 6], &[6]] {
            let log = Log {
                segments: old.iter().map(|base| (*base, vec![])).collect(),
                swaps: [(0, swap.clone())].into(),
            };
            assert_eq!(log.completed().unwrap(), [(0, swap.clone()), (6, vec![])].into());
        }
    }

    #[test]
    #[cfg_attr(not(feature = "thorough"), ignore = "needs zstd")]
    fn a_backup_of_a_real_cluster_that_was_stopped_is_consistent() {
        let folder = crate::lab::workspace()
            .unwrap()
            .join("kbo-archive/testdata/v2/store/cluster/rotated/2026/11/23/20261123T030000Z");
        let manifest = std::fs::read(folder.join("manifest.json")).unwrap();
        let manifest = serde_json::from_slice(&manifest).unwrap();
        let (image, _) = image(&folder, &manifest).unwrap();
        let orders = image.iter().filter(|((topic, _), _)| topic == "orders");
        let replicas: usize = orders.map(|(_, partition)| partition.replicas.len()).sum();
        assert!(
            replicas > 0 && image.keys().any(|(topic, _)| topic == OFFSETS),
            "{:?}",
            image.keys()
        );
        assert_eq!(
            super::super::check(&folder, &manifest).unwrap().inconsistent,
            Vec::<String>::new()
        );
    }
}
