//! Reading ahead in packs.
//!
//! The chunks of a file are beside each other in a pack. Whoever reads one after the other gets more with each request, so that a
//! restore does not wait for a round trip and pay for a request with every chunk. Whoever reads a single chunk, such as a manifest, gets
//! no more than that.

use std::collections::VecDeque;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};

/// Bytes of the largest request.
const MOST: usize = 8 << 20;
/// The same for a reader of chunks below half of this. A restore has many of them, beside its other downloads.
const SMALL: usize = 512 << 10;
/// How many packs are read at the same time.
const READERS: usize = 8;

/// Where the last readers of packs are.
#[derive(Debug, Default)]
pub(super) struct Ahead {
    places: Mutex<VecDeque<Place>>,
}

/// Somebody has read a pack up to here.
#[derive(Debug)]
struct Place {
    pack: String,
    at: u64,
    /// What follows, as far as it was received.
    rest: Bytes,
    /// Bytes of the last request.
    step: usize,
}

impl Ahead {
    fn places(&self) -> MutexGuard<'_, VecDeque<Place>> {
        self.places.lock()
    }

    /// Reads a part of a pack. `request` gets a range of it: where it begins, and its length. It may be cut short by the end of the pack.
    ///
    /// # Errors
    /// Those of `request`.
    pub(super) fn read<E>(
        &self,
        pack: &str,
        at: u64,
        length: usize,
        request: impl FnOnce(u64, usize) -> Result<Bytes, E>,
    ) -> Result<Bytes, E> {
        let known = {
            let mut places = self.places();
            let number = places.iter().position(|place| place.pack == pack && place.at == at);
            number.and_then(|number| places.remove(number))
        };
        let (mut found, mut step) = known.map_or((Bytes::new(), 0), |place| (place.rest, place.step));
        if found.len() < length {
            let lacking = length - found.len();
            let most = if length < SMALL / 2 { SMALL } else { MOST };
            step = lacking.max((step * 2).min(most));
            let more = request(at + found.len() as u64, step)?;
            found = match found.is_empty() {
                true => more,
                false => [found, more].concat().into(),
            };
        }
        let rest = found.split_off(length.min(found.len()));
        let mut places = self.places();
        places.truncate(READERS - 1);
        places.push_front(Place {
            pack: pack.to_owned(),
            at: at + length as u64,
            rest,
            step,
        });
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::convert::Infallible;

    use super::*;

    #[test]
    fn a_single_read_gets_no_more_and_a_reader_ever_more_and_every_byte_once() {
        let pack: Vec<u8> = (0..1_000_000_u32).map(|number| (number % 251) as u8).collect();
        let (ahead, asked) = (Ahead::default(), RefCell::new(vec![]));
        let read = |at: usize, length: usize| {
            let request = |from: u64, length: usize| {
                asked.borrow_mut().push((from, length));
                let from = from as usize;
                Ok::<_, Infallible>(Bytes::copy_from_slice(&pack[from..(from + length).min(pack.len())]))
            };
            let found = ahead.read("pack", at as u64, length, request).unwrap();
            assert!(found == pack[at..at + length], "{at}");
        };
        for at in (0..1_000_000).step_by(10_000) {
            read(at, 10_000);
        }
        let asked = asked.into_inner();
        assert_eq!(asked[0], (0, 10_000), "the first one may be the only one");
        assert!(asked.len() < 10, "{asked:?}");
        assert!(
            asked.windows(2).all(|pair| pair[0].0 + pair[0].1 as u64 == pair[1].0),
            "{asked:?}"
        );
    }
}
