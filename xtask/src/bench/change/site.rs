//! A new cluster with one topic, and stores for its backups.

use std::cell::Cell;
use std::fs::{self, File};
use std::io::{self, BufReader};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use crate::bench::kbo::Kbo;
use crate::bench::usage::Usage;
use crate::lab::{Kind, Lab, Shape};
use crate::s3::{BUCKET, Running};

pub(in crate::bench) const TOPIC: &str = "changing";

#[derive(Clone, Copy)]
pub(super) enum Store<'a> {
    Archives,
    Repository,
    Bucket(&'a Running),
}

impl Store<'_> {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Archives => "archives",
            Self::Repository => "repository",
            Self::Bucket(_) => "bucket",
        }
    }
}

/// Dropping it takes the cluster down, with all stores.
pub(in crate::bench) struct Site {
    pub(in crate::bench) lab: Lab,
    /// Whether kbo and its peers do without the SHA instructions.
    pub(super) without_sha: bool,
    /// Differs for each write, so that no records repeat.
    seed: Cell<u32>,
    frozen: Cell<Option<Instant>>,
}

/// The fewest nodes for these replicas. VMs cannot be combined nodes.
pub(in crate::bench) fn smallest(path: Kind, replicas: u32) -> Shape {
    Shape {
        brokers: replicas,
        combined: path == Kind::Docker && replicas == 1,
        ..Shape::small()
    }
}

impl Site {
    pub(in crate::bench) fn new(path: Kind, shape: &Shape, partitions: u32, replicas: u32) -> Result<Self> {
        Lab::down(path)?;
        let site = Self {
            lab: Lab::up_in(path, shape)?,
            without_sha: false,
            seed: Cell::new(0),
            frozen: Cell::new(None),
        };
        // Kafka's default segments, and not the lab's.
        let create = format!(
            "create --topic {TOPIC} --partitions {partitions} --replication {replicas} \
             --config segment.bytes=1073741824 min.insync.replicas=1"
        );
        site.lab.client_run(create.split(' '))?;
        Ok(site)
    }

    pub(in crate::bench) fn produce(&self, bytes: u64) -> Result<()> {
        let seed = self.seed.replace(self.seed.get() + 1);
        let produce = format!("produce --topic {TOPIC} --size 1000 --bytes {bytes} --seed {seed}");
        self.lab.client_run(produce.split(' '))?;
        self.lab.wait_ready(crate::e2e::WHOLE)
    }

    /// Creates a folder that lasts until [`Site::clear`].
    pub(in crate::bench) fn folder(&self, name: &str) -> Result<PathBuf> {
        let folder = self.lab.dir().join("bench").join(name);
        fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
        Ok(folder)
    }

    /// Removes all stores.
    pub(super) fn clear(&self) -> Result<()> {
        fs::remove_dir_all(self.folder("")?).context("cannot remove the stores")
    }

    /// Returns a kbo with a new store. The nodes have its agent.
    pub(super) fn kbo(&self, store: Store<'_>) -> Result<Kbo> {
        let folder = self.folder(store.name())?;
        let [cold, repository, password] = ["cold", "repository", "password"].map(|name| folder.join(name));
        fs::create_dir(&cold)?;
        let more = match store {
            Store::Archives => String::new(),
            Store::Repository => format!("repository = {repository:?}\npassword_file = {password:?}"),
            Store::Bucket(server) => format!(
                "repository = \"s3://{BUCKET}/kafka\"\npassword_file = {password:?}\n[s3]\nendpoint = {:?}\ncredentials_file = {:?}",
                server.endpoint(),
                server.credentials()
            ),
        };
        let mut kbo = Kbo::release(&self.lab)?;
        if self.without_sha {
            kbo.turn_sha_off()?;
        }
        let text = fs::read_to_string(&kbo.config)?;
        let usual = text
            .lines()
            .find(|line| line.starts_with("cold ="))
            .context("the lab has no store")?;
        kbo.config = folder.join("kbo.toml");
        fs::write(&kbo.config, text.replace(usual, &format!("cold = {cold:?}\n{more}")))?;
        if !matches!(store, Store::Archives) {
            kbo.run(&["repository", "init"])?;
        }
        // Many uploads of the agent at once can starve the brokers of a small machine.
        if kbo.run(&["check"]).is_err() {
            self.lab.wait_ready(crate::e2e::WHOLE)?;
            kbo.run(&["check"])?;
        }
        Ok(kbo)
    }

    pub(in crate::bench) fn log_dirs(&self) -> Result<Vec<PathBuf>> {
        self.lab
            .nodes()
            .iter()
            .map(|node| self.lab.data_path(&node.name))
            .collect()
    }

    fn segments(&self) -> Result<Vec<PathBuf>> {
        let inside = |dir: PathBuf| fs::read_dir(dir).into_iter().flatten().flatten();
        let partitions = self.log_dirs()?.into_iter().flat_map(inside);
        let partitions = partitions.filter(|entry| entry.file_name().to_string_lossy().starts_with(TOPIC));
        let files = partitions
            .flat_map(|entry| inside(entry.path()))
            .map(|entry| entry.path());
        Ok(files
            .filter(|file| file.extension().is_some_and(|end| end == "log"))
            .collect())
    }

    /// Bytes of the topic on all brokers together.
    pub(super) fn bytes(&self) -> Result<u64> {
        self.segments()?.iter().map(|file| Ok(file.metadata()?.len())).sum()
    }

    /// Gives each command the same start: nothing waits to be written, and the records are in the page cache.
    pub(in crate::bench) fn settle(&self) -> Result<()> {
        crate::e2e::system(&["sync", "--file-system", &self.lab.dir().to_string_lossy()])?;
        // Twice, because a kernel that reclaims idle pages may have dropped some while the disk was read.
        for segment in [self.segments()?, self.segments()?].concat() {
            io::copy(
                &mut BufReader::with_capacity(1 << 18, File::open(segment)?),
                &mut io::sink(),
            )?;
        }
        Ok(())
    }

    pub(super) fn measure(&self, kbo: &Kbo, args: &[&str]) -> Result<Usage> {
        self.settle()?;
        let (report, mut usage) = kbo.measure(args)?;
        if self.lab.kind() == Kind::Docker {
            // The kernel counts no bytes of a unix socket. So kbo's own count is held against what its store has read.
            let reported = report["data"]["traffic"]["sent_bytes"].as_u64();
            usage.sent = usage.stores.read.max(reported.unwrap_or(0));
        }
        crate::say(&format!("bench: kbo {}: {usage:.2?}", args.join(" ")));
        // Otherwise their zeros would meet every target.
        ensure!(
            usage.agents.read > 0 && usage.stores.read > 0,
            "kbo's agents or its store's process were not seen"
        );
        Ok(usage)
    }

    pub(super) fn instant_backup(&self, kbo: &Kbo) -> Result<Usage> {
        if let Some(frozen) = self.frozen.get() {
            // Otherwise kbo's wait between two freezes would be timed too.
            std::thread::sleep(Duration::from_secs(10).saturating_sub(frozen.elapsed()));
        }
        let usage = self.measure(kbo, &["backup", "--instant"]);
        self.frozen.set(Some(Instant::now()));
        usage
    }

    /// Measures a command that must bring the topic back to this size.
    pub(super) fn restore(&self, kbo: &Kbo, args: &[&str], bytes: u64) -> Result<Usage> {
        let usage = self.measure(kbo, args)?;
        let found = self.bytes()?;
        ensure!(found == bytes, "{args:?} has left {found} bytes instead of {bytes}");
        Ok(usage)
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if let Err(error) = Lab::down(self.lab.kind()) {
            crate::say(&format!("bench: cannot take the lab down: {error:#}"));
        }
    }
}
