//! The plan of a copy: what each node becomes, and what speaks against it.

use std::collections::BTreeMap;
use std::fmt;

use futures_util::future::join_all;
use kbo_archive::topics::Watch;
use kbo_core::config::Config;
use kbo_core::ids::{BackupId, ClusterId, ClusterName, NodeName};
use kbo_core::inventory::{self, Dataset, Role};
use kbo_core::orchestrator::ServingOptions;
use kbo_core::ports::node::FactsRequest;
use kbo_core::preflight::{Finding, refuses};
use kbo_core::text::human;
use serde::Serialize;

use super::Onto;
use super::design::Design;
use super::occupants::Occupants;
use super::original::Contents;
use crate::access::open::Kbo;
use crate::access::transports::blocking;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::runs::backup::Backup;

/// A planned copy. Making the plan changes nothing; [`OntoPlan::restore`] carries it out.
///
/// `Display` shows what `kbo` prints with `--dry-run`. Neither that nor its JSON has the values of variables or the
/// content of files.
pub struct OntoPlan {
    pub(super) serving: ServingOptions,
    pub(super) original: Cluster,
    pub(super) backup: Backup,
    pub(super) onto: Onto,
    /// Opens the copy.
    pub(super) kbo: Kbo,
    pub(super) design: Design,
    /// The cluster id of an earlier copy.
    pub(super) earlier: Option<ClusterId>,
    /// The containers that exist already.
    pub(super) existing: Vec<NodeName>,
}

/// A node of a copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct CopiedNode {
    /// Its name in the copy's kbo.toml.
    pub node: NodeName,
    /// The node of the backup whose place it takes.
    pub of: NodeName,
    /// `node.id` of both.
    pub node_id: Option<i32>,
    /// Name or address of its machine.
    pub machine: String,
    /// Name of its container.
    pub container: String,
    /// Image of that container.
    pub image: String,
    /// Network of that container.
    pub network: String,
    /// Its fixed address there.
    pub ip: Option<String>,
    /// What each `host:port` of the original's node becomes.
    pub addresses: BTreeMap<String, String>,
    /// Ports of the machine that the container publishes.
    pub published: Vec<u16>,
    /// As `SOURCE:TARGET[:OPTIONS]`.
    pub mounts: Vec<String>,
    /// Files of its configuration that differ from the backup.
    pub rewritten: Vec<String>,
}

impl Cluster {
    /// Plans to restore a backup of this cluster onto other nodes. `kbo` opens those: it has [`Onto::config`]. The
    /// nodes of this cluster are not contacted.
    ///
    /// # Errors
    /// Fails if the backup cannot be read, or if the copy's kbo.toml does not have the nodes that it needs. Other
    /// reasons against the copy are findings of the plan.
    pub async fn plan_onto(&self, backup: Backup, onto: &Onto, kbo: Kbo) -> Result<OntoPlan, Error> {
        if let Some((name, _)) = self.config().pods().chain(onto.config.pods()).next() {
            let text = format!("{name} is a pod, and kbo makes clones only of containers and services, as containers");
            return Err(
                Error::new(crate::Outcome::Refused, text).hint("`kbo branch` starts a private Kafka on a backup")
            );
        }
        let opened = self.examine(&backup.id, "restore").await?;
        let (original, wanted) = (self.clone(), onto.clone());
        let designing = blocking(move || {
            let watch = Watch {
                progress: &|_, _| {},
                cancel: &|| original.cancel().is_asked(),
            };
            let contents = Contents::read(&*opened, &watch)?;
            Design::of(original.config(), opened.manifest(), &contents, &wanted)
        });
        let mut design = self.unless_interrupted(designing).await???;
        let mut serving = self.expectation(&backup.id).await?;
        serving.starts_later = true;
        let now = kbo_core::ports::clock::now();
        for (hold, loss) in serving
            .expectation
            .iter()
            .flat_map(|known| known.holds_at(now, &design.retentions))
        {
            design.findings.push(if onto.lets_expire {
                Finding::warning(format!("retention is not held: {loss}"))
            } else {
                Finding::note(format!("retention is held for {hold}"))
            });
        }
        let mut plan = OntoPlan {
            original: self.clone(),
            backup,
            onto: onto.clone(),
            kbo: kbo
                .containers(design.bodies.clone())
                .configure(|config| with_ids(config, &design)),
            design,
            serving,
            earlier: None,
            existing: vec![],
        };
        // If the design is refused, these may be the original's nodes.
        if !plan.is_refused() {
            plan.kbo.ask_passphrases()?;
            plan.look().await?;
        }
        plan.design
            .findings
            .sort_by_key(|finding| std::cmp::Reverse(finding.severity));
        Ok(plan)
    }
}

/// Notes the id of each node. A start waits only for the replicas of nodes whose ids it knows.
fn with_ids(config: &mut Config, design: &Design) {
    let mut nodes = config.cluster.start_order().to_vec();
    for node in &mut nodes {
        let copied = design.nodes.iter().find(|copied| copied.node == node.name);
        node.node_id = copied.and_then(|copied| copied.node_id);
    }
    let order: Vec<String> = nodes.iter().map(|node| node.name.to_string()).collect();
    if let Ok(cluster) = inventory::Cluster::new(nodes, Some(&order)) {
        config.cluster = cluster;
    }
}

impl OntoPlan {
    /// The nodes of the copy.
    #[doc(hidden)]
    pub fn nodes(&self) -> &[CopiedNode] {
        &self.design.nodes
    }

    /// The cluster id that the copy will have.
    #[doc(hidden)]
    pub fn cluster_id(&self) -> Option<&ClusterId> {
        self.design.manifest.cluster_id.as_ref()
    }

    /// What speaks against the copy, most severe first.
    #[doc(hidden)]
    pub fn findings(&self) -> &[Finding] {
        &self.design.findings
    }

    /// Whether any finding refuses the copy.
    pub fn is_refused(&self) -> bool {
        refuses(self.findings())
    }

    /// Examines the copy's nodes.
    async fn look(&mut self) -> Result<(), Error> {
        let copy = self.kbo.clone().open().await?;
        self.earlier = copy.0.orchestrator.control.adopted_id(copy.name()).await?;
        let request = FactsRequest {
            datasets: vec![Dataset::Config, Dataset::Data],
        };
        let nodes = copy.config().cluster.start_order().iter();
        let nodes = nodes.filter_map(|node| Some((node, copy.nodes().get(&node.name)?)));
        let request = &request;
        let asked = nodes.map(|(node, transport)| async move { (node, transport.facts(request).await) });
        for (node, facts) in copy.unless_interrupted(join_all(asked)).await? {
            let facts = facts.and_then(|facts| facts.engine.clone().and(facts.container.clone()).map(|_| facts));
            let finding = match facts {
                Ok(facts) => {
                    self.existing
                        .extend(matches!(facts.container, Ok(Some(_))).then(|| node.name.clone()));
                    self.occupants(&copy).judge(node, &facts)
                }
                Err(error) => {
                    let mut refusal = Finding::refusal(error.message).on(&node.name);
                    refusal.hint = error.hint;
                    Some(refusal)
                }
            };
            self.design.findings.extend(finding);
        }
        Ok(())
    }

    pub(super) fn occupants<'a>(&'a self, copy: &'a Cluster) -> Occupants<'a> {
        Occupants {
            copy,
            backup: &self.design.manifest,
            original_id: self.design.original_id.as_ref(),
            earlier: self.earlier.as_ref(),
            other_cluster: self.onto.other_cluster,
        }
    }

    /// Whether the controllers start alone, and fence the original's brokers. With combined nodes the names of these
    /// brokers are pinned instead.
    pub(super) fn fences_first(&self) -> bool {
        let mut nodes = self.onto.config.cluster.start_order().iter();
        self.design.has_leaders && nodes.all(|node| node.role != Role::Combined)
    }

    fn steps(&self) -> Vec<String> {
        let bytes = human(self.design.manifest.raw_bytes());
        let restore = format!("restore {bytes}, with the configuration rewritten while it is staged");
        let steps = [
            (!self.existing.is_empty(), "stop and remove the containers that exist"),
            (true, "create the containers, without starting them"),
            (true, restore.as_str()),
            (
                self.onto.config.certs.dir.is_some(),
                "make and deploy the certificates of [certs]",
            ),
            (
                self.fences_first(),
                "start the controllers, and wait until they have fenced the original's brokers",
            ),
            (true, "start the clone, and wait until its partitions are in sync"),
        ];
        let due = steps.into_iter().filter(|(is_due, _)| *is_due);
        due.map(|(_, step)| step.to_owned()).collect()
    }
}

impl Serialize for OntoPlan {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Shown<'a> {
            backup: &'a BackupId,
            onto: &'a ClusterName,
            cluster_id: Option<&'a ClusterId>,
            nodes: &'a [CopiedNode],
            pinned: &'a BTreeMap<String, String>,
            steps: Vec<String>,
        }
        let shown = Shown {
            backup: &self.backup.id,
            onto: &self.onto.config.cluster_name,
            cluster_id: self.cluster_id(),
            nodes: self.nodes(),
            pinned: &self.design.pinned,
            steps: self.steps(),
        };
        shown.serialize(serializer)
    }
}

impl fmt::Display for OntoPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "restore onto {}: {}",
            self.onto.config.cluster_name,
            self.backup.lines().join("\n")
        )?;
        if let Some(id) = self.cluster_id() {
            let whose = if self.onto.new_cluster_id {
                "new"
            } else {
                "as in the original"
            };
            write!(f, "\ncluster id: {id} ({whose})")?;
        }
        self.nodes().iter().try_for_each(|node| write!(f, "\n{node}"))?;
        for (name, target) in &self.design.pinned {
            write!(f, "\nin the clone's containers, {name} leads to {target}")?;
        }
        f.write_str("\nsteps:")?;
        self.steps().iter().try_for_each(|step| write!(f, "\n  {step}"))?;
        self.findings()
            .iter()
            .try_for_each(|finding| write!(f, "\n{}", finding.weighed()))
    }
}

impl fmt::Display for CopiedNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            node,
            of,
            machine,
            container,
            image,
            network,
            ..
        } = self;
        let id = self.node_id.map(|id| format!(" (node.id {id})")).unwrap_or_default();
        let ip = self.ip.as_ref().map(|ip| format!(", address {ip}")).unwrap_or_default();
        write!(f, "{node} on {machine}, in place of {of}{id}:")?;
        let image = if image.is_empty() { "no image" } else { image };
        write!(f, "\n  container {container} of {image}, network {network}{ip}")?;
        self.addresses
            .iter()
            .try_for_each(|(old, new)| write!(f, "\n  {old} becomes {new}"))?;
        self.published
            .iter()
            .try_for_each(|port| write!(f, "\n  publishes port {port}"))?;
        self.mounts
            .iter()
            .try_for_each(|mount| write!(f, "\n  mounts {mount}"))?;
        self.rewritten
            .iter()
            .try_for_each(|file| write!(f, "\n  rewrites {file}"))
    }
}
