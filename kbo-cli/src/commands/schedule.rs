//! `kbo schedule`: installs, shows and removes schedules.

use jiff::Timestamp;
use jiff::tz::TimeZone;
use kbo::cli::schedule::{InstallAction, ScheduleStatus, Scheduler};
use kbo::cli::text::counted;
use kbo::cli::types::ScheduleName;
use kbo::schedule::{InstallRequest, Mode, RemoveRequest, Schedules, When};
use serde::Serialize;

use super::{Context, Ended, Error, Outcome, mode_of};
use crate::answer::Answer;
use crate::args::{self, InstallArgs, RemoveArgs, ScheduleAction, ScheduleArgs, ScheduleRoot};
use crate::output;

#[derive(Serialize)]
struct ScheduleShowOutput {
    cluster: String,
    schedules: Vec<ScheduleStatus>,
}

pub(super) async fn run(context: &Context, args: &ScheduleArgs) -> Ended {
    match &args.action {
        ScheduleAction::Install(args) => install(context, args).await,
        ScheduleAction::Show(args) => show(context, args).await,
        ScheduleAction::Remove(args) => remove(context, args),
    }
}

/// Prints the obstacles of the schedule that has started this run.
pub(super) fn warn(context: &Context, name: Option<&ScheduleName>) {
    let Some(name) = name else { return };
    output::warnings(&Schedules::of(&context.file).folder_obstacles(context.config(), name));
}

/// Formats a time in the time zone of this machine.
pub(super) fn local(at: Timestamp) -> String {
    let at = at.to_zoned_datetime(TimeZone::system());
    at.strftime("%Y-%m-%d %H:%M:%S %Z").to_string()
}

async fn install(context: &Context, args: &InstallArgs) -> Ended {
    let (at, calendar) = (args.at.clone().map(When::At), args.calendar.clone().map(When::Calendar));
    let when = at.or(calendar).or(args.cron.clone().map(Box::new).map(When::Cron));
    let when = when.ok_or_else(|| Error::new(Outcome::Usage, "one of --at, --calendar and --cron is required"))?;
    let mut request = InstallRequest::new(args.kind.into(), when);
    request.mode = mode_of(args.instant, args.cold);
    (request.name, request.user) = (args.name.clone(), args.user.clone());
    request.writable.clone_from(&args.writable);
    request.program = args
        .program
        .clone()
        .map_or_else(kbo::cli::system::own_path, Ok)
        .map_err(|error| {
            Error::new(
                Outcome::Usage,
                format!("cannot find the running program: {error}; set it with --program"),
            )
        })?;
    request.scheduler = args.scheduler.map(|scheduler| match scheduler {
        args::Scheduler::Systemd => Scheduler::Systemd,
        args::Scheduler::Cron => Scheduler::Cron,
    });
    if args.print {
        request.action = InstallAction::Render;
    } else if args.dry_run {
        request.action = InstallAction::DryRun;
    }
    let schedules = context.schedules(&args.root);
    let unknown = schedules.check_mode(&context.cluster, &request).await?;
    let mut done = schedules.install(&request)?;
    done.warnings.extend(unknown);
    output::warnings(&done.warnings);
    let answer = Answer::new(Outcome::Done, &done).warnings(done.warnings);
    if !args.print || context.global.json {
        return Ok(answer.verdict(done.verdict));
    }
    // Only the files go to stdout, so that a single one can be redirected to its place.
    for file in &done.files {
        if done.files.len() > 1 {
            output::line(&format!("# {}", file.path.display()));
        }
        // `line` adds the final line break.
        output::line(file.text.strip_suffix('\n').unwrap_or(&file.text));
    }
    Ok(answer.verdict(done.verdict).aside())
}

fn remove(context: &Context, args: &RemoveArgs) -> Ended {
    let mut request = RemoveRequest::default();
    request.names = [args.names.as_slice(), &args.named].concat();
    request.kind = args.kind.map(Into::into);
    (request.all, request.dry_run) = (args.all, args.dry_run);
    let done = context.schedules(&args.root).remove(&context.cluster, &request)?;
    let answer = Answer::new(Outcome::Done, &done);
    Ok(answer.warnings(done.warnings).verdict(done.verdict))
}

async fn show(context: &Context, args: &ScheduleRoot) -> Ended {
    let report = context.schedules(args).status(&context.cluster).await;
    let (schedules, warnings) = (report.schedules, report.warnings);
    let cluster = context.config().cluster_name.to_string();
    let mut verdict = match schedules.len() {
        0 => format!(
            "cluster {cluster} has no schedule; to create one: kbo schedule install --kind cluster --at \"03:00\""
        ),
        count => format!("{} of cluster {cluster}", counted(count, "schedule")),
    };
    let failing = schedules.iter().filter(|status| !status.obstacles.is_empty()).count();
    let mut outcome = Outcome::Done;
    // The machine of an image may have the folders that this one lacks.
    if failing > 0 && args.root.is_none() {
        verdict += &format!("; {failing} cannot run: see the warnings");
        outcome = Outcome::Attention;
    }
    output::warnings(&warnings);
    if !schedules.is_empty() && !context.global.json {
        let head = [
            "NAME", "KIND", "WHEN", "BY", "NEXT RUN", "LAST RUN", "OUTCOME", "VERDICT",
        ];
        super::show::table(&head, schedules.iter().map(row), &[]);
    }
    let data = ScheduleShowOutput { cluster, schedules };
    Ok(Answer::new(outcome, &data).warnings(warnings).verdict(verdict))
}

fn row(status: &ScheduleStatus) -> Vec<String> {
    let dash = || "-".to_owned();
    let run = status.last_run.as_ref();
    let kind = match status.mode {
        None => status.kind.to_string(),
        Some(Mode::Instant) => format!("{}, instant", status.kind),
        Some(Mode::Cold) => format!("{}, cold", status.kind),
    };
    vec![
        status.name.to_string(),
        kind,
        status.when.to_string(),
        status.scheduler.to_string(),
        status.next_run.map_or_else(dash, local),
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
