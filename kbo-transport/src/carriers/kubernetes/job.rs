//! The Job in which a node's agents run: beside Kafka's pod, on its claims, with its image and its user.
//!
//! Its pod takes the program from a cache on the claim, or waits until the centre sends it. So a pod that replaces a lost one needs no
//! centre. Kafka can write to that cache, and so the Job has the checksums.

use std::path::{Path, PathBuf};

use kbo_core::config::Namespace;
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_core::text::quoted;
use kbo_kafka::files::rules::WITHIN_LOG_DIR;
use serde_json::{Value, json};

use crate::carriers::binary::HashedBinary;
use crate::kubernetes::{CACHED_PROGRAM, HOME, ID_PREFIX, JobSpec, PodObject, Sign, items, text};
use crate::linked::{LIBRARY_PATH, LOADER};

pub(super) const CONTAINER: &str = "agent";

/// The files of a program, by their names in the pod.
pub(super) fn files(program: &HashedBinary) -> Vec<(&str, &HashedBinary)> {
    let libraries = program.libraries.iter().map(|(name, file)| (name.as_str(), file));
    libraries.chain([("kbo", program)]).collect()
}

fn command(program: &HashedBinary) -> String {
    match program.libraries.is_empty() {
        true => format!("{HOME}/kbo"),
        false => format!("{HOME}/{LOADER} {LIBRARY_PATH} {HOME} {HOME}/kbo"),
    }
}

/// The variable [`CACHED_PROGRAM`].
fn cached_program(program: &HashedBinary, cache: &Path) -> Value {
    let own = quoted(&cache.join(program.name()).to_string_lossy());
    let line = format!(
        "chmod u+x {own}/* 2>/dev/null; {}",
        command(program).replace(HOME, &own)
    );
    json!({ "name": CACHED_PROGRAM, "value": literal(&line) })
}

/// Prints `ready` and becomes an agent, or prints the machine's architecture and waits for the end of its input.
pub(super) fn agent_script(program: &HashedBinary) -> String {
    let (ready, lacking, command) = (Sign::Ready, Sign::Lacking, command(program));
    format!(
        "until [ -e {ready} ] || [ -e {lacking} ]; do sleep 0.05; done
if [ -e {ready} ]; then echo ready; exec {command} agent; fi
uname -m; read end"
    )
}

/// Takes a file of the program from its input.
pub(super) fn upload_script(name: &str, file: &HashedBinary) -> String {
    let (upload, lacking, size, sum, name) = (Sign::Upload, Sign::Lacking, file.size, &file.sha256, quoted(name));
    format!(
        "trap 'rm -f {upload}' EXIT; set -e; cd {HOME}
head -c {size} >{upload}
[ \"$(sha256sum <{upload})\" = '{sum}  -' ] || {{ echo 'it has not arrived whole' >&2; exit 1; }}
mv {upload} {name}; [ {name} != kbo ] || rm -f {lacking}"
    )
}

/// The pod's first process. It gives up if no centre has sent anything for a minute.
fn start_script(program: &HashedBinary, cache: &Path) -> String {
    let sums = Vec::from_iter(
        files(program)
            .iter()
            .map(|(name, file)| format!("{}  {name}", file.sha256)),
    );
    let (sums, cache, command) = (
        quoted(&sums.join("\n")),
        quoted(&cache.to_string_lossy()),
        command(program),
    );
    let (ready, lacking, upload, uncached) = (Sign::Ready, Sign::Lacking, Sign::Upload, Sign::Uncached);
    let (names, version) = (
        Vec::from_iter(files(program).iter().map(|(name, _)| quoted(name))).join(" "),
        program.name(),
    );
    format!(
        r#"cd {HOME}; cache={cache}; own=$cache/{version}; rm -f {ready}
if ! {{ (cd "$own" && cp -f {names} {HOME}) && echo {sums} | sha256sum -c; }} >/dev/null 2>&1; then
  : >{lacking}; waited=0
  while [ -e {lacking} ]; do
    if [ -e {upload} ]; then waited=0; else waited=$((waited + 1)); fi
    [ $waited -lt 600 ] || exit 0
    sleep 0.1
  done
  if (umask 77; mkdir -p "$own" && cp -f {names} "$own" && {{ sync "$own"/* "$own" || :; }}) 2>{uncached}; then rm {uncached}; else rm -rf "$own"; fi
fi
touch -c "$own"; (cd "$cache" && ls -dt kbo-agent-* | tail -n +3 | while read -r old; do rm -rf "./$old"; done)
chmod 700 {names}; : >{ready}
exec {command} job-agent"#
    )
}

/// Kubernetes replaces `$(NAME)` and `$$` in commands and variables.
fn literal(text: &str) -> String {
    text.replace('$', "$$")
}

/// Those of an object's fields that it has.
fn picked(object: &Value, fields: &[&str]) -> Value {
    Value::from_iter(
        fields
            .iter()
            .filter_map(|field| Some((*field, object.get(field)?.clone()))),
    )
}

/// The mounts of Kafka's container that have the node's directories. The first one has the first log dir.
pub(super) fn mounts<'a>(pod: &'a PodObject, job_spec: &JobSpec) -> Result<Vec<&'a Value>, NodeError> {
    let mut mounts = vec![];
    for dir in job_spec.node.data.iter().chain(&job_spec.node.all_dirs()) {
        let mount = pod.claimed(pod.container(&job_spec.container), dir).ok_or_else(|| {
            let text = format!(
                "{dir} is in no PersistentVolumeClaim of the pod {}, so no other pod can reach it",
                pod.name()
            );
            NodeError::new(NodeErrorKind::State, text).hint(
                "Kafka's log.dirs must lie in a claim of volumeClaimTemplates; a new pod loses what they hold now",
            )
        })?;
        if !mounts.contains(&mount) {
            mounts.push(mount);
        }
    }
    Ok(mounts)
}

/// The level in a process's label, if that is one of SELinux with categories.
pub(super) fn level(label: &str) -> Option<&str> {
    let level = label.trim_end_matches('\0').splitn(4, ':').nth(3)?;
    level.starts_with("s0:c").then_some(level)
}

/// The security contexts of the pod and of its container.
fn security(pod: &PodObject, kafka: &Value) -> (Value, Value) {
    const WHO: [&str; 4] = ["runAsUser", "runAsGroup", "runAsNonRoot", "seLinuxOptions"];
    let (of_pod, of_kafka) = (&pod.0["spec"]["securityContext"], &kafka["securityContext"]);
    let (mut outer, mut inner) = (picked(of_pod, &WHO), picked(of_kafka, &WHO));
    // With fsGroup itself, the kubelet would change the modes of Kafka's files.
    outer["supplementalGroups"] = items(&of_pod["supplementalGroups"])
        .chain(of_pod.get("fsGroup"))
        .cloned()
        .collect();
    outer["seccompProfile"] = json!({ "type": "RuntimeDefault" });
    (inner["allowPrivilegeEscalation"], inner["readOnlyRootFilesystem"]) = (json!(false), json!(true));
    inner["capabilities"] = json!({ "drop": ["ALL"] });
    match of_kafka["runAsUser"].as_u64().or(of_pod["runAsUser"].as_u64()) {
        // A Kafka that is root may owe its files to its capabilities.
        Some(0) => inner["capabilities"] = of_kafka["capabilities"].clone(),
        Some(_) => inner["runAsNonRoot"] = json!(true),
        None => {}
    }
    (outer, inner)
}

/// The requests and limits of the container.
fn resources(pod: &PodObject, kafka: &Value, namespace: &Namespace) -> Value {
    let mut resources = json!({});
    // With any request, the agent would rank above a Kafka that has none, and on a busy machine starve it until it loses its quorum.
    if pod.0["status"]["qosClass"] != "BestEffort" {
        resources["requests"] = json!({ "cpu": "10m", "memory": "64Mi" });
        // A quota may demand limits.
        resources["limits"] = picked(&kafka["resources"]["limits"], &["cpu"]);
        resources["limits"]["memory"] = json!("512Mi");
    }
    for (name, amount, unit) in [
        ("cpu", namespace.agent_millicpu, "m"),
        ("memory", namespace.agent_memory_mib, "Mi"),
    ] {
        if let Some(amount) = amount {
            for kind in ["requests", "limits"] {
                resources[kind][name] = json!(format!("{amount}{unit}"));
            }
        }
    }
    resources
}

/// `env` and `envFrom`. Through them the agent sees the cluster id that the `next` pod will get, without a right to read Secrets.
fn variables(next: &PodObject, job_spec: &JobSpec) -> (Vec<Value>, Vec<Value>) {
    let mut env = vec![json!({ "name": JobSpec::VARIABLE, "value": literal(&json!(job_spec).to_string()) })];
    let mut env_from = vec![];
    let optional = |mut references: Value| {
        let all = references.as_object_mut().filter(|all| !all.is_empty())?;
        all.values_mut()
            .for_each(|reference| reference["optional"] = json!(true));
        Some(references)
    };
    for (place, source) in next.id_sources(&job_spec.container).into_iter().enumerate() {
        if let Some(from) = optional(picked(&source["valueFrom"], &["secretKeyRef", "configMapKeyRef"])) {
            env.push(json!({ "name": format!("{ID_PREFIX}{place}_{}", text(&source["name"])), "valueFrom": from }));
        } else if let Some(mut from) = optional(picked(source, &["secretRef", "configMapRef"])) {
            from["prefix"] = json!(format!("{ID_PREFIX}{place}_{}", text(&source["prefix"])));
            env_from.push(from);
        }
    }
    (env, env_from)
}

/// The Job for Kafka's `pod`. `next` is the pod that would replace it.
pub(super) fn manifest(
    pod: &PodObject,
    next: &PodObject,
    job_spec: &JobSpec,
    namespace: &Namespace,
    program: &HashedBinary,
) -> Result<Value, NodeError> {
    let (kafka, claimed) = (pod.container(&job_spec.container), mounts(pod, job_spec)?);
    let mut cache = PathBuf::from_iter(claimed.first().map(|mount| text(&mount["mountPath"])));
    // Whatever kbo.toml says, the top of a claim may be a log dir, where Kafka does not start with a folder of any other name.
    cache.extend([WITHIN_LOG_DIR, ".kbo-agent"]);
    let mut volumes = vec![json!({ "name": "kbo-agent", "emptyDir": {} })];
    let mut mounts = vec![json!({ "name": "kbo-agent", "mountPath": HOME })];
    for theirs in claimed {
        let volume = json!({ "name": theirs["name"], "persistentVolumeClaim": { "claimName": pod.claim(theirs) } });
        volumes.extend((!volumes.contains(&volume)).then_some(volume));
        let mut mount = picked(theirs, &["name", "mountPath", "subPath"]);
        if let Some(expression) = theirs["subPathExpr"].as_str() {
            // The kubelet refuses what is left unexpanded.
            mount["subPathExpr"] = json!(PodObject::expand(expression, &pod.variables(kafka)));
        }
        mounts.push(mount);
    }
    let ((mut outer, mut inner), (mut env, env_from)) = (security(pod, kafka), variables(next, job_spec));
    env.push(cached_program(program, &cache));
    if let Some(level) = &job_spec.drawn_level {
        outer["seLinuxOptions"]["level"] = json!(level);
        // A container's options replace those of its pod.
        if let Some(own) = inner.get_mut("seLinuxOptions") {
            own["level"] = json!(level);
        }
    }
    let theirs = &pod.0["spec"];
    let labels = json!({ "app.kubernetes.io/name": "kbo-agent", "sidecar.istio.io/inject": "false" });
    // While Kafka is down, its machine looks idle to an autoscaler.
    let annotations = json!({
        "linkerd.io/inject": "disabled",
        "cluster-autoscaler.kubernetes.io/safe-to-evict": "false",
        "karpenter.sh/do-not-disrupt": "true",
    });
    let beside_kafka = json!({
        "topologyKey": "kubernetes.io/hostname",
        "labelSelector": { "matchLabels": { "statefulset.kubernetes.io/pod-name": pod.name() } },
    });
    let container = json!({
        "name": CONTAINER,
        "image": kafka["image"],
        "imagePullPolicy": "IfNotPresent",
        "command": ["sh", "-c", literal(&start_script(program, &cache))],
        "env": env,
        "envFrom": env_from,
        "volumeMounts": mounts,
        "securityContext": inner,
        "resources": resources(pod, kafka, namespace),
        "terminationMessagePolicy": "FallbackToLogsOnError",
    });
    let spec = json!({
        "containers": [container],
        "volumes": volumes,
        "securityContext": outer,
        "serviceAccountName": job_spec.service_account,
        "automountServiceAccountToken": true,
        "enableServiceLinks": false,
        "restartPolicy": "OnFailure",
        "terminationGracePeriodSeconds": 1,
        "nodeName": pod.machine(),
        "priorityClassName": theirs["priorityClassName"],
        "nodeSelector": theirs["nodeSelector"],
        "tolerations": theirs["tolerations"],
        "imagePullSecrets": theirs["imagePullSecrets"],
        "hostUsers": theirs["hostUsers"],
        // The scheduler applies this both ways, so it draws Kafka's next pod to the machine to which the volume is attached.
        "affinity": { "podAffinity": {
            "preferredDuringSchedulingIgnoredDuringExecution": [{ "weight": 100, "podAffinityTerm": beside_kafka }],
        } },
    });
    Ok(json!({
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": { "name": job_spec.job, "labels": labels },
        "spec": {
            "backoffLimit": 20,
            "ttlSecondsAfterFinished": 0,
            "template": { "metadata": { "labels": labels, "annotations": annotations }, "spec": spec },
        },
    }))
}

#[cfg(test)]
mod tests {
    use super::level;

    #[test]
    fn only_a_label_of_selinux_with_categories_has_a_level() {
        assert_eq!(
            level("system_u:system_r:container_t:s0:c12,c345\0"),
            Some("s0:c12,c345")
        );
        for other in [
            "",
            "kernel\0",
            "cri-containerd.apparmor.d (enforce)",
            "system_u:system_r:spc_t:s0",
        ] {
            assert_eq!(level(other), None);
        }
    }
}
