//! Reuse in the fakes. Replaced data share segments for as long as they exist, as on a disk without room for copies.

use std::collections::BTreeSet;

use kbo_core::ids::RunId;
use kbo_core::inventory::Dataset;
use kbo_core::manifest::DirRecord;
use kbo_core::ports::data::reuse::{CatalogFile, CompareMode, ReuseReport, ReuseRequest, Selection};
use kbo_core::ports::node::{NodeError, NodeErrorKind};

use super::host::{state, work};
use super::packing::{Entries, sha256};
use super::state::{Files, Image, NodeState};

/// What a run has reused on a node, by paths in the archive.
#[derive(Debug, Clone, Default)]
pub(super) struct Reused {
    held: Files,
    linked: BTreeSet<String>,
    /// The linked files that Kafka has truncated.
    broken: BTreeSet<String>,
}

/// A selection of an archive.
pub(super) fn select(archive: &[u8], selection: &Selection) -> Option<Vec<u8>> {
    let (mut catalog, mut selected) = (vec![], Entries::new());
    for (number, (path, content)) in (0..).zip(serde_json::from_slice::<Entries>(archive).ok()?) {
        if let Some(skipped) = selection.skipped(number, &path) {
            selected.push((path, content.chars().skip(skipped.try_into().ok()?).collect()));
        } else if path.contains("-0/") {
            let pieces = vec![(content.len() as u64, sha256(content.as_bytes()))];
            serde_json::to_writer(&mut catalog, &CatalogFile::new(number, path, pieces)).ok()?;
            catalog.push(b'\n');
        }
    }
    match selection {
        Selection::Catalog => Some(catalog),
        Selection::Index => None,
        _ => serde_json::to_vec(&selected).ok(),
    }
}

/// The directory of a path in an archive, and the path within it.
fn locate<'a>(dirs: &[DirRecord], path: &'a str) -> Option<(usize, &'a str)> {
    (0..)
        .zip(dirs)
        .find_map(|(at, dir)| Some((at, path.strip_prefix(&dir.prefix)?)))
}

impl NodeState {
    /// What the run has reused, or the one to whose replaced data it returns.
    fn reused(&mut self, run: &RunId) -> &mut Reused {
        let of = self.work.get(run).and_then(|work| work.previous_of.as_ref());
        self.reused.entry(of.unwrap_or(run).clone()).or_default()
    }

    pub(super) fn compare(&mut self, request: &ReuseRequest) -> ReuseReport {
        let (mut report, live) = (ReuseReport::default(), self.files(Dataset::Data));
        let broken = self.reused(&request.run).broken.iter();
        report
            .broken
            .extend(broken.filter_map(|path| Some(path.rsplit_once('/')?.0.to_owned())));
        for file in &request.files {
            let found = locate(&request.dirs, &file.path).and_then(|(dir, path)| {
                let bytes = live.get(dir)?.get(path)?.get(..file.size().try_into().ok()?)?;
                (file.pieces == [(file.size(), sha256(bytes))]).then_some((dir, bytes))
            });
            let Some((dir, bytes)) = found else { continue };
            report.held.insert(file.number, file.size());
            if file.stable_offset.is_some() {
                *report.linked.entry(dir).or_default() += file.size();
            }
            if request.scrutiny != CompareMode::Estimate {
                work(self, &request.run);
                let reused = self.reused(&request.run);
                reused.held.insert(file.path.clone(), bytes.to_vec());
                reused.linked.extend(file.stable_offset.map(|_| file.path.clone()));
            }
        }
        report
    }

    /// Puts what is held, so many `bytes`, before what was sent.
    pub(super) fn complete(
        &mut self,
        run: &RunId,
        dirs: &[DirRecord],
        sent: &mut [Image],
        bytes: u64,
    ) -> Result<(), NodeError> {
        let mut found = 0;
        for (path, held) in &self.reused(run).held {
            if let Some(rest) = locate(dirs, path).and_then(|(dir, path)| sent[dir].files.get_mut(path)) {
                rest.splice(..0, held.iter().copied());
                found += held.len() as u64;
            }
        }
        (found == bytes)
            .then_some(())
            .ok_or_else(|| state(format!("{found} bytes are held, not {bytes}")))
    }

    /// Mends the broken files that were sent.
    pub(super) fn repair(&mut self, run: &RunId, dirs: &[DirRecord], sent: &[Image]) {
        let Reused { held, broken, .. } = self.reused(run);
        broken.retain(|path| locate(dirs, path).and_then(|(dir, path)| sent[dir].files.get(path)) != held.get(path));
    }

    /// Kafka starts. It fetches again what it cuts, so only the replaced data lose it.
    pub(super) fn cut_shared(&mut self) {
        let runs: Vec<RunId> = self
            .work
            .keys()
            .filter(|run| self.is_swapped(run))
            .chain(self.previous.keys())
            .cloned()
            .collect();
        for run in runs {
            let Reused { linked, broken, .. } = self.reused(&run);
            broken.append(linked);
        }
    }

    /// Asks for a repair if the data that the run has replaced, or returns to, need one.
    pub(super) fn check_shared(&mut self, run: &RunId) -> Result<(), NodeError> {
        let damaged = |path| {
            Err(NodeError::new(
                NodeErrorKind::Damaged,
                format!("Kafka has truncated {path}"),
            ))
        };
        self.reused(run).broken.first().map_or(Ok(()), damaged)
    }

    pub(super) fn damage_of(&self, run: &RunId) -> Option<String> {
        Some(format!("Kafka has truncated {}", self.reused.get(run)?.broken.first()?))
    }
}
