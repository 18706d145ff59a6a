//! `kbo init`: examines the nodes and writes a kbo.toml.

mod from;

use std::path::{Path, PathBuf};

use kbo::discovery::clusters::{self, Cluster};
use kbo::discovery::{self, Choice, DiscoveredNode, Drafting, LOCAL_ENGINE, Site};
use kbo::draft::DraftAccess;
use kbo::{Cancel, config, ssh_config, ssh_settings};
use kbo_core::config::{Ssh, WantedSsh, clear_tcp};
use kbo_core::ids::ClusterName;
use kbo_core::ports::node::NodeError;
use kbo_transport::ssh::SshSettings;
use kbo_transport::survey::{self, Ignored, Survey};
use serde::Serialize;

use super::ssh_setup::named;
use super::{Context, Ended, Error, Outcome, check};
use crate::answer::Answer;
use crate::args::{Global, InitArgs};
use crate::progress::Progress;
use crate::{logging, open, output, passphrases, terminal, written};

const SOCKET: &str = "/var/run/docker.sock";

/// Where to look for containers.
enum Place {
    Ssh(Box<Reached>),
    Engine(String),
}

/// A host, and its settings for kbo.toml.
struct Reached {
    ssh: Ssh,
    settings: SshSettings,
    /// The private key, unless `~/.ssh/config` provides it.
    key: Option<PathBuf>,
}

impl Place {
    fn site(&self) -> Site {
        let Reached { ssh, key, .. } = match self {
            Place::Ssh(reached) => &**reached,
            Place::Engine(host) => return Site::Engine(host.clone()),
        };
        let mut access = DraftAccess::default();
        access.user = Some(ssh.user.clone());
        access.port = (ssh.port != 22).then_some(ssh.port);
        access.key = key
            .clone()
            .map(|key| std::path::absolute(&key).unwrap_or(key).display().to_string());
        access.jump = ssh.jump_text();
        access.r#become = ssh.r#become.then_some(true);
        // By its name in ~/.ssh/config, which may have settings that kbo.toml cannot express.
        Site::Ssh(ssh.named.clone(), access)
    }
}

#[derive(Serialize)]
struct InitOutput<'a> {
    file: String,
    written: bool,
    toml: &'a str,
    nodes: &'a [DiscoveredNode],
    ignored: &'a [IgnoredAt],
    #[serde(skip_serializing_if = "Option::is_none")]
    check: Option<serde_json::Value>,
}

/// A container that was left out, with its host.
#[derive(Serialize)]
struct IgnoredAt {
    host: String,
    #[serde(flatten)]
    container: Container,
}

#[derive(Serialize)]
struct Container {
    container: String,
    image: String,
    why: String,
}

pub(super) async fn run(args: &InitArgs, global: &Global) -> Ended {
    logging::start(global.verbose, global.quiet, None)?;
    if !args.dry_run {
        written::refuse_existing(&args.out, args.force)?;
    }
    match &args.from {
        Some(repository) => terminal::interruptible(from::run(repository, args, global)).await,
        None => terminal::interruptible(initialise(args, global)).await,
    }
}

/// Surveys the hosts or the engine that the options name. Without any, it is what other commands would work on without a kbo.toml.
async fn surveyed(args: &InitArgs, global: &Global) -> Result<(Vec<(Site, Survey)>, Drafting), Error> {
    let found = match (global.containers(), args.hosts.is_empty() && args.docker.is_none()) {
        (chosen, true) => discovery::find(&chosen.unwrap_or(Choice::Here)).await?,
        (None, false) => None,
        (Some(_), false) => {
            return Err(Error::new(
                Outcome::Usage,
                "--compose and --container cannot be used with --host or --docker",
            )
            .hint("leave out --host and --docker; DOCKER_HOST selects another engine"));
        }
    };
    let (surveys, mut drafting) = match found {
        Some(found) => (found.surveys, found.drafting),
        None => {
            let (places, drafting) = wanted(args, global).await?;
            (look(args, places).await?, drafting)
        }
    };
    drafting.name = args.name.clone().or(drafting.name);
    drafting.cold = args.cold.clone().or(drafting.cold);
    drafting.engine_socket = args.engine_socket.clone().or(drafting.engine_socket);
    drafting.known_hosts.clone_from(&args.known_hosts);
    Ok((surveys, drafting))
}

async fn initialise(args: &InitArgs, global: &Global) -> Ended {
    let (mut surveys, mut wanted) = surveyed(args, global).await?;
    let mut warnings: Vec<String> = (surveys.iter())
        .filter(|(_, survey)| survey.nodes.is_empty())
        .map(|(place, _)| format!("{}: no Kafka container", place.shown()))
        .collect();
    let found = clusters::clusters(&surveys.iter().map(|(_, survey)| survey).collect::<Vec<_>>());
    if let Some(cluster) = meant(args, &found).await? {
        clusters::keep(cluster, &mut surveys);
        // Two clusters with the same name would be mistaken for each other.
        if found.len() > 1 && wanted.name.is_none() {
            let project = cluster.project().filter(|name| name.parse::<ClusterName>().is_ok());
            wanted.name = project.map(str::to_owned);
        }
    }
    let mut ignored = vec![];
    for (place, survey) in &surveys {
        let left_out = survey.ignored.iter().cloned();
        ignored.extend(left_out.map(|Ignored { container, image, why }| IgnoredAt {
            host: place.shown(),
            container: Container { container, image, why },
        }));
    }
    for left in &ignored {
        let Container { container, image, why } = &left.container;
        print_unless_quiet(global, &format!("{}: left out {container} ({image}): {why}", left.host));
    }
    let drafted = wanted.draft(&surveys)?;
    warnings.extend(drafted.warnings.iter().cloned());
    for warning in &warnings {
        print_unless_quiet(global, &format!("warning: {warning}"));
    }
    let unloadable = config::parse(&drafted.toml)
        .err()
        .map(|error| format!("the generated kbo.toml is not valid: {error}"));
    if let Some(why) = unloadable.as_ref().filter(|_| !args.dry_run) {
        return Err(Error::new(Outcome::Failed, why.clone())
            .hint("see the containers above; --dry-run --json shows all that was found. Nothing was written"));
    }
    let mut document = InitOutput {
        file: args.out.display().to_string(),
        written: false,
        toml: &drafted.toml,
        nodes: &drafted.found,
        ignored: &ignored,
        check: None,
    };
    if args.dry_run {
        if !global.json {
            output::line(drafted.toml.trim_end());
        }
        let (outcome, verdict) = match unloadable {
            Some(why) => (Outcome::Failed, why),
            None => (
                Outcome::Done,
                format!("{} nodes found; dry run, nothing was written", drafted.found.len()),
            ),
        };
        let answer = Answer::new(outcome, &document).warnings(warnings);
        return Ok(answer.verdict(verdict).aside());
    }
    written::to(&args.out, &drafted.toml, args.force)?;
    document.written = true;
    print_unless_quiet(
        global,
        &format!(
            "{} written, {} nodes; kbo check:",
            args.out.display(),
            drafted.found.len()
        ),
    );
    let context = context(&args.out, global).await?;
    let checked = check::examine(&context).await?;
    if !global.json {
        return Ok(checked.shown(&context));
    }
    document.check = serde_json::to_value(checked.document()).ok();
    let answer = Answer::new(checked.outcome, &document).warnings(warnings);
    Ok(answer.verdict(format!("{} written; see the result of `kbo check`", args.out.display())))
}

/// Selects the cluster for the file, with a prompt if necessary.
async fn meant<'a>(args: &InitArgs, found: &'a [Cluster]) -> Result<Option<&'a Cluster>, Error> {
    if found.len() > 1 && args.cluster.is_none() && output::has_terminal() && !args.yes {
        let answer = terminal::ask(clusters::question(found)).await?.unwrap_or_default();
        return clusters::answered(found, answer.trim());
    }
    clusters::choose(found, args.cluster.as_deref())
}

fn print_unless_quiet(global: &Global, line: &str) {
    if !global.quiet {
        output::error_line(line);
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

/// Collects the options. If there is a terminal, missing ones are asked for.
async fn wanted(args: &InitArgs, global: &Global) -> Result<(Vec<Place>, Drafting), Error> {
    let asks = output::has_terminal() && !args.yes;
    let ask = async |question: &str, default: &str| -> Result<String, Error> {
        let answer = terminal::ask(format!("{question} [{default}]: ")).await?;
        Ok(answer
            .filter(|text| !text.is_empty())
            .unwrap_or_else(|| default.to_owned()))
    };
    let mut hosts = args.hosts.clone();
    let mut user = args.user.clone();
    if hosts.is_empty() && args.docker.is_none() {
        if asks {
            let question = "Hosts of the nodes, separated by spaces: ".to_owned();
            let answer = terminal::ask(question).await?.unwrap_or_default();
            hosts = answer
                .split([' ', ','])
                .filter(|host| !host.is_empty())
                .map(str::to_owned)
                .collect();
        }
        if hosts.is_empty() {
            return Err(Error::new(Outcome::Usage, "no hosts given")
                .hint("use --host HOST for each node, or --docker if the nodes are containers of one engine"));
        }
        if user.is_none() && asks {
            let question = "User to log in as [root, or from ~/.ssh/config]: ".to_owned();
            user = terminal::ask(question).await?.filter(|user| !user.is_empty());
        }
    }
    let mut drafting = Drafting::default();
    if asks && args.name.is_none() {
        drafting.name = Some(ask("Name of the cluster", "kafka").await?);
    }
    if asks && args.cold.is_none() {
        drafting.cold = Some(ask("Directory for backups on this machine", "/backup/cold").await?);
    }
    let places = match &args.docker {
        Some(engine) => {
            let of_shell = std::env::var("DOCKER_HOST")
                .ok()
                .filter(|host| host.starts_with("unix://"));
            let engine = engine.clone().or(of_shell).unwrap_or_else(|| LOCAL_ENGINE.to_owned());
            // Checked before the engine is queried, because its answers contain passwords.
            clear_tcp(&engine, false).map_err(|error| Error::new(Outcome::Usage, error.to_string()))?;
            vec![Place::Engine(engine)]
        }
        None => ssh_places(args, global, &hosts, user.as_deref())?,
    };
    Ok((places, drafting))
}

fn ssh_places(args: &InitArgs, global: &Global, hosts: &[String], user: Option<&str>) -> Result<Vec<Place>, Error> {
    let home = std::env::home_dir().unwrap_or_else(|| PathBuf::from("/root"));
    let ssh_config = ssh_config::read(Some(&home))?;
    let usual_key = Some(home.join(".ssh/id_ed25519")).filter(|key| key.exists());
    let asked = WantedSsh {
        user: user.map(str::to_owned),
        port: args.port,
        key: args.key.clone(),
        known_hosts: args.known_hosts.clone(),
        jump: args.jump.clone(),
        r#become: args.r#become,
        retries: 1,
        ..WantedSsh::new("", home.join(".ssh/known_hosts"))
    };
    let mut passphrases = passphrases::asking(global.passphrases.as_deref());
    let mut places = vec![];
    for text in hosts {
        let mut ssh = named(text, &asked, &ssh_config)?;
        let mut key = args.key.clone();
        if ssh.keys.is_empty() {
            key.clone_from(&usual_key);
            ssh.identities_only = key.is_some();
            let mut hop = Some(&mut ssh);
            while let Some(host) = hop {
                host.keys.extend(usual_key.clone());
                hop = host.jump.as_deref_mut();
            }
        }
        let settings = ssh_settings(&ssh, &mut passphrases)?;
        places.push(Place::Ssh(Box::new(Reached { ssh, settings, key })));
    }
    Ok(places)
}

/// Examines all hosts at once. If one fails, nothing is written, since the result could be half a cluster.
async fn look(args: &InitArgs, places: Vec<Place>) -> Result<Vec<(Site, Survey)>, Error> {
    let socket = args.engine_socket.clone().unwrap_or_else(|| SOCKET.to_owned());
    let engine = format!("unix://{}", socket.strip_prefix("unix://").unwrap_or(&socket));
    let looking: Vec<_> = places
        .into_iter()
        .map(|place| {
            let engine = engine.clone();
            tokio::spawn(async move {
                let survey = match &place {
                    Place::Ssh(reached) => survey::over_ssh(reached.settings.clone(), &engine).await,
                    Place::Engine(host) => survey::of_engine(host).await,
                };
                (place.site(), survey)
            })
        })
        .collect();
    let mut surveys = vec![];
    let mut failures: Vec<NodeError> = vec![];
    for looked in looking {
        let (place, survey) = looked
            .await
            .map_err(|error| Error::new(Outcome::Failed, format!("a task died: {error}")))?;
        match survey {
            Ok(survey) => surveys.push((place, survey)),
            Err(mut error) => {
                let place = place.shown();
                if !error.message.contains(&place) {
                    error.message = format!("{place}: {}", error.message);
                }
                output::error_line(&format!("failed: {}", error.message));
                if let Some(hint) = &error.hint {
                    output::error_line(&format!("hint: {hint}"));
                }
                failures.push(error);
            }
        }
    }
    let hint = match args.docker {
        Some(_) => "select another engine with --docker ENGINE",
        None => {
            "set up logins with `kbo ssh-setup`, select another engine with --engine-socket, and leave out hosts that are not nodes"
        }
    };
    match failures.first() {
        None => Ok(surveys),
        Some(first) => {
            let more = failures.len() - 1;
            let more = if more > 0 {
                format!("; and {more} more, see above")
            } else {
                String::new()
            };
            let text = format!(
                "not every host or engine could be examined, and nothing was written: {}{more}",
                first.message
            );
            Err(Error::new(Outcome::Failed, text).hint(hint))
        }
    }
}
