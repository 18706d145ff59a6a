//! Reads the metadata log in place, while Kafka may be writing to it.

use std::fs;
use std::io::{self, Seek, SeekFrom};
use std::path::Path;

use kbo_core::flaw::Defect;
use kbo_disk::regular;

use super::{Image, covered, read_files};

/// Attempts. Kafka may remove a snapshot or a segment after the directory was listed.
const TRIES: usize = 3;

/// Reads the metadata log in a log dir; `None` if the log dir has none.
///
/// # Errors
/// Fails if a file cannot be read or is not part of a metadata log. The text names the file.
pub fn read_in(log_dir: &Path) -> Result<Option<Image>, Defect> {
    let dir = log_dir.join("__cluster_metadata-0");
    let mut found = attempt(&dir);
    for _ in 1..TRIES {
        if found.is_ok() {
            break;
        }
        found = attempt(&dir);
    }
    found
}

fn attempt(dir: &Path) -> Result<Option<Image>, Defect> {
    let said = |error: io::Error| format!("{}: {error}", dir.display());
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        entries => entries.map_err(said)?,
    };
    let mut names = vec![];
    for entry in entries {
        names.extend(entry.map_err(said)?.file_name().into_string().ok());
    }
    let open = |name: &String| {
        let path = dir.join(name);
        let (mut file, from) = (regular::open(&path)?, covered(&path, names.iter().map(String::as_str)));
        file.seek(SeekFrom::Start(from)).map(|_| file)
    };
    read_files(names.iter().zip(&names), open).map(Some)
}
