//! The repository, from outside: through its port, by restic, and by hand.

#[cfg(test)]
mod append_only;
#[cfg(test)]
mod backends;
#[cfg(test)]
mod bucket;
#[cfg(test)]
mod by_hand;
#[cfg(test)]
mod conforming;
#[cfg(test)]
mod copies;
#[cfg(test)]
mod crashes;
#[cfg(test)]
mod damage;
#[cfg(test)]
mod flips;
#[cfg(test)]
mod golden;
#[cfg(test)]
mod hostile;
#[cfg(test)]
mod killed;
#[cfg(test)]
mod looking;
#[cfg(test)]
mod many;
#[cfg(test)]
mod nights;
#[cfg(test)]
mod pruning;
#[cfg(test)]
mod repairs;
#[cfg(test)]
mod restic;
#[cfg(test)]
mod reusing;
#[cfg(test)]
mod sending;
#[cfg(test)]
mod server;
#[cfg(test)]
mod sharing;
#[cfg(test)]
mod skipping;
#[cfg(test)]
mod support;
#[cfg(test)]
mod work;

// Shared with the tests of the store of archives.
#[cfg(test)]
#[path = "../../../kbo-archive/tests/store/bits.rs"]
mod bits;
