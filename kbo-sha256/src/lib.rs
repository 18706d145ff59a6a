//! SHA-256 of two messages at once.
//!
//! Each round of SHA-256 waits for the one before, which leaves the SHA unit of an x86 processor idle for up to half of the time. The
//! rounds of a second message fill the gaps. On other processors, and for a single message, `sha2` does the rounds.
//!
//! This is a crate of its own so that every profile can optimise it: the tests run the code that is released.

#[cfg(target_arch = "x86_64")]
mod x86;

use sha2::block_api::compress256;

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
        let blocks = self.take(piece);
        compress256(&mut self.state, blocks);
    }

    /// Adds a piece to each of two messages. The shorter piece costs a fraction of its usual time.
    pub fn update_both(&mut self, piece: &[u8], other: &mut Self, other_piece: &[u8]) {
        let (ours, theirs) = (self.take(piece), other.take(other_piece));
        #[cfg(target_arch = "x86_64")]
        let done = x86::compress([&mut self.state, &mut other.state], [ours, theirs]);
        #[cfg(not(target_arch = "x86_64"))]
        let done = 0;
        compress256(&mut self.state, &ours[done..]);
        compress256(&mut other.state, &theirs[done..]);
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
    fn take<'a>(&mut self, piece: &'a [u8]) -> &'a [Block] {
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
        blocks
    }
}

#[cfg(test)]
mod tests {
    use sha2::{Digest, Sha256};

    use super::*;

    #[test]
    fn two_messages_have_the_hashes_of_sha2_whatever_their_lengths_and_pieces() {
        let noise: Vec<u8> = (0..=255_u8).flat_map(|seed| Sha256::digest([seed])).collect();
        let lengths = || (0..200).chain([1000, 4000]);
        for (ours, theirs) in lengths().flat_map(|ours| lengths().map(move |theirs| (ours, theirs))) {
            let messages = [&noise[..ours], &noise[4001..][..theirs]];
            for cut in [0, 1, 63, 64, 65] {
                let (head, tail) = messages[0].split_at(cut.min(ours));
                let (other_head, other_tail) = messages[1].split_at((2 * cut).min(theirs));
                let (mut one, mut other) = (Hasher::default(), Hasher::default());
                one.update_both(head, &mut other, other_head);
                other.update_both(other_tail, &mut one, tail);
                let expected: [[u8; 32]; 2] = messages.map(|message| Sha256::digest(message).into());
                assert_eq!([one.finish(), other.finish()], expected, "{ours}, {theirs}, {cut}");
            }
        }
    }
}
