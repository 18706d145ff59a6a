//! Seeds: test data with their offsets in a file or a folder, which need neither a kbo.toml nor a cluster.

mod capture;
mod folder;
mod moment;
mod reading;
mod schemas;
mod selection;
mod settings;
mod trust;

use std::collections::BTreeMap;
use std::fmt;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

pub use capture::{Capture, Captured};
use folder::Folder;
pub use folder::{Unpacked, is_folder_name};
use jiff::Timestamp;
use kbo_archive::store::capture::CaptureFile;
use kbo_archive::store::{OpenBackup, verify_held};
use kbo_archive::topics::{Opened, Watch, hidden_records, look};
use kbo_core::ids::BackupId;
use kbo_core::manifest::CapturedSource;
use kbo_core::ports::topics::PartitionName;
use kbo_core::ports::whole::{ArchiveVerdict, Depth, VerifyProgress};
pub(crate) use selection::matching;

use super::branch::{Branch, Branching, Image, Imaging, Origin};
use super::drill::DrillEvent;
use crate::access::program::Program;
use crate::catalog::{Contents, Endpoint, VerifyMode, VerifyReport};
use crate::error::OrUsage;
use crate::records::replay::{Replay, ReplayEvent, Replayed, Target, blocking, only, run_each};
use crate::{Cancel, Error};

/// The error for a file that was changed on its way, if it shows that. This blocks.
pub fn mangled(path: &Path) -> Option<Error> {
    let (text, hint) = kbo_archive::store::mangled(path)?;
    Some(Error::new(crate::Outcome::Damaged, text).hint(hint))
}

/// Where a seed comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Kind {
    Empty,
    File(PathBuf),
    Folder(PathBuf),
    /// What a running branch with this name had a moment ago.
    Branch(String),
}

/// An exported backup, a [`Capture`], or a folder of text.
#[derive(Clone)]
pub struct Seed {
    pub(crate) kind: Kind,
    warnings: Vec<String>,
    pub(crate) backup: Arc<OpenBackup>,
    pub(crate) program: Program,
    pub(crate) cancel: Cancel,
}

impl Seed {
    /// Opens a file, whose records are verified when they are read, or reads a folder.
    ///
    /// # Errors
    /// Fails if it cannot be read, or is no whole export or capture. A mistake in a folder is named by file, line and field.
    pub async fn open(path: impl Into<PathBuf>) -> Result<Self, Error> {
        let path = path.into();
        blocking(move || {
            if path.is_dir() {
                return Ok(Self::of(Folder::pack(&path)?, Kind::Folder(path)));
            }
            kbo_disk::regular::open(&path).or_usage(|| format!("cannot open {}", path.display()))?;
            let backup = OpenBackup::of_file(&path).map_err(|error| mangled(&path).unwrap_or_else(|| error.into()))?;
            Ok(Self::of(backup, Kind::File(path)))
        })
        .await
    }

    /// The seed without topics.
    ///
    /// # Errors
    /// Fails if no temporary file can be written.
    pub async fn empty() -> Result<Self, Error> {
        blocking(|| {
            let output = CaptureFile::unnamed(&std::env::temp_dir())?;
            let (file, source) = (
                output.reader()?,
                CapturedSource {
                    is_made_up: true,
                    ..CapturedSource::default()
                },
            );
            // With a fixed time it has the same bytes each time, and finds its template again.
            output.write::<Error>(Timestamp::UNIX_EPOCH, source, |_| Ok(()))?;
            Ok(Self::of(
                OpenBackup::of_open(file, Path::new("the empty seed"))?,
                Kind::Empty,
            ))
        })
        .await
    }

    /// This blocks.
    pub(crate) fn of_branch(capture: &Capture, name: String) -> Result<Self, Error> {
        let (backup, warnings) = capture.unnamed(&name)?;
        Ok(Self {
            warnings,
            ..Self::of(backup, Kind::Branch(name))
        })
    }

    fn of(backup: OpenBackup, kind: Kind) -> Self {
        Self {
            kind,
            warnings: vec![],
            backup: Arc::new(backup),
            program: Program::default(),
            cancel: Cancel::default(),
        }
    }

    /// Names the program `kbo`, which hosts the branches. By default it is taken from PATH.
    #[must_use]
    pub fn program(self, file: impl Into<PathBuf>) -> Self {
        Self {
            program: Program::At(file.into()),
            ..self
        }
    }

    #[doc(hidden)]
    #[must_use]
    pub fn program_is_this(self) -> Self {
        Self {
            program: Program::This,
            ..self
        }
    }

    /// Lets this handle interrupt the start of branches and the making of images.
    #[must_use]
    #[doc(hidden)]
    pub fn cancel(self, cancel: Cancel) -> Self {
        Self { cancel, ..self }
    }

    /// The id of its backup, which is the time at which that began.
    #[doc(hidden)]
    pub fn id(&self) -> &BackupId {
        &self.backup.manifest().id
    }

    /// Whether it is a capture. Only an export can be imported and restored.
    #[doc(hidden)]
    pub fn is_capture(&self) -> bool {
        self.backup.manifest().is_capture()
    }

    /// Starts a branch of it, which belongs to this user and the working folder.
    ///
    /// # Errors
    /// As for [`Cluster::branch`](crate::Cluster::branch). It also refuses an image of the file's choice that is not known to be Kafka's.
    pub async fn branch(&self, how: &Branching, watch: impl Fn(DrillEvent<'_>) + Sync) -> Result<Branch, Error> {
        Origin::File(self).branch(how, &watch).await
    }

    /// Makes a container image that serves it.
    ///
    /// # Errors
    /// As for [`Self::branch`] and [`Cluster::image`](crate::Cluster::image).
    pub async fn image(&self, how: &Imaging, watch: impl Fn(DrillEvent<'_>) + Sync) -> Result<Image, Error> {
        Origin::File(self).image(how, &watch).await
    }

    /// Its topics, groups and records.
    ///
    /// # Errors
    /// Fails if it is damaged.
    pub async fn contents(&self) -> Result<Contents, Error> {
        let this = self.clone();
        blocking(move || this.look()).await
    }

    fn look(&self) -> Result<Contents, Error> {
        let watch = Watch {
            progress: &|_, _| {},
            cancel: &|| self.cancel.is_asked(),
        };
        Ok(Contents {
            id: self.id().clone(),
            picture: look(&*self.backup, &watch)?,
            backup: self.backup.clone(),
            argument: kbo_core::text::quoted(&self.to_string()),
        })
    }

    /// What it lacks of the running branch that it was read from.
    #[doc(hidden)]
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Writes a folder or a running branch as one file, and returns its size.
    ///
    /// # Errors
    /// Fails if it is a file already, or if the new one exists and `force` is not set.
    #[doc(hidden)]
    pub async fn pack(&self, to: Endpoint<'_, dyn Write + Send>, force: bool) -> Result<u64, Error> {
        let bytes = self.backup.bytes().filter(|_| !matches!(self.kind, Kind::File(_)));
        let mut bytes = bytes.ok_or_else(|| {
            Error::usage(format!("{self} is a file already")).hint("to write it as a folder, end the new name with /")
        })?;
        match to {
            Endpoint::File(path) => {
                let output = capture::create(path, force)?;
                blocking(move || Ok(output.copy(bytes)?)).await
            }
            Endpoint::Stream(mut output) => {
                let mut copy =
                    move || std::io::copy(&mut bytes, &mut output).and_then(|size| output.flush().map(|()| size));
                blocking(move || copy().or_usage(|| "cannot write the seed".to_owned())).await
            }
        }
    }

    /// Verifies it. Damage is in the report.
    ///
    /// # Errors
    /// Fails only if no thread can do the work.
    pub async fn verify(&self, mode: VerifyMode) -> Result<VerifyReport, Error> {
        let (backup, silent): (_, VerifyProgress) = (Arc::clone(&self.backup), Arc::new(|_, _, _| {}));
        if mode == VerifyMode::Quick {
            // It would not have opened without one of them.
            let archives = backup.manifest().archives.iter().map(|archive| ArchiveVerdict {
                name: archive.name.clone(),
                ok: true,
                findings: vec![],
            });
            return Ok(VerifyReport {
                id: self.id().clone(),
                findings: vec![],
                archives: archives.collect(),
                verdicts: vec![],
            });
        }
        let depth = if mode == VerifyMode::Deep {
            Depth::Records
        } else {
            Depth::Bytes
        };
        blocking(move || {
            Ok(verify_held(
                backup.archives(),
                backup.manifest(),
                depth,
                &silent,
                &AtomicBool::new(false),
            ))
        })
        .await
    }

    /// The number of records that the file holds before the start of each partition, where no reader shows them. Captures of 0.5 can
    /// have such records, and so can exports, which are never rewritten.
    ///
    /// # Errors
    /// Fails if it is damaged.
    #[doc(hidden)]
    pub async fn hidden_records(&self) -> Result<BTreeMap<PartitionName, u64>, Error> {
        let (Contents { backup, picture, .. }, cancel) = (self.contents().await?, self.cancel.clone());
        blocking(move || {
            let watch = Watch {
                progress: &|_, _| {},
                cancel: &|| cancel.is_asked(),
            };
            Ok(hidden_records(&*backup, picture, &watch)?)
        })
        .await
    }

    /// Writes the records of one of its topics to a running cluster. The offset maps are in `~/.local/state/kbo/replays` by default.
    ///
    /// # Errors
    /// As for [`Cluster::replay`](crate::Cluster::replay).
    pub async fn replay(
        &self,
        replay: Replay,
        target: Target,
        watch: impl Fn(ReplayEvent<'_>) + Send + Sync + 'static,
    ) -> Result<Replayed, Error> {
        only(
            self.replay_each(self.contents().await?, vec![replay], target, watch)
                .await?,
        )
    }

    /// The same for several topics of these, its contents.
    ///
    /// # Errors
    /// As for [`Cluster::replay_each`](crate::Cluster::replay_each).
    #[doc(hidden)]
    pub async fn replay_each(
        &self,
        Contents { backup, picture, .. }: Contents,
        replays: Vec<Replay>,
        target: Target,
        watch: impl Fn(ReplayEvent<'_>) + Send + Sync + 'static,
    ) -> Result<Vec<Replayed>, Error> {
        let maps = replays
            .first()
            .and_then(|replay| replay.maps.clone())
            .or_else(|| Some(state_folder()?.join("replays")));
        let maps =
            maps.ok_or_else(|| Error::usage("there is no folder for the offset map").hint("name one with --maps"))?;
        run_each(replays, backup, picture, maps, target, watch).await
    }

    /// The files that it is made of; `None` if they are not known.
    pub(crate) fn files(&self) -> Option<Vec<PathBuf>> {
        match &self.kind {
            Kind::Empty => Some(vec![]),
            Kind::File(path) => Some(vec![path.clone()]),
            Kind::Folder(path) => Some(
                folder::own_files(path)
                    .ok()?
                    .iter()
                    .map(|name| path.join(name))
                    .collect(),
            ),
            Kind::Branch(_) => None,
        }
    }

    /// What the names of its branches begin with.
    pub(crate) fn name(&self) -> String {
        let path = match &self.kind {
            Kind::Empty => return "empty".to_owned(),
            Kind::Branch(_) => return "copy".to_owned(),
            Kind::File(path) | Kind::Folder(path) => path,
        };
        let stem = path.file_stem().unwrap_or_default().to_string_lossy();
        stem.parse::<kbo_core::ids::BackupName>()
            .map_or_else(|_| "seed".to_owned(), |name| name.to_string())
    }
}

/// Where kbo keeps for seeds what a cluster has in its store.
pub(crate) fn state_folder() -> Option<PathBuf> {
    let named = std::env::var_os("XDG_STATE_HOME")
        .map(PathBuf::from)
        .filter(|folder| folder.is_absolute());
    let state = named.or_else(|| Some(std::env::home_dir()?.join(".local/state")));
    Some(state?.join("kbo"))
}

impl fmt::Display for Seed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.kind {
            Kind::File(path) | Kind::Folder(path) => path.display().fmt(f),
            Kind::Branch(name) => f.write_str(name),
            Kind::Empty => f.write_str("the empty seed"),
        }
    }
}

impl fmt::Debug for Seed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Seed").field(&self.kind).finish()
    }
}
