//! Prepares runs: facts, findings and plan. Changes nothing.

use std::collections::BTreeSet;

use super::gather::{Journals, Look};
use super::kept::stays;
use super::{BackupRequest, Facts, Orchestrator, Prepared, RestoreRequest};
use crate::belonging::Identity;
use crate::container::compose_up;
use crate::ids::{BackupId, NodeName, RunId};
use crate::inventory::{Dataset, Node, Role};
use crate::machine::{Operation, Phase};
use crate::manifest::{ArchiveRecord, BackupKind, Manifest, pair};
use crate::plan::{Leftovers, Mode, Overlap, Plan, Step};
use crate::ports::monitor::MonitorEvent;
use crate::ports::node::{DirFacts, LinkProbe};
use crate::ports::store::{Listed, Place};
use crate::preflight::{COPY_RATE, Finding, Purpose, Topics, in_tmpfs_volumes, kept_by_another, refuses};
use crate::retention::{Candidate, Condition};
use crate::rotation::{PlannedRotation, RotationRequest};
use crate::text::some_of;

impl Orchestrator {
    /// Completes the plan from the facts: groups, leftovers of earlier runs, and the rotation at the end.
    pub(super) fn prepared(&self, mut plan: Plan, look: Look) -> Prepared {
        let Look {
            facts,
            mut findings,
            journals,
            backups,
        } = look;
        plan.overlapping(&self.overlap(&facts), &self.cluster, &facts.prior);
        if plan.overlaps_starts() {
            findings.extend(unclean_elections(&facts));
        }
        findings.extend(does_nothing(&plan).filter(|_| !refuses(&findings)));
        findings.sort_by_key(|finding| std::cmp::Reverse(finding.severity));
        if plan.operation == Operation::ColdBackup {
            plan.fenced.clone_from(&facts.degraded.fenced);
        }
        plan.leftovers = leftovers(&plan, &facts, &journals);
        plan.discards = self.discarded_by(&plan, &facts);
        if plan.operation.makes_backup() && self.settings.retention.is_some() {
            plan.rotation = self.rotation_after(&plan, &facts, backups.as_ref(), &journals);
            if plan.rotation.is_none() {
                let text = "no backup is deleted after this one: the store could not tell which have expired";
                plan.notes.push(text.to_owned());
            }
        }
        Prepared { plan, findings, facts }
    }

    /// What the rotation at the end of a backup would delete now; `None` if the store could not be read.
    fn rotation_after(
        &self,
        plan: &Plan,
        facts: &Facts,
        backups: Option<&(Vec<Listed>, Identity)>,
        journals: &Journals,
    ) -> Option<PlannedRotation> {
        let policies = self.settings.retention.as_ref()?;
        let (id, kind) = plan.backup.clone()?;
        let ((listed, identity), used) = (backups?, journals.backups.as_ref()?);
        let request = RotationRequest {
            of_this_run: Some(id.clone()),
            spared: facts.spared.clone(),
            ..RotationRequest::default()
        };
        let mut candidates = self.candidates(listed, identity.clone(), used, &request);
        candidates.push(Candidate {
            created: Some(id.time()),
            id,
            kind,
            pinned: false,
            condition: Condition::Good,
            in_use: false,
            place: match self.settings.has_repository {
                true => Place::Repository { added: None },
                false => Place::Store,
            },
            undeletable: false,
            unreadable: false,
        });
        Some(self.judged(policies, &candidates, identity, &request).into())
    }

    /// Groups need the racks of the nodes: from kbo.toml, else from `broker.rack`.
    fn overlap(&self, facts: &Facts) -> Overlap {
        let mut overlap = self.settings.overlap.clone();
        for node in self.cluster.start_order() {
            let name = &node.name;
            let facts = facts.nodes.get(name).and_then(|facts| facts.as_ref().ok());
            if overlap.racks.contains_key(name) {
                continue;
            }
            match facts.and_then(|facts| facts.kafka.as_ref()) {
                Some(Ok(setup)) => overlap
                    .racks
                    .extend(setup.rack.clone().map(|rack| (name.clone(), rack))),
                _ if node.role == Role::Controller => {}
                _ => _ = overlap.unread.insert(name.clone()),
            }
        }
        overlap
    }

    /// Findings about others that start, stop or remove the containers of the nodes in `chosen`, or of all if it is
    /// empty.
    pub(super) fn kept_by_others(&self, chosen: &[NodeName], facts: &Facts) -> Vec<Finding> {
        let is_chosen = |node: &&Node| chosen.is_empty() || chosen.contains(&node.name);
        let stopped: Vec<&Node> = self.cluster.start_order().iter().filter(is_chosen).collect();
        let kept = stopped.iter().filter_map(|node| {
            let facts = facts.nodes.get(&node.name)?.as_ref().ok()?;
            kept_by_another(&stopped, node, facts)
        });
        kept.collect()
    }

    /// Runs the preflight of a backup and plans it. No node is stopped yet.
    pub async fn prepare_backup(&self, request: BackupRequest) -> Prepared {
        self.monitor.event(MonitorEvent::Phase(Phase::Preflight));
        let datasets = request.kind.datasets().to_vec();
        let mode = (request.kind != BackupKind::Config).then_some(self.settings.mode);
        // The cluster's identity is in `meta.properties`, so data directories are examined even for a backup of
        // configuration alone.
        let looked_at = [Dataset::Config, Dataset::Data];
        let looked_at: &[Dataset] = if mode.is_some() { &datasets } else { &looked_at };
        let purpose = Purpose::Backup {
            datasets: datasets.clone(),
            mode,
        };
        let mut look = self.look(&purpose, looked_at).await;
        look.findings.extend(self.not_backed_up(&look.facts));
        let now = self.clock.now();
        let (run, id) = (RunId::at(now), BackupId::at(now));
        let mut plan = match mode {
            Some(Mode::Instant) => Plan::instant(run, id, request.kind, &self.cluster),
            Some(Mode::Cold) | None => Plan::backup(run, id, request.kind, &self.cluster, &look.facts.prior),
        };
        if mode == Some(Mode::Cold) {
            plan.notes.extend(copied_window(&look.facts));
        }
        self.prepared(plan, look)
    }

    /// Runs the preflight of a restore and plans it. No node is stopped yet.
    pub async fn prepare_restore(&self, request: RestoreRequest) -> Prepared {
        self.prepare_restore_with(request, false).await
    }

    /// The same. `replaces_config` overrides `restore.keep_config`, as a restore of the configuration alone does.
    pub async fn prepare_restore_with(&self, request: RestoreRequest, replaces_config: bool) -> Prepared {
        self.monitor.event(MonitorEvent::Phase(Phase::Preflight));
        let RestoreRequest {
            manifest,
            datasets,
            other_cluster,
            previous,
        } = request;
        let restored = |archive: &&ArchiveRecord| datasets.contains(&archive.dataset);
        let need = manifest.archives.iter().filter(restored).map(|archive| {
            let node = self.cluster.node(&archive.node);
            let names = node.map(|node| node.dir_names(archive.dataset)).unwrap_or_default();
            // A mismatch is refused elsewhere.
            let held = pair(&archive.dirs, &names).unwrap_or_default();
            let sizes = held.into_iter().map(|at| archive.dir_sizes.get(at?).copied());
            ((archive.node.clone(), archive.dataset), sizes.collect())
        });
        let need = need.collect();
        let purpose = Purpose::Restore {
            datasets: datasets.clone(),
            need,
            cluster_id: manifest.cluster_id.clone(),
            other_cluster,
            nodes: manifest.nodes.clone(),
            starts: true,
        };
        let mut look = self.look(&purpose, &[Dataset::Config, Dataset::Data]).await;
        let (mut whole, mut used, mut about) = (datasets.clone(), manifest.clone(), vec![]);
        if self.cluster.keeps_config && datasets.contains(&Dataset::Config) {
            whole.retain(|dataset| *dataset != Dataset::Config);
            about = self.choose_config(&mut used, replaces_config || whole.is_empty(), &mut look);
        }
        look.findings.splice(0..0, self.fit(&manifest, &whole));
        for record in &manifest.nodes {
            if let Some(hint) = record.container.as_ref().and_then(compose_up) {
                look.hint_if_gone(&record.name, &hint);
            }
        }
        if datasets.contains(&Dataset::Data) {
            look.findings
                .extend(self.reformats_around(&manifest, &look.facts).await);
        }
        let run = RunId::at(self.clock.now());
        let mut plan = Plan::restore(run, &used, &datasets, previous, &self.cluster, &look.facts.prior);
        plan.about = about;
        plan.notes
            .extend(previous.note(&plan).or_else(|| stays(&plan, &look.facts)));
        if let Some(note) = recovery(&manifest, &datasets) {
            plan.notes.push(note);
            look.findings.extend(self.lacking_leaders(&look.facts));
        }
        look.facts.source = Some(manifest);
        self.prepared(plan, look)
    }

    /// Prepares a start, stop or restart of the nodes in `chosen`, or of all if it is empty.
    ///
    /// `force` allows leaving brokers without a quorum.
    pub async fn prepare_power(&self, operation: Operation, chosen: &[NodeName], force: bool) -> Prepared {
        self.monitor.event(MonitorEvent::Phase(Phase::Preflight));
        let mut look = self.look(&Purpose::Power, &[]).await;
        let run = RunId::at(self.clock.now());
        let plan = Plan::power(run, operation, chosen, &self.cluster, &look.facts.prior);
        look.findings.extend(self.unknown(chosen));
        if operation != Operation::Start {
            look.findings.extend(self.kept_by_others(chosen, &look.facts));
        }
        look.accepts(self.unsafe_power(operation, chosen, &look.facts), force);
        look.accepts(self.waits_in_vain(&plan, &look.facts), force);
        self.prepared(plan, look)
    }

    /// The refusal of a plan that waits for a quorum and leaves too many controllers down for one.
    pub(super) fn waits_in_vain(&self, plan: &Plan, facts: &Facts) -> Option<Finding> {
        let has = |wanted: Step| plan.steps().any(|step| *step == wanted);
        let controllers = || {
            self.cluster
                .start_order()
                .iter()
                .filter(|node| node.role.is_controller())
        };
        let stays_down = |name: &&NodeName| {
            facts.prior.get(*name).is_some_and(|state| !state.is_up()) && !has(Step::Start { node: (*name).clone() })
        };
        let down = controllers().map(|node| &node.name).filter(stays_down);
        let down: Vec<String> = down.map(ToString::to_string).collect();
        // A dynamic quorum may have fewer voters than kbo.toml has controllers. Trying that out costs nothing unless nodes stop for it.
        let is_static = facts
            .reached()
            .any(|(_, facts)| facts.kafka.iter().flatten().any(|setup| !setup.voters.is_empty()));
        let stops = plan.steps().any(|step| matches!(step, Step::Stop { .. }));
        let may_form = down.len() * 2 < controllers().count() || facts.quorum == Some(Ok(())) || !(is_static || stops);
        (has(Step::AwaitQuorum) && !may_form).then(|| {
            Finding::refusal(format!(
                "no quorum can form without {}, which would stay down",
                some_of(&down)
            ))
            .hint("`kbo start` starts the whole cluster; --force overrides this")
        })
    }

    /// Findings if the backup lacks something that the cluster needs, or contains nodes that are not in kbo.toml.
    fn fit(&self, manifest: &Manifest, datasets: &[Dataset]) -> Vec<Finding> {
        let mut findings = vec![];
        for node in self.cluster.start_order() {
            for dataset in datasets {
                let names = node.dir_names(*dataset);
                let Some(archive) = manifest.archive(&node.name, *dataset) else {
                    if !names.is_empty() {
                        let text = format!("the backup {} holds no {dataset} of this node", manifest.id);
                        let hint = "choose a backup of this cluster, or restrict the restore with --only config|data";
                        findings.push(Finding::refusal(text).on(&node.name).hint(hint));
                    }
                    continue;
                };
                match pair(&archive.dirs, &names) {
                    Err(mismatch) => {
                        let finding = Finding::refusal(mismatch.to_string()).on(&node.name);
                        findings.push(finding.hint(mismatch.hint()));
                    }
                    Ok(held) => {
                        let dirs = node.dirs(*dataset).into_iter().zip(held);
                        findings.extend(dirs.filter(|(_, at)| at.is_none()).map(|(dir, _)| {
                            let id = &manifest.id;
                            let text = format!("the backup {id} does not contain {dir}, which stays unchanged");
                            Finding::note(text).on(&node.name)
                        }));
                    }
                }
            }
        }
        for archive in &manifest.archives {
            if self.cluster.node(&archive.node).is_none() {
                let (id, node) = (&manifest.id, &archive.node);
                let text = format!("the backup {id} holds the node {node}, which kbo.toml does not name");
                findings.push(Finding::refusal(text).hint("restore with the kbo.toml of that cluster"));
            }
        }
        let caveats = manifest.caveats.iter();
        findings.extend(caveats.map(|caveat| Finding::warning(format!("caveat of this backup: {caveat}"))));
        findings.dedup();
        findings
    }

    /// Findings about stopping controllers while brokers run, and about starting brokers without a quorum.
    pub(super) fn unsafe_power(&self, operation: Operation, chosen: &[NodeName], facts: &Facts) -> Vec<Finding> {
        let is_chosen = |name: &NodeName| chosen.is_empty() || chosen.contains(name);
        let is_up = |name: &NodeName| facts.prior.get(name).is_some_and(|state| state.is_up());
        let nodes = self.cluster.start_order();
        let mut findings = vec![];
        for node in nodes
            .iter()
            .filter(|node| operation != Operation::Start && is_chosen(&node.name))
        {
            // With a volume's own path in `data`, there is no helper container that would keep it through a restart.
            let unmounts = operation == Operation::Stop || node.data.iter().any(|dir| dir.contains("/_data"));
            if let Some(Ok(facts)) = facts.nodes.get(&node.name).filter(|_| unmounts) {
                findings.extend(in_tmpfs_volumes(node, facts, Finding::refusal));
            }
        }
        let controllers = || nodes.iter().filter(|node| node.role.is_controller());
        let brokers_stay_up = nodes
            .iter()
            .any(|node| node.role.is_broker() && is_up(&node.name) && !is_chosen(&node.name));
        if matches!(operation, Operation::Stop | Operation::Restart) && brokers_stay_up {
            let left = controllers()
                .filter(|node| is_up(&node.name) && !is_chosen(&node.name))
                .count();
            let stops_one = controllers().any(|node| is_up(&node.name) && is_chosen(&node.name));
            if stops_one && left * 2 <= controllers().count() {
                let finding = Finding::refusal("brokers would keep running without a quorum of controllers");
                findings.push(finding.hint("stop the brokers first or at the same time; --force overrides this"));
            }
        }
        if matches!(operation, Operation::Start | Operation::Restart) {
            // A restart of the whole cluster starts only nodes that were running.
            let starts = |node: &Node| {
                is_chosen(&node.name) && (operation == Operation::Start || is_up(&node.name) || !chosen.is_empty())
            };
            let up_then = controllers().filter(|node| is_up(&node.name) || starts(node)).count();
            let starts_broker = nodes.iter().any(|node| {
                let begins = operation == Operation::Restart || !is_up(&node.name);
                node.role.is_broker() && starts(node) && begins
            });
            if starts_broker && up_then * 2 <= controllers().count() {
                let finding = Finding::refusal("the brokers would start without a quorum of controllers");
                findings.push(finding.hint("start the controllers first or at the same time; --force overrides this"));
            }
        }
        findings
    }
}

/// If brokers start at the same time and unclean elections are enabled, one that lacks the last records may become
/// leader.
fn unclean_elections(facts: &Facts) -> Option<Finding> {
    let setups = facts.nodes.iter().filter_map(|(name, facts)| {
        let setup = facts.as_ref().ok()?.kafka.as_ref()?.as_ref().ok()?;
        setup.unclean_elections.then(|| name.to_string())
    });
    let nodes: Vec<String> = setups.collect();
    let topics = Topics::of(&facts.nodes).with(|setup| setup.unclean_elections);
    let place = match (nodes.is_empty(), topics.is_empty()) {
        (false, _) => format!("at {}", some_of(&nodes)),
        (true, false) => format!("for {}", some_of(&topics)),
        (true, true) => return None,
    };
    let text = format!(
        "unclean.leader.election.enable is on {place}: if brokers start at once, one that lacks the last records may become leader"
    );
    Some(Finding::warning(text).hint("--parallel 1 starts them in the order that keeps those records"))
}

impl Orchestrator {
    /// After restoring an instant backup, only the broker that last led a partition can lead it. So all brokers have to
    /// start.
    fn lacking_leaders(&self, facts: &Facts) -> Vec<Finding> {
        let brokers = || self.cluster.start_order().iter().filter(|node| node.role.is_broker());
        let is_up = |name: &NodeName| facts.prior.get(name).is_some_and(|state| state.is_up());
        if !brokers().any(|node| is_up(&node.name)) {
            return vec![];
        }
        let down = brokers().filter(|node| !is_up(&node.name)).map(|node| {
            let text =
                "it is down and would stay down: partitions of an instant backup that it led last would have no leader";
            let name = &node.name;
            let hint = format!("kbo start {name}, or kbo stop before the restore and kbo start after it");
            Finding::refusal(text).on(name).hint(hint)
        });
        down.collect()
    }
}

/// A note about the first start on the data of an instant backup.
fn recovery(manifest: &Manifest, datasets: &[Dataset]) -> Option<String> {
    let is_instant = manifest.consistency.fence().is_some() && datasets.contains(&Dataset::Data);
    is_instant.then(|| {
        "this is an instant backup: each broker first recovers its last segments, as after a crash, and registers when its old session has \
         ended (about 10 s). DUPLICATE_BROKER_REGISTRATION and UNCLEAN elections in its log are expected"
            .to_owned()
    })
}

/// Additional downtime if files have to be copied because they cannot be hardlinked. Nodes copy at the same time, so
/// the slowest counts.
fn copied_window(facts: &Facts) -> Option<String> {
    let copied = |dirs: &[DirFacts]| -> u64 {
        let copied = dirs.iter().filter(|dir| matches!(dir.link, LinkProbe::Fails(_)));
        copied.map(|dir| dir.bytes).sum()
    };
    let by_node = facts
        .nodes
        .iter()
        .filter_map(|(name, facts)| Some((name, copied(&facts.as_ref().ok()?.dirs))));
    let (names, bytes): (Vec<String>, Vec<u64>) = by_node
        .filter(|(_, bytes)| *bytes > 0)
        .map(|(name, bytes)| (name.to_string(), bytes))
        .unzip();
    let most = bytes.into_iter().max()?;
    Some(format!(
        "snapshots on {} are copied instead of linked: the cluster is down about {} s longer",
        some_of(&names),
        most.div_ceil(COPY_RATE)
    ))
}

/// A backup, or a restore, of nothing.
fn does_nothing(plan: &Plan) -> Option<Finding> {
    let moves_data = |step: &Step| matches!(step, Step::Archive { .. } | Step::Stage { .. } | Step::Swap { .. });
    let is_to = plan.operation.makes_backup() || plan.operation == Operation::Restore;
    (is_to && !plan.steps().any(moves_data)).then(|| {
        Finding::refusal("kbo.toml has no directory for this on any node: there is nothing to do")
            .hint("set `config` and `data` under [defaults] or for each node")
    })
}

/// What dead runs have left and this one cleans up before its first phase. The work folders of an unfinished run stay,
/// because they may contain the cluster's only good data.
fn leftovers(plan: &Plan, facts: &Facts, journals: &Journals) -> Leftovers {
    let mut left = Leftovers {
        adopted: journals.dead.iter().map(|run| (run.clone(), BTreeSet::new())).collect(),
        unfinished: plan.steps().any(|step| matches!(step, Step::Clean { .. })),
        ..Leftovers::default()
    };
    for (name, facts) in facts.reached() {
        for lease in facts.leases.iter().filter(|lease| !lease.is_alive && lease.window_open) {
            left.adopted.entry(lease.run.clone()).or_default().insert(name.clone());
        }
        let is_open = |run: &&RunId| journals.dead.contains(run) || journals.alive.contains(run);
        let orphans = facts.dirs.iter().flat_map(|dir| &dir.orphans);
        for run in orphans.filter(|run| left.unfinished && !is_open(run)) {
            left.swept.entry(run.clone()).or_default().insert(name.clone());
        }
    }
    left
}
