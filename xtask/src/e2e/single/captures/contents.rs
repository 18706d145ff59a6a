//! What a seed or an image holds, byte for byte, and whom it reaches.

use anyhow::{Result, ensure};

use super::{Checkout, Scene};
use crate::e2e::branch::start;
use crate::e2e::single::branches::all_of;
use crate::e2e::single::project::INSTANT;
use crate::lab;

const FILL: &str = r#"
seq 0 999 | sed 's/.*/mail-&@example.org/' | kcat -b $SOURCE -P -t people -X linger.ms=1000
echo 'connector-sink {"properties":{"password":"hunter2"}}' | kcat -b $SOURCE -P -t pipes -K ' '
echo 'task-1 {"title":"anybody"}' | kcat -b $SOURCE -P -t chores -K ' '
echo secret >password"#;

/// How often a pattern is in the uncompressed bytes of a file.
fn count(here: &Checkout, file: &str, pattern: &str) -> Result<usize> {
    let found = here.sh(&format!(
        "tar -xOf {file} --wildcards '*.zst' | zstd -dc | grep -aoE '{pattern}' | wc -l"
    ))?;
    Ok(found.trim().parse()?)
}

fn holds(here: &Checkout, file: &str, pattern: &str, expected: usize) -> Result<()> {
    let found = count(here, file, pattern)?;
    ensure!(
        found == expected,
        "{file} holds {pattern} {found} times, and not {expected}"
    );
    Ok(())
}

pub(super) fn shown(scene: &mut Scene) -> Result<()> {
    let mut here = Checkout::start(scene)?;
    for topic in ["people", "pipes", "chores"] {
        here.ask(&format!("create --topic {topic} --partitions 1"))?;
    }
    here.sh(FILL)?;
    let password = here.folder.join("password");
    here.ask(&format!(
        "scram-user --user scrammed --password-file {}",
        password.display()
    ))?;
    here.capture(0, "--last 10 last.tar")?;
    here.capture(0, "whole.tar")?;
    here.save_after(&["whole.tar"], &["trim --topic people --offset 700"])?;
    here.ask("trim --topic people --offset 500")?;
    super::schemas::as_topic(&mut here)?;
    let (tag, node) = (format!("kbo-lab/{}", scene.node.name), &scene.node);
    scene.kbo.expect(0, INSTANT)?;
    scene
        .kbo
        .expect(0, &["image", "--tag", &tag])?
        .says("Schema Registry")?;
    let in_image = |pattern: &str, expected: &str| {
        let script = format!("grep -raoE '{pattern}' /kbo-data | wc -l");
        let found = node.docker(&["run", "--rm", &tag, "sh", "-c", &script])?;
        ensure!(
            found.trim() == expected,
            "the image holds {pattern} {found} times, and not {expected}"
        );
        Ok(())
    };
    let in_branch = |more: &[&str], expected: &str| {
        let read = [
            "--",
            "sh",
            "-c",
            "kcat -b $KAFKA_BOOTSTRAP_SERVERS -Cqe -t pipes | wc -l",
        ];
        // The container of this cluster's branches does not go with the node.
        let found = scene
            .kbo
            .expect(0, &[&["branch", "--idle=30"], more, &read].concat())?
            .stdout;
        ensure!(
            found.trim() == expected,
            "with {more:?} a branch has {found} configurations"
        );
        Ok(())
    };
    let asks_for_its_address = || {
        let said = here.sh(&format!("timeout 10 docker run --rm {tag} 2>&1 || true"))?;
        ensure!(
            said.contains("-e KAFKA_ADVERTISED_LISTENERS="),
            "the image starts without its address"
        );
        Ok(())
    };
    let checked = all_of([
        holds(&here, "last.tar", "mail-", 10),
        holds(&here, "made.tar", "mail-", 300),
        holds(&here, "whole.tar", "hunter2|anybody", 1),
        (here.capture(0, "--connect-configs all.tar")).and_then(|_| holds(&here, "all.tar", "hunter2", 1)),
        here.capture(3, "--topic pipes pipes.tar").map(drop),
        in_image("mail-", "500"),
        in_image("hunter2", "0"),
        in_image("scrammed", "0"),
        in_branch(&[], "0"),
        in_branch(&["--connect-configs"], "1"),
        asks_for_its_address(),
    ]);
    node.docker(&["rmi", "--force", &tag]).and(checked)
}

pub(super) fn private(scene: &mut Scene) -> Result<()> {
    const AS_OTHER: &str = "setpriv --reuid=4321 --regid=4321 --clear-groups kcat -b $KAFKA_BOOTSTRAP_SERVERS -L -m 3";
    let mut here = Checkout::start(scene)?;
    here.write(&["create --topic orders --partitions 1", "produce --topic orders"])?;
    here.capture(0, "seed.tar")?;
    let run = |code, more: &[&str], script: &str| {
        let command = [&["branch", "seed.tar"], more, &["--", "sh", "-c", script]].concat();
        here.kbo.expect(code, &command)
    };
    let ask = format!(
        "setpriv --reuid=4321 --regid=4321 --clear-groups bash -c \"$(cat {})\" - GET $SCHEMA_REGISTRY_URL/subjects",
        lab::workspace()?.join("xtask/lab/stack/request").display()
    );
    let users = all_of([
        run(1, &["--with-registry"], &ask)
            .and_then(|ran| ran.says("user id 4321"))
            .map(drop),
        run(0, &["--with-registry", "--all-users"], &ask).map(drop),
        run(1, &[], AS_OTHER).and_then(|ran| ran.says("user id 4321")).map(drop),
        run(0, &["--all-users"], AS_OTHER).map(drop),
        run(0, &[], "[ $(stat -c %a $KBO_STATE_DIR) = 700 ]").map(drop),
    ]);

    // As through a tunnel beside a local Kafka.
    let other = start(&here.kbo, &["--empty"])?;
    scene
        .node
        .set("KAFKA_ADVERTISED_LISTENERS", &format!("PLAINTEXT://{other}"));
    scene.node.create()?;
    let replay = format!("replay seed.tar --topic orders --to copy --bootstrap {}", here.source);
    all_of([
        users,
        here.capture(1, "wrong.tar")
            .and_then(|ran| ran.says("another Kafka answers"))
            .map(drop),
        here.expect(1, &replay)
            .and_then(|ran| ran.says("another Kafka answers"))
            .map(drop),
    ])
}
