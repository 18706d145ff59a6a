//! Where the containers of an engine belong: their Compose projects and networks, and which of them runs this program.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use bollard::Docker;
use bollard::models::{ContainerInspectResponse, MountPoint};
use kbo_core::container::anonymous_volume;
use kbo_core::ports::node::NodeError;

use super::read;

/// A container and where it belongs.
#[derive(Debug, Clone)]
pub struct Placed {
    /// Id assigned by the engine.
    pub id: String,
    /// Name of the container.
    pub name: String,
    /// Its Compose project or stack.
    pub project: Option<String>,
    /// Its labels, in which Compose notes the project's folder and files.
    pub labels: BTreeMap<String, String>,
    /// The networks on which it can reach other containers.
    pub networks: BTreeSet<String>,
    /// The ports that it publishes: each inside with the one outside.
    pub published: BTreeSet<(u16, u16)>,
    /// Its last start, by the clock of the engine.
    pub started: Option<jiff::Timestamp>,
    /// Its mounts, if this program runs in it.
    pub own_mounts: Option<Vec<OwnMount>>,
}

/// A mount of the container that runs this program.
#[derive(Debug, Clone)]
pub struct OwnMount {
    /// Path in the container.
    pub target: PathBuf,
    /// Path on the engine's machine.
    pub source: String,
    /// What it is, if its files do not outlast `docker compose down -v`.
    pub fleeting: Option<String>,
}

/// Lists all containers of an engine, by name. No file of theirs is read.
///
/// # Errors
/// Fails if the engine does not answer.
pub async fn placed(host: &str) -> Result<Vec<Placed>, NodeError> {
    let docker = read::connect(host).await?;
    let all = read::inspected(&docker, host).await?;
    let own = own(&all);
    let mut placed = vec![];
    for (at, container) in all.into_iter().enumerate() {
        let seen = read::seen(container.clone());
        let mut own_mounts = (own == Some(at)).then(Vec::new);
        if let Some(mounts) = &mut own_mounts {
            for mount in container.mounts.unwrap_or_default() {
                mounts.push(OwnMount {
                    fleeting: fleeting(&docker, &mount, seen.project.as_ref()).await,
                    target: mount.destination.unwrap_or_default().into(),
                    source: mount.source.unwrap_or_default(),
                });
            }
        }
        let (networks, ports) = container
            .network_settings
            .map(|settings| (settings.networks, settings.ports))
            .unwrap_or_default();
        let published = ports.into_iter().flatten().filter_map(|(port, bindings)| {
            Some((
                port.strip_suffix("/tcp")?.parse().ok()?,
                bindings?.first()?.host_port.as_ref()?.parse().ok()?,
            ))
        });
        placed.push(Placed {
            published: published.collect(),
            id: container.id.unwrap_or_default(),
            name: seen.name,
            project: seen.project,
            labels: container
                .config
                .and_then(|config| config.labels)
                .into_iter()
                .flatten()
                .collect(),
            networks: networks
                .unwrap_or_default()
                .into_keys()
                .filter(|name| name != "none")
                .collect(),
            started: seen.started,
            own_mounts,
        });
    }
    Ok(placed)
}

/// Finds this program's container. The engine mounts /etc/hostname from a folder that has the id in its path. Containers that share
/// a network share that file too, and are told apart by their mounts.
pub(super) fn own(all: &[ContainerInspectResponse]) -> Option<usize> {
    let mountinfo = std::fs::read_to_string("/proc/self/mountinfo").ok()?;
    let mounts = mountinfo.lines().filter_map(|line| {
        let mut fields = line.split(' ');
        Some((fields.nth(3)?, fields.next()?.replace("\\040", " ")))
    });
    let mounts: Vec<(&str, String)> = mounts.collect();
    let (source, _) = mounts.iter().find(|(_, target)| target == "/etc/hostname")?;
    let is_named = |id: &str| source.split('/').any(|part| part.len() == 64 && part == id);
    let is_here = |path: &str| {
        let real = Path::new(path).canonicalize();
        real.is_ok_and(|real| mounts.iter().any(|(_, target)| real == Path::new(target)))
    };
    let candidates = all.iter().enumerate().filter(|(_, container)| {
        let mode = container
            .host_config
            .as_ref()
            .and_then(|host| host.network_mode.as_deref());
        let joined = mode.and_then(|mode| mode.strip_prefix("container:"));
        let runs = container
            .state
            .as_ref()
            .is_some_and(|state| state.running == Some(true));
        runs && joined.or(container.id.as_deref()).is_some_and(is_named)
    });
    let best = candidates.max_by_key(|(_, container)| {
        let targets = container
            .mounts
            .iter()
            .flatten()
            .filter_map(|mount| mount.destination.as_deref());
        (targets.clone().all(is_here), targets.count())
    });
    best.map(|(at, _)| at)
}

async fn fleeting(docker: &Docker, mount: &MountPoint, project: Option<&String>) -> Option<String> {
    if mount.typ.as_deref() == Some("tmpfs") {
        return Some("a tmpfs".to_owned());
    }
    let volume = docker.inspect_volume(mount.name.as_deref()?).await.ok()?;
    if anonymous_volume(&volume.mountpoint).is_some() {
        return Some("an anonymous volume".to_owned());
    }
    if volume.options.contains_key("device") {
        // Removing a volume leaves the files of the folder, disk or share that it stands for.
        return (volume.options.get("type")? == "tmpfs").then(|| "a tmpfs".to_owned());
    }
    let owner = read::PROJECTS.iter().find_map(|label| volume.labels.get(*label));
    // Compose also takes a volume for its own that somebody has made under the name that it would choose.
    let project = project?;
    let is_own = owner.map_or(volume.name.starts_with(&format!("{project}_")), |owner| {
        owner == project
    });
    is_own.then(|| format!("the project's volume {}", volume.name))
}
