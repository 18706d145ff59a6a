//! `kbo verify --server`: backups in a bucket, by the checksums that its server keeps.

use kbo::cli::backups::ByServer;
use kbo::cli::text::{agreeing, counted, some_of};
use serde_json::json;

use super::{Context, Ended, Outcome, verify};
use crate::answer::Answer;
use crate::args::VerifyArgs;

pub(super) async fn run(context: &Context, args: &VerifyArgs) -> Ended {
    let backup = (!args.all).then_some(args.backup.as_str());
    let found = context.catalog().verify_by_server(backup).await?;
    if found.backups.is_empty() {
        return Err(verify::nothing_to_verify(context));
    }
    let (mut backups, mut damaged) = (vec![], vec![]);
    for (id, findings) in &found.backups {
        backups.push(json!({ "id": id, "findings": findings }));
        damaged.extend((!findings.is_empty()).then(|| id.to_string()));
    }
    let data = json!({ "backups": backups, "packs": found.packs, "without_checksum": found.unknown });
    let outcome = if damaged.is_empty() && has_no_checksums(&found) {
        Outcome::Failed
    } else {
        verify::outcome(damaged.is_empty())
    };
    Ok(Answer::new(outcome, &data).verdict(verdict(&found, &damaged)))
}

fn has_no_checksums(found: &ByServer) -> bool {
    found.unknown > 0 && found.unknown == found.packs
}

/// What the server's answers mean. Without a checksum, only the size of a pack is known.
fn verdict(found: &ByServer, damaged: &[String]) -> String {
    let (count, ids) = (found.backups.len(), some_of(damaged));
    let (backups, packs) = (counted(count, "backup"), counted(found.packs, "pack"));
    let unknown = format!(
        "the server has no checksum for {} of {packs}, so only {} compared; kbo verify reads {}",
        found.unknown,
        agreeing(found.unknown, "its size was|their sizes were"),
        agreeing(found.unknown, "it|them")
    );
    match (damaged.len(), found.unknown) {
        (0, 0) if count == 1 => format!(
            "1 backup was intact when the server received it, and the server has its {packs}; without --server, kbo verify reads the backup"
        ),
        (0, 0) => format!(
            "{backups} were intact when the server received them, and it has their {packs}; without --server, kbo verify reads them"
        ),
        (0, _) if has_no_checksums(found) => format!("cannot verify {backups}: {unknown}"),
        (0, _) => format!("no damage found in {backups}, but {unknown}"),
        (several, 0) => format!("DAMAGED: {several} of {backups}: {ids}"),
        (several, _) => format!("DAMAGED: {several} of {backups}: {ids}; {unknown}"),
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
        assert!(verdict(&found(2), &[]).starts_with("cannot verify"));
    }
}
