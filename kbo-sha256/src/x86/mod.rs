//! Chooses among the instructions of x86. No pointer is involved in any of the rounds.

mod interleaved;
mod vector;

use std::arch::is_x86_feature_detected as has;
use std::arch::x86_64::{__m128i, _mm_setr_epi32};

use crate::Lane;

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

/// The benchmark changes the last byte in a copy of the program, to measure it as on a processor without the SHA extensions. Unlike a
/// variable of the environment, that travels to the nodes.
static SWITCH: [u8; 25] = *b"kbo-sha256 may use SHA: 1";

/// A way to do the rounds.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Unit {
    Sha,
    Avx512,
    Avx2,
}

impl Unit {
    /// Those that this processor has, the fastest first.
    pub(crate) fn available() -> impl Iterator<Item = Self> {
        [Self::Sha, Self::Avx512, Self::Avx2]
            .into_iter()
            .filter(|unit| unit.is_available())
    }

    fn is_available(self) -> bool {
        match self {
            Self::Sha => std::hint::black_box(&SWITCH).ends_with(b"1") && has!("sha") && has!("sse4.1"),
            Self::Avx512 => Self::Avx2.is_available() && has!("avx512f") && has!("avx512vl"),
            Self::Avx2 => has!("avx2") && has!("bmi1") && has!("bmi2"),
        }
    }

    pub(crate) fn lanes(self) -> usize {
        match self {
            Self::Sha => 2,
            Self::Avx512 | Self::Avx2 => 8,
        }
    }

    /// Compresses the first `count` blocks of each lane. Returns false, and does nothing, if `sha2` is faster for so many lanes.
    #[expect(unsafe_code, reason = "Rust cannot see that the processor's features were checked")]
    pub(crate) fn compress(self, lanes: &mut [Lane<'_>], count: usize) -> bool {
        // SAFETY: each function is safe on a processor with the features of its unit.
        unsafe {
            match (self, lanes) {
                _ if !self.is_available() => return false,
                (Self::Sha, [one, other]) => {
                    interleaved::compress([one.state, other.state], [&one.blocks[..count], &other.blocks[..count]])
                }
                (Self::Sha, _) => return false,
                (Self::Avx512, lanes @ [_, _, ..]) => vector::with_avx512(lanes, count),
                (Self::Avx2, lanes @ [_, _, _, ..]) => vector::with_avx2(lanes, count),
                (_, lanes) => lanes
                    .iter_mut()
                    .for_each(|lane| vector::alone(lane.state, &lane.blocks[..count])),
            }
        }
        true
    }
}

#[inline]
#[target_feature(enable = "sse4.1")]
fn register(words: [u32; 4]) -> __m128i {
    let word = |at: usize| words[at].cast_signed();
    _mm_setr_epi32(word(0), word(1), word(2), word(3))
}
