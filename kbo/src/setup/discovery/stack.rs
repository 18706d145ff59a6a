//! Chooses the companions among the services of Kafka's Compose project, and their directories.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::SystemTime;

use kbo_core::inventory::Companion;
use kbo_transport::survey::{MountContent, Service, ServiceMount, Survey};

use super::Site;
use super::dependencies::Dependencies;
use super::engine::refused;
use super::marks::Mark;
use crate::Error;

/// No mount below these paths of a container holds data.
const OF_RUNTIME: &str = "/proc /sys /dev /run /var/run /var/log";
/// No folder of the user's that is mounted below these does.
const OF_SETUP: &str = "/etc /docker-entrypoint-initdb.d /docker-entrypoint.d /usr/share/zoneinfo";
/// Nor one with such a name.
const SETUP_NAMES: &str = "src conf conf.d config scripts migrations";

/// Nor one that has files with these extensions.
const OF_SOURCES: &str = "c cpp cs go ipynb java js jsx kt php py rb rs scala ts tsx";

/// What decides beside the containers.
#[derive(Clone, Copy, Default)]
pub(crate) struct Search<'a> {
    /// The services or containers whose data are asked for.
    pub(crate) with_data: &'a [String],
    /// The store, with the marks of earlier runs.
    pub(crate) store: Option<&'a Path>,
    /// Whether data that earlier runs have asked for count too.
    pub(crate) recalls_data: bool,
}

/// A container of the project that is no node.
#[derive(Debug, Clone)]
pub(crate) struct Neighbour {
    pub(crate) site: Site,
    pub(crate) service: Service,
    /// Why it is no companion.
    pub(crate) left_out: Option<&'static str>,
    /// Whether it must not become one.
    pub(super) is_barred: bool,
    /// Whether it has ended, or is meant to.
    pub(super) is_job: bool,
    /// The mounts and other directories that are backed up, by their paths in the container.
    pub(super) data: Vec<String>,
    /// The containers with data for whose sake it is a companion; empty if it is one in any case.
    pub(super) only_with: Vec<String>,
    /// What whoever has asked for its data should know.
    pub(crate) warnings: Vec<String>,
}

/// The service or container in a value of `--with-data`, and the directory after its colon.
pub(super) fn asked(value: &str) -> (&str, Option<&str>) {
    value
        .split_once(':')
        .map_or((value, None), |(name, dir)| (name, Some(dir)))
}

/// Whether a value of `--with-data` means this service.
pub(super) fn is_called(service: &Service, value: &str) -> bool {
    let name = asked(value).0;
    service.name == name || service.container == name
}

/// Whether the companion has data, and this directory among them.
pub(super) fn takes(companion: &Companion, dir: Option<&str>) -> bool {
    let mut data = companion.data.iter();
    data.any(|outer| dir.is_none_or(|dir| Path::new(dir).starts_with(outer)))
}

fn is_one_off(service: &Service) -> bool {
    service
        .label("oneoff")
        .is_some_and(|is| is.eq_ignore_ascii_case("true"))
}

/// What the label `kbo.companion` says.
fn wanted(service: &Service) -> Option<bool> {
    crate::setup::import::truth(service.labels.get("kbo.companion")?)
}

/// Why a container is never a companion.
fn bar(service: &Service) -> Option<&'static str> {
    let reasons = [
        (service.is_own, "kbo itself runs in it"),
        (is_one_off(service), "`docker compose run` made it"),
    ];
    reasons.into_iter().find_map(|(applies, why)| applies.then_some(why))
}

impl Search<'_> {
    /// The neighbours of one cluster's nodes, in start order. Fails if data are asked for that cannot be taken.
    pub(crate) async fn neighbours(self, surveys: &[(Site, Survey)]) -> Result<Vec<Neighbour>, Error> {
        let mut all = vec![];
        for (site, survey) in surveys {
            let projects: BTreeSet<&String> = survey.nodes.iter().filter_map(|node| node.project.as_ref()).collect();
            let mut taken = BTreeMap::new();
            for project in projects {
                for mut neighbour in self.of_project(site, survey, project) {
                    if self.wants_data(&neighbour.service) {
                        self.choose_data(&mut neighbour, survey, &mut taken).await?;
                        self.add_dirs(&mut neighbour)?;
                    }
                    all.push(neighbour);
                }
            }
        }
        self.with_data.iter().try_for_each(|name| require_data(name, &all))?;
        Ok(all)
    }

    fn is_marked(self, mark: Mark, service: &Service) -> bool {
        self.store
            .is_some_and(|store| mark.file(store, &service.container).exists())
    }

    fn is_asked(self, service: &Service) -> bool {
        self.with_data.iter().any(|name| is_called(service, name))
    }

    fn wants_data(self, service: &Service) -> bool {
        bar(service).is_none()
            && (self.is_asked(service) || self.recalls_data && self.is_marked(Mark::WithData, service))
    }

    fn of_project(self, site: &Site, survey: &Survey, project: &str) -> Vec<Neighbour> {
        let mut services: Vec<&Service> = survey.services.iter().filter(|one| one.project == project).collect();
        // An image that Compose has built gives the labels of project and service to whatever is run from it.
        if services.iter().any(|one| one.label("config-hash").is_some()) {
            services.retain(|one| {
                ["config-hash", "oneoff", "depends_on"]
                    .iter()
                    .any(|name| one.label(name).is_some())
            });
        }
        let graph = Dependencies::of(&services, matches!(site, Site::Engine(_)));
        let is_ours = |one: &&&Service| survey.nodes.iter().any(|node| node.container == one.container);
        let kafka: BTreeSet<&str> = services.iter().filter(is_ours).map(|one| one.name.as_str()).collect();
        let below: BTreeSet<&str> = kafka.iter().flat_map(|name| graph.closure(name)).collect();
        services.retain(|one| !one.is_node);
        // A service depends on more than each of its dependencies does. Databases come early, and `app-2` before `app-10`.
        services.sort_by_cached_key(|one| {
            let needs = graph.closure(&one.name);
            (
                !needs.is_disjoint(&kafka),
                needs.len(),
                one.name.clone(),
                one.container.len(),
            )
        });
        let judge = |service: &Service| {
            let (name, wants_data) = (service.name.as_str(), self.wants_data(service));
            let needs = graph.closure(name);
            let is_wished = wanted(service) == Some(true);
            let has_ended = service.has_ended && !self.is_marked(Mark::Stopped, service);
            let obstacle = if is_wished {
                None
            } else if wanted(service) == Some(false) {
                Some("it has the label kbo.companion=false")
            } else if below.contains(name) {
                Some("Kafka depends on it")
            } else if has_ended {
                Some("it has ended, or was never started")
            } else {
                graph
                    .jobs
                    .contains(name)
                    .then_some("it is a job, for whose end another service waits")
            };
            let follows_kafka = obstacle.is_none() && (is_wished || !needs.is_disjoint(&kafka));
            let follows = |other: &Service| {
                other.container == service.container || obstacle.is_none() && needs.contains(other.name.as_str())
            };
            let with_data = services
                .iter()
                .filter(|other| !follows_kafka && follows(other) && self.wants_data(other));
            let only_with: Vec<String> = with_data.map(|other| other.container.clone()).collect();
            let why = obstacle.unwrap_or(match graph.knows(name) {
                true => "it does not depend on Kafka",
                false => "it has no label of depends_on, and the project's files cannot be read; the label kbo.companion=true makes it one",
            });
            let is_needed_by_kafka = wants_data && self.is_asked(service) && below.contains(name);
            Neighbour {
                site: site.clone(),
                service: service.clone(),
                left_out: bar(service).or((!follows_kafka && only_with.is_empty()).then_some(why)),
                is_barred: bar(service).is_some(),
                is_job: has_ended || graph.jobs.contains(name),
                data: vec![],
                only_with,
                warnings: Vec::from_iter(is_needed_by_kafka.then(|| {
                    format!(
                        "Kafka depends on {name}, but has to start without it, since a companion starts after Kafka"
                    )
                })),
            }
        };
        services.iter().copied().map(judge).collect()
    }

    /// `taken` has the directories of the machine that other companions have, with their containers.
    pub(super) async fn choose_data(
        self,
        neighbour: &mut Neighbour,
        survey: &Survey,
        taken: &mut BTreeMap<String, String>,
    ) -> Result<(), Error> {
        if let Site::Engine(host) = &neighbour.site {
            neighbour.service.examine_mounts(host).await.map_err(refused)?;
            // The engine cannot list a folder. On a laptop, kbo can.
            let mark = self
                .store
                .map(|store| Mark::WithData.file(store, &neighbour.service.container));
            let first_taken = mark.and_then(|mark| birth(&mark)).unwrap_or_else(SystemTime::now);
            let mounts = neighbour.service.mounts.values_mut();
            for mount in mounts.filter(|mount| mount.is_bind && has_sources(Path::new(&mount.source), 1, first_taken)) {
                mount.content = Some(MountContent::Sources);
            }
        }
        let service = &neighbour.service;
        for (target, mount) in &service.mounts {
            if is_below(target, OF_RUNTIME) || mount.content == Some(MountContent::File) && is_below(target, OF_SETUP) {
                continue;
            }
            let shared = taken.iter().find(|(dir, _)| Path::new(&mount.source).starts_with(dir));
            let shared = shared.map(|(_, other)| format!("it belongs to the data of {other}"));
            match self
                .objection(service, target, mount, survey)
                .map(str::to_owned)
                .or(shared)
            {
                Some(why) if self.is_asked(service) => {
                    neighbour
                        .warnings
                        .push(format!("{target} of {} is left out: {why}", service.container));
                }
                Some(_) => {}
                None => {
                    // A plugin's volume may have no path.
                    taken.extend(
                        mount
                            .source
                            .starts_with('/')
                            .then(|| (mount.source.clone(), service.container.clone())),
                    );
                    neighbour.data.push(target.clone());
                    // No rule tells all of a user's own files from data.
                    neighbour
                        .warnings
                        .extend((mount.is_bind && self.is_asked(service)).then(|| {
                            format!(
                                "a restore replaces the folder {}, which is {target} of {}",
                                mount.source, service.container
                            )
                        }));
                }
            }
        }
        Ok(())
    }

    /// Adds the directories that are asked for by their paths, or else those that were last.
    fn add_dirs(self, neighbour: &mut Neighbour) -> Result<(), Error> {
        let (service, data) = (&neighbour.service, &mut neighbour.data);
        let values = self.with_data.iter().filter(|value| is_called(service, value));
        let mut dirs = Vec::from_iter(values.filter_map(|value| asked(value).1));
        let mark = self.store.map(|store| Mark::WithData.file(store, &service.container));
        let noted = mark
            .and_then(|mark| std::fs::read_to_string(mark).ok())
            .unwrap_or_default();
        if dirs.is_empty() {
            dirs.extend(noted.lines());
        }
        dirs.sort_unstable();
        for dir in dirs.into_iter().map(|dir| dir.trim_end_matches('/')) {
            if !dir.starts_with('/') || dir.split('/').any(|part| part == "..") || is_below(dir, "/proc /sys /dev") {
                let text = format!(
                    "--with-data {}:{dir}: that is no directory whose files kbo can replace",
                    service.name
                );
                return Err(
                    Error::usage(text).hint("name it by its absolute path in the container, such as /var/lib/app")
                );
            }
            if !data.iter().any(|outer| Path::new(dir).starts_with(outer)) {
                data.push(dir.to_owned());
            }
        }
        Ok(())
    }

    /// Why a restore must not replace what is mounted there.
    fn objection(self, service: &Service, target: &str, mount: &ServiceMount, survey: &Survey) -> Option<&'static str> {
        let holds = |path: &Path| mount.source.starts_with('/') && path.starts_with(&mount.source);
        let of_kafka = survey.nodes.iter().flat_map(|node| {
            let config = node.config.iter().filter(|_| !node.config_is_one_file);
            config.chain(node.other_config.values()).chain(&node.data)
        });
        let mut of_kafka = of_kafka.filter_map(|dir| dir.on_node.as_deref().map(Path::new));
        let own = survey
            .services
            .iter()
            .filter(|one| one.is_own)
            .flat_map(|own| &own.mounts);
        let mut stores_outside =
            own.filter_map(|(at, own)| Some(Path::new(&own.source).join(self.store?.strip_prefix(at).ok()?)));
        let is_setup = is_below(target, OF_SETUP)
            || SETUP_NAMES
                .split(' ')
                .any(|name| Path::new(target).ends_with(name) || Path::new(&mount.source).ends_with(name));
        if service
            .label("project.working_dir")
            .is_some_and(|folder| holds(folder.as_ref()))
        {
            Some("it holds the project's folder")
        } else if self.store.is_some_and(holds) || stores_outside.any(|store| holds(&store)) {
            Some("it holds the backups")
        } else if of_kafka.any(|dir| holds(dir) || Path::new(&mount.source).starts_with(dir)) {
            Some("Kafka uses it too")
        } else if mount.content == Some(MountContent::File) {
            Some("a single file cannot be replaced; if it holds data, mount its folder")
        } else if mount.content == Some(MountContent::Sources) || mount.is_bind && is_setup {
            Some("it seems to hold sources or settings")
        } else {
            // A common slip with PostgreSQL's image, which declares a volume of its own there.
            let is_shadowed =
                target == "/var/lib/postgresql" && service.mounts.contains_key("/var/lib/postgresql/data");
            is_shadowed.then_some("the data are in another volume below it")
        }
    }
}

/// Looks at the first entries of a folder on this machine, and `depth` levels below it. What was created after `until` does not
/// count: a file that a test uploads must not turn the data of its seed into sources.
fn has_sources(folder: &Path, depth: u8, until: SystemTime) -> bool {
    let mut entries = std::fs::read_dir(folder).into_iter().flatten().flatten().take(100);
    entries.any(|entry| match entry.file_type() {
        Ok(kind) if kind.is_dir() => depth > 0 && has_sources(&entry.path(), depth - 1, until),
        _ => {
            let path = entry.path();
            let is_source = path
                .extension()
                .is_some_and(|end| OF_SOURCES.split(' ').any(|known| end == known));
            is_source && birth(&path).is_some_and(|born| born <= until)
        }
    })
}

fn birth(file: &Path) -> Option<SystemTime> {
    let facts = file.metadata().ok()?;
    facts.created().or_else(|_| facts.modified()).ok()
}

fn is_below(path: &str, folders: &str) -> bool {
    folders.split(' ').any(|folder| Path::new(path).starts_with(folder))
}

fn require_data(name: &str, all: &[Neighbour]) -> Result<(), Error> {
    let meant: Vec<&Neighbour> = all.iter().filter(|one| is_called(&one.service, name)).collect();
    let error = |why: &str| Error::usage(format!("--with-data {name}: {why}"));
    for data in meant.iter().map(|one| &one.data) {
        let outer = |inner: &String| {
            data.iter()
                .find(|outer| *outer != inner && Path::new(inner).starts_with(outer))
        };
        if let Some((inner, outer)) = data.iter().find_map(|inner| Some((inner, outer(inner)?))) {
            let hint = "mount them side by side, or keep all data in one volume";
            return Err(error(&format!(
                "{outer} cannot be replaced, since {inner} is mounted within it"
            ))
            .hint(hint));
        }
    }
    if meant.iter().any(|one| !one.data.is_empty()) {
        return Ok(());
    }
    let Some(first) = meant.iter().min_by_key(|one| is_one_off(&one.service)) else {
        let names: BTreeSet<&str> = all
            .iter()
            .filter(|one| !one.is_barred)
            .map(|one| one.service.name.as_str())
            .collect();
        return Err(error("Kafka's Compose project has no container of such a service, apart from Kafka's own").hint(match names.is_empty() {
            true => "for a container outside the project, add a [[companion]] with `data` to the file that `kbo init` writes".to_owned(),
            false => format!("start it, or choose among {}", Vec::from_iter(names).join(", ")),
        }));
    };
    Err(match first.left_out {
        Some(why) => error(&format!("{} cannot be a companion: {why}", first.service.container)),
        None => error(
            &[
                &["it has no volume or folder with data".to_owned()],
                &first.warnings[..],
            ]
            .concat()
            .join("; "),
        )
        .hint(format!("name the directory in its container: --with-data {name}:/PATH")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_is_newer_than_the_first_backup_does_not_turn_data_into_sources() {
        let folder = tempfile::tempdir().unwrap();
        let before = SystemTime::now() - std::time::Duration::from_secs(60);
        std::fs::write(folder.path().join("upload.js"), "").unwrap();
        assert!(!has_sources(folder.path(), 1, before));
        assert!(has_sources(folder.path(), 1, SystemTime::now()));
    }
}
