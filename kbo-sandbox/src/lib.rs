//! Kafkas in throwaway containers: the whole cluster of a [rehearsal](drill), and the single nodes of [branches and images](branch).
//!
//! Each has a side on the central machine, and one in its container that is compiled only for Linux. A [`mod@line`] joins them.
//!
//! This crate is internal to kbo, and changes in any release. Programs use the crate `kbo`.

#![expect(missing_docs, reason = "here `pub` only means that another crate of kbo uses it")]

pub mod branch;
pub mod drill;
pub mod line;
