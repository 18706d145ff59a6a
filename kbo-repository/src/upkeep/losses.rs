//! The packs that the index names, and that neither a backup nor a reader can rely on.

use std::collections::{BTreeSet, HashMap};

use kbo_core::manifest::Sha256;
use kbo_core::text::counted;
use serde::{Deserialize, Serialize};

use crate::backend::{Entry, Kind};
use crate::catalog::backups::Backup;
use crate::error::Error;
use crate::format::index::Known;
use crate::repository::Repository;

/// Packs that are not as the index says.
pub(crate) type Lost = HashMap<Sha256, Loss>;

/// What is wrong with a pack.
#[derive(Debug, Clone, PartialEq, Hash, Serialize, Deserialize)]
pub(crate) struct Loss {
    pub(crate) why: String,
    /// The chunks and directories that it hits, where not all of them.
    pub(crate) only: Option<BTreeSet<Sha256>>,
    /// It could not be read, and may be whole.
    pub(crate) may_pass: bool,
}

impl Loss {
    /// Nothing in the pack can be relied on.
    pub(crate) fn whole(why: impl Into<String>) -> Self {
        Self {
            why: why.into(),
            only: None,
            may_pass: false,
        }
    }

    /// The server has the pack, and does not hand it out.
    pub(crate) fn archived() -> Self {
        Self {
            may_pass: true,
            ..Self::whole(ARCHIVED)
        }
    }

    pub(crate) fn hits(&self, blob: Sha256) -> bool {
        self.only.as_ref().is_none_or(|only| only.contains(&blob))
    }

    /// False if only the list at the pack's end is damaged.
    pub(crate) fn hits_any(&self) -> bool {
        self.only.as_ref().is_none_or(|only| !only.is_empty())
    }
}

/// What is wrong with an object in Glacier, and what to do.
pub(crate) const ARCHIVED: &str = "it is in an archive class such as Glacier, and cannot be read: have the provider restore it, \
    and exclude the repository from the bucket's lifecycle rules (docs/object-storage.md)";

/// The packs of the index that are missing, have another length, or are archived. In a bucket this is a request for each thousand packs.
pub(crate) fn listed(repository: &Repository) -> Result<Lost, Error> {
    // A pack that joins the index during the listing may not be in it.
    let packs: Vec<Known> = repository.index().packs().to_vec();
    let lost = among(repository, &packs, &repository.entries(Kind::Pack)?);
    if !repository.backend().is_near() {
        repository.remembered.keep_lost(&lost);
    }
    Ok(lost)
}

/// The same for a listing that the caller has.
pub(crate) fn among(repository: &Repository, packs: &[Known], listed: &[(Sha256, Entry)]) -> Lost {
    let backend = repository.backend();
    let sizes: HashMap<Sha256, u64> = listed.iter().map(|(id, entry)| (*id, entry.size)).collect();
    let why = |pack: &Known| match sizes.get(&pack.id) {
        None => Some(Loss::whole("it is missing")),
        Some(size) if *size != pack.size => {
            let bytes = counted(*size, "byte");
            Some(Loss::whole(format!("it has {bytes} of {}", pack.size)))
        }
        Some(_) => backend.is_archived(&pack.id.to_string()).then(Loss::archived),
    };
    packs.iter().filter_map(|pack| Some((pack.id, why(pack)?))).collect()
}

/// The packs of the index that the records of `backups` name as damaged.
pub(crate) fn recorded(repository: &Repository, backups: &[Backup]) -> Lost {
    let index = repository.index();
    let packs = backups.iter().flat_map(|backup| &backup.record.packs);
    packs.filter(|(pack, _)| index.has_pack(*pack)).cloned().collect()
}

/// The packs to do without.
pub(crate) fn current(repository: &Repository, backups: &[Backup]) -> Result<Lost, Error> {
    let mut lost = recorded(repository, backups);
    lost.extend(listed(repository)?);
    Ok(lost)
}

/// The same, but a recent listing of a bucket will do: one command lists the backups several times.
pub(crate) fn recent(repository: &Repository, backups: &[Backup]) -> Result<Lost, Error> {
    let Some(listed) = repository.remembered.lost().filter(|_| repository.has_only_grown()) else {
        return current(repository, backups);
    };
    let mut lost = recorded(repository, backups);
    lost.extend(listed);
    Ok(lost)
}
