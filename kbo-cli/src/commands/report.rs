//! `kbo report`

use kbo::cli::report::Level;

use super::{Context, Ended, Outcome};
use crate::answer::Answer;
use crate::args::ReportArgs;
use crate::output;
use crate::paint::Tone;

pub(super) async fn run(context: &Context, args: &ReportArgs) -> Ended {
    let report = context.cluster.report(&context.schedules(&args.root)).await?;
    if let Some(file) = &args.html {
        report.write_html(file)?;
        if !context.global.quiet {
            output::error_line(&format!("the report is in {}", file.display()));
        }
    } else if !context.global.json {
        for line in report.summary() {
            let label = (Tone::Plain, format!("{:20}", line.label));
            output::spans(&output::laid_out(&[
                label,
                (line.level.map_or(Tone::Plain, tone), line.text),
            ]));
        }
    }
    // The exit code says that there is a report, not what it says: a bad one must be handed on, too.
    Ok(Answer::new(Outcome::Done, &report).toned_verdict(tone(report.verdict.level), &report.verdict.sentence))
}

fn tone(level: Level) -> Tone {
    match level {
        Level::Protected => Tone::Good,
        Level::Attention => Tone::Warning,
        _ => Tone::Bad,
    }
}
