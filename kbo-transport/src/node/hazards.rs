//! What a stop and a start of the container would do to its Kafka's data and clients.

use kbo_core::container::published_ports;
use kbo_core::hazard::{Deed, Hazard};
use kbo_core::ports::node::KafkaSetup;

use super::processes::Processes;
use super::{Inspected, LocalNode, blocking};
use crate::kafka::{EngineFiles, NodeKafkaConfig, Premises, Process, Surroundings};

impl LocalNode {
    /// `around` has the files of the container, and `version` is that of its running Kafka.
    pub(super) async fn hazards(
        &self,
        container: &Inspected,
        setup: &KafkaSetup,
        around: &Surroundings,
        version: Option<&str>,
    ) -> Vec<Hazard> {
        let numbers = version.map(|version| {
            version
                .split('.')
                .filter_map(|part| part.parse().ok())
                .collect::<Vec<u32>>()
        });
        // Confluent's 7.7 is Kafka 3.7.
        let is_old = matches!(numbers.as_deref(), Some([3 | 7, ..7, ..]));
        let log_dirs: Vec<String> = setup.dirs().map(|dir| dir.path.clone()).collect();
        let mounts = container.facts.mounts.iter().map(|mount| mount.destination.clone());
        let (mounts, entrance) = (Vec::from_iter(mounts), Processes::of(container.home()).entrance());
        let around = Surroundings {
            // A running Kafka has what its scripts have set, and the next start begins without that.
            env: container.env.clone(),
            lent: EngineFiles::by_engine(),
            ..around.clone()
        };
        let process = Process {
            command: container.command.clone(),
            working_dir: container.working_dir.clone(),
        };
        let others = match (&self.service, &self.pod) {
            (Some(service), _) => service.other_commands().await,
            (_, Some(pod)) => pod.other_commands().await,
            _ => vec![],
        };
        let read = async || {
            let others = others.clone();
            let (around, process, log_dirs, mounts) =
                (around.clone(), process.clone(), log_dirs.clone(), mounts.clone());
            let found = blocking(move || {
                let premises = Premises {
                    environment: &around.env,
                    log_dirs: &log_dirs,
                    mounts: &mounts,
                    compares_ids: !is_old,
                    file: &|path| around.script(path),
                };
                Ok::<_, kbo_core::ports::node::NodeError>(premises.hazards(&others, &process))
            });
            found.await.unwrap_or_default()
        };
        let mut rounds = 0;
        loop {
            let found = read().await;
            if !self.lend(&around.lent, entrance, &mut rounds).await {
                return found;
            }
        }
    }
}

/// The advertised ports that the engine has chosen for this start of the container.
pub(super) fn drawn_ports(container: &Inspected, config: &NodeKafkaConfig) -> Vec<Hazard> {
    let mut ports = published_ports(&container.facts.definition);
    ports.retain(|port| port.is_drawn && config.advertised.iter().any(|one| one.port == port.outer));
    let hazard = |outer, inner: &str| {
        let inner = inner.trim_end_matches("/tcp").to_owned();
        Hazard::new(Deed::DrawsPort { outer, inner }, "advertised.listeners".to_owned())
    };
    ports.iter().map(|port| hazard(port.outer, &port.inner)).collect()
}
