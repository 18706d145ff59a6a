//! Finds the backup that still has the values which compaction has removed from a later one.

use kbo_archive::topics::{find_decided, look, rewind};
use kbo_core::ids::BackupId;
use kbo_core::ports::topics::PartitionName;
use kbo_core::preflight::{Finding, refuses};
use kbo_core::text::some_of;
use kbo_core::topics::{ClusterContents, Until};

use crate::cluster::Cluster;
use crate::error::Error;

/// A restore whose cut would lose values.
pub(super) struct Request<'a> {
    pub(super) backup: &'a BackupId,
    /// What that backup holds before the cut.
    pub(super) then: &'a ClusterContents,
    pub(super) topics: &'a [String],
    pub(super) until: &'a Until,
    pub(super) groups: bool,
}

/// What the same cut makes of an earlier backup.
enum Trial {
    /// It is from before the topics or partitions were created.
    TooOld,
    Compacted,
    /// It lacks a replica that was in sync.
    Degraded,
    Fit(ClusterContents),
}

impl Request<'_> {
    /// Refuses the restore, and names the newest backup with which it works.
    pub(super) async fn refusal(&self, cluster: &Cluster, compacted: &[PartitionName]) -> Result<Finding, Error> {
        let names: Vec<String> = compacted.iter().map(ToString::to_string).collect();
        let refusal = Finding::refusal(format!(
            "compaction may have removed values of {} that were overwritten or deleted after the cut: their keys would have no value",
            some_of(&names)
        ));
        let Some((id, earlier)) = self.newest_fit(cluster).await? else {
            let hint =
                "kbo has found no earlier backup with these values; `kbo cat` and `kbo replay` read what is left";
            return Ok(refusal.hint(hint));
        };
        let (topics, until) = (self.topics.join(" --topic "), self.until);
        let groups = if self.groups { " --groups" } else { "" };
        let command = format!("`kbo restore {id} --topic {topics} --until {until}{groups}`");
        let short = self.short(&earlier);
        Ok(refusal.hint(match short.is_empty() {
            // A restore keeps the topic's id, and its offsets are then used a second time.
            true => format!("the backup {id} has them, unless the topic has been restored or cut since: {command}"),
            false => format!(
                "the backup {id} has the values of its own time, but lacks whatever was written between then and the cut ({}): {command}",
                some_of(&short)
            ),
        }))
    }

    /// What compaction has removed stays removed, so a bisection finds it among thousands.
    async fn newest_fit(&self, cluster: &Cluster) -> Result<Option<(BackupId, ClusterContents)>, Error> {
        let mut backups = cluster.backups_before(self.backup).await?;
        let mut newest = None;
        while !backups.is_empty() {
            let middle = backups.len() / 2;
            let id = backups.remove(middle);
            match self.trial(cluster, &id).await {
                Ok(Trial::Compacted) => backups.truncate(middle),
                Ok(Trial::TooOld) => backups = backups.split_off(middle),
                Ok(Trial::Fit(contents)) => (newest, backups) = (Some((id, contents)), backups.split_off(middle)),
                Ok(Trial::Degraded) => {}
                Err(error) => tracing::warn!("the backup {id} is passed over: {error}"),
            }
        }
        Ok(newest)
    }

    async fn trial(&self, cluster: &Cluster, id: &BackupId) -> Result<Trial, Error> {
        let (topics, until) = (self.topics.to_vec(), self.until.clone());
        let wanted = ids(self.then, &topics);
        let reading = cluster.read_backup(id, move |opened, watch| {
            let mut contents = look(opened, watch)?;
            if ids(&contents, &topics) != wanted {
                return Ok(Trial::TooOld);
            }
            let known = topics.iter().filter_map(|name| contents.topics.get(name));
            let mut partitions = known.flat_map(|topic| topic.partitions.values());
            if !partitions.all(|partition| partition.held.as_ref().is_some_and(|held| held.is_in_sync)) {
                return Ok(Trial::Degraded);
            }
            find_decided(opened, &mut contents, &topics, watch)?;
            Ok(match rewind(opened, &mut contents, &topics, &until, watch)? {
                rewound if refuses(&rewound.findings) => Trial::TooOld,
                rewound if rewound.compacted.is_empty() => Trial::Fit(contents),
                _ => Trial::Compacted,
            })
        });
        reading.await
    }

    /// The partitions that end before the cut in an earlier backup.
    fn short(&self, earlier: &ClusterContents) -> Vec<String> {
        let topics = self.topics.iter().filter_map(|name| self.then.topics.get(name));
        let short = topics.flat_map(|topic| topic.replicas()).filter_map(|replica| {
            let (topic, number) = (&replica.topic, replica.partition);
            let partition = earlier.topics.get(topic)?.partitions.get(&number);
            let cut = partition
                .and_then(|partition| partition.held.as_ref()?.replica.cut)
                .unwrap_or_default();
            (cut.is_empty() && cut.offset < replica.end)
                .then(|| format!("{topic}-{number} ends at offset {}", cut.offset))
        });
        short.collect()
    }
}

fn ids(contents: &ClusterContents, topics: &[String]) -> Vec<Option<String>> {
    topics
        .iter()
        .map(|name| contents.topics.get(name)?.id.clone())
        .collect()
}
