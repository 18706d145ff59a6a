//! What a stop and a start of the container would do to its Kafka's data and clients.

use std::cell::RefCell;
use std::fs;
use std::path::Path;
use std::time::SystemTime;

use jiff::Timestamp;
use kbo_core::container::published_ports;
use kbo_core::ports::node::{Incarnation, KafkaSetup, NodeError};
use kbo_core::run::hazard::{Deed, Doubt, Hazard, StartRisk, Suspicion};
use kbo_kafka::settings::config::NodeKafkaConfig;
use kbo_kafka::settings::launch::{Premises, Process};
use kbo_kafka::settings::surroundings::{EngineFiles, Surroundings};
use rustix::fs::OFlags;

use crate::data::survivors;
use crate::data::survivors::Tenure;
use crate::local::runner::processes::Processes;
use crate::local::{Inspected, LocalNode, blocking};

/// A process that runs between a stop of the node and the end of its next start.
#[derive(Clone)]
pub(crate) struct Starter {
    /// Where it is configured, for messages.
    pub(crate) place: String,
    pub(crate) process: Process,
    pub(crate) part: Part,
    pub(crate) environment: Vec<(String, String)>,
    /// As it sees them.
    pub(crate) log_dirs: Vec<String>,
    /// The targets of its mounts.
    pub(crate) mounts: Vec<String>,
    /// Directories, each with whether Kafka's container has the same files there. The innermost one counts.
    pub(crate) views: Vec<(String, bool)>,
    /// Its image, if an entrypoint of that may run before the command.
    pub(crate) unknown_image: Option<String>,
    /// Whether it raises no doubt, because a vendor's chart or operator has brought it.
    pub(crate) is_trusted: bool,
}

/// What a process means for Kafka's start.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Part {
    /// Kafka does not start if it fails.
    Vital,
    /// It runs before Kafka, and may fail.
    Optional,
    /// It runs beside Kafka, so nothing that it does is certain to come first.
    Concurrent,
}

impl Starter {
    /// Whether Kafka's container has the same file at this path.
    pub(crate) fn shares(&self, path: &str) -> bool {
        let around = self.views.iter().filter(|(dir, _)| Path::new(path).starts_with(dir));
        around
            .max_by_key(|(dir, _)| dir.len())
            .is_none_or(|(_, is_same)| *is_same)
    }
}

/// What the scripts of a node show.
#[derive(Default)]
struct Reading {
    hazards: Vec<Hazard>,
    doubts: Vec<Doubt>,
    /// The paths of those that are mounted, and so can change.
    mounted: Vec<String>,
}

impl Reading {
    fn add(&mut self, starter: &Starter, around: &Surroundings, is_pod: bool, compares_ids: bool) {
        let mounted = RefCell::new(&mut self.mounted);
        let file = |path: &str| {
            let text = starter.shares(path).then(|| around.script(path))??;
            if starter.mounts.iter().any(|mount| Path::new(path).starts_with(mount)) {
                mounted.borrow_mut().push(path.to_owned());
            }
            Some(text)
        };
        let premises = Premises {
            environment: &starter.environment,
            has_hidden_variables: is_pod,
            log_dirs: &starter.log_dirs,
            mounts: &starter.mounts,
            compares_ids,
            file: &file,
        };
        if starter.part != Part::Concurrent {
            let mut found = premises.hazards(&starter.place, &starter.process, starter.part == Part::Vital);
            found.retain(|hazard| self.hazards.iter().all(|known| known.deed != hazard.deed));
            self.hazards.extend(found);
        }
        if !starter.is_trusted {
            let entrypoint = |image| Doubt::new(Suspicion::Program, format!("the entrypoint of the image {image}"));
            self.doubts.extend(starter.unknown_image.as_ref().map(entrypoint));
            self.doubts.extend(premises.doubt(&starter.place, &starter.process));
        }
    }
}

impl LocalNode {
    /// What the next start surely does, and what it may do. `around` has the files of the container, and `version` is that of its
    /// running Kafka.
    pub(crate) async fn judge_start(
        &self,
        container: &Inspected,
        setup: Option<&KafkaSetup>,
        around: &Surroundings,
        version: Option<&str>,
    ) -> (Vec<Hazard>, Option<StartRisk>) {
        let numbers = version.map(|version| Vec::from_iter(version.split('.').flat_map(str::parse::<u32>)));
        // Confluent's 7.7 is Kafka 3.7.
        let is_old = matches!(numbers.as_deref(), Some([3 | 7, ..7, ..]));
        let reading = self.read_start(container, setup, around, !is_old).await;
        let mut reading = reading.unwrap_or_else(|| Reading {
            doubts: vec![Doubt::new(Suspicion::Program, "its command".to_owned())],
            ..Reading::default()
        });
        let of_unit = self.unit_doubt().await;
        reading.doubts.extend(of_unit.as_ref().map(|unit| unit.doubt.clone()));
        let Some(doubt) = Doubt::gravest(reading.doubts) else {
            return (reading.hazards, None);
        };
        let mut risk = StartRisk::new(doubt);
        // A snapshot's links are the live files, wherever it lies. And it is gone before a script that waits for Kafka deletes a topic.
        risk.is_exposed =
            self.is_exposed(container) || of_unit.is_some() || risk.doubt.suspicion <= Suspicion::Overwrite;
        if risk.doubt.suspicion != Suspicion::Deletion
            && let Some(tenure) = self.tenure(container).await
            && of_unit.and_then(|unit| unit.edited) < Some(tenure.restarted)
            && self.last_edit(container, &reading.mounted) < Some(tenure.restarted)
        {
            let dirs = self.spec.log_dirs();
            let looked = blocking(move || Ok::<_, NodeError>(survivors::exist(&dirs, tenure))).await;
            risk.has_survivors = looked == Ok(true);
        }
        (reading.hazards, Some(risk))
    }

    /// A companion is a program that kbo cannot read, and has no log dir. But its script may delete a topic at every start.
    pub(crate) async fn judge_companions_start(&self, container: &Inspected) -> Option<StartRisk> {
        let around = self.surroundings(&container.env, &container.facts.mounts);
        let reading = self.read_start(container, None, &around, true).await?;
        let doubt = Doubt::gravest(reading.doubts).filter(|doubt| doubt.suspicion == Suspicion::Deletion);
        doubt.map(StartRisk::new)
    }

    async fn read_start(
        &self,
        container: &Inspected,
        setup: Option<&KafkaSetup>,
        around: &Surroundings,
        compares_ids: bool,
    ) -> Option<Reading> {
        let (starters, is_pod) = (self.starters(container, setup).await?, self.pod.is_some());
        let around = Surroundings {
            lent: EngineFiles::by_engine(),
            ..around.clone()
        };
        let (entrance, mut rounds) = (Processes::of(container.home()).entrance(), 0);
        loop {
            let (starters, files) = (starters.clone(), around.clone());
            let reading = blocking(move || {
                let mut reading = Reading::default();
                starters
                    .iter()
                    .for_each(|one| reading.add(one, &files, is_pod, compares_ids));
                Ok::<_, NodeError>(reading)
            });
            let reading = reading.await.ok();
            if !self.lend(&around.lent, entrance, &mut rounds).await {
                return reading;
            }
        }
    }

    async fn starters(&self, container: &Inspected, setup: Option<&KafkaSetup>) -> Option<Vec<Starter>> {
        if let Some(pod) = &self.pod {
            return pod.starters().await;
        }
        let mut log_dirs = Vec::from_iter(setup.iter().flat_map(|setup| setup.dirs()).map(|dir| dir.path.clone()));
        for dir in self.spec.log_dirs() {
            let seen = self.seen_inside(&container.facts, &self.on_host(&dir)).into_iter();
            log_dirs.extend(seen.map(|(_, path)| path.to_string_lossy().trim_end_matches('/').to_owned()));
            log_dirs.extend(self.unmounted_at(container, &dir.label).map(|_| dir.label.clone()));
        }
        let mut commands = match &self.service {
            Some(service) => service.other_commands().await,
            None => vec![],
        };
        let own = Process {
            command: container.command.clone(),
            working_dir: container.working_dir.clone(),
        };
        commands.push(("its command".to_owned(), own, true));
        let starter = |(place, process, is_vital): (String, _, _)| Starter {
            part: if is_vital {
                Part::Vital
            } else if place.ends_with("ExecStartPost=") {
                Part::Concurrent
            } else {
                Part::Optional
            },
            place,
            process,
            // A running Kafka has what its scripts have set, and the next start begins without that.
            environment: container.env.clone(),
            log_dirs: log_dirs.clone(),
            mounts: container.targets(),
            views: vec![],
            unknown_image: None,
            is_trusted: false,
        };
        Some(commands.into_iter().map(starter).collect())
    }

    /// The time in which the node ran as it is set up now, before its latest start.
    async fn tenure(&self, container: &Inspected) -> Option<Tenure> {
        if let Some(pod) = &self.pod {
            return pod.tenure().await;
        }
        let time = |text: &str| {
            text.parse::<Timestamp>()
                .ok()
                .and_then(|time| SystemTime::try_from(time).ok())
        };
        let run = container.facts.incarnation.as_ref().filter(|run| run.has_run())?;
        let unit_files = container.facts.definition["Service"]["Files"].as_object();
        let from = match unit_files {
            Some(files) => files
                .keys()
                .filter_map(|path| fs::metadata(path).ok()?.modified().ok())
                .max()?,
            None if run.finished == Incarnation::NEVER => return None,
            None => time(self.runtime.raw(&self.spec.container).await.ok()??["Created"].as_str()?)?,
        };
        Some(Tenure {
            from,
            restarted: time(&run.started)?,
            // Compose creates a container before it stops the one that it replaces, and a stopped one may have run only once.
            has_predecessor: unit_files.is_some() || !container.facts.state.is_up(),
        })
    }

    /// When one of these files of the container was last written.
    fn last_edit(&self, container: &Inspected, paths: &[String]) -> Option<SystemTime> {
        let entrance = Processes::of(container.home()).entrance();
        let written = |path: &String| {
            let inside = entrance.and_then(|entrance| entrance.open(path, OFlags::RDONLY).ok()?.metadata().ok());
            let outside = || fs::metadata(self.spec.in_container(&container.facts.mounts, path)?).ok();
            inside.or_else(outside)?.modified().ok()
        };
        paths.iter().filter_map(written).max()
    }
}

/// The advertised ports that the engine has chosen for this start of the container.
pub(crate) fn drawn_ports(container: &Inspected, config: &NodeKafkaConfig) -> Vec<Hazard> {
    let mut ports = published_ports(&container.facts.definition);
    ports.retain(|port| port.is_drawn && config.advertised.iter().any(|one| one.port == port.outer));
    let hazard = |outer, inner: &str| {
        let inner = inner.trim_end_matches("/tcp").to_owned();
        Hazard::new(Deed::DrawsPort { outer, inner }, "advertised.listeners".to_owned())
    };
    ports.iter().map(|port| hazard(port.outer, &port.inner)).collect()
}
