//! A companion on a VM that costs a case only seconds: a shell, which reads its one file when it starts.

use std::fs;

use anyhow::{Context, Result, ensure};

use super::kbo::Kbo;
use super::{World, nodes};

const NAME: &str = "kbo-lab-app";
const SCRIPT: &str = "trap 'rm /tmp/read; exit' TERM; cp /app/state /tmp/read; sleep infinity & wait";

/// Runs a case with a kbo that knows the companion. Removes the companion afterwards.
pub(super) fn with(world: &mut World, case: fn(&mut World, &Kbo) -> Result<()>) -> Result<()> {
    let host = world.lab.brokers().next().context("there is no broker")?.clone();
    let config = world.kbo.scratch().join("with-companion.toml");
    let text = format!(
        "{}\n[[companion]]\nname = \"app\"\ncontainer = {NAME:?}\nhost = {:?}\ndata = \"/data/app\"\n\
         ready_command = \"test -e /tmp/read\"\n",
        fs::read_to_string(world.lab.config_path())?,
        host.ip
    );
    fs::write(&config, text)?;
    write(world, "first")?;
    let image = nodes::docker(&world.lab, &host.name, &["inspect", "--format={{.Image}}", &host.name])?;
    let run = format!("run -d --name={NAME} --network=none --volume=/data/app:/app --entrypoint=sh {image} -c");
    nodes::docker(
        &world.lab,
        &host.name,
        &run.split_whitespace().chain([SCRIPT]).collect::<Vec<_>>(),
    )?;
    let kbo = world.kbo.configured(config);
    let result = case(world, &kbo);
    result.and(shell(
        world,
        &format!("docker rm --force {NAME} && rm -r /data/app && test ! -e /data/.kbo"),
    ))
}

/// Overwrites the file in place, which would also change a link to it.
pub(super) fn write(world: &World, state: &str) -> Result<()> {
    shell(world, &format!("mkdir -p /data/app && echo {state} >/data/app/state"))
}

/// Fails unless the companion runs, and has read `state` at its last start.
pub(super) fn has_read(world: &World, state: &str) -> Result<()> {
    shell(world, &format!("docker exec {NAME} grep -x {state} /tmp/read"))
}

fn shell(world: &World, script: &str) -> Result<()> {
    let ran = world.lab.exec(&world.broker(1), &["sh", "-c", script])?;
    ensure!(ran.status.success(), "`{script}` has failed: {}", ran.stderr);
    Ok(())
}
