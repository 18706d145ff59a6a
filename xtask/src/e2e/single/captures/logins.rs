//! kbo takes a client's file as the tool does for which it was written.

use std::fs;

use anyhow::{Context, Result, ensure};

use super::{Checkout, Scene, committed};
use crate::lab::{self, Single};

const USERS: [&str; 3] = ["alice", "bob", "carol"];

const BROKER: &str = r#"SASL_ENABLED_MECHANISMS=PLAIN,SCRAM-SHA-512,OAUTHBEARER
    SSL_KEYSTORE_TYPE=PEM
    SSL_KEYSTORE_LOCATION=/mnt/keys/broker.pem
    SSL_TRUSTSTORE_TYPE=PEM
    SSL_TRUSTSTORE_LOCATION=/mnt/keys/root.crt
    SSL_PRINCIPAL_MAPPING_RULES=RULE:^CN=(.*)$/$1/
    LISTENER_NAME_MTLS_SSL_CLIENT_AUTH=required
    AUTHORIZER_CLASS_NAME=org.apache.kafka.metadata.authorizer.StandardAuthorizer
    SUPER_USERS=User:ANONYMOUS
    LISTENER_NAME_CLEAR_OAUTHBEARER_SASL_JAAS_CONFIG=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required unsecuredLoginStringClaim_sub="a";
    LISTENER_NAME_SECURE_SASL_ENABLED_MECHANISMS=PLAIN,SCRAM-SHA-512
    OPTS=-Djava.security.auth.login.config=/mnt/keys/broker.jaas"#;

pub(super) fn alike(scene: &mut Scene) -> Result<()> {
    let mut here = Checkout::new(scene, format!("localhost:{}", scene.node.port), 1)?;
    let sources = lab::workspace()?.join("xtask/lab/logins");
    here.sh(&format!("sh {}/keys.sh", sources.display()))?;
    let mut table = fs::read_to_string(sources.join("files.txt"))?;
    for (name, protocol) in [("CLEAR", "SASL_PLAINTEXT"), ("SECURE", "SASL_SSL"), ("MTLS", "SSL")] {
        let port = scene.node.listen(name, protocol, None)?;
        table = table.replace(&format!("@{name}"), &format!("localhost:{port}"));
    }
    scene.node.set_all(BROKER);
    scene
        .node
        .mounts
        .push(format!("{}:/mnt/keys:ro", here.folder.display()));
    scene.start()?;
    here.ask(&format!(
        "scram-user --user bob --password-file {}/bob.password",
        here.folder.display()
    ))?;
    for user in USERS {
        here.write(&[
            &format!("create --topic of-{user} --partitions 1"),
            &format!("produce --topic of-{user} --records 5"),
            &format!("allow --user {user} --prefix of-{user} --operations ALL"),
        ])?;
    }
    let jars = Single::jars()?;
    let mut differences = vec![];
    for entry in table.split("\n== ").skip(1) {
        let (head, text) = entry.split_once('\n').context("an entry has no file")?;
        let [tool, expected, what] = head.splitn(3, ' ').collect::<Vec<_>>()[..] else {
            anyhow::bail!("{head} names no tool and user");
        };
        // A line that begins with `$` prepares the shell of both.
        let (shell, text) = text
            .strip_prefix("$ ")
            .and_then(|rest| rest.split_once('\n'))
            .unwrap_or((":", text));
        let peer = if tool == "java" {
            fs::write(
                here.folder.join("file"),
                format!("{text}\nrequest.timeout.ms=4000\ndefault.api.timeout.ms=6000\n"),
            )?;
            let broker = text
                .lines()
                .find_map(|line| line.strip_prefix("bootstrap.servers="))
                .context(what.to_owned())?;
            format!(
                "java $KAFKA_OPTS -XX:TieredStopAtLevel=1 -cp '{}/*' org.apache.kafka.tools.TopicCommand --list --bootstrap-server '{broker}' --command-config",
                jars.display()
            )
        } else {
            fs::write(here.folder.join("file"), text)?;
            "kcat -L -m 4 -F".to_owned()
        };
        let user = |command: &str| -> Result<(&str, String)> {
            let said = here.sh(&format!("rm -f seed.tar; {shell}; {{ {command}; }} 2>&1 || true"))?;
            Ok((
                USERS
                    .into_iter()
                    .find(|user| said.contains(&format!("of-{user}")))
                    .unwrap_or("nobody"),
                said,
            ))
        };
        let kbo = std::path::absolute(here.kbo.program())?;
        let kbo = format!(
            "cat file | {0} capture --command-config /dev/stdin seed.tar && {0} topics seed.tar",
            kbo.display()
        );
        for (name, (found, said)) in [(tool, user(&format!("{peer} file"))?), ("kbo", user(&kbo)?)] {
            if found != expected {
                differences.push(format!("{what}: {name} is {found}, not {expected}: {said:.600}"));
            }
        }
        if what.contains("intermediate") && expected != "nobody" {
            here.expect(
                0,
                &format!("replay seed.tar --topic of-{expected} --to of-{expected}-copy --command-config file"),
            )?;
            let digest = here.ask("digest")?;
            ensure!(
                committed(&digest, &format!("of-{expected}-copy"))["count"] == 5,
                "the replay has made {digest}"
            );
        }
    }
    ensure!(differences.is_empty(), "{}", differences.join("\n"));
    Ok(())
}
