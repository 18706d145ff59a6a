//! The port to small files in a directory of a node, such as Kafka's keystores. They are replaced all or none.

use std::fmt;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::ids::RunId;
use crate::manifest::Sha256;
use crate::ports::node::{Named, NodeError, NodeErrorKind};

/// Maximum number of files in one request.
pub const MAX_FILES: usize = 64;
/// Maximum total size of the files in one request. Base64-encoded, they have to fit into a message of 4 MiB.
pub const MAX_BYTES: usize = 2 << 20;
/// Prefix of kbo's own entries in the directory.
pub const RESERVED: &str = ".kbo";

/// A node's directory of certificates.
///
/// # Contract
///
/// Every implementation passes `kbo_testing::conformance::files`.
///
/// - Nothing that Kafka reads changes before [`FilesRequest::Commit`].
/// - **Idempotence.** Every request can be repeated after any outcome, with the same result. The exception is
///   [`FilesRequest::Rollback`], which exchanges the files again.
/// - **Atomicity.** At any moment a file is either the old or the new one. A request that fails leaves all files
///   unchanged. If the node dies during a request, the next request of any kind repairs the state: it reverts a commit
///   or rollback, and finishes an undo.
/// - Links and other special files are replaced as such, never followed, and restored as they were. A directory is
///   refused.
/// - kbo's own folders in the directory are `.kbo-staged-RUN` and `.kbo-previous`, accessible to their owner only.
#[async_trait]
pub trait NodeFiles: Named {
    /// Installs small files in a directory of the node, or examines them. Takes no lease, and the container may run.
    async fn files(&self, request: &FilesRequest) -> Result<FilesReport, NodeError>;
}

/// A request about a directory of certificates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FilesRequest {
    /// Report the files with these names.
    Look {
        /// Absolute path of the directory.
        dir: String,
        /// File names in the directory.
        names: Vec<String>,
    },
    /// Write new files beside the old ones, set owner and mode, and read them back. Files that another run has staged
    /// and not committed are removed.
    Stage {
        /// The run that deploys the files.
        run: RunId,
        /// Absolute path of the directory. It is created with mode 0750 if only the last component is missing. Its
        /// owner is that of the first file, else that of Kafka's data.
        dir: String,
        /// The files to stage for that directory.
        files: Vec<NewFile>,
    },
    /// Put the run's staged files in place, each by one rename. The previous files are kept for
    /// [`FilesRequest::Rollback`]. If a rename fails, the earlier ones are reverted.
    Commit {
        /// The run that staged the files.
        run: RunId,
        /// Absolute path of the directory.
        dir: String,
    },
    /// Revert the run's commit completely: its files are staged again, and the files kept for a rollback are those from
    /// before. Does nothing if the run has committed nothing.
    Undo {
        /// The run that committed the files.
        run: RunId,
        /// Absolute path of the directory.
        dir: String,
    },
    /// Exchange the files with those from before the last commit. A second rollback exchanges them again. A file
    /// without a predecessor is removed by the first.
    Rollback {
        /// Absolute path of the directory.
        dir: String,
    },
    /// Remove files that were staged and not committed, of all runs.
    Drop {
        /// Absolute path of the directory.
        dir: String,
    },
}

impl FilesRequest {
    /// The directory that the request refers to.
    pub fn dir(&self) -> &str {
        match self {
            FilesRequest::Look { dir, .. }
            | FilesRequest::Stage { dir, .. }
            | FilesRequest::Commit { dir, .. }
            | FilesRequest::Undo { dir, .. }
            | FilesRequest::Rollback { dir }
            | FilesRequest::Drop { dir } => dir,
        }
    }

    /// In a word, for logs and errors.
    pub fn name(&self) -> &'static str {
        match self {
            FilesRequest::Look { .. } => "look",
            FilesRequest::Stage { .. } => "stage",
            FilesRequest::Commit { .. } => "commit",
            FilesRequest::Undo { .. } => "undo",
            FilesRequest::Rollback { .. } => "rollback",
            FilesRequest::Drop { .. } => "drop",
        }
    }

    /// Validates the request: no path outside the directory, no reserved name, no excess of files or bytes.
    ///
    /// # Errors
    /// [`NodeErrorKind::State`] with the reason.
    pub fn check(&self) -> Result<(), NodeError> {
        let refuse = |text: String| Err(NodeError::new(NodeErrorKind::State, text));
        let dir = self.dir();
        let is_clean = dir.starts_with('/') && !dir.contains('\0') && dir.split('/').all(|part| part != "..");
        if !is_clean || dir.split('/').all(|part| part.is_empty() || part == ".") || dir.len() > 4000 {
            return refuse(format!("{dir:?} is not an absolute path of a directory"));
        }
        let names: Vec<&str> = match self {
            FilesRequest::Look { names, .. } => names.iter().map(String::as_str).collect(),
            FilesRequest::Stage { files, .. } => files.iter().map(|file| file.name.as_str()).collect(),
            _ => return Ok(()),
        };
        if names.len() > MAX_FILES {
            return refuse(format!(
                "{} files requested, at most {MAX_FILES} are allowed",
                names.len()
            ));
        }
        if let Some(name) = names.iter().find(|name| !is_name(name)) {
            return refuse(format!("{name:?} is not a valid file name for {dir}"));
        }
        let FilesRequest::Stage { files, .. } = self else {
            return Ok(());
        };
        if files.is_empty() {
            return refuse(format!("no files given for {dir}"));
        }
        if let Some((at, name)) = names.iter().enumerate().find(|(at, name)| names[..*at].contains(name)) {
            return refuse(format!("file {at} has the same name as another one: {name:?}"));
        }
        if let Some(file) = files.iter().find(|file| file.mode & !0o777 != 0) {
            return refuse(format!(
                "{}: mode {:o} has more than permission bits",
                file.name, file.mode
            ));
        }
        let bytes: usize = files.iter().map(|file| file.bytes.len()).sum();
        if bytes > MAX_BYTES {
            return refuse(format!(
                "the files for {dir} have {bytes} bytes, at most {MAX_BYTES} are allowed"
            ));
        }
        Ok(())
    }
}

/// Whether `name` is valid for a file: a single path component that is not reserved for kbo.
pub fn is_name(name: &str) -> bool {
    (1..=200).contains(&name.len())
        && !name.contains('/')
        && !name.chars().any(char::is_control)
        && !name.chars().all(|c| c == '.')
        && !name.starts_with(RESERVED)
}

/// A file to install.
#[derive(Clone, PartialEq, Eq)]
pub struct NewFile {
    /// Name in the directory.
    pub name: String,
    /// Content, possibly a private key.
    pub bytes: Zeroizing<Vec<u8>>,
    /// Permission bits, such as `0o600`.
    pub mode: u32,
    /// uid and gid. If `None`, those of the replaced file, else those of the directory.
    pub owner: Option<(u32, u32)>,
}

impl fmt::Debug for NewFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "NewFile({}, {} bytes, {:o})", self.name, self.bytes.len(), self.mode)
    }
}

/// State of the directory after a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FilesReport {
    /// The requested, staged or installed files, in the order of the request. After a commit, an undo or a rollback
    /// these are the files now in place. Missing files and special files are left out.
    pub files: Vec<PlacedFile>,
    /// Names of the files that a rollback would restore.
    pub previous: Vec<String>,
    /// The deployment that a rollback would revert; `None` if no files are kept or the agent is of kbo 0.1.0.
    #[serde(default)]
    pub kept: Option<RollbackOrigin>,
}

/// Origin of the files kept for a rollback.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RollbackOrigin {
    /// The run that replaced them.
    pub run: RunId,
    /// Whether they were restored since. Another rollback would then install the run's files again.
    pub rolled_back: bool,
}

/// A file in the directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlacedFile {
    /// Name in the directory.
    pub name: String,
    /// SHA-256 of the content.
    pub sha256: Sha256,
    /// Permission bits.
    pub mode: u32,
    /// Numeric user id.
    pub uid: u32,
    /// Numeric group id.
    pub gid: u32,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stage(dir: &str, files: &[(&str, usize, u32)]) -> Result<(), NodeError> {
        let file = |(name, length, mode): &(&str, usize, u32)| NewFile {
            name: (*name).to_owned(),
            bytes: vec![0; *length].into(),
            mode: *mode,
            owner: None,
        };
        let request = FilesRequest::Stage {
            run: "20261125T050000Z".parse().expect("a run"),
            dir: dir.to_owned(),
            files: files.iter().map(file).collect(),
        };
        request.check()
    }

    #[test]
    fn what_leads_out_of_the_directory_is_refused() {
        assert_eq!(
            stage("/data/cluster/certificates", &[("k.p12", 3, 0o600), ("..k", 0, 0o777)]),
            Ok(())
        );
        let long = "x".repeat(201);
        for name in [
            "",
            ".",
            "..",
            "...",
            "a/b",
            "/etc/shadow",
            "a\0b",
            "a\nb",
            ".kbo-previous",
            ".kbo",
            &long,
        ] {
            assert!(stage("/certs", &[(name, 1, 0o600)]).is_err(), "{name:?}");
        }
        for dir in ["", "/", "//.", "certs", "./certs", "/certs/../etc", "/..", "/a\0b"] {
            assert!(stage(dir, &[("k", 1, 0o600)]).is_err(), "{dir:?}");
        }
    }

    #[test]
    fn too_much_is_refused() {
        assert!(stage("/certs", &[]).is_err());
        assert!(stage("/certs", &[("k", 1, 0o600), ("k", 2, 0o600)]).is_err());
        assert!(stage("/certs", &[("k", 1, 0o4600)]).is_err());
        assert!(stage("/certs", &[("k", MAX_BYTES, 0o600)]).is_ok());
        assert!(stage("/certs", &[("k", MAX_BYTES, 0o600), ("l", 1, 0o600)]).is_err());
        let names: Vec<String> = (0..=MAX_FILES).map(|n| n.to_string()).collect();
        let files: Vec<(&str, usize, u32)> = names.iter().map(|name| (name.as_str(), 1, 0o600)).collect();
        assert!(stage("/certs", &files).is_err());
        assert!(stage("/certs", &files[1..]).is_ok());
    }
}
