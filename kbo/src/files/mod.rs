//! Files that kbo writes on the central machine, outside of stores.

pub mod atomic;
pub mod output;
