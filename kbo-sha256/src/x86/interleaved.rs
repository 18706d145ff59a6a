//! The rounds of two messages, interleaved, with the SHA extensions of x86.

use std::arch::x86_64::{
    __m128i, _mm_add_epi32, _mm_alignr_epi8, _mm_extract_epi32, _mm_set_epi64x, _mm_sha256msg1_epu32,
    _mm_sha256msg2_epu32, _mm_sha256rnds2_epu32, _mm_shuffle_epi8, _mm_shuffle_epi32,
};

use super::{CONSTANTS, register};
use crate::{Block, State};

/// Where the words of a state are in the two registers that the instructions want: F, E, B, A and H, G, D, C.
const PLACES: [[usize; 4]; 2] = [[5, 4, 1, 0], [7, 6, 3, 2]];

/// Compresses as many blocks as both messages have.
#[target_feature(enable = "sha,sse4.1")]
pub(super) fn compress(states: [&mut State; 2], blocks: [&[Block]; 2]) {
    let load = |state: &State| PLACES.map(|places| register(places.map(|at| state[at])));
    let mut sums = [load(states[0]), load(states[1])];
    for (ours, theirs) in blocks[0].iter().zip(blocks[1]) {
        let (mut one, mut other) = (Lane::new(sums[0], ours), Lane::new(sums[1], theirs));
        // After sixteen rounds the schedule is back in the same registers. If the compiler unrolls further, it puts one lane after the
        // other, so it must not know how often the loop runs.
        for sixteen in std::hint::black_box(CONSTANTS[..12].as_chunks::<4>().0) {
            for constants in sixteen {
                one.rounds(register(*constants));
                other.rounds(register(*constants));
            }
        }
        // Outside the loop, the compiler sees that the last rounds need no further words.
        for constants in &CONSTANTS[12..] {
            one.rounds(register(*constants));
            other.rounds(register(*constants));
        }
        for (sum, lane) in sums.iter_mut().zip([one, other]) {
            *sum = [_mm_add_epi32(sum[0], lane.abef), _mm_add_epi32(sum[1], lane.cdgh)];
        }
    }
    for (state, sum) in states.into_iter().zip(sums) {
        for (places, half) in PLACES.into_iter().zip(sum) {
            state[places[0]] = _mm_extract_epi32::<0>(half).cast_unsigned();
            state[places[1]] = _mm_extract_epi32::<1>(half).cast_unsigned();
            state[places[2]] = _mm_extract_epi32::<2>(half).cast_unsigned();
            state[places[3]] = _mm_extract_epi32::<3>(half).cast_unsigned();
        }
    }
}

/// One block on its way through the rounds.
struct Lane {
    abef: __m128i,
    cdgh: __m128i,
    /// The words for the next sixteen rounds.
    schedule: [__m128i; 4],
}

impl Lane {
    #[inline]
    #[target_feature(enable = "sse4.1")]
    fn new([abef, cdgh]: [__m128i; 2], block: &Block) -> Self {
        let big_endian = register([0x0001_0203, 0x0405_0607, 0x0809_0a0b, 0x0c0d_0e0f]);
        let eighth = |at: usize| i64::from_le_bytes(block.as_chunks().0[at]);
        let words = |at: usize| _mm_shuffle_epi8(_mm_set_epi64x(eighth(at + 1), eighth(at)), big_endian);
        let schedule = [words(0), words(2), words(4), words(6)];
        Self { abef, cdgh, schedule }
    }

    /// Four rounds.
    #[inline]
    #[target_feature(enable = "sha,sse4.1")]
    fn rounds(&mut self, constants: __m128i) {
        let [first, second, third, fourth] = self.schedule;
        let input = _mm_add_epi32(first, constants);
        self.cdgh = _mm_sha256rnds2_epu32(self.cdgh, self.abef, input);
        self.abef = _mm_sha256rnds2_epu32(self.abef, self.cdgh, _mm_shuffle_epi32::<0x0e>(input));
        let partial = _mm_add_epi32(_mm_sha256msg1_epu32(first, second), _mm_alignr_epi8::<4>(fourth, third));
        self.schedule = [second, third, fourth, _mm_sha256msg2_epu32(partial, fourth)];
    }
}
