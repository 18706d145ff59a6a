//! What a restore finds is recorded with the backup.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::{Case, RESTORES, SEGMENT, Scene, text};

pub(super) const CASES: &[Case] = &[Case::new("a_restore_records_the_health_of_its_backup", health).step_of(RESTORES)];

fn health(scene: &mut Scene) -> Result<()> {
    scene.start()?;
    scene.create_topic("orders", &[])?;
    scene.produce_large("orders", 100, 1)?;
    let older = scene.back_up()?;
    let storage = format!(
        "[storage]\nrepository = {:?}\nencryption = \"none\"\n",
        scene.dir.join("repository")
    );
    let config = scene.dir.join("kbo.toml");
    fs::write(&config, fs::read_to_string(&config)?.replace("[storage]\n", &storage))?;
    scene.kbo.expect(0, &["repository", "init"])?;
    scene.back_up()?;

    // In the repository the next backup stores the chunk again.
    flip(&scene.dir.join("repository/data"))?;
    fails_to_fetch(scene, "latest")?;
    is_latest(scene, &older)?;
    let report = scene.kbo.json(&["report"])?;
    ensure!(report["data"]["failures"][0]["restore"] == true, "{report}");
    let newest = scene.back_up()?;
    scene.kbo.expect(0, &["verify", &newest])?;

    // In the store a restore that reads everything clears what one has found.
    let archives = scene.dir.join("cold/cluster");
    flip(&archives)?;
    fails_to_fetch(scene, &older)?;
    let found = row(scene, &older)?;
    ensure!(found["faults"][0]["by"] == "restore", "{found}");
    flip(&archives)?;
    scene.kbo.expect(0, &["restore", &older, "--full", "--yes"])?;
    ensure!(row(scene, &older)?["good"] == true, "the record was not cleared");
    scene.has_records("orders", 100)
}

/// Expects a restore to fail while the node lacks the segment. Kafka has it open, and does not notice.
fn fails_to_fetch(scene: &Scene, backup: &str) -> Result<()> {
    let segment = scene.data_dir()?.join(SEGMENT);
    let hidden = segment.with_file_name("hidden");
    fs::rename(&segment, &hidden)?;
    scene.kbo.expect(1, &["restore", backup, "--yes"])?;
    Ok(fs::rename(hidden, segment)?)
}

fn row(scene: &Scene, id: &str) -> Result<Value> {
    let listed = scene.kbo.run(&["--json", "list"])?.document()?;
    let mut rows = listed["data"].as_array().into_iter().flatten();
    rows.find(|row| row["id"] == id).cloned().context("it is not listed")
}

fn is_latest(scene: &Scene, id: &str) -> Result<()> {
    let latest = text(&scene.kbo.json(&["show", "latest"])?, "id")?;
    ensure!(latest == id, "the latest backup is {latest}, not {id}");
    Ok(())
}

/// Changes a bit in the middle of the largest file below a folder, where the records are. A second call changes it back.
fn flip(folder: &Path) -> Result<()> {
    let (mut files, mut ahead) = (vec![], vec![folder.to_owned()]);
    while let Some(path) = ahead.pop() {
        match fs::read_dir(&path) {
            Ok(entries) => ahead.extend(entries.flatten().map(|entry| entry.path())),
            Err(_) => files.push((fs::metadata(&path)?.len(), path)),
        }
    }
    files.retain(|(_, path)| path.extension().is_none_or(|extension| extension != "json"));
    let (_, file) = files.into_iter().max().context("there is no file")?;
    let mut bytes = fs::read(&file)?;
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::remove_file(&file)?;
    Ok(fs::write(&file, bytes)?)
}
