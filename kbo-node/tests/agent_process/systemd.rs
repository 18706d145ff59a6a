//! This machine's systemd as the first process of a container, with no units but those of the tests.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use kbo_core::inventory::Dataset;
use kbo_core::ports::node::{
    ContainerState, FactsRequest, NodeContainer, NodeData, StartOutcome, StopOutcome, StopRequest,
};
use kbo_core::run::hazard::{StartRisk, Suspicion};
use kbo_transport::agent::RemoteNode;
use kbo_transport::carriers::process::ChildCarrier;

use crate::docker_node::{Node, docker};
use crate::{container, spec, stop_request, until};

pub(crate) struct Systemd(Node);

impl Systemd {
    /// `None` where there is no engine or no systemd, which is said.
    pub(crate) async fn boot() -> Option<Self> {
        kbo_testing::needs::lab().then_some(())?;
        let systemd = Self(Node::said(Self::started())?);
        until("systemd runs", || {
            systemd.systemctl(&["is-system-running"]) == "running"
        })
        .await;
        Some(systemd)
    }

    fn started() -> Result<Node, String> {
        fs::metadata("/usr/lib/systemd/systemd").map_err(|error| format!("systemd: {error}"))?;
        let node = Node::prepared()?;
        let dir = node.dir.path().display().to_string();
        for target in ["default", "sysinit", "basic", "timers", "shutdown"] {
            fs::write(format!("{dir}/{target}.target"), "[Unit]\nDefaultDependencies=no\n").unwrap();
        }
        let own = std::env::current_exe().unwrap().display().to_string();
        let programs = ["/usr", "/bin", "/lib", "/lib64", &own];
        let programs = programs.iter().filter(|path| Path::new(path).exists());
        let mut options: Vec<String> = programs.map(|path| format!("--volume={path}:{path}:ro")).collect();
        options.extend([
            format!("--volume={dir}:{dir}"),
            format!("--env=SYSTEMD_UNIT_PATH={dir}:/run/systemd/transient"),
        ]);
        let fixed = "--cgroupns=private --cap-add=SYS_ADMIN --security-opt=apparmor=unconfined --tmpfs=/run --stop-signal=KILL \
            --env=container=docker --env=SYSTEMD_GENERATOR_PATH=/none --env=SYSTEMD_ENVIRONMENT_GENERATOR_PATH=/none";
        let options: Vec<&str> = options
            .iter()
            .map(String::as_str)
            .chain(fixed.split_whitespace())
            .collect();
        let boot = "read -r go < $0; cd /sys/fs; \
            if [ -e cgroup/cgroup.controllers ]; then mount -o remount,bind,rw cgroup; else mount -t cgroup2 none cgroup; fi \
            && exec /usr/lib/systemd/systemd";
        let gate = format!("{dir}/gate");
        assert!(
            std::process::Command::new("mkfifo")
                .arg(&gate)
                .status()
                .unwrap()
                .success()
        );
        node.run(&options, &["/bin/sh", "-c", boot, &gate])?;
        // With cgroup v1, an old runtime leaves the container in the host's root of v2, which systemd would then take for its own.
        let told = docker(&["inspect", "--format={{.State.Pid}} {{.Id}}", &node.name]);
        let (pid, id) = told.split_once(' ').ok_or("the container does not run")?;
        let cgroups = fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
        if !cgroups.lines().any(|line| line.starts_with("0::") && line.contains(id)) {
            return Err("its containers have no cgroup v2 of their own".to_owned());
        }
        fs::write(gate, "\n").unwrap();
        Ok(node)
    }

    /// A folder that it sees under the same path.
    pub(crate) fn dir(&self) -> &Path {
        self.0.dir.path()
    }

    pub(crate) fn systemctl(&self, arguments: &[&str]) -> String {
        docker(&[&["exec", &self.0.name, "systemctl"], arguments].concat())
    }

    /// Starts a service that runs a script. `more` are further lines of its section.
    pub(crate) fn run(&self, unit: &str, script: &str, more: &str) {
        let file = self.dir().join(format!("{unit}.sh"));
        fs::write(&file, script).unwrap();
        let text = format!(
            "[Service]\nExecStart=/bin/sh {}\nStandardOutput=null\n{more}",
            file.display()
        );
        fs::write(self.dir().join(unit), text).unwrap();
        self.systemctl(&["daemon-reload"]);
        self.systemctl(&["start", unit]);
    }

    /// Starts agents in there. With a folder, their engine is the file in it.
    pub(crate) fn carrier(&self, dir: Option<&Path>) -> ChildCarrier {
        let own = std::env::current_exe().unwrap();
        let words = ["exec", "-i", &self.0.name].map(PathBuf::from).into_iter();
        let words = words.chain([own, "agent".into()]).chain(dir.map(Path::to_owned));
        ChildCarrier::new("docker", words.map(PathBuf::into_os_string))
    }
}

/// `[node] unit`, whose container is a file.
pub(crate) async fn a_container_is_stopped_and_started_through_its_unit(systemd: &Systemd) {
    let dir = systemd.dir().join("under-a-unit");
    fs::create_dir_all(dir.join("node/data")).unwrap();
    fs::write(dir.join("container"), "stopped").unwrap();
    let sets = |state: &str| format!("printf {state} > {0}/new; mv {0}/new {0}/container", dir.display());
    let script = format!("{}; exec sleep 1000", sets("running"));
    let more = format!(
        "ExecStopPost=/bin/sh -c '{}'\nRestart=always\nRestartSec=1000\n",
        sets("stopped")
    );
    systemd.run("b1.service", &script, &more);
    systemd.run("idle.service", "exec sleep 1000", "");
    let under = |unit: &str| {
        let mut spec = spec(&dir, "b1", "/nowhere");
        spec.unit = Some(unit.to_owned());
        RemoteNode::new(spec, systemd.carrier(Some(&dir)))
    };
    let stop = StopRequest {
        lease: None,
        ..stop_request(Duration::ZERO)
    };
    until("the container runs", || container(&dir) == "running").await;
    let error = under("idle.service").stop(&stop).await.unwrap_err();
    assert!(
        error.message.contains("has stopped idle.service, but the container"),
        "{error:?}"
    );

    let node = under("b1.service");
    assert_eq!(node.start().await, Ok(StartOutcome::AlreadyRunning));
    assert_eq!(node.stop(&stop).await, Ok(StopOutcome::Stopped));
    assert_eq!(
        systemd.systemctl(&["show", "-P", "ActiveState", "b1.service"]),
        "inactive"
    );
    assert_eq!(node.start().await, Ok(StartOutcome::Started));
    until("the container runs again", || container(&dir) == "running").await;

    // For the engine the container is down, while systemd is about to start it.
    systemd.systemctl(&["kill", "b1.service"]);
    until("the container has ended", || container(&dir) == "stopped").await;
    assert_eq!(node.state().await, Ok(ContainerState::Restarting));
    assert_eq!(node.stop(&stop).await, Ok(StopOutcome::Stopped));
    assert_eq!(node.state().await, Ok(ContainerState::Stopped));

    let wipe = format!("/bin/sh -c 'rm -rf {}/node/*'", dir.display());
    for (line, is_doubted) in [
        ("/usr/bin/docker rm -f b1", false),
        ("/usr/bin/docker volume rm data", true),
        ("/usr/bin/docker compose down --remove-orphans -v", true),
        ("/usr/bin/docker run --volumes-from b1 busybox true", false),
        ("/usr/bin/docker run --volumes-from b1 busybox rm -r /data", true),
        (&wipe, true),
    ] {
        systemd.run("idle.service", "exec sleep 1000", &format!("ExecStartPre={line}"));
        let datasets = vec![Dataset::Data];
        let risk = under("idle.service")
            .facts(&FactsRequest { datasets })
            .await
            .unwrap()
            .start_risk;
        let is_of_unit = |risk: &StartRisk| risk.is_exposed && risk.doubt.suspicion == Suspicion::Removal;
        assert_eq!(
            risk.as_ref().map(is_of_unit),
            is_doubted.then_some(true),
            "{line}: {risk:?}"
        );
    }
}
