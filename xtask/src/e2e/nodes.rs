//! Observes the nodes from outside: the state of their containers, and anything that kbo left.

use std::collections::BTreeMap;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use crate::lab::{Kind, Lab};

/// Prefix of the folders in which kbo stages keystores.
const STAGED: &str = ".kbo-staged";

/// State of a container, as reported by its engine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Container {
    /// For example `running` or `exited`.
    pub(crate) status: String,
    /// Time of the last start.
    pub(crate) started: String,
}

impl Container {
    /// Whether the container is running.
    pub(crate) fn runs(&self) -> bool {
        self.status == "running"
    }
}

/// The containers of all nodes, by node name.
pub(crate) type Containers = BTreeMap<String, Container>;

/// Queries the state of all containers.
pub(crate) fn containers(lab: &Lab) -> Result<Containers> {
    let mut found = Containers::new();
    for node in lab.nodes() {
        let format = "{{.State.Status}} {{.State.StartedAt}}";
        let told = docker(lab, &node.name, &["inspect", "--format", format, &node.name])?;
        let (status, started) = told
            .trim()
            .split_once(' ')
            .with_context(|| format!("unexpected answer of the engine for {}: {told}", node.name))?;
        let container = Container {
            status: status.to_owned(),
            started: started.to_owned(),
        };
        found.insert(node.name.clone(), container);
    }
    Ok(found)
}

/// Runs a docker command on the engine of a node. Returns its output.
pub(crate) fn docker(lab: &Lab, node: &str, args: &[&str]) -> Result<String> {
    let (status, stdout, stderr) = match lab.kind() {
        Kind::Ssh => {
            let output = lab.exec(node, &[&["docker"], args].concat())?;
            (output.status, output.stdout, output.stderr)
        }
        Kind::Docker => {
            let output = Command::new("docker")
                .args(["--host", "unix:///var/run/docker.sock"])
                .args(args)
                .output()
                .context("cannot run docker")?;
            let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
            (output.status, text(&output.stdout), text(&output.stderr))
        }
    };
    if !status.success() {
        bail!("docker {} ({node}): {}", args.join(" "), stderr.trim());
    }
    Ok(stdout)
}

/// Fails if a container was started or stopped since `before`.
pub(crate) fn untouched(lab: &Lab, before: &Containers) -> Result<()> {
    let now = containers(lab)?;
    for (node, was) in before {
        match now.get(node) {
            Some(is) if is == was => {}
            other => bail!("the container of {node} has changed: before {was:?}, now {other:?}"),
        }
    }
    Ok(())
}

/// Fails unless the same containers are running as before. Those that were stopped must not have been started in
/// between.
pub(crate) fn as_found(lab: &Lab, before: &Containers) -> Result<()> {
    let now = containers(lab)?;
    for (node, was) in before {
        let is = now.get(node).with_context(|| format!("{node} is gone"))?;
        if was.runs() != is.runs() || (!was.runs() && was.started != is.started) {
            bail!("{node} is not as it was found: before {was:?}, now {is:?}");
        }
    }
    Ok(())
}

/// Returns the number of containers that are not running.
pub(crate) fn stopped(lab: &Lab) -> Result<usize> {
    Ok(containers(lab)?.values().filter(|container| !container.runs()).count())
}

/// Waits until `holds` returns true, for at most `limit`.
pub(crate) fn wait_until(what: &str, limit: Duration, mut holds: impl FnMut() -> Result<bool>) -> Result<()> {
    let begun = Instant::now();
    while !holds()? {
        if begun.elapsed() > limit {
            bail!("gave up after waiting {} s until {what}", limit.as_secs());
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    Ok(())
}

/// Lists everything that kbo left on the nodes: work folders, staged keystores, agents and helper containers.
pub(crate) fn leftovers(lab: &Lab) -> Result<Vec<String>> {
    let mut found = vec![];
    for node in lab.nodes() {
        for dir in [lab.data_path(&node.name)?, lab.config_dir(&node.name)?] {
            let work = dir.parent().context("a node's directory has no parent")?.join(".kbo");
            // If a run still has to be undone from its journal, a note of what the node's agent did on its own
            // remains.
            let entries: Vec<_> = std::fs::read_dir(&work).into_iter().flatten().flatten().collect();
            let is_note = |entry: &std::fs::DirEntry| entry.path().extension().is_some_and(|state| state == "undone");
            if work.exists() && (entries.is_empty() || !entries.iter().all(is_note)) {
                found.push(work.display().to_string());
            }
        }
        if lab.kind() == Kind::Ssh {
            let certificates = std::fs::read_dir(lab.certificates_dir(&node.name)?)?;
            for entry in certificates.flatten() {
                if entry.file_name().to_string_lossy().starts_with(STAGED) {
                    found.push(entry.path().display().to_string());
                }
            }
            found.extend(
                agents(lab, &node.name)?
                    .iter()
                    .map(|agent| format!("{}: process {agent}", node.name)),
            );
        }
    }
    if lab.kind() == Kind::Docker {
        found.extend(helpers(lab)?.iter().map(|name| format!("container {name}")));
    }
    found.dedup();
    Ok(found)
}

/// Returns the names of the helper containers of the cluster, and of those that cases start beside it. The engine may have others.
fn helpers(lab: &Lab) -> Result<Vec<String>> {
    let names = docker(lab, "", &["ps", "--all", "--format", "{{.Names}}"])?;
    let is_ours = |name: &&str| name.starts_with("kbo-helper-kbo-") && !name.starts_with("kbo-helper-kbo-single-");
    Ok(names.lines().filter(is_ours).map(str::to_owned).collect())
}

/// Sends a signal to every agent in a VM.
pub(crate) fn signal_agents(lab: &Lab, node: &str, signal: &str) -> Result<()> {
    let agents = agents(lab, node)?;
    if agents.is_empty() {
        bail!("no agent is running on {node}");
    }
    for agent in agents {
        let pid = agent.split(' ').next().unwrap_or_default();
        // The agent may have ended in the meantime.
        lab.exec(node, &["kill", signal, pid])?;
    }
    Ok(())
}

/// Returns pid and command line of every agent in a VM.
fn agents(lab: &Lab, node: &str) -> Result<Vec<String>> {
    let script = "for f in /proc/[0-9]*/cmdline; do \
                  line=$(tr '\\0' ' ' < $f 2>/dev/null) || continue; \
                  case \"$line\" in *kbo*' agent '*) f=${f#/proc/}; echo \"${f%/cmdline} $line\";; esac; done";
    let output = lab.exec(node, &["sh", "-c", script])?;
    Ok(output
        .stdout
        .lines()
        .filter(|line| !line.contains("/proc/[0-9]"))
        .map(str::to_owned)
        .collect())
}

/// Removes all files, agents and helper containers of kbo by force, so that the next case starts with clean nodes.
pub(crate) fn clear_away(lab: &Lab) -> Result<()> {
    for node in lab.nodes() {
        if lab.kind() == Kind::Ssh {
            for entry in std::fs::read_dir(lab.certificates_dir(&node.name)?)?.flatten() {
                if entry.file_name().to_string_lossy().starts_with(STAGED) {
                    std::fs::remove_dir_all(entry.path())?;
                }
            }
            for agent in agents(lab, &node.name)? {
                let pid = agent.split(' ').next().unwrap_or_default();
                lab.exec(&node.name, &["kill", "-9", pid])?;
            }
        }
    }
    if lab.kind() == Kind::Docker {
        // The engine removes a helper once its agent has ended. `docker rm` fails while it does.
        wait_until("all helpers are gone", Duration::from_secs(30), || {
            let helpers = helpers(lab)?;
            for helper in &helpers {
                let _ = docker(lab, "", &["rm", "--force", helper]);
            }
            Ok(helpers.is_empty())
        })?;
    }
    for node in lab.nodes() {
        for dir in [lab.data_path(&node.name)?, lab.config_dir(&node.name)?] {
            let work = dir.with_file_name(".kbo");
            if work.exists() {
                std::fs::remove_dir_all(&work).with_context(|| format!("cannot remove {}", work.display()))?;
            }
        }
    }
    Ok(())
}

/// Checks that the manifest has node id, Kafka version and clean stop of every node.
pub(crate) fn recorded(world: &super::World, id: &str) -> Result<()> {
    let manifest = world.manifest(id)?;
    let records = manifest["nodes"].as_array().context("the manifest has no nodes")?;
    for node in world.lab.nodes() {
        let record = records
            .iter()
            .find(|record| record["name"] == node.name.as_str())
            .with_context(|| format!("the manifest has no node {}", node.name))?;
        is_recorded(record, world.lab.kafka_version())?;
    }
    Ok(())
}

/// The same for one node of a manifest.
fn is_recorded(record: &serde_json::Value, version: &str) -> Result<()> {
    if record["kafka_version"] != version || record["clean_stop"]["clean"] != true || record["node_id"].is_null() {
        bail!(
            "wrong record in the manifest for {}, which runs Kafka {version}: version {}, clean stop {}, node id {}",
            record["name"],
            record["kafka_version"],
            record["clean_stop"],
            record["node_id"],
        );
    }
    Ok(())
}
