//! The cluster id that belongs to a cluster name, in a small file per cluster. Without the file, the newest backup
//! decides.

use std::io::Read;
use std::path::Path;

use jiff::Timestamp;
use kbo_core::backups::lineage::Acceptance;
use kbo_core::ids::{ClusterId, ClusterName};
use kbo_core::ports::store::StoreError;
use kbo_disk::regular;
use kbo_disk::tree::optional;
use serde::{Deserialize, Serialize};

use super::durable::{ensure_dir, format, io as failed};
use super::layout::Layout;
use super::sealed;

/// Upper limit for the file. An id and a time take a few hundred bytes.
const LONGEST: u64 = 1 << 16;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Note {
    cluster_id: ClusterId,
    since: Timestamp,
    #[serde(default)]
    reformats: Acceptance,
}

/// Reads the recorded cluster id; `None` if there is none.
pub(super) fn read(layout: &Layout, cluster: &ClusterName) -> Result<Option<ClusterId>, StoreError> {
    read_note(&layout.identity(cluster)).map(|note| note.map(|note| note.cluster_id))
}

/// Reads which reformats are accepted.
pub(super) fn acceptance(layout: &Layout, cluster: &ClusterName) -> Result<Acceptance, StoreError> {
    let note = read_note(&layout.identity(cluster))?;
    Ok(note.map(|note| note.reformats).unwrap_or_default())
}

pub(super) fn read_note(path: &Path) -> Result<Option<Note>, StoreError> {
    let Some(file) = optional(regular::open(path)).map_err(failed("open", path))? else {
        return Ok(None);
    };
    let mut text = Vec::new();
    file.take(LONGEST)
        .read_to_end(&mut text)
        .map_err(failed("read", path))?;
    sealed::unseal(&text).map(Some).map_err(|why| {
        format(
            path,
            format!("{why}; to replace the file, run `kbo adopt CLUSTER_ID` with the id from `kbo list --json`"),
        )
    })
}

/// Without `reformats`, those that were accepted stay so, unless the note is damaged.
pub(super) fn write(
    layout: &Layout,
    cluster: &ClusterName,
    id: &ClusterId,
    reformats: Option<Acceptance>,
) -> Result<(), StoreError> {
    layout.ensure()?;
    let _alone = layout.hold()?;
    let path = layout.identity(cluster);
    ensure_dir(path.parent().unwrap_or(Path::new(".")))?;
    let note = Note {
        cluster_id: id.clone(),
        since: kbo_core::ports::clock::now(),
        reformats: reformats.unwrap_or_else(|| acceptance(layout, cluster).unwrap_or_default()),
    };
    sealed::write(&path, &path.with_extension("json.tmp"), &note)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_note_of_kbo_0_3_tells_when_reformats_were_adopted() {
        let note: Note = sealed::unseal(include_bytes!("../../tests/golden-0.3/identity.json")).unwrap();
        let adopted = "2026-12-26T22:54:46.149274052Z".parse().ok();
        assert_eq!((note.reformats.adopted, note.reformats.restored), (adopted, None));
    }
}
