//! Snapshots: capture the files of a directory at one moment, in the time that hardlinks and small copies take.
//!
//! A snapshot is in the directory's work folder. `snapshot/links/<n>` are hardlinks to files that Kafka does not change
//! in place. `snapshot/pack-<n>` contain copies of everything else, concatenated. `snapshot/index.jsonl` is written last.
//! A companion's files are never linked: see [`Mirror`].

mod capture;
mod completeness;
mod fence;
pub(crate) mod index;
mod mirror;
mod pack;
pub mod rescue;
mod sorter;

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{fs, io};

pub(crate) use capture::CLONE_FROM;
pub(crate) use completeness::metadata_in;
pub use completeness::{Whole, prove_whole};
pub use fence::Fence;
use kbo_core::ids::RunId;
use kbo_core::inventory::{Dataset, DirSpec};
use kbo_core::ports::node::SnapshotReport;
use kbo_disk::error::{At, Error};
use kbo_disk::tree;
use kbo_disk::tree::DirEntry;
use kbo_kafka::files::checkpoint::Offsets;
use kbo_kafka::files::lock::DirLock;
use kbo_kafka::files::rules;
use kbo_kafka::files::rules::DirClass;
pub use mirror::Mirror;
pub(crate) use mirror::is_left_out;
use parking_lot::Mutex;

use self::capture::Collector;
use self::index::Layout;
use self::sorter::Sorter;
use super::work;
use super::work::Place;

/// Number of directories per worker thread.
const DIRS_PER_WORKER: usize = 32;

/// Takes snapshots of the directories into the run's work folders. Kafka must be stopped for data directories, and its
/// lock is held meanwhile; configuration may be in use. An earlier snapshot of the same run is replaced.
///
/// # Errors
/// [`Error::State`] if a directory is missing, contains something that an archive cannot, or is locked by a running
/// Kafka. After an error, only an earlier snapshot exists.
pub fn take(run: &RunId, dirs: &[DirSpec]) -> Result<SnapshotReport, Error> {
    if dirs.iter().any(|dir| dir.of_companion) {
        let mut mirror = Mirror::new(run, dirs)?;
        mirror.take(None)?;
        return mirror.keep();
    }
    work::check_apart(dirs)?;
    let mut total = Collector::empty_report();
    // Lock every log dir first and keep the locks to the end, so that no broker can start in between.
    let mut locks = Vec::new();
    let mut places = Vec::new();
    for spec in dirs {
        let place = existing_place(spec)?;
        if spec.dataset == Dataset::Data {
            match DirLock::take(&place.live)? {
                Some(lock) => locks.push(lock),
                None => total
                    .warnings
                    .push(format!("{}: a start of Kafka could not be prevented", spec.label)),
            }
        }
        places.push(place);
    }
    let mut begun = Vec::new();
    let taken = dirs.iter().zip(&places).try_for_each(|(spec, place)| {
        let layout = Layout::new(&place.folder(run));
        layout.set_aside()?;
        begun.push(layout);
        take_one(run, spec, place).map(|report| merge(&mut total, report))
    });
    for layout in begun {
        if taken.is_ok() {
            layout.drop_earlier();
        } else {
            layout.give_up();
        }
    }
    taken.map(|()| total)
}

fn existing_place(spec: &DirSpec) -> Result<Place, Error> {
    let place = Some(Place::of(spec)?).filter(|place| place.live.is_dir());
    place.ok_or_else(|| Error::state(format!("{} does not exist or is not a directory", spec.label)))
}

fn take_one(run: &RunId, spec: &DirSpec, place: &Place) -> Result<SnapshotReport, Error> {
    let layout = Layout::create(&place.create(run)?)?;
    let (entries, mut report) = capture_all(spec, &place.live, &layout)?;
    report.bytes = vec![(spec.dataset, entries.bytes)];
    work::sync_dir(&layout.links())?;
    index::write(&layout, run, spec.dataset, &spec.label, entries)?;
    place.sync(run)?;
    Ok(report)
}

/// A directory in a log dir, and how to capture it.
struct Job<'a> {
    found: &'a DirEntry,
    class: Option<DirClass>,
    high_watermark: Option<i64>,
}

fn capture_all(spec: &DirSpec, live: &Path, layout: &Layout) -> Result<(Sorter, SnapshotReport), Error> {
    let mut first = Collector::new(live, layout, spec.dataset, 0);
    let root = fs::metadata(live).at("access", live)?;
    first.dir("", &root);
    let found = tree::list(live).at("read", live)?;
    let high_watermarks = match spec.dataset {
        // After an unclean stop, the next start recovers segments and indexes in place, whatever the checkpoint says.
        // Without a known high watermark, whole partitions are copied.
        Dataset::Data if found.iter().any(|entry| entry.text() == Some(rules::CLEAN_SHUTDOWN)) => {
            read_high_watermarks(live, &mut first.report.warnings)?
        }
        Dataset::Data | Dataset::Config | Dataset::StreamsState => None,
    };
    let is_loaded = found
        .iter()
        .filter_map(DirEntry::text)
        .any(|name| name == rules::CLEAN_SHUTDOWN || matches!(rules::dir_class(name), DirClass::Partition { .. }));
    let mut jobs = Vec::new();
    for found in &found {
        let class = match (spec.dataset, found.text()) {
            (Dataset::Data, Some(name)) if found.meta.is_file() => {
                first.file(name, &found.meta, rules::top_level(name), None)?;
                continue;
            }
            (Dataset::Data, Some(name)) if found.meta.is_dir() => Some(rules::dir_class(name)),
            _ => None,
        };
        let high_watermark = match &class {
            Some(DirClass::Skipped | DirClass::PassedOver) => continue,
            // Only brokers read the whole log dir. A controller reads its own log only.
            Some(DirClass::Unknown) if !is_loaded => {
                if found.name != work::LOST_AND_FOUND {
                    let path = live.join(&found.name);
                    let warning = format!("{} does not belong to Kafka and was left out", path.display());
                    first.report.warnings.push(warning);
                }
                continue;
            }
            Some(DirClass::Unknown) => {
                return Err(Error::State {
                    what: format!("{} does not belong to Kafka", live.join(&found.name).display()),
                    hint: Some("Kafka would refuse to start with it: move it out of the log dir"),
                });
            }
            Some(DirClass::Partition { topic, partition }) => high_watermarks
                .as_ref()
                .and_then(|offsets| offsets.get(topic, *partition)),
            Some(DirClass::Metadata) | None => None,
        };
        jobs.push(Job {
            found,
            class,
            high_watermark,
        });
    }
    share(&jobs, first, layout, |worker| {
        Collector::new(live, layout, spec.dataset, worker)
    })
}

/// Shares the jobs between `first`, on this thread, and as many other workers as are worth it.
fn share<'a>(
    jobs: &[Job<'_>],
    first: Collector<'a>,
    layout: &Layout,
    other: impl Fn(usize) -> Collector<'a>,
) -> Result<(Sorter, SnapshotReport), Error> {
    let next = AtomicUsize::new(0);
    let entries = Mutex::new(Sorter::new(&layout.folder));
    let hand_over = |more| entries.lock().extend(more);
    let work = |mut collector: Collector<'_>| -> Result<SnapshotReport, Error> {
        while let Some(job) = jobs.get(next.fetch_add(1, Ordering::Relaxed)) {
            let path = collector.child("", job.found)?;
            match &job.class {
                Some(class) => collector.partition(job.found, &path, class, job.high_watermark)?,
                None => collector.any(job.found, &path)?,
            }
            hand_over(std::mem::take(&mut collector.entries))?;
        }
        let (rest, report) = collector.finish()?;
        hand_over(rest).map(|()| report)
    };
    let workers = std::thread::available_parallelism()
        .map_or(1, usize::from)
        .min(4)
        .min(jobs.len() / DIRS_PER_WORKER);
    let results: Vec<_> = std::thread::scope(|scope| {
        let others: Vec<_> = (1..workers)
            .map(other)
            .map(|collector| scope.spawn(move || work(collector)))
            .collect();
        let mut results = vec![work(first)];
        for other in others {
            results.push(other.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        }
        results
    });
    let mut total = Collector::empty_report();
    for result in results {
        merge(&mut total, result?);
    }
    Ok((entries.into_inner(), total))
}

fn read_high_watermarks(live: &Path, warnings: &mut Vec<String>) -> Result<Option<Offsets>, Error> {
    let path = live.join(rules::HIGH_WATERMARKS);
    let text = match kbo_disk::regular::read_to_string(&path, 64 << 20) {
        // A broker that has never had a partition leaves it empty.
        Ok(text) if text.is_empty() => return Ok(None),
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) if error.kind() == io::ErrorKind::InvalidData => String::new(),
        Err(error) => return Err(error).at("read", &path),
    };
    match Offsets::parse(&text) {
        Ok(offsets) => Ok(Some(offsets)),
        Err(error) => {
            warnings.push(format!("{}: {error}; whole partitions were copied", path.display()));
            Ok(None)
        }
    }
}

/// Adds the report of other directories of the same node to `total`.
pub fn merge(total: &mut SnapshotReport, report: SnapshotReport) {
    total.linked_files += report.linked_files;
    total.linked_bytes += report.linked_bytes;
    total.copied_files += report.copied_files;
    total.copied_bytes += report.copied_bytes;
    total.replication = total.replication.take().or(report.replication);
    total.compacting.extend(report.compacting);
    for warning in report.warnings {
        if !total.warnings.contains(&warning) {
            total.warnings.push(warning);
        }
    }
    for (dataset, bytes) in report.bytes {
        match total.bytes.iter_mut().find(|(known, _)| *known == dataset) {
            Some((_, sum)) => *sum += bytes,
            None => total.bytes.push((dataset, bytes)),
        }
    }
}
