//! Stops a pod by deleting it under a finalizer, and starts it by taking the finalizer away. Scaling the StatefulSet could delete its
//! claims, and GitOps would revert it.

use std::sync::atomic::Ordering;
use std::time::Duration;

use jiff::Timestamp;
use kbo_core::ports::node::{ContainerState, LogDirLock, NodeError, NodeErrorKind, StartOutcome};
use kbo_transport::kubernetes::{CACHED_PROGRAM, ENDED, FINALIZER, PodObject, Shell, Sign};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{Pod, state_error};
use crate::data::facts::log_dir_facts;
use crate::local::runner::stopping::Wait;

const LOOK: Duration = Duration::from_millis(100);
/// Time from the signal to the deletion, whose work would slow a heartbeat down. One that is under way costs the broker its second question.
const QUIET: Duration = Duration::from_millis(100);
/// Time for the kubelet to report a pod that it has killed.
const AFTER_KILL: Duration = Duration::from_secs(45);
/// A StatefulSet that has not replaced a pod within this time waits for something.
const REPLACES: Duration = Duration::from_secs(3);
/// Time in which the kubelet reports the end of a pod, or starts a container again that has ended before it heard of the deletion.
const REPORTS: Duration = Duration::from_secs(3);
/// The longest pause between questions to a Kafka that starts. Not every filesystem shows its locks.
const UNASKED: Duration = Duration::from_secs(2);
/// Time for the pod's other containers to end once Kafka is to start again.
const OTHERS_END: Duration = Duration::from_secs(5);

/// The kubelet's signal goes to a container's first process, and an init hands it to its child. A shell above Kafka (`$kafka`) ignores it,
/// or ends at once and takes Kafka with it. So such shells are suspended until Kafka has ended.
const SUSPEND: &str = r#"above=$kafka shells=
while set -- $(grep ^PPid: /proc/$above/status); above=${2:-0}; [ $above != 0 ]; do
  case $(readlink /proc/$above/exe) in *sh | */busybox) shells="$shells $above"; esac
done
[ -z "$shells" ] || { trap "kill -CONT $shells" EXIT; kill -STOP $shells; echo script; }"#;

/// Lets the suspended shells go on.
const RESUME: &str = r#"trap - EXIT
(while grep -q . /proc/$kafka/cmdline; do sleep 0.1; done; kill -CONT $shells) >/dev/null &"#;

impl Pod {
    /// Changes this very pod, and none that has replaced it.
    async fn amend(&self, pod: &PodObject, field: &str, value: Value) -> Result<(), NodeError> {
        self.api()?
            .patch(&self.path(), json!({ "metadata": { "uid": pod.uid(), field: value } }))
            .await
    }

    async fn delete(&self, pod: &PodObject, seconds: u64) -> Result<(), NodeError> {
        let options = json!({ "gracePeriodSeconds": seconds, "preconditions": { "uid": pod.uid() } });
        self.api()?.delete(&self.path(), options).await
    }

    fn are_locks(&self, state: LogDirLock) -> bool {
        self.log_dirs.iter().all(|dir| log_dir_facts(dir).lock == state)
    }

    /// Returns once Kafka has ended, and nothing can start it.
    pub(super) async fn hold(&self, timeout: Duration) -> Result<(), NodeError> {
        let held = async {
            let Some(pod) = self.holdable().await? else {
                let noted = std::fs::write(Sign::Stopped.path(), "");
                return noted.map_err(|error| {
                    NodeError::new(NodeErrorKind::Io, format!("cannot write {}: {error}", Sign::Stopped))
                });
            };
            let (mut witness, amended) =
                tokio::join!(self.witness(&pod), self.amend(&pod, "finalizers", json!([FINALIZER])));
            amended?;
            self.signal(&pod, witness.as_mut()).await;
            self.delete(&pod, timeout.as_secs().max(1)).await?;
            tokio::select! {
                ended = self.reported_end(&pod) => ended,
                Some(()) = self.seen_end(&pod, witness.map(|(shell, _)| shell)) => Ok(()),
            }
        };
        tokio::time::timeout(timeout + AFTER_KILL, held).await.map_err(|_| {
            let text = format!("the kubelet has not ended the pod {} in its grace period", self.name());
            NodeError::new(NodeErrorKind::TimedOut, text).hint("see whether its machine is ready: kubectl get nodes")
        })?
    }

    /// Tells Kafka to stop, on cue. The kubelet does that too, but each takes its own time. It is left to it if it has to run a hook first.
    async fn signal(&self, pod: &PodObject, witness: Option<&mut (Shell, bool)>) {
        self.cue.reached().await;
        let has_hook = pod.container(&self.job_spec.container)["lifecycle"]["preStop"].is_object();
        match witness {
            Some((shell, true)) => drop(shell.run(&format!("kill -TERM $kafka; {RESUME}")).await),
            Some((shell, false)) if !has_hook => drop(shell.run("kill -TERM $kafka").await),
            _ => {}
        }
        self.cue.passed_by(QUIET).await;
    }

    /// Ends the broker's wait for the permission to stop. Only its own container has its JVM's socket, so the program runs there.
    pub(in crate::local) async fn end_wait(&self) -> Result<Wait, NodeError> {
        let (mut shell, kafka) = self.known_shell().await.ok_or_else(|| self.no_server())?;
        let program = std::env::var(CACHED_PROGRAM).unwrap_or_default();
        let told = shell.run(&format!("({program} attach-agent {kafka}) 2>&1")).await?;
        let line = told.lines().last().unwrap_or_default();
        serde_json::from_str(line).unwrap_or_else(|_| {
            let text = format!("kbo's program on the claim does not run in Kafka's container ({line:.200})");
            Err(NodeError::new(NodeErrorKind::Agent, text))
        })
    }

    /// The pod, once it can take a finalizer, which a deleted one cannot. `None` if the StatefulSet creates none for now.
    async fn holdable(&self) -> Result<Option<PodObject>, NodeError> {
        let mut last_seen = Instant::now();
        while last_seen.elapsed() < REPLACES {
            match self.api()?.get(&self.path()).await?.map(PodObject) {
                Some(pod) if pod.is_held() || !pod.is_deleted() => return Ok(Some(pod)),
                Some(_) => last_seen = Instant::now(),
                None => {}
            }
            sleep(LOOK).await;
        }
        Ok(None)
    }

    /// A shell beside a Kafka that has its log dirs, and whether it has suspended a shell above Kafka.
    async fn witness(&self, pod: &PodObject) -> Option<(Shell, bool)> {
        (pod.runs(&self.job_spec.container) && self.are_locks(LogDirLock::Held)).then_some(())?;
        let (mut shell, kafka) = self.known_shell().await?;
        let told = shell.run(&format!("kafka={kafka}\n{SUSPEND}")).await.ok()?;
        Some((shell, told == "script"))
    }

    async fn reported_end(&self, held: &PodObject) -> Result<(), NodeError> {
        loop {
            match self
                .object()
                .await
                .map(|now| now.filter(|now| now.uid() == held.uid() && now.is_held()))
            {
                Ok(Some(now)) if now.has_ended() => return Ok(()),
                Ok(None) => {
                    let text = format!("something has taken kbo's finalizer off the pod {}", self.name());
                    return Err(state_error(
                        text,
                        "find out what, and run the command again; `kbo backup --instant` needs no finalizer",
                    ));
                }
                // The stop goes on while the API server is away.
                _ => sleep(LOOK).await,
            }
        }
    }

    /// Notes the end of Kafka's container before the kubelet reports it: its shell has ended, its locks are free, and it takes no new shell.
    async fn seen_end(&self, pod: &PodObject, witness: Option<Shell>) -> Option<()> {
        let Some(mut shell) = witness else {
            loop {
                sleep(10 * LOOK).await;
                let _ = self.signal_again().await;
            }
        };
        shell.ended().await;
        sleep(REPORTS).await;
        // Without other containers to wait for, the kubelet's report is as early, and it is certain.
        let is_alone = pod.lasting_containers().count() == 1;
        while self.signal_again().await.is_ok() || is_alone || !self.are_locks(LogDirLock::Free) {
            sleep(10 * LOOK).await;
        }
        self.amend(pod, "annotations", json!({ ENDED: format!("{:.0}", Timestamp::now()) }))
            .await
            .ok()
    }

    /// A start script, and Java in its first second, ignore the kubelet's signal. Fails if the container takes no shell.
    async fn signal_again(&self) -> Result<(), NodeError> {
        let mut shell = self.shell().await?;
        if let Some(kafka) = shell.server().await? {
            let _ = shell.run(&format!("kill -TERM {}", kafka.pid)).await;
        }
        Ok(())
    }

    /// Whether Kubernetes is known to have no order to end the pod.
    pub(in crate::local) async fn stays(&self) -> bool {
        matches!(self.object().await, Ok(Some(pod)) if !pod.is_deleted())
    }

    /// Whether the address begins with the name of a pod that kbo keeps stopped.
    pub(in crate::local) async fn is_stopped_at(&self, address: &str) -> bool {
        let name = address.split(['.', ':']).next().unwrap_or_default();
        let Ok(api) = self.api() else { return false };
        let pod = api.get(&format!("pods/{name}")).await.ok().flatten().map(PodObject);
        pod.is_some_and(|pod| pod.is_held() && pod.has_ended())
    }

    /// Does not wait for the new pod: its StatefulSet may create it only when others are ready.
    pub(super) async fn release(&self) -> Result<StartOutcome, NodeError> {
        let (pod, state) = self.now().await?;
        if state == ContainerState::Stopped && pod.uid().is_empty() {
            let _ = std::fs::remove_file(Sign::Stopped.path());
            return self
                .unwanted(self.set().await?.as_ref())
                .map_or(Ok(StartOutcome::Started), Err);
        }
        if state == ContainerState::Stopped {
            self.cut_short(&pod).await?;
        }
        if pod.has_finalizer() {
            self.amend(&pod, "$deleteFromPrimitiveList/finalizers", json!([FINALIZER]))
                .await?;
        }
        self.is_starting.store(pod.is_held(), Ordering::Relaxed);
        Ok(if pod.is_held() {
            StartOutcome::Started
        } else {
            StartOutcome::AlreadyRunning
        })
    }

    /// Waits a little for a new Kafka to lock its log dirs. Each question through the API server takes processor time from its start.
    pub(super) async fn let_start(&self) {
        let until = Instant::now() + UNASKED;
        while self.is_starting.load(Ordering::Relaxed) && Instant::now() < until {
            match self.are_locks(LogDirLock::Free) {
                true => sleep(LOOK).await,
                false => self.is_starting.store(false, Ordering::Relaxed),
            }
        }
    }

    /// A sidecar that ignores the signal would keep the pod for the whole grace period, which was meant for Kafka.
    async fn cut_short(&self, pod: &PodObject) -> Result<(), NodeError> {
        if pod.lasting_containers().count() == 1 {
            return Ok(());
        }
        let until = Instant::now() + OTHERS_END;
        while self.object().await?.is_some_and(|now| !now.is_over()) {
            if Instant::now() > until {
                return self.delete(pod, 0).await;
            }
            sleep(LOOK).await;
        }
        Ok(())
    }
}
