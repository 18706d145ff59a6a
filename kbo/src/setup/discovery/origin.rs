//! The note in a store that has no kbo.toml: where its cluster was found, and the configuration that it had then. Commands use it
//! while the containers are gone, and schedules and hooks name the cluster by it.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};

use kbo_core::config::{Config, Discovered};
use kbo_core::text::quoted;
use serde::{Deserialize, Serialize};

use super::marks::Mark;
use super::stack::{Neighbour, asked, takes};
use super::{Choice, Pods, is_this_folder, option, several};
use crate::setup::config;
use crate::{Error, Outcome};

const NOTE: &str = "found.toml";
const HEAD: &str = "# kbo rewrites this file. For one that you can edit, run `kbo init`.\n# ";

/// The user's data folder.
pub(super) fn data_home() -> Option<PathBuf> {
    let set = std::env::var_os("XDG_DATA_HOME")
        .map(PathBuf::from)
        .filter(|home| home.is_absolute());
    set.or_else(|| Some(std::env::home_dir()?.join(".local/share")))
}

/// The folder of all stores that have no kbo.toml.
fn stores() -> Result<PathBuf, Error> {
    let home =
        data_home().ok_or_else(|| Error::usage("there is no folder for the backups").hint("set HOME or XDG_DATA_HOME"));
    Ok(home?.join("kbo"))
}

/// The store of this name, with a number if another cluster has it.
pub(super) fn store(name: &str, is_another: impl Fn(&Origin) -> bool) -> Result<PathBuf, Error> {
    let (mut store, mut number) = (stores()?.join(name), 1);
    while kbo_disk::system::other_spelling(&store).is_some()
        || Origin::read(&store.join(NOTE)).is_some_and(|known| is_another(&known))
    {
        number += 1;
        store.set_file_name(format!("{name}+{number}"));
    }
    Ok(store)
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Origin {
    #[serde(skip)]
    pub(super) store: PathBuf,
    pub(super) name: String,
    /// With a namespace, the context of kubectl; empty in a pod.
    pub(super) engine: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) namespace: Option<String>,
    /// The API server of that context. It does not choose the store, since a Kubernetes that is built again may get another address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) server: Option<String>,
    pub(super) project: Option<String>,
    /// False if the project has further clusters.
    pub(super) is_whole_project: bool,
    pub(super) folder: Option<PathBuf>,
    /// How Compose creates the containers again.
    pub(super) up: Option<String>,
    /// Names by id.
    pub(super) containers: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) companions: Vec<NotedCompanion>,
}

/// What the note's `[[companion]]` does not say.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct NotedCompanion {
    container: String,
    service: String,
    only_with: Vec<String>,
}

impl From<&Neighbour> for NotedCompanion {
    fn from(neighbour: &Neighbour) -> Self {
        Self {
            container: neighbour.service.container.clone(),
            service: neighbour.service.name.clone(),
            only_with: neighbour.only_with.clone(),
        }
    }
}

impl Origin {
    /// Tells the note's configuration which data are asked for. Returns the first of those names of which it has none.
    pub(super) fn annotate<'a>(&self, config: &mut Config, with_data: &'a [String]) -> Option<&'a String> {
        let (mut discovered, mut lacking) = (Discovered::default(), Vec::from_iter(with_data));
        discovered.folder.clone_from(&self.store);
        let of = |container: &String| {
            config
                .cluster
                .companions()
                .iter()
                .find(|one| one.container == *container)
        };
        for noted in &self.companions {
            let Some(companion) = of(&noted.container) else {
                continue;
            };
            let is_called = |value: &String| [&*noted.service, &noted.container].contains(&asked(value).0);
            if companion.has_data() {
                lacking.retain(|value| !(is_called(value) && takes(companion, asked(value).1)));
                if !with_data.iter().any(is_called) && Mark::WithoutData.file(&self.store, &noted.container).exists() {
                    discovered.unasked.insert(companion.name.clone(), noted.service.clone());
                }
            }
            if !noted.only_with.is_empty() {
                let with = noted
                    .only_with
                    .iter()
                    .filter_map(of)
                    .filter(|one| one.has_data())
                    .map(|one| one.name.clone());
                discovered.only_with.insert(companion.name.clone(), with.collect());
            }
        }
        config.discovered = Some(discovered);
        lacking.first().copied()
    }

    /// Tells the note's configuration to leave out the data of a service or container. Returns whether it has any.
    pub(super) fn drop_data(&self, config: &mut Config, name: &str) -> bool {
        let mut has_data = false;
        let is_called = |noted: &&NotedCompanion| noted.service == name || noted.container == name;
        for noted in self.companions.iter().filter(is_called) {
            let mut companions = config.cluster.companions().iter();
            let companion = companions.find(|one| one.container == noted.container && one.has_data());
            if let (Some(companion), Some(discovered)) = (companion, &mut config.discovered) {
                discovered.unasked.insert(companion.name.clone(), noted.service.clone());
                has_data = true;
            }
        }
        has_data
    }

    pub(super) fn file(&self) -> PathBuf {
        self.store.join(NOTE)
    }

    pub(super) fn read(file: &Path) -> Option<Self> {
        // A copy under another name is the user's own kbo.toml.
        let text = config::read(file.ends_with(NOTE).then_some(file)?).ok()?;
        let origin = serde_json::from_str(text.strip_prefix(HEAD)?.lines().next()?).ok()?;
        let store = std::path::absolute(file).ok()?.parent()?.to_owned();
        Some(Self { store, ..origin })
    }

    /// The notes of all of the user's stores.
    pub(super) fn all() -> Vec<Self> {
        let entries = stores().into_iter().flat_map(fs::read_dir).flatten().flatten();
        let mut all: Vec<Self> = entries
            .filter_map(|entry| Self::read(&entry.path().join(NOTE)))
            .collect();
        all.sort_by(|a, b| a.store.cmp(&b.store));
        all
    }

    /// The note of a choice whose containers are gone.
    pub(super) fn recall(choice: &Choice) -> Result<Option<Self>, Error> {
        let mut known = Self::all();
        known.retain(|known| match choice {
            _ if known.namespace.is_some() => false,
            Choice::Compose(project) => known.project.as_ref() == Some(project),
            Choice::Container(name) => known.containers.values().any(|known| known == name),
            Choice::Folder(folder) => known.folder.as_deref().is_some_and(|its| super::leads_to(its, folder)),
            _ => known.folder.as_deref().is_some_and(is_this_folder),
        });
        match known.len() {
            0 | 1 => Ok(known.pop()),
            _ => Err(several(
                known.iter().map(|known| format!("--config {}", shown(&known.file()))),
            )),
        }
    }

    pub(super) fn write(&self, toml: &str) -> io::Result<()> {
        let tables = toml.split_once("\n\n").map_or(toml, |(_, tables)| tables);
        let text = format!("{HEAD}{}\n\n{tables}", serde_json::to_string(self)?);
        if config::read(&self.file()).is_ok_and(|known| known == text) {
            return Ok(());
        }
        DirBuilder::new().recursive(true).mode(0o700).create(&self.store)?;
        let owner = fs::metadata(&self.store)?;
        let temp = self
            .store
            .join(format!(".{NOTE}.{}", jiff::Timestamp::now().as_nanosecond()));
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(&temp)?;
        // The store's owner still has to read it after a command under sudo. Nobody but root can give it away, or needs to.
        let _ = fchown(&file, Some(owner.uid()), Some(owner.gid()));
        let written = file.write_all(text.as_bytes()).and_then(|()| file.sync_all());
        written
            .and_then(|()| fs::rename(&temp, self.file()))
            .inspect_err(|_| drop(fs::remove_file(&temp)))?;
        File::open(&self.store)?.sync_all()
    }

    fn container(&self) -> &str {
        self.containers.values().min().unwrap_or(&self.name)
    }

    pub(super) fn choice(&self) -> Choice {
        if let Some(namespace) = &self.namespace {
            return Choice::Namespace(Pods {
                namespace: namespace.clone(),
                pod: Some(self.container().to_owned()),
                context: Some(self.engine.clone()),
            });
        }
        let project = self.project.clone().filter(|_| self.is_whole_project);
        project.map_or_else(|| Choice::Container(self.container().to_owned()), Choice::Compose)
    }

    pub(super) fn option(&self) -> String {
        if let Some(namespace) = &self.namespace {
            let pod = (!self.is_whole_project).then(|| format!("/{}", self.container()));
            let context = (!self.engine.is_empty()).then(|| format!(" --context {}", quoted(&self.engine)));
            return format!(
                "--namespace {namespace}{}",
                String::from_iter(pod.into_iter().chain(context))
            );
        }
        option(
            self.project.as_deref().filter(|_| self.is_whole_project),
            self.container(),
        )
    }

    /// Whether a cluster of this name on that engine and in that folder is another one. A project whose folder is gone has moved.
    pub(super) fn is_elsewhere(&self, engine: &str, folder: Option<&Path>) -> bool {
        let real = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
        let socket = |address: &str| real(address.trim_start_matches("unix://").as_ref());
        let own = self.folder.as_deref().filter(|own| own.exists());
        socket(&self.engine) != socket(engine) || own.is_some_and(|own| Some(real(own)) != folder.map(real))
    }

    /// The warning if the project has taken over the store of another folder or Kubernetes, or does not get the store of its name.
    pub(super) fn news(&self, known: Option<&Self>) -> Option<String> {
        let (store, name) = (self.store.display(), &self.name);
        let Some(known) = known else {
            let other = Self::all().into_iter().find(|other| other.name == *name)?;
            return Some(format!(
                "another folder, engine or context has a cluster {name} too, so this one gets the store {store}; `--config {}` chooses the other",
                shown(&other.file())
            ));
        };
        if let (Some(before), Some(now)) = (&known.server, &self.server)
            && before != now
        {
            return Some(format!(
                "the store {store} was last used for {name} at {before}, and the context {} now leads to {now}; if that is another Kubernetes, give its context another name with `kubectl config rename-context`",
                self.engine
            ));
        }
        let before = known.folder.as_ref().filter(|_| known.folder != self.folder)?.display();
        Some(format!(
            "the store {store} was last used for {name} in {before}; if that is another cluster, give one of them another name"
        ))
    }

    /// Whether the note has all the nodes that were found, and more.
    pub(super) fn exceeds(&self, found: &Self) -> bool {
        let is_known = |name| self.containers.values().any(|known| known == name);
        self.containers.len() > found.containers.len() && found.containers.values().all(is_known)
    }

    /// The refusal of commands that need the container of this name.
    pub(super) fn gone(&self, name: &str) -> Error {
        let up = self
            .up
            .clone()
            .unwrap_or_else(|| format!("start it as before, with `--name {name}`"));
        Error::new(
            Outcome::Refused,
            format!(
                "there is no container {name} now; the backups of {} are kept",
                self.name
            ),
        )
        .hint(match self.containers.len() {
            1 => format!("{up}, then repeat this command"),
            _ => format!(
                "{up}, then repeat this command; if the cluster is meant to have fewer nodes, delete {}",
                shown(&self.file())
            ),
        })
    }
}

/// Replaces the name of a Compose service with those of its companions, if they were found without a kbo.toml.
pub(crate) fn expand_services(config: &Config, names: &[String]) -> Vec<String> {
    let note = (config.discovered.as_ref()).and_then(|found| Origin::read(&found.folder.join(NOTE)));
    let noted = note.map(|note| note.companions).unwrap_or_default();
    let expand = |name: &String| {
        let its = noted.iter().filter(|one| one.service == *name);
        let its: Vec<String> = its.map(|one| one.container.clone()).collect();
        match its.is_empty() || config.cluster.members().any(|one| one.name().as_str() == name) {
            true => vec![name.clone()],
            false => its,
        }
    };
    names.iter().flat_map(expand).collect()
}

fn shown(path: &Path) -> String {
    quoted(&path.display().to_string())
}
