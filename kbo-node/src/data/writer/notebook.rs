//! Fetches the notes of the previous backup and sends the new ones, many in a message, because each waits for the network.

use std::collections::VecDeque;

use jiff::Timestamp;
use kbo_core::manifest::Sha256;
use kbo_core::ports::stream::{LONGEST_NOTE, PreviousFile, Query, Response};
use kbo_disk::error::Error;
use serde::Serialize;

use super::Ahead;
use super::chunk_sink::Jobs;
use super::content::Content;
use super::notes::{Earlier, Known, Note, Round, Share, Stamp, is_noted};
use crate::data::origin;
use crate::data::snapshot::index::{Entry, Inode};

/// Files in one query.
const ASKED: usize = 128;

/// Bytes of notes that are collected before they are sent.
const COLLECTED: usize = 256 << 10;

/// The path under which the [`Round`] is noted. It comes before all others.
const ROUND: String = String::new();

/// Goes through the notes of one backup.
struct Cursor {
    /// The files with notes that have not been asked about, those without an answer so far, and the answers.
    ahead: Ahead,
    asked: Vec<String>,
    answers: VecDeque<(String, Option<PreviousFile>)>,
}

impl Cursor {
    /// Moves on to a file.
    fn find(
        &mut self,
        path: &str,
        ask: impl FnOnce(Vec<String>) -> Result<Response, Error>,
    ) -> Result<Option<Earlier>, Error> {
        while self.answers.front().is_some_and(|(of, _)| of != path) {
            self.answers.pop_front();
        }
        if self.answers.is_empty() {
            let coming = std::mem::take(&mut self.asked).into_iter().chain(&mut self.ahead);
            self.asked = coming.skip_while(|next| next != path).take(ASKED).collect();
            if let Response::Previous(files) = ask(self.asked.clone())? {
                let count = files.len().min(self.asked.len());
                self.answers.extend(self.asked.drain(..count).zip(files));
            }
        }
        Ok(self.answers.pop_front().and_then(|(_, file)| Earlier::of(file?)))
    }
}

pub(super) struct Notebook {
    jobs: Jobs,
    /// `None` if everything is read.
    share: Option<Share>,
    previous: Cursor,
    restored: Cursor,
    /// The archive that the first marked file came from. A restore replaces all files of a node.
    origin: Option<Sha256>,
    /// The directories whose files may still come: `a-0.b-0` lies between `a-0` and its files.
    folders: Vec<(String, Option<Inode>)>,
    /// The notes that have not been sent, and their bytes.
    round: Option<Round>,
    notes: Vec<(String, String)>,
    bytes: usize,
}

impl Notebook {
    /// For a run that began at `now`. `ahead` are twice the files for which [`is_noted`] holds. `None` if the receiver keeps no notes.
    pub(super) fn open(jobs: Jobs, ahead: [Ahead; 2], now: Timestamp) -> Result<Option<Self>, Error> {
        let Response::Previous(mut files) = jobs.ask(Query::Previous(vec![ROUND]))? else {
            return Ok(None);
        };
        let share = |file: PreviousFile| serde_json::from_str::<Round>(&file.note).ok()?.share(now);
        let share = files.pop().flatten().and_then(share);
        let [previous, restored] = ahead.map(|ahead| Cursor {
            ahead,
            asked: vec![],
            answers: VecDeque::new(),
        });
        Ok(Some(Self {
            jobs,
            share,
            previous,
            restored,
            origin: None,
            folders: vec![],
            round: Some(Round::after(share, now)),
            notes: vec![],
            bytes: 0,
        }))
    }

    /// A directory begins.
    pub(super) fn enter(&mut self, entry: &Entry) {
        self.folders.retain(|(path, _)| entry.path.starts_with(path));
        self.folders.push((entry.path.clone(), entry.inode));
    }

    /// A file begins, with this path in the archive. Returns its stamp if it may get a note, and what need not be read of it.
    pub(super) fn look_up(
        &mut self,
        path: &str,
        entry: &Entry,
        premise: &impl Serialize,
        content: &Content<'_>,
    ) -> Result<(Option<Stamp>, Option<Known>), Error> {
        if !is_noted(entry) {
            return Ok((None, None));
        }
        let parent = entry.path.rsplit_once('/').map_or("", |(parent, _)| parent);
        let folder = self.folders.iter().rfind(|(path, _)| path == parent);
        let Some(stamp) = folder.and_then(|(_, inode)| Stamp::of(entry, (*inode)?, premise)) else {
            return Ok((None, None));
        };
        let known = match self.share {
            Some(share) => self
                .earlier(path, &stamp, content)?
                .and_then(|earlier| Known::confirm(earlier, &stamp, content, share)),
            None => None,
        };
        if known.is_none() {
            // What this backup finds in the file must not be overruled by an older one.
            origin::unmark(&content.live);
        }
        Ok((Some(stamp), known))
    }

    /// The file in the previous backup, or else in the one that it was restored from.
    fn earlier(&mut self, path: &str, stamp: &Stamp, content: &Content<'_>) -> Result<Option<Earlier>, Error> {
        let previous = self
            .previous
            .find(path, |paths| self.jobs.ask(Query::Previous(paths)))?;
        if let Some(same) = previous.filter(|earlier| earlier.note.stamp.inodes() == stamp.inodes()) {
            return Ok(Some(same));
        }
        match origin::of(&content.live, path, stamp.inodes()) {
            Some(archive) if *self.origin.get_or_insert(archive) == archive => self
                .restored
                .find(path, |paths| self.jobs.ask(Query::Restored(archive, paths))),
            _ => Ok(None),
        }
    }

    /// Leaves a note for the next backup, unless it is too long.
    pub(super) fn add(&mut self, path: &str, note: &Note) -> Result<(), Error> {
        if let Some(note) = serde_json::to_string(note)
            .ok()
            .filter(|note| note.len() <= LONGEST_NOTE)
        {
            self.bytes += path.len() + note.len();
            self.notes.push((path.to_owned(), note));
        }
        if self.bytes < COLLECTED { Ok(()) } else { self.flush() }
    }

    pub(super) fn flush(&mut self) -> Result<(), Error> {
        if std::mem::take(&mut self.bytes) == 0 {
            return Ok(());
        }
        // A repository stores equal messages once, and the round differs each time.
        if let Some(round) = self.round.take().and_then(|round| serde_json::to_string(&round).ok()) {
            self.jobs.ask(Query::Keep(vec![(ROUND, round)]))?;
        }
        self.jobs.ask(Query::Keep(std::mem::take(&mut self.notes))).map(drop)
    }
}
