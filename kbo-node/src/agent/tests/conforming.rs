//! The node on this machine, alone and behind an agent, passes the suites of its ports.

use std::path::Path;

use kbo_kafka::files::rules::WITHIN_LOG_DIR;
use kbo_testing::Files;
use kbo_testing::conformance::{self, Harness, Leasing, Ports};

use super::*;
use crate::local::freeze::switch::tests::program as switch;
use crate::local::{Freezing, Frozen, LocalNode};

/// Makes the names of cgroups unique.
static COUNT: AtomicUsize = AtomicUsize::new(0);

struct Conforming {
    lab: parking_lot::Mutex<Arc<Lab>>,
    behind_an_agent: bool,
    /// Replaces the container in tests that freeze it.
    container: Option<Frozen>,
    /// Whether the data directory is a mount point.
    on_a_mount: bool,
}

impl Drop for Conforming {
    fn drop(&mut self) {
        self.unmount();
    }
}

impl Conforming {
    fn new(behind_an_agent: bool) -> Self {
        Self {
            lab: parking_lot::Mutex::new(Arc::new(Lab::new())),
            behind_an_agent,
            container: Frozen::each(&format!("conforming-{}", COUNT.fetch_add(1, Ordering::Relaxed))).pop(),
            on_a_mount: false,
        }
    }

    /// Returns `None` if the user may not mount.
    fn on_a_mount(behind_an_agent: bool) -> Option<Self> {
        let mut conforming = Self::new(behind_an_agent);
        conforming.on_a_mount = true;
        if conforming.mount(&conforming.dir(Dataset::Data)) {
            return Some(conforming);
        }
        kbo_testing::needs::left_out("this user cannot mount filesystems");
        None
    }

    /// Bind-mounts a directory onto itself. For link() and rename() this is equivalent to a separate disk.
    fn mount(&self, dir: &Path) -> bool {
        let mounted = || {
            std::process::Command::new("mount")
                .arg("--bind")
                .args([dir, dir])
                .status()
        };
        !self.on_a_mount || mounted().is_ok_and(|status| status.success())
    }

    fn unmount(&self) {
        if self.on_a_mount {
            let dir = self.dir(Dataset::Data);
            let _ = std::process::Command::new("umount").arg("--lazy").arg(dir).status();
        }
    }

    fn freezing(&self) -> Freezing {
        Freezing {
            roots: self.container.as_ref().map(Frozen::roots).unwrap_or_default(),
            switch: switch(),
        }
    }

    fn lab(&self) -> Arc<Lab> {
        self.lab.lock().clone()
    }

    fn dir(&self, dataset: Dataset) -> PathBuf {
        match dataset {
            Dataset::Config | Dataset::StreamsState => self.lab().config(),
            Dataset::Data => self.lab().data(),
        }
    }
}

#[async_trait]
impl Harness for Conforming {
    async fn node(&self) -> Ports {
        self.unmount();
        let mut lab = Lab::new();
        lab.limits.freezing = self.freezing();
        assert!(self.mount(&lab.data()));
        lab.engine.run_broker_in(lab.data());
        let ports = if self.behind_an_agent {
            Ports::of(Arc::new(lab.node()))
        } else {
            let node = LocalNode::new(lab.spec(), None).with_engine(lab.engine.clone());
            Ports::of_host(Arc::new(node.with_freezing(self.freezing())))
        };
        *self.lab.lock() = Arc::new(lab);
        ports
    }

    async fn put(&self, dataset: Dataset, files: &Files) {
        let dir = self.dir(dataset);
        for entry in std::fs::read_dir(&dir).unwrap() {
            let path = entry.unwrap().path();
            // In a mount point, kbo's own files are inside the directory.
            if path.ends_with(WITHIN_LOG_DIR) {
                continue;
            }
            match path.is_dir() {
                true => std::fs::remove_dir_all(&path).unwrap(),
                false => std::fs::remove_file(&path).unwrap(),
            }
        }
        for (name, bytes) in files {
            let path = dir.join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, bytes).unwrap();
        }
    }

    async fn live(&self, dataset: Dataset) -> Files {
        let mut files = Files::new();
        let dir = self.dir(dataset);
        collect(&dir, &dir, &mut files);
        files
    }

    async fn container(&self) -> ContainerState {
        self.lab().engine.state()
    }

    fn certs(&self) -> String {
        self.lab().dir.path().join("certs").to_string_lossy().into_owned()
    }

    async fn placed(&self) -> Files {
        let mut files = Files::new();
        let dir = PathBuf::from(self.certs());
        if dir.exists() {
            collect(&dir, &dir, &mut files);
        }
        files.retain(|path, _| !path.starts_with(".kbo-"));
        files
    }

    async fn leftovers(&self) -> Vec<String> {
        let lab = self.lab();
        let beside = ["node", "etc"].map(|parent| lab.dir.path().join(parent));
        let entries = beside.iter().flat_map(|parent| std::fs::read_dir(parent).unwrap());
        let names = entries.map(|entry| entry.unwrap().file_name().to_string_lossy().into_owned());
        let within = Some(WITHIN_LOG_DIR.to_owned()).filter(|name| lab.data().join(name).exists());
        names
            .filter(|name| name != "data" && name != "config")
            .chain(within)
            .collect()
    }
}

#[async_trait]
impl Leasing for Conforming {
    async fn again(&self) -> Ports {
        Ports::of(Arc::new(self.lab().node()))
    }

    async fn abandoned(&self) {
        self.lab().agents_ended().await;
    }
}

fn collect(root: &Path, dir: &Path, files: &mut Files) {
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.ends_with(WITHIN_LOG_DIR) {
            continue;
        }
        if path.is_dir() {
            collect(root, &path, files);
        } else {
            let name = path.strip_prefix(root).unwrap().to_string_lossy().into_owned();
            files.insert(name, std::fs::read(&path).unwrap());
        }
    }
}

/// Runs the suites, with the one of the fence where this machine has cgroups.
async fn conforms(conforming: &Conforming) {
    match conforming.behind_an_agent {
        true => conformance::transport(conforming).await,
        false => conformance::host(conforming).await,
    }
    if conforming.container.is_some() {
        conformance::fence(conforming).await;
    }
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "the whole suite of the port")]
async fn a_local_node_conforms() {
    conforms(&Conforming::new(false)).await;
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "the whole suite of the port")]
async fn a_node_behind_an_agent_conforms() {
    conforms(&Conforming::new(true)).await;
}

#[tokio::test]
#[cfg_attr(not(feature = "thorough"), ignore = "the whole suite of the port")]
async fn a_node_whose_log_dir_is_a_mount_point_conforms() {
    for behind_an_agent in [false, true] {
        let Some(conforming) = Conforming::on_a_mount(behind_an_agent) else {
            return;
        };
        conforms(&conforming).await;
    }
}
