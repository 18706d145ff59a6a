//! Exchanges staged directories with the live ones, and back. Each directory takes one atomic rename; the contents of a
//! mount point or a shared folder are exchanged entry by entry. Segments that both directories share get the tails of the live one (`tails`).

use std::collections::BTreeMap;
use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use kbo_core::ids::RunId;
use kbo_core::inventory::{Dataset, DirSpec};
use kbo_core::ports::node::{NodeErrorKind, SwapOutcome};
use kbo_disk::error::{At, Error};
use kbo_disk::output::set_owner;
use kbo_disk::renames::Atomic;
use kbo_disk::tree::optional;
use kbo_disk::{renames, tree};
use kbo_kafka::files::lock::DirLock;
use rustix::fs::{CWD, RenameFlags, renameat_with};

use super::mount_point::{Contents, Set};
use super::partitions::Exchange;
use super::stage_marker::Marker;
use super::tails::LogDir;
use super::work::Place;
use super::{tails, work};

/// A directory of a dataset, with what was staged for it and what is there now.
struct Side {
    place: Place,
    stage: PathBuf,
    staged: Marker,
    live: Option<Metadata>,
    /// Which set is live; `None` if a mount point has entries of both.
    set: Option<Set>,
    /// Whether an interrupted swap has left the live directory without its tails.
    is_parked: bool,
}

impl Side {
    fn of(run: &RunId, spec: &DirSpec) -> Result<Option<Self>, Error> {
        let place = Place::of(spec)?;
        let Some(staged) = Marker::read(&place, run)? else {
            return Ok(None);
        };
        Ok(Some(Self {
            stage: staged.stands(&place),
            live: look(&place.live)?,
            set: set_of(&place, &staged)?,
            is_parked: LogDir::parked(&place.live)?.is_some(),
            place,
            staged,
        }))
    }

    /// Whether the staged data are live.
    fn is_swapped(&self) -> bool {
        self.set == Some(Set::Staged)
    }

    /// Refuses to continue if neither side is the staged directory: it is unknown which of them has the cluster's data,
    /// so nothing must be moved or swept.
    fn refuse_strangers(&self) -> Result<(), Error> {
        if self.staged.goes_by_entries(&self.place) {
            return Ok(());
        }
        let staged_at = look(&Marker::marker(&self.place, &self.staged.run))?.and_then(|marker| marker.modified().ok());
        // A start may have made a new directory in the place of the staged one. An older one has somebody's data.
        let is_known = self.live.as_ref().map_or(self.is_swapped(), |live| {
            self.staged.is(live) || self.staged.is_former(live) || self.is_swapped() && live.created().ok() >= staged_at
        });
        match look(&self.stage)? {
            Some(other) if !is_known && !self.staged.is(&other) => Err(Error::State {
                what: format!(
                    "neither {} nor {} is the directory that was staged",
                    self.place.live.display(),
                    self.stage.display()
                ),
                hint: Some("find out which of the two has the data you want, and move it to the first path by hand"),
            }),
            _ => Ok(()),
        }
    }

    /// Takes Kafka's lock on the live log dir and on its replacement. This fails if a Kafka is running on either, in any
    /// container. A Kafka that starts in the meantime exits.
    fn lock(&self) -> Result<Vec<DirLock>, Error> {
        let mut locks = vec![];
        if !self.place.is_log_dir() {
            return Ok(locks);
        }
        for dir in [&self.place.live, &self.stage] {
            if look(dir)?.is_some_and(|meta| meta.is_dir()) {
                match DirLock::take(dir) {
                    Ok(lock) => locks.extend(lock),
                    // On a full disk the lock file cannot be created, and the restore may be needed to free it.
                    Err(error) if error.kind() == NodeErrorKind::NoSpace => {
                        tracing::warn!(path = %dir.display(), %error, "the disk is full: continuing without Kafka's lock");
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(locks)
    }

    /// Checks the segments that `set` shares with the live directory, and saves the tails of the latter.
    fn park(&self, set: Set) -> Result<(), Error> {
        if set == Set::Former {
            Marker::free_reserve(&self.place, &self.staged.run);
        }
        if self.set.is_none_or(|live| live == set) {
            return Ok(());
        }
        let Some(coming) = LogDir::parked(&self.stage)? else {
            return Ok(());
        };
        match set {
            Set::Staged if self.staged.kept_as.is_none() => coming
                .broken()?
                .first()
                .map_or(Ok(()), |tail| Err(tails::truncated(tail)))?,
            _ => coming.check()?,
        }
        coming.claim(&self.place.live)
    }

    /// Makes `set` the live one.
    fn bring(&self, set: Set) -> Result<(), Error> {
        if self.set != Some(set) {
            self.rename(set)?;
        }
        LogDir::parked(&self.place.live)?.map_or(Ok(()), |live| live.resume())
    }

    fn rename(&self, set: Set) -> Result<(), Error> {
        let unused = Marker::unused(&self.place, &self.staged.run);
        if look(&unused)?.is_some() {
            fs::remove_file(&unused).at("remove", &unused)?;
        }
        if !self.staged.goes_by_entries(&self.place) {
            return self.exchange();
        }
        if let (None, Some(stage)) = (&self.live, look(&self.stage)?) {
            let made =
                fs::create_dir(&self.place.live).and_then(|()| set_owner(&self.place.live, (stage.uid(), stage.gid())));
            made.at("create", &self.place.live)?;
        }
        contents(&self.place, &self.staged)?.bring(set).map(drop)
    }

    /// Exchanges the staged directory with the live one. If one of them is missing, the other is moved.
    fn exchange(&self) -> Result<(), Error> {
        let (stage, live) = (&self.stage, &self.place.live);
        let has_stage = look(stage)?.is_some();
        let renamed = match (has_stage, self.live.is_some()) {
            (true, true) => renameat_with(CWD, stage, CWD, live, RenameFlags::EXCHANGE),
            (true, false) => renames::move_new((CWD, stage), (CWD, live)),
            (false, true) => renames::move_new((CWD, live), (CWD, stage)),
            (false, false) => {
                return Err(Error::state(format!(
                    "neither {} nor its staged replacement exists",
                    live.display()
                )));
            }
        };
        renamed.at("swap", live)?;
        for dir in [stage.parent(), live.parent()].into_iter().flatten() {
            work::sync_dir(dir)?;
        }
        Ok(())
    }
}

/// Replaces the live directories with the run's staged ones. The container must be stopped. All directories are checked
/// before the first rename. After an error, [`swap_back`] reverts what was done.
///
/// # Errors
/// [`Error::State`] if a directory is not completely staged or is not a directory; otherwise I/O errors.
pub fn swap(run: &RunId, dirs: &[DirSpec]) -> Result<SwapOutcome, Error> {
    if let Some(exchange) = Exchange::of(run, dirs)? {
        return exchange.swap();
    }
    let mut sides = Vec::new();
    for spec in dirs.iter().filter(|spec| !Marker::is_spared(spec, run)) {
        let side = Side::of(run, spec)?
            .ok_or_else(|| Error::state(format!("run {run} has not completely staged {}", spec.label)))?;
        check(&side)?;
        sides.push(side);
    }
    bring_all(Set::Staged, &sides)
}

/// Reverts [`swap`]: the previous directories are live again, and the staged ones are back in the stage. Directories that
/// were never swapped are left unchanged.
///
/// # Errors
/// Fails if a directory cannot be renamed. [`Error::Damaged`] asks for a repair from the backup, after which it can be repeated.
pub fn swap_back(run: &RunId, dirs: &[DirSpec]) -> Result<SwapOutcome, Error> {
    if let Some(exchange) = Exchange::of(run, dirs)? {
        return exchange.swap_back();
    }
    let sides = dirs
        .iter()
        .map(|spec| Side::of(run, spec))
        .collect::<Result<Vec<_>, _>>()?;
    let sides: Vec<Side> = sides.into_iter().flatten().collect();
    for side in &sides {
        side.refuse_strangers()?;
    }
    bring_all(Set::Former, &sides)
}

/// Reverts an interrupted swap of a mount point, or an interrupted `swap_back`. Gives the live directory its tails.
pub(crate) fn mend(run: &RunId, spec: &DirSpec) -> Result<(), Error> {
    match Side::of(run, spec)? {
        Some(side) if side.set.is_none() || side.is_parked => {
            bring_all(side.set.unwrap_or(Set::Former), &[side]).map(drop)
        }
        Some(side) if !spec.of_companion && side.live.as_ref().is_some_and(Metadata::is_dir) => {
            LogDir::open(&side.place.live)?.tidy()
        }
        _ => Ok(()),
    }
}

/// The datasets whose directories have all been replaced by the run's staged ones.
///
/// # Errors
/// Fails if a directory cannot be read.
pub fn swapped(run: &RunId, dirs: &[DirSpec]) -> Result<Vec<Dataset>, Error> {
    if let Some(exchange) = Exchange::of(run, dirs)? {
        return Ok(Vec::from_iter(exchange.is_swapped()?.then_some(Dataset::Data)));
    }
    let mut swapped = BTreeMap::new();
    for spec in dirs.iter().filter(|spec| !Marker::is_spared(spec, run)) {
        let is_swapped = Side::of(run, spec)?.is_some_and(|side| side.is_swapped());
        *swapped.entry(spec.dataset).or_insert(true) &= is_swapped;
    }
    Ok(swapped
        .into_iter()
        .filter_map(|(dataset, all)| all.then_some(dataset))
        .collect())
}

/// The run whose interrupted swap has left the directories of one dataset with a mixture of previous and restored data.
///
/// # Errors
/// Fails if a directory cannot be read.
pub fn torn_by(dirs: &[DirSpec]) -> Result<Option<RunId>, Error> {
    let mut sets = BTreeMap::new();
    for spec in dirs {
        for run in Place::of(spec)?.runs()? {
            let Some(side) = Side::of(&run, spec)? else { continue };
            if side.set.is_none()
                || sets
                    .insert(run.clone(), side.set)
                    .is_some_and(|other| other != side.set)
            {
                return Ok(Some(run));
            }
        }
    }
    Ok(None)
}

fn bring_all(set: Set, sides: &[Side]) -> Result<SwapOutcome, Error> {
    let sides: Vec<&Side> = sides
        .iter()
        .filter(|side| side.set != Some(set) || side.is_parked)
        .collect();
    // Take all locks before the first rename.
    let mut locks = vec![];
    for side in &sides {
        locks.extend(side.lock()?);
    }
    for side in &sides {
        side.park(set)?;
    }
    for side in &sides {
        side.bring(set)?;
        tracing::info!(path = %side.place.live.display(), "swapped");
    }
    Ok(match sides.is_empty() {
        true => SwapOutcome::AlreadySwapped,
        false => SwapOutcome::Swapped,
    })
}

fn check(side: &Side) -> Result<(), Error> {
    if side.is_swapped() {
        return Ok(());
    }
    match look(&side.stage)? {
        // A shared folder may give a directory a new inode once the kernel has forgotten it.
        Some(meta) if side.staged.is(&meta) || (side.staged.lacks_exchange && meta.is_dir()) => {}
        _ => {
            return Err(Error::state(format!(
                "{} is no longer the directory that was staged",
                side.stage.display()
            )));
        }
    }
    refuse_irreplaceable(&side.place)
}

/// Refuses a live path that cannot be replaced: not a directory, or a mount point with other mounts inside. A missing
/// path is fine.
pub(crate) fn refuse_irreplaceable(place: &Place) -> Result<(), Error> {
    let Some(live) = look(&place.live)? else { return Ok(()) };
    if !live.is_dir() {
        return Err(Error::state(format!("{} is not a directory", place.live.display())));
    }
    if !place.is_mount_point {
        return Ok(());
    }
    let entries = tree::list(&place.live).at("read", &place.live)?;
    match entries.iter().find(|entry| entry.meta.dev() != live.dev()) {
        None => Ok(()),
        Some(other) => Err(Error::State {
            what: format!(
                "{} is a mount point and contains another one, {}: neither can be replaced by a rename",
                place.live.display(),
                other.name.display()
            ),
            hint: Some("unmount the inner one, or use a subfolder of the mounted filesystem as the log dir"),
        }),
    }
}

/// Tries beside a directory what its swap needs, so that a backup can tell, and a restore fails before anything is stopped.
pub(crate) fn probe(place: &Place) -> Result<Option<Atomic>, Error> {
    let (root, owner) = (place.root(), look(&place.live)?.map(|live| (live.uid(), live.gid())));
    // Without root's rights a restore gives the files their recorded owners, which the directory's need not be.
    let owner = owner.filter(|_| rustix::process::geteuid().is_root());
    let attempt = || work::create_all(&root).and_then(|()| renames::probe_at(&root, owner));
    // Another run may remove the folder meanwhile.
    let probed = attempt().or_else(|_| attempt()).or_else(|_| attempt());
    place.prune(None);
    probed
}

/// Whether the swap of this directory is a single rename.
pub fn is_one_rename(spec: &DirSpec) -> bool {
    Place::of(spec).is_ok_and(|place| {
        let on_a_full_disk = |_| !renames::is_shared_at(&place.beside);
        !place.is_mount_point && probe(&place).map_or_else(on_a_full_disk, |atomic| atomic.is_some())
    })
}

/// The path of the directory that this run's swap replaced, if there is one.
pub(crate) fn replaced(run: &RunId, place: &Place) -> Result<Option<PathBuf>, Error> {
    let Some(staged) = Marker::read(place, run)? else {
        return Ok(None);
    };
    let stage = staged.stands(place);
    let is_swapped = set_of(place, &staged)? == Some(Set::Staged);
    Ok((is_swapped && look(&stage)?.is_some()).then_some(stage))
}

/// The path of the directory that the run has staged, if that has been live and is no longer.
pub(crate) fn undone(run: &RunId, place: &Place) -> Result<Option<PathBuf>, Error> {
    let Some(stage) = Marker::read(place, run)?.map(|staged| staged.stands(place)) else {
        return Ok(None);
    };
    let was_live = look(&stage)?.is_some() && look(&Marker::unused(place, run))?.is_none();
    Ok((was_live && live_set(run, place)? == Some(Set::Former)).then_some(stage))
}

/// Whether the swap back has taken out another directory than the staged one. Its records are in no backup.
pub(crate) fn has_displaced(run: &RunId, place: &Place) -> Result<bool, Error> {
    let Some(staged) =
        Marker::read(place, run)?.filter(|staged| staged.former.is_some() && !staged.goes_by_entries(place))
    else {
        return Ok(false);
    };
    Ok(look(&staged.stands(place))?.is_some_and(|other| !staged.is(&other) && !staged.is_former(&other)))
}

/// Whether the data that the run staged are live.
pub(crate) fn is_swapped(run: &RunId, place: &Place) -> Result<bool, Error> {
    Ok(live_set(run, place)? == Some(Set::Staged))
}

/// The set that is live after the run's swap; `None` in the middle of an exchange.
pub(crate) fn live_set(run: &RunId, place: &Place) -> Result<Option<Set>, Error> {
    match Marker::read(place, run)? {
        Some(staged) => set_of(place, &staged),
        None => Ok(Some(Set::Former)),
    }
}

fn set_of(place: &Place, staged: &Marker) -> Result<Option<Set>, Error> {
    if staged.goes_by_entries(place) {
        return match look(&place.live)? {
            Some(_) => contents(place, staged)?.live(),
            None => Contents::last_live(&place.folder(&staged.run)).map(Some),
        };
    }
    let is_staged = look(&place.live)?.is_some_and(|live| staged.is(&live))
        || look(&staged.stands(place))?.is_some_and(|other| staged.is_former(&other));
    Ok(Some(if is_staged { Set::Staged } else { Set::Former }))
}

fn contents<'a>(place: &'a Place, staged: &Marker) -> Result<Contents<'a>, Error> {
    Contents::open(
        place,
        staged.stands(place),
        &place.folder(&staged.run),
        Atomic::recorded(!staged.lacks_exchange),
    )
}

fn look(path: &Path) -> Result<Option<Metadata>, Error> {
    optional(fs::symlink_metadata(path)).at("access", path)
}
