//! The journals of runs. Each entry is a line of JSON with a checksum, and is synced before the step that it announces.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use kbo_core::ids::{ClusterName, RunId};
use kbo_core::ports::journal::Journal;
use kbo_core::ports::store::StoreError;
use kbo_core::run::journal::{Entry, Head};
use kbo_disk::tree::optional;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::durable::{blocking, create_new, ensure_dir, format, io as failed, remove_file, sync_dir};
use super::layout::Layout;
use super::sealed::{self, Seal};

/// Number of finished journals kept per cluster, for later investigation.
const KEPT: usize = 20;
/// Bytes of a journal. The plan of a restore of topics takes some hundred for each partition.
const LONGEST: u64 = 256 << 20;
pub(super) const EXTENSION: &str = "jsonl";
const DONE: &str = "done";
/// Suffix of a journal that cannot be used for an undo. The file stays until a person removes it.
const REFUSED: &str = "refused";

/// The journal of a run, in a file.
pub(super) struct DirJournal {
    run: RunId,
    lines: Arc<Lines>,
    is_alive: bool,
}

/// Creates the journal of a run.
pub(super) fn begin(layout: &Layout, cluster: &ClusterName, run: &RunId) -> Result<DirJournal, StoreError> {
    layout.ensure()?;
    let folder = layout.journals(cluster);
    ensure_dir(&folder)?;
    let name = format!("{run}.{EXTENSION}");
    let path = folder.join(&name);
    if path.exists() || folder.join(DONE).join(&name).exists() || refused(&path).exists() {
        return Err(StoreError::Taken(run.to_string()));
    }
    let file = create_new(&path)?;
    // Locked for the lifetime of the run, so that nobody takes the run for dead. Whoever checks takes the lock only
    // briefly.
    file.lock().map_err(failed("lock", &path))?;
    sync_dir(&folder)?;
    Ok(DirJournal {
        run: run.clone(),
        lines: Arc::new(Lines::new(path, file)),
        is_alive: true,
    })
}

/// The journals of unfinished runs, oldest first.
pub(super) fn open_all(layout: &Layout, cluster: &ClusterName) -> Result<Vec<DirJournal>, StoreError> {
    layout.check()?;
    let mut open = Vec::new();
    for (run, path) in journals_in(&layout.journals(cluster))? {
        let file = match open_existing(&path) {
            Ok(file) => file,
            // The run has ended since the folder was read.
            Err(StoreError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => return Err(error),
        };
        let is_alive = is_held(&file, &path)?;
        open.push(DirJournal {
            run,
            lines: Arc::new(Lines::new(path, file)),
            is_alive,
        });
    }
    Ok(open)
}

fn open_existing(path: &Path) -> Result<File, StoreError> {
    kbo_disk::regular::open_as(path, OpenOptions::new().read(true).write(true)).map_err(failed("open", path))
}

/// Whether the process that created the journal is alive. The check briefly takes a shared lock, which does not disturb
/// other checks.
fn is_held(file: &File, path: &Path) -> Result<bool, StoreError> {
    match file.try_lock_shared() {
        Ok(()) => file.unlock().map(|()| false).map_err(failed("unlock", path)),
        Err(TryLockError::WouldBlock) => Ok(true),
        Err(TryLockError::Error(error)) => Err(failed("lock", path)(error)),
    }
}

#[async_trait]
impl Journal for DirJournal {
    fn run(&self) -> &RunId {
        &self.run
    }

    fn is_alive(&self) -> bool {
        self.is_alive
    }

    async fn append(&self, entry: &Entry) -> Result<(), StoreError> {
        let line = self.lines.encode(entry)?;
        let lines = Arc::clone(&self.lines);
        blocking(move || lines.append(&line)).await
    }

    async fn entries(&self) -> Result<Vec<Entry>, StoreError> {
        let lines = Arc::clone(&self.lines);
        blocking(move || lines.read()).await
    }

    async fn readable_entries(&self) -> Result<Vec<Entry>, StoreError> {
        let lines = Arc::clone(&self.lines);
        blocking(move || Ok(readable(&lines.text()?).0)).await
    }

    async fn close(&self) -> Result<(), StoreError> {
        let lines = Arc::clone(&self.lines);
        blocking(move || close(&lines.path)).await
    }

    async fn set_aside(&self) -> Result<String, StoreError> {
        let lines = Arc::clone(&self.lines);
        blocking(move || set_aside(&lines.path)).await
    }
}

/// A file of JSON lines to which only complete lines are appended.
struct Lines {
    path: PathBuf,
    file: Mutex<File>,
}

impl Lines {
    fn new(path: PathBuf, file: File) -> Self {
        Self {
            path,
            file: Mutex::new(file),
        }
    }

    fn encode(&self, entry: &impl Serialize) -> Result<Vec<u8>, StoreError> {
        let mut line = sealed::seal_line(entry).map_err(|why| format(&self.path, why))?;
        line.push(b'\n');
        Ok(line)
    }

    /// Appends a line after the last complete one. A partial line, left by a crash or a full disk, is truncated first.
    fn append(&self, line: &[u8]) -> Result<(), StoreError> {
        let file = self.file.lock();
        let whole = whole_length(&file).map_err(failed("read", &self.path))?;
        file.set_len(whole)
            .and_then(|()| file.write_all_at(line, whole))
            .and_then(|()| file.sync_data())
            .map_err(failed("write", &self.path))
    }

    fn text(&self) -> Result<Vec<u8>, StoreError> {
        kbo_disk::regular::read(&self.path, LONGEST).map_err(failed("read", &self.path))
    }

    fn read<T: DeserializeOwned>(&self) -> Result<Vec<T>, StoreError> {
        let text = self.text()?;
        if let Some(why) = of_a_later_kbo(&text) {
            let path = self.path.display().to_string();
            return Err(StoreError::Unsupported { path, why });
        }
        match readable(&text) {
            (entries, None) => Ok(entries),
            (_, Some(why)) => Err(format(&self.path, why)),
        }
    }
}

/// Why a journal is not for this kbo to read. Its first line tells, whatever else there is in it.
fn of_a_later_kbo(text: &[u8]) -> Option<String> {
    let first = text.split(|c| *c == b'\n').next()?;
    sealed::unseal_line::<Head>(first).ok()?.refusal()
}

/// The entries in the text of a journal, up to the first that is damaged, and what is wrong with that.
fn readable<T: DeserializeOwned>(text: &[u8]) -> (Vec<T>, Option<String>) {
    let mut entries = Vec::new();
    let mut lines = text.split_inclusive(|c| *c == b'\n').enumerate().peekable();
    while let Some((index, line)) = lines.next() {
        // The line was never acknowledged, even if it happens to parse.
        if lines.peek().is_none() && is_torn(line) {
            break;
        }
        let line = line.strip_suffix(b"\n").unwrap_or(line);
        match sealed::unseal_line(line) {
            Ok(entry) => entries.push(entry),
            Err(why) => return (entries, Some(format!("line {} is damaged: {why}", index + 1))),
        }
    }
    (entries, None)
}

/// Whether the last line is a partial write: it has no end, or a power failure left zeros in it. A line that lacks
/// nothing but its line feed was changed afterwards.
fn is_torn(line: &[u8]) -> bool {
    let has_end = line.ends_with(b"\n")
        || line
            .split_last()
            .is_some_and(|(_, rest)| sealed::line(rest) == Seal::Whole);
    !has_end || line.windows(2).any(|two| two == [0, 0])
}

/// The length up to the end of the last complete line.
fn whole_length(file: &File) -> io::Result<u64> {
    let length = file.metadata()?.len();
    kbo_disk::regular::check_length(length, LONGEST)?;
    let mut text = vec![0; usize::try_from(length).map_err(io::Error::other)?];
    file.read_exact_at(&mut text, 0)?;
    let last = text.split_inclusive(|c| *c == b'\n').next_back().unwrap_or_default();
    Ok(length - if is_torn(last) { last.len() as u64 } else { 0 })
}

/// Returns what is wrong with a journal. The last line may be incomplete, since the run may still be writing it or may
/// have died.
pub(super) fn finding(path: &Path) -> Option<String> {
    match kbo_disk::regular::read(path, LONGEST) {
        // The run has ended since the folder was read.
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => Some(error.to_string()),
        // Its own kbo can tell.
        Ok(text) if of_a_later_kbo(&text).is_some() => None,
        Ok(text) => readable::<Entry>(&text).1,
    }
}

/// The path of a journal that was set aside.
fn refused(path: &Path) -> PathBuf {
    path.with_extension(format!("{EXTENSION}.{REFUSED}"))
}

/// Moves an unusable journal away from the open ones. Repeating this is harmless.
fn set_aside(path: &Path) -> Result<String, StoreError> {
    let aside = refused(path);
    match fs::rename(path, &aside) {
        Err(error) if error.kind() == io::ErrorKind::NotFound && aside.exists() => {}
        result => result.map_err(failed("set aside", path))?,
    }
    if let Some(folder) = path.parent() {
        sync_dir(folder)?;
    }
    Ok(aside.display().to_string())
}

/// Moves a finished journal to `done/`. Does nothing if it is there already.
fn close(path: &Path) -> Result<(), StoreError> {
    let (Some(folder), Some(name)) = (path.parent(), path.file_name()) else {
        return Err(format(path, "it is not a journal"));
    };
    let done = folder.join(DONE);
    ensure_dir(&done)?;
    match fs::rename(path, done.join(name)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound && done.join(name).exists() => {}
        result => result.map_err(failed("close", path))?,
    }
    sync_dir(folder)?;
    sync_dir(&done)?;
    let ended = journals_in(&done)?;
    for (_, old) in ended.iter().take(ended.len().saturating_sub(KEPT)) {
        remove_file(old)?;
    }
    Ok(())
}

/// The journals in a folder, oldest first.
fn journals_in(folder: &Path) -> Result<Vec<(RunId, PathBuf)>, StoreError> {
    let Some(entries) = optional(fs::read_dir(folder)).map_err(failed("read", folder))? else {
        return Ok(Vec::new());
    };
    let mut found = Vec::new();
    for entry in entries {
        let path = entry.map_err(failed("read", folder))?.path();
        let run = path
            .file_stem()
            .and_then(|stem| stem.to_str())
            .and_then(|stem| stem.parse().ok());
        if let (Some(run), Some(EXTENSION)) = (run, path.extension().and_then(|extension| extension.to_str())) {
            found.push((run, path));
        }
    }
    found.sort();
    Ok(found)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;
    use crate::store::durable::open_or_create;

    fn lines(folder: &Path) -> Lines {
        let path = folder.join("20261122T030000Z.jsonl");
        let file = open_or_create(&path).unwrap();
        Lines::new(path, file)
    }

    fn add(lines: &Lines, entry: &Value) {
        lines.append(&lines.encode(entry).unwrap()).unwrap();
    }

    #[test]
    fn a_damaged_line_in_the_middle_is_an_error_that_names_it() {
        let temp = tempfile::tempdir().unwrap();
        let lines = lines(temp.path());
        fs::write(&lines.path, "{\"step\":1}\n{\"ste\n{\"step\":3}\n").unwrap();
        let error = lines.read::<Value>().unwrap_err().to_string();
        assert!(error.contains("20261122T030000Z.jsonl: line 2 is damaged"), "{error}");
    }

    #[test]
    fn an_entry_after_a_torn_one_stands_on_a_line_of_its_own() {
        for torn in ["{\"step\":2", "{\"step\":2}", "\0\0\0\0", "{\"st\0\0\0\0}\n", "x"] {
            let temp = tempfile::tempdir().unwrap();
            let lines = lines(temp.path());
            add(&lines, &json!({"step": 1}));
            io::Write::write_all(
                &mut OpenOptions::new().append(true).open(&lines.path).unwrap(),
                torn.as_bytes(),
            )
            .unwrap();
            assert_eq!(lines.read::<Value>().unwrap(), [json!({"step": 1})], "{torn:?}");
            add(&lines, &json!({"step": 3}));
            assert_eq!(
                lines.read::<Value>().unwrap(),
                [json!({"step": 1}), json!({"step": 3})],
                "{torn:?}"
            );
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn wherever_a_crash_cuts_the_whole_entries_before_it_remain(
            steps in prop::collection::vec(("[a-zö\n\"]{0,8}", 0u32..1000), 1..6), cut in 0usize..400,
        ) {
            let temp = tempfile::tempdir().unwrap();
            let lines = lines(temp.path());
            let entries: Vec<_> = steps.iter().map(|(text, number)| json!({"text": text, "n": number})).collect();
            let mut ends = vec![0];
            for entry in &entries {
                add(&lines, entry);
                ends.push(fs::metadata(&lines.path).unwrap().len() as usize);
            }
            let cut = cut % (ends[ends.len() - 1] + 1);
            OpenOptions::new().write(true).open(&lines.path).unwrap().set_len(cut as u64).unwrap();
            let whole = ends.iter().filter(|end| **end <= cut).count() - 1;
            prop_assert_eq!(&lines.read::<Value>().unwrap(), &entries[..whole]);
            add(&lines, &json!({"after": true}));
            let after = lines.read::<Value>().unwrap();
            prop_assert_eq!(&after[..whole], &entries[..whole]);
            prop_assert_eq!(&after[whole..], &[json!({"after": true})]);
        }
    }
}
