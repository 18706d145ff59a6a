//! Kafka as a new user has it: a Compose project or a `docker run`, no kbo.toml, and kcat as the client.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::Scene;
use crate::e2e::kbo::Kbo;
use crate::lab::{self, Image, Single};

pub(super) const RESTORE: &[&str] = &["restore", "latest", "--yes"];
pub(super) const INSTANT: &[&str] = &["backup", "--instant"];

/// Takes its name and port from the scene's node. Dropping it removes its containers and volumes.
pub(super) struct Project<'a> {
    pub(super) node: &'a Single,
    pub(super) folder: PathBuf,
    /// Runs in the folder.
    pub(super) kbo: Kbo,
    /// Name of Kafka's container.
    pub(super) container: String,
    /// Kafka's port for clients, in its own network.
    pub(super) port: u16,
    /// More arguments for kcat.
    pub(super) client: Vec<String>,
}

impl<'a> Project<'a> {
    /// An empty folder, for a container with the image's defaults.
    pub(super) fn empty(scene: &'a Scene) -> Result<Self> {
        let folder = scene.dir.join(&scene.node.name);
        fs::create_dir_all(&folder)?;
        Ok(Self {
            node: &scene.node,
            kbo: scene.kbo.unconfigured(&folder, &scene.dir.join("home"))?,
            folder,
            container: scene.node.name.clone(),
            port: 9092,
            client: vec![],
        })
    }

    /// The usual project of an image, with further Compose files. It does not run yet.
    pub(super) fn new(scene: &'a Scene, image: Image, version: &str, changes: &[&str]) -> Result<Self> {
        let mut project = Self::empty(scene)?;
        project.port = scene.node.port;
        let usual = lab::workspace()?.join(format!("xtask/lab/compose/{}.yml", image.maker));
        fs::copy(usual, project.folder.join("compose.yml"))?;
        let (tag, port) = (image.provide(version)?, project.port);
        let variables = format!("IMAGE={tag}\nPORT={port}\nCOMPOSE_FILE=compose.yml");
        fs::write(project.folder.join(".env"), variables)?;
        changes.iter().try_for_each(|change| project.change(change))?;
        Ok(project)
    }

    /// The same with the lab's version of Kafka, running and with records.
    pub(super) fn filled(scene: &'a Scene, image: Image, changes: &[&str]) -> Result<Self> {
        let mut project = Self::new(scene, image, &Single::version(), changes)?;
        project.up()?;
        project.produce("orders").map(|_| project)
    }

    /// Adds a Compose file, which wins over the earlier ones.
    pub(super) fn change(&self, text: &str) -> Result<()> {
        let variables = fs::read_to_string(self.folder.join(".env"))?;
        let name = format!("change-{}.yml", variables.matches(".yml").count());
        fs::write(self.folder.join(&name), text)?;
        Ok(fs::write(self.folder.join(".env"), format!("{variables}:{name}"))?)
    }

    pub(super) fn compose(&self, args: &[&str]) -> Result<String> {
        lab::compose(&self.folder, args)
    }

    /// Starts the project, and waits for its Kafka.
    pub(super) fn up(&mut self) -> Result<()> {
        self.compose(&["up", "-d"])?;
        let project = format!("--filter=label=com.docker.compose.project={}", self.node.name);
        let service = "--filter=label=com.docker.compose.service=kafka";
        let name = self
            .node
            .docker(&["ps", "--all", "--format={{.Names}}", &project, service])?;
        name.trim().clone_into(&mut self.container);
        self.node.wait_for(&self.container)
    }

    /// Has kbo write a kbo.toml into the folder.
    pub(super) fn init(&self) -> Result<crate::e2e::kbo::Ran> {
        self.kbo.expect(
            0,
            &[
                "init",
                "--compose",
                &self.node.name,
                "--cold",
                &self.folder.join("cold").to_string_lossy(),
            ],
        )
    }

    /// A field of the container's state.
    pub(super) fn state(&self, field: &str) -> Result<String> {
        let format = format!("--format={{{{.State.{field}}}}}");
        Ok(self
            .node
            .docker(&["inspect", &format, &self.container])?
            .trim()
            .to_owned())
    }

    /// Runs a program in the folder, and returns its standard output.
    pub(super) fn run(&self, command: &mut Command) -> Result<String> {
        let ran = command.current_dir(&self.folder).output();
        let ran = ran.with_context(|| format!("cannot run {command:?}"))?;
        let said = String::from_utf8_lossy(&ran.stderr);
        ensure!(ran.status.success(), "{command:?} has failed: {said}");
        Ok(String::from_utf8(ran.stdout)?)
    }

    /// Runs kcat in Kafka's network, where it needs no published port.
    pub(super) fn kcat(&self, args: &[&str]) -> Result<String> {
        let (pid, broker) = (self.state("Pid")?, format!("localhost:{}", self.port));
        let mut kcat = Command::new("timeout");
        kcat.args([
            "90", "nsenter", "--net", "--target", &pid, "kcat", "-q", "-m", "30", "-b", &broker,
        ]);
        self.run(kcat.args(&self.client).args(args))
    }

    /// Adds twenty records to a topic, and returns all that it has then.
    pub(super) fn produce(&self, topic: &str) -> Result<String> {
        let lines: String = (0..20).map(|number| format!("key-{number}:value-{number}\n")).collect();
        fs::write(self.folder.join("../records"), lines)?;
        self.kcat(&["-P", "-t", topic, "-K:", "-H", "by=kcat", "-l", "../records"])?;
        self.records(topic)
    }

    /// Offset, timestamp, key, value and headers of every record. Fails if there is none.
    pub(super) fn records(&self, topic: &str) -> Result<String> {
        let records = self.kcat(&["-C", "-e", "-t", topic, "-f", "%o %T %k %s %h\n"])?;
        ensure!(!records.is_empty(), "{topic} is empty");
        Ok(records)
    }

    /// Fails unless `orders` has exactly these records.
    pub(super) fn has(&self, expected: &str) -> Result<()> {
        let found = self.records("orders")?;
        let [is, was] = [&found, expected].map(|records| records.lines().count());
        ensure!(
            found == expected,
            "the {is} records of orders are not the expected {was}"
        );
        Ok(())
    }

    /// Takes a backup, and returns the records of `orders`, which it must not change.
    pub(super) fn backs_up(&self, args: &[&str]) -> Result<String> {
        let records = self.records("orders")?;
        self.kbo.expect(0, args)?;
        self.has(&records).map(|()| records)
    }

    /// Writes more records, and fails unless a restore then leaves exactly these.
    pub(super) fn restores(&self, args: &[&str], records: &str) -> Result<()> {
        ensure!(self.produce("orders")? != records, "there is nothing to restore");
        let restored = self.kbo.expect(0, args)?;
        ensure!(!restored.tells("unproven"), "the restore is not proven");
        self.has(records)
    }
}

impl Drop for Project<'_> {
    fn drop(&mut self) {
        if self.folder.join("compose.yml").exists() {
            let _ = self.compose(&["down", "--volumes", "--timeout=0"]);
        }
    }
}
