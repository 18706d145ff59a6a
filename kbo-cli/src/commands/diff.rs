//! `kbo diff`

use super::show::{or_dash, table};
use super::topics::{MOST_READ, seen};
use super::{Context, Ended};
use crate::answer::Answer;
use crate::args::DiffArgs;
use crate::output;

pub(super) async fn run(context: &Context, args: &DiffArgs) -> Ended {
    let (first, mut second) = (seen(context, &args.first, "diff").await?, None);
    if !args.is_live() {
        second = Some(seen(context, &args.second, "diff").await?);
    }
    let most_bytes = if args.all_records { u64::MAX } else { MOST_READ };
    let comparison = context.cluster.compare(&first, second.as_ref(), most_bytes).await?;
    output::warnings(&comparison.warnings);
    if !context.global.json && !comparison.differences.is_empty() {
        let rows = comparison.differences.iter().map(|one| {
            let [first, second] = [one.first.as_ref(), one.second.as_ref()].map(or_dash);
            vec![one.subject.to_owned(), one.name.clone(), first, second]
        });
        let head = ["", "NAME", &comparison.first, &comparison.second.to_uppercase()];
        table(&head, rows, &[]);
    }
    let answer = Answer::new(comparison.outcome(), &comparison).verdict(comparison.verdict());
    Ok(answer.about(Some(&first.id)).warnings(comparison.warnings))
}
