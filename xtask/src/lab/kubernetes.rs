//! A real Kubernetes with one node, in namespaces of its own. `xtask/lab/kubernetes` has its script and the charts.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};

use super::client::{Client, Secure};
use super::shell::Cmd;
use super::{Image, Lack, Served, Single, image, packages, paths};

/// An installation of Kafka.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Chart {
    /// Names its file and its namespace.
    pub(crate) name: &'static str,
    pub(crate) nodes: u32,
    image: Image,
}

impl Chart {
    pub(crate) const PLAIN: Self = Self {
        name: "plain",
        nodes: 3,
        image: Image::APACHE,
    };
    pub(crate) const BITNAMI: Self = Self {
        name: "bitnami",
        nodes: 3,
        image: Image::BITNAMI,
    };
    pub(crate) const SPLIT: Self = Self {
        name: "split",
        nodes: 2,
        image: Image::APACHE,
    };
    pub(crate) const LONE: Self = Self {
        name: "lone",
        nodes: 1,
        image: Image::CONFLUENT,
    };
    pub(crate) const STRIMZI: Self = Self {
        name: "strimzi",
        nodes: 1,
        image: Image::APACHE,
    };
}

/// It ends when it is dropped.
pub(crate) struct Kubernetes {
    script: PathBuf,
    home: PathBuf,
    images: Vec<String>,
}

impl Kubernetes {
    /// Fails with the reason if this machine cannot run it.
    pub(crate) fn possible() -> Result<(), Lack> {
        super::require_cgroup_controllers()?;
        Lack::unless(
            packages::present("micromamba"),
            "it needs micromamba in PATH, which gets Kubernetes from conda-forge",
        )
    }

    pub(crate) fn up() -> Result<Self> {
        Self::possible()?;
        let cluster = Self {
            script: paths::source("kubernetes/cluster.sh")?,
            home: paths::cache_dir()?.join("kubernetes"),
            images: vec![],
        };
        let installing = paths::lock()?;
        if !cluster.home.join("complete").exists() {
            crate::say("lab: installing Kubernetes from conda-forge and Debian");
            cluster.script(&["tools"]).run()?;
        }
        drop(installing);
        cluster.script(&["down"]).run()?;
        let up = cluster.script(&["up"]).finish()?;
        ensure!(up.status.success(), "Kubernetes does not start: {}", up.stderr.trim());
        Ok(cluster)
    }

    fn script(&self, args: &[&str]) -> Cmd {
        Cmd::new(&self.script).env("KUBE_HOME", &self.home).args(args)
    }

    /// A file or folder of the lab, such as `state/admin.conf`.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        if name.starts_with("state/") {
            Path::new(paths::SCRATCH).join(name)
        } else {
            self.home.join(name)
        }
    }

    /// PATH with a kubectl that reaches it. Nothing else does, as on a laptop.
    pub(crate) fn search_path(&self) -> String {
        format!(
            "{}:{}",
            self.path("state/bin").display(),
            std::env::var("PATH").unwrap_or_default()
        )
    }

    /// The words before a command that runs in its network.
    pub(crate) fn inside(&self) -> Vec<OsString> {
        vec![
            "env".into(),
            format!("KUBE_HOME={}", self.home.display()).into(),
            self.script.clone().into(),
            "net".into(),
        ]
    }

    /// Runs a script in which kubectl is the administrator's.
    pub(crate) fn admin(&self, script: &str) -> Result<String> {
        let shell = Cmd::new("bash")
            .args(["-eo", "pipefail", "-c", script])
            .env("PATH", self.search_path());
        let shell = shell
            .env("KUBECONFIG", self.path("state/admin.conf"))
            .env("KUBECACHEDIR", self.path("state/cache"));
        Ok(shell.env("DOCKER_HOST", Single::ENGINE).output()?.trim().to_owned())
    }

    /// Takes an image from the machine's engine.
    pub(crate) fn import(&mut self, tag: &str) -> Result<()> {
        if !self.images.iter().any(|known| known == tag) {
            self.script(&["import", tag]).run()?;
            self.images.push(tag.to_owned());
        }
        Ok(())
    }

    /// Installs a chart with this cluster id. `state/CHART.conf` is then the login of a user without any rights.
    pub(crate) fn install(&mut self, chart: Chart, id: &str) -> Result<()> {
        let tag = chart.image.provide(&Single::version())?;
        self.import(&tag)?;
        let install = self.script(&["install", chart.name]).env("IMAGE", tag).env("ID", id);
        install.env("JARS", image::jars(&Single::version())?).run()?;
        self.script(&["login", chart.name]).run()
    }

    /// Fails with the end of its log if a container of the chart ends again and again.
    pub(crate) fn check_pods(&self, chart: Chart) -> Result<()> {
        const SCRIPT: &str = r#"for pod in $(kubectl get pods --no-headers | awk '/CrashLoopBackOff/ || $4 > 1 {print $1}'); do
            echo "$pod has ended:"; kubectl logs "$pod" --all-containers --ignore-errors --tail 15; done"#;
        let name = chart.name;
        let logs = self.admin(&format!("kubectl() {{ command kubectl -n {name} \"$@\"; }}; {SCRIPT}"))?;
        ensure!(logs.is_empty(), "{logs}");
        Ok(())
    }

    /// A client in its network, or one on this machine for branches.
    pub(crate) fn client(&self, chart: Chart, is_inside: bool) -> Result<Served> {
        let (version, properties) = (
            Single::version(),
            paths::source(&format!("kubernetes/{}.properties", chart.name))?,
        );
        let secure = (is_inside && properties.exists()).then_some(Secure {
            properties,
            hosts: None,
        });
        let bootstrap = format!("kafka.{}.svc.cluster.local:9092", chart.name);
        let client = Client::new(image::jars(&version)?, &version, bootstrap, chart.nodes, secure)?;
        client.behind(if is_inside { self.inside() } else { vec![] }).serve()
    }
}

impl Drop for Kubernetes {
    fn drop(&mut self) {
        if let Err(error) = self.script(&["down"]).run() {
            crate::say(&format!("lab: {error:#}"));
        }
    }
}
