//! The token of Amazon MSK: a request to connect, signed with Signature Version 4, that the broker passes on to IAM.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jiff::Timestamp;
use kbo_core::ports::login::{AwsKey, MskIam};
use openssl::error::ErrorStack;
use openssl::hash::MessageDigest;
use openssl::pkey::PKey;
use openssl::sha::sha256;
use openssl::sign::Signer;

use super::token::{Token, failed};
use crate::client::ClientError;

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const LIFETIME: Duration = Duration::from_secs(900);

pub(super) fn sign_in(login: &MskIam) -> Result<Token, ClientError> {
    let no_region = || failed("the address of the broker names no region of AWS, and AWS_REGION is not set".to_owned());
    let (region, key) = (
        login.region.as_deref().ok_or_else(no_region)?,
        (login.keys)(login.profile.as_deref())?,
    );
    let url =
        signed(&key, region, Timestamp::now()).map_err(|_| failed("the cryptographic library failed".to_owned()))?;
    let url = format!("{url}&User-Agent=kbo%2F{}", env!("CARGO_PKG_VERSION"));
    Token::new(&URL_SAFE_NO_PAD.encode(url), Some(LIFETIME), "the access key")
}

fn signed(key: &AwsKey, region: &str, now: Timestamp) -> Result<String, ErrorStack> {
    let (host, time) = (
        format!("kafka.{region}.amazonaws.com"),
        now.strftime("%Y%m%dT%H%M%SZ").to_string(),
    );
    let scope = [&time[..8], region, "kafka-cluster", "aws4_request"];
    // In the order of their names.
    let query = form_urlencoded::Serializer::new(String::new())
        .append_pair("Action", "kafka-cluster:Connect")
        .append_pair("X-Amz-Algorithm", ALGORITHM)
        .append_pair("X-Amz-Credential", &format!("{}/{}", key.id, scope.join("/")))
        .append_pair("X-Amz-Date", &time)
        .append_pair("X-Amz-Expires", &LIFETIME.as_secs().to_string())
        .extend_pairs(
            key.session
                .iter()
                .map(|session| ("X-Amz-Security-Token", session.expose())),
        )
        .append_pair("X-Amz-SignedHeaders", "host")
        .finish();
    let request = format!("GET\n/\n{query}\nhost:{host}\n\nhost\n{}", hex::encode(sha256(b"")));
    let text = format!(
        "{ALGORITHM}\n{time}\n{}\n{}",
        scope.join("/"),
        hex::encode(sha256(request.as_bytes()))
    );
    let first = format!("AWS4{}", key.secret.expose()).into_bytes();
    let signature = scope.into_iter().chain([&*text]).try_fold(first, |key, part| {
        let key = PKey::hmac(&key)?;
        Signer::new(MessageDigest::sha256(), &key)?.sign_oneshot_to_vec(part.as_bytes())
    })?;
    Ok(format!(
        "https://{host}/?{query}&X-Amz-Signature={}",
        hex::encode(signature)
    ))
}

/// The signatures are those of aws-msk-iam-sasl-signer-python for the same key and time.
#[test]
fn the_signature_is_that_of_amazons_own_signer() {
    use kbo_core::secret::Secret;

    for (session, signature) in [
        (None, "434c7e5dbe4ab0a290356ffd882aff0dd575e0ae27dc2044973931020fb74296"),
        (
            Some("a/b+c="),
            "965e1e30da1bd8e90acefb11cc58aa8ecf4a916951f7cf210484dee8d74183bd",
        ),
    ] {
        let key = AwsKey {
            id: "AKIDEXAMPLE".to_owned(),
            secret: Secret::new("lab/secret+key"),
            session: session.map(Secret::new),
        };
        let url = signed(&key, "eu-west-1", "2026-11-22T03:00:00Z".parse().unwrap()).unwrap();
        assert!(url.ends_with(&format!("&X-Amz-Signature={signature}")), "{url}");
    }
}
