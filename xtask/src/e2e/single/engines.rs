//! The engines of today, each on a machine of its own: the journey of a new user, without any setting.

mod hard;
mod portable;

use anyhow::{Context, Result, ensure};

use super::{Case, Scene};
use crate::lab::{Debian, Image, Machine, Single};
use crate::manual;

pub(super) const CASES: &[Case] = &[
    Case::new("the_docker_of_debian_13_takes_a_new_user_through", |scene| {
        let desk = Desk::open(scene, ENGINES[0])?;
        desk.journey(Data::Layer)?;
        desk.journey(Data::Subpath)?;
        manual::play(&desk.machine, &desk.image, &manual::EVERYDAY, false)
    }),
    Case::new("engines_keep_to_a_subpath_whatever_they_say_of_it", hard::subpaths).long(),
    Case::new("engines_in_a_virtual_machine_need_no_setting", hard::forwarded).long(),
    Case::new("engines_serve_a_centre_without_proc", portable::centre).long(),
    Case::new("engines_restore_into_a_shared_folder", hard::shared_folders).long(),
];

/// The rows of the table of engines. The first does not move under CI.
pub(super) const ENGINES: [Engine; 5] = [
    Engine::new(Debian::STABLE, "docker", "dev"),
    Engine::new(Debian::TESTING, "docker", "dev"),
    Engine::new(Debian::TESTING, "docker", ROOTLESS),
    Engine::new(Debian::TESTING, "podman", "root"),
    Engine::new(Debian::TESTING, "podman", ROOTLESS),
];

const ROOTLESS: &str = "rootless";
const LOG_DIR: &str = "/tmp/kraft-combined-logs";

/// An engine of a Debian release, and who uses it.
#[derive(Clone, Copy)]
pub(super) struct Engine {
    debian: Debian,
    program: &'static str,
    user: &'static str,
}

impl Engine {
    const fn new(debian: Debian, program: &'static str, user: &'static str) -> Self {
        Self { debian, program, user }
    }

    /// As `--row` takes it.
    pub(super) fn name(self) -> String {
        format!("{}:{}:{}", self.program, self.debian.suite, self.rights())
    }

    fn rights(self) -> &'static str {
        if self.user == ROOTLESS { "rootless" } else { "rootful" }
    }

    /// Its first cell in the table.
    pub(super) fn label(self) -> String {
        format!("`{}` of Debian {}, {}", self.program, self.debian.suite, self.rights())
    }
}

/// Where Kafka has its log dir.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Data {
    Layer,
    Volume,
    /// In a folder of a volume, beside the files of somebody else.
    Subpath,
}

/// A user's shell on a machine whose engine has Kafka's image.
pub(super) struct Desk {
    machine: Machine,
    engine: Engine,
    image: String,
}

impl Desk {
    pub(super) fn open(scene: &Scene, engine: Engine) -> Result<Self> {
        let image = Image::APACHE.provide(&Single::version())?;
        let machine = Machine::with_engines(&format!("{}-{}", scene.node.name, engine.program), engine.debian)?;
        machine.copy_in(scene.kbo.program(), "/usr/local/bin/kbo")?;
        let desk = Self { machine, engine, image };
        if engine.user == ROOTLESS {
            desk.machine
                .sh("cp /usr/share/docker.io/contrib/dockerd-rootless* /usr/bin; systemctl start user@1600")?;
        }
        desk.sh(match (engine.program, engine.user) {
            ("docker", ROOTLESS) => "dockerd-rootless-setuptool.sh install --skip-iptables",
            ("docker", _) => "true",
            (_, ROOTLESS) => "systemctl --user start podman.socket",
            _ => "systemctl start podman.socket",
        })?;
        if (engine.program, engine.rights()) == ("docker", "rootful") {
            desk.machine.sh("systemctl start docker")?;
        }
        desk.machine
            .feed_image(&desk.image, &desk.shell("$engine load --quiet"))?;
        Ok(desk)
    }

    fn shell(&self, script: &str) -> Vec<String> {
        let Engine { program, user, .. } = self.engine;
        let script = format!("cd; export COLUMNS=100000 engine={program} XDG_RUNTIME_DIR=/run/user/$(id -u); {script}");
        ["runuser", "-u", user, "--", "bash", "-ec", &script]
            .map(str::to_owned)
            .into()
    }

    /// Runs a script as the user, with `$engine` set.
    fn sh(&self, script: &str) -> Result<String> {
        self.machine.run(&self.shell(script)).with_context(|| script.to_owned())
    }

    /// Runs a script that must end with this code, and say these things.
    fn expect(&self, code: i32, script: &str, parts: &[&str]) -> Result<String> {
        let said = self.sh(&format!("set +e; (set -e; {script}) 2>&1; echo \"exit $?\""))?;
        let has_all = parts.iter().all(|part| said.contains(part)) && !said.contains("/kbo/m");
        ensure!(
            said.ends_with(&format!("exit {code}")) && has_all,
            "`{script}` was to end with {code} and {parts:?}:\n{said}"
        );
        Ok(said)
    }

    fn kbo(&self, args: &str) -> Result<()> {
        let said = self.expect(0, &format!("kbo {args} --container kafka"), &[])?;
        ensure!(!said.contains("unproven"), "{said}");
        Ok(())
    }

    /// The versions of the engine and of systemd.
    pub(super) fn versions(&self) -> Result<String> {
        self.sh("echo \"$($engine --version | grep -o '[0-9][0-9.]*' | head -1) | $(systemctl --version | grep -om1 '[0-9]*' | head -1)\"")
    }

    /// Replaces the container `kafka`, and gives it records, which this returns.
    fn run_kafka(&self, options: &str) -> Result<String> {
        let image = &self.image;
        self.sh(&format!(
            "$engine rm --force --volumes kafka 2>&1 || true; rm -rf .local/share/kbo
            $engine run -d --name kafka -p 127.0.0.1:9092:9092 {options} {image}"
        ))?;
        self.produce()
    }

    fn kcat(&self, args: &str) -> Result<String> {
        self.sh(&format!(
            "for try in $(seq 120); do kcat -L -m 1 -b 127.0.0.1:9092 2>&1 | grep -q ' 1 brokers' && break; sleep 1; done
            seq 20 | timeout 90 kcat -q -m 30 -b 127.0.0.1:9092 -X broker.address.family=v4 -t orders {args}"
        ))
    }

    fn produce(&self) -> Result<String> {
        self.kcat("-P").and_then(|_| self.records())
    }

    fn records(&self) -> Result<String> {
        let records = self.kcat("-C -e -f '%o %T %s\\n'")?;
        ensure!(!records.is_empty(), "orders is empty");
        Ok(records)
    }

    /// Writes more records, and fails unless `restore` then leaves exactly these.
    fn goes_back(&self, records: &str, restore: impl FnOnce() -> Result<()>) -> Result<()> {
        ensure!(self.produce()? != records, "there is nothing to restore");
        restore()?;
        let found = self.records()?;
        ensure!(found == records, "orders has\n{found}\nin place of\n{records}");
        Ok(())
    }

    /// Runs a script as root in a container that has the volume `shared` at /shared.
    fn in_volume(&self, script: &str) -> Result<String> {
        let image = &self.image;
        self.sh(&format!(
            "$engine run --rm --network none -u 0 -v shared:/shared {image} sh -ec '{script}'"
        ))
    }

    /// The option that mounts a folder of the volume `shared`.
    fn subpath(&self, folder: &str, target: &str) -> String {
        let key = if self.engine.program == "docker" {
            "volume-subpath"
        } else {
            "subpath"
        };
        format!("--mount type=volume,src=shared,dst={target},{key}={folder}")
    }

    /// A backup, a restore, an instant backup, a reset and a rehearsal. With a volume, also a branch and an image.
    pub(super) fn journey(&self, data: Data) -> Result<()> {
        self.sh("$engine rm --force --volumes kafka 2>&1 || true; $engine volume rm --force shared 2>&1 || true")?;
        let mount = match data {
            Data::Layer => String::new(),
            Data::Volume => format!("-v shared:{LOG_DIR}"),
            Data::Subpath => self.subpath("kafka", LOG_DIR),
        };
        match data {
            Data::Layer => String::new(),
            Data::Volume => self.in_volume("chown 1000 /shared")?,
            Data::Subpath => self.in_volume("cd /shared; mkdir kafka db; chown 1000 kafka; echo old >db/rows")?,
        };
        let records = self.run_kafka(&mount)?;
        if data == Data::Layer {
            // Under the containerd store, the engine does not say where its files are.
            self.sh("$engine stop kafka")?;
            self.kbo("backup")?;
            self.sh("$engine start kafka")?;
        } else {
            self.kbo("backup")?;
        }
        if data == Data::Subpath {
            self.in_volume("echo new >/shared/db/rows")?;
        }
        self.goes_back(&records, || self.kbo("restore latest --yes"))?;
        let records = self.produce()?;
        self.kbo("backup --instant --name seeded")?;
        self.goes_back(&records, || self.kbo("reset seeded"))?;
        self.kbo("drill")?;
        if data == Data::Volume {
            let read = r#"kbo branch seeded --container kafka -- sh -c 'kcat -b $KAFKA_BOOTSTRAP_SERVERS -Cqe -t orders -f "%o %T %s\n"'"#;
            self.expect(0, read, &[&records])?;
            self.kbo("image seeded --tag seeded")?;
            self.kbo("branches remove --all")?;
        }
        if data == Data::Subpath {
            let left = self.in_volume("cd /shared; ls -A; cat db/rows")?;
            ensure!(left == "db\nkafka\nnew", "the volume has {left}");
        }
        let containers = self.sh("$engine ps --all --format '{{.Names}}'")?;
        ensure!(containers == "kafka", "the engine has {containers}");
        Ok(())
    }
}
