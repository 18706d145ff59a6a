//! SHA-256 of several messages at once.
//!
//! Each round of SHA-256 waits for the one before, which leaves the SHA unit of an x86 processor idle for up to half of the time. The
//! rounds of a second message fill the gaps. Without that unit, as on Intel's processors before Ice Lake, the vector unit does the rounds
//! of eight messages, with AVX2 or AVX-512. Elsewhere `sha2` does them.
//!
//! This is a crate of its own so that every profile can optimise it: the tests run the code that is released.
//!
//! This crate is internal to kbo, and changes in any release. Programs use the crate `kbo`.

#[cfg(target_arch = "x86_64")]
mod x86;

use sha2::block_api::compress256;
#[cfg(target_arch = "x86_64")]
use x86::Unit;

const BLOCK: usize = 64;

type Block = [u8; BLOCK];
type State = [u32; 8];

/// FIPS 180-4, 5.3.3.
const INITIAL: State = [
    0x6a09_e667,
    0xbb67_ae85,
    0x3c6e_f372,
    0xa54f_f53a,
    0x510e_527f,
    0x9b05_688c,
    0x1f83_d9ab,
    0x5be0_cd19,
];

/// The hash of a message that arrives in pieces.
#[derive(Clone)]
pub struct Hasher {
    state: State,
    /// The bytes behind the last whole block are its first `filled`.
    block: Block,
    filled: usize,
    size: u64,
}

impl Default for Hasher {
    fn default() -> Self {
        Self {
            state: INITIAL,
            block: [0; BLOCK],
            filled: 0,
            size: 0,
        }
    }
}

impl Hasher {
    /// Bytes of the message so far.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Adds a piece.
    pub fn update(&mut self, piece: &[u8]) {
        compress(Unit::available().next(), &mut [self.take(piece)]);
    }

    /// Adds a piece to each message. It is fastest with [`lanes`] pieces of the same length.
    pub fn update_each<'a>(pieces: impl IntoIterator<Item = (&'a mut Self, &'a [u8])>) {
        let mut lanes = Vec::from_iter(pieces.into_iter().map(|(hasher, piece)| hasher.take(piece)));
        compress(Unit::available().next(), &mut lanes);
    }

    /// Ends the message.
    pub fn finish(mut self) -> [u8; 32] {
        let bits = self.size.wrapping_mul(8).to_be_bytes();
        self.update(&[0x80]);
        self.update(&[0; BLOCK][..(2 * BLOCK - bits.len() - self.filled) % BLOCK]);
        self.update(&bits);
        std::array::from_fn(|at| self.state[at / 4].to_be_bytes()[at % 4])
    }

    /// Deals with both ends of a piece. Returns the whole blocks between them, which the caller has to compress.
    fn take<'a>(&'a mut self, piece: &'a [u8]) -> Lane<'a> {
        self.size += piece.len() as u64;
        let (head, rest) = piece.split_at(piece.len().min((BLOCK - self.filled) % BLOCK));
        let (blocks, tail) = rest.as_chunks();
        for end in [head, tail] {
            self.block[self.filled..][..end.len()].copy_from_slice(end);
            self.filled += end.len();
            if self.filled == BLOCK {
                compress256(&mut self.state, &[self.block]);
                self.filled = 0;
            }
        }
        let state = &mut self.state;
        Lane { state, blocks }
    }
}

/// How many messages this processor hashes at once.
pub fn lanes() -> usize {
    Unit::available().next().map_or(1, Unit::lanes)
}

/// A message, and the blocks that are still to be compressed.
struct Lane<'a> {
    state: &'a mut State,
    blocks: &'a [Block],
}

fn compress(unit: Option<Unit>, mut lanes: &mut [Lane<'_>]) {
    lanes.sort_unstable_by_key(|lane| lane.blocks.len());
    while let Some(shortest) = lanes.first() {
        let (count, width) = (shortest.blocks.len(), unit.map_or(1, Unit::lanes).min(lanes.len()));
        let group = &mut lanes[..width];
        let is_done = count == 0 || unit.is_some_and(|unit| unit.compress(group, count));
        for lane in group {
            if !is_done {
                compress256(lane.state, &lane.blocks[..count]);
            }
            lane.blocks = &lane.blocks[count..];
        }
        lanes = &mut lanes[1..];
    }
}

/// Other architectures have none.
#[cfg(not(target_arch = "x86_64"))]
#[derive(Clone, Copy, Debug)]
enum Unit {}

#[cfg(not(target_arch = "x86_64"))]
impl Unit {
    fn available() -> impl Iterator<Item = Self> {
        std::iter::empty()
    }

    fn lanes(self) -> usize {
        match self {}
    }

    fn compress(self, _: &mut [Lane<'_>], _: usize) -> bool {
        match self {}
    }
}

#[cfg(test)]
mod tests {
    use sha2::{Digest, Sha256};

    use super::*;

    fn noise() -> Vec<u8> {
        (0..=255_u8).flat_map(|seed| Sha256::digest([seed])).collect()
    }

    #[test]
    fn two_messages_have_the_hashes_of_sha2_whatever_their_lengths_and_pieces() {
        let noise = noise();
        let lengths = || (0..200).chain([1000, 4000]);
        for (ours, theirs) in lengths().flat_map(|ours| lengths().map(move |theirs| (ours, theirs))) {
            let messages = [&noise[..ours], &noise[4001..][..theirs]];
            for cut in [0, 1, 63, 64, 65] {
                let (head, tail) = messages[0].split_at(cut.min(ours));
                let (other_head, other_tail) = messages[1].split_at((2 * cut).min(theirs));
                let (mut one, mut other) = (Hasher::default(), Hasher::default());
                Hasher::update_each([(&mut one, head), (&mut other, other_head)]);
                Hasher::update_each([(&mut other, other_tail), (&mut one, tail)]);
                let expected: [[u8; 32]; 2] = messages.map(|message| Sha256::digest(message).into());
                assert_eq!([one.finish(), other.finish()], expected, "{ours}, {theirs}, {cut}");
            }
        }
    }

    #[test]
    fn every_unit_of_this_processor_agrees_with_sha2_on_up_to_twenty_messages() {
        let noise = noise();
        for unit in Unit::available().map(Some).chain([None]) {
            for (number, lengths) in (0..=20).cycle().zip(noise.windows(20).take(2000)) {
                let message = |at: usize| &noise[301 * at..][..usize::from(lengths[at] % 19) * BLOCK];
                let messages = Vec::from_iter((0..number).map(message));
                let mut hashers = vec![Hasher::default(); messages.len()];
                let lanes = hashers
                    .iter_mut()
                    .zip(&messages)
                    .map(|(hasher, message)| hasher.take(message));
                compress(unit, &mut Vec::from_iter(lanes));
                for (hasher, message) in hashers.into_iter().zip(messages) {
                    assert_eq!(hasher.finish(), *Sha256::digest(message), "{unit:?}, {number}");
                }
            }
        }
    }
}
