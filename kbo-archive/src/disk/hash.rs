//! Hashes and counts bytes while they are read or written, and hashes several contents at once.

use std::io::{self, BufRead, BufReader, Read, Write};

use kbo_core::manifest::Sha256;
pub use kbo_sha256::Hasher;
use sha2::Digest;

/// Bytes that are read at once. They stay in the processor's cache until they are hashed.
const READ: usize = 64 << 10;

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
    measure_with(source, Hasher::update)
}

/// The same, where `update` adds each piece to the hash.
pub(crate) fn measure_with(
    mut source: impl Read,
    mut update: impl FnMut(&mut Hasher, &[u8]),
) -> io::Result<(u64, Sha256)> {
    let (mut hasher, mut buffer) = (Hasher::default(), vec![0; READ]);
    while let count @ 1.. = source.read(&mut buffer)? {
        update(&mut hasher, &buffer[..count]);
    }
    Ok((hasher.size(), Sha256(hasher.finish())))
}

/// The hash of each content, in their order. Several are hashed at a time, so the more there are, the less time a lane is empty.
pub(crate) fn each(contents: &[&[u8]]) -> Vec<Sha256> {
    // With the shortest at the end, the lanes end at nearly the same time.
    let mut longest_first: Vec<_> = contents.iter().copied().enumerate().collect();
    longest_first.sort_by_key(|(_, content)| std::cmp::Reverse(content.len()));
    // Reading from memory cannot fail.
    in_lanes(longest_first.into_iter())
        .flatten()
        .map(|(_, hash)| hash)
        .collect()
}

/// Reads each source to its end, several at a time. Returns their sizes and hashes, in their order.
pub(crate) fn measure_each<R: Read>(sources: impl IntoIterator<Item = R>) -> Vec<io::Result<(u64, Sha256)>> {
    let buffered = sources.into_iter().map(|source| BufReader::with_capacity(READ, source));
    in_lanes(buffered.enumerate()).collect()
}

/// A source that is being hashed.
struct Lane<R> {
    number: usize,
    source: R,
    hasher: Hasher,
}

/// Measures numbered sources, and returns the results by their numbers. A lane takes the next source as soon as its own has ended.
fn in_lanes<R: BufRead>(sources: impl Iterator<Item = (usize, R)>) -> impl Iterator<Item = io::Result<(u64, Sha256)>> {
    let mut waiting = sources.fuse().map(|(number, source)| Lane {
        number,
        source,
        hasher: Hasher::default(),
    });
    let (mut lanes, mut results) = (vec![], std::collections::BTreeMap::new());
    loop {
        lanes.extend(waiting.by_ref().take(kbo_sha256::lanes() - lanes.len()));
        if lanes.is_empty() {
            return results.into_values();
        }
        let (at, ended) = advance(&mut lanes);
        if !ended
            .as_ref()
            .is_err_and(|error| error.kind() == io::ErrorKind::Interrupted)
        {
            let Lane { number, hasher, .. } = lanes.remove(at);
            results.insert(number, ended.map(|()| (hasher.size(), Sha256(hasher.finish()))));
        }
    }
}

/// Hashes until a source ends or fails. Returns its position among the lanes.
fn advance<R: BufRead>(lanes: &mut [Lane<R>]) -> (usize, io::Result<()>) {
    loop {
        let mut pieces = Vec::with_capacity(lanes.len());
        for (at, lane) in lanes.iter_mut().enumerate() {
            match lane.source.fill_buf() {
                Ok(piece @ [_, ..]) => pieces.push((&mut lane.hasher, piece)),
                ended => return (at, ended.map(drop)),
            }
        }
        let count = pieces.iter().map(|(_, piece)| piece.len()).min().unwrap_or_default();
        Hasher::update_each(pieces.into_iter().map(|(hasher, piece)| (hasher, &piece[..count])));
        lanes.iter_mut().for_each(|lane| lane.source.consume(count));
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn contents_keep_their_order_and_a_source_that_fails_harms_no_other(
            cases in vec((vec(any::<u8>(), 0..400), any::<bool>()), 0..9),
        ) {
            let contents: Vec<&[u8]> = cases.iter().map(|(content, _)| &content[..]).collect();
            let singly = contents.iter().map(|content| measure(*content).unwrap());
            prop_assert_eq!(each(&contents), singly.clone().map(|(_, hash)| hash).collect::<Vec<_>>());

            let sources = cases.iter().map(|(content, is_sound)| {
                let (head, tail) = content.split_at(content.len() / 3);
                // A directory cannot be read.
                head.chain(tail).chain(std::fs::File::open(if *is_sound { "/dev/null" } else { "/" }).unwrap())
            });
            let expected = singly.zip(&cases).map(|(measured, (_, is_sound))| is_sound.then_some(measured));
            prop_assert!(measure_each(sources).into_iter().map(Result::ok).eq(expected));
        }
    }
}
