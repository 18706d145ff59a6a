//! The writable layer of a container: the directory of the engine's machine with all that the container writes outside its mounts.

use std::path::Path;

use bollard::Docker;
use bollard::errors::Error;
use bollard::exec::StartExecResults;
use bollard::models::{ContainerInspectResponse, ExecConfig};
use bollard::query_parameters::UploadToContainerOptions;
use futures_util::{StreamExt, TryStreamExt};
use serde_json::json;

use super::{containers, files};

/// With the containerd image store the engine does not name a container's layer. This file in the container keeps
/// the answer, since an undo needs it after the stop.
const NOTE: &str = "/.kbo-layer";

/// The upper directory of the container's overlay filesystem.
pub async fn upper(docker: &Docker, container: &ContainerInspectResponse) -> Option<String> {
    let driver = container.graph_driver.as_ref();
    if let Some(upper) = driver.and_then(|driver| driver.data.get("UpperDir")) {
        return Some(upper.clone());
    }
    let is_overlay = container.driver.as_ref().is_some_and(|name| name.contains("overlay"));
    let id = container.id.as_deref().filter(|_| is_overlay)?;
    let note = files::file(docker, id, NOTE).await.unwrap_or_default();
    // An image that was committed from a container has that container's note.
    let noted = String::from_utf8_lossy(&note).strip_prefix(id).and_then(snapshot);
    let is_down = container
        .state
        .as_ref()
        .is_some_and(|state| state.running == Some(false));
    let found = match noted {
        None if is_down => search(docker, container, id).await,
        _ => mount_table(docker, id).await.as_deref().and_then(upper_in),
    };
    match found {
        Some(upper) if noted.as_ref() != Some(&upper) => {
            put(docker, id, NOTE, Some(&format!("{id} {upper}\n"))).await.ok()?;
            Some(upper)
        }
        _ => noted,
    }
}

/// Finds the layer of a stopped container. The engine writes a note into it, and a new container looks for that beside its own layer.
async fn search(docker: &Docker, container: &ContainerInspectResponse, id: &str) -> Option<String> {
    const LOOK: &str = r#"cd /kbo/layers && for note in */fs"$1"; do
        [ -f "$note" ] && read -r line <"$note" && [ "$line" = "$0" ] && echo "${note%"$1"}"; done"#;
    let tag = container.config.as_ref().and_then(|config| config.image.as_ref());
    // The image by its id is gone once its tag has been built again.
    for image in container.image.iter().chain(tag) {
        let run = async |command: &[&str], layers: Option<&Path>| {
            let mount =
                layers.map(|path| json!({ "Type": "bind", "Source": path, "Target": "/kbo/layers", "ReadOnly": true }));
            let body = json!({
                "Image": image, "Entrypoint": command, "Cmd": [], "User": "0:0", "WorkingDir": "/",
                "Healthcheck": { "Test": ["NONE"] },
                "Labels": { containers::HELPER_LABEL: "1" },
                "HostConfig": {
                    "Mounts": Vec::from_iter(mount), "NetworkMode": "none", "SecurityOpt": ["label=disable"], "UsernsMode": "host",
                },
            });
            let name = format!("kbo-helper-layer-{}", jiff::Timestamp::now().as_nanosecond());
            let said = containers::output_of(docker, &name, serde_json::from_value(body).ok()?).await;
            said.inspect_err(|error| tracing::debug!(%error, "no search for the layer"))
                .ok()
        };
        let Some(table) = run(&["cat", "/proc/self/mountinfo"], None).await else {
            continue;
        };
        let (own, wanted) = (upper_in(&table)?, format!("{id} wanted"));
        let layers = Path::new(&own).parent()?.parent()?;
        put(docker, id, NOTE, Some(&format!("{wanted}\n"))).await.ok()?;
        let said = run(&["sh", "-c", LOOK, &wanted, NOTE], Some(layers)).await?;
        let [found] = Vec::from_iter(said.lines())[..] else {
            return None;
        };
        return snapshot(layers.join(found).to_str()?);
    }
    None
}

async fn mount_table(docker: &Docker, id: &str) -> Option<String> {
    let cat = ExecConfig {
        cmd: Some(vec!["cat".into(), "/proc/self/mountinfo".into()]),
        attach_stdout: Some(true),
        ..Default::default()
    };
    let exec = docker.create_exec(id, cat).await.ok()?;
    let StartExecResults::Attached { output, .. } = docker.start_exec(&exec.id, None).await.ok()? else {
        return None;
    };
    let text = output.take(64).map_ok(|piece| piece.to_string()).try_collect();
    tokio::time::timeout(docker.timeout(), text).await.ok()?.ok()
}

fn upper_in(mount_table: &str) -> Option<String> {
    let root = mount_table.lines().find(|line| line.split(' ').nth(4) == Some("/"))?;
    root.split(',')
        .find_map(|option| snapshot(option.strip_prefix("upperdir=")?))
}

/// The container has given this path, so it counts only if it has the form of a layer.
fn snapshot(path: &str) -> Option<String> {
    let path = path.trim();
    let is_layer = matches!(
        path.split('/').collect::<Vec<_>>()[..],
        ["", .., "snapshots", _, "fs"] | ["", .., "overlay2" | "overlay", _, "diff"]
    );
    (is_layer && !path.contains("..")).then(|| path.to_owned())
}

/// Creates a file with this text in a container, or a directory without one. Both are root's alone.
pub async fn put(docker: &Docker, container: &str, path: &str, text: Option<&str>) -> Result<(), Error> {
    let bytes = text.unwrap_or_default().as_bytes();
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(text.map_or(tar::EntryType::Directory, |_| tar::EntryType::Regular));
    header.set_mode(text.map_or(0o700, |_| 0o600));
    header.set_size(bytes.len() as u64);
    let mut tar = tar::Builder::new(vec![]);
    tar.append_data(&mut header, Path::new(path.trim_start_matches('/')), bytes)?;
    let options = UploadToContainerOptions {
        path: "/".into(),
        ..Default::default()
    };
    let body = bollard::body_full(tar.into_inner()?.into());
    docker.upload_to_container(container, Some(options), body).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mount_table_counts_only_if_it_names_a_layer_for_the_root() {
        let table = |point: &str, upper: &str| {
            upper_in(&format!(
                "9 8 0:5 / /proc rw - proc proc rw\n8 1 0:4 / {point} rw - overlay overlay rw,lowerdir=/l,upperdir={upper},workdir=/w"
            ))
        };
        let layer = "/var/lib/containerd/io.containerd.snapshotter.v1.overlayfs/snapshots/17/fs";
        assert_eq!(table("/", layer).as_deref(), Some(layer));
        assert_eq!(table("/data", layer), None);
        assert_eq!(table("/", "/etc"), None);
        assert_eq!(table("/", "/snapshots/../fs"), None);
    }
}
