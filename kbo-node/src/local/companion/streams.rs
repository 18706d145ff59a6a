//! Finds the state of Kafka Streams applications in a companion's layer and mounts, and sets it aside in a restore.

use std::collections::BTreeMap;
use std::io::ErrorKind::PermissionDenied;
use std::path::{Path, PathBuf};
use std::slice::from_ref;

use kbo_core::ids::RunId;
use kbo_core::inventory::{Dataset, DirSpec};
use kbo_core::ports::node::{CleanReport, CleanRequest, KeptDir, NodeError, SwapOutcome, SwapRequest};
use kbo_core::restore::streams::StreamsState;
use kbo_disk::Error;
use kbo_transport::agent::paths::innermost;
use kbo_transport::engine_api::mounted::may_hold_state;

use crate::data::{previous_data, streams, swap};
use crate::local::dirs::unmounted::is_in_memory;
use crate::local::{LocalNode, blocking};

/// The `state.dir` of Streams by default, and that of ksqlDB's image. Where kbo cannot search, it asks the engine for these.
const USUAL: [&str; 2] = ["/tmp/kafka-streams", "/var/lib/kafka-streams"];

/// What an agent remembers, because the engine takes long to tell it, or no longer does once a unit has removed the container.
#[derive(Default, Clone)]
pub(in crate::local) struct Found {
    /// The container's id, and its layer as this process sees it.
    layer: Option<(String, Option<PathBuf>)>,
    /// The directories here, with their paths in the container.
    dirs: BTreeMap<PathBuf, String>,
    /// Usual directories with files that this process cannot reach.
    unreached: Vec<String>,
    /// Mounts, or `/`, with too many files to search them all.
    unsearched: Vec<String>,
}

impl Found {
    fn specs(self) -> Vec<DirSpec> {
        let spec = |(path, label)| DirSpec {
            dataset: Dataset::Data,
            label,
            path,
            name: None,
            of_companion: true,
        };
        self.dirs.into_iter().map(spec).collect()
    }
}

impl LocalNode {
    async fn find_state(&self) -> Result<Found, NodeError> {
        let mut found = self.streams.lock().clone();
        let inspected = if self.is_companion() {
            self.inspect().await?
        } else {
            None
        };
        let Some(container) = inspected.map(|container| container.facts) else {
            return Ok(found);
        };
        let name = &self.spec.container;
        let here = |there: &str| {
            self.spec
                .seen_here(there.as_ref())
                .filter(|here| here.read_dir().is_ok())
        };
        let is_new = found.layer.as_ref().is_none_or(|(id, _)| *id != container.id);
        if is_new {
            let layer = self.runtime.layer(name).await;
            found.layer = Some((container.id.clone(), layer.as_deref().and_then(here)));
        }
        let mounts = container.mounts.iter();
        let mounts = mounts.filter(|mount| mount.writable && may_hold_state(&mount.source, &mount.destination));
        let mut roots =
            Vec::from_iter(mounts.filter_map(|mount| Some((here(&mount.source)?, mount.destination.clone()))));
        roots.extend(
            found
                .layer
                .iter()
                .filter_map(|(_, layer)| Some((layer.clone()?, "/".to_owned()))),
        );
        for dir in USUAL.into_iter().filter(|dir| !is_in_memory(&container, dir)) {
            let at = innermost(&container.mounts, dir.as_ref()).map_or("/", |mount| &mount.destination);
            let root = roots.iter().find(|(_, known)| known == at);
            let here = root.and_then(|(root, _)| Some(root.join(Path::new(dir).strip_prefix(at).ok()?)));
            // A search of its own cannot be cut short by other files.
            match here
                .as_ref()
                .map(|here| (here.read_dir(), here.canonicalize().is_ok_and(|real| real == *here)))
            {
                Some((Ok(_), true)) => roots.extend(here.map(|here| (here, dir.to_owned()))),
                Some((read, _)) if !read.as_ref().is_err_and(|error| error.kind() == PermissionDenied) => {}
                _ if is_new && self.runtime.is_filled(name, dir).await => found.unreached.push(dir.to_owned()),
                _ => {}
            }
        }
        let search = move || {
            found.unsearched.clear();
            for (root, at) in roots {
                let (dirs, is_whole) = streams::find(&root);
                found.dirs.extend(dirs.into_iter().filter_map(|dir| {
                    let inside = Path::new(&at).join(dir.strip_prefix(&root).ok()?);
                    Some((dir, PathBuf::from_iter(inside.components()).display().to_string()))
                }));
                found.unsearched.extend((!is_whole).then_some(at));
            }
            Ok::<_, NodeError>(found)
        };
        let found = blocking(search).await?;
        found.clone_into(&mut self.streams.lock());
        Ok(found)
    }

    /// Whether the configured data and this directory overlap.
    fn is_in_data(&self, state: &DirSpec) -> bool {
        let place = self.on_host(state);
        let mut data = self.spec.dirs.iter().map(|dir| self.on_host(dir));
        data.any(|dir| place.starts_with(&dir) || dir.starts_with(&place))
    }

    /// Whether it is one of the configured directories, which are kept and cleaned as such.
    fn is_data(&self, state: &DirSpec) -> bool {
        self.spec
            .dirs
            .iter()
            .any(|dir| self.on_host(dir) == self.on_host(state))
    }

    /// The directories that only this module sees to.
    async fn state_dirs(&self) -> Result<Vec<DirSpec>, NodeError> {
        let mut dirs = self.find_state().await?.specs();
        dirs.retain(|state| !self.is_data(state));
        Ok(dirs)
    }

    /// The directories that a swap of these datasets leaves to this module.
    async fn beside(&self, datasets: &[Dataset]) -> Result<Vec<DirSpec>, NodeError> {
        if !datasets.contains(&Dataset::StreamsState) {
            return Ok(vec![]);
        }
        let mut dirs = self.find_state().await?.specs();
        dirs.retain(|dir| !(datasets.contains(&Dataset::Data) && self.is_in_data(dir)));
        Ok(dirs)
    }

    /// The state that the companion has, and that which runs have kept of it.
    pub(in crate::local) async fn state_facts(&self) -> Result<(Vec<StreamsState>, Vec<KeptDir>), NodeError> {
        let found = self.find_state().await?;
        let unreached = found.unreached.iter().cloned().map(StreamsState::unreached);
        let unsearched = found.unsearched.iter().cloned().map(StreamsState::unsearched);
        let (mut states, mut all_kept) = (Vec::from_iter(unreached.chain(unsearched)), vec![]);
        let dirs = found.specs().into_iter();
        let dirs = Vec::from_iter(dirs.map(|dir| (self.is_in_data(&dir), self.is_data(&dir), dir)));
        blocking(move || {
            for (is_in_data, is_data, dir) in dirs {
                let of_state = |one| KeptDir {
                    is_streams_state: true,
                    ..one
                };
                all_kept.extend(
                    previous_data::list(from_ref(&dir))?
                        .into_iter()
                        .filter(|_| !is_data)
                        .map(of_state),
                );
                if streams::is_state(&dir.path) {
                    let mut state = streams::describe(&dir);
                    state.is_in_data = is_in_data;
                    states.push(state);
                }
            }
            Ok::<_, Error>((states, all_kept))
        })
        .await
    }

    pub(in crate::local) async fn set_state_aside(&self, request: &SwapRequest) -> Result<SwapOutcome, NodeError> {
        let mut dirs = self.beside(&request.datasets).await?;
        dirs.retain(|dir| request.streams.contains(&dir.label));
        let (run, of) = (request.run.clone(), request.previous_of.clone());
        each(dirs, move |dir| streams::set_aside(&run, of.as_ref(), dir)).await
    }

    pub(in crate::local) async fn put_state_back(&self, request: &SwapRequest) -> Result<SwapOutcome, NodeError> {
        let dirs = self.beside(&request.datasets).await?;
        if self.has_work(&request.run, &dirs).await? {
            self.at_rest("swapping back").await?;
        }
        let run = request.run.clone();
        each(dirs, move |dir| streams::put_back(&run, dir)).await
    }

    pub(in crate::local) async fn is_state_aside(&self, run: &RunId) -> Result<bool, NodeError> {
        let (run, dirs) = (run.clone(), self.state_dirs().await?);
        let is_aside = move |any, dir| Ok::<_, Error>(any || !swap::swapped(&run, from_ref(&dir))?.is_empty());
        blocking(move || dirs.into_iter().try_fold(false, is_aside)).await
    }

    pub(in crate::local) async fn clean_state(&self, request: &CleanRequest) -> Result<Vec<CleanReport>, NodeError> {
        let (request, dirs) = (request.clone(), self.state_dirs().await?);
        blocking(move || {
            dirs.iter()
                .map(|dir| streams::clean(dir, &request))
                .collect::<Result<_, _>>()
        })
        .await
    }
}

async fn each(
    dirs: Vec<DirSpec>,
    swap: impl Fn(&DirSpec) -> Result<SwapOutcome, Error> + Send + 'static,
) -> Result<SwapOutcome, NodeError> {
    let swap = move |before, dir| swap(&dir).map(|outcome| either(before, outcome));
    blocking(move || dirs.into_iter().try_fold(SwapOutcome::AlreadySwapped, swap)).await
}

/// The outcome of two swaps together.
pub(in crate::local) fn either(one: SwapOutcome, other: SwapOutcome) -> SwapOutcome {
    if one == SwapOutcome::Swapped { one } else { other }
}
