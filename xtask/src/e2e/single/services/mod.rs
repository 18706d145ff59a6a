//! Kafka as a service of a real systemd, on machines without a container engine.

mod cluster;
mod faults;
mod installations;
mod timers;
mod verdicts;

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::{Case, Scene};
use crate::e2e::kbo::Kbo;
use crate::e2e::{system, text};
use crate::lab::{Machine, Served, Single, Systemd, with_engine};

pub(super) const CASES: &[Case] = &[
    Case::new("a_service_is_found_backed_up_and_restored", |scene| {
        basics(&mut Site::running(scene, 1)?)
    }),
    Case::new("a_service_works_under_the_newest_systemd", newest).long(),
    Case::new("timers_and_their_sandbox_work_under_systemd", timers::prove).long(),
    Case::new("what_systemd_does_to_a_service_gets_its_verdict", verdicts::prove).long(),
    Case::new("services_of_every_installation_are_found", installations::prove).long(),
    Case::new("three_services_pass_the_main_cases", cluster::main_cases).long(),
    Case::new("three_services_stop_in_seconds_although_one_is_late", cluster::late).long(),
    Case::new("a_backup_of_services_runs_in_containers", cluster::in_containers).long(),
    Case::new("a_cluster_mixes_services_and_containers", cluster::mixed).long(),
    Case::new("services_survive_ten_faults", faults::prove).long(),
];

const PROPERTIES: &str = "/opt/kafka/config/server.properties";
const DATA: &str = "/var/lib/kafka/data";
const CLUSTER_ID: &str = "kboLabServices0000001Q";
const UNIT_FILE: &str = "/etc/systemd/system/kafka.service";
const DROP_IN: &str = "/etc/systemd/system/kafka.service.d/own.conf";

/// As guides for Apache's tarball have it: without `SuccessExitStatus=143`, so that a clean stop leaves it failed.
const UNIT: &str = "[Service]\nUser=kafka\nExecStart=/opt/kafka/bin/kafka-server-start.sh /opt/kafka/config/server.properties\n\
    Restart=always\nTimeoutStopSec=420\n\n[Install]\nWantedBy=multi-user.target\n";

/// Machines that kbo may log in to.
struct Site {
    machines: Vec<Machine>,
    kbo: Kbo,
    dir: PathBuf,
    client: Option<Served>,
}

impl Site {
    /// Boots the machines. No Kafka runs on them yet.
    fn boot(scene: &Scene, count: usize, systemd: Systemd) -> Result<Self> {
        let key = scene.dir.join("key").display().to_string();
        if !scene.dir.join("key").exists() {
            system(&["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", &key])?;
        }
        let (mut machines, mut known_hosts) = (vec![], String::new());
        for number in 1..=count {
            let machine = Machine::boot(&format!("{}-{number}", scene.node.name), systemd)?;
            known_hosts += &machine.admit(&fs::read_to_string(format!("{key}.pub"))?)?;
            machines.push(machine);
        }
        fs::write(scene.dir.join("known_hosts"), known_hosts)?;
        fs::create_dir_all(scene.dir.join("cold"))?;
        Ok(Self {
            machines,
            kbo: scene.kbo.clone(),
            dir: scene.dir.clone(),
            client: None,
        })
    }

    /// A cluster of combined nodes from the tarball, with records, and its kbo.toml from `kbo init`.
    fn running(scene: &Scene, count: usize) -> Result<Self> {
        Self::running_under(scene, count, Systemd::Usual, UNIT)
    }

    fn running_under(scene: &Scene, count: usize, systemd: Systemd, unit: &str) -> Result<Self> {
        let mut site = Self::boot(scene, count, systemd)?;
        for (machine, id) in site.machines.iter().zip(1..) {
            machine.write(UNIT_FILE, unit)?;
            site.install(machine, id, "kafka")?;
            machine.sh("systemctl enable --now kafka")?;
        }
        site.fill()?;
        site.init(&["--user", "ops", "--become"])?;
        Ok(site)
    }

    /// The settings of a combined node. Lines that follow override them.
    fn properties(&self, machine: &Machine, id: u32) -> String {
        let voters = self.machines.iter().zip(1..);
        let voters: Vec<String> = voters.map(|(one, id)| format!("{id}@{}:9093", one.ip)).collect();
        let (ip, replicas) = (&machine.ip, self.machines.len());
        format!(
            "process.roles=broker,controller\nnode.id={id}\ncontroller.quorum.voters={}\ncontroller.listener.names=CONTROLLER\n\
             listeners=PLAINTEXT://:9092,CONTROLLER://:9093\nadvertised.listeners=PLAINTEXT://{ip}:9092\nlog.dirs={DATA}\n\
             offsets.topic.replication.factor={replicas}\noffsets.topic.num.partitions=3\ngroup.initial.rebalance.delay.ms=0\n\
             transaction.state.log.replication.factor={replicas}\ntransaction.state.log.min.isr=1\ntransaction.state.log.num.partitions=3\n\
             auto.create.topics.enable=false\nlog.cleaner.dedupe.buffer.size=8388608\n",
            voters.join(",")
        )
    }

    /// Writes the properties and formats the log dir for a user.
    fn install(&self, machine: &Machine, id: u32, user: &str) -> Result<()> {
        machine.write(PROPERTIES, &self.properties(machine, id))?;
        format(machine, PROPERTIES, user)
    }

    /// Writes kbo.toml, which `kbo check` must accept, and returns its text.
    fn init(&self, login: &[&str]) -> Result<String> {
        self.survey(0, login)?;
        fs::read_to_string(self.dir.join("kbo.toml")).context("kbo init has written nothing")
    }

    /// Runs `kbo init`, and returns all that it has printed.
    fn survey(&self, code: i32, login: &[&str]) -> Result<String> {
        let paths = [
            ("out", "kbo.toml"),
            ("key", "key"),
            ("known-hosts", "known_hosts"),
            ("cold", "cold"),
        ];
        let paths = paths.map(|(option, name)| format!("--{option}={}", self.dir.join(name).display()));
        let hosts = self.machines.iter().map(|machine| format!("--host={}", machine.ip));
        let own: Vec<String> = hosts.chain(paths).collect();
        let fixed = ["init", "--yes", "--force", "--name=services"].iter().chain(login);
        let args: Vec<&str> = fixed.copied().chain(own.iter().map(String::as_str)).collect();
        let ran = self.kbo.expect(code, &args)?;
        Ok(ran.stderr + &ran.stdout)
    }

    /// Adds to kbo.toml.
    fn configure(&self, more: &str) -> Result<()> {
        let file = self.dir.join("kbo.toml");
        Ok(fs::write(&file, fs::read_to_string(&file)? + more)?)
    }

    /// Runs a command of the lab's client, whose words are separated by blanks.
    fn client(&mut self, line: &str) -> Result<Value> {
        let addresses: Vec<String> = self.machines.iter().map(|one| format!("{}:9092", one.ip)).collect();
        let client = match &mut self.client {
            Some(client) => client,
            none => none.insert(Machine::client(addresses.join(","), u32::try_from(addresses.len())?)?),
        };
        client.run(&line.split(' ').collect::<Vec<_>>())
    }

    /// Waits for the cluster, and gives it a topic with records and a group.
    fn fill(&mut self) -> Result<()> {
        self.client("ready --timeout 180")?;
        self.client("create --topic orders --partitions 3")?;
        self.produce()?;
        self.client("commit-group --group billing --topic orders").map(drop)
    }

    fn produce(&mut self) -> Result<()> {
        self.client("produce --topic orders --size 200 --records 1000")
            .map(drop)
    }

    /// What a consumer reads, once all replicas are in sync.
    fn digest(&mut self) -> Result<Value> {
        self.client("ready --timeout 180")?;
        self.client("digest")
    }

    fn serves(&mut self, expected: &Value, after: &str) -> Result<()> {
        let found = self.digest()?;
        ensure!(
            found == *expected,
            "after {after} a consumer reads {found}, not {expected}"
        );
        Ok(())
    }

    /// Makes a backup with these options, writes more, restores it, and compares the records.
    fn goes_back(&mut self, options: &[&str]) -> Result<()> {
        let before = self.digest()?;
        let id = text(&self.kbo.json(&[&["backup"], options].concat())?, "id")?;
        self.produce()?;
        self.kbo.expect(0, &["restore", &id, "--yes"])?;
        self.serves(&before, &format!("the restore of a backup {options:?}"))
    }

    /// Fails if a machine has files, processes or units of kbo. The note of a dead run may stay.
    fn is_clean(&self) -> Result<()> {
        let left = "{ find /var/lib/kafka /opt/kafka /tmp -path '*/.kbo/*' -not -name '*.undone' -o -name 'kbo-format*'; \
            pgrep -a kbo; systemctl list-units --no-legend 'kbo-*'; }";
        for machine in &self.machines {
            let waited = machine.await_that(&format!("[ -z \"$({left})\" ]"));
            waited
                .with_context(|| format!("left on {}: {:?}", machine.name, machine.sh(&format!("set +e; {left}"))))?;
        }
        Ok(())
    }
}

/// Formats the log dir of a properties file, and gives both to a user.
fn format(machine: &Machine, properties: &str, user: &str) -> Result<()> {
    let script = format!(
        "dir=$(sed -n 's/^log.dirs=//p' {properties} | tail -1); kafka-storage format -t {CLUSTER_ID} -c {properties}; \
         chown -R {user}: $dir /var/lib/kafka $(dirname {properties})"
    );
    machine.sh(&script).map(drop)
}

/// The windows of a restart and of a backup of three services with 200 MB each, in seconds, for each of so many pairs.
pub(crate) fn windows(pairs: usize) -> Result<Vec<[f64; 2]>> {
    let program = crate::test::kbo_program()?;
    with_engine(|| {
        let mut site = Site::running(&Scene::new(&Single::prepare()?, &program)?, 3)?;
        site.client("produce --topic orders --size 1000 --bytes 200000000")?;
        let window = |command: &str| {
            let seconds = site.kbo.json(&Vec::from_iter(command.split(' ')))?["data"]["window_seconds"].as_f64();
            seconds.context("the run has no window")
        };
        // The first restart also finishes the work that the load has caused.
        window("restart")?;
        (0..pairs)
            .map(|_| Ok([window("restart")?, window("backup --cold")?]))
            .collect()
    })
}

/// With what systemd has learnt since 254.
fn newest(scene: &mut Scene) -> Result<()> {
    let unit = UNIT.replace("ExecStart=", "RestartMode=direct\nPrivatePIDs=yes\nExecStart=|exec ");
    let mut site = Site::running_under(scene, 1, Systemd::Newest, &unit)?;
    basics(&mut site)?;
    // A Kafka that fails on restored data is restarted without ever counting as failed.
    let before = site.digest()?;
    let failing = format!(
        "[Service]\nRestartSec=0\nStartLimitBurst=0\nExecStart=\nExecStart=|sleep 2; [ -e {DATA}/later-0 ] && exec /opt/kafka/bin/kafka-server-start.sh {PROPERTIES}\n"
    );
    site.client("create --topic later --partitions 1")?;
    site.machines[0].write(DROP_IN, &failing)?;
    site.machines[0].sh("systemctl daemon-reload")?;
    site.kbo.expect(1, &["restore", "latest", "--yes"])?.says("exited")?;
    site.client("ready --timeout 180")?;
    site.client("delete --topic later")?;
    site.serves(&before, "the undo")
}

fn basics(site: &mut Site) -> Result<()> {
    let kbo = site.kbo.clone();
    site.machines[0].write(
        DROP_IN,
        "[Service]\nEnvironment=STORE_PASSWORD=hunter2\nEnvironmentFile=/etc/default/kafka\n",
    )?;
    site.machines[0].write("/etc/default/kafka", "REGION=north\nTOKEN='two lines\nhunter2='\n")?;
    site.machines[0].sh("systemctl daemon-reload")?;
    kbo.expect(0, &["status"])?.says("SERVICE")?;
    for command in [&["run"][..], &["remove", "--dry-run"]] {
        kbo.expect(3, command)?.says("is the service kafka.service")?;
    }
    site.goes_back(&["--cold"])?;
    let shown = kbo.json(&["show", "latest"])?.to_string();
    let has_unit = [UNIT_FILE, "Restart=always", DROP_IN, r#"REGION=\"north\""#].map(|part| shown.contains(part));
    ensure!(has_unit == [true; 4] && !shown.contains("hunter2"), "{shown}");
    kbo.expect(0, &["backup", "--instant"])?;
    site.is_clean()
}
