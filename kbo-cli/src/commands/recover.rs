//! `kbo recover`

use kbo::Report;
use kbo::cli::types::RefusedJournal;
use kbo::types::RunId;
use serde::Serialize;

use super::{Context, Ended};
use crate::answer::Answer;
use crate::{interrupt, open};

#[derive(Serialize)]
struct RecoverOutput<'a> {
    runs: &'a [Report],
    swept: &'a [RunId],
    /// Dead runs that could not be undone by their journals.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    refused: &'a [RefusedJournal],
}

pub(super) async fn run(context: &Context) -> Ended {
    interrupt::note_recovery();
    let recovery = context.cluster.recover().await?;
    open::say(&recovery);
    let data = RecoverOutput {
        runs: &recovery.details.runs,
        swept: &recovery.details.swept,
        refused: &recovery.details.refused,
    };
    Ok(Answer::new(recovery.outcome, &data).verdict(recovery.verdict))
}
