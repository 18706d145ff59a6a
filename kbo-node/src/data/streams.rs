//! The local state of Kafka Streams applications, ksqlDB's queries among them.
//!
//! Each has a directory in its `state.dir`, whose stores are a cache of changelog topics. Streams trusts them even if they are ahead of
//! those topics. So a restore swaps the directory for an empty one, which is then undone, kept or removed like any other replaced data.
//!
//! Such a directory is recognised by its process file, or by the folders of its tasks. The container's own filesystem and each writable
//! mount are searched from the top, up to a limit. A restore warns if a search gave up and a changelog topic is left without known state.

use std::collections::{BTreeSet, VecDeque};
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::slice::from_ref;

use kbo_core::ids::RunId;
use kbo_core::inventory::DirSpec;
use kbo_core::ports::node::{CleanReport, CleanRequest, SwapOutcome};
use kbo_core::restore::streams::StreamsState;
use kbo_disk::error::{At, Error};
use kbo_disk::regular;
use kbo_kafka::files::lock;

use super::stage_marker::Marker;
use super::work::{FOLDER, Place};
use super::{clean, copy, previous_data, previous_name, stage, swap};

/// Since 2.8, Streams writes this file into the directory of every application that has a store on disk.
const PROCESS: &str = "kafka-streams-process-metadata";

/// How many directories a search opens, and how many entries it reads. A volume may have millions, and a `state.dir` is near its top.
const MOST: (usize, usize) = (50_000, 1_000_000);
/// Large folders of tools.
const SKIPPED: [&str; 6] = ["node_modules", ".git", ".m2", ".gradle", ".cache", "site-packages"];

/// The directories of applications below `root`, also those of which only replaced data are left, and whether the search came to its end.
pub fn find(root: &Path) -> (BTreeSet<PathBuf>, bool) {
    find_within(root, MOST)
}

fn find_within(root: &Path, (mut dirs_left, mut entries_left): (usize, usize)) -> (BTreeSet<PathBuf>, bool) {
    let device = |dir: &Path| fs::symlink_metadata(dir).map(|meta| meta.dev()).ok();
    let (mut found, mut left) = (BTreeSet::new(), VecDeque::from([root.to_owned()]));
    let own = device(root);
    while let Some(dir) = left.pop_front() {
        let name = dir.file_name().unwrap_or_default().to_string_lossy();
        if dir != root && name == FOLDER {
            let of_runs = subdirs(&dir).flat_map(|run| subdirs(&run));
            let staged = of_runs.filter(|work| is_state(&work.join("stage")));
            found.extend(staged.filter_map(|work| Some(dir.with_file_name(name_of(&work)?.strip_prefix("d-")?))));
        } else if let Some(live) = previous_name::live_name(&name).filter(|_| dir != root) {
            found.extend(is_state(&dir).then(|| dir.with_file_name(live)));
        } else if dir.join(PROCESS).is_file() {
            found.insert(dir);
        } else if !SKIPPED.contains(&&*name) && device(&dir) == own {
            let entries = fs::read_dir(&dir).into_iter().flatten().flatten().take(entries_left);
            let entries = entries.inspect(|_| entries_left -= 1);
            let below = Vec::from_iter(entries.filter_map(as_dir).take(dirs_left));
            if below.iter().any(|dir| is_used_task(dir)) {
                found.insert(dir);
            } else {
                dirs_left -= below.len();
                left.extend(below);
            }
        }
    }
    (found, dirs_left > 0 && entries_left > 0)
}

/// Whether an application has its state in this directory.
pub fn is_state(dir: &Path) -> bool {
    dir.join(PROCESS).is_file() || subdirs(dir).any(|dir| is_used_task(&dir))
}

fn is_task(dir: &Path) -> bool {
    let numbers = name_of(dir).and_then(|name| name.split_once('_'));
    numbers.is_some_and(|(one, two)| [one, two].iter().all(|number| number.parse::<u32>().is_ok()))
}

fn is_used_task(dir: &Path) -> bool {
    is_task(dir) && (dir.join(".checkpoint").is_file() || dir.join("rocksdb").is_dir())
}

/// What an application has in its directory. It creates and removes a folder beside that, to see whether a swap will work.
pub fn describe(spec: &DirSpec) -> StreamsState {
    let text =
        |path: PathBuf, most| String::from_utf8_lossy(&regular::read(&path, most).unwrap_or_default()).into_owned();
    let mut state = StreamsState::new(spec.label.clone(), BTreeSet::new());
    for task in subdirs(&spec.path).filter(|dir| is_task(dir)) {
        // Stores of windows and sessions are beside the folder of the others.
        let stores = subdirs(&task.join("rocksdb")).chain(subdirs(&task).filter(|dir| !dir.ends_with("rocksdb")));
        state
            .stores
            .extend(stores.filter_map(|store| Some(name_of(&store)?.to_owned())));
        let checkpoint = text(task.join(".checkpoint"), 1 << 20);
        let topics = checkpoint
            .lines()
            .filter_map(|line| Some(line.split_once(' ')?.0.to_owned()));
        state.checkpointed.extend(topics);
    }
    state.process = text(spec.path.join(PROCESS), 200);
    if let (Ok(meta), "") = (fs::metadata(&spec.path), &*state.process) {
        state.process = format!("{}:{}", meta.dev(), meta.ino());
    }
    let probed = probe(spec).inspect_err(|error| tracing::info!(dir = spec.label, %error, "it cannot be set aside"));
    state.is_unreached = probed.is_err();
    state
}

/// The swap comes when Kafka is down, and its failure would undo the restore.
fn probe(spec: &DirSpec) -> Result<(), Error> {
    let place = Place::of(spec)?;
    let (live, user) = (
        fs::metadata(&place.live).at("access", &place.live)?,
        rustix::process::geteuid(),
    );
    if !user.is_root() && user.as_raw() != live.uid() {
        return Err(Error::state("it belongs to another user"));
    }
    swap::probe(&place).map(drop)
}

/// Swaps an application's directory for the one that run `previous_of` has replaced, or else for one without stores.
///
/// # Errors
/// Fails if it cannot be renamed.
pub fn set_aside(run: &RunId, previous_of: Option<&RunId>, spec: &DirSpec) -> Result<SwapOutcome, Error> {
    let (_turn, place) = (turn(spec), Place::of(spec)?);
    if Marker::read(&place, run)?.is_none() {
        // The companion is down, so this is the state of another program that shares its volume.
        if lock::is_held(&place.live)? {
            tracing::warn!(dir = spec.label, "another process uses this Streams state, so it stays");
            return Ok(SwapOutcome::AlreadySwapped);
        }
        match previous_of.filter(|of| previous_data::found(&place, of).is_some()) {
            Some(of) => previous_data::stage(run, of, from_ref(spec))?,
            None if is_state(&place.live) => stage_empty(run, spec, &place)?,
            None => return Ok(SwapOutcome::AlreadySwapped),
        }
    }
    swap::swap(run, from_ref(spec))
}

/// The application keeps its process id. Its transactional ids contain that, so it can end the transactions that a backup has left open.
fn stage_empty(run: &RunId, spec: &DirSpec, place: &Place) -> Result<(), Error> {
    let process = place.live.join(PROCESS);
    let id = fs::symlink_metadata(&process).ok();
    let owner = fs::metadata(&place.live).at("access", &place.live)?;
    let owner = id.as_ref().unwrap_or(&owner);
    for dir in stage::fresh(run, from_ref(spec), (owner.uid(), owner.gid()))? {
        if let Some(meta) = &id {
            copy::file(&process, &dir.join(PROCESS), meta)?;
        }
    }
    Marker::declare(place, run, &spec.label, None)
}

/// Reverts [`set_aside`].
///
/// # Errors
/// Fails if the directory cannot be renamed.
pub fn put_back(run: &RunId, spec: &DirSpec) -> Result<SwapOutcome, Error> {
    let _turn = turn(spec);
    if let Some(former) = follow(run, spec)? {
        let live = Place::of(spec)?.live;
        return fs::rename(former, &live)
            .at("swap", &live)
            .map(|()| SwapOutcome::Swapped);
    }
    swap::swap_back(run, from_ref(spec))
}

/// [`clean::remove`] for an application's directory.
///
/// # Errors
/// As there.
pub fn clean(spec: &DirSpec, request: &CleanRequest) -> Result<CleanReport, Error> {
    let _turn = turn(spec);
    for run in Place::of(spec)?.runs()? {
        follow(&run, spec)?;
    }
    clean::remove(from_ref(spec), request)
}

/// Applications remove their directory at their start, and make another. That one counts as the staged one then. Returns the path of
/// the replaced state if there is no other yet.
fn follow(run: &RunId, spec: &DirSpec) -> Result<Option<PathBuf>, Error> {
    let place = Place::of(spec)?;
    let Some(marker) = Marker::read(&place, run)?.filter(|marker| !marker.goes_by_entries(&place)) else {
        return Ok(None);
    };
    let former = marker.stands(&place);
    match (fs::symlink_metadata(&former), fs::symlink_metadata(&place.live)) {
        (Ok(aside), Ok(live)) if !marker.is(&aside) && !marker.is(&live) => {
            let ino = live.ino();
            Marker { ino, ..marker }.write(&place).map(|()| None)
        }
        (Ok(aside), Err(_)) if !marker.is(&aside) => Ok(Some(former)),
        _ => Ok(None),
    }
}

/// The agents of two companions that share a volume find the same directories. The second finds the work done.
fn turn(spec: &DirSpec) -> Option<File> {
    File::open(spec.path.parent()?)
        .ok()
        .filter(|parent| parent.lock().is_ok())
}

fn subdirs(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.take(MOST.0).filter_map(as_dir)
}

/// Links are not followed: they lead elsewhere in the container than here.
fn as_dir(entry: fs::DirEntry) -> Option<PathBuf> {
    entry.file_type().ok()?.is_dir().then(|| entry.path())
}

fn name_of(path: &Path) -> Option<&str> {
    path.file_name()?.to_str()
}

#[cfg(test)]
mod tests {
    use kbo_core::inventory::Dataset;

    use super::*;

    const FIRST: &str = "20260101T000000Z";
    const SECOND: &str = "20260102T000000Z";

    #[test]
    fn state_without_a_process_id_is_found_and_a_search_says_when_it_gives_up() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().canonicalize().unwrap().join("a/b/app");
        for dir in ["a/b/app/0_0/rocksdb/counts", "reports/2026_12"] {
            fs::create_dir_all(root.path().join(dir)).unwrap();
        }
        let root = root.path().canonicalize().unwrap();
        assert_eq!(find(&root), ([path.clone()].into(), true));
        assert_eq!(find_within(&root, (2, 100)), ([].into(), false));
        assert_eq!(find_within(&root, (100, 2)), ([].into(), false));
        let (spec, run) = (spec_of(&path), FIRST.parse().unwrap());
        assert_eq!(set_aside(&run, None, &spec).unwrap(), SwapOutcome::Swapped);
        assert!(!is_state(&path) && find(&root).0.contains(&path));
        put_back(&run, &spec).unwrap();
        assert!(is_state(&path));
    }

    fn spec_of(path: &Path) -> DirSpec {
        DirSpec {
            dataset: Dataset::Data,
            label: "/tmp/kafka-streams/app".to_owned(),
            path: path.to_owned(),
            name: None,
            of_companion: true,
        }
    }

    #[test]
    fn state_is_set_aside_kept_found_without_its_directory_and_brought_back() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().canonicalize().unwrap().join("tmp/kafka-streams/app");
        for store in [
            "0_0/rocksdb/counts",
            "0_0/windows",
            "1_0/rocksdb/table",
            "global/rocksdb/all",
        ] {
            fs::create_dir_all(path.join(store)).unwrap();
        }
        fs::write(path.join("1_0/.checkpoint"), "0\n1\nsource 0 7\n").unwrap();
        fs::write(path.join(PROCESS), "id").unwrap();
        let spec = spec_of(&path);
        let is_found = || find(&root.path().canonicalize().unwrap()) == ([path.clone()].into(), true);
        let has_stores = || Vec::from_iter(describe(&spec).stores) == ["counts", "table", "windows"];
        assert!(is_found() && has_stores() && !describe(&spec).is_unreached);
        assert_eq!(Vec::from_iter(describe(&spec).checkpointed), ["source"]);

        let [first, second] = [FIRST, SECOND].map(|run| run.parse::<RunId>().unwrap());
        assert_eq!(set_aside(&first, None, &spec).unwrap(), SwapOutcome::Swapped);
        assert_eq!(set_aside(&first, None, &spec).unwrap(), SwapOutcome::AlreadySwapped);
        assert!(is_found() && describe(&spec).stores.is_empty());
        assert_eq!(fs::read(path.join(PROCESS)).unwrap(), b"id");
        // As `KafkaStreams.cleanUp` does. The new directory is made first, so that it has another inode.
        fs::create_dir(root.path().join("new")).unwrap();
        fs::remove_dir_all(&path).unwrap();
        fs::rename(root.path().join("new"), &path).unwrap();
        put_back(&first, &spec).unwrap();
        assert!(has_stores());

        set_aside(&first, None, &spec).unwrap();
        // ksqlDB removes the directory of a query that it does not know.
        fs::remove_dir_all(&path).unwrap();
        assert!(is_found());
        clean(&spec, &CleanRequest::RunKeepingPrevious(first.clone())).unwrap();
        assert!(is_found());
        set_aside(&second, Some(&first), &spec).unwrap();
        clean(&spec, &CleanRequest::Run(second)).unwrap();
        assert!(has_stores());
        assert_eq!(fs::read_dir(path.parent().unwrap()).unwrap().count(), 1);
    }
}
