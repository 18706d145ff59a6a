//! Describes a container that does not exist yet as if it did. This is sufficient for creating a helper beside it.

use std::collections::HashMap;
use std::path::Path;

use bollard::Docker;
use bollard::errors::Error;
use bollard::models::{
    ContainerInspectResponse, EndpointSettings, HostConfig, MountPoint, MountType, NetworkSettings, VolumeCreateRequest,
};
use bollard::query_parameters::InspectImageOptions;
use kbo_core::container::Body;
use kbo_core::ports::node::NodeError;

use super::DockerSettings;
use super::engine::explain;
use super::mounts::Layout;
use crate::engine_api::{containers, extent};

/// Pulls an image, unless the engine has it.
pub(super) async fn pull(docker: &Docker, host: &str, image: &str) -> Result<(), NodeError> {
    let fail = |doing: &str, error: &Error| explain(host, doing, error);
    match docker.inspect_image(image, None::<InspectImageOptions>).await {
        Ok(_) => {}
        Err(Error::DockerResponseServerError { status_code: 404, .. }) => {
            containers::pull(docker, image).await.map_err(|error| {
                fail(&format!("pull the image {image}"), &error)
                    .hint(format!("docker pull {image}, or docker load, on the engine's machine"))
            })?;
        }
        Err(error) => return Err(fail(&format!("inspect the image {image}"), &error)),
    }
    Ok(())
}

/// The result of inspecting the container that `body` defines. Missing volumes are created if `settings` allows it, and
/// otherwise omitted.
pub(super) async fn inspected(
    docker: &Docker,
    settings: &DockerSettings,
    body: &Body,
) -> Result<ContainerInspectResponse, NodeError> {
    let fail = |doing: &str, error: &Error| explain(&settings.host, doing, error);
    let image = settings.helper_image.as_deref().unwrap_or_else(|| body.image());
    pull(docker, &settings.host, image).await?;
    let host: HostConfig = serde_json::from_value(body.0["HostConfig"].clone()).unwrap_or_default();
    let mut mounts = Vec::new();
    for (source, subpath, target) in sources(&host) {
        if source.starts_with('/') {
            mounts.push(MountPoint {
                typ: Some("bind".into()),
                source: Some(source),
                destination: Some(target),
                ..Default::default()
            });
            continue;
        }
        let found = if settings.make_volumes {
            let request = VolumeCreateRequest {
                name: Some(source.clone()),
                ..Default::default()
            };
            docker.create_volume(request).await
        } else {
            docker.inspect_volume(&source).await
        };
        match found {
            Ok(volume) => mounts.push(MountPoint {
                typ: Some("volume".into()),
                name: Some(source),
                source: Some(extent::joined(&volume.mountpoint, &subpath)),
                destination: Some(target),
                ..Default::default()
            }),
            Err(Error::DockerResponseServerError { status_code: 404, .. }) => {}
            Err(error) => return Err(fail(&format!("inspect the volume {source}"), &error)),
        }
    }
    let network = host.network_mode.clone().unwrap_or_else(|| "bridge".to_owned());
    Ok(ContainerInspectResponse {
        image: Some(image.to_owned()),
        host_config: Some(host),
        network_settings: Some(NetworkSettings {
            networks: Some(HashMap::from([(network, EndpointSettings::default())])),
            ..Default::default()
        }),
        mounts: Some(mounts),
        ..Default::default()
    })
}

/// Leaves out the mounts in a directory that the engine has refused to mount because it is missing. Returns whether
/// there were any.
pub(super) fn forget_missing(node: &mut ContainerInspectResponse, layout: &Layout, error: &NodeError) -> bool {
    let is_missing = |source: &&String| {
        let mut said = error.message.split("path does not exist: ").skip(1);
        said.any(|rest| rest.split_whitespace().next() == Some(source.as_str()))
    };
    let (Some(missing), Some(mounts)) = (layout.sources.iter().find(is_missing), &mut node.mounts) else {
        return false;
    };
    let before = mounts.len();
    mounts.retain(|mount| !Path::new(mount.source.as_deref().unwrap_or_default()).starts_with(missing));
    mounts.len() < before
}

/// Source, subpath and path in the container of all volumes and bind mounts.
fn sources(host: &HostConfig) -> Vec<(String, String, String)> {
    let binds = host.binds.iter().flatten().filter_map(|bind| {
        let mut parts = bind.split(':');
        Some((parts.next()?.to_owned(), String::new(), parts.next()?.to_owned()))
    });
    let mounts = host
        .mounts
        .iter()
        .flatten()
        .filter(|mount| matches!(mount.typ, Some(MountType::BIND | MountType::VOLUME)))
        .filter_map(|mount| {
            let subpath = mount
                .volume_options
                .as_ref()
                .and_then(|options| options.subpath.clone());
            Some((
                mount.source.clone()?,
                subpath.unwrap_or_default(),
                mount.target.clone()?,
            ))
        });
    binds.chain(mounts).collect()
}
