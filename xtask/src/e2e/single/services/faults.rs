//! Ten cells of the fault matrix on three services. After each, and a `kbo recover`, all run and serve the right records.

use anyhow::{Context, Result, ensure};

use super::{Scene, Site};
use crate::e2e::kbo::Running;

type Fault = (&'static str, fn(&Site, &Running) -> Result<()>);

const KILLED: Fault = ("kbo is killed", |_, run| run.signal("-KILL"));
const INTERRUPTED: Fault = ("Ctrl-C", |_, run| run.interrupt());
const AGENT_KILLED: Fault = ("an agent is killed", |site, _| on_a_node(site, "pkill -KILL kbo-agent"));
const CUT: Fault = ("a connection is cut", |site, _| {
    on_a_node(site, "pkill -KILL -u ops sshd")
});
const KAFKA_KILLED: Fault = ("Kafka is killed", |site, _| on_a_node(site, "pkill -KILL java"));
const STARTED: Fault = ("somebody starts a node", |site, _| {
    on_a_node(site, "systemctl start kafka")
});
const REEXECUTED: Fault = ("systemd restarts", |site, _| on_a_node(site, "systemctl daemon-reexec"));

const BACKUP: &[&str] = &["backup", "--cold"];
const RESTORE: &[&str] = &["restore", "seed", "--yes"];

/// The command, the line of its log that marks the phase, the fault, and the exit codes that are right. -1 stands for a signal.
const CELLS: [(&[&str], &str, Fault, &[i32]); 10] = [
    (BACKUP, "phase phase=snapshotting", KILLED, &[-1]),
    (BACKUP, " step=stop kafka-combined-3 seconds=", INTERRUPTED, &[130]),
    (BACKUP, "phase phase=snapshotting", AGENT_KILLED, &[0, 1]),
    (BACKUP, " step=stop kafka-combined-3 seconds=", CUT, &[0, 1]),
    (BACKUP, " step=stop kafka-combined-3 seconds=", STARTED, &[1]),
    (BACKUP, " step=stop kafka-combined-3 seconds=", REEXECUTED, &[0, 1]),
    (BACKUP, " step=start kafka-combined-3 seconds=", KAFKA_KILLED, &[0, 1]),
    (RESTORE, "phase phase=swapping", KILLED, &[-1]),
    (RESTORE, " step=start kafka-combined-1 seconds=", INTERRUPTED, &[130]),
    (RESTORE, "phase phase=swapping", STARTED, &[0, 1]),
];

fn on_a_node(site: &Site, script: &str) -> Result<()> {
    site.machines[2].sh(script).map(drop)
}

pub(super) fn prove(scene: &mut Scene) -> Result<()> {
    let mut site = Site::running(scene, 3)?;
    site.configure("\n[limits]\nlease_grace_seconds = 10\n")?;
    let seed = site.digest()?;
    site.kbo.expect(0, &["backup", "--name", "seed"])?;
    for (command, phase, (what, fault), codes) in CELLS {
        let cell = format!("{what} at `{}` of a {}", phase.trim(), command[0]);
        site.produce()?;
        let before = site.digest()?;
        let mut run = site.kbo.spawn(command)?;
        ensure!(run.says(phase)?, "{cell}: the run has not come so far");
        run.signal("-STOP")?;
        fault(&site, &run).with_context(|| cell.clone())?;
        // One that was killed is gone.
        let _ = run.signal("-CONT");
        let code = run.end()?.code().unwrap_or(-1);
        ensure!(codes.contains(&code), "{cell}: exit code {code}");
        let expected = if command == RESTORE && code == 0 {
            &seed
        } else {
            &before
        };
        // The nodes come back by themselves, also where kbo is dead.
        site.serves(expected, &cell)?;
        site.kbo.expect(0, &["recover"]).with_context(|| cell.clone())?;
        site.serves(expected, &cell)?;
        site.kbo.expect(0, &["verify", "latest"])?;
        site.is_clean().with_context(|| cell.clone())?;
        crate::say(&format!("{cell}: exit code {code}, ok"));
    }
    Ok(())
}
