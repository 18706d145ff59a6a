//! Chooses the backup that an operator names: `latest`, `latest~2`, an id, or the beginning of one. All commands that
//! take a backup use this.

use std::str::FromStr;

use kbo_core::backups::belonging::{Belonging, Identity};
use kbo_core::backups::retention::Condition;
use kbo_core::ids::{BackupId, ClusterId, ClusterName, NodeName};
use kbo_core::inventory::Dataset;
use kbo_core::manifest::{BackupKind, Manifest};
use kbo_core::orchestrator::condition;
use kbo_core::ports::store::Listed;
use kbo_core::text::{clip, counted, some_of};

/// A backup as named by the operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Selector {
    /// `latest` (0), `latest~1` (1) and so on: counts back from the newest good backup that has the requested content.
    Latest(usize),
    /// The backup whose id begins with this text. It is used whether it is good or not.
    Id(String),
}

/// The content that the backup must have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wanted<'a> {
    /// Data, with or without configuration. `restore latest` never means a backup of configuration alone.
    Whole,
    /// Like `Whole`, but any good backup will do if none has data. For commands that replace nothing.
    WholeOrAny,
    /// A backup that holds all of these datasets.
    Datasets(&'a [Dataset]),
    /// The container definitions of these nodes, or of any node if the list is empty.
    Containers(&'a [NodeName]),
}

impl Wanted<'_> {
    fn is_held_by(&self, kind: BackupKind, manifest: Option<&Manifest>) -> bool {
        let holds = |dataset: &Dataset| kind.datasets().contains(dataset);
        match self {
            Wanted::Whole | Wanted::WholeOrAny => holds(&Dataset::Data),
            Wanted::Datasets(datasets) => datasets.iter().all(holds),
            Wanted::Containers(nodes) => manifest.is_none_or(|manifest| {
                let known = |name: &NodeName| {
                    let mut records = manifest.nodes.iter();
                    records.any(|record| &record.name == name && record.container.is_some())
                };
                match nodes {
                    [] => manifest.nodes.iter().any(|record| record.container.is_some()),
                    nodes => nodes.iter().all(known),
                }
            }),
        }
    }

    /// The first requested dataset that a backup of this kind lacks. For backups named by id.
    fn lacking(&self, kind: BackupKind) -> Option<Dataset> {
        match self {
            Wanted::Datasets(datasets) => {
                let mut datasets = datasets.iter().copied();
                datasets.find(|dataset| !kind.datasets().contains(dataset))
            }
            Wanted::Whole | Wanted::WholeOrAny | Wanted::Containers(_) => None,
        }
    }

    fn described(&self) -> String {
        match self {
            Wanted::Whole | Wanted::WholeOrAny => " with data".to_owned(),
            Wanted::Datasets([]) => String::new(),
            Wanted::Datasets(datasets) => {
                let names: Vec<_> = datasets.iter().map(Dataset::to_string).collect();
                format!(" with {}", names.join(" and "))
            }
            Wanted::Containers(_) => " with container definitions".to_owned(),
        }
    }
}

/// The backup that a selector chose.
#[derive(Debug, Clone, PartialEq)]
pub struct Selected<'a> {
    /// The backup that the selector matched.
    pub backup: &'a Listed,
    /// Its manifest, without file lists.
    pub manifest: &'a Manifest,
    /// Newer backups that `latest` skipped, newest first.
    pub passed_over: Vec<PassedOver>,
}

/// A backup that `latest` skipped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PassedOver {
    /// The backup that was skipped.
    pub id: BackupId,
    /// What it covers: configuration, data or both.
    pub kind: BackupKind,
    /// Why it was skipped.
    pub why: Why,
}

/// Why `latest` skips a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Why {
    /// It lacks the requested content.
    Lesser,
    /// Its manifest is unusable, files are missing, or it has failed a check. It may belong to another cluster.
    Damaged(String),
    /// The source data were already damaged when they were archived.
    OfDamagedData,
    /// Nodes had not stopped cleanly.
    Unclean,
    /// It belongs to another cluster id under the same name.
    OtherId(ClusterId),
}

impl PassedOver {
    /// Whether the backup itself is damaged.
    pub fn is_damaged(&self) -> bool {
        matches!(self.why, Why::Damaged(_))
    }
}

/// Describes the skipped backups, one line per reason.
pub fn mentions(passed_over: &[PassedOver]) -> Vec<String> {
    let mut lines: Vec<(String, Vec<String>)> = vec![];
    for PassedOver { id, kind, why } in passed_over {
        let (reason, name) = match why {
            Why::Lesser => ("without the requested content".to_owned(), format!("{id} ({kind})")),
            Why::Damaged(what) => ("damaged".to_owned(), format!("{id} ({})", clip(what, 120))),
            Why::OfDamagedData => ("of damaged source data".to_owned(), id.to_string()),
            Why::Unclean => ("after an unclean stop".to_owned(), id.to_string()),
            Why::OtherId(other) => (format!("of another cluster id, {other}"), id.to_string()),
        };
        match lines.iter_mut().find(|(known, _)| *known == reason) {
            Some((_, names)) => names.push(name),
            None => lines.push((reason, vec![name])),
        }
    }
    let line =
        |(reason, names): (String, Vec<String>)| format!("skipped newer backups ({reason}): {}", some_of(&names));
    lines.into_iter().map(line).collect()
}

/// Why a selector chose no backup.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SelectError {
    /// The text is not a valid selector.
    #[error(
        "`{0}` is not a valid backup name: use `latest`, `latest~N`, or a name or an id (or its beginning) from `kbo list`"
    )]
    Invalid(String),
    /// The store has no such backup of the cluster.
    #[error("there is no backup of cluster {cluster}{with} yet")]
    None {
        /// The cluster whose backups were searched.
        cluster: ClusterName,
        /// The requested content, as part of the message.
        with: String,
    },
    /// There are backups, but none is good and has the requested content.
    #[error("there is no good backup of cluster {cluster}{with}: {}; to use one anyway, name it by its id", mentions(passed_over).join("; "))]
    NoneGood {
        /// The cluster whose backups were searched.
        cluster: ClusterName,
        /// The requested content, as part of the message.
        with: String,
        /// The existing backups, newest first.
        passed_over: Vec<PassedOver>,
    },
    /// There are fewer than N+1 such backups.
    #[error("latest~{asked} goes back too far: cluster {cluster} has {}{with}", counted(*.have, "backup"))]
    TooFew {
        /// The cluster whose backups were searched.
        cluster: ClusterName,
        /// The requested content, as part of the message.
        with: String,
        /// Number of such backups.
        have: usize,
        /// The N of `latest~N`.
        asked: usize,
    },
    /// No id begins with this text.
    #[error("there is no backup {0} in the store")]
    Unknown(String),
    /// Several ids begin with this text.
    #[error("{prefix} is ambiguous, it matches several ids: {}", ids.iter().map(BackupId::as_str).collect::<Vec<_>>().join(", "))]
    Ambiguous {
        /// The beginning of an id, as the operator gave it.
        prefix: String,
        /// All ids that begin with it; at least two.
        ids: Vec<BackupId>,
    },
    /// The named backup belongs to another cluster.
    #[error("backup {id} belongs to cluster {of}, not {wanted}")]
    OtherCluster {
        /// The backup that was asked for.
        id: BackupId,
        /// The cluster it belongs to.
        of: ClusterName,
        /// The requested cluster.
        wanted: ClusterName,
    },
    /// The named backup lacks a requested dataset.
    #[error("backup {id} holds no {dataset}")]
    Lacks {
        /// The backup that was asked for.
        id: BackupId,
        /// The missing dataset.
        dataset: Dataset,
    },
    /// The manifest of the named backup is unusable.
    #[error("backup {id} is damaged: {why}")]
    Damaged {
        /// The backup that was asked for.
        id: BackupId,
        /// What is wrong with its manifest.
        why: String,
    },
}

impl SelectError {
    /// Whether the cause is a damaged backup.
    pub fn is_of_damage(&self) -> bool {
        match self {
            SelectError::Damaged { .. } => true,
            SelectError::NoneGood { passed_over, .. } => passed_over.iter().any(PassedOver::is_damaged),
            _ => false,
        }
    }
}

impl FromStr for Selector {
    type Err = SelectError;

    fn from_str(text: &str) -> Result<Self, SelectError> {
        let invalid = || SelectError::Invalid(text.to_owned());
        match text.strip_prefix("latest") {
            Some("") => Ok(Selector::Latest(0)),
            Some(back) => {
                let digits = back.strip_prefix('~').filter(|n| n.bytes().all(|c| c.is_ascii_digit()));
                digits
                    .and_then(|n| n.parse().ok())
                    .map(Selector::Latest)
                    .ok_or_else(invalid)
            }
            None if begins_like_an_id(text) => Ok(Selector::Id(text.to_owned())),
            None => Err(invalid()),
        }
    }
}

/// Chooses a backup of the given cluster from `listed`, which has the order of [`BackupStore::list`]: oldest first.
///
/// `latest` is the newest good backup with the requested content, and `latest~N` counts only such backups. An id selects
/// a backup of any kind, good or not, and of any cluster id under this cluster's name. It must only contain the datasets
/// that were explicitly requested.
///
/// # Errors
/// Fails if no backup matches, several do, or the named one is unsuitable. The error says which.
///
/// [`BackupStore::list`]: kbo_core::ports::store::BackupStore::list
pub fn select<'a>(
    listed: &'a [Listed],
    selector: &Selector,
    cluster: &Identity,
    wanted: Wanted<'_>,
) -> Result<Selected<'a>, SelectError> {
    match selector {
        Selector::Latest(back) => match (latest(listed, *back, cluster, wanted), wanted) {
            (Err(SelectError::None { .. } | SelectError::NoneGood { .. }), Wanted::WholeOrAny) => {
                latest(listed, *back, cluster, Wanted::Datasets(&[]))
            }
            (chosen, _) => chosen,
        },
        Selector::Id(prefix) => by_id(listed, prefix, cluster, wanted),
    }
}

fn latest<'a>(
    listed: &'a [Listed],
    back: usize,
    identity: &Identity,
    wanted: Wanted<'_>,
) -> Result<Selected<'a>, SelectError> {
    let (mut passed_over, mut have) = (vec![], 0);
    for backup in listed.iter().rev() {
        let why = match candidate(backup, identity, wanted) {
            None => continue,
            Some(Err(why)) => why,
            Some(Ok(manifest)) if have == back => {
                return Ok(Selected {
                    backup,
                    manifest,
                    passed_over,
                });
            }
            Some(Ok(_)) => {
                have += 1;
                continue;
            }
        };
        passed_over.push(PassedOver {
            id: backup.id.clone(),
            kind: backup.kind,
            why,
        });
    }
    let (cluster, with) = (identity.name.clone(), wanted.described());
    Err(match (have, passed_over.is_empty()) {
        (0, true) => SelectError::None { cluster, with },
        (0, false) => SelectError::NoneGood {
            cluster,
            with,
            passed_over,
        },
        _ => SelectError::TooFew {
            cluster,
            with,
            have,
            asked: back,
        },
    })
}

/// Whether `latest` may choose this backup, or the reason to skip it. `None` if it belongs to another cluster.
fn candidate<'a>(backup: &'a Listed, identity: &Identity, wanted: Wanted<'_>) -> Option<Result<&'a Manifest, Why>> {
    let manifest = match &backup.manifest {
        // It may belong to this cluster, since that cannot be determined. Its folder tells the kind.
        Err(why) if wanted.is_held_by(backup.kind, None) => return Some(Err(Why::Damaged(why.to_string()))),
        Err(_) => return None,
        // Nobody has asked for such a backup. After a wipe it is pinned and wanted, unless a restore was to replace its data.
        Ok(manifest) if manifest.precedes_restore() || manifest.is_for_safety() && backup.pin.is_none() => return None,
        Ok(manifest) => manifest,
    };
    match identity.of(manifest) {
        Belonging::Own => {}
        Belonging::OtherId(id) => return Some(Err(Why::OtherId(id))),
        Belonging::OtherName(_) => return None,
    }
    if !wanted.is_held_by(manifest.kind, Some(manifest)) {
        return Some(Err(Why::Lesser));
    }
    Some(match condition(backup) {
        Condition::Good => Ok(manifest),
        Condition::Unclean => Err(Why::Unclean),
        Condition::Damaged | Condition::Incomplete => Err(backup.damage().map_or(Why::OfDamagedData, Why::Damaged)),
    })
}

fn by_id<'a>(
    listed: &'a [Listed],
    prefix: &str,
    identity: &Identity,
    wanted: Wanted<'_>,
) -> Result<Selected<'a>, SelectError> {
    let named: Vec<_> = listed
        .iter()
        .filter(|backup| backup.id.as_str().starts_with(prefix))
        .collect();
    let chosen = |backup, manifest| Selected {
        backup,
        manifest,
        passed_over: vec![],
    };
    // A backup of another cluster on the same day does not make a prefix ambiguous.
    let mut fit: Vec<_> = named
        .iter()
        .filter_map(|backup| {
            fitting(backup, identity, wanted)
                .ok()
                .map(|manifest| (*backup, manifest))
        })
        .collect();
    match (fit.len(), named.as_slice()) {
        (0, []) => Err(SelectError::Unknown(prefix.to_owned())),
        (0, [only]) => fitting(only, identity, wanted).map(|manifest| chosen(only, manifest)),
        (0, _) => Err(ambiguous(prefix, named.iter().map(|backup| &backup.id))),
        (1, _) => {
            let (backup, manifest) = fit.remove(0);
            Ok(chosen(backup, manifest))
        }
        _ => Err(ambiguous(prefix, fit.iter().map(|(backup, _)| &backup.id))),
    }
}

fn ambiguous<'a>(prefix: &str, ids: impl Iterator<Item = &'a BackupId>) -> SelectError {
    SelectError::Ambiguous {
        prefix: prefix.to_owned(),
        ids: ids.cloned().collect(),
    }
}

/// Whether a backup that was named by id is suitable.
fn fitting<'a>(backup: &'a Listed, identity: &Identity, wanted: Wanted<'_>) -> Result<&'a Manifest, SelectError> {
    let id = || backup.id.clone();
    let manifest = backup.manifest.as_ref().map_err(|why| SelectError::Damaged {
        id: id(),
        why: why.to_string(),
    })?;
    if let Belonging::OtherName(of) = identity.of(manifest) {
        let wanted = identity.name.clone();
        return Err(SelectError::OtherCluster { id: id(), of, wanted });
    }
    match wanted.lacking(manifest.kind) {
        Some(dataset) => Err(SelectError::Lacks { id: id(), dataset }),
        None => Ok(manifest),
    }
}

fn begins_like_an_id(text: &str) -> bool {
    let fits = |(c, shape): (u8, u8)| if shape == b'0' { c.is_ascii_digit() } else { c == shape };
    (1..=16).contains(&text.len()) && text.bytes().zip(*b"00000000T000000Z").all(fits)
}

#[cfg(test)]
mod tests;
