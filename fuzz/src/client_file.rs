//! The file with a client's settings, in the dialects of Java and of librdkafka.

use std::io::Write;

use kbo_core::ports::node::{NodeError, NodeErrorKind};
use kbo_kafka::client::credentials::ClientFile;

/// The file for `--command-config`, with the logins for Kafka and for a Schema Registry. Nothing connects.
pub fn client_file(data: &[u8]) {
    // With these words it could name any file of this machine. Stores and certificates have targets of their own.
    let letters = String::from_iter(
        data.iter()
            .filter(|byte| byte.is_ascii_alphabetic())
            .map(|byte| char::from(*byte)),
    );
    if !letters.contains("location") && !letters.contains("providers") {
        let _ = read(data);
    }
}

pub(crate) fn read(data: &[u8]) -> Result<(), NodeError> {
    let mut file = tempfile::NamedTempFile::new().expect("a temporary file");
    file.write_all(data).expect("room for a temporary file");
    let no_key = |_: Option<&str>| Err(NodeError::new(NodeErrorKind::State, "no key"));
    let client = ClientFile::read(vec![], Some(file.path()), None, no_key)?;
    for broker in &client.brokers {
        client.at(broker.clone());
    }
    client.registry(None).map(drop)
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let seeds = [
        r#"bootstrap.servers=SASL_SSL://a.example:9093, b.example:9093
security.protocol=SASL_SSL
ssl.endpoint.identification.algorithm=
sasl.mechanism=SCRAM-SHA-512
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
  username="u" password="p";
schema.registry.url=https://u:p%40@schemas.example:8081/path
basic.auth.credentials.source=URL"#,
        r#"bootstrap.servers=a.example:9093
security.protocol=SASL_PLAINTEXT
sasl.mechanism=OAUTHBEARER
sasl.login.callback.handler.class=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler
sasl.oauthbearer.token.endpoint.url=https://login.example/token
sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required clientId="c" clientSecret="s" extension_a="b";"#,
        "bootstrap.servers=b-1.kafka.eu-west-1.amazonaws.com:9098
security.protocol=SASL_SSL
sasl.mechanism=AWS_MSK_IAM
sasl.jaas.config=software.amazon.msk.auth.iam.IAMLoginModule required awsProfileName=\"dev\";",
        "metadata.broker.list=a.example
security.protocol=sasl_ssl
enable.ssl.certificate.verification=false
sasl.mechanisms=PLAIN
sasl.username=u
sasl.password=p\\q
schema.registry.url=http://schemas.example
basic.auth.credentials.source=USER_INFO
basic.auth.user.info=u:p",
        "bootstrap.servers=a.example
security.protocol=sasl_plaintext
sasl.mechanisms=OAUTHBEARER
sasl.oauthbearer.method=oidc
sasl.oauthbearer.client.id=c
sasl.oauthbearer.client.secret=s
sasl.oauthbearer.extensions=a=b,c=d
sasl.oauthbearer.token.endpoint.url=https://login.example/token",
    ];
    seeds.map(Vec::from).into()
}
