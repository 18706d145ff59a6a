//! Pods and StatefulSets as the API describes them.

use std::path::Path;

use jiff::Timestamp;
use kbo_core::ports::node::{ContainerState, Incarnation};
use serde_json::{Value, json};

/// Keeps the name of a deleted pod taken, so that its StatefulSet cannot replace it.
pub const FINALIZER: &str = "kbo/hold";

/// An annotation with the time at which an agent saw Kafka end. The kubelet tells that only once all containers have ended.
pub const ENDED: &str = "kbo/ended";

/// The command that takes the finalizer off a pod. `options` choose the namespace.
pub fn release_command(options: &str, pod: &str) -> String {
    format!(
        r#"kubectl {options} patch pod {pod} -p '{{"metadata":{{"$deleteFromPrimitiveList/finalizers":["{FINALIZER}"]}}}}'"#
    )
}

pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub fn items(value: &Value) -> std::slice::Iter<'_, Value> {
    value.as_array().map_or(&[][..], Vec::as_slice).iter()
}

fn named<'a>(list: &'a Value, name: &str) -> &'a Value {
    items(list).find(|item| item["name"] == name).unwrap_or(&Value::Null)
}

/// Kind and name of what controls an object.
fn owner(object: &Value) -> Option<(&str, &str)> {
    let owner = items(&object["metadata"]["ownerReferences"]).min_by_key(|owner| owner["controller"] != true)?;
    Some((text(&owner["kind"]), text(&owner["name"])))
}

#[derive(Clone)]
pub struct PodObject(pub Value);

impl PodObject {
    pub(crate) fn name(&self) -> &str {
        text(&self.0["metadata"]["name"])
    }

    /// Empty for a pod that is only [planned](StatefulSet::planned).
    pub fn uid(&self) -> &str {
        text(&self.0["metadata"]["uid"])
    }

    /// Empty until it is scheduled.
    pub fn machine(&self) -> &str {
        text(&self.0["spec"]["nodeName"])
    }

    pub fn created(&self) -> Option<Timestamp> {
        text(&self.0["metadata"]["creationTimestamp"]).parse().ok()
    }

    pub fn owner(&self) -> Option<(&str, &str)> {
        owner(&self.0)
    }

    pub fn is_deleted(&self) -> bool {
        self.0["metadata"]["deletionTimestamp"].is_string()
    }

    pub fn has_finalizer(&self) -> bool {
        items(&self.0["metadata"]["finalizers"]).any(|name| name == FINALIZER)
    }

    pub fn is_held(&self) -> bool {
        self.is_deleted() && self.has_finalizer()
    }

    /// Whether the kubelet has ended all its containers for good, or has never had them.
    pub fn is_over(&self) -> bool {
        matches!(text(&self.0["status"]["phase"]), "Succeeded" | "Failed")
            || (self.is_deleted() && self.machine().is_empty())
    }

    /// Whether Kafka has ended, and does not start again in this pod.
    pub fn has_ended(&self) -> bool {
        self.is_over() || (self.is_deleted() && self.0["metadata"]["annotations"][ENDED].is_string())
    }

    pub fn containers(&self) -> impl Iterator<Item = &Value> {
        items(&self.0["spec"]["containers"])
    }

    pub fn init_containers(&self) -> impl Iterator<Item = &Value> {
        items(&self.0["spec"]["initContainers"])
    }

    pub fn container(&self, name: &str) -> &Value {
        named(&self.0["spec"]["containers"], name)
    }

    pub fn status(&self, container: &str) -> &Value {
        named(&self.0["status"]["containerStatuses"], container)
    }

    /// The status of the init container at which the pod is stuck, or else that of `container`.
    pub fn decisive_status(&self, container: &str) -> &Value {
        let has_failed = |status: &&Value| {
            status["ready"] != true
                && Self::last_end(status)["exitCode"]
                    .as_i64()
                    .is_some_and(|code| code != 0)
        };
        let failed = items(&self.0["status"]["initContainerStatuses"]).find(has_failed);
        failed
            .filter(|_| !self.runs(container))
            .unwrap_or(self.status(container))
    }

    /// How the container with this status has ended last; null if it never has.
    pub fn last_end(status: &Value) -> &Value {
        status["state"]
            .get("terminated")
            .unwrap_or(&status["lastState"]["terminated"])
    }

    pub fn runs(&self, container: &str) -> bool {
        self.status(container)["state"]["running"].is_object() && !self.has_ended()
    }

    /// Whether it is not ready, and not merely new.
    pub fn is_stuck(&self, container: &str) -> bool {
        let has = |kind: &str, state: &str| {
            items(&self.0["status"]["conditions"]).any(|one| one["type"] == kind && one["status"] == state)
        };
        let reason = text(&self.decisive_status(container)["state"]["waiting"]["reason"]);
        let is_coming = ["", "ContainerCreating", "PodInitializing"].contains(&reason)
            && !has("PodScheduled", "False")
            && !self.fails(container);
        let is_within = |seconds| {
            self.created()
                .is_some_and(|at| Timestamp::now().duration_since(at).as_secs() < seconds)
        };
        let is_new = self.runs(container) && is_within(120) || is_coming && is_within(30);
        !(has("Ready", "True") || self.is_deleted() || is_new)
    }

    /// Whether the container, or an init container before it, has run and is not ready.
    pub fn fails(&self, container: &str) -> bool {
        let status = self.decisive_status(container);
        status["ready"] != true && (self.runs(container) || Self::last_end(status).is_object())
    }

    /// Only a hold keeps a pod down. Without one, whatever does not run is about to.
    pub fn state(&self, container: &str) -> ContainerState {
        match self.runs(container) {
            true => ContainerState::Running,
            false if self.is_held() && self.has_ended() => ContainerState::Stopped,
            false => ContainerState::Restarting,
        }
    }

    /// All pods of a name count as one container, which each new pod starts again.
    pub fn incarnation(&self, container: &str, id: &str) -> Incarnation {
        let status = self.status(container);
        let started = match status["restartCount"].as_u64() {
            Some(1..) => &status["state"].get("running").unwrap_or(Self::last_end(status))["startedAt"],
            _ => &self.0["metadata"]["creationTimestamp"],
        };
        let noted = self.0["metadata"]["annotations"][ENDED].as_str();
        let finished = noted.or(Self::last_end(self.decisive_status(container))["finishedAt"].as_str());
        Incarnation {
            container: id.to_owned(),
            started: text(started).to_owned(),
            finished: finished.unwrap_or(Incarnation::NEVER).to_owned(),
        }
    }

    /// The variables of a container, as far as the pod itself has their values.
    pub fn variables(&self, container: &Value) -> Vec<(String, String)> {
        let mut known = vec![];
        for entry in items(&container["env"]) {
            let field = text(&entry["valueFrom"]["fieldRef"]["fieldPath"]).split_once('.');
            let value = field
                .map_or(&entry["value"], |(part, key)| match key.split_once("['") {
                    Some((map, name)) => &self.0[part][map][name.trim_end_matches("']")],
                    None => &self.0[part][key],
                })
                .as_str();
            let value = value.map(|value| Self::expand(value, &known));
            known.extend(value.map(|value| (text(&entry["name"]).to_owned(), value)));
        }
        known
    }

    /// The containers, and the init containers that go on running beside them.
    pub fn lasting_containers(&self) -> impl Iterator<Item = &Value> {
        self.containers()
            .chain(self.init_containers().filter(|one| one["restartPolicy"] == "Always"))
    }

    /// Replaces `$(NAME)`.
    pub fn expand(text: &str, variables: &[(String, String)]) -> String {
        (variables.iter()).fold(text.to_owned(), |text, (name, value)| {
            text.replace(&format!("$({name})"), value)
        })
    }

    /// The command of a container with its arguments. Kubernetes does not know those of the image.
    pub fn command(&self, container: &Value) -> Vec<String> {
        let (variables, words) = (
            self.variables(container),
            items(&container["command"]).chain(items(&container["args"])),
        );
        words.map(|word| Self::expand(text(word), &variables)).collect()
    }

    /// The name of the claim behind a mount.
    pub fn claim(&self, mount: &Value) -> Option<&str> {
        named(&self.0["spec"]["volumes"], text(&mount["name"]))["persistentVolumeClaim"]["claimName"].as_str()
    }

    /// The mount of a claim in which a container has this directory.
    pub fn claimed<'a>(&self, container: &'a Value, dir: &str) -> Option<&'a Value> {
        let around =
            items(&container["volumeMounts"]).filter(|mount| Path::new(dir).starts_with(text(&mount["mountPath"])));
        let innermost = around.max_by_key(|mount| text(&mount["mountPath"]).len());
        innermost.filter(|mount| self.claim(mount).is_some())
    }

    /// The entries of `env` and `envFrom` from which a container or an init container may take the cluster id.
    pub fn id_sources(&self, container: &str) -> Vec<&Value> {
        let mut sources = vec![];
        for container in std::iter::once(self.container(container)).chain(self.init_containers()) {
            sources.extend(items(&container["env"]).filter(|entry| Self::names_id(text(&entry["name"]))));
            // The last one wins.
            sources.extend(items(&container["envFrom"]).rev());
        }
        sources
    }

    fn names_id(variable: &str) -> bool {
        variable.contains("CLUSTER") && variable.ends_with("ID")
    }

    /// Whether this is Kafka's cluster id. Unless the images know the name, the value must look like an id that Kafka has drawn.
    pub fn is_id(variable: &str, value: &str) -> bool {
        let is_known = [
            "CLUSTER_ID",
            "KAFKA_CLUSTER_ID",
            "KRAFT_CLUSTER_ID",
            "KAFKA_KRAFT_CLUSTER_ID",
        ]
        .contains(&variable);
        let is_drawn = value.len() == 22
            && value.contains(|c: char| c.is_ascii_uppercase())
            && value.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c));
        !value.contains('$') && (is_known || Self::names_id(variable) && is_drawn)
    }
}

pub struct StatefulSet(pub Value);

impl StatefulSet {
    /// The name of the set that would have this pod, and the pod's number.
    pub fn place_of(pod: &str) -> Option<(&str, u64)> {
        let (set, number) = pod.rsplit_once('-')?;
        Some((set, number.parse().ok()?))
    }

    pub fn name(&self) -> &str {
        text(&self.0["metadata"]["name"])
    }

    pub fn owner(&self) -> Option<(&str, &str)> {
        owner(&self.0)
    }

    pub fn replicas(&self) -> u64 {
        self.0["spec"]["replicas"].as_u64().unwrap_or(1)
    }

    fn first(&self) -> u64 {
        self.0["spec"]["ordinals"]["start"].as_u64().unwrap_or(0)
    }

    /// Whether it creates this pod if that is missing.
    pub fn wants(&self, pod: &str) -> bool {
        let place = Self::place_of(pod).and_then(|(_, number)| number.checked_sub(self.first()));
        place.is_some_and(|place| place < self.replicas()) && self.0["metadata"]["deletionTimestamp"].is_null()
    }

    /// Whether a pod is created only once those before it are ready.
    pub fn is_ordered(&self) -> bool {
        self.0["spec"]["podManagementPolicy"] != "Parallel"
    }

    /// The pods that must be ready before it creates this one.
    pub fn before(&self, pod: &str) -> Vec<String> {
        let place = Self::place_of(pod).filter(|_| self.is_ordered() && self.wants(pod));
        let lower = self.first()..place.map_or(0, |(_, number)| number);
        lower.map(|number| format!("{}-{number}", self.name())).collect()
    }

    /// Whether the successor of this pod would come from a newer template.
    pub fn would_update(&self, pod: &PodObject) -> bool {
        let spared = self.0["spec"]["updateStrategy"]["rollingUpdate"]["partition"]
            .as_u64()
            .unwrap_or(0);
        pod.0["metadata"]["labels"]["controller-revision-hash"] != self.0["status"]["updateRevision"]
            && Self::place_of(pod.name()).is_some_and(|(_, number)| number >= self.first() + spared)
    }

    /// The pod that it would create now.
    pub fn planned(&self, pod: &str) -> PodObject {
        let mut spec = self.0["spec"]["template"]["spec"]
            .as_object()
            .cloned()
            .unwrap_or_default();
        let claims = items(&self.0["spec"]["volumeClaimTemplates"]).map(|claim| {
            let name = text(&claim["metadata"]["name"]);
            json!({ "name": name, "persistentVolumeClaim": { "claimName": format!("{name}-{pod}") } })
        });
        let others = spec.remove("volumes").unwrap_or_default();
        spec.insert("volumes".to_owned(), claims.chain(items(&others).cloned()).collect());
        let owners = json!([{ "kind": "StatefulSet", "name": self.name() }]);
        // Variables, and by them the paths of mounts, may come from these.
        let template = &self.0["spec"]["template"]["metadata"];
        let mut labels = template["labels"].as_object().cloned().unwrap_or_default();
        labels.insert("statefulset.kubernetes.io/pod-name".to_owned(), json!(pod));
        labels.insert("apps.kubernetes.io/pod-index".to_owned(), json!(pod.rsplit('-').next()));
        PodObject(json!({
            "metadata": {
                "name": pod,
                "namespace": self.0["metadata"]["namespace"],
                "ownerReferences": owners,
                "labels": labels,
                "annotations": template["annotations"],
            },
            "spec": spec,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_that_is_being_created_is_not_stuck_at_once() {
        for (reason, created, is_stuck) in [
            ("ContainerCreating", Timestamp::now(), false),
            ("ContainerCreating", Timestamp::UNIX_EPOCH, true),
            ("ImagePullBackOff", Timestamp::now(), true),
        ] {
            let pod = PodObject(json!({
                "metadata": { "creationTimestamp": created },
                "status": { "containerStatuses": [{ "name": "kafka", "state": { "waiting": { "reason": reason } } }] },
            }));
            assert_eq!(pod.is_stuck("kafka"), is_stuck, "{reason}");
        }
    }
}
