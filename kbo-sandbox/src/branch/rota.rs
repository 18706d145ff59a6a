//! The order in which a user's branches get their ports. Clients outlive hosts, and several hosts share an address, so no host can keep it.
//!
//! The file has the number of the next turn, and then for each turn the time at which it was last drawn, in eight bytes each.
//!
//! The order is shared only by the branches of one user with one `/tmp`, and an engine that forwards ports can repeat those of a removed
//! container. In these cases the old client of another host's branch is noticed only if it connects before the new branch is given out.

use std::fs::{File, TryLockError};
use std::net::Ipv4Addr;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::fs::{Mode, OFlags};
use rustix::process::geteuid;

use super::ports::Offer;

/// The number of ports, and the first of them. Servers have their fixed ports below it.
const PORTS: u64 = 1 << 15;
/// An odd step reaches every port. Docker counts its own ports up, and gives up at ten in a row that are taken.
const STEP: u64 = 7919;
/// Seconds for which a port counts as used.
const DAY: u64 = 86_400;
/// Time for other processes to draw their ports.
const PATIENCE: Duration = Duration::from_secs(2);

/// Test runners change `HOME` and `TMPDIR`, and their branches share the ports all the same.
pub(super) fn file() -> PathBuf {
    format!("/tmp/kbo-branch-ports-{}", geteuid().as_raw()).into()
}

/// The next ports at the time `now`, in seconds since 1970. Without the file they begin anywhere, and only the host's own checks remain.
pub(super) fn draw(path: &Path, address: Ipv4Addr, count: usize, now: u64) -> Vec<Offer> {
    let file = locked(path);
    let read = |slot: u64| {
        let mut bytes = [0; 8];
        file.as_ref()?.read_exact_at(&mut bytes, slot * 8).ok()?;
        Some(u64::from_be_bytes(bytes))
    };
    let write = |slot: u64, value: u64| file.as_ref()?.write_all_at(&value.to_be_bytes(), slot * 8).ok();
    let mut random = [0; 8];
    let _ = kbo_transport::random(&mut random);
    let first = read(0).unwrap_or(u64::from_be_bytes(random)) % PORTS;
    if write(0, first + count as u64).is_none() {
        tracing::debug!("cannot note the ports of branches in {}", path.display());
    }
    let offer = |turn: u64| {
        let is_used = read(1 + turn).is_some_and(|drawn| now.saturating_sub(drawn) < DAY);
        write(1 + turn, now);
        Offer {
            address: (address, (PORTS + turn * STEP % PORTS) as u16).into(),
            inner: None,
            is_used,
        }
    };
    (first..).take(count).map(|turn| offer(turn % PORTS)).collect()
}

fn locked(path: &Path) -> Option<File> {
    let flags = OFlags::RDWR | OFlags::CREATE | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(path, flags, Mode::RUSR | Mode::WUSR).ok()?);
    // Anybody can put something under this name.
    let meta = file.metadata().ok()?;
    if !meta.is_file() || meta.nlink() != 1 || meta.uid() != geteuid().as_raw() {
        return None;
    }
    let begun = Instant::now();
    while matches!(file.try_lock(), Err(TryLockError::WouldBlock)) && begun.elapsed() < PATIENCE {
        std::thread::sleep(Duration::from_millis(2));
    }
    Some(file)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_port_is_drawn_again_only_after_all_others_and_then_counts_as_used() {
        let folder = tempfile::tempdir().unwrap();
        let draw = |now| draw(&folder.path().join("rota"), Ipv4Addr::LOCALHOST, 1024, now);
        let round = Vec::from_iter((0..32).flat_map(|_| draw(DAY * 9)));
        let ports = BTreeSet::from_iter(round.iter().map(|offer| offer.address.port()));
        assert!(ports.into_iter().eq(32_768..=u16::MAX) && round.iter().all(|offer| !offer.is_used));
        let again = draw(DAY * 9 + 1)[0];
        assert_eq!((again.address, again.is_used), (round[0].address, true));
        assert!(!draw(DAY * 10)[0].is_used);
    }

    #[test]
    fn a_link_in_the_place_of_the_rota_is_not_written_through() {
        let folder = tempfile::tempdir().unwrap();
        let [other, soft, hard] = ["other", "soft", "hard"].map(|name| folder.path().join(name));
        std::fs::write(&other, "mine").unwrap();
        std::os::unix::fs::symlink(&other, &soft).unwrap();
        assert_eq!(draw(&soft, Ipv4Addr::LOCALHOST, 3, DAY).len(), 3);
        std::fs::hard_link(&other, &hard).unwrap();
        assert_eq!(draw(&hard, Ipv4Addr::LOCALHOST, 3, DAY).len(), 3);
        assert_eq!(std::fs::read(other).unwrap(), b"mine");
    }
}
