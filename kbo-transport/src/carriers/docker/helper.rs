//! The definition of the helper container.

use std::collections::HashMap;

use bollard::Docker;
use bollard::errors::Error;
use bollard::models::{
    ContainerCreateBody, ContainerCreateResponse, ContainerInspectResponse, HealthConfig, HostConfig,
    HostConfigCgroupnsModeEnum, HostConfigLogConfig, Mount, MountType, RestartPolicy, RestartPolicyNameEnum,
};
use bollard::query_parameters::{CreateImageOptions, InspectImageOptions};
use futures_util::TryStreamExt;
use kbo_core::ports::node::{NodeError, NodeErrorKind};

use super::inside::{CGROUPS_IN_HELPER, LEASES, SOCKET_IN_HELPER};
use super::mounts::{Layout, target};
use super::{DockerSettings, HELPER_LABEL, NODE_LABEL};
use crate::engine_api::containers;

/// Name of the program in the helper's root directory, which exists in every image.
pub(super) const PROGRAM: &str = "kbo-agent";

/// An image without files, for a helper whose node has lost its image.
const EMPTY_IMAGE: &str = "localhost/kbo-helper:empty";

/// The networks from which the listeners of the node's container can be reached.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Network {
    mode: String,
    /// Additional networks, which are connected after the helper has been created.
    pub(super) others: Vec<String>,
}

impl Network {
    /// A companion is reached while the others are down, and the network of a container that is down cannot be joined.
    pub(super) fn usable_for(mut self, settings: &DockerSettings) -> Self {
        if settings.is_companion && self.mode.starts_with("container:") {
            "none".clone_into(&mut self.mode);
        }
        self
    }

    /// The namespace of the running container itself, for which the engine has nothing to set up. Only under Docker's usual runtime and
    /// profile can the agent enter the next one; and Podman would not remove a container that a helper depends on.
    pub(super) fn shared_with(node: &ContainerInspectResponse) -> Self {
        let own = Self::of(node);
        let is_usual = node.host_config.as_ref().and_then(|host| host.runtime.as_deref()) == Some("runc")
            && matches!(node.app_armor_profile.as_deref(), None | Some("" | "docker-default"));
        match &node.id {
            Some(id) if is_usual && !is_special(&own.mode) => Self {
                mode: format!("container:{id}"),
                others: Vec::new(),
            },
            _ => own,
        }
    }

    pub(super) fn of(node: &ContainerInspectResponse) -> Self {
        let mode = node
            .host_config
            .as_ref()
            .and_then(|host| host.network_mode.clone())
            .unwrap_or_default();
        if is_special(&mode) {
            return Self {
                mode,
                others: Vec::new(),
            };
        }
        let networks = node
            .network_settings
            .as_ref()
            .and_then(|settings| settings.networks.as_ref());
        let mut names: Vec<String> = networks
            .map(|networks| networks.keys().cloned().collect())
            .unwrap_or_default();
        // The network that the container was created with comes first.
        names.sort_by_key(|name| (*name != mode, name.clone()));
        let mut names = names.into_iter();
        Self {
            mode: names.next().unwrap_or(mode),
            others: names.collect(),
        }
    }
}

/// These modes can only be used by their name. Everything else is defined by the list of networks.
fn is_special(mode: &str) -> bool {
    mode == "host" || mode == "none" || mode.starts_with("container:")
}

/// Generates a name that shows which container the helper belongs to.
fn name(container: &str) -> String {
    let tag = crate::carriers::unique_tag();
    format!("kbo-helper-{}-{}", container.trim_start_matches('/'), &tag[8..])
}

/// The definition of the helper.
pub(super) fn body(
    settings: &DockerSettings,
    node: &ContainerInspectResponse,
    layout: &Layout,
    network: &Network,
    socket: &str,
) -> Result<ContainerCreateBody, NodeError> {
    // Refer to the image by its id, since its name may meanwhile denote another image that is not available here.
    let Some(image) = settings.helper_image.clone().or_else(|| node.image.clone()) else {
        let text = format!("container {}: the engine does not report its image", settings.container);
        return Err(NodeError::new(NodeErrorKind::Engine, text));
    };
    let labels = HashMap::from([
        (HELPER_LABEL.to_owned(), "1".to_owned()),
        (NODE_LABEL.to_owned(), settings.container.clone()),
    ]);
    Ok(ContainerCreateBody {
        image: Some(image),
        entrypoint: Some(vec![format!("/{PROGRAM}")]),
        env: Some(super::program::environment()),
        cmd: Some(settings.agent_args.clone()),
        // Root, because the agent links, renames and changes the owner of files that belong to Kafka's user.
        user: Some("0:0".into()),
        working_dir: Some("/".into()),
        open_stdin: Some(true),
        // The engine closes the agent's input when kbo disconnects, for whatever reason.
        stdin_once: Some(true),
        attach_stdin: Some(true),
        attach_stdout: Some(true),
        attach_stderr: Some(true),
        tty: Some(false),
        // In its container the agent ignores SIGTERM, and without its engine it can do nothing. With SIGTERM,
        // a restart of the engine would wait ten seconds for it while the cluster is down.
        stop_signal: Some("SIGKILL".into()),
        // The image's own health check would look for Kafka here.
        healthcheck: Some(HealthConfig {
            test: Some(vec!["NONE".into()]),
            ..Default::default()
        }),
        labels: Some(labels),
        host_config: Some(host_config(settings, node, layout, network, socket)),
        ..Default::default()
    })
}

/// Lets the helper see Kafka's process, read its files and enter its network. With the engine's socket it may do all that anyway.
pub(super) fn let_look_inside(body: &mut ContainerCreateBody) {
    let host = body.host_config.get_or_insert_default();
    host.pid_mode = Some("host".to_owned());
    host.cap_add = Some(vec!["SYS_ADMIN".to_owned(), "SYS_PTRACE".to_owned()]);
}

/// Creates the helper. The image of the node's container may be gone: the containerd image store drops it when its tag is built again.
/// The program needs nothing from an image, so the one that has the tag now will do, or an empty one.
pub(super) async fn create(
    docker: &Docker,
    settings: &DockerSettings,
    node: &ContainerInspectResponse,
    body: ContainerCreateBody,
) -> Result<ContainerCreateResponse, Error> {
    let create = async |image: Option<String>| {
        let (name, mut body) = (name(&settings.container), ContainerCreateBody { image, ..body.clone() });
        body.env.get_or_insert_default().push(super::way::variable(&name));
        containers::create(docker, &name, body).await
    };
    let is_gone = async |image: &Option<String>| {
        let Some(image) = image else { return true };
        matches!(
            docker.inspect_image(image, None::<InspectImageOptions>).await,
            Err(Error::DockerResponseServerError { status_code: 404, .. })
        )
    };
    let created = create(body.image.clone()).await;
    if created.is_ok() || settings.helper_image.is_some() || !is_gone(&body.image).await {
        return created;
    }
    let tag = node.config.as_ref().and_then(|config| config.image.clone());
    if !is_gone(&tag).await {
        return create(tag).await;
    }
    let empty = Some(EMPTY_IMAGE.to_owned());
    if is_gone(&empty).await {
        let options = CreateImageOptions {
            from_src: Some("-".to_owned()),
            repo: empty.clone(),
            ..Default::default()
        };
        // Two empty blocks are a tar without entries.
        let tar = bollard::body_full(vec![0; 1024].into());
        let imported = docker.create_image(Some(options), Some(tar), None);
        imported.try_for_each(|_| async { Ok(()) }).await?;
    }
    create(empty).await
}

/// The helper's weight against the 1024 of each Kafka, while that serves clients. It counts only if the processors are all busy. At the same
/// weight, the helpers of one engine made clients wait several times as long as the freeze itself. The agent raises it for the freeze.
const BESIDE_KAFKA: i64 = 128;

fn host_config(
    settings: &DockerSettings,
    node: &ContainerInspectResponse,
    layout: &Layout,
    network: &Network,
    socket: &str,
) -> HostConfig {
    let mount = |typ: MountType, source: &str, target: String| Mount {
        typ: Some(typ),
        source: Some(source.to_owned()),
        target: Some(target),
        ..Default::default()
    };
    // The engine creates a missing directory if it is in `Binds`, and refuses it in `Mounts`. `Binds` cannot have a colon.
    let (made, found): (Vec<_>, Vec<_>) =
        (layout.sources.iter().enumerate()).partition(|(_, source)| settings.make_volumes && !source.contains(':'));
    let made = made.into_iter().map(|(n, source)| format!("{source}:{}", target(n)));
    let leases = (settings.is_companion && settings.dirs.is_empty()).then(|| format!("{LEASES}:{LEASES}"));
    let binds: Vec<String> = made.chain(leases).collect();
    let folders = found
        .into_iter()
        .map(|(n, source)| mount(MountType::BIND, source, target(n)));
    let volumes = layout
        .volumes
        .iter()
        .enumerate()
        .map(|(n, name)| mount(MountType::VOLUME, name, format!("/kbo/v{n}")));
    let socket = mount(MountType::BIND, socket, SOCKET_IN_HELPER.to_owned());
    // Needed for every run, because it first cleans up after dead runs, which may have left the node frozen.
    let cgroups = mount(MountType::BIND, "/sys/fs/cgroup", CGROUPS_IN_HELPER.to_owned());
    // With its own pid namespace, the kernel would end all processes of the container together with the agent. And from
    // its own cgroup namespace, a process cannot access other cgroups.
    let of_the_machine = settings.freezes.then(|| "host".to_owned());
    let of_node = node.host_config.as_ref();
    HostConfig {
        binds: (!binds.is_empty()).then_some(binds),
        mounts: Some(folders.chain(volumes).chain([socket, cgroups]).collect()),
        pid_mode: of_the_machine,
        // That of a companion copies while the cluster is frozen.
        cpu_shares: (settings.yields && !settings.is_companion).then_some(BESIDE_KAFKA),
        cgroupns_mode: settings.freezes.then_some(HostConfigCgroupnsModeEnum::HOST),
        auto_remove: Some(true),
        network_mode: Some(network.mode.clone()),
        // Host names in Kafka's listeners must resolve to the same addresses as in the node's container.
        extra_hosts: if network.mode.starts_with("container:") {
            None
        } else {
            of_node.and_then(|h| h.extra_hosts.clone())
        },
        // Otherwise the engine would log the stream, and so write a copy of the whole backup to its disk.
        log_config: Some(HostConfigLogConfig {
            typ: Some("none".into()),
            config: None,
        }),
        restart_policy: Some(RestartPolicy {
            name: Some(RestartPolicyNameEnum::NO),
            maximum_retry_count: None,
        }),
        // With a label, SELinux would deny access to the files of the node's container.
        security_opt: Some(vec!["label=disable".into()]),
        // Use the numeric owners on disk, even if the engine remaps user ids for containers.
        userns_mode: Some("host".into()),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use bollard::models::{EndpointSettings, NetworkSettings};

    use super::*;

    fn node(mode: &str, networks: &[&str]) -> ContainerInspectResponse {
        ContainerInspectResponse {
            image: Some("sha256:1".into()),
            host_config: Some(HostConfig {
                network_mode: Some(mode.into()),
                ..Default::default()
            }),
            network_settings: Some(NetworkSettings {
                networks: Some(
                    networks
                        .iter()
                        .map(|name| ((*name).to_owned(), EndpointSettings::default()))
                        .collect(),
                ),
                ..Default::default()
            }),
            ..Default::default()
        }
    }

    #[test]
    fn the_helper_is_in_the_networks_of_the_node() {
        let network = |mode: &str, names: &[&str]| Network::of(&node(mode, names));
        assert_eq!(
            network("host", &["host"]),
            Network {
                mode: "host".into(),
                others: vec![]
            }
        );
        assert_eq!(
            network("b", &["a", "b", "c"]),
            Network {
                mode: "b".into(),
                others: vec!["a".into(), "c".into()]
            }
        );
        assert_eq!(
            network("default", &["bridge"]),
            Network {
                mode: "bridge".into(),
                others: vec![]
            }
        );
        assert_eq!(
            network("container:x", &[]),
            Network {
                mode: "container:x".into(),
                others: vec![]
            }
        );
    }

    #[test]
    fn a_network_is_only_shared_if_the_agent_can_enter_the_next_one() {
        for (mode, runtime, profile, expected) in [
            ("shop", "runc", "docker-default", "container:1d"),
            ("host", "runc", "", "host"),
            ("shop", "runsc", "", "shop"),
            ("shop", "runc", "unconfined", "shop"),
        ] {
            let mut node = node(mode, &[mode]);
            (node.id, node.app_armor_profile) = (Some("1d".into()), Some(profile.into()));
            node.host_config.as_mut().unwrap().runtime = Some(runtime.into());
            assert_eq!(Network::shared_with(&node).mode, expected);
        }
    }

    #[test]
    fn only_a_helper_that_yields_has_a_weight_of_its_own() {
        let (node, layout) = (
            node("host", &["host"]),
            Layout {
                sources: vec![],
                volumes: vec![],
                paths: vec![],
            },
        );
        let mut settings = DockerSettings::new("unix:///x", "kafka-1", vec![]);
        for (yields, weight) in [(false, None), (true, Some(128))] {
            settings.yields = yields;
            let made = host_config(&settings, &node, &layout, &Network::of(&node), "/run/x.sock");
            assert_eq!(made.cpu_shares, weight);
        }
    }

    #[test]
    fn the_helper_carries_its_node_and_no_restart_policy() {
        let settings = DockerSettings::new("unix:///x", "kafka-1", vec![]);
        let node = node("host", &["host"]);
        let layout = Layout {
            sources: vec!["/srv".into()],
            volumes: vec!["v".into()],
            paths: vec![],
        };
        let made = body(&settings, &node, &layout, &Network::of(&node), "/run/x.sock").unwrap();
        assert_eq!(made.labels.unwrap()[NODE_LABEL], "kafka-1");
        assert_eq!(made.image.as_deref(), Some("sha256:1"));
        assert_eq!(made.stop_signal.as_deref(), Some("SIGKILL"));
        let host = made.host_config.unwrap();
        assert_eq!(host.restart_policy.unwrap().name, Some(RestartPolicyNameEnum::NO));
        let targets: Vec<_> = host
            .mounts
            .unwrap()
            .into_iter()
            .filter_map(|mount| mount.target)
            .collect();
        assert_eq!(targets, ["/kbo/m0", "/kbo/v0", SOCKET_IN_HELPER, CGROUPS_IN_HELPER]);
        assert!(name("/kafka-1").starts_with("kbo-helper-kafka-1-"));
    }
}
