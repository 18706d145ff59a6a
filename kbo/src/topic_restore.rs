//! Plans the restore of single topics.

use kbo_archive::topics::{Watch, find_decided, look};
use kbo_core::orchestrator::TopicRestoreRequest;
use kbo_core::report::Outcome;
use kbo_core::text::some_of;

use crate::backup::Backup;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::plan::Plan;

impl Cluster {
    pub(crate) async fn plan_topic_restore(
        &self,
        backup: &Backup,
        mut topics: Vec<String>,
        groups: bool,
    ) -> Result<Plan, Error> {
        topics.sort();
        topics.dedup();
        if topics.is_empty() {
            return Err(Error::usage("a restore of topics needs at least one topic"));
        }
        let manifest = self.0.orchestrator.store.manifest(&backup.id).await?;
        let opened = self.unless_interrupted(self.look_into(&backup.id)).await??;
        let (cancel, names) = (self.cancel().clone(), topics.clone());
        let looking = tokio::task::spawn_blocking(move || {
            let watch = Watch {
                progress: &|_, _| {},
                cancel: &|| cancel.is_asked(),
            };
            let mut then = look(&*opened, &watch)?;
            find_decided(&*opened, &mut then, &names, &watch).map(|()| then)
        });
        let then = self.unless_interrupted(looking).await?;
        let then = then.map_err(|error| Error::new(Outcome::Failed, format!("a thread died: {error}")))??;
        // Preflight reports the nodes that do not answer.
        let (today, _) = self.unless_interrupted(self.live_picture()).await??;

        let about = format!("restore {}: {}", some_of(&topics), backup.about);
        let replaces_by = format!("their state as of {}", manifest.created);
        let request = TopicRestoreRequest {
            manifest,
            then,
            today,
            topics,
            groups,
        };
        let mut plan = self.planned(self.0.orchestrator.prepare_topic_restore(request)).await?;
        plan.replaces_by = Some(replaces_by);
        plan.prepared.plan.about = backup.lines();
        plan.prepared.plan.about[0] = about;
        Ok(plan)
    }
}
