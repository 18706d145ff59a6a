//! `kbo adopt`: accepts that the cluster was reformatted, with another cluster id or with the same.

use std::collections::BTreeSet;

use kbo::StoreSession;
use kbo_core::belonging::{Belonging, Identity};
use kbo_core::ids::{BackupId, ClusterId, InvalidId};
use kbo_core::text::{quoted, some_of};
use serde::Serialize;

use super::{Context, Ended, Error, Outcome};
use crate::answer::Answer;
use crate::args::AdoptArgs;

#[derive(Serialize)]
struct AdoptOutput<'a> {
    cluster: &'a str,
    cluster_id: &'a ClusterId,
    /// The id that the store used before.
    previous: Option<&'a ClusterId>,
    changed: bool,
    /// Number of backups with this cluster name and another id.
    others: usize,
    /// Backups from before a reformat that were kept until now, and may expire.
    released: &'a BTreeSet<BackupId>,
}

pub(super) async fn run(context: &Context, args: &AdoptArgs) -> Ended {
    let id: &ClusterId = &match &args.cluster_id {
        Some(text) => text
            .parse()
            .map_err(|error: InvalidId| Error::new(Outcome::Usage, error.to_string()))?,
        None => present_id(context).await?,
    };
    let configured = context.config().cluster_id.as_ref();
    if let Some(configured) = configured.filter(|configured| *configured != id) {
        let text = format!("kbo.toml names the cluster id {configured}, not {id}");
        return Err(
            Error::new(Outcome::Usage, text).hint("cluster.id in kbo.toml takes precedence; correct it there instead")
        );
    }
    let store = context.cluster.lock_store("adopt").await?;
    let adopted = adopt(context, &store, id).await;
    store.release().await;
    adopted
}

async fn present_id(context: &Context) -> Result<ClusterId, Error> {
    let identity = context.cluster.identity(&context.cluster.backups().await?).await?;
    identity.id.ok_or_else(|| {
        Error::new(Outcome::Usage, "the store knows no cluster id yet").hint("name it: kbo adopt CLUSTER_ID")
    })
}

async fn adopt(context: &Context, store: &StoreSession, id: &ClusterId) -> Ended {
    let name = context.cluster.name();
    let listed = store.backups().await?;
    // A damaged note is replaced.
    let before = store.identity(&listed).await.ok();
    let previous = before.and_then(|identity| identity.id);
    let adopted = Identity {
        name: name.clone(),
        id: Some(id.clone()),
    };
    let released = store.history(&listed, &adopted).await.spared();
    store.adopt(id).await?;
    let manifests = listed.iter().filter_map(|backup| backup.manifest.as_ref().ok());
    let others = manifests
        .filter(|manifest| matches!(adopted.of(manifest), Belonging::OtherId(_)))
        .count();
    let changed = previous.as_ref() != Some(id);
    let rest = match (others, &previous) {
        (0, _) => String::new(),
        (count, Some(old)) if changed => {
            format!(
                "; {count} backup(s) with other ids are kept; kbo rotate --cluster-id {} rotates those of {old}",
                quoted(old.as_str())
            )
        }
        (count, _) => format!("; {count} backup(s) with other ids are kept"),
    };
    let data = AdoptOutput {
        cluster: name.as_str(),
        cluster_id: id,
        previous: previous.as_ref(),
        changed,
        others,
        released: &released,
    };
    let ids: Vec<String> = released.iter().map(ToString::to_string).collect();
    let reformats = match (ids.is_empty(), changed) {
        (true, true) => String::new(),
        (true, false) => "; any reformat so far is accepted".to_owned(),
        (false, _) => format!("; its reformat is accepted, and {} may expire", some_of(&ids)),
    };
    let verdict = format!("{name} now has the cluster id {id}{rest}{reformats}");
    Ok(Answer::new(Outcome::Done, &data).verdict(verdict))
}
