//! The system's ssh as the client: it follows its configuration, except where that would make it trust, ask or change bytes.

use std::fs;
use std::io::ErrorKind;
use std::time::Duration;

use kbo_core::config::OpenSsh;
use kbo_core::ports::node::NodeErrorKind;
use kbo_core::secret::Secret;
use kbo_transport::carriers::Carrier;
use kbo_transport::carriers::ssh::{SshCarrier, SshSettings};
use tokio::io::AsyncReadExt;

use crate::identity::refusal;
use crate::program::echoes;
use crate::sshd::{Sshd, chmod, keygen, read_all};
use crate::stream::{connection, gone_within, signal, there_and_back};

const CARELESS: &str = "StrictHostKeyChecking no\nNoHostAuthenticationForLocalhost yes\nRequestTTY force\nRemoteCommand top\nLogLevel QUIET\n";

fn start(options: &str) -> Option<Sshd> {
    Sshd::start(options).map(Sshd::for_openssh)
}

fn configure(sshd: &Sshd, text: &str) {
    fs::write(sshd.path("ssh_config"), text).unwrap();
    chmod(&sshd.path("ssh_config"), 0o600);
}

fn with(sshd: &Sshd, change: impl FnOnce(&mut OpenSsh)) -> SshSettings {
    let mut settings = sshd.settings(&["echo"]);
    change(settings.openssh.as_mut().unwrap());
    settings
}

#[tokio::test(flavor = "multi_thread")]
async fn one_login_installs_the_agent_and_carries_its_bytes_with_aes() {
    let Some(sshd) = start("MaxSessions 1\nLogLevel DEBUG1\nRekeyLimit 4M") else {
        return;
    };
    configure(&sshd, CARELESS);
    there_and_back(sshd.carrier(&["echo"]).open().await.unwrap(), 20).await;
    assert_eq!(sshd.log().matches("Accepted publickey").count(), 1);
    assert!(
        sshd.log().contains("cipher: aes128-gcm") || !fs::read_to_string("/proc/cpuinfo").unwrap().contains(" aes")
    );
    let mut pipe = sshd.carrier(&["fail"]).open().await.unwrap();
    assert!(read_all(&mut pipe).await.unwrap().is_empty());
    assert!((pipe.stderr_tail)().ends_with("this cannot be done\n(ended with status 3)"));
}

#[tokio::test]
async fn a_binary_program_and_any_argument_arrive_on_a_node_without_a_tool_for_hashes() {
    let Some(sshd) = start("SetEnv SHLVL=1 PATH={here}:/usr/bin:/bin") else {
        return;
    };
    for tool in ["openssl", "sha256sum", "shasum"] {
        std::os::unix::fs::symlink("/bin/false", sshd.path(tool)).unwrap();
    }
    let argument = "it's \\n $HOME `id` !x %s\nexit";
    let mut settings = sshd.settings(&["%s", argument]);
    settings.agent_binary = "/usr/bin/printf".into();
    let mut pipe = SshCarrier::new(settings).open().await.unwrap();
    assert_eq!(read_all(&mut pipe).await.unwrap(), argument.as_bytes());
}

#[tokio::test]
async fn match_exec_and_a_proxy_command_are_followed() {
    let Some(mut sshd) = start("") else { return };
    sshd.stop();
    let proxy = format!(
        "ProxyCommand /usr/sbin/sshd -i -f {}",
        sshd.path("sshd_config").display()
    );
    configure(
        &sshd,
        &format!(
            "Match exec false\nHostName localhost\nMatch host broker exec true\nHostName 127.0.0.1\nPort {}\n{proxy}\n",
            sshd.port
        ),
    );
    let mut settings = with(&sshd, |given| (given.name, given.port) = ("broker".to_owned(), None));
    echoes(&SshCarrier::new(settings.clone())).await;
    settings.openssh.as_mut().unwrap().jump = Some("none".to_owned());
    let error = SshCarrier::new(settings).open().await.err().unwrap();
    assert!(
        error.kind == NodeErrorKind::Unreachable && error.message.contains("Connection refused"),
        "{error}"
    );
}

#[tokio::test]
async fn unknown_changed_and_revoked_keys_are_refused_whatever_the_configuration_says() {
    let (Some(node), Some(jump)) = (start("LogLevel INFO"), start("LogLevel INFO")) else {
        return;
    };
    fs::copy(node.path("key.pub"), jump.path("authorized_keys")).unwrap();
    let [of_node, of_jump] = [&node, &jump].map(|sshd| fs::read_to_string(sshd.path("known_hosts")).unwrap());
    configure(
        &node,
        &format!(
            "{CARELESS}GlobalKnownHostsFile {}\n",
            jump.path("known_hosts").display()
        ),
    );
    let through = with(&node, |given| given.jump = Some(format!("127.0.0.1:{}", jump.port)));
    let changed = of_jump.replace(&format!(":{} ", jump.port), &format!(":{} ", node.port));
    for (known, settings, why) in [
        ("", node.settings(&["echo"]), "the host key is not in"),
        (&changed, node.settings(&["echo"]), "THE HOST KEY HAS CHANGED"),
        (
            &format!("{of_node}@revoked {of_node}"),
            node.settings(&["echo"]),
            "is revoked",
        ),
        (&of_node, through.clone(), "the host key is not in"),
    ] {
        fs::write(node.path("known_hosts"), known).unwrap();
        let error = refusal(settings).await;
        assert!(error.message.contains(why), "{error}");
        assert_eq!(fs::read_to_string(node.path("known_hosts")).unwrap(), known);
    }
    assert!(!(node.log() + &jump.log()).contains("Accepted"));
    fs::write(node.path("known_hosts"), of_node + &of_jump).unwrap();
    echoes(&SshCarrier::new(through)).await;
    assert!(jump.log().contains("Accepted"));
}

#[tokio::test]
async fn where_the_configuration_discards_host_keys_those_of_the_set_up_count() {
    let Some(sshd) = start("") else { return };
    let settings = with(&sshd, |given| given.known_hosts = None);
    for file in ["/dev/null", "none"] {
        configure(&sshd, &format!("{CARELESS}UserKnownHostsFile {file}\n"));
        echoes(&SshCarrier::new(settings.clone())).await;
    }
    fs::write(sshd.path("known_hosts"), "").unwrap();
    assert!(refusal(settings).await.message.contains("the host key is not in"));
}

#[tokio::test]
async fn a_passphrase_comes_from_kbo_and_nobody_is_asked() {
    let Some(sshd) = start("PasswordAuthentication yes\nLogLevel INFO") else {
        return;
    };
    let (key, passphrase) = (sshd.path("it's \"100%d\" locked"), "open $HOME \\n 'sesame'!");
    keygen("ed25519", &key, passphrase);
    fs::copy(key.with_extension("pub"), sshd.path("authorized_keys")).unwrap();
    let mut settings = with(&sshd, |given| given.key = Some(key.clone()));
    settings.identities[0].file = key;
    for wrong in [None, Some("other")] {
        settings.identities[0].passphrase = wrong.map(Secret::new);
        assert!(refusal(settings.clone()).await.message.contains("login refused"));
    }
    assert!(!sshd.log().contains("password"), "{}", sshd.log());
    settings.identities[0].passphrase = Some(Secret::new(passphrase));
    echoes(&SshCarrier::new(settings)).await;
}

#[tokio::test]
async fn a_cut_or_silent_connection_is_not_the_end_and_a_dropped_one_goes() {
    let Some(sshd) = start("") else { return };
    let mut settings = sshd.settings(&["pid"]);
    settings.idle_timeout = Duration::from_secs(3);
    for (fault, kind) in [("KILL", ErrorKind::ConnectionAborted), ("STOP", ErrorKind::TimedOut)] {
        let mut pipe = SshCarrier::new(settings.clone()).open().await.unwrap();
        pipe.reader.read_u8().await.unwrap();
        let server = &connection(&sshd)[..];
        signal(fault, &server[..server.len() - 1]);
        let error = read_all(&mut pipe).await.unwrap_err();
        if fault == "STOP" {
            signal("CONT", &server[..server.len() - 1]);
        }
        assert_eq!(error.kind(), kind, "{error}");
        assert!(gone_within(&sshd, Duration::from_secs(10)).await);
    }
    drop(sshd.carrier(&["endless"]).open().await.unwrap());
    assert!(gone_within(&sshd, Duration::from_secs(10)).await);
}

#[tokio::test]
async fn a_configuration_that_hangs_or_is_wrong_ends_with_its_cause() {
    let Some(sshd) = start("") else { return };
    let mut settings = sshd.settings(&["echo"]);
    settings.connect_timeout = Duration::from_secs(2);
    for (line, why) in [
        ("Match exec \"sleep 600\"", "takes too long"),
        ("Hostnmae x", "line 1: Bad configuration option"),
    ] {
        configure(&sshd, line);
        let error = SshCarrier::new(settings.clone()).open().await.err().unwrap();
        assert!(error.message.contains(why), "{error}");
    }
}
