//! Archives of real snapshots, on their ways into a repository and back.

mod chunks;
mod repack;
