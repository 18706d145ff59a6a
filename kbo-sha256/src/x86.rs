//! The rounds of two messages, interleaved, with the SHA extensions of x86. No pointer is involved.

use std::arch::x86_64::{
    __m128i, _mm_add_epi32, _mm_alignr_epi8, _mm_extract_epi32, _mm_set_epi64x, _mm_setr_epi32, _mm_sha256msg1_epu32,
    _mm_sha256msg2_epu32, _mm_sha256rnds2_epu32, _mm_shuffle_epi8, _mm_shuffle_epi32,
};

use crate::{Block, State};

/// FIPS 180-4, 4.2.2.
const CONSTANTS: [[u32; 4]; 16] = [
    [0x428a_2f98, 0x7137_4491, 0xb5c0_fbcf, 0xe9b5_dba5],
    [0x3956_c25b, 0x59f1_11f1, 0x923f_82a4, 0xab1c_5ed5],
    [0xd807_aa98, 0x1283_5b01, 0x2431_85be, 0x550c_7dc3],
    [0x72be_5d74, 0x80de_b1fe, 0x9bdc_06a7, 0xc19b_f174],
    [0xe49b_69c1, 0xefbe_4786, 0x0fc1_9dc6, 0x240c_a1cc],
    [0x2de9_2c6f, 0x4a74_84aa, 0x5cb0_a9dc, 0x76f9_88da],
    [0x983e_5152, 0xa831_c66d, 0xb003_27c8, 0xbf59_7fc7],
    [0xc6e0_0bf3, 0xd5a7_9147, 0x06ca_6351, 0x1429_2967],
    [0x27b7_0a85, 0x2e1b_2138, 0x4d2c_6dfc, 0x5338_0d13],
    [0x650a_7354, 0x766a_0abb, 0x81c2_c92e, 0x9272_2c85],
    [0xa2bf_e8a1, 0xa81a_664b, 0xc24b_8b70, 0xc76c_51a3],
    [0xd192_e819, 0xd699_0624, 0xf40e_3585, 0x106a_a070],
    [0x19a4_c116, 0x1e37_6c08, 0x2748_774c, 0x34b0_bcb5],
    [0x391c_0cb3, 0x4ed8_aa4a, 0x5b9c_ca4f, 0x682e_6ff3],
    [0x748f_82ee, 0x78a5_636f, 0x84c8_7814, 0x8cc7_0208],
    [0x90be_fffa, 0xa450_6ceb, 0xbef9_a3f7, 0xc671_78f2],
];

/// Where the words of a state are in the two registers that the instructions want: F, E, B, A and H, G, D, C.
const PLACES: [[usize; 4]; 2] = [[5, 4, 1, 0], [7, 6, 3, 2]];

/// Compresses as many blocks as both messages have, and returns their number. That is 0 if the processor lacks the instructions.
#[expect(unsafe_code, reason = "Rust cannot see that the processor's features were checked")]
pub(crate) fn compress(states: [&mut State; 2], blocks: [&[Block]; 2]) -> usize {
    if !(is_x86_feature_detected!("sha") && is_x86_feature_detected!("sse4.1")) {
        return 0;
    }
    // SAFETY: the function is safe on a processor with these two features.
    unsafe { interleave(states, blocks) };
    blocks[0].len().min(blocks[1].len())
}

#[target_feature(enable = "sha,sse4.1")]
fn interleave(states: [&mut State; 2], blocks: [&[Block]; 2]) {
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

#[inline]
#[target_feature(enable = "sse4.1")]
fn register(words: [u32; 4]) -> __m128i {
    let word = |at: usize| words[at].cast_signed();
    _mm_setr_epi32(word(0), word(1), word(2), word(3))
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
