//! A cluster and its central machine are lost, and come back from a bucket alone, by docs/runbooks/lost-centre.md.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, bail};

use super::kbo::Kbo;
use super::world::text;
use super::{Case, World, data, nodes};
use crate::lab;
use crate::s3::{BUCKET, Running};

pub(super) const CASES: &[Case] =
    &[Case::new("a_cluster_and_its_central_machine_come_back_from_a_bucket_alone", lost).long()];

/// Commands of the runbook that need a person, or change this machine.
const NOT_HERE: [&str; 2] = ["kbo ssh-setup", "kbo schedule"];

fn lost(world: &mut World) -> Result<()> {
    let digest = world.seeded()?;
    let scratch = world.kbo.scratch().join("centre");
    fs::create_dir_all(&scratch).with_context(|| format!("cannot create {}", scratch.display()))?;
    let server = Running::start(&scratch.join("server"))?;
    let kbo = configured(world, &server, &scratch)?;
    kbo.expect(0, &["repository", "init"])?;
    let report = kbo.json(&["backup", "--cold"])?;
    world.note_window("backup", &report);
    let id = text(&report, "id")?;
    let requests = &report["data"]["requests"];
    world.note(format!("{} writes to the bucket", requests["writes"]));
    if requests["uploaded"].as_u64().unwrap_or(0) == 0 {
        bail!("the report does not count the requests to the bucket: {report}");
    }

    // Nothing is left but the bucket, the password and an access key.
    let password = scratch.join("from-the-safe");
    fs::rename(scratch.join("password"), &password).context("cannot move the password")?;
    fs::remove_dir_all(scratch.join("cold")).context("cannot remove the store")?;
    fs::remove_file(scratch.join("kbo.toml")).context("cannot remove kbo.toml")?;
    fs::remove_file(server.credentials()).context("cannot remove the access key")?;
    // Brokers first: without a quorum, each would wait for its timeout.
    for node in world.lab.nodes().iter().rev() {
        world.lab.stop(&node.name)?;
        world.lab.wipe_data(&node.name)?;
        nodes::docker(&world.lab, &node.name, &["rm", &node.name])?;
    }

    let mut first = kbo.with("KBO_S3_ENDPOINT", server.endpoint());
    for (name, value) in server.variables() {
        first = first.with(name, value);
    }
    let out = scratch.join("kbo.toml").display().to_string();
    let password = password.display().to_string();
    for call in runbook()? {
        let call = call
            .replace("s3://backups/", &format!("s3://{BUCKET}/"))
            .replace("repository.password", &password)
            .replace("/etc/kbo/kbo.toml", &out);
        let words: Vec<&str> = call.split(' ').skip(1).collect();
        // Only the first command gets the runbook's variables: a schedule has none of them.
        let is_first = call.starts_with("kbo init ");
        let shell = if is_first { &first } else { &kbo };
        let ran = shell
            .expect(0, &words)
            .with_context(|| format!("the runbook's `{call}`"))?;
        if is_first {
            ran.says(&format!("missing on this machine: {}", server.credentials().display()))?;
            server.write_key()?;
        }
    }
    world.lab.wait_ready(super::WHOLE)?;
    data::unchanged(&world.lab, &digest)?;
    let listed = kbo.json(&["list"])?;
    let stored = listed["data"].as_array().map_or(0, Vec::len);
    if stored != 2 || listed["data"][0]["id"] != id.as_str() {
        bail!("expected the backup {id} and the one at the end of the runbook: {listed}");
    }
    Ok(())
}

/// The lab's kbo.toml with a store of its own, and a repository in a bucket.
fn configured(world: &World, server: &Running, scratch: &Path) -> Result<Kbo> {
    let known = fs::read_to_string(world.lab.config_path()).context("cannot read kbo.toml")?;
    let lines = known.lines().filter(|line| !line.starts_with("cold ="));
    let storage = format!(
        "[storage]\ncold = {:?}\nrepository = \"s3://{BUCKET}/kafka\"\npassword_file = {:?}\n",
        scratch.join("cold"),
        scratch.join("password")
    );
    let text: String = lines.map(|line| format!("{line}\n")).collect();
    let s3 = format!(
        "\n[s3]\nendpoint = {:?}\ncredentials_file = {:?}\n",
        server.endpoint(),
        server.credentials()
    );
    let path = scratch.join("kbo.toml");
    let text = text.replace("[storage]\n", &storage) + &s3;
    fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))?;
    Ok(world.kbo.configured(path))
}

/// The commands of the runbook for a cluster that is lost too, in their order.
fn runbook() -> Result<Vec<String>> {
    let path = lab::workspace()?.join("docs/runbooks/lost-centre.md");
    let text = fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
    let sections = text.split("\n## ").filter(|section| {
        let wanted = ["A new central machine", "If the cluster is lost too", "Check"];
        wanted
            .iter()
            .any(|title| section.lines().next().is_some_and(|heading| heading.contains(title)))
    });
    // Every other part between fences is a block of commands.
    let blocks = sections.flat_map(|section| section.split("```").skip(1).step_by(2));
    let calls = blocks.flat_map(str::lines).filter_map(|line| line.strip_prefix("$ "));
    let calls = calls.filter(|line| line.starts_with("kbo "));
    let calls: Vec<String> = calls
        .filter(|line| !NOT_HERE.iter().any(|other| line.starts_with(other)))
        .map(str::to_owned)
        .collect();
    match calls.len() {
        0..6 => bail!("{} has only these commands: {calls:?}", path.display()),
        _ => Ok(calls),
    }
}
