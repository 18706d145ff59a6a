//! Mends replaced segments that a restored Kafka has truncated through their links. What they shared with it is in the backup.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read;
use std::path::PathBuf;

use kbo_core::ports::node::{StageReport, StageRequest};

use crate::disk::output::Output;
use crate::error::{At, Error};
use crate::format::reader::{self, Handler};
use crate::format::tar::Item;
use crate::node::swap;
use crate::node::tails::{LogDir, Tail};
use crate::node::work::{DirSpec, Place};

/// Takes the broken segments out of the whole archive, once its hash has verified them.
pub(super) fn unpack(
    request: &StageRequest,
    dirs: &[DirSpec],
    source: &mut dyn Read,
    progress: &dyn Fn(u64),
    cancel: &dyn Fn() -> bool,
) -> Result<StageReport, Error> {
    let mut picker = Picker::default();
    for spec in dirs {
        let place = Place::of(spec)?;
        let Some(replaced) = swap::replaced(&request.run, &place)? else {
            continue;
        };
        let Some(dir) = LogDir::parked(&replaced)? else {
            continue;
        };
        for (number, tail) in dir.broken()?.into_iter().enumerate() {
            let copy = place.folder(&request.run).join(format!("repair-{number}"));
            picker
                .broken
                .insert(tail.source.clone(), (copy, replaced.clone(), tail));
        }
    }
    reader::unpack_received(request, &mut picker, source, progress, cancel)?;
    for (copy, replaced, tail) in picker.broken.values() {
        LogDir::open(replaced)?.refill(tail, &File::open(copy).at("open", copy)?)?;
        fs::remove_file(copy).at("remove", copy)?;
    }
    Ok(picker.output.report)
}

#[derive(Default)]
struct Picker {
    /// By path in the archive: where the segment is unpacked, and the log dir that needs it.
    broken: BTreeMap<String, (PathBuf, PathBuf, Tail)>,
    output: Output,
}

impl Handler for Picker {
    fn begin(&mut self, item: &Item) -> Result<(), Error> {
        if let Some((copy, ..)) = self.broken.get(&item.path) {
            self.output.current = Some((File::create(copy).at("create", copy)?, copy.clone()));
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
