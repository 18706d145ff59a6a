//! System tools that the lab needs. Missing ones are installed if possible.

use std::path::Path;
use std::sync::Mutex;

use anyhow::{Result, bail};

use super::shell::Cmd;

/// A program and the Debian package that contains it.
pub(super) type Need = (&'static str, &'static str);

/// Programs that every lab needs.
pub(super) const COMMON: &[Need] = &[
    ("dockerd", "docker.io"),
    ("docker", "docker.io"),
    ("ip", "iproute2"),
    ("iptables", "iptables"),
    ("nsenter", "util-linux"),
    ("javac", "default-jdk-headless"),
    ("openssl", "openssl"),
];

/// Additional programs for the VMs.
pub(super) const SSH: &[Need] = &[
    ("sshd", "openssh-server"),
    ("ssh-keygen", "openssh-client"),
    ("sudo", "sudo"),
    ("hostname", "hostname"),
    ("fsfreeze", "util-linux"),
    ("chattr", "e2fsprogs"),
    ("mkfs.ext4", "e2fsprogs"),
    ("mkfs.xfs", "xfsprogs"),
    ("pkill", "procps"),
];

/// Programs for the client on librdkafka.
pub(super) const PYTHON: &[Need] = &[("python3", "python3-venv")];

/// Programs to build the image without a registry.
pub(super) const IMAGE: &[Need] = &[("debootstrap", "debootstrap"), ("mvn", "maven")];

/// Makes sure that these programs are installed.
///
/// Installs missing packages on Debian and Ubuntu. On other systems, the error names them.
pub(super) fn ensure(needs: &[Need]) -> Result<()> {
    // apt does not wait for another apt.
    static ONE_APT: Mutex<()> = Mutex::new(());
    let _installing = ONE_APT.lock();
    let missing: Vec<&Need> = needs.iter().filter(|(program, _)| !present(program)).collect();
    if missing.is_empty() {
        return Ok(());
    }
    let programs = missing
        .iter()
        .map(|(program, _)| *program)
        .collect::<Vec<_>>()
        .join(", ");
    let mut packages: Vec<&str> = missing.iter().map(|(_, package)| *package).collect();
    packages.sort_unstable();
    packages.dedup();
    if !present("apt-get") {
        bail!(
            "missing programs: {programs}. Install them (the Debian packages are: {})",
            packages.join(" ")
        );
    }
    crate::say(&format!(
        "lab: installing packages for {programs}: {}",
        packages.join(" ")
    ));
    install(&packages)?;
    if let Some((program, package)) = missing.iter().find(|(program, _)| !present(program)) {
        bail!("{program} is still missing after {package} was installed");
    }
    Ok(())
}

fn install(packages: &[&str]) -> Result<()> {
    // Keep packages from starting their services: the lab needs only the programs, and nothing should listen on this
    // machine.
    let policy = Path::new("/usr/sbin/policy-rc.d");
    let ours = !policy.exists();
    if ours {
        std::fs::write(policy, "#!/bin/sh\nexit 101\n")?;
        Cmd::new("chmod").args(["755", "/usr/sbin/policy-rc.d"]).run()?;
    }
    let apt = |args: &[&str]| {
        Cmd::new("apt-get")
            .env("DEBIAN_FRONTEND", "noninteractive")
            .args(args)
            .run()
    };
    let result = apt(&["-qq", "update"])
        .and_then(|()| apt(&[&["-qq", "install", "--yes", "--no-install-recommends"][..], packages].concat()));
    if ours {
        std::fs::remove_file(policy)?;
    }
    result
}

pub(super) fn present(program: &str) -> bool {
    find(program).is_some()
}

/// Finds a program in PATH or in the directories of system tools.
pub(super) fn find(program: &str) -> Option<std::path::PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let dirs = std::env::split_paths(&path).chain(["/usr/local/sbin", "/usr/sbin", "/sbin"].map(Into::into));
    dirs.map(|dir| dir.join(program)).find(|file| file.is_file())
}
