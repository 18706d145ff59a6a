//! Splits files into the chunks that a repository stores only once.
//!
//! Replicas of a partition contain the same record batches, but their files differ: segments begin and end elsewhere, old ones
//! have been deleted, new batches follow. So a chunk always ends with a batch, and the checksum of that batch alone decides
//! whether it does. Earlier data matters only up to the previous such batch. Files without batches are split into equal pieces.
//!
//! The end of a file ends a chunk too. If the segment then grows, that chunk would be stored again as the beginning of a longer one.
//! So a segment is also cut where the previous backup cut it: at its *hints*.

pub use kbo_core::ports::stream::CutKey;
use kbo_core::ports::stream::HINTS;
use kbo_kafka::files::rules::segment_file;
use kbo_kafka::files::segment::{HEADER, extent};

/// Average size of a chunk in bytes, as far as the batches allow.
const MEAN: usize = 2 << 20;

/// Bytes of the longest chunk. restic's own have no more.
pub(crate) const LONGEST: usize = MEAN * 4;

/// Most bytes that a [`Cutter`] needs to see before it cuts.
pub const UNCUT: usize = LONGEST + HEADER;

/// Whether the file with this path consists of record batches.
pub fn has_batches(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or(path);
    matches!(segment_file(name), Some((_, "log")))
}

/// Finds the ends of the chunks of one file.
pub struct Cutter {
    key: CutKey,
    mean: usize,
    next: Next,
    /// Position in the file at which the chunk begins.
    position: u64,
    /// The hints that are still ahead, last first.
    hints: Vec<u32>,
}

/// What the cutter expects next.
#[derive(Debug, Clone, Copy)]
enum Next {
    /// A batch that begins at this offset of the chunk.
    Batch { at: usize },
    /// The rest of a batch that is longer than the largest chunk.
    Long { left: usize },
    /// Data without batches, up to the end of the file.
    Pieces,
}

impl Cutter {
    /// Creates a cutter for the file with this path.
    pub fn new(key: CutKey, path: &str) -> Self {
        Self::with(key, has_batches(path), MEAN)
    }

    fn with(key: CutKey, has_batches: bool, mean: usize) -> Self {
        Self {
            key,
            mean,
            next: match has_batches {
                true => Next::Batch { at: 0 },
                false => Next::Pieces,
            },
            position: 0,
            hints: vec![],
        }
    }

    /// Also cuts at these positions, as long as each is the end of a batch. If one is not, they are of another file.
    pub fn hinted(self, mut hints: Vec<u32>) -> Self {
        hints.truncate(HINTS);
        hints.reverse();
        Self { hints, ..self }
    }

    /// Begins at `position`, the end of a chunk, and ignores the hints before `hinted`.
    pub fn skip_to(&mut self, position: u64, hinted: u64) {
        self.position = position;
        self.hints.retain(|hint| u64::from(*hint) >= hinted.max(position + 1));
    }

    /// The length of the chunk with which `uncut` begins, once that is known. `uncut` is all that has been read since the last cut, and
    /// `is_all` says that the file ends with it.
    pub fn cut(&mut self, uncut: &[u8], is_all: bool) -> Option<usize> {
        let length = match (self.decided(uncut), self.next) {
            (Some(length), _) => length,
            (None, _) if !is_all || uncut.is_empty() => return None,
            (None, Next::Batch { at }) if uncut.len() > self.mean * 4 => at,
            (None, _) => uncut.len(),
        };
        if let Next::Batch { at } = &mut self.next {
            *at = 0;
        }
        self.position += length as u64;
        // This also passes those between the pieces of a long batch.
        self.hints.pop_if(|hint| u64::from(*hint) == self.position);
        Some(length)
    }

    /// The length of the chunk, if the content ends it.
    fn decided(&mut self, uncut: &[u8]) -> Option<usize> {
        // restic has the same limit for chunks.
        let most = self.mean * 4;
        loop {
            let at = match self.next {
                Next::Batch { at } => at,
                Next::Pieces => return Some(self.mean / 2).filter(|piece| *piece <= uncut.len()),
                Next::Long { left } => {
                    let piece = Some(left.min(self.mean * 2)).filter(|piece| *piece <= uncut.len())?;
                    self.next = match left - piece {
                        0 => Next::Batch { at: 0 },
                        left => Next::Long { left },
                    };
                    return Some(piece);
                }
            };
            match extent(uncut.get(at..)?.first_chunk()?) {
                Some((length, crc)) if at + length <= most => {
                    let end = Some(at + length).filter(|end| *end <= uncut.len())?;
                    self.next = Next::Batch { at: end };
                    if self.is_hinted(end) || end >= self.mean / 4 && self.is_drawn(length, crc) {
                        return Some(end);
                    }
                }
                // What does not fit, or is no batch, begins a chunk.
                _ if at > 0 => return Some(at),
                Some((length, _)) => self.next = Next::Long { left: length },
                None => self.next = Next::Pieces,
            }
        }
    }

    /// Whether a hint names this end of a batch.
    fn is_hinted(&mut self, end: usize) -> bool {
        let position = self.position + end as u64;
        let hint = self.hints.last().map(|hint| u64::from(*hint));
        if hint.is_some_and(|hint| hint < position) {
            self.hints.clear();
        }
        hint == Some(position)
    }

    /// Whether the checksum of a batch makes it the last of a chunk.
    fn is_drawn(&self, length: usize, crc: u32) -> bool {
        // Depends on bytes rather than batches, so that small and large batches give chunks of similar size.
        let chance = ((length as u64) << 32) / (self.mean - self.mean / 4) as u64;
        mix(self.key.number() ^ u64::from(crc)) >> 32 < chance
    }
}

/// Mixes the bits of a number (the finaliser of splitmix64).
fn mix(number: u64) -> u64 {
    let number = (number ^ number >> 30).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let number = (number ^ number >> 27).wrapping_mul(0x94D0_49BB_1331_11EB);
    number ^ number >> 31
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use kbo_kafka::files::segment::testing::batch;
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    /// Small chunks, so that a test has hundreds of them.
    const SMALL: usize = 4096;

    fn cut(file: &[u8], portion: usize) -> Vec<Vec<u8>> {
        cut_by(Cutter::with(CutKey::of("a"), true, SMALL), file, portion)
    }

    fn cut_by(mut cutter: Cutter, file: &[u8], portion: usize) -> Vec<Vec<u8>> {
        let (mut chunks, mut from, mut read) = (vec![], 0, 0_usize);
        while read < file.len() {
            read = read.saturating_add(portion).min(file.len());
            while let Some(length) = cutter.cut(&file[from..read], read == file.len()) {
                chunks.push(file[from..from + length].to_vec());
                from += length;
            }
            assert!(read - from <= cutter.mean * 4 + HEADER);
        }
        chunks
    }

    fn hinted(file: &[u8], hints: Vec<u32>) -> Vec<Vec<u8>> {
        cut_by(Cutter::with(CutKey::of("a"), true, SMALL).hinted(hints), file, 1000)
    }

    fn ends(parts: &[Vec<u8>]) -> Vec<u32> {
        let end = |end: &mut u32, part: &Vec<u8>| {
            *end += u32::try_from(part.len()).unwrap();
            Some(*end)
        };
        parts.iter().scan(0, end).collect()
    }

    /// Batches with different content.
    fn batches(lengths: &[usize]) -> Vec<Vec<u8>> {
        let of = |(number, length): (usize, &usize)| {
            let content: Vec<u8> = (0..*length).map(|at| (at * 31 + number * 7) as u8).collect();
            batch(i64::try_from(number).unwrap() * 10, 10, 3, &content)
        };
        lengths.iter().enumerate().map(of).collect()
    }

    /// Chunks of `one` that `other` lacks.
    fn new_in(one: &[Vec<u8>], other: &[Vec<u8>]) -> usize {
        let known: HashSet<&Vec<u8>> = other.iter().collect();
        one.iter().filter(|chunk| !known.contains(chunk)).count()
    }

    /// How many chunks may differ after a change until both files are split at the same batch again. Usually it is one or two.
    const NEIGHBOURS: usize = 25;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn chunks_join_to_the_file_and_do_not_depend_on_portions(
            mut file in vec(0_usize..3000, 1..60).prop_map(|lengths| batches(&lengths).concat()),
            damage in any::<Option<prop::sample::Index>>(),
            portion in 1_usize..9000,
        ) {
            if let Some(at) = damage {
                let at = at.index(file.len());
                file[at] ^= 0x41;
            }
            let chunks = cut(&file, usize::MAX);
            prop_assert!(chunks.concat() == file);
            prop_assert!(chunks.iter().all(|chunk| !chunk.is_empty() && chunk.len() <= SMALL * 4));
            prop_assert!(cut(&file, portion) == chunks);
        }

        #[test]
        #[cfg_attr(not(feature = "thorough"), ignore = "cuts megabytes, many times")]
        fn only_the_neighbours_of_a_change_differ(
            lengths in vec(0_usize..900, 900..1200),
            at in 200_usize..700,
        ) {
            let batches = batches(&lengths);
            let whole = cut(&batches.concat(), usize::MAX);
            prop_assert!(whole.len() > 50);
            let (head, tail) = (cut(&batches[..at].concat(), 4000), cut(&batches[at..].concat(), 4000));
            // Segments that begin elsewhere.
            prop_assert!(new_in(&[head.clone(), tail.clone()].concat(), &whole) <= NEIGHBOURS);
            // The first batches are deleted, and new ones appended.
            prop_assert!(new_in(&tail, &whole) <= NEIGHBOURS);
            prop_assert!(new_in(&head, &whole) <= 1);
        }

        #[test]
        fn a_segment_that_grows_keeps_all_its_chunks(
            lengths in vec(prop_oneof![30 => 0_usize..900, 2 => 9000_usize..16_000, 1 => Just(SMALL * 9)], 1..200),
            growth in 1_usize..40,
        ) {
            let batches = batches(&lengths);
            let mut before: Vec<Vec<u8>> = vec![];
            for count in (1..=batches.len()).step_by(growth) {
                let chunks = hinted(&batches[..count].concat(), ends(&before));
                prop_assert!(chunks.starts_with(&before));
                before = chunks;
            }
        }

        #[test]
        fn whatever_the_hints_chunks_end_with_batches_and_join_to_the_file(
            lengths in vec(0_usize..900, 1..100),
            right in 0_usize..100,
            wrong in vec(prop_oneof![0_u32..50_000, any::<u32>()], 0..20),
        ) {
            let batches = batches(&lengths);
            let (file, of_batches) = (batches.concat(), ends(&batches));
            let chunks = hinted(&file, of_batches.iter().copied().take(right).chain(wrong).collect());
            prop_assert!(chunks.concat() == file && chunks.iter().all(|chunk| !chunk.is_empty()));
            prop_assert!(ends(&chunks).iter().all(|end| of_batches.contains(end)));
        }
    }

    #[test]
    fn a_batch_longer_than_any_chunk_is_cut_from_its_beginning_on() {
        let long = batch(0, 10, 3, &vec![5; SMALL * 9]);
        let small = batches(&[100, 100]).concat();
        let alone = cut(&long, 1000);
        assert!(alone[..alone.len() - 1].iter().all(|chunk| chunk.len() == SMALL * 2));
        let between = cut(&[&small[..], &long, &small].concat(), 1000);
        assert_eq!(between.len(), alone.len() + 2);
        assert!(between[1..=alone.len()] == alone[..]);
    }

    #[test]
    fn chunks_have_the_wanted_length_on_average_whatever_the_batches() {
        for length in [100, 1000, 4000] {
            let file = batches(&vec![length; 4_000_000 / length]).concat();
            let mean = file.len() / cut(&file, usize::MAX).len();
            assert!(
                (SMALL / 2..SMALL * 2).contains(&mean),
                "{mean} with batches of {length}"
            );
        }
    }

    #[test]
    fn files_without_batches_are_cut_into_pieces() {
        let cutter = Cutter::new(CutKey::of("a"), "orders-0/00000000000000000000.index");
        let chunks = cut_by(cutter, &vec![0; (5 << 20) / 2], usize::MAX);
        assert_eq!(ends(&chunks), [1 << 20, 2 << 20, 5 << 19]);
    }

    #[test]
    fn hints_are_dropped_after_a_wrong_one_and_beyond_their_limit() {
        let batches = batches(&vec![10; 2 * HINTS]);
        let (file, every) = (batches.concat(), ends(&batches));
        assert!(hinted(&file, [&[1], &every[..]].concat()) == cut(&file, 1000));
        let count = hinted(&file, every).len();
        assert!((HINTS..HINTS + 200).contains(&count), "{count}");
    }
}
