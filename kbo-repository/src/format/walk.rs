//! Walks through directories, which may also be from restic's own backups.

use std::collections::HashSet;

use kbo_core::manifest::Sha256;

use super::tree::Followed;
use crate::error::Error;
use crate::format::BlobKind;
use crate::repository::Repository;

/// An entry found on the way.
pub(crate) enum Visited<'a> {
    /// A directory that is about to be read.
    Tree(&'a str, Sha256),
    /// A file with its chunks.
    File(&'a str, &'a [Sha256]),
}

/// Visits everything below a directory, except directories in `seen`.
///
/// # Errors
/// Fails if a directory cannot be read. The error contains its path.
pub(crate) fn walk(
    repository: &Repository,
    top: Sha256,
    seen: &mut HashSet<Sha256>,
    each: &mut dyn FnMut(Visited<'_>),
) -> Result<(), Error> {
    let mut ahead = vec![(String::new(), top)];
    while let Some((path, tree)) = ahead.pop() {
        if !seen.insert(tree) {
            continue;
        }
        each(Visited::Tree(&path, tree));
        let shown = if path.is_empty() { "/" } else { &path };
        let followed = repository.blob(BlobKind::Tree, tree).and_then(|bytes| {
            serde_json::from_slice::<Followed>(&bytes)
                .map_err(|error| Error::damaged(format!("directory {tree}"), error))
        });
        let followed = followed.map_err(|error| error.within(shown))?;
        for node in followed.nodes {
            let path = format!("{path}/{}", node.name);
            each(Visited::File(&path, node.content.as_deref().unwrap_or_default()));
            ahead.extend(node.subtree.map(|subtree| (path, subtree)));
        }
    }
    Ok(())
}
