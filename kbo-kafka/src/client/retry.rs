//! When a request is sent again.

use std::time::{Duration, Instant};

use super::ClientError;

/// Repeats an attempt as long as waiting may help, `patience` lasts and `goes_on` agrees. The pauses grow from 50 ms to a second.
///
/// # Errors
/// That of the last attempt.
pub fn patiently<T>(
    patience: Duration,
    mut goes_on: impl FnMut() -> bool,
    mut attempt: impl FnMut() -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    let begun = Instant::now();
    loop {
        match attempt() {
            Err(error) if error.may_pass() && begun.elapsed() < patience && goes_on() => {
                tracing::debug!("Kafka is asked again: {error}");
                std::thread::sleep((begun.elapsed() / 4).clamp(Duration::from_millis(50), Duration::from_secs(1)));
            }
            ended => return ended,
        }
    }
}
