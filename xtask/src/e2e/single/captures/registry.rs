//! The image of a branch comes from a registry that wants a password.

use std::fs;
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::Result;

use super::{Checkout, Scene};
use crate::e2e::nodes::wait_until;
use crate::lab::{self, Single};

pub(super) fn private(scene: &mut Scene) -> Result<()> {
    lab::install(&[("docker-registry", "docker-registry"), ("htpasswd", "apache2-utils")])?;
    let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?.to_string();
    let here = Checkout::new(scene, address.clone(), 1)?;
    here.sh("htpasswd -Bbc users alice lab-password")?;
    let settings = format!(
        "version: 0.1\nstorage: {{filesystem: {{rootdirectory: blobs}}}}\nhttp: {{addr: '{address}'}}\n\
         auth: {{htpasswd: {{realm: lab, path: users}}}}"
    );
    fs::write(here.folder.join("registry.yml"), settings)?;
    let mut registry = Command::new("docker-registry");
    registry.args(["serve", "registry.yml"]).current_dir(&here.folder);
    let mut registry = registry.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    let proven = pulled(scene, &here);
    registry.kill()?;
    registry.wait()?;
    proven
}

fn pulled(scene: &Scene, here: &Checkout) -> Result<()> {
    wait_until("the registry listens", Duration::from_secs(30), || {
        Ok(TcpStream::connect(&here.source).is_ok())
    })?;
    let (image, usual) = (
        format!("{}/kafka:{}", here.source, Single::version()),
        &scene.node.image,
    );
    let docker = format!("docker --host {} --config login", Single::ENGINE);
    here.sh(&format!(
        "echo lab-password | {docker} login --username alice --password-stdin $SOURCE
        {docker} tag {usual} {image}; {docker} push {image}; {docker} rmi {image}"
    ))?;
    let branch = ["branch", "--empty", "--image", &image, "--", "true"];
    here.kbo.expect(1, &branch)?.says("auth")?;
    fs::rename(here.folder.join("login"), scene.dir.join("home/.docker"))?;
    here.kbo.expect(0, &branch).map(drop)
}
