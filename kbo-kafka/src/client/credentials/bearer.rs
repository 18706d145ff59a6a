//! Reads where tokens come from, in the spellings of Kafka's own client and of Strimzi's.

use kbo_core::ports::login::{ClientCredentials, Sasl, TokenSource};
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_core::secret::Secret;
use serde_json::{Map, json};

use super::source::Source;
use super::{own, stores, unreadable};
use crate::client::jaas::{self, Jaas};
use crate::settings::properties::SecretProperties;

pub(super) const MODULE: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule";
pub(super) const HANDLER: &str = "sasl.login.callback.handler.class";
pub(super) const ENDPOINT: &str = "sasl.oauthbearer.token.endpoint.url";
pub(super) const OF_KAFKA: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler";
/// Its name from Kafka 3.1 to 3.9.
const SECURED: &str = "org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerLoginCallbackHandler";
const OF_STRIMZI: &str = "io.strimzi.kafka.oauth.client.JaasClientOauthLoginCallbackHandler";

/// The login of a broker to other nodes; `None` if it only checks the tokens of others, or gets its own in a way that kbo lacks.
pub(super) fn of_server(server: &Source) -> Result<Option<Sasl>, NodeError> {
    const KEY: &str = "oauthbearer.sasl.jaas.config";
    let Some(text) = server
        .get(KEY)?
        .or(server.get(&format!("oauthbearer.{}", own::OF_FILE))?)
    else {
        return Ok(None);
    };
    let jaas = jaas::parse(&text).map_err(|why| unreadable(server, KEY, why))?;
    let found = of_node(server, &jaas, "oauthbearer.");
    Ok(found
        .inspect_err(|error| tracing::debug!("the broker's login is not used: {error}"))
        .unwrap_or_default())
}

/// A login in a node's files. `prefix` is that of the handler's key.
pub(super) fn of_node(source: &Source, jaas: &Jaas, prefix: &str) -> Result<Option<Sasl>, NodeError> {
    let tokens = match tokens(source, jaas, prefix)? {
        // The path is the container's. The file is read again for each question.
        Some(TokenSource::File(path)) => {
            let token = source.file(ENDPOINT, &path.to_string_lossy())?;
            Some(TokenSource::Given(Secret::new(String::from_utf8_lossy(&token))))
        }
        other => other,
    };
    Ok(tokens.map(|tokens| Sasl {
        // Anybody can write an unsigned token.
        in_clear: matches!(tokens, TokenSource::Unsecured(_)),
        ..Sasl::of_tokens(tokens, extensions(jaas))
    }))
}

pub(super) fn extensions(jaas: &Jaas) -> Vec<(String, String)> {
    let prefixes = ["extension_", "oauth.sasl.extension.", "unsecuredLoginExtension_"];
    let named = jaas.options.iter().filter_map(|(key, value)| {
        let name = prefixes.iter().find_map(|prefix| key.strip_prefix(prefix))?;
        Some((name.to_owned(), value.expose().to_owned()))
    });
    named.collect()
}

/// `None` if the settings name no source.
pub(super) fn tokens(source: &Source, jaas: &Jaas, prefix: &str) -> Result<Option<TokenSource>, NodeError> {
    match source
        .get(&format!("{prefix}{HANDLER}"))?
        .as_ref()
        .map(|class| class.as_str())
    {
        None => Ok(unsecured(jaas)),
        Some(OF_KAFKA | SECURED) => of_kafka(source, jaas).map(Some),
        Some(OF_STRIMZI) => of_strimzi(source, jaas).map(Some),
        Some(class) => Err(unfollowed(source, &format!("{HANDLER}={class}"))),
    }
}

fn unsecured(jaas: &Jaas) -> Option<TokenSource> {
    let claims = jaas.options.iter().filter_map(|(key, value)| {
        let ((kind, name), value) = (
            key.strip_prefix("unsecuredLogin")?.split_once("Claim_")?,
            value.expose(),
        );
        let value = match kind {
            "Number" => json!(value.parse::<f64>().ok()?),
            // The first character is the separator.
            "List" => value.split(value.chars().next()?).skip(1).collect(),
            _ => json!(value),
        };
        Some((name.to_owned(), value))
    });
    Some(Map::from_iter(claims))
        .filter(|claims| !claims.is_empty())
        .map(TokenSource::Unsecured)
}

fn of_kafka(source: &Source, jaas: &Jaas) -> Result<TokenSource, NodeError> {
    const RETRIEVER: &str = "sasl.oauthbearer.jwt.retriever.class";
    if let Some(key) = source.keys().find(|key| key.starts_with("sasl.oauthbearer.assertion.")) {
        return Err(unfollowed(source, key));
    }
    if let Some(class) = source.get(RETRIEVER)?
        && !["Default", "ClientCredentials", "File"]
            .iter()
            .any(|kind| *class == format!("org.apache.kafka.common.security.oauthbearer.{kind}JwtRetriever"))
    {
        return Err(unfollowed(source, &format!("{RETRIEVER}={}", *class)));
    }
    // Since Kafka 4.1 the keys win over the options.
    let setting = |key: &str, option: &str| {
        let value = source
            .get(&format!("sasl.oauthbearer.{key}"))?
            .map(|value| value.to_string());
        Ok::<_, NodeError>(value.or_else(|| Some(jaas.option(option)?.expose().trim().to_owned())))
    };
    let url = source.get(ENDPOINT)?.ok_or_else(|| lacking(source, ENDPOINT))?;
    if let Some(path) = url.strip_prefix("file:") {
        return Ok(TokenSource::File(path.trim_start_matches("//").into()));
    }
    let is_encoded = setting("header.urlencode", "")?.is_some_and(|is| is.eq_ignore_ascii_case("true"));
    let encoded = |text: String| {
        if is_encoded {
            form_urlencoded::byte_serialize(text.as_bytes()).collect()
        } else {
            text
        }
    };
    let id = setting("client.credentials.client.id", "clientId")?.ok_or_else(|| lacking(source, "client id"))?;
    let secret =
        setting("client.credentials.client.secret", "clientSecret")?.ok_or_else(|| lacking(source, "client secret"))?;
    let tls = source.beside(options(jaas, ""));
    provider(
        &tls,
        url.to_string(),
        encoded(id),
        encoded(secret),
        [("scope", setting("scope", "scope")?)],
    )
}

fn of_strimzi(source: &Source, jaas: &Jaas) -> Result<TokenSource, NodeError> {
    // A system property wins over a variable, and that over an option.
    let setting = |name: &str| {
        let (key, around) = (format!("oauth.{name}"), source.surroundings());
        let outside =
            own::system_property(around, &key).or_else(|| around.variable(&key.replace('.', "_").to_uppercase()));
        outside.or_else(|| Some(jaas.option(&key)?.expose())).map(str::to_owned)
    };
    if let Some(path) = setting("access.token.location") {
        return Ok(TokenSource::File(path.into()));
    }
    if let Some(token) = setting("access.token") {
        return Ok(TokenSource::Given(Secret::new(token)));
    }
    let other_grants = [
        "refresh.token",
        "refresh.token.location",
        "password.grant.username",
        "client.assertion",
        "client.assertion.location",
    ];
    if let Some(name) = other_grants.into_iter().find(|name| setting(name).is_some()) {
        return Err(unfollowed(source, &format!("oauth.{name}")));
    }
    let needed = |name: &str| setting(name).ok_or_else(|| lacking(source, &format!("oauth.{name}")));
    let (tls, fields) = (
        source.beside(options(jaas, "oauth.")),
        ["scope", "audience"].map(|name| (name, setting(name))),
    );
    provider(
        &tls,
        needed("token.endpoint.uri")?,
        needed("client.id")?,
        needed("client.secret")?,
        fields,
    )
}

/// The options with this prefix, without it.
fn options(jaas: &Jaas, prefix: &str) -> SecretProperties {
    let named = jaas
        .options
        .iter()
        .filter_map(|(key, value)| Some((key.strip_prefix(prefix)?.to_owned(), value.expose().to_owned())));
    SecretProperties::new(named.collect())
}

/// `tls` has the endpoint's own `ssl.` settings. Those for the brokers do not apply to it.
fn provider<const N: usize>(
    tls: &Source,
    url: String,
    id: String,
    secret: String,
    fields: [(&str, Option<String>); N],
) -> Result<TokenSource, NodeError> {
    if let Some(key) = tls.keys().find(|key| key.starts_with("ssl.keystore.")) {
        return Err(unfollowed(tls, &format!("{key} for the token endpoint")));
    }
    Ok(TokenSource::Provider(Box::new(ClientCredentials {
        url,
        id,
        secret: Secret::new(secret),
        fields: fields
            .into_iter()
            .filter_map(|(name, value)| Some((name.to_owned(), value?)))
            .collect(),
        authorities: stores::trusted(tls)?,
        trusts_system: false,
        verify_hostname: !tls.skips_hostname_check()?,
    })))
}

pub(super) fn lacking(source: &Source, what: &str) -> NodeError {
    NodeError::new(NodeErrorKind::State, format!("{} has no {what}", source.what()))
}

pub(super) fn unfollowed(source: &Source, what: &str) -> NodeError {
    let error = NodeError::new(
        NodeErrorKind::Declined,
        format!("{} sets {what}, which kbo cannot follow", source.what()),
    );
    error.hint("if it is a way to get a token, name a command that prints one: --token-command, or `sasl_token_command` in kbo.toml")
}
