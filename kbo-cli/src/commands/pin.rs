//! `kbo pin`, `kbo unpin`

use kbo::cli::new_pin;
use kbo::{Backup, Wanted};
use serde_json::json;

use super::{Context, Ended, show};
use crate::args::PinArgs;

pub(super) async fn pin(context: &Context, args: &PinArgs) -> Ended {
    let mut pin = new_pin(args.reason.as_deref().unwrap_or_default())?;
    pin.name.clone_from(&args.name);
    let Backup { id, name, .. } = show::found(context, &args.backup, Wanted::WholeOrAny).await?;
    let changed = context.catalog().pin(&id, &pin).await?;
    let verdict = match (&pin.name, &pin.reason) {
        (Some(new), _) => match name.as_ref().filter(|old| *old != new) {
            Some(old) => format!("{id} is pinned under the name {new}, and no longer named {old}"),
            None => format!("{id} is pinned under the name {new}"),
        },
        _ if changed => format!("{id} is pinned until `kbo unpin {id}`"),
        (_, Some(_)) => format!("{id} was already pinned; its reason was updated"),
        _ if name.is_some() => format!("{id} now stays pinned even if another backup takes its name"),
        _ => format!("{id} was already pinned"),
    };
    let answer = show::done(&json!({ "pinned": true, "changed": changed }), verdict)?;
    Ok(answer.about(Some(&id)).named(pin.name.or(name).as_ref()))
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
