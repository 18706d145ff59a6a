//! How a listing shows that the cluster was reformatted between two backups.

use std::collections::BTreeMap;

use jiff::Timestamp;
use kbo_core::belonging::Identity;
use kbo_core::ports::store::Listed;
use serde::Serialize;

use super::Context;

/// What a reformat means for one backup.
#[derive(Clone, Copy, Default, Serialize)]
pub(super) struct Reformat {
    /// When the cluster was reformatted, if that was between this backup and the one before it.
    #[serde(skip_serializing_if = "Option::is_none")]
    reformatted: Option<Timestamp>,
    /// Whether it is the last good backup before a reformat that nobody has adopted.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    kept_until_adopt: bool,
}

impl Reformat {
    /// By the id of each backup.
    pub(super) async fn of_all(context: &Context, listed: &[Listed], identity: &Identity) -> BTreeMap<String, Self> {
        let history = context.cluster.history(listed, identity).await;
        let spared = history.spared();
        let of = |backup: &Listed| Self {
            reformatted: history.reformat_before(&backup.id),
            kept_until_adopt: spared.contains(&backup.id),
        };
        listed
            .iter()
            .map(|backup| (backup.id.to_string(), of(backup)))
            .collect()
    }

    pub(super) fn remarks(self) -> impl Iterator<Item = String> {
        let after = self
            .reformatted
            .map(|at| format!("FIRST AFTER THE REFORMAT of {at:.0}"));
        let before = "last before the cluster was reformatted: kept until `kbo adopt`";
        after
            .into_iter()
            .chain(self.kept_until_adopt.then(|| before.to_owned()))
    }
}
