//! Which services of a Compose project depend on which.
//!
//! Compose 2 notes it in a label, as `SERVICE[:CONDITION[:RESTART]],...`. The project's files stand in where there is none: with
//! Compose 1 and podman-compose, after `up --no-deps`, and for a job whose container was removed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use kbo_transport::survey::Service;

use crate::setup::config;
use crate::setup::import::yaml;
use crate::setup::import::yaml::Value;

#[derive(Default)]
pub(super) struct Dependencies {
    /// It lacks the services of which neither a label nor a file tells.
    direct: BTreeMap<String, BTreeSet<String>>,
    /// The services for whose end others wait.
    pub(super) jobs: BTreeSet<String>,
}

impl Dependencies {
    /// `has_files` is false if the project's paths are those of another machine.
    pub(super) fn of(services: &[&Service], has_files: bool) -> Self {
        let (mut all, mut files) = (Self::default(), BTreeSet::new());
        for service in services {
            if let Some(label) = service.label("depends_on") {
                all.add(&service.name, label.split_terminator(','));
            }
            let folder = Path::new(service.label("project.working_dir").unwrap_or_default());
            let names = service
                .label("project.config_files")
                .unwrap_or_default()
                .split_terminator(',');
            files.extend(names.map(|name| folder.join(name)));
        }
        // A label without conditions does not tell of jobs.
        let is_labelled = |name: &str| {
            let mut its = services.iter().filter(|one| one.name == name);
            its.any(|one| one.label("depends_on").is_some_and(|label| label.contains(':')))
        };
        for document in files.iter().filter(|_| has_files).map(|file| document(file)) {
            let Some(Value::Table(services)) = document.as_ref().and_then(|document| document.get("services")) else {
                continue;
            };
            for (name, _, service) in services {
                if !is_labelled(name) {
                    all.add(name, entries(service).iter().map(String::as_str));
                }
            }
        }
        all
    }

    fn add<'a>(&mut self, service: &str, entries: impl Iterator<Item = &'a str>) {
        let needs = self.direct.entry(service.to_owned()).or_default();
        for entry in entries {
            let (name, condition) = entry.split_once(':').unwrap_or((entry, ""));
            needs.insert(name.to_owned());
            if condition.starts_with("service_completed_successfully") {
                self.jobs.insert(name.to_owned());
            }
        }
    }

    pub(super) fn knows(&self, service: &str) -> bool {
        self.direct.contains_key(service)
    }

    /// The service, and all that it depends on through others.
    pub(super) fn closure<'a>(&'a self, service: &'a str) -> BTreeSet<&'a str> {
        let (mut found, mut open) = (BTreeSet::new(), vec![service]);
        while let Some(next) = open.pop() {
            if found.insert(next) {
                open.extend(self.direct.get(next).into_iter().flatten().map(String::as_str));
            }
        }
        found
    }
}

fn document(file: &Path) -> Option<Value> {
    // `docker compose -f /dev/stdin` names no file.
    let is_file = !file.starts_with("/dev") && file.is_file();
    yaml::parse(&config::read(is_file.then_some(file)?).ok()?).ok()
}

/// The hooks that the files on this machine give the service of the container with these labels.
pub(crate) fn compose_hooks(labels: &serde_json::Value) -> Vec<&'static str> {
    let label = |name: &str| {
        labels[format!("com.docker.compose.{name}")]
            .as_str()
            .unwrap_or_default()
    };
    let files = label("project.config_files").split_terminator(',');
    let documents: Vec<Value> = files
        .filter_map(|name| document(&Path::new(label("project.working_dir")).join(name)))
        .collect();
    let has = |hook: &&str| {
        documents.iter().any(|one| {
            one.get("services")
                .and_then(|all| all.get(label("service"))?.get(hook))
                .is_some()
        })
    };
    ["post_start", "pre_stop"].into_iter().filter(has).collect()
}

/// What the label would say. Links, shared volumes and a shared network are dependencies too.
fn entries(service: &Value) -> Vec<String> {
    let network = service
        .get("network_mode")
        .and_then(|mode| mode.text()?.strip_prefix("service:"));
    let mut entries = Vec::from_iter(network.map(str::to_owned));
    for value in ["depends_on", "links", "volumes_from"]
        .iter()
        .filter_map(|key| service.get(key))
    {
        match value {
            Value::Table(table) => entries.extend(table.iter().map(|(name, _, how)| {
                format!(
                    "{name}:{}",
                    how.get("condition").and_then(Value::text).unwrap_or_default()
                )
            })),
            list => entries.extend(list.texts(std::iter::once)),
        }
    }
    entries
}
