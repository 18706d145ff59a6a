//! Picks partitions out of an archive, which may be that of another node.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::PathBuf;

use kbo_archive::format::reader::Handler;
use kbo_archive::format::tar::{Item, ItemKind};
use kbo_archive::format::{paths, reader};
use kbo_core::inventory::DirSpec;
use kbo_core::manifest::DirRecord;
use kbo_core::ports::node::{StageReport, StageRequest};
use kbo_core::ports::topics::StagedPartition;
use kbo_core::text::human;
use kbo_disk::error::{At, Error};
use kbo_disk::output::{Output, times};

use super::fit::Adjustment;
use super::{LogDir, Ready, log_size, refuse_moving};

/// Stages the partitions of a request. If the whole archive comes, it is read to its end, because its hash verifies them.
pub(crate) fn unpack(
    request: &StageRequest,
    dirs: &[DirSpec],
    source: &mut dyn Read,
    progress: &dyn Fn(u64),
    cancel: &dyn Fn() -> bool,
) -> Result<StageReport, Error> {
    let dirs = LogDir::create(&request.run, dirs)?;
    refuse_moving(&dirs, |name| {
        request.partitions.iter().any(|partition| partition.name == *name)
    })?;
    let (mut targets, mut ready) = (vec![], vec![vec![]; dirs.len()]);
    for (partition, at) in request.partitions.iter().zip(place(&request.partitions, &dirs)?) {
        targets.push(dirs[at].begin(&partition.name)?);
        ready[at].push(Ready {
            name: partition.name.clone(),
            start: partition.start,
            end: partition.end,
            is_sole: partition.is_sole,
        });
    }
    let report = pick(request, &targets, source, progress, cancel)?;
    for (dir, ready) in dirs.iter().zip(ready) {
        dir.finish(ready)?;
    }
    Ok(report)
}

/// Writes each partition of a request into its folder among `targets`, and makes it fit for a broker.
pub(super) fn pick(
    request: &StageRequest,
    targets: &[PathBuf],
    source: &mut dyn Read,
    progress: &dyn Fn(u64),
    cancel: &dyn Fn() -> bool,
) -> Result<StageReport, Error> {
    let folders = request.partitions.iter().map(|partition| partition.folder.as_str());
    let mut picker = Picker {
        dirs: &request.dirs,
        targets: folders.zip(targets).collect(),
        output: Output::default(),
    };
    reader::unpack_received(request, &mut picker, source, progress, cancel)?;
    for (partition, path) in request.partitions.iter().zip(targets) {
        let (found, wanted) = (Adjustment::of(partition).apply(path)?, partition.start..partition.end);
        if found != wanted {
            return Err(Error::Damaged(format!(
                "{} has the offsets {found:?} in the archive, but {wanted:?} in its index",
                partition.name
            )));
        }
    }
    Ok(picker.output.report)
}

/// Chooses a log dir for each partition: the one that has it now if there is room, else the one with the most room. A
/// broker that finds a replica in another of its log dirs tells the controller.
fn place(partitions: &[StagedPartition], dirs: &[LogDir]) -> Result<Vec<usize>, Error> {
    let (mut devices, mut free) = (vec![], BTreeMap::new());
    for dir in dirs {
        let (device, path) = (dir.live.stat()?.st_dev, dir.live.label());
        let space = rustix::fs::statvfs(path).at("access", path)?;
        free.insert(device, space.f_bavail.saturating_mul(space.f_frsize));
        devices.push(device);
    }
    // An undo copies the replicas that it brings back.
    for StagedPartition { name, .. } in partitions.iter().filter(|partition| !partition.is_sole) {
        for (dir, device) in dirs.iter().zip(&devices) {
            let bytes = log_size(&dir.live, &name.to_string())?;
            let left = free[device].checked_sub(bytes).ok_or_else(|| Error::State {
                what: format!(
                    "{} has no room for the copy of {name} that an undo needs ({})",
                    dir.live.label().display(),
                    human(bytes)
                ),
                hint: Some("make room there"),
            })?;
            free.insert(*device, left);
        }
    }
    let mut chosen = vec![];
    for StagedPartition { name, bytes, .. } in partitions {
        let room = |at: &usize| free[&devices[*at]];
        let has_it = |at: &usize| dirs[*at].live.path(name.to_string()).is_dir();
        let best = (0..dirs.len())
            .filter(|at| room(at) > *bytes)
            .max_by_key(|at| (has_it(at), room(at)));
        let at = best.ok_or_else(|| Error::State {
            what: format!("no log dir has room for {name} ({})", human(*bytes)),
            hint: Some("make room there"),
        })?;
        free.entry(devices[at]).and_modify(|free| *free -= bytes);
        chosen.push(at);
    }
    Ok(chosen)
}

/// Writes the regular files of some folders of an archive, and skips everything else.
struct Picker<'a> {
    dirs: &'a [DirRecord],
    /// Where each wanted folder goes.
    targets: BTreeMap<&'a str, &'a PathBuf>,
    output: Output,
}

impl Handler for Picker<'_> {
    fn begin(&mut self, item: &Item) -> Result<(), Error> {
        paths::placed(self.dirs, item)?;
        if let ItemKind::File { .. } = item.kind
            && let Some((folder, file)) = item.path.rsplit_once('/')
            && let Some(target) = self.targets.get(folder)
        {
            let path = target.join(file);
            self.output.current = Some((File::create_new(&path).at("create", &path)?, path));
        }
        Ok(())
    }

    fn content(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.output.write(bytes)
    }

    fn end(&mut self, item: &Item) -> Result<(), Error> {
        self.output
            .end(|file, path| rustix::fs::futimens(file, &times(item.mtime)).at("set the time of", path))
    }
}
