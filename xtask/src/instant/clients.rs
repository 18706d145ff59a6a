//! Clients at work while a cluster is frozen, every acknowledgement logged; and what a backup's manifest proves of the freeze.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, bail};
use serde_json::Value;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::history::{self, Acks, Checked, TopicContents};
use crate::e2e::data;
use crate::lab::{Lab, Probe};

/// Prefix of the topics and groups whose acknowledgements are logged.
const LOGGED: &str = "acknowledged-";

/// What the name of the compacted topic ends with that is derived of such a one.
pub(super) const COMPACTED: &str = "-latest";

/// The same for all derived topics. Transactions write to the first two.
const DERIVED: [&str; 3] = ["-once", "-again", COMPACTED];

/// Acknowledged records after which a client works at its usual pace. Before, connections are made, and the groups find their
/// coordinators.
const WARM: usize = 500;

/// Time for a client to get there.
const WARM_WITHIN: Duration = Duration::from_secs(90);

/// The library that clients are written with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Library {
    Java,
    Librdkafka,
}

/// Clients at work on topics of their own.
pub(crate) struct Clients {
    work: Work,
    running: Probe,
}

/// What clients have written, and been told.
pub(crate) struct Work {
    /// The topic that they write to, and the group that reads it.
    topic: String,
    derives: bool,
    /// Where their acknowledgements are.
    log: PathBuf,
}

impl Clients {
    /// All topics that they write to.
    pub(super) fn topics(&self) -> Vec<String> {
        self.work.topics()
    }

    /// Begins with records and the commits of a group; where it `derives`, transactions and a compacted topic are made of them.
    pub(crate) fn begin(lab: &Lab, folder: &Path, derives: bool) -> Result<Self> {
        Self::begin_with(Library::Java, lab, folder, derives)
    }

    /// The same with another library.
    pub(super) fn begin_with(library: Library, lab: &Lab, folder: &Path, derives: bool) -> Result<Self> {
        let topic = format!("{LOGGED}{}", now()?);
        let log = folder.join(format!("{topic}.log"));
        // Segments roll all the time, and so also while their files are being linked.
        lab.client_run(["create", "--topic", &topic, "--config", "segment.ms=3000"])?;
        let file = log.display().to_string();
        let args = ["--topic", &topic, "--group", &topic, "--log", &file];
        let running = match library {
            Library::Java => {
                let derive = derives.then_some("--derive");
                lab.client_begin(["log-acks"].into_iter().chain(args).chain(derive))
            }
            Library::Librdkafka => lab.librdkafka_begin(args),
        }?;
        let work = Work { topic, derives, log };
        work.wait_until_warm()
            .with_context(|| format!("clients ({library:?})"))?;
        Ok(Self { work, running })
    }

    /// The file with their acknowledgements.
    pub(crate) fn log(&self) -> &Path {
        &self.work.log
    }

    /// Ends them, when the last answer has come.
    pub(crate) fn finish(self) -> Result<Work> {
        self.running.finish().context("the clients failed")?;
        Ok(self.work)
    }
}

impl Work {
    /// Compares what the clients had been told by `instant` with what the lab's `client` finds now.
    pub(crate) fn check(&self, client: impl FnOnce(&[&str]) -> Result<Value>, instant: i64) -> Result<Checked> {
        let there = self.log.with_extension("restored");
        let (topic, file) = (self.topic.as_str(), there.display().to_string());
        client(&[
            "log-records",
            "--topic",
            topic,
            "--group",
            topic,
            "--log",
            &file,
            "--derive",
        ])?;
        history::check(&Acks::read(&self.log)?, &TopicContents::read(&there)?, instant)
    }

    pub(super) fn topics(&self) -> Vec<String> {
        let derived = DERIVED.iter().filter(|_| self.derives);
        let derived = derived.map(|end| format!("{}{end}", self.topic));
        std::iter::once(self.topic.clone()).chain(derived).collect()
    }

    /// Waits until many records and every other kind of work are acknowledged.
    fn wait_until_warm(&self) -> Result<()> {
        let kinds: &[&str] = match self.derives {
            true => &["c ", "t ", "k "],
            false => &["c "],
        };
        let begun = Instant::now();
        loop {
            let log = fs::read_to_string(&self.log).with_context(|| format!("cannot read {}", self.log.display()))?;
            let count = |kind: &str| log.lines().filter(|line| line.starts_with(kind)).count();
            if count("r ") >= WARM && kinds.iter().all(|kind| count(kind) > 0) {
                return Ok(());
            }
            if begun.elapsed() > WARM_WITHIN {
                bail!("not everything was acknowledged within {} s", WARM_WITHIN.as_secs());
            }
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}

/// Returns a digest of the topics that these clients do not write to, and the offsets of their groups.
pub(crate) fn at_rest(client: impl FnOnce(&[&str]) -> Result<Value>) -> Result<Value> {
    let mut digest = data::digest_by(client)?;
    if let Some(groups) = digest["groups"].as_object_mut() {
        groups.retain(|name, _| !name.starts_with(LOGGED));
    }
    Ok(digest)
}

/// Deletes what clients have left that were ended.
pub(crate) fn clear(lab: &Lab) -> Result<()> {
    let list = lab.client_run(["list"])?;
    let names = list["topics"].as_object().into_iter().flat_map(serde_json::Map::keys);
    let logged: Vec<&str> = names
        .map(String::as_str)
        .filter(|name| name.starts_with(LOGGED))
        .collect();
    if logged.is_empty() {
        return Ok(());
    }
    lab.client_run(["delete", "--topic"].into_iter().chain(logged))
        .map(drop)
}

/// That all nodes were frozen at one instant.
pub(crate) struct Fenced {
    /// For how long at most.
    pub(crate) frozen_ms: u64,
    /// Time at which all nodes had reported that they were frozen, and none had been told to thaw. Microseconds since
    /// 1970, by the same clock that the clients use.
    pub(crate) instant: i64,
    /// How many nodes were down.
    pub(super) down: usize,
}

impl Fenced {
    /// What the manifest of a backup of this lab proves.
    pub(crate) fn of(lab: &Lab, manifest: &Value) -> Result<Self> {
        let proof = &manifest["consistency"]["instant"];
        let barrier = proof["barrier"]
            .as_str()
            .context("the manifest has no proof of consistency")?;
        let barrier = OffsetDateTime::parse(barrier, &Rfc3339).with_context(|| format!("{barrier} is no time"))?;
        let nodes = proof["nodes"].as_array().map(Vec::as_slice).unwrap_or_default();
        if nodes.len() != lab.nodes().len() {
            bail!("the manifest does not prove that all nodes were frozen: {proof}");
        }
        let frozen: Vec<u64> = nodes.iter().filter_map(|node| node["frozen_ms"].as_u64()).collect();
        Ok(Self {
            down: nodes.len() - frozen.len(),
            frozen_ms: frozen.into_iter().max().unwrap_or_default(),
            instant: i64::try_from(barrier.unix_timestamp_nanos() / 1000)?,
        })
    }
}

/// Returns the current time in microseconds since 1970.
pub(crate) fn now() -> Result<i64> {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?;
    Ok(i64::try_from(since.as_micros())?)
}
