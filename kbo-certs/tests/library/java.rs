//! Compares kbo's verdict on a set with Java's: a Java client and server make a TLS handshake with the stores that kbo
//! would create.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use kbo_certs::check::{Code, Expectation, Host, Report, check};
use kbo_certs::set::{Options, WildcardSet};
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::pkey::{Id, PKey, Private};

use crate::support::{Authority, DAY, Wish, authority, ec, options, p256, sign};

/// A leaf that is valid while the tests run, since Java uses the current time.
fn leaf() -> Wish {
    let now = jiff::Timestamp::now().as_second();
    Wish {
        from: now - DAY,
        until: now + 60 * DAY,
        ..Wish::leaf()
    }
}

fn above(name: &str) -> Wish {
    Wish {
        name: name.to_owned(),
        dns: vec![],
        is_ca: true,
        until: leaf().until + 1000 * DAY,
        serial: 7,
        ..leaf()
    }
}

fn with_key(wanted: &Wish, key: PKey<Private>, issuer: Option<&Authority>) -> Authority {
    let certificate = sign(wanted, &key, issuer);
    Authority { key, certificate }
}

/// Named sets with kbo's report on each, and a folder with the same sets for Java.
#[derive(Default)]
struct Cases(Vec<(String, Report)>, Option<tempfile::TempDir>);

impl Cases {
    /// Checks a set with kbo, and writes for Java what a store of it would contain.
    fn add(&mut self, name: &str, chain: &[&Authority], host: &str, pem: bool) {
        let all: Vec<u8> = chain.iter().flat_map(|one| one.pem()).collect();
        let now = jiff::Timestamp::now();
        let files = [("key", chain[0].key_pem()), ("all", all)];
        let set = WildcardSet::from_files(files, &Options { now, ..options() }).unwrap();
        let expected = Expectation {
            hosts: vec![Host {
                node: "b1".to_owned(),
                host: host.to_owned(),
            }],
            pem,
            ..Expectation::at(now)
        };
        let folder = self
            .1
            .get_or_insert_with(|| tempfile::tempdir().unwrap())
            .path()
            .join(name);
        std::fs::create_dir(&folder).unwrap();
        let encode = |label: &str, der: &[u8]| kbo_certs::pem::encode(label, der).to_string();
        let certificates = |of: Vec<&kbo_certs::certificate::Parsed>| -> String {
            of.into_iter()
                .map(|one| encode("CERTIFICATE", &one.certificate().0))
                .collect()
        };
        let write = |name: &str, text: String| std::fs::write(folder.join(name), text).unwrap();
        write("key.pem", encode("PRIVATE KEY", set.key().unwrap().private().pkcs8()));
        write("chain.pem", certificates(set.served().iter().collect()));
        write("trust.pem", certificates(set.anchors()));
        write("host", host.to_owned());
        if pem {
            // The key types that DefaultSslEngineFactory tries in Kafka 2.7 to 4.1.
            write("kinds", "RSA DSA EC".to_owned());
        }
        self.0.push((name.to_owned(), check(&set, &expected)));
    }

    /// Java's verdict on each set.
    fn asked(&self) -> BTreeMap<String, String> {
        let folder = self.1.as_ref().unwrap().path();
        let program = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/library/Handshake.java");
        let output = Command::new("java")
            // It ends before the optimising compiler pays off.
            .args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"])
            .arg(program)
            .args(self.0.iter().map(|(name, _)| folder.join(name)))
            .output();
        let output = output.expect("this test needs a JDK 17: apt-get install openjdk-17-jdk-headless");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let text = String::from_utf8(output.stdout).unwrap();
        let lines = text.lines().filter_map(|line| line.split_once(": "));
        lines.map(|(name, said)| (name.to_owned(), said.to_owned())).collect()
    }

    fn agree(&self) {
        let asked = self.asked();
        for (name, report) in &self.0 {
            let said = &asked[name];
            assert_eq!(
                report.is_good(),
                said == "ok",
                "{name}: {said}; kbo: {:?}",
                report.findings
            );
        }
    }
}

const HOST: &str = "kafka-1.example.org";

#[test]
fn chains_are_judged_as_java_judges_them() {
    let mut cases = Cases::default();
    let root = authority(&above("Root"), None);
    let middle = authority(&above("Middle"), Some(&root));
    let plain = authority(&leaf(), Some(&middle));
    cases.add("with the root", &[&plain, &middle, &root], HOST, false);
    cases.add("without the root", &[&plain, &middle], HOST, false);
    for (name, digest) in [
        ("SHA-384", MessageDigest::sha384()),
        ("SHA-512", MessageDigest::sha512()),
    ] {
        let wanted = Wish { digest, ..leaf() };
        cases.add(
            &format!("P-256 and {name}"),
            &[&authority(&wanted, Some(&root)), &root],
            HOST,
            false,
        );
        let large = with_key(
            &Wish {
                digest,
                ..above("Large")
            },
            ec(Nid::SECP521R1),
            None,
        );
        let below = with_key(&wanted, ec(Nid::SECP521R1), Some(&large));
        cases.add(&format!("P-521 and {name}"), &[&below, &large], HOST, false);
    }
    let large = with_key(&above("Large"), ec(Nid::SECP521R1), None);
    cases.add(
        "P-521 and SHA-256",
        &[&authority(&leaf(), Some(&large)), &large],
        HOST,
        false,
    );
    let as_authority = Wish { is_ca: true, ..leaf() };
    cases.add(
        "a leaf that may sign",
        &[&authority(&as_authority, Some(&root)), &root],
        HOST,
        false,
    );
    let expired = Wish {
        from: leaf().from - 90 * DAY,
        until: leaf().from - DAY,
        ..above("Expired")
    };
    let expired = authority(&expired, None);
    cases.add(
        "below an expired root",
        &[&authority(&leaf(), Some(&expired)), &expired],
        HOST,
        false,
    );
    let none_below = Wish {
        path_length: Some(0),
        ..above("Short")
    };
    let short = authority(&none_below, None);
    let first = authority(&above("First"), Some(&short));
    let second = authority(&above("Second"), Some(&first));
    let below = authority(&leaf(), Some(&second));
    cases.add(
        "a root that allows none below it",
        &[&below, &second, &first, &short],
        HOST,
        false,
    );
    let short = authority(&none_below, Some(&root));
    let first = authority(&above("First"), Some(&short));
    let below = authority(&leaf(), Some(&first));
    cases.add(
        "an authority that allows none below it",
        &[&below, &first, &short, &root],
        HOST,
        false,
    );
    let for_clients = Wish {
        limited: true,
        server: false,
        ..above("Clients")
    };
    let for_clients = authority(&for_clients, Some(&root));
    cases.add(
        "an authority for clients",
        &[&authority(&leaf(), Some(&for_clients)), &for_clients, &root],
        HOST,
        false,
    );
    let brainpool = with_key(&above("Brainpool"), ec(Nid::BRAINPOOL_P256R1), None);
    cases.add(
        "below another curve",
        &[&authority(&leaf(), Some(&brainpool)), &brainpool],
        HOST,
        false,
    );
    cases.agree();
}

/// Adds a leaf below an intermediate twice: with the root in the files, and without it.
fn with_and_without(cases: &mut Cases, name: &str, middle: &Authority, root: &Authority) {
    let below = authority(&leaf(), Some(middle));
    cases.add(&format!("{name}, with the root"), &[&below, middle, root], HOST, false);
    cases.add(&format!("{name}, without it"), &[&below, middle], HOST, false);
}

#[test]
fn signatures_keys_and_uses_are_judged_as_java_judges_them_wherever_the_root_lies() {
    let mut cases = Cases::default();
    let root = with_key(&above("Root"), crate::support::rsa(2048), None);
    for (name, digest) in [
        ("SHA-1", MessageDigest::sha1()),
        ("MD5", MessageDigest::md5()),
        ("SHA3-256", MessageDigest::sha3_256()),
        ("SHA3-512", MessageDigest::sha3_512()),
    ] {
        let signed = authority(&Wish { digest, ..leaf() }, Some(&root));
        cases.add(&format!("a leaf by {name}"), &[&signed, &root], HOST, false);
        let middle = Wish {
            digest,
            ..above("Middle")
        };
        let middle = authority(&middle, Some(&root));
        with_and_without(&mut cases, &format!("an authority by {name}"), &middle, &root);
    }
    for (name, key) in [
        ("P-224", ec(Nid::SECP224R1)),
        ("secp256k1", ec(Nid::SECP256K1)),
        ("brainpoolP256r1", ec(Nid::BRAINPOOL_P256R1)),
        ("RSA 1024", crate::support::rsa(1024)),
    ] {
        let odd = with_key(&above("Odd"), key.clone(), None);
        let middle = authority(&above("Middle"), Some(&odd));
        with_and_without(&mut cases, &format!("below a root on {name}"), &middle, &odd);
        let direct = authority(&leaf(), Some(&odd));
        cases.add(&format!("right below a root on {name}"), &[&direct, &odd], HOST, false);
        let middle = with_key(&above("Middle"), key, Some(&root));
        with_and_without(&mut cases, &format!("below an authority on {name}"), &middle, &root);
    }
    let short = with_key(&leaf(), crate::support::rsa(1024), Some(&root));
    cases.add("a leaf on RSA 1024", &[&short, &root], HOST, false);
    for kind in ["client", "server", "client, server"] {
        let wanted = Wish {
            netscape: Some(kind),
            ..leaf()
        };
        let one = authority(&wanted, Some(&root));
        cases.add(&format!("nsCertType {kind}"), &[&one, &root], HOST, false);
    }
    let authorities = Wish {
        netscape: Some("sslCA"),
        ..above("Netscape")
    };
    let authorities = authority(&authorities, Some(&root));
    with_and_without(&mut cases, "nsCertType of an authority", &authorities, &root);
    cases.agree();
    let said = |name: &str| &cases.0.iter().find(|(known, _)| known == name).unwrap().1;
    assert!(
        said("a leaf by SHA3-256")
            .errors()
            .any(|one| one.code == Code::SignatureUnsupported)
    );
    assert!(
        said("nsCertType client")
            .errors()
            .any(|one| one.code == Code::NotForServers)
    );
    let notes = &said("below a root on P-224, with the root").findings;
    assert!(
        notes
            .iter()
            .any(|one| one.text.contains("the truststore trusts CN=Middle instead")),
        "{notes:?}"
    );
}

#[test]
fn names_are_compared_as_java_compares_them_and_where_others_differ_it_is_a_warning() {
    let mut cases = Cases::default();
    let root = authority(&above("Root"), None);
    for (name, common, dns, host) in [
        ("in the subject alone", HOST, &[][..], HOST),
        ("a wildcard in the subject alone", "*.example.org", &[], HOST),
        ("below a top-level domain", "x", &["*.lan"], "kafka1.lan"),
        ("a part of a label", "x", &["kafka-*.example.org"], HOST),
        ("in the middle of a label", "x", &["k*-*1.example.org"], HOST),
        ("a later label", "x", &["kafka-1.*.org"], HOST),
        ("two labels", "x", &["*.*.org"], HOST),
        ("the subject beside other names", HOST, &["x.example.org"], HOST),
        ("another part", "x", &["broker-*.example.org"], HOST),
        ("a single star", "x", &["*"], "kafka1"),
        ("a star at the end", "x", &["kafka1.*"], "kafka1.lan"),
        ("a dot at the end", "x", &["kafka-*.example.org."], HOST),
        ("more labels", "x", &["*.org"], HOST),
    ] {
        let wanted = Wish {
            name: common.to_owned(),
            dns: dns.iter().map(|name| (*name).to_owned()).collect(),
            ..leaf()
        };
        cases.add(name, &[&authority(&wanted, Some(&root)), &root], host, false);
    }
    let beside_an_address = Wish {
        name: HOST.to_owned(),
        dns: vec![],
        addresses: vec!["10.0.0.1".to_owned()],
        ..leaf()
    };
    let one = authority(&beside_an_address, Some(&root));
    cases.add("in the subject beside an address", &[&one, &root], HOST, false);
    cases.agree();
    let warned = cases
        .0
        .iter()
        .filter(|(_, report)| report.warnings().any(|one| one.code == Code::HostNotCovered));
    assert_eq!(warned.count(), 8);
}

#[test]
fn hosts_are_refused_that_java_refuses() {
    let mut cases = Cases::default();
    let root = authority(&above("Root"), None);
    let long = format!("{}.example.org", "a".repeat(64));
    let plain = authority(&leaf(), Some(&root));
    for host in [
        HOST,
        "KAFKA-1.Example.ORG",
        "kafka-1.example.org.",
        "1.example.org",
        "kafka_1.example.org",
        "-a.example.org",
        "a-.example.org",
        "a..example.org",
        &long,
        "a.b.example.org",
        "example.org",
        "10.0.0.1",
    ] {
        cases.add(host, &[&plain, &root], host, false);
    }
    let named = Wish {
        dns: vec!["kafka_1".to_owned()],
        ..leaf()
    };
    cases.add(
        "by its very name",
        &[&authority(&named, Some(&root)), &root],
        "kafka_1",
        false,
    );
    cases.agree();
    let invalid = cases
        .0
        .iter()
        .filter(|(_, report)| report.errors().any(|one| one.code == Code::HostInvalid));
    assert_eq!(invalid.count(), 6);
}

#[test]
fn keys_that_kafka_does_not_load_from_pem_are_refused_there_and_nowhere_else() {
    let mut cases = Cases::default();
    let root = authority(&above("Root"), None);
    let plain_rsa = crate::support::rsa(2048);
    let pss = std::process::Command::new("openssl")
        .args(["genpkey", "-algorithm", "RSA-PSS", "-pkeyopt", "rsa_keygen_bits:2048"])
        .output()
        .unwrap();
    let pss = PKey::private_key_from_pem(&pss.stdout).unwrap();
    assert_eq!(pss.id(), Id::RSA_PSS);
    for (name, key, fits) in [
        ("P-256", p256(), true),
        ("P-521", ec(Nid::SECP521R1), true),
        ("RSA", plain_rsa, true),
        ("Ed25519", PKey::generate_ed25519().unwrap(), false),
        ("RSASSA-PSS", pss.clone(), false),
    ] {
        let one = with_key(&leaf(), key, Some(&root));
        cases.add(name, &[&one, &root], HOST, false);
        cases.add(&format!("{name} as PEM"), &[&one, &root], HOST, true);
        let last = &cases.0.last().unwrap().1;
        assert_eq!(last.errors().all(|one| one.code != Code::KeyNotForPem), fits, "{name}");
    }
    // The key file says RSASSA-PSS, but the certificate plain RSA. The key loads if it is labelled like its certificate.
    let plain = PKey::from_rsa(pss.rsa().unwrap()).unwrap();
    let certificate = sign(&leaf(), &plain, Some(&root));
    cases.add(
        "RSA in a file of RSASSA-PSS",
        &[&Authority { key: pss, certificate }, &root],
        HOST,
        true,
    );
    cases.agree();
}
