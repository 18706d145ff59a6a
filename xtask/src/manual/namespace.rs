//! Sessions that need Kubernetes, which cannot run inside the machine of the others. Their shell runs in the lab itself.

use std::fs;

use anyhow::Result;

use crate::lab::{Image, Kubernetes, Single};
use crate::test;

pub(super) fn is_needed(script: &str) -> bool {
    script.lines().any(|line| line == "given_namespace")
}

/// Runs the script of a page in the network of a new Kubernetes, and returns what it has printed.
pub(super) fn run(script: &str) -> Result<String> {
    let (mut cluster, image) = (Kubernetes::up()?, Image::CONFLUENT.provide(&Single::version())?);
    cluster.import(&image)?;
    fs::create_dir_all("/usr/share/lab")?;
    fs::write("/usr/share/lab/manual.sh", super::read("xtask/lab/manual.sh")?)?;
    fs::write("/usr/share/lab/page.sh", script)?;
    let inside = Vec::from_iter(cluster.inside().iter().map(|word| format!("'{}'", word.display()))).join(" ");
    cluster.admin(&format!(
        "IMAGE={image} PROGRAM='{}' CHECKOUT='{}' {inside} timeout 1200 bash /usr/share/lab/page.sh </dev/null 2>&1 || true",
        test::kbo_program()?.display(),
        crate::lab::workspace()?.display(),
    ))
}
