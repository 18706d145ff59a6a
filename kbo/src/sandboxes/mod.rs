//! Kafkas in throwaway containers. These are no runs: they have neither the cluster's lock nor an undo.

pub(crate) mod branch;
pub(crate) mod drill;
mod engine;
pub(crate) mod seed;
