//! What long tests came to, kept in the sources: whoever goes on with them has what others have played, and on which commit.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Output};
use std::sync::OnceLock;

use anyhow::{Context, Result, ensure};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// A file of the sources that keeps it, by its path in the workspace.
#[derive(Clone, Copy)]
pub(crate) struct Played(pub(crate) &'static str);

impl Played {
    fn path(self) -> Result<PathBuf> {
        Ok(crate::lab::workspace()?.join(self.0))
    }

    /// What earlier runs have left, if any.
    pub(crate) fn load<T: DeserializeOwned + Default>(self) -> Result<T> {
        let path = self.path()?;
        if !path.exists() {
            return Ok(T::default());
        }
        let text = fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
        serde_json::from_slice(&text).with_context(|| format!("{} is damaged; delete it", path.display()))
    }

    /// Keeps it. After each step, for a run may be ended at any moment.
    pub(crate) fn keep(self, table: &impl Serialize) -> Result<()> {
        let path = self.path()?;
        fs::write(&path, serde_json::to_vec_pretty(table)?).with_context(|| format!("cannot write {}", path.display()))
    }
}

/// For git, the files that a result depends on: all but the documents and the records that the tasks write.
const SOURCES: [&str; 3] = [".", ":!*.md", ":!*/played.json"];

/// The commit that this run measures, with `-dirty` if its sources have changes. The first answer stays, as the programs do that were
/// built from it.
pub(crate) fn commit() -> Result<&'static str> {
    static COMMIT: OnceLock<String> = OnceLock::new();
    if let Some(commit) = COMMIT.get() {
        return Ok(commit);
    }
    let head = git(&["rev-parse", "--short=8", "HEAD"])?;
    ensure!(
        head.status.success(),
        "results name their commit, so run this in a clone: git finds none here"
    );
    let head = String::from_utf8(head.stdout)?.trim().to_owned();
    let dirty = if has_the_sources_of(&head) { "" } else { "-dirty" };
    Ok(COMMIT.get_or_init(|| head + dirty))
}

/// Whether the sources are exactly those of a commit. One that git does not know, such as a dirty one, has others.
pub(crate) fn has_the_sources_of(commit: &str) -> bool {
    git(&[&["diff", "--quiet", commit, "--"], &SOURCES[..]].concat()).is_ok_and(|diff| diff.status.success())
}

fn git(arguments: &[&str]) -> Result<Output> {
    let mut git = Command::new("git");
    git.args(arguments)
        .current_dir(crate::lab::workspace()?)
        .output()
        .context("cannot run git")
}
