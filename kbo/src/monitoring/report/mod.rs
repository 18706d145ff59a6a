//! What is protected, for somebody who does not run kbo. No node is contacted.

mod backups;
mod contents;
mod page;
mod runs;
mod summary;
mod verdict;

use std::path::Path;

pub(crate) use backups::{Backup, Space};
pub(crate) use contents::Contents;
use jiff::Timestamp;
use kbo_core::ids::{ClusterId, ClusterName};
pub(crate) use runs::{Failure, Pauses};
use serde::Serialize;
pub use verdict::{Level, Verdict};

use super::schedule::Schedules;
use super::status;
use super::status::health;
use crate::catalog::{RehearsalRecord, SecondStatus};
use crate::{Cluster, Error, Outcome};

/// All that the summary, the page and `--json` say.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct ProtectionReport {
    /// Its name in kbo.toml.
    pub cluster: ClusterName,
    /// The id that selects its backups, if it is known.
    pub cluster_id: Option<ClusterId>,
    /// The moment that ages refer to.
    pub generated: Timestamp,
    /// Whether the cluster is protected.
    #[serde(flatten)]
    pub verdict: Verdict,
    /// What the newest good backup of data holds.
    pub protected: Option<Contents>,
    /// What all backups take together.
    pub space: Space,
    /// Newest first, like the rehearsals and the failures.
    pub backups: Vec<Backup>,
    /// How long backups have kept the cluster from serving.
    #[serde(flatten)]
    pub pauses: Pauses,
    /// Those that have judged a backup.
    pub rehearsals: Vec<RehearsalRecord>,
    /// Runs that did not succeed.
    pub failures: Vec<Failure>,
    /// The second repository, if there is one.
    pub second: Option<SecondStatus>,
}

impl Cluster {
    /// Gathers the report from the manifests, the newest index and the history of runs.
    ///
    /// # Errors
    /// Only the list of backups is essential. Whatever else cannot be read becomes a concern of the report.
    pub async fn report(&self, schedules: &Schedules) -> Result<ProtectionReport, Error> {
        let now = kbo_core::ports::clock::now();
        let listed = self.overview().await?;
        let identity = self.identity(&listed).await?;
        let mut concerns = vec![];

        // The backups, and what the newest good one holds.
        let rehearsals = self.catalog().rehearsals(&mut concerns).await;
        let backups = backups::of(&listed, &identity, &rehearsals);
        let newest = backups::newest(&listed, &identity, now);
        let protected = match newest {
            Some(manifest) => Some(Contents::of(self, manifest, &mut concerns).await),
            None => None,
        };
        let space = Space::of(self, &backups, &identity, &mut concerns).await;

        // The runs, including those that left no backup.
        let runs = runs::read(self, now, &mut concerns).await;
        concerns.extend(health::of_content(&listed, &identity, now).chain(rehearsals.alarm(now)));
        concerns.extend(health::of_bytes(&listed, &identity));
        let restores = runs::restores(self, now, &mut concerns).await;
        concerns.extend(runs::alarms(&runs, now));

        // What should have happened by now.
        concerns.extend(schedules.status(self).await.warnings);
        let second = status::second(self, now, &mut concerns).await;
        if newest.is_some() && second.as_ref().is_some_and(|second| second.backups == Some(vec![])) {
            concerns.push("the second repository has no backup".to_owned());
        }

        let newest = newest.and_then(|manifest| backups.iter().find(|backup| backup.id == manifest.id));
        let last = rehearsals.last();
        Ok(ProtectionReport {
            verdict: Verdict::of(self.name(), newest, &backups, last.as_ref(), concerns, now),
            cluster: identity.name,
            cluster_id: identity.id,
            generated: now,
            protected,
            space,
            pauses: Pauses::of(&backups, &runs),
            backups,
            rehearsals: rehearsals.all().collect(),
            failures: runs::with_restores(runs::failures(&runs), &restores),
            second,
        })
    }
}

impl ProtectionReport {
    /// Writes [`Self::html`] to a file, completely or not at all. An existing one is replaced.
    ///
    /// # Errors
    /// Fails if it cannot be written, or is not a regular file.
    pub fn write_html(&self, file: &Path) -> Result<(), Error> {
        crate::files::output::to(file, &self.html(), true).map_err(|error| match error.outcome {
            Outcome::Usage => error.hint("give --html the name of a file"),
            _ => error,
        })
    }

    /// One page that needs nothing else: no script, and no font or image from elsewhere.
    #[doc(hidden)]
    pub fn html(&self) -> String {
        page::of(self)
    }
}
