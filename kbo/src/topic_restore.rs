//! Plans the restore of single topics.

use kbo_archive::topics::{Opened, Watch, find_decided, metadata_log};
use kbo_core::orchestrator::{ServingOptions, TopicRestoreRequest};
use kbo_core::served::Expectation;
use kbo_core::text::some_of;
use kbo_core::topics::Picture;

use crate::backup::Restore;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::plan::Plan;
use crate::serving::named_holdings;

impl Cluster {
    pub(crate) async fn plan_topic_restore(&self, restore: Restore) -> Result<Plan, Error> {
        let (backup, mut topics, groups) = (restore.backup, restore.topics.unwrap_or_default(), restore.groups);
        topics.sort();
        topics.dedup();
        if topics.is_empty() {
            return Err(Error::usage("a restore of topics needs at least one topic"));
        }
        let manifest = self.0.orchestrator.store.manifest(&backup.id).await?;
        let names = topics.clone();
        let reading = self.read_backup(&backup.id, move |opened, watch| read(opened, &names, watch));
        let (then, mut serving) = self.unless_interrupted(reading).await??;
        serving.lets_expire = restore.lets_expire;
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
        let mut plan = self
            .planned_with(self.0.orchestrator.prepare_topic_restore(request), serving)
            .await?;
        plan.replaces_by = Some(replaces_by);
        plan.prepared.plan.about = backup.lines();
        plan.prepared.plan.about[0] = about;
        Ok(plan)
    }
}

/// What a backup holds, and how far its cluster had got with producer ids.
fn read(
    opened: &dyn Opened,
    topics: &[String],
    watch: &Watch<'_>,
) -> Result<(Picture, ServingOptions), kbo_archive::Error> {
    let (manifest, nodes) = (opened.manifest(), named_holdings(opened, watch)?);
    let mut serving = ServingOptions::default();
    let described = nodes
        .iter()
        .filter_map(|(name, held)| Some((held.metadata.as_ref()?.end, name)));
    let newest = described.max().map(|(_, name)| name);
    if let Some(archive) = manifest.archives.iter().find(|archive| Some(&archive.name) == newest) {
        serving.next_producer_id = metadata_log(opened, archive, watch)?.map(|image| image.next_producer_id);
    }
    serving.expectation = Some(Expectation::of(manifest, nodes.clone()));
    let mut then = Picture::of(nodes);
    find_decided(opened, &mut then, topics, watch)?;
    Ok((then, serving))
}
