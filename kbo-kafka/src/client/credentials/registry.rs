//! The keys of a client's file for its Schema Registry, as Confluent's serialisers take them.

use kbo_core::ports::endpoints::Trust;
use kbo_core::ports::login::{ClientCredentials, Proof, TokenSource};
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_core::secret::Secret;
use reqwest::Url;

use super::bearer::{lacking, unfollowed};
use super::client_file::{ClientFile, trust};
use super::librdkafka;
use super::source::Source;

const PREFIX: &str = "schema.registry.";

/// Where a Schema Registry is, and what lets kbo in.
#[derive(Debug, Clone)]
pub struct RegistryLogin {
    /// At least one. They have neither a password nor a slash at the end.
    pub urls: Vec<String>,
    pub proof: Option<RegistryProof>,
    /// What Confluent Cloud wants beside a token.
    pub headers: Vec<(&'static str, String)>,
    pub trust: Trust,
    /// Whether the system's authorities count beside those of `trust`.
    pub trusts_system: bool,
}

#[derive(Debug, Clone)]
pub enum RegistryProof {
    Basic(String, Secret),
    Bearer(TokenSource),
}

impl ClientFile {
    /// The registry at `urls`, or else the file's own if it names one.
    ///
    /// # Errors
    /// Fails with the key that cannot be used.
    pub fn registry(&self, urls: Option<&str>) -> Result<Option<RegistryLogin>, NodeError> {
        let source = self.source.clone().unwrap_or_else(Source::of_command_line);
        let source = source.with_prefix(PREFIX.to_owned());
        let own = source.get("schema.registry.url")?;
        let Some(urls) = urls.or(own.as_ref().map(|own| own.as_str())) else {
            return Ok(None);
        };
        let (mut addresses, mut of_url) = (vec![], None);
        for text in urls.split(',').map(str::trim) {
            let url = Url::parse(text)
                .ok()
                .filter(|url| ["http", "https"].contains(&url.scheme()));
            let url = url.ok_or_else(|| {
                NodeError::new(NodeErrorKind::State, "the address of the Schema Registry is no URL")
                    .hint("write it with http:// or https://, such as https://schemas:8081")
            })?;
            addresses.push(url.origin().ascii_serialization() + url.path().trim_end_matches('/'));
            let decoded = |text| {
                percent_encoding::percent_decode_str(text)
                    .decode_utf8_lossy()
                    .into_owned()
            };
            let login = url
                .password()
                .map(|password| (decoded(url.username()), Secret::new(decoded(password))));
            of_url = of_url.or(login);
        }
        let mut headers = vec![];
        for (key, header) in [
            ("bearer.auth.logical.cluster", "target-sr-cluster"),
            ("bearer.auth.identity.pool.id", "Confluent-Identity-Pool-Id"),
        ] {
            headers.extend(source.get(key)?.map(|value| (header, value.to_string())));
        }
        let (trust, trusts_system) =
            self.registry_trust(&source, addresses.iter().any(|url| url.starts_with("https:")))?;
        let proof = match self.tokens(&source, &trust)? {
            Some(tokens) => Some(RegistryProof::Bearer(tokens)),
            None => self
                .password(&source, of_url)?
                .map(|(user, password)| RegistryProof::Basic(user, password)),
        };
        Ok(Some(RegistryLogin {
            urls: addresses,
            proof,
            headers,
            trust,
            trusts_system,
        }))
    }

    /// Without keys of its own, the registry gets those for the brokers, and may have a public certificate all the same.
    fn registry_trust(&self, source: &Source, has_tls: bool) -> Result<(Trust, bool), NodeError> {
        let mut own = source.below_prefix(|key| has_tls && key.contains("ssl."));
        let is_javas = !librdkafka::is_meant(own.keys());
        if !is_javas {
            librdkafka::rename(&mut own)?;
        }
        let mut trust = trust(&mut own, is_javas).map_err(|error| {
            NodeError::new(
                error.kind,
                format!("among the keys that begin with {PREFIX}: {}", error.message),
            )
        })?;
        let trusts_system = trust.authorities.is_none();
        if let Some(of_brokers) = self.tls.clone().filter(|_| has_tls) {
            trust.authorities = trust.authorities.or(of_brokers.authorities);
            trust.identity = trust.identity.or(of_brokers.identity);
        }
        Ok((trust, trusts_system))
    }

    fn password(
        &self,
        source: &Source,
        of_url: Option<(String, Secret)>,
    ) -> Result<Option<(String, Secret)>, NodeError> {
        const KEY: &str = "basic.auth.credentials.source";
        let of_key = source.get("basic.auth.user.info")?.map(|text| {
            let (user, password) = text
                .split_once(':')
                .ok_or_else(|| lacking(source, "USER:PASSWORD in basic.auth.user.info"))?;
            Ok((user.to_owned(), Secret::new(password)))
        });
        match (
            source.get(KEY)?.as_ref().map(|name| name.as_str()),
            self.sasl.as_ref().map(|sasl| &sasl.proof),
        ) {
            (None | Some("URL"), _) => of_url.map(Ok).or(of_key).transpose(),
            (Some("USER_INFO"), _) => of_key
                .or(of_url.map(Ok))
                .ok_or_else(|| lacking(source, "basic.auth.user.info"))?
                .map(Some),
            (Some("SASL_INHERIT"), Some(Proof::Password(user, password))) => Ok(Some((user.clone(), password.clone()))),
            (Some(name), _) => Err(unknown(source, KEY, name)),
        }
    }

    fn tokens(&self, source: &Source, trust: &Trust) -> Result<Option<TokenSource>, NodeError> {
        const KEY: &str = "bearer.auth.credentials.source";
        let needed = |name: &str| {
            let key = format!("bearer.auth.{name}");
            Ok::<_, NodeError>(source.get(&key)?.ok_or_else(|| lacking(source, &key))?.to_string())
        };
        let of_brokers = self.sasl.as_ref().map(|sasl| &sasl.proof);
        Ok(Some(
            match (source.get(KEY)?.as_ref().map(|name| name.as_str()), of_brokers) {
                (None, _) if source.get("bearer.auth.token")?.is_none() => return Ok(None),
                (None | Some("STATIC_TOKEN"), _) => TokenSource::Given(Secret::new(needed("token")?)),
                (Some("SASL_OAUTHBEARER_INHERIT"), Some(Proof::Token(tokens, _))) => tokens.clone(),
                (Some("OAUTHBEARER"), _) => TokenSource::Provider(Box::new(ClientCredentials {
                    url: needed("issuer.endpoint.url")?,
                    id: needed("client.id")?,
                    secret: Secret::new(needed("client.secret")?),
                    fields: Vec::from_iter(needed("scope").ok().map(|scope| ("scope".to_owned(), scope))),
                    authorities: trust.authorities.clone(),
                    trusts_system: true,
                    verify_hostname: true,
                })),
                (Some(name), _) => return Err(unknown(source, KEY, name)),
            },
        ))
    }
}

fn unknown(source: &Source, key: &str, name: &str) -> NodeError {
    let error = unfollowed(source, &format!("{key}={name}"));
    error.hint("leave that key out, and set basic.auth.user.info=USER:PASSWORD or bearer.auth.token")
}
