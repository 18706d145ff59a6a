//! Takes a snapshot of log dirs while Kafka is running, in three parts. First, everything is hardlinked while Kafka runs.
//! Then all its threads are frozen, and only what has changed is collected. The index is written after the thaw.
//!
//! The freeze stays short thanks to the modification time of each partition's directory. Kafka appends to the last
//! segment; everything else it does (rolling, deleting, compacting, recording an epoch) creates, renames or removes a
//! file there. If the time has not changed since the directory was listed, only the length of the last segment must be
//! checked.
//!
//! The clean-shutdown marker is left out. So Kafka recovers from such a snapshot as if all its processes had crashed at
//! that instant: what they had written is there.

mod starts;
mod tail;

use std::collections::{BTreeMap, HashMap};
use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kbo_core::ids::RunId;
use kbo_core::inventory::DirSpec;
use kbo_core::ports::node::SnapshotReport;
use kbo_core::ports::topics::PartitionName;
use kbo_disk::error::{At, Error};
use kbo_disk::regular::open_unlinked as open;
use kbo_disk::tree;
use kbo_disk::tree::{DirEntry, is_gone};
use kbo_kafka::files::checkpoint::Offsets;
use kbo_kafka::files::epochs::Epochs;
use kbo_kafka::files::rules;
use kbo_kafka::files::rules::{AtAnInstant, CLEAN_SHUTDOWN, DirClass, Rule};
use starts::STARTS;
use tail::Certain;

use super::capture::{Collector, entry};
use super::index::{self, Check, Entry, Kind, Layout, LinkPart};
use super::pack::Pack;
use super::sorter::Sorter;
use crate::data::work;
use crate::data::work::Place;

/// Filesystems take timestamps from the kernel's clock, which ticks a few hundred times a second. A directory that has
/// just changed may change again within the same tick.
const TICK: Duration = Duration::from_millis(20);

/// The same for filesystems with timestamps in whole seconds.
const COARSE_TICK: Duration = Duration::from_secs(2);

/// Passes over log dirs that never stop changing. What the last one leaves is collected during the freeze.
const PASSES: usize = 5;

/// File with the leader epochs of a partition.
const EPOCHS: &str = "leader-epoch-checkpoint";

/// Log dirs whose files are linked, but which are not a snapshot yet.
pub struct Fence {
    run: RunId,
    dirs: Vec<LogDir>,
    /// The first offsets that the broker has told.
    told: BTreeMap<PartitionName, i64>,
}

/// Whether Kafka may change files in the meantime.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kafka {
    Running,
    Frozen,
}

impl Fence {
    /// Hardlinks the files of the log dirs into the run's work folders while Kafka runs. Replaces the result of an
    /// earlier call.
    ///
    /// # Errors
    /// [`Error::State`] if files cannot be hardlinked or a log dir contains anything that is not Kafka's; otherwise I/O
    /// errors.
    pub fn link(run: &RunId, dirs: &[DirSpec]) -> Result<Self, Error> {
        work::check_apart(dirs)?;
        let dirs = dirs
            .iter()
            .map(|spec| LogDir::new(run, spec))
            .collect::<Result<_, _>>()?;
        let mut fence = Self {
            run: run.clone(),
            dirs,
            told: BTreeMap::new(),
        };
        // A pass takes long enough for Kafka to change files in the meantime. Each one that follows has less to do.
        for pass in 0..PASSES {
            let mut listed = 0;
            for dir in &mut fence.dirs {
                listed += dir.look(Kafka::Running)?;
                if pass == 0 {
                    // Threads of Kafka that sync a file would have to write all these links too, and could not be frozen meanwhile.
                    work::sync_dir(&dir.layout.links())?;
                }
            }
            if listed == 0 {
                break;
            }
        }
        Ok(fence)
    }

    /// Collects what has changed. All processes that use the log dirs must be frozen until this returns.
    ///
    /// # Errors
    /// As for [`Fence::link`].
    pub fn take(&mut self) -> Result<(), Error> {
        self.dirs
            .iter_mut()
            .try_for_each(|dir| dir.look(Kafka::Frozen).map(drop))
    }

    /// The same for a Kafka that has ended, and writes nothing afterwards.
    ///
    /// # Errors
    /// As for [`Fence::link`].
    pub fn take_stopped(&mut self) -> Result<(), Error> {
        self.dirs.iter_mut().for_each(|dir| dir.is_stopped = true);
        self.take()
    }

    /// Turns the result into a snapshot. Kafka may run again. A record batch that was only partly written is left out.
    ///
    /// # Errors
    /// [`Error::Changed`] where a log was truncated since it was taken; [`Error::State`] where one is preallocated; those of
    /// reading and writing.
    pub fn keep(self) -> Result<SnapshotReport, Error> {
        let mut total = Collector::empty_report();
        let specs: Vec<DirSpec> = self.dirs.iter().map(|dir| dir.spec.clone()).collect();
        for mut dir in self.dirs {
            dir.raise_starts(&self.told)?;
            super::merge(&mut total, dir.keep(&self.run)?);
        }
        total.replication = super::completeness::image_in(&self.run, &specs).map(|image| image.replication());
        Ok(total)
    }
}

/// A log dir and what has been collected from it.
struct LogDir {
    spec: DirSpec,
    place: Place,
    layout: Layout,
    pack: Pack,
    links: usize,
    replicas: BTreeMap<String, Replica>,
    /// The log dir itself and the files directly in it, as of the freeze.
    top: Vec<Entry>,
    /// Its checkpoint of first offsets, as of the freeze.
    starts: Option<Offsets>,
    /// Whether its Kafka was not frozen, but had ended.
    is_stopped: bool,
    warnings: Vec<String>,
}

/// The directory of a partition, or of the metadata log.
struct Replica {
    /// The directory's modification time before it was listed; `None` if a later change might not alter it.
    as_of: Option<(i64, i64)>,
    /// The directory and its files.
    entries: Vec<Entry>,
    /// Index of the last segment's log in `entries`. Kafka appends to it.
    last: Option<usize>,
    /// The latest leader epoch in the replica's checkpoint.
    epoch: Option<i32>,
    /// The offset at which that checkpoint begins.
    epochs_from: Option<i64>,
    /// The base offset of the first segment.
    base: Option<i64>,
    /// Its copies of files that cannot change unnoticed. There is a producer snapshot for every segment, so copying them all again after a
    /// roll would lengthen the freeze.
    copies: HashMap<Version, Kind>,
}

/// The inode and the length of a file, and a modification time that any later change will alter.
type Version = (u64, u64, (i64, i64));

impl LogDir {
    fn new(run: &RunId, spec: &DirSpec) -> Result<Self, Error> {
        let place = super::existing_place(spec)?;
        let layout = Layout::create(&place.create(run)?)?;
        Ok(Self {
            spec: spec.clone(),
            pack: Pack::new(&layout.folder, "pack-0".to_owned()),
            place,
            layout,
            links: 0,
            replicas: BTreeMap::new(),
            is_stopped: false,
            top: Vec::new(),
            starts: None,
            warnings: Vec::new(),
        })
    }

    /// Collects what is new or has changed since the last pass. Returns how many directories of replicas had to be listed.
    fn look(&mut self, kafka: Kafka) -> Result<usize, Error> {
        let now = SystemTime::now();
        let live = self.place.live.clone();
        let found = tree::list(&live).at("read", &live)?;
        let is_replica =
            |found: &DirEntry| matches!(found.text().map(rules::dir_class), Some(DirClass::Partition { .. }));
        let is_loaded = found.iter().any(is_replica);
        let (mut known, mut listed) = (std::mem::take(&mut self.replicas), 0);
        if kafka == Kafka::Frozen {
            let root = fs::metadata(&live).at("access", &live)?;
            // A take that failed may have left some.
            self.top = vec![entry("", &root, Kind::Dir)];
        }
        for found in &found {
            let Some(name) = found.text() else {
                return Err(self.foreign(&found.name.to_string_lossy()));
            };
            if found.meta.is_file() {
                if kafka == Kafka::Frozen && name != CLEAN_SHUTDOWN && rules::top_level(name) != Rule::Skip {
                    let kind = self.copy(name, &found.meta)?.ok_or_else(|| self.foreign(name))?;
                    self.top.push(entry(name, &found.meta, kind));
                    if name == STARTS {
                        self.starts = self.read(name).and_then(|text| match text.as_str() {
                            // Kafka creates the file a minute before it first writes it.
                            "" => Some(Offsets::default()),
                            text => Offsets::parse(text).ok(),
                        });
                    }
                }
                continue;
            }
            match rules::dir_class(name) {
                DirClass::Skipped | DirClass::PassedOver => continue,
                // Kafka removes stray replicas.
                DirClass::Partition { .. } if name.ends_with("-stray") => continue,
                DirClass::Partition { .. } | DirClass::Metadata if found.meta.is_dir() => {}
                DirClass::Unknown if !is_loaded && found.meta.is_dir() => {
                    if kafka == Kafka::Frozen && name != work::LOST_AND_FOUND {
                        let warning = format!(
                            "{} does not belong to Kafka and was left out",
                            live.join(name).display()
                        );
                        self.warnings.push(warning);
                    }
                    continue;
                }
                _ => return Err(self.foreign(name)),
            }
            let replica = match known.remove(name) {
                Some(mut replica) if replica.is_current(&found.meta) => {
                    if kafka == Kafka::Frozen {
                        replica.measure(&self.layout)?;
                    }
                    replica
                }
                before => {
                    listed += 1;
                    self.hold(name, found, before, now, kafka)?
                }
            };
            self.replicas.insert(name.to_owned(), replica);
        }
        Ok(listed)
    }

    fn foreign(&self, name: &str) -> Error {
        Error::State {
            what: format!("{} does not belong to Kafka", self.place.live.join(name).display()),
            hint: Some(
                "Kafka would refuse to start with it, or an archive cannot contain it: move it out of the log dir",
            ),
        }
    }

    /// Lists a replica's directory and collects its files. Existing links are reused.
    fn hold(
        &mut self,
        name: &str,
        found: &DirEntry,
        mut before: Option<Replica>,
        now: SystemTime,
        kafka: Kafka,
    ) -> Result<Replica, Error> {
        let dir = self.place.live.join(name);
        let mut replica = Replica {
            as_of: stamp(&found.meta, now),
            entries: vec![entry(name, &found.meta, Kind::Dir)],
            last: None,
            epoch: None,
            epochs_from: None,
            base: None,
            copies: HashMap::new(),
        };
        let inside = match tree::list(&dir) {
            Err(error) if is_gone(&error) && kafka == Kafka::Running => return Ok(replica),
            listed => listed.at("read", &dir)?,
        };
        let copied = before.as_mut().map(|before| std::mem::take(&mut before.copies));
        let mut copied = copied.unwrap_or_default();
        let linked = before.map(Replica::into_links).unwrap_or_default();
        let bases = inside.iter().filter_map(|file| rules::segment_file(file.text()?));
        // The names are sorted, and their numbers have one length.
        let mut bases = bases.filter(|(_, extension)| *extension == "log").map(|(base, _)| base);
        replica.base = bases.clone().next();
        let last = bases.next_back();
        // Every start of Kafka rewrites all indexes of the metadata log, so they would have changed before they are
        // archived.
        let indexed = last.filter(|_| rules::dir_class(name) != DirClass::Metadata);
        let cleaning = rules::cleaning_from(inside.iter().filter_map(DirEntry::text));
        for file in &inside {
            let path = format!("{name}/{}", file.name.to_string_lossy());
            let Some(file_name) = file.text().filter(|_| file.meta.is_file()) else {
                return Err(self.foreign(&path));
            };
            let segment = rules::segment_file(file_name);
            let records = matches!(segment, Some((_, "log")));
            let kind = match rules::at_an_instant(file_name, indexed, cleaning) {
                AtAnInstant::Skip => continue,
                AtAnInstant::Empty => Some(Kind::File {
                    link: None,
                    pack: None,
                    records: false,
                }),
                AtAnInstant::Copy => {
                    let version = stamp(&file.meta, now).map(|time| (file.meta.ino(), file.meta.len(), time));
                    let kind = match version.and_then(|version| copied.remove(&version)) {
                        Some(kind) => Some(kind),
                        None => self.copy(&path, &file.meta)?,
                    };
                    replica.copies.extend(version.zip(kind.clone()));
                    kind
                }
                AtAnInstant::Link => self.link(&path, &file.meta, &linked)?.map(|link| Kind::File {
                    link: Some(link),
                    pack: None,
                    records,
                }),
            };
            let Some(kind) = kind else {
                if kafka == Kafka::Frozen {
                    return Err(Error::state(format!(
                        "{} changed while Kafka was frozen: another program is modifying it",
                        self.place.live.join(&path).display()
                    )));
                }
                // The file is gone: this listing is outdated.
                replica.as_of = None;
                continue;
            };
            if file_name == EPOCHS {
                let epochs = self
                    .read(&path)
                    .and_then(|text| Epochs::parse(&text).ok())
                    .unwrap_or_default();
                replica.epoch = epochs.last().map(|(epoch, _)| epoch);
                replica.epochs_from = epochs.first().map(|(_, offset)| offset);
            }
            if records && segment.map(|(base, _)| base) == last {
                replica.last = Some(replica.entries.len());
            }
            replica.entries.push(entry(&path, &file.meta, kind));
        }
        Ok(replica)
    }

    /// The text of a checkpoint.
    fn read(&self, path: &str) -> Option<String> {
        kbo_disk::regular::read_to_string(&self.place.live.join(path), 32 << 20).ok()
    }

    /// Copies a small file; `None` if it is gone.
    fn copy(&mut self, path: &str, meta: &Metadata) -> Result<Option<Kind>, Error> {
        let live = self.place.live.join(path);
        let file = match open(&live) {
            Ok(file) => file,
            Err(error) if is_gone(&error) => return Ok(None),
            Err(error) => return Err(error).at("open", &live),
        };
        Ok(Some(Kind::File {
            link: None,
            pack: Some(self.pack.append(&file, meta.len(), &live)?),
            records: false,
        }))
    }

    /// Links a file, or reuses an existing link; `None` if the file is gone.
    fn link(
        &mut self,
        path: &str,
        meta: &Metadata,
        linked: &HashMap<(u64, u64), String>,
    ) -> Result<Option<LinkPart>, Error> {
        let file = (meta.dev(), meta.ino());
        let name = match linked.get(&file) {
            Some(name) => name.clone(),
            None => {
                self.links += 1;
                let (live, name) = (self.place.live.join(path), format!("0-{}", self.links));
                let link = self.layout.links().join(&name);
                match fs::hard_link(&live, &link) {
                    Ok(()) => {}
                    Err(error) if is_gone(&error) => return Ok(None),
                    Err(error) => {
                        return Err(Error::State {
                            what: format!("{} cannot be hardlinked: {error}", live.display()),
                            hint: Some(
                                "an instant backup needs hardlinks; `kbo backup --cold` copies files if necessary",
                            ),
                        });
                    }
                }
                let made = fs::symlink_metadata(&link).at("access", &link)?;
                if (made.dev(), made.ino()) != file {
                    return Ok(None);
                }
                name
            }
        };
        let mtime = tree::mtime(meta);
        Ok(Some(LinkPart::new(name, meta, meta.len(), Check::Unmodified { mtime })))
    }

    fn keep(mut self, run: &RunId) -> Result<SnapshotReport, Error> {
        let mut entries = std::mem::take(&mut self.top);
        // As Kafka has them now: what is below one of these is never truncated.
        let high_watermarks = super::read_high_watermarks(&self.place.live, &mut vec![])?;
        let mut report = Collector::empty_report();
        for (name, mut replica) in std::mem::take(&mut self.replicas) {
            // Those of a stopped Kafka would be in the next snapshot too.
            if !self.is_stopped && replica.entries.iter().any(|entry| entry.path.ends_with(".swap")) {
                report.compacting.push(name.clone());
            }
            self.seal(&mut replica, Certain::of(&name, high_watermarks.as_ref()))?;
            entries.extend(replica.entries);
        }
        for entry in &mut entries {
            // An empty file was linked only because it might have grown.
            if let Kind::File { link, .. } = &mut entry.kind {
                link.take_if(|link| link.len == 0);
            }
        }
        for entry in &entries {
            match &entry.kind {
                Kind::File {
                    link: Some(link), pack, ..
                } => {
                    report.linked_files += 1;
                    report.linked_bytes += link.len;
                    report.copied_bytes += pack.as_ref().map_or(0, |pack| pack.len);
                }
                Kind::File { pack, .. } => {
                    report.copied_files += 1;
                    report.copied_bytes += pack.as_ref().map_or(0, |pack| pack.len);
                }
                Kind::Dir | Kind::Symlink { .. } => {}
            }
        }
        report.bytes = vec![(self.spec.dataset, entries.iter().map(Entry::len).sum())];
        report.warnings = self.warnings;
        self.pack.finish()?;
        let mut sorted = Sorter::new(&self.layout.folder);
        sorted.extend(entries)?;
        work::sync_dir(&self.layout.links())?;
        index::write(&self.layout, run, self.spec.dataset, &self.spec.label, sorted)?;
        self.place.sync(run)?;
        Ok(report)
    }
}

impl Replica {
    /// Whether only the length of the last segment can have changed.
    fn is_current(&self, dir: &Metadata) -> bool {
        self.as_of == Some((dir.mtime(), dir.mtime_nsec()))
    }

    /// Updates the length of the last segment.
    fn measure(&mut self, layout: &Layout) -> Result<(), Error> {
        let Some(entry) = self.last.and_then(|last| self.entries.get_mut(last)) else {
            return Ok(());
        };
        if let Kind::File { link: Some(link), .. } = &mut entry.kind {
            let path = layout.links().join(&link.name);
            let meta = fs::symlink_metadata(&path).at("access", &path)?;
            link.len = meta.len();
            entry.mtime = tree::mtime(&meta);
        }
        Ok(())
    }

    /// The names of its links, by device and inode.
    fn into_links(self) -> HashMap<(u64, u64), String> {
        let links = self.entries.into_iter().filter_map(|entry| match entry.kind {
            Kind::File { link: Some(link), .. } => Some(((link.dev, link.ino), link.name)),
            _ => None,
        });
        links.collect()
    }
}

/// A modification time, if it is old enough that any change after `now` will alter it.
fn stamp(meta: &Metadata, now: SystemTime) -> Option<(i64, i64)> {
    let tick = match meta.mtime_nsec() {
        0 => COARSE_TICK,
        _ => TICK,
    };
    let seconds = u64::try_from(meta.mtime()).ok()?;
    let changed = UNIX_EPOCH + Duration::new(seconds, u32::try_from(meta.mtime_nsec()).ok()?);
    // A time in the future is useless.
    let age = now.duration_since(changed).ok()?;
    (age > tick).then_some((meta.mtime(), meta.mtime_nsec()))
}
