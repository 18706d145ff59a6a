//! Names that differ only in case, in a store on a disk that ignores it, as a Mac's does.

use anyhow::{Result, ensure};

use super::project::Project;
use super::{Case, Scene};
use crate::e2e::system;
use crate::lab::{self, Image};

pub(super) const CASES: &[Case] = &[Case::new("names_stay_apart_on_a_disk_that_ignores_case", apart).long()];

/// The device goes with its last user.
const MOUNT: &str = r#"mkdir "$0"; truncate --size 4G "$0.disk"; mkfs.exfat "$0.disk"
    device=$(losetup --find --show "$0.disk"); trap 'losetup --detach $device' EXIT; mount.exfat-fuse -o umask=077 $device "$0""#;

fn apart(scene: &mut Scene) -> Result<()> {
    lab::require_loop_devices()?;
    lab::install(&[("mount.exfat-fuse", "exfat-fuse"), ("mkfs.exfat", "exfatprogs")])?;
    let disk = scene.dir.join("caseless").display().to_string();
    system(&["sh", "-ec", MOUNT, &disk])?;
    let project = Project::filled(scene, Image::APACHE, &[])?;
    let (kbo, store) = (&project.kbo, format!("{disk}/store"));
    kbo.expect(0, &["init", "--name", "shop", "--cold", &store, "--out", "kbo.toml"])?;
    kbo.expect(0, &["backup", "--instant"])?;
    let replay = |code, topic| kbo.expect(code, &["replay", "latest", "--topic", "orders", "--to", topic]);
    for topic in ["copy", "Copy"] {
        replay(0, topic)?;
        let count = |topic| {
            project
                .kcat(&["-Ce", "-t", topic])
                .map(|records| records.lines().count())
        };
        ensure!(
            count(topic)? == count("orders")?,
            "{topic} has other records than orders"
        );
    }
    system(&["sh", "-c", r#"rm -r "$0"/.kbo/replays/*/copy"#, &store])?;
    replay(3, "Copy")?.says("replayed into it before")?;
    kbo.with("KBO_CLUSTER_NAME", "Shop")
        .expect(2, &["backup"])?
        .says("only in case")?;
    system(&["umount", "--lazy", &disk])
}
