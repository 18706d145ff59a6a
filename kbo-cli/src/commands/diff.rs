//! `kbo diff`

use kbo_core::topics::{Difference, diff};
use serde::Serialize;

use super::topics::seen;
use super::{Context, Ended, Outcome};
use crate::answer::Answer;
use crate::args::DiffArgs;
use crate::output;

#[derive(Serialize)]
struct DiffOutput<'a> {
    first: &'a str,
    second: &'a str,
    differences: &'a [Difference],
}

pub(super) async fn run(context: &Context, args: &DiffArgs) -> Ended {
    let first = seen(context, &args.first).await?;
    let mut warnings = vec![];
    let (second, name) = match args.is_live() {
        true => {
            let (picture, silent) = context.cluster.live_picture().await?;
            warnings.extend(
                silent
                    .into_iter()
                    .map(|(node, why)| format!("{node} does not answer: {why}")),
            );
            (picture, "the cluster".to_owned())
        }
        false => {
            let second = seen(context, &args.second).await?;
            (second.picture, second.id.to_string())
        }
    };
    warnings
        .iter()
        .for_each(|warning| output::error_line(&format!("warning: {warning}")));
    let differences = diff(&first.picture, &second);
    let first = first.id.to_string();
    if !context.global.json && !differences.is_empty() {
        let head = vec![String::new(), "NAME".to_owned(), first.clone(), name.to_uppercase()];
        let cell = |text: &Option<String>| text.clone().unwrap_or_else(|| "-".to_owned());
        let row = |one: &Difference| {
            vec![
                one.subject.to_string(),
                one.name.clone(),
                cell(&one.first),
                cell(&one.second),
            ]
        };
        let rows = std::iter::once(head).chain(differences.iter().map(row));
        output::table(&rows.collect::<Vec<_>>(), &[]);
    }
    let verdict = match differences.len() {
        0 => format!("{first} and {name} hold the same"),
        1 => format!("1 difference between {first} and {name}"),
        count => format!("{count} differences between {first} and {name}"),
    };
    let document = DiffOutput {
        first: &first,
        second: &name,
        differences: &differences,
    };
    Ok(Answer::new(Outcome::Done, &document)
        .about(Some(&first))
        .warnings(warnings)
        .verdict(verdict))
}
