//! Fetches the notes of the previous backup and sends the new ones, many in a message, because each waits for the network.

use std::collections::VecDeque;

use jiff::Timestamp;
use kbo_core::ports::query::{Answer, Inquiry, LONGEST_NOTE, PreviousFile};
use serde::Serialize;

use super::Ahead;
use super::chunk_sink::Jobs;
use super::content::Content;
use super::notes::{Known, Note, Round, Share, Stamp, is_noted};
use crate::error::Error;
use crate::node::snapshot::index::{Entry, Inode};

/// Files in one inquiry.
const ASKED: usize = 128;

/// Bytes of notes that are collected before they are sent.
const COLLECTED: usize = 256 << 10;

/// The path under which the [`Round`] is noted. It comes before all others.
const ROUND: String = String::new();

pub(super) struct Notebook {
    jobs: Jobs,
    /// `None` if everything is read.
    share: Option<Share>,
    /// The files with notes that have not been asked about, those without an answer so far, and the answers.
    ahead: Ahead,
    asked: Vec<String>,
    answers: VecDeque<(String, Option<PreviousFile>)>,
    /// The directories whose files may still come: `a-0.b-0` lies between `a-0` and its files.
    folders: Vec<(String, Option<Inode>)>,
    /// The notes that have not been sent, and their bytes.
    round: Option<Round>,
    notes: Vec<(String, String)>,
    bytes: usize,
}

impl Notebook {
    /// For a run that began at `now`. `ahead` are the files for which [`is_noted`] holds. `None` if the receiver keeps no notes.
    pub(super) fn open(jobs: Jobs, ahead: Ahead, now: Timestamp) -> Result<Option<Self>, Error> {
        let Answer::Previous(mut files) = jobs.ask(Inquiry::Previous(vec![ROUND]))? else {
            return Ok(None);
        };
        let share = |file: PreviousFile| serde_json::from_str::<Round>(&file.note).ok()?.share(now);
        let share = files.pop().flatten().and_then(share);
        Ok(Some(Self {
            jobs,
            share,
            ahead,
            asked: vec![],
            answers: VecDeque::new(),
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
        let previous = self.previous(path)?;
        let parent = entry.path.rsplit_once('/').map_or("", |(parent, _)| parent);
        let folder = self.folders.iter().rfind(|(path, _)| path == parent);
        let stamp = folder.and_then(|(_, inode)| Stamp::of(entry, (*inode)?, premise));
        let known = previous.and_then(|previous| Known::confirm(&previous, stamp.as_ref()?, content, self.share?));
        Ok((stamp, known))
    }

    fn previous(&mut self, path: &str) -> Result<Option<PreviousFile>, Error> {
        if self.answers.is_empty() && self.share.is_some() {
            self.asked.extend(self.ahead.by_ref().take(ASKED - self.asked.len()));
            if let Answer::Previous(files) = self.jobs.ask(Inquiry::Previous(self.asked.clone()))? {
                let count = files.len().min(self.asked.len());
                self.answers.extend(self.asked.drain(..count).zip(files));
            }
        }
        Ok(self
            .answers
            .pop_front()
            .and_then(|(of, file)| file.filter(|_| of == path)))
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
            self.jobs.ask(Inquiry::Keep(vec![(ROUND, round)]))?;
        }
        self.jobs.ask(Inquiry::Keep(std::mem::take(&mut self.notes))).map(drop)
    }
}
