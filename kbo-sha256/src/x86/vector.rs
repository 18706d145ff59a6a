//! The rounds of up to four messages, for processors without the SHA extensions. A register has the same word of each message.

use std::arch::x86_64::{
    __m128i, _mm_add_epi32, _mm_and_si128, _mm_andnot_si128, _mm_extract_epi32, _mm_or_si128, _mm_ror_epi32,
    _mm_set_epi64x, _mm_set1_epi32, _mm_shuffle_epi8, _mm_slli_epi32, _mm_srli_epi32, _mm_ternarylogic_epi32,
    _mm_unpackhi_epi32, _mm_unpackhi_epi64, _mm_unpacklo_epi32, _mm_unpacklo_epi64, _mm_xor_si128,
};

use super::{CONSTANTS, register};
use crate::{Block, Lane};

pub(super) const LANES: usize = 4;

/// Defines a function that compresses the first `count` blocks of each lane, as in FIPS 180-4, 6.2.2. It is a macro because a generic
/// function cannot have the target features of its parameter.
macro_rules! compression {
    ($name:ident, $features:literal, $rotate:ident, $parity:expr, $choice:expr, $majority:expr) => {
        #[target_feature(enable = $features)]
        pub(super) fn $name(lanes: &mut [Lane<'_>], count: usize) {
            let (parity, choice, majority) = ($parity, $choice, $majority);
            let add = |one, other| _mm_add_epi32(one, other);
            // Lanes without a message repeat the last one.
            let filled: [&Lane<'_>; LANES] = std::array::from_fn(|at| &lanes[at.min(lanes.len() - 1)]);
            let blocks = filled.map(|lane| &lane.blocks[..count]);
            let mut sums: [__m128i; 8] = std::array::from_fn(|at| register(filled.map(|lane| lane.state[at])));
            for at in 0..count {
                let mut schedule = words(blocks.map(|blocks| &blocks[at]));
                let mut state = sums;
                let mut round = |word, constant: u32| {
                    let [a, b, c, d, e, f, g, h] = state;
                    let input = add(h, add(word, _mm_set1_epi32(constant.cast_signed())));
                    let first = add(
                        add(input, choice(e, f, g)),
                        parity($rotate!(e, 6), $rotate!(e, 11), $rotate!(e, 25)),
                    );
                    let second = add(
                        parity($rotate!(a, 2), $rotate!(a, 13), $rotate!(a, 22)),
                        majority(a, b, c),
                    );
                    state = [add(first, second), a, b, c, add(d, first), e, f, g];
                };
                let (first, later) = CONSTANTS.as_flattened().split_at(16);
                for at in 0..16 {
                    round(schedule[at], first[at]);
                }
                for constants in later.as_chunks::<16>().0 {
                    for at in 0..16 {
                        let [old, x, middle, y] = [0, 1, 9, 14].map(|ahead| schedule[(at + ahead) % 16]);
                        let x = parity($rotate!(x, 7), $rotate!(x, 18), _mm_srli_epi32::<3>(x));
                        let y = parity($rotate!(y, 17), $rotate!(y, 19), _mm_srli_epi32::<10>(y));
                        schedule[at] = add(add(old, x), add(middle, y));
                        round(schedule[at], constants[at]);
                    }
                }
                sums = std::array::from_fn(|at| add(sums[at], state[at]));
            }
            for (at, sum) in sums.into_iter().enumerate() {
                lanes
                    .iter_mut()
                    .zip(extract(sum))
                    .for_each(|(lane, word)| lane.state[at] = word);
            }
        }
    };
}

macro_rules! rotate {
    ($words:expr, $bits:literal) => {
        _mm_ror_epi32::<$bits>($words)
    };
}

macro_rules! shift_twice {
    ($words:expr, $bits:literal) => {
        _mm_or_si128(
            _mm_srli_epi32::<$bits>($words),
            _mm_slli_epi32::<{ 32 - $bits }>($words),
        )
    };
}

// The numbers are the truth tables of the three functions.
compression!(
    with_avx512,
    "avx512f,avx512vl",
    rotate,
    |x, y, z| _mm_ternarylogic_epi32::<0x96>(x, y, z),
    |x, y, z| _mm_ternarylogic_epi32::<0xca>(x, y, z),
    |x, y, z| _mm_ternarylogic_epi32::<0xe8>(x, y, z)
);
compression!(
    with_avx2,
    "avx2",
    shift_twice,
    |x, y, z| _mm_xor_si128(_mm_xor_si128(x, y), z),
    |x, y, z| _mm_xor_si128(_mm_and_si128(x, y), _mm_andnot_si128(x, z)),
    |x, y, z| _mm_or_si128(_mm_and_si128(x, y), _mm_and_si128(z, _mm_or_si128(x, y)))
);

/// The sixteen words of a block of each message.
#[inline]
#[target_feature(enable = "avx2")]
fn words(blocks: [&Block; LANES]) -> [__m128i; 16] {
    let big_endian = register([0x0001_0203, 0x0405_0607, 0x0809_0a0b, 0x0c0d_0e0f]);
    let mut words = [big_endian; 16];
    for (quarter, words) in words.as_chunks_mut::<4>().0.iter_mut().enumerate() {
        let [a, b, c, d] = blocks.map(|block| {
            let eighth = |at: usize| i64::from_le_bytes(block.as_chunks().0[2 * quarter + at]);
            _mm_shuffle_epi8(_mm_set_epi64x(eighth(1), eighth(0)), big_endian)
        });
        let (ab, cd) = (_mm_unpacklo_epi32(a, b), _mm_unpacklo_epi32(c, d));
        let (later_ab, later_cd) = (_mm_unpackhi_epi32(a, b), _mm_unpackhi_epi32(c, d));
        *words = [
            _mm_unpacklo_epi64(ab, cd),
            _mm_unpackhi_epi64(ab, cd),
            _mm_unpacklo_epi64(later_ab, later_cd),
            _mm_unpackhi_epi64(later_ab, later_cd),
        ];
    }
    words
}

#[inline]
#[target_feature(enable = "avx2")]
fn extract(words: __m128i) -> [u32; LANES] {
    [
        _mm_extract_epi32::<0>(words),
        _mm_extract_epi32::<1>(words),
        _mm_extract_epi32::<2>(words),
        _mm_extract_epi32::<3>(words),
    ]
    .map(i32::cast_unsigned)
}
