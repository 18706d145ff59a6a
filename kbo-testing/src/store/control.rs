//! The state that runs share, in memory.

use std::sync::{Arc, Weak};

use async_trait::async_trait;
use kbo_core::backups::last_run::{LastRuns, RunKind, RunRecord};
use kbo_core::backups::lineage::Acceptance;
use kbo_core::ids::{ClusterId, ClusterName, RunId};
use kbo_core::ports::control::{Control, LockOwner, StoreLock};
use kbo_core::ports::journal::Journal;
use kbo_core::ports::store::StoreError;
use kbo_core::restore::hold::Restores;
use kbo_core::run::journal::Entry;

use super::MemoryStore;

#[derive(Debug, Clone, Default)]
pub(super) struct JournalState {
    pub(super) cluster: String,
    /// The owner of the journal, if it is still alive.
    pub(super) writer: Weak<()>,
    pub(super) entries: Vec<Entry>,
    /// No longer among the open ones: it has ended, or was set aside.
    pub(super) closed: bool,
    pub(super) unreadable: Option<Unreadable>,
}

/// Why a journal cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unreadable {
    /// This line is damaged, counted from 1.
    Damaged(usize),
    /// A later kbo has written it.
    OfALaterKbo,
}

#[async_trait]
impl Control for MemoryStore {
    async fn lock(&self, cluster: &ClusterName, purpose: &str) -> Result<Box<dyn StoreLock>, StoreError> {
        self.take_lock(cluster, purpose, false).await
    }

    async fn lock_beside(&self, cluster: &ClusterName, purpose: &str) -> Result<Box<dyn StoreLock>, StoreError> {
        self.take_lock(cluster, purpose, true).await
    }

    async fn id(&self) -> Result<Option<String>, StoreError> {
        Ok(Some(format!("{:p}", Arc::as_ptr(&self.content))))
    }

    async fn holder(&self, cluster: &ClusterName) -> Result<Option<LockOwner>, StoreError> {
        self.around("holder", |content| content.locks.get(cluster.as_str())?.holder())
            .await
    }

    async fn adopted_id(&self, cluster: &ClusterName) -> Result<Option<ClusterId>, StoreError> {
        self.around("adopted_id", |content| content.adopted.get(cluster).cloned())
            .await
    }

    async fn adopt(&self, cluster: &ClusterName, id: &ClusterId) -> Result<(), StoreError> {
        self.around("adopt", |content| {
            content.adopted.insert(cluster.clone(), id.clone());
        })
        .await
    }

    async fn restores(&self, cluster: &ClusterName) -> Result<Restores, StoreError> {
        // Every rotation asks. Counted, it would move the faults of all recorded seeds.
        if self.content().restores.is_empty() {
            return Ok(Restores::default());
        }
        self.around("restores", |content| {
            content.restores.get(cluster).cloned().unwrap_or_default()
        })
        .await
    }

    async fn acceptance(&self, cluster: &ClusterName) -> Result<Acceptance, StoreError> {
        self.around("acceptance", |content| {
            content.accepted.get(cluster).copied().unwrap_or_default()
        })
        .await
    }

    async fn note_restores(&self, cluster: &ClusterName, restores: &Restores) -> Result<(), StoreError> {
        self.around("note_restores", |content| {
            content.restores.insert(cluster.clone(), restores.clone());
        })
        .await
    }

    async fn accept(&self, cluster: &ClusterName, id: &ClusterId, acceptance: Acceptance) -> Result<(), StoreError> {
        self.around("adopt", |content| {
            content.adopted.insert(cluster.clone(), id.clone());
            content.accepted.insert(cluster.clone(), acceptance);
        })
        .await
    }

    async fn open_journals(&self, cluster: &ClusterName) -> Result<Vec<Box<dyn Journal>>, StoreError> {
        let open: Vec<(RunId, bool)> = self
            .around("open_journals", |content| {
                let is_open = |journal: &JournalState| !journal.closed && journal.cluster == cluster.as_str();
                let open = content.journals.iter().filter(|(_, journal)| is_open(journal));
                open.map(|(run, journal)| (run.clone(), journal.writer.strong_count() > 0))
                    .collect()
            })
            .await?;
        let journal = |(run, is_alive)| -> Box<dyn Journal> {
            Box::new(MemoryJournal {
                store: self.clone(),
                run,
                is_alive,
                _writer: None,
            })
        };
        Ok(open.into_iter().map(journal).collect())
    }

    async fn begin_journal(&self, cluster: &ClusterName, run: &RunId) -> Result<Box<dyn Journal>, StoreError> {
        let writer = Arc::new(());
        let begun = self.around("begin_journal", |content| {
            let state = JournalState {
                cluster: cluster.as_str().to_owned(),
                writer: Arc::downgrade(&writer),
                ..JournalState::default()
            };
            let is_new = !content.journals.contains_key(run);
            content.journals.entry(run.clone()).or_insert(state);
            is_new
        });
        if begun.await? {
            return Ok(Box::new(MemoryJournal {
                store: self.clone(),
                run: run.clone(),
                is_alive: true,
                _writer: Some(writer),
            }));
        }
        Err(StoreError::Taken(run.to_string()))
    }

    async fn last_runs(&self, cluster: &ClusterName, kind: RunKind) -> Result<LastRuns, StoreError> {
        let of = (cluster.clone(), kind);
        self.around("last_runs", |content| {
            content.last.get(&of).cloned().unwrap_or_default()
        })
        .await
    }

    async fn note_run(&self, run: &RunRecord) -> Result<LastRuns, StoreError> {
        self.around("note_run", |content| {
            let runs = content.last.entry((run.cluster.clone(), run.kind)).or_default();
            runs.take(run);
            runs.clone()
        })
        .await
    }
}

struct MemoryJournal {
    store: MemoryStore,
    run: RunId,
    is_alive: bool,
    /// Held by the run that created the journal.
    _writer: Option<Arc<()>>,
}

#[async_trait]
impl Journal for MemoryJournal {
    fn run(&self) -> &RunId {
        &self.run
    }

    fn is_alive(&self) -> bool {
        self.is_alive
    }

    async fn append(&self, entry: &Entry) -> Result<(), StoreError> {
        self.store
            .around("append", |content| {
                content
                    .journals
                    .entry(self.run.clone())
                    .or_default()
                    .entries
                    .push(entry.clone());
            })
            .await
    }

    async fn entries(&self) -> Result<Vec<Entry>, StoreError> {
        let read = self.store.around("entries", |content| {
            let journal = content.journals.get(&self.run)?;
            Some((journal.entries.clone(), journal.unreadable))
        });
        let path = format!("{}.jsonl", self.run);
        match read.await?.unwrap_or_default() {
            (entries, None) => Ok(entries),
            (_, Some(Unreadable::Damaged(line))) => Err(StoreError::Format {
                path,
                why: format!("line {line} is damaged"),
            }),
            (_, Some(Unreadable::OfALaterKbo)) => Err(StoreError::Unsupported {
                path,
                why: "a later kbo wrote it".to_owned(),
            }),
        }
    }

    async fn readable_entries(&self) -> Result<Vec<Entry>, StoreError> {
        let read = self.store.around("readable_entries", |content| {
            let journal = content.journals.get(&self.run)?;
            let whole = match journal.unreadable {
                Some(Unreadable::Damaged(line)) => line - 1,
                _ => journal.entries.len(),
            };
            Some(journal.entries[..whole].to_vec())
        });
        Ok(read.await?.unwrap_or_default())
    }

    async fn close(&self) -> Result<(), StoreError> {
        self.store
            .around("close", |content| {
                content.journals.entry(self.run.clone()).or_default().closed = true;
            })
            .await
    }

    async fn set_aside(&self) -> Result<String, StoreError> {
        self.store
            .around("set_aside", |content| {
                content.journals.entry(self.run.clone()).or_default().closed = true;
            })
            .await?;
        Ok(format!("{}.jsonl.refused", self.run))
    }
}
