//! A Kafka that only takes the tokens of an OIDC server, which expire within a capture.

use std::fs;
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Result, ensure};

use super::{Checkout, Scene, committed};
use crate::e2e::data;
use crate::e2e::nodes::wait_until;
use crate::lab;

const OAUTH: &str = "org.apache.kafka.common.security.oauthbearer";
const SECRET: &str = "lab-client-secret";

/// Only a token for the scope `kafka` has the audience that the broker wants.
const SERVER: &str = r#"JSON_CONFIG={"tokenCallbacks": [{"issuerId": "lab", "tokenExpiry": 10, "requestMappings": [
    {"requestParam": "scope", "match": "kafka", "claims": {"sub": "${clientId}", "aud": ["brokers"]}}]}]}"#;

const ASK: &str = "import json, sys, urllib.request
form = b'grant_type=client_credentials&scope=kafka&client_id=script&client_secret=a'
print(json.load(urllib.request.build_opener(urllib.request.ProxyHandler({})).open(sys.argv[1], form))['access_token'])";

pub(super) fn only(scene: &mut Scene) -> Result<()> {
    let jars = lab::artifact("no.nav.security", "mock-oauth2-server", "2.1.10")?;
    let (name, volume) = (
        format!("{}-oidc", scene.node.name),
        format!("--volume={}:/oidc:ro", jars.display()),
    );
    let java = [
        "java",
        "-Xmx128m",
        "-XX:TieredStopAtLevel=1",
        "-cp",
        "/oidc/*",
        "no.nav.security.mock.oauth2.StandaloneMockOAuth2ServerKt",
    ];
    let run = [
        "run",
        "--detach",
        "--name",
        &name,
        "--env",
        SERVER,
        &volume,
        &scene.node.image,
    ];
    scene.node.docker(&[&run[..], &java].concat())?;
    let proven = with_server(scene, &name);
    scene.node.docker(&["rm", "--force", "--volumes", &name]).and(proven)
}

fn with_server(scene: &mut Scene, name: &str) -> Result<()> {
    let ip = scene.node.docker(&[
        "inspect",
        "--format={{.NetworkSettings.Networks.bridge.IPAddress}}",
        name,
    ])?;
    let address = format!("{}:8080", ip.trim());
    wait_until("the OIDC server listens", Duration::from_secs(60), || {
        Ok(TcpStream::connect(&address).is_ok())
    })?;
    let (url, keys) = (
        format!("http://{address}/lab/token"),
        format!("http://{address}/lab/jwks"),
    );
    let jaas =
        format!(r#"{OAUTH}.OAuthBearerLoginModule required clientId="java" clientSecret="{SECRET}" scope="kafka";"#);
    let port = scene.node.port;
    scene.node.set_all(&format!(
        "LISTENERS=OIDC://:{port},CONTROLLER://:9093
        ADVERTISED_LISTENERS=OIDC://localhost:{port}
        LISTENER_SECURITY_PROTOCOL_MAP=OIDC:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT
        INTER_BROKER_LISTENER_NAME=OIDC
        SASL_ENABLED_MECHANISMS=OAUTHBEARER
        SASL_MECHANISM_INTER_BROKER_PROTOCOL=OAUTHBEARER
        SASL_OAUTHBEARER_TOKEN_ENDPOINT_URL={url}
        SASL_OAUTHBEARER_JWKS_ENDPOINT_URL={keys}
        SASL_OAUTHBEARER_EXPECTED_AUDIENCE=brokers
        SASL_OAUTHBEARER_EXPECTED_ISSUER=http://{address}/lab
        SASL_OAUTHBEARER_CLOCK_SKEW_SECONDS=1
        CONNECTIONS_MAX_REAUTH_MS=60000
        LISTENER_NAME_OIDC_OAUTHBEARER_SASL_JAAS_CONFIG={jaas}
        LISTENER_NAME_OIDC_OAUTHBEARER_SASL_LOGIN_CALLBACK_HANDLER_CLASS={OAUTH}.OAuthBearerLoginCallbackHandler
        LISTENER_NAME_OIDC_OAUTHBEARER_SASL_SERVER_CALLBACK_HANDLER_CLASS={OAUTH}.OAuthBearerValidatorCallbackHandler
        OPTS=-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={url},{keys}"
    ));
    let mut here = Checkout::start(scene)?;
    let bare = format!(
        "bootstrap.servers={}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n",
        here.source
    );
    let librdkafka = format!(
        "{bare}sasl.oauthbearer.method=oidc\nsasl.oauthbearer.token.endpoint.url={url}\nsasl.oauthbearer.client.id=python\n\
         sasl.oauthbearer.client.secret={SECRET}\nsasl.oauthbearer.extensions=logicalCluster=a\nsasl.oauthbearer.scope="
    );
    let strimzi = format!(
        "{bare}sasl.login.callback.handler.class=io.strimzi.kafka.oauth.client.JaasClientOauthLoginCallbackHandler\n\
         sasl.jaas.config={OAUTH}.OAuthBearerLoginModule required oauth.token.endpoint.uri=\"{url}\" oauth.client.id=\"strimzi\" \
         oauth.client.secret=\"{SECRET}\" oauth.scope=\"kafka\";"
    );
    let java = format!(
        "{bare}sasl.oauthbearer.token.endpoint.url={url}\nsasl.jaas.config={jaas}\n\
         sasl.login.callback.handler.class={OAUTH}.OAuthBearerLoginCallbackHandler"
    );
    let (own, other) = (format!("{librdkafka}kafka"), format!("{librdkafka}mail"));
    for (name, text) in [
        ("java", &*java),
        ("strimzi", &strimzi),
        ("librdkafka", &own),
        ("other", &other),
        ("bare", &bare),
        ("ask.py", ASK),
        ("secret", SECRET),
    ] {
        fs::write(here.folder.join(name), text)?;
    }
    here.login = Some(here.folder.join("java").display().to_string());
    let command = format!("python3 {}/ask.py {url}", here.folder.display());
    captured(&mut here, &command)?;
    backed_up(scene, &mut here, &url, &command)?;
    let log = [scene.kbo.output_since(0), here.kbo.output_since(0)].concat();
    // Each JWT begins so.
    ensure!(
        !log.contains(SECRET) && !log.contains("eyJ"),
        "kbo has printed a secret or a token"
    );
    Ok(())
}

fn captured(here: &mut Checkout, command: &str) -> Result<()> {
    here.fill()?;
    here.write(&[
        "release",
        "create --topic bulk --partitions 1",
        "produce --topic bulk --records 1500 --batch-size 16384",
    ])?;
    here.expect(1, "capture -vv --command-config other seed.tar")?
        .says("refused the token")?;
    for file in ["java", "strimzi"] {
        here.expect(0, &format!("capture -vv --command-config {file} {file}.tar"))?
            .says("5 topics")?;
    }
    here.kbo.expect(
        0,
        &[
            "capture",
            "-vv",
            "--command-config=bare",
            "--token-command",
            command,
            "script.tar",
        ],
    )?;
    // It takes as long as two tokens last.
    here.capture_slowly("--command-config librdkafka seed.tar")?
        .end()?
        .expect(0)?;
    let digest = here.ask("digest")?;
    here.goes_on(&digest)?;
    here.expect(
        0,
        "replay -vv seed.tar --topic bulk --to copy --command-config librdkafka",
    )?;
    ensure!(
        committed(&here.ask("digest --topic copy")?, "copy") == committed(&digest, "bulk"),
        "the replay has other records"
    );
    Ok(())
}

fn backed_up(scene: &Scene, here: &mut Checkout, url: &str, command: &str) -> Result<()> {
    let (config, digest) = (scene.dir.join("kbo.toml"), here.ask("digest")?);
    let usual = fs::read_to_string(&config)?;
    let configure = |login: &str| fs::write(&config, format!("{usual}\n[kafka]\n{login}\n"));
    // The broker lends its own login.
    scene.kbo.expect(0, &["backup", "-vv", "--cold"])?;
    configure("sasl_token_command = 'echo no-token'")?;
    scene
        .kbo
        .expect(3, &["restore", "latest", "--yes"])?
        .says("OAUTHBEARER")?;
    configure(&format!("sasl_token_command = {command:?}"))?;
    here.ask("produce --topic bulk --records 10")?;
    scene.kbo.expect(0, &["restore", "-vv", "latest", "--yes"])?;
    data::same(&digest, &here.ask("digest")?)?;
    let secret = here.folder.join("secret");
    configure(&format!(
        "sasl_token_url = {url:?}\nsasl_username = 'kbo'\nsasl_password_file = {secret:?}\nsasl_scope = 'kafka'"
    ))?;
    scene.kbo.expect(0, &["backup", "-vv", "--instant"])?;
    scene
        .kbo
        .expect(0, &["capture", "-vv", &here.folder.join("found.tar").to_string_lossy()])?
        .says("6 topics")
        .map(drop)
}
