//! The files of a node end to end, through the public API: snapshot, archive, verify, stage, swap, clean.
#![expect(clippy::unwrap_used, reason = "tests panic on failure")]

mod companions;
mod damage;
mod hostile;
mod instant;
mod later_changes;
mod looking;
mod mounted;
mod owners;
mod round_trip;
mod support;
mod swapping;
mod wiping;
