//! `kbo pin`, `kbo unpin`

use kbo::{Wanted, new_pin};
use kbo_core::ids::BackupId;
use serde::Serialize;

use super::{Context, Ended, Outcome, show};
use crate::answer::Answer;
use crate::args::PinArgs;

#[derive(Serialize)]
struct PinOutput {
    pinned: bool,
    changed: bool,
}

pub(super) async fn pin(context: &Context, args: &PinArgs) -> Ended {
    let pin = new_pin(args.reason.as_deref().unwrap_or_default())?;
    let id = show::found(context, &args.backup, Wanted::WholeOrAny).await?.id;
    let store = context.cluster.lock_store("pin").await?;
    let pinned = store.pin(&id, &pin).await;
    store.release().await;
    let changed = pinned?;
    let verdict = match (changed, &pin.reason) {
        (true, _) => format!("{id} is pinned until `kbo unpin {id}`"),
        (false, Some(_)) => format!("{id} was already pinned; its reason was updated"),
        (false, None) => format!("{id} was already pinned"),
    };
    Ok(answer(&id, true, changed, verdict))
}

pub(super) async fn unpin(context: &Context, backup: &str) -> Ended {
    let id = show::found(context, backup, Wanted::WholeOrAny).await?.id;
    let store = context.cluster.lock_store("unpin").await?;
    let unpinned = store.unpin(&id).await;
    store.release().await;
    let changed = unpinned?;
    let verdict = match changed {
        true => format!("{id} is no longer pinned and can expire (see kbo rotate --dry-run)"),
        false => format!("{id} was not pinned"),
    };
    Ok(answer(&id, false, changed, verdict))
}

fn answer(id: &BackupId, pinned: bool, changed: bool, verdict: String) -> Answer {
    let data = PinOutput { pinned, changed };
    Answer::new(Outcome::Done, &data).about(Some(id)).verdict(verdict)
}
