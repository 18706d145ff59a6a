//! The faults: how to inject and remove each one, and what the machine needs for it.

use std::time::Duration;

use anyhow::{Context, Result, bail};

use super::stage::Stage;
use super::{machine, network};
use crate::e2e::disks::inside;
use crate::e2e::kbo::Running;
use crate::e2e::{nodes, system};

pub(super) struct Fault {
    /// Name on the command line.
    pub(super) name: &'static str,
    /// Description for the table.
    pub(super) what: &'static str,
    /// Names of the phases in which to test it.
    pub(super) phases: &'static [&'static str],
    /// An environment variable for the run.
    pub(super) env: Option<(&'static str, &'static str)>,
    /// Whether to suspend kbo while the fault is injected, so that the run cannot leave the phase.
    pub(super) held: bool,
    /// Whether the fault itself takes the affected broker down.
    pub(super) ends_kafka: bool,
    /// Whether nodes have to stay down until `kbo recover`, because their start would lose records.
    pub(super) awaits_recovery: bool,
    /// Prepares the fault before the run starts.
    pub(super) prepare: fn(&Stage) -> Result<()>,
    /// Injects the fault.
    pub(super) plant: Deed,
    /// Removes the fault after the run. Also called if the fault was not injected.
    pub(super) lift: fn(&Stage) -> Result<()>,
    /// Checks, after `kbo recover`, that kbo has repaired what it should of the fault.
    pub(super) mended: fn(&Stage) -> Result<()>,
    /// Returns the reason if the fault is not possible on this machine.
    pub(super) lacks: fn(&Stage) -> Option<String>,
}

type Deed = fn(&Stage, &Running) -> Result<()>;

/// All phases except the very start of a run.
const ALL: &[&str] = &[
    "preflight",
    "freezing",
    "stopping",
    "snapshot",
    "starting",
    "archiving",
    "committing",
    "rotation",
    "staging",
    "swapping",
    "restarting",
    "holding",
    "proving",
    "topics-deleted",
    "topics-on-trial",
    "topics-put-back",
    "settling",
    "cleaning",
    "undo",
    "recover",
];
/// Phases in which kbo reads or writes the store.
const STORE: &[&str] = &[
    "stopping",
    "archiving",
    "committing",
    "rotation",
    "staging",
    "restarting",
    "undo",
];
/// Phases that use a node's engine and disk.
const NODE: &[&str] = &[
    "freezing",
    "stopping",
    "snapshot",
    "starting",
    "archiving",
    "staging",
    "swapping",
    "restarting",
    "topics-deleted",
    "topics-on-trial",
    "topics-put-back",
    "undo",
    "recover",
];
/// Phases in which the affected broker is down.
const DOWN: &[&str] = &["stopping", "snapshot", "starting", "swapping", "restarting"];
/// Phases in which the affected broker is running.
const RUNS: &[&str] = &["start", "preflight", "archiving", "staging", "settling"];
/// One phase for each kind of run, for faults that affect a run from its start.
const WHOLE: &[&str] = &["preflight", "rotation", "staging", "recover"];

/// The controller that a fault hits. The others hit [`Stage::node`], which is a broker.
const CONTROLLER: &str = "kafka-controller-3";

const NONE: Fault = Fault {
    name: "none",
    what: "nothing",
    phases: &["preflight", "staging"],
    env: None,
    held: false,
    ends_kafka: false,
    awaits_recovery: false,
    prepare: |_| Ok(()),
    plant: |_, _| Ok(()),
    lift: |_| Ok(()),
    mended: |_| Ok(()),
    lacks: |_| None,
};

/// All faults, in the order of the table.
pub(super) const FAULTS: &[Fault] = &[
    NONE,
    Fault {
        name: "centre-killed",
        what: "kbo killed (SIGKILL)",
        phases: ALL,
        plant: |_, run| run.signal("-KILL"),
        ..NONE
    },
    Fault {
        name: "centre-and-agent-killed",
        what: "kbo and a controller's agent killed (SIGKILL), a minute before the recovery",
        phases: &["proving"],
        held: true,
        awaits_recovery: true,
        plant: |stage, run| {
            nodes::signal_agents(&stage.world.lab, CONTROLLER, "-KILL")?;
            run.signal("-KILL")?;
            stay_down(stage, 5)
        },
        ..NONE
    },
    Fault {
        name: "centre-frozen",
        what: "kbo suspended for longer than the grace period (SIGSTOP, 25 s)",
        phases: &[
            "stopping",
            "snapshot",
            "starting",
            "archiving",
            "swapping",
            "restarting",
            "undo",
        ],
        plant: |_, run| {
            run.signal("-STOP")?;
            std::thread::sleep(Duration::from_secs(25));
            run.signal("-CONT")
        },
        ..NONE
    },
    Fault {
        name: "centre-gone",
        what: "kbo's machine lost: kbo killed, and the network silent",
        phases: &[
            "stopping",
            "snapshot",
            "starting",
            "archiving",
            "swapping",
            "restarting",
        ],
        plant: |stage, run| {
            network::silence(stage)?;
            run.signal("-KILL")
        },
        lift: network::speak,
        lacks: network::no_firewall,
        ..NONE
    },
    Fault {
        name: "interrupted",
        what: "Ctrl-C",
        phases: ALL,
        plant: |_, run| run.interrupt(),
        ..NONE
    },
    Fault {
        name: "interrupted-twice",
        what: "Ctrl-C, and again a second later",
        phases: &[
            "stopping",
            "snapshot",
            "starting",
            "archiving",
            "swapping",
            "restarting",
            "undo",
            "recover",
        ],
        plant: |_, run| {
            run.interrupt()?;
            std::thread::sleep(Duration::from_secs(1));
            // The run may have ended already.
            let _ = run.interrupt();
            Ok(())
        },
        ..NONE
    },
    Fault {
        name: "hangup",
        what: "the terminal closed (SIGHUP)",
        phases: &["stopping", "archiving", "staging", "swapping"],
        plant: |_, run| run.signal("-HUP"),
        ..NONE
    },
    Fault {
        name: "clock-hour",
        what: "kbo's clock an hour ahead",
        phases: WHOLE,
        env: Some(("KBO_CLOCK_AHEAD_SECONDS", "3600")),
        ..NONE
    },
    Fault {
        name: "clock-days",
        what: "kbo's clock 60 days ahead",
        phases: WHOLE,
        env: Some(("KBO_CLOCK_AHEAD_SECONDS", "5184000")),
        ..NONE
    },
    Fault {
        name: "clock-behind",
        what: "kbo's clock 60 days behind",
        phases: WHOLE,
        env: Some(("KBO_CLOCK_AHEAD_SECONDS", "-5184000")),
        ..NONE
    },
    Fault {
        name: "agent-killed",
        what: "a node's agent killed (SIGKILL)",
        phases: NODE,
        held: true,
        plant: |stage, _| nodes::signal_agents(&stage.world.lab, &stage.node, "-KILL"),
        ..NONE
    },
    Fault {
        name: "agent-corrupt",
        what: "the agent's program on a node damaged, and its connection reset",
        phases: &["start", "preflight", "stopping", "archiving"],
        held: true,
        plant: |stage, _| {
            let damage = "cp -p $program $program.new; printf damaged | dd of=$program.new bs=1 seek=100000 conv=notrunc \
                          status=none; mv $program.new $program";
            with_agent(stage, damage)?;
            network::reset(stage)
        },
        // Its name ends with the beginning of its SHA-256.
        mended: |stage| {
            with_agent(stage, "sha256sum $program | grep -q ^${program##*-}").context("the agent is still damaged")
        },
        ..NONE
    },
    Fault {
        name: "broker-killed",
        what: "a broker's Java process killed (SIGKILL); the engine starts it again",
        phases: RUNS,
        held: true,
        ends_kafka: true,
        plant: |stage, _| stage.inside("pkill -KILL -x java"),
        ..NONE
    },
    Fault {
        name: "first-broker-killed",
        what: "the Java process of the broker that stops last and starts first killed in the window (SIGKILL)",
        phases: &["stopping", "joining", "rejoining"],
        held: true,
        plant: |stage, _| {
            // A container that has just been started runs its script first.
            let kill = "for i in $(seq 100); do pkill -KILL -x java && exit 0; sleep 0.1; done; exit 1";
            inside(&stage.world, &stage.world.broker(1), kill)
        },
        ..NONE
    },
    Fault {
        name: "started-by-others",
        what: "somebody else starts a broker that kbo has stopped",
        phases: DOWN,
        held: true,
        plant: |stage, _| stage.world.lab.start(&stage.node),
        ..NONE
    },
    Fault {
        name: "stopped-by-others",
        what: "somebody else stops a running broker",
        phases: RUNS,
        ends_kafka: true,
        plant: |stage, _| stage.world.lab.stop(&stage.node),
        ..NONE
    },
    Fault {
        name: "engine-gone",
        what: "a node's engine killed, and not started again until the run has ended",
        phases: NODE,
        held: true,
        plant: |stage, _| {
            stage.inside("tr '\\0' ' ' < /proc/$(pgrep -x dockerd)/cmdline > /tmp/dockerd; pkill -KILL -x dockerd")
        },
        lift: |stage| machine::start_engine(stage, &stage.node),
        ..NONE
    },
    Fault {
        name: "engine-restarted",
        what: "a node's engine restarted",
        phases: NODE,
        ends_kafka: true,
        plant: |stage, _| stage.world.lab.restart_engine(&stage.node),
        ..NONE
    },
    Fault {
        name: "engine-hung",
        what: "a node's engine hangs until the run has ended",
        phases: NODE,
        held: true,
        plant: |stage, _| stage.inside("pkill -STOP -x dockerd"),
        lift: |stage| stage.inside("pkill -CONT -x dockerd || true"),
        ..NONE
    },
    Fault {
        name: "node-rebooted",
        what: "a node reboots: all its processes killed, and those of a boot started",
        phases: NODE,
        ends_kafka: true,
        plant: |stage, _| {
            machine::switch_off(stage, &stage.node)?;
            machine::boot(stage, &stage.node)
        },
        ..NONE
    },
    Fault {
        name: "controller-lost",
        what: "a controller's machine off until a minute after the run, and then booted with the restored data",
        phases: &["proving"],
        held: true,
        awaits_recovery: true,
        plant: |stage, _| machine::switch_off(stage, CONTROLLER),
        lift: |stage| {
            let have_waited = stay_down(stage, 6);
            machine::boot(stage, CONTROLLER).and(have_waited)
        },
        ..NONE
    },
    Fault {
        name: "node-disk-full",
        what: "a node's disk full",
        phases: &["start", "preflight", "stopping", "archiving", "staging", "swapping"],
        held: true,
        plant: |stage, _| stage.inside(&full("/data/disk", 3_000_000)),
        lift: |stage| stage.inside("rm -f /data/disk/filler"),
        ..NONE
    },
    Fault {
        name: "node-disk-frozen",
        what: "a node's disk hangs until the run has ended (fsfreeze)",
        phases: &["stopping", "snapshot", "archiving", "staging", "swapping"],
        held: true,
        plant: |stage, _| stage.inside(&freeze("/data/disk")),
        lift: |stage| stage.inside(&thaw("/data/disk")),
        ..NONE
    },
    Fault {
        name: "node-disk-readonly",
        what: "a node's disk read-only",
        phases: &["snapshot", "swapping"],
        held: true,
        // The filesystem itself cannot be remounted while the agent has its lease open, so a read-only mount covers it.
        plant: |stage, _| stage.inside("mount --bind -o ro /data/cluster /data/cluster"),
        lift: |stage| stage.inside("test -w /data/cluster || umount --lazy /data/cluster"),
        ..NONE
    },
    Fault {
        name: "node-denied",
        what: "the directory beside a node's data is read-only (chattr +i)",
        phases: &["start", "preflight", "stopping", "staging", "swapping"],
        held: true,
        plant: |stage, _| stage.inside("chattr +i /data/disk $(ls -d /data/disk/.kbo 2>/dev/null)"),
        lift: |stage| stage.inside("chattr -i /data/disk $(ls -d /data/disk/.kbo 2>/dev/null)"),
        ..NONE
    },
    Fault {
        name: "store-full",
        what: "the store's disk full",
        phases: STORE,
        held: true,
        plant: |stage, _| system(&["sh", "-ec", &to_the_brim(&stage.store)]),
        lift: |stage| system(&["rm", "-f", &format!("{}/filler", stage.store)]),
        ..NONE
    },
    Fault {
        name: "store-frozen",
        what: "the store's disk hangs until the run has ended (fsfreeze)",
        phases: STORE,
        held: true,
        plant: |stage, _| system(&["sh", "-ec", &freeze(&stage.store)]),
        lift: |stage| system(&["sh", "-c", &thaw(&stage.store)]),
        ..NONE
    },
    Fault {
        name: "store-denied",
        what: "the store is read-only (chattr -R +i)",
        phases: &["start", "preflight", "stopping", "archiving", "committing", "staging"],
        held: true,
        plant: |stage, _| system(&["chattr", "-R", "+i", &stage.store]),
        lift: |stage| system(&["chattr", "-R", "-i", &stage.store]),
        ..NONE
    },
    Fault {
        name: "cable-pulled",
        what: "a node disconnected from the network until the run has ended",
        phases: NODE,
        held: true,
        plant: |stage, _| network::cable(stage, "down"),
        lift: |stage| network::cable(stage, "up"),
        ..NONE
    },
    Fault {
        name: "reset",
        what: "kbo's connection to a node reset",
        phases: NODE,
        held: true,
        plant: |stage, _| network::reset(stage),
        ..NONE
    },
    Fault {
        name: "one-way",
        what: "the packets from a node to kbo dropped until the run has ended (iptables)",
        phases: &["stopping", "starting", "archiving", "swapping", "restarting"],
        held: true,
        plant: |stage, _| network::deafen(stage),
        lift: network::speak,
        lacks: network::no_firewall,
        ..NONE
    },
    Fault {
        name: "lossy",
        what: "every eighth packet from a node dropped (iptables)",
        phases: &["start", "preflight", "stopping", "staging"],
        held: true,
        plant: |stage, _| network::lose(stage),
        lift: network::speak,
        lacks: network::no_loss,
        ..NONE
    },
    Fault {
        name: "slow",
        what: "a node's connection limited to 2 Mbit/s (tc tbf)",
        phases: &["start", "preflight", "archiving", "staging"],
        held: true,
        plant: |stage, _| network::slow(stage),
        lift: network::unqueued,
        lacks: network::no_tbf,
        ..NONE
    },
    Fault {
        name: "delayed",
        what: "a node's connection delayed by 150 ms each way (a proxy)",
        phases: &["preflight", "stopping", "staging"],
        prepare: network::divert,
        plant: |stage, _| {
            stage.proxy.delay(150);
            Ok(())
        },
        lift: network::undivert,
        lacks: network::no_nat,
        ..NONE
    },
];

/// Fails unless so many nodes are still down when their agents would have started them.
fn stay_down(stage: &Stage, expected: usize) -> Result<()> {
    std::thread::sleep(Duration::from_secs(60));
    let down = stage.down().len();
    if down != expected {
        bail!("{down} nodes are down and not {expected}, although a controller has the restored data");
    }
    Ok(())
}

/// Returns a script that fills a disk except for `left` bytes. This includes the space reserved for root, but not the
/// clusters that ext4 reserves.
fn full(mount: &str, left: u64) -> String {
    format!(
        "set -- $(stat --file-system --format '%f %S' {mount}); fallocate -l $((($1 - 4096) * $2 - {left})) {mount}/filler"
    )
}

/// Returns a script that fills a disk to its last block, and fails if it could still be written to.
fn to_the_brim(mount: &str) -> String {
    let filled = full(mount, 200_000);
    format!("{filled}; if head -c 64M /dev/zero >> {mount}/filler 2>/dev/null; then exit 1; fi")
}

/// Returns a script that freezes a filesystem. A background process thaws it after 600 s, in case the matrix is
/// killed. That is long after kbo has given up a transfer that stands still.
fn freeze(mount: &str) -> String {
    let later = later(mount);
    format!("(sleep 600; fsfreeze --unfreeze {mount}) >/dev/null 2>&1 & echo $! > {later}; fsfreeze --freeze {mount}")
}

/// Returns a script that thaws the filesystem and ends the background process, which might otherwise thaw it during a
/// later cell.
fn thaw(mount: &str) -> String {
    let later = later(mount);
    format!("kill $(cat {later}) 2>/dev/null || true; rm -f {later}; fsfreeze --unfreeze {mount} 2>/dev/null || true")
}

/// Returns the path of the file with the pid of the background process.
fn later(mount: &str) -> String {
    format!("/tmp/kbo-thaw{}", mount.replace('/', "-"))
}

/// Runs a script for each copy of the agent on the node, whose path is `$program`. Fails if there is none.
fn with_agent(stage: &Stage, script: &str) -> Result<()> {
    stage.inside(&format!(
        "programs=$(find /var/lib/kbo /root/.cache/kbo -type f -name 'kbo-agent-*' 2>/dev/null || true)\n\
         [ -n \"$programs\" ] || exit 1\n\
         for program in $programs; do {script} || exit 1; done"
    ))
}
