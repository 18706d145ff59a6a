//! Limits the number of connections to one SSH server that are being established at the same time.
//!
//! sshd drops connections at random once ten are waiting for their login (`MaxStartups 10:30:100`, sshd_config(5)). If
//! many nodes are containers on one machine or share an address, kbo's own connections could reach that limit. The
//! limit applies until the agent runs, since after the login each connection reads or writes the agent's program, which
//! is the same file for all of them.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};

use super::link::Link;

/// Maximum number of concurrent connection attempts. It is below sshd's ten, since others log in, too.
const AT_ONCE: usize = 6;

/// Interval at which a waiting thread checks whether its connection is still needed.
const LOOK: Duration = Duration::from_millis(200);

/// Host and port as configured.
type Server = (String, u16);

static UNDER_WAY: Mutex<BTreeMap<Server, usize>> = Mutex::new(BTreeMap::new());
static ENDED: Condvar = Condvar::new();

/// Permission to establish a connection to a server. Dropping it admits the next one.
#[derive(Debug)]
pub(super) struct Turn(Server);

impl Turn {
    /// Waits for permission; `None` if the connection is no longer needed.
    pub(super) fn take(host: &str, port: u16, link: &Link) -> Option<Self> {
        let server = (host.to_owned(), port);
        let mut under_way = lock();
        while !link.stopped() {
            let begun = under_way.entry(server.clone()).or_default();
            if *begun < AT_ONCE {
                *begun += 1;
                return Some(Self(server));
            }
            ENDED.wait_for(&mut under_way, LOOK);
        }
        None
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut under_way = lock();
        if let Some(begun) = under_way.get_mut(&self.0) {
            *begun -= 1;
            if *begun == 0 {
                under_way.remove(&self.0);
            }
        }
        drop(under_way);
        ENDED.notify_all();
    }
}

fn lock() -> MutexGuard<'static, BTreeMap<Server, usize>> {
    UNDER_WAY.lock()
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::super::link::Guard;
    use super::*;

    #[test]
    fn one_more_than_may_log_in_waits_for_a_turn_and_other_servers_do_not() {
        let (link, _sleeper) = Link::new().unwrap();
        let mut turns: Vec<_> = (0..AT_ONCE)
            .map(|_| Turn::take("one-more", 22, &link).unwrap())
            .collect();
        assert!(Turn::take("one-more", 2222, &link).is_some());
        let waits = {
            let link = std::sync::Arc::clone(&link);
            thread::spawn(move || Turn::take("one-more", 22, &link).is_some())
        };
        thread::sleep(2 * LOOK);
        assert!(!waits.is_finished());
        turns.pop();
        assert!(waits.join().unwrap());
        drop(turns);
        assert!(!lock().contains_key(&("one-more".to_owned(), 22)));
    }

    #[test]
    fn nobody_waits_for_a_connection_that_is_not_wanted() {
        let (link, _sleeper) = Link::new().unwrap();
        let _turns: Vec<_> = (0..AT_ONCE)
            .map(|_| Turn::take("not-wanted", 22, &link).unwrap())
            .collect();
        drop(Guard::new(std::sync::Arc::clone(&link)));
        assert!(Turn::take("not-wanted", 22, &link).is_none());
    }
}
