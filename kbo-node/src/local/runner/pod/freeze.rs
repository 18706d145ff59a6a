//! Freezes Kafka with SIGSTOP, from a shell in its container: a pod cannot write to its cgroup.
//!
//! The shell thaws Kafka when its input ends. A second process there does so at the limit, even if the shell is killed.

use std::sync::Arc;
use std::time::{Duration, Instant};

use kbo_core::ports::node::{NodeError, NodeErrorKind, Thawed};
use kbo_core::text::quoted;
use kbo_transport::kubernetes::Shell;
use tokio::runtime::Handle;

use super::{Pod, state_error};
use crate::local::freeze::switch::Latch;

/// `kill` succeeds whether or not anything stops, so every thread is looked at. Only the status 1 of grep says that none runs.
const STANDS: &str = r#"stands() {
  grep -q '^State:.T' /proc/$kafka/status || return 1
  grep -q '^State:.[^TZX]' /proc/$kafka/task/*/status; [ $? = 1 ]
}"#;

/// The guard goes on while the shell lives, since a slow shell may send its signal after the limit.
const FREEZE: &str = r#"if stands; then echo paused; else
  (trap '' HUP TERM; sleep $limit; while kill -CONT $kafka && kill -0 $$; do sleep 0.1; done) >/dev/null &
  guard=$!; trap 'kill -CONT $kafka' EXIT
  kill -STOP $kafka; stands && echo frozen
fi"#;

const LOOK: &str = "stands && echo frozen";
const THAW: &str = "stands && echo frozen; kill -CONT $kafka; trap - EXIT; kill -KILL $guard";

/// One freeze. Its methods block.
pub(in crate::local) struct Signals {
    pod: Arc<Pod>,
    runtime: Handle,
    shell: Shell,
    limit: Duration,
    since: Option<Instant>,
}

impl Pod {
    /// Fails if Kafka cannot be frozen.
    pub(in crate::local) async fn freezable(&self) -> Result<(), NodeError> {
        if self.server().await?.pid != 1 {
            return Ok(());
        }
        let mut hint = "set `shareProcessNamespace: true` in the spec of its pods".to_owned();
        if let Some(set) = self.set().await?.filter(|set| set.owner().is_none()) {
            let context = self
                .job_spec
                .context
                .as_deref()
                .map(|name| format!("--context {} ", quoted(name)));
            hint += &format!(
                r#"; if your chart has no value for that, let an administrator run `kubectl {}-n {} patch statefulset {} -p '{{"spec":{{"template":{{"spec":{{"shareProcessNamespace":true}}}}}}}}'`, which takes effect with new pods"#,
                context.unwrap_or_default(),
                self.job_spec.namespace,
                set.name()
            );
        }
        Err(state_error(
            "its Kafka cannot be frozen: it is process 1 of its container, which ignores SIGSTOP from within"
                .to_owned(),
            hint,
        ))
    }

    async fn beside_kafka(&self) -> Result<Shell, NodeError> {
        let mut shell = self.shell().await?;
        let kafka = shell.server().await?.ok_or_else(|| self.no_server())?.pid;
        shell.run(&format!("kafka={kafka}\n{STANDS}")).await?;
        Ok(shell)
    }

    pub(in crate::local) async fn arm(self: &Arc<Self>, limit: Duration) -> Result<Signals, NodeError> {
        self.freezable().await?;
        Ok(Signals {
            pod: self.clone(),
            runtime: Handle::current(),
            shell: self.beside_kafka().await?,
            limit,
            since: None,
        })
    }

    pub(in crate::local) async fn is_frozen(&self) -> bool {
        async { self.beside_kafka().await?.run(LOOK).await }
            .await
            .is_ok_and(|told| told == "frozen")
    }

    pub(in crate::local) async fn thaw(&self) {
        if let Err(error) = async { self.beside_kafka().await?.run("kill -CONT $kafka").await }.await {
            tracing::error!(%error, "cannot thaw Kafka");
        }
    }
}

impl Signals {
    fn run(&mut self, script: &str) -> Result<String, NodeError> {
        self.runtime.block_on(self.shell.run(script))
    }
}

impl Latch for Signals {
    fn freeze(&mut self) -> Result<(), NodeError> {
        let since = *self.since.insert(Instant::now());
        let mut told = self.run(&format!("limit={:.3}\n{FREEZE}", self.limit.as_secs_f64()));
        while told.as_ref().is_ok_and(String::is_empty) && since.elapsed() < self.limit {
            told = self.run(LOOK);
        }
        let (kind, why) = match told.as_deref() {
            Ok("frozen") => return Ok(()),
            Ok("paused") => {
                self.since = None;
                (NodeErrorKind::State, "it has already been paused by somebody else")
            }
            Ok(_) => (NodeErrorKind::TimedOut, "some of its threads were not frozen in time"),
            Err(error) => (NodeErrorKind::TimedOut, error.message.as_str()),
        };
        self.thaw();
        Err(NodeError::new(kind, format!("it cannot be frozen: {why}")))
    }

    /// Kafka gets one SIGSTOP. So if it stands still now, it has done so all the time.
    fn thaw(&mut self) -> Thawed {
        let since = self.since.take();
        let told = since.map(|_| self.run(THAW));
        if let Some(Err(_)) = told {
            self.runtime.block_on(self.pod.thaw());
        }
        Thawed {
            held: matches!(told, Some(Ok(told)) if told == "frozen"),
            frozen: since.map(|since| since.elapsed()),
        }
    }

    /// The kubelet starts a Kafka again that has ended, so its files never rest.
    fn has_ended(&self) -> bool {
        false
    }
}
