//! `kbo ssh-setup`: confirms host keys, installs the key on every node, and proves that it logs in.

mod passwords;
mod targets;

use std::path::{Path, PathBuf};

use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_transport::ssh::SshSettings;
use kbo_transport::ssh::setup::{self, HostKey, NoLogin, PublicKey};
use serde::Serialize;

use super::{Ended, Error, Outcome};
use crate::answer::Answer;
use crate::args::{Global, SshSetupArgs};
use crate::{output, terminal};
use passwords::Passwords;
pub(super) use targets::named;
use targets::{Target, targets};

#[derive(Serialize)]
struct SshSetupOutput<'a> {
    keys: &'a [KeyReport],
    hosts: &'a [HostReport],
}

#[derive(Serialize)]
struct KeyReport {
    path: PathBuf,
    /// Whether the key was created, or would be in a dry run.
    made: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    fingerprint: Option<String>,
}

/// The result for one host.
#[derive(Serialize)]
struct HostReport {
    host: String,
    port: u16,
    user: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    host_key: Option<String>,
    /// One of `known`, `added`, `would_add`, `refused`, or `unseen` if the host was not reached.
    host_key_state: &'static str,
    /// One of `works`, `installed`, `would_install` or `failed`.
    login: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    hint: Option<String>,
    #[serde(skip)]
    refused: bool,
}

pub(super) async fn run(args: &SshSetupArgs, global: &Global) -> Ended {
    let targets = targets(args, global)?;
    terminal::interruptible(set_up(args, global, targets)).await
}

async fn set_up(args: &SshSetupArgs, global: &Global, targets: Vec<Target>) -> Ended {
    let mut passwords = Passwords::new(args)?;
    if let Some(file) = &args.known_hosts {
        kbo_archive::regular::open_given(file).map_err(|error| {
            Error::new(
                Outcome::Usage,
                format!("--known-hosts: cannot read {}: {error}", file.display()),
            )
        })?;
    }
    let mut keys: Vec<(KeyReport, Option<PublicKey>)> = vec![];
    let mut hosts: Vec<HostReport> = vec![];
    for target in &targets {
        let mut report = HostReport {
            host: target.settings.host.clone(),
            port: target.settings.port,
            user: target.settings.user.clone(),
            host_key: None,
            host_key_state: "unseen",
            login: "failed",
            error: None,
            hint: None,
            refused: false,
        };
        // A dry run does not log in to the jump host, so the hosts behind it cannot be examined.
        let is_hidden = target.settings.jump.as_ref().is_some_and(|jump| {
            let is_it = |seen: &&HostReport| (&seen.host, seen.port, &seen.user) == (&jump.host, jump.port, &jump.user);
            hosts
                .iter()
                .find(is_it)
                .is_some_and(|seen| seen.login == "would_install")
        });
        if is_hidden {
            report.login = "would_install";
            hosts.push(report);
            continue;
        }
        let step = match judge_host(args, target, &mut report).await {
            Ok(()) => log_in(args, target, &mut report, &mut keys, &mut passwords).await,
            Err(step) => Err(step),
        };
        match step {
            Ok(()) => {}
            Err(Failure::Host(error)) => {
                if error.kind == NodeErrorKind::Refused && report.host_key_state == "unseen" {
                    report.host_key_state = "refused";
                }
                report.refused = error.kind == NodeErrorKind::Refused && report.host_key_state == "refused";
                report.error = Some(error.message);
                report.hint = error.hint;
            }
            Err(Failure::Fatal(error)) => return Err(error),
        }
        print_failure(global, &report);
        hosts.push(report);
    }
    let keys: Vec<KeyReport> = keys.into_iter().map(|(key, _)| key).collect();
    Ok(answer(args, global, &keys, &hosts))
}

/// Why a host was not completed: an error of the host, or one that ends the command.
enum Failure {
    Host(NodeError),
    Fatal(Error),
}

impl From<NodeError> for Failure {
    fn from(error: NodeError) -> Self {
        Failure::Host(error)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Failure::Fatal(error)
    }
}

/// Checks the identity of a host by its host key.
async fn judge_host(args: &SshSetupArgs, target: &Target, report: &mut HostReport) -> Result<(), Failure> {
    let settings = target.settings.clone();
    let vouchers = args.known_hosts.clone();
    let key = terminal::blocking({
        let (settings, vouchers) = (settings.clone(), vouchers.clone());
        move || setup::look(&settings, vouchers.as_deref())
    })
    .await??;
    report.host_key = Some(format!("{} {}", key.key_type, key.fingerprint));
    // If a file is given, only that file counts, even for known hosts.
    if key.known && vouchers.is_none() {
        report.host_key_state = "known";
        return Ok(());
    }
    if !is_trusted(args, &settings, &key, vouchers.as_deref()).await? {
        let text = format!("{}: the host key was not accepted; nothing was sent", report.host);
        return Err(NodeError::new(NodeErrorKind::Refused, text)
            .hint("compare the fingerprint with the output of `ssh-keygen -lf` for /etc/ssh/ssh_host_*_key.pub on the host")
            .into());
    }
    if key.known {
        report.host_key_state = "known";
        return Ok(());
    }
    if args.dry_run {
        report.host_key_state = "would_add";
        return Ok(());
    }
    setup::trust(&settings, &key)?;
    report.host_key_state = "added";
    Ok(())
}

/// Decides by the given file, or asks the operator.
async fn is_trusted(
    args: &SshSetupArgs,
    settings: &SshSettings,
    key: &HostKey,
    vouchers: Option<&Path>,
) -> Result<bool, Failure> {
    let shown = format!(
        "{} port {} shows the host key {} {}",
        settings.host, settings.port, key.key_type, key.fingerprint
    );
    if let Some(file) = vouchers {
        if setup::is_vouched_for(settings, key, file)? {
            return Ok(true);
        }
        let text = format!("{shown}, which is not in {}; nothing was sent", file.display());
        return Err(NodeError::new(NodeErrorKind::Refused, text)
            .hint("verify it on the host itself, and add it to that file")
            .into());
    }
    if args.dry_run {
        return Ok(true);
    }
    if output::has_terminal() {
        let file = settings.known_hosts.display();
        output::error_line(&format!("{shown}; {file} has no key for this host."));
    }
    match terminal::confirm("Trust this host key?".to_owned()).await? {
        Some(yes) => Ok(yes),
        None => {
            let text = format!("{shown}, which is unknown, and there is no terminal to ask on; nothing was sent");
            Err(NodeError::new(NodeErrorKind::Refused, text)
                .hint("pass the trusted host keys with --known-hosts FILE")
                .into())
        }
    }
}

/// Tries to log in with the key. If that fails, installs the key and tries again.
async fn log_in(
    args: &SshSetupArgs,
    target: &Target,
    report: &mut HostReport,
    keys: &mut Vec<(KeyReport, Option<PublicKey>)>,
    passwords: &mut Passwords,
) -> Result<(), Failure> {
    let settings = target.settings.clone();
    let key = key(args, target, keys)?;
    if report.host_key_state == "would_add" {
        report.login = "would_install";
        return Ok(());
    }
    if key.is_some() || !args.dry_run {
        let proof = {
            let settings = settings.clone();
            terminal::blocking(move || setup::prove(&settings)).await?
        };
        match proof {
            Ok(()) => {
                report.login = "works";
                return Ok(());
            }
            Err(NoLogin::NotAccepted(_)) => {}
            Err(NoLogin::Failed(error)) => return Err(error.into()),
        }
    }
    if args.dry_run {
        report.login = "would_install";
        return Ok(());
    }
    let Some(key) = key else { return Ok(()) };
    let added = passwords.put_there(&settings, &key).await?;
    // On a new connection and with the key alone, since its presence in the file proves nothing.
    let proof = terminal::blocking(move || setup::prove(&settings)).await?;
    proof.map_err(|no| {
        let state = if added { "was added to" } else { "is in" };
        let text = format!("the key {state} ~/.ssh/authorized_keys, but login still fails: {}", NodeError::from(no).message);
        NodeError::new(NodeErrorKind::Io, text).hint(
            "check AuthorizedKeysFile in sshd's configuration; the home directory, .ssh and the file must belong to the user and be writable by nobody else",
        )
    })?;
    report.login = "installed";
    Ok(())
}

/// The public key of the target, created if missing.
fn key(
    args: &SshSetupArgs,
    target: &Target,
    keys: &mut Vec<(KeyReport, Option<PublicKey>)>,
) -> Result<Option<PublicKey>, NodeError> {
    if let Some((_, known)) = keys.iter().find(|(report, _)| report.path == target.key) {
        return Ok(known.clone());
    }
    let made = !setup::is_there(&target.key);
    let key = match (made, args.dry_run) {
        (true, true) => None,
        (true, false) => Some(setup::make(&target.key, "kbo")?),
        (false, _) => Some(setup::public_half(&target.key)?),
    };
    let report = KeyReport {
        path: target.key.clone(),
        made,
        fingerprint: key.as_ref().map(|key| key.fingerprint.clone()),
    };
    keys.push((report, key.clone()));
    Ok(key)
}

fn print_failure(global: &Global, report: &HostReport) {
    if let Some(error) = &report.error {
        output::error_line(&format!("failed: {error}"));
        if let Some(hint) = report.hint.as_ref().filter(|_| !global.quiet) {
            output::error_line(&format!("hint: {hint}"));
        }
    }
}

fn answer(args: &SshSetupArgs, global: &Global, keys: &[KeyReport], hosts: &[HostReport]) -> Answer {
    let failed = hosts.iter().filter(|host| host.error.is_some()).count();
    let untouched = keys.iter().all(|key| !key.made) && hosts.iter().all(|host| host.refused);
    let outcome = match failed {
        0 => Outcome::Done,
        _ if untouched => Outcome::Refused,
        _ => Outcome::Failed,
    };
    let changed = |host: &&HostReport| host.login == "installed" || host.host_key_state == "added";
    let verdict = match (failed, args.dry_run) {
        (0, true) => "dry run; nothing was changed".to_owned(),
        (0, false) => match hosts.iter().filter(changed).count() {
            0 => format!("{0} of {0} logins work; nothing to do", hosts.len()),
            _ => format!("{0} of {0} logins work", hosts.len()),
        },
        (failed, _) if hosts.iter().any(|host| changed(&host)) => format!(
            "{failed} of {} hosts failed, see above; completed changes are kept",
            hosts.len()
        ),
        (failed, _) => format!("{failed} of {} hosts failed, see above", hosts.len()),
    };
    let answer = Answer::new(outcome, &SshSetupOutput { keys, hosts }).verdict(verdict);
    if global.json {
        return answer;
    }
    for key in keys {
        let what = match (key.made, args.dry_run) {
            (true, true) => "would be created",
            (true, false) => "created",
            (false, _) => "exists",
        };
        let fingerprint = key.fingerprint.as_deref().unwrap_or_default();
        output::line(format!("key {}: {what} {fingerprint}", key.path.display()).trim_end());
    }
    let head = ["HOST", "USER", "HOST KEY", "LOGIN"].map(str::to_owned).to_vec();
    let rows = hosts.iter().map(|host| {
        vec![
            format!("{}:{}", host.host, host.port),
            host.user.clone(),
            host.host_key_state.to_owned(),
            host.login.to_owned(),
        ]
    });
    output::table(&std::iter::once(head).chain(rows).collect::<Vec<_>>(), &[]);
    answer
}
