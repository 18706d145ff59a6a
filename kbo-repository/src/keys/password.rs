//! Reads the password of a repository.
//!
//! kbo takes the first line of a file or of a command's output. restic takes all of it, without the blanks at its ends. If the two
//! readings differ, a new password gets a key for each, and either opens a repository.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::{fs, io};

use kbo_core::config::repository::Password;
use kbo_core::secret::Secret;
use kbo_disk::regular;

use crate::backend::Backend;
use crate::error::Error;
use crate::format::crypto::random;
use crate::keys;
use crate::repository::Repository;

/// The published password, for repositories that anybody with access to the files may read.
pub const PUBLISHED: &str = "kbo";

/// Size limit of a password file, in bytes.
const LONGEST: u64 = 1 << 16;

/// A password of 128 random bits.
///
/// # Errors
/// Fails if the system provides no random numbers.
pub fn new_password() -> Result<Secret, Error> {
    Ok(Secret::new(hex::encode(random::<16>()?)))
}

/// Reads the password: the first line, or what restic reads if that line is empty.
///
/// # Errors
/// Fails if the file is missing or readable by others, if the command fails, or if there is no password in it.
pub fn password(from: &Password) -> Result<Secret, Error> {
    Ok(Readings::of(from)?.first)
}

/// Reads the password in the way that opens a key of this repository. Warns if restic cannot open it with the same file.
///
/// # Errors
/// As for [`password`]. A wrong password is left to [`Repository::open`].
pub fn password_for(backend: &dyn Backend, from: &Password) -> Result<Secret, Error> {
    let Readings { first, of_restic } = Readings::of(from)?;
    let Some(of_restic) = of_restic else { return Ok(first) };
    if key_of(backend, &of_restic)?.is_some() {
        return Ok(of_restic);
    }
    // A byte order mark is part of the password only if the key was made with it.
    if let Some(unmarked) = first.expose().strip_prefix('\u{feff}').map(Secret::new)
        && unmarked != of_restic
        && key_of(backend, &unmarked)?.is_some()
    {
        return Ok(unmarked);
    }
    if let Password::File(file) = from
        && key_of(backend, &first)?.is_some()
    {
        let file = kbo_core::text::quoted(&file.display().to_string());
        tracing::warn!(
            "restic cannot open {} with {file}, because it reads blanks and further lines differently: \
             `kbo repository key add --password-file {file}` adds a key for it (with --second for the second repository)",
            backend.root().display()
        );
    }
    Ok(first)
}

/// The id of the key that a password opens.
fn key_of(backend: &dyn Backend, password: &Secret) -> Result<Option<String>, Error> {
    // Whoever opens the repository reports one that is missing or cannot be reached.
    let Ok(mut opened) = keys::opened(backend, password) else {
        return Ok(None);
    };
    Ok(opened.next().transpose()?.map(|(_, id)| id))
}

/// The password of a file or a command.
pub(crate) struct Readings {
    pub(crate) first: Secret,
    /// What restic reads, if that differs.
    pub(crate) of_restic: Option<Secret>,
}

impl Readings {
    pub(crate) fn of(from: &Password) -> Result<Self, Error> {
        let text = Secret::new(text(from)?);
        let text = text.expose();
        let line = text.lines().next().unwrap_or_default().trim_end_matches('\r');
        let whole = text.strip_prefix('\u{feff}').unwrap_or(text).trim();
        let first = if line.is_empty() { whole } else { line };
        if first.is_empty() {
            return Err(unusable(from, "its first line is empty"));
        }
        Ok(Self {
            first: Secret::new(first),
            of_restic: (whole != first && !whole.is_empty()).then(|| Secret::new(whole)),
        })
    }

    /// Gives each reading a key unless it has one. Returns the id of the last.
    pub(crate) fn complete(&self, repository: &Repository) -> Result<String, Error> {
        let key = |password| match key_of(&**repository.backend(), password)? {
            Some(id) => Ok(id),
            None => repository.add_key(password),
        };
        let first = key(&self.first)?;
        let Some(of_restic) = &self.of_restic else {
            return Ok(first);
        };
        let second = key(of_restic)?;
        tracing::warn!(
            "restic reads this password differently, because of blanks or further lines, so it has two keys: {first:.12} and {second:.12}"
        );
        Ok(second)
    }
}

impl Repository {
    /// Adds the password of a file or a command, so that both kbo and restic open the repository with it. Returns the id of its key.
    ///
    /// # Errors
    /// Fails if the password cannot be read, or a key cannot be written.
    pub fn add_key_from(&self, from: &Password) -> Result<String, Error> {
        let readings = Readings::of(from)?;
        match readings.of_restic {
            Some(_) => readings.complete(self),
            None => self.add_key(&readings.first),
        }
    }
}

fn text(from: &Password) -> Result<String, Error> {
    let text = match from {
        Password::Published => PUBLISHED.to_owned(),
        Password::File(file) => {
            let credentials = std::env::var_os("CREDENTIALS_DIRECTORY");
            match credential(file, credentials.as_deref().map(Path::new)) {
                Some(credential) => credential,
                None => {
                    closed(file)?;
                    regular::read_to_string(file, LONGEST)
                        .map_err(Error::io("read the repository's password from", file.display()))?
                }
            }
        }
        Password::Command(command) => printed(command)?,
    };
    Ok(text)
}

fn unusable(from: &Password, why: impl Into<String>) -> Error {
    let path = match from {
        Password::File(file) => file.display().to_string(),
        Password::Command(_) => "storage.password_command".to_owned(),
        Password::Published => "the repository's password".to_owned(),
    };
    Error::Unusable { path, why: why.into() }
}

/// The same password as systemd hands it to a service (`LoadCredential=`). It has the file's name, and counts instead of the file, which the
/// service's user need not be able to read. It is blank if systemd has not found the file.
fn credential(file: &Path, credentials: Option<&Path>) -> Option<String> {
    let text = regular::read_to_string(&credentials?.join(file.file_name()?), LONGEST).ok()?;
    (!text.trim().is_empty()).then_some(text)
}

/// Refuses a file that anybody but its owner can read.
fn closed(file: &Path) -> Result<(), Error> {
    let meta = match fs::metadata(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let why = "the repository's password file does not exist; `kbo repository init` creates it together with a new repository";
            return Err(unusable(&Password::File(file.to_owned()), why));
        }
        found => found.map_err(Error::io("read the repository's password from", file.display()))?,
    };
    // Kubernetes gives the files of a Secret to root, and lets a pod's user read them through its group.
    let is_lent = meta.uid() == 0 && !rustix::process::geteuid().is_root() && meta.mode() & 0o037 == 0;
    if meta.mode() & 0o077 == 0 || is_lent {
        return Ok(());
    }
    let why = format!(
        "the repository's password file is readable by others (mode {:04o}): chmod 600 {}",
        meta.mode() & 0o7777,
        kbo_core::text::quoted(&file.display().to_string())
    );
    Err(unusable(&Password::File(file.to_owned()), why))
}

fn printed(command: &str) -> Result<String, Error> {
    let from = Password::Command(command.to_owned());
    let output = Command::new("sh")
        .args(["-c", command])
        .stdin(Stdio::null())
        .stderr(Stdio::inherit())
        .output()
        .map_err(Error::io("run", "storage.password_command"))?;
    match output.status.success() {
        true => String::from_utf8(output.stdout).map_err(|_| unusable(&from, "its output is not UTF-8 text")),
        false => Err(unusable(&from, format!("it ended with {}", output.status))),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_password_is_the_first_line_of_a_closed_file_or_of_what_a_command_prints() {
        let temp = tempfile::tempdir().unwrap();
        let file = temp.path().join("password");
        fs::write(&file, "of the file\nmore\n").unwrap();
        let from = Password::File(file.clone());
        fs::set_permissions(&file, fs::Permissions::from_mode(0o640)).unwrap();
        let error = password(&from).unwrap_err().to_string();
        assert!(error.contains("chmod 600"), "{error}");
        fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
        assert_eq!(password(&from).unwrap().expose(), "of the file");
        let of = |command: &str| password(&Password::Command(command.to_owned()));
        assert_eq!(of("echo said").unwrap().expose(), "said");
        assert!(of("exit 3").unwrap_err().to_string().contains('3'));
        assert!(of("true").is_err());
        assert_ne!(new_password().unwrap(), new_password().unwrap());
    }

    #[test]
    fn a_credential_of_the_files_name_counts_instead_of_the_file() {
        let credentials = tempfile::tempdir().unwrap();
        let file = Path::new("/etc/kbo/repository.password");
        assert_eq!(credential(file, None), None);
        assert_eq!(
            credential(file, Some(credentials.path())),
            None,
            "one for something else"
        );
        let given = credentials.path().join("repository.password");
        fs::write(&given, "\n").unwrap();
        assert_eq!(
            credential(file, Some(credentials.path())),
            None,
            "systemd has not found the file"
        );
        fs::write(&given, "of systemd").unwrap();
        assert_eq!(
            credential(file, Some(credentials.path())).as_deref(),
            Some("of systemd")
        );
    }
}
