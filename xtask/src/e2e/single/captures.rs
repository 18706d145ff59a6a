//! A capture has what a client reads of its source, and its file needs no configuration.

mod contents;
mod folders;
mod likeness;
mod logins;
mod oidc;
mod registry;
mod schemas;
mod slow;
mod sources;
mod versions;

use std::fs;
use std::ops::Range;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::Value;

use super::project::INSTANT;
use super::{Case, RESTORES, Scene};
use crate::e2e::branch::{at, start};
use crate::e2e::data;
use crate::e2e::kbo::{Kbo, Ran, Running};
use crate::e2e::nodes::wait_until;
use crate::lab::{Machine, Served};

pub(super) const CASES: &[Case] = &[
    Case::new("captures_serve_their_source_without_a_configuration", everyday).step_of(RESTORES),
    Case::new("seeds_give_each_branch_a_registry_of_its_own", schemas::everyday).step_of(RESTORES),
    Case::new("seeds_of_text_serve_what_was_typed", folders::everyday).step_of(RESTORES),
    Case::new("folders_serve_what_their_captures_do", folders::like_captures).long(),
    Case::new("captures_take_the_schemas_of_real_clients", schemas::of_real_clients).long(),
    Case::new("captures_of_three_secured_brokers_follow_the_leader", sources::secured).long(),
    Case::new("captures_of_kafka_3_9_with_zookeeper", sources::with_zookeeper).long(),
    Case::new("captures_log_in_as_kafkas_tools_and_kcat_do", logins::alike).long(),
    Case::new("captures_and_backups_behind_oidc", oidc::only).long(),
    Case::new("captures_of_kafka_1_0", |scene| versions::old(scene, "1.0.2")).long(),
    Case::new("captures_of_kafka_2_3", |scene| versions::old(scene, "2.3.1")).long(),
    Case::new("captures_of_stand_ins_for_other_brokers", versions::vendors).long(),
    Case::new("seeds_get_a_private_image_after_docker_login", registry::private).long(),
    Case::new("captures_that_do_not_finish_leave_the_old_file", slow::unfinished).long(),
    Case::new("captures_begin_later_if_records_are_deleted", slow::overtaken).long(),
    Case::new("captures_since_a_time_keep_compacted_topics_whole", since).long(),
    Case::new("captures_and_exports_stand_in_for_backups", like_backups).long(),
    Case::new("seeds_and_images_hold_only_what_they_show", contents::shown).long(),
    Case::new("seeds_reach_no_other_user_and_no_other_cluster", contents::private).long(),
    Case::new("seeds_have_the_settings_that_were_asked_for", likeness::settings).long(),
    Case::new("seeds_split_no_transaction_and_outlast_a_deleted_topic", slow::changing).long(),
    Case::new("seeds_wait_for_slow_reads_from_tiered_storage", slow::tiered).long(),
];

/// A new folder without a configuration, and a client.
struct Checkout {
    folder: PathBuf,
    /// Runs in the folder.
    kbo: Kbo,
    /// The brokers to capture.
    source: String,
    client: Served,
    /// The client's properties for the source.
    login: Option<String>,
}

impl Checkout {
    fn new(scene: &Scene, source: String, replicas: u32) -> Result<Self> {
        let folder = scene.node.checkout()?;
        if folder.exists() {
            fs::remove_dir_all(&folder)?;
        }
        fs::create_dir_all(&folder)?;
        // The lab has no registry for the default image.
        scene.node.docker(&["tag", &scene.node.image, "apache/kafka:4.4.0"])?;
        Ok(Self {
            kbo: scene.kbo.unconfigured(&folder, &scene.dir.join("home"))?,
            client: Machine::client(source.clone(), replicas)?,
            login: None,
            folder,
            source,
        })
    }

    /// With the usual node as its source.
    fn start(scene: &mut Scene) -> Result<Self> {
        scene.start()?;
        Self::new(scene, format!("localhost:{}", scene.node.port), 1)
    }

    fn expect(&self, code: i32, line: &str) -> Result<Ran> {
        self.kbo.expect(code, &Vec::from_iter(line.split(' ')))
    }

    fn capture(&self, code: i32, line: &str) -> Result<Ran> {
        self.expect(code, &format!("capture --bootstrap {} {line}", self.source))
    }

    /// Starts a capture that takes 16 s for 1,000 records of the usual size. Returns once it has chosen its offsets.
    fn capture_slowly(&self, line: &str) -> Result<Running> {
        let line = format!("capture --bootstrap {} --rate 64K {line}", self.source);
        let mut running = self.kbo.spawn(&Vec::from_iter(line.split(' ')))?;
        ensure!(running.says("capturing ")?, "the capture has not begun");
        Ok(running)
    }

    /// Runs a subcommand of the lab's client on the source.
    fn ask(&mut self, line: &str) -> Result<Value> {
        let login = self.login.iter().flat_map(|file| ["--properties", file]);
        self.client.run(&Vec::from_iter(line.split(' ').chain(login)))
    }

    fn write(&mut self, lines: &[&str]) -> Result<()> {
        lines.iter().try_for_each(|line| self.ask(line).map(drop))
    }

    /// Creates four topics and a group. A transaction stays open until `release`.
    fn fill(&mut self) -> Result<()> {
        self.write(&[
            // These come first, to get the producer id that a new Kafka would hand out again.
            "create --topic shop.payments --partitions 1",
            "interleave --topic shop.payments",
            "create --topic shop.orders --partitions 2 --config max.message.bytes=2000000",
            "produce --topic shop.orders --records 500 --size 32 --keys 10 --headers --compression lz4",
            "trim --topic shop.orders --offset 7",
            "commit-group --topic shop.orders --group readers",
            "create --topic shop.keyed --partitions 1 --config cleanup.policy=compact",
            "produce --topic shop.keyed --records 60 --size 32 --keys 6",
            "create --topic shop.empty --partitions 1",
        ])
    }

    /// Runs a script in the folder, and returns what it prints. `$SOURCE` has the brokers.
    fn sh(&self, script: &str) -> Result<String> {
        let mut shell = Command::new("sh");
        let ran = shell
            .args(["-ec", script])
            .current_dir(&self.folder)
            .env("SOURCE", &self.source)
            .output()?;
        ensure!(
            ran.status.success(),
            "`{script}` fails: {}",
            String::from_utf8_lossy(&ran.stderr)
        );
        Ok(String::from_utf8(ran.stdout)?)
    }

    /// Saves a branch of `args` as made.tar, once the lab's client has run these subcommands on it.
    fn save_after(&mut self, args: &[&str], lines: &[&str]) -> Result<Ran> {
        let wait = "echo $KAFKA_BOOTSTRAP_SERVERS >address; read -r _ <done";
        self.sh("rm -f address done; mkfifo address done")?;
        let command = [
            &["branch", "--save=made.tar", "--force"],
            args,
            &["--", "sh", "-c", wait],
        ]
        .concat();
        let running = self.kbo.spawn(&command)?;
        let address = self.sh("timeout 120 cat address")?;
        let done = lines
            .iter()
            .try_for_each(|line| at(&mut self.client, address.trim(), line).map(drop));
        fs::write(self.folder.join("done"), "\n")?;
        done.and(running.end()?.expect(0))
    }

    /// Fails unless `kbo cat` prints these offsets of partition 0.
    fn has_offsets(&self, file: &str, topic: &str, expected: Range<i64>) -> Result<()> {
        let printed = self.kbo.json(&["cat", file, topic, "--partition=0"])?;
        let records = printed["data"]["records"].as_array().into_iter().flatten();
        let found = Vec::from_iter(records.filter_map(|record| record["offset"].as_i64()));
        ensure!(
            found == Vec::from_iter(expected.clone()),
            "{topic} of {file} has not {expected:?}, but {} records from {:?} to {:?}",
            found.len(),
            found.first(),
            found.last()
        );
        Ok(())
    }

    /// Fails unless a branch has this digest, and the source's settings and first offsets in these topics. Returns its address.
    fn serves(&mut self, args: &[&str], digest: &Value, topics: &[&str]) -> Result<String> {
        let branch = start(&self.kbo, args)?;
        data::same(digest, &at(&mut self.client, &branch, "digest")?)?;
        for topic in topics {
            let line = format!("describe --topic {topic}");
            let (was, is) = (self.ask(&line)?, at(&mut self.client, &branch, &line)?);
            ensure!(was == is, "{topic} has {was}, but {is} in the branch");
        }
        Ok(branch)
    }

    /// Fails unless seed.tar has this digest, and the clients of [`Self::fill`] can go on in its branch.
    fn goes_on(&mut self, digest: &Value) -> Result<()> {
        self.expect(0, "verify seed.tar --deep")?.says("is intact")?;
        let branch = self.serves(&["seed.tar"], digest, &["shop.orders", "shop.keyed"])?;
        let mut run = |line: &str| at(&mut self.client, &branch, line);
        let read = run("read-group --topic shop.orders --group readers")?;
        ensure!(
            read["records"] == 247,
            "the group does not read the second half of 493 records: {read}"
        );
        run("produce --topic shop.payments --transactional --records 100")?;
        let read = run("digest --topic shop.payments")?;
        ensure!(
            committed(&read, "shop.payments")["count"] == 140,
            "not 40 old and 100 new records are committed: {read}"
        );
        self.kbo.expect(0, &["branches", "remove", &branch]).map(drop)
    }
}

/// Count and hash of a topic's committed records.
fn committed<'a>(digest: &'a Value, topic: &str) -> &'a Value {
    &digest["topics"][topic]["read_committed"]
}

fn everyday(scene: &mut Scene) -> Result<()> {
    let mut here = Checkout::start(scene)?;
    here.fill()?;
    here.capture(0, "seed.tar")?
        .says("4 topics, 1 group")?
        .says("real records")?;
    here.ask("release")?;
    here.expect(0, "topics seed.tar")?
        .says("shop.empty")?
        .says("cleanup.policy=compact")?;
    here.has_offsets("seed.tar", "shop.orders", 7..250)?;
    let digest = here.ask("digest")?;
    here.goes_on(&digest)?;

    here.capture(0, "--last 10 --topic shop.orders --topic shop.k.* last.tar")?
        .says("2 topics, 1 group")?
        .says("compacted: shop.keyed")?
        .says("continue with it: readers")?;
    here.has_offsets("last.tar", "shop.orders", 240..250)?;
    here.has_offsets("last.tar", "shop.keyed", 0..60)?;
    ensure!(
        !here.expect(0, "verify last.tar")?.tells("hidden"),
        "last.tar has hidden records"
    );

    here.capture(0, "--topic shop.* --exclude shop.(pay|key).* some.tar")?
        .says("2 topics")?;
    here.write(&["delete --topic shop.orders", "delete --topic shop.empty"])?;
    let replay = format!("replay some.tar --all-topics --bootstrap {}", here.source);
    here.expect(0, &format!("{replay} --exclude shop.e.*"))?
        .says("493 records replayed into 1 topic")?;
    here.expect(0, &replay)?.says("493 records replayed into 2 topics")?;

    let kcat = "timeout 60 kcat -q -b $KAFKA_BOOTSTRAP_SERVERS -t customers";
    let (write, read) = (format!("echo alice | {kcat} -P"), format!("{kcat} -Ce"));
    let save = ["branch", "--empty", "--save=made.tar", "--", "sh", "-c", &write];
    here.kbo.expect(0, &save)?.says("made.tar written: 1 topic,")?;
    let ran = here.kbo.expect(0, &["branch", "made.tar", "--", "sh", "-c", &read])?;
    ensure!(ran.stdout == "alice\n", "the saved branch has {:?}", ran.stdout);
    Ok(())
}

fn since(scene: &mut Scene) -> Result<()> {
    let mut here = Checkout::start(scene)?;
    // Each record is a millisecond later than the one before, from 2023-11-14T22:13:20Z on.
    here.write(&[
        "create --topic timed --partitions 1 --config retention.ms=-1",
        "produce --topic timed --records 2000 --timestamp 1700000000000",
        "create --topic stale --partitions 1 --config retention.ms=-1",
        "produce --topic stale --records 500 --timestamp 1700000000000",
        "create --topic keyed --partitions 1 --config cleanup.policy=compact",
        "produce --topic keyed --keys 10 --records 10 --timestamp 1700000000000",
        "produce --topic keyed --keys 6 --records 900 --timestamp 1700000000000",
        // A record of today closes the segment, so that Kafka compacts it.
        "produce --topic keyed --keys 1 --records 1",
    ])?;
    wait_until("the topic is compacted", Duration::from_secs(90), || {
        Ok(committed(&here.ask("digest --topic keyed")?, "keyed")["count"] == 11)
    })?;
    here.capture(0, "--since 2023-11-14T22:13:21Z seed.tar")?
        .says("compacted: keyed")?;
    here.expect(0, "verify seed.tar --deep")?;
    // The same cut in the source gives what the branch must have.
    here.write(&["trim --topic timed --offset 1000", "trim --topic stale --offset 500"])?;
    let digest = here.ask("digest")?;
    here.serves(&["seed.tar"], &digest, &["timed", "stale", "keyed"])
        .map(drop)
}

fn like_backups(scene: &mut Scene) -> Result<()> {
    const PRODUCE: &str = "produce --topic orders --records 100 --keys 10 --headers";
    let mut here = Checkout::start(scene)?;
    here.write(&[
        "create --topic orders --partitions 1",
        PRODUCE,
        "commit-group --topic orders --group readers",
    ])?;
    let (unconfigured, configured) = (
        here.kbo.clone(),
        here.kbo.with("KBO_CONFIG", scene.dir.join("kbo.toml")),
    );
    configured.expect(0, &[INSTANT, &["--name", "seeded"]].concat())?;
    configured.expect(0, &["export", "seeded", "export.tar"])?;
    here.expect(0, "verify export.tar --deep")?;
    here.has_offsets("export.tar", "orders", 0..100)?;
    // A look-alike is none of the known images, so it has to be named.
    let digest = here.ask("digest")?;
    here.serves(&["export.tar", "--image", &scene.node.image], &digest, &["orders"])?;

    here.ask(PRODUCE)?;
    let digest = here.ask("digest")?;
    here.capture(0, "seeded")?;
    here.kbo = configured;
    here.has_offsets("seeded", "orders", 0..100)?;
    here.has_offsets("./seeded", "orders", 0..200)?;
    here.expect(2, "restore ./seeded --yes")?.says("kbo replay")?;
    here.kbo = unconfigured;

    here.expect(
        0,
        &format!("replay seeded --topic orders --to copy --bootstrap {}", here.source),
    )?;
    let copy = here.ask("digest --topic copy")?;
    ensure!(
        committed(&copy, "copy") == committed(&digest, "orders"),
        "the replay has made {copy} of {digest}"
    );

    // The image takes the place of the node, at its address.
    let node = &mut scene.node;
    node.wipe()?;
    node.image = format!("kbo-lab/{}", node.name);
    here.kbo.expect(0, &["image", "seeded", "--tag", &node.image])?;
    node.variables.retain(|name, _| name == "KAFKA_ADVERTISED_LISTENERS");
    let listeners = format!("PLAINTEXT://:{},CONTROLLER://localhost:9093", node.port);
    node.set("KAFKA_LISTENERS", &listeners);
    let served = node.create().and_then(|()| here.ask("digest"));
    node.wipe()?;
    node.docker(&["rmi", &node.image])?;
    data::same(&digest, &served?)
}
