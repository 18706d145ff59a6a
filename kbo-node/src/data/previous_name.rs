//! The names of replaced data that a run kept.
//!
//! The name says why they are kept, and one rename changes it. `<directory>.previous-<run>` was requested and stays
//! until it is removed. `<directory>.until-ready-<run>` is removed once the node has been ready with the new data.
//! `<directory>.partitions-<run>` has single partitions. None is in a work folder, so no sweep touches them.

use std::path::PathBuf;

use kbo_core::ids::RunId;

use super::work::Place;

/// Why data are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Why {
    /// At the operator's request.
    Asked,
    /// The node has not been ready since the swap.
    NotReady,
    /// A restore of topics has deleted or replaced these partitions.
    Partitions,
}

impl Why {
    fn infix(self) -> &'static str {
        match self {
            Why::Asked => ".previous-",
            Why::NotReady => ".until-ready-",
            Why::Partitions => ".partitions-",
        }
    }
}

/// Where the data that `run` replaced are kept.
pub(crate) fn path(place: &Place, run: &RunId, why: Why) -> PathBuf {
    let mut name = place.live.file_name().unwrap_or_default().to_owned();
    name.push(format!("{}{run}", why.infix()));
    place.beside.join(name)
}

/// The name of the directory whose replaced data have this name.
pub(crate) fn live_name(name: &str) -> Option<&str> {
    [Why::Asked, Why::NotReady].into_iter().find_map(|why| {
        let (live, run) = name.rsplit_once(why.infix())?;
        run.parse::<RunId>().is_ok().then_some(live)
    })
}

/// Parses a name beside the directory into the run and the reason; `None` if it is not one of kbo's.
pub(crate) fn parse(place: &Place, name: &str) -> Option<(RunId, Why)> {
    let rest = name.strip_prefix(place.live.file_name()?.to_str()?)?;
    [Why::Asked, Why::NotReady, Why::Partitions]
        .into_iter()
        .find_map(|why| {
            let run = rest.strip_prefix(why.infix())?.parse().ok()?;
            Some((run, why))
        })
}
