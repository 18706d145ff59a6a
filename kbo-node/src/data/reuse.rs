//! Finds what a node already has of a backup, and holds it in the work folder until the rest is staged. Kafka may be running.
//!
//! A segment is linked if neither Kafka changes the part that is used, and the swap has little to move (`tails`). Any other file is copied.
//! The hashes are taken afterwards, of what is held. A file that cannot be read is simply not reused: that may be why it is restored.
//!
//! Kafka rewrites indexes and the metadata log in place. Its recovery may truncate a segment if the backup is unclean, has damaged batches
//! or has no index of its topics. A follower may do so if the backup's replicas end in different leader epochs, if one is missing, or if
//! one lacks more than 1/128 of the segment. None of these files is linked. Nor is a segment whose tail is longer than the rest, or beyond
//! 256 MiB of tails on one node: moving them would lengthen the downtime.
//!
//! A reset does not hash a linked segment again that a restore, reset or backup has sealed as verified. So it misses damage before the last
//! batch, unless a backup has reported it. A restore always hashes.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};

use kbo_archive::format::paths;
use kbo_core::ids::RunId;
use kbo_core::inventory::DirSpec;
use kbo_core::manifest::{Sha256, pair};
use kbo_core::ports::data::reuse::{CatalogFile, CompareMode, ReuseReport, ReuseRequest};
use kbo_disk::error::{At, Error};
use kbo_disk::folder::Folder;
use kbo_disk::hash::{measure, measure_each};
use kbo_disk::tree::optional;
use kbo_disk::{regular, renames};
use kbo_kafka::files::rules::{DirClass, dir_class, segment_file};
use kbo_kafka::files::segment::{stable_prefix, whole_batches};
use rustix::fs::XattrFlags;
use sha2::Digest;

use super::snapshot::index::Layout;
use super::tails::{Anchor, LogDir};
use super::work::Place;
use super::{tails, work};

/// The extended attribute of a segment that kbo has verified: see `seal`.
pub const VERIFIED: &str = "user.kbo.verified";

/// More would take the processors from the running broker, and be no faster than its disk.
const MOST_THREADS: usize = 4;

/// Compares files of an archive with the live ones in `dirs`, and holds what matches for [`stage::unpack`](super::stage::unpack).
///
/// # Errors
/// Fails if the work folder cannot be used.
pub fn compare(request: &ReuseRequest, dirs: &[DirSpec]) -> Result<ReuseReport, Error> {
    if dirs.iter().any(|dir| dir.of_companion) {
        return Ok(ReuseReport::default());
    }
    if request.scrutiny == CompareMode::Broken {
        let mut report = ReuseReport::default();
        let paths = super::repair::broken(&request.run, dirs)?.into_keys();
        report.broken = paths
            .filter_map(|path| Some(path.rsplit_once('/')?.0.to_owned()))
            .collect();
        return Ok(report);
    }
    if request.scrutiny == CompareMode::Seal {
        for dir in dirs {
            // Seals only save time, and are no reason for a backup to fail.
            File::create(Layout::new(&Place::of(dir)?.folder(&request.run)).seals()).ok();
        }
        return Ok(ReuseReport::default());
    }
    let names: Vec<Option<String>> = dirs.iter().map(|dir| dir.name.clone()).collect();
    let mut comparison = Comparison {
        request,
        // Staging refuses a mismatch.
        pairs: pair(&request.dirs, &names).unwrap_or_default(),
        places: dirs.iter().map(Place::of).collect::<Result<_, _>>()?,
        report: ReuseReport::default(),
    };
    let all = request.files.iter().map(|file| (file, &file.pieces[..]));
    let diverged = comparison.round(all.collect())?;
    comparison.round(diverged)?;
    Ok(comparison.report)
}

/// A file, and those of its first pieces that the node may have.
type Wanted<'a> = (&'a CatalogFile, &'a [(u64, Sha256)]);

struct Comparison<'a> {
    request: &'a ReuseRequest,
    /// For each log dir, its position in the archive.
    pairs: Vec<Option<usize>>,
    places: Vec<Place>,
    report: ReuseReport,
}

/// A file that is held, and not verified yet.
struct Candidate<'a> {
    file: &'a CatalogFile,
    pieces: &'a [(u64, Sha256)],
    dir: usize,
    path: PathBuf,
    /// For a link: its anchor, read before the hashes, and the bytes of both tails.
    link: Option<(Anchor, u64)>,
    is_trusted: bool,
}

fn length_of(pieces: &[(u64, Sha256)]) -> u64 {
    pieces.iter().map(|(length, _)| length).sum()
}

impl<'a> Comparison<'a> {
    /// Returns the linked files of which only a beginning matches. Whether a link is worth it for that has to be decided again.
    fn round(&mut self, wanted: Vec<Wanted<'a>>) -> Result<Vec<Wanted<'a>>, Error> {
        let mut candidates = vec![];
        for (file, pieces) in wanted {
            match self.hold((file, pieces)) {
                Ok(candidate) => candidates.extend(candidate),
                Err(error) => tracing::info!(file = file.path, %error, "not reused"),
            }
        }
        let mut diverged = vec![];
        for (candidate, count) in candidates.iter().zip(matching(&candidates)) {
            let (path, matched) = (&candidate.path, &candidate.pieces[..count]);
            let held = match candidate.link {
                Some((anchor, _)) if count == candidate.pieces.len() => {
                    if self.request.scrutiny != CompareMode::Estimate {
                        candidate.accept(anchor).at("write", path)?;
                    }
                    *self.report.linked.entry(candidate.dir).or_default() += anchor.end;
                    anchor.end
                }
                Some((_, tails)) => {
                    let _ = rustix::fs::lremovexattr(path, VERIFIED);
                    self.report.tails -= tails;
                    diverged.push((candidate.file, matched));
                    0
                }
                None => {
                    let copy = File::options().write(true).open(path);
                    copy.and_then(|copy| copy.set_len(length_of(matched)))
                        .at("truncate", path)?;
                    length_of(matched)
                }
            };
            match held {
                0 => fs::remove_file(path).at("remove", path)?,
                held => _ = self.report.held.insert(candidate.file.number, held),
            }
        }
        Ok(diverged)
    }

    /// The live file at a path of the archive: the position of its log dir, its partition's folder, and its name.
    fn locate(&self, path: &'a str) -> Option<(usize, Folder, &'a str)> {
        let (index, inner) = paths::locate(&self.request.dirs, path)?;
        let dir = self.pairs.iter().position(|at| *at == Some(index))?;
        let (folder, name) = inner.split_once('/').filter(|(_, name)| !name.contains('/'))?;
        let live = &self.places[dir].live;
        let is_log = matches!(dir_class(folder), DirClass::Partition { .. } | DirClass::Metadata);
        if !is_log || LogDir::parked(live).ok()?.is_some() {
            return None;
        }
        Some((dir, Folder::open(live, live).ok()??.folder(folder).ok()??, name))
    }

    fn hold(&mut self, (file, pieces): Wanted<'a>) -> Result<Option<Candidate<'a>>, Error> {
        let Some((dir, folder, name)) = self.locate(&file.path) else {
            return Ok(None);
        };
        let Some((live, stat)) = folder.read(name)? else {
            return Ok(None);
        };
        let mut left = Some(stat.st_size.cast_unsigned());
        let fitting = pieces.iter().take_while(|(length, _)| {
            left = left.and_then(|left| left.checked_sub(*length));
            left.is_some()
        });
        let pieces = &pieces[..fitting.count()];
        let (run, place, scrutiny) = (&self.request.run, &self.places[dir], self.request.scrutiny);
        let mut candidate = Candidate {
            file,
            pieces,
            dir,
            path: held_path(place, run, &file.path),
            link: self.link_for((file, pieces), &live, &folder, name),
            is_trusted: false,
        };
        candidate.is_trusted = scrutiny == CompareMode::TrustVerified && candidate.is_sealed(&live);
        // The segment of a topic that was created again differs from its first byte on, and is not worth a copy.
        let is_hopeless = match pieces {
            [first, _, ..] if !candidate.is_trusted => {
                (&live).rewind().and_then(|()| measure((&live).take(first.0))).ok() != Some(*first)
            }
            _ => pieces.is_empty(),
        };
        if is_hopeless {
            if scrutiny != CompareMode::Estimate {
                let _ = rustix::fs::fremovexattr(&live, VERIFIED);
            }
            return Ok(None);
        }
        if scrutiny == CompareMode::Estimate {
            candidate.is_trusted = true;
        } else {
            place.create(run)?;
            work::create_all(&held_folder(place, run))?;
            candidate.take(&live, &folder.path(name))?;
        }
        self.report.tails += candidate.link.map_or(0, |(_, tails)| tails);
        Ok(Some(candidate).filter(|candidate| candidate.link.is_some() || scrutiny != CompareMode::Estimate))
    }

    /// The anchor of a link and the bytes of both tails, if a link is safe and cheaper than a copy.
    fn link_for(&self, (file, pieces): Wanted<'_>, live: &File, folder: &Folder, name: &str) -> Option<(Anchor, u64)> {
        let (base, _) = segment_file(name).filter(|(_, extension)| *extension == "log")?;
        // On a shared folder, each link has a cache of its own.
        if renames::is_shared(live) {
            return None;
        }
        let user = rustix::process::geteuid();
        // Another link is that of a snapshot or of kept data, which need the tail. Only root and the owner can set the time.
        let meta = live
            .metadata()
            .ok()
            .filter(|meta| meta.nlink() == 1 && (user.is_root() || user.as_raw() == meta.uid()))?;
        let (index, common) = (folder.read(&format!("{base:020}.index")).ok()?, length_of(pieces));
        let (index, limit) = (index.as_ref().map(|(file, _)| file), file.stable_offset?);
        // A piece may end inside a long batch.
        let whole = whole_batches(live, common, base, index).ok()??.end;
        let stable = stable_prefix(live, whole, base, index, limit).ok()??;
        let tails = meta
            .len()
            .checked_sub(stable.end)?
            .checked_add(file.size() - stable.end)?;
        let budget = self.request.tail_budget.saturating_sub(self.report.tails);
        // What lies above the stable offset is fetched, although the node has it.
        if tails > budget.min(stable.end) || common - stable.end > common / 128 {
            return None;
        }
        Some((Anchor::read(live, stable.tail_at, stable.end).ok()?, tails))
    }
}

impl Candidate<'_> {
    /// Links or copies the live file, which was opened at `from`.
    fn take(&mut self, live: &File, from: &Path) -> Result<(), Error> {
        let path = &self.path;
        optional(fs::remove_file(path.with_extension(ANCHOR))).at("remove", path)?;
        let link = || {
            fs::hard_link(from, path)?;
            // Compaction may have replaced it meanwhile. The swap has to write to it.
            let is_same = fs::symlink_metadata(path)?.ino() == live.metadata()?.ino();
            io::Result::Ok(is_same && File::options().write(true).open(path).is_ok())
        };
        if self.link.is_some() && link().unwrap_or(false) {
            return Ok(());
        }
        (self.link, self.is_trusted) = (None, false);
        optional(fs::remove_file(path)).at("remove", path)?;
        let length = length_of(self.pieces);
        if tails::free_space(path.parent().unwrap_or(path))? <= length {
            return Err(io::ErrorKind::StorageFull).at("copy", from);
        }
        let copied = File::create_new(path).and_then(|mut copy| tails::copy(live, 0, length, &mut copy));
        copied.inspect_err(|_| drop(fs::remove_file(path))).at("copy", from)
    }

    fn is_sealed(&self, file: &File) -> bool {
        let mut found = [0; 32];
        rustix::fs::fgetxattr(file, VERIFIED, &mut found[..]).is_ok()
            && self.link.and_then(|(anchor, _)| seal(file, anchor, self.pieces)) == Some(found)
    }

    /// Records a link whose hashes match.
    fn accept(&self, anchor: Anchor) -> io::Result<()> {
        if !self.is_trusted {
            set_seal(&File::open(&self.path)?, anchor, self.pieces);
        }
        fs::write(self.path.with_extension(ANCHOR), serde_json::to_vec(&anchor)?)
    }

    /// A piece. If the file cannot be opened it is empty, and so does not match.
    fn read(&self, at: u64, length: u64) -> Box<dyn Read> {
        match File::open(&self.path).and_then(|mut file| file.seek(SeekFrom::Start(at)).map(|_| file)) {
            Ok(file) => Box::new(file.take(length)),
            Err(_) => Box::new(io::empty()),
        }
    }
}

/// What says that this very file had these hashes, and still has its last batch. A copy has another inode, and a file that got the same
/// inode another birth time. Before kbo truncates a file it replaces the seal.
fn seal(file: &File, anchor: Anchor, pieces: &[(u64, Sha256)]) -> Option<[u8; 32]> {
    let meta = file.metadata().ok()?;
    let facts = (meta.ino(), meta.created().ok()?, anchor, pieces);
    Some(sha2::Sha256::digest(serde_json::to_vec(&facts).ok()?).into())
}

/// Where the filesystem has no birth times or extended attributes, every reset hashes.
pub(super) fn set_seal(file: &File, anchor: Anchor, pieces: &[(u64, Sha256)]) {
    let set = |seal: [u8; 32]| rustix::fs::fsetxattr(file, VERIFIED, &seal, XattrFlags::empty()).is_ok();
    if !seal(file, anchor, pieces).is_some_and(set) {
        let _ = rustix::fs::fremovexattr(file, VERIFIED);
    }
}

/// For each candidate, how many of its first pieces have their hashes.
fn matching(candidates: &[Candidate<'_>]) -> Vec<usize> {
    let counts: Vec<AtomicUsize> = candidates.iter().map(|one| one.pieces.len().into()).collect();
    let mut jobs = vec![];
    for (candidate, count) in candidates.iter().zip(&counts).filter(|(one, _)| !one.is_trusted) {
        let mut at = 0;
        for (number, piece) in candidate.pieces.iter().enumerate() {
            jobs.push((candidate, at, *piece, number, count));
            at += piece.0;
        }
    }
    let next = AtomicUsize::new(0);
    let work = || {
        let mut taken = vec![];
        let own = std::iter::from_fn(|| jobs.get(next.fetch_add(1, Ordering::Relaxed))).inspect(|job| taken.push(*job));
        let found = measure_each(own.map(|(candidate, at, piece, ..)| candidate.read(*at, piece.0)));
        for ((_, _, piece, number, count), found) in taken.into_iter().zip(found) {
            if found.ok() != Some(*piece) {
                count.fetch_min(*number, Ordering::Relaxed);
            }
        }
    };
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 1..threads.min(MOST_THREADS).min(jobs.len()) {
            scope.spawn(work);
        }
        work();
    });
    counts.into_iter().map(AtomicUsize::into_inner).collect()
}

/// The extension of the file beside a held link that has its anchor.
const ANCHOR: &str = "json";

pub(super) fn held_folder(place: &Place, run: &RunId) -> PathBuf {
    place.folder(run).join("held")
}

/// Where the beginning of a file is held, by its path in the archive.
pub(super) fn held_path(place: &Place, run: &RunId, path: &str) -> PathBuf {
    held_folder(place, run).join(hex::encode(sha2::Sha256::digest(path)))
}

/// The anchor of a held file; `None` for a copy.
pub(super) fn anchor_of(held: &Path) -> Result<Option<Anchor>, Error> {
    let path = held.with_extension(ANCHOR);
    let text = optional(regular::read(&path, 4096)).at("read", &path)?;
    text.map(|text| serde_json::from_slice(&text))
        .transpose()
        .at("read", &path)
}
