//! Schemas travel with the records, and each branch serves them. `xtask/lab/schemas` has the clients of the long case.

use std::fs::{self, File};
use std::net::TcpListener;
use std::os::unix::fs::symlink;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Result, ensure};

use super::{Checkout, Scene};
use crate::dist::output;
use crate::e2e::branch::start;
use crate::e2e::kbo::Kbo;
use crate::e2e::nodes::wait_until;
use crate::e2e::single::branches::all_of;
use crate::lab::{self, Single, ask};

/// Writes the Avro string `hey` with the id 1. With a letter less, kbo would take the eight bytes for a number.
const FRAMED: &str = r"printf '\0\0\0\0\1\6hey' | timeout 60 kcat -P -t greetings -b";
const STRING: &str = r#"{"schema":"\"string\""}"#;
const AS_RECORD: &str = r#"{"keytype":"SCHEMA","subject":"greetings-value","version":1,"magic":1} {"subject":"greetings-value","version":1,"id":1,"schema":"\"string\"","deleted":false}"#;

fn has_subjects(branch: &str, expected: &[&str]) -> Result<()> {
    let found: Vec<String> = serde_json::from_str(&ask("GET", &format!("http://{branch}/subjects"), "")?)?;
    ensure!(found == expected, "{branch} has {found:?}, and not {expected:?}");
    Ok(())
}

/// Gives the source the topic in which Confluent's registry keeps its schemas.
pub(super) fn as_topic(here: &mut Checkout) -> Result<()> {
    here.ask("create --topic _schemas --partitions 1 --config cleanup.policy=compact")?;
    fs::write(here.folder.join("record"), AS_RECORD)?;
    here.sh("kcat -b $SOURCE -P -t _schemas -K ' ' -l record").map(drop)
}

pub(super) fn everyday(scene: &mut Scene) -> Result<()> {
    const SEEDED: &str = "greetings-value";
    let mut here = Checkout::start(scene)?;
    let kbo = here.kbo.with("SCHEMA_REGISTRY_URL", "inherited");
    let script = format!(
        "{}/xtask/lab/stack/request POST $SCHEMA_REGISTRY_URL/subjects/{SEEDED}/versions '{STRING}'
        {FRAMED} $KAFKA_BOOTSTRAP_SERVERS",
        lab::workspace()?.display()
    );
    start(&kbo, &["--empty", "--save=made.tar", "--", "sh", "-ec", &script])?;
    let (one, other) = (start(&kbo, &["made.tar"])?, start(&kbo, &["made.tar"])?);
    let served = ask("GET", &format!("http://{other}/schemas/ids/1"), "")?;
    ensure!(served.contains(r#"\"string\""#), "the id 1 is {served}");
    ask("POST", &format!("http://{one}/subjects/new/versions"), STRING)?;
    has_subjects(&one, &[SEEDED, "new"])?;
    has_subjects(&other, &[SEEDED])?;
    kbo.expect(0, &["branches", "reset", &one])?;
    has_subjects(&one, &[SEEDED])?;

    here.write(&["create --topic greetings --partitions 1"])?;
    here.sh(&format!("{FRAMED} $SOURCE"))?;
    here.capture(0, "plain.tar")?.says("--schema-registry")?;
    for (more, expected) in [("--quiet", "inherited"), ("--with-registry", "http://127.0.0.1:")] {
        let set = start(&kbo, &["plain.tar", more, "--", "printenv", "SCHEMA_REGISTRY_URL"])?;
        ensure!(set.starts_with(expected), "with {more} the variable is {set}");
    }

    as_topic(&mut here)?;
    here.capture(0, "topic.tar")?;
    has_subjects(&start(&kbo, &["topic.tar"])?, &[SEEDED])?;
    for seed in ["made.tar", "topic.tar"] {
        here.expect(0, &format!("cat {seed} greetings --decode"))?
            .says(r#""value":"hey","value_schema_id":1"#)?;
    }
    Ok(())
}

/// A checkout with the programs of `xtask/lab/schemas`.
struct Shop {
    here: Checkout,
    /// The variables of those programs.
    env: [(&'static str, String); 2],
}

impl Shop {
    fn install(scene: &mut Scene) -> Result<Self> {
        crate::s3::require_go()?;
        let python = lab::python_for_the_wheel(&["fastavro", "grpc_tools", "pytest"])?.with_file_name("");
        let mut here = Checkout::start(scene)?;
        symlink(here.kbo.program(), here.folder.join("kbo"))?;
        let (tools, usual) = (lab::toolchains()?, std::env::var("PATH")?);
        let jars = Single::jars()?;
        let env = [
            ("PATH", format!(".:{}:{}:{usual}", python.display(), tools.display())),
            (
                "CLASSPATH",
                format!(".:flink-sql-avro-confluent-registry.jar:{}/*", jars.display()),
            ),
        ];
        here.kbo = env.iter().fold(here.kbo, |kbo, (name, value)| kbo.with(name, value));
        let shop = Self { here, env };
        let sources = lab::workspace()?.join("xtask/lab/schemas");
        shop.on_source("", &format!("cp {}/* .; . ./install.sh", sources.display()))?;
        Ok(shop)
    }

    fn on_source(&self, registry: &str, script: &str) -> Result<()> {
        let mut shell = Command::new("sh");
        shell.args(["-ec", script]).current_dir(&self.here.folder);
        shell.envs(self.env.clone()).env("SCHEMA_REGISTRY_URL", registry);
        output(shell.env("KAFKA_BOOTSTRAP_SERVERS", &self.here.source)).map(drop)
    }

    /// Fills the source through the registry at `url`, and captures it as seed.tar.
    fn capture(&mut self, url: &str) -> Result<()> {
        wait_until("Apicurio answers", Duration::from_secs(120), || {
            Ok(ask("GET", &format!("{url}/subjects"), "").is_ok())
        })?;
        for topic in "orders payments receipts refunds reviews clicks visits exact".split(' ') {
            self.here.ask(&format!("create --topic {topic} --partitions 1"))?;
        }
        self.on_source(url, "python shop.py write prefix; node shop.mjs write prefix")?;
        let level = r#"{"compatibility":"BACKWARD"}"#;
        ask("PUT", &format!("{url}/config/orders-value"), level)?;
        self.here
            .capture(0, &format!("--schema-registry {url} seed.tar"))?
            .says("13 schemas")?;
        self.replays(url).and(self.on_source(url, "python calls.py record"))
    }

    fn replays(&self, url: &str) -> Result<()> {
        let target = start(&self.here.kbo, &["--empty"])?;
        let replay = |code, more: &str| {
            let line = format!("replay seed.tar --topic orders --bootstrap {target} {more}");
            self.here.expect(code, &line)
        };
        replay(3, "--to unknown")?.says("--same-schemas")?;
        replay(3, &format!("--to lacking --schema-registry http://{target}"))?;
        replay(0, &format!("--to checked --schema-registry {url}"))?.says("2 records")?;
        replay(0, "--to vouched --same-schemas")?.says("2 records").map(drop)
    }
}

/// Runs a script so many times at once, each in a branch of its own. `$0` is another name in each.
fn in_branches(kbo: &Kbo, seed: &str, count: u32, script: &str) -> Result<()> {
    let spawn = |number| kbo.spawn(&["branch", seed, "--", "sh", "-ec", script, &format!("test{number}")]);
    let all = (0..count).map(spawn).collect::<Result<Vec<_>>>()?;
    all.into_iter().try_for_each(|one| one.end()?.expect(0).map(drop))
}

/// Python, Node and `kbo cat --decode` find the records of shop.json so many times.
fn is_read_alike(kbo: &Kbo, seed: &str, rounds: u32) -> Result<()> {
    all_of([
        in_branches(kbo, seed, 1, &format!("python shop.py decode {seed} {rounds}")),
        in_branches(kbo, seed, 1, &format!("python shop.py check $0 {rounds}")),
        in_branches(kbo, seed, 1, &format!("node shop.mjs check $0 {rounds}")),
    ])
}

/// Producers get the same ids from the registry of a folder, which has each schema as text, as from that of its capture.
fn is_written_alike(kbo: &Kbo) -> Result<()> {
    let script = r#"python shop.py write prefix; node shop.mjs write prefix
        kbo cat $KAFKA_BOOTSTRAP_SERVERS --new --decode >new; grep -oE '"(topic|[a-z]+_schema_id)":[^,}]+' new"#;
    let ids = |seed| start(kbo, &[seed, "--", "sh", "-ec", script]).map(|text| text.replace('\n', " "));
    let (of_file, of_folder) = (ids("seed.tar")?, ids("seed/")?);
    ensure!(
        of_file == of_folder,
        "the file gives {of_file}, and the folder {of_folder}"
    );
    Ok(())
}

/// Makes a folder of the file with this name, in which all records are decoded.
fn export(kbo: &Kbo, name: &str) -> Result<()> {
    let (file, folder) = (format!("{name}.tar"), format!("{name}/"));
    let written = kbo.json(&["export", &file, &folder])?;
    ensure!(written["data"]["undecoded"] == 0, "the export is {written}");
    kbo.expect(0, &["diff", &file, &folder])?
        .says("hold the same")
        .map(drop)
}

pub(super) fn of_real_clients(scene: &mut Scene) -> Result<()> {
    let mut shop = Shop::install(scene)?;
    let port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
    // The lab's own Java is old enough for it.
    let mut apicurio = Command::new("java")
        .args(["-Dquarkus.http.host=127.0.0.1", &format!("-Dquarkus.http.port={port}")])
        .args(["-Xmx400m", "-jar", "apicurio-registry-app-2.3.1.Final-runner.jar"])
        .current_dir(&shop.here.folder)
        .stdout(File::create(shop.here.folder.join("apicurio.log"))?)
        .stderr(Stdio::null())
        .spawn()?;
    let captured = shop.capture(&format!("http://127.0.0.1:{port}/apis/ccompat/v6"));
    apicurio.kill()?;
    apicurio.wait()?;
    captured.and(scene.node.wipe())?;

    let kbo = &shop.here.kbo;
    let write = "for place in prefix header; do python shop.py write $place; node shop.mjs write $place; done";
    let java = "java -ea -XX:TieredStopAtLevel=1 -XX:+UseSerialGC Shop $0";
    all_of([
        in_branches(kbo, "seed.tar", 1, "python calls.py compare"),
        in_branches(kbo, "seed.tar", 1, "python shop.py decode seed.tar"),
        in_branches(kbo, "seed.tar", 20, "python shop.py check $0"),
        in_branches(kbo, "seed.tar", 20, "node shop.mjs check $0"),
        in_branches(kbo, "seed.tar", 20, "in-go $0"),
        in_branches(kbo, "seed.tar", 20, java),
        export(kbo, "seed"),
        is_read_alike(kbo, "seed/", 1),
        is_written_alike(kbo),
        start(kbo, &["--empty", "--save=made.tar", "--", "sh", "-ec", write]).map(drop),
        is_read_alike(kbo, "made.tar", 2),
        export(kbo, "made"),
        is_read_alike(kbo, "made/", 2),
    ])
}
