//! What can happen while a capture reads.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use anyhow::{Result, ensure};

use super::{Checkout, Scene};
use crate::e2e::nodes::wait_until;
use crate::e2e::single::branches::all_of;
use crate::lab::{self, Single};

/// Enough for a slow capture of a minute.
const BULK: &[&str] = &[
    "create --topic bulk --partitions 1",
    "produce --topic bulk --records 4000 --batch-size 16384",
];

pub(super) fn unfinished(scene: &mut Scene) -> Result<()> {
    let mut here = Checkout::start(scene)?;
    here.write(BULK)?;
    here.capture(0, "--last 10 seed.tar")?;
    let (folder, file) = (here.folder.clone(), here.folder.join("seed.tar"));
    let old = fs::read(&file)?;
    let is_untouched = |by: &str| -> Result<()> {
        ensure!(fs::read(&file)? == old, "{by} has changed the old file");
        ensure!(fs::read_dir(&folder)?.count() == 1, "{by} has left a file");
        Ok(())
    };
    here.capture(2, "seed.tar")?.says("--force")?;
    is_untouched("a refusal")?;

    let running = here.capture_slowly("--force seed.tar")?;
    running.interrupt()?;
    running.end()?.expect(130)?;
    is_untouched("Ctrl-C")?;

    // The new topic has the same offsets, so only its id tells it from the old one.
    let running = here.capture_slowly("--topic bulk --force seed.tar")?;
    running.signal("-STOP")?;
    here.ask("delete --topic bulk")?;
    here.write(BULK)?;
    running.signal("-CONT")?;
    running.end()?.expect(1)?.says("bulk was deleted and created again")?;
    is_untouched("a failure")?;

    here.capture_slowly("--force seed.tar")?.kill()?;
    ensure!(fs::read(&file)? == old, "a kill has changed the old file");
    for entry in fs::read_dir(&folder)? {
        let path = entry?.path();
        let is_whole = here.kbo.run(&["verify", &path.to_string_lossy()])?.is_done();
        ensure!(
            is_whole == (path == file),
            "{} is taken for whole: {is_whole}",
            path.display()
        );
    }
    here.capture(0, "--force seed.tar")?;
    here.has_offsets("seed.tar", "bulk", 0..4000)
}

pub(super) fn overtaken(scene: &mut Scene) -> Result<()> {
    let mut here = Checkout::start(scene)?;
    here.write(BULK)?;
    let running = here.capture_slowly("seed.tar")?;
    here.ask("trim --topic bulk --offset 3907")?;
    running.end()?.expect(0)?.says("begin later: bulk-0")?;
    here.expect(0, "verify seed.tar --deep")?;
    here.has_offsets("seed.tar", "bulk", 3907..4000)?;
    let digest = here.ask("digest")?;
    here.serves(&["seed.tar"], &digest, &["bulk"]).map(drop)
}

pub(super) fn changing(scene: &mut Scene) -> Result<()> {
    const KEYED: &str = "create --topic keyed --partitions 1 --config cleanup.policy=compact segment.ms=500 \
        min.cleanable.dirty.ratio=0.001 delete.retention.ms=1";
    let mut here = Checkout::start(scene)?;
    here.write(&["hurry-cleaner", "create --topic plain --partitions 1", KEYED])?;
    here.write(&[
        "create --topic bulk --partitions 1",
        "produce --topic bulk --records 400 --batch-size 16384",
    ])?;
    let (mut writer, stop) = (scene.node.client_serving()?, here.folder.join("stop"));
    let pair = format!("pair --topic plain --second keyed --until {}", stop.display());
    std::thread::scope(|scope| {
        let writing = scope.spawn(move || writer.run(&Vec::from_iter(pair.split(' '))));
        let begun = here.sh("timeout 120 kcat -b $SOURCE -Cq -t plain -c 300");
        let captured = begun.and_then(|_| here.capture_slowly("seed.tar")?.end()?.expect(0));
        fs::write(&stop, "")?;
        let written = writing
            .join()
            .map_err(|_| anyhow::anyhow!("the producer has panicked"))?;
        written.and(captured)
    })?;
    let keys = |topic: &str| -> Result<BTreeSet<String>> {
        let printed = here
            .kbo
            .json(&["cat", "seed.tar", topic, "--isolation=read_committed"])?;
        let records = printed["data"]["records"].as_array().into_iter().flatten();
        Ok(records
            .filter_map(|record| Some(record["key"].as_str()?.to_owned()))
            .collect())
    };
    let (plain, mut keyed) = (keys("plain")?, keys("keyed")?);
    let has_last = keyed.remove("last");
    let whole = || {
        let (apart, aborted) = (&plain ^ &keyed, keyed.iter().find(|key| key.starts_with("aborted")));
        ensure!(
            apart.is_empty(),
            "{} of {} transactions are in only one topic",
            apart.len(),
            plain.len()
        );
        ensure!(
            has_last && aborted.is_none(),
            "the last value is there: {has_last}; committed: {aborted:?}"
        );
        Ok(())
    };
    let (whole, mut vanishing) = (whole(), |topic: &str, left: &str| {
        let running = here.capture_slowly("--topic bulk|plain --force seed.tar")?;
        here.ask(&format!("delete --topic {topic}"))?;
        running
            .end()?
            .expect(0)?
            .says(&format!("left out: {topic}"))?
            .says(left)
            .map(drop)
    });
    // The first has not been read when it goes, and the second is being read.
    all_of([
        whole,
        vanishing("plain", "written: 1 topic"),
        vanishing("bulk", "written: 0 topics"),
    ])
}

/// Once the quota for reads from the remote storage is used up, Kafka answers without records.
const TIERED: &str = "REMOTE_LOG_STORAGE_SYSTEM_ENABLE=true REMOTE_LOG_METADATA_MANAGER_LISTENER_NAME=PLAINTEXT
REMOTE_LOG_STORAGE_MANAGER_CLASS_NAME=org.apache.kafka.server.log.remote.storage.LocalTieredStorage
REMOTE_LOG_STORAGE_MANAGER_CLASS_PATH=/mnt/tiered.jar RSM_CONFIG_DIR=/tmp/remote REMOTE_LOG_MANAGER_TASK_INTERVAL_MS=500
RLMM_CONFIG_REMOTE_LOG_METADATA_TOPIC_REPLICATION_FACTOR=1 RLMM_CONFIG_REMOTE_LOG_METADATA_TOPIC_MIN_ISR=1
RLMM_CONFIG_REMOTE_LOG_METADATA_TOPIC_NUM_PARTITIONS=1 LOG_RETENTION_CHECK_INTERVAL_MS=500 LOG_INITIAL_TASK_DELAY_MS=500
REMOTE_LOG_MANAGER_FETCH_MAX_BYTES_PER_SECOND=100000 REMOTE_LOG_MANAGER_FETCH_QUOTA_WINDOW_NUM=3
AUTHORIZER_CLASS_NAME=org.apache.kafka.metadata.authorizer.StandardAuthorizer ALLOW_EVERYONE_IF_NO_ACL_FOUND=true";

pub(super) fn tiered(scene: &mut Scene) -> Result<()> {
    let jar = scene.dir.join("tiered.jar");
    lab::tiered_storage(&Single::version(), &jar)?;
    scene.node.mounts.push(format!("{}:/mnt/tiered.jar", jar.display()));
    for (name, value) in TIERED.split_whitespace().filter_map(|pair| pair.split_once('=')) {
        scene.node.set(&format!("KAFKA_{name}"), value);
    }
    let mut here = Checkout::start(scene)?;
    here.write(&[
        "create --topic tiered --partitions 1 --config remote.storage.enable=true segment.bytes=1048576 local.retention.ms=1",
        "produce --topic tiered --records 3000 --batch-size 16384",
    ])?;
    let first = format!("{}/tiered-0/{:020}.log", Single::DATA, 0);
    wait_until(
        "the first segment is only in the remote storage",
        Duration::from_secs(90),
        || {
            Ok(scene
                .node
                .docker(&["exec", &scene.node.name, "test", "!", "-e", &first])
                .is_ok())
        },
    )?;
    // Without the topic's settings, kbo must reckon with gaps of compaction.
    here.ask("allow --prefix tiered --operations READ DESCRIBE")?;
    here.capture(0, "--topic tiered seed.tar")?
        .says("lacks DESCRIBE_CONFIGS")?;
    here.has_offsets("seed.tar", "tiered", 0..3000)
}
