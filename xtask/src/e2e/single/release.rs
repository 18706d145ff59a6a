//! What users of the release 0.2 have goes on working on a real node: its backups, its offset map, and scripts that read its `--json`.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};

use super::{Case, Scene};
use crate::answers;
use crate::e2e::system;
use crate::lab::{self, Authority, DOMAIN, Key, Usage, Validity, write_secret};

pub(super) const CASES: &[Case] = &[Case::new(
    "the_backups_of_0_2_are_restored_and_its_scripts_go_on_working",
    of_0_2,
)];

/// The folder and the container that the golden kbo.toml names.
const HOME: &str = "/srv/kbo";
const CONTAINER: &str = "kafka-golden";

fn of_0_2(scene: &mut Scene) -> Result<()> {
    let root = lab::workspace()?;
    let dir = scene.dir.display().to_string();
    prepare(scene, &root)?;
    restore_and_continue(scene, &root)?;

    // The commands get a store of their own, in which no backup has expired.
    for store in ["cold", "repository"] {
        fs::remove_dir_all(scene.dir.join(store)).with_context(|| format!("cannot remove {store}"))?;
    }
    let words = [("{dir}", dir.as_str()), ("{container}", &scene.node.name)];
    let file = root.join("kbo-cli/testdata/0.2/answers-with-a-cluster.jsonl");
    answers::compare(&file, &words, |arguments| {
        let ran = scene.kbo.run(arguments)?;
        Ok((ran.code(), ran.stdout))
    })
}

/// Starts a node like the one of the golden backups, with the golden kbo.toml and what that names.
fn prepare(scene: &mut Scene, root: &Path) -> Result<()> {
    let dir = &scene.dir;
    let text = fs::read_to_string(root.join("kbo-cli/testdata/0.2/kbo.toml")).context("cannot read kbo.toml")?;
    let text = text.replace(HOME, &dir.display().to_string());
    fs::write(dir.join("kbo.toml"), text.replace(CONTAINER, &scene.node.name)).context("cannot write kbo.toml")?;
    write_secret(&dir.join("password"), "of the tests\n")?;
    let set = Authority::open(&dir.join("authority"))?.issue(DOMAIN, Validity::FRESH, Key::Ec, Usage::Both)?;
    set.write(&dir.join("acme"), DOMAIN)?;
    let config = dir.join("node/config");
    fs::create_dir_all(&config).context("cannot create the node's configuration")?;
    scene
        .node
        .mounts
        .push(format!("{}:/mnt/shared/config", config.display()));
    scene.node.create()
}

/// Restores the newest golden backup, and continues the replay that was made before it.
fn restore_and_continue(scene: &mut Scene, root: &Path) -> Result<()> {
    for (golden, name) in [
        ("kbo-archive/testdata/0.2/store", "cold"),
        ("kbo-repository/testdata/0.2", "repository"),
    ] {
        let (from, to) = (root.join(golden), scene.dir.join(name));
        system(&["cp", "-r", &from.display().to_string(), &to.display().to_string()])?;
    }
    // The dead runs there have nothing to undo on this node.
    fs::remove_dir_all(scene.dir.join("cold/.kbo/journal")).context("cannot remove the journals")?;
    let listed = scene.kbo.json(&["list"])?;
    let whole = listed["data"]
        .as_array()
        .into_iter()
        .flatten()
        .filter(|one| one["kind"] == "cluster");
    let ids: Vec<&str> = whole.filter_map(|one| one["id"].as_str()).collect();
    let [oldest, .., newest] = ids[..] else {
        anyhow::bail!("golden backups are missing: {listed}");
    };
    scene.kbo.expect(0, &["restore", newest, "--yes"])?;
    scene.has_records("orders", 30)?;
    scene.has_records("payments", 15)?;
    let replay = ["replay", oldest, "--topic", "orders", "--to", "copy", "--groups"];
    let report = scene.kbo.json(&replay)?;
    ensure!(report["data"]["resumed"] == true, "the map was not used: {report}");
    scene.has_records("copy", 20)?;
    let groups = scene.digest()?["groups"].take();
    ensure!(
        groups["billing"]["copy-0"] == 10,
        "the group is not where the map says: {groups}"
    );
    Ok(())
}
