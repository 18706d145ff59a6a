//! Volumes with a `device` option, which compose files use for a separate disk or folder. The engine mounts them when a
//! container starts, and unmounts them after it has stopped.

use std::collections::BTreeMap;

use bollard::Docker;
use bollard::models::{MountPoint, Volume};
use kbo_core::ports::node::EngineMount;

use super::extent::joined;

/// Finds these volumes among a container's mounts, by their path in the container. Volumes that cannot be inspected are
/// omitted.
pub async fn by_engine(docker: &Docker, mounts: &[MountPoint]) -> BTreeMap<String, EngineMount> {
    let mut found = BTreeMap::new();
    let volumes = mounts.iter().filter(|mount| mount.typ.as_deref() == Some("volume"));
    for mount in volumes {
        let (Some(name), Some(destination)) = (&mount.name, &mount.destination) else {
            continue;
        };
        match docker.inspect_volume(name).await {
            Ok(volume) => {
                let subpath = mount
                    .source
                    .as_deref()
                    .and_then(|source| source.strip_prefix(&volume.mountpoint));
                let mounted = of(&volume).map(|mounted| match (mounted, subpath) {
                    (EngineMount::Folder(folder), Some(subpath)) => EngineMount::Folder(joined(&folder, subpath)),
                    (mounted, _) => mounted,
                });
                found.extend(mounted.map(|mounted| (destination.clone(), mounted)));
            }
            Err(error) => tracing::debug!(volume = name, %error, "cannot inspect the volume"),
        }
    }
    found
}

fn of(volume: &Volume) -> Option<EngineMount> {
    let device = volume.options.get("device").filter(|device| !device.is_empty())?;
    let flags = volume.options.get("o").map_or("", String::as_str);
    let is_folder = flags.split(',').any(|flag| matches!(flag.trim(), "bind" | "rbind"));
    Some(match is_folder {
        true => EngineMount::Folder(device.clone()),
        false => EngineMount::Device(device.clone()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_that_a_volume_binds_is_told_from_a_disk() {
        let of = |options: &[(&str, &str)]| {
            let options = options
                .iter()
                .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
            super::of(&Volume {
                options: options.collect(),
                ..Volume::default()
            })
        };
        assert_eq!(of(&[]), None);
        let folder = of(&[("type", "none"), ("o", "rw,bind"), ("device", "/mnt/kafka")]);
        assert_eq!(folder, Some(EngineMount::Folder("/mnt/kafka".to_owned())));
        let disk = of(&[("type", "ext4"), ("device", "/dev/sdb")]);
        assert_eq!(disk, Some(EngineMount::Device("/dev/sdb".to_owned())));
    }
}
