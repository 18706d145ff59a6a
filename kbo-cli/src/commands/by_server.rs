//! `kbo verify --server`: backups in a bucket, by the checksums that its server keeps.

use kbo::Wanted;
use kbo::kbo_repository::{ByServer, Reading};
use kbo_core::text::{one_line, some_of};
use serde_json::json;

use super::{Context, Ended, Error, Outcome, repository, show};
use crate::answer::Answer;
use crate::args::VerifyArgs;
use crate::output;

pub(super) async fn run(context: &Context, args: &VerifyArgs) -> Ended {
    let VerifyArgs { backup, all, .. } = args;
    let ids = match *all {
        true => None,
        false => Some(vec![show::found(context, backup, Wanted::WholeOrAny).await?.id]),
    };
    let cluster = context.config().cluster_name.clone();
    let task = context.progress.task("asking the server for checksums", 0);
    let asked = repository::with(context, move |repository| {
        repository.verify_by_server(&cluster, ids.as_deref(), &mut |_, _| true)
    });
    let found = asked.await?;
    drop(task);
    if found.backups.is_empty() && !all {
        return Err(
            Error::new(Outcome::Usage, format!("backup {backup} is not in the repository"))
                .hint("without --server, kbo verify reads it from the store"),
        );
    }
    let mut damaged = vec![];
    for (id, findings) in found.backups.iter().filter(|(_, findings)| !findings.is_empty()) {
        damaged.push(id.to_string());
        for finding in findings {
            output::error_line(&one_line(&format!("{id}: {finding}")));
        }
    }
    if !damaged.is_empty() {
        repository::keep_damage_from_spreading(context, Reading::Packs(found.damaged.clone())).await;
    }
    let outcome = match damaged.is_empty() {
        true => Outcome::Done,
        false => Outcome::Damaged,
    };
    let backups: Vec<_> = found
        .backups
        .iter()
        .map(|(id, findings)| json!({ "id": id, "findings": findings }))
        .collect();
    let data = json!({ "backups": backups, "packs": found.packs, "without_checksum": found.unknown });
    Ok(Answer::new(outcome, &data).verdict(verdict(&found, &damaged)))
}

/// What the server's answers mean. Without a checksum, only the size of a pack is known.
fn verdict(found: &ByServer, damaged: &[String]) -> String {
    let (backups, packs) = (found.backups.len(), found.packs);
    let unknown = match found.unknown {
        0 => String::new(),
        unknown => format!(
            "the server has no checksum for {unknown} of {packs} packs, so only their sizes were compared; kbo verify reads them"
        ),
    };
    match (damaged.len(), found.unknown) {
        (0, 0) => format!(
            "{backups} backups were intact when the server received them, and it has their {packs} packs; without --server, kbo verify reads them"
        ),
        (0, _) => format!("no damage found in {backups} backups, but {unknown}"),
        (several, 0) => format!("DAMAGED: {several} of {backups} backups: {}", some_of(damaged)),
        (several, _) => format!(
            "DAMAGED: {several} of {backups} backups: {}; {unknown}",
            some_of(damaged)
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backups_whose_packs_have_no_checksum_are_not_called_intact() {
        let found = |unknown| ByServer {
            packs: 2,
            unknown,
            ..ByServer::default()
        };
        assert!(verdict(&found(0), &[]).contains("intact when the server received them"));
        let told = verdict(&found(1), &[]);
        assert!(!told.contains("intact") && told.contains("1 of 2 packs"), "{told}");
    }
}
