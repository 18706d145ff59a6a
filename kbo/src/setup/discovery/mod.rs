//! Works out a configuration from the containers of an engine, or the pods of a namespace: for `kbo init`, and for commands that have no kbo.toml.
//! [`Kafka`](crate::Kafka) does this for you.

pub(crate) mod clusters;
mod dependencies;
mod draft;
mod enclosing;
mod engine;
mod left_out;
mod marks;
mod namespace;
mod origin;
mod own;
mod stack;

use std::path::{Path, PathBuf};
use std::sync::Once;
use std::time::Duration;

pub(crate) use dependencies::compose_hooks;
pub(crate) use draft::{DiscoveredCompanion, DiscoveredNode, Drafting, Site, absolute};
pub(crate) use enclosing::enclosing_project;
use engine::Engine;
pub(crate) use engine::{addresses as engines, named as named_engine};
use futures_util::future::join_all;
use jiff::Timestamp;
use kbo_core::config::{Access, Config};
use kbo_core::inventory::Node;
use kbo_core::ports::node::{ContainerState, KafkaAnswer, KafkaQuestion, NodeError, NodeErrorKind};
use kbo_core::text::quoted;
use kbo_transport::survey::{STARTING, Survey, podman_hint};
pub(crate) use left_out::left_out;
pub use namespace::Pods;
use origin::Origin;
pub(crate) use origin::expand_services;
pub(crate) use stack::Search;
use tokio::time::timeout;

use super::config;
use crate::{Cluster, Error, Event, Outcome};

/// Docker's usual address.
pub(crate) const LOCAL_ENGINE: &str = "unix:///var/run/docker.sock";

/// Time limit for a look at the engine that the command can do without.
const GLANCE: Duration = Duration::from_secs(10);

/// The files that Compose reads unless it is given others.
const COMPOSE_FILES: [&str; 4] = [
    "compose.yaml",
    "compose.yml",
    "docker-compose.yaml",
    "docker-compose.yml",
];

/// Which cluster is meant.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Choice {
    /// That of a kbo.toml in its usual places, else the Compose project of this folder, or of the container that runs this program.
    Here,
    /// That of this file.
    File(PathBuf),
    /// The Kafka nodes of this Compose project.
    Compose(String),
    /// The cluster to which this container belongs.
    Container(String),
    /// The Kafka nodes of the Compose project that was started in this folder. The path has no symbolic links.
    Folder(PathBuf),
    /// The Kafka pods of a namespace of Kubernetes.
    Namespace(Pods),
}

/// A configuration, and where it comes from.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Located {
    /// With the environment variables on top.
    pub config: Config,
    /// The kbo.toml, or the note of what was found. As [`Choice::File`], the note leads to the same containers, even recreated ones.
    pub file: PathBuf,
    /// Why the nodes cannot be reached, as after `docker compose down`. The store can be used all the same.
    pub absent: Option<Error>,
    /// What the user should know about the choice.
    pub warning: Option<String>,
    started: Option<Timestamp>,
}

/// A cluster that was found on an engine.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Found {
    /// Its nodes, and what was left out.
    pub surveys: Vec<(Site, Survey)>,
    /// Its name and store.
    pub drafting: Drafting,
    origin: Origin,
    /// The latest start of a node.
    started: Option<Timestamp>,
}

/// Loads the kbo.toml, or makes the configuration from the containers that the choice names. Their store is in the user's data folder,
/// and gets a note by which it is found again when they are gone.
///
/// # Errors
/// Fails if the file is not valid, or if the choice names no cluster or several.
pub async fn locate(choice: &Choice) -> Result<Located, Error> {
    locate_with_data(choice, &[]).await
}

/// Like [`locate`], and backups also take the data of these services of the Compose project, as with `--with-data`. Once a run has done
/// so, later backups and restores include those data without being told again.
///
/// # Errors
/// Also fails if a service does not exist or has no data, or if there is a kbo.toml that does not name them.
pub async fn locate_with_data(choice: &Choice, with_data: &[String]) -> Result<Located, Error> {
    let given = match choice {
        Choice::File(file) if !is_note(file) => return of_file(Some(file), with_data).await,
        Choice::File(file) => Origin::read(file),
        Choice::Here if config::is_anywhere(None) => return of_file(None, with_data).await,
        _ => None,
    };
    let mut choice = given.as_ref().map_or_else(|| choice.clone(), |origin| origin.choice());
    if let Choice::Namespace(pods) = &choice {
        return pods.locate(given, with_data).await;
    }
    let engine = match &given {
        Some(origin) => Engine::at(origin.engine.clone()).await,
        None => Engine::of(&choice).await,
    };
    let found = match &engine {
        Ok(engine) => {
            choice = engine.narrowed(&choice);
            engine.find(&choice, given.as_ref()).await?
        }
        Err(_) => None,
    };
    let absent = |known: &Origin| match &engine {
        Ok(engine) => engine.lacks(known).map(|name| known.gone(name)),
        Err(error) => Some(error.clone()),
    };
    let Some(found) = found else {
        let Some(known) = given.map_or_else(|| Origin::recall(&choice), |given| Ok(Some(given)))? else {
            return Err(nothing(&choice, engine).await);
        };
        return of_note(&known, absent(&known), with_data);
    };
    let known = Origin::read(&found.origin.file());
    // A node cannot always be recognised while it is stopped, set aside by a run, or removed. It is still a node.
    if let Some(known) = known.as_ref().filter(|known| known.exceeds(&found.origin)) {
        return of_note(known, absent(known), with_data);
    }
    noted(found, with_data).await
}

/// Adds the companions to what was found, and writes its note.
async fn noted(mut found: Found, with_data: &[String]) -> Result<Located, Error> {
    let file = found.origin.file();
    let known = Origin::read(&file);
    let search = Search {
        with_data,
        store: Some(&found.origin.store),
        recalls_data: true,
    };
    let mut companions = search.neighbours(&found.surveys).await?;
    companions.retain(|one| one.left_out.is_none());
    let mut warnings = Vec::from_iter(found.origin.news(known.as_ref()));
    warnings.extend(companions.iter().flat_map(|one| one.warnings.clone()));
    found.origin.companions = companions.iter().map(Into::into).collect();
    found.drafting.companions = companions;
    let toml = found.drafting.draft(&found.surveys)?.toml;
    let mut config = config::of_text(&toml, &file)?;
    found.origin.annotate(&mut config, with_data);
    if let Err(error) = found.origin.write(&toml) {
        // A full or read-only disk must not prevent a look into the backups.
        warnings.push(format!("cannot write {}: {error}", file.display()));
    }
    Ok(Located {
        config,
        file,
        absent: None,
        started: found.started,
        warning: (!warnings.is_empty()).then(|| warnings.join("; ")),
    })
}

fn loaded(file: Option<&Path>) -> Result<Located, Error> {
    let (config, file) = config::load(file)?;
    Ok(Located {
        config,
        file,
        absent: None,
        warning: None,
        started: None,
    })
}

async fn of_file(file: Option<&Path>, with_data: &[String]) -> Result<Located, Error> {
    let located = loaded(file)?;
    left_out::require_in_file(&located.config, &located.file, with_data).await?;
    Ok(located)
}

fn of_note(known: &Origin, absent: Option<Error>, with_data: &[String]) -> Result<Located, Error> {
    let mut located = Located {
        absent,
        ..loaded(Some(&known.file()))?
    };
    match known.annotate(&mut located.config, with_data) {
        Some(name) if located.absent.is_none() => {
            let text = format!("--with-data {name}: kbo looks for new data only while it recognises all nodes");
            Err(Error::new(Outcome::Refused, text).hint("run `kbo start` first"))
        }
        _ => Ok(located),
    }
}

/// Finds the containers of a choice, whatever kbo.toml there is. Nothing is written. Only [`Choice::Here`] may find nothing.
///
/// # Errors
/// Fails if the choice names no cluster or several.
pub async fn find(choice: &Choice) -> Result<Option<Found>, Error> {
    if let Choice::Namespace(pods) = choice {
        return pods.find().await.map(Some);
    }
    let engine = Engine::of(choice).await;
    let found = match &engine {
        Ok(engine) => engine.find(&engine.narrowed(choice), None).await?,
        Err(_) => None,
    };
    match found {
        None if *choice != Choice::Here => Err(nothing(choice, engine).await),
        None => match &engine {
            Ok(engine) => engine.other_broker(&engine.ignored(choice).await).map_or(Ok(None), Err),
            Err(_) => Ok(None),
        },
        found => Ok(found),
    }
}

/// Where clients may reach the brokers of a choice with which kbo does not work otherwise.
pub(crate) async fn other_brokers(choice: &Choice) -> Vec<String> {
    let is_configured = matches!(choice, Choice::File(_) | Choice::Namespace(_))
        || *choice == Choice::Here && config::is_anywhere(None);
    match Engine::of(choice).await {
        Ok(engine) if !is_configured => engine.other_brokers(choice).await,
        _ => vec![],
    }
}

/// Whether this is the note that [`locate`] keeps in a store.
pub fn is_note(file: &Path) -> bool {
    Origin::read(file).is_some()
}

/// The error for a choice that names nothing, with the choices that there are.
async fn nothing(choice: &Choice, engine: Result<Engine, Error>) -> Error {
    let is_in = |folder: &Path| COMPOSE_FILES.iter().any(|name| folder.join(name).exists());
    let has_project = match choice {
        Choice::Folder(folder) => is_in(folder),
        _ => *choice == Choice::Here && is_in(Path::new(".")),
    };
    let error = match choice {
        Choice::Compose(name) => Error::usage(format!("there is no Compose project {name} with Kafka nodes")),
        Choice::Container(name) => Error::usage(format!("there is no container {name} that is a Kafka node")),
        Choice::Folder(folder) => Error::usage(format!(
            "no Compose project with Kafka nodes was started in {}",
            folder.display()
        )),
        _ => config::nowhere(),
    };
    let engine = match engine {
        Ok(engine) => engine,
        Err(_) if *choice == Choice::Here && !has_project => return error,
        Err(error) => return error,
    };
    let ignored = engine.ignored(choice).await;
    if let Some(error) = engine.other_broker(&ignored) {
        return error;
    }
    let mut hints = vec![];
    if has_project {
        hints.push("if this folder's Compose project has Kafka nodes, start them: docker compose up -d".to_owned());
    }
    hints.extend(podman_hint().filter(|_| ignored.is_empty() && (has_project || *choice != Choice::Here)));
    hints.extend(ignored.iter().map(|left| format!("{}: {}", left.container, left.why)));
    let mut choices: Vec<String> = Origin::all().iter().map(Origin::option).collect();
    if let Ok(Ok(survey)) = timeout(GLANCE, engine.survey(|_| true)).await {
        choices.extend(
            survey
                .nodes
                .iter()
                .map(|node| option(node.project.as_deref(), &node.container)),
        );
    }
    choices.sort();
    choices.dedup();
    if !choices.is_empty() {
        hints.push(format!("choose a cluster with {}", choices.join(" or ")));
    }
    error.maybe_hint((!hints.is_empty()).then(|| hints.join("; ")))
}

fn option(project: Option<&str>, container: &str) -> String {
    match project {
        Some(project) => format!("--compose {}", quoted(project)),
        None => format!("--container {container}"),
    }
}

fn several(options: impl Iterator<Item = String>) -> Error {
    let options: Vec<String> = options.collect();
    Error::usage(format!("{} Kafka clusters could be meant", options.len()))
        .hint(format!("choose one with {}", options.join(" or ")))
}

fn is_this_folder(folder: &Path) -> bool {
    std::env::current_dir().is_ok_and(|here| leads_to(folder, &here))
}

fn leads_to(path: &Path, real: &Path) -> bool {
    path.canonicalize().is_ok_and(|path| path == real)
}

/// The shell's engine, if it answers soon.
async fn glance() -> Option<Engine> {
    timeout(GLANCE, Engine::of(&Choice::Here)).await.ok()?.ok()
}

/// A folder's Compose project if it has or had Kafka nodes, and the containers of those that it has.
async fn project_in(folder: &Path, engine: Option<&Engine>) -> Option<(String, Vec<String>)> {
    let running = timeout(GLANCE, async {
        let nodes = engine?.nodes_in(folder).await?;
        let project = nodes.last()?.project.clone()?;
        Some((project, nodes.into_iter().map(|node| node.container).collect()))
    });
    let was_there = |known: &Origin| known.folder.as_deref().is_some_and(|its| leads_to(its, folder));
    let remembered = || Some((Origin::all().into_iter().find(was_there)?.project?, vec![]));
    running.await.ok().flatten().or_else(remembered)
}

impl Located {
    /// Waits for the brokers whose containers were found just after their start, as `docker compose up -d` does not. What is still wrong
    /// afterwards is left to preflight.
    #[doc(hidden)]
    pub async fn await_start(&self, cluster: &Cluster) {
        let age = self
            .started
            .map(|started| Timestamp::now().duration_since(started).unsigned_abs());
        let Some(limit) = age.and_then(|age| STARTING.checked_sub(age)) else {
            return;
        };
        let once = &Once::new();
        // All nodes at once, and controllers too: the first question starts an agent, which takes seconds in Kubernetes.
        let waits = self
            .config
            .cluster
            .start_order()
            .iter()
            .map(|Node { name, role, .. }| async move {
                let Some(node) = cluster.nodes().get(name) else { return };
                while matches!(node.state().await, Ok(ContainerState::Running))
                    && role.is_broker()
                    && !matches!(
                        node.kafka(KafkaQuestion::Alive).await,
                        Ok(KafkaAnswer::Alive)
                            | Err(NodeError {
                                kind: NodeErrorKind::Refused,
                                ..
                            })
                    )
                {
                    let why = Error::new(Outcome::Refused, "Kafka is starting");
                    once.call_once(|| cluster.tell(Event::Waiting { limit, why }));
                    tokio::time::sleep(Duration::from_millis(500)).await;
                }
            });
        let waiting = join_all(waits);
        let _ = cluster.unless_interrupted(timeout(limit, waiting)).await;
    }

    /// The refusal of a command that replaces data or that test suites run, if the file is elsewhere, and this folder or the nearest one
    /// above means another cluster: by its Compose project, or by its kbo.toml. `is_named` says that `KBO_CONFIG` names the file.
    #[doc(hidden)]
    pub async fn ambiguity(&self, is_named: bool) -> Option<Error> {
        let elsewhere = self.folder_elsewhere().filter(|_| is_named || !is_note(&self.file))?;
        let (here, engine) = (std::env::current_dir().ok()?, glance().await);
        let mut folders = here.ancestors();
        let (rival, choice) = loop {
            let folder = folders.next().filter(|folder| *folder != elsewhere)?;
            let project = project_in(folder, engine.as_ref()).await;
            if (project.as_ref()).is_some_and(|(_, containers)| self.runs_in(containers, engine.as_ref())) {
                return None;
            }
            let own = folder.join("kbo.toml");
            if own.exists() {
                if config::load(Some(&own)).is_ok_and(|(other, _)| self.has_nodes_of(&other)) {
                    return None;
                }
                let own = own.display().to_string();
                break (format!("that of {own}"), format!("--config {}", quoted(&own)));
            }
            if let Some((project, _)) = project {
                let rival = format!("the Compose project {project} of {}", folder.display());
                break (rival, format!("--compose {}", quoted(&project)));
            }
            // The project may never have been up.
            if let Some(file) = enclosing::file_with_kafka(folder) {
                let rival = format!("the Compose project of {}", file.display());
                break (rival, "--compose PROJECT".to_owned());
            }
        };
        let (name, file) = (&self.config.cluster_name, self.file.display().to_string());
        let text = format!("both the cluster {name} of {file} and {rival} could be meant; nothing was touched");
        Some(Error::usage(text).hint(format!("choose one with {choice} or --config {}", quoted(&file))))
    }

    /// Whether all nodes are among these containers of the shell's engine.
    fn runs_in(&self, containers: &[String], engine: Option<&Engine>) -> bool {
        let is_shells = |host: &String| engine.is_some_and(|engine| *host == engine.host);
        self.config.cluster.start_order().iter().all(|node| {
            containers.contains(&node.container)
                && left_out::engine_of(&self.config, node).is_some_and(|host| is_shells(&host))
        })
    }

    /// Whether another configuration has the same nodes, and reaches them in the same way.
    fn has_nodes_of(&self, other: &Config) -> bool {
        let own = &self.config;
        own.cluster.start_order() == other.cluster.start_order() && own.access == other.access
    }

    /// Leaves the data of these services out of backups, as `--without-data` does. Once a run has done so, the later ones do too, until
    /// one asks for the data again.
    ///
    /// # Errors
    /// Fails if there is a kbo.toml, or if backups have never taken the data of such a service.
    #[doc(hidden)]
    pub fn without_data(mut self, services: &[String]) -> Result<Self, Error> {
        for service in services {
            let error = |why: &str| Error::usage(format!("--without-data {service}: {why}"));
            let origin = Origin::read(&self.file).ok_or_else(|| {
                error(&format!("{} decides which data are backed up", self.file.display()))
                    .hint("remove `data` from the [[companion]] there")
            })?;
            if !origin.drop_data(&mut self.config, service) {
                return Err(
                    error("no backup takes the data of such a service").hint("`kbo status` lists the companions")
                );
            }
        }
        Ok(self)
    }

    /// The folder of the file, unless it is this one.
    fn folder_elsewhere(&self) -> Option<PathBuf> {
        let folder = std::path::absolute(&self.file).ok()?.parent()?.canonicalize().ok()?;
        (!is_this_folder(&folder)).then_some(folder)
    }

    /// The refusal if this program runs in a container, and new backups would be deleted together with it or with its project.
    #[doc(hidden)]
    pub async fn fleeting_store(&self) -> Option<Error> {
        ["/.dockerenv", "/run/.containerenv"]
            .iter()
            .find(|mark| Path::new(mark).exists())?;
        let store = match self.config.storage.repository() {
            Some(repository) if repository.bucket.is_some() => return None,
            Some(repository) => &repository.path,
            None => &self.config.storage.cold,
        };
        let host = self.config.access.values().find_map(|access| match access {
            Access::Docker { host, .. } => Some(host.clone()),
            _ => None,
        })?;
        let engine = timeout(GLANCE, Engine::at(host)).await.ok()?.ok()?;
        let own = engine.own()?;
        let remover = match own.project {
            Some(_) => "`docker compose down -v`",
            None if std::process::id() == 1 => "`docker rm -v`",
            // A job that lives in a container may well keep its backups there.
            None => return None,
        };
        let store = std::path::absolute(store).ok()?;
        let real = store.ancestors().find_map(|folder| folder.canonicalize().ok())?;
        let around = own
            .own_mounts
            .iter()
            .flatten()
            .filter(|mount| real.starts_with(&mount.target));
        let (what, target) = match around.max_by_key(|mount| &mount.target) {
            Some(mount) => (mount.fleeting.as_deref()?, mount.target.clone()),
            None => (
                "kbo's own container",
                origin::data_home()
                    .filter(|home| store.starts_with(home))
                    .unwrap_or(store.clone()),
            ),
        };
        let text = format!("the store {} is in {what}, which {remover} deletes", store.display());
        Some(Error::new(Outcome::Refused, text).hint(format!(
            "copy out the backups that it has, if any; then mount a folder (./backups:{}) or an external volume of another name there",
            target.display()
        )))
    }
}
