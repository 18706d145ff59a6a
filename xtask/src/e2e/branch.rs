//! One node serves the backups of a cluster with three replicas.

use anyhow::{Result, ensure};
use serde_json::Value;

use super::kbo::Kbo;
use super::world::text;
use super::{Case, World, data, repository};
use crate::lab::Served;

pub(super) const CASES: &[Case] = &[Case::new(
    "branches_of_a_cluster_have_its_digest_and_take_its_replication_factor",
    |world| {
        let result = of_cluster(world);
        world.kbo.expect(0, &["branches", "remove", "--all"]).and(result)
    },
)
.long()];

/// Starts a branch, and returns its address.
pub(super) fn start(kbo: &Kbo, args: &[&str]) -> Result<String> {
    Ok(kbo.expect(0, &[&["branch"], args].concat())?.stdout.trim().to_owned())
}

/// Runs a subcommand of the lab's client on the Kafka at an address.
pub(super) fn at(client: &mut Served, address: &str, line: &str) -> Result<Value> {
    client.run(&Vec::from_iter(line.split(' ').chain(["--bootstrap", address])))
}

/// Fails unless a branch of a backup has this digest of [`data::TOPICS`]. Returns its address.
fn has_digest(world: &World, kbo: &Kbo, backup: &str, digest: &Value) -> Result<String> {
    let (address, mut client) = (start(kbo, &[backup])?, world.lab.client_serving()?);
    data::same(
        digest,
        &data::digest_by(|args| at(&mut client, &address, &args.join(" ")))?,
    )
    .map(|()| address)
}

fn of_cluster(world: &mut World) -> Result<()> {
    let (cold, original, mut client) = (world.full()?, world.lab.bootstrap(), world.lab.client_serving()?);
    let mut run = |address: &str, line: &str| at(&mut client, address, line);
    let branch = has_digest(world, &world.kbo, &cold.id, &cold.digest)?;
    for address in [&branch, &original] {
        run(
            address,
            "create --topic branched --any-isr --replication 3 --config min.insync.replicas=2",
        )?;
        run(
            address,
            "produce --topic branched --transactional --transaction-records 100",
        )?;
    }
    let digest = "digest --topic branched";
    let count = |digest: Value| digest["topics"]["branched"]["read_committed"]["count"].clone();
    ensure!(
        count(run(&branch, digest)?) == 800,
        "a new topic with three replicas lacks records"
    );

    // One transaction stays open, and others commit and abort all through the backup.
    let (kbo, _) = repository::configured(world)?;
    kbo.expect(0, &["repository", "init"])?;
    run(&original, "open-transaction --topic branched")?;
    run(&original, "create --topic busy")?;
    let (mut writer, seeded) = (world.lab.client_serving()?, world.seeded()?);
    let load = "produce --topic busy --transactional --size 50 --keys 3 --records 9000 --transaction-records 30 --rounds 900 --pause-ms 20";
    let report = std::thread::scope(|scope| {
        let writing = scope.spawn(|| at(&mut writer, &original, load));
        while !writing.is_finished() && data::count(&world.lab, "busy")? < Some(300) {}
        kbo.json(&["backup", "--instant"])
    })?;
    let id = text(&report, "id")?;
    let branch = has_digest(world, &kbo, &id, &seeded)?;
    run(&original, "release")?;
    data::same(&run(&original, digest)?, &run(&branch, digest)?)?;
    let busy = run(&branch, "digest --topic busy")?;
    let committed = &busy["topics"]["busy"]["read_committed"];
    ensure!(
        committed["count"]
            .as_u64()
            .is_some_and(|count| (1..6750).contains(&count) && count % 30 == 0),
        "the branch has no whole transactions from the middle of the load: {busy}"
    );
    // With the topic's `min.insync.replicas`, and the `transactional.id` that was open.
    run(&branch, "produce --topic branched --transactional --records 100")?;
    ensure!(
        count(run(&branch, digest)?) == 900,
        "the open transaction still holds consumers back"
    );

    // Kafka's own recovery of the same backup decides the transactions alike.
    kbo.expect(0, &["restore", &id, "--yes"])?;
    world.lab.wait_ready(super::WHOLE)?;
    let restored = run(&original, "digest --topic busy")?;
    ensure!(
        restored["topics"]["busy"]["read_committed"] == *committed,
        "{restored} after a restore, but {busy}"
    );
    world.kbo.expect(0, &["restore", &cold.id, "--yes"]).map(drop)
}
