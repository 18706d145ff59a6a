//! A stand-in for a broker in a StatefulSet. The lab's Kubernetes starts this test with `pods IMAGE`, and gives it its kubectl.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use kbo_core::config::Namespace;
use kbo_core::inventory::{Node, Role, Runner};
use kbo_core::ports::decorator::{Ask, Asked, Decorator};
use kbo_core::ports::node::*;
use kbo_core::ports::stream::{ByteSink, ByteSource};
use kbo_transport::agent::RemoteNode;
use kbo_transport::agent::spec::NodeSpec;
use kbo_transport::carriers::kubernetes::PodCarrier;
use kbo_transport::kubernetes::{Kubectl, role};
use serde_json::json;

fn namespace() -> Namespace {
    Namespace::new("default", None).unwrap()
}

fn kubectl(line: &str, input: &str) -> String {
    let mut command = Command::new("kubectl");
    let mut child = command
        .args(line.split(' '))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success(), "kubectl {line}");
    String::from_utf8(output.stdout).unwrap()
}

pub(crate) fn grant() {
    kubectl("apply -f -", &role(&namespace(), true));
}

pub(crate) async fn gets_the_program_of_its_architecture(image: &str) {
    grant();
    let (dir, mut packing) = (tempfile::tempdir().unwrap(), Command::new("sh"));
    packing.args(["-ec", include_str!("../../../kbo-transport/tests/package.sh"), "sh"]);
    assert!(
        packing
            .arg(dir.path())
            .arg(std::env::current_exe().unwrap())
            .status()
            .unwrap()
            .success()
    );
    for folder in ["config", "data"] {
        std::fs::create_dir(dir.path().join(folder)).unwrap();
    }
    let set = Set::run(image, dir.path(), "while sleep 1; do :; done");
    let transport = || set.transport_with(Some(dir.path().join("bin/kbo")));
    assert_eq!(transport().state().await.unwrap(), ContainerState::Running);
    std::fs::remove_dir_all(dir.path().join("libexec")).unwrap();
    let refusal = transport().state().await.unwrap_err();
    assert!(refusal.message.contains("has brought no other program"), "{refusal}");
}

/// The runtime reports the end of a container only after such a shell has ended, if the shell began just as Kafka ended.
pub(crate) async fn no_shell_stays_where_no_kafka_runs(image: &str) {
    let dir = tempfile::tempdir().unwrap();
    for folder in ["config", "data"] {
        std::fs::create_dir(dir.path().join(folder)).unwrap();
    }
    let set = Set::run(image, dir.path(), "exec sleep 1000");
    let transport = set.transport();
    let refusal = transport.listeners(false).await.unwrap_err();
    assert!(refusal.message.contains("no Kafka runs"), "{refusal}");
    let shells = format!("exec --stdin {}-0 -- bash", set.name);
    let is_gone = |_| kubectl(&shells, "grep -lx sh /proc/[0-9]*/comm; sleep 0.2").is_empty();
    assert!((0..50).any(is_gone), "the agent keeps its shell");
    transport.release().await.unwrap();
}

/// A StatefulSet of one pod, which has a directory of this machine at the same path.
pub(crate) struct Set {
    name: String,
    dir: String,
}

impl Set {
    pub(crate) fn run(image: &str, dir: &Path, script: &str) -> Self {
        let (name, dir) = (
            format!("b{}", jiff::Timestamp::now().as_millisecond()),
            dir.display().to_string(),
        );
        let (named, labels, size) = (
            json!({ "name": name }),
            json!({ "set": name }),
            json!({ "storage": "1Gi" }),
        );
        let volume = json!({ "capacity": size, "accessModes": ["ReadWriteOnce"], "hostPath": { "path": dir } });
        let claim = json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": size }, "volumeName": name });
        let container = json!({
            "name": "kafka",
            "image": image,
            "command": ["bash", "-c", format!("exec -a java bash -c \"$0\" kafka.Kafka {dir}/config/server.properties"), script],
            "volumeMounts": [{ "name": "data", "mountPath": dir }],
        });
        let pod = json!({
            "shareProcessNamespace": true,
            "securityContext": { "runAsUser": 0 },
            "containers": [container],
            "volumes": [{ "name": "data", "persistentVolumeClaim": { "claimName": name } }],
        });
        let set = json!({ "selector": { "matchLabels": labels }, "template": { "metadata": { "labels": labels }, "spec": pod } });
        let all = [
            ("v1", "PersistentVolume", volume),
            ("v1", "PersistentVolumeClaim", claim),
            ("apps/v1", "StatefulSet", set),
        ];
        for (version, kind, spec) in all {
            let object = json!({ "apiVersion": version, "kind": kind, "metadata": named, "spec": spec });
            kubectl("create --validate=false -f -", &object.to_string());
        }
        kubectl(&format!("rollout status --timeout 2m statefulset/{name}"), "");
        Self { name, dir }
    }

    /// Whether Kafka's container runs, once the kubelet and the StatefulSet have caught up.
    pub(crate) fn runs(&self) -> bool {
        let line = format!(
            "get pod {}-0 --ignore-not-found -o jsonpath={{.status.phase}}{{.metadata.finalizers[0]}}{{.metadata.deletionTimestamp}}",
            self.name
        );
        let settled = (0..600)
            .map(|_| kubectl(&line, ""))
            .find(|told| told == "Running" || (told.contains("kbo/hold") && !told.contains("Running")));
        settled.expect("a pod that runs or is held") == "Running"
    }

    pub(crate) fn transport(&self) -> Arc<dyn NodeTransport> {
        self.transport_with(None)
    }

    fn transport_with(&self, program: Option<PathBuf>) -> Arc<dyn NodeTransport> {
        let node = Node {
            name: "b1".parse().unwrap(),
            role: Role::Broker,
            container: format!("{}-0", self.name),
            runner: Runner::Pod,
            config: Some(format!("{}/config", self.dir)),
            other_config: Default::default(),
            data: vec![format!("{}/data", self.dir)],
            node_id: None,
            unit: None,
        };
        let carrier = PodCarrier::new(Arc::new(Kubectl::new(namespace())), node.clone(), None, program);
        Arc::new(Patient(RemoteNode::new(NodeSpec::of(&node), carrier)))
    }
}

impl Drop for Set {
    fn drop(&mut self) {
        kubectl(&format!("delete --wait=false statefulset {}", self.name), "");
    }
}

/// Waits for the pod after each start, as a run waits for its Kafka.
struct Patient(RemoteNode<PodCarrier>);

#[async_trait]
impl Decorator for Patient {
    fn inner(&self) -> &dyn NodeTransport {
        &self.0
    }

    async fn pass<'a, T: Send>(&self, asked: Asked<'a>, ask: Ask<'a, T>) -> Result<T, NodeError> {
        let begun = Instant::now();
        let answer = ask().await?;
        if let Asked::Stop(request) = asked {
            assert!(
                begun.elapsed() < request.timeout,
                "the stop took its whole grace period"
            );
        }
        while matches!(asked, Asked::Start) && self.0.state().await? == ContainerState::Restarting {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Ok(answer)
    }

    async fn pass_archive(
        &self,
        request: &ArchiveRequest,
        sink: &mut dyn ByteSink,
    ) -> Result<ArchiveReport, NodeError> {
        self.0.archive(request, sink).await
    }

    async fn pass_stage(&self, request: &StageRequest, source: &mut dyn ByteSource) -> Result<StageReport, NodeError> {
        self.0.stage(request, source).await
    }
}
