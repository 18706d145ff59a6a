//! `[s3]`: the bucket of a repository, and how to reach it.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::ConfigError;
use super::raw::RawS3;
use super::validate::{expand, value};
use crate::run::floor::FreeFloor;

/// What the address of a bucket begins with.
pub const SCHEME: &str = "s3://";

/// A bucket, and how to reach it. It holds no secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bucket {
    /// Name of the bucket, without a prefix.
    pub name: String,
    /// What the names of all objects begin with, without a slash at either end. It may be empty.
    pub prefix: String,
    /// `s3.endpoint`: address of the server.
    pub endpoint: Option<String>,
    /// `s3.region`
    pub region: Option<String>,
    /// `s3.path_style`: whether the bucket's name is in the path.
    pub path_style: Option<bool>,
    /// Where the access key comes from.
    pub credentials: Credentials,
    /// `s3.ca`: PEM file with further authorities.
    pub ca: Option<PathBuf>,
    /// `s3.proxy`: address of a proxy.
    pub proxy: Option<String>,
    /// `s3.upload_limit`, in bytes per second.
    pub upload_limit: Option<u64>,
}

impl Bucket {
    /// Its address, as `storage.repository` names it.
    pub fn address(&self) -> String {
        match self.prefix.as_str() {
            "" => format!("{SCHEME}{}", self.name),
            prefix => format!("{SCHEME}{}/{prefix}", self.name),
        }
    }

    /// The files that it is reached with.
    pub fn files(&self) -> impl Iterator<Item = &PathBuf> {
        let key = match &self.credentials {
            Credentials::File { path, .. } => path.as_ref(),
            Credentials::Usual | Credentials::Command(_) => None,
        };
        self.ca.iter().chain(key)
    }
}

/// Where the access key of a bucket comes from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Credentials {
    /// The variables that start with `AWS_`, the user's credentials file, or the role of this machine.
    Usual,
    /// A section of a file in the format of the AWS command line.
    File {
        /// `s3.credentials_file`; `None` for the user's.
        path: Option<PathBuf>,
        /// `s3.profile`
        profile: Option<String>,
    },
    /// `s3.credentials_command`: it prints the key as JSON.
    Command(String),
}

/// The bucket at `address`, which begins with [`SCHEME`].
///
/// # Errors
/// The address or a key of `[s3]` is not valid.
pub fn bucket(address: &str, raw: &RawS3, home: Option<&Path>) -> Result<Bucket, ConfigError> {
    let rest = address.strip_prefix(SCHEME).unwrap_or(address);
    let (name, prefix) = rest.split_once('/').unwrap_or((rest, ""));
    let prefix = prefix.strip_suffix('/').unwrap_or(prefix);
    let is_plain = |part: &str| {
        let is_known = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
        !part.is_empty() && part != "." && part != ".." && part.chars().all(is_known)
    };
    if !is_plain(name) || !(prefix.is_empty() || prefix.split('/').all(is_plain)) {
        return Err(value(
            "storage.repository",
            format!("{address:?}"),
            "not the address of a bucket",
            "s3://BUCKET/PREFIX, with letters, digits, `.`, `-` and `_`",
        ));
    }
    let credentials = match (&raw.credentials_command, &raw.credentials_file, &raw.profile) {
        (None, None, None) => Credentials::Usual,
        (Some(command), None, None) => Credentials::Command(command.clone()),
        (None, file, profile) => Credentials::File {
            path: file.as_deref().map(|file| expand(file, home)),
            profile: profile.clone(),
        },
        (Some(_), ..) => {
            let why = "a file or a profile is set as well";
            return Err(value("s3.credentials_command", "...", why, "only one of them"));
        }
    };
    Ok(Bucket {
        name: name.to_owned(),
        prefix: prefix.to_owned(),
        endpoint: server("s3.endpoint", raw.endpoint.as_deref())?,
        region: raw.region.clone(),
        path_style: raw.path_style,
        credentials,
        ca: raw.ca.as_deref().map(|file| expand(file, home)),
        proxy: server("s3.proxy", raw.proxy.as_deref())?,
        upload_limit: raw.upload_limit.as_deref().map(rate).transpose()?,
    })
}

/// The address of a server. A login in it would be a secret in kbo.toml, and in errors.
fn server(key: &str, given: Option<&str>) -> Result<Option<String>, ConfigError> {
    let Some(address) = given else { return Ok(None) };
    let authority = ["http://", "https://"]
        .iter()
        .find_map(|scheme| address.strip_prefix(scheme));
    let wrong = |shown: String, why: &str| {
        Err(value(
            key,
            shown,
            why,
            "an address such as \"https://s3.example.org:9000\"",
        ))
    };
    match authority.map(|authority| authority.trim_end_matches('/')) {
        Some(authority) if authority.contains('@') => wrong("...".to_owned(), "kbo.toml must not contain a password"),
        Some(authority) if !authority.is_empty() && !authority.contains(['/', ' ', '?']) => {
            Ok(Some(address.trim_end_matches('/').to_owned()))
        }
        _ => wrong(format!("{address:?}"), "not the address of a server"),
    }
}

/// Bytes per second.
fn rate(text: &str) -> Result<u64, ConfigError> {
    match text.trim_end_matches("/s").parse() {
        Ok(FreeFloor::Bytes(bytes)) if bytes > 0 => Ok(bytes),
        _ => Err(value(
            "s3.upload_limit",
            format!("{text:?}"),
            "not a number of bytes",
            "a size such as \"50MiB\", which is counted per second",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(address: &str, change: impl FnOnce(&mut RawS3)) -> Result<Bucket, String> {
        let mut raw = RawS3::default();
        change(&mut raw);
        bucket(address, &raw, Some(Path::new("/home/me"))).map_err(|error| error.to_string())
    }

    #[test]
    fn an_address_names_a_bucket_and_a_prefix() {
        for (address, name, prefix) in [
            ("s3://backups/kafka/dev/", "backups", "kafka/dev"),
            ("s3://backups", "backups", ""),
        ] {
            let found = of(address, |_| ()).unwrap();
            assert_eq!((found.name.as_str(), found.prefix.as_str()), (name, prefix));
            assert_eq!(found.credentials, Credentials::Usual);
        }
        for wrong in ["s3://", "s3:///x", "s3://a/../b", "s3://a//b", "s3://a b"] {
            assert!(of(wrong, |_| ()).unwrap_err().contains("storage.repository"), "{wrong}");
        }
    }

    #[test]
    fn a_key_comes_from_one_place() {
        let found = of("s3://b", |raw| raw.credentials_file = Some("~/key".into())).unwrap();
        let path = Some(PathBuf::from("/home/me/key"));
        assert_eq!(found.credentials, Credentials::File { path, profile: None });
        let both = of("s3://b", |raw| {
            raw.profile = Some("kbo".to_owned());
            raw.credentials_command = Some("print-key".to_owned());
        });
        assert!(both.unwrap_err().contains("s3.credentials_command"));
    }

    #[test]
    fn a_password_in_an_address_is_refused_and_not_repeated() {
        for change in [
            |raw: &mut RawS3| raw.proxy = Some("http://me:hunter2@proxy:3128".to_owned()),
            |raw: &mut RawS3| raw.endpoint = Some("https://me:hunter2@s3.example.org".to_owned()),
        ] {
            let told = of("s3://b", change).unwrap_err();
            assert!(told.contains("password") && !told.contains("hunter2"), "{told}");
        }
        assert!(of("s3://b", |raw| raw.endpoint = Some("s3.example.org".to_owned())).is_err());
    }

    #[test]
    fn a_limit_is_a_size_a_second() {
        let limit = |text: &str| of("s3://b", |raw| raw.upload_limit = Some(text.to_owned()));
        assert_eq!(limit("50MiB").unwrap().upload_limit, Some(50 << 20));
        assert_eq!(limit("50MiB/s").unwrap().upload_limit, Some(50 << 20));
        for wrong in ["0", "5%", "fast"] {
            assert!(limit(wrong).unwrap_err().contains("s3.upload_limit"), "{wrong}");
        }
    }
}
