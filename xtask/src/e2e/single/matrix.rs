//! `cargo xtask matrix`: kbo's main commands on each image and version of Kafka and on each engine, recorded in docs/supported.md.

use std::fs;
use std::process::ExitCode;

use anyhow::{Context, Result, ensure};

use super::engines::{Data, Desk, ENGINES, Engine};
use super::project::{INSTANT, Project, RESTORE};
use super::{Scene, text};
use crate::lab::{self, Image, Single};
use crate::{reliability, say};

/// Each image with its oldest and the newest Kafka, and each version at least once.
const ROWS: [(Image, &str); 9] = [
    (Image::APACHE, "3.7.2"),
    (Image::APACHE, "3.9.1"),
    (Image::APACHE, "4.1.1"),
    (Image::APACHE, "4.4.0"),
    (Image::CONFLUENT, "3.3.2"),
    (Image::CONFLUENT, "4.4.0"),
    (Image::BITNAMI, "3.3.2"),
    (Image::BITNAMI, "3.9.1"),
    (Image::BITNAMI, "4.4.0"),
];

/// cp-kafka 7.3 expects ZooKeeper and does not format, so its users patch the scripts.
const PATCHED: &str = "
services:
  kafka:
    command:
      - bash
      - -c
      - |
        sed -i '/KAFKA_ZOOKEEPER_CONNECT/d' /etc/confluent/docker/configure
        sed -i 's/cub zk-ready/echo/; /^kafka-storage/d' /etc/confluent/docker/ensure
        echo 'kafka-storage format -g -t $$CLUSTER_ID -c /etc/kafka/kafka.properties' >>/etc/confluent/docker/ensure
        /etc/confluent/docker/run";

type Column = (&'static str, fn(&mut Row<'_>) -> Result<()>);

const COLUMNS: [Column; 6] = [
    ("Backup", backup),
    ("Restore", |row| row.project.restores(RESTORE, &row.cold()?.1)),
    ("Topic", topic),
    ("Drill", |row| {
        row.project.kbo.expect(0, &["drill", &row.cold()?.0]).map(drop)
    }),
    ("Clone", copy),
    ("Instant", instant),
];

/// `cargo xtask matrix ...`
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Only the rows whose name contains one of these, such as bitnami, cp-kafka:3.3 or podman; the others stay in the table
    #[arg(long, num_args = 1.., value_name = "SUBSTRING")]
    row: Vec<String>,
    /// Pull the published images instead of building look-alikes
    #[arg(long)]
    real_images: bool,
}

struct Row<'a> {
    project: Project<'a>,
    image: Image,
    /// Id and records of the backup with a stop.
    cold: Option<(String, String)>,
}

impl Row<'_> {
    fn cold(&self) -> Result<&(String, String)> {
        self.cold.as_ref().context("there is no backup")
    }
}

fn name((image, version): (Image, &str)) -> String {
    format!("{}:{version}", image.name)
}

/// The rows, as `--row` takes them.
pub(crate) fn names() -> Vec<String> {
    [&ROWS.map(name)[..], &ENGINES.map(Engine::name)].concat()
}

/// Runs the rows, and records each as soon as it has ended.
///
/// # Errors
///
/// Fails if no row matches, or if an image cannot be had or does not start.
pub fn run(args: &Args) -> Result<ExitCode> {
    let mut rows = ROWS.to_vec();
    let is_wanted = |name: String| args.row.is_empty() || args.row.iter().any(|part| name.contains(part));
    rows.retain(|row| is_wanted(name(*row)));
    let mut engines = ENGINES.to_vec();
    engines.retain(|engine| is_wanted(engine.name()) && !args.real_images);
    rows.retain(|(image, version)| !args.real_images || image.published(version).is_some());
    ensure!(
        rows.len() + engines.len() > 0,
        "no row matches; there are {}",
        names().join(", ")
    );
    Image::use_real(args.real_images);
    let commit = crate::played::commit()?;
    let program = crate::test::kbo_program()?;
    let head = format!(
        "| Image and Kafka | {} | Commit |",
        COLUMNS.map(|(name, _)| name).join(" | ")
    );
    lab::with_engine(|| {
        let mut code = ExitCode::SUCCESS;
        let mut record = |task: &str, head: &str, label: &str, passed: &[bool]| {
            if passed.contains(&false) {
                code = ExitCode::FAILURE;
            }
            let cells = Vec::from_iter(passed.iter().map(|passed| if *passed { "yes" } else { "**fails**" }));
            reliability::record_supported(task, head, format!("| {label} | {} | {commit} |", cells.join(" | ")))
        };
        for (image, version) in rows {
            let passed = play(&Scene::new("", &program)?, image, version)?;
            let label = match image.published(version).filter(|_| args.real_images) {
                Some(tag) => format!("`{tag}`"),
                None => format!("`{}` (look-alike), {version}", image.name),
            };
            record("matrix", &head, &label, &passed)?;
        }
        for engine in engines {
            let desk = Desk::open(&Scene::new("", &program)?, engine)?;
            let passed = [Data::Layer, Data::Volume, Data::Subpath].map(|data| {
                let result = desk.journey(data);
                let outcome = result
                    .as_ref()
                    .map_or_else(|error| format!("FAILED: {error:#}"), |()| "ok".to_owned());
                say(&format!("matrix {} {data:?} ... {outcome}", engine.name()));
                result.is_ok()
            });
            let head = "| Engine | Version | systemd | No volume | Volume | Subpath | Commit |";
            record(
                "matrix --row rootful rootless",
                head,
                &format!("{} | {}", engine.label(), desk.versions()?),
                &passed,
            )?;
        }
        Ok(code)
    })
}

fn play(scene: &Scene, image: Image, version: &str) -> Result<[bool; COLUMNS.len()]> {
    let patch = (image == Image::CONFLUENT && version.starts_with("3.3.")).then_some(PATCHED);
    let mut project = Project::new(scene, image, version, patch.as_slice())?;
    project.up()?;
    project.produce("orders")?;
    // A group with offsets, which kbo looks for after each restore.
    project.kcat(&["-G", "billing", "-Xauto.offset.reset=earliest", "-c5", "orders"])?;
    let mut row = Row {
        project,
        image,
        cold: None,
    };
    Ok(COLUMNS.map(|(column, prove)| {
        let seen = scene.kbo.runs();
        let result = prove(&mut row);
        let outcome = match &result {
            Ok(()) => "ok".to_owned(),
            Err(error) => format!("FAILED: {error:#}\n{}", scene.kbo.output_since(seen)),
        };
        say(&format!("matrix {}:{version} {column} ... {outcome}", image.name));
        result.is_ok()
    }))
}

fn backup(row: &mut Row<'_>) -> Result<()> {
    let records = row.project.backs_up(&["backup", "--cold"])?;
    row.cold = Some((text(&row.project.kbo.json(&["show", "latest"])?, "id")?, records));
    Ok(())
}

fn topic(row: &mut Row<'_>) -> Result<()> {
    let (id, records) = row.cold()?;
    let other = row.project.produce("other")?;
    row.project
        .restores(&["restore", id, "--topic", "orders", "--yes"], records)?;
    ensure!(row.project.records("other")? == other, "another topic has changed");
    Ok(())
}

fn copy(row: &mut Row<'_>) -> Result<()> {
    let ((id, records), original) = (row.cold()?, &row.project);
    let scene = Scene::new("", original.kbo.program())?;
    let mut copy = Project::empty(&scene)?;
    copy.port = scene.node.port;
    let (file, name) = (scene.dir.join("kbo.toml"), &scene.node.name);
    // A copy needs a named volume, also if its original has none.
    let volume = match row.image {
        Image::BITNAMI => format!("[map.volumes]\n{}_data = {name:?}", original.node.name),
        image => format!("[node.container]\nmounts = [\"{name}:{}\"]", image.data),
    };
    let text = format!(
        "[cluster]\nname = \"copy\"\n[storage]\ncold = {:?}\n[docker]\nhost = {:?}\n[map.ports]\n{} = {}\n\
         [[node]]\nname = {name:?}\nrole = \"combined\"\ntransport = \"docker\"\ndata = {:?}\n{volume}\n",
        copy.folder,
        Single::ENGINE,
        original.port,
        copy.port,
        row.image.data,
    );
    fs::write(&file, text)?;
    let newer = original.produce("orders")?;
    original.kbo.expect(
        0,
        &[
            "restore",
            id,
            "--onto",
            &file.to_string_lossy(),
            "--new-cluster-id",
            "--yes",
        ],
    )?;
    copy.has(records)?;
    original.has(&newer)
}

fn instant(row: &mut Row<'_>) -> Result<()> {
    let project = &mut row.project;
    project.produce("orders")?;
    let records = project.backs_up(INSTANT)?;
    project.compose(&["down", "--volumes", "--timeout=0"])?;
    project.up()?;
    project.restores(RESTORE, &records)
}
