//! Verifies a backup to the last byte: the folder, the checksums, each archive and each file in it.

use std::collections::{BTreeMap, HashSet};
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::{fs, thread};

use kbo_core::backups::health::{Check, Verdict};
use kbo_core::flaw::Defect;
use kbo_core::ids::BackupId;
use kbo_core::manifest::{ArchiveRecord, Manifest, Sha256};
use kbo_core::ports::store::StoreError;
use kbo_core::ports::whole::{ArchiveVerdict, Depth, VerifyProgress, VerifyReport};
use kbo_core::text::{clip, counted, one_line};
use kbo_disk::error::Error;
use parking_lot::Mutex;

use super::archives::Archives;
use super::document::{self, MANIFEST, PIN, PIN_TEMP, SUMS};
use super::durable::{blocking, io as failed};
use super::health::{HEALTH, HEALTH_TEMP};
use super::layout::BackupFolder;
use super::{DirStore, pins, read_lock};
use crate::format::reader::{self, Entries};
use crate::store::deep;

/// Findings per folder or archive that are reported. Further ones are only counted.
const MOST_FINDINGS: usize = 100;
/// Maximum length of a finding in characters. Names in it may have any length.
const LONGEST_FINDING: usize = 400;
/// Upper limit for `SHA256SUMS`, enough for more nodes than any cluster has.
pub(super) const MAX_SUMS: u64 = 1 << 22;

/// The source of the archives to verify. An error says why an archive is not available.
pub trait ArchiveSource: Sync {
    /// An archive's bytes.
    ///
    /// # Errors
    /// What is found in its place.
    fn archive<'a>(&'a self, archive: &'a ArchiveRecord) -> Result<Box<dyn Read + 'a>, Defect>;

    /// What is recorded to be in it.
    ///
    /// # Errors
    /// Why it could not be checked.
    fn entries<'a>(&'a self, archive: &'a ArchiveRecord) -> Result<Box<Entries<'a>>, Defect>;
}

impl ArchiveSource for Archives {
    fn archive<'a>(&'a self, archive: &'a ArchiveRecord) -> Result<Box<dyn Read + 'a>, Defect> {
        Ok(Box::new(self.file(archive)?))
    }

    fn entries<'a>(&'a self, archive: &'a ArchiveRecord) -> Result<Box<Entries<'a>>, Defect> {
        Archives::entries(self, archive)
    }
}

/// Verifies the archives of a backup that is not in a folder. It blocks, and ends early once `cancelled` is true.
pub fn verify_held(
    held: &dyn ArchiveSource,
    manifest: &Manifest,
    depth: Depth,
    progress: &VerifyProgress,
    cancelled: &AtomicBool,
) -> VerifyReport {
    let mut report = verify_archives(held, manifest, depth, progress, cancelled);
    report.findings = bounded(report.findings);
    report
}

/// Verifies a backup, several archives at once. Dropping the future cancels it.
///
/// # Errors
/// Fails if the backup is missing or its manifest is unusable. All other damage is in the report.
pub async fn verify_backup(
    store: &DirStore,
    id: &BackupId,
    progress: VerifyProgress,
) -> Result<VerifyReport, StoreError> {
    verify(store, id, Depth::Bytes, progress).await
}

/// Like [`verify_backup`], and also checks the content of Kafka's files. Segments, indexes and checkpoints must match,
/// and so must the replicas of a partition below the high watermark. Damaged archives are skipped in this check.
///
/// # Errors
/// As for [`verify_backup`].
pub async fn verify_deep(
    store: &DirStore,
    id: &BackupId,
    progress: VerifyProgress,
) -> Result<VerifyReport, StoreError> {
    verify(store, id, Depth::Records, progress).await
}

pub(super) async fn verify(
    store: &DirStore,
    id: &BackupId,
    depth: Depth,
    progress: VerifyProgress,
) -> Result<VerifyReport, StoreError> {
    let cancel = CancelOnDrop::default();
    let (layout, id, cancelled) = (store.layout.clone(), id.clone(), Arc::clone(&cancel.0));
    blocking(move || {
        // Protects the backup from removal while it is read.
        let reading = read_lock::hold(&layout, &id)?;
        let mut report = VerifyReport {
            id: id.clone(),
            findings: vec![],
            archives: vec![],
            verdicts: vec![],
        };
        verify_folder(&reading.found, depth, &mut report, &progress, &cancelled)?;
        // Somebody may have copied the backup into pinned/ instead of moving it.
        for twin in layout.scan()?.into_iter().filter(|found| found.id == id) {
            if twin.dir != reading.found.dir && twin.is_committed()? {
                verify_folder(&twin, depth, &mut report, &progress, &cancelled)?;
            }
        }
        // A fault of one folder stands, whatever the other one has passed.
        report.verdicts.sort_by_key(|verdict| verdict.finding.is_some());
        Ok(report)
    })
    .await
}

/// Verifies one folder of a backup and adds the findings to the report.
fn verify_folder(
    found: &BackupFolder,
    depth: Depth,
    report: &mut VerifyReport,
    progress: &VerifyProgress,
    cancelled: &AtomicBool,
) -> Result<(), StoreError> {
    let dir = &found.dir;
    let (manifest, sha256) = document::read_whatever_sums_say(dir, &found.id)?;
    let mut findings = folder_findings(found, &manifest)?;
    findings.extend(sums_findings(dir, &manifest, sha256));
    let archives = Archives::open(dir, &manifest)?;
    let read = verify_archives(&archives, &manifest, depth, progress, cancelled);
    findings.extend(read.findings);
    report.findings.extend(bounded(findings));
    report.archives.extend(read.archives);
    report.verdicts.extend(read.verdicts);
    Ok(())
}

/// Limits the number and the length of findings, and counts the rest.
pub(super) fn bounded(findings: Vec<String>) -> Vec<String> {
    let more = findings.len().saturating_sub(MOST_FINDINGS);
    let clipped = findings.iter().take(MOST_FINDINGS);
    let mut findings: Vec<String> = clipped
        .map(|finding| clip(&one_line(finding), LONGEST_FINDING).into_owned())
        .collect();
    if more > 0 {
        findings.push(format!("and {}", counted(more, "more finding")));
    }
    findings
}

#[derive(Default)]
struct CancelOnDrop(Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Finds files that do not belong to the backup, a damaged pin, and a folder of the wrong kind.
fn folder_findings(found: &BackupFolder, manifest: &Manifest) -> Result<Vec<String>, StoreError> {
    let dir = &found.dir;
    let mut findings = Vec::new();
    let archives: HashSet<&str> = manifest.archives.iter().map(|archive| archive.name.as_str()).collect();
    for entry in fs::read_dir(dir).map_err(failed("read", dir))? {
        let name = entry.map_err(failed("read", dir))?.file_name();
        let name = name.to_string_lossy();
        let is_stores = [MANIFEST, SUMS, PIN, PIN_TEMP, HEALTH, HEALTH_TEMP].contains(&name.as_ref());
        if !is_stores && !archives.contains(name.as_ref()) {
            findings.push(format!("`{name}` does not belong to the backup"));
        }
    }
    findings.sort();
    if let Err(why) = pins::open_pin(dir) {
        findings.push(format!("{PIN} is damaged: {why}; `kbo pin --reason TEXT` replaces it"));
    }
    if manifest.kind != found.kind {
        findings.push(format!(
            "the manifest says that this is a {} backup, but it is in the folder for {}",
            manifest.kind, found.kind
        ));
    }
    Ok(findings)
}

/// Compares `SHA256SUMS` with the manifest. `sha256` is the hash of the manifest file.
pub(super) fn sums_findings(dir: &Path, manifest: &Manifest, sha256: Sha256) -> Vec<String> {
    let mut text = String::new();
    let read =
        kbo_disk::regular::open(&dir.join(SUMS)).and_then(|file| file.take(MAX_SUMS + 1).read_to_string(&mut text));
    match read {
        Ok(length) if length as u64 > MAX_SUMS => vec![format!("{SUMS} is larger than {MAX_SUMS} bytes")],
        Ok(_) => compare_sums(&text, manifest, sha256),
        Err(error) => vec![format!("{SUMS} cannot be read: {error}")],
    }
}

/// Compares the text of a `SHA256SUMS` with the manifest. `sha256` is the hash of the manifest file.
pub(super) fn compare_sums(text: &str, manifest: &Manifest, sha256: Sha256) -> Vec<String> {
    let mut findings = Vec::new();
    let mut sums = BTreeMap::new();
    for line in text.split_terminator('\n') {
        // Split strictly at line feeds: `sha256sum -c` takes a carriage return as part of the name.
        match line.split_once("  ") {
            Some((sum, name)) => {
                if sums.insert(name, sum).is_some() {
                    findings.push(format!("{SUMS} names `{name}` twice"));
                }
            }
            None => findings.push(format!("{SUMS} has an invalid line: `{}`", clip(line, 80))),
        }
    }
    match sums.remove(MANIFEST) {
        Some(sum) if sum == sha256.to_string() => {}
        Some(_) => findings.push(format!(
            "{MANIFEST} does not match {SUMS}: it was changed or is damaged"
        )),
        // Older backups do not list the manifest there. Since it is listed, manifests also have the `damage` field.
        None if manifest.damage.is_none() => {}
        None => findings.push(format!("{SUMS} has no entry for `{MANIFEST}`")),
    }
    if !text.is_empty() && !text.ends_with('\n') {
        findings.push(format!("the last line of {SUMS} is truncated"));
    }
    for archive in &manifest.archives {
        match sums.remove(archive.name.as_str()) {
            Some(sum) if sum == archive.sha256.to_string() => {}
            Some(_) => findings.push(format!("{SUMS} and the manifest disagree about `{}`", archive.name)),
            None => findings.push(format!("{SUMS} has no entry for `{}`", archive.name)),
        }
    }
    findings.extend(
        sums.keys()
            .map(|name| format!("{SUMS} has an entry for `{name}`, but the manifest has none")),
    );
    findings
}

/// Verifies as many archives at once as there are processors, since the work is all decompressing and hashing. The
/// report's own findings are the differences between replicas.
fn verify_archives(
    files: &dyn ArchiveSource,
    manifest: &Manifest,
    depth: Depth,
    progress: &VerifyProgress,
    cancelled: &AtomicBool,
) -> VerifyReport {
    let archives = &manifest.archives;
    let next = AtomicUsize::new(0);
    let verdicts = Mutex::new(BTreeMap::new());
    let work = || {
        while let Some((index, archive)) =
            Some(next.fetch_add(1, Ordering::Relaxed)).and_then(|i| Some((i, archives.get(i)?)))
        {
            let is_deep = depth == Depth::Records && manifest.log_archives().contains(&archive);
            let mut walk = is_deep.then(|| deep::Walk::new(archive, manifest));
            let is_sorted = !manifest.is_capture();
            let mut findings = verify_archive(files, archive, is_sorted, walk.as_mut(), progress, cancelled);
            // The files of a damaged archive are not worth checking.
            let is_whole = findings.is_empty();
            let walked = walk.filter(|_| is_whole).map(deep::Walk::finish).unwrap_or_default();
            findings.extend(bounded(walked.findings));
            let verdict = ArchiveVerdict {
                name: archive.name.clone(),
                ok: findings.is_empty(),
                findings,
            };
            verdicts.lock().insert(index, ((verdict, is_whole), walked.replicas));
        }
    };
    let workers = thread::available_parallelism()
        .map_or(1, usize::from)
        .min(archives.len());
    thread::scope(|scope| {
        for _ in 1..workers {
            scope.spawn(work);
        }
        work();
    });
    let verdicts = verdicts.into_inner();
    let (read, replicas): (Vec<_>, Vec<_>) = verdicts.into_values().unzip();
    let nodes = archives.iter().map(|archive| &archive.node);
    let differences = deep::differing(nodes.zip(replicas));
    VerifyReport {
        id: manifest.id.clone(),
        verdicts: judged(&read, &differences, depth),
        findings: differences,
        archives: read.into_iter().map(|(verdict, _)| verdict).collect(),
    }
}

/// The verdicts on a backup, by the result of each archive and whether its bytes are whole.
fn judged(read: &[(ArchiveVerdict, bool)], differences: &[String], depth: Depth) -> Vec<Verdict> {
    let findings = |of_whole: bool| {
        let archives = read.iter().filter(|(_, is_whole)| *is_whole == of_whole);
        Vec::from_iter(archives.flat_map(|(archive, _)| archive.named_findings()))
    };
    let (damage, flaws) = (findings(false), [findings(true), differences.to_vec()].concat());
    let mut verdicts = vec![Verdict::of(Check::Bytes, "verify", &damage)];
    // With a damaged archive, only a part of the content was compared.
    if depth == Depth::Records && damage.is_empty() {
        verdicts.push(Verdict::of(Check::Records, "verify --deep", &flaws));
    }
    verdicts
}

fn verify_archive(
    files: &dyn ArchiveSource,
    archive: &ArchiveRecord,
    is_sorted: bool,
    walk: Option<&mut deep::Walk<'_>>,
    progress: &VerifyProgress,
    cancelled: &AtomicBool,
) -> Vec<String> {
    let file = match files.archive(archive) {
        Ok(file) => file,
        Err(why) => return vec![why.0],
    };
    let mut source = Watched {
        file,
        done: 0,
        archive,
        progress,
    };
    let cancel = || cancelled.load(Ordering::Relaxed);
    let read = match files.entries(archive) {
        Ok(mut entries) => {
            let handler = walk.map(|walk| walk as _);
            reader::verify_archive_with(
                handler,
                is_sorted,
                archive,
                &mut *entries,
                &mut source,
                &|_| {},
                &cancel,
            )
        }
        Err(unlisted) => {
            let alone = reader::verify_alone(archive, &mut source, &cancel);
            return std::iter::once(unlisted.0).chain(alone.err().map(said)).collect();
        }
    };
    match read {
        Ok(findings) => bounded(findings.iter().map(reader::Finding::to_string).collect()),
        Err(error) => vec![said(error)],
    }
}

/// An unreadable archive is reported as damage, not as a failure of the verification.
fn said(error: Error) -> String {
    match error {
        Error::Stream { source, .. } => format!("the archive cannot be read: {source}"),
        error => error.to_string(),
    }
}

/// Reads an archive and reports progress.
struct Watched<'a> {
    file: Box<dyn Read + 'a>,
    done: u64,
    archive: &'a ArchiveRecord,
    progress: &'a VerifyProgress,
}

impl Read for Watched<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read(buffer)?;
        self.done += read as u64;
        (self.progress)(&self.archive.name, self.done, self.archive.size);
        Ok(read)
    }
}
