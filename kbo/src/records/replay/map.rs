//! The offset map of a replay, which is also its journal: lines of JSON, only ever appended.
//!
//! It has only what Kafka has confirmed, so it may be behind the topic, and [`super::tail`] finds the rest. It is ahead if
//! the topic was restored since, which [`super::audit`] notices.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{DirBuilder, File, TryLockError};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use kbo_core::run::report::Outcome;
use kbo_kafka::remote::Settings;
use serde::{Deserialize, Serialize};

use crate::Error;

/// Enough for the end offsets of a million partitions.
const LONGEST_LINE: u64 = 32 << 20;

/// A line of a map. They come in this order.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Line {
    /// What is replayed.
    Replay(Head),
    /// The topic is about to be created. These settings are changed once it has all records.
    Create(FinalSettings),
    /// The topic before the first record.
    Topic {
        id: String,
        ends: Vec<i64>,
    },
    Records(Span),
    Times(Times),
    /// All records are written: so many.
    Written(u64),
    /// The offsets of a group are set.
    Group(String),
    /// Nothing is left to do.
    Done(Timestamp),
}

/// What a run that no longer reads the records has to know of their timestamps.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Times {
    /// In milliseconds since 1970.
    pub(super) oldest: Option<i64>,
}

impl Times {
    /// Of the records of both.
    pub(super) fn and(self, other: Self) -> Self {
        Self {
            oldest: self.oldest.into_iter().chain(other.oldest).min(),
        }
    }
}

/// Settings of a topic; `None` for the cluster's default.
pub(super) type FinalSettings = BTreeMap<String, Option<String>>;

/// The first line of a map.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Head {
    #[serde(flatten)]
    selection: Selection,
    /// The settings that were asked for. Maps of kbo 0.2 lack them.
    #[serde(default, skip_serializing_if = "Settings::is_empty")]
    set: Settings,
}

/// Everything that decides which records a partition gets, and in which order.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Selection {
    pub(super) cluster: String,
    pub(super) backup: String,
    pub(super) topic: String,
    pub(super) partition: Option<i32>,
    pub(super) since: Option<Timestamp>,
    pub(super) until: Option<Timestamp>,
    pub(super) partitions: Option<i32>,
}

/// A partition and an offset in it.
pub(super) type Place = (i32, i64);

/// Records that follow each other in the backup and in the topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Span {
    pub(super) old: Place,
    pub(super) new: Place,
    pub(super) count: u32,
}

/// The state of a partition of the target, according to the map.
#[derive(Debug, Clone, Copy)]
pub(super) struct Filled {
    /// Its end before the replay.
    pub(super) begin: i64,
    /// One after the last record of the replay.
    pub(super) next: i64,
    pub(super) records: u64,
    /// Where that record is in the backup.
    pub(super) last: Option<Place>,
}

/// The folder for a name. Where the disk takes it for another spelling, it gets a `+`, which no name has.
fn folder_of(parent: &Path, name: &str) -> PathBuf {
    let mut entries = parent.read_dir().into_iter().flatten().flatten();
    let known = entries.find(|entry| entry.file_name().to_string_lossy().trim_end_matches('+') == name);
    let mut path = known.map_or_else(|| parent.join(name), |entry| entry.path());
    while kbo_disk::system::other_spelling(&path).is_some() {
        path.as_mut_os_string().push("+");
    }
    path
}

/// The folder with the maps of one topic. No other replay uses it as long as this value exists.
pub(super) struct Maps {
    path: PathBuf,
    locked: File,
}

impl Maps {
    pub(super) fn lock(root: &Path, cluster_id: &str, topic: &str) -> Result<Self, Error> {
        // A cluster id can be any text.
        let cluster = cluster_id.replace(|c: char| !c.is_ascii_alphanumeric() && c != '-', "_");
        let path = folder_of(&folder_of(root, &cluster), topic);
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&path)
            .map_err(|error| failed("create", &path)(error).hint("--maps names another folder for offset maps"))?;
        let mut options = File::options();
        let locked = options
            .create(true)
            .append(true)
            .mode(0o600)
            .open(path.join("lock"))
            .map_err(failed("lock", &path))?;
        let maps = Self { path, locked };
        match maps.locked.try_lock() {
            Ok(()) => Ok(maps),
            Err(TryLockError::Error(error)) => Err(failed("lock", &maps.path)(error)),
            Err(TryLockError::WouldBlock) => Err(Error::new(
                Outcome::Locked,
                format!("another replay is writing to topic {topic}"),
            )
            .hint("wait until it has ended")),
        }
    }

    fn numbers(&self) -> Result<BTreeSet<u32>, Error> {
        let entries = self.path.read_dir().and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let entries = entries.map_err(failed("list", &self.path))?.into_iter();
        Ok(entries
            .filter_map(|entry| entry.file_name().to_str()?.strip_suffix(".jsonl")?.parse().ok())
            .collect())
    }

    fn file(&self, number: u32) -> PathBuf {
        self.path.join(format!("{number}.jsonl"))
    }

    /// The maps of the topic with what each replays, the newest first.
    pub(super) fn all(&self) -> Result<Vec<(Selection, PathBuf)>, Error> {
        let mut all = vec![];
        for number in self.numbers()?.into_iter().rev() {
            let path = self.file(number);
            if let Some(Line::Replay(head)) = Lines::of(&path)?.read()? {
                all.push((head.selection, path));
            }
        }
        Ok(all)
    }

    /// A replay of the same topic of a backup into the topic with this id that is not done, and has another backup or other options.
    pub(super) fn unfinished(&self, own: &Selection, id: &str) -> Result<Option<Map>, Error> {
        // A replay that was begun again replaces its earlier maps.
        let mut newer = vec![own.clone()];
        for (selection, path) in self.all()? {
            if selection.topic != own.topic || newer.contains(&selection) {
                continue;
            }
            let map = Map::open(path)?;
            if map.topic_id.as_deref() == Some(id) {
                if !map.is_done {
                    return Ok(Some(map));
                }
                newer.push(selection);
            }
        }
        Ok(None)
    }

    pub(super) fn begin(&self, selection: Selection, set: Settings) -> Result<Map, Error> {
        let mut map = Map::open(self.file(self.numbers()?.last().map_or(1, |last| last.saturating_add(1))))?;
        map.note(Line::Replay(Head { selection, set }))?;
        // The folders of the topic and of the cluster may be new as well.
        for folder in self.path.ancestors().take(4).filter(|folder| folder.is_dir()) {
            File::open(folder)
                .and_then(|open| open.sync_all())
                .map_err(failed("sync", folder))?;
        }
        Ok(map)
    }
}

/// An open map, and the sum of its lines.
pub(super) struct Map {
    pub(super) path: PathBuf,
    pub(super) backup: String,
    /// The settings that its first run was asked for.
    pub(super) set: Settings,
    /// Set if this replay creates the topic.
    pub(super) afterwards: Option<FinalSettings>,
    pub(super) topic_id: Option<String>,
    pub(super) partitions: BTreeMap<i32, Filled>,
    pub(super) groups: BTreeSet<String>,
    pub(super) times: Times,
    /// Whether it has all records.
    pub(super) is_full: bool,
    pub(super) is_done: bool,
    file: File,
    /// Bytes of its complete lines.
    length: u64,
    unsaved: Vec<Span>,
}

impl Map {
    pub(super) fn open(path: PathBuf) -> Result<Self, Error> {
        let file = File::options()
            .create(true)
            .append(true)
            .mode(0o600)
            .open(&path)
            .map_err(failed("open", &path))?;
        let mut lines = Lines::of(&path)?;
        let mut map = Self {
            path: path.clone(),
            backup: String::new(),
            set: Settings::new(),
            afterwards: None,
            topic_id: None,
            partitions: BTreeMap::new(),
            groups: BTreeSet::new(),
            times: Times::default(),
            is_full: false,
            is_done: false,
            file,
            length: 0,
            unsaved: vec![],
        };
        while let Some(line) = lines.read()? {
            map.apply(line);
        }
        map.length = lines.length;
        Ok(map)
    }

    fn apply(&mut self, line: Line) {
        match line {
            Line::Replay(head) => (self.backup, self.set) = (head.selection.backup, head.set),
            Line::Create(afterwards) => self.afterwards = Some(afterwards),
            Line::Topic { id, ends } => {
                let empty = |end| Filled {
                    begin: end,
                    next: end,
                    records: 0,
                    last: None,
                };
                self.topic_id = Some(id);
                self.partitions = (0..).zip(ends.into_iter().map(empty)).collect();
            }
            Line::Records(Span { old, new, count }) => {
                if let Some(filled) = self.partitions.get_mut(&new.0) {
                    filled.records += u64::from(count);
                    filled.next = new.1.saturating_add(count.into());
                    filled.last = Some((old.0, old.1.saturating_add(i64::from(count) - 1)));
                }
            }
            Line::Times(times) => self.times = times,
            Line::Written(_) => self.is_full = true,
            Line::Group(group) => drop(self.groups.insert(group)),
            Line::Done(_) => self.is_done = true,
        }
    }

    /// Appends a line, durably.
    pub(super) fn note(&mut self, line: Line) -> Result<(), Error> {
        self.append(std::slice::from_ref(&line))?;
        self.apply(line);
        self.file.sync_data().map_err(failed("sync", &self.path))
    }

    /// Notes where a record is. It counts after the next [`Self::save`].
    pub(super) fn add(&mut self, old: Place, new: Place) -> Result<(), Error> {
        let behind = |place: Place, count: u32| (place.0, place.1.saturating_add(count.into()));
        match self.unsaved.last_mut() {
            Some(span) if behind(span.old, span.count) == old && behind(span.new, span.count) == new => span.count += 1,
            _ => self.unsaved.push(Span { old, new, count: 1 }),
        }
        match self.unsaved.len() {
            ..10_000 => Ok(()),
            _ => self.save(),
        }
    }

    pub(super) fn save(&mut self) -> Result<(), Error> {
        let lines: Vec<Line> = self.unsaved.iter().copied().map(Line::Records).collect();
        self.append(&lines)?;
        self.unsaved.clear();
        lines.into_iter().for_each(|line| self.apply(line));
        Ok(())
    }

    fn append(&mut self, lines: &[Line]) -> Result<(), Error> {
        let mut bytes = vec![];
        for line in lines {
            serde_json::to_writer(&mut bytes, line).map_err(|error| failed("write", &self.path)(error.into()))?;
            bytes.push(b'\n');
        }
        // A crash or a full disk may have left half a line.
        let written = self
            .file
            .set_len(self.length)
            .and_then(|()| self.file.write_all(&bytes));
        written.map_err(failed("write", &self.path))?;
        self.length += bytes.len() as u64;
        Ok(())
    }

    /// The error for a map that names other records than the backup has.
    pub(super) fn mismatch(&self) -> Error {
        let text = format!("the offset map {} does not match the backup", self.path.display());
        Error::new(Outcome::Failed, text).hint(super::START_OVER)
    }

    pub(super) fn records(&self) -> u64 {
        self.partitions.values().map(|filled| filled.records).sum()
    }

    /// Reads all spans again. Those of a target partition come in the order of their new offsets.
    pub(super) fn spans(&self, mut each: impl FnMut(Span)) -> Result<(), Error> {
        let mut lines = Lines::of(&self.path)?;
        while let Some(line) = lines.read()? {
            if let Line::Records(span) = line {
                each(span);
            }
        }
        Ok(())
    }
}

/// Reads the complete lines of a map.
struct Lines<'a> {
    path: &'a Path,
    file: BufReader<File>,
    length: u64,
}

impl<'a> Lines<'a> {
    fn of(path: &'a Path) -> Result<Self, Error> {
        let file = BufReader::new(File::open(path).map_err(failed("open", path))?);
        Ok(Self { path, file, length: 0 })
    }

    fn read(&mut self) -> Result<Option<Line>, Error> {
        let mut line = vec![];
        (&mut self.file)
            .take(LONGEST_LINE)
            .read_until(b'\n', &mut line)
            .map_err(failed("read", self.path))?;
        // A line that is too long is damage, and not the torn end of the map.
        if !line.ends_with(b"\n") && (line.len() as u64) < LONGEST_LINE {
            return Ok(None);
        }
        let parsed = serde_json::from_slice(&line).map_err(|error| {
            let text = format!(
                "the offset map {} is damaged at byte {}: {error}",
                self.path.display(),
                self.length
            );
            Error::new(Outcome::Refused, text).hint(super::START_OVER)
        })?;
        self.length += line.len() as u64;
        Ok(Some(parsed))
    }
}

fn failed(action: &str, path: &Path) -> impl Fn(io::Error) -> Error {
    move |error| Error::new(Outcome::Failed, format!("cannot {action} {}: {error}", path.display())).caused_by(error)
}
