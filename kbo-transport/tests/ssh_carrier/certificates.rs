//! OpenSSH certificates of hosts and users.

use std::fs;
use std::process::Command;

use kbo_core::ports::node::NodeErrorKind;
use kbo_transport::carriers::Carrier;
use kbo_transport::carriers::ssh::{Identity, SshCarrier, setup};

use crate::identity::refusal;
use crate::sshd::{KeyAgent, Sshd, fingerprint, keygen, sign, user};

/// A server with a signed host key.
fn certified(options: &str, names: &[&str]) -> Option<Sshd> {
    let options = format!("HostCertificate {{here}}/host_ed25519-cert.pub\n{options}");
    Sshd::start_with(&options, |dir| {
        sign(dir, "host_ed25519.pub", &[&["-h"], names].concat())
    })
}

/// Trusts an authority instead of a key.
fn trust_authority(sshd: &Sshd, more: &str) {
    let key = fs::read_to_string(sshd.path("ca.pub")).unwrap();
    fs::write(
        sshd.path("known_hosts"),
        format!("@cert-authority [127.0.0.1]:* {key}{more}"),
    )
    .unwrap();
}

#[test]
fn a_host_certificate_is_never_written_as_a_key() {
    // The second server only offers certificates.
    for options in ["", "HostKeyAlgorithms ssh-ed25519-cert-v01@openssh.com"] {
        let Some(sshd) = certified(options, &["-n", "127.0.0.1"]) else {
            return;
        };
        let mut settings = sshd.settings(&["echo"]);
        settings.known_hosts = sshd.path("fresh");
        let key = setup::look(&settings, None).unwrap();
        assert_eq!(key.key_type, "ssh-ed25519");
        assert_eq!(key.fingerprint, fingerprint(&sshd.path("host_ed25519.pub")));
        assert!(!key.known);
        setup::trust(&settings, &key).unwrap();
        let written = fs::read_to_string(&settings.known_hosts).unwrap();
        assert!(!written.contains("cert"), "{written}");
        setup::prove(&settings).unwrap();
        // ssh itself accepts the file.
        let ssh = Command::new("ssh")
            .args([
                "-F",
                "none",
                "-o",
                "BatchMode=yes",
                "-o",
                "StrictHostKeyChecking=yes",
                "-p",
                &sshd.port.to_string(),
            ])
            .args([
                "-o",
                &format!("UserKnownHostsFile={}", settings.known_hosts.display()),
                "-i",
            ])
            .arg(sshd.path("key"))
            .args(["127.0.0.1", "true"])
            .output()
            .unwrap();
        assert!(ssh.status.success(), "{ssh:?}");
    }
}

#[tokio::test]
async fn a_trusted_authority_vouches_for_the_hosts_that_it_names() {
    let Some(sshd) = certified("", &["-n", "127.0.0.1"]) else {
        return;
    };
    trust_authority(&sshd, "");
    SshCarrier::new(sshd.settings(&["echo"])).open().await.unwrap();
    assert!(setup::look(&sshd.settings(&["echo"]), None).unwrap().known);

    for (names, why) in [
        (&["-n", "elsewhere"][..], "it is for elsewhere, not for 127.0.0.1"),
        (&["-n", "127.0.0.1", "-V", "-2d:-1d"], "it expired"),
    ] {
        let Some(sshd) = certified("", names) else { return };
        trust_authority(&sshd, "");
        let error = refusal(sshd.settings(&["echo"])).await;
        assert_eq!(error.kind, NodeErrorKind::Refused);
        assert!(
            error.message.contains(why) && error.message.contains("line 1"),
            "{error:?}"
        );
        // The key itself is still accepted.
        sshd.trust("host_ed25519.pub");
        SshCarrier::new(sshd.settings(&["echo"])).open().await.unwrap();
    }
}

#[tokio::test]
async fn a_revoked_key_or_authority_is_refused_whoever_vouches() {
    let Some(sshd) = certified("", &["-n", "127.0.0.1"]) else {
        return;
    };
    for revoked in ["ca.pub", "host_ed25519.pub"] {
        let key = fs::read_to_string(sshd.path(revoked)).unwrap();
        trust_authority(&sshd, &format!("@revoked * {key}"));
        let error = refusal(sshd.settings(&["echo"])).await;
        assert!(error.message.contains("revoked (line 2)"), "{revoked}: {error:?}");
    }
}

#[tokio::test]
async fn a_line_that_an_older_kbo_wrote_for_a_certificate_is_named() {
    let Some(sshd) = certified("", &["-n", "127.0.0.1"]) else {
        return;
    };
    sshd.trust("host_ed25519-cert.pub");
    let error = refusal(sshd.settings(&["echo"])).await;
    assert!(
        error.message.contains("line 1 of the file has a certificate"),
        "{error:?}"
    );
    assert!(error.message.contains("ssh-keygen -f"), "{error:?}");
}

/// A server that accepts only keys with a certificate.
fn for_certificates() -> Option<Sshd> {
    let sshd = Sshd::start_with("TrustedUserCAKeys {here}/ca.pub", |dir| {
        keygen("ed25519", &dir.join("ca"), "")
    })?;
    fs::write(sshd.path("authorized_keys"), "").unwrap();
    Some(sshd)
}

#[tokio::test]
async fn a_certificate_beside_the_key_or_in_the_agent_logs_in() {
    let Some(sshd) = for_certificates() else { return };
    for kind in ["ed25519", "ecdsa", "rsa"] {
        let key = sshd.path(kind);
        keygen(kind, &key, "");
        let mut settings = sshd.settings(&["echo"]);
        settings.identities = vec![Identity::new(&key)];
        assert!(refusal(settings.clone()).await.message.contains("login refused"));
        sign(sshd.dir.path(), &format!("{kind}.pub"), &["-n", &user()]);
        SshCarrier::new(settings.clone()).open().await.unwrap();

        let Some(agent) = KeyAgent::start(sshd.dir.path()) else {
            return;
        };
        agent.add(&key);
        fs::remove_file(&key).unwrap();
        settings.auth_sock = Some(agent.socket.clone());
        SshCarrier::new(settings.clone())
            .open()
            .await
            .unwrap_or_else(|error| panic!("{kind}: {error}"));
        settings.identities.clear();
        SshCarrier::new(settings).open().await.unwrap();
        fs::remove_file(&agent.socket).unwrap();
    }
}

#[tokio::test]
async fn a_certificate_that_is_not_accepted_is_named_with_its_flaw() {
    let Some(sshd) = for_certificates() else { return };
    let me = user();
    for (options, flaw) in [
        (&["-n", &me, "-V", "-2d:-1d"][..], "it expired at"),
        (&["-n", "somebody"], "it is for somebody, not for"),
    ] {
        sign(sshd.dir.path(), "key.pub", options);
        let error = refusal(sshd.settings(&["echo"])).await;
        assert_eq!(error.kind, NodeErrorKind::Refused);
        assert!(
            error.message.contains("key-cert.pub") && error.message.contains(flaw),
            "{error:?}"
        );
        assert!(error.hint.unwrap().contains("sign the key again"));
    }
    // The certificate is valid, but the host does not know the authority.
    let Some(other) = Sshd::start("") else { return };
    fs::write(other.path("authorized_keys"), "").unwrap();
    sign(other.dir.path(), "key.pub", &["-n", &me]);
    let hint = refusal(other.settings(&["echo"])).await.hint.unwrap();
    assert!(
        hint.contains("TrustedUserCAKeys") && hint.contains(&fingerprint(&other.path("ca.pub"))),
        "{hint}"
    );
}
