//! The user's `kubectl`.

use std::process::Stdio;
use std::time::Duration;

use kbo_core::config::Namespace;
use kbo_core::ports::node::{Cause, NodeError, NodeErrorKind};
use kbo_core::text::{one_line, quoted};
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};
use tokio::sync::OnceCell;

use super::{Need, Right, Shell};

/// A login at a cloud may take part of this.
const PATIENCE: Duration = Duration::from_secs(60);

/// Calls kubectl for one namespace.
#[derive(Debug)]
pub struct Kubectl {
    pub(crate) namespace: Namespace,
    context: OnceCell<Option<String>>,
    rights: OnceCell<()>,
}

fn spawn(arguments: &[&str]) -> Result<Child, NodeError> {
    let mut command = Command::new("kubectl");
    command
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    // A user's preferences could add prompts. Ctrl-C is meant for kbo, which needs its connections for the undo.
    command.env("KUBERC", "off").process_group(0).kill_on_drop(true);
    command.spawn().map_err(|error| {
        NodeError::new(NodeErrorKind::Agent, format!("kubectl cannot be run: {error}"))
            .hint("install it, and put it into PATH")
    })
}

impl Kubectl {
    /// Nothing is contacted yet.
    pub fn new(namespace: Namespace) -> Self {
        Self {
            namespace,
            context: OnceCell::new(),
            rights: OnceCell::new(),
        }
    }

    /// The context of all calls; none in a pod. It is looked up once, so that `kubectl config use-context` does not lead a run to
    /// another cluster.
    pub async fn context(&self) -> Option<&str> {
        let current = async || {
            if self.namespace.context.is_some() {
                return self.namespace.context.clone();
            }
            let told = self
                .answer(spawn(&["config", "current-context"]).ok()?, &[], "config")
                .await
                .ok()?;
            Some(told.trim().to_owned()).filter(|name| !name.is_empty())
        };
        self.context.get_or_init(current).await.as_deref()
    }

    /// The address of that context's API server.
    pub async fn server(&self) -> Option<String> {
        self.context().await?;
        let arguments = [
            "config",
            "view",
            "--minify",
            "--output=jsonpath={.clusters[0].cluster.server}",
        ];
        self.call(&arguments, &[]).await.ok()
    }

    /// The options with which a user's kubectl, or kbo, means the same namespace.
    pub(crate) fn options(&self) -> String {
        let context = self
            .namespace
            .context
            .iter()
            .map(|name| format!(" --context {}", quoted(name)));
        format!("--namespace {}{}", self.namespace.name, String::from_iter(context))
    }

    /// The command that creates the Role and the agents' service account.
    pub(crate) fn grant(&self) -> String {
        let (options, account) = (self.options(), &self.namespace.service_account);
        let variable = (account != "kbo").then(|| format!("KBO_KUBERNETES_SERVICE_ACCOUNT={} ", quoted(account)));
        format!(
            "{}kbo role {options} | kubectl {options} apply -f -",
            variable.unwrap_or_default()
        )
    }

    async fn spawn(&self, arguments: &[&str]) -> Result<Child, NodeError> {
        let context = self.context().await.map(|name| format!("--context={name}"));
        let mut all = vec!["--namespace", &self.namespace.name];
        all.extend(context.as_deref());
        spawn(&[&all, arguments].concat())
    }

    async fn answer(&self, mut child: Child, input: &[u8], verb: &str) -> Result<String, NodeError> {
        let stdin = child.stdin.take();
        let feeding = async move { stdin?.write_all(input).await.ok() };
        let ended = tokio::time::timeout(PATIENCE, async { tokio::join!(feeding, child.wait_with_output()).1 });
        let why = match ended.await {
            Ok(Ok(output)) if output.status.success() => {
                return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
            }
            Ok(Ok(output)) => String::from_utf8_lossy(&output.stderr).into_owned(),
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no answer within {} s", PATIENCE.as_secs()),
        };
        // Its log repeats the reason for each attempt.
        let lines = Vec::from_iter(why.lines().filter(|line| !line.contains("Unhandled Error")));
        let text = format!("kubectl {verb}: {}", one_line(&lines.join(" ")));
        let error = match why.contains("Error from server") {
            true if why.contains(" cannot ") && why.contains("forbidden") => {
                NodeError::new(NodeErrorKind::Refused, text).hint(self.how_to_grant())
            }
            true => NodeError::new(NodeErrorKind::Engine, text),
            false => NodeError::new(NodeErrorKind::Unreachable, text).hint(format!(
                "`kubectl {} get pods` must work here without a prompt",
                self.options()
            )),
        };
        Err(error.caused_by(cause_of(&why)))
    }

    pub(crate) async fn call(&self, arguments: &[&str], input: &[u8]) -> Result<String, NodeError> {
        self.answer(self.spawn(arguments).await?, input, arguments[0]).await
    }

    /// An object, or a list; null if there is none.
    pub(crate) async fn get(&self, what: &[&str]) -> Result<Value, NodeError> {
        let arguments = [&["get", "--ignore-not-found", "--output=json"], what].concat();
        match self.call(&arguments, &[]).await?.trim() {
            "" => Ok(Value::Null),
            told => serde_json::from_str(told).map_err(|error| {
                NodeError::new(
                    NodeErrorKind::Engine,
                    format!("kubectl get has printed no JSON: {error}"),
                )
            }),
        }
    }

    pub(crate) async fn create(&self, object: &Value, shown: &str) -> Result<String, NodeError> {
        // The server validates it too, and kubectl would download the schema first.
        let arguments = ["create", "--validate=false", "--filename=-", "--output", shown];
        self.call(&arguments, object.to_string().as_bytes()).await
    }

    /// Runs a script in a container. The child has pipes for all three streams.
    pub(crate) async fn exec(&self, pod: &str, container: &str, script: &str) -> Result<Child, NodeError> {
        self.spawn(&[
            "exec",
            "--stdin",
            pod,
            "--container",
            container,
            "--",
            "sh",
            "-c",
            script,
        ])
        .await
    }

    pub(crate) async fn shell(&self, pod: &str, container: &str) -> Result<Shell, NodeError> {
        let mut child = self.exec(pod, container, "exec sh").await?;
        let pipes = child.stdout.take().zip(child.stdin.take());
        let (output, input) = pipes.ok_or_else(|| NodeError::new(NodeErrorKind::Agent, "kubectl has no pipes"))?;
        Ok(Shell::new(output, input, child))
    }

    fn how_to_grant(&self) -> String {
        let options = self.options();
        format!(
            "let an administrator run `{}`, and `kubectl {options} create rolebinding kbo-users --role kbo --user USER`",
            self.grant()
        )
    }

    /// Fails with the rights that the user lacks.
    pub(crate) async fn check_rights(&self) -> Result<(), NodeError> {
        let check = async || {
            let (rights, namespace) = (Right::all(Need::Centre), &self.namespace.name);
            let reviews = Vec::from_iter(rights.iter().map(|right| right.review(namespace)));
            let list = json!({ "apiVersion": "v1", "kind": "List", "items": reviews });
            let told = self.create(&list, "jsonpath={.status.allowed} ").await?;
            let mut answers = told.split_whitespace();
            let lacking = Vec::from_iter(rights.into_iter().filter(|_| answers.next() != Some("true")));
            Right::refusal("the user of kubectl", &lacking, namespace)
                .map_or(Ok(()), |error| Err(error.hint(self.how_to_grant())))
        };
        self.rights.get_or_try_init(check).await.copied()
    }
}

/// The cause of a failure, by the words of kubectl or of an event.
pub(crate) fn cause_of(words: &str) -> Option<Cause> {
    let causes = [
        ("AlreadyExists", Cause::AlreadyExists),
        ("being terminated", Cause::NamespaceTerminating),
    ];
    causes
        .into_iter()
        .find(|(known, _)| words.contains(known))
        .map(|(_, cause)| cause)
}
