//! Lets the n-th modification of a folder fail, or also all later ones, as after a crash.

use std::cell::Cell;
use std::io;

thread_local! {
    static LEFT: Cell<Option<usize>> = const { Cell::new(None) };
    static IS_DEAD: Cell<bool> = const { Cell::new(false) };
    static DIES: Cell<bool> = const { Cell::new(false) };
    pub static NO_LOCKS: Cell<bool> = const { Cell::new(false) };
    static NO_EXCHANGE: Cell<bool> = const { Cell::new(false) };
}

pub fn plan(at: Option<usize>, dies: bool) {
    LEFT.set(at);
    DIES.set(dies);
    IS_DEAD.set(false);
}

/// Plans no failure until this is dropped.
pub struct Pause(Option<usize>, bool);

pub fn pause() -> Pause {
    Pause(LEFT.take(), IS_DEAD.take())
}

impl Drop for Pause {
    fn drop(&mut self) {
        LEFT.set(self.0);
        IS_DEAD.set(self.1);
    }
}

/// Whether the planned failure has not happened yet.
pub fn is_pending() -> bool {
    LEFT.get().is_some()
}

pub fn without_exchange(cannot: bool) {
    NO_EXCHANGE.set(cannot);
}

pub fn cannot_exchange() -> bool {
    NO_EXCHANGE.get()
}

pub fn now() -> io::Result<()> {
    let broken = || io::Error::other("injected");
    if IS_DEAD.get() {
        return Err(broken());
    }
    match LEFT.get() {
        Some(0) => {
            LEFT.set(None);
            IS_DEAD.set(DIES.get());
            Err(broken())
        }
        Some(left) => {
            LEFT.set(Some(left - 1));
            Ok(())
        }
        None => Ok(()),
    }
}
