//! A suite of pytest with a Kafka for each test: kbo's wheel beside Testcontainers.

use std::fs;
use std::process::Command;
use std::time::Instant;

use anyhow::{Result, ensure};

use super::median;
use super::table::{Figure, Table, Wanted};
use crate::dist::{languages, output};
use crate::lab::{self, Image, Single};

/// Testcontainers for Python needs Confluent's scripts, and takes the tag for Confluent's version.
const IMAGE: &str = "kbo-lab/suite:8.4.0";

pub(super) fn measure(table: &mut Table, tests: u32, pairs: usize) -> Result<()> {
    let node = Single::new(&Image::CONFLUENT.provide(&Single::version())?)?;
    node.docker(&["tag", &node.image, IMAGE])?;
    let (folder, python) = (
        node.dir()?,
        lab::python_for_the_wheel(&["confluent_kafka", "testcontainers", "pytest"])?,
    );
    let programs = crate::dist::programs_with(&crate::test::kbo_for_benchmarks()?, &folder)?;
    let wheels = languages::package("python", &programs, &folder)?;
    output(
        Command::new(&python)
            .args(["-m", "pip", "install", "--target"])
            .arg(&folder)
            .args(wheels),
    )?;
    fs::copy(
        lab::workspace()?.join("xtask/lab/bench/test_suite.py"),
        folder.join("test_suite.py"),
    )?;
    fs::write(
        folder.join("pytest.ini"),
        format!("[pytest]\nkbo_options = --image {IMAGE}\n"),
    )?;
    let pytest = |way: &str| {
        let (mut command, begun) = (Command::new(&python), Instant::now());
        command
            .args(["-m", "pytest", "-x", "-k", way, "test_suite.py"])
            .current_dir(&folder)
            .envs([
                ("IMAGE", IMAGE),
                ("TESTS", &tests.to_string()),
                ("TESTCONTAINERS_RYUK_DISABLED", "true"),
                ("TESTCONTAINERS_HOST_OVERRIDE", "localhost"),
            ]);
        let report = output(&mut command)?;
        ensure!(report.contains(&format!(" {tests} passed")), "{report}");
        Ok(begun.elapsed().as_secs_f64())
    };
    let mut times = vec![];
    for _ in 0..pairs {
        let ours = pytest("branch")?;
        // Each round pays for the start of its JVM.
        output(
            Command::new(folder.join("bin/kbo"))
                .args(["branches", "remove", "--all"])
                .current_dir(&folder),
        )?;
        times.push([ours, pytest("container")?]);
    }
    let factor = median(times.iter().map(|[ours, theirs]| theirs / ours).collect());
    let figure = Figure::in_turns(format!("{tests} tests with a Kafka each"), "Testcontainers", &times);
    table.add(figure.judged(factor, Wanted::AtLeast(20.0)));
    Ok(())
}
