//! The rounds for processors without the SHA extensions, as in FIPS 180-4, 6.2.2. A register has the same word of eight blocks.
//!
//! The processors with AVX-512 among them are hardly faster with sixteen, and take twice as long for each message.

use std::arch::x86_64::{
    __m256i, _mm256_add_epi32 as add, _mm256_and_si256 as and, _mm256_extract_epi32, _mm256_or_si256 as or,
    _mm256_set1_epi32 as splat, _mm256_setr_epi32, _mm256_setr_epi64x, _mm256_shuffle_epi8, _mm256_slli_epi32 as left,
    _mm256_srli_epi32 as right, _mm256_unpackhi_epi32, _mm256_unpackhi_epi64, _mm256_unpacklo_epi32,
    _mm256_unpacklo_epi64, _mm256_xor_si256 as xor,
};
use std::array::from_fn;

use super::CONSTANTS;
use crate::{Block, Lane, State};

/// Repeats a statement for each of sixteen rounds. The compiler does not unroll a loop this long, and then keeps nothing in its register.
macro_rules! sixteen_times {
    (|$at:ident| $body:expr) => { sixteen_times!($at, $body, 0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15) };
    ($at:ident, $body:expr, $($number:literal)*) => {{ $({ let $at: usize = $number; $body; })* }};
}

/// With AVX-512 the compiler makes one instruction of this, and one of each logical function of three words.
macro_rules! rotate {
    ($words:expr, $bits:literal) => {
        or(right::<$bits>($words), left::<{ 32 - $bits }>($words))
    };
}

/// The next word of the schedule, from those that came 16, 15, 7 and 2 rounds before it.
macro_rules! next_word {
    ($old:expr, $x:expr, $middle:expr, $y:expr) => {{
        let (x, y) = ($x, $y);
        let x = xor(xor(rotate!(x, 7), rotate!(x, 18)), right::<3>(x));
        let y = xor(xor(rotate!(y, 17), rotate!(y, 19)), right::<10>(y));
        add(add($old, x), add($middle, y))
    }};
}

/// Defines a function that compresses the first `count` blocks of each lane, with these target features.
macro_rules! compression {
    ($name:ident, $features:literal) => {
        #[target_feature(enable = $features)]
        pub(super) fn $name(lanes: &mut [Lane<'_>], count: usize) {
            // Lanes without a message repeat the last one.
            let filled: [&Lane<'_>; 8] = from_fn(|at| &lanes[at.min(lanes.len() - 1)]);
            let blocks = filled.map(|lane| &lane.blocks[..count]);
            let mut sums: [_; 8] = from_fn(|at| register(filled.map(|lane| lane.state[at])));
            for block in 0..count {
                let (mut schedule, mut state) = (words(from_fn(|lane| &blocks[lane][block])), sums);
                for (quarter, constants) in CONSTANTS.as_flattened().as_chunks::<16>().0.iter().enumerate() {
                    sixteen_times!(|at| {
                        let [a, b, c, d, e, f, g, h] = state;
                        let input = add(h, add(schedule[at], splat(constants[at].cast_signed())));
                        let (choice, majority) = (xor(g, and(e, xor(f, g))), xor(b, and(xor(a, b), xor(b, c))));
                        let first = add(
                            add(input, choice),
                            xor(xor(rotate!(e, 6), rotate!(e, 11)), rotate!(e, 25)),
                        );
                        let second = add(xor(xor(rotate!(a, 2), rotate!(a, 13)), rotate!(a, 22)), majority);
                        state = [add(first, second), a, b, c, add(d, first), e, f, g];
                        if quarter < 3 {
                            let word = |ahead: usize| schedule[(at + ahead) % 16];
                            schedule[at] = next_word!(word(0), word(1), word(9), word(14));
                        }
                    });
                }
                for at in 0..8 {
                    sums[at] = add(sums[at], state[at]);
                }
            }
            for (at, sum) in sums.into_iter().enumerate() {
                for (lane, word) in lanes.iter_mut().zip(extract(sum)) {
                    lane.state[at] = word;
                }
            }
        }
    };
}

compression!(with_avx2, "avx2");
compression!(with_avx512, "avx512f,avx512vl");

/// Compresses the blocks of one message. Their rounds follow each other, but their schedules do not, and so share the lanes.
#[target_feature(enable = "avx2,bmi1,bmi2")]
pub(super) fn alone(sums: &mut State, blocks: &[Block]) {
    let mut inputs = [[[0; 8]; 16]; 4];
    for blocks in blocks.chunks(8) {
        let mut schedule = words(from_fn(|at| &blocks[at.min(blocks.len() - 1)]));
        for (inputs, constants) in inputs.iter_mut().zip(CONSTANTS.as_flattened().as_chunks::<16>().0) {
            sixteen_times!(|at| {
                let word = |ahead: usize| schedule[(at + ahead) % 16];
                inputs[at] = extract(add(word(0), splat(constants[at].cast_signed())));
                schedule[at] = next_word!(word(0), word(1), word(9), word(14));
            });
        }
        for block in 0..blocks.len() {
            let mut state = *sums;
            for inputs in &inputs {
                sixteen_times!(|at| state = round(state, inputs[at][block]));
            }
            for at in 0..8 {
                sums[at] = sums[at].wrapping_add(state[at]);
            }
        }
    }
}

#[inline(always)]
fn round([a, b, c, d, e, f, g, h]: State, input: u32) -> State {
    let sigma = |word: u32, [x, y, z]: [u32; 3]| word.rotate_right(x) ^ word.rotate_right(y) ^ word.rotate_right(z);
    let first = (h.wrapping_add(input).wrapping_add(e & f ^ !e & g)).wrapping_add(sigma(e, [6, 11, 25]));
    let second = sigma(a, [2, 13, 22]).wrapping_add(b ^ (a ^ b) & (b ^ c));
    [first.wrapping_add(second), a, b, c, d.wrapping_add(first), e, f, g]
}

/// The sixteen words of eight blocks.
#[inline]
#[target_feature(enable = "avx2")]
fn words(blocks: [&Block; 8]) -> [__m256i; 16] {
    let big_endian = register(from_fn(|at| {
        [0x0001_0203, 0x0405_0607, 0x0809_0a0b, 0x0c0d_0e0f][at % 4]
    }));
    let mut words = [big_endian; 16];
    for (quarter, words) in words.as_chunks_mut::<4>().0.iter_mut().enumerate() {
        let eighth = |lane: usize, at: usize| i64::from_le_bytes(blocks[lane].as_chunks().0[2 * quarter + at]);
        // The instructions work on each half of a register by itself.
        let row = |lane| {
            let halves = _mm256_setr_epi64x(
                eighth(lane, 0),
                eighth(lane, 1),
                eighth(lane + 4, 0),
                eighth(lane + 4, 1),
            );
            _mm256_shuffle_epi8(halves, big_endian)
        };
        let (a, b, c, d) = (row(0), row(1), row(2), row(3));
        let (ab, cd) = (_mm256_unpacklo_epi32(a, b), _mm256_unpacklo_epi32(c, d));
        let (later_ab, later_cd) = (_mm256_unpackhi_epi32(a, b), _mm256_unpackhi_epi32(c, d));
        *words = [
            _mm256_unpacklo_epi64(ab, cd),
            _mm256_unpackhi_epi64(ab, cd),
            _mm256_unpacklo_epi64(later_ab, later_cd),
            _mm256_unpackhi_epi64(later_ab, later_cd),
        ];
    }
    words
}

#[inline]
#[target_feature(enable = "avx2")]
fn register(words: [u32; 8]) -> __m256i {
    let [a, b, c, d, e, f, g, h] = words.map(u32::cast_signed);
    _mm256_setr_epi32(a, b, c, d, e, f, g, h)
}

#[inline]
#[target_feature(enable = "avx2")]
fn extract(words: __m256i) -> [u32; 8] {
    [
        _mm256_extract_epi32::<0>(words),
        _mm256_extract_epi32::<1>(words),
        _mm256_extract_epi32::<2>(words),
        _mm256_extract_epi32::<3>(words),
        _mm256_extract_epi32::<4>(words),
        _mm256_extract_epi32::<5>(words),
        _mm256_extract_epi32::<6>(words),
        _mm256_extract_epi32::<7>(words),
    ]
    .map(i32::cast_unsigned)
}
