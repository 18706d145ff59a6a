//! An open cluster and its store: inspects them and makes plans.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kbo_archive::format::encoder::Options;
use kbo_archive::store::{DirStore, ProcessStore};
use kbo_core::backups::belonging::Identity;
use kbo_core::backups::lineage::History;
use kbo_core::config::{Access, Config};
use kbo_core::ids::{BackupName, ClusterName, NodeName, RunId};
use kbo_core::inventory::Dataset;
use kbo_core::manifest::{BackupKind, NodeRecord};
use kbo_core::orchestrator::{
    CreateRequest, Formatting, KeptData, Orchestrator, Prepared, RestoreRequest, Rotation, RotationRequest,
    ServingOptions,
};
use kbo_core::plan::Prior;
use kbo_core::ports::node::{NodeError, NodeTransport};
use kbo_core::ports::store::Listed;
use kbo_core::preflight::Finding;
use kbo_core::restore::replaced::Kept;
use kbo_core::run::cancel::Cancel;
use kbo_core::text::human;

use crate::access::program::Program;
use crate::catalog::local_store::LocalStore;
use crate::catalog::stores::Stores;
use crate::error::{Error, unless_interrupted};
use crate::event::{Event, Watch};
use crate::runs::backup::Restore;
use crate::runs::plan::Plan;
use crate::runs::serving::of_files;

/// A cluster and its store, opened by [`Kbo::open`](crate::Kbo::open). Clones refer to the same cluster.
///
/// [`Kafka`](crate::Kafka) has the usual work in one call each. The methods here change nothing, unless they say that they take the lock.
/// A run needs the lock of a [`Session`](crate::Session).
#[derive(Clone)]
pub struct Cluster(pub(crate) Arc<Inner>);

pub(crate) struct Inner {
    pub(crate) config: Config,
    pub(crate) orchestrator: Orchestrator,
    /// Those of the orchestrator, without the companions.
    pub(crate) nodes: BTreeMap<NodeName, Arc<dyn NodeTransport>>,
    /// The orchestrator's store, for calls that the port does not offer.
    pub(crate) store: ProcessStore,
    /// The store and the repository, if there is one: the orchestrator's store of backups.
    pub(crate) stores: Stores,
    pub(crate) node_monitor: Arc<crate::access::transports::NodeMonitor>,
    pub(crate) watch: Watch,
    pub(crate) program: Program,
    /// For further logins to the nodes.
    pub(crate) passphrases: crate::Passphrases,
    /// Those that the program has given in place of the configured ones.
    pub(crate) own_transports: crate::access::transports::Transports,
    /// False if only the store was opened.
    pub(crate) has_nodes: bool,
    /// The name that new backups get.
    pub(crate) backup_name: Option<BackupName>,
}

impl Cluster {
    /// The configuration it was opened with.
    pub fn config(&self) -> &Config {
        &self.0.config
    }

    /// The cluster's name in kbo.toml.
    pub fn name(&self) -> &ClusterName {
        &self.0.orchestrator.name
    }

    /// The transports to its nodes, for operations that this crate does not offer.
    #[doc(hidden)]
    pub fn nodes(&self) -> &BTreeMap<NodeName, Arc<dyn NodeTransport>> {
        &self.0.nodes
    }

    /// The store and the repository as one port, for what [`Self::catalog`] has no function for.
    #[doc(hidden)]
    pub fn stores(&self) -> &Stores {
        &self.0.stores
    }

    /// Its store of archives, with the locks, journals and records of runs. A separate process accesses the disk, so that a
    /// disk that hangs can be given up.
    ///
    /// It lacks the backups in the repository, and cannot verify deeply: use [`Self::catalog`] for backups.
    #[doc(hidden)]
    pub fn store(&self) -> &ProcessStore {
        &self.0.store
    }

    /// The same store, accessed by this process, and likewise without the repository. [`Self::catalog`] has all backups.
    pub(crate) fn local_store(&self) -> LocalStore {
        LocalStore(DirStore::new(&self.0.config.storage.cold))
    }

    /// The repository, if there is one, accessed by this process as [`local_store`](Self::local_store) is.
    pub(crate) fn local_repository(&self) -> Option<kbo_repository::Store> {
        let settings = self.0.config.storage.repository()?;
        Some(kbo_repository::Store::new(settings, self.0.config.cluster_name.clone()))
    }

    /// How archives outside the repository are compressed, according to `[archive]`.
    pub(crate) fn compression(&self) -> Options {
        let settings = &self.0.config.settings;
        Options {
            level: settings.level,
            threads: settings.threads,
        }
    }

    /// Ends a run early. The first request undoes the run and ends it, the second does so in a hurry.
    #[doc(hidden)]
    pub fn cancel(&self) -> &Cancel {
        &self.0.orchestrator.cancel
    }

    /// All backups in the store and in the repository, oldest first, including those of other clusters. [`Self::catalog`]
    /// works on them.
    ///
    /// ```no_run
    /// # async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
    /// for backup in cluster.backups().await? {
    ///     println!("{} of {}", backup.id, backup.kind);
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Fails if the store cannot be read. A backup with an unreadable manifest is listed with the reason.
    pub async fn backups(&self) -> Result<Vec<Listed>, Error> {
        let mut listed = self.0.orchestrator.store.list().await?;
        self.settle_names(&mut listed);
        Ok(listed)
    }

    /// The same with [abridged](kbo_core::manifest::Manifest::abridged) manifests, which is quick even for thousands.
    ///
    /// # Errors
    /// As for [`Self::backups`].
    #[doc(hidden)]
    pub async fn overview(&self) -> Result<Vec<Listed>, Error> {
        let mut listed = self.0.orchestrator.store.overview().await?;
        self.settle_names(&mut listed);
        Ok(listed)
    }

    /// The identity that distinguishes this cluster's backups from those of other clusters.
    ///
    /// # Errors
    /// Fails if the store's note of the cluster id cannot be read.
    #[doc(hidden)]
    pub async fn identity(&self, listed: &[Listed]) -> Result<Identity, Error> {
        Ok(self.0.orchestrator.identity(listed).await?)
    }

    /// The reformats between the cluster's backups, and the backups that are kept because of them.
    pub(crate) async fn history<'a>(&self, listed: &'a [Listed], identity: &Identity) -> History<'a> {
        self.0.orchestrator.history(listed, identity).await
    }

    /// The state of every node, and those that could not be queried. [`Self::status`] has the companions too.
    #[doc(hidden)]
    pub async fn states(&self) -> (Prior, Vec<(NodeName, NodeError)>) {
        let (mut states, mut errors) = self.0.orchestrator.states().await;
        states.retain(|name, _| self.nodes().contains_key(name));
        errors.retain(|(name, _)| self.nodes().contains_key(name));
        (states, errors)
    }

    /// The nodes that a dead run has frozen and not thawed, with that run. [`Cluster::recover`] thaws them.
    pub(crate) async fn left_frozen(&self) -> BTreeMap<NodeName, RunId> {
        self.0.orchestrator.left_frozen().await
    }

    /// Data that restores have replaced and the nodes still keep, and the nodes for which this is unknown.
    #[doc(hidden)]
    pub async fn kept(&self) -> KeptData {
        self.0.orchestrator.kept().await
    }

    /// What [`Session::discard`](crate::Session::discard) has to remove of a run, or of the only one whose data are kept. Also returns
    /// a line for each node that could not tell what it keeps; `warn` gets those even if an error follows.
    ///
    /// # Errors
    /// Fails if nothing of the run is kept, or if none is given and there are several.
    #[doc(hidden)]
    pub async fn discardable(
        &self,
        of: Option<&RunId>,
        warn: impl Fn(&str),
    ) -> Result<(Vec<Kept>, Vec<String>), Error> {
        let (mut kept, unknown) = self.unless_interrupted(self.kept()).await?;
        let line = |(name, error)| format!("{name}: it is unknown what the node keeps: {error}");
        let unknown = unknown.into_iter().map(line).inspect(|why| warn(why)).collect();
        kept.retain(|kept| of.is_none_or(|of| kept.run == *of));
        let runs: BTreeSet<String> = kept.iter().map(|kept| kept.run.to_string()).collect();
        Err(match (runs.len(), of) {
            (1, _) => return Ok((kept, unknown)),
            (0, None) => Error::usage("no reachable node keeps data that a restore replaced"),
            (0, Some(of)) => Error::usage(format!("no reachable node keeps data that run {of} replaced"))
                .hint("`kbo status` shows what is kept"),
            _ => {
                let runs = Vec::from_iter(runs).join(", ");
                Error::usage(format!("the nodes keep data replaced by different runs: {runs}"))
                    .hint("name one of them: kbo previous discard RUN")
            }
        })
    }

    /// Whether a dead run left something to undo. Locking the cluster undoes it first.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    pub(crate) async fn needs_recovery(&self) -> Result<bool, Error> {
        Ok(self.0.orchestrator.needs_recovery().await?)
    }

    /// Plans a backup. Unless `settings.mode` says otherwise, it stops Kafka only where that is harmless, and is usually an instant one.
    /// `BackupKind::Config` neither stops nor freezes anything.
    ///
    /// ```no_run
    /// # async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
    /// println!("{}", cluster.plan_backup(kbo::BackupKind::Cluster).await?);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Fails only if it was interrupted, like all plans below. Reasons against the run are findings of the plan.
    pub async fn plan_backup(&self, kind: BackupKind) -> Result<Plan, Error> {
        let mut plan = Box::pin(self.plan_mode(kind)).await?;
        let orchestrator = &self.0.orchestrator;
        if kind != BackupKind::Config {
            self.warn_of_unasked(&mut plan);
        }
        // If the record cannot be read, the run does not write it either.
        if !plan.is_refused()
            && let Ok(recorded) = self
                .unless_interrupted(orchestrator.control.adopted_id(self.name()))
                .await?
        {
            plan.note_cluster_id(recorded.as_ref(), orchestrator.cluster_id.as_ref());
        }
        if let Some(name) = &self.0.backup_name {
            let note = self.unless_interrupted(self.naming_note(name)).await?;
            plan.prepared.plan.notes.push(note);
        }
        Ok(plan)
    }

    /// Plans a restore of a whole [`Backup`](crate::Backup), or of the part that a [`Restore`] selects.
    ///
    /// ```no_run
    /// # async fn example(cluster: kbo::Cluster) -> Result<(), kbo::Error> {
    /// let backup = cluster.find("latest", kbo::Wanted::Whole).await?;
    /// println!("{}", cluster.plan_restore(backup).await?);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Fails if the backup's manifest cannot be read.
    pub async fn plan_restore(&self, restore: impl Into<Restore>) -> Result<Plan, Error> {
        let restore: Restore = restore.into();
        if restore.topics.is_some() {
            return self.plan_topic_restore(restore).await;
        }
        if restore.until.is_some() {
            return Err(Error::usage(
                "only a restore of single topics can leave out their tails",
            ));
        }
        let plan = self.plan_whole_restore(restore.clone(), None).await?;
        if restore.other_cluster || !restore.datasets.contains(&Dataset::Data) || !self.has_drawn_a_new_id(&plan) {
            return Ok(plan);
        }
        let mut plan = self.plan_whole_restore(restore.other_cluster(true), None).await?;
        let note =
            "the containers have formatted their log dirs with a random cluster id; that of the backup replaces it";
        plan.prepared.plan.about.push(note.to_owned());
        Ok(plan)
    }

    /// Whether the nodes are those of the backup, and have another cluster id only because their start script draws one for empty log dirs.
    fn has_drawn_a_new_id(&self, plan: &Plan) -> bool {
        let Some(backup) = plan.source() else { return false };
        let is_same = |record: &NodeRecord| {
            let facts = plan.nodes().get(&record.name)?.as_ref().ok()?;
            let now = &facts.container.as_ref().ok()?.as_ref()?.definition["Config"];
            let then = &record.container.as_ref()?["Config"];
            let command = format!("{} {}", now["Entrypoint"], now["Cmd"]);
            let mut variables = now["Env"]
                .as_array()?
                .iter()
                .filter_map(|line| line.as_str()?.split_once('='));
            let draws = (command.contains("/opt/bitnami/") || command.contains("random-uuid"))
                && !variables.any(|(name, value)| name.ends_with("CLUSTER_ID") && !value.is_empty());
            let folder = "com.docker.compose.project.working_dir";
            let mut metas = facts.dirs.iter().filter_map(|dir| dir.meta.as_ref());
            // Over SSH, another id may mean that kbo.toml names the wrong host.
            let is_of_engine = matches!(self.config().access.get(&record.name)?, Access::Docker { .. });
            Some(
                draws
                    && is_of_engine
                    && now["Labels"][folder] == then["Labels"][folder]
                    // Outside a project, another cluster may have taken the container's name.
                    && (now["Labels"][folder].is_string() || facts.dirs.iter().all(|dir| !dir.has_records))
                    && metas.all(|meta| meta.node_id == record.node_id),
            )
        };
        let (configured, present) = (self.config().cluster_id.as_ref(), plan.prepared.facts.cluster_id());
        backup.cluster == *self.name()
            && configured.is_none_or(|id| Some(id) == backup.cluster_id.as_ref())
            && present.is_some_and(|id| Some(id) != backup.cluster_id)
            && backup.nodes.iter().all(|record| is_same(record) == Some(true))
    }

    /// What Kafka has to serve is read from the backup, unless it is `known`.
    pub(crate) async fn plan_whole_restore(
        &self,
        restore: Restore,
        known: Option<ServingOptions>,
    ) -> Result<Plan, Error> {
        self.reaches_nodes()?;
        let (backup, datasets) = (restore.backup, restore.datasets);
        let manifest = self.0.orchestrator.store.manifest(&backup.id).await?;
        let names: Vec<String> = datasets.iter().map(Dataset::to_string).collect();
        let names = names.join(" and ");
        let archives = manifest.archives.iter();
        let bytes = archives
            .filter(|archive| datasets.contains(&archive.dataset))
            .filter(|archive| !restore.kafka_only || manifest.companion(&archive.node).is_none())
            .map(|archive| archive.raw_size);
        let replaces_by = format!(
            "{names} of {} as of {} ({})",
            manifest.cluster,
            manifest.created,
            human(bytes.sum())
        );
        let has_data = datasets.contains(&Dataset::Data);
        let brings_id = restore.other_cluster && has_data;
        let adopts = manifest.cluster_id.clone().filter(|_| brings_id);
        let with_data: Vec<NodeName> = manifest.companions.iter().map(|one| one.name.clone()).collect();
        let mounted_files = self.unless_interrupted(self.mounted_files(&manifest)).await?;
        let request = RestoreRequest {
            manifest,
            datasets,
            other_cluster: restore.other_cluster,
            previous: restore.previous,
            kafka_only: restore.kafka_only,
            replaces_config: restore.replaces_config,
        };
        let orchestrator = &self.orchestrator_with(&with_data);
        let preparing = orchestrator.prepare_restore(request);
        let reading = async {
            match known {
                None if has_data => self.expectation(&backup.id).await,
                known => Ok(known.unwrap_or_default()),
            }
        };
        // Both mostly wait: one for the agents to start, the other for the key and the index of a repository.
        let (prepared, mut serving) = tokio::try_join!(self.unless_interrupted(Box::pin(preparing)), reading)?;
        if has_data && serving.metadata.is_none() && !kbo_core::preflight::refuses(&prepared.findings) {
            serving.metadata = self.unless_interrupted(self.logged_metadata(&backup.id)).await?;
        }
        let voters = self.configured_voters(&backup.id, prepared.plan.started_on_new_settings());
        serving.configured_voters = self.unless_interrupted(Box::pin(voters)).await?;
        serving.mounted_files = mounted_files;
        (serving.lets_expire, serving.trusts_verified) = (restore.lets_expire, restore.is_reset);
        let prepared = std::future::ready(prepared);
        let mut plan = self.planned_with(orchestrator, prepared, serving).await?;
        if has_data {
            self.warn_of_unasked(&mut plan);
        }
        if restore.is_reset {
            plan.require_proof();
        }
        if let Some(id) = adopts {
            plan.adopt(id);
        }
        plan.doubt_latest(&backup);
        plan.replaces_by = Some(replaces_by);
        plan.prepared.plan.about.splice(..0, backup.lines());
        plan.prepared.plan.about[0] = format!("restore {names}: {}", backup.about);
        Ok(plan)
    }

    /// Plans to bring back data that a restore replaced and the nodes still keep. `of` is the run that replaced them;
    /// it can be left out if there is only one.
    ///
    /// # Errors
    /// As for [`Self::plan_backup`].
    #[doc(hidden)]
    pub async fn plan_return(&self, of: Option<&RunId>) -> Result<Plan, Error> {
        self.planned(self.0.orchestrator.prepare_go_back(of)).await
    }

    /// Plans to create and start missing containers.
    ///
    /// # Errors
    /// As for [`Self::plan_backup`].
    #[doc(hidden)]
    pub async fn plan_create(&self, request: &CreateRequest) -> Result<Plan, Error> {
        self.planned(self.0.orchestrator.prepare_create(request)).await
    }

    /// Plans to stop nodes and remove their containers. Their data are kept.
    ///
    /// # Errors
    /// As for [`Self::plan_backup`].
    #[doc(hidden)]
    pub async fn plan_remove(&self, nodes: &[NodeName], force: bool) -> Result<Plan, Error> {
        self.planned(self.0.orchestrator.prepare_remove(nodes, force)).await
    }

    /// Plans to format the log dirs of a stopped cluster. [`containers::formatting`](crate::runs::containers::formatting)
    /// makes the request.
    ///
    /// # Errors
    /// As for [`Self::plan_backup`].
    #[doc(hidden)]
    pub async fn plan_format(&self, request: &Formatting) -> Result<Plan, Error> {
        self.planned(self.0.orchestrator.prepare_format(request)).await
    }

    /// Plans a rotation: which backups it would delete now, and why the others are kept.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    pub(crate) async fn plan_rotation(&self, request: &RotationRequest) -> Result<Rotation, Error> {
        let policies = &self.0.config.selected_retention();
        Ok(self.0.orchestrator.plan_rotation(policies, request).await?)
    }

    /// What has changed in the containers since a plan was made. Check it after a prompt; a run checks by itself.
    ///
    /// # Errors
    /// Fails if it was interrupted.
    #[doc(hidden)]
    pub async fn moved(&self, plan: &Plan) -> Result<Vec<Finding>, Error> {
        let orchestrator = self.orchestrator_of(plan);
        self.unless_interrupted(orchestrator.moved(&plan.prepared)).await
    }

    /// Awaits an operation that changes nothing. Since there is nothing to undo, [`Self::cancel`] ends it at once.
    ///
    /// # Errors
    /// Fails if it was interrupted.
    #[doc(hidden)]
    pub async fn unless_interrupted<T>(&self, looking: impl Future<Output = T>) -> Result<T, Error> {
        unless_interrupted(self.cancel(), looking).await
    }

    pub(crate) async fn planned(&self, preparing: impl Future<Output = Prepared>) -> Result<Plan, Error> {
        self.planned_with(&self.0.orchestrator, preparing, of_files()).await
    }

    pub(crate) async fn planned_with(
        &self,
        orchestrator: &Orchestrator,
        preparing: impl Future<Output = Prepared>,
        serving: ServingOptions,
    ) -> Result<Plan, Error> {
        self.reaches_nodes()?;
        let mut prepared = self.unless_interrupted(preparing).await?;
        self.unless_interrupted(orchestrator.plan_serving(&mut prepared, serving))
            .await?;
        if prepared.plan.topics.is_some() && !orchestrator.settings.allow_restart {
            let way_out = "to restart the brokers all the same, add --allow-restart";
            self.unless_interrupted(orchestrator.demand_harmless_stop(&mut prepared, way_out))
                .await?;
        }
        let discards = &mut prepared.plan.discards;
        if !discards.is_empty() && orchestrator.cluster.companions() != self.0.orchestrator.cluster.companions() {
            // Replaced data go as a whole, and a companion that this run leaves out may keep a part.
            let (whole, unknown) = self.unless_interrupted(self.kept()).await?;
            discards.retain(|kept| unknown.is_empty() && whole.contains(kept));
        }
        let mut plan = Plan::new(self, orchestrator.cluster.clone(), prepared);
        plan.warn_of_compose_hooks(self.config());
        let mountinfo = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
        plan.spare_own_container(&mountinfo, self.config().discovered.is_some());
        self.unless_interrupted(self.guard_unfinished_copy(&mut plan)).await?;
        Ok(plan)
    }

    /// Fails if only the store was opened.
    pub(crate) fn reaches_nodes(&self) -> Result<(), Error> {
        match self.0.has_nodes {
            true => Ok(()),
            false => Err(Error::usage(
                "the cluster was opened for its store alone: its nodes are not known",
            )),
        }
    }

    pub(crate) fn tell(&self, event: Event) {
        (self.0.watch)(event);
    }
}
