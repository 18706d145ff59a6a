//! The voters of a dynamic quorum (KIP-853), from the control records of the metadata log.

use super::Image;
use super::records::{Malformed, Reader, TOO_NEW};

/// The key of a `VotersRecord`: version 0 of the control record type `KRAFT_VOTERS`.
const KEY: [u8; 4] = [0, 0, 0, 6];

/// Applies a control record. Each `VotersRecord` has the whole set.
pub(super) fn apply(image: &mut Image, key: &[u8], value: &[u8]) -> Result<(), Malformed> {
    if key != KEY {
        return Ok(());
    }
    let mut r = Reader(value);
    if r.i16()? != 0 {
        return Err(TOO_NEW);
    }
    let voters = r.list(4 + 16, |r| {
        let id = r.i32()?;
        // The id of its directory.
        r.take(16)?;
        let endpoints = r.list(5, |r| {
            let endpoint = r.endpoint()?;
            r.tags(|_, _| Ok(()))?;
            Ok(endpoint)
        })?;
        // The range of `kraft.version` that it supports.
        r.take(2 + 2)?;
        r.tags(|_, _| Ok(()))?;
        r.tags(|_, _| Ok(()))?;
        Ok((id, endpoints))
    })?;
    image.voters = voters.into_iter().collect();
    Ok(())
}
