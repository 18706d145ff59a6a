//! The keys of a client's file, against a stand-in for a registry with TLS.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::mpsc::{Receiver, channel};

use kbo_core::run::cancel::Cancel;
use kbo_kafka::client::credentials::ClientFile;
use openssl::asn1::Asn1Time;
use openssl::hash::MessageDigest;
use openssl::pkey::PKey;
use openssl::rsa::Rsa;
use openssl::ssl::{SslAcceptor, SslMethod};
use openssl::x509::extension::SubjectAlternativeName;
use openssl::x509::{X509, X509Name};

use crate::RegistryClient;

/// Returns its port, its certificate, and the login of each request. It refuses the token `wrong`, and quotes it.
fn stand_in() -> (u16, Vec<u8>, Receiver<String>) {
    let (key, mut name) = (
        PKey::from_rsa(Rsa::generate(2048).unwrap()).unwrap(),
        X509Name::builder().unwrap(),
    );
    name.append_entry_by_text("CN", "localhost").unwrap();
    let (name, mut builder) = (name.build(), X509::builder().unwrap());
    builder
        .set_subject_name(&name)
        .and(builder.set_issuer_name(&name))
        .and(builder.set_pubkey(&key))
        .unwrap();
    let [from, until] = [0, 1].map(|days| Asn1Time::days_from_now(days).unwrap());
    builder
        .set_not_before(&from)
        .and(builder.set_not_after(&until))
        .unwrap();
    let names = SubjectAlternativeName::new()
        .dns("localhost")
        .build(&builder.x509v3_context(None, None));
    builder
        .set_version(2)
        .and(builder.append_extension(names.unwrap()))
        .unwrap();
    builder.sign(&key, MessageDigest::sha256()).unwrap();
    let (certificate, mut acceptor) = (
        builder.build(),
        SslAcceptor::mozilla_intermediate(SslMethod::tls()).unwrap(),
    );
    acceptor
        .set_certificate(&certificate)
        .and(acceptor.set_private_key(&key))
        .unwrap();
    let (acceptor, listener, (sender, logins)) =
        (acceptor.build(), TcpListener::bind("127.0.0.1:0").unwrap(), channel());
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for mut client in listener
            .incoming()
            .flatten()
            .filter_map(|client| acceptor.accept(client).ok())
        {
            let mut head = BufReader::new(&mut client)
                .lines()
                .map_while(Result::ok)
                .take_while(|line| !line.is_empty());
            let login = head
                .find_map(|line| Some(line.strip_prefix("authorization: ")?.to_owned()))
                .unwrap_or_default();
            let (status, body) = if login == "Bearer wrong" {
                (401, r#"{"message":"wrong is no token"}"#)
            } else {
                (200, "[]")
            };
            sender.send(login).unwrap();
            write!(
                client,
                "HTTP/1.1 {status} -\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
                body.len()
            )
            .unwrap();
        }
    });
    (port, certificate.to_pem().unwrap(), logins)
}

#[test]
fn the_usual_keys_give_the_address_the_login_and_the_authority() {
    let ((port, certificate, logins), folder) = (stand_in(), tempfile::tempdir().unwrap());
    let (authority, file) = (folder.path().join("ca.pem"), folder.path().join("client.properties"));
    std::fs::write(&authority, certificate).unwrap();
    let connect = |user: &str, keys: &str| {
        let text = format!("bootstrap.servers=kafka:9092\nschema.registry.url=https://{user}localhost:{port}/\n{keys}");
        std::fs::write(&file, text.replace("CA", authority.to_str().unwrap())).unwrap();
        let file = ClientFile::read(vec![], Some(&file), None, |_| unreachable!()).unwrap();
        let client = RegistryClient::connect(file.registry(None).unwrap().unwrap(), Cancel::default());
        client
            .map(|client| client.url().to_owned())
            .map_err(|error| error.message)
    };
    const BASIC: &str = "Basic YW5uOnA6QA==";
    let own = "schema.registry.ssl.ca.location=CA\n";
    let javas = "schema.registry.ssl.truststore.type=PEM\nschema.registry.ssl.truststore.location=CA\n";
    let of_brokers =
        "security.protocol=SASL_SSL\nssl.ca.location=CA\nsasl.mechanism=PLAIN\nsasl.username=ann\nsasl.password=p:@\n";
    for (user, trust, keys, expected) in [
        ("", own, "", ""),
        ("ann:p%3A%40@", own, "", BASIC),
        (
            "",
            javas,
            "basic.auth.credentials.source=USER_INFO\nbasic.auth.user.info=ann:p:@",
            BASIC,
        ),
        ("", own, "schema.registry.basic.auth.user.info=ann:p:@", BASIC),
        ("", own, "bearer.auth.token=abc", "Bearer abc"),
        ("", of_brokers, "basic.auth.credentials.source=SASL_INHERIT", BASIC),
        ("", of_brokers, "", ""),
    ] {
        assert_eq!(
            connect(user, &format!("{trust}{keys}")),
            Ok(format!("https://localhost:{port}")),
            "{keys}"
        );
        assert_eq!(logins.try_recv().unwrap(), expected, "{user}{keys}");
    }
    let untrusted = connect("ann:secret@", "").unwrap_err();
    assert!(
        untrusted.contains("certificate") && !untrusted.contains("secret"),
        "{untrusted}"
    );
    assert!(logins.try_recv().is_err());
    let refused = connect("", &format!("{own}bearer.auth.token=wrong")).unwrap_err();
    assert!(refused.contains("401") && !refused.contains("wrong"), "{refused}");
}
