//! Creates a repository as configured in kbo.toml.

use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kbo_core::config::repository::{Password, Repository as Settings};
use kbo_core::secret::Secret;

use super::password::{PUBLISHED, Readings, new_password};
use crate::backend::{self, Backend, Bucket, Directory, Kind};
use crate::error::Error;
use crate::repository::Repository;

/// What the operator must know about a repository that was just created.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Created {
    /// The file of a new password; `None` if the password existed already.
    pub password_file: Option<PathBuf>,
}

/// Creates the configured repository, and a password file if it is missing.
///
/// # Errors
/// Fails if there is a repository already, or if a file cannot be written.
pub fn create(settings: &Settings) -> Result<Created, Error> {
    create_like(settings, None)
}

/// The same for a second repository, which cuts files where the `first` does.
///
/// # Errors
/// As for [`create`].
pub fn create_like(settings: &Settings, first: Option<&Repository>) -> Result<Created, Error> {
    let mut created = Created { password_file: None };
    if let Password::File(file) = &settings.password
        && !file.exists()
    {
        vacant(settings, file)?;
        write_password(file, &new_password()?)?;
        created.password_file = Some(file.clone());
    }
    let readings = Readings::of(&settings.password)?;
    let password = &readings.first;
    let text = text(&settings.path, &settings.password);
    match &settings.bucket {
        Some(bucket) => in_bucket(&Arc::new(Bucket::new(bucket)), password, &text, first)?,
        None => in_folder(&settings.path, password, &text, first)?,
    }
    if readings.of_restic.is_some() {
        readings.complete(&Repository::open(backend::of(settings), password)?)?;
    }
    Ok(created)
}

/// Fails if there is a repository already, or if nobody can say. A new password in `file` would then only be in the way.
fn vacant(settings: &Settings, file: &Path) -> Result<(), Error> {
    let backend = backend::of(settings);
    let path = settings.path.display().to_string();
    match backend.read(Kind::Config, "") {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(Error::io("create", path)(error)),
        Ok(_) => {
            let why = format!(
                "a repository already exists; write its password into {}",
                file.display()
            );
            Err(Error::Unusable { path, why })
        }
    }
}

fn in_folder(path: &Path, password: &Secret, text: &str, first: Option<&Repository>) -> Result<(), Error> {
    let directory = Directory::new(path);
    directory
        .create()
        .map_err(Error::io("make the folders of", path.display()))?;
    Repository::init_like(Arc::new(directory), password, first)?;
    let readme = path.join(README);
    let written = File::create(&readme).and_then(|mut file| {
        file.write_all(text.as_bytes())?;
        sync_new(&file, &readme)
    });
    written.map_err(Error::io("write", readme.display()))
}

fn in_bucket(bucket: &Arc<Bucket>, password: &Secret, text: &str, first: Option<&Repository>) -> Result<(), Error> {
    let backend: Arc<dyn Backend> = Arc::clone(bucket) as _;
    let at = bucket.path(Kind::Config, "").display().to_string();
    Repository::init_like(Arc::clone(&backend), password, first)?;
    let config = bucket.read(Kind::Config, "").map_err(Error::io("read", &at))?;
    if !bucket.refuses_to_overwrite(&config).map_err(Error::io("write", &at))? {
        tracing::warn!(
            "the server overwrites objects even if it is asked not to; never run two `kbo repository init` at the same time"
        );
    }
    // If somebody else has made a repository there at the same time, only one of the two is left.
    Repository::open(backend, password)?;
    let readme = bucket.root().join(README).display().to_string();
    bucket.note(README, text).map_err(Error::io("write", readme))
}

/// Writes the file of a password, which only its owner can read.
///
/// # Errors
/// The file exists, or it cannot be written.
pub fn write_password(file: &Path, password: &Secret) -> Result<(), Error> {
    written(file, password).map_err(Error::io("write", file.display()))
}

fn written(file: &Path, password: &Secret) -> io::Result<()> {
    if let Some(folder) = file.parent() {
        DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    }
    let mut opened = OpenOptions::new().write(true).create_new(true).mode(0o600).open(file)?;
    writeln!(opened, "{}", password.expose())?;
    sync_new(&opened, file)
}

/// Makes a new file durable, with its name.
fn sync_new(file: &File, path: &Path) -> io::Result<()> {
    file.sync_all()?;
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
    File::open(folder.unwrap_or(Path::new(".")))?.sync_all()
}

/// A file for whoever finds the repository.
const README: &str = "README.txt";

/// For whoever finds it and has never heard of kbo.
fn text(path: &Path, password: &Password) -> String {
    let secret = match password {
        Password::Published => format!(
            "IT IS NOT ENCRYPTED IN EFFECT: its password is \"{PUBLISHED}\", and published. Whoever can read this repository can read the backups,\n\
             with the keys and passwords that are in them.\n"
        ),
        Password::File(_) | Password::Command(_) => {
            "It is encrypted. If the password is lost, nobody can read it any more.\n".to_owned()
        }
    };
    let repository = match path.to_str().and_then(|path| path.strip_prefix("s3://")) {
        Some(bucket) => format!("s3:SERVER/{bucket}"),
        None => "THIS-FOLDER".to_owned(),
    };
    format!(
        "These are backups of Kafka clusters, made by kbo. They are in a repository of restic (https://restic.net), which reads it without kbo:\n\n\
         \x20   restic -r {repository} snapshots\n\
         \x20   restic -r {repository} restore SNAPSHOT --target DIRECTORY\n\n{secret}"
    )
}
