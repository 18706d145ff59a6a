//! A folder of text is a seed, and a running branch is a source like any other.

use std::collections::BTreeSet;
use std::fs;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::{Checkout, INSTANT, Scene, committed};
use crate::e2e::branch::{at, start};
use crate::e2e::data;
use crate::e2e::kbo::Ran;
use crate::e2e::nodes::wait_until;
use crate::e2e::single::branches::{SOON, all_of};
use crate::lab::ask;

const TYPED: [(&str, &str); 3] = [
    (
        "seed.toml",
        "broker.num.partitions = 2
        topics.orders.partitions = 3
        topics.prices = { partitions = 1, settings.cleanup.policy = 'compact' }
        groups.billing.orders = 'end'",
    ),
    (
        "orders.jsonl",
        r#"{"partition":1,"key":"c1","value":{"id":1,"mail":"a@example.org"}}
        {"partition":1,"key":"c2","value":{"id":2,"mail":"b@example.org"}}"#,
    ),
    (
        "schemas/orders-value.avsc",
        r#"{"type":"record","name":"Order","fields":[{"name":"id","type":"long"},{"name":"mail","type":"string"}]}"#,
    ),
];
/// A third order in Avro, for printf.
const ORDER: &str = r"c3|\0\0\0\0\1\6\32c@example.org";
const KCAT: &str = "timeout 60 kcat -q -b";

impl Checkout {
    fn type_seed(&self, folder: &str, files: &[(&str, &str)]) -> Result<()> {
        for (name, text) in files {
            let path = self.folder.join(folder).join(name);
            fs::create_dir_all(path.parent().context("no folder")?)?;
            fs::write(path, text)?;
        }
        Ok(())
    }

    /// `records` is a format of printf, with a `|` after each key.
    fn send(&self, address: &str, to: &str, records: &str) -> Result<()> {
        self.sh(&format!("printf '{records}' | {KCAT} {address} -P -K'|' -t {to}"))
            .map(drop)
    }

    /// Fails unless `cat --new` prints these topics, offsets and values.
    fn has_new(&self, branch: &str, expected: &Value) -> Result<()> {
        let printed = self.expect(0, &format!("cat {branch} --new --decode"))?.stdout;
        let records = printed.lines().map(serde_json::from_str::<Value>);
        let found = records.map(|one| one.map(|one| json!([one["topic"], one["offset"], one["value"]])));
        let found = Value::from(found.collect::<Result<Vec<_>, _>>()?);
        ensure!(found == *expected, "{found} is new, and not {expected}");
        Ok(())
    }

    /// Fails unless the values of a topic of the source are these lines.
    fn has_values(&self, topic: &str, expected: &str) -> Result<()> {
        let found = self.sh(&format!("{KCAT} $SOURCE -Ce -t {topic}"))?;
        ensure!(found == expected, "{topic} has {found:?}, and not {expected:?}");
        Ok(())
    }
}

fn omits(ran: Ran, text: &str) -> Result<Ran> {
    ensure!(!ran.tells(text), "kbo says {text:?}:\n{}{}", ran.stdout, ran.stderr);
    Ok(ran)
}

pub(super) fn everyday(scene: &mut Scene) -> Result<()> {
    let mut here = Checkout::start(scene)?;
    here.type_seed("seed", &TYPED)?;
    let one = here.expect(0, "branch seed")?.says("unpacking")?.stdout;
    // An editor has saved the files again.
    here.type_seed("seed", &TYPED)?;
    let other = omits(here.expect(0, "branch seed")?, "unpacking")?.stdout;
    let (one, other) = (one.trim(), other.trim());
    all_of([
        serves_what_was_typed(&mut here, one),
        logs_apart(&here, one, other),
        tells_what_is_new(&mut here, one),
        keeps_only_what_has_failed(scene, &here),
        saves_an_edit(&here),
        stays_made_up(scene, &here),
    ])
}

fn serves_what_was_typed(here: &mut Checkout, branch: &str) -> Result<()> {
    let read = here.sh(&format!(r"{KCAT} {branch} -Ce -t orders -f '%p %o %k %s\n'"))?;
    ensure!(
        read == "1 0 c1 \0\0\0\0\x01\x02\x1aa@example.org\n1 1 c2 \0\0\0\0\x01\x04\x1ab@example.org\n",
        "kcat reads {read:?}"
    );
    let schema = ask("GET", &format!("http://{branch}/schemas/ids/1"), "")?;
    ensure!(schema.contains("Order"), "the id 1 is {schema}");
    let groups = &at(&mut here.client, branch, "digest")?["groups"];
    ensure!(
        *groups == json!({ "billing": { "orders-0": 0, "orders-1": 2, "orders-2": 0 } }),
        "the groups are {groups}"
    );
    here.expect(0, &format!("topics {branch}"))?
        .says("cleanup.policy=compact")?;
    here.expect(0, &format!("diff seed {branch}"))?
        .says("hold the same")
        .map(drop)
}

/// Both run in one JVM.
fn logs_apart(here: &Checkout, one: &str, other: &str) -> Result<()> {
    const ERROR: &str = "Compacted topic cannot accept message without key";
    let sent = here.send(one, "prices", "without a key");
    ensure!(sent.is_err(), "a compacted topic takes a record without a key");
    here.expect(0, &format!("show {one}"))?.says(ERROR)?;
    here.expect(0, &format!("show {other}"))?
        .says("has logged no warning")
        .map(drop)
}

fn tells_what_is_new(here: &mut Checkout, branch: &str) -> Result<()> {
    let order = |offset: u32| json!(["orders", offset, { "id": 3, "mail": "c@example.org" }]);
    here.has_new(branch, &json!([]))?;
    here.send(branch, "orders -p 1", ORDER)?;
    // Kafka creates this topic, with the seed's number of partitions.
    here.send(branch, "mails -p 1", "c3|sent")?;
    here.has_new(branch, &json!([["mails", 0, "sent"], order(2)]))?;
    here.expect(0, &format!("show {branch}"))?
        .says("2 committed records")?
        .says("c@example.org")?;
    here.expect(0, &format!("diff seed {branch}"))?
        .says("orders-1")?
        .says("mails")?;

    at(&mut here.client, branch, "delete --topic orders mails")?;
    at(&mut here.client, branch, "create --topic orders")?;
    here.send(branch, "orders -p 1", ORDER)?;
    here.has_new(branch, &json!([order(0)]))?;

    here.expect(0, &format!("branches reset {branch}"))?;
    here.has_new(branch, &json!([]))?;
    here.send(branch, "orders -p 1", ORDER)?;
    here.has_new(branch, &json!([order(2)]))?;
    here.expect(0, &format!("show {branch}"))?
        .says("has logged no warning")
        .map(drop)
}

fn keeps_only_what_has_failed(scene: &Scene, here: &Checkout) -> Result<()> {
    let branches = || Ok::<_, anyhow::Error>(here.kbo.json(&["branches"])?["data"]["branches"].take());
    let is_kept = |branch: &&Value| !branch["test"].is_null();
    here.expect(0, "branch seed --keep-failed -- test 1 = 1")?;
    here.expect(1, "branch seed -- test 1 = 2")?;
    here.expect(1, "branch seed --keep-failed -- test 1 = 3")?;
    let listed = branches()?;
    let kept = listed.as_array().into_iter().flatten().filter(is_kept);
    let kept = Value::from_iter(kept.map(|one| json!([one["seed"], one["test"], one["kept"]])));
    ensure!(kept == json!([["seed", "test 1 = 3", false]]), "kept are {kept}");
    here.expect(0, "branches")?.says(" seed ")?.says("test 1 = 3")?;
    let above = here.folder.parent().context("no folder")?;
    let above = scene.kbo.unconfigured(above, &scene.dir.join("home"))?;
    above.expect(0, &["branches"])?.says("other folders have").map(drop)
}

fn saves_an_edit(here: &Checkout) -> Result<()> {
    here.sh("sed -i s/b@example/x@example/ seed/orders.jsonl")?;
    let write = format!("printf '{ORDER}' | {KCAT} $KAFKA_BOOTSTRAP_SERVERS -P -K'|' -t orders -p 1");
    let save = ["branch", "seed", "--save=out/", "--", "sh", "-c", &write];
    let saved = here.kbo.expect(0, &save)?.says("unpacking")?;
    omits(saved, "real records")?.says("2 topics, 1 group, 1 schema")?;
    let mails = here.sh(r"grep -o '[a-z]@example' out/orders.jsonl | tr '\n' ' '")?;
    ensure!(mails == "a@example x@example c@example ", "out/ has {mails}");
    Ok(())
}

fn stays_made_up(scene: &Scene, here: &Checkout) -> Result<()> {
    let write = format!("echo alice | {KCAT} $KAFKA_BOOTSTRAP_SERVERS -P -t customers");
    for (from, to) in [("--empty", "--save=made.tar"), ("made.tar", "--save=again.tar")] {
        let save = ["branch", from, to, "--", "sh", "-c", &write];
        omits(here.kbo.expect(0, &save)?, "real records")?.says("written: 1 topic")?;
    }
    let image = format!("image again.tar --tag kbo-lab/{}", scene.node.name);
    omits(here.expect(0, &image)?, "real records").map(drop)
}

/// The topics of [`fill`], each with its number of partitions.
const TOPICS: [(&str, u32); 9] = [
    ("shop.payments", 1),
    ("shop.orders", 2),
    ("shop.keyed", 1),
    ("shop.empty", 1),
    ("compacted", 1),
    ("expired", 1),
    ("aborted", 1),
    ("stamped", 1),
    ("odd", 1),
];

/// Adds to the usual source what a line of text could lose.
fn fill(here: &mut Checkout) -> Result<()> {
    here.fill()?;
    here.write(&[
        "hurry-cleaner",
        "create --topic compacted --partitions 1 --config cleanup.policy=compact",
        "produce --topic compacted --keys 10 --records 10 --size 32 --timestamp 1700000000000",
        "produce --topic compacted --keys 6 --records 900 --size 32 --timestamp 1700000000000",
        // A record of today closes the segment.
        "produce --topic compacted --keys 1 --records 1 --size 32",
        "commit-group --topic compacted --group caches",
        "create --topic expired --partitions 1",
        "produce --topic expired --records 50 --size 32",
        "trim --topic expired --offset 50",
        // Its last transaction is aborted.
        "create --topic aborted --partitions 1",
        "produce --topic aborted --transactional --records 80 --transaction-records 10 --size 32",
        "commit-group --topic aborted --group readers --percent 100",
        "create --topic stamped --partitions 1 --config message.timestamp.type=LogAppendTime",
        "produce --topic stamped --records 5 --size 32 --timestamp 1700000000000",
        "create --topic odd --partitions 1",
    ])?;
    let odd = r#"\377\0\1|{"a": 1.0}\n7|"text"\n|null\n{"id":1}|1e3\nnull| \nempty|\nno key\n"#;
    here.send("$SOURCE", "odd -H twice=1 -H twice=2 -H null -H empty=", odd)?;
    here.send("$SOURCE", "odd -Z", r"tombstone|\n")?;
    wait_until("the topic is compacted", SOON, || {
        Ok(committed(&here.ask("digest --topic compacted")?, "compacted")["count"] == 11)
    })
}

/// What the Java client and kcat read with `read_committed`, and the settings and first offsets of each topic.
fn read(here: &mut Checkout, address: &str) -> Result<Value> {
    let mut digest = at(&mut here.client, address, "digest")?;
    for (topic, partitions) in TOPICS {
        let by_kcat = here.sh(&format!(
            r"for p in $(seq 0 {}); do
                {KCAT} {address} -Ce -t {topic} -p $p -f '%o %T %K %k %S %s %h\n' >read
                cksum <read
                {KCAT} {address} -CeJ -t {topic} -p $p | grep -aoE 'tstype.:.[a-z]+' | uniq -c
            done",
            partitions - 1
        ))?;
        let described = at(&mut here.client, address, &format!("describe --topic {topic}"))?;
        digest["topics"][topic] = json!([committed(&digest, topic), by_kcat, described]);
    }
    Ok(digest)
}

/// The offset that the next record of each partition gets.
fn ends(here: &Checkout, address: &str) -> Result<String> {
    let options = TOPICS.map(|(topic, count)| String::from_iter((0..count).map(|at| format!(" -t {topic}:{at}:-1"))));
    let ask = format!("{KCAT} {address} -Q -X isolation.level=read_uncommitted");
    here.sh(&format!("{ask} {} >ends; sort ends", options.concat()))
}

pub(super) fn like_captures(scene: &mut Scene) -> Result<()> {
    let mut here = Checkout::start(scene)?;
    fill(&mut here)?;
    here.capture(0, "seed.tar")?;
    here.capture(0, "seed/")?
        .says("9 topics, 2 groups")?
        .says("real records")?;
    here.sh("cp -r seed first")?;
    here.capture(2, "seed/")?.says("--force")?;
    here.capture(0, "--force seed/")?;
    here.expect(0, "export seed/ packed.tar")?;
    let configured = here.kbo.with("KBO_CONFIG", scene.dir.join("kbo.toml"));
    configured.expect(0, &[INSTANT, &["--name", "seeded"]].concat())?;
    configured.expect(0, &["export", "seeded", "backup/"])?;
    all_of([
        here.sh("diff -r first seed >&2").map(drop),
        here.sh("diff -r -x seed.toml backup seed >&2").map(drop),
        here.expect(0, "diff seed.tar seed/")
            .and_then(|ran| ran.says("hold the same").map(drop)),
        are_like_the_source(&mut here),
        takes_transactions(&mut here),
        replays(&mut here),
        keys_are_placed(&mut here),
        start_together(&here),
        is_interrupted(&here),
    ])
}

fn are_like_the_source(here: &mut Checkout) -> Result<()> {
    let (mut served, expected) = (vec![], ends(here, &here.source)?);
    for seed in ["seed.tar", "seed/", "packed.tar", "backup/"] {
        let branch = start(&here.kbo, &[seed])?;
        // The branch of a capture ends the open transaction with a marker, which takes an offset.
        let found = ends(here, &branch)?;
        ensure!(
            seed == "seed.tar" || found == expected,
            "{seed} ends at\n{found}and not at\n{expected}"
        );
        served.push((seed, read(here, &branch)?));
    }
    // A branch aborts what was open.
    here.ask("release")?;
    let source = read(here, &here.source.clone())?;
    served
        .iter()
        .try_for_each(|(seed, found)| data::same(&source, found).context(*seed))
}

fn takes_transactions(here: &mut Checkout) -> Result<()> {
    let branch = start(&here.kbo, &["seed/"])?;
    let mut run = |line: &str| at(&mut here.client, &branch, line);
    run("produce --topic shop.payments --transactional --records 40 --transaction-records 10")?;
    let digest = run("digest --topic shop.payments")?;
    ensure!(
        committed(&digest, "shop.payments")["count"] == 70,
        "not 40 old and 30 new records are committed: {digest}"
    );
    let read = run("read-group --topic shop.orders --group readers")?;
    ensure!(read["records"] == 247, "the group reads {read}");
    here.expect(0, &format!("cat {branch} --new"))?
        .says("30 records")
        .map(drop)
}

fn replays(here: &mut Checkout) -> Result<()> {
    let target = format!("--bootstrap {}", here.source);
    for topic in ["shop.payments", "shop.orders", "odd"] {
        let replayed = here.expect(0, &format!("replay seed/ --topic {topic} --to {topic}.copy {target}"))?;
        omits(replayed, "retention.ms")?;
        let digest = here.ask(&format!("digest --without-offsets --topic {topic} {topic}.copy"))?;
        ensure!(
            committed(&digest, topic) == committed(&digest, &format!("{topic}.copy")),
            "the replay has made {digest}"
        );
    }

    // All folders have the same id, and an edit may keep all offsets.
    let replay = format!("replay typed/ --topic notes {target}");
    here.type_seed("typed", &[("notes.jsonl", r#"{"value":"first"}"#)])?;
    here.expect(0, &replay)?;
    here.type_seed("typed", &[("notes.jsonl", r#"{"value":"edited"}"#)])?;
    here.expect(0, &format!("{replay} --append"))?;
    here.has_values("notes", "first\nedited\n")?;

    let branch = start(&here.kbo, &["typed/"])?;
    here.send(&branch, "notes", "written")?;
    here.expect(0, &format!("replay {branch} --topic notes --to of-branch {target}"))?;
    here.has_values("of-branch", "edited\nwritten\n")
}

fn keys_are_placed(here: &mut Checkout) -> Result<()> {
    // The hash has a case for each remainder of the length, and Java's bytes have a sign.
    let line = |number: usize| json!({ "key": format!("{}{number}", "é".repeat(number % 5)), "value": "v" });
    let lines = String::from_iter((0..500).map(|number| format!("{}\n", line(number))));
    let files = [("seed.toml", "topics.keys.partitions = 7"), ("keys.jsonl", &lines)];
    here.type_seed("keyed", &files)?;
    let branch = start(&here.kbo, &["keyed/"])?;
    let digest = at(&mut here.client, &branch, "digest --by-key")?;
    let found = committed(&digest, "keys");
    ensure!(
        found["count"] == 500 && found["misplaced"] == 0,
        "the Java client finds {found}"
    );
    Ok(())
}

fn start_together(here: &Checkout) -> Result<()> {
    const COUNT: usize = 30;
    here.expect(0, "branches remove --all")?;
    let all = (0..COUNT).map(|_| here.kbo.spawn(&["branch", "typed/"]));
    let mut addresses = BTreeSet::new();
    for running in all.collect::<Result<Vec<_>>>()? {
        addresses.insert(running.end()?.expect(0)?.stdout);
    }
    ensure!(addresses.len() == COUNT, "the branches are at {addresses:?}");
    for address in &addresses {
        let read = here.sh(&format!("{KCAT} {} -Ce -t notes", address.trim()))?;
        ensure!(read == "edited\n", "{address} has {read:?}");
    }
    Ok(())
}

fn is_interrupted(here: &Checkout) -> Result<()> {
    here.expect(0, "branches remove --all")?;
    for moment in ["unpacking", "starting Kafka"] {
        let mut running = here.kbo.spawn(&["branch", "seed/"])?;
        ensure!(running.says(moment)?, "kbo has not said {moment:?}");
        running.interrupt()?;
        let ended = running.end()?.expect(130)?.says("interrupted")?;
        omits(omits(ended, "nodes")?, "kbo recover")?;
        here.expect(0, "branches remove --all")?.says("removed 0 branches")?;
    }
    Ok(())
}
