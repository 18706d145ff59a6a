//! The data of companions go back together with Kafka's, or the operator says that they do not.

use super::Restore;
use crate::ids::{NodeName, RunId};
use crate::inventory::{Companion, Dataset};
use crate::manifest::{CompanionRecord, Manifest};
use crate::orchestrator::{Facts, Orchestrator};
use crate::preflight::Finding;
use crate::restore::replaced::{Kept, KeptOn};
use crate::run::report::chain;

const KAFKA_ONLY: &str = "--kafka-only restores Kafka, and leaves the data of all companions as they are";

/// A line of the plan for each companion in the backup.
pub(super) fn about(backup: &Manifest, are_restored: bool) -> impl Iterator<Item = String> {
    backup
        .companions
        .iter()
        .map(move |CompanionRecord { name, killed, .. }| {
            let paths = paths(backup, name).join(", ");
            match (are_restored, backup.consistency.is_cold() && !killed) {
                (false, _) => format!("{name}: its data in the backup ({paths}) are not restored"),
                (true, true) => format!("{name}: its data ({paths}) are restored"),
                (true, false) => format!("{name}: its data ({paths}) are restored as a power cut would have left them"),
            }
        })
}

fn paths<'a>(backup: &'a Manifest, name: &NodeName) -> Vec<&'a str> {
    let dirs = backup
        .archive(name, Dataset::Data)
        .into_iter()
        .flat_map(|archive| &archive.dirs);
    dirs.map(|dir| dir.path.trim_end_matches('/')).collect()
}

/// Nothing in a companion's directory tells whose it is, so its path has to. With `other_cluster` the order decides.
fn other_dirs(held: &[&str], companion: &Companion, other_cluster: bool) -> Option<Finding> {
    let named: Vec<&str> = companion.data.iter().map(|dir| dir.trim_end_matches('/')).collect();
    let have_moved = held.len() == named.len()
        && held
            .iter()
            .zip(&named)
            .all(|(then, now)| then == now || !held.contains(now));
    let text = format!(
        "the backup holds {} of it, but its data are {} now",
        held.join(", "),
        named.join(", ")
    );
    let hint = format!("set data = {held:?} for this companion in kbo.toml");
    (held != named).then(|| match (have_moved, other_cluster) {
        (true, true) => Finding::warning(text),
        (true, false) => Finding::refusal(text).hint(format!(
            "{hint}; if they have moved, --other-cluster restores them there"
        )),
        (false, _) => Finding::refusal(text).hint(format!("{hint}; or {KAFKA_ONLY}")),
    })
}

impl Orchestrator {
    /// Findings where the backup and the configuration differ in their companions with data.
    pub(super) fn fit_companions(&self, backup: &Manifest, other_cluster: bool, facts: &Facts) -> Vec<Finding> {
        let (id, mut findings) = (&backup.id, vec![]);
        for record in &backup.companions {
            let (name, held) = (&record.name, paths(backup, &record.name));
            let Some(companion) = self.cluster.companion(name).filter(|one| one.has_data()) else {
                let text = format!("the backup {id} holds its data, but the configuration does not ask for them");
                let flag = record
                    .service
                    .as_ref()
                    .map(|service| format!(" (without that file: --with-data {service})"));
                let flag = flag.unwrap_or_default();
                let hint =
                    format!("set data = {held:?} in a [[companion]] of this name in kbo.toml{flag}; or {KAFKA_ONLY}");
                findings.push(Finding::refusal(text).on(name).hint(hint));
                continue;
            };
            findings.extend(other_dirs(&held, companion, other_cluster).map(|finding| finding.on(name)));
            if let Some(now) = facts.container(name).filter(|now| now.image != record.image) {
                let text = format!(
                    "runs the image {}, but its backup was made with {}",
                    now.image, record.image
                );
                findings.push(Finding::warning(text).on(name));
            }
        }
        let companions = self.cluster.companions().iter();
        for companion in companions.filter(|one| one.has_data() && backup.companion(&one.name).is_none()) {
            let text = format!("the backup {id} holds no data of this companion: Kafka would go back without it");
            let hint = format!("choose a backup that holds them (`kbo list`); or {KAFKA_ONLY}");
            findings.push(Finding::refusal(text).on(&companion.name).hint(hint));
        }
        findings
    }

    /// A companion whose data `run` has replaced, and that has none in this configuration.
    pub(crate) async fn unseen_companion(&self, run: &RunId) -> Option<NodeName> {
        let swapped = self.control.restores(&self.name).await.ok()?.companions.remove(run)?;
        swapped
            .into_iter()
            .find(|name| !self.cluster.companion(name).is_some_and(Companion::has_data))
    }

    /// Refusals for the companions whose data `run` has replaced, and that have nothing among the `kept`.
    pub(crate) async fn unkept_companions(&self, run: &RunId, kept: &[KeptOn]) -> Vec<Finding> {
        let restores = self.control.restores(&self.name).await.unwrap_or_default();
        let swapped = restores.companions.get(run).into_iter().flatten();
        let refusals = swapped
            .filter(|name| kept.iter().all(|dir| !dir.is_data_of(name)))
            .map(|name| {
                let hint = match self.cluster.companion(name).is_some_and(Companion::has_data) {
                    true => "restore a backup instead; the kept data can be copied by hand".to_owned(),
                    false => format!("name its `data` in kbo.toml (without that file: --with-data {name})"),
                };
                let text = format!(
                    "run {run} has replaced its data too, and kbo does not find them: Kafka would go back without it"
                );
                Finding::refusal(text).on(name).hint(hint)
            });
        refusals.collect()
    }
}

impl Restore<'_> {
    /// Records whose data the run replaces: a later configuration may not name them. Forgets runs of which nothing is kept.
    pub(super) async fn note_companions(&self) {
        let mut swapped = self.plan.companions.clone();
        swapped.retain(|name| !self.plan.swapped_datasets(name).is_empty());
        if swapped.is_empty() {
            return;
        }
        let kept = Kept::of(&self.o.cluster, self.facts.reached());
        let noted = self.o.note_restores(|restores| {
            restores
                .companions
                .retain(|run, _| kept.iter().any(|kept| kept.run == *run));
            restores.companions.insert(self.run.id().clone(), swapped);
        });
        if let Err(error) = noted.await {
            self.run.warn(format!(
                "the store cannot record which companions are restored, so `kbo previous restore` will not notice one that is missing: {}",
                chain(&error)
            ));
        }
    }
}
