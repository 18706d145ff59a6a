//! The suites of a transport's ports over the real carriers: a child process, SSH to an sshd of this machine, a helper container.
//! And over a service of a real systemd, and a pod.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use kbo_core::inventory::{Dataset, DirSpec, Role, Runner};
use kbo_core::ports::node::{ContainerState, NodeTransport};
use kbo_kafka::client::tls::KafkaAccess;
use kbo_testing::Files;
use kbo_testing::conformance::{self, Harness, Leasing, Ports};
use kbo_transport::agent::RemoteNode;
use kbo_transport::agent::spec::NodeSpec;
use kbo_transport::carriers::docker::{DockerCarrier, DockerSettings};
use kbo_transport::carriers::process::ChildCarrier;
use kbo_transport::carriers::ssh::SshCarrier;
use kbo_transport::engine_api::sockets::DOCKER_SOCKET;
use tempfile::TempDir;

use crate::docker_node::{self, docker};
use crate::engine::left;
use crate::freezing::id_of;
use crate::freezing::testing::Frozen;
use crate::sshd::Sshd;
use crate::systemd::{Systemd, a_container_is_stopped_and_started_through_its_unit};
use crate::{container, pod, until};

/// What stands in for a broker in a real container: it leaves its marker when it is told to end, and takes it away when it starts.
const BROKER: &str = r#"
marker=/data/.kafka_cleanshutdown
rm -f $marker
trap 'echo "{\"version\":0,\"brokerEpoch\":7}" > $marker; exit 0' TERM
while :; do sleep 1000 & wait $!; done
"#;

/// At the same time: most of it is waiting.
pub(crate) async fn every_carrier_conforms() {
    let systemd = Systemd::boot().await;
    if let Some(systemd) = &systemd {
        a_container_is_stopped_and_started_through_its_unit(systemd).await;
        println!("a container is stopped and started through its unit: ok");
    }
    let all = [
        conforms("a child process", Some(Way::Child)),
        conforms("SSH", Sshd::start("").map(Way::Ssh)),
        conforms("OpenSSH", Sshd::start("").map(Sshd::for_openssh).map(Way::Ssh)),
        conforms("a helper container", Some(Way::Docker)),
        conforms("a service", systemd.map(Way::Service)),
    ];
    for one in all.map(tokio::spawn) {
        one.await.unwrap();
    }
}

pub(crate) async fn a_pod_conforms(image: &str) {
    pod::grant();
    pod::no_shell_stays_where_no_kafka_runs(image).await;
    conforms("a pod", Some(Way::Pod(image.to_owned()))).await;
}

async fn conforms(name: &'static str, way: Option<Way>) {
    let place = way.as_ref().and_then(Place::new);
    if let (Some(way), Some(place)) = (way, place) {
        let place = Mutex::new(Arc::new(place));
        let carried = Carried {
            way,
            place,
            freezes: false,
        };
        conformance::transport(&carried).await;
        println!("a transport over {name} conforms: ok");
        fences(
            name,
            Carried {
                freezes: true,
                ..carried
            },
        )
        .await;
    }
}

/// Freezes a real cgroup: that of the container, or that of a process where the container is a file.
async fn fences(name: &str, carried: Carried) {
    let process = match carried.way.cgroup().map(|test| Frozen::each(test).pop()) {
        // No cgroup can be created here, which has been said.
        Some(None) => return,
        process => process.flatten(),
    };
    conformance::fence(&carried).await;
    if let Some(process) = process {
        assert!(process.runs(), "{name}: it stays frozen");
    }
    println!("a fence over {name} conforms: ok");
}

enum Way {
    Child,
    Ssh(Sshd),
    Docker,
    Service(Systemd),
    /// With its image.
    Pod(String),
}

impl Way {
    /// The name of the cgroup that its test creates. A real container has its own.
    fn cgroup(&self) -> Option<&'static str> {
        match self {
            Self::Child => Some("child"),
            Self::Ssh(sshd) if sshd.has_openssh_client => Some("openssh"),
            Self::Ssh(_) => Some("ssh"),
            Self::Docker | Self::Service(_) | Self::Pod(_) => None,
        }
    }
}

/// A node's directories, and its container where that is a real one.
struct Place {
    container: Option<docker_node::Node>,
    /// The unit, if it is a service.
    service: Option<String>,
    set: Option<pod::Set>,
    dir: TempDir,
}

impl Place {
    /// `None` where there is no engine for a real container, which is said.
    fn new(way: &Way) -> Option<Self> {
        let dir = match way {
            Way::Service(systemd) => tempfile::tempdir_in(systemd.dir()).unwrap(),
            _ => tempfile::tempdir().unwrap(),
        };
        for name in ["node/data", "node/config", "node/ssl"] {
            fs::create_dir_all(dir.path().join(name)).unwrap();
        }
        fs::write(dir.path().join("container"), "running").unwrap();
        let container = match way {
            Way::Docker => Some(broker_in(&dir.path().join("node"))?),
            Way::Child | Way::Ssh(_) | Way::Service(_) | Way::Pod(_) => None,
        };
        let script = BROKER.replace("=/data", &format!("={}/node/data", dir.path().display()));
        let set = match way {
            Way::Pod(image) => Some(pod::Set::run(image, &dir.path().join("node"), &script)),
            _ => None,
        };
        let mut service = None;
        if let Way::Service(systemd) = way {
            let unit = service.insert(format!("kafka{}.service", dir.path().file_name().unwrap().display()));
            systemd.run(unit, &script, "Restart=always\n");
        }
        Some(Self {
            container,
            service,
            set,
            dir,
        })
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join("node").join(name)
    }

    /// A directory as the operator writes it: of a real container, as it is in there.
    fn written(&self, name: &str) -> String {
        match &self.container {
            Some(_) => format!("/{name}"),
            None => self.path(name).display().to_string(),
        }
    }

    fn spec(&self) -> NodeSpec {
        let dir = |dataset, name| DirSpec {
            name: None,
            dataset,
            label: self.written(name),
            path: self.written(name).into(),
            of_companion: false,
        };
        let container = self.container.as_ref().map(|node| node.name.clone());
        NodeSpec {
            unit: None,
            runner: self.service.as_ref().map_or(Runner::Container, |_| Runner::Service),
            companion: None,
            engine_paths: Vec::new(),
            seen_paths: Vec::new(),
            node: "b1".parse().unwrap(),
            role: Role::Broker,
            container: container.or(self.service.clone()).unwrap_or_else(|| "b1".to_owned()),
            engine_socket: DOCKER_SOCKET.to_owned(),
            dirs: vec![dir(Dataset::Config, "config"), dir(Dataset::Data, "data")],
            hosts: Vec::new(),
            kafka: KafkaAccess::default(),
        }
    }
}

/// A container in which the directories of `dir` lie right below the root.
fn broker_in(dir: &Path) -> Option<docker_node::Node> {
    let started = docker_node::Node::prepared().and_then(|node| {
        let mount = |name: &str| format!("{}:/{name}", dir.join(name).display());
        let (data, config, ssl) = (mount("data"), mount("config"), mount("ssl"));
        let options = ["--user", "0", "-v", &data, "-v", &config, "-v", &ssl];
        node.run(&options, &["/bin/sh", "-c", BROKER])?;
        Ok(node)
    });
    docker_node::Node::said(started)
}

/// A node behind a carrier.
struct Carried {
    way: Way,
    place: Mutex<Arc<Place>>,
    /// Whether its agent may freeze the container, as in an instant backup.
    freezes: bool,
}

impl Carried {
    fn place(&self) -> Arc<Place> {
        self.place.lock().unwrap().clone()
    }

    fn transport(&self) -> Arc<dyn NodeTransport> {
        let place = self.place();
        let (own, spec, dir) = (std::env::current_exe().unwrap(), place.spec(), place.dir.path());
        match &self.way {
            Way::Child => Arc::new(RemoteNode::new(
                spec,
                ChildCarrier::new(own, ["agent".into(), dir.into()]),
            )),
            Way::Ssh(sshd) => {
                // A few bytes to push, where the node is this machine.
                let program = sshd.path("agent");
                if !program.exists() {
                    let own = own.display();
                    let script =
                        format!("#!/bin/sh\n[ \"$1\" = --version ] && exec echo stand-in\nexec {own} \"$@\"\n");
                    fs::write(&program, script).unwrap();
                }
                let mut settings = sshd.settings(&["agent", &dir.display().to_string()]);
                settings.agent_binary = program;
                Arc::new(RemoteNode::new(spec, SshCarrier::new(settings)))
            }
            Way::Pod(_) => place.set.as_ref().unwrap().transport(),
            Way::Service(systemd) => Arc::new(RemoteNode::new(spec, systemd.carrier(None))),
            Way::Docker => {
                let dirs = ["config", "data"].map(|name| place.written(name)).into();
                let mut settings = DockerSettings::new(docker_node::engine(), &spec.container, dirs);
                settings.extra_dirs = vec![self.certs()];
                settings.agent_binary = own;
                settings.freezes = self.freezes;
                Arc::new(RemoteNode::new(spec, DockerCarrier::new(settings)))
            }
        }
    }
}

#[async_trait]
impl Harness for Carried {
    async fn node(&self) -> Ports {
        let place = Place::new(&self.way).expect("what was there a moment ago");
        if let Some(test) = self.way.cgroup().filter(|_| self.freezes) {
            fs::write(place.dir.path().join("id"), id_of(test)).unwrap();
        }
        *self.place.lock().unwrap() = Arc::new(place);
        self.again().await
    }

    async fn put(&self, dataset: Dataset, files: &Files) {
        let dir = self.place().path(name_of(dataset));
        for name in left(&dir) {
            let path = dir.join(name);
            match path.is_dir() {
                true => fs::remove_dir_all(&path).unwrap(),
                false => fs::remove_file(&path).unwrap(),
            }
        }
        for (name, bytes) in files {
            let path = dir.join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, bytes).unwrap();
        }
    }

    async fn live(&self, dataset: Dataset) -> Files {
        all_in(&self.place().path(name_of(dataset)))
    }

    async fn container(&self) -> ContainerState {
        let place = self.place();
        let state = match (&self.way, &place.container, &place.service) {
            (Way::Service(systemd), _, Some(unit)) => systemd.systemctl(&["show", "-P", "SubState", unit]),
            (Way::Pod(_), ..) => String::from_iter(place.set.as_ref().unwrap().runs().then_some("running")),
            (_, Some(node), _) => docker(&["inspect", "-f", "{{.State.Status}}", &node.name]),
            _ => container(place.dir.path()),
        };
        match state.as_str() {
            "running" => ContainerState::Running,
            _ => ContainerState::Stopped,
        }
    }

    fn certs(&self) -> String {
        self.place().written("ssl/certs")
    }

    async fn placed(&self) -> Files {
        let mut files = all_in(&self.place().path("ssl/certs"));
        files.retain(|path, _| !path.starts_with(".kbo-"));
        files
    }

    async fn leftovers(&self) -> Vec<String> {
        let mut names = left(&self.place().path(""));
        names.retain(|name| !["data", "config", "ssl"].contains(&name.as_str()));
        // A claim keeps the agent's program.
        if matches!(self.way, Way::Pod(_)) {
            names.retain(|name| left(&self.place().path(name)) != [".kbo-agent"]);
        }
        names
    }
}

#[async_trait]
impl Leasing for Carried {
    async fn again(&self) -> Ports {
        Ports::of(self.transport())
    }

    fn queues_starts(&self) -> bool {
        matches!(self.way, Way::Pod(_))
    }

    async fn abandoned(&self) {
        let work = self.place().path(".kbo");
        let is_noted = || {
            let names = left(&work);
            (!names.is_empty() || self.queues_starts()) && names.iter().all(|name| name.ends_with(".undone"))
        };
        until("the node puts itself back and notes it", is_noted).await;
    }
}

fn name_of(dataset: Dataset) -> &'static str {
    match dataset {
        Dataset::Config | Dataset::StreamsState => "config",
        Dataset::Data => "data",
    }
}

/// Every file below a directory, by its path there.
fn all_in(root: &Path) -> Files {
    let mut files = Files::new();
    let mut dirs = vec![PathBuf::new()];
    while let Some(dir) = dirs.pop() {
        for name in left(&root.join(&dir)) {
            let path = dir.join(name);
            match root.join(&path).is_dir() {
                true => dirs.push(path),
                false => {
                    let bytes = fs::read(root.join(&path)).unwrap();
                    files.insert(path.to_string_lossy().into_owned(), bytes);
                }
            }
        }
    }
    files
}
