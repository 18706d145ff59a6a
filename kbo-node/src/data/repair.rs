//! Mends replaced segments that a restored Kafka has truncated through their links. What they shared with it is in the backup.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::PathBuf;

use kbo_archive::format::reader;
use kbo_archive::format::reader::Handler;
use kbo_archive::format::tar::Item;
use kbo_core::ids::RunId;
use kbo_core::inventory::DirSpec;
use kbo_core::ports::node::{StageReport, StageRequest};
use kbo_disk::error::{At, Error};
use kbo_disk::folder::Folder;
use kbo_disk::output::Output;

use super::stage_marker::Marker;
use super::tails::{LogDir, Tail};
use super::work::Place;

/// A segment to mend.
pub(super) struct Segment {
    /// The run's work folder, and the name under which it is unpacked there.
    work: PathBuf,
    name: String,
    /// The log dir that needs it.
    dir: PathBuf,
    tail: Tail,
}

/// The broken segments of the data that the run has taken out of service or returns to, by their paths in the archive.
pub(super) fn broken(run: &RunId, dirs: &[DirSpec]) -> Result<BTreeMap<String, Segment>, Error> {
    let mut broken = BTreeMap::new();
    for spec in dirs {
        let place = Place::of(spec)?;
        let Some(dir) = Marker::read(&place, run)?.map(|staged| staged.stands(&place)) else {
            continue;
        };
        for tail in LogDir::parked(&dir)?.map_or(Ok(vec![]), |parked| parked.broken())? {
            let (work, name, dir) = (place.folder(run), format!("repair-{}", broken.len()), dir.clone());
            broken.insert(tail.source.clone(), Segment { work, name, dir, tail });
        }
    }
    Ok(broken)
}

/// Takes the broken segments out of their partitions, once those are verified.
pub(super) fn unpack(
    request: &StageRequest,
    dirs: &[DirSpec],
    source: &mut dyn Read,
    progress: &dyn Fn(u64),
    cancel: &dyn Fn() -> bool,
) -> Result<StageReport, Error> {
    let mut picker = Picker {
        broken: broken(&request.run, dirs)?,
        output: Output::default(),
    };
    let mut result = reader::unpack_received(request, &mut picker, source, progress, cancel);
    for Segment { work, name, dir, tail } in picker.broken.values() {
        let Some(work) = Folder::open(work, work)? else {
            continue;
        };
        result = result.and_then(|()| LogDir::open(dir)?.replace(tail, &work, name));
        work.remove(name)?;
    }
    result.map(|()| picker.output.report)
}

struct Picker {
    broken: BTreeMap<String, Segment>,
    output: Output,
}

impl Handler for Picker {
    fn begin(&mut self, item: &Item) -> Result<(), Error> {
        if let Some(segment) = self.broken.get(&item.path) {
            let path = segment.work.join(&segment.name);
            self.output.current = Some((File::create(&path).at("create", &path)?, path));
        }
        Ok(())
    }

    fn content(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.output.write(bytes)
    }

    fn end(&mut self, _: &Item) -> Result<(), Error> {
        self.output.end(|_, _| Ok(()))
    }
}
