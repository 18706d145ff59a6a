//! The packages for Python, Java and Node, installed from their files as the manual says. `xtask/lab/languages.sh` has the commands.

use std::fs;
use std::panic::resume_unwind;
use std::path::Path;

use anyhow::{Result, ensure};

use super::suites::{PAGE, run};
use super::{Project, SOON, Scene, states};
use crate::dist::{self, languages};
use crate::e2e::branch::start;
use crate::e2e::kbo::Ran;
use crate::e2e::nodes::wait_until;
use crate::lab::{self, Image};
use crate::manual;

const FILES: [&str; 10] = [
    "install-python.sh",
    "install-java.sh",
    "install-node.sh",
    "seed/schemas/orders-value.avsc",
    "seed/orders.jsonl",
    "test_orders.py",
    "test_customers.py",
    "CustomersTest.java",
    "ShopTest.java",
    "customers.test.mjs",
];

fn step(project: &Project<'_>, language: &str, name: &str) -> Result<Ran> {
    let script = lab::workspace()?.join("xtask/lab/languages.sh");
    let version = concat!("VERSION=", env!("CARGO_PKG_VERSION"));
    let toolchains = format!("TOOLCHAINS={}", lab::toolchains()?.display());
    run(
        project,
        &[version, &toolchains, "bash", &script.to_string_lossy(), language, name],
    )
}

/// A folder without a cluster, in which each package is installed and has passed its own tests.
fn installed(scene: &Scene) -> Result<Project<'_>> {
    let project = Project::empty(scene)?;
    // The lab has no registry for the default image.
    scene.node.docker(&["tag", &scene.node.image, "apache/kafka:4.4.0"])?;
    let fill = r"printf '%s\n' alice bob carol | timeout 60 kcat -b $KAFKA_BOOTSTRAP_SERVERS -P -t customers";
    start(&project.kbo, &["--empty", "--save=seed.tar", "--", "sh", "-c", fill])?;
    fs::create_dir_all(project.folder.join("seed/schemas"))?;
    for name in FILES {
        fs::write(project.folder.join(name), manual::file(PAGE, name)?)?;
    }
    let programs = dist::programs_with(&crate::test::kbo_program()?, &scene.dir)?;
    let (programs, folder) = (&programs, &project.folder);
    // Each build waits for its downloads for much of its time.
    std::thread::scope(|scope| {
        let builds = languages::LANGUAGES
            .map(|(language, _)| scope.spawn(move || languages::package(language, programs, folder)));
        builds
            .into_iter()
            .try_for_each(|build| build.join().unwrap_or_else(|panic| resume_unwind(panic)).map(drop))
    })?;
    for (language, _) in languages::LANGUAGES {
        step(&project, language, "layer")?.expect(0)?;
        let killed = step(&project, language, "killed")?.expect(137)?;
        let state = Path::new(killed.stdout.trim());
        ensure!(state.is_absolute(), "{language} has had no branch");
        wait_until("the branch of a killed run is gone", SOON, || {
            Ok(!state.exists() && states(&project.kbo)?.is_empty())
        })?;
        project.kbo.expect(0, &["branches", "remove", "--all"])?;
    }
    Ok(project)
}

pub(super) fn layers(scene: &mut Scene) -> Result<()> {
    installed(scene).map(drop)
}

/// The tests of the jar can only stand in for JUnit when a test fails.
fn explains_a_failure(project: &Project<'_>) -> Result<()> {
    let printed = step(project, "java", "failing")?.expect(0)?.stdout;
    let expected = [r#""value":"erin""#, "FailingTest.fails\n", "removed 1 branch "];
    ensure!(
        expected.iter().all(|text| printed.contains(text)) && !printed.contains("dave"),
        "the report and the branches are:\n{printed}"
    );
    Ok(())
}

pub(super) fn of_the_manual(scene: &mut Scene) -> Result<()> {
    let folder = installed(scene)?;
    explains_a_failure(&folder)?;
    for (language, verdict) in [
        ("python", "20 passed"),
        ("java", "Tests run: 20, Failures: 0"),
        ("node", "pass 20"),
    ] {
        step(&folder, language, "manual")?.expect(0)?.says(verdict)?;
        folder.kbo.expect(0, &["branches", "remove", "--all"])?;
    }

    let project = Project::filled(scene, Image::APACHE, &[])?;
    fs::write(project.folder.join("customers"), super::suites::CUSTOMERS)?;
    let produce = || project.kcat(&["-P", "-t", "customers", "-l", "customers"]);
    produce()?;
    run(&project, &["venv/bin/kbo", "backup", "--name", "seeded"])?.expect(0)?;
    produce()?;
    run(&project, &["venv/bin/kbo", "restore", "seeded", "--yes"])?.expect(0)?;
    let found = project.kcat(&["-Ce", "-t", "customers"])?;
    ensure!(
        found == super::suites::CUSTOMERS,
        "the wheel's kbo has restored {found:?}"
    );
    fs::remove_file(project.folder.join("seed.tar"))?;
    run(
        &project,
        &["venv/bin/pytest", "tests", "-k", "the_seed_is", "-o", "kbo_seed=seeded"],
    )?
    .expect(0)?;
    project.kbo.expect(0, &["branches", "remove", "--all"]).map(drop)
}
