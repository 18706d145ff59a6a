//! Selecting a backup, and the options of its restore.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use kbo_archive::store::{PassedOver, SelectError, Selector, Wanted, mentions, select};
use kbo_core::backups::belonging::Identity;
use kbo_core::ids::{BackupId, BackupName};
use kbo_core::inventory::Dataset;
use kbo_core::manifest::{BackupKind, Manifest};
use kbo_core::plan::Previous;
use kbo_core::ports::store::{Listed, Pin};
use kbo_core::run::report::Outcome;
use kbo_core::text::{ago, counted, some_of};
use kbo_core::topics::Until;

use crate::access::user;
use crate::cluster::Cluster;
use crate::error::Error;

/// A backup in the store, found by [`Cluster::find`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Backup {
    /// Unique among the backups of the cluster.
    pub id: BackupId,
    /// The name under which it is pinned.
    pub name: Option<BackupName>,
    /// Whether it holds configuration, data or both.
    pub kind: BackupKind,
    /// One line with its kind, age, number of nodes and defects.
    pub about: String,
    /// Size of its archives in bytes.
    pub stored_bytes: u64,
    /// Newer backups that `latest` skipped.
    pub passed_over: Vec<PassedOver>,
    /// Whether it was chosen as `latest` or `latest~N`, and so without a look at what it holds.
    pub(crate) is_latest: bool,
}

impl Backup {
    /// Lines to show before the backup is used: the backup itself, then the ones that `latest` skipped, with the
    /// reason.
    #[doc(hidden)]
    pub fn lines(&self) -> Vec<String> {
        std::iter::once(self.about.clone())
            .chain(mentions(&self.passed_over))
            .collect()
    }
}

impl Cluster {
    /// Finds a backup by `latest`, `latest~1` (the good backup before it), its name, its id, or the beginning of its id.
    /// `wanted` says what it must hold. `latest` skips backups that lack it, and damaged ones.
    ///
    /// ```no_run
    /// # async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
    /// let backup = cluster.find("latest", kbo::Wanted::Whole).await?;
    /// println!("{}", backup.about);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Fails if no backup or more than one matches, or if the store cannot be read.
    pub async fn find(&self, text: &str, wanted: Wanted<'_>) -> Result<Backup, Error> {
        if let Ok(name) = text.parse() {
            return self.find_named(&name, wanted).await;
        }
        let selector = text.parse().map_err(|error| unfound(&error, wanted))?;
        let listed = self.overview().await?;
        chosen(&listed, &selector, &self.identity(&listed).await?, wanted)
    }

    async fn find_named(&self, name: &BackupName, wanted: Wanted<'_>) -> Result<Backup, Error> {
        let listed = self.overview().await?;
        let bearer = self.bearer(&listed, name);
        // A snapshot that was written after the bearer's pin may have taken the name over.
        let pinned = bearer.and_then(|bearer| Some(bearer.pin.as_ref()?.since.as_second()));
        let later = listed
            .iter()
            .filter(|backup| Some(backup.id.time().as_second()) >= pinned);
        if let Some(why) = unidentified(later) {
            let text = format!("a backup that cannot be read may have the name {name}: {why}");
            return Err(Error::new(Outcome::Damaged, text).hint("choose a backup by its id; `kbo list` shows all"));
        }
        if let Some(bearer) = bearer {
            let (selector, identity) = (Selector::Id(bearer.id.to_string()), self.identity(&listed).await?);
            return chosen(&listed, &selector, &identity, wanted);
        }
        let names: Vec<String> = self
            .own(&listed)
            .filter_map(Listed::name)
            .map(ToString::to_string)
            .collect();
        let hint = match names.is_empty() {
            true => format!("`kbo backup --name {name}` makes one; `kbo list` shows all backups"),
            false => format!("the names are {}; `kbo list` shows all backups", some_of(&names)),
        };
        Err(Error::usage(format!("cluster {} has no backup named {name}", self.name())).hint(hint))
    }

    /// Finds the newest good backup that began at or before a time.
    ///
    /// # Errors
    /// Fails if there is none, or if the store cannot be read.
    #[doc(hidden)]
    pub async fn find_at(&self, time: Timestamp, wanted: Wanted<'_>) -> Result<Backup, Error> {
        let mut listed = self.overview().await?;
        let identity = self.identity(&listed).await?;
        if let Some(oldest) = self
            .own(&listed)
            .next()
            .map(|backup| backup.id.time())
            .filter(|oldest| *oldest > time)
        {
            let text = format!(
                "cluster {} has no backup at or before {time}: its oldest is from {oldest}",
                self.name()
            );
            return Err(Error::usage(text).hint("`kbo list` shows all backups"));
        }
        // An unreadable snapshot is listed by the time of its file, and its backup may be older.
        listed.retain(|backup| backup.id.time() <= time || backup.manifest.is_err() && backup.health.is_uncertain());
        let found = chosen(&listed, &Selector::Latest(0), &identity, wanted);
        let mut backup = found.map_err(|error| error.of(format!("at {time}")))?;
        backup.is_latest = false;
        let manifest = self
            .own(&listed)
            .flat_map(|one| &one.manifest)
            .find(|its| its.id == backup.id);
        if let Some(end) = manifest.and_then(last_write).filter(|end| *end > time) {
            backup.about = format!(
                "{}, UNDER WAY AT {time}: it may have records up to {end:.3}",
                backup.about
            );
        }
        Ok(backup)
    }
}

/// A time after which nothing in a backup was written.
fn last_write(manifest: &Manifest) -> Option<Timestamp> {
    let barrier = manifest.consistency.fence().map(|proof| proof.barrier);
    barrier.or(manifest.window.map(|window| window.to))
}

fn chosen(listed: &[Listed], selector: &Selector, identity: &Identity, wanted: Wanted<'_>) -> Result<Backup, Error> {
    let selected = select(listed, selector, identity, wanted);
    if let (Err(SelectError::Unknown(id)), Some(why)) = (&selected, unidentified(listed)) {
        let text = format!("there is no backup {id} that can be read: {why}");
        return Err(Error::new(Outcome::Damaged, text));
    }
    let selected = selected.map_err(|error| unfound(&error, wanted))?;
    let (backup, manifest) = (selected.backup, selected.manifest);
    let name = backup.name().map(|name| format!(", named {name}"));
    let damage = backup.damage().map(|why| format!(", DAMAGED: {why}"));
    Ok(Backup {
        id: backup.id.clone(),
        name: backup.name().cloned(),
        kind: backup.kind,
        about: about(manifest) + &name.unwrap_or_default() + &damage.unwrap_or_default(),
        stored_bytes: manifest.stored_bytes(),
        passed_over: selected.passed_over,
        is_latest: matches!(selector, Selector::Latest(_)),
    })
}

fn unfound(error: &SelectError, wanted: Wanted<'_>) -> Error {
    let outcome = match error.is_of_damage() {
        true => Outcome::Damaged,
        false => Outcome::Usage,
    };
    let hint = match (error, wanted) {
        (SelectError::None { .. } | SelectError::NoneGood { .. }, Wanted::Whole) => {
            "`kbo list` shows all backups; --only config accepts a backup of configuration alone"
        }
        _ => "`kbo list` shows all backups",
    };
    Error::new(outcome, error.to_string()).hint(hint)
}

/// Why a backup cannot be read of which not even the id is known, if there is one.
fn unidentified<'a>(listed: impl IntoIterator<Item = &'a Listed>) -> Option<&'a String> {
    let mut unread = listed.into_iter().filter(|backup| backup.health.is_uncertain());
    unread.find_map(|backup| backup.manifest.as_ref().err().map(|why| &why.0))
}

/// A pin as of now, by the current user, for `StoreSession::pin`. An empty reason counts
/// as none.
///
/// # Errors
/// Fails if the reason has more than one line or more than 1000 bytes.
pub fn new_pin(reason: &str) -> Result<Pin, Error> {
    const LONGEST: usize = 1000;
    let reason = reason.trim();
    if reason.chars().any(char::is_control) || reason.len() > LONGEST {
        return Err(Error::usage(format!(
            "a reason must be one line of at most {LONGEST} bytes"
        )));
    }
    Ok(Pin {
        reason: (!reason.is_empty()).then(|| reason.to_owned()),
        since: Timestamp::now(),
        by: user(),
        name: None,
    })
}

/// The largest difference expected between two healthy clocks.
const CLOCKS_DIFFER: SignedDuration = SignedDuration::from_mins(2);

/// Describes a backup in one line.
fn about(manifest: &Manifest) -> String {
    let (kind, id, created, now) = (manifest.kind, &manifest.id, manifest.created, Timestamp::now());
    let (cluster, age, nodes) = (
        &manifest.cluster,
        ago(created, now),
        counted(manifest.nodes.len(), "node"),
    );
    let mut line = format!("{kind} backup {id} of {cluster}, {age} ({created}), {nodes}");
    for companion in &manifest.companions {
        line += &format!(" and {}", companion.name);
    }
    if manifest.consistency.fence().is_some() {
        line += ", of one instant of the running cluster";
    }
    if manifest.is_unclean() {
        line += ", NOT STOPPED CLEANLY";
    }
    if !manifest.source_damage().is_empty() {
        line += ", OF DAMAGED DATA";
    }
    if created.duration_since(now) > CLOCKS_DIFFER {
        line += ", DATED IN THE FUTURE: a clock was or is wrong, and another backup may be newer (see `kbo list`)";
    }
    line
}

/// A restore to be planned. By default it covers everything in the backup.
///
/// ```no_run
/// # async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
/// use kbo::prelude::*;
///
/// let backup = cluster.find("latest", Wanted::Whole).await?;
/// let restore = Restore::of(backup).only(&[Dataset::Data]).previous(Previous::Keep);
/// println!("{}", cluster.plan_restore(restore).await?);
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
pub struct Restore {
    pub(crate) backup: Backup,
    pub(crate) datasets: Vec<Dataset>,
    pub(crate) other_cluster: bool,
    pub(crate) previous: Previous,
    pub(crate) topics: Option<Vec<String>>,
    pub(crate) until: Option<Until>,
    pub(crate) groups: bool,
    pub(crate) lets_expire: bool,
    pub(crate) replaces_config: bool,
    pub(crate) kafka_only: bool,
    pub(crate) is_reset: bool,
    pub(crate) wait: Duration,
}

impl Restore {
    /// Restores the whole backup. Replaced data are kept until every node has been ready.
    pub fn of(backup: Backup) -> Self {
        Self {
            datasets: backup.kind.datasets().to_vec(),
            backup,
            other_cluster: false,
            previous: Previous::UntilReady,
            topics: None,
            until: None,
            groups: false,
            lets_expire: false,
            replaces_config: false,
            kafka_only: false,
            is_reset: false,
            wait: Duration::ZERO,
        }
    }

    /// Whether it is a reset, the restore for test suites. Nodes do not hash the segments again that kbo has verified there before. It
    /// is refused if a node is down, and ends with [`Outcome::Attention`] unless Kafka is proven to serve the backup.
    #[must_use]
    pub fn reset(mut self, is_reset: bool) -> Self {
        self.is_reset = is_reset;
        self
    }

    /// How long [`Cluster::restore_with`] waits for another run to release the lock.
    #[must_use]
    pub fn wait(mut self, limit: Duration) -> Self {
        self.wait = limit;
        self
    }

    /// Restricts the restore to these datasets. An empty list means all.
    #[must_use]
    pub fn only(mut self, datasets: &[Dataset]) -> Self {
        if !datasets.is_empty() {
            self.datasets = datasets.to_vec();
        }
        self
    }

    /// Restores only these topics, exactly, into the running cluster. Everything else stays as it is. Only the brokers
    /// that hold them are restarted. Of the other options, only [`Self::until`], [`Self::groups`] and [`Self::let_expire`] apply.
    #[must_use]
    pub fn topics(mut self, topics: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.topics = Some(topics.into_iter().map(Into::into).collect());
        self
    }

    /// Leaves out the tail of each partition of [`Self::topics`], from this time or offset on.
    #[must_use]
    pub fn until(mut self, until: impl Into<Until>) -> Self {
        self.until = Some(until.into());
        self
    }

    /// Whether groups get the backup's offsets in [`Self::topics`] even where their own are still valid. Those of a topic that was deleted
    /// get them in any case.
    #[must_use]
    pub fn groups(mut self, are_restored: bool) -> Self {
        self.groups = are_restored;
        self
    }

    /// Whether Kafka may delete the records and offsets that have expired since the backup. By default their retention is extended by its
    /// age.
    #[must_use]
    pub fn let_expire(mut self, lets_expire: bool) -> Self {
        self.lets_expire = lets_expire;
        self
    }

    /// Whether configuration directories that are not empty are replaced in spite of `restore.keep_config`.
    #[must_use]
    pub fn replace_config(mut self, is_replaced: bool) -> Self {
        self.replaces_config = is_replaced;
        self
    }

    /// Whether companions keep their present data, which then no longer match Kafka's. They still stop and start.
    #[must_use]
    pub fn kafka_only(mut self, is_only: bool) -> Self {
        self.kafka_only = is_only;
        self
    }

    /// Whether a backup with another cluster id is accepted. The store uses that id after the restore.
    #[must_use]
    pub fn other_cluster(mut self, is_accepted: bool) -> Self {
        self.other_cluster = is_accepted;
        self
    }

    /// What happens to the replaced data.
    #[must_use]
    pub fn previous(mut self, previous: Previous) -> Self {
        self.previous = previous;
        self
    }
}

impl From<Backup> for Restore {
    fn from(backup: Backup) -> Self {
        Self::of(backup)
    }
}
