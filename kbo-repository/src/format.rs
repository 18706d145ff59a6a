//! The JSON documents of a repository, in restic's format.

pub(crate) mod crypto;
pub(crate) mod index;
pub(crate) mod pack;
pub(crate) mod tree;
pub(crate) mod walk;

use std::collections::BTreeMap;

use crypto::random;
use jiff::Timestamp;
use kbo_core::manifest::Sha256;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::error::Error;

/// The repository format that kbo reads and writes.
pub(crate) const VERSION: u32 = 2;

/// The repository's `config` file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Config {
    /// Version of the format.
    pub version: u32,
    /// Random id of the repository.
    pub id: String,
    /// restic's chunker splits files by it, and so does kbo's. It must stay secret.
    pub chunker_polynomial: String,
}

impl Config {
    pub(crate) fn random() -> Result<Self, Error> {
        Ok(Self {
            version: VERSION,
            id: hex::encode(random::<32>()?),
            chunker_polynomial: format!("{:x}", polynomial()?),
        })
    }
}

const DEGREE: u32 = 53;

/// A random irreducible polynomial over GF(2), one bit per coefficient. restic refuses reducible ones.
fn polynomial() -> Result<u64, Error> {
    loop {
        let candidate = u64::from_le_bytes(random()?) & ((1 << DEGREE) - 1) | 1 << DEGREE | 1;
        if is_irreducible(candidate) {
            return Ok(candidate);
        }
    }
}

/// Rabin's test. The degree is prime, so besides x^(2^53) = x only linear factors have to be excluded: x and x + 1.
fn is_irreducible(polynomial: u64) -> bool {
    let shifted = |factor: u64| match factor << 1 {
        over if over >> DEGREE & 1 == 1 => over ^ polynomial,
        below => below,
    };
    let squared = |root: u64| {
        let (mut square, mut factor) = (0, root);
        for bit in 0..DEGREE {
            if root >> bit & 1 == 1 {
                square ^= factor;
            }
            factor = shifted(factor);
        }
        square
    };
    let x = 2;
    let has_no_root = polynomial & 1 == 1 && polynomial.count_ones() % 2 == 1;
    has_no_root && (0..DEGREE).fold(x, |power, _| squared(power)) == x
}

/// A backup, stored as a snapshot of restic.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Snapshot {
    /// When it was made.
    pub time: Timestamp,
    /// Id of the blob that lists the root directory.
    pub tree: Sha256,
    /// The paths that were backed up.
    #[serde(default, deserialize_with = "or_none")]
    pub paths: Vec<String>,
    /// The host; for backups of kbo, the cluster.
    #[serde(default)]
    pub hostname: String,
    /// Tags, by which kbo and restic find it.
    #[serde(default, deserialize_with = "or_none", skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<String>,
    /// The snapshot from which this one was made by changing its tags.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub original: Option<Sha256>,
    /// All other fields that restic writes.
    #[serde(flatten)]
    pub others: BTreeMap<String, Value>,
}

/// Go writes an empty list as null.
pub(crate) fn or_none<'de, D: serde::Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Vec<T>, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

/// The kind of a blob.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum BlobKind {
    /// A chunk of a file.
    Data,
    /// The entries of a directory, in JSON.
    Tree,
}

/// A blob in a pack.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blob {
    /// SHA-256 of its uncompressed content.
    pub id: Sha256,
    /// Whether it is a chunk or a directory; `type` in JSON.
    #[serde(rename = "type")]
    pub kind: BlobKind,
    /// Its offset in the pack.
    pub offset: u32,
    /// Its length in the pack.
    pub length: u32,
    /// Length of its content, if it is compressed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uncompressed_length: Option<u32>,
}

/// A pack with the blobs in it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pack {
    /// SHA-256 of its file, which is also its name.
    pub id: Sha256,
    /// Its blobs, in their order.
    #[serde(deserialize_with = "or_none")]
    pub blobs: Vec<Blob>,
}

/// An index file. Packs that rustic has marked for deletion are under another key and count as missing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexFile {
    /// The packs that it lists.
    #[serde(default, deserialize_with = "or_none")]
    pub packs: Vec<Pack>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn irreducible_polynomials_are_told_from_others() {
        // From repositories created by restic.
        for known in [0x003D_A335_8B4D_C173, 0x0026_5A52_70B4_6231] {
            assert!(is_irreducible(known), "{known:x}");
            assert!(!is_irreducible(known ^ 6), "it has factors of higher degrees");
            assert!(!is_irreducible(known ^ 2), "it has the root 1");
            assert!(!is_irreducible(known ^ 3), "it has the root 0");
        }
        let found = polynomial().unwrap();
        assert!(found >> 53 == 1 && is_irreducible(found));
    }

    #[test]
    fn documents_of_restic_are_read() {
        let snapshot = r#"{"time":"2026-12-21T18:49:47.740140702+01:00","tree":"91733829bfcb47bd2c7e0048d158c76c12eecbb71d6df4928f1599a91dcaa49d",
            "paths":["/src"],"hostname":"vm","username":"root","uid":1,"tags":null}"#;
        let snapshot: Snapshot = serde_json::from_str(snapshot).unwrap();
        assert_eq!((snapshot.hostname.as_str(), snapshot.tags.len()), ("vm", 0));
        assert_eq!(snapshot.others["uid"], 1, "what is not known is kept");
        let index =
            r#"{"supersedes":["91733829bfcb47bd2c7e0048d158c76c12eecbb71d6df4928f1599a91dcaa49d"],"packs":null}"#;
        assert_eq!(serde_json::from_str::<IndexFile>(index).unwrap(), IndexFile::default());
    }
}
