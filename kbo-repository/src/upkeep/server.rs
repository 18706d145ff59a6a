//! Verifying backups by what the server of a bucket says of their packs. Nothing but directories is read.
//!
//! A pack is named by its SHA-256. The server has compared the content with that checksum when it received the pack, and tells it with a
//! request that moves no data.

use std::collections::{BTreeMap, HashSet};

use kbo_core::ids::{BackupId, ClusterName};
use kbo_core::manifest::Sha256;
use kbo_core::run::report::chain;
use kbo_core::text::counted;

use super::check::damage;
use super::losses;
use super::losses::Loss;
use super::totals::Totals;
use crate::backend::Kind;
use crate::catalog::backups;
use crate::catalog::backups::Backup;
use crate::error::Error;
use crate::format::BlobKind;
use crate::format::walk::{Visited, walk};
use crate::repository::Repository;

/// Packs that are asked for at the same time.
const AT_ONCE: usize = 16;

/// What the server says of backups.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ByServer {
    /// The backups, each with what is wrong with it.
    pub backups: Vec<(BackupId, Vec<String>)>,
    /// Packs that the server was asked for.
    pub packs: usize,
    /// Packs of which it keeps no checksum, because others than kbo have uploaded them. Their sizes are right.
    pub unknown: usize,
    /// Packs that are not as they were written.
    pub damaged: Vec<Sha256>,
}

/// What backups need.
#[derive(Default)]
pub(crate) struct Needed {
    /// Each pack with its size.
    pub(crate) packs: BTreeMap<Sha256, u64>,
    /// Whether they also need something that the index does not know, or a directory that cannot be read.
    is_more: bool,
}

/// What the server says of a pack.
enum Answer {
    /// It is as it was written.
    Whole,
    /// It is not, and why.
    Lost(Loss),
    /// It has the right size, and there is no checksum.
    Unknown,
}

impl Repository {
    /// Verifies the backups of a cluster: those of `ids`, or all. `told` gets the packs asked for so far and all of them; once it says no, the
    /// verification ends.
    ///
    /// # Errors
    /// The repository cannot be read, is not in a bucket, or the server does not answer. Damage is in the result.
    pub fn verify_by_server(
        &self,
        cluster: &ClusterName,
        ids: Option<&[BackupId]>,
        told: &mut dyn FnMut(u64, u64) -> bool,
    ) -> Result<ByServer, Error> {
        if self.backend().is_near() {
            return Err(Error::Unusable {
                path: self.backend().root().display().to_string(),
                why: "--server works only with a bucket; omit it for a local repository".to_owned(),
            });
        }
        self.refresh()?;
        let backups = backups::of(self, cluster, ids)?;
        let (all, unreadable) = backups::survey(self)?;
        let Needed { packs, is_more } = self.packs_of(&backups)?;
        let packs = Vec::from_iter(packs);
        let mut done = ByServer {
            packs: packs.len(),
            ..ByServer::default()
        };
        // The checksum of an upload does not show what a reader has found since.
        let mut lost = losses::recorded(self, &all);
        for (number, some) in packs.chunks(AT_ONCE).enumerate() {
            if !told((number * AT_ONCE) as u64, packs.len() as u64) {
                return Err(Error::Interrupted);
            }
            for (pack, answer) in some.iter().zip(self.vouched(some)) {
                match answer? {
                    Answer::Whole => {}
                    Answer::Lost(loss) => drop(lost.insert(pack.0, loss)),
                    Answer::Unknown => done.unknown += 1,
                }
            }
        }
        let (mut whole, mut totals) = (HashSet::new(), Totals::default());
        let findings = |backup: Backup| {
            let mut found = match lost.is_empty() && !is_more {
                true => vec![],
                false => damage(self, backup.snapshot().tree, &lost, &mut whole).lines,
            };
            if found.is_empty() {
                let manifest = backups::manifest(self, &backup).map_err(|error| chain(&error));
                found.extend(manifest.map_or_else(Some, |manifest| totals.difference(self, &backup, &manifest)));
            }
            found.extend(backup.record.health.of_bytes().map(ToString::to_string));
            (backup.id, found)
        };
        done.backups = backups.into_iter().map(findings).collect();
        let unreadable = unreadable.into_iter().filter(|_| ids.is_none());
        done.backups
            .extend(unreadable.map(|snapshot| (snapshot.id, vec![snapshot.why])));
        done.damaged = lost.into_keys().collect();
        Ok(done)
    }

    /// The packs that backups need. Damage in one of them does not hide those of the others.
    pub(crate) fn packs_of(&self, backups: &[Backup]) -> Result<Needed, Error> {
        let (mut seen, mut needed) = (HashSet::new(), Needed::default());
        for backup in backups {
            let walked = walk(self, backup.snapshot().tree, &mut seen, &mut |found| {
                let (kind, ids): (BlobKind, &[Sha256]) = match &found {
                    Visited::Tree(_, id) => (BlobKind::Tree, std::slice::from_ref(id)),
                    Visited::File(_, content) => (BlobKind::Data, *content),
                };
                let index = self.index();
                for id in ids {
                    match index.find(kind, *id).next() {
                        Some((pack, _)) => drop(needed.packs.insert(pack.id, pack.size)),
                        None => needed.is_more = true,
                    }
                }
            });
            match walked {
                Ok(()) => {}
                Err(error) if error.may_pass() => return Err(error),
                Err(_) => {
                    needed.is_more = true;
                    // What is below some of them has not been visited.
                    seen.clear();
                }
            }
        }
        Ok(needed)
    }

    /// What the server says of some packs. They are asked for at the same time.
    fn vouched(&self, packs: &[(Sha256, u64)]) -> Vec<Result<Answer, Error>> {
        std::thread::scope(|scope| {
            let asked: Vec<_> = packs
                .iter()
                .map(|pack| scope.spawn(move || self.vouched_one(*pack)))
                .collect();
            let died = || Err(Error::io("ask for", "a pack")(std::io::Error::other("a thread died")));
            asked
                .into_iter()
                .map(|one| one.join().unwrap_or_else(|_| died()))
                .collect()
        })
    }

    fn vouched_one(&self, (id, size): (Sha256, u64)) -> Result<Answer, Error> {
        let found = match self.backend().vouched(Kind::Pack, &id.to_string()) {
            Ok(Some(found)) => found,
            Ok(None) => return Ok(Answer::Unknown),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                return Ok(Answer::Lost(Loss::whole("it is missing")));
            }
            Err(error) => return Err(Error::io("ask for", self.shown(Kind::Pack, id))(error)),
        };
        Ok(match found.sha256 {
            _ if found.size != size => {
                let bytes = counted(found.size, "byte");
                Answer::Lost(Loss::whole(format!("it has {bytes} of {size}")))
            }
            _ if self.backend().is_archived(&id.to_string()) => Answer::Lost(Loss::archived()),
            None => Answer::Unknown,
            Some(sha256) if sha256 == id => Answer::Whole,
            Some(_) => Answer::Lost(Loss::whole(
                "the server's checksum does not match the data that were written",
            )),
        })
    }
}
