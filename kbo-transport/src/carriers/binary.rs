//! The agent's program file: its digest, its name on a node, its libraries, and the architecture it was built for.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_disk::hash;
use kbo_disk::hash::Hasher;
use parking_lot::Mutex;

/// How a program for macOS begins.
const MACH_O: &[u8] = b"\xcf\xfa\xed\xfe";

/// An agent program on this machine.
#[derive(Debug, Clone)]
pub(crate) struct AgentBinary<D = ()> {
    pub(crate) path: PathBuf,
    /// Size in bytes.
    pub(crate) size: u64,
    pub(crate) sha256: D,
    /// The architecture as `uname -m` prints it; `None` for a script or an architecture that is not in the table.
    pub(crate) machine: Option<&'static str>,
    /// Its loader and libraries, by their names on a node. Empty unless it is linked dynamically.
    pub(crate) libraries: Vec<(String, Self)>,
}

/// The same with the SHA-256 digest of each file in hex. That takes a large part of a short run, and only a node that keeps the program needs it.
pub(crate) type HashedBinary = AgentBinary<String>;

/// Identifies one version of a file. It changes whenever the file is replaced or modified.
#[derive(Debug, PartialEq, Eq)]
struct Version {
    path: PathBuf,
    file: (u64, u64),
    size: u64,
    changed: (i64, i64),
}

/// The programs that have been hashed, so that a cluster of a hundred nodes needs one digest for each architecture.
static HASHED: Mutex<Vec<(Version, HashedBinary)>> = Mutex::new(Vec::new());

impl AgentBinary {
    /// The program for a node.
    ///
    /// # Errors
    /// [`NodeErrorKind::Agent`] if it cannot be read.
    pub(crate) fn of(path: &Path) -> Result<Self, NodeError> {
        let opened = kbo_disk::regular::open(path).and_then(|file| Self::linked(path, &file, |_| Ok(())));
        opened.map_err(|error| unreadable(path, &error))
    }
}

impl HashedBinary {
    /// The program for a node that keeps it.
    ///
    /// # Errors
    /// [`NodeErrorKind::Agent`] if it cannot be read.
    pub(crate) fn hashed(path: &Path) -> Result<Self, NodeError> {
        Self::open(path).map_err(|error| unreadable(path, &error))
    }

    /// Reads and hashes the file, unless this process has already hashed this version.
    fn open(path: &Path) -> io::Result<Self> {
        let file = kbo_disk::regular::open(path)?;
        let meta = file.metadata()?;
        let version = Version {
            path: path.to_owned(),
            file: (meta.dev(), meta.ino()),
            size: meta.size(),
            changed: (meta.ctime(), meta.ctime_nsec()),
        };
        // Locked while hashing, so that concurrent callers wait for the first digest instead of calculating their own.
        let mut hashed = HASHED.lock();
        if let Some((_, binary)) = hashed.iter().find(|(known, _)| *known == version) {
            return Ok(binary.clone());
        }
        let binary = Self::linked(path, &file, sha256)?;
        hashed.retain(|(known, _)| known.path != path);
        hashed.push((version, binary.clone()));
        Ok(binary)
    }

    /// Its file name on a node, unique for each version, build and set of libraries.
    pub(crate) fn name(&self) -> String {
        let digest = self.libraries.iter().fold(self.sha256.clone(), |digest, (_, library)| {
            hash::of((digest + &library.sha256).as_bytes()).to_string()
        });
        format!("kbo-agent-{}-{}", env!("CARGO_PKG_VERSION"), &digest[..16])
    }
}

impl<D> AgentBinary<D> {
    /// A program with its libraries.
    fn linked(path: &Path, file: &File, digest: fn(&File) -> io::Result<D>) -> io::Result<Self> {
        let read = |path: &Path, file: &File| {
            let mut head = [0; 32];
            let length = file.read_at(&mut head, 0)?;
            io::Result::Ok(Self {
                path: path.to_owned(),
                size: file.metadata()?.size(),
                sha256: digest(file)?,
                machine: elf_machine(&head[..length]).or(head.starts_with(MACH_O).then_some("macOS")),
                libraries: vec![],
            })
        };
        let mut binary = read(path, file)?;
        for (name, path) in crate::linked::libraries(path, file)? {
            binary.libraries.push((name, read(&path, &File::open(&path)?)?));
        }
        Ok(binary)
    }

    /// The program that takes its place on `machine`; `None` if it runs there itself. Every carrier chooses by this.
    ///
    /// # Errors
    /// [`NodeErrorKind::Agent`] if its package has none for that machine.
    pub(crate) fn substitute(&self, machine: &str) -> Result<Option<HashedBinary>, NodeError> {
        let counterpart = |made_for| super::package::counterpart(&self.path, made_for, machine);
        self.misfit(machine).map(counterpart).transpose()
    }

    /// The architecture that it was built for, if it cannot run on `machine`.
    pub(super) fn misfit(&self, machine: &str) -> Option<&'static str> {
        self.machine.filter(|made_for| !machines(made_for).contains(&machine))
    }

    /// Opens the file for reading from the beginning.
    pub(crate) fn reader(&self) -> io::Result<File> {
        kbo_disk::regular::open(&self.path)
    }
}

fn unreadable(path: &Path, error: &io::Error) -> NodeError {
    let text = format!("the agent's program {} cannot be read: {error}", path.display());
    NodeError::new(NodeErrorKind::Agent, text)
}

fn sha256(mut file: &File) -> io::Result<String> {
    let (mut hash, mut buffer) = (Hasher::default(), vec![0; 256 * 1024]);
    while let count @ 1.. = file.read(&mut buffer)? {
        hash.update(&buffer[..count]);
    }
    Ok(hex::encode(hash.finish()))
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
        let binary = HashedBinary::open(Path::new("/proc/self/exe")).unwrap();
        assert!(
            machines(binary.machine.unwrap()).contains(&std::env::consts::ARCH),
            "{binary:?}"
        );
        assert!(binary.name().ends_with(&binary.sha256[..16]));
    }
}
