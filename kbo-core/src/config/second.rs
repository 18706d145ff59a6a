//! `[second]`: a repository in another place, to which `kbo copy` copies the backups.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::raw::{Raw, RawS3, RawStorage};
use super::repository::{Password, Repository, repository};
use super::retention::{RawRetention, policies};
use super::validate::{missing, value};
use super::{ConfigError, NamedRepository, RepositoryName};

/// `[second]`
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RawSecond {
    /// Folder of the second repository, or `s3://BUCKET/PREFIX`. Default: none.
    pub repository: Option<PathBuf>,
    /// File whose first line is its password; only its owner may read it. `kbo --second repository init` creates it.
    pub password_file: Option<PathBuf>,
    /// Command whose first line of output is its password, instead of a file.
    pub password_command: Option<String>,
    /// `none` if anybody with access to the files may read the backups. Default: encrypted.
    pub encryption: Option<String>,
    /// Time to wait until others who keep kbo out of it are done. Default: 1900 seconds.
    pub lock_wait_seconds: Option<u64>,
    /// Delete nothing there but kbo's own locks: another machine rotates and prunes it. Default: no.
    pub append_only: Option<bool>,
    /// How to reach its bucket; nothing is taken from `[s3]`.
    pub s3: Option<RawS3>,
    /// How long it keeps backups. Default: as long as `[retention]` says.
    pub retention: Option<RawRetention>,
}

/// The repository in `[second]`, if there is one. `first` is that of `[storage]`.
pub(super) fn second(
    raw: &Raw,
    first: Option<&Repository>,
    home: Option<&Path>,
) -> Result<Option<NamedRepository>, ConfigError> {
    let cold = raw.storage.cold.clone();
    let Some(raw) = raw.second.clone() else { return Ok(None) };
    let as_first = Raw {
        storage: RawStorage {
            cold,
            repository: raw.repository,
            password_file: raw.password_file,
            password_command: raw.password_command,
            encryption: raw.encryption,
            lock_wait_seconds: raw.lock_wait_seconds,
            append_only: raw.append_only,
            ..RawStorage::default()
        },
        s3: raw.s3.unwrap_or_default(),
        ..Raw::default()
    };
    let repository = repository(&as_first, home).map_err(of_second)?;
    let instead = "repository = \"s3://BUCKET/PREFIX\" under [second], or leave the section out";
    let repository = repository.ok_or_else(|| missing("second.repository", instead))?;
    let instead = "repository = \"/backup/repository\" under [storage]: [second] gets its backups from there";
    distinct(
        first.ok_or_else(|| missing("storage.repository", instead))?,
        &repository,
    )?;
    let own = raw.retention.map(|raw| policies(&raw, None).map_err(of_second));
    Ok(Some(NamedRepository {
        name: RepositoryName::Second,
        settings: repository,
        retention: own.transpose()?,
    }))
}

fn distinct(first: &Repository, second: &Repository) -> Result<(), ConfigError> {
    let server = |repository: &Repository| repository.bucket.as_ref().and_then(|bucket| bucket.endpoint.clone());
    if first.path == second.path && server(first) == server(second) {
        let why = "it is storage.repository as well";
        return Err(value("second.repository", second.path.display(), why, "another place"));
    }
    match (&first.password, &second.password) {
        (Password::File(one), Password::File(other)) if one != other && one.file_name() == other.file_name() => {
            let why =
                "storage.password_file has the same file name, and systemd tells a service's passwords apart by that";
            Err(value("second.password_file", other.display(), why, "another file name"))
        }
        _ => Ok(()),
    }
}

/// An error about the keys of the first repository, with the names that they have in `[second]`.
fn of_second(mut error: ConfigError) -> ConfigError {
    if let ConfigError::Value { key, instead, .. } | ConfigError::Missing { key, instead } = &mut error {
        *key = format!("second.{}", key.strip_prefix("storage.").unwrap_or(key));
        *instead = instead
            .replace("[storage]", "[second]")
            .replace("repository.password", "second.password")
            .replace("kbo repository", "kbo --second repository");
    }
    error
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(change: impl FnOnce(&mut RawSecond)) -> Result<NamedRepository, String> {
        let mut given = RawSecond {
            repository: Some("s3://other/kafka".into()),
            password_file: Some("/etc/kbo/second.password".into()),
            ..RawSecond::default()
        };
        change(&mut given);
        let mut raw = Raw::default();
        (raw.second, raw.s3.region) = (Some(given), Some("of-the-first".to_owned()));
        let first = Repository::in_folder("/backup", Password::File("/etc/kbo/password".into()));
        let found = second(&raw, Some(&first), None);
        found.map(Option::unwrap).map_err(|error| error.to_string())
    }

    #[test]
    fn it_takes_no_setting_from_the_first_repository() {
        let found = of(|_| ()).unwrap();
        assert_eq!(found.retention, None);
        assert_eq!(found.settings.bucket.unwrap().region, None);
        let own = of(|raw| raw.retention.get_or_insert_default().days = Some(365));
        assert_eq!(own.unwrap().retention.unwrap().data.days, 365);
    }

    #[test]
    fn errors_name_its_own_keys() {
        type Change = fn(&mut RawSecond);
        let cases: [(Change, &str); 6] = [
            (|raw| *raw = RawSecond::default(), "second.repository is missing"),
            (|raw| raw.password_file = None, "second.password\" under [second]"),
            (
                |raw| raw.repository = Some("/backup/".into()),
                "storage.repository as well",
            ),
            (
                |raw| raw.password_file = Some("/root/password".into()),
                "the same file name",
            ),
            (
                |raw| raw.s3.get_or_insert_default().endpoint = Some("x".to_owned()),
                "second.s3.endpoint",
            ),
            (
                |raw| raw.retention.get_or_insert_default().days = Some(0),
                "second.retention.days",
            ),
        ];
        for (change, expected) in cases {
            let told = of(change).unwrap_err();
            assert!(told.contains(expected), "{expected:?} in {told}");
        }
    }
}
