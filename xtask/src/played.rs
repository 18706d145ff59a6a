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

/// The commit of the last release, 0.5.
const RELEASE: &str = "983a522a";

/// Tells whether a name from [`commit`] is of sources that follow the last release.
pub(crate) fn since_the_release() -> Result<impl Fn(&str) -> bool> {
    let listed = git(&["rev-list", &format!("{RELEASE}..HEAD")])?;
    ensure!(
        listed.status.success(),
        "this clone lacks the last release, commit {RELEASE}; get it with `git fetch --unshallow`"
    );
    let commits = String::from_utf8(listed.stdout)?;
    Ok(move |name: &str| commits.lines().any(|commit| commit.starts_with(commit_in(name))))
}

fn commit_in(name: &str) -> &str {
    name.split_once('-').map_or(name, |(commit, _)| commit)
}

/// For git, the files that a result depends on: all but those into which the tasks write their results.
const SOURCES: [&str; 6] = [
    ".",
    ":!*/played.json",
    ":!*/results.md",
    ":!docs/images/performance.svg",
    ":!docs/reliability.md",
    ":!docs/supported.md",
];

/// The commit that this run measures. The first answer stays, as the programs do that were built from it.
pub(crate) fn commit() -> Result<&'static str> {
    static COMMIT: OnceLock<String> = OnceLock::new();
    if crate::test::under_test().is_some() {
        return Ok("unknown (KBO_UNDER_TEST)");
    }
    if let Some(commit) = COMMIT.get() {
        return Ok(commit);
    }
    let head = String::from_utf8(git(&["rev-parse", "--short=8", "HEAD"])?.stdout)?;
    let name = sources_beside(head.trim())
        .context("results name their commit, so run this in a clone: git finds none here")?;
    Ok(COMMIT.get_or_init(|| name))
}

/// Whether the sources are exactly those that [`commit`] has given this name.
pub(crate) fn has_the_sources_of(name: &str) -> bool {
    sources_beside(commit_in(name)).is_some_and(|now| now == name)
}

/// Names the sources by a commit, and by a checksum of how they differ from it. `None` if git does not know the commit.
fn sources_beside(commit: &str) -> Option<String> {
    let diff = git(&[&["diff", "--no-ext-diff", commit, "--"], &SOURCES[..]].concat()).ok()?;
    diff.status.success().then(|| match &diff.stdout[..] {
        [] => commit.to_owned(),
        changes => format!("{commit}-dirty-{:08x}", crc32c::crc32c(changes)),
    })
}

fn git(arguments: &[&str]) -> Result<Output> {
    let mut git = Command::new("git");
    git.args(arguments)
        .current_dir(crate::lab::workspace()?)
        .output()
        .context("cannot run git")
}
