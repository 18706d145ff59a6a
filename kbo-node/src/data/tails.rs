//! Segments that two log dirs share by a link: the live one, and the one that is staged or was replaced.
//!
//! Both have the same bytes up to an [`Anchor`], below which Kafka changes nothing. Each has its own *tail* after it, and the file can hold
//! only one. So at least one of the two log dirs is *parked*: its tails are in its file `.kbo-tails`, and its `meta.properties` is a gate with
//! which no Kafka starts. A swap parks the live log dir, exchanges the two, and resumes the other. The gate alone says which state holds, so
//! after a crash each step can be repeated or reverted.
//!
//! An undo has to append the old tails even on a full disk. So the node reserves 1/32 of the linked bytes but at most 256 MiB, or the size
//! of the tails if that is more.
//!
//! ```text
//! .kbo-tails = for each shared segment: a line of JSON (Tail) | the bytes of its tail
//! ```

#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::fs::{self, File, Metadata};
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

use jiff::Timestamp;
use kbo_archive::format::tar::Item;
use kbo_core::manifest::Sha256;
use kbo_core::ports::data::reuse::undo_reserve;
use kbo_core::ports::node::NodeErrorKind;
use kbo_core::run::floor::FreeFloor;
use kbo_core::text::human;
use kbo_disk::error::{At, Error};
use kbo_disk::folder::Folder;
use kbo_disk::hash::measure;
use kbo_disk::output::set_attributes;
use kbo_disk::tree;
use kbo_disk::tree::is_gone;
use rustix::fs::{FallocateFlags, Mode, OFlags};
use serde::{Deserialize, Serialize};

const TAILS: &str = ".kbo-tails";
const TEMPORARY: &str = ".kbo-tails.tmp";
const META: &str = "meta.properties";
/// The name of the true `meta.properties` in a parked log dir.
const SAVED_META: &str = ".kbo-meta";
/// It differs from the gate of a mount point, whose exchange moves it like any `meta.properties`.
const GATE: &[u8] = b"# see .kbo-tails\nversion=1\ncluster.id=kbo-is-replacing-these-data\nnode.id=2147483647\n";
const LONGEST_LINE: u64 = 64 << 10;

/// The last batch that two segments share. Kafka only appends and truncates, so while this batch is in its place, so are those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Anchor {
    at: u64,
    pub(super) end: u64,
    sha256: Sha256,
}

impl Anchor {
    pub(super) fn read(mut file: &File, at: u64, end: u64) -> io::Result<Self> {
        file.seek(SeekFrom::Start(at))?;
        Self::of(file, at, end)
    }

    /// From a reader that stands at the batch.
    pub(super) fn of(batch: impl Read, at: u64, end: u64) -> io::Result<Self> {
        let (_, sha256) = measure(batch.take(end.saturating_sub(at)))?;
        Ok(Self { at, end, sha256 })
    }

    fn holds(&self, file: &File) -> io::Result<bool> {
        Ok(Self::read(file, self.at, self.end)? == *self)
    }
}

/// What a parked log dir has of its own for a shared segment.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Tail {
    pub(super) folder: String,
    pub(super) name: String,
    /// The segment's path in the backup. Kafka may have renamed it since.
    pub(super) source: String,
    pub(super) anchor: Anchor,
    /// The file's [`stamp`] when its anchor last held. It spares the swap a read of every closed segment.
    stamp: (u64, i64, i64),
    pub(super) length: u64,
    owner: (u32, u32),
    mode: u32,
    pub(super) mtime: Timestamp,
    /// Whether it was read from a file of Kafka's user, who may have written it.
    #[serde(skip)]
    is_untrusted: bool,
}

/// Length and change time. Every write moves the latter, and no program can set it.
fn stamp(meta: &Metadata) -> (u64, i64, i64) {
    (meta.len(), meta.ctime(), meta.ctime_nsec())
}

/// A log dir that may share segments.
pub(super) struct LogDir(Folder);

impl LogDir {
    pub(super) fn open(path: &Path) -> Result<Self, Error> {
        let gone = || Error::state(format!("{} is gone", path.display()));
        Folder::open(path, path)?.map(Self).ok_or_else(gone)
    }

    /// The log dir, if it is parked.
    pub(super) fn parked(path: &Path) -> Result<Option<Self>, Error> {
        let (meta, length) = (path.join(META), GATE.len() as u64);
        match fs::symlink_metadata(&meta) {
            Ok(found) if found.len() == length => {}
            Err(error) if !is_gone(&error) => return Err(error).at("access", meta),
            _ => return Ok(None),
        }
        let dir = Self::open(path)?;
        Ok((dir.0.read_small(META, length)?.as_deref() == Some(GATE)).then_some(dir))
    }

    /// Notes a segment that has been linked into a staged log dir. Returns the file to which the content of `item`, its tail, is appended.
    pub(super) fn add(&self, (folder, name): (&str, &str), item: &Item, anchor: Anchor) -> Result<File, Error> {
        let mut tail = Tail {
            folder: folder.to_owned(),
            name: name.to_owned(),
            source: item.path.clone(),
            anchor,
            stamp: (0, 0, 0),
            length: item.size(),
            owner: (item.uid, item.gid),
            mode: item.mode,
            mtime: item.mtime,
            is_untrusted: false,
        };
        tail.stamp = stamp(&self.segment(&tail)?.1);
        if !anchor.holds(&self.segment(&tail)?.0).at("read", self.path(&tail))? {
            return Err(truncated(&tail));
        }
        let path = self.0.path(TAILS);
        let file = File::options()
            .append(true)
            .create(true)
            .mode(0o600)
            .open(&path)
            .at("open", &path)?;
        write_line(&file, &tail).at("write", &path).map(|()| file)
    }

    /// Parks the log dir, whose tails are written.
    pub(super) fn shut(&self) -> Result<(), Error> {
        let dir = &self.0;
        dir.remove(SAVED_META)?;
        if dir.look(META)?.is_some() {
            dir.link(META, dir, SAVED_META)?;
        }
        dir.remove(TEMPORARY)?;
        dir.write(TEMPORARY, GATE, None, 0o644)?;
        dir.sync()?;
        dir.replace(TEMPORARY, dir, META)?;
        dir.sync()
    }

    /// The segments that have lost bytes below their anchors.
    pub(super) fn broken(&self) -> Result<Vec<Tail>, Error> {
        let mut broken = vec![];
        self.each(|tail, _| {
            let (file, meta) = self.segment(&tail)?;
            if stamp(&meta) != tail.stamp && !tail.anchor.holds(&file).at("read", self.path(&tail))? {
                broken.push(tail);
            }
            Ok(())
        })?;
        Ok(broken)
    }

    /// Prepares [`Self::resume`], so that it takes no bytes from anybody. `live` is parked if it shares segments. A segment with any other
    /// link, such as that of a snapshot, is copied.
    pub(super) fn claim(&self, live: &Path) -> Result<(), Error> {
        let _lock = self.0.lock()?;
        let (mut links, mut shared) = (links_in(live).at("read", live)?, vec![]);
        self.each(|tail, _| {
            let (_, meta) = self.segment(&tail)?;
            match (meta.nlink(), links.remove(&meta.ino())) {
                (1, _) => {}
                (2, Some((folder, name))) => shared.push(Tail { folder, name, ..tail }),
                _ => self.unshare(&tail)?,
            }
            Ok(())
        })?;
        if shared.is_empty() || Self::parked(live)?.is_some() {
            return Ok(());
        }
        let live = Self::open(live)?;
        live.keeping_time(|| {
            // On a full disk, Kafka needs the room of a partial copy.
            live.save(shared).inspect_err(|_| drop(live.0.remove(TAILS)))?;
            live.shut()
        })
        .map_err(|error| self.with_need(error))
    }

    fn save(&self, shared: Vec<Tail>) -> Result<(), Error> {
        let (mut out, path) = (self.create(TAILS)?, self.0.path(TAILS));
        for tail in shared {
            let (file, meta) = self.segment(&tail)?;
            let tail = Tail {
                stamp: stamp(&meta),
                length: meta
                    .len()
                    .checked_sub(tail.anchor.end)
                    .ok_or_else(|| truncated(&tail))?,
                owner: (meta.uid(), meta.gid()),
                mode: meta.mode() & 0o7777,
                mtime: tree::mtime(&meta),
                ..tail
            };
            write_line(&out, &tail)
                .and_then(|()| copy(&file, tail.anchor.end, tail.length, &mut out))
                .at("write", &path)?;
        }
        out.sync_all().at("sync", &path)
    }

    /// Gives the segments their own tails and attributes, and opens the gate.
    pub(super) fn resume(&self) -> Result<(), Error> {
        let mut written = vec![];
        self.each(|tail, content| {
            let ((mut file, meta), path) = (self.segment(&tail)?, self.path(&tail));
            if meta.len() < tail.anchor.end {
                return Err(truncated(&tail));
            }
            let differs = meta.len() > tail.anchor.end || tail.length > 0;
            if differs {
                file.set_len(tail.anchor.end).at("truncate", &path)?;
                file.seek(SeekFrom::End(0))
                    .and_then(|_| io::copy(content, &mut file))
                    .at("write", &path)?;
            }
            let attributes = ((meta.uid(), meta.gid()), meta.mode() & 0o7777, tree::mtime(&meta));
            if differs || attributes != (tail.owner, tail.mode, tail.mtime) {
                set_attributes(&file, tail.owner, tail.mode, tail.mtime, &path)?;
            }
            // An earlier attempt may have truncated it without a sync.
            written.extend((differs || stamp(&meta) != tail.stamp).then_some(tail));
            Ok(())
        })
        .map_err(|error| self.with_need(error))?;
        // After all writes, so that one commit of the filesystem's journal serves them all.
        for tail in &written {
            self.segment(tail)?.0.sync_all().at("sync", self.path(tail))?;
        }
        self.keeping_time(|| {
            match self.0.look(SAVED_META)? {
                Some(_) => self.0.replace(SAVED_META, &self.0, META)?,
                None => self.0.remove(META)?,
            }
            self.0.sync()?;
            self.tidy()
        })
    }

    /// Removes kbo's files from a log dir that is not parked.
    pub(super) fn tidy(&self) -> Result<(), Error> {
        [TAILS, TEMPORARY, SAVED_META]
            .iter()
            .try_for_each(|name| self.0.remove(name))
    }

    /// Turns kept data into a plain log dir, by copies. They stay parked if that would take more than half of the free space, which the
    /// running broker needs.
    pub(super) fn separate(&self) -> Result<(), Error> {
        let _lock = self.0.lock()?;
        self.0.remove(TEMPORARY)?;
        self.check()?;
        let mut need = 0_u64;
        self.each(|tail, _| {
            need = need.saturating_add(tail.anchor.end).saturating_add(tail.length);
            Ok(())
        })?;
        if need > free_space(self.0.label())? / 2 {
            tracing::warn!(path = %self.0.label().display(), "no room for a copy: the kept data share segments with the live ones");
            return Ok(());
        }
        self.each(|tail, _| self.unshare(&tail))?;
        self.resume()
    }

    /// Replaces the link to a segment by a copy up to its anchor.
    fn unshare(&self, tail: &Tail) -> Result<(), Error> {
        let copied = copy(&self.segment(tail)?.0, 0, tail.anchor.end, &mut self.create(TEMPORARY)?);
        let replaced = copied
            .at("copy", self.path(tail))
            .and_then(|()| self.replace(tail, &self.0, TEMPORARY));
        replaced.inspect_err(|_| drop(self.0.remove(TEMPORARY)))
    }

    /// Replaces the link to a segment by another file that has its anchor.
    pub(super) fn replace(&self, tail: &Tail, from: &Folder, name: &str) -> Result<(), Error> {
        let path = self.path(tail);
        let (file, _) = from.read(name)?.ok_or(io::ErrorKind::NotFound).at("replace", &path)?;
        if !tail.anchor.holds(&file).at("read", &path)? {
            return Err(truncated(tail));
        }
        file.sync_all().at("sync", &path)?;
        let folder = self
            .0
            .folder(&tail.folder)?
            .ok_or(io::ErrorKind::NotFound)
            .at("replace", &path)?;
        from.replace(name, &folder, &tail.name)?;
        folder.sync()
    }

    /// Fails with [`Error::Damaged`], which asks for a repair, if a segment is [broken](Self::broken).
    pub(super) fn check(&self) -> Result<(), Error> {
        self.broken()?.first().map_or(Ok(()), |tail| {
            Err(Error::Damaged(format!(
                "Kafka has truncated {}, whose first {} bytes {} shares; only the restored backup has them",
                tail.source,
                tail.anchor.end,
                self.0.label().display()
            )))
        })
    }

    /// Bytes that the segments share, and that they have beyond that now.
    fn sizes(&self) -> Result<(u64, u64), Error> {
        let (mut shared, mut surplus) = (0_u64, 0);
        self.each(|tail, _| {
            shared = shared.saturating_add(tail.anchor.end);
            surplus += self.segment(&tail)?.1.len().saturating_sub(tail.anchor.end);
            Ok(())
        })?;
        Ok((shared, surplus))
    }

    /// Takes room that an undo gives back, because the restored Kafka may fill the disk.
    pub(super) fn reserve(&self, path: &Path) -> Result<(), Error> {
        let ((shared, surplus), file) = (self.sizes()?, File::create(path).at("create", path)?);
        match rustix::fs::fallocate(file, FallocateFlags::empty(), 0, undo_reserve(shared, surplus)) {
            Err(rustix::io::Errno::OPNOTSUPP) => Ok(()),
            allocated => allocated.at("reserve room for an undo in", path),
        }
    }

    /// Adds to the error of a full disk how much room the tails of both log dirs take.
    fn with_need(&self, error: Error) -> Error {
        let own = fs::metadata(self.0.path(TAILS)).map_or(0, |meta| meta.len());
        match self.sizes() {
            Ok((_, surplus)) if error.kind() == NodeErrorKind::NoSpace => Error::Io {
                doing: "move the tails of segments for",
                path: self.0.label().to_owned(),
                source: io::Error::new(
                    io::ErrorKind::StorageFull,
                    format!("{} must be free", human(undo_reserve(0, own + surplus))),
                ),
            },
            _ => error,
        }
    }

    /// Visits each tail with its bytes.
    pub(super) fn each(&self, mut visit: impl FnMut(Tail, &mut dyn Read) -> Result<(), Error>) -> Result<(), Error> {
        let path = self.0.path(TAILS);
        let damaged = || {
            Error::state(format!(
                "{} is missing or damaged, or belongs to another user",
                path.display()
            ))
        };
        let (file, stat) = self.0.read(TAILS)?.ok_or_else(damaged)?;
        // A start with `chown -R` gives this file to Kafka's user, along with the log dir.
        let is_untrusted = !super::work::is_trusted(stat.st_uid);
        if is_untrusted && !fs::metadata(self.0.label()).is_ok_and(|dir| dir.uid() == stat.st_uid) {
            return Err(damaged());
        }
        let (mut reader, mut left, mut line) = (BufReader::new(file), stat.st_size.cast_unsigned(), vec![]);
        while left > 0 {
            line.clear();
            (&mut reader)
                .take(LONGEST_LINE)
                .read_until(b'\n', &mut line)
                .at("read", &path)?;
            let is_name = |name: &str| !matches!(name, "" | "." | "..") && !name.contains('/');
            let tail = serde_json::from_slice::<Tail>(&line).ok();
            let mut tail = tail
                .filter(|tail| is_name(&tail.folder) && is_name(&tail.name))
                .ok_or_else(damaged)?;
            if is_untrusted {
                // That user must not choose other owners, or special modes.
                (tail.owner, tail.mode, tail.is_untrusted) = ((stat.st_uid, stat.st_gid), tail.mode & 0o777, true);
            }
            left = left
                .checked_sub(tail.length.saturating_add(line.len() as u64))
                .ok_or_else(damaged)?;
            let mut content = (&mut reader).take(tail.length);
            visit(tail, &mut content)?;
            let unread = content.limit().cast_signed();
            reader.seek_relative(unread).at("read", &path)?;
        }
        Ok(())
    }

    fn path(&self, tail: &Tail) -> std::path::PathBuf {
        self.0.path(&tail.folder).join(&tail.name)
    }

    /// Opens a segment for reading and writing, without following a link.
    fn segment(&self, tail: &Tail) -> Result<(File, Metadata), Error> {
        let (flags, path) = (OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC, self.path(tail));
        let folder = rustix::fs::open(self.0.path(&tail.folder), flags | OFlags::DIRECTORY, Mode::empty());
        let file =
            folder.and_then(|folder| rustix::fs::openat(folder, &tail.name, flags | OFlags::RDWR, Mode::empty()));
        let file = File::from(file.at("open", &path)?);
        let meta = file.metadata().at("access", &path)?;
        // A link may be to anybody's file. The copies that kbo makes have no second one.
        if tail.is_untrusted && meta.nlink() > 1 && meta.uid() != tail.owner.0 {
            return Err(Error::state(format!(
                "{} belongs to another user than its log dir",
                path.display()
            )));
        }
        Ok((file, meta))
    }

    fn create(&self, name: &str) -> Result<File, Error> {
        self.0.remove(name)?;
        let path = self.0.path(name);
        File::options()
            .read(true)
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&path)
            .at("create", &path)
    }

    /// The log dir's modification time is part of a backup.
    fn keeping_time(&self, change: impl FnOnce() -> Result<(), Error>) -> Result<(), Error> {
        let path = self.0.label();
        let time = fs::metadata(path).and_then(|meta| meta.modified()).at("access", path)?;
        change()?;
        // Only its owner may set it, and Kafka does not depend on it.
        let _ = File::open(path).and_then(|dir| dir.set_modified(time));
        Ok(())
    }
}

/// The error for a segment that has changed below its anchor.
pub(super) fn truncated(tail: &Tail) -> Error {
    Error::State {
        what: format!(
            "{} was truncated below byte {} after kbo had verified it",
            tail.source, tail.anchor.end
        ),
        hint: Some("restore the backup with `kbo restore --full`, which reuses nothing"),
    }
}

/// The files in the folders of a log dir that have a second link, by inode: Kafka renames segments and partitions before it deletes them.
fn links_in(dir: &Path) -> io::Result<HashMap<u64, (String, String)>> {
    let mut links = HashMap::new();
    for folder in tree::optional(tree::list(dir))?.unwrap_or_default() {
        let is_partition = |name: &&str| folder.meta.is_dir() && *name != super::work::LOST_AND_FOUND;
        let Some(folder) = folder.text().filter(is_partition) else {
            continue;
        };
        for file in tree::list(&dir.join(folder))? {
            if let Some(name) = file.text().filter(|_| file.meta.is_file() && file.meta.nlink() > 1) {
                links.insert(file.meta.ino(), (folder.to_owned(), name.to_owned()));
            }
        }
    }
    Ok(links)
}

fn write_line(mut file: &File, tail: &Tail) -> io::Result<()> {
    file.write_all((serde_json::to_string(tail)? + "\n").as_bytes())
}

/// Appends a range of one file to another. The kernel clones it where the filesystem can.
pub(super) fn copy(mut from: &File, at: u64, length: u64, to: &mut File) -> io::Result<()> {
    from.seek(SeekFrom::Start(at))?;
    match io::copy(&mut from.take(length), to)? == length {
        true => Ok(()),
        false => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

/// Bytes that may be written without taking the last ones from a running broker.
pub(super) fn free_space(path: &Path) -> Result<u64, Error> {
    let space = rustix::fs::statvfs(path).at("query the filesystem of", path)?;
    let floor = FreeFloor::Usual.of(space.f_blocks.saturating_mul(space.f_frsize));
    Ok(space.f_bavail.saturating_mul(space.f_frsize).saturating_sub(floor))
}

/// Whether a path in a log dir is that of one of kbo's files, which a backup has only if a crash had left it.
pub(super) fn is_reserved(path: &str) -> bool {
    [TAILS, TEMPORARY, SAVED_META].contains(&path)
}
