//! Carries out a [`FilesRequest`] on this machine: puts small files into a directory, all or none.
//!
//! New files are written to `.kbo-staged-RUN` in the directory itself. So every later step is a rename within one
//! filesystem, which also works if the directory is a mount. A commit exchanges each new file with the one in place. The
//! folder then holds the previous files and becomes `.kbo-previous`, for an undo; the former `.kbo-previous` moves into
//! it. Before the first exchange, the inodes in place are recorded in the folder. After a crash, the next request sees
//! from them which files were exchanged, and completes or reverts the change.

mod exchange;
mod record;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::Read;
use std::path::Path;

use exchange::{finish_undo, forward, mend, restore_earlier, take_back};
use kbo_core::ids::RunId;
use kbo_core::manifest::Sha256;
use kbo_core::ports::files::{FilesReport, FilesRequest, NewFile, PlacedFile, RollbackOrigin};
use kbo_disk::error::{At, Error};
use kbo_disk::folder::{Folder, LOCK, is_dir, is_regular};
use kbo_disk::hash::HashStream;
use kbo_disk::system;
use record::{ChangeKind, New, Record};
use rustix::fs::Stat;
use sha2::Digest;

const STAGED: &str = ".kbo-staged-";
const PREVIOUS: &str = ".kbo-previous";
/// In a folder of previous files: the folder it replaced, one generation older.
const EARLIER: &str = ".kbo-earlier";
/// Longest file that is read back. No file that a listener uses comes near a tenth of it.
const MAX_LOOKED_AT: u64 = 64 << 20;

fn staged_name(run: &RunId) -> String {
    format!("{STAGED}{run}")
}

/// Carries out a request in `dir`, the local path of the directory that the request names. A directory that must be
/// created gets `owner`, unless its files name an owner. So do the first files in an empty directory of root's.
///
/// # Errors
/// [`Error::State`] if the request is invalid or does not match what is there; otherwise filesystem errors. After an
/// error, all files are unchanged.
pub fn carry_out(dir: &Path, request: &FilesRequest, owner: Option<(u32, u32)>) -> Result<FilesReport, Error> {
    request.check().map_err(|refused| Error::state(refused.message))?;
    let label = Path::new(request.dir());
    let folder = match (Folder::open(dir, label)?, request) {
        (Some(folder), _) => folder,
        (None, FilesRequest::Stage { files, .. }) => {
            let named = files.first().and_then(|file| file.owner);
            Folder::make(dir, label, named.or(owner))?
        }
        (None, FilesRequest::Look { .. } | FilesRequest::Undo { .. } | FilesRequest::Drop { .. }) => {
            return Ok(FilesReport {
                files: vec![],
                previous: vec![],
                kept: None,
            });
        }
        (None, FilesRequest::Commit { run, .. }) => return Err(nothing_staged(label, run)),
        (None, FilesRequest::Rollback { .. }) => return Err(nothing_kept(label)),
    };
    let _lock = folder.lock()?;
    mend(&folder)?;
    // These begin something new. Until then, the run that has repaired may still repeat or undo its commit.
    if matches!(
        request,
        FilesRequest::Look { .. } | FilesRequest::Stage { .. } | FilesRequest::Rollback { .. }
    ) {
        forget_repair(&folder)?;
    }
    match request {
        FilesRequest::Look { names, .. } => report(&folder, names.iter().map(String::as_str)),
        FilesRequest::Stage { run, files, .. } => stage(&folder, run, files, owner),
        FilesRequest::Commit { run, .. } => commit(&folder, run),
        FilesRequest::Undo { run, .. } => undo(&folder, run),
        FilesRequest::Rollback { .. } => roll_back(&folder),
        FilesRequest::Drop { .. } => drop_staged(&folder),
    }
}

fn nothing_staged(dir: &Path, run: &RunId) -> Error {
    Error::state(format!("run {run} has staged no files in {}", dir.display()))
}

fn nothing_kept(dir: &Path) -> Error {
    Error::State {
        what: format!("{} has no previous files", dir.display()),
        hint: Some("kbo can only restore files that one of its own deployments replaced"),
    }
}

fn stage(dir: &Folder, run: &RunId, files: &[NewFile], kafka: Option<(u32, u32)>) -> Result<FilesReport, Error> {
    if kept(dir)?.is_some_and(|(_, record)| record.run == *run) {
        return Err(Error::state(format!(
            "run {run} has already installed its files in {}",
            dir.label().display()
        )));
    }
    for file in files {
        refuse_directory(dir, &file.name)?;
    }
    let name = staged_name(run);
    // Includes folders of crashed runs: they contain private keys.
    for left in dir.names()?.iter().filter(|left| left.starts_with(STAGED)) {
        dir.remove(left)?;
    }
    // An engine creates the missing source of a mount for root, whoever runs Kafka.
    let is_unused = dir.stat()?.st_uid == 0 && dir.names()?.iter().all(|name| name == LOCK);
    let folder = dir.make_folder(&name)?;
    let placed = write_all(dir, &folder, run, files, kafka.filter(|_| is_unused)).inspect_err(|_| {
        if let Err(error) = dir.remove(&name) {
            tracing::warn!(%error, "cannot remove the staged files");
        }
    })?;
    Ok(FilesReport {
        files: placed,
        previous: previous(dir)?,
        kept: kept_of(dir),
    })
}

fn write_all(
    dir: &Folder,
    folder: &Folder,
    run: &RunId,
    files: &[NewFile],
    usual: Option<(u32, u32)>,
) -> Result<Vec<PlacedFile>, Error> {
    let mut placed = Vec::new();
    let mut noted = Vec::new();
    for file in files {
        let replaced = match dir.look(&file.name)? {
            Some(stat) if is_regular(&stat) => stat,
            // Use the directory's owner: a link's own owner says nothing about who reads its target.
            Some(_) | None => dir.stat()?,
        };
        let owner = file.owner.or(usual).unwrap_or((replaced.st_uid, replaced.st_gid));
        folder.write(&file.name, &file.bytes, Some(owner), file.mode)?;
        let Some((handle, stat)) = folder.read(&file.name)? else {
            return Err(Error::state(format!("{} vanished", folder.path(&file.name).display())));
        };
        let found = placed_file(folder, &file.name, handle, &stat)?;
        if found.sha256 != Sha256(sha2::Sha256::digest(&file.bytes[..]).into()) {
            return Err(Error::Damaged(format!(
                "{} does not read back as written",
                folder.path(&file.name).display()
            )));
        }
        noted.push(New {
            name: file.name.clone(),
            ino: stat.st_ino,
            sha256: found.sha256,
            access: Some((found.mode, found.uid, found.gid)),
        });
        placed.push(found);
    }
    Record::new(run, noted).write(folder)?;
    dir.sync()?;
    Ok(placed)
}

fn commit(dir: &Folder, run: &RunId) -> Result<FilesReport, Error> {
    let Some(folder) = dir.folder(&staged_name(run))? else {
        return match kept(dir)? {
            Some((_, record)) if record.run == *run && !record.rolled_back => report(dir, record.names()),
            _ => Err(nothing_staged(dir.label(), run)),
        };
    };
    let Some(mut record) = Record::read(&folder)? else {
        return Err(Error::state(format!(
            "the files in {} are not completely staged",
            folder.label().display()
        )));
    };
    for file in &record.files {
        if folder.ino(&file.name)? != Some(file.ino) {
            return Err(Error::state(format!(
                "{} is no longer the file that was staged",
                folder.path(&file.name).display()
            )));
        }
        refuse_directory(dir, &file.name)?;
    }
    // Fails early if `.kbo-previous` is not a folder.
    let has_previous = dir.folder(PREVIOUS)?.is_some();
    folder.remove(EARLIER)?;
    record.begin(ChangeKind::Commit, dir, &folder)?;
    let placed = place(dir, &folder, &record, has_previous);
    if let Err(error) = placed {
        return Err(taken_back(dir, &folder, record, error));
    }
    // If this fails, the next request completes it.
    let tidied = record.end(&folder).and_then(|()| match folder.folder(EARLIER)? {
        Some(earlier) => earlier.remove(EARLIER),
        None => Ok(()),
    });
    if let Err(error) = tidied {
        tracing::warn!(%error, "the files are in place, but cleaning up beside them failed");
    }
    report(dir, record.names())
}

fn place(dir: &Folder, folder: &Folder, record: &Record, has_previous: bool) -> Result<(), Error> {
    if let Some(doing) = &record.doing {
        forward(dir, folder, doing)?;
    }
    if has_previous {
        dir.move_to(PREVIOUS, folder, EARLIER)?;
    }
    dir.move_to(&staged_name(&record.run), dir, PREVIOUS)?;
    // The renames have taken effect, so a failed sync is not an error.
    if let Err(error) = folder.sync().and_then(|()| dir.sync()) {
        tracing::warn!(%error, "the new files may be lost if the power fails now");
    }
    Ok(())
}

/// Reverts an interrupted change and returns its error.
fn taken_back(dir: &Folder, folder: &Folder, mut record: Record, error: Error) -> Error {
    let Some(doing) = record.doing.clone() else {
        return error;
    };
    let mended = take_back(dir, folder, &doing)
        .and_then(|()| match doing.what {
            ChangeKind::Commit => restore_earlier(dir, folder),
            ChangeKind::Undo | ChangeKind::Rollback => Ok(()),
        })
        .and_then(|()| record.end(folder));
    if let Err(mending) = mended {
        // The record is still there: the next request reverts the change.
        tracing::warn!(error = %mending, "cannot revert the change now");
    }
    error
}

fn undo(dir: &Folder, run: &RunId) -> Result<FilesReport, Error> {
    let Some((folder, mut record)) = kept(dir)? else {
        return report(dir, std::iter::empty());
    };
    if record.run != *run {
        let earlier = folder.folder(EARLIER)?.map(|earlier| Record::read_or_none(&earlier));
        return match earlier.transpose()?.flatten() {
            Some(earlier) if earlier.run == *run => Err(Error::State {
                what: format!(
                    "run {run} cannot be undone: run {} has since installed other files in {}",
                    record.run,
                    dir.label().display()
                ),
                hint: Some("undo that run first"),
            }),
            _ => report(dir, std::iter::empty()),
        };
    }
    dir.remove(&staged_name(run))?;
    record.begin(ChangeKind::Undo, dir, &folder)?;
    if let Err(error) = finish_undo(dir, &folder, record.clone()) {
        // Once the folder is renamed the undo has taken effect, and the next request cleans up.
        let is_undone = dir.ino(PREVIOUS)? != Some(folder.stat()?.st_ino);
        return Err(match is_undone {
            true => error,
            false => taken_back(dir, &folder, record, error),
        });
    }
    report(dir, record.names())
}

fn roll_back(dir: &Folder) -> Result<FilesReport, Error> {
    let Some(folder) = dir.folder(PREVIOUS)? else {
        return Err(nothing_kept(dir.label()));
    };
    let Some(mut record) = Record::read(&folder)? else {
        return Err(nothing_kept(dir.label()));
    };
    for name in record.names() {
        refuse_directory(dir, name)?;
    }
    record.begin(ChangeKind::Rollback, dir, &folder)?;
    let exchanged = match &record.doing {
        Some(doing) => forward(dir, &folder, doing),
        None => Ok(()),
    };
    let done = exchanged.and_then(|()| {
        let mut after = record.clone();
        after.rolled_back = !after.rolled_back;
        after.end(&folder)
    });
    match done {
        Ok(()) => report(dir, record.names()),
        Err(error) => Err(taken_back(dir, &folder, record, error)),
    }
}

/// If the last deployment only repaired the one before it, the files that that one replaced become the previous ones again. Nobody wants
/// to go back to a wrong mode, and the other nodes would go back further.
fn forget_repair(dir: &Folder) -> Result<(), Error> {
    let Ok(Some((folder, mut record))) = kept(dir) else {
        return Ok(());
    };
    if !is_repair(&folder, &record).unwrap_or(false) {
        return Ok(());
    }
    // The undo of a deployment that was rolled back leaves the files in place as they are.
    record.rolled_back = true;
    let staged = staged_name(&record.run);
    dir.remove(&staged)?;
    record.begin(ChangeKind::Undo, dir, &folder)?;
    finish_undo(dir, &folder, record)?;
    dir.remove(&staged)
}

/// Whether a deployment has repeated the one before it, because files were missing or had another mode or owner. Other content is no
/// such damage: it may be a key that somebody has put there by hand.
fn is_repair(folder: &Folder, record: &Record) -> Result<bool, Error> {
    let earlier = folder.folder(EARLIER)?.map(|earlier| Record::read_or_none(&earlier));
    let Some(earlier) = earlier.transpose()?.flatten() else {
        return Ok(false);
    };
    let has_access = earlier.files.iter().all(|file| file.access.is_some());
    let deployed = |file: &New| (file.name.clone(), file.sha256, file.access.filter(|_| has_access));
    let is_repeated = record.files.iter().map(deployed).eq(earlier.files.iter().map(deployed));
    if record.rolled_back
        || earlier.rolled_back
        || !is_repeated
        || record.files.iter().any(|file| file.access.is_none())
    {
        return Ok(false);
    }
    let mut was_damaged = false;
    for file in &record.files {
        if folder.look(&file.name)?.is_none() {
            was_damaged = true;
            continue;
        }
        let Some((handle, stat)) = folder.read(&file.name)? else {
            return Ok(false);
        };
        let replaced = placed_file(folder, &file.name, handle, &stat)?;
        if replaced.sha256 != file.sha256 {
            return Ok(false);
        }
        was_damaged |= file.access != Some((replaced.mode, replaced.uid, replaced.gid));
    }
    Ok(was_damaged)
}

fn drop_staged(dir: &Folder) -> Result<FilesReport, Error> {
    for name in dir.names()?.iter().filter(|name| name.starts_with(STAGED)) {
        dir.remove(name)?;
    }
    dir.sync()?;
    report(dir, std::iter::empty())
}

/// The folder of previous files and its record.
fn kept(dir: &Folder) -> Result<Option<(Folder, Record)>, Error> {
    let Some(folder) = dir.folder(PREVIOUS)? else {
        return Ok(None);
    };
    Ok(Record::read_or_none(&folder)?.map(|record| (folder, record)))
}

fn refuse_directory(dir: &Folder, name: &str) -> Result<(), Error> {
    match dir.look(name)? {
        Some(stat) if is_dir(&stat) => Err(Error::State {
            what: format!(
                "cannot install {}: there is a directory of that name",
                dir.path(name).display()
            ),
            hint: Some("check the file name in the configuration"),
        }),
        _ => Ok(()),
    }
}

/// Reports the current state of the directory.
fn report<'a>(dir: &Folder, names: impl Iterator<Item = &'a str>) -> Result<FilesReport, Error> {
    let mut files = Vec::new();
    for name in names {
        if let Some((handle, stat)) = dir.read(name)? {
            files.push(placed_file(dir, name, handle, &stat)?);
        }
    }
    Ok(FilesReport {
        files,
        previous: previous(dir)?,
        kept: kept_of(dir),
    })
}

fn previous(dir: &Folder) -> Result<Vec<String>, Error> {
    // Something else of this name must not make a mere query fail.
    let Ok(Some((folder, record))) = kept(dir) else {
        return Ok(vec![]);
    };
    let mut names = Vec::new();
    for name in record.names() {
        if folder.look(name)?.is_some() {
            names.push(name.to_owned());
        }
    }
    Ok(names)
}

fn kept_of(dir: &Folder) -> Option<RollbackOrigin> {
    let (_, record) = kept(dir).ok().flatten()?;
    Some(RollbackOrigin {
        run: record.run,
        rolled_back: record.rolled_back,
    })
}

fn placed_file(dir: &Folder, name: &str, file: File, stat: &Stat) -> Result<PlacedFile, Error> {
    let path = dir.path(name);
    let mut file = HashStream::new(file);
    let mut buffer = zeroize::Zeroizing::new(vec![0; 64 << 10]);
    while file.read(&mut buffer).at("read", &path)? > 0 {
        if file.size > MAX_LOOKED_AT {
            return Err(Error::state(format!(
                "{} is too large for a certificate or key file",
                path.display()
            )));
        }
    }
    Ok(PlacedFile {
        name: name.to_owned(),
        sha256: file.sha256(),
        mode: system::permissions(stat),
        uid: stat.st_uid,
        gid: stat.st_gid,
    })
}
