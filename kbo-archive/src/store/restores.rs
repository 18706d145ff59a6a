//! The holds that restores have made and the restore that is unproven, in a file per cluster.
//!
//! The file is `.kbo/restores/CLUSTER.json`. It also names the backups that replaced data with links still need. So while it cannot be
//! read, no expired backup is deleted, and restores link no segments.

use std::io;
use std::path::{Path, PathBuf};

use kbo_core::ids::ClusterName;
use kbo_core::ports::store::StoreError;
use kbo_core::restore::hold::Restores;

use super::durable::{ensure_dir, format, io as failed};
use super::layout::Layout;
use super::sealed;

/// Upper limit for the file. An unproven restore takes some 200 bytes for each partition and each committed offset.
const LONGEST: u64 = 256 << 20;

pub(super) fn path(layout: &Layout, cluster: &ClusterName) -> PathBuf {
    layout.notes("restores").join(format!("{cluster}.json"))
}

/// Empty if no restore has left anything.
pub(super) fn read(path: &Path) -> Result<Restores, StoreError> {
    let text = match kbo_disk::regular::read_to_string(path, LONGEST) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Restores::default()),
        text => text.map_err(failed("read", path))?,
    };
    sealed::unseal(text.as_bytes()).map_err(|why| {
        format(
            path,
            format!(
                "{why}; note the original retention of its topics, pin the backups under `bases`, and remove the file"
            ),
        )
    })
}

pub(super) fn write(layout: &Layout, cluster: &ClusterName, restores: &Restores) -> Result<(), StoreError> {
    layout.ensure()?;
    let _alone = layout.hold()?;
    let path = path(layout, cluster);
    ensure_dir(path.parent().unwrap_or(Path::new(".")))?;
    sealed::write(&path, &path.with_extension("json.tmp"), restores)
}
