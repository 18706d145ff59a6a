//! Names of backups. A name is part of a pin, so it needs no record of its own and is copied with its backup.
//!
//! A name moves with one write: of several pins that have it, the latest counts. The others are removed afterwards, so a crash never
//! loses a name, and names also move in a repository in which nothing can be removed.

use std::collections::HashMap;

use jiff::{SignedDuration, Timestamp};
use kbo_core::ids::{BackupId, BackupName};
use kbo_core::ports::store::{Listed, Pin, StoreError};
use kbo_core::run::report::{Outcome, Report, chain};

use crate::access::user;
use crate::{Cluster, Error};

/// The reason of a pin that somebody wants for its own sake, beside a name. Only pins without a reason go with their name.
const KEPT: &str = "kept with or without its name";

impl Cluster {
    /// Takes each name out of the pins that have lost it to a later one.
    pub(crate) fn settle_names(&self, listed: &mut [Listed]) {
        let mut latest = HashMap::new();
        for at in 0..listed.len() {
            let Some(name) = listed[at].name() else { continue };
            let cluster = listed[at].manifest.as_ref().map_or(self.name(), |its| &its.cluster);
            let bearer = latest.entry((cluster.clone(), name.clone())).or_insert(at);
            let loser = match since(&listed[at]) >= since(&listed[*bearer]) {
                true => std::mem::replace(bearer, at),
                false => at,
            };
            if let Some(pin) = listed[loser].pin.as_mut().filter(|_| loser != *bearer) {
                pin.name = None;
            }
        }
    }

    /// The backups that are this cluster's, or may be.
    pub(crate) fn own<'a>(&'a self, listed: &'a [Listed]) -> impl Iterator<Item = &'a Listed> {
        listed.iter().filter(|backup| {
            backup
                .manifest
                .as_ref()
                .ok()
                .is_none_or(|its| its.cluster == *self.name())
        })
    }

    /// The backup that a name means.
    pub(crate) fn bearer<'a>(&'a self, listed: &'a [Listed], name: &BackupName) -> Option<&'a Listed> {
        self.own(listed)
            .filter(|backup| backup.name() == Some(name))
            .max_by_key(|backup| since(backup))
    }

    /// Pins a backup. It keeps its name and its reason unless `pin` has others. The caller holds the lock.
    pub(crate) async fn set_pin(&self, id: &BackupId, mut pin: Pin) -> Result<bool, Error> {
        let store = &self.0.orchestrator.store;
        let listed = store.overview().await?;
        if let Some(old) = self.own(&listed).find(|backup| backup.id == *id && backup.pinned)
            && (old.name().is_some() || pin.name.is_some())
        {
            let is_wanted = old.name().is_none() || pin.name.is_none();
            let reason = old.pin.as_ref().and_then(|old| old.reason.clone());
            pin.reason = pin.reason.or(reason).or(is_wanted.then(|| KEPT.to_owned()));
            pin.since = after(old, pin.since);
            if let Some(name) = self.name_of(&listed, id)
                && pin.name.get_or_insert_with(|| name.clone()) != name
            {
                self.retire(&listed, name, id).await?;
            }
        }
        if let Some(bearer) = pin.name.as_ref().and_then(|name| self.bearer(&listed, name)) {
            pin.since = after(bearer, pin.since);
        }
        let is_new = store.pin(id, &pin).await?;
        if let Some(name) = &pin.name
            && let Err(error) = self.retire(&listed, name, id).await
        {
            tracing::warn!("a backup that had the name {name} stays pinned: {}", chain(&error));
        }
        Ok(is_new)
    }

    /// Unpins a backup. Its name then means no backup, and not an earlier one. The caller holds the lock.
    pub(crate) async fn remove_pin(&self, id: &BackupId) -> Result<bool, Error> {
        let store = &self.0.orchestrator.store;
        let listed = store.overview().await?;
        if let Some(name) = self.name_of(&listed, id) {
            self.retire(&listed, name, id).await?;
        }
        Ok(store.unpin(id).await?)
    }

    /// The name that means this backup.
    fn name_of<'a>(&'a self, listed: &'a [Listed], id: &BackupId) -> Option<&'a BackupName> {
        let name = self.own(listed).find(|backup| backup.id == *id)?.name()?;
        (self.bearer(listed, name)?.id == *id).then_some(name)
    }

    /// Takes a name from all backups but its `bearer`, and unpins those that were pinned only for it.
    async fn retire(&self, listed: &[Listed], name: &BackupName, bearer: &BackupId) -> Result<(), StoreError> {
        let store = &self.0.orchestrator.store;
        for backup in listed
            .iter()
            .filter(|backup| backup.name() == Some(name) && backup.id != *bearer)
        {
            let is_own = backup.manifest.as_ref().is_ok_and(|its| its.cluster == *self.name());
            let Some(mut pin) = backup.pin.clone().filter(|_| is_own) else {
                continue;
            };
            (pin.name, pin.since) = (None, after(backup, pin.since));
            if self.0.orchestrator.settings.append_only {
                pin.reason.get_or_insert_with(|| format!("had the name {name}"));
            }
            match pin.reason {
                Some(_) => store.pin(&backup.id, &pin).await?,
                None => store.unpin(&backup.id).await?,
            };
        }
        Ok(())
    }

    /// What the plan of a named backup says about the name.
    pub(crate) async fn naming_note(&self, name: &BackupName) -> String {
        // Preflight reports a store that cannot be read.
        let listed = self.overview().await.unwrap_or_default();
        let from = self
            .bearer(&listed, name)
            .map(|old| format!(", which {} has until then", old.id));
        format!(
            "after the backup, it is pinned under the name {name}{}",
            from.unwrap_or_default()
        )
    }

    /// Names the backup that a run has made. One of damaged data does not take the name.
    pub(crate) async fn give_name(&self, name: BackupName, report: &mut Report) {
        let Some(id) = &report.id else { return };
        let remedy = format!("`kbo pin {id} --name {name}` names it");
        let pin = Pin {
            reason: None,
            since: Timestamp::now(),
            by: user(),
            name: Some(name.clone()),
        };
        let result = if !report.outcome.is_done() {
            format!("it is NOT named; {remedy}")
        } else if let Err(error) = self.set_pin(id, pin).await {
            report.outcome = Outcome::Failed;
            format!("but it CANNOT BE NAMED: {error}; {remedy}")
        } else {
            format!("named {name}")
        };
        report.add_to_verdict(&format!("; {result}"));
    }
}

/// Pins without a name for the backups that have lost theirs to a later pin. They would get it back once that pin is renamed.
pub(crate) fn superseded<'a>(backups: impl Iterator<Item = &'a Listed>) -> Vec<(BackupId, Pin)> {
    let named: Vec<&Listed> = backups.filter(|backup| backup.name().is_some()).collect();
    let nameless = |backup: &&Listed| {
        let mut pin = backup.pin.clone()?;
        let name = pin.name.take()?;
        named
            .iter()
            .find(|other| other.name() == Some(&name) && since(other) > since(backup))?;
        pin.reason.get_or_insert_with(|| format!("had the name {name}"));
        pin.since = after(backup, pin.since);
        Some((backup.id.clone(), pin))
    };
    named.iter().filter_map(nameless).collect()
}

fn since(backup: &Listed) -> Option<Timestamp> {
    Some(backup.pin.as_ref()?.since)
}

/// A time that is later than the pin of a backup, even if a clock was set back.
fn after(backup: &Listed, time: Timestamp) -> Timestamp {
    let next = since(backup).and_then(|since| since.checked_add(SignedDuration::from_nanos(1)).ok());
    next.map_or(time, |next| next.max(time))
}
