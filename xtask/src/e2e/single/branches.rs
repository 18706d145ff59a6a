//! Branches serve their backup, keep to themselves, and go when nobody needs them.

mod addresses;
mod languages;
mod likeness;
mod owners;
mod stacks;
mod suites;

use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::project::{INSTANT, Project};
use super::{Case, RESTORES, Scene};
use crate::e2e::branch::{at, start};
use crate::e2e::data;
use crate::e2e::kbo::Kbo;
use crate::e2e::nodes::wait_until;
use crate::lab::{Image, Single, hosts_of_branches};

pub(super) const CASES: &[Case] = &[
    Case::new("branches_serve_the_backup_and_change_nothing_but_themselves", private).step_of(RESTORES),
    Case::new("packages_give_python_java_and_node_a_branch", languages::layers),
    Case::new(
        "packages_pass_the_parallel_tests_of_the_manual",
        languages::of_the_manual,
    )
    .long(),
    Case::new("branches_are_safe_to_forget", forgotten).long(),
    Case::new("branches_never_get_the_same_port", addresses::of_this_machine).long(),
    Case::new(
        "branches_get_no_forwarded_port_at_which_a_client_knocks",
        addresses::forwarded,
    )
    .long(),
    Case::new("branches_belong_to_their_store_and_build", owners::side_by_side).long(),
    Case::new("branches_are_like_their_cluster_or_say_so", likeness::of_two_brokers).long(),
    Case::new("branches_keep_old_records_unless_asked", |scene| {
        old_records(scene, Image::APACHE, &Single::version())
    })
    .long(),
    Case::new("branches_of_kafka_3_3", |scene| {
        old_records(scene, Image::BITNAMI, "3.3.2")
    })
    .long(),
    Case::new("branches_of_kafka_3_7", |scene| {
        old_records(scene, Image::CONFLUENT, "3.7.2")
    })
    .long(),
    Case::new("branches_of_kafka_3_9", |scene| {
        old_records(scene, Image::APACHE, "3.9.1")
    })
    .long(),
    Case::new("branches_get_a_jvm_each_if_they_cannot_share_one", unshared).long(),
    Case::new("branches_serve_the_test_suites_of_the_manual", suites::of_the_manual).long(),
    Case::new("branches_as_images_serve_testcontainers", suites::testcontainers).long(),
    Case::new("branches_of_files_keep_a_fixed_address", stacks::fixed_address).long(),
    Case::new("branches_of_files_serve_a_connect_worker", stacks::connect).long(),
    Case::new("branches_of_files_work_over_tcp_for_each_folder", stacks::over_tcp).long(),
];

pub(super) const SOON: Duration = Duration::from_secs(60);
/// Prints `orders` as [`Project::records`] does.
const READ: &str = r"timeout 60 kcat -b $KAFKA_BOOTSTRAP_SERVERS -Cqe -t orders -f '%o %T %k %s %h\n'";

/// The states of the branches, oldest first.
fn states(kbo: &Kbo) -> Result<Vec<Value>> {
    let listed = kbo.json(&["branches"])?;
    let branches = listed["data"]["branches"].as_array().context("kbo lists no branches")?;
    Ok(branches.iter().map(|branch| branch["state"].clone()).collect())
}

/// Reports every failure among checks that share a set-up.
pub(super) fn all_of<const N: usize>(checks: [Result<()>; N]) -> Result<()> {
    let failures = Vec::from_iter(
        checks
            .into_iter()
            .filter_map(Result::err)
            .map(|error| format!("{error:#}")),
    );
    ensure!(failures.is_empty(), "{}", failures.join("\nand: "));
    Ok(())
}

fn private(scene: &mut Scene) -> Result<()> {
    scene.start()?;
    let (kbo, original) = (
        scene.kbo.with("KBO_CLUSTER_NAME", &scene.node.name),
        format!("localhost:{}", scene.node.port),
    );
    let mut client = scene.node.client_serving()?;
    let mut run = |address: &str, line: &str| at(&mut client, address, line);
    for line in [
        "create --topic orders --partitions 2 --config min.insync.replicas=2 max.message.bytes=2000000",
        "produce --topic orders --records 500",
        "trim --topic orders --offset 7",
        "commit-group --topic orders --group readers",
        "create --topic branched --partitions 1",
        "produce --topic branched --transactional --records 400 --transaction-records 100",
        "open-transaction --topic branched",
    ] {
        run(&original, line)?;
    }
    kbo.expect(0, &[INSTANT, &["--name", "seeded"]].concat())?;
    run(&original, "release")?;
    let (digest, settings) = (run(&original, "digest")?, run(&original, "describe --topic orders")?);

    let asked = [kbo.spawn(&["branch", "seeded"])?, kbo.spawn(&["branch", "seeded"])?];
    let [one, other] = asked.map(|running| running.end()?.expect(0)?.says("serves 2 topics"));
    let (one, other) = (one?, other?);
    ensure!(
        one.tells("unpacking") != other.tells("unpacking"),
        "the backup was not unpacked once"
    );
    let (one, other) = (one.stdout.trim(), other.stdout.trim());
    ensure!(
        one.starts_with("127.0.0.1:") && run(one, "describe --topic orders")? == settings,
        "{one} has other settings"
    );
    run(one, "produce --topic orders --records 100")?;
    run(one, "produce --topic branched --transactional --records 100")?;
    let read = run(one, "digest --topic branched")?;
    ensure!(
        read["topics"]["branched"]["read_committed"]["count"] == 400,
        "the open transaction was not aborted: {read}"
    );
    run(one, "trim --topic orders --offset 200")?;
    run(one, "delete --topic branched")?;
    kbo.expect(0, &["branches", "remove", one])?;
    ensure!(TcpStream::connect(one).is_err(), "a removed branch still listens");
    kbo.expect(2, &["branches", "remove", one])?;

    let ran = kbo.expect(
        42,
        &[
            "branch",
            "seeded",
            "--",
            "sh",
            "-c",
            "echo $KAFKA_BOOTSTRAP_SERVERS; exit 42",
        ],
    )?;
    ensure!(
        ran.stdout.lines().count() == 1 && !ran.tells("unpacking") && states(&kbo)? == ["running"],
        "{ran:?}"
    );
    for address in [other, &start(&kbo, &["seeded"])?, &start(&kbo, &["live"])?] {
        data::same(&digest, &run(address, "digest")?)?;
    }
    owners::another_store(scene, &kbo)?;
    let backups = kbo.json(&["list"])?;
    ensure!(
        backups["data"].as_array().map(Vec::len) == Some(1),
        "the backup of `live` is kept: {backups}"
    );
    kbo.expect(0, &["branches", "remove", "--all"])?.says("3 branches")?;
    ensure!(
        hosts_of_branches(&scene.node.name)?.is_empty(),
        "their container is left"
    );
    Ok(())
}

fn forgotten(scene: &mut Scene) -> Result<()> {
    let project = Project::filled(scene, Image::APACHE, &[])?;
    let (kbo, node, records) = (&project.kbo, project.node, project.backs_up(INSTANT)?);
    let serves = || {
        kbo.expect(0, &["branch", "--idle=20", "--", "sh", "-c", READ])?
            .says(&records)
    };
    serves()?;
    let host = hosts_of_branches(&node.name)?.concat();
    kbo.expect(2, &["check", "--container", &host])?;
    project.compose(&["down", "--volumes", "--timeout=0"])?;

    let wait = ["branch", "--idle=20", "--", "sh", "-c", "echo begun >&2; exec sleep 60"];
    let (killed, terminated) = (kbo.spawn(&wait)?, kbo.spawn(&wait)?);
    killed.await_text("begun").and_then(|()| killed.kill())?;
    terminated
        .await_text("begun")
        .and_then(|()| terminated.signal("-TERM"))?;
    terminated.end()?.expect(143)?;
    kbo.expect(127, &["branch", "--idle=20", "--", "no-such-command"])?;
    wait_until("the branches are gone", Duration::from_secs(10), || {
        Ok(states(kbo)?.is_empty())
    })?;

    // A fatal fault ends one branch, and the end of the JVM all.
    let (broken, _sound) = (start(kbo, &["--idle=20"])?, start(kbo, &["--idle=20"])?);
    node.docker(&[
        "exec",
        &host,
        "sh",
        "-c",
        "chmod 0 $(dirname $(grep -l $0, /branches/*/server.properties))/data",
        &broken,
    ])?;
    wait_until("one branch is lost", SOON, || Ok(states(kbo)? == ["lost", "running"]))?;
    kbo.expect(0, &["branches", "remove", &broken])?;
    node.docker(&["exec", &host, "pkill", "-KILL", "java"])?;
    wait_until("the branch is lost", SOON, || Ok(states(kbo)? == ["lost"]))?;
    crate::lab::require_cgroup_controllers()?;
    node.docker(&["update", "--memory=300m", "--memory-swap=-1", &host])?;
    kbo.expect(3, &["branch", "--idle=20"])?.says("of memory")?;
    node.docker(&["update", "--memory=4g", "--memory-swap=-1", &host])?;
    serves()?;
    node.docker(&[
        "exec",
        &host,
        "sh",
        "-c",
        "truncate -s 70 /branches/private/*/partitions/orders-0/*0000.log",
    ])?;
    serves()?.says("unpacking")?;

    // A client keeps its branch while the lost one expires.
    let used = start(kbo, &["--idle=2"])?;
    let client = TcpStream::connect(&used)?;
    start(kbo, &["--idle=4"])?;
    wait_until("the others expire", SOON, || Ok(states(kbo)? == ["running"]))?;
    kbo.expect(0, &["branches"])?.says(&used)?;
    drop(client);
    wait_until("the container goes", SOON, || {
        Ok(hosts_of_branches(&node.name)?.is_empty())
    })?;
    kbo.expect(1, &["branch", "--keep", "--", "false"])?.says("stays at")?;
    kbo.expect(0, &["branches"])?.says("never").map(drop)
}

const TWO_DIRS: &str = "services: {kafka: {environment: {KAFKA_LOG_DIRS: '/tmp/a,/tmp/b'}}}";

fn old_records(scene: &Scene, image: Image, version: &str) -> Result<()> {
    let mut project = Project::new(
        scene,
        image,
        version,
        (image == Image::APACHE).then_some(TWO_DIRS).as_slice(),
    )?;
    project.up()?;
    let (kbo, original) = (&project.kbo, format!("localhost:{}", project.port));
    let mut client = scene.node.client_serving()?;
    let mut run = |address: &str, line: &str| at(&mut client, address, line);
    // Kafka applies retention 30 s after its start, and then not for five minutes.
    std::thread::sleep(Duration::from_secs(32));
    for line in [
        "create --topic orders --config retention.ms=1000",
        "produce --topic orders",
        "configure --topic orders --key min.insync.replicas --value 2",
        "commit-group --topic orders --group readers",
        "create --topic keyed --config cleanup.policy=compact",
        "produce --topic keyed --keys 6",
    ] {
        run(&original, line)?;
    }
    let digest = run(&original, "digest")?;
    kbo.expect(0, INSTANT)?;
    project.compose(&["down", "--volumes", "--timeout=0"])?;
    let (kept, expiring) = (start(kbo, &[])?, start(kbo, &["--let-expire"])?);
    let ran = kbo.expect(0, &["image", "--tag", &format!("kbo-lab/{}", scene.node.name)])?;
    scene.node.docker(&["rmi", &format!("kbo-lab/{}", scene.node.name)])?;
    ran.says("serves 2 topics, 2,000 records, 1 group")?;
    ensure!(
        !kbo.expect(0, &["branch"])?.tells("cannot share"),
        "each branch needs a JVM"
    );
    wait_until("records expire and are compacted", SOON * 2, || {
        let topics = &run(&expiring, "digest")?["topics"];
        Ok(topics["orders"]["read_committed"]["count"] == 0 && topics["keyed"]["read_committed"]["count"] == 6)
    })?;
    data::same(&digest, &run(&kept, "digest")?)?;
    run(&kept, "create --topic new --config min.insync.replicas=2")?;
    run(&kept, "produce --topic new")?;
    run(&kept, "produce --topic orders --transactional").map(drop)
}

/// A Java with which the launcher fails, as it does if Kafka's classes differ.
const WITHOUT_LAUNCHER: &str = r#"USER root
RUN printf '#!/bin/bash\nexec /usr/bin/java "${@/%%Launcher/Missing}"\n' >/usr/local/bin/java && chmod +x /usr/local/bin/java"#;

fn unshared(scene: &mut Scene) -> Result<()> {
    std::fs::write(
        scene.dir.join("Dockerfile"),
        format!("FROM {}\n{WITHOUT_LAUNCHER}", scene.node.image),
    )?;
    scene.node.build(&scene.dir)?;
    let project = Project::filled(scene, Image::APACHE, &[])?;
    let (kbo, image, records) = (&project.kbo, &scene.node.image, project.backs_up(INSTANT)?);
    start(kbo, &["--image", image])?;
    kbo.expect(0, &["branch", "--image", image, "--", "sh", "-c", READ])?
        .says(&records)?
        .says("cannot share a JVM")?;
    let host = hosts_of_branches(&scene.node.name)?.concat();
    wait_until("one JVM is left", SOON, || {
        Ok(scene.node.docker(&["exec", &host, "pgrep", "-c", "java"])?.trim() == "1")
    })?;
    ensure!(states(kbo)? == ["running"], "the first branch has gone with the second");
    Ok(())
}
