//! Stores an archive as a tree of files with their list, and reassembles it from both.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::io::Write;

use kbo_archive::format::chunked::{Chunk, Outline};
use kbo_archive::format::repack::{Item, ItemKind, Parts};
use kbo_core::manifest::{Hashed, Sha256};
use kbo_disk::Error as ArchiveError;

use crate::error::Error;
use crate::format::BlobKind;
use crate::format::tree::{Node, Tree, is_name};
use crate::reading::output::{InBytes, InChunks, Output};
use crate::repository::Repository;
use crate::writing::saver::Saver;

/// Limit for the length of a path in bytes. Files cannot have longer ones, but a hostile tree may.
const LONGEST_PATH: usize = 4096;

/// Position of an entry in an archive: the number of its directory, then its path. Archives with one directory have no numbers.
type Place = (u16, String);

fn place(path: &str, is_several: bool) -> Option<Place> {
    if !is_several {
        return Some((0, path.to_owned()));
    }
    let (number, rest) = path.split_once('/').unwrap_or((path, ""));
    let parsed = number.parse::<u16>().ok()?;
    (parsed.to_string() == number).then(|| (parsed, rest.to_owned()))
}

/// A file as a list of chunks.
#[derive(Debug, Clone, Default)]
pub(crate) struct Chunks {
    pub(crate) content: Vec<Sha256>,
    pub(crate) size: u64,
}

impl Chunks {
    pub(crate) fn add(&mut self, saver: &Saver, bytes: &[u8]) -> Result<(), Error> {
        self.push(saver.save(BlobKind::Data, bytes)?, bytes.len() as u64);
        Ok(())
    }

    fn push(&mut self, id: Sha256, length: u64) {
        self.content.push(id);
        self.size += length;
    }
}

/// A stored archive.
#[derive(Debug, Clone)]
pub(crate) struct Saved {
    /// Its directory, with owner and times, if the archive contains only one.
    pub(crate) root: Option<Node>,
    pub(crate) tree: Sha256,
    pub(crate) list: Chunks,
    /// The node's notes for the next backup. They are no part of the archive.
    pub(crate) notes: Chunks,
    pub(crate) hashed: Hashed,
}

/// Builds trees from the entries of an archive. They are sorted, so only the few directories that may still grow are in memory.
pub(crate) struct Saving<'a> {
    saver: &'a Saver,
    open: Vec<Open>,
    root: Option<Node>,
    last: Option<Place>,
    /// Index in `open` of the directory that received the last entry.
    parent: usize,
    /// The list of files, once it has begun.
    list: Option<Chunks>,
}

struct Open {
    path: String,
    nodes: Vec<Node>,
}

impl<'a> Saving<'a> {
    pub(crate) fn new(saver: &'a Saver) -> Self {
        let top = Open {
            path: String::new(),
            nodes: vec![],
        };
        Self {
            saver,
            open: vec![top],
            root: None,
            last: None,
            parent: 0,
            list: None,
        }
    }

    fn add(&mut self, item: &Item) -> Result<(), Error> {
        let refused = |why: &str| Error::damaged(format!("the archive's entry `{}`", item.path), why);
        if item.path.is_empty() {
            if self.last.is_some() || item.kind != ItemKind::Dir {
                return Err(refused("is not at the beginning"));
            }
            self.root = Some(Node::of(item));
            self.last = Some((0, String::new()));
            return Ok(());
        }
        let place = place(&item.path, self.root.is_none()).ok_or_else(|| refused("is in none of the directories"))?;
        if self.last.as_ref().is_some_and(|last| *last >= place) {
            return Err(refused("is not in order"));
        }
        self.last = Some(place);
        self.close(|open| is_past(&open.path, &item.path))?;
        let (folder, name) = item.path.rsplit_once('/').unwrap_or(("", &item.path));
        if !is_name(name) || item.path.len() > LONGEST_PATH {
            return Err(refused("has an invalid path"));
        }
        let parent = self.open.iter().rposition(|open| open.path == folder);
        self.parent = parent.ok_or_else(|| refused("has no parent directory in the archive"))?;
        self.open[self.parent].nodes.push(Node::of(item));
        if item.kind == ItemKind::Dir {
            self.open.push(Open {
                path: item.path.clone(),
                nodes: vec![],
            });
        }
        Ok(())
    }

    /// Adds a chunk that is saved to the file or the list that has begun last.
    pub(crate) fn push(&mut self, id: Sha256, length: u64) {
        if let Some(list) = &mut self.list {
            return list.push(id, length);
        }
        let file = self.open[self.parent].nodes.last_mut();
        if let Some(content) = file.and_then(|node| node.content.as_mut()) {
            content.push(id);
        }
    }

    /// Saves directories that are complete. Subdirectories come after their parents.
    fn close(&mut self, is_done: impl Fn(&Open) -> bool) -> Result<(), Error> {
        for at in (1..self.open.len()).rev() {
            if !is_done(&self.open[at]) {
                continue;
            }
            let Open { path, nodes } = self.open.remove(at);
            let tree = save_tree(self.saver, nodes)?;
            let (folder, name) = path.rsplit_once('/').unwrap_or(("", &path));
            let parent = self.open.iter_mut().rfind(|open| open.path == folder);
            let node = parent.and_then(|open| open.nodes.iter_mut().rfind(|node| node.name == name));
            if let Some(node) = node {
                node.subtree = Some(tree);
            }
        }
        Ok(())
    }

    pub(crate) fn finish(mut self, hashed: Hashed) -> Result<Saved, Error> {
        self.close(|_| true)?;
        let nodes = self.open.pop().map(|top| top.nodes).unwrap_or_default();
        Ok(Saved {
            tree: save_tree(self.saver, nodes)?,
            root: self.root,
            list: self.list.unwrap_or_default(),
            notes: Chunks::default(),
            hashed,
        })
    }
}

/// Whether a directory is complete when `next` arrives.
fn is_past(folder: &str, next: &str) -> bool {
    match next.strip_prefix(folder) {
        Some(rest) => rest.bytes().next() > Some(b'/'),
        None => next > folder,
    }
}

pub(crate) fn save_tree(saver: &Saver, mut nodes: Vec<Node>) -> Result<Sha256, Error> {
    nodes.sort_by(|one, other| one.name.cmp(&other.name));
    let bytes = Tree { nodes }
        .to_bytes()
        .map_err(|error| Error::damaged("a directory", error))?;
    saver.save(BlobKind::Tree, &bytes)
}

/// Converts an error so that it can pass through the code that splits the archive.
pub(crate) fn passed(error: Error) -> ArchiveError {
    match error {
        Error::Damaged { what, why } => ArchiveError::Damaged(format!("{what} {why}")),
        error => ArchiveError::failed_to_write(error.into()),
    }
}

impl Parts for Saving<'_> {
    fn entry(&mut self, item: &Item) -> Result<(), ArchiveError> {
        self.add(item).map_err(passed)
    }

    fn chunk(&mut self, bytes: &[u8]) -> Result<(), ArchiveError> {
        let id = self.saver.save(BlobKind::Data, bytes).map_err(passed)?;
        self.push(id, bytes.len() as u64);
        Ok(())
    }

    fn list(&mut self, _length: u32) -> Result<(), ArchiveError> {
        self.list = Some(Chunks::default());
        Ok(())
    }
}

pub(crate) fn load_tree(repository: &Repository, id: Sha256) -> Result<Tree, Error> {
    let bytes = repository.blob(BlobKind::Tree, id)?;
    serde_json::from_slice(&bytes).map_err(|error| Error::damaged(format!("directory {id}"), error))
}

/// An archive that is stored as separate files.
#[derive(Debug, Clone)]
pub(crate) struct ArchiveTree {
    pub(crate) directory: Node,
    /// Whether `directory` only holds the archive's directories, by their numbers.
    pub(crate) is_several: bool,
    pub(crate) list: Node,
}

/// An entry that is not due yet.
struct Waiting {
    place: Place,
    path: String,
    node: Node,
}

impl PartialEq for Waiting {
    fn eq(&self, other: &Self) -> bool {
        self.place == other.place
    }
}

impl Eq for Waiting {}

impl PartialOrd for Waiting {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Waiting {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.place.cmp(&other.place)
    }
}

/// Writes the archive of a directory saved by [`Saving`], with its file list. The result is identical to the original.
/// Returns its hash by its chunks, each of which has been compared with its name.
pub(crate) fn assemble(repository: &Repository, parts: &ArchiveTree, out: impl Write) -> Result<Sha256, Error> {
    let mut bytes = InBytes::new(repository, out)?;
    let outline = read(repository, parts, &mut bytes)?;
    bytes.finish().map(|()| outline.sha256())
}

/// Writes the same archive in chunks as they are stored. It has this size and hash.
pub(crate) fn assemble_in_chunks(
    repository: &Repository,
    parts: &ArchiveTree,
    (size, sha256): (u64, Sha256),
    out: impl Write,
) -> Result<(), Error> {
    let mut chunks = InChunks::new(repository, out)?;
    read(repository, parts, &mut chunks)?;
    chunks.finish(size, sha256)
}

/// Reads the entries of an archive, their chunks and its list into `out`.
///
/// Archives are sorted by path, which differs from the order of a directory walk: `a-b` comes between `a` and `a/b`. So each
/// entry waits until no earlier one can appear.
pub(crate) fn read(repository: &Repository, parts: &ArchiveTree, out: &mut dyn Output) -> Result<Outline, Error> {
    let (directory, is_several, list) = (&parts.directory, parts.is_several, &parts.list);
    let (mut waiting, mut outline) = (BinaryHeap::new(), Outline::default());
    let first = Waiting {
        place: (0, String::new()),
        path: String::new(),
        node: directory.clone(),
    };
    if is_several {
        enter(repository, &first, is_several, &mut waiting)?;
    } else {
        waiting.push(Reverse(first));
    }
    while let Some(Reverse(next)) = waiting.pop() {
        let shown = format!("`{}`", next.path);
        let item = next.node.item(next.path.clone());
        let item = item.ok_or_else(|| Error::damaged(&shown, "its type cannot be in an archive"))?;
        out.entry(&item)?;
        outline.entry(&item);
        let mut left = next.node.size();
        let content = next.node.content.as_deref().unwrap_or_default();
        for (at, id) in content.iter().enumerate() {
            out.expect(&content[at..]);
            let length = out.chunk(*id).map_err(|error| error.within(&shown))?;
            outline.chunk(Chunk { id: *id, length });
            left = left
                .checked_sub(u64::from(length))
                .ok_or_else(|| Error::damaged(&shown, "its chunks exceed its size"))?;
        }
        if left > 0 {
            return Err(Error::damaged(&shown, "its chunks add up to less than its size"));
        }
        if item.kind == ItemKind::Dir {
            enter(repository, &next, is_several, &mut waiting).map_err(|error| error.within(&shown))?;
        }
    }
    let length =
        u32::try_from(list.size()).map_err(|_| Error::damaged("the list of the archive's files", "it is too long"))?;
    out.list(length)?;
    outline.list(length);
    for &id in list.content.iter().flatten() {
        let length = out.chunk(id)?;
        outline.chunk(Chunk { id, length });
    }
    Ok(outline)
}

fn enter(
    repository: &Repository,
    directory: &Waiting,
    is_several: bool,
    waiting: &mut BinaryHeap<Reverse<Waiting>>,
) -> Result<(), Error> {
    let missing = || Error::damaged("the directory", "it has no content");
    let tree = load_tree(repository, directory.node.subtree.ok_or_else(missing)?)?;
    for node in tree.nodes {
        let path = match directory.path.as_str() {
            "" => node.name.clone(),
            path => format!("{path}/{}", node.name),
        };
        let place = place(&path, is_several).filter(|_| is_name(&node.name) && path.len() <= LONGEST_PATH);
        let place = place.ok_or_else(|| Error::damaged(format!("`{path}`"), "the path is invalid"))?;
        waiting.push(Reverse(Waiting { place, path, node }));
    }
    Ok(())
}

#[cfg(test)]
mod tests;
