//! Asks an OIDC server for a token, with client credentials.

use std::time::Duration;

use kbo_core::ports::login::ClientCredentials;
use kbo_core::run::report::chain;
use kbo_core::secret::REDACTED;
use kbo_core::text::one_line;
use reqwest::header::{ACCEPT, CONTENT_TYPE};
use reqwest::redirect::Policy;
use reqwest::{Certificate, StatusCode, Url};
use serde_json::Value;
use zeroize::Zeroizing;

use super::token::{LONGEST, Token, failed};
use crate::client::ClientError;

/// Less than a connection to a broker has.
const LIMIT: Duration = Duration::from_secs(8);

pub(super) async fn request(credentials: &ClientCredentials) -> Result<Token, ClientError> {
    let url = Url::parse(&credentials.url).map_err(|error| failed(format!("the token endpoint is no URL: {error}")))?;
    // Its user and its query may have secrets.
    let what = format!(
        "the token endpoint {}{}",
        url.origin().ascii_serialization(),
        url.path()
    );
    let (status, body) = exchange(credentials, url)
        .await
        .map_err(|error| ClientError::NotYet(format!("{what} cannot be asked: {}", chain(&error.without_url()))))?;
    let answer: Value = serde_json::from_slice(&body).unwrap_or_default();
    if status.is_success() {
        let token = answer["access_token"].as_str().unwrap_or_default();
        return Token::new(token, answer["expires_in"].as_u64().map(Duration::from_secs), &what);
    }
    let reasons = ["error", "error_description"]
        .into_iter()
        .filter_map(|field| answer[field].as_str());
    let reasons =
        String::from_iter(reasons.map(|reason| format!(": {reason}"))).replace(credentials.secret.expose(), REDACTED);
    let text = format!(
        "{what} answers the client {} with {status}{:.300}",
        credentials.id,
        one_line(&reasons).to_string()
    );
    if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS {
        Err(ClientError::NotYet(text))
    } else {
        Err(failed(text))
    }
}

async fn exchange(credentials: &ClientCredentials, url: Url) -> reqwest::Result<(StatusCode, Zeroizing<Vec<u8>>)> {
    let mut client = reqwest::Client::builder().timeout(LIMIT).redirect(Policy::none());
    if let Some(pem) = &credentials.authorities {
        let authorities = Certificate::from_pem_bundle(pem.as_bytes())?;
        client = if credentials.trusts_system {
            client.tls_certs_merge(authorities)
        } else {
            client.tls_certs_only(authorities)
        };
        client = client.tls_danger_accept_invalid_hostnames(!credentials.verify_hostname);
    }
    let form = form_urlencoded::Serializer::new(String::new())
        .append_pair("grant_type", "client_credentials")
        .extend_pairs(&credentials.fields)
        .finish();
    let request = client
        .build()?
        .post(url)
        .basic_auth(&credentials.id, Some(credentials.secret.expose()));
    let request = request
        .header(ACCEPT, "application/json")
        .header(CONTENT_TYPE, "application/x-www-form-urlencoded");
    let (mut response, mut body) = (request.body(form).send().await?, Zeroizing::new(vec![]));
    while body.len() <= LONGEST
        && let Some(piece) = response.chunk().await?
    {
        body.extend_from_slice(&piece);
    }
    Ok((response.status(), body))
}
