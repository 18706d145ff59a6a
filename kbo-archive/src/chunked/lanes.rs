//! Several SHA-256 of the same bytes at once.
//!
//! A byte of a backup is part of a chunk, of a file and of the archive, and each has a hash. Every round of SHA-256 waits for the one before,
//! so a single hash leaves much of a processor idle. If hashes take turns block by block, the processor works on the next one meanwhile.

use kbo_core::manifest::Sha256;
use sha2::Digest;

/// Bytes that SHA-256 takes at once.
const BLOCK: usize = 64;

/// Bytes that a hash gets in its turn. Without optimisation, so many calls would take longer than the hashing.
const TURN: usize = if cfg!(debug_assertions) { BLOCK << 8 } else { BLOCK };

/// A hash in the making.
#[derive(Clone, Default)]
pub(super) struct Lane {
    hasher: sha2::Sha256,
    size: u64,
}

impl Lane {
    pub(super) fn update(&mut self, bytes: &[u8]) {
        self.hasher.update(bytes);
        self.size += bytes.len() as u64;
    }

    pub(super) fn size(&self) -> u64 {
        self.size
    }

    pub(super) fn finish(self) -> Sha256 {
        Sha256(self.hasher.finalize().into())
    }
}

/// Adds the same bytes to all lanes.
pub(super) fn update<'a>(lanes: impl Iterator<Item = &'a mut Lane>, bytes: &[u8]) {
    in_turns::<TURN>(lanes, bytes);
}

fn in_turns<'a, const TURN: usize>(lanes: impl Iterator<Item = &'a mut Lane>, bytes: &[u8]) {
    // A lane that is within a block would copy every block before it hashes it.
    let aligned = |lane: &'a mut Lane| {
        let missing = lane.size.wrapping_neg() % BLOCK as u64;
        let (head, rest) = bytes.split_at(bytes.len().min(usize::try_from(missing).unwrap_or_default()));
        lane.update(head);
        (lane, rest)
    };
    let mut lanes: Vec<(&mut Lane, &[u8])> = lanes.map(aligned).collect();
    let turns = lanes.iter().map(|(_, rest)| rest.len() / TURN).min().unwrap_or(0);
    for turn in 0..turns {
        for (lane, rest) in &mut lanes {
            lane.update(&rest.as_chunks::<TURN>().0[turn]);
        }
    }
    for (lane, rest) in lanes {
        lane.update(&rest[turns * TURN..]);
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn each_lane_has_the_hash_of_its_bytes_whatever_it_had_before(
            before in vec(vec(any::<u8>(), 0..200), 0..4),
            bytes in vec(any::<u8>(), 0..700),
        ) {
            let mut lanes = vec![Lane::default(); before.len()];
            lanes.iter_mut().zip(&before).for_each(|(lane, before)| lane.update(before));
            in_turns::<BLOCK>(lanes.iter_mut(), &bytes);
            for (lane, before) in lanes.into_iter().zip(before) {
                let all = [before, bytes.clone()].concat();
                prop_assert_eq!(lane.size(), all.len() as u64);
                prop_assert_eq!(lane.finish(), Sha256(sha2::Sha256::digest(all).into()));
            }
        }
    }
}
