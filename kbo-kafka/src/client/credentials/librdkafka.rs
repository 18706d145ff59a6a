//! Translates the files of kcat and librdkafka, which the clients for Python, Go, Node and .NET have, into the keys of Kafka's own client.

use std::path::Path;

use kbo_core::ports::node::{NodeError, NodeErrorKind};
use zeroize::Zeroizing;

use super::bearer::{HANDLER, OF_KAFKA, lacking, unfollowed};
use super::source::Source;
use crate::client::jaas::Jaas;
use crate::settings::properties::SecretProperties;

/// Keys that only have another name.
const RENAMED: [(&str, &str); 7] = [
    ("metadata.broker.list", "bootstrap.servers"),
    ("sasl.mechanisms", "sasl.mechanism"),
    (
        "sasl.oauthbearer.client.id",
        "sasl.oauthbearer.client.credentials.client.id",
    ),
    (
        "sasl.oauthbearer.client.secret",
        "sasl.oauthbearer.client.credentials.client.secret",
    ),
    ("ssl.ca.pem", "ssl.truststore.certificates"),
    ("ssl.certificate.pem", "ssl.keystore.certificate.chain"),
    ("ssl.key.pem", "ssl.keystore.key"),
];

/// Its other keys that kbo follows.
const OWN: &str = "enable.sasl.oauthbearer.unsecure.jwt enable.ssl.certificate.verification https.ca.location https.ca.pem \
    sasl.oauthbearer.config sasl.oauthbearer.extensions sasl.oauthbearer.method sasl.password sasl.username ssl.ca.location \
    ssl.certificate.location ssl.key.location";

/// The beginnings of keys that it shares with Java, or that change neither identity nor trust.
const HARMLESS: &str = "sasl.kerberos. sasl.mechanism sasl.oauthbearer.client.credentials. sasl.oauthbearer.scope \
    sasl.oauthbearer.token.endpoint.url security.protocol ssl.ca.certificate.stores ssl.cipher.suites ssl.curves.list \
    ssl.endpoint.identification.algorithm ssl.key.password ssl.keystore.location ssl.keystore.password ssl.sigalgs.list";

fn is_own(key: &str) -> bool {
    OWN.split_whitespace()
        .chain(RENAMED.map(|(own, _)| own))
        .any(|own| own == key)
}

/// Whether a file with these keys is for librdkafka alone.
pub(super) fn is_meant<'a>(keys: impl Iterator<Item = &'a str>) -> bool {
    let keys = Vec::from_iter(keys);
    let is_javas =
        |key: &&str| key.starts_with("ssl.truststore.") || key.ends_with(".class") || *key == "sasl.jaas.config";
    keys.iter().any(|key| is_own(key)) && !keys.iter().any(is_javas)
}

/// Reads lines as kcat does: unlike in Java, a backslash is a backslash.
pub(super) fn parse(text: &str) -> SecretProperties {
    let lines = text.lines().map(str::trim).filter(|line| !line.starts_with('#'));
    let pairs = lines.filter_map(|line| line.split_once('='));
    SecretProperties::new(
        pairs
            .map(|(key, value)| (key.trim().to_owned(), value.to_owned()))
            .collect(),
    )
}

/// Refuses what librdkafka would refuse or do, and kbo would pass over.
pub(super) fn check(source: &Source, has_token_command: bool) -> Result<(), NodeError> {
    let is_about_login = |key: &&str| {
        ["ssl.", "sasl.", "security.", "plugin."]
            .iter()
            .any(|family| key.starts_with(family))
    };
    let is_known = |key: &str| is_own(key) || HARMLESS.split_whitespace().any(|start| key.starts_with(start));
    let is_default_grant = source
        .get("sasl.oauthbearer.grant.type")?
        .is_some_and(|grant| *grant == "client_credentials");
    let is_idle = |key: &str| {
        is_default_grant && key == "sasl.oauthbearer.grant.type"
            || has_token_command && key.starts_with("sasl.oauthbearer.")
    };
    let mut others = source.keys().filter(|key| !is_idle(key));
    others
        .find(|key| is_about_login(key) && !is_known(key))
        .map_or(Ok(()), |key| Err(unfollowed(source, key)))
}

pub(super) fn rename(source: &mut Source) -> Result<(), NodeError> {
    for (own, javas) in RENAMED {
        if let Some(value) = source.get(own)? {
            // A line of the file cannot have a line break, so people write these two characters.
            source.add(
                javas,
                &Zeroizing::new(if own.starts_with("ssl.") {
                    value.replace("\\n", "\n")
                } else {
                    value.to_string()
                }),
            );
        }
    }
    Ok(())
}

/// Reads the files for TLS into the keys for their texts.
pub(super) fn read_files(source: &mut Source) -> Result<(), NodeError> {
    for (own, javas, store) in [
        (
            "ssl.ca.location",
            "ssl.truststore.certificates",
            "ssl.truststore.location",
        ),
        (
            "ssl.certificate.location",
            "ssl.keystore.certificate.chain",
            "ssl.keystore.location",
        ),
        ("ssl.key.location", "ssl.keystore.key", "ssl.keystore.location"),
    ] {
        if !source.has(store)
            && let Some(text) = pem(source, own)?
        {
            source.add(javas, &text);
        }
    }
    Ok(())
}

/// The text of the file that a key names, or of all files in its folder. `probe` stands for the system's authorities.
fn pem(source: &Source, key: &str) -> Result<Option<Zeroizing<String>>, NodeError> {
    let Some(path) = source.get(key)?.filter(|path| **path != "probe") else {
        return Ok(None);
    };
    let files = match Path::new(&*path).read_dir() {
        Ok(entries) => entries
            .flatten()
            .filter_map(|entry| source.file(key, entry.path().to_str()?).ok())
            .collect(),
        Err(_) => vec![source.file(key, &path)?],
    };
    let texts = files.iter().filter_map(|bytes| kbo_disk::regular::decoded(bytes));
    let text = Zeroizing::new(Vec::from_iter(texts).join("\n"));
    if !text.contains("-----BEGIN ") {
        let text = format!("{key} in {} names {}, which is not PEM", source.what(), *path);
        return Err(NodeError::new(NodeErrorKind::State, text));
    }
    Ok(Some(text))
}

/// The JAAS entry that Java would need for the same login.
pub(super) fn login(source: &mut Source) -> Result<Jaas, NodeError> {
    let mut options = vec![];
    for (key, option) in [
        ("sasl.username", "username"),
        ("sasl.password", "password"),
        ("https.ca.pem", "ssl.truststore.certificates"),
    ] {
        options.extend(source.get(key)?.map(|value| (option.to_owned(), value.to_string())));
    }
    options.extend(
        pem(source, "https.ca.location")?.map(|text| ("ssl.truststore.certificates".to_owned(), text.to_string())),
    );
    let extensions = source.get("sasl.oauthbearer.extensions")?.unwrap_or_default();
    let extensions = kbo_core::ports::login::extensions(&extensions)
        .ok_or_else(|| lacking(source, "value for one of sasl.oauthbearer.extensions"))?;
    options.extend(
        extensions
            .into_iter()
            .map(|(name, value)| (format!("extension_{name}"), value)),
    );
    let is = |key: &str, value: &str| {
        Ok::<_, NodeError>(source.get(key)?.is_some_and(|set| set.eq_ignore_ascii_case(value)))
    };
    if is("sasl.oauthbearer.method", "oidc")? {
        source.add(HANDLER, OF_KAFKA);
    } else if is("enable.sasl.oauthbearer.unsecure.jwt", "true")? {
        let config = source.get("sasl.oauthbearer.config")?.unwrap_or_default();
        options.extend(
            config
                .split_whitespace()
                .filter_map(|pair| match pair.split_once('=')? {
                    ("principal", name) => Some(("unsecuredLoginStringClaim_sub".to_owned(), name.to_owned())),
                    ("scope", scopes) => Some(("unsecuredLoginListClaim_scope".to_owned(), format!(",{scopes}"))),
                    (name, value) => Some((name.to_owned(), value.to_owned())),
                }),
        );
    }
    let options = options
        .into_iter()
        .map(|(name, value)| (name, kbo_core::secret::Secret::new(value)));
    Ok(Jaas {
        module: String::new(),
        options: options.collect(),
    })
}
