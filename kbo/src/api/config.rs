//! Finds and reads kbo.toml: the given file, `./kbo.toml`, the user's or the system's, with environment variables on
//! top.

pub use crate::setup::config::{load, load_for, parse};
