//! What `kbo status` and the report say of the backups' health. All of it comes from a listing.

use jiff::Timestamp;
use kbo_core::backups::belonging::Identity;
use kbo_core::backups::health::{damaged_copies, ours};
use kbo_core::ports::store::{Listed, Place};
use kbo_core::text::{ago, clip, one_line};

use crate::catalog::damage_warning;

/// A warning for each check of its content that a backup has failed.
pub(crate) fn of_content<'a>(
    listed: &'a [Listed],
    identity: &'a Identity,
    now: Timestamp,
) -> impl Iterator<Item = String> {
    ours(listed, identity).flat_map(move |backup| {
        backup.health.of_content().map(move |fault| {
            let what = if fault.check.is_rehearsal() {
                "its rehearsal"
            } else if fault.check == kbo_core::backups::health::Check::Served {
                "the proof of its restore"
            } else {
                "`kbo verify --deep`"
            };
            let (when, finding) = (ago(fault.since, now), one_line(&fault.finding));
            format!("backup {} FAILED {what} {when}: {}", backup.id, clip(&finding, 200))
        })
    })
}

/// A warning for each store that has copies which cannot be restored.
pub(crate) fn of_bytes(listed: &[Listed], identity: &Identity) -> Vec<String> {
    let warning = |(in_store, name)| {
        let copies = damaged_copies(listed, identity).filter(|(backup, place, _)| {
            let is_worse_copy = backup.worse_copy.as_ref().is_some_and(|(worse, _)| worse == place);
            (*place == Place::Store) == in_store
                && (is_worse_copy || backup.manifest.is_err() || backup.missing.is_some())
        });
        damage_warning(name, copies.map(|(backup, _, why)| (backup.id.clone(), why)).collect())
    };
    let places = [(true, "the store"), (false, "the repository")];
    places.into_iter().filter_map(warning).collect()
}
