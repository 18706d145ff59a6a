//! A temporary container with a clean Debian, the base system of the lab's image.

use std::path::Path;

use anyhow::{Context, Result};

use super::shell::Output;
use super::{engine, image, paths};

/// Temporary name of the image.
const TAG: &str = "kbo-lab/debian:clean";

/// Runs a shell script in the container, without network. `mounts` are files and folders of this machine to mount
/// read-only.
pub(crate) fn in_debian(mounts: &[(&Path, &str)], script: &str, args: &[&str]) -> Result<Output> {
    let base = paths::lock().and_then(|_lock| image::debian())?;
    super::with_engine(|| {
        engine::docker()
            .args(["import"])
            .arg(&base)
            .arg(TAG)
            .run()
            .context("cannot import the base system")?;
        let mut run = engine::docker().args(["run", "--rm", "--network", "none"]);
        for (here, there) in mounts {
            run = run.arg("--volume").arg(format!("{}:{there}:ro", here.display()));
        }
        let ran = run.args([TAG, "sh", "-c", script, "check"]).args(args).finish();
        engine::docker().args(["rmi", TAG]).run()?;
        ran
    })
}
