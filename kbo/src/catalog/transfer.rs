//! Exports a backup as one tar file, and imports it. Every byte is compared with the manifest on the way.

use std::fs::File;
use std::io::{Read, Write};
use std::path::Path;
use std::sync::Arc;

use jiff::SignedDuration;
use kbo_archive::store::{Transfer, export, export_to_file};
use kbo_core::backups::health::{Health, Verdict};
use kbo_core::backups::retention::{Candidate, Policies, decide};
use kbo_core::ids::BackupId;
use kbo_core::manifest::Manifest;
use kbo_core::orchestrator::note;
use kbo_core::ports::clock::now;
use kbo_core::ports::store::{Listed, Pin, Place, StoreError};
use kbo_core::ports::stream::StreamError;
use kbo_core::ports::whole::MANIFEST;
use kbo_core::run::cancel::Urgency;

use super::copy::CopyProgress;
use super::stores::StoreKind;
use super::{BackupEvent, Backups};
use crate::error::OrUsage;
use crate::runs::backup::new_pin;
use crate::{Backup, Error};

/// Where an export goes, or where an import comes from.
#[non_exhaustive]
pub enum Endpoint<'a, S: ?Sized> {
    /// A file on this machine.
    File(&'a Path),
    /// A writer or a reader, such as a pipe.
    Stream(Box<S>),
}

impl Backups {
    /// Exports a backup, and returns the manifest of the export.
    ///
    /// # Errors
    /// Fails if the backup is damaged, if the export cannot be written, or if its file exists and `overwrite` is false.
    pub async fn export(
        &self,
        backup: &Backup,
        to: Endpoint<'_, dyn Write + Send>,
        overwrite: bool,
    ) -> Result<Manifest, Error> {
        let (cluster, id) = (&self.cluster, &backup.id);
        let which = cluster.stores().which(id).await?;
        let store = cluster.stores().local(which);
        let how = Transfer::new(cluster.cancel().clone(), self.archive_progress()).named(backup.name.clone());
        let (how, bytes) = match which {
            StoreKind::Store => (how, backup.stored_bytes),
            // Its archives are compressed during the export, so their size is not known in advance.
            StoreKind::Repository => (how.compressed(cluster.compression()), 0),
        };
        let task = self.task(&format!("exporting {id}"), bytes);
        let manifest = match to {
            Endpoint::Stream(to) => self.unless_hurried(export(&*store, id, to, &how)).await,
            Endpoint::File(to) => {
                self.unless_hurried(export_to_file(&*store, id, to, overwrite, &how))
                    .await
            }
        };
        drop(task);
        // Listings read the manifest themselves, and a sound one may be too large for an export.
        let is_of_manifest =
            matches!(&manifest, Err(StoreError::Format { path, .. }) if Path::new(path).ends_with(MANIFEST));
        if let Some(verdict) = Verdict::of_reading("export", manifest.as_ref().err()).filter(|_| !is_of_manifest) {
            note(&*store, id, &verdict).await;
        }
        manifest.map_err(|error| match error {
            StoreError::Taken(file) => Error::usage(format!("{file} already exists")).hint("--force overwrites it"),
            StoreError::Format { .. } => {
                Error::from(error).hint(format!("nothing was exported; run `kbo verify {id}`"))
            }
            error => error.into(),
        })
    }

    /// Imports a backup `to` a store, by default to the one for new backups. With a `pin` it is pinned from the moment at which
    /// it is visible. So is one that the rules of retention would delete within a day, since a backup keeps its age.
    ///
    /// # Errors
    /// Fails if that store has a backup with this id, or if the export is not intact. Nothing is left in the store then.
    pub async fn import(
        &self,
        from: Endpoint<'_, dyn Read + Send>,
        to: Option<StoreKind>,
        pin: Option<&Pin>,
    ) -> Result<Manifest, Error> {
        let (cluster, store) = (&self.cluster, self.cluster.local_store());
        let repository = cluster.config().storage.repository();
        let to = to.unwrap_or(repository.map_or(StoreKind::Store, |_| StoreKind::Repository));
        // Without a recorded cluster id, the newest backup determines it. An imported backup must not do that.
        let listed = cluster.overview().await?;
        let identity = cluster.identity(&listed).await?;
        if let Some(id) = &identity.id
            && store.control().adopted_id(cluster.name()).await?.is_none()
        {
            store.control().adopt(cluster.name(), id).await?;
        }
        let (_task, from) = match from {
            Endpoint::Stream(from) => (self.task("importing -", 0), from),
            Endpoint::File(path) => {
                let bytes = path.metadata().map_or(0, |file| file.len());
                let task = self.task(&format!("importing {}", path.display()), bytes);
                let file = File::open(path).or_usage(|| format!("cannot open {}", path.display()))?;
                (task, Box::new(file) as _)
            }
        };
        let own = Vec::from_iter(listed.iter().filter(|one| identity.owns(one)).map(Candidate::of));
        let (policies, rescue) = (cluster.config().selected_retention(), new_pin("imported")?);
        let how = Transfer::new(cluster.cancel().clone(), self.archive_progress())
            .pinning(move |manifest| expires_soon(manifest, to, &own, &policies).then(|| rescue.clone()));
        let imported = match to {
            StoreKind::Store => self.unless_hurried(store.import(from, pin, &how)).await,
            StoreKind::Repository => self.unless_hurried(self.repository()?.import(from, pin, &how)).await,
        };
        let to = to.as_str();
        imported.map_err(|error| match error {
            StoreError::Taken(id) => Error::usage(format!("the {to} already has a backup {id}; nothing was changed")),
            error => error.into(),
        })
    }

    pub(super) fn archive_progress(&self) -> CopyProgress {
        let watch = Arc::clone(&self.watch);
        Arc::new(move |archive, done| watch(BackupEvent::Bytes(&archive.name, done)))
    }

    /// After the first Ctrl-C a transfer ends by itself and removes unfinished files. If it waits for a pipe without
    /// data, the second one ends it.
    async fn unless_hurried<T>(&self, work: impl Future<Output = Result<T, StoreError>>) -> Result<T, StoreError> {
        let cancel = self.cluster.cancel();
        let interrupted = || StoreError::from(StreamError::Interrupted);
        tokio::select! {
            done = work => done.map_err(|error| if cancel.is_asked() { interrupted() } else { error }),
            () = cancel.reached(Urgency::Hurry) => Err(interrupted()),
        }
    }
}

/// Whether an imported backup would go in the rotation after a new backup like it, beside the cluster's `others`. One of another cluster id
/// counts too, because its restore makes it one of them.
fn expires_soon(manifest: &Manifest, to: StoreKind, others: &[Candidate], policies: &Policies) -> bool {
    let imported = Candidate::of(&Listed {
        id: manifest.id.clone(),
        kind: manifest.kind,
        pinned: false,
        pin: None,
        manifest: Ok(manifest.clone()),
        missing: None,
        place: match to {
            StoreKind::Store => Place::Store,
            StoreKind::Repository => Place::Repository { added: None },
        },
        health: Health::default(),
        worse_copy: None,
    });
    // The next backup may be tonight's. But if backups stay for only a day, a new one is not to be pinned for that.
    let now = now();
    let lead = now
        .duration_since(manifest.created)
        .clamp(SignedDuration::ZERO, SignedDuration::from_hours(24));
    let then = now.checked_add(lead).unwrap_or(now);
    let next = Candidate {
        id: BackupId::at(then),
        created: Some(then),
        ..imported.clone()
    };
    let others = others.iter().filter(|other| other.id != manifest.id).cloned();
    let all = Vec::from_iter([imported, next].into_iter().chain(others));
    decide(then, policies, &all)
        .first()
        .is_some_and(|decision| !decision.keep)
}
