//! Which program serves a store.

use std::ffi::OsString;
use std::io;
use std::path::PathBuf;

/// The program that is started as the store process. It must call [`super::serve`] with its standard input and output.
#[derive(Debug, Clone)]
pub struct StoreProgram {
    pub(super) program: PathBuf,
    pub(super) arguments: Vec<OsString>,
}

impl StoreProgram {
    /// Runs `program` with `arguments`.
    pub fn new(program: impl Into<PathBuf>, arguments: impl IntoIterator<Item = OsString>) -> Self {
        Self {
            program: program.into(),
            arguments: arguments.into_iter().collect(),
        }
    }

    /// Runs `kbo store-agent`, using the executable of this process.
    ///
    /// # Errors
    /// Fails if the system does not reveal the path of the executable.
    pub fn own() -> io::Result<Self> {
        Ok(Self::new(
            kbo_disk::system::own_path()?,
            [OsString::from("store-agent")],
        ))
    }
}
