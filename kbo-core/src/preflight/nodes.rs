//! Findings about each node by itself: engine, container, clock and directories.

use jiff::SignedDuration;

use super::log_dirs::is_same;
use super::{Finding, FindingKind, Judge, Purpose, copied_once};
use crate::ids::RunId;
use crate::inventory::{Dataset, Member, Node};
use crate::ports::node::{ContainerFacts, ContainerState, DirFacts, EngineMount, LinkProbe, NodeFacts, Presence};
use crate::run::machine::Mode;
use crate::text::{counted, human, some_of};

/// Maximum clock skew without a warning. Record timestamps and Kafka's retention depend on the nodes' clocks.
pub(crate) const CLOCK_SKEW: SignedDuration = SignedDuration::from_secs(30);

/// Assumed speed of copying in bytes per second, for estimating the window.
pub(crate) const COPY_RATE: u64 = 300_000_000;

impl Judge<'_> {
    pub(super) fn node(&mut self, node: &Node, facts: &NodeFacts) {
        self.owners(node.into(), facts);
        if let Err(error) = &facts.engine {
            self.findings.push(Finding::of_error(&node.name, error));
            return;
        }
        match &facts.container {
            Err(error) => self.findings.push(Finding::of_error(&node.name, error)),
            Ok(None) if matches!(self.input.purpose, Purpose::Containers | Purpose::Format) => {}
            // Its unit creates it again.
            Ok(None) if node.unit.is_some() && !self.backs_up_data() => {}
            Ok(None) => {
                let finding = Finding::refusal(format!("the engine has no container named {}", node.container))
                    .hint("create it with `kbo run`, or correct `container` of this node in kbo.toml");
                self.findings
                    .push(finding.on(&node.name).of_kind(FindingKind::NoContainer));
            }
            Ok(Some(container)) => self.container(node, container, facts),
        }
        self.supervisors(node, facts);
        self.log_dirs(node, facts);
        self.kafka_version(node, facts);
        self.starts_on_the_backup(node, facts);
        let skew = facts.clock.duration_since(self.input.now).abs();
        if skew > CLOCK_SKEW {
            let message = format!("its clock differs from this machine's by {} s", skew.as_secs());
            let hint = "set up time synchronisation there";
            self.warn(Some(node), message).advise(hint);
        }
        for dir in &facts.dirs {
            self.dir(node.into(), dir, facts);
        }
        self.covers_node(node, facts);
    }

    /// Kafka can read data of older versions. Data of newer ones only work as far as the cluster's `metadata.version`
    /// allows.
    fn kafka_version(&mut self, node: &Node, facts: &NodeFacts) {
        if let (Purpose::Restore { nodes, .. }, Some(runs)) = (self.input.purpose, &facts.kafka_version)
            && let Some(record) = nodes.iter().find(|record| record.name == node.name)
            && let Some(backup) = record.kafka_version.as_ref().filter(|backup| *backup != runs)
        {
            let text = format!("runs Kafka {runs}, but its backup was made with {backup}");
            let hint = "an older Kafka may be unable to start on newer data; if so, kbo puts the previous data back";
            self.warn(Some(node), text).advise(hint);
        }
    }

    fn container(&mut self, node: &Node, container: &ContainerFacts, facts: &NodeFacts) {
        self.left_frozen(node.into(), facts);
        if matches!(self.input.purpose, Purpose::Backup { .. }) {
            self.findings.extend(super::services::lacks_unit(node, container));
        }
        if matches!(self.input.purpose, Purpose::Restore { datasets, .. } if datasets.contains(&Dataset::Config)) {
            let dirs = node.dirs(Dataset::Config);
            self.findings
                .extend(dirs.iter().filter_map(|dir| copied_once(node, container, dir)));
        }
        match container.state {
            ContainerState::Paused => {
                let text = format!("{} is paused", node.called());
                let hint = node.runner.how_to_resume(&node.container);
                self.refuse(Some(node), text).advise(hint);
            }
            ContainerState::Stopped
                if !matches!(
                    self.input.purpose,
                    Purpose::Power | Purpose::Containers | Purpose::Format
                ) =>
            {
                let finding = Finding::warning(format!("{} is stopped and stays down", node.called()));
                self.findings
                    .push(finding.on(&node.name).of_kind(FindingKind::StaysDown));
            }
            // The checks for an instant backup report this.
            ContainerState::Restarting if self.mode() == Some(Mode::Instant) => {}
            // If the operator accepts a degraded cluster, a broker need not come back.
            ContainerState::Restarting
                if self.backs_up_data() && (node.role.is_controller() || !self.input.allow_degraded) =>
            {
                let text = format!(
                    "{} keeps restarting: once stopped, it would not come back",
                    node.called()
                );
                let hint = node.runner.how_to_calm(&node.container);
                self.refuse(Some(node), text).advise(hint);
            }
            ContainerState::Restarting => {
                let text = format!("{} keeps restarting", node.called());
                let hint = format!("see {}", node.logs());
                self.warn(Some(node), text).advise(hint);
            }
            _ => {}
        }
        self.engine_mounts(node.into(), container, facts);
        let is_mounted = |dir: &DirFacts| {
            container.mounts.iter().any(|mount| {
                within(&dir.path, &mount.source)
                    || within(&mount.source, &dir.path)
                    || within(&dir.path, &mount.destination)
            })
        };
        for dir in facts
            .dirs
            .iter()
            .filter(|dir| dir.dataset == Dataset::Data && !is_mounted(dir))
            .filter(|dir| facts.unmounted().all(|found| found.path != dir.path))
        {
            let text = format!(
                "{} is not mounted in container {}: Kafka does not use it",
                dir.path, node.container
            );
            let hint = "set `data` of this node to Kafka's log.dirs";
            self.refuse(Some(node), text).advise(hint);
        }
    }

    pub(super) fn dir(&mut self, node: Member<'_>, dir: &DirFacts, facts: &NodeFacts) {
        if !self.concerns(dir) {
            return;
        }
        if let Some(resolved) = &dir.resolved {
            let text = format!("{} leads to {resolved} through symbolic links", dir.path);
            self.note(node, text);
        }
        let is_replaced = matches!(self.input.purpose, Purpose::Restore { .. } | Purpose::Format);
        match &dir.irreplaceable {
            Some(why) if is_replaced => {
                self.refuse(node, format!("{} cannot be replaced: {why}", dir.path));
                return;
            }
            Some(why) if self.reads() && dir.error.is_none() => {
                self.warn(node, format!("no backup can be restored into {}: {why}", dir.path));
            }
            _ => {}
        }
        self.covers_dir(node, dir, facts);
        self.presence(node, dir, is_replaced);
        self.links(node, dir, is_replaced);
        if !dir.with_attributes.is_empty() && (is_replaced || matches!(self.input.purpose, Purpose::Backup { .. })) {
            let text = format!(
                "{} has ACLs or extended attributes, which kbo neither backs up nor restores: on {}",
                dir.path,
                some_of(&dir.with_attributes)
            );
            let hint = "give access by owner and mode; `getfattr -R -d -m -` saves them, and `setfattr --restore` sets them again";
            self.warn(node, text).advise(hint);
        }
        if !is_replaced {
            if let Member::Node(node) = node {
                for unknown in &dir.unknown_dirs {
                    self.unknown_dir(node, dir, unknown, facts);
                }
            }
            for entry in &dir.unsupported {
                let text = format!("{}: {entry} cannot be archived", dir.path);
                let hint = "remove it or replace it with a regular file";
                self.refuse(node, text).advise(hint);
            }
        }
        let is_dead = |run: &&RunId| !facts.leases.iter().any(|lease| lease.is_alive && lease.run == **run);
        let orphans = dir.orphans.iter().filter(is_dead).count();
        if orphans > 0 {
            let text = format!(
                "{} beside {} will be removed",
                counted(orphans, "work folder of an earlier run|work folders of earlier runs"),
                dir.path
            );
            self.note(node, text);
        }
    }

    /// Whether the directory is there, can be read, and holds what the run needs.
    fn presence(&mut self, node: Member<'_>, dir: &DirFacts, is_replaced: bool) {
        match &dir.error {
            // The directory exists and will be moved away, whatever it contains.
            Some(error) if is_replaced && dir.file.is_some() => {
                let text = format!("{} cannot be read, and will be replaced: {error}", dir.path);
                self.warn(node, text);
            }
            Some(error) => _ = self.refuse(node, format!("{}: {error}", dir.path)),
            None => {}
        }
        let is_other_config =
            matches!(node, Member::Node(node) if node.other_config.values().any(|other| *other == dir.path));
        match (self.input.purpose, dir.presence) {
            (_, Presence::NotADirectory) => _ = self.refuse(node, format!("{} is not a directory", dir.path)),
            // A directory for plugins may be empty.
            (Purpose::Backup { .. }, Presence::Empty) if is_other_config => {}
            (Purpose::Backup { .. }, Presence::Empty) if node.role().is_none() => {
                self.note(
                    node,
                    format!("{} is empty: a restore of this backup empties it", dir.path),
                );
            }
            (Purpose::Backup { .. }, Presence::Missing | Presence::Empty) => {
                let what = if dir.presence == Presence::Missing {
                    "does not exist"
                } else {
                    "is empty"
                };
                let text = format!("{} {what}: a backup would hold nothing of this node", dir.path);
                let hint = format!(
                    "check `{}` in kbo.toml, or follow docs/runbooks/lost-machine.md if the node has lost its disk",
                    dir.dataset
                );
                self.refuse(node, text).advise(hint);
            }
            (Purpose::Restore { .. } | Purpose::Format, Presence::Filled | Presence::Empty) if dir.is_mount_point => {
                let text = format!(
                    "{} is a mount point: its contents are replaced entry by entry",
                    dir.path
                );
                self.note(node, text);
            }
            _ => {}
        }
    }

    /// Whether kbo's work folder has a place beside it, and files can be hardlinked into it.
    fn links(&mut self, node: Member<'_>, dir: &DirFacts, is_replaced: bool) {
        if let (true, LinkProbe::NoFolder(why)) = (
            is_replaced || matches!(self.input.purpose, Purpose::Backup { .. }),
            &dir.link,
        ) {
            let text = format!("{}: there is no place for kbo's work folder: {why}", dir.path);
            let hint = "the agent must be able to write beside the directory: as root (`become = true`), or with a rootless engine as that engine's user";
            self.refuse(node, text).advise(hint);
        }
        if let (Some(Mode::Cold), LinkProbe::Fails(why)) = (self.mode(), &dir.link) {
            let seconds = dir.bytes.div_ceil(COPY_RATE);
            let text = format!(
                "files of {} cannot be hardlinked ({why}): its snapshot has to copy {}, which makes the window about {seconds} s longer",
                dir.path,
                human(dir.bytes)
            );
            let hint = "instant backups need hardlinks too, and so does `restore --topic` to keep a topic that it creates anew";
            self.warn(node, text).advise(hint);
        }
    }
}

impl Judge<'_> {
    fn reads(&self) -> bool {
        matches!(self.input.purpose, Purpose::Backup { .. } | Purpose::Look)
    }

    fn other_mounts(&mut self, node: Member<'_>, container: &ContainerFacts) {
        for mount in &container.mounts {
            let Some(kind) = &mount.other_kind else { continue };
            let text = format!("{} is a mount of the type {kind}", mount.destination);
            if kind == "image" || !mount.writable {
                self.note(node, format!("{text}, which kbo leaves alone"));
            } else {
                let hint = "keep what has to be backed up in a volume or a bind mount";
                self.warn(
                    node,
                    format!("{text}, which kbo does not know: no backup has its files"),
                )
                .advise(hint);
            }
        }
    }

    /// Finds directories in volumes that the engine unmounts when their container stops. They could then be neither
    /// read nor replaced.
    pub(super) fn engine_mounts(&mut self, node: Member<'_>, container: &ContainerFacts, facts: &NodeFacts) {
        if self.reads() {
            self.other_mounts(node, container);
        }
        let needs_it =
            self.mode() == Some(Mode::Cold) || matches!(self.input.purpose, Purpose::Restore { .. } | Purpose::Format);
        for dir in &facts.dirs {
            if !needs_it || !self.concerns(dir) {
                continue;
            }
            let mounts = container.mounts.iter().filter(|mount| within(&dir.path, &mount.source));
            for device in mounts.filter_map(|mount| match &mount.by_engine {
                Some(EngineMount::Device(device)) => Some(device),
                _ => None,
            }) {
                let text = format!(
                    "{} is in a volume ({device}) that the engine mounts only while the container runs: once it is stopped, nothing is there",
                    dir.path
                );
                let hint = format!(
                    "mount {device} on the node itself (/etc/fstab) and give the container that directory, or use transport = \"docker\""
                );
                self.refuse(node, text).advise(hint);
            }
        }
    }

    /// A directory in a log dir that does not belong to a partition. Brokers read all their `log.dirs` and refuse to
    /// start on it. Controllers, and Kafka in a separate `metadata.log.dir`, only look at the metadata log.
    fn unknown_dir(&mut self, node: &Node, dir: &DirFacts, unknown: &str, facts: &NodeFacts) {
        let holds_metadata_alone = match &facts.kafka {
            Some(Ok(setup)) if !setup.log_dirs.is_empty() => !setup.log_dirs.iter().any(|kafka| is_same(kafka, dir)),
            _ => false,
        };
        if !node.role.is_broker() || (holds_metadata_alone && dir.has_metadata_log) {
            let text = format!(
                "{} contains the directory {unknown}, which is not Kafka's and will be left out",
                dir.path
            );
            return self.note(Some(node), text);
        }
        let hint = match unknown {
            "lost+found" => format!(
                "remove it, if it is empty: rmdir {}/lost+found",
                dir.path.trim_end_matches('/')
            ),
            _ => "move it out of the log dir".to_owned(),
        };
        let text = format!(
            "the log dir {} holds the directory {unknown}, on which Kafka refuses to start",
            dir.path
        );
        self.refuse(Some(node), text).advise(hint);
    }
}

/// Whether `inner` is the same path as `outer` or below it.
fn within(inner: &str, outer: &str) -> bool {
    // A tmpfs or an image has no source.
    let (has_source, outer) = (!outer.is_empty(), outer.trim_end_matches('/'));
    inner
        .strip_prefix(outer)
        .filter(|_| has_source)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}
