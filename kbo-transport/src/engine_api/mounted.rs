//! What a container mounts beside Kafka's data, as its engine shows it.

use std::path::{Component, Path};

use bollard::Docker;
use bollard::errors::Error;

use super::files::tar_of;

/// Paths that belong to the machine.
const OF_MACHINE: &str = "/proc /sys /dev /var/log /etc/localtime /etc/timezone /etc/hosts /etc/hostname /etc/resolv.conf \
    /etc/passwd /etc/group /usr/share/zoneinfo";

/// Whether Kafka may need what is mounted at `target`. It does not need its own output, or an image's volume for data that are elsewhere.
pub fn may_be_needed(source: &str, target: &str) -> bool {
    let path = Path::new(target);
    source.starts_with('/')
        && !OF_MACHINE.split(' ').any(|own| path.starts_with(own))
        && !["log", "logs", "tmp", "/var/lib/kafka", "/var/lib/kafka/data"]
            .iter()
            .any(|end| path.ends_with(end))
        && path.extension().is_none_or(|extension| extension != "sock")
}

/// Whether a Streams application may have its state in what is mounted at `target`.
pub fn may_hold_state(source: &str, target: &str) -> bool {
    let mut others = OF_MACHINE.split(' ').chain(["/run", "/var/run"]);
    source.starts_with('/') && source != "/" && !others.any(|other| Path::new(target).starts_with(other))
}

/// Whether one of two paths is the other, or contains it.
pub fn overlap(one: &str, other: &str) -> bool {
    Path::new(one).starts_with(other) || Path::new(other).starts_with(one)
}

/// Whether the path is a file, or a directory with entries. In doubt it is.
pub async fn is_filled(docker: &Docker, container: &str, path: &str) -> bool {
    match tar_of(docker, container, path, 8 << 10).await {
        Ok(Some(tar)) => !all(&tar, |_, entry| entry.header().entry_type().is_dir()),
        Err(Error::DockerResponseServerError { status_code: 404, .. }) => false,
        _ => true,
    }
}

/// Whether the path is a directory that every backup can take along: a small one, with nothing that an archive refuses.
pub(crate) async fn is_plain_dir(docker: &Docker, container: &str, path: &str) -> bool {
    let Ok(Some(tar)) = tar_of(docker, container, path, 64 << 20).await else {
        return false;
    };
    all(&tar, |at, entry| match entry.header().entry_type() {
        tar::EntryType::Directory => true,
        _ if at == 0 => false,
        tar::EntryType::Regular | tar::EntryType::Link => true,
        tar::EntryType::Symlink => entry.link_name().ok().flatten().is_some_and(|target| {
            target
                .components()
                .all(|part| matches!(part, Component::Normal(_) | Component::CurDir))
        }),
        _ => false,
    })
}

fn all(tar: &[u8], holds: impl Fn(usize, &tar::Entry<'_, &[u8]>) -> bool) -> bool {
    let mut archive = tar::Archive::new(tar);
    let Ok(entries) = archive.entries() else { return false };
    entries
        .enumerate()
        .all(|(at, entry)| entry.is_ok_and(|entry| holds(at, &entry)))
}
