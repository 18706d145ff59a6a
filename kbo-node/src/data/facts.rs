//! Inspects a directory before a run. Kafka may be running: a file that vanishes in the meantime counts as absent.

use std::ffi::OsStr;
use std::fs::{self, Metadata};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use kbo_archive::format::chunk::has_batches;
use kbo_core::inventory::DirSpec;
use kbo_core::manifest::Sha256;
use kbo_core::ports::node::{
    DirFacts, DirSpace, FileId, LinkProbe, LogDirFacts, LogDirLock, MetaProperties, NodeError, NodeErrorKind, Presence,
};
use kbo_disk::error::Error;
use kbo_disk::renames::PROBE;
use kbo_disk::system::linux;
use kbo_disk::tree::{DirEntry, is_gone};
use kbo_disk::{renames, tree};
use kbo_kafka::files::checkpoint::Offsets;
use kbo_kafka::files::rules::{DirClass, HIGH_WATERMARKS, Rule};
use kbo_kafka::files::{lock, meta_properties, rules};
use sha2::Digest;

use super::snapshot::{CLONE_FROM, is_left_out};
use super::work::{FOLDER, Place};
use super::{swap, work};

/// Maximum number of names listed for each kind of problem.
const MAX_LISTED: usize = 100;

/// Most links that may lead out of a companion's directory.
const MAX_LINKS: usize = 10_000;

/// Collects what preflight needs to know about a directory. It changes nothing, except that it creates and removes a
/// hardlink and some folders beside the directory. It never fails: [`DirFacts::error`] says what could not be determined.
///
/// It also returns a companion's symbolic links that lead outside the directory, as (path in it, target). Only its container can tell
/// what they lead to.
pub fn dir_facts(spec: &DirSpec) -> (DirFacts, Vec<(PathBuf, PathBuf)>) {
    let mut links = vec![];
    let mut facts = DirFacts {
        dataset: spec.dataset,
        path: spec.label.clone(),
        presence: Presence::Missing,
        is_mount_point: false,
        files: 0,
        bytes: 0,
        copied_bytes: 0,
        device: 0,
        free: 0,
        size: 0,
        link: LinkProbe::Untried,
        meta: None,
        unknown_dirs: Vec::new(),
        unsupported: Vec::new(),
        with_attributes: Vec::new(),
        orphans: Vec::new(),
        error: None,
        file: None,
        resolved: None,
        read_only: false,
        has_meta: false,
        clean_marker: false,
        has_metadata_log: false,
        has_partitions: false,
        has_records: false,
        locked: false,
        inside: None,
        in_image: None,
        irreplaceable: None,
    };
    if let Err(error) = Place::of(spec).and_then(|place| look(spec, &place, &mut facts, &mut links)) {
        facts.error = Some(told(error));
    }
    (facts, links)
}

fn told(error: Error) -> String {
    let NodeError { message, hint, .. } = NodeError::from(error);
    hint.map_or_else(|| message.clone(), |hint| format!("{message} ({hint})"))
}

/// The identity of a log dir and the state of its lock. It reads one small file, and changes nothing.
pub fn log_dir_facts(spec: &DirSpec) -> LogDirFacts {
    let path = spec.path.join("meta.properties");
    let mut facts = identified(&spec.label, read_small(&path).as_deref());
    facts.formatted = fs::metadata(&path).ok().map(|meta| tree::mtime(&meta));
    facts.file = fs::metadata(&spec.path).ok().map(|meta| FileId {
        device: meta.dev(),
        inode: meta.ino(),
    });
    facts.lock = match lock::is_held(&spec.path) {
        Ok(true) => LogDirLock::Held,
        Ok(false) => LogDirLock::Free,
        Err(_) => LogDirLock::Unknown,
    };
    facts
}

/// What the text of its `meta.properties` tells about the log dir that kbo.toml names by `path`.
pub fn identified(path: &str, meta_properties: Option<&str>) -> LogDirFacts {
    let mut facts = LogDirFacts::new(path);
    facts.meta = meta_properties.map(meta_properties::parse);
    facts.meta_sha256 = meta_properties.map(|text| Sha256(sha2::Sha256::digest(text).into()));
    facts
}

/// Free and total space of the filesystem that a directory is on, or will be created on.
///
/// # Errors
/// Fails if the path cannot be resolved or the filesystem cannot be queried.
pub fn dir_space(spec: &DirSpec) -> Result<DirSpace, Error> {
    use kbo_disk::error::At;
    let place = Place::of(spec)?;
    let beside = nearest_existing(&place.beside);
    let filesystem = rustix::fs::statvfs(beside).at("query the filesystem of", beside)?;
    Ok(DirSpace {
        path: spec.label.clone(),
        free: filesystem.f_bavail.saturating_mul(filesystem.f_frsize),
        size: filesystem.f_blocks.saturating_mul(filesystem.f_frsize),
    })
}

fn look(spec: &DirSpec, place: &Place, facts: &mut DirFacts, links: &mut Vec<(PathBuf, PathBuf)>) -> Result<(), Error> {
    use kbo_disk::error::At;
    let beside = nearest_existing(&place.beside);
    let beside_meta = fs::metadata(beside).at("access", beside)?;
    facts.device = beside_meta.dev();
    let filesystem = rustix::fs::statvfs(beside).at("query the filesystem of", beside)?;
    facts.free = filesystem.f_bavail.saturating_mul(filesystem.f_frsize);
    facts.resolved = (place.live != spec.path).then(|| place.live.display().to_string());
    facts.size = filesystem.f_blocks.saturating_mul(filesystem.f_frsize);
    let meta = match fs::symlink_metadata(&place.live) {
        Ok(meta) => meta,
        Err(error) if is_gone(&error) => return Ok(()),
        Err(error) => return Err(error).at("access", &place.live),
    };
    facts.orphans = place.runs()?;
    if !meta.is_dir() {
        facts.presence = Presence::NotADirectory;
        return Ok(());
    }
    facts.file = Some(FileId {
        device: meta.dev(),
        inode: meta.ino(),
    });
    let own = rustix::fs::statvfs(&place.live).at("query the filesystem of", &place.live)?;
    facts.read_only = own.f_flag.contains(rustix::fs::StatVfsMountFlags::RDONLY);
    facts.is_mount_point = place.is_mount_point;
    let found = tree::list(&place.live).at("read", &place.live)?;
    facts.presence = if place.is_filled()? {
        Presence::Filled
    } else {
        Presence::Empty
    };
    let mut look = Look {
        live: &place.live,
        place,
        links,
        clonable: 0,
        device: meta.dev(),
        facts,
        sample: None,
    };
    look.attributes(Path::new("."));
    look.top_level(&found).at("read", &place.live)?;
    let (sample, clonable) = (look.sample.take().map(|(path, _)| path), look.clonable);
    facts.link = probe_link(place, sample.as_deref().filter(|_| !spec.of_companion));
    if !matches!(facts.link, LinkProbe::NoFolder(_)) {
        let hindrance = swap::refuse_irreplaceable(place)
            .and_then(|()| swap::probe(place))
            .err();
        facts.irreplaceable = hindrance
            .filter(|error| error.kind() != NodeErrorKind::NoSpace)
            .map(told);
    }
    if clonable > 0 && sample.is_some_and(|sample| can_clone(place, &sample)) {
        facts.copied_bytes -= clonable;
    }
    if spec.is_log_dir() {
        let holds = |name: &str| found.iter().any(|found| found.text() == Some(name));
        facts.has_meta = holds("meta.properties");
        if let Some(inner) = (!facts.has_meta).then(|| inner_log_dir(&place.live, 3)).flatten() {
            let inner = inner.display();
            facts.irreplaceable = Some(format!(
                "it is no log dir, but contains one, {inner} (mount that one, or move it out)"
            ));
        }
        facts.clean_marker = holds(rules::CLEAN_SHUTDOWN);
        let classes = || {
            found
                .iter()
                .filter(|found| found.meta.is_dir())
                .filter_map(|found| Some(rules::dir_class(found.text()?)))
        };
        facts.has_metadata_log = classes().any(|class| class == DirClass::Metadata);
        facts.has_partitions = classes().any(|class| matches!(class, DirClass::Partition { .. }));
        facts.locked = lock::is_held(&place.live).unwrap_or(false);
        facts.meta = read_small(&place.live.join("meta.properties")).map(|text| meta_properties::parse(&text));
    }
    Ok(())
}

/// A log dir up to so many levels below a directory, by its path from there. kbo's own folders do not count.
fn inner_log_dir(dir: &Path, depth: usize) -> Option<PathBuf> {
    let entries = fs::read_dir(dir).ok().filter(|_| depth > 0)?.flatten().take(10_000);
    let is_own = |name: &OsStr| name == FOLDER || name == rules::WITHIN_LOG_DIR;
    let mut folders =
        entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()) && !is_own(&entry.file_name()));
    folders.find_map(|entry| match entry.path().join("meta.properties").is_file() {
        true => Some(entry.file_name().into()),
        false => Some(Path::new(&entry.file_name()).join(inner_log_dir(&entry.path(), depth - 1)?)),
    })
}

/// Reads `meta.properties` of a log dir; `None` if it is missing or unreadable.
pub fn meta_properties(spec: &DirSpec) -> Option<MetaProperties> {
    let place = Place::of(spec).ok()?;
    read_small(&place.live.join("meta.properties")).map(|text| meta_properties::parse(&text))
}

struct Look<'a> {
    live: &'a Path,
    place: &'a Place,
    links: &'a mut Vec<(PathBuf, PathBuf)>,
    /// Bytes of a companion's files that are worth a clone.
    clonable: u64,
    device: u64,
    facts: &'a mut DirFacts,
    /// The file for the hardlink test: the largest one found, with its size.
    sample: Option<(PathBuf, u64)>,
}

impl Look<'_> {
    fn top_level(&mut self, found: &[DirEntry]) -> io::Result<()> {
        let high_watermarks = match self.place.is_log_dir() {
            true => read_small(&self.live.join(HIGH_WATERMARKS)).and_then(|text| Offsets::parse(&text).ok()),
            false => None,
        };
        for found in found {
            let path = PathBuf::from(&found.name);
            let Some(name) = found.text().filter(|_| self.place.is_log_dir()) else {
                self.any(&path, found)?;
                continue;
            };
            if found.meta.is_file() {
                self.file(&path, &found.meta, rules::top_level(name));
            } else if found.meta.is_dir() {
                match rules::dir_class(name) {
                    DirClass::Unknown => add(&mut self.facts.unknown_dirs, name.to_owned()),
                    DirClass::Skipped | DirClass::PassedOver => {}
                    class => {
                        let high_watermark = match &class {
                            DirClass::Partition { topic, partition } => high_watermarks
                                .as_ref()
                                .and_then(|offsets| offsets.get(topic, *partition)),
                            _ => None,
                        };
                        self.partition(&path, &class, high_watermark)?;
                    }
                }
            } else {
                self.any(&path, found)?;
            }
        }
        Ok(())
    }

    fn partition(&mut self, path: &Path, class: &DirClass, high_watermark: Option<i64>) -> io::Result<()> {
        self.attributes(path);
        let inside = self.list(path)?;
        let files: Vec<&DirEntry> = inside.iter().filter(|found| found.meta.is_file()).collect();
        if matches!(class, DirClass::Partition { topic, .. } if !rules::is_internal(topic)) {
            let is_segment = |found: &DirEntry| found.text().is_some_and(has_batches);
            self.facts.has_records |= files.iter().any(|found| is_segment(found) && found.meta.len() > 0);
        }
        let names: Vec<&str> = files.iter().map(|found| found.text().unwrap_or("")).collect();
        for (found, rule) in files.iter().zip(rules::partition_rules(&names, class, high_watermark)) {
            match found.text() {
                Some(_) => self.file(&path.join(&found.name), &found.meta, rule),
                None => self.any(&path.join(&found.name), found)?,
            }
        }
        for found in inside.iter().filter(|found| !found.meta.is_file()) {
            self.any(&path.join(&found.name), found)?;
        }
        Ok(())
    }

    fn any(&mut self, path: &Path, found: &DirEntry) -> io::Result<()> {
        let kind = found.meta.file_type();
        let of_companion = self.place.of_companion;
        if of_companion && is_left_out(self.place, path, &found.meta) {
            return Ok(());
        }
        let supported = found.text().is_some()
            && if kind.is_symlink() {
                self.link(path)
            } else {
                // A restore would take a filesystem that is mounted here away with the replaced data.
                kind.is_file() || (kind.is_dir() && (!of_companion || found.meta.dev() == self.device))
            };
        if !supported {
            add(&mut self.facts.unsupported, path.to_string_lossy().into_owned());
        } else if kind.is_file() {
            self.file(path, &found.meta, Rule::Copy);
        } else if kind.is_dir() && (of_companion || found.name != FOLDER) {
            self.attributes(path);
            for found in self.list(path)? {
                self.any(&path.join(&found.name), &found)?;
            }
        }
        Ok(())
    }

    /// Whether an archive can hold the symbolic link.
    fn link(&mut self, path: &Path) -> bool {
        let target = match fs::read_link(self.live.join(path)) {
            Ok(target) => target,
            Err(error) => return is_gone(&error),
        };
        match target.to_str() {
            Some(target) if tree::link_stays_inside(target, path.components().count() - 1) => true,
            Some(_) if self.place.of_companion && self.links.len() < MAX_LINKS => {
                self.links.push((path.to_owned(), target));
                true
            }
            _ => false,
        }
    }

    fn file(&mut self, path: &Path, meta: &Metadata, rule: Rule) {
        if rule == Rule::Skip {
            return;
        }
        self.attributes(path);
        // A running Kafka preallocates 10 MiB for each index and releases the rest when it stops.
        let is_index = path
            .extension()
            .is_some_and(|extension| extension == "index" || extension == "timeindex");
        let bytes = if is_index || (self.place.of_companion && meta.len() >= CLONE_FROM) {
            meta.len().min(meta.blocks().saturating_mul(512))
        } else {
            meta.len()
        };
        self.facts.files += 1;
        self.facts.bytes += bytes;
        if matches!(rule, Rule::Copy | Rule::CopyAndWarn) {
            self.facts.copied_bytes += bytes;
        }
        if self.place.of_companion && meta.len() >= CLONE_FROM {
            self.clonable += bytes;
        }
        if self.sample.as_ref().is_none_or(|(_, best)| meta.len() > *best) {
            self.sample = Some((self.live.join(path), meta.len()));
        }
    }

    /// Only what somebody has set counts. Under SELinux every file has a label, which new files get by the policy.
    fn attributes(&mut self, path: &Path) {
        let mut names = [0u8; 1024];
        let is_set = |name: &[u8]| {
            (name.starts_with(b"user.")
                && !name.starts_with(b"user.overlay.")
                && ![super::reuse::VERIFIED, super::origin::RESTORED]
                    .map(str::as_bytes)
                    .contains(&name))
                || name.starts_with(b"system.posix_acl_")
        };
        let has_some = match rustix::fs::llistxattr(self.live.join(path), &mut names[..]) {
            Ok(length) => names[..length].split(|byte| *byte == 0).any(is_set),
            Err(error) => error == rustix::io::Errno::RANGE,
        };
        if has_some {
            add(&mut self.facts.with_attributes, path.to_string_lossy().into_owned());
        }
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        match tree::list(&self.live.join(path)) {
            Err(error) if is_gone(&error) => Ok(Vec::new()),
            listed => listed,
        }
    }
}

fn add(list: &mut Vec<String>, name: String) {
    if list.len() < MAX_LISTED {
        list.push(name);
    }
}

fn nearest_existing(path: &Path) -> &Path {
    path.ancestors().find(|path| path.exists()).unwrap_or(Path::new("/"))
}

fn read_small(path: &Path) -> Option<String> {
    let mut text = String::new();
    kbo_disk::regular::open(path)
        .ok()?
        .take(64 << 20)
        .read_to_string(&mut text)
        .ok()?;
    Some(text)
}

fn probe_name(place: &Place) -> String {
    format!("probe-{}", place.slug)
}

/// Creates the work folder and a hardlink in it, then removes both.
fn probe_link(place: &Place, file: Option<&Path>) -> LinkProbe {
    let root = place.root();
    let probe = root.join(probe_name(place));
    if let Err(error) = work::create_all(&root) {
        return LinkProbe::NoFolder(kbo_core::run::report::chain(&error));
    }
    let Some(file) = file else {
        remove_link(place);
        return LinkProbe::Untried;
    };
    let result = (|| {
        for _ in 0..8 {
            if let Err(Error::Io { source, .. }) = work::create_all(&root) {
                return Err(source);
            }
            match fs::hard_link(file, &probe) {
                // A concurrent probe removed the folder, or an earlier probe was killed: try again.
                Err(error) if error.kind() == io::ErrorKind::NotFound && file.exists() => {}
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => fs::remove_file(&probe)?,
                Ok(()) if renames::is_shared_at(file) && fs::metadata(file)?.ino() != fs::metadata(&probe)?.ino() => {
                    return Err(io::Error::other(renames::RENUMBERS));
                }
                done => return done,
            }
        }
        Err(io::Error::other(
            "the work folder is repeatedly removed by something else",
        ))
    })();
    remove_link(place);
    match result {
        Ok(()) => LinkProbe::Works,
        // Kafka removed the file in the meantime: no result.
        Err(error) if error.kind() == io::ErrorKind::NotFound => LinkProbe::Untried,
        Err(error) => LinkProbe::Fails(error.to_string()),
    }
}

/// Clones a file into one without a name.
fn can_clone(place: &Place, file: &Path) -> bool {
    let clone = linux::unnamed_file(&place.live);
    let files = clone.ok().zip(kbo_disk::regular::open_unlinked(file).ok());
    files.is_some_and(|(clone, file)| linux::clone_file(clone, file).is_ok())
}

/// Removes what a killed probe left behind.
pub(crate) fn remove_probes(place: &Place) {
    let entries = fs::read_dir(place.root()).into_iter().flatten().flatten();
    for probe in entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(PROBE)) {
        fs::remove_dir_all(probe.path()).ok();
    }
    remove_link(place);
}

fn remove_link(place: &Place) {
    fs::remove_file(place.root().join(probe_name(place))).ok();
    place.prune(None);
}
