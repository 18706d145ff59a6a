//! Keeps `latest` from standing for a backup that was taken after a topic or the cluster had lost its records.
//!
//! A client often creates a deleted topic again, and the next scheduled backup then has it empty.

use kbo_archive::topics::look;
use kbo_core::ids::BackupId;
use kbo_core::inventory::Dataset;
use kbo_core::preflight::{Finding, FindingKind, Severity};
use kbo_core::run::report::Outcome;
use kbo_core::topics::ClusterContents;

use crate::{Backup, Cluster, Error, Plan};

/// How far kbo looks back for a topic that the backup lacks altogether. Its name may be misspelt, and the command fails anyway.
const LOOKED_AT: usize = 50;

impl Cluster {
    /// Refusals for those of the topics that have no records in a backup that was chosen as `latest` or `latest~N`, but have some in an
    /// earlier one. `contents` is that of the backup. The plan of a restore has them already.
    ///
    /// ```no_run
    /// # async fn example(cluster: kbo::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    /// let backup = cluster.find("latest", kbo::Wanted::Whole).await?;
    /// let contents = cluster.catalog().contents(backup.id.clone(), "replay").await?;
    /// for refusal in cluster.emptied(&backup, &contents.picture, &["orders".to_owned()]).await? {
    ///     println!("{refusal}");
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    pub async fn emptied(
        &self,
        backup: &Backup,
        contents: &ClusterContents,
        topics: &[String],
    ) -> Result<Vec<Finding>, Error> {
        let mut sought = Vec::from_iter(topics.iter().filter(|name| !has_records(contents, name)));
        if !backup.is_latest || sought.is_empty() {
            return Ok(vec![]);
        }
        let mut refusals = vec![];
        for (number, id) in self.backups_before(&backup.id).await?.iter().rev().enumerate() {
            sought.retain(|name| number < LOOKED_AT || contents.topics.contains_key(*name));
            if sought.is_empty() {
                break;
            }
            match self.read_backup(id, |opened, watch| look(opened, watch)).await {
                Ok(earlier) => {
                    let found = sought.extract_if(.., |name| has_records(&earlier, name));
                    refusals.extend(found.map(|name| refusal(name, contents, &backup.id, id)));
                }
                Err(error) if error.outcome == Outcome::Interrupted => return Err(error),
                Err(error) => tracing::warn!("the backup {id} is passed over: {error}"),
            }
        }
        Ok(refusals)
    }

    /// The good backups of the cluster's data that are older than this one, oldest first.
    pub(crate) async fn backups_before(&self, id: &BackupId) -> Result<Vec<BackupId>, Error> {
        let backups = self.catalog().list().await?.backups.into_iter().filter(|one| {
            let is_ours = !one.other_cluster_id && one.cluster == Some(self.name().to_string());
            is_ours && one.good && one.id < *id && one.kind.datasets().contains(&Dataset::Data)
        });
        Ok(backups.map(|one| one.id).collect())
    }
}

impl Plan {
    /// Refuses the restore of `latest` if a reformat lies before that backup: whoever has lost the data wants the one from before.
    pub(crate) fn doubt_latest(&mut self, backup: &Backup) {
        let findings = &mut self.prepared.findings;
        let is_doubt = |one: &Finding| backup.is_latest && one.kind == FindingKind::AfterReformat;
        if let Some(at) = findings.iter().position(is_doubt) {
            let mut doubt = findings.remove(at);
            doubt.severity = Severity::Refusal;
            doubt.hint = doubt.hint.map(|earlier| {
                format!(
                    "{earlier}; give its id or {} instead of latest, or run `kbo adopt` if the reformat was meant",
                    backup.id
                )
            });
            findings.insert(0, doubt);
        }
    }
}

fn has_records(contents: &ClusterContents, topic: &str) -> bool {
    let mut replicas = contents
        .topics
        .get(topic)
        .into_iter()
        .flat_map(|topic| topic.replicas());
    replicas.any(|replica| replica.records > 0 && replica.start < replica.end)
}

fn refusal(topic: &str, contents: &ClusterContents, chosen: &BackupId, earlier: &BackupId) -> Finding {
    let (state, otherwise) = if contents.topics.contains_key(topic) {
        ("is empty", format!(", or with {chosen} if you want the empty topic"))
    } else {
        ("is missing", String::new())
    };
    Finding::refusal(format!(
        "{topic} {state} in the backup {chosen}, and the newest backup that has records of it is {earlier}"
    ))
    .hint(format!("run the command again with {earlier} as its backup{otherwise}"))
}
