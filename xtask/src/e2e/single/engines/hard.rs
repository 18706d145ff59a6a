//! What engines do not say, and what a virtual machine hides. There is none here: its socket and its shared folders are imitated.

use anyhow::{Result, ensure};

use super::{Desk, ENGINES, Engine, LOG_DIR, Scene};

const DOCKER: Engine = Engine {
    user: "root",
    ..ENGINES[1]
};
const PODMAN: Engine = ENGINES[3];

/// kbo does not see the engine's files, and the engine does not see kbo's socket.
pub(super) const HIDE: &str = "for dir in /run/forwarded /var/lib/docker /var/lib/containerd /var/lib/containers; do mount --mkdir -t tmpfs none $dir; done";

/// Serves /run/forwarded/engine.sock in the background.
pub(super) fn forward(to: &str) -> String {
    format!(
        "socat -t 600 UNIX-LISTEN:/run/forwarded/engine.sock,fork,unlink-early {to} >/dev/null 2>&1 &
        until [ -S /run/forwarded/engine.sock ]; do sleep 0.1; done; export DOCKER_HOST=unix:///run/forwarded/engine.sock"
    )
}

/// A project whose services share one volume, with an exporter on Kafka's folder, an ended job, and plugins in an image.
fn project(image: &str) -> String {
    let part = |folder: &str, target: &str| {
        format!("{{type: volume, source: shared, target: {target}, volume: {{subpath: {folder}}}}}")
    };
    let (kafka, db) = (part("kafka", LOG_DIR), part("db", "/rows"));
    format!(
        "services:
  kafka:
    image: {image}
    container_name: kafka
    ports: ['127.0.0.1:9092:9092']
    volumes: [{kafka}, {{type: image, source: '{image}', target: /plugins, image: {{subpath: usr/share/lab}}}}]
    depends_on: {{owner: {{condition: service_completed_successfully}}}}
  owner: {{image: '{image}', user: '0', command: chown 1000 {LOG_DIR}, volumes: [{kafka}]}}
  exporter: {{image: '{image}', init: true, command: sleep infinity, volumes: [{kafka}]}}
  db: {{image: '{image}', init: true, command: sleep infinity, volumes_from: [files], depends_on: [kafka]}}
  files: {{image: '{image}', command: 'true', volumes: [{db}]}}
volumes: {{shared: {{name: shared, external: true}}}}
"
    )
}

pub(super) fn subpaths(scene: &mut Scene) -> Result<()> {
    let desk = Desk::open(scene, DOCKER)?;
    desk.in_volume("cd /shared; mkdir kafka db files; echo old | tee db/rows files/rows")?;
    desk.machine.write("/root/compose.yml", &project(&desk.image))?;
    desk.sh("docker compose up -d")?;
    let records = desk.produce()?;
    desk.expect(0, "kbo check", &["/plugins is a mount of the type image"])?;
    desk.expect(0, "kbo backup --with-data db", &[])?;
    let shown = desk.sh("kbo show latest --json")?;
    ensure!(
        !shown.contains("\"plugins\""),
        "the image has become a directory of the node: {shown}"
    );
    let restore = |before: &str| {
        desk.in_volume("cd /shared; echo new | tee db/rows files/rows")?;
        desk.expect(
            0,
            &format!("{before}; kbo restore latest --yes; docker compose start"),
            &[],
        )?;
        let left = desk.in_volume("cd /shared; ls -A | grep -v until-ready; cat db/rows files/rows")?;
        ensure!(left == "db\nfiles\nkafka\nold\nnew", "the volume has {left}");
        Ok(())
    };
    desk.goes_back(&records, || restore("true"))?;
    desk.goes_back(&records, || restore("docker compose stop"))?;

    // An engine that keeps the subpath to itself. The kernel shows it while Kafka runs, and the engine's view of the files afterwards.
    let filter = "socat -t 1 - UNIX:/run/docker.sock | perl -e '$| = 1; while (sysread STDIN, $_, 1 << 20) { s/Subpath/Secrets/g; print }'";
    desk.machine.write("/run/forwarded/filter", filter)?;
    let secretive = |command: &str| {
        format!(
            "{}; trap 'kill $!' EXIT; KBO_STORAGE_COLD=/root/.local/share/kbo/root kbo {command}",
            forward("'EXEC:sh /run/forwarded/filter'")
        )
    };
    let said = desk.expect(3, &secretive("backup"), &["the kernel shows only kafka"])?;
    ensure!(
        !said.contains("move it out") && !said.contains("repair the disk"),
        "{said}"
    );
    desk.expect(
        3,
        &secretive("restore latest --yes"),
        &["cannot be replaced", "the kernel shows only"],
    )?;
    desk.sh("docker compose stop")?;
    desk.expect(
        3,
        &secretive("restore latest --yes"),
        &["cannot be replaced", "does not show it"],
    )?;
    ensure!(
        desk.in_volume("cat /shared/files/rows")? == "new",
        "other files were replaced"
    );
    Ok(())
}

pub(super) fn forwarded(scene: &mut Scene) -> Result<()> {
    for (engine, socket) in [(DOCKER, "/run/docker.sock"), (PODMAN, "/run/podman/podman.sock")] {
        let desk = Desk::open(scene, engine)?;
        let records = desk.run_kafka("")?;
        let script = format!(
            "{HIDE}\n{}\nkbo \"$@\" --container kafka\n",
            forward(&format!("UNIX:{socket}"))
        );
        desk.machine.write("/run/forwarded/laptop", &script)?;
        let kbo = |args: &str| {
            let script =
                format!("unshare --pid --fork --mount-proc sh -ec \"$(cat /run/forwarded/laptop)\" kbo {args}");
            desk.expect(0, &script, &[]).map(drop)
        };
        kbo("backup")?;
        ensure!(
            desk.sh("ls /run/forwarded")? == "laptop",
            "something is left on the engine's machine"
        );
        desk.sh(
            "timeout -s KILL 1 socat UNIX-LISTEN:/run/forwarded/engine.sock - || [ -S /run/forwarded/engine.sock ]",
        )?;
        desk.goes_back(&records, || kbo("restore latest --yes"))?;
        let records = desk.produce()?;
        kbo("backup --instant --name seeded")?;
        desk.goes_back(&records, || kbo("reset seeded"))?;
        kbo("drill")?;
        // A new container, which is stopped before kbo sees it.
        let image = &desk.image;
        desk.sh(&format!(
            "$engine rm --force --volumes kafka; $engine create --name kafka -p 127.0.0.1:9092:9092 {image}"
        ))?;
        kbo("restore seeded --yes")?;
        desk.sh("$engine start kafka")?;
        ensure!(
            desk.records()? == records,
            "a stopped container has not got the records"
        );
        if engine.program == "podman" {
            desk.sh("systemctl stop podman.socket podman.service")?;
            let hint = "systemctl enable --now podman.socket";
            desk.expect(3, "rm -r .local/share/kbo; kbo backup --container kafka", &[hint])?;
            // Docker runs too, and does not have the container.
            desk.sh(&format!("{hint}; systemctl start docker"))?;
            desk.kbo("backup --instant")?;
        }
    }
    Ok(())
}

pub(super) fn shared_folders(scene: &mut Scene) -> Result<()> {
    let desk = Desk::open(scene, DOCKER)?;
    let share = |options: &str| {
        desk.sh(&format!(
            "docker rm --force kafka 2>&1; ! mountpoint -q /srv/shared || umount /srv/shared; rm -rf /srv/host
            mkdir -p /srv/shared /srv/host/kafka; chown 1000:1000 /srv/host/kafka; bindfs {options} /srv/host /srv/shared"
        ))?;
        desk.run_kafka(&format!("-v /srv/shared/kafka:{LOG_DIR}"))
    };
    for options in [
        "",
        "--force-user=1000 --force-group=1000 --chown-deny --chgrp-deny --xattr-none",
    ] {
        let records = share(options)?;
        desk.kbo("backup --name seeded")?;
        desk.goes_back(&records, || desk.kbo("reset seeded"))?;
        desk.kbo("backup --instant")?;
        desk.goes_back(&records, || desk.kbo("restore latest --topic orders --yes"))?;
        let newer = desk.produce()?;
        desk.kbo("restore latest --yes --keep-previous")?;
        desk.goes_back(&newer, || desk.kbo("previous restore --yes"))?;
        let left = desk.sh("ls -A /srv/host")?;
        ensure!(left == "kafka", "the folder has {left}");
    }
    // Here no file of kbo's can become Kafka's.
    share("--chown-ignore")?;
    let warning = ["no backup can be restored into", "to their owner"];
    desk.expect(0, "kbo backup --container kafka", &warning)?;
    desk.expect(0, "kbo check --container kafka", &warning)?;
    desk.expect(3, "kbo restore latest --yes --container kafka", &["cannot be replaced"])
        .map(drop)
}
