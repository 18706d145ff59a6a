//! Snapshots of a companion's directories. Any of its files may change in place, so each gets a private copy, or a clone.
//!
//! Copies are made while it runs, and belong to an inode, so that a rename costs no new one. Once it stands still, each file is compared with
//! its copy, or cloned again, unless its [`Stamp`] proves that it is unchanged. A stamp counts only if all of this held before the file was read:
//!
//! - The filesystem is local, and sets the change time at each write, and at the first one through a new mapping.
//! - No process had the file mapped for writing. Further writes to such pages leave no trace.
//! - The last change was [`SETTLED`]. Times are coarse, and are set before a write, which may still be on its way to the disk.

use std::collections::{HashMap, HashSet};
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use kbo_core::ids::RunId;
use kbo_core::inventory::DirSpec;
use kbo_core::ports::node::SnapshotReport;
use kbo_disk::error::{At, Error};
use kbo_disk::patch::{Patch, in_time};
use kbo_disk::regular::open_unlinked;
use kbo_disk::system::linux;
use kbo_disk::tree;
use kbo_disk::tree::is_gone;
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

use super::capture::{CLONE_FROM, Collector, entry, unsupported};
use super::index::{self, Check, Kind, Layout, LinkPart};
use super::sorter::Sorter;
use crate::data::work;
use crate::data::work::{FOLDER, Place};

/// Twice as long where times are whole seconds.
const SETTLED: Duration = Duration::from_secs(1);

/// Passes before the freeze. They end with one that is [`BRIEF`], since the one in the freeze takes about as long.
const PASSES: usize = 6;
const BRIEF: Duration = Duration::from_millis(40);

/// Most files that are copied beforehand: some 50 MB of memory. No freeze is long enough to look at many more.
const MOST_COPIES: usize = 200_000;

/// The magic numbers of ext4, XFS, Btrfs and F2FS.
const RELIABLE: [i128; 4] = [0xEF53, 0x5846_5342, 0x9123_683E, 0xF2F5_2010];

/// Copies of a companion's directories that are not a snapshot yet.
pub struct Mirror {
    run: RunId,
    dirs: Vec<Dir>,
}

/// What the companion does during a pass.
enum Pass {
    Running {
        began: SystemTime,
        mapped: Option<HashSet<u64>>,
    },
    Still {
        until: Option<Instant>,
    },
}

impl Mirror {
    /// An empty mirror in the run's work folders, in place of an earlier snapshot.
    ///
    /// # Errors
    /// Fails if a directory is missing, or its work folder cannot be created.
    pub fn new(run: &RunId, dirs: &[DirSpec]) -> Result<Self, Error> {
        work::check_apart(dirs)?;
        let dirs = dirs.iter().map(|spec| Dir::new(run, spec)).collect::<Result<_, _>>()?;
        Ok(Self { run: run.clone(), dirs })
    }

    /// Copies what has changed, while the companion runs. `mapped` returns the inodes that it has mapped for writing, if they are known.
    ///
    /// # Errors
    /// [`Error::State`] for what an archive cannot contain; otherwise I/O errors.
    pub fn catch_up(&mut self, mapped: &dyn Fn() -> Option<HashSet<u64>>) -> Result<(), Error> {
        for _ in 0..PASSES {
            let began = SystemTime::now();
            let (pass, timer) = (
                Pass::Running {
                    began,
                    mapped: mapped(),
                },
                Instant::now(),
            );
            self.dirs.iter_mut().try_for_each(|dir| dir.walk(&pass))?;
            if timer.elapsed() < BRIEF {
                break;
            }
        }
        Ok(())
    }

    /// Completes the copies. The companion must be frozen or stopped.
    ///
    /// # Errors
    /// As for [`Self::catch_up`]. At `until` it ends with an [`Error::Io`] of the kind `TimedOut`; the copies then serve another attempt.
    pub fn take(&mut self, until: Option<Instant>) -> Result<(), Error> {
        self.dirs
            .iter_mut()
            .try_for_each(|dir| dir.walk(&Pass::Still { until }))
    }

    /// Writes the copies to disk, by one flush for each filesystem instead of one per file.
    ///
    /// # Errors
    /// Fails if writing fails.
    pub fn sync(&self) -> Result<(), Error> {
        self.dirs
            .iter()
            .try_for_each(|dir| linux::sync_filesystem(&dir.folder).at("sync", &dir.layout.folder))
    }

    /// Turns what was taken into a snapshot. The companion may run again.
    ///
    /// # Errors
    /// Fails if [`Self::take`] has not succeeded, or if writing fails.
    pub fn keep(self) -> Result<SnapshotReport, Error> {
        self.sync()?;
        let mut total = Collector::empty_report();
        for dir in self.dirs {
            let DirSpec { dataset, label, .. } = dir.spec;
            let (entries, report) = dir
                .taken
                .ok_or_else(|| Error::state(format!("{label} was not captured")))?;
            super::merge(&mut total, report);
            index::write(&dir.layout, &self.run, dataset, &label, entries)?;
        }
        Ok(total)
    }
}

/// Whether a backup does without this entry of a companion's directory. Sockets and pipes hold no data, and in a container's layer
/// the device 0 stands for a file of the image that was deleted.
pub(crate) fn is_left_out(place: &Place, path: &Path, meta: &Metadata) -> bool {
    let kind = meta.file_type();
    kind.is_socket()
        || kind.is_fifo()
        || (kind.is_char_device() && meta.rdev() == 0)
        || (place.is_mount_point && path == Path::new(FOLDER))
}

/// Length and change time. No program can set the latter.
type Stamp = (u64, i64, i64);

fn stamp(meta: &Metadata) -> Stamp {
    (meta.len(), meta.ctime(), meta.ctime_nsec())
}

impl Pass {
    fn until(&self) -> Option<Instant> {
        match self {
            Self::Running { .. } => None,
            Self::Still { until } => *until,
        }
    }

    fn is_still(&self) -> bool {
        matches!(self, Self::Still { .. })
    }

    /// The file's stamp, if every change from now on alters it.
    fn stamp(&self, meta: &Metadata) -> Option<Stamp> {
        let Self::Running { began, mapped } = self else {
            return None;
        };
        let changed = Duration::new(meta.ctime().try_into().ok()?, meta.ctime_nsec().try_into().ok()?);
        let age = began.duration_since(UNIX_EPOCH).ok()?.checked_sub(changed)?;
        let settled = if meta.ctime_nsec() == 0 { SETTLED * 2 } else { SETTLED };
        (age > settled && !mapped.as_ref()?.contains(&meta.ino())).then(|| stamp(meta))
    }
}

struct Dir {
    spec: DirSpec,
    place: Place,
    layout: Layout,
    /// Open from the start, so that its sync reports every failed write.
    folder: File,
    is_reliable: bool,
    /// What was copied while the companion ran, by device and inode.
    copies: HashMap<(u64, u64), FileCopy>,
    /// Counts the passes.
    pass: u32,
    taken: Option<(Sorter, SnapshotReport)>,
}

struct FileCopy {
    part: LinkPart,
    /// While the file has this stamp, the two are equal.
    stamp: Option<Stamp>,
    /// The last pass that has met the file.
    pass: u32,
}

impl Dir {
    fn new(run: &RunId, spec: &DirSpec) -> Result<Self, Error> {
        let place = super::existing_place(spec)?;
        let layout = Layout::create(&place.create(run)?)?;
        let filesystem = rustix::fs::statfs(&place.live).at("query the filesystem of", &place.live)?;
        Ok(Self {
            spec: spec.clone(),
            folder: File::open(layout.links()).at("open", layout.links())?,
            is_reliable: RELIABLE.contains(&filesystem.f_type.into()),
            place,
            layout,
            copies: HashMap::new(),
            pass: 0,
            taken: None,
        })
    }

    fn walk(&mut self, pass: &Pass) -> Result<(), Error> {
        (self.pass, self.taken) = (self.pass + 1, None);
        let (live, label) = (self.place.live.clone(), Path::new(&self.spec.label).to_owned());
        let (mut entries, mut report) = (Sorter::new(&self.layout.folder), Collector::empty_report());
        let mut left = vec![(PathBuf::new(), fs::metadata(&live).at("access", &label)?)];
        while let Some((path, meta)) = left.pop() {
            if is_left_out(&self.place, &path, &meta) {
                continue;
            }
            let refusal = |what| unsupported(&label, &path.to_string_lossy(), what);
            let (name, full) = (
                path.to_str().ok_or_else(|| refusal("a name that is not UTF-8"))?,
                live.join(&path),
            );
            let kind = if meta.is_dir() {
                tree::list(&full).map(|found| {
                    left.extend(found.into_iter().map(|found| (path.join(found.name), found.meta)));
                    Kind::Dir
                })
            } else if meta.is_file() {
                report.copied_files += 1;
                self.file(&full, &meta, pass).map(|link| Kind::File {
                    link,
                    pack: None,
                    records: false,
                })
            } else if meta.is_symlink() {
                let text = |target: PathBuf| {
                    target
                        .into_os_string()
                        .into_string()
                        .map_err(|_| io::Error::other("its target is not UTF-8"))
                };
                fs::read_link(&full)
                    .and_then(text)
                    .map(|target| Kind::Symlink { target })
            } else {
                return Err(refusal("a device"));
            };
            match kind.and_then(|kind| in_time(pass.until()).map(|()| kind)) {
                Ok(kind) if pass.is_still() => entries.extend([entry(name, &meta, kind)])?,
                Err(error) if pass.is_still() || !is_race(&error) => return Err(error).at("copy", label.join(path)),
                _ => {}
            }
        }
        if pass.is_still() {
            (report.copied_bytes, report.bytes) = (entries.bytes, vec![(self.spec.dataset, entries.bytes)]);
            self.taken = Some((entries, report));
        } else {
            let remove = |copy: &FileCopy| fs::remove_file(self.layout.links().join(&copy.part.name));
            self.copies
                .retain(|_, copy| copy.pass == self.pass || remove(copy).is_err());
        }
        Ok(())
    }

    /// Brings the copy of a file up to date. An empty file needs none.
    fn file(&mut self, live: &Path, meta: &Metadata, pass: &Pass) -> io::Result<Option<LinkPart>> {
        let (id, len) = ((meta.dev(), meta.ino()), meta.len());
        if len == 0 {
            return Ok(None);
        }
        if let Some(copy) = self.copies.get_mut(&id) {
            copy.pass = self.pass;
            copy.stamp.take_if(|known| *known != stamp(meta));
            if copy.stamp.is_some() {
                return Ok(Some(copy.part.clone()));
            }
        } else if self.copies.len() >= MOST_COPIES && !pass.is_still() {
            return Ok(None);
        }
        let source = open_unlinked(live)?;
        let opened = source.metadata()?;
        if !opened.is_file() || (opened.dev(), opened.ino()) != id {
            return Err(io::ErrorKind::NotFound.into());
        }
        let name = format!("{}-{}", id.0, id.1);
        let flags = OFlags::RDWR | OFlags::CREATE | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let copy = File::from(rustix::fs::openat(&self.folder, &name, flags, Mode::RUSR | Mode::WUSR)?);
        let before = copy.metadata()?;
        if before.len() != len {
            copy.set_len(len)?;
        }
        if len < CLONE_FROM || linux::clone_file(&copy, &source).is_err() {
            let patch = Patch {
                source: &source,
                copy: &copy,
                len,
                filled: before.len(),
                finds_holes: self.is_reliable,
                until: pass.until(),
            };
            patch.apply()?;
        }
        let part = LinkPart::new(name, &before, len, Check::Private);
        if !pass.is_still() {
            let stamp = pass.stamp(meta).filter(|_| self.is_reliable);
            self.copies.insert(
                id,
                FileCopy {
                    part: part.clone(),
                    stamp,
                    pass: self.pass,
                },
            );
        } else if self.is_reliable && source.metadata()?.modified()? != meta.modified()? {
            return Err(io::Error::other("a program outside the container is writing to it"));
        }
        Ok(Some(part))
    }
}

/// Whether an entry was removed, truncated or replaced since it was listed. The next pass finds out what has become of it.
fn is_race(error: &io::Error) -> bool {
    is_gone(error)
        || error.kind() == io::ErrorKind::UnexpectedEof
        || matches!(
            Errno::from_io_error(error),
            Some(Errno::LOOP | Errno::INVAL | Errno::NXIO)
        )
}
