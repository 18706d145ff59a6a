//! Exchanges the contents of a directory with those of a staged one: of a mount point, or on a filesystem without an atomic exchange.
//!
//! The root of a filesystem cannot be renamed, but its entries can, one rename each. Kafka must not start on a mixture of
//! old and new data. So the first step installs a gate: a `meta.properties` that no node accepts. Kafka and
//! `kafka-storage format` compare it with their configuration before they write anything, and exit. The last step
//! installs the right `meta.properties`.
//!
//! No file stops a companion. Its directory is closed to all but kbo's user meanwhile, or on a shared folder its owner, and the node watches the container.
//!
//! A record, written first, says by inode which entry belongs to which side. After a crash in the middle, the exchange
//! can be finished in either direction. A shared folder may renumber its inodes, and has no atomic exchange. There all entries move in three
//! turns, through a third folder, and the record has the turn.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use kbo_disk::error::Error;
use kbo_disk::folder::Folder;
use kbo_disk::renames::Atomic;
use kbo_disk::{renames, system};
use kbo_kafka::files::lock;
use serde::{Deserialize, Serialize};

use super::companion::MIXED;
use super::work::{Place, within};

const RECORD: &str = "exchange.json";
const TEMPORARY: &str = "exchange.tmp";
/// That third folder, in the work folder.
const ASIDE: &str = "exchange.aside";
/// Upper limit for the record. A node with ten thousand partitions has a record of one megabyte.
const MAX_SIZE: u64 = 64 << 20;

/// The file that Kafka reads first.
const META: &str = "meta.properties";
/// The gate. It must be well-formed, or Kafka would treat the directory as a failed disk and continue without it.
const GATE: &[u8] = b"version=1\ncluster.id=kbo-is-replacing-these-data\nnode.id=2147483647\n";

/// One of the two sets of entries being exchanged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Set {
    /// The live data before the first exchange.
    Former,
    /// The data staged to replace them.
    Staged,
}

impl Set {
    fn other(self) -> Self {
        match self {
            Set::Former => Set::Staged,
            Set::Staged => Set::Former,
        }
    }

    /// The name in the work folder under which `meta.properties` of this set is kept during the exchange.
    fn meta(self) -> &'static str {
        match self {
            Set::Former => "meta.former",
            Set::Staged => "meta.staged",
        }
    }
}

/// A mount point, the directory with the data staged for it, and the run's work folder.
pub(crate) struct Contents<'a> {
    place: &'a Place,
    live: Folder,
    stage: PathBuf,
    work: Folder,
    atomic: Option<Atomic>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Record {
    /// The set that is live, or was live when the exchange under way began.
    live: Set,
    /// An exchange that has begun.
    under_way: Option<Exchange>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Exchange {
    former: Side,
    staged: Side,
    /// Without an atomic exchange: the turn that is under way.
    #[serde(default)]
    turn: usize,
}

/// The entries of a set, as inodes by name, and the owner and mode of the directory that holds them.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Side {
    entries: BTreeMap<String, u64>,
    owner: (u32, u32),
    mode: u32,
}

impl Exchange {
    /// Returns the side to become live, then the other one.
    fn towards(&self, set: Set) -> (&Side, &Side) {
        match set {
            Set::Staged => (&self.staged, &self.former),
            Set::Former => (&self.former, &self.staged),
        }
    }
}

impl<'a> Contents<'a> {
    /// Opens the mount point at `place` for the run whose work folder is `work`. The other set is in `stage`.
    pub(crate) fn open(place: &'a Place, stage: PathBuf, work: &Path, atomic: Option<Atomic>) -> Result<Self, Error> {
        Ok(Self {
            place,
            live: there(&place.live)?,
            stage,
            work: there(work)?,
            atomic,
        })
    }

    /// The set that was live last, in a directory that has been removed since.
    pub(crate) fn last_live(work: &Path) -> Result<Set, Error> {
        let record: Option<Record> = there(work)?.read_json(RECORD, MAX_SIZE)?;
        match record {
            Some(Record { under_way: Some(_), .. }) => Err(Error::State {
                what: format!(
                    "a directory is gone in the middle of its exchange, and {} has a part of its data",
                    work.display()
                ),
                hint: Some("move it back, and run the command again"),
            }),
            record => Ok(record.map_or(Set::Former, |record| record.live)),
        }
    }

    /// The set that is live; `None` in the middle of an exchange.
    pub(crate) fn live(&self) -> Result<Option<Set>, Error> {
        let record = self.read()?;
        let is_whole = !self.is_gated()? && (self.has_gate() || record.under_way.is_none());
        Ok(is_whole.then_some(record.live))
    }

    /// Makes `set` live, even after an interrupted exchange. Returns whether there was anything to do.
    pub(crate) fn bring(&self, set: Set) -> Result<bool, Error> {
        let record = self.read()?;
        let stage = there(&self.stage)?;
        let exchange = match record.under_way {
            // Nothing has moved until the gate is shut, and Kafka may have run since.
            Some(exchange) if !self.has_gate() || self.is_gated()? => exchange,
            _ => {
                let was_gated = self.open_gate(record.live)?;
                if record.live == set {
                    return Ok(was_gated);
                }
                self.begin(record.live, &stage)?
            }
        };
        self.shut_gate()?;
        let (coming, going) = exchange.towards(set);
        if let Some(atomic) = self.atomic {
            for name in BTreeSet::from_iter(coming.entries.keys().chain(going.entries.keys())) {
                self.put(
                    name,
                    (&stage, atomic),
                    coming.entries.get(name),
                    going.entries.get(name),
                )?;
            }
        } else {
            self.take_turns(exchange.clone(), (record.live, set), &stage)?;
        }
        self.live.give(coming.owner, coming.mode)?;
        // Up to 3.7, Kafka leaves the lock file behind. If it cannot open that file, it loses its clean-shutdown marker.
        if !self.place.of_companion {
            self.live.give_file(lock::NAME, coming.owner)?;
        }
        stage.give(going.owner, going.mode)?;
        if self.has_gate() {
            self.give_meta(set.other(), &stage)?;
        }
        stage.sync()?;
        self.live.sync()?;
        // From here on Kafka may start and change the files that the record describes.
        self.write(&Record {
            live: set,
            under_way: None,
        })?;
        self.open_gate(set)?;
        Ok(true)
    }

    /// Records which entries are on which side.
    fn begin(&self, live: Set, stage: &Folder) -> Result<Exchange, Error> {
        let (now, beside) = (self.side(&self.live)?, self.side(stage)?);
        let (former, staged) = match live {
            Set::Former => (now, beside),
            Set::Staged => (beside, now),
        };
        if self.has_gate() {
            for (set, holder) in [(live, &self.live), (live.other(), stage)] {
                let name = set.meta();
                self.work.remove(name)?;
                if holder.look(META)?.is_some() {
                    holder.link_or_copy(META, &self.work, name)?;
                }
            }
        }
        let exchange = Exchange {
            former,
            staged,
            turn: 0,
        };
        self.write(&Record {
            live,
            under_way: Some(exchange.clone()),
        })?;
        Ok(exchange)
    }

    fn side(&self, folder: &Folder) -> Result<Side, Error> {
        let mut entries = folder.entries()?;
        // Kbo's own folder and the lock file stay in the directory, whichever set it holds.
        entries.remove(within(self.place.is_log_dir()));
        if !self.place.of_companion {
            entries.remove(lock::NAME);
        }
        if self.has_gate() {
            entries.remove(META);
        }
        let stat = folder.stat()?;
        Ok(Side {
            entries,
            owner: (stat.st_uid, stat.st_gid),
            mode: system::permissions(&stat),
        })
    }

    /// Goes on from the recorded turn of an exchange that began with `first` live, or back from there if that is `wanted` again.
    fn take_turns(&self, mut exchange: Exchange, (first, wanted): (Set, Set), stage: &Folder) -> Result<(), Error> {
        let aside = self
            .work
            .folder(ASIDE)?
            .map_or_else(|| self.work.make_folder(ASIDE), Ok)?;
        let turns = [(&self.live, &aside), (stage, &self.live), (&aside, stage)];
        let mut left = Vec::from_iter(turns.into_iter().enumerate());
        if first == wanted {
            left.truncate(exchange.turn.saturating_add(1));
            left = Vec::from_iter(left.into_iter().rev().map(|(turn, (from, to))| (turn, (to, from))));
        } else {
            left.retain(|(turn, _)| *turn >= exchange.turn);
        }
        for (turn, (from, to)) in left {
            if std::mem::replace(&mut exchange.turn, turn) != turn {
                let under_way = Some(exchange.clone());
                self.write(&Record { live: first, under_way })?;
            }
            for name in self.side(from)?.entries.keys() {
                if self.place.of_companion && to.look(name)?.is_some() {
                    // A companion has run meanwhile, and has made the live one of the two anew.
                    self.note_mixed(name)?;
                    let stray = format!("stray-{}", jiff::Timestamp::now().as_nanosecond());
                    self.live.move_to(name, &self.work, &stray)?;
                    if from.look(name)?.is_none() {
                        continue;
                    }
                }
                from.move_to(name, to, name)?;
            }
            to.sync()?;
            from.sync()?;
        }
        Ok(())
    }

    fn note_mixed(&self, name: &str) -> Result<(), Error> {
        match self.work.look(MIXED)? {
            Some(_) => Ok(()),
            None => self.work.write_json(MIXED, TEMPORARY, &name),
        }
    }

    /// Moves the new entry of this name into the live directory, and the old one out.
    fn put(
        &self,
        name: &str,
        (stage, atomic): (&Folder, Atomic),
        coming: Option<&u64>,
        going: Option<&u64>,
    ) -> Result<(), Error> {
        let now = (self.live.ino(name)?, stage.ino(name)?);
        let (coming, going) = (coming.copied(), going.copied());
        if now == (coming, going) {
            return Ok(());
        }
        if now != (going, coming) && self.place.of_companion && [coming, going].contains(&now.1) {
            // A companion has run meanwhile. It sees only the live entry, so the other one tells whether the two are exchanged.
            self.note_mixed(name)?;
            return match now.1 == going {
                true => Ok(()),
                false => self.put(name, (stage, atomic), coming.as_ref(), now.0.as_ref()),
            };
        }
        if now != (going, coming) {
            return Err(Error::State {
                what: format!(
                    "{} or {} was changed during the exchange",
                    self.live.path(name).display(),
                    stage.path(name).display()
                ),
                hint: Some(
                    "find out which of the two belongs to the data you want, and move it to the first path by hand",
                ),
            });
        }
        match (coming, going) {
            (Some(_), Some(_)) => stage.exchange(name, &self.live, atomic),
            (Some(_), None) => stage.move_to(name, &self.live, name),
            (None, Some(_)) => self.live.move_to(name, stage, name),
            _ => Ok(()),
        }
    }

    /// Whether the dataset has a gate: only log dirs need one.
    fn has_gate(&self) -> bool {
        self.place.is_log_dir()
    }

    fn is_gated(&self) -> Result<bool, Error> {
        if !self.has_gate() {
            return Ok(false);
        }
        let length = GATE.len() as u64;
        match self.live.look(META)? {
            Some(stat) if u64::try_from(stat.st_size) == Ok(length) => {
                Ok(self.live.read_small(META, length)?.as_deref() == Some(GATE))
            }
            _ => Ok(false),
        }
    }

    fn shut_gate(&self) -> Result<(), Error> {
        if self.place.of_companion {
            let stat = self.live.stat()?;
            // The owners of a shared folder are its host's.
            let user = match renames::is_shared_at(&self.place.live) {
                true => stat.st_uid,
                false => rustix::process::geteuid().as_raw(),
            };
            return self.live.give((user, stat.st_gid), 0o700);
        }
        if !self.has_gate() || self.is_gated()? {
            return Ok(());
        }
        self.work.remove(TEMPORARY)?;
        self.work.write(TEMPORARY, GATE, None, 0o644)?;
        self.work.replace(TEMPORARY, &self.live, META)?;
        self.live.sync()
    }

    /// Returns whether the gate was shut.
    fn open_gate(&self, live: Set) -> Result<bool, Error> {
        if !self.is_gated()? {
            return Ok(false);
        }
        self.give_meta(live, &self.live)?;
        self.live.sync()?;
        Ok(true)
    }

    /// Installs the `meta.properties` of set `of` in a directory, or removes it if the set has none.
    fn give_meta(&self, of: Set, to: &Folder) -> Result<(), Error> {
        match self.work.ino(of.meta())? {
            None => to.remove(META),
            // Renaming a file over another link to the same inode does nothing.
            Some(ino) if to.ino(META)? == Some(ino) => Ok(()),
            Some(_) => {
                self.work.remove(TEMPORARY)?;
                self.work.link_or_copy(of.meta(), &self.work, TEMPORARY)?;
                self.work.replace(TEMPORARY, to, META)
            }
        }
    }

    fn read(&self) -> Result<Record, Error> {
        Ok(self.work.read_json(RECORD, MAX_SIZE)?.unwrap_or(Record {
            live: Set::Former,
            under_way: None,
        }))
    }

    fn write(&self, record: &Record) -> Result<(), Error> {
        self.work.write_json(RECORD, TEMPORARY, record)
    }
}

fn there(path: &Path) -> Result<Folder, Error> {
    Folder::open(path, path)?.ok_or_else(|| Error::state(format!("{} is gone", path.display())))
}
