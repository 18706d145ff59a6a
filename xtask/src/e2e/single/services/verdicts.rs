//! What systemd and others do to a service around a stop, and what kbo makes of it.

use anyhow::{Result, ensure};

use super::{DROP_IN, Scene, Site, UNIT_FILE};

pub(super) fn prove(scene: &mut Scene) -> Result<()> {
    let mut site = Site::running(scene, 1)?;
    let before = site.digest()?;
    refusals(&site)?;
    for step in [doubted, killed, behind_scripts, started_in_the_window, failing_start] {
        step(&site)?;
        site.serves(&before, "a backup that failed")?;
    }
    site.is_clean()
}

/// Replaces the drop-in.
fn amend(site: &Site, lines: &str) -> Result<()> {
    site.machines[0].write(DROP_IN, &format!("[Service]\n{lines}\n"))?;
    site.machines[0].sh("systemctl daemon-reload").map(drop)
}

/// Nothing is stopped that would not come back.
fn refusals(site: &Site) -> Result<()> {
    let (machine, kbo) = (&site.machines[0], &site.kbo);
    let invocation = || machine.sh("systemctl show -P InvocationID kafka");
    let first = invocation()?;
    machine.sh(&format!("mv {UNIT_FILE} /lib/systemd/system; systemctl mask kafka"))?;
    for command in ["backup", "restart", "check"] {
        let cold = kbo.with("KBO_BACKUP_MODE", "cold");
        cold.expect(3, &[command])?.says("kafka.service is masked")?;
    }
    kbo.expect(0, &["backup", "--instant"])?.says("the backup lacks it")?;
    machine.sh("systemctl unmask kafka; systemctl reenable kafka")?;

    let connect = "[Unit]\nRequires=kafka.service\n[Service]\nExecStart=/bin/sleep 1000\n";
    machine.write("/etc/systemd/system/connect.service", connect)?;
    machine.sh("systemctl start connect")?;
    kbo.expect(3, &["backup", "--cold"])?
        .says("systemctl stop connect.service")?;
    machine.sh("systemctl stop connect; systemctl freeze kafka")?;
    kbo.expect(3, &["backup", "--cold"])?
        .says("systemctl thaw kafka.service")?;
    machine.sh("systemctl thaw kafka")?;

    amend(site, &format!("ExecStartPre=/bin/sh -c 'rm -rf {}/*'", super::DATA))?;
    kbo.expect(3, &["restart"])?.says("ExecStartPre= empties the log dir")?;
    amend(site, "")?;

    let config = std::fs::read_to_string(site.dir.join("kbo.toml"))?;
    for (right, wrong, said) in [
        ("become = true", "", "only root may stop"),
        ("\"kafka.service\"", "\"kafak\"", "systemd has no unit kafak.service"),
    ] {
        std::fs::write(site.dir.join("other.toml"), config.replace(right, wrong))?;
        let other = kbo.configured(site.dir.join("other.toml"));
        other.expect(3, &["restart"])?.says(said)?;
    }
    ensure!(invocation()? == first, "a refused run has restarted the service");
    Ok(())
}

/// A start that removes the log dir and all beside it, by a path that kbo cannot resolve.
fn doubted(site: &Site) -> Result<()> {
    let script = format!("find \"$(dirname {})\" -mindepth 1 -type f -delete\n", super::DATA);
    site.machines[0].write("/opt/clean.sh", &script)?;
    amend(site, "ExecStartPre=+/bin/sh /opt/clean.sh")?;
    site.kbo.expect(0, &["backup", "--name", "doubted"])?.says("in doubt")?;
    let ran = site.kbo.expect(4, &["restart"])?.says("wiped")?;
    amend(site, "")?;
    for words in ran.ways_back() {
        site.kbo.expect(0, &words)?;
    }
    site.kbo.expect(0, &["start"]).map(drop)
}

/// Kafka stops cleanly and leaves its marker, but systemd has to kill the script around it.
fn killed(site: &Site) -> Result<()> {
    let script = "trap '' TERM\nenv --default-signal=TERM /opt/kafka/bin/kafka-server-start.sh /opt/kafka/config/server.properties\nsleep 1000\n";
    site.machines[0].write("/opt/stubborn.sh", script)?;
    amend(
        site,
        "ExecStart=\nExecStart=/bin/sh /opt/stubborn.sh\nTimeoutStopSec=10",
    )?;
    site.kbo.expect(0, &["restart"])?;
    let ran = site.kbo.expect(1, &["backup", "--cold"])?;
    ran.says("systemd ended its service with SIGKILL")?
        .says("TimeoutStopSec=")?;
    site.kbo.expect(0, &["stop"])?.says("with SIGKILL")?;
    amend(site, "")?;
    site.kbo.expect(0, &["start"]).map(drop)
}

/// Scripts between systemd and Kafka: one that would take Kafka with it, and one whose unit outlives Kafka.
fn behind_scripts(site: &Site) -> Result<()> {
    let (machine, kbo) = (&site.machines[0], &site.kbo);
    let start = "/opt/kafka/bin/kafka-server-start.sh /opt/kafka/config/server.properties";
    let script = format!("ExecStart=\nExecStart=/bin/sh -c '{start}; true'\n");
    amend(site, &format!("{script}KillMode=mixed\nExecStop=/usr/bin/pkill java"))?;
    machine.sh("systemctl restart kafka")?;
    kbo.expect(3, &["stop"])?.says("KillMode=control-group")?;
    amend(site, &script)?;
    kbo.expect(0, &["stop"])?;
    let oneshot = "Type=oneshot\nRestart=no\nRemainAfterExit=yes";
    amend(
        site,
        &format!("{oneshot}\nExecStart=\nExecStart=/bin/sh -c '{start} &'"),
    )?;
    kbo.expect(0, &["start"])?;
    machine.sh("pkill java")?;
    machine.await_that("! pgrep java")?;
    kbo.run(&["status"])?.says("stopped")?;
    kbo.expect(0, &["start"])?;
    kbo.expect(0, &["backup", "--cold"])?;
    amend(site, "")?;
    kbo.expect(0, &["restart"]).map(drop)
}

/// Of a unit that is not enabled and has ended well, systemd would keep no trace.
fn started_in_the_window(site: &Site) -> Result<()> {
    let machine = &site.machines[0];
    amend(site, "SuccessExitStatus=143")?;
    machine.sh("systemctl disable kafka")?;
    site.kbo.expect(0, &["backup", "--cold"])?;
    for (meddling, stays_down) in [
        ("systemctl start kafka", false),
        ("systemctl start kafka; systemctl stop kafka", true),
    ] {
        let mut run = site.kbo.spawn(&["backup", "--cold"])?;
        ensure!(run.says("phase phase=snapshotting")?, "the backup has stopped nothing");
        run.signal("-STOP")?;
        machine.sh(meddling)?;
        run.signal("-CONT")?;
        let ran = run.end()?.expect(1)?.says("the service of kafka was started")?;
        ensure!(!ran.tells("container"), "a message speaks of a container");
        let state = machine.sh("systemctl show -P ActiveState kafka")?;
        ensure!(
            (state != "active") == stays_down,
            "after `{meddling}` the service is {state}"
        );
    }
    site.kbo.expect(0, &["start"]).map(drop)
}

/// `Restart=always` does not hide that Kafka exits, and the reason comes from the journal.
fn failing_start(site: &Site) -> Result<()> {
    site.kbo.expect(0, &["stop"])?;
    let command =
        "/opt/kafka/bin/kafka-server-start.sh /opt/kafka/config/server.properties --override num.io.threads=many";
    amend(site, &format!("ExecStart=\nExecStart={command}\nStartLimitBurst=1000"))?;
    let ran = site.kbo.run(&["start"])?;
    ensure!(!ran.is_done(), "a start that failed has ended with 0");
    ran.says("its service has exited")?.says("num.io.threads")?;
    // systemd goes on restarting it, so it counts as up.
    site.kbo.expect(1, &["start"])?.says("num.io.threads")?;
    site.kbo.expect(3, &["backup", "--cold"])?;
    site.kbo.expect(0, &["stop"])?;
    // Kafka does not run at all now, so the journal still ends with that reason.
    amend(site, "EnvironmentFile=/nowhere")?;
    let ran = site.kbo.expect(1, &["start"])?.says("systemd could not start it")?;
    ensure!(!ran.tells("num.io.threads"), "the reason is that of an earlier start");
    amend(site, "")?;
    site.kbo.expect(0, &["start"]).map(drop)
}
