//! The ports: everything that the domain needs from outside, with the contract of each.

pub mod changes;
pub mod clock;
pub mod container;
pub mod control;
pub mod data;
pub mod deadlines;
pub mod decorator;
pub mod endpoints;
pub mod facts;
pub mod fence;
pub mod files;
pub mod journal;
pub mod kafka;
pub mod lease;
pub mod listener;
pub mod login;
pub mod monitor;
pub mod node;
pub mod operations;
pub mod owner;
pub mod serving;
pub mod store;
pub mod stream;
pub mod topics;
pub mod whole;
