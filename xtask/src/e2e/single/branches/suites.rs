//! The test frameworks of others, on branches and on images.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use anyhow::{Result, ensure};

use super::{Project, Scene, states};
use crate::e2e::kbo::Ran;
use crate::e2e::nodes::wait_until;
use crate::lab::{self, Image, Single};
use crate::manual;

pub(super) const PAGE: &str = "docs/testing.md";
pub(super) const CUSTOMERS: &str = "alice\nbob\ncarol\n";

const IN_PYTHON: &str = "
import subprocess, sys
from testcontainers.kafka import KafkaContainer
with KafkaContainer(sys.argv[1]).with_kraft() as kafka:
    subprocess.run(['kcat', '-b', kafka.get_bootstrap_server(), '-Cqe', '-t', 'customers'], check=True, timeout=60)";

const IN_GO: &str = r#"package shop
import ("os"; "os/exec"; "testing")
func TestCustomers(t *testing.T) {
    kcat := exec.Command("kcat", "-b", branch(t, "seeded"), "-Cqe", "-t", "customers")
    kcat.Stdout = os.Stdout
    if err := kcat.Run(); err != nil { t.Fatal(err) }
}"#;

/// A project of which only the backup `seeded` is left, with Maven's file.
fn seeded(scene: &Scene) -> Result<Project<'_>> {
    let project = Project::filled(scene, Image::APACHE, &[])?;
    fs::write(project.folder.join("customers"), CUSTOMERS)?;
    project.kcat(&["-P", "-t", "customers", "-l", "customers"])?;
    project.kbo.expect(0, &["backup", "--name", "seeded"])?;
    project.compose(&["down", "--volumes", "--timeout=0"])?;
    copy(&project, "pom.xml").map(|()| project)
}

fn copy(project: &Project<'_>, name: &str) -> Result<()> {
    fs::copy(
        lab::workspace()?.join("xtask/lab/junit").join(name),
        project.folder.join(name),
    )?;
    Ok(())
}

/// Runs a command in the project's folder, with kbo in its PATH. It may begin with variables.
pub(super) fn run(project: &Project<'_>, command: &[&str]) -> Result<Ran> {
    let kbo = project
        .kbo
        .configured(format!("--chdir={}", project.folder.display()).into());
    let kbo = kbo
        .with("TESTCONTAINERS_RYUK_DISABLED", "true")
        .with("TESTCONTAINERS_HOST_OVERRIDE", "localhost")
        .with("TESTCONTAINERS_CHECKS_DISABLE", "true");
    kbo.with("DOCKER_HOST", Single::ENGINE)
        .embedded("env".as_ref(), command)
}

pub(super) fn of_the_manual(scene: &mut Scene) -> Result<()> {
    let (example, project) = (crate::test::example("branch")?, seeded(scene)?);
    fs::write(
        project.folder.join("kafka_test.go"),
        manual::file(PAGE, "kafka_test.go")?,
    )?;
    fs::write(project.folder.join("customers_test.go"), IN_GO)?;
    // Go does not run as root.
    fs::set_permissions(&project.folder, PermissionsExt::from_mode(0o1777))?;
    project.run(Command::new("go").args(["test", "-c", "-o", "in-go", "kafka_test.go", "customers_test.go"]))?;
    run(&project, &["./in-go"])?.expect(0)?.says(CUSTOMERS)?;
    let source = fs::read_to_string(lab::workspace()?.join("kbo/examples/branch.rs"))?;
    ensure!(
        manual::file(PAGE, "branch.rs")? == source,
        "{PAGE} does not show the example as it is"
    );
    run(&project, &[&example.to_string_lossy()])?.expect(0)?;
    wait_until(
        "no branch is left",
        super::SOON,
        || Ok(states(&project.kbo)?.is_empty()),
    )
}

pub(super) fn testcontainers(scene: &mut Scene) -> Result<()> {
    let (python, confluent) = (
        lab::python(&["testcontainers"])?,
        Image::CONFLUENT.provide(&Single::version())?,
    );
    let (project, name) = (seeded(scene)?, format!("kbo-lab/{}", scene.node.name));
    project
        .kbo
        .expect(3, &["image", "--tag", &scene.node.image])?
        .says("another --tag")?;
    project
        .kbo
        .expect(0, &["image", "seeded", "--tag", &name])?
        .says("holds real records")?;
    copy(&project, "ImageTest.java")?;
    let path = format!("PATH={}:/usr/bin", lab::toolchains()?.display());
    run(&project, &[&path, &format!("IMAGE={name}"), "mvn", "-B", "test"])?
        .expect(0)?
        .says("Tests run: 1, Failures: 0")?;
    let versioned = format!("{name}:8.4.0");
    project
        .kbo
        .expect(0, &["image", "seeded", "--tag", &versioned, "--image", &confluent])?;
    run(&project, &[&python.to_string_lossy(), "-c", IN_PYTHON, &versioned])?
        .expect(0)?
        .says(CUSTOMERS)?;
    scene.node.docker(&["rmi", &name, &versioned]).map(drop)
}
