//! Completes a plan with what a restore needs to be served, and tells beforehand what cannot be done.

use std::collections::BTreeMap;

use futures_util::future::{BoxFuture, join_all};
use jiff::SignedDuration;

use super::{IndexReader, having};
use crate::ids::NodeName;
use crate::inventory::{Dataset, Node};
use crate::manifest::Sha256;
use crate::orchestrator::{Facts, Orchestrator, Prepared};
use crate::plan::{PlannedServing, Step};
use crate::ports::data::reuse::StableOffsets;
use crate::ports::serving::{Recipient, ServingRequest};
use crate::ports::topics::{Admin, TopicsAnswer, TopicsRequest};
use crate::preflight::{Finding, refuses};
use crate::restore::hold::{Hold, Restores, in_force};
use crate::restore::served::Expectation;
use crate::run::machine::Operation;
use crate::run::report::chain;
use crate::text::some_of;
use crate::topics::Metadata;

const START: &str = "start the nodes with `kbo start`, which gives the offsets a new period";

const PERMISSION: &str = "give kbo's principal ALTER_CONFIGS on the topics, or read the records with `kbo cat`";

/// Brokers that somebody else has started this long ago have made their checks of retention, and have had clients.
const IN_USE: SignedDuration = SignedDuration::from_mins(15);

/// What [`Orchestrator::plan_serving`] needs to know of a restore. Other runs need none of it.
#[derive(Debug, Clone, Default)]
pub struct ServingOptions {
    /// What the backup holds. Without it the run looks into the restored files, by [`Self::read_index`].
    pub expectation: Option<Expectation>,
    /// Why a backup has no expectation. Its restore is unproven for this reason.
    pub unindexed: Option<String>,
    /// Parses what a node says of its files.
    pub read_index: Option<IndexReader>,
    /// For single topics: the first producer id that the backup's cluster had not issued.
    pub next_producer_id: Option<i64>,
    /// Whether retention and groups are left as they are.
    pub lets_expire: bool,
    /// Whether the caller starts the nodes in a run of its own, right after the restore.
    pub starts_later: bool,
    /// Whether a node skips the hash of a segment that it has verified before, as a reset does.
    pub trusts_verified: bool,
    /// What of the backup the nodes may link to their live segments. They copy whatever else they have.
    pub stable_offsets: StableOffsets,
    /// The backup's metadata, if the nodes are to be checked against its feature levels, voters and users.
    pub metadata: Option<Metadata>,
    /// The single mounted files that the backup has of each node, by their paths in the container.
    pub mounted_files: BTreeMap<NodeName, BTreeMap<String, Sha256>>,
    /// The hosts at which the configuration that controllers are started on has these controllers.
    pub configured_voters: BTreeMap<NodeName, Vec<String>>,
}

impl Orchestrator {
    /// Completes a plan. A restore of data gets its proof and its holds, and so does a start after a restore that is unproven. A backup
    /// learns the holds in force.
    pub fn plan_serving<'a>(&'a self, prepared: &'a mut Prepared, options: ServingOptions) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let operation = prepared.plan.operation;
            if prepared.plan.replaces_log_dirs() {
                super::streams::judge_stores(prepared, &options);
            }
            self.count_links(prepared, &options).await;
            if refuses(&prepared.findings) || matches!(operation, Operation::Stop | Operation::Remove) {
                return;
            }
            for (node, files) in &options.mounted_files {
                prepared
                    .findings
                    .extend(self.changed_files(node, files, &prepared.facts).await);
            }
            for (node, hosts) in &options.configured_voters {
                prepared.findings.extend(self.foreign_setting(node, hosts).await);
            }
            let restores = self.control.restores(&self.name).await.unwrap_or_else(|error| {
                let text = format!(
                    "it is unknown whether restores have left holds, and no backup is rotated: {}",
                    chain(&error)
                );
                prepared.findings.push(Finding::warning(text));
                Restores::default()
            });
            prepared.facts.serving.has_unproven = restores.unproven.is_some();
            for kept in (prepared.plan.discards).extract_if(.., |kept| Some(&kept.run) == restores.disproven.as_ref()) {
                let text = format!("{kept} stay, because Kafka did not serve all that the run had restored");
                prepared.findings.push(Finding::warning(text).hint(kept.commands()));
            }
            let swaps_data =
                |step: &Step| matches!(step, Step::Swap { datasets, .. } if datasets.contains(&Dataset::Data));
            match operation {
                Operation::Restore if prepared.plan.steps().any(swaps_data) => {
                    self.plan_restored(prepared, options, &restores).await;
                }
                Operation::Start | Operation::Restart | Operation::Create => {
                    self.plan_unproven(prepared, restores).await
                }
                _ if operation.makes_backup() && !restores.holds.is_empty() => {
                    let retentions = self.cluster_settings().await.retentions.unwrap_or_default();
                    let holds = in_force(&restores.holds, |topic| retentions.get(topic).copied());
                    let overdue = Hold::overdue(&holds, self.clock.now());
                    prepared.findings.extend(overdue.map(Finding::warning));
                    prepared.facts.serving.holds = holds;
                }
                _ => {}
            }
            let findings = &mut prepared.findings;
            findings.sort_by_key(|finding| std::cmp::Reverse(finding.severity));
        })
    }

    async fn plan_restored(&self, prepared: &mut Prepared, mut options: ServingOptions, restores: &Restores) {
        let source = prepared.facts.source.as_ref();
        prepared.facts.serving.backup = source.map(|manifest| manifest.id.clone());
        let taken = source.map(|manifest| manifest.created);
        let Some(taken) = taken.or_else(|| Some(prepared.plan.previous_of()?.time())) else {
            return;
        };
        let mut earlier = [&restores.released[..], &restores.holds].concat();
        earlier.extend(source.iter().flat_map(|manifest| manifest.holds.clone()));
        if let Some(expectation) = &mut options.expectation {
            if let Some(planned) = &prepared.plan.topics {
                expectation.topics.retain(|name, _| planned.topics.contains_key(name));
                expectation.groups.clear();
            }
            expectation.recall(&earlier);
            earlier.clone_from(&expectation.holds);
        } else if !options.lets_expire {
            let note = "which topics and groups need a hold shows once the data are in place; the result names them";
            prepared.plan.notes.push(note.to_owned());
        }
        let settings = self.cluster_settings().await;
        // Only a clone starts later, and its design has seen to the addresses of its voters.
        if let Some(backup) = options.metadata.take().filter(|_| !options.starts_later) {
            prepared
                .findings
                .extend(self.fitness(prepared, &backup, &settings).await);
        }
        let mut planned = PlannedServing {
            taken,
            lets_expire: options.lets_expire,
            earlier,
            ..PlannedServing::default()
        };
        if prepared.plan.topics.is_none() {
            planned.producer_floor = Some(settings.next_producer_id).max(restores.next_producer_id);
        }
        (prepared.facts.serving.options, prepared.facts.serving.settings) = (options, settings);
        if prepared.plan.topics.is_some() {
            self.plan_producer_ids(prepared, &mut planned).await;
        }
        prepared.findings.extend(self.connected_groups(prepared).await);
        self.plan_holds(prepared, planned).await;
    }

    async fn plan_unproven(&self, prepared: &mut Prepared, restores: Restores) {
        let Some(unproven) = restores.unproven else { return };
        let is_in_use = self.have_brokers_run_for(IN_USE, &prepared.facts);
        let planned = PlannedServing {
            taken: unproven.expectation.taken,
            lets_expire: unproven.lets_expire || is_in_use,
            producer_floor: Some(unproven.producer_floor),
            ..PlannedServing::default()
        };
        prepared.facts.serving.was_in_service = unproven.is_in_service || is_in_use;
        prepared.facts.serving.backup = unproven.backup;
        prepared.facts.serving.options.expectation = Some(unproven.expectation);
        prepared.facts.serving.settings = self.cluster_settings().await;
        let retentions = prepared.facts.serving.settings.retentions.as_ref();
        prepared.facts.serving.holds = in_force(&restores.holds, |topic| retentions?.get(topic).copied());
        let note = format!(
            "the restore of run {} is unproven; nothing is undone if its proof fails",
            unproven.run
        );
        prepared.plan.notes.push(note);
        self.plan_holds(prepared, planned).await;
    }

    fn have_brokers_run_for(&self, time: SignedDuration, facts: &Facts) -> bool {
        let uptime = |node: &Node| {
            let container = facts.container(&node.name).filter(|one| one.state.is_up())?;
            let started = container.incarnation.as_ref()?.started.parse().ok()?;
            Some(facts.node(&node.name)?.clock.duration_since(started))
        };
        self.cluster.brokers().into_iter().all(|node| uptime(node) > Some(time))
    }

    /// Adds the holds and the steps, or a warning for whatever will be lost.
    async fn plan_holds(&self, prepared: &mut Prepared, mut planned: PlannedServing) {
        let (up, plan) = (self.running(prepared), &prepared.plan);
        let is_up_then = |node: &Node| plan.starts(&node.name) || up.contains(&node) && !plan.stops(&node.name);
        let has_quorum = self.cluster.has_majority(is_up_then);
        let has_brokers = self.cluster.brokers().into_iter().any(is_up_then);

        let facts = &prepared.facts.serving;
        let has_groups = (facts.options.expectation.as_ref()).is_none_or(|known| !known.groups.is_empty());
        if let Some(expectation) = &facts.options.expectation {
            let aging = expectation.aging(self.clock.now(), facts.settings.defaults);
            let (holds, groups) = (expectation.needed(&aging), expectation.expiring(&aging));
            let obstacle = if prepared.plan.operation != Operation::Restore || facts.options.starts_later {
                None
            } else if planned.lets_expire {
                Some((
                    "retention is not held".to_owned(),
                    "leave out --let-expire to keep them",
                ))
            } else if !has_quorum {
                let text = format!(
                    "this run starts no cluster: the offsets of {} may expire at Kafka's first check",
                    some_of(&groups)
                );
                let finding = Finding::warning(text).hint(START);
                prepared.findings.extend((!groups.is_empty()).then_some(finding));
                None
            } else {
                if prepared.facts.partitions.is_some() {
                    prepared
                        .findings
                        .extend(self.unrenewable(&up, expectation, &groups).await);
                }
                // The holds of a whole cluster go into its files, which needs no permission.
                let requested = holds.iter().filter(|_| plan.topics.is_some());
                let values = requested.map(|hold| (hold.topic.clone(), Some(hold.held_ms))).collect();
                let denial = self.denial(&up, values).await;
                denial.map(|why| (format!("kbo cannot hold retention ({why})"), PERMISSION))
            };
            if let Some((why, hint)) = obstacle {
                let topics = holds
                    .iter()
                    .filter_map(|hold| expectation.topics.get_key_value(&hold.topic));
                let mut losses: Vec<String> = topics.map(|(name, topic)| aging.loss(name, topic)).collect();
                if !groups.is_empty() && planned.lets_expire {
                    losses.push(format!(
                        "the offsets of {} may expire at Kafka's first check",
                        some_of(&groups)
                    ));
                }
                let finding = Finding::warning(format!("{why}: {}", some_of(&losses))).hint(hint);
                prepared.findings.extend((!losses.is_empty()).then_some(finding));
            }
            if !planned.lets_expire {
                (planned.holds, planned.renewed) = (holds, groups);
            }
        }
        if prepared.plan.topics.is_none() {
            let plan = &mut prepared.plan;
            // Once the cluster has been in service, its members are today's.
            planned.dismisses = !facts.was_in_service && plan.companions.iter().any(|name| plan.starts(name));
            plan.prove(
                has_quorum,
                has_brokers,
                has_groups && !planned.lets_expire || planned.dismisses,
            );
        }
        prepared.plan.serving = Some(planned);
    }

    pub(super) fn running(&self, prepared: &Prepared) -> Vec<&Node> {
        self.cluster.select(|node| prepared.facts.was_up(&node.name))
    }

    /// Why today's cluster would not take the holds, at a controller or at a broker. One that does not answer may do so after the restore.
    async fn denial(&self, up: &[&Node], values: Vec<(String, Option<i64>)>) -> Option<String> {
        let values = values.chunks(super::holds::AT_ONCE).next()?;
        let mut denial = None;
        for at in [Recipient::Broker, Recipient::Controller] {
            let request = ServingRequest::Retain {
                at,
                values: values.iter().cloned().collect(),
                dry_run: true,
            };
            denial = Some(self.refusal_of(&having(up, at), &request).await?);
        }
        denial
    }

    /// Clients keep their positions and producer ids across a restore, and then stall or skip records without an error.
    async fn connected_groups(&self, prepared: &Prepared) -> Option<Finding> {
        prepared.facts.partitions.as_ref()?;
        let request = TopicsRequest::Admin(Admin::Groups);
        let brokers = having(&self.running(prepared), Recipient::Broker);
        let asked = brokers.iter().map(
            async |node| match self.transport(&node.name).ok()?.topics(&request).await {
                Ok(TopicsAnswer::Groups(groups)) => Some(groups),
                _ => None,
            },
        );
        let groups = join_all(asked).await.into_iter().flatten().flatten();
        let mut names: Vec<String> = groups
            .filter(|group| group.has_members)
            .map(|group| group.name)
            .collect();
        names.sort();
        let which = if prepared.plan.topics.is_some() {
            "those that read these topics"
        } else {
            "they"
        };
        let text = format!(
            "consumers of the groups {} are connected: after the restore {which} can stall or skip records without an error",
            some_of(&names)
        );
        // A restart does not make an application forget its files.
        let but = match prepared.plan.topics.is_some() {
            true => ", and keep no state of these topics on disk",
            false => ", and keep no state on disk but that of Kafka Streams or of --with-data",
        };
        (!names.is_empty()).then(
            || match prepared.plan.companions.iter().any(|name| prepared.plan.stops(name)) {
                true => Finding::warning(format!(
                    "{text}, unless they run in companions, which kbo restarts{but}"
                ))
                .hint("restart the other consumers and producers after the restore"),
                false => Finding::warning(text).hint("restart them, and the producers, after the restore"),
            },
        )
    }
}
