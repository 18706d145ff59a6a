//! The phases in which faults are injected, each with the command to run and the log line that marks the phase.

use anyhow::{Result, bail};

use super::frozen::{self, Cgroup, Frozen};
use super::stage::{Stage, TOPICS};
use crate::e2e::kbo::{Kbo, Running};

/// A phase of a run.
#[derive(Debug)]
pub(super) struct Phase {
    /// Its name on the command line and in the table.
    pub(super) name: &'static str,
    /// The kind of run.
    pub(super) of: Of,
    /// Text in kbo's log that shows that the phase has been reached.
    told: &'static str,
}

/// The kind of run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Of {
    /// A backup.
    Backup,
    /// An instant backup.
    Instant,
    /// A backup after which an older one expires.
    Rotation,
    /// A restore of a backup that differs from the cluster's current data.
    Restore,
    /// A restore of two topics: one has further records, and the other is deleted for it.
    Topics,
    /// The same, interrupted during its window.
    TopicsUndo,
    /// A backup that was interrupted during its window.
    Undo,
    /// `kbo recover` after a backup was killed during its window.
    Recover,
}

const fn phase(name: &'static str, of: Of, told: &'static str) -> Phase {
    Phase { name, of, told }
}

/// All phases, in the order of the table.
pub(super) const PHASES: &[Phase] = &[
    // Immediately after the start, so the fault exists before kbo looks at the cluster.
    phase("start", Of::Backup, ""),
    phase("preflight", Of::Backup, "phase phase=preflight"),
    phase("stopping", Of::Backup, " step=stop kafka-broker-3 seconds="),
    phase("snapshot", Of::Backup, "phase phase=snapshotting"),
    phase("starting", Of::Backup, " step=start kafka-controller-1 seconds="),
    phase("joining", Of::Backup, " step=start kafka-broker-1 seconds="),
    phase("archiving", Of::Backup, "phase phase=archiving"),
    phase("committing", Of::Backup, "phase phase=committing"),
    // The log would tell of the freeze too late. From this line on the kernel is asked.
    phase("freezing", Of::Instant, "phase phase=linking"),
    phase("rotation", Of::Rotation, "phase phase=cleaning"),
    phase("staging", Of::Restore, "phase phase=staging"),
    phase("swapping", Of::Restore, "phase phase=swapping"),
    phase("restarting", Of::Restore, " step=start kafka-controller-1 seconds="),
    phase("holding", Of::Restore, " step=prepare the topics"),
    phase("rejoining", Of::Restore, " step=start kafka-broker-1 seconds="),
    phase("proving", Of::Restore, " step=verify ids and offsets"),
    phase("settling", Of::Restore, "phase phase=settling"),
    phase("cleaning", Of::Restore, "phase phase=cleaning"),
    phase("topics-deleted", Of::Topics, " and the producer ids seconds="),
    phase("topics-on-trial", Of::Topics, " step=start kafka-broker-2 seconds="),
    // Only the undo's own window swaps by then.
    phase(
        "topics-put-back",
        Of::TopicsUndo,
        " step=swap data of kafka-broker-1 seconds=",
    ),
    phase("undo", Of::Undo, "phase phase=undoing"),
    phase("recover", Of::Recover, "phase phase=undoing"),
];

/// Backups that may be needed until one is caught while it has the nodes frozen.
const CATCHES: usize = 5;

impl Phase {
    /// Starts a run and waits until it reaches this phase. An instant backup is suspended there, with the nodes frozen.
    pub(super) fn reach(&self, stage: &Stage, kbo: &Kbo) -> Result<(Running, Option<Frozen>)> {
        if self.of != Of::Instant {
            return Ok((self.begin(stage, kbo)?, None));
        }
        let (cgroup, before) = (Cgroup::of(&stage.world.lab, &stage.node)?, stage.listed()?);
        for _ in 0..CATCHES {
            let mut run = self.begin(stage, kbo)?;
            if let Some(frozen) = cgroup.catch(&mut run)? {
                return Ok((run, Some(frozen)));
            }
            // Only a freeze that was too short for the lab is a reason to try again.
            run.end()?.expect(0)?;
            stage
                .listed()?
                .difference(&before)
                .try_for_each(|id| stage.forget(id))?;
        }
        bail!("{CATCHES} backups had thawed the nodes before they could be suspended")
    }

    /// Whether the run has yet to bring nodes back. Otherwise it never stops them, or has seen them ready again.
    pub(super) fn owes_a_start(&self) -> bool {
        let others = [
            "archiving",
            "committing",
            "freezing",
            "rotation",
            "settling",
            "cleaning",
        ];
        !others.contains(&self.name)
    }

    fn begin(&self, stage: &Stage, kbo: &Kbo) -> Result<Running> {
        let mut run = match self.of {
            Of::Backup => kbo.spawn(&["--json", "backup", "--cold"])?,
            Of::Instant => {
                kbo.with("KBO_LIMITS_FREEZE_MS", frozen::LIMIT_MS)
                    .spawn(&["--json", "backup", "--instant"])?
            }
            Of::Rotation => kbo
                .with("KBO_RETENTION_DAYS", "30")
                .spawn(&["--json", "backup", "--cold"])?,
            Of::Restore => kbo.spawn(&["--json", "restore", &stage.backup, "--yes"])?,
            Of::Topics | Of::TopicsUndo => {
                let mut run = kbo.spawn(
                    &[
                        &["--json", "restore", &stage.backup, "--yes", "--groups", "--topic"],
                        &TOPICS[..],
                    ]
                    .concat(),
                )?;
                if self.of == Of::TopicsUndo && run.says(" step=stop kafka-broker-3 seconds=")? {
                    run.interrupt()?;
                }
                run
            }
            Of::Undo => {
                let run = stopped(kbo)?;
                run.interrupt()?;
                run
            }
            Of::Recover => {
                // With a long grace period, the nodes leave the undo to `kbo recover`.
                stopped(&stage.kbo.with("KBO_LIMITS_LEASE_GRACE_SECONDS", "60"))?.kill()?;
                kbo.spawn(&["--json", "recover"])?
            }
        };
        match run.says(self.told)? {
            true => Ok(run),
            false => bail!("kbo ended before it reached {:?}", self.told.trim()),
        }
    }
}

/// Starts a backup and waits until two brokers are down.
fn stopped(kbo: &Kbo) -> Result<Running> {
    let mut run = kbo.spawn(&["--json", "backup", "--cold"])?;
    match run.says(" step=stop kafka-broker-2 seconds=")? {
        true => Ok(run),
        false => bail!("the backup ended before its window"),
    }
}
