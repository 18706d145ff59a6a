//! `storage.repository`: a deduplicating repository beside the store, and the source of its password.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::ConfigError;
use super::bucket::{Bucket, SCHEME, bucket};
use super::raw::Raw;
use super::validate::{expand, missing, seconds, value};

/// A repository with the source of its password.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repository {
    /// `storage.repository`: its folder, or the address of its bucket.
    pub path: PathBuf,
    /// Source of the password.
    pub password: Password,
    /// `storage.lock_wait_seconds`: how long to wait for others who keep kbo out of it.
    pub lock_wait: Duration,
    /// `storage.append_only`: whether kbo deletes nothing there but its own locks.
    pub append_only: bool,
    /// How to reach it, if it is in a bucket.
    pub bucket: Option<Box<Bucket>>,
    /// kbo.toml without its secrets. Every backup carries it, so that a cluster can come back from the repository alone.
    pub definition: Option<String>,
    /// The folder in the store where this machine keeps what it has read of a repository with many backups.
    pub cache: Option<PathBuf>,
}

impl Repository {
    /// A repository in a local directory, with the default settings.
    pub fn in_folder(path: impl Into<PathBuf>, password: Password) -> Self {
        Self {
            path: path.into(),
            password,
            lock_wait: LOCK_WAIT,
            append_only: false,
            bucket: None,
            definition: None,
            cache: None,
        }
    }
}

/// How long kbo waits for a lock of others unless kbo.toml says otherwise: longer than the lock of a dead process lasts.
pub const LOCK_WAIT: Duration = Duration::from_secs(1900);

/// Source of a repository's password. The configuration never contains the password itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Password {
    /// The first line of this file, which only its owner may read.
    File(PathBuf),
    /// The first line of the output of this command, which `sh -c` runs.
    Command(String),
    /// The published password: anybody who has the repository can read it.
    Published,
}

/// The repository in `[storage]`, if there is one.
///
/// # Errors
/// A key is missing, is set twice, or has no valid value.
pub fn repository(raw: &Raw, home: Option<&Path>) -> Result<Option<Repository>, ConfigError> {
    let Raw { storage: raw, s3, .. } = raw;
    let given = [
        ("password_file", raw.password_file.is_some()),
        ("password_command", raw.password_command.is_some()),
        ("encryption", raw.encryption.is_some()),
    ];
    let mut given = given.iter().filter(|(_, is_given)| *is_given).map(|(key, _)| *key);
    let (first, second) = (given.next(), given.next());
    let others = [
        ("lock_wait_seconds", raw.lock_wait_seconds.is_some()),
        ("append_only", raw.append_only.is_some()),
    ];
    let other = others.iter().find(|(_, is_given)| *is_given).map(|(key, _)| *key);
    let path = raw.repository.as_deref().filter(|path| !path.as_os_str().is_empty());
    let Some(path) = path else {
        return match first.or(other) {
            None => Ok(None),
            Some(key) => Err(missing(
                "storage.repository",
                &format!("repository = \"/backup/repository\" beside {key}, or leave that out"),
            )),
        };
    };
    let address = path.to_str().filter(|path| path.contains("://"));
    if address.is_some_and(|address| !address.starts_with(SCHEME)) {
        let why = "neither a folder nor a bucket";
        return Err(value(
            "storage.repository",
            format!("{path:?}"),
            why,
            "a path, or s3://BUCKET/PREFIX",
        ));
    }
    if let (Some(first), Some(second)) = (first, second) {
        let key = format!("storage.{second}");
        let why = format!("{first} already sets the repository's password");
        return Err(value(&key, "...", &why, "only one of the two"));
    }
    let password = match (&raw.password_file, &raw.password_command, raw.encryption.as_deref()) {
        (Some(file), ..) => Password::File(expand(file, home)),
        (_, Some(command), _) => Password::Command(command.clone()),
        (_, _, Some("none")) => Password::Published,
        (_, _, Some(other)) => {
            let why = "a repository is encrypted by its password, or not at all";
            return Err(value(
                "storage.encryption",
                format!("{other:?}"),
                why,
                "\"none\", or password_file",
            ));
        }
        (None, None, None) => {
            let instead =
                "password_file = \"/etc/kbo/repository.password\" under [storage], which `kbo repository init` makes";
            return Err(missing("storage.password_file", instead));
        }
    };
    let bucket = address
        .map(|address| bucket(address, s3, home))
        .transpose()?
        .map(Box::new);
    Ok(Some(Repository {
        path: match &bucket {
            Some(bucket) => bucket.address().into(),
            None => expand(path, home),
        },
        password,
        lock_wait: seconds("storage.lock_wait_seconds", raw.lock_wait_seconds, LOCK_WAIT)?,
        append_only: raw.append_only.unwrap_or(false),
        bucket,
        definition: None,
        cache: raw.cold.as_ref().map(|cold| expand(cold, home).join(".kbo/cache")),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::raw::RawStorage;

    fn of(change: impl FnOnce(&mut RawStorage)) -> Result<Option<Repository>, String> {
        let mut raw = Raw::default();
        raw.storage.repository = Some("~/repository".into());
        change(&mut raw.storage);
        repository(&raw, Some(Path::new("/home/me"))).map_err(|error| error.to_string())
    }

    #[test]
    fn a_repository_has_one_password_from_somewhere() {
        let found = of(|raw| raw.password_file = Some("~/password".into()))
            .unwrap()
            .unwrap();
        assert_eq!(found.path, Path::new("/home/me/repository"));
        assert_eq!(found.password, Password::File("/home/me/password".into()));
        assert_eq!((found.lock_wait, found.append_only), (LOCK_WAIT, false));
        let found = of(|raw| raw.encryption = Some("none".to_owned())).unwrap().unwrap();
        assert_eq!(found.password, Password::Published);
        assert_eq!(repository(&Raw::default(), None).unwrap(), None);
    }

    #[test]
    fn what_is_missing_or_said_twice_is_named() {
        assert!(of(|_| ()).unwrap_err().contains("storage.password_file"));
        let alone = of(|raw| {
            raw.repository = None;
            raw.password_file = Some("/p".into());
        });
        assert!(alone.unwrap_err().contains("storage.repository"));
        let alone = of(|raw| {
            raw.repository = None;
            raw.append_only = Some(true);
        });
        assert!(alone.unwrap_err().contains("append_only"));
        let both = of(|raw| {
            raw.password_file = Some("/p".into());
            raw.encryption = Some("none".to_owned());
        });
        assert!(both.unwrap_err().contains("storage.encryption"));
        assert!(
            of(|raw| raw.encryption = Some("aes".to_owned()))
                .unwrap_err()
                .contains("aes")
        );
        let elsewhere = of(|raw| raw.repository = Some("ftp://x/y".into()));
        assert!(elsewhere.unwrap_err().contains("s3://BUCKET/PREFIX"));
    }

    #[test]
    fn a_bucket_is_a_repository_like_a_folder() {
        let found = of(|raw| {
            raw.repository = Some("s3://backups/kafka/".into());
            raw.password_file = Some("/p".into());
        });
        let found = found.unwrap().unwrap();
        assert_eq!(found.path, Path::new("s3://backups/kafka"));
        assert_eq!(found.bucket.unwrap().name, "backups");
    }
}
