//! The data of the local node: its facts, and the operations on its directories.

use async_trait::async_trait;
use jiff::Timestamp;
use kbo_core::inventory::Dataset;
use kbo_core::ports::data::reuse::{CompareMode, Delivery, ReuseReport, ReuseRequest};
use kbo_core::ports::node::{
    ArchiveReport, ArchiveRequest, CleanReport, CleanRequest, CleanStopProof, ContainerFacts, ContainerState, DirSpace,
    FactsRequest, FormatReport, FormatRequest, KeptDir, NodeContainer, NodeData, NodeError, NodeErrorKind, NodeFacts,
    SnapshotReport, SnapshotRequest, StageReport, StageRequest, SwapOutcome, SwapRequest, UnitFacts,
};
use kbo_core::ports::stream::{ByteSink, ByteSource};
use kbo_core::run::hazard::StartRisk;
use kbo_transport::agent::spec::NodeSpec;

use super::streams;
use crate::data::snapshot::rescue;
use crate::data::{clean, facts, previous_data, snapshot, swap};
use crate::local::companion::{Sharers, either};
use crate::local::{LocalNode, SnapshotSize, blocking};

#[async_trait]
impl NodeData for LocalNode {
    async fn facts(&self, request: &FactsRequest) -> Result<NodeFacts, NodeError> {
        let dirs = self.spec.dirs_of(&request.datasets);
        let looking = blocking(move || Ok::<_, NodeError>(dirs.iter().map(facts::dir_facts).collect()));
        let of_kafka = async {
            if self.is_companion() {
                return (None, None);
            }
            tokio::join!(self.kafka_version(), self.topic_settings(&request.datasets))
        };
        let (engine, mut container, (kafka_version, topics), dirs) =
            tokio::join!(self.runtime.facts(), self.inspect(), of_kafka, looking);
        let (mut dirs, links): (Vec<_>, Vec<_>) = dirs?;
        let spec = self.spec.clone();
        let (mut kept, mut states) = (blocking(move || kept_dirs(&spec)).await, vec![]);
        // If the engine does not answer, that is the finding.
        if container.is_ok() {
            kept = self.state_facts().await.and_then(|(found, of_state)| {
                states = found;
                Ok([kept?, of_state].concat())
            });
        }
        let (mut kafka, mut unit, mut freezer, mut exit_cause) = (None, None, None, None);
        let (mut needs, mut guests, mut sharers) = (Default::default(), Ok(vec![]), Sharers::default());
        let mut start_risk = None;
        if let Ok(Some(found)) = &mut container {
            if found.facts.state == ContainerState::Running {
                freezer = Some(self.freezer(found.home()).await);
                guests = self.runtime.guests(&self.spec.container, &found.facts.id).await;
            }
            found.facts.state = self.under_its_unit(found.facts.state).await;
            if self.is_companion() {
                exit_cause = self.exit_cause(found, None).await;
                sharers = self.judge_dirs(&found.facts, &mut dirs, links).await?;
                start_risk = self.judge_companions_start(found).await;
            } else {
                let (config, around) = self.kafka_config(found).await;
                exit_cause = self.exit_cause(found, config.as_ref().ok()).await;
                if let (Ok(config), true) = (&config, request.datasets.contains(&Dataset::Config)) {
                    needs = self.needs(found, config).await;
                }
                let mut deadlock = None;
                if let Some(pod) = &self.pod {
                    pod.complete(&mut found.facts.definition, config.as_ref().ok()).await;
                    deadlock = async { pod.deadlock(config.as_ref().ok()?).await }.await;
                }
                let mut setup = config.map(|config| self.setup(found, &config));
                let version = kafka_version.as_deref();
                let (of_scripts, risk) = self.judge_start(found, setup.as_ref().ok(), &around, version).await;
                start_risk = risk;
                if let Ok(setup) = &mut setup {
                    setup.hazards.splice(..0, of_scripts.into_iter().chain(deadlock));
                }
                kafka = Some(setup);
            }
            let specs = self.spec.dirs_of(&request.datasets);
            self.judge_extent(&found.facts, &specs, &mut dirs).await;
            self.judge_coverage(found, &specs, &mut dirs).await;
            unit = self.owner_of(&found.facts, engine.is_ok()).await?;
        }
        if let (Ok(None), Some(name)) = (&container, &self.spec.unit) {
            start_risk = self.unit_doubt().await.map(|unit| StartRisk::new(unit.doubt));
            let active = self.systemctl.is_starting(name).await;
            unit = Some(UnitFacts {
                name: name.clone(),
                active,
                ..UnitFacts::default()
            });
        }
        let log_dirs = self.log_dirs(container.iter().flatten().next()).await?;
        if let Some(Ok(setup)) = &mut kafka {
            (setup.needs, setup.small_files) = needs;
            setup.in_container = self.in_container(setup, &log_dirs).await;
        }
        dirs.iter_mut().for_each(|dir| self.spec.retell_facts(dir));
        Ok(NodeFacts {
            clock: Timestamp::now(),
            cpus: std::thread::available_parallelism().map_or(1, |n| u32::try_from(n.get()).unwrap_or(u32::MAX)),
            engine,
            container: container.map(|found| found.map(|container| container.facts)),
            kafka_version,
            dirs,
            sharers: sharers.writers,
            readers: sharers.readers,
            streams: states,
            leases: Vec::new(),
            kafka,
            unit,
            kept: kept.map_err(|error| self.spec.retold_error(error)),
            freezer,
            frozen_by: self.frozen_by().await,
            topics,
            log_dirs,
            exit_cause,
            start_risk,
            guests: guests.inspect_err(|error| tracing::warn!(%error)).unwrap_or_default(),
        })
    }

    async fn space(&self, datasets: &[Dataset]) -> Result<Vec<DirSpace>, NodeError> {
        let dirs = self.spec.dirs_of(datasets);
        blocking(move || dirs.iter().map(facts::dir_space).collect::<Result<_, _>>()).await
    }

    async fn prove_clean(&self) -> Result<CleanStopProof, NodeError> {
        self.at_rest("proving a clean stop").await?;
        if self.is_companion() {
            return Ok(CleanStopProof {
                killed: false,
                clean: true,
                dirs: vec![],
            });
        }
        let (role, dirs) = (self.spec.role, self.spec.dirs_of(&[Dataset::Data]));
        let mut proof = blocking(move || clean::prove(&dirs, role)).await?;
        if let Some(service) = &self.service {
            proof.killed = service.was_killed().await;
        }
        Ok(proof)
    }

    async fn snapshot(&self, request: &SnapshotRequest) -> Result<SnapshotReport, NodeError> {
        if request.datasets.contains(&Dataset::Data) {
            self.at_rest("a snapshot of its data").await?;
        }
        let (run, dirs) = (request.run.clone(), self.spec.dirs_of(&request.datasets));
        let copies = self.copies().take_if(|(of, _)| *of == run && !dirs.is_empty());
        let mut report = blocking(move || match copies {
            Some((_, mut mirror)) => mirror.take(None).and_then(|()| mirror.keep()),
            None => rescue::keep_unsaved(&run, &dirs).and_then(|()| snapshot::take(&run, &dirs)),
        })
        .await?;
        self.note_snapshot(&request.run, &mut report);
        Ok(report)
    }

    async fn archive(&self, request: &ArchiveRequest, sink: &mut dyn ByteSink) -> Result<ArchiveReport, NodeError> {
        if !request.mounted_files.is_empty() {
            return self.archive_mounted(request, sink).await;
        }
        let dirs = self.spec.dirs_of(&[request.dataset]);
        let total = match &*self.snapshot.lock() {
            Some(SnapshotSize { run, bytes }) if *run == request.run => bytes
                .iter()
                .filter(|(dataset, _)| *dataset == request.dataset)
                .map(|(_, bytes)| bytes)
                .sum(),
            _ => 0,
        };
        let progress = self.progress_of(format!("archive {}", request.dataset), total);
        let report = streams::archive(request.clone(), (dirs.clone(), self.spec.role), progress, sink).await?;
        let run = request.run.clone();
        blocking(move || {
            rescue::note_archived(&run, &dirs);
            Ok::<_, NodeError>(report)
        })
        .await
    }

    async fn reuse(&self, request: &ReuseRequest) -> Result<ReuseReport, NodeError> {
        let (asked, dirs) = (request.clone(), self.spec.dirs_of(&[Dataset::Data]));
        let report = blocking(move || crate::data::reuse::compare(&asked, &dirs)).await?;
        if matches!(request.scrutiny, CompareMode::Hash | CompareMode::TrustVerified) {
            self.progress_of(format!("stage {}", Dataset::Data), request.progress.1)(
                request.progress.0 + report.held.values().sum::<u64>(),
            );
        }
        Ok(report)
    }

    async fn stage(&self, request: &StageRequest, source: &mut dyn ByteSource) -> Result<StageReport, NodeError> {
        let dirs = self.spec.dirs_of(&[request.dataset]);
        let progress = self.progress_of(format!("stage {}", request.dataset), request.raw_size);
        let held = match request.changes.delivery {
            Delivery::Rest(held) => held,
            _ => 0,
        };
        streams::stage(request.clone(), dirs, move |done| progress(held + done), source).await
    }

    async fn format(&self, request: &FormatRequest) -> Result<FormatReport, NodeError> {
        self.at_rest("formatting its log dirs").await?;
        self.format_log_dirs(request).await
    }

    async fn swap(&self, request: &SwapRequest) -> Result<SwapOutcome, NodeError> {
        self.at_rest("a swap").await?;
        self.refuse_beyond(&self.spec.dirs_of(&request.datasets)).await?;
        let of_state = self.set_state_aside(request).await?;
        if self.is_state_alone(request) {
            return self.unless_started(request, of_state).await;
        }
        let (run, dirs) = (request.run.clone(), self.spec.dirs_of(&request.datasets));
        let of = request.previous_of.clone();
        let swapped = self.watched(&request.run, move || {
            if let Some(of) = of {
                previous_data::stage(&run, &of, &dirs)?;
            }
            swap::swap(&run, &dirs)
        });
        let swapped = swapped.await?;
        *self.swapped_for() = self.is_companion().then(|| request.run.clone());
        self.refuse_mixed(&request.run)?;
        self.cover_the_image();
        self.unless_started(request, either(of_state, swapped)).await
    }

    async fn swap_back(&self, request: &SwapRequest) -> Result<SwapOutcome, NodeError> {
        let (run, dirs) = (request.run.clone(), self.spec.dirs_of(&request.datasets));
        let of_state = self.put_state_back(request).await?;
        // If the run has no work folder here, it has swapped nothing, so Kafka need not be stopped.
        if !self.has_work(&run, &dirs).await? {
            self.refuse_lost(request)?;
            return match of_state {
                SwapOutcome::Swapped => self.unless_started(request, of_state).await,
                SwapOutcome::AlreadySwapped => Ok(of_state),
            };
        }
        self.at_rest("swapping back").await?;
        let swapped = self.watched(&request.run, move || swap::swap_back(&run, &dirs)).await?;
        *self.swapped_for() = None;
        self.unless_started(request, either(of_state, swapped)).await
    }

    async fn clean(&self, request: &CleanRequest) -> Result<CleanReport, NodeError> {
        self.thaw_for(request).await;
        // Cleaning up reverts a half-done exchange.
        if self.refuse_torn().await.is_err() {
            self.at_rest("mending its half-replaced data").await?;
        }
        self.end_watch().await?;
        *self.swapped_for() = None;
        *self.copies() = None;
        let (asked, dirs) = (request.clone(), self.spec.dirs.clone());
        let mut report = blocking(move || clean::remove(&dirs, &asked)).await?;
        for of_state in self.clean_state(request).await? {
            report.kept.extend(of_state.kept);
            report.removed.extend(of_state.removed);
        }
        report.kept.iter_mut().for_each(|path| *path = self.spec.retold(path));
        report.removed.sort();
        report.removed.dedup();
        Ok(report)
    }
}

impl LocalNode {
    /// No lock keeps Kafka away from its configuration or its layer, and none a companion from its data, so a container that has started during the swap may have read old files, or
    /// some of each. On this error a run stops the container and repeats the request, as if it had been up before.
    async fn unless_started(&self, request: &SwapRequest, outcome: SwapOutcome) -> Result<SwapOutcome, NodeError> {
        let is_unguarded =
            request.datasets.contains(&Dataset::Config) || !self.unmounted.is_empty() || self.is_companion();
        if is_unguarded && self.state().await.is_ok_and(ContainerState::is_up) {
            let text = format!("{} was started while its files were replaced", self.called());
            return Err(NodeError::new(NodeErrorKind::State, text).hint("stop it, and run the command again"));
        }
        Ok(outcome)
    }
}

impl LocalNode {
    /// The unit or the StatefulSet that starts a container.
    async fn owner_of(&self, container: &ContainerFacts, engine_answers: bool) -> Result<Option<UnitFacts>, NodeError> {
        Ok(match (&self.service, &self.pod) {
            (Some(service), _) => service.unit_facts().await,
            (_, Some(pod)) if engine_answers => Some(pod.owner_facts().await?),
            _ => self.systemctl.unit_of(&self.spec.container, container).await,
        })
    }
}

/// The data that runs have kept, with their paths on the engine's machine.
fn kept_dirs(spec: &NodeSpec) -> Result<Vec<KeptDir>, kbo_disk::Error> {
    let mut all = vec![];
    for dir in &spec.dirs {
        let hosted = [spec.on_the_host(dir)];
        for mut kept in crate::data::previous_data::list(&hosted)? {
            kept.dir = kept.dir.replace(&hosted[0].label, &dir.label);
            all.push(kept);
        }
    }
    all.sort_by(|one, other| (&one.run, &one.dir).cmp(&(&other.run, &other.dir)));
    Ok(all)
}
