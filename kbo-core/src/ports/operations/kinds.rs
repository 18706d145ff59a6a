//! The types in which the table of operations is written.

use std::time::Duration;

/// How long an operation may take, and the words that complete "did not answer when asked to".
pub type Deadline = (Limit, &'static str);

/// How long an operation may take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Limit {
    /// The configured time for requests that move no data.
    Patience,
    /// That time and this one.
    PatiencePlus(Duration),
    /// Twice their sum.
    TwicePatiencePlus(Duration),
    /// That time, and what linking or copying the node's files takes according to its last facts.
    Linking,
    /// This time, whatever is configured.
    Fixed(Duration),
}
