//! Finds the cluster of a choice among the containers of an engine.

use std::path::{Path, PathBuf};
use std::time::Duration;

use kbo_core::config::clear_tcp;
use kbo_core::container::compose_up;
use kbo_core::manifest::Sha256;
use kbo_core::ports::node::NodeError;
use kbo_transport::survey::{self, Ignored, Placed, Survey, Surveyed};
use sha2::Digest;

use super::marks::Mark;
use super::origin::{Origin, store};
use super::{Choice, Drafting, Found, LOCAL_ENGINE, Site, clusters, is_this_folder, leads_to, option, several};
use crate::setup::config;
use crate::{Error, Outcome};

const FOLDER: &str = "com.docker.compose.project.working_dir";

/// The engine that the user's shell names, or else those that listen on this machine. The list is never empty.
pub(crate) fn addresses() -> Vec<String> {
    if let Some(named) = named() {
        return vec![named];
    }
    match survey::listening() {
        none if none.is_empty() => vec![LOCAL_ENGINE.to_owned()],
        sockets => sockets.iter().map(|socket| format!("unix://{socket}")).collect(),
    }
}

/// The engine that the user's shell names.
pub(crate) fn named() -> Option<String> {
    let mut set = ["KBO_DOCKER_HOST", "DOCKER_HOST"].into_iter().flat_map(std::env::var);
    // Podman's variable may also name a login, whose socket `podman machine` forwards.
    let of_podman = || {
        std::env::var("CONTAINER_HOST")
            .ok()
            .filter(|host| !host.starts_with("ssh:") && !host.is_empty())
    };
    set.find(|host| !host.is_empty()).or_else(of_context).or_else(of_podman)
}

/// The engine of Docker's current context. The default context has no file.
fn of_context() -> Option<String> {
    let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
    let folder = variable("DOCKER_CONFIG").map(PathBuf::from);
    let folder = folder.or_else(|| Some(std::env::home_dir()?.join(".docker")))?;
    let read = |file: &str, pointer| {
        let document: serde_json::Value = serde_json::from_str(&config::read(&folder.join(file)).ok()?).ok()?;
        Some(document.pointer(pointer)?.as_str()?.to_owned())
    };
    let name = variable("DOCKER_CONTEXT").or_else(|| read("config.json", "/currentContext"))?;
    let name = Sha256(sha2::Sha256::digest(name).into());
    read(&format!("contexts/meta/{name}/meta.json"), "/Endpoints/docker/Host")
}

/// Whether a choice names this container or its project.
pub(super) fn is_meant(choice: &Choice, placed: &Placed) -> bool {
    match choice {
        Choice::Container(name) => placed.name == *name,
        // What `docker compose run` has left has the settings of a node, and is none.
        _ if placed
            .labels
            .get("com.docker.compose.oneoff")
            .is_some_and(|is| is == "True") =>
        {
            false
        }
        Choice::Compose(project) => placed.project.as_ref() == Some(project),
        Choice::Folder(folder) => placed
            .labels
            .get(FOLDER)
            .is_some_and(|its| leads_to(its.as_ref(), folder)),
        _ => placed
            .labels
            .get(FOLDER)
            .is_some_and(|folder| is_this_folder(Path::new(folder))),
    }
}

pub(super) fn refused(error: NodeError) -> Error {
    let hint = error
        .hint
        .as_ref()
        .map(|hint| hint.replace("[docker] host", "DOCKER_HOST"));
    Error::new(Outcome::Refused, &error.message)
        .maybe_hint(hint)
        .caused_by(error)
}

/// A worker with the image and the environment of a node differs from one only by its processes, which it lacks while kbo has it stopped.
fn drop_companions(survey: &mut Survey) {
    for service in survey.services.iter_mut().filter(|service| service.is_node) {
        let is_it = |node: &Surveyed| node.container == service.container && !node.is_running;
        let has_stopped = |known: &Origin| Mark::Stopped.file(&known.store, &service.container).exists();
        if survey.nodes.iter().any(is_it) && Origin::all().iter().any(has_stopped) {
            survey.nodes.retain(|node| !is_it(node));
            service.is_node = false;
        }
    }
}

pub(super) struct Engine {
    pub(super) host: String,
    pub(super) all: Vec<Placed>,
}

impl Engine {
    pub(super) async fn at(host: String) -> Result<Self, Error> {
        // Checked before the engine is queried, because its answers contain passwords. `ssh://` has an error of its own.
        let is_accepted =
            host.starts_with("ssh://") || std::env::var("KBO_DOCKER_INSECURE_TCP").is_ok_and(|is| is == "true");
        clear_tcp(&host, is_accepted).map_err(|error| Error::usage(error.to_string()))?;
        let all = survey::placed(&host).await.map_err(refused)?;
        Ok(Self { host, all })
    }

    /// The first of the shell's engines that has a container of the choice, or else the first that answers.
    pub(super) async fn of(choice: &Choice) -> Result<Self, Error> {
        let mut first: Option<Result<Self, Error>> = None;
        for host in addresses() {
            let engine = Self::at(host).await;
            let has_it = |engine: &Self| {
                let choice = engine.narrowed(choice);
                engine.all.iter().any(|placed| is_meant(&choice, placed))
            };
            if engine.as_ref().is_ok_and(has_it) {
                return engine;
            }
            first = first.filter(|first| first.is_ok() || engine.is_err()).or(Some(engine));
        }
        first.unwrap_or_else(|| Err(Error::usage("there is no container engine")))
    }

    /// The container that runs this program.
    pub(super) fn own(&self) -> Option<&Placed> {
        self.all.iter().find(|placed| placed.own_mounts.is_some())
    }

    pub(super) fn named(&self, name: &str) -> Option<&Placed> {
        let by_id = || {
            self.all
                .iter()
                .find(|placed| name.len() >= 12 && placed.id.starts_with(name))
        };
        self.all.iter().find(|placed| placed.name == name).or_else(by_id)
    }

    /// The first container of a note that the engine does not have, not even set aside by a run.
    pub(super) fn lacks<'a>(&self, known: &'a Origin) -> Option<&'a str> {
        let is_there = |id: &str, name: &str| {
            self.all.iter().any(|placed| {
                let folder = placed.labels.get(FOLDER).map(Path::new);
                placed.id == id
                    || (placed.name == name
                        && placed.project == known.project
                        && !known.is_elsewhere(&self.host, folder))
            })
        };
        let gone = known.containers.iter().filter(|(id, name)| !is_there(id, name));
        gone.map(|(_, name)| name.as_str()).min()
    }

    /// Replaces a container's id with its name, and a folder without a project with the project of this program's container.
    pub(super) fn narrowed(&self, choice: &Choice) -> Choice {
        let narrowed = match choice {
            Choice::Container(name) => self.named(name).map(|placed| Choice::Container(placed.name.clone())),
            Choice::Here if !self.all.iter().any(|placed| is_meant(choice, placed)) => {
                self.own().and_then(|own| own.project.clone()).map(Choice::Compose)
            }
            _ => None,
        };
        narrowed.unwrap_or_else(|| choice.clone())
    }

    pub(super) async fn survey(&self, is_wanted: impl Fn(&Placed) -> bool) -> Result<Survey, Error> {
        self.survey_started(is_wanted, Duration::ZERO).await
    }

    async fn survey_started(&self, is_wanted: impl Fn(&Placed) -> bool, starting: Duration) -> Result<Survey, Error> {
        let names: Vec<&str> = self
            .all
            .iter()
            .filter(|placed| is_wanted(placed))
            .map(|placed| placed.name.as_str())
            .collect();
        survey::of_started(&self.host, |name| names.contains(&name), starting)
            .await
            .map_err(refused)
    }

    /// The containers of a choice that are no nodes. There is no time limit: without them, an error has no cause.
    pub(super) async fn ignored(&self, choice: &Choice) -> Vec<Ignored> {
        let choice = self.narrowed(choice);
        if !self.all.iter().any(|placed| is_meant(&choice, placed)) {
            return vec![];
        }
        let survey = self.survey(|placed| is_meant(&choice, placed)).await;
        survey.map(|survey| survey.ignored).unwrap_or_default()
    }

    /// The published addresses of the brokers of a choice that are no nodes, the likeliest first.
    pub(super) async fn other_brokers(&self, choice: &Choice) -> Vec<String> {
        let ignored = self.ignored(choice).await;
        let brokers = ignored
            .iter()
            .filter(|left| left.broker.is_some())
            .filter_map(|left| self.named(&left.container));
        let brokers = Vec::from_iter(brokers);
        // Brokers outside of one project may be different clusters.
        if brokers
            .windows(2)
            .any(|two| two[0].project.is_none() || two[0].project != two[1].project)
        {
            return vec![];
        }
        let mut ports = Vec::from_iter(brokers.iter().flat_map(|placed| &placed.published));
        // Brokers also publish JMX and HTTP, and their own ports are 9092 or derived from it.
        ports.sort_by_key(|(inside, _)| !(9090..=9099).contains(&(inside % 10_000)));
        let machine = self
            .host
            .strip_prefix("tcp://")
            .and_then(|address| address.rsplit_once(':'));
        ports
            .iter()
            .map(|(_, port)| format!("{}:{port}", machine.map_or("localhost", |(name, _)| name)))
            .collect()
    }

    /// The error if one of them is a broker with which kbo does not work.
    pub(super) fn other_broker(&self, ignored: &[Ignored]) -> Option<Error> {
        let (left, remedy) = ignored.iter().find_map(|left| Some((left, left.remedy()?)))?;
        let service = self.named(&left.container)?.labels.get("com.docker.compose.service");
        let name = service.unwrap_or(&left.container);
        Some(Error::usage(format!(
            "{name} {}: {remedy}",
            left.why.trim_start_matches("it ")
        )))
    }

    /// The Kafka nodes that Compose has started from a folder. For this folder they are those of [`Choice::Here`].
    pub(super) async fn nodes_in(&self, folder: &Path) -> Option<Vec<Surveyed>> {
        let choice = match is_this_folder(folder) {
            true => self.narrowed(&Choice::Here),
            false => Choice::Folder(folder.to_owned()),
        };
        let is_wanted = |placed: &Placed| is_meant(&choice, placed);
        self.all.iter().find(|placed| is_wanted(placed))?;
        Some(self.survey(is_wanted).await.ok()?.nodes)
    }

    /// The cluster of a choice. If its note was `given`, it keeps that name and store.
    pub(super) async fn find(&self, choice: &Choice, given: Option<&Origin>) -> Result<Option<Found>, Error> {
        let meant: Vec<&Placed> = self.all.iter().filter(|placed| is_meant(choice, placed)).collect();
        let is_near = |placed: &Placed| {
            meant.iter().any(|meant| match &meant.project {
                _ if meant.id == placed.id => true,
                Some(project) => is_meant(&Choice::Compose(project.clone()), placed),
                None => placed.project.is_none() && !placed.networks.is_disjoint(&meant.networks),
            })
        };
        let mut survey = self.survey_started(is_near, survey::STARTING).await?;
        drop_companions(&mut survey);
        let groups = clusters::apart(&survey);
        let whole_project = |nodes: &[Surveyed]| {
            let is_alone = groups
                .iter()
                .filter(|other| other[0].project == nodes[0].project)
                .count()
                == 1;
            nodes[0].project.clone().filter(|_| is_alone)
        };
        let is_chosen = |node: &Surveyed| !matches!(choice, Choice::Container(name) if *name != node.container);
        let chosen: Vec<_> = groups.iter().filter(|nodes| nodes.iter().any(is_chosen)).collect();
        let nodes = match chosen[..] {
            [] => return Ok(None),
            [nodes] => nodes,
            _ => {
                return Err(several(
                    chosen
                        .iter()
                        .map(|nodes| option(whole_project(nodes).as_deref(), &nodes[0].container)),
                ));
            }
        };
        let placed: Vec<&Placed> = nodes.iter().filter_map(|node| self.named(&node.container)).collect();
        let project = nodes[0].project.clone();
        let folder = placed
            .iter()
            .find_map(|placed| placed.labels.get(FOLDER))
            .map(PathBuf::from);
        let is_namesake = |known: &Origin| known.is_elsewhere(&self.host, folder.as_deref());
        if given.is_some_and(is_namesake) {
            return Ok(None);
        }
        // A cluster keeps its store when nodes are added, or when its project gets a second cluster or loses it.
        let is_earlier = |known: &Origin| {
            known.project == project
                && !is_namesake(known)
                && known
                    .containers
                    .values()
                    .any(|name| nodes.iter().any(|node| node.container == *name))
        };
        let earlier = given.cloned().or_else(|| {
            Origin::all()
                .into_iter()
                .filter(is_earlier)
                .min_by_key(|known| known.folder != folder)
        });
        let (name, store) = match (earlier, whole_project(nodes), &nodes[0].container) {
            (Some(earlier), ..) => (earlier.name, earlier.store),
            (None, Some(project), _) => (project.clone(), store(&project, is_namesake)?),
            // No project has a dot in its name.
            (None, None, container) => (
                container.clone(),
                store(&format!("container.{container}"), is_namesake)?,
            ),
        };
        let drafting = Drafting {
            name: Some(name.clone()),
            cold: Some(store.display().to_string()),
            engine_socket: self.socket_outside(),
            leaves_id_open: true,
            ..Drafting::default()
        };
        let origin = Origin {
            store,
            name,
            engine: self.host.clone(),
            project,
            is_whole_project: whole_project(nodes).is_some(),
            folder,
            up: placed
                .iter()
                .find_map(|placed| compose_up(&serde_json::json!({ "Labels": placed.labels }))),
            containers: placed
                .iter()
                .map(|placed| (placed.id.clone(), placed.name.clone()))
                .collect(),
            ..Origin::default()
        };
        survey.nodes.clone_from(nodes);
        let surveys = vec![(Site::Engine(self.host.clone()), survey)];
        Ok(Some(Found {
            surveys,
            drafting,
            origin,
            started: placed.iter().filter_map(|placed| placed.started).max(),
        }))
    }

    /// The engine's socket on its own machine, if this program's container has it at another path. Helper containers mount it.
    fn socket_outside(&self) -> Option<String> {
        let socket = Path::new(self.host.strip_prefix("unix://")?);
        let mount = self
            .own()?
            .own_mounts
            .iter()
            .flatten()
            .find(|mount| mount.target == socket)?;
        Some(mount.source.clone())
    }
}
