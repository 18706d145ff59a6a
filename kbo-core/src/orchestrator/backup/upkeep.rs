//! Upkeep of the store after a backup: the rotation, and the note of the cluster id. Neither can make the run fail.

use jiff::SignedDuration;

use super::Backup;
use crate::backups::rotation::{Rotation, RotationRequest};
use crate::preflight::CLOCK_SKEW;
use crate::run::machine::Phase;
use crate::run::report::chain;
use crate::text::some_of;

impl Backup<'_> {
    /// Rotates after a committed backup of sound data, and never after a failure: a month of bad nights must not delete
    /// the good backups. Only backups that the plan names are deleted, and each is checked again. The run has ended by
    /// now, so its journal protects none of them.
    pub(crate) async fn rotate(&self, phase: Phase) -> Option<Rotation> {
        let policies = self.o.settings.retention.as_ref()?;
        let planned = self.plan.rotation.as_ref()?;
        if phase != Phase::Done || !self.state().is_sound() || self.run.harm().has_wiped() {
            return None;
        }
        let request = RotationRequest {
            of_this_run: self.plan.backup.as_ref().map(|(id, _)| id.clone()),
            doubt: self.doubtful_clock(),
            at_most: Some(planned.at_most()),
            ..RotationRequest::default()
        };
        let rotation = match self.o.rotate(policies, &request).await {
            Ok(rotation) => rotation,
            Err(error) => {
                self.run.warn(format!("nothing was rotated: {}", chain(&error)));
                return None;
            }
        };
        // With a backup a minute, those that stay would fill the log.
        let are_few = rotation.decisions.len() <= 100;
        for decision in rotation.decisions.iter().filter(|one| are_few || !one.keep) {
            let verdict = if decision.keep { "kept" } else { "expired" };
            tracing::info!("rotation: {} {verdict}: {}", decision.id, decision.reasons.join(", "));
        }
        if rotation.withheld.is_some() {
            let text = format!("rotation {}", rotation.summary());
            // Months may lie between two seeds, and their suite must not fail for it.
            if self.o.settings.is_seed {
                self.run.warn(text);
            } else {
                self.run.attend(text);
            }
        }
        rotation.alarms().for_each(|text| self.run.attend(text));
        for (id, why) in &rotation.failed {
            self.run.warn(format!("{id} has expired, but cannot be removed: {why}"));
        }
        Some(rotation)
    }

    /// Records the cluster id after the first backup, and the one configured in kbo.toml, so that a later change is
    /// noticed. If this fails, nothing else is affected.
    pub(crate) async fn note_cluster_id(&self) {
        let Some(id) = self.seen_cluster_id().filter(|_| self.state().committed) else {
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
        let seen = self.facts;
        let elsewhere: Vec<String> = seen
            .reached()
            .filter(|(name, _)| seen.nodes.contains_key(name))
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
        let (wall, monotonic) = self.run.begun;
        let by_wall = self.o.clock.now().duration_since(wall);
        let by_monotonic = SignedDuration::try_from(self.o.elapsed(monotonic)).ok()?;
        let jump = (by_wall - by_monotonic).abs();
        (jump > CLOCK_SKEW).then(|| format!("this machine's clock jumped by {} s during the run", jump.as_secs()))
    }
}
