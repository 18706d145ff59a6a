//! State shared by the cases of one cluster: the cluster itself, kbo, and the last full backup.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde_json::Value;

use super::data;
use super::kbo::Kbo;
use crate::lab::{Lab, Role, Shape};

/// State that is passed from case to case.
pub(crate) struct World {
    pub(crate) lab: Lab,
    /// kbo with the lab's own kbo.toml.
    pub(crate) kbo: Kbo,
    /// Measurements to print with the result of the case.
    pub(crate) notes: Vec<String>,
    /// The topics get one in this many of their records.
    pub(super) share: u64,
    full: Option<Backup>,
}

/// A backup, with a digest of the records at that time.
#[derive(Clone, Debug)]
pub(crate) struct Backup {
    pub(crate) id: String,
    /// Records and offsets just before the backup, from [`data::digest`].
    pub(crate) digest: Value,
}

impl World {
    pub(crate) fn new(lab: Lab, program: PathBuf) -> Result<Self> {
        let size = if *lab.shape() == Shape::small() { "-small" } else { "" };
        let transcripts = lab.dir().with_file_name(format!("{}{size}-runs", lab.kind().name()));
        let kbo = Kbo::new(program, lab.config_path(), transcripts)?;
        Ok(Self::with(lab, kbo))
    }

    /// Creates the state for a new cluster, without earlier backups.
    pub(crate) fn with(lab: Lab, kbo: Kbo) -> Self {
        Self {
            lab,
            kbo,
            notes: vec![],
            share: 1,
            full: None,
        }
    }

    /// Fills the topics and returns their digest.
    pub(crate) fn seeded(&self) -> Result<Value> {
        data::seed_less(&self.lab, self.share)?;
        data::digest(&self.lab)
    }

    /// Returns the last full backup. Makes one if there is none.
    pub(crate) fn full(&mut self) -> Result<Backup> {
        if let Some(backup) = &self.full {
            return Ok(backup.clone());
        }
        let digest = self.seeded()?;
        let report = self.kbo.json(&["backup", "--cold"])?;
        self.remember(&report, digest)
    }

    /// Remembers a full backup for later cases.
    pub(crate) fn remember(&mut self, report: &Value, digest: Value) -> Result<Backup> {
        let backup = Backup {
            id: text(report, "id")?,
            digest,
        };
        self.full = Some(backup.clone());
        Ok(backup)
    }

    /// Returns the folder of a backup in the store.
    pub(crate) fn folder(&self, id: &str) -> Result<PathBuf> {
        find(&self.lab.dir().join("store"), id).with_context(|| format!("the store has no folder for {id}"))
    }

    /// Returns the manifest of a backup.
    pub(crate) fn manifest(&self, id: &str) -> Result<Value> {
        let path = self.folder(id)?.join("manifest.json");
        let text = fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
        serde_json::from_str(&text).with_context(|| format!("{} is not valid JSON", path.display()))
    }

    /// Returns the journal entries of all runs that are in progress or have died.
    pub(crate) fn journal(&self) -> Result<Vec<Value>> {
        let mut entries = vec![];
        let dir = self.lab.dir().join("store/.kbo/journal");
        for cluster in fs::read_dir(&dir).with_context(|| format!("cannot read {}", dir.display()))? {
            for journal in fs::read_dir(cluster?.path())? {
                let path = journal?.path();
                if path.extension().is_some_and(|extension| extension == "jsonl") {
                    let text = fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
                    // The last line may be incomplete.
                    entries.extend(text.lines().filter_map(|line| serde_json::from_str(line).ok()));
                }
            }
        }
        Ok(entries)
    }

    /// Returns the name of a broker, counting from 1. A small cluster has one, which stands for all.
    pub(crate) fn broker(&self, number: usize) -> String {
        self.nth(Role::is_broker, number)
    }

    /// Returns the name of a controller, counting from 1. A small cluster has one, which stands for all.
    pub(crate) fn controller(&self, number: usize) -> String {
        self.nth(Role::is_controller, number)
    }

    fn nth(&self, has_role: fn(Role) -> bool, number: usize) -> String {
        let nodes = self.lab.nodes().iter().filter(|node| has_role(node.role));
        nodes
            .take(number)
            .last()
            .map(|node| node.name.clone())
            .unwrap_or_default()
    }

    /// Adds a measurement to the result of the case.
    pub(crate) fn note(&mut self, text: String) {
        self.notes.push(text);
    }

    /// Adds the window of a run to the result of the case.
    pub(crate) fn note_window(&mut self, what: &str, report: &Value) {
        if let Some(seconds) = report["data"]["window_seconds"].as_f64() {
            self.note(format!("{what}: window {seconds:.1} s"));
        }
    }
}

/// Returns a string value from a JSON document.
pub(crate) fn text(document: &Value, key: &str) -> Result<String> {
    let found = document[key]
        .as_str()
        .with_context(|| format!("the document has no {key}: {document}"))?;
    Ok(found.to_owned())
}

/// Searches `dir` recursively for a folder called `name`.
pub(crate) fn find(dir: &Path, name: &str) -> Option<PathBuf> {
    for entry in fs::read_dir(dir).ok()?.flatten() {
        let path = entry.path();
        if path.is_dir() {
            if entry.file_name() == name {
                return Some(path);
            }
            if let Some(found) = find(&path, name) {
                return Some(found);
            }
        }
    }
    None
}
