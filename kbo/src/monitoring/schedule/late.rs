//! Decides whether the last good backup of a schedule is older than it should be.

use jiff::{SignedDuration, Timestamp};

use super::Schedule;

/// Time that a backup may take after it was due: waiting for another run, stopping the cluster, and streaming the
/// archives.
const GRACE_SECONDS: i64 = 2 * 3600;

/// State of a schedule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Due {
    /// The first time after the last good backup at which the next one was or will be due.
    pub(super) since: Timestamp,
    /// Whether the backup is overdue.
    pub(super) late: bool,
}

/// Finds the first due time after the last good backup and after the installation of the schedule. `next` returns the
/// due time that follows another.
pub(super) fn due(
    schedule: &Schedule,
    last_good: Option<Timestamp>,
    now: Timestamp,
    next: impl Fn(Timestamp) -> Option<Timestamp>,
) -> Option<Due> {
    let from = last_good.map_or(schedule.installed, |last_good| last_good.max(schedule.installed));
    let since = next(from)?;
    // If the next due time comes before the end of the grace period, it applies instead. So an hourly backup is late
    // after one hour, not after two.
    let interval = next(since).map(|following| following.duration_since(since));
    let grace = SignedDuration::from_secs(GRACE_SECONDS);
    let grace = interval.map_or(grace, |interval| grace.min(interval.max(SignedDuration::from_mins(10))));
    Some(Due {
        since,
        late: since.checked_add(grace).is_ok_and(|limit| limit < now),
    })
}
