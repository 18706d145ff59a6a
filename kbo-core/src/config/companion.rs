//! Validates `[[companion]]`.

use std::path::Path;
use std::time::Duration;

use super::raw::{OneOrMany, Raw, RawCompanion, TransportKind};
use super::runner::unit;
use super::ssh_config::SshConfig;
use super::validate::{Route, absolute, access, disjoint, id, route, seconds, value};
use super::{Access, Config, ConfigError};
use crate::ids::NodeName;
use crate::inventory::{Companion, Readiness};

impl Config {
    /// Adds the companion of a table at the end of the start order.
    pub(super) fn with_companion(
        mut self,
        raw: &Raw,
        table: &RawCompanion,
        home: Option<&Path>,
        ssh_config: &SshConfig,
    ) -> Result<Self, ConfigError> {
        let companion = table.companion()?;
        if self.cluster.member(&companion.name).is_some() {
            let why = "a node or another companion has this name";
            let instead = "another name, and the container's name as `container`";
            return Err(value("companion.name", format!("{:?}", table.name), why, instead));
        }
        let access = access(raw, &table.route(raw), home, ssh_config)?;
        // It reads like the port to wait for, and would be ignored.
        if let (Some(port), Access::Docker { .. } | Access::Local) = (table.port, &access) {
            let why = "the port of an SSH server, but this companion is not reached over SSH";
            return Err(value(
                &table.path("port"),
                port,
                why,
                &format!("ready_port = {port} to wait for it"),
            ));
        }
        self.refuse_overlap(table, &companion, &access)?;
        for (other, _) in self.access.iter().filter(|(_, its)| is_same_machine(&access, its)) {
            let pairs = [(&companion.name, other), (other, &companion.name)];
            self.settings
                .same_machine
                .extend(pairs.map(|(one, two)| (one.clone(), two.clone())));
        }
        self.access.insert(companion.name.clone(), access);
        let companions = [self.cluster.companions(), &[companion]].concat();
        self.cluster = self.cluster.with_companions(companions)?;
        Ok(self)
    }

    /// A container or a directory with two owners would be stopped or replaced twice.
    fn refuse_overlap(&self, table: &RawCompanion, companion: &Companion, access: &Access) -> Result<(), ConfigError> {
        // Paths in a container are its own, and a volume may be mounted within another. The agent compares the real ones.
        let has_host_paths = !matches!(access, Access::Docker { .. });
        if has_host_paths {
            let dirs: Vec<_> = companion.data.iter().map(|dir| ("data", dir)).collect();
            disjoint(|key| table.path(key), &dirs)?;
        }
        let apart = |other: &Path, owner: &str| {
            let overlaps = |dir: &&String| other.starts_with(dir) || Path::new(dir).starts_with(other);
            let Some(dir) = companion.data.iter().find(overlaps) else {
                return Ok(());
            };
            let why = format!("overlaps {} of {owner}", other.display());
            let instead = "a directory of the host that only this companion has";
            Err(value(&table.path("data"), format!("{dir:?}"), &why, instead))
        };
        for member in self.cluster.members() {
            if !self
                .access
                .get(member.name())
                .is_some_and(|other| is_same_host(access, other))
            {
                continue;
            }
            if member.container() == companion.container {
                let why = format!("already the container of {}", member.name());
                let given = format!("{:?}", companion.container);
                return Err(value(
                    &table.path("container"),
                    given,
                    &why,
                    "one table for each container",
                ));
            }
            if has_host_paths {
                (member.all_dirs().iter()).try_for_each(|dir| apart(dir.as_ref(), member.name().as_str()))?;
            }
        }
        if *access == Access::Local {
            apart(&self.storage.cold, "the store")?;
            (self.storage.repositories.iter().map(|one| &one.settings))
                .try_for_each(|repository| apart(&repository.path, "a repository"))?;
        }
        Ok(())
    }
}

fn is_same_host(one: &Access, other: &Access) -> bool {
    match (one, other) {
        (Access::Ssh(one), Access::Ssh(other)) => {
            (one.way().map(|hop| (&hop.host, hop.port))).eq(other.way().map(|hop| (&hop.host, hop.port)))
        }
        _ => one == other,
    }
}

/// Unlike [`is_same_host`], whatever the paths of the two mean.
fn is_same_machine(one: &Access, other: &Access) -> bool {
    match (one, other) {
        (Access::Local, Access::Docker { host, .. }) | (Access::Docker { host, .. }, Access::Local) => {
            host.starts_with("unix://")
        }
        _ => is_same_host(one, other),
    }
}

impl RawCompanion {
    /// A key as errors name it.
    fn path(&self, key: &str) -> String {
        format!("companion.{}.{key}", self.name)
    }

    fn companion(&self) -> Result<Companion, ConfigError> {
        let name = id("companion.name", &self.name)?;
        let container: NodeName = id(&self.path("container"), self.container.as_ref().unwrap_or(&self.name))?;
        let paths: &[String] = match &self.data {
            None => &[],
            Some(OneOrMany::One(path)) => std::slice::from_ref(path),
            Some(OneOrMany::Many(paths)) => paths,
        };
        let data = paths.iter().map(|path| absolute(&self.path("data"), path));
        let data = data.collect::<Result<Vec<_>, _>>()?;
        let time = |key, given: Option<u64>| {
            given
                .map(|_| seconds(&self.path(key), given, Duration::ZERO))
                .transpose()
        };
        Ok(Companion {
            name,
            container: container.to_string(),
            data,
            unit: unit(&self.path("unit"), self.unit.as_deref())?,
            ready: self.readiness()?,
            ready_timeout: time("ready_timeout_seconds", self.ready_timeout_seconds)?,
            stop_timeout: time("stop_timeout_seconds", self.stop_timeout_seconds)?,
        })
    }

    fn readiness(&self) -> Result<Readiness, ConfigError> {
        match (self.ready_port, &self.ready_command) {
            (None, None) => Ok(Readiness::Health),
            (Some(0), _) => Err(value(&self.path("ready_port"), 0, "not a port", "1 to 65535")),
            (Some(port), None) => Ok(Readiness::Port(port)),
            (Some(port), Some(_)) => Err(value(
                &self.path("ready_port"),
                port,
                "ready_command is set too",
                "only one of them",
            )),
            (None, Some(OneOrMany::One(line))) if !line.trim().is_empty() => {
                Ok(Readiness::Command(["sh", "-c", line].map(str::to_owned).into()))
            }
            (None, Some(OneOrMany::Many(words))) if words.first().is_some_and(|word| !word.trim().is_empty()) => {
                Ok(Readiness::Command(words.clone()))
            }
            (None, Some(_)) => Err(value(
                &self.path("ready_command"),
                "\"\"",
                "names no program",
                "a command such as [\"pg_isready\"]",
            )),
        }
    }

    fn route(&self, raw: &Raw) -> Route {
        // The other transports ignore `host`, and would take a container of the same name beside the nodes.
        let is_elsewhere = self.host.is_some() && raw.node.iter().all(|node| node.host != self.host);
        Route {
            transport: self.transport.or(is_elsewhere.then_some(TransportKind::Ssh)),
            ..route!("companion", self)
        }
    }
}
