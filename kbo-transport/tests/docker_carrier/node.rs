//! A container with a volume that replaces a node. Its image contains this machine's own shell.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use kbo_transport::carriers::docker::{DockerCarrier, DockerSettings, HELPER_LABEL, NODE_LABEL};
use tempfile::TempDir;

pub(crate) const IMAGE: &str = "kbo-test/shell:1";

/// The programs in the image, which also contains their libraries.
const TOOLS: [&str; 10] = ["sh", "cat", "head", "tr", "sleep", "id", "ln", "rm", "wc", "mkdir"];

/// The stand-in for the agent.
const STAND_IN: &str = r#"#!/bin/sh
case "$1" in
echo) exec cat ;;
zeros) exec head -c 2147483648 /dev/zero ;;
mounts) exec cat /proc/self/mountinfo ;;
count) exec wc -c ;;
busy) cat /dev/zero & cat > /dev/null; kill $! ;;
flood) head -c 20000000 /dev/zero | tr '\0' e >&2; echo done ;;
fail) echo "this cannot be done" >&2; exit 3 ;;
look)
    echo "uid $(id -u)"
    echo "content $(cat /kbo/m0/_data/file)"
    mkdir /kbo/m0/.kbo && ln /kbo/m0/_data/file /kbo/m0/.kbo/file && echo linked
    rm -r /kbo/m0/.kbo
    [ -S /kbo/engine.sock ] && echo engine ;;
outlive)
    # What a switch does that thaws a container: it leaves the cgroups of its agent, and is still there when that has gone.
    (
        for dir in /kbo/cgroup /kbo/cgroup/*; do
            [ -e "$dir/cgroup.procs" ] && echo 0 > "$dir/cgroup.procs"
        done
        echo armed > /kbo/m0/_data/armed
        sleep 2
        echo done > /kbo/m0/_data/outlived
    ) > /dev/null 2>&1 &
    while [ ! -e /kbo/m0/_data/armed ]; do sleep 0.1; done ;;
*) exit 9 ;;
esac
"#;

/// A running container. It is removed at the end together with all of its helpers.
pub(crate) struct Node {
    pub(crate) name: String,
    pub(crate) dir: TempDir,
}

impl Node {
    /// Starts a container. If something is missing, prints what it is, and fails in CI.
    pub(crate) fn start() -> Option<Self> {
        kbo_testing::needs::lab().then_some(())?;
        Self::said(Self::try_start())
    }

    /// What was started, or what is missing, said so that it is seen.
    pub(crate) fn said(started: Result<Self, String>) -> Option<Self> {
        match started {
            Ok(node) => Some(node),
            Err(missing) => {
                kbo_testing::needs::left_out(&format!("no container engine for this test: {missing}"));
                None
            }
        }
    }

    /// Its name and its folder, and an engine that has the image; no container yet.
    pub(crate) fn prepared() -> Result<Self, String> {
        run(&["version"])?;
        make_image()?;
        let dir = tempfile::tempdir().map_err(|error| error.to_string())?;
        fs::write(dir.path().join("stand-in"), STAND_IN).map_err(|error| error.to_string())?;
        let unique = dir
            .path()
            .file_name()
            .and_then(|name| name.to_str())
            .unwrap_or_default();
        Ok(Self {
            name: format!("kbo-test-{}", unique.trim_start_matches('.')),
            dir,
        })
    }

    /// Starts its container.
    pub(crate) fn run(&self, options: &[&str], command: &[&str]) -> Result<(), String> {
        let begin = ["run", "-d", "--name", &self.name, "--network", "none"];
        run(&[&begin[..], options, &[IMAGE], command].concat()).map(drop)
    }

    fn try_start() -> Result<Self, String> {
        let node = Self::prepared()?;
        let volume = format!("{}:/data", node.name);
        node.run(&["--user", "1000", "-v", &volume], &["/bin/sleep", "1000"])?;
        run(&[
            "exec",
            "--user",
            "0",
            &node.name,
            "/bin/sh",
            "-c",
            "printf kafka > /data/file",
        ])?;
        Ok(node)
    }

    pub(crate) fn settings(&self, role: &[&str]) -> DockerSettings {
        let mut settings = DockerSettings::new(engine(), &self.name, vec!["/data".into()]);
        settings.agent_binary = self.dir.path().join("stand-in");
        settings.agent_args = role.iter().map(|word| (*word).to_owned()).collect();
        settings
    }

    pub(crate) fn carrier(&self, role: &[&str]) -> DockerCarrier {
        DockerCarrier::new(self.settings(role))
    }

    /// Names of its helpers, whether running or not.
    pub(crate) fn helpers(&self) -> Vec<String> {
        let (flag, node) = (
            format!("label={HELPER_LABEL}=1"),
            format!("label={NODE_LABEL}={}", self.name),
        );
        let names = docker(&[
            "ps",
            "-a",
            "--filter",
            &flag,
            "--filter",
            &node,
            "--format",
            "{{.Names}}",
        ]);
        names.lines().map(str::to_owned).collect()
    }

    pub(crate) async fn no_helper_within(&self, limit: Duration) -> bool {
        let end = Instant::now() + limit;
        while !self.helpers().is_empty() {
            if Instant::now() > end {
                return false;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        true
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        for helper in self.helpers() {
            docker(&["rm", "-f", "-v", &helper]);
        }
        docker(&["rm", "-f", "-v", &self.name]);
        docker(&["volume", "rm", "-f", &self.name]);
    }
}

/// Address of the engine under test.
pub(crate) fn engine() -> String {
    std::env::var("DOCKER_HOST").unwrap_or_else(|_| "unix:///var/run/docker.sock".into())
}

fn run(arguments: &[&str]) -> Result<String, String> {
    let out = Command::new("docker").args(arguments).stdin(Stdio::null()).output();
    let out = out.map_err(|error| format!("docker: {error}"))?;
    if !out.status.success() {
        return Err(format!(
            "docker {}: {}",
            arguments.join(" "),
            String::from_utf8_lossy(&out.stderr).trim()
        ));
    }
    Ok(String::from_utf8_lossy(&out.stdout).trim().to_owned())
}

/// Output of a docker command; empty if the command fails.
pub(crate) fn docker(arguments: &[&str]) -> String {
    run(arguments).unwrap_or_default()
}

/// Runs a docker command that must succeed.
pub(crate) fn succeeds(arguments: &[&str]) {
    run(arguments).unwrap();
}

/// Imports the programs and their libraries as an image, unless it already exists.
fn make_image() -> Result<(), String> {
    static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
    let _one = ONE_AT_A_TIME.lock().map_err(|error| error.to_string())?;
    if run(&["image", "inspect", IMAGE]).is_ok() {
        return Ok(());
    }
    let root = tempfile::tempdir().map_err(|error| error.to_string())?;
    let mut files = BTreeSet::new();
    for tool in TOOLS {
        let path = shell(&format!("command -v {tool}"))?;
        let target = root.path().join("bin").join(tool);
        fs::create_dir_all(root.path().join("bin")).map_err(|error| error.to_string())?;
        fs::copy(&path, &target).map_err(|error| format!("{path}: {error}"))?;
        fs::set_permissions(&target, fs::Permissions::from_mode(0o755)).map_err(|error| error.to_string())?;
        let libraries = shell(&format!("ldd {path} || true"))?;
        files.extend(
            libraries
                .split_whitespace()
                .filter(|word| word.starts_with('/'))
                .map(str::to_owned),
        );
    }
    for file in files {
        let target = root.path().join(file.trim_start_matches('/'));
        fs::create_dir_all(target.parent().unwrap_or(Path::new("/"))).map_err(|error| error.to_string())?;
        fs::copy(&file, &target).map_err(|error| format!("{file}: {error}"))?;
    }
    shell(&format!(
        "tar -C '{}' -c . | docker import - {IMAGE}",
        root.path().display()
    ))
    .map(drop)
}

fn shell(script: &str) -> Result<String, String> {
    let out = Command::new("sh")
        .args(["-c", script])
        .stdin(Stdio::null())
        .output()
        .map_err(|error| error.to_string())?;
    if !out.status.success() {
        return Err(format!("{script}: {}", String::from_utf8_lossy(&out.stderr).trim()));
    }
    Ok(String::from_utf8_lossy(&out.stdout).trim().to_owned())
}
