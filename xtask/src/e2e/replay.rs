//! A client reads the same from a replayed topic as from its original, apart from the offsets.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::{Case, World, data, nodes};
use crate::lab::Served;

pub(super) const CASES: &[Case] = &[Case::new(
    "replayed_topics_have_the_records_of_the_backup_once_even_after_a_kill",
    replayed,
)
.small()];

/// What the names of all replayed topics begin with.
const PREFIX: &str = "replayed-";

fn replayed(world: &mut World) -> Result<()> {
    let mut scene = Scene {
        backup: world.full()?.id,
        client: world.lab.client_serving()?,
        world,
    };
    let before = nodes::containers(&scene.world.lab)?;
    let steps = [Scene::every_kind, Scene::appended, Scene::spread, Scene::killed];
    let proven = steps.iter().try_for_each(|step| step(&mut scene));
    // The offsets of the groups go with the topics.
    let list = scene.client.run(&["list"])?;
    let names = list["topics"].as_object().context("the client lists no topics")?.keys();
    let ours = names.map(String::as_str).filter(|name| name.starts_with(PREFIX));
    scene
        .client
        .run(&["delete", "--topic"].into_iter().chain(ours).collect::<Vec<_>>())?;
    proven?;
    ensure!(
        nodes::containers(&scene.world.lab)? == before,
        "a container was restarted"
    );
    Ok(())
}

struct Scene<'a> {
    world: &'a World,
    backup: String,
    client: Served,
}

impl Scene<'_> {
    fn every_kind(&mut self) -> Result<()> {
        for topic in data::TOPICS {
            let to = format!("{PREFIX}{topic}");
            let report = self.replay(0, topic, &to, &["--groups", "--create"])?;
            let groups = self.same(topic, &to)?;
            for partition in 0..3 {
                let (group, expected) = match topic {
                    "plain" => ("halfway", &groups["halfway"][format!("plain-{partition}")]),
                    "transactional" => ("at-the-end", &report["partitions"][partition]["records"]),
                    _ => continue,
                };
                let found = &groups[group][format!("{to}-{partition}")];
                ensure!(
                    found.is_u64() && found == expected,
                    "{group} is at {found} of {to}-{partition}, not at {expected}"
                );
            }
        }
        Ok(())
    }

    fn appended(&mut self) -> Result<()> {
        let (to, bootstrap) = (format!("{PREFIX}parts"), self.world.lab.bootstrap());
        self.replay(0, "lz4", &to, &["--partition", "1"])?;
        self.replay(3, "lz4", &to, &["--partition", "1"])?;
        self.replay(3, "lz4", &to, &["--partition", "1", "--append"])?;
        self.replay(
            0,
            "lz4",
            &to,
            &["--partition", "0", "--append", "--bootstrap", &bootstrap],
        )?;
        let config = self.world.lab.config_path().display().to_string();
        self.replay(0, "lz4", &to, &["--partition", "2", "--append", "--cluster", &config])?;
        self.same("lz4", &to).map(drop)
    }

    fn spread(&mut self) -> Result<()> {
        let to = format!("{PREFIX}spread");
        // The timestamps have to survive this setting too.
        self.replay(
            0,
            "zstd",
            &to,
            &["--partitions", "5", "--set", "message.timestamp.type=LogAppendTime"],
        )?;
        let digest = self.client.run(&["digest", "--by-key", "--topic", "zstd", &to])?;
        let [old, new] = ["zstd", &to].map(|topic| &digest["topics"][topic]["read_committed"]);
        let is_same = old["keys_sha256"] == new["keys_sha256"] && digest["topics"][&to]["partitions"] == 5;
        ensure!(is_same && new["misplaced"] == 0, "{to} has {new}, its original {old}");
        Ok(())
    }

    fn killed(&mut self) -> Result<()> {
        let (to, lab) = (format!("{PREFIX}killed"), &self.world.lab);
        let maps = lab.dir().join("store/.kbo/replays").join(lab.cluster_id()).join(&to);
        if maps.exists() {
            fs::remove_dir_all(&maps)?;
        }
        let map = maps.join("1.jsonl");
        let head = || Some(fs::read_to_string(&map).ok()?.split_once("{\"records\"")?.0.to_owned());
        let mut running = self
            .world
            .kbo
            .spawn(&["replay", &self.backup, "--topic", "plain", "--to", &to])?;
        while head().is_none() && !running.has_ended()? {
            std::thread::sleep(Duration::from_millis(1));
        }
        running.kill()?;
        // As after a power cut: the map has lost its last lines.
        fs::write(&map, head().context("the replay has noted no record")? + "{\"rec")?;
        let report = self.replay(0, "plain", &to, &[])?;
        ensure!(report["resumed"] == true, "the replay did not continue: {report}");
        self.same("plain", &to).map(drop)
    }

    fn replay(&self, code: i32, topic: &str, to: &str, more: &[&str]) -> Result<Value> {
        let args = [&["--json", "replay", &self.backup, "--topic", topic, "--to", to], more].concat();
        Ok(self.world.kbo.expect(code, &args)?.document()?["data"].take())
    }

    /// Checks that the copy has the committed records of the original, and nothing else. Returns the offsets of all groups.
    fn same(&mut self, original: &str, copy: &str) -> Result<Value> {
        let mut digest = self
            .client
            .run(&["digest", "--without-offsets", "--topic", original, copy])?;
        let (old, new) = (
            &digest["topics"][original]["read_committed"],
            &digest["topics"][copy]["read_uncommitted"],
        );
        // Only compacted topics have this hash, and compaction may change the other one at any time.
        let hash = if original == "compacted" {
            "latest_sha256"
        } else {
            "sha256"
        };
        ensure!(
            old[hash].is_string() && old[hash] == new[hash],
            "{copy} has {new}, its original {old}"
        );
        Ok(digest["groups"].take())
    }
}
