//! Puts a new seed into a folder, which may have an old one, and other files of its owner.
//!
//! The new one is written into a hidden folder in there, which is renamed once it is whole. Only then do the old files go. The new ones
//! are linked into place, so that the hidden folder is a whole seed until the visible one is.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use kbo_core::text::quoted;

use super::{DESCRIPTION, Folder, locked, on_a_deep_stack, own_files};
use crate::Error;
use crate::error::OrUsage;

const UNFINISHED: &str = ".kbo-unfinished";
const WHOLE: &str = ".kbo-whole";

pub(super) fn refuse_half_replaced(folder: &Path) -> Result<(), Error> {
    if !folder.join(WHOLE).exists() {
        return Ok(());
    }
    let [whole, folder] = [WHOLE, ""].map(|name| quoted(&folder.join(name).to_string_lossy()));
    Err(
        Error::usage(format!("kbo was stopped while it replaced the seed in {folder}"))
            .hint(format!("`kbo export {whole}/ {folder} --force` finishes that")),
    )
}

/// Fails unless a seed may be written into this folder. This blocks.
pub(in crate::sandboxes::seed) fn check(folder: &Path, force: bool) -> Result<(), Error> {
    let (shown, above) = (
        folder.display(),
        folder.parent().filter(|above| !above.as_os_str().is_empty()),
    );
    let mut entries = match folder.read_dir() {
        Err(error) if error.kind() == io::ErrorKind::NotFound && above.is_none_or(Path::is_dir) => return Ok(()),
        entries => entries.or_usage(|| format!("cannot write into {shown}"))?.flatten(),
    };
    if entries.all(|entry| [UNFINISHED, ".gitkeep"].iter().any(|name| entry.file_name() == *name)) {
        return Ok(());
    }
    let other = |error: Error| {
        let text = format!(
            "{shown} exists, and kbo replaces only a folder that is a seed: {}",
            error.message
        );
        Error::usage(text).hint("name a new folder")
    };
    if !folder.join(WHOLE).exists() {
        on_a_deep_stack(|| Folder::open(folder)?.prove()).map_err(other)?;
    }
    let own = own_files(folder)?;
    let mut within = own
        .iter()
        .flat_map(|file| Path::new(file).ancestors().skip(1))
        .chain([Path::new(super::SCHEMAS)]);
    if let Some(link) = within.find(|path| !path.as_os_str().is_empty() && folder.join(path).is_symlink()) {
        let text = format!(
            "{} is a link, and kbo replaces no files behind one",
            folder.join(link).display()
        );
        return Err(Error::usage(text).hint("name a new folder"));
    }
    if force {
        Ok(())
    } else {
        Err(Error::usage(format!("{shown} has a seed already")).hint("--force replaces it"))
    }
}

impl Folder {
    /// Other programs have files with the same ending. Beside a seed.toml, the first line of each is proof enough.
    fn prove(&self) -> Result<(), Error> {
        let mut has_records = false;
        let is_described = self.files.iter().any(|file| file == DESCRIPTION);
        for (topic, file) in self.topic_files()? {
            let Some(file) = file else { continue };
            self.lines(topic, file, |_, _| {
                has_records = true;
                Ok(!is_described)
            })?;
        }
        if is_described || has_records {
            Ok(())
        } else {
            Err(Error::usage(format!("it has neither a {DESCRIPTION} nor a record")))
        }
    }
}

/// A seed that is not whole yet. Dropping it leaves the folder as it was.
pub(super) struct Staging {
    folder: PathBuf,
    force: bool,
    is_new: bool,
    files: Vec<String>,
    _lock: Option<File>,
}

/// A link is removed, and not followed.
fn remove_folder(path: &Path) -> io::Result<()> {
    fs::remove_dir_all(path).or_else(|error| {
        if error.kind() == io::ErrorKind::NotFound {
            Ok(())
        } else {
            Err(error)
        }
    })
}

/// Only its owner may read a seed, as with a file.
fn make_folder_of(file: &Path) -> io::Result<()> {
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(file.parent().unwrap_or(file))
}

impl Staging {
    pub(super) fn begin(folder: &Path, force: bool) -> Result<Self, Error> {
        check(folder, force)?;
        let (is_new, unfinished) = (!folder.exists(), folder.join(UNFINISHED));
        make_folder_of(&unfinished).or_usage(|| format!("cannot create {}", folder.display()))?;
        let _lock = locked(folder, File::lock);
        // If kbo is killed, its real records stay there until the next time, and must not get into a commit.
        let ignore = unfinished.join(".gitignore");
        let made = remove_folder(&unfinished)
            .and_then(|()| make_folder_of(&ignore))
            .and_then(|()| fs::write(&ignore, "*\n"));
        made.or_usage(|| format!("cannot create {}", unfinished.display()))?;
        Ok(Self {
            folder: folder.to_owned(),
            force,
            is_new,
            files: vec![],
            _lock,
        })
    }

    pub(super) fn create(&mut self, name: &str) -> io::Result<File> {
        let path = self.folder.join(UNFINISHED).join(name);
        make_folder_of(&path)?;
        self.files.push(name.to_owned());
        OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)
    }

    /// Returns the size of its files.
    pub(super) fn finish(self) -> Result<u64, Error> {
        // Somebody may have put files there meanwhile.
        check(&self.folder, self.force)?;
        let (old, [unfinished, whole]) = (
            own_files(&self.folder)?,
            [UNFINISHED, WHOLE].map(|name| self.folder.join(name)),
        );
        let replace = || {
            let mut bytes = 0;
            for name in &self.files {
                let file = File::open(unfinished.join(name))?;
                bytes += file.sync_all().and(file.metadata())?.len();
            }
            remove_folder(&whole)?;
            fs::rename(&unfinished, &whole)?;
            File::open(&self.folder)?.sync_all()?;
            old.iter()
                .try_for_each(|name| fs::remove_file(self.folder.join(name)))?;
            for name in &self.files {
                let (from, to) = (whole.join(name), self.folder.join(name));
                make_folder_of(&to)?;
                // Folders that a virtual machine shares often have no links.
                fs::hard_link(&from, &to).or_else(|_| fs::copy(&from, &to).map(drop))?;
            }
            File::open(&self.folder)?.sync_all()?;
            fs::rename(&whole, &unfinished).map(|()| bytes)
        };
        replace().or_usage(|| format!("cannot write into {}", self.folder.display()))
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        let _ = remove_folder(&self.folder.join(UNFINISHED));
        if self.is_new {
            // This fails once it has files.
            let _ = fs::remove_dir(&self.folder);
        }
    }
}
