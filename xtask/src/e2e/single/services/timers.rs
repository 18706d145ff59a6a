//! kbo's schedules on a machine with systemd, whose node is a service on that same machine.

use anyhow::{Result, ensure};

use super::{DATA, Scene, Site, Systemd, UNIT, UNIT_FILE};

const JOB: &str = "kbo-here-cluster";

pub(super) fn prove(scene: &mut Scene) -> Result<()> {
    let site = Site::boot(scene, 1, Systemd::Usual)?;
    let machine = &site.machines[0];
    machine.copy_in(site.kbo.program(), "/usr/local/bin/kbo")?;
    machine.write(UNIT_FILE, UNIT)?;
    machine.write(super::PROPERTIES, &site.properties(machine, 1))?;
    let config = format!(
        "[cluster]\nname = \"here\"\n[storage]\ncold = \"/backup/cold\"\n\
         [hooks]\nafter_success = [\"touch /etc/outside; echo $KBO_RUN_OUTCOME >> /var/told/all\"]\n\
         on_failure = [\"echo $KBO_RUN_VERDICT >> /var/told/all\"]\n\
         [[node]]\nname = \"kafka\"\nrole = \"combined\"\ntransport = \"local\"\nservice = \"kafka\"\n\
         config = \"/opt/kafka/config\"\ndata = \"{DATA}\"\n"
    );
    machine.write("/etc/kbo/kbo.toml", &config)?;
    machine.sh("mkdir -p /backup/cold /var/told; kbo format; kbo start")?;
    let install = |when: &str| {
        machine.sh(&format!(
            "kbo schedule install --kind cluster --writable /var/told {when}"
        ))
    };

    // The timer starts a cold backup, which stops and starts the service from inside its sandbox.
    let invocation = || machine.sh("systemctl show -P InvocationID kafka");
    let first = invocation()?;
    install(&format!(
        "--cold --calendar '{}'",
        machine.sh("date -d '5 seconds' +%T")?
    ))?;
    machine.await_that(&format!(
        "[ -s /var/told/all ] && [ $(systemctl show -P MainPID {JOB}) = 0 ]"
    ))?;
    let told = machine.sh("cat /var/told/all")?;
    ensure!(told == "done" && invocation()? != first, "the scheduled backup: {told}");
    machine.sh("kbo verify latest; kbo schedule show; ! [ -e /etc/outside ]")?;

    // Unchanged times keep the last run. With new ones the timer must not catch up on a run that was never due.
    let stamp = format!("/var/lib/systemd/timers/stamp-{JOB}.timer");
    let year = || machine.sh(&format!("date -r {stamp} +%Y"));
    machine.sh(&format!("touch -d 2020-01-01 {stamp}"))?;
    install("--at 00:00 --instant")?;
    ensure!(year()? != "2020", "a timer with new times has kept its last run");
    machine.sh(&format!("touch -d 2020-01-01 {stamp}"))?;
    install("--at 00:00 --instant")?;
    ensure!(
        year()? == "2020",
        "a timer with the same times has forgotten its last run"
    );
    machine.sh(&format!("systemctl start {JOB}"))?;

    // A disk that cannot be mounted is told to the hooks, and any other failure is told once.
    machine.write(
        "/etc/systemd/system/backup.mount",
        "[Mount]\nWhat=none\nWhere=/backup\nType=nothing\n",
    )?;
    let fails = |count: usize| {
        machine.sh(&format!("systemctl daemon-reload; ! systemctl start {JOB}"))?;
        let is_over = "[ -z \"$(systemctl list-jobs --no-legend)\" ]";
        machine.await_that(&format!("[ $(wc -l < /var/told/all) -ge {count} ] && {is_over}"))
    };
    fails(3)?;
    machine.sh("rm /etc/systemd/system/backup.mount; systemctl reset-failed; systemctl freeze kafka")?;
    fails(4)?;
    let told = machine.sh("cat /var/told/all")?;
    let lines: Vec<&str> = told.lines().collect();
    ensure!(
        matches!(lines[..], ["done", "done", disk, other] if disk.contains("cannot mount /backup,") && other.contains("paused")),
        "the hooks were told: {told}"
    );
    machine
        .sh("kbo schedule remove cluster; [ -z \"$(systemctl list-timers --all --no-legend 'kbo-*')\" ]")
        .map(drop)
}
