//! The cluster that all cells share. One broker and the store have separate disks, there is a backup to restore, and
//! kbo has short timeouts.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde_json::Value;

use super::proxy::Proxy;
use crate::e2e::World;
use crate::e2e::disks::{Disk, inside, off_the_disk, onto_a_disk};
use crate::e2e::kbo::Kbo;
use crate::e2e::nodes;
use crate::lab::{Kind, Lab, Served};

/// Topic that exists only while the cluster's data differs from the backup.
const SINCE: &str = "written-since";

/// Topic of the backup that the cluster lacks meanwhile. It does not fit on a full disk.
const LOST: &str = "lost-since";

/// The topics that are restored singly.
pub(super) const TOPICS: [&str; 2] = ["plain", "transactional"];

/// The state that cells share.
pub(crate) struct Stage {
    /// The cluster and its kbo.
    pub(super) world: World,
    /// kbo with short timeouts, and a store on a separate disk.
    pub(super) kbo: Kbo,
    pub(super) uses_openssh: bool,
    /// The broker to which faults are applied. It is the first to stop and the last to start.
    pub(super) node: String,
    /// Mount point of the store's disk.
    pub(super) store: String,
    /// Id of the backup that restores use; empty before the first cell.
    pub(super) backup: String,
    /// Digest of the records at the time of that backup.
    pub(super) backed_up: Value,
    /// Digest of the current records.
    pub(super) now: Value,
    /// Can be put between kbo and that broker.
    pub(super) proxy: Proxy,
    client: Served,
    /// Kept so that the disk is unmounted at the end.
    _disk: Disk,
}

impl Stage {
    /// Starts the cluster. kbo does not run yet, so a failure is the lab's.
    pub(crate) fn set() -> Result<Self> {
        let program = crate::test::kbo_program()?;
        let lab = Lab::up(Kind::Ssh).context("the cluster did not start")?;
        let runs = lab.dir().with_file_name("faults-runs");
        // An earlier matrix that was killed may have left its disk mounted.
        let stale = runs.join("store");
        while crate::e2e::system(&["umount", &stale.display().to_string()]).is_ok() {}
        let kbo = Kbo::new(program, lab.config_path(), runs)?;
        let world = World::with(lab, kbo);
        nodes::clear_away(&world.lab)?;
        let node = world.broker(3);
        if inside(&world, &node, "mountpoint -q /data/disk").is_err() {
            onto_a_disk(&world, &node)?;
        }
        let disk = Disk::mounted(&world, "store")?;
        let kbo = impatient(&world.kbo).with("KBO_STORAGE_COLD", &disk.0);
        let client = world.lab.client_serving()?;
        Ok(Self {
            proxy: super::network::proxy(&world.lab, &node)?,
            client,
            uses_openssh: false,
            kbo,
            node,
            store: disk.0.clone(),
            backup: String::new(),
            backed_up: Value::Null,
            now: Value::Null,
            _disk: disk,
            world,
        })
    }

    /// Fills the cluster with some data, and backs it up for later restores.
    pub(super) fn back_up(&mut self) -> Result<()> {
        self.wait_ready()?;
        if self.client(&["list"])?["topics"].get(SINCE).is_some() {
            self.client(&["delete", "--topic", SINCE])?;
        }
        fill(&mut self.client)?;
        self.backed_up = self.digest()?;
        let report = self.kbo.json(&["backup", "--cold"])?;
        self.backup = crate::e2e::text(&report, "id")?;
        self.now = self.backed_up.clone();
        Ok(())
    }

    /// Runs a subcommand of the lab's client.
    pub(super) fn client(&mut self, args: &[&str]) -> Result<Value> {
        if !self.client.is_there() {
            self.client = self.world.lab.client_serving()?;
        }
        self.client.run(args)
    }

    /// Returns a digest of all records and offsets. The topic that other tests leave to be compacted may change at any time.
    pub(super) fn digest(&mut self) -> Result<Value> {
        let mut digest = self.client(&["digest"])?;
        if let Some(topics) = digest["topics"].as_object_mut() {
            topics.remove("compacted");
        }
        Ok(digest)
    }

    /// Waits until the cluster is whole.
    pub(super) fn wait_ready(&mut self) -> Result<()> {
        let limit = crate::e2e::WHOLE.as_secs().to_string();
        self.client(&["ready", "--timeout", &limit]).map(drop)
    }

    /// Makes the current data differ from the backup, so that a restore has files to remove, to fetch and to shorten.
    pub(super) fn write_since(&mut self) -> Result<()> {
        if self.now["topics"].get(SINCE).is_none() {
            self.client(&["delete", "--topic", LOST])?;
            self.client(&["produce", "--topic", TOPICS[0], "--records", "200", "--seed", "3"])?;
            self.client(&["create", "--topic", SINCE])?;
            self.client(&["produce", "--topic", SINCE, "--size", "2000", "--bytes", "400000"])?;
            self.now = self.digest()?;
        }
        Ok(())
    }

    /// Makes [`TOPICS`] differ from the backup, and nothing else.
    pub(super) fn change_topics(&mut self) -> Result<()> {
        if self.now["topics"].get(SINCE).is_some() {
            self.kbo.expect(0, &["restore", &self.backup, "--yes"])?;
            self.wait_ready()?;
        }
        self.client(&["delete", "--topic", TOPICS[1]])?;
        // A restore deletes only a topic whose partitions differ, and the backup has what an earlier matrix has left in the lab.
        let then = self.backed_up["topics"][TOPICS[1]]["partitions"].as_u64();
        let other = if then.context("the digest lacks the partitions")? == 7 {
            "3"
        } else {
            "7"
        };
        self.client(&["create", "--topic", TOPICS[1], "--partitions", other])?;
        for topic in TOPICS {
            self.client(&["produce", "--topic", topic, "--records", "100", "--seed", "2"])?;
            self.client(&["commit-group", "--group", "halfway", "--topic", topic])?;
        }
        self.now = self.digest()?;
        Ok(())
    }

    /// Returns the ids of all backups in the store.
    pub(super) fn listed(&self) -> Result<BTreeSet<String>> {
        let listed = self.kbo.json(&["list"])?;
        let rows = listed["data"].as_array().context("`kbo list` did not return a list")?;
        Ok(rows
            .iter()
            .filter_map(|row| row["id"].as_str().map(str::to_owned))
            .collect())
    }

    /// Deletes a backup that later cells must not see.
    pub(super) fn forget(&self, id: &str) -> Result<()> {
        let folder = crate::e2e::find(Path::new(&self.store), id)
            .with_context(|| format!("the store has no folder for {id}"))?;
        std::fs::remove_dir_all(&folder).with_context(|| format!("cannot remove {}", folder.display()))
    }

    /// Returns the nodes on which Kafka is not running. Checks the processes, because the engine may be down.
    pub(super) fn down(&self) -> Vec<String> {
        let runs = |name: &str| {
            let told = self.world.lab.exec(name, &["pgrep", "-x", "java"]);
            told.is_ok_and(|told| told.status.success())
        };
        let nodes = self.world.lab.nodes().iter();
        nodes.map(|node| node.name.clone()).filter(|name| !runs(name)).collect()
    }

    /// Waits until all nodes are up. Returns false if one is still down after `limit`.
    pub(super) fn is_up_within(&self, limit: Duration) -> bool {
        let begun = Instant::now();
        while !self.down().is_empty() {
            if begun.elapsed() > limit {
                return false;
            }
            std::thread::sleep(Duration::from_millis(200));
        }
        true
    }

    /// Creates a copy of the backup that is old enough to expire. Returns its id.
    pub(super) fn age(&self) -> Result<String> {
        crate::e2e::retention::twin(Path::new(&self.store), &self.backup, 40)
    }

    /// Lists everything that kbo left on the nodes. The broker's separate disk is only visible inside its VM.
    pub(super) fn leftovers(&self) -> Result<Vec<String>> {
        let mut found = nodes::leftovers(&self.world.lab)?;
        let look = "ls -A /data/cluster/.kbo 2>/dev/null || true";
        let hidden = self.world.lab.exec(&self.node, &["sh", "-c", look])?;
        found.extend(hidden.stdout.lines().map(|name| format!("{}: .kbo/{name}", self.node)));
        found.extend(crate::e2e::left_in_store(std::path::Path::new(&self.store)));
        Ok(found)
    }

    /// Runs a script in the VM of the affected broker.
    pub(super) fn inside(&self, script: &str) -> Result<()> {
        inside(&self.world, &self.node, script)
    }

    /// Repairs the cluster after a broken cell: removes everything of kbo by force, starts all nodes and makes a new
    /// backup.
    pub(super) fn mend(&mut self) -> Result<()> {
        let _ = self.kbo.run(&["recover"]);
        nodes::clear_away(&self.world.lab)?;
        self.inside("rm -rf /data/cluster/.kbo")?;
        for node in self.world.lab.nodes() {
            self.world.lab.start(&node.name)?;
        }
        self.back_up()
    }

    /// Moves the broker back to the disk of its VM.
    pub(super) fn strike(mut self) -> Result<()> {
        off_the_disk(&self.world, &self.node)?;
        self.wait_ready()
    }
}

/// Sets timeouts of a few seconds, to keep the cells short.
fn impatient(kbo: &Kbo) -> Kbo {
    [
        ("KBO_LIMITS_LEASE_GRACE_SECONDS", "5"),
        ("KBO_LIMITS_STORE_TIMEOUT_SECONDS", "5"),
        ("KBO_LIMITS_NODE_TIMEOUT_SECONDS", "10"),
        ("KBO_SSH_IDLE_TIMEOUT_SECONDS", "10"),
        ("KBO_KAFKA_READY_TIMEOUT_SECONDS", "45"),
        ("KBO_KAFKA_ISR_TIMEOUT_SECONDS", "30"),
    ]
    .into_iter()
    .fold(kbo.clone(), |kbo, (name, value)| kbo.with(name, value))
}

/// Writes a few megabytes of normal and transactional records, and commits a group's offsets.
fn fill(client: &mut Served) -> Result<()> {
    let list = client.run(&["list"])?;
    let plain: &[&str] = &["--bytes", "4000000", "--size", "2000", "--headers"];
    let transactional: &[&str] = &["--bytes", "1000000", "--transactional"];
    for (topic, how) in [("plain", plain), ("transactional", transactional)] {
        if list["topics"].get(topic).is_none() {
            client.run(&["create", "--topic", topic])?;
            client.run(&[&["produce", "--topic", topic], how].concat())?;
            client.run(&["commit-group", "--group", "halfway", "--topic", topic])?;
        }
    }
    if list["topics"].get(LOST).is_none() {
        client.run(&["create", "--topic", LOST])?;
        client.run(&["produce", "--topic", LOST, "--bytes", "5000000"])?;
    }
    match client.run(&["digest"])?["topics"]
        .as_object()
        .map_or(0, serde_json::Map::len)
    {
        0 | 1 => bail!("the topics do not exist"),
        _ => Ok(()),
    }
}
