//! Commands without options, under a producer with `acks=1`. A stop of the brokers would lose records that they have acknowledged.

use anyhow::{Context, Result, ensure};

use super::world::text;
use super::{Case, World, nodes};

const NAME: &str = "plain_backups_lose_no_record_of_a_producer_with_acks_1";

pub(super) const DOCKER_CASES: &[Case] = &[Case::new(NAME, hasty_producer).replicated()];
pub(super) const SSH_CASES: &[Case] = &[Case::new(NAME, hasty_producer).long()];

const HASTY: &str = "hasty";
const QUIET: &str = "quiet";

fn hasty_producer(world: &mut World) -> Result<()> {
    // Each further backup waits ten seconds.
    let rounds = if world.share == 1 { 20 } else { 1 };
    let (lab, before) = (&world.lab, nodes::containers(&world.lab)?);
    let kbo = world.kbo.with("KBO_STORAGE_COLD", world.kbo.scratch().join(HASTY));
    for topic in [HASTY, QUIET] {
        lab.client_run(["create", "--topic", topic, "--partitions", "3"])?;
    }
    lab.client_run(["produce", "--topic", QUIET, "--records", "10"])?;
    let producer = lab.client_begin(["probe", "--topic", HASTY, "--acks", "1", "--read-back"])?;
    let mut id = String::new();
    for _ in 0..rounds {
        id = text(&kbo.json(&["backup"])?, "id")?;
    }
    kbo.expect(0, &["backup", "--name", "seed", "--dry-run"])?
        .says("an instant one, because a stop could lose records of hasty:")?;
    kbo.expect(3, &["restore", &id, "--topic", QUIET, "--yes"])?
        .says("could lose records of hasty:")?
        .says("--allow-restart")?;

    let written = producer.finish()?;
    let acked = written["acked"].as_u64().context("the producer has no count")?;
    ensure!(
        acked > 0 && written["failed"] == 0 && written["lost"] == 0,
        "not all records are there: {written}"
    );
    nodes::untouched(lab, &before)?;
    lab.client_run(["delete", "--topic", HASTY, QUIET])?;
    world.note(format!("{rounds} backups, all {acked} records are there"));
    Ok(())
}
