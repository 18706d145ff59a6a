//! Lists the backups of a repository, each with what is wrong with it.

use std::collections::HashSet;

use kbo_core::health::{Health, Verdict};
use kbo_core::manifest::{BackupKind, Manifest};
use kbo_core::ports::clock::now;
use kbo_core::ports::store::{Listed, Place};
use kbo_core::report::chain;

use crate::backups::{self, Backup, Unreadable};
use crate::check::{damage, may_lack};
use crate::error::Error;
use crate::losses;
use crate::repository::Repository;
use crate::totals::Totals;

/// All backups, oldest first.
pub(crate) fn listing(repository: &Repository) -> Result<Vec<Listed>, Error> {
    let (backups, unreadable) = backups::survey(repository)?;
    let lost = losses::recent(repository, &backups)?;
    let (mut whole, mut totals) = (HashSet::new(), Totals::default());
    let manifests = repository.manifests(&backups)?;
    let listed = |(backup, manifest): (Backup, Result<Manifest, Error>)| {
        let (snapshot, mut health) = (backup.snapshot(), backup.record.health.clone());
        let mut missing = None;
        if let Ok(manifest) = &manifest
            && (backup.record.suspect || may_lack(repository, &lost))
        {
            let lacks = damage(repository, snapshot.tree, &lost, &mut whole);
            missing = lacks.summary();
            if let Some(why) = missing.as_ref().filter(|_| !lacks.is_certain) {
                health.take(&Verdict::unread("list", why), now());
            }
            // Whoever rewrites a snapshot names the one before.
            if missing.is_none() && snapshot.original.is_some() {
                missing = totals.difference(repository, &backup, manifest);
            }
        }
        Listed {
            pinned: backup.is_pinned(),
            pin: backups::pin_of(snapshot),
            place: Place::Repository { added: backup.added() },
            missing: missing.or_else(|| health.of_bytes().map(ToString::to_string)),
            health,
            worse_copy: None,
            manifest: manifest.map_err(|error| chain(&error)),
            id: backup.id,
            kind: backup.kind,
        }
    };
    let mut all: Vec<Listed> = backups.into_iter().zip(manifests).map(listed).collect();
    all.extend(unreadable.into_iter().map(unidentified));
    all.sort_by(|one, other| one.id.cmp(&other.id));
    Ok(all)
}

/// Left out, an unreadable snapshot would make an older backup the latest without a word. It may hold everything.
fn unidentified(snapshot: Unreadable) -> Listed {
    let mut health = Health::default();
    health.take(&Verdict::unread("list", &snapshot.why), now());
    Listed {
        id: snapshot.id,
        kind: BackupKind::Cluster,
        pinned: false,
        pin: None,
        manifest: Err(snapshot.why),
        missing: None,
        place: Place::Repository { added: None },
        health,
        worse_copy: None,
    }
}
