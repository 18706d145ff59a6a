//! Hashes and counts bytes while they are read or written.

use std::io::{self, Read, Write};

use kbo_core::manifest::Sha256;
use sha2::Digest;

/// A reader or a writer, with the size and the hash of what has gone through it.
pub(crate) struct HashStream<T> {
    pub(crate) inner: T,
    pub(crate) size: u64,
    hasher: sha2::Sha256,
}

impl<T> HashStream<T> {
    pub(crate) fn new(inner: T) -> Self {
        let hasher = sha2::Sha256::new();
        Self { inner, size: 0, hasher }
    }

    pub(crate) fn sha256(&self) -> Sha256 {
        Sha256(self.hasher.clone().finalize().into())
    }

    fn add(&mut self, bytes: &[u8]) {
        self.hasher.update(bytes);
        self.size += bytes.len() as u64;
    }
}

impl<T: Read> Read for HashStream<T> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        self.inner.read(bytes).inspect(|count| self.add(&bytes[..*count]))
    }
}

impl<T: Write> Write for HashStream<T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.inner.write(bytes).inspect(|count| self.add(&bytes[..*count]))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

/// Reads a source to its end. Returns its size and its hash.
pub(crate) fn measure(source: impl Read) -> io::Result<(u64, Sha256)> {
    let (mut source, mut buffer) = (HashStream::new(source), vec![0; 64 << 10]);
    while source.read(&mut buffer)? > 0 {}
    Ok((source.size, source.sha256()))
}

/// The hash of each content, in their order.
pub fn each(contents: &[&[u8]]) -> Vec<Sha256> {
    let hash = |content: &&[u8]| Sha256(sha2::Sha256::digest(content).into());
    contents.iter().map(hash).collect()
}

/// Reads each source to its end, two at a time. Returns their sizes and hashes, in their order.
pub fn measure_each<R: Read>(sources: impl IntoIterator<Item = R>) -> Vec<io::Result<(u64, Sha256)>> {
    sources.into_iter().map(measure).collect()
}
