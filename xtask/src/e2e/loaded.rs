//! What a restore has to bring back of the topic that a client wrote to while the brokers stopped.
//!
//! The last leader of a partition can stop with a batch that no follower has fetched, and that was not acknowledged. Whether it stays
//! depends on who leads after the next start, and that can be another broker after the restore than after the backup.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, bail};

use super::backup::entries;
use super::{World, by_hand, data, find};

/// The first segment of each partition, from every broker.
pub(super) type Replicas = BTreeMap<String, Vec<Vec<u8>>>;

/// The replicas on the brokers.
pub(super) fn running(world: &World) -> Result<Replicas> {
    let mut found = Replicas::new();
    for node in world.lab.brokers() {
        gather(&world.lab.data_path(&node.name)?, &mut found)?;
    }
    Ok(found)
}

/// The replicas in a backup, unpacked without kbo.
pub(super) fn saved(world: &World, id: &str) -> Result<Replicas> {
    let (folder, target) = (world.folder(id)?, world.kbo.scratch().join("loaded"));
    let mut found = Replicas::new();
    for node in world.lab.brokers() {
        fs::create_dir_all(&target)?;
        by_hand::unpack(&folder.join(format!("{}.data.tar.zst", node.name)), &target)?;
        let partition = find(&target, &format!("{}-0", data::LOADED)).context("an archive lacks the loaded topic")?;
        gather(partition.parent().unwrap_or(&target), &mut found)?;
        fs::remove_dir_all(&target)?;
    }
    Ok(found)
}

fn gather(log_dir: &Path, found: &mut Replicas) -> Result<()> {
    for dir in entries(log_dir)? {
        let name = dir.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if name.rsplit_once('-').is_some_and(|(topic, _)| topic == data::LOADED) {
            let file = dir.join("00000000000000000000.log");
            let bytes = fs::read(&file).with_context(|| format!("cannot read {}", file.display()))?;
            found.entry(name).or_default().push(bytes);
        }
    }
    Ok(())
}

/// Checks that the restored replicas of each partition are equal, have nothing but what a saved one has, and have every batch that can
/// have been acknowledged. These batches are also the beginning of what was `written` after the backup.
pub(super) fn is_back(saved: &Replicas, written: &Replicas, restored: &Replicas) -> Result<()> {
    if saved.len() != 3 || saved.keys().ne(written.keys()) || saved.keys().ne(restored.keys()) {
        bail!(
            "partitions of the loaded topic: {:?} in the backup, {:?} before the restore, {:?} after",
            saved.keys(),
            written.keys(),
            restored.keys()
        );
    }
    for (partition, replicas) in restored {
        let (log, saved) = (&replicas[0], &saved[partition]);
        let replicated = replicated(saved);
        let fault = if replicas.iter().any(|replica| replica != log) {
            "the replicas differ after the restore"
        } else if replicated.is_empty() {
            "no two replicas in the backup share a batch"
        } else if !written[partition].iter().all(|replica| replica.starts_with(replicated)) {
            "the backup is not a prefix of what had been written"
        } else if !log.starts_with(replicated) {
            "the restore has lost batches that two replicas in the backup have"
        } else if !saved.iter().any(|replica| replica.starts_with(log)) {
            "the restore has brought batches that no replica in the backup has"
        } else {
            continue;
        };
        let sizes = |replicas: &[Vec<u8>]| replicas.iter().map(Vec::len).collect::<Vec<_>>();
        bail!(
            "{partition}: {fault}; bytes saved {:?}, of them replicated {}, written {:?}, restored {:?}",
            sizes(saved),
            replicated.len(),
            sizes(&written[partition]),
            sizes(replicas)
        );
    }
    Ok(())
}

/// The batches that at least two replicas have, which is the lab's `min.insync.replicas`.
fn replicated(replicas: &[Vec<u8>]) -> &[u8] {
    let pairs = replicas
        .iter()
        .enumerate()
        .flat_map(|(at, one)| replicas[..at].iter().map(move |other| shared_batches(one, other)));
    pairs.max_by_key(|batches| batches.len()).unwrap_or_default()
}

fn shared_batches<'a>(one: &'a [u8], other: &[u8]) -> &'a [u8] {
    let mut end = 0;
    // A batch begins with its offset in eight bytes, and the length of the rest in four.
    while let Some(&[a, b, c, d]) = one.get(end + 8..end + 12) {
        let batch = end..end + 12 + u32::from_be_bytes([a, b, c, d]) as usize;
        if one
            .get(batch.clone())
            .is_none_or(|bytes| other.get(batch.clone()) != Some(bytes))
        {
            break;
        }
        end = batch.end;
    }
    &one[..end]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Three partitions, whose replicas have a batch for each letter.
    fn logs(replicas: [&str; 3]) -> Replicas {
        let log = |letters: &str| {
            let batch = |letter| [&[0; 11][..], &[1, letter]].concat();
            letters.bytes().flat_map(batch).collect()
        };
        (0..3)
            .map(|partition| (format!("loaded-{partition}"), replicas.map(log).to_vec()))
            .collect()
    }

    #[test]
    fn only_a_batch_that_one_replica_had_may_come_or_go() {
        let saved = logs(["a", "abc", "ab"]);
        let check = |written, restored| is_back(&saved, &logs([written; 3]), &logs(restored));
        for (written, restored) in [("abcd", "abc"), ("abcd", "ab"), ("abxy", "abc"), ("abxy", "ab")] {
            check(written, [restored; 3]).unwrap();
        }
        for (written, restored, fault) in [
            ("abcd", ["a"; 3], "has lost"),
            ("abcd", ["abcd"; 3], "has brought"),
            ("abxy", ["abx"; 3], "has brought"),
            ("axy", ["ab"; 3], "not a prefix"),
            ("abcd", ["ab", "ab", "abc"], "differ"),
        ] {
            let error = check(written, restored).unwrap_err().to_string();
            assert!(error.contains(fault), "{error}");
        }
    }
}
