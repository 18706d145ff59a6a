//! How a lab comes up, and goes down again.

use std::collections::HashMap;
use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use super::client::Pool;
use super::node::Lab;
use super::shell::end_of;
use super::state::State;
use super::{Kind, Shape, docker_cluster, kafka, paths, ssh_cluster};

impl Lab {
    /// Starts a cluster and waits until it accepts records. If it is already up, only starts nodes that are down.
    ///
    /// # Errors
    ///
    /// Fails if the machine lacks something, or if Kafka does not start. What
    /// exists by then is kept for analysis; the next `up` or `down` removes it.
    pub fn up(kind: Kind) -> Result<Self> {
        Self::up_in(kind, &Shape::default())
    }

    /// The same in this shape. A cluster that is up keeps the shape that it has.
    pub(crate) fn up_in(kind: Kind, shape: &Shape) -> Result<Self> {
        Self::up_with(kind, kafka::wanted_version(), shape)
    }

    /// Starts the cluster of containers in this shape, with this version of Kafka or the default. One that is up and
    /// differs from that is taken down first.
    ///
    /// # Errors
    ///
    /// The same as [`Lab::up`].
    pub fn up_as(shape: &Shape, version: Option<&str>) -> Result<Self> {
        let version = version.map(str::to_owned).or_else(kafka::wanted_version);
        let is_it = |lab: Self| {
            lab.state.shape == *shape
                && version
                    .as_ref()
                    .is_none_or(|version| *version == lab.state.kafka_version)
        };
        if !Self::open_if_present(Kind::Docker)?.is_some_and(is_it) {
            Self::down(Kind::Docker)?;
        }
        Self::up_with(Kind::Docker, version, shape)
    }

    /// Takes the cluster down and starts one like it, without any data.
    ///
    /// # Errors
    ///
    /// The same as [`Lab::down`] and [`Lab::up`].
    pub fn again(&self) -> Result<Self> {
        Self::down(self.kind)?;
        Self::up_with(self.kind, Some(self.state.kafka_version.clone()), &self.state.shape)
    }

    fn up_with(kind: Kind, version: Option<String>, shape: &Shape) -> Result<Self> {
        let _lock = paths::lock()?;
        if let Some(lab) = Self::standing(kind, version.as_deref())? {
            for node in &lab.nodes {
                lab.start(&node.name)?;
            }
            lab.await_start(&[])?;
            return Ok(lab);
        }
        // Do this even if the state file is missing, because a removal may have been interrupted.
        if paths::lab_dir(kind)?.exists() {
            crate::say(&format!("lab: removing what is left of an earlier {} lab", kind.name()));
            Self::remove(kind)?;
        }
        let mut state = State::new(
            version.unwrap_or_else(|| kafka::DEFAULT_VERSION.to_owned()),
            shape.clone(),
        );
        state.save(kind)?;
        match kind {
            Kind::Ssh => ssh_cluster::up(&mut state)?,
            Kind::Docker => docker_cluster::up(&state)?,
        }
        let lab = Self {
            kind,
            state,
            nodes: kafka::nodes_of(kind, shape),
            clients: Pool::default(),
        };
        crate::say("lab: waiting for Kafka");
        lab.await_start(&["--write"])?;
        let mut state = lab.state.clone();
        state.complete = true;
        state.save(kind)?;
        Ok(Self { state, ..lab })
    }

    /// Waits for the client's `ready` with these options. Fails as soon as a node has ended, with its log.
    pub(super) fn await_start(&self, options: &[&str]) -> Result<()> {
        let brokers = self.brokers().count().to_string();
        let ready = [&["ready", "--brokers", &brokers, "--timeout", "3"], options].concat();
        let (mut client, begun, mut starts) = (self.client_serving()?, Instant::now(), HashMap::new());
        while let Err(error) = client.run(&ready) {
            for node in &self.nodes {
                let inspect = ["inspect", "--format={{.State.Status}} {{.State.StartedAt}}", &node.name];
                let state = self.docker(node)?.args(inspect).output()?;
                // The engine starts a node again that has ended.
                if !state.starts_with("running ") || *starts.entry(&node.name).or_insert(state.clone()) != state {
                    self.keep_logs("start");
                    bail!("Kafka has ended in {}:\n{}", node.name, end_of(&self.log_of(node)?));
                }
            }
            if begun.elapsed() > Duration::from_secs(180) || !client.is_there() {
                self.keep_logs("start");
                return Err(error);
            }
        }
        if !self.is_secured() {
            self.clients.idle().push(client);
        }
        Ok(())
    }

    /// Returns the lab if it is complete and has the requested version of Kafka.
    fn standing(kind: Kind, wanted: Option<&str>) -> Result<Option<Self>> {
        let Some(lab) = Self::open_if_present(kind)? else {
            return Ok(None);
        };
        if !lab.state.complete || lab.nodes.iter().any(|node| lab.container_state(&node.name).is_err()) {
            return Ok(None);
        }
        match wanted {
            Some(wanted) if wanted != lab.state.kafka_version => bail!(
                "the {0} lab runs Kafka {1}, not {wanted}; take the lab down first with `cargo xtask lab down {0}`",
                kind.name(),
                lab.state.kafka_version
            ),
            _ => Ok(Some(lab)),
        }
    }

    /// Takes a cluster down and removes everything that belongs to it. Does nothing if there is none.
    ///
    /// # Errors
    ///
    /// Fails if something cannot be removed. It is safe to call it again.
    pub fn down(kind: Kind) -> Result<()> {
        let _lock = paths::lock()?;
        Self::remove(kind)
    }

    fn remove(kind: Kind) -> Result<()> {
        match kind {
            Kind::Ssh => ssh_cluster::down()?,
            Kind::Docker => docker_cluster::down()?,
        }
        let dir = paths::lab_dir(kind)?;
        if dir.exists() {
            fs::remove_dir_all(&dir).with_context(|| format!("cannot remove {}", dir.display()))?;
        }
        Ok(())
    }

    /// Opens the running lab.
    ///
    /// # Errors
    ///
    /// Fails if there is none.
    pub fn open(kind: Kind) -> Result<Self> {
        match Self::open_if_present(kind)? {
            Some(lab) => Ok(lab),
            None => bail!(
                "the {0} lab is down; start it with `cargo xtask lab up {0}`",
                kind.name()
            ),
        }
    }

    pub(super) fn open_if_present(kind: Kind) -> Result<Option<Self>> {
        Ok(State::load(kind)?.map(|state| Self {
            kind,
            nodes: kafka::nodes_of(kind, &state.shape),
            clients: Pool::default(),
            state,
        }))
    }
}
