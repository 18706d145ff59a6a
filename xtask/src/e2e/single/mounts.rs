//! What a node mounts beside its data.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::process::Command;

use anyhow::{Result, ensure};

use super::project::{Project, RESTORE};
use super::{Case, Scene};
use crate::lab::{Image, Single};

pub(super) const CASES: &[Case] = &[Case::new(
    "mounts_give_a_login_and_come_back_only_if_empty_or_asked_for",
    mounts,
)];

const MOUNTS: &str = "
services:
  kafka:
    volumes: ['data:/var/lib/kafka/data', './keys:/keys:ro', './plugins:/plugins', './jaas.conf:/etc/kafka/jaas.conf', './large.jar:/large.jar']
    environment:
      KAFKA_LOG_DIRS: /var/lib/kafka/data
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:PLAINTEXT,PLAINTEXT:SASL_PLAINTEXT,PLAINTEXT_HOST:SASL_PLAINTEXT
      KAFKA_SASL_ENABLED_MECHANISMS: PLAIN
      KAFKA_SASL_MECHANISM_INTER_BROKER_PROTOCOL: PLAIN
      KAFKA_OPTS: -Djava.security.auth.login.config=/etc/kafka/jaas.conf
volumes: {data: {}}";

const JAAS: &str = r#"KafkaServer {
  org.apache.kafka.common.security.plain.PlainLoginModule required username="admin" password="lab" user_admin="lab";
};"#;

fn mounts(scene: &mut Scene) -> Result<()> {
    let mut project = Project::new(scene, Image::APACHE, &Single::version(), &[MOUNTS])?;
    let [keys, key, plugins, plugin] =
        ["keys", "keys/key", "plugins", "plugins/jar"].map(|name| project.folder.join(name));
    for (dir, file) in [(&keys, &key), (&plugins, &plugin)] {
        fs::create_dir(dir)?;
        fs::write(file, "old")?;
    }
    fs::write(project.folder.join("jaas.conf"), JAAS)?;
    fs::write(project.folder.join("large.jar"), vec![0; 2 << 20])?;
    let login = "security.protocol=sasl_plaintext sasl.mechanism=PLAIN sasl.username=admin sasl.password=lab";
    project.client = login.split(' ').map(|setting| format!("-X{setting}")).collect();
    project.up()?;
    let records = project.produce("orders")?;
    for args in [&["check"][..], &["backup", "--instant"], &["report"]] {
        let ran = project.kbo.expect(0, args)?.says("/large.jar")?;
        ensure!(
            !ran.tells("/etc/kafka/secrets"),
            "{args:?} names an empty volume of the image"
        );
    }

    single_file(&project)?;

    fs::write(&key, "renewed")?;
    fs::remove_file(&plugin)?;
    // Other containers may have mounted this very directory.
    let inode = keys.metadata()?.ino();
    let is_untouched = || Ok::<_, anyhow::Error>(keys.metadata()?.ino() == inode && fs::read(&key)? == b"renewed");
    project.restores(&[RESTORE, &["--keep-previous"]].concat(), &records)?;
    ensure!(
        is_untouched()? && plugin.exists(),
        "not only the empty mount is restored"
    );

    project.kbo.expect(0, &["stop"])?;
    project.kbo.expect(0, &["previous", "restore", "--yes"])?;
    ensure!(
        is_untouched()? && !plugin.exists(),
        "the mounts are not as before the restore"
    );
    project.kbo.expect(0, &[RESTORE, &["--replace-config"]].concat())?;
    ensure!(fs::read(&key)? == b"old", "the key is not restored on request");
    Ok(())
}

/// The backup has the file, and a restore tells once it has been replaced on the machine.
fn single_file(project: &Project<'_>) -> Result<()> {
    let plan = || project.kbo.expect(0, &["restore", "latest", "--dry-run"]);
    ensure!(!plan()?.tells("jaas.conf"), "an unchanged file is named");
    fs::write(project.folder.join("new.conf"), format!("{JAAS}\n"))?;
    fs::rename(project.folder.join("new.conf"), project.folder.join("jaas.conf"))?;
    plan()?
        .says("/etc/kafka/jaas.conf")?
        .says("differs from the backup's")?;
    project.kbo.expect(0, &["export", "latest", "../backup.tar"])?;
    let unpack = "tar -xO --wildcards '*.mounted.config.tar.zst' < ../backup.tar | tar -xO --zstd etc/kafka/jaas.conf";
    ensure!(
        project.run(Command::new("sh").args(["-c", unpack]))? == JAAS,
        "the backup has another file"
    );
    Ok(())
}
