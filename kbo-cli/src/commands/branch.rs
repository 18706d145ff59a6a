//! `kbo branch` and `kbo image`

use std::ffi::OsString;
use std::fs::Permissions;
use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::time::Duration;

use kbo::branch::{Branch, BranchInfo, Branching, Imaging};
use kbo::seed::Capture;
use rustix::process::{Pid, Signal, getpgrp, kill_process};
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};

use super::drill::watcher;
use super::source::{Reading, Source};
use super::{Ended, Error, Outcome};
use crate::answer::Answer;
use crate::args::{BranchArgs, ImageArgs};
use crate::{interrupt, output};

/// The file in its state folder into which a command may write the name of its test that has failed. The packages do.
const FAILED_TEST: &str = "kbo-failed-test";
/// The exit codes after SIGHUP, SIGINT and SIGTERM.
const INTERRUPTED: [u8; 3] = [129, 130, 143];

/// Standard output gets only the address, or only what the command prints.
pub(super) async fn run(context: &Reading<'_>, args: &BranchArgs) -> Ended {
    if context.global.json && !args.command.is_empty() {
        return Err(Error::new(
            Outcome::Usage,
            "--json and a command would both write to standard output",
        )
        .hint("leave out --json"));
    }
    let (source, mut how) = (&args.source, Branching::default());
    (how.image, how.network, how.let_expire) = (source.image.clone(), args.network.clone(), source.let_expire);
    (how.keep, how.idle) = (args.keep, Duration::from_secs(args.idle));
    (how.hostname, how.port, how.publish) = (args.hostname.clone(), args.port, args.publish);
    (how.settings, how.connect_configs) = (source.set.iter().cloned().collect(), source.connect_configs);
    (how.all_users, how.with_registry) = (args.all_users, args.with_registry);
    let mut saving = Capture::of(None::<String>);
    (saving.force, saving.cancel) = (args.force, context.cancel.clone());
    args.save.iter().try_for_each(|file| saving.check(file))?;
    let watch = watcher(&context.progress, &source.backup);
    let branch = match &context.source {
        Source::Cluster(opened, backup) => opened.cluster.branch(backup, &how, watch).await?,
        Source::Seed(seed) => seed.branch(&how, watch).await?,
    };
    let info = branch.info();
    let mut verdict = format!(
        "branch {} of {} serves {}",
        info.name,
        context.name(&info.backup),
        info.served
    );
    if let Some(alias) = &info.alias {
        verdict += &format!("; containers on {} reach it at {}", alias.network, alias.address());
    }
    if let Ok(url) = branch.schema_registry_url()
        && args.command.is_empty()
    {
        verdict += &format!("; its Schema Registry is at {url}");
    }
    if !context.global.quiet {
        output::error_line(&verdict);
    }
    let Some((program, arguments)) = args.command.split_first() else {
        let warnings = info.warnings.clone();
        let info = branch.detach().await?;
        if !context.global.json {
            output::line(&info.address);
        }
        let answer = Answer::new(Outcome::Done, &info).lifted().about(Some(&info.backup));
        return Ok(answer.with("verdict", &verdict).warnings(warnings));
    };
    saving.bootstrap = vec![branch.address().to_owned()];
    let unreached = "--save reads the branch from this machine: give both --network and --hostname, or neither";
    args.save
        .iter()
        .try_for_each(|file| saving.check(file))
        .map_err(|error| error.hint(unreached))?;
    // A command that keeps no state runs without a temporary folder too.
    let state = tempfile::Builder::new()
        .prefix("kbo-state-")
        .permissions(Permissions::from_mode(0o700))
        .tempdir()
        .ok();
    let state = state.as_ref().map(tempfile::TempDir::path);
    let code = conduct(context, &branch, (program, arguments), state)
        .await
        .unwrap_or_else(|error| {
            output::error_line(&format!("kbo: cannot run {}: {error}", program.display()));
            // As in a shell.
            if error.kind() == ErrorKind::NotFound { 127 } else { 126 }
        });
    // A branch that is lost says so when it is removed.
    let rejection = branch.look().await.ok().flatten().and_then(|info| info.rejection());
    output::warnings(rejection.as_slice());
    let mut saved = Ok(());
    match &args.save {
        Some(file) if code == 0 => {
            interrupt::take_back();
            let captured = branch
                .save_with(saving, file, watcher(&context.progress, "capture"))
                .await;
            saved = captured.map(|captured| output::error_line(&super::capture::summary(&captured)));
        }
        Some(file) => output::error_line(&format!(
            "{} is not written, because the command has failed",
            file.display()
        )),
        None => {}
    }
    let stays = |info: BranchInfo| output::error_line(&format!("branch {} stays at {}", info.name, info.address));
    let ended = if (args.keep || args.keep_failed) && code != 0 && !INTERRUPTED.contains(&code) {
        let named = state.and_then(|folder| std::fs::read_to_string(folder.join(FAILED_TEST)).ok());
        let command = || Vec::from_iter(args.command.iter().map(|word| word.to_string_lossy())).join(" ");
        branch.detach_for(&named.unwrap_or_else(command)).await.map(stays)
    } else if args.keep {
        branch.detach().await.map(stays)
    } else {
        branch.remove().await
    };
    output::warnings(ended.err().map(|error| error.message).as_slice());
    saved.map(|()| Answer::silent(Outcome::Done).with_code(code))
}

/// Runs the command and passes signals on to it. Returns its exit code, or 128 and the number of the signal that has ended it.
async fn conduct(
    context: &Reading<'_>,
    branch: &Branch,
    (program, arguments): (&OsString, &[OsString]),
    state: Option<&Path>,
) -> io::Result<u8> {
    let (mut interrupts, mut terminations) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let mut hangups = (!kbo::cli::system::ignores_hangup())
        .then(|| signal(SignalKind::hangup()))
        .transpose()?;
    interrupt::leave_to_command();
    if context.cancel.is_asked() {
        return Ok(Outcome::Interrupted.exit_code());
    }
    let mut command = tokio::process::Command::new(program);
    match state {
        Some(folder) => command.env("KBO_STATE_DIR", folder),
        None => command.env_remove("KBO_STATE_DIR"),
    };
    let (endpoints, state_dir) = (&branch.info().endpoints, state.map(Path::to_string_lossy));
    let mut told = json!({ "name": branch.info().name, "endpoints": endpoints, "state_dir": state_dir });
    if let Err(error) = branch.schema_registry_url() {
        told["no_registry"] = format!("{}; {}", error.message, error.hint.unwrap_or_default()).into();
    }
    let mut child = command
        .args(arguments)
        .envs(endpoints.iter().rev().map(|one| (one.service.variable(), &one.address)))
        .env("KBO_BRANCH", told.to_string())
        .spawn()?;
    loop {
        let heard = tokio::select! {
            status = child.wait() => {
                let status = status?;
                let code = status.code().or(status.signal().map(|number| 128 + number));
                return Ok(code.and_then(|code| code.try_into().ok()).unwrap_or(1));
            }
            _ = interrupts.recv() => Signal::INT,
            _ = terminations.recv() => Signal::TERM,
            Some(()) = async { hangups.as_mut()?.recv().await } => Signal::HUP,
        };
        // A terminal sends Ctrl-C to the command too, and a second one would cut its cleanup short.
        let is_typed = || {
            std::fs::File::open("/dev/tty").is_ok_and(|terminal| rustix::termios::tcgetpgrp(terminal) == Ok(getpgrp()))
        };
        if let Some(pid) = child.id().and_then(|id| Pid::from_raw(id.cast_signed()))
            && !(heard == Signal::INT && is_typed())
        {
            let _ = kill_process(pid, heard);
        }
    }
}

pub(super) async fn image(context: &Reading<'_>, args: &ImageArgs) -> Ended {
    let (source, mut how) = (&args.source, Imaging::new(&args.tag));
    (how.image, how.let_expire) = (source.image.clone(), source.let_expire);
    (how.settings, how.connect_configs) = (source.set.iter().cloned().collect(), source.connect_configs);
    let watch = watcher(&context.progress, &source.backup);
    let image = match &context.source {
        Source::Cluster(opened, backup) => opened.cluster.image(backup, &how, watch).await?,
        Source::Seed(seed) => seed.image(&how, watch).await?,
    };
    let verdict = format!(
        "image {} of {} serves {}",
        image.tag,
        context.name(&image.id),
        image.served
    );
    let answer = Answer::new(Outcome::Done, &image).lifted().about(Some(&image.id));
    Ok(answer.verdict(verdict).warnings(image.warnings))
}
