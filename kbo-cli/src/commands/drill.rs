//! `kbo drill`

use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};

use kbo::drill::{Drill, DrillEvent, Drilled, Engine};
use kbo::hooks::{Job, RunKind};
use kbo::types::{Access, Dataset, HostText, Ssh, WantedSsh, clear_tcp};
use kbo::{Wanted, ssh_config, ssh_settings};

use super::{Context, Ended, Error, Outcome, show};
use crate::answer::Answer;
use crate::args::DrillArgs;
use crate::paint::Tone;
use crate::{interrupt, output, passphrases};

pub(super) async fn run(context: &Context, args: &DrillArgs) -> Ended {
    interrupt::note_no_undo();
    super::schedule::warn(context, args.schedule.as_ref());
    let job = Job::new(RunKind::Drill, &context.file).schedule(args.schedule.clone());
    let hooks = context.cluster.hooks(job);
    let mut drilled = match rehearse(context, args).await {
        Ok(drilled) => drilled,
        Err(error) => return Ok(super::hooks::failed(Some(hooks), error).await),
    };
    if !context.global.json {
        show(&drilled);
    }
    let (outcome, verdict) = (drilled.outcome(), drilled.verdict());
    let warnings = hooks.after_drill(&drilled).await.warnings;
    output::warnings(&warnings);
    drilled.warnings.extend(warnings);
    // cron sends mail about any output.
    let is_scheduled = args.schedule.is_some() && context.global.quiet && !context.global.json;
    if is_scheduled && outcome == Outcome::Done && drilled.warnings.is_empty() {
        return Ok(Answer::silent(outcome));
    }
    let answer = Answer::new(outcome, &drilled).lifted().about(Some(&drilled.id));
    Ok(answer.verdict(verdict).warnings(drilled.warnings))
}

async fn rehearse(context: &Context, args: &DrillArgs) -> Result<Drilled, Error> {
    let mut drill = Drill::default();
    let usual = &context.config().drill;
    (drill.keep, drill.image) = (args.keep, args.image.clone());
    drill.sample = args.sample || usual.sample;
    drill.on = engine(context, args.on.as_ref().unwrap_or(&usual.on))?;
    let finding = show::found(context, &args.backup, Wanted::Datasets(&[Dataset::Data]));
    let id = context.cluster.unless_interrupted(finding).await??.id;
    let (progress, task) = (&context.progress, Mutex::new(None));
    let watch = |event: DrillEvent<'_>| {
        let mut task = task.lock().unwrap_or_else(PoisonError::into_inner);
        match event {
            DrillEvent::Step { title, bytes } => {
                // The step before has to end first.
                *task = None;
                *task = Some(progress.step(title, bytes));
            }
            DrillEvent::Read(bytes) => progress.moved(id.as_str(), bytes),
            DrillEvent::Warning(text) => output::error_spans(&[(Tone::Warning, format!("warning: {text}"))]),
            _ => {}
        }
    };
    context.cluster.drill(&id, &drill, watch).await
}

/// The engine that `--on` names.
fn engine(context: &Context, on: &str) -> Result<Engine, Error> {
    let config = context.config();
    if on.contains("://") {
        if clear_tcp(on, false).is_err() {
            return Err(Error::new(
                Outcome::Usage,
                format!("--on {on}: the backup would cross the network without encryption"),
            )
            .hint("name the host instead, and kbo logs in with SSH"));
        }
        return Ok(Engine::At(on.to_owned()));
    }
    let is_meant = |name: &str, access: &Access| name == on || matches!(access, Access::Ssh(ssh) if ssh.host == on);
    let node = config
        .access
        .iter()
        .find(|(name, access)| is_meant(name.as_str(), access));
    let ssh = match node.map(|(_, access)| access) {
        _ if on == "local" => return Ok(Engine::Local),
        Some(Access::Local) => return Ok(Engine::Local),
        Some(Access::Docker { host, .. }) => return Ok(Engine::At(host.clone())),
        Some(Access::Ssh(ssh)) => (**ssh).clone(),
        None => login(context, on)?,
    };
    let mut passphrases = passphrases::asking(context.global.passphrases.as_deref());
    Ok(Engine::Ssh(Box::new(ssh_settings(&ssh, &mut passphrases)?)))
}

/// How to log in to a host that is no node: as to the nodes, or else as `~/.ssh/config` says.
fn login(context: &Context, on: &str) -> Result<Ssh, Error> {
    let wrong = |why: &dyn std::fmt::Display| {
        Error::new(Outcome::Usage, format!("--on {on}: {why}")).hint("such as local, ops@10.0.0.21, spare:2222")
    };
    let HostText { user, name, port } = on.parse().map_err(|error| wrong(&error))?;
    let home = std::env::home_dir().unwrap_or_else(|| PathBuf::from("/root"));
    let wanted = WantedSsh {
        port,
        user: user.clone(),
        ..WantedSsh::new(&name, home.join(".ssh/known_hosts"))
    };
    let mut own = wanted
        .decide(&ssh_config::read(Some(&home))?)
        .map_err(|error| wrong(&error))?;
    let of_nodes = context.config().access.values().find_map(|access| match access {
        Access::Ssh(ssh) => Some(ssh),
        _ => None,
    });
    match of_nodes {
        Some(ssh) => Ok(Ssh {
            host: own.host,
            port: own.port,
            user: user.unwrap_or_else(|| ssh.user.clone()),
            host_key_alias: own.host_key_alias,
            ..(**ssh).clone()
        }),
        None => {
            own.keys
                .extend(Some(home.join(".ssh/id_ed25519")).filter(|key| key.exists()));
            Ok(own)
        }
    }
}

fn show(drilled: &Drilled) {
    for finding in &drilled.rehearsal.findings {
        output::line(&format!("  {finding}"));
    }
    if drilled.rehearsal.operational_seconds.is_none() && drilled.kept.is_none() {
        let id = &drilled.id;
        output::error_line(&format!(
            "hint: `kbo verify {id} --deep` may name the file; `kbo drill {id} --keep` leaves the nodes' logs"
        ));
    }
    if let Some(name) = &drilled.kept {
        let (on, brokers) = (&drilled.rehearsal.on, drilled.brokers.join(","));
        output::line(&format!(
            "the containers {name}* keep running on {on}, with the brokers at {brokers}"
        ));
        output::line(&format!("  to look around: docker exec -it {name} sh"));
        output::line(&format!("  to remove them and their data: docker stop {name}"));
    }
}
