//! A branch behaves as the source of its seed, and a saved one has what its script has asked for.

use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Result, ensure};

use super::{Checkout, Scene};
use crate::e2e::branch::{at, start};
use crate::e2e::single::branches::all_of;

pub(super) fn settings(scene: &mut Scene) -> Result<()> {
    for (name, value) in [
        ("KAFKA_AUTO_CREATE_TOPICS_ENABLE", "false"),
        ("KAFKA_NUM_PARTITIONS", "4"),
        ("KAFKA_LOG_MESSAGE_TIMESTAMP_AFTER_MAX_MS", "86400000"),
        ("KAFKA_TRANSACTION_MAX_TIMEOUT_MS", "3600000"),
    ] {
        scene.node.set(name, value);
    }
    let mut here = Checkout::start(scene)?;
    here.ask("create --topic orders --partitions 1")?;
    here.capture(0, "seed.tar")?;
    // The broker is still busy with the first topics when the last ones are acknowledged.
    here.save_after(
        &["seed.tar"],
        &[
            "create --topic safe --replication 3 --hasty --config min.insync.replicas=2",
            "create --topic a --partitions 400 --hasty",
            "create --topic b --partitions 100 --hasty",
            "create --topic c --partitions 1 --hasty",
        ],
    )?;
    let saved = |here: &Checkout| {
        let listed = here.expect(0, "topics made.tar")?.says("min.insync.replicas=2")?;
        let rows = listed
            .stdout
            .lines()
            .map(|row| Vec::from_iter(row.split_whitespace().take(3)).join(" "));
        let rows = Vec::from_iter(rows);
        let is_listed = |row: &str| rows.iter().any(|listed| listed == row);
        ensure!(
            ["safe 3 3", "b 100 1", "c 1 1"].into_iter().all(is_listed),
            "the seed has {rows:?}"
        );
        Ok(())
    };
    let first = saved(&here);
    let replayed = here.expect(0, &format!("replay made.tar --topic safe --bootstrap {}", here.source));
    here.save_after(&["made.tar"], &[])?;
    let ahead = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis() + 7_200_000;
    let in_two_hours = start(&here.kbo, &["seed.tar"])
        .and_then(|branch| {
            at(
                &mut here.client,
                &branch,
                &format!("produce --topic orders --timestamp {ahead}"),
            )
        })
        .map(drop);
    let run = |code, more: &[&str], script: &str| {
        let script = format!("kcat='timeout 20 kcat -b '$KAFKA_BOOTSTRAP_SERVERS; {script}");
        let command = [&["branch", "seed.tar"], more, &["--", "sh", "-c", &script]].concat();
        here.kbo.expect(code, &command)
    };
    let misspelt = "echo a | $kcat -P -t odrers -X topic.metadata.propagation.max.ms=2000 && $kcat -L -t odrers";
    let long_transaction = "echo a | $kcat -P -t orders -X transactional.id=t -X transaction.timeout.ms=3600000";
    all_of([
        first,
        saved(&here),
        replayed.and_then(|ran| ran.says("factor of 1 instead of 3")).map(drop),
        run(1, &[], misspelt).map(drop),
        run(0, &[], long_transaction).map(drop),
        in_two_hours,
        (run(0, &["--set=auto.create.topics.enable=true"], misspelt))
            .and_then(|ran| ran.says("with 4 partitions"))
            .map(drop),
        (run(3, &["--set=auto.create.topic.enable=true"], "true"))
            .and_then(|ran| ran.says("has no setting"))
            .map(drop),
    ])
}
