//! Takes the place of `bucket.rs` without the feature `s3`, so that no caller needs a `cfg`.

use std::io;
use std::path::{Path, PathBuf};

use kbo_core::config::bucket::Bucket as Settings;

use super::{Backend, Entry, Kind};

/// A bucket that cannot be reached, because the feature `s3` is off. Every access fails and says so.
pub struct Bucket(PathBuf);

fn refuse<T>() -> io::Result<T> {
    let why = "this kbo was built without S3: build it with the cargo feature `s3`, or use a repository in a folder";
    Err(io::Error::new(io::ErrorKind::Unsupported, why))
}

/// Fails, because the library that finds access keys is missing.
pub fn access_key(_profile: Option<&str>) -> io::Result<kbo_core::ports::login::AwsKey> {
    Err(io::Error::new(
        io::ErrorKind::Unsupported,
        "this kbo was built without the cargo feature `s3`",
    ))
}

impl Bucket {
    /// The one of a configuration. Only its address is used, for messages.
    pub fn new(settings: &Settings) -> Self {
        Self(settings.address().into())
    }

    pub(crate) fn note(&self, _: &str, _: &str) -> io::Result<()> {
        refuse()
    }

    pub(crate) fn refuses_to_overwrite(&self, _: &[u8]) -> io::Result<bool> {
        refuse()
    }
}

impl Backend for Bucket {
    fn root(&self) -> &Path {
        &self.0
    }

    fn list(&self, _: Kind) -> io::Result<Vec<Entry>> {
        refuse()
    }

    fn read(&self, _: Kind, _: &str) -> io::Result<Vec<u8>> {
        refuse()
    }

    fn read_at(&self, _: Kind, _: &str, _: u64, _: usize) -> io::Result<Vec<u8>> {
        refuse()
    }

    fn write(&self, _: Kind, _: &str, _: &[u8]) -> io::Result<()> {
        refuse()
    }

    fn remove(&self, _: Kind, _: &str) -> io::Result<()> {
        refuse()
    }

    fn is_near(&self) -> bool {
        false
    }
}
