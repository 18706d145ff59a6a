//! What a repository expects of the place where its files are: the same of a directory, of memory and of a bucket.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Mutex;
use std::time::SystemTime;

use kbo_core::manifest::Sha256;
use kbo_repository::{Backend, Directory, Entry, Kind};
use sha2::Digest;

const KINDS: [Kind; 5] = [Kind::Key, Kind::Lock, Kind::Snapshot, Kind::Index, Kind::Pack];

fn name(content: &[u8]) -> String {
    Sha256(sha2::Sha256::digest(content).into()).to_string()
}

fn is_missing<T>(result: &io::Result<T>) -> bool {
    result
        .as_ref()
        .is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
}

/// Holds a new, empty backend to its contract.
pub(crate) fn conforms(backend: &dyn Backend) {
    assert!(
        is_missing(&backend.read(Kind::Config, "")),
        "a new one has no configuration"
    );
    backend.write(Kind::Config, "", b"what kind").unwrap();
    backend.write(Kind::Config, "", b"what kind").unwrap();
    assert_eq!(backend.read(Kind::Config, "").unwrap(), b"what kind");
    for (number, kind) in (0..).zip(KINDS) {
        assert_eq!(backend.list(kind).unwrap(), [], "{kind:?}");
        let content: Vec<u8> = (0..300_000_u32).map(|at| (at % 241) as u8 ^ number).collect();
        let name = name(&content);
        assert!(is_missing(&backend.read(kind, &name)), "{kind:?}");
        backend.remove(kind, &name).unwrap();
        // The second time may be a repetition whose first attempt had succeeded.
        backend.write(kind, &name, &content).unwrap();
        backend.write(kind, &name, &content).unwrap();
        let listed = backend.list(kind).unwrap();
        assert_eq!(
            (listed.len(), listed[0].name.as_str(), listed[0].size),
            (1, name.as_str(), 300_000),
            "{kind:?}"
        );
        let age = SystemTime::now().duration_since(listed[0].modified).unwrap_or_default();
        assert!(age.as_secs() < 60, "{kind:?}: {age:?}");
        assert!(backend.read(kind, &name).unwrap() == content, "{kind:?}");
        for (at, length) in [(0, 10), (10, 90_000), (90_010, 200_000), (299_990, 10), (5, 0)] {
            let part = backend.read_at(kind, &name, at as u64, length).unwrap();
            assert!(part == content[at..at + length], "{kind:?} {at} {length}");
        }
        assert!(
            backend.read_at(kind, &name, 299_990, 11).is_err(),
            "{kind:?}: it is shorter"
        );
        if let Some(vouched) = backend.vouched(kind, &name).unwrap() {
            assert_eq!(vouched.size, 300_000, "{kind:?}");
            assert!(
                vouched.sha256.is_none_or(|sha256| sha256.to_string() == name),
                "{kind:?}"
            );
        }
        backend.remove(kind, &name).unwrap();
        backend.remove(kind, &name).unwrap();
        assert!(
            is_missing(&backend.read(kind, &name)) && backend.list(kind).unwrap().is_empty(),
            "{kind:?}"
        );
    }
}

/// Files by where they would be.
#[derive(Default)]
struct Memory(Mutex<BTreeMap<String, (Vec<u8>, SystemTime)>>);

impl Memory {
    fn at(&self, kind: Kind, name: &str) -> io::Result<Vec<u8>> {
        let place = self.path(kind, name).display().to_string();
        let files = self.0.lock().unwrap();
        files
            .get(&place)
            .map(|(content, _)| content.clone())
            .ok_or(io::ErrorKind::NotFound.into())
    }
}

impl Backend for Memory {
    fn root(&self) -> &Path {
        Path::new("/memory")
    }
    fn list(&self, kind: Kind) -> io::Result<Vec<Entry>> {
        let files = self.0.lock().unwrap();
        let entry = |(place, (content, modified)): (&String, &(Vec<u8>, SystemTime))| {
            let name = place.rsplit('/').next().unwrap_or_default().to_owned();
            (*place == self.path(kind, &name).display().to_string()).then_some(Entry {
                version: 0,
                size: content.len() as u64,
                modified: *modified,
                name,
            })
        };
        Ok(files.iter().filter_map(entry).collect())
    }
    fn read(&self, kind: Kind, name: &str) -> io::Result<Vec<u8>> {
        self.at(kind, name)
    }
    fn read_at(&self, kind: Kind, name: &str, at: u64, length: usize) -> io::Result<Vec<u8>> {
        let (content, at) = (self.at(kind, name)?, usize::try_from(at).unwrap());
        let part = content.get(at..at + length);
        part.map(<[u8]>::to_vec).ok_or(io::ErrorKind::UnexpectedEof.into())
    }
    fn write(&self, kind: Kind, name: &str, bytes: &[u8]) -> io::Result<()> {
        let place = self.path(kind, name).display().to_string();
        self.0
            .lock()
            .unwrap()
            .insert(place, (bytes.to_vec(), SystemTime::now()));
        Ok(())
    }
    fn remove(&self, kind: Kind, name: &str) -> io::Result<()> {
        self.0
            .lock()
            .unwrap()
            .remove(&self.path(kind, name).display().to_string());
        Ok(())
    }
}

#[test]
fn a_directory_keeps_the_contract_of_a_backend() {
    let temp = tempfile::tempdir().unwrap();
    let directory = Directory::new(temp.path().join("repository"));
    directory.create().unwrap();
    conforms(&directory);
}

#[test]
fn a_copy_without_the_empty_folder_of_locks_has_no_locks() {
    let temp = tempfile::tempdir().unwrap();
    let directory = Directory::new(temp.path());
    assert!(is_missing(&directory.list(Kind::Lock)), "its disk may not be mounted");
    directory.write(Kind::Config, "", b"what kind").unwrap();
    assert_eq!(directory.list(Kind::Lock).unwrap(), []);
    directory.write(Kind::Lock, &name(b"a lock"), b"a lock").unwrap();
    assert_eq!(directory.list(Kind::Lock).unwrap().len(), 1);
}

#[test]
fn memory_keeps_the_contract_of_a_backend() {
    conforms(&Memory::default());
}
