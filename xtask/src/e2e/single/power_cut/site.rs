//! A node and a store, each on a disk of its own, that lose their power together.
//!
//! On one filesystem, each sync of the store would also commit what the agent has left unsynced, and the other way round.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, getpriority_process, kill_process, setpriority_process};

use super::disk::Disk;
use crate::e2e::kbo::{Kbo, Ran, Running};
use crate::e2e::left_in_store;
use crate::e2e::nodes::wait_until;
use crate::e2e::single::{SEGMENT, Scene};
use crate::lab::Single;

/// Kafka's user in the image.
const APPUSER: u32 = 1000;
const LIMIT: Duration = Duration::from_secs(60);

pub(super) struct Site<'a> {
    pub(super) scene: &'a mut Scene,
    pub(super) kbo: Kbo,
    node_disk: Disk,
    store_disk: Disk,
}

impl<'a> Site<'a> {
    /// Starts the node. A repository is only configured, and not created.
    pub(super) fn start(scene: &'a mut Scene, has_repository: bool) -> Result<Self> {
        let node_disk = Disk::new(&scene.dir.join("node"))?;
        let store_disk = Disk::new(&scene.dir.join("store"))?;
        let (data, store) = (node_disk.path().join("data"), store_disk.path());
        fs::create_dir(&data)?;
        chown(&data, Some(APPUSER), Some(APPUSER))?;
        scene.node.mounts = vec![format!("{}:{}", data.display(), Single::DATA)];
        scene.start()?;

        fs::create_dir(store.join("cold"))?;
        let mut storage = format!("cold = {:?}\n", store.join("cold"));
        if has_repository {
            let (repository, password) = (store.join("repository"), store.join("password"));
            storage += &format!("repository = {repository:?}\npassword_file = {password:?}\n");
        }
        let config = scene.dir.join("on-disks.toml");
        let usual = fs::read_to_string(scene.dir.join("kbo.toml"))?;
        let (before, cold) = usual.split_once("cold = ").context("kbo.toml names no store")?;
        let (_, after) = cold.split_once('\n').unwrap_or_default();
        fs::write(&config, [before, &storage, after].concat())?;
        store_disk.sync()?;
        Ok(Self {
            kbo: scene.kbo.configured(config),
            scene,
            node_disk,
            store_disk,
        })
    }

    /// Makes the records durable, which Kafka leaves to the kernel.
    pub(super) fn sync_records(&self) -> Result<()> {
        self.node_disk.sync()
    }

    /// Cuts the power as soon as the log of a run has this line, or the run has ended without it.
    pub(super) fn cut_at(&mut self, args: &[&str], line: &str) -> Result<Ran> {
        let mut run = self.kbo.spawn(args)?;
        urgently(|| {
            // The disks cannot die at the same instant. kbo must not see one fail, and write that to the other.
            if run.says(line)? && !run.has_ended()? {
                signal(run.pid(), Signal::STOP)?;
            }
            self.cut_disks()
        })?;
        let ran = kill(run)?;
        self.come_back().map(|()| ran)
    }

    /// Cuts the power while kbo does not run.
    pub(super) fn cut(&mut self) -> Result<()> {
        self.cut_disks()?;
        self.come_back()
    }

    /// The same for the store alone, which spares a start of Kafka.
    pub(super) fn cut_store(&mut self) -> Result<()> {
        self.store_disk.cut()?;
        self.store_disk.come_back()
    }

    fn cut_disks(&self) -> Result<()> {
        self.store_disk.cut()?;
        self.node_disk.cut()
    }

    /// Kills the agents and Kafka, and mounts the disks again. The node stays down.
    fn come_back(&mut self) -> Result<()> {
        wait_until("the agents and Kafka are dead", LIMIT, || {
            let mut alive = self.helpers()?;
            alive.extend(self.runs()?.then(|| self.scene.node.name.clone()));
            let names: Vec<&str> = alive.iter().map(String::as_str).collect();
            if !names.is_empty() {
                // It fails for one that has just ended.
                let _ = self.scene.node.docker(&[&["kill"], &names[..]].concat());
            }
            Ok(names.is_empty())
        })?;
        self.store_disk.come_back()?;
        self.node_disk.come_back()
    }

    /// Whether Kafka's container runs.
    pub(super) fn runs(&self) -> Result<bool> {
        let node = &self.scene.node;
        let state = node.docker(&["inspect", "--format={{.State.Running}}", &node.name])?;
        Ok(state.trim() == "true")
    }

    /// The containers of the node's agents that run.
    fn helpers(&self) -> Result<Vec<String>> {
        let node = &self.scene.node;
        let of_node = format!("--filter=label=kbo.node={}", node.name);
        let names = node.docker(&["ps", "--format={{.Names}}", "--filter=label=kbo.helper", &of_node])?;
        Ok(names.lines().map(str::to_owned).collect())
    }

    /// The inode of the first segment of `orders`. A link keeps it.
    pub(super) fn segment(&self) -> Result<u64> {
        Ok(fs::metadata(self.node_disk.path().join("data").join(SEGMENT))?.ino())
    }

    /// The checksum of each file on the store's disk.
    pub(super) fn stored(&self) -> Result<BTreeMap<PathBuf, u32>> {
        let root = self.store_disk.path();
        let files = below(root).into_iter().filter(|path| root.join(path).is_file());
        let sum = |path: PathBuf| Ok((path.clone(), crc32c::crc32c(&fs::read(root.join(path))?)));
        files.map(sum).collect()
    }

    /// What runs have left on the two disks.
    pub(super) fn leftovers(&self) -> Vec<String> {
        let marks = ["kbo", ".until-ready-", ".previous-", ".partitions-"];
        let text = |path: PathBuf| path.display().to_string();
        let on_node = below(self.node_disk.path()).into_iter().map(text);
        let on_node = on_node.filter(|path| marks.iter().any(|mark| path.contains(mark)));
        let store = self.store_disk.path();
        let locks = below(&store.join("repository/locks")).into_iter().map(text);
        // A file that was never finished is no lock, and goes with the next prune.
        let locks = locks.filter(|name| !name.starts_with(".kbo-unfinished-"));
        let locks = locks.map(|name| format!("the lock {name}"));
        on_node.chain(locks).chain(left_in_store(&store.join("cold"))).collect()
    }

    /// Waits for the agents, which end a moment after kbo.
    pub(super) fn await_agents(&self) -> Result<()> {
        wait_until("the agents have ended", LIMIT, || Ok(self.helpers()?.is_empty()))
    }
}

impl Drop for Site<'_> {
    fn drop(&mut self) {
        // Before its disk goes.
        let _ = self.scene.node.wipe();
    }
}

/// Some phases take milliseconds, so this thread must not wait for a processor when one begins.
fn urgently(work: impl FnOnce() -> Result<()>) -> Result<()> {
    let usual = getpriority_process(None)?;
    // Without the right to it, more cuts come late.
    let _ = setpriority_process(None, -20);
    let result = work();
    setpriority_process(None, usual)?;
    result
}

/// Kills kbo and its children, of which one writes the store.
fn kill(mut run: Running) -> Result<Ran> {
    if !run.has_ended()? {
        let children = Command::new("pgrep")
            .args(["--parent", &run.pid().to_string()])
            .output();
        // kbo is suspended and reaps none, so the numbers are still theirs.
        for child in String::from_utf8(children.context("cannot run pgrep")?.stdout)?.lines() {
            signal(child.parse()?, Signal::KILL)?;
        }
        signal(run.pid(), Signal::KILL)?;
    }
    run.end()
}

fn signal(pid: u32, signal: Signal) -> Result<()> {
    let process = Pid::from_raw(pid.try_into()?).context("0 is no process")?;
    kill_process(process, signal).with_context(|| format!("cannot send {signal:?} to process {pid}"))
}

/// The relative paths of everything below a folder. What Kafka deletes meanwhile is left out.
fn below(root: &Path) -> Vec<PathBuf> {
    let mut found = vec![];
    for entry in fs::read_dir(root).into_iter().flatten().flatten() {
        let name = PathBuf::from(entry.file_name());
        found.extend(below(&entry.path()).into_iter().map(|inner| name.join(inner)));
        found.push(name);
    }
    found
}
