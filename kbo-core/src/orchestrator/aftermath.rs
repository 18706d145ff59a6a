//! Work after a successful run: rotation of old backups and warnings about low disk space. Neither can make the run
//! fail.

use std::collections::BTreeSet;

use jiff::SignedDuration;

use super::run::Run;
use super::{Rotation, RotationRequest};
use crate::ids::NodeName;
use crate::inventory::Dataset;
use crate::machine::{Operation, Phase};
use crate::plan::Step;
use crate::ports::node::{DirFacts, FactsRequest};
use crate::ports::store::Space;
use crate::preflight::CLOCK_SKEW;
use crate::report::chain;
use crate::text::{human, some_of};

impl Run<'_> {
    /// Rotates after a committed backup of sound data, and never after a failure: a month of bad nights must not delete
    /// the good backups. Only backups that the plan names are deleted, and each is checked again. The run has ended by
    /// now, so its journal protects none of them.
    pub(super) async fn rotate(&self, phase: Phase) -> Option<Rotation> {
        let policies = self.o.settings.retention.as_ref()?;
        let planned = self.prepared.plan.rotation.as_ref()?;
        let is_good = {
            let results = self.results();
            phase == Phase::Done && results.committed && results.damage.is_empty()
        };
        if !is_good {
            return None;
        }
        let request = RotationRequest {
            of_this_run: self.prepared.plan.backup.as_ref().map(|(id, _)| id.clone()),
            doubt: self.doubtful_clock(),
            at_most: Some(planned.at_most()),
            ..RotationRequest::default()
        };
        let rotation = match self.o.rotate(policies, &request).await {
            Ok(rotation) => rotation,
            Err(error) => {
                self.warn(format!("nothing was rotated: {}", chain(&error)));
                return None;
            }
        };
        for decision in &rotation.decisions {
            let verdict = if decision.keep { "kept" } else { "expired" };
            tracing::info!("rotation: {} {verdict}: {}", decision.id, decision.reasons.join(", "));
        }
        if rotation.withheld.is_some() {
            self.attend(format!("rotation {}", rotation.summary()));
        }
        rotation.alarms().for_each(|text| self.attend(text));
        for (id, why) in &rotation.failed {
            self.warn(format!("{id} has expired, but cannot be removed: {why}"));
        }
        Some(rotation)
    }

    /// Records the cluster id after the first backup, and the one configured in kbo.toml, so that a later change is
    /// noticed. If this fails, nothing else is affected.
    pub(super) async fn note_cluster_id(&self) {
        Box::pin(self.note_restored_data()).await;
        let Some(id) = self.seen_cluster_id().filter(|_| self.results().committed) else {
            return;
        };
        let control = &self.o.control;
        let noted = match control.adopted_id(&self.o.name).await {
            Ok(None) => control.adopt(&self.o.name, &id).await,
            Ok(Some(known)) if known != id && self.o.cluster_id.as_ref() == Some(&id) => {
                control.adopt(&self.o.name, &id).await
            }
            Ok(Some(_)) => Ok(()),
            Err(error) => Err(error),
        };
        if let Err(error) = noted {
            tracing::warn!("cannot record the cluster id in the store: {}", chain(&error));
        }
    }

    /// The age of a backup depends on this machine's clock. Returns the reason for doubt if the nodes' clocks or the
    /// duration of the run contradict it.
    fn doubtful_clock(&self) -> Option<String> {
        let seen = &self.prepared.facts;
        let elsewhere: Vec<String> = seen
            .reached()
            .map(|(name, facts)| (name, facts.clock.duration_since(seen.looked_at)))
            .filter(|(_, ahead)| ahead.abs() > CLOCK_SKEW)
            .map(|(name, ahead)| {
                let way = if ahead.is_positive() { "ahead" } else { "behind" };
                format!("{name} is {} s {way}", ahead.abs().as_secs())
            })
            .collect();
        if !elsewhere.is_empty() {
            return Some(format!(
                "the clocks of nodes disagree with this machine's: {}",
                some_of(&elsewhere)
            ));
        }
        let (wall, monotonic) = self.begun;
        let by_wall = self.o.clock.now().duration_since(wall);
        let by_monotonic = SignedDuration::try_from(self.o.clock.monotonic().saturating_sub(monotonic)).ok()?;
        let jump = (by_wall - by_monotonic).abs();
        (jump > CLOCK_SKEW).then(|| format!("this machine's clock jumped by {} s during the run", jump.as_secs()))
    }

    /// Checked after the run as well as before, since the run itself needs space.
    pub(super) async fn warn_of_space_in_the_store(&self) {
        let operation = self.prepared.plan.operation;
        if !operation.makes_backup() && operation != Operation::Restore {
            return;
        }
        match self.o.store.space().await {
            Ok(Some(space)) => self.warn_if_low("the store", space, "kbo rotate, or make room"),
            Ok(None) => {}
            Err(error) => tracing::warn!("cannot determine the free space of the store: {}", chain(&error)),
        }
    }

    /// Checks the nodes on which a restore has replaced data, since the replaced data may still be there. Called before
    /// the leases are released.
    pub(super) async fn warn_of_space_on_nodes(&self, phase: Phase) {
        if phase != Phase::Done || self.prepared.plan.operation != Operation::Restore {
            return;
        }
        let looks = self.o.on_all(|node, transport| {
            let datasets = self.swapped_datasets(&node.name);
            async move {
                match datasets.is_empty() {
                    true => Ok(vec![]),
                    false => Ok(transport.facts(&FactsRequest { datasets }).await?.dirs),
                }
            }
        });
        for (name, dirs) in looks.await {
            match dirs {
                Ok(dirs) => self.warn_of_space_on(&name, &dirs),
                Err(error) => tracing::warn!("{name}: cannot determine its free space: {error}"),
            }
        }
    }

    pub(super) fn swapped_datasets(&self, name: &NodeName) -> Vec<Dataset> {
        let of_node = |step: &Step| match step {
            Step::Swap { node, datasets, .. } if node == name => Some(datasets.clone()),
            _ => None,
        };
        self.prepared.plan.steps().filter_map(of_node).flatten().collect()
    }

    fn warn_of_space_on(&self, name: &NodeName, dirs: &[DirFacts]) {
        let mut seen = BTreeSet::new();
        // Warn once per filesystem, and not about directories that could not be examined.
        let known = |dir: &&DirFacts| dir.error.is_none() && dir.size > 0;
        for dir in dirs.iter().filter(known).filter(|dir| seen.insert(dir.device)) {
            let (free, size) = (dir.free, dir.size);
            self.warn_if_low(
                &format!("{name}: {}", dir.path),
                Space { free, size },
                "make room there",
            );
        }
    }

    fn warn_if_low(&self, place: &str, space: Space, remedy: &str) {
        let percent = self.o.settings.warn_free_percent;
        if u128::from(space.free) * 100 < u128::from(space.size) * u128::from(percent) {
            let (free, size) = (human(space.free), human(space.size));
            self.warn(format!(
                "{place}: {free} free of {size}, less than {percent} % ({remedy})"
            ));
        }
    }
}
