//! kbo as scripts, terminals and other programs see it: the real program, without any node unless a file says otherwise.
//!
//! One test program for all of it, since each is linked with everything that kbo is made of.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod bucket;
mod catalog;
mod certs;
mod companion_data;
mod companions;
mod damage;
mod embedding;
mod endings;
mod engines;
mod fake_cluster;
mod health;
mod hooks;
mod init;
mod limits;
mod menu;
mod mock;
mod names;
mod packaging;
mod passwords;
mod progress;
mod prompts;
mod providers;
mod quick_keys;
mod report;
mod repository;
mod retention;
mod schedule;
mod schemas;
mod scripts;
mod second;
mod seeds;
mod setup;
mod ssh;
mod store_process;
mod topics;
mod upgrade;

// What they share with each other, and with the tests of other crates.
#[path = "../scene/answers.rs"]
mod answers;
#[path = "../authority/mod.rs"]
mod authority;
#[path = "../scene/mod.rs"]
mod scene;
#[expect(dead_code, reason = "the tests of the repository use the rest")]
#[path = "../../../kbo-repository/tests/repository/server.rs"]
mod server;
#[expect(dead_code, reason = "the carrier's own tests use the rest")]
#[path = "../../../kbo-transport/tests/ssh_carrier/sshd.rs"]
mod sshd;
#[path = "../../../kbo-archive/tests/store/staged.rs"]
mod staged;
#[path = "../scene/terminal.rs"]
mod terminal;
