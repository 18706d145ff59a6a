//! `kbo init`

use std::path::Path;

use kbo::cli::init::{Hosts, Init, Operator, Source};
use kbo::cli::text::counted;
use kbo::discovery::Choice;
use kbo::{Cancel, Secret, config};

use super::{Context, Ended, Error, Outcome, check};
use crate::answer::Answer;
use crate::args::{Global, InitArgs};
use crate::progress::Progress;
use crate::{logging, open, output, passphrases, terminal};

pub(super) async fn run(args: &InitArgs, global: &Global) -> Ended {
    logging::start(global.verbose, global.quiet, None)?;
    let mut init = Init::default();
    if !args.dry_run {
        kbo::cli::files::output::refuse_existing(&args.out, args.force)?;
        (init.out, init.force) = (Some(args.out.clone()), args.force);
    }
    (init.name, init.cluster, init.cold) = (args.name.clone(), args.cluster.clone(), args.cold.clone());
    (init.known_hosts, init.engine_socket) = (args.known_hosts.clone(), args.engine_socket.clone());
    init.with_data.clone_from(&global.with_data);
    let dialogue = Dialogue { args, global };
    let Some(place) = &args.from else {
        return terminal::interruptible(dialogue.survey(init)).await;
    };
    if !init.with_data.is_empty() {
        let hint = "leave out --with-data: the repository says which data its backups have";
        return Err(Error::new(Outcome::Usage, "--with-data cannot be used with --from").hint(hint));
    }
    let report = terminal::interruptible(init.recover(place, args.password_file.clone(), &dialogue)).await?;
    let answer = dialogue.answer(Outcome::Done, &report, &report.toml);
    Ok(answer.verdict(report.verdict))
}

/// Asks for what the options leave open, and prints.
struct Dialogue<'a> {
    args: &'a InitArgs,
    global: &'a Global,
}

impl Dialogue<'_> {
    /// Writes the kbo.toml of the nodes, and runs `kbo check` with it.
    async fn survey(&self, mut init: Init) -> Ended {
        let source = self.source(&mut init).await?;
        let report = init.survey(source, self).await?;
        let (out, nodes) = (self.args.out.display(), counted(report.nodes.len(), "node"));
        let answer = |outcome| {
            self.answer(outcome, &report, &report.toml)
                .warnings(report.warnings.clone())
        };
        if self.args.dry_run {
            return Ok(match &report.invalid {
                Some(why) => answer(Outcome::Failed).verdict(why),
                None => answer(Outcome::Done).verdict(format!("{nodes} found; dry run, nothing was written")),
            });
        }
        self.notice(&format!("{out} written, {nodes}; kbo check:"));
        let context = context(&self.args.out, self.global).await?;
        let checked = check::report(&context).await?;
        if !self.global.json {
            return Ok(check::print(&context, &checked));
        }
        let answer = answer(checked.outcome).with("check", &checked);
        Ok(answer.verdict(format!("{out} written; see the result of `kbo check`")))
    }

    /// The hosts or the engine that the options name. Without any, it is what other commands would work on without a kbo.toml.
    async fn source(&self, init: &mut Init) -> Result<Source, Error> {
        let Self { args, global } = self;
        let mut hosts = Hosts::default();
        (hosts.names, hosts.user, hosts.port) = (args.hosts.clone(), args.user.clone(), args.port);
        (hosts.key, hosts.jump, hosts.r#become) = (args.key.clone(), args.jump.clone(), args.r#become);
        if args.hosts.is_empty() && args.docker.is_none() {
            if let Some(found) = kbo::cli::discovery::find(&global.containers().unwrap_or(Choice::Here)).await? {
                return Ok(Source::Found(Box::new(found)));
            }
            let answer = self.ask("Hosts of the nodes, separated by spaces: ").await?;
            let names = answer.iter().flat_map(|answer| answer.split([' ', ',']));
            hosts.names = names.filter(|host| !host.is_empty()).map(str::to_owned).collect();
            if hosts.names.is_empty() {
                return Err(Error::new(Outcome::Usage, "no hosts given")
                    .hint("use --host HOST for each node, or --docker if the nodes are containers of one engine"));
            }
            if hosts.user.is_none() {
                let answer = self.ask("User to log in as [root, or from ~/.ssh/config]: ").await?;
                hosts.user = answer.filter(|user| !user.is_empty());
            }
        } else if global.containers().is_some() {
            let text = "--compose, --container and --namespace cannot be used with --host or --docker";
            let hint = "leave out --host and --docker; DOCKER_HOST selects another engine";
            return Err(Error::new(Outcome::Usage, text).hint(hint));
        }
        for (value, question, default) in [
            (&mut init.name, "Name of the cluster", "kafka"),
            (&mut init.cold, "Directory for backups on this machine", "/backup/cold"),
        ] {
            if value.is_none() && output::has_terminal() && !args.yes {
                let answer = terminal::ask(format!("{question} [{default}]: ")).await?;
                *value = answer.filter(|text| !text.is_empty()).or(Some(default.to_owned()));
            }
        }
        Ok(match &args.docker {
            Some(engine) => Source::Engine(engine.clone()),
            None => Source::Hosts(hosts, passphrases::asking(global.passphrases.as_deref())),
        })
    }

    /// Returns `None` with --yes, or without a terminal.
    async fn ask(&self, question: &str) -> Result<Option<String>, Error> {
        if self.args.yes {
            return Ok(None);
        }
        terminal::ask(question.to_owned()).await
    }

    /// A dry run prints the kbo.toml, so its verdict goes to stderr.
    fn answer(&self, outcome: Outcome, report: &impl serde::Serialize, toml: &str) -> Answer {
        if self.args.dry_run && !self.global.json {
            output::line(toml.trim_end());
        }
        let answer = Answer::new(outcome, report).with("file", &self.args.out.display().to_string());
        let answer = answer.with("written", &!self.args.dry_run);
        if self.args.dry_run { answer.aside() } else { answer }
    }
}

impl Operator for Dialogue<'_> {
    async fn cluster(&self, question: String) -> Result<Option<String>, Error> {
        self.ask(&question).await
    }

    async fn password(&self) -> Result<Option<Secret>, Error> {
        terminal::password("Password of the repository: ".to_owned()).await
    }

    fn notice(&self, line: &str) {
        if !self.global.quiet {
            output::error_line(line);
        }
    }

    fn failure(&self, error: &Error) {
        output::error_line(&format!("failed: {error}"));
        if let Some(hint) = &error.hint {
            output::error_line(&format!("  hint: {hint}"));
        }
    }
}

/// Opens the new configuration for `kbo check`.
async fn context(file: &Path, global: &Global) -> Result<Context, Error> {
    let (config, file) = config::load(Some(file))?;
    let progress = Progress::new(global.progress, global.quiet);
    Ok(Context {
        cluster: open::kbo(config, global, &progress, Cancel::default()).open().await?,
        file,
        global: global.clone(),
        progress,
    })
}
