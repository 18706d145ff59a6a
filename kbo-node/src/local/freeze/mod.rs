//! The freeze of an instant backup.

pub(crate) mod fence;
pub(crate) mod freezer;
pub(crate) mod switch;
mod weight;
