//! Single bits to flip, chosen by a seed.
//!
//! `KBO_DAMAGE_FLIPS` sets their number and `KBO_DAMAGE_SEED` selects them. `KBO_DAMAGE_FLIP` repeats a single one, as named in a failure.

use std::fmt;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

/// A bit in a file, written as `FILE:OFFSET:BIT`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Flip {
    pub(crate) file: PathBuf,
    offset: usize,
    bit: u8,
}

impl fmt::Display for Flip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.file.display(), self.offset, self.bit)
    }
}

impl FromStr for Flip {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut parts = text.rsplitn(3, ':');
        let (bit, offset, file) = (parts.next(), parts.next(), parts.next());
        let parsed = || {
            Some(Self {
                file: file?.into(),
                offset: offset?.parse().ok()?,
                bit: bit?.parse().ok().filter(|bit| *bit < 8)?,
            })
        };
        parsed().ok_or("expected FILE:OFFSET:BIT")
    }
}

impl Flip {
    /// Flips the bit in the file below `root`, and flips it back the second time.
    pub(crate) fn apply(&self, root: &Path) {
        let path = root.join(&self.file);
        let mut content = fs::read(&path).unwrap();
        content[self.offset] ^= 1 << self.bit;
        // Packs may be read-only.
        fs::set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
        fs::write(path, content).unwrap();
    }
}

/// A pseudorandom sequence that depends only on its seed (SplitMix64).
struct Numbers(u64);

impl Numbers {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        usize::try_from((mixed ^ (mixed >> 31)) % limit as u64).unwrap()
    }
}

/// The flips that the environment asks for, or 300: half of them from all bytes, half from a random file each, since most files are small.
pub(crate) fn flips(of: &[(PathBuf, usize)]) -> Vec<Flip> {
    if let Some(flip) = setting::<Flip>("KBO_DAMAGE_FLIP") {
        return vec![flip];
    }
    let mut numbers = Numbers(setting("KBO_DAMAGE_SEED").unwrap_or(1));
    let all: usize = of.iter().map(|(_, length)| length).sum();
    let any = |number: usize| {
        let (file, offset) = if number.is_multiple_of(2) {
            let mut at = numbers.below(all);
            let file = of.iter().find(|(_, length)| {
                let is_here = at < *length;
                at -= if is_here { 0 } else { *length };
                is_here
            });
            (&file.unwrap().0, at)
        } else {
            let (file, length) = &of[numbers.below(of.len())];
            (file, numbers.below(*length))
        };
        let bit = u8::try_from(numbers.below(8)).unwrap();
        Flip {
            file: file.clone(),
            offset,
            bit,
        }
    };
    (0..setting("KBO_DAMAGE_FLIPS").unwrap_or(60)).map(any).collect()
}

pub(crate) fn setting<T: FromStr>(name: &str) -> Option<T> {
    std::env::var(name).ok()?.parse().ok()
}
