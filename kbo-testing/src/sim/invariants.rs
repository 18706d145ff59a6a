//! The conditions that must hold after every act and at the end.

use std::collections::{BTreeMap, BTreeSet};

use kbo_core::ids::{BackupId, NodeName};
use kbo_core::inventory::Dataset;
use kbo_core::manifest::BackupKind;
use kbo_core::run::machine::Operation;
use kbo_core::run::report::Outcome;

use super::centre::Ended;
use super::deploying::{self, Stores};
use super::scenario::{Act, Job};
use super::stage::Stage;
use crate::{FakeCluster, Files, MemoryStore, containers, packing};

/// What kbo says of a container that somebody else may have stopped.
const STARTS_ANYWAY: &str = "starts it anyway";

/// The files of every node.
pub(super) type Content = BTreeMap<(NodeName, Dataset), Vec<Files>>;

/// The state of the cluster before an act.
pub(super) struct Before {
    content: Content,
    /// The data that `kbo previous restore` would restore.
    kept: Option<Content>,
    visible: BTreeMap<BackupId, Worth>,
    /// Backups in the store of the second centre.
    beside: Vec<BackupId>,
    key_stores: Stores,
    /// Whether the remains of an earlier act still have to be recovered.
    pub(super) is_dirty: bool,
}

/// The permitted states of the cluster, derived from the previous events.
pub(super) struct Expected {
    /// The possible contents of the data. There are several while it is unknown whether a restore passed its point of
    /// no return.
    plausible: Vec<Content>,
    /// Whether each node should be up; `None` if this is unclear.
    wanted: BTreeMap<NodeName, Option<bool>>,
    /// The expected content of each backup.
    backups: BTreeMap<BackupId, Content>,
    pinned: BTreeSet<BackupId>,
    is_dirty: bool,
    /// Whether the remains of a second centre still have to be recovered; `None` if there never was one.
    beside: Option<bool>,
}

/// What a backup is good for: its kind, and whether its nodes had stopped cleanly or were frozen.
type Worth = (BackupKind, bool);

fn worths(store: &MemoryStore) -> BTreeMap<BackupId, Worth> {
    let worth = |id: BackupId| {
        let manifest = store.manifest_of(&id)?;
        Some((id, (manifest.kind, !manifest.is_unclean())))
    };
    store.visible().into_iter().filter_map(worth).collect()
}

/// Checks that each deleted backup has a successor of its kind: a better one, or a newer one that is as good.
fn are_succeeded(before: &BTreeMap<BackupId, Worth>, store: &MemoryStore) -> Result<(), String> {
    let visible = store.visible();
    for (gone, (kind, was_good)) in before.iter().filter(|(id, _)| !visible.contains(id)) {
        let succeeds = |(id, (its, is_good)): (&BackupId, &Worth)| its == kind && (is_good, id) > (was_good, gone);
        if !worths(store).iter().any(succeeds) {
            return Err(format!("{gone} is gone, and was the last good backup of its kind"));
        }
    }
    Ok(())
}

fn up(stage: &Stage) -> BTreeMap<NodeName, bool> {
    let states = stage.cluster.states();
    states.into_iter().map(|(name, state)| (name, state.is_up())).collect()
}

fn names(text: &str, node: &NodeName) -> bool {
    text.split(|c: char| !c.is_alphanumeric())
        .any(|word| word == node.as_str())
}

/// The cluster after a return to the newest data that are kept; `None` if some node has none.
fn kept(stage: &Stage) -> Option<Content> {
    let mut content = stage.cluster.content();
    let world = stage.cluster.world();
    let run = world.nodes.values().flat_map(|node| node.previous.keys()).max()?;
    // A format replaces nothing of a companion.
    let nodes = world.nodes.iter();
    for (name, node) in nodes.filter(|(_, node)| node.is_kafka() || node.previous.contains_key(run)) {
        let images = node.previous.get(run)?.images.iter();
        for (dataset, images) in images.filter(|(dataset, _)| node.paths.contains_key(dataset)) {
            let files = images
                .iter()
                .map(|image| image.as_ref().map(|image| image.files.clone()).unwrap_or_default());
            content.insert((name.clone(), *dataset), files.collect());
        }
    }
    Some(content)
}

/// The cluster after formatting all log dirs.
fn formatted(stage: &Stage) -> Content {
    let mut content = stage.cluster.content();
    let world = stage.cluster.world();
    for (name, node) in world.nodes.iter().filter(|(_, node)| node.is_kafka()) {
        let fresh = containers::formatted(node, &FakeCluster::cluster_id());
        if let Some(dirs) = content.get_mut(&(name.clone(), Dataset::Data)) {
            dirs.fill(fresh);
        }
    }
    content
}

/// If a journal does not show who stopped a container, kbo starts it and reports this. Such violations are accepted, and so
/// are the starts with which a restore brings a quorum back, and those that do not wait for a node which kbo reports as left down.
fn forgive_what_is_told(stage: &Stage, told: &[String]) {
    let is_told = |violation: &String| {
        let name = violation.strip_suffix(" was started, which kbo had not stopped");
        name.is_some_and(|name| {
            stage.screen.revived().iter().any(|node| node.as_str() == name)
                || told
                    .iter()
                    .any(|text| text.contains(name) && text.contains(STARTS_ANYWAY))
        })
    };
    let is_left_down = |violation: &String| {
        let awaited = violation.split_once(" was started without waiting for ");
        let stays_down = |name| {
            told.iter()
                .any(|text| text.ends_with(&format!("it stays down; `kbo start {name}` starts it")))
        };
        awaited.is_some_and(|(_, name)| stays_down(name))
    };
    let violations = &mut stage.cluster.world().violations;
    violations.retain(|violation| !is_told(violation) && !is_left_down(violation));
}

/// Checks that a backup contains exactly this content.
pub(super) fn is_whole(store: &MemoryStore, id: &BackupId, content: &Content) -> Result<(), String> {
    let Some(manifest) = store.manifest_of(id) else {
        return Err(format!("{id} has no manifest"));
    };
    let mut due = (content.keys()).filter(|key| manifest.kind.datasets().contains(&key.1) && !content[key].is_empty());
    if let Some((node, dataset)) = due.find(|(node, dataset)| manifest.archive(node, *dataset).is_none()) {
        return Err(format!("{id} lacks the {dataset} of {node}"));
    }
    for archive in &manifest.archives {
        let bytes = store.archive_of(id, &archive.name);
        let Some(bytes) = bytes.filter(|bytes| packing::sha256(bytes) == archive.sha256) else {
            return Err(format!("{id}: {} is not whole", archive.name));
        };
        let held = packing::unpack(&bytes, &archive.dirs);
        let held = held.map_err(|error| format!("{id}: {}: {error}", archive.name))?;
        let held: Vec<Files> = held.into_iter().map(|image| image.files).collect();
        if held != content[&(archive.node.clone(), archive.dataset)] {
            return Err(format!("{id}: {} differs from the node's files", archive.name));
        }
    }
    Ok(())
}

impl Expected {
    pub(super) fn of(stage: &Stage) -> Self {
        Self {
            plausible: vec![stage.cluster.content()],
            wanted: up(stage).into_iter().map(|(name, up)| (name, Some(up))).collect(),
            backups: BTreeMap::new(),
            pinned: BTreeSet::new(),
            is_dirty: false,
            beside: None,
        }
    }

    /// Simulates producers, if the cluster is available.
    pub(super) fn produce(&mut self, stage: &Stage, number: usize) {
        if !self.is_dirty && up(stage).values().all(|up| *up) {
            stage.cluster.write_records(&format!("later{number}"));
            self.plausible = vec![stage.cluster.content()];
        }
    }

    pub(super) fn before(&mut self, stage: &Stage) -> Before {
        // An engine may have come back since the last act, and have started its containers.
        for name in stage.meddled().into_keys() {
            self.wanted.insert(name, None);
        }
        if !self.is_dirty {
            stage.as_found();
        } else if self.beside.is_none() && stage.store.open_runs().is_empty() && stage.leftovers().is_empty() {
            // The failed act has left nothing to recover, so a node that is down is not the next run's to start.
            stage.cluster.with_all(|node| node.stopped_by_kbo = false);
        }
        stage.forget_meddlers();
        Before {
            content: stage.cluster.content(),
            kept: kept(stage),
            visible: worths(&stage.store),
            beside: stage.beside.visible(),
            key_stores: deploying::stores(stage),
            is_dirty: self.is_dirty,
        }
    }

    /// Checks the result of an act. `ended` is `None` if the centre died.
    pub(super) fn after(
        &mut self,
        stage: &Stage,
        job: Job,
        before: &Before,
        ended: Option<&Ended>,
    ) -> Result<(), String> {
        let told = ended.map_or_else(|| stage.screen.lines(), |ended| ended.attention.clone());
        forgive_what_is_told(stage, &told);
        self.no_violation(stage)?;
        self.backups(stage, job, before, ended)?;
        deploying::judge(job == Job::Deploy, &before.key_stores, &deploying::stores(stage), ended)?;
        let source = ended.and_then(|ended| ended.source.as_ref());
        let target = match job {
            Job::Restore { .. } => source.map(|manifest| self.backups[&manifest.id].clone()),
            Job::Format => Some(formatted(stage)),
            Job::GoBack if !before.is_dirty => before.kept.clone(),
            _ => None,
        };
        if job == Job::GoBack {
            self.plausible.extend(before.kept.clone());
        }
        let outcome = ended.map(|ended| ended.outcome);
        self.wants(stage, job, outcome);
        let is_done = outcome.is_some_and(Outcome::is_done);
        let is_dead = matches!(outcome, None | Some(Outcome::NeedsPerson));
        let is_over = !is_dead && (is_done || !before.is_dirty);
        let now = stage.cluster.content();
        match (is_over, target) {
            (true, Some(target)) if is_done => {
                if now != target {
                    return Err(format!("{job:?} succeeded, but the data differ from the backup"));
                }
                self.keeps(stage, job, ended)?;
                self.plausible = vec![target];
            }
            (true, _) if !before.is_dirty => {
                if now != before.content {
                    return Err(format!("{job:?} ended {outcome:?}, but the data have changed"));
                }
                self.plausible = vec![now];
            }
            (true, _) => {
                if !self.plausible.contains(&now) {
                    return Err(format!(
                        "{job:?} ended {outcome:?}, but the data are neither the old nor the new ones"
                    ));
                }
                self.plausible = vec![now];
            }
            (false, target) => {
                // A dead centre may have selected a backup that nobody else knows.
                self.plausible.extend(target);
                if matches!(job, Job::Restore { .. }) {
                    self.plausible.extend(self.backups.values().cloned());
                }
            }
        }
        self.is_dirty = !is_over || self.beside == Some(true);
        self.excuse_reported(&told);
        if is_over {
            self.up_as_wanted(stage, &format!("{job:?} ended {outcome:?}"))?;
        }
        Ok(())
    }

    /// Checks that a restore has kept the replaced data if this was requested.
    fn keeps(&self, stage: &Stage, job: Job, ended: Option<&Ended>) -> Result<(), String> {
        let Some(run) = ended.and_then(|ended| Some(&ended.report.as_ref()?.run)) else {
            return Ok(());
        };
        let world = stage.cluster.world();
        let without = world
            .nodes
            .iter()
            .find(|(_, node)| node.has_data() && !node.previous.contains_key(run) && !node.is_swapped(run));
        match (job, without) {
            (Job::Restore { keep: true }, Some((name, _))) => Err(format!("{name} has not kept the replaced data")),
            _ => Ok(()),
        }
    }

    /// Updates the expected state of the nodes after an act.
    fn wants(&mut self, stage: &Stage, job: Job, outcome: Option<Outcome>) {
        let wanted = match (job, outcome) {
            (Job::Power(Operation::Stop) | Job::Remove, Some(Outcome::Done | Outcome::Attention)) => Some(Some(false)),
            (Job::Power(Operation::Start) | Job::Create { .. }, Some(Outcome::Done | Outcome::Attention)) => {
                Some(Some(true))
            }
            (
                Job::Power(Operation::Stop | Operation::Start) | Job::Remove | Job::Create { .. },
                None | Some(Outcome::NeedsPerson),
            ) => Some(None),
            // Removed containers do not come back.
            (Job::Remove, Some(Outcome::Failed | Outcome::Interrupted)) => Some(None),
            _ => None,
        };
        // kbo neither creates nor removes companions.
        let is_concerned =
            |name: &NodeName| matches!(job, Job::Power(_)) || stage.cluster.cluster().node(name).is_some();
        let concerned = self.wanted.iter_mut().filter(|(name, _)| is_concerned(name));
        if let Some(wanted) = wanted {
            concerned.for_each(|(_, node)| *node = wanted);
        } else if job.starts_what_is_down() {
            // Nodes that came up before the failure may stay up.
            concerned.for_each(|(_, node)| *node = node.filter(|up| *up));
        }
        for name in stage.screen.revived() {
            let known = outcome.filter(|outcome| *outcome != Outcome::NeedsPerson);
            self.wanted.insert(name, known.map(Outcome::is_done));
        }
        if self.beside == Some(true) {
            // As after a run of the first centre, nodes that are down stay down until somebody recovers.
            self.wanted.values_mut().for_each(|wanted| *wanted = None);
        }
        for name in stage.meddled().into_keys() {
            self.wanted.insert(name, None);
        }
    }

    /// Accepts any state for nodes that were reported to a person.
    fn excuse_reported(&mut self, attention: &[String]) {
        // Such a line promises a start, so it does not excuse a node that stays down.
        let reported = || attention.iter().filter(|text| !text.contains(STARTS_ANYWAY));
        for (name, wanted) in &mut self.wanted {
            if reported().any(|text| names(text, name)) {
                *wanted = None;
            }
        }
    }

    /// Checks that a command that calls for a person has named every node that is down and should be up.
    pub(super) fn down_are_named(&self, stage: &Stage, job: Job, ended: &Ended) -> Result<(), String> {
        let is_missed = |name: &NodeName| self.wanted[name] == Some(true) && !names(&ended.not_back, name);
        match up(stage).into_iter().find(|(name, up)| !up && is_missed(name)) {
            Some((name, _)) if ended.outcome == Outcome::NeedsPerson => {
                Err(format!("{job:?} needs a person, and does not say that {name} is down"))
            }
            _ => Ok(()),
        }
    }

    /// Checks that every node is up or down as expected, and that no companion has run through an exchange of Kafka's data.
    pub(super) fn up_as_wanted(&self, stage: &Stage, when: &str) -> Result<(), String> {
        if let Some(name) = stage.cluster.stale().iter().find(|name| self.wanted[name].is_some()) {
            return Err(format!("{when}, and {name} holds a state that Kafka no longer has"));
        }
        let now = up(stage);
        let unlike = self
            .wanted
            .iter()
            .find(|(name, wanted)| wanted.is_some_and(|up| now[*name] != up));
        match unlike {
            Some((name, wanted)) => Err(format!("{when}, and {name} is up: {}, wanted {wanted:?}", now[name])),
            None => Ok(()),
        }
    }

    fn no_violation(&self, stage: &Stage) -> Result<(), String> {
        stage.cluster.check_frozen();
        match stage.cluster.violations().first() {
            Some(violation) => Err(violation.clone()),
            None => Ok(()),
        }
    }

    /// Checks that a successful backup exists, and that every backup contains the state of the cluster.
    fn backups(&mut self, stage: &Stage, job: Job, before: &Before, ended: Option<&Ended>) -> Result<(), String> {
        let visible: BTreeSet<BackupId> = stage.store.visible().into_iter().collect();
        let new: Vec<&BackupId> = visible.iter().filter(|id| !before.visible.contains_key(id)).collect();
        let is_done = ended.is_some_and(|ended| ended.outcome.is_done());
        if let (Job::Backup(BackupKind::Cluster), [id]) = (job, new.as_slice())
            && stage.is_voided()
        {
            return Err(format!(
                "{id} exists, although a node was started before its snapshots were taken"
            ));
        }
        match (job, new.as_slice()) {
            (Job::Backup(_), [id]) => {
                let content = match before.is_dirty {
                    // The remains of an earlier run were undone first.
                    true => stage.cluster.content(),
                    false => before.content.clone(),
                };
                self.backups.insert((*id).clone(), content);
            }
            (Job::Backup(_), []) if !is_done => {}
            (Job::Backup(_), _) => return Err(format!("{job:?} ended {ended:?} with the new backups {new:?}")),
            (_, []) => {}
            (_, _) => return Err(format!("{job:?} has created the backups {new:?}")),
        }
        are_succeeded(&before.visible, &stage.store)?;
        if let (Job::Pin, true, Some(pinned)) = (job, is_done, ended.and_then(|ended| ended.source.as_ref())) {
            self.pinned.insert(pinned.id.clone());
        }
        if let Some(gone) = self.pinned.iter().find(|id| !visible.contains(id)) {
            return Err(format!("{gone} was pinned, but is gone"));
        }
        // The other backups were checked when they were new, and are checked again at the end.
        new.iter()
            .try_for_each(|id| is_whole(&stage.store, id, &self.backups[*id]))
    }

    /// Checks the run of the second centre, which changes no data. In the worst case, it leaves nodes down and reports
    /// them.
    ///
    /// # Errors
    /// Describes the violation.
    pub(super) fn beside(
        &mut self,
        stage: &Stage,
        act: &Act,
        before: &Before,
        ended: Option<&Ended>,
    ) -> Result<(), String> {
        let (Some(beside), Some(ended)) = (&act.beside, ended) else {
            return Ok(());
        };
        let visible = stage.beside.visible();
        let new: Vec<&BackupId> = visible.iter().filter(|id| !before.beside.contains(id)).collect();
        let is_due = ended.outcome.is_done() && matches!(beside.job, Job::Backup(_));
        // Proven snapshots are committed even if the cluster does not come back.
        let is_rescued =
            ended.outcome == Outcome::NeedsPerson && matches!(beside.job, Job::Backup(_)) && new.len() == 1;
        if new.len() != usize::from(is_due || is_rescued) {
            return Err(format!(
                "second centre: {:?} ended {ended:?} with the new backups {new:?}",
                beside.job
            ));
        }
        // The backup was made either before the first centre's run changed anything, or afterwards.
        let mut plausible = vec![before.content.clone(), stage.cluster.content()];
        plausible.extend(self.plausible.clone());
        for id in new {
            let is_one = |content| is_whole(&stage.beside, id, content);
            if let Some(Err(error)) = plausible.iter().map(is_one).min_by_key(Result::is_err) {
                return Err(format!("second centre: {error}"));
            }
        }
        let was_left = self.beside == Some(true);
        self.beside = Some(match ended.outcome {
            Outcome::NeedsPerson => true,
            outcome => was_left && !outcome.is_done(),
        });
        forgive_what_is_told(stage, &ended.attention);
        self.excuse_reported(&ended.attention);
        Ok(())
    }

    /// Whether there has ever been a second centre.
    pub(super) fn knows_another_centre(&self) -> bool {
        self.beside.is_some()
    }

    /// Updates the expectations after an undisturbed recovery by the second centre.
    pub(super) fn recovered_beside(
        &mut self,
        stage: &Stage,
        ended: Option<&Ended>,
        needs_repair: bool,
    ) -> Result<(), String> {
        match ended {
            // Only the first centre has the backup from which a truncated segment is repaired.
            Some(ended)
                if ended.outcome.is_done()
                    || ended.outcome == Outcome::NeedsPerson
                    || needs_repair && ended.outcome == Outcome::Failed =>
            {
                forgive_what_is_told(stage, &ended.attention);
                self.excuse_reported(&ended.attention);
                self.beside = Some(false);
                Ok(())
            }
            other => Err(format!(
                "without any faults, kbo recover of the second centre ends with {other:?}"
            )),
        }
    }

    /// Checks the state after an undisturbed recovery.
    pub(super) fn recovered(&mut self, stage: &Stage, told: &[String]) -> Result<(), String> {
        forgive_what_is_told(stage, told);
        self.excuse_reported(told);
        for name in stage.meddled().into_keys() {
            self.wanted.insert(name, None);
        }
        self.no_violation(stage)?;
        let now = stage.cluster.content();
        if !self.plausible.contains(&now) {
            return Err("after the recovery, the data are neither the old nor the new ones".to_owned());
        }
        self.plausible = vec![now];
        self.is_dirty = false;
        self.up_as_wanted(stage, "kbo has recovered")
    }

    /// Checks that a successful recovery has left no work folder and no unfinished backup.
    pub(super) fn swept(&self, stage: &Stage) -> Result<(), String> {
        let unfinished = stage
            .store
            .unfinished()
            .into_iter()
            .map(|id| format!("the unfinished backup {id}"));
        match stage.cluster.leftovers().into_iter().chain(unfinished).next() {
            Some(left) => Err(format!("left after a recovery: {left}")),
            None => Ok(()),
        }
    }

    /// An operator has had all nodes started.
    pub(super) fn started(&mut self) {
        self.wanted.values_mut().for_each(|wanted| *wanted = Some(true));
    }

    pub(super) fn at_the_end(&self, stage: &Stage) -> Result<(), String> {
        for id in stage.store.visible() {
            is_whole(&stage.store, &id, &self.backups[&id])?;
        }
        if let Some(left) = stage.leftovers().first() {
            return Err(format!("left at the end: {left}"));
        }
        if let Some(run) = stage.store.open_runs().iter().chain(&stage.beside.open_runs()).next() {
            return Err(format!("the journal of {run} is open at the end"));
        }
        match stage.store.unfinished().first() {
            Some(id) => Err(format!("{id} is unfinished at the end")),
            None => Ok(()),
        }
    }
}
