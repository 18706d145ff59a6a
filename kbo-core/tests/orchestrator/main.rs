//! The orchestrator with a fake cluster: undisturbed, with faults at every operation, killed, interrupted and refused.
//!
//! What tries every operation in turn takes minutes, and is left to `cargo xtask long`; the simulation plays some of it in a quick run.

mod beside;
mod companion_data;
mod companions;
mod conforming;
mod containers;
#[cfg(feature = "thorough")]
mod crashes;
#[cfg(feature = "thorough")]
mod doubts;
mod faults;
mod groups;
#[cfg(feature = "thorough")]
mod hangs;
mod harm;
mod instant;
#[cfg(feature = "thorough")]
mod interruptions;
mod judging;
mod kept;
mod leases;
mod log_dirs;
mod lost_quorum;
mod mocked;
mod oddities;
#[cfg(feature = "thorough")]
mod others;
mod planned;
mod power;
#[cfg(feature = "thorough")]
mod random;
mod reformats;
mod refusals;
mod refused;
mod reusing;
mod rotating;
mod runbooks;
mod scene;
mod serving;
mod space;
mod streams;
mod undisturbed;
