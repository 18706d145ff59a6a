//! Restores of single topics, judged by what a Java client reads. Many topics with different fates share each run.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::kbo::Kbo;
use super::world::text;
use super::{Case, WHOLE, World, data, nodes, repository};
use crate::lab::{Kind, Lab, Served, Shape};

pub(super) const CASES: &[Case] = &[
    Case::new("single_topics_come_back_exactly_and_all_others_stay", cold).long(),
    Case::new(
        "single_topics_come_back_from_an_instant_backup_in_a_repository",
        instant,
    )
    .long(),
    Case::new("single_topics_are_as_found_after_ctrl_c_and_after_a_kill", undone).long(),
    Case::new(
        "single_topics_keep_old_formats_and_restart_only_their_brokers",
        old_formats,
    )
    .long(),
];

pub(super) const DOCKER_CASES: &[Case] = &[
    Case::new("single_topics_come_back_on_combined_nodes_with_two_log_dirs", combined).long(),
    Case::new("single_topics_come_back_where_their_replicas_are_now", moved).long(),
];

/// The topics that are restored, named after what happens to them since the backup.
const RESTORED: &str = "one-polluted one-deleted one-recreated one-widened one-open";
/// The one that is not.
const OTHER: &str = "one-other";

/// The lab's client. A command is one line of words.
struct Client(Served);

impl Client {
    /// Starts without what an earlier case has left.
    fn new(world: &World) -> Result<Self> {
        let mut client = Self(world.lab.client_serving()?);
        client.clear()?;
        Ok(client)
    }

    fn run(&mut self, line: &str) -> Result<Value> {
        self.0.run(&words(line)).with_context(|| line.to_owned())
    }

    fn script(&mut self, lines: &str) -> Result<()> {
        lines.lines().try_for_each(|line| self.run(line).map(drop))
    }

    fn clear(&mut self) -> Result<()> {
        self.run("forget --prefix one-").map(drop)
    }

    /// Records, first offsets, configuration and committed offsets of those of the topics that exist.
    fn state(&mut self, topics: &str) -> Result<Value> {
        let mut state = self.run(&format!("digest --topic {topics}"))?;
        for (name, topic) in state["topics"].as_object_mut().context("the digest has no topics")? {
            topic["described"] = self.run(&format!("describe --topic {name}"))?;
        }
        let is_of_them = |partition: &str| {
            partition
                .rsplit_once('-')
                .is_some_and(|(topic, _)| words(topics).contains(&topic))
        };
        let groups = state["groups"].as_object_mut().context("the digest has no groups")?;
        groups.retain(|_, offsets| {
            offsets.as_object_mut().is_some_and(|offsets| {
                offsets.retain(|partition, _| is_of_them(partition));
                !offsets.is_empty()
            })
        });
        Ok(state)
    }

    /// The names of all topics that are not restored.
    fn others(&mut self) -> Result<String> {
        let list = self.run("list")?;
        let names = list["topics"].as_object().context("the list has no topics")?.keys();
        // Compaction may run at any time, see `latest`.
        let names = names.filter(|name| !words(RESTORED).contains(&name.as_str()) && *name != "compacted");
        Ok(names.cloned().collect::<Vec<_>>().join(" "))
    }

    /// The last value of each key in the compacted topics that are not restored. Those of groups are in [`Self::state`].
    fn latest(&mut self) -> Result<Vec<Value>> {
        let digest = self.run("digest --topic __transaction_state compacted")?;
        let topics = digest["topics"]
            .as_object()
            .context("the digest has no topics")?
            .values();
        let hashes: Vec<Value> = topics
            .map(|topic| topic["read_committed"]["latest_sha256"].clone())
            .collect();
        ensure!(
            !hashes.is_empty() && hashes.iter().all(Value::is_string),
            "nothing to compare in {digest}"
        );
        Ok(hashes)
    }

    /// Fills the topics. A transaction stays open.
    fn fill(&mut self) -> Result<()> {
        self.script(
            "create --topic one-polluted --config segment.bytes=1048576
            produce --topic one-polluted --records 5000 --headers
            create --topic one-deleted --partitions 2 --config cleanup.policy=compact max.message.bytes=3000000
            produce --topic one-deleted --keys 50 --compression zstd
            raise-epochs --topic one-deleted
            produce --topic one-deleted --keys 50 --compression lz4
            read-group --topic one-deleted --group one-readers
            create --topic one-recreated --partitions 2
            produce --topic one-recreated --compression gzip
            read-group --topic one-recreated --group one-readers
            create --topic one-widened --partitions 2 --replication 1
            produce --topic one-widened --compression snappy --acks 1
            create --topic one-open --partitions 1
            produce --topic one-open --transactional --transaction-records 100
            open-transaction --topic one-open
            create --topic one-other
            produce --topic one-other",
        )
    }

    /// What happens after the backup.
    fn diverge(&mut self) -> Result<()> {
        self.script(
            "release
            produce --topic one-polluted --records 3000 --seed 2
            trim --topic one-polluted --offset 2200
            configure --topic one-polluted --key retention.ms --value 86400000
            delete --topic one-deleted one-recreated one-widened
            create --topic one-recreated --partitions 5 --config segment.bytes=2000000
            produce --topic one-recreated --seed 2 --transactional --transaction-records 100
            trim --topic one-recreated --offset 7
            read-group --topic one-recreated --group one-readers
            create --topic one-widened --partitions 2
            produce --topic one-widened --seed 2
            produce --topic one-other --seed 2
            read-group --topic one-other --group one-readers",
        )
    }
}

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

fn cold(world: &mut World) -> Result<()> {
    exactly(world, &world.kbo.clone(), "backup --cold --parallel 3")
}

fn instant(world: &mut World) -> Result<()> {
    let (kbo, _) = repository::configured(world)?;
    kbo.expect(0, &["repository", "init"])?;
    exactly(world, &kbo, "backup --instant")
}

fn combined(world: &mut World) -> Result<()> {
    with_two_log_dirs(world, true, instant)
}

/// Plays a case on a cluster of its own.
fn with_two_log_dirs(world: &mut World, combined: bool, case: fn(&mut World) -> Result<()>) -> Result<()> {
    let version = world.lab.kafka_version().to_owned();
    let reshape = |world: &mut World, shape: Shape| -> Result<()> {
        Lab::down(Kind::Docker)?;
        *world = World::with(Lab::up_as(&shape, Some(&version))?, world.kbo.clone());
        Ok(())
    };
    let shape = Shape {
        combined,
        log_dirs: 2,
        ..Shape::default()
    };
    let outcome = reshape(world, shape).and_then(|()| case(world));
    reshape(world, Shape::default())?;
    outcome
}

/// One topic has gone to another broker and log dir since the backup, and the only broker of the other one is gone.
fn moved(world: &mut World) -> Result<()> {
    with_two_log_dirs(world, false, |world| {
        const BOTH: &str = "one-moved one-orphan";
        let mut client = Client::new(world)?;
        let ids: Vec<u32> = world.lab.brokers().map(|broker| broker.id).collect();
        for topic in words(BOTH) {
            client.script(&format!(
                "create --topic {topic} --partitions 1 --replication 1 --config min.insync.replicas=1
                move --topic {topic} --to {}
                produce --topic {topic}",
                ids[2]
            ))?;
        }
        let then = client.state(BOTH)?;
        let id = text(&world.kbo.json(&["backup", "--instant"])?, "id")?;
        client.script(&format!(
            "move --topic one-moved --to {}
            produce --topic one-moved --seed 2
            delete --topic one-orphan",
            ids[0]
        ))?;
        world.lab.stop(&world.broker(3))?;
        let restore = format!("restore {id} --topic {BOTH} --yes");
        world.kbo.expect(0, &words(&restore))?;
        data::same(&then, &client.state(BOTH)?)?;
        world.kbo.expect(0, &["start"])?;
        data::same(&then, &client.state(BOTH)?).context("with the old broker back")?;

        // Share groups came with Kafka 4.1.
        if world.lab.kafka_version() >= "4.1" {
            let shared = client.run("share --topic one-moved --group one-sharers")?;
            ensure!(shared["records"] != 0, "the share group has read nothing");
            world
                .kbo
                .expect(0, &words(&format!("{restore} --dry-run")))?
                .says("share group one-sharers goes back")?;
        }
        Ok(())
    })
}

fn exactly(world: &mut World, kbo: &Kbo, backup: &str) -> Result<()> {
    let mut client = Client::new(world)?;
    client.fill()?;
    // A running broker writes its first offsets to disk only once a minute.
    if !backup.contains("--instant") {
        client.run("trim --topic one-polluted --offset 333")?;
    }
    let then = client.state(RESTORED)?;
    let id = text(&kbo.json(&words(backup))?, "id")?;
    let restore = format!("restore {id} --topic {RESTORED} --groups --yes");

    let mut before = nodes::containers(&world.lab)?;
    client.run(&format!("join --topic {OTHER} --group one-readers"))?;
    let refused = kbo.expect(3, &words(&restore))?;
    refused
        .says("a transaction is open in one-open-0")?
        .says("the group one-readers has members")?;
    client.diverge()?;
    let others = client.others()?;
    let (today, latest) = (client.state(&others)?, client.latest()?);
    kbo.expect(0, &words(&format!("{restore} --dry-run")))?
        .says("one-recreated is DELETED")?;
    nodes::untouched(&world.lab, &before)?;

    let report = kbo.json(&words(&restore))?;
    world.note_window("restore", &report);
    before.retain(|name, _| world.lab.brokers().all(|broker| broker.name != *name));
    nodes::untouched(&world.lab, &before).context("separate controllers must stay up")?;
    data::same(&then, &client.state(RESTORED)?).context("the restored topics")?;
    data::same(&today, &client.state(&others)?).context("the other topics")?;
    ensure!(
        latest == client.latest()?,
        "transactions or compacted topics have changed"
    );

    // With epochs above the new topic's, the ISR would not take these records, and a group would read none of them.
    client.script(
        "read-group --topic one-deleted --group one-later
        produce --topic one-deleted --keys 50 --records 100 --seed 3",
    )?;
    for group in ["one-readers", "one-later"] {
        let read = client.run(&format!("read-group --topic one-deleted --group {group}"))?;
        ensure!(read["records"] == 100, "{group} has read {read} of 100 new records");
    }
    // The next commit of the same transactional.id must not commit what was open in the backup.
    client.run("produce --topic one-open --transactional --records 10")?;
    let count = |state: &Value| state["topics"]["one-open"]["read_committed"]["count"].as_u64();
    let (was, is) = (count(&then), count(&client.state("one-open")?));
    ensure!(
        was.map(|was| was + 10) == is,
        "{was:?} committed records have become {is:?} with 10 more"
    );
    nothing_is_kept(kbo)?;
    client.clear()
}

fn nothing_is_kept(kbo: &Kbo) -> Result<()> {
    ensure!(
        !kbo.run(&["status"])?.tells("replaced by run"),
        "the nodes keep partitions"
    );
    Ok(())
}

fn undone(world: &mut World) -> Result<()> {
    let mut client = Client::new(world)?;
    client.fill()?;
    let id = text(&world.kbo.json(&["backup", "--instant"])?, "id")?;
    client.diverge()?;
    let all = format!("{RESTORED} {OTHER}");
    let today = client.state(&all)?;
    let restore = format!("restore {id} --topic {RESTORED} --groups --yes");
    let mut controllers = nodes::containers(&world.lab)?;
    controllers.retain(|name, _| world.lab.brokers().all(|broker| broker.name != *name));

    // By then the first broker has served the restored partitions.
    let on_trial = [format!("start {}", world.broker(2))];
    let mut run = world.kbo.spawn(&words(&restore))?;
    run.await_steps(&on_trial)?;
    run.kill()?;
    world.kbo.expect(0, &["recover"])?;
    world.lab.wait_ready(WHOLE)?;
    data::same(&today, &client.state(&all)?).context("after a kill")?;

    let mut run = world.kbo.spawn(&words(&restore))?;
    run.await_steps(&[format!("stop {}", world.broker(3))])?;
    run.interrupt()?;
    run.end()?.expect(130)?;
    data::same(&today, &client.state(&all)?).context("after Ctrl-C")?;

    // The undo has filled two topics that it created again, and has given only the first one its settings and groups.
    client.script(
        "delete --topic one-widened
        create --topic one-widened --partitions 4
        produce --topic one-widened
        read-group --topic one-widened --group one-readers",
    )?;
    let mut today = client.state(&all)?;
    let mut run = world.kbo.spawn(&words(&restore))?;
    run.await_steps(&[format!("stop {}", world.broker(3))])?;
    run.interrupt()?;
    ensure!(run.says("one-recreated is back")?, "no topic was put back");
    run.kill()?;
    client.run("produce --topic one-widened --records 10 --seed 3")?;
    let written = client.state("one-widened")?;
    ensure!(
        written["groups"].get("one-readers").is_none(),
        "the undo was killed too late"
    );
    for view in ["read_committed", "read_uncommitted"] {
        today["topics"]["one-widened"][view] = written["topics"]["one-widened"][view].clone();
    }
    world.kbo.expect(0, &["recover"])?;
    world.lab.wait_ready(WHOLE)?;
    data::same(&today, &client.state(&all)?).context("after a kill during the undo")?;
    nodes::untouched(&world.lab, &controllers)?;
    nothing_is_kept(&world.kbo)?;
    client.clear()
}

fn old_formats(world: &mut World) -> Result<()> {
    const SEGMENT: &str = "one-old-0/00000000000000000000.log";
    let mut client = Client::new(world)?;
    client.run("create --topic one-old --partitions 1 --replication 1 --config retention.ms=-1")?;
    let mut segments = world
        .lab
        .brokers()
        .filter_map(|node| Some((node.name.clone(), world.lab.data_path(&node.name).ok()?.join(SEGMENT))));
    let (holder, segment) = segments
        .find(|(_, path)| path.exists())
        .context("no broker has one-old-0")?;
    // No producer can write these formats any more. Without its index, Kafka recovers the segment.
    world.lab.stop(&holder)?;
    client.0.run(&["old-segment", "--file", &segment.to_string_lossy()])?;
    fs::remove_file(segment.with_extension("index"))?;
    let read = |path: &Path| fs::read(path).with_context(|| format!("cannot read {}", path.display()));
    let old = read(&segment)?;
    world.lab.start(&holder)?;
    world.lab.wait_ready(WHOLE)?;
    client.run("produce --topic one-old --records 100 --acks 1")?;
    let then = client.state("one-old")?;
    let id = text(&world.kbo.json(&["backup", "--instant"])?, "id")?;
    client.run("delete --topic one-old")?;

    let mut others = nodes::containers(&world.lab)?;
    others.remove(&holder);
    world.kbo.expect(0, &["restore", &id, "--topic", "one-old", "--yes"])?;
    nodes::untouched(&world.lab, &others)?;
    data::same(&then, &client.state("one-old")?)?;
    ensure!(
        read(&segment)?.starts_with(&old),
        "messages of the old formats were changed"
    );
    client.clear()
}
