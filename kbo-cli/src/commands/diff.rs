//! `kbo diff`

use std::collections::BTreeMap;

use kbo::comparison::{Comparison, Omission, Side};
use kbo_core::text::some_of;
use kbo_core::topics::{Difference, diff};
use serde::Serialize;

use super::topics::{MOST_READ, seen};
use super::{Context, Ended, Outcome};
use crate::answer::Answer;
use crate::args::DiffArgs;
use crate::output;

#[derive(Serialize)]
struct DiffOutput<'a> {
    first: &'a str,
    second: &'a str,
    differences: Vec<Row<'a>>,
    equal_records: u64,
    not_compared: &'a [Omission],
}

#[derive(Serialize)]
struct Row<'a> {
    subject: &'a str,
    name: &'a str,
    first: Option<&'a str>,
    second: Option<&'a str>,
}

pub(super) async fn run(context: &Context, args: &DiffArgs) -> Ended {
    let first = seen(context, &args.first, "diff").await?;
    let mut warnings = vec![];
    let (backup, second, name) = if args.is_live() {
        let (picture, silent) = context.cluster.live_picture().await?;
        warnings.extend(
            silent
                .into_iter()
                .map(|(node, why)| format!("{node} does not answer: {why}")),
        );
        (None, picture, "the cluster".to_owned())
    } else {
        let second = seen(context, &args.second, "diff").await?;
        (Some(second.backup), second.picture, second.id.to_string())
    };
    let differences = diff(&first.picture, &second);
    let sides = (
        Side::Backup(first.backup, &first.picture),
        backup.map_or(Side::Live(&second), |backup| Side::Backup(backup, &second)),
    );
    let most_bytes = if args.all_records { u64::MAX } else { MOST_READ };
    let records = context.cluster.compare_records(sides.0, sides.1, most_bytes).await?;
    warnings.extend(omitted(&records.omissions));
    warnings
        .iter()
        .for_each(|warning| output::error_line(&format!("warning: {warning}")));
    let first = first.id.to_string();
    let document = DiffOutput {
        first: &first,
        second: &name,
        differences: rows(&differences, &records),
        equal_records: records.equal_records,
        not_compared: &records.omissions,
    };
    if !context.global.json && !document.differences.is_empty() {
        document.show();
    }
    Ok(Answer::new(Outcome::Done, &document)
        .about(Some(&first))
        .warnings(warnings)
        .verdict(document.verdict()))
}

fn rows<'a>(differences: &'a [Difference], records: &'a Comparison) -> Vec<Row<'a>> {
    let of_pictures = differences.iter().map(|one| Row {
        subject: one.subject.as_str(),
        name: &one.name,
        first: one.first.as_deref(),
        second: one.second.as_deref(),
    });
    let of_records = records.differences.iter().map(|one| Row {
        subject: "records",
        name: &one.name,
        first: Some(&one.first),
        second: Some(&one.second),
    });
    of_pictures.chain(of_records).collect()
}

/// A warning for each reason.
fn omitted(omissions: &[Omission]) -> Vec<String> {
    let mut names: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for omission in omissions {
        names.entry(&omission.reason).or_default().push(omission.name.clone());
    }
    let warning = |(reason, names): (&str, Vec<String>)| {
        format!("the records of {} were not compared: {reason}", some_of(&names))
    };
    names.into_iter().map(warning).collect()
}

impl DiffOutput<'_> {
    fn show(&self) {
        let head = ["", "NAME", self.first, &self.second.to_uppercase()].map(str::to_owned);
        let row = |one: &Row<'_>| {
            let cells = [
                one.subject,
                one.name,
                one.first.unwrap_or("-"),
                one.second.unwrap_or("-"),
            ];
            cells.map(str::to_owned).to_vec()
        };
        let rows = std::iter::once(head.to_vec()).chain(self.differences.iter().map(row));
        output::table(&rows.collect::<Vec<_>>(), &[]);
    }

    fn verdict(&self) -> String {
        let both = format!("{} and {}", self.first, self.second);
        let found = match self.differences.len() {
            0 if self.not_compared.is_empty() => format!("{both} hold the same"),
            0 => format!("no difference found between {both}"),
            1 => format!("1 difference between {both}"),
            count => format!("{count} differences between {both}"),
        };
        match self.not_compared.len() {
            0 => found,
            1 => format!("{found}; the records of 1 partition were not compared"),
            count => format!("{found}; the records of {count} partitions were not compared"),
        }
    }
}
