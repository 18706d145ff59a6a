//! `kbo ssh-setup`

use std::path::Path;

use kbo::cli::ssh_setup::{HostReport, Hosts, Operator, SetupReport, SshSetup, hosts_of};
use kbo::{Secret, config};
use serde_json::json;

use super::{Ended, Error, Outcome};
use crate::answer::Answer;
use crate::args::{Global, SshSetupArgs};
use crate::{logging, output, passphrases, terminal};

pub(super) async fn run(args: &SshSetupArgs, global: &Global) -> Ended {
    if global.containers().is_some() {
        let text = "the containers of --compose, --container and --namespace need no SSH login";
        return Err(Error::new(Outcome::Usage, text));
    }
    let hosts = if args.hosts.is_empty() {
        let (config, file) = config::load(global.config.as_deref())
            .map_err(|error| error.hint("without a kbo.toml, give the hosts with --host USER@HOST"))?;
        logging::start(global.verbose, global.quiet, config.log_file.as_deref())?;
        hosts_of(&config, &file, &args.nodes)?
    } else {
        logging::start(global.verbose, global.quiet, None)?;
        let mut hosts = Hosts::default();
        (hosts.names, hosts.user, hosts.jump) = (args.hosts.clone(), args.user.clone(), args.jump.clone());
        hosts.resolve()?
    };
    let mut request = SshSetup::default();
    (request.key, request.known_hosts) = (args.key.clone(), args.known_hosts.clone());
    (request.password_file, request.dry_run) = (args.password_file.clone(), args.dry_run);
    let plan = request.plan(hosts, passphrases::asking(global.passphrases.as_deref()))?;
    let report = terminal::interruptible(plan.apply(&Terminal(global))).await?;
    if !global.json {
        show(&report, args.dry_run);
    }
    Ok(Answer::new(report.outcome, &report).verdict(report.verdict))
}

struct Terminal<'a>(&'a Global);

impl Operator for Terminal<'_> {
    async fn trusts(&self, key: &str, known_hosts: &Path) -> Result<Option<bool>, Error> {
        if output::has_terminal() {
            output::error_line(&format!("{key}; {} has no key for this host.", known_hosts.display()));
        }
        terminal::confirm("Trust this host key?".to_owned()).await
    }

    async fn password(&self, user: &str, host: &str, again: bool) -> Result<Option<Secret>, Error> {
        if again && output::has_terminal() {
            output::error_line(&format!("{host} did not accept the password of {user}."));
        }
        let question = format!("Password of {user} on {host} (not stored; Enter skips this host): ");
        terminal::password(question).await
    }

    fn host_done(&self, host: &HostReport) {
        if let Some(error) = &host.error {
            output::error_line(&format!("failed: {error}"));
        }
        if let Some(hint) = host.hint.as_ref().filter(|_| !self.0.quiet) {
            output::error_line(&format!("  hint: {hint}"));
        }
    }
}

fn show(report: &SetupReport, dry_run: bool) {
    for key in &report.keys {
        let what = match (key.made, dry_run) {
            (true, true) => "would be created",
            (true, false) => "created",
            (false, _) => "exists",
        };
        let fingerprint = key.fingerprint.as_deref().unwrap_or_default();
        output::line(format!("key {}: {what} {fingerprint}", key.path.display()).trim_end());
    }
    // The table names the states as --json does.
    let word = |state: serde_json::Value| state.as_str().unwrap_or_default().to_owned();
    let mut rows = vec![["HOST", "USER", "HOST KEY", "LOGIN"].map(str::to_owned).to_vec()];
    for host in &report.hosts {
        let address = format!("{}:{}", host.host, host.port);
        let (key, login) = (word(json!(host.host_key_state)), word(json!(host.login)));
        rows.push(vec![address, host.user.clone(), key, login]);
    }
    output::table(&rows, &[]);
}
