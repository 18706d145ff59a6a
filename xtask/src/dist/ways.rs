//! Backs up and restores a real node with kbo as each way of installing leaves it.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::{For, Made, emptied, output};
use crate::lab::{self, Image, Single};
use crate::{say, test};

const BACKUP: &[&str] = &["backup", "--instant"];
const RESTORE: &[&str] = &["restore", "latest", "--yes"];

/// Apache's usual Compose project, with the guide's service for kbo. Dropping it removes its containers.
struct Project<'a> {
    node: &'a Single,
    folder: &'a Path,
}

/// Needs an engine. The tests try the archive and the image; the other ways take another build.
pub(super) fn work(made: &Made, purpose: For) -> Result<()> {
    let node = &Single::new(&Image::APACHE.provide(&Single::version())?)?;
    let folder = &emptied(node.dir()?)?;
    node.docker(&["load", "--input", &made.image.to_string_lossy()])?;
    let project = Project { node, folder };
    project.up(purpose.image())?;
    let run = |program: &str, args: &[&str]| {
        let mut command = Command::new(folder.join(program));
        command
            .env("KBO_CONFIG", "bare.toml")
            .env("PATH", folder.join("cargo/bin"));
        output(command.args(args).current_dir(folder))
    };

    output(
        Command::new("tar")
            .args(["--strip-components=1", "-xf"])
            .arg(&made.archive)
            .current_dir(folder),
    )?;
    project.restores("the archive", |args| run("bin/kbo", args))?;
    project.restores("the image", |args| {
        lab::compose(folder, &[&["run", "--rm", "-T", "kbo"], args].concat())
    })?;
    if purpose == For::HandingOut {
        output(Command::new("dpkg-deb").arg("-x").arg(&made.deb).arg(folder))?;
        project.restores("the package", |args| run("usr/bin/kbo", args))?;
        cargo_install(folder, &["kbo-cli"])?;
        project.restores("cargo install --git", |args| run("cargo/bin/kbo", args))?;
        cargo_install(folder, &["kbo", "--examples"])?;
        project.restores("a program that embeds kbo", |args| {
            run(&format!("cargo/bin/{}", args[0]), &["bare.toml"])
        })?;
    }
    drop(project);
    Ok(fs::remove_dir_all(folder)?)
}

/// Installs from the last commit, without anything of `.cargo/config.toml`.
fn cargo_install(folder: &Path, what: &[&str]) -> Result<String> {
    say(&format!("dist: cargo install --git of {}", what[0]));
    let url = format!("file://{}", lab::workspace()?.display());
    let mut cargo = test::cargo_command()?;
    cargo.args(["install", "--locked", "--git", &url]).args(what);
    cargo.arg("--root").arg(folder.join("cargo"));
    cargo.arg("--target-dir").arg(crate::target_dir()?.join("installed"));
    // Cargo does not run as root.
    fs::set_permissions(folder, std::os::unix::fs::PermissionsExt::from_mode(0o1777))?;
    output(cargo.current_dir("/"))
}

impl Project<'_> {
    fn up(&self, kbo: &str) -> Result<()> {
        let (Single { name, image, port, .. }, folder) = (self.node, self.folder);
        fs::copy(
            lab::workspace()?.join("xtask/lab/compose/apache.yml"),
            folder.join("compose.yml"),
        )?;
        let guide = fs::read_to_string(lab::workspace()?.join("docs/clusters.md"))?;
        let mut blocks = guide.split("```").filter_map(|block| block.strip_prefix("yaml"));
        let service = blocks.find(|block| block.contains("image: kbo\n"));
        let service = service.context("the manual shows no service with kbo's image")?;
        let kafka = format!(
            "services: {{kafka: {{container_name: {name}, volumes: ['data:{0}'], environment: {{KAFKA_LOG_DIRS: {0}}}}}}}\n\
             volumes: {{data: {{}}}}",
            Single::DATA
        );
        // Java needs a C library, so the agent gets an image of its own that has none: that of kbo.
        let config = format!(
            "[cluster]\nname = 'dist'\n[storage]\ncold = {:?}\n[docker]\nhost = {:?}\nhelper_image = {kbo:?}\n\
             [[node]]\nname = {name:?}\nrole = 'combined'\ntransport = 'docker'\ndata = {:?}\n",
            emptied(folder.join("cold"))?,
            Single::ENGINE,
            Single::DATA
        );
        for (file, text) in [
            ("kbo.yml", service.replace("image: kbo", &format!("image: {kbo}"))),
            ("kafka.yml", kafka),
            (
                ".env",
                format!("IMAGE={image}\nPORT={port}\nCOMPOSE_FILE=compose.yml:kafka.yml:kbo.yml"),
            ),
            ("bare.toml", config),
        ] {
            fs::write(folder.join(file), text)?;
        }
        lab::compose(folder, &["up", "-d"])?;
        self.node.wait_for(name)
    }

    /// Fails unless a restore takes back what was written after the backup.
    fn restores(&self, way: &str, kbo: impl Fn(&[&str]) -> Result<String>) -> Result<()> {
        let kcat = |args: &[&str]| {
            let mut kcat = Command::new("timeout");
            kcat.args(["90", "kcat", "-qm30", "-torders", "-Xbroker.address.family=v4"]);
            output(
                kcat.arg(format!("-blocalhost:{}", self.node.port))
                    .args(args)
                    .current_dir(self.folder),
            )
        };
        let records = || kcat(&["-Ce", "-f%o %T %s\n"]);
        let produce = || kcat(&["-Pl", "compose.yml"]).and_then(|_| records());
        let before = produce()?;
        kbo(BACKUP)?;
        ensure!(produce()? != before, "there is nothing to restore");
        kbo(RESTORE)?;
        ensure!(records()? == before, "{way} has restored other records");
        say(&format!("dist: {way} backs up and restores"));
        Ok(())
    }
}

impl Drop for Project<'_> {
    fn drop(&mut self) {
        let _ = lab::compose(self.folder, &["down", "--volumes", "--timeout=0"]);
    }
}
