//! A process in a cgroup of its own, as good as a container; and a cgroup of plain files, for what no kernel does when it is told to.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// A process that keeps counting. Its cgroup is below a root that only one test uses.
pub(crate) struct Frozen {
    child: Child,
    count: Arc<AtomicU64>,
    /// The root for finding its cgroup. For v1, a folder that contains it as the freezer's hierarchy.
    root: PathBuf,
    _folder: tempfile::TempDir,
    group: PathBuf,
    id: String,
}

impl Frozen {
    /// Creates one for each hierarchy that exists and is writable. Prints a message if there is none.
    pub(crate) fn each(test: &str) -> Vec<Self> {
        let all = Path::new("/sys/fs/cgroup");
        let hierarchies = [all.to_owned(), all.join("unified"), all.join("freezer")];
        let made: Vec<Self> = hierarchies.iter().filter_map(|root| Self::new(root, test)).collect();
        if made.is_empty() {
            kbo_testing::needs::left_out("no cgroup can be created here");
        }
        made
    }

    fn new(hierarchy: &Path, test: &str) -> Option<Self> {
        let is_two = hierarchy.join("cgroup.controllers").exists();
        let is_one = hierarchy.ends_with("freezer") && hierarchy.join("tasks").exists();
        if !is_one && !is_two {
            return None;
        }
        let group = hierarchy.join(format!("kbo-test-{}-{test}", std::process::id()));
        let id = "id-of-b1".to_owned();
        fs::create_dir_all(group.join(&id)).ok()?;
        let folder = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink(&group, folder.path().join("freezer")).unwrap();
        let root = match is_one {
            true => folder.path().to_owned(),
            false => group.clone(),
        };
        let mut child = Command::new("sh")
            .args(["-c", "while echo; do sleep 0.002; done"])
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        fs::write(group.join(&id).join("cgroup.procs"), child.id().to_string()).unwrap();
        let count = Arc::new(AtomicU64::new(0));
        let (lines, counted) = (BufReader::new(child.stdout.take().unwrap()).lines(), Arc::clone(&count));
        std::thread::spawn(move || {
            for _ in lines {
                counted.fetch_add(1, Ordering::Relaxed);
            }
        });
        Some(Self {
            child,
            count,
            root,
            _folder: folder,
            group,
            id,
        })
    }

    /// The roots to search for cgroups.
    pub(crate) fn roots(&self) -> Vec<PathBuf> {
        vec![self.root.clone()]
    }

    pub(crate) fn id(&self) -> &str {
        &self.id
    }

    /// Whether the process continues to count, however busy the machine is.
    pub(crate) fn runs(&self) -> bool {
        let (before, begun) = (self.settled(), Instant::now());
        while begun.elapsed() < Duration::from_secs(10) {
            if self.count.load(Ordering::Relaxed) > before {
                return true;
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        false
    }

    /// Whether the process makes no progress for a moment.
    pub(crate) fn stands(&self) -> bool {
        let before = self.settled();
        std::thread::sleep(Duration::from_millis(100));
        self.count.load(Ordering::Relaxed) == before
    }

    /// Its current count, after output that was still in transit has arrived.
    fn settled(&self) -> u64 {
        std::thread::sleep(Duration::from_millis(50));
        self.count.load(Ordering::Relaxed)
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        let group = self.group.join(&self.id);
        let _ =
            fs::write(group.join("freezer.state"), "THAWED").or_else(|_| fs::write(group.join("cgroup.freeze"), "0"));
        let _ = self.child.kill();
        let _ = self.child.wait();
        // Its last `sleep` may take a moment to end.
        for dir in [&group, &self.group] {
            for _ in 0..100 {
                if fs::remove_dir(dir).is_ok() {
                    break;
                }
                std::thread::sleep(Duration::from_millis(5));
            }
        }
    }
}

/// A cgroup of plain files: it freezes and ends when its test says so.
pub(crate) struct Scripted {
    root: tempfile::TempDir,
}

impl Scripted {
    /// That of a container that runs.
    pub(crate) fn new() -> Self {
        let scripted = Self {
            root: tempfile::tempdir().unwrap(),
        };
        fs::write(scripted.root.path().join("cgroup.controllers"), "").unwrap();
        fs::create_dir(scripted.dir()).unwrap();
        fs::write(scripted.dir().join("cgroup.freeze"), "0").unwrap();
        scripted.says("populated 1\nfrozen 0\n");
        scripted
    }

    /// Where it is to be looked for.
    pub(crate) fn roots(&self) -> Vec<PathBuf> {
        vec![self.root.path().to_owned()]
    }

    pub(crate) fn dir(&self) -> PathBuf {
        self.root.path().join("id-of-b1")
    }

    /// Sets the content of its `cgroup.events`.
    pub(crate) fn says(&self, events: &str) {
        fs::write(self.dir().join("cgroup.events"), events).unwrap();
    }

    /// Whether it was last told to freeze.
    pub(crate) fn is_freeze_requested(&self) -> bool {
        fs::read_to_string(self.dir().join("cgroup.freeze")).unwrap() == "1"
    }
}
