//! The cluster of VMs with TLS and passwords: the properties of nodes and clients, and the migration from plaintext.
//!
//! Clients and brokers use SASL_SSL for brokers. Controllers use SSL and require a client certificate. All keystores
//! contain the same wildcard certificate from the lab's own authority, in a different format on each node. kbo.toml
//! has no credentials, so that kbo has to find them: in a broker's client.properties if it exists, otherwise in the
//! properties of Kafka itself.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use super::authority::{Authority, Key, Set, Usage, Validity, write_secret};
use super::kafka::{self, Node, Role};
use super::shell::Cmd;
use super::ssh_cluster::{CERTIFICATES, SECRETS};
use super::{DOMAIN, Lab};

/// SASL mechanism that clients and brokers use.
const MECHANISM: &str = "SCRAM-SHA-512";
/// All mechanisms that the brokers offer.
pub(crate) const MECHANISMS: [&str; 3] = [MECHANISM, "SCRAM-SHA-256", "PLAIN"];
/// All users: the brokers, and the lab's client.
const USERS: [&str; 2] = ["broker", "lab"];

/// A keystore format: Kafka's name for it, and the extension of kbo's files.
#[derive(Clone, Copy)]
struct Format {
    kind: &'static str,
    ending: &'static str,
}

const PKCS12: Format = Format {
    kind: "PKCS12",
    ending: "p12",
};
const JKS: Format = Format {
    kind: "JKS",
    ending: "jks",
};
const PEM: Format = Format {
    kind: "PEM",
    ending: "pem",
};

/// Returns the folder with the current certificate set, as an ACME client would write it.
pub(crate) fn source(lab: &Lab) -> PathBuf {
    lab.dir().join("acme")
}

/// Returns the lab's certificate authority.
pub(crate) fn authority(lab: &Lab) -> Result<Authority> {
    Authority::open(&lab.dir().join("authority"))
}

/// Issues a new certificate set and replaces the current one.
pub(crate) fn renew(lab: &Lab, key: Key) -> Result<Set> {
    let set = authority(lab)?.issue(DOMAIN, Validity::FRESH, key, Usage::Both)?;
    set.write(&source(lab), DOMAIN)?;
    Ok(set)
}

/// Returns the password file of a user, or for `stores` that of the keystores. Creates it on first use.
pub(crate) fn password_file(lab: &Lab, of: &str) -> Result<PathBuf> {
    let dir = lab.dir().join("passwords");
    fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
    let path = dir.join(of);
    if !path.exists() {
        write_secret(&path, &Cmd::new("openssl").args(["rand", "-hex", "16"]).output()?)?;
    }
    Ok(path)
}

fn password(lab: &Lab, of: &str) -> Result<String> {
    let path = password_file(lab, of)?;
    let text = fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
    Ok(text.trim().to_owned())
}

/// Returns the `[certs]` table for kbo.toml. The files in it need not exist until the lab is secured.
pub(super) fn certs_toml(dir: &Path) -> String {
    format!(
        "\n[certs]\nsource = {:?}\ndomain = \"{DOMAIN}\"\noutput = {:?}\nformats = [\"pkcs12\", \"jks\", \"pem\"]\n\
         password_file = {:?}\ndir = \"{CERTIFICATES}\"\n",
        dir.join("acme"),
        dir.join("certs"),
        dir.join("passwords/stores"),
    )
}

/// Returns the addresses of the brokers, with the host names in their certificates.
pub(super) fn bootstrap(nodes: &[Node]) -> String {
    let brokers = nodes.iter().filter(|node| node.role == Role::Broker);
    brokers
        .map(|node| format!("{}:9092", node.host()))
        .collect::<Vec<_>>()
        .join(",")
}

/// Migrates the running plaintext cluster to TLS, with the same steps as an operator.
pub(crate) fn secure(lab: &Lab, kbo: &Path) -> Result<()> {
    let run = |args: &[&str]| {
        Cmd::new(kbo)
            .arg("--config")
            .arg(lab.config_path())
            .args(args)
            .run()
            .context("the lab is running, but not secured")
    };
    crate::say("lab: creating users and keystores, enabling TLS");
    prepare(lab)?;
    run(&["stop"])?;
    switch(lab)?;
    run(&["certs", "make"])?;
    run(&["certs", "deploy"])?;
    run(&["start"])?;
    lab.await_start(&[])
}

/// Prepares the migration: certificates, passwords, and the users, which can only be created while the cluster is
/// running.
pub(crate) fn prepare(lab: &Lab) -> Result<Set> {
    password_file(lab, "stores")?;
    for user in USERS {
        let file = password_file(lab, user)?;
        lab.client_run([
            "scram-user",
            "--user",
            user,
            "--password-file",
            &file.display().to_string(),
        ])?;
    }
    renew(lab, Key::Ec)
}

/// Changes the properties of the stopped nodes and of the lab's client to TLS.
pub(crate) fn switch(lab: &Lab) -> Result<()> {
    for node in lab.nodes() {
        let path = lab.config_dir(&node.name)?.join("server.properties");
        let text = fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
        fs::write(&path, kafka::with_values(&text, &server(lab, node)?))
            .with_context(|| format!("cannot write {}", path.display()))?;
    }
    for node in lab
        .nodes()
        .iter()
        .filter(|node| node.id % 2 == 0 && node.role == Role::Broker)
    {
        let path = lab.config_dir(&node.name)?.join("client.properties");
        write_secret(&path, &client(lab, SECRETS)?)?;
    }
    write_secret(
        &lab.client_properties(),
        &client(lab, &lab.dir().join("certs").display().to_string())?,
    )
}

/// Makes the lab's client use plaintext again, after a restore has changed the nodes back.
pub(crate) fn forget(lab: &Lab) -> Result<()> {
    let path = lab.client_properties();
    fs::remove_file(&path).with_context(|| format!("cannot remove {}", path.display()))
}

/// Returns the properties of a client whose truststore is in the folder `stores`.
fn client(lab: &Lab, stores: &str) -> Result<String> {
    Ok(format!(
        "security.protocol=SASL_SSL\n\
         sasl.mechanism={MECHANISM}\n\
         sasl.jaas.config={}\n\
         ssl.truststore.type=PKCS12\n\
         ssl.truststore.location={stores}/truststore.p12\n\
         ssl.truststore.password={}\n",
        scram("lab", &password(lab, "lab")?),
        password(lab, "stores")?
    ))
}

fn scram(user: &str, password: &str) -> String {
    format!(
        "org.apache.kafka.common.security.scram.ScramLoginModule required username=\"{user}\" password=\"{password}\";"
    )
}

/// Returns the node's properties that differ from plaintext.
fn server(lab: &Lab, node: &Node) -> Result<Vec<(&'static str, String)>> {
    let voters = lab.nodes().iter().filter(|other| other.role == Role::Controller);
    let voters: Vec<String> = voters
        .map(|other| format!("{}@{}:9093", other.id, other.host()))
        .collect();
    let host = node.host();
    let mut values = vec![
        ("controller.quorum.voters", voters.join(",")),
        (
            "listener.security.protocol.map",
            "CONTROLLER:SSL,SASL_SSL:SASL_SSL,PLAINTEXT:PLAINTEXT".to_owned(),
        ),
    ];
    values.extend(stores(lab, node)?);
    match node.role {
        Role::Controller => values.extend([
            ("listeners", format!("CONTROLLER://{host}:9093")),
            ("listener.name.controller.ssl.client.auth", "required".to_owned()),
        ]),
        Role::Broker | Role::Combined => values.extend([
            ("listeners", format!("SASL_SSL://{host}:9092")),
            ("advertised.listeners", format!("SASL_SSL://{host}:9092")),
            ("inter.broker.listener.name", "SASL_SSL".to_owned()),
            ("sasl.enabled.mechanisms", MECHANISMS.join(",")),
            ("sasl.mechanism.inter.broker.protocol", MECHANISM.to_owned()),
            (
                "listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config",
                scram("broker", &password(lab, "broker")?),
            ),
            // Kafka requires a login module for each mechanism it offers.
            (
                "listener.name.sasl_ssl.scram-sha-256.sasl.jaas.config",
                "org.apache.kafka.common.security.scram.ScramLoginModule required;".to_owned(),
            ),
            (
                "listener.name.sasl_ssl.plain.sasl.jaas.config",
                format!(
                    "org.apache.kafka.common.security.plain.PlainLoginModule required user_lab=\"{}\";",
                    password(lab, "lab")?
                ),
            ),
        ]),
    }
    Ok(values)
}

/// Returns the keystore properties. Each format is used by one controller and one broker.
fn stores(lab: &Lab, node: &Node) -> Result<Vec<(&'static str, String)>> {
    let Format { kind, ending } = [PKCS12, JKS, PEM][node.id as usize % 3];
    let mut values = vec![
        ("ssl.keystore.type", kind.to_owned()),
        ("ssl.keystore.location", format!("{SECRETS}/keystore.{ending}")),
        ("ssl.truststore.type", kind.to_owned()),
        ("ssl.truststore.location", format!("{SECRETS}/truststore.{ending}")),
    ];
    if kind != PEM.kind {
        let password = password(lab, "stores")?;
        values.push(("ssl.keystore.password", password.clone()));
        values.push(("ssl.key.password", password.clone()));
        values.push(("ssl.truststore.password", password));
    }
    Ok(values)
}
