//! Frees the disk space of the topics that are deleted in a branch. Kafka renames their folders, and leaves the rest to a task that it
//! starts together with retention, which is never.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::{Duration, UNIX_EPOCH};

use rustix::fs::{Mode, OFlags};

const INTERVAL: Duration = Duration::from_secs(3);

/// Sweeps a log dir until the result is dropped. Requests that still read a deleted partition have `delay` to end.
pub(crate) fn keep_sweeping(log_dir: PathBuf, delay: Duration) -> io::Result<Sender<()>> {
    let (guard, dropped) = channel();
    std::thread::Builder::new().spawn(move || {
        while dropped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
            sweep(&log_dir, delay);
        }
    })?;
    Ok(guard)
}

fn sweep(log_dir: &Path, delay: Duration) {
    for folder in ending(log_dir, "-delete") {
        let Ok(meta) = folder.symlink_metadata() else { continue };
        let renamed = UNIX_EPOCH + Duration::from_secs(meta.ctime().unsigned_abs());
        if meta.is_dir() && renamed.elapsed().is_ok_and(|age| age >= delay) {
            let _ = ending(&folder, ".log")
                .try_for_each(|segment| empty(&segment))
                .and_then(|()| fs::remove_dir_all(&folder));
        }
    }
}

/// Kafka keeps the segment open, so removing it would free nothing. A segment with further links is the template's, or another branch's too.
fn empty(segment: &Path) -> io::Result<()> {
    let flags = OFlags::WRONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(segment, flags, Mode::empty())?);
    if file.metadata()?.nlink() == 1 {
        file.set_len(0)?;
    }
    Ok(())
}

fn ending(folder: &Path, end: &str) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries
        .map(|entry| entry.path())
        .filter(move |path| path.to_string_lossy().ends_with(end))
}

#[test]
fn a_deleted_partition_loses_its_own_segments_after_the_delay_and_shared_ones_stay_whole() {
    let dir = tempfile::tempdir().unwrap();
    let [live, deleted] = ["to-delete-0", "orders-0.5f1c-delete"].map(|name| dir.path().join(name));
    for folder in [&live, &deleted] {
        fs::create_dir(folder)
            .and(fs::write(folder.join("7.log"), "records"))
            .unwrap();
    }
    fs::hard_link(live.join("7.log"), deleted.join("0.log")).unwrap();
    let open = File::open(deleted.join("7.log")).unwrap();
    sweep(dir.path(), Duration::from_secs(60));
    assert_eq!((deleted.exists(), open.metadata().unwrap().len()), (true, 7));
    sweep(dir.path(), Duration::ZERO);
    assert_eq!((deleted.exists(), open.metadata().unwrap().len()), (false, 0));
    assert_eq!(fs::read(live.join("7.log")).unwrap(), b"records");
}
