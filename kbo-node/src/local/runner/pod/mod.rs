//! A Kafka in a pod of Kubernetes, behind the port of an engine. The agent runs in another pod, with the same claims at the same paths.

mod freeze;
mod hindrances;
mod interior;
mod power;
mod record;
mod starters;

use std::sync::atomic::AtomicBool;
use std::time::Duration;

use async_trait::async_trait;
use interior::Interior;
use kbo_core::inventory::DirSpec;
use kbo_core::ports::node::{
    ContainerFacts, ContainerState, EngineFacts, Mount, NodeError, NodeErrorKind, StartOutcome,
};
use kbo_transport::agent::spec::NodeSpec;
use kbo_transport::kubernetes::{Api, JobSpec, Need, PodObject, Sign, StatefulSet, text};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::OnceCell;

use super::engine::{ContainerEngine, Inspected, Runtime};
use super::stopping::Cue;

/// The pod of a node, and those that replace it.
pub(crate) struct Pod {
    job_spec: JobSpec,
    log_dirs: Vec<DirSpec>,
    api: Result<Api, NodeError>,
    engine: OnceCell<EngineFacts>,
    /// The id of Kafka's container, if it ran at the last look.
    running: Mutex<Option<String>>,
    interior: tokio::sync::Mutex<Interior>,
    cue: Cue,
    /// Whether this agent has released the pod, and has not seen a Kafka lock the log dirs since.
    is_starting: AtomicBool,
}

fn state_error(text: String, hint: impl Into<String>) -> NodeError {
    NodeError::new(NodeErrorKind::State, text).hint(hint)
}

impl Pod {
    /// `None` outside the pod of a Job.
    pub(crate) fn of(spec: &NodeSpec, cue: Cue) -> Option<Self> {
        let job_spec = JobSpec::of_this_pod()?;
        kbo_disk::claim::enter();
        Some(Self {
            api: Api::of_this_pod(&job_spec.namespace),
            job_spec,
            log_dirs: spec.log_dirs(),
            engine: OnceCell::new(),
            running: Mutex::default(),
            interior: Default::default(),
            cue,
            is_starting: AtomicBool::new(false),
        })
    }

    fn name(&self) -> &str {
        &self.job_spec.node.container
    }

    fn path(&self) -> String {
        format!("pods/{}", self.name())
    }

    fn api(&self) -> Result<&Api, NodeError> {
        self.api.as_ref().map_err(Clone::clone)
    }

    /// The pod. One that has ended and that nothing holds is as good as gone.
    async fn object(&self) -> Result<Option<PodObject>, NodeError> {
        let pod = self.api()?.get(&self.path()).await?.map(PodObject);
        let running = pod.as_ref().filter(|pod| pod.runs(&self.job_spec.container));
        *self.running() = running.map(|pod| text(&pod.status(&self.job_spec.container)["containerID"]).to_owned());
        Ok(pod.filter(|pod| pod.is_held() || !(pod.is_deleted() && pod.has_ended())))
    }

    async fn set(&self) -> Result<Option<StatefulSet>, NodeError> {
        let Some((set, _)) = StatefulSet::place_of(self.name()) else {
            return Ok(None);
        };
        Ok(self.api()?.get(&format!("statefulsets/{set}")).await?.map(StatefulSet))
    }

    /// The pod, or else the one that its StatefulSet would create, with the state of the node.
    async fn now(&self) -> Result<(PodObject, ContainerState), NodeError> {
        if let Some(pod) = self.object().await? {
            let _ = std::fs::remove_file(Sign::Stopped.path());
            let state = pod.state(&self.job_spec.container);
            return Ok((pod, state));
        }
        let set = self.set().await?.ok_or_else(|| {
            let text = format!("the pod {} is gone, and no StatefulSet creates it again", self.name());
            state_error(text, "install Kafka as before, then repeat this command")
        })?;
        let state = match set.wants(self.name()) && !Sign::Stopped.is_set() {
            true => ContainerState::Restarting,
            false => ContainerState::Stopped,
        };
        Ok((set.planned(self.name()), state))
    }
}

#[async_trait]
impl Runtime for Pod {
    async fn facts(&self) -> Result<EngineFacts, NodeError> {
        let ask = async || {
            self.check_rights(Need::Agent).await?;
            Ok(EngineFacts {
                version: format!("Kubernetes {}", self.api()?.version().await?),
                api: "v1".to_owned(),
            })
        };
        self.engine.get_or_try_init(ask).await.cloned()
    }

    async fn inspect(&self, name: &str) -> Result<Option<Inspected>, NodeError> {
        let (
            (pod, state),
            JobSpec {
                container,
                namespace,
                node,
                ..
            },
        ) = (self.now().await?, &self.job_spec);
        let (kafka, status, id) = (
            pod.container(container),
            pod.decisive_status(container),
            format!("{namespace}/{name}"),
        );
        let (env, command) = (pod.variables(kafka), pod.command(kafka));
        // Variables and commands may have secrets under any name, and nothing is created from this.
        let definition = json!({
            "Config": { "Image": kafka["image"] },
            "Pod": { "Namespace": namespace, "Name": name, "Container": container, "Held": pod.is_held() },
        });
        let mount = |mount: &Value| Mount {
            source: text(&mount["mountPath"]).to_owned(),
            destination: text(&mount["mountPath"]).to_owned(),
            writable: mount["readOnly"] != true,
            by_engine: None,
            other_kind: None,
        };
        Ok(Some(Inspected {
            facts: ContainerFacts {
                incarnation: (!pod.uid().is_empty()).then(|| pod.incarnation(container, &id)),
                id,
                image: text(&kafka["image"]).to_owned(),
                state,
                restart_policy: "always".to_owned(),
                definition,
                mounts: node
                    .all_dirs()
                    .iter()
                    .filter_map(|dir| pod.claimed(kafka, dir))
                    .map(mount)
                    .collect(),
                restarts: status["restartCount"]
                    .as_u64()
                    .and_then(|count| count.try_into().ok())
                    .unwrap_or(0),
                exit_code: status["state"]["terminated"]["exitCode"].as_i64(),
            },
            env,
            command,
            working_dir: text(&kafka["workingDir"]).to_owned(),
            addresses: Vec::from_iter(text(&pod.0["status"]["podIP"]).parse().ok()),
            // No process of it is visible here.
            cgroup: Some(String::new()),
        }))
    }

    async fn command_lines(&self, _pod: &str) -> Result<Vec<String>, NodeError> {
        Ok(vec![self.server().await?.command_line.join(" ")])
    }

    async fn file(&self, _pod: &str, path: &str) -> Option<Vec<u8>> {
        self.read(path).await
    }

    async fn said(&self, pod: &str) -> Result<String, NodeError> {
        self.api()?.log(pod, &self.job_spec.container, false).await
    }

    async fn said_before_exit(&self, name: &str) -> Option<String> {
        let pod = self.object().await.ok()??;
        let status = pod.decisive_status(&self.job_spec.container);
        PodObject::last_end(status).as_object()?;
        let is_replaced = status["state"]["running"].is_object();
        self.api()
            .ok()?
            .log(name, text(&status["name"]), is_replaced)
            .await
            .ok()
    }

    async fn stop(&self, _pod: &str, timeout: Duration) -> Result<(), NodeError> {
        self.hold(timeout).await
    }

    async fn start(&self, _pod: &str) -> Result<StartOutcome, NodeError> {
        self.release().await
    }

    async fn raw(&self, _pod: &str) -> Result<Option<Value>, NodeError> {
        Ok(self.object().await?.map(|pod| {
            let end = PodObject::last_end(pod.decisive_status(&self.job_spec.container));
            json!({ "State": { "OOMKilled": end["reason"] == "OOMKilled", "ExitCode": end["exitCode"] } })
        }))
    }

    fn containers(&self) -> Result<&dyn ContainerEngine, NodeError> {
        let text = format!("{} is a pod: kbo neither creates nor removes it", self.name());
        Err(NodeError::new(NodeErrorKind::State, text))
    }
}
