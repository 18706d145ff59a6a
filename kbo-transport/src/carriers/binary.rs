//! The agent's program file: its digest, its name on a node, its libraries, and the architecture it was built for.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use kbo_core::ports::node::{NodeError, NodeErrorKind};
use sha2::{Digest, Sha256};

/// An agent program on this machine.
#[derive(Debug, Clone)]
pub(crate) struct AgentBinary {
    pub(crate) path: PathBuf,
    /// Size in bytes.
    pub(crate) size: u64,
    /// SHA-256 digest in hex.
    pub(crate) sha256: String,
    /// The architecture as `uname -m` prints it; `None` for a script or an architecture that is not in the table.
    pub(crate) machine: Option<&'static str>,
    /// Its loader and libraries, by their names on a node. Empty unless it is linked dynamically.
    pub(crate) libraries: Vec<(String, Self)>,
}

/// Identifies one version of a file. It changes whenever the file is replaced or modified.
#[derive(Debug, PartialEq, Eq)]
struct Version {
    path: PathBuf,
    file: (u64, u64),
    size: u64,
    changed: (i64, i64),
}

/// The program that was hashed last. All nodes get the same one, so a cluster of a hundred nodes needs one digest, not
/// a hundred.
static LAST: Mutex<Option<(Version, AgentBinary)>> = Mutex::new(None);

impl AgentBinary {
    /// The program for a node.
    ///
    /// # Errors
    /// [`NodeErrorKind::Agent`] if it cannot be read.
    pub(crate) fn of(path: &Path) -> Result<Self, NodeError> {
        Self::open(path).map_err(|error| {
            let text = format!("the agent's program {} cannot be read: {error}", path.display());
            NodeError::new(NodeErrorKind::Agent, text)
        })
    }

    /// Reads and hashes the file, unless this process has already hashed this version.
    fn open(path: &Path) -> io::Result<Self> {
        let file = kbo_archive::regular::open(path)?;
        let meta = file.metadata()?;
        let version = Version {
            path: path.to_owned(),
            file: (meta.dev(), meta.ino()),
            size: meta.size(),
            changed: (meta.ctime(), meta.ctime_nsec()),
        };
        // Locked while hashing, so that concurrent callers wait for the first digest instead of calculating their own.
        let mut last = LAST.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((known, binary)) = &*last
            && *known == version
        {
            return Ok(binary.clone());
        }
        let mut binary = Self::read(path, &file)?;
        for (name, path) in crate::linked::libraries(path, &file)? {
            binary.libraries.push((name, Self::read(&path, &File::open(&path)?)?));
        }
        *last = Some((version, binary.clone()));
        Ok(binary)
    }

    fn read(path: &Path, mut file: &File) -> io::Result<Self> {
        let mut hash = Sha256::new();
        let mut head = Vec::new();
        let mut size = 0u64;
        let mut buffer = vec![0; 256 * 1024];
        loop {
            let read = file.read(&mut buffer)?;
            if read == 0 {
                break;
            }
            if head.is_empty() {
                head = buffer[..read.min(32)].to_vec();
            }
            hash.update(&buffer[..read]);
            size += read as u64;
        }
        Ok(Self {
            path: path.to_owned(),
            size,
            sha256: hex::encode(hash.finalize()),
            machine: elf_machine(&head),
            libraries: vec![],
        })
    }

    /// The architecture that it was built for, if it cannot run on `machine`.
    pub(crate) fn misfit(&self, machine: &str) -> Option<&'static str> {
        self.machine.filter(|made_for| !machines(made_for).contains(&machine))
    }

    /// Opens the file for reading from the beginning.
    pub(crate) fn reader(&self) -> io::Result<File> {
        kbo_archive::regular::open(&self.path)
    }

    /// Its file name on a node, unique for each version, build and set of libraries.
    pub(crate) fn name(&self) -> String {
        let digest = self.libraries.iter().fold(self.sha256.clone(), |digest, (_, library)| {
            hex::encode(Sha256::digest(digest + &library.sha256))
        });
        format!("kbo-agent-{}-{}", env!("CARGO_PKG_VERSION"), &digest[..16])
    }
}

/// The target architecture of an ELF file, as `uname -m` prints it.
fn elf_machine(head: &[u8]) -> Option<&'static str> {
    if head.len() < 20 || !head.starts_with(b"\x7fELF") {
        return None;
    }
    let number = if head[5] == 2 {
        [head[19], head[18]]
    } else {
        [head[18], head[19]]
    };
    match u16::from_le_bytes(number) {
        3 => Some("i686"),
        21 => Some("ppc64le"),
        22 => Some("s390x"),
        40 => Some("armv7l"),
        62 => Some("x86_64"),
        183 => Some("aarch64"),
        243 => Some("riscv64"),
        _ => None,
    }
}

/// All names of an architecture that can run the program, as reported by `uname -m` or by a container engine.
pub(crate) fn machines(made_for: &str) -> Vec<&str> {
    match made_for {
        "x86_64" => vec!["x86_64", "amd64"],
        "aarch64" => vec!["aarch64", "arm64"],
        "i686" => vec!["i686", "i586", "i486", "i386", "386", "x86_64", "amd64"],
        "armv7l" => vec!["armv7l", "armv8l", "arm"],
        other => vec![other],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_very_program_is_made_for_this_machine() {
        let binary = AgentBinary::open(Path::new("/proc/self/exe")).unwrap();
        assert!(
            machines(binary.machine.unwrap()).contains(&std::env::consts::ARCH),
            "{binary:?}"
        );
        assert!(binary.name().ends_with(&binary.sha256[..16]));
    }
}
