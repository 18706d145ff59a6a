//! `kbo adopt`: makes the store use another cluster id.

use kbo::StoreSession;
use kbo_core::belonging::Belonging;
use kbo_core::ids::{ClusterId, InvalidId};
use kbo_core::text::quoted;
use serde::Serialize;

use super::{Context, Ended, Error, Outcome};
use crate::answer::Answer;

#[derive(Serialize)]
struct AdoptOutput<'a> {
    cluster: &'a str,
    cluster_id: &'a ClusterId,
    /// The id that the store used before.
    previous: Option<&'a ClusterId>,
    changed: bool,
    /// Number of backups with this cluster name and another id.
    others: usize,
}

pub(super) async fn run(context: &Context, text: &str) -> Ended {
    let id: &ClusterId = &text
        .parse()
        .map_err(|error: InvalidId| Error::new(Outcome::Usage, error.to_string()))?;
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

async fn adopt(context: &Context, store: &StoreSession, id: &ClusterId) -> Ended {
    let name = context.cluster.name();
    let listed = store.backups().await?;
    // A damaged note is replaced.
    let before = store.identity(&listed).await.ok();
    let previous = before.and_then(|identity| identity.id);
    store.adopt(id).await?;
    let identity = store.identity(&listed).await?;
    let manifests = listed.iter().filter_map(|backup| backup.manifest.as_ref().ok());
    let others = manifests
        .filter(|manifest| matches!(identity.of(manifest), Belonging::OtherId(_)))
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
    };
    Ok(Answer::new(Outcome::Done, &data).verdict(format!("{name} now has the cluster id {id}{rest}")))
}
