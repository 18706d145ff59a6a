//! The SSH carrier with a real sshd.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod certificates;
mod client_config;
mod crowd;
mod first_login;
mod identity;
mod jump;
mod obstacles;
mod openssh;
mod program;
mod sshd;
mod stream;
