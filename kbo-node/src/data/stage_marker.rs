//! The marker of a staged directory: staging writes it, and the swap reads it.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use kbo_core::ids::RunId;
use kbo_core::inventory::DirSpec;
use kbo_disk::error::{At, Error};
use kbo_disk::tree::is_gone;
use kbo_disk::{atomic, renames};
use serde::{Deserialize, Serialize};

use super::previous_name;
use super::work::Place;

const SPARED: &str = "stage.spared";

/// The marker of a completely staged directory. Written last.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Marker {
    pub(crate) run: RunId,
    pub(crate) label: String,
    /// Inode of the staged directory, which identifies it across renames.
    pub(crate) ino: u64,
    /// Inode of the log dir that it replaces. A start may remove the staged directory, and make another.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) former: Option<u64>,
    /// For data that an earlier run replaced and kept: their name beside the live directory. `None` if the directory is
    /// in the work folder.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) kept_as: Option<String>,
    /// Whether the filesystem cannot exchange two directories in one step.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) lacks_exchange: bool,
}

impl Marker {
    /// Where a directory is unpacked.
    pub(crate) fn dir(place: &Place, run: &RunId) -> PathBuf {
        place.folder(run).join("stage")
    }

    /// Where the staged directory is before the swap, and the replaced one after it.
    pub(crate) fn stands(&self, place: &Place) -> PathBuf {
        match &self.kept_as {
            Some(name) => place.beside.join(name),
            None => Self::dir(place, &self.run),
        }
    }

    pub(crate) fn marker(place: &Place, run: &RunId) -> PathBuf {
        place.folder(run).join("stage.json")
    }

    /// An empty file that exists until the staged directory is first made live. Removing a file works on a full disk too.
    pub(crate) fn unused(place: &Place, run: &RunId) -> PathBuf {
        place.folder(run).join("stage.unused")
    }

    /// A file that holds room for the undo of shared segments.
    pub(crate) fn reserve(place: &Place, run: &RunId) -> PathBuf {
        place.folder(run).join("stage.reserve")
    }

    pub(crate) fn free_reserve(place: &Place, run: &RunId) {
        // ext4 gives the blocks out again once its journal has the removal.
        if fs::remove_file(Self::reserve(place, run)).is_ok() {
            place.sync(run).ok();
        }
    }

    /// Notes that the run swaps the rest of the dataset, and leaves this directory alone.
    pub(crate) fn spare(place: &Place, run: &RunId) -> Result<(), Error> {
        let path = place.create(run)?.join(SPARED);
        File::create(&path).at("create", &path)?;
        place.sync(run)
    }

    pub(crate) fn is_spared(spec: &DirSpec, run: &RunId) -> bool {
        Place::of(spec).is_ok_and(|place| place.folder(run).join(SPARED).exists())
    }

    /// Reads the marker; `None` if staging was not completed.
    pub(crate) fn read(place: &Place, run: &RunId) -> Result<Option<Self>, Error> {
        let path = Self::marker(place, run);
        let bytes = match kbo_disk::regular::read(&path, 64 << 20) {
            Ok(bytes) => bytes,
            Err(error) if is_gone(&error) => return Ok(None),
            Err(error) => return Err(error).at("read", &path),
        };
        let damaged = |why: String| Error::Damaged(format!("{} is damaged: {why}", path.display()));
        let staged: Self = serde_json::from_slice(&bytes).map_err(|error| damaged(error.to_string()))?;
        // The directory of this name will be renamed into the live place, so accept only names that kbo itself creates.
        let stray = staged
            .kept_as
            .as_ref()
            .filter(|name| previous_name::parse(place, name).is_none());
        if let Some(name) = stray {
            return Err(damaged(format!("{name:?} is not a name that kbo uses")));
        }
        Ok(Some(staged))
    }

    /// Marks the run's directory in the work folder as staged, or one that an earlier run `kept` beside the live one.
    pub(crate) fn declare(place: &Place, run: &RunId, label: &str, kept: Option<&Path>) -> Result<(), Error> {
        let dir = kept.map_or_else(|| Self::dir(place, run), Path::to_owned);
        let staged = Self {
            run: run.clone(),
            label: label.to_owned(),
            ino: fs::symlink_metadata(&dir).at("access", &dir)?.ino(),
            former: fs::symlink_metadata(&place.live)
                .ok()
                .filter(|_| place.is_log_dir())
                .map(|live| live.ino()),
            kept_as: kept.and_then(|kept| kept.file_name()?.to_str()).map(str::to_owned),
            lacks_exchange: renames::probe_at(&place.folder(run), None)?.is_none(),
        };
        let unused = Self::unused(place, run);
        File::create(&unused).at("create", &unused)?;
        staged.write(place)
    }

    pub(crate) fn write(&self, place: &Place) -> Result<(), Error> {
        let path = Self::marker(place, &self.run);
        let write = |file: &mut File| Ok(serde_json::to_writer(file, self)?);
        atomic::write(&path, &path.with_extension("tmp"), 0o666, write).at("write", &path)?;
        place.sync(&self.run)
    }

    /// Whether both directories stay, and their entries change places.
    pub(crate) fn goes_by_entries(&self, place: &Place) -> bool {
        place.is_mount_point || self.lacks_exchange
    }

    /// Whether `meta` belongs to the log dir that was live before the swap.
    pub(crate) fn is_former(&self, meta: &fs::Metadata) -> bool {
        Some(meta.ino()) == self.former
    }

    /// Whether `meta` belongs to the staged directory, rather than the live one. Both are on the same filesystem, so the
    /// inode is enough. On some filesystems the device number changes with a reboot.
    pub(crate) fn is(&self, meta: &fs::Metadata) -> bool {
        meta.ino() == self.ino
    }
}
