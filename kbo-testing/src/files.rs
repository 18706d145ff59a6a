//! An in-memory directory of small files that follows the contract of [`FilesRequest`]. Fake nodes use it, and real
//! implementations are compared with it.

use std::collections::BTreeMap;

use super::packing::sha256;
use kbo_core::ids::RunId;
use kbo_core::ports::files::{FilesReport, FilesRequest, PlacedFile, RollbackOrigin};
use kbo_core::ports::node::{NodeError, NodeErrorKind};

/// A directory of small files.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FilesDir {
    /// The files in it, except kbo's own.
    pub live: BTreeMap<String, FakeFile>,
    staged: BTreeMap<RunId, Vec<(String, FakeFile)>>,
    previous: Option<Kept>,
}

/// A small file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FakeFile {
    /// Its content.
    pub bytes: Vec<u8>,
    /// Permission bits.
    pub mode: u32,
    /// Owner and group.
    pub owner: (u32, u32),
}

/// The files that a commit or a rollback has replaced.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Kept {
    run: RunId,
    names: Vec<String>,
    files: BTreeMap<String, FakeFile>,
    rolled_back: bool,
    earlier: Option<Box<Kept>>,
}

impl Kept {
    fn exchange(&mut self, live: &mut BTreeMap<String, FakeFile>) {
        for name in &self.names {
            let (ours, theirs) = (self.files.remove(name), live.remove(name));
            self.files.extend(theirs.map(|file| (name.clone(), file)));
            live.extend(ours.map(|file| (name.clone(), file)));
        }
    }
}

fn state(text: String) -> NodeError {
    NodeError::new(NodeErrorKind::State, text)
}

impl FilesDir {
    /// Whether it contains staged files of a run.
    pub fn is_staged(&self) -> bool {
        !self.staged.is_empty()
    }

    /// Carries out a request. New files without an owner get `owner`, unless they replace an existing file.
    ///
    /// # Errors
    /// Fails as specified in the contract.
    pub fn carry_out(&mut self, request: &FilesRequest, owner: (u32, u32)) -> Result<FilesReport, NodeError> {
        request.check()?;
        let names: Vec<String> = match request {
            FilesRequest::Look { names, .. } => names.clone(),
            FilesRequest::Stage { run, files, .. } => {
                if self.previous.as_ref().is_some_and(|kept| kept.run == *run) {
                    return Err(state(format!("run {run} has put its files in place already")));
                }
                let new = files.iter().map(|file| {
                    let replaced = self.live.get(&file.name).map(|there| there.owner);
                    let fake = FakeFile {
                        bytes: file.bytes.to_vec(),
                        mode: file.mode,
                        owner: file.owner.or(replaced).unwrap_or(owner),
                    };
                    (file.name.clone(), fake)
                });
                let new: Vec<(String, FakeFile)> = new.collect();
                let placed = new.iter().map(|(name, file)| placed(name, file)).collect();
                self.staged.clear();
                self.staged.insert(run.clone(), new);
                return Ok(FilesReport {
                    files: placed,
                    previous: self.previous(),
                    kept: self.kept_of(),
                });
            }
            FilesRequest::Commit { run, .. } => self.commit(run)?,
            FilesRequest::Undo { run, .. } => self.undo(run)?,
            FilesRequest::Rollback { .. } => {
                let kept = self
                    .previous
                    .as_mut()
                    .ok_or_else(|| state("no earlier files are kept".to_owned()))?;
                kept.exchange(&mut self.live);
                kept.rolled_back = !kept.rolled_back;
                kept.names.clone()
            }
            FilesRequest::Drop { .. } => {
                self.staged.clear();
                vec![]
            }
        };
        let there = names.iter().filter_map(|name| Some((name, self.live.get(name)?)));
        Ok(FilesReport {
            files: there.map(|(name, file)| placed(name, file)).collect(),
            previous: self.previous(),
            kept: self.kept_of(),
        })
    }

    fn commit(&mut self, run: &RunId) -> Result<Vec<String>, NodeError> {
        let Some(staged) = self.staged.remove(run) else {
            return match &self.previous {
                Some(kept) if kept.run == *run && !kept.rolled_back => Ok(kept.names.clone()),
                _ => Err(state(format!("nothing of run {run} is staged"))),
            };
        };
        let names: Vec<String> = staged.iter().map(|(name, _)| name.clone()).collect();
        let mut kept = Kept {
            run: run.clone(),
            names: names.clone(),
            files: staged.into_iter().collect(),
            rolled_back: false,
            earlier: self.previous.take().map(Box::new),
        };
        // The files kept for an undo are those from before this commit.
        if let Some(earlier) = &mut kept.earlier {
            earlier.earlier = None;
        }
        kept.exchange(&mut self.live);
        self.previous = Some(kept);
        Ok(names)
    }

    fn undo(&mut self, run: &RunId) -> Result<Vec<String>, NodeError> {
        match self.previous.take_if(|kept| kept.run == *run) {
            Some(mut kept) => {
                if !kept.rolled_back {
                    kept.exchange(&mut self.live);
                }
                let new = kept.names.iter().filter_map(|name| kept.files.remove_entry(name));
                self.staged.insert(run.clone(), new.collect());
                self.previous = kept.earlier.map(|earlier| *earlier);
                Ok(kept.names)
            }
            None => {
                let earlier = self.previous.as_ref().and_then(|kept| kept.earlier.as_ref());
                match earlier {
                    Some(earlier) if earlier.run == *run => {
                        Err(state(format!("run {run} cannot be undone: a later one stands on it")))
                    }
                    _ => Ok(vec![]),
                }
            }
        }
    }

    fn kept_of(&self) -> Option<RollbackOrigin> {
        self.previous.as_ref().map(|kept| RollbackOrigin {
            run: kept.run.clone(),
            rolled_back: kept.rolled_back,
        })
    }

    fn previous(&self) -> Vec<String> {
        let kept = self.previous.iter();
        let names = kept.flat_map(|kept| kept.names.iter().filter(|name| kept.files.contains_key(*name)));
        names.cloned().collect()
    }
}

fn placed(name: &str, file: &FakeFile) -> PlacedFile {
    PlacedFile {
        name: name.to_owned(),
        sha256: sha256(&file.bytes),
        mode: file.mode,
        uid: file.owner.0,
        gid: file.owner.1,
    }
}
