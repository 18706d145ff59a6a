//! What only Kafka's own container has: its process, its files, its Secrets and its ports.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_kafka::settings::config::NodeKafkaConfig;
use kbo_kafka::settings::provider::OF_KUBERNETES;
use kbo_transport::kubernetes::{PodObject, Server, Shell, TOKEN, items, text};
use parking_lot::MutexGuard;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use zeroize::Zeroizing;

use super::Pod;

/// What has been read of the last Kafka that ran. A pod's files go with it, so this also stands for a node that is down.
#[derive(Default)]
pub(super) struct Interior {
    /// With the id of its container.
    shell: Option<(String, Shell)>,
    server: Option<Server>,
    /// The id of the container in which all of this was read without an error.
    seen_in: Option<String>,
    files: BTreeMap<String, Option<Zeroizing<Vec<u8>>>>,
    ports: Vec<u16>,
    tunnels: JoinSet<()>,
}

impl Interior {
    /// Keeps a shell for the next question, if it is sure to end with its container.
    ///
    /// Where a pod shares its processes, a shell that begins just as the container ends outlives it. The runtime then reports that end only
    /// after the shell's, so a stop would take the whole grace period. A shell that has seen Kafka began early enough.
    fn keep(&mut self, id: String, shell: Shell) {
        if shell.has_seen_kafka() {
            self.shell = Some((id, shell));
        }
    }
}

impl Pod {
    pub(super) fn running(&self) -> MutexGuard<'_, Option<String>> {
        self.running.lock()
    }

    pub(super) async fn shell(&self) -> Result<Shell, NodeError> {
        self.api()?.shell(self.name(), &self.job_spec.container).await
    }

    /// Takes the open shell out, so that an error or a dropped question leaves none behind.
    async fn shell_in(&self, interior: &mut Interior, id: &str) -> Result<Shell, NodeError> {
        if let Some((_, mut shell)) = interior.shell.take().filter(|(of, _)| of == id)
            && shell.run(":").await.is_ok()
        {
            return Ok(shell);
        }
        self.shell().await
    }

    /// A shell beside the running Kafka, and Kafka's process id. Both are usually at hand.
    pub(super) async fn known_shell(&self) -> Option<(Shell, u32)> {
        let mut interior = self.interior.lock().await;
        if let Some((id, mut shell)) = interior.shell.take()
            && interior.seen_in == Some(id)
            && shell.run(":").await.is_ok()
        {
            return Some((shell, interior.server.as_ref()?.pid));
        }
        let mut shell = self.shell().await.ok()?;
        let kafka = shell.server().await.ok()??.pid;
        Some((shell, kafka))
    }

    pub(super) fn no_server(&self) -> NodeError {
        NodeError::new(
            NodeErrorKind::Engine,
            format!("no Kafka runs in the pod {}", self.name()),
        )
    }

    /// The Kafka that runs, or else the last one that this agent has seen.
    pub(in crate::local) async fn server(&self) -> Result<Server, NodeError> {
        let mut interior = self.interior.lock().await;
        let running = self.running().clone();
        if let Some(id) = running.filter(|id| interior.seen_in.as_ref() != Some(id)) {
            let mut shell = self.shell_in(&mut interior, &id).await?;
            if let Some(server) = shell.server().await? {
                (interior.server, interior.seen_in) = (Some(server), Some(id.clone()));
                interior.files.clear();
            }
            interior.keep(id, shell);
        }
        interior.server.clone().ok_or_else(|| self.no_server())
    }

    /// Why no Kafka can be asked yet; `None` if one runs.
    pub(in crate::local) async fn awaited(&self) -> Result<Option<String>, NodeError> {
        let (name, container) = (self.name(), &self.job_spec.container);
        self.let_start().await;
        let Some(pod) = self.object().await? else {
            return Ok(Some(format!("its StatefulSet has not created the pod {name}")));
        };
        if !pod.runs(container) {
            return Ok(Some(format!("the pod {name} does not run{}", reason(&pod, container))));
        }
        Ok(match self.server().await {
            Ok(_) if self.is_seen().await => None,
            Ok(_) => Some(self.no_server().message),
            Err(error) => Some(error.message),
        })
    }

    /// Whether all that is known is of the running container.
    pub(in crate::local) async fn is_seen(&self) -> bool {
        let interior = self.interior.lock().await;
        interior.seen_in.is_some() && interior.seen_in == *self.running()
    }

    pub(super) async fn read(&self, path: &str) -> Option<Vec<u8>> {
        let mut interior = self.interior.lock().await;
        if let Some(known) = interior.files.get(path) {
            return known.as_deref().cloned();
        }
        let (id, seen_in) = (self.running().clone()?, interior.seen_in.take());
        let mut shell = self.shell_in(&mut interior, &id).await.ok()?;
        let file = match path.strip_prefix(OF_KUBERNETES) {
            Some(reference) => {
                self.provided(
                    reference,
                    &Zeroizing::new(shell.file(TOKEN).await.ok()?.unwrap_or_default()),
                )
                .await
            }
            None => shell.file(path).await.ok()?,
        };
        interior.keep(id, shell);
        interior.seen_in = seen_in;
        interior.files.insert(path.to_owned(), file.clone().map(Zeroizing::new));
        file
    }

    /// What Strimzi's config providers give Kafka, read as they do, with the token of Kafka's pod.
    async fn provided(&self, reference: &str, token: &[u8]) -> Option<Vec<u8>> {
        let (kind, namespace, name, key) = match Vec::from_iter(reference.split('/'))[..] {
            [kind, namespace, name, key] => (kind, namespace, name, key),
            [kind, name, key] => (kind, self.job_spec.namespace.as_str(), name, key),
            _ => return None,
        };
        let api = self.api().ok()?.borrowing(str::from_utf8(token).ok()?, namespace);
        let object = api
            .get(&format!("{kind}/{name}"))
            .await
            .inspect_err(|error| tracing::warn!(%error))
            .ok()??;
        let is_meant = |name: &str| {
            key.split_once('*').map_or(name == key, |(head, tail)| {
                name.starts_with(head) && name.ends_with(tail)
            })
        };
        let values = object["data"].as_object()?.iter().filter(|(name, _)| is_meant(name));
        let values = values.map(|(_, value)| match kind {
            "secrets" => openssl::base64::decode_block(text(value)).ok(),
            _ => Some(text(value).into()),
        });
        Some(
            values
                .collect::<Option<Vec<_>>>()
                .filter(|values| !values.is_empty())?
                .join(&b'\n'),
        )
    }

    /// An address of this pod at which Kafka's ports lead to the same ones inside its pod, through the API server. The network
    /// policies of charts and operators admit no other pod to a controller.
    pub(in crate::local) async fn tunnel(&self, config: &NodeKafkaConfig) -> Option<IpAddr> {
        // The agents of a pod share its network.
        let address = IpAddr::from(Ipv4Addr::from_bits(0x7f40_0000 + std::process::id()));
        let mut interior = self.interior.lock().await;
        for listener in &config.listeners {
            let (port, api, pod) = (listener.port, self.api().ok()?.clone(), self.name().to_owned());
            if interior.ports.contains(&port) {
                continue;
            }
            let entrance = TcpListener::bind((address, port)).await.ok()?;
            interior.ports.push(port);
            interior.tunnels.spawn(async move {
                while let Ok((mut near, _)) = entrance.accept().await {
                    let (api, pod) = (api.clone(), pod.clone());
                    tokio::spawn(async move {
                        near.set_nodelay(true).ok()?;
                        let mut far = api
                            .forward(&pod, port)
                            .await
                            .inspect_err(|error| tracing::warn!(%error))
                            .ok()?;
                        tokio::io::copy_bidirectional(&mut near, &mut far).await.ok()
                    });
                }
            });
        }
        Some(address)
    }
}

/// What the scheduler or the kubelet says about a pod that does not run, after a colon.
fn reason(pod: &PodObject, container: &str) -> String {
    let unplaced =
        items(&pod.0["status"]["conditions"]).find(|one| one["type"] == "PodScheduled" && one["status"] == "False");
    let told = unplaced.unwrap_or(&pod.decisive_status(container)["state"]["waiting"]);
    String::from_iter(
        ["reason", "message"]
            .iter()
            .filter_map(|key| Some(format!(": {}", told[key].as_str()?))),
    )
}
