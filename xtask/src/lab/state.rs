//! The lab's record of its own state, written before the first change to the machine.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use super::{Kind, Shape, paths};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct State {
    pub(super) kafka_version: String,
    /// How it differs from the usual lab.
    #[serde(default)]
    pub(super) shape: Shape,
    /// Whether `lab up` has finished.
    pub(super) complete: bool,
    /// The first process of each VM.
    pub(super) vms: Vec<VmState>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct VmState {
    pub(super) name: String,
    /// Pid of its first process, as seen from this machine.
    pub(super) pid: u32,
}

impl State {
    pub(super) fn new(kafka_version: String, shape: Shape) -> Self {
        Self {
            kafka_version,
            shape,
            complete: false,
            vms: Vec::new(),
        }
    }

    /// Loads the state of a cluster. Returns `None` if there is none.
    pub(super) fn load(kind: Kind) -> Result<Option<Self>> {
        let path = file(&paths::lab_dir(kind)?);
        if !path.exists() {
            return Ok(None);
        }
        let text = std::fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
        let state = serde_json::from_slice(&text).with_context(|| {
            format!(
                "{} is damaged; take the lab down with `cargo xtask lab down {}`",
                path.display(),
                kind.name()
            )
        })?;
        Ok(Some(state))
    }

    pub(super) fn save(&self, kind: Kind) -> Result<()> {
        let dir = paths::lab_dir(kind)?;
        std::fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
        let path = file(&dir);
        let new = dir.join("state.json.new");
        std::fs::write(&new, serde_json::to_vec_pretty(self)?)
            .with_context(|| format!("cannot write {}", new.display()))?;
        std::fs::rename(&new, &path).with_context(|| format!("cannot replace {}", path.display()))
    }
}

fn file(dir: &Path) -> PathBuf {
    dir.join("state.json")
}
