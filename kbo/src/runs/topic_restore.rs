//! Plans the restore of single topics.

mod compaction;

use kbo_archive::topics::{Opened, Rewind, Watch, find_decided, find_shares, newest_metadata, rewind};
use kbo_core::orchestrator::{ServingOptions, TopicRestoreRequest};
use kbo_core::preflight::Finding;
use kbo_core::restore::served::Expectation;
use kbo_core::run::report::chain;
use kbo_core::text::some_of;
use kbo_core::topics::{ClusterContents, Until};

use super::backup::Restore;
use super::plan::Plan;
use super::serving::named_holdings;
use crate::cluster::Cluster;
use crate::error::Error;

impl Cluster {
    pub(crate) async fn plan_topic_restore(&self, restore: Restore) -> Result<Plan, Error> {
        let (backup, mut topics, groups) = (restore.backup, restore.topics.unwrap_or_default(), restore.groups);
        topics.sort();
        topics.dedup();
        if topics.is_empty() {
            return Err(Error::usage("a restore of topics needs at least one topic"));
        }
        if topics.len() > 1 && restore.until.as_ref().is_some_and(|until| until.time().is_none()) {
            let error = Error::usage("an offset in --until belongs to one topic");
            return Err(error.hint("restore the topics one by one, or name a time"));
        }
        let manifest = self.0.orchestrator.store.manifest(&backup.id).await?;
        let (names, until) = (topics.clone(), restore.until.clone());
        let reading = self.read_backup(&backup.id, move |opened, watch| {
            read(opened, &names, until.as_ref(), watch)
        });
        let (then, mut serving, mut rewound) = self.unless_interrupted(reading).await??;
        serving.lets_expire = restore.lets_expire;
        if let Some(until) = restore.until.as_ref().filter(|_| !rewound.compacted.is_empty()) {
            let request = compaction::Request {
                backup: &backup.id,
                then: &then,
                topics: &topics,
                until,
                groups,
            };
            let refusal = request.refusal(self, &rewound.compacted);
            rewound.findings = vec![self.unless_interrupted(refusal).await??];
        }
        let emptied = self.emptied(&backup, &then, &topics);
        rewound.findings.extend(self.unless_interrupted(emptied).await??);
        // Preflight reports the nodes that do not answer.
        let (today, _) = self.unless_interrupted(self.live_contents()).await??;

        let cut = match &restore.until {
            None => String::new(),
            Some(Until::Time(time)) => format!(" until {time}"),
            Some(offsets) => format!(" until offset {offsets}"),
        };
        let about = format!("restore {}{cut}: {}", some_of(&topics), backup.about);
        let replaces_by =
            format!("their state as of {}", manifest.created) + if cut.is_empty() { "" } else { ", cut as shown" };
        let with_data = Vec::from_iter(manifest.companions.iter().map(|one| one.name.clone()));
        let request = TopicRestoreRequest {
            manifest,
            then,
            today,
            topics,
            groups,
        };
        let orchestrator = self.orchestrator_with(&with_data);
        let mut plan = self
            .planned_with(&orchestrator, orchestrator.prepare_topic_restore(request), serving)
            .await?;
        plan.prepared.findings.append(&mut rewound.findings);
        plan.doubt_latest(&backup);
        plan.prepared
            .findings
            .sort_by_key(|finding| std::cmp::Reverse(finding.severity));
        plan.replaces_by = Some(replaces_by);
        plan.prepared.plan.about = backup.lines();
        plan.prepared.plan.about[0] = about;
        Ok(plan)
    }
}

/// What a backup holds before the cut, and how far its cluster had got with producer ids.
fn read(
    opened: &dyn Opened,
    topics: &[String],
    until: Option<&Until>,
    watch: &Watch<'_>,
) -> Result<(ClusterContents, ServingOptions, Rewind), kbo_disk::Error> {
    let (manifest, nodes) = (opened.manifest(), named_holdings(opened, watch)?);
    let mut serving = ServingOptions {
        next_producer_id: newest_metadata(opened, &nodes, watch)?.map(|image| image.next_producer_id),
        ..Default::default()
    };
    let mut expectation = Expectation::of(manifest, nodes.clone());
    let mut then = ClusterContents::of(nodes);
    find_decided(opened, &mut then, topics, watch)?;
    let rewound = until.map(|until| rewind(opened, &mut then, topics, until, watch));
    let mut rewound = rewound.transpose()?.unwrap_or_default();
    // The topics may be sound all the same.
    if let Err(error) = find_shares(opened, &mut then, topics, watch) {
        let text = format!(
            "share groups may have read these topics, and do not come back: {}",
            chain(&error)
        );
        rewound.findings.push(Finding::warning(text));
    }
    expectation.cut(&then);
    serving.expectation = Some(expectation);
    Ok((then, serving, rewound))
}
