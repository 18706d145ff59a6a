//! Somebody's registry, which kbo only reads.

mod client;
mod copy;
mod usage;

pub use client::RegistryClient;
pub use copy::Copied;
pub use usage::Usage;
