//! Hashes and counts bytes while they are read or written, and hashes several contents at once.

use std::io::{self, BufRead, BufReader, Read, Write};

use kbo_core::manifest::Sha256;
pub use kbo_sha256::Hasher;

/// Bytes that are read at once. They stay in the processor's cache until they are hashed.
const READ: usize = 64 << 10;

/// Bytes that SHA-256 takes at a time.
pub const BLOCK: usize = 64;

/// Messages, each with the piece that is added to it.
pub type Pieces<'a> = Vec<(&'a mut Hasher, &'a [u8])>;

/// Bytes of chunks that are hashed together. Chunks differ in length, so it takes more of them than there are lanes to keep those busy.
/// The memory of an agent is the limit.
pub fn portion() -> usize {
    match kbo_sha256::lanes() {
        ..=2 => 6 << 20,
        _ => 24 << 20,
    }
}

/// Hashes the pieces, and in a lane that they leave empty the first bytes of `rest`, at no cost. Returns how many of those it has taken.
pub fn with_spare_lane<'a>(mut pieces: Pieces<'a>, hasher: &'a mut Hasher, rest: &'a [u8]) -> usize {
    let longest = pieces.iter().map(|(_, piece)| piece.len()).max();
    let count = longest
        .filter(|_| pieces.len() < kbo_sha256::lanes())
        .unwrap_or(0)
        .min(rest.len());
    pieces.push((hasher, &rest[..count]));
    Hasher::update_each(pieces);
    count
}

/// The hash of one content.
pub fn of(content: &[u8]) -> Sha256 {
    let mut hasher = Hasher::default();
    hasher.update(content);
    Sha256(hasher.finish())
}

/// A reader or a writer, with the size and the hash of what has gone through it.
pub struct HashStream<T> {
    pub inner: T,
    pub size: u64,
    hasher: Hasher,
}

impl<T> HashStream<T> {
    pub fn new(inner: T) -> Self {
        let hasher = Hasher::default();
        Self { inner, size: 0, hasher }
    }

    pub fn sha256(&self) -> Sha256 {
        Sha256(self.hasher.clone().finish())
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
pub fn measure(source: impl Read) -> io::Result<(u64, Sha256)> {
    measure_each([source]).remove(0)
}

/// The hash of each content, in their order. Several are hashed at a time, so the more there are, the less time a lane is empty.
pub fn each(contents: &[&[u8]]) -> Vec<Sha256> {
    // With the shortest at the end, the lanes end at nearly the same time.
    let mut longest_first: Vec<_> = contents.iter().copied().enumerate().collect();
    longest_first.sort_by_key(|(_, content)| std::cmp::Reverse(content.len()));
    // Reading from memory cannot fail.
    in_lanes(longest_first.into_iter(), |pieces| Hasher::update_each(pieces))
        .flatten()
        .map(|(_, hash)| hash)
        .collect()
}

/// Reads each source to its end, several at a time. Returns their sizes and hashes, in their order.
pub fn measure_each<R: Read>(sources: impl IntoIterator<Item = R>) -> Vec<io::Result<(u64, Sha256)>> {
    measure_numbered(sources.into_iter().enumerate(), |pieces| Hasher::update_each(pieces))
}

/// The same in the order of their numbers, where `update` adds the pieces to the hashes.
pub fn measure_numbered<R: Read>(
    sources: impl Iterator<Item = (usize, R)>,
    update: impl FnMut(Pieces<'_>),
) -> Vec<io::Result<(u64, Sha256)>> {
    let buffered = sources.map(|(number, source)| (number, BufReader::with_capacity(READ, source)));
    in_lanes(buffered, update).collect()
}

/// A source that is being hashed.
struct Lane<R> {
    number: usize,
    source: R,
    hasher: Hasher,
}

/// Measures numbered sources, and returns the results by their numbers. A lane takes the next source as soon as its own has ended.
fn in_lanes<R: BufRead>(
    sources: impl Iterator<Item = (usize, R)>,
    mut update: impl FnMut(Pieces<'_>),
) -> impl Iterator<Item = io::Result<(u64, Sha256)>> {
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
        let (at, ended) = advance(&mut lanes, &mut update);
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
fn advance<R: BufRead>(lanes: &mut [Lane<R>], update: &mut impl FnMut(Pieces<'_>)) -> (usize, io::Result<()>) {
    loop {
        let mut pieces = Vec::with_capacity(lanes.len());
        for (at, lane) in lanes.iter_mut().enumerate() {
            match lane.source.fill_buf() {
                Ok(piece @ [_, ..]) => pieces.push((&mut lane.hasher, piece)),
                ended => return (at, ended.map(drop)),
            }
        }
        // A block that arrives in two pieces is hashed outside the lanes.
        let shortest = pieces.iter().map(|(_, piece)| piece.len()).min().unwrap_or_default();
        for (_, piece) in &mut pieces {
            *piece = &piece[..piece.len().min(shortest.next_multiple_of(BLOCK))];
        }
        let counts = Vec::from_iter(pieces.iter().map(|(_, piece)| piece.len()));
        update(pieces);
        lanes
            .iter_mut()
            .zip(counts)
            .for_each(|(lane, count)| lane.source.consume(count));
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
            cases in vec((vec(any::<u8>(), 0..400), any::<bool>()), 0..40),
        ) {
            let contents: Vec<&[u8]> = cases.iter().map(|(content, _)| &content[..]).collect();
            let singly = contents.iter().map(|content| (content.len() as u64, of(content)));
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
