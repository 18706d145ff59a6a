//! What images and clients do around kbo: variables instead of files, files that are copied once, an image that is gone, share groups,
//! and consumers that a hook stops.

use std::fs;

use anyhow::{Context, Result, ensure};

use super::{Case, RESTORES, Scene, text};
use crate::lab::{self, Single};

pub(super) const CASES: &[Case] = &[
    Case::new(
        "a_node_configured_by_variables_is_formatted_also_without_its_image",
        format,
    ),
    Case::new("a_restore_says_how_bitnami_gets_to_read_its_configuration", bitnami).long(),
    Case::new("a_rehearsal_keeps_the_state_of_share_groups", share_groups).long(),
    Case::new("a_before_hook_stops_the_consumers_of_a_restored_topic", hook).step_of(RESTORES),
];

/// An image of one case. It is removed with the node.
struct Image<'a>(&'a mut Scene);

impl<'a> Image<'a> {
    /// Builds the node's image from the lab's, with these lines of a Dockerfile.
    fn build(scene: &'a mut Scene, lines: &str) -> Result<Self> {
        let context = scene.dir.join("image");
        fs::create_dir_all(&context)?;
        fs::write(
            context.join("Dockerfile"),
            format!("FROM {}\n{lines}", scene.node.image),
        )?;
        scene.node.build(&context)?;
        Ok(Self(scene))
    }
}

impl Drop for Image<'_> {
    fn drop(&mut self) {
        let _ = self.0.node.wipe();
        let _ = self.0.node.docker(&["rmi", &self.0.node.image]);
    }
}

fn append(scene: &Scene, more: &str) -> Result<()> {
    let file = scene.dir.join("kbo.toml");
    fs::write(&file, fs::read_to_string(&file)? + more).context("cannot write kbo.toml")
}

fn format(scene: &mut Scene) -> Result<()> {
    let base = scene.node.image.clone();
    let label = format!("LABEL of={}\n", scene.node.name);
    let image = Image::build(scene, &label)?;
    let scene = &mut *image.0;
    scene.start()?;
    let (name, tag) = (scene.node.name.clone(), scene.node.image.clone());
    scene.create_topic("orders", &[])?;
    scene.kbo.expect(0, &["stop"])?;
    let format = ["format", "--yes-delete-data", "single"];
    let other = [&format[..], &["--cluster-id", "AkU3OEVBNTcwNTJENDM2Qg"]].concat();
    scene
        .kbo
        .expect(3, &other)?
        .says("starts only on log dirs with the cluster id")?;
    scene
        .kbo
        .expect(0, &format)?
        .says(&scene.node.variables["CLUSTER_ID"])?;

    // The container's image goes, first with a successor under its tag. The containerd image store does that when the tag is built again.
    let id = scene.node.docker(&["inspect", "--format={{.Image}}", &name])?;
    scene.node.docker(&["tag", &base, &tag])?;
    scene.node.docker(&["rmi", "--force", "--no-prune", id.trim()])?;
    scene.kbo.expect(0, &["status"])?;
    scene.node.docker(&["rmi", &tag])?;
    scene.kbo.expect(0, &["start"])?;
    // Fails if the topic is still there.
    scene.create_topic("orders", &[])?;

    // A new cluster with a dynamic quorum, which only kbo.toml describes.
    scene.node.wipe()?;
    scene.node.variables.remove("KAFKA_CONTROLLER_QUORUM_VOTERS");
    scene
        .node
        .set("KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS", "kafka:9093");
    let variables = scene
        .node
        .variables
        .iter()
        .map(|(name, value)| format!("{name} = {value:?}\n"));
    let variables: String = variables.collect();
    let mounts = format!("mounts = [\"{name}:{}\"]", Single::DATA);
    append(
        scene,
        &format!(
            "[node.container]\nimage = {base:?}\nhostname = \"kafka\"\n{mounts}\n[node.container.environment]\n{variables}"
        ),
    )?;
    scene.kbo.expect(0, &["format", "--initial-controllers"])?;
    let volume = format!("--volume={name}:/data");
    let listed = scene
        .node
        .docker(&["run", "--rm", &volume, &base, "ls", "/data/__cluster_metadata-0"])?;
    ensure!(listed.contains(".checkpoint"), "the log dir has no voters: {listed}");
    Ok(())
}

fn bitnami(scene: &mut Scene) -> Result<()> {
    scene.node.image = lab::Image::BITNAMI.provide(&Single::version())?;
    let (config, name) = (scene.dir.join("config"), scene.node.name.clone());
    fs::create_dir_all(&config)?;
    // With a mounted file, the image ignores the variables.
    let data = lab::Image::BITNAMI.data;
    scene.node.set("KAFKA_LOG_DIRS", data);
    let variables = std::mem::take(&mut scene.node.variables).into_iter();
    let key = |name: &str| Some(name.strip_prefix("KAFKA_")?.to_lowercase().replace('_', "."));
    let settings: String = variables
        .filter_map(|(name, value)| Some(format!("{}={value}\n", key(&name)?)))
        .collect();
    let set = |count: u8| {
        fs::write(
            config.join("server.properties"),
            format!("{settings}num.partitions={count}\n"),
        )
    };
    set(2)?;
    scene.node.mounts = vec![
        format!("{name}:/bitnami"),
        format!("{}:/bitnami/kafka/config", config.display()),
    ];
    scene.start_with(data)?;
    append(scene, "config = \"/bitnami/kafka/config\"\n")?;
    set(7)?;
    let backup = text(&scene.kbo.json(&["backup", "--only", "config"])?, "id")?;
    set(2)?;
    let is_in_effect = || {
        let used = scene
            .node
            .docker(&["exec", &name, "cat", "/opt/bitnami/kafka/config/server.properties"]);
        used.map(|used| used.contains("num.partitions=7"))
    };
    let restored = scene
        .kbo
        .expect(0, &["restore", &backup, "--only", "config", "--yes"])?;
    ensure!(!is_in_effect()?, "the look-alike has copied its configuration again");
    let restored = restored.says("have no effect after a restart")?;
    let mut commands = restored
        .stderr
        .split('`')
        .map(|command| command.split(' ').collect::<Vec<_>>());
    let removal = commands
        .find(|words| words[0] == "docker")
        .context("the hint has no command")?;
    scene.node.docker(&removal[1..])?;
    let restart = commands
        .find(|words| words[0] == "kbo")
        .context("the hint has no restart")?;
    scene.kbo.expect(0, &restart[1..])?;
    ensure!(
        is_in_effect()?,
        "the hint has not brought the restored configuration into effect"
    );
    Ok(())
}

fn share_groups(scene: &mut Scene) -> Result<()> {
    let config = scene.dir.join("config");
    fs::create_dir_all(&config)?;
    let settings = "node.id=1\nshare.coordinator.state.topic.num.partitions=1\nshare.coordinator.snapshot.update.records.per.snapshot=0\n";
    fs::write(config.join("server.properties"), settings)?;
    scene
        .node
        .mounts
        .push(format!("{}:/mnt/shared/config", config.display()));
    scene.start()?;
    append(scene, "config = \"/mnt/shared/config\"\n")?;
    scene.create_topic("orders", &[])?;
    scene
        .node
        .client(&["share", "--topic", "orders", "--group", "workers"])?;
    // Only the rehearsal reads this. It spares the five minutes after which Kafka would prune.
    let hasty = format!("{settings}share.coordinator.state.topic.prune.interval.ms=1\n");
    fs::write(config.join("server.properties"), hasty)?;
    let backup = scene.back_up()?;
    scene
        .kbo
        .expect(0, &["drill", &backup, "--on", Single::ENGINE])
        .map(drop)
}

fn hook(scene: &mut Scene) -> Result<()> {
    scene.start()?;
    scene.create_topic("orders", &[])?;
    scene.produce("orders", 10)?;
    let group = ["--topic", "orders", "--group", "billing"];
    scene.node.client(&[&["read-group"], &group[..]].concat())?;
    let (before, backup) = (scene.digest()?, scene.back_up()?);
    scene.produce("orders", 5)?;
    scene.node.client(&[&["read-group"], &group[..]].concat())?;
    scene.node.client(&[&["join"], &group[..]].concat())?;
    let restore = ["restore", &backup, "--topic", "orders", "--groups", "--yes"];
    let plain = ["restore", &backup, "--topic", "orders", "--yes"];
    scene.kbo.expect(3, &plain)?.says("the group billing has members")?;

    append(scene, "[hooks]\nbefore = [\"echo stopping the consumers\"]\n")?;
    let mut running = scene.kbo.spawn(&restore)?;
    ensure!(
        running.says("waiting up to")?,
        "the restore has not waited for the consumers"
    );
    scene.node.client(&["release"])?;
    running.end()?.expect(0)?.says("stopping the consumers")?;
    ensure!(
        scene.digest()? == before,
        "records or offsets differ from those of the backup"
    );
    Ok(())
}
