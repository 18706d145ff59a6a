//! Writes a backup, from the empty folder to the commit record.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::{self, File, TryLockError};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use kbo_core::ids::BackupId;
use kbo_core::manifest::{BackupKind, Manifest, Sha256};
use kbo_core::ports::store::{ArchiveWriter, BackupWriter, Pin, StoreError, Stored};
use kbo_core::ports::whole::checksums;
use kbo_core::text::counted;
use kbo_disk::hash::HashStream;
use parking_lot::{Mutex, MutexGuard};

use super::archive::FileWriter;
use super::document::{self, MANIFEST, MANIFEST_TEMP, PIN, PIN_TEMP, SUMS, archive_name_problem};
use super::durable::{
    blocking, create_new, ensure_dir, format, io as failed, make_dir, open_or_create, remove_file, sync_dir, write_new,
};
use super::layout::Layout;
use super::pins;
use super::served::ServedWriter;
use super::sweep::{CLAIM_OF_PINNED, CLAIMED, discard};

/// A backup being written.
pub(super) struct DirWriter {
    shared: Arc<Shared>,
}

/// The state that the backup shares with its archives.
pub(super) struct Shared {
    layout: Layout,
    dir: PathBuf,
    id: BackupId,
    kind: BackupKind,
    /// The pin, if the backup is to be pinned.
    pin: Option<Pin>,
    state: Mutex<State>,
}

struct State {
    /// The archives created so far, with size and hash once they are complete.
    archives: BTreeMap<String, Option<Stored>>,
    phase: Phase,
    /// Locked while this process may write, so that no sweep takes the folder for that of a dead run.
    claim: Option<File>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Writing,
    /// The manifest is in place but not confirmed yet.
    Published,
    Committed,
    Abandoned,
}

/// Begins a backup: first its claim, then its folder. A pinned backup is written directly to `pinned/`, where no rotation
/// ever sees it.
pub(super) fn begin(
    layout: &Layout,
    id: &BackupId,
    kind: BackupKind,
    pin: Option<Pin>,
) -> Result<DirWriter, StoreError> {
    layout.ensure()?;
    let _alone = layout.hold()?;
    let dir = match pin {
        None => layout.new_backup(kind, id),
        Some(_) => layout.backup_in(kind, "pinned", id),
    };
    // An id identifies one backup, whatever its kind, so that `restore ID` is never ambiguous.
    if layout.scan()?.iter().any(|found| &found.id == id && !found.trash) {
        return Err(StoreError::Taken(id.to_string()));
    }
    let claim_path = layout.claim(id);
    let claim = open_or_create(&claim_path)?;
    match claim.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => return Err(StoreError::Taken(id.to_string())),
        Err(TryLockError::Error(error)) => return Err(failed("lock", &claim_path)(error)),
    }
    // Write and sync the claim before creating the folder. While a claim exists and is not empty, no manifest counts. The
    // claim of a dead run may still be there, with other content.
    write_claim(&claim, &claim_path, pin.is_some())?;
    if let Some(day) = dir.parent() {
        ensure_dir(day)?;
    }
    make_dir(&dir)?;
    // If `pinned/` did not exist, somebody who moves a backup there by hand would rename the backup to `pinned`.
    ensure_dir(&layout.pinned(kind))?;
    let state = State {
        archives: BTreeMap::new(),
        phase: Phase::Writing,
        claim: Some(claim),
    };
    let shared = Shared {
        layout: layout.clone(),
        dir,
        id: id.clone(),
        kind,
        pin,
        state: Mutex::new(state),
    };
    Ok(DirWriter {
        shared: Arc::new(shared),
    })
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        // Each change of the state is a single assignment, so a panic elsewhere leaves it consistent.
        self.state.lock()
    }

    /// Records that an archive is complete and synced.
    pub(super) fn finished(&self, name: &str, stored: Stored) {
        self.state().archives.insert(name.to_owned(), Some(stored));
    }

    fn still_writing(&self) -> Result<(), StoreError> {
        match self.state().phase {
            Phase::Writing => Ok(()),
            Phase::Published => Err(format(&self.dir, "the backup is about to be committed")),
            Phase::Committed => Err(format(&self.dir, "the backup is already committed")),
            Phase::Abandoned => Err(format(&self.dir, "the backup was abandoned")),
        }
    }

    /// Removes the claim and syncs. From then on the manifest counts, if there is one.
    fn end(&self, phase: Phase) -> Result<(), StoreError> {
        let path = self.layout.claim(&self.id);
        remove_file(&path)?;
        if let Some(folder) = path.parent() {
            sync_dir(folder)?;
        }
        let mut state = self.state();
        state.phase = phase;
        state.claim = None;
        Ok(())
    }
}

#[async_trait]
impl BackupWriter for DirWriter {
    async fn create(&self, archive: &str) -> Result<Box<dyn ArchiveWriter>, StoreError> {
        self.shared.still_writing()?;
        let dir = self.shared.dir.clone();
        if let Some(why) = archive_name_problem(archive) {
            return Err(format(&dir, format!("`{archive}` is not a valid archive name: {why}")));
        }
        match self.shared.state().archives.entry(archive.to_owned()) {
            Entry::Vacant(vacant) => vacant.insert(None),
            Entry::Occupied(_) => {
                return Err(failed("create", &dir.join(archive))(
                    io::ErrorKind::AlreadyExists.into(),
                ));
            }
        };
        let path = dir.join(archive);
        let (file, path) = blocking(move || Ok((create_new(&path)?, path))).await?;
        let writer = FileWriter::start(archive.to_owned(), path, file, Arc::clone(&self.shared))?;
        Ok(Box::new(writer))
    }

    async fn commit(&self, manifest: &Manifest) -> Result<(), StoreError> {
        self.publish(manifest).await?;
        self.confirm().await
    }

    async fn abandon(&self) -> Result<(), StoreError> {
        let shared = Arc::clone(&self.shared);
        blocking(move || {
            match shared.state().phase {
                Phase::Writing | Phase::Published => {}
                Phase::Abandoned => return Ok(()),
                Phase::Committed => {
                    return Err(format(
                        &shared.dir,
                        "the backup is already committed and cannot be abandoned",
                    ));
                }
            }
            let _alone = shared.layout.hold()?;
            discard(&shared.dir, &shared.id)?;
            // If this fails, the next sweep removes the claim, which no live process holds.
            shared.end(Phase::Abandoned).unwrap_or_else(|error| {
                tracing::warn!(%error, "cannot remove the claim of the backup");
                shared.state().phase = Phase::Abandoned;
            });
            Ok(())
        })
        .await
    }
}

#[async_trait]
impl ServedWriter for DirWriter {
    /// Puts the manifest in place. It counts once it is confirmed.
    async fn publish(&self, manifest: &Manifest) -> Result<(), StoreError> {
        self.shared.still_writing()?;
        let path = self.shared.dir.join(MANIFEST);
        let checked = document::check(manifest, &self.shared.id).and_then(|()| document::of_files(manifest));
        checked.map_err(|why| format(&path, why))?;
        // This may run on the async thread: the file is small, goes only to the page cache, and nothing else is running
        // by now.
        self.publish_written(manifest, |to| document::write(manifest, to)).await
    }

    /// Confirms the manifest that is in place: from now on the backup exists.
    async fn confirm(&self) -> Result<(), StoreError> {
        let shared = Arc::clone(&self.shared);
        blocking(move || {
            if shared.state().phase != Phase::Published {
                return Err(format(&shared.dir, "the backup has no manifest to confirm"));
            }
            let confirmed = shared.end(Phase::Committed);
            if confirmed.is_err() {
                // It is unknown whether the removal survives a power failure, so hide the backup now as well.
                let _ = fs::rename(shared.dir.join(MANIFEST), shared.dir.join(MANIFEST_TEMP));
                shared.state().phase = Phase::Writing;
            }
            confirmed
        })
        .await
    }
}

impl DirWriter {
    /// Commits a manifest that has already been checked, byte for byte as received.
    pub(super) async fn commit_as(&self, manifest: &Manifest, text: Vec<u8>) -> Result<(), StoreError> {
        self.shared.still_writing()?;
        self.publish_written(manifest, |to| to.write_all(&text)).await?;
        self.confirm().await
    }

    async fn publish_written(
        &self,
        manifest: &Manifest,
        write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> Result<(), StoreError> {
        let path = self.shared.dir.join(MANIFEST);
        self.agrees(manifest).map_err(|why| format(&path, why))?;
        let (file, sha256) = write_temp(write, &self.shared.dir.join(MANIFEST_TEMP))?;
        let shared = Arc::clone(&self.shared);
        let sums = checksums(manifest, sha256);
        blocking(move || {
            write_sums(&shared, &sums)?;
            publish(&shared, &file)
        })
        .await
    }

    /// Checks that the manifest has this backup's kind and matches the archives received.
    fn agrees(&self, manifest: &Manifest) -> Result<(), String> {
        if manifest.kind != self.shared.kind {
            return Err(format!(
                "the backup was begun as {}, but the manifest says {}",
                self.shared.kind, manifest.kind
            ));
        }
        let state = self.shared.state();
        for record in &manifest.archives {
            let name = &record.name;
            let stored = match state.archives.get(name) {
                Some(Some(stored)) => stored,
                Some(None) => return Err(format!("archive `{name}` is incomplete")),
                None => return Err(format!("archive `{name}` was never written")),
            };
            if (stored.size, stored.sha256) != (record.size, record.sha256) {
                return Err(format!(
                    "archive `{name}` has {} and SHA-256 {}, but the manifest records {} and {}",
                    counted(stored.size, "byte"),
                    stored.sha256,
                    counted(record.size, "byte"),
                    record.sha256
                ));
            }
        }
        let named = |name: &String| manifest.archives.iter().any(|record| &record.name == name);
        match state.archives.keys().find(|name| !named(name)) {
            Some(name) => Err(format!("archive `{name}` was written but is not in the manifest")),
            None => Ok(()),
        }
    }
}

fn write_sums(shared: &Shared, sums: &str) -> Result<(), StoreError> {
    nothing_else(shared)?;
    if let Some(pin) = &shared.pin {
        pins::write(&shared.dir, pin)?;
    }
    let path = shared.dir.join(SUMS);
    remove_file(&path)?;
    write_new(&path, sums.as_bytes())?;
    // Everything that the commit record refers to must be durable before it.
    sync_dir(&shared.dir)
}

/// Refuses to commit if the folder contains unknown files.
fn nothing_else(shared: &Shared) -> Result<(), StoreError> {
    let read = failed("read", &shared.dir);
    let names: Vec<_> = fs::read_dir(&shared.dir)
        .and_then(|entries| entries.map(|entry| Ok(entry?.file_name())).collect::<io::Result<_>>())
        .map_err(read)?;
    let state = shared.state();
    for name in names {
        let known = name.to_str().is_some_and(|name| {
            // The other files are from an earlier attempt to commit that ran out of space.
            let is_of_pin = shared.pin.is_some() && (name == PIN || name == PIN_TEMP);
            state.archives.contains_key(name) || name == SUMS || name == MANIFEST_TEMP || is_of_pin
        });
        if !known {
            return Err(format(
                &shared.dir.join(name),
                "the file is in the backup's folder but does not belong to the backup",
            ));
        }
    }
    Ok(())
}

fn write_temp(write: impl FnOnce(&mut dyn Write) -> io::Result<()>, temp: &Path) -> Result<(File, Sha256), StoreError> {
    remove_file(temp)?;
    let mut out = BufWriter::with_capacity(256 * 1024, HashStream::new(create_new(temp)?));
    let written = write(&mut out).and_then(|()| Ok(out.into_inner()?));
    let file = written.map_err(failed("write", temp))?;
    let sha256 = file.sha256();
    Ok((file.inner, sha256))
}

fn write_claim(claim: &File, path: &Path, is_pinned: bool) -> Result<(), StoreError> {
    let says = if is_pinned { CLAIM_OF_PINNED } else { CLAIMED };
    let written = claim.set_len(0).and_then(|()| claim.write_all_at(says, 0));
    written.and_then(|()| claim.sync_all()).map_err(failed("write", path))?;
    path.parent().map_or(Ok(()), sync_dir)
}

/// Renames the manifest into place. It does not count while the claim exists.
fn publish(shared: &Shared, temp_file: &File) -> Result<(), StoreError> {
    let (temp, path) = (shared.dir.join(MANIFEST_TEMP), shared.dir.join(MANIFEST));
    temp_file.sync_all().map_err(failed("write", &temp))?;
    fs::rename(&temp, &path).map_err(failed("commit", &path))?;
    if let Err(error) = sync_dir(&shared.dir) {
        // It is unknown whether the rename survives a power failure, so hide the backup now as well.
        let _ = fs::rename(&path, &temp);
        return Err(error);
    }
    shared.state().phase = Phase::Published;
    Ok(())
}
