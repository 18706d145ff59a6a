//! Tests the store through its port, on real directories.

#[cfg(test)]
mod bits;
#[cfg(test)]
mod capture;
#[cfg(test)]
mod conforming;
#[cfg(test)]
mod deep;
#[cfg(test)]
mod flips;
#[cfg(test)]
mod golden;
#[cfg(test)]
mod restore_by_hand;
#[cfg(test)]
mod sample;
#[cfg(test)]
mod seeking;
#[cfg(test)]
mod staged;
#[cfg(test)]
mod store_backup;
#[cfg(test)]
mod store_crash;
#[cfg(test)]
mod store_full;
#[cfg(test)]
mod store_golden;
#[cfg(test)]
mod store_hostile;
#[cfg(test)]
mod store_journal;
#[cfg(test)]
mod store_keep;
#[cfg(test)]
mod store_last;
#[cfg(test)]
mod store_lock;
#[cfg(test)]
mod store_private;
#[cfg(test)]
mod store_transfer;
#[cfg(test)]
mod store_verify;
#[cfg(test)]
mod topics;
