//! Bridges for `kbo status`, `kbo report` and `kbo check`, until they use [`kbo::backups`] themselves.

use kbo::backups::{BackupSummary, Backups, Rehearsals};
use kbo_core::belonging::Identity;
use kbo_core::ports::store::Listed;

#[derive(serde::Serialize)]
pub(super) struct Row(BackupSummary);

impl Row {
    pub(super) fn of(listed: &Listed, identity: &Identity, runs: &super::rehearsed::Rehearsals) -> Self {
        let mut rehearsals = Rehearsals::default();
        rehearsals.0 = runs.0.clone();
        Self(BackupSummary::of(listed, identity, &rehearsals))
    }
}

pub(super) struct Probe(Backups);

impl Probe {
    pub(super) async fn stats(self) -> Result<kbo::backups::Stats, kbo::Error> {
        self.0.stats().await
    }

    pub(super) async fn try_writing(self) -> Result<(), kbo::Error> {
        self.0.try_writing().await
    }
}

pub(super) fn with<T>(context: &super::Context, work: impl FnOnce(Probe) -> T) -> T {
    work(Probe(context.catalog()))
}
