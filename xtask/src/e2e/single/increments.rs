//! Backups that read only what is new, while a real Kafka appends, compacts and is restored.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::{Case, Scene, text};
use crate::e2e::kbo::Kbo;
use crate::e2e::nodes::wait_until;
use crate::e2e::repository::{beside_store, restic_on};
use crate::e2e::world::Backup;
use crate::e2e::{WHOLE, data};

pub(super) const CASES: &[Case] = &[Case::new(
    "incremental_backups_equal_full_ones_and_are_restored_by_their_time",
    history,
)];

fn history(scene: &mut Scene) -> Result<()> {
    scene.node.set("KAFKA_LOG_CLEANER_BACKOFF_MS", "500");
    scene.start()?;
    scene.create_topic("orders", &[])?;
    scene.create_topic("prices", &["segment.bytes=3000000"])?;
    let mut pair = Pair::new(scene)?;
    append(scene, 100, 1)?;
    pair.back_up(scene)?;

    append(scene, 30, 2)?;
    let appended = pair.back_up(scene).context("after appends")?;
    ensure!(
        pair.spared > 4_000_000,
        "only {} bytes of the known 16 MB were not read again",
        pair.spared
    );
    let between = OffsetDateTime::now_utc().format(&Rfc3339)?;

    append(scene, 30, 3)?;
    scene.node.client(&[
        "configure",
        "--topic",
        "prices",
        "--key",
        "cleanup.policy",
        "--value",
        "compact",
    ])?;
    let checkpoint = scene.data_dir()?.join("cleaner-offset-checkpoint");
    wait_until("the topic is compacted", WHOLE, || {
        Ok(fs::read_to_string(&checkpoint)?.contains("prices"))
    })?;
    let compacted = pair.back_up(scene).context("after compaction")?;

    let kbo = pair.short.0.clone();
    kbo.expect(0, &["restore", "--at", &between, "--yes"])?
        .says(&appended.id)?;
    data::same(&appended.digest, &scene.digest()?).context("after the restore by time")?;
    // Other records take the offsets and positions that the last backup knows.
    append(scene, 40, 4)?;
    let rewritten = pair.back_up(scene).context("after a restore")?;
    ensure!(
        pair.spared > 4_000_000,
        "only {} bytes of the restored 21 MB were not read",
        pair.spared
    );

    for backup in [compacted, rewritten] {
        kbo.expect(0, &["restore", &backup.id, "--yes"])?;
        data::same(&backup.digest, &scene.digest()?).with_context(|| format!("after the restore of {}", backup.id))?;
    }
    Ok(())
}

fn append(scene: &mut Scene, records: u32, seed: u32) -> Result<()> {
    scene.produce_large("orders", records, seed)?;
    scene.produce_large("prices", records, seed)
}

/// Two kbos with their repositories. In a single one, each short backup would build on a full one.
struct Pair {
    short: (Kbo, PathBuf),
    full: (Kbo, PathBuf),
    /// Bytes that the last short backup has read less than the full one.
    spared: u64,
}

impl Pair {
    fn new(scene: &Scene) -> Result<Self> {
        let config = scene.dir.join("kbo.toml");
        let other = Kbo::new(scene.kbo.program().to_owned(), config.clone(), scene.dir.join("full"))?;
        let cold = other.scratch().join("cold");
        fs::create_dir(&cold)?;
        let short = beside_store(&scene.kbo, &config)?;
        let full = beside_store(&other.with("KBO_STORAGE_COLD", cold), &config)?;
        for (kbo, _) in [&short, &full] {
            kbo.expect(0, &["repository", "init"])?;
        }
        Ok(Self { short, full, spared: 0 })
    }

    /// Backs up in both ways, compares, and returns the short one.
    fn back_up(&mut self, scene: &mut Scene) -> Result<Backup> {
        let digest = scene.digest()?;
        let short = self.short.0.json(&["backup", "--instant"])?;
        let full = self.full.0.json(&["backup", "--instant", "--full"])?;
        let read = |report: &Value| {
            report["data"]["read_bytes"]
                .as_u64()
                .context("kbo reports no bytes read")
        };
        self.spared = read(&full)?.saturating_sub(read(&short)?);
        let id = text(&short, "id")?;
        self.short.0.expect(0, &["verify", "--deep", &id])?;
        let (short, full) = (contents(&self.short)?, contents(&self.full)?);
        ensure!(short == full, "the backup has {short:?}, and a full one {full:?}");
        Ok(Backup { id, digest })
    }
}

/// Of the newest backup: the hashes of the topics' segments as restic restores them, and its index. The metadata log never stands still.
fn contents((kbo, repository): &(Kbo, PathBuf)) -> Result<(String, Value)> {
    let target = kbo.scratch().join("restored");
    let run = |command: &mut Command| {
        let ran = command.output().with_context(|| format!("cannot run {command:?}"))?;
        ensure!(
            ran.status.success(),
            "{command:?}: {}",
            String::from_utf8_lossy(&ran.stderr)
        );
        Ok(String::from_utf8(ran.stdout)?)
    };
    run(restic_on(kbo, repository)
        .args(["restore", "latest", "--target"])
        .arg(&target))?;
    let script = "cd nodes/*/data && sha256sum orders-0/*.log prices-0/*.log";
    let hashes = run(Command::new("sh").args(["-c", script]).current_dir(&target))?;
    fs::remove_dir_all(target)?;
    let mut topics = kbo.json(&["topics", "latest", "--partitions"])?["data"]["topics"].take();
    for topic in topics.as_array_mut().context("the backup has no topics")? {
        // Kafka writes it down only every five seconds.
        topic["partitions"][0]["high_watermark"].take();
    }
    Ok((hashes, topics))
}
