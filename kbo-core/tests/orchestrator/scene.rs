//! A cluster with a store and its initial state, and the conditions that hold after any run.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use kbo_core::backups::retention::Policies;
use kbo_core::ids::{BackupId, NodeName};
use kbo_core::inventory::Dataset;
use kbo_core::manifest::{BackupKind, Manifest};
use kbo_core::orchestrator::{BackupRequest, Orchestrator, Prepared, RestoreRequest};
use kbo_core::plan::{Mode, Previous, Prior};
use kbo_core::ports::node::ContainerState;
use kbo_core::run::journal::order;
use kbo_core::run::report::{Outcome, Report};
use kbo_testing::{FakeCluster, Faults, Files, MemoryStore, Shape, Uncontested};

pub(crate) type Content = BTreeMap<(NodeName, Dataset), Vec<Files>>;

/// The operation to test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Job {
    Backup(BackupKind),
    Instant(BackupKind),
    Restore {
        keep_previous: bool,
    },
    /// A restore with its holds and its proof.
    ProvenRestore,
}

impl Job {
    fn restores(self) -> bool {
        matches!(self, Job::Restore { .. } | Job::ProvenRestore)
    }
}

pub(crate) const BACKUP: Job = Job::Backup(BackupKind::Cluster);
pub(crate) const RESTORE: Job = Job::Restore { keep_previous: false };

pub(crate) struct Scene {
    pub(crate) cluster: FakeCluster,
    pub(crate) store: MemoryStore,
    pub(crate) job: Job,
    pub(crate) found: Prior,
    pub(crate) original: Content,
    /// The data that a restore brings back.
    pub(crate) restored: Content,
    pub(crate) visible: Vec<BackupId>,
    /// Whether the job is the restore of a cluster that runs without a quorum.
    revives: bool,
}

impl Scene {
    /// For a restore, the store has a backup, and records were written since.
    pub(crate) async fn new(shape: Shape, job: Job) -> Self {
        Self::with(shape, job, |_| ()).await
    }

    /// Like [`Self::new`]. `turn` changes the cluster before the run, but after the backup that a restore needs.
    pub(crate) async fn with(shape: Shape, job: Job, turn: impl FnOnce(&FakeCluster)) -> Self {
        let (cluster, store) = match job.restores() {
            true => backed_up(shape).await,
            false => (FakeCluster::new(shape), MemoryStore::default()),
        };
        let restored = cluster.content();
        if job.restores() {
            cluster.write_records("later");
            cluster.clock().advance(Duration::from_secs(3600));
        }
        if matches!(job, Job::Instant(_)) {
            cluster.backs_up(Mode::Instant);
        }
        turn(&cluster);
        cluster.as_found();
        let states = cluster.states();
        let voters = cluster
            .cluster()
            .start_order()
            .iter()
            .filter(|node| node.role.is_controller());
        let (up, down): (Vec<_>, Vec<_>) = voters.partition(|node| states[&node.name].is_up());
        let runs = cluster
            .cluster()
            .start_order()
            .iter()
            .any(|node| states[&node.name].is_up());
        let revives = job.restores() && runs && up.len() <= down.len();
        if revives {
            cluster.may_start();
        }
        Self {
            revives,
            found: cluster.states(),
            original: cluster.content(),
            visible: store.visible(),
            cluster,
            store,
            job,
            restored,
        }
    }

    /// An orchestrator that counts the operations of its nodes and store together.
    pub(crate) fn orchestrator(&self, faults: Option<&Faults>) -> Orchestrator {
        let mut orchestrator = match faults {
            Some(faults) => self.cluster.orchestrator(&self.store.with_faults(faults), Some(faults)),
            None => self.cluster.orchestrator(&self.store, None),
        };
        // Poll less often. Each additional inspection would be another operation to test, without being a new case.
        orchestrator.settings.poll = Duration::from_secs(1);
        orchestrator.settings.retention = Some(Policies::default());
        orchestrator
    }

    pub(crate) async fn run(&self, orchestrator: &Orchestrator) -> Report {
        match self.job {
            Job::Backup(kind) | Job::Instant(kind) => backup(orchestrator, kind).await,
            job => {
                let id = self.visible.first().expect("a backup to restore");
                let manifest = self.store.manifest_of(id).expect("its manifest");
                let options = self.cluster.serving_options(&manifest);
                let prepared = orchestrator.prepare_restore(RestoreRequest {
                    previous: match job {
                        Job::Restore { keep_previous: true } => Previous::Keep,
                        _ => Previous::UntilReady,
                    },
                    ..restoring(manifest, vec![Dataset::Config, Dataset::Data])
                });
                let mut prepared = prepared.await;
                if job == Job::ProvenRestore {
                    orchestrator.plan_serving(&mut prepared, options).await;
                }
                orchestrator.execute_alone(prepared).await
            }
        }
    }

    /// The operations of an undisturbed run.
    pub(crate) async fn operations(shape: Shape, job: Job) -> Vec<String> {
        let scene = Scene::new(shape, job).await;
        let faults = Faults::none(scene.cluster.clock());
        let report = scene.run(&scene.orchestrator(Some(&faults))).await;
        assert_eq!(report.outcome, Outcome::Done, "{report:?}");
        faults.operations()
    }

    /// Conditions that hold after any run, whatever happened to it.
    pub(crate) fn check(&self, report: &Report, label: &str) {
        let context = || format!("{label}\n{report:#?}\noutcome {:?}", report.outcome);
        assert_eq!(self.cluster.violations(), Vec::<String>::new(), "{}", context());
        let order = order::check(&self.store.journal_of(&report.run));
        assert_eq!(order, Ok(()), "the journal is refused: {}", context());
        let done = report.outcome.is_done() || report.outcome == Outcome::Damaged;
        let new: Vec<BackupId> = self
            .store
            .visible()
            .into_iter()
            .filter(|id| !self.visible.contains(id))
            .collect();
        match self.job {
            Job::Backup(_) | Job::Instant(_) if done => {
                assert_eq!(new.len(), 1, "a backup done is visible: {}", context())
            }
            Job::Backup(_) if report.id.is_some() => {
                assert_eq!((new.len(), report.outcome), (1, Outcome::NeedsPerson), "{}", context())
            }
            // A store that dies during the commit may have completed it. If it shows the backup, the backup is
            // complete.
            _ if report
                .failures
                .iter()
                .any(|failure| failure.step.starts_with("remove the unfinished")) => {}
            _ => assert!(new.is_empty(), "{new:?} is visible: {}", context()),
        }
        if report.outcome == Outcome::NeedsPerson {
            assert!(!report.failures.is_empty(), "{}", context());
            return;
        }
        assert_eq!(
            self.cluster.states(),
            self.due_states(),
            "containers are as found: {}",
            context()
        );
        assert_eq!(self.cluster.stale(), [], "{}", context());
        self.check_content(done, context);
        if matches!(report.outcome, Outcome::Failed | Outcome::NeedsPerson) {
            assert!(!report.failures.is_empty(), "a failure has a reason: {}", context());
        }
        if !self.cluster.leftovers().is_empty() {
            let told = !report.warnings.is_empty() || !report.failures.is_empty();
            assert!(
                told || report.outcome == Outcome::Interrupted,
                "leftovers are told: {}",
                context()
            );
        }
    }

    /// As found, unless a restore has brought the quorum back.
    fn due_states(&self) -> Prior {
        let mut states = self.found.clone();
        if self.revives && self.cluster.content() == self.restored {
            states.values_mut().for_each(|state| *state = ContainerState::Running);
        }
        states
    }

    fn check_content(&self, done: bool, context: impl Fn() -> String) {
        let now = self.cluster.content();
        match self.job {
            job if job.restores() && done => assert_eq!(now, self.restored, "restored: {}", context()),
            _ => assert_eq!(now, self.original, "untouched: {}", context()),
        }
    }

    /// Recovery by another process: the cluster is as it was found, or completely restored. There are no leftovers, and
    /// another recovery changes nothing.
    pub(crate) async fn check_recovery(&self, label: &str) {
        let orchestrator = self.orchestrator(None);
        for _ in 0..2 {
            let recovered = orchestrator.recover().await.expect("a recovery");
            for report in &recovered.runs {
                let is_stranded = self.revives
                    && report
                        .failures
                        .iter()
                        .any(|one| one.message.contains("too few controllers"));
                assert!(
                    is_stranded || report.outcome != Outcome::NeedsPerson,
                    "{label}: {report:#?}"
                );
                let lacks_cause = report.verdict.ends_with(": ") || report.verdict.contains(": ;");
                assert!(!lacks_cause, "{label}: {}", report.verdict);
            }
            assert!(recovered.unswept.is_empty(), "{label}: {:?}", recovered.unswept);
            assert!(recovered.refused.is_empty(), "{label}: {:?}", recovered.refused);
            self.start_what_is_named(&recovered.attention());
            // Leases of a run that ended but could not release them everywhere.
            self.cluster.idle_agents_end();
            self.check_whole(label);
            for run in recovered.runs {
                self.store.reopen(&run.run);
            }
        }
        orchestrator.recover().await.expect("a recovery");
        self.check_whole(label);
        assert_eq!(self.store.open_runs(), vec![], "{label}");
    }

    /// Does what a recovery asks for. A run whose store fails while it starts restored nodes is undone without a journal. The recovery after it
    /// cannot tell the stops of that undo from an operator's: it names the node, leaves it down, and says how to start it.
    fn start_what_is_named(&self, attention: &[String]) {
        for name in self.found.keys() {
            let advice = format!("it stays down; `kbo start {name}` starts it");
            if attention.iter().any(|text| text.contains(&advice)) {
                self.cluster.operator_starts(name.as_str());
            }
        }
    }

    pub(crate) fn check_whole(&self, label: &str) {
        assert_eq!(self.cluster.violations(), Vec::<String>::new(), "{label}");
        let (states, mut due) = (self.cluster.states(), self.due_states());
        if self.revives && self.cluster.content() == self.original {
            // An undo cannot start a mere broker without a quorum.
            for node in self.cluster.cluster().start_order() {
                if !node.role.is_controller() && !states[&node.name].is_up() {
                    due.insert(node.name.clone(), ContainerState::Stopped);
                }
            }
        }
        assert_eq!(states, due, "{label}");
        assert_eq!(self.cluster.leftovers(), Vec::<String>::new(), "{label}");
        assert_eq!(self.cluster.stale(), [], "{label}");
        assert_eq!(self.store.unfinished(), vec![], "{label}");
        let now = self.cluster.content();
        let is_restored = self.job.restores() && now == self.restored;
        assert!(is_restored || now == self.original, "neither old nor new data: {label}");
    }

    /// The next backup works normally.
    pub(crate) async fn check_next_backup(&self, label: &str) {
        self.cluster.clock().advance(Duration::from_secs(86_400));
        let report = backup(&self.orchestrator(None), BackupKind::Cluster).await;
        assert_eq!(report.outcome, Outcome::Done, "{label}: {report:#?}");
        assert_eq!(self.cluster.leftovers(), Vec::<String>::new(), "{label}");
        assert_eq!(self.cluster.violations(), Vec::<String>::new(), "{label}");
    }

    /// For a run whose last journal entry was lost: another undo changes nothing.
    pub(crate) async fn check_undo_again(&self, report: &Report, label: &str) {
        let content = self.cluster.content();
        self.store.reopen(&report.run);
        self.check_recovery(&format!("{label}, undone again")).await;
        assert_eq!(
            self.cluster.content(),
            content,
            "undoing again changes nothing: {label}"
        );
    }
}

/// A cluster after its first backup. A test needs thousands of them, so they are copies of one.
async fn backed_up(shape: Shape) -> (FakeCluster, MemoryStore) {
    thread_local! {
        static LAST: Cell<Option<(Shape, FakeCluster, MemoryStore)>> = const { Cell::new(None) };
    }
    let known = LAST.take().filter(|(known, ..)| *known == shape);
    let (_, cluster, store) = known.unwrap_or_else(|| (shape, FakeCluster::new(shape), MemoryStore::default()));
    if store.visible().is_empty() {
        let report = backup(&cluster.orchestrator(&store, None), BackupKind::Cluster).await;
        assert_eq!(report.outcome, Outcome::Done, "{report:?}");
    }
    let copy = (cluster.fork(), store.fork());
    LAST.set(Some((shape, cluster, store)));
    copy
}

/// Runs of a cluster that nobody else works on.
pub(crate) trait Alone {
    async fn execute_alone(&self, prepared: Prepared) -> Report;
}

impl Alone for Orchestrator {
    async fn execute_alone(&self, prepared: Prepared) -> Report {
        self.execute(prepared, &Uncontested).await
    }
}

/// A restore with default options.
pub(crate) fn restoring(manifest: Manifest, datasets: Vec<Dataset>) -> RestoreRequest {
    RestoreRequest {
        manifest,
        datasets,
        other_cluster: false,
        previous: Previous::UntilReady,
        kafka_only: false,
        replaces_config: false,
    }
}

pub(crate) async fn backup(orchestrator: &Orchestrator, kind: BackupKind) -> Report {
    let prepared = orchestrator.prepare_backup(BackupRequest { kind }).await;
    orchestrator.execute_alone(prepared).await
}

/// A cluster whose nodes stop and start in groups: three controllers and four brokers.
pub(crate) const GROUPS: Shape = Shape::new(3, 0, 4).overlapping(3);

/// Kafka with `app1`, which starts before a restore's point of no return, `db2`, and `app3`, which starts after it.
pub(crate) const STACK: Shape = Shape::new(1, 0, 1).with_companions(&[0, 1, 0]);

/// The shapes that the exhaustive tests cover.
pub(crate) const SHAPES: [Shape; 4] = [Shape::THREE_AND_THREE, Shape::SINGLE, Shape::COMBINED, Shape::MIXED];
