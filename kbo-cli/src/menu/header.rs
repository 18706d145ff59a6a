//! The state of the cluster on top of every page: its nodes, the last backup, and what needs attention.

use std::collections::BTreeMap;
use std::path::PathBuf;

use jiff::Timestamp;
use kbo::cli::status::{ContainerState, Listed, LockOwner, condition};
use kbo::cli::text::{ago, counted, human, one_line};
use kbo::cli::types::{Condition, RunRecord};
use kbo::types::{ClusterId, Manifest};

use super::rows;
use crate::paint::{Span, Tone};

/// A line with its tone.
pub(super) type Line = Span;

/// A last backup older than this many days is marked as old.
const OLD_DAYS: i64 = 7;

/// What is known so far.
#[derive(Debug, Clone, Default)]
pub(super) struct Overview {
    /// The configuration's file and cluster name, or its error.
    pub(super) configuration: Configuration,
    /// The nodes and companions, in start order.
    pub(super) nodes: Vec<NodeRow>,
    /// Whether a node reports that the passphrase does not open its key.
    pub(super) has_wrong_passphrase: bool,
    /// The contents of the store.
    pub(super) store: StoreOverview,
    /// The cluster id that the store uses, if known.
    pub(super) cluster_id: Option<ClusterId>,
    /// The run that holds the cluster's lock.
    pub(super) running: Option<LockOwner>,
    /// Whether a dead run has to be undone.
    pub(super) died: bool,
    /// The last run of each kind of backup.
    pub(super) runs: Vec<RunRecord>,
    /// The next scheduled backup.
    pub(super) next: NextBackup,
}

/// The time of the next scheduled backup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum NextBackup {
    /// Not known yet.
    #[default]
    Asked,
    /// No schedule is installed.
    NoSchedule,
    /// At this time.
    At(Timestamp),
    /// Only systemd can tell, and it was not available.
    Unknown,
}

/// A node or a companion.
#[derive(Debug, Clone)]
pub(super) struct NodeRow {
    pub(super) name: String,
    pub(super) role: String,
    pub(super) is_companion: bool,
    pub(super) seen: NodeOverview,
}

/// The state of the configuration.
#[derive(Debug, Clone, Default)]
pub(super) enum Configuration {
    /// No kbo.toml was found.
    #[default]
    None,
    /// It is not valid, for this reason.
    Wrong(String),
    /// It is valid.
    Loaded { file: PathBuf, cluster: String },
}

/// The state of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum NodeOverview {
    /// No answer yet.
    Asked,
    State(ContainerState),
    /// The node could not be queried, for this reason.
    Unreachable(String),
}

impl NodeOverview {
    /// The state in one word, with its tone.
    pub(super) fn word(&self) -> Span {
        match self {
            NodeOverview::Asked => (Tone::Faint, "asking ...".to_owned()),
            NodeOverview::State(ContainerState::Running) => (Tone::Good, ContainerState::Running.to_string()),
            NodeOverview::State(state) => (Tone::Bad, state.to_string()),
            NodeOverview::Unreachable(_) => (Tone::Bad, "unreachable".to_owned()),
        }
    }
}

/// The contents of the store.
#[derive(Debug, Clone, Default)]
pub(super) enum StoreOverview {
    /// It is being read.
    #[default]
    Asked,
    /// All backups, oldest first.
    Listed(Vec<Listed>),
    /// The store cannot be read, for this reason.
    Unknown(String),
}

impl Overview {
    /// Name of the cluster; `None` without a valid configuration.
    pub(super) fn cluster(&self) -> Option<&str> {
        match &self.configuration {
            Configuration::Loaded { cluster, .. } => Some(cluster),
            _ => None,
        }
    }

    /// The lines, most important first, since a small terminal shows only the first.
    pub(super) fn lines(&self, now: Timestamp) -> Vec<Line> {
        let cluster = match &self.configuration {
            Configuration::None => {
                return vec![(Tone::Warning, "no kbo.toml yet: see Set-up".to_owned())];
            }
            Configuration::Wrong(why) => {
                let mut lines = vec![(Tone::Bad, "the configuration cannot be used:".to_owned())];
                lines.extend(why.lines().map(|line| (Tone::Bad, line.to_owned())));
                return lines;
            }
            Configuration::Loaded { cluster, .. } => cluster,
        };
        let (tone, nodes) = self.nodes_line();
        let (backup_tone, backup) = self.backup_line(cluster, now);
        let mut lines = vec![(tone, format!("{cluster}: {nodes}"))];
        lines.extend(self.attention());
        lines.extend(self.failure(now));
        lines.push((backup_tone, backup));
        lines.extend(self.reasons());
        // Parts of the text come from engines and hosts.
        let shown = |(tone, line): Line| (tone, one_line(&line).into_owned());
        lines.into_iter().map(shown).collect()
    }

    /// The number of running nodes, and the names of the others.
    fn nodes_line(&self) -> Line {
        const RUNS: NodeOverview = NodeOverview::State(ContainerState::Running);
        let count = |wanted: &NodeOverview| self.nodes.iter().filter(|node| node.seen == *wanted).count();
        let (up, asked) = (count(&RUNS), count(&NodeOverview::Asked));
        let share = |rows: &[&NodeRow], noun: &str| {
            let up = rows.iter().filter(|row| row.seen == RUNS).count();
            format!("{up} of {}", counted(rows.len(), noun))
        };
        let (companions, nodes): (Vec<_>, Vec<_>) = self.nodes.iter().partition(|row| row.is_companion);
        let mut text = format!("{} running", share(&nodes, "node"));
        if !companions.is_empty() {
            text.push_str(&format!(", {}", share(&companions, "companion")));
        }
        if asked > 0 {
            text.push_str(&format!("; asking {asked} ..."));
        }
        // The other nodes, grouped by state.
        let mut others: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        for node in self
            .nodes
            .iter()
            .filter(|node| ![RUNS, NodeOverview::Asked].contains(&node.seen))
        {
            others.entry(node.seen.word().1).or_default().push(&node.name);
        }
        for (state, names) in others {
            let named = match names.len() {
                ..=3 => names.join(", "),
                many => many.to_string(),
            };
            text.push_str(&format!("; {state}: {named}"));
        }
        let tone = match (asked, up == self.nodes.len()) {
            (_, true) => Tone::Good,
            (0, false) => Tone::Bad,
            (_, false) => Tone::Plain,
        };
        (tone, text)
    }

    /// What needs attention now: a run in progress, or a dead one.
    fn attention(&self) -> Option<Line> {
        match (&self.running, self.died) {
            (Some(owner), _) => {
                let text = format!(
                    "a run is in progress: {} (pid {} on {})",
                    owner.purpose, owner.pid, owner.host
                );
                Some((Tone::Warning, text))
            }
            (None, true) => Some((
                Tone::Bad,
                "A RUN DIED and has to be undone: see Cluster, Recover".to_owned(),
            )),
            (None, false) => None,
        }
    }

    /// The last run, if it failed.
    fn failure(&self, now: Timestamp) -> Option<Line> {
        let last = self.runs.iter().max_by_key(|run| run.ended)?;
        let text = format!(
            "the last {} backup ended {}: {}: {}",
            last.kind,
            ago(last.ended, now),
            last.outcome.as_str(),
            last.verdict
        );
        (!last.outcome.is_done()).then_some((Tone::Bad, text))
    }

    fn backup_line(&self, cluster: &str, now: Timestamp) -> Line {
        let listed = match &self.store {
            StoreOverview::Asked => return (Tone::Plain, "last backup: reading the store ...".to_owned()),
            StoreOverview::Unknown(why) => return (Tone::Bad, format!("the store cannot be read: {why}")),
            StoreOverview::Listed(listed) => listed,
        };
        let ours = rows::of_cluster(listed, cluster);
        let damaged = ours.iter().filter(|backup| rows::damage(backup).is_some()).count();
        let damaged = match damaged {
            0 => String::new(),
            damaged => format!("; {damaged} DAMAGED: see Backup, List"),
        };
        let own = |manifest: &Manifest| {
            let ids = (&self.cluster_id, &manifest.cluster_id);
            !matches!(ids, (Some(ours), Some(its)) if ours != its)
        };
        // A backup that cannot be relied on must not be shown as the last one.
        let is_good =
            |backup: &&&Listed| condition(backup) == Condition::Good && backup.manifest.as_ref().is_ok_and(own);
        let whole = ours.iter().find(is_good);
        let Some((backup, manifest)) = whole.and_then(|backup| Some((backup, backup.manifest.as_ref().ok()?))) else {
            let none = match ours.is_empty() {
                true => "no backup yet",
                false => "no good backup",
            };
            return (Tone::Warning, format!("{none}{damaged}{}", self.next_backup(now)));
        };
        let mut text = format!(
            "last backup: {}, {}, {}, {}",
            backup.id,
            ago(manifest.created, now),
            backup.kind,
            backup.stored_bytes().map_or_else(|| "-".to_owned(), human)
        );
        if backup.pinned {
            text.push_str(", pinned");
        }
        let is_old = now.duration_since(manifest.created).as_secs() > OLD_DAYS * 86_400;
        if is_old {
            text.push_str("; OLD");
        }
        text.push_str(&self.next_backup(now));
        let tone = match (damaged.is_empty(), is_old) {
            (false, _) => Tone::Bad,
            (true, true) => Tone::Warning,
            (true, false) => Tone::Plain,
        };
        (tone, text + &damaged)
    }

    fn next_backup(&self, now: Timestamp) -> String {
        match self.next {
            NextBackup::Asked | NextBackup::Unknown => String::new(),
            NextBackup::NoSchedule => "; no schedule".to_owned(),
            NextBackup::At(at) if at.duration_since(now).as_secs() < 120 => "; next due now".to_owned(),
            NextBackup::At(at) => format!("; next {}", ago(at, now)),
        }
    }

    /// Why nodes are unreachable, grouped by reason. At most two lines are shown, to leave room for the page.
    fn reasons(&self) -> Vec<Line> {
        const MOST: usize = 2;
        let mut reasons: Vec<(&str, Vec<&str>)> = vec![];
        for node in &self.nodes {
            let NodeOverview::Unreachable(why) = &node.seen else {
                continue;
            };
            match reasons.iter_mut().find(|(known, _)| known == why) {
                Some((_, names)) => names.push(&node.name),
                None => reasons.push((why, vec![node.name.as_str()])),
            }
        }
        let line = |(why, names): (&str, Vec<&str>)| (Tone::Bad, format!("{}: {why}", names.join(", ")));
        let count = reasons.len();
        let mut lines: Vec<Line> = reasons.into_iter().map(line).collect();
        if count > MOST {
            lines.truncate(MOST - 1);
            let more = count + 1 - MOST;
            lines.push((Tone::Bad, format!("and {more} more reasons: see Cluster, Status")));
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use kbo_core::backups::last_run::RunKind;
    use kbo_core::run::report::Outcome;
    use kbo_testing::run_record;

    use super::*;

    fn now() -> Timestamp {
        "2026-11-25T01:00:00Z".parse().unwrap()
    }

    fn seen(nodes: &[NodeOverview]) -> Overview {
        let name = |(number, seen): (usize, &NodeOverview)| NodeRow {
            name: format!("k{number}"),
            role: "broker".to_owned(),
            is_companion: false,
            seen: seen.clone(),
        };
        Overview {
            configuration: Configuration::Loaded {
                file: "kbo.toml".into(),
                cluster: "dev".to_owned(),
            },
            nodes: nodes.iter().enumerate().map(name).collect(),
            store: StoreOverview::Listed(vec![]),
            ..Overview::default()
        }
    }

    const RUNS: NodeOverview = NodeOverview::State(ContainerState::Running);

    #[test]
    fn nodes_that_run_are_counted_and_the_others_named() {
        let lines = seen(&[RUNS, RUNS]).lines(now());
        assert_eq!(lines[0], (Tone::Good, "dev: 2 of 2 nodes running".to_owned()));
        assert_eq!(lines.len(), 2, "{lines:?}");

        let stopped = NodeOverview::State(ContainerState::Stopped);
        let silent = NodeOverview::Unreachable("no answer".to_owned());
        let lines = seen(&[RUNS, stopped, silent.clone(), NodeOverview::Asked, silent]).lines(now());
        let first = "dev: 1 of 5 nodes running; asking 1 ...; stopped: k1; unreachable: k2, k4";
        assert_eq!(lines[0], (Tone::Plain, first.to_owned()));
        assert_eq!(lines[2..], [(Tone::Bad, "k2, k4: no answer".to_owned())]);

        let each: Vec<NodeOverview> = (0..6)
            .map(|why| NodeOverview::Unreachable(format!("why {why}")))
            .collect();
        let lines = seen(&each).lines(now());
        assert_eq!(lines[0].1, "dev: 0 of 6 nodes running; unreachable: 6");
        assert_eq!(
            (lines[2].1.as_str(), lines[3].1.as_str()),
            ("k0: why 0", "and 5 more reasons: see Cluster, Status")
        );
        assert_eq!(lines.len(), 4);
    }

    #[test]
    fn a_dead_run_is_told_before_the_backup_and_a_live_one_is_not_called_dead() {
        let mut seen = seen(&[RUNS]);
        seen.died = true;
        assert_eq!(seen.lines(now())[1].0, Tone::Bad);
        assert!(seen.lines(now())[1].1.contains("A RUN DIED"));
        seen.running = Some(LockOwner {
            host: "here".to_owned(),
            pid: 7,
            boot_id: String::new(),
            since: now(),
            purpose: "backup".to_owned(),
            holder: None,
            archiving: false,
        });
        assert_eq!(seen.lines(now())[1].1, "a run is in progress: backup (pid 7 on here)");
    }

    #[test]
    fn the_newest_run_is_told_where_it_has_come_to_nothing_and_the_next_one_where_it_is_known() {
        let run = |ended: &str, outcome| RunRecord {
            kind: RunKind::Cluster,
            verdict: "b1 is away".to_owned(),
            ..run_record(ended.parse().unwrap(), outcome)
        };
        let mut seen = seen(&[RUNS]);
        seen.runs = vec![
            run("2026-11-24T22:00:00Z", Outcome::Refused),
            run("2026-11-24T01:00:00Z", Outcome::Done),
        ];
        let told = "the last cluster backup ended 3 h ago: refused: b1 is away";
        assert_eq!(seen.lines(now())[1], (Tone::Bad, told.to_owned()));
        seen.runs.push(run("2026-11-24T23:00:00Z", Outcome::Done));
        seen.next = NextBackup::At("2026-11-25T03:00:00Z".parse().unwrap());
        assert_eq!(seen.lines(now())[1].1, "no backup yet; next in 2 h");
    }

    #[test]
    fn without_a_configuration_set_up_is_named_and_a_wrong_one_is_shown() {
        let mut seen = Overview::default();
        assert!(seen.lines(now())[0].1.contains("Set-up"));
        seen.configuration = Configuration::Wrong("kbo.toml: x\nkbo.toml: y".to_owned());
        let lines = seen.lines(now());
        assert_eq!(
            lines[1..],
            [
                (Tone::Bad, "kbo.toml: x".to_owned()),
                (Tone::Bad, "kbo.toml: y".to_owned())
            ]
        );
    }

    #[test]
    fn an_unreadable_store_says_why() {
        let mut seen = seen(&[RUNS]);
        seen.store = StoreOverview::Unknown("permission denied".to_owned());
        let lines = seen.lines(now());
        assert_eq!(
            lines[1],
            (Tone::Bad, "the store cannot be read: permission denied".to_owned())
        );
    }
}
