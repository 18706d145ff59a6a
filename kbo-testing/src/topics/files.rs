//! What a fake node does with the files of single partitions. It follows `kbo-node/src/data/partitions/`.

use std::collections::{BTreeMap, BTreeSet};

use kbo_core::ids::RunId;
use kbo_core::ports::serving::DisplacedReplica;
use kbo_core::ports::topics::{PartitionName, StagedPartition};

use super::{Log, Replica, Topics, backed_up, end};

const DELETED: &str = "deleted";

/// A run's work folder.
#[derive(Debug, Clone, Default)]
pub(super) struct Work {
    /// Each with whether it is the only replica.
    staged: BTreeMap<PartitionName, (Replica, bool)>,
    replaced: BTreeMap<PartitionName, Replica>,
}

/// A replica that outlives its run.
#[derive(Debug, Clone)]
pub(super) struct Kept {
    broker: i32,
    run: RunId,
    folder: String,
    name: PartitionName,
    replica: Replica,
    /// Whether it shares its segments with the live replica.
    is_linked: bool,
}

/// The node's `node.id`, and the run.
type Place<'a> = (i32, &'a RunId);

impl Topics {
    pub(super) fn follow_links(&mut self) {
        for kept in self.kept.iter_mut().filter(|kept| kept.is_linked) {
            match self.replicas.get(&(kept.broker, kept.name.clone())) {
                Some(live) if live.topic_id == kept.replica.topic_id => kept.replica.clone_from(live),
                _ => kept.is_linked = false,
            }
        }
    }

    fn kept_at<'a>(&'a self, (broker, run): Place<'a>) -> impl Iterator<Item = &'a Kept> {
        self.kept
            .iter()
            .filter(move |kept| kept.broker == broker && kept.run == *run)
    }

    fn keep(&mut self, (broker, run): Place<'_>, kind: &str, name: PartitionName, replica: Replica, is_linked: bool) {
        let folder = format!("{kind}/{}/{name}", self.dice.u32(..));
        self.kept.push(Kept {
            broker,
            run: run.clone(),
            folder,
            name,
            replica,
            is_linked,
        });
    }

    /// Links the replicas of topics that the run has found, or that its undo has.
    pub(crate) fn link(&mut self, at: Place<'_>, topics: &BTreeMap<String, String>, by_undo: bool) {
        for ((broker, name), replica) in self.replicas.clone() {
            let is_new = !self.kept_at(at).any(|kept| kept.name == name && kept.is_linked);
            if broker == at.0 && topics.get(&name.topic) == Some(&replica.topic_id) && is_new {
                self.keep(at, if by_undo { "undone" } else { DELETED }, name, replica, true);
            }
        }
    }

    fn stage_log(&mut self, (broker, run): Place<'_>, name: &PartitionName, start: i64, log: Log, is_sole: bool) {
        let replica = Replica {
            start,
            log,
            ..Replica::default()
        };
        let work = self.work.entry((broker, run.clone())).or_default();
        work.staged.insert(name.clone(), (replica, is_sole));
    }

    /// Stages partitions of the backup, or those that the run `of` has displaced. `None` if one is missing.
    pub(crate) fn stage(&mut self, at: Place<'_>, of: Option<&RunId>, partitions: &[StagedPartition]) -> Option<()> {
        for partition in partitions {
            let log = match of {
                Some(of) => self
                    .kept_at((at.0, of))
                    .find(|kept| kept.folder == partition.folder)?
                    .replica
                    .log
                    .clone(),
                None => backed_up(partition.name.number),
            };
            self.stage_log(at, &partition.name, partition.start, log, partition.is_sole);
        }
        Some(())
    }

    pub(crate) fn stage_aside(&mut self, at: Place<'_>, partitions: &[(PartitionName, i64)]) -> Option<()> {
        self.clean(at, false);
        for (name, start) in partitions {
            let is_it = |kept: &&Kept| kept.name == *name && kept.folder.starts_with(DELETED);
            let log = self.kept_at(at).find(is_it)?.replica.log.clone();
            self.stage_log(at, name, *start, log, false);
        }
        Some(())
    }

    pub(crate) fn swap(&mut self, (broker, run): Place<'_>) {
        let work = self.work.entry((broker, run.clone())).or_default();
        for (name, (staged, _)) in &work.staged {
            let live = self.replicas.entry((broker, name.clone())).or_default();
            work.replaced.insert(name.clone(), live.clone());
            (live.start, live.log) = (staged.start, staged.log.clone());
            let links = self
                .kept
                .iter_mut()
                .filter(|kept| kept.broker == broker && kept.name == *name);
            links.for_each(|kept| kept.is_linked = false);
        }
    }

    pub(crate) fn swap_back(&mut self, at: Place<'_>) {
        let work = self.work.remove(&(at.0, at.1.clone())).unwrap_or_default();
        for (name, replaced) in work.replaced {
            let (staged, is_sole) = &work.staged[&name];
            let undone = self.replicas.insert((at.0, name.clone()), replaced.clone());
            let copy = (!is_sole).then_some(replaced);
            for replica in undone.filter(|undone| undone.log != staged.log).into_iter().chain(copy) {
                self.keep(at, "undone", name.clone(), replica, false);
            }
        }
    }

    /// Removes the run's work folder.
    pub(crate) fn clean(&mut self, at: Place<'_>, keeps_replaced: bool) {
        let work = self.work.remove(&(at.0, at.1.clone())).filter(|_| keeps_replaced);
        for (name, replica) in work.unwrap_or_default().replaced {
            self.keep(at, "replaced", name, replica, false);
        }
    }

    /// Removes what the run has kept, and with it its work folder.
    pub(crate) fn discard(&mut self, at: Place<'_>) {
        if self.kept_at(at).next().is_some() {
            self.clean(at, false);
        }
        self.kept.retain(|kept| (kept.broker, &kept.run) != at);
    }

    /// The runs of which a node keeps partitions.
    pub(crate) fn keeping(&self, broker: i32) -> BTreeSet<RunId> {
        let own = self.kept.iter().filter(|kept| kept.broker == broker);
        own.map(|kept| kept.run.clone()).collect()
    }

    pub(crate) fn displaced(&self, at: Place<'_>) -> Vec<DisplacedReplica> {
        let kept = self
            .kept_at(at)
            .map(|kept| (&kept.name, kept.folder.as_str(), &kept.replica.log));
        let replaced = self
            .work
            .get(&(at.0, at.1.clone()))
            .into_iter()
            .flat_map(|work| &work.replaced);
        let all = kept.chain(replaced.map(|(name, replica)| (name, "work", &replica.log)));
        let described = all.filter(|(.., log)| !log.is_empty()).map(|(name, folder, log)| {
            let mut displaced = DisplacedReplica::new(name.clone(), folder.to_owned());
            (displaced.is_deleted, displaced.end) = (folder.starts_with(DELETED), end(log));
            let live = self.replicas.get(&(at.0, name.clone()));
            let mut live = live.into_iter().flat_map(|live| &live.log);
            for (offset, record) in (0..).zip(log).filter(|(_, record)| live.next() != Some(record)) {
                displaced.lacking.get_or_insert(offset..offset).end = offset + 1;
                displaced.checksum = displaced.checksum.wrapping_mul(65_599).wrapping_add(*record);
            }
            displaced
        });
        described.collect()
    }
}
