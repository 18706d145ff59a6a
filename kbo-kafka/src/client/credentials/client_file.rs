//! The file of a client on this machine, as Kafka's tools take it with `--command-config`, or kcat with `-F`.
//!
//! kbo logs in as the same principal as those would, or not at all. Nothing of a broker's own settings is used.

use std::path::Path;

use kbo_core::config::Mechanism;
use kbo_core::ports::endpoints::{ClientEndpoint, KeyPair, Trust};
use kbo_core::ports::login::{AwsKeyFinder, MskIam, Sasl, TokenSource};
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use zeroize::Zeroizing;

use super::bearer::{self, HANDLER, lacking, unfollowed};
use super::source::{Source, as_saved};
use super::{librdkafka, own, stores};
use crate::client::jaas::{self, Jaas};
use crate::settings::surroundings::MAX_FILE;

const MODULES: [&str; 4] = [
    "org.apache.kafka.common.security.plain.PlainLoginModule",
    "org.apache.kafka.common.security.scram.ScramLoginModule",
    bearer::MODULE,
    "software.amazon.msk.auth.iam.IAMLoginModule",
];
/// How the names of Amazon's handlers begin.
const OF_MSK: &str = "software.amazon.msk.auth.iam.IAM";

/// What a client's file says.
#[derive(Debug, Clone, Default)]
pub struct ClientFile {
    /// The given brokers, or else its `bootstrap.servers`.
    pub brokers: Vec<String>,
    pub(super) tls: Option<Trust>,
    pub(super) sasl: Option<Sasl>,
    /// The keys for a Schema Registry are only read if one is used.
    pub(super) source: Option<Source>,
}

impl ClientFile {
    /// Reads the file, which may be a pipe, and all that it names. Without a file, a token command means SASL over TLS. Blocks.
    ///
    /// # Errors
    /// Fails with the key that cannot be used.
    pub fn read(
        brokers: Vec<String>,
        path: Option<&Path>,
        token_command: Option<&str>,
        keys: AwsKeyFinder,
    ) -> Result<Self, NodeError> {
        let (mut source, is_javas) = open(path)?;
        if path.is_none() && token_command.is_some() {
            source.add("security.protocol", "SASL_SSL");
        }
        // Each tool passes over the keys of the other, or refuses them.
        if !is_javas {
            librdkafka::check(&source, token_command.is_some())?;
            librdkafka::rename(&mut source)?;
        }
        let protocol = source
            .get("security.protocol")?
            .map_or("PLAINTEXT".to_owned(), |name| name.to_ascii_uppercase());
        let (has_tls, has_sasl) = match &*protocol {
            "PLAINTEXT" => (false, false),
            "SSL" => (true, false),
            "SASL_PLAINTEXT" => (false, true),
            "SASL_SSL" => (true, true),
            _ => {
                return Err(wrong(format!(
                    "security.protocol in {} is {protocol}, which Kafka does not have",
                    source.what()
                )));
            }
        };
        if token_command.is_some() && !has_sasl {
            return Err(wrong(format!(
                "a token needs SASL, and the security.protocol of {} is {protocol}",
                source.what()
            )));
        }
        let brokers = if brokers.is_empty() {
            let own = source.get("bootstrap.servers")?.unwrap_or_default();
            brokers_in(&own, (!is_javas).then_some(9092))
                .ok_or_else(|| lacking(&source, "HOST:PORT in bootstrap.servers"))?
        } else {
            brokers
        };
        // The hints of the stores are about kbo.toml.
        let tls = has_tls
            .then(|| trust(&mut source, is_javas))
            .transpose()
            .map_err(|error| NodeError { hint: None, ..error })?;
        let sasl = has_sasl
            .then(|| sasl(&mut source, is_javas, token_command, keys))
            .transpose()?;
        Ok(Self {
            brokers,
            tls,
            sasl,
            source: Some(source),
        })
    }

    /// Its login at an address.
    pub fn at(&self, address: String) -> ClientEndpoint {
        let mut sasl = self.sasl.clone();
        if let Some(TokenSource::MskIam(login)) = sasl.as_mut().and_then(Sasl::tokens) {
            let of_address = address
                .split_once(".amazonaws.com")
                .and_then(|(host, _)| host.rsplit('.').next())
                .map(str::to_owned);
            login.region = of_address.or_else(|| {
                ["AWS_REGION", "AWS_DEFAULT_REGION"]
                    .into_iter()
                    .find_map(|name| std::env::var(name).ok())
            });
        }
        ClientEndpoint {
            address,
            tls: self.tls.clone(),
            sasl,
        }
    }
}

/// The addresses in a list of brokers, without the protocols that some vendors put before them. `None` if one is no `HOST:PORT`.
pub fn brokers_in(list: &str, default_port: Option<u16>) -> Option<Vec<String>> {
    let entries = list.split([',', ' ', '\t']).filter(|entry| !entry.is_empty());
    let address = |entry: &str| {
        let entry = entry.split_once("://").map_or(entry, |(_, address)| address);
        match entry.rsplit_once(':') {
            Some((host, port)) => {
                (!host.is_empty() && !host.contains('/') && port.parse::<u16>().is_ok()).then(|| entry.to_owned())
            }
            None => Some(format!("{entry}:{}", default_port?)),
        }
    };
    entries.map(address).collect()
}

/// Also tells whether the file is for Java.
fn open(path: Option<&Path>) -> Result<(Source, bool), NodeError> {
    let Some(path) = path else {
        return Ok((Source::of_command_line(), true));
    };
    let (name, bytes) = (
        path.display().to_string(),
        kbo_disk::regular::bytes_given(path, MAX_FILE),
    );
    let bytes = Zeroizing::new(bytes.map_err(|error| wrong(format!("cannot read {name}: {error}")))?);
    let text = kbo_disk::regular::decoded(&bytes).map(Zeroizing::new);
    if text.as_ref().map_or(&bytes[..], |text| text.as_bytes()).contains(&0) || bytes.starts_with(b"-----BEGIN ") {
        return Err(wrong(format!(
            "{name} has no properties of a client: it may be a keystore or a certificate"
        )));
    }
    let source = Source::here(name, as_saved(&bytes));
    match text.filter(|_| librdkafka::is_meant(source.keys())) {
        Some(text) => Ok((source.beside(librdkafka::parse(&text)), false)),
        None => Ok((source, true)),
    }
}

pub(super) fn trust(source: &mut Source, is_javas: bool) -> Result<Trust, NodeError> {
    refuse(
        source,
        &["ssl.engine.factory.class", "ssl.crl.location", "ssl.engine.location"],
    )?;
    if !is_javas {
        librdkafka::read_files(source)?;
    }
    let has = |key: &str| source.keys().any(|set| set == key);
    if has("ssl.keystore.certificate.chain") != has("ssl.keystore.key") {
        return Err(lacking(
            source,
            "certificate for its key, or no key for its certificate",
        ));
    }
    for (store, inline) in [
        ("ssl.truststore", "ssl.truststore.certificates"),
        ("ssl.keystore", "ssl.keystore.key"),
    ] {
        let (location, kind) = (format!("{store}.location"), format!("{store}.type"));
        let Some(path) = source.get(&location)? else { continue };
        if has(inline) {
            return Err(wrong(format!("{} sets both {location} and {inline}", source.what())));
        }
        if is_javas
            && stores::is_pem(&source.file(&location, &path)?)
            && source.get(&kind)?.is_none_or(|kind| *kind != "PEM")
        {
            return Err(lacking(
                source,
                &format!("{kind}=PEM, and {} is neither JKS nor PKCS12", *path),
            ));
        }
    }
    if is_javas && !has("ssl.truststore.location") && !has("ssl.truststore.certificates") {
        for (property, key) in [
            ("trustStore", "ssl.truststore.location"),
            ("trustStorePassword", "ssl.truststore.password"),
        ] {
            if let Some(value) =
                own::system_property(source.surroundings(), &format!("javax.net.ssl.{property}")).map(str::to_owned)
            {
                source.add(key, &value);
            }
        }
    }
    Ok(Trust {
        authorities: stores::trusted(source)?,
        verify_hostname: !source.skips_hostname_check()?,
        trusts_all: !is_javas
            && source
                .get("enable.ssl.certificate.verification")?
                .is_some_and(|is| is.eq_ignore_ascii_case("false")),
        identity: stores::identity(source)?.map(|(chain, key)| KeyPair { chain, key }),
    })
}

fn sasl(
    source: &mut Source,
    is_javas: bool,
    token_command: Option<&str>,
    keys: AwsKeyFinder,
) -> Result<Sasl, NodeError> {
    let name = source.get("sasl.mechanism")?.map(|name| name.to_string());
    let name = name.or(token_command.map(|_| Mechanism::OAuthBearer.to_string()));
    let name = name.ok_or_else(|| {
        lacking(source, "sasl.mechanism, which then is GSSAPI (Kerberos)")
            .hint("set it to PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER")
    })?;
    // The listener of MSK takes both mechanisms.
    let is_of_msk = name == "AWS_MSK_IAM";
    let mechanism = if is_of_msk {
        Ok(Mechanism::OAuthBearer)
    } else {
        name.parse()
    };
    let mechanism = mechanism.map_err(|_| NodeError {
        hint: None,
        ..unfollowed(source, &format!("sasl.mechanism={name}"))
    })?;
    let jaas = if is_javas {
        entry(source)?
    } else {
        librdkafka::login(source)?
    };
    if let Some(command) = token_command {
        return match mechanism {
            Mechanism::OAuthBearer => Ok(Sasl::of_tokens(
                TokenSource::Command(command.to_owned()),
                bearer::extensions(&jaas),
            )),
            _ => Err(wrong(format!(
                "a token needs OAUTHBEARER, and the sasl.mechanism of {} is {name}",
                source.what()
            ))),
        };
    }
    if !jaas.module.is_empty() && !MODULES.contains(&&*jaas.module) {
        return Err(unfollowed(source, &format!("the login module {}", jaas.module)));
    }
    refuse(source, &["sasl.login.class"])?;
    let mut is_iam = is_of_msk;
    for key in [HANDLER, "sasl.client.callback.handler.class"] {
        match source.get(key)? {
            Some(class) if class.starts_with(OF_MSK) => is_iam = true,
            Some(class) if key != HANDLER || mechanism != Mechanism::OAuthBearer => {
                return Err(unfollowed(source, &format!("{key}={}", *class)));
            }
            _ => {}
        }
    }
    let unfollowed_options = ["awsRoleArn", "awsRoleAccessKeyId", "tokenauth"];
    if let Some(option) = unfollowed_options
        .into_iter()
        .find(|option| jaas.option(option).is_some_and(|value| value.expose() != "false"))
    {
        return Err(unfollowed(source, option));
    }
    if mechanism != Mechanism::OAuthBearer {
        let (user, password) = jaas.option("username").zip(jaas.option("password")).ok_or_else(|| {
            let keys = if is_javas {
                "sasl.jaas.config with a username and a password"
            } else {
                "sasl.username or no sasl.password"
            };
            lacking(source, &format!("{keys}, which {name} needs"))
        })?;
        return Ok(Sasl::new(Some(mechanism), user.expose().to_owned(), password.clone()));
    }
    let profile = jaas.option("awsProfileName").map(|name| name.expose().to_owned());
    let tokens = if is_iam {
        Some(TokenSource::MskIam(MskIam {
            region: None,
            profile,
            keys,
        }))
    } else {
        bearer::tokens(source, &jaas, "")?
    };
    let hint = format!(
        "set {HANDLER} or sasl.oauthbearer.method=oidc; for MSK, set sasl.mechanism=AWS_MSK_IAM; or add --token-command"
    );
    let tokens = tokens.ok_or_else(|| lacking(source, "source of tokens for OAUTHBEARER").hint(hint))?;
    Ok(Sasl::of_tokens(tokens, bearer::extensions(&jaas)))
}

/// The JAAS entry of the file, or the entry `KafkaClient` of the file that the variables name.
fn entry(source: &Source) -> Result<Jaas, NodeError> {
    let of_file = || {
        let file = own::jaas_file(source.surroundings())?;
        jaas::section(&file, "KafkaClient")
            .first()
            .map(|entry| Zeroizing::new((*entry).to_owned()))
    };
    let Some(text) = source.get("sasl.jaas.config")?.or_else(of_file) else {
        return Ok(Jaas::default());
    };
    let unusable = |why| wrong(format!("sasl.jaas.config in {} cannot be used: {why}", source.what()));
    if jaas::section(&Zeroizing::new(format!("A {{ {}\n}};", *text)), "A").len() > 1 {
        return Err(unusable("it has several login modules"));
    }
    jaas::parse(&text).map_err(unusable)
}

fn refuse(source: &Source, keys: &[&str]) -> Result<(), NodeError> {
    source
        .keys()
        .find(|key| keys.contains(key))
        .map_or(Ok(()), |key| Err(unfollowed(source, key)))
}

fn wrong(text: String) -> NodeError {
    NodeError::new(NodeErrorKind::State, text)
}
