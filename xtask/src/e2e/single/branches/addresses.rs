//! The client of a removed branch never reaches another one.

use std::fs;
use std::net::TcpStream;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use super::{INSTANT, Project, READ, SOON, Scene};
use crate::e2e::kbo::Kbo;
use crate::e2e::nodes::wait_until;
use crate::lab::{Image, hosts_of_branches};

/// The ports that an engine forwards at first.
const FORWARDED: usize = 32;
/// With another boot id, kbo takes the engine for one in a virtual machine.
const OTHER_KERNEL: &str = r#"mount --bind "$0" /proc/sys/kernel/random/boot_id && exec "$@""#;

/// A project of which only a backup is left, and its records.
fn seeded(scene: &Scene) -> Result<(Project<'_>, String)> {
    let project = Project::filled(scene, Image::APACHE, &[])?;
    let records = project.backs_up(INSTANT)?;
    project.compose(&["down", "--volumes", "--timeout=0"])?;
    Ok((project, records))
}

/// Runs a script on a branch. Returns the branch's address, and what the script has printed.
fn visit(kbo: &Kbo, script: &str) -> Result<(String, String)> {
    let script = format!("echo $KAFKA_BOOTSTRAP_SERVERS; {script}");
    let ran = kbo.expect(0, &["branch", "--", "sh", "-c", &script])?;
    let (address, rest) = ran.stdout.split_once('\n').context("there is no address")?;
    Ok((address.to_owned(), rest.to_owned()))
}

/// Among so many ports of the kernel's choice, two are nearly always the same.
pub(super) fn of_this_machine(scene: &mut Scene) -> Result<()> {
    let ((project, _), mut seen) = (seeded(scene)?, vec![]);
    for number in 1..=240 {
        let (address, _) = visit(&project.kbo, "")?;
        ensure!(!seen.contains(&address), "branch {number} has got {address} again");
        seen.push(address);
        if number % 120 == 0 {
            project.kbo.expect(0, &["branches", "remove", "--all"])?;
        }
    }
    Ok(())
}

pub(super) fn forwarded(scene: &mut Scene) -> Result<()> {
    let ((project, records), boot) = (seeded(scene)?, scene.dir.join("boot_id"));
    fs::write(&boot, "another\n")?;
    let prefix = ["unshare", "--mount", "sh", "-c", OTHER_KERNEL, &boot.to_string_lossy()].map(Into::into);
    until_a_port_returns(&project.kbo.behind(prefix.into()), &records)?;

    let host = hosts_of_branches(&scene.node.name)?.concat();
    let id = scene.node.docker(&["inspect", "--format={{.Id}}", &host])?;
    let filter = format!("--filter=label=kbo.forwards={}", id.trim());
    let are_gone = || {
        Ok(scene
            .node
            .docker(&["ps", "--all", "--quiet", &filter])?
            .trim()
            .is_empty())
    };
    ensure!(!are_gone()?, "no container has forwarded further ports");
    scene.node.docker(&["kill", &host])?;
    wait_until("the forwarders have ended with their host", SOON, are_gone)
}

/// The clients of the first branches go on connecting, and those of the others end.
fn until_a_port_returns(kbo: &Kbo, records: &str) -> Result<()> {
    let ((stale, told), mut seen) = (channel::<String>(), vec![]);
    std::thread::spawn(move || {
        let mut addresses = vec![];
        loop {
            match told.recv_timeout(Duration::from_secs(10)) {
                Ok(address) => addresses.push(address),
                Err(RecvTimeoutError::Timeout) => addresses.iter().for_each(|one| drop(TcpStream::connect(one))),
                Err(RecvTimeoutError::Disconnected) => return,
            }
            // A slow machine takes longer for the first branches than a port has to be quiet.
            if addresses.len() < FORWARDED {
                addresses.iter().for_each(|one| drop(TcpStream::connect(one)));
            }
        }
    });
    for number in 0..400 {
        let (address, read) = visit(kbo, &format!("{READ} -X fetch.wait.max.ms=0"))?;
        ensure!(read.trim() == records.trim(), "{address} serves {read}");
        if let Some(earlier) = seen.iter().position(|other| *other == address) {
            ensure!(
                earlier >= FORWARDED,
                "branch {number} has the port of branch {earlier}, whose client still connects"
            );
            // Up to four spares start at once, and any may be ready first.
            ensure!(
                (number + 4) % FORWARDED <= 4,
                "branch {number} has a used port, although there are new ones"
            );
            return Ok(());
        }
        if number < FORWARDED {
            stale.send(address.clone())?;
        }
        seen.push(address);
    }
    bail!("no port was used again")
}
