//! `kbo pin`, `kbo unpin`

use kbo::{Wanted, new_pin};
use serde_json::json;

use super::{Context, Ended, show};
use crate::args::PinArgs;

pub(super) async fn pin(context: &Context, args: &PinArgs) -> Ended {
    let pin = new_pin(args.reason.as_deref().unwrap_or_default())?;
    let id = show::found(context, &args.backup, Wanted::WholeOrAny).await?.id;
    let changed = context.catalog().pin(&id, &pin).await?;
    let verdict = match (changed, &pin.reason) {
        (true, _) => format!("{id} is pinned until `kbo unpin {id}`"),
        (false, Some(_)) => format!("{id} was already pinned; its reason was updated"),
        (false, None) => format!("{id} was already pinned"),
    };
    Ok(show::done(&json!({ "pinned": true, "changed": changed }), verdict)?.about(Some(&id)))
}

pub(super) async fn unpin(context: &Context, backup: &str) -> Ended {
    let id = show::found(context, backup, Wanted::WholeOrAny).await?.id;
    let changed = context.catalog().unpin(&id).await?;
    let verdict = match changed {
        true => format!("{id} is no longer pinned and can expire (see kbo rotate --dry-run)"),
        false => format!("{id} was not pinned"),
    };
    Ok(show::done(&json!({ "pinned": false, "changed": changed }), verdict)?.about(Some(&id)))
}
