//! Exchanges staged partitions with the live ones, and back.
//!
//! It takes many renames, and a machine may die between any two and start Kafka. So the partitions' lines leave the
//! checkpoints first and return last: a missing line is harmless, but Kafka deletes a log that ends before the start
//! offset in its line.

use std::collections::{BTreeMap, BTreeSet};

use kbo_core::ids::RunId;
use kbo_core::inventory::{Dataset, DirSpec};
use kbo_core::ports::node::SwapOutcome;
use kbo_core::ports::topics::PartitionName;
use kbo_disk::error::Error;
use kbo_kafka::files::checkpoint::Offsets;
use kbo_kafka::files::lock::DirLock;
use kbo_kafka::files::rules::CLEAN_SHUTDOWN;
use serde::{Deserialize, Serialize};

use super::aside::{keep_copy, keep_undone};
use super::producers::is_open_in;
use super::{
    BEFORE, LogDir, RECOVERY_POINTS, REPLACED, STAGED, SWAPPED, TOPIC_ID, is_written_since, log_size, open, read_text,
    refuse_moving,
};
use crate::data::work::Place;

/// The files of a log dir that have a line for each partition.
pub(super) const CHECKPOINTS: [&str; 4] = [
    "log-start-offset-checkpoint",
    "replication-offset-checkpoint",
    RECOVERY_POINTS,
    "cleaner-offset-checkpoint",
];

/// The offset of a partition in each of the [`CHECKPOINTS`].
type Lines = (PartitionName, [Option<i64>; 4]);

/// A log dir before the swap.
#[derive(Serialize, Deserialize)]
struct Before {
    /// For every partition that is swapped on this node.
    lines: Vec<Lines>,
    was_clean: bool,
    /// The [`log_size`] of each partition as it was staged.
    #[serde(default)]
    sizes: BTreeMap<String, u64>,
}

/// The log dirs of a node on which a run has staged partitions.
pub(crate) struct Exchange(Vec<LogDir>, RunId);

impl Exchange {
    /// `None` if the run has not staged single partitions.
    pub(crate) fn of(run: &RunId, dirs: &[DirSpec]) -> Result<Option<Self>, Error> {
        let mut found = vec![];
        for spec in dirs.iter().filter(|spec| spec.dataset == Dataset::Data) {
            found.extend(LogDir::open(run, Place::of(spec)?)?);
        }
        Ok((!found.is_empty()).then(|| Self(found, run.clone())))
    }

    pub(crate) fn is_swapped(&self) -> Result<bool, Error> {
        self.0
            .iter()
            .try_fold(true, |all, dir| Ok(all && dir.work.look(SWAPPED)?.is_some()))
    }

    /// Takes Kafka's locks. A Kafka that starts in the meantime exits.
    fn lock(&self) -> Result<Vec<Option<DirLock>>, Error> {
        self.0.iter().map(|dir| DirLock::take(&dir.place.live)).collect()
    }

    /// After an error, [`Self::swap_back`] reverts what was done.
    pub(crate) fn swap(&self) -> Result<SwapOutcome, Error> {
        if self.is_swapped()? {
            return Ok(SwapOutcome::AlreadySwapped);
        }
        let _locks = self.lock()?;
        let mut names = BTreeSet::new();
        let mut sizes = BTreeMap::new();
        for dir in &self.0 {
            if dir.work.look(BEFORE)?.is_some() {
                return Err(Error::state(format!(
                    "a swap of partitions in {} was interrupted",
                    dir.live.label().display()
                )));
            }
            for partition in dir.ready()? {
                let name = partition.name.to_string();
                self.give_id(dir, &name)?;
                self.0.iter().try_for_each(|holder| holder.refuse_open(&name))?;
                let size = log_size(&open(&dir.work.path(STAGED))?, &name)?;
                sizes.insert(name, size);
                names.insert(partition.name);
            }
        }
        refuse_moving(&self.0, |name| names.contains(name))?;

        for dir in &self.0 {
            let before = dir.before(&names, sizes.clone())?;
            dir.note(BEFORE, &before)?;
            dir.drop_lines(&before.lines)?;
            let replaced = open(&dir.work.path(REPLACED))?;
            for name in names.iter().map(ToString::to_string) {
                if dir.live.look(&name)?.is_some() {
                    dir.live.move_to(&name, &replaced, &name)?;
                }
            }
            replaced.sync()?;
        }
        // Only now: Kafka does not start with one partition in two log dirs.
        for dir in &self.0 {
            let (staged, mut lines) = (open(&dir.work.path(STAGED))?, vec![]);
            for partition in dir.ready()? {
                let name = partition.name.to_string();
                staged.move_to(&name, &dir.live, &name)?;
                // Every replica has the whole log on disk. Compaction starts from the beginning.
                lines.push((
                    partition.name,
                    [Some(partition.start), Some(partition.end), Some(partition.end), None],
                ));
            }
            dir.live.sync()?;
            dir.set_lines(&lines)?;
            dir.note(SWAPPED, &())?;
        }
        Ok(SwapOutcome::Swapped)
    }

    /// Gives a staged partition the topic id of the live one. With any other, Kafka would set it aside as a stray and
    /// serve an empty log.
    fn give_id(&self, dir: &LogDir, name: &str) -> Result<(), Error> {
        let staged = open(&dir.work.path(STAGED).join(name))?;
        for holder in &self.0 {
            let Some(live) = holder.live.folder(name)? else {
                continue;
            };
            let id = read_text(&live, TOPIC_ID)?;
            if id.is_empty() {
                continue;
            }
            if id != read_text(&staged, TOPIC_ID)? {
                dir.put(&staged, TOPIC_ID, id.as_bytes())?;
                staged.sync()?;
            }
            return Ok(());
        }
        Err(Error::State {
            what: format!("no log dir has {name}/{TOPIC_ID}"),
            hint: Some(
                "was the topic deleted or reassigned during the restore? Does `data` in kbo.toml name all log dirs?",
            ),
        })
    }

    /// Reverts a swap, however far it got. What was live in between is kept if clients have written to it.
    ///
    /// The ISRs know nothing of the logs that come back, so a broker may cut its own to that of a leader with fewer records. A copy
    /// of it is kept until the undo has seen that this did not happen.
    pub(crate) fn swap_back(&self) -> Result<SwapOutcome, Error> {
        let mut begun = vec![];
        for dir in &self.0 {
            begun.extend(dir.noted::<Before>(BEFORE)?.map(|before| (dir, before)));
        }
        if begun.is_empty() {
            return Ok(SwapOutcome::AlreadySwapped);
        }
        let _locks = self.lock()?;
        let mut sole = BTreeSet::new();
        for dir in &self.0 {
            sole.extend(
                dir.ready()?
                    .iter()
                    .filter(|one| one.is_sole)
                    .map(|one| one.name.to_string()),
            );
        }
        for (dir, before) in &begun {
            dir.work.remove(SWAPPED)?;
            dir.drop_lines(&before.lines)?;
            if !before.was_clean {
                // The replaced partitions have missed the recovery at the last start.
                dir.live.remove(CLEAN_SHUTDOWN)?;
            }
        }
        for (dir, before) in &begun {
            let replaced = open(&dir.work.path(REPLACED))?;
            for name in replaced.names()? {
                for holder in &self.0 {
                    let size = log_size(&holder.live, &name)?;
                    let has_other_size = size > 0 && before.sizes.get(&name) != Some(&size);
                    if has_other_size || is_written_since(&holder.live, &name, &dir.work.path(BEFORE))? {
                        keep_undone(&holder.place, &self.1, &holder.live, &name)?;
                    } else if holder.live.look(&name)?.is_some() {
                        holder.work.remove(&name)?;
                        holder.live.move_to(&name, &holder.work, &name)?;
                    }
                }
                if !sole.contains(&name) && log_size(&replaced, &name)? > 0 {
                    let line = before.lines.iter().find(|(partition, _)| partition.to_string() == name);
                    keep_copy(
                        dir,
                        &self.1,
                        &name,
                        line.and_then(|(_, [start, ..])| *start).unwrap_or(0),
                    )?;
                }
                replaced.move_to(&name, &dir.live, &name)?;
            }
        }
        self.0.iter().try_for_each(|dir| dir.live.sync())?;
        for (dir, before) in &begun {
            dir.set_lines(&before.lines)?;
            dir.work.remove(BEFORE)?;
            dir.work.sync()?;
        }
        Ok(SwapOutcome::Swapped)
    }
}

impl LogDir {
    /// Refuses a live partition with an open transaction. Only after a clean stop is its newest snapshot current.
    fn refuse_open(&self, name: &str) -> Result<(), Error> {
        if self.live.look(CLEAN_SHUTDOWN)?.is_some()
            && let Some(live) = self.live.folder(name)?
            && let Some(file) = live
                .names()?
                .into_iter()
                .filter(|file| file.ends_with(".snapshot"))
                .max()
            && is_open_in(&live.read_small(&file, super::LONGEST)?.unwrap_or_default())
        {
            return Err(Error::State {
                what: format!("a transaction is open in {name}: it would lose a part of its records"),
                hint: Some("stop its producer, and run the command again"),
            });
        }
        Ok(())
    }

    fn checkpoint(&self, file: &str) -> Result<Offsets, Error> {
        match read_text(&self.live, file)?.as_str() {
            // Kafka creates the file before it has something to write.
            "" => Ok(Offsets::default()),
            text => Offsets::parse(text)
                .map_err(|why| Error::Damaged(format!("{} is damaged: {why}", self.live.path(file).display()))),
        }
    }

    fn before(&self, names: &BTreeSet<PartitionName>, sizes: BTreeMap<String, u64>) -> Result<Before, Error> {
        let mut lines: Vec<Lines> = names.iter().map(|name| (name.clone(), [None; 4])).collect();
        for (at, file) in CHECKPOINTS.into_iter().enumerate() {
            let checkpoint = self.checkpoint(file)?;
            for (name, offsets) in &mut lines {
                offsets[at] = checkpoint.get(&name.topic, name.number);
            }
        }
        let was_clean = self.live.look(CLEAN_SHUTDOWN)?.is_some();
        Ok(Before {
            lines,
            was_clean,
            sizes,
        })
    }

    fn drop_lines(&self, lines: &[Lines]) -> Result<(), Error> {
        let none: Vec<Lines> = lines.iter().map(|(name, _)| (name.clone(), [None; 4])).collect();
        self.set_lines(&none)
    }

    /// Changes the lines of these partitions, and no others.
    fn set_lines(&self, lines: &[Lines]) -> Result<(), Error> {
        for (at, file) in CHECKPOINTS.into_iter().enumerate() {
            let (mut checkpoint, mut differs) = (self.checkpoint(file)?, false);
            for (name, offsets) in lines {
                differs |= checkpoint.get(&name.topic, name.number) != offsets[at];
                checkpoint.set(&name.topic, name.number, offsets[at]);
            }
            if differs {
                self.put(&self.live, file, checkpoint.text().as_bytes())?;
            }
        }
        self.live.sync()
    }
}
