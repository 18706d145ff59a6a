//! `kbo adopt`: accepts that the cluster was reformatted, with another cluster id or with the same.

use kbo::cli::text::{counted, quoted, some_of};
use kbo::types::ClusterId;

use super::{Context, Ended, Error, Outcome, show};
use crate::args::AdoptArgs;

pub(super) async fn run(context: &Context, args: &AdoptArgs) -> Ended {
    let id = args.cluster_id.as_deref().map(str::parse::<ClusterId>).transpose();
    let id = id.map_err(|error| Error::new(Outcome::Usage, error.to_string()))?;
    let adoption = context.catalog().adopt(id).await?;
    let mut verdict = format!("{} now has the cluster id {}", adoption.cluster, adoption.cluster_id);
    if adoption.others > 0 {
        let others = counted(adoption.others, "backup with another id is|backups with other ids are");
        verdict += &format!("; {others} kept");
        if let Some(old) = adoption.previous.as_ref().filter(|_| adoption.changed) {
            let word = quoted(old.as_str());
            verdict += &format!("; kbo rotate --cluster-id {word} rotates those of {old}");
        }
    }
    let ids: Vec<String> = adoption.released.iter().map(ToString::to_string).collect();
    if !ids.is_empty() {
        verdict += &format!("; its reformat is accepted, and {} may expire", some_of(&ids));
    } else if !adoption.changed {
        verdict += "; any reformat so far is accepted";
    }
    show::done(&adoption, verdict)
}
