//! A chart on the lab's Kubernetes, with its user, its administrator and its client.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::e2e::data;
use crate::e2e::kbo::{Kbo, Ran, Running};
use crate::e2e::nodes::wait_until;
use crate::lab::{self, Chart, Kubernetes, Served};

pub(super) const ID: &str = "a2JvLWxhYi1maXJzdC1pZA";
pub(super) const PATIENCE: Duration = Duration::from_secs(420);
pub(super) const DIGEST: &str = "digest --topic plain transactional";

pub(crate) struct Site {
    pub(super) chart: Chart,
    pub(super) kbo: Kbo,
    client: Served,
    /// The digest of the backup `seed`.
    seed: Option<Value>,
    pub(super) cluster: Kubernetes,
}

impl Site {
    pub(super) fn new(cluster: Kubernetes, chart: Chart, program: PathBuf) -> Result<Self> {
        let folder = lab::files()?.join("kubernetes").join(chart.name);
        let kbo = Kbo::new(program, PathBuf::new(), folder.clone())?.unconfigured(&folder, &folder.join("home"))?;
        let kbo = kbo.with("KUBECONFIG", cluster.path(&format!("state/{}.conf", chart.name)));
        Ok(Self {
            chart,
            kbo: kbo
                .with("PATH", cluster.search_path())
                .with("KBO_LIMITS_LEASE_GRACE_SECONDS", "20"),
            client: cluster.client(chart, true)?,
            seed: None,
            cluster,
        })
    }

    /// Runs a script as the administrator, in the chart's namespace and the user's folder.
    pub(super) fn admin(&self, script: &str) -> Result<String> {
        let (name, kbo, folder) = (
            self.chart.name,
            self.kbo.program().display(),
            self.kbo.scratch().display(),
        );
        let prelude =
            format!("cd '{folder}'; kubectl() {{ command kubectl -n {name} \"$@\"; }}; kbo() {{ '{kbo}' \"$@\"; }}");
        self.cluster
            .admin(&format!("{prelude}\n{script}"))
            .with_context(|| script.to_owned())
    }

    /// Changes a StatefulSet with a filter for `jq`. Its controller may write the status meanwhile, which must not count as a conflict.
    pub(super) fn edit_statefulset(&self, name: &str, filter: &str) -> Result<()> {
        self.admin(&format!(
            "kubectl get statefulset {name} -o json | jq 'del(.metadata.resourceVersion) | {filter}' | kubectl replace -f -"
        ))
        .map(drop)
    }

    pub(super) fn words<'a>(&self, line: &'a str) -> Vec<&'a str> {
        ["--namespace", self.chart.name]
            .into_iter()
            .chain(line.split(' '))
            .collect()
    }

    /// Runs kbo without a kbo.toml.
    pub(super) fn expect(&self, code: i32, line: &str) -> Result<Ran> {
        self.kbo.expect(code, &self.words(line))
    }

    pub(super) fn spawn(&self, line: &str) -> Result<Running> {
        self.kbo.spawn(&self.words(line))
    }

    /// Runs the first command between backticks that begins so, as the administrator.
    pub(super) fn follow(&self, ran: &Ran, beginning: &str) -> Result<()> {
        let mut commands = ran.stderr.split('`').chain(ran.stdout.split('`'));
        let command = commands.find(|text| text.starts_with(beginning));
        self.admin(command.with_context(|| format!("no hint has `{beginning}`"))?)
            .map(drop)
    }

    /// The first block of commands on a page of the manual that has these words, for the chart's namespace and user.
    pub(super) fn commands_of(&self, page: &str, words: &str) -> Result<String> {
        let (text, name) = (
            std::fs::read_to_string(lab::workspace()?.join("docs").join(page))?,
            self.chart.name,
        );
        let mut blocks = text.split("```").filter_map(|part| match part.split_once('\n')? {
            ("sh", commands) => Some(commands.to_owned()),
            ("console", session) => Some(
                session
                    .split_inclusive('\n')
                    .filter_map(|line| line.strip_prefix("$ "))
                    .collect(),
            ),
            _ => None,
        });
        let block = blocks.find(|block| block.contains(words));
        let block = block.with_context(|| format!("{page} has no command with `{words}`"))?;
        Ok(block
            .replace("shop", name)
            .replace("--user me", &format!("--user system:serviceaccount:{name}:user")))
    }

    pub(super) fn client(&mut self, line: &str) -> Result<Value> {
        self.client.run(&Vec::from_iter(line.split(' ')))
    }

    pub(super) fn ready(&mut self) -> Result<()> {
        // Without pods, the client finds no address.
        wait_until("Kafka is ready", PATIENCE, || {
            Ok(self.client("ready --timeout 3").is_ok())
        })
    }

    pub(super) fn has(&mut self, digest: &Value) -> Result<()> {
        self.ready()?;
        data::same(digest, &self.client(DIGEST)?)
    }

    /// Writes more records, and returns the digest.
    pub(super) fn write(&mut self) -> Result<Value> {
        // Kafka answers before its pod's probe has passed, and only then does its name resolve.
        self.ready()?;
        self.client("produce --topic plain --bytes 200000")?;
        self.client(DIGEST)
    }

    /// Makes the cold backup `seed` unless it exists, and returns its digest.
    pub(super) fn seed(&mut self) -> Result<Value> {
        if self.seed.is_none() {
            self.seed = Some(self.write()?);
            self.expect(0, "backup --name seed")?;
        }
        self.seed.clone().context("there is no seed")
    }

    pub(super) fn install(&mut self, id: &str) -> Result<()> {
        self.cluster.install(self.chart, id)?;
        self.admin(&self.commands_of("kubernetes.md", "rolebinding")?)?;
        wait_until("the pods are ready", PATIENCE, || {
            self.cluster.check_pods(self.chart)?;
            // Each look starts a kubectl, which takes the processors from Kafka.
            std::thread::sleep(Duration::from_secs(1));
            Ok(self.client("ready --timeout 3").is_ok())
        })
    }

    pub(super) fn uninstall(&self) -> Result<()> {
        let script = r#"kubectl delete statefulsets,jobs --all
            for pod in $(kubectl get pods -o name); do kubectl patch $pod -p '{"metadata":{"finalizers":null}}' || true; done
            kubectl delete pods --all --now; kubectl delete --ignore-not-found --timeout 5m namespace"#;
        self.admin(&format!("{script} {}", self.chart.name)).map(drop)
    }

    /// Begins again with a new installation that has records, and without backups.
    pub(super) fn renew(&mut self) -> Result<()> {
        self.uninstall()?;
        self.admin("rm -rf home/.local")?;
        self.seed = None;
        self.install(ID)?;
        ["plain", "transactional"]
            .iter()
            .try_for_each(|topic| data::fill(topic, 5, |args| self.client.run(args)))
    }

    /// The Jobs of kbo, and the finalizers of all pods.
    pub(super) fn leftovers(&self) -> Result<String> {
        self.admin("kubectl get jobs -l app.kubernetes.io/name=kbo-agent -o name; kubectl get pods -o 'jsonpath={.items[*].metadata.finalizers}'")
    }

    /// The ids of the containers in Kafka's pods, which change with every stop.
    pub(super) fn pods(&self) -> Result<String> {
        self.admin("kubectl get pods -l app=kafka -o 'jsonpath={.items[*].status.containerStatuses[*].containerID}'")
    }

    pub(super) fn is_as_found(&mut self) -> Result<()> {
        let left = self.leftovers()?;
        ensure!(left.is_empty(), "kbo has left: {left}");
        self.ready()?;
        let files = self.admin("for volume in $(kubectl get pvc -l app=kafka -o 'jsonpath={.items[*].spec.volumeName}'); do find ${KUBECONFIG%/*}/pv/$volume -ignore_readdir_race -path '*/.kbo/*' -prune; done")?;
        ensure!(files.is_empty(), "kbo has left on the claims: {files}");
        Ok(())
    }
}
