//! The ways in which Kafka gets onto a machine: `kbo init` finds each, and its backup restores.

use anyhow::{Context, Result, ensure};

use super::{DATA, DROP_IN, PROPERTIES, Scene, Site, Systemd, UNIT_FILE, format};

const ROOT: &[&str] = &["--user", "root"];

pub(super) fn prove(scene: &mut Scene) -> Result<()> {
    for installation in [by_hand, forking, of_a_user, confluent] {
        // Backups of another installation would not fit.
        let _ = std::fs::remove_dir_all(scene.dir.join("cold"));
        installation(scene)?;
    }
    Ok(())
}

/// A Kafka that somebody has started in a login, whose cgroup is that of sshd. The unit that kbo offers works.
fn by_hand(scene: &Scene) -> Result<()> {
    let mut site = Site::boot(scene, 1, Systemd::Usual)?;
    site.install(&site.machines[0], 1, "kafka")?;
    site.machines[0].sh(
        "echo $$ > /sys/fs/cgroup/system.slice/ssh.service/cgroup.procs; cd /opt/kafka; \
         setpriv --reuid=kafka --regid=kafka --init-groups bin/kafka-server-start.sh config/server.properties > /dev/null 2>&1 &",
    )?;
    site.fill()?;
    let said = site.survey(1, ROOT)?;
    let unit = said.find("[Unit]").zip(said.find("multi-user.target"));
    let unit = unit.map(|(from, to)| format!("{}multi-user.target\n", &said[from..to]));
    let machine = &site.machines[0];
    machine.write(UNIT_FILE, &unit.with_context(|| format!("no unit is offered: {said}"))?)?;
    machine.sh("pkill java")?;
    machine.await_that("! pgrep -r R,S,D java")?;
    machine.sh("systemctl enable --now kafka.service")?;
    site.digest()?;
    site.init(ROOT)?;
    site.goes_back(&["--instant"])
}

/// `Type=forking` with a script that changes the directory and overrides the log dir, where systemd has the hybrid layout if the host allows.
fn forking(scene: &Scene) -> Result<()> {
    let mut site = Site::boot(scene, 1, Systemd::Hybrid)?;
    let machine = &site.machines[0];
    site.install(machine, 1, "kafka")?;
    machine.sh(&format!("echo log.dirs=/nowhere >> {PROPERTIES}"))?;
    machine.sh("ln -s kafka /opt/current")?;
    let script = format!(
        "cd /opt/current\nnohup bin/kafka-server-start.sh config/server.properties --override log.dirs={DATA} > /dev/null 2>&1 &\n"
    );
    machine.write("/opt/my scripts/start", &script)?;
    let unit = "[Service]\nType=forking\nUser=kafka\nExecStart=/bin/sh \"/opt/my scripts/start\"\nExecStop=/usr/bin/pkill java\n";
    machine.write(UNIT_FILE, unit)?;
    machine.sh("systemctl start kafka")?;
    site.fill()?;
    let config = site.init(ROOT)?;
    ensure!(
        config.contains(DATA) && config.contains("/opt/current/config"),
        "{config}"
    );
    site.goes_back(&["--instant"])?;
    site.machines[0].sh(&format!("chmod 710 {DATA}"))?;
    site.kbo.expect(0, &["stop"])?;
    let format = ["format", "--yes-delete-data", "services"];
    site.machines[0].write(DROP_IN, "[Service]\nDynamicUser=yes\nUser=passing\n")?;
    site.machines[0].sh("systemctl daemon-reload")?;
    site.kbo.expect(1, &format)?.says("DynamicUser=")?;
    site.machines[0].sh(&format!("ls {DATA}/orders-0; rm {DROP_IN}; systemctl daemon-reload"))?;
    site.kbo.expect(0, &format)?;
    site.kbo.expect(0, &["start"])?;
    site.machines[0].sh(&format!("[ $(stat -c %a {DATA}) = 710 ]"))?;
    site.is_clean()
}

/// A user's unit with a script that does not `exec`, and of which systemd stops nothing else. It works as that user, and as root.
fn of_a_user(scene: &Scene) -> Result<()> {
    let mut site = Site::boot(scene, 1, Systemd::Usual)?;
    let machine = &site.machines[0];
    site.install(machine, 1, "ops")?;
    let script = format!("/opt/kafka/bin/kafka-server-start.sh {PROPERTIES}\necho ended\n");
    machine.write("/home/ops/start", &script)?;
    let unit = "[Service]\nExecStart=/bin/sh %h/start\nKillMode=process\n";
    machine.write("/home/ops/.config/systemd/user/kafka.service", unit)?;
    machine.sh("chown -R ops /home/ops; chown ops /opt/kafka; loginctl enable-linger ops")?;
    machine.await_that("systemctl --user --machine ops@ start kafka")?;
    site.fill()?;
    let config = site.init(&["--user", "ops"])?;
    ensure!(config.contains("a user unit of ops"), "{config}");
    site.goes_back(&["--cold"])?;
    site.kbo.expect(0, &["backup", "--instant"])?;
    site.kbo.expect(0, &["stop"])?;
    site.machines[0].sh("loginctl disable-linger ops")?;
    site.kbo.expect(3, &["start"])?.says("loginctl enable-linger ops")?;
    site.machines[0].sh("loginctl enable-linger ops")?;
    site.kbo.expect(0, &["start"])?;
    site.init(ROOT)?;
    site.goes_back(&["--cold"])?;
    site.is_clean()
}

/// A controller and a broker of Confluent's packages on one machine.
fn confluent(scene: &Scene) -> Result<()> {
    let mut site = Site::boot(scene, 1, Systemd::Usual)?;
    let machine = &site.machines[0];
    let both = site.properties(machine, 1);
    let controller = format!(
        "{both}process.roles=controller\nlisteners=CONTROLLER://:9093\nadvertised.listeners=CONTROLLER://{}:9093\nlog.dirs=/var/lib/kafka/controller\n",
        machine.ip
    );
    let broker = format!("{both}process.roles=broker\nnode.id=2\nlisteners=PLAINTEXT://:9092\n");
    for (file, text) in [
        ("/etc/controller/server.properties", controller),
        ("/etc/kafka/server.properties", broker),
    ] {
        machine.write(file, &text)?;
        format(machine, file, "cp-kafka")?;
    }
    machine.sh("systemctl enable --now confluent-kcontroller confluent-server")?;
    site.fill()?;
    let config = site.init(ROOT)?;
    let expected = [
        "\"confluent-kcontroller.service\"",
        "\"confluent-server.service\"",
        "cp-kafka",
        "/etc/controller",
    ];
    ensure!(expected.iter().all(|part| config.contains(part)), "{config}");
    // Neither unit may stop the other behind kbo's back.
    let amend = |lines: &str| {
        site.machines[0].write("/etc/systemd/system/confluent-server.service.d/own.conf", lines)?;
        site.machines[0].sh("systemctl daemon-reload")
    };
    amend("[Service]\nExecStop=/usr/bin/pkill java\n")?;
    site.kbo
        .expect(3, &["backup", "--cold"])?
        .says("would also stop the other Kafka")?;
    amend("[Unit]\nRequires=confluent-kcontroller.service\n")?;
    let rolling = site.kbo.expect(3, &["restart", "--rolling", "--force"])?;
    rolling.says("would also stop the units that require it")?;
    site.goes_back(&["--cold"])?;
    site.is_clean()
}
