//! What `kbo status` says of the second repository.

use jiff::Timestamp;
use kbo_core::text::ago;

use super::Context;
use crate::output;
use crate::paint::Tone;

#[derive(serde::Serialize)]
pub(super) struct SecondStatus(kbo::backups::SecondStatus);

impl std::ops::Deref for SecondStatus {
    type Target = kbo::backups::SecondStatus;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl SecondStatus {
    pub(super) async fn of(context: &Context, now: Timestamp, warnings: &mut Vec<String>) -> Option<Self> {
        context.catalog().second_status(now, warnings).await.map(Self)
    }

    pub(super) fn show(&self, now: Timestamp) {
        let held = match self.backups.as_deref() {
            None => "cannot be listed".to_owned(),
            Some([]) => "no backup".to_owned(),
            Some(all @ [.., newest]) => format!("{} backups, the newest {newest}", all.len()),
        };
        output::line(&format!("second repository {}: {held}", self.repository.display()));
        let pending = match self.pending.as_deref() {
            None => (Tone::Bad, "unknown".to_owned()),
            Some([]) => (Tone::Good, "none".to_owned()),
            Some(all @ [oldest, ..]) => (Tone::Warning, format!("{} backups, the oldest {oldest}", all.len())),
        };
        output::spans(&[(Tone::Plain, "not copied yet    ".to_owned()), pending]);
        let last = self.last_successful_copy.as_ref();
        let last = last.map_or_else(
            || "none".to_owned(),
            |run| format!("{:.0}, {}", run.ended, ago(run.ended, now)),
        );
        output::line(&format!("last good copy    {last}"));
    }
}
