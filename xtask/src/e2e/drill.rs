//! Rehearsals pass sound backups, name damage that no hash shows, touch nothing of the cluster, and leave nothing behind.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::kbo::Kbo;
use super::world::text;
use super::{Case, World, data, nodes, repository};

pub(super) const DOCKER_CASES: &[Case] = &[
    Case::new(
        "a_rehearsal_passes_a_sound_backup_and_names_a_forged_record",
        sound_and_forged,
    )
    .long(),
    Case::new(
        "a_rehearsal_names_what_keeps_kafka_from_starting_or_from_serving",
        unserved,
    )
    .long(),
    Case::new(
        "a_rehearsal_passes_an_instant_backup_under_load_from_a_repository",
        under_load,
    )
    .long(),
    Case::new("a_rehearsal_is_cut_off_and_stays_only_if_it_is_kept", kept).long(),
];

pub(super) const SSH_CASES: &[Case] = &[Case::new("a_rehearsal_runs_on_a_host_that_kbo_logs_in_to", elsewhere).long()];

const OURS: &str = "label=kbo.drill";

fn sound_and_forged(world: &mut World) -> Result<()> {
    // An earlier case's backup may be one under load. A rehearsal does not count records that only their leader had.
    let digest = world.seeded()?;
    let backup = world.remember(&world.kbo.json(&["backup", "--cold"])?, digest)?;
    let before = (nodes::containers(&world.lab)?, on_engine(world)?);
    let report = world.kbo.json(&["drill", &backup.id])?;
    let found = &report["data"];
    world.note(format!(
        "{} records in {:.0} s",
        found["records"],
        found["seconds"].as_f64().unwrap_or(0.0)
    ));
    let topics = world.kbo.json(&["topics", &backup.id, "--internal"])?;
    let topics = topics["data"]["topics"].as_array().context("kbo lists no topics")?;
    let sum = |key: &str| topics.iter().filter_map(|topic| topic[key].as_u64()).sum::<u64>();
    ensure!(
        found["partitions"] == sum("partition_count") && found["replicas"] == 3 * sum("partition_count"),
        "not every replica was read: {found}"
    );
    ensure!(
        found["records"] == sum("records"),
        "the backup has {} records: {found}",
        sum("records")
    );
    ensure!(
        found["groups"].as_u64() >= Some(2),
        "the groups were not compared: {found}"
    );
    world.kbo.expect(0, &["show", &backup.id])?.says("rehearsed")?;

    let broker = world.broker(2);
    let segment = replica(world, &broker, "plain-1")?.join("00000000000000000000.log");
    let (kbo, _) = repository::configured(world)?;
    let kbo = kbo.with("KBO_STORAGE_COLD", fresh_store(world));
    kbo.expect(0, &["repository", "init"])?;
    let id = backup_with(&kbo, &[(segment.clone(), forged(&fs::read(&segment)?)?)])?;
    let found = findings(&kbo, &id)?;
    ensure!(
        matches!(&found[..], [one] if one.starts_with(&format!("{broker}: plain-1:")) && one.contains("other records")),
        "{found:?}"
    );
    kbo.expect(0, &["list"])?.says("FAILED")?;
    kbo.expect(5, &["show", "latest"])?.says("no good backup")?;
    ensure!(
        (nodes::containers(&world.lab)?, on_engine(world)?) == before,
        "the engine's containers or volumes have changed"
    );
    Ok(())
}

fn under_load(world: &mut World) -> Result<()> {
    world.seeded()?;
    let (kbo, _) = repository::configured(world)?;
    let kbo = kbo.with("KBO_STORAGE_COLD", fresh_store(world));
    kbo.expect(0, &["repository", "init"])?;
    let probe = world.lab.probe(data::LOADED)?;
    let made = kbo.json(&["backup", "--instant"]);
    probe.finish()?;
    let id = text(&made?, "id")?;
    // A schedule says nothing if all is well.
    let ran = kbo.expect(0, &["--quiet", "drill", "--schedule", "weekly"])?;
    ensure!(ran.stdout.is_empty(), "{}", ran.stdout);
    let recorded = &kbo.json(&["show", &id])?["data"]["last_rehearsal"];
    ensure!(recorded["passed"] == true, "{recorded}");
    Ok(())
}

fn unserved(world: &mut World) -> Result<()> {
    world.full()?;
    let broker = world.broker(1);
    let dir = replica(world, &broker, "gzip-0")?;
    let kbo = world.kbo.with("KBO_STORAGE_COLD", fresh_store(world));
    let id = backup_with(&kbo, &[(dir.join("leader-epoch-checkpoint"), b"0\n1\nx".to_vec())])?;
    let found = findings(&kbo, &id)?;
    ensure!(
        found[0].starts_with(&broker) && found[0].contains("Error starting LogManager"),
        "{found:?}"
    );

    // An index that points to the wrong batch makes Kafka pass over records, without an error. Only the second fetch from a segment
    // uses the index, and an earlier case may have filled the usual topics with less than one.
    world
        .lab
        .client_run("create --topic skipped --partitions 1".split(' '))?;
    world
        .lab
        .client_run("produce --topic skipped --size 2000 --bytes 8000000".split(' '))?;
    let kbo = world.kbo.with("KBO_STORAGE_COLD", fresh_store(world));
    kbo.expect(0, &["stop"])?;
    let index = replica(world, &broker, "skipped-0")?.join("00000000000000000000.index");
    let mut entries = fs::read(&index)?;
    let last = entries.len() - 8;
    let position = entries[last + 4..].to_vec();
    entries
        .as_chunks_mut::<8>()
        .0
        .iter_mut()
        .for_each(|entry| entry[4..].copy_from_slice(&position));
    let aborted = replica(world, &broker, "transactional-0")?.join("00000000000000000000.txnindex");
    let whole = fs::read(&aborted)?;
    fs::write(&aborted, [])?;
    let id = while_changed(&[(index, entries)], || text(&kbo.json(&["backup", "--cold"])?, "id"));
    fs::write(&aborted, whole)?;
    kbo.expect(0, &["start"])?;
    world.lab.client_run(["delete", "--topic", "skipped"])?;
    let found = findings(&kbo, &id?)?;
    ensure!(
        matches!(&found[..], [one, other] if one.starts_with(&format!("{broker}: skipped-0: Kafka does not serve"))
            && other.starts_with(&format!("{broker}: transactional-0: Kafka does not know"))),
        "{found:?}"
    );
    Ok(())
}

fn kept(world: &mut World) -> Result<()> {
    let (id, before) = (world.full()?.id, on_engine(world)?);
    let docker = |args: &[&str]| nodes::docker(&world.lab, "", args);
    let is_cleared = || {
        nodes::wait_until("the containers are gone", Duration::from_secs(30), || {
            Ok(on_engine(world)? == before)
        })
    };
    for is_killed in [true, false] {
        let run = world.kbo.spawn(&["drill", &id])?;
        let are_up = || Ok(docker(&["ps", "--quiet", "--filter", OURS])?.lines().count() > world.lab.nodes().len());
        nodes::wait_until("the nodes run", Duration::from_secs(120), are_up)?;
        match is_killed {
            true => run.kill()?,
            false => run.interrupt().and_then(|()| run.end()?.expect(130).map(drop))?,
        }
        is_cleared()?;
    }

    let report = world.kbo.json(&["drill", &id, "--keep", "--sample"])?;
    let (holder, found) = (text(&report["data"], "kept")?, &report["data"]);
    let node = format!("{holder}-{}", world.broker(1));
    let interfaces = docker(&["exec", &node, "ls", "/sys/class/net"]);
    docker(&["stop", &holder])?;
    is_cleared()?;
    ensure!(interfaces?.trim() == "lo", "a node has a way out");
    let most = found["partitions"].as_u64().map(|partitions| partitions * 200);
    ensure!(
        found["records"].as_u64() > Some(0) && found["records"].as_u64() <= most,
        "not a sample: {found}"
    );
    world
        .kbo
        .expect(1, &["drill", &id, "--image", "kbo-lab/none:0"])?
        .says("cannot pull the image")?;
    is_cleared()
}

fn elsewhere(world: &mut World) -> Result<()> {
    let (id, host) = (world.full()?.id, world.broker(3));
    let before = nodes::containers(&world.lab)?;
    let by_sudo = world.kbo.with("KBO_SSH_USER", "ops").with("KBO_SSH_BECOME", "true");
    let report = by_sudo.json(&["drill", &id, "--on", &host])?;
    let wanted = data::count(&world.lab, "plain")?;
    ensure!(report["data"]["records"].as_u64() > wanted, "{report}");
    let left = nodes::docker(&world.lab, &host, &["ps", "--all", "--quiet", "--filter", OURS])?;
    ensure!(left.is_empty(), "containers are left: {left}");
    nodes::untouched(&world.lab, &before)
}

/// The containers of rehearsals, and all volumes.
fn on_engine(world: &World) -> Result<[String; 2]> {
    let containers = nodes::docker(&world.lab, "", &["ps", "--all", "--quiet", "--filter", OURS])?;
    Ok([containers, nodes::docker(&world.lab, "", &["volume", "ls", "--quiet"])?])
}

fn replica(world: &World, broker: &str, partition: &str) -> Result<PathBuf> {
    Ok(world.lab.data_path(broker)?.join(partition))
}

/// A place for backups that no other case may take for `latest`.
fn fresh_store(world: &World) -> PathBuf {
    let store = world.kbo.scratch().join("damaged-store");
    let _ = fs::remove_dir_all(&store);
    store
}

/// The first batch of a segment with another byte in its first record's value, and the checksum for that.
fn forged(segment: &[u8]) -> Result<Vec<u8>> {
    let length = u32::from_be_bytes(segment.get(8..12).context("the segment is empty")?.try_into()?);
    let mut batch = segment[..12 + length as usize].to_vec();
    batch[500] ^= 1;
    let checksum = crc32c::crc32c(&batch[21..]);
    batch[17..21].copy_from_slice(&checksum.to_be_bytes());
    Ok(batch)
}

/// Makes an instant backup while files begin with other bytes.
fn backup_with(kbo: &Kbo, changes: &[(PathBuf, Vec<u8>)]) -> Result<String> {
    while_changed(changes, || text(&kbo.json(&["backup", "--instant"])?, "id"))
}

fn while_changed<T>(changes: &[(PathBuf, Vec<u8>)], work: impl FnOnce() -> Result<T>) -> Result<T> {
    let mut files = vec![];
    for (path, new) in changes {
        let file = File::options().read(true).write(true).open(path);
        let (file, mut old) = (
            file.with_context(|| format!("cannot open {}", path.display()))?,
            vec![0; new.len()],
        );
        file.read_exact_at(&mut old, 0)?;
        file.write_all_at(new, 0)?;
        files.push((file, old));
    }
    let done = work();
    files.iter().try_for_each(|(file, old)| file.write_all_at(old, 0))?;
    done
}

/// What a rehearsal finds in a backup whose hashes are right.
fn findings(kbo: &Kbo, id: &str) -> Result<Vec<String>> {
    kbo.expect(0, &["verify", id])?;
    let report = kbo.expect(5, &["--json", "drill", id])?.document()?;
    let found = report["data"]["findings"]
        .as_array()
        .context("the report has no findings")?;
    Ok(found.iter().filter_map(Value::as_str).map(str::to_owned).collect())
}
