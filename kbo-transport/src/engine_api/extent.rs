//! Corrects what an engine says of a container's mounts, so that the source of each is what the container sees and no more.
//!
//! For a subpath of a volume, both engines give the volume's root. Docker has the subpath in `HostConfig.Mounts`, and Podman only in its own
//! API. The source of an image or an overlay is the engine's own business. kbo-node's `dirs/extent.rs` holds the result against the kernel.

use bollard::models::{ContainerInspectResponse, MountPoint};
use serde_json::{Value, json};

/// Whether this answer to an inspect is Podman's, and lacks something if there is a subpath.
pub(super) fn may_hide_subpaths(inspected: &Value) -> bool {
    inspected["HostConfig"]["Runtime"] == "oci" && list(&inspected["Mounts"]).any(|mount| mount["Type"] == "volume")
}

/// `native` is Podman's own answer, or null.
pub(super) fn correct(inspected: &mut Value, native: &Value) {
    let mut mounts = Vec::from_iter(list(&inspected["Mounts"]).cloned());
    for mount in &mut mounts {
        let target = text(&mount["Destination"]).to_owned();
        if mount["Type"] == "volume" {
            if let Some(subpath) = told_by_podman(native, &target) {
                define_subpath(&mut inspected["HostConfig"], mount, subpath);
            }
            let defined = list(&inspected["HostConfig"]["Mounts"]).find(|one| is_at(text(&one["Target"]), &target));
            let subpath = defined.map_or("", |one| text(&one["VolumeOptions"]["Subpath"]));
            mount["Source"] = json!(joined(text(&mount["Source"]), subpath));
        }
        let is_overlay = |bind: &Value| is_bind_at(bind, &target) && text(bind).contains("lowerdir=");
        if mount["Type"] == "bind" && list(&inspected["HostConfig"]["Binds"]).any(is_overlay) {
            mount["Type"] = json!("overlay");
        }
        if other_kind(text(&mount["Type"])).is_some() {
            mount["Source"] = json!("");
        }
    }
    // Podman lists an image a second time, as the overlay that holds it.
    let images = Vec::from_iter(mounts.iter().filter(|mount| mount["Type"] == "image").cloned());
    mounts.retain(|mount| {
        mount["Type"] != "overlay" || images.iter().all(|image| image["Destination"] != mount["Destination"])
    });
    if inspected["Mounts"].is_array() {
        inspected["Mounts"] = json!(mounts);
    }
}

/// The containers of `--volumes-from`. Docker passes their subpaths on, and Podman does not.
pub(super) fn lenders(inspected: &Value) -> Vec<String> {
    let named = list(&inspected["HostConfig"]["VolumesFrom"]).filter(|_| inspected["HostConfig"]["Runtime"] != "oci");
    let names = named.filter_map(|lender| text(lender).split(':').next());
    // A container may have got the name of its lender since.
    let is_other = |name: &&str| *name != text(&inspected["Name"]).trim_start_matches('/');
    names.filter(is_other).map(str::to_owned).collect()
}

/// Takes over the subpaths of a lender's mounts, except where the container has a mount of its own.
pub(super) fn inherit(container: &mut ContainerInspectResponse, lent: &[MountPoint]) {
    let host = json!(container.host_config);
    for mount in container
        .mounts
        .iter_mut()
        .flatten()
        .filter(|mount| mount.name.is_some())
    {
        let target = mount.destination.as_deref().unwrap_or_default();
        let is_own = list(&host["Binds"]).any(|bind| is_bind_at(bind, target))
            || list(&host["Mounts"]).any(|one| is_at(text(&one["Target"]), target));
        let is_same = |one: &&MountPoint| (&one.name, &one.destination) == (&mount.name, &mount.destination);
        if let Some(same) = lent.iter().find(is_same).filter(|_| !is_own) {
            mount.source.clone_from(&same.source);
        }
    }
}

/// The type of a mount, unless it is one with which kbo works.
pub fn other_kind(kind: &str) -> Option<&str> {
    Some(kind).filter(|kind| !["", "bind", "volume", "tmpfs"].contains(kind))
}

/// The directory of a subpath.
pub fn joined(source: &str, subpath: &str) -> String {
    let parts = subpath.split('/').filter(|part| !matches!(*part, "" | "."));
    let mut path = std::path::PathBuf::from(source);
    for part in parts {
        if part == ".." {
            path.pop();
        } else {
            path.push(part);
        }
    }
    path.display().to_string()
}

/// Before 5.4, Podman has it only in the command that has created the container.
fn told_by_podman<'a>(native: &'a Value, target: &str) -> Option<&'a str> {
    let listed = list(&native["Mounts"]).find(|mount| is_at(text(&mount["Destination"]), target));
    let of_command = |word: &'a Value| {
        let value = |keys: &[&str]| {
            let options = text(word).trim_start_matches("--mount=").split(',');
            let mut pairs = options.filter_map(|option| option.split_once('='));
            pairs.find_map(|(key, value)| keys.contains(&key).then_some(value))
        };
        value(&["dst", "dest", "destination", "target"]).filter(|at| is_at(at, target))?;
        value(&["subpath", "volume-subpath"])
    };
    let told = listed.and_then(|mount| mount["SubPath"].as_str());
    told.or_else(|| list(&native["Config"]["CreateCommand"]).find_map(of_command))
        .filter(|subpath| !subpath.is_empty())
}

/// Writes it into the definition as Docker would. A container that is made from that must not get the whole volume.
fn define_subpath(host: &mut Value, mount: &Value, subpath: &str) {
    let target = text(&mount["Destination"]);
    if let Some(binds) = host["Binds"].as_array_mut() {
        binds.retain(|bind| !is_bind_at(bind, target));
    }
    let others = list(&host["Mounts"]).filter(|one| !is_at(text(&one["Target"]), target));
    let defined = json!({
        "Type": "volume",
        "Source": mount["Name"],
        "Target": target,
        "ReadOnly": mount["RW"] == false,
        "VolumeOptions": { "Subpath": subpath },
    });
    host["Mounts"] = Value::from_iter(others.cloned().chain([defined]));
}

fn is_bind_at(bind: &Value, target: &str) -> bool {
    text(bind).split(':').nth(1).is_some_and(|at| is_at(at, target))
}

fn is_at(one: &str, other: &str) -> bool {
    std::path::Path::new(one) == std::path::Path::new(other)
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_is_what_the_container_sees_by_the_words_of_either_engine() {
        let volume =
            json!({ "Type": "volume", "Name": "shared", "Source": "/v/_data", "Destination": "/data", "RW": true });
        let of_docker =
            json!({ "Mounts": [{ "Type": "volume", "Target": "/data/", "VolumeOptions": { "Subpath": "./a/b/" } }] });
        let of_podman = json!({ "Binds": ["shared:/data:rbind"] });
        for (host, native) in [
            (&of_docker, Value::Null),
            (
                &of_podman,
                json!({ "Mounts": [{ "Destination": "/data", "SubPath": "a/b" }] }),
            ),
            (
                &of_podman,
                json!({ "Config": { "CreateCommand": ["--mount", "type=volume,src=shared,dst=/data,subpath=a/b"] } }),
            ),
        ] {
            let mut inspected = json!({ "Mounts": [volume], "HostConfig": host });
            correct(&mut inspected, &native);
            assert_eq!(inspected["Mounts"][0]["Source"], "/v/_data/a/b", "{native}");
            assert_eq!(
                list(&inspected["HostConfig"]["Binds"]).count(),
                0,
                "a new container would get the whole volume"
            );
        }
    }

    #[test]
    fn an_image_has_no_source_and_is_listed_once() {
        let mut inspected = json!({
            "Mounts": [
                { "Type": "image", "Source": "plugins", "Destination": "/img" },
                { "Type": "bind", "Source": "/o/merge", "Destination": "/img" },
            ],
            "HostConfig": { "Binds": ["/o/merge:/img:lowerdir=/l,private"] },
        });
        correct(&mut inspected, &Value::Null);
        assert_eq!(
            inspected["Mounts"],
            json!([{ "Type": "image", "Source": "", "Destination": "/img" }])
        );
    }
}
