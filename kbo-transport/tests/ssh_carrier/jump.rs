//! Connections through jump hosts.

use std::time::Duration;

use kbo_core::ports::node::NodeErrorKind;
use kbo_transport::carriers::Carrier;
use kbo_transport::carriers::ssh::{SshCarrier, SshSettings, setup};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use crate::identity::refusal;
use crate::sshd::{Sshd, keygen};
use crate::stream::{connection, gone_within, signal, there_and_back};

/// Settings for reaching a node through other servers, in order.
fn through(node: &Sshd, role: &[&str], jumps: &[&Sshd]) -> SshSettings {
    let mut way = None;
    for jump in jumps {
        let mut settings = jump.settings(&[]);
        settings.jump = way.map(Box::new);
        way = Some(settings);
    }
    let mut settings = node.settings(role);
    settings.jump = way.map(Box::new);
    settings
}

#[tokio::test(flavor = "multi_thread")]
async fn all_bytes_pass_through_jump_hosts_both_ways() {
    // Each server exchanges new keys during the transfer.
    let (Some(first), Some(second)) = (Sshd::start("RekeyLimit 8M"), Sshd::start("RekeyLimit 16M")) else {
        return;
    };
    let Some(node) = Sshd::start("") else { return };
    for jumps in [&[&first][..], &[&first, &second]] {
        there_and_back(
            SshCarrier::new(through(&node, &["echo"], jumps)).open().await.unwrap(),
            60,
        )
        .await;
        for sshd in [&first, &second, &node] {
            assert!(gone_within(sshd, Duration::from_secs(10)).await, "{}", sshd.log());
        }
    }
}

#[tokio::test]
async fn both_host_keys_are_checked() {
    let (Some(jump), Some(node)) = (Sshd::start(""), Sshd::start("")) else {
        return;
    };
    for (wrong, other) in [(&jump, &node), (&node, &jump)] {
        keygen("ed25519", &wrong.path("other"), "");
        wrong.trust("other.pub");
        other.trust("host_ed25519.pub");
        let error = refusal(through(&node, &["echo"], &[&jump])).await;
        assert_eq!(error.kind, NodeErrorKind::Refused);
        let address = format!("@127.0.0.1:{}", wrong.port);
        assert!(
            error.message.contains("THE HOST KEY HAS CHANGED") && error.message.contains(&address),
            "{error:?}"
        );
    }
}

#[tokio::test]
async fn an_error_names_the_host_at_which_the_way_ends() {
    let (Some(jump), Some(mut node)) = (Sshd::start(""), Sshd::start("")) else {
        return;
    };
    let Some(closed) = Sshd::start("AllowTcpForwarding no") else {
        return;
    };
    let cannot = |error: kbo_core::ports::node::NodeError, by: &Sshd| {
        assert_eq!(error.kind, NodeErrorKind::Unreachable);
        let text = format!(
            "the jump host {}@127.0.0.1:{} cannot connect to 127.0.0.1 port {}: ",
            crate::sshd::user(),
            by.port,
            node.port
        );
        // The reason after this text depends on the server.
        assert!(error.message.contains(&text), "{error:?}");
        assert!(error.hint.unwrap().contains("AllowTcpForwarding"));
    };
    cannot(refusal(through(&node, &["echo"], &[&closed])).await, &closed);
    cannot(refusal(through(&node, &["echo"], &[&jump, &closed])).await, &closed);
    let settings = through(&node, &["echo"], &[&jump]);
    std::fs::write(jump.path("authorized_keys"), "").unwrap();
    let error = refusal(settings.clone()).await;
    assert!(
        error.message.starts_with("on the way to 127.0.0.1: ssh") && error.message.contains("login refused"),
        "{error:?}"
    );
    std::fs::copy(jump.path("key.pub"), jump.path("authorized_keys")).unwrap();
    setup::prove(&settings).unwrap();
    node.stop();
    let error = refusal(settings).await;
    assert!(error.message.contains("cannot connect to 127.0.0.1 port"), "{error:?}");
}

#[tokio::test]
async fn a_jump_host_that_dies_or_hangs_is_a_node_out_of_reach() {
    let (Some(jump), Some(node)) = (Sshd::start(""), Sshd::start("")) else {
        return;
    };
    let mut settings = through(&node, &["echo"], &[&jump]);
    let mut hop = Some(&mut settings);
    while let Some(settings) = hop {
        settings.keepalive = Duration::from_secs(1);
        settings.idle_timeout = Duration::from_secs(6);
        hop = settings.jump.as_deref_mut();
    }
    for deed in ["KILL", "STOP"] {
        let mut pipe = SshCarrier::new(settings.clone()).open().await.unwrap();
        pipe.writer.write_all(b"y").await.unwrap();
        assert_eq!(pipe.reader.read_u8().await.unwrap(), b'y');
        let pids = connection(&jump);
        signal(deed, &pids);
        let read = timeout(Duration::from_secs(30), pipe.reader.read_u8()).await;
        if deed == "STOP" {
            signal("CONT", &pids);
        }
        let error = read.unwrap().unwrap_err().to_string();
        assert!(error.contains(&format!("127.0.0.1:{}", jump.port)), "{deed}: {error}");
        // The jump host is available again, and so is the node.
        drop(pipe);
        assert!(gone_within(&node, Duration::from_secs(20)).await);
    }
}
