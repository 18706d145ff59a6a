//! What is said to a sink that keeps archives in chunks, besides the archive itself.
//!
//! A node leaves a *note* on each file that it may skip next time. The sink keeps the notes with the backup, and does not read them.

use serde::{Deserialize, Serialize};

use crate::manifest::Sha256;
use crate::ports::stream::{Query, Response};

/// Bytes of the longest note. Messages with notes stay below four times as much.
pub const LONGEST_NOTE: usize = 1 << 20;

/// A message to the sink: the successor of [`Query`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Inquiry {
    /// A question about chunks.
    Chunks(Query),
    /// What does the previous backup have of these files? Paths come in the order of the archive, also from one inquiry to the next.
    Previous(Vec<String>),
    /// Paths with their notes for the next backup, in the order of the archive.
    Keep(Vec<(String, String)>),
    /// From the central machine, before the node begins: the node gets no notes, and so reads every file.
    WithholdNotes,
    /// Like [`Self::Previous`], about the archive with this hash, from which the files were restored.
    Restored(Sha256, Vec<String>),
}

/// The answer to an [`Inquiry`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Answer {
    /// To [`Inquiry::Chunks`].
    Chunks(Response),
    /// To [`Inquiry::Previous`] and [`Inquiry::Restored`], for as many of the first paths as fit into a message.
    Previous(Vec<Option<PreviousFile>>),
    /// To any other inquiry, and from a sink that keeps no notes.
    Nothing,
}

/// A file of the previous backup that has a note, and of which the sink has every chunk.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PreviousFile {
    /// As the node has left it.
    pub note: String,
    /// SHA-256 and length of each chunk.
    pub chunks: Vec<(Sha256, u32)>,
}
