//! A backup and its restore.

use anyhow::{Result, ensure};

use super::{Case, Scene};

pub(super) const CASES: &[Case] = &[Case::new("a_restore_brings_back_a_deleted_topic", restore).long()];

fn restore(scene: &mut Scene) -> Result<()> {
    scene.start()?;
    scene.create_topic("orders", &[])?;
    scene.produce("orders", 100)?;
    let before = scene.digest()?;
    let backup = scene.back_up()?;
    scene.node.client(&["delete", "--topic", "orders"])?;
    scene.kbo.expect(0, &["restore", &backup, "--yes"])?;
    scene.has_records("orders", 100)?;
    ensure!(
        scene.digest()? == before,
        "the records differ from those before the backup"
    );
    Ok(())
}
