//! Keeps the notes that a node leaves on its files, and hands them to its next backup with the chunks of each file.
//!
//! They are a file beside the archive's list. Each of its chunks is one line of JSON with pairs of a path and a note, in the order of the
//! archive. A node asks in that order too, so only one chunk is in memory.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use kbo_core::manifest::Sha256;
use kbo_core::ports::stream::{LONGEST_NOTE, PreviousFile, Response};
use parking_lot::{Mutex, MutexGuard};

use super::{Parent, or_none};
use crate::dataset::Chunks;
use crate::error::Error;
use crate::format::BlobKind;
use crate::writing::saver::Saver;

/// Most chunks of a file in an answer. One with more is read, and cut into fewer.
const CHUNKS: usize = 16 << 10;

/// An answer ends after so many bytes. With the largest file after that, it still fits into a message.
const ANSWER: usize = 512 << 10;

/// The notes of one archive, in the previous backup and in the new one.
pub(crate) struct Notes {
    saver: Arc<Saver>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    new: Chunks,
    is_withheld: bool,
    previous: Cursor,
    /// The hash of the archive that the node was restored from, with its backup.
    restored: Option<(Sha256, Parent, Cursor)>,
}

/// Goes through the notes of one earlier archive.
#[derive(Default)]
struct Cursor {
    /// How many chunks of the previous notes have been read, and what is left of the last one.
    read: usize,
    ahead: VecDeque<(String, String)>,
    /// The directory that was asked about last, with the chunks of its files.
    folder: String,
    files: HashMap<String, Vec<Sha256>>,
}

/// Sorts like the archive, in which log dir 10 follows 9.
fn order(path: &str) -> (Option<u16>, &str) {
    (path.split('/').next().and_then(|first| first.parse().ok()), path)
}

impl Notes {
    pub(crate) fn new(saver: Arc<Saver>) -> Self {
        let state = Mutex::default();
        Self { saver, state }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// The file with the new notes.
    pub(crate) fn finish(&self) -> Chunks {
        std::mem::take(&mut self.state().new)
    }

    pub(super) fn keep(&self, notes: &[(String, String)]) -> Result<(), Error> {
        let line = format!("{}\n", serde_json::json!(notes));
        self.state().new.add(&self.saver, line.as_bytes())
    }

    pub(super) fn withhold(&self) {
        self.state().is_withheld = true;
    }

    /// Files of the previous backup, or of the archive with the hash `origin`.
    pub(super) fn earlier(&self, parent: &Parent, archive: &str, origin: Option<Sha256>, paths: &[String]) -> Response {
        let (state, none) = (&mut *self.state(), || Response::Previous(vec![None; paths.len()]));
        let (parent, cursor) = match origin {
            _ if state.is_withheld => return none(),
            None => (parent, &mut state.previous),
            Some(origin) => match state
                .restored
                .get_or_insert_with(|| (origin, parent.origin(archive, origin), Cursor::default()))
            {
                (first, parent, cursor) if *first == origin => (&*parent, cursor),
                _ => return none(),
            },
        };
        let (mut files, mut bytes) = (vec![], 0);
        for path in paths {
            let file = self.file(cursor, parent, archive, path);
            // As JSON, at most.
            bytes += 32
                + file
                    .as_ref()
                    .map_or(0, |file| 2 * file.note.len() + 80 * file.chunks.len());
            files.push(file);
            if bytes >= ANSWER {
                break;
            }
        }
        Response::Previous(files)
    }

    /// A file that the previous backup lacks has no chunks. The node compares their lengths with its note.
    fn file(&self, cursor: &mut Cursor, parent: &Parent, archive: &str, path: &str) -> Option<PreviousFile> {
        let note = cursor.note(parent, archive, path)?;
        let ids = cursor.chunks(parent, archive, path);
        // The backup's lock keeps prunes away, so what is here now stays.
        let intact = |id: &Sha256| Some((*id, parent.length(*id).filter(|_| self.saver.has(BlobKind::Data, *id))?));
        let chunks = ids.iter().map(intact).collect::<Option<_>>()?;
        (ids.len() <= CHUNKS && note.len() <= LONGEST_NOTE).then_some(PreviousFile { note, chunks })
    }
}

impl Cursor {
    fn note(&mut self, parent: &Parent, archive: &str, path: &str) -> Option<String> {
        let chunks = parent.contents().notes.get(archive)?;
        loop {
            match self.ahead.front() {
                Some((next, _)) if next == path => return self.ahead.pop_front().map(|(_, note)| note),
                Some((next, _)) if order(next) > order(path) => return None,
                Some(_) => drop(self.ahead.pop_front()),
                None => {
                    let line = or_none(parent.repository.blob(BlobKind::Data, *chunks.get(self.read)?));
                    self.ahead = serde_json::from_slice(&line).unwrap_or_default();
                    self.read += 1;
                }
            }
        }
    }

    fn chunks(&mut self, parent: &Parent, archive: &str, path: &str) -> Vec<Sha256> {
        let (folder, name) = path.rsplit_once('/').unwrap_or(("", path));
        if self.folder != folder {
            let (log_dir, partition) = folder.rsplit_once('/').unwrap_or(("", folder));
            let replicas = parent.replicas(partition).iter();
            let own = replicas.filter(|replica| *replica.archive == *archive && replica.log_dir == log_dir);
            let files = own.flat_map(|replica| parent.entries(replica.tree));
            self.files = files.filter_map(|file| Some((file.name, file.content?))).collect();
            folder.clone_into(&mut self.folder);
        }
        self.files.remove(name).unwrap_or_default()
    }
}
