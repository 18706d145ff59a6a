//! The record that kbo keeps in its folders: which files they hold, and which change is under way.

use std::collections::BTreeMap;

use kbo_core::ids::RunId;
use kbo_core::manifest::Sha256;
use kbo_core::ports::files::{MAX_FILES, is_name};
use kbo_disk::error::Error;
use kbo_disk::folder::Folder;
use serde::{Deserialize, Serialize};

const NAME: &str = ".kbo-record.json";
const TEMPORARY: &str = ".kbo-record.tmp";
const VERSION: u32 = 1;
const MAX_SIZE: u64 = 1 << 20;

/// The record in a folder of staged files. It stays when that becomes the folder of previous files. Staging writes it
/// last: a folder without a record is incomplete.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Record {
    version: u32,
    /// The run that staged the files.
    pub(super) run: RunId,
    pub(super) files: Vec<New>,
    /// Whether the previous files are back in place and the new ones in the folder.
    pub(super) rolled_back: bool,
    /// The change under way, which may be half done.
    pub(super) doing: Option<PendingChange>,
}

/// A new file, identified by inode and hash.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct New {
    pub(super) name: String,
    pub(super) ino: u64,
    pub(super) sha256: Sha256,
    /// Its mode, user and group as deployed. kbo 0.2 did not record them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) access: Option<(u32, u32, u32)>,
}

/// A change under way.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PendingChange {
    pub(super) what: ChangeKind,
    /// Inode of the directory. In a copy, such as a restored one, it differs and the other inodes mean nothing.
    pub(super) dir: u64,
    /// The inode of each file in place before the change.
    pub(super) before: BTreeMap<String, Option<u64>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ChangeKind {
    Commit,
    Undo,
    Rollback,
}

impl Record {
    pub(super) fn new(run: &RunId, files: Vec<New>) -> Self {
        Self {
            version: VERSION,
            run: run.clone(),
            files,
            rolled_back: false,
            doing: None,
        }
    }

    /// Reads the record of a folder; `None` if there is none.
    pub(super) fn read(folder: &Folder) -> Result<Option<Self>, Error> {
        let Some(record) = folder.read_json::<Self>(NAME, MAX_SIZE)? else {
            return Ok(None);
        };
        let damaged = |why: String| Error::Damaged(format!("{} is damaged: {why}", folder.path(NAME).display()));
        if record.version != VERSION {
            return Err(damaged(format!("version {} is not supported", record.version)));
        }
        // The directory may belong to a user other than root, so the record is not trusted.
        let doing = record.doing.iter().flat_map(|doing| doing.before.keys());
        let is_ours = record.names().chain(doing.map(String::as_str)).all(is_name);
        if record.files.len() > MAX_FILES || !is_ours {
            return Err(damaged("it contains an invalid file name".to_owned()));
        }
        Ok(Some(record))
    }

    /// Like `read`, but treats a damaged record as missing.
    pub(super) fn read_or_none(folder: &Folder) -> Result<Option<Self>, Error> {
        match Self::read(folder) {
            Err(error @ Error::Damaged(_)) => {
                tracing::warn!(%error, "ignoring a damaged record");
                Ok(None)
            }
            read => read,
        }
    }

    pub(super) fn write(&self, folder: &Folder) -> Result<(), Error> {
        folder.write_json(NAME, TEMPORARY, self)
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.files.iter().map(|file| file.name.as_str())
    }

    /// Records the change that begins now.
    pub(super) fn begin(&mut self, what: ChangeKind, dir: &Folder, folder: &Folder) -> Result<(), Error> {
        let before = self
            .names()
            .map(|name| Ok((name.to_owned(), dir.ino(name)?)))
            .collect::<Result<_, Error>>()?;
        self.doing = Some(PendingChange {
            what,
            dir: dir.stat()?.st_ino,
            before,
        });
        self.write(folder)
    }

    /// Records that no change is under way.
    pub(super) fn end(&mut self, folder: &Folder) -> Result<(), Error> {
        self.doing = None;
        self.write(folder)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_with_and_without_their_access_are_read_and_written_unchanged() {
        let golden = include_str!("../../../testdata/certs-record.json").trim_end();
        let record: Record = serde_json::from_str(golden).unwrap();
        assert_eq!(serde_json::to_string(&record).unwrap(), golden);
    }
}
