//! What runs on the claims whenever a pod is replaced. Each container has an image, mounts and variables of its own.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use kbo_kafka::settings::launch::Process;
use kbo_transport::kubernetes::{PodObject, StatefulSet, items, text};
use serde_json::Value;

use super::Pod;
use crate::data::survivors::Tenure;
use crate::local::kafka::hazards::{Part, Starter};

/// Images whose entrypoint and default command are known, by the end of their names. Kubernetes tells neither.
const KNOWN_IMAGES: [(&str, &str); 10] = [
    ("apache/kafka", "/etc/kafka/docker/run"),
    ("apache/kafka-native", "/etc/kafka/docker/run"),
    ("confluentinc/cp-kafka", "/etc/confluent/docker/run"),
    ("confluentinc/cp-server", "/etc/confluent/docker/run"),
    ("confluentinc/confluent-local", "/etc/confluent/docker/run"),
    ("bitnami/kafka", BITNAMI),
    ("bitnamilegacy/kafka", BITNAMI),
    ("bitnamisecure/kafka", BITNAMI),
    ("busybox", "true"),
    ("alpine", "true"),
];
const BITNAMI: &str = "/opt/bitnami/scripts/kafka/run.sh";

/// The init containers that Bitnami's chart brings.
const OF_BITNAMI: [&str; 3] = ["prepare-config", "kafka-init", "volume-permissions"];

impl Pod {
    /// Those of the next pod; `None` if Kubernetes does not answer.
    pub(in crate::local) async fn starters(&self) -> Option<Vec<Starter>> {
        let ((pod, _), set) = (self.now().await.ok()?, self.set().await.ok()?);
        let updated = set.as_ref().filter(|set| set.would_update(&pod));
        let next = updated.map_or_else(|| pod.clone(), |set| set.planned(self.name()));
        let log_dirs = Vec::from_iter(self.log_dirs.iter().map(|dir| dir.label.clone()));
        let mut all = starters(&pod, &next, &self.job_spec.container, &log_dirs);
        // kbo never restarts the pod of an operator.
        if set.is_none_or(|set| set.owner().is_some()) {
            all.iter_mut().for_each(|starter| starter.is_trusted = true);
        }
        Some(all)
    }

    /// The time of the earlier pods of the present template. A container that the kubelet restarts skips the init containers.
    pub(in crate::local) async fn tenure(&self) -> Option<Tenure> {
        let (pod, set) = (self.object().await.ok()??, self.set().await.ok()??);
        let created = pod.created()?;
        // A start proves nothing about the scripts and variables that have changed since.
        for name in config_maps(&set.0["spec"]["template"]) {
            let map = self.api().ok()?.get(&format!("configmaps/{name}")).await.ok()?;
            if map.is_some_and(|map| last_write(&map).is_none_or(|written| written >= created)) {
                return None;
            }
        }
        let tenure = Tenure {
            from: last_change(&set)?.try_into().ok()?,
            restarted: created.try_into().ok()?,
            has_predecessor: set.0["metadata"]["generation"] != 1,
        };
        (!set.would_update(&pod)).then_some(tenure)
    }
}

/// The ConfigMaps from which a template takes files or variables.
fn config_maps(part: &Value) -> BTreeSet<String> {
    let own = ["configMap", "configMapRef", "configMapKeyRef"].map(|key| part[key]["name"].as_str().map(str::to_owned));
    let fields = part.as_object().into_iter().flat_map(|fields| fields.values());
    let inner = fields.chain(items(part)).flat_map(config_maps);
    own.into_iter().flatten().chain(inner).collect()
}

fn last_write(object: &Value) -> Option<Timestamp> {
    let writers = items(&object["metadata"]["managedFields"]);
    writers.filter_map(|one| text(&one["time"]).parse().ok()).max()
}

/// A time since which the template has been the same.
fn last_change(set: &StatefulSet) -> Option<Timestamp> {
    let metadata = &set.0["metadata"];
    if metadata["generation"] == 1 {
        return text(&metadata["creationTimestamp"]).parse().ok();
    }
    let writers = items(&metadata["managedFields"]).filter(|one| one["fieldsV1"]["f:spec"]["f:template"].is_object());
    writers.filter_map(|one| text(&one["time"]).parse().ok()).max()
}

/// `present` is the pod in which files can be read.
fn starters(present: &PodObject, next: &PodObject, kafka: &str, log_dirs: &[String]) -> Vec<Starter> {
    let is_of_bitnami = text(&next.0["metadata"]["labels"]["helm.sh/chart"]).starts_with("kafka-")
        && items(&next.container(kafka)["env"]).any(|entry| entry["name"] == "BITNAMI_DEBUG");
    let containers = (next.init_containers().map(|one| (one, true))).chain(next.containers().map(|one| (one, false)));
    let mut all = vec![];
    for (container, is_init) in containers {
        let log_dirs = Vec::from_iter(log_dirs.iter().flat_map(|dir| paths_in(next, container, kafka, dir)));
        if log_dirs.is_empty() {
            continue;
        }
        let (name, image) = (text(&container["name"]), text(&container["image"]));
        let default = default_command(image).or((is_of_bitnami && name == kafka).then_some(BITNAMI));
        let mut command = next.command(container);
        command.extend(default.filter(|_| command.is_empty()).map(str::to_owned));
        let (place, part) = if name == kafka {
            ("its command".to_owned(), Part::Vital)
        } else if is_init {
            (format!("its init container {name}"), Part::Vital)
        } else {
            (format!("its sidecar {name}"), Part::Concurrent)
        };
        let starter = Starter {
            place,
            process: Process {
                command,
                working_dir: text(&container["workingDir"]).to_owned(),
            },
            part,
            environment: next.variables(container),
            log_dirs,
            mounts: Vec::from_iter(mounts(container).map(|mount| text(&mount["mountPath"]).to_owned())),
            views: views((next, container), (present, present.container(kafka))),
            unknown_image: (default.is_none() && items(&container["command"]).len() == 0).then(|| image.to_owned()),
            is_trusted: is_of_bitnami && (OF_BITNAMI.contains(&name) || container["command"][0] == "/scripts/setup.sh"),
        };
        all.push(starter.clone());
        for hook in ["postStart", "preStop"] {
            let words = items(&container["lifecycle"][hook]["exec"]["command"]);
            if words.len() > 0 {
                let mut starter = starter.clone();
                (starter.place, starter.part) = (format!("the {hook} hook of its container {name}"), Part::Concurrent);
                starter.process.command = words.map(|word| text(word).to_owned()).collect();
                all.push(starter);
            }
        }
    }
    all
}

fn default_command(image: &str) -> Option<&'static str> {
    let named = image.split('@').next().unwrap_or(image);
    let untagged = named.rsplit_once(':').filter(|(_, tag)| !tag.contains('/'));
    let name = Path::new(untagged.map_or(named, |(name, _)| name));
    KNOWN_IMAGES
        .iter()
        .find(|(known, _)| name.ends_with(known))
        .map(|(_, command)| *command)
}

fn mounts(container: &Value) -> impl Iterator<Item = &Value> {
    items(&container["volumeMounts"])
}

fn subpath(pod: &PodObject, container: &Value, mount: &Value) -> PathBuf {
    let expanded = PodObject::expand(text(&mount["subPathExpr"]), &pod.variables(container));
    Path::new(text(&mount["subPath"])).join(expanded)
}

/// The paths at which a container can write to one of Kafka's log dirs, or to a part of it.
fn paths_in(pod: &PodObject, container: &Value, kafka: &str, dir: &str) -> Vec<String> {
    let kafka = pod.container(kafka);
    let Some(claimed) = pod.claimed(kafka, dir) else {
        return vec![];
    };
    let below = Path::new(dir).strip_prefix(text(&claimed["mountPath"]));
    let in_claim = subpath(pod, kafka, claimed).join(below.unwrap_or(Path::new("")));
    let path = |mount: &Value| {
        let part = subpath(pod, container, mount);
        let rest = in_claim
            .strip_prefix(&part)
            .ok()
            .or(part.starts_with(&in_claim).then_some(Path::new("")))?;
        let path = PathBuf::from_iter(Path::new(text(&mount["mountPath"])).join(rest).components());
        Some(path.to_string_lossy().into_owned())
    };
    let writable =
        mounts(container).filter(|mount| pod.claim(mount) == pod.claim(claimed) && mount["readOnly"] != true);
    writable.filter_map(path).collect()
}

/// See [`Starter::views`].
fn views(theirs: (&PodObject, &Value), kafkas: (&PodObject, &Value)) -> Vec<(String, bool)> {
    let source = |(pod, container): (&PodObject, &Value), path: &Value| {
        let mount = mounts(container).find(|mount| mount["mountPath"] == *path)?;
        let volume = items(&pod.0["spec"]["volumes"]).find(|volume| volume["name"] == mount["name"]);
        Some((volume.cloned(), subpath(pod, container, mount)))
    };
    let paths = mounts(theirs.1)
        .chain(mounts(kafkas.1))
        .map(|mount| &mount["mountPath"]);
    let mounted = paths.map(|path| (text(path).to_owned(), source(theirs, path) == source(kafkas, path)));
    mounted
        .chain([("/".to_owned(), theirs.1["image"] == kafkas.1["image"])])
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn of(image: &str, init: &Value) -> Vec<Starter> {
        let pod = PodObject(json!({ "spec": {
            "initContainers": [init],
            "containers": [{
                "name": "kafka", "image": image,
                "volumeMounts": [{ "name": "data", "mountPath": "/data", "subPath": "own" }],
            }],
            "volumes": [{ "name": "data", "persistentVolumeClaim": { "claimName": "data-0" } }, { "name": "scripts" }],
        } }));
        starters(&pod, &pod, "kafka", &["/data/logs".to_owned()])
    }

    #[test]
    fn an_init_container_has_its_own_paths_variables_and_files() {
        let init = json!({
            "name": "clean", "image": "apache/kafka", "env": [{ "name": "DIR", "value": "/mnt" }],
            "volumeMounts": [{ "name": "data", "mountPath": "/mnt" }, { "name": "scripts", "mountPath": "/scripts" }],
        });
        let found = of("apache/kafka", &init).remove(0);
        assert_eq!(found.log_dirs, ["/mnt/own/logs"]);
        assert_eq!(found.environment, [("DIR".to_owned(), "/mnt".to_owned())]);
        assert_eq!(
            ["/opt/a", "/scripts/a", "/data/a"].map(|path| found.shares(path)),
            [true, false, false]
        );
    }

    #[test]
    fn bitnamis_chart_is_trusted_with_its_own_init_containers_alone() {
        let container = |name| json!({ "name": name, "env": [{ "name": "BITNAMI_DEBUG" }], "volumeMounts": [{ "name": "data", "mountPath": "/data" }] });
        let pod = PodObject(
            json!({ "metadata": { "labels": { "helm.sh/chart": "kafka-32.4.3" } }, "spec": {
            "initContainers": [container("prepare-config"), container("own")],
            "containers": [container("kafka")],
            "volumes": [{ "name": "data", "persistentVolumeClaim": { "claimName": "data-0" } }],
        } }),
        );
        let found = starters(&pod, &pod, "kafka", &["/data".to_owned()]);
        assert!(found[0].is_trusted && !found[1].is_trusted && found[2].unknown_image.is_none());
    }

    #[test]
    fn only_the_entrypoint_of_a_vendors_image_is_known() {
        for (image, is_known) in [
            ("mirror.example:5000/apache/kafka:4.1.1@sha256:00", true),
            ("bitnamilegacy/kafka", true),
            ("shop/kafka:1", false),
            ("my-apache/kafka", false),
        ] {
            let found = of(image, &json!({ "name": "without-the-claim" }));
            assert_eq!(
                (found.len(), found[0].unknown_image.is_none()),
                (1, is_known),
                "{image}"
            );
        }
    }
}
