//! What speaks against a stop or a start of a pod.

use std::path::Path;

use kbo_core::ports::node::{NodeError, NodeErrorKind, UnitFacts};
use kbo_core::run::hazard::{Deed, Hazard};
use kbo_kafka::settings::config::NodeKafkaConfig;
use kbo_transport::kubernetes::{FINALIZER, Need, PodObject, Right, Sign, StatefulSet, items, text};
use serde_json::{Value, json};

use super::{Pod, state_error};
use crate::data::facts::meta_properties;

const WITHOUT_A_STOP: &str =
    "`kbo backup --instant` needs no stop, and `kbo replay` writes a backup's records into a running cluster";

impl Pod {
    pub(super) async fn check_rights(&self, need: Need) -> Result<(), NodeError> {
        let (namespace, account) = (&self.job_spec.namespace, &self.job_spec.service_account);
        let lacking = self.api()?.lacking(Right::all(need)).await?;
        let refusal = Right::refusal(&format!("the service account {account}"), &lacking, namespace);
        let hint = format!("let an administrator run `{}`", self.job_spec.grant);
        refusal.map_or(Ok(()), |error| Err(error.hint(hint)))
    }

    /// The error if nothing would create the pod again.
    pub(super) fn unwanted(&self, set: Option<&StatefulSet>) -> Option<NodeError> {
        let name = self.name();
        match set {
            Some(set) if set.wants(name) => None,
            Some(set) => Some(state_error(
                format!(
                    "the StatefulSet {} does not create the pod {name}: it has `replicas: {}`, or is being deleted",
                    set.name(),
                    set.replicas()
                ),
                "scale it yourself, since kbo never does",
            )),
            None => Some(state_error(
                format!("the pod {name} belongs to no StatefulSet, so nothing would create it again"),
                WITHOUT_A_STOP,
            )),
        }
    }

    async fn check_stop(&self, pod: &PodObject, set: Option<&StatefulSet>) -> Result<(), NodeError> {
        let name = self.name();
        let operator = pod
            .owner()
            .filter(|(kind, _)| *kind != "StatefulSet")
            .or(set.and_then(StatefulSet::owner));
        if let Some((kind, owner)) = operator {
            let text =
                format!("an operator owns the pod {name} ({kind} {owner}), and would work against a stop or a restore");
            return Err(state_error(text, WITHOUT_A_STOP));
        }
        if pod.uid().is_empty() {
            return Ok(());
        }
        self.unwanted(set.filter(|_| pod.owner().is_some()))
            .map_or(Ok(()), Err)?;
        self.check_rights(Need::Stop).await?;
        // An admission policy may forbid what the Role allows, and Kafka gets its signal before the deletion.
        let patch = json!({ "metadata": { "finalizers": [FINALIZER] } });
        if !pod.is_deleted()
            && let Some(why) = self.api()?.objection(&self.path(), patch).await?
        {
            let text = format!("Kubernetes would not let kbo hold or delete the pod {name}: {why}");
            return Err(state_error(text, WITHOUT_A_STOP));
        }
        if let Some(level) = &self.job_spec.drawn_level {
            return Err(state_error(
                "its next pod would get another level of SELinux, and lock the agent out of the claim".to_owned(),
                format!("set `seLinuxOptions: {{level: \"{level}\"}}` in the securityContext of its pods"),
            ));
        }
        if let Ok(why) = std::fs::read_to_string(Sign::Uncached.path()) {
            let text = format!(
                "its claim does not take the agent's program, without which a lost agent would leave the pod down: {}",
                why.trim()
            );
            return Err(state_error(
                text,
                "make room on the claim, and let Kafka's user write to its top directory",
            ));
        }
        let own = rustix::process::geteuid().as_raw();
        match self.server().await.ok().and_then(|kafka| kafka.user) {
            Some(user) if user != own => Err(state_error(
                format!("its Kafka runs as user {user}, and could not use the files of its container's user {own}"),
                format!("set `runAsUser: {user}` in the securityContext of its container"),
            )),
            _ => Ok(()),
        }
    }

    /// Fails if Kafka's log dirs only seem to be in a claim. The runtime mounts each `VOLUME` of an image, even over a part of one.
    async fn check_uncovered(&self, pod: &PodObject) -> Result<(), NodeError> {
        let mounts = self.read("/proc/self/mountinfo").await.unwrap_or_default();
        let is_empty = || self.log_dirs.iter().any(|dir| meta_properties(dir).is_none());
        if mounts.is_empty() && pod.runs(&self.job_spec.container) && is_empty() {
            let text = "its claim has no data, and Kafka's container does not tell whether they are elsewhere";
            return Err(NodeError::new(NodeErrorKind::Engine, text).hint("repeat this command"));
        }
        let mounts = String::from_utf8_lossy(&mounts);
        for dir in self.log_dirs.iter().map(|dir| &dir.label) {
            let Some(claim) = pod.claimed(pod.container(&self.job_spec.container), dir) else {
                continue;
            };
            let mut points = mounts.lines().filter_map(|line| line.split(' ').nth(4));
            let covers = |point: &&str| {
                Path::new(dir).starts_with(point) && !Path::new(text(&claim["mountPath"])).starts_with(point)
            };
            if let Some(point) = points.find(covers) {
                return Err(state_error(
                    format!(
                        "{dir} is not in the claim: a volume of the image covers {point}, and its data end with the container"
                    ),
                    format!("copy the records that you need, then mount the claim at {point} itself"),
                ));
            }
        }
        Ok(())
    }

    /// What a unit is to a service, its owner is to a pod.
    pub(in crate::local) async fn owner_facts(&self) -> Result<UnitFacts, NodeError> {
        let ((pod, _), set) = (self.now().await?, self.set().await?);
        self.check_uncovered(&pod).await?;
        let cannot_stop = match self.check_stop(&pod, set.as_ref()).await {
            Err(error) if !matches!(error.kind, NodeErrorKind::State | NodeErrorKind::Refused) => return Err(error),
            checked => checked.err(),
        };
        Ok(UnitFacts {
            name: pod
                .owner()
                .map(|(kind, name)| format!("{kind}/{name}"))
                .unwrap_or_default(),
            cannot_stop,
            cannot_start: self.unwanted(set.as_ref()).filter(|_| pod.uid().is_empty()),
            ..UnitFacts::default()
        })
    }

    /// With `OrderedReady`, a first pod whose probe asks its broker waits for a quorum of pods that wait for it.
    pub(in crate::local) async fn deadlock(&self, config: &NodeKafkaConfig) -> Option<Hazard> {
        let set = self.set().await.ok()??;
        (set.is_ordered() && set.replicas() > 1 && config.is_controller && config.voters.len() != 1).then_some(())?;
        let pod = set.planned(self.name());
        let of_broker = config
            .listeners
            .iter()
            .filter(|one| !config.controller_listener_names.contains(&one.name));
        let ports = Vec::from_iter(of_broker.map(|listener| listener.port));
        let asks_broker = |words: &str| {
            let mut numbers = words.split(|c: char| !c.is_ascii_digit()).flat_map(str::parse);
            // Kafka's tools need a quorum at any port.
            words.contains("--bootstrap-") || numbers.any(|number| ports.contains(&number))
        };
        // A StatefulSet that was never changed has come up with its sidecars once, unless it has adopted older pods.
        let born = |object: &Value| text(&object["metadata"]["creationTimestamp"]).to_owned();
        let has_adopted = matches!(self.object().await, Ok(Some(now)) if born(&now.0) < born(&set.0));
        let is_changed = set.0["metadata"]["generation"] != 1 || has_adopted;
        for container in Vec::from_iter(pod.lasting_containers()) {
            let name = text(&container["name"]);
            for kind in ["readinessProbe", "startupProbe"] {
                if asks_broker(&self.words_of(&pod, container, &container[kind]).await) {
                    return Some(Hazard::new(
                        Deed::AwaitsLaterPods,
                        format!("the {kind} of its container {name}"),
                    ));
                }
            }
            // Such as an exporter, which ends without a broker.
            if name != self.job_spec.container && is_changed && asks_broker(&pod.command(container).join(" ")) {
                return Some(Hazard::new(Deed::AwaitsLaterPods, format!("its sidecar {name}")));
            }
        }
        None
    }

    /// A probe's port and command, with the scripts that it calls and the variables that it uses.
    async fn words_of(&self, pod: &PodObject, container: &Value, probe: &Value) -> String {
        let port = &probe["tcpSocket"]["port"];
        let named = items(&container["ports"]).find(|one| port.is_string() && one["name"] == *port);
        let mut all = format!(
            "{} {}",
            named.map_or(port, |named| &named["containerPort"]),
            probe["exec"]
        );
        let words = items(&probe["exec"]["command"]).flat_map(|word| text(word).split_whitespace());
        for script in Vec::from_iter(words.filter(|word| word.starts_with('/'))) {
            all.extend(self.read(script).await.and_then(|bytes| String::from_utf8(bytes).ok()));
        }
        for (name, value) in pod.variables(container) {
            if all
                .split(|c: char| c != '_' && !c.is_ascii_alphanumeric())
                .any(|word| word == name)
            {
                all.extend([" ", &value]);
            }
        }
        all
    }
}
