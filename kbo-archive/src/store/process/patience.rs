//! A timeout that does not count the time in which this process itself was stopped.

use std::time::{Duration, Instant};

/// How late a timer may be in a running process.
const LATE: Duration = Duration::from_secs(1);

/// Completes when the other side has had `limit` to answer while this process was running. After a SIGSTOP, the timer
/// fires before an answer that may have arrived long ago is read. In that case the time starts again.
pub(super) async fn expired(limit: Duration) {
    loop {
        let begun = Instant::now();
        tokio::time::sleep(limit).await;
        if begun.elapsed() < limit + LATE {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    #[cfg_attr(not(feature = "thorough"), ignore = "takes seconds")]
    async fn while_this_process_is_held_still_nobody_is_late() {
        let limit = Duration::from_millis(300);
        let waiting = expired(limit);
        tokio::pin!(waiting);
        let mut has_expired = async |within| tokio::time::timeout(within, &mut waiting).await.is_ok();
        assert!(!has_expired(Duration::ZERO).await);
        std::thread::sleep(limit + LATE);
        assert!(
            !has_expired(Duration::from_millis(100)).await,
            "the other side had no time to answer"
        );
        assert!(has_expired(limit * 2).await);
    }
}
