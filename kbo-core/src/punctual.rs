//! The released path of [`crate::ports::deadlines`].

pub use crate::ports::deadlines::DeadlineNode as PunctualNode;
