//! `kbo schedule show`

use kbo_core::plan::Mode;
use serde::Serialize;

use super::super::{Context, Ended, Outcome};
use super::local;
use super::look::{Look, Looks, looks};
use crate::answer::Answer;
use crate::args::ScheduleRoot;
use crate::output;

#[derive(Serialize)]
struct ScheduleShowOutput<'a> {
    cluster: String,
    schedules: &'a [Look],
}

pub(super) async fn run(context: &Context, args: &ScheduleRoot) -> Ended {
    let Looks { schedules, warnings } = looks(context, args.root.as_deref()).await;
    let cluster = context.config().cluster_name.to_string();
    let mut verdict = match schedules.len() {
        0 => format!(
            "cluster {cluster} has no schedule; to create one: kbo schedule install --kind cluster --at \"03:00\""
        ),
        1 => format!("1 schedule of cluster {cluster}"),
        more => format!("{more} schedules of cluster {cluster}"),
    };
    let failing = schedules.iter().filter(|look| !look.obstacles.is_empty()).count();
    let mut outcome = Outcome::Done;
    // The machine of an image may have the folders that this one lacks.
    if failing > 0 && args.root.is_none() {
        verdict += &format!("; {failing} cannot run: see the warnings");
        outcome = Outcome::Attention;
    }
    warnings
        .iter()
        .for_each(|warning| output::error_line(&format!("warning: {warning}")));
    if !schedules.is_empty() && !context.global.json {
        let head = [
            "NAME", "KIND", "WHEN", "BY", "NEXT RUN", "LAST RUN", "OUTCOME", "VERDICT",
        ]
        .map(str::to_owned)
        .to_vec();
        let rows = schedules.iter().map(row);
        output::table(&std::iter::once(head).chain(rows).collect::<Vec<_>>(), &[]);
    }
    let data = ScheduleShowOutput {
        cluster,
        schedules: &schedules,
    };
    Ok(Answer::new(outcome, &data).warnings(warnings).verdict(verdict))
}

fn row(look: &Look) -> Vec<String> {
    let dash = || "-".to_owned();
    let run = look.last_run.as_ref();
    let kind = match look.mode {
        None => look.kind.to_string(),
        Some(Mode::Instant) => format!("{}, instant", look.kind),
        Some(Mode::Cold) => format!("{}, cold", look.kind),
    };
    vec![
        look.name.to_string(),
        kind,
        look.when.to_string(),
        look.scheduler.to_string(),
        look.next_run.map_or_else(dash, local),
        run.map_or_else(|| "never".to_owned(), |run| local(run.ended)),
        run.map_or_else(dash, |run| run.outcome.as_str().to_owned()),
        run.map_or_else(dash, |run| match &run.id {
            Some(id) => id.to_string(),
            None => shortened(&run.verdict),
        }),
    ]
}

/// Truncates a verdict, so that the table does not become too wide.
fn shortened(verdict: &str) -> String {
    const WIDTH: usize = 60;
    match verdict.char_indices().nth(WIDTH) {
        Some((end, _)) => format!("{}…", &verdict[..end]),
        None => verdict.to_owned(),
    }
}
