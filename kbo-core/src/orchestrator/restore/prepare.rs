//! The preflight and the plan of a restore of a whole cluster.

use std::path::Path;

use super::streams_of;
use crate::container::compose_up;
use crate::ids::{NodeName, RunId};
use crate::inventory::Dataset;
use crate::manifest::{ArchiveRecord, Manifest, pair};
use crate::orchestrator::facts::Look;
use crate::orchestrator::replaced::stays;
use crate::orchestrator::{Facts, Orchestrator, Prepared, RestoreRequest};
use crate::plan::Plan;
use crate::preflight::{Finding, FindingKind, Purpose};

impl Orchestrator {
    /// Runs the preflight of a restore and plans it. No node is stopped yet.
    pub async fn prepare_restore(&self, request: RestoreRequest) -> Prepared {
        let RestoreRequest {
            replaces_config,
            manifest,
            datasets,
            other_cluster,
            previous,
            kafka_only,
        } = request;
        let with_companions = !kafka_only && datasets.contains(&Dataset::Data);
        let kafka = manifest.without_companions();
        let mut used = if with_companions { &manifest } else { &kafka }.clone();
        let restored = |archive: &&ArchiveRecord| datasets.contains(&archive.dataset);
        let need = used.archives.iter().filter(restored).map(|archive| {
            let node = self.cluster.member(&archive.node);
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
        let (mut whole, mut about) = (datasets.clone(), vec![]);
        if self.cluster.keeps_config && datasets.contains(&Dataset::Config) {
            whole.retain(|dataset| *dataset != Dataset::Config);
            about = self.choose_config(&mut used, replaces_config || whole.is_empty(), &mut look);
        }
        look.findings.splice(0..0, self.fit(&kafka, &whole));
        if with_companions {
            look.findings
                .extend(self.fit_companions(&manifest, other_cluster, &look.facts));
        }
        look.findings.extend(whole_volumes(&used, &datasets, &look.facts));
        about.extend(super::companions::about(&manifest, with_companions));
        for record in &manifest.nodes {
            if let Some(hint) = record.container.as_ref().and_then(compose_up) {
                look.hint_if_gone(&record.name, &hint);
            }
        }
        if datasets.contains(&Dataset::Data) {
            look.findings
                .extend(self.reformats_around(&manifest, &look.facts).await);
        }
        let previous = super::foreign::spare(previous, &datasets, &mut look);
        let run = RunId::at(self.clock.now());
        let streams = match datasets.contains(&Dataset::Data) {
            true => streams_of(&look.facts, |name| used.companion(name).is_some()),
            false => [].into(),
        };
        let mut plan = Plan::restore(
            run,
            &used,
            &datasets,
            previous,
            &self.cluster,
            &look.facts.prior,
            streams,
        );
        plan.about = about;
        self.accept_lost_quorum(&datasets, &mut look);
        plan.notes
            .extend(previous.note(&plan).or_else(|| stays(&plan, &look.facts)));
        if let Some(note) = recovery(&manifest, &datasets) {
            plan.notes.push(note);
            look.findings.extend(self.lacking_leaders(&plan));
        }
        look.facts.serving.purpose = Some(purpose);
        look.facts.source = Some(manifest);
        self.prepared(plan, look)
    }

    /// Replaces the refusal of a cluster without a quorum, if the restore brings the quorum back.
    fn accept_lost_quorum(&self, datasets: &[Dataset], look: &mut Look) {
        let revived = Plan::revived(datasets, &self.cluster, &look.facts.prior);
        if revived.is_empty() {
            return;
        }
        let is_outdated = |finding: &Finding| matches!(finding.kind, FindingKind::LostQuorum | FindingKind::StaysDown);
        look.findings.retain(|finding| !is_outdated(finding));
        let names = Vec::from_iter(revived.iter().map(NodeName::as_str)).join(", ");
        let text = format!("too few controllers run for a quorum, so the restore also starts what is down: {names}");
        look.findings
            .push(Finding::warning(text).of_kind(FindingKind::LostQuorum));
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
        findings.extend(caveats_of(manifest));
        findings.dedup();
        findings
    }

    /// After restoring an instant backup, only the broker that last led a partition can lead it. So all brokers have to
    /// start.
    fn lacking_leaders(&self, plan: &Plan) -> Vec<Finding> {
        let brokers = || self.cluster.start_order().iter().filter(|node| node.role.is_broker());
        let is_up = |name: &NodeName| plan.starts(name);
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
        "this is an instant backup: each broker first recovers its last segments, as after a crash. UNCLEAN elections in its log are expected"
            .to_owned()
    })
}

pub(super) fn caveats_of(backup: &Manifest) -> impl Iterator<Item = Finding> {
    let caveats = backup.caveats.iter();
    caveats.map(|caveat| Finding::warning(format!("caveat of this backup: {caveat}")))
}

/// Refuses what kbo up to 0.3 has archived of a subpath, which is the whole volume. Of a log dir it made no such backup.
fn whole_volumes(manifest: &Manifest, datasets: &[Dataset], facts: &Facts) -> Vec<Finding> {
    let is_earlier = matches!(manifest.kbo_version.get(..4), Some("0.1." | "0.2." | "0.3."));
    let archives = manifest
        .archives
        .iter()
        .filter(|archive| is_earlier && datasets.contains(&archive.dataset));
    let refusal = |archive: &ArchiveRecord| {
        let without = match archive.dataset {
            Dataset::Config | Dataset::StreamsState => "--only data",
            Dataset::Data => manifest.companion(&archive.node).map(|_| "--kafka-only")?,
        };
        let container = facts.node(&archive.node)?.container.as_ref().ok()?.as_ref()?;
        let defined = container.definition["HostConfig"]["Mounts"].as_array()?.iter();
        let parts = defined.filter(|one| {
            one["VolumeOptions"]["Subpath"]
                .as_str()
                .is_some_and(|part| !part.is_empty())
        });
        let mut mounts = parts.filter_map(|one| {
            container
                .mounts
                .iter()
                .find(|mount| one["Target"] == *mount.destination)
        });
        let dir = mounts.find_map(|mount| {
            let is_above = |path: &Path| {
                Path::new(&mount.source)
                    .parent()
                    .is_some_and(|parent| parent.starts_with(path))
            };
            let mut paths = archive.dirs.iter().map(|dir| Path::new(&dir.path));
            paths.find(|path| path.starts_with(&mount.destination) || is_above(path))
        })?;
        let (dir, version) = (dir.display(), &manifest.kbo_version);
        let text = format!("it mounts a subpath, and kbo {version} has archived the whole volume as {dir}");
        let hint = format!("add {without}, and take these files out of the backup by hand (docs/restore-by-hand.md)");
        Some(Finding::refusal(text).on(&archive.node).hint(hint))
    };
    archives.filter_map(refusal).collect()
}
