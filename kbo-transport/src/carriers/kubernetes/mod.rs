//! The carrier to a pod of Kubernetes: it creates a Job beside the pod, and starts agents in it with `kubectl exec`.
//!
//! Only the Job knows whether an agent still has something to undo. So the centre dismisses it, and it deletes itself
//! (`agent/keeper.rs`).

mod arrival;
mod job;

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use kbo_core::inventory::Node;
use kbo_core::ports::node::{Cause, NodeError, NodeErrorKind};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::binary::HashedBinary;
use super::lifetime::{GOES, Helpers, Presence};
use super::process::keep_last;
use super::stderr_tail::printable;
use super::{AgentPipe, Carrier, unique_tag};
use crate::kubernetes::{JobSpec, Kubectl, PodObject, Sign, StatefulSet, release_command, text};

/// Time for a running pod to check its program, and for the program to travel.
const CHECKS: Duration = Duration::from_secs(60);
const TRAVELS: Duration = Duration::from_secs(600);

/// Starts agents beside one pod.
pub struct PodCarrier {
    kubectl: Arc<Kubectl>,
    node: Node,
    container: Option<String>,
    program: PathBuf,
    /// Takes its place once a pod has shown another architecture.
    chosen: Mutex<Option<PathBuf>>,
    job: Mutex<Option<Arc<Job>>>,
    jobs: Helpers,
}

/// A Job, which is dismissed when the carrier and all pipes have let go of it.
struct Job {
    kubectl: Arc<Kubectl>,
    name: String,
    /// Its pod, once one has run.
    pod: Mutex<Option<String>>,
    /// The architecture of that pod, if the program does not fit it.
    other_machine: OnceLock<String>,
    has_served: AtomicBool,
    presence: Presence,
}

impl Drop for Job {
    fn drop(&mut self) {
        let pod = self.pod.get_mut().take().filter(|_| *self.has_served.get_mut());
        let (kubectl, name, presence) = (self.kubectl.clone(), self.name.clone(), self.presence.clone());
        let dismissal = async move {
            let script = format!(": >{}; sleep {}", Sign::Dismissed, GOES.as_secs());
            // The end of the pod ends that script.
            let _ = match &pod {
                Some(pod) => {
                    kubectl
                        .call(
                            &["exec", pod, "--container", job::CONTAINER, "--", "sh", "-c", &script],
                            &[],
                        )
                        .await
                }
                None => kubectl.call(&["delete", "job", &name, "--wait=false"], &[]).await,
            };
            drop(presence);
        };
        // Without a runtime, the Job ends when it has been idle for a while.
        drop(tokio::runtime::Handle::try_current().map(|runtime| runtime.spawn(dismissal)));
    }
}

fn failed(text: String) -> NodeError {
    NodeError::new(NodeErrorKind::Agent, text)
}

impl PodCarrier {
    /// The carrier for a node whose `container` names its pod. `container` is Kafka's in that pod, if several mount its log dir.
    pub fn new(kubectl: Arc<Kubectl>, node: Node, container: Option<String>, program: Option<PathBuf>) -> Self {
        Self {
            kubectl,
            node,
            container,
            program: program.unwrap_or_else(|| kbo_disk::system::running_program().into()),
            chosen: Mutex::default(),
            job: Mutex::default(),
            jobs: Helpers::default(),
        }
    }

    /// Kafka's pod, and the one that would replace it. Either stands in for the other.
    async fn pods(&self) -> Result<(PodObject, PodObject), NodeError> {
        let name = &self.node.container;
        let set = StatefulSet::place_of(name).map_or(name.as_str(), |(set, _)| set);
        let found = self
            .kubectl
            .get(&[&format!("pod/{name}"), &format!("statefulset/{set}")])
            .await?;
        let of = |kind: &str| {
            crate::kubernetes::items(&found["items"])
                .find(|item| item["kind"] == kind)
                .cloned()
        };
        let (pod, next) = (
            of("Pod").map(PodObject),
            of("StatefulSet").map(|set| StatefulSet(set).planned(name)),
        );
        pod.clone().or(next.clone()).zip(next.or(pod)).ok_or_else(|| {
            let text = format!("the namespace {} has no pod {name}", self.kubectl.namespace.name);
            NodeError::new(NodeErrorKind::State, text)
                .hint("install Kafka as before, then repeat this command; or correct `pod` in kbo.toml")
        })
    }

    /// See [`JobSpec::drawn_level`].
    async fn drawn_level(&self, pod: &PodObject, container: &str) -> Result<Option<String>, NodeError> {
        let has_level = |spec: &serde_json::Value| spec["securityContext"]["seLinuxOptions"]["level"].is_string();
        if !pod.runs(container) || pod.is_deleted() || has_level(&pod.0["spec"]) || has_level(pod.container(container))
        {
            return Ok(None);
        }
        let asked = async {
            let mut shell = self.kubectl.shell(pod.name(), container).await?;
            shell.run("cat /proc/self/attr/current").await
        };
        match asked.await {
            Ok(label) => Ok(job::level(&label).map(str::to_owned)),
            Err(error) => {
                // A Kafka that has just ended cannot be locked out. The kubelet needs a moment to tell.
                tokio::time::sleep(Duration::from_secs(3)).await;
                let is_unchanged = self.pods().await?.0.status(container) == pod.status(container);
                if is_unchanged { Err(error) } else { Ok(None) }
            }
        }
    }

    async fn job_spec(&self, job: &Job, pod: &PodObject) -> Result<JobSpec, NodeError> {
        let mut meant = Vec::from_iter(
            pod.containers()
                .filter(|one| self.container.as_ref().is_none_or(|name| one["name"] == *name)),
        );
        let has_data = |one: &&serde_json::Value| self.node.data.iter().any(|dir| pod.claimed(one, dir).is_some());
        if meant.iter().any(has_data) {
            meant.retain(has_data);
        }
        let [container] = meant[..] else {
            let all = Vec::from_iter(pod.containers().map(|one| text(&one["name"]))).join(", ");
            let text = format!("it is unclear which container of the pod {} runs Kafka", pod.name());
            return Err(NodeError::new(NodeErrorKind::State, text)
                .hint(format!("set `container` of this node to one of: {all}")));
        };
        Ok(JobSpec {
            job: job.name.clone(),
            namespace: self.kubectl.namespace.name.clone(),
            service_account: self.kubectl.namespace.service_account.clone(),
            node: self.node.clone(),
            container: text(&container["name"]).to_owned(),
            context: self.kubectl.namespace.context.clone(),
            grant: self.kubectl.grant(),
            drawn_level: self.drawn_level(pod, text(&container["name"])).await?,
        })
    }

    /// Creates the Job unless it exists, and returns its running pod.
    async fn provide(&self, job: &Job, program: &HashedBinary) -> Result<String, NodeError> {
        let (rights, pods) = tokio::join!(self.kubectl.check_rights(), self.pods());
        let (pod, next) = rights.and(pods)?;
        let arrival = async {
            let job_spec = self.job_spec(job, &pod).await?;
            let claims = Vec::from_iter(
                job::mounts(&pod, &job_spec)?
                    .into_iter()
                    .filter_map(|mount| pod.claim(mount)),
            );
            let manifest = job::manifest(&pod, &next, &job_spec, &self.kubectl.namespace, program)?;
            arrival::of(&self.kubectl, &manifest, &claims).await
        };
        arrival.await.map_err(|error| {
            if !pod.is_held() {
                return error;
            }
            let (name, options) = (pod.name(), self.kubectl.options());
            if error.cause == Some(Cause::NamespaceTerminating) {
                let text =
                    format!("kbo's finalizer holds the pod {name}, and with it the namespace, which is being deleted");
                return NodeError::new(NodeErrorKind::State, text)
                    .hint(format!("release it: {}", release_command(&options, name)));
            }
            let message = format!("kbo's finalizer holds the pod {name} down, and {}", error.message);
            NodeError { message, ..error }
        })
    }

    /// Starts an agent in the Job's pod, after sending the program if the pod lacks it.
    async fn enter(&self, job: &Arc<Job>, pod: &str, program: &HashedBinary) -> Result<AgentPipe, NodeError> {
        for _ in 0..2 {
            let mut child = self
                .kubectl
                .exec(pod, job::CONTAINER, &job::agent_script(program))
                .await?;
            let (Some(input), Some(output), Some(errors)) =
                (child.stdin.take(), child.stdout.take(), child.stderr.take())
            else {
                break;
            };
            let (mut output, stderr_tail, mut line) = (BufReader::new(output), keep_last(errors), String::new());
            let _ = timeout(CHECKS, (&mut output).take(100).read_line(&mut line)).await;
            match line.trim() {
                "ready" => {
                    job.has_served.store(true, Ordering::Relaxed);
                    return Ok(AgentPipe::new(output, input, &stderr_tail, (child, job.clone())));
                }
                "" => {
                    let _ = timeout(Duration::from_secs(1), child.wait()).await;
                    let text = format!("kubectl exec into {pod} has failed: {}", stderr_tail.text());
                    return Err(NodeError::new(NodeErrorKind::Unreachable, text));
                }
                machine if program.misfit(machine).is_some() => {
                    let machine = job.other_machine.get_or_init(|| printable(machine.as_bytes()));
                    return Err(failed(format!(
                        "the pod {pod} runs on {machine}, which its program does not fit"
                    )));
                }
                _ => self.upload(pod, program).await?,
            }
        }
        Err(failed(format!("the pod {pod} does not take the agent's program")))
    }

    async fn upload(&self, pod: &str, program: &HashedBinary) -> Result<(), NodeError> {
        for (name, file) in job::files(program) {
            let mut child = self
                .kubectl
                .exec(pod, job::CONTAINER, &job::upload_script(name, file))
                .await?;
            let sending = async {
                if let Some(mut input) = child.stdin.take() {
                    // If this fails, kubectl has the better explanation.
                    let _ = tokio::io::copy_buf(
                        &mut BufReader::with_capacity(1 << 20, tokio::fs::File::from_std(file.reader()?)),
                        &mut input,
                    )
                    .await;
                }
                child.wait_with_output().await
            };
            let why = match timeout(TRAVELS, sending).await.unwrap_or_else(|late| Err(late.into())) {
                Ok(output) if output.status.success() => continue,
                Ok(output) => printable(&output.stderr),
                Err(error) => error.to_string(),
            };
            return Err(failed(format!(
                "cannot copy the agent's program into the pod {pod}: {why}"
            )));
        }
        Ok(())
    }

    async fn open_with(&self, path: PathBuf) -> Result<AgentPipe, NodeError> {
        let program = kbo_archive::store::on_thread(move || HashedBinary::hashed(&path)).await;
        let program = program.map_err(|error| failed(error.to_string()))??;
        let new = || {
            // With the ending that its pods get, the name must fit into a host name.
            let pod = self.node.container.replace('.', "-");
            Arc::new(Job {
                kubectl: self.kubectl.clone(),
                name: format!("kbo-{}-{}", &pod[pod.len().saturating_sub(40)..], &unique_tag()[..8]),
                pod: Mutex::default(),
                other_machine: OnceLock::new(),
                has_served: AtomicBool::new(false),
                presence: self.jobs.presence(),
            })
        };
        let job = self.job.lock().await.get_or_insert_with(new).clone();
        let mut known = job.pod.lock().await;
        if let Some(pod) = &*known
            && let Ok(pipe) = self.enter(&job, pod, &program).await
        {
            return Ok(pipe);
        }
        let pod = known.insert(self.provide(&job, &program).await?);
        self.enter(&job, pod, &program).await
    }
}

#[async_trait]
impl Carrier for PodCarrier {
    async fn open(&self) -> Result<AgentPipe, NodeError> {
        let mut chosen = self.chosen.lock().await;
        let opened = self.open_with(chosen.as_ref().unwrap_or(&self.program).clone()).await;
        // Only a pod tells its architecture, but its Job already has the digest of a program.
        let misfit = self.job.lock().await.take_if(|job| job.other_machine.get().is_some());
        let Some(machine) = misfit.and_then(|job| job.other_machine.get().cloned()) else {
            return opened;
        };
        let program = self.program.clone();
        let choosing = kbo_archive::store::on_thread(move || HashedBinary::hashed(&program)?.substitute(&machine));
        let fitting = choosing.await.map_err(|error| failed(error.to_string()))??;
        *chosen = fitting.map(|binary| binary.path);
        self.open_with(chosen.as_ref().unwrap_or(&self.program).clone()).await
    }

    fn describe(&self) -> String {
        format!("pod {}/{}", self.kubectl.namespace.name, self.node.container)
    }

    async fn closed(&self) {
        self.job.lock().await.take();
        self.jobs.gone().await;
    }
}
